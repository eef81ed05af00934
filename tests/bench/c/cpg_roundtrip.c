/*
 * cpg_roundtrip COUNT: measures, with the system's libcpg, the time until a 64-byte agreed message is delivered to its sender.
 *
 * It prints COUNT times in nanoseconds, one per line, after the same number of warm-up messages.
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

enum { BYTES = 64, PATIENCE_SECONDS = 60 };

static uint32_t delivered;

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
	if (argc != 2)
		return 2;
	cpg_model_v1_data_t callbacks = { .cpg_deliver_fn = on_deliver };
	cpg_handle_t handle;
	check(cpg_model_initialize(&handle, CPG_MODEL_V1, (cpg_model_data_t *)&callbacks, NULL), "initialize");
	struct cpg_name group = { .length = 4, .value = "self" };
	cs_error_t error;
	/* Under load, corosync may ask to try again. */
	while ((error = cpg_join(handle, &group)) == CS_ERR_TRY_AGAIN)
		usleep(500);
	check(error, "join");
	alarm(PATIENCE_SECONDS);
	uint32_t count = (uint32_t)strtoul(argv[1], NULL, 10);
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
