/*
 * corosync's libraries and clients of the admin API connect to abstract sockets with fixed names. `corosync dev run` preloads
 * this library, which puts $COROSYNC_INSTANCE in front of these names.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>

int connect(int fd, const struct sockaddr *address, socklen_t length)
{
	static const char *const services[] = { "cfg", "cmap", "cpg", "quorum", "votequorum", "corosync-admin", NULL };
	int (*next)(int, const struct sockaddr *, socklen_t) = dlsym(RTLD_NEXT, "connect");
	const char *instance = getenv("COROSYNC_INSTANCE");
	const struct sockaddr_un *wanted = (const void *)address;
	struct sockaddr_un node = { .sun_family = AF_UNIX };
	const size_t start = offsetof(struct sockaddr_un, sun_path) + 1;
	char name[sizeof node.sun_path] = "";

	if (!instance || !*instance || length <= start || length > sizeof node || wanted->sun_family != AF_UNIX || wanted->sun_path[0])
		return next(fd, address, length);
	memcpy(name, wanted->sun_path + 1, length - start);
	for (const char *const *service = services; *service; service++) {
		if (strcmp(name, *service) == 0) {
			snprintf(node.sun_path + 1, sizeof node.sun_path - 1, "%s-%s", instance, *service);
			address = (const void *)&node;
			/* libqb pads a name with zeros to the full size. curl does not. */
			if (length != sizeof node)
				length = start + strlen(node.sun_path + 1);
		}
	}
	return next(fd, address, length);
}
