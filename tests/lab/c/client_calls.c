/*
 * Makes the library calls that it reads, and prints all that an application could observe.
 *
 * A line is "SLOT CALL [ARGUMENT ...]", where SLOT selects one of two handles of the call's library. A handle is
 * opened at its first use. The line "barrier" waits until this node has delivered all that was sent before. "settle"
 * runs the callbacks, and prints "settled". "reset" closes all handles.
 *
 * As a name, "-" is empty, and "#N" has N characters.
 */
#include <arpa/inet.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <corosync/cfg.h>
#include <corosync/cmap.h>
#include <corosync/cpg.h>
#include <corosync/quorum.h>
#include <corosync/votequorum.h>

#define SLOTS 2
#define IS(name) (strcmp(word[0], name) == 0)

static struct slot {
    uint64_t cpg, quorum, votequorum, cmap, cfg;
    uint64_t cpg_iteration, cmap_iteration, cmap_track;
    struct cpg_name joined;
    int is_leaving, has_left;
} slots[SLOTS], *slot;

static const char *word[6];
static cpg_handle_t barrier;
static int has_passed;
static unsigned callbacks_run;
static votequorum_ring_id_t ring;
static char payload[1500000];

static unsigned number(int index) { return strtoul(word[index], NULL, 0); }

static const char *name(int index)
{
    static char texts[6][2048];
    if (word[index][0] != '#')
        return strcmp(word[index], "-") == 0 ? "" : word[index];
    memset(texts[index], 0, sizeof texts[index]);
    return memset(texts[index], 'x', atoi(word[index] + 1));
}

static struct cpg_name *group(int index)
{
    static struct cpg_name result;
    memset(&result, 0, sizeof result);
    result.length = strlen(name(index));
    memcpy(result.value, name(index), result.length < sizeof result.value ? result.length : sizeof result.value);
    return &result;
}

static void print_event(const char *library, const char *kind)
{
    callbacks_run++;
    printf("%s %d: %s callback", library, (int)(slot - slots), kind);
    if (slot->has_left && strcmp(library, "cpg") == 0)
        printf(" after its leave");
}

static void print_processes(const char *label, const struct cpg_address *list, size_t count, int has_reasons)
{
    printf(" %s", label);
    for (size_t i = 0; i < count; i++)
        printf(" %u/<%07u>/%u", list[i].nodeid, list[i].pid, has_reasons ? list[i].reason : 0);
}

static void print_nodes(const char *label, const uint32_t *list, size_t count)
{
    printf(" %s", label);
    for (size_t i = 0; i < count; i++)
        printf(" %u", list[i]);
}

static void print_value(int type, size_t bytes, const unsigned char *value)
{
    printf(" type %d bytes %zu value ", type, bytes);
    for (size_t i = 0; value && i < bytes && i < 12; i++)
        printf("%02x", value[i]);
}

static void on_message(cpg_handle_t handle, const struct cpg_name *to, uint32_t node, uint32_t pid, void *data, size_t bytes)
{
    if (handle == barrier) {
        has_passed = 1;
        return;
    }
    print_event("cpg", "message");
    printf(" %.*s from %u/<%07u> bytes %zu intact %d\n", to->length, to->value, node, pid, bytes, !memcmp(data, payload, bytes));
}

static void on_group(cpg_handle_t handle, const struct cpg_name *of, const struct cpg_address *members, size_t member_count,
                     const struct cpg_address *left, size_t left_count, const struct cpg_address *joined, size_t joined_count)
{
    if (handle == barrier)
        return;
    print_event("cpg", "group");
    printf(" %.*s", of->length, of->value);
    print_processes("members", members, member_count, 1);
    print_processes("left", left, left_count, 1);
    print_processes("joined", joined, joined_count, 1);
    puts("");
    slot->has_left |= slot->is_leaving && left_count > 0 && left[0].pid == (unsigned)getpid();
}

