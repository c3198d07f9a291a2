/* Implements include/openssl/evp.h for the web app, with BearSSL's hashes and constant-time AES. */
#include "base/alloc.h"

#include <bearssl_block.h>
#include <openssl/evp.h>
#include <stdlib.h>
#include <string.h>

#define BLOCK 16
#define KEY_LEN 32

static void wipe_and_free(void *p, size_t n)
{
	explicit_bzero(p, n);
	free(p);
}

EVP_MD_CTX *EVP_MD_CTX_new(void)
{
	return xcalloc(1, sizeof(EVP_MD_CTX));
}

void EVP_MD_CTX_free(EVP_MD_CTX *ctx)
{
	wipe_and_free(ctx, sizeof *ctx);
}

int EVP_DigestInit_ex(EVP_MD_CTX *ctx, EVP_MD *md, const void *unused)
{
	(void)unused;
	md->init(&ctx->vtable);
	return 1;
}

int EVP_DigestUpdate(EVP_MD_CTX *ctx, const void *p, size_t n)
{
	ctx->vtable->update(&ctx->vtable, p, n);
	return 1;
}

int EVP_DigestFinal_ex(EVP_MD_CTX *ctx, uint8_t *out, unsigned *unused)
{
	(void)unused;
	ctx->vtable->out(&ctx->vtable, out);
	return 1;
}

struct evp_cipher_context {
	br_aes_ct_cbcenc_keys encrypt;
	br_aes_ct_cbcdec_keys decrypt;
	uint8_t iv[BLOCK];
	uint8_t last[BLOCK]; /* the input that is left for the final call */
	int last_len;
};

EVP_CIPHER_CTX *EVP_CIPHER_CTX_new(void)
{
	return xcalloc(1, sizeof(EVP_CIPHER_CTX));
}

void EVP_CIPHER_CTX_free(EVP_CIPHER_CTX *ctx)
{
	wipe_and_free(ctx, sizeof *ctx);
}

int EVP_CipherInit_ex(EVP_CIPHER_CTX *ctx, const void *cipher, const void *engine,
		      const uint8_t *key, const uint8_t *iv, int encrypting)
{
	(void)cipher;
	(void)engine;
	if (encrypting)
		br_aes_ct_cbcenc_init(&ctx->encrypt, key, KEY_LEN);
	else
		br_aes_ct_cbcdec_init(&ctx->decrypt, key, KEY_LEN);
	memcpy(ctx->iv, iv, BLOCK);
	return 1;
}

/* Copies the first n bytes of the input to `out`, and keeps the remainder. */
static void split_input(EVP_CIPHER_CTX *ctx, uint8_t *out, int n, const uint8_t *in, int len)
{
	ctx->last_len = len - n;
	memcpy(ctx->last, in + n, (size_t)ctx->last_len);
	memmove(out, in, (size_t)n);
}

int EVP_EncryptUpdate(EVP_CIPHER_CTX *ctx, uint8_t *out, int *n, const uint8_t *in, int len)
{
	if (ctx->last_len)
		return 0;
	*n = len - len % BLOCK;
	split_input(ctx, out, *n, in, len);
	br_aes_ct_cbcenc_run(&ctx->encrypt, ctx->iv, out, (size_t)*n);
	return 1;
}

int EVP_EncryptFinal_ex(EVP_CIPHER_CTX *ctx, uint8_t *out, int *n)
{
	int padding = BLOCK - ctx->last_len;

	memset(ctx->last + ctx->last_len, padding, (size_t)padding);
	br_aes_ct_cbcenc_run(&ctx->encrypt, ctx->iv, ctx->last, BLOCK);
	memcpy(out, ctx->last, BLOCK);
	*n = BLOCK;
	return 1;
}

int EVP_DecryptUpdate(EVP_CIPHER_CTX *ctx, uint8_t *out, int *n, const uint8_t *in, int len)
{
	if (ctx->last_len || len < BLOCK || len % BLOCK)
		return 0;
	*n = len - BLOCK;
	split_input(ctx, out, *n, in, len);
	br_aes_ct_cbcdec_run(&ctx->decrypt, ctx->iv, out, (size_t)*n);
	return 1;
}

/* The callers authenticate the ciphertext first, so this check is not a padding oracle. */
int EVP_DecryptFinal_ex(EVP_CIPHER_CTX *ctx, uint8_t *out, int *n)
{
	int padding;

	br_aes_ct_cbcdec_run(&ctx->decrypt, ctx->iv, ctx->last, BLOCK);
	padding = ctx->last[BLOCK - 1];
	if (ctx->last_len != BLOCK || padding < 1 || padding > BLOCK)
		return 0;
	for (int i = BLOCK - padding; i < BLOCK; i++)
		if (ctx->last[i] != padding)
			return 0;
	*n = BLOCK - padding;
	memcpy(out, ctx->last, (size_t)*n);
	return 1;
}
