/* A strict protobuf codec for the three OMEMO 2 message types (XEP-0384). */
#include "base/cursor.h"
#include "base/err.h"
#include "client/e2ee/pairwise/omemo.h"

/* Protobuf's wire types: a field begins with number << 3 | type. */
enum { VARINT = 0, BYTES = 2 };

static void put_uint32(struct buf *out, unsigned field, uint32_t v)
{
	buf_u8(out, (uint8_t)(field << 3 | VARINT));
	buf_varint(out, v);
}

static void put_bytes(struct buf *out, unsigned field, const void *p, size_t n)
{
	buf_u8(out, (uint8_t)(field << 3 | BYTES));
	buf_lv(out, p, n);
}

static uint32_t get_uint32(struct cursor *c, unsigned field)
{
	if (cursor_u8(c) != (field << 3 | VARINT))
		c->bad = true;
	return cursor_varint32(c);
}

static const uint8_t *get_bytes(struct cursor *c, unsigned field, size_t max, size_t *n)
{
	if (cursor_u8(c) != (field << 3 | BYTES))
		c->bad = true;
	return cursor_lv(c, max, n);
}

static const uint8_t *get_fixed_bytes(struct cursor *c, unsigned field, size_t expected_len)
{
	size_t n;
	const uint8_t *p = get_bytes(c, field, expected_len, &n);

	if (n != expected_len)
		c->bad = true;
	return c->bad ? NULL : p;
}

void omemo_encode_message(struct buf *out, const struct omemo_message *m)
{
	put_uint32(out, 1, m->n);
	put_uint32(out, 2, m->pn);
	put_bytes(out, 3, m->dh_pub, PRIM_KEY);
	put_bytes(out, 4, m->ciphertext, m->ciphertext_len);
}

int omemo_decode_message(struct omemo_message *m, const void *in, size_t len)
{
	struct cursor c = cursor_of(in, len);

	m->n = get_uint32(&c, 1);
	m->pn = get_uint32(&c, 2);
	m->dh_pub = get_fixed_bytes(&c, 3, PRIM_KEY);
	m->ciphertext = get_bytes(&c, 4, OMEMO_CIPHERTEXT_MAX, &m->ciphertext_len);
	if (!cursor_done(&c) || m->ciphertext_len == 0 || m->ciphertext_len % PRIM_AES_BLOCK)
		return ERR_FORMAT;
	return 0;
}

void omemo_encode_authenticated(struct buf *out, const struct omemo_authenticated *auth)
{
	put_bytes(out, 1, auth->mac, PRIM_MAC);
	put_bytes(out, 2, auth->message, auth->message_len);
}

int omemo_decode_authenticated(struct omemo_authenticated *auth, const void *in, size_t len)
{
	struct cursor c = cursor_of(in, len);

	auth->mac = get_fixed_bytes(&c, 1, PRIM_MAC);
	auth->message = get_bytes(&c, 2, len, &auth->message_len);
	return cursor_done(&c) ? 0 : ERR_FORMAT;
}

void omemo_encode_key_exchange(struct buf *out, const struct omemo_key_exchange *x)
{
	put_uint32(out, 1, x->pk_id);
	put_uint32(out, 2, x->spk_id);
	put_bytes(out, 3, x->ik, PRIM_KEY);
	put_bytes(out, 4, x->ek, PRIM_KEY);
	put_bytes(out, 5, x->message, x->message_len);
	if (x->kem_ct) {
		put_uint32(out, 6, x->kem_id);
		put_bytes(out, 7, x->kem_ct, PRIM_KEM_CT);
	}
}

int omemo_decode_key_exchange(struct omemo_key_exchange *x, const void *in, size_t len, bool kem)
{
	struct cursor c = cursor_of(in, len);

	x->pk_id = get_uint32(&c, 1);
	x->spk_id = get_uint32(&c, 2);
	x->ik = get_fixed_bytes(&c, 3, PRIM_KEY);
	x->ek = get_fixed_bytes(&c, 4, PRIM_KEY);
	x->message = get_bytes(&c, 5, len, &x->message_len);
	x->kem_id = kem ? get_uint32(&c, 6) : 0;
	x->kem_ct = kem ? get_fixed_bytes(&c, 7, PRIM_KEM_CT) : NULL;
	return cursor_done(&c) ? 0 : ERR_FORMAT;
}