static void on_ring(cpg_handle_t handle, struct cpg_ring_id id, uint32_t count, const uint32_t *members)
{
    if (handle == barrier) {
        ring = (votequorum_ring_id_t){id.nodeid, id.seq};
        return;
    }
    print_event("cpg", "ring");
    print_nodes("members", members, count);
    printf(" current %d\n", id.seq == ring.seq);
}

static cs_error_t open_cpg(cpg_handle_t *handle, unsigned flags)
{
    cpg_model_v1_data_t model = {CPG_MODEL_V1, on_message, on_group, on_ring, flags};
    return cpg_model_initialize(handle, CPG_MODEL_V1, (cpg_model_data_t *)&model, NULL);
}

static cs_error_t multicast(void)
{
    struct iovec piece = {payload, number(2)};
    unsigned node;
    cs_error_t result = cpg_mcast_joined(slot->cpg, number(1), &piece, 1);
    /* A multicast has no reply. Without one, the barrier could overtake it. */
    cpg_local_get(slot->cpg, &node);
    return result;
}

static cs_error_t multicast_without_copy(void)
{
    void *buffer;
    cs_error_t result = cpg_zcb_alloc(slot->cpg, number(1), &buffer);
    if (result != CS_OK)
        return result;
    memcpy(buffer, payload, number(1));
    result = cpg_zcb_mcast_joined(slot->cpg, CPG_TYPE_AGREED, buffer, number(1));
    printf(" free %d", cpg_zcb_free(slot->cpg, buffer));
    return result;
}

static int compare_texts(const void *one, const void *other) { return strcmp(one, other); }

/* Reads to the end, and sorts the entries, because their order is not specified. */
static cs_error_t next_members(void)
{
    struct cpg_iteration_description_t entry;
    char texts[16][160];
    size_t count = 0;
    cs_error_t result;
    while ((result = cpg_iteration_next(slot->cpg_iteration, &entry)) == CS_OK && count < 16) {
        if (entry.group.length == 0 || entry.group.value[0] != '~')
            sprintf(texts[count++], "%.*s %u/<%07u>", entry.group.length, entry.group.value, entry.nodeid, entry.pid);
    }
    qsort(texts, count, sizeof *texts, compare_texts);
    for (size_t i = 0; i < count; i++)
        printf(" %s", texts[i]);
    return result;
}

static cs_error_t call_cpg(void)
{
    cs_error_t result;
    unsigned value = 0;
    if (IS("cpg_initialize")) {
        cpg_finalize(slot->cpg);
        slot->is_leaving = slot->has_left = 0;
        return open_cpg(&slot->cpg, number(1));
    }
    if (!slot->cpg)
        open_cpg(&slot->cpg, slot - slots);
    if (IS("cpg_finalize"))
        return cpg_finalize(slot->cpg);
    if (IS("cpg_join")) {
        /* With any other group, this call would never return on corosync. */
        if (slot->is_leaving)
            return cpg_join(slot->cpg, &slot->joined);
        if ((result = cpg_join(slot->cpg, group(1))) == CS_OK)
            slot->joined = *group(1);
        return result;
    }
    if (IS("cpg_leave")) {
        result = cpg_leave(slot->cpg, &slot->joined);
        slot->is_leaving |= result == CS_OK;
        return result;
    }
    if (IS("cpg_mcast_joined"))
        return multicast();
    if (IS("cpg_zcb_mcast_joined"))
        return multicast_without_copy();
    if (IS("cpg_iteration_initialize"))
        return cpg_iteration_initialize(slot->cpg, number(1), word[2] ? group(2) : NULL, &slot->cpg_iteration);
    if (IS("cpg_iteration_next"))
        return next_members();
    if (IS("cpg_iteration_finalize"))
        return cpg_iteration_finalize(slot->cpg_iteration);
    if (IS("cpg_membership_get")) {
        struct cpg_address members[CPG_MEMBERS_MAX];
        int count = CPG_MEMBERS_MAX;
        /* corosync does not initialise the reasons. */
        if ((result = cpg_membership_get(slot->cpg, group(1), members, &count)) == CS_OK)
            print_processes("members", members, count, 0);
        return result;
    }
    if (IS("cpg_local_get"))
        result = cpg_local_get(slot->cpg, &value);
    else if (IS("cpg_max_atomic_msgsize_get"))
        result = cpg_max_atomic_msgsize_get(slot->cpg, &value);
    else
        abort();
    printf(" %u", value);
    return result;
}

