/* The key transparency log (decision 0023). Each initial shard keeps a Merkle log (RFC 9162)
 * of the device lists of its initial slots. To give different lists to different clients,
 * the server must fork the log, and the two signed tree heads are then evidence of the fork.
 *
 * An entry has these fields, with big-endian integers:
 *
 *   path[32]      the hashed account ID, which is its path in the map (keymap.h)
 *   epoch u32     the device list's epoch, which increases by one with each entry of the account
 *   time u64      Unix time in milliseconds
 *   previous u64  1 + the index of the account's previous entry, or 0
 *   list[32]      the hash of the device list, or zeros if the account was erased
 *   map[32]       the map's root after this entry, so a tree head also commits to the map
 *
 * A tree head is a C2SP tlog-checkpoint with a timestamped Ed25519 tlog-cosignature:
 *
 *   quipu/8d1f...c2/keys/3-of-8
 *   20852163
 *   CsUYapGGPo4dkMgIAUqom/Xajj7h2fB2MPA3j2jxq2I=
 *
 *   — quipu/8d1f...c2/keys/3-of-8 Az3grlgtzPICa5OS8npVmf1M...
 *
 * The server cannot choose which log holds an account: clients compute that with
 * keylog_shard(). Moving slots and adding shards do not change the result (decision 0049). */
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
	uint64_t time_ms, previous;
	uint8_t list[SHA256_LEN];
	tlog_hash map;
};
#define KEYLOG_ENTRY_LEN 116
void keylog_entry_put(uint8_t out[KEYLOG_ENTRY_LEN], const struct keylog_entry *e);
void keylog_entry_get(struct keylog_entry *e, const uint8_t in[KEYLOG_ENTRY_LEN]);

/* Returns the shard whose key log holds `account`, given the cluster's initial shard count. */
uint32_t keylog_shard(uint64_t account, uint32_t shards);

/* ---- Signed tree heads ------------------------------------------------------------------- */

#define KEYLOG_HEAD_MAX 4096 /* In bytes, with space for witness signatures. */

struct keylog_head {
	uint8_t cluster[16];
	uint32_t shard, shards; /* This log's shard, and the initial shard count. */
	uint64_t size;		/* Number of entries. */
	tlog_hash root;		/* For an empty tree, the SHA-256 of the empty string. */
	uint64_t time_s;	/* Unix time of the signature. */
};

/* Appends `h` as a signed checkpoint. */
void keylog_head_sign(struct buf *out, const struct keylog_head *h, const struct sign_key *k);

/* Parses and verifies a signed checkpoint. Returns 0, ERR_FORMAT, or ERR_SIGNATURE if it is not
 * signed by `key`. */
int keylog_head_verify(struct keylog_head *h, const void *p, size_t n,
		       const uint8_t key[SIGN_PUBLIC_LEN], struct err *e);
void keylog_empty_root(tlog_hash out);

/* Proves an account's current device list, and that the log extends the one last verified. */
struct keylog_proof {
	uint64_t size; /* Size and root of the current tree. */
	const uint8_t *root;
	uint64_t from; /* The size that the client last verified, or 0. */
	unsigned n_consistency, n_inclusion;
	const tlog_hash *consistency, *inclusion;
	const uint8_t *entry;	 /* The newest log entry, encoded; `inclusion` proves it. */
	struct keymap_proof map; /* Proves the account's leaf against that entry's map root. */
};

/* Appends the proof of an account's current device list. Each hash list is a u8 count followed
 * by 32-byte hashes.
 *
 *   always       size u64, root[32], from u64 (the client's known size, or 0), consistency hashes
 *   if size > 0  newest entry[116], its inclusion hashes, map sibling hashes, has_leaf u8
 *   if has_leaf  path[32], index u64, epoch u32, list[32] */
void keylog_proof_put(struct buf *out, const struct keylog_proof *p);

/* Decodes a proof, which then points into the input. Returns 0 or ERR_FORMAT. */
int keylog_proof_get(struct keylog_proof *p, const void *in, size_t n, struct err *e);

/* Encode and decode only the first part of a proof, up to the consistency hashes. */
void keylog_consistency_put(struct buf *out, const struct keylog_proof *p);
int keylog_consistency_get(struct keylog_proof *p, const void *in, size_t n, struct err *e);

/* Verifies a proof for `account`. `head` is the verified tree head that accompanied the proof,
 * and `known` is the previous tree head of this log, or NULL.
 *
 * Returns 0 or ERR_SIGNATURE. On success *out is the account's map leaf, with epoch 0 if the
 * account is not in the log. */
int keylog_proof_verify(const struct keylog_proof *p, const struct keylog_head *head,
			const struct keylog_head *known, uint64_t account, struct keymap_leaf *out,
			struct err *e);

#endif
