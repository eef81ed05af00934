/*
 * evs_hostile: wrong and rare uses of libevs. Each run executes the case that the argument names. Every call must
 * return the documented code, and nothing may crash or hang. The program is also run under valgrind.
 *
 * The exit status is 0 if all results were as documented. A daemon must be running. The case "restart" prints
 * "ready" when the daemon should be killed, and "dead" when it should be started again.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include <corosync/evs.h>

#define CHECK(condition) \
	do { \
		if (!(condition)) { \
			fprintf(stderr, "%s:%d: %s\n", __FILE__, __LINE__, #condition); \
			_exit(1); \
		} \
	} while (0)

/* The result of a call that is repeated while it returns CS_ERR_TRY_AGAIN. */
#define PATIENTLY(call) \
	({ \
		cs_error_t error_; \
		while ((error_ = (call)) == CS_ERR_TRY_AGAIN) \
			nap(); \
		error_; \
	})

static const struct evs_group group = { "hostile" };
static _Atomic unsigned long delivered, delivered_bytes, configurations;

static void nap(void)
{
	struct timespec moment = { 0, 1000000 };
	nanosleep(&moment, NULL);
}

static void on_deliver(hdb_handle_t handle, unsigned int nodeid, const void *msg, size_t msg_len)
{
	(void)handle;
	CHECK(nodeid != 0 && msg != NULL && (uintptr_t)msg % 8 == 0);
	delivered++;
	delivered_bytes += msg_len;
}

static void on_confchg(hdb_handle_t handle,
	const unsigned int *member_list, size_t member_list_entries,
	const unsigned int *left_list, size_t left_list_entries,
	const unsigned int *joined_list, size_t joined_list_entries,
	const struct evs_ring_id *ring_id)
{
	(void)handle, (void)left_list, (void)left_list_entries, (void)joined_list, (void)joined_list_entries;
	CHECK(member_list_entries > 0 && member_list[0] != 0);
	CHECK(ring_id->kind == EVS_CONFIGURATION_REGULAR || ring_id->kind == EVS_CONFIGURATION_TRANSITIONAL);
	CHECK(ring_id->nodeid != 0 && ring_id->seq != 0);
	configurations++;
}

static evs_callbacks_t callbacks = { on_deliver, on_confchg };

static evs_handle_t connected(void)
{
	evs_handle_t handle;
	CHECK(PATIENTLY(evs_initialize(&handle, &callbacks)) == CS_OK);
	return handle;
}

static evs_handle_t joined(void)
{
	evs_handle_t handle = connected();
	CHECK(evs_join(handle, &group, 1) == CS_OK);
	return handle;
}

static cs_error_t say(evs_handle_t handle, size_t size)
{
	static char message[EVS_MESSAGE_SIZE_MAX + 1];
	struct iovec piece = { message, size };
	return PATIENTLY(evs_mcast_joined(handle, EVS_TYPE_AGREED, &piece, 1));
}

static void wait_delivered(evs_handle_t handle, unsigned long count)
{
	while (delivered < count)
		CHECK(evs_dispatch(handle, CS_DISPATCH_ONE) == CS_OK);
}

