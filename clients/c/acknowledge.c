/*
 * Sends each line of its input to a group, and confirms those that have reached a majority.
 * The optional argument is the time in milliseconds that storing a message takes.
 *
 *     cc -pthread -o acknowledge acknowledge.c -lcpg -lquorum
 */
#include <corosync/cpg.h>
#include <corosync/quorum.h>
#include <err.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* The daemon refuses calls while it is busy or forms a ring. */
#define CALL(call) do { \
    cs_error_t result; \
    while ((result = (call)) == CS_ERR_TRY_AGAIN) usleep(10000); \
    if (result != CS_OK) errx(1, "%s: error %d", #call, result); \
} while (0)

#define TEXT_MAX 1000

static cpg_handle_t group;
static quorum_handle_t quorum;
static unsigned int this_node, delay_ms;

/* The periods in which this node has had quorum without a gap are numbered from 1. */
static pthread_mutex_t periods_lock = PTHREAD_MUTEX_INITIALIZER;
static unsigned long periods;
static uint32_t is_quorate;

static void on_quorum(quorum_handle_t handle, uint32_t quorate, uint64_t ring, uint32_t count, uint32_t *nodes)
{
    (void)handle, (void)ring, (void)count, (void)nodes;
    periods += quorate && !is_quorate;
    is_quorate = quorate;
}

/* The present period, after all quorum events that the daemon has sent. 0: there is no quorum. */
static unsigned long period(void)
{
    pthread_mutex_lock(&periods_lock);
    CALL(quorum_dispatch(quorum, CS_DISPATCH_ALL));
    unsigned long present = is_quorate ? periods : 0;
    pthread_mutex_unlock(&periods_lock);
    return present;
}

static void on_message(cpg_handle_t handle, const struct cpg_name *name, uint32_t node, uint32_t pid,
                       void *message, size_t length)
{
    char copy[TEXT_MAX + 32], *text;
    (void)handle, (void)name;
    snprintf(copy, sizeof copy, "%.*s", (int)length, (char *)message);
    unsigned long sent_in = strtoul(copy, &text, 10);
    printf("storing%s\n", text);
    usleep(delay_ms * 1000);
    /* Quorum is read now that the message is back. An earlier answer may be outdated. */
    if (node == this_node && pid == (uint32_t)getpid())
        printf("%s%s\n", period() == sent_in ? "confirmed" : "unknown", text);
}

static void on_members(cpg_handle_t handle, const struct cpg_name *name,
                       const struct cpg_address *members, size_t member_count,
                       const struct cpg_address *left, size_t left_count,
                       const struct cpg_address *joined, size_t joined_count)
{
    (void)handle, (void)name, (void)members, (void)left, (void)left_count, (void)joined, (void)joined_count;
    printf("members %zu\n", member_count);
}

static void *send_lines(void *unused)
{
    char text[TEXT_MAX], message[TEXT_MAX + 32];
    while (fgets(text, sizeof text, stdin)) {
        text[strcspn(text, "\n")] = 0;
        unsigned long present = period();
        struct iovec part = { message, sprintf(message, "%lu %s", present, text) };
        if (present)
            CALL(cpg_mcast_joined(group, CPG_TYPE_AGREED, &part, 1));
        printf("%s %s\n", present ? "sent" : "refused", text);
    }
    return unused;
}

int main(int argc, char **argv)
{
    uint32_t provider;
    pthread_t sender;

    setlinebuf(stdout);
    delay_ms = argc > 1 ? atoi(argv[1]) : 0;
    CALL(quorum_initialize(&quorum, &(quorum_callbacks_t){ on_quorum }, &provider));
    CALL(quorum_trackstart(quorum, CS_TRACK_CHANGES));
    CALL(cpg_initialize(&group, &(cpg_callbacks_t){ on_message, on_members }));
    CALL(cpg_local_get(group, &this_node));
    CALL(cpg_join(group, &(struct cpg_name){ 11, "acknowledge" }));
    if (pthread_create(&sender, NULL, send_lines, NULL) != 0)
        errx(1, "cannot start a thread");
    CALL(cpg_dispatch(group, CS_DISPATCH_BLOCKING));
}
