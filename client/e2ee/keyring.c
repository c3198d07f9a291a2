#include "client/e2ee/keyring.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cursor.h"

#include <stdlib.h>

void keyring_init(struct keyring *p)
{
	memset(p, 0, sizeof *p);
	p->next_id = 1;
}

void keyring_release(struct keyring *p)
{
	prim_wipe(p->keys, p->cap * sizeof *p->keys);
	free(p->keys);
	free(p->seen);
	keyring_init(p);
}

static bool is_kem(unsigned kind)
{
	return kind == KEYRING_KEM_ONE_TIME || kind == KEYRING_KEM_LAST;
}

static bool is_one_time(unsigned kind)
{
	return kind == KEYRING_ONE_TIME || kind == KEYRING_KEM_ONE_TIME;
}

static size_t secret_len(unsigned kind)
{
	return is_kem(kind) ? PRIM_KEM_SEED : PRIM_KEY;
}

/* ---- the two arrays */

static struct keyring_key *add_key(struct keyring *p)
{
	struct keyring_key *old = p->keys;

	if (p->n == p->cap) { /* realloc() would leave secrets behind */
		p->keys = xcalloc(p->cap * 2 + 16, sizeof *p->keys);
		if (old) {
			memcpy(p->keys, old, p->n * sizeof *old);
			prim_wipe(old, p->n * sizeof *old);
			free(old);
		}
		p->cap = p->cap * 2 + 16;
	}
	memset(&p->keys[p->n], 0, sizeof *p->keys);
	return &p->keys[p->n++];
}

static struct keyring_seen *add_seen(struct keyring *p)
{
	if (p->n_seen == KEYRING_SEEN_MAX) {
		p->n_seen--;
		memmove(p->seen, p->seen + 1, p->n_seen * sizeof *p->seen);
	}
	if (p->n_seen == p->cap_seen) {
		p->cap_seen = p->cap_seen * 2 + 16;
		p->seen = xrealloc(p->seen, p->cap_seen * sizeof *p->seen);
	}
	return &p->seen[p->n_seen++];
}

const struct keyring_key *keyring_find(const struct keyring *p, enum keyring_kind kind, uint32_t id)
{
	unsigned i;

	for (i = 0; i < p->n; i++)
		if (p->keys[i].id == id && p->keys[i].kind == kind)
			return &p->keys[i];
	return NULL;
}

/* ---- what is over */

/* A handshake whose private keys are not all there cannot be answered again. */
static void forget_seen(struct keyring *p)
{
	unsigned i, left = 0;

	for (i = 0; i < p->n_seen; i++) {
		const struct keyring_seen *s = &p->seen[i];

		if (keyring_find(p, s->suite, s->spk_id) &&
		    (!s->opk_id || keyring_find(p, KEYRING_ONE_TIME, s->opk_id)) &&
		    (!s->kem_id || keyring_find(p, KEYRING_KEM_ONE_TIME, s->kem_id) ||
		     keyring_find(p, KEYRING_KEM_LAST, s->kem_id)))
			p->seen[left++] = *s;
	}
	p->n_seen = left;
}

/* Drop the keys that `over` picks; true when there were any. */
static bool drop(struct keyring *p, bool (*over)(const struct keyring_key *k, void *arg), void *arg)
{
	unsigned i, left = 0, had = p->n;

	for (i = 0; i < had; i++)
		if (!over(&p->keys[i], arg))
			p->keys[left++] = p->keys[i];
	if (left == had)
		return false;
	prim_wipe(p->keys + left, (had - left) * sizeof *p->keys);
	p->n = left;
	forget_seen(p);
	return true;
}

static bool over_used(const struct keyring_key *k, void *arg)
{
	(void)arg;
	return k->used && is_one_time(k->kind);
}

bool keyring_settle(struct keyring *p)
{
	return drop(p, over_used, NULL);
}

/* Since when the last key of a kind is on the server that still has `left` of them. */
struct age {
	uint64_t now_ms;
	uint32_t first_left[KEYRING_KEM_LAST + 1]; /* id; those below were handed out */
	uint32_t first_kept[KEYRING_KEM_LAST + 1]; /* id; those below are too many */
};

