/* Encrypts the files of a new message into the device's files, and stores its pending upload
 * (upload.h). That hands the rest to the holder of the device lock, which is usually this process.
 * The operation then only waits, so it neither delays a handover nor depends on getting the device
 * back. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "client/attachments/files.h"
#include "client/attachments/limits.h"
#include "client/attachments/media_type.h"
#include "client/attachments/module.h"
#include "client/attachments/sending.h"
#include "client/attachments/transfers.h"
#include "client/attachments/uploads.h"
#include "client/timeline/model/rows.h"
#include "client/timeline/send.h"

#include <stdlib.h>

#define SOURCE_WAIT_MAX_MS 50 /* between the attempts to read a source that has no data */

enum sending_step {
	SENDING_PREPARING, /* the owner has yet to call sending_stage() */
	SENDING_ENCRYPTING,
	SENDING_SYNCING,
	SENDING_COMMITTING, /* the row is written; the next run shows whether it was committed */
	SENDING_WAITING,
};

/* The file that is being encrypted. */
struct encryption {
	struct attachment_encryptor encryptor;
	uint8_t in[ATTACHMENT_CHUNK], out[ATTACHMENT_ENCRYPTED_CHUNK];
	size_t filled;	  /* bytes in `in` */
	uint64_t written; /* bytes in the file */
	bool at_end;	  /* of the source */
};

struct sending {
	struct runtime_op *op;
	struct quipu_sent *sent;
	struct list link;
	enum sending_step step;
	bool keyed; /* the draft has an idempotency key */
	struct pending_upload upload;
	struct buf storage; /* for the ranges of `upload` */
	struct {
		long (*read)(void *arg, void *data, size_t size);
		void *arg;
		uint64_t id;
		struct local_file *local;
	} files[CONTENT_ATTACHMENTS_MAX];
	unsigned file, uninspected;
	struct encryption *encryption;
	uint64_t done, total, wait_ms;
	struct progress_meter meter;
};

static void fail(struct sending *s, const struct quipu_error *error)
{
	runtime_op_fail(s->op, error->code, error->name, "%s", error->message);
}

static void succeed(struct sending *s, uint64_t message, bool duplicate)
{
	if (s->sent)
		*s->sent = (struct quipu_sent){ .id = message, .duplicate = duplicate };
	runtime_op_succeed(s->op);
}

/* Replaces what the upload borrows with copies. */
static void copy_spans(struct sending *s)
{
	struct buf storage = BUF_INIT;

	buf_reserve(&storage, 2 * CONTENT_MAX); /* growing would leave unwiped copies */
	pending_upload_encode(&storage, &s->upload);
	AZ(pending_upload_decode(&s->upload, s->upload.id, storage.data, storage.len));
	prim_wipe_buf(&s->storage);
	s->storage = storage;
}

static void end_encryption(struct sending *s)
{
	for (unsigned i = 0; i < CONTENT_ATTACHMENTS_MAX; i++)
		local_file_close(&s->files[i].local);
	if (s->encryption)
		prim_wipe(s->encryption, sizeof *s->encryption);
	free(s->encryption);
	s->encryption = NULL;
}

/* ---- Waiting for the upload -------------------------------------------------------------- */

static bool waits_for(const struct sending *s, uint64_t upload)
{
	return s->step >= SENDING_COMMITTING && s->upload.id == upload && !s->op->finished;
}

bool sending_is_staging(struct quipu *q, uint64_t conversation)
{
	LIST_FOREACH(it, &q->attachments->sendings) {
		const struct sending *s = container_of(it, struct sending, link);

		if (s->step < SENDING_COMMITTING && s->upload.to == conversation &&
		    !s->op->finished)
			return true;
	}
	return false;
}

const struct quipu_op *sending_find_op(struct quipu *q, uint64_t upload)
{
	LIST_FOREACH(it, &q->attachments->sendings)
		if (waits_for(container_of(it, struct sending, link), upload))
			return container_of(it, struct sending, link)->op->user;
	return NULL;
}

