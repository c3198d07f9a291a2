/* Implements quipu_send_files().
 *
 * The files are sanitized one at a time by child processes, and then encrypted into the staging
 * directory by a worker thread. Committing the row (client/transfer/upload.h) hands the rest to the
 * process that holds the device, which is usually this one. The operation then only waits, so it
 * neither delays a handover nor depends on getting the device back. */
#include "client/uv/transfers_impl.h"
#include "base/alloc.h"
#include "client/transfer/media_type.h"
#include "client/transfer/upload_queue.h"
#include "client/uv/sanitize.h"
#include "client/uv/staging.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define PROGRESS_INTERVAL_MS 100

struct send_op {
	struct core_op op;
	struct quipu_sent *sent;  /* may be NULL */
	struct preparation *work; /* until the upload is staged */
	/* Afterwards: */
	struct list link; /* in transfers.waiting */
	uint64_t upload, to;
	uint8_t mid[CONTENT_MID_LEN];
};

/* A message on its way to being staged. It outlives its operation while the worker runs. */
struct preparation {
	struct send_op *op; /* NULL once that has ended */
	struct pending_upload upload;
	struct buf text, mentions; /* for the spans of `upload`, like the next two */
	char *paths[CONTENT_ATTACHMENTS_MAX];
	struct source_file sources[CONTENT_ATTACHMENTS_MAX];
	char *dir;
	int dir_lock; /* from staging_lock(), or negative */
	unsigned n_sanitized;
	struct sanitizer sanitizer;
	bool stored;	  /* the row is committed, so the staging files must stay */
	uv_timer_t timer; /* reports the progress of the worker */
	struct progress_meter meter;
	/* While `working`, only the worker writes `upload` and the fields below. */
	bool working;
	uv_work_t work;
	struct staging_job staging;
	unsigned n_encrypted;
	struct err error;
};

static void sanitize_next(struct preparation *p);

/* ---- Waiting for the upload -------------------------------------------------------------- */

static void wait_for_upload(struct send_op *op, const struct pending_upload *upload)
{
	struct quipu *q = op->op.q;

	op->upload = upload->id;
	op->to = upload->to;
	memcpy(op->mid, upload->mid, sizeof op->mid);
	list_append(&q->transfers->waiting, &op->link);
	q->transfers->no_uploads = false;
	q->transfers->recheck_waiting = true;
	core_emit(q, &(struct quipu_event){
			     .type = QUIPU_EVENT_STAGED, .op = op->op.user, .total = upload->n });
}

static void succeed(struct send_op *op, uint64_t message, bool duplicate)
{
	if (op->sent)
		*op->sent = (struct quipu_sent){ .id = message, .duplicate = duplicate };
	core_op_succeed(&op->op);
}

static void fail(struct send_op *op, const struct quipu_error *error)
{
	core_op_fail(&op->op, error->code, error->name, "%s", error->message);
}

const struct quipu_op *send_files_find_op(struct quipu *q, uint64_t upload)
{
	LIST_FOREACH(node, &q->transfers->waiting) {
		const struct send_op *op = container_of(node, struct send_op, link);

		if (op->upload == upload && !op->op.finished)
			return op->op.user;
	}
	return NULL;
}

void send_files_finish(struct quipu *q, uint64_t upload, uint64_t message,
		       const struct quipu_error *error)
{
	LIST_FOREACH_SAFE(node, &q->transfers->waiting) {
		struct send_op *op = container_of(node, struct send_op, link);

		if (op->upload != upload || op->op.finished)
			continue;
		if (error)
			fail(op, error);
		else
			succeed(op, message, false);
	}
}

void send_files_recheck(struct quipu *q)
{
	LIST_FOREACH_SAFE(node, &q->transfers->waiting) {
		struct send_op *op = container_of(node, struct send_op, link);
		uint64_t message;

		if (op->op.finished || pending_upload_exists(q->db, op->upload))
			continue;
		message = timeline_find_own(q, op->to, op->mid);
		if (message)
			succeed(op, message, false);
		else if (!db_error(q->db))
			core_op_fail(&op->op, QUIPU_ERR_SERVER, "upload-failed",
				     "cannot upload the files: another process took over the "
				     "upload, and it failed there");
	}
}

/* Makes the operation wait for a pending upload of the same message, if there is one. That has the
 * same message ID or, with `by_content`, the same draft and unchanged files. */
