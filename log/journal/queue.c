/* Selects the queued journal requests that form the next commit batch. Requests are normally
 * taken in FIFO order. When the ring of files is full, those that help to free a file go first. */
#include "base/alloc.h"
#include "log/journal/format.h"
#include "log/journal/queue.h"

#include <stdlib.h>
#include <string.h>

#define BATCH_BYTES_MAX (8u << 20)

/* Counts the records of a request other than its entries. */
static unsigned count_control_records(const struct journal_req *r)
{
	return r->has_vote + (r->truncate_from != 0) + r->has_checkpoint +
	       (r->install_generation != 0);
}

/* Returns an upper bound on the size of a request's records. */
static uint64_t jqueue_bytes(struct journal_req *r)
{
	uint64_t n = count_control_records(r) * 64;
	unsigned i;

	for (i = 0; i < r->n_entries; i++)
		n += jreq_priv(r)->entries[i]->rec_len;
	return n;
}

/* A barrier is the no-op entry of a new leader. It consists of only its type byte. */
bool jqueue_is_barrier(struct entry *const *entries, unsigned n)
{
	return n == 1 && entries[0]->len == 1;
}

void jqueue_push(struct jqueue *queue, struct journal_req *r)
{
	struct jreq_priv *rp = jreq_priv(r);
	unsigned i;

	memset(r->priv, 0, sizeof r->priv);
	if (r->n_entries) {
		rp->entries = xmalloc(r->n_entries * sizeof *rp->entries);
		for (i = 0; i < r->n_entries; i++)
			rp->entries[i] = entry_ref(r->entries[i]);
	}
	rp->bytes = jqueue_bytes(r);
	*queue->tail = r;
	queue->tail = &rp->next;
	queue->bytes += rp->bytes;
}

void jreq_release(struct journal_req *r)
{
	struct jreq_priv *rp = jreq_priv(r);

	for (unsigned i = 0; i < r->n_entries; i++)
		entry_unref(rp->entries[i]);
	free(rp->entries);
	rp->entries = NULL;
}

void jqueue_discard_entries(struct jqueue *queue, uint32_t shard)
{
	struct journal_req *r;

	for (r = queue->head; r; r = jreq_priv(r)->next) {
		struct jreq_priv *rp = jreq_priv(r);

		if (r->shard != shard)
			continue;
		jreq_release(r);
		r->n_entries = 0;
		r->truncate_from = 0;
		queue->bytes -= rp->bytes;
		rp->bytes = jqueue_bytes(r);
		queue->bytes += rp->bytes;
	}
}

static uint64_t max_batch_bytes(const struct jring *ring)
{
	uint64_t half = (ring->cfg.file_size - JF_HEADER) / 2;

	return half < BATCH_BYTES_MAX ? half : BATCH_BYTES_MAX;
}

uint64_t jqueue_batch_bytes(const struct jqueue *queue)
{
	uint64_t first = jreq_priv(queue->head)->bytes, max = max_batch_bytes(queue->ring);
	uint64_t n = queue->bytes < max ? queue->bytes : max;

	return n > first ? n : first;
}

/* Moves the request at *pp from the queue to the batch. */
static void move_to_batch(struct jqueue *queue, struct jbatch *batch, struct journal_req **pp)
{
	struct journal_req *r = *pp;
	struct jreq_priv *rp = jreq_priv(r);

	*pp = rp->next;
	if (queue->tail == &rp->next)
		queue->tail = pp;
	rp->next = NULL;
	if (batch->last)
		jreq_priv(batch->last)->next = r;
	else
		batch->head = r;
	batch->last = r;
	queue->bytes -= rp->bytes;
	batch->bytes += rp->bytes;
	batch->records += r->n_entries + count_control_records(r);
	batch->n_control += count_control_records(r);
}

struct jbatch jqueue_take(struct jqueue *queue, uint64_t space)
{
	struct jbatch batch = { 0 };
	uint64_t max = max_batch_bytes(queue->ring);

	if (space < max)
		max = space;

	while (queue->head) {
		const struct journal_req *r = queue->head;
		unsigned n = r->n_entries + count_control_records(r);

		if (batch.head && (batch.bytes + jreq_priv(queue->head)->bytes > max ||
				   batch.records + n > JB_RECORDS_MAX))
			break;
		move_to_batch(queue, &batch, &queue->head);
	}
	return batch;
}

