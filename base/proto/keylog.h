/* The key transparency log (decision 74). A cluster has one, in shard 0. It maps labels, which
 * stand for accounts and phone numbers, to values. To show different values to different clients,
 * the server must fork the log, and the two signed tree heads are then evidence of the fork.
 *
 * The log is a Merkle tree (RFC 9162) of entries, each of which adds one version to one label:
 *
 *   path[32]   the hashed label, which is its path in the map (keymap.h)
 *   time u64   Unix time in milliseconds
 *   value[32]  see enum keylog_kind; zeros if the label no longer has a value
 *   map[32]    the map's root after this entry
 *
 * The time and the value form a record. A label's history is a Merkle tree of its records, and the
 * map holds the size and root of each history. Integers are big-endian.
 *
 * A tree head is a C2SP tlog-checkpoint whose origin names the cluster and its epoch. It has a
 * timestamped tlog-cosignature by the log's own key, and one by each witness:
 *
 *   quipu/8d1f...c2/keys/1
 *   20852163
 *   CsUYapGGPo4dkMgIAUqom/Xajj7h2fB2MPA3j2jxq2I=
 *
 *   — quipu/8d1f...c2/keys/1 Az3grlgtzPICa5OS8npVmf1M...
 *
 * keylog_proof.h has the proofs. All functions are thread-safe. */
#ifndef QUIPU_BASE_PROTO_KEYLOG_H
#define QUIPU_BASE_PROTO_KEYLOG_H

#include "base/crypto/note.h"

#define KEYLOG_SHARD 0
#define KEYLOG_SIZE_MAX ((1ull << 53) - 1)

/* ---- Labels ------------------------------------------------------------------------------ */

/* The comments give the label's text, then its value. */
enum keylog_kind {
	/* "account:" and the ID in hex; the hash of the device list whose epoch is the version. */
	KEYLOG_ACCOUNT = 1,
	/* "number:" and the number's tag in hex; the hash of its entry in the discovery directory.
	 * The tag is a VOPRF output, so only those who know the number can find the label. */
	KEYLOG_NUMBER,
	/* "oprf-key"; the public key of that VOPRF. */
	KEYLOG_OPRF_KEY,
};

struct keylog_label {
	uint8_t kind;	/* enum keylog_kind */
	uint8_t id[16]; /* the tag, or the big-endian account ID; padded with zeros */
};
#define KEYLOG_LABEL_SIZE 40 /* bytes of the text, including the NUL */

struct keylog_label keylog_account_label(uint64_t account);
struct keylog_label keylog_number_label(const uint8_t tag[16]);
/* Returns the account of a label, or 0 if the label is of another kind. */
uint64_t keylog_label_account(const struct keylog_label *label);

/* Convert a label to its text, which is returned, and back. Parsing fails on any other text. */
char *keylog_label_text(const struct keylog_label *label, char out[KEYLOG_LABEL_SIZE]);
bool keylog_label_parse(struct keylog_label *label, const char *text);

/* Computes SHA-256("quipu/1 map" | 0x00 | text). */
void keylog_label_path(const struct keylog_label *label, uint8_t path[SHA256_LEN]);

/* ---- Entries ----------------------------------------------------------------------------- */

/* These structs have no padding, and are their own encoding. */
struct keylog_record {
	uint8_t time_ms[8];
	uint8_t value[SHA256_LEN];
};
struct keylog_entry {
	uint8_t path[SHA256_LEN];
	struct keylog_record record;
	tlog_hash map;
};
#define KEYLOG_ENTRY_LEN 104

/* ---- Signed tree heads ------------------------------------------------------------------- */

struct keylog_head {
	uint8_t cluster[16];
	uint32_t epoch;	 /* The cluster epoch, which increases with each restore. */
	uint64_t size;	 /* Number of entries. */
	tlog_hash root;	 /* For an empty tree, the SHA-256 of the empty string. */
	uint64_t time_s; /* Unix time of the log's signature. */
	uint8_t signature[SIGN_LEN];
};

void keylog_empty_root(tlog_hash out);

/* Returns the verifier key of a head's log, whose name is the origin. */
struct note_key keylog_key(const struct keylog_head *h, enum note_key_type type,
			   const uint8_t public[SIGN_PUBLIC_LEN]);

/* Appends `h` as a checkpoint, signed with `k`. Clients need the type NOTE_COSIGNATURE, which
 * covers h->time_s, and witnesses NOTE_ED25519. */
void keylog_head_sign(struct buf *out, const struct keylog_head *h, enum note_key_type type,
		      const struct sign_key *k);

/* Reads the head in a checkpoint. Returns 0, ERR_FORMAT if it is not from a key log, or
 * ERR_SIGNATURE unless it has a timestamped signature by `key`. In that last case, all fields but
 * the time and the signature are valid. */
int keylog_head_read(struct keylog_head *h, const struct note *note,
		     const uint8_t key[SIGN_PUBLIC_LEN], struct err *e);

/* Sign or verify the statement that `h` is the current head, in response to a random nonce.
 * Unlike a timestamp, that does not depend on the client's clock. It covers the nonce (u64), the
 * size (u64) and the root. */
void keylog_sign_nonce(uint8_t signature[SIGN_LEN], const struct keylog_head *h, uint64_t nonce,
		       const struct sign_key *k);
bool keylog_verify_nonce(const uint8_t signature[SIGN_LEN], const struct keylog_head *h,
			 uint64_t nonce, const uint8_t key[SIGN_PUBLIC_LEN]);

/* The form in which messages carry a head: epoch u32, size u64, root, time u64 and signature. */
#define KEYLOG_GOSSIP_LEN (4 + 8 + SHA256_LEN + 8 + SIGN_LEN)
void keylog_gossip_put(uint8_t out[KEYLOG_GOSSIP_LEN], const struct keylog_head *h);
/* Fills in all fields but h->cluster, without verifying them. */
void keylog_gossip_get(struct keylog_head *h, const uint8_t in[KEYLOG_GOSSIP_LEN]);
/* Returns true if h->signature is valid. */
bool keylog_head_is_signed(const struct keylog_head *h, const uint8_t key[SIGN_PUBLIC_LEN]);

#endif
