/* Tests a shard's store on real files and LMDB against an in-memory model of its records. Covers
 * reads by offset and by key, rolls, checkpoints, reopening, lost indexes and corruption. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/rand.h"
#include "log/segment/frame.h"
#include "log/store/store.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>
#include <uv.h>

#include <cmocka.h>

#define KEYS 40
#define RECORDS 6000

struct fixture {
	uv_loop_t loop;
	struct disk *disk;
	struct store *store;
	struct store_config cfg;
	char dir[64];
	struct rand rand;
	/* The expected contents of the store. */
	struct record recs[RECORDS];
	uint8_t *payload[RECORDS];
	uint64_t last[KEYS + 1];
	uint64_t n, index;
	unsigned batch_size[RECORDS]; /* size of the batch that starts at each offset */
	/* The result of the last checkpoint. */
	int done;
	uint64_t durable;
	/* The progress of the current read. A key of 0 means a read by offset. */
	uint64_t key, next, got;
	bool backward;
};

static struct fixture *fx;

static void open_store(void)
{
	struct err e = { 0 };
	int rv = store_open(&fx->store, fx->disk, &kv_lmdb, NULL, &fx->cfg, &e);

	if (rv)
		print_message("%s\n", e.msg);
	assert_int_equal(rv, 0);
}

static int setup(void **state)
{
	struct err e;

	(void)state;
	fx = xcalloc(1, sizeof *fx);
	snprintf(fx->dir, sizeof fx->dir, "/tmp/quipu-store-XXXXXX");
	assert_non_null(mkdtemp(fx->dir));
	assert_int_equal(uv_loop_init(&fx->loop), 0);
	assert_int_equal(disk_uv_open(&fx->disk, &fx->loop, fx->dir, &e), 0);
	fx->cfg = (struct store_config){ .shard = 7,
					 .segment_bytes = 64u << 10,
					 .dirty_max_bytes = 1u << 20,
					 .cache.log = 64u << 10,
					 .cache.rows = 4u << 10 };
	memset(fx->cfg.cluster_id, 9, 16);
	rand_seeded(&fx->rand, 4711);
	open_store();
	return 0;
}

static int teardown(void **state)
{
	char cmd[96];
	unsigned i;

	(void)state;
	store_close(fx->store);
	disk_uv_close(fx->disk);
	uv_run(&fx->loop, UV_RUN_DEFAULT);
	assert_int_equal(uv_loop_close(&fx->loop), 0);
	snprintf(cmd, sizeof cmd, "rm -rf %s", fx->dir);
	assert_int_equal(system(cmd), 0);
	for (i = 0; i < fx->n; i++)
		free(fx->payload[i]);
	free(fx);
	return 0;
}

static void make_record(uint64_t i)
{
	struct record *r = &fx->recs[i];
	uint64_t key = 1 + rand_below(&fx->rand, KEYS);
	uint32_t len = (uint32_t)rand_below(&fx->rand, 400);

	memset(r, 0, sizeof *r);
	fx->payload[i] = xmalloc(len + 1);
	rand_fill(&fx->rand, fx->payload[i], len);
	if (rand_below(&fx->rand, 2))
		memset(fx->payload[i], 'a', len);
	r->kind = RECORD_MESSAGE;
	r->cls = 1;
	r->key = key;
	r->n = rand_below(&fx->rand, 50) ? ++fx->last[key] : 0;
	r->offset = i;
	r->lamport = 10 + i * 3 + rand_below(&fx->rand, 3);
	r->time_ms = 1000 + i / 7;
	r->sender = i % 3 ? rand_u64(&fx->rand) : 1 + rand_u64(&fx->rand) % (2 * KEYS);
	r->device = (uint32_t)rand_u64(&fx->rand);
	r->seq = i;
	rand_fill(&fx->rand, r->mid, 16);
	rand_fill(&fx->rand, r->nonce, 16);
	r->payload = fx->payload[i];
	r->payload_len = len;
	if (rand_below(&fx->rand, 9) == 0) {
		r->flags = RECORD_HAS_SOURCE;
		r->source_shard = 3;
		r->source_offset = i * 2;
		r->source_lamport = i;
	}
}

