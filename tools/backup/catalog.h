/* The catalog and the file names of a backup (docs/reference/disk-format.md). The catalog,
 * backup.json, lists every file of the snapshots with the size and SHA-256 hash of its plaintext,
 * and names the log that follows them (log.h). */
#ifndef QUIPU_TOOLS_BACKUP_CATALOG_H
#define QUIPU_TOOLS_BACKUP_CATALOG_H

#include "base/err.h"
#include "log/snapshot/snapshot.h"
#include "log/tier/object.h"

#include <jansson.h>

#define BACKUP_FORMAT 9
#define BACKUP_JSON "backup.json"
#define BACKUP_LOCK "lock"
#define BACKUP_TOKEN_LEN 32	     /* characters in the lock of a bucket */
#define BACKUP_JSON_MAX (256u << 20) /* bytes */
#define BACKUP_PATH_MAX 128	     /* buffer size for a path relative to the backup */
#define BACKUP_SHA 65		     /* buffer size for a SHA-256 hash in hexadecimal */
#define BACKUP_LOG_ID 17	     /* buffer size for the ID of a log in hexadecimal */

/* Receives one path of a listing. An error ends the listing. */
typedef int backup_list_cb(void *arg, const char *path, struct err *e);

/* Builds the relative path for file number `file` of a snapshot (log/snapshot/snapshot.h). The path
 * identifies the contents: an unchanged file has the same path in every backup, which makes
 * backups incremental, and a changed file never replaces one that an earlier catalog lists. */
void backup_name(const struct snap_manifest *m, uint32_t file, char out[BACKUP_PATH_MAX]);
void backup_manifest_name(const struct snap_manifest *m, char out[BACKUP_PATH_MAX]);
/* The same for an object of tiered storage that the snapshot's rows list. In the catalog, the
 * objects follow the snapshot's files. */
void backup_object_name(uint32_t shard, const struct tier_object *o, char out[BACKUP_PATH_MAX]);

/* Returns true if `path` has the form of a snapshot file in a backup, or of its temporary file. */
bool backup_is_snapshot_file(const char *path);

/* Builds the relative path of a log file. Numbers start at 1. */
void backup_log_name(const char *id, uint64_t number, char out[BACKUP_PATH_MAX]);

/* Returns the number of the file `path` if it belongs to the log `id`, and otherwise 0. */
uint64_t backup_log_number(const char *path, const char *id);

/* Returns true if `path` has the form of a file of any log, or of its temporary file. */
bool backup_is_log_file(const char *path);

/* The log that a catalog names. */
struct backup_log_range {
	const char *id; /* borrowed */
	uint64_t first; /* the oldest file that a restore needs */
	uint64_t last;	/* the first restore point after all snapshots; later files may exist */
	uint64_t earlier_bytes; /* the size of the files before `first` */
};
struct backup_log_range backup_log_range(const json_t *catalog);

/* Parses a catalog and validates its shard and file lists. The caller owns *out. Returns 0,
 * ERR_FORMAT, ERR_VERSION, or ERR_PERM if the catalog is encrypted. */
int backup_parse(const void *p, size_t n, json_t **out, struct err *e);

/* Set and check the field "checksum", which covers all other fields of a catalog. */
void backup_set_checksum(json_t *catalog);
bool backup_checksum_matches(json_t *catalog);

/* Returns the entry for file number `file` (borrowed), or NULL. `shard` is an element of the
 * catalog's "shard" array. */
const json_t *backup_file(const json_t *shard, uint32_t file);

/* These return a field of a file entry of a validated catalog. */
const char *backup_entry_path(const json_t *entry);
const char *backup_entry_sha(const json_t *entry);
uint64_t backup_entry_bytes(const json_t *entry);

/* Returns the number of shards with which the cluster of a catalog was created. */
uint32_t backup_initial_shards(const json_t *catalog);

#endif
