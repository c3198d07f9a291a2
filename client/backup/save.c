/* Makes a backup. The steps are:
 *
 *   1. Check that the server has the root that this device wrote last, and list its objects.
 *   2. Export all records, cut them into chunks, and upload the chunks that the server lacks.
 *   3. Upload the manifest, and replace the root. That commits the backup.
 *   4. Delete the objects that it does not use.
 *   5. Upload the attachments that the server lacks, newest first, while the quota allows.
 *
 * Reading everything each time needs no record of what has changed, so no change can be missed, and
 * a deleted message leaves the backup too. */
#include "base/minmax.h"
#include "client/attachments/catalog.h"
#include "client/attachments/put.h"
#include "client/backup/objects.h"
#include "client/history/contact_records.h"
#include "client/timeline/export.h"
#include "client/timeline/model/message.h"
#include "client/timeline/model/pools.h"

#define SLICE_RECORDS 250 /* per runtime_run(), so that messages wait for a few milliseconds */
#define RESERVED_PART 10  /* attachments leave this fraction of the quota to the chunks */
#define UNWANTED_PART 100 /* the fraction for rows that the user has not consented to */
#define UPLOAD_TRIES 4	  /* failed requests in a row, after which the run fails */

enum step { STEP_WAITING, STEP_CHUNKS, STEP_MANIFEST, STEP_FILES };

struct saving {
	struct backup_run run;
	enum step step;
	uint64_t changes, timers, time_ms; /* when the export began */
	uint64_t messages;
	uint64_t corrupt;    /* see timeline_export_checked() */
	uint64_t unwanted;   /* bytes; see UNWANTED_PART */
	struct buf contacts; /* their records, of which the first `contacts_read` bytes are done */
	size_t contacts_read;
	struct timeline_cursor cursor;
	bool exported;		    /* the cursor has passed the oldest record */
	struct buf record, records; /* the latest record, and those of the current chunk */
	struct buf refs;	    /* struct backup_ref[], of the chunks so far */
	struct backup_ref ref;	    /* of the latest chunk */
	bool over_quota;	    /* the export continues only to find the unused objects */
	struct buf files;	    /* the IDs (u64) of the attachments to upload */
	size_t files_done;
	uint64_t size, omitted; /* bytes on the server, and files that do not fit */
	/* The upload in progress. */
	bool uploading;
	struct put put;
	struct buf chunk;
	struct backup_object object;
};

static void stop(struct backup_run *run)
{
	put_stop(&((struct saving *)run)->put);
}

static void release(struct runtime_op *op)
{
	struct saving *s = (struct saving *)op;

	backup_release_run(op);
	prim_wipe_buf(&s->contacts);
	prim_wipe_buf(&s->record);
	prim_wipe_buf(&s->records);
	buf_release(&s->refs);
	buf_release(&s->files);
	buf_release(&s->chunk);
}

/* ---- Attachments ------------------------------------------------------------------------- */

/* Returns false if the attachment is gone. Sets `o->complete` only if the backup has the file. */
static bool find_file(struct quipu *q, const struct attachment_row *row, struct backup_object *o,
		      bool *found)
{
	struct buf storage = BUF_INIT;
	struct attachment a;
	bool exists = timeline_get_attachment(q, row->id, &a, &storage);

	*o = (struct backup_object){ 0 };
	*found = exists && objects_use_file(q, a.digest, row, o);
	prim_wipe(&a, sizeof a);
	prim_wipe_buf(&storage);
	return exists;
}

/* A file stays in the backup as long as its message, even if the device no longer has it. */
static void note_files(struct saving *s, const struct msgrow *message)
{
	struct quipu *q = s->run.op.q;
	struct attachment_row row;
	struct backup_object o;
	bool found;

	for (uint64_t id = message->attachment;
	     id && catalog_get(q, id, &row) && row.message == message->id; id++)
		if (find_file(q, &row, &o, &found) && row.stored && !o.complete)
			buf_u64(&s->files, id);
}

