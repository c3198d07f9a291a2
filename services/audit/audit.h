/* The audit service: a shard's records, signed checkpoints and Merkle proofs for readers of the
 * whole log. base/proto/msglog.h defines the signed statements, and signer.h produces them.
 *
 * The operations (audit.tbl) do not authenticate their caller. */
#ifndef QUIPU_SERVICES_AUDIT_AUDIT_H
#define QUIPU_SERVICES_AUDIT_AUDIT_H

#include "base/crypto/note.h"
#include "base/crypto/tlog.h"
#include "log/store/tree.h"
#include "services/operation.h"

#define AUDIT_PAGE_BYTES_MAX (256u << 10) /* A page ends with the record that reaches this. */
#define AUDIT_TILE_HEIGHT 8		  /* c2sp.org/tlog-tiles */
#define AUDIT_TILE_WIDTH (1u << AUDIT_TILE_HEIGHT)

#define TABLE "services/audit/audit.tbl"
#include "services/operation_declare.inc"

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
/* Appends a page with one encoded record, and its proof for the tree of `size` records. */
void audit_page_put_record(struct buf *out, uint64_t offset, struct bytes record, uint64_t size,
			   struct tree_reader *tree);
/* Decodes a page, which then points into the input. Returns 0 or ERR_FORMAT. */
int audit_page_get(struct audit_page *page, const void *p, size_t n, struct err *e);
/* Returns 1 with the next record in *r, 0 at the end, or ERR_FORMAT. The record points into the
 * page. record_leaf_hash() computes its leaf. */
int audit_page_next(struct audit_page *page, struct record *r);

/* Returns true if a report on the account may need a record:
 *
 *   - a record in its inbox, or an original that it has sent;
 *   - a hold on it, a step of its erasure, or an operator's action whose target it is;
 *   - any failure of an operator's action, which names only the action's ID;
 *   - any RECORD_TRIM, which dates the deleted records. */
bool audit_concerns_account(const struct record *r, uint64_t account);
/* Like record_encode(), but replaces the nonce and the payload by their hash. */
void audit_put_without_payload(struct buf *out, const struct record *r);

struct service_ops;
extern const struct service_ops audit_service;

#endif