/* Appends the model's records [from, to) to the store, one batch per log entry. */
static void append(uint64_t from, uint64_t to)
{
	while (from < to) {
		struct record copy[64];
		unsigned n = fx->batch_size[from];
		struct err e;

		memcpy(copy, &fx->recs[from], n * sizeof *copy);
		assert_int_equal(store_append(fx->store, 2, ++fx->index, copy, n, &e), 0);
		assert_int_equal(copy[0].offset, from);
		from += n;
	}
}

/* Generates random records until the model has `to` of them, and appends them to the store. */
static void append_random_records(uint64_t to)
{
	uint64_t from = fx->n;

	while (fx->n < to) {
		unsigned n = 1 + (unsigned)rand_below(&fx->rand, 60), i;

		if (n > to - fx->n)
			n = (unsigned)(to - fx->n);
		fx->batch_size[fx->n] = n;
		for (i = 0; i < n; i++)
			make_record(fx->n + i);
		fx->n += n;
	}
	append(from, to);
}

static void on_checkpoint(void *arg, int status, uint64_t index, uint64_t term, const struct err *e)
{
	(void)arg;
	(void)e;
	assert_int_equal(status, 0);
	assert_int_equal(term, 2);
	fx->durable = index;
	fx->done = 1;
}

static void checkpoint(void)
{
	fx->done = 0;
	assert_int_equal(store_checkpoint(fx->store, on_checkpoint, NULL), 0);
	while (!fx->done)
		uv_run(&fx->loop, UV_RUN_ONCE);
}

static bool check_record(void *arg, const struct record *r)
{
	const struct record *want = &fx->recs[r->offset];

	(void)arg;
	assert_true(r->offset < fx->n);
	assert_int_equal(r->key, want->key);
	assert_int_equal(r->n, want->n);
	assert_int_equal(r->lamport, want->lamport);
	assert_int_equal(r->time_ms, want->time_ms);
	assert_int_equal(r->sender, want->sender);
	assert_int_equal(r->device, want->device);
	assert_int_equal(r->seq, want->seq);
	assert_int_equal(r->flags, want->flags);
	assert_int_equal(r->source_offset, want->source_offset);
	assert_memory_equal(r->mid, want->mid, 16);
	assert_memory_equal(r->nonce, want->nonce, 16);
	assert_int_equal(r->payload_len, want->payload_len);
	assert_memory_equal(r->payload, want->payload, r->payload_len);
	if (fx->key) {
		assert_int_equal(r->key, fx->key);
		assert_int_equal(r->n, fx->next);
		fx->next += fx->backward ? -1 : 1;
	} else {
		assert_int_equal(r->offset, fx->next);
		fx->next++;
	}
	fx->got++;
	return true;
}

static bool belongs_to_account(const struct record *r, uint64_t account)
{
	return (r->key == account && r->n) ||
	       (r->sender == account && !(r->flags & RECORD_HAS_SOURCE));
}

/* Also ends some requests early, so that the search resumes within a frame. */
static bool on_account_record(void *arg, const struct record *r)
{
	(void)arg;
	while (fx->next < fx->n && !belongs_to_account(&fx->recs[fx->next], fx->key))
		fx->next++;
	assert_int_equal(r->offset, fx->next++);
	return r->offset % 5;
}

static void check_account_search(uint64_t account, uint64_t end)
{
	struct err e;

	fx->key = account;
	fx->next = 0;
	for (uint64_t next = 0; next < end;)
		assert_int_equal(store_search_account(fx->store, account, &next, end,
						      on_account_record, NULL, &e),
				 0);
	assert_true(fx->next <= end);
	for (; fx->next < end; fx->next++)
		assert_false(belongs_to_account(&fx->recs[fx->next], account));
}