static void start_file(struct saving *s, uint64_t attachment)
{
	uint64_t quota = s->run.state.quota;
	struct quipu *q = s->run.op.q;
	struct attachment_row row;
	bool begun;

	if (!catalog_get(q, attachment, &row) || !row.stored ||
	    !find_file(q, &row, &s->object, &begun) || s->object.complete)
		return;
	if (!begun && s->size + row.size > quota - quota / RESERVED_PART) {
		s->omitted++;
		return;
	}
	s->size += begun ? 0 : row.size;
	s->object.size = row.size;
	s->uploading = true;
	put_start_backup(&s->put, row.file, NULL, row.size, s->object.digest,
			 begun ? s->object.id : NULL);
}

static void upload_files(struct saving *s)
{
	struct backup_state *state = &s->run.state;

	for (unsigned n = 0; n < SLICE_RECORDS && !s->uploading && s->files_done < s->files.len;
	     n++, s->files_done += 8)
		start_file(s, get_u64(s->files.data + s->files_done));
	if (s->uploading || s->files_done < s->files.len)
		return;
	state->finished_ms = s->time_ms;
	state->changes = s->changes;
	state->timers = s->timers;
	state->chunks = (uint32_t)(s->refs.len / sizeof s->ref);
	state->omitted_files = s->omitted;
	backup_store_state(&s->run);
	runtime_op_succeed(&s->run.op);
}

static void begin_files(struct backup_run *run)
{
	((struct saving *)run)->step = STEP_FILES;
	((struct saving *)run)->size = objects_size(run->op.q);
}

/* ---- The root ---------------------------------------------------------------------------- */

static void on_root_replaced(struct runtime_op *op, const struct runtime_response *r)
{
	struct saving *s = (struct saving *)op;

	if (r->status == 404) {
		runtime_op_fail(op, QUIPU_ERR_DENIED, "no-number", "%s: %s", s->run.action,
				quipu_explain("no-number"));
	} else if (!r->ok) {
		runtime_op_fail_response(op, r, s->run.action);
	} else {
		s->run.state.sequence++;
		s->run.state.time_ms = s->time_ms;
		s->run.state.messages = s->messages;
		backup_store_state(&s->run);
		objects_set_root(op->q, true);
		objects_sweep(&s->run, false, begin_files);
	}
}

static void replace_root(struct saving *s)
{
	struct runtime_request request = { .method = "PUT", .path = "/v1/backup", .sign = true };
	struct backup_root root = { .sequence = s->run.state.sequence + 1,
				    .time_ms = s->time_ms,
				    .messages = s->messages,
				    .manifest = s->ref };
	struct quipu *q = s->run.op.q;
	struct buf encrypted = BUF_INIT;

	s->step = STEP_WAITING;
	if (!sessions_export_identity(q->sessions, &root)) {
		runtime_op_fail(&s->run.op, QUIPU_ERR_BUSY, "publish",
				"%s: the account's device list is not published yet",
				s->run.action);
		return;
	}
	backup_encrypt_root(&s->run.keys, q->account, &root, q->rand, &encrypted);
	prim_wipe(&root, sizeof root);
	request.json = json_pack("{s:o}", "root", json_bytes(encrypted.data, encrypted.len));
	buf_release(&encrypted);
	objects_set_root(q, false); /* the response may be lost */
	runtime_op_request(&s->run.op, &request, on_root_replaced);
}

static void report_quota(struct backup_run *run)
{
	runtime_op_fail(&run->op, QUIPU_ERR_SERVER, "backup-quota", "%s: %s", run->action,
			quipu_explain("backup-quota"));
}

/* ---- Chunks ------------------------------------------------------------------------------ */

static void report_too_large(struct saving *s)
{
	runtime_op_fail(&s->run.op, QUIPU_ERR_INVALID, "too-large",
			"%s: the history exceeds the size that a backup can have", s->run.action);
}

/* The last step deletes what the previous backup does not need either, such as the attachments of
 * deleted messages, so that the user can make room. */
