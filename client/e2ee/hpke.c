/* The key schedule of HPKE. The names are those of RFC 9180. See hpke.h. */
#include "client/e2ee/hpke.h"

enum { MODE_PSK = 1, KDF_HKDF_SHA256 = 1, AEAD_EXPORT_ONLY = 0xffff };

static void put_two_bytes(struct buf *b, uint16_t value)
{
	buf_u8(b, (uint8_t)(value >> 8));
	buf_u8(b, (uint8_t)value);
}

/* Appends the protocol version, the suite_id and a label (sections 4 and 5.1). */
static void put_label(struct buf *b, const struct hpke_context *c, const char *label)
{
	buf_puts(b, "HPKE-v1HPKE");
	put_two_bytes(b, c->kem_id);
	put_two_bytes(b, KDF_HKDF_SHA256);
	put_two_bytes(b, AEAD_EXPORT_ONLY);
	buf_puts(b, label);
}

static void labeled_extract(const struct hpke_context *c, const uint8_t salt[PRIM_HMAC],
			    const char *label, struct bytes ikm, uint8_t out[PRIM_HMAC])
{
	struct buf b = BUF_INIT;

	put_label(&b, c, label);
	prim_hmac(out, salt, PRIM_HMAC,
		  (const struct hash_part[]){ { b.data, b.len }, { ikm.data, ikm.len } }, 2);
	buf_release(&b);
}

/* The output is one block, for which HKDF-Expand is one HMAC (RFC 5869, section 2.3). */
static void labeled_expand(const struct hpke_context *c, const uint8_t prk[PRIM_HMAC],
			   const char *label, struct bytes info, uint8_t out[PRIM_HMAC])
{
	struct buf b = BUF_INIT;

	put_two_bytes(&b, PRIM_HMAC);
	put_label(&b, c, label);
	buf_put(&b, info.data, info.len);
	buf_u8(&b, 1);
	prim_hmac(out, prk, PRIM_HMAC, &(const struct hash_part){ b.data, b.len }, 1);
	buf_release(&b);
}

void hpke_key_schedule(struct hpke_context *c, uint16_t kem_id,
		       const uint8_t shared_secret[PRIM_KEY], struct bytes info,
		       const uint8_t psk[PRIM_KEY], struct bytes psk_id)
{
	static const uint8_t no_salt[PRIM_HMAC];
	uint8_t context[1 + 2 * PRIM_HMAC] = { MODE_PSK }, secret[PRIM_HMAC];

	c->kem_id = kem_id;
	labeled_extract(c, no_salt, "psk_id_hash", psk_id, context + 1);
	labeled_extract(c, no_salt, "info_hash", info, context + 1 + PRIM_HMAC);
	labeled_extract(c, shared_secret, "secret", bytes_of(psk, PRIM_KEY), secret);
	labeled_expand(c, secret, "exp", bytes_of(context, sizeof context), c->exporter_secret);
	prim_wipe(secret, sizeof secret);
}

void hpke_export(const struct hpke_context *c, struct bytes exporter_context, uint8_t out[PRIM_KEY])
{
	labeled_expand(c, c->exporter_secret, "sec", exporter_context, out);
}
