/* Safety numbers: do two people see the same account identities, or sits somebody
 * between them?  They read 60 digits to each other, or scan a QR code.
 *
 * A side is hashed with the steps of Signal's numeric fingerprints (version 1), so their
 * published vectors hold for this code:
 *
 *	h = SHA-512(00 00 | key | id | key), then 5,199 times h = SHA-512(h | key)
 *	first 30 bytes: six groups of 5 bytes, big-endian, mod 100,000, 5 digits each
 *
 * Both sides' digits, the smaller first.  The key is the account identity (AIK) and the
 * id the account in 8 bytes, big-endian: linking a device does not change the number. */
#ifndef QUIPU_CLIENT_E2EE_SAFETY_H
#define QUIPU_CLIENT_E2EE_SAFETY_H

#include "client/e2ee/primitives.h"

enum {
	SAFETY_HASH = 32, /* what of h is used */
	SAFETY_DIGITS = 60,
	SAFETY_QR = 74,	  /* bytes of the code */
	SAFETY_TEXT = 114 /* characters of the same as a text */
};

/* Takes 5,200 hashes, a few ms: keep the result while a screen is shown. */
void safety_side(uint8_t side[SAFETY_HASH], const uint8_t aik[PRIM_KEY], uint64_t account);
/* The same for keys and ids of any form; 0 < key_len + id_len <= 256. */
void safety_side_of(uint8_t side[SAFETY_HASH], const void *key, size_t key_len, const void *id,
		    size_t id_len);

/* The same text on both screens, whichever side is whose. */
void safety_digits(char out[SAFETY_DIGITS + 1], const uint8_t a[SAFETY_HASH],
		   const uint8_t b[SAFETY_HASH]);

/* The code that the peer scans: protobuf {1 version = 1, 2 {1 own}, 3 {1 peer}}. */
void safety_qr(uint8_t out[SAFETY_QR], const uint8_t own[SAFETY_HASH],
	       const uint8_t peer[SAFETY_HASH]);
/* What was scanned from the peer's screen.  0: the same identities.  ERR_CHECKSUM:
 * others, which is the alarm.  ERR_FORMAT: no such code; ERR_VERSION: one of another
 * version.  Constant-time over the hashes. */
int safety_qr_check(const void *scanned, size_t n, const uint8_t own[SAFETY_HASH],
		    const uint8_t peer[SAFETY_HASH]);

/* "quipu:safety?c=" and the code in base64url: what any camera reads, and a terminal can be
 * given.  The check is that of safety_qr_check(). */
void safety_text(char out[SAFETY_TEXT + 1], const uint8_t own[SAFETY_HASH],
		 const uint8_t peer[SAFETY_HASH]);
int safety_text_check(const char *text, const uint8_t own[SAFETY_HASH],
		      const uint8_t peer[SAFETY_HASH]);

#endif
