/* Injects a disk error at each operation of a store's appends and checkpoints, on a simulated disk.
 * Every error must be reported, and completed checkpoints must survive. A full disk is recoverable
 * only if it occurs in the checkpoint's final key-value commit. */
#include "log/store/store.h"
#include "tests/lib/disk_sim.h"
#include "tests/lib/kv_mem.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

enum { BATCHES = 40, BATCH = 8 };

static struct {
	struct sim sim;
	struct disk_sim *ds;
	struct store_config cfg;
	struct store *store;
	uint64_t index;
	int done, status; /* number of finished checkpoints, and the result of the last one */
	char error[160];
} fx;

static void run_until_idle(void)
{
	int owner;

	while (sim_step(&fx.sim, &owner))
		;
}

static void open_store(void)
{
	struct err e;

	assert_int_equal(store_open(&fx.store, disk_sim_start(fx.ds), &kv_mem, NULL, &fx.cfg, &e),
			 0);
	fx.index = store_meta(fx.store)->applied_index;
}

static int setup(void **state)
{
	(void)state;
	memset(&fx, 0, sizeof fx);
	sim_init(&fx.sim, 1);
	fx.ds = disk_sim_new(&fx.sim, 0, 1, &disk_sim_fast);
	fx.cfg = (struct store_config){ .shard = 7,
					.segment_bytes = 16u << 10,
					.dirty_max_bytes = 1u << 20,
					.cache.log = 16u << 10,
					.cache.rows = 1u << 10 };
	open_store();
	return 0;
}

static void close_store(void)
{
	disk_sim_fail_at(fx.ds, 0, 0);
	disk_sim_kill(fx.ds);
	store_close(fx.store);
	run_until_idle();
}

static int teardown(void **state)
{
	(void)state;
	close_store();
	disk_sim_free(fx.ds);
	sim_release(&fx.sim);
	return 0;
}

/* Appends the next entry. Its contents depend only on its index, so it can be replayed. */
static int append(struct err *e)
{
	struct record recs[BATCH];
	uint64_t index = fx.index + 1, i;
	uint8_t key[8] = { 0 }, *row;

	memset(recs, 0, sizeof recs);
	for (i = 0; i < BATCH; i++) {
		struct record *r = &recs[i];

		r->kind = RECORD_MESSAGE;
		r->cls = 1;
		r->key = 1 + i % 3;
		r->lamport = index * BATCH + i;
		r->time_ms = 1000 + index;
		r->sender = 5;
		r->seq = index;
		r->payload = (const uint8_t *)"a message of some length";
		r->payload_len = 24;
	}
	key[0] = (uint8_t)(index % 50);
	row = row_put(fx.store, 5, key, 8, 16);
	memcpy(row, &index, 8);
	fx.index = index;
	return store_append(fx.store, 1, index, recs, BATCH, e);
}

static void append_to(uint64_t index)
{
	struct err e = { 0 };

	while (fx.index < index)
		if (append(&e))
			fail_msg("%s", e.msg);
}

static void on_done(void *arg, int status, uint64_t index, uint64_t term, const struct err *e)
{
	(void)arg;
	assert_int_equal(index, fx.index);
	assert_int_equal(term, 1);
	fx.done++;
	fx.status = status;
	if (status) {
		assert_non_null(e);
		snprintf(fx.error, sizeof fx.error, "%.*s", (int)sizeof fx.error - 1, e->msg);
	}
}

static int checkpoint(void)
{
	int before = fx.done;

	assert_int_equal(store_checkpoint(fx.store, on_done, NULL), 0);
	run_until_idle();
	assert_int_equal(fx.done, before + 1);
	return fx.status;
}

static bool count_record(void *arg, const struct record *r)
{
	uint64_t *n = arg;

	assert_int_equal(r->offset, (*n)++);
	assert_int_equal(r->payload_len, 24);
	return true;
}

/* Simulates a power failure, reopens the store and checks that it is intact up to `index`. */
static void crash_and_expect_index(uint64_t index)
{
	uint64_t n = 0;
	struct err e;

	disk_sim_fail_at(fx.ds, 0, 0);
	disk_sim_crash(fx.ds);
	store_close(fx.store);
	run_until_idle();
	open_store();
	assert_int_equal(fx.index, index);
	assert_int_equal(store_meta(fx.store)->next_offset, index * BATCH);
	assert_int_equal(store_read(fx.store, 0, UINT32_MAX, count_record, &n, &e), 0);
	assert_int_equal(n, index * BATCH);
}

static void test_io_error_at_each_checkpoint_step_is_reported(void **state)
{
	uint64_t n;

	for (n = 1;; n++) {
		append_to(BATCHES);
		assert_int_equal(checkpoint(), 0);
		append_to(2 * BATCHES);
		disk_sim_fail_at(fx.ds, n, ERR_IO);
		if (!checkpoint())
			break; /* the checkpoint needed fewer than n operations */
		assert_int_equal(fx.status, ERR_IO);
		assert_non_null(strstr(fx.error, "injected"));
		/* After a restart, the store is at the first checkpoint. */
		crash_and_expect_index(BATCHES);
		teardown(state);
		setup(state);
	}
	assert_true(n > 5); /* Merkle tree, segments, directories and the commit */
	crash_and_expect_index(2 * BATCHES);
}

static void test_full_disk_is_recoverable_only_during_commit(void **state)
{
	unsigned survived = 0;
	uint64_t n;

	for (n = 1;; n++) {
		append_to(BATCHES);
		disk_sim_fail_at(fx.ds, n, ERR_NOSPACE);
		if (!checkpoint())
			break;
		if (fx.status == ERR_NOSPACE) {
			survived++;
			/* The next checkpoint includes the changes that failed to commit. */
			append_to(BATCHES + 5);
			assert_int_equal(checkpoint(), 0);
			crash_and_expect_index(BATCHES + 5);
		} else {
			assert_int_equal(fx.status, ERR_IO);
		}
		teardown(state);
		setup(state);
	}
	assert_int_equal(survived, 1);
	crash_and_expect_index(BATCHES);
}

static void test_io_error_at_each_append_write_is_reported(void **state)
{
	uint64_t n;

	for (n = 1;; n++) {
		struct err e = { 0 };

		append_to(3);
		assert_int_equal(checkpoint(), 0);
		disk_sim_fail_at(fx.ds, n, ERR_IO);
		while (fx.index < BATCHES && !append(&e))
			;
		if (fx.index == BATCHES && !e.code)
			break;
		assert_int_equal(e.code, ERR_IO);
		assert_non_null(strstr(e.msg, "injected"));
		crash_and_expect_index(3);
		append_to(BATCHES); /* replay the entries, as the journal would */
		assert_int_equal(checkpoint(), 0);
		crash_and_expect_index(BATCHES);
		teardown(state);
		setup(state);
	}
	assert_true(n > BATCHES); /* each batch is a write, and segments were sealed */
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(test_io_error_at_each_checkpoint_step_is_reported,
						setup, teardown),
		cmocka_unit_test_setup_teardown(test_full_disk_is_recoverable_only_during_commit,
						setup, teardown),
		cmocka_unit_test_setup_teardown(test_io_error_at_each_append_write_is_reported,
						setup, teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
