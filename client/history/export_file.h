/* The part of quipu_export() and quipu_import() that does not depend on the host, which supplies
 * the file. Both functions are local calls, with the results of the public ones. `name` is the
 * file's name in error messages. */
#ifndef QUIPU_CLIENT_HISTORY_EXPORT_FILE_H
#define QUIPU_CLIENT_HISTORY_EXPORT_FILE_H

#include "client/history/export_stream.h"
#include "client/runtime/runtime.h"

/* Writes one snapshot of the database, without blocking other processes. */
int history_export(struct quipu *q, const struct export_file *file, const char *name,
		   const char *passphrase, uint64_t *messages, struct quipu_error *error);

/* Reads the file twice: to verify all of it, and then to merge it, one transaction per block. */
int history_import(struct quipu *q, const struct export_file *file, const char *name,
		   const char *passphrase, uint64_t *messages, struct quipu_error *error);

#endif
