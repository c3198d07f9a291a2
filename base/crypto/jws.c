/* Signs the server's tokens for push providers and CDNs (JWS, ES256 or RS256) with OpenSSL. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/codec/json_writer.h"
#include "base/crypto/jws.h"

#include <openssl/bn.h>
#include <openssl/core_names.h>
#include <openssl/ecdsa.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <stdlib.h>
#include <string.h>

#define SIG_MAX 1024 /* Size in bytes of an 8192-bit RSA signature. */

struct jws_key {
	enum jws_alg alg;
	EVP_PKEY *pkey;
};

static int reject_password_prompt(char *buf, int size, int writing, void *arg)
{
	(void)buf;
	(void)size;
	(void)writing;
	(void)arg;
	return -1; /* Fail instead of prompting on the terminal. */
}

static bool is_p256_key(const EVP_PKEY *pkey)
{
	char group[32];

	return EVP_PKEY_is_a(pkey, "EC") &&
	       EVP_PKEY_get_group_name(pkey, group, sizeof group, NULL) == 1 &&
	       strcmp(group, "prime256v1") == 0;
}

int jws_key_read(struct jws_key **out, enum jws_alg alg, const void *pem, size_t n, struct err *e)
{
	BIO *bio = BIO_new_mem_buf(pem, (int)n);
	EVP_PKEY *pkey = bio ? PEM_read_bio_PrivateKey(bio, NULL, reject_password_prompt, NULL) :
			       NULL;
	int bits = pkey ? EVP_PKEY_get_bits(pkey) : 0;

	BIO_free(bio);
	ERR_clear_error();
	if (!pkey)
		return err_set(e, ERR_FORMAT, "expected an unencrypted private key in PEM format");
	if (alg == JWS_ES256 ? !is_p256_key(pkey) :
			       !EVP_PKEY_is_a(pkey, "RSA") || bits < 2048 || bits > 8192) {
		EVP_PKEY_free(pkey);
		return err_set(e, ERR_FORMAT,
			       alg == JWS_ES256 ? "the key is not on the curve P-256 (prime256v1)" :
						  "expected an RSA key of 2048 to 8192 bits");
	}
	*out = xcalloc(1, sizeof **out);
	(*out)->alg = alg;
	(*out)->pkey = pkey;
	return 0;
}

void jws_key_free(struct jws_key *k)
{
	if (!k)
		return;
	EVP_PKEY_free(k->pkey);
	free(k);
}

void jws_key_point(const struct jws_key *k, uint8_t out[65])
{
	size_t n = 0;

	AN(k->alg == JWS_ES256);
	/* By default OpenSSL exports the point as it was loaded, which may be compressed. */
	AN(EVP_PKEY_set_utf8_string_param(k->pkey, OSSL_PKEY_PARAM_EC_POINT_CONVERSION_FORMAT,
					  "uncompressed") == 1);
	AN(EVP_PKEY_get_octet_string_param(k->pkey, OSSL_PKEY_PARAM_PUB_KEY, out, 65, &n) == 1 &&
	   n == 65 && out[0] == 4);
}

/* Converts OpenSSL's DER signature to R and S of 32 bytes each (RFC 7518, section 3.4). */
static void put_es256(struct buf *out, const uint8_t *der, size_t n)
{
	uint8_t rs[64];
	ECDSA_SIG *sig = d2i_ECDSA_SIG(NULL, &der, (long)n);

	AN(sig && BN_bn2binpad(ECDSA_SIG_get0_r(sig), rs, 32) == 32 &&
	   BN_bn2binpad(ECDSA_SIG_get0_s(sig), rs + 32, 32) == 32);
	ECDSA_SIG_free(sig);
	base64url_put(out, rs, sizeof rs);
}

static size_t sign_bytes(const struct jws_key *k, const void *p, size_t len, uint8_t sig[SIG_MAX])
{
	EVP_MD_CTX *md = EVP_MD_CTX_new();
	size_t n = SIG_MAX;

	AN(md && EVP_DigestSignInit(md, NULL, EVP_sha256(), NULL, k->pkey) == 1 &&
	   EVP_DigestSign(md, sig, &n, p, len) == 1);
	EVP_MD_CTX_free(md);
	return n;
}

void jws_sign(struct buf *out, const struct jws_key *k, const void *p, size_t n)
{
	uint8_t sig[SIG_MAX];
	size_t len = sign_bytes(k, p, n, sig);

	AN(k->alg == JWS_RS256);
	buf_put(out, sig, len);
}

void jws_put(struct buf *out, const struct jws_key *k, const char *key_id, const char *claims)
{
	uint8_t sig[SIG_MAX];
	size_t start = out->len, n;
	struct buf part = BUF_INIT;
	struct json_writer w = json_writer_open(&part);

	json_put_string(&w, "alg", k->alg == JWS_ES256 ? "ES256" : "RS256");
	json_put_string(&w, "typ", "JWT");
	if (key_id)
		json_put_string(&w, "kid", key_id);
	json_writer_close(&w);
	base64url_put(out, part.data, part.len);
	buf_release(&part);
	buf_u8(out, '.');
	base64url_put(out, claims, strlen(claims));
	n = sign_bytes(k, out->data + start, out->len - start, sig);
	buf_u8(out, '.');
	if (k->alg == JWS_ES256)
		put_es256(out, sig, n);
	else
		base64url_put(out, sig, n);
}
