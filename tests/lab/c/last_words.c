/*
 * last_words ROUND: a member of a group of libcpg, or with -DEVS of libevs.
 *
 * It prints "ready" once its own first message has come back, and "got ROUND N" for the Nth large message of a round. For
 * the line "send", it sends large messages until the library refuses one or blocks, prints "sent N", and exits without a
 * goodbye.
 */
#include <err.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#ifdef EVS
#include <corosync/evs.h>
#define API(name) evs_##name
#define AGREED EVS_TYPE_AGREED
#else
#include <corosync/cpg.h>
#define API(name) cpg_##name
#define AGREED CPG_TYPE_AGREED
#endif

#define CALL(call) do { \
	cs_error_t result; \
	while ((result = (call)) == CS_ERR_TRY_AGAIN) {} \
	if (result != CS_OK) errx(1, "%s failed with error %d", #call, result); \
} while (0)

static unsigned char large[100000];
static volatile sig_atomic_t sent;

static void count(const unsigned char *message, size_t length)
{
	static int received[256];
	if (length == sizeof large)
		printf("got %d %d\n", *message, ++received[*message]);
	else
		puts("ready");
}

static void leave(int signal)
{
	char line[] = { 's', 'e', 'n', 't', ' ', '0' + sent / 10, '0' + sent % 10, '\n' };
	(void)signal;
	_exit(write(STDOUT_FILENO, line, sizeof line) < 0);
}

#ifdef EVS
static void deliver(hdb_handle_t handle, unsigned int node, const void *message, size_t length)
{
	(void)handle, (void)node;
	count(message, length);
}
#else
static void deliver(cpg_handle_t handle, const struct cpg_name *group, uint32_t node, uint32_t pid, void *message, size_t length)
{
	(void)handle, (void)group, (void)node, (void)pid;
	count(message, length);
}
#endif

int main(int argc, char **argv)
{
	API(callbacks_t) callbacks = { .API(deliver_fn) = deliver };
	struct iovec message = { .iov_base = large, .iov_len = 1 };
	struct pollfd inputs[2] = { { .fd = STDIN_FILENO, .events = POLLIN }, { .events = POLLIN } };
	API(handle_t) handle;

	if (argc != 2)
		errx(2, "usage: last_words ROUND");
	large[0] = atoi(argv[1]);
	setlinebuf(stdout);
	CALL(API(initialize)(&handle, &callbacks));
#ifdef EVS
	CALL(evs_join(handle, &(struct evs_group){ "last words" }, 1));
#else
	CALL(cpg_join(handle, &(struct cpg_name){ 10, "last words" }));
#endif
	CALL(API(mcast_joined)(handle, AGREED, &message, 1));
	CALL(API(fd_get)(handle, &inputs[1].fd));
	while (poll(inputs, 2, -1) > 0 && !inputs[0].revents)
		CALL(API(dispatch)(handle, CS_DISPATCH_ALL));

	message.iov_len = sizeof large;
	signal(SIGALRM, leave);
	while (sent < 40 && API(mcast_joined)(handle, AGREED, &message, 1) == CS_OK) {
		sent++;
		ualarm(200000, 0);
	}
	ualarm(0, 0);
	leave(0);
}
