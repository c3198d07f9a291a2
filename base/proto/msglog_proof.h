/* An inclusion proof for one record of the message log, as a text file (c2sp.org/tlog-proof):
 *
 *   c2sp.org/tlog-proof@v1
 *   extra BASE64             the log entry (record_put_entry() in log/segment/frame.h)
 *   index N                  the record's offset
 *   BASE64                   one line per hash of the RFC 6962 inclusion proof
 *                            an empty line
 *   CHECKPOINT               a signed checkpoint (base/proto/msglog.h)
 *
 * The functions keep no state and are thread-safe. */
#ifndef QUIPU_BASE_PROTO_MSGLOG_PROOF_H
#define QUIPU_BASE_PROTO_MSGLOG_PROOF_H

#include "base/crypto/note.h"

#define MSGLOG_PROOF_MAX (128u << 10) /* Bytes in a proof file. */

struct msglog_proof {
	struct cursor entry;
	uint64_t index;
	unsigned n_hashes;
	tlog_hash hashes[TLOG_PROOF_MAX];
	struct cursor checkpoint;
};

/* Appends the text of a proof. */
void msglog_proof_put(struct buf *out, const struct msglog_proof *proof);

/* Parses a proof without verifying it. Replaces the contents of `entry`, which the caller releases,
 * with the decoded entry. proof->entry then points into `entry`, and proof->checkpoint into the
 * input. Returns 0 or ERR_FORMAT. */
int msglog_proof_parse(struct msglog_proof *proof, struct buf *entry, const void *p, size_t n,
		       struct err *e);

/* Verifies that the entry is at proof->index in the tree of proof->checkpoint. The caller must
 * also verify the checkpoint's signatures, with msglog_checkpoint_verify(). Returns 0, ERR_FORMAT
 * or ERR_SIGNATURE. */
int msglog_proof_verify_inclusion(const struct msglog_proof *proof, struct err *e);

#endif
