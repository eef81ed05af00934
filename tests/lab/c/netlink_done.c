/* Preloaded into booth 1.0. It expects the end of a netlink dump in a datagram of its own, and waits forever on newer kernels,
 * which append it to the last one. */
#include <errno.h>
#include <linux/netlink.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t recvmsg(int socket, struct msghdr *message, int flags)
{
    const struct nlmsghdr done = {.nlmsg_len = sizeof done, .nlmsg_type = NLMSG_DONE};
    int domain = 0;
    socklen_t size = sizeof domain;

    getsockopt(socket, SOL_SOCKET, SO_DOMAIN, &domain, &size);
    if (domain != AF_NETLINK || message->msg_iov->iov_len < sizeof done)
        return syscall(SYS_recvmsg, socket, message, flags);
    /* The kernel has queued the next part of a dump before the previous call returns. */
    ssize_t received = syscall(SYS_recvmsg, socket, message, flags | MSG_DONTWAIT);
    if (received >= 0 || errno != EAGAIN)
        return received;
    memcpy(message->msg_iov->iov_base, &done, sizeof done);
    return sizeof done;
}
