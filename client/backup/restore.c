/* Restores a backup on the device that has registered with its recovery key.
 *
 * Each chunk is merged in the transaction that records the progress, so an interrupted restore
 * continues with the next one. A chunk that is missing or damaged is skipped, and reported at the
 * end. Attachments enter the queue of downloads as their messages arrive. */
#include "base/minmax.h"
#include "client/attachments/catalog.h"
#include "client/attachments/tus.h"
#include "client/backup/objects.h"
#include "client/history/records.h"
#include "client/timeline/export.h"
#include "client/timeline/model/message.h"

#include <stdio.h>

#define RATE_LIMIT_WAIT_MS 1000

struct restoring {
	struct backup_run run;
	struct backup_ref ref; /* of the chunk that is being fetched */
	struct buf records;
	struct buf refs; /* struct backup_ref[], from the manifest */
};

static void release(struct runtime_op *op)
{
	struct restoring *r = (struct restoring *)op;

	backup_release_run(op);
	prim_wipe_buf(&r->records);
	buf_release(&r->refs);
}

static void queue_files(struct quipu *q, struct bytes record)
{
	struct attachment_row row;
	struct backup_object o;
	struct msgrow message;

	if (!timeline_find_record(q, record, &message))
		return;
	for (uint64_t id = message.attachment;
	     id && catalog_get(q, id, &row) && row.message == message.id; id++) {
		struct buf storage = BUF_INIT;
		struct attachment a;

		if (timeline_get_attachment(q, id, &a, &storage) &&
		    objects_use_file(q, a.digest, &row, &o) && o.complete && !row.stored)
			catalog_set_object(q, &row, o.id, true);
		prim_wipe(&a, sizeof a);
		prim_wipe_buf(&storage);
	}
}

/* Returns false if a record is malformed. */
static bool merge_chunk(struct restoring *r)
{
	struct cursor c = cursor_of(r->records.data, r->records.len);
	struct history_counts counts = { 0 };
	struct quipu *q = r->run.op.q;
	struct archive_record record;

	history_merge(q, buf_bytes(&r->records), &counts);
	while (archive_next(&c, &record))
		if (record.kind == ARCHIVE_MESSAGE) {
			r->run.state.restored++;
			queue_files(q, record.data);
		}
	return !counts.invalid;
}

/* Merging the other records could bring back what the user has removed since. */
static bool repair_from_chunk(struct restoring *r)
{
	struct cursor c = cursor_of(r->records.data, r->records.len);
	struct archive_record record;
	struct msgrow row;

	while (archive_next(&c, &record)) {
		r->run.state.restored += record.kind == ARCHIVE_MESSAGE;
		if ((record.kind == ARCHIVE_MESSAGE || record.kind == ARCHIVE_TIMELINE) &&
		    timeline_find_record(r->run.op.q, record.data, &row))
			timeline_import(r->run.op.q, record.data);
	}
	return true;
}

/* The next backup replaces any chunk that was damaged. */
static void finish_repairing(struct backup_run *run)
{
	run->state.state = QUIPU_BACKUP_ON;
	run->state.repairing = false;
	backup_store_state(run);
	backup_continue_with_next_run(run);
}

static void finish(struct restoring *r)
{
	struct backup_state *state = &r->run.state;
	size_t chunks = r->refs.len / sizeof r->ref;

	state->state = state->damaged_chunks ? QUIPU_BACKUP_INCOMPLETE : QUIPU_BACKUP_ON;
	backup_store_state(&r->run);
	if (!state->damaged_chunks) /* the chunks of earlier runs are not marked as used */
		db_exec(r->run.op.q->db, "UPDATE backup_objects SET rooted = name NOT NULL", "");
	if (!state->damaged_chunks)
		runtime_op_succeed(&r->run.op);
	else if (r->run.other_key)
		runtime_op_fail(&r->run.op, QUIPU_ERR_VERIFY, "backup-damaged",
				"%s: it was replaced under a new recovery key; register again with "
				"that key",
				r->run.action);
	else if (!chunks)
		runtime_op_fail(&r->run.op, QUIPU_ERR_VERIFY, "backup-damaged",
				"%s: the list of its parts is missing or damaged", r->run.action);
	else
		runtime_op_fail(&r->run.op, QUIPU_ERR_VERIFY, "backup-damaged",
				"%s: %u of its %zu parts are missing or damaged; the others were "
				"restored",
				r->run.action, state->damaged_chunks, chunks);
}

