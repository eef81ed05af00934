/*
 * library_calls: the probe of single calls of the system's libcmap, libquorum, libvotequorum, libcfg and libcpg.
 *
 *   library_calls OPERATION [ARGUMENT]
 *
 * `OPERATIONS` lists them. Each has one connection to the service that it uses.
 */
#include <pthread.h>
#include <stdatomic.h>

#include "groups.h"

#include <corosync/cfg.h>
#include <corosync/cmap.h>
#include <corosync/quorum.h>
#include <corosync/votequorum.h>

/* Longer than the time for which this daemon reuses its statistics. */
enum { PAUSE_US = 120000 };

struct service {
	uint64_t (*open)(void);
	cs_error_t (*close)(uint64_t);
};

static const struct service *service;
static uint64_t handle;
static const char *argument;
static size_t notifications;

static uint64_t open_map(cmap_map_t map)
{
	cmap_handle_t opened;
	CALL(cmap_initialize_map(&opened, map));
	return opened;
}

static uint64_t open_cmap(void)
{
	return open_map(CMAP_MAP_ICMAP);
}

static uint64_t open_stats(void)
{
	return open_map(CMAP_MAP_STATS);
}

static void on_view(quorum_handle_t from, uint32_t is_quorate, uint64_t ring, uint32_t count, uint32_t *members)
{
	(void)from, (void)is_quorate, (void)ring, (void)count, (void)members;
	notifications++;
}

static uint64_t open_quorum(void)
{
	static quorum_callbacks_t callbacks = { .quorum_notify_fn = on_view };
	quorum_handle_t opened;
	uint32_t type;
	CALL(quorum_initialize(&opened, &callbacks, &type));
	return opened;
}

static uint64_t open_votequorum(void)
{
	votequorum_handle_t opened;
	CALL(votequorum_initialize(&opened, NULL));
	return opened;
}

static uint64_t open_cfg(void)
{
	corosync_cfg_handle_t opened;
	CALL(corosync_cfg_initialize(&opened, NULL));
	return opened;
}

/* The argument is the number of connections in a row. */
static uint64_t connect_and_close(void)
{
	return TIMED(for (int left = atoi(argument); left > 0; left--) CALL(service->close(service->open())));
}

static void read_key(const char *key)
{
	char value[4096];
	size_t length = sizeof value;
	CALL(cmap_get(handle, key, value, &length, NULL));
}

static uint64_t get(void)
{
	return TIMED(read_key(argument));
}

static uint64_t get_after_pause(void)
{
	usleep(PAUSE_US);
	return get();
}

static struct {
	quorum_handle_t quorum;
	atomic_bool has_begun, must_end;
	uint64_t longest_ns;
} bystander;

static uint64_t ask_quorate(quorum_handle_t quorum)
{
	int is_quorate;
	return TIMED(CALL(quorum_getquorate(quorum, &is_quorate)));
}

static void *run_bystander(void *unused)
{
	/* The first call may have to wake a core. */
	ask_quorate(bystander.quorum);
	bystander.has_begun = true;
	bystander.longest_ns = 0;
	do {
		uint64_t took = ask_quorate(bystander.quorum);
		if (took > bystander.longest_ns)
			bystander.longest_ns = took;
	} while (!bystander.must_end);
	return unused;
}

/* The longest call of another client meanwhile, which shows for how long the daemon's loop does nothing else. */
static uint64_t stall_of_get(void)
{
	pthread_t thread;
	if (!bystander.quorum)
		bystander.quorum = open_quorum();
	bystander.has_begun = bystander.must_end = false;
	usleep(PAUSE_US);
	require(pthread_create(&thread, NULL, run_bystander, NULL) == 0, "cannot start a thread");
	while (!bystander.has_begun)
		usleep(50);
	get();
	bystander.must_end = true;
	pthread_join(thread, NULL);
	return bystander.longest_ns;
}

/* Each value is new, because a daemon may skip a write that changes nothing. */
static void write_key(const char *key)
{
	CALL(cmap_set_uint64(handle, key, now_ns()));
}

static uint64_t set(void)
{
	return TIMED(write_key(argument));
}

static uint64_t create_and_delete(void)
{
	return TIMED(write_key(argument); CALL(cmap_delete(handle, argument)));
}

/* Reads all keys with a prefix. */
static uint64_t iterate_keys(void)
{
	uint64_t start = now_ns();
	cmap_iter_handle_t iteration;
	char key[CMAP_KEYNAME_MAXLEN + 1];
	cs_error_t end;
	CALL(cmap_iter_init(handle, argument, &iteration));
	while ((end = cmap_iter_next(handle, iteration, key, NULL, NULL)) == CS_OK)
		read_key(key);
	require(end == CS_ERR_NO_SECTIONS, "cmap_iter_next has failed");
	CALL(cmap_iter_finalize(handle, iteration));
	return now_ns() - start;
}

static void on_key(cmap_handle_t from, cmap_track_handle_t tracker, int32_t event, const char *key,
		   struct cmap_notify_value value, struct cmap_notify_value before, void *context)
{
	(void)from, (void)tracker, (void)event, (void)key, (void)value, (void)before, (void)context;
	notifications++;
}

/* The argument is the number of trackers. */
static uint64_t notify_trackers(void)
{
	static size_t trackers;
	cmap_track_handle_t tracker;
	for (; trackers < strtoul(argument, NULL, 10); trackers++)
		CALL(cmap_track_add(handle, "bench.tracked", CMAP_TRACK_ADD | CMAP_TRACK_MODIFY, on_key, NULL, &tracker));
	notifications = 0;
	return TIMED(write_key("bench.tracked"); while (notifications < trackers) CALL(cmap_dispatch(handle, CS_DISPATCH_ONE)));
}

