/* The services that the runtime of libquipu provides to the modules that implement client/quipu.h.
 *
 * Any process can read the database and queue messages in it. The process that holds the device
 * lock, the holder, also runs the session manager and the engine, and is the only one that changes
 * keys and account state. The holder can lose the device between any two calls of runtime_run(): to
 * another process, or after a storage error, when it rolls back and reloads. Modules must therefore
 * keep durable state in the database, and treat memory as a cache. */
#ifndef QUIPU_CLIENT_RUNTIME_RUNTIME_H
#define QUIPU_CLIENT_RUNTIME_RUNTIME_H

#include "base/list.h"
#include "client/content/crdt.h"
#include "client/quipu_conversations.h"
#include "client/quipu_identity.h"
#include "client/runtime/host.h"
#include "client/sessions/manager.h"

#include <jansson.h>

struct quipu {
	struct runtime_host *host;
	const struct attachment_host_ops *files; /* NULL if the host has none */
	struct db *db;
	const struct vault *vault;
	struct clock *clock;
	struct rand *rand;
	uint64_t account; /* 0 until the device is registered or linked */
	uint32_t device;
	const char *consumer; /* see struct quipu_options */
	bool send_receipts;
	struct content_format format;
	/* Both are NULL unless this process is the holder and has an account. */
	struct session_manager *sessions;
	struct delivery_engine *engine;
	/* The private state of the runtime and of each module. */
	struct runtime *runtime;
	struct timeline *timeline;
	struct conversations *conversations;
	struct history_transfer *history_transfer;
	struct account *account_module;
	struct contacts *contacts;
	struct contact_list *contact_list;
	struct names *names;
	struct numbers *numbers;
	struct group_table *group_table;
	struct presence *presence;
	struct timer_recovery *timer_recovery;
	struct own_profile *own_profile;
	struct profiles *profiles;
	struct group_module *groups;
	struct member_profiles *member_profiles;
	struct calls *calls;
	struct attachments *attachments;
	struct backup *backup;
	struct primary_role *primary_role;
	const struct attachment_hooks *attachment_hooks; /* see client/timeline/model/rows.h */
};

/* ---- Modules ----------------------------------------------------------------------------- */

struct runtime_new_device;

/* The hooks of a module, all optional. Modules are called in the order of
 * runtime_config.modules. */
struct runtime_module {
	/* open() must take constant time and must not write, unless an option requires it. */
	void (*open)(struct quipu *q);
	void (*close)(struct quipu *q);
	/* The session manager and the engine have been loaded, or are about to be freed. stopping()
	 * must not write. */
	void (*started)(struct quipu *q);
	void (*stopping)(struct quipu *q);
	/* Another process has committed, or a transaction was rolled back: drop cached data. */
	void (*invalidate)(struct quipu *q);

	/* The database is becoming that of a new device, in one transaction. If
	 * q->account is set, it replaces a stopped device, whose outbox and keys are discarded
	 * next. */
	void (*on_new_device)(struct quipu *q, const struct runtime_new_device *d);
	/* Exactly one module answers the session manager's sessions_config.consent. */
	enum sessions_consent (*consent)(struct quipu *q, uint64_t conversation);
	/* See sessions_config.withholds. */
	bool (*withholds)(struct quipu *q, const struct client_entry *entry, uint32_t device);
	/* See runtime_consent_changed(). */
	void (*on_consent)(struct quipu *q, uint64_t conversation);
	/* See runtime_has_unsent(). */
	bool (*has_unsent)(struct quipu *q, uint64_t conversation);

	/* The next three hooks run inside the engine or the session manager, in the transaction of
	 * the change that they report. They may use the database, runtime_emit() and the getters of
	 * the session manager, and must leave everything else to poll(). `content` is the decoded
	 * body of an encrypted record, and is NULL for other events or if it is malformed. Its kind
	 * may be CONTENT_UNKNOWN. */
	void (*on_delivery)(struct quipu *q, const struct delivery_event *ev,
			    const struct content *content);
	void (*on_sessions)(struct quipu *q, const struct sessions_event *ev);
	/* The device returns its registration after a restore. The hook may add fields. */
	void (*on_replay)(struct quipu *q, json_t *request);
	/* A chat message is about to enter the outbox. The hook may add fields. */
	void (*on_outgoing)(struct quipu *q, uint64_t to, struct content *c);

