/* The rows of the authentication service. Times are Unix milliseconds. */
#ifndef QUIPU_SERVICES_AUTH_ROWS_H
#define QUIPU_SERVICES_AUTH_ROWS_H

#include "services/account/account_fsm.h"
#include "services/auth/auth.h"

/* T_PHONE_NUMBER: the account to which a phone number belongs. See also released_key(). */
struct number_row {
	uint64_t account;
	uint64_t generation;	   /* rises with each claim, also across a release */
	uint64_t mask;		   /* hides the account ID in the discovery directory */
	uint64_t settings_version; /* of the latest auth_set_discoverable */
	uint32_t cluster_epoch;	   /* likewise */
} PACKED;

/* A verification that is in progress. */
struct verify_slot {
	uint8_t id[16];
	uint8_t code_hash[32];
	uint64_t expires_ms; /* the slot is free afterwards */
	uint64_t attempt_id; /* of the latest attempt */
	uint64_t account;    /* 0 until the number is claimed */
	uint64_t generation; /* of the claim */
	uint32_t tries_left;
	uint32_t verified; /* 0 or 1 */
} PACKED;

/* T_VERIFICATION: the verifications of a phone number. */
struct verify_row {
	uint64_t full_ms; /* time at which the token bucket for codes is full */
	struct verify_slot slots[AUTH_SESSIONS];
} PACKED;

/* T_REGISTRATION: the latest registration of an account. */
struct auth_row {
	uint8_t tag[16];      /* identifies the phone number */
	uint8_t identity[32]; /* the account's public identity key */
	uint8_t pin_salt[16];
	uint8_t pin_hash[32];  /* zeros without a lock */
	uint64_t generation;   /* of the registration */
	uint64_t seen_ms;      /* time of the latest token refresh */
	uint64_t lock_full_ms; /* time at which the bucket of PIN attempts is full */
	uint32_t device;       /* the device that the registration created */
	uint8_t mask[8];       /* as in struct number_row */
	uint64_t version;      /* rises with each registration, new number and new lock */
	/* A device from before a restore has set the number. Until this time, a registration
	 * therefore inherits the origin of the account's rank. */
	uint64_t inherits_until_ms;
	uint8_t recovered; /* the registration proved `identity`, and continued the account */
} PACKED;

/* T_DEVICE_CREDENTIALS: the credentials of a device. */
struct credentials_row {
	uint8_t auth_key[32];
	uint8_t refresh_hash[32]; /* of the current refresh token */
	uint8_t link_id[16];	  /* zeros unless the device was linked */
	uint32_t cluster_epoch;	  /* in which refresh_hash was stored */
} PACKED;

/* T_AUTH_EXPIRY: an entry of the queue of auth_schedule_expiry(). */
struct expiry_row {
	uint64_t time_ms; /* of the expiry check */
	uint32_t table;	  /* of the row to check */
	uint8_t key[16];  /* of that row */
} PACKED;

extern const struct table_rule auth_table_rules[];

#endif
