/* Row layouts and internal functions of the key service. The row enums give byte offsets.
 *
 * A device has two pools of one-time prekeys: elliptic-curve and KEM. A pool is a queue whose
 * positions only increase. Consecutive keys share a row, which is deleted once no retried claim
 * can refer to it. */
#ifndef QUIPU_SERVICES_KEYS_KEYS_IMPL_H
#define QUIPU_SERVICES_KEYS_KEYS_IMPL_H

#include "base/proto/prekey.h"
#include "services/keys/keys.h"
#include "services/chat/chat_impl.h"

enum list_summary_row {
	L_EPOCH = 0,	 /* u32, epoch of the latest device list */
	L_N = 4,	 /* u32, number of devices */
	L_HASH = 8,	 /* 32 bytes, hash of the signed list */
	L_DEVICES = 40,	 /* DEVICES_MAX entries with the LD_* fields */
	LD_NUMBER = 0,	 /* u32 */
	LD_SUITES = 4,	 /* u8, bit mask of cipher suites */
	LD_REMOVED = 5,	 /* u8, 1 if removed after the list was signed */
	LD_IDENTITY = 8, /* 32 bytes, identity key */
	LISTED_DEVICE_SIZE = 40,
	LIST_SUMMARY_ROW = L_DEVICES + DEVICES_MAX * LISTED_DEVICE_SIZE,
};

/* The last-resort KEM key is stored like a third pool, but has no positions in the prekey row. */
enum pool { POOL_CURVE = 0, POOL_KEM = 1, POOLS = 2, POOL_LAST_RESORT = 2 };

enum prekey_row {
	K_ID = 0,	    /* POOLS x u32, highest ID ever published */
	K_FLAGS = 8,	    /* u32, PREKEY_LOW */
	K_FIRST = 16,	    /* POOLS x u64, position of the next unclaimed key */
	K_END = 32,	    /* POOLS x u64, position after the last key */
	K_KEPT = 48,	    /* POOLS x u64, first position that is still stored */
	K_CLAIM_COUNT = 64, /* u64, number of claims that received a one-time key */
	K_SIGNED = 72,	    /* the signed prekeys of both suites; zeros if absent */
	K_CLAIMS = 280,	    /* ring of recent claims, with the KT_* fields */
	KT_TOKEN = 0,	    /* 16 bytes, the claim's idempotency key */
	KT_POSITION = 16,   /* POOLS x u64, position of the key or POSITION_NONE */
	CLAIM_SIZE = 32,
	PREKEY_ROW = K_CLAIMS + KEYS_CLAIMS_KEPT * CLAIM_SIZE,
};
_Static_assert(K_SIGNED + PREKEYS_SIGNED_MAX * PREKEY_SIGNED_BYTES <= K_CLAIMS,
	       "the signed prekeys must fit into their field");
#define PREKEY_LOW 1u /* the device was notified that its prekeys are running out */
#define POSITION_NONE UINT64_MAX

/* Returns the summary row of the account's latest device list, or NULL. */
const uint8_t *device_list_summary(struct fsm *m, uint64_t account);

/* Returns the latest signed device list itself, or NULL. */
const uint8_t *device_list_latest(struct fsm *m, uint64_t account, uint32_t *len);

/* Returns true if the identity key given at registration signs `list`, or signs the registering
 * device's proof in it. Also returns true if the account has no such device. The caller
 * verifies the signatures. */
bool auth_endorses_list(struct fsm *m, const struct devlist *list);
/* Returns whether the account was re-registered without its PIN and one of its groups may
 * not have applied that yet. */
bool auth_demotion_pending(struct fsm *m, uint64_t account);

/* Deletes all prekeys of a device. */
void prekey_pool_delete(struct fsm *m, uint64_t account, uint32_t device);

#endif
