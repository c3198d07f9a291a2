/* Buffered reader for the terminal client's standard input. It reads only on demand, so a command
 * that stops taking input makes the writer of a pipe wait. */
#include "base/assert.h"
#include "base/buf.h"
#include "tools/quipu/app/input.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <termios.h>
#include <unistd.h>

#define READ_SIZE 65536

static struct {
	struct app *app; /* NULL until the first use */
	bool pollable;	 /* regular files cannot be polled, and are read when the loop is idle */
	union {
		uv_handle_t handle;
		uv_poll_t poll;
		uv_idle_t idle;
	};
	struct buf data;
	size_t taken;	  /* bytes at the start of `data` that have been returned */
	uint64_t dropped; /* from the incomplete item */
	bool eof;
} in;

static void read_input(void)
{
	ssize_t n;

	if (in.taken)
		buf_consume(&in.data, in.taken);
	in.taken = 0;
	n = read(STDIN_FILENO, buf_reserve(&in.data, READ_SIZE + 1), READ_SIZE);
	if (n < 0 && (errno == EAGAIN || errno == EINTR))
		return;
	/* EIO means that the terminal has hung up. */
	if (n < 0 && errno != EIO)
		in.app->status = app_fail(in.app, "input", "cannot read standard input: %m");
	in.eof = n <= 0;
	in.data.len += n > 0 ? (size_t)n : 0;
	if (in.pollable)
		uv_poll_stop(&in.poll);
	else
		uv_idle_stop(&in.idle);
	app_wake(in.app);
}

static void on_readable(uv_poll_t *poll, int status, int events)
{
	(void)poll;
	(void)status;
	(void)events;
	read_input();
}

static void on_idle(uv_idle_t *idle)
{
	(void)idle;
	read_input();
}

static void request_input(struct app *a)
{
	if (!in.app) {
		int flags = fcntl(STDIN_FILENO, F_GETFL);

		in.app = a;
		in.pollable = uv_guess_handle(STDIN_FILENO) != UV_FILE &&
			      uv_poll_init(&a->loop, &in.poll, STDIN_FILENO) == 0;
		/* libuv has set O_NONBLOCK, which on a terminal would also affect the output. */
		fcntl(STDIN_FILENO, F_SETFL, flags);
		if (!in.pollable)
			AZ(uv_idle_init(&a->loop, &in.idle));
	}
	if (in.pollable)
		uv_poll_start(&in.poll, UV_READABLE | UV_DISCONNECT, on_readable);
	else
		uv_idle_start(&in.idle, on_idle);
}

bool input_next(struct app *a, enum input_unit unit, struct input_item *item)
{
	size_t left = in.data.len - in.taken;
	char *text = left ? (char *)in.data.data + in.taken : NULL;
	char *newline = left && unit == INPUT_LINE ? memchr(text, '\n', left) : NULL;

	if (left && unit == INPUT_BYTE) {
		*item = (struct input_item){ .text = text, .size = 1 };
		in.taken++;
		return true;
	}
	if (newline || (left && in.eof)) {
		*item = (struct input_item){ text, newline ? (size_t)(newline - text) : left,
					     in.dropped };
		text[item->size] = 0;
		in.taken += item->size + (newline != NULL);
		in.dropped = 0;
		return true;
	}
	if (left > INPUT_LINE_MAX) {
		in.dropped += left - INPUT_LINE_MAX;
		in.data.len -= left - INPUT_LINE_MAX;
	}
	if (!in.eof)
		request_input(a);
	return false;
}

bool input_ended(void)
{
	return in.eof && in.taken == in.data.len;
}

int input_ask(struct app *a, const char *what, char answer[INPUT_ANSWER_SIZE])
{
	struct input_item line;

	fflush(stdout);
	while (!input_next(a, INPUT_LINE, &line)) {
		if (input_ended())
			return app_fail(a, "input", "cannot read the %s: the input has ended",
					what);
		if (app_step(a))
			return a->status;
	}
	if (line.size >= INPUT_ANSWER_SIZE)
		return app_fail(a, "input", "cannot read the %s: the limit is %d bytes", what,
				INPUT_ANSWER_SIZE - 1);
	memcpy(answer, line.text, line.size + 1);
	answer[strcspn(answer, "\r")] = 0;
	explicit_bzero(line.text, line.size);
	return APP_OK;
}

static int ask_without_echo(struct app *a, const char *verb, const char *what, char *secret)
{
	struct termios saved, silent;
	int rv;

	if (tcgetattr(STDIN_FILENO, &saved))
		return app_fail(a, "input", "cannot read the %s: %m", what);
	silent = saved;
	silent.c_lflag &= ~(tcflag_t)ECHO;
	tcsetattr(STDIN_FILENO, TCSAFLUSH, &silent); /* before the prompt, so nothing is echoed */
	fprintf(stderr, "%s%s: ", verb, what);
	rv = input_ask(a, what, secret);
	tcsetattr(STDIN_FILENO, TCSAFLUSH, &saved);
	fputc('\n', stderr);
	return rv;
}

static int read_secret_file(struct app *a, const char *what, char *secret)
{
	FILE *file = fopen(a->opt.secret_file, "re");

	if (!file)
		return app_fail(a, "input", "cannot read the %s from %s: %m", what,
				a->opt.secret_file);
	setvbuf(file, NULL, _IONBF, 0); /* leaves no copy in a buffer */
	if (!fgets(secret, INPUT_ANSWER_SIZE, file))
		secret[0] = 0;
	fclose(file);
	secret[strcspn(secret, "\r\n")] = 0;
	if (strlen(secret) == INPUT_ANSWER_SIZE - 1)
		return app_fail(a, "input", "cannot read the %s: the line is too long", what);
	return APP_OK;
}

int input_ask_secret(struct app *a, const char *what, bool confirm, char secret[INPUT_ANSWER_SIZE])
{
	char again[INPUT_ANSWER_SIZE] = "";
	int rv;

	if (a->opt.secret_file)
		return read_secret_file(a, what, secret);
	if (!isatty(STDIN_FILENO))
		return input_ask(a, what, secret);
	rv = ask_without_echo(a, confirm ? "New " : "Enter the ", what, secret);
	if (!rv && confirm)
		rv = ask_without_echo(a, "Confirm ", what, again);
	if (!rv && confirm && strcmp(secret, again) != 0)
		rv = app_fail(a, "input", "the %ss do not match", what);
	explicit_bzero(again, sizeof again);
	return rv;
}

void input_close(void)
{
	if (in.app)
		uv_close(&in.handle, NULL);
	if (in.data.data)
		explicit_bzero(in.data.data, in.data.cap);
	buf_release(&in.data);
}
