/* Checks the files of a shard's snapshot while they are streamed: that they match the manifest, and
 * that the shard's log continues the log in the backup that is being replaced. */
#ifndef QUIPU_TOOLS_BACKUP_CHECK_H
#define QUIPU_TOOLS_BACKUP_CHECK_H

#include "tools/backup/catalog.h"

#define BACKUP_HISTORY_ADVICE                                                                 \
	"if the cluster has lost its data, restore it from this backup, and otherwise use a " \
	"new destination"

/* Appends the bytes of a file that follow `offset` to `out`: at least one, at most a few MiB, and
 * none beyond its expected size. Returns 0 or an error code. */
typedef int backup_source_cb(void *arg, uint64_t offset, struct buf *out, struct err *e);

/* The caller sets the first four fields and zeroes the others. */
struct backup_check {
	const struct snap_manifest *manifest;
	const json_t *previous; /* the shard's entry in the catalog to be replaced, or NULL */
	json_int_t file;	/* number of the file to check next; -1 is the manifest */
	const struct tier_object *object; /* if set, the next file is this object instead */

	/* Results of checking file 0. */
	struct buf *objects; /* if set, receives the stored form of each object with buf_lv() */
	bool has_checked_rows;
	char aligned_root[BACKUP_SHA]; /* for the catalog; empty if unknown */
	char history[17];	       /* fsm_history() in hexadecimal, for the catalog */
	bool history_unknown;	       /* the snapshot has no hash to compare with `previous` */

	struct frontier tree; /* see struct snap_stream */
};

/* Compares the logs as far as the manifest allows, for a caller that may not check file 0. Returns
 * 0 or ERR_EXISTS. */
int backup_check_manifest(const struct backup_check *check, struct err *e);

/* Reads all `bytes` bytes of a file from `source`, and checks them unless `check` is NULL. Returns
 * 0, the source's error, ERR_CORRUPT, or ERR_EXISTS if the log does not continue `previous`. */
int backup_check_file(struct backup_check *check, uint64_t bytes, backup_source_cb *source,
		      void *arg, struct err *e);

#endif
