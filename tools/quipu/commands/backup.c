/* `quipu backup` with its export files, and the restore within `quipu register`. */
#include "client/quipu_backup.h"
#include "client/quipu_json.h"
#include "tools/quipu/app/input.h"
#include "tools/quipu/app/view.h"
#include "tools/quipu/commands/commands.h"

#include <inttypes.h>
#include <string.h>
#include <unistd.h>

#define SKIP "skip" /* in place of a recovery key */

/* ---- The automatic backup ---------------------------------------------------------------- */

static int run_backup(struct app *a)
{
	struct quipu_op op = app_op(a);

	app_connect(a);
	quipu_run_backup(a->q, &op);
	return app_wait(a, &op);
}

static void print_status(const struct quipu_backup *b)
{
	if (b->state == QUIPU_BACKUP_OFF)
		puts("The backup is off.");
	else if (b->state == QUIPU_BACKUP_DELETING)
		puts("The backup is off, but is not deleted from the server yet.");
	else if (b->state != QUIPU_BACKUP_ON)
		printf("Restored %" PRIu64 " of %" PRIu64 " message(s). \"quipu backup now\" "
		       "continues.\n",
		       b->restored, b->messages);
	else if (!b->time_ms)
		puts("The backup is on, but the first one is not complete yet.");
	else
		printf("Last backup: %s, %" PRIu64 " message(s), %s of %s\n", view_time(b->time_ms),
		       b->messages, view_size(b->size), view_size(b->quota));
	if (b->omitted_files)
		printf("%" PRIu64 " attachment(s) did not fit.\n", b->omitted_files);
	if (b->remote_files)
		printf("%" PRIu64 " attachment(s) are only in the backup.\n", b->remote_files);
	if (b->error)
		printf("The last attempt failed: %s\n", view_safe(b->error->message));
}

static int show_backup(struct app *a, bool with_key)
{
	struct quipu_backup *b;
	struct quipu_error e;

	if (quipu_get_backup(a->q, &b, &e))
		return app_report(a, &e);
	if (!with_key)
		*b->key = 0;
	if (a->opt.json)
		view_print_event("backup", view_parse(quipu_backup_json(b)));
	else if (*b->key)
		printf("Recovery key: %s\nKeep it away from this device. Without it, nobody can "
		       "restore the backup.\n",
		       b->key);
	else if (app_is_linked_device(a))
		puts("Your primary device makes the backup. Run \"quipu backup\" there.");
	else
		print_status(b);
	fflush(stdout);
	quipu_free(b);
	return APP_OK;
}

/* Keeps the current key, unless the user asks for a new one. */
static int set_backup(struct app *a, bool on, bool new_key)
{
	struct quipu_backup *b;
	struct quipu_error e;
	int rv = quipu_get_backup(a->q, &b, &e);

	if (!rv && (new_key || !*b->key))
		quipu_new_recovery_key(a->q, b->key);
	if (!rv && (b->state >= QUIPU_BACKUP_RESTORING || (!on && b->remote_files)) &&
	    !a->opt.force) {
		bool restoring = b->state >= QUIPU_BACKUP_RESTORING;

		quipu_free(b);
		return app_fail(a, "restoring",
				"cannot %s the backup: %s, or give up the rest with --force",
				on ? "replace" : "delete",
				restoring ?
					"it is not fully restored; run \"quipu backup now\"" :
					"it has files that this device lacks; run \"quipu get\"");
	}
	if (!rv)
		rv = quipu_set_backup(a->q, on ? b->key : NULL, &e);
	quipu_free(b);
	return rv ? app_report(a, &e) : on ? show_backup(a, true) : APP_OK;
}

