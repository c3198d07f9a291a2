/* Safety numbers, with which two users detect a man-in-the-middle attack by comparing 60 digits
 * or scanning a QR code.
 *
 * Each account's fingerprint is computed like Signal's numeric fingerprint (version 1), so
 * Signal's test vectors apply:
 *
 *   h = SHA-512(00 00 | key | id | key), then 5,199 times h = SHA-512(h | key)
 *   digits = the first 30 bytes as six big-endian 5-byte integers, each mod 100,000
 *
 * The safety number is the digits of both accounts in sorted order. `key` is the account
 * identity key (AIK) and `id` the big-endian account ID, so linking a device does not change
 * the number. */
#ifndef QUIPU_CLIENT_E2EE_ACCOUNT_SAFETY_H
#define QUIPU_CLIENT_E2EE_ACCOUNT_SAFETY_H

#include "client/e2ee/primitives.h"

enum {
	SAFETY_HASH = 32, /* bytes in a fingerprint */
	SAFETY_DIGITS = 60,
	SAFETY_QR = 74,	  /* bytes in the QR payload */
	SAFETY_TEXT = 114 /* characters in its text form */
};

/* Computes an account's fingerprint. This takes a few milliseconds, so cache the result. */
void safety_fingerprint(uint8_t fingerprint[SAFETY_HASH], const uint8_t aik[PRIM_KEY],
			uint64_t account);

/* Computes the fingerprint of an arbitrary key and ID. Requires 0 < key_len + id_len <= 256. */
void safety_fingerprint_raw(uint8_t fingerprint[SAFETY_HASH], const void *key, size_t key_len,
			    const void *id, size_t id_len);

/* Formats the safety number. The order of the two fingerprints does not matter. */
void safety_digits(char out[SAFETY_DIGITS + 1], const uint8_t a[SAFETY_HASH],
		   const uint8_t b[SAFETY_HASH]);

/* Builds the QR payload: protobuf {1 version = 1, 2 {1 own}, 3 {1 peer}}. */
void safety_qr(uint8_t out[SAFETY_QR], const uint8_t own[SAFETY_HASH],
	       const uint8_t peer[SAFETY_HASH]);

/* Compares the contact's QR payload with the expected fingerprints in constant time. Returns 0
 * if they match, ERR_CHECKSUM if they differ, ERR_FORMAT if the payload is malformed, or
 * ERR_VERSION. */
int safety_qr_check(const void *scanned, size_t n, const uint8_t own[SAFETY_HASH],
		    const uint8_t peer[SAFETY_HASH]);

/* Like the two functions above, but for the text form: "quipu:safety?c=" followed by the
 * payload in base64url. */
void safety_text(char out[SAFETY_TEXT + 1], const uint8_t own[SAFETY_HASH],
		 const uint8_t peer[SAFETY_HASH]);
int safety_text_check(const char *text, const uint8_t own[SAFETY_HASH],
		      const uint8_t peer[SAFETY_HASH]);

#endif