static void on_quorum(quorum_handle_t, uint32_t quorate, uint64_t seq, uint32_t count, uint32_t *members)
{
    print_event("quorum", "quorum");
    print_nodes("members", members, count);
    printf(" quorate %u current %d\n", quorate, seq == ring.seq);
}

static void on_quorum_v1(quorum_handle_t handle, uint32_t quorate, struct quorum_ring_id id, uint32_t count, const uint32_t *members)
{
    on_quorum(handle, quorate, id.seq, count, (uint32_t *)members);
}

static void on_nodes(quorum_handle_t, struct quorum_ring_id id, uint32_t count, const uint32_t *members, uint32_t joined_count,
                     const uint32_t *joined, uint32_t left_count, const uint32_t *left)
{
    print_event("quorum", "nodes");
    print_nodes("members", members, count);
    print_nodes("joined", joined, joined_count);
    print_nodes("left", left, left_count);
    printf(" current %d\n", id.seq == ring.seq);
}

static cs_error_t open_quorum(unsigned model)
{
    quorum_model_v0_data_t v0 = {QUORUM_MODEL_V0, on_quorum};
    quorum_model_v1_data_t v1 = {QUORUM_MODEL_V1, on_quorum_v1, on_nodes};
    uint32_t type = 9;
    cs_error_t result = quorum_model_initialize(&slot->quorum, model, model ? (void *)&v1 : (void *)&v0, &type, NULL);
    printf(" type %u", type);
    return result;
}

static cs_error_t call_quorum(void)
{
    if (IS("quorum_initialize")) {
        quorum_finalize(slot->quorum);
        return open_quorum(number(1));
    }
    if (!slot->quorum)
        open_quorum(slot - slots);
    if (IS("quorum_finalize"))
        return quorum_finalize(slot->quorum);
    if (IS("quorum_trackstart"))
        return quorum_trackstart(slot->quorum, number(1));
    if (IS("quorum_trackstop"))
        return quorum_trackstop(slot->quorum);
    if (IS("quorum_getquorate")) {
        int quorate = 9;
        cs_error_t result = quorum_getquorate(slot->quorum, &quorate);
        printf(" %d", quorate);
        return result;
    }
    abort();
}

static void on_votes(votequorum_handle_t, uint64_t context, uint32_t quorate, uint32_t count, votequorum_node_t nodes[])
{
    print_event("votequorum", "votes");
    printf(" context %u quorate %u", (unsigned)context, quorate);
    /* By their ids, because corosync's order differs from node to node. It never sets the state of the device. */
    for (unsigned id = 0; id <= 2; id++) {
        for (size_t i = 0; i < count; i++) {
            if (nodes[i].nodeid == id)
                printf(" %u/%u", id, id ? nodes[i].state : 0);
        }
    }
    printf(" of %u\n", count);
}

static void on_voters(votequorum_handle_t, uint64_t context, votequorum_ring_id_t id, uint32_t count, uint32_t members[])
{
    print_event("votequorum", "voters");
    print_nodes("members", members, count);
    printf(" context %u current %d\n", (unsigned)context, id.seq == ring.seq);
}

static void on_expected(votequorum_handle_t, uint64_t context, uint32_t votes)
{
    print_event("votequorum", "expected");
    printf(" context %u votes %u\n", (unsigned)context, votes);
}

static cs_error_t get_votes(void)
{
    struct votequorum_info info;
    cs_error_t result = votequorum_getinfo(slot->votequorum, number(1), &info);
    if (result == CS_OK)
        printf(" node %u state %u votes %u highest %u total %u quorum %u flags %#x device %u '%s'\nresult: node_expected_votes %u",
               info.node_id, info.node_state, info.node_votes, info.highest_expected, info.total_votes, info.quorum, info.flags,
               info.qdevice_votes, info.qdevice_name, info.node_expected_votes);
    return result;
}