static bool join_pending(struct preparation *p, bool by_content)
{
	struct quipu *q = p->op->op.q;
	struct pending_upload other;
	struct buf storage = BUF_INIT;
	bool found = false;

	for (uint64_t id = 0; !found && (id = pending_upload_next(q->db, id));)
		found = pending_upload_load(q->db, q->vault, id, &other, &storage) == 0 &&
			other.to == p->upload.to &&
			(by_content ? pending_upload_same(&other, &p->upload) :
				      memcmp(other.mid, p->upload.mid, sizeof other.mid) == 0);
	if (found)
		wait_for_upload(p->op, &other);
	prim_wipe(&other, sizeof other);
	prim_wipe_buf(&storage);
	return found;
}

/* ---- Releasing --------------------------------------------------------------------------- */

static void free_preparation(uv_handle_t *timer)
{
	struct preparation *p = timer->data;

	prim_wipe(p, sizeof *p);
	free(p);
}

/* Detaches the preparation from its operation, and frees it once the worker has returned. */
static void end_preparation(struct preparation *p)
{
	if (p->op)
		p->op->work = NULL;
	p->op = NULL;
	uv_timer_stop(&p->timer);
	sanitizer_cancel(&p->sanitizer);
	if (p->working) {
		__atomic_store_n(&p->staging.stop, true, __ATOMIC_RELAXED);
		return;
	}
	if (p->dir && !p->stored)
		staging_remove(p->dir, p->upload.id);
	if (p->dir_lock >= 0)
		close(p->dir_lock);
	for (unsigned i = 0; i < p->upload.n; i++) {
		if (p->sources[i].fd >= 0)
			close(p->sources[i].fd);
		free(p->paths[i]);
	}
	free(p->dir);
	prim_wipe_buf(&p->text);
	prim_wipe_buf(&p->mentions);
	uv_close((uv_handle_t *)&p->timer, free_preparation);
}

static void release_op(struct core_op *base)
{
	struct send_op *op = (struct send_op *)base;

	if (op->work)
		end_preparation(op->work);
	list_remove(&op->link);
}

static void fail_preparation(struct preparation *p, const struct quipu_error *error)
{
	fail(p->op, error);
	end_preparation(p);
}

/* Fails because of one file. With `metadata`, QUIPU_SEND_ORIGINAL would avoid the error. */
static void fail_file(struct preparation *p, unsigned index, bool metadata, const struct err *e)
{
	const char *name = p->sources[index].name;
	struct quipu_error error;
	struct err cause = *e;

	if (metadata) {
		core_fail(&error, QUIPU_ERR_DENIED, "metadata", "%s: %s", name, e->msg);
	} else {
		err_wrap(&cause, "cannot attach %s", name);
		core_fail_err(&error, &cause);
	}
	fail_preparation(p, &error);
}

/* ---- Staging ----------------------------------------------------------------------------- */

static int store_upload(struct preparation *p, struct quipu_error *error)
{
	struct send_op *op = p->op;
	struct quipu *q = op->op.q;
	uint64_t message;
	int rv = core_enter(q, CORE_ACTIVE, error);

	if (rv)
		return rv;
	/* A call with the same idempotency key may have overtaken this one. */
	db_write(q->db);
	message = timeline_find_own(q, p->upload.to, p->upload.mid);
	if (message)
		succeed(op, message, true);
	if (message || join_pending(p, false))
		return core_leave(q, QUIPU_OK, error);
	rv = upload_queue_check_capacity(q, error);
	if (!rv)
		pending_upload_store(q->db, q->vault, q->rand, &p->upload);
	rv = core_leave(q, rv, error);
	p->stored = rv == QUIPU_OK;
	if (!p->stored)
		return rv;
	wait_for_upload(op, &p->upload);
	return QUIPU_OK;
}

static void encrypt_files(uv_work_t *work)
{
	struct preparation *p = work->data;

	for (unsigned i = 0; i < p->upload.n && !p->error.code; i++) {
		char *path = staging_path(p->dir, p->upload.id, i);

		p->n_encrypted = i;
		p->staging.fd = p->sources[i].fd;
		p->staging.path = path;
		p->staging.attachment = &p->upload.file[i].attachment;
		p->staging.refuse_media = !p->upload.original && !p->sources[i].inspected;
		staging_job_run(&p->staging, &p->error);
		free(path);
	}
}

static void on_encrypted(uv_work_t *work, int status)
{
	struct preparation *p = work->data;
	struct quipu_error error;

	(void)status;
	p->working = false;
	if (!p->op || p->op->op.finished)
		end_preparation(p);
	else if (p->error.code)
		fail_file(p, p->n_encrypted, p->error.code == ERR_FORMAT, &p->error);
	else if (store_upload(p, &error))
		fail_preparation(p, &error);
	else
		end_preparation(p);
}

