/* Fixture for the journal tests: a journal on a simulated disk, and a model of each shard's
 * expected state. The model's durable_* fields advance when a request's callback runs. */
#ifndef QUIPU_TESTS_UNIT_LOG_JOURNAL_FIXTURE_H
#define QUIPU_TESTS_UNIT_LOG_JOURNAL_FIXTURE_H

#include "base/alloc.h"
#include "base/bytes.h"
#include "log/journal/format.h"
#include "log/journal/parts.h"
#include "tests/lib/disk_sim.h"

#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define SHARDS 5
#define MAX_INDEX 4000

/* The expected state of one shard. Each entry has a tag, from which its payload is derived. */
struct shard_model {
	uint64_t term_of[MAX_INDEX + 1], tag_of[MAX_INDEX + 1];
	uint64_t last, durable_last; /* last index submitted, and last index acknowledged */
	uint64_t term, vote, durable_term, durable_vote;
	uint64_t checkpoint, durable_checkpoint;
	bool truncating; /* a truncation is in flight */
};

struct fixture {
	struct sim sim;
	struct disk_sim *ds;
	struct disk *disk;
	struct journal *j;
	struct journal_config cfg;
	struct shard_model shard[SHARDS];
	struct rand rand;
	struct req *pending[16]; /* requests in flight */
	unsigned in_flight;
	bool crashed; /* the disk has failed or lost power, so callbacks no longer count */
	bool eager_checkpoints; /* checkpoint often, and at the last durable index */
	uint64_t acked;
};

struct req {
	struct journal_req r; /* must be first */
	struct fixture *fx;
	uint64_t last, term, vote, checkpoint;
};

static inline void on_fatal(void *arg, const struct err *e)
{
	struct fixture *fx = arg;

	(void)e;
	fx->crashed = true;
}

static inline int reopen(struct fixture *fx, struct err *e)
{
	fx->disk = disk_sim_start(fx->ds);
	return journal_open(&fx->j, fx->disk, &fx->sim.clock, &fx->cfg, on_fatal, fx, e);
}

/* Opens a journal of at most `files` files on a new simulated disk. */
static inline void fixture_init_sized(struct fixture *fx, uint64_t seed, uint64_t file_size,
				      unsigned files, uint64_t queue_bytes)
{
	struct err e = { 0 };
	int rv;

	memset(fx, 0, sizeof *fx);
	sim_init(&fx->sim, seed);
	rand_seeded(&fx->rand, seed * 77 + 1);
	fx->ds = disk_sim_new(&fx->sim, 0, seed, &disk_sim_fast);
	fx->cfg = (struct journal_config){ .node_id = 3,
					   .file_size = file_size,
					   .max_bytes = files * file_size,
					   .queue_bytes = queue_bytes };
	memset(fx->cfg.cluster_id, 5, 16);
	rv = reopen(fx, &e);
	if (rv)
		print_message("%s\n", e.msg);
	assert_int_equal(rv, 0);
}

static inline void fixture_init(struct fixture *fx, uint64_t seed)
{
	fixture_init_sized(fx, seed, 256u << 10, 8, 1u << 20);
}

static inline void track_request(struct fixture *fx, struct req *q)
{
	assert_true(fx->in_flight < 16);
	fx->pending[fx->in_flight++] = q;
}

/* Frees the requests in flight after a crash, since their callbacks will never run. */
static inline void free_pending_requests(struct fixture *fx)
{
	while (fx->in_flight)
		free(fx->pending[--fx->in_flight]);
}

static inline void fixture_free(struct fixture *fx)
{
	disk_sim_crash(fx->ds);
	if (fx->j)
		journal_close(fx->j);
	while (sim_step(&fx->sim, &(int){ 0 }))
		;
	free_pending_requests(fx);
	disk_sim_free(fx->ds);
	sim_release(&fx->sim);
}

static inline void fill_payload(uint8_t *p, uint32_t len, uint64_t tag)
{
	uint32_t i;

	p[0] = 1;
	put_u64(p + 1, tag);
	for (i = 9; i < len; i++)
		p[i] = (uint8_t)(tag * 31 + i);
}

static inline void on_done(struct journal_req *r)
{
	struct req *q = (struct req *)r;
	struct fixture *fx = q->fx;
	struct shard_model *m = &fx->shard[r->shard];
	unsigned i = 0;

	while (fx->pending[i] != q)
		i++;
	fx->pending[i] = fx->pending[--fx->in_flight];
	if (!fx->crashed) {
		if (r->n_entries || r->truncate_from)
			m->durable_last = q->last;
		if (r->has_vote) {
			m->durable_term = q->term;
			m->durable_vote = q->vote;
		}
		if (r->has_checkpoint)
			m->durable_checkpoint = q->checkpoint;
		if (r->truncate_from)
			m->truncating = false;
		fx->acked++;
	}
	free(q);
}

static inline void step(struct fixture *fx)
{
	uint64_t at;
	int owner;

	journal_flush(fx->j);
	at = journal_tick(fx->j, fx->sim.now_us);
	(void)at;
	sim_step(&fx->sim, &owner);
}

/* Simulates a power failure and reopens the journal. Returns the error from opening, if any. */
static inline struct err restart(struct fixture *fx)
{
	struct err e = { 0 };

	disk_sim_crash(fx->ds);
	journal_close(fx->j);
	fx->j = NULL;
	while (sim_step(&fx->sim, &(int){ 0 }))
		;
	free_pending_requests(fx);
	reopen(fx, &e);
	return e;
}

#endif