static void check_all(void)
{
	uint64_t k, oldest, from;
	struct err e = { 0 };

	fx->key = fx->next = fx->got = 0;
	assert_int_equal(store_read(fx->store, 0, UINT32_MAX, check_record, NULL, &e), 0);
	assert_int_equal(fx->got, fx->n);
	for (k = 1; k <= KEYS; k++) {
		assert_int_equal(store_key_last(fx->store, k), fx->last[k]);
		fx->key = k;
		fx->backward = false;
		for (from = 1; from <= fx->last[k]; from += 1 + rand_below(&fx->rand, 60)) {
			fx->next = from;
			fx->got = 0;
			assert_int_equal(store_read_key(fx->store, k, from, 17, SIZE_MAX,
							check_record, NULL, &oldest, &e),
					 0);
			assert_int_equal(fx->got,
					 fx->last[k] - from + 1 < 17 ? fx->last[k] - from + 1 : 17);
		}
		fx->next = 1;
		fx->got = 0;
		assert_int_equal(store_read_key(fx->store, k, 0, UINT32_MAX, SIZE_MAX, check_record,
						NULL, &oldest, &e),
				 0);
		assert_int_equal(fx->got, fx->last[k]);
		fx->backward = true;
		fx->next = fx->last[k];
		fx->got = 0;
		assert_int_equal(store_read_key_back(fx->store, k, 0, UINT32_MAX, SIZE_MAX,
						     check_record, NULL, &oldest, &e),
				 0);
		assert_int_equal(fx->got, fx->last[k]);
	}
	for (uint64_t account = 1; account <= 2 * KEYS; account += 7)
		check_account_search(account, fx->n - fx->n % account);
}

static void test_reads_and_merkle_root_match_model(void **state)
{
	uint8_t root[32], want[32], *leaves = xmalloc(RECORDS * 32);
	struct store_stats st;
	struct buf raw = BUF_INIT;

	(void)state;
	append_random_records(3000);
	check_all();
	store_stats(fx->store, &st);
	assert_true(st.segments > 5);
	/* The root equals that of a tree built from all leaves at once, regardless of framing. */
	store_root(fx->store, root);
	for (uint64_t i = 0; i < fx->n;) {
		frame_encode_body(&raw, &fx->recs[i], fx->batch_size[i], leaves + 32 * i);
		i += fx->batch_size[i];
	}
	merkle_root(leaves, fx->n, want);
	assert_memory_equal(root, want, 32);
	free(leaves);
	buf_release(&raw);
}

static void test_replay_after_reopen_gives_same_state(void **state)
{
	uint8_t root[32], replayed_root[32];
	uint64_t at;

	(void)state;
	append_random_records(2000);
	checkpoint();
	at = fx->n;
	append_random_records(4200);
	store_root(fx->store, root);
	/* Reopening returns to the checkpoint. Replay the later entries, as recovery would. */
	store_close(fx->store);
	open_store();
	assert_int_equal(store_meta(fx->store)->applied_index, fx->durable);
	assert_int_equal(store_meta(fx->store)->next_offset, at);
	fx->index = fx->durable;
	append(at, fx->n);
	store_root(fx->store, replayed_root);
	assert_memory_equal(root, replayed_root, 32);
	check_all();
	checkpoint();
	store_close(fx->store);
	open_store();
	check_all();
}

static void test_lost_index_files_are_rebuilt(void **state)
{
	char cmd[128];

	(void)state;
	append_random_records(3000);
	checkpoint();
	store_close(fx->store);
	snprintf(cmd, sizeof cmd, "rm %s/shards/0007-1/seg/*.idx", fx->dir);
	assert_int_equal(system(cmd), 0);
	open_store();
	check_all();
}

static bool count_record(void *arg, const struct record *r)
{
	(void)r;
	return ++*(uint64_t *)arg;
}

