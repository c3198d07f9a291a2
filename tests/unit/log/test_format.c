/* Compares the on-disk formats with the golden files that docs/reference/disk-format.md describes,
 * and tests recovery of the metadata files. The real journal and store write fixed input to a
 * simulated disk. Set QUIPU_GOLDEN=write to regenerate the files for a new format version. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "log/meta/clock_file.h"
#include "log/journal/journal.h"
#include "log/journal/format.h"
#include "log/meta/node_meta.h"
#include "log/meta/recovery_marker.h"
#include "log/meta/progress_meta.h"
#include "log/meta/replica_meta.h"
#include "log/mirrored_file.h"
#include "log/store/store.h"
#include "tests/lib/disk_fixture.h"
#include "tests/lib/kv_mem.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define GOLDEN "tests/golden/format/"

static void assert_golden_bytes(const char *name, const void *p, size_t n)
{
	char path[128];
	uint8_t *want = xmalloc(n + 1);
	size_t got;
	FILE *f;

	snprintf(path, sizeof path, GOLDEN "%s", name);
	if (getenv("QUIPU_GOLDEN")) {
		f = fopen(path, "wb");
		assert_non_null(f);
		assert_int_equal(fwrite(p, 1, n, f), n);
		assert_int_equal(fclose(f), 0);
	}
	f = fopen(path, "rb");
	if (!f)
		print_message("%s is missing\n", path);
	assert_non_null(f);
	got = fread(want, 1, n + 1, f);
	fclose(f);
	assert_int_equal(got, n);
	assert_memory_equal(want, p, n);
	free(want);
}

static void assert_golden_file(struct disk_fixture *fx, const char *name, const char *path)
{
	size_t n;
	uint8_t *p = disk_fixture_read(fx, path, &n);

	assert_golden_bytes(name, p, n);
	free(p);
}

static void set_cluster_id(uint8_t id[16])
{
	memcpy(id, "cluster-0123456", 16);
}

static void test_nodemeta_matches_golden_bytes(void **state)
{
	struct nodemeta m, got;
	uint8_t bytes[NODEMETA_SIZE];
	struct err e;
	unsigned i;

	(void)state;
	memset(&m, 0, sizeof m);
	m.node_id = 2;
	set_cluster_id(m.cluster_id);
	memcpy(m.disk_id, "disk-0123456789", 16);
	m.joined = true;
	m.feature_level = 3;
	m.cluster_epoch = 0x0102030405060708;
	m.bootstrap_nodes = 1 << 1 | 1 << 2 | 1 << 3;
	m.shards = 64;
	nodemeta_encode(&m, bytes);
	assert_golden_bytes("node.meta", bytes, sizeof bytes);
	assert_int_equal(nodemeta_decode(&got, bytes, sizeof bytes, &e), 0);
	assert_memory_equal(&got, &m, sizeof m);
	for (i = 0; i < sizeof bytes; i++) {
		int rv;

		bytes[i] ^= 0x10;
		rv = nodemeta_decode(&got, bytes, sizeof bytes, &e);
		assert_true(rv == ERR_CHECKSUM || rv == ERR_FORMAT || rv == ERR_VERSION);
		bytes[i] ^= 0x10;
	}
}

static void ignore_crash(void *arg)
{
	(void)arg;
}

static void sample_replicameta(struct replicameta *m)
{
	memset(m, 0, sizeof *m);
	m->node_id = 4;
	set_cluster_id(m->cluster_id);
	m->seq = 7;
	m->shard[0].state = REPLICA_ABSENT;
	m->shard[5].state = REPLICA_PRESENT;
	m->shard[5].replica_id = 0x1122334455667788;
	m->shard[6].state = REPLICA_STATE_LOST;
	m->shard[7].voters[0] = 4;
	m->shard[7].voters[1] = 63;
}

static void test_replicameta_matches_golden_bytes(void **state)
{
	static struct replicameta m, got;
	uint8_t bytes[REPLICAMETA_SIZE_MIN];
	struct err e;
	unsigned i;

	(void)state;
	sample_replicameta(&m);
	replicameta_encode(&m, bytes);
	assert_golden_bytes("replicas.meta", bytes, sizeof bytes);
	assert_int_equal(replicameta_decode(&got, bytes, sizeof bytes, &e), 0);
	assert_memory_equal(&got, &m, sizeof m);
	for (i = 0; i < sizeof bytes; i++) {
		int rv;

		bytes[i] ^= 0x10;
		rv = replicameta_decode(&got, bytes, sizeof bytes, &e);
		assert_true(rv == ERR_CHECKSUM || rv == ERR_FORMAT || rv == ERR_VERSION);
		bytes[i] ^= 0x10;
	}
	for (i = 0; i < sizeof bytes; i++)
		assert_int_not_equal(replicameta_decode(&got, bytes, i, &e), 0);
	m.shard[1].state = m.shard[5].state = REPLICA_STATE_LOST;
	m.shard[3].state = REPLICA_REVERTED;
	m.shard[2].corrupt_generation = 3; /* allowed for a bootstrap replica too */
	replicameta_encode(&m, bytes);
	assert_int_equal(replicameta_decode(&got, bytes, sizeof bytes, &e), 0);
	assert_memory_equal(&got, &m, sizeof m);
}

