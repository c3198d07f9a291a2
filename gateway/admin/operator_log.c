/* Records operators' actions in the log of shard 0, as RECORD_OPERATOR.
 *
 * The record is committed before the command runs, so it shows an attempt. If the command then
 * fails, a second record with the action "failure" and the same ID follows.
 * docs/operations/auditing.md lists the fields. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/hex.h"
#include "base/server/logf.h"
#include "gateway/admin/commands.h"
#include "gateway/admin/operator_log.h"
#include "gateway/auth/token.h"
#include "gateway/gateway.h"
#include "services/audit/auditors.h"

#include <stdlib.h>
#include <string.h>
#include <uv.h>

#define REPAIR_WAIT_MS 1000 /* for the record of an ADMIN_REPAIR command */
#define ID_BYTES 8

/* The state of a request's record. */
struct operator_action {
	char id[2 * ID_BYTES + 1];
	uv_timer_t timer; /* limits the wait of an ADMIN_REPAIR command */
};

/* ---- Payloads ---------------------------------------------------------------------------- */

static json_t *new_payload(const struct admin_env *env, const char *action, const char *actor)
{
	return json_pack("{s:s,s:s,s:I}", "action", action, "actor", actor, "node",
			 (json_int_t)env->conf->node.id);
}

static json_t *request_payload(const struct admin_req *r, const char *action)
{
	json_t *o = new_payload(r->env, action, r->actor->name);

	if (r->actor->role == ADMIN_ROLE_LOCAL)
		admin_set_uint(o, "uid", r->actor->uid);
	admin_set_string(o, "id", r->action->id);
	return o;
}

/* Copies the whole request, which is safe because no admin request has a secret in it. */
static json_t *action_payload(const struct admin_req *r)
{
	static const char *const targets[] = { "account", "name",   "consumer",
					       "id",	  "object", "shard" };
	json_t *o = request_payload(r, r->command->name), *arguments = json_copy(r->in);

	json_object_del(arguments, "command");
	json_object_del(arguments, "claimed");
	for (unsigned i = 0; i < sizeof targets / sizeof targets[0]; i++)
		if (!json_object_set(o, "target", json_object_get(arguments, targets[i])))
			break;
	json_object_set_new(o, "arguments", arguments);
	json_object_set(o, "claimed", json_object_get(r->in, "claimed"));
	return o;
}

/* ---- Appending --------------------------------------------------------------------------- */

static void log_missing_record(const char *action, const char *reason)
{
	log_event(LOG_WARN, "operator_action_not_recorded", "action=%s reason=%s", action,
		  log_quote(reason));
}

struct pending_record {
	const char *action; /* static */
};

/* Completes a call for which no request waits. */
static void on_detached_result(struct router_call *c, int err, const struct fsm_result *res)
{
	if (err || res->status)
		log_missing_record(ROUTER_STATE(c, pending_record)->action,
				   err ? err_text(err) : status_title(res->status));
	router_free(c->router, c);
}

/* Starts appending a record, and releases `payload`. `action` is static. Returns 0 and a detached
 * call, ERR_TOO_LARGE or ERR_FULL. */
static int propose_record(struct router_call **out, const struct admin_env *env, const char *action,
			  json_t *payload)
{
	char *text = json_dumps(payload, JSON_COMPACT);
	struct auditor_record_action_request req;
	struct router_call *c = NULL;
	int rv = ERR_TOO_LARGE;

	AN(text);
	json_decref(payload);
	req.payload = bytes_of(text, strlen(text));
	if (strlen(text) <= OPERATOR_RECORD_MAX) {
		c = router_alloc(env->router);
		rv = ERR_FULL;
	}
	if (c) {
		c->cb = on_detached_result;
		ROUTER_STATE(c, pending_record)->action = action;
		c->shard = 0;
		rv = router_start(env->router, c, auditor_record_action(&req, NULL));
		if (rv)
			router_free(env->router, c);
	}
	free(text);
	*out = rv ? NULL : c;
	return rv;
}

