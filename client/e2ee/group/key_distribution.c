/* Tracks which group members received this device's sender key. */
#include "base/alloc.h"
#include "client/e2ee/group/key_distribution.h"

#include <stdlib.h>

#define RECIPIENT_LEN (8 + 4) /* stored size of a recipient */

void key_dist_generate(struct key_dist *dist, uint64_t now_ms, struct rand *r)
{
	memset(dist, 0, sizeof *dist);
	sender_key_generate(&dist->key, now_ms, r);
}

void key_dist_release(struct key_dist *dist)
{
	free(dist->recipients);
	prim_wipe(dist, sizeof *dist);
}

bool key_dist_needs_rotation(const struct key_dist *dist, uint64_t now_ms)
{
	return dist->key.id == 0 || sender_key_needs_rotation(&dist->key, now_ms);
}

static size_t lower_bound(const struct key_dist *dist, uint64_t account)
{
	size_t lo = 0, hi = dist->n;

	while (lo < hi) {
		size_t mid = (lo + hi) / 2;

		if (dist->recipients[mid].account < account)
			lo = mid + 1;
		else
			hi = mid;
	}
	return lo;
}

struct key_dist_recipient *key_dist_find(const struct key_dist *dist, uint64_t account)
{
	size_t i = lower_bound(dist, account);

	return i < dist->n && dist->recipients[i].account == account ? &dist->recipients[i] : NULL;
}

static struct key_dist_recipient *insert_recipient(struct key_dist *dist, uint64_t account)
{
	size_t i = lower_bound(dist, account);

	if (dist->n == KEY_DIST_RECIPIENTS_MAX)
		return NULL;
	ARRAY_MAKE_ROOM(dist->recipients, dist->n, dist->cap, 16);
	memmove(&dist->recipients[i + 1], &dist->recipients[i],
		(dist->n++ - i) * sizeof *dist->recipients);
	dist->recipients[i] = (struct key_dist_recipient){ .account = account };
	return &dist->recipients[i];
}

bool key_dist_add_recipient(struct key_dist *dist, uint64_t account, uint32_t list_epoch,
			    uint64_t group, struct buf *out)
{
	struct key_dist_recipient *recipient = key_dist_find(dist, account);

	if (!recipient)
		recipient = insert_recipient(dist, account);
	if (recipient) {
		recipient->list_epoch = list_epoch;
		sender_key_encode_distribution(&dist->key, group, out);
	}
	return recipient;
}

void key_dist_remove_recipient(struct key_dist *dist, uint64_t account)
{
	struct key_dist_recipient *recipient = key_dist_find(dist, account);

	if (recipient)
		memmove(recipient, recipient + 1,
			(size_t)(&dist->recipients[dist->n--] - (recipient + 1)) *
				sizeof *recipient);
}

void key_dist_encode(const struct key_dist *dist, struct buf *out)
{
	struct buf key = BUF_INIT;
	size_t i;

	sender_key_encode(&dist->key, &key);
	buf_reserve(out, key.len + 16 + RECIPIENT_LEN * dist->n);
	buf_lv(out, key.data, key.len);
	prim_wipe_buf(&key);
	buf_varint(out, dist->n);
	for (i = 0; i < dist->n; i++) {
		buf_u64(out, dist->recipients[i].account);
		buf_u32(out, dist->recipients[i].list_epoch);
	}
}

int key_dist_decode(struct key_dist *dist, const void *p, size_t n)
{
	struct cursor c = cursor_of(p, n);
	const uint8_t *key;
	uint64_t count;
	size_t len, i;

	memset(dist, 0, sizeof *dist);
	key = cursor_lv(&c, 1024, &len);
	if (!key || sender_key_decode(&dist->key, key, len, NULL))
		goto bad;
	count = cursor_varint(&c);
	if (c.bad || count > KEY_DIST_RECIPIENTS_MAX || cursor_left(&c) != RECIPIENT_LEN * count)
		goto bad;
	dist->n = dist->cap = (size_t)count;
	dist->recipients = dist->n ? xcalloc(dist->n, sizeof *dist->recipients) : NULL;
	for (i = 0; i < dist->n; i++) {
		struct key_dist_recipient *recipient = &dist->recipients[i];

		recipient->account = cursor_u64(&c);
		recipient->list_epoch = cursor_u32(&c);
		if (i && recipient->account <= dist->recipients[i - 1].account)
			goto bad;
	}
	return 0;
bad:
	key_dist_release(dist);
	return ERR_FORMAT;
}
