/* What the files of libquipu's runtime provide to each other. Each keeps its state private, and
 * calls only the files that are listed before it here. entry.c follows holder.c, and runtime.c is
 * last.
 *
 * All times are monotonic unless noted. */
#ifndef QUIPU_CLIENT_RUNTIME_RUNTIME_IMPL_H
#define QUIPU_CLIENT_RUNTIME_RUNTIME_IMPL_H

#include "client/runtime/runtime.h"

#define US_PER_MS 1000ull

/* Runs a hook in each module that has it. */
#define CALL_MODULES(q, hook, ...)                                                      \
	for (const struct runtime_module *const *m_ = (q)->runtime->modules; *m_; m_++) \
		if ((*m_)->hook)                                                        \
	(*m_)->hook(q __VA_OPT__(, ) __VA_ARGS__)

struct runtime {
	/* From struct runtime_config. */
	const struct runtime_module *const *modules;
	const char *const *gateways;
	unsigned n_gateways;
	const char *ca_file;
	bool message_mode;
	char *agent, *consumer;

	unsigned depth;		/* nesting of local calls and hooks; only the outermost commits */
	unsigned batch;		/* nesting of batches */
	bool running;		/* inside runtime_run() */
	bool sync_due;		/* the next commit must be durable */
	uint64_t scrub_us;	/* when to scrub the database, or 0 */
	bool want_connection;	/* between quipu_connect() and quipu_disconnect() */
	bool locked;		/* this process has the device lock */
	uint64_t lock_retry_us; /* earliest time of the next attempt to take it */

	struct event_queue *queue;
	struct security *security;
	struct steady_clock *time;
	struct key_views *views;
	struct operations *operations;
	struct authentication *auth;
	struct connection *connection;
	struct key_requests *key_requests;
	struct holder *holder;
};

static inline uint64_t runtime_now(const struct quipu *q)
{
	return clock_us(q->clock);
}

/* result.c */
int runtime_vfail(struct quipu_error *error, int code, const char *name, const char *fmt,
		  va_list ap) __attribute__((format(printf, 4, 0)));

/* events.c */
void event_queue_open(struct quipu *q, const struct quipu_options *options);
/* Discards the queued events and all later ones. */
void event_queue_close(struct quipu *q);
/* Call it directly after a commit. */
void event_queue_deliver(struct quipu *q);

/* security.c */
void security_open(struct quipu *q);
/* Delivers the stored events that are new to this process. Call it directly after a commit. */
void security_deliver(struct quipu *q);
/* Another process may have stored events. */
void security_invalidate(struct quipu *q);

/* steady_time.c */
void steady_time_open(struct quipu *q);
void steady_time_load(struct quipu *q);
void steady_time_poll(struct quipu *q);

/* key_views.c */
void key_views_open(struct quipu *q);
void key_views_close(struct quipu *q);
void key_views_invalidate(struct quipu *q);

/* operation.c */
void ops_open(struct quipu *q);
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
/* Frees the finished operations, and reports their outcome. */
void ops_reap(struct quipu *q);
void ops_free_all(struct quipu *q);
/* Like runtime_op_start(), but the caller has obtained the operation's needs. */
void *ops_add(struct quipu *q, const struct runtime_op_type *type, struct quipu_op *user);
void ops_cancel(struct quipu *q, struct quipu_op *user);

/* credentials.c */
void credentials_open(struct quipu *q);
int runtime_check_needs(struct quipu *q, unsigned needs, struct quipu_error *error);
/* Enters QUIPU_STATE_STOPPED. `name` is a cause listed there. */
void credentials_stop(struct quipu *q, const char *name);
void credentials_load(struct quipu *q);
/* Records the cause of a stop, or clears it if `name` is empty. */
void credentials_set_stop(struct quipu *q, const char *name);
void credentials_token_accepted(struct quipu *q);
/* Schedules the replay of this device's registration. Returns false if it has nothing to replay. */
bool credentials_replay(struct quipu *q);
/* Likewise, if the server has reported the device as removed. Call it when connecting. */
void credentials_contest_removal(struct quipu *q);
/* Returns true while requests should wait for a renewal. */
bool credentials_renewing(struct quipu *q);
uint64_t credentials_deadline_us(struct quipu *q);
/* Returns NULL unless the token was rejected, and then the outcome of the last renewal. */
const struct quipu_error *credentials_token_error(const struct quipu *q);
/* Returns NULL unless the device is stopped. */
const struct quipu_error *stop_cause(const struct quipu *q);
bool stop_is_removal(const char *name);
/* Leaves a stop that is not permanent, and ends the backoff of renewals. */
void credentials_retry(struct quipu *q);

/* connection.c */
void connection_open(struct quipu *q);
void connection_on_delivery(struct quipu *q, const struct delivery_event *ev);
void connection_on_engine_started(struct quipu *q);
void connection_detach(struct quipu *q);
void connection_poll(struct quipu *q);
void connection_report_state(struct quipu *q);
uint64_t connection_deadline_us(struct quipu *q);
/* Makes the current state cause no event. */
void connection_skip_report(struct quipu *q);
/* Sets the cause of QUIPU_STATE_OFFLINE. `report` causes an event even if the state stays. */
void connection_set_outage(struct quipu *q, const struct quipu_error *cause, bool report);
/* Returns true once per connection, and not in an outage, whose state event has given the cause. */
bool connection_take_key_warning(struct quipu *q);
/* Returns true while quipu_disconnect() waits for the connection to close. */
bool connection_is_closing(const struct quipu *q);

/* key_requests.c */
void key_requests_open(struct quipu *q);
/* Returns the number that the session manager has given the request of `op`, or 0 for other
 * operations. */
unsigned key_requests_number(const struct quipu *q, const struct runtime_op *op);
/* Returns true if the application has asked for anything that needs the network. */
bool key_requests_allowed(const struct quipu *q);
void key_requests_start(struct quipu *q);
void key_requests_cancel(struct quipu *q);

/* requests.c */
void requests_start(struct quipu *q);
/* Handles the requests whose responses are late. It is due at requests_deadline_us(). */
void requests_check_late(struct quipu *q);
uint64_t requests_deadline_us(const struct quipu *q);

/* dispatch.c */
struct sessions_config dispatch_sessions_config(struct quipu *q);
/* The engine's callback; `arg` is the struct quipu. */
void dispatch_delivery_event(void *arg, const struct delivery_event *ev);

/* holder.c */
void holder_open(struct quipu *q);
/* Reloads cached data if another process has committed. */
void runtime_notice_external(struct quipu *q);
void runtime_invalidate(struct quipu *q);
/* Commits. On failure, rolls back and releases the device. */
int runtime_commit(struct quipu *q, bool durable, struct quipu_error *error);
/* Takes the device lock, waiting if necessary, and starts the engine if there is an account. */
int holder_acquire(struct quipu *q, struct quipu_error *error);
int holder_start_engine(struct quipu *q, struct quipu_error *error);
void holder_stop_engine(struct quipu *q);
void holder_release(struct quipu *q);
/* Takes the lock if it is needed, and runs the session manager and the modules. */
void holder_poll(struct quipu *q);
/* Releases the lock if it is not needed, or if another process waits. Call it after a commit. */
void holder_release_if_due(struct quipu *q);
uint64_t holder_deadline_us(struct quipu *q);

/* renewal.c */
void renewal_poll(struct quipu *q);

/* setup.c */
int setup_adopt_token(struct quipu *q, const char *token, const char *name,
		      struct quipu_error *error);

#endif
