/* No line is longer than the window: of a longer text its end is shown.  So one carriage
 * return and an erase are all that it takes to draw it anew.  Widths are those of the C
 * library (CJK and emoji take two columns). */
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

static bool begins(uint8_t byte)
{
	return (byte & 0xc0) != 0x80;
}

static unsigned width(const uint8_t *p, size_t n)
{
	wchar_t wc = 0;
	mbstate_t st = { 0 };
	int w;

	if (mbrtowc(&wc, (const char *)p, n, &st) > n)
		return 1;
	w = wcwidth(wc);
	return w < 0 ? 0 : (unsigned)w;
}

static unsigned columns(void)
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
	unsigned room = columns(), used;

	if (!p->open)
		return;
	prompt_hide(p);
	used = (unsigned)strlen(p->status) + 3; /* names are ASCII */
	if (used < room / 2)
		printf("%s%s> ", p->status, *p->status ? " " : "");
	else
		used = 1;
	/* From the end back, as far as there is room. */
	while (next) {
		size_t end = next;

		do
			next--;
		while (next && !begins(p->line.data[next]));
		used += width(p->line.data + next, end - next);
		if (used >= room)
			break;
		at = next;
	}
	fwrite(p->line.data ? p->line.data + at : (const uint8_t *)"", 1, p->line.len - at, stdout);
	fflush(stdout);
	p->shown = true;
}

void prompt_status(struct prompt *p, const char *text)
{
	snprintf(p->status, sizeof p->status, "%s", text);
	prompt_show(p);
}

/* ---- keys ----------------------------------------------------------------- */

static void enter(struct prompt *p)
{
	struct buf line = p->line;
	size_t n = line.len;

	buf_init(&p->line);
	buf_u8(&line, 0);
	prompt_hide(p);
	/* It stands there until its message does. */
	if (n)
		printf("%s\n", (const char *)line.data);
	p->cb(p->arg, (char *)line.data, n);
	buf_release(&line);
}

static void erase(struct prompt *p)
{
	while (p->line.len && !begins(p->line.data[--p->line.len]))
		;
}

static void erase_word(struct prompt *p)
{
	while (p->line.len && p->line.data[p->line.len - 1] == ' ')
		p->line.len--;
	while (p->line.len && p->line.data[p->line.len - 1] != ' ')
		p->line.len--;
}

/* ESC [ ... letter, ESC O letter, ESC letter: arrows and the like do nothing. */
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

static void end(struct prompt *p)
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
		enter(p);
	else if (key == BACKSPACE || key == DELETE)
		erase(p);
	else if (key == CTRL_U)
		p->line.len = 0;
	else if (key == CTRL_W)
		erase_word(p);
	else if (key == CTRL_D && !p->line.len)
		end(p);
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
		end(p);
		return;
	}
	for (i = 0; i < n; i++)
		on_key(p, keys[i]);
	if (p->line.len && p->line.data[0] != '/')
		p->typing(p->arg);
	prompt_show(p);
}

/* ---- the terminal --------------------------------------------------------- */

bool prompt_open(struct prompt *p, uv_loop_t *loop, void (*cb)(void *arg, char *line, size_t n),
		 void (*typing)(void *arg), void *arg)
{
	struct termios raw;

	memset(p, 0, sizeof *p);
	p->cb = cb;
	p->typing = typing;
	p->arg = arg;
	if (tcgetattr(0, &p->before))
		return false;
	raw = p->before;
	raw.c_lflag &= ~(tcflag_t)(ICANON | ECHO); /* Ctrl-C stays a signal */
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
	tcsetattr(0, TCSADRAIN, &p->before);
	p->open = false;
	buf_release(&p->line);
}
