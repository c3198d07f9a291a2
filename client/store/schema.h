/* The SQL statements that create an empty device database. */
#ifndef QUIPU_CLIENT_STORE_SCHEMA_H
#define QUIPU_CLIENT_STORE_SCHEMA_H

#include <stddef.h>

#define DB_SCHEMA_VERSION 26 /* stored as SQLite's user_version */

extern const char *const db_schema[]; /* ends with NULL */

#endif
