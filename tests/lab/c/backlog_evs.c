/* backlog.h on libevs. */
#include <corosync/evs.h>

#include "backlog.h"

static evs_handle_t connection;

static void on_deliver(hdb_handle_t handle, unsigned int node, const void *bytes, size_t length)
{
	(void)handle, (void)node;
	on_message(bytes, length);
}

static void attach(const char *group)
{
	evs_callbacks_t callbacks = { on_deliver, NULL };
	struct evs_group name = { { 0 } };
	cs_error_t result;
	snprintf(name.key, sizeof name.key, "%s", group);
	while ((result = evs_initialize(&connection, &callbacks)) == CS_ERR_TRY_AGAIN)
		usleep(1000);
	check("initialize", result);
	check("join", evs_join(connection, &name, 1));
	say("joined");
}

static int descriptor(void)
{
	int fd = -1;
	evs_fd_get(connection, &fd);
	return fd;
}

static cs_error_t multicast(void *bytes, size_t length)
{
	return evs_mcast_joined(connection, EVS_TYPE_AGREED, &(struct iovec){ bytes, length }, 1);
}

static cs_error_t dispatch(cs_dispatch_flags_t flags)
{
	return evs_dispatch(connection, flags);
}