static cs_error_t call_votequorum(void)
{
    votequorum_callbacks_t callbacks = {on_votes, on_expected, on_voters};
    if (IS("votequorum_initialize")) {
        votequorum_finalize(slot->votequorum);
        return votequorum_initialize(&slot->votequorum, &callbacks);
    }
    if (!slot->votequorum)
        votequorum_initialize(&slot->votequorum, &callbacks);
    votequorum_handle_t handle = slot->votequorum;
    if (IS("votequorum_finalize"))
        return votequorum_finalize(handle);
    if (IS("votequorum_getinfo"))
        return get_votes();
    if (IS("votequorum_trackstart"))
        return votequorum_trackstart(handle, number(1), number(2));
    if (IS("votequorum_trackstop"))
        return votequorum_trackstop(handle);
    if (IS("votequorum_setexpected"))
        return votequorum_setexpected(handle, number(1));
    if (IS("votequorum_setvotes"))
        return votequorum_setvotes(handle, number(1), number(2));
    if (IS("votequorum_qdevice_register"))
        return votequorum_qdevice_register(handle, name(1));
    if (IS("votequorum_qdevice_unregister"))
        return votequorum_qdevice_unregister(handle, name(1));
    if (IS("votequorum_qdevice_update"))
        return votequorum_qdevice_update(handle, name(1), name(2));
    if (IS("votequorum_qdevice_master_wins"))
        return votequorum_qdevice_master_wins(handle, name(1), number(2));
    if (IS("votequorum_qdevice_poll"))
        return votequorum_qdevice_poll(handle, name(1), number(2), (votequorum_ring_id_t){ring.nodeid, ring.seq - number(3)});
    abort();
}

static void on_key(cmap_handle_t, cmap_track_handle_t, int32_t event, const char *key, struct cmap_notify_value new,
                   struct cmap_notify_value old, void *)
{
    print_event("cmap", "key");
    printf(" %s event %d", key, event);
    print_value(new.type, new.len, new.data);
    print_value(old.type, old.len, old.data);
    puts("");
}

/* The arguments are the key, the type, the length, and the byte of which the value consists. */
static cs_error_t set_key(void)
{
    static char value[20000];
    memset(value, 0, sizeof value);
    memset(value, number(4), number(3));
    return cmap_set(slot->cmap, name(1), value, number(3), number(2));
}

/* Without a length, it asks only for the key's type and length. */
static cs_error_t get_key(void)
{
    static unsigned char buffer[20000];
    unsigned char *value = word[2] ? buffer : NULL;
    size_t bytes = word[2] ? number(2) : 0;
    cmap_value_types_t type;
    cs_error_t result = cmap_get(slot->cmap, name(1), value, &bytes, &type);
    if (result == CS_OK)
        print_value(type, bytes, value);
    return result;
}

static cs_error_t delete_key(void)
{
    cs_error_t result = cmap_delete(slot->cmap, name(1));
    if (result == CS_OK && cmap_get(slot->cmap, name(1), NULL, NULL, NULL) == CS_OK)
        printf(" still there");
    return result;
}

static cs_error_t next_key(void)
{
    char key[CMAP_KEYNAME_MAXLEN + 1];
    size_t bytes;
    cmap_value_types_t type;
    cs_error_t result = cmap_iter_next(slot->cmap, slot->cmap_iteration, key, &bytes, &type);
    if (result == CS_OK)
        printf(" %s type %d bytes %zu", key, type, bytes);
    return result;
}

