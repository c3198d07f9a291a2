/* Tests snapshots on a simulated disk: the manifest format, verification of received files, and the
 * journal's install and repair records. A transfer is simulated by copying the exported files from
 * the shard's generation 1 directory to generation 2. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "consensus/fsm/fsm.h"
#include "consensus/recovery/restore.h"
#include "log/journal/journal.h"
#include "log/snapshot/snapshot.h"
#include "log/store/store_impl.h"
#include "tests/lib/disk_fixture.h"
#include "tests/lib/kv_mem.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define GOLDEN "tests/golden/format/snapshot.manifest"
#define SHARD 5

struct fixture {
	struct disk_fixture d;
	struct store *s;
};

static void fixture_init(struct fixture *fx)
{
	memset(fx, 0, sizeof *fx);
	disk_fixture_init(&fx->d);
}

static void fixture_free(struct fixture *fx)
{
	disk_fixture_free(&fx->d);
}

/* ---- a store with a few segments ---------------------------------------------- */

static struct store_config config(uint32_t generation)
{
	struct store_config cfg = { .shard = SHARD,
				    .generation = generation,
				    .segment_bytes = 2000,
				    .dirty_max_bytes = 1u << 20,
				    .cache.log = 1u << 20,
				    .cache.rows = 16u << 10 };

	memcpy(cfg.cluster_id, "cluster-0123456", 16);
	return cfg;
}

static void append(struct store *s, uint64_t index)
{
	uint8_t body[300];
	struct record recs[2] = { { 0 }, { 0 } };
	struct err e = { 0 };
	unsigned i, k;
	uint8_t *row;

	for (i = 0; i < 2; i++) {
		struct record *r = &recs[i];

		for (k = 0; k < sizeof body; k++)
			body[k] = (uint8_t)(index * 7 + k * (k ^ index));
		r->kind = RECORD_MESSAGE;
		r->time_ms = 1700000000000 + index;
		r->lamport = 10 * index + i;
		r->key = 1 + i;
		r->n = index;
		r->payload = body;
		r->payload_len = 100 + (uint32_t)(index * 13 % 200);
		row = row_put(s, 1, &index, 8, 16);
		put_u64(row, index);
		row_dirty(s, row);
	}
	assert_int_equal(store_append(s, 3, index, recs, 2, &e), 0);
}

