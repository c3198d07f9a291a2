#include "client/e2ee/sender_key.h"
#include "base/assert.h"

#include <sodium.h>

#define AD_LABEL "quipu/1 group"
#define KEY_LABEL "Quipu Group Message"

enum {
	VERSION = 1,
	AD_LEN = sizeof AD_LABEL + 8 + 4 + 8 + 4,
	TAIL = PRIM_MAC + SIGN_LEN,
	KEPT = 4 + PRIM_KEY,
	ITERATION_MAX = 1 << 30, /* far from where a number could turn over */
	MESSAGE_MAX = 65536	 /* a body (protocol.md 3) */
};
_Static_assert(SENDERKEY_JUMP_MAX <= SENDERKEY_KEPT_MAX, "a jump's seeds are all kept");

/* ---- one step, one message: the same for both sides */

struct keys {
	uint8_t cipher[PRIM_KEY], mac[PRIM_KEY], iv[PRIM_IV];
};

static void step(uint8_t seed[PRIM_KEY], uint8_t chain[PRIM_KEY])
{
	struct hash_part one = { "\x01", 1 }, two = { "\x02", 1 };

	prim_hmac(seed, chain, PRIM_KEY, &one, 1);
	prim_hmac(chain, chain, PRIM_KEY, &two, 1);
}

static void keys_of(struct keys *k, const uint8_t seed[PRIM_KEY])
{
	_Static_assert(sizeof *k == 80, "no holes: derived in one piece");
	prim_derive((uint8_t *)k, sizeof *k, seed, PRIM_KEY, KEY_LABEL);
}

static void ad_of(uint8_t ad[AD_LEN], const struct senderkey_from *f)
{
	uint8_t *p = ad + sizeof AD_LABEL; /* with its zero byte */

	memcpy(ad, AD_LABEL, sizeof AD_LABEL);
	put_be64(p, f->group);
	put_be32(p + 8, f->gepoch);
	put_be64(p + 12, f->account);
	put_be32(p + 20, f->device);
}

/* The MAC over a message without MAC and signature. */
static void mac_of(uint8_t mac[PRIM_MAC], const struct keys *k, const uint8_t ad[AD_LEN],
		   const uint8_t *msg, size_t n)
{
	struct hash_part parts[] = { { ad, AD_LEN }, { msg, n } };

	prim_mac(mac, k->mac, parts, 2);
}

/* What is signed, behind its label: everything up to the signature. */
static void signed_of(struct buf *b, const uint8_t ad[AD_LEN], const uint8_t *msg, size_t n)
{
	buf_put(b, ad, AD_LEN);
	buf_put(b, msg, n);
}

/* ---- the own key */

void senderkey_make(struct senderkey *k, uint64_t now_ms, struct rand *r)
{
	uint8_t id[4];

	memset(k, 0, sizeof *k);
	while (k->id == 0) {
		rand_fill(r, id, sizeof id);
		k->id = get_be32(id);
	}
	rand_fill(r, k->chain, sizeof k->chain);
	sign_key_make(&k->sign, r);
	k->born_ms = now_ms;
}

void senderkey_wipe(struct senderkey *k)
{
	prim_wipe(k, sizeof *k);
}

bool senderkey_due(const struct senderkey *k, uint64_t now_ms)
{
	return k->retired || k->iteration >= SENDERKEY_MESSAGES ||
	       (now_ms > k->born_ms && now_ms - k->born_ms >= SENDERKEY_LIFE_MS);
}

void senderkey_offer(const struct senderkey *k, uint64_t group, struct buf *out)
{
	buf_reserve(out, 128);
	cbor_put_head(out, CBOR_MAP, 5);
	fields_put_uint(out, 1, group);
	fields_put_uint(out, 2, k->id);
	fields_put_uint(out, 3, k->iteration);
	fields_put_bytes(out, 4, k->chain, PRIM_KEY);
	fields_put_bytes(out, 5, k->sign.public, SIGN_PUBLIC_LEN);
}

