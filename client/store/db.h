/* The device database: one SQLite file in WAL mode, which several processes may open. schema.c
 * defines the tables, and docs/reference/disk-format.md describes them.
 *
 * All writes join one open transaction, which db_commit() ends. The engine's ratchet state, its
 * cursor and the timeline rows derived from a record therefore commit together.
 *
 * Errors are sticky. After a failed write, such as on a full disk, every later write is ignored
 * and db_commit() fails, until db_rollback(). Callers can thus issue several statements and
 * check only the commit. A failed read is recorded in the same way.
 *
 * Secrets and content are encrypted row by row with the vault (client/e2ee/vault.h). Deleted data
 * is overwritten in the database file, and leaves the write-ahead log at the next db_scrub(). */
#ifndef QUIPU_CLIENT_STORE_DB_H
#define QUIPU_CLIENT_STORE_DB_H

#include "client/e2ee/vault.h"
#include "client/store/store.h"

#include <sqlite3.h>

struct db;

/* Opens or creates the database (mode 0600); a NULL path keeps it in memory. The vault and the
 * generator must outlive it. Returns ERR_VERSION for a newer or foreign format, ERR_CHECKSUM if
 * the vault's key is not this database's, ERR_CORRUPT or an I/O error. Opening an existing
 * database takes no write lock. With a NULL vault, for inspection, the database is opened
 * read-only, and its encrypted values must not be used. */
int db_open(struct db **out, const char *path, const struct vault *vault, struct rand *rand,
	    struct err *e);
/* Opens a database for reading after db_open() has failed with `cause`, for example on a full or
 * read-only disk. Every write then fails with that error. Returns the same codes as db_open(). */
int db_open_read_only(struct db **out, const char *path, const struct vault *vault,
		      struct rand *rand, const struct err *cause);
/* Rolls back any open transaction, scrubs if due, and frees the database. Accepts NULL. */
void db_close(struct db *db);

/* Begins the write transaction unless it is open, waiting for other processes if necessary. Call
 * it before reading data that a later write depends on. Returns false after an error. */
bool db_write(struct db *db);
bool db_in_transaction(const struct db *db);

/* Commits the open transaction, if any. If `durable` is set, all commits so far are also flushed
 * to disk; otherwise they survive a crash of the process but not a power failure. Returns 0 or the
 * sticky error: ERR_NOSPACE, ERR_LOCKED, ERR_CORRUPT or ERR_IO. */
int db_commit(struct db *db, bool durable, struct err *e);
/* Makes the next durable db_commit() flush the commits of other processes too. */
void db_include_external(struct db *db);
/* Discards the open transaction and clears the sticky error. */
void db_rollback(struct db *db);
/* Returns the sticky error, or NULL. */
const struct err *db_error(const struct db *db);

/* Returns a counter that changes when another process commits. */
uint64_t db_external_version(struct db *db);

/* Records that the transaction has deleted or replaced a secret. The store and the values below
 * call this themselves. */
void db_mark_scrub(struct db *db);
bool db_scrub_due(const struct db *db);
/* Checkpoints and truncates the write-ahead log, outside a transaction. Does not wait for other
 * processes; if one is in the way, the scrub stays due. */
void db_scrub(struct db *db);

/* ---- Statements -------------------------------------------------------------------------- */

/* The parameters of a statement. They are passed as an array, so that the compiler widens each
 * integer, also in WebAssembly, where size_t has 32 bits. */
struct db_arguments {
	const char *types;
	const uint64_t *words;
	size_t n; /* of `words` */
};
#define DB_WORDS(...) ((const uint64_t[]){ 0, __VA_ARGS__ }) /* 0 permits an empty list */
#define DB_ARGUMENTS(types, ...)                                  \
	((struct db_arguments){ types, DB_WORDS(__VA_ARGS__) + 1, \
				sizeof DB_WORDS(__VA_ARGS__) / 8 - 1 })
#define DB_BLOB(data, len) (uintptr_t)(const void *){ data }, (len)

/* Returns the prepared statement for `sql` with its parameters bound. Statements are cached by
 * the address of `sql`, which must be a string literal. A string follows, with a letter for each of
 * the further arguments:
 *
 *   i  an integer, stored as the int64 with the bits of its uint64_t value
 *   b  a DB_BLOB(), borrowed until db_done(); NULL if the pointer is NULL
 *
 * A statement that writes calls db_write(). The same `sql` may be issued again while it is being
 * stepped. Returns NULL after an error, which db_step() and db_done() accept. */
#define db_query(db, sql, ...) db_query_with(db, sql, DB_ARGUMENTS(__VA_ARGS__))
sqlite3_stmt *db_query_with(struct db *db, const char *sql, struct db_arguments args);
/* Advances to the next row. Returns false, having reset the statement, at the end or on error. */
bool db_step(struct db *db, sqlite3_stmt *s);
/* Resets a statement that is abandoned before its last row. Harmless after the last row. */
void db_done(sqlite3_stmt *s);
/* Makes all queries share one snapshot, and one file lock, until db_done() of the result. The
 * caller must not write meanwhile. */