static void limits(void)
{
	evs_handle_t handle = connected();
	struct evs_group groups[1100];
	memset(groups, 0, sizeof groups);
	for (size_t i = 0; i < 1100; i++)
		snprintf(groups[i].key, sizeof groups[i].key, "group %zu", i);
	struct iovec nothing = { NULL, 0 }, nowhere = { NULL, 1 };

	CHECK(evs_join(handle, groups, 51) == CS_ERR_TOO_MANY_GROUPS);
	CHECK(evs_join(handle, groups, SIZE_MAX) == CS_ERR_TOO_MANY_GROUPS);
	CHECK(evs_join(handle, NULL, 1) == CS_ERR_INVALID_PARAM);
	CHECK(evs_join(handle, NULL, 0) == CS_OK);
	CHECK(evs_leave(handle, groups, 1) == CS_ERR_NOT_EXIST);
	CHECK(evs_leave(handle, NULL, 1) == CS_ERR_INVALID_PARAM);
	CHECK(evs_leave(handle, groups, 1100) == CS_ERR_TOO_MANY_GROUPS);
	CHECK(evs_mcast_groups(handle, EVS_TYPE_AGREED, groups, 51, &nothing, 1) == CS_ERR_TOO_MANY_GROUPS);
	CHECK(evs_mcast_groups(handle, EVS_TYPE_AGREED, NULL, 1, &nothing, 1) == CS_ERR_INVALID_PARAM);
	CHECK(evs_mcast_groups(handle, EVS_TYPE_AGREED, groups, 1, NULL, 1) == CS_ERR_INVALID_PARAM);
	CHECK(evs_mcast_groups(handle, EVS_TYPE_AGREED, groups, 1, &nowhere, 1) == CS_ERR_INVALID_PARAM);
	CHECK(evs_mcast_joined(handle, (evs_guarantee_t)4, &nothing, 1) == CS_ERR_INVALID_PARAM);
	CHECK(evs_dispatch(handle, (cs_dispatch_flags_t)0) == CS_ERR_INVALID_PARAM);
	CHECK(evs_dispatch(handle, (cs_dispatch_flags_t)5) == CS_ERR_INVALID_PARAM);
	CHECK(evs_fd_get(handle, NULL) == CS_ERR_INVALID_PARAM);
	CHECK(evs_context_get(handle, NULL) == CS_ERR_INVALID_PARAM);
	CHECK(evs_initialize(NULL, &callbacks) == CS_ERR_INVALID_PARAM);

	/* Join 50 groups at a time, until the limit is reached. */
	cs_error_t error = CS_OK;
	size_t joins = 0;
	while (error == CS_OK) {
		CHECK(joins <= 1100);
		error = evs_join(handle, groups + joins % 1050, 50);
		joins += error == CS_OK ? 50 : 0;
	}
	CHECK(error == CS_ERR_TOO_MANY_GROUPS && joins == 1000);
	CHECK(evs_leave(handle, groups, 1000) == CS_OK);
	CHECK(PATIENTLY(evs_mcast_joined(handle, EVS_TYPE_SAFE, &nothing, 1)) == CS_OK);

	/* A message in many pieces, some of them empty. */
	CHECK(evs_join(handle, groups, 2) == CS_OK);
	struct iovec pieces[300];
	for (size_t i = 0; i < 300; i++)
		pieces[i] = (struct iovec){ i % 3 ? "piece" : NULL, i % 3 ? 5 : 0 };
	CHECK(PATIENTLY(evs_mcast_groups(handle, EVS_TYPE_SAFE, groups, 50, pieces, 300)) == CS_OK);
	wait_delivered(handle, 1);
	CHECK(delivered_bytes == 1000);

	unsigned int local = 0, members[2] = { 0, 77 };
	size_t entries = 0;
	CHECK(evs_membership_get(handle, NULL, NULL, NULL) == CS_OK);
	CHECK(evs_membership_get(handle, NULL, members, NULL) == CS_ERR_INVALID_PARAM);
	CHECK(evs_membership_get(handle, &local, members, &entries) == CS_OK);
	CHECK(local != 0 && entries == 0 && members[0] == 0);
	CHECK(evs_membership_get(handle, NULL, NULL, &entries) == CS_OK && entries >= 1);
	entries = 1;
	CHECK(evs_membership_get(handle, NULL, members, &entries) == CS_OK);
	CHECK(entries == 1 && members[0] != 0 && members[1] == 77);
	CHECK(evs_finalize(handle) == CS_OK);
}

