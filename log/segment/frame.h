/* Segment frames. A frame holds the records produced by one Raft entry
 * (docs/reference/disk-format.md). XXH3 checksums detect accidental corruption. A Merkle root
 * over the records (RFC 6962) and a hash chain across frames detect tampering. */
#ifndef QUIPU_LOG_SEGMENT_FRAME_H
#define QUIPU_LOG_SEGMENT_FRAME_H

#include "base/buf.h"
#include "base/cursor.h"
#include "base/err.h"
#include "base/crypto/tlog.h"
#include "log/record.h"

#define FRAME_HEADER 152u
#define FRAME_LZ4 1u	      /* Flag: the body is LZ4-compressed. */
#define FRAME_HAS_REDACTED 2u /* Flag: some records are redacted. */

/* The header of a frame, as it is stored. */
struct frame {
	uint8_t magic[4];  /* QFR1 */
	uint32_t checksum; /* The low bits of the XXH3-64 of the remaining fields. */
	uint32_t length;   /* Size on disk: header, body and padding to a multiple of 8. */
	uint16_t header_len, flags;
	uint32_t raw_len, stored_len;	      /* Body size before and after compression. */
	uint64_t body_checksum;		      /* XXH3-64 of the stored body. */
	uint64_t term, index, base;	      /* Raft term and index; offset of the first record. */
	uint32_t count;			      /* Number of records. */
	uint32_t kind;			      /* 0 */
	uint64_t lamport_first, lamport_last; /* Of the first and the last record. */
	uint64_t time_ms;		      /* Unix time of the first record. */
	uint8_t root[SHA256_LEN];	      /* Merkle root of this frame's records. */
	uint8_t chain[SHA256_LEN];	      /* SHA-256(previous chain hash | `term` to `root`). */
};
static_assert(sizeof(struct frame) == FRAME_HEADER, "the struct is stored as it is");

/* Computes SHA-256(nonce | payload), or copies the stored hash of a redacted record. */
void record_content_hash(const struct record *r, uint8_t out[SHA256_LEN]);

/* Appends the encoding of a record. */
void record_encode(struct buf *out, const struct record *r);
/* Reads that encoding; `r` then points into it, and its offset is 0. Returns 0 or ERR_CORRUPT. */
int record_decode(struct record *r, struct cursor *in);
/* Appends the record's log entry: the bytes whose RFC 6962 leaf hash is in the Merkle tree. An
 * entry has the metadata that the sender may see, and a hash of the rest. Redaction does not change
 * it. */
void record_put_entry(struct buf *out, const struct record *r);
/* Computes the hash of that entry. */
void record_leaf_hash(const struct record *r, uint8_t out[SHA256_LEN]);
/* Decodes the metadata of an entry, and zeroes the rest of `r`. Returns 0 or ERR_CORRUPT. */
int record_get_entry(struct record *r, const void *p, size_t n);

/* Returns true if `r` and `full` are copies of one group message, and differ only in the fields
 * that record_put_difference() appends. */
bool record_can_refer_to(const struct record *r, const struct record *full);
void record_put_difference(struct buf *out, const struct record *r, const struct record *full);
/* Turns the full record in `r` into the other copy. Sets in->bad if the input is malformed. */
void record_apply_difference(struct record *r, struct cursor *in);

/* A frame never repeats the payload of a large copy that can refer to the previous large copy. The
 * pointer that a member with a full mailbox receives is not large. */
static inline bool record_is_large_copy(const struct record *r)
{
	return r->flags & RECORD_HAS_SOURCE && !(r->flags & RECORD_REDACTED) &&
	       r->payload_len > 128;
}

/* Replaces `raw` with the uncompressed encoding of n records, and writes their 32-byte leaf
 * hashes to `leaves`. The copies of a group message share one stored payload. If `raw` exceeds
 * FRAME_RAW_MAX, it may be incomplete. */
void frame_encode_body(struct buf *raw, const struct record *recs, unsigned n, uint8_t *leaves);

/* Appends a frame to `out`, given the results of frame_encode_body() and the previous chain
 * hash. The caller sets f->term, f->index and f->base; the other fields are filled in. Requires
 * n > 0 and raw->len <= FRAME_RAW_MAX. */
void frame_encode(struct buf *out, struct frame *f, const struct buf *raw,
		  const struct record *recs, unsigned n, const uint8_t *leaves,
		  const uint8_t chain[SHA256_LEN]);

/* Decodes and verifies a frame header. Returns 0, ERR_FORMAT or ERR_CHECKSUM. */
int frame_decode_header(struct frame *f, const uint8_t *p, size_t avail);

/* Verifies the body of the complete frame at `p` and decompresses it into `raw`. Returns 0 or
 * ERR_CHECKSUM. */
int frame_unpack(const struct frame *f, const uint8_t *p, struct buf *raw);

/* Returns true if the frame's chain hash is correct, given the previous one in `chain`. */
bool frame_verify_chain(const uint8_t *header, const uint8_t chain[SHA256_LEN]);

/* Returns true if the padding of the frame at `p`, which no checksum covers, is zero. */
bool frame_verify_padding(const struct frame *f, const uint8_t *p);

/* Iterates over the records of an uncompressed body. The records point into the body. */
struct frame_iter {
	const struct frame *f;
	const uint8_t *start, *p, *end;
	uint32_t i;
};
void frame_iter_init(struct frame_iter *it, const struct frame *f, const struct buf *raw);

/* Returns 1 with the next record in *r, 0 at the end, or ERR_CORRUPT. */
int frame_next(struct frame_iter *it, struct record *r);

/* Appends the next record to `out` as record_encode() would, or skips it if `out` is NULL. This is
 * faster than frame_next(), because it validates less. Returns false if the body is corrupt. */
bool frame_copy_next(struct frame_iter *it, struct buf *out);

/* Computes the root over n leaf hashes (RFC 6962, section 2.1). n may be 0. */
void merkle_root(const uint8_t *leaves, uint64_t n, uint8_t out[32]);

/* The right edge of an append-only Merkle tree: the roots of its perfect subtrees, largest
 * first. That suffices to append leaves and compute the root. All zeros is the empty tree. */
struct frontier {
	uint64_t size; /* Number of leaves. */
	unsigned n;    /* Number of subtree roots in `peak`. */
	uint8_t peak[64][SHA256_LEN];
};
void frontier_add(struct frontier *t, const uint8_t leaf[32]);
/* Adds n leaves, and reports each subtree that they complete, as tlog_read names it. `completed`
 * may be NULL. */
typedef void frontier_subtree_fn(void *arg, unsigned level, uint64_t i, const tlog_hash hash);
void frontier_extend(struct frontier *t, const uint8_t *leaves, uint64_t n,
		     frontier_subtree_fn *completed, void *arg);
void frontier_root(const struct frontier *t, uint8_t out[32]);

#endif
