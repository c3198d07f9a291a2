/* Uploads attachments and then sends their message.
 *
 * Each message is a job. A worker thread encrypts its files into the staging directory, and the
 * job is then persisted. Staged jobs are uploaded oldest first with tus, one request at a time.
 * A job is never freed while a worker uses it. */
#include "client/uv/upload.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/list.h"
#include "base/codec/utf8.h"
#include "base/os/file.h"
#include "client/store/store_file_impl.h"
#include "client/transfer/tus.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define PROGRESS_INTERVAL_MS 100 /* interval of encryption progress events */

struct upload_job {
	struct list link; /* in uploader.jobs, oldest first */
	struct uploader *uploader;
	struct pending_upload upload;
	struct buf bytes; /* storage for the spans of `upload` */
	bool staged, encrypting;
	unsigned n_uploaded; /* files uploaded so far; also the index of the next */
	/* The remaining fields are used during encryption. */
	uv_work_t work;
	int fd[CONTENT_ATTACHMENTS_MAX];
	struct staging_job staging;
	uint64_t total; /* bytes of all files */
	int rv;
	struct err e;
};

struct uploader {
	struct uploader_config cfg;
	char *token, *staging_dir;
	struct list jobs;
	unsigned n;
	uint64_t last_id; /* highest upload ID assigned */
	struct client_rest *rest;
	uv_timer_t retry_timer, progress_timer;
	struct upload_job *current;
	bool uploading; /* `tus` is active for a file of the current job */
	struct tus tus;
	int fd;		 /* the staging file being uploaded */
	uint64_t offset; /* read position in that file */
	bool closing;
	unsigned refs; /* held by the REST client, the timers and workers */
	void (*closed)(void *arg);
	void *arg;
};

static void start_next_request(struct uploader *u);

/* ---- jobs -------------------------------------------------------------------------------- */

static void emit_event(struct uploader *u, enum uploader_event_type type, struct upload_job *job,
		       uint64_t done, uint64_t total, const char *reason)
{
	const struct uploader_event ev = { .type = type,
					   .upload = &job->upload,
					   .file = job->n_uploaded,
					   .done = done,
					   .total = total,
					   .reason = reason };

	if (u->cfg.event && !u->closing)
		u->cfg.event(u->cfg.arg, &ev);
}

/* Copies the data that the upload's spans refer to into the job's own buffer. */
static void copy_borrowed_data(struct upload_job *job)
{
	struct buf b = BUF_INIT;

	buf_reserve(&b, 65536);
	pending_upload_encode(&b, &job->upload);
	AZ(pending_upload_decode(&job->upload, job->upload.id, b.data, b.len));
	prim_wipe_buf(&job->bytes);
	job->bytes = b;
}

static void free_job(struct uploader *u, struct upload_job *job)
{
	list_remove(&job->link);
	AN(u->jobs.next != &job->link);
	u->n--;
	prim_wipe_buf(&job->bytes);
	prim_wipe(&job->upload, sizeof job->upload);
	free(job);
}

static void remove_files(const struct uploader *u, const struct upload_job *job)
{
	unsigned i;

	for (i = 0; i < job->upload.n; i++) {
		char *path = pending_upload_path(u->staging_dir, job->upload.id, i);

		unlink(path);
		free(path);
	}
}

static struct upload_job *add_job(struct uploader *u, uint64_t id)
{
	struct upload_job *job = xcalloc(1, sizeof *job);
	struct list *node = u->jobs.prev;

	job->uploader = u;
	job->upload.id = id;
	/* Stored rows are loaded in arbitrary order, so insert by ID. */
	while (node != &u->jobs && container_of(node, struct upload_job, link)->upload.id > id)
		node = node->prev;
	list_prepend(node, &job->link);
	u->n++;
	if (id > u->last_id)
		u->last_id = id;
	return job;
}

static void stop_upload(struct uploader *u)
{
	if (u->fd >= 0)
		close(u->fd);
	u->fd = -1;
	u->uploading = false;
}

