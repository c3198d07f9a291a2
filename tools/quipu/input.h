/* Reads lines from stdin on an event loop. stdin may be a terminal, a pipe or a file. */
#ifndef QUIPU_TOOLS_QUIPU_INPUT_H
#define QUIPU_TOOLS_QUIPU_INPUT_H

#include "base/buf.h"

#include <stdbool.h>
#include <stddef.h>
#include <uv.h>

#define INPUT_LINE_MAX (1u << 20) /* longer lines are truncated */

struct input {
	uv_loop_t *loop;
	uv_poll_t poll; /* used for terminals and pipes */
	uv_idle_t idle; /* used for regular files, which cannot be polled */
	bool is_file, multiline, paused, ended;
	struct buf line;
	/* Receives each line, NUL-terminated and without its newline, then NULL at end of
	 * input. */
	void (*cb)(void *arg, char *line, size_t n);
	void *arg;
};

/* Starts reading. With `multiline`, the entire input is delivered in one call. */
void input_open(struct input *in, uv_loop_t *loop, bool multiline,
		void (*cb)(void *arg, char *line, size_t n), void *arg);

/* Pauses or resumes delivery. Resuming delivers buffered lines before it returns. */
void input_pause(struct input *in, bool paused);

/* Frees the buffer. The owner of the loop closes the libuv handles. */
void input_release(struct input *in);

#endif
