/* Signatures of REST requests by the auth key of a device (docs/reference/protocol.md).
 *
 * The gateway sends a challenge in CHALLENGE_HEADER. The client repeats the request with
 * SIGNATURE_HEADER set to the challenge followed by an Ed25519 signature. Both values are
 * base64url. The challenge is opaque to the client. These functions are thread-safe. */
#ifndef QUIPU_BASE_PROTO_SIGNED_REQUEST_H
#define QUIPU_BASE_PROTO_SIGNED_REQUEST_H

#include "base/crypto/sign.h"

#define CHALLENGE_HEADER "Quipu-Challenge"
#define SIGNATURE_HEADER "Quipu-Signature"
#define CHALLENGE_LEN 16

/* Everything that a signature covers. All pointers are borrowed. */
struct signed_request {
	uint64_t account;
	uint32_t device;
	const uint8_t *challenge; /* CHALLENGE_LEN bytes */
	const char *method;
	const char *target; /* path and query, exactly as in the request line */
	const void *body;   /* may be NULL if body_len is 0 */
	size_t body_len;
};

/* Writes the signature of `request` by `key`. */
void signed_request_sign(uint8_t signature[SIGN_LEN], const struct signed_request *request,
			 const struct sign_key *key);
/* Returns whether `key` signed `request`. The caller checks that the challenge is fresh. */
bool signed_request_verify(const uint8_t signature[SIGN_LEN], const struct signed_request *request,
			   const uint8_t key[SIGN_PUBLIC_LEN]);

#endif
