/* The requests that wait to be written to the journal. Private to log/journal/.
 *
 * A "control record" is any record other than a Raft entry: a vote, truncation, checkpoint index
 * or snapshot install. */
#ifndef QUIPU_LOG_JOURNAL_QUEUE_H
#define QUIPU_LOG_JOURNAL_QUEUE_H

#include "log/journal/ring.h"

struct jreq_priv {
	struct journal_req *next;
	struct entry **entries; /* A private copy of the array, holding references. */
	uint64_t bytes;
};
static_assert(sizeof(struct jreq_priv) <= sizeof(((struct journal_req *)0)->priv),
	      "struct jreq_priv must fit in journal_req.priv");
static inline struct jreq_priv *jreq_priv(struct journal_req *r)
{
	return (struct jreq_priv *)(void *)r->priv;
}

struct jqueue {
	const struct jring *ring;
	struct journal_req *head, **tail;
	uint64_t bytes; /* Upper bound on the size of their records. */
};

/* The requests of one commit batch. */
struct jbatch {
	struct journal_req *head, *last; /* NULL if there are none. */
	unsigned records, n_control;
	uint64_t bytes;
};

/* Appends a request, and takes references to its entries. */
void jqueue_push(struct jqueue *queue, struct journal_req *r);

/* Releases those references. */
void jreq_release(struct journal_req *r);

/* Drops the shard's queued entries and truncations, which a snapshot install supersedes. The
 * install may need the space that they are waiting for. */
void jqueue_discard_entries(struct jqueue *queue, uint32_t shard);

/* Returns true for a lone barrier: a leader's no-op entry, which has only its type byte. */
bool jqueue_is_barrier(struct entry *const *entries, unsigned n);

/* Returns an upper bound on the record bytes of the next batch. The queue must not be empty. */
uint64_t jqueue_batch_bytes(const struct jqueue *queue);

/* Removes requests from the head of the queue, up to `space` bytes or the batch limit,
 * but always at least one. */
struct jbatch jqueue_take(struct jqueue *queue, uint64_t space);

/* Like jqueue_take(), but for a full ring: selects the requests that may use the reserved space
 * because they help to free a file.
 *
 * Votes and checkpoint records may overtake any request. The following may overtake only
 * requests of other shards: barriers, with which a new leader commits its log; truncations; and
 * entries of a shard that pins the oldest file, whose older entries may be able to commit only
 * together with them. */
struct jbatch jqueue_take_priority(struct jqueue *queue);

/* Returns true if entries are queued for a shard that pins the oldest file. */
bool jqueue_has_pinning_shard(const struct jqueue *queue);

/* Returns true if the shard of `r` pins the oldest file and its entries fit in the reserved
 * space. */
bool jqueue_fits_reserve(const struct jqueue *queue, const struct journal_req *r);

#endif