static bool over_age(const struct keyring_key *k, void *arg)
{
	const struct age *a = arg;

	if (!is_one_time(k->kind))
		return k->retired_ms && a->now_ms > k->retired_ms &&
		       a->now_ms - k->retired_ms > KEYRING_RETIRED_DAYS * KEYRING_DAY_MS;
	if (k->id < a->first_kept[k->kind])
		return true;
	return k->published && k->id < a->first_left[k->kind] && a->now_ms > k->made_ms &&
	       a->now_ms - k->made_ms > KEYRING_TAKEN_DAYS * KEYRING_DAY_MS;
}

/* The id of the n-th newest key of a kind: published ones only, or all. */
static uint32_t nth_newest(const struct keyring *p, unsigned kind, unsigned n, bool all)
{
	uint32_t id = all ? 0 : p->next_id; /* fewer than n: nothing is too many */
	unsigned i;

	for (i = p->n; i-- > 0 && n > 0;)
		if (p->keys[i].kind == kind && (all || p->keys[i].published)) {
			if (--n == 0)
				return p->keys[i].id;
			if (!all)
				id = p->keys[i].id;
		}
	return id;
}

/* ---- what is missing */

static void make_key(struct keyring *p, unsigned kind, uint64_t now_ms, struct rand *rand)
{
	struct keyring_key *k = add_key(p);

	AN(p->next_id < UINT32_MAX);
	k->kind = (uint8_t)kind;
	k->id = p->next_id++;
	k->made_ms = now_ms;
	rand_fill(rand, k->secret, secret_len(kind));
}

static const struct keyring_key *newest(const struct keyring *p, unsigned kind)
{
	unsigned i;

	for (i = p->n; i-- > 0;)
		if (p->keys[i].kind == kind)
			return &p->keys[i];
	return NULL;
}

static bool renew(struct keyring *p, unsigned kind, uint64_t now_ms, struct rand *rand)
{
	const struct keyring_key *k = newest(p, kind);

	if (k && (now_ms < k->made_ms || now_ms - k->made_ms < KEYRING_FRESH_DAYS * KEYRING_DAY_MS))
		return false;
	make_key(p, kind, now_ms, rand);
	return true;
}

static bool refill(struct keyring *p, unsigned kind, unsigned left, unsigned low, unsigned full,
		   uint64_t now_ms, struct rand *rand)
{
	unsigned i, have = left;

	for (i = 0; i < p->n; i++) /* those on their way */
		have += p->keys[i].kind == kind && !p->keys[i].published;
	if (have > low)
		return false;
	for (; have < full; have++)
		make_key(p, kind, now_ms, rand);
	return true;
}

bool keyring_tend(struct keyring *p, unsigned suites, const struct keyring_left *left,
		  uint64_t now_ms, struct rand *rand)
{
	bool changed = false;
	struct age age = { .now_ms = now_ms };

	if (suites & 1u << SUITE_CLASSIC)
		changed |= renew(p, KEYRING_SIGNED_CLASSIC, now_ms, rand);
	if (suites & 1u << SUITE_HYBRID) {
		changed |= renew(p, KEYRING_SIGNED_HYBRID, now_ms, rand);
		changed |= renew(p, KEYRING_KEM_LAST, now_ms, rand);
		changed |= refill(p, KEYRING_KEM_ONE_TIME, left->kem, KEYRING_KEM_LOW,
				  KEYRING_KEM_FULL, now_ms, rand);
	}
	changed |= refill(p, KEYRING_ONE_TIME, left->one_time, KEYRING_ONE_TIME_LOW,
			  KEYRING_ONE_TIME_FULL, now_ms, rand);
	age.first_left[KEYRING_ONE_TIME] = nth_newest(p, KEYRING_ONE_TIME, left->one_time, false);
	age.first_left[KEYRING_KEM_ONE_TIME] = nth_newest(p, KEYRING_KEM_ONE_TIME, left->kem,
							  false);
	age.first_kept[KEYRING_ONE_TIME] = nth_newest(p, KEYRING_ONE_TIME, KEYRING_ONE_TIME_MAX,
						      true);
	age.first_kept[KEYRING_KEM_ONE_TIME] = nth_newest(p, KEYRING_KEM_ONE_TIME, KEYRING_KEM_MAX,
							  true);
	return drop(p, over_age, &age) || changed;
}