static cs_error_t call_cmap(void)
{
    if (IS("cmap_initialize")) {
        cmap_finalize(slot->cmap);
        return cmap_initialize_map(&slot->cmap, number(1));
    }
    if (!slot->cmap)
        cmap_initialize(&slot->cmap);
    if (IS("cmap_finalize"))
        return cmap_finalize(slot->cmap);
    if (IS("cmap_set"))
        return set_key();
    if (IS("cmap_get"))
        return get_key();
    if (IS("cmap_delete"))
        return delete_key();
    if (IS("cmap_inc"))
        return cmap_inc(slot->cmap, name(1));
    if (IS("cmap_dec"))
        return cmap_dec(slot->cmap, name(1));
    if (IS("cmap_iter_init"))
        return cmap_iter_init(slot->cmap, name(1), &slot->cmap_iteration);
    if (IS("cmap_iter_next"))
        return next_key();
    if (IS("cmap_iter_finalize"))
        return cmap_iter_finalize(slot->cmap, slot->cmap_iteration);
    if (IS("cmap_track_add"))
        return cmap_track_add(slot->cmap, name(1), number(2), on_key, NULL, &slot->cmap_track);
    if (IS("cmap_track_delete"))
        return cmap_track_delete(slot->cmap, slot->cmap_track);
    abort();
}

static void on_shutdown(corosync_cfg_handle_t, corosync_cfg_shutdown_flags_t flags)
{
    print_event("cfg", "shutdown");
    printf(" flags %d\n", flags);
}

static cs_error_t get_addresses(void)
{
    corosync_cfg_node_address_t addresses[8];
    int count = 0;
    cs_error_t result = corosync_cfg_get_node_addrs(slot->cfg, number(1), 8, &count, addresses);
    for (int i = 0; result == CS_OK && i < count; i++) {
        struct sockaddr_in address;
        memcpy(&address, addresses[i].address, sizeof address);
        printf(" %s", inet_ntoa(address.sin_addr));
    }
    return result;
}

static cs_error_t get_node_status(void)
{
    struct corosync_cfg_node_status_v1 status;
    cs_error_t result = corosync_cfg_node_status_get(slot->cfg, number(1), number(2), &status);
    if (result != CS_OK)
        return result;
    printf(" node %u reachable %u remote %u external %u wire %u %u %u", status.nodeid, status.reachable, status.remote,
           status.external, status.onwire_min, status.onwire_max, status.onwire_ver);
    for (struct corosync_knet_link_status_v1 *link = status.link_status; link < status.link_status + 2; link++)
        printf(" link %u %u %u '%s' '%s'", link->enabled, link->connected, link->dynconnected, link->src_ipaddr, link->dst_ipaddr);
    return result;
}

static cs_error_t get_ring_status(void)
{
    char **names, **states;
    unsigned count = 0;
    cs_error_t result = corosync_cfg_ring_status_get(slot->cfg, &names, &states, &count);
    for (unsigned i = 0; result == CS_OK && i < count; i++)
        printf(" '%s' '%s'", names[i], states[i]);
    return result;
}

static cs_error_t call_cfg(void)
{
    corosync_cfg_callbacks_t callbacks = {on_shutdown};
    if (IS("cfg_initialize")) {
        corosync_cfg_finalize(slot->cfg);
        return corosync_cfg_initialize(&slot->cfg, &callbacks);
    }
    if (!slot->cfg)
        corosync_cfg_initialize(&slot->cfg, &callbacks);
    if (IS("cfg_finalize"))
        return corosync_cfg_finalize(slot->cfg);
    if (IS("cfg_get_node_addrs"))
        return get_addresses();
    if (IS("cfg_node_status_get"))
        return get_node_status();
    if (IS("cfg_ring_status_get"))
        return get_ring_status();
    if (IS("cfg_trackstart"))
        return corosync_cfg_trackstart(slot->cfg, number(1));
    if (IS("cfg_trackstop"))
        return corosync_cfg_trackstop(slot->cfg);
    if (IS("cfg_replyto_shutdown"))
        return corosync_cfg_replyto_shutdown(slot->cfg, number(1));
    if (IS("cfg_kill_node"))
        return corosync_cfg_kill_node(slot->cfg, number(1), name(2));
    if (IS("cfg_reopen_log_files"))
        return corosync_cfg_reopen_log_files(slot->cfg);
    if (IS("cfg_reload_config"))
        return corosync_cfg_reload_config(slot->cfg);
    if (IS("cfg_local_get")) {
        unsigned node = 0;
        cs_error_t result = corosync_cfg_local_get(slot->cfg, &node);
        printf(" %u", node);
        return result;
    }
    abort();
}

