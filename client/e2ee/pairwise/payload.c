/* Pads and encrypts message bodies as OMEMO 2 payloads (XEP-0384). */
#include "base/err.h"
#include "client/e2ee/pairwise/payload.h"

struct payload_keys {
	uint8_t cipher[PRIM_KEY], mac[PRIM_KEY], iv[PRIM_IV];
};
static_assert(sizeof(struct payload_keys) == 80,
	      "HKDF output must map onto the struct without padding");

void payload_encrypt(const void *content, size_t len, struct rand *rand, struct buf *body,
		     uint8_t key[PAYLOAD_KEY])
{
	size_t padded = (len / PAYLOAD_PAD + 1) * PAYLOAD_PAD;
	struct payload_keys keys;
	struct buf plain = BUF_INIT;
	uint8_t *p = buf_extend(&plain, padded), *out;

	if (len)
		memcpy(p, content, len);
	p[len] = 0x80;
	memset(p + len + 1, 0, padded - len - 1);
	rand_fill(rand, key, PRIM_KEY);
	prim_derive((uint8_t *)&keys, sizeof keys, key, PRIM_KEY, "OMEMO Payload");
	out = buf_extend(body, prim_cbc_len(padded));
	prim_cbc_encrypt(out, keys.cipher, keys.iv, p, padded);
	prim_mac(key + PRIM_KEY, keys.mac, &(struct hash_part){ out, prim_cbc_len(padded) }, 1);
	prim_wipe(&keys, sizeof keys);
	prim_wipe_buf(&plain);
}

/* Returns the length without padding, or -1 if the padding is invalid. The data is already
 * authenticated, so this need not take constant time. */
static long unpadded_len(const uint8_t *p, size_t len)
{
	size_t n = len;

	if (len == 0 || len % PAYLOAD_PAD)
		return -1;
	while (n > 0 && p[n - 1] == 0)
		n--;
	return n == 0 || p[n - 1] != 0x80 || len - n >= PAYLOAD_PAD ? -1 : (long)n - 1;
}

int payload_decrypt(const void *body, size_t len, const uint8_t key[PAYLOAD_KEY],
		    struct buf *content)
{
	uint8_t mac[PRIM_MAC], *out;
	struct payload_keys keys;
	long n = -1;
	size_t padded_len;
	int rv = ERR_CHECKSUM;

	prim_derive((uint8_t *)&keys, sizeof keys, key, PRIM_KEY, "OMEMO Payload");
	prim_mac(mac, keys.mac, &(struct hash_part){ body, len }, 1);
	if (prim_equal(mac, key + PRIM_KEY, PRIM_MAC)) {
		out = buf_reserve(content, len);
		rv = prim_cbc_decrypt(out, &padded_len, keys.cipher, keys.iv, body, len);
		if (rv == 0)
			n = unpadded_len(out, padded_len);
		if (n >= 0)
			content->len += (size_t)n;
		else
			rv = ERR_FORMAT;
	}
	prim_wipe(&keys, sizeof keys);
	return rv;
}
