/* Insides of quipu, the terminal client: a profile, its store, the device engine
 * on a loop, and one file for each command. */
#ifndef QUIPU_TOOLS_QUIPU_APP_H
#define QUIPU_TOOLS_QUIPU_APP_H

#include "base/err.h"
#include "client/uv/messenger.h"
#include "client/quipu.h"
#include "client/store/store_file.h"
#include "tools/lib/profile.h"

#include <stdbool.h>
#include <stdint.h>

/* Exit status: */
enum {
	APP_OK = 0,
	APP_FAILED = 1, /* refused, or a file is wrong; the message says why */
	APP_USAGE = 2,
	APP_TIME = 3, /* not in time; what was to be sent stays in the outbox */
};

#define APP_CLEAN_MS 600000
#define APP_LEAVE_MS 2000 /* the last acknowledgements may take so long */

#define OPTIONS_FILES_MAX 100

struct options {
	const char *home;
	bool json, quiet, qr;
	double timeout_s; /* negative: none */
	/* login */
	const char *token, *name;
	const char *gateway[PROFILE_GATEWAYS_MAX];
	unsigned n_gateways;
	const char *ca;
	/* send */
	const char *id;
	bool whole, plain;
	uint32_t ttl_s;			     /* it vanishes; 0: as the conversation has it */
	const char *file[OPTIONS_FILES_MAX]; /* with it */
	unsigned n_files;
	bool original;	      /* as they are */
	const char *output;   /* get: folder */
	const char *pin_file; /* lock, register */
	const char *message;  /* reply, edit, react, delete: begin of its id, in hex */
	/* follow, history */
	uint64_t from, count;
	bool has_from, all, sync, remote, receipts, no_receipts;
};

struct app {
	const struct options *opt;
	struct profile profile;
	struct vault *vault; /* NULL: app_profile() found no key */
	struct store_file *store;
	struct crypt *crypt;
	struct client *client;
	struct client_os *os;
	struct crypt_os *keys;
	struct ship *ship; /* tools/quipu/files.h; NULL: nobody sends files */
	uv_loop_t loop;
	uv_timer_t deadline, leave, renew, clean;
	uv_signal_t sigint, sigterm;
	bool leaving;
	unsigned open; /* what app_close() waits for: os, keys, ship ... */
	int status;
	bool told_offline, told_trouble, was_live;
	bool token_rejected; /* since the last successful connection */
	void (*event)(struct app *a, const struct client_event *ev);
	/* All that there was is here and was read; may be called again.  NULL: none. */
	void (*caught_up)(struct app *a);
	/* Our keys are there for others; NULL: no matter. */
	void (*ready)(struct app *a);
	/* The directory has answered for this account; NULL: no matter. */
	void (*looked_up)(struct app *a, uint64_t account);
	/* Our change of a group was made, or `problem` says why not; NULL: no matter. */
	void (*group_made)(struct app *a, uint64_t group, const char *problem);
	/* Somebody changed a group that we are in; NULL: no matter. */
	void (*group_changed)(struct app *a, const struct groupchange *c);
	/* Something to know that nobody has asked for, one line; NULL: on stderr. */
	void (*tell)(struct app *a, const char *text);
	void *arg; /* of the command */
};

/* Print "quipu: ..." (and as JSON with --json) and return APP_FAILED. */
int app_fail(const struct options *o, const char *name, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));
int app_usage(const char *fmt, ...) __attribute__((format(printf, 1, 2)));
/* app_fail() while the app runs: where the command shows such things. */
int app_fault(struct app *a, const char *name, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));

/* Profile, and what its history is sealed with. */
int app_profile(struct app *a, const struct options *o);
/* Profile, store, engine, loop.  `event` sees every event of the engine after the
 * app did.  APP_OK, or the exit status, then nothing is to be closed. */
int app_open(struct app *a, const struct options *o,
	     void (*event)(struct app *a, const struct client_event *ev), void *arg);
/* Connect and run until app_leave(); --timeout ends it with APP_TIME. */
int app_run(struct app *a);
/* End in good order with this exit status; the first one counts. */
void app_leave(struct app *a, int status);
void app_close(struct app *a);
void app_release(struct app *a); /* after app_profile() alone */
/* After app_profile() alone: what has vanished goes from the file, if nobody else uses it. */
void app_forget(struct app *a);
/* Put a text into the outbox: encrypted, or with --plain as it is.  `mid` as in
 * client_draft. */
int app_say(struct app *a, uint64_t to, const char *text, size_t n, const uint8_t *mid,
	    uint64_t *seq, struct err *e);
/* The keys that an account was registered or a device linked with, into the home that `p`
 * will have; as crypt_adopt(). */
int app_keep_identity(const struct profile *p, const struct identity *id,
		      const struct crypt_grant *g, struct err *e);
/* In how many ms the token is to be renewed; UINT64_MAX: it was not made for that. */
uint64_t app_renew_ms(const struct app *a);
/* Returns true if a command should renew the token before it starts: the token is due, or was
 * issued by a server whose clock was ahead. */
bool app_token_is_stale(const struct app *a);
/* A new token, into the profile. */
int app_renew(struct app *a, struct err *e);
/* After app_profile() alone: the same where it is due, or the one that another program
 * has got which uses this device now. */
int app_fresh_token(struct app *a, struct err *e);
/* app_profile() with a good token: for a verb that only asks the server something, which
 * works beside a chat that runs. */
int app_signed_in(struct app *a, const struct options *o);
/* For a->open: `closed` of what a command has opened on the loop. */
void app_closed(void *app);
/* Why a send was refused, for people. */
const char *app_problem(const char *problem);
/* The client was given something to send.  Also from timers and input that are still
 * served while app_close() waits, when nothing is sent any more. */
void app_kick(struct app *a);
/* A record of a group that may tell its name (tools/quipu/groups.c). */
void group_learn(struct app *a, const struct client_record *r);
char *app_log_path(const struct profile *p);
/* `devices remove` (tools/quipu/commands/link.c) */
int link_remove(const struct options *o, uint32_t device);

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
int cmd_list(const struct options *o, int argc, char **argv);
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
int cmd_register(const struct options *o, int argc, char **argv);
int cmd_group(const struct options *o, int argc, char **argv);
int cmd_find(const struct options *o, int argc, char **argv);
int cmd_settings(const struct options *o, int argc, char **argv);
int cmd_get(const struct options *o, int argc, char **argv);
int cmd_safety(const struct options *o, int argc, char **argv);
int cmd_monitor(const struct options *o, int argc, char **argv);
int cmd_devices(const struct options *o, int argc, char **argv);
int cmd_history(const struct options *o, int argc, char **argv);

#endif