static void request_chunk(struct restoring *r, uint32_t delay_ms);

static void fetch_next(struct restoring *r)
{
	size_t at = r->run.state.next_chunk * sizeof r->ref;

	if (at >= r->refs.len) {
		if (r->run.state.repairing)
			finish_repairing(&r->run);
		else
			finish(r);
		return;
	}
	memcpy(&r->ref, r->refs.data + at, sizeof r->ref);
	request_chunk(r, 0);
}

static bool read_manifest(struct restoring *r)
{
	struct cursor c = cursor_of(r->records.data, r->records.len);
	struct archive_record record;

	if (!archive_next(&c, &record) || record.kind != ARCHIVE_MANIFEST ||
	    record.data.len % sizeof r->ref)
		return false;
	buf_put(&r->refs, record.data.data, record.data.len);
	return r->refs.len != 0;
}

/* Only the gateway can say that a chunk is missing or wrong. A proxy's page is retried. */
static void on_chunk(struct runtime_op *op, const struct runtime_response *response)
{
	struct restoring *r = (struct restoring *)op;
	const struct client_response *http = response->http;
	bool valid, is_manifest = !r->refs.len;

	if (response->status == 429) {
		request_chunk(r, RATE_LIMIT_WAIT_MS);
		return;
	}
	if (!tus_is_from_gateway(http) || (!response->ok && response->status != 404)) {
		runtime_op_fail_response(op, response, r->run.action);
		return;
	}
	valid = response->ok &&
		backup_decrypt_chunk(&r->run.keys, op->q->account, r->ref.name,
				     bytes_of(client_response_body(http), (size_t)http->length),
				     &r->records) &&
		(is_manifest		? read_manifest(r) :
		 r->run.state.repairing ? repair_from_chunk(r) :
					  merge_chunk(r));
	if (valid)
		objects_name_chunk(op->q, &r->ref);
	r->run.state.damaged_chunks += !valid;
	r->run.state.next_chunk += !is_manifest;
	backup_store_state(&r->run);
	fetch_next(r);
}

static void request_chunk(struct restoring *r, uint32_t delay_ms)
{
	char object[64], path[80];
	const struct runtime_request request = { .method = "GET",
						 .path = path,
						 .delay_ms = delay_ms };

	tus_object_path(object, r->ref.object);
	snprintf(path, sizeof path, "%s?direct=1", object);
	runtime_op_request(&r->run.op, &request, on_chunk);
}

static void fetch_manifest(struct backup_run *run)
{
	struct restoring *r = (struct restoring *)run;

	r->ref = run->state.manifest;
	request_chunk(r, 0);
}

/* The former device may have replaced the backup after the user had chosen it. For a repair, or
 * after a transfer of the primary role, no manifest is known, and a restore of the server may have
 * lost the root. */
static void on_root_fetched(struct backup_run *run)
{
	struct backup_state *state = &run->state;
	bool inherited = prim_is_zero(&state->manifest, sizeof state->manifest);
	bool replaced = inherited || run->root.sequence > state->sequence;

	if (inherited && !run->root.sequence) {
		state->state = QUIPU_BACKUP_ON;
		state->repairing = false;
		backup_store_state(run);
		runtime_op_succeed(&run->op);
		return;
	}
	if (replaced) {
		state->sequence = max_u64(state->sequence, run->root.sequence);
		state->time_ms = run->root.time_ms;
		state->messages = run->root.messages;
		state->manifest = run->root.manifest;
	}
	if (replaced || state->state == QUIPU_BACKUP_INCOMPLETE) {
		state->state = QUIPU_BACKUP_RESTORING;
		state->restored = state->next_chunk = state->damaged_chunks = 0;
	}
	objects_list(run, fetch_manifest);
}

void backup_start_restoring(struct quipu *q)
{
	static const struct runtime_op_type type = { BACKUP_RUN_TYPE,
						     .size = sizeof(struct restoring),
						     .release = release };
	struct backup_run *run = backup_start_run(q, &type, "cannot restore the backup");

	if (run)
		backup_fetch_root(run, on_root_fetched);
}