/* Returns true if the oldest file holds entries above the shard's checkpoint index. */
static bool shard_pins_file(const struct jring *ring, uint32_t oldest, uint32_t shard)
{
	return oldest != JOURNAL_NO_FILE &&
	       ring->files[oldest].last_index[shard] > ring->shards[shard].s.checkpoint_index;
}

/* Returns how many bytes of a full ring's last file a request may use. Other shards can write
 * any number of control records while one shard pins the oldest file, so each kind of request
 * must leave part of the file for more urgent ones:
 *
 *                                    pinning shard   other shards
 *   entries                          3/16            not written
 *   vote, barrier                    1/16            2/16
 *   checkpoint, truncation, install  0               1/16
 *
 * The pinning shard's votes take priority because a replica with an unwritten vote cannot
 * respond to the leader, and so would never receive the snapshot that frees the file. */
static uint64_t usable_reserve(const struct jring *ring, uint32_t oldest,
			       const struct journal_req *r, bool entries)
{
	uint64_t space, reserved;

	if (ring->cur == JOURNAL_NO_FILE)
		return 0;
	space = ring->cfg.file_size - ring->cur_off;
	if (entries)
		reserved = ring->cfg.file_size / 16 * 3;
	else if (r->has_checkpoint || r->install_generation || r->truncate_from)
		reserved = shard_pins_file(ring, oldest, r->shard) ? 0 : ring->cfg.file_size / 16;
	else
		reserved = shard_pins_file(ring, oldest, r->shard) ? ring->cfg.file_size / 16 :
								     ring->cfg.file_size / 8;
	return space > reserved ? space - reserved : 0;
}

bool jqueue_fits_reserve(const struct jqueue *queue, const struct journal_req *r)
{
	uint64_t bytes = JB_HEADER + 2 * JB_ROW + count_control_records(r) * 64;
	uint32_t oldest = jring_oldest(queue->ring);
	struct journal_req *q;
	unsigned i;

	if (!shard_pins_file(queue->ring, oldest, r->shard))
		return false;
	for (i = 0; i < r->n_entries; i++)
		bytes += r->entries[i]->rec_len;
	for (q = queue->head; q; q = jreq_priv(q)->next)
		if (q->shard == r->shard)
			bytes += jreq_priv(q)->bytes;
	return bytes <= usable_reserve(queue->ring, oldest, r, true);
}

bool jqueue_has_pinning_shard(const struct jqueue *queue)
{
	uint32_t oldest = jring_oldest(queue->ring);
	struct journal_req *r;

	for (r = queue->head; r; r = jreq_priv(r)->next)
		if (r->n_entries && shard_pins_file(queue->ring, oldest, r->shard))
			return true;
	return false;
}

struct jbatch jqueue_take_priority(struct jqueue *queue)
{
	struct jbatch batch = { 0 };
	struct journal_req **pp = &queue->head;
	/* Bitmap of shards with a skipped request. */
	uint64_t blocked[SHARDS_MAX / 64] = { 0 };
	uint32_t oldest = jring_oldest(queue->ring);
	unsigned rows = 2;

	while (*pp) {
		const struct journal_req *r = *pp;
		uint64_t bit = 1ull << (r->shard & 63);
		bool barrier = jqueue_is_barrier(jreq_priv(*pp)->entries, r->n_entries);
		bool entries = r->n_entries && (!barrier || r->truncate_from);
		bool must_wait = (entries && !shard_pins_file(queue->ring, oldest, r->shard)) ||
				 ((r->n_entries || r->truncate_from) &&
				  blocked[r->shard / 64] & bit);

		/* Assume the worst case of one summary row per request. */
		if (must_wait ||
		    batch.records + r->n_entries + count_control_records(r) > JB_RECORDS_MAX ||
		    JB_HEADER + batch.bytes + jreq_priv(*pp)->bytes + rows * JB_ROW >
			    usable_reserve(queue->ring, oldest, r, entries)) {
			blocked[r->shard / 64] |= bit;
			pp = &jreq_priv(*pp)->next;
		} else {
			move_to_batch(queue, &batch, pp);
			rows++;
		}
	}
	return batch;
}
