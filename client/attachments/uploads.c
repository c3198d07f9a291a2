/* Uploads the files of pending messages (upload.h) in the process that holds the device lock, and
 * then queues the messages. The messages of one conversation take turns in the order of sending.
 * Conversations do not wait for each other, so only UPLOADS_MAX limits the number of concurrent
 * uploads.
 *
 * The database row is the only durable state. After a handover or a failed write, the next holder
 * asks the server how much of each file has arrived. */
#include "base/alloc.h"
#include "base/map.h"
#include "client/attachments/abandoned.h"
#include "client/attachments/files.h"
#include "client/attachments/module.h"
#include "client/attachments/put.h"
#include "client/attachments/sending.h"
#include "client/attachments/transfers.h"
#include "client/attachments/uploads.h"
#include "client/timeline/exchange/queue.h"
#include "client/timeline/model/message.h"
#include "client/timeline/model/rows.h"

#include <stdlib.h>

struct uploader {
	struct runtime_op op;
	struct list link; /* in attachments.uploads, until it has ended */
	struct pending_upload upload;
	struct buf storage; /* for the ranges of `upload` */
	unsigned file;	    /* index of the current file */
	struct put put;
	struct progress_meter meter;
};

struct uploads {
	struct list active;
	struct map failures; /* struct quipu_error, by the ID of the upload */
	uint64_t version;
};

struct uploads *uploads_new(void)
{
	struct uploads *all = xcalloc(1, sizeof *all);

	list_init(&all->active);
	return all;
}

void uploads_free(struct uploads *all)
{
	MAP_FOREACH(slot, &all->failures)
		free(slot->val);
	map_release(&all->failures);
	free(all);
}

void uploads_invalidate(struct quipu *q)
{
	q->attachments->uploads->version++;
}

void uploads_changed(struct quipu *q)
{
	uploads_invalidate(q);
	attachments_wake(q);
}

uint64_t uploads_version(const struct quipu *q)
{
	return q->attachments->uploads->version;
}

static const struct quipu_error *uploads_failure(struct quipu *q, uint64_t upload)
{
	return map_get(&q->attachments->uploads->failures, upload);
}

void uploads_retry(struct quipu *q, uint64_t upload)
{
	free(map_del(&q->attachments->uploads->failures, upload));
	uploads_changed(q);
}

static void stop(struct runtime_op *op)
{
	struct uploader *u = (struct uploader *)op;

	if (list_empty(&u->link))
		return;
	list_remove(&u->link);
	put_stop(&u->put);
	prim_wipe_buf(&u->storage);
	runtime_op_succeed(op);
	attachments_wake(op->q);
}

void uploads_stop(struct quipu *q)
{
	LIST_FOREACH_SAFE(it, &q->attachments->uploads->active)
		stop(&container_of(it, struct uploader, link)->op);
	abandoned_stop(q);
}

static void delete_upload(struct quipu *q, uint64_t upload)
{
	db_write(q->db);
	pending_upload_delete(q->db, upload);
	files_release_upload(q, upload);
	uploads_retry(q, upload);
	LIST_FOREACH_SAFE(it, &q->attachments->uploads->active) {
		struct uploader *u = container_of(it, struct uploader, link);

		if (u->upload.id == upload)
			stop(&u->op);
	}
}

static void abandon(struct quipu *q, uint64_t id)
{
	struct pending_upload upload;
	struct buf storage = BUF_INIT;

	if (db_write(q->db) && pending_upload_load(q->db, q->vault, id, &upload, &storage) == 0)
		abandoned_add(q, &upload);
	prim_wipe(&upload, sizeof upload);
	prim_wipe_buf(&storage);
	delete_upload(q, id);
}

static void drop(struct quipu *q, uint64_t upload, const struct quipu_error *error)
{
	if (!sending_find_op(q, upload))
		runtime_warn(q, error->code, "upload-failed", "not sent: %s", error->message);
	sending_on_upload_failed(q, upload, error);
	abandon(q, upload);
}

/* Returns false if another process has canceled the upload. */
static bool begin_write(struct uploader *u)
{
	struct db *db = u->op.q->db;

	if (db_write(db) && pending_upload_exists(db, u->upload.id))
		return true;
	stop(&u->op);
	return false;
}

static int add_to_timeline(struct uploader *u, uint64_t *message, struct quipu_error *error)
{
	struct content c;
	int rv;

	pending_upload_content(&c, &u->upload);
	rv = timeline_queue(u->op.q, u->upload.to, &c, u->upload.ttl_s, message, error);
	prim_wipe(&c, sizeof c);
	return rv;
}

