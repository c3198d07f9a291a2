/* The key schedule of HPKE (RFC 9180) with HKDF-SHA-256, in the mode with a pre-shared key, and
 * with the export-only AEAD of section 5.3. The caller performs the key encapsulation. */
#ifndef QUIPU_CLIENT_E2EE_HPKE_H
#define QUIPU_CLIENT_E2EE_HPKE_H

#include "client/e2ee/primitives.h"

enum { HPKE_KEM_XWING = 0x647a }; /* draft-connolly-cfrg-xwing-kem */

/* The caller must wipe it. */
struct hpke_context {
	uint16_t kem_id;
	uint8_t exporter_secret[PRIM_HMAC];
};

/* KeySchedule() of section 5.1. `psk` must be uniformly random, and `psk_id` must not be empty. */
void hpke_key_schedule(struct hpke_context *c, uint16_t kem_id,
		       const uint8_t shared_secret[PRIM_KEY], struct bytes info,
		       const uint8_t psk[PRIM_KEY], struct bytes psk_id);

/* Context.Export() of section 5.3, for 32 bytes. */
void hpke_export(const struct hpke_context *c, struct bytes exporter_context,
		 uint8_t out[PRIM_KEY]);

#endif
