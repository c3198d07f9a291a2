/* libquipu: who an account is. This header covers phone numbers, safety numbers and the key
 * transparency log. The conventions of quipu.h apply. */
#ifndef QUIPU_CLIENT_QUIPU_IDENTITY_H
#define QUIPU_CLIENT_QUIPU_IDENTITY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#define QUIPU_FIND_MAX 200   /* phone numbers in one quipu_find() */
#define QUIPU_NUMBER_SIZE 17 /* as in quipu.h */

struct quipu;
struct quipu_error;
struct quipu_op;

/* Like quipu_normalize_number(), but also accepts a national number of this account's own country,
 * if the account has a number. */
int quipu_complete_number(struct quipu *q, const char *number, char e164[QUIPU_NUMBER_SIZE],
			  struct quipu_error *error);

/* Copies the phone number of an account, or returns false and "" if none is known. This account's
 * own number needs no proof. Another's is known only if the key transparency log has led from it to
 * that account, after quipu_find() or after a one-to-one message from it. The library repeats that
 * check, so a number that is hidden or changed disappears. Changes cause QUIPU_EVENT_PROFILE. */
bool quipu_get_number(struct quipu *q, uint64_t account, char e164[QUIPU_NUMBER_SIZE]);

/* Looks up 1 to QUIPU_FIND_MAX phone numbers, in any form that quipu_complete_number() accepts, and
 * verifies each account in the key transparency log. accounts[i] becomes 0 if numbers[i] is not
 * registered or not discoverable. The server learns only the numbers that are found. Errors:
 * QUIPU_ERR_INVALID, QUIPU_ERR_VERIFY. */
int quipu_find(struct quipu *q, const char *const *numbers, size_t n, uint64_t *accounts,
	       struct quipu_op *op);

/* Fetches and verifies the device list of an account, which may be this one. It waits through
 * network outages. Error: QUIPU_ERR_NOT_FOUND if the account has published no keys. */
int quipu_refresh_keys(struct quipu *q, uint64_t account, struct quipu_op *op);

struct quipu_safety_number {
	char digits[61]; /* the same on both sides unless messages are being intercepted */
	char code[128];	 /* the same information as text for a QR code */
	bool verified;
	bool changed; /* the identity key has changed; if `verified`, sending is blocked */
};
/* Error: QUIPU_ERR_NOT_FOUND if the account's keys are not known yet. */
int quipu_get_safety_number(struct quipu *q, uint64_t account, struct quipu_safety_number *number,
			    struct quipu_error *error);
/* Marks a contact as verified. `code` is scanned from the contact's screen, or is NULL if the user
 * has compared the digits. Errors: QUIPU_ERR_NOT_FOUND, QUIPU_ERR_INVALID, QUIPU_ERR_VERIFY. */
int quipu_verify(struct quipu *q, uint64_t account, const char *code, struct quipu_error *error);

/* One version of this account's device list in the server's key transparency log. */
struct quipu_key_log_entry {
	uint32_t epoch;
	uint64_t time_ms;
	uint8_t list_hash[32];
	/* Device numbers, relative to the previous version. Each array ends with a 0. A device
	 * whose key has changed is in both. */
	uint32_t added[7], removed[7];
	bool new_identity; /* the identity key has changed, as it does in a new registration */
};
struct quipu_key_log {
	uint64_t size, time_ms;		/* of the signed tree head */
	uint8_t key[32];		/* the public key that signed it */
	char number[QUIPU_NUMBER_SIZE]; /* empty unless this device has registered the account */
	bool discoverable;		/* the log maps that number to this account */
	size_t n;
	const struct quipu_key_log_entry *items; /* oldest first */
};
/* Verifies every device list ever published for this account, and every account that its number
 * has had. Connected devices also do this daily, and report a failure as QUIPU_EVENT_SECURITY.
 * Error: QUIPU_ERR_VERIFY if the log has, or had, a forged entry. */
int quipu_audit_keys(struct quipu *q, struct quipu_key_log **log, struct quipu_op *op);
/* Forgets the server's key log and clears its fork alarm. Call it only after the operator has
 * announced new witnesses or a new key for the log. A restore from a backup needs no call. */
int quipu_reset_key_log(struct quipu *q, struct quipu_error *error);

#ifdef __cplusplus
}
#endif

#endif
