/* Passphrase-based key wrapping with Argon2id and XChaCha20-Poly1305. See key_wrap.h. */
#include "client/e2ee/key_wrap.h"
#include "base/assert.h"

#include <sodium.h>

enum { VERSION = 1, SALT_LEN = 16 };
static_assert(SALT_LEN == crypto_pwhash_SALTBYTES, "salt size must match libsodium");

const struct key_wrap_cost key_wrap_moderate = { crypto_pwhash_OPSLIMIT_MODERATE,
						 crypto_pwhash_MEMLIMIT_MODERATE / 1024 };
const struct key_wrap_cost key_wrap_sensitive = { crypto_pwhash_OPSLIMIT_SENSITIVE,
						  crypto_pwhash_MEMLIMIT_SENSITIVE / 1024 };

static int derive_key(uint8_t key[PRIM_KEY], struct bytes pass, struct key_wrap_cost cost,
		      const uint8_t salt[SALT_LEN], struct err *e)
{
	if (crypto_pwhash(key, PRIM_KEY, (const char *)pass.data, pass.len, salt, cost.passes,
			  (size_t)cost.memory_kib * 1024, crypto_pwhash_ALG_ARGON2ID13))
		return err_set(e, ERR_NOMEM,
			       "cannot derive a key from the passphrase: cannot allocate %u MiB",
			       cost.memory_kib / 1024);
	return 0;
}

int key_wrap_encrypt(struct buf *out, const char *purpose, struct bytes passphrase,
		     struct key_wrap_cost cost, const void *secret, size_t n, struct rand *r,
		     struct err *e)
{
	uint8_t key[PRIM_KEY], salt[SALT_LEN], nonce[PRIM_AEAD_NONCE];
	uint8_t ciphertext[KEY_WRAP_SECRET_MAX + PRIM_AEAD_TAG];

	AN(n <= KEY_WRAP_SECRET_MAX);
	if (passphrase.len == 0)
		return err_set(e, ERR_INVALID, "cannot encrypt key: the passphrase is empty");
	rand_fill(r, salt, sizeof salt);
	rand_fill(r, nonce, sizeof nonce);
	if (derive_key(key, passphrase, cost, salt, e))
		return ERR_NOMEM;
	prim_aead_encrypt(ciphertext, key, nonce, purpose, strlen(purpose) + 1, secret, n);
	prim_wipe(key, sizeof key);
	cbor_put_head(out, CBOR_MAP, 6);
	fields_put_uint(out, 1, VERSION);
	fields_put_uint(out, 2, cost.passes);
	fields_put_uint(out, 3, cost.memory_kib);
	fields_put_bytes(out, 4, salt, sizeof salt);
	fields_put_bytes(out, 5, nonce, sizeof nonce);
	fields_put_bytes(out, 6, ciphertext, n + PRIM_AEAD_TAG);
	return 0;
}

int key_wrap_decrypt(struct cursor *c, const char *purpose, struct bytes passphrase, void *secret,
		     size_t max, size_t *n, struct err *e)
{
	uint8_t key[PRIM_KEY], salt[SALT_LEN], nonce[PRIM_AEAD_NONCE];
	struct fields f = fields_begin(c);
	struct key_wrap_cost cost;
	struct bytes ciphertext;
	uint64_t version;
	int rv;

	*n = 0;
	AN(max <= KEY_WRAP_SECRET_MAX);
	fields_require(&f, 1);
	version = fields_uint(&f, UINT64_MAX);
	if (!c->bad && version != VERSION)
		return err_set(e, ERR_VERSION,
			       "cannot decrypt key: unsupported format version %llu",
			       (unsigned long long)version);
	fields_require(&f, 2);
	cost.passes = (uint32_t)fields_uint(&f, UINT32_MAX);
	fields_require(&f, 3);
	cost.memory_kib = (uint32_t)fields_uint(&f, UINT32_MAX);
	fields_require(&f, 4);
	fields_exact(&f, salt, sizeof salt);
	fields_require(&f, 5);
	fields_exact(&f, nonce, sizeof nonce);
	fields_require(&f, 6);
	ciphertext = fields_bytes(&f, max + PRIM_AEAD_TAG);
	fields_end(&f);
	if (c->bad || ciphertext.len < PRIM_AEAD_TAG || cost.passes < crypto_pwhash_OPSLIMIT_MIN ||
	    cost.memory_kib < crypto_pwhash_MEMLIMIT_MIN / 1024)
		return err_set(e, ERR_FORMAT, "cannot decrypt key: the data is corrupt");
	if (cost.passes > key_wrap_sensitive.passes ||
	    cost.memory_kib > key_wrap_sensitive.memory_kib)
		return err_set(e, ERR_TOO_LARGE,
			       "cannot decrypt key: its Argon2id cost (%u MiB) exceeds the memory "
			       "or time limit",
			       cost.memory_kib / 1024);
	if (derive_key(key, passphrase, cost, salt, e))
		return ERR_NOMEM;
	rv = prim_aead_decrypt(secret, key, nonce, purpose, strlen(purpose) + 1, ciphertext.data,
			       ciphertext.len);
	prim_wipe(key, sizeof key);
	if (rv)
		return err_set(e, ERR_PERM, "cannot decrypt key: wrong passphrase");
	*n = ciphertext.len - PRIM_AEAD_TAG;
	return 0;
}

int key_wrap_hash_pin(uint8_t lock[PRIM_KEY], struct bytes pin, const uint8_t salt[16],
		      struct err *e)
{
	return derive_key(lock, pin, (struct key_wrap_cost){ 3, 64 * 1024 }, salt, e);
}