int senderkey_seal(struct senderkey *k, const struct senderkey_from *from, const void *content,
		   size_t n, uint64_t now_ms, struct buf *out)
{
	uint8_t seed[PRIM_KEY], ad[AD_LEN];
	struct buf to_sign = BUF_INIT, clear = BUF_INIT;
	size_t start = out->len, padded = (n / SENDERKEY_PAD + 1) * SENDERKEY_PAD, len;
	struct keys keys;

	if (senderkey_due(k, now_ms))
		return ERR_CLOSED;
	ad_of(ad, from);
	cbor_put_head(out, CBOR_MAP, 3);
	fields_put_uint(out, 1, k->id);
	fields_put_uint(out, 2, k->iteration);
	fields_put_uint(out, 3, from->gepoch);

	step(seed, k->chain);
	k->iteration++;
	keys_of(&keys, seed);
	buf_reserve(&clear, padded);
	buf_put(&clear, content, n);
	AZ(sodium_pad(&len, clear.data, n, SENDERKEY_PAD, padded));
	AN(len == padded);
	prim_cbc_seal(buf_extend(out, prim_cbc_len(padded)), keys.cipher, keys.iv, clear.data,
		      padded);
	prim_wipe_buf(&clear);

	len = out->len - start;
	buf_reserve(out, TAIL);
	mac_of(buf_extend(out, PRIM_MAC), &keys, ad, out->data + start, len);
	signed_of(&to_sign, ad, out->data + start, len + PRIM_MAC);
	sign_make(buf_extend(out, SIGN_LEN), SIGN_GROUP_MSG, to_sign.data, to_sign.len, &k->sign);
	buf_release(&to_sign);
	prim_wipe(seed, sizeof seed);
	prim_wipe(&keys, sizeof keys);
	return 0;
}

void senderkey_put(const struct senderkey *k, struct buf *out)
{
	buf_reserve(out, 128);
	cbor_put_head(out, CBOR_MAP, 7);
	fields_put_uint(out, 1, VERSION);
	fields_put_uint(out, 2, k->id);
	fields_put_uint(out, 3, k->iteration);
	fields_put_bytes(out, 4, k->chain, PRIM_KEY);
	fields_put_bytes(out, 5, k->sign.secret, SIGN_SEED_LEN);
	fields_put_uint(out, 6, k->born_ms);
	fields_put_uint(out, 7, k->retired);
}

static uint32_t get_id(struct fields *f)
{
	uint64_t id = fields_uint(f, UINT32_MAX);

	if (id == 0)
		f->c->bad = true;
	return (uint32_t)id;
}

/* A row's version comes first; another one is not read further. */
static int get_version(struct fields *f, struct err *e)
{
	uint64_t v;

	fields_need(f, 1);
	v = fields_uint(f, UINT64_MAX);
	if (!f->c->bad && v != VERSION)
		return err_set(e, ERR_VERSION, "sender key of version %llu", (unsigned long long)v);
	return 0;
}

int senderkey_get(struct senderkey *k, const void *p, size_t n, struct err *e)
{
	struct cursor c = cursor_of(p, n);
	struct fields f = fields_of(&c);
	uint8_t seed[SIGN_SEED_LEN] = { 0 };

	memset(k, 0, sizeof *k);
	if (get_version(&f, e))
		return ERR_VERSION;
	fields_need(&f, 2);
	k->id = get_id(&f);
	fields_need(&f, 3);
	k->iteration = (uint32_t)fields_uint(&f, SENDERKEY_MESSAGES);
	fields_need(&f, 4);
	fields_exact(&f, k->chain, PRIM_KEY);
	fields_need(&f, 5);
	fields_exact(&f, seed, sizeof seed);
	fields_need(&f, 6);
	k->born_ms = fields_uint(&f, UINT64_MAX);
	fields_need(&f, 7);
	k->retired = fields_uint(&f, 1);
	fields_end(&f);
	if (cursor_done(&c)) {
		sign_key_from_seed(&k->sign, seed);
		prim_wipe(seed, sizeof seed);
		return 0;
	}
	prim_wipe(seed, sizeof seed);
	senderkey_wipe(k);
	return err_set(e, ERR_FORMAT, "sender key that is damaged");
}

/* ---- the keys of another device */

int senderkey_offered(struct senderkey_offered *o, const void *p, size_t n, struct err *e)
{
	struct cursor c = cursor_of(p, n);
	struct fields f = fields_of(&c);

	memset(o, 0, sizeof *o);
	fields_need(&f, 1);
	o->group = fields_uint(&f, UINT64_MAX);
	fields_need(&f, 2);
	o->id = get_id(&f);
	fields_need(&f, 3);
	o->iteration = (uint32_t)fields_uint(&f, ITERATION_MAX);
	fields_need(&f, 4);
	fields_exact(&f, o->chain, PRIM_KEY);
	fields_need(&f, 5);
	fields_exact(&f, o->sign_pk, PRIM_KEY);
	fields_end(&f);
	if (cursor_done(&c))
		return 0;
	prim_wipe(o, sizeof *o);
	return err_set(e, ERR_FORMAT, "sender key that is none");
}

void senderkeys_init(struct senderkeys *s)
{
	memset(s, 0, sizeof *s);
}

static void chain_release(struct senderkey_chain *c)
{
	prim_wipe_buf(&c->kept);
	prim_wipe(c, sizeof *c);
}

void senderkeys_release(struct senderkeys *s)
{
	while (s->n)
		chain_release(&s->chains[--s->n]);
}

static struct senderkey_chain *chain_find(struct senderkeys *s, uint32_t id)
{
	unsigned i;

