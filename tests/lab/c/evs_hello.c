/*
 * evs_hello: sends one message through libevs, and prints it when it has come back.
 */
#include <corosync/evs.h>
#include <err.h>
#include <stdio.h>

static int done;

static void deliver(hdb_handle_t handle, unsigned int node, const void *message, size_t length)
{
	(void)handle;
	printf("node %u says %.*s\n", node, (int)length, (const char *)message);
	done = 1;
}

#define CALL(call) do { \
	cs_error_t result; \
	while ((result = (call)) == CS_ERR_TRY_AGAIN) {} \
	if (result != CS_OK) errx(1, "%s failed with error %d", #call, result); \
} while (0)

int main(void)
{
	evs_callbacks_t callbacks = { .evs_deliver_fn = deliver };
	struct evs_group group = { "hello" };
	struct iovec message = { .iov_base = "hello", .iov_len = 5 };
	evs_handle_t handle;

	CALL(evs_initialize(&handle, &callbacks));
	CALL(evs_join(handle, &group, 1));
	CALL(evs_mcast_joined(handle, EVS_TYPE_SAFE, &message, 1));
	while (!done)
		CALL(evs_dispatch(handle, CS_DISPATCH_ONE));
	CALL(evs_finalize(handle));
	return 0;
}
