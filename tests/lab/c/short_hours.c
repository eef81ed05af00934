/* A library for LD_PRELOAD: a sleep of more than a minute is 1200 times shorter, so an hour takes 3 s. */

#define _GNU_SOURCE
#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *left)
{
    struct timespec now = {0, 0}, end = *time;
    if (flags & TIMER_ABSTIME)
        clock_gettime(clock, &now);
    if (end.tv_sec - now.tv_sec > 60)
        end.tv_sec = now.tv_sec + (end.tv_sec - now.tv_sec + 600) / 1200;
    return syscall(SYS_clock_nanosleep, clock, flags, &end, left) == 0 ? 0 : errno;
}

int nanosleep(const struct timespec *time, struct timespec *left)
{
    errno = clock_nanosleep(CLOCK_MONOTONIC, 0, time, left);
    return errno == 0 ? 0 : -1;
}
