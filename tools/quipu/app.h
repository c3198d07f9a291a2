/* State shared by all commands of the terminal client: the profile, the device store, the
 * client engine and the event loop. Each command is implemented in tools/quipu/commands/.
 *
 * The engine (client/engine/engine.h) speaks the messaging protocol, and the messenger adds end-to-end
 * encryption on top of it. The device store is a local file with the keys, the received messages
 * and the outbox, which holds sent messages until the server acknowledges or rejects them.
 *
 * Unless noted otherwise, a function that takes a `struct err` returns 0 or an ERR_* code.
 * Other functions that return int print their own errors and return an APP_* exit status. The
 * program is single-threaded. */
#ifndef QUIPU_TOOLS_QUIPU_APP_H
#define QUIPU_TOOLS_QUIPU_APP_H

#include "base/err.h"
#include "client/uv/messenger.h"
#include "client/engine/engine.h"
#include "client/store/store_file.h"
#include "tools/lib/cli.h"
#include "tools/lib/profile.h"

#include <stdbool.h>
#include <stdint.h>

/* Exit statuses. */
enum {
	APP_OK = 0,
	APP_FAILED = 1, /* the command failed and printed an error */
	APP_USAGE = CLI_EXIT_USAGE,
	APP_TIMEOUT = 3, /* timed out; unsent messages stay in the outbox */
};

#define APP_PURGE_INTERVAL_MS 600000 /* between removals of expired messages from the store */
#define APP_DISCONNECT_MS 2000	     /* time allowed for a graceful disconnect */

#define OPTIONS_FILES_MAX 100

/* Parsed command-line options. main.c documents each of them. */
struct options {
	const char *home;
	bool json, quiet, qr;
	double timeout_s; /* negative for no timeout */
	/* Options of login, register and link. */
	const char *token, *name;
	const char *gateway[PROFILE_GATEWAYS_MAX];
	unsigned n_gateways;
	const char *ca;
	/* Options of send and chat. */
	const char *id; /* idempotency key */
	bool multiline, plain;
	uint32_t ttl_s;			     /* message lifetime; 0 uses the conversation's timer */
	const char *file[OPTIONS_FILES_MAX]; /* attachments */
	unsigned n_files;
	bool original;	      /* do not strip metadata from attachments */
	const char *output;   /* download directory */
	const char *pin_file; /* file that contains the registration lock PIN */
	const char *message;  /* hex prefix of the target message's ID */
	/* Options of the commands that display messages. */
	uint64_t from, count;
	bool has_from, all, sync, remote, receipts, no_receipts;
};

struct app {
	const struct options *opt;
	struct profile profile;
	struct vault *vault; /* key of the local store; NULL if there is no key file */
	struct store_file *store;
	struct messenger *messenger;
	struct client *client;
	struct client_uv *client_io;	   /* performs the engine's network I/O */
	struct messenger_uv *messenger_io; /* performs the messenger's REST requests for keys */
	struct uploader *uploader;	   /* NULL until files_open() is called */
	uv_loop_t loop;
	uv_timer_t deadline;	     /* implements --timeout */
	uv_timer_t disconnect_timer; /* limits the wait for a graceful disconnect */
	uv_timer_t renew_timer;	     /* renews the access token */
	uv_timer_t purge_timer;	     /* removes expired messages from the store */
	uv_signal_t sigint, sigterm;
	bool stopping;
	unsigned open_components; /* number of components that app_close() must wait for */
	int status;		  /* APP_* exit status */
	bool offline_reported, key_error_reported; /* these notices are not repeated */
	bool was_live;	     /* the engine has connected and caught up at least once */
	bool token_rejected; /* since the last successful connection */
	/* Callbacks that the command may set. All of them are optional. */
	void (*event)(struct app *a, const struct client_event *ev);
	/* Called when the inbox is fully received and decrypted. May be called repeatedly. */
	void (*caught_up)(struct app *a);
	/* Called when this device's keys have been published. */
	void (*ready)(struct app *a);
	/* Called when a lookup of an account's device list has completed. */
	void (*lookup_done)(struct app *a, uint64_t account);
	/* Called when our own group change has completed. `problem` is NULL on success. */
	void (*group_change_done)(struct app *a, uint64_t group, const char *problem);
	/* Called for each verified change to a group that this account belongs to. */
	void (*group_changed)(struct app *a, const struct groupchange *c);
	/* Displays a one-line notice. The default prints it on stderr. */
	void (*notice)(struct app *a, const char *text);
	void *arg; /* the command's state */
};

/* Prints an error on stderr and returns APP_FAILED. With --json it also prints an "error" event
 * on stdout, in which `name` is the machine-readable error type. */
int app_fail(const struct options *o, const char *name, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));

/* Like app_fail(), but displays the error through the `notice` callback. */
int app_report_error(struct app *a, const char *name, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));

/* Loads only the profile and the key of the local store. The store is not locked, so another
 * process may be using the device. On success the caller must call app_release(). */
int app_load_profile(struct app *a, const struct options *o);

/* Loads the profile, locks and opens the store, and creates the engine and the event loop.
 * `event` receives each engine event after the app has handled it. On success the caller must
 * call app_close(). */