static void test_progress_meta_matches_golden_bytes(void **state)
{
	static struct progress_meta m = { .seq = 9, .history.generation = 2 }, got;
	struct buf file = BUF_INIT;
	struct err e;

	(void)state;
	disk_history_add_start(&m.history, 0x1111, 0);
	disk_history_add_start(&m.history, 0x2222, 70);
	m.peers[3] = (struct disk_point){ { 1, 2, 3 }, 1, 5, 0x3333, 800 };
	m.committed[2].index = 41;
	m.committed[2].term = 6;
	m.suspect[3].index = 17;
	m.suspect[3].term = 4;
	progress_meta_encode(&m, &file);
	assert_golden_bytes("progress.meta", file.data, file.len);
	assert_int_equal(progress_meta_decode(&got, file.data, file.len, &e), 0);
	assert_memory_equal(&got, &m, sizeof m);
	file.data[file.len / 2] ^= 1;
	assert_int_equal(progress_meta_decode(&got, file.data, file.len, &e), ERR_CHECKSUM);
	buf_release(&file);
}

static void sample_recovery_marker(struct recovery_marker *r)
{
	memset(r, 0, sizeof *r);
	r->node_id = 4;
	set_cluster_id(r->cluster_id);
	r->phase = RECOVERY_DONE;
	r->epoch = 65543;
	r->dead = node_set_from_mask(1 << 2 | 1 << 3);
	r->survivors = node_set_from_mask(1 << 1 | 1 << 4);
	r->marked = node_set_from_mask(1 << 3);
	r->time_ms = 1700000000000;
	shard_bitmap_set(r->kept, 0);
	shard_bitmap_set(r->kept, 255);
	shard_bitmap_set(r->discarded, 9);
}

static void test_meta_files_grow_with_the_shard_count(void **state)
{
	static struct replicameta m, got;
	struct recovery_marker r, got_marker;
	struct disk_fixture fx;
	struct err e;

	(void)state;
	disk_fixture_init(&fx);
	sample_replicameta(&m);
	sample_replicameta(&got);
	assert_int_equal(replicameta_save(fx.disk, &m, &e), 0);
	m.shard[SHARDS_MAX - 1].state = REPLICA_ABSENT;
	assert_int_equal(replicameta_save(fx.disk, &m, &e), 0);
	assert_true(disk_sim_flip(fx.ds, "replicas.meta", REPLICAMETA_SIZE_MAX - 20, 0));
	assert_int_equal(replicameta_open(fx.disk, &got, &e), 0);
	assert_memory_equal(&got, &m, sizeof m);
	assert_true(mirrored_is_intact(&replicameta_format, fx.disk, true, &e));

	sample_recovery_marker(&r);
	sample_recovery_marker(&got_marker);
	shard_bitmap_set(r.discarded, SHARDS_MAX - 1);
	assert_int_equal(recovery_marker_save(fx.disk, &r, &e), 0);
	assert_int_equal(recovery_marker_open(fx.disk, &got_marker, &e), 0);
	assert_memory_equal(&got_marker, &r, sizeof r);
	disk_fixture_free(&fx);
}

