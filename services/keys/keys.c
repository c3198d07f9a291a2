/* Encodes and decodes the commands and responses of the key service. "lv" is a varint length
 * followed by that many bytes.
 *
 *   LIST      op u8, signed device list
 *   PUBLISH   op u8, identity key 32, prekeys
 *   CLAIM     op u8, requester u64, its device varint, token 16, suites u8, count u8, device
 *             varints; burst and refill ms varints of the per-requester and the total limit
 *   bundles   epoch u32, count u8, then per device: device varint, bundle lv
 *   mismatch  epoch varint, own u8, count u8, missing varints, count u8, extra varints
 *   counts    varints in the order of struct keys_counts
 *   device    device varint, listed u8, creation time and cursor varints */
#include "services/keys/keys.h"

static uint32_t read_varint32(struct cursor *c)
{
	uint64_t v = cursor_varint(c);

	if (v > UINT32_MAX)
		c->bad = true;
	return c->bad ? 0 : (uint32_t)v;
}

void keys_query(uint8_t key[KEYS_QUERY_LEN], uint8_t kind, uint32_t arg)
{
	key[0] = kind;
	put_u32(key + 1, arg);
}

void keys_log_query(uint8_t key[KEYS_LOG_QUERY_LEN], uint8_t kind, uint64_t a, uint64_t b)
{
	key[0] = kind;
	put_u64(key + 1, a);
	put_u64(key + 9, b);
}

void keys_list_put(struct buf *out, const void *list, size_t n)
{
	buf_u8(out, KEYS_LIST);
	buf_put(out, list, n);
}

void keys_publish_put(struct buf *out, const struct keys_publish *p)
{
	buf_u8(out, KEYS_PUBLISH);
	buf_put(out, p->identity, 32);
	buf_put(out, p->prekeys, p->prekeys_len);
}

int keys_publish_get(struct keys_publish *p, const uint8_t *in, size_t n, struct err *e)
{
	struct cursor c = cursor_of(in, n);

	if (cursor_u8(&c) != KEYS_PUBLISH)
		c.bad = true;
	p->identity = cursor_bytes(&c, 32);
	if (c.bad)
		return err_set(e, ERR_FORMAT, "cannot decode prekey upload: invalid header");
	p->prekeys = c.p;
	p->prekeys_len = (uint32_t)cursor_left(&c);
	return 0;
}

void keys_claim_put(struct buf *out, const struct keys_claim *claim)
{
	uint32_t i;

	buf_u8(out, KEYS_CLAIM);
	buf_u64(out, claim->from);
	buf_varint(out, claim->from_device);
	buf_put(out, claim->token, KEYS_TOKEN_LEN);
	buf_u8(out, claim->suites);
	buf_u8(out, (uint8_t)claim->n);
	for (i = 0; i < claim->n; i++)
		buf_varint(out, claim->devices[i]);
	buf_varint(out, claim->per_requester.burst);
	buf_varint(out, claim->per_requester.refill_ms);
	buf_varint(out, claim->total.burst);
	buf_varint(out, claim->total.refill_ms);
}

int keys_claim_get(struct keys_claim *claim, const uint8_t *in, size_t n, struct err *e)
{
	struct cursor c = cursor_of(in, n);
	const uint8_t *token;
	uint32_t i;

	memset(claim, 0, sizeof *claim);
	if (cursor_u8(&c) != KEYS_CLAIM)
		c.bad = true;
	claim->from = cursor_u64(&c);
	claim->from_device = read_varint32(&c);
	token = cursor_bytes(&c, KEYS_TOKEN_LEN);
	if (token)
		memcpy(claim->token, token, KEYS_TOKEN_LEN);
	claim->suites = cursor_u8(&c);
	claim->n = cursor_u8(&c);
	if (claim->n > DEVICES_MAX)
		c.bad = true;
	for (i = 0; i < claim->n && !c.bad; i++) {
		claim->devices[i] = read_varint32(&c);
		if (claim->devices[i] <= (i ? claim->devices[i - 1] : 0))
			c.bad = true;
	}
	claim->per_requester.burst = read_varint32(&c);
	claim->per_requester.refill_ms = read_varint32(&c);
	claim->total.burst = read_varint32(&c);
	claim->total.refill_ms = read_varint32(&c);
	if (!cursor_done(&c) || !claim->from || !claim->from_device || !claim->suites)
		return err_set(e, ERR_FORMAT,
			       "cannot decode prekey claim: wrong length or invalid field");
	return 0;
}

