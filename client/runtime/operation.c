/* Operations, which complete asynchronously, and their requests to the REST API. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "client/runtime/runtime_impl.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define PROBLEM_PREFIX "/problems/"
#define LATE_RESPONSE_MS 3000  /* on a fast link to a responsive server */
#define SLOWEST_BYTES_PER_MS 8 /* a large body gets more time */

/* An operation's current request. */
struct runtime_call {
	char *method, *path, *headers, *idempotency_key;
	struct buf body;
	bool has_body, anonymous, sign, repeatable;
	char *token;  /* as sent */
	bool retried; /* with a renewed token */
	void *handle; /* the host's, once the request has started */
	uint64_t started_us;
	bool late; /* it has been found late, which happens only once */
	void (*done)(struct runtime_op *op, const struct runtime_response *response);
};

#define FOR_EACH_OP(op, q)                                                          \
	for (struct runtime_op *op =                                                \
		     container_of((q)->runtime->ops.next, struct runtime_op, link); \
	     &op->link != &(q)->runtime->ops;                                       \
	     op = container_of(op->link.next, struct runtime_op, link))

static bool is_active(const struct runtime_op *op)
{
	return !op->finished && !op->suspended;
}

static bool needs_device(const struct runtime_op *op)
{
	return op->type->needs & (RUNTIME_DEVICE | RUNTIME_CONNECT);
}

/* ---- Starting and finishing -------------------------------------------------------------- */

void *runtime_op_start(struct quipu *q, const struct runtime_op_type *type, struct quipu_op *user)
{
	struct runtime_op *op;

	if (user) {
		user->finished = false;
		memset(&user->error, 0, sizeof user->error);
	}
	if (runtime_enter(q, type->needs, user ? &user->error : NULL)) {
		if (user)
			user->finished = true;
		return NULL;
	}
	q->runtime->depth--; /* runtime_run() commits what the operation writes */
	op = xcalloc(1, type->size);
	op->q = q;
	op->user = user;
	op->type = type;
	list_append(&q->runtime->ops, &op->link);
	runtime_wake(q);
	return op;
}

int runtime_op_reject(struct quipu_op *user, int code, const char *name, const char *fmt, ...)
{
	va_list ap;

	va_start(ap, fmt);
	runtime_vfail(&user->error, code, name, fmt, ap);
	va_end(ap);
	user->finished = true;
	return code;
}

static void free_token(struct runtime_call *call)
{
	if (call->token)
		prim_wipe(call->token, strlen(call->token));
	free(call->token);
	call->token = NULL;
}

static void drop_call(struct runtime_op *op)
{
	struct runtime_call *call = op->call;

	if (!call)
		return;
	if (call->handle)
		op->q->host->ops->cancel(op->q->host, call->handle);
	free_token(call);
	prim_wipe_buf(&call->body);
	free(call->method);
	free(call->path);
	free(call->headers);
	free(call->idempotency_key);
	free(call);
	op->call = NULL;
}

static void finish(struct runtime_op *op, const struct quipu_error *error)
{
	if (op->finished)
		return;
	op->finished = true;
	if (error)
		op->error = *error;
	drop_call(op);
	runtime_wake(op->q);
}

void runtime_op_succeed(struct runtime_op *op)
{
	finish(op, NULL);
}

void runtime_op_fail(struct runtime_op *op, int code, const char *name, const char *fmt, ...)
{
	struct quipu_error error;
	va_list ap;

	va_start(ap, fmt);
	runtime_vfail(&error, code, name, fmt, ap);
	va_end(ap);
	finish(op, &error);
}

void runtime_op_fail_err(struct runtime_op *op, const struct err *e)
{
	struct quipu_error error;

	runtime_fail_err(&error, e);
	finish(op, &error);
}

