/* The part of <openssl/sha.h> that base/crypto/hash.c uses, implemented with BearSSL. */
#ifndef QUIPU_CLIENT_WEB_WASM_INCLUDE_OPENSSL_SHA_H
#define QUIPU_CLIENT_WEB_WASM_INCLUDE_OPENSSL_SHA_H

#include <bearssl_hash.h>

typedef br_sha256_context SHA256_CTX;

#define SHA256_Init(ctx) br_sha256_init(ctx)
#define SHA256_Update(ctx, p, n) br_sha256_update(ctx, p, n)
#define SHA256_Final(out, ctx) br_sha256_out(ctx, out)

#endif
