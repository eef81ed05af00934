/*
 * quorum_watch: clients of the system's libquorum, libvotequorum and libcmap that report their notifications.
 *
 * Each client has a quorum connection that tracks changes and, if requested, a cmap connection that tracks
 * `runtime.members.`. The quorum events of the first client are printed. For each notification, the program also
 * prints when the last client has received it. Commands use connections from the start, except for `fresh`, which
 * opens new ones.
 *
 * Commands are lines on standard input, events are lines of JSON; times are CLOCK_MONOTONIC in nanoseconds.
 *
 *   quorate       query libquorum                  info       query libvotequorum about this node
 *   fresh         both, on new connections         quit       finalise and exit
 *   register      register a quorum device         yes, no    the device's vote, in the last ring notified
 *   votes N       set the votes of this node
 *
 * The exit status is 0 after quit, 2 after wrong usage, 3 when the daemon has ended.
 */
#include <getopt.h>
#include <inttypes.h>
#include <poll.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

#include <corosync/cmap.h>
#include <corosync/corotypes.h>
#include <corosync/quorum.h>
#include <corosync/votequorum.h>

#include "lines.h"

enum {
	CLIENTS_MAX = 2000,
	NEWS_MAX = 64,               /* different notifications in progress at the same time */
	NEWS_BYTES = 80,
	CONNECT_TIMEOUT_MS = 60000,
	RETRY_MS = 10,
	EXIT_USAGE = 2,
	EXIT_LOST = 3,
};

#define DEVICE "device"

struct client {
	quorum_handle_t quorum;
	cmap_handle_t cmap;
};

/* A notification that all clients receive, and the number of clients that have received it. */
struct news {
	char what[NEWS_BYTES];
	unsigned told;
	uint64_t first_ns;
};

static struct client clients[CLIENTS_MAX];
static unsigned client_count = 1;
static bool with_cmap;
static votequorum_handle_t votequorum;
static votequorum_ring_id_t last_ring;
static struct news news[NEWS_MAX];

static void lost(const char *call, cs_error_t error)
{
	say("{\"event\":\"lost\",\"t_ns\":%" PRIu64 ",\"call\":\"%s\",\"error\":%d}", now_ns(), call, (int)error);
	exit(EXIT_LOST);
}

static void must(const char *call, cs_error_t error)
{
	if (error != CS_OK)
		lost(call, error);
}

/* ---- notifications --------------------------------------------------------------------------------------------- */

/* Counts a notification of one client. The entry is free again when all clients have received it. */
static void tell(const char *what)
{
	struct news *found = NULL, *free_place = NULL;
	for (struct news *one = news; one < news + NEWS_MAX; one++) {
		if (one->told == 0)
			free_place = free_place ? free_place : one;
		else if (strcmp(one->what, what) == 0)
			found = one;
	}
	if (!found) {
		if (!free_place) {
			fprintf(stderr, "quorum_watch: too many notifications that some clients have not received\n");
			exit(EXIT_USAGE);
		}
		found = free_place;
		snprintf(found->what, sizeof found->what, "%s", what);
		found->first_ns = now_ns();
	}
	if (++found->told == client_count) {
		say("{\"event\":\"told\",\"t_ns\":%" PRIu64 ",\"first_ns\":%" PRIu64 ",\"clients\":%u,\"what\":\"%s\"}",
		    now_ns(), found->first_ns, client_count, what);
		found->told = 0;
	}
}

static bool is_first(quorum_handle_t handle)
{
	return handle == clients[0].quorum;
}

static void print_list(const char *name, uint32_t count, const uint32_t *list)
{
	printf(",\"%s\":[", name);
	for (uint32_t i = 0; i < count; i++)
		printf("%s%u", i ? "," : "", list[i]);
	putchar(']');
}

static void on_quorum(quorum_handle_t handle, uint32_t quorate, struct quorum_ring_id ring, uint32_t count,
                      const uint32_t *members)
{
	char what[NEWS_BYTES];
	if (is_first(handle)) {
		last_ring = (votequorum_ring_id_t){ .nodeid = ring.nodeid, .seq = ring.seq };
		printf("{\"event\":\"quorum\",\"t_ns\":%" PRIu64 ",\"quorate\":%s,\"rep\":%u,\"seq\":%" PRIu64,
		       now_ns(), quorate ? "true" : "false", ring.nodeid, ring.seq);
		print_list("members", count, members);
		say("}");
	}
	snprintf(what, sizeof what, "quorum %u of ring %u.%" PRIu64, quorate, ring.nodeid, ring.seq);
	tell(what);
}

