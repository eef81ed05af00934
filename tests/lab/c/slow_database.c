/* To be preloaded into pmxcfs or its stand-in. While /run/slow-database exists, each write to the database takes 0.5 s. */
#define _GNU_SOURCE
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static void delay(int fd)
{
    char link[32], path[256] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/config.db") && access("/run/slow-database", F_OK) == 0)
        usleep(500000);
}

/* The stand-in appends each write with one call. */
ssize_t write(int fd, const void *data, size_t length)
{
    delay(fd);
    return syscall(SYS_write, fd, data, length);
}

/* SQLite logs several pages, each after a header of 24 bytes. Its second field is zero unless the page ends a transaction. */
ssize_t pwrite64(int fd, const void *data, size_t length, off64_t offset)
{
    if (length == 24 && memcmp((const char *)data + 4, "\0\0\0\0", 4) != 0)
        delay(fd);
    return syscall(SYS_pwrite64, fd, data, length, offset);
}
