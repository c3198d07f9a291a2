/* Rows of the AUTH family, for the machine's files of it: numbers (verification.c,
 * discovery.c), accounts and devices (auth_fsm.c), offers (link_request.c). */
#ifndef QUIPU_SERVICES_ACCOUNT_AUTH_IMPL_H
#define QUIPU_SERVICES_ACCOUNT_AUTH_IMPL_H

#include "services/account/auth.h"
#include "services/chat/chat_impl.h"

enum number_row {
	NR_ACCOUNT = 0, /* u64 */
	NR_GEN = 8,	/* u64, registrations so far */
	NR_COVER = 16,	/* 8, of the account in the directory */
	NUMBER_ROW = 24,
};

enum verify_row {
	V_TAT = 0, /* u64, ms: when all permits for codes are back */
	V_SET = 8, /* AUTH_SESSIONS verifications */
	/* of each */
	VS_ID = 0,	 /* 16 */
	VS_PROOF = 16,	 /* 32, hash of the code */
	VS_EXPIRES = 48, /* u64, ms; what is over is free */
	VS_TRY = 56,	 /* u64, the last one */
	VS_ACCOUNT = 64, /* u64, claimed; 0: not yet */
	VS_GEN = 72,	 /* u64 */
	VS_TRIES = 80,	 /* u32, left */
	VS_GOOD = 84,	 /* u32, 1: verified */
	VERIFY_SLOT = 88,
	VERIFY_ROW = V_SET + AUTH_SESSIONS * VERIFY_SLOT,
};

enum auth_row {
	AR_TAG = 0,	   /* 16, of its number */
	AR_IDENTITY = 16,  /* 32 */
	AR_SALT = 48,	   /* 16, of the lock */
	AR_LOCK = 64,	   /* 32, what opens it; zeros: no lock */
	AR_GEN = 96,	   /* u64, the registration's */
	AR_SEEN = 104,	   /* u64, ms: last refresh of a token */
	AR_LOCK_TAT = 112, /* u64, as V_TAT, of tries to open it */
	AR_DEVICE = 120,   /* u32, given to AR_GEN */
	AUTH_ROW = 128,
	/* Appended when a member of groups is re-registered without its PIN: */
	AR_DEMOTION = 128, /* u64, offset of the record that notifies the groups */
	AUTH_ROW_DEMOTED = 136,
};

enum auth_device_row {
	DR_KEY = 0,	 /* 32 */
	DR_REFRESH = 32, /* 32, hash of the one refresh token that is good */
	DR_OFFER = 64,	 /* 16; zeros: it registered the number */
	AUTH_DEVICE_ROW = 80,
};

/* The first signed request of a device appends these fields to its T_DEVICE row. */
enum signing_device_row {
	D_SIGNED_COUNT = DEVICE_ROW,  /* u64, signed requests so far */
	D_SIGNED_ID = DEVICE_ROW + 8, /* u64, id of the latest one */
	SIGNING_DEVICE_ROW = DEVICE_ROW + 16,
};

enum due_row {
	DU_TIME = 0,  /* u64, ms */
	DU_TABLE = 8, /* u32 */
	DU_KEY = 12,  /* 16 */
	DUE_ROW = 28,
};

/* Equal, in a time that does not tell where they differ. */
static inline bool auth_same(const uint8_t *a, const uint8_t *b, size_t n)
{
	uint8_t d = 0;

	while (n--)
		d |= (uint8_t)(a[n] ^ b[n]);
	return !d;
}
static inline bool auth_is_zero(const uint8_t *a, size_t n)
{
	uint8_t d = 0;

	while (n--)
		d |= a[n];
	return !d;
}

/* `burst` permits at once, one more each `ms`: `tat` is when all are back.  0 and the
 * new tat, or how long until there are `n`. */
uint64_t auth_permits(uint64_t *tat, uint64_t now_ms, uint64_t burst, uint64_t ms, uint64_t n);
static inline uint64_t auth_permit(uint64_t *tat, uint64_t now_ms, uint64_t burst, uint64_t ms)
{
	return auth_permits(tat, now_ms, burst, ms, 1);
}

/* verification.c: they set r->status. */
void auth_code(struct machine *m, const struct auth *a, struct result *r);
void auth_check(struct machine *m, const struct auth *a, struct result *r);
void auth_claim(struct machine *m, const struct auth *a, struct result *r);
void auth_release(struct machine *m, const struct auth *a, struct result *r);
void auth_show(struct machine *m, const struct auth *a, struct result *r);

/* discovery.c: `covered` is the account's id as it stands there. */
void auth_find_put(struct machine *m, const uint8_t tag[16], const uint8_t covered[8]);
void auth_find_del(struct machine *m, const uint8_t tag[16]);
/* AUTH_ASK_BUCKET */
int auth_find_ask(struct machine *m, const struct query *q, struct buf *out);

/* link_request.c */
void auth_offer(struct machine *m, const struct auth *a, struct result *r);
void auth_take(struct machine *m, const struct auth *a, struct result *r);
void auth_seal(struct machine *m, const struct auth *a, struct result *r);
/* Have the row of a new key looked at when it is over; each such call looks at the two
 * that have waited longest. */
void auth_due(struct machine *m, uint32_t table, const uint8_t key[16], uint64_t time_ms);

#endif
