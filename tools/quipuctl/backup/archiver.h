/* Copies the shards' Raft entries and restrictions from a running cluster to the log of a backup
 * (tools/backup/log.h), in rounds that each end with a restore point.
 *
 * Functions that return int return 0, or an error code that `f` describes. ERR_TRUNCATED means
 * that the log cannot be continued, so that the backup needs a new log and new snapshots. */
#ifndef QUIPU_TOOLS_QUIPUCTL_BACKUP_ARCHIVER_H
#define QUIPU_TOOLS_QUIPUCTL_BACKUP_ARCHIVER_H

#include "tools/quipuctl/backup/cut.h"

/* The end of a shard's Raft log. */
struct log_tail {
	uint64_t index;
	uint64_t history; /* fsm_history() at `index` */
};

struct archiver {
	struct backup_source *source;
	struct backup_store *store; /* a second handle, so a round can interrupt another file */
	struct backup_log_writer log;
	struct backup_cut cut;		 /* of the latest round */
	struct backup_log_item previous; /* the backup's latest point when it was opened, if any */
	uint64_t listing_due_us;
	struct {
		struct log_tail tail;  /* of the entries copied so far */
		uint64_t restrictions; /* number copied so far */
	} shards[SHARDS_MAX];
};

/* Prepares a zeroed archiver for the locked backup `store`. If `resume` is not NULL, it continues
 * the backup's log if that is intact and the epoch is the same, and otherwise it starts a new log.
 * *resume is the latest point that this process has reported, or zeros. Always call
 * archiver_close() afterwards. */
int archiver_open(struct archiver *a, struct backup_source *source, struct backup_store *store,
		  const struct backup_log_mark *resume, struct failure *f);
void archiver_close(struct archiver *a);

/* Starts the part of the log that the next catalog will name. Returns it without its end. */
struct backup_log_range archiver_begin_snapshots(struct archiver *a);

/* Chooses a restore point, and stores everything up to it. After a failure with f->by_node,
 * another round may follow. `allow_partial` (see cut_take()) requires that the previous round has
 * succeeded or the log was resumed, and that no snapshots have begun since. */
int archiver_round(struct archiver *a, bool allow_partial, struct failure *f);

/* Checks that the stored log leads from the snapshots of the new `catalog` to the latest round.
 * Returns 0, ERR_CORRUPT if a snapshot has another history, or the error of reading the log. */
int archiver_check_snapshots(const struct archiver *a, const json_t *catalog, struct err *e);

/* Checks that the destination still has all files of `catalog` and of the log. If not, it tells the
 * nodes that there is no backup, and fails like backup_log_check_files(). Skips the check if
 * listings are slow and the previous one was recent. */
int archiver_check_files(struct archiver *a, const json_t *catalog, struct failure *f);

/* Makes all nodes keep their recent entries. Unless `catalog` is NULL, also reports to them that a
 * continuous backup with that catalog is complete up to the latest round. */
void archiver_report(struct archiver *a, const json_t *catalog);

#endif