static void sizes(void)
{
	evs_handle_t handle = joined();
	CHECK(say(handle, 0) == CS_OK);
	CHECK(say(handle, EVS_MESSAGE_SIZE_MAX + 1) == CS_ERR_TOO_BIG);
	CHECK(say(handle, EVS_MESSAGE_SIZE_MAX) == CS_OK);
	CHECK(say(handle, 1) == CS_OK);
	struct iovec half = { NULL, SIZE_MAX / 2 + 2 }, pieces[2] = { { "x", SIZE_MAX / 2 }, { "x", SIZE_MAX / 2 } };
	half.iov_base = "x";
	CHECK(evs_mcast_joined(handle, EVS_TYPE_AGREED, &half, 1) == CS_ERR_TOO_BIG);
	CHECK(evs_mcast_joined(handle, EVS_TYPE_AGREED, pieces, 2) == CS_ERR_TOO_BIG);
	wait_delivered(handle, 3);
	CHECK(delivered == 3 && delivered_bytes == EVS_MESSAGE_SIZE_MAX + 1);
	CHECK(evs_finalize(handle) == CS_OK);
}

/* Calls every function with an invalid handle. */
static void check_bad(evs_handle_t handle)
{
	unsigned int node;
	size_t entries = 1;
	void *context;
	int fd;
	struct iovec piece = { "x", 1 };
	CHECK(evs_finalize(handle) == CS_ERR_BAD_HANDLE);
	CHECK(evs_fd_get(handle, &fd) == CS_ERR_BAD_HANDLE);
	CHECK(evs_context_get(handle, &context) == CS_ERR_BAD_HANDLE);
	CHECK(evs_context_set(handle, &fd) == CS_ERR_BAD_HANDLE);
	CHECK(evs_dispatch(handle, CS_DISPATCH_ONE) == CS_ERR_BAD_HANDLE);
	CHECK(evs_dispatch(handle, CS_DISPATCH_ALL) == CS_ERR_BAD_HANDLE);
	CHECK(evs_dispatch(handle, CS_DISPATCH_BLOCKING) == CS_ERR_BAD_HANDLE);
	CHECK(evs_dispatch(handle, CS_DISPATCH_ONE_NONBLOCKING) == CS_ERR_BAD_HANDLE);
	CHECK(evs_join(handle, &group, 1) == CS_ERR_BAD_HANDLE);
	CHECK(evs_leave(handle, &group, 1) == CS_ERR_BAD_HANDLE);
	CHECK(evs_mcast_joined(handle, EVS_TYPE_AGREED, &piece, 1) == CS_ERR_BAD_HANDLE);
	CHECK(evs_mcast_groups(handle, EVS_TYPE_AGREED, &group, 1, &piece, 1) == CS_ERR_BAD_HANDLE);
	CHECK(evs_membership_get(handle, &node, &node, &entries) == CS_ERR_BAD_HANDLE);
}

static void finalized(void)
{
	check_bad(0);
	check_bad(1);
	check_bad(UINT64_MAX);
	evs_handle_t first = joined(), second = joined();
	CHECK(first != second);
	CHECK(say(first, 10) == CS_OK);
	CHECK(evs_finalize(first) == CS_OK);
	check_bad(first);
	/* The message of the finalised handle is delivered, and its number is not reused. */
	wait_delivered(second, 1);
	evs_handle_t third = joined();
	CHECK(third != first);
	check_bad(first);
	CHECK(evs_finalize(second) == CS_OK && evs_finalize(third) == CS_OK);
	check_bad(second);
}

