/* Hash functions, implemented with xxHash, OpenSSL and libsodium. */
#include "base/crypto/hash.h"
#include "base/alloc.h"
#include "base/assert.h"

#define OPENSSL_SUPPRESS_DEPRECATED /* see sha256_parts() */
#include <openssl/evp.h>
#include <openssl/sha.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#define XXH_INLINE_ALL
#include <xxhash.h>

uint64_t xxh3(const void *p, size_t n)
{
	return XXH3_64bits(p, n);
}

uint64_t xxh3_parts(const struct hash_part *parts, size_t n)
{
	XXH3_state_t st;
	size_t i;

	XXH3_64bits_reset(&st);
	for (i = 0; i < n; i++)
		XXH3_64bits_update(&st, parts[i].p, parts[i].n);
	return XXH3_64bits_digest(&st);
}

/* OpenSSL 3.0 deprecates these functions in favor of EVP, which frees and allocates its state for
 * every hash. That costs as much as hashing a short input, and a record needs four hashes. */
void sha256_parts(const struct hash_part *parts, size_t n, uint8_t out[SHA256_LEN])
{
	SHA256_CTX ctx;
	size_t i;

	SHA256_Init(&ctx);
	for (i = 0; i < n; i++)
		SHA256_Update(&ctx, parts[i].p, parts[i].n);
	SHA256_Final(out, &ctx);
	explicit_bzero(&ctx, sizeof ctx); /* The input or the result may be a key. */
}

void sha256(const void *p, size_t n, uint8_t out[SHA256_LEN])
{
	struct hash_part part = { p, n };

	sha256_parts(&part, 1, out);
}

void hmac_sha256(uint8_t out[SHA256_LEN], const void *key, size_t key_len,
		 const struct hash_part *parts, size_t n)
{
	crypto_auth_hmacsha256_state state;
	size_t i;

	crypto_auth_hmacsha256_init(&state, key_len ? key : "", key_len);
	for (i = 0; i < n; i++)
		crypto_auth_hmacsha256_update(&state, parts[i].p, parts[i].n);
	crypto_auth_hmacsha256_final(&state, out); /* wipes the state */
}

void sha1_parts(const struct hash_part *parts, size_t n, uint8_t out[SHA1_LEN])
{
	EVP_MD_CTX *ctx = EVP_MD_CTX_new();
	size_t i;

	AN(ctx);
	AN(EVP_DigestInit_ex(ctx, EVP_sha1(), NULL));
	for (i = 0; i < n; i++)
		AN(EVP_DigestUpdate(ctx, parts[i].p, parts[i].n));
	AN(EVP_DigestFinal_ex(ctx, out, NULL));
	EVP_MD_CTX_free(ctx);
}

/* ---- Incremental hashing ----------------------------------------------------------------- */

struct digest {
	EVP_MD_CTX *ctx;
};

struct digest *digest_new(enum digest_kind kind)
{
	struct digest *d = xmalloc(sizeof *d);

	d->ctx = EVP_MD_CTX_new();
	AN(d->ctx);
	AN(EVP_DigestInit_ex(d->ctx,
			     kind == DIGEST_SHA1 ? EVP_sha1() :
			     kind == DIGEST_MD5	 ? EVP_md5() :
						   EVP_sha256(),
			     NULL));
	return d;
}

void digest_put(struct digest *d, const void *p, size_t n)
{
	AN(EVP_DigestUpdate(d->ctx, p, n));
}

void digest_end(struct digest *d, uint8_t out[DIGEST_LEN])
{
	AN(EVP_DigestFinal_ex(d->ctx, out, NULL));
	digest_free(d);
}

void digest_free(struct digest *d)
{
	if (!d)
		return;
	EVP_MD_CTX_free(d->ctx);
	free(d);
}
