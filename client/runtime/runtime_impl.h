/* Private state of the runtime, shared by these files:
 *
 *   runtime.c         opening, local calls, events, and runtime_run()
 *   holder.c       the device lock, and the session manager and engine that run under it
 *   connection.c   the connection state, quipu_sync() and quipu_logout()
 *   presence.c     presence and typing indicators
 *   operation.c    operations and their HTTP requests
 *   credentials.c  the stored account and access token, and the token's renewal
 *   security.c     the security events that are stored until an application receives them
 *   result.c       errors, results and JSON values
 *
 * All times are monotonic unless noted. */
#ifndef QUIPU_CLIENT_RUNTIME_RUNTIME_IMPL_H
#define QUIPU_CLIENT_RUNTIME_RUNTIME_IMPL_H

#include "client/runtime/modules.h"

#define RUNTIME_MODULES_MAX 9
#define US_PER_MS 1000ull

/* Runs a hook in each module that has it. */
#define CALL_MODULES(q, hook, ...)                                                \
	for (const struct runtime_module **m_ = (q)->runtime->modules; *m_; m_++) \
		if ((*m_)->hook)                                                  \
	(*m_)->hook(q, ##__VA_ARGS__)

/* The stored identity of this device. */
struct credentials {
	uint64_t account;
	uint32_t device;
	char name[QUIPU_NAME_MAX + 1];
	char token[DELIVERY_TOKEN_MAX + 1];
	bool renewable; /* `refresh` is set; otherwise the operator issued the token */
	bool has_next;	/* a renewal has begun, and must be repeated with the same `next` */
	uint8_t refresh[32], next[32];
	uint64_t issued_ms;  /* Unix time, by the local clock, at which the token arrived */
	uint32_t lifetime_s; /* of the token */
	char stop[32];	     /* why the device last stopped; empty once it connects again */
};

struct steady_time {
	uint64_t offset_ms;  /* from Unix time */
	uint64_t reading_ms; /* the latest one */
};

struct runtime {
	const struct runtime_module *modules[RUNTIME_MODULES_MAX + 1]; /* ends with NULL */
	const char *const *gateways;
	unsigned n_gateways;
	const char *ca_file;
	bool message_mode;
	char *agent, *consumer;
	void (*on_event)(struct quipu *q, const struct quipu_event *event, void *arg);
	void *arg;

	/* runtime.c */
	unsigned depth;	   /* nesting of local calls and hooks; only the outermost commits */
	unsigned batch;	   /* nesting of batches */
	bool running;	   /* inside runtime_run() */
	bool sync_due;	   /* the next commit must be durable */
	uint64_t external; /* db_external_version() as last seen */
	uint64_t scrub_us; /* when to scrub the database, or 0 */
	struct list events;
	unsigned n_events;
	struct crdt account_state; /* for a process that is not the holder */
	bool account_state_loaded;
	struct groupstate *group_state;

	/* holder.c */
	bool locked;
	uint64_t lock_changed_us; /* when the lock was last taken or released */
	uint64_t lock_retry_us;	  /* earliest time of the next attempt to take it */
	unsigned storage_failures;
	uint64_t storage_failed_us;
	struct runtime_op
		*key_requests[SESSIONS_REQUESTS_MAX]; /* the session manager's, while in flight */
	bool key_error_reported;

	/* connection.c */
	bool want_connection, attached;
	struct runtime_op *disconnect;
	struct quipu_error stop;    /* set while the device is stopped */
	struct quipu_error offline; /* cause of the current outage */
	enum quipu_state reported_state;
	bool report_outage;
	uint64_t watch[DELIVERY_WATCH_MAX];
	unsigned n_watch;
	bool foreground;
	uint64_t typing_to, typing_us; /* the last typing signal sent */
	uint64_t typing_due;	       /* recipient of a signal that awaits the settings */

	/* security.c */
	uint64_t security_delivered; /* number of the last event that this process delivered */
	bool security_due;	     /* there may be newer ones */

	/* operation.c */
	struct list ops;
	uint64_t response_us; /* how long the last HTTP response took */

	/* steady_time.c */
	struct steady_time steady, stored_steady;

	/* credentials.c */
	struct credentials credentials;
	struct quipu_account account;
	struct runtime_op *renewal;
	bool token_rejected;	 /* the server rejected the current token */
	bool renewal_wanted;	 /* a caller of runtime_token_rejected() awaits the next attempt */
	uint64_t renew_us;	 /* when the token should be renewed */
	uint64_t renew_retry_us; /* end of the backoff between renewals */
	unsigned renewals;	 /* attempts since the server last accepted a token */
	struct quipu_error renew_error; /* of the last attempt */
};

static inline uint64_t runtime_now(const struct quipu *q)
{
	return clock_us(q->clock);
}

/* runtime.c */
/* Reloads cached data if another process has committed. */
void runtime_notice_external(struct quipu *q);
void runtime_invalidate(struct quipu *q);
/* Commits. On failure, rolls back and calls holder_on_storage_error(). */
int runtime_commit(struct quipu *q, bool durable, struct quipu_error *error);
int runtime_check_needs(struct quipu *q, unsigned needs, struct quipu_error *error);

/* holder.c */
/* Takes the device lock, waiting if necessary, and starts the engine if there is an account. */
int holder_acquire(struct quipu *q, struct quipu_error *error);
int holder_start_engine(struct quipu *q, struct quipu_error *error);
void holder_stop_engine(struct quipu *q);
void holder_release(struct quipu *q);
void holder_on_storage_error(struct quipu *q, const struct quipu_error *error);
/* Takes the lock if it is needed, and runs the session manager and the modules. */
void holder_poll(struct quipu *q);
/* Releases the lock if it is not needed, or if another process waits. Call it after a commit. */
void holder_release_if_due(struct quipu *q);
/* Returns the number that the session manager has given the request of `op`, or 0 for other
 * operations. */
unsigned holder_request_number(const struct quipu *q, const struct runtime_op *op);
uint64_t holder_deadline_us(struct quipu *q);
struct sessions_config holder_sessions_config(struct quipu *q);

/* connection.c */
void connection_on_delivery(struct quipu *q, const struct delivery_event *ev);
void connection_on_engine_started(struct quipu *q);
void connection_detach(struct quipu *q);
void connection_poll(struct quipu *q);
void connection_report_state(struct quipu *q);
uint64_t connection_deadline_us(struct quipu *q);
/* Enters QUIPU_STATE_STOPPED. `name` is a cause listed there. */
void connection_stop(struct quipu *q, const char *name);
bool connection_stop_is_permanent(const char *name);
/* Adopts a permanent stop from the credentials, or leaves one that they no longer record. */
void connection_on_credentials_loaded(struct quipu *q);

/* presence.c */
void presence_on_delivery(struct quipu *q, const struct delivery_event *ev);
/* Passes a waiting typing signal to the engine. */
void presence_poll(struct quipu *q);

/* operation.c */
void ops_on_delivery(struct quipu *q, const struct delivery_event *ev);
void ops_on_sessions(struct quipu *q, const struct sessions_event *ev);
void ops_poll(struct quipu *q);
/* Fails the unfinished operations that have any of `needs`. */
void ops_fail(struct quipu *q, unsigned needs, const struct quipu_error *error);
/* Like ops_fail(), for a rollback. It also fails those whose success has not been committed. */
void ops_fail_uncommitted(struct quipu *q, const struct quipu_error *error);
void ops_committed(struct quipu *q);
void ops_suspend(struct quipu *q);
void ops_resume(struct quipu *q);
struct op_counts {
	unsigned holding, resumable; /* need the device, and cannot or can be suspended */
	unsigned unsent, need_token; /* requests that have not started */
	unsigned finished;
};
struct op_counts ops_count(const struct quipu *q);
void ops_start_requests(struct quipu *q);
/* Handles the requests whose responses are late. It is due at ops_deadline_us(). */
void ops_check_requests(struct quipu *q);
uint64_t ops_deadline_us(const struct quipu *q);
/* Frees the finished operations, and reports their outcome. */
void ops_reap(struct quipu *q);
void ops_free_all(struct quipu *q);

/* steady_time.c */
void steady_time_load(struct quipu *q);
void steady_time_poll(struct quipu *q);

/* credentials.c */
void credentials_load(struct quipu *q);
/* Records the cause of a stop, or clears it if `name` is empty. */
void credentials_set_stop(struct quipu *q, const char *name);
int credentials_adopt_token(struct quipu *q, const char *token, const char *name,
			    struct quipu_error *error);
void credentials_token_accepted(struct quipu *q);
/* Returns true while requests should wait for a renewal. */
bool credentials_renewing(struct quipu *q);
void credentials_poll(struct quipu *q);
uint64_t credentials_deadline_us(struct quipu *q);

/* security.c */

void security_open(struct quipu *q);
/* Writes a QUIPU_EVENT_SECURITY with the code QUIPU_ERR_VERIFY in the current transaction. */
void security_store(struct quipu *q, uint64_t account, const struct quipu_error *error);
/* Delivers the stored events that are new to this process. Call it directly after a commit. */
void security_deliver(struct quipu *q);

/* result.c */
int runtime_vfail(struct quipu_error *error, int code, const char *name, const char *fmt,
		  va_list ap) __attribute__((format(printf, 4, 0)));

#endif
