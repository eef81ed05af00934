/*
 * cpg_paced LOG INTERVAL_MS: a client of the system's libcpg and libquorum that sends a message in each interval, verifies the
 * content of all deliveries, and writes the log that tests/lab/src/checks/order.rs describes.
 *
 * It prints "members N" at each change of the group. After SIGTERM it waits for its own messages, and exits with status 0. The
 * status is 1 after a wrong delivery, 2 after wrong usage, and 3 when the daemon has ended.
 */
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/signalfd.h>
#include <sys/timerfd.h>
#include <sys/uio.h>
#include <unistd.h>

#include <corosync/corotypes.h>
#include <corosync/cpg.h>
#include <corosync/quorum.h>

enum {
	WORDS_MAX = 32768, /* of 8 bytes; the first is the counter */
	WINDOW = 64,       /* own messages that may be undelivered */
};

static FILE *journal;
static uint32_t own_node, own_pid;
static uint64_t returned;

static void require(const char *call, cs_error_t error)
{
	if (error == CS_OK)
		return;
	fprintf(stderr, "cpg_paced %u:%u: %s: error %d\n", own_node, own_pid, call, (int)error);
	exit(3);
}

/* libqb reports CS_ERR_LIBRARY while no daemon listens. */
#define RETRY(call, also)                                                 \
	do {                                                              \
		cs_error_t error_;                                        \
		while ((error_ = (call)) == CS_ERR_TRY_AGAIN || error_ == (also)) \
			poll(NULL, 0, 100);                               \
		require(#call, error_);                                   \
	} while (0)

static uint64_t next(uint64_t *state)
{
	*state = *state * 6364136223846793005u + 1442695040888963407u;
	return *state >> 24;
}

/* Fills in a message, which follows from its sender and its counter. Returns its length in bytes. */
static size_t compose(uint64_t *words, uint32_t node, uint32_t pid, uint64_t counter)
{
	uint64_t state = (uint64_t)node << 56 ^ (uint64_t)pid << 32 ^ counter;
	next(&state);
	uint64_t class = next(&state) % 1000;
	size_t count = 1 + next(&state) % (class < 800 ? 32 : class < 995 ? 512 : WORDS_MAX);
	words[0] = counter;
	for (size_t i = 1; i < count; i++)
		words[i] = next(&state);
	return count * sizeof *words;
}

static bool is_safe(uint64_t counter)
{
	return counter % 3 == 0;
}

static void on_deliver(cpg_handle_t h, const struct cpg_name *group, uint32_t node, uint32_t pid, void *message, size_t len)
{
	static uint64_t expected[WORDS_MAX];
	(void)h;
	(void)group;
	uint64_t counter = 0;
	memcpy(&counter, message, len < sizeof counter ? len : sizeof counter);
	if (len != compose(expected, node, pid, counter) || memcmp(message, expected, len) != 0) {
		fprintf(stderr, "cpg_paced: message %" PRIu64 " of %u:%u was changed on its way\n", counter, node, pid);
		exit(1);
	}
	returned += node == own_node && pid == own_pid;
	fprintf(journal, "D %u %u %" PRIu64 " %c\n", node, pid, counter, is_safe(counter) ? 's' : 'a');
}

static void list_processes(const struct cpg_address *list, size_t count)
{
	fputc(' ', journal);
	for (size_t i = 0; i < count; i++)
		fprintf(journal, "%s%u:%u", i ? "," : "", list[i].nodeid, list[i].pid);
}

static void end_with_nodes(const uint32_t *nodes, size_t count)
{
	for (size_t i = 0; i < count; i++)
		fprintf(journal, "%s%u", i ? "," : "", nodes[i]);
	fputc('\n', journal);
}

static void on_confchg(cpg_handle_t h, const struct cpg_name *group, const struct cpg_address *members, size_t member_count,
                       const struct cpg_address *left, size_t left_count, const struct cpg_address *joined, size_t joined_count)
{
	(void)h;
	(void)group;
	fputc('V', journal);
	list_processes(members, member_count);
	list_processes(joined, joined_count);
	list_processes(left, left_count);
	fputc('\n', journal);
	printf("members %zu\n", member_count);
	fflush(stdout);
}

static void on_ring(cpg_handle_t h, struct cpg_ring_id ring, uint32_t count, const uint32_t *nodes)
{
	(void)h;
	fprintf(journal, "R %u %" PRIu64 " ", ring.nodeid, ring.seq);
	end_with_nodes(nodes, count);
}

static void on_quorum(quorum_handle_t h, uint32_t quorate, struct quorum_ring_id ring, uint32_t count, const uint32_t *nodes)
{
	(void)h;
	fprintf(journal, "Q %u %" PRIu64 " %u ", ring.nodeid, ring.seq, quorate);
	end_with_nodes(nodes, count);
}

int main(int argc, char **argv)
{
	static cpg_model_v1_data_t model = { .model = CPG_MODEL_V1,
		                             .cpg_deliver_fn = on_deliver,
		                             .cpg_confchg_fn = on_confchg,
		                             .cpg_totem_confchg_fn = on_ring,
		                             .flags = CPG_MODEL_V1_DELIVER_INITIAL_TOTEM_CONF };
	static quorum_model_v1_data_t quorum_model = { .model = QUORUM_MODEL_V1, .quorum_notify_fn = on_quorum };
	static struct cpg_name group = { .length = 5, .value = "order" };
	static uint64_t outgoing[WORDS_MAX];
	if (argc != 3 || !(journal = fopen(argv[1], "w")))
		return 2;
	sigset_t signals;
	sigemptyset(&signals);
	sigaddset(&signals, SIGTERM);
	sigprocmask(SIG_BLOCK, &signals, NULL);

	cpg_handle_t cpg;
	quorum_handle_t quorum;
	uint32_t quorum_type;
	own_pid = (uint32_t)getpid();
	RETRY(cpg_model_initialize(&cpg, CPG_MODEL_V1, (cpg_model_data_t *)&model, NULL), CS_ERR_LIBRARY);
	RETRY(cpg_local_get(cpg, &own_node), CS_ERR_TRY_AGAIN);
	RETRY(quorum_model_initialize(&quorum, QUORUM_MODEL_V1, (quorum_model_data_t *)&quorum_model, &quorum_type, NULL),
	      CS_ERR_TRY_AGAIN);
	RETRY(quorum_trackstart(quorum, CS_TRACK_CHANGES), CS_ERR_TRY_AGAIN);
	RETRY(cpg_join(cpg, &group), CS_ERR_TRY_AGAIN);
	fprintf(journal, "J %u %u\n", own_node, own_pid);

	enum { CPG, QUORUM, TIMER, SIGNAL, SOURCES };
	struct pollfd sources[SOURCES] = { [TIMER].fd = timerfd_create(CLOCK_MONOTONIC, 0),
		                           [SIGNAL].fd = signalfd(-1, &signals, 0) };
	require("cpg_fd_get", cpg_fd_get(cpg, &sources[CPG].fd));
	require("quorum_fd_get", quorum_fd_get(quorum, &sources[QUORUM].fd));
	for (int i = 0; i < SOURCES; i++)
		sources[i].events = POLLIN;
	long interval_ms = atol(argv[2]);
	struct timespec interval = { interval_ms / 1000, interval_ms % 1000 * 1000000 };
	timerfd_settime(sources[TIMER].fd, 0, &(struct itimerspec){ interval, interval }, NULL);

	/* A message that the daemon has not accepted yet is tried again, also after SIGTERM. */
	uint64_t tried = 0, sent = 0, expirations;
	while (sources[SIGNAL].fd >= 0 || returned < tried) {
		poll(sources, SOURCES, -1);
		if (sources[SIGNAL].revents)
			sources[SIGNAL].fd = -1;
		if (sources[CPG].revents)
			require("cpg_dispatch", cpg_dispatch(cpg, CS_DISPATCH_ALL));
		if (sources[QUORUM].revents)
			require("quorum_dispatch", quorum_dispatch(quorum, CS_DISPATCH_ALL));
		if (!sources[TIMER].revents || read(sources[TIMER].fd, &expirations, sizeof expirations) < 0)
			continue;
		if (sent == tried && sources[SIGNAL].fd >= 0 && sent < returned + WINDOW) {
			tried++;
			fprintf(journal, "T %" PRIu64 " %c\n", tried, is_safe(tried) ? 's' : 'a');
		}
		if (sent < tried) {
			struct iovec part = { outgoing, compose(outgoing, own_node, own_pid, tried) };
			cs_error_t error = cpg_mcast_joined(cpg, is_safe(tried) ? CPG_TYPE_SAFE : CPG_TYPE_AGREED, &part, 1);
			if (error != CS_ERR_TRY_AGAIN) {
				require("cpg_mcast_joined", error);
				sent++;
			}
		}
	}
	quorum_finalize(quorum);
	cpg_finalize(cpg);
	fputs("E\n", journal);
	return 0;
}
