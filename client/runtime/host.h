/* The interface between the core of libquipu and its platform. The core performs no I/O except
 * through SQLite, so it also runs under WebAssembly. A host supplies the network, the timer and
 * the lock that selects one process to hold the device. client/uv/host.c is the native host.
 *
 * The host calls core_run() after core wake(), after it has passed input to the engine or
 * completed a request, and at core_deadline_us(). It must do so before it blocks, because the
 * core holds the database's write lock until then. */
#ifndef QUIPU_CLIENT_RUNTIME_HOST_H
#define QUIPU_CLIENT_RUNTIME_HOST_H

#include "client/attachments/host.h"
#include "client/content/content.h"
#include "client/delivery/engine.h"
#include "client/http/http.h"
#include "client/quipu.h"
#include "client/quipu_attachments.h"
#include "client/store/db.h"

struct core_host;

struct core_host_ops {
	/* Schedules core_run(). Must not call it directly. */
	void (*wake)(struct core_host *h);

	/* Copies and starts an HTTP request, with the failover and signing of client_rest_call().
	 * Returns a handle for cancel(). `done` runs once and later, unless the request is
	 * canceled; if no gateway responded, `response` is NULL and `error` gives the cause. */
	void *(*request)(struct core_host *h, const struct client_request *r,
			 void (*done)(void *arg, const struct client_response *response,
				      const char *error),
			 void *arg);
	void (*cancel)(struct core_host *h, void *request);
	/* Keeps later requests off the existing HTTP connections. `unresponsive` is true if a
	 * request or a ping went unanswered, and false for a mere suspicion. May be NULL. */
	void (*discard_connections)(struct core_host *h, bool unresponsive);

	/* Start and stop providing the engine's connection and timer. detach() closes the
	 * connection at once, and the host must not use the engine afterwards. */
	void (*attach)(struct core_host *h, struct client *engine);
	void (*detach)(struct core_host *h);
	/* While attached: writes the engine's output, and connects or disconnects as it asks. */
	void (*pump)(struct core_host *h);
	/* Returns the cause of the last failed connection, or "". May be NULL. */
	const char *(*connection_error)(struct core_host *h);

	/* The next four may be NULL if no other process can open the database. */

	/* Takes the device lock. Without `wait`, fails if it is held or another process is waiting
	 * for it. With `wait`, asks the holder to hand it over, and blocks for up to QUIPU_BUSY_MS.
	 * Returns 0, ERR_LOCKED or an I/O error. */
	int (*lock)(struct core_host *h, bool wait, struct err *e);
	void (*unlock)(struct core_host *h);
	/* Returns true if another process is waiting for the lock. Called in every core_run(). */
	bool (*lock_wanted)(struct core_host *h);
	/* Makes the process that holds the lock, if any, call core_run(). */
	void (*notify_holder)(struct core_host *h);

	/* Records a new account or operator-issued token outside the database. `token` is NULL if
	 * the device renews its own tokens. May be NULL if the database is the only record. */
	int (*save_account)(struct core_host *h, const struct quipu_account *account,
			    const char *token, struct err *e);
};

struct core_host {
	const struct core_host_ops *ops;
};

/* All pointers are borrowed until core_close(), except `options` and `token`. */
struct core_config {
	struct core_host *host;
	const struct quipu_options *options; /* uses agent, consumer, send_receipts and on_event */
	struct db *db;
	const struct vault *vault;
	struct clock *clock;
	struct rand *rand;
	const char *const *gateways;
	unsigned n_gateways;
	const char *ca_file; /* only for quipu_account(); may be NULL */
	bool message_mode;   /* see struct client_config */
	/* An operator-issued token and the user's name, from the host's own storage, or NULL. The
	 * core passes them to quipu_login() if they differ from the stored ones. */
	const char *token, *name;
	struct content_format format; /* all zeros, except to act as an older version */
	/* Without these, attachments are neither downloaded nor uploaded, and the functions that
	 * transfer them must not be called. */
	const struct attachment_host_ops *attachments;
};

/* The host's quipu_open() and quipu_close() call these. */
int core_open(struct quipu **out, const struct core_config *config, struct quipu_error *error);
void core_close(struct quipu *q);

/* Performs all pending work, commits, and delivers events. Does nothing if it is running. */
void core_run(struct quipu *q);
/* Returns the monotonic time at which core_run() is due, or UINT64_MAX. */
uint64_t core_deadline_us(struct quipu *q);

#endif
