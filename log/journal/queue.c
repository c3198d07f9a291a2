/* Selects the queued journal requests that form the next commit batch. Requests are normally
 * taken in FIFO order. When the ring of files is full, those that help to free a file go first. */
#include "log/journal/journal_impl.h"

#include <stdlib.h>

#define BATCH_BYTES_MAX (8u << 20)

/* Counts the records of a request other than its entries. */
static unsigned count_control_records(const struct journal_req *r)
{
	return r->has_vote + (r->truncate_from != 0) + r->has_checkpoint +
	       (r->install_generation != 0);
}

uint64_t jqueue_bytes(struct journal_req *r)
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

void jqueue_discard_entries(struct journal *j, uint32_t shard)
{
	struct journal_req *r;
	unsigned i;

	for (r = j->q_head; r; r = jreq_priv(r)->next) {
		struct jreq_priv *rp = jreq_priv(r);

		if (r->shard != shard)
			continue;
		for (i = 0; i < r->n_entries; i++)
			entry_unref(rp->entries[i]);
		free(rp->entries);
		rp->entries = NULL;
		r->n_entries = 0;
		r->truncate_from = 0;
		j->q_bytes -= rp->bytes;
		rp->bytes = jqueue_bytes(r);
		j->q_bytes += rp->bytes;
	}
}

static uint64_t max_batch_bytes(const struct journal *j)
{
	uint64_t half = (j->cfg.file_size - JF_HEADER) / 2;

	return half < BATCH_BYTES_MAX ? half : BATCH_BYTES_MAX;
}

uint64_t jqueue_batch_bytes(const struct journal *j)
{
	uint64_t first = jreq_priv(j->q_head)->bytes, max = max_batch_bytes(j);
	uint64_t n = j->q_bytes < max ? j->q_bytes : max;

	return n > first ? n : first;
}

struct batch_builder {
	struct journal_req **tail;
	unsigned *records, *n_control;
	uint64_t bytes;
};

static struct batch_builder begin_batch(struct journal *j, unsigned *records, unsigned *n_control)
{
	*records = *n_control = 0;
	j->w_head = NULL;
	return (struct batch_builder){ &j->w_head, records, n_control, 0 };
}

/* Moves the request at *pp from the queue to the batch. */
static void move_to_batch(struct journal *j, struct batch_builder *t, struct journal_req **pp)
{
	struct journal_req *r = *pp;
	struct jreq_priv *rp = jreq_priv(r);

	*pp = rp->next;
	if (j->q_tail == &rp->next)
		j->q_tail = pp;
	rp->next = NULL;
	*t->tail = r;
	t->tail = &rp->next;
	t->bytes += rp->bytes;
	*t->records += r->n_entries + count_control_records(r);
	*t->n_control += count_control_records(r);
}

uint64_t jqueue_take(struct journal *j, uint64_t space, unsigned *records, unsigned *n_control)
{
	struct batch_builder t = begin_batch(j, records, n_control);
	uint64_t max = max_batch_bytes(j);

	if (space < max)
		max = space;

	while (j->q_head) {
		const struct journal_req *r = j->q_head;
		unsigned n = r->n_entries + count_control_records(r);

		if (j->w_head &&
		    (t.bytes + jreq_priv(j->q_head)->bytes > max || *records + n > JB_RECORDS_MAX))
			break;
		move_to_batch(j, &t, &j->q_head);
	}
	return t.bytes;
}

/* Returns true if the oldest file holds entries above the shard's checkpoint index. */
static bool shard_pins_file(const struct journal *j, uint32_t oldest, uint32_t shard)
{
	return oldest != JOURNAL_NO_FILE &&
	       j->files[oldest].last_index[shard] > j->shards[shard].s.checkpoint_index;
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
static uint64_t usable_reserve(const struct journal *j, uint32_t oldest,
			       const struct journal_req *r, bool entries)
{
	uint64_t space, reserved;

	if (j->cur == JOURNAL_NO_FILE)
		return 0;
	space = j->cfg.file_size - j->cur_off;
	if (entries)
		reserved = j->cfg.file_size / 16 * 3;
	else if (r->has_checkpoint || r->install_generation || r->truncate_from)
		reserved = shard_pins_file(j, oldest, r->shard) ? 0 : j->cfg.file_size / 16;
	else
		reserved = shard_pins_file(j, oldest, r->shard) ? j->cfg.file_size / 16 :
								  j->cfg.file_size / 8;
	return space > reserved ? space - reserved : 0;
}

bool jqueue_fits_reserve(const struct journal *j, const struct journal_req *r)
{
	uint64_t bytes = JB_HEADER + 2 * JB_ROW + count_control_records(r) * 64;
	uint32_t oldest = jring_oldest(j);
	struct journal_req *q;
	unsigned i;

	if (!shard_pins_file(j, oldest, r->shard))
		return false;
	for (i = 0; i < r->n_entries; i++)
		bytes += r->entries[i]->rec_len;
	for (q = j->q_head; q; q = jreq_priv(q)->next)
		if (q->shard == r->shard)
			bytes += jreq_priv(q)->bytes;
	return bytes <= usable_reserve(j, oldest, r, true);
}

bool jqueue_has_pinning_shard(const struct journal *j)
{
	uint32_t oldest = jring_oldest(j);
	struct journal_req *r;

	for (r = j->q_head; r; r = jreq_priv(r)->next)
		if (r->n_entries && shard_pins_file(j, oldest, r->shard))
			return true;
	return false;
}

uint64_t jqueue_take_priority(struct journal *j, unsigned *records, unsigned *n_control)
{
	struct batch_builder t = begin_batch(j, records, n_control);
	struct journal_req **pp = &j->q_head;
	/* Bitmap of shards with a skipped request. */
	uint64_t blocked[SHARDS_MAX / 64] = { 0 };
	uint32_t oldest = jring_oldest(j);
	unsigned rows = 2;

	while (*pp) {
		const struct journal_req *r = *pp;
		uint64_t bit = 1ull << (r->shard & 63);
		bool barrier = jqueue_is_barrier(jreq_priv(*pp)->entries, r->n_entries);
		bool entries = r->n_entries && (!barrier || r->truncate_from);
		bool must_wait = (entries && !shard_pins_file(j, oldest, r->shard)) ||
				 ((r->n_entries || r->truncate_from) &&
				  blocked[r->shard / 64] & bit);

		/* Assume the worst case of one summary row per request. */
		if (must_wait ||
		    *records + r->n_entries + count_control_records(r) > JB_RECORDS_MAX ||
		    JB_HEADER + t.bytes + jreq_priv(*pp)->bytes + rows * JB_ROW >
			    usable_reserve(j, oldest, r, entries)) {
			blocked[r->shard / 64] |= bit;
			pp = &jreq_priv(*pp)->next;
		} else {
			move_to_batch(j, &t, pp);
			rows++;
		}
	}
	return t.bytes;
}
