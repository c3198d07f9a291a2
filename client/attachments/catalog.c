/* The `attachments` table has a row for each attachment of each message that has its content. The
 * row names the file, which forwarded copies share, and records how that is being obtained. The
 * key and the description stay in the encrypted body of the message. */
#include "client/attachments/catalog.h"
#include "client/attachments/downloads.h"
#include "client/attachments/files.h"
#include "client/attachments/limits.h"
#include "client/attachments/module.h"
#include "client/attachments/recovery.h"
#include "client/timeline/model/rows.h"

/* Older history is not downloaded automatically. The server has probably deleted its files, and
 * linking a device should not make every contact upload them again. */
#define IMPORTED_AGE_MAX_MS (30 * DAY_MS)

bool catalog_get(struct quipu *q, uint64_t id, struct attachment_row *row)
{
	sqlite3_stmt *s = db_query(q->db,
				   "SELECT message, conversation, author, file, object, step,"
				   " wanted, answers, due_ms, size, stored FROM attachments"
				   " JOIN files ON files.id = file WHERE attachments.id = ?",
				   "i", id);
	struct bytes object;
	int i = 0;

	if (!db_step(q->db, s))
		return false;
	*row = (struct attachment_row){ .id = id };
	row->message = db_u64(s, i++);
	row->conversation = db_u64(s, i++);
	row->author = db_u64(s, i++);
	row->file = db_u64(s, i++);
	object = db_blob(s, i++);
	if (object.len == sizeof row->object)
		memcpy(row->object, object.data, object.len);
	row->step = (enum fetch_step)db_u64(s, i++);
	row->wanted = db_u64(s, i++);
	row->answers = (unsigned)db_u64(s, i++);
	row->due_ms = db_u64(s, i++);
	row->size = db_u64(s, i++);
	row->stored = db_u64(s, i);
	db_done(s);
	return true;
}

void catalog_set_step(struct quipu *q, struct attachment_row *row, enum fetch_step step,
		      uint64_t due_ms)
{
	row->step = step;
	row->due_ms = due_ms;
	db_exec(q->db,
		"UPDATE attachments SET object = ?, step = ?, wanted = ?, answers = ?, due_ms = ?"
		" WHERE id = ?",
		"biiiii", DB_BLOB(row->object, sizeof row->object), step, row->wanted, row->answers,
		due_ms, row->id);
	runtime_emit_change(q, QUIPU_EVENT_ATTACHMENT, row->message);
	attachments_wake(q);
	if (step == FETCH_FAILED)
		recovery_on_fetch_ended(q, row->file);
}

void catalog_set_object(struct quipu *q, struct attachment_row *row, const uint8_t object[16],
			bool wanted)
{
	bool needed = wanted || row->step != FETCH_NONE;

	memcpy(row->object, object, sizeof row->object);
	row->wanted |= wanted;
	catalog_set_step(q, row, needed ? FETCH_QUEUED : FETCH_NONE, 0);
	downloads_on_queued(q);
}

static void announce_file(struct quipu *q, uint64_t file)
{
	sqlite3_stmt *s = db_query(q->db, "SELECT message FROM attachments WHERE file = ?", "i",
				   file);

	while (db_step(q->db, s))
		runtime_emit_change(q, QUIPU_EVENT_ATTACHMENT, db_u64(s, 0));
	attachments_wake(q);
}

void catalog_set_stored(struct quipu *q, uint64_t file, bool stored)
{
	db_exec(q->db, "UPDATE files SET stored = ? WHERE id = ?", "ii", stored, file);
	db_exec(q->db,
		"UPDATE attachments SET step = 0, wanted = 0, answers = 0, due_ms = 0"
		" WHERE file = ?",
		"i", file);
	recovery_on_fetch_ended(q, file);
	announce_file(q, file);
}

/* The forwarding device must have the file, because the recipients can ask no other. If the server
 * has deleted it, only the sender of the original can supply it, so that copy is wanted too. */
