/* The formats of a segment's header, footer and index file (docs/reference/disk-format.md).
 *
 * A segment is one file of a shard's log: a header followed by frames of records (frame.h). It is
 * stored as seg/BASE.GENERATION.seg, where BASE is the offset of its first record in 16 hex digits
 * and GENERATION increases with each compaction. A full segment is sealed, which adds the footer
 * and an .idx file. The header and footer each end in an XXH3-64 checksum. */
#ifndef QUIPU_LOG_SEGMENT_SEGMENT_H
#define QUIPU_LOG_SEGMENT_SEGMENT_H

#include "base/buf.h"
#include "base/err.h"
#include "base/crypto/hash.h"
#include "log/segment/frame.h"

#define SEGMENT_HEADER 4096u
#define SEGMENT_FOOTER 4096u
#define INDEX_VERSION 2

/* The fields before `tree` are stored as they are. */
struct segment_header {
	uint8_t cluster_id[16];
	uint32_t shard, generation;
	uint64_t number, base;	   /* Ordinal within the shard; offset of the first record. */
	uint64_t clock, time_ms;   /* Lamport clock before the segment; time of its first frame. */
	uint64_t index, term;	   /* Raft entry of the first frame. */
	uint8_t chain[SHA256_LEN]; /* Chain hash before the first frame. */
	/* The Merkle frontier of all earlier records, so that roots can still be computed after
	 * they are trimmed. */
	struct frontier tree;
};
void segment_header_encode(const struct segment_header *h, uint8_t out[SEGMENT_HEADER]);

/* Returns 0, ERR_FORMAT, ERR_VERSION or ERR_CHECKSUM, as does segment_footer_decode(). */
int segment_header_decode(struct segment_header *h, const uint8_t p[SEGMENT_HEADER], struct err *e);

struct segment_footer {
	uint32_t shard, generation;
	uint64_t number, base, end; /* Record offsets [base, end). */
	uint64_t bytes;		    /* File size without the footer. */
	uint64_t raw_bytes, frames; /* Uncompressed size and number of the frames. */
	uint64_t lamport, time_ms;  /* The shard's Lamport and Unix time at sealing. */
	uint8_t chain[SHA256_LEN], root[SHA256_LEN]; /* After the last record. */
	uint64_t index_checksum;		     /* Checksum of the .idx file. */
};
static_assert(sizeof(struct segment_footer) == 144, "the struct is stored as it is");
void segment_footer_encode(const struct segment_footer *f, uint8_t out[SEGMENT_FOOTER]);
int segment_footer_decode(struct segment_footer *f, const uint8_t p[SEGMENT_FOOTER], struct err *e);

/* ---- Index files ------------------------------------------------------------------------- */

/* The location of a frame within a segment. */
struct frame_location {
	uint64_t base;	     /* Offset of its first record. */
	uint32_t off, count; /* Byte position in the file; number of records. */
} PACKED;
/* The frames of one segment that hold the records of a key (an account or group), with inbox
 * sequence numbers first_n to last_n. */
struct key_index {
	uint64_t key, first_n, last_n;
	uint64_t prev;	  /* Base of the previous segment with this key, or KEY_INDEX_NO_PREV. */
	uint32_t *frames; /* Frame numbers, ascending. */
	uint64_t *first_seqs; /* The key's first sequence number in each frame. */
	uint32_t n, cap;
};
#define KEY_INDEX_NO_PREV UINT64_MAX

/* An index has a tag for each record, which costs an append no lookup. The tags of senders are odd,
 * and may collide. A copy for a group member or for the sender has the tag 0. */
#define INDEX_TAG_TRIM 2u

static inline uint32_t index_tag_of_sender(uint64_t sender)
{
	return (uint32_t)(sender ^ sender >> 31) << 1 | 1;
}

static inline uint32_t index_tag(const struct record *r)
{
	if (r->kind == RECORD_TRIM)
		return INDEX_TAG_TRIM;
	return r->sender && !(r->flags & RECORD_HAS_SOURCE) ? index_tag_of_sender(r->sender) : 0;
}

/* Append the parts of an index file, in this order:
 *
 *   header     magic QUIPUIX1, version u32, shard u32, base u64, end u64, frames u32, keys u32
 *   locations  a struct frame_location per frame, which the caller appends
 *   tags       the index_tag() of each record (u32), which the caller appends
 *   keys       ascending: key, first_n, last_n, prev (u64 each), n u32, zero u32,
 *              n x { first sequence number u64, frame number u32 }
 *   checksum   XXH3-64 of all preceding bytes */
void index_header_put(struct buf *b, uint32_t shard, uint64_t base, uint64_t end, uint32_t n_frames,
		      uint32_t keys);
void index_key_put(struct buf *b, const struct key_index *k);
uint64_t index_checksum_put(struct buf *b); /* Returns the checksum. */

struct index_reader {
	uint32_t shard, n_locations, n_keys;
	uint64_t base, end, checksum;
	const struct frame_location *locations;
	struct bytes tags;
	const uint8_t *p, *limit; /* The encoded keys that have not been read. */
	uint32_t left;		  /* Their number. */
};
/* Validates an index file in memory and initializes `r` to point into it. Returns 0,
 * ERR_FORMAT, ERR_VERSION, ERR_CHECKSUM or ERR_CORRUPT. */
int index_open(struct index_reader *r, const uint8_t *p, size_t n, struct err *e);

/* Reads the next key and points *frames at its k->n encoded 12-byte frame entries. Returns 1, 0
 * at the end, or ERR_CORRUPT. */
int index_next_key(struct index_reader *r, struct key_index *k, const uint8_t **frames);

/* Formats the path of a segment file or its index in the store directory `dir`. `ext` is "seg" or
 * "idx". */
void segment_file_path(const char *dir, uint64_t base, uint32_t generation, const char *ext,
		       char *path, size_t size);

#endif
