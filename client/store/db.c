/* The connection to the device database: opening, transactions, and the statement cache.
 *
 * SQLite runs with synchronous=NORMAL, under which a commit appends to the write-ahead log without
 * syncing it. A durable commit syncs the log afterwards, which covers all earlier commits too. */
#include "base/alloc.h"
#include "base/assert.h"
#include "client/quipu.h"
#include "client/store/db_impl.h"
#include "client/store/schema.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define APPLICATION_ID 0x51756970 /* "Quip" */
#define NESTING_MAX 32		  /* simultaneous executions of one statement */

/* ---- Errors ------------------------------------------------------------------------------ */

static int translate_error(int result, int sys_errno)
{
	switch (result & 0xff) {
	case SQLITE_FULL:
		return ERR_NOSPACE;
	case SQLITE_IOERR:
	case SQLITE_CANTOPEN:
		return sys_errno == ENOSPC || sys_errno == EDQUOT || sys_errno == EFBIG ?
			       ERR_NOSPACE :
			       ERR_IO;
	case SQLITE_BUSY:
	case SQLITE_LOCKED:
	case SQLITE_PROTOCOL:
		return ERR_LOCKED;
	case SQLITE_CORRUPT:
	case SQLITE_NOTADB:
		return ERR_CORRUPT;
	default:
		return ERR_IO;
	}
}

/* Records the first failure. errno must have been cleared before the call into SQLite, whose own
 * sqlite3_system_errno() is not set by a failed commit. */
static void fail(struct db *db, int result, const char *action)
{
	int sys_errno = errno, code = translate_error(result, sys_errno);
	const char *cause = sqlite3_errcode(db->sqlite) == result ? sqlite3_errmsg(db->sqlite) :
								    sqlite3_errstr(result);

	if (db->err.code)
		return;
	if (code == ERR_NOSPACE || code == ERR_LOCKED)
		cause = err_text(code);
	err_set(&db->err, code, "cannot %s %s: %s", action, db->name, cause);
}

int db_status(const struct db *db, struct err *e)
{
	if (db->err.code && e)
		*e = db->err;
	return db->err.code;
}

const struct err *db_error(const struct db *db)
{
	return db->err.code ? &db->err : NULL;
}

/* ---- Statements -------------------------------------------------------------------------- */

/* A query that is issued again while it is being stepped gets another entry in the chain. */
struct cached_statement {
	sqlite3_stmt *statement;
	struct cached_statement *next;
};

static sqlite3_stmt *find_or_prepare(struct db *db, const char *sql)
{
	struct cached_statement *first = map_get(&db->statements, (uintptr_t)sql), *c;
	sqlite3_stmt *s;
	unsigned depth = 0;
	int result;

	for (c = first; c; c = c->next, depth++)
		if (!sqlite3_stmt_busy(c->statement))
			return c->statement;
	AN(depth < NESTING_MAX); /* otherwise a caller omits db_done() */
	errno = 0;
	result = sqlite3_prepare_v3(db->sqlite, sql, -1, SQLITE_PREPARE_PERSISTENT, &s, NULL);
	if (result != SQLITE_OK) {
		fail(db, result, "query");
		return NULL;
	}
	c = xmalloc(sizeof *c);
	*c = (struct cached_statement){ s, first };
	map_put(&db->statements, (uintptr_t)sql, c);
	return s;
}

static void free_statements(struct db *db)
{
	MAP_FOREACH(slot, &db->statements) {
		for (struct cached_statement *c = slot->val, *next; c; c = next) {
			next = c->next;
			sqlite3_finalize(c->statement);
			free(c);
		}
	}
	map_release(&db->statements);
}

static int bind_next(sqlite3_stmt *s, int index, char type, struct db_arguments *args)
{
	const uint64_t *word = args->words;
	size_t n = type == 'b' ? 2 : 1;

	AN((type == 'i' || type == 'b') && args->n >= n);
	args->words += n;
	args->n -= n;
	if (type == 'i')
		return sqlite3_bind_int64(s, index, (int64_t)word[0]);
	return sqlite3_bind_blob64(s, index, (const void *)(uintptr_t)word[0], word[1],
				   SQLITE_STATIC);
}