/* Fails a job permanently, and deletes its row and staging files. */
static void fail_job(struct uploader *u, struct upload_job *job, const char *reason)
{
	struct err e;

	stop_upload(u);
	pending_upload_delete(u->cfg.messenger, job->upload.id, &e);
	remove_files(u, job);
	emit_event(u, UPLOADER_EV_FAILED, job, 0, 0, reason);
	free_job(u, job);
}

/* ---- encryption; the worker thread owns job->upload until it finishes -------------------- */

static void encrypt_files(uv_work_t *work)
{
	struct upload_job *job = work->data;
	unsigned i;

	for (i = 0; i < job->upload.n && !job->rv; i++) {
		char *path = pending_upload_path(job->uploader->staging_dir, job->upload.id, i);

		job->staging.fd = job->fd[i];
		job->staging.path = path;
		job->staging.attachment = &job->upload.file[i].attachment;
		job->rv = staging_job_run(&job->staging, &job->e);
		free(path);
	}
	if (!job->rv) {
		char *path = pending_upload_path(job->uploader->staging_dir, job->upload.id, 0);

		job->rv = file_sync_parent(path, &job->e);
		free(path);
	}
}

static void release_ref(void *arg);

static void on_encrypted(uv_work_t *work, int status)
{
	struct upload_job *job = work->data;
	struct uploader *u = job->uploader;
	unsigned i;

	for (i = 0; i < job->upload.n; i++)
		close(job->fd[i]);
	job->encrypting = false;
	if (status)
		job->rv = err_set(&job->e, ERR_CLOSED, "the upload was canceled");
	if (!job->rv) {
		copy_borrowed_data(job);
		job->rv = pending_upload_store(u->cfg.messenger, &job->upload, &job->e);
	}
	if (job->rv) {
		remove_files(u, job);
		emit_event(u, UPLOADER_EV_FAILED, job, 0, 0, job->e.msg);
		free_job(u, job);
	} else {
		job->staged = true;
		emit_event(u, UPLOADER_EV_STAGED, job, 0, 0, NULL);
	}
	if (!u->closing)
		start_next_request(u);
	release_ref(u);
}

static void on_progress_timer(uv_timer_t *t)
{
	struct uploader *u = t->data;
	bool active = false;

	LIST_FOREACH(node, &u->jobs) {
		struct upload_job *job = container_of(node, struct upload_job, link);

		if (!job->encrypting)
			continue;
		active = true;
		emit_event(u, UPLOADER_EV_ENCRYPTING, job,
			   __atomic_load_n(&job->staging.done, __ATOMIC_RELAXED), job->total, NULL);
	}
	if (!active)
		uv_timer_stop(t);
}

static int validate_message(const struct uploader *u, struct span text,
			    const struct uploader_source *src, unsigned n, struct err *e)
{
	unsigned i;

	if (u->n == UPLOADER_PENDING_MAX)
		return err_set(e, ERR_FULL,
			       "cannot send: %d messages are already waiting for uploads",
			       UPLOADER_PENDING_MAX);
	if (n == 0 || n > CONTENT_ATTACHMENTS_MAX || text.n > CONTENT_TEXT_MAX)
		return err_set(e, ERR_INVALID,
			       "cannot send: the message must have 1 to %d files and at "
			       "most %d bytes of text",
			       CONTENT_ATTACHMENTS_MAX, CONTENT_TEXT_MAX);
	if (!utf8_valid(text.p, text.n))
		return err_set(e, ERR_INVALID, "cannot send: the text is not valid UTF-8");
	for (i = 0; i < n; i++) {
		if (attachment_check(&src[i].metadata, e))
			return ERR_INVALID;
		if (strlen(src[i].path) > UPLOAD_SOURCE_PATH_MAX)
			return err_set(e, ERR_INVALID,
				       "cannot attach file: the path exceeds %d bytes",
				       UPLOAD_SOURCE_PATH_MAX);
	}
	return 0;
}

