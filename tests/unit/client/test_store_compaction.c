/* Tests key rows, atomic transactions and compaction in the client's store file, including the
 * purging of erased messages and the upgrade of older format versions. */
#include "base/alloc.h"
#include "client/store/store_file.h"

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

	snprintf(f->dir, sizeof f->dir, "/tmp/quipu-compaction-XXXXXX");
	assert_non_null(mkdtemp(f->dir));
	snprintf(f->path, sizeof f->path, "%s/device.log", f->dir);
	*state = f;
	return 0;
}

static int teardown(void **state)
{
	struct files *f = *state;
	char new_path[112];

	snprintf(new_path, sizeof new_path, "%s.new", f->path);
	unlink(new_path);
	unlink(f->path);
	rmdir(f->dir);
	free(f);
	return 0;
}

static struct client_store *open_ok(struct files *f, struct store_file **s)
{
	struct err e = { 0 };

	if (store_file_open(s, f->path, ACCOUNT, DEVICE, &e))
		fail_msg("%s", e.msg);
	return store_file_store(*s);
}

static void put_row(struct client_store *cs, uint64_t id, const void *p, size_t n)
{
	struct client_row r = { .table = 4, .id = id, .sub = 1, .value = p, .len = (uint32_t)n };

	assert_int_equal(cs->ops->row(cs, &r, NULL), 0);
}

static void put_record(struct client_store *cs, uint64_t n, enum client_form form)
{
	struct client_record r = { .n = n,
				   .from = 9,
				   .device = 1,
				   .seq = n,
				   .lamport = n,
				   .cls = 1,
				   .form = form,
				   .body = (const uint8_t *)"body",
				   .body_len = 4 };

	assert_int_equal(cs->ops->record(cs, &r, NULL), 0);
}

static void collect_row(void *arg, const struct client_row *r)
{
	key_rows_put(arg, r);
}

static void copy_entry(void *arg, const struct client_entry *e)
{
	*(struct client_entry *)arg = *e;
}

static off_t file_size(const struct files *f)
{
	struct stat st;

	assert_int_equal(stat(f->path, &st), 0);
	return st.st_size;
}

static void last_write_to_a_row_wins(void **state)
{
	struct files *f = *state;
	struct store_file *s;
	struct client_store *cs = open_ok(f, &s);
	struct key_rows rows;

	put_row(cs, 1, "one", 3);
	put_row(cs, 2, "two", 3);
	put_row(cs, 1, "ONE", 3);
	put_row(cs, 2, NULL, 0);
	store_file_close(s, NULL);
	cs = open_ok(f, &s);
	key_rows_init(&rows);
	cs->ops->rows(cs, collect_row, &rows);
	assert_int_equal(rows.n, 1);
	assert_memory_equal(key_rows_get(&rows, 4, 1, 1)->value, "ONE", 3);
	key_rows_release(&rows);
	store_file_close(s, NULL);
}

/* After truncation at any byte, the row and the record of a transaction are both present or both
 * absent. */
static void transactions_are_atomic(void **state)
{
	struct files *f = *state;
	struct client_entry e;
	struct client_meta m;
	struct store_file *s;
	struct client_store *cs = open_ok(f, &s);
	off_t before, after, cut;

	put_record(cs, 1, CLIENT_PLAIN);
	cs->ops->sync(cs, NULL);
	before = file_size(f);
	cs->ops->begin(cs);
	put_row(cs, 7, "state", 5);
	put_record(cs, 2, CLIENT_ENCRYPTED);
	assert_int_equal(cs->ops->commit(cs, NULL), 0);
	cs->ops->sync(cs, NULL);
	after = file_size(f);
	store_file_close(s, NULL);
	for (cut = after; cut >= before; cut--) {
		struct key_rows rows;

		assert_int_equal(truncate(f->path, cut), 0);
		cs = open_ok(f, &s);
		key_rows_init(&rows);
		cs->ops->rows(cs, collect_row, &rows);
		cs->ops->load(cs, &m, copy_entry, &e, NULL);
		assert_int_equal(m.cursor, rows.n + 1);
		assert_true(rows.n == 1 || cut < after);
		key_rows_release(&rows);
		store_file_close(s, NULL);
	}
}

static bool count_ops(void *arg, const struct store_op *op)
{
	((unsigned *)arg)[op->kind]++;
	return true;
}