sqlite3_stmt *db_query_with(struct db *db, const char *sql, struct db_arguments args)
{
	sqlite3_stmt *s = db->err.code ? NULL : find_or_prepare(db, sql);

	if (!s || (!sqlite3_stmt_readonly(s) && !db_write(db)))
		return NULL;
	AN(strlen(args.types) == (size_t)sqlite3_bind_parameter_count(s));
	for (int i = 0; args.types[i]; i++) {
		int result = bind_next(s, i + 1, args.types[i], &args);

		if (result != SQLITE_OK) {
			fail(db, result, "query");
			return NULL;
		}
	}
	AZ(args.n);
	return s;
}

bool db_step(struct db *db, sqlite3_stmt *s)
{
	if (s && !db->err.code) {
		int result;

		errno = 0;
		result = sqlite3_step(s);
		if (result == SQLITE_ROW)
			return true;
		if (result != SQLITE_DONE)
			fail(db, result, sqlite3_stmt_readonly(s) ? "read" : "write");
	}
	db_done(s);
	return false;
}

void db_done(sqlite3_stmt *s)
{
	sqlite3_reset(s); /* accepts NULL */
}

/* SQLite's implicit transaction lasts while any statement is active. */
sqlite3_stmt *db_snapshot(struct db *db)
{
	sqlite3_stmt *s = db->in_transaction ? NULL :
					       db_query(db, "SELECT 1 FROM sqlite_master", "");

	return db_step(db, s) ? s : NULL;
}

uint64_t db_exec_with(struct db *db, const char *sql, struct db_arguments args)
{
	sqlite3_stmt *s = db_write(db) ? db_query_with(db, sql, args) : NULL;

	if (!s)
		return 0;
	while (db_step(db, s))
		continue;
	return db->err.code ? 0 : (uint64_t)sqlite3_changes64(db->sqlite);
}

uint64_t db_scalar_with(struct db *db, const char *sql, struct db_arguments args)
{
	sqlite3_stmt *s = db_query_with(db, sql, args);
	uint64_t value = db_step(db, s) ? db_u64(s, 0) : 0;

	db_done(s);
	return value;
}

/* ---- Transactions ------------------------------------------------------------------------ */

static bool run_control_statement(struct db *db, const char *sql)
{
	sqlite3_stmt *s = db->err.code ? NULL : find_or_prepare(db, sql);
	int result;

	if (!s)
		return false;
	errno = 0;
	result = sqlite3_step(s);
	if (result != SQLITE_DONE)
		fail(db, result, "write");
	db_done(s);
	return result == SQLITE_DONE;
}

bool db_write(struct db *db)
{
	if (db->read_only.code && !db->err.code)
		db->err = db->read_only;
	if (!db->in_transaction && !db->read_only.code &&
	    run_control_statement(db, "BEGIN IMMEDIATE")) {
		db->in_transaction = true;
		db->changes_begun = sqlite3_total_changes64(db->sqlite);
	}
	return !db->err.code;
}

bool db_in_transaction(const struct db *db)
{
	return db->in_transaction;
}

void db_sync_log(struct db *db)
{
	sqlite3_file *log = NULL;
	int result;

	errno = 0;
	result = sqlite3_file_control(db->sqlite, "main", SQLITE_FCNTL_JOURNAL_POINTER, &log);
	/* An in-memory database has no open log. */
	if (result == SQLITE_OK && log && log->pMethods)
		result = log->pMethods->xSync(log, SQLITE_SYNC_NORMAL | SQLITE_SYNC_DATAONLY);
	if (result == SQLITE_OK)
		db->unsynced = false;
	else
		fail(db, result, "sync");
}

int db_commit(struct db *db, bool durable, struct err *e)
{
	if (db->in_transaction) {
		db_store_flush(db);
		if (run_control_statement(db, "COMMIT")) {
			db->in_transaction = false;
			db->unsynced |= sqlite3_total_changes64(db->sqlite) != db->changes_begun;
		}
	}
	if (durable && db->unsynced && !db->err.code)
		db_sync_log(db);
	return db_status(db, e);
}

