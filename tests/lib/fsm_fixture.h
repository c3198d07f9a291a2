/* Runs one shard's state machine on the real store and a simulated disk, without Raft. Tests queue
 * commands with batch_add() and apply them as one log entry with apply_batch(), or use apply_one().
 * The fixture keeps every entry, so that restart() can replay the log after a crash. */
#ifndef QUIPU_TESTS_LIB_FSM_FIXTURE_H
#define QUIPU_TESTS_LIB_FSM_FIXTURE_H

#include "base/alloc.h"
#include "base/bytes.h"
#include "base/cursor.h"
#include "base/server/logf.h"
#include "consensus/cluster/feature.h"
#include "consensus/fsm/fsm.h"
#include "consensus/raft/raft_group.h"
#include "services/account/quota.h"
#include "tests/lib/disk_sim.h"
#include "tests/lib/fsm_driver.h"
#include "tests/lib/kv_lossy.h"
#include "tests/lib/kv_mem.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#ifdef FSM_FIXTURE_NO_CMOCKA /* for fuzz targets: a failed assertion aborts */
#include "base/assert.h"
#define LOSSY_OPERATIONS 0
#define assert_true(x) AN(x)
#define assert_false(x) AZ(x)
#define assert_int_equal(a, b) AN((uint64_t)(a) == (uint64_t)(b))
#define fail_msg(...) WRONG("" #__VA_ARGS__)
#else
#include <cmocka.h>
#define LOSSY_OPERATIONS 200 /* operations per test that are also run with lost rows */
#endif

enum { ALICE = 11, BOB = 22, UNKNOWN_ACCOUNT = 99, ENTRIES_MAX = 512 };

static struct fsm_fixture {
	struct sim sim;
	struct disk_sim *ds;
	struct store_config cfg;
	struct kv_ops kv;
	struct fsm m;
	struct entry *entry[ENTRIES_MAX]; /* indexed by log index, which starts at 1 */
	uint64_t last, time_ms;
	uint64_t expiry_lag_ms; /* time_ms minus the expiry time of the next batch */
	struct quota_config quota;
	struct buf batch; /* the encoded commands of the next batch */
	unsigned n_batch;
	int operations;	 /* batches and queries so far */
	bool repeated;	 /* the next batches repeat one that has already run with lost rows */
	bool checkpoint; /* a checkpoint is in progress */
} *fx;

static struct record recs[FSM_RECORDS_MAX];
static struct result results[BATCH_COMMANDS_MAX];
static struct buf reply;

/* ---- Shard ---------------------------------------------------------------------------------- */

static inline void run_until_idle(void)
{
	int owner;

	while (sim_step(&fx->sim, &owner))
		;
}

static inline void open_shard(void)
{
	struct err e;

	assert_int_equal(
		store_open(&fx->m.store, disk_sim_start(fx->ds), &fx->kv, NULL, &fx->cfg, &e), 0);
	fx->m.shard = fx->cfg.shard;
	fx->m.recs = recs;
	fsm_driver_init(&fx->m);
	fx->m.result_data = &reply;
}

