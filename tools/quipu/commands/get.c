/* `quipu get`: lists and downloads attachments.
 *
 * Listing works offline. An attachment is selected by its number in the list, or by the object
 * ID that --json prints. The command works while another process has the device store locked. */
#include "base/alloc.h"
#include "client/uv/download.h"
#include "tools/lib/progress.h"
#include "tools/lib/table.h"
#include "tools/quipu/view.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

struct get_command {
	struct app app;
	struct progress bar;
	struct buf name;
	uv_timer_t deadline;
	uv_signal_t sigint, sigterm;
	unsigned number;
	const struct attachment *file;
	bool done, retry_reported, stopped;
	int status;
};

static void list_attachments(const struct app *a, const struct history *history, uint64_t peer)
{
	struct buf name = BUF_INIT;
	const struct msg *m;
	struct table t;
	unsigned i;

	if (!a->opt->json)
		table_init(&t, "number when from name size type");
	for (i = 1; i <= history->n_files; i++) {
		const struct attachment *f = history_find_file(history, i, &m);
		char at[24], size[16];

		if (!f || (peer && m->peer != peer))
			continue;
		if (a->opt->json) {
			if (i == m->file_no)
				view_json(stdout, &a->profile, "message", m);
			continue;
		}
		view_time(at, m->time_ms);
		view_size(size, f->len);
		buf_clear(&name);
		view_file_name(&name, f);
		table_cell(&t, "%u", i);
		table_cell(&t, "%s", at);
		table_cell(&t, "%s",
			   m->outgoing ? "me" : profile_display_name(&a->profile, m->from));
		table_cell(&t, "%s", (const char *)name.data);
		table_cell(&t, "%s", size);
		buf_clear(&name);
		plain_printable(&name, f->type.p, f->type.n, false);
		table_cell(&t, "%s", (const char *)name.data);
	}
	if (!a->opt->json)
		table_print(&t, stdout);
	buf_release(&name);
}

/* ---- Downloading ------------------------------------------------------------------------- */

static void on_progress(void *arg, uint64_t done, uint64_t total)
{
	struct get_command *g = arg;

	g->retry_reported = false;
	g->bar.total = total;
	if (g->bar.done > done)
		g->bar.done = done; /* the download has restarted */
	progress_add(&g->bar, done - g->bar.done, false);
}

static void on_retry(void *arg, const char *reason)
{
	struct get_command *g = arg;

	if (!g->retry_reported && !g->app.opt->quiet)
		fprintf(stderr, "quipu: download interrupted (%s); trying again\n", reason);
	g->retry_reported = true;
}

static void on_done(void *arg, const char *path, const struct err *e)
{
	struct get_command *g = arg;
	const struct options *o = g->app.opt;

	progress_end(&g->bar);
	g->done = true;
	if (!path)
		g->status = app_fail(o, e->code == ERR_NOT_FOUND ? "gone" : "file",
				     "cannot download file %u (%s): %s", g->number,
				     (const char *)g->name.data, e->msg);
	else if (o->json)
		view_print_json(stdout, json_pack("{s:s,s:I,s:s,s:I}", "event", "file", "number",
						  (json_int_t)g->number, "path", path, "size",
						  (json_int_t)g->file->len));
	else if (!o->quiet)
		printf("%s\n", path);
}

static void on_deadline(uv_timer_t *t)
{
	struct get_command *g = t->data;

	g->stopped = true;
	g->status = APP_TIMEOUT;
}

static void on_signal(uv_signal_t *s, int number)
{
	struct get_command *g = s->data;

	(void)number;
	g->stopped = true;
	g->status = APP_TIMEOUT;
}

