/*
 * cpg_load: sends agreed messages with the system's libcpg, and times its own and those of other nodes.
 *
 *   cpg_load GROUP MEMBERS BYTES BURST RATE
 *
 * It sends BURST messages at a time. RATE is the mean number of bursts per second, `max` for as many as the daemon takes,
 * or `wait` for the next burst as soon as this client has received the last one. Each message carries the time at which it
 * was sent. That shows the latency from node to node because all nodes are on one host and share its clock.
 *
 * It prints "ready" when the group has MEMBERS members. Commands are lines on standard input:
 *
 *   send      start to send
 *   measure   start to count
 *   report    stop both, and print "report NANOSECONDS DELIVERED FOREIGN DEPARTURES", "foreign LATENCY_NS..."
 *             and "own LATENCY_NS..."
 *   drain     print "drained" when this client has received all its own messages
 */
#define _GNU_SOURCE
#include <inttypes.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/uio.h>

#include <corosync/corotypes.h>
#include <corosync/cpg.h>

#include "../../lab/c/lines.h"

enum {
	SAMPLES_MAX = 4096,
	DISPATCH_MAX = 4096,      /* deliveries before the loop handles other events */
	SEND_MAX = 16,            /* messages and bytes sent before it reads again: the daemon disconnects */
	SEND_BYTES_MAX = 262144,  /* a client that reads too little */
	RETRY_NS = 1000000,       /* no event shows the end of CS_ERR_TRY_AGAIN */
};

static const uint64_t NEVER = UINT64_MAX;

static cpg_handle_t handle;
static unsigned int own_node;
static size_t members_wanted, bytes;
static uint64_t burst;
static enum { PACED, MAX, WAIT } mode;
static double interval_ns;
static char *message;

static bool is_sending, is_draining;
static uint64_t due_ns, retry_ns, sent, returned;
static uint64_t measured_from_ns, delivered, departures;
static struct latencies {
	uint64_t count, samples[SAMPLES_MAX];
} foreign, own;

static void check(cs_error_t error, const char *call)
{
	if (error != CS_OK) {
		fprintf(stderr, "%s: %d\n", call, (int)error);
		exit(1);
	}
}

static void on_deliver(cpg_handle_t from, const struct cpg_name *group, uint32_t node, uint32_t pid, void *content,
		       size_t length)
{
	(void)from, (void)group, (void)pid, (void)length;
	delivered++;
	returned += node == own_node;
	struct latencies *latencies = node == own_node ? &own : &foreign;
	/* Reservoir sampling: each message has the same chance. */
	uint64_t earlier = latencies->count++, stamp;
	uint64_t slot = earlier < SAMPLES_MAX ? earlier : (uint64_t)lrand48() % (earlier + 1);
	if (slot < SAMPLES_MAX) {
		memcpy(&stamp, content, sizeof stamp);
		latencies->samples[slot] = now_ns() - stamp;
	}
}

static void on_change(cpg_handle_t from, const struct cpg_name *group, const struct cpg_address *members, size_t count,
		      const struct cpg_address *left, size_t left_count, const struct cpg_address *came, size_t came_count)
{
	(void)from, (void)group, (void)members, (void)came, (void)came_count;
	/* The clients of the previous measurement may still be leaving. */
	departures += left_count > 0 && left[0].reason == CPG_REASON_NODEDOWN;
	if (count == members_wanted)
		say("ready");
}

static void report_latencies(const char *name, const struct latencies *latencies)
{
	printf("%s", name);
	for (uint64_t index = 0; index < latencies->count && index < SAMPLES_MAX; index++)
		printf(" %" PRIu64, latencies->samples[index]);
	say("%s", "");
}

static void report(void)
{
	is_sending = false;
	say("report %" PRIu64 " %" PRIu64 " %" PRIu64 " %" PRIu64, now_ns() - measured_from_ns, delivered, foreign.count,
	    departures);
	report_latencies("foreign", &foreign);
	report_latencies("own", &own);
}

static void on_command(const char *line)
{
	if (strcmp(line, "send") == 0) {
		is_sending = true;
		due_ns = now_ns() + (uint64_t)(interval_ns * drand48());
	} else if (strcmp(line, "measure") == 0) {
		measured_from_ns = now_ns();
		delivered = foreign.count = own.count = 0;
	} else if (strcmp(line, "report") == 0)
		report();
	else if (strcmp(line, "drain") == 0)
		is_draining = true;
	else
		exit(2);
}