static void fail(struct uploader *u, const struct quipu_error *error)
{
	struct quipu *q = u->op.q;
	uint64_t message;

	if (!u->upload.detached) {
		if (!begin_write(u))
			return;
		/* If no caller receives the error, the user finds it in the timeline. */
		if (!sending_find_op(q, u->upload.id) && !add_to_timeline(u, &message, NULL))
			timeline_reject_upload(q, message, error->name);
		drop(q, u->upload.id, error);
		return;
	}
	map_put(&q->attachments->uploads->failures, u->upload.id,
		memcpy(xmalloc(sizeof *error), error, sizeof *error));
	sending_on_upload_failed(q, u->upload.id, error);
	uploads_changed(q);
	stop(&u->op);
}

/* ---- One message ------------------------------------------------------------------------- */

static void on_progress(struct put *put, uint64_t done)
{
	struct uploader *u = container_of(put, struct uploader, put);
	struct quipu_event event = { .op = sending_find_op(put->q, u->upload.id),
				     .id = u->upload.id,
				     .phase = QUIPU_PHASE_UPLOAD,
				     .done = done };

	for (unsigned i = 0; i < u->upload.n; i++) {
		uint64_t size = attachment_encrypted_len(u->upload.file[i].attachment.len);

		event.done += i < u->file ? size : 0;
		event.total += size;
	}
	attachments_report(put->q, &u->meter, u->upload.file[u->file].attachment.name, event);
}

static void start_file(struct uploader *u)
{
	const struct pending_upload_file *f = &u->upload.file[u->file];

	put_start(&u->put, files_find(u->op.q, &f->attachment), &f->attachment,
		  f->created ? f->attachment.object : NULL);
}

/* Stores a new object ID, so that the upload can resume. */
static void adopt_object(struct uploader *u)
{
	struct pending_upload_file *f = &u->upload.file[u->file];
	const struct tus *tus = &u->put.tus;
	struct quipu *q = u->op.q;

	if (tus->state == TUS_CREATE || tus->state == TUS_REJECTED ||
	    (f->created && memcmp(f->attachment.object, tus->object, sizeof tus->object) == 0) ||
	    !begin_write(u))
		return;
	memcpy(f->attachment.object, tus->object, sizeof tus->object);
	f->created = true;
	pending_upload_store(q->db, q->vault, q->rand, &u->upload);
}

static void queue_message(struct uploader *u)
{
	struct quipu *q = u->op.q;
	struct quipu_error error;
	uint64_t message;

	if (!begin_write(u))
		return;
	if (add_to_timeline(u, &message, &error))
		fail(u, &error);
	else
		delete_upload(q, u->upload.id);
	runtime_flush_soon(q);
}

static void poll_uploader(struct runtime_op *op)
{
	struct uploader *u = (struct uploader *)op;
	struct bytes name = u->upload.file[u->file].attachment.name;
	struct quipu_error cause, error;
	int rv;

	adopt_object(u);
	rv = op->finished ? QUIPU_ERR_BUSY : put_poll(&u->put, &cause);
	if (rv == QUIPU_OK && u->file + 1 == u->upload.n) {
		queue_message(u);
	} else if (rv == QUIPU_OK) {
		u->file++;
		start_file(u);
		runtime_wake(op->q);
	} else if (rv != QUIPU_ERR_BUSY && !db_error(op->q->db)) {
		name = name.len ? name : bytes_text("a file");
		runtime_fail(&error, rv, cause.name, "cannot upload %.*s: %s", (int)name.len,
			     (const char *)name.data, cause.message);
		fail(u, &error);
	}
}

/* ---- Scheduling -------------------------------------------------------------------------- */

static bool may_start(struct quipu *q, uint64_t conversation)
{
	LIST_FOREACH(it, &q->attachments->uploads->active)
		if (container_of(it, struct uploader, link)->upload.to == conversation)
			return false;
	return true;
}

/* Takes over `storage`. */
static void start(struct quipu *q, const struct pending_upload *upload, struct buf *storage)
{
	static const struct runtime_op_type type = { .size = sizeof(struct uploader),
						     .needs = RUNTIME_ACTIVE,
						     .poll = poll_uploader,
						     .release = stop };
	struct uploader *u = runtime_op_start(q, &type, NULL);

	if (!u)
		return;
	list_append(&q->attachments->uploads->active, &u->link);
	u->upload = *upload;
	u->storage = *storage;
	buf_init(storage);
	u->put = (struct put){ .q = q, .on_progress = on_progress };
	start_file(u);
}