static void on_chunk_done(struct saving *s)
{
	if (s->step == STEP_CHUNKS) {
		buf_put(&s->refs, &s->ref, sizeof s->ref);
	} else if (s->over_quota) {
		s->step = STEP_WAITING;
		objects_sweep(&s->run, true, report_quota);
	} else {
		replace_root(s);
	}
}

static void end_chunk(struct saving *s)
{
	const struct bytes records = buf_bytes(&s->records);
	struct quipu *q = s->run.op.q;

	if (!records.len)
		return;
	backup_name_chunk(s->ref.name, &s->run.keys, records);
	buf_clear(&s->chunk);
	if (objects_use_chunk(q, &s->ref) || s->over_quota) {
		on_chunk_done(s);
	} else if (s->refs.len > BACKUP_CHUNKS_MAX * sizeof s->ref ||
		   backup_encrypt_chunk(&s->run.keys, q->account, records, q->rand, &s->chunk)) {
		report_too_large(s);
	} else {
		s->object = (struct backup_object){ .size = s->chunk.len };
		sha256(s->chunk.data, s->chunk.len, s->object.digest);
		s->uploading = true;
		put_start_backup(&s->put, 0, s->chunk.data, s->chunk.len, s->object.digest, NULL);
	}
	buf_clear(&s->records);
}

static void add_record(struct saving *s, enum archive_kind kind, struct bytes record, bool last)
{
	archive_put(&s->records, kind, record);
	if (last || backup_ends_chunk(&s->run.keys, record, s->records.len))
		end_chunk(s);
}

/* Strangers must not be able to fill the quota. */
static bool fits_share(struct saving *s, const struct msgrow *row)
{
	if (!pools_may_discard(s->run.op.q, row))
		return true;
	s->unwanted += s->record.len;
	return s->unwanted <= s->run.state.quota / UNWANTED_PART;
}

/* The contacts end their chunk, so that a new message does not upload their pictures again. */
static void add_next_record(struct saving *s)
{
	struct quipu *q = s->run.op.q;
	enum timeline_record type;
	struct msgrow row;

	if (s->contacts_read < s->contacts.len) {
		struct cursor c = cursor_of(s->contacts.data + s->contacts_read,
					    s->contacts.len - s->contacts_read);
		struct archive_record contact;

		archive_next(&c, &contact);
		s->contacts_read = s->contacts.len - cursor_left(&c);
		add_record(s, ARCHIVE_CONTACT, contact.data, !cursor_left(&c));
	} else if ((type = timeline_export_checked(q, &s->cursor, 0, &s->record, &s->corrupt))) {
		if (!msgrow_get(q, s->cursor.id, &row) || !fits_share(s, &row))
			return;
		s->messages += type == TIMELINE_RECORD_MESSAGE;
		note_files(s, &row);
		add_record(s, type == TIMELINE_RECORD_MESSAGE ? ARCHIVE_MESSAGE : ARCHIVE_TIMELINE,
			   buf_bytes(&s->record), false);
	} else if (!db_error(q->db)) { /* an error must not pass for the end of the history */
		s->exported = true;
		end_chunk(s);
	}
}

/* The previous backup may have the only intact copy of a message that has become corrupt. */
static bool repair_first(struct saving *s)
{
	struct backup_state *state = &s->run.state;
	bool repair = s->corrupt && s->corrupt != state->corrupt && s->run.root.sequence;

	state->corrupt = s->corrupt;
	if (!repair)
		return false;
	state->state = QUIPU_BACKUP_RESTORING;
	state->repairing = true;
	state->manifest = (struct backup_ref){ 0 };
	backup_store_state(&s->run);
	backup_continue_with_next_run(&s->run);
	return true;
}

static void add_records(struct saving *s)
{
	for (unsigned n = 0; n < SLICE_RECORDS && !s->uploading && !s->run.op.finished; n++) {
		if (s->exported && repair_first(s))
			return;
		if (s->exported) {
			s->step = STEP_MANIFEST;
			add_record(s, ARCHIVE_MANIFEST, buf_bytes(&s->refs), true);
			return;
		}
		add_next_record(s);
	}
}