	/* Called in each runtime_run() of the holder, so it must be cheap when there is no work. It
	 * may send messages and start operations. */
	void (*poll)(struct quipu *q);
	/* Called after the commit in each runtime_run() of any process. May call
	 * runtime_deliver(). */
	void (*committed)(struct quipu *q);
	/* Returns the monotonic time at which runtime_run() is needed, or UINT64_MAX. */
	uint64_t (*deadline_us)(struct quipu *q);
	/* Called in the holder. Returns true while quipu_sync() must wait for this module. Work
	 * that has failed, or that depends on another user, must not count. */
	bool (*busy)(struct quipu *q);
};

/* Allocates zeroed state, which is wiped and freed when the device is closed. */
void *runtime_alloc(struct quipu *q, size_t size);

/* ---- Errors and results ------------------------------------------------------------------ */

/* Fills *error, which may be NULL, and returns `code`, an enum quipu_status. */
int runtime_fail(struct quipu_error *error, int code, const char *name, const char *fmt, ...)
	__attribute__((format(printf, 4, 5)));
/* Like runtime_fail(), but derives the code, name and message from an internal error. */
int runtime_fail_err(struct quipu_error *error, const struct err *e);

/* Allocates a zeroed result, which the application passes to quipu_free(). */
void *result_new(size_t size);
/* Allocate zeroed memory, or a NUL-terminated copy, that is freed together with `result`. */
void *result_alloc(void *result, size_t size);
void *result_copy(void *result, const void *p, size_t n);
/* Returns a result that is a copy of a string. */
char *result_string(const char *s);

/* ---- Local calls ------------------------------------------------------------------------- */

/* What a call or an operation needs. */
enum runtime_needs {
	RUNTIME_ACCOUNT = 1, /* an account */
	RUNTIME_ACTIVE = 2,  /* an account, and a device that is not stopped */
	RUNTIME_DEVICE =
		4, /* the device lock, and so q->sessions and q->engine if there is an account */
	RUNTIME_CONNECT = 8, /* the above three and a connection, as by quipu_connect() */
};

/* A local call is runtime_enter(), its work, and `return runtime_leave(q, rv, error)`. If
 * runtime_enter() fails, return its result instead.
 *
 * runtime_enter() checks and obtains `needs`, and notices the commits of other processes.
 * runtime_leave() commits durably unless a batch is open, and schedules runtime_run(). It returns
 * `rv`, or the storage error if there was one. It does not roll back when rv is an error, so
 * validate before writing. Calls may nest. */
int runtime_enter(struct quipu *q, unsigned needs, struct quipu_error *error);
int runtime_leave(struct quipu *q, int rv, struct quipu_error *error);

/* Schedules runtime_run(). */
static inline void runtime_wake(struct quipu *q)
{
	q->host->ops->wake(q->host);
}
/* Like runtime_wake(), and makes the next commit durable. */
void runtime_flush_soon(struct quipu *q);
/* Commits, and flushes the commits of all processes. A failure is left in db_error(). */
void runtime_flush_now(struct quipu *q);

/* Return the account state and a group's verified state (or NULL) in any process. The results are
 * valid until the next call of the same function, or into the session manager or the engine. */
const struct crdt *runtime_account_state(struct quipu *q);
const struct groupstate *runtime_group_state(struct quipu *q, uint64_t group);
/* Like sessions_get_peer(), but works in any process. */
void runtime_read_keys(struct quipu *q, uint64_t account, struct sessions_peer_info *info);

/* Runs the on_outgoing() hooks. Call it before sessions_send() of a message that the user has
 * caused, and never for an automatic response. */
void runtime_prepare_outgoing(struct quipu *q, uint64_t to, struct content *c);

/* Returns true if a module holds a message to the conversation that has no outcome yet. */
bool runtime_has_unsent(struct quipu *q, uint64_t conversation);

/* Returns the result of the consent() hook. */
enum sessions_consent runtime_consent(struct quipu *q, uint64_t conversation);
/* Runs the on_consent() hooks, after a conversation was accepted, blocked or unblocked. 0 stands
 * for any. */
void runtime_consent_changed(struct quipu *q, uint64_t conversation);

/* Applies a chat or control message that was not decrypted or understood when its record
 * arrived, by passing it to the session manager and to the on_delivery() hooks. r->body is the
 * encoding of `c`. Only in the holder. */
void runtime_replay(struct quipu *q, const struct client_record *r, const struct content *c);