int cmd_backup(struct app *a, char **argv)
{
	const char *action = argv[0] ? argv[0] : "status";
	bool on = !strcmp(action, "on"), new_key = !strcmp(action, "new-key");
	bool off = !strcmp(action, "off"), key = !strcmp(action, "key");
	bool runs = on || new_key || off || !strcmp(action, "now");
	int rv;

	if (argv[0] && !runs && !key)
		return cli_usage_error(
			"unknown action \"%s\": expected on, off, now, key or new-key", action);
	rv = app_open(a);
	if (!rv && (on || new_key || off))
		rv = set_backup(a, !off, new_key);
	if (!rv && runs)
		rv = run_backup(a);
	return rv ? rv : show_backup(a, key);
}

/* ---- Restoring --------------------------------------------------------------------------- */

/* The date is the user's only protection against a server that offers an older backup. */
static int confirm_found(struct app *a, const struct quipu_found_backup *found, bool asks)
{
	char answer[INPUT_ANSWER_SIZE];
	int rv;

	app_notice(a, "the backup is from %s, and has %" PRIu64 " message(s)",
		   view_time(found->time_ms), found->messages);
	if (found->outdated)
		app_notice(a, "this backup is older than one that this device has seen");
	if (!found->keeps_identity)
		app_notice(a, "the account's identity key is no longer that of the backup, so your "
			      "contacts will see a new safety number");
	if (a->opt.force || (!asks && !found->outdated && found->keeps_identity))
		return APP_OK;
	if (!asks)
		return app_fail(a, "canceled", "did not register: accept this backup with --force");
	printf("Restore it, and remove the account's other devices? [y/N] ");
	rv = input_ask(a, "confirmation", answer);
	if (rv || *answer == 'y' || *answer == 'Y')
		return rv;
	return app_fail(a, "canceled", "did not register: the backup was not accepted");
}

int backup_ask_key(struct app *a, bool *restores)
{
	char key[INPUT_ANSWER_SIZE];
	struct quipu_found_backup found;
	struct quipu_error e;
	bool asks = isatty(STDIN_FILENO) && !a->opt.json;

	for (;;) {
		int rv;

		if (asks)
			printf("This number has a backup. Enter its recovery key, or \"" SKIP
			       "\" to start without it: ");
		rv = input_ask(a, "backup's recovery key (or \"" SKIP "\")", key);
		if (rv)
			return rv;
		*restores = strcmp(key, SKIP) != 0;
		rv = quipu_register_restore(a->q, *restores ? key : NULL, &found, &e);
		explicit_bzero(key, sizeof key);
		if (!rv)
			break;
		if (!asks)
			return app_report(a, &e);
		fprintf(stderr, "%s\n", e.message);
	}
	return *restores ? confirm_found(a, &found, asks) : APP_OK;
}

int backup_await_restore(struct app *a)
{
	int rv = run_backup(a);

	return rv ? rv : show_backup(a, false);
}

/* ---- Files ------------------------------------------------------------------------------- */

static int copy_history(struct app *a, const char *path, bool exports)
{
	char passphrase[INPUT_ANSWER_SIZE];
	struct quipu_error e;
	uint64_t n = 0;
	int rv = app_open(a);

	if (!rv)
		rv = input_ask_secret(a, "passphrase", exports, passphrase);
	app_disconnect(a); /* lets a signal end the long call that follows */
	if (!rv && (exports ? quipu_export : quipu_import)(a->q, path, passphrase, &n, &e))
		rv = app_report(a, &e);
	explicit_bzero(passphrase, sizeof passphrase);
	if (!rv && a->opt.json)
		view_event(exports ? "export" : "import", "{s:o,s:I}", "path", view_string(path),
			   "messages", (json_int_t)n);
	else if (!rv && !a->opt.quiet)
		printf(exports ? "Saved %" PRIu64 " message(s) in %s\n" :
				 "Imported %" PRIu64 " message(s) from %s\n",
		       n, path);
	return rv;
}

int cmd_export(struct app *a, char **argv)
{
	return copy_history(a, argv[0], true);
}

int cmd_import(struct app *a, char **argv)
{
	return copy_history(a, argv[0], false);
}
