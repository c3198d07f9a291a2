/* Encrypts push endpoints, so that the log, the state store and backups reveal neither a device's
 * provider address nor its Web Push secrets. Gateways encrypt, and push processes decrypt.
 *
 * An encrypted endpoint has this format. Integers are little-endian.
 *
 *   0x80 | kind (u8), account (u64), device (u32), key ID (4), nonce (24), ciphertext, tag (16)
 *
 * The cipher is XChaCha20-Poly1305, the plaintext is the encoding of push/provider/endpoint.c, and
 * the first four fields are associated data. The shard leader compares the account and the device
 * with those of the row, which needs no key, so an endpoint that was copied to another row is never
 * used. */
#ifndef QUIPU_PUSH_PROVIDER_ADDRESS_KEY_H
#define QUIPU_PUSH_PROVIDER_ADDRESS_KEY_H

#include "push/provider/push.h"

#define PUSH_ENCRYPTION_OVERHEAD 57 /* bytes */

struct push_address_keys {
	unsigned n; /* 0 without a key. key[0] encrypts, and all n keys decrypt. */
	struct push_address_key {
		uint8_t id[4], secret[32];
	} key[2];
};

/* Appends a key derived from `seed`, the contents of a key file. keys->n must be below 2. */
void push_address_keys_add(struct push_address_keys *keys, const uint8_t seed[32]);

/* Reads push.address_key, and the optional file with the suffix ".previous". Blocks.
 *
 * A single node generates a missing key. In a cluster, a missing key is an error if the process
 * has a push provider and the configuration says where the key is; otherwise keys->n is 0.
 * Returns 0 or an error of key_file_load(). */
int push_address_keys_load(struct push_address_keys *keys, const struct conf *c, bool has_provider,
			   struct rand *rand, struct err *e);

/* Appends the encrypted form of a validated endpoint to `out`. keys->n must not be 0. */
void push_endpoint_encrypt(struct buf *out, const struct push_address_keys *keys,
			   const struct push_endpoint *p, uint64_t account, uint32_t device,
			   struct rand *rand);

/* Appends the plaintext of a stored endpoint to `out`.
 * Returns 0, ERR_NOT_FOUND if its key is not in `keys`, or ERR_CORRUPT. */
int push_endpoint_decrypt(struct buf *out, const struct push_address_keys *keys,
			  const uint8_t *stored, size_t n, struct err *e);

/* Returns the kind of a stored endpoint, or 0 if the kind is unknown. */
enum push_kind push_stored_kind(const uint8_t *stored, size_t n);

/* Returns false if the stored endpoint was encrypted for another device. */
bool push_stored_belongs_to(const uint8_t *stored, size_t n, uint64_t account, uint32_t device);

#endif
