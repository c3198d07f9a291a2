/* The last line of a chat's terminal: what is being typed, behind a word about the other
 * side.  The terminal hands over each key, so that others can be told that somebody types,
 * and so that what arrives does not tear the line apart.
 *
 *	prompt_open()
 *	prompt_hide()  print something  prompt_show()
 *	prompt_status("bob is here")
 *	prompt_close()      the terminal is as before */
#ifndef QUIPU_TOOLS_QUIPU_PROMPT_H
#define QUIPU_TOOLS_QUIPU_PROMPT_H

#include "base/buf.h"

#include <stdbool.h>
#include <termios.h>
#include <uv.h>

struct prompt {
	uv_poll_t poll;
	struct termios before;
	struct buf line; /* UTF-8 as typed */
	char status[96];
	bool open, shown;
	unsigned escape; /* inside of a key's escape sequence */
	/* A line without its newline, zero-terminated; NULL: the end. */
	void (*cb)(void *arg, char *line, size_t n);
	void (*typing)(void *arg);
	void *arg;
};

/* Of standard input and output, both a terminal; false: it does not let us. */
bool prompt_open(struct prompt *p, uv_loop_t *loop, void (*cb)(void *arg, char *line, size_t n),
		 void (*typing)(void *arg), void *arg);
void prompt_hide(struct prompt *p);
void prompt_show(struct prompt *p);
void prompt_status(struct prompt *p, const char *text);
/* Also of one that was never opened.  The handle closes with the loop's. */
void prompt_close(struct prompt *p);

#endif