static void on_checkpoint(void *arg, int status, uint64_t index, uint64_t term, const struct err *e)
{
	(void)e;
	(void)term;
	(void)index;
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

static void populate_store(struct fixture *fx, uint64_t entries)
{
	struct store_config cfg = config(1);
	struct err e = { 0 };
	uint64_t i;

	assert_int_equal(store_open(&fx->s, fx->d.disk, &kv_mem, NULL, &cfg, &e), 0);
	store_set_conf(fx->s, 1, "the voters", 10);
	for (i = 2; i < 2 + entries; i++)
		append(fx->s, i);
	checkpoint(fx);
	append(fx->s, 2 + entries); /* follows the checkpoint, so it is not in the snapshot */
}

static void copy_to(struct fixture *fx, const char *from, struct disk *disk, const char *to,
		    uint64_t n)
{
	struct disk_file *a, *b;
	struct err e = { 0 };
	uint8_t *p = xmalloc(n);
	struct iovec iov = { p, n };
	size_t got;

	assert_int_equal(fx->d.disk->ops->open(fx->d.disk, from, DISK_READ, &a, &e), 0);
	assert_int_equal(disk->ops->open(disk, to, DISK_WRITE | DISK_CREATE, &b, &e), 0);
	assert_int_equal(fx->d.disk->ops->pread(a, p, n, 0, &got, &e), 0);
	assert_int_equal(got, n);
	assert_int_equal(disk->ops->truncate(b, 0, &e), 0);
	assert_int_equal(disk->ops->pwritev(b, &iov, 1, 0, &e), 0);
	fx->d.disk->ops->close(a);
	disk->ops->close(b);
	free(p);
}

static void copy(struct fixture *fx, const char *from, const char *to, uint64_t n)
{
	copy_to(fx, from, fx->d.disk, to, n);
}

static void transfer_snapshot(struct fixture *fx, const struct snap_manifest *m)
{
	struct err e = { 0 };
	char from[96], to[96];
	uint32_t f;

	assert_int_equal(snap_dir_create(fx->d.disk, SHARD, 2, &e), 0);
	assert_int_equal(snap_dir_clear(fx->d.disk, SHARD, 2, false, &e), 0);
	for (f = 0; f < snap_files(m); f++) {
		snap_file_path(m, f, 1, from, sizeof from);
		snap_file_path(m, f, 2, to, sizeof to);
		if (snap_file_bytes(m, f))
			copy(fx, from, to, snap_file_bytes(m, f));
	}
}

static int verify_snapshot(struct fixture *fx, const struct snap_manifest *m)
{
	struct snap_check *c = snap_check_new(fx->d.disk, &kv_mem, NULL, m, 2);
	struct err e = { 0 };
	bool done = false;
	int rv = 0;

	while (!rv && !done)
		rv = snap_check_step(c, &done, &e);
	snap_check_free(c);
	return rv;
}

static void test_exported_snapshot_opens_as_identical_store(void **state)
{
	struct store_config cfg = config(2);
	struct snap_manifest m;
	struct store_meta expected;
	struct store *s;
	struct fixture fx;
	struct err e = { 0 };
	uint8_t a[32], b[32];
	uint32_t len;
	uint64_t i;

	(void)state;
	fixture_init(&fx);
	populate_store(&fx, 20);
	assert_int_equal(snap_export(fx.s, &m, &e), 0);
	assert_int_equal(m.index, 21);
	assert_int_equal(m.leaves, 40);
	assert_true(m.n_segments > 3);
	transfer_snapshot(&fx, &m);
	assert_int_equal(verify_snapshot(&fx, &m), 0);
	assert_int_equal(store_open(&s, fx.d.disk, &kv_mem, NULL, &cfg, &e), 0);
	assert_int_equal(store_meta(s)->applied_index, 21);
	assert_int_equal(store_meta(s)->conf_len, 10);
	assert_memory_equal(store_meta(s)->conf, "the voters", 10);
	/* Appending the same entry gives the copy the same state as the original. */
	append(s, 22);
	store_root(s, a);
	store_root(fx.s, b);
	assert_memory_equal(a, b, 32);
	expected = *store_meta(s);
	assert_memory_equal(expected.chain, store_meta(fx.s)->chain, 32);
	for (i = 2; i <= 22; i++)
		assert_non_null(row_get(s, 1, &i, 8, &len));
	assert_int_equal(store_key_last(s, 1), 22);
	store_close(s);
	store_close(fx.s);
	snap_release(&m);
	fixture_free(&fx);
}

/* Delivers the segments a few bytes at a time, and verifies after each delivery. Damages byte
 * `corrupt_at` of the second segment. */
static int verify_while_receiving(struct fixture *fx, const struct snap_manifest *m,
				  uint64_t corrupt_at)
{
	struct snap_check *c = snap_check_new(fx->d.disk, &kv_mem, NULL, m, 2);
	const struct disk_ops *ops = fx->d.disk->ops;
	static uint8_t bytes[16384];
	struct err e = { 0 };
	bool done = false;
	int rv = 0;

	transfer_snapshot(fx, m);
	for (uint32_t k = 0; k < m->n_segments; k++) {
		struct disk_file *f;
		char path[96];
		size_t size;

		snap_file_path(m, 2 * k + 1, 2, path, sizeof path);
		assert_int_equal(ops->open(fx->d.disk, path, DISK_WRITE, &f, &e), 0);
		assert_int_equal(ops->pread(f, bytes, sizeof bytes, 0, &size, &e), 0);
		assert_int_equal(ops->truncate(f, 0, &e), 0);
		if (k == 1 && corrupt_at < size)
			bytes[corrupt_at] ^= 1;
		for (size_t at = 0; at < size; at += 97) {
			struct iovec iov = { bytes + at, size - at < 97 ? size - at : 97 };

			assert_int_equal(ops->pwritev(f, &iov, 1, at, &e), 0);
			assert_int_equal(snap_check_segments(c, k, &e), 0);
		}
		ops->close(f);
	}
	while (!rv && !done)
		rv = snap_check_step(c, &done, &e);
	snap_check_free(c);
	return rv;
}

static void test_growing_segments_are_verified(void **state)
{
	struct snap_manifest m;
	struct fixture fx;
	struct err e = { 0 };

	(void)state;
	fixture_init(&fx);
	populate_store(&fx, 20);
	assert_int_equal(snap_export(fx.s, &m, &e), 0);
	assert_int_equal(verify_while_receiving(&fx, &m, 40), ERR_CORRUPT);
	assert_int_equal(verify_while_receiving(&fx, &m, SEGMENT_HEADER + FRAME_HEADER),
			 ERR_CORRUPT);
	assert_int_equal(verify_while_receiving(&fx, &m, m.segments[1].bytes + 40), ERR_CORRUPT);
	assert_int_equal(verify_while_receiving(&fx, &m, UINT64_MAX), 0);
	store_close(fx.s);
	snap_release(&m);
	fixture_free(&fx);
}

/* Trims two segments and redacts all records of the third. */
static void trim_and_compact(struct fixture *fx)
{
	struct store_segment segment;
	struct compaction *r;
	struct err e = { 0 };
	uint8_t bits[100];
	unsigned i;
	bool done = false;

	checkpoint(fx);
	for (i = 0; i < 2; i++) {
		store_segment_info(fx->s, 0, &segment);
		store_trim(fx->s, segment.base, segment.end, segment.end);
	}
	store_segment_info(fx->s, 0, &segment);
	memset(bits, 0xff, sizeof bits);
	store_mark_dead(fx->s, segment.base, 1, 0, bits,
			(uint32_t)(segment.end - segment.base + 7) / 8);
	store_request_compaction(fx->s, segment.base, segment.end, 1);
	r = store_compaction_begin(fx->s);
	assert_non_null(r);
	while (!done)
		assert_int_equal(compaction_step(r, 1 << 20, &done, &e), 0);
	assert_true(store_compaction_commit(fx->s, r));
	compaction_free(r);
	checkpoint(fx);
	checkpoint(fx);
}

static bool count_redacted(void *arg, const struct record *r)
{
	*(unsigned *)arg += r->flags & RECORD_REDACTED;
	return true;
}

/* Flips a bit in the Merkle peaks that summarize the trimmed records in a segment header, and
 * re-encodes the header so that its checksum is valid. */
static void corrupt_merkle_peak(struct fixture *fx, const char *path, unsigned at)
{
	const struct disk_ops *ops = fx->d.disk->ops;
	uint8_t page[SEGMENT_HEADER];
	struct iovec iov = { page, sizeof page };
	struct segment_header h;
	struct disk_file *f;
	struct err e = { 0 };
	size_t got;

	assert_int_equal(ops->open(fx->d.disk, path, DISK_WRITE, &f, &e), 0);
	assert_int_equal(ops->pread(f, page, sizeof page, 0, &got, &e), 0);
	assert_int_equal(segment_header_decode(&h, page, &e), 0);
	assert_true(h.tree.n > at / 32);
	h.tree.peak[at / 32][at % 32] ^= (uint8_t)(1u << at % 8);
	segment_header_encode(&h, page);
	assert_int_equal(ops->pwritev(f, &iov, 1, 0, &e), 0);
	ops->close(f);
}

static void test_trimmed_snapshot_is_verified_from_first_segment_header(void **state)
{
	struct store_config cfg = config(2);
	struct snap_manifest m, round_trip;
	struct buf b = BUF_INIT;
	struct store *s;
	struct fixture fx;
	struct err e = { 0 };
	uint8_t a[32], expected[32];
	unsigned redacted = 0, i;
	char path[96];

	(void)state;
	fixture_init(&fx);
	populate_store(&fx, 20);
	trim_and_compact(&fx);
	assert_int_equal(snap_export(fx.s, &m, &e), 0);
	assert_true(m.base > 0 && m.base == store_trim_offset(fx.s));
	snap_encode(&m, &b);
	assert_int_equal(snap_decode(&round_trip, b.data, b.len, &e), 0);
	assert_int_equal(round_trip.base, m.base);
	snap_release(&round_trip);
	buf_release(&b);
	for (i = 0; i < 32 * (unsigned)__builtin_popcountll(m.base); i += 7) {
		transfer_snapshot(&fx, &m);
		snap_file_path(&m, 1, 2, path, sizeof path);
		corrupt_merkle_peak(&fx, path, i);
		assert_int_equal(verify_snapshot(&fx, &m), ERR_CORRUPT);
	}
	transfer_snapshot(&fx, &m);
	assert_int_equal(verify_snapshot(&fx, &m), 0);
	assert_int_equal(store_open(&s, fx.d.disk, &kv_mem, NULL, &cfg, &e), 0);
	assert_int_equal(store_trim_offset(s), m.base);
	assert_int_equal(store_pending_deletes(s), 0);
	assert_int_equal(store_read(s, m.base, UINT32_MAX, count_redacted, &redacted, &e), 0);
	assert_true(redacted > 0);
	assert_int_equal(store_read(s, m.base - 1, 1, count_redacted, &redacted, &e),
			 ERR_TRUNCATED);
	append(s, 23);
	append(fx.s, 23);
	store_root(s, a);
	store_root(fx.s, expected);
	assert_memory_equal(a, expected, 32);
	store_close(s);
	store_close(fx.s);
	snap_release(&m);
	fixture_free(&fx);
}

static void test_export_requires_a_checkpoint(void **state)
{
	struct store_config cfg = config(1);
	struct snap_manifest m;
	struct fixture fx;
	struct err e = { 0 };

	(void)state;
	fixture_init(&fx);
	assert_int_equal(store_open(&fx.s, fx.d.disk, &kv_mem, NULL, &cfg, &e), 0);
	append(fx.s, 2);
	assert_int_equal(snap_export(fx.s, &m, &e), ERR_NOT_FOUND);
	store_close(fx.s);
	fixture_free(&fx);
}

static void test_export_detects_a_missing_row(void **state)
{
	static const struct {
		uint8_t key[9], len;
	} rows[] = { { { 1, 2 }, 9 }, { { T_STORE_SEGMENT }, 9 }, { "\0meta", 5 } };
	struct snap_manifest m;
	struct fixture fx;
	struct err e;

	(void)state;
	for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
		fixture_init(&fx);
		populate_store(&fx, 12);
		assert_int_equal(kv_mem.begin(fx.s->kv, &e), 0);
		assert_int_equal(kv_mem.del(fx.s->kv, rows[i].key, rows[i].len, &e), 0);
		assert_int_equal(kv_mem.commit(fx.s->kv, &e), 0);
		kv_mem.renew(fx.s->kv);
		assert_int_equal(snap_export(fx.s, &m, &e), ERR_CORRUPT);
		store_close(fx.s);
		fixture_free(&fx);
	}
}

