/* The bounded queue of messages waiting to be sent to one peer. See peer_impl.h. */
#include "consensus/transport/peer_impl.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "log/entry.h"

#include <stdlib.h>
#include <string.h>

#define KEEP_BYTES (256u << 10) /* an empty batch frees a buffer larger than this */

static void batch_add(struct peer_batch *b, struct entry *entry, size_t len)
{
	/* Merge adjacent buffered pieces, so that many small messages cost as little as one. */
	if (!entry && b->n && !b->pieces[b->n - 1].entry) {
		b->pieces[b->n - 1].len += len;
		return;
	}
	ARRAY_MAKE_ROOM(b->pieces, b->n, b->cap, 16);
	b->pieces[b->n].entry = entry;
	b->pieces[b->n].len = len;
	b->n++;
}

static void batch_clear(struct peer_batch *b)
{
	for (; b->at < b->n; b->at++)
		entry_unref(b->pieces[b->at].entry);
	b->n = b->at = b->at_off = b->at_byte = 0;
	buf_clear(&b->bytes);
	if (b->bytes.cap > KEEP_BYTES)
		buf_release(&b->bytes);
}

int peer_queue_put(struct peer_queue *q, const void *head, size_t len, struct entry *const *entries,
		   unsigned n_entries)
{
	struct peer_batch *b = &q->fill;
	size_t max = NET_QUEUE_MAX - (n_entries ? NET_QUEUE_RESERVE : 0);
	size_t total = len, framed;
	unsigned i;

	for (i = 0; i < n_entries; i++)
		total += entries[i]->len;
	AN(total > 0); /* an empty frame would be a keepalive */
	if (len > NET_MESSAGE_MAX || total > NET_MESSAGE_MAX)
		return ERR_TOO_LARGE;
	framed = total + PEER_FRAME_HEADER;
	if (peer_queue_len(q) + framed > max)
		return ERR_FULL;
	buf_u32(&b->bytes, (uint32_t)total);
	buf_put(&b->bytes, head, len);
	batch_add(b, NULL, PEER_FRAME_HEADER + len);
	for (i = 0; i < n_entries; i++)
		batch_add(b, entry_ref(entries[i]), entries[i]->len);
	q->put_bytes += framed;
	return 0;
}

void peer_queue_put_empty(struct peer_queue *q)
{
	buf_u32(&q->fill.bytes, 0);
	batch_add(&q->fill, NULL, PEER_FRAME_HEADER);
	q->put_bytes += PEER_FRAME_HEADER;
}

bool peer_queue_next_batch(struct peer_queue *q)
{
	struct peer_batch empty = q->drain;

	if (peer_queue_is_draining(q))
		return false;
	q->drain = q->fill;
	q->fill = empty;
	return true;
}

/* Returns the next bytes to send, valid until take_bytes(), or false if the batch is empty. */
static bool peek_bytes(struct peer_queue *q, const uint8_t **p, size_t *n)
{
	struct peer_batch *b = &q->drain;
	struct peer_piece *piece;

	if (!peer_queue_is_draining(q))
		return false;
	piece = &b->pieces[b->at];
	*p = (piece->entry ? entry_payload(piece->entry) : b->bytes.data + b->at_byte) + b->at_off;
	*n = piece->len - b->at_off;
	return true;
}

static void take_bytes(struct peer_queue *q, size_t n)
{
	struct peer_batch *b = &q->drain;
	struct peer_piece *piece = &b->pieces[b->at];
	uint64_t taken = atomic_load_explicit(&q->taken_bytes, memory_order_relaxed);

	AN(b->at < b->n && n <= piece->len - b->at_off);
	atomic_store_explicit(&q->taken_bytes, taken + n, memory_order_relaxed);
	b->at_off += n;
	if (b->at_off < piece->len)
		return;
	if (!piece->entry)
		b->at_byte += piece->len;
	entry_unref(piece->entry);
	b->at_off = 0;
	if (++b->at == b->n)
		batch_clear(b);
}

/* Small pieces are combined into full TLS records, and large ones are encrypted without a copy. */
int peer_queue_encrypt(struct peer_queue *q, struct tls *tls, uint8_t *stage, struct buf *out,
		       struct err *e)
{
	size_t start = out->len, staged = 0, n, k;
	const uint8_t *p;
	int rv = 0;

	while (!rv && out->len - start < PEER_BURST_BYTES && peek_bytes(q, &p, &n)) {
		if (!tls) {
			k = n < PEER_BURST_BYTES ? n : PEER_BURST_BYTES;
			buf_put(out, p, k);
		} else if (staged == 0 && n >= TLS_RECORD_MAX) {
			k = n < PEER_BURST_BYTES ? n - n % TLS_RECORD_MAX : PEER_BURST_BYTES;
			rv = tls_write(tls, p, k, out, e);
		} else {
			k = TLS_RECORD_MAX - staged;
			k = n < k ? n : k;
			memcpy(stage + staged, p, k);
			staged += k;
			if (staged == TLS_RECORD_MAX) {
				rv = tls_write(tls, stage, staged, out, e);
				staged = 0;
			}
		}
		take_bytes(q, k);
	}
	if (!rv && staged)
		rv = tls_write(tls, stage, staged, out, e);
	return rv;
}

void peer_queue_clear(struct peer_queue *q)
{
	batch_clear(&q->fill);
	batch_clear(&q->drain);
	atomic_store(&q->taken_bytes, q->put_bytes);
}

void peer_queue_release(struct peer_queue *q)
{
	peer_queue_clear(q);
	buf_release(&q->fill.bytes);
	buf_release(&q->drain.bytes);
	free(q->fill.pieces);
	free(q->drain.pieces);
	memset(q, 0, sizeof *q);
}
