/* The backup directory format (docs/reference/disk-format.md). The catalog, backup.json, lists
 * every file of the backup with its size and SHA-256 hash.
 *
 * All functions block. Those that return int return 0 or an error code, which may be an I/O
 * error in addition to the listed ones. A `struct progress` argument may be NULL. */
#ifndef QUIPU_TOOLS_LIB_BACKUP_DIR_H
#define QUIPU_TOOLS_LIB_BACKUP_DIR_H

#include "base/err.h"
#include "log/store/snapshot.h"
#include "tools/lib/progress.h"

#include <jansson.h>

#define BACKUP_FORMAT 1
#define BACKUP_JSON "backup.json"
#define BACKUP_PATH_MAX 96 /* buffer size for a path relative to the directory */
#define BACKUP_SHA 65	   /* buffer size for a SHA-256 hash in hexadecimal */

/* Builds the relative path for file number `file` of a snapshot (log/store/snapshot.h). An
 * unchanged file has the same path in every backup, which makes backups incremental. */
void backup_name(const struct snap_manifest *m, uint32_t file, char out[BACKUP_PATH_MAX]);
void backup_manifest_name(const struct snap_manifest *m, char out[BACKUP_PATH_MAX]);

/* Load the catalog from a directory or from memory, and validate its shard and file lists. The
 * caller owns *out. Errors: ERR_NOT_FOUND, ERR_FORMAT, ERR_VERSION. */
int backup_load(const char *dir, json_t **out, struct err *e);
int backup_parse(const void *p, size_t n, json_t **out, struct err *e);

/* Replaces the catalog atomically and durably. */
int backup_save(const char *dir, const json_t *o, struct err *e);

/* Checks the size and hash of every file in the catalog `o`, and that the catalog covers every
 * snapshot manifest. On failure, sets *n_failed to the number of invalid files and describes
 * the first one in `e`. */
int backup_verify(const char *dir, const json_t *o, struct progress *p, unsigned *n_failed,
		  struct err *e);

/* Reads and verifies the snapshot manifest of `shard`, an element of the catalog's "shard"
 * array. On success the caller must release `m`. */
int backup_manifest(const char *dir, const json_t *shard, struct snap_manifest *m, struct err *e);

/* Returns the shard's catalog entry for file number `file` (borrowed), or NULL. */
const json_t *backup_file(const json_t *shard, uint32_t file);

/* Write a buffer, or the first `bytes` bytes of the file `from`, to `to` atomically and
 * durably, and store the hash in `sha`. Copying fails if the source is too short. */
int backup_put(const char *to, const void *p, size_t n, char sha[BACKUP_SHA], struct err *e);
int backup_copy(const char *from, const char *to, uint64_t bytes, char sha[BACKUP_SHA],
		struct progress *p, struct err *e);

/* Hashes a file. Fails if the file is missing (ERR_NOT_FOUND) or its size is not `bytes`. */
int backup_sha(const char *path, uint64_t bytes, char sha[BACKUP_SHA], struct progress *p,
	       struct err *e);

/* Durably creates the parent directories of `dir`/`name`. */
int backup_mkdirs(const char *dir, const char *name, struct err *e);

#endif