static inline void discard_log_line(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

static inline struct fsm_fixture *fsm_fixture_new(uint32_t shard)
{
#ifdef FSM_FIXTURE_NO_CMOCKA
	log_set_sink(discard_log_line, NULL);
#endif
	fx = xcalloc(1, sizeof *fx);
	sim_init(&fx->sim, 1);
	fx->ds = disk_sim_new(&fx->sim, 0, 1, &disk_sim_fast);
	fx->cfg = (struct store_config){ .shard = shard,
					 .segment_bytes = 64u << 10,
					 .dirty_max_bytes = 64u << 20,
					 .cache.log = 16u << 10,
					 .cache.rows = 256 };
	fx->kv = kv_mem;
	fx->time_ms = 1000;
	open_shard();
	return fx;
}

static inline void fsm_fixture_free(struct fsm_fixture *x)
{
	fx = x;
	run_until_idle();
	disk_sim_kill(fx->ds);
	store_close(fx->m.store);
	run_until_idle();
	disk_sim_free(fx->ds);
	sim_release(&fx->sim);
	while (fx->last)
		entry_unref(fx->entry[fx->last--]);
	buf_release(&fx->batch);
	free(fx);
	fx = NULL;
}

static inline int setup(void **state)
{
	(void)state;
	fsm_fixture_new(7);
	return 0;
}

static inline int teardown(void **state)
{
	(void)state;
	fsm_fixture_free(fx);
	return 0;
}

static inline void batch_add_bytes(const void *p, size_t n)
{
	memset(buf_extend(&fx->batch, 16), (int)(fx->n_batch + 1), 16); /* nonce */
	buf_lv(&fx->batch, p, n);
	fx->n_batch++;
}

/* Appends a command to the next batch. */
static inline void batch_add(const struct cmd *c)
{
	struct buf b = BUF_INIT;

	cmd_encode(&b, c);
	batch_add_bytes(b.data, b.len);
	buf_release(&b);
}

static inline void checkpoint(void);

/* Fault injection: each batch or query first runs in child processes, each of which loses one of
 * the rows that it reads (tests/lib/kv_lossy.h). Returns true in the child, whose row cache is
 * empty. */
static inline bool fork_with_lost_rows(void)
{
	if (fx->repeated || fx->operations++ >= LOSSY_OPERATIONS ||
	    store_check(fx->m.store, NULL) || !kv_lossy_fork())
		return false;
	run_until_idle();
	checkpoint();
	disk_sim_kill(fx->ds);
	store_close(fx->m.store);
	run_until_idle();
	fx->cfg.cache.rows = UINT32_MAX;
	open_shard();
	fx->kv.get = kv_lossy_get;
	return true;
}

static inline int apply_bytes(const struct buf *b, unsigned *n, struct err *e)
{
	struct entry *x = entry_new(fx->cfg.shard, (uint32_t)b->len);

	memcpy(entry_payload(x), b->data, b->len);
	x->term = 1;
	x->index = ++fx->last;
	assert_true(fx->last < ENTRIES_MAX);
	fx->entry[fx->last] = x;
	if (fork_with_lost_rows()) {
		fsm_driver_apply(&fx->m, x, results, n, e);
		_exit(0);
	}
	return fsm_driver_apply(&fx->m, x, results, n, e);
}

/* Applies the queued commands as one entry, and stores their results in results[]. */
static inline void apply_batch(void)
{
	struct buf b = BUF_INIT;
	struct err e = { 0 };
	unsigned n;

	batch_header_encode(&b,
			    &(struct batch_header){ .time_ms = fx->time_ms,
						    .expiry_ms = fx->time_ms - fx->expiry_lag_ms,
						    .lamport_ceiling = fx->time_ms * LAMPORT_PER_MS,
						    .settings = quota_to_settings(fx->quota),
						    .level = FEATURE_MAX,
						    .count = fx->n_batch });
	buf_put(&b, fx->batch.data, fx->batch.len);
	if (apply_bytes(&b, &n, &e))
		fail_msg("%s", e.msg);
	assert_int_equal(n, fx->n_batch);
	buf_clear(&fx->batch);
	fx->n_batch = 0;
	buf_release(&b);
}

static inline struct result apply_one(struct cmd c)
{
	unsigned position = fx->n_batch;

	batch_add(&c);
	apply_batch();
	return results[position];
}

/* Validates and runs an operation, as a leader does. */
static inline struct result run_operation(struct cmd c)
{
	struct result r = { .status = ST_BAD_REQUEST };

	if (!c.op || !c.op->is_query)
		return fsm_driver_validate(&c, NULL) ? apply_one(c) : r;
	if (fork_with_lost_rows()) {
		fsm_driver_read(&fx->m, c);
		_exit(0);
	}
	r = fsm_driver_read(&fx->m, c);
	assert_true(r.status >= 0);
	return r;
}

static inline void queue_cmd(struct cmd c)
{
	batch_add(&c);
}

/* These run operation `name` and yield its response. They take a request, or its initializers. */
#define RUN_REQUEST(name, req) RESPONSE_OF(name, run_operation(encode_call(name(req, NULL))))
#define RUN(name, ...) RESPONSE_OF(name, run_operation(OP_CMD(name, __VA_ARGS__)))

static inline uint64_t n_records(void)
{
	return store_meta(fx->m.store)->next_offset;
}

static inline uint64_t shard_clock(void)
{
	return store_meta(fx->m.store)->clock;
}

/* ---- Commands ------------------------------------------------------------------------------- */

static inline struct cmd cursor_to(uint64_t account, uint32_t device, uint64_t n)
{
	return OP_CMD(inbox_acknowledge, account, device, n);
}

/* A message from ALICE's device 1 to BOB, which must follow her message number `after` (0 for
 * none). The message ID is derived from `seq`. */
static inline struct cmd send_after(uint64_t seq, uint64_t after)
{
	struct cmd c = { .type = CMD_SEND };

	c.send = (struct cmd_send){ .to = BOB,
				    .from = ALICE,
				    .device = 1,
				    .cls = 1,
				    .seq = seq,
				    .after = after,
				    .ttl = 60,
				    .body = (const uint8_t *)"body",
				    .body_len = 4 };
	memset(c.send.mid, 0x40, 16);
	put_u64(c.send.mid, seq);
	return c;
}

static inline struct cmd send_seq(uint64_t seq)
{
	return send_after(seq, seq - 1);
}

/* Part 1 of a send: the copy that goes to the sender's own inbox, for her other devices. */
static inline struct cmd own_copy(uint64_t seq, uint64_t origin_lamport)
{
	struct cmd c = send_after(seq, 0);

	c.send.part = 1;
	c.send.to = ALICE;
	c.send.origin_shard = 3;
	c.send.origin_offset = 500;
	c.send.origin_lamport = origin_lamport;
	return c;
}

/* Creates ALICE and BOB with one device each. */
static inline void add_users(void)
{
	assert_int_equal(RUN(account_add, ALICE).status, ST_OK);
	assert_int_equal(RUN(device_add, ALICE).status, ST_OK);
	assert_int_equal(RUN(account_add, BOB).status, ST_OK);
	assert_int_equal(RUN(device_add, BOB).status, ST_OK);
}

static inline struct account_get_response query_account(uint64_t account, uint32_t device)
{
	return RUN(account_get, account, .device = device);
}

static inline bool copy_record(void *arg, const struct record *r)
{
	*(struct record *)arg = *r; /* the payload pointers become invalid, but are not used */
	return false;
}

static inline struct record record_at(uint64_t offset)
{
	struct record r = { 0 };
	struct err e;

	assert_int_equal(store_read(fx->m.store, offset, 1, copy_record, &r, &e), 0);
	assert_int_equal(r.offset, offset);
	return r;
}

static inline void assert_same_ack(const struct result *retry, const struct result *first)
{
	assert_int_equal(retry->status, ST_OK);
	assert_true(retry->send.dup);
	assert_int_equal(retry->send.offset, first->send.offset);
	assert_int_equal(retry->send.lamport, first->send.lamport);
	assert_int_equal(retry->send.stamp, first->send.stamp);
	assert_int_equal(retry->send.time_ms, first->send.time_ms);
	assert_int_equal(retry->send.n, first->send.n);
}

static inline void on_checkpoint(void *arg, int status, uint64_t index, uint64_t term,
				 const struct err *e)
{
	(void)arg;
	(void)index;
	(void)term;
	(void)e;
	assert_int_equal(status, 0);
	fx->checkpoint = false;
}

static inline void checkpoint(void)
{
	fx->checkpoint = true;
	assert_int_equal(store_checkpoint(fx->m.store, on_checkpoint, NULL), 0);
	run_until_idle();
	assert_false(fx->checkpoint);
}

/* Simulates a process kill or a power loss, reopens the store and replays the lost entries. */
static inline void restart(bool power_loss)
{
	uint64_t i;
	unsigned n;

	if (power_loss)
		disk_sim_crash(fx->ds);
	else
		disk_sim_kill(fx->ds);
	store_close(fx->m.store);
	run_until_idle();
	open_shard();
	for (i = store_meta(fx->m.store)->applied_index + 1; i <= fx->last; i++) {
		struct err e = { 0 };

		if (fsm_driver_apply(&fx->m, fx->entry[i], results, &n, &e))
			fail_msg("%s", e.msg);
	}
}

#define T(name) cmocka_unit_test_setup_teardown(test_##name, setup, teardown)

#endif
