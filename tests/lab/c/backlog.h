/*
 * backlog: a member that sends much, in one of the styles in which real programs do, and records its deliveries.
 * backlog_cpg.c and backlog_evs.c supply the library.
 *
 *   PROGRAM GROUP INDEX STYLE COUNT BYTES WORK_US RECORD
 *
 *   burst       sends everything, repeating refused calls, and only then reads
 *   alternate   reads after each attempt to send
 *   thread      reads in another thread
 *   callback    sends everything from one callback
 *   echo        sends a few messages from each callback
 *
 * It needs WORK_US for each message that it reads. Commands are lines on standard input: "go" starts the sending, and "end"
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

static void attach(const char *group);
static int descriptor(void);
static cs_error_t multicast(void *bytes, size_t length);
static cs_error_t dispatch(cs_dispatch_flags_t flags);

static const char *style;
static uint32_t own, count, next;
static size_t size;
static unsigned work_us;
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
		if (result == CS_OK)
			break;
		usleep(1000);
	}
	free(bytes);
}

static void send_data(uint32_t most)
{
	for (; most > 0 && next <= count; most--, next++) {
		if (next == count / 2)
			say("half");
		if (next < count)
			send_one(next, size);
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
	if (argc != 8 || !(record = fopen(argv[7], "w")))
		return 2;
	own = (uint32_t)atol(argv[2]);
	style = argv[3];
	count = (uint32_t)atol(argv[4]);
	size = (size_t)atol(argv[5]);
	work_us = (unsigned)atol(argv[6]);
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