static void on_nodes(quorum_handle_t handle, struct quorum_ring_id ring, uint32_t count, const uint32_t *members,
                     uint32_t joined_count, const uint32_t *joined, uint32_t left_count, const uint32_t *left)
{
	char what[NEWS_BYTES];
	if (is_first(handle)) {
		printf("{\"event\":\"nodes\",\"t_ns\":%" PRIu64 ",\"rep\":%u,\"seq\":%" PRIu64, now_ns(), ring.nodeid,
		       ring.seq);
		print_list("members", count, members);
		print_list("joined", joined_count, joined);
		print_list("left", left_count, left);
		say("}");
	}
	snprintf(what, sizeof what, "nodes of ring %u.%" PRIu64, ring.nodeid, ring.seq);
	tell(what);
}

static void on_key(cmap_handle_t handle, cmap_track_handle_t track, int32_t event, const char *key,
                   struct cmap_notify_value new_value, struct cmap_notify_value old_value, void *data)
{
	char what[NEWS_BYTES];
	(void)handle, (void)track, (void)event, (void)old_value, (void)data;
	if (new_value.type != CMAP_VALUETYPE_STRING || !strstr(key, ".status"))
		return;
	snprintf(what, sizeof what, "%s = %s", key, (const char *)new_value.data);
	tell(what);
}

/* ---- connections ----------------------------------------------------------------------------------------------- */

/* Whether to repeat a failed initialisation, because the daemon is starting or busy. */
static bool again(cs_error_t error, uint64_t deadline_ns)
{
	if (error == CS_OK || now_ns() > deadline_ns)
		return false;
	poll(NULL, 0, RETRY_MS);
	return true;
}

static cs_error_t open_quorum(quorum_handle_t *handle)
{
	quorum_model_v1_data_t model = {
		.model = QUORUM_MODEL_V1, .quorum_notify_fn = on_quorum, .nodelist_notify_fn = on_nodes
	};
	uint32_t type;
	return quorum_model_initialize(handle, QUORUM_MODEL_V1, (quorum_model_data_t *)&model, &type, NULL);
}

static cs_error_t open_votequorum(votequorum_handle_t *handle)
{
	votequorum_callbacks_t callbacks = { 0 };
	return votequorum_initialize(handle, &callbacks);
}

static void connect_all(void)
{
	uint64_t deadline_ns = now_ns() + (uint64_t)CONNECT_TIMEOUT_MS * 1000000;
	cs_error_t error;
	cmap_track_handle_t track;
	while (again(error = open_votequorum(&votequorum), deadline_ns))
		;
	must("votequorum_initialize", error);
	for (struct client *one = clients; one < clients + client_count; one++) {
		while (again(error = open_quorum(&one->quorum), deadline_ns))
			;
		must("quorum_model_initialize", error);
		must("quorum_trackstart", quorum_trackstart(one->quorum, CS_TRACK_CURRENT | CS_TRACK_CHANGES));
		if (!with_cmap)
			continue;
		while (again(error = cmap_initialize(&one->cmap), deadline_ns))
			;
		must("cmap_initialize", error);
		must("cmap_track_add",
		     cmap_track_add(one->cmap, "runtime.members.",
		                    CMAP_TRACK_ADD | CMAP_TRACK_MODIFY | CMAP_TRACK_PREFIX, on_key, one, &track));
	}
}

/* ---- queries --------------------------------------------------------------------------------------------------- */

static void answer_quorate(const char *what, quorum_handle_t handle)
{
	int quorate = 0;
	cs_error_t error = quorum_getquorate(handle, &quorate);
	say("{\"event\":\"answer\",\"t_ns\":%" PRIu64 ",\"what\":\"%s\",\"error\":%d,\"quorate\":%s}", now_ns(), what,
	    (int)error, quorate ? "true" : "false");
}

static void answer_info(const char *what, votequorum_handle_t handle)
{
	struct votequorum_info info = { 0 };
	cs_error_t error = votequorum_getinfo(handle, 0, &info);
	say("{\"event\":\"info\",\"t_ns\":%" PRIu64 ",\"what\":\"%s\",\"error\":%d,\"quorate\":%s,\"node\":%u,"
	    "\"expected\":%u,\"total\":%u,\"quorum\":%u,\"flags\":%u}",
	    now_ns(), what, (int)error, info.flags & VOTEQUORUM_INFO_QUORATE ? "true" : "false", info.node_id,
	    info.highest_expected, info.total_votes, info.quorum, info.flags);
}

static void answer_change(const char *what, cs_error_t error)
{
	say("{\"event\":\"changed\",\"t_ns\":%" PRIu64 ",\"what\":\"%s\",\"error\":%d}", now_ns(), what, (int)error);
}