int app_open(struct app *a, const struct options *o,
	     void (*event)(struct app *a, const struct client_event *ev), void *arg);

/* Connects and runs the event loop until app_stop() is called. Returns the status passed to
 * app_stop(), or APP_TIMEOUT when --timeout expires. */
int app_run(struct app *a);

/* Makes app_run() disconnect and return `status`. Only the first call has an effect. */
void app_stop(struct app *a, int status);

/* Releases everything that app_open() created. Sets a->status if the store fails to close. */
void app_close(struct app *a);

/* Releases everything that app_load_profile() loaded. */
void app_release(struct app *a);
/* Deletes expired messages from the store, unless another process has it locked. For use after
 * app_load_profile(). */
void app_purge_expired(struct app *a);

/* Appends a text message of `n` bytes to the outbox and stores its sequence number in *seq. The
 * message is encrypted unless --plain was given. `mid` is the 16-byte message ID, or NULL for a
 * random one. */
int app_send_text(struct app *a, uint64_t to, const char *text, size_t n, const uint8_t *mid,
		  uint64_t *seq, struct err *e);

/* Creates the home directory of `p` and saves the keys of a new device in it. `g` is the grant
 * that a linked device received, or NULL after registration. */
int app_save_identity(const struct profile *p, const struct device_identity *id,
		      const struct messenger_grant *g, struct err *e);

/* Returns the milliseconds until the access token should be renewed, or UINT64_MAX if the
 * profile has no refresh secret. */
uint64_t app_renew_delay_ms(const struct app *a);
/* Returns true if a command should renew the token before it starts: the token is about to
 * expire, or expires implausibly late because the clock of the issuing server was ahead. */
bool app_token_is_stale(const struct app *a);

/* Requests a new access token and saves it in the profile. Blocks. The store must be open. */
int app_renew_token(struct app *a, struct err *e);

/* Renews a stale token after app_load_profile(). If another process has the store locked,
 * reloads the profile instead, because that process keeps the token fresh. */
int app_ensure_fresh_token(struct app *a, struct err *e);

/* Calls app_load_profile() and app_ensure_fresh_token(). Commands that only make REST requests
 * use this, so that they work while `quipu chat` is running. */
int app_load_authenticated(struct app *a, const struct options *o);

/* Close callback for a component that is counted in `open_components`. */
void app_on_component_closed(void *app);

/* Returns a user-facing explanation of a problem type, or `problem` itself if there is none. */
const char *app_explain_problem(const char *problem);

/* Makes the engine send what was added to the outbox. Does nothing during app_close(). */
void app_kick(struct app *a);

/* Saves a group's name in the profile if the record announces one. */
void groups_learn_name(struct app *a, const struct client_record *r);

/* Returns the path of the device store. The caller frees it. */
char *app_store_path(const struct profile *p);

/* Implements `quipu devices remove`. */
int link_remove_device(const struct options *o, uint32_t device);

/* Command entry points. argv[0] is the name of the command or subcommand. The parser has already
 * checked the number of arguments against the table in main.c. */
int cmd_login(const struct options *o, int argc, char **argv);
int cmd_whoami(const struct options *o, int argc, char **argv);
int cmd_contacts(const struct options *o, int argc, char **argv);
int cmd_lock(const struct options *o, int argc, char **argv);
int cmd_accept(const struct options *o, int argc, char **argv);
int cmd_block(const struct options *o, int argc, char **argv);
int cmd_unblock(const struct options *o, int argc, char **argv);
int cmd_send(const struct options *o, int argc, char **argv);
int cmd_flush(const struct options *o, int argc, char **argv);
int cmd_follow(const struct options *o, int argc, char **argv);
int cmd_chat(const struct options *o, int argc, char **argv);
int cmd_chats(const struct options *o, int argc, char **argv);
int cmd_reply(const struct options *o, int argc, char **argv);
int cmd_edit(const struct options *o, int argc, char **argv);
int cmd_react(const struct options *o, int argc, char **argv);
int cmd_delete(const struct options *o, int argc, char **argv);
int cmd_search(const struct options *o, int argc, char **argv);
int cmd_mute(const struct options *o, int argc, char **argv);
int cmd_pin(const struct options *o, int argc, char **argv);
int cmd_archive(const struct options *o, int argc, char **argv);
int cmd_label(const struct options *o, int argc, char **argv);
int cmd_timer(const struct options *o, int argc, char **argv);
int cmd_read(const struct options *o, int argc, char **argv);
int cmd_link(const struct options *o, int argc, char **argv);
int cmd_link_history(const struct options *o, int argc, char **argv);
int cmd_register(const struct options *o, int argc, char **argv);
int cmd_group(const struct options *o, int argc, char **argv);
int cmd_find(const struct options *o, int argc, char **argv);
int cmd_settings(const struct options *o, int argc, char **argv);
int cmd_get(const struct options *o, int argc, char **argv);
int cmd_safety(const struct options *o, int argc, char **argv);
int cmd_monitor(const struct options *o, int argc, char **argv);
int cmd_monitor_reset(const struct options *o, int argc, char **argv);
int cmd_devices(const struct options *o, int argc, char **argv);
int cmd_devices_remove(const struct options *o, int argc, char **argv);
int cmd_history(const struct options *o, int argc, char **argv);

#endif