/* ---- what others know */

static void publish_signed(const struct keyring_key *k, const struct identity *self,
			   struct prekeys *out)
{
	struct prekey_signed *s = &out->sign[out->n_signed++];

	s->id = k->id;
	s->suite = k->kind; /* they are the same numbers */
	prim_dh_public(s->key, k->secret);
	prekey_signed_sign(s, &self->ik);
}

static void publish_kem(const struct keyring_key *k, const struct identity *self,
			struct prekeys *out)
{
	struct prekey_kem *s = &out->kem[out->n_kem++];
	uint8_t sk[PRIM_KEM_SK];

	s->id = k->id;
	s->kind = k->kind == KEYRING_KEM_LAST ? PREKEY_LAST_RESORT : PREKEY_ONE_TIME;
	prim_kem_from_seed(s->key, sk, k->secret);
	prim_wipe(sk, sizeof sk);
	prekey_kem_sign(s, &self->ik);
}

/* base/proto/prekey.h wants them by suite, by kind and id, and by id; ids ascend here.  Room
 * is enough: keyring_tend() counts those on their way as if they were there. */
uint32_t keyring_publish(const struct keyring *p, const struct identity *self, struct prekeys *out)
{
	uint32_t last_id = 0;
	unsigned kind, i;

	memset(out, 0, sizeof *out);
	for (kind = KEYRING_SIGNED_CLASSIC; kind <= KEYRING_KEM_LAST; kind++)
		for (i = 0; i < p->n; i++) {
			const struct keyring_key *k = &p->keys[i];

			/* The server keeps the newest signed one alone. */
			if (k->kind != kind || k->published ||
			    (!is_one_time(kind) && k != newest(p, kind)))
				continue;
			if (k->id > last_id)
				last_id = k->id;
			if (is_kem(kind)) {
				publish_kem(k, self, out);
			} else if (kind == KEYRING_ONE_TIME) {
				struct prekey_one *one = &out->one[out->n_one++];

				one->id = k->id;
				prim_dh_public(one->key, k->secret);
			} else {
				publish_signed(k, self, out);
			}
			AN(out->n_kem <= PREKEYS_KEM_MAX && out->n_one <= PREKEYS_ONE_MAX);
		}
	return last_id;
}

void keyring_published(struct keyring *p, uint32_t last_id, uint64_t now_ms)
{
	const struct keyring_key *last[KEYRING_KEM_LAST + 1] = { NULL };
	unsigned i;

	for (i = p->n; i-- > 0;) {
		struct keyring_key *k = &p->keys[i];

		if (k->id <= last_id)
			k->published = true;
		if (!k->published || is_one_time(k->kind))
			continue;
		if (!last[k->kind])
			last[k->kind] = k;
		else if (!k->retired_ms)
			k->retired_ms = now_ms ? now_ms : 1;
	}
}

bool keyring_seen(const struct keyring *p, const uint8_t ek[PRIM_KEY])
{
	unsigned i;

	for (i = 0; i < p->n_seen; i++)
		if (memcmp(p->seen[i].ek, ek, PRIM_KEY) == 0)
			return true;
	return false;
}

void keyring_use(struct keyring *p, const struct keyring_seen *handshake)
{
	unsigned i;

	for (i = 0; i < p->n; i++) {
		struct keyring_key *k = &p->keys[i];

		if (is_one_time(k->kind) &&
		    k->id == (is_kem(k->kind) ? handshake->kem_id : handshake->opk_id))
			k->used = true;
	}
	*add_seen(p) = *handshake;
}

/* ---- the row */

enum { VERSION = 1, PUBLISHED = 1, USED = 2, RETIRED = 4 };

