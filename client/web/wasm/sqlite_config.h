/* The compile-time options of SQLite under WebAssembly. Included before sqlite3.c. */
#ifndef QUIPU_CLIENT_WEB_WASM_SQLITE_CONFIG_H
#define QUIPU_CLIENT_WEB_WASM_SQLITE_CONFIG_H

/* Some versions of SQLite omit the write-ahead log if they see __wasi__, because WASI has no shared
 * memory. In exclusive locking mode the log needs none. The C library does need the macro. */
#include <stdio.h>
#include <stdlib.h>
#include <time.h>
#undef __wasi__
#define SQLITE_DEFAULT_LOCKING_MODE 1

#define SQLITE_OS_OTHER 1 /* sqlite_vfs.c */
#define SQLITE_THREADSAFE 0
#define SQLITE_TEMP_STORE 3
#define SQLITE_DEFAULT_MEMSTATUS 0

/* Unused features that can be omitted without regenerating the parser. */
#define SQLITE_OMIT_AUTHORIZATION 1
#define SQLITE_OMIT_COMPILEOPTION_DIAGS 1
#define SQLITE_OMIT_DATETIME_FUNCS 1
#define SQLITE_OMIT_DECLTYPE 1
#define SQLITE_OMIT_DEPRECATED 1
#define SQLITE_OMIT_DESERIALIZE 1
#define SQLITE_OMIT_INCRBLOB 1
#define SQLITE_OMIT_INTEGRITY_CHECK 1
#define SQLITE_OMIT_INTROSPECTION_PRAGMAS 1
#define SQLITE_OMIT_JSON 1
#define SQLITE_OMIT_LOAD_EXTENSION 1
#define SQLITE_OMIT_PROGRESS_CALLBACK 1
#define SQLITE_OMIT_SHARED_CACHE 1
#define SQLITE_OMIT_TRACE 1
#define SQLITE_OMIT_UTF16 1
#define SQLITE_UNTESTABLE 1

#endif
