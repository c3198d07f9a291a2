/* Tests a store whose old segments and leaf hashes are in a simulated bucket. */
#include "base/alloc.h"
#include "consensus/tier/sweep.h"
#include "log/store/files.h"
#include "log/tier/segment_object.h"
#include "tests/lib/bucket_sim.h"
#include "tests/lib/disk_fixture.h"
#include "tests/lib/kv_mem.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { RECORDS = 600, KEYS = 2, BLOCK_BYTES = 2048, FORGERIES = 10000 };
#define FIRST_MS 1700000000000

struct fixture {
	struct disk_fixture d;
	struct bucket_sim sim;
	struct bucket_sim_node connections;
	struct bucket *bucket;
	struct store *s;
	tlog_hash leaves[RECORDS];
};

static void open_store(struct fixture *fx)
{
	struct store_config cfg = { .segment_bytes = 4000, .dirty_max_bytes = 1u << 20 };

	assert_int_equal(store_open(&fx->s, fx->d.disk, &kv_mem, NULL, &cfg, &(struct err){ 0 }),
			 0);
}

static void on_checkpoint(void *arg, int status, uint64_t, uint64_t, const struct err *)
{
	assert_int_equal(status, 0);
	((struct fixture *)arg)->d.done++;
}

static void checkpoint(struct fixture *fx)
{
	fx->d.done = 0;
	assert_int_equal(store_checkpoint(fx->s, on_checkpoint, fx), 0);
	while (!fx->d.done)
		sim_step(&fx->d.sim, &(int){ 0 });
}

/* All records are in sealed, cold segments. The store's caches hold one item each. */
static int set_up(void **state)
{
	struct fixture *fx = *state = xcalloc(1, sizeof *fx);
	struct err e;

	disk_fixture_init(&fx->d);
	bucket_sim_init(&fx->sim, &fx->d.sim, 1);
	bucket_sim_connect(&fx->sim, &fx->connections, 0, NULL);
	fx->bucket = fx->connections.buckets[0];
	open_store(fx);
	for (uint64_t i = 0; i < RECORDS; i++) {
		struct record r = { .kind = RECORD_MESSAGE,
				    .time_ms = FIRST_MS + i,
				    .lamport = i + 1,
				    .key = 1 + i % KEYS,
				    .n = 1 + i / KEYS,
				    .payload = (const uint8_t *)&i,
				    .payload_len = sizeof i };

		assert_int_equal(store_append(fx->s, 1, i + 1, &r, 1, &e), 0);
		record_leaf_hash(&r, fx->leaves[i]);
	}
	assert_int_equal(store_roll(fx->s, &e), 0);
	assert_true(store_set_cold_end(fx->s, RECORDS));
	checkpoint(fx);
	return 0;
}

static int tear_down(void **state)
{
	struct fixture *fx = *state;

	store_close(fx->s);
	bucket_sim_release(&fx->sim);
	disk_fixture_free(&fx->d);
	free(fx);
	return 0;
}

/* Uploads the next object without committing it. Returns false if there is none. */
static bool upload(struct fixture *fx, struct tier_object *o)
{
	struct buf tile = BUF_INIT;
	struct compaction *compaction;
	struct tier_object old;
	struct err e;
	int rv;

	if (!store_next_upload(fx->s, UINT64_MAX, 0, o))
		return false;
	assert_true(store_begin_upload(fx->s, o, 0, 42));
	o->number = store_tier_state(fx->s).number;
	tier_object_set_name(o, 0, store_tier_state(fx->s).home);
	compaction = store_remote_compaction(fx->s, o->base, TIER_SCRATCH_DIR);
	if (o->kind == TIER_TILE) {
		store_read_tile(fx->s, o, &tile);
		rv = tier_upload(fx->bucket, o, BLOCK_BYTES, tier_read_buffer, &tile, &e);
	} else if (compaction && store_get_object(fx->s, TIER_SEGMENT, o->base, &old)) {
		rv = tier_compact_segment(fx->bucket, fx->d.disk, &old, compaction, o, &e);
	} else {
		rv = tier_upload_segment(fx->bucket, fx->d.disk, store_files(fx->s).dir, o,
					 BLOCK_BYTES, &e);
	}
	assert_int_equal(rv, 0);
	compaction_free(compaction);
	buf_release(&tile);
	return true;
}

static void tier_everything(struct fixture *fx)
{
	struct tier_object o;

	while (upload(fx, &o))
		assert_true(store_commit_upload(fx->s, &o));
	while (store_next_eviction(fx->s, &o))
		store_evict(fx->s, &o);
	checkpoint(fx);
}

static void sweep(struct fixture *fx)
{
	struct sweep s = { 0 };
	struct err e;

	assert_int_equal(sweep_prepare(&s, fx->s, &e), 0);
	assert_int_equal(sweep_run(&s, fx->bucket, &e), 0);
	assert_int_equal(sweep_report_missing(&s, fx->s), 0);
	sweep_release(&s);
}

/* Reads a record and its leaf hash, and checks them if that succeeds. */
struct probe {
	struct fixture *fx;
	uint64_t offset;
	bool redacted;
};

