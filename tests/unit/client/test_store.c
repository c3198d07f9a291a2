/* Tests the client's store file: recovery from truncation at every byte, detection of corruption,
 * locking, and the on-disk format. Each test runs in its own temporary directory. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/crypto/hash.h"
#include "client/store/store_file.h"

#include <fcntl.h>
#include <inttypes.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define ACCOUNT 0x4f0c9a1be2d37715ull
#define DEVICE 3

struct files {
	char dir[64], path[96];
};

static int setup(void **state)
{
	struct files *f = calloc(1, sizeof *f);

	snprintf(f->dir, sizeof f->dir, "/tmp/quipu-store-XXXXXX");
	assert_non_null(mkdtemp(f->dir));
	snprintf(f->path, sizeof f->path, "%s/device.log", f->dir);
	*state = f;
	return 0;
}

static int teardown(void **state)
{
	struct files *f = *state;

	unlink(f->path);
	rmdir(f->dir);
	free(f);
	return 0;
}

static struct store_file *open_ok(const struct files *f)
{
	struct store_file *s;
	struct err e = { 0 };

	if (store_file_open(&s, f->path, ACCOUNT, DEVICE, &e))
		fail_msg("%s", e.msg);
	return s;
}

static int try_open(const struct files *f, struct err *e)
{
	struct store_file *s;
	int rv = store_file_open(&s, f->path, ACCOUNT, DEVICE, e);

	if (rv == 0)
		store_file_close(s, NULL);
	return rv;
}

static uint8_t *read_file(const char *path, size_t *n)
{
	FILE *f = fopen(path, "rb");
	uint8_t *p = xmalloc(1 << 20);

	assert_non_null(f);
	*n = fread(p, 1, 1 << 20, f);
	fclose(f);
	return p;
}

static void write_file(const char *path, const uint8_t *p, size_t n)
{
	FILE *f = fopen(path, "wb");

	assert_non_null(f);
	assert_int_equal(fwrite(p, 1, n, f), n);
	fclose(f);
}

/* ---- store operations and the resulting state ----------------------------- */

static void put(struct store_file *s, uint64_t seq, const char *body)
{
	struct client_entry e = { .seq = seq,
				  .to = 9,
				  .after = seq - 1,
				  .seen = 4,
				  .cls = 1,
				  .ttl = 60,
				  .body = (const uint8_t *)body,
				  .body_len = (uint32_t)strlen(body) };
	struct client_store *cs = store_file_store(s);

	memset(e.mid, (int)seq, 16);
	assert_int_equal(cs->ops->put(cs, &e, NULL), 0);
}

static void settle(struct store_file *s, uint64_t seq, const char *problem)
{
	struct client_settled d = { .seq = seq,
				    .to = 9,
				    .problem = problem,
				    .outcome = problem ? CLIENT_REJECTED : CLIENT_ACKED,
				    .lamport = problem ? 0 : 50 + seq };
	struct client_store *cs = store_file_store(s);

	assert_int_equal(cs->ops->settle(cs, &d, NULL), 0);
}

static void record(struct store_file *s, uint64_t n, const char *body)
{
	struct client_record r = { .n = n,
				   .from = 9,
				   .device = 1,
				   .seq = n,
				   .lamport = 100 + n,
				   .stamp = 100 + n,
				   .cls = 1,
				   .body = (const uint8_t *)body,
				   .body_len = (uint32_t)strlen(body) };
	struct client_store *cs = store_file_store(s);

	assert_int_equal(cs->ops->record(cs, &r, NULL), 0);
}

static void sync_ok(struct store_file *s)
{
	struct client_store *cs = store_file_store(s);
	struct err e = { 0 };

	if (cs->ops->sync(cs, &e))
		fail_msg("%s", e.msg);
}

/* The loaded state as one line: each unsettled send as "seq/class=body", then the cursor, the
 * Lamport clock and the last sequence number. */
struct state_summary {
	char text[512];
};

static void summarize_entry(void *arg, const struct client_entry *e)
{
	struct state_summary *t = arg;
	size_t n = strlen(t->text);

	snprintf(t->text + n, sizeof t->text - n, " %" PRIu64 "/%u=%.*s", e->seq, e->cls,
		 (int)e->body_len, (const char *)e->body);
}

static void summarize(struct store_file *s, struct state_summary *t)
{
	struct client_store *cs = store_file_store(s);
	struct client_meta m;
	size_t n;

	t->text[0] = 0;
	assert_int_equal(cs->ops->load(cs, &m, summarize_entry, t, NULL), 0);
	n = strlen(t->text);
	snprintf(t->text + n, sizeof t->text - n, " c=%" PRIu64 " l=%" PRIu64 " s=%" PRIu64,
		 m.cursor, m.lamport, m.seq);
}

