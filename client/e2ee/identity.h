/* Who is at the two ends of a session: this device with its secret keys, and the other
 * device as its account's signed list describes it.
 *
 * The identity key (IK) is an Ed25519 pair that lives as long as the device; it signs
 * prekeys and, converted, takes part in handshakes.  The auth key signs token refreshes
 * and nothing else.
 *
 * Row of the identity, version 1, little-endian:
 *   1 version, 8 account, 4 device, 1 suites (bit n: suite n), 32 IK seed, 32 auth seed
 * It changes only when the account allots the device its number. */
#ifndef QUIPU_CLIENT_E2EE_IDENTITY_H
#define QUIPU_CLIENT_E2EE_IDENTITY_H

#include "base/buf.h"
#include "base/proto/devlist.h"
#include "base/err.h"
#include "client/e2ee/primitives.h"

enum suite {
	SUITE_CLASSIC = 1, /* X3DH as in OMEMO 2 */
	SUITE_HYBRID = 2   /* with ML-KEM-768; the default */
};
#define SUITES_ALL (1u << SUITE_CLASSIC | 1u << SUITE_HYBRID)

struct identity {
	uint64_t account;
	uint32_t device; /* both 0 until the account has listed it */
	unsigned suites; /* bit n: suite n; as the device list says */
	struct sign_key ik, auth;
	uint8_t dh_sk[PRIM_KEY]; /* IK's secret for X25519 */
};

/* Another device, of anybody's account, from a device list that was checked. */
struct peer {
	uint64_t account;
	uint32_t device;
	unsigned suites;
	uint8_t ik[PRIM_KEY];
};

void peer_from_list(struct peer *p, uint64_t account, const struct devlist_device *d);

/* Draws 64 bytes: the seed of IK, the seed of the auth key. */
void identity_make(struct identity *id, unsigned suites, struct rand *rand);
void identity_release(struct identity *id); /* wipes */
void identity_encode(const struct identity *id, struct buf *out);
/* ERR_VERSION, ERR_FORMAT */
int identity_decode(struct identity *id, const void *in, size_t len, struct err *e);

/* The suite that two devices speak: 2 if both list it.  0: none in common. */
enum suite suite_between(unsigned ours, unsigned theirs);

#endif