void db_include_external(struct db *db)
{
	uint64_t version = db_external_version(db);

	db->unsynced |= version != db->synced_version;
	db->synced_version = version;
}

void db_rollback(struct db *db)
{
	db_store_discard(db);
	/* After some errors, SQLite has already rolled back. */
	if (db->sqlite && !sqlite3_get_autocommit(db->sqlite))
		sqlite3_exec(db->sqlite, "ROLLBACK", NULL, NULL, NULL);
	db->in_transaction = false;
	db->err.code = 0;
}

uint64_t db_external_version(struct db *db)
{
	return db_scalar(db, "PRAGMA data_version", "");
}

/* ---- Scrubbing --------------------------------------------------------------------------- */

void db_mark_scrub(struct db *db)
{
	db->scrub_due = true;
}

bool db_scrub_due(const struct db *db)
{
	return db->scrub_due;
}

void db_scrub(struct db *db)
{
	if (db->in_transaction)
		return;
	db->no_wait = true;
	if (sqlite3_wal_checkpoint_v2(db->sqlite, "main", SQLITE_CHECKPOINT_TRUNCATE, NULL, NULL) ==
	    SQLITE_OK)
		db->scrub_due = db->unsynced = false;
	db->no_wait = false;
	/* Cached pages were not wiped (db_wipe.c), and must not return to the log. */
	sqlite3_db_release_memory(db->sqlite);
}

/* ---- Opening and closing ----------------------------------------------------------------- */

/* Polls every millisecond. SQLite's own handler backs off to 100 ms, and would rarely hit the
 * short pauses between the transactions of a busy process. */
static int wait_for_lock(void *arg, int attempts)
{
	const struct db *db = arg;

	if (db->no_wait || attempts >= QUIPU_BUSY_MS)
		return 0;
	sqlite3_sleep(1);
	return 1;
}

static void run_script(struct db *db, const char *sql)
{
	int result;

	if (db->err.code)
		return;
	errno = 0;
	result = sqlite3_exec(db->sqlite, sql, NULL, NULL, NULL);
	if (result != SQLITE_OK)
		fail(db, result, "open");
}

/* SQLite would create the file with mode 0644; its other files inherit the mode of this one. An
 * existing file must not be opened here, because closing it would release this process's locks. */
static int create_private_file(const char *path, struct err *e)
{
	int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);

	if (fd < 0)
		return errno == EEXIST ? 0 : err_errno(e, errno, "cannot create %s", path);
	close(fd);
	return 0;
}

static void connect_sqlite(struct db *db, const char *path, int mode)
{
	int result;

	if (path)
		wiping_vfs_register(&db->vfs);
	errno = 0;
	result = sqlite3_open_v2(path ? path : ":memory:", &db->sqlite, mode | SQLITE_OPEN_NOMUTEX,
				 db->vfs.vfs.zName);
	if (result != SQLITE_OK) {
		fail(db, result, "open");
		return;
	}
	sqlite3_busy_handler(db->sqlite, wait_for_lock, db);
	sqlite3_db_config(db->sqlite, SQLITE_DBCONFIG_DEFENSIVE, 1, NULL);
	sqlite3_db_config(db->sqlite, SQLITE_DBCONFIG_TRUSTED_SCHEMA, 0, NULL);
	run_script(db, "PRAGMA synchronous = NORMAL; PRAGMA secure_delete = ON;"
		       "PRAGMA cell_size_check = ON; PRAGMA temp_store = MEMORY;"
		       "PRAGMA cache_size = -8192; PRAGMA journal_size_limit = 8388608;"
		       "PRAGMA max_page_count = " DB_PAGES_MAX);
}

static bool is_empty(struct db *db)
{
	return db_scalar(db, "PRAGMA schema_version", "") == 0 && !db->err.code;
}

