/* Reports which conversations and files use the device's storage, and removes local copies of
 * attachments without deleting their messages. */
#include "client/attachments/catalog.h"
#include "client/attachments/files.h"
#include "client/attachments/recovery.h"
#include "client/timeline/expiry.h"
#include "client/timeline/model/message.h"

#include <inttypes.h>

/* The stored attachments of the conversation ?1, or of all if that is 0. */
#define OF_STORED                                                      \
	" FROM attachments JOIN files ON files.id = file WHERE stored" \
	" AND ?1 IN (0, conversation)"

static void list_conversations(struct quipu *q, uint64_t conversation, struct quipu_usage *usage)
{
	sqlite3_stmt *s = db_query(q->db,
				   "SELECT conversation, count(*), sum(size), count(*) OVER ()"
				   " FROM (SELECT DISTINCT conversation, file, size" OF_STORED ")"
				   " GROUP BY 1 ORDER BY 3 DESC, 1",
				   "i", conversation);
	struct quipu_conversation_usage *items = NULL;

	while (db_step(q->db, s)) {
		if (!items)
			items = result_alloc(usage, (size_t)db_u64(s, 3) * sizeof *items);
		items[usage->n_conversations++] = (struct quipu_conversation_usage){
			.conversation = db_u64(s, 0), .files = db_u64(s, 1), .bytes = db_u64(s, 2)
		};
	}
	usage->conversations = items;
}

/* Returns false if the message is corrupt. */
static bool describe_file(struct quipu *q, void *result, uint64_t message, uint64_t attachment,
			  struct quipu_stored_file *file)
{
	struct quipu_message m = { 0 };
	struct msgrow row;

	if (msgrow_get(q, message, &row))
		message_fill(q, result, &row, &m);
	*file = (struct quipu_stored_file){ .conversation = m.conversation, .message = message };
	for (size_t i = 0; i < m.n_attachments; i++)
		if (m.attachments[i].id == attachment)
			file->attachment = &m.attachments[i];
	return file->attachment;
}

static void list_largest(struct quipu *q, uint64_t conversation, struct quipu_usage *usage)
{
	struct quipu_stored_file *items = result_alloc(usage, QUIPU_LARGEST_MAX * sizeof *items);
	/* SQLite takes `message` from the row that has the minimum. */
	sqlite3_stmt *s = db_query(q->db,
				   "SELECT message, min(attachments.id)" OF_STORED
				   " GROUP BY file ORDER BY size DESC, 2 LIMIT ?2",
				   "ii", conversation, QUIPU_LARGEST_MAX);

	while (db_step(q->db, s))
		usage->n_largest += describe_file(q, usage, db_u64(s, 0), db_u64(s, 1),
						  &items[usage->n_largest]);
	usage->largest = items;
}

int quipu_get_usage(struct quipu *q, uint64_t conversation, struct quipu_usage **usage,
		    struct quipu_error *error)
{
	int rv = expiry_enter(q, RUNTIME_ACCOUNT, error);

	*usage = NULL;
	if (rv)
		return rv;
	*usage = result_new(sizeof **usage);
	list_conversations(q, conversation, *usage);
	list_largest(q, conversation, *usage);
	rv = runtime_leave(q, QUIPU_OK, error);
	if (rv) {
		quipu_free(*usage);
		*usage = NULL;
	}
	return rv;
}

/* Returns the number of bytes that are freed. */
static uint64_t remove_copy(struct quipu *q, uint64_t attachment)
{
	struct attachment_row row;

	if (!catalog_get(q, attachment, &row) || !row.stored ||
	    db_scalar(q->db, "SELECT upload <> 0 FROM files WHERE id = ?", "i", row.file) ||
	    recovery_is_forwarding(q, row.file))
		return 0;
	catalog_set_stored(q, files_discard_content(q, row.file), false);
	return row.size;
}

int quipu_remove_local_copies(struct quipu *q, uint64_t conversation, uint64_t attachment,
			      uint64_t *freed, struct quipu_error *error)
{
	struct attachment_row row;
	int rv = expiry_enter(q, RUNTIME_ACCOUNT, error);

	*freed = 0;
	if (rv)
		return rv;
	db_write(q->db);
	if (!conversation == !attachment)
		rv = runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				  "cannot remove files: select a conversation or an attachment");
	else if (attachment && !catalog_get(q, attachment, &row))
		rv = runtime_fail(error, QUIPU_ERR_NOT_FOUND, "not-found",
				  "cannot remove attachment %" PRIu64 ": no such attachment",
				  attachment);
	else if (attachment)
		*freed = remove_copy(q, attachment);
	else
		while ((attachment = db_scalar(q->db,
					       "SELECT id FROM attachments WHERE conversation = ?"
					       " AND id > ? ORDER BY id",
					       "ii", conversation, attachment)))
			*freed += remove_copy(q, attachment);
	return runtime_leave(q, rv, error);
}
