/* The input line of an interactive chat, prefixed with a status such as "bob is online".
 *
 * The terminal is put in non-canonical mode and the line is edited here. That makes typing
 * indicators possible, and keeps incoming messages from garbling the input. Surround any other
 * output with prompt_hide() and prompt_show(). */
#ifndef QUIPU_TOOLS_QUIPU_APP_PROMPT_H
#define QUIPU_TOOLS_QUIPU_APP_PROMPT_H

#include "base/buf.h"

#include <termios.h>

struct prompt {
	struct termios saved_termios;
	struct buf line; /* the input so far, in UTF-8 */
	char status[400];
	bool open, shown;
	bool unfocused;	 /* the terminal has reported that its window has lost the focus */
	unsigned escape; /* parser state within an escape sequence; 0 outside */
};

enum prompt_result { PROMPT_EDITING, PROMPT_LINE, PROMPT_END };

/* Displays the prompt, if the terminal can be configured. stdin and stdout must be a terminal. */
void prompt_open(struct prompt *p);

/* Processes one byte of input. After PROMPT_LINE, p->line has been echoed and is NUL-terminated,
 * and the caller must clear it. */
enum prompt_result prompt_feed(struct prompt *p, uint8_t key);

/* Erase and redraw the prompt. Both do nothing if it is not open. */
void prompt_hide(struct prompt *p);
void prompt_show(struct prompt *p);

/* Replaces the status, which must be escaped, and redraws the prompt. */
void prompt_set_status(struct prompt *p, const char *text);

/* Switches the terminal's focus reports on or off. They are on while the prompt is open. */
void prompt_report_focus(struct prompt *p, bool on);

/* Returns the width of the terminal. */
size_t prompt_columns(void);

/* Restores the terminal, if the prompt is open. */
void prompt_close(struct prompt *p);

#endif