/* When the next message is sent. */
static uint64_t next_ns(void)
{
	if (!is_sending || (mode == WAIT && sent % burst == 0 && returned < sent))
		return NEVER;
	return due_ns > retry_ns ? due_ns : retry_ns;
}

static void send_due(void)
{
	for (size_t count = 0; count < SEND_MAX && count * bytes < SEND_BYTES_MAX; count++) {
		uint64_t now = now_ns();
		if (next_ns() > now)
			return;
		/* A paced message that the daemon has held up is late by that time, too. */
		uint64_t stamp = mode == PACED && retry_ns > due_ns ? due_ns : now;
		memcpy(message, &stamp, sizeof stamp);
		struct iovec vector = { .iov_base = message, .iov_len = bytes };
		cs_error_t error = cpg_mcast_joined(handle, CPG_TYPE_AGREED, &vector, 1);
		if (error == CS_ERR_TRY_AGAIN) {
			retry_ns = now + RETRY_NS;
			return;
		}
		check(error, "mcast");
		/* The intervals vary, because a fixed one could keep step with the token's rotation. */
		if (++sent % burst == 0)
			due_ns += (uint64_t)(interval_ns * (0.5 + drand48()));
	}
}

static void dispatch(void)
{
	for (unsigned count = 0; count < DISPATCH_MAX; count++) {
		cs_error_t error = cpg_dispatch(handle, CS_DISPATCH_ONE_NONBLOCKING);
		if (error == CS_ERR_TRY_AGAIN)
			return;
		check(error, "dispatch");
	}
}

static void join(const char *name)
{
	static cpg_model_v1_data_t callbacks = { .cpg_deliver_fn = on_deliver, .cpg_confchg_fn = on_change };
	struct cpg_name group = { .length = (uint32_t)strnlen(name, CPG_MAX_NAME_LENGTH) };
	memcpy(group.value, name, group.length);
	cs_error_t error;
	while ((error = cpg_model_initialize(&handle, CPG_MODEL_V1, (cpg_model_data_t *)&callbacks, NULL)) ==
	       CS_ERR_TRY_AGAIN)
		usleep(1000);
	check(error, "initialize");
	while ((error = cpg_local_get(handle, &own_node)) == CS_ERR_TRY_AGAIN)
		usleep(1000);
	check(error, "local_get");
	while ((error = cpg_join(handle, &group)) == CS_ERR_TRY_AGAIN)
		usleep(1000);
	check(error, "join");
}

int main(int argc, char **argv)
{
	if (argc != 6)
		return 2;
	members_wanted = strtoul(argv[2], NULL, 10);
	bytes = strtoul(argv[3], NULL, 10);
	burst = strtoul(argv[4], NULL, 10);
	mode = strcmp(argv[5], "max") == 0 ? MAX : strcmp(argv[5], "wait") == 0 ? WAIT : PACED;
	interval_ns = mode == PACED ? 1e9 / atof(argv[5]) : 0;
	if (bytes < sizeof(uint64_t) || burst == 0 || !(message = calloc(1, bytes)))
		return 2;
	prctl(PR_SET_TIMERSLACK, 1);
	join(argv[1]);
	srand48(own_node * 7919L + (long)(now_ns() % 1000003));
	struct pollfd polled[] = { { .events = POLLIN }, { .fd = STDIN_FILENO, .events = POLLIN } };
	check(cpg_fd_get(handle, &polled[0].fd), "fd_get");
	while (running) {
		uint64_t next = next_ns(), now = now_ns(), wait = next > now ? next - now : 0;
		struct timespec timeout = { .tv_sec = (time_t)(wait / 1000000000), .tv_nsec = (long)(wait % 1000000000) };
		if (ppoll(polled, 2, next == NEVER ? NULL : &timeout, NULL) < 0)
			continue;
		if (polled[1].revents)
			read_commands();
		if (polled[0].revents)
			dispatch();
		send_due();
		if (is_draining && returned == sent) {
			is_draining = false;
			say("drained");
		}
	}
	return 0;
}
