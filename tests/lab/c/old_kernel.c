/*
 * old_kernel PROGRAM [ARGUMENT ...]: runs a program, for which the system calls, prctl operations, socket options and flags of
 * memfd_create that came after Linux 6.1 fail as they do there. The numbers are the same on x86-64 and arm64.
 */
#include <err.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

/* The highest values that Linux 6.1 knows. */
#define LAST_CALL 450
#define LAST_PRCTL 64
#define LAST_SOCKET_OPTION 75
/* MFD_NOEXEC_SEAL and MFD_EXEC */
#define NEW_MEMFD_FLAGS 0x18

#define LOAD(field) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
/* Skips that many of the next instructions unless the loaded value passes the test. */
#define IF(test, value, instructions) BPF_JUMP(BPF_JMP | (test) | BPF_K, value, 0, instructions)
#define FAIL(error) BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | (error))
#define ALLOW BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)

#define SOCKET_OPTIONS(call) \
	IF(BPF_JEQ, call, 6), LOAD(args[1]), IF(BPF_JEQ, SOL_SOCKET, 3), \
	LOAD(args[2]), IF(BPF_JGT, LAST_SOCKET_OPTION, 1), FAIL(ENOPROTOOPT), ALLOW

int main(int count, char **arguments)
{
	struct sock_filter filter[] = {
		LOAD(nr),
		IF(BPF_JGT, LAST_CALL, 1), FAIL(ENOSYS),
		/* This includes PR_GET_AUXV, and two older operations with large numbers that no program here needs. */
		IF(BPF_JEQ, SYS_prctl, 4), LOAD(args[0]), IF(BPF_JGT, LAST_PRCTL, 1), FAIL(EINVAL), ALLOW,
		IF(BPF_JEQ, SYS_memfd_create, 4), LOAD(args[1]), IF(BPF_JSET, NEW_MEMFD_FLAGS, 1), FAIL(EINVAL), ALLOW,
		SOCKET_OPTIONS(SYS_getsockopt),
		SOCKET_OPTIONS(SYS_setsockopt),
		ALLOW,
	};
	struct sock_fprog program = { sizeof filter / sizeof *filter, filter };

	if (count < 2)
		errx(2, "usage: old_kernel PROGRAM [ARGUMENT ...]");
	if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0 || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program) != 0)
		err(1, "cannot install the filter");
	execvp(arguments[1], arguments + 1);
	err(1, "%s", arguments[1]);
}
