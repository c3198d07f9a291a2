#include "client/e2ee/recovery.h"

#define PURPOSE "quipu/1 recovery"

enum { CLEAR_MAX = 1 + 10 + 2 * (1 + 2 + PRIM_KEY) };

int recovery_seal(const struct recovery *s, struct span passphrase, struct passbox_cost cost,
		  struct rand *r, struct buf *out, struct err *e)
{
	struct buf clear = BUF_INIT;
	int rv;

	buf_reserve(&clear, 128);
	cbor_put_head(&clear, CBOR_MAP, 3);
	fields_put_uint(&clear, 1, s->account);
	fields_put_bytes(&clear, 2, s->aik_seed, PRIM_KEY);
	fields_put_bytes(&clear, 3, s->state_key, PRIM_KEY);
	rv = passbox_seal(out, PURPOSE, passphrase, cost, clear.data, clear.len, r, e);
	prim_wipe_buf(&clear);
	return rv;
}

int recovery_open(struct recovery *s, const void *p, size_t n, struct span passphrase,
		  struct err *e)
{
	struct cursor box = cursor_of(p, n), c;
	uint8_t clear[CLEAR_MAX];
	struct fields f;
	size_t len;
	int rv;

	memset(s, 0, sizeof *s);
	rv = passbox_open(&box, PURPOSE, passphrase, clear, sizeof clear, &len, e);
	if (rv)
		return rv;
	c = cursor_of(clear, len);
	f = fields_of(&c);
	fields_need(&f, 1);
	s->account = fields_uint(&f, UINT64_MAX);
	fields_need(&f, 2);
	fields_exact(&f, s->aik_seed, PRIM_KEY);
	fields_need(&f, 3);
	fields_exact(&f, s->state_key, PRIM_KEY);
	fields_end(&f);
	prim_wipe(clear, sizeof clear);
	if (cursor_done(&c) && cursor_done(&box))
		return 0;
	prim_wipe(s, sizeof *s);
	return err_set(e, ERR_FORMAT, "a recovery box that is damaged");
}
