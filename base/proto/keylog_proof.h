/* Proofs of a label's history in the key transparency log (keylog.h).
 *
 * A tree head shows that entries are only appended, but not that each entry's map follows from the
 * previous one. The server could therefore show a forged value in one entry's map, and the real one
 * in the next. To expose that, a proof covers the maps at several log sizes, called positions:
 *
 *   - the size at which the client first saw the label's latest version, rounded up to a multiple
 *     of each power of two;
 *   - the current size, rounded down to a multiple of each power of two.
 *
 * The first series of any size meets the second series of every larger size. So a label's owner
 * and each client that keeps checking the label verify at least one common map, and the history
 * may only grow from one position to the next. This is the contact monitoring of Merkle^2 (Hu et
 * al., IEEE S&P 2021) and of the IETF's Key Transparency drafts.
 *
 * In the encoding, `hashes` is a u8 count followed by 32-byte hashes, and integers are big-endian:
 *
 *   hashes                 consistency of the log from `from`
 *   hashes                 the same from `peer`
 *   versions u32, root     of the label's history; zeros if it has none
 *   hashes                 consistency of the history from the known `versions`
 *   u8 count, records      the requested ones
 *   hashes                 their range proof
 *   for each position above `checked`, in ascending order:
 *     entry, hashes        the last entry at that size, and its inclusion in the log
 *     hashes, has_leaf u8  the siblings in that entry's map
 *     path, versions, root the leaf, if there is one
 *     hashes               consistency of the history from that position
 *
 * A consistency proof is empty if its first size is 0 or exceeds the second. */
#ifndef QUIPU_BASE_PROTO_KEYLOG_PROOF_H
#define QUIPU_BASE_PROTO_KEYLOG_PROOF_H

#include "base/proto/keylog.h"
#include "base/proto/keymap.h"

#define KEYLOG_RECORDS_MAX 16 /* in one proof */

/* What a client has verified of a label. It starts as zeros. */
struct keylog_label_state {
	uint32_t versions;
	tlog_hash history; /* the root of those versions */
	uint64_t since;	   /* log size at which the latest version was first verified */
	uint64_t checked;  /* log size of the latest proof */
};

/* Returns true if the log has reached a position at which the label must be checked again. */
bool keylog_label_is_due(const struct keylog_label_state *state, uint64_t size);

/* The parameters of a proof. The prover accepts any values up to TLOG_SIZE_MAX. */
struct keylog_query {
	struct keylog_label label;
	struct keylog_label_state known; /* the prover does not use `history` */
	uint64_t from;			 /* size of the client's pinned tree head, or 0 */
	uint64_t peer;			 /* size of a tree head that it has received, or 0 */
	uint32_t first; /* version of the first record to return; 0 for only the latest */
};

/* The storage of a prover, bound to the label in question. */
struct keylog_source {
	tlog_read *read_log, *read_history;
	void (*read_entry)(void *arg, uint64_t index, struct keylog_entry *out);
	void (*read_record)(void *arg, uint32_t index, struct keylog_record *out);
	/* Proves the label's presence or absence in the map at a log size, which may be 0. */
	void (*prove_map)(void *arg, uint64_t size, struct keymap_proof *out);
	void *arg;
};

/* Appends the proof for the log's first `size` entries. */
void keylog_prove(struct buf *out, const struct keylog_query *q, uint64_t size,
		  const struct keylog_source *source);

/* The facts that a proof establishes. */
struct keylog_result {
	struct keylog_label_state state; /* replaces query.known */
	uint32_t first;			 /* version of records[0] */
	unsigned n_records;
	struct keylog_record records[KEYLOG_RECORDS_MAX];
	bool peer_is_consistent; /* the log extends the tree of size query.peer */
};

/* Verifies a proof against `head`, whose signature the caller has checked. `from_root` and
 * `peer_root` are the roots of the sizes in `q`.
 *
 * Returns 0, ERR_FORMAT, or ERR_SIGNATURE if the proof contradicts the head or what the client has
 * verified before. */
int keylog_verify(struct keylog_result *out, struct bytes proof, const struct keylog_query *q,
		  const struct keylog_head *head, const tlog_hash from_root,
		  const tlog_hash peer_root, struct err *e);

/* Returns the value of the last record, or 32 zeros if there is none. */
const uint8_t *keylog_last_value(const struct keylog_result *r);

#endif
