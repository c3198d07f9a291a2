/* Private state of the device database, shared by the db*.c files. */
#ifndef QUIPU_CLIENT_STORE_DB_IMPL_H
#define QUIPU_CLIENT_STORE_DB_IMPL_H

#include "client/store/db.h"
#include "client/store/key_rows.h"

/* Nearly every message rewrites a session and the counters. Those writes are collected here, and
 * reach SQLite once per transaction. */
struct db_buffered {
	struct key_rows rows;
	struct client_meta meta;
	bool has_meta;
};

/* See db_wipe.c. Each database registers its own, so that there is no global state. */
struct wiping_vfs {
	sqlite3_vfs vfs; /* must be first */
	sqlite3_vfs *underlying;
	char name[32];
};
void wiping_vfs_register(struct wiping_vfs *w);
#define DB_PAGES_MAX "33554431" /* 2^25 - 1, or 128 GiB */

struct db {
	struct client_store store; /* must be first */
	struct db_buffered buffered;
	sqlite3 *sqlite;
	struct wiping_vfs vfs; /* unused by an in-memory database */
	char *name;	       /* for error messages */
	const struct vault *vault;
	struct rand *rand;
	struct map statements; /* address of the SQL text -> struct cached_statement */
	struct err err;	       /* the sticky error */
	struct err read_only;  /* why the database could be opened only for reading, if so */
	bool in_transaction;
	bool unsynced; /* the write-ahead log may hold commits that are not on disk */
	bool scrub_due;
	bool no_wait;		 /* fail instead of waiting for another process */
	uint64_t synced_version; /* db_external_version() at the last db_include_external() */
	int64_t changes_begun;	 /* SQLite's count of changed rows when the transaction began */
};

/* Returns the code of the sticky error, or 0, and copies the error to *e unless e is NULL. */
int db_status(const struct db *db, struct err *e);
/* Flushes the write-ahead log to disk. A failure is sticky. */
void db_sync_log(struct db *db);

/* db_values.c: write and verify the rows that identify the vault's key. */
void db_key_check_create(struct db *db);
bool db_key_check_passes(struct db *db);

/* db_store.c */
extern const struct client_store_ops db_store_ops;
void db_store_flush(struct db *db);
void db_store_discard(struct db *db);

#endif
