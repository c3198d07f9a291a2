/* Loads the push address key, and encrypts and decrypts endpoints. See address_key.h. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/crypto/aead.h"
#include "base/crypto/hash.h"
#include "base/crypto/secret.h"
#include "base/server/key_files.h"
#include "base/server/logf.h"
#include "push/provider/address_key.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define ENCRYPTED 0x80u /* in the first byte */

enum { AT_ACCOUNT = 1, AT_DEVICE = 9, AT_KEY_ID = 13, AT_NONCE = 17, AT_CIPHERTEXT = 41 };

static_assert(AT_CIPHERTEXT + AEAD_TAG_LEN == PUSH_ENCRYPTION_OVERHEAD, "see the format");

static void derive(uint8_t out[SHA256_LEN], const char *label, const uint8_t seed[32])
{
	const struct hash_part parts[] = { { label, strlen(label) + 1 }, { seed, 32 } };

	sha256_parts(parts, 2, out);
}

void push_address_keys_add(struct push_address_keys *keys, const uint8_t seed[32])
{
	struct push_address_key *key = &keys->key[keys->n];
	uint8_t id[SHA256_LEN];

	AN(keys->n < 2);
	keys->n++;
	derive(key->secret, "quipu push address key", seed);
	derive(id, "quipu push address key id", seed);
	memcpy(key->id, id, sizeof key->id);
}

static int load_previous_key(struct push_address_keys *keys, const char *current, struct err *e)
{
	char *path = xasprintf("%s.previous", current);
	struct err cause;
	uint8_t seed[32];
	int rv = secret_load_key(path, seed, false, NULL, &cause);

	free(path);
	if (!rv)
		push_address_keys_add(keys, seed);
	explicit_bzero(seed, sizeof seed);
	if (!rv || rv == ERR_NOT_FOUND)
		return 0;
	return err_set(e, rv, "cannot load the previous push.address_key: %s", cause.msg);
}

int push_address_keys_load(struct push_address_keys *keys, const struct conf *c, bool has_provider,
			   struct rand *rand, struct err *e)
{
	struct key_file file = key_file_locate(c, KEY_PUSH_ADDRESS);
	uint8_t seed[32];

	*keys = (struct push_address_keys){ 0 };
	/* Messaging works without the key, so the process still starts. */
	if (!file.configured) {
		if (has_provider)
			log_event(LOG_ERROR, "push_address_key_missing", "setting=%s",
				  file.setting);
		return 0;
	}
	if (!has_provider && access(file.path, F_OK) && errno == ENOENT)
		return 0;
	if (key_file_load(seed, c, KEY_PUSH_ADDRESS, rand, e))
		return e->code;
	push_address_keys_add(keys, seed);
	explicit_bzero(seed, sizeof seed);
	return load_previous_key(keys, file.path, e);
}

void push_endpoint_encrypt(struct buf *out, const struct push_address_keys *keys,
			   const struct push_endpoint *p, uint64_t account, uint32_t device,
			   struct rand *rand)
{
	struct buf plain = BUF_INIT;
	uint8_t *s;

	AN(keys->n);
	push_endpoint_encode(&plain, p);
	s = buf_extend(out, plain.len + PUSH_ENCRYPTION_OVERHEAD);
	s[0] = (uint8_t)(ENCRYPTED | p->kind);
	put_u64(s + AT_ACCOUNT, account);
	put_u32(s + AT_DEVICE, device);
	memcpy(s + AT_KEY_ID, keys->key[0].id, AT_NONCE - AT_KEY_ID);
	rand_fill(rand, s + AT_NONCE, AT_CIPHERTEXT - AT_NONCE);
	aead_encrypt(s + AT_CIPHERTEXT, plain.data, plain.len, s, AT_NONCE, s + AT_NONCE,
		     keys->key[0].secret);
	secret_release(&plain);
}

static bool is_well_formed(const uint8_t *stored, size_t n)
{
	return n > PUSH_ENCRYPTION_OVERHEAD && (stored[0] & ENCRYPTED);
}

int push_endpoint_decrypt(struct buf *out, const struct push_address_keys *keys,
			  const uint8_t *stored, size_t n, struct err *e)
{
	size_t start = out->len;
	unsigned i = 0;

	if (!is_well_formed(stored, n))
		return err_set(e, ERR_CORRUPT, "cannot decrypt the endpoint: it is malformed");
	while (i < keys->n && memcmp(keys->key[i].id, stored + AT_KEY_ID, AT_NONCE - AT_KEY_ID))
		i++;
	if (i == keys->n)
		return err_set(e, ERR_NOT_FOUND, "cannot decrypt the endpoint: %s",
			       keys->n ? "wrong push.address_key" : "no push.address_key");
	if (aead_decrypt(buf_extend(out, n - PUSH_ENCRYPTION_OVERHEAD), stored + AT_CIPHERTEXT,
			 n - AT_CIPHERTEXT, stored, AT_NONCE, stored + AT_NONCE,
			 keys->key[i].secret))
		return 0;
	out->len = start;
	return err_set(e, ERR_CORRUPT, "cannot decrypt the endpoint: it has been modified");
}

enum push_kind push_stored_kind(const uint8_t *stored, size_t n)
{
	unsigned kind = n ? stored[0] & ~ENCRYPTED : 0;

	return kind <= PUSH_WEB ? kind : 0;
}

bool push_stored_belongs_to(const uint8_t *stored, size_t n, uint64_t account, uint32_t device)
{
	return !is_well_formed(stored, n) ||
	       (get_u64(stored + AT_ACCOUNT) == account && get_u32(stored + AT_DEVICE) == device);
}
