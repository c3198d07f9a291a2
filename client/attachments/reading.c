/* Decrypts an attachment for the application, after downloading it if necessary.
 *
 * A stored file has matched the sender's digest, so only the tags of its chunks are checked. If one
 * fails, the file is downloaded again, and reading continues at that chunk. */
#include "base/alloc.h"
#include "client/attachments/catalog.h"
#include "client/attachments/downloads.h"
#include "client/attachments/files.h"
#include "client/attachments/limits.h"
#include "client/attachments/module.h"
#include "client/attachments/reading.h"
#include "client/attachments/recovery.h"
#include "client/attachments/transfers.h"
#include "client/quipu_kinds.h"
#include "client/timeline/exchange/queue.h"
#include "client/timeline/exchange/read_times.h"
#include "client/timeline/model/message.h"

#include <inttypes.h>
#include <stdlib.h>

#define ANSWER_WAIT_MS 20000 /* for another device to upload an expired file again */
#define ATTEMPTS_MAX 16	     /* each must change the row, so this is reached only on a full disk */
#define OTHER_PROCESS_POLL_MS 100

struct reading {
	struct runtime_op *op;
	struct list link;
	uint64_t attachment, file, len;
	struct attachment_keys keys;
	bool (*write)(void *arg, const void *data, size_t size);
	void *arg;
	struct local_file *source;
	uint32_t chunk;	    /* the next one */
	unsigned attempts;  /* downloads that this reading has started */
	bool repaired;	    /* it has discarded a damaged file */
	uint64_t answer_us; /* end of the wait for an answer, or 0 */
};

const struct quipu_op *reading_find_op(struct quipu *q, uint64_t file)
{
	LIST_FOREACH(it, &q->attachments->readings) {
		const struct reading *r = container_of(it, struct reading, link);

		if (r->file == file && !r->op->finished)
			return r->op->user;
	}
	return NULL;
}

void reading_on_download_failed(struct quipu *q, uint64_t attachment,
				const struct quipu_error *error)
{
	LIST_FOREACH(it, &q->attachments->readings) {
		const struct reading *r = container_of(it, struct reading, link);

		if (r->attachment == attachment)
			runtime_op_fail(r->op, error->code, error->name, "%s", error->message);
	}
}

static void fail_missing(struct reading *r)
{
	runtime_op_fail(r->op, QUIPU_ERR_NOT_FOUND, "not-found", "no such attachment %" PRIu64,
			r->attachment);
}

static struct reading *start_reading(struct runtime_op *op, uint64_t attachment, bool view_once,
				     bool (*write)(void *arg, const void *data, size_t size),
				     void *arg)
{
	struct reading *r = xmalloc(sizeof *r);
	struct buf storage = BUF_INIT;
	struct attachment_row row;
	struct attachment a;

	*r = (struct reading){ .op = op, .attachment = attachment, .write = write, .arg = arg };
	list_append(&op->q->attachments->readings, &r->link);
	if ((view_once ? timeline_get_any_attachment : timeline_get_attachment)(op->q, attachment,
										&a, &storage) &&
	    catalog_get(op->q, attachment, &row)) {
		r->file = row.file;
		r->len = a.len;
		attachment_derive_keys(&r->keys, a.key);
	} else {
		fail_missing(r);
	}
	prim_wipe(&a, sizeof a);
	prim_wipe_buf(&storage);
	return r;
}

struct reading *reading_new(struct runtime_op *op, uint64_t attachment,
			    bool (*write)(void *arg, const void *data, size_t size), void *arg)
{
	return start_reading(op, attachment, false, write, arg);
}

void reading_free(struct reading *r)
{
	if (!r)
		return;
	local_file_close(&r->source);
	list_remove(&r->link);
	runtime_wake(r->op->q); /* its download may no longer be needed */
	prim_wipe(r, sizeof *r);
	free(r);
}

/* ---- Obtaining the file ------------------------------------------------------------------ */

static void await_answer(struct reading *r, const struct attachment_row *row)
{
	struct quipu *q = r->op->q;

	if (!limits_has_consent(q, row->conversation, row->author) &&
	    (r->answer_us ? attachments_reached(q, r->answer_us) :
			    !recovery_has_other_devices(q))) {
		runtime_op_fail(r->op, QUIPU_ERR_DENIED, "not-accepted",
				"cannot download attachment: it is no longer on the server, and is "
				"requested from its sender once you accept or unblock the chat");
		return;
	}
	if (!r->answer_us) {
		r->answer_us = attachments_after_ms(q, ANSWER_WAIT_MS);
		if (!runtime_wants_connection(q))
			quipu_connect(q);
		runtime_warn(q, QUIPU_ERR_NETWORK, "requested",
			     "the file is no longer on the server; requesting it again");
	}
	if (attachments_reached(q, r->answer_us))
		runtime_op_fail(
			r->op, QUIPU_ERR_BUSY, "requested",
			"cannot download attachment: it is no longer on the server, and has "
			"been requested again; it arrives when a device that has it is online");
	else if (!q->engine)
		attachments_reached(q, attachments_after_ms(q, OTHER_PROCESS_POLL_MS));
}

