/*
 * Calls every function of libcmap with the daemon of this node, and compares the results with those of corosync's
 * daemon. It prints one line for each difference; the exit status is their number.
 */
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <corosync/cmap.h>

static int differences;
/* What the notifications of changes said, and their number. */
static char told[4096];
static int changes;

static void check(const char *call, int line, long got, long want)
{
	if (got != want) {
		printf("line %d: %s gives %ld, not %ld\n", line, call, got, want);
		differences++;
	}
}
#define CHECK(call, want) check(#call, __LINE__, (long)(call), (long)(want))

static void on_change(cmap_handle_t handle, cmap_track_handle_t tracking, int32_t event, const char *key,
		      struct cmap_notify_value new_value, struct cmap_notify_value old_value, void *name)
{
	char line[256];

	(void)handle;
	(void)tracking;
	snprintf(line, sizeof line, "%s %d %s %zu/%d %zu/%d\n", (char *)name, event, key, new_value.len,
		 new_value.len ? (int)new_value.type : 0, old_value.len, old_value.len ? (int)old_value.type : 0);
	strncat(told, line, sizeof told - strlen(told) - 1);
	changes++;
}

/* Dispatches events until it has heard of this many changes. The last one can arrive after the reply to its request. */
static void hear(cmap_handle_t handle, int count)
{
	struct pollfd events = { .events = POLLIN };

	told[0] = 0;
	changes = 0;
	CHECK(cmap_fd_get(handle, &events.fd), CS_OK);
	while (changes < count && poll(&events, 1, 60000) == 1)
		CHECK(cmap_dispatch(handle, CS_DISPATCH_ALL), CS_OK);
	CHECK(changes >= count, 1);
}

static void values(cmap_handle_t handle)
{
	char large[16385] = { 1 }, *text;
	cmap_value_types_t type;
	uint8_t u8;
	uint16_t u16;
	uint32_t u32;
	uint64_t u64;
	int8_t i8;
	int16_t i16;
	int32_t i32;
	int64_t i64;
	float flt;
	double dbl;
	size_t length;

	CHECK(cmap_set_int8(handle, "test.i8", -8), CS_OK);
	CHECK(cmap_get_int8(handle, "test.i8", &i8) == CS_OK && i8 == -8, 1);
	CHECK(cmap_set_uint8(handle, "test.u8", 255), CS_OK);
	CHECK(cmap_inc(handle, "test.u8"), CS_OK);
	CHECK(cmap_get_uint8(handle, "test.u8", &u8) == CS_OK && u8 == 0, 1);
	CHECK(cmap_dec(handle, "test.u8"), CS_OK);
	CHECK(cmap_get_uint8(handle, "test.u8", &u8) == CS_OK && u8 == 255, 1);
	CHECK(cmap_set_int16(handle, "test.i16", -16), CS_OK);
	CHECK(cmap_get_int16(handle, "test.i16", &i16) == CS_OK && i16 == -16, 1);
	CHECK(cmap_set_uint16(handle, "test.u16", 16), CS_OK);
	CHECK(cmap_get_uint16(handle, "test.u16", &u16) == CS_OK && u16 == 16, 1);
	CHECK(cmap_set_int32(handle, "test.i32", -32), CS_OK);
	CHECK(cmap_get_int32(handle, "test.i32", &i32) == CS_OK && i32 == -32, 1);
	CHECK(cmap_set_uint32(handle, "test.u32", 32), CS_OK);
	CHECK(cmap_get_uint32(handle, "test.u32", &u32) == CS_OK && u32 == 32, 1);
	CHECK(cmap_set_int64(handle, "test.i64", -64), CS_OK);
	CHECK(cmap_get_int64(handle, "test.i64", &i64) == CS_OK && i64 == -64, 1);
	CHECK(cmap_set_uint64(handle, "test.u64", 64), CS_OK);
	CHECK(cmap_get_uint64(handle, "test.u64", &u64) == CS_OK && u64 == 64, 1);
	CHECK(cmap_set_float(handle, "test.flt", 1.5f), CS_OK);
	CHECK(cmap_get_float(handle, "test.flt", &flt) == CS_OK && flt == 1.5f, 1);
	CHECK(cmap_set_double(handle, "test.dbl", 2.5), CS_OK);
	CHECK(cmap_get_double(handle, "test.dbl", &dbl) == CS_OK && dbl == 2.5, 1);
	CHECK(cmap_set_string(handle, "test.str", "hello"), CS_OK);
	CHECK(cmap_get_string(handle, "test.str", &text), CS_OK);
	CHECK(strcmp(text, "hello"), 0);
	free(text);
	CHECK(cmap_get_uint32(handle, "test.str", &u32), CS_ERR_INVALID_PARAM);
	CHECK(cmap_inc(handle, "test.flt"), CS_ERR_INVALID_PARAM);
	CHECK(cmap_inc(handle, "test.none"), CS_ERR_NOT_EXIST);

	CHECK(cmap_set(handle, "test.bin", large, 16385, CMAP_VALUETYPE_BINARY), CS_ERR_INVALID_PARAM);
	CHECK(cmap_set(handle, "test.bin", large, 16384, CMAP_VALUETYPE_BINARY), CS_OK);
	CHECK(cmap_get(handle, "test.bin", NULL, &length, &type), CS_OK);
	CHECK(length, 16384);
	CHECK(type, CMAP_VALUETYPE_BINARY);
	length = 16383;
	CHECK(cmap_get(handle, "test.bin", large, &length, &type), CS_ERR_INVALID_PARAM);
	CHECK(cmap_set(handle, "test.str", "abc\0x", 5, CMAP_VALUETYPE_STRING), CS_ERR_INVALID_PARAM);
	CHECK(cmap_set(handle, "test.u32", "abc", 3, CMAP_VALUETYPE_UINT32), CS_ERR_INVALID_PARAM);
	CHECK(cmap_set_string(handle, "ab", "short"), CS_ERR_NAME_TOO_LONG);
	CHECK(cmap_set_string(handle, "no key", "space"), CS_ERR_NAME_TOO_LONG);
	CHECK(cmap_set_string(handle, "totem.version", "3"), CS_ERR_ACCESS);
	CHECK(cmap_delete(handle, "nodelist.node.0.nodeid"), CS_ERR_ACCESS);
	CHECK(cmap_delete(handle, "test.none"), CS_ERR_NOT_EXIST);
	CHECK(cmap_get_uint32(handle, "nodelist.node.0.nodeid", &u32), CS_OK);
}