void runtime_op_fail_response(struct runtime_op *op, const struct runtime_response *r,
			      const char *action)
{
	int code = r->status == 403 ? QUIPU_ERR_DENIED :
		   r->status == 404 ? QUIPU_ERR_NOT_FOUND :
				      QUIPU_ERR_SERVER;

	if (!r->status)
		runtime_op_fail(op, QUIPU_ERR_NETWORK, "network", "%s: %s", action, r->detail);
	else if (*r->problem)
		runtime_op_fail(op, code, r->problem, "%s: %s%s%s", action, r->problem,
				*r->detail ? ": " : "", r->detail);
	else if (r->ok)
		runtime_op_fail(op, code, "protocol", "%s: the server's response is malformed",
				action);
	else
		runtime_op_fail(op, code, "http", "%s: HTTP status %u", action, r->status);
}

void ops_fail(struct quipu *q, unsigned needs, const struct quipu_error *error)
{
	FOR_EACH_OP(op, q)
		if (op->type->needs & needs)
			finish(op, error);
}

void ops_fail_uncommitted(struct quipu *q, const struct quipu_error *error)
{
	FOR_EACH_OP(op, q)
		if (op->finished && !op->committed && !op->error.code)
			op->error = *error;
	ops_fail(q, RUNTIME_DEVICE | RUNTIME_CONNECT, error);
	ops_committed(q);
}

void ops_committed(struct quipu *q)
{
	FOR_EACH_OP(op, q)
		op->committed = op->finished;
}

static void free_op(struct runtime_op *op)
{
	size_t size = op->type->size;

	finish(op, NULL);
	list_remove(&op->link);
	op->q->runtime->depth++;
	if (op->type->release)
		op->type->release(op);
	op->q->runtime->depth--;
	prim_wipe(op, size);
	free(op);
}

/* The static analyzer cannot tell that list_remove() updates the head of the list.
 * NOLINTBEGIN(clang-analyzer-unix.Malloc) */

static struct runtime_op *next_to_reap(struct quipu *q)
{
	FOR_EACH_OP(op, q)
		if (op->committed)
			return op;
	return NULL;
}

void ops_reap(struct quipu *q)
{
	struct runtime_op *op;

	/* A callback may start and cancel operations, so search from the start each time. */
	while ((op = next_to_reap(q))) {
		struct quipu_op *user = op->user;

		if (user)
			user->error = op->error;
		free_op(op);
		if (!user)
			continue;
		user->finished = true;
		if (user->done)
			user->done(user);
	}
}

static void cancel(struct runtime_op *op)
{
	struct quipu_op *user = op->user;

	runtime_fail(&op->error, QUIPU_ERR_TIMEOUT, "canceled", "the operation was canceled");
	if (user) {
		user->error = op->error;
		user->finished = true;
	}
	free_op(op);
}

static struct runtime_op *find_by_user(struct quipu *q, const struct quipu_op *user)
{
	FOR_EACH_OP(op, q)
		if (op->user == user)
			return op;
	return NULL;
}

void quipu_cancel(struct quipu *q, struct quipu_op *user)
{
	struct runtime_op *op;

	/* An application that has started `user` twice must still be able to free it afterwards. */
	while (user && (op = find_by_user(q, user)))
		cancel(op);
	if (!q->runtime->running && !q->runtime->batch)
		holder_release_if_due(q);
}

void ops_free_all(struct quipu *q)
{
	while (!list_empty(&q->runtime->ops))
		cancel(container_of(q->runtime->ops.next, struct runtime_op, link));
}

/* NOLINTEND(clang-analyzer-unix.Malloc) */

/* ---- Hooks ------------------------------------------------------------------------------- */

void ops_on_delivery(struct quipu *q, const struct delivery_event *ev)
{
	FOR_EACH_OP(op, q)
		if (is_active(op) && op->type->on_delivery)
			op->type->on_delivery(op, ev);
}

void ops_on_sessions(struct quipu *q, const struct sessions_event *ev)
{
	FOR_EACH_OP(op, q)
		if (is_active(op) && op->type->on_sessions)
			op->type->on_sessions(op, ev);
}