	for (i = 0; i < s->n; i++)
		if (s->chains[i].id == id)
			return &s->chains[i];
	return NULL;
}

int senderkeys_add(struct senderkeys *s, const struct senderkey_offered *o)
{
	struct senderkey_chain *c = chain_find(s, o->id);

	if (c)
		return memcmp(c->sign_pk, o->sign_pk, PRIM_KEY) ? ERR_EXISTS : 0;
	if (s->n == SENDERKEY_CHAINS_MAX) {
		chain_release(&s->chains[0]);
		memmove(s->chains, s->chains + 1, --s->n * sizeof *s->chains);
	}
	c = &s->chains[s->n++];
	c->id = o->id;
	c->iteration = o->iteration;
	memcpy(c->chain, o->chain, PRIM_KEY);
	memcpy(c->sign_pk, o->sign_pk, PRIM_KEY);
	buf_init(&c->kept);
	return 0;
}

struct header {
	uint32_t id, iteration, gepoch;
	size_t len;
};

static int header_get(struct header *h, const uint8_t *msg, size_t n)
{
	struct cursor c = cursor_of(msg, n);
	struct fields f = fields_of(&c);

	fields_need(&f, 1);
	h->id = get_id(&f);
	fields_need(&f, 2);
	h->iteration = (uint32_t)fields_uint(&f, ITERATION_MAX);
	fields_need(&f, 3);
	h->gepoch = (uint32_t)fields_uint(&f, UINT32_MAX);
	fields_end(&f);
	h->len = (size_t)(c.p - msg);
	if (c.bad || n > MESSAGE_MAX || cursor_left(&c) < SENDERKEY_PAD + PRIM_AES_BLOCK + TAIL)
		return ERR_FORMAT;
	return 0;
}

uint32_t senderkeys_gepoch(const void *msg, size_t n)
{
	struct header h;

	return header_get(&h, msg, n) ? 0 : h.gepoch;
}

/* The seed of one message, and what its chain will be when the message was good.  Seeds
 * are kept as struct senderkey_chain says. */
struct advance {
	uint8_t seed[PRIM_KEY], chain[PRIM_KEY];
	uint32_t iteration;
	struct buf kept;
};

static void kept_put(struct buf *kept, uint32_t iteration, const uint8_t *seed)
{
	uint8_t *p = buf_extend(kept, KEPT);

	put_be32(p, iteration);
	memcpy(p + 4, seed, PRIM_KEY);
}

/* A message that is late: its seed must be among the kept, and leaves them. */
static int advance_back(struct advance *a, const struct senderkey_chain *c, uint32_t want)
{
	size_t at;

	for (at = 0; at < c->kept.len; at += KEPT)
		if (get_be32(c->kept.data + at) == want)
			break;
	if (at == c->kept.len)
		return ERR_REPEATED;
	memcpy(a->seed, c->kept.data + at + 4, PRIM_KEY);
	buf_reserve(&a->kept, c->kept.len);
	buf_put(&a->kept, c->kept.data, at);
	buf_put(&a->kept, c->kept.data + at + KEPT, c->kept.len - at - KEPT);
	return 0;
}

static int advance_to(struct advance *a, const struct senderkey_chain *c, uint32_t want)
{
	size_t missing, old = c->kept.len / KEPT, room;

	memcpy(a->chain, c->chain, PRIM_KEY);
	a->iteration = c->iteration;
	buf_init(&a->kept);
	if (want < c->iteration)
		return advance_back(a, c, want);
	missing = want - c->iteration;
	if (missing > SENDERKEY_JUMP_MAX)
		return ERR_TOO_LARGE;
	/* The oldest make room. */
	room = SENDERKEY_KEPT_MAX - missing;
	if (old > room)
		old = room;
	buf_reserve(&a->kept, (old + missing) * KEPT + 1);
	if (old)
		buf_put(&a->kept, c->kept.data + c->kept.len - old * KEPT, old * KEPT);
	for (;;) {
		step(a->seed, a->chain);
		if (a->iteration++ == want)
			return 0;
		kept_put(&a->kept, a->iteration - 1, a->seed);
	}
}

/* Check the MAC, decrypt, take the padding off. */
static int open_with(const uint8_t seed[PRIM_KEY], const uint8_t ad[AD_LEN], const uint8_t *msg,
		     size_t n, size_t header, struct buf *out)
{
	uint8_t mac[PRIM_MAC], *clear;
	size_t len, text = n - TAIL - header;
	struct keys keys;
	int rv = ERR_CHECKSUM;

	keys_of(&keys, seed);
	mac_of(mac, &keys, ad, msg, n - TAIL);
	if (!prim_equal(mac, msg + n - TAIL, PRIM_MAC))
		goto end;
	clear = buf_reserve(out, text);
	rv = prim_cbc_open(clear, &len, keys.cipher, keys.iv, msg + header, text);
	if (rv == 0 && sodium_unpad(&len, clear, len, SENDERKEY_PAD))
		rv = ERR_FORMAT;
	if (rv == 0)
		out->len += len;
	else
		prim_wipe(clear, text);
end:
	prim_wipe(&keys, sizeof keys);
	return rv;
}

