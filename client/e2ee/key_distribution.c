/* Tracks which group members received this device's sender key, and from which iteration. */
#include "client/e2ee/key_distribution.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <stdlib.h>

void handout_make(struct handout *dist, uint64_t now_ms, struct rand *r)
{
	memset(dist, 0, sizeof *dist);
	senderkey_make(&dist->key, now_ms, r);
}

void handout_release(struct handout *dist)
{
	free(dist->given);
	prim_wipe(dist, sizeof *dist);
}

/* Returns true if the latest checkpoint is at the current iteration. */
static bool checkpoint_is_current(const struct handout *dist)
{
	return dist->n_marks && dist->mark[dist->n_marks - 1].iteration == dist->key.iteration;
}

bool handout_due(const struct handout *dist, uint64_t now_ms)
{
	return dist->key.id == 0 || senderkey_due(&dist->key, now_ms);
}

static size_t lower_bound(const struct handout *dist, uint64_t account)
{
	size_t lo = 0, hi = dist->n;

	while (lo < hi) {
		size_t mid = (lo + hi) / 2;

		if (dist->given[mid].account < account)
			lo = mid + 1;
		else
			hi = mid;
	}
	return lo;
}

struct handout_given *handout_find(const struct handout *dist, uint64_t account)
{
	size_t i = lower_bound(dist, account);

	return i < dist->n && dist->given[i].account == account ? &dist->given[i] : NULL;
}

static struct handout_given *insert_recipient(struct handout *dist, uint64_t account)
{
	size_t i = lower_bound(dist, account);

	if (dist->n == HANDOUT_ACCOUNTS_MAX ||
	    (!checkpoint_is_current(dist) && dist->n_marks == HANDOUT_MARKS_MAX))
		return NULL;
	if (!checkpoint_is_current(dist)) {
		dist->mark[dist->n_marks].iteration = dist->key.iteration;
		memcpy(dist->mark[dist->n_marks++].chain, dist->key.chain, PRIM_KEY);
	}
	if (dist->n == dist->cap) {
		dist->cap = dist->cap ? 2 * dist->cap : 16;
		dist->given = xrealloc(dist->given, dist->cap * sizeof *dist->given);
	}
	memmove(&dist->given[i + 1], &dist->given[i], (dist->n++ - i) * sizeof *dist->given);
	dist->given[i] = (struct handout_given){ .account = account,
						 .mark = (uint8_t)(dist->n_marks - 1) };
	return &dist->given[i];
}

bool handout_give(struct handout *dist, uint64_t account, uint32_t list_epoch, uint64_t group,
		  struct buf *out)
{
	struct handout_given *recipient = handout_find(dist, account);
	struct senderkey initial_key = dist->key;

	if (!recipient)
		recipient = insert_recipient(dist, account);
	if (recipient) {
		recipient->list = list_epoch;
		initial_key.iteration = dist->mark[recipient->mark].iteration;
		memcpy(initial_key.chain, dist->mark[recipient->mark].chain, PRIM_KEY);
		senderkey_offer(&initial_key, group, out);
	}
	senderkey_wipe(&initial_key);
	return recipient;
}

void handout_take_back(struct handout *dist, uint64_t account)
{
	struct handout_given *recipient = handout_find(dist, account);

	if (recipient)
		memmove(recipient, recipient + 1,
			(size_t)(&dist->given[dist->n--] - (recipient + 1)) * sizeof *recipient);
}

void handout_put(const struct handout *dist, struct buf *out)
{
	struct buf key = BUF_INIT;
	size_t i;

	senderkey_put(&dist->key, &key);
	buf_reserve(out, key.len + 16 + dist->n_marks * (4 + PRIM_KEY) + 13 * dist->n);
	buf_lv(out, key.data, key.len);
	prim_wipe_buf(&key);
	buf_u8(out, (uint8_t)dist->n_marks);
	for (i = 0; i < dist->n_marks; i++) {
		buf_u32(out, dist->mark[i].iteration);
		buf_put(out, dist->mark[i].chain, PRIM_KEY);
	}
	buf_varint(out, dist->n);
	for (i = 0; i < dist->n; i++) {
		buf_u64(out, dist->given[i].account);
		buf_u32(out, dist->given[i].list);
		buf_u8(out, dist->given[i].mark);
	}
}

static void decode_checkpoints(struct handout *dist, struct cursor *c)
{
	unsigned i, n = cursor_u8(c);

	if (n > HANDOUT_MARKS_MAX)
		c->bad = true;
	for (i = 0; i < n && !c->bad; i++) {
		const uint8_t *chain;

		dist->mark[i].iteration = cursor_u32(c);
		chain = cursor_bytes(c, PRIM_KEY);
		if (!chain || dist->mark[i].iteration > dist->key.iteration ||
		    (i && dist->mark[i].iteration <= dist->mark[i - 1].iteration))
			c->bad = true;
		else
			memcpy(dist->mark[i].chain, chain, PRIM_KEY);
	}
	dist->n_marks = c->bad ? 0 : n;
}

int handout_get(struct handout *dist, const void *p, size_t n)
{
	struct cursor c = cursor_of(p, n);
	const uint8_t *key;
	uint64_t count;
	size_t len, i;

	memset(dist, 0, sizeof *dist);
	key = cursor_lv(&c, 1024, &len);
	if (!key || senderkey_get(&dist->key, key, len, NULL))
		goto bad;
	decode_checkpoints(dist, &c);
	count = cursor_varint(&c);
	if (c.bad || count > HANDOUT_ACCOUNTS_MAX || cursor_left(&c) != 13 * count)
		goto bad;
	dist->n = dist->cap = (size_t)count;
	dist->given = dist->n ? xcalloc(dist->n, sizeof *dist->given) : NULL;
	for (i = 0; i < dist->n; i++) {
		struct handout_given *recipient = &dist->given[i];

		recipient->account = cursor_u64(&c);
		recipient->list = cursor_u32(&c);
		recipient->mark = cursor_u8(&c);
		if (recipient->mark >= dist->n_marks ||
		    (i && recipient->account <= dist->given[i - 1].account))
			goto bad;
	}
	return 0;
bad:
	handout_release(dist);
	return ERR_FORMAT;
}
