/* The rows of prekeys. The row enum gives byte offsets.
 *
 * A device has two pools of one-time prekeys: elliptic-curve and KEM. A pool is a queue whose
 * positions only increase. Consecutive keys share a row, which is deleted once no retried claim
 * can refer to it. */
#ifndef QUIPU_SERVICES_KEYS_PREKEY_POOL_H
#define QUIPU_SERVICES_KEYS_PREKEY_POOL_H

#include "base/proto/prekey.h"
#include "services/keys/keys.h"
#include "services/service.h"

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

/* Deletes all prekeys of a device. */
void prekey_pool_delete(struct fsm *m, uint64_t account, uint32_t device);

#endif
