/* Sends one message from a zero-copy buffer of libcpg. The exit status is 0 if that works. */
#include <corosync/cpg.h>

int main(void)
{
	cpg_callbacks_t callbacks = { 0 };
	struct cpg_name group = { .length = 4, .value = "zero" };
	cpg_handle_t handle;
	void *buffer;

	if (cpg_initialize(&handle, &callbacks) != CS_OK || cpg_join(handle, &group) != CS_OK)
		return 2;
	if (cpg_zcb_alloc(handle, 1024, &buffer) != CS_OK)
		return 1;
	return cpg_zcb_mcast_joined(handle, CPG_TYPE_AGREED, buffer, 1024) != CS_OK;
}