void sending_on_upload_failed(struct quipu *q, uint64_t upload, const struct quipu_error *error)
{
	LIST_FOREACH(it, &q->attachments->sendings)
		if (waits_for(container_of(it, struct sending, link), upload))
			fail(container_of(it, struct sending, link), error);
}

static void report_missing_upload(struct sending *s)
{
	struct quipu_error reason;

	quipu_state(s->op->q, &reason);
	if (s->step == SENDING_COMMITTING && reason.code == QUIPU_ERR_STORAGE)
		fail(s, &reason);
	else
		runtime_op_fail(s->op, QUIPU_ERR_SERVER, "upload-failed",
				"cannot upload the files: the upload was canceled, or failed in "
				"another process");
}

static void poll_upload(struct sending *s)
{
	struct quipu *q = s->op->q;
	bool pending = pending_upload_exists(q->db, s->upload.id);
	uint64_t message = pending ? 0 : timeline_find_own(q, s->upload.to, s->upload.mid);

	if (!pending && !message) {
		if (!db_error(q->db))
			report_missing_upload(s);
		return;
	}
	if (s->step == SENDING_COMMITTING)
		runtime_emit(q, &(struct quipu_event){ .type = QUIPU_EVENT_STAGED,
						       .op = s->op->user,
						       .total = s->upload.n });
	s->step = SENDING_WAITING;
	if (message || s->upload.detached)
		succeed(s, message, false);
}

/* Makes the operation wait for a pending upload of the same message, if there is one. That has the
 * same message ID or, with `by_content`, the same draft and unchanged files. */
static bool join_pending(struct sending *s, bool by_content)
{
	struct quipu *q = s->op->q;
	struct pending_upload other;
	struct buf storage = BUF_INIT;
	bool found = false;

	for (uint64_t id = 0; !found && (id = pending_upload_next(q->db, id));)
		found = pending_upload_load(q->db, q->vault, id, &other, &storage) == 0 &&
			other.to == s->upload.to &&
			(by_content ? pending_upload_same(&other, &s->upload) :
				      memcmp(other.mid, s->upload.mid, sizeof other.mid) == 0);
	if (found) {
		s->step = SENDING_COMMITTING;
		s->upload.id = other.id;
		s->upload.n = other.n;
		memcpy(s->upload.mid, other.mid, sizeof other.mid);
		uploads_retry(q, other.id);
	}
	prim_wipe(&other, sizeof other);
	prim_wipe_buf(&storage);
	return found;
}

static bool check_capacity(struct sending *s)
{
	if (pending_upload_count(s->op->q->db) < UPLOADS_MAX)
		return true;
	runtime_op_fail(s->op, QUIPU_ERR_BUSY, "uploads-full",
			"cannot send: %d messages are already waiting for uploads", UPLOADS_MAX);
	return false;
}

/* IDs order the uploads by age. The time keeps the ID of a completed one from being reused. */
static uint64_t new_upload_id(struct quipu *q)
{
	uint64_t id = clock_wall_ms(q->clock) << UPLOAD_ID_RANDOM_BITS |
		      rand_below(q->rand, 1u << UPLOAD_ID_RANDOM_BITS);

	id &= INT64_MAX;
	for (uint64_t later; (later = pending_upload_next(q->db, id - 1));)
		id = later + 1;
	return id;
}

/* A call with the same idempotency key may have overtaken this one. */
static void store_upload(struct sending *s)
{
	struct quipu *q = s->op->q;
	uint64_t message;

	db_write(q->db);
	message = timeline_find_own(q, s->upload.to, s->upload.mid);
	if (message) {
		succeed(s, message, true);
	} else if (!join_pending(s, false) && check_capacity(s)) {
		s->upload.id = new_upload_id(q);
		s->upload.after = counter_get(q, COUNTER_CHANGES);
		for (unsigned i = 0; i < s->upload.n; i++)
			files_assign(q, s->files[i].id, &s->upload.file[i].attachment,
				     s->upload.id);
		pending_upload_store(q->db, q->vault, q->rand, &s->upload);
		s->step = SENDING_COMMITTING;
		runtime_flush_soon(q);
		uploads_changed(q);
		limits_report_space(q);
	}
	end_encryption(s);
}

