/*
 * lines: the text interface between the programs of this directory and the tests. Commands are lines on standard
 * input, events are lines of JSON; times are CLOCK_MONOTONIC in nanoseconds. Each program defines `on_command`;
 * `running` becomes false at the end of the input.
 */
#ifndef LINES_H
#define LINES_H

#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

static bool running = true;

static void on_command(const char *line);

static uint64_t now_ns(void)
{
	struct timespec now;
	clock_gettime(CLOCK_MONOTONIC, &now);
	return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
}

static void say(const char *format, ...) __attribute__((format(printf, 1, 2)));
static void say(const char *format, ...)
{
	va_list args;
	va_start(args, format);
	flockfile(stdout);
	vprintf(format, args);
	va_end(args);
	putchar('\n');
	fflush(stdout);
	funlockfile(stdout);
}

/* Reads the available input. The rest of an incomplete line may follow later. */
static void read_commands(void)
{
	static char buffer[4096];
	static size_t used;
	ssize_t got = read(STDIN_FILENO, buffer + used, sizeof buffer - 1 - used);
	if (got <= 0) {
		running = false;
		return;
	}
	used += (size_t)got;
	buffer[used] = 0;
	char *start = buffer, *end;
	while ((end = strchr(start, '\n'))) {
		*end = 0;
		on_command(start);
		start = end + 1;
	}
	used -= (size_t)(start - buffer);
	memmove(buffer, start, used);
}

#endif