static void test_recovery_marker_format_and_repair(void **state)
{
	struct recovery_marker r, got = { .node_id = 4 };
	uint8_t bytes[RECOVERY_MARKER_SIZE];
	struct disk_fixture fx;
	struct err e;
	unsigned i;

	(void)state;
	sample_recovery_marker(&r);
	disk_fixture_init(&fx);
	set_cluster_id(got.cluster_id);
	assert_int_equal(recovery_marker_open(fx.disk, &got, &e), 0);
	assert_int_equal(got.phase, RECOVERY_NONE);
	assert_int_equal(recovery_marker_save(fx.disk, &r, &e), 0);
	assert_golden_file(&fx, "recovery.meta", "recovery.meta");
	assert_int_equal(recovery_marker_open(fx.disk, &got, &e), 0);
	assert_memory_equal(&got, &r, sizeof r);
	/* The latest save is read back, and a corrupt copy is repaired from the other. */
	r.phase = RECOVERY_ACKNOWLEDGED;
	assert_int_equal(recovery_marker_save(fx.disk, &r, &e), 0);
	assert_true(disk_sim_flip(fx.ds, "recovery.meta", 70, 0));
	assert_int_equal(recovery_marker_open(fx.disk, &got, &e), 0);
	assert_memory_equal(&got, &r, sizeof r);
	assert_true(disk_sim_flip(fx.ds, "recovery.meta.2", 70, 0));
	assert_int_equal(recovery_marker_open(fx.disk, &got, &e), 0);
	assert_int_equal(got.seq, 2);
	got.node_id = 1;
	assert_int_equal(recovery_marker_open(fx.disk, &got, &e), ERR_CONFIG);
	assert_true(disk_sim_flip(fx.ds, "recovery.meta", 70, 0));
	assert_true(disk_sim_flip(fx.ds, "recovery.meta.2", 71, 0));
	got.node_id = 4;
	assert_int_equal(recovery_marker_open(fx.disk, &got, &e), ERR_CORRUPT);
	disk_fixture_free(&fx);

	recovery_marker_encode(&r, bytes);
	for (i = 0; i < sizeof bytes; i++) {
		int rv;

		bytes[i] ^= 0x10;
		rv = recovery_marker_decode(&got, bytes, sizeof bytes, &e);
		assert_true(rv == ERR_CHECKSUM || rv == ERR_FORMAT || rv == ERR_VERSION);
		bytes[i] ^= 0x10;
		assert_int_not_equal(recovery_marker_decode(&got, bytes, i, &e), 0);
	}
}

static void test_clock_file_matches_golden_bytes(void **state)
{
	struct clock_file c = { 1700000000500, 123456789, 1700000000000 }, got;
	uint8_t bytes[CLOCK_FILE_SIZE];
	struct err e;

	(void)state;
	clock_file_encode(&c, bytes);
	assert_golden_bytes("clock", bytes, sizeof bytes);
	assert_int_equal(clock_file_decode(&got, bytes, sizeof bytes, &e), 0);
	assert_memory_equal(&got, &c, sizeof c);
	bytes[20] ^= 1;
	assert_int_equal(clock_file_decode(&got, bytes, sizeof bytes, &e), ERR_CHECKSUM);
}

static void test_replicameta_survives_one_corrupt_copy(void **state)
{
	static struct replicameta m, got;
	struct disk_fixture fx;
	struct err e;

	(void)state;
	sample_replicameta(&m);
	disk_fixture_init(&fx);
	got = (struct replicameta){ .node_id = 4 };
	set_cluster_id(got.cluster_id);
	assert_int_equal(replicameta_open(fx.disk, &got, &e), 0);
	assert_int_equal(got.seq, 0);
	assert_int_equal(replicameta_save(fx.disk, &m, &e), 0);
	assert_int_equal(replicameta_open(fx.disk, &got, &e), 0);
	assert_memory_equal(&got, &m, sizeof m);
	/* A corrupt copy is repaired from the other. */
	assert_true(disk_sim_flip(fx.ds, "replicas.meta", 70, 0));
	assert_int_equal(replicameta_open(fx.disk, &got, &e), 0);
	assert_memory_equal(&got, &m, sizeof m);
	assert_true(disk_sim_flip(fx.ds, "replicas.meta.2", 70, 0));
	assert_int_equal(replicameta_open(fx.disk, &got, &e), 0);
	assert_memory_equal(&got, &m, sizeof m);
	got.node_id = 5;
	assert_int_equal(replicameta_open(fx.disk, &got, &e), ERR_CONFIG);
	assert_true(disk_sim_flip(fx.ds, "replicas.meta", 70, 0));
	assert_true(disk_sim_flip(fx.ds, "replicas.meta.2", 71, 0));
	got.node_id = 4;
	assert_int_equal(replicameta_open(fx.disk, &got, &e), ERR_CORRUPT);
	disk_fixture_free(&fx);
}