static void append_in_background(const struct admin_env *env, const char *action, json_t *payload)
{
	struct router_call *c;
	int rv = propose_record(&c, env, action, payload);

	if (rv)
		log_missing_record(action, err_text(rv));
}

/* ---- Requests ---------------------------------------------------------------------------- */

static void on_action_closed(uv_handle_t *timer)
{
	free(container_of(timer, struct operator_action, timer));
}

static void begin_action(struct admin_req *r)
{
	uint8_t id[ID_BYTES];

	r->action = xcalloc(1, sizeof *r->action);
	rand_fill(r->env->rand, id, sizeof id);
	hex_encode(r->action->id, id, sizeof id);
	AZ(uv_timer_init(r->env->loop, &r->action->timer));
	r->action->timer.data = r;
}

void operator_log_release(struct admin_req *r)
{
	if (r->action)
		uv_close((uv_handle_t *)&r->action->timer, on_action_closed);
	r->action = NULL;
}

static void refuse_action(struct admin_req *r, const char *error, const char *cause)
{
	operator_log_release(r); /* a record of the failure could not be appended either */
	admin_fail(r, error,
		   "cannot record the action in the log of shard 0, so nothing was changed: %s",
		   cause);
}

static void on_recorded(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;
	int status = err ? 0 : res->status;
	const char *cause = err ? "timed out waiting for the shard's leader" : status_title(status);

	router_free(c->router, c);
	r->call = NULL;
	uv_timer_stop(&r->action->timer);
	if (!err && !status) {
		r->command->run(r);
	} else if (r->command->kind == ADMIN_REPAIR) {
		log_missing_record(r->command->name, cause);
		r->command->run(r);
	} else {
		refuse_action(r, err ? "unavailable" : status_problem(status), cause);
	}
}

/* The call continues, so the record still follows if shard 0 recovers soon. */
static void on_repair_overdue(uv_timer_t *timer)
{
	struct admin_req *r = timer->data;

	r->call->cb = on_detached_result;
	r->call = NULL;
	r->command->run(r);
}

void operator_log_run(struct admin_req *r)
{
	const struct admin_command *command = r->command;
	int rv;

	if (command->kind == ADMIN_READ ||
	    (command->read_flag && json_is_true(json_object_get(r->in, command->read_flag)))) {
		command->run(r);
		return;
	}
	begin_action(r);
	rv = propose_record(&r->call, r->env, command->name, action_payload(r));
	if (rv == ERR_TOO_LARGE) {
		refuse_action(r, "bad-request", "the request is too large");
	} else if (rv && command->kind == ADMIN_REPAIR) {
		log_missing_record(command->name, err_text(rv));
		command->run(r);
	} else if (rv) {
		refuse_action(r, "busy", "too many shard requests are in flight");
	} else {
		r->call->cb = on_recorded;
		r->call->arg = r;
		if (command->kind == ADMIN_REPAIR)
			uv_timer_start(&r->action->timer, on_repair_overdue, REPAIR_WAIT_MS, 0);
	}
}

void operator_log_failure(struct admin_req *r, const char *error)
{
	json_t *o;

	if (!r->action)
		return;
	o = request_payload(r, "failure");
	admin_set_string(o, "target", r->command->name);
	admin_set_string(o, "error", error);
	append_in_background(r->env, "failure", o);
}

/* ---- Token keys -------------------------------------------------------------------------- */

static json_t *key_ids_json(const struct token_keys *keys)
{
	json_t *ids = json_array();

	for (unsigned i = 0; i < token_keys_count(keys); i++)
		json_array_append_new(ids, json_string(token_keys_id(keys, i)));
	return ids;
}

void admin_record_token_keys(const struct admin_env *env, const struct token_keys *keys)
{
	json_t *before = key_ids_json(gateway_token_keys(env->gateway)),
	       *after = key_ids_json(keys);

	if (!json_equal(before, after)) {
		json_t *o = new_payload(env, "token-keys", "quipud");

		json_object_set_new(o, "arguments",
				    json_pack("{s:O,s:O}", "before", before, "after", after));
		append_in_background(env, "token-keys", o);
	}
	json_decref(before);
	json_decref(after);
}
