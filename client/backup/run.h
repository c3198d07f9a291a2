/* What the parts of the backup module share (docs/internals/backup.md).
 *
 * The holder performs one run at a time: a backup (save.c), a restore (restore.c) or a deletion.
 * Any run can be abandoned at any point, and the next one repeats little of its work. module.c
 * schedules them. */
#ifndef QUIPU_CLIENT_BACKUP_RUN_H
#define QUIPU_CLIENT_BACKUP_RUN_H

#include "client/content/backup.h"
#include "client/quipu_backup.h"
#include "client/runtime/runtime.h"

#define TABLE "client/backup/state.tbl"
#include "base/codec/schema_declare.inc"

/* The first member of each kind of run. */
struct backup_run {
	struct runtime_op op;
	struct backup_state state; /* see backup_store_state() */
	struct backup_keys keys;
	const char *action; /* starts its error messages */
	/* Optional: ends the requests that do not belong to `op`. It may be called repeatedly. */
	void (*stop)(struct backup_run *run);
	struct backup_root root; /* see backup_fetch_root() */
	bool other_key;
	void (*next)(
		struct backup_run *run); /* continues the run after a step of several requests */
	/* For objects.c. */
	size_t listed;
	bool spare_root;
};

/* Starts an operation whose type has BACKUP_RUN_TYPE, or returns NULL. Its `release` hook must call
 * backup_release_run(). */
void *backup_start_run(struct quipu *q, const struct runtime_op_type *type, const char *action);
void backup_release_run(struct runtime_op *op);
void backup_never_resume(struct runtime_op *op);
#define BACKUP_RUN_TYPE .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE, .resume = backup_never_resume

/* Ends the run without an outcome, and starts the one that the stored state calls for. */
void backup_continue_with_next_run(struct backup_run *run);

/* Writes run->state in the current transaction, and tells the application. */
void backup_store_state(struct backup_run *run);

/* Sets run->root to the server's root, without its secrets, and calls `next`. It is all zeros if
 * there is none that the recovery key opens. run->other_key tells that another key would. */
void backup_fetch_root(struct backup_run *run, void (*next)(struct backup_run *run));

/* Returns true while a restore is neither finished nor failing. */
bool backup_is_restoring(struct quipu *q);

/* Pass the backup to the next primary device. The export returns false if a backup
 * is being restored or deleted. */
bool backup_export(struct quipu *q, struct buf *out);
void backup_import(struct quipu *q, struct bytes exported);

void backup_start_saving(struct quipu *q);
void backup_start_restoring(struct quipu *q);

#endif