void keyring_encode(const struct keyring *p, struct buf *out)
{
	unsigned i;

	/* Room for all at once: growing leaves copies of secrets behind. */
	buf_reserve(out, 32 + p->n * (2 + 5 + 10 + 10 + (size_t)PRIM_KEM_SEED) +
				 p->n_seen * (PRIM_KEY + 1 + 3 * 5));
	buf_u8(out, VERSION);
	buf_varint(out, p->next_id);
	buf_varint(out, p->n);
	for (i = 0; i < p->n; i++) {
		const struct keyring_key *k = &p->keys[i];

		buf_u8(out, k->kind);
		buf_u8(out, (uint8_t)((k->published ? PUBLISHED : 0) | (k->used ? USED : 0) |
				      (k->retired_ms ? RETIRED : 0)));
		buf_varint(out, k->id);
		buf_varint(out, k->made_ms);
		if (k->retired_ms)
			buf_varint(out, k->retired_ms);
		buf_put(out, k->secret, secret_len(k->kind));
	}
	buf_varint(out, p->n_seen);
	for (i = 0; i < p->n_seen; i++) {
		const struct keyring_seen *s = &p->seen[i];

		buf_put(out, s->ek, PRIM_KEY);
		buf_u8(out, s->suite);
		buf_varint(out, s->spk_id);
		buf_varint(out, s->opk_id);
		buf_varint(out, s->kem_id);
	}
}

static uint32_t get_id(struct cursor *c)
{
	uint64_t v = cursor_varint(c);

	if (v > UINT32_MAX)
		c->bad = true;
	return c->bad ? 0 : (uint32_t)v;
}

static void get_key(struct keyring *p, struct cursor *c)
{
	struct keyring_key *k = add_key(p);
	uint8_t flags;
	const uint8_t *secret;

	k->kind = cursor_u8(c);
	flags = cursor_u8(c);
	k->published = flags & PUBLISHED;
	k->used = flags & USED;
	k->id = get_id(c);
	k->made_ms = cursor_varint(c);
	if (flags & RETIRED)
		k->retired_ms = cursor_varint(c);
	secret = cursor_bytes(c, secret_len(k->kind));
	if (secret)
		memcpy(k->secret, secret, secret_len(k->kind));
	if (k->kind < KEYRING_SIGNED_CLASSIC || k->kind > KEYRING_KEM_LAST ||
	    flags & ~(PUBLISHED | USED | RETIRED) || !(flags & RETIRED) != !k->retired_ms ||
	    k->id >= p->next_id || k->id <= (p->n > 1 ? k[-1].id : 0))
		c->bad = true;
}

static void get_seen(struct keyring *p, struct cursor *c)
{
	struct keyring_seen *s = add_seen(p);
	const uint8_t *ek = cursor_bytes(c, PRIM_KEY);

	memset(s, 0, sizeof *s);
	if (ek)
		memcpy(s->ek, ek, PRIM_KEY);
	s->suite = cursor_u8(c);
	s->spk_id = get_id(c);
	s->opk_id = get_id(c);
	s->kem_id = get_id(c);
	if (s->suite != SUITE_CLASSIC && s->suite != SUITE_HYBRID)
		c->bad = true;
}

int keyring_decode(struct keyring *p, const void *in, size_t len, struct err *e)
{
	struct cursor c = cursor_of(in, len);
	uint8_t version = cursor_u8(&c);
	uint64_t n;

	keyring_init(p);
	if (!c.bad && version != VERSION)
		return err_set(e, ERR_VERSION, "keyring of version %u", version);
	p->next_id = get_id(&c);
	for (n = cursor_varint(&c); n > 0 && !c.bad; n--)
		get_key(p, &c);
	n = cursor_varint(&c);
	if (n > KEYRING_SEEN_MAX)
		c.bad = true;
	for (; n > 0 && !c.bad; n--)
		get_seen(p, &c);
	if (cursor_done(&c) && p->next_id > 0)
		return 0;
	keyring_release(p);
	return err_set(e, ERR_FORMAT, "damaged keyring");
}