static bool measure_row(void *arg, const void *key, size_t klen, const void *val, size_t vlen)
{
	(void)key;
	(void)val;
	*(size_t *)arg = 8 + klen + vlen;
	return true;
}

static void test_edit_does_not_conceal_a_missing_row(void **state)
{
	const struct snap_edit edit = { .conf = "new", .conf_len = 3 };
	struct snap_manifest m;
	struct fixture fx;
	size_t last_row = 0;
	struct err e;

	(void)state;
	fixture_init(&fx);
	populate_store(&fx, 12);
	assert_int_equal(snap_export(fx.s, &m, &e), 0);
	assert_int_equal(kv_mem.walk_all(fx.s->kv, measure_row, &last_row, &e), 0);
	m.rows--;
	m.rows_bytes -= last_row;
	copy(&fx, "shards/0005-1/rows.snap", "shards/0005-1/input", m.rows_bytes);
	assert_int_equal(snap_edit_rows(fx.d.disk, &m, 1, "input", &edit, &e), ERR_CORRUPT);
	assert_non_null(strstr(e.msg, "the rows do not match"));
	store_close(fx.s);
	snap_release(&m);
	fixture_free(&fx);
}

/* A flipped bit in the rows file or a segment fails verification. One in an index file does not,
 * because the index can be rebuilt. */
