/* Shard snapshots. A snapshot is the last checkpoint in transferable form: a manifest, the
 * unmodified segment and index files, and a stream of all state rows
 * (docs/reference/disk-format.md). Remote segments (log/store/tier.h) are listed only in the rows.
 *
 * The receiver must verify all files against the manifest with snap_check_step() before using
 * them. This detects corruption; it does not protect against a malicious peer. */
#ifndef QUIPU_LOG_SNAPSHOT_SNAPSHOT_H
#define QUIPU_LOG_SNAPSHOT_SNAPSHOT_H

#include "base/buf.h"
#include "log/segment/frame.h"
#include "log/store/store.h"

#define SNAP_SEGMENTS_MAX 65536	   /* 4 TiB at the default segment size. */
#define SNAP_ROWS_MAX (1ull << 36) /* Maximum size of the row stream: 64 GiB. */

struct snap_segment {
	uint64_t base, end; /* Record offsets [base, end). */
	uint64_t bytes;	    /* File size without the footer. */
	uint64_t idx_bytes; /* Size of the index file, or 0 if there is none. */
	uint32_t generation;
	uint32_t sealed;   /* 0 or 1. */
	uint8_t chain[32]; /* Chain hash after the last frame. */
};
static_assert(sizeof(struct snap_segment) == 72, "the struct is stored as it is");

/* The fields before `conf` are stored as they are. */
struct snap_manifest {
	uint8_t magic[8]; /* snap_encode() sets this and the version. */
	uint32_t version, shard;
	uint8_t cluster_id[16];
	uint64_t index, term;	     /* The last applied Raft entry. */
	uint64_t conf_index;	     /* Raft index of `conf`. */
	uint64_t leaves;	     /* Number of records, including trimmed ones. */
	uint8_t chain[32], root[32]; /* Chain hash and Merkle root of all records. */
	uint64_t digest;	     /* Sum of the row checksums. */
	uint64_t rows, rows_bytes;   /* Row count and size of the row stream. */
	uint32_t conf_len;
	uint32_t n_segments;
	uint8_t conf[4096]; /* The encoded Raft configuration. */
	uint64_t base;	    /* Offset of the first record of the first segment. */
	struct snap_segment *segments;
	uint64_t id; /* XXH3-64 of the encoding of all other fields. */
};

/* Appends the encoded manifest to `out` and sets m->id. */
void snap_encode(struct snap_manifest *m, struct buf *out);

/* Decodes a manifest and checks its internal consistency. Returns 0, ERR_FORMAT, ERR_VERSION or
 * ERR_CHECKSUM. On success, free it with snap_release(). */
int snap_decode(struct snap_manifest *m, const void *p, size_t n, struct err *e);
void snap_release(struct snap_manifest *m);

/* Returns the number of files. File 0 is the row stream, file 1 + 2k is segment k, and
 * file 2 + 2k is its index. A file of size 0 does not exist. */
static inline uint32_t snap_files(const struct snap_manifest *m)
{
	return 1 + 2 * m->n_segments;
}
uint64_t snap_file_bytes(const struct snap_manifest *m, uint32_t file);
void snap_file_path(const struct snap_manifest *m, uint32_t file, uint32_t generation, char *path,
		    size_t size);

/* Writes the row stream of the last checkpoint and fills in its manifest, which the caller must
 * release. Call it on the helper thread. Returns 0, ERR_NOT_FOUND if there is no checkpoint, or
 * an error for corrupt data or failed I/O. */
int snap_export(struct store *s, struct snap_manifest *m, struct err *e);

/* Deletes the exported row stream, if it exists. */
void snap_export_drop(struct disk *disk, uint32_t shard, uint32_t generation);

/* Deletes the files in a shard directory, which need not exist. With keep_segments, segment
 * files are kept so that an interrupted transfer can resume. */
int snap_dir_clear(struct disk *disk, uint32_t shard, uint32_t generation, bool keep_segments,
		   struct err *e);
int snap_dir_create(struct disk *disk, uint32_t shard, uint32_t generation, struct err *e);

/* Verifies received snapshot files and turns them into a durable directory that store_open()
 * accepts. Call snap_check_step() on the helper thread until it sets *done. It returns
 * ERR_CORRUPT if a file does not match the manifest, after deleting any corrupt segments. The
 * manifest must outlive the check. */
struct snap_check;
struct snap_check *snap_check_new(struct disk *disk, const struct kv_ops *kv, void *kv_arg,
				  const struct snap_manifest *m, uint32_t generation);
int snap_check_step(struct snap_check *c, bool *done, struct err *e);
void snap_check_free(struct snap_check *c);

/* Does some of the work of snap_check_step() during the download. The files of the first n_complete
 * segments are complete, and the next segment, if any, exists and only grows. Returns 0 or the
 * disk's error; corruption is reported later by snap_check_step(). */
int snap_check_segments(struct snap_check *c, uint32_t n_complete, struct err *e);

/* The input of snap_verify_file(). Use the same one for all files of a snapshot. */
struct snap_stream {
	/* Reads exactly the next n bytes of the file. Returns 0 or an error code. */
	int (*read)(void *arg, void *p, size_t n, struct err *e);
	/* Optional. Receives each row that has a valid checksum. */
	void (*on_row)(void *arg, unsigned table, const void *key, unsigned klen, const void *val,
		       uint32_t vlen);
	void *arg;
	struct frontier tree; /* Initially zero. Links a verified segment to the next one. */
};

/* Applies the checks of snap_check_step() to one file, which is read sequentially, and writes
 * nothing. Files may be skipped or repeated. An index file is not read, because it can be rebuilt.
 * Blocks. Returns 0, ERR_CORRUPT or the error of read(). */
int snap_verify_file(const struct snap_manifest *m, uint32_t file, struct snap_stream *stream,
		     struct err *e);

/* ---- Editing a snapshot for restore into another cluster --------------------------------- */

struct snap_put {
	uint8_t table;
	uint8_t klen; /* At most 64. */
	uint32_t vlen;
	const void *key, *val;
};
struct snap_edit {
	const void *conf;  /* The replacement Raft configuration. */
	uint32_t conf_len; /* Must fit in snap_manifest.conf. */
	/* Optional. Returns true for a row to delete. */
	bool (*drop)(unsigned table, const void *key, unsigned klen);
	const struct snap_put *puts; /* Rows to insert or replace. */
	unsigned n_puts;
	uint64_t min_clock; /* The Lamport clock is raised to at least this value. */
};
/* Applies `edits` to the row stream named `from` in the shard directory, writes the result as
 * file 0 without syncing it, and deletes `from`. Updates `m` except for its ID. Returns 0,
 * ERR_CORRUPT or a disk error. */
int snap_edit_rows(struct disk *disk, struct snap_manifest *m, uint32_t generation,
		   const char *from, const struct snap_edit *edits, struct err *e);

#endif