int senderkeys_open(struct senderkeys *s, const struct senderkey_from *from, const void *msg,
		    size_t n, struct buf *out)
{
	struct senderkey_chain *c;
	struct buf was_signed = BUF_INIT;
	const uint8_t *m = msg;
	uint8_t ad[AD_LEN];
	struct advance a;
	struct header h;
	bool genuine;
	int rv;

	if (header_get(&h, m, n))
		return ERR_FORMAT;
	c = chain_find(s, h.id);
	if (!c)
		return ERR_NO_SESSION;
	ad_of(ad, from);
	signed_of(&was_signed, ad, m, n - SIGN_LEN);
	genuine = sign_ok(m + n - SIGN_LEN, SIGN_GROUP_MSG, was_signed.data, was_signed.len,
			  c->sign_pk);
	buf_release(&was_signed);
	if (!genuine || h.gepoch != from->gepoch)
		return ERR_SIGNATURE;

	rv = advance_to(&a, c, h.iteration);
	if (rv == 0)
		rv = open_with(a.seed, ad, m, n, h.len, out);
	if (rv == 0) {
		struct buf old = c->kept;

		memcpy(c->chain, a.chain, PRIM_KEY);
		c->iteration = a.iteration;
		c->kept = a.kept;
		a.kept = old;
	}
	prim_wipe_buf(&a.kept);
	prim_wipe(&a, sizeof a);
	return rv;
}

void senderkeys_put(const struct senderkeys *s, struct buf *out)
{
	size_t size = 32;
	unsigned i;

	for (i = 0; i < s->n; i++)
		size += 128 + s->chains[i].kept.len;
	buf_reserve(out, size);
	cbor_put_head(out, CBOR_MAP, 2);
	fields_put_uint(out, 1, VERSION);
	cbor_put_head(out, CBOR_UINT, 2);
	cbor_put_head(out, CBOR_ARRAY, s->n);
	for (i = 0; i < s->n; i++) {
		const struct senderkey_chain *c = &s->chains[i];

		cbor_put_head(out, CBOR_MAP, 5);
		fields_put_uint(out, 1, c->id);
		fields_put_uint(out, 2, c->iteration);
		fields_put_bytes(out, 3, c->chain, PRIM_KEY);
		fields_put_bytes(out, 4, c->sign_pk, PRIM_KEY);
		fields_put_bytes(out, 5, c->kept.data, c->kept.len);
	}
}

static void chain_get(struct cursor *cur, struct senderkey_chain *c)
{
	struct fields f = fields_of(cur);
	struct span kept;
	size_t at;

	fields_need(&f, 1);
	c->id = get_id(&f);
	fields_need(&f, 2);
	c->iteration = (uint32_t)fields_uint(&f, ITERATION_MAX + 1);
	fields_need(&f, 3);
	fields_exact(&f, c->chain, PRIM_KEY);
	fields_need(&f, 4);
	fields_exact(&f, c->sign_pk, PRIM_KEY);
	fields_need(&f, 5);
	kept = fields_bytes(&f, SENDERKEY_KEPT_MAX * KEPT);
	fields_end(&f);
	buf_init(&c->kept);
	if (kept.n % KEPT)
		cur->bad = true;
	for (at = 0; !cur->bad && at < kept.n; at += KEPT) {
		uint32_t i = get_be32(kept.p + at);

		if (i >= c->iteration || (at && i <= get_be32(kept.p + at - KEPT)))
			cur->bad = true;
	}
	if (!cur->bad && kept.n)
		buf_put(&c->kept, kept.p, kept.n);
}

int senderkeys_get(struct senderkeys *s, const void *p, size_t n, struct err *e)
{
	struct cursor c = cursor_of(p, n);
	struct fields f = fields_of(&c);
	uint64_t chains;

	AZ(s->n);
	if (get_version(&f, e))
		return ERR_VERSION;
	fields_need(&f, 2);
	chains = cbor_want(&c, CBOR_ARRAY);
	if (chains > SENDERKEY_CHAINS_MAX)
		c.bad = true;
	while (!c.bad && s->n < chains) {
		struct senderkey_chain *one = &s->chains[s->n];

		chain_get(&c, one);
		if (!c.bad && chain_find(s, one->id))
			c.bad = true;
		s->n++;
	}
	fields_end(&f);
	if (cursor_done(&c))
		return 0;
	senderkeys_release(s);
	return err_set(e, ERR_FORMAT, "sender keys that are damaged");
}