static void dispatches(void)
{
	evs_handle_t handle = joined();
	CHECK(evs_dispatch(handle, CS_DISPATCH_ONE) == CS_OK);
	CHECK(configurations == 1);
	CHECK(evs_dispatch(handle, CS_DISPATCH_ONE_NONBLOCKING) == CS_ERR_TRY_AGAIN);
	CHECK(evs_dispatch(handle, CS_DISPATCH_ALL) == CS_OK);
	for (int i = 0; i < 3; i++)
		CHECK(say(handle, 8) == CS_OK);
	int fd;
	CHECK(evs_fd_get(handle, &fd) == CS_OK);
	/* Dispatch one event at a time. The descriptor announces each of them. */
	for (unsigned long count = 1; count <= 3; count++) {
		struct pollfd polled = { fd, POLLIN, 0 };
		CHECK(poll(&polled, 1, 60000) == 1);
		while (delivered < count) {
			cs_error_t error = evs_dispatch(handle, CS_DISPATCH_ONE_NONBLOCKING);
			CHECK(error == CS_OK || error == CS_ERR_TRY_AGAIN);
		}
		CHECK(delivered == count);
	}
	void *context = &context;
	CHECK(evs_context_get(handle, &context) == CS_OK && context == NULL);
	CHECK(evs_context_set(handle, &handle) == CS_OK);
	CHECK(evs_context_get(handle, &context) == CS_OK && context == &handle);
	CHECK(evs_finalize(handle) == CS_OK);

	/* Without callbacks, events are discarded. */
	evs_callbacks_t none = { NULL, NULL };
	CHECK(evs_initialize(&handle, &none) == CS_OK);
	CHECK(evs_dispatch(handle, CS_DISPATCH_ONE) == CS_OK);
	CHECK(evs_finalize(handle) == CS_OK);
	CHECK(evs_initialize(&handle, NULL) == CS_OK);
	CHECK(evs_dispatch(handle, CS_DISPATCH_ONE) == CS_OK);
	CHECK(evs_finalize(handle) == CS_OK);
}

static unsigned int calls_after_end;

static void finalizing_deliver(hdb_handle_t handle, unsigned int nodeid, const void *msg, size_t msg_len)
{
	(void)nodeid, (void)msg, (void)msg_len;
	calls_after_end++;
	/* More events are pending, but none may be delivered. */
	CHECK(evs_finalize(handle) == CS_OK);
	check_bad(handle);
}

static void talking_deliver(hdb_handle_t handle, unsigned int nodeid, const void *msg, size_t msg_len)
{
	(void)nodeid, (void)msg;
	delivered++;
	if (msg_len > 1)
		CHECK(say(handle, msg_len - 1) == CS_OK);
	struct evs_group other = { "another" };
	CHECK(evs_join(handle, &other, 1) == CS_OK && evs_leave(handle, &other, 1) == CS_OK);
	CHECK(evs_dispatch(handle, CS_DISPATCH_ALL) == CS_OK);
}

static void in_callbacks(void)
{
	const cs_dispatch_flags_t kinds[] = { CS_DISPATCH_ONE, CS_DISPATCH_ALL, CS_DISPATCH_BLOCKING };
	callbacks = (evs_callbacks_t){ finalizing_deliver, on_confchg };
	for (size_t i = 0; i < 3; i++) {
		evs_handle_t handle = joined();
		calls_after_end = 0;
		for (int message = 0; message < 3; message++)
			CHECK(say(handle, 4) == CS_OK);
		cs_error_t error;
		while ((error = evs_dispatch(handle, kinds[i])) == CS_OK)
			;
		CHECK(error == CS_ERR_BAD_HANDLE && calls_after_end == 1);
	}
	/* Calls of all kinds in a callback, including a nested dispatch. */
	callbacks = (evs_callbacks_t){ talking_deliver, on_confchg };
	evs_handle_t handle = joined();
	CHECK(say(handle, 20) == CS_OK);
	wait_delivered(handle, 20);
	CHECK(evs_finalize(handle) == CS_OK);
}

static void forks(void)
{
	evs_handle_t handle = joined();
	CHECK(say(handle, 1) == CS_OK);
	wait_delivered(handle, 1);
	pid_t child = fork();
	CHECK(child >= 0);
	if (child == 0) {
		check_bad(handle);
		delivered = 0;
		evs_handle_t own = joined();
		CHECK(own != handle);
		CHECK(say(own, 2) == CS_OK);
		wait_delivered(own, 1);
		CHECK(evs_finalize(own) == CS_OK);
		check_bad(own);
		check_bad(handle);
		_exit(0);
	}
	int status;
	CHECK(waitpid(child, &status, 0) == child && WIFEXITED(status) && WEXITSTATUS(status) == 0);
	/* The child's message is delivered here, too, and the parent's handle still works. */
	wait_delivered(handle, 2);
	CHECK(say(handle, 3) == CS_OK);
	wait_delivered(handle, 3);
	CHECK(evs_finalize(handle) == CS_OK);
}

