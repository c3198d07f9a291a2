/* The part of quipu_backup() and quipu_restore() that does not depend on the host, which supplies
 * the file. Both functions are local calls, with the results of the public ones. `name` is the
 * file's name in error messages. */
#ifndef QUIPU_CLIENT_HISTORY_BACKUP_H
#define QUIPU_CLIENT_HISTORY_BACKUP_H

#include "client/history/backup_stream.h"
#include "client/runtime/runtime.h"

/* Writes one snapshot of the database, without blocking other processes. */
int history_backup(struct quipu *q, const struct backup_file *file, const char *name,
		   const char *passphrase, uint64_t *messages, struct quipu_error *error);

/* Reads the file twice: to verify all of it, and then to merge it, one transaction per block. */
int history_restore(struct quipu *q, const struct backup_file *file, const char *name,
		    const char *passphrase, uint64_t *messages, struct quipu_error *error);

#endif
