/*
 * cpg_roundtrip: measures the latency of 64-byte agreed messages with the system's libcpg.
 *
 *   cpg_roundtrip self COUNT   until the sender receives its own message, which need not leave the node
 *   cpg_roundtrip ping COUNT   until the sender receives the reply of `echo` on another node
 *   cpg_roundtrip echo         replies to each message from another node, until it is killed
 *
 * It prints COUNT times in nanoseconds, one per line, after the same number of warm-up messages.
 */
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#include <corosync/corotypes.h>
#include <corosync/cpg.h>

enum { BYTES = 64, PATIENCE_SECONDS = 60 };

static uint32_t delivered;
static unsigned int own_node;
static bool is_self;
static bool is_ready;

static uint64_t now(void)
{
	struct timespec time;
	clock_gettime(CLOCK_MONOTONIC, &time);
	return (uint64_t)time.tv_sec * 1000000000 + (uint64_t)time.tv_nsec;
}

static void on_deliver(cpg_handle_t handle, const struct cpg_name *group, uint32_t node, uint32_t pid, void *message,
		       size_t bytes)
{
	(void)handle, (void)group, (void)pid, (void)bytes;
	if (is_self == (node == own_node))
		memcpy(&delivered, message, sizeof delivered);
}

static void on_change(cpg_handle_t handle, const struct cpg_name *group, const struct cpg_address *members,
		      size_t count, const struct cpg_address *left, size_t left_count,
		      const struct cpg_address *came, size_t came_count)
{
	(void)handle, (void)group, (void)left, (void)left_count, (void)came, (void)came_count;
	for (size_t index = 0; index < count; index++)
		is_ready |= is_self == (members[index].nodeid == own_node);
}

static void check(cs_error_t error, const char *call)
{
	if (error != CS_OK) {
		fprintf(stderr, "%s: %d\n", call, (int)error);
		exit(1);
	}
}

static void send_number(cpg_handle_t handle, uint32_t number)
{
	char message[BYTES] = { 0 };
	struct iovec vector = { .iov_base = message, .iov_len = sizeof message };
	memcpy(message, &number, sizeof number);
	cs_error_t error;
	while ((error = cpg_mcast_joined(handle, CPG_TYPE_AGREED, &vector, 1)) == CS_ERR_TRY_AGAIN)
		usleep(500);
	check(error, "mcast");
}

int main(int argc, char **argv)
{
	bool is_echo = argc == 2 && strcmp(argv[1], "echo") == 0;
	if (!is_echo && argc != 3)
		return 2;
	is_self = strcmp(argv[1], "self") == 0;
	cpg_model_v1_data_t callbacks = { .cpg_deliver_fn = on_deliver, .cpg_confchg_fn = on_change };
	cpg_handle_t handle;
	check(cpg_model_initialize(&handle, CPG_MODEL_V1, (cpg_model_data_t *)&callbacks, NULL), "initialize");
	check(cpg_local_get(handle, &own_node), "local_get");
	struct cpg_name group = { .length = 4 };
	memcpy(group.value, is_self ? "self" : "ping", group.length);
	cs_error_t error;
	/* Under load, corosync may ask to try again. */
	while ((error = cpg_join(handle, &group)) == CS_ERR_TRY_AGAIN)
		usleep(500);
	check(error, "join");
	while (is_echo) {
		for (delivered = 0; delivered == 0;)
			check(cpg_dispatch(handle, CS_DISPATCH_ONE), "dispatch");
		send_number(handle, delivered);
	}
	/* SIGALRM ends the process if the echo client has died. */
	alarm(PATIENCE_SECONDS);
	while (!is_ready)
		check(cpg_dispatch(handle, CS_DISPATCH_ONE), "dispatch");
	uint32_t count = (uint32_t)strtoul(argv[2], NULL, 10);
	for (uint32_t number = 1; number <= 2 * count; number++) {
		uint64_t start = now();
		send_number(handle, number);
		while (delivered != number)
			check(cpg_dispatch(handle, CS_DISPATCH_ONE), "dispatch");
		uint64_t end = now();
		if (number > count)
			printf("%llu\n", (unsigned long long)(end - start));
	}
	check(cpg_finalize(handle), "finalize");
	return 0;
}