static _Atomic unsigned long signals;

static void on_signal(int number)
{
	(void)number;
	signals++;
}

static void signalled(void)
{
	/* Without SA_RESTART, a signal interrupts every blocking system call. */
	struct sigaction action = { .sa_handler = on_signal };
	struct itimerval often = { { 0, 700 }, { 0, 700 } }, never = { { 0, 0 }, { 0, 0 } };
	evs_handle_t handle = joined();
	CHECK(sigaction(SIGALRM, &action, NULL) == 0);
	CHECK(setitimer(ITIMER_REAL, &often, NULL) == 0);
	for (unsigned long count = 1; count <= 200; count++) {
		CHECK(say(handle, 100) == CS_OK);
		wait_delivered(handle, count);
	}
	/* No event is pending, and the wait must continue through many signals. */
	unsigned long before = signals;
	pid_t child = fork();
	CHECK(child >= 0);
	if (child == 0) {
		struct timespec while_ = { 0, 200000000 };
		nanosleep(&while_, NULL);
		evs_handle_t own = joined();
		CHECK(say(own, 5) == CS_OK);
		_exit(0);
	}
	wait_delivered(handle, 201);
	CHECK(signals > before);
	CHECK(setitimer(ITIMER_REAL, &never, NULL) == 0);
	CHECK(waitpid(child, NULL, 0) == child);
	CHECK(evs_finalize(handle) == CS_OK);
}

enum { THREADS = 4, MESSAGES = 200 };

static void *sending(void *argument)
{
	evs_handle_t handle = *(evs_handle_t *)argument;
	for (int i = 0; i < MESSAGES; i++)
		CHECK(say(handle, 64) == CS_OK);
	return NULL;
}

static void *dispatching(void *argument)
{
	evs_handle_t handle = *(evs_handle_t *)argument;
	CHECK(evs_dispatch(handle, CS_DISPATCH_BLOCKING) == CS_OK);
	check_bad(handle);
	return NULL;
}

static void threads(void)
{
	evs_handle_t handle = joined();
	pthread_t dispatcher, senders[THREADS];
	CHECK(pthread_create(&dispatcher, NULL, dispatching, &handle) == 0);
	for (int i = 0; i < THREADS; i++)
		CHECK(pthread_create(&senders[i], NULL, sending, &handle) == 0);
	for (int i = 0; i < THREADS; i++)
		CHECK(pthread_join(senders[i], NULL) == 0);
	while (delivered < THREADS * MESSAGES)
		nap();
	/* The dispatching thread waits, and finalising the handle ends its wait. */
	CHECK(evs_finalize(handle) == CS_OK);
	CHECK(pthread_join(dispatcher, NULL) == 0);
	CHECK(delivered == THREADS * MESSAGES);
}

