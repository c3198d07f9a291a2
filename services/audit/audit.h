/* The audit service: a shard's records, signed checkpoints and Merkle proofs for readers of the
 * whole log. base/proto/msglog.h defines the signed statements, and signer.h produces them.
 *
 * Build a request with audit_query() or audit_cmd_encode(), and send it to the shard with the
 * router or services/client.h. These operations do not authenticate their caller.
 *
 * The result of every query has the bounds of the log:
 *
 *   result.inbox_oldest  the first offset that can be read
 *   result.offset        the offset of the next record
 *   result.lamport       the shard's Lamport clock
 *   result.n             the size of the latest signed checkpoint
 *   result.stamp         shard 0 only: the number of shards in the cluster, or 0 if unknown
 *
 * Its status is ST_OK, ST_NOT_FOUND if the object does not exist yet, ST_TRUNCATED if retention
 * has deleted it, or ST_BAD_REQUEST. The response is in result.records. */
#ifndef QUIPU_SERVICES_AUDIT_AUDIT_H
#define QUIPU_SERVICES_AUDIT_AUDIT_H

#include "base/crypto/tlog.h"
#include "services/command.h"

#define AUDIT_PAGE_BYTES_MAX (256u << 10) /* A page ends with the record that reaches this. */
#define AUDIT_TILE_HEIGHT 8		  /* c2sp.org/tlog-tiles */
#define AUDIT_TILE_WIDTH (1u << AUDIT_TILE_HEIGHT)

enum audit_query_op {
	/* Returns only the bounds. */
	AUDIT_Q_BOUNDS = 1,
	/* Returns struct audit_head. */
	AUDIT_Q_HEAD = 2,
	/* Returns the signer set with version `from`, as a signed note. */
	AUDIT_Q_SIGNERS = 3,
	/* Returns a page of at most `count` records (0 for no limit) and about max_bytes, starting
	 * at offset `from`. It may end earlier, but is empty only if `from` is the end. If `size`
	 * is not 0, the page ends at or before `size` and has a range proof for that tree. */
	AUDIT_Q_RECORDS = 4,
	/* Returns `count` (1 to AUDIT_TILE_WIDTH) hashes of the subtrees of 2^level leaves,
	 * starting with number `from`. */
	AUDIT_Q_HASHES = 5,
	/* Return the hashes of an RFC 6962 proof in the tree of `size` records: that the record at
	 * `from` is included, or that the tree of `from` records is a prefix. */
	AUDIT_Q_INCLUSION = 6,
	AUDIT_Q_CONSISTENCY = 7,
	/* Finds the first readable record whose Unix time in ms is at least `from`. Sets
	 * result.next and result.time_ms to its offset and time, or to the end of the log and 0. */
	AUDIT_Q_FIND_TIME = 8,
};

struct audit_request {
	enum audit_query_op op;
	uint64_t from, size;
	uint32_t count;
	uint32_t max_bytes; /* 0, or more than AUDIT_PAGE_BYTES_MAX, selects that limit */
	uint8_t level;
};

/* Fills in a QUERY_AUDIT. */
void audit_query(struct query *q, const struct audit_request *request);
/* Returns false if the query is malformed. */
bool audit_request_decode(struct audit_request *request, const struct query *q);

/* The latest signed state of a shard. The fields are notes, each encoded with a varint length. */
struct audit_head {
	struct cursor signers;	  /* the current signer set */
	struct cursor checkpoint; /* cosigned by a majority of that set */
	/* The latest checkpoint with cosignatures of outside witnesses; may be older, or empty. */
	struct cursor witnessed;
};

/* Appends one field of a head. */
void audit_put_note(struct buf *out, struct cursor note);
/* Decodes a head, which then points into the input. Returns 0 or ERR_FORMAT. */
int audit_head_get(struct audit_head *head, const void *p, size_t n, struct err *e);

/* Consecutive records of one shard. The encoding is little-endian:
 *
 *   first u64, size u64, count u32, n_proof u32, records_len u32, records, proof hashes
 *
 * The records are encoded as in a segment (record_encode() in log/segment/frame.h). The proof is
 * that of tlog_prove_range(), so a page can be verified with nothing but a checkpoint. */
struct audit_page {
	uint64_t first; /* offset of the first record */
	uint64_t size;	/* size of the tree that the proof refers to, or 0 */
	uint32_t count, n_proof;
	const tlog_hash *proof;
	struct cursor records; /* the records that audit_page_next() has yet to return */
	uint32_t n_read;       /* the number that it has returned */
};

#define AUDIT_PAGE_HEADER 28

/* Append a page, or write only its header. */
void audit_page_put_header(uint8_t out[AUDIT_PAGE_HEADER], const struct audit_page *page);
void audit_page_put(struct buf *out, const struct audit_page *page);
/* Decodes a page, which then points into the input. Returns 0 or ERR_FORMAT. */
int audit_page_get(struct audit_page *page, const void *p, size_t n, struct err *e);
/* Returns 1 with the next record in *r, 0 at the end, or ERR_FORMAT. The record points into the
 * page. record_leaf_hash() computes its leaf. */
int audit_page_next(struct audit_page *page, struct record *r);

enum audit_cmd_op {
	/* Stores `checkpoint`, and `signers` if the signer set changes. See signer.h. */
	AUDIT_CHECKPOINT = 1,
	/* Stores `checkpoint` as the witnessed one. ST_CHANGED if a larger one is stored. */
	AUDIT_WITNESSED = 2,
	/* Raises the shard's Lamport clock to at least `value`, which must be the clock of another
	 * shard. Every record at or after result.offset will have a greater timestamp. A reader
	 * uses this to merge shards in Lamport order without waiting for idle ones. */
	AUDIT_CLOSE = 3,
};

struct audit_cmd {
	enum audit_cmd_op op;
	uint64_t value; /* AUDIT_CHECKPOINT: the lifetime of leaf hashes in ms; 0 is unlimited */
	uint64_t signers_version; /* AUDIT_CHECKPOINT: the expected version of the stored set */
	struct cursor checkpoint, signers;
};

/* Appends the `bytes` of a CMD_AUDIT. All operations are idempotent. */
void audit_cmd_encode(struct buf *out, const struct audit_cmd *cmd);
/* Returns false if the bytes are malformed. `cmd` points into them. */
bool audit_cmd_decode(struct audit_cmd *cmd, const void *p, size_t n);

struct service_ops;
extern const struct service_ops audit_service;

#endif