static void on_progress_timer(uv_timer_t *timer)
{
	struct preparation *p = timer->data;
	uint64_t done = __atomic_load_n(&p->staging.done, __ATOMIC_RELAXED), total = 0;
	struct stat st;

	for (unsigned i = 0; i < p->upload.n; i++)
		total += fstat(p->sources[i].fd, &st) ? 0 : (uint64_t)st.st_size;
	transfers_report_progress(p->op->op.q, &p->meter, span_text(p->sources[0].name),
				  (struct quipu_event){ .op = p->op->op.user,
							.phase = QUIPU_PHASE_ENCRYPT,
							.done = done,
							.total = total > done ? total : done });
}

static void start_encrypting(struct preparation *p)
{
	struct quipu_error error;
	struct err e;

	for (unsigned i = 0; i < p->upload.n; i++)
		p->upload.file[i].attachment = p->sources[i].metadata;
	if (pending_upload_check(&p->upload, &e)) {
		core_fail(&error, QUIPU_ERR_INVALID, "invalid", "%s", e.msg);
		fail_preparation(p, &error);
		return;
	}
	p->working = true;
	p->work.data = p;
	AZ(uv_queue_work(p->timer.loop, &p->work, encrypt_files, on_encrypted));
	uv_timer_start(&p->timer, on_progress_timer, PROGRESS_INTERVAL_MS, PROGRESS_INTERVAL_MS);
}

/* ---- Sanitizing -------------------------------------------------------------------------- */

static void on_sanitized(struct sanitizer *s, int status, const struct err *e)
{
	struct preparation *p = s->arg;

	if (status) {
		fail_file(p, p->n_sanitized, true, e);
		return;
	}
	if (s->no_thumbnail[0]) {
		core_warn(p->op->op.q, QUIPU_ERR_INVALID, "no-thumbnail",
			  "%s will be sent without a thumbnail (%s)", s->file->name,
			  s->no_thumbnail);
	}
	p->n_sanitized++;
	sanitize_next(p);
}

static void sanitize_next(struct preparation *p)
{
	for (; !p->upload.original && p->n_sanitized < p->upload.n; p->n_sanitized++) {
		struct err e;
		int rv;

		p->sanitizer = (struct sanitizer){ .children = transfers_children(p->op->op.q),
						   .temp_dir = p->dir,
						   .file = &p->sources[p->n_sanitized],
						   .done = on_sanitized,
						   .arg = p };
		rv = sanitizer_start(&p->sanitizer, &e);
		if (rv < 0)
			fail_file(p, p->n_sanitized, true, &e);
		if (rv)
			return;
	}
	start_encrypting(p);
}

/* ---- Starting ---------------------------------------------------------------------------- */

/* Sets the name and type from the base name of `path`. A file name can contain any bytes, but an
 * attachment name must be printable UTF-8. */
static void set_name(struct source_file *source, const char *path)
{
	const char *slash = strrchr(path, '/');
	struct attachment *a = &source->metadata;

	snprintf(source->name, sizeof source->name, "%s", slash ? slash + 1 : path);
	a->name = span_text(source->name);
	a->type = span_text(media_type_for_name(source->name));
	for (char *c = source->name; *c && attachment_check(a, NULL); c++)
		if ((uint8_t)*c < 0x20 || (uint8_t)*c >= 0x7f)
			*c = '_';
}

static int add_source(struct preparation *p, const char *path, struct quipu_error *error)
{
	unsigned i = p->upload.n++;
	struct pending_upload_file *f = &p->upload.file[i];
	struct source_file *source = &p->sources[i];
	struct stat st;

	/* Without O_NONBLOCK, opening a FIFO would block the loop until a writer appears. */
	source->fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY);
	if (source->fd < 0 || fstat(source->fd, &st))
		return core_fail(error, errno == ENOENT ? QUIPU_ERR_NOT_FOUND : QUIPU_ERR_STORAGE,
				 "file", "cannot attach %s: %s", path, strerror(errno));
	if (!S_ISREG(st.st_mode) && !S_ISFIFO(st.st_mode))
		return core_fail(error, QUIPU_ERR_INVALID, "file",
				 "cannot attach %s: not a regular file", path);
	set_name(source, path);
	p->paths[i] = S_ISREG(st.st_mode) ? realpath(path, NULL) : NULL;
	if (p->paths[i] && strlen(p->paths[i]) <= UPLOAD_SOURCE_PATH_MAX)
		f->source = span_text(p->paths[i]);
	f->size = (uint64_t)st.st_size;
	f->mtime_ns = (uint64_t)st.st_mtim.tv_sec * 1000000000 + (uint64_t)st.st_mtim.tv_nsec;
	return QUIPU_OK;
}

