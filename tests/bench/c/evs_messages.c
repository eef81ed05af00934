/*
 * evs_messages: `messages.h` with libevs. The modes are `joined` and `groups`, after the function that sends.
 */
#include "probe.h"

#include <corosync/evs.h>

static size_t deliveries;

#include "messages.h"

static evs_handle_t evs;
static struct evs_group own_group;
static bool names_group;

static void on_deliver(hdb_handle_t handle, unsigned int node, const void *content, size_t length)
{
	(void)handle, (void)node, (void)content, (void)length;
	deliveries++;
}

static void join(const char *mode, const char *group)
{
	static evs_callbacks_t callbacks = { .evs_deliver_fn = on_deliver };
	names_group = strcmp(mode, "groups") == 0;
	snprintf(own_group.key, sizeof own_group.key, "%s", group);
	CALL(evs_initialize(&evs, &callbacks));
	CALL(evs_join(evs, &own_group, 1));
}

static void send_message(void)
{
	if (names_group)
		CALL(evs_mcast_groups(evs, EVS_TYPE_AGREED, &own_group, 1, &message, 1));
	else
		CALL(evs_mcast_joined(evs, EVS_TYPE_AGREED, &message, 1));
}

static void dispatch_event(void)
{
	CALL(evs_dispatch(evs, CS_DISPATCH_ONE));
}
