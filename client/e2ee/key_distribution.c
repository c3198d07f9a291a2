#include "client/e2ee/key_distribution.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <stdlib.h>

void handout_make(struct handout *h, uint64_t now_ms, struct rand *r)
{
	memset(h, 0, sizeof *h);
	senderkey_make(&h->key, now_ms, r);
}

void handout_release(struct handout *h)
{
	free(h->given);
	prim_wipe(h, sizeof *h);
}

/* The place of the last chain that was kept, if it is the present one. */
static bool at_mark(const struct handout *h)
{
	return h->n_marks && h->mark[h->n_marks - 1].iteration == h->key.iteration;
}

bool handout_due(const struct handout *h, uint64_t now_ms)
{
	return h->key.id == 0 || senderkey_due(&h->key, now_ms);
}

static size_t place(const struct handout *h, uint64_t account)
{
	size_t lo = 0, hi = h->n;

	while (lo < hi) {
		size_t mid = (lo + hi) / 2;

		if (h->given[mid].account < account)
			lo = mid + 1;
		else
			hi = mid;
	}
	return lo;
}

struct handout_given *handout_find(const struct handout *h, uint64_t account)
{
	size_t i = place(h, account);

	return i < h->n && h->given[i].account == account ? &h->given[i] : NULL;
}

static struct handout_given *enter(struct handout *h, uint64_t account)
{
	size_t i = place(h, account);

	if (h->n == HANDOUT_ACCOUNTS_MAX || (!at_mark(h) && h->n_marks == HANDOUT_MARKS_MAX))
		return NULL;
	if (!at_mark(h)) {
		h->mark[h->n_marks].iteration = h->key.iteration;
		memcpy(h->mark[h->n_marks++].chain, h->key.chain, PRIM_KEY);
	}
	if (h->n == h->cap) {
		h->cap = h->cap ? 2 * h->cap : 16;
		h->given = xrealloc(h->given, h->cap * sizeof *h->given);
	}
	memmove(&h->given[i + 1], &h->given[i], (h->n++ - i) * sizeof *h->given);
	h->given[i] = (struct handout_given){ .account = account,
					      .mark = (uint8_t)(h->n_marks - 1) };
	return &h->given[i];
}

bool handout_give(struct handout *h, uint64_t account, uint32_t list, uint64_t group,
		  struct buf *out)
{
	struct handout_given *g = handout_find(h, account);
	struct senderkey then = h->key;

	if (!g)
		g = enter(h, account);
	if (g) {
		g->list = list;
		then.iteration = h->mark[g->mark].iteration;
		memcpy(then.chain, h->mark[g->mark].chain, PRIM_KEY);
		senderkey_offer(&then, group, out);
	}
	senderkey_wipe(&then);
	return g;
}

void handout_take_back(struct handout *h, uint64_t account)
{
	struct handout_given *g = handout_find(h, account);

	if (g)
		memmove(g, g + 1, (size_t)(&h->given[h->n--] - (g + 1)) * sizeof *g);
}

void handout_put(const struct handout *h, struct buf *out)
{
	struct buf key = BUF_INIT;
	size_t i;

	senderkey_put(&h->key, &key);
	buf_reserve(out, key.len + 16 + h->n_marks * (4 + PRIM_KEY) + 13 * h->n);
	buf_lv(out, key.data, key.len);
	prim_wipe_buf(&key);
	buf_u8(out, (uint8_t)h->n_marks);
	for (i = 0; i < h->n_marks; i++) {
		buf_u32(out, h->mark[i].iteration);
		buf_put(out, h->mark[i].chain, PRIM_KEY);
	}
	buf_varint(out, h->n);
	for (i = 0; i < h->n; i++) {
		buf_u64(out, h->given[i].account);
		buf_u32(out, h->given[i].list);
		buf_u8(out, h->given[i].mark);
	}
}

static void get_marks(struct handout *h, struct cursor *c)
{
	unsigned i, n = cursor_u8(c);

	if (n > HANDOUT_MARKS_MAX)
		c->bad = true;
	for (i = 0; i < n && !c->bad; i++) {
		const uint8_t *chain;

		h->mark[i].iteration = cursor_u32(c);
		chain = cursor_bytes(c, PRIM_KEY);
		if (!chain || h->mark[i].iteration > h->key.iteration ||
		    (i && h->mark[i].iteration <= h->mark[i - 1].iteration))
			c->bad = true;
		else
			memcpy(h->mark[i].chain, chain, PRIM_KEY);
	}
	h->n_marks = c->bad ? 0 : n;
}

int handout_get(struct handout *h, const void *p, size_t n)
{
	struct cursor c = cursor_of(p, n);
	const uint8_t *key;
	uint64_t count;
	size_t len, i;

	memset(h, 0, sizeof *h);
	key = cursor_lv(&c, 1024, &len);
	if (!key || senderkey_get(&h->key, key, len, NULL))
		goto bad;
	get_marks(h, &c);
	count = cursor_varint(&c);
	if (c.bad || count > HANDOUT_ACCOUNTS_MAX || cursor_left(&c) != 13 * count)
		goto bad;
	h->n = h->cap = (size_t)count;
	h->given = h->n ? xcalloc(h->n, sizeof *h->given) : NULL;
	for (i = 0; i < h->n; i++) {
		struct handout_given *g = &h->given[i];

		g->account = cursor_u64(&c);
		g->list = cursor_u32(&c);
		g->mark = cursor_u8(&c);
		if (g->mark >= h->n_marks || (i && g->account <= h->given[i - 1].account))
			goto bad;
	}
	return 0;
bad:
	handout_release(h);
	return ERR_FORMAT;
}
