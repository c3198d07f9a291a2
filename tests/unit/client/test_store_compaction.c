/* A device's file with a key store in it: rows, steps that are whole or not there, and
 * the file that is made anew when most of it is over. */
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
/* after the four headers that it needs */
#include <cmocka.h>

#define ACCOUNT 0x4f0c9a1be2d37715ull
#define DEVICE 3

struct files {
	char dir[64], path[96];
};

static int setup(void **state)
{
	struct files *f = calloc(1, sizeof *f);

	snprintf(f->dir, sizeof f->dir, "/tmp/quipu-tidy-XXXXXX");
	assert_non_null(mkdtemp(f->dir));
	snprintf(f->path, sizeof f->path, "%s/device.log", f->dir);
	*state = f;
	return 0;
}

static int teardown(void **state)
{
	struct files *f = *state;
	char new[112];

	snprintf(new, sizeof new, "%s.new", f->path);
	unlink(new);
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

static void row(struct client_store *cs, uint64_t id, const void *p, size_t n)
{
	struct client_row r = { .table = 4, .id = id, .sub = 1, .value = p, .len = (uint32_t)n };

	assert_int_equal(cs->ops->row(cs, &r, NULL), 0);
}

static void record(struct client_store *cs, uint64_t n, enum client_form form)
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

static void keep(void *arg, const struct client_row *r)
{
	key_rows_put(arg, r);
}

static void nothing(void *arg, const struct client_entry *e)
{
	*(struct client_entry *)arg = *e;
}

static off_t size_of(const struct files *f)
{
	struct stat st;

	assert_int_equal(stat(f->path, &st), 0);
	return st.st_size;
}

static void the_last_row_counts(void **state)
{
	struct files *f = *state;
	struct store_file *s;
	struct client_store *cs = open_ok(f, &s);
	struct key_rows rows;

	row(cs, 1, "one", 3);
	row(cs, 2, "two", 3);
	row(cs, 1, "ONE", 3);
	row(cs, 2, NULL, 0);
	store_file_close(s, NULL);
	cs = open_ok(f, &s);
	key_rows_init(&rows);
	cs->ops->rows(cs, keep, &rows);
	assert_int_equal(rows.n, 1);
	assert_memory_equal(key_rows_get(&rows, 4, 1, 1)->value, "ONE", 3);
	key_rows_release(&rows);
	store_file_close(s, NULL);
}

/* Cut at every byte: the row and the record of one step are both there, or neither. */
static void a_step_is_whole_or_not_there(void **state)
{
	struct files *f = *state;
	struct client_entry e;
	struct client_meta m;
	struct store_file *s;
	struct client_store *cs = open_ok(f, &s);
	off_t before, after, cut;

	record(cs, 1, CLIENT_PLAIN);
	cs->ops->sync(cs, NULL);
	before = size_of(f);
	cs->ops->begin(cs);
	row(cs, 7, "state", 5);
	record(cs, 2, CLIENT_ENCRYPTED);
	assert_int_equal(cs->ops->commit(cs, NULL), 0);
	cs->ops->sync(cs, NULL);
	after = size_of(f);
	store_file_close(s, NULL);
	for (cut = after; cut >= before; cut--) {
		struct key_rows rows;

		assert_int_equal(truncate(f->path, cut), 0);
		cs = open_ok(f, &s);
		key_rows_init(&rows);
		cs->ops->rows(cs, keep, &rows);
		cs->ops->load(cs, &m, nothing, &e, NULL);
		assert_int_equal(m.cursor, rows.n + 1);
		assert_true(rows.n == 1 || cut < after);
		key_rows_release(&rows);
		store_file_close(s, NULL);
	}
}

static bool count(void *arg, const struct store_op *op)
{
	((unsigned *)arg)[op->kind]++;
	return true;
}

static void what_is_over_goes_and_the_history_stays(void **state)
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
		row(cs, 5, big, 100000);
		record(cs, i, CLIENT_ENCRYPTED);
		assert_int_equal(cs->ops->commit(cs, NULL), 0);
	}
	store_file_close(s, NULL);
	assert_true(size_of(f) > 3000000);
	cs = open_ok(f, &s);
	assert_true(size_of(f) < 110000);
	/* Another program still finds the lock. */
	assert_int_equal(
		store_file_open(&(struct store_file *){ NULL }, f->path, ACCOUNT, DEVICE, NULL),
		ERR_LOCKED);
	record(cs, 31, CLIENT_PLAIN);
	store_file_close(s, NULL);
	assert_int_equal(store_file_scan(f->path, count, n, NULL), 0);
	assert_int_equal(n[STORE_RECORD], 31);
	assert_int_equal(n[STORE_ROW], 1);
	cs = open_ok(f, &s);
	key_rows_init(&rows);
	cs->ops->rows(cs, keep, &rows);
	assert_int_equal(key_rows_get(&rows, 4, 5, 1)->value[0], 30);
	key_rows_release(&rows);
	store_file_close(s, NULL);
	/* The send that is still open has the very parcel that may be on its way. */
	cs = open_ok(f, &s);
	cs->ops->load(cs, &m, nothing, &got, NULL);
	assert_int_equal(got.envelope.list_epoch, 2);
	assert_int_equal(m.cursor, 31);
	store_file_close(s, NULL);
	free(big);
}

