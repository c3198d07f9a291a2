/* The input line of an interactive chat, prefixed with a status such as "bob is online".
 *
 * The terminal is put in non-canonical mode and the line is edited here. That makes typing
 * indicators possible, and keeps incoming messages from garbling the input. Surround any other
 * output with prompt_hide() and prompt_show(). */
#ifndef QUIPU_TOOLS_QUIPU_PROMPT_H
#define QUIPU_TOOLS_QUIPU_PROMPT_H

#include "base/buf.h"

#include <stdbool.h>
#include <termios.h>
#include <uv.h>

struct prompt {
	uv_poll_t poll;
	struct termios saved_termios;
	struct buf line; /* the input so far, in UTF-8 */
	char status[96];
	bool open, shown;
	unsigned escape; /* parser state within an escape sequence; 0 outside */
	/* Receives each line, NUL-terminated and without its newline, then NULL at end of
	 * input. */
	void (*cb)(void *arg, char *line, size_t n);
	void (*typing)(void *arg);
	void *arg;
};

/* Displays the prompt and starts reading. stdin and stdout must be a terminal. `typing` is
 * called while the user types a message. Returns false if the terminal cannot be configured. */
bool prompt_open(struct prompt *p, uv_loop_t *loop, void (*cb)(void *arg, char *line, size_t n),
		 void (*typing)(void *arg), void *arg);

/* Erase and redraw the prompt. Both do nothing if it is not open. */
void prompt_hide(struct prompt *p);
void prompt_show(struct prompt *p);

/* Replaces the status text and redraws the prompt. */
void prompt_set_status(struct prompt *p, const char *text);

/* Restores the terminal, if the prompt is open. The owner of the loop closes the libuv handle. */
void prompt_close(struct prompt *p);

#endif
