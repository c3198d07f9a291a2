/* The life cycle of libquipu's asynchronous operations. requests.c sends their HTTP requests. */
#include "base/alloc.h"
#include "client/runtime/operation_impl.h"

#include <stdlib.h>
#include <string.h>

static bool is_active(const struct runtime_op *op)
{
	return !op->finished && !op->suspended;
}

static bool needs_device(const struct runtime_op *op)
{
	return op->type->needs & (RUNTIME_DEVICE | RUNTIME_CONNECT);
}

/* ---- Starting and finishing -------------------------------------------------------------- */

void ops_open(struct quipu *q)
{
	q->runtime->operations = runtime_alloc(q, sizeof *q->runtime->operations);
	list_init(&q->runtime->operations->ops);
}

void *ops_add(struct quipu *q, const struct runtime_op_type *type, struct quipu_op *user)
{
	struct runtime_op *op;

	if (user) {
		user->finished = false;
		memset(&user->error, 0, sizeof user->error);
	}
	op = xcalloc(1, type->size);
	op->q = q;
	op->user = user;
	op->type = type;
	list_append(&q->runtime->operations->ops, &op->link);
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

void op_free_token(struct runtime_call *call)
{
	if (call->token)
		prim_wipe(call->token, strlen(call->token));
	free(call->token);
	call->token = NULL;
}

void op_drop_call(struct runtime_op *op)
{
	struct runtime_call *call = op->call;

	if (!call)
		return;
	if (call->handle)
		op->q->host->ops->cancel(op->q->host, call->handle);
	op_free_token(call);
	prim_wipe_buf(&call->body);
	free(call->method);
	free(call->path);
	free(call->headers);
	free(call->idempotency_key);
	free(call);
	op->call = NULL;
}

void op_finish(struct runtime_op *op, const struct quipu_error *error)
{
	if (op->finished)
		return;
	op->finished = true;
	if (error)
		op->error = *error;
	op_drop_call(op);
	runtime_wake(op->q);
}

void runtime_op_succeed(struct runtime_op *op)
{
	op_finish(op, NULL);
}

void runtime_op_fail(struct runtime_op *op, int code, const char *name, const char *fmt, ...)
{
	struct quipu_error error;
	va_list ap;

	va_start(ap, fmt);
	runtime_vfail(&error, code, name, fmt, ap);
	va_end(ap);
	op_finish(op, &error);
}

void runtime_op_fail_err(struct runtime_op *op, const struct err *e)
{
	struct quipu_error error;

	runtime_fail_err(&error, e);
	op_finish(op, &error);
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
			op_finish(op, error);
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

	op_finish(op, NULL);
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

	runtime_fail(&op->error, QUIPU_ERR_CANCELED, "canceled", "the operation was canceled");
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

void ops_cancel(struct quipu *q, struct quipu_op *user)
{
	struct runtime_op *op;

	/* An application that has started `user` twice must still be able to free it afterwards. */
	while (user && (op = find_by_user(q, user)))
		cancel(op);
}

void ops_free_all(struct quipu *q)
{
	while (!list_empty(&q->runtime->operations->ops))
		cancel(container_of(q->runtime->operations->ops.next, struct runtime_op, link));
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
			op_drop_call(op);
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
		bool unsent = op->call && !op->call->handle && !op->call->delayed_us;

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
	op_drop_call(op);
	call = op->call = xcalloc(1, sizeof *call);
	call->method = xstrdup(r->method);
	call->path = xstrdup(r->path);
	call->headers = copy_optional(r->headers);
	call->idempotency_key = copy_optional(r->idempotency_key);
	call->anonymous = r->anonymous;
	call->sign = r->sign;
	call->repeatable = r->repeatable || (!r->anonymous && strcmp(r->method, "GET") == 0);
	call->delayed_us = r->delay_ms ? runtime_now(op->q) + r->delay_ms * US_PER_MS : 0;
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
