#include "tools/quipu/files.h"
#include "base/alloc.h"
#include "tools/quipu/sanitize.h"
#include "tools/quipu/view.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define SHOW_US 200000 /* of events for scripts */

/* For people; a chat has a place for it. */
static void say(const struct files *f, const char *text)
{
	if (f->notice)
		f->notice(f->arg, text);
	else if (!f->app->opt->quiet)
		fprintf(stderr, "quipu: %s\n", text);
}

static void say_failed(const struct files *f, const char *what, const char *why)
{
	char text[800];

	snprintf(text, sizeof text, "not sent: %s%s%s", what, *what ? ": " : "", why);
	if (f->notice && !f->app->opt->json)
		f->notice(f->arg, text);
	else
		app_fail(f->app->opt, "file", "%s", text);
	if (f->failed)
		f->failed(f->arg);
}

/* ---- what comes back ----------------------------------------------------- */

static void name_it(struct files *f, const char *doing, const struct shipment *s, unsigned i)
{
	struct buf name = BUF_INIT;

	view_file_name(&name, &s->file[i < s->n ? i : 0].a);
	snprintf(f->what, sizeof f->what, "%s%s", doing, (const char *)name.data);
	buf_release(&name);
}

static void show(struct files *f, const struct ship_event *ev)
{
	const struct options *o = f->app->opt;
	bool sealing = ev->type == SHIP_SEALING;
	uint64_t now = clock_us(&clock_real);
	char before[sizeof f->what];

	memcpy(before, f->what, sizeof before);
	name_it(f, sealing ? "sealing " : "sending ", ev->shipment, sealing ? 0 : ev->file);
	if (f->progress) {
		f->progress(f->arg, f->what,
			    (unsigned)(ev->total ? ev->done * 100 / ev->total : 100));
	} else if (o->json && (now - f->shown_us > SHOW_US || ev->done == ev->total)) {
		f->shown_us = now;
		view_print_json(stdout, json_pack("{s:s,s:s,s:I,s:I}", "event", "progress", "what",
						  f->what, "done", (json_int_t)ev->done, "total",
						  (json_int_t)ev->total));
	} else if (!o->json) {
		if (strcmp(before, f->what)) {
			progress_end(&f->bar);
			progress_begin(&f->bar, f->what, ev->total, o->quiet);
		}
		/* It goes back where a connection was lost. */
		f->bar.done = ev->done;
		f->bar.total = ev->total;
		progress_add(&f->bar, 0, false);
	}
}

static void on_event(void *arg, const struct ship_event *ev)
{
	struct files *f = arg;
	char text[400];

	switch (ev->type) {
	case SHIP_SEALING:
	case SHIP_UPLOAD:
		show(f, ev);
		f->told &= ev->type == SHIP_SEALING;
		break;
	case SHIP_KEPT: /* a script may take the files away now */
		if (f->app->opt->json)
			view_print_json(stdout, json_pack("{s:s,s:I}", "event", "kept", "files",
							  (json_int_t)ev->shipment->n));
		break;
	case SHIP_WAITS:
		snprintf(text, sizeof text,
			 "the server does not take the file now (%s); trying "
			 "again",
			 ev->why);
		if (!f->told && !f->app->told_offline)
			say(f, text);
		f->told = true;
		break;
	case SHIP_SENT:
		progress_end(&f->bar);
		f->bar.shown = false;
		f->what[0] = 0;
		if (f->sent)
			f->sent(f->arg, ev->shipment, ev->seq);
		app_kick(f->app);
		break;
	case SHIP_FAILED:
		progress_end(&f->bar);
		f->bar.shown = false;
		name_it(f, "", ev->shipment, ev->file);
		say_failed(f, f->what, app_problem(ev->why));
		f->what[0] = 0;
		break;
	}
}

/* ---- what goes out ------------------------------------------------------- */

/* The end of the path, as far as a message can say it. */
static struct span name_of(const char *path, char out[ATTACHMENT_NAME_MAX + 1])
{
	const char *slash = strrchr(path, '/'), *name = slash ? slash + 1 : path;
	size_t n = strlen(name), i;
	struct attachment a = { .type = span_text("a/b") };

	if (n > ATTACHMENT_NAME_MAX)
		n = ATTACHMENT_NAME_MAX;
	memcpy(out, name, n);
	out[n] = 0;
	a.name = span_of(out, n);
	/* File systems do not care for UTF-8; messages do. */
	for (i = 0; attachment_check(&a, NULL) && i < n; i++)
		if ((uint8_t)out[i] >= 0x80 || (uint8_t)out[i] < 0x20 || out[i] == 0x7f)
			out[i] = '_';
	return a.name;
}

/* ---- without the place and the time --------------------------------------------------- */

/* A message whose pictures and films are cleaned, one after the other. */
struct batch {
	struct files *files;
	uint64_t to;
	bool named;
	uint8_t mid[16];
	struct buf text;
	unsigned n, at;
	struct ship_source src[CONTENT_ATTACHMENTS_MAX];
	struct source own[CONTENT_ATTACHMENTS_MAX];
	struct cleaner cleaner;
	bool original;
	bool asked; /* the cleaner's done() will come */
	struct batch *next;
};

static int send_batch(struct batch *b, struct err *e);

static void free_batch(struct batch *b)
{
	struct batch **at = &b->files->batches;
	unsigned i;

	while (*at && *at != b)
		at = &(*at)->next;
	if (*at)
		*at = b->next;
	for (i = 0; i < b->n; i++) {
		if (b->src[i].fd >= 0)
			close(b->src[i].fd);
		free(b->own[i].path);
	}
	buf_release(&b->text);
	free(b);
}

static void on_notice(struct cleaner *c, const char *text)
{
	const struct batch *b = c->arg;

	say(b->files, text);
}

