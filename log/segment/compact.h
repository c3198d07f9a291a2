/* Segment compaction: copies a sealed segment while redacting its dead records, which are those
 * that no longer need to be retained. Redaction replaces a record's nonce and payload with their
 * hash, so Merkle roots and the hash chain do not change.
 *
 * A compaction touches only files, and runs in steps on the helper thread while readers keep
 * using the old file. The new file has a higher generation, is verified by reading it back, and
 * takes effect with store_compaction_commit(). A partial file left by a crash is deleted by
 * store_delete_strays(). */
#ifndef QUIPU_LOG_SEGMENT_COMPACT_H
#define QUIPU_LOG_SEGMENT_COMPACT_H

#include "log/disk.h"
#include "log/segment/frame.h"
#include "log/segment/segment.h"

struct compaction_plan {
	char dir[32]; /* The shard's directory. */
	uint8_t cluster_id[16];
	uint32_t shard, from, to; /* `from` and `to` are the old and new generation. */
	uint64_t base, end;	  /* Record offsets [base, end). */
	uint64_t bytes;		  /* Size of the old file without its footer. */
	/* Bitmap, least significant bit first: bit i redacts record base + i. Records that are
	 * already redacted stay so. */
	const uint8_t *dead;
};

struct compaction_result {
	/* File size without the footer; uncompressed size of the frames. */
	uint64_t bytes, raw_bytes;
	uint64_t n_redacted; /* Redacted records in the new file. */
};

/* Reusable buffers for frame_compact(). Zero-initialize before use. */
struct frame_compactor {
	struct record *recs;
	uint8_t *leaves, *content; /* Per record: its Merkle leaf hash and its content hash. */
	uint32_t cap;
	struct buf raw;
	uint64_t n_redacted; /* Running total. */
};

/* Appends a copy of a frame to `out`, redacting record i if bit first + i of `dead` is set.
 * `header` and `raw` are the old header and uncompressed body, and prev_chain is the chain hash
 * before the frame.
 *
 * Returns 0, ERR_CORRUPT if the records do not match the header's hashes, or ERR_FULL if the
 * new body would exceed FRAME_RAW_MAX. */
int frame_compact(struct frame_compactor *fr, struct buf *out, const struct frame *f,
		  const uint8_t header[FRAME_HEADER], const struct buf *raw,
		  const uint8_t prev_chain[SHA256_LEN], const uint8_t *dead, uint64_t first,
		  struct frame *new_frame);
void frame_compactor_release(struct frame_compactor *fr);

struct compaction;
/* Creates a compaction. The plan and its bitmap are copied. */
struct compaction *compaction_new(struct disk *disk, const struct compaction_plan *p);
void compaction_free(struct compaction *c);
const struct compaction_plan *compaction_plan(const struct compaction *c);

/* Processes about `budget` bytes. Sets *done once the new files are complete, verified and
 * durable.
 *
 * Returns 0, ERR_CORRUPT (either file is corrupt), ERR_FULL (see frame_compact()), ERR_NOSPACE
 * (retry later), or a fatal disk error. */
int compaction_step(struct compaction *c, uint64_t budget, bool *done, struct err *e);
void compaction_result(const struct compaction *c, struct compaction_result *out);

/* Deletes the output files of a compaction that will not be committed. */
void compaction_discard(struct compaction *c);

#endif
