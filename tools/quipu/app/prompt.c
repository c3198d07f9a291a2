/* A minimal line editor for the chat prompt. It erases and measures by grapheme cluster.
 *
 * The prompt never wraps: if the input is too long, only its end is shown. A carriage return
 * and an erase therefore suffice to redraw it. */
#include "tools/lib/display.h"
#include "tools/quipu/app/input.h"
#include "tools/quipu/app/prompt.h"

#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

enum { ESC = 27, CTRL_D = 4, CTRL_U = 21, CTRL_W = 23, BACKSPACE = 8, DELETE = 127 };

size_t prompt_columns(void)
{
	struct winsize w = { 0 };

	return ioctl(STDOUT_FILENO, TIOCGWINSZ, &w) == 0 && w.ws_col > 8 ? w.ws_col : 80;
}

void prompt_hide(struct prompt *p)
{
	if (p->shown)
		fputs("\r\033[K", stdout);
	p->shown = false;
}

void prompt_show(struct prompt *p)
{
	const char *text = p->line.len ? (const char *)p->line.data : "";
	size_t n = p->line.len, columns = prompt_columns(), status, used, width;

	if (!p->open)
		return;
	prompt_hide(p);
	status = display_prefix(p->status, strlen(p->status), columns / 2);
	printf("%.*s%s> ", (int)status, p->status, status ? " " : "");
	used = display_width(p->status, status) + strlen(" > ") + display_width(text, n);
	while (n && used >= columns) {
		size_t len = display_next(text, n, &width);

		text += len;
		n -= len;
		used -= width;
	}
	fwrite(text, 1, n, stdout);
	fflush(stdout);
	p->shown = true;
}

void prompt_set_status(struct prompt *p, const char *text)
{
	snprintf(p->status, sizeof p->status, "%s", text);
	prompt_show(p);
}

/* ---- Key handling ------------------------------------------------------------------------ */

/* Cluster boundaries can only be found from the start of the text. */
static void erase_cluster(struct prompt *p)
{
	size_t last = 0, width;

	for (size_t at = 0; at < p->line.len;) {
		last = at;
		at += display_next((const char *)p->line.data + at, p->line.len - at, &width);
	}
	p->line.len = last;
}

static void erase_word(struct prompt *p)
{
	while (p->line.len && p->line.data[p->line.len - 1] == ' ')
		p->line.len--;
	while (p->line.len && p->line.data[p->line.len - 1] != ' ')
		p->line.len--;
}

/* Returns true if `key` is part of an escape sequence, such as an arrow key. These are ignored,
 * except for the focus reports CSI I and CSI O. */
static bool in_escape(struct prompt *p, uint8_t key)
{
	if (key == ESC) {
		p->escape = 1;
		return true;
	}
	if (!p->escape)
		return false;
	if (p->escape == 2 && (key == 'I' || key == 'O'))
		p->unfocused = key == 'O';
	if (p->escape == 1 && (key == '[' || key == 'O'))
		p->escape = 2;
	else if (p->escape == 1 || (key >= '@' && key <= '~'))
		p->escape = 0;
	return true;
}

enum prompt_result prompt_feed(struct prompt *p, uint8_t key)
{
	if (in_escape(p, key))
		return PROMPT_EDITING;
	p->unfocused = false;
	if (key == '\n' || key == '\r') {
		*buf_reserve(&p->line, 1) = 0;
		prompt_hide(p);
		if (p->line.len)
			puts((const char *)p->line.data);
		return PROMPT_LINE;
	}
	if (key == CTRL_D && !p->line.len)
		return PROMPT_END;
	if (key == BACKSPACE || key == DELETE)
		erase_cluster(p);
	else if (key == CTRL_U)
		p->line.len = 0;
	else if (key == CTRL_W)
		erase_word(p);
	else if ((key >= ' ' || key == '\t') && p->line.len < INPUT_LINE_MAX)
		buf_u8(&p->line, key == '\t' ? ' ' : key);
	return PROMPT_EDITING;
}

/* ---- Terminal setup ---------------------------------------------------------------------- */

/* This is xterm's private mode 1004, which other terminals implement or ignore. */
void prompt_report_focus(struct prompt *p, bool on)
{
	if (!p->open)
		return;
	fputs(on ? "\033[?1004h" : "\033[?1004l", stdout);
	fflush(stdout);
	p->unfocused &= !on;
}

void prompt_open(struct prompt *p)
{
	struct termios raw;

	if (tcgetattr(STDIN_FILENO, &p->saved_termios))
		return;
	raw = p->saved_termios;
	raw.c_lflag &= ~(tcflag_t)(ICANON | ECHO); /* Ctrl-C still raises SIGINT */
	raw.c_cc[VMIN] = 1;
	raw.c_cc[VTIME] = 0;
	p->open = tcsetattr(STDIN_FILENO, TCSADRAIN, &raw) == 0;
	prompt_report_focus(p, true);
	prompt_show(p);
}

void prompt_close(struct prompt *p)
{
	if (!p->open)
		return;
	prompt_hide(p);
	prompt_report_focus(p, false);
	tcsetattr(STDIN_FILENO, TCSADRAIN, &p->saved_termios);
	p->open = false;
	buf_release(&p->line);
}
