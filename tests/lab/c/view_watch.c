/*
 * view_watch: a client of the system's libcpg, libquorum and libvotequorum that reports every membership callback, so
 * that the views of the three services can be compared. It waits for its daemon to start.
 *
 * Events are lines of JSON; times are CLOCK_MONOTONIC in nanoseconds. There is one command:
 *
 *   send    from now on, send the time to the group twice a second
 *
 * The exit status is 0 at the end of the input, 2 after wrong usage, 3 when the daemon has ended.
 */
#include <inttypes.h>
#include <poll.h>
#include <stdlib.h>

#include <corosync/corotypes.h>
#include <corosync/cpg.h>
#include <corosync/quorum.h>
#include <corosync/votequorum.h>

#include "lines.h"

enum { RETRY_MS = 100, SEND_PERIOD_MS = 500, EXIT_USAGE = 2, EXIT_LOST = 3 };

static cpg_handle_t cpg;
static quorum_handle_t quorum;
static votequorum_handle_t votequorum;
static bool is_sending;

#define RETRY(call) \
	while ((call) != CS_OK) \
	poll(NULL, 0, RETRY_MS)

/* ---- callbacks ------------------------------------------------------------------------------------------------- */

static void begin(const char *callback)
{
	printf("{\"callback\":\"%s\",\"t_ns\":%" PRIu64, callback, now_ns());
}

static void print_ring(uint32_t representative, uint64_t seq)
{
	printf(",\"ring\":[%u,%" PRIu64 "]", representative, seq);
}

static void print_quorate(uint32_t quorate)
{
	printf(",\"quorate\":%s", quorate ? "true" : "false");
}

static void print_nodes(const char *name, size_t count, const uint32_t *nodes)
{
	printf(",\"%s\":[", name);
	for (size_t i = 0; i < count; i++)
		printf("%s%u", i ? "," : "", nodes[i]);
	putchar(']');
}

static void print_processes(const char *name, size_t count, const struct cpg_address *processes)
{
	uint32_t nodes[CPG_MEMBERS_MAX];
	for (size_t i = 0; i < count; i++)
		nodes[i] = processes[i].nodeid;
	print_nodes(name, count, nodes);
}

static void on_message(cpg_handle_t handle, const struct cpg_name *group, uint32_t node, uint32_t pid, void *message,
                       size_t length)
{
	uint64_t sent_ns = 0;
	(void)handle, (void)group, (void)pid;
	memcpy(&sent_ns, message, length < sizeof sent_ns ? length : sizeof sent_ns);
	begin("message");
	print_nodes("members", 1, &node);
	say(",\"sent_ns\":%" PRIu64 "}", sent_ns);
}

static void on_group(cpg_handle_t handle, const struct cpg_name *group, const struct cpg_address *members, size_t count,
                     const struct cpg_address *left, size_t left_count, const struct cpg_address *joined,
                     size_t joined_count)
{
	(void)handle, (void)group;
	begin("cpg_group");
	print_processes("members", count, members);
	print_processes("left", left_count, left);
	print_processes("joined", joined_count, joined);
	say("}");
}

static void on_ring(cpg_handle_t handle, struct cpg_ring_id ring, uint32_t count, const uint32_t *members)
{
	(void)handle;
	begin("cpg_ring");
	print_ring(ring.nodeid, ring.seq);
	print_nodes("members", count, members);
	say("}");
}

static void on_quorum(quorum_handle_t handle, uint32_t quorate, struct quorum_ring_id ring, uint32_t count,
                      const uint32_t *members)
{
	(void)handle;
	begin("quorum");
	print_ring(ring.nodeid, ring.seq);
	print_quorate(quorate);
	print_nodes("members", count, members);
	say("}");
}

static void on_quorum_nodes(quorum_handle_t handle, struct quorum_ring_id ring, uint32_t count, const uint32_t *members,
                            uint32_t joined_count, const uint32_t *joined, uint32_t left_count, const uint32_t *left)
{
	(void)handle;
	begin("quorum_nodes");
	print_ring(ring.nodeid, ring.seq);
	print_nodes("members", count, members);
	print_nodes("left", left_count, left);
	print_nodes("joined", joined_count, joined);
	say("}");
}

