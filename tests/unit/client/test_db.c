/* Tests the device database: its format, transactions and syncs, the removal of deleted data from
 * its files, and its behaviour with a full disk, crashes, corrupt rows and several processes. */
#include "base/bytes.h"
#include "client/runtime/credentials_impl.h"
#include "client/store/db.h"
#include "tests/lib/golden.h"
#include "tests/lib/sample_struct.h"

#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static struct {
	char directory[32], path[64];
	struct rand rand;
	struct vault *vault;
	struct db *db;
	struct client_store *store;
} t;

static const char *const suffixes[] = { "", "-wal", "-shm" };
static unsigned syncs;

/* Replace the C library's functions, in order to count SQLite's calls. */
int fdatasync(int fd)
{
	(void)fd;
	syncs++;
	return 0;
}

int fsync(int fd)
{
	return fdatasync(fd);
}

static const char *file_name(const char *suffix)
{
	static char name[80];

	snprintf(name, sizeof name, "%s%s", t.path, suffix);
	return name;
}

static struct db *open_db(void)
{
	struct db *db;
	struct err e;

	if (db_open(&db, t.path, t.vault, &t.rand, &e))
		fail_msg("%s", e.msg);
	return db;
}

static void reopen(void)
{
	db_close(t.db);
	t.db = open_db();
	t.store = db_store(t.db);
}

static void close_db(void)
{
	db_close(t.db);
	t.db = NULL;
}

static int setup(void **state)
{
	(void)state;
	snprintf(t.directory, sizeof t.directory, "/tmp/quipu-db-XXXXXX");
	assert_non_null(mkdtemp(t.directory));
	snprintf(t.path, sizeof t.path, "%s/device.db", t.directory);
	rand_seeded(&t.rand, 1);
	t.vault = vault_new(&t.rand);
	reopen();
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	close_db();
	vault_free(t.vault);
	for (unsigned i = 0; i < 3; i++)
		unlink(file_name(suffixes[i]));
	return rmdir(t.directory);
}

static void commit(void)
{
	struct err e;

	if (db_commit(t.db, false, &e))
		fail_msg("%s", e.msg);
}

static void put_row(uint8_t table, uint64_t id, const void *p, size_t n)
{
	t.store->ops->row(t.store, &(struct client_row){ table, id, 0, p, (uint32_t)n }, NULL);
}

static void put_entry(uint64_t seq, const void *p, size_t n)
{
	struct client_entry e = { .id = seq, .seq = seq, .to = 7, .body = bytes_of(p, n) };

	t.store->ops->put(t.store, &e, NULL);
}

static void settle(uint64_t seq)
{
	t.store->ops->settle(t.store, &(struct client_settled){ .id = seq }, NULL);
}

struct loaded {
	struct client_meta meta;
	unsigned entries, corrupt, envelopes;
};

static void count_entry(void *arg, const struct client_entry *e)
{
	struct loaded *l = arg;

	l->entries++;
	l->corrupt += e->corrupt;
	l->envelopes += e->envelope.body.data != NULL;
}

static struct loaded load(void)
{
	struct loaded l = { 0 };

	assert_int_equal(t.store->ops->load(t.store, &l.meta, count_entry, &l, NULL), 0);
	return l;
}

static uint64_t get_number(struct db *db, uint64_t id)
{
	struct buf b = BUF_INIT;
	uint64_t n = db_value_get(db, DB_VALUE_SETTINGS, id, &b) ? 0 : get_u64(b.data);

	buf_release(&b);
	return n;
}

static void put_number(struct db *db, uint64_t id, uint64_t n)
{
	uint8_t bytes[8];

	put_u64(bytes, n);
	db_value_put(db, DB_VALUE_SETTINGS, id, bytes, sizeof bytes);
}

/* ---- Opening ----------------------------------------------------------------------------- */