/* The fixed sequence of operations that the tests below apply. */
#define OPS 9
static void do_op(struct store_file *s, int i)
{
	switch (i) {
	case 0:
		put(s, 1, "one");
		break;
	case 1:
		put(s, 2, "two, which is longer");
		break;
	case 2:
		record(s, 1, "hello");
		break;
	case 3:
		settle(s, 1, NULL);
		break;
	case 4:
		record(s, 2, "");
		break;
	case 5:
		put(s, 3, "three");
		break;
	case 6:
		settle(s, 3, "unknown-recipient");
		break;
	case 7:
		record(s, 3, "a body of some bytes, so that flips hit it");
		break;
	case 8:
		put(s, 4, "four");
		break;
	}
}

/* Sets summary[i] to the state and at[i] to the file size after the first i operations. Leaves a
 * file that contains all operations, synced in batches of three. */
static void build_test_file(const struct files *f, struct state_summary summary[OPS + 1],
			    size_t at[OPS + 1])
{
	struct store_file *s;
	struct stat st;
	int i, k;

	for (i = 0; i <= OPS; i++) {
		unlink(f->path);
		s = open_ok(f);
		for (k = 0; k < i; k++) {
			do_op(s, k);
			if (k % 3 == 2)
				sync_ok(s);
		}
		sync_ok(s);
		stat(f->path, &st);
		at[i] = (size_t)st.st_size;
		store_file_close(s, NULL);
		s = open_ok(f);
		summarize(s, &summary[i]);
		store_file_close(s, NULL);
	}
	/* Write the file again and cut off the close marker, as if the process had been killed. */
	unlink(f->path);
	s = open_ok(f);
	for (k = 0; k < OPS; k++) {
		do_op(s, k);
		if (k % 3 == 2)
			sync_ok(s);
	}
	store_file_close(s, NULL);
	assert_int_equal(truncate(f->path, (off_t)at[OPS]), 0);
}

static void state_is_restored_after_reopening(void **state)
{
	struct files *f = *state;
	struct state_summary summary[OPS + 1];
	size_t at[OPS + 1];

	build_test_file(f, summary, at);
	assert_string_equal(summary[0].text, " c=0 l=0 s=0");
	assert_string_equal(summary[2].text, " 1/1=one 2/1=two, which is longer c=0 l=0 s=2");
	assert_string_equal(summary[OPS].text, " 2/1=two, which is longer 4/1=four c=3 l=104 s=4");
}

/* Recovery keeps all complete records, and the file can be appended to afterward. */
static void every_truncation_recovers_a_prefix(void **state)
{
	struct files *f = *state;
	struct state_summary summary[OPS + 1], actual;
	size_t at[OPS + 1], n, cut, i;
	struct store_file *s;
	uint8_t *p;

	build_test_file(f, summary, at);
	p = read_file(f->path, &n);
	for (cut = 0; cut <= n; cut++) {
		write_file(f->path, p, cut);
		s = open_ok(f);
		summarize(s, &actual);
		/* A record may be complete without its trailing padding. */
		for (i = OPS; i && at[i] > cut + 7; i--)
			;
		if (i && at[i] > cut && strcmp(actual.text, summary[i].text) != 0)
			i--;
		assert_string_equal(actual.text, summary[i].text);
		put(s, 77, "after");
		assert_int_equal(store_file_close(s, NULL), 0);
		s = open_ok(f);
		summarize(s, &actual);
		assert_non_null(strstr(actual.text, " 77/1=after c="));
		assert_int_equal(store_file_truncated_bytes(s), 0);
		store_file_close(s, NULL);
	}
	free(p);
}

/* A flipped bit is never loaded as data. If a later record proves that the offset had been synced,
 * opening fails and leaves the file unchanged. */
static void flipped_bits_are_detected(void **state)
{
	struct files *f = *state;
	struct state_summary summary[OPS + 1], actual;
	size_t at[OPS + 1], n, bit, i, after, detected = 0;
	struct err e;
	uint8_t *p, *q;

	build_test_file(f, summary, at);
	p = read_file(f->path, &n);
	/* Flip only about two bits per byte, because each open costs a sync. */
	for (bit = 0; bit < n * 8; bit += 3 + bit / 8 % 3) {
		struct store_file *s;
		int rv;

		p[bit / 8] ^= (uint8_t)(1u << bit % 8);
		write_file(f->path, p, n);
		rv = store_file_open(&s, f->path, ACCOUNT, DEVICE, &e);
		if (rv == 0) {
			summarize(s, &actual);
			for (i = 0; i <= OPS && strcmp(actual.text, summary[i].text); i++)
				;
			assert_true(i <= OPS);
			/* Only the last batch, which no later record proves synced, may be
			 * truncated. A flip in padding loses nothing. */
			assert_true(i == OPS || bit / 8 >= at[6]);
			store_file_close(s, NULL);
		} else {
			assert_true(rv == ERR_CORRUPT || rv == ERR_VERSION || rv == ERR_FORMAT);
			q = read_file(f->path, &after);
			assert_int_equal(after, n);
			assert_memory_equal(p, q, n);
			free(q);
			detected++;
		}
		p[bit / 8] ^= (uint8_t)(1u << bit % 8);
	}
	assert_true(detected > at[6] * 8 / 5);
	free(p);
}

