/* Web Push payload encryption (RFC 8188 and RFC 8291), implemented with OpenSSL. */
#include "push/provider/webpush_crypto.h"
#include "base/assert.h"

#include <openssl/bn.h>
#include <openssl/crypto.h>
#include <openssl/ec.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/obj_mac.h>
#include <string.h>

#define TAG_LEN 16
#define HASH_LEN 32

/* ---- Key agreement on P-256 -------------------------------------------------------------- */

/* Returns the curve, which is created once per process and never modified. */
static const EC_GROUP *p256(void)
{
	static const EC_GROUP *group;

	if (!group)
		group = EC_GROUP_new_by_curve_name(NID_X9_62_prime256v1);
	AN(group);
	return group;
}

/* Returns NULL if the point is not on the curve. No subgroup check is needed: the curve has
 * prime order, and the point at infinity has no uncompressed encoding. */
static EC_POINT *point_read(const uint8_t bytes[WEB_POINT_LEN])
{
	EC_POINT *p = EC_POINT_new(p256());

	AN(p);
	if (bytes[0] == 4 && EC_POINT_oct2point(p256(), p, bytes, WEB_POINT_LEN, NULL) == 1)
		return p;
	EC_POINT_free(p);
	ERR_clear_error();
	return NULL;
}

bool webpush_point_is_valid(const uint8_t point[WEB_POINT_LEN])
{
	EC_POINT *p = point_read(point);

	EC_POINT_free(p);
	return p != NULL;
}

/* Computes the public key of `scalar` and the ECDH secret shared with `point`. */
static bool compute_ecdh(const uint8_t point[WEB_POINT_LEN], const uint8_t scalar[32],
			 uint8_t public_key[WEB_POINT_LEN], uint8_t shared[32])
{
	EC_POINT *peer_key = point_read(point), *r = EC_POINT_new(p256());
	BIGNUM *k = BN_secure_new(), *x = BN_secure_new();
	BN_CTX *ctx = BN_CTX_secure_new();
	bool valid;

	AN(peer_key && r && k && x && ctx && BN_bin2bn(scalar, 32, k));
	BN_set_flags(k, BN_FLG_CONSTTIME);
	valid = !BN_is_zero(k) && BN_cmp(k, EC_GROUP_get0_order(p256())) < 0;
	if (valid) {
		AN(EC_POINT_mul(p256(), r, k, NULL, NULL, ctx) == 1);
		AN(EC_POINT_point2oct(p256(), r, POINT_CONVERSION_UNCOMPRESSED, public_key,
				      WEB_POINT_LEN, ctx) == WEB_POINT_LEN);
		AN(EC_POINT_mul(p256(), r, NULL, peer_key, k, ctx) == 1);
		AN(EC_POINT_get_affine_coordinates(p256(), r, x, NULL, ctx) == 1);
		AN(BN_bn2binpad(x, shared, 32) == 32);
	}
	BN_clear_free(k);
	BN_clear_free(x);
	BN_CTX_free(ctx);
	EC_POINT_free(peer_key);
	EC_POINT_clear_free(r);
	return valid;
}

/* ---- Key derivation ---------------------------------------------------------------------- */

static void hmac(const void *key, size_t key_len, const void *p, size_t n, uint8_t out[HASH_LEN])
{
	unsigned len;

	AN(HMAC(EVP_sha256(), key, (int)key_len, p, n, out, &len) && len == HASH_LEN);
}

/* Computes one block of HKDF (RFC 5869). `info` must end with the block counter, 1. */
static void hkdf(const void *salt, size_t salt_len, const void *ikm, size_t ikm_len,
		 const void *info, size_t info_len, uint8_t out[HASH_LEN])
{
	uint8_t prk[HASH_LEN];

	hmac(salt, salt_len, ikm, ikm_len, prk);
	hmac(prk, sizeof prk, info, info_len, out);
	OPENSSL_cleanse(prk, sizeof prk);
}

/* ---- Record encryption ------------------------------------------------------------------- */

static void encrypt_in_place(uint8_t *p, size_t n, const uint8_t key[16], const uint8_t nonce[12])
{
	EVP_CIPHER_CTX *c = EVP_CIPHER_CTX_new();
	int len;

	AN(c && EVP_EncryptInit_ex(c, EVP_aes_128_gcm(), NULL, key, nonce) == 1 &&
	   EVP_EncryptUpdate(c, p, &len, p, (int)n) == 1 && (size_t)len == n &&
	   EVP_EncryptFinal_ex(c, p + n, &len) == 1 &&
	   EVP_CIPHER_CTX_ctrl(c, EVP_CTRL_GCM_GET_TAG, TAG_LEN, p + n) == 1);
	EVP_CIPHER_CTX_free(c);
}

void webpush_encrypt_record(struct buf *out, const void *ikm, size_t ikm_len,
			    const uint8_t salt[WEB_SALT_LEN], const void *id, size_t id_len,
			    const void *p, size_t n, size_t pad)
{
	static const char key_info[] = "Content-Encoding: aes128gcm\0\1";
	static const char nonce_info[] = "Content-Encoding: nonce\0\1";
	static const uint8_t size[4] = { WEB_RECORD_MAX >> 24, WEB_RECORD_MAX >> 16 & 255,
					 WEB_RECORD_MAX >> 8 & 255, WEB_RECORD_MAX & 255 };
	uint8_t key[HASH_LEN], nonce[HASH_LEN], *text;
	size_t len = n + 1 + pad;

	AN(id_len <= 255 && len + TAG_LEN <= WEB_RECORD_MAX);
	hkdf(salt, WEB_SALT_LEN, ikm, ikm_len, key_info, sizeof key_info - 1, key);
	hkdf(salt, WEB_SALT_LEN, ikm, ikm_len, nonce_info, sizeof nonce_info - 1, nonce);
	buf_put(out, salt, WEB_SALT_LEN);
	buf_put(out, size, sizeof size);
	buf_u8(out, (uint8_t)id_len);
	buf_put(out, id, id_len);
	text = buf_extend(out, len + TAG_LEN);
	memcpy(text, p, n);
	text[n] = 2; /* padding delimiter of the last record */
	memset(text + n + 1, 0, pad);
	/* The record's sequence number is 0, so the nonce is used unchanged. */
	encrypt_in_place(text, len, key, nonce);
	OPENSSL_cleanse(key, sizeof key);
}

bool webpush_encrypt(struct buf *out, const uint8_t point[WEB_POINT_LEN],
		     const uint8_t auth[WEB_AUTH_LEN], const uint8_t scalar[32],
		     const uint8_t salt[WEB_SALT_LEN], const void *p, size_t n, size_t pad)
{
	static const char label[] = "WebPush: info"; /* the NUL is part of the label */
	uint8_t info[sizeof label + 2 * WEB_POINT_LEN + 1];
	uint8_t shared[32], ikm[HASH_LEN], *public_key = info + sizeof label + WEB_POINT_LEN;

	memcpy(info, label, sizeof label);
	memcpy(info + sizeof label, point, WEB_POINT_LEN);
	if (!compute_ecdh(point, scalar, public_key, shared))
		return false;
	info[sizeof info - 1] = 1;
	hkdf(auth, WEB_AUTH_LEN, shared, sizeof shared, info, sizeof info, ikm);
	webpush_encrypt_record(out, ikm, sizeof ikm, salt, public_key, WEB_POINT_LEN, p, n, pad);
	OPENSSL_cleanse(shared, sizeof shared);
	OPENSSL_cleanse(ikm, sizeof ikm);
	return true;
}