static void test_corruption_is_detected_throughout_the_files(void **state)
{
	struct snap_manifest m;
	struct fixture fx;
	struct err e = { 0 };
	uint32_t f;
	uint64_t off;

	(void)state;
	fixture_init(&fx);
	populate_store(&fx, 12);
	assert_int_equal(snap_export(fx.s, &m, &e), 0);
	for (f = 0; f < snap_files(&m); f++) {
		uint64_t size = snap_file_bytes(&m, f);

		for (off = 0; off < size; off += 1 + size / 41) {
			char path[96];

			transfer_snapshot(&fx, &m);
			snap_file_path(&m, f, 2, path, sizeof path);
			assert_true(disk_sim_flip(fx.d.ds, path, off, (unsigned)off % 8));
			if (f && f % 2 == 0) {
				assert_int_equal(verify_snapshot(&fx, &m), 0);
				continue;
			}
			assert_int_equal(verify_snapshot(&fx, &m), ERR_CORRUPT);
		}
	}
	store_close(fx.s);
	snap_release(&m);
	fixture_free(&fx);
}

struct file_stream {
	struct disk *disk;
	struct disk_file *file;
	uint64_t offset;
	struct tree_prefix *prefix;
};

static int read_stream(void *arg, void *p, size_t n, struct err *e)
{
	struct file_stream *s = arg;
	size_t n_read;

	assert_int_equal(s->disk->ops->pread(s->file, p, n, s->offset, &n_read, e), 0);
	assert_int_equal(n_read, n);
	s->offset += n;
	return 0;
}