static void on_votequorum(votequorum_handle_t handle, uint64_t context, uint32_t quorate, uint32_t count,
                          votequorum_node_t nodes[])
{
	uint32_t members[count + 1], member_count = 0;
	(void)handle, (void)context;
	for (uint32_t i = 0; i < count; i++)
		if (nodes[i].state == VOTEQUORUM_NODESTATE_MEMBER)
			members[member_count++] = nodes[i].nodeid;
	begin("votequorum");
	print_quorate(quorate);
	print_nodes("members", member_count, members);
	say("}");
}

static void on_votequorum_nodes(votequorum_handle_t handle, uint64_t context, votequorum_ring_id_t ring, uint32_t count,
                                uint32_t members[])
{
	(void)handle, (void)context;
	begin("votequorum_nodes");
	print_ring(ring.nodeid, ring.seq);
	print_nodes("members", count, members);
	say("}");
}

/* ---- main loop ------------------------------------------------------------------------------------------------- */

static void on_command(const char *line)
{
	if (strcmp(line, "send") != 0) {
		fprintf(stderr, "view_watch: unknown command: %s\n", line);
		exit(EXIT_USAGE);
	}
	is_sending = true;
}

static void connect_all(void)
{
	static const struct cpg_name group = { .length = 5, .value = "views" };
	cpg_model_v1_data_t cpg_model = {
		.model = CPG_MODEL_V1,
		.cpg_deliver_fn = on_message,
		.cpg_confchg_fn = on_group,
		.cpg_totem_confchg_fn = on_ring,
		.flags = CPG_MODEL_V1_DELIVER_INITIAL_TOTEM_CONF,
	};
	quorum_model_v1_data_t quorum_model = {
		.model = QUORUM_MODEL_V1, .quorum_notify_fn = on_quorum, .nodelist_notify_fn = on_quorum_nodes
	};
	votequorum_callbacks_t callbacks = {
		.votequorum_quorum_notify_fn = on_votequorum, .votequorum_nodelist_notify_fn = on_votequorum_nodes
	};
	uint32_t type;
	RETRY(quorum_model_initialize(&quorum, QUORUM_MODEL_V1, (quorum_model_data_t *)&quorum_model, &type, NULL));
	RETRY(quorum_trackstart(quorum, CS_TRACK_CURRENT | CS_TRACK_CHANGES));
	RETRY(votequorum_initialize(&votequorum, &callbacks));
	RETRY(votequorum_trackstart(votequorum, 0, CS_TRACK_CURRENT | CS_TRACK_CHANGES));
	RETRY(cpg_model_initialize(&cpg, CPG_MODEL_V1, (cpg_model_data_t *)&cpg_model, NULL));
	RETRY(cpg_join(cpg, &group));
}

/* A message that is refused is not repeated, because the next one follows soon. */
static void send_if_due(void)
{
	static uint64_t due_ns;
	uint64_t now = now_ns();
	if (!is_sending || now < due_ns)
		return;
	due_ns = now + (uint64_t)SEND_PERIOD_MS * 1000000;
	cpg_mcast_joined(cpg, CPG_TYPE_AGREED, &(struct iovec){ &now, sizeof now }, 1);
}

int main(void)
{
	struct pollfd fds[4];
	for (int i = 0; i < 4; i++)
		fds[i] = (struct pollfd){ .fd = STDIN_FILENO, .events = POLLIN };
	connect_all();
	if (quorum_fd_get(quorum, &fds[1].fd) != CS_OK || votequorum_fd_get(votequorum, &fds[2].fd) != CS_OK ||
	    cpg_fd_get(cpg, &fds[3].fd) != CS_OK)
		return EXIT_LOST;
	while (running) {
		poll(fds, 4, is_sending ? SEND_PERIOD_MS / 5 : -1);
		if ((fds[1].revents && quorum_dispatch(quorum, CS_DISPATCH_ALL) != CS_OK) ||
		    (fds[2].revents && votequorum_dispatch(votequorum, CS_DISPATCH_ALL) != CS_OK) ||
		    (fds[3].revents && cpg_dispatch(cpg, CS_DISPATCH_ALL) != CS_OK))
			return EXIT_LOST;
		if (fds[0].revents)
			read_commands();
		send_if_due();
	}
	return 0;
}