static void compaction_drops_obsolete_rows_and_keeps_messages(void **state)
{
	struct files *f = *state;
	struct client_entry e = { .seq = 1,
				  .to = 9,
				  .cls = 1,
				  .encrypted = true,
				  .body = (const uint8_t *)"content",
				  .body_len = 7 },
			    got;
	struct client_out_envelope p = { .list_epoch = 2,
					 .body = (const uint8_t *)"cipher",
					 .body_len = 6,
					 .keys = (const uint8_t *)"k",
					 .keys_len = 1 };
	uint8_t *big = xcalloc(1, 100000);
	unsigned i, n[STORE_ERASE + 1] = { 0 };
	struct store_file *s;
	struct client_store *cs = open_ok(f, &s);
	struct client_meta m;
	struct key_rows rows;

	assert_int_equal(cs->ops->put(cs, &e, NULL), 0);
	assert_int_equal(cs->ops->envelope(cs, 1, &p, NULL), 0);
	for (i = 1; i <= 30; i++) {
		big[0] = (uint8_t)i;
		cs->ops->begin(cs);
		put_row(cs, 5, big, 100000);
		put_record(cs, i, CLIENT_ENCRYPTED);
		assert_int_equal(cs->ops->commit(cs, NULL), 0);
	}
	store_file_close(s, NULL);
	assert_true(file_size(f) > 3000000);
	cs = open_ok(f, &s);
	assert_true(file_size(f) < 110000);
	/* The compacted file is still locked. */
	assert_int_equal(
		store_file_open(&(struct store_file *){ NULL }, f->path, ACCOUNT, DEVICE, NULL),
		ERR_LOCKED);
	put_record(cs, 31, CLIENT_PLAIN);
	store_file_close(s, NULL);
	assert_int_equal(store_file_scan(f->path, count_ops, n, NULL), 0);
	assert_int_equal(n[STORE_RECORD], 31);
	assert_int_equal(n[STORE_ROW], 1);
	cs = open_ok(f, &s);
	key_rows_init(&rows);
	cs->ops->rows(cs, collect_row, &rows);
	assert_int_equal(key_rows_get(&rows, 4, 5, 1)->value[0], 30);
	key_rows_release(&rows);
	store_file_close(s, NULL);
	/* The unsettled send keeps its envelope, which the server may already have received. */
	cs = open_ok(f, &s);
	cs->ops->load(cs, &m, copy_entry, &got, NULL);
	assert_int_equal(got.envelope.list_epoch, 2);
	assert_int_equal(m.cursor, 31);
	store_file_close(s, NULL);
	free(big);
}

static bool file_contains(const struct files *f, const char *text)
{
	size_t n = (size_t)file_size(f);
	char *p = xmalloc(n);
	FILE *in = fopen(f->path, "rb");
	bool found;

	assert_non_null(in);
	assert_int_equal(fread(p, 1, n, in), n);
	fclose(in);
	found = memmem(p, n, text, strlen(text));
	free(p);
	return found;
}

static void put_message(struct client_store *cs, uint64_t seq, const char *text)
{
	struct client_entry e = { .seq = seq,
				  .to = 9,
				  .cls = 1,
				  .body = (const uint8_t *)text,
				  .body_len = (uint32_t)strlen(text) };

	assert_int_equal(cs->ops->put(cs, &e, NULL), 0);
}

/* Purging, whether explicit or on close, removes the bytes of erased messages. The counters are
 * preserved even if the erased messages were the most recent ones. */
