#include "client/e2ee/key_wrap.h"
#include "base/assert.h"

#include <sodium.h>

enum { VERSION = 1, SALT = 16 };
_Static_assert(SALT == crypto_pwhash_SALTBYTES, "Argon2's salt");

const struct passbox_cost passbox_interactive = { crypto_pwhash_OPSLIMIT_INTERACTIVE,
						  crypto_pwhash_MEMLIMIT_INTERACTIVE / 1024 };
const struct passbox_cost passbox_moderate = { crypto_pwhash_OPSLIMIT_MODERATE,
					       crypto_pwhash_MEMLIMIT_MODERATE / 1024 };
const struct passbox_cost passbox_sensitive = { crypto_pwhash_OPSLIMIT_SENSITIVE,
						crypto_pwhash_MEMLIMIT_SENSITIVE / 1024 };

static int key_of(uint8_t key[PRIM_KEY], struct span pass, struct passbox_cost cost,
		  const uint8_t salt[SALT], struct err *e)
{
	if (crypto_pwhash(key, PRIM_KEY, (const char *)pass.p, pass.n, salt, cost.passes,
			  (size_t)cost.memory_kib * 1024, crypto_pwhash_ALG_ARGON2ID13))
		return err_set(e, ERR_NOMEM, "%u MiB for the passphrase", cost.memory_kib / 1024);
	return 0;
}

int passbox_seal(struct buf *out, const char *purpose, struct span passphrase,
		 struct passbox_cost cost, const void *secret, size_t n, struct rand *r,
		 struct err *e)
{
	uint8_t key[PRIM_KEY], salt[SALT], nonce[PRIM_AEAD_NONCE];
	uint8_t box[PASSBOX_SECRET_MAX + PRIM_AEAD_TAG];

	AN(n <= PASSBOX_SECRET_MAX);
	if (passphrase.n == 0)
		return err_set(e, ERR_INVALID, "an empty passphrase");
	rand_fill(r, salt, sizeof salt);
	rand_fill(r, nonce, sizeof nonce);
	if (key_of(key, passphrase, cost, salt, e))
		return ERR_NOMEM;
	prim_aead_seal(box, key, nonce, purpose, strlen(purpose) + 1, secret, n);
	prim_wipe(key, sizeof key);
	cbor_put_head(out, CBOR_MAP, 6);
	fields_put_uint(out, 1, VERSION);
	fields_put_uint(out, 2, cost.passes);
	fields_put_uint(out, 3, cost.memory_kib);
	fields_put_bytes(out, 4, salt, sizeof salt);
	fields_put_bytes(out, 5, nonce, sizeof nonce);
	fields_put_bytes(out, 6, box, n + PRIM_AEAD_TAG);
	return 0;
}

int passbox_open(struct cursor *c, const char *purpose, struct span passphrase, void *secret,
		 size_t max, size_t *n, struct err *e)
{
	uint8_t key[PRIM_KEY], salt[SALT], nonce[PRIM_AEAD_NONCE];
	struct fields f = fields_of(c);
	struct passbox_cost cost;
	struct span box;
	uint64_t version;
	int rv;

	*n = 0;
	AN(max <= PASSBOX_SECRET_MAX);
	fields_need(&f, 1);
	version = fields_uint(&f, UINT64_MAX);
	if (!c->bad && version != VERSION)
		return err_set(e, ERR_VERSION, "a passphrase's box of version %llu",
			       (unsigned long long)version);
	fields_need(&f, 2);
	cost.passes = (uint32_t)fields_uint(&f, UINT32_MAX);
	fields_need(&f, 3);
	cost.memory_kib = (uint32_t)fields_uint(&f, UINT32_MAX);
	fields_need(&f, 4);
	fields_exact(&f, salt, sizeof salt);
	fields_need(&f, 5);
	fields_exact(&f, nonce, sizeof nonce);
	fields_need(&f, 6);
	box = fields_bytes(&f, max + PRIM_AEAD_TAG);
	fields_end(&f);
	if (c->bad || box.n < PRIM_AEAD_TAG || cost.passes < crypto_pwhash_OPSLIMIT_MIN ||
	    cost.memory_kib < crypto_pwhash_MEMLIMIT_MIN / 1024)
		return err_set(e, ERR_FORMAT, "a passphrase's box that is damaged");
	if (cost.passes > passbox_sensitive.passes ||
	    cost.memory_kib > passbox_sensitive.memory_kib)
		return err_set(e, ERR_TOO_LARGE, "a passphrase's box that wants %u MiB",
			       cost.memory_kib / 1024);
	if (key_of(key, passphrase, cost, salt, e))
		return ERR_NOMEM;
	rv = prim_aead_open(secret, key, nonce, purpose, strlen(purpose) + 1, box.p, box.n);
	prim_wipe(key, sizeof key);
	if (rv)
		return err_set(e, ERR_PERM, "the passphrase does not open it");
	*n = box.n - PRIM_AEAD_TAG;
	return 0;
}

int passbox_lock(uint8_t lock[PRIM_KEY], struct span pin, const uint8_t salt[16], struct err *e)
{
	return key_of(lock, pin, (struct passbox_cost){ 3, 64 * 1024 }, salt, e);
}
