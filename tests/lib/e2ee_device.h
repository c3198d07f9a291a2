/* Test devices that exchange encrypted envelopes, for tests of client/e2ee/. Each device also
 * holds a model of the server's pool of its published prekeys. After each operation its sessions
 * and keyring are serialized and parsed again, as after a restart, unless `lazy` is set. */
#ifndef QUIPU_TESTS_LIB_E2EE_DEVICE_H
#define QUIPU_TESTS_LIB_E2EE_DEVICE_H

#include "client/e2ee/pairwise/envelope.h"

enum { E2EE_DEVICES_MAX = 4 };
#define E2EE_START_MS 1800000000000ull /* a Unix time in 2027 */

struct e2ee_device {
	unsigned number; /* index among the test's devices, from 0 */
	struct device_identity self;
	struct remote_device peer; /* this device's public identity */
	struct keyring keyring;
	struct prekeys published;		       /* the prekeys that the server holds */
	unsigned next_one_time, next_kem;	       /* first unclaimed keys in `published` */
	struct session_set sessions[E2EE_DEVICES_MAX]; /* indexed by the peer's number */
	struct rand *rand, own_rand;
	uint64_t now_ms;
	bool lazy; /* skip the serialization round trip */
};

/* An encrypted message in transit to one device. */
struct sent_envelope {
	unsigned from, to;
	enum e2ee_message_kind kind;
	struct buf key, body;
};

void e2ee_device_init(struct e2ee_device *p, unsigned number, unsigned suites, uint64_t seed);
void e2ee_device_release(struct e2ee_device *p);
/* Generates and publishes missing prekeys, and deletes expired ones. */
void e2ee_device_refill_prekeys(struct e2ee_device *p);
/* Returns true if the server has few one-time prekeys left. Suite 1 needs one to start a
 * session. */
bool e2ee_device_prekeys_low(const struct e2ee_device *p);
/* Claims a prekey bundle of `owner`. One-time prekeys are served once each, by ascending ID. */
void e2ee_device_claim_bundle(struct e2ee_device *owner, enum suite suite, struct prekey_bundle *b);
/* Claims a prekey bundle of `owner` and starts a session with that device. */
int e2ee_device_start_session(struct e2ee_device *p, struct e2ee_device *owner, struct err *e);
/* Encrypts `text` for n devices; out[i] is addressed to to[i]. A NULL text produces an empty
 * message. */
int e2ee_device_encrypt(struct e2ee_device *p, struct e2ee_device *const *to, unsigned n,
			const char *text, struct sent_envelope *out, struct err *e);
int e2ee_device_decrypt(struct e2ee_device *p, const struct e2ee_device *from,
			const struct sent_envelope *m, struct envelope_plaintext *plaintext,
			struct err *e);
void sent_envelope_release(struct sent_envelope *m);

#endif