static cs_error_t call(void)
{
    if (strncmp(word[0], "cpg_", 4) == 0)
        return call_cpg();
    if (strncmp(word[0], "quorum_", 7) == 0)
        return call_quorum();
    if (strncmp(word[0], "votequorum_", 11) == 0)
        return call_votequorum();
    if (strncmp(word[0], "cmap_", 5) == 0)
        return call_cmap();
    return call_cfg();
}

/* The total order puts this message after all that any node has delivered. */
static void pass_barrier(void)
{
    struct iovec piece = {payload, 1};
    cs_error_t result;
    while ((result = cpg_mcast_joined(barrier, CPG_TYPE_AGREED, &piece, 1)) == CS_ERR_TRY_AGAIN)
        usleep(1000);
    for (has_passed = 0; result == CS_OK && !has_passed;)
        result = cpg_dispatch(barrier, CS_DISPATCH_ONE);
    if (!has_passed) {
        puts("the daemon has ended");
        exit(1);
    }
}

/* An event without a callback is a fragment. The daemon has room for the next one only when it has been read. */
static void dispatch_cpg(void)
{
    struct pollfd events = {.fd = -1, .events = POLLIN};
    unsigned before = callbacks_run;
    cpg_fd_get(slot->cpg, &events.fd);
    for (int wait_ms = 0; callbacks_run == before && poll(&events, 1, wait_ms) > 0; wait_ms = 20000) {
        if (cpg_dispatch(slot->cpg, CS_DISPATCH_ALL) != CS_OK)
            break;
    }
}

static void run_callbacks(void)
{
    /* The daemon may not have woken the other connections yet. It has by the time of its next reply. */
    unsigned node;
    cpg_local_get(barrier, &node);
    for (slot = slots; slot < slots + SLOTS; slot++) {
        dispatch_cpg();
        quorum_dispatch(slot->quorum, CS_DISPATCH_ALL);
        votequorum_dispatch(slot->votequorum, CS_DISPATCH_ALL);
        cmap_dispatch(slot->cmap, CS_DISPATCH_ALL);
        corosync_cfg_dispatch(slot->cfg, CS_DISPATCH_ALL);
    }
}

static void close_handles(void)
{
    for (slot = slots; slot < slots + SLOTS; slot++) {
        cpg_finalize(slot->cpg);
        quorum_finalize(slot->quorum);
        votequorum_finalize(slot->votequorum);
        cmap_finalize(slot->cmap);
        corosync_cfg_finalize(slot->cfg);
    }
    memset(slots, 0, sizeof slots);
}

int main(void)
{
    char line[256];
    struct cpg_name own = {0};
    for (size_t i = 0; i < sizeof payload; i += 97)
        payload[i] = i % 251;
    own.length = sprintf(own.value, "~%d", getpid());
    while (open_cpg(&barrier, CPG_MODEL_V1_DELIVER_INITIAL_TOTEM_CONF) == CS_ERR_TRY_AGAIN)
        usleep(1000);
    while (cpg_join(barrier, &own) == CS_ERR_TRY_AGAIN)
        usleep(1000);
    pass_barrier();
    while (fgets(line, sizeof line, stdin)) {
        const char *first = strtok(line, " \n");
        if (strcmp(first, "reset") == 0) {
            close_handles();
            continue;
        }
        if (strcmp(first, "barrier") == 0) {
            pass_barrier();
            continue;
        }
        if (strcmp(first, "settle") == 0) {
            run_callbacks();
            puts("settled");
            fflush(stdout);
            continue;
        }
        slot = &slots[atoi(first)];
        for (size_t i = 0; i < sizeof word / sizeof *word; i++)
            word[i] = strtok(NULL, " \n");
        printf("result:");
        printf(" %s\n", cs_strerror(call()));
    }
    return 0;
}