int uploader_send(struct uploader *u, uint64_t to, const uint8_t *mid, struct span text,
		  const struct uploader_source *src, unsigned n, uint64_t *id, struct err *e)
{
	int rv = validate_message(u, text, src, n, e);
	struct upload_job *job;
	unsigned i;

	if (rv) {
		for (i = 0; i < n; i++)
			close(src[i].fd);
		return rv;
	}
	job = add_job(u, u->last_id + 1);
	job->upload.to = to;
	job->upload.text = text;
	job->upload.n = n;
	if (mid)
		memcpy(job->upload.mid, mid, sizeof job->upload.mid);
	else
		rand_fill(&rand_real, job->upload.mid, sizeof job->upload.mid);
	for (i = 0; i < n; i++) {
		struct pending_upload_file *f = &job->upload.file[i];
		struct stat st;

		job->total += fstat(src[i].fd, &st) ? 0 : (uint64_t)st.st_size;
		f->attachment = src[i].metadata;
		f->source = span_text(src[i].path);
		f->size = src[i].size;
		f->mtime_ns = src[i].mtime_ns;
		job->fd[i] = src[i].fd;
	}
	copy_borrowed_data(job);
	*id = job->upload.id;
	job->staging.rand = &rand_real;
	job->encrypting = true;
	job->work.data = job;
	u->refs++;
	AZ(uv_queue_work(u->cfg.loop, &job->work, encrypt_files, on_encrypted));
	uv_timer_start(&u->progress_timer, on_progress_timer, PROGRESS_INTERVAL_MS,
		       PROGRESS_INTERVAL_MS);
	return 0;
}

/* ---- uploading ----------------------------------------------------------- */

static struct upload_job *first_staged_job(const struct uploader *u)
{
	LIST_FOREACH(node, &u->jobs)
		if (container_of(node, struct upload_job, link)->staged)
			return container_of(node, struct upload_job, link);
	return NULL;
}

static bool read_body(void *arg, void *p, size_t n)
{
	struct uploader *u = arg;
	uint8_t *q = p;

	while (n) {
		ssize_t r = pread(u->fd, q, n, (off_t)u->offset);

		if (r < 0 && errno == EINTR)
			continue;
		if (r <= 0)
			return false;
		q += r;
		n -= (size_t)r;
		u->offset += (uint64_t)r;
	}
	emit_event(u, UPLOADER_EV_PROGRESS, u->current, u->offset, u->tus.len, NULL);
	return true;
}

static void on_retry_timer(uv_timer_t *t)
{
	start_next_request(t->data);
}

/* Persists the server's object ID before any data is sent, so that the upload can resume. */
static int store_object_id(struct uploader *u, struct upload_job *job, struct err *e)
{
	struct pending_upload_file *f = &job->upload.file[job->n_uploaded];

	if (f->created &&
	    memcmp(f->attachment.object, u->tus.object, sizeof f->attachment.object) == 0)
		return 0;
	memcpy(f->attachment.object, u->tus.object, sizeof f->attachment.object);
	f->created = true;
	return pending_upload_store(u->cfg.messenger, &job->upload, e);
}

static void on_response(void *arg, const struct client_response *response, const char *reason)
{
	struct uploader *u = arg;
	struct upload_job *job = u->current;
	struct tus *t = &u->tus;
	struct err e;

	tus_on_response(t, response);
	if (t->state == TUS_REJECTED) {
		fail_job(u, job, t->problem);
	} else if (t->state != TUS_CREATE && store_object_id(u, job, &e)) {
		/* The store failed, so report the delay but schedule no retry. */
		emit_event(u, UPLOADER_EV_RETRYING, job, 0, 0, e.msg);
		return;
	} else if (t->state == TUS_DONE) {
		emit_event(u, UPLOADER_EV_PROGRESS, job, t->len, t->len, NULL);
		stop_upload(u);
		job->n_uploaded++;
	} else if (t->wait_ms) {
		emit_event(u, UPLOADER_EV_RETRYING, job, 0, 0, response ? t->problem : reason);
		uv_timer_start(&u->retry_timer, on_retry_timer, t->wait_ms, 0);
		return;
	}
	start_next_request(u);
}