static void files_are_private(void **state)
{
	struct stat st;

	(void)state;
	for (unsigned i = 0; i < 3; i++) {
		assert_int_equal(stat(file_name(suffixes[i]), &st), 0);
		assert_int_equal(st.st_mode & 0777, 0600);
	}
}

static int try_open(const struct vault *vault)
{
	struct db *db;
	int rv = db_open(&db, t.path, vault, &t.rand, NULL);

	db_close(db);
	return rv;
}

static void wrong_keys_and_formats_are_rejected(void **state)
{
	struct vault *other = vault_new(&t.rand);
	FILE *f;

	(void)state;
	assert_int_equal(try_open(other), ERR_CHECKSUM);
	vault_free(other);
	db_exec(t.db, "PRAGMA user_version = 99", "");
	commit();
	assert_int_equal(try_open(t.vault), ERR_VERSION);
	db_exec(t.db, "PRAGMA user_version = 5", "");
	db_exec(t.db, "PRAGMA application_id = 5", "");
	commit();
	assert_int_equal(try_open(t.vault), ERR_VERSION);
	close_db();
	f = fopen(t.path, "r+");
	fputs("not a database at all", f);
	fclose(f);
	assert_int_equal(try_open(t.vault), ERR_CORRUPT);
}

/* ---- Statements and transactions --------------------------------------------------------- */

static void list_id(void *arg, uint64_t id, struct bytes value)
{
	(void)value;
	buf_printf(arg, "%llx ", (unsigned long long)id);
}

static void list_ids_twice(void *arg, uint64_t id, struct bytes value)
{
	list_id(arg, id, value);
	db_value_each(t.db, DB_VALUE_SETTINGS, list_id, arg);
}

static void values_are_ordered_and_statements_reentrant(void **state)
{
	struct buf ids = BUF_INIT;

	(void)state;
	put_number(t.db, UINT64_MAX, 1);
	put_number(t.db, 2, 2);
	put_number(t.db, 3, 3);
	db_exec(t.db, "UPDATE value SET id = 4 WHERE id = 3", "");
	assert_int_equal(db_value_get(t.db, DB_VALUE_SETTINGS, 4, &ids), ERR_CHECKSUM);
	assert_int_equal(db_value_get(t.db, DB_VALUE_SETTINGS, 3, &ids), ERR_NOT_FOUND);
	db_value_each(t.db, DB_VALUE_SETTINGS, list_ids_twice, &ids);
	buf_u8(&ids, 0);
	assert_string_equal((char *)ids.data,
			    "2 2 ffffffffffffffff ffffffffffffffff 2 ffffffffffffffff ");
	buf_release(&ids);
}

static void only_a_durable_commit_of_changes_syncs(void **state)
{
	(void)state;
	syncs = 0;
	put_number(t.db, 1, 1);
	commit();
	assert_int_equal(syncs, 0);
	assert_int_equal(db_commit(t.db, true, NULL), 0);
	assert_int_equal(syncs, 1);
	assert_true(db_write(t.db));
	assert_int_equal(db_commit(t.db, true, NULL), 0);
	assert_int_equal(syncs, 1);
	/* The previous holder of the device may have crashed with unsynced commits. */
	load();
	assert_int_equal(syncs, 2);
}

static void rollback_discards_buffered_rows_and_counters(void **state)
{
	(void)state;
	put_row(1, 1, "a", 1);
	put_entry(1, "a", 1);
	db_rollback(t.db);
	put_row(1, 2, "b", 1);
	put_row(1, 2, NULL, 0);
	commit();
	assert_int_equal(db_scalar(t.db, "SELECT count(*) FROM key_store", ""), 0);
	assert_int_equal(load().meta.counter, 0);
}

static void reset_keeps_only_the_named_tables(void **state)
{
	(void)state;
	put_row(3, 1, "a", 1);
	put_row(5, 1, "b", 1);
	put_row(69, 1, "c", 1);
	put_entry(1, "d", 1);
	db_store_reset(t.db, 1u << 5);
	commit();
	assert_int_equal(db_scalar(t.db, "SELECT sum(tbl) FROM key_store", ""), 5);
	assert_int_equal(load().meta.counter + load().entries, 0);
}