/* Returns true if a gateway has accepted the connection. */
bool runtime_is_connected(const struct quipu *q);
/* Returns true in the holder while the engine is live and no envelope awaits decryption. */
bool runtime_caught_up(struct quipu *q);
/* Returns true if the poll() hooks run: in the holder, unless the device is stopped. */
bool runtime_is_polling(const struct quipu *q);
/* Returns true if the application wants a connection. Background requests wait for this. */
bool runtime_wants_connection(const struct quipu *q);

/* ---- Events ------------------------------------------------------------------------------ */

/* Queues a copy of an event that has no `message`. It is delivered after the next commit. */
void runtime_emit(struct quipu *q, const struct quipu_event *event);
/* Queues an event that has only an ID, unless the same one is queued. */
void runtime_emit_change(struct quipu *q, enum quipu_event_type type, uint64_t id);
/* Writes a QUIPU_EVENT_SECURITY with the code QUIPU_ERR_VERIFY in the current transaction. */
void security_store(struct quipu *q, uint64_t account, const struct quipu_error *error);
/* Queues a QUIPU_EVENT_WARNING. */
void runtime_warn(struct quipu *q, int code, const char *name, const char *fmt, ...)
	__attribute__((format(printf, 4, 5)));
/* Passes an event to the application at once. Call it only from committed(), with no statement
 * in progress, because the application may call back into the library. */
void runtime_deliver(struct quipu *q, const struct quipu_event *event);
/* Returns true if the application has an event callback. */
bool runtime_has_listener(const struct quipu *q);

/* ---- Operations -------------------------------------------------------------------------- */

struct runtime_op;

struct runtime_op_type {
	size_t size;	/* of a struct whose first member is a struct runtime_op */
	unsigned needs; /* enum runtime_needs; with RUNTIME_DEVICE it delays any handover */
	/* If set, the operation does not delay a handover, and resumes when the device returns:
	 * its request is canceled, the hooks below are not called meanwhile, and resume() is called
	 * afterwards. */
	void (*resume)(struct runtime_op *op);
	/* Optional. The first three are called like the hooks of struct runtime_module, after
	 * those. Any of them may finish the operation. */
	void (*on_delivery)(struct runtime_op *op, const struct delivery_event *ev);
	void (*on_sessions)(struct runtime_op *op, const struct sessions_event *ev);
	void (*poll)(struct runtime_op *op);
	/* Frees what the operation owns, however it ended. The struct is wiped afterwards. */
	void (*release)(struct runtime_op *op);
};

struct runtime_response {
	unsigned status;		    /* 0 if no gateway responded */
	bool ok;			    /* the status is 2xx */
	const json_t *json;		    /* the parsed body, or NULL */
	const char *problem;		    /* name of the RFC 9457 problem type, or "" */
	const char *detail;		    /* text of the problem or of the network error, or "" */
	const struct client_response *http; /* NULL if the status is 0 */
};

struct runtime_op {
	struct quipu *q;
	struct quipu_op *user; /* NULL for background work */
	/* Private to the runtime. */
	const struct runtime_op_type *type;
	struct list link;
	struct runtime_call *call;
	bool finished, suspended, committed;
	struct quipu_error error;
};

/* Starts an operation and returns its zeroed state. Returns NULL, having set user->error, if its
 * needs are not met; the API function then returns user->error.code. An operation that needs
 * RUNTIME_ACTIVE fails if the device stops, and one with RUNTIME_DEVICE if a transaction is rolled
 * back.
 *
 * The operation may be finished at any time from now on. Its memory stays valid until the end of
 * the current or next runtime_run(), which commits durably before it reports the outcome. */
void *runtime_op_start(struct quipu *q, const struct runtime_op_type *type, struct quipu_op *user);
/* Fails an operation that was not started, as for a bad argument. Returns `code`. */
int runtime_op_reject(struct quipu_op *user, int code, const char *name, const char *fmt, ...)
	__attribute__((format(printf, 4, 5)));

/* Finish an operation and cancel its request. Only the first call has an effect. */
void runtime_op_succeed(struct runtime_op *op);
void runtime_op_fail(struct runtime_op *op, int code, const char *name, const char *fmt, ...)
	__attribute__((format(printf, 4, 5)));
void runtime_op_fail_err(struct runtime_op *op, const struct err *e);
/* `action` starts the message, as in "cannot fetch the settings". The code is QUIPU_ERR_NETWORK,
 * QUIPU_ERR_DENIED for 403, QUIPU_ERR_NOT_FOUND for 404, or else QUIPU_ERR_SERVER. */
