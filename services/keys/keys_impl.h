/* Rows of the key directory, shared by the machine_keys*.c files only.
 *
 * One-time keys lie in pools, each key at the place where it came in: places only rise,
 * ids as well, so the lowest id is at the first place that was not given yet.  Some
 * places make one row, which goes when nobody can ask for them again. */
#ifndef QUIPU_SERVICES_KEYS_KEYS_IMPL_H
#define QUIPU_SERVICES_KEYS_KEYS_IMPL_H

#include "base/proto/prekey.h"
#include "services/keys/keys.h"
#include "services/chat/chat_impl.h"

enum listed_row {
	L_EPOCH = 0,	 /* u32, of the newest signed list */
	L_N = 4,	 /* u32, devices */
	L_HASH = 8,	 /* 32, of that list with its signature */
	L_DEVICES = 40,	 /* DEVICES_MAX x */
	LD_NUMBER = 0,	 /* u32 */
	LD_SUITES = 4,	 /* u8, 1 << suite */
	LD_REMOVED = 5,	 /* u8, 1: the account has it no more, the list is stale */
	LD_IDENTITY = 8, /* 32, IK */
	LISTED_DEVICE = 40,
	LISTED_ROW = L_DEVICES + DEVICES_MAX * LISTED_DEVICE,
};

enum pool { POOL_ONE = 0, POOL_KEM = 1, POOLS = 2, POOL_LAST = 2 };

enum prekey_row {
	K_ID = 0,      /* POOLS x u32, highest id ever published */
	K_FLAGS = 8,   /* u32, PREKEY_* */
	K_FIRST = 16,  /* POOLS x u64, place of the next key to give */
	K_END = 32,    /* POOLS x u64, behind the last one */
	K_KEPT = 48,   /* POOLS x u64, first place that is still there */
	K_TAKES = 64,  /* u64, takes so far that got a one-time key */
	K_SIGNED = 72, /* suite 1, suite 2; zeros: none */
	K_TAKEN = 280, /* the last KEYS_TAKES_KEPT of them, in turn */
	KT_TOKEN = 0,  /* 16 */
	KT_PLACE = 16, /* POOLS x u64; PLACE_NONE */
	TAKEN_SIZE = 32,
	PREKEY_ROW = K_TAKEN + KEYS_TAKES_KEPT * TAKEN_SIZE,
};
_Static_assert(K_SIGNED + PREKEYS_SIGNED_MAX * PREKEY_SIGNED_BYTES <= K_TAKEN,
	       "signed prekeys fit");
#define PREKEY_LOW 1u /* the device was told that few are left */
#define PLACE_NONE UINT64_MAX

/* The account's newest list in short; NULL: it has none. */
const uint8_t *machine_listed(struct machine *m, uint64_t account);
/* The same as it was signed. */
const uint8_t *machine_newest_list(struct machine *m, uint64_t account, uint32_t *len);
/* services/account/auth_fsm.c: returns whether the identity key given at registration signs `list`, or
 * signs the registering device's proof in it. Also true if the account has no such device
 * (any more). The caller verifies the signatures. */
bool machine_auth_endorses(struct machine *m, const struct devlist *list);
/* Returns whether the account was re-registered without its PIN and one of its groups may
 * not have applied that yet. */
bool machine_auth_demotion_pending(struct machine *m, uint64_t account);

/* prekey_pool.c */
int machine_keys_publish(struct machine *m, const struct cmd *c, struct result *r);
int machine_keys_take(struct machine *m, const struct cmd *c, const uint8_t nonce[16],
		      struct result *r);
/* What the directory has without one-time keys; appended. */
void machine_keys_bundles(struct machine *m, uint64_t account, uint8_t suites, struct buf *out);
bool machine_keys_counts(struct machine *m, uint64_t account, uint32_t device,
			 struct keys_counts *k);
void machine_keys_drop(struct machine *m, uint64_t account, uint32_t device);

#endif