static void test_nodemeta_survives_one_corrupt_copy(void **state)
{
	struct nodemeta m = { .node_id = 2 }, other = { .node_id = 3 };
	struct disk_fixture fx;
	struct rand r;
	struct err e;
	uint8_t disk[16];
	bool created;

	(void)state;
	disk_fixture_init(&fx);
	rand_seeded(&r, 9);
	set_cluster_id(m.cluster_id);
	set_cluster_id(other.cluster_id);
	assert_int_equal(nodemeta_open(fx.disk, &m, &r, &created, &e), 0);
	memcpy(disk, m.disk_id, 16);
	/* A corrupt copy is repaired from the other. */
	assert_true(disk_sim_flip(fx.ds, "node.meta", 30, 0));
	memset(m.disk_id, 0, 16);
	assert_int_equal(nodemeta_open(fx.disk, &m, &r, &created, &e), 0);
	assert_memory_equal(m.disk_id, disk, 16);
	assert_true(disk_sim_flip(fx.ds, "node.meta.2", 30, 0));
	assert_int_equal(nodemeta_open(fx.disk, &m, &r, &created, &e), 0);
	assert_int_equal(nodemeta_open(fx.disk, &other, &r, &created, &e), ERR_CONFIG);
	assert_non_null(strstr(e.msg, "node 2"));
	assert_true(disk_sim_flip(fx.ds, "node.meta", 30, 0));
	assert_true(disk_sim_flip(fx.ds, "node.meta.2", 31, 0));
	assert_int_equal(nodemeta_open(fx.disk, &m, &r, &created, &e), ERR_CORRUPT);
	disk_fixture_free(&fx);
}

/* A save that reached only the first copy takes effect. */
static void test_nodemeta_first_copy_takes_precedence(void **state)
{
	struct nodemeta m, want;
	uint8_t old[NODEMETA_SIZE], current[NODEMETA_SIZE], *p;
	struct disk_fixture fx;
	struct rand r;
	struct err e;
	size_t n;
	bool created;

	(void)state;
	disk_fixture_init(&fx);
	rand_seeded(&r, 9);
	memset(&m, 0, sizeof m);
	m.node_id = 2;
	set_cluster_id(m.cluster_id);
	memcpy(m.disk_id, "disk-0123456789", 16);
	m.bootstrap_nodes = 14;
	m.shards = 16;
	nodemeta_encode(&m, old);
	disk_fixture_write(&fx, "node.meta", old, sizeof old);
	memset(&want, 0, sizeof want);
	want.node_id = 2;
	set_cluster_id(want.cluster_id);
	m = want;
	assert_int_equal(nodemeta_open(fx.disk, &m, &r, &created, &e), 0);
	assert_false(created);
	assert_int_equal(m.bootstrap_nodes, 14);
	assert_int_equal(m.shards, 16);
	assert_memory_equal(m.disk_id, "disk-0123456789", 16);
	p = disk_fixture_read(&fx, "node.meta.2", &n);
	assert_memory_equal(p, old, n);
	free(p);
	m.feature_level = 2;
	assert_int_equal(nodemeta_save(fx.disk, &m, &e), 0);
	nodemeta_encode(&m, current);
	/* Simulate a power failure between the writes of the two copies. */
	disk_fixture_write(&fx, "node.meta.2", old, sizeof old);
	m = want;
	m.bootstrap_nodes = 6;
	assert_int_equal(nodemeta_open(fx.disk, &m, &r, &created, &e), 0);
	assert_int_equal(m.bootstrap_nodes, 14);
	assert_int_equal(m.feature_level, 2);
	p = disk_fixture_read(&fx, "node.meta.2", &n);
	assert_memory_equal(p, current, n);
	free(p);
	disk_fixture_free(&fx);
}