static void begin_file(struct uploader *u, struct upload_job *job)
{
	const struct pending_upload_file *f = &job->upload.file[job->n_uploaded];
	char *path = pending_upload_path(u->staging_dir, job->upload.id, job->n_uploaded);

	u->fd = open(path, O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
	free(path);
	if (u->fd < 0) {
		fail_job(u, job, "cannot open the encrypted copy of the attachment");
		return;
	}
	tus_init(&u->tus, attachment_encrypted_len(f->attachment.len), f->attachment.digest,
		 f->created ? f->attachment.object : NULL, &rand_real);
	u->uploading = true;
}

/* Moves a fully uploaded message to the outbox. Returns false if it must be retried later. */
static bool send_message(struct uploader *u, struct upload_job *job)
{
	struct uploader_event ev = { .type = UPLOADER_EV_SENT, .upload = &job->upload };
	struct err e;
	int rv = pending_upload_send(u->cfg.messenger, &job->upload, &ev.seq, &e);

	if (rv == ERR_FULL) { /* wait for the outbox to drain */
		uv_timer_start(&u->retry_timer, on_retry_timer, TUS_RETRY_MIN_MS, 0);
		return false;
	}
	if (rv) {
		fail_job(u, job, e.msg);
		return true;
	}
	remove_files(u, job);
	if (u->cfg.event)
		u->cfg.event(u->cfg.arg, &ev);
	free_job(u, job);
	return true;
}

/* Starts the next request, unless a request or a retry delay is in progress. */
static void start_next_request(struct uploader *u)
{
	const struct client_stream stream = { .read_body = read_body, .arg = u };
	struct client_request q;

	if (u->closing || client_rest_busy(u->rest) || uv_is_active((uv_handle_t *)&u->retry_timer))
		return;
	while (!u->uploading) {
		u->current = first_staged_job(u);
		if (!u->current)
			return;
		if (u->current->n_uploaded < u->current->upload.n)
			begin_file(u, u->current);
		else if (!send_message(u, u->current))
			return;
	}
	tus_next_request(&u->tus, &q);
	q.token = u->token;
	u->offset = u->tus.offset;
	if (u->tus.state == TUS_SEND)
		AN(client_rest_stream(u->rest, &q, &stream, on_response, u));
	else
		AN(client_rest_call(u->rest, &q, on_response, u));
}

/* ---- setup and shutdown ------------------------------------------------------------------ */

static void on_row(void *arg, uint64_t id, struct buf *bytes)
{
	struct uploader *u = arg;
	struct upload_job *job = add_job(u, id);

	job->bytes = *bytes;
	buf_init(bytes);
	if (pending_upload_decode(&job->upload, id, job->bytes.data, job->bytes.len))
		free_job(u, job); /* probably a newer format; keep the row */
	else
		job->staged = true;
}

static bool file_has_job(const struct uploader *u, const char *name)
{
	char *end;
	uint64_t id = strtoull(name, &end, 10);

	LIST_FOREACH(node, &u->jobs)
		if (container_of(node, struct upload_job, link)->upload.id == id && *end == '-')
			return true;
	return false;
}

/* Creates the staging directory, and deletes files that a crash left without a job. */
static int prepare_staging_dir(struct uploader *u, struct err *e)
{
	struct dirent *d;
	DIR *dir;

	if (mkdir(u->staging_dir, 0700) == 0) {
		if (file_sync_parent(u->staging_dir, e))
			return e->code;
	} else if (errno != EEXIST) {
		return err_errno(e, errno, "cannot create directory %s", u->staging_dir);
	}
	dir = opendir(u->staging_dir);
	if (!dir)
		return err_errno(e, errno, "cannot open directory %s", u->staging_dir);
	while ((d = readdir(dir)))
		if (d->d_name[0] != '.' && !file_has_job(u, d->d_name))
			unlinkat(dirfd(dir), d->d_name, 0);
	closedir(dir);
	return 0;
}

int uploader_open(struct uploader **out, const struct uploader_config *cfg, struct err *e)
{
	struct uploader *u = xcalloc(1, sizeof *u);
	int rv;

	u->cfg = *cfg;
	u->fd = -1;
	u->staging_dir = xstrdup(cfg->staging_dir);
	u->token = xstrdup(cfg->token);
	list_init(&u->jobs);
	pending_upload_each(cfg->messenger, on_row, u);
	rv = prepare_staging_dir(u, e);
	if (!rv)
		rv = client_rest_open(&u->rest, cfg->loop, cfg->gateways, cfg->n_gateways, cfg->ca,
				      e);
	if (rv) {
		u->closing = true;
		u->refs = 1;
		release_ref(u);
		return rv;
	}
	AZ(uv_timer_init(cfg->loop, &u->retry_timer));
	AZ(uv_timer_init(cfg->loop, &u->progress_timer));
	u->retry_timer.data = u->progress_timer.data = u;
	u->refs = 3;
	/* Start from the loop, so that no event is delivered during this call. */
	uv_timer_start(&u->retry_timer, on_retry_timer, 0, 0);
	*out = u;
	return 0;
}

static bool is_same_message(const struct pending_upload *s, struct span text,
			    const struct uploader_source *src, unsigned n)
{
	unsigned i;

	if (s->n != n || s->text.n != text.n || (text.n && memcmp(s->text.p, text.p, text.n)))
		return false;
	for (i = 0; i < n; i++) {
		const struct pending_upload_file *f = &s->file[i];

		if (f->size != src[i].size || f->mtime_ns != src[i].mtime_ns ||
		    f->source.n != strlen(src[i].path) ||
		    memcmp(f->source.p, src[i].path, f->source.n))
			return false;
	}
	return true;
}

uint64_t uploader_find(const struct uploader *u, uint64_t to, const uint8_t *mid, struct span text,
		       const struct uploader_source *src, unsigned n)
{
	LIST_FOREACH(node, &u->jobs) {
		const struct upload_job *job = container_of(node, struct upload_job, link);

		if (job->upload.to == to &&
		    (mid ? memcmp(job->upload.mid, mid, sizeof job->upload.mid) == 0 :
			   is_same_message(&job->upload, text, src, n)))
			return job->upload.id;
	}
	return 0;
}

unsigned uploader_pending_count(const struct uploader *u)
{
	return u->n;
}

unsigned uploader_unstaged_count(const struct uploader *u)
{
	unsigned n = 0;

	LIST_FOREACH(node, &u->jobs)
		n += !container_of(node, struct upload_job, link)->staged;
	return n;
}

void uploader_set_token(struct uploader *u, const char *token)
{
	explicit_bzero(u->token, strlen(u->token));
	free(u->token);
	u->token = xstrdup(token);
}

static void release_ref(void *arg)
{
	struct uploader *u = arg;
	void (*closed)(void *) = u->closed;

	AN(u->refs > 0);
	if (--u->refs)
		return;
	AN(u->closing);
	LIST_FOREACH_SAFE(node, &u->jobs)
		free_job(u, container_of(node, struct upload_job, link));
	stop_upload(u);
	explicit_bzero(u->token, strlen(u->token));
	free(u->token);
	free(u->staging_dir);
	arg = u->arg;
	free(u);
	if (closed)
		closed(arg);
}

static void on_handle_closed(uv_handle_t *h)
{
	release_ref(h->data);
}

void uploader_close(struct uploader *u, void (*closed)(void *arg), void *arg)
{
	u->closing = true;
	u->closed = closed;
	u->arg = arg;
	LIST_FOREACH(node, &u->jobs)
		__atomic_store_n(&container_of(node, struct upload_job, link)->staging.stop, true,
				 __ATOMIC_RELAXED);
	uv_close((uv_handle_t *)&u->retry_timer, on_handle_closed);
	uv_close((uv_handle_t *)&u->progress_timer, on_handle_closed);
	client_rest_close(u->rest, release_ref, u);
}