static void corrupt_rows_do_not_prevent_loading(void **state)
{
	const struct client_out_envelope envelope = { .body = bytes_of("x", 1) };
	struct loaded l;

	(void)state;
	for (uint64_t seq = 1; seq <= 3; seq++) {
		const struct client_entry e = { .id = seq,
						.seq = seq,
						.to = 7,
						.body = bytes_of("body", 4),
						.envelope = envelope };

		t.store->ops->put(t.store, &e, NULL);
	}
	commit();
	db_exec(t.db, "UPDATE outbox SET entry = replace(entry, 'body', 'bady') WHERE id = 1", "");
	db_exec(t.db, "UPDATE outbox SET envelope = 5 WHERE id = 2", "");
	db_exec(t.db, "UPDATE counters SET data = NULL WHERE copy = 0", "");
	db_exec(t.db, "UPDATE value SET data = x'00' WHERE kind = 0 AND id = 0", "");
	commit();
	reopen();
	l = load();
	assert_int_equal(l.meta.counter, 3);
	assert_int_equal(l.entries, 3);
	assert_int_equal(l.corrupt, 1);
	assert_int_equal(l.envelopes, 1);
}

static void empty_envelope_and_foreign_problem_name_are_loaded(void **state)
{
	const struct client_entry e = { .id = 1,
					.problem = "gr\xc3\xbcn\n",
					.envelope.body = bytes_of("", 0) };

	(void)state;
	t.store->ops->put(t.store, &e, NULL);
	commit();
	assert_int_equal(load().corrupt, 0);
	assert_int_equal(load().envelopes, 1);
}

static void encodings_match_golden(void **state)
{
	const struct schema *schemas[] = { client_entry_schema(),  stored_envelope_schema(),
					   client_record_schema(), client_meta_schema(),
					   credentials_schema(),   NULL };
	json_t *all = json_object();

	(void)state;
	for (const struct schema **s = schemas; *s; s++) {
		struct buf memory = BUF_INIT, out = BUF_INIT;
		union {
			union schema_storage any;
			struct credentials credentials;
		} value;

		buf_reserve(&memory, 1024);
		sample_struct(*s, &value, &(struct cursor){ 0 }, &memory);
		schema_encode(&out, *s, &value);
		json_object_set_new(all, (*s)->name, golden_hex(out.data, out.len));
		buf_release(&memory);
		buf_release(&out);
	}
	assert_true(golden_matches("tests/golden/format/device_store.json", all));
}

/* ---- Scrubbing --------------------------------------------------------------------------- */

enum { SLOTS = 1500, MARKER_LEN = 16, SECRET_MAX = 6000 };

/* Fills a value with markers that name its slot and version, so that a fragment is recognized. */
static size_t make_secret(uint8_t *p, uint32_t slot, uint32_t version)
{
	size_t n = MARKER_LEN * (2 + rand_below(&t.rand, version % 16 ? 40 : 370));

	for (size_t i = 0; i < n; i += MARKER_LEN) {
		memcpy(p + i, "SECRET", 6);
		put_u32(p + i + 6, slot);
		put_u32(p + i + 10, version);
		memcpy(p + i + 14, "!!", 2);
	}
	return n;
}

static unsigned count_stale_markers(const char *suffix, const uint32_t *versions)
{
	FILE *f = fopen(file_name(suffix), "r");
	struct buf b = BUF_INIT;
	unsigned stale = 0;
	size_t n;

	while ((n = fread(buf_reserve(&b, 65536), 1, 65536, f)))
		b.len += n;
	fclose(f);
	for (size_t i = 0; i + MARKER_LEN <= b.len; i++) {
		const uint8_t *p = b.data + i;

		if (!memcmp(p, "SECRET", 6) && !memcmp(p + 14, "!!", 2) && get_u32(p + 6) < SLOTS)
			stale += versions[get_u32(p + 6)] != get_u32(p + 10);
	}
	buf_release(&b);
	return stale;
}

