/*
 * evs_drop_root: a service that gives up root, and then sends a message through libevs. See tests/unprivileged/check.
 */
#include <corosync/evs.h>
#include <err.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define NOBODY 65534

#define CALL(call) do { \
	cs_error_t result; \
	while ((result = (call)) == CS_ERR_TRY_AGAIN) usleep(10000); \
	if (result != CS_OK) errx(1, "%s: error %d", #call, result); \
} while (0)

static void deliver(hdb_handle_t handle, unsigned node, const void *message, size_t length)
{
	(void)handle;
	(void)node;
	printf("%.*s\n", (int)length, (const char *)message);
	exit(0);
}

int main(void)
{
	evs_callbacks_t callbacks = { deliver, NULL };
	struct evs_group group = { "c" };
	struct iovec message = { "delivered", 9 };
	evs_handle_t handle;

	if (geteuid() == 0 && (setgid(NOBODY) != 0 || setuid(NOBODY) != 0))
		err(1, "cannot give up root");
	CALL(evs_initialize(&handle, &callbacks));
	CALL(evs_join(handle, &group, 1));
	CALL(evs_mcast_joined(handle, EVS_TYPE_AGREED, &message, 1));
	CALL(evs_dispatch(handle, CS_DISPATCH_BLOCKING));
	return 1;
}