static int lock_staging_dir(struct preparation *p, struct transfers *t, struct quipu_error *error)
{
	struct err e;

	if (!t->staging_dir) {
		const char *tmp = secure_getenv("TMPDIR");
		char *dir = xasprintf("%s/quipu-XXXXXX", tmp && *tmp ? tmp : "/tmp");

		if (!mkdtemp(dir)) {
			err_errno(&e, errno, "cannot create directory %s", dir);
			free(dir);
			return core_fail_err(error, &e);
		}
		t->staging_dir = dir;
	}
	p->dir = xstrdup(t->staging_dir);
	p->dir_lock = staging_lock(p->dir, &e);
	return p->dir_lock < 0 ? core_fail_err(error, &e) : QUIPU_OK;
}

static struct preparation *new_preparation(struct send_op *op, uint64_t to, const struct content *c,
					   const struct quipu_draft *draft)
{
	struct preparation *p = op->work = xcalloc(1, sizeof *p);

	p->op = op;
	p->dir_lock = -1;
	AZ(uv_timer_init(host_loop(op->op.q), &p->timer));
	p->timer.data = p;
	buf_put(&p->text, c->text.p, c->text.n);
	buf_put(&p->mentions, c->mentions.p, c->mentions.n);
	upload_queue_init(op->op.q, &p->upload, to, c, draft);
	p->upload.text = span_of(p->text.data, p->text.len);
	p->upload.mentions = span_of(p->mentions.data, p->mentions.len);
	return p;
}

/* Validates the call. Leaves op->work set if the files have yet to be staged. */
static int prepare(struct send_op *op, uint64_t to, const struct quipu_draft *draft,
		   const char *const *paths, size_t n, struct quipu_error *error)
{
	struct quipu *q = op->op.q;
	struct quipu_sent sent = { 0 };
	struct buf storage = BUF_INIT;
	struct preparation *p = NULL;
	struct content c;
	bool joined;
	int rv = timeline_compose(q, to, draft, true, &c, &storage, &sent, error);

	if (!rv && sent.duplicate)
		succeed(op, sent.id, true);
	else if (!rv)
		p = new_preparation(op, to, &c, draft);
	prim_wipe_buf(&storage);
	if (!p)
		return rv;
	joined = draft->idempotency_key && join_pending(p, false);
	for (size_t i = 0; i < n && !joined && !rv; i++)
		rv = add_source(p, paths[i], error);
	if (rv)
		return rv;
	if (joined || (!draft->idempotency_key && join_pending(p, true))) {
		end_preparation(p);
		return QUIPU_OK;
	}
	rv = upload_queue_check_capacity(q, error);
	return rv ? rv : lock_staging_dir(p, q->transfers, error);
}

int quipu_send_files(struct quipu *q, uint64_t conversation, const struct quipu_draft *draft,
		     const char *const *paths, size_t n, struct quipu_sent *sent,
		     struct quipu_op *user)
{
	static const struct core_op_type type = { .size = sizeof(struct send_op),
						  .needs = CORE_ACTIVE,
						  .release = release_op };
	static const struct quipu_draft no_text;
	struct quipu_error error;
	struct send_op *op;
	int rv;

	draft = draft ? draft : &no_text;
	if (n == 0 || n > QUIPU_ATTACHMENTS_MAX)
		return core_op_reject(user, QUIPU_ERR_INVALID, "invalid",
				      "cannot send: a message must have 1 to %d files",
				      QUIPU_ATTACHMENTS_MAX);
	if (draft->flags & QUIPU_SEND_UNENCRYPTED)
		return core_op_reject(user, QUIPU_ERR_INVALID, "invalid",
				      "cannot send: attachments are always encrypted");
	/* Only the holder sees the progress of an upload, so take the device. */
	if (core_enter(q, CORE_CONNECT, &error))
		return core_op_reject(user, error.code, error.name, "%s", error.message);
	op = core_op_start(q, &type, user);
	if (!op)
		return core_leave(q, user->error.code, NULL);
	list_init(&op->link);
	op->sent = sent;
	rv = prepare(op, conversation, draft, paths, n, &error);
	if (core_leave(q, rv, &error))
		fail(op, &error);
	else if (op->work)
		sanitize_next(op->work);
	return QUIPU_OK;
}