static void restart(void)
{
	evs_handle_t handle = joined(), idle = joined();
	int fd;
	CHECK(evs_fd_get(handle, &fd) == CS_OK);
	CHECK(say(handle, 9) == CS_OK);
	wait_delivered(handle, 1);
	puts("ready");
	fflush(stdout);

	/* The descriptor and every call must report the loss. */
	cs_error_t error;
	do {
		struct pollfd polled = { fd, POLLIN, 0 };
		CHECK(poll(&polled, 1, 60000) == 1);
		error = evs_dispatch(handle, CS_DISPATCH_ALL);
	} while (error == CS_OK);
	CHECK(error == CS_ERR_LIBRARY);
	unsigned int node;
	size_t entries = 1;
	for (int again = 0; again < 2; again++) {
		CHECK(say(handle, 1) == CS_ERR_LIBRARY);
		CHECK(evs_join(handle, &group, 1) == CS_ERR_LIBRARY);
		CHECK(evs_leave(handle, &group, 1) == CS_ERR_LIBRARY);
		CHECK(evs_membership_get(handle, &node, &node, &entries) == CS_ERR_LIBRARY);
		CHECK(evs_dispatch(handle, CS_DISPATCH_ONE) == CS_ERR_LIBRARY);
		CHECK(evs_dispatch(handle, CS_DISPATCH_BLOCKING) == CS_ERR_LIBRARY);
		CHECK(evs_dispatch(handle, CS_DISPATCH_ONE_NONBLOCKING) == CS_ERR_LIBRARY);
	}
	evs_handle_t other;
	CHECK(evs_initialize(&other, &callbacks) == CS_ERR_LIBRARY);
	CHECK(evs_finalize(handle) == CS_OK);
	check_bad(handle);
	puts("dead");
	fflush(stdout);

	while ((error = evs_initialize(&other, &callbacks)) == CS_ERR_LIBRARY || error == CS_ERR_TRY_AGAIN)
		nap();
	CHECK(error == CS_OK);
	/* A handle of the old daemon is not valid for the new one. */
	CHECK(evs_join(idle, &group, 1) == CS_ERR_LIBRARY);
	CHECK(evs_join(other, &group, 1) == CS_OK);
	delivered = 0;
	CHECK(say(other, 9) == CS_OK);
	wait_delivered(other, 1);
	CHECK(evs_finalize(idle) == CS_OK && evs_finalize(other) == CS_OK);
}

/* While the daemon is stopped, a call that waited for its reply would not return. */
static void streams(void)
{
	evs_handle_t listener = joined(), sender = joined();
	CHECK(say(sender, 0) == CS_OK);
	wait_delivered(listener, 1);

	int fd;
	struct ucred daemon;
	socklen_t length = sizeof daemon;
	CHECK(evs_fd_get(sender, &fd) == CS_OK);
	CHECK(getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &daemon, &length) == 0 && daemon.pid > 0);
	CHECK(kill(daemon.pid, SIGSTOP) == 0);
	struct iovec piece = { "groups", 6 };
	for (int i = 0; i < 50; i++) {
		CHECK(say(sender, 1) == CS_OK);
		CHECK(evs_mcast_groups(sender, EVS_TYPE_SAFE, &group, 1, &piece, 1) == CS_OK);
	}
	CHECK(kill(daemon.pid, SIGCONT) == 0);

	/* A full queue of requests is no error. Nobody has joined this group. */
	static char large[600000];
	static const struct evs_group other = { "other" };
	for (int i = 0; i < 4; i++)
		CHECK(evs_mcast_groups(sender, EVS_TYPE_AGREED, &other, 1, &(struct iovec){ large, sizeof large }, 1) == CS_OK);

	/* Neither a leave nor the end of the connection overtakes a message. */
	CHECK(evs_leave(sender, &group, 1) == CS_OK);
	CHECK(say(sender, 1000) == CS_OK);
	CHECK(evs_mcast_groups(sender, EVS_TYPE_AGREED, &group, 1, &piece, 1) == CS_OK);
	CHECK(evs_finalize(sender) == CS_OK);
	wait_delivered(listener, 102);
	CHECK(delivered_bytes == 50 * 7 + 6);
	CHECK(evs_finalize(listener) == CS_OK);
}

static const struct {
	const char *name;
	void (*run)(void);
} cases[] = {
	{ "limits", limits },       { "sizes", sizes },         { "finalized", finalized },
	{ "dispatches", dispatches }, { "in_callbacks", in_callbacks }, { "forks", forks },
	{ "signalled", signalled }, { "threads", threads },     { "restart", restart },
	{ "streams", streams },
};

int main(int argc, char **argv)
{
	for (size_t i = 0; argc == 2 && i < sizeof cases / sizeof cases[0]; i++) {
		if (strcmp(argv[1], cases[i].name) == 0) {
			cases[i].run();
			return 0;
		}
	}
	fprintf(stderr, "usage: evs_hostile CASE\n");
	return 2;
}
