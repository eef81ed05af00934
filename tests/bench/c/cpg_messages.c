/*
 * cpg_messages: `messages.h` with the system's libcpg. The modes are `agreed`, `safe` and `zero-copy`.
 */
#include "groups.h"

#include "messages.h"

static cpg_handle_t cpg;
static cpg_guarantee_t guarantee;
static void *shared_buffer;

static void join(const char *mode, const char *group)
{
	cpg = open_cpg();
	change_group(cpg_join, cpg, group);
	guarantee = strcmp(mode, "safe") == 0 ? CPG_TYPE_SAFE : CPG_TYPE_AGREED;
	if (strcmp(mode, "zero-copy") == 0)
		CALL(cpg_zcb_alloc(cpg, message.iov_len, &shared_buffer));
}

static void send_message(void)
{
	if (shared_buffer)
		CALL(cpg_zcb_mcast_joined(cpg, guarantee, shared_buffer, message.iov_len));
	else
		CALL(cpg_mcast_joined(cpg, guarantee, &message, 1));
}

static void dispatch_event(void)
{
	CALL(cpg_dispatch(cpg, CS_DISPATCH_ONE));
}