sqlite3_stmt *db_snapshot(struct db *db);
/* Calls db_write() and runs a statement. Returns the number of rows changed, or 0 on error. */
#define db_exec(db, sql, ...) db_exec_with(db, sql, DB_ARGUMENTS(__VA_ARGS__))
uint64_t db_exec_with(struct db *db, const char *sql, struct db_arguments args);
/* Returns the first column of the first row, or 0 if there is none. */
#define db_scalar(db, sql, ...) db_scalar_with(db, sql, DB_ARGUMENTS(__VA_ARGS__))
uint64_t db_scalar_with(struct db *db, const char *sql, struct db_arguments args);

static inline uint64_t db_u64(sqlite3_stmt *s, int column)
{
	return (uint64_t)sqlite3_column_int64(s, column);
}
/* The result is valid until the next step. */
static inline struct bytes db_blob(sqlite3_stmt *s, int column)
{
	const void *p = sqlite3_column_blob(s, column);

	return bytes_of(p, (size_t)sqlite3_column_bytes(s, column));
}

/* ---- Encrypted values -------------------------------------------------------------------- */

/* Small records, keyed by kind and ID. The numbers are stored, so they must not change. */
enum db_value_kind {
	DB_VALUE_KEY_CHECK = 0,	  /* private to the database */
	DB_VALUE_CREDENTIALS = 1, /* IDs 0 and 1: see client/runtime/credentials.tbl */
	DB_VALUE_SECURITY = 2,	  /* see client/runtime/security.c */
	DB_VALUE_STEADY_TIME = 3, /* ID 0: see client/runtime/steady_time.c */
	DB_VALUE_CONTACT = 10,
	DB_VALUE_PROFILE = 11,
	DB_VALUE_GROUP_INFO = 12,
	DB_VALUE_GROUP_EXTRAS = 13,
	DB_VALUE_GROUP_DRAFT = 14,
	DB_VALUE_PROFILE_KEY = 15,
	DB_VALUE_GROUP_PROFILES = 16,  /* see client/groups/member_profiles.c */
	DB_VALUE_BLOCKS_RETURNED = 17, /* ID 0: see client/contacts/contact_list.c */
	DB_VALUE_BLOCK_TIME = 18,      /* by account: likewise */
	DB_VALUE_CONTACTS_EPOCH = 19,  /* ID 0: likewise */
	DB_VALUE_SETTINGS = 20,
	DB_VALUE_FOUND_NUMBER = 22,  /* by the start of its tag: see client/account/monitor.tbl */
	DB_VALUE_MONITOR = 23,	     /* ID 0: see client/account/monitor.tbl */
	DB_VALUE_LIMITED_SINCE = 24, /* by group: see client/contacts/contact_list.c */
	DB_VALUE_NUMBER = 25,	     /* by account: see client/contacts/number_store.tbl */
	DB_VALUE_HISTORY_TRANSFER = 30,
	DB_VALUE_BACKUP = 31,	    /* ID 0: see client/backup/state.tbl */
	DB_VALUE_PRIMARY_ROLE = 32, /* see client/backup/primary_role.c */
	DB_VALUE_CALL = 35,	    /* ID 0: see client/calls/calls.c */
	DB_VALUE_APPLICATION = 50,  /* see client/runtime/values.c */
};
/* Appends the plaintext to `out`, which the caller wipes. Returns 0, ERR_NOT_FOUND,
 * ERR_CHECKSUM for a corrupt row, or the sticky error. */
int db_value_get(struct db *db, enum db_value_kind kind, uint64_t id, struct buf *out);
/* n = 0 deletes the value. */
void db_value_put(struct db *db, enum db_value_kind kind, uint64_t id, const void *p, size_t n);
/* Passes the values of one kind to `each` in the order of their IDs, skipping corrupt ones. The
 * callback must not write values. */
void db_value_each(struct db *db, enum db_value_kind kind,
		   void (*each)(void *arg, uint64_t id, struct bytes value), void *arg);

/* ---- The engine's store ------------------------------------------------------------------ */

/* Returns the implementation of store.h. Its begin() and commit() only join the open transaction,
 * and its sync() is a durable db_commit(). It keeps no received records or settled messages: the
 * timeline stores those from the engine's events, in the same transaction. */
struct client_store *db_store(struct db *db);

/* Passes the still encrypted key store rows of one table to `row`, or only those with this `id`
 * unless it is DB_ANY_ID. For processes that do not hold the device. */
#define DB_ANY_ID UINT64_MAX
void db_store_rows(struct db *db, uint8_t table, uint64_t id,
		   void (*row)(void *arg, const struct client_row *r), void *arg);

/* Reads the counters and the outbox like the store's load(), but has no side effects. If `m` is
 * NULL, the counters may be corrupt. */
void db_store_outbox(struct db *db, struct client_meta *m,
		     void (*entry)(void *arg, const struct client_entry *e), void *arg);

/* Deletes the outbox and the counters, and the key store rows of all tables whose bit is not set
 * in `keep_tables`, so that the database can serve a newly registered or linked device. */
void db_store_reset(struct db *db, uint64_t keep_tables);

#endif
