/* The /file and /get commands of an interactive chat. */
#include "tools/quipu/chat_files.h"
#include "base/alloc.h"

#include <stdlib.h>
#include <string.h>

#define PROGRESS_INTERVAL_MS 200

static void show_notice(struct chat_files *x, const char *prefix, const char *subject,
			const char *suffix)
{
	char text[800];

	snprintf(text, sizeof text, "%s%s%s", prefix, subject, suffix);
	x->notice(x->arg, text);
}

/* ---- Sending ----------------------------------------------------------------------------- */

/* Redraws the status line, at most once per PROGRESS_INTERVAL_MS. */
static void show_progress(struct chat_files *x, const char *action, const char *subject,
			  unsigned percent)
{
	uint64_t now = uv_now(&x->files.app->loop);
	char text[96];

	if (now < x->shown_ms + PROGRESS_INTERVAL_MS && percent < 100)
		return;
	x->shown_ms = now;
	snprintf(text, sizeof text, "%u %% %s%.70s", percent, action, subject);
	x->status(x->arg, text);
}

static void on_upload_progress(void *arg, const char *subject, unsigned percent)
{
	show_progress(arg, "", subject, percent);
}

static void on_sent(void *arg, const struct pending_upload *s, uint64_t seq)
{
	struct chat_files *x = arg;

	x->status(x->arg, "");
	x->sent(x->arg, s, seq);
}

static void on_notice(void *arg, const char *text)
{
	struct chat_files *x = arg;

	x->notice(x->arg, text);
}

static void on_idle_timer(uv_timer_t *t)
{
	struct chat_files *x = t->data;

	x->idle(x->arg);
}

/* Defers the idle callback, because a transfer counts as pending until its own callback has
 * returned. */
static void schedule_idle_callback(void *arg)
{
	struct chat_files *x = arg;

	x->status(x->arg, "");
	uv_timer_start(&x->idle_timer, on_idle_timer, 0, 0);
}

/* Sends the file at `path`, expanding a leading "~/" as a shell would. */
static void send_file(struct chat_files *x, const char *path, bool original)
{
	const char *home = getenv("HOME");
	char *full = path[0] == '~' && path[1] == '/' && home ? xasprintf("%s%s", home, path + 1) :
								xstrdup(path);
	const char *file = full;

	files_send(&x->files, x->peer, NULL, span_of(NULL, 0), &file, 1,
		   original || x->files.app->opt->original);
	free(full);
}

/* ---- Downloading ------------------------------------------------------------------------- */

static void on_download_progress(void *arg, uint64_t done, uint64_t total)
{
	struct chat_files *x = arg;

	x->retry_reported = false;
	show_progress(x, "downloading ", x->name, (unsigned)(done * 100 / total));
}

static void on_download_retry(void *arg, const char *reason)
{
	struct chat_files *x = arg;

	if (!x->retry_reported)
		show_notice(x, "download interrupted (", reason, "); trying again");
	x->retry_reported = true;
	downloader_set_token(x->download, x->files.app->profile.token);
}

static void on_download_done(void *arg, const char *path, const struct err *e)
{
	struct chat_files *x = arg;
	struct buf b = BUF_INIT;
	struct downloader *download = x->download;

	x->status(x->arg, "");
	plain_printable(&b, path ? path : e->msg, strlen(path ? path : e->msg), false);
	show_notice(x, path ? "Saved as " : "cannot download the file: ", (const char *)b.data, "");
	buf_release(&b);
	x->download = NULL;
	downloader_close(download, app_on_component_closed, x->files.app);
	schedule_idle_callback(x);
}

static const struct attachment *select_attachment(struct chat_files *x, const char *selector)
{
	const struct msg *m = NULL;
	const struct attachment *a;
	unsigned i;

	if (*selector) {
		x->number = (unsigned)strtoul(selector, NULL, 10);
		return history_find_file(x->history, x->number, &m);
	}
	for (i = x->history->n_files; i > 0; i--) {
		a = history_find_file(x->history, i, &m);
		if (a && m->peer == x->peer && !m->outgoing) {
			x->number = i;
			return a;
		}
	}
	return NULL;
}

static void get_file(struct chat_files *x, const char *selector)
{
	struct app *a = x->files.app;
	const struct profile *p = &a->profile;
	const struct attachment *file = select_attachment(x, selector);
	struct downloader_config cfg = {
		.loop = &a->loop,
		.gateways = p->gateways,
		.n_gateways = p->n_gateways,
		.ca = p->ca,
		.token = p->token,
		.dir = ".",
		.file = file,
		.progress = on_download_progress,
		.retrying = on_download_retry,
		.done = on_download_done,
		.arg = x,
	};
	struct buf name = BUF_INIT;
	struct err e;

	if (x->download) {
		show_notice(x, "", x->name, " is still downloading");
		return;
	}
	if (!file) {
		show_notice(x, "no such attachment ", selector, "");
		return;
	}
	view_file_name(&name, file);
	snprintf(x->name, sizeof x->name, "%s", (const char *)name.data);
	buf_release(&name);
	if (downloader_open(&x->download, &cfg, &e))
		show_notice(x, "cannot download the file: ", e.msg, "");
	else
		a->open_components++;
}

/* ---- Command parsing --------------------------------------------------------------------- */

/* Returns the text after `word` if `line` starts with that word, and otherwise NULL. */
static const char *skip_word(const char *line, const char *word)
{
	size_t n = strlen(word);

	if (strncmp(line, word, n) || (line[n] && line[n] != ' '))
		return NULL;
	return line + n + strspn(line + n, " ");
}

bool chat_files_command(struct chat_files *x, const char *line)
{
	const char *rest = skip_word(line, "/file"),
		   *path = rest ? skip_word(rest, "--original") : NULL;

	if (path && *path)
		send_file(x, path, true);
	else if (rest && *rest)
		send_file(x, rest, false);
	else if (rest)
		show_notice(x, "usage: /file [--original] PATH", "", "");
	else if ((rest = skip_word(line, "/get")))
		get_file(x, rest);
	else
		return false;
	return true;
}

int chat_files_open(struct chat_files *x, struct app *a)
{
	x->files.sent = on_sent;
	x->files.failed = schedule_idle_callback;
	x->files.progress = on_upload_progress;
	x->files.notice = on_notice;
	x->files.arg = x;
	uv_timer_init(&a->loop, &x->idle_timer);
	x->idle_timer.data = x;
	return files_open(&x->files, a);
}

unsigned chat_files_pending(const struct chat_files *x)
{
	return files_pending(&x->files) + (x->download != NULL);
}

void chat_files_close(struct chat_files *x)
{
	if (x->download)
		downloader_close(x->download, app_on_component_closed, x->files.app);
	x->download = NULL;
	files_close(&x->files);
}
