/* libquipu: the automatic backup of an account. quipu.h describes the conventions.
 *
 * While it is connected, the primary device keeps an encrypted copy of the messages, attachments,
 * contacts, groups and the account's identity key on the server. Only the recovery key opens it.
 * Disappearing messages are left out. A backup uploads only what has changed: hourly for a small
 * history, and at least daily.
 *
 *   first device   quipu_new_recovery_key(), which the user writes down; quipu_set_backup()
 *   new device     quipu_register_start(); quipu_register_finish() fails with "backup-exists";
 *                  quipu_register_restore(); quipu_register_finish() again
 *
 * The new device then restores the backup in the background, newest messages first, and continues
 * it under the same key. QUIPU_EVENT_BACKUP reports each change of struct quipu_backup. */
#ifndef QUIPU_CLIENT_QUIPU_BACKUP_H
#define QUIPU_CLIENT_QUIPU_BACKUP_H

#include <stdbool.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

struct quipu;
struct quipu_error;
struct quipu_op;

#define QUIPU_RECOVERY_KEY_SIZE 48 /* with the NUL */

/* Generates a recovery key. It has no effect until it is passed to quipu_set_backup(). */
void quipu_new_recovery_key(struct quipu *q, char key[QUIPU_RECOVERY_KEY_SIZE]);

/* Starts backing up under `key`. The first complete backup replaces any earlier one of the account.
 * If `key` is NULL, stops, and deletes the backup from the server. Either ends a restore that is
 * incomplete. Errors: QUIPU_ERR_INVALID; QUIPU_ERR_DENIED unless this is the primary device. */
int quipu_set_backup(struct quipu *q, const char *key, struct quipu_error *error);

/* Connects, and does now what would happen later: a backup, the deletion of one, or the rest of a
 * restore. A restore completes with its messages, and its attachments follow. Errors: those of
 * quipu_backup.error. */
int quipu_run_backup(struct quipu *q, struct quipu_op *op);

enum quipu_backup_state {
	QUIPU_BACKUP_OFF,
	QUIPU_BACKUP_DELETING, /* it is off, but the server may still have it */
	QUIPU_BACKUP_ON,
	QUIPU_BACKUP_RESTORING,
	/* Parts of the backup are missing or damaged, and the others are restored. No backup is
	 * made, because it would replace this one. quipu_run_backup() tries again. */
	QUIPU_BACKUP_INCOMPLETE,
};

struct quipu_backup {
	enum quipu_backup_state state;
	bool running;			   /* in this process */
	char key[QUIPU_RECOVERY_KEY_SIZE]; /* empty if it is off */
	uint64_t time_ms;		   /* of the latest backup under this key, or 0 */
	uint64_t messages;		   /* in that backup */
	uint64_t restored;		   /* of those, the messages that a restore has read */
	uint64_t size, quota;		   /* bytes on the server, at the latest attempt */
	uint64_t omitted_files;		   /* attachments on this device that it lacks */
	uint64_t remote_files;		   /* attachments in it that this device lacks */
	/* Why the latest attempt has failed, or NULL. It is repeated automatically. The names
	 * include "backup-quota", "backup-damaged", and "no-number" for an account without one. */
	const struct quipu_error *error;
};
int quipu_get_backup(struct quipu *q, struct quipu_backup **backup, struct quipu_error *error);

struct quipu_found_backup {
	uint64_t time_ms, messages;
	/* False if the number was registered without the key since. Contacts then see a new safety
	 * number, and groups must approve the account again. */
	bool keeps_identity;
	bool outdated; /* this device has seen a later backup than the server offers */
};
/* Opens the backup with which quipu_register_finish() has failed, so that its next call restores
 * it. If `key` is NULL, that call leaves the backup on the server, unused. This call changes
 * nothing else, and may be repeated. Errors: QUIPU_ERR_INVALID for a mistyped key,
 * QUIPU_ERR_PASSPHRASE for the key of another backup, QUIPU_ERR_VERIFY for a damaged backup, and
 * QUIPU_ERR_NOT_FOUND if none was offered. */
int quipu_register_restore(struct quipu *q, const char *key, struct quipu_found_backup *found,
			   struct quipu_error *error);

#ifdef __cplusplus
}
#endif

#endif