void ops_poll(struct quipu *q)
{
	FOR_EACH_OP(op, q)
		if (is_active(op) && op->type->poll)
			op->type->poll(op);
}

void ops_suspend(struct quipu *q)
{
	FOR_EACH_OP(op, q) {
		op->suspended = needs_device(op) && op->type->resume;
		/* The callback of the response may use the session manager. */
		if (op->suspended)
			drop_call(op);
	}
}

void ops_resume(struct quipu *q)
{
	FOR_EACH_OP(op, q) {
		if (!op->suspended || op->finished)
			continue;
		op->suspended = false;
		op->type->resume(op);
	}
}

struct op_counts ops_count(const struct quipu *q)
{
	struct op_counts counts = { 0 };

	FOR_EACH_OP(op, q) {
		bool unsent = op->call && !op->call->handle;

		counts.finished += op->finished && op->user;
		if (op->finished)
			continue;
		counts.holding += needs_device(op) && !op->type->resume;
		counts.resumable += needs_device(op) && op->type->resume;
		counts.unsent += unsent;
		counts.need_token += unsent && !op->call->anonymous;
	}
	return counts;
}

/* ---- Requests ---------------------------------------------------------------------------- */

static char *copy_optional(const char *s)
{
	return s ? xstrdup(s) : NULL;
}

static int append_json(const char *p, size_t n, void *arg)
{
	buf_put(arg, p, n);
	return 0;
}

void runtime_op_request(struct runtime_op *op, const struct runtime_request *r,
			void (*done)(struct runtime_op *op,
				     const struct runtime_response *response))
{
	struct runtime_call *call;

	if (op->finished) {
		json_decref(r->json);
		return;
	}
	drop_call(op);
	call = op->call = xcalloc(1, sizeof *call);
	call->method = xstrdup(r->method);
	call->path = xstrdup(r->path);
	call->headers = copy_optional(r->headers);
	call->idempotency_key = copy_optional(r->idempotency_key);
	call->anonymous = r->anonymous;
	call->sign = r->sign;
	call->repeatable = r->repeatable || (!r->anonymous && strcmp(r->method, "GET") == 0);
	call->done = done;
	call->has_body = r->json || r->body;
	buf_reserve(&call->body, 1024); /* growing would leave copies of secrets behind */
	if (r->json)
		json_dump_callback(r->json, append_json, &call->body, JSON_COMPACT);
	else if (r->body)
		buf_put(&call->body, r->body, r->body_len);
	json_decref(r->json);
	runtime_wake(op->q);
}

static void complete_call(struct runtime_op *op, const struct runtime_response *response)
{
	void (*done)(struct runtime_op *, const struct runtime_response *) = op->call->done;
	struct quipu *q = op->q;

	drop_call(op);
	q->runtime->depth++;
	done(op, response);
	q->runtime->depth--;
	runtime_wake(q);
}

static const char *string_field(const json_t *object, const char *name)
{
	const char *value = json_string_value(json_object_get(object, name));

	return value ? value : "";
}

/* Reads an RFC 9457 problem. `detail` receives its title and detail. */
static void parse_problem(struct runtime_response *r, char *detail, size_t size)
{
	const char *type = strstr(string_field(r->json, "type"), PROBLEM_PREFIX);
	const char *title = string_field(r->json, "title"), *more = string_field(r->json, "detail");

	r->problem = type ? type + strlen(PROBLEM_PREFIX) : "";
	snprintf(detail, size, "%s%s%s", title, *title && *more ? ": " : "", more);
	r->detail = detail;
}

/* Reacts to what the response implies about the credentials. Returns true if the request will be
 * repeated, or the operation has ended. */
