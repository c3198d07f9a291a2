/* Fixture for fuzz targets that compare two replicas of a shard. Each is a state machine with a
 * store on a simulated disk. Replica 1 has minimal caches and small segments, so it reads from
 * disk the data that replica 0 finds in memory. */
#ifndef QUIPU_TESTS_FUZZ_REPLICA_H
#define QUIPU_TESTS_FUZZ_REPLICA_H

#include "base/assert.h"
#include "consensus/fsm/fsm.h"
#include "tests/lib/disk_sim.h"
#include "tests/lib/fsm_driver.h"
#include "tests/lib/kv_mem.h"

struct replica {
	struct sim sim;
	struct disk_sim *disk;
	struct store_config cfg;
	struct fsm m;
	bool checkpoint; /* a checkpoint is in progress */
};

/* Output of the entry that was applied last, shared by both replicas. */
static struct record recs[FSM_RECORDS_MAX];
static struct result results[BATCH_COMMANDS_MAX];
static struct buf reply;

static inline void no_log(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

static inline void run_until_idle(struct replica *r)
{
	int owner;

	while (sim_step(&r->sim, &owner))
		;
}

static inline void replica_start(struct replica *r)
{
	struct err e;

	AZ(store_open(&r->m.store, disk_sim_start(r->disk), &kv_mem, NULL, &r->cfg, &e));
	r->m.shard = r->cfg.shard;
	r->m.recs = recs;
	fsm_driver_init(&r->m);
	r->m.result_data = &reply;
	r->checkpoint = false;
}

/* Opens replica 0 or 1. */
static inline void replica_open(struct replica *r, unsigned replica_index)
{
	sim_init(&r->sim, replica_index);
	r->disk = disk_sim_new(&r->sim, 1, replica_index, &disk_sim_fast);
	r->cfg = (struct store_config){ .shard = 7,
					.segment_bytes = replica_index ? 4096 : 1 << 20,
					.dirty_max_bytes = 1 << 20,
					.cache.log = replica_index ? 1 : 1 << 16,
					.cache.rows = replica_index ? 1 : 1 << 16 };
	replica_start(r);
}

static inline void replica_close(struct replica *r)
{
	run_until_idle(r);
	disk_sim_kill(r->disk);
	store_close(r->m.store);
	run_until_idle(r);
	disk_sim_free(r->disk);
	sim_release(&r->sim);
}

/* Simulates a power failure or a kill, then replays the log `entry` from the last checkpoint up
 * to index `last`. */
static inline void replica_crash(struct replica *r, bool power, struct entry *const *entry,
				 uint64_t last)
{
	struct err e;
	uint64_t i;
	unsigned n;

	if (power)
		disk_sim_crash(r->disk);
	else
		disk_sim_kill(r->disk);
	store_close(r->m.store);
	run_until_idle(r);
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

/* Starts a checkpoint unless the log is empty or one is in progress, and optionally waits. */
static inline void replica_checkpoint(struct replica *r, uint64_t last, bool wait)
{
	if (last && !r->checkpoint && store_checkpoint(r->m.store, on_checkpoint, r) == 0)
		r->checkpoint = true;
	if (wait) {
		run_until_idle(r);
		AZ(r->checkpoint);
	}
}

#endif
