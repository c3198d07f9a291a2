/* The part of OpenSSL's EVP interface that base/crypto/hash.c and client/e2ee/primitives.c use.
 * evp.c implements it on BearSSL. Functions that return int return 1 on success. */
#ifndef QUIPU_CLIENT_WEB_WASM_INCLUDE_OPENSSL_EVP_H
#define QUIPU_CLIENT_WEB_WASM_INCLUDE_OPENSSL_EVP_H

#include <bearssl_hash.h>

typedef const br_hash_class EVP_MD;
typedef br_hash_compat_context EVP_MD_CTX;

#define EVP_md5() (&br_md5_vtable)
#define EVP_sha1() (&br_sha1_vtable)
#define EVP_sha256() (&br_sha256_vtable)

EVP_MD_CTX *EVP_MD_CTX_new(void);
void EVP_MD_CTX_free(EVP_MD_CTX *ctx);
int EVP_DigestInit_ex(EVP_MD_CTX *ctx, EVP_MD *md, const void *unused);
int EVP_DigestUpdate(EVP_MD_CTX *ctx, const void *p, size_t n);
int EVP_DigestFinal_ex(EVP_MD_CTX *ctx, uint8_t *out, unsigned *unused);

/* AES-256-CBC with PKCS #7 padding is the only cipher. The whole message must be passed in one
 * update. */
typedef struct evp_cipher_context EVP_CIPHER_CTX; /* style: typedef, as in OpenSSL */

typedef void EVP_CIPHER;
#define EVP_CIPHER_fetch(library, name, properties) NULL

EVP_CIPHER_CTX *EVP_CIPHER_CTX_new(void);
void EVP_CIPHER_CTX_free(EVP_CIPHER_CTX *ctx);
int EVP_CipherInit_ex(EVP_CIPHER_CTX *ctx, const void *cipher, const void *engine,
		      const uint8_t *key, const uint8_t *iv, int encrypting);
int EVP_EncryptUpdate(EVP_CIPHER_CTX *ctx, uint8_t *out, int *n, const uint8_t *in, int len);
int EVP_EncryptFinal_ex(EVP_CIPHER_CTX *ctx, uint8_t *out, int *n);
int EVP_DecryptUpdate(EVP_CIPHER_CTX *ctx, uint8_t *out, int *n, const uint8_t *in, int len);
int EVP_DecryptFinal_ex(EVP_CIPHER_CTX *ctx, uint8_t *out, int *n);

#endif
