/* A minimal line editor for the chat prompt.
 *
 * The prompt never wraps: if the input is too long, only its end is shown. A carriage return
 * and an erase therefore suffice to redraw it. Character widths come from wcwidth(). */
#include "tools/quipu/prompt.h"
#include "tools/quipu/input.h"

#include <errno.h>
#include <locale.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>
#include <wchar.h>

enum { ESC = 27, CTRL_D = 4, CTRL_U = 21, CTRL_W = 23, BACKSPACE = 8, DELETE = 127 };

static bool is_utf8_start(uint8_t byte)
{
	return (byte & 0xc0) != 0x80;
}

static unsigned char_width(const uint8_t *p, size_t n)
{
	wchar_t wc = 0;
	mbstate_t st = { 0 };
	int w;

	if (mbrtowc(&wc, (const char *)p, n, &st) > n)
		return 1;
	w = wcwidth(wc);
	return w < 0 ? 0 : (unsigned)w;
}

static unsigned terminal_columns(void)
{
	struct winsize w = { 0 };

	return ioctl(1, TIOCGWINSZ, &w) == 0 && w.ws_col > 8 ? w.ws_col : 80;
}

void prompt_hide(struct prompt *p)
{
	if (p->shown)
		fputs("\r\033[K", stdout);
	p->shown = false;
}

void prompt_show(struct prompt *p)
{
	size_t at = p->line.len, next = at;
	unsigned available = terminal_columns(), used;

	if (!p->open)
		return;
	prompt_hide(p);
	used = (unsigned)strlen(p->status) + 3; /* assumes one column per byte */
	if (used < available / 2)
		printf("%s%s> ", p->status, *p->status ? " " : "");
	else
		used = 1;
	/* Find the longest suffix of the input that fits. */
	while (next) {
		size_t char_end = next;

		do
			next--;
		while (next && !is_utf8_start(p->line.data[next]));
		used += char_width(p->line.data + next, char_end - next);
		if (used >= available)
			break;
		at = next;
	}
	fwrite(p->line.data ? p->line.data + at : (const uint8_t *)"", 1, p->line.len - at, stdout);
	fflush(stdout);
	p->shown = true;
}

void prompt_set_status(struct prompt *p, const char *text)
{
	snprintf(p->status, sizeof p->status, "%s", text);
	prompt_show(p);
}

/* ---- Key handling ------------------------------------------------------------------------ */

static void submit_line(struct prompt *p)
{
	struct buf line = p->line;
	size_t n = line.len;

	buf_init(&p->line);
	buf_u8(&line, 0);
	prompt_hide(p);
	/* Echo the line. The chat replaces it once the message is acknowledged. */
	if (n)
		printf("%s\n", (const char *)line.data);
	p->cb(p->arg, (char *)line.data, n);
	buf_release(&line);
}

static void erase_char(struct prompt *p)
{
	while (p->line.len && !is_utf8_start(p->line.data[--p->line.len]))
		;
}

static void erase_word(struct prompt *p)
{
	while (p->line.len && p->line.data[p->line.len - 1] == ' ')
		p->line.len--;
	while (p->line.len && p->line.data[p->line.len - 1] != ' ')
		p->line.len--;
}

/* Returns true if `key` is part of an escape sequence, such as an arrow key. These are ignored. */
static bool in_escape(struct prompt *p, uint8_t key)
{
	if (key == ESC) {
		p->escape = 1;
		return true;
	}
	if (!p->escape)
		return false;
	if (p->escape == 1 && (key == '[' || key == 'O'))
		p->escape = 2;
	else if (p->escape == 1 || (key >= '@' && key <= '~'))
		p->escape = 0;
	return true;
}

static void handle_eof(struct prompt *p)
{
	uv_poll_stop(&p->poll);
	prompt_hide(p);
	p->cb(p->arg, NULL, 0);
}

static void on_key(struct prompt *p, uint8_t key)
{
	if (in_escape(p, key))
		return;
	if (key == '\n' || key == '\r')
		submit_line(p);
	else if (key == BACKSPACE || key == DELETE)
		erase_char(p);
	else if (key == CTRL_U)
		p->line.len = 0;
	else if (key == CTRL_W)
		erase_word(p);
	else if (key == CTRL_D && !p->line.len)
		handle_eof(p);
	else if (key >= ' ' && p->line.len < INPUT_LINE_MAX)
		buf_u8(&p->line, key);
}

static void on_poll(uv_poll_t *poll, int status, int events)
{
	struct prompt *p = poll->data;
	uint8_t keys[4096];
	ssize_t n = status < 0 ? 0 : read(0, keys, sizeof keys), i;

	(void)events;
	if (n < 0 && (errno == EAGAIN || errno == EINTR))
		return;
	if (n <= 0) {
		handle_eof(p);
		return;
	}
	for (i = 0; i < n; i++)
		on_key(p, keys[i]);
	if (p->line.len && p->line.data[0] != '/')
		p->typing(p->arg);
	prompt_show(p);
}

/* ---- Terminal setup ---------------------------------------------------------------------- */

bool prompt_open(struct prompt *p, uv_loop_t *loop, void (*cb)(void *arg, char *line, size_t n),
		 void (*typing)(void *arg), void *arg)
{
	struct termios raw;

	memset(p, 0, sizeof *p);
	p->cb = cb;
	p->typing = typing;
	p->arg = arg;
	if (tcgetattr(0, &p->saved_termios))
		return false;
	raw = p->saved_termios;
	raw.c_lflag &= ~(tcflag_t)(ICANON | ECHO); /* Ctrl-C still raises SIGINT */
	raw.c_cc[VMIN] = 1;
	raw.c_cc[VTIME] = 0;
	if (uv_poll_init(loop, &p->poll, 0) || tcsetattr(0, TCSADRAIN, &raw))
		return false;
	setlocale(LC_CTYPE, "C.UTF-8");
	p->poll.data = p;
	p->open = true;
	uv_poll_start(&p->poll, UV_READABLE | UV_DISCONNECT, on_poll);
	prompt_show(p);
	return true;
}

void prompt_close(struct prompt *p)
{
	if (!p->open)
		return;
	prompt_hide(p);
	fflush(stdout);
	tcsetattr(0, TCSADRAIN, &p->saved_termios);
	p->open = false;
	buf_release(&p->line);
}