static void erased_messages_are_purged_from_the_file(void **state)
{
	struct files *f = *state;
	struct client_settled d = { .seq = 2, .to = 9, .outcome = CLIENT_ACKED, .lamport = 70 };
	struct client_record r = { .n = 8,
				   .from = 9,
				   .lamport = 90,
				   .cls = 1,
				   .body = (const uint8_t *)"their secret",
				   .body_len = 12 };
	unsigned n[STORE_ERASE + 1] = { 0 };
	struct client_entry unsettled;
	struct client_meta m;
	struct store_file *s;
	struct client_store *cs = open_ok(f, &s);

	put_message(cs, 1, "on its way");
	put_message(cs, 2, "own secret");
	assert_int_equal(cs->ops->settle(cs, &d, NULL), 0);
	put_record(cs, 7, CLIENT_PLAIN);
	assert_int_equal(cs->ops->record(cs, &r, NULL), 0);
	cs->ops->erase(cs, 0, 2, NULL);
	assert_int_equal(cs->ops->sync(cs, NULL), 0);
	assert_true(file_contains(f, "own secret"));
	assert_int_equal(store_file_purge_erased(s, NULL), 0);
	assert_false(file_contains(f, "own secret"));
	assert_true(file_contains(f, "their secret"));
	cs->ops->erase(cs, 8, 0, NULL);
	cs->ops->erase(cs, 0, 1, NULL); /* ignored, because the send is unsettled */
	store_file_close(s, NULL);
	assert_false(file_contains(f, "their secret"));
	assert_true(file_contains(f, "on its way"));

	cs = open_ok(f, &s);
	cs->ops->load(cs, &m, copy_entry, &unsettled, NULL);
	assert_int_equal(unsettled.seq, 1);
	assert_int_equal(m.seq, 2);
	assert_int_equal(m.cursor, 8);
	assert_int_equal(m.lamport, 91);
	store_file_close(s, NULL);
	assert_int_equal(store_file_scan(f->path, count_ops, n, NULL), 0);
	assert_int_equal(n[STORE_RECORD], 1);
	assert_int_equal(n[STORE_ERASE], 0);
}

/* If compaction fails, erased messages remain until a later attempt and the store stays usable.
 * The incomplete new file is deleted so that it does not use up the remaining space. */
static void failed_purge_is_retried_later(void **state)
{
	struct files *f = *state;
	struct rlimit before, small;
	struct store_file *s;
	struct client_store *cs = open_ok(f, &s);
	char new_path[112];

	snprintf(new_path, sizeof new_path, "%s.new", f->path);
	put_record(cs, 1, CLIENT_PLAIN);
	put_message(cs, 1, "open");
	put_row(cs, 1, new_path, sizeof new_path);
	cs->ops->erase(cs, 1, 0, NULL);
	assert_int_equal(cs->ops->sync(cs, NULL), 0);
	signal(SIGXFSZ, SIG_IGN);
	getrlimit(RLIMIT_FSIZE, &before);
	small = before;
	small.rlim_cur = 200;
	setrlimit(RLIMIT_FSIZE, &small);
	assert_int_not_equal(store_file_purge_erased(s, NULL), 0);
	setrlimit(RLIMIT_FSIZE, &before);
	assert_int_not_equal(access(new_path, F_OK), 0);

	assert_int_equal(mkdir(new_path, 0700), 0); /* prevents the creation of the new file */
	assert_int_equal(store_file_close(s, NULL), 0);
	assert_true(file_contains(f, "body"));
	cs = open_ok(f, &s);
	put_record(cs, 2, CLIENT_PLAIN);
	assert_int_equal(store_file_close(s, NULL), 0);
	assert_int_equal(rmdir(new_path), 0);
	cs = open_ok(f, &s);
	cs->ops->erase(cs, 2, 0, NULL);
	assert_int_equal(store_file_close(s, NULL), 0);
	assert_false(file_contains(f, "body"));
	assert_true(file_contains(f, "open"));
}

static void check_upgrade(struct files *f, const char *name, unsigned puts, unsigned records)
{
	char command[300];
	unsigned n[STORE_ERASE + 1] = { 0 };
	struct store_file *s;
	FILE *in;
	uint8_t header[16];

	snprintf(command, sizeof command, "cp tests/golden/format/%s %s", name, f->path);
	assert_int_equal(system(command), 0);
	open_ok(f, &s);
	store_file_close(s, NULL);
	assert_int_equal(store_file_scan(f->path, count_ops, n, NULL), 0);
	assert_int_equal(n[STORE_PUT], puts);
	assert_int_equal(n[STORE_SETTLE], 2);
	assert_int_equal(n[STORE_RECORD], records);
	in = fopen(f->path, "rb");
	assert_non_null(in);
	assert_int_equal(fread(header, 1, 16, in), 16);
	fclose(in);
	assert_int_equal(header[8], STORE_FILE_VERSION);
}

static void older_format_versions_are_upgraded(void **state)
{
	check_upgrade(*state, "device-1.log", 2, 1);
	check_upgrade(*state, "device-2.log", 3, 2);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(last_write_to_a_row_wins),
		T(transactions_are_atomic),
		T(compaction_drops_obsolete_rows_and_keeps_messages),
		T(erased_messages_are_purged_from_the_file),
		T(failed_purge_is_retried_later),
		T(older_format_versions_are_upgraded),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
