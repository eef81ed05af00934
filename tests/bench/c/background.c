/*
 * background: keeps a load on a node while `bench interfaces` times other programs.
 *
 *   background connections COUNT   connections to cpg, each in a group of its own
 *   background members COUNT       processes in the group `members`, which read their events
 *   background keys COUNT          keys of cmap, from `bench.keys.0` on
 *   background processes COUNT     processes that sleep
 */
#include <signal.h>
#include <sys/prctl.h>
#include <sys/wait.h>

#include "groups.h"

#include <corosync/cmap.h>

static const char *numbered(const char *prefix, size_t number)
{
	static char name[64];
	snprintf(name, sizeof name, "%s%zu", prefix, number);
	return name;
}

static void keep_connections(size_t count)
{
	cpg_handle_t handles[count];
	for (size_t index = 0; index < count; index++) {
		handles[index] = open_cpg();
		change_group(cpg_join, handles[index], numbered("group", index));
	}
	serve(NULL);
	for (size_t index = 0; index < count; index++)
		CALL(cpg_finalize(handles[index]));
}

static void keep_keys(size_t count)
{
	cmap_handle_t cmap;
	CALL(cmap_initialize(&cmap));
	for (size_t index = 0; index < count; index++)
		CALL(cmap_set_uint32(cmap, numbered("bench.keys.", index), 0));
	serve(NULL);
	for (size_t index = 0; index < count; index++)
		CALL(cmap_delete(cmap, numbered("bench.keys.", index)));
}

/* A child closes `starting` when it is ready, after it has written a byte. */
static _Noreturn void run_child(bool is_member, int starting)
{
	prctl(PR_SET_PDEATHSIG, SIGKILL);
	cpg_handle_t cpg = 0;
	if (is_member) {
		cpg = open_cpg();
		change_group(cpg_join, cpg, "members");
	}
	require(write(starting, "", 1) == 1, "cannot write to the parent");
	close(starting);
	if (is_member)
		CALL(cpg_dispatch(cpg, CS_DISPATCH_BLOCKING));
	for (;;)
		pause();
}

static void keep_children(size_t count, bool are_members)
{
	pid_t children[count];
	for (size_t index = 0; index < count; index++) {
		int starting[2];
		char byte;
		require(pipe(starting) == 0 && (children[index] = fork()) >= 0, "cannot start a child");
		if (children[index] == 0)
			run_child(are_members, starting[1]);
		close(starting[1]);
		require(read(starting[0], &byte, 1) == 1, "a child has failed");
		close(starting[0]);
	}
	serve(NULL);
	for (size_t index = 0; index < count; index++) {
		require(waitpid(children[index], NULL, WNOHANG) == 0, "a child has ended early");
		kill(children[index], SIGKILL);
		waitpid(children[index], NULL, 0);
	}
}

int main(int argc, char **argv)
{
	require(argc == 3, "arguments: KIND COUNT");
	size_t count = strtoul(argv[2], NULL, 10);
	if (strcmp(argv[1], "connections") == 0)
		keep_connections(count);
	else if (strcmp(argv[1], "keys") == 0)
		keep_keys(count);
	else
		keep_children(count, strcmp(argv[1], "members") == 0);
	return 0;
}
