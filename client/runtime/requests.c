/* Sends the HTTP requests of libquipu's operations with the current access token, and repeats those
 * whose token is rejected or whose response is late. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "client/runtime/operation_impl.h"

#include <stdio.h>

#define PROBLEM_PREFIX "/problems/"
#define LATE_RESPONSE_MS 3000  /* on a fast link to a responsive server */
#define SLOWEST_BYTES_PER_MS 8 /* a large body gets more time */

static void complete_call(struct runtime_op *op, const struct runtime_response *response)
{
	void (*done)(struct runtime_op *, const struct runtime_response *) = op->call->done;
	struct quipu *q = op->q;

	op_drop_call(op);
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
	/* The response to HEAD has no body that could name the problem. */
	if (r->status == 401 && !call->retried &&
	    (strncmp(r->problem, "token-", 6) == 0 || strcmp(call->method, "HEAD") == 0))
		runtime_token_rejected(q, call->token);
	else if ((call->retried || strcmp(r->problem, "device-lost") != 0 ||
		  !credentials_replay(q)) &&
		 !runtime_stop_if_removed(q, r->status, r->problem))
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
		op->q->runtime->operations->response_us = runtime_now(op->q) - op->call->started_us;
		r.status = http->status;
		r.ok = r.status >= 200 && r.status < 300;
		/* The session manager parses its own responses. */
		r.json = json = http->length && !(r.ok && key_requests_number(op->q, op)) ?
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
	op_free_token(call);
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
	return call->started_us + 2 * op->q->runtime->operations->response_us +
	       (LATE_RESPONSE_MS + call->body.len / SLOWEST_BYTES_PER_MS) * US_PER_MS;
}

/* A late request may be on a pooled connection that is dead. If that is safe, it starts again on a
 * new one, where it gets the host's full timeout. */
void requests_check_late(struct quipu *q)
{
	bool any = false;

	FOR_EACH_OP(op, q) {
		if (!op->call)
			continue;
		if (op->call->delayed_us <= runtime_now(q))
			op->call->delayed_us = 0;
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

uint64_t requests_deadline_us(const struct quipu *q)
{
	uint64_t deadline = UINT64_MAX;

	FOR_EACH_OP(op, q)
		deadline = min_u64(deadline, op->call && op->call->delayed_us ?
						     op->call->delayed_us :
						     late_us(op));
	return deadline;
}

void requests_start(struct quipu *q)
{
	/* A failure callback may add a request, which must wait for the next commit. */
	bool committed = true;

	FOR_EACH_OP(op, q) {
		if (!op->call || op->call->handle || op->call->delayed_us || op->suspended ||
		    !committed)
			continue;
		if (op->call->anonymous) {
			start_call(op);
		} else if (stop_cause(q)) {
			if (!key_requests_number(q, op))
				op_finish(op, stop_cause(q));
		} else if (credentials_renewing(q)) {
			continue;
		} else if (credentials_token_error(q)) {
			complete_call(op, &(struct runtime_response){
						  .problem = "",
						  .detail = credentials_token_error(q)->message });
			committed = false;
		} else {
			start_call(op);
		}
	}
}