int keys_bundles_get(struct keys_bundles *b, const uint8_t *in, size_t n)
{
	struct cursor c = cursor_of(in, n);
	uint32_t i;

	memset(b, 0, sizeof *b);
	b->epoch = cursor_u32(&c);
	b->n = cursor_u8(&c);
	if (b->n > DEVICES_MAX)
		return ERR_FORMAT;
	for (i = 0; i < b->n; i++) {
		b->devices[i].device = read_varint32(&c);
		b->devices[i].bytes = cursor_lv(&c, SIZE_MAX, &b->devices[i].len);
	}
	return cursor_done(&c) ? 0 : ERR_FORMAT;
}

static void write_devices(struct buf *out, const uint32_t *v, uint32_t n)
{
	uint32_t i;

	buf_u8(out, (uint8_t)n);
	for (i = 0; i < n; i++)
		buf_varint(out, v[i]);
}

static uint32_t read_devices(struct cursor *c, uint32_t *v, uint32_t max)
{
	uint32_t n = cursor_u8(c), i;

	if (n > max)
		c->bad = true;
	for (i = 0; i < n && !c->bad; i++)
		v[i] = read_varint32(c);
	return c->bad ? 0 : n;
}

void keys_mismatch_put(struct buf *out, const struct keys_mismatch *m)
{
	buf_varint(out, m->list_epoch);
	buf_u8(out, m->own);
	write_devices(out, m->missing, m->n_missing);
	write_devices(out, m->extra, m->n_extra);
}

int keys_mismatch_get(struct keys_mismatch *m, const uint8_t *in, size_t n)
{
	struct cursor c = cursor_of(in, n);

	memset(m, 0, sizeof *m);
	m->list_epoch = read_varint32(&c);
	m->own = cursor_u8(&c);
	m->n_missing = read_devices(&c, m->missing, DEVICES_MAX);
	m->n_extra = read_devices(&c, m->extra, KEYS_ADDRESSED_MAX);
	return cursor_done(&c) ? 0 : ERR_FORMAT;
}

void keys_counts_put(struct buf *out, const struct keys_counts *counts)
{
	buf_varint(out, counts->one_time);
	buf_varint(out, counts->kem);
	buf_varint(out, counts->one_time_id);
	buf_varint(out, counts->kem_id);
	buf_varint(out, counts->classic);
	buf_varint(out, counts->hybrid);
	buf_varint(out, counts->last_resort);
}

int keys_counts_get(struct keys_counts *counts, const uint8_t *in, size_t n)
{
	struct cursor c = cursor_of(in, n);

	counts->one_time = read_varint32(&c);
	counts->kem = read_varint32(&c);
	counts->one_time_id = read_varint32(&c);
	counts->kem_id = read_varint32(&c);
	counts->classic = read_varint32(&c);
	counts->hybrid = read_varint32(&c);
	counts->last_resort = read_varint32(&c);
	return cursor_done(&c) ? 0 : ERR_FORMAT;
}

void keys_device_put(struct buf *out, const struct keys_device *d)
{
	buf_varint(out, d->device);
	buf_u8(out, d->listed);
	buf_varint(out, d->created_ms);
	buf_varint(out, d->cursor);
}

bool keys_device_get(struct keys_device *d, struct cursor *c)
{
	d->device = read_varint32(c);
	d->listed = cursor_u8(c);
	d->created_ms = cursor_varint(c);
	d->cursor = cursor_varint(c);
	return !c->bad;
}