static void want_all_copies(struct quipu *q, uint64_t file)
{
	db_exec(q->db,
		"UPDATE attachments SET step = ?, wanted = 1, answers = 0, due_ms = 0"
		" WHERE file = ?",
		"ii", FETCH_QUEUED, file);
	announce_file(q, file);
}

static void add_one(struct quipu *q, const struct msgrow *row, uint64_t id,
		    const struct attachment *a)
{
	uint64_t file = files_find(q, a);
	bool old = row->flags & ROW_IMPORTED &&
		   row->time_ms + IMPORTED_AGE_MAX_MS < runtime_earliest_time_ms(q);
	bool stored;

	if (!file)
		file = files_create(q, a);
	db_exec(q->db, "UPDATE files SET unused = 0 WHERE id = ?", "i", file);
	stored = db_scalar(q->db, "SELECT stored FROM files WHERE id = ?", "i", file);
	db_exec(q->db, "INSERT INTO attachments VALUES(?, ?, ?, ?, ?, ?, ?, 0, 0, 0)", "iiiiibi",
		id, row->id, row->conversation, row->author, file,
		DB_BLOB(a->object, sizeof a->object),
		!stored && !old && limits_is_automatic(a) ? FETCH_QUEUED : FETCH_NONE);
	/* A message of this device that does not come from an upload is a forward. */
	if (!msgrow_is_pending(row) ||
	    db_scalar(q->db, "SELECT upload FROM files WHERE id = ?", "i", file))
		return;
	if (!stored)
		want_all_copies(q, file);
	recovery_on_forward(q, row, a);
}

static void attachments_add(struct quipu *q, const struct msgrow *row, struct bytes body)
{
	struct content c;

	if (!content_read(&c, &q->format, body))
		c.attachments_n = 0; /* the message is shown as corrupt */
	for (unsigned i = 0; i < c.attachments_n; i++)
		add_one(q, row, row->attachment + i, &c.attachments[i]);
	prim_wipe(&c, sizeof c);
	downloads_on_queued(q);
	if (limits_has_consent(q, row->conversation, row->author))
		attachments_wake(q);
}

static void attachments_remove(struct quipu *q, const struct msgrow *row)
{
	struct attachment_row a;

	for (uint64_t id = row->attachment; id && catalog_get(q, id, &a) && a.message == row->id;
	     id++) {
		db_exec(q->db, "DELETE FROM attachments WHERE id = ?", "i", id);
		if (a.step != FETCH_NONE)
			recovery_on_fetch_ended(q, a.file);
		files_release(q, a.file);
	}
}

enum quipu_attachment_state attachments_state(struct quipu *q, uint64_t attachment)
{
	struct attachment_row row;

	if (!catalog_get(q, attachment, &row))
		return QUIPU_ATTACHMENT_UNAVAILABLE;
	if (row.stored)
		return QUIPU_ATTACHMENT_STORED;
	if (downloads_is_active(q, row.file))
		return QUIPU_ATTACHMENT_DOWNLOADING;
	switch (row.step) {
	case FETCH_QUEUED:
		return row.wanted || limits_may_download(q, &row) ? QUIPU_ATTACHMENT_DOWNLOADING :
								    QUIPU_ATTACHMENT_REMOTE;
	case FETCH_EXPIRED:
		return limits_has_consent(q, row.conversation, row.author) ?
			       QUIPU_ATTACHMENT_REQUESTED :
			       QUIPU_ATTACHMENT_REMOTE;
	case FETCH_QUERIED:
		return QUIPU_ATTACHMENT_REQUESTED;
	case FETCH_FAILED:
		return QUIPU_ATTACHMENT_UNAVAILABLE;
	default:
		return QUIPU_ATTACHMENT_REMOTE;
	}
}

const struct attachment_hooks catalog_hooks = { .add = attachments_add,
						.remove = attachments_remove,
						.state = attachments_state };
