/*
 * page_size: a library for LD_PRELOAD that makes sysconf(3) report the page size in the variable PAGE_BYTES.
 *
 * libqb and the daemon then size their shared memory as on a machine with such pages.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <unistd.h>

long sysconf(int name)
{
	const char *bytes = name == _SC_PAGESIZE ? getenv("PAGE_BYTES") : NULL;
	if (bytes != NULL) {
		return strtol(bytes, NULL, 10);
	}
	long (*original)(int) = dlsym(RTLD_NEXT, "sysconf");
	return original(name);
}
