/* The interface between the runtime of libquipu and its platform. The runtime performs no I/O
 * except through SQLite, so it also runs under WebAssembly. A host supplies the network, the timer
 * and the lock that selects one process to hold the device. client/uv/host.c is the native host.
 *
 * The host calls runtime_run() after wake(), after it has passed input to the engine or
 * completed a request, and at runtime_deadline_us(). It must do so before it blocks, because the
 * runtime holds the database's write lock until then. */
#ifndef QUIPU_CLIENT_RUNTIME_HOST_H
#define QUIPU_CLIENT_RUNTIME_HOST_H

#include "client/content/content.h"
#include "client/delivery/engine.h"
#include "client/http/http.h"
#include "client/quipu.h"
#include "client/quipu_attachments.h"
#include "client/runtime/attachment_host.h"
#include "client/store/db.h"

struct runtime_host;

struct runtime_host_ops {
	/* Schedules runtime_run(). Must not call it directly. */
	void (*wake)(struct runtime_host *h);

	/* Copies and starts an HTTP request, with the failover and signing of client_rest_call().
	 * Returns a handle for cancel(). `done` runs once and later, unless the request is
	 * canceled; if no gateway responded, `response` is NULL and `error` gives the cause. */
	void *(*request)(struct runtime_host *h, const struct client_request *r,
			 void (*done)(void *arg, const struct client_response *response,
				      const char *error),
			 void *arg);
	void (*cancel)(struct runtime_host *h, void *request);
	/* Keeps later requests off the existing HTTP connections. `unresponsive` is true if a
	 * request or a ping went unanswered, and false for a mere suspicion. May be NULL. */
	void (*discard_connections)(struct runtime_host *h, bool unresponsive);

	/* Start and stop providing the engine's connection and timer. detach() closes the
	 * connection at once, and the host must not use the engine afterwards. */
	void (*attach)(struct runtime_host *h, struct delivery_engine *engine);
	void (*detach)(struct runtime_host *h);
	/* While attached: writes the engine's output, and connects or disconnects as it asks. */
	void (*pump)(struct runtime_host *h);
	/* Returns the cause of the last failed connection, or "". May be NULL. */
	const char *(*connection_error)(struct runtime_host *h);

	/* The next four may be NULL if no other process can open the database. */

	/* Takes the device lock. Without `wait`, fails if it is held or another process is waiting
	 * for it. With `wait`, asks the holder to hand it over, and blocks for up to QUIPU_BUSY_MS.
	 * Returns 0, ERR_LOCKED or an I/O error. */
	int (*lock)(struct runtime_host *h, bool wait, struct err *e);
	void (*unlock)(struct runtime_host *h);
	/* Returns true if another process is waiting for the lock. Called in every
	 * runtime_run(). */
	bool (*lock_wanted)(struct runtime_host *h);
	/* Makes the process that holds the lock, if any, call runtime_run(). */
	void (*notify_holder)(struct runtime_host *h);

	/* Records a new account or operator-issued token outside the database. `token` is NULL if
	 * the device renews its own tokens. May be NULL if the database is the only record. */
	int (*save_account)(struct runtime_host *h, const struct quipu_account *account,
			    const char *token, struct err *e);
};

struct runtime_host {
	const struct runtime_host_ops *ops;
};

/* All pointers are borrowed until runtime_close(), except `options` and `token`. */
struct runtime_config {
	const struct runtime_module *const *modules; /* api_modules, from client/api/modules.h */
	struct runtime_host *host;
	const struct quipu_options *options; /* uses agent, consumer, send_receipts and on_event */
	struct db *db;
	const struct vault *vault;
	struct clock *clock;
	struct rand *rand;
	const char *const *gateways;
	unsigned n_gateways;
	const char *ca_file; /* only for quipu_account(); may be NULL */
	bool message_mode;   /* see struct delivery_config */
	/* An operator-issued token and the user's name, from the host's own storage, or NULL. The
	 * runtime passes them to quipu_login() if they differ from the stored ones. */
	const char *token, *name;
	struct content_format format; /* all zeros, except to act as an older version */
	/* Without these, attachments are neither downloaded nor uploaded, and the functions that
	 * transfer them must not be called. */
	const struct attachment_host_ops *attachments;
};

/* The host's quipu_open() and quipu_close() call these. */
int runtime_open(struct quipu **out, const struct runtime_config *config,
		 struct quipu_error *error);
void runtime_close(struct quipu *q);

/* Performs all pending work, commits, and delivers events. Does nothing if it is running. */
void runtime_run(struct quipu *q);
/* Returns the monotonic time at which runtime_run() is due, or UINT64_MAX. */
uint64_t runtime_deadline_us(struct quipu *q);

#endif