/* The close marker allows corruption to be detected in the last batch too. */
static void corruption_after_a_clean_close_is_not_a_torn_write(void **state)
{
	struct files *f = *state;
	struct state_summary summary[OPS + 1];
	size_t at[OPS + 1], n, i;
	struct store_file *s;
	uint8_t *p;
	int k, rv;

	build_test_file(f, summary, at);
	unlink(f->path);
	s = open_ok(f);
	for (k = 0; k < OPS; k++)
		do_op(s, k);
	store_file_close(s, NULL);
	p = read_file(f->path, &n);
	for (i = 64; i < at[OPS]; i++) {
		p[i] ^= 0x10;
		write_file(f->path, p, n);
		rv = try_open(f, NULL);
		assert_true(rv == ERR_CORRUPT || (rv == 0 && (p[i] ^ 0x10) == 0));
		p[i] ^= 0x10;
	}
	free(p);
}

/* The pages of an unsynced batch can reach the disk out of order. The resulting hole is a torn
 * write, not corruption. */
static void hole_in_the_last_batch_is_a_torn_write(void **state)
{
	struct files *f = *state;
	struct state_summary summary[OPS + 1], actual;
	size_t at[OPS + 1], n, i;
	struct store_file *s;
	uint8_t *p;

	build_test_file(f, summary, at);
	p = read_file(f->path, &n);
	for (i = 6; i < OPS; i++) {
		uint8_t *q = xmalloc(n);

		memcpy(q, p, n);
		memset(q + at[i], 0, at[i + 1] - at[i]);
		write_file(f->path, q, n);
		s = open_ok(f);
		summarize(s, &actual);
		assert_string_equal(actual.text, summary[i].text);
		assert_int_equal(store_file_truncated_bytes(s), n - at[i]);
		store_file_close(s, NULL);
		free(q);
	}
	free(p);
}

/* ---- errors --------------------------------------------------------------- */

static void open_file_is_locked(void **state)
{
	struct files *f = *state;
	struct store_file *s = open_ok(f);
	struct err e;

	assert_int_equal(try_open(f, &e), ERR_LOCKED);
	assert_non_null(strstr(e.msg, f->path));
	store_file_close(s, NULL);
	assert_int_equal(try_open(f, &e), 0);
}

static void foreign_files_are_rejected_and_not_modified(void **state)
{
	struct files *f = *state;
	struct store_file *s = open_ok(f);
	struct err e;
	size_t n;
	uint8_t *p;

	store_file_close(s, NULL);
	assert_int_equal(store_file_open(&s, f->path, ACCOUNT + 1, DEVICE, &e), ERR_INVALID);
	assert_int_equal(store_file_open(&s, f->path, ACCOUNT, DEVICE + 1, &e), ERR_INVALID);
	write_file(f->path, (const uint8_t *)"dear diary", 10);
	assert_int_equal(try_open(f, &e), ERR_FORMAT);
	p = read_file(f->path, &n);
	assert_int_equal(n, 10);
	free(p);
	write_file(f->path, (const uint8_t *)"", 0);
	assert_int_equal(try_open(f, &e), 0);
}

/* The error message names the file, and all later syncs fail even if space becomes available. */
static void full_disk_error_is_reported_and_permanent(void **state)
{
	struct files *f = *state;
	struct store_file *s = open_ok(f);
	struct client_store *cs = store_file_store(s);
	struct rlimit old, small;
	struct err e = { 0 };

	signal(SIGXFSZ, SIG_IGN);
	getrlimit(RLIMIT_FSIZE, &old);
	small = old;
	small.rlim_cur = 100;
	setrlimit(RLIMIT_FSIZE, &small);
	put(s, 1, "one that does not fit into the file any more");
	assert_true(cs->ops->sync(cs, &e) < 0);
	assert_non_null(strstr(e.msg, f->path));
	setrlimit(RLIMIT_FSIZE, &old);
	assert_true(cs->ops->sync(cs, &e) < 0);
	assert_true(store_file_close(s, &e) < 0);
	/* Reopening truncates the partial write. */
	s = open_ok(f);
	assert_int_equal(store_file_truncated_bytes(s), 100 - 64);
	store_file_close(s, NULL);
}

