/*
 * clock_step: a library for LD_PRELOAD that sets the wall clock of one process back by an hour while the file
 * $CLOCK_STEP exists. The kernel has only one wall clock for all namespaces.
 */
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time)
{
	int result = syscall(SYS_clock_gettime, clock, time);
	const char *file = clock == CLOCK_REALTIME ? getenv("CLOCK_STEP") : NULL;

	if (result == 0 && file && access(file, F_OK) == 0)
		time->tv_sec -= 3600;
	return result;
}
