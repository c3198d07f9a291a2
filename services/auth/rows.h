/* Row layouts of the authentication service. The enums give byte
 * offsets, followed by the row size. Times are Unix milliseconds. */
#ifndef QUIPU_SERVICES_AUTH_ROWS_H
#define QUIPU_SERVICES_AUTH_ROWS_H

#include "services/account/account_fsm.h"
#include "services/auth/auth.h"

/* T_PHONE_NUMBER: the account to which a phone number belongs. */
enum number_row {
	NR_ACCOUNT = 0, /* u64 */
	NR_GEN = 8,	/* u64, incremented by each claim */
	NR_MASK = 16,	/* 8 bytes, hides the account ID in the discovery directory */
	NUMBER_ROW = 24,
};

/* T_VERIFICATION: the verifications of a phone number that are in progress, one per slot. */
enum verify_row {
	V_FULL_MS = 0, /* u64, time at which the token bucket for codes is full */
	V_SLOTS = 8,   /* AUTH_SESSIONS slots */
	/* Fields of a slot: */
	VS_ID = 0,	    /* 16 bytes */
	VS_PROOF = 16,	    /* 32 bytes, hash of the code */
	VS_EXPIRES = 48,    /* u64, time after which the slot is free */
	VS_ATTEMPT_ID = 56, /* u64, ID of the latest attempt */
	VS_ACCOUNT = 64,    /* u64, 0 until the number is claimed */
	VS_GEN = 72,	    /* u64, generation of the claim */
	VS_TRIES = 80,	    /* u32, attempts left */
	VS_VERIFIED = 84,   /* u32, 0 or 1 */
	VERIFY_SLOT = 88,
	VERIFY_ROW = V_SLOTS + AUTH_SESSIONS * VERIFY_SLOT,
};

/* T_REGISTRATION: the latest registration of an account. */
enum auth_row {
	AR_TAG = 0,	       /* 16 bytes, identifies the phone number */
	AR_IDENTITY = 16,      /* 32 bytes, the account's public identity key */
	AR_SALT = 48,	       /* 16 bytes, salt of the PIN */
	AR_LOCK = 64,	       /* 32 bytes, proof of the PIN; zeros without a lock */
	AR_GEN = 96,	       /* u64, generation of the registration */
	AR_SEEN = 104,	       /* u64, time of the latest token refresh */
	AR_LOCK_FULL_MS = 112, /* u64, time at which the bucket of PIN attempts is full */
	AR_DEVICE = 120,       /* u32, the device that the registration created */
	AUTH_ROW = 128,
	/* Appended when a member of groups is re-registered without its PIN: */
	AR_DEMOTION = 128, /* u64, offset of the record that notifies the groups */
	AUTH_ROW_DEMOTED = 136,
};
#define DEMOTED_ELSEWHERE UINT64_MAX /* AR_DEMOTION after the account has moved */

/* T_DEVICE_CREDENTIALS: the credentials of a device. */
enum auth_device_row {
	DR_KEY = 0,	 /* 32 bytes, auth key */
	DR_REFRESH = 32, /* 32 bytes, hash of the current refresh token */
	DR_LINK_ID = 64, /* 16 bytes; zeros for the primary device */
	AUTH_DEVICE_ROW = 80,
};

/* The first signed request of a device appends these fields to its T_DEVICE row. */
enum signing_device_row {
	D_SIGNED_COUNT = DEVICE_ROW,  /* u64, signed requests so far */
	D_SIGNED_ID = DEVICE_ROW + 8, /* u64, id of the latest one */
	SIGNING_DEVICE_ROW = DEVICE_ROW + 16,
};

/* T_AUTH_EXPIRY: an entry of the queue of auth_schedule_expiry(). */
enum expiry_row {
	EXPIRY_TIME = 0,  /* u64, time of the expiry check */
	EXPIRY_TABLE = 8, /* u32, table of the row to check */
	EXPIRY_KEY = 12,  /* 16 bytes, key of that row */
	EXPIRY_ROW = 28,
};

extern const struct table_rule auth_table_rules[];

#endif
