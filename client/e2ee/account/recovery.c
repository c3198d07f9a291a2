/* Encrypts and decrypts the passphrase-protected backup of an account's keys. */
#include "client/e2ee/account/recovery.h"

#define PURPOSE "quipu/1 recovery"

enum { PLAINTEXT_MAX = 1 + 10 + 2 * (1 + 2 + PRIM_KEY) };

int recovery_encrypt(const struct recovery *secrets, struct bytes passphrase,
		     struct key_wrap_cost cost, struct rand *r, struct buf *out, struct err *e)
{
	struct buf plaintext = BUF_INIT;
	int rv;

	buf_reserve(&plaintext, 128);
	cbor_put_head(&plaintext, CBOR_MAP, 3);
	fields_put_uint(&plaintext, 1, secrets->account);
	fields_put_bytes(&plaintext, 2, secrets->aik_seed, PRIM_KEY);
	fields_put_bytes(&plaintext, 3, secrets->state_key, PRIM_KEY);
	rv = key_wrap_encrypt(out, PURPOSE, passphrase, cost, plaintext.data, plaintext.len, r, e);
	prim_wipe_buf(&plaintext);
	return rv;
}

int recovery_decrypt(struct recovery *secrets, const void *p, size_t n, struct bytes passphrase,
		     struct err *e)
{
	struct cursor wrapped = cursor_of(p, n), c;
	uint8_t plaintext[PLAINTEXT_MAX];
	struct fields f;
	size_t len;
	int rv;

	memset(secrets, 0, sizeof *secrets);
	rv = key_wrap_decrypt(&wrapped, PURPOSE, passphrase, plaintext, sizeof plaintext, &len, e);
	if (rv)
		return rv;
	c = cursor_of(plaintext, len);
	f = fields_begin(&c);
	fields_require(&f, 1);
	secrets->account = fields_uint(&f, UINT64_MAX);
	fields_require(&f, 2);
	fields_exact(&f, secrets->aik_seed, PRIM_KEY);
	fields_require(&f, 3);
	fields_exact(&f, secrets->state_key, PRIM_KEY);
	fields_end(&f);
	prim_wipe(plaintext, sizeof plaintext);
	if (cursor_done(&c) && cursor_done(&wrapped))
		return 0;
	prim_wipe(secrets, sizeof *secrets);
	return err_set(e, ERR_FORMAT, "cannot recover account: the backup is corrupt");
}
