/* Two replicas of a shard that a script compares: the state machine over the store on a
 * simulated disk.  The second one has the least memory and the smallest segments, so that
 * it reads back what the first one still knows. */
#ifndef QUIPU_TESTS_FUZZ_REPLICA_H
#define QUIPU_TESTS_FUZZ_REPLICA_H

#include "base/assert.h"
#include "consensus/shard/fsm.h"
#include "tests/lib/disk_sim.h"
#include "tests/lib/fsm_driver.h"
#include "tests/lib/kv_mem.h"

struct replica {
	struct sim sim;
	struct disk_sim *medium;
	struct store_config cfg;
	struct fsm m;
	bool checkpoint; /* one is under way */
};

/* Of the last entry that was applied, on either. */
static struct record recs[FSM_RECORDS_MAX];
static struct result results[BATCH_COMMANDS_MAX];
static struct buf reply;

static inline void no_log(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

static inline void settle(struct replica *r)
{
	int owner;

	while (sim_step(&r->sim, &owner))
		;
}

static inline void replica_start(struct replica *r)
{
	struct err e;

	AZ(store_open(&r->m.store, disk_sim_start(r->medium), &kv_mem, NULL, &r->cfg, &e));
	r->m.shard = r->cfg.shard;
	r->m.recs = recs;
	fsm_driver_init(&r->m);
	r->m.result_data = &reply;
	r->checkpoint = false;
}

/* which: 0 or 1 */
static inline void replica_open(struct replica *r, unsigned which)
{
	sim_init(&r->sim, which);
	r->medium = disk_sim_new(&r->sim, 1, which, &disk_sim_fast);
	r->cfg = (struct store_config){ .shard = 7,
					.segment_bytes = which ? 4096 : 1 << 20,
					.dirty_max_bytes = 1 << 20,
					.tail_cache_bytes = which ? 1 : 1 << 16,
					.row_cache_max = which ? 1 : 256 };
	replica_start(r);
}

static inline void replica_close(struct replica *r)
{
	settle(r);
	disk_sim_kill(r->medium);
	store_close(r->m.store);
	settle(r);
	disk_sim_free(r->medium);
	sim_release(&r->sim);
}

/* The process or the power goes; then what `entry` has behind the last checkpoint, up to
 * `last`, is applied again. */
static inline void replica_crash(struct replica *r, bool power, struct entry *const *entry,
				 uint64_t last)
{
	struct err e;
	uint64_t i;
	unsigned n;

	if (power)
		disk_sim_crash(r->medium);
	else
		disk_sim_kill(r->medium);
	store_close(r->m.store);
	settle(r);
	replica_start(r);
	i = store_meta(r->m.store)->applied_index;
	AN(i <= last);
	while (++i <= last)
		if (fsm_driver_apply(&r->m, entry[i], results, &n, &e))
			WRONG(e.msg);
}

static inline void on_checkpoint(void *arg, int status, uint64_t index, uint64_t term,
				 const struct err *e)
{
	struct replica *r = arg;

	(void)e;
	AZ(status);
	AN(index && term == 1);
	r->checkpoint = false;
}

/* There is one to make, and none under way. */
static inline void replica_checkpoint(struct replica *r, uint64_t last, bool wait)
{
	if (last && !r->checkpoint && store_checkpoint(r->m.store, on_checkpoint, r) == 0)
		r->checkpoint = true;
	if (wait) {
		settle(r);
		AZ(r->checkpoint);
	}
}

#endif