static void answer_fresh(void)
{
	uint64_t deadline_ns = now_ns() + (uint64_t)CONNECT_TIMEOUT_MS * 1000000;
	quorum_handle_t quorum;
	votequorum_handle_t votes;
	cs_error_t error;
	while (again(error = open_quorum(&quorum), deadline_ns))
		;
	must("quorum_model_initialize", error);
	answer_quorate("fresh", quorum);
	quorum_finalize(quorum);
	while (again(error = open_votequorum(&votes), deadline_ns))
		;
	must("votequorum_initialize", error);
	answer_info("fresh", votes);
	votequorum_finalize(votes);
}

static void on_command(const char *line)
{
	say("{\"event\":\"asking\",\"t_ns\":%" PRIu64 "}", now_ns());
	if (strcmp(line, "quorate") == 0)
		answer_quorate("asked", clients[0].quorum);
	else if (strcmp(line, "info") == 0)
		answer_info("asked", votequorum);
	else if (strcmp(line, "fresh") == 0)
		answer_fresh();
	else if (strcmp(line, "register") == 0)
		answer_change(line, votequorum_qdevice_register(votequorum, DEVICE));
	else if (strcmp(line, "yes") == 0 || strcmp(line, "no") == 0)
		answer_change(line, votequorum_qdevice_poll(votequorum, DEVICE, line[0] == 'y', last_ring));
	else if (strncmp(line, "votes ", 6) == 0)
		answer_change("votes", votequorum_setvotes(votequorum, 0, (unsigned)strtoul(line + 6, NULL, 10)));
	else if (strcmp(line, "quit") == 0)
		running = false;
	else {
		fprintf(stderr, "quorum_watch: unknown command: %s\n", line);
		exit(EXIT_USAGE);
	}
}

/* ---- main loop ------------------------------------------------------------------------------------------------- */

static void run(void)
{
	static struct pollfd fds[1 + 2 * CLIENTS_MAX];
	nfds_t count = 0;
	fds[count++] = (struct pollfd){ .fd = STDIN_FILENO, .events = POLLIN };
	for (struct client *one = clients; one < clients + client_count; one++) {
		int fd;
		must("quorum_fd_get", quorum_fd_get(one->quorum, &fd));
		fds[count++] = (struct pollfd){ .fd = fd, .events = POLLIN };
		if (with_cmap)
			must("cmap_fd_get", cmap_fd_get(one->cmap, &fd));
		fds[count++] = (struct pollfd){ .fd = with_cmap ? fd : -1, .events = POLLIN };
	}
	while (running) {
		poll(fds, count, -1);
		for (unsigned i = 0; i < client_count; i++) {
			if (fds[1 + 2 * i].revents)
				must("quorum_dispatch", quorum_dispatch(clients[i].quorum, CS_DISPATCH_ALL));
			if (fds[2 + 2 * i].revents)
				must("cmap_dispatch", cmap_dispatch(clients[i].cmap, CS_DISPATCH_ALL));
		}
		if (fds[0].revents)
			read_commands();
	}
}

int main(int argc, char **argv)
{
	static const struct option options[] = {
		{ "clients", required_argument, NULL, 'n' }, { "cmap", no_argument, NULL, 'c' }, { 0 }
	};
	for (int choice; (choice = getopt_long(argc, argv, "", options, NULL)) != -1;) {
		if (choice == 'n')
			client_count = (unsigned)strtoul(optarg, NULL, 10);
		else if (choice == 'c')
			with_cmap = true;
		else
			return EXIT_USAGE;
	}
	if (client_count == 0 || client_count > CLIENTS_MAX || optind != argc) {
		fprintf(stderr, "quorum_watch: 1 to %d clients, and no other arguments\n", CLIENTS_MAX);
		return EXIT_USAGE;
	}
	struct rlimit files;
	getrlimit(RLIMIT_NOFILE, &files);
	files.rlim_cur = files.rlim_max;
	setrlimit(RLIMIT_NOFILE, &files);
	connect_all();
	struct votequorum_info info = { 0 };
	must("votequorum_getinfo", votequorum_getinfo(votequorum, 0, &info));
	say("{\"event\":\"connected\",\"t_ns\":%" PRIu64 ",\"node\":%u,\"pid\":%d}", now_ns(), info.node_id, getpid());
	run();
	for (struct client *one = clients; one < clients + client_count; one++) {
		quorum_finalize(one->quorum);
		if (with_cmap)
			cmap_finalize(one->cmap);
	}
	votequorum_finalize(votequorum);
	return 0;
}