void runtime_op_fail_response(struct runtime_op *op, const struct runtime_response *r,
			      const char *action);

struct runtime_request {
	const char *method, *path;
	json_t *json;	  /* the body, which the runtime takes over; or NULL */
	const void *body; /* alternatively, JSON text */
	size_t body_len;
	const char *headers; /* "Name: value\r\n" lines, including any Content-Type; or NULL */
	const char *idempotency_key; /* or NULL */
	bool anonymous;		     /* send no access token */
	bool sign;		     /* sign with the device's key; requires RUNTIME_DEVICE */
	/* It may be sent again if the response is late. Implied for a GET with an access token. */
	bool repeatable;
	uint32_t delay_ms; /* before it is sent */
};
/* Copies and sends the operation's one current request, after a durable commit. The access token
 * is renewed first if necessary, or if the server rejects it. `done` runs later, unless the
 * operation has finished by then; it may call the session manager and the engine. */
void runtime_op_request(struct runtime_op *op, const struct runtime_request *request,
			void (*done)(struct runtime_op *op,
				     const struct runtime_response *response));
/* Reports a request without a timely response, which casts doubt on all connections. */
void runtime_on_late_response(struct quipu *q);

/* Convert between bytes and base64url JSON strings. The getters return false if `value` is NULL,
 * is not such a string, or does not have exactly n bytes. */
json_t *json_bytes(const void *p, size_t n);
bool json_get_bytes(const json_t *value, void *out, size_t n);
bool json_get_buf(const json_t *value, struct buf *out);
/* Convert between nonzero IDs and strings of 16 lowercase hex digits. */
json_t *json_id(uint64_t id);
bool runtime_parse_id(const char *text, uint64_t *id);

/* ---- Time -------------------------------------------------------------------------------- */

/* Returns the device's steady time in ms, for deadlines that are stored. It advances with the wall
 * clock, also across restarts, but does not go back with it. Never compare it with a Unix time. */
uint64_t runtime_steady_ms(struct quipu *q);
/* Returns the Unix time to compare the server's timestamps with: the server's own, or the local
 * clock if this process has not connected. */
uint64_t runtime_server_time_ms(struct quipu *q);
/* Returns the earlier of that time and the local clock, either of which can be years ahead. Use it
 * where a time in the future would have a lasting effect. */
uint64_t runtime_earliest_time_ms(struct quipu *q);

/* ---- Credentials ------------------------------------------------------------------------- */

/* Returns the current access token, which may have expired, or "". */
const char *runtime_token(struct quipu *q);
/* Reports that the server rejected `token` in a request that bypassed runtime_op_request(). The
 * runtime renews it, unless it has already. */
void runtime_token_rejected(struct quipu *q, const char *token);
/* Stops the device, and returns true, if an HTTP response reports its removal. That ends the
 * operations that need RUNTIME_ACTIVE. Their stored work resumes if the device is linked again. */
bool runtime_stop_if_removed(struct quipu *q, unsigned status, const char *problem);

#define RUNTIME_SEAL_MAX 400 /* characters */
/* Keeps the seal of this device's registration, if the response has one. */
void runtime_keep_seal(struct quipu *q, const json_t *response);
/* Returns true until the server has answered the replay of that registration after a restore. */
bool runtime_replay_is_due(const struct quipu *q);
/* Likewise, but false once an attempt has failed. */
bool runtime_is_replaying(const struct quipu *q);

/* Returns QUIPU_ERR_EXISTS unless the device has no account or is stopped. */
int runtime_check_replaceable(struct quipu *q, struct quipu_error *error);

struct runtime_new_device {
	uint64_t account;
	uint32_t device;
	const char *name;
	const char *token;	/* may be NULL */
	const char *seal;	/* likewise */
	const uint8_t *refresh; /* 32 bytes */
	const struct device_identity *identity;
	const struct linking_grant *grant;  /* NULL after registration */
	const struct backup_choice *backup; /* NULL unless a registration restores it */
};
/* Makes this database that of a newly registered or linked device, atomically and durably, and
 * starts the session manager. The caller holds RUNTIME_DEVICE. A stopped device keeps its history,
 * contacts and queued messages; that fails with QUIPU_ERR_EXISTS if the account is a different
 * one. */
int runtime_install_device(struct quipu *q, const struct runtime_new_device *d,
			   struct quipu_error *error);

#endif
