/* A library for LD_PRELOAD: each fsync and fdatasync takes 200 ms longer. */

#include <sys/syscall.h>
#include <unistd.h>

int fsync(int descriptor)
{
    usleep(200000);
    return (int)syscall(SYS_fsync, descriptor);
}

int fdatasync(int descriptor)
{
    usleep(200000);
    return (int)syscall(SYS_fdatasync, descriptor);
}