static void create_schema(struct db *db)
{
	char identify[96];

	/* The change of mode upgrades a read lock, for which SQLite does not call the handler. */
	for (int attempts = 0;; attempts++) {
		run_script(db, "PRAGMA journal_mode = WAL");
		if (db->err.code != ERR_LOCKED || !wait_for_lock(db, attempts))
			break;
		db->err.code = 0;
	}
	/* Another process may have created the schema meanwhile. */
	if (db_write(db) && is_empty(db)) {
		for (const char *const *sql = db_schema; *sql; sql++)
			run_script(db, *sql);
		snprintf(identify, sizeof identify,
			 "PRAGMA application_id = %d; PRAGMA user_version = %d", APPLICATION_ID,
			 DB_SCHEMA_VERSION);
		run_script(db, identify);
		db_key_check_create(db);
	}
	db_commit(db, true, NULL);
}

static int check_format_and_key(struct db *db, struct err *e)
{
	uint64_t application = db_scalar(db, "PRAGMA application_id", "");
	uint64_t version = db_scalar(db, "PRAGMA user_version", "");

	if (db->err.code)
		return db_status(db, e);
	if (application != APPLICATION_ID)
		return err_set(e, ERR_VERSION, "cannot open %s: it is not a device database",
			       db->name);
	if (version != DB_SCHEMA_VERSION)
		return err_set(e, ERR_VERSION,
			       "cannot open %s: it has format version %" PRIu64
			       ", and this program supports version %d",
			       db->name, version, DB_SCHEMA_VERSION);
	if (db->vault && !db_key_check_passes(db) && !db->err.code)
		return err_set(e, ERR_CHECKSUM, "cannot decrypt %s: the key file does not match it",
			       db->name);
	return db_status(db, e);
}

static struct db *new_db(const char *path, const struct vault *vault, struct rand *rand)
{
	struct db *db = xcalloc(1, sizeof *db);

	db->store.ops = &db_store_ops;
	db->name = xstrdup(path ? path : "the device database");
	db->vault = vault;
	db->rand = rand;
	map_init(&db->statements);
	key_rows_init(&db->buffered.rows);
	return db;
}

static int finish_open(struct db **out, struct db *db, struct err *e)
{
	int rv = check_format_and_key(db, e);

	if (rv)
		db_close(db);
	*out = rv ? NULL : db;
	return rv;
}

int db_open(struct db **out, const char *path, const struct vault *vault, struct rand *rand,
	    struct err *e)
{
	struct db *db;
	int rv = path && vault ? create_private_file(path, e) : 0;

	*out = NULL;
	if (rv)
		return rv;
	db = new_db(path, vault, rand);
	connect_sqlite(db, path, vault ? SQLITE_OPEN_READWRITE : SQLITE_OPEN_READONLY);
	if (vault && is_empty(db))
		create_schema(db);
	return finish_open(out, db, e);
}

/* Reading normally needs a writable index of the write-ahead log (https://sqlite.org/wal.html,
 * "Read-Only Databases"). With readonly_shm, SQLite builds that index in memory. If no log exists,
 * the database is not in use, and the failed db_open() could not create one either. */
int db_open_read_only(struct db **out, const char *path, const struct vault *vault,
		      struct rand *rand, const struct err *cause)
{
	struct db *db = new_db(path, vault, rand);
	char *log = xasprintf("%s-wal", path);
	bool has_log = access(log, F_OK) == 0 || errno != ENOENT;
	struct buf uri = BUF_INIT;

	buf_printf(&uri, "file:");
	for (const char *p = path; *p; p++)
		buf_printf(&uri, "%%%02x", (unsigned char)*p);
	buf_printf(&uri, "?%s=1", has_log ? "readonly_shm" : "immutable");
	buf_u8(&uri, 0);
	db->read_only = *cause;
	connect_sqlite(db, (const char *)uri.data, SQLITE_OPEN_READONLY | SQLITE_OPEN_URI);
	buf_release(&uri);
	free(log);
	return finish_open(out, db, NULL);
}

void db_close(struct db *db)
{
	if (!db)
		return;
	free_statements(db);
	db_rollback(db);
	if (db->scrub_due)
		db_scrub(db);
	sqlite3_close(db->sqlite);
	if (db->vfs.underlying)
		sqlite3_vfs_unregister(&db->vfs.vfs);
	free(db->name);
	free(db);
}