/* Values of changing sizes make SQLite split, merge and rebuild pages, which copies them. */
static void replaced_and_deleted_values_leave_both_files(void **state)
{
	static uint32_t versions[SLOTS];
	uint8_t secret[SECRET_MAX];
	uint32_t version = 0;

	(void)state;
	for (unsigned round = 0; round < 20; round++) {
		for (unsigned i = 0; i < 1000; i++) {
			uint32_t slot = (uint32_t)rand_below(&t.rand, SLOTS);
			bool keep = rand_below(&t.rand, 4) >= (round % 4 == 3 ? 3 : 1);
			size_t n = keep ? make_secret(secret, slot, ++version) : 0;

			versions[slot] = keep ? version : 0;
			if (slot % 2)
				put_row(4, slot, secret, n);
			else if (keep)
				put_entry(slot + 1, secret, n);
			else
				settle(slot + 1);
			if (i % 50 == 49)
				commit();
		}
		assert_true(db_scrub_due(t.db));
		db_scrub(t.db);
		assert_false(db_scrub_due(t.db));
		/* Rewrite the pages without changing their rows. */
		db_exec(t.db, "UPDATE key_store SET sub = sub + 1", "");
		db_exec(t.db, "UPDATE key_store SET sub = sub - 1", "");
		commit();
		assert_int_equal(count_stale_markers("-wal", versions), 0);
		assert_int_equal(count_stale_markers("", versions), 0);
	}
	assert_int_equal(db_scalar(t.db,
				   "SELECT count(*) FROM pragma_integrity_check "
				   "WHERE integrity_check = 'ok'",
				   ""),
			 1);
}

static void scrub_stays_due_while_another_connection_reads(void **state)
{
	struct db *reader = open_db();
	sqlite3_stmt *s;

	(void)state;
	put_number(t.db, 1, 1);
	commit();
	s = db_query(reader, "SELECT id FROM value", "");
	assert_true(db_step(reader, s));
	put_number(t.db, 1, 2);
	commit();
	db_scrub(t.db);
	assert_true(db_scrub_due(t.db));
	db_done(s);
	db_scrub(t.db);
	assert_false(db_scrub_due(t.db));
	db_close(reader);
}

/* ---- Failures and processes -------------------------------------------------------------- */

static void full_disk_fails_whole_transactions(void **state)
{
	static const uint8_t body[30000];
	struct rlimit before, limit;
	uint64_t seq = 0;
	int rv;

	(void)state;
	signal(SIGXFSZ, SIG_IGN);
	getrlimit(RLIMIT_FSIZE, &before);
	limit = (struct rlimit){ 500000, before.rlim_max };
	setrlimit(RLIMIT_FSIZE, &limit);
	do {
		put_entry(++seq, body, sizeof body);
		put_number(t.db, 1, seq);
	} while ((rv = db_commit(t.db, true, NULL)) == 0);
	setrlimit(RLIMIT_FSIZE, &before);
	assert_int_equal(rv, ERR_NOSPACE);

	put_number(t.db, 2, 1); /* ignored, although there is space again */
	assert_int_equal(db_commit(t.db, true, NULL), ERR_NOSPACE);
	db_rollback(t.db);
	put_number(t.db, 3, 1);
	commit();
	reopen();
	assert_int_equal(load().entries, seq - 1);
	assert_int_equal(load().meta.counter, seq - 1);
	assert_int_equal(get_number(t.db, 1), seq - 1);
	assert_int_equal(get_number(t.db, 2), 0);
	assert_int_equal(get_number(t.db, 3), 1);
}

static void read_row_number(void *arg, const struct client_row *r)
{
	*(uint64_t *)arg = get_u64(r->value);
}