void uploads_poll(struct quipu *q)
{
	struct pending_upload upload;
	struct buf storage = BUF_INIT;
	struct quipu_error error;

	if (!abandoned_retry_is_due(q) && !q->attachments->uploads_due)
		return;
	q->attachments->uploads_due = false;
	LIST_FOREACH_SAFE(it, &q->attachments->uploads->active) {
		struct uploader *u = container_of(it, struct uploader, link);

		if (!pending_upload_exists(q->db, u->upload.id))
			stop(&u->op); /* another process has canceled it */
	}
	abandoned_delete_next(q);
	if (abandoned_is_deleting(q))
		return; /* the next upload may need the quota */
	for (uint64_t id = 0; (id = pending_upload_next(q->db, id));) {
		if (uploads_failure(q, id))
			continue;
		if (pending_upload_load(q->db, q->vault, id, &upload, &storage) == 0) {
			if (may_start(q, upload.to))
				start(q, &upload, &storage);
		} else if (!db_error(q->db)) {
			runtime_fail(&error, QUIPU_ERR_STORAGE, "damaged",
				     "cannot upload a file: its database record is damaged");
			drop(q, id, &error);
		}
	}
	prim_wipe(&upload, sizeof upload);
	prim_wipe_buf(&storage);
}

bool uploads_busy(struct quipu *q)
{
	return q->attachments->uploads_due || abandoned_is_deleting(q) ||
	       !list_empty(&q->attachments->uploads->active);
}

/* ---- Listing and canceling --------------------------------------------------------------- */

static struct quipu_upload describe(struct quipu *q, void *result,
				    const struct pending_upload *upload)
{
	const struct quipu_error *failure = uploads_failure(q, upload->id);
	struct quipu_message *m;
	struct content c;

	pending_upload_content(&c, upload);
	m = timeline_preview(q, result, &c);
	m->time_ms = upload->id >> UPLOAD_ID_RANDOM_BITS;
	m->waiting = "uploading";
	prim_wipe(&c, sizeof c);
	if (failure)
		failure = memcpy(result_alloc(result, sizeof *failure), failure, sizeof *failure);
	return (struct quipu_upload){ upload->id, upload->after, failure, m };
}

bool uploads_exist(struct quipu *q, uint64_t conversation)
{
	struct pending_upload upload;
	struct buf storage = BUF_INIT;
	bool found = false;

	for (uint64_t id = 0; !found && (id = pending_upload_next(q->db, id));)
		found = pending_upload_load(q->db, q->vault, id, &upload, &storage) == 0 &&
			upload.to == conversation;
	prim_wipe(&upload, sizeof upload);
	prim_wipe_buf(&storage);
	return found;
}

/* uploads_poll() reports and deletes a damaged row. */
int quipu_get_uploads(struct quipu *q, uint64_t conversation, struct quipu_uploads **uploads,
		      struct quipu_error *error)
{
	struct pending_upload upload;
	struct buf storage = BUF_INIT;
	struct quipu_uploads *list;
	struct quipu_upload *items;
	int rv = runtime_enter(q, 0, error);

	*uploads = NULL;
	if (rv)
		return rv;
	list = result_new(sizeof *list);
	list->items = items = result_alloc(list, UPLOADS_MAX * sizeof *items);
	for (uint64_t id = 0; list->n < UPLOADS_MAX && (id = pending_upload_next(q->db, id));)
		if (pending_upload_load(q->db, q->vault, id, &upload, &storage) == 0 &&
		    (!conversation || upload.to == conversation))
			items[list->n++] = describe(q, list, &upload);
	prim_wipe(&upload, sizeof upload);
	prim_wipe_buf(&storage);
	rv = runtime_leave(q, QUIPU_OK, error);
	if (rv)
		quipu_free(list);
	else
		*uploads = list;
	return rv;
}

int quipu_cancel_upload(struct quipu *q, uint64_t upload, struct quipu_error *error)
{
	struct quipu_error cause;
	int rv = runtime_enter(q, 0, error);

	if (rv)
		return rv;
	if (db_write(q->db) && pending_upload_exists(q->db, upload))
		abandon(q, upload);
	else
		rv = runtime_fail(error, QUIPU_ERR_NOT_FOUND, "not-found",
				  "cannot cancel the upload: it has already ended");
	rv = runtime_leave(q, rv, error);
	if (rv)
		return rv;
	runtime_fail(&cause, QUIPU_ERR_DENIED, "cancelled", "%s", quipu_explain("cancelled"));
	sending_on_upload_failed(q, upload, &cause);
	return QUIPU_OK;
}

uint64_t quipu_pending_count(struct quipu *q)
{
	uint64_t n;

	if (runtime_enter(q, RUNTIME_ACCOUNT, NULL))
		return 0;
	n = counter_get(q, COUNTER_PENDING) + pending_upload_count(q->db);
	runtime_leave(q, QUIPU_OK, NULL);
	return n;
}
