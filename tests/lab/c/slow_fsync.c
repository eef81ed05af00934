/* A library for LD_PRELOAD: fsync waits for as long as the file that FSYNC_WAITS names exists. */

#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int descriptor)
{
    const char *path = getenv("FSYNC_WAITS");

    while (path != NULL && access(path, F_OK) == 0)
        usleep(10000);
    return (int)syscall(SYS_fsync, descriptor);
}
