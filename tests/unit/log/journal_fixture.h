/* A journal over the simulator's disk, and what the test knows of its shards. */
#ifndef QUIPU_TESTS_UNIT_LOG_JOURNAL_FIXTURE_H
#define QUIPU_TESTS_UNIT_LOG_JOURNAL_FIXTURE_H

#include "base/alloc.h"
#include "base/bytes.h"
#include "log/journal/journal_impl.h"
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

/* What the test knows of a shard. */
struct shard_model {
	uint64_t term_of[MAX_INDEX + 1], tag_of[MAX_INDEX + 1];
	uint64_t last, durable_last; /* submitted; called back */
	uint64_t term, vote, durable_term, durable_vote;
	uint64_t mark, durable_mark;
	bool truncating; /* a truncation is in flight */
};

struct world {
	struct sim sim;
	struct disk_sim *ds;
	struct disk *disk;
	struct journal *j;
	struct journal_config cfg;
	struct shard_model shard[SHARDS];
	struct rand rand;
	struct req *live[16]; /* in flight */
	unsigned in_flight;
	bool dead;
	bool tight; /* marks are many and near */
	uint64_t acked;
};

struct req {
	struct journal_req r; /* first */
	struct world *w;
	uint64_t last, term, vote, mark;
};

static inline void on_fatal(void *arg, const struct err *e)
{
	struct world *w = arg;

	(void)e;
	w->dead = true;
}

static inline int reopen(struct world *w, struct err *e)
{
	w->disk = disk_sim_start(w->ds);
	return journal_open(&w->j, w->disk, &w->sim.clock, &w->cfg, on_fatal, w, e);
}

static inline void world_sized(struct world *w, uint64_t seed, uint64_t file_size, unsigned files,
			       uint64_t queue_bytes)
{
	struct err e = { 0 };
	int rv;

	memset(w, 0, sizeof *w);
	sim_init(&w->sim, seed);
	rand_seeded(&w->rand, seed * 77 + 1);
	w->ds = disk_sim_new(&w->sim, 0, seed, &disk_sim_fast);
	w->cfg = (struct journal_config){ .node_id = 3,
					  .file_size = file_size,
					  .max_bytes = files * file_size,
					  .queue_bytes = queue_bytes };
	memset(w->cfg.cluster_id, 5, 16);
	rv = reopen(w, &e);
	if (rv)
		print_message("%s\n", e.msg);
	assert_int_equal(rv, 0);
}

static inline void world_init(struct world *w, uint64_t seed)
{
	world_sized(w, seed, 256u << 10, 8, 1u << 20);
}

static inline void go(struct world *w, struct req *q)
{
	assert_true(w->in_flight < 16);
	w->live[w->in_flight++] = q;
}

/* The process is gone, and with it what it waited for. */
static inline void forget_live(struct world *w)
{
	while (w->in_flight)
		free(w->live[--w->in_flight]);
}

static inline void world_free(struct world *w)
{
	disk_sim_crash(w->ds);
	if (w->j)
		journal_close(w->j);
	while (sim_step(&w->sim, &(int){ 0 }))
		;
	forget_live(w);
	disk_sim_free(w->ds);
	sim_release(&w->sim);
}

static inline void payload_of(uint8_t *p, uint32_t len, uint64_t tag)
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
	struct world *w = q->w;
	struct shard_model *m = &w->shard[r->shard];
	unsigned i = 0;

	while (w->live[i] != q)
		i++;
	w->live[i] = w->live[--w->in_flight];
	if (!w->dead) {
		if (r->n_entries || r->truncate_from)
			m->durable_last = q->last;
		if (r->has_vote) {
			m->durable_term = q->term;
			m->durable_vote = q->vote;
		}
		if (r->has_checkpoint)
			m->durable_mark = q->mark;
		if (r->truncate_from)
			m->truncating = false;
		w->acked++;
	}
	free(q);
}

static inline void step(struct world *w)
{
	uint64_t at;
	int owner;

	journal_flush(w->j);
	at = journal_tick(w->j, w->sim.now_us);
	(void)at;
	sim_step(&w->sim, &owner);
}

static inline struct err restart(struct world *w)
{
	struct err e = { 0 };

	disk_sim_crash(w->ds);
	journal_close(w->j);
	w->j = NULL;
	while (sim_step(&w->sim, &(int){ 0 }))
		;
	forget_live(w);
	reopen(w, &e);
	return e;
}

#endif