static void collect_row(void *arg, unsigned table, const void *key, unsigned klen, const void *val,
			uint32_t vlen)
{
	const struct file_stream *s = arg;

	if (s->prefix && table == T_STORE_TREE)
		tree_prefix_add_row(s->prefix, key, klen, val, vlen);
}

static int verify_file(struct fixture *fx, const struct snap_manifest *m, uint32_t file,
		       struct tree_prefix *prefix)
{
	struct file_stream s = { .disk = fx->d.disk, .prefix = prefix };
	struct snap_stream stream = { .read = read_stream, .on_row = collect_row, .arg = &s };
	char path[96];
	struct err e;
	int rv;

	snap_file_path(m, file, 1, path, sizeof path);
	assert_int_equal(s.disk->ops->open(s.disk, path, DISK_READ, &s.file, &e), 0);
	rv = snap_verify_file(m, file, &stream, &e);
	s.disk->ops->close(s.file);
	return rv;
}

static void test_every_byte_of_a_streamed_file_is_verified(void **state)
{
	struct snap_manifest m;
	struct fixture fx;
	char path[96];
	struct err e;

	(void)state;
	fixture_init(&fx);
	populate_store(&fx, 16);
	trim_and_compact(&fx);
	assert_int_equal(snap_export(fx.s, &m, &e), 0);
	for (uint32_t f = 0; f < snap_files(&m); f += f ? 2 : 1) {
		snap_file_path(&m, f, 1, path, sizeof path);
		for (uint64_t off = 0; off < snap_file_bytes(&m, f); off++) {
			assert_true(disk_sim_flip(fx.d.ds, path, off, (unsigned)off % 8));
			assert_int_equal(verify_file(&fx, &m, f, NULL), ERR_CORRUPT);
			assert_true(disk_sim_flip(fx.d.ds, path, off, (unsigned)off % 8));
		}
		assert_int_equal(verify_file(&fx, &m, f, NULL), 0);
	}
	store_close(fx.s);
	snap_release(&m);
	fixture_free(&fx);
}

static void test_row_stream_yields_every_earlier_root(void **state)
{
	uint8_t roots[300][32], root[32];
	struct snap_manifest m;
	struct fixture fx;
	struct err e;

	(void)state;
	fixture_init(&fx);
	populate_store(&fx, 18);
	for (uint64_t i = 20; i < 300; i++) {
		store_root(fx.s, roots[i]);
		append(fx.s, i + 1);
	}
	trim_and_compact(&fx);
	assert_int_equal(snap_export(fx.s, &m, &e), 0);
	for (uint64_t i = 20; i < 300; i++) {
		struct tree_prefix prefix = { .size = 2 * (i - 1) };

		assert_int_equal(verify_file(&fx, &m, 0, &prefix), 0);
		assert_true(tree_prefix_root(&prefix, root));
		assert_memory_equal(root, roots[i], 32);
	}
	store_close(fx.s);
	snap_release(&m);
	fixture_free(&fx);
}

/* One verification pass deletes every corrupt segment, so that all can be fetched again together,
 * and keeps the intact ones. */
static void test_verification_deletes_all_corrupt_segments(void **state)
{
	struct snap_manifest m;
	struct disk_file *f;
	struct fixture fx;
	struct err e = { 0 };
	char path[96];
	uint32_t k;

	(void)state;
	fixture_init(&fx);
	populate_store(&fx, 40);
	assert_int_equal(snap_export(fx.s, &m, &e), 0);
	assert_true(m.n_segments > 6);
	transfer_snapshot(&fx, &m);
	for (k = 1; k < m.n_segments; k += 2) {
		snap_file_path(&m, 2 * k + 1, 2, path, sizeof path);
		assert_true(disk_sim_flip(fx.d.ds, path, m.segments[k].bytes / 2, 1));
	}
	assert_int_equal(verify_snapshot(&fx, &m), ERR_CORRUPT);
	for (k = 0; k < m.n_segments; k++) {
		snap_file_path(&m, 2 * k + 1, 2, path, sizeof path);
		assert_int_equal(fx.d.disk->ops->open(fx.d.disk, path, DISK_READ, &f, NULL),
				 k % 2 ? ERR_NOT_FOUND : 0);
		if (k % 2 == 0)
			fx.d.disk->ops->close(f);
	}
	store_close(fx.s);
	snap_release(&m);
	fixture_free(&fx);
}

