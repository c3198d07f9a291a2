/* The state that all commands of the terminal client share: the options, the open device
 * (client/quipu.h) and the event loop on which the library runs.
 *
 * A command is sequential code that runs the loop whenever it has to wait. Functions that return
 * int print their own errors and return an APP_* exit status. The program is single-threaded. */
#ifndef QUIPU_TOOLS_QUIPU_APP_APP_H
#define QUIPU_TOOLS_QUIPU_APP_APP_H

#include "base/map.h"
#include "client/quipu.h"
#include "client/quipu_conversations.h"
#include "client/quipu_groups.h"
#include "client/quipu_identity.h"
#include "tools/lib/cli.h"
#include "tools/lib/progress.h"

#include <uv.h>

/* Exit statuses. */
enum {
	APP_OK = 0,
	APP_FAILED = 1, /* the command failed and printed an error */
	APP_USAGE = CLI_EXIT_USAGE,
	APP_TIMEOUT = 3, /* timed out or interrupted; unsent messages stay in the outbox */
};

#define OPTIONS_FILES_MAX 100

/* Parsed command-line options. main.c documents each of them. */
struct options {
	const char *home;
	bool json, quiet, qr;
	double timeout_s; /* negative for no timeout */
	/* Options of login, register and link. */
	const char *token, *name, *ca;
	const char *gateway[QUIPU_GATEWAYS_MAX];
	unsigned n_gateways;
	/* Options of send and chat. */
	const char *id; /* idempotency key */
	bool multiline, verbatim, original, local, once, multiple;
	uint32_t ttl_s;
	const char *file[OPTIONS_FILES_MAX];
	unsigned n_files;
	const char *output;	 /* download directory */
	const char *save;	 /* file to which a picture is written */
	const char *secret_file; /* contains a PIN or a passphrase */
	const char *message;	 /* hex prefix of the target message's ID */
	bool force;		 /* a group may lose its only admin */
	/* Options of the commands that display messages. */
	const char *consumer;
	uint64_t from, count, since_ms;
	bool has_from, auto_ack, all, sync, remote, receipts, no_receipts;
};

struct app {
	struct options opt;
	struct quipu *q;
	/* A command may set these before app_open(). All are optional. */
	const char *consumer;
	bool send_receipts;
	/* Receives each event after the app has displayed any notice about it. */
	void (*on_event)(struct app *a, const struct quipu_event *ev);
	/* Displays a notice, which is already escaped. The default prints it on stderr. */
	void (*on_notice)(struct app *a, const char *text);
	/* Displays the progress of a transfer. The default draws a bar on stderr. */
	void (*on_progress)(struct app *a, const char *label, unsigned percent);
	/* Runs before Ctrl-Z stops the process, and again when it continues. */
	void (*on_suspend)(struct app *a, bool suspended);
	void *arg; /* the command's state */

	uv_loop_t loop;
	int status;		  /* not APP_OK once waiting must end; see app_step() */
	bool interrupted;	  /* by SIGINT or SIGTERM */
	bool offline;		  /* the last attempts to connect have failed, at every gateway */
	unsigned failed_attempts; /* since the last connection */
	bool warned;		  /* the library has reported that background work failed */
	uint64_t chat;		  /* the conversation that the command is about, or 0 */

	/* Private to app.c. */
	uv_timer_t deadline;
	uv_signal_t sigint, sigterm, sigtstp;
	bool suspending; /* SIGTSTP has arrived, and the device is not released yet */
	bool connected, deadline_set, stop_reported;
	char last_warning[sizeof((struct quipu_error *)0)->name];
	struct map explained;  /* by conversation, the last reason for a wait displayed */
	struct map noticed;    /* the hashes of the security events of the current sync */
	struct map unapproved; /* the set of groups for which show_approvals() is due */
	struct progress bar;
	char bar_label[300];
	uint64_t progress_ms;
};

/* ---- Lifecycle ---- */

/* main() calls these two around the command. app_exit() returns the exit status. */
void app_init(struct app *a);
int app_exit(struct app *a, int status);

/* Opens the device, which must have an account. */
int app_open(struct app *a);
/* Calls app_open() and then app_resolve(), unless `name` is NULL, which gives *id = 0. With
 * --sync, it fetches new messages first. */
int app_open_chat(struct app *a, const char *name, uint64_t *id);
/* Opens the device if there is one, and otherwise leaves a->q NULL. */
int app_open_if_exists(struct app *a);
/* Creates the device if necessary, and stores --gateway and --ca in it. */
int app_create(struct app *a);

/* Looks up a contact or group by its name or ID. */
int app_resolve(struct app *a, const char *name, uint64_t *id);

/* ---- Waiting ---- */

void app_connect(struct app *a);
/* Closes the connection, if there is one, which lets other processes use the device. */
void app_disconnect(struct app *a);

/* Runs the loop until something happens. Returns a->status, without waiting if it is not APP_OK.
 * That is the case after --timeout, after a signal, and when the device has stopped. */
int app_step(struct app *a);
/* Makes app_step() return soon. Callbacks call it after changing what a command waits for. */
void app_wake(struct app *a);

/* Returns an initialized operation for app_wait(). */
struct quipu_op app_op(struct app *a);
/* Waits for an operation, and cancels it if waiting must end. Leaves its error to the caller. */
int app_await(struct app *a, struct quipu_op *op);
/* Like app_await(), but also reports outages, and fails if the device stops. */
int app_await_online(struct app *a, struct quipu_op *op);
/* Like app_await_online(), but also reports the operation's error. */
int app_wait(struct app *a, struct quipu_op *op);

/* Waits until all messages are received and all queued ones are sent. */
int app_sync(struct app *a);
/* Like app_sync(), but gives up silently after a few seconds. It is for a command that should see
 * the latest state, and that the server must not be able to prevent. Call it at most once. */
void app_sync_briefly(struct app *a);
/* Like app_sync(), but succeeds at once if the server is unreachable. The queued changes are then
 * sent by a later command. */
int app_try_sync(struct app *a);
/* Call it before exiting after a message. The server can accept a group message before the keys
 * that the members need to read it. */
int app_flush_group_keys(struct app *a, uint64_t conversation);
/* Returns true if the device has stopped, after asking the server if it is reachable. Reports
 * nothing. */
bool app_probe_stopped(struct app *a);
/* Returns true if the stored device list has this device, but not as the primary one. */
bool app_is_linked_device(struct app *a);

/* ---- Errors and notices ---- */

/* Displays an error and returns APP_FAILED. With --json it also prints an "error" event, in which
 * `name` is the machine-readable cause. */
int app_fail(struct app *a, const char *name, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));
/* Like app_fail(), for an error of the library. Adds a hint about the commands that can help. */
int app_report(struct app *a, const struct quipu_error *error);
/* Displays a notice, unless --quiet was given. */
void app_notice(struct app *a, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
/* Displays why the messages to a conversation (0 for all) wait, if the reason is known. */
void app_explain_wait(struct app *a, uint64_t conversation);
/* Displays that n messages are still in the outbox, and for whom and why, unless n is 0. */
void app_report_pending(struct app *a, uint64_t conversation, uint64_t n);
/* Explains why a message waits or was rejected. The result is valid until the next call. */
const char *app_explain(struct app *a, uint64_t conversation, const char *problem);
/* Ends the line of the progress bar, if one was drawn. */
void app_end_progress(struct app *a);

#define APP_NUMBER_NOT_FOUND \
	"no account found for %s: the number is not registered or not discoverable"

#endif