/* The power fails at each step of a node's first start. The next start must succeed, and must keep
 * the disk ID if the first start had completed. */
static void test_nodemeta_survives_crash_during_first_start(void **state)
{
	struct nodemeta m = { .node_id = 2 };
	struct err e;
	uint64_t n;

	(void)state;
	set_cluster_id(m.cluster_id);
	for (n = 1;; n++) {
		struct disk_fixture fx;
		struct rand r;
		uint8_t disk[16];
		bool completed, created;

		disk_fixture_init(&fx);
		rand_seeded(&r, 9);
		disk_sim_crash_at(fx.ds, n, ignore_crash, NULL);
		/* The call succeeds because a crashed simulated disk silently ignores writes. */
		assert_int_equal(nodemeta_open(fx.disk, &m, &r, &created, &e), 0);
		completed = disk_sim_ops_done(fx.ds) < n;
		memcpy(disk, m.disk_id, 16);
		disk_sim_crash_at(fx.ds, 0, NULL, NULL);
		disk_sim_crash(fx.ds);
		fx.disk = disk_sim_start(fx.ds);
		assert_int_equal(nodemeta_open(fx.disk, &m, &r, &created, &e), 0);
		if (completed)
			assert_memory_equal(m.disk_id, disk, 16);
		disk_fixture_free(&fx);
		if (completed)
			break;
	}
	assert_true(n > 6); /* a write, a sync and a directory sync for each of two copies */
}

static void on_fatal(void *arg, const struct err *e)
{
	(void)arg;
	print_message("%s\n", e->msg);
	fail();
}

static void on_written(struct journal_req *r)
{
	((struct disk_fixture *)r->arg)->done++;
}

static void test_journal_matches_golden_bytes(void **state)
{
	struct journal_config cfg = {
		.node_id = 2, .file_size = 1u << 20, .max_bytes = 8u << 20, .queue_bytes = 1u << 20
	};
	struct journal_req r = { .shard = 5, .cb = on_written };
	struct entry *entries[2];
	struct journal *j;
	struct disk_fixture fx;
	struct err e;
	uint8_t *p;
	size_t n;
	unsigned i;

	(void)state;
	disk_fixture_init(&fx);
	set_cluster_id(cfg.cluster_id);
	assert_int_equal(journal_open(&j, fx.disk, &fx.sim.clock, &cfg, on_fatal, &fx, &e), 0);
	for (i = 0; i < 2; i++) {
		entries[i] = entry_new(5, 6);
		memcpy(entry_payload(entries[i]), i ? "\2world" : "\2hello", 6);
		entries[i]->term = 3;
		entries[i]->index = 7 + i;
	}
	r.arg = &fx;
	r.has_vote = true;
	r.term = 3;
	r.vote = 2;
	r.entries = entries;
	r.n_entries = 2;
	r.has_checkpoint = true;
	r.checkpoint_index = 6;
	r.checkpoint_term = 2;
	assert_int_equal(journal_submit(j, &r), 0);
	entry_unref(entries[0]);
	entry_unref(entries[1]);
	while (!fx.done) {
		journal_flush(j);
		sim_step(&fx.sim, &(int){ 0 });
	}
	p = disk_fixture_read(&fx, "journal/00000000.jnl", &n);
	assert_int_equal(n, cfg.file_size);
	assert_golden_bytes("journal.head", p, JF_HEADER + JF_BLOCK);
	free(p);
	journal_close(j);
	disk_fixture_free(&fx);
}

static void on_checkpoint(void *arg, int status, uint64_t index, uint64_t term, const struct err *e)
{
	(void)e;
	(void)term;
	assert_int_equal(status, 0);
	assert_int_equal(index, 11);
	((struct disk_fixture *)arg)->done++;
}

