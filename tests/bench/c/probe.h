/*
 * probe: what the C programs of `bench interfaces` share. `src/interfaces/sampling.rs` describes the dialogue.
 */
#ifndef PROBE_H
#define PROBE_H

#include <inttypes.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <corosync/corotypes.h>

/* Makes a call until the daemon accepts it, and exits if it fails. No event shows the end of CS_ERR_TRY_AGAIN. */
#define CALL(call) \
	do { \
		cs_error_t error_; \
		while ((error_ = (call)) == CS_ERR_TRY_AGAIN) \
			usleep(100); \
		if (error_ != CS_OK) { \
			fprintf(stderr, "%s: error %d\n", #call, (int)error_); \
			exit(1); \
		} \
	} while (0)

/* Evaluates to the nanoseconds that some statements take. */
#define TIMED(...) \
	({ \
		uint64_t start_ = now_ns(); \
		__VA_ARGS__; \
		now_ns() - start_; \
	})

static inline uint64_t now_ns(void)
{
	struct timespec now;
	clock_gettime(CLOCK_MONOTONIC, &now);
	return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
}

static inline void require(bool holds, const char *otherwise)
{
	if (!holds) {
		fprintf(stderr, "%s\n", otherwise);
		exit(1);
	}
}

/* Takes samples until it is asked for none. `sample` is NULL in a program that only keeps a background load. */
static inline void serve(uint64_t (*sample)(void))
{
	puts("ready");
	fflush(stdout);
	for (size_t count; scanf("%zu", &count) == 1 && count > 0;) {
		uint64_t samples[count];
		for (size_t index = 0; index < count; index++)
			samples[index] = sample();
		printf("samples");
		for (size_t index = 0; index < count; index++)
			printf(" %" PRIu64, samples[index]);
		putchar('\n');
		fflush(stdout);
	}
}

#endif