static bool handle_authentication(struct runtime_op *op, const struct runtime_response *r)
{
	struct runtime_call *call = op->call;
	struct quipu *q = op->q;

	if (call->anonymous)
		return false;
	if (r->ok)
		credentials_token_accepted(q);
	if (r->status == 401 && strncmp(r->problem, "token-", 6) == 0 && !call->retried)
		runtime_token_rejected(q, call->token);
	else if (!runtime_stop_if_removed(q, r->status, r->problem))
		return false;
	if (!op->finished) {
		call->retried = true;
		runtime_wake(q);
	}
	return true;
}

static void on_response(void *arg, const struct client_response *http, const char *error)
{
	struct runtime_response r = { .problem = "", .detail = error ? error : "", .http = http };
	struct runtime_op *op = arg;
	json_t *json = NULL;
	char detail[300];

	op->call->handle = NULL;
	if (http) {
		op->q->runtime->response_us = runtime_now(op->q) - op->call->started_us;
		r.status = http->status;
		r.ok = r.status >= 200 && r.status < 300;
		r.json = json = http->length ?
					json_loadb(client_response_body(http), (size_t)http->length,
						   JSON_REJECT_DUPLICATES, NULL) :
					NULL;
		r.detail = "";
		if (!r.ok)
			parse_problem(&r, detail, sizeof detail);
	}
	if (!handle_authentication(op, &r))
		complete_call(op, &r);
	json_decref(json);
}

static void start_call(struct runtime_op *op)
{
	struct runtime_call *call = op->call;
	struct quipu *q = op->q;
	struct client_request r = { .method = call->method,
				    .path = call->path,
				    .headers = call->headers,
				    .idempotency_key = call->idempotency_key,
				    .body = call->has_body ? call->body.data : NULL,
				    .body_len = call->body.len };

	AN(!call->sign || q->sessions);
	r.signer = call->sign ? sessions_identity(q->sessions) : NULL;
	free_token(call);
	if (!call->anonymous)
		r.token = call->token = xstrdup(runtime_token(q));
	call->started_us = runtime_now(q);
	call->handle = q->host->ops->request(q->host, &r, on_response, op);
}

/* The wait follows the last response time, so that a slow server does not get each request
 * twice. */
static uint64_t late_us(const struct runtime_op *op)
{
	const struct runtime_call *call = op->call;

	if (!call || !call->handle || call->late)
		return UINT64_MAX;
	return call->started_us + 2 * op->q->runtime->response_us +
	       (LATE_RESPONSE_MS + call->body.len / SLOWEST_BYTES_PER_MS) * US_PER_MS;
}

/* A late request may be on a pooled connection that is dead. If that is safe, it starts again on a
 * new one, where it gets the host's full timeout. */
void ops_check_requests(struct quipu *q)
{
	bool any = false;

	FOR_EACH_OP(op, q) {
		if (runtime_now(q) < late_us(op))
			continue;
		any = op->call->late = true;
		if (op->call->repeatable) {
			q->host->ops->cancel(q->host, op->call->handle);
			op->call->handle = NULL;
		}
	}
	if (any)
		runtime_on_late_response(q);
}

uint64_t ops_deadline_us(const struct quipu *q)
{
	uint64_t deadline = UINT64_MAX;

	FOR_EACH_OP(op, q)
		deadline = min_u64(deadline, late_us(op));
	return deadline;
}

void ops_start_requests(struct quipu *q)
{
	struct runtime *c = q->runtime;
	/* A failure callback may add a request, which must wait for the next commit. */
	bool committed = true;

	FOR_EACH_OP(op, q) {
		if (!op->call || op->call->handle || op->suspended || !committed)
			continue;
		if (op->call->anonymous) {
			start_call(op);
		} else if (c->stop.code) {
			if (!holder_request_number(q, op))
				finish(op, &c->stop);
		} else if (credentials_renewing(q)) {
			continue;
		} else if (c->token_rejected) {
			complete_call(
				op, &(struct runtime_response){ .problem = "",
								.detail = c->renew_error.message });
			committed = false;
		} else {
			start_call(op);
		}
	}
}