/* Each iteration changes one manifest field, so that it no longer describes the files. */
static void test_mismatched_manifest_is_rejected(void **state)
{
	struct snap_manifest m, other;
	struct fixture fx;
	struct err e = { 0 };
	unsigned i;

	(void)state;
	fixture_init(&fx);
	populate_store(&fx, 12);
	assert_int_equal(snap_export(fx.s, &m, &e), 0);
	for (i = 0; i < 7; i++) {
		transfer_snapshot(&fx, &m);
		other = m;
		other.index += i == 0;
		other.digest += i == 1;
		other.rows += i == 2;
		other.chain[0] ^= i == 3;
		other.root[31] ^= i == 4;
		other.leaves += i == 5;
		other.conf[3] ^= i == 6;
		assert_int_equal(verify_snapshot(&fx, &other), ERR_CORRUPT);
	}
	store_close(fx.s);
	snap_release(&m);
	fixture_free(&fx);
}

/* ---- manifest ------------------------------------------------------------------- */

static void test_manifest_encoding_and_validation(void **state)
{
	struct snap_segment segs[2] = {
		{ .base = 0,
		  .end = 30,
		  .bytes = 5000,
		  .idx_bytes = 200,
		  .generation = 1,
		  .sealed = true,
		  .chain = { 7, 8 } },
		{ .base = 30, .end = 40, .bytes = 4400, .chain = { 1, 2, 3 } },
	};
	struct snap_manifest m = { .shard = SHARD,
				   .index = 21,
				   .term = 3,
				   .conf_index = 1,
				   .conf_len = 10,
				   .leaves = 40,
				   .chain = { 1, 2, 3 },
				   .root = { 4, 5, 6 },
				   .digest = 0x1234,
				   .rows = 9,
				   .rows_bytes = 1000,
				   .n_segments = 2,
				   .segments = segs };
	struct snap_manifest got;
	struct buf b = BUF_INIT, round_trip = BUF_INIT;
	struct err e = { 0 };
	uint8_t want[1024];
	size_t n, i;
	FILE *f;

	(void)state;
	memcpy(m.cluster_id, "cluster-0123456", 16);
	memcpy(m.conf, "the voters", 10);
	snap_encode(&m, &b);
	if (getenv("QUIPU_GOLDEN")) {
		f = fopen(GOLDEN, "wb");
		assert_non_null(f);
		assert_int_equal(fwrite(b.data, 1, b.len, f), b.len);
		assert_int_equal(fclose(f), 0);
	}
	f = fopen(GOLDEN, "rb");
	assert_non_null(f);
	n = fread(want, 1, sizeof want, f);
	fclose(f);
	assert_int_equal(n, b.len);
	assert_memory_equal(want, b.data, n);
	assert_int_equal(snap_decode(&got, b.data, b.len, &e), 0);
	assert_int_equal(got.id, m.id);
	snap_encode(&got, &round_trip);
	assert_int_equal(round_trip.len, b.len);
	assert_memory_equal(round_trip.data, b.data, b.len);
	snap_release(&got);
	for (i = 0; i < b.len; i++) {
		b.data[i] ^= 1;
		assert_true(snap_decode(&got, b.data, b.len, &e) < 0);
		b.data[i] ^= 1;
		assert_true(snap_decode(&got, b.data, i, &e) < 0);
	}
	/* The checksum is valid, but there is a gap between the segments. */
	segs[1].base = segs[0].end = 29;
	segs[1].base = 31;
	buf_clear(&b);
	snap_encode(&m, &b);
	assert_int_equal(snap_decode(&got, b.data, b.len, &e), ERR_FORMAT);
	segs[1].base = 29;
	m.rows_bytes = SNAP_ROWS_MAX;
	buf_clear(&b);
	snap_encode(&m, &b);
	assert_int_equal(snap_decode(&got, b.data, b.len, &e), 0);
	snap_release(&got);
	/* An excessive size is rejected, because sums of file sizes would overflow. */
	m.rows_bytes = UINT64_MAX;
	buf_clear(&b);
	snap_encode(&m, &b);
	assert_int_equal(snap_decode(&got, b.data, b.len, &e), ERR_FORMAT);
	buf_release(&b);
	buf_release(&round_trip);
}

/* ---- journal -------------------------------------------------------------------- */

static void on_fatal(void *arg, const struct err *e)
{
	(void)arg;
	print_message("%s\n", e->msg);
	fail();
}