static void test_segments_match_golden_bytes(void **state)
{
	struct store_config cfg = { .shard = 5,
				    .segment_bytes = 440,
				    .dirty_max_bytes = 1u << 20,
				    .cache.log = 1u << 20,
				    .cache.rows = 16u << 10 };
	struct record recs[2] = {
		{ .kind = RECORD_MESSAGE,
		  .cls = 1,
		  .time_ms = 1700000000000,
		  .lamport = 41,
		  .key = 0x1111,
		  .n = 1,
		  .sender = 0x2222,
		  .device = 1,
		  .seq = 1,
		  .payload = (const uint8_t *)"hello",
		  .payload_len = 5 },
		{ .kind = RECORD_MESSAGE,
		  .cls = 1,
		  .time_ms = 1700000000002,
		  .lamport = 44,
		  .key = 0x3333,
		  .n = 1,
		  .sender = 0x2222,
		  .device = 1,
		  .seq = 2,
		  .after = 1,
		  .payload = (const uint8_t *)"hi",
		  .payload_len = 2 },
	};
	struct store *s;
	struct compaction *compaction;
	bool done;
	struct disk_fixture fx;
	struct err e = { 0 };
	unsigned i;

	(void)state;
	disk_fixture_init(&fx);
	set_cluster_id(cfg.cluster_id);
	for (i = 0; i < 16; i++) {
		recs[0].mid[i] = recs[0].nonce[i] = (uint8_t)i;
		recs[1].mid[i] = recs[1].nonce[i] = (uint8_t)(0xf0 + i);
	}
	assert_int_equal(store_open(&s, fx.disk, &kv_mem, NULL, &cfg, &e), 0);
	/* Bodies under 128 bytes are stored uncompressed. The test relies on this, because LZ4's
	 * output may differ between releases. */
	assert_int_equal(store_append(s, 3, 7, recs, 1, &e), 0);
	recs[1].flags = RECORD_HAS_SOURCE;
	recs[1].source_shard = 9;
	recs[1].source_offset = 1000;
	recs[1].source_lamport = 30;
	/* The second frame fills the segment, which is sealed. */
	assert_int_equal(store_append(s, 3, 11, recs + 1, 1, &e), 0);
	assert_int_equal(store_checkpoint(s, on_checkpoint, &fx), 0);
	while (!fx.done)
		sim_step(&fx.sim, &(int){ 0 });
	assert_golden_file(&fx, "segment.seg", "shards/0005-1/seg/0000000000000000.0.seg");
	assert_golden_file(&fx, "segment.idx", "shards/0005-1/seg/0000000000000000.0.idx");
	/* Redact the first record. Compaction preserves the Merkle root and the hash chain. */
	store_mark_dead(s, 0, 1, 0, &(uint8_t){ 1 }, 1);
	store_request_compaction(s, 0, 2, 1);
	compaction = store_compaction_begin(s);
	assert_non_null(compaction);
	for (done = false; !done;)
		assert_int_equal(compaction_step(compaction, 1, &done, &e), 0);
	assert_true(store_compaction_commit(s, compaction));
	compaction_free(compaction);
	assert_golden_file(&fx, "segment-redacted.seg", "shards/0005-1/seg/0000000000000000.1.seg");
	assert_golden_file(&fx, "segment-redacted.idx", "shards/0005-1/seg/0000000000000000.1.idx");
	store_close(s);
	disk_fixture_free(&fx);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_nodemeta_matches_golden_bytes),
		cmocka_unit_test(test_nodemeta_survives_one_corrupt_copy),
		cmocka_unit_test(test_replicameta_matches_golden_bytes),
		cmocka_unit_test(test_replicameta_survives_one_corrupt_copy),
		cmocka_unit_test(test_progress_meta_matches_golden_bytes),
		cmocka_unit_test(test_meta_files_grow_with_the_shard_count),
		cmocka_unit_test(test_recovery_marker_format_and_repair),
		cmocka_unit_test(test_clock_file_matches_golden_bytes),
		cmocka_unit_test(test_nodemeta_first_copy_takes_precedence),
		cmocka_unit_test(test_nodemeta_survives_crash_during_first_start),
		cmocka_unit_test(test_journal_matches_golden_bytes),
		cmocka_unit_test(test_segments_match_golden_bytes),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
