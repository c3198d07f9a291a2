/* The key log of a shard: every device list that an account of it ever published, in the
 * order in which they came, for all to check (docs/decisions/0023).  A server that shows
 * somebody another list than others must keep two logs, and whoever compares their heads
 * has its signature under both.
 *
 *   entry  path 32, epoch u32, time u64 (ms), before u64, list 32, map 32
 *   leaf   RFC 9162 over the entry: SHA-256(0 entry)
 *
 * `path` is the account's in the map (base/proto/keymap.h), so that the log tells ids only to
 * those who know them.  `before` is 1 + the index of the account's entry before this one,
 * 0 for its first.  `map` is the root of the map with this entry in it: the head of the
 * log speaks for the map too.  Epochs of an account rise by one; one with zeros for a
 * list says that the account is erased.  Integers are big endian.
 *
 * A head is a checkpoint of C2SP (tlog-checkpoint) under a timestamped Ed25519 signature
 * (tlog-cosignature), which any program for such logs can read:
 *
 *	quipu/8d1f...c2/keys/3-of-8
 *	20852163
 *	CsUYapGGPo4dkMgIAUqom/Xajj7h2fB2MPA3j2jxq2I=
 *
 *	— quipu/8d1f...c2/keys/3-of-8 Az3grlgtzPICa5OS8npVmf1M...
 *
 * Whose entries are in which shard's log is not for the server to say: it follows from the
 * account's number and the number of shards (keylog_shard). */
#ifndef QUIPU_BASE_PROTO_KEYLOG_H
#define QUIPU_BASE_PROTO_KEYLOG_H

#include "base/cursor.h"
#include "base/err.h"
#include "base/proto/keymap.h"
#include "base/crypto/sign.h"

#define KEYLOG_SHARDS_MAX 16384

struct keylog_entry {
	uint8_t path[SHA256_LEN];
	uint32_t epoch;
	uint64_t time_ms, before;
	uint8_t list[SHA256_LEN];
	tlog_hash map;
};
#define KEYLOG_ENTRY_LEN 116
void keylog_entry_put(uint8_t out[KEYLOG_ENTRY_LEN], const struct keylog_entry *e);
void keylog_entry_get(struct keylog_entry *e, const uint8_t in[KEYLOG_ENTRY_LEN]);

uint32_t keylog_shard(uint64_t account, uint32_t shards);

/* ---- heads --------------------------------------------------------------------------- */

#define KEYLOG_HEAD_MAX 4096 /* bytes: signatures of others may follow ours */

struct keylog_head {
	uint8_t cluster[16];
	uint32_t shard, shards;
	uint64_t size;
	tlog_hash root;	 /* size 0: SHA-256 of nothing, as the RFC has it */
	uint64_t time_s; /* when it was signed */
};
void keylog_head_sign(struct buf *out, const struct keylog_head *h, const struct sign_key *k);
/* ERR_FORMAT; ERR_SIGNATURE: not signed by `key`. */
int keylog_head_open(struct keylog_head *h, const void *p, size_t n,
		     const uint8_t key[SIGN_PUBLIC_LEN], struct err *e);
void keylog_no_root(tlog_hash out);

/* ---- what is proved about an account --------------------------------------------------
 *
 *   growth    size u64, root 32
 *             from u64, hashes of consistency; 0 and none: nothing was known
 *   size > 0: newest entry 116, hashes of its inclusion
 *             hashes of the map, u8 1: the leaf (path 32, index u64, epoch u32, list 32);
 *             0: there is none
 *   hashes = n u8, n x 32 */
struct keylog_proof {
	uint64_t size;
	const uint8_t *root;
	uint64_t from;
	unsigned n_extends, n_included;
	const tlog_hash *extends, *included;
	const uint8_t *entry;
	struct keymap_proof map;
};
void keylog_proof_put(struct buf *out, const struct keylog_proof *p);
/* Borrows from the input.  ERR_FORMAT */
int keylog_proof_get(struct keylog_proof *p, const void *in, size_t n, struct err *e);
/* The first part alone. */
void keylog_growth_put(struct buf *out, const struct keylog_proof *p);
int keylog_growth_get(struct keylog_proof *p, const void *in, size_t n, struct err *e);

/* Does all of it hold?  `head` is the signed one that came with the proof, `known` the
 * last one that was seen of this log; NULL: none was.  Then `*out` is the account's leaf;
 * epoch 0: the log has nothing of it.  ERR_SIGNATURE: the server has proved nothing, and
 * `e` says in what. */
int keylog_check(const struct keylog_proof *p, const struct keylog_head *head,
		 const struct keylog_head *known, uint64_t account, struct keymap_leaf *out,
		 struct err *e);

#endif