static void on_written(struct journal_req *r)
{
	((struct fixture *)r->arg)->d.done++;
}

static void submit(struct fixture *fx, struct journal *j, struct journal_req *r)
{
	r->shard = SHARD;
	r->cb = on_written;
	r->arg = fx;
	fx->d.done = 0;
	assert_int_equal(journal_submit(j, r), 0);
	while (!fx->d.done) {
		journal_flush(j);
		sim_step(&fx->d.sim, &(int){ 0 });
	}
}

static void write_entry(struct fixture *fx, struct journal *j, uint64_t index, uint64_t term,
			uint32_t len)
{
	struct entry *en = entry_new(SHARD, len);
	struct journal_req r = { .entries = &en, .n_entries = 1 };

	memset(entry_payload(en), 2, len);
	en->index = index;
	en->term = term;
	submit(fx, j, &r);
	entry_unref(en);
}

static struct journal *reopen(struct fixture *fx, struct journal *j)
{
	struct journal_config cfg = { .node_id = 2,
				      .file_size = 256u << 10,
				      .max_bytes = 1u << 20,
				      .queue_bytes = 1u << 20 };
	struct err e = { 0 };

	if (j)
		journal_close(j);
	assert_int_equal(journal_open(&j, fx->d.disk, &fx->d.sim.clock, &cfg, on_fatal, fx, &e), 0);
	return j;
}

static void assert_shard_state(const struct journal *j, uint32_t generation, uint64_t first,
			       uint64_t last, uint64_t ckpt)
{
	const struct journal_shard *s = journal_shard(j, SHARD);

	assert_false(s->faulty);
	assert_int_equal(s->generation, generation);
	assert_int_equal(s->first_index, first);
	assert_int_equal(s->last_index, last);
	assert_int_equal(s->checkpoint_index, ckpt);
	assert_int_equal(s->term, 4);
	assert_int_equal(s->vote, 2);
}

/* An install record discards all earlier entries, even those with a higher index, and later entries
 * follow it. This holds after a restart, and after the record's journal file has been recycled. */
static void test_install_record_discards_earlier_entries(void **state)
{
	struct journal_req vote = { .has_vote = true, .term = 4, .vote = 2 };
	struct journal_req install = { .install_generation = 2,
				       .install_index = 100,
				       .install_term = 4 };
	struct journal *j;
	struct fixture fx;
	uint64_t i;

	(void)state;
	fixture_init(&fx);
	j = reopen(&fx, NULL);
	submit(&fx, j, &vote);
	for (i = 1; i <= 110; i++)
		write_entry(&fx, j, i, 3, 100);
	submit(&fx, j, &install);
	assert_shard_state(j, 2, 101, 100, 100);
	assert_int_equal(journal_term(j, SHARD, 105), 0);
	j = reopen(&fx, j);
	assert_shard_state(j, 2, 101, 100, 100);
	for (i = 101; i <= 104; i++)
		write_entry(&fx, j, i, 4, 100);
	assert_shard_state(j, 2, 101, 104, 100);
	j = reopen(&fx, j);
	assert_shard_state(j, 2, 101, 104, 100);
	assert_int_equal(journal_term(j, SHARD, 103), 4);
	for (i = 105; i <= 1200; i++) {
		struct journal_req ckpt = { .has_checkpoint = true,
					    .checkpoint_index = i,
					    .checkpoint_term = 4 };

		write_entry(&fx, j, i, 4, 3000);
		if (i % 20 == 0)
			submit(&fx, j, &ckpt);
	}
	assert_true(journal_shard(j, SHARD)->first_index > 200);
	i = journal_shard(j, SHARD)->first_index;
	j = reopen(&fx, j);
	assert_shard_state(j, 2, i, 1200, 1200);
	/* A second install replaces the first. */
	install.install_generation = 3;
	install.install_index = 5000;
	submit(&fx, j, &install);
	j = reopen(&fx, j);
	assert_shard_state(j, 3, 5001, 5000, 5000);
	journal_close(j);
	fixture_free(&fx);
}

