/* The cryptography for linking a new device to an account. The new device posts a request with its
 * public keys, and shows a code, which the primary device scans. The server then relays three
 * messages, which it can neither read nor forge, because the code holds a secret:
 *
 *   offer       from the primary device: names the account
 *   acceptance  from the new device, after its user has confirmed the account
 *   grant       from the primary device: the new device list, the key for its secrets, and the
 *               pinned key log
 *
 * docs/reference/protocol.md (Linking) specifies the formats. The functions that receive a message
 * return ERR_CHECKSUM if it is not authentic, ERR_FORMAT or ERR_SIGNATURE. The caller must wipe the
 * code, the channel and the grant. */
#ifndef QUIPU_CLIENT_E2EE_ACCOUNT_LINKING_H
#define QUIPU_CLIENT_E2EE_ACCOUNT_LINKING_H

#include "base/proto/devlist.h"
#include "client/e2ee/hpke.h"

enum {
	LINKING_ID = 16,
	LINKING_KEM_PK = 1216, /* X-Wing, a hybrid of ML-KEM-768 and X25519 */
	LINKING_KEM_CT = 1120,
	LINKING_KEM_SEED = 32,	/* the private key */
	LINKING_NAME_MAX = 128, /* bytes */
	LINKING_DIGITS = 6,
	/* In bytes; enough for the most witnesses with the longest names. */
	LINKING_KEY_LOG_MAX = 6000,
};

/* The new device's public keys: for the KEM, for its identity and for authentication. */
struct linking_request {
	uint8_t kem[LINKING_KEM_PK];
	uint8_t ik[PRIM_KEY], auth[PRIM_KEY];
};

struct linking_code {
	uint8_t id[LINKING_ID];	  /* of the request; assigned by the server */
	uint8_t hash[SHA256_LEN]; /* of the request */
	uint8_t secret[PRIM_KEY];
	char name[LINKING_NAME_MAX + 1]; /* of the new device; not empty, but otherwise unchecked */
};

struct linking_offer {
	uint64_t account;
	uint8_t aik[PRIM_KEY];		 /* its public identity key */
	char name[LINKING_NAME_MAX + 1]; /* of its user; unchecked */
};

/* The state of an exchange. Once the offer has arrived, it is the same on both devices. */
struct linking_channel {
	struct linking_request request;
	struct linking_code code;
	struct linking_offer offer;
	uint8_t encapsulation[LINKING_KEM_CT];
	struct hpke_context hpke;
};

struct linking_grant {
	struct devlist list;
	uint8_t wrapping_key[PRIM_KEY]; /* decrypts the state key in this list and in later ones */
	uint8_t key_log[LINKING_KEY_LOG_MAX]; /* see key_log_export() */
	size_t key_log_len;
};

/* Appends the text of a code, and a NUL. */
void linking_code_format(struct buf *out, const struct linking_code *code);
/* Returns 0, ERR_FORMAT, or ERR_VERSION for a code of another version. */
int linking_code_parse(struct linking_code *code, struct bytes text);

/* Both devices have the same digits, unless another device that saw the code has made the offer. */
void linking_digits(const struct linking_channel *c, char digits[LINKING_DIGITS + 1]);

/* ---- The new device ---------------------------------------------------------------------- */

/* Generates the KEM key pair and the code's secret, and sets the code's hash. The caller has set
 * the request's other keys. */
void linking_start(struct linking_channel *c, uint8_t seed[LINKING_KEM_SEED], struct rand *r);
int linking_receive_offer(struct linking_channel *c, const uint8_t seed[LINKING_KEM_SEED],
			  struct bytes message);
void linking_put_acceptance(const struct linking_channel *c, const struct sign_key *ik,
			    struct rand *r, struct buf *out);
/* Also verifies that the list belongs to the offer's identity, and has the request's keys. */
int linking_receive_grant(const struct linking_channel *c, struct bytes message,
			  struct linking_grant *g);

/* ---- The primary device ------------------------------------------------------------------ */

/* Encapsulates to the request. The caller has set the request, the code and the offer. The result
 * depends only on the code and on a secret of this device, so a repeated attempt continues the same
 * exchange. Returns ERR_CHECKSUM if the request does not match the code, or ERR_INVALID. */
int linking_connect(struct linking_channel *c, const uint8_t device_secret[PRIM_KEY]);
void linking_put_offer(const struct linking_channel *c, struct rand *r, struct buf *out);
/* Returns the new device's verified ownership proof (devlist_prove()). */
int linking_receive_acceptance(const struct linking_channel *c, struct bytes message,
			       uint8_t proof[SIGN_LEN]);
void linking_put_grant(const struct linking_channel *c, const struct linking_grant *g,
		       const struct sign_key *aik, struct rand *r, struct buf *out);

#endif
