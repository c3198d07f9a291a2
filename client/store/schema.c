/* The tables of the device database. See docs/reference/disk-format.md. */
#include "client/store/schema.h"

/* The engine's state (store.h) and the encrypted values (db.h). */
static const char engine_tables[] =
	"CREATE TABLE counters (copy INTEGER PRIMARY KEY, data BLOB);"
	"CREATE TABLE outbox (seq INTEGER PRIMARY KEY, entry BLOB, envelope BLOB);"
	"CREATE TABLE key_store (tbl INTEGER, id INTEGER, sub INTEGER, data BLOB,"
	" UNIQUE (tbl, id, sub));"
	"CREATE TABLE value (kind INTEGER, id INTEGER, data BLOB, UNIQUE (kind, id));";

/* The timeline (client/timeline/). */
static const char timeline_tables[] = "";

const char *const db_schema[] = { engine_tables, timeline_tables, NULL };