static bool check_record(void *arg, const struct record *r)
{
	struct probe *p = arg;
	tlog_hash leaf;

	record_leaf_hash(r, leaf);
	assert_memory_equal(leaf, p->fx->leaves[p->offset], sizeof leaf);
	p->redacted = r->flags & RECORD_REDACTED;
	return false;
}

static int read_probe(void *arg, struct err *e)
{
	struct probe *p = arg;
	struct tree_reader tree = store_tree_reader(p->fx->s);
	tlog_hash leaf;

	tree_read(&tree, 0, p->offset, leaf);
	if (tree.missing)
		return store_tree_status(p->fx->s) ? store_tree_status(p->fx->s) : ERR_NOT_FOUND;
	assert_memory_equal(leaf, p->fx->leaves[p->offset], sizeof leaf);
	return store_read(p->fx->s, p->offset, 1, check_record, p, e);
}

static int probe(struct fixture *fx, uint64_t offset, bool *redacted)
{
	struct probe p = { fx, offset, false };
	int rv = bucket_sim_read(&fx->sim, fx->s, read_probe, &p, &(struct err){ 0 });

	if (redacted)
		*redacted = p.redacted;
	return rv;
}

static void count_file(void *count, const char *, bool)
{
	++*(unsigned *)count;
}

static void test_reopened_store_reads_everything_from_the_bucket(void **state)
{
	struct fixture *fx = *state;
	struct probe p = { .fx = fx };
	unsigned files = 0;
	struct err e;

	tier_everything(fx);
	store_close(fx->s);
	open_store(fx);
	assert_int_equal(
		fx->d.disk->ops->list(fx->d.disk, "shards/0000-1/seg", count_file, &files, &e), 0);
	assert_int_equal(files, 0);
	assert_int_equal(store_tier_state(fx->s).tiles_end, 512);
	assert_int_equal(read_probe(&p, &e), ERR_UNAVAILABLE); /* as while an entry is applied */
	for (uint64_t i = 0; i < RECORDS; i++)
		assert_int_equal(probe(fx, i, NULL), 0);
}

static bool count_record(void *next, const struct record *r)
{
	assert_int_equal(r->n, (*(uint64_t *)next)++);
	return true;
}

static void ignore_load(void *, uint64_t, const struct err *error)
{
	assert_null(error);
}

static void test_read_by_key_makes_progress_with_the_smallest_caches(void **state)
{
	struct fixture *fx = *state;
	struct tier_cache *cache = tier_cache_new(
		&(struct tier_cache_config){ fx->connections.buckets, 0, ignore_load, NULL });
	uint64_t next = 1, oldest;
	struct err e;

	tier_everything(fx);
	store_set_tier_cache(fx->s, cache);
	for (unsigned attempts = 0; next <= RECORDS / KEYS; attempts++) {
		int rv = store_read_key(fx->s, 2, next, 100, SIZE_MAX, count_record, &next, &oldest,
					&e);

		assert_true((!rv || rv == ERR_AGAIN) && attempts < 2 * RECORDS);
	}
	tier_cache_free(cache);
}

static void request_redaction_of_first_record(struct fixture *fx)
{
	struct store_segment seg;

	store_segment_info(fx->s, 0, &seg);
	store_mark_dead(fx->s, 0, seg.target_generation + 1, 0, (uint8_t[]){ 1 }, 1);
	store_request_compaction(fx->s, 0, seg.end, seg.target_generation + 1);
}

static void test_compaction_replaces_an_object(void **state)
{
	struct fixture *fx = *state;
	bool redacted;
	size_t n;

	tier_everything(fx);
	n = fx->sim.n;
	request_redaction_of_first_record(fx);
	assert_false(store_deletions_done(fx->s, RECORDS));
	tier_everything(fx);
	assert_true(store_deletions_done(fx->s, RECORDS));
	assert_int_equal(fx->sim.n, n + 1);
	sweep(fx);
	assert_int_equal(fx->sim.n, n);
	assert_true(!probe(fx, 0, &redacted) && redacted);
	assert_true(!probe(fx, 1, &redacted) && !redacted);
}

static void test_sweep_keeps_only_the_upload_that_can_still_be_committed(void **state)
{
	struct fixture *fx = *state;
	struct tier_object first, second;

	assert_true(upload(fx, &first) && upload(fx, &second));
	sweep(fx);
	assert_int_equal(fx->sim.n, 1);
	assert_string_equal(fx->sim.objects[0].name, second.name);
	assert_false(store_commit_upload(fx->s, &first));
	request_redaction_of_first_record(fx);
	assert_false(store_commit_upload(fx->s, &second));
	sweep(fx);
	assert_int_equal(fx->sim.n, 0);
}

