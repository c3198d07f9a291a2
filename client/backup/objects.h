/* The `backup_objects` table, a copy of the server's list of the objects in the backup.
 *
 * Each run begins by updating it. The server's list therefore decides what must be uploaded, and
 * what can be deleted, whatever an earlier run or a restore of the server has left behind. An
 * attachment is found by its digest, and a chunk by its name, which only this table has. */
#ifndef QUIPU_CLIENT_BACKUP_OBJECTS_H
#define QUIPU_CLIENT_BACKUP_OBJECTS_H

#include "client/attachments/catalog.h"
#include "client/backup/run.h"
#include "client/content/attachment.h"

struct backup_object {
	uint8_t id[BACKUP_OBJECT_LEN];
	uint8_t digest[SHA256_LEN];
	uint64_t size;
	uint64_t file; /* in the `files` table, or 0 */
	bool complete; /* otherwise its upload can be resumed */
};

/* Updates the table and run->state.quota, marks all objects as unused, and calls `next`. */
void objects_list(struct backup_run *run, void (*next)(struct backup_run *run));
/* Deletes the unused objects from the server, and calls `next`. With `spare_root`, it keeps those
 * that the server's root may refer to. */
void objects_sweep(struct backup_run *run, bool spare_root, void (*next)(struct backup_run *run));
/* Records that the root refers to the used chunks. Unless that is `certain`, it may also still
 * refer to the earlier ones. */
void objects_set_root(struct quipu *q, bool certain);

/* Records that the root refers to no unknown object, if run->root shows that. */
void objects_release_unknown(const struct backup_run *run);

/* The find_other_copy hook of client/attachments/module.h. It marks `object` as damaged. */
bool objects_find_other_copy(struct quipu *q, const struct attachment *a, bool retry,
			     uint8_t object[BACKUP_OBJECT_LEN]);

/* These mark an object as used, and return false if there is none. A damaged file does not count if
 * this device has its content, and so can replace it. */
bool objects_use_file(struct quipu *q, const uint8_t digest[SHA256_LEN],
		      const struct attachment_row *row, struct backup_object *o);
bool objects_use_chunk(struct quipu *q, struct backup_ref *ref); /* sets ref->object */

/* Records a complete upload, as used. */
void objects_add(struct quipu *q, const struct backup_object *o);
/* Records the name of a chunk, and marks it as used. */
void objects_name_chunk(struct quipu *q, const struct backup_ref *ref);
/* Returns the number of attachments that the backup has, but the device does not. */
uint64_t objects_count_remote_files(struct quipu *q);
/* Returns the total size in bytes. */
uint64_t objects_size(struct quipu *q);

#endif
