/*
 * backlog: a member that sends much, in one of the styles in which real programs do, and records its deliveries.
 * backlog_cpg.c and backlog_evs.c supply the library.
 *
 *   PROGRAM GROUP INDEX STYLE COUNT SIZES WORK_US SEND_NS RECORD
 *
 *   burst       sends everything, repeating refused calls, and only then reads
 *   alternate   reads after each attempt to send
 *   single      reads one event after each attempt, so that it falls behind
 *   thread      reads in another thread
 *   callback    sends everything from one callback
 *   echo        sends a few messages from each callback
 *
 * SIZES is a list such as 1x2000000,500x64, which it repeats until it has sent COUNT messages.
 * It needs WORK_US for each message that it reads, and SEND_NS for each byte that it sends.
 * Commands are lines on standard input: "go" starts the sending, and "end"
 * sends the message that ends the run. It prints "joined", "half" when half is sent, "sent" when all own messages are back,
 * "ended" when RECORD is complete, "disconnected" when its reading thread ends, and "lost CALL ERROR" before it gives up.
 * RECORD has a `struct head` for each message.
 */
#include <poll.h>
#include <pthread.h>
#include <stdlib.h>

#include "lines.h"

struct head {
	uint32_t sender, number;
};

/* Numbers of messages without data. */
enum { START = -3, LAST = -2, END = -1, ECHOES = 16 };

enum { PAUSE_NS_MIN = 20000000 };

static void attach(const char *group);
static int descriptor(void);
static cs_error_t multicast(void *bytes, size_t length);
static cs_error_t dispatch(cs_dispatch_flags_t flags);

static const char *style;
static uint32_t own, count, next;
static const char *sizes;
static unsigned work_us, send_ns;
static FILE *record;
static bool has_started;

static bool is(const char *name)
{
	return strcmp(style, name) == 0;
}

static void check(const char *call, cs_error_t result)
{
	if (result == CS_OK || result == CS_ERR_TRY_AGAIN || result == CS_ERR_INTERRUPT)
		return;
	say("lost %s %d", call, (int)result);
	_exit(3);
}

static void send_one(uint32_t number, size_t length)
{
	unsigned char *bytes = malloc(length);
	memset(bytes, (unsigned char)number, length);
	memcpy(bytes, &(struct head){ own, number }, sizeof(struct head));
	for (;;) {
		cs_error_t result = multicast(bytes, length);
		check("multicast", result);
		if (is("alternate"))
			check("dispatch", dispatch(CS_DISPATCH_ALL));
		if (is("single"))
			check("dispatch", dispatch(CS_DISPATCH_ONE_NONBLOCKING));
		if (result == CS_OK)
			break;
		usleep(1000);
	}
	free(bytes);
	/* On a busy machine, a pause after each message would make it as slow as its reader. */
	static size_t owed_ns;
	owed_ns += length * send_ns;
	if (owed_ns >= PAUSE_NS_MIN) {
		usleep((useconds_t)(owed_ns / 1000));
		owed_ns = 0;
	}
}

static size_t next_size(void)
{
	static const char *rest = "";
	static size_t left, size;
	if (left == 0) {
		int length = 0;
		rest = *rest == ',' ? rest + 1 : sizes;
		if (sscanf(rest, "%zux%zu%n", &left, &size, &length) != 2 || left == 0)
			check("sizes", CS_ERR_INVALID_PARAM);
		rest += length;
	}
	left--;
	return size;
}

static void send_data(uint32_t most)
{
	for (; most > 0 && next <= count; most--, next++) {
		if (next == count / 2)
			say("half");
		if (next < count)
			send_one(next, next_size());
		else
			send_one((uint32_t)LAST, sizeof(struct head));
	}
}

static void on_message(const unsigned char *bytes, size_t length)
{
	struct head head;
	memcpy(&head, bytes, sizeof head);
	if (head.number == (uint32_t)END) {
		fflush(record);
		say("ended");
	} else if (head.number == (uint32_t)LAST) {
		if (head.sender == own)
			say("sent");
	} else if (head.number == (uint32_t)START) {
		has_started |= head.sender == own;
	} else {
		for (size_t at = sizeof head; at < length; at += 1 + length / 64)
			if (bytes[at] != (unsigned char)head.number)
				check("content", CS_ERR_MESSAGE_ERROR);
		fwrite(&head, sizeof head, 1, record);
		if (work_us > 0)
			usleep(work_us);
	}
	if (has_started)
		send_data(is("echo") ? ECHOES : UINT32_MAX);
}

static void on_command(const char *line)
{
	if (strcmp(line, "end") == 0)
		send_one((uint32_t)END, sizeof(struct head));
	else if (is("callback") || is("echo"))
		send_one((uint32_t)START, sizeof(struct head));
	else
		send_data(UINT32_MAX);
}

static void *read_forever(void *unused)
{
	/* It ends only with an error, which the thread that sends must find out by itself. */
	dispatch(CS_DISPATCH_BLOCKING);
	say("disconnected");
	return unused;
}

int main(int argc, char **argv)
{
	pthread_t reader;
	(void)now_ns;
	if (argc != 9 || !(record = fopen(argv[8], "w")))
		return 2;
	own = (uint32_t)atol(argv[2]);
	style = argv[3];
	count = (uint32_t)atol(argv[4]);
	sizes = argv[5];
	work_us = (unsigned)atol(argv[6]);
	send_ns = (unsigned)atol(argv[7]);
	attach(argv[1]);
	if (is("thread"))
		pthread_create(&reader, NULL, read_forever, NULL);
	while (running) {
		struct pollfd ready[] = { { STDIN_FILENO, POLLIN, 0 }, { is("thread") ? -1 : descriptor(), POLLIN, 0 } };
		poll(ready, 2, -1);
		if (ready[0].revents)
			read_commands();
		if (ready[1].revents)
			check("dispatch", dispatch(CS_DISPATCH_ALL));
	}
	_exit(0);
}
