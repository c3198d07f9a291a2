/* Restores the objects of tiered storage (log/store/tier.h) from a backup. */
#ifndef QUIPU_TOOLS_QUIPUCTL_BACKUP_RESTORE_OBJECTS_H
#define QUIPU_TOOLS_QUIPUCTL_BACKUP_RESTORE_OBJECTS_H

#include "tools/backup/store.h"

struct restore_objects {
	struct backup_store *source;
	bool verify_only;
	struct bucket *bucket; /* NULL if tier.location is not set */
	uint64_t restore_id;
};

/* Gives a restored shard a new directory in the bucket, so that the cluster from which the backup
 * was taken is not affected. Then verifies the shard's objects and copies them there, unless the
 * restore of another node has done so. Blocks. Returns 0, ERR_CORRUPT, ERR_CONFIG, or an error of
 * the backup or the bucket. */
int restore_objects(const struct restore_objects *r, struct store *store, uint32_t shard,
		    struct err *e);

#endif