static void walks(cmap_handle_t handle)
{
	char key[CMAP_KEYNAME_MAXLEN + 1], before[CMAP_KEYNAME_MAXLEN + 1] = "";
	cmap_iter_handle_t walk;
	cmap_value_types_t type;
	size_t length;
	int count = 0;

	CHECK(cmap_iter_init(handle, "test.", &walk), CS_OK);
	while (cmap_iter_next(handle, walk, key, &length, &type) == CS_OK) {
		CHECK(strcmp(before, key) < 0, 1);
		strcpy(before, key);
		count++;
	}
	CHECK(count, 12);
	CHECK(cmap_iter_next(handle, walk, key, NULL, NULL), CS_ERR_NO_SECTIONS);
	CHECK(cmap_iter_finalize(handle, walk), CS_OK);
	CHECK(cmap_iter_finalize(handle, walk), CS_ERR_BAD_HANDLE);
}

static void trackings(cmap_handle_t handle)
{
	const int all = CMAP_TRACK_ADD | CMAP_TRACK_MODIFY | CMAP_TRACK_DELETE | CMAP_TRACK_PREFIX;
	cmap_track_handle_t prefix, key;

	CHECK(cmap_track_add(handle, "track.", all, on_change, "prefix", &prefix), CS_OK);
	CHECK(cmap_track_add(handle, "track.a", CMAP_TRACK_MODIFY, on_change, "key", &key), CS_OK);
	CHECK(cmap_track_add(handle, "track.a", 64, on_change, "wrong", &key), CS_ERR_INVALID_PARAM);
	CHECK(cmap_set_string(handle, "track.a", "one"), CS_OK);
	CHECK(cmap_set_string(handle, "track.a", "one"), CS_OK);
	CHECK(cmap_set_uint32(handle, "track.a", 2), CS_OK);
	CHECK(cmap_delete(handle, "track.a"), CS_OK);
	hear(handle, 4);
	CHECK(strcmp(told, "prefix 4 track.a 4/11 0/0\n"
			   "prefix 2 track.a 4/6 4/11\n"
			   "key 2 track.a 4/6 4/11\n"
			   "prefix 1 track.a 0/0 4/6\n"),
	      0);
	CHECK(cmap_track_delete(handle, prefix), CS_OK);
	CHECK(cmap_track_delete(handle, prefix), CS_ERR_BAD_HANDLE);
}

static void figures(void)
{
	const char *figure = "figure 2 stats.knet.node2.link0.tx_ping_packets 8/8 8/8\n";
	cmap_track_handle_t tracking;
	cmap_handle_t handle;
	uint64_t count;
	uint32_t version;

	CHECK(cmap_initialize_map(&handle, CMAP_MAP_STATS), CS_OK);
	CHECK(cmap_get_uint64(handle, "stats.srp.operational_entered", &count) == CS_OK && count > 0, 1);
	CHECK(cmap_get_uint64(handle, "stats.ipcs.global.active", &count) == CS_OK && count >= 2, 1);
	CHECK(cmap_get_uint32(handle, "totem.version", &version), CS_ERR_NOT_EXIST);
	CHECK(cmap_set_uint8(handle, "stats.clear.totem", 1), CS_OK);
	CHECK(cmap_get_uint64(handle, "stats.srp.operational_entered", &count) == CS_OK && count == 0, 1);
	CHECK(cmap_set_uint8(handle, "stats.clear.nothing", 1), CS_ERR_NOT_SUPPORTED);
	CHECK(cmap_set_uint8(handle, "stats.mine", 1), CS_ERR_ACCESS);
	CHECK(cmap_delete(handle, "stats.srp.mcast_tx"), CS_ERR_ACCESS);
	CHECK(cmap_track_add(handle, "stats.", CMAP_TRACK_MODIFY | CMAP_TRACK_PREFIX, on_change, "x", &tracking),
	      CS_ERR_NOT_SUPPORTED);
	CHECK(cmap_track_add(handle, "stats.knet.node2.link0.tx_ping_packets", CMAP_TRACK_MODIFY, on_change,
			     "figure", &tracking),
	      CS_OK);
	hear(handle, 1);
	/* A figure can change again at any time. */
	CHECK(strncmp(told, figure, strlen(figure)), 0);
	CHECK(cmap_finalize(handle), CS_OK);
}

int main(void)
{
	cmap_handle_t handle;

	CHECK(cmap_initialize(&handle), CS_OK);
	values(handle);
	walks(handle);
	trackings(handle);
	figures();
	CHECK(cmap_finalize(handle), CS_OK);
	return differences > 100 ? 100 : differences;
}