/* Advances a row, a value and the cursor together, and reports each commit to `fd`. */
static void write_until_killed(int fd)
{
	uint8_t row[5000] = { 0 };

	reopen();
	for (uint64_t n = load().meta.cursor + 1;; n++) {
		put_u64(row, n);
		put_row(4, 1, row, sizeof row);
		t.store->ops->record(t.store, &(struct client_record){ .n = n }, NULL);
		put_number(t.db, 1, n);
		if (db_commit(t.db, false, NULL) || write(fd, &n, sizeof n) < 0)
			_exit(1);
		if (n % 8 == 0)
			db_scrub(t.db);
	}
}

static void sigkill_keeps_transactions_atomic(void **state)
{
	(void)state;
	for (unsigned round = 0; round < 30; round++) {
		uint64_t committed = 0, row = 0;
		int fds[2];
		pid_t pid;

		close_db();
		assert_int_equal(pipe(fds), 0);
		pid = fork();
		if (pid == 0)
			write_until_killed(fds[1]);
		close(fds[1]);
		for (unsigned i = 0; i <= round; i++)
			assert_int_equal(read(fds[0], &committed, 8), 8);
		kill(pid, SIGKILL);
		waitpid(pid, NULL, 0);
		while (read(fds[0], &committed, 8) == 8)
			continue;
		close(fds[0]);
		reopen();
		db_store_rows(t.db, 4, 1, read_row_number, &row);
		assert_in_range(row, committed, committed + 1);
		assert_int_equal(load().meta.cursor, row);
		assert_int_equal(get_number(t.db, 1), row);
	}
}

static int increment_in_child(unsigned times)
{
	struct db *db;
	int rv = db_open(&db, t.path, t.vault, &t.rand, NULL);

	while (!rv && times--) {
		db_write(db);
		put_number(db, 1, get_number(db, 1) + 1);
		rv = db_commit(db, false, NULL);
		db_scrub(db);
	}
	db_close(db);
	return rv != 0;
}

static void processes_create_and_write_concurrently(void **state)
{
	enum { PROCESSES = 4, TIMES = 25 };
	int status;

	(void)state;
	for (unsigned round = 0; round < 10; round++) {
		close_db();
		unlink(t.path);
		for (unsigned i = 0; i < PROCESSES; i++)
			if (fork() == 0)
				_exit(increment_in_child(TIMES));
		while (wait(&status) > 0)
			assert_int_equal(status, 0);
		reopen();
		assert_int_equal(get_number(t.db, 1), PROCESSES * TIMES);
	}
}

static void readers_neither_wait_for_a_writer_nor_miss_its_commit(void **state)
{
	struct db *reader;
	uint64_t version;

	(void)state;
	put_number(t.db, 1, 1);
	reader = open_db();
	version = db_external_version(reader);
	assert_int_equal(get_number(reader, 1), 0);
	commit();
	assert_int_not_equal(db_external_version(reader), version);
	assert_int_equal(get_number(reader, 1), 1);
	db_close(reader);
}

#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(files_are_private),
		TEST(wrong_keys_and_formats_are_rejected),
		TEST(values_are_ordered_and_statements_reentrant),
		TEST(only_a_durable_commit_of_changes_syncs),
		TEST(rollback_discards_buffered_rows_and_counters),
		TEST(reset_keeps_only_the_named_tables),
		TEST(corrupt_rows_do_not_prevent_loading),
		TEST(empty_envelope_and_foreign_problem_name_are_loaded),
		TEST(encodings_match_golden),
		TEST(replaced_and_deleted_values_leave_both_files),
		TEST(scrub_stays_due_while_another_connection_reads),
		TEST(full_disk_fails_whole_transactions),
		TEST(sigkill_keeps_transactions_atomic),
		TEST(processes_create_and_write_concurrently),
		TEST(readers_neither_wait_for_a_writer_nor_miss_its_commit),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
