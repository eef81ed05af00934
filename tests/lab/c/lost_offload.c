/*
 * lost_offload: a library for LD_PRELOAD that acts like a faulty network driver. It reports messages that use UDP
 * segmentation offload as sent, and drops them. Single datagrams pass.
 */
#define _GNU_SOURCE
#include <netinet/udp.h>
#include <stddef.h>
#include <sys/socket.h>

static int is_segmented(struct msghdr *message)
{
	for (struct cmsghdr *control = CMSG_FIRSTHDR(message); control != NULL; control = CMSG_NXTHDR(message, control)) {
		if (control->cmsg_level == SOL_UDP && control->cmsg_type == UDP_SEGMENT)
			return 1;
	}
	return 0;
}

int sendmmsg(int socket, struct mmsghdr *messages, unsigned int count, int flags)
{
	for (unsigned int index = 0; index < count; index++) {
		struct msghdr *message = &messages[index].msg_hdr;

		if (!is_segmented(message) && sendmsg(socket, message, flags) < 0)
			return index > 0 ? (int)index : -1;
	}
	return (int)count;
}