/* ---- Encrypting -------------------------------------------------------------------------- */

static void fail_file(struct sending *s, struct err *e)
{
	struct bytes name = s->upload.file[s->file].attachment.name;

	if (e->code == ERR_FORMAT) {
		runtime_op_fail(s->op, QUIPU_ERR_DENIED, "metadata", "%.*s: %s", (int)name.len,
				(const char *)name.data, e->msg);
		return;
	}
	err_wrap(e, "cannot attach %.*s", (int)name.len, name.len ? (const char *)name.data : "");
	runtime_op_fail_err(s->op, e);
}

/* Reads until the input is a full chunk, or the source has ended. */
static int fill_input(struct sending *s, struct err *e)
{
	struct encryption *enc = s->encryption;

	while (enc->filled < sizeof enc->in && !enc->at_end) {
		size_t wanted = sizeof enc->in - enc->filled;
		long n = s->files[s->file].read(s->files[s->file].arg, enc->in + enc->filled,
						wanted);

		if (n == QUIPU_ERR_BUSY) {
			s->wait_ms = min_u64(2 * s->wait_ms + 1, SOURCE_WAIT_MAX_MS);
			attachments_reached(s->op->q, attachments_after_ms(s->op->q, s->wait_ms));
			return ERR_AGAIN;
		}
		if (n < 0 || (size_t)n > wanted)
			return err_set(e, ERR_IO, "cannot read the file");
		s->wait_ms = 0;
		s->done += (size_t)n;
		enc->filled += (size_t)n;
		enc->at_end = n == 0;
	}
	return 0;
}

static int write_output(struct sending *s, size_t n, struct err *e)
{
	struct encryption *enc = s->encryption;

	enc->written += n;
	return n ? local_file_write(s->files[s->file].local, enc->written - n, enc->out, n, e) : 0;
}

static int encrypt_input(struct sending *s, struct err *e)
{
	struct encryption *enc = s->encryption;
	size_t consumed, n;

	if (s->uninspected >> s->file & 1 && !enc->encryptor.a->len &&
	    media_kind_of_content(enc->in, enc->filled) != MEDIA_OTHER)
		return err_set(e, ERR_FORMAT,
			       "cannot remove metadata from a pipe, or from a file that is still "
			       "being written");
	n = attachment_encrypt_update(&enc->encryptor, enc->in, enc->filled, &consumed, enc->out);
	if (consumed != enc->filled)
		return err_set(e, ERR_TOO_LARGE, "the file exceeds %llu bytes", ATTACHMENT_LEN_MAX);
	enc->filled = 0;
	return write_output(s, n, e);
}

static int encrypt_slice(struct sending *s, struct err *e)
{
	struct encryption *enc = s->encryption;
	int rv = 0;

	if (!limits_has_space(s->op->q, SLICE_BYTES))
		return err_set(e, ERR_NOSPACE, "the storage is full");
	for (uint64_t end = enc->written + SLICE_BYTES;
	     !rv && enc->written < end && !enc->encryptor.ended;) {
		rv = fill_input(s, e);
		if (!rv && enc->filled)
			rv = encrypt_input(s, e);
		else if (!rv)
			rv = write_output(s, attachment_encrypt_final(&enc->encryptor, enc->out),
					  e);
	}
	if (!rv && enc->encryptor.ended)
		s->step = SENDING_SYNCING;
	return rv;
}