static bool holds(const struct files *f, const char *text)
{
	size_t n = (size_t)size_of(f);
	char *p = xmalloc(n);
	FILE *in = fopen(f->path, "rb");
	bool there;

	assert_non_null(in);
	assert_int_equal(fread(p, 1, n, in), n);
	fclose(in);
	there = memmem(p, n, text, strlen(text));
	free(p);
	return there;
}

static void said(struct client_store *cs, uint64_t seq, const char *text)
{
	struct client_entry e = { .seq = seq,
				  .to = 9,
				  .cls = 1,
				  .body = (const uint8_t *)text,
				  .body_len = (uint32_t)strlen(text) };

	assert_int_equal(cs->ops->put(cs, &e, NULL), 0);
}

/* Not a byte of it stays, and the numbers go on: also where the last ones were forgotten,
 * by a program that runs on, and one that was killed. */
static void what_is_forgotten_is_gone(void **state)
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
	struct client_entry open;
	struct client_meta m;
	struct store_file *s;
	struct client_store *cs = open_ok(f, &s);

	said(cs, 1, "on its way");
	said(cs, 2, "own secret");
	assert_int_equal(cs->ops->settle(cs, &d, NULL), 0);
	record(cs, 7, CLIENT_PLAIN);
	assert_int_equal(cs->ops->record(cs, &r, NULL), 0);
	cs->ops->erase(cs, 0, 2, NULL);
	assert_int_equal(cs->ops->sync(cs, NULL), 0);
	assert_true(holds(f, "own secret"));
	assert_int_equal(store_file_purge_erased(s, NULL), 0);
	assert_false(holds(f, "own secret"));
	assert_true(holds(f, "their secret"));
	cs->ops->erase(cs, 8, 0, NULL);
	cs->ops->erase(cs, 0, 1, NULL); /* it is open: never */
	store_file_close(s, NULL);
	assert_false(holds(f, "their secret"));
	assert_true(holds(f, "on its way"));

	cs = open_ok(f, &s);
	cs->ops->load(cs, &m, nothing, &open, NULL);
	assert_int_equal(open.seq, 1);
	assert_int_equal(m.seq, 2);
	assert_int_equal(m.cursor, 8);
	assert_int_equal(m.lamport, 91);
	store_file_close(s, NULL);
	assert_int_equal(store_file_scan(f->path, count, n, NULL), 0);
	assert_int_equal(n[STORE_RECORD], 1);
	assert_int_equal(n[STORE_ERASE], 0);
}

/* A full disk: what is forgotten stays for now, and everything else goes on.  The piece of a
 * new file does not take the room that is left. */
static void without_room_it_goes_later(void **state)
{
	struct files *f = *state;
	struct rlimit before, small;
	struct store_file *s;
	struct client_store *cs = open_ok(f, &s);
	char new[112];

	snprintf(new, sizeof new, "%s.new", f->path);
	record(cs, 1, CLIENT_PLAIN);
	said(cs, 1, "open");
	row(cs, 1, new, sizeof new);
	cs->ops->erase(cs, 1, 0, NULL);
	assert_int_equal(cs->ops->sync(cs, NULL), 0);
	signal(SIGXFSZ, SIG_IGN);
	getrlimit(RLIMIT_FSIZE, &before);
	small = before;
	small.rlim_cur = 200;
	setrlimit(RLIMIT_FSIZE, &small);
	assert_int_not_equal(store_file_purge_erased(s, NULL), 0);
	setrlimit(RLIMIT_FSIZE, &before);
	assert_int_not_equal(access(new, F_OK), 0);

	assert_int_equal(mkdir(new, 0700), 0); /* nor can there be any new file */
	assert_int_equal(store_file_close(s, NULL), 0);
	assert_true(holds(f, "body"));
	cs = open_ok(f, &s);
	record(cs, 2, CLIENT_PLAIN);
	assert_int_equal(store_file_close(s, NULL), 0);
	assert_int_equal(rmdir(new), 0);
	cs = open_ok(f, &s);
	cs->ops->erase(cs, 2, 0, NULL);
	assert_int_equal(store_file_close(s, NULL), 0);
	assert_false(holds(f, "body"));
	assert_true(holds(f, "open"));
}

static void read_old(struct files *f, const char *name, unsigned puts, unsigned records)
{
	char command[300];
	unsigned n[STORE_ERASE + 1] = { 0 };
	struct store_file *s;
	FILE *in;
	uint8_t head[16];

	snprintf(command, sizeof command, "cp tests/golden/format/%s %s", name, f->path);
	assert_int_equal(system(command), 0);
	open_ok(f, &s);
	store_file_close(s, NULL);
	assert_int_equal(store_file_scan(f->path, count, n, NULL), 0);
	assert_int_equal(n[STORE_PUT], puts);
	assert_int_equal(n[STORE_SETTLE], 2);
	assert_int_equal(n[STORE_RECORD], records);
	in = fopen(f->path, "rb");
	assert_non_null(in);
	assert_int_equal(fread(head, 1, 16, in), 16);
	fclose(in);
	assert_int_equal(head[8], STORE_FILE_VERSION);
}

static void files_of_older_versions_are_made_anew(void **state)
{
	read_old(*state, "device-1.log", 2, 1);
	read_old(*state, "device-2.log", 3, 2);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(the_last_row_counts),
		T(a_step_is_whole_or_not_there),
		T(what_is_over_goes_and_the_history_stays),
		T(what_is_forgotten_is_gone),
		T(without_room_it_goes_later),
		T(files_of_older_versions_are_made_anew),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
