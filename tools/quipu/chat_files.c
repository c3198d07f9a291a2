/* The /file and /get commands of an interactive chat. */
#include "tools/quipu/chat_files.h"
#include "base/alloc.h"

#include <stdlib.h>
#include <string.h>

#define PROGRESS_INTERVAL_MS 200

static void show_notice(struct chat_files *cf, const char *prefix, const char *subject,
			const char *suffix)
{
	char text[800];

	snprintf(text, sizeof text, "%s%s%s", prefix, subject, suffix);
	cf->notice(cf->arg, text);
}

/* ---- Sending ----------------------------------------------------------------------------- */

/* Redraws the status line, at most once per PROGRESS_INTERVAL_MS. */
static void show_progress(struct chat_files *cf, const char *action, const char *subject,
			  unsigned percent)
{
	uint64_t now = uv_now(&cf->files.app->loop);
	char text[96];

	if (now < cf->shown_ms + PROGRESS_INTERVAL_MS && percent < 100)
		return;
	cf->shown_ms = now;
	snprintf(text, sizeof text, "%u %% %s%.70s", percent, action, subject);
	cf->status(cf->arg, text);
}

static void on_upload_progress(void *arg, const char *subject, unsigned percent)
{
	show_progress(arg, "", subject, percent);
}

static void on_sent(void *arg, const struct pending_upload *s, uint64_t seq)
{
	struct chat_files *cf = arg;

	cf->status(cf->arg, "");
	cf->sent(cf->arg, s, seq);
}

static void on_notice(void *arg, const char *text)
{
	struct chat_files *cf = arg;

	cf->notice(cf->arg, text);
}

static void on_idle_timer(uv_timer_t *t)
{
	struct chat_files *cf = t->data;

	cf->idle(cf->arg);
}

/* Defers the idle callback, because a transfer counts as pending until its own callback has
 * returned. */
static void schedule_idle_callback(void *arg)
{
	struct chat_files *cf = arg;

	cf->status(cf->arg, "");
	uv_timer_start(&cf->idle_timer, on_idle_timer, 0, 0);
}

/* Sends the file at `path`, expanding a leading "~/" as a shell would. */
static void send_file(struct chat_files *cf, const char *path, bool original)
{
	const char *home = getenv("HOME");
	char *full = path[0] == '~' && path[1] == '/' && home ? xasprintf("%s%s", home, path + 1) :
								xstrdup(path);
	const char *file = full;

	files_send(&cf->files, cf->peer, NULL, span_of(NULL, 0), &file, 1,
		   original || cf->files.app->opt->original);
	free(full);
}

/* ---- Downloading ------------------------------------------------------------------------- */

static void on_download_progress(void *arg, uint64_t done, uint64_t total)
{
	struct chat_files *cf = arg;

	cf->retry_reported = false;
	show_progress(cf, "downloading ", cf->name, (unsigned)(done * 100 / total));
}

static void on_download_retry(void *arg, const char *reason)
{
	struct chat_files *cf = arg;

	if (!cf->retry_reported)
		show_notice(cf, "download interrupted (", reason, "); trying again");
	cf->retry_reported = true;
	downloader_set_token(cf->download, cf->files.app->profile.token);
}

static void on_download_done(void *arg, const char *path, const struct err *e)
{
	struct chat_files *cf = arg;
	struct buf b = BUF_INIT;
	struct downloader *download = cf->download;

	cf->status(cf->arg, "");
	plain_printable(&b, path ? path : e->msg, strlen(path ? path : e->msg), false);
	show_notice(cf, path ? "Saved as " : "cannot download the file: ", (const char *)b.data,
		    "");
	buf_release(&b);
	cf->download = NULL;
	downloader_close(download, app_on_component_closed, cf->files.app);
	schedule_idle_callback(cf);
}

static const struct attachment *select_attachment(struct chat_files *cf, const char *selector)
{
	const struct msg *m = NULL;
	const struct attachment *a;
	unsigned i;

	if (*selector) {
		cf->number = (unsigned)strtoul(selector, NULL, 10);
		return history_find_file(cf->history, cf->number, &m);
	}
	for (i = cf->history->n_files; i > 0; i--) {
		a = history_find_file(cf->history, i, &m);
		if (a && m->peer == cf->peer && !m->outgoing) {
			cf->number = i;
			return a;
		}
	}
	return NULL;
}

static void get_file(struct chat_files *cf, const char *selector)
{
	struct app *a = cf->files.app;
	const struct profile *p = &a->profile;
	const struct attachment *file = select_attachment(cf, selector);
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
		.arg = cf,
	};
	struct buf name = BUF_INIT;
	struct err e;

	if (cf->download) {
		show_notice(cf, "", cf->name, " is still downloading");
		return;
	}
	if (!file) {
		show_notice(cf, "no such attachment ", selector, "");
		return;
	}
	view_file_name(&name, file);
	snprintf(cf->name, sizeof cf->name, "%s", (const char *)name.data);
	buf_release(&name);
	if (downloader_open(&cf->download, &cfg, &e))
		show_notice(cf, "cannot download the file: ", e.msg, "");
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

bool chat_files_command(struct chat_files *cf, const char *line)
{
	const char *rest = skip_word(line, "/file"),
		   *path = rest ? skip_word(rest, "--original") : NULL;

	if (path && *path)
		send_file(cf, path, true);
	else if (rest && *rest)
		send_file(cf, rest, false);
	else if (rest)
		show_notice(cf, "usage: /file [--original] PATH", "", "");
	else if ((rest = skip_word(line, "/get")))
		get_file(cf, rest);
	else
		return false;
	return true;
}

int chat_files_open(struct chat_files *cf, struct app *a)
{
	cf->files.sent = on_sent;
	cf->files.failed = schedule_idle_callback;
	cf->files.progress = on_upload_progress;
	cf->files.notice = on_notice;
	cf->files.arg = cf;
	uv_timer_init(&a->loop, &cf->idle_timer);
	cf->idle_timer.data = cf;
	return files_open(&cf->files, a);
}

unsigned chat_files_pending(const struct chat_files *cf)
{
	return files_pending(&cf->files) + (cf->download != NULL);
}

void chat_files_close(struct chat_files *cf)
{
	if (cf->download)
		downloader_close(cf->download, app_on_component_closed, cf->files.app);
	cf->download = NULL;
	files_close(&cf->files);
}
