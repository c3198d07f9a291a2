/* The two ends of a session: the local device with its private keys, and a remote device as
 * described by its account's signed device list.
 *
 * The identity key (IK) is a long-term Ed25519 key pair. It signs prekeys and, converted to
 * X25519, takes part in key agreement. The auth key signs only token refresh requests.
 *
 * Stored format, version 1, little-endian, with sizes in bytes:
 *   version (1), account (8), device (4), suites (1), IK seed (32), auth key seed (32)
 * The stored identity changes only when the device is assigned its ID. */
#ifndef QUIPU_CLIENT_E2EE_PAIRWISE_IDENTITY_H
#define QUIPU_CLIENT_E2EE_PAIRWISE_IDENTITY_H

#include "base/buf.h"
#include "base/proto/devlist.h"
#include "base/err.h"
#include "client/e2ee/primitives.h"

enum suite {
	SUITE_CLASSIC =
		1,	 /* X3DH as in OMEMO 2; only for checking the ratchet against libomemo-c */
	SUITE_HYBRID = 2 /* with ML-KEM-768 */
};
#define SUITES_ALL (1u << SUITE_CLASSIC | 1u << SUITE_HYBRID)
#define SUITES_OFFERED (1u << SUITE_HYBRID) /* all that libquipu offers and accepts */

struct device_identity {
	uint64_t account;
	uint32_t device; /* account and device are 0 until registration */
	unsigned suites; /* bit n is set if suite n is supported */
	struct sign_key ik, auth;
	uint8_t dh_sk[PRIM_KEY]; /* the private identity key, converted to X25519 */
};

/* Another device of any account, taken from a verified device list. */
struct remote_device {
	uint64_t account;
	uint32_t device;
	unsigned suites;      /* bit n is set if suite n is supported */
	uint8_t ik[PRIM_KEY]; /* public identity key */
};

void remote_device_from_list(struct remote_device *p, uint64_t account,
			     const struct devlist_device *d);

/* Generates the identity key and then the auth key, each from 32 random bytes. */
void identity_generate(struct device_identity *id, unsigned suites, struct rand *rand);
void identity_release(struct device_identity *id); /* wipes the keys */
void identity_encode(const struct device_identity *id, struct buf *out);

/* Decodes a stored identity. Returns 0, ERR_VERSION or ERR_FORMAT. */
int identity_decode(struct device_identity *id, const void *in, size_t len, struct err *e);

/* Returns the strongest suite present in both bit masks, or 0 if there is none. */
enum suite suite_negotiate(unsigned local, unsigned remote);

#endif