static void collect_contact(void *contacts, struct bytes record)
{
	archive_put(contacts, ARCHIVE_CONTACT, record);
}

/* The server's root is ahead if the response to its upload was lost. */
static void begin_export(struct backup_run *run)
{
	struct saving *s = (struct saving *)run;
	struct quipu *q = run->op.q;

	objects_release_unknown(run);
	run->state.sequence = max_u64(run->state.sequence, run->root.sequence);
	s->step = STEP_CHUNKS;
	s->time_ms = clock_wall_ms(q->clock);
	s->changes = counter_get(q, COUNTER_CHANGES);
	s->timers = runtime_account_state(q)->checksums[CRDT_TIMER];
	buf_reserve(&s->records, ARCHIVE_RAW_MAX);
	buf_reserve(&s->record, CRDT_MAX);
	contacts_export(q, collect_contact, &s->contacts);
	crdt_encode(runtime_account_state(q), &s->record);
	add_record(s, ARCHIVE_STATE, buf_bytes(&s->record), true);
}

/* ---- The run ----------------------------------------------------------------------------- */

static void on_uploaded(struct saving *s)
{
	struct quipu *q = s->run.op.q;

	s->object.complete = true;
	memcpy(s->object.id, s->put.tus.object, sizeof s->object.id);
	objects_add(q, &s->object);
	runtime_emit_change(q, QUIPU_EVENT_BACKUP, 0);
	if (s->step == STEP_FILES)
		return;
	memcpy(s->ref.object, s->object.id, sizeof s->ref.object);
	objects_name_chunk(q, &s->ref);
	on_chunk_done(s);
}

/* Waiting for the upload would hide the cause from the user, and delay the next backup. */
static void report_failing_upload(struct saving *s)
{
	const char *problem = s->put.tus.problem;

	if (*problem)
		runtime_op_fail(&s->run.op, QUIPU_ERR_SERVER, problem, "%s: an upload fails: %s",
				s->run.action, quipu_explain(problem));
	else
		runtime_op_fail(&s->run.op, QUIPU_ERR_NETWORK, "upload-interrupted",
				"%s: an upload is interrupted again and again", s->run.action);
}

static void poll_upload(struct saving *s)
{
	struct quipu_error error;
	int rv = put_poll(&s->put, &error);

	if (rv == QUIPU_ERR_BUSY && s->put.tus.tries < UPLOAD_TRIES)
		return;
	s->uploading = false;
	put_stop(&s->put);
	if (!rv) {
		on_uploaded(s);
	} else if (rv == QUIPU_ERR_BUSY) {
		report_failing_upload(s);
	} else if (s->step == STEP_FILES) {
		s->omitted++;
	} else if (strcmp(error.name, "backup-quota") == 0) {
		s->over_quota = true;
		on_chunk_done(s);
	} else {
		runtime_op_fail(&s->run.op, rv, error.name, "%s: %s", s->run.action, error.message);
	}
}

static void poll_saving(struct runtime_op *op)
{
	struct saving *s = (struct saving *)op;
	bool was_uploading = s->uploading;

	if (s->uploading)
		poll_upload(s);
	else if (s->step == STEP_CHUNKS)
		add_records(s);
	else if (s->step == STEP_FILES)
		upload_files(s);
	if (s->step != STEP_WAITING && !(was_uploading && s->uploading))
		runtime_wake(op->q);
}

static void on_root_fetched(struct backup_run *run)
{
	if (run->root.sequence < run->state.sequence)
		runtime_warn(run->op.q, QUIPU_ERR_VERIFY, "backup-outdated", "%s",
			     quipu_explain("backup-outdated"));
	objects_list(run, begin_export);
}

void backup_start_saving(struct quipu *q)
{
	static const struct runtime_op_type type = { BACKUP_RUN_TYPE, .size = sizeof(struct saving),
						     .poll = poll_saving, .release = release };
	struct saving *s = backup_start_run(q, &type, "cannot back up");

	if (!s)
		return;
	s->put.q = q;
	s->run.stop = stop;
	backup_fetch_root(&s->run, on_root_fetched);
}
