/*
 * corosync's libraries connect to abstract sockets with fixed names. `corosync dev run` preloads this library, which puts
 * $COROSYNC_INSTANCE in front of these names.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>

int connect(int fd, const struct sockaddr *address, socklen_t length)
{
	static const char *const services[] = { "cfg", "cmap", "cpg", "quorum", "votequorum", NULL };
	int (*next)(int, const struct sockaddr *, socklen_t) = dlsym(RTLD_NEXT, "connect");
	const char *instance = getenv("COROSYNC_INSTANCE");
	const struct sockaddr_un *wanted = (const void *)address;
	struct sockaddr_un node = { .sun_family = AF_UNIX };

	/* libqb pads a name with zeros to the full size. */
	if (!instance || !*instance || length != sizeof node || wanted->sun_family != AF_UNIX || wanted->sun_path[0])
		return next(fd, address, length);
	for (const char *const *service = services; *service; service++) {
		if (strcmp(wanted->sun_path + 1, *service) == 0) {
			snprintf(node.sun_path + 1, sizeof node.sun_path - 1, "%s-%s", instance, *service);
			address = (const void *)&node;
		}
	}
	return next(fd, address, length);
}