/* Tries the server first, even if the stored state is a failure, which may be out of date. */
static void obtain(struct reading *r, const struct attachment_row *row)
{
	struct quipu *q = r->op->q;

	local_file_close(&r->source);
	if (downloads_is_active(q, row->file))
		return;
	if (r->attempts == ATTEMPTS_MAX) {
		runtime_op_fail(
			r->op, QUIPU_ERR_STORAGE, "store",
			"cannot download attachment: the database does not record the outcome");
	} else if (!r->attempts || row->step == FETCH_NONE || row->step == FETCH_QUEUED) {
		if (!downloads_request(q, row, r->attempts++ == 0))
			fail_missing(r);
	} else if (row->step == FETCH_FAILED) {
		runtime_op_fail(r->op, QUIPU_ERR_NOT_FOUND, "gone",
				"cannot download attachment: it is no longer on the server, and no "
				"other device has supplied it");
	} else {
		await_answer(r, row);
	}
}

/* ---- Decrypting -------------------------------------------------------------------------- */

/* Returns ERR_AGAIN if there is more to do, and ERR_CLOSED if the application refused the data. */
static int decrypt_slice(struct reading *r, uint8_t chunk[ATTACHMENT_ENCRYPTED_CHUNK],
			 struct err *e)
{
	struct attachment_range range;

	for (unsigned i = 0; i < SLICE_BYTES / ATTACHMENT_CHUNK; i++) {
		int rv;

		AZ(attachment_chunk_range(r->len, r->chunk, &range));
		rv = local_file_read(r->source, range.offset, chunk, range.n, e);
		if (rv)
			return rv;
		if (attachment_open_chunk(&r->keys, r->chunk, &range, chunk))
			return ERR_CORRUPT;
		if (range.plaintext_len && !r->write(r->arg, chunk, range.plaintext_len))
			return ERR_CLOSED;
		if (range.last)
			return 0;
		r->chunk++;
	}
	runtime_wake(r->op->q);
	return ERR_AGAIN;
}

static int decrypt(struct reading *r, struct err *e)
{
	uint8_t *chunk;
	uint64_t size;
	int rv;

	if (!r->source)
		r->source = local_file_open(r->op->q, r->file, false);
	rv = local_file_ready(r->source, &size, e);
	if (rv)
		return rv;
	chunk = xmalloc(ATTACHMENT_ENCRYPTED_CHUNK);
	rv = decrypt_slice(r, chunk, e);
	prim_wipe(chunk, ATTACHMENT_ENCRYPTED_CHUNK);
	free(chunk);
	return rv;
}

/* If a fresh copy fails too, the sender has encrypted it wrongly. */
static void on_damaged(struct reading *r)
{
	local_file_close(&r->source);
	if (r->repaired) {
		runtime_op_fail(r->op, QUIPU_ERR_VERIFY, "digest",
				"cannot read attachment %" PRIu64
				": the data failed authentication",
				r->attachment);
		return;
	}
	r->repaired = true;
	r->attempts = 0;
	catalog_set_stored(r->op->q, r->file, false);
}

static void fail_decryption(struct reading *r, int rv, const struct err *e)
{
	runtime_op_fail(r->op, QUIPU_ERR_STORAGE, "file", "cannot read attachment %" PRIu64 ": %s",
			r->attachment,
			rv == ERR_CLOSED  ? "the application did not accept the data" :
			rv == ERR_CORRUPT ? "the file is damaged" :
					    e->msg);
}

bool reading_poll(struct reading *r)
{
	struct attachment_row row;
	struct err e;
	int rv;

	if (!catalog_get(r->op->q, r->attachment, &row)) {
		if (!db_error(r->op->q->db))
			fail_missing(r);
		return false;
	}
	if (r->file != row.file) { /* the user has removed the local copy */
		local_file_close(&r->source);
		r->file = row.file;
	}
	if (!row.stored) {
		obtain(r, &row);
		return false;
	}
	rv = decrypt(r, &e);
	if (rv == ERR_CORRUPT || rv == ERR_NOT_FOUND)
		on_damaged(r);
	else if (rv && rv != ERR_AGAIN)
		fail_decryption(r, rv, &e);
	return rv == 0;
}