static void test_search_reads_no_frame_without_the_account(void **state)
{
	uint64_t cost, found = 0;
	struct err e;

	(void)state;
	append_random_records(3000);
	cost = store_read_cost(fx->store);
	for (uint64_t next = 0; next < fx->n;)
		assert_int_equal(store_search_account(fx->store, 1000, &next, fx->n, count_record,
						      &found, &e),
				 0);
	assert_int_equal(found, 0);
	assert_int_equal(store_read_cost(fx->store) - cost, fx->n * sizeof(uint32_t));
}

static void test_segment_corruption_is_reported_with_location(void **state)
{
	char path[128];
	uint64_t got = 0;
	struct err e = { 0 };
	uint8_t byte;
	int fd;

	(void)state;
	append_random_records(3000);
	checkpoint();
	store_close(fx->store);
	snprintf(path, sizeof path, "%s/shards/0007-1/seg/0000000000000000.0.seg", fx->dir);
	fd = open(path, O_RDWR);
	assert_true(fd >= 0);
	assert_int_equal(pread(fd, &byte, 1, 30000), 1);
	byte ^= 4;
	assert_int_equal(pwrite(fd, &byte, 1, 30000), 1);
	close(fd);
	open_store();
	assert_int_equal(store_read(fx->store, 0, UINT32_MAX, count_record, &got, &e), ERR_CORRUPT);
	assert_non_null(strstr(e.msg, "shard 7: segment 0000000000000000 is "
				      "corrupt at byte"));
	assert_true(got > 0 && got < 300);
	/* Restoring the byte restores all records, which shows that nothing was truncated. */
	fd = open(path, O_RDWR);
	byte ^= 4;
	assert_int_equal(pwrite(fd, &byte, 1, 30000), 1);
	close(fd);
	check_all();
}

static bool count_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	unsigned *n = arg;

	assert_int_equal(klen, 2);
	assert_int_equal(len, 8);
	assert_memory_equal(key, val, 2);
	++*n;
	return true;
}

static void test_row_changes_survive_reopen(void **state)
{
	uint8_t key[2] = { 0 }, *row;
	unsigned i, n = 0;
	uint32_t len;
	struct err e;

	(void)state;
	for (i = 0; i < 200; i++) {
		key[0] = (uint8_t)(i * 7);
		key[1] = (uint8_t)i;
		row = row_put(fx->store, 5, key, 2, 8);
		memcpy(row, key, 2);
		if (i % 50 == 0) {
			assert_int_equal(store_append(fx->store, 2, ++fx->index, NULL, 0, &e), 0);
			checkpoint();
		}
		if (i % 10 == 9)
			row_del(fx->store, 5, key, 2);
	}
	assert_int_equal(row_walk(fx->store, 5, count_row, &n, &e), 0);
	assert_int_equal(n, 180);
	store_append(fx->store, 2, ++fx->index, NULL, 0, &e);
	checkpoint();
	store_close(fx->store);
	open_store();
	n = 0;
	assert_int_equal(row_walk(fx->store, 5, count_row, &n, &e), 0);
	assert_int_equal(n, 180);
	key[0] = (uint8_t)(9 * 7);
	key[1] = 9;
	assert_null(row_get(fx->store, 5, key, 2, &len));
	key[0] = 7;
	key[1] = 1;
	assert_non_null(row_get(fx->store, 5, key, 2, &len));
	assert_int_equal(len, 8);
}

/* A corrupt row reads as missing, but puts the store in an error state that blocks appends and
 * checkpoints, so that no result based on the row becomes visible or durable. */
