/* Line-buffered, non-blocking reader for stdin. */
#include "base/assert.h"
#include "tools/quipu/input.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>

static void update_watcher(struct input *in);

static void deliver_buffer(struct input *in, size_t n)
{
	in->cb(in->arg, (char *)in->line.data, n);
}

static void handle_eof(struct input *in)
{
	in->ended = true;
	update_watcher(in);
	if (in->line.len || in->multiline) {
		size_t n = in->line.len;

		*buf_reserve(&in->line, 1) = 0;
		deliver_buffer(in, n);
		buf_clear(&in->line);
	}
	in->cb(in->arg, NULL, 0);
}

/* Delivers the complete lines in the buffer, stopping early if the callback pauses input. */
static void deliver_lines(struct input *in)
{
	size_t at = 0;

	while (!in->multiline && !in->paused) {
		uint8_t *nl = in->line.len > at ?
				      memchr(in->line.data + at, '\n', in->line.len - at) :
				      NULL;
		size_t n;

		if (!nl)
			break;
		*nl = 0;
		n = (size_t)(nl - (in->line.data + at));
		in->cb(in->arg, (char *)in->line.data + at, n);
		at += n + 1;
	}
	if (at)
		buf_consume(&in->line, at);
}

static void read_stdin(struct input *in)
{
	uint8_t *to = buf_reserve(&in->line, 65536);
	ssize_t n = read(0, to, 65535);

	if (n < 0 && (errno == EAGAIN || errno == EINTR))
		return;
	if (n <= 0) {
		handle_eof(in);
		return;
	}
	if (in->line.len + (size_t)n <= INPUT_LINE_MAX)
		in->line.len += (size_t)n;
	else if (memchr(to, '\n', (size_t)n)) {
		/* Truncate a line that exceeds the limit. */
		in->line.len = INPUT_LINE_MAX;
		buf_u8(&in->line, '\n');
	}
	deliver_lines(in);
}

static void on_poll(uv_poll_t *p, int status, int events)
{
	(void)events;
	if (status < 0)
		handle_eof(p->data);
	else
		read_stdin(p->data);
}

static void on_idle(uv_idle_t *i)
{
	read_stdin(i->data);
}

static void update_watcher(struct input *in)
{
	bool on = !in->paused && !in->ended;

	if (in->is_file && on)
		uv_idle_start(&in->idle, on_idle);
	else if (in->is_file)
		uv_idle_stop(&in->idle);
	else if (on)
		uv_poll_start(&in->poll, UV_READABLE | UV_DISCONNECT, on_poll);
	else
		uv_poll_stop(&in->poll);
}

void input_open(struct input *in, uv_loop_t *loop, bool multiline,
		void (*cb)(void *arg, char *line, size_t n), void *arg)
{
	memset(in, 0, sizeof *in);
	in->loop = loop;
	in->multiline = multiline;
	in->cb = cb;
	in->arg = arg;
	in->is_file = uv_guess_handle(0) == UV_FILE || uv_poll_init(loop, &in->poll, 0);
	in->poll.data = in;
	if (in->is_file)
		AZ(uv_idle_init(loop, &in->idle));
	in->idle.data = in;
	update_watcher(in);
}

void input_pause(struct input *in, bool paused)
{
	if (in->paused == paused || in->ended)
		return;
	in->paused = paused;
	if (!paused)
		deliver_lines(in);
	update_watcher(in);
}

void input_release(struct input *in)
{
	buf_release(&in->line);
}