static void begin_file(struct sending *s)
{
	struct encryption *enc = s->encryption;

	s->step = SENDING_ENCRYPTING;
	enc->written = enc->filled = 0;
	enc->at_end = false;
	attachment_encrypt_init(&enc->encryptor, &s->upload.file[s->file].attachment,
				s->op->q->rand);
}

static void poll_file(struct sending *s)
{
	struct local_file *local = s->files[s->file].local;
	struct quipu *q = s->op->q;
	bool syncing = s->step == SENDING_SYNCING;
	uint64_t size;
	struct err e;
	int rv = local_file_ready(local, &size, &e);

	if (!rv)
		rv = syncing ? local_file_sync(local, &e) : encrypt_slice(s, &e);
	if (s->done)
		attachments_report(q, &s->meter, s->upload.file[s->file].attachment.name,
				   (struct quipu_event){ .op = s->op->user,
							 .phase = QUIPU_PHASE_ENCRYPT,
							 .done = s->done,
							 .total = max_u64(s->total, s->done) });
	if (rv == ERR_AGAIN)
		return;
	if (rv) {
		fail_file(s, &e);
	} else if (syncing && s->file + 1 == s->upload.n) {
		store_upload(s);
	} else if (syncing) {
		s->file++;
		begin_file(s);
	}
	runtime_wake(q);
}

void sending_poll(struct sending *s)
{
	if (s->step >= SENDING_COMMITTING)
		poll_upload(s);
	else if (s->step != SENDING_PREPARING)
		poll_file(s);
}

/* ---- Starting ---------------------------------------------------------------------------- */

void *sending_start_op(struct quipu *q, const struct runtime_op_type *type, size_t n,
		       struct quipu_op *user)
{
	struct quipu_error error;
	void *op;

	if (n == 0 || n > QUIPU_ATTACHMENTS_MAX) {
		runtime_fail(&error, QUIPU_ERR_INVALID, "invalid",
			     "cannot send: a message must have 1 to %d files",
			     QUIPU_ATTACHMENTS_MAX);
	} else if (runtime_enter(q, RUNTIME_CONNECT, &error) == QUIPU_OK) {
		/* Only the holder sees the progress of an upload, so that has taken the device. */
		op = runtime_op_start(q, type, user);
		if (runtime_leave(q, QUIPU_OK, &error) && op)
			runtime_op_fail(op, error.code, error.name, "%s", error.message);
		return op;
	}
	runtime_op_reject(user, error.code, error.name, "%s", error.message);
	return NULL;
}

static void set_draft(struct sending *s, uint64_t to, const struct content *c,
		      const struct quipu_draft *draft)
{
	s->keyed = draft->idempotency_key;
	s->upload = (struct pending_upload){ .to = to,
					     .reply_author = c->ref.sender,
					     .timer_s = c->timer_s,
					     .ttl_s = draft->ttl_s,
					     .view_once = c->kind == CONTENT_VIEW_ONCE,
					     .original = draft->flags & QUIPU_SEND_ORIGINAL,
					     .detached = draft->flags & QUIPU_SEND_DETACHED };
	memcpy(s->upload.mid, c->mid, sizeof c->mid);
	memcpy(s->upload.reply_mid, c->ref.mid, sizeof c->ref.mid);
	buf_reserve(&s->storage, c->text.len + c->ranges.len + 1);
	buf_put(&s->storage, c->text.data, c->text.len);
	buf_put(&s->storage, c->ranges.data, c->ranges.len);
	s->upload.text = bytes_of(s->storage.data, c->text.len);
	s->upload.ranges = bytes_of(s->storage.data + c->text.len, c->ranges.len);
}

struct sending *sending_new(struct runtime_op *op, uint64_t to, const struct quipu_draft *draft,
			    struct quipu_sent *sent)
{
	static const struct quipu_draft no_text;
	struct sending *s = xcalloc(1, sizeof *s);
	struct buf storage = BUF_INIT;
	struct quipu_error error;
	struct quipu_sent earlier;
	struct content c;