static void test_corrupt_row_blocks_appends_and_checkpoints(void **state)
{
	const char *path = "shards/0007-1/state.mdb";
	uint8_t key[3] = { 5, 1, 2 }, *row;
	struct err e = { 0 };
	struct kv *kv;
	const void *val;
	uint8_t bad[16];
	uint32_t len;
	size_t n;

	(void)state;
	row = row_put(fx->store, 5, key + 1, 2, 8);
	memset(row, 7, 8);
	store_append(fx->store, 2, ++fx->index, NULL, 0, &e);
	checkpoint();
	store_close(fx->store);
	assert_int_equal(kv_lmdb.open(NULL, fx->disk, path, &kv, &e), 0);
	assert_int_equal(kv_lmdb.get(kv, key, 3, &val, &n, &e), 0);
	assert_int_equal(n, sizeof bad);
	memcpy(bad, val, n);
	bad[3] ^= 1;
	assert_int_equal(kv_lmdb.begin(kv, &e), 0);
	assert_int_equal(kv_lmdb.put(kv, key, 3, bad, n, &e), 0);
	assert_int_equal(kv_lmdb.commit(kv, &e), 0);
	kv_lmdb.close(kv);
	open_store();
	assert_int_equal(store_check(fx->store, &e), 0);
	assert_null(row_get(fx->store, 5, key + 1, 2, &len));
	assert_int_equal(store_check(fx->store, &e), ERR_CORRUPT);
	assert_string_equal(e.msg, "shard 7: a row of table 5 is corrupt");
	assert_int_equal(store_append(fx->store, 2, ++fx->index, NULL, 0, &e), ERR_CORRUPT);
	assert_int_equal(store_checkpoint(fx->store, on_checkpoint, NULL), ERR_CORRUPT);
}

/* Closes the store, and limits the address space so that a new map has 64 MiB. Returns the previous
 * limit. */
static struct rlimit limit_address_space(void)
{
	struct rlimit before, limited;

#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
	skip(); /* shadow memory needs terabytes of address space */
#endif
	store_close(fx->store);
	assert_int_equal(getrlimit(RLIMIT_AS, &before), 0);
	limited = (struct rlimit){ 4ull << 30, before.rlim_max };
	assert_int_equal(setrlimit(RLIMIT_AS, &limited), 0);
	return before;
}

static void test_map_grows_under_an_address_space_limit(void **state)
{
	static const uint8_t value[1 << 20];
	struct rlimit before = limit_address_space();
	const void *found;
	struct kv *kv;
	struct err e;
	uint8_t key;
	size_t n;

	(void)state;
	assert_int_equal(kv_lmdb.open(NULL, fx->disk, "grow.mdb", &kv, &e), 0);
	for (key = 0; key < 80;) {
		assert_int_equal(kv_lmdb.begin(kv, &e), 0);
		do
			assert_int_equal(kv_lmdb.put(kv, &key, 1, value, sizeof value, &e), 0);
		while (++key % 8);
		assert_int_equal(kv_lmdb.commit(kv, &e), 0);
		kv_lmdb.renew(kv);
	}
	for (key = 0; key < 80; key++) {
		assert_int_equal(kv_lmdb.get(kv, &key, 1, &found, &n, &e), 0);
		assert_memory_equal(found, value, sizeof value);
	}
	kv_lmdb.close(kv);
	assert_int_equal(setrlimit(RLIMIT_AS, &before), 0);
	open_store();
}

static void save_status(void *arg, int status, uint64_t index, uint64_t term, const struct err *e)
{
	(void)index;
	(void)term;
	(void)e;
	*(int *)arg = status;
}

static void test_checkpoint_that_fills_the_map_succeeds_when_retried(void **state)
{
	struct rlimit before = limit_address_space();
	int status = 1;
	struct err e;

	(void)state;
	open_store();
	for (uint16_t key = 0; key < 1100; key++)
		row_put(fx->store, 5, &key, sizeof key, 60 << 10);
	store_append(fx->store, 2, ++fx->index, NULL, 0, &e);
	assert_int_equal(store_checkpoint(fx->store, save_status, &status), 0);
	while (status == 1)
		uv_run(&fx->loop, UV_RUN_ONCE);
	assert_int_equal(status, ERR_NOSPACE);
	checkpoint();
	assert_int_equal(setrlimit(RLIMIT_AS, &before), 0);
}

static void assert_nearly_full(const struct cache *c)
{
	assert_in_range(c->bytes, c->limit / 2, c->limit);
}

