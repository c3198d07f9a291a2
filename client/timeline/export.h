/* Export and import of the message history, for history transfer and backups.
 *
 * A record holds one message with its delivery state, its attachment pointers and the fact of its
 * deletion; or one edit, reaction, timer change or verified group change. Records can be imported
 * in any order and any number of times. Pending, rejected, undecryptable and disappearing messages
 * are not exported; unsupported ones are, and view-once messages without their content. export.c
 * describes the encoding.
 *
 * Both functions work in any process, inside a local call or a hook of a module. */
#ifndef QUIPU_CLIENT_TIMELINE_EXPORT_H
#define QUIPU_CLIENT_TIMELINE_EXPORT_H

#include "client/timeline/query.h"

#define TIMELINE_RECORD_MAX (CONTENT_MAX + 1024) /* bytes */

enum timeline_record {
	TIMELINE_RECORD_NONE,	 /* export: no record is left; import: nothing was new */
	TIMELINE_RECORD_MESSAGE, /* a chat message */
	TIMELINE_RECORD_OTHER,	 /* a record that users do not count as a message */
	TIMELINE_RECORD_INVALID, /* import: the record is malformed, and was ignored */
};

/* Replaces the content of `record`, which the caller wipes, with the newest record before the
 * cursor, and moves the cursor to it. It skips records from before the Unix time since_ms, except
 * deleted messages, whose deletion may be more recent. After a storage error the result is
 * TIMELINE_RECORD_NONE, so check db_error(). */
enum timeline_record timeline_export(struct quipu *q, struct timeline_cursor *cursor,
				     uint64_t since_ms, struct buf *record);
/* The same, but adds the IDs of the corrupt rows that it skips to the checksum *corrupt. */
enum timeline_record timeline_export_checked(struct quipu *q, struct timeline_cursor *cursor,
					     uint64_t since_ms, struct buf *record,
					     uint64_t *corrupt);

/* Validates a record and merges it in the open transaction, without causing message events. It
 * replaces an undecryptable or corrupt copy of the message, and never restores a deleted one. */
enum timeline_record timeline_import(struct quipu *q, struct bytes record);

struct msgrow;
/* Loads the stored row of the message that a record holds. Returns false if there is none. */
bool timeline_find_record(struct quipu *q, struct bytes record, struct msgrow *row);

#endif
