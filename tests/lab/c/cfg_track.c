/*
 * A program that tracks a node's shutdown through libcfg and answers as its argument says: yes, no, or silence. It
 * prints "tracking" at the start, "asked FLAGS" for each request, and "gone" when the daemon has ended.
 */
#include <poll.h>
#include <stdio.h>
#include <string.h>

#include <corosync/cfg.h>

static const char *answer;

static void asked(corosync_cfg_handle_t handle, corosync_cfg_shutdown_flags_t flags)
{
	printf("asked %d\n", (int)flags);
	fflush(stdout);
	if (strcmp(answer, "silence") != 0)
		corosync_cfg_replyto_shutdown(handle, strcmp(answer, "yes") == 0 ? COROSYNC_CFG_SHUTDOWN_FLAG_YES
										 : COROSYNC_CFG_SHUTDOWN_FLAG_NO);
}

int main(int argc, char **argv)
{
	corosync_cfg_callbacks_t callbacks = { .corosync_cfg_shutdown_callback = asked };
	corosync_cfg_handle_t handle;
	int fd;

	if (argc != 2)
		return 2;
	answer = argv[1];
	if (corosync_cfg_initialize(&handle, &callbacks) != CS_OK || corosync_cfg_fd_get(handle, &fd) != CS_OK)
		return 1;
	if (corosync_cfg_trackstart(handle, 0) != CS_OK)
		return 1;
	printf("tracking\n");
	fflush(stdout);
	for (;;) {
		struct pollfd ready = { .fd = fd, .events = POLLIN };

		if (poll(&ready, 1, -1) < 0 || corosync_cfg_dispatch(handle, CS_DISPATCH_ALL) != CS_OK)
			break;
	}
	printf("gone\n");
	return 0;
}