static void test_stores_share_bounded_caches(void **state)
{
	static struct store_caches caches;
	struct store_config other_cfg;
	struct store_stats stats;
	struct store *other;
	struct err e;
	uint32_t len;

	(void)state;
	store_caches_init(&caches, &(struct cache_sizes){ 8 << 10, 64 << 10, 64 << 10 });
	store_close(fx->store);
	fx->cfg.shared = &caches;
	open_store();
	append_random_records(3000);
	assert_nearly_full(&caches.index);     /* Sealing evicts too. */
	assert_int_equal(caches.log.bytes, 0); /* The log has no reader yet. */
	checkpoint();
	check_all();
	assert_nearly_full(&caches.rows);
	assert_nearly_full(&caches.log);
	assert_nearly_full(&caches.index);

	/* Lookups in another store displace all rows but the modified one. */
	put_u64(row_put(fx->store, 1, "key", 3, 8), 42);
	other_cfg = fx->cfg;
	other_cfg.shard++;
	assert_int_equal(store_open(&other, fx->disk, &kv_lmdb, NULL, &other_cfg, &e), 0);
	for (unsigned i = 0; i < 1000; i++)
		assert_null(row_get(other, 1, &i, sizeof i, &len));
	assert_nearly_full(&caches.rows);
	store_stats(fx->store, &stats);
	assert_int_equal(stats.cached_rows, 1);
	assert_int_equal(get_u64(row_get(fx->store, 1, "key", 3, &len)), 42);
	check_all();

	store_close(other);
	store_close(fx->store);
	assert_int_equal(caches.rows.bytes + caches.log.bytes + caches.index.bytes, 0);
	open_store();
}

static void check_subtree(void *leaves, unsigned level, uint64_t i, const tlog_hash hash)
{
	struct frontier t = { .size = 0 };

	while (t.size < 1u << level)
		frontier_add(&t, ((tlog_hash *)leaves)[(i << level) + t.size]);
	assert_memory_equal(t.peak[0], hash, SHA256_LEN);
}

static void test_extending_a_tree_equals_adding_each_leaf(void **state)
{
	enum { MAX = 70 };
	tlog_hash leaves[2 * MAX];

	(void)state;
	for (unsigned i = 0; i < 2 * MAX; i++)
		sha256(&i, sizeof i, leaves[i]);
	for (struct frontier old = { .size = 0 }; old.size < MAX;
	     frontier_add(&old, leaves[old.size])) {
		struct frontier want = old;

		for (unsigned n = 0; n < MAX; n++) {
			struct frontier got = old;

			frontier_extend(&got, leaves[old.size], n, n % 11 ? NULL : check_subtree,
					leaves);
			assert_int_equal(got.size, want.size);
			assert_int_equal(got.n, want.n);
			assert_memory_equal(got.peak, want.peak, want.n * sizeof(tlog_hash));
			frontier_add(&want, leaves[want.size]);
		}
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_extending_a_tree_equals_adding_each_leaf),
		cmocka_unit_test_setup_teardown(test_reads_and_merkle_root_match_model, setup,
						teardown),
		cmocka_unit_test_setup_teardown(test_search_reads_no_frame_without_the_account,
						setup, teardown),
		cmocka_unit_test_setup_teardown(test_replay_after_reopen_gives_same_state, setup,
						teardown),
		cmocka_unit_test_setup_teardown(test_lost_index_files_are_rebuilt, setup, teardown),
		cmocka_unit_test_setup_teardown(test_segment_corruption_is_reported_with_location,
						setup, teardown),
		cmocka_unit_test_setup_teardown(test_row_changes_survive_reopen, setup, teardown),
		cmocka_unit_test_setup_teardown(test_corrupt_row_blocks_appends_and_checkpoints,
						setup, teardown),
		cmocka_unit_test_setup_teardown(test_map_grows_under_an_address_space_limit, setup,
						teardown),
		cmocka_unit_test_setup_teardown(
			test_checkpoint_that_fills_the_map_succeeds_when_retried, setup, teardown),
		cmocka_unit_test_setup_teardown(test_stores_share_bounded_caches, setup, teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