struct read_op {
	struct runtime_op op;
	struct reading *reading;
};

static void poll_op(struct runtime_op *op)
{
	if (reading_poll(((struct read_op *)op)->reading))
		runtime_op_succeed(op);
}

static void release_op(struct runtime_op *op)
{
	reading_free(((struct read_op *)op)->reading);
}

int quipu_read_attachment(struct quipu *q, uint64_t attachment,
			  bool (*write)(void *arg, const void *data, size_t size), void *arg,
			  struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct read_op),
						     .needs = RUNTIME_ACCOUNT,
						     .poll = poll_op,
						     .release = release_op };
	struct read_op *op = runtime_op_start(q, &type, user);

	if (!op)
		return user->error.code;
	op->reading = reading_new(&op->op, attachment, write, arg);
	return QUIPU_OK;
}

/* ---- View-once messages ------------------------------------------------------------------ */

/* The first pass discards the data, so that a failed download or a damaged file does not use the
 * message up. The second has the key only in memory, and the file only because it is still open. */
struct open_op {
	struct read_op read;
	uint64_t message;
	bool (*write)(void *arg, const void *data, size_t size);
	bool erased;
};

static bool discard(void *arg, const void *data, size_t size)
{
	(void)arg, (void)data, (void)size;
	return true;
}

/* Loads the message. Fails the operation and returns false if it cannot be opened. */
static bool load_unopened(struct open_op *o, struct msgrow *row)
{
	struct quipu *q = o->read.op.q;
	bool found = msgrow_get(q, o->message, row) && row->kind == QUIPU_MESSAGE_VIEW_ONCE &&
		     row->lane == LANE_VISIBLE && !msgrow_has_expired(q, row);
	const char *cause = !found		      ? "no such view-once message" :
			    row->author == q->account ? "only its recipients can" :
			    row->flags & ROW_PLAYED   ? "it has been opened already" :
			    msgrow_is_spent(row)      ? "only a device that has received it can" :
							NULL;

	if (db_error(q->db))
		runtime_op_fail_err(&o->read.op, db_error(q->db));
	else if (cause)
		runtime_op_fail(&o->read.op, found ? QUIPU_ERR_DENIED : QUIPU_ERR_NOT_FOUND,
				found ? "denied" : "not-found",
				"cannot open message %" PRIu64 ": %s", o->message, cause);
	return !o->read.op.finished;
}

/* The write lock decides between several operations and processes. */
static bool erase_durably(struct open_op *o)
{
	struct content notice = { .kind = CONTENT_OPENED };
	struct quipu *q = o->read.op.q;
	struct msgrow row;
	uint64_t id;

	if (db_write(q->db) && load_unopened(o, &row)) {
		read_times_apply(&row, clock_wall_ms(q->clock));
		read_times_play(q, &row);
		notice.ref.sender = row.author;
		memcpy(notice.ref.mid, row.mid, sizeof row.mid);
		if (limits_has_consent(q, row.conversation, row.author))
			queue_content(q, row.conversation, &notice, 0, &id, NULL);
		runtime_flush_now(q);
	}
	if (db_error(q->db))
		runtime_op_fail_err(&o->read.op, db_error(q->db));
	return !o->read.op.finished;
}

static void poll_open(struct runtime_op *op)
{
	struct open_op *o = (struct open_op *)op;
	struct reading *r = o->read.reading;
	struct msgrow row;
	struct err e;
	int rv;

	if (!o->erased) {
		if (!load_unopened(o, &row) || !reading_poll(r) || !erase_durably(o))
			return;
		o->erased = true;
		r->write = o->write;
		r->chunk = 0;
	}
	rv = decrypt(r, &e);
	if (!rv)
		runtime_op_succeed(op);
	else if (rv != ERR_AGAIN)
		fail_decryption(r, rv, &e);
}

int quipu_open_once(struct quipu *q, uint64_t message,
		    bool (*write)(void *arg, const void *data, size_t size), void *arg,
		    struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct open_op),
						     .needs = RUNTIME_ACCOUNT,
						     .poll = poll_open,
						     .release = release_op };
	struct open_op *o = runtime_op_start(q, &type, user);
	struct msgrow row;

	if (!o)
		return user->error.code;
	o->message = message;
	o->write = write;
	if (load_unopened(o, &row))
		o->read.reading = start_reading(&o->read.op, row.attachment, true, discard, arg);
	return QUIPU_OK;
}
