/* The log of a cluster backup: the Raft entries that follow its snapshots, and the cluster's
 * restrictions (docs/decisions/0087, docs/reference/disk-format.md).
 *
 * The log is a sequence of numbered files that are linked by their checksums. The catalog names its
 * first file and is not rewritten when a file is added. A file may end with a restore point. A
 * restore replays the entries up to the latest point, and ignores the files after it.
 *
 * All functions block, and return 0 or an error code. */
#ifndef QUIPU_TOOLS_BACKUP_LOG_H
#define QUIPU_TOOLS_BACKUP_LOG_H

#include "base/crypto/hash.h"
#include "consensus/fsm/cmd.h"
#include "tools/backup/store.h"

#define TABLE "tools/backup/log.tbl"
#include "base/codec/schema_declare.inc"

/* Removes the first entry from backup_run.entries. Returns false at the end, or if the entry is
 * malformed, in which case entries->len is not 0. */
bool backup_take_entry(struct bytes *entries, uint64_t *term, struct bytes *payload);

/* Returns the number of shards in a restore point. */
uint32_t backup_point_shards(const struct backup_point *point);

/* A file in memory. Start with zeros, and finally release `stored`. */
struct backup_log_item {
	uint64_t number;
	struct buf stored;
	struct backup_log_file file; /* points into `stored` */
	uint8_t checksum[SHA256_LEN];
};

/* Fills in `file` and `checksum` from `stored`. Errors: ERR_CORRUPT, ERR_FORMAT. */
int backup_log_decode(struct backup_log_item *item, struct err *e);

/* Reads file `number` of the log `id`. Fails like backup_log_decode(), or with ERR_NOT_FOUND. */
int backup_log_read(struct backup_store *s, const char *id, uint64_t number,
		    struct backup_log_item *out, struct err *e);

/* Reads the file with the latest restore point of a backup. */
int backup_log_latest(struct backup_store *s, const json_t *catalog, struct backup_log_item *out,
		      struct err *e);

/* Returns the size of the catalog's log up to and including the file `latest`. */
uint64_t backup_log_bytes(const json_t *catalog, const struct backup_log_item *latest);

/* Passes the files from the catalog's first one up to number `last` to `cb`, and checks their
 * links. An error of `cb` ends the walk. */
typedef int backup_log_cb(void *arg, const struct backup_log_item *item, struct err *e);
int backup_log_walk(struct backup_store *s, const json_t *catalog, uint64_t last, backup_log_cb *cb,
		    void *arg, struct err *e);

/* Identifies a file of a log. Zeros stand for no file. */
struct backup_log_mark {
	char id[BACKUP_LOG_ID];
	uint64_t number;
	uint8_t checksum[SHA256_LEN];
};

/* Reads the last few files of the log up to file `last`, and checks their links. If `checked`
 * belongs to this log, it starts there instead, and that file must be unchanged. Fails like
 * backup_log_read(). */
int backup_log_check_chain(struct backup_store *s, const json_t *catalog, uint64_t last,
			   struct backup_log_mark checked, struct err *e);

/* Checks that the catalog, the lock, the snapshots and the log up to file `last` exist, with one
 * listing and a read of each file that it omits. Returns ERR_NOT_FOUND otherwise, and ERR_CORRUPT
 * if it finds a restore point after `last`. */
int backup_log_check_files(struct backup_store *s, const json_t *catalog, uint64_t last,
			   struct err *e);

/* Appends files to a log. */
struct backup_log_writer {
	struct backup_store *store;
	char id[BACKUP_LOG_ID];
	uint64_t next;		       /* number of the next file */
	uint8_t previous[SHA256_LEN];  /* checksum of the latest file */
	uint64_t bytes;		       /* size of all files so far */
	struct buf runs, restrictions; /* the caller appends the items of the next file */
};

/* Starts a new log, which no catalog names yet. */
void backup_log_begin(struct backup_log_writer *w, struct backup_store *s);

/* Continues the log of `catalog` after `latest`, the result of backup_log_latest(). Deletes the
 * files that follow it, or returns ERR_CORRUPT if one of them has a restore point. */
int backup_log_resume(struct backup_log_writer *w, struct backup_store *s, const json_t *catalog,
		      const struct backup_log_item *latest, struct err *e);

/* Stores `runs`, `restrictions` and `point`, which may be NULL, as the next file. Returns
 * ERR_CORRUPT if that file exists. */
int backup_log_append(struct backup_log_writer *w, const struct backup_point *point, struct err *e);

/* Returns the writer's latest file. */
struct backup_log_mark backup_log_written(const struct backup_log_writer *w);

void backup_log_release(struct backup_log_writer *w);

#endif