/* A repair record switches to a new directory generation but keeps the entries and the vote. */
static void test_repair_record_keeps_entries_and_vote(void **state)
{
	struct journal_req ckpt = { .has_checkpoint = true,
				    .checkpoint_index = 50,
				    .checkpoint_term = 3 };
	struct journal_req vote = { .has_vote = true, .term = 4, .vote = 2 };
	struct journal_req repair = { .has_vote = true,
				      .term = 4,
				      .install_generation = 2,
				      .install_keeps_log = true,
				      .install_index = 80,
				      .install_term = 3 };
	struct journal_req install = { .install_generation = 1,
				       .install_index = 20,
				       .install_term = 3 };
	struct journal *j;
	struct fixture fx;
	uint64_t i;

	(void)state;
	fixture_init(&fx);
	j = reopen(&fx, NULL);
	submit(&fx, j, &vote);
	/* Replaying this earlier install during recovery must not undo the repair. */
	submit(&fx, j, &install);
	for (i = 21; i <= 110; i++)
		write_entry(&fx, j, i, 3, 100);
	submit(&fx, j, &ckpt);
	submit(&fx, j, &repair);
	for (i = 0; i < 2; i++) {
		assert_shard_state(j, 2, 21, 110, 80);
		assert_int_equal(journal_term(j, SHARD, 110), 3);
		assert_int_equal(journal_shard(j, SHARD)->checkpoint_term, 3);
		j = reopen(&fx, j);
	}
	/* The repair persists after its file is recycled and only file headers record it. */
	for (i = 111; i <= 1200; i++) {
		struct journal_req next_ckpt = { .has_checkpoint = true,
						 .checkpoint_index = i,
						 .checkpoint_term = 4 };

		write_entry(&fx, j, i, 4, 3000);
		if (i % 20 == 0)
			submit(&fx, j, &next_ckpt);
	}
	i = journal_shard(j, SHARD)->first_index;
	assert_true(i > 200);
	j = reopen(&fx, j);
	assert_shard_state(j, 2, i, 1200, 1200);
	journal_close(j);
	fixture_free(&fx);
}

/* An install discards the shard's queued requests, but their callbacks still run. */
static void test_install_discards_queued_requests(void **state)
{
	struct journal_req vote = { .has_vote = true, .term = 4, .vote = 2 };
	struct journal_req queued[2] = { { .shard = SHARD }, { .shard = SHARD } };
	struct journal_req install = { .shard = SHARD,
				       .install_generation = 2,
				       .install_index = 100,
				       .install_term = 4,
				       .cb = on_written };
	struct entry *en[2];
	struct journal *j;
	struct fixture fx;
	unsigned i;

	(void)state;
	fixture_init(&fx);
	j = reopen(&fx, NULL);
	submit(&fx, j, &vote);
	write_entry(&fx, j, 1, 3, 100);
	fx.d.done = 0;
	for (i = 0; i < 2; i++) {
		en[i] = entry_new(SHARD, 50);
		memset(entry_payload(en[i]), 2, 50);
		en[i]->index = 2 + i;
		en[i]->term = 4;
		queued[i].entries = &en[i];
		queued[i].n_entries = 1;
		queued[i].truncate_from = i ? 0 : 2;
		queued[i].cb = on_written;
		queued[i].arg = &fx;
		assert_int_equal(journal_submit(j, &queued[i]), 0);
	}
	install.arg = &fx;
	assert_int_equal(journal_submit(j, &install), 0);
	while (fx.d.done < 3) {
		journal_flush(j);
		sim_step(&fx.d.sim, &(int){ 0 });
	}
	for (i = 0; i < 2; i++)
		entry_unref(en[i]);
	assert_true(journal_idle(j));
	assert_shard_state(j, 2, 101, 100, 100);
	j = reopen(&fx, j);
	assert_shard_state(j, 2, 101, 100, 100);
	journal_close(j);
	fixture_free(&fx);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_manifest_encoding_and_validation),
		cmocka_unit_test(test_exported_snapshot_opens_as_identical_store),
		cmocka_unit_test(test_trimmed_snapshot_is_verified_from_first_segment_header),
		cmocka_unit_test(test_growing_segments_are_verified),
		cmocka_unit_test(test_export_requires_a_checkpoint),
		cmocka_unit_test(test_export_detects_a_missing_row),
		cmocka_unit_test(test_edit_does_not_conceal_a_missing_row),
		cmocka_unit_test(test_corruption_is_detected_throughout_the_files),
		cmocka_unit_test(test_every_byte_of_a_streamed_file_is_verified),
		cmocka_unit_test(test_row_stream_yields_every_earlier_root),
		cmocka_unit_test(test_verification_deletes_all_corrupt_segments),
		cmocka_unit_test(test_mismatched_manifest_is_rejected),
		cmocka_unit_test(test_install_record_discards_earlier_entries),
		cmocka_unit_test(test_repair_record_keeps_entries_and_vote),
		cmocka_unit_test(test_install_discards_queued_requests),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
