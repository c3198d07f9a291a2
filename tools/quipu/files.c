/* Prepares attachments for upload and reports the uploader's progress. */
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

#define PROGRESS_INTERVAL_US 200000 /* between JSON progress events */

static void show_notice(const struct files *f, const char *text)
{
	if (f->notice)
		f->notice(f->arg, text);
	else if (!f->app->opt->quiet)
		fprintf(stderr, "quipu: %s\n", text);
}

static void report_failure(const struct files *f, const char *name, const char *cause)
{
	char text[800];

	snprintf(text, sizeof text, "not sent: %s%s%s", name, *name ? ": " : "", cause);
	if (f->notice && !f->app->opt->json)
		f->notice(f->arg, text);
	else
		app_fail(f->app->opt, "file", "%s", text);
	if (f->failed)
		f->failed(f->arg);
}

/* ---- Upload events ----------------------------------------------------------------------- */

static void set_label(struct files *f, const char *action, const struct pending_upload *s,
		      unsigned i)
{
	struct buf name = BUF_INIT;

	view_file_name(&name, &s->file[i < s->n ? i : 0].attachment);
	snprintf(f->label, sizeof f->label, "%s%s", action, (const char *)name.data);
	buf_release(&name);
}

static void show_progress(struct files *f, const struct uploader_event *ev)
{
	const struct options *o = f->app->opt;
	bool encrypting = ev->type == UPLOADER_EV_ENCRYPTING;
	uint64_t now = clock_us(&clock_real);
	char previous[sizeof f->label];

	memcpy(previous, f->label, sizeof previous);
	set_label(f, encrypting ? "encrypting " : "sending ", ev->upload,
		  encrypting ? 0 : ev->file);
	if (f->progress) {
		f->progress(f->arg, f->label,
			    (unsigned)(ev->total ? ev->done * 100 / ev->total : 100));
	} else if (o->json && (now - f->shown_us > PROGRESS_INTERVAL_US || ev->done == ev->total)) {
		f->shown_us = now;
		view_print_json(stdout, json_pack("{s:s,s:s,s:I,s:I}", "event", "progress", "what",
						  f->label, "done", (json_int_t)ev->done, "total",
						  (json_int_t)ev->total));
	} else if (!o->json) {
		if (strcmp(previous, f->label)) {
			progress_end(&f->bar);
			progress_begin(&f->bar, f->label, ev->total, o->quiet);
		}
		/* Progress can move backwards after a lost connection. */
		f->bar.done = ev->done;
		f->bar.total = ev->total;
		progress_add(&f->bar, 0, false);
	}
}

static void on_event(void *arg, const struct uploader_event *ev)
{
	struct files *f = arg;
	char text[400];

	switch (ev->type) {
	case UPLOADER_EV_ENCRYPTING:
	case UPLOADER_EV_PROGRESS:
		show_progress(f, ev);
		f->retry_reported &= ev->type == UPLOADER_EV_ENCRYPTING;
		break;
	case UPLOADER_EV_STAGED: /* a script may now delete the source files */
		if (f->app->opt->json)
			view_print_json(stdout, json_pack("{s:s,s:I}", "event", "kept", "files",
							  (json_int_t)ev->upload->n));
		break;
	case UPLOADER_EV_RETRYING:
		snprintf(text, sizeof text, "upload interrupted (%s); trying again", ev->reason);
		if (!f->retry_reported && !f->app->offline_reported)
			show_notice(f, text);
		f->retry_reported = true;
		break;
	case UPLOADER_EV_SENT:
		progress_end(&f->bar);
		f->bar.shown = false;
		f->label[0] = 0;
		if (f->sent)
			f->sent(f->arg, ev->upload, ev->seq);
		app_kick(f->app);
		break;
	case UPLOADER_EV_FAILED:
		progress_end(&f->bar);
		f->bar.shown = false;
		set_label(f, "", ev->upload, ev->file);
		report_failure(f, f->label, app_explain_problem(ev->reason));
		f->label[0] = 0;
		break;
	}
}

/* ---- File names -------------------------------------------------------------------------- */

/* Returns the base name of `path`, truncated and made valid as an attachment name. */
static struct span attachment_name(const char *path, char out[ATTACHMENT_NAME_MAX + 1])
{
	const char *slash = strrchr(path, '/'), *name = slash ? slash + 1 : path;
	size_t n = strlen(name), i;
	struct attachment a = { .type = span_text("a/b") };

	if (n > ATTACHMENT_NAME_MAX)
		n = ATTACHMENT_NAME_MAX;
	memcpy(out, name, n);
	out[n] = 0;
	a.name = span_of(out, n);
	/* A file name can contain any bytes, but an attachment name must be printable UTF-8. */
	for (i = 0; attachment_check(&a, NULL) && i < n; i++)
		if ((uint8_t)out[i] >= 0x80 || (uint8_t)out[i] < 0x20 || out[i] == 0x7f)
			out[i] = '_';
	return a.name;
}

/* ---- Sanitizing -------------------------------------------------------------------------- */

/* A message whose files are being sanitized, one at a time. */
struct batch {
	struct files *files;
	uint64_t to;
	bool has_mid;
	uint8_t mid[16];
	struct buf text;
	unsigned n, current;
	struct uploader_source src[CONTENT_ATTACHMENTS_MAX];
	struct source_storage storage[CONTENT_ATTACHMENTS_MAX];
	struct sanitizer sanitizer;
	bool original;
	bool sanitizing; /* the sanitizer's done() callback is pending */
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
		free(b->storage[i].path);
	}
	buf_release(&b->text);
	free(b);
}

static void on_notice(struct sanitizer *s, const char *text)
{
	const struct batch *b = s->arg;

	show_notice(b->files, text);
}