static uint64_t quorate(void)
{
	return ask_quorate(handle);
}

static uint64_t current_view(void)
{
	uint64_t start = now_ns();
	notifications = 0;
	CALL(quorum_trackstart(handle, CS_TRACK_CURRENT));
	while (notifications == 0)
		CALL(quorum_dispatch(handle, CS_DISPATCH_ONE));
	return now_ns() - start;
}

static uint64_t votes(void)
{
	struct votequorum_info info;
	return TIMED(CALL(votequorum_getinfo(handle, 2, &info)));
}

static uint64_t node_status(void)
{
	struct corosync_cfg_node_status_v1 status;
	return TIMED(CALL(corosync_cfg_node_status_get(handle, 2, CFG_NODE_STATUS_V1, &status)));
}

static uint64_t addresses(void)
{
	corosync_cfg_node_address_t found[8];
	int count;
	return TIMED(CALL(corosync_cfg_get_node_addrs(handle, 2, 8, &count, found)));
}

static uint64_t local_node(void)
{
	unsigned int node;
	return TIMED(CALL(cpg_local_get(handle, &node)));
}

static uint64_t membership(void)
{
	struct cpg_name name = group_named(argument);
	struct cpg_address members[CPG_MEMBERS_MAX];
	int count = CPG_MEMBERS_MAX;
	return TIMED(CALL(cpg_membership_get(handle, &name, members, &count)));
}

static uint64_t iterate_groups(void)
{
	uint64_t start = now_ns();
	cpg_iteration_handle_t iteration;
	struct cpg_iteration_description_t member;
	cs_error_t end;
	CALL(cpg_iteration_initialize(handle, CPG_ITERATION_ALL, NULL, &iteration));
	while ((end = cpg_iteration_next(iteration, &member)) == CS_OK)
		continue;
	require(end == CS_ERR_NO_SECTIONS, "cpg_iteration_next has failed");
	CALL(cpg_iteration_finalize(iteration));
	return now_ns() - start;
}

/* A connection can join only once. */
static void reconnect(void)
{
	CALL(cpg_finalize(handle));
	handle = open_cpg();
}

static uint64_t join(void)
{
	uint64_t took = TIMED(change_group(cpg_join, handle, argument));
	change_group(cpg_leave, handle, argument);
	reconnect();
	return took;
}

static uint64_t leave(void)
{
	change_group(cpg_join, handle, argument);
	uint64_t took = TIMED(change_group(cpg_leave, handle, argument));
	reconnect();
	return took;
}

/* The argument is the size in bytes. */
static uint64_t allocate_buffer(void)
{
	void *buffer;
	return TIMED(CALL(cpg_zcb_alloc(handle, strtoul(argument, NULL, 10), &buffer)); CALL(cpg_zcb_free(handle, buffer)));
}

static const struct service CMAP = { open_cmap, cmap_finalize }, STATS = { open_stats, cmap_finalize },
			    QUORUM = { open_quorum, quorum_finalize }, VOTEQUORUM = { open_votequorum, votequorum_finalize },
			    CFG = { open_cfg, corosync_cfg_finalize }, CPG = { open_cpg, cpg_finalize };

static const struct {
	const char *name;
	const struct service *service;
	uint64_t (*sample)(void);
} OPERATIONS[] = {
	{ "cmap-connect", &CMAP, connect_and_close },
	{ "cmap-get", &CMAP, get },
	{ "cmap-set", &CMAP, set },
	{ "cmap-create", &CMAP, create_and_delete },
	{ "cmap-iterate", &CMAP, iterate_keys },
	{ "cmap-notify", &CMAP, notify_trackers },
	{ "stats-get", &STATS, get },
	{ "stats-get-after-pause", &STATS, get_after_pause },
	{ "stats-stall", &STATS, stall_of_get },
	{ "stats-iterate", &STATS, iterate_keys },
	{ "quorum-connect", &QUORUM, connect_and_close },
	{ "quorum-quorate", &QUORUM, quorate },
	{ "quorum-view", &QUORUM, current_view },
	{ "votequorum-connect", &VOTEQUORUM, connect_and_close },
	{ "votequorum-info", &VOTEQUORUM, votes },
	{ "cfg-connect", &CFG, connect_and_close },
	{ "cfg-status", &CFG, node_status },
	{ "cfg-addresses", &CFG, addresses },
	{ "cpg-connect", &CPG, connect_and_close },
	{ "cpg-local", &CPG, local_node },
	{ "cpg-membership", &CPG, membership },
	{ "cpg-iterate", &CPG, iterate_groups },
	{ "cpg-join", &CPG, join },
	{ "cpg-leave", &CPG, leave },
	{ "cpg-allocate", &CPG, allocate_buffer },
};

int main(int argc, char **argv)
{
	require(argc >= 2, "arguments: OPERATION [ARGUMENT]");
	argument = argv[2];
	for (size_t index = 0; index < sizeof OPERATIONS / sizeof *OPERATIONS; index++) {
		if (strcmp(argv[1], OPERATIONS[index].name) != 0)
			continue;
		service = OPERATIONS[index].service;
		handle = service->open();
		serve(OPERATIONS[index].sample);
		CALL(service->close(handle));
		return 0;
	}
	require(false, "no such operation");
}
