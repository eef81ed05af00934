/*
 * cpg_roundtrip GROUP COUNT: measures how long a 64-byte agreed message takes to be delivered to its own sender,
 * with the system's libcpg. It prints COUNT times in nanoseconds, one per line, after the same number of warm-up
 * messages.
 */
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#include <corosync/corotypes.h>
#include <corosync/cpg.h>

enum { BYTES = 64 };

static uint32_t delivered;
static unsigned int joined;

static uint64_t now(void)
{
	struct timespec time;
	clock_gettime(CLOCK_MONOTONIC, &time);
	return (uint64_t)time.tv_sec * 1000000000 + (uint64_t)time.tv_nsec;
}

static void on_deliver(cpg_handle_t handle, const struct cpg_name *group, uint32_t node, uint32_t pid, void *message,
		       size_t bytes)
{
	(void)handle, (void)group, (void)node, (void)pid, (void)bytes;
	memcpy(&delivered, message, sizeof delivered);
}

static void on_change(cpg_handle_t handle, const struct cpg_name *group, const struct cpg_address *members,
		      size_t count, const struct cpg_address *left, size_t left_count,
		      const struct cpg_address *came, size_t came_count)
{
	(void)handle, (void)group, (void)members, (void)count, (void)left, (void)left_count, (void)came;
	joined += (unsigned int)came_count;
}

static void check(cs_error_t error, const char *call)
{
	if (error != CS_OK) {
		fprintf(stderr, "%s: %d\n", call, (int)error);
		exit(1);
	}
}

int main(int argc, char **argv)
{
	if (argc != 3)
		return 2;
	uint32_t count = (uint32_t)strtoul(argv[2], NULL, 10);
	cpg_model_v1_data_t callbacks = { .cpg_deliver_fn = on_deliver, .cpg_confchg_fn = on_change };
	cpg_handle_t handle;
	check(cpg_model_initialize(&handle, CPG_MODEL_V1, (cpg_model_data_t *)&callbacks, NULL), "initialize");
	struct cpg_name group = { .length = (uint32_t)strlen(argv[1]) };
	memcpy(group.value, argv[1], group.length);
	cs_error_t error;
	/* Under load, the daemon of corosync may ask to try again. */
	while ((error = cpg_join(handle, &group)) == CS_ERR_TRY_AGAIN)
		usleep(500);
	check(error, "join");
	while (joined == 0)
		check(cpg_dispatch(handle, CS_DISPATCH_ONE), "dispatch");
	for (uint32_t number = 1; number <= 2 * count; number++) {
		char message[BYTES] = { 0 };
		struct iovec vector = { .iov_base = message, .iov_len = sizeof message };
		memcpy(message, &number, sizeof number);
		uint64_t start = now();
		while ((error = cpg_mcast_joined(handle, CPG_TYPE_AGREED, &vector, 1)) == CS_ERR_TRY_AGAIN)
			usleep(500);
		check(error, "mcast");
		while (delivered != number)
			check(cpg_dispatch(handle, CS_DISPATCH_ONE), "dispatch");
		uint64_t end = now();
		if (number > count)
			printf("%llu\n", (unsigned long long)(end - start));
	}
	check(cpg_finalize(handle), "finalize");
	return 0;
}