	s->op = op;
	s->sent = sent;
	list_append(&op->q->attachments->sendings, &s->link);
	draft = draft ? draft : &no_text;
	if (timeline_compose(op->q, to, draft, true, &c, &storage, &earlier, &error))
		fail(s, &error);
	else if (earlier.duplicate)
		succeed(s, earlier.id, true);
	else
		set_draft(s, to, &c, draft);
	prim_wipe_buf(&storage);
	if (s->keyed)
		join_pending(s, false);
	return s;
}

bool sending_needs_files(const struct sending *s)
{
	return s->step == SENDING_PREPARING && !s->op->finished;
}

void sending_set_sources(struct sending *s, const struct pending_upload_file *files, size_t n)
{
	s->upload.n = (unsigned)n;
	memcpy(s->upload.file, files, n * sizeof *files);
	if (!s->keyed)
		join_pending(s, true);
}

static struct attachment describe(const struct quipu_file *f)
{
	return (struct attachment){
		.name = bytes_text(f->name ? f->name : ""),
		.type = bytes_text(f->media_type ? f->media_type : "application/octet-stream"),
		.width = f->width,
		.height = f->height,
		.duration_ms = f->duration_ms,
		.blurhash = bytes_text(f->blurhash ? f->blurhash : ""),
		.thumb = f->thumbnail ? bytes_of(f->thumbnail->data, f->thumbnail->size) :
					bytes_of(NULL, 0),
	};
}

void sending_stage(struct sending *s, const struct quipu_file *files, size_t n,
		   unsigned uninspected)
{
	struct quipu *q = s->op->q;
	struct quipu_error error;
	struct err e;

	s->upload.n = (unsigned)n;
	s->uninspected = uninspected;
	for (size_t i = 0; i < n; i++) {
		struct attachment *a = &s->upload.file[i].attachment;

		*a = describe(&files[i]);
		if (s->upload.view_once)
			a->name = a->blurhash = a->thumb = bytes_text("");
	}
	if (pending_upload_check(&s->upload, &e))
		runtime_op_fail(s->op, QUIPU_ERR_INVALID, "invalid", "%s", e.msg);
	if (s->op->finished || !check_capacity(s))
		return;
	copy_spans(s);
	AZ(runtime_enter(q, 0, NULL));
	for (size_t i = 0; i < n; i++) {
		s->files[i].read = files[i].read;
		s->files[i].arg = files[i].arg;
		s->files[i].id = files_create(q, NULL);
		s->files[i].local = local_file_open(q, s->files[i].id, true);
		s->total += files[i].size;
	}
	s->encryption = xmalloc(sizeof *s->encryption);
	begin_file(s);
	if (runtime_leave(q, QUIPU_OK, &error))
		fail(s, &error);
}

void sending_free(struct sending *s)
{
	if (!s)
		return;
	end_encryption(s);
	list_remove(&s->link);
	prim_wipe_buf(&s->storage);
	prim_wipe(s, sizeof *s);
	free(s);
}

struct send_op {
	struct runtime_op op;
	struct sending *sending;
};

static void poll_op(struct runtime_op *op)
{
	sending_poll(((struct send_op *)op)->sending);
}

static void release_op(struct runtime_op *op)
{
	sending_free(((struct send_op *)op)->sending);
}

int quipu_send_data(struct quipu *q, uint64_t conversation, const struct quipu_draft *draft,
		    const struct quipu_file *files, size_t n, struct quipu_sent *sent,
		    struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct send_op),
						     .needs = RUNTIME_ACTIVE,
						     .poll = poll_op,
						     .release = release_op };
	struct send_op *op = sending_start_op(q, &type, n, user);

	if (!op)
		return user->error.code;
	op->sending = sending_new(&op->op, conversation, draft, sent);
	if (sending_needs_files(op->sending))
		sending_stage(op->sending, files, n, 0);
	return QUIPU_OK;
}
