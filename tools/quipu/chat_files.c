#include "tools/quipu/chat_files.h"
#include "base/alloc.h"

#include <stdlib.h>
#include <string.h>

#define SHOW_MS 200

static void say(struct exchange *x, const char *before, const char *what, const char *after)
{
	char text[800];

	snprintf(text, sizeof text, "%s%s%s", before, what, after);
	x->notice(x->arg, text);
}

/* ---- sending ------------------------------------------------------------- */

/* The line is drawn anew each time: not more often than one can read it. */
static void show(struct exchange *x, const char *doing, const char *what, unsigned percent)
{
	uint64_t now = uv_now(&x->files.app->loop);
	char text[96];

	if (now < x->shown_ms + SHOW_MS && percent < 100)
		return;
	x->shown_ms = now;
	snprintf(text, sizeof text, "%u %% %s%.70s", percent, doing, what);
	x->status(x->arg, text);
}

static void on_sending(void *arg, const char *what, unsigned percent)
{
	show(arg, "", what, percent);
}

static void on_sent(void *arg, const struct shipment *s, uint64_t seq)
{
	struct exchange *x = arg;

	x->status(x->arg, "");
	x->sent(x->arg, s, seq);
}

static void on_notice(void *arg, const char *text)
{
	struct exchange *x = arg;

	x->notice(x->arg, text);
}

static void on_later(uv_timer_t *t)
{
	struct exchange *x = t->data;

	x->idle(x->arg);
}

/* Who is done is counted until the call is over. */
static void look_later(void *arg)
{
	struct exchange *x = arg;

	x->status(x->arg, "");
	uv_timer_start(&x->later, on_later, 0, 0);
}

/* "~" as a shell has it, who is not there. */
static void send_file(struct exchange *x, const char *path, bool original)
{
	const char *home = getenv("HOME");
	char *full = path[0] == '~' && path[1] == '/' && home ? xasprintf("%s%s", home, path + 1) :
								xstrdup(path);
	const char *one = full;

	files_send(&x->files, x->peer, NULL, span_of(NULL, 0), &one, 1,
		   original || x->files.app->opt->original);
	free(full);
}

/* ---- fetching ------------------------------------------------------------ */

static void on_progress(void *arg, uint64_t done, uint64_t total)
{
	struct exchange *x = arg;

	x->told = false;
	show(x, "fetching ", x->name, (unsigned)(done * 100 / total));
}

static void on_waits(void *arg, const char *why)
{
	struct exchange *x = arg;

	if (!x->told)
		say(x, "no answer that helps (", why, "); trying again");
	x->told = true;
	land_token(x->land, x->files.app->profile.token);
}

static void on_done(void *arg, const char *path, const struct err *e)
{
	struct exchange *x = arg;
	struct buf b = BUF_INIT;
	struct land *land = x->land;

	x->status(x->arg, "");
	plain_printable(&b, path ? path : e->msg, strlen(path ? path : e->msg), false);
	say(x, path ? "saved as " : "not fetched: ", (const char *)b.data, "");
	buf_release(&b);
	x->land = NULL;
	land_close(land, app_closed, x->files.app);
	look_later(x);
}

static const struct attachment *choose(struct exchange *x, const char *which)
{
	const struct msg *m = NULL;
	const struct attachment *a;
	unsigned i;

	if (*which) {
		x->number = (unsigned)strtoul(which, NULL, 10);
		return book_file(x->book, x->number, &m);
	}
	for (i = x->book->files; i > 0; i--) {
		a = book_file(x->book, i, &m);
		if (a && m->peer == x->peer && !m->mine) {
			x->number = i;
			return a;
		}
	}
	return NULL;
}

static void get_file(struct exchange *x, const char *which)
{
	struct app *a = x->files.app;
	const struct profile *p = &a->profile;
	const struct attachment *file = choose(x, which);
	struct land_config cfg = {
		.loop = &a->loop,
		.gateways = p->gateways,
		.n_gateways = p->n_gateways,
		.ca = p->ca,
		.token = p->token,
		.dir = ".",
		.file = file,
		.progress = on_progress,
		.waits = on_waits,
		.done = on_done,
		.arg = x,
	};
	struct buf name = BUF_INIT;
	struct err e;

	if (x->land) {
		say(x, "", x->name, " is still being fetched");
		return;
	}
	if (!file) {
		say(x, "there is no file ", which, "");
		return;
	}
	view_file_name(&name, file);
	snprintf(x->name, sizeof x->name, "%s", (const char *)name.data);
	buf_release(&name);
	if (land_open(&x->land, &cfg, &e))
		say(x, "not fetched: ", e.msg, "");
	else
		a->open++;
}

/* ---- the commands -------------------------------------------------------- */

/* What follows the word; NULL: it is another one. */
static const char *after(const char *line, const char *word)
{
	size_t n = strlen(word);

	if (strncmp(line, word, n) || (line[n] && line[n] != ' '))
		return NULL;
	return line + n + strspn(line + n, " ");
}

bool exchange_command(struct exchange *x, const char *line)
{
	const char *rest = after(line, "/file"), *path = rest ? after(rest, "--original") : NULL;

	if (path && *path)
		send_file(x, path, true);
	else if (rest && *rest)
		send_file(x, rest, false);
	else if (rest)
		say(x, "/file PATH: which one?", "", "");
	else if ((rest = after(line, "/get")))
		get_file(x, rest);
	else
		return false;
	return true;
}

int exchange_open(struct exchange *x, struct app *a)
{
	x->files.sent = on_sent;
	x->files.failed = look_later;
	x->files.progress = on_sending;
	x->files.notice = on_notice;
	x->files.arg = x;
	uv_timer_init(&a->loop, &x->later);
	x->later.data = x;
	return files_open(&x->files, a);
}

unsigned exchange_waiting(const struct exchange *x)
{
	return files_waiting(&x->files) + (x->land != NULL);
}

void exchange_close(struct exchange *x)
{
	if (x->land)
		land_close(x->land, app_closed, x->files.app);
	x->land = NULL;
	files_close(&x->files);
}
