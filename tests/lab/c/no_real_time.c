/*
 * no_real_time: a library for LD_PRELOAD that refuses every change of the scheduling policy.
 */
#include <errno.h>
#include <sched.h>

int sched_setscheduler(pid_t pid, int policy, const struct sched_param *parameters)
{
	(void)pid;
	(void)policy;
	(void)parameters;
	errno = EPERM;
	return -1;
}