static int download_file(struct get_command *g)
{
	const struct options *o = g->app.opt;
	const struct profile *p = &g->app.profile;
	struct downloader_config cfg = {
		.loop = &g->app.loop,
		.gateways = p->gateways,
		.n_gateways = p->n_gateways,
		.ca = p->ca,
		.token = p->token,
		.dir = o->output ? o->output : ".",
		.file = g->file,
		.progress = on_progress,
		.retrying = on_retry,
		.done = on_done,
		.arg = g,
	};
	struct downloader *download;
	struct err e;

	/* Create the last path component only. The download reports an unusable directory. */
	mkdir(cfg.dir, 0777);
	buf_clear(&g->name);
	view_file_name(&g->name, g->file);
	progress_begin(&g->bar, (const char *)g->name.data, g->file->len, o->quiet || o->json);
	g->done = false;
	if (downloader_open(&download, &cfg, &e))
		return app_fail(o, "tls", "%s", e.msg);
	while (!g->done && !g->stopped)
		uv_run(&g->app.loop, UV_RUN_ONCE);
	downloader_close(download, NULL, NULL);
	if (g->stopped && !g->done && !o->quiet) {
		progress_end(&g->bar);
		fprintf(stderr, "quipu: download incomplete; run the same command to resume\n");
	}
	return g->status;
}

static void close_handle(uv_handle_t *h, void *arg)
{
	(void)arg;
	if (!uv_is_closing(h))
		uv_close(h, NULL);
}

static bool is_number(const char *s)
{
	return *s && strspn(s, "0123456789") == strlen(s) && strlen(s) < 9;
}

static bool is_object_id(const char *s)
{
	return strlen(s) == 32 && strspn(s, "0123456789abcdef") == 32;
}

static const struct attachment *select_attachment(struct get_command *g,
						  const struct history *history,
						  const char *selector)
{
	const struct attachment *f;
	const struct msg *m;
	char object[33];
	unsigned i;

	if (is_number(selector)) {
		g->number = (unsigned)strtoul(selector, NULL, 10);
		return history_find_file(history, g->number, &m);
	}
	for (i = 1; i <= history->n_files; i++) {
		f = history_find_file(history, i, &m);
		if (!f)
			continue;
		view_mid(object, f->object);
		g->number = i;
		if (strcmp(object, selector) == 0)
			return f;
	}
	return NULL;
}

static int download_all(struct get_command *g, const struct history *history, int argc, char **argv)
{
	const struct options *o = g->app.opt;
	struct err e;
	int i, rv;

	uv_loop_init(&g->app.loop);
	uv_timer_init(&g->app.loop, &g->deadline);
	uv_signal_init(&g->app.loop, &g->sigint);
	uv_signal_init(&g->app.loop, &g->sigterm);
	g->deadline.data = g->sigint.data = g->sigterm.data = g;
	uv_signal_start(&g->sigint, on_signal, SIGINT);
	uv_signal_start(&g->sigterm, on_signal, SIGTERM);
	if (o->timeout_s >= 0)
		uv_timer_start(&g->deadline, on_deadline, (uint64_t)(o->timeout_s * 1000), 0);
	for (i = 1; i < argc && !g->stopped; i++) {
		g->file = select_attachment(g, history, argv[i]);
		if (!g->file)
			rv = app_fail(o, "not-found",
				      "no such attachment %s; run `quipu get` to list "
				      "attachments",
				      argv[i]);
		else if (app_ensure_fresh_token(&g->app, &e))
			rv = app_fail(o, "token", "cannot renew the access token: %s", e.msg);
		else
			rv = download_file(g);
		g->status = g->status ? g->status : rv;
	}
	uv_walk(&g->app.loop, close_handle, NULL);
	uv_run(&g->app.loop, UV_RUN_DEFAULT);
	uv_loop_close(&g->app.loop);
	return g->status;
}

int cmd_get(const struct options *o, int argc, char **argv)
{
	struct get_command g = { 0 };
	uint64_t peer = 0;
	struct history history;
	struct err e;
	int rv, i;

	for (i = 1; i < argc; i++)
		if (!is_number(argv[i]) && !is_object_id(argv[i]) && argc > 2)
			return cli_usage_error("usage: quipu get [CHAT | NUMBER...]");
	rv = history_open(&g.app, o, &history);
	if (rv)
		return rv;
	if (argc == 2 && !is_number(argv[1]) && !is_object_id(argv[1]) &&
	    profile_resolve_contact(&g.app.profile, argv[1], &peer, &e))
		rv = app_fail(o, "not-found", "%s", e.msg);
	else if (argc == 1 || peer)
		list_attachments(&g.app, &history, peer);
	else
		rv = download_all(&g, &history, argc, argv);
	buf_release(&g.name);
	history_release(&history);
	app_release(&g.app);
	return rv;
}