static int refuse(const struct batch *b, struct err *e)
{
	char why[sizeof e->msg];

	memcpy(why, e->msg, sizeof why);
	return err_set(e, e->code,
		       "%.100s: %.180s; --original sends it as it is, with whatever "
		       "it says of place and time",
		       b->own[b->at].name, why);
}

static void on_clean(struct cleaner *c, int status, const struct err *e)
{
	struct batch *b = c->arg;
	struct files *f = b->files;
	struct err why = *e;

	b->asked = false;
	if (status) {
		refuse(b, &why);
		free_batch(b);
		say_failed(f, "", why.msg);
		return;
	}
	b->at++;
	if (send_batch(b, &why))
		say_failed(f, "", why.msg);
}

/* CLEANER_ASKED: its done() will come. */
static int clean(struct batch *b, struct err *e)
{
	struct files *f = b->files;
	int rv;

	if (b->original)
		return 0;
	if (!f->children)
		f->children = children_open(&f->app->loop, PICTURE_AT_ONCE);
	b->cleaner = (struct cleaner){ .children = f->children,
				       .folder = f->folder,
				       .src = &b->src[b->at],
				       .own = &b->own[b->at],
				       .done = on_clean,
				       .notice = on_notice,
				       .arg = b };
	rv = cleaner_start(&b->cleaner, e);
	b->asked = rv == CLEANER_ASKED;
	return rv < 0 ? refuse(b, e) : rv;
}

/* ---- a message ----------------------------------------------------------------------------- */

static int open_one(struct ship_source *src, struct source *own, const char *path, struct err *e)
{
	struct stat st;

	src->fd = open(path, O_RDONLY | O_CLOEXEC);
	if (src->fd < 0 || fstat(src->fd, &st))
		return err_errno(e, errno, "%s", path);
	if (!S_ISREG(st.st_mode) && !S_ISFIFO(st.st_mode))
		return err_set(e, ERR_INVALID, "%s: not a file", path);
	own->path = realpath(path, NULL);
	if (!own->path)
		own->path = xstrdup(path);
	src->path = own->path;
	src->size = (uint64_t)st.st_size;
	src->mtime_ns = (uint64_t)st.st_mtim.tv_sec * 1000000000 + (uint64_t)st.st_mtim.tv_nsec;
	src->about.name = name_of(path, own->name);
	src->about.type = span_text(source_type(own->name));
	return 0;
}

/* Cleaned first; then the batch is handed over.  It is gone then, and on failure. */
static int send_batch(struct batch *b, struct err *e)
{
	unsigned i;
	uint64_t id;
	int rv;

	for (; b->at < b->n; b->at++) {
		rv = clean(b, e);
		if (rv < 0)
			free_batch(b);
		if (rv)
			return rv < 0 ? rv : 0;
	}
	rv = ship_send(b->files->app->ship, b->to, b->named ? b->mid : NULL,
		       span_of(b->text.data, b->text.len), b->src, b->n, &id, e);
	for (i = 0; i < b->n; i++)
		b->src[i].fd = -1;
	free_batch(b);
	return rv;
}

int files_send(struct files *f, uint64_t to, const uint8_t *mid, struct span text,
	       const char *const *paths, unsigned n, bool original)
{
	struct batch *b = xcalloc(1, sizeof *b);
	struct err e;
	int rv = 0;

	b->files = f;
	b->next = f->batches;
	f->batches = b;
	b->to = to;
	b->named = mid;
	b->original = original;
	if (mid)
		memcpy(b->mid, mid, sizeof b->mid);
	buf_put(&b->text, text.p, text.n);
	for (; b->n < n && !rv; b->n++)
		rv = open_one(&b->src[b->n], &b->own[b->n], paths[b->n], &e);
	if (rv || ship_find(f->app->ship, to, mid, text, b->src, n))
		free_batch(b);
	else
		rv = send_batch(b, &e);
	return rv ? app_fail(f->app->opt, "file", "%s", e.msg) : APP_OK;
}

static unsigned batches(const struct files *f)
{
	const struct batch *b;
	unsigned n = 0;

	for (b = f->batches; b; b = b->next)
		n++;
	return n;
}

unsigned files_waiting(const struct files *f)
{
	return f->app && f->app->ship ? ship_waiting(f->app->ship) + batches(f) : 0;
}

unsigned files_unsealed(const struct files *f)
{
	return f->app && f->app->ship ? ship_unsealed(f->app->ship) + batches(f) : 0;
}

/* ---- life ---------------------------------------------------------------- */

int files_open(struct files *f, struct app *a)
{
	const struct profile *p = &a->profile;
	char *folder = xasprintf("%s/sending", p->home);
	struct ship_config cfg = {
		.loop = &a->loop,
		.crypt = a->crypt,
		.gateways = p->gateways,
		.n_gateways = p->n_gateways,
		.ca = p->ca,
		.token = p->token,
		.folder = folder,
		.event = on_event,
		.arg = f,
	};
	struct err e;
	int rv;

	f->app = a;
	rv = ship_open(&a->ship, &cfg, &e);
	if (rv) {
		free(folder);
		return app_fail(a->opt, "file", "%s", e.msg);
	}
	f->folder = folder;
	a->open++;
	return APP_OK;
}

void files_close(struct files *f)
{
	struct ship *ship = f->app ? f->app->ship : NULL;
	struct batch *b, *next;

	if (!ship)
		return;
	progress_end(&f->bar);
	for (b = f->batches; b; b = next) {
		next = b->next;
		if (b->asked)
			cleaner_cancel(&b->cleaner);
		free_batch(b);
	}
	if (f->children)
		children_close(f->children);
	free(f->folder);
	f->app->ship = NULL;
	ship_close(ship, app_closed, f->app);
}