static int wrap_sanitize_error(const struct batch *b, struct err *e)
{
	char cause[sizeof e->msg];

	memcpy(cause, e->msg, sizeof cause);
	return err_set(e, e->code,
		       "%.100s: %.180s; use --original to send it unchanged, including any "
		       "location and time metadata",
		       b->storage[b->current].name, cause);
}

static void on_sanitized(struct sanitizer *s, int status, const struct err *e)
{
	struct batch *b = s->arg;
	struct files *f = b->files;
	struct err cause = *e;

	b->sanitizing = false;
	if (status) {
		wrap_sanitize_error(b, &cause);
		free_batch(b);
		report_failure(f, "", cause.msg);
		return;
	}
	b->current++;
	if (send_batch(b, &cause))
		report_failure(f, "", cause.msg);
}

/* Starts sanitizing the current file. Returns the same values as sanitizer_start(). */
static int sanitize_current(struct batch *b, struct err *e)
{
	struct files *f = b->files;
	int rv;

	if (b->original)
		return 0;
	if (!f->children)
		f->children = child_pool_open(&f->app->loop, IMAGE_CONCURRENCY);
	b->sanitizer = (struct sanitizer){ .children = f->children,
					   .temp_dir = f->spool_dir,
					   .src = &b->src[b->current],
					   .storage = &b->storage[b->current],
					   .done = on_sanitized,
					   .notice = on_notice,
					   .arg = b };
	rv = sanitizer_start(&b->sanitizer, e);
	b->sanitizing = rv == SANITIZER_PENDING;
	return rv < 0 ? wrap_sanitize_error(b, e) : rv;
}

/* ---- Sending ----------------------------------------------------------------------------- */

static int open_source(struct uploader_source *src, struct source_storage *storage,
		       const char *path, struct err *e)
{
	struct stat st;

	src->fd = open(path, O_RDONLY | O_CLOEXEC);
	if (src->fd < 0 || fstat(src->fd, &st))
		return err_errno(e, errno, "cannot attach %s", path);
	if (!S_ISREG(st.st_mode) && !S_ISFIFO(st.st_mode))
		return err_set(e, ERR_INVALID, "cannot attach %s: not a regular file", path);
	storage->path = realpath(path, NULL);
	if (!storage->path)
		storage->path = xstrdup(path);
	src->path = storage->path;
	src->size = (uint64_t)st.st_size;
	src->mtime_ns = (uint64_t)st.st_mtim.tv_sec * 1000000000 + (uint64_t)st.st_mtim.tv_nsec;
	src->metadata.name = attachment_name(path, storage->name);
	src->metadata.type = span_text(mime_type_for_name(storage->name));
	return 0;
}

/* Sanitizes the remaining files, then passes the message to the uploader. Frees the batch
 * unless a sanitizer callback is pending. */
static int send_batch(struct batch *b, struct err *e)
{
	unsigned i;
	uint64_t id;
	int rv;

	for (; b->current < b->n; b->current++) {
		rv = sanitize_current(b, e);
		if (rv < 0)
			free_batch(b);
		if (rv)
			return rv < 0 ? rv : 0;
	}
	rv = uploader_send(b->files->app->uploader, b->to, b->has_mid ? b->mid : NULL,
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
	b->has_mid = mid;
	b->original = original;
	if (mid)
		memcpy(b->mid, mid, sizeof b->mid);
	buf_put(&b->text, text.p, text.n);
	for (; b->n < n && !rv; b->n++)
		rv = open_source(&b->src[b->n], &b->storage[b->n], paths[b->n], &e);
	if (rv || uploader_find(f->app->uploader, to, mid, text, b->src, n))
		free_batch(b);
	else
		rv = send_batch(b, &e);
	return rv ? app_fail(f->app->opt, "file", "%s", e.msg) : APP_OK;
}

static unsigned count_batches(const struct files *f)
{
	const struct batch *b;
	unsigned n = 0;

	for (b = f->batches; b; b = b->next)
		n++;
	return n;
}

unsigned files_pending(const struct files *f)
{
	return f->app && f->app->uploader ?
		       uploader_pending_count(f->app->uploader) + count_batches(f) :
		       0;
}

unsigned files_unsaved(const struct files *f)
{
	return f->app && f->app->uploader ?
		       uploader_unstaged_count(f->app->uploader) + count_batches(f) :
		       0;
}

/* ---- Startup and shutdown ---------------------------------------------------------------- */

int files_open(struct files *f, struct app *a)
{
	const struct profile *p = &a->profile;
	char *spool_dir = xasprintf("%s/sending", p->home);
	struct uploader_config cfg = {
		.loop = &a->loop,
		.messenger = a->messenger,
		.gateways = p->gateways,
		.n_gateways = p->n_gateways,
		.ca = p->ca,
		.token = p->token,
		.staging_dir = spool_dir,
		.event = on_event,
		.arg = f,
	};
	struct err e;
	int rv;

	f->app = a;
	rv = uploader_open(&a->uploader, &cfg, &e);
	if (rv) {
		free(spool_dir);
		return app_fail(a->opt, "file", "%s", e.msg);
	}
	f->spool_dir = spool_dir;
	a->open_components++;
	return APP_OK;
}

void files_close(struct files *f)
{
	struct uploader *uploader = f->app ? f->app->uploader : NULL;
	struct batch *b, *next;

	if (!uploader)
		return;
	progress_end(&f->bar);
	for (b = f->batches; b; b = next) {
		next = b->next;
		if (b->sanitizing)
			sanitizer_cancel(&b->sanitizer);
		free_batch(b);
	}
	if (f->children)
		child_pool_close(f->children);
	free(f->spool_dir);
	f->app->uploader = NULL;
	uploader_close(uploader, app_on_component_closed, f->app);
}
