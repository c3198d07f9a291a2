/* Reads and updates a cluster backup in a directory or an S3 bucket, with optional
 * encryption. Callers see only plaintext.
 *
 * An update never changes an intact file of the previous backup. It adds the new files, replaces
 * the catalog atomically, and only then deletes the files that are no longer listed. It can
 * therefore be interrupted at any point.
 *
 * A function that takes a `check` (check.h), which may be NULL, neither stores nor reuses a file
 * that fails it.
 *
 * All functions block. Those that return int return 0 or an error code, which may be an I/O or
 * network error in addition to the listed ones. */
#ifndef QUIPU_TOOLS_BACKUP_STORE_H
#define QUIPU_TOOLS_BACKUP_STORE_H

#include "tools/backup/catalog.h"
#include "tools/backup/check.h"
#include "tools/lib/progress.h"

struct backup_store;

struct backup_options {
	const char *location; /* a directory, or an s3:// URL (media/s3/config.h) */
	const char *key_file; /* the encryption key (secret_load_key()), or NULL for plaintext */
	/* Counts the bytes that are verified, reused or written, and limits the rate of writing.
	 * May be NULL. */
	struct progress *progress;
	/* An update reuses the files that the previous catalog lists without reading them. */
	bool trust_catalog;
	/* For a writer that updates the backup repeatedly: BACKUP_TOKEN_LEN + 1 bytes, zero at
	 * first. An update then fails if another writer has locked the bucket since its last one.
	 * May be NULL. */
	char *lock_token;
	/* If set, it is called at least every few seconds during a slow operation. */
	void (*heartbeat)(void *arg);
	void *heartbeat_arg;
};

/* Loads the keys, but does not access the backup yet. Copies *options. */
int backup_store_open(struct backup_store **out, const struct backup_options *options,
		      struct err *e);
/* Opens the backup of `s` again, so that two files can be written at a time. The new store shares
 * the lock that `s` holds, and neither reports progress nor limits its rate. */
int backup_store_share(struct backup_store **out, const struct backup_store *s, struct err *e);
void backup_store_close(struct backup_store *s); /* `s` may be NULL */

/* Returns the location without its parameters, for messages. */
const char *backup_store_name(const struct backup_store *s);

/* Reads and validates the catalog, which the caller then owns. Errors: ERR_NOT_FOUND, ERR_FORMAT,
 * ERR_VERSION, ERR_CORRUPT, and ERR_PERM for a missing or wrong key. */
int backup_load(struct backup_store *s, json_t **out, struct err *e);

/* Reads the snapshot manifest of `shard`, an element of the catalog's "shard" array, and checks
 * that the catalog lists all of its files. On success the caller must release `m`. */
int backup_manifest(struct backup_store *s, const json_t *shard, struct snap_manifest *m,
		    struct err *e);

/* Appends the contents of a file that the catalog does not list. Errors: ERR_NOT_FOUND,
 * ERR_CORRUPT, and ERR_FORMAT if it has more than `max` bytes. */
int backup_get(struct backup_store *s, const char *path, size_t max, struct buf *out,
	       struct err *e);

/* Reads from a file, to find out whether it exists. Returns ERR_NOT_FOUND if it does not. */
int backup_probe(struct backup_store *s, const char *path, struct err *e);

/* Passes the paths of all files to `cb`, in any order. A listing is only a hint: it may omit new
 * files and include deleted ones. Confirm it with backup_probe() before acting on it. */
int backup_list(struct backup_store *s, backup_list_cb *cb, void *arg, struct err *e);

/* Copies the file of the catalog entry `entry` to `path` in another store, if it is intact. */
int backup_copy(struct backup_store *from, const json_t *entry, struct backup_store *to,
		const char *path, struct backup_check *check, struct err *e);

/* ---- Updating ---------------------------------------------------------------------------- */

/* Creates and locks the backup. It must be empty, or hold a complete or interrupted backup of
 * a cluster with the same "cluster_id" and "shards" as the object `cluster`. Fails like
 * backup_load(), or with ERR_EXISTS or ERR_LOCKED. */
int backup_update_begin(struct backup_store *s, const json_t *cluster, struct err *e);

/* Returns the catalog (borrowed) that the next commit replaces, or NULL. */
const json_t *backup_current(const struct backup_store *s);

/* Returns a shard's entry (borrowed) in the catalog that the update replaces, or NULL. */
const json_t *backup_previous_shard(const struct backup_store *s, uint32_t shard);

/* Returns true, and the file's hash, if an earlier run has already stored the file intact. */
bool backup_reuse(struct backup_store *s, const char *path, uint64_t bytes,
		  struct backup_check *check, char sha[BACKUP_SHA]);

/* Stores a file of `bytes` bytes atomically and durably, and returns its hash. */
int backup_write(struct backup_store *s, const char *path, uint64_t bytes, backup_source_cb *source,
		 void *arg, struct backup_check *check, char sha[BACKUP_SHA], struct err *e);

/* Like backup_write(), for a file that is in memory. */
int backup_put(struct backup_store *s, const char *path, const struct buf *contents,
	       char sha[BACKUP_SHA], struct err *e);

/* Makes `catalog` the current backup, after checking that it is valid, that its files exist and
 * that it agrees with its manifests. The caller must have called backup_set_checksum(). */
int backup_update_commit(struct backup_store *s, const json_t *catalog, struct err *e);

int backup_remove(struct backup_store *s, const char *path, struct err *e);

/* Deletes the files of earlier and interrupted backups, and keeps unrelated files. With
 * `keep_sealed`, it also keeps the sealed segments, which the next update may reuse. */
int backup_update_prune(struct backup_store *s, bool keep_sealed, struct err *e);

#endif
