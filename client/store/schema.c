/* The tables of the device database. See docs/reference/disk-format.md. */
#include "client/store/schema.h"

/* The engine's state (store.h) and the encrypted values (db.h). */
static const char engine_tables[] = "";

/* The timeline (client/timeline/). */
static const char timeline_tables[] = "";

const char *const db_schema[] = { engine_tables, timeline_tables, NULL };