static bool count_ops(void *arg, const struct store_op *op)
{
	int *n = arg;

	n[0]++;
	n[op->kind]++;
	return true;
}

static void scan_works_while_the_file_is_locked(void **state)
{
	struct files *f = *state;
	struct store_file *s = open_ok(f);
	int i, n[6] = { 0 };
	struct err e = { 0 };

	for (i = 0; i < OPS; i++)
		do_op(s, i);
	sync_ok(s);
	assert_int_equal(store_file_scan(f->path, count_ops, n, &e), 0);
	assert_int_equal(n[0], OPS);
	assert_int_equal(n[STORE_RECORD], 3);
	store_file_close(s, NULL);
	assert_int_equal(store_file_scan(f->dir, count_ops, n, &e), ERR_INVALID);
}

/* Writes the operations that encryption uses: an encrypted send with its envelope, and a
 * transaction with a record and a key row. */
static void write_encrypted_ops(struct store_file *s)
{
	struct client_store *cs = store_file_store(s);
	struct client_entry e = { .seq = 3,
				  .after = 2,
				  .to = 9,
				  .seen = 5,
				  .cls = 1,
				  .encrypted = true,
				  .body = (const uint8_t *)"(sealed)",
				  .body_len = 8 };
	struct client_out_envelope p = { .list_epoch = 4,
					 .own_list_epoch = 1,
					 .body = (const uint8_t *)"body",
					 .body_len = 4,
					 .keys = (const uint8_t *)"keys",
					 .keys_len = 4 };
	struct client_row row = {
		.table = 4, .id = 9, .sub = 1, .value = (const uint8_t *)"(row)", .len = 5
	};
	struct client_record r = { .n = 2,
				   .from = 9,
				   .device = 1,
				   .seq = 2,
				   .lamport = 102,
				   .stamp = 102,
				   .cls = 1,
				   .form = CLIENT_ENCRYPTED,
				   .body = (const uint8_t *)"(sealed)",
				   .body_len = 8 };

	assert_int_equal(cs->ops->put(cs, &e, NULL), 0);
	assert_int_equal(cs->ops->envelope(cs, 3, &p, NULL), 0);
	cs->ops->begin(cs);
	assert_int_equal(cs->ops->row(cs, &row, NULL), 0);
	assert_int_equal(cs->ops->record(cs, &r, NULL), 0);
	assert_int_equal(cs->ops->commit(cs, NULL), 0);
}

/* The golden file is the example in docs/reference/disk-format.md. The creation time is overwritten
 * with a fixed value before the comparison. */
static void file_format_matches_the_golden_file(void **state)
{
	static const char golden[] = "tests/golden/format/device.log";
	struct files *f = *state;
	struct store_file *s = open_ok(f);
	size_t n, want_n;
	uint8_t *p, *want;
	FILE *out;

	put(s, 1, "hello");
	sync_ok(s);
	settle(s, 1, NULL);
	record(s, 1, "hi");
	put(s, 2, "x");
	settle(s, 2, "unknown-recipient");
	write_encrypted_ops(s);
	store_file_close(s, NULL);
	p = read_file(f->path, &n);
	put_u64(p + 32, 1700000000000);
	put_u64(p + 56, xxh3(p, 56));
	if (getenv("QUIPU_GOLDEN")) {
		out = fopen(golden, "wb");
		assert_non_null(out);
		assert_int_equal(fwrite(p, 1, n, out), n);
		assert_int_equal(fclose(out), 0);
	}
	want = read_file(golden, &want_n);
	assert_int_equal(n, want_n);
	assert_memory_equal(p, want, n);
	/* A file with a newer format version is rejected and left unchanged. */
	put_u32(p + 8, STORE_FILE_VERSION + 1);
	put_u64(p + 56, xxh3(p, 56));
	write_file(f->path, p, n);
	assert_int_equal(try_open(f, NULL), ERR_VERSION);
	free(want);
	want = read_file(f->path, &want_n);
	assert_int_equal(want_n, n);
	assert_memory_equal(p, want, n);
	free(want);
	free(p);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(state_is_restored_after_reopening),
		T(every_truncation_recovers_a_prefix),
		T(flipped_bits_are_detected),
		T(corruption_after_a_clean_close_is_not_a_torn_write),
		T(hole_in_the_last_batch_is_a_torn_write),
		T(open_file_is_locked),
		T(foreign_files_are_rejected_and_not_modified),
		T(full_disk_error_is_reported_and_permanent),
		T(scan_works_while_the_file_is_locked),
		T(file_format_matches_the_golden_file),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
