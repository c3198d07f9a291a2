/* Performs the session manager's HTTP requests, each as a background operation. */
#include "client/runtime/runtime_impl.h"

#include <string.h>

struct key_requests {
	struct runtime_op *ops[SESSIONS_REQUESTS_MAX]; /* by request number - 1; NULL if idle */
};

static const struct runtime_op_type key_request_type = { .size = sizeof(struct runtime_op) };

void key_requests_open(struct quipu *q)
{
	q->runtime->key_requests = runtime_alloc(q, sizeof *q->runtime->key_requests);
}

unsigned key_requests_number(const struct quipu *q, const struct runtime_op *op)
{
	for (unsigned i = 0; i < SESSIONS_REQUESTS_MAX; i++)
		if (q->runtime->key_requests->ops[i] == op)
			return i + 1;
	return 0;
}

/* The connection state reports a lost device, and its lost list returns by itself. */
static bool awaits_repair(struct quipu *q, const struct runtime_response *r)
{
	return !strcmp(r->problem, "device-lost") ||
	       (!strcmp(r->problem, "not-listed") && sessions_is_after_restore(q->sessions));
}

static void on_key_response(struct runtime_op *op, const struct runtime_response *r)
{
	struct quipu *q = op->q;
	unsigned request = key_requests_number(q, op);

	if (!r->ok && !sessions_failure_expected(q->sessions, request, r->status) &&
	    !awaits_repair(q, r) &&
	    (r->status || !q->runtime->want_connection || runtime_caught_up(q)) &&
	    connection_take_key_warning(q)) {
		if (strcmp(r->problem, "not-cosigned") == 0)
			runtime_warn(
				q, QUIPU_ERR_SERVER, "key-directory",
				"the server's witnesses have not confirmed the latest device "
				"change yet; the messages that depend on it wait until they do");
		else if (r->status)
			runtime_warn(q, QUIPU_ERR_SERVER, "key-directory",
				     "key directory request failed: HTTP status %u %s", r->status,
				     r->problem);
		else
			runtime_warn(q, QUIPU_ERR_NETWORK, "key-directory", "%s", r->detail);
	}
	q->runtime->key_requests->ops[request - 1] = NULL;
	runtime_op_succeed(op);
	if (r->http)
		sessions_on_response(q->sessions, request, r->status, client_response_body(r->http),
				     (size_t)r->http->length, r->http->retry_s);
	else
		sessions_on_response(q->sessions, request, 0, "", 0, 0);
}

bool key_requests_allowed(const struct quipu *q)
{
	struct op_counts counts = ops_count(q);

	return !stop_cause(q) &&
	       (q->runtime->want_connection || counts.holding || counts.resumable);
}

void key_requests_start(struct quipu *q)
{
	struct client_request r;
	unsigned request;

	while (key_requests_allowed(q) && (request = sessions_next_request(q->sessions, &r))) {
		struct runtime_op *op = ops_add(q, &key_request_type, NULL);

		q->runtime->key_requests->ops[request - 1] = op;
		runtime_op_request(op,
				   &(struct runtime_request){ .method = r.method,
							      .path = r.path,
							      .body = r.body,
							      .body_len = r.body_len,
							      .idempotency_key = r.idempotency_key,
							      .repeatable = true },
				   on_key_response);
	}
}

void key_requests_cancel(struct quipu *q)
{
	for (unsigned i = 0; i < SESSIONS_REQUESTS_MAX; i++) {
		if (q->runtime->key_requests->ops[i])
			runtime_op_succeed(q->runtime->key_requests->ops[i]);
		q->runtime->key_requests->ops[i] = NULL;
	}
}