static void test_tile_outlives_its_records_until_its_hashes_expire(void **state)
{
	struct fixture *fx = *state;

	tier_everything(fx);
	store_trim(fx->s, 0, RECORDS, RECORDS);
	store_prune_leaves(fx->s, FIRST_MS + 300);
	sweep(fx);
	assert_int_equal(fx->sim.n, 1);
	assert_int_equal(probe(fx, 255, NULL), ERR_NOT_FOUND);
	assert_int_equal(probe(fx, 256, NULL), ERR_TRUNCATED); /* only the record is gone */
	store_prune_leaves(fx->s, UINT64_MAX);
	sweep(fx);
	assert_int_equal(fx->sim.n, 0);
}

static int try_sweep(struct fixture *fx, uint64_t first_sample, uint64_t *missing)
{
	struct sweep s = { .is_current = true, .first_sample = first_sample };
	struct err e;
	int rv;

	assert_int_equal(sweep_prepare(&s, fx->s, &e), 0);
	rv = sweep_run(&s, fx->bucket, &e);
	*missing += sweep_report_missing(&s, fx->s);
	sweep_release(&s);
	return rv;
}

static void test_sweep_deletes_nothing_beside_an_object_of_another_history(void **state)
{
	struct fixture *fx = *state;
	struct tier_object foreign = { .number = 1000, .bytes = 1 };
	uint64_t missing = 0;
	size_t n;

	tier_everything(fx);
	store_trim(fx->s, 0, RECORDS, RECORDS);
	tier_object_set_name(&foreign, 0, store_tier_state(fx->s).home);
	assert_int_equal(tier_upload(fx->bucket, &foreign, 1, tier_read_buffer,
				     &(struct buf){ .data = (uint8_t[]){ 1 } }, NULL),
			 0);
	n = fx->sim.n;
	assert_int_equal(try_sweep(fx, 0, &missing), ERR_EXISTS);
	assert_int_equal(fx->sim.n, n);
	assert_int_equal(fx->bucket->ops->remove(fx->bucket, foreign.name, NULL), 0);
	assert_int_equal(try_sweep(fx, 0, &missing), 0);
	assert_int_equal(fx->sim.n, 2);
}

static void test_round_of_sweeps_finds_a_truncated_object(void **state)
{
	struct fixture *fx = *state;
	uint64_t missing = 0;

	tier_everything(fx);
	fx->sim.objects[fx->sim.n / 2].content.len--;
	for (uint64_t first = 0; first < fx->sim.n; first += SWEEP_SAMPLES)
		assert_int_equal(try_sweep(fx, first, &missing), 0);
	assert_int_equal(missing, 1);
}

/* Drops, swaps, truncates or splices a part of the object, or changes a bit. */
static void forge(struct rand *r, struct buf *content, const struct buf *other)
{
	size_t at = rand_below(r, content->len), from = rand_below(r, other->len);

	switch (rand_below(r, 5)) {
	case 0:
		content->len = 0;
		break;
	case 1:
		content->len = 0;
		buf_put(content, other->data, other->len);
		break;
	case 2:
		content->len = at;
		break;
	case 3:
		content->len = at;
		buf_put(content, other->data + from, other->len - from);
		break;
	default:
		content->data[at] ^= (uint8_t)(1u << rand_below(r, 8));
	}
}

struct object_choice {
	const char *name;
	struct tier_object object;
};

static bool choose_object(void *arg, const struct tier_object *o)
{
	struct object_choice *c = arg;

	c->object = *o;
	return strcmp(o->name, c->name);
}

/* probe() fails the test if a read succeeds with a wrong result. ERR_CORRUPT would make the node
 * discard its replica. */
static void test_forged_bucket_causes_errors_and_no_wrong_answer(void **state)
{
	struct fixture *fx = *state;
	struct rand *r = &fx->sim.rand;
	unsigned rejected = 0;

	tier_everything(fx);
	for (unsigned i = 0; i < FORGERIES; i++) {
		struct bucket_sim_object *victim = &fx->sim.objects[rand_below(r, fx->sim.n)];
		struct buf intact = victim->content, forged = BUF_INIT;
		struct object_choice c = { .name = victim->name };
		int rv;

		buf_put(&forged, intact.data, intact.len);
		forge(r, &forged, &fx->sim.objects[rand_below(r, fx->sim.n)].content);
		victim->content = forged;
		assert_int_equal(store_walk_objects(fx->s, choose_object, &c, NULL), 0);
		rv = probe(fx, c.object.base + rand_below(r, c.object.end - c.object.base), NULL);
		assert_true(!rv || rv == ERR_CHECKSUM || rv == ERR_NOT_FOUND);
		rejected += rv != 0;
		victim->content = intact;
		buf_release(&forged);
	}
	assert_true(rejected > FORGERIES / 2);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(test_reopened_store_reads_everything_from_the_bucket),
		TEST(test_read_by_key_makes_progress_with_the_smallest_caches),
		TEST(test_compaction_replaces_an_object),
		TEST(test_sweep_keeps_only_the_upload_that_can_still_be_committed),
		TEST(test_tile_outlives_its_records_until_its_hashes_expire),
		TEST(test_sweep_deletes_nothing_beside_an_object_of_another_history),
		TEST(test_round_of_sweeps_finds_a_truncated_object),
		TEST(test_forged_bucket_causes_errors_and_no_wrong_answer),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
