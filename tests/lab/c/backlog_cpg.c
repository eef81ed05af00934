/* backlog.h on libcpg. */
#include <corosync/cpg.h>

#include "backlog.h"

static cpg_handle_t connection;

static void on_deliver(cpg_handle_t handle, const struct cpg_name *group, uint32_t node, uint32_t pid, void *bytes, size_t length)
{
	(void)handle, (void)group, (void)node, (void)pid;
	on_message(bytes, length);
}

/* The first change is this member's own join. */
static void on_change(cpg_handle_t handle, const struct cpg_name *group, const struct cpg_address *members, size_t member_count,
		      const struct cpg_address *left, size_t left_count, const struct cpg_address *joined, size_t joined_count)
{
	static bool has_joined;
	(void)handle, (void)group, (void)members, (void)left, (void)left_count, (void)joined, (void)joined_count;
	if (!has_joined)
		say("joined");
	has_joined = true;
	say("members %zu", member_count);
}

static void attach(const char *group)
{
	cpg_callbacks_t callbacks = { on_deliver, on_change };
	struct cpg_name name = { 0 };
	cs_error_t result;
	name.length = (uint32_t)snprintf(name.value, sizeof name.value, "%s", group);
	while ((result = cpg_initialize(&connection, &callbacks)) == CS_ERR_TRY_AGAIN)
		usleep(1000);
	check("initialize", result);
	while ((result = cpg_join(connection, &name)) == CS_ERR_TRY_AGAIN)
		usleep(1000);
	check("join", result);
}

static int descriptor(void)
{
	int fd = -1;
	cpg_fd_get(connection, &fd);
	return fd;
}

static cs_error_t multicast(void *bytes, size_t length)
{
	return cpg_mcast_joined(connection, CPG_TYPE_AGREED, &(struct iovec){ bytes, length }, 1);
}

static cs_error_t dispatch(cs_dispatch_flags_t flags)
{
	return cpg_dispatch(connection, flags);
}
