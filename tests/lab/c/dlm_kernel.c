/* A stand-in for the kernel's DLM, to be preloaded into dlm_controld. It grants no locks itself.
 *
 * The paths that dlm_controld uses are redirected into the directory $DLM_ROOT. There, as in configfs, a new directory comes
 * with its attributes and is removed with them. Kernel events arrive at the socket $DLM_ROOT/uevents instead of netlink.
 * The kernel would close its connection to a node that is removed; here, the node id is appended to $DLM_ROOT/closed.
 * Requests for POSIX locks arrive through a FIFO, and their results are appended to $DLM_ROOT/plock_results. */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <sys/un.h>
#include <unistd.h>

#define CLUSTER "/sys/kernel/config/dlm/cluster"
#define COUNT(array) (sizeof(array) / sizeof *(array))
#define REAL(function) ((__typeof__(&function))dlsym(RTLD_NEXT, #function))
/* The result lives as long as the caller's block. */
#define MAPPED(path) mapped(path, (char[PATH_MAX]){0})

static const char *const PREFIXES[] = {"/sys/kernel/", "/proc/misc", "/proc/sys/", "/dev/misc/", "/etc/dlm/", "/var/log"};

/* What configfs creates in a new directory. A name with a final slash is a directory. */
static const struct group {
    const char *pattern, *entries[9];
} GROUPS[] = {
    {CLUSTER, {"comms/", "spaces/", "cluster_name", "log_debug", "mark", "protocol", "recover_callbacks", "tcp_port"}},
    {CLUSTER "/comms/*", {"addr", "local", "mark", "nodeid"}},
    {CLUSTER "/spaces/*", {"nodes/"}},
    {CLUSTER "/spaces/*/nodes/*", {"nodeid", "weight"}},
};

static const char *root;
static int plock_device = -1, plock_results = -1;

__attribute__((constructor)) static void start(void) {
    root = getenv("DLM_ROOT");
    /* The fence agent runs without the stand-in. */
    unsetenv("LD_PRELOAD");
}

static const char *mapped(const char *path, char *buffer) {
    for (size_t i = 0; root && i < COUNT(PREFIXES); i++) {
        if (strncmp(path, PREFIXES[i], strlen(PREFIXES[i])) == 0) {
            snprintf(buffer, PATH_MAX, "%s%s", root, path);
            return buffer;
        }
    }
    return path;
}

/* Creates or removes the entries that belong to a directory of configfs. */
static void set_entries(const char *path, int exist) {
    for (const struct group *group = GROUPS; group < GROUPS + COUNT(GROUPS); group++) {
        if (fnmatch(group->pattern, path, FNM_PATHNAME) != 0) continue;
        int directory = openat(AT_FDCWD, MAPPED(path), O_DIRECTORY);
        for (const char *const *entry = group->entries; *entry; entry++) {
            int is_directory = strchr(*entry, '/') != NULL;
            if (!exist) {
                unlinkat(directory, *entry, is_directory ? AT_REMOVEDIR : 0);
            } else if (is_directory) {
                mkdirat(directory, *entry, 0755);
            } else {
                mknodat(directory, *entry, S_IFREG | 0644, 0);
            }
        }
        close(directory);
    }
}

int mkdir(const char *path, mode_t mode) {
    if (mkdirat(AT_FDCWD, MAPPED(path), mode) != 0) return -1;
    set_entries(path, 1);
    return 0;
}

int rmdir(const char *path) {
    set_entries(path, 0);
    if (unlinkat(AT_FDCWD, MAPPED(path), AT_REMOVEDIR) != 0) return -1;
    if (fnmatch(CLUSTER "/comms/*", path, FNM_PATHNAME) == 0) {
        int directory = openat(AT_FDCWD, root, O_DIRECTORY);
        int closed = openat(directory, "closed", O_WRONLY | O_APPEND | O_CREAT, 0644);
        dprintf(closed, "%s\n", strrchr(path, '/') + 1);
        close(closed);
        close(directory);
    }
    return 0;
}

int open(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    mode_t mode = flags & O_CREAT ? va_arg(rest, mode_t) : 0;
    va_end(rest);
    int file = openat(AT_FDCWD, MAPPED(path), flags, mode);
    if (strcmp(path, "/dev/misc/dlm_plock") == 0) {
        int directory = openat(AT_FDCWD, root, O_DIRECTORY);
        plock_results = openat(directory, "plock_results", O_WRONLY | O_APPEND | O_CREAT, 0644);
        plock_device = file;
        close(directory);
    }
    return file;
}

ssize_t write(int file, const void *bytes, size_t count) {
    return REAL(write)(file == plock_device ? plock_results : file, bytes, count);
}

FILE *fopen(const char *path, const char *mode) { return REAL(fopen)(MAPPED(path), mode); }

DIR *opendir(const char *path) { return REAL(opendir)(MAPPED(path)); }

/* The device for POSIX locks is a FIFO, but must have the minor number that /proc/misc gives it. */
int stat(const char *path, struct stat *status) {
    if (fstatat(AT_FDCWD, MAPPED(path), status, 0) != 0) return -1;
    if (strcmp(path, "/dev/misc/dlm_plock") == 0) status->st_rdev = makedev(10, 1);
    return 0;
}

int socket(int domain, int type, int protocol) {
    return domain == AF_NETLINK ? REAL(socket)(AF_UNIX, SOCK_DGRAM, 0) : REAL(socket)(domain, type, protocol);
}

int bind(int socket, __CONST_SOCKADDR_ARG address, socklen_t length) {
    if (address.__sockaddr__->sa_family != AF_NETLINK) return REAL(bind)(socket, address, length);
    struct sockaddr_un uevents = {.sun_family = AF_UNIX};
    snprintf(uevents.sun_path, sizeof uevents.sun_path, "%s/uevents", root);
    return REAL(bind)(socket, &uevents, sizeof uevents);
}

/* If the file $DLM_ROOT/stall exists, dlm_controld loses the CPU once before it reads a group. Its clock counts seconds. */
int cpg_dispatch(uint64_t handle, int flags) {
    char stall[PATH_MAX];
    snprintf(stall, sizeof stall, "%s/stall", root);
    if (unlinkat(AT_FDCWD, stall, 0) == 0) sleep(1);
    return REAL(cpg_dispatch)(handle, flags);
}
