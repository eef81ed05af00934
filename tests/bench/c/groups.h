/*
 * groups: connections of libcpg, for the programs of `bench interfaces`.
 */
#ifndef GROUPS_H
#define GROUPS_H

#include "probe.h"

#include <corosync/cpg.h>

/* The events that this process has dispatched. */
static size_t deliveries, own_changes;

static void on_deliver(cpg_handle_t handle, const struct cpg_name *group, uint32_t node, uint32_t pid, void *content,
		       size_t length)
{
	(void)handle, (void)group, (void)node, (void)pid, (void)content, (void)length;
	deliveries++;
}

static void on_change(cpg_handle_t handle, const struct cpg_name *group, const struct cpg_address *members, size_t count,
		      const struct cpg_address *left, size_t left_count, const struct cpg_address *came, size_t came_count)
{
	(void)handle, (void)group, (void)members, (void)count;
	uint32_t own = (uint32_t)getpid();
	own_changes += (left_count > 0 && left[0].pid == own) || (came_count > 0 && came[0].pid == own);
}

static inline cpg_handle_t open_cpg(void)
{
	static cpg_callbacks_t callbacks = { .cpg_deliver_fn = on_deliver, .cpg_confchg_fn = on_change };
	cpg_handle_t handle;
	CALL(cpg_initialize(&handle, &callbacks));
	return handle;
}

static inline struct cpg_name group_named(const char *text)
{
	struct cpg_name name = { 0 };
	name.length = (uint32_t)snprintf(name.value, sizeof name.value, "%s", text);
	return name;
}

/* `change` is cpg_join or cpg_leave. Returns when its event has arrived. */
static inline void change_group(cs_error_t (*change)(cpg_handle_t, const struct cpg_name *), cpg_handle_t handle,
				const char *group)
{
	struct cpg_name name = group_named(group);
	size_t before = own_changes;
	CALL(change(handle, &name));
	while (own_changes == before)
		CALL(cpg_dispatch(handle, CS_DISPATCH_ONE));
}

#endif
