/*
 * messages: the probe of messages, for any library. One sample sends COUNT messages, and ends when all have come back.
 *
 *   PROGRAM MODE GROUP BYTES COUNT
 *
 * The program that includes this file defines the modes, and the three functions below.
 */
#include <sys/uio.h>

/* Messages under way. The Rust and Python probes have the same window. */
enum { WINDOW = 2000 };

static struct iovec message;
static size_t message_count;

static void join(const char *mode, const char *group);
static void send_message(void);
static void dispatch_event(void);

static uint64_t send_and_receive(void)
{
	uint64_t start = now_ns();
	deliveries = 0;
	for (size_t sent = 0; deliveries < message_count;) {
		if (sent < message_count && sent - deliveries < WINDOW) {
			send_message();
			sent++;
		} else
			dispatch_event();
	}
	return now_ns() - start;
}

int main(int argc, char **argv)
{
	require(argc == 5, "arguments: MODE GROUP BYTES COUNT");
	message.iov_len = strtoul(argv[3], NULL, 10);
	message.iov_base = calloc(1, message.iov_len);
	require(message.iov_base, "no memory for the message");
	message_count = strtoul(argv[4], NULL, 10);
	join(argv[1], argv[2]);
	serve(send_and_receive);
	return 0;
}
