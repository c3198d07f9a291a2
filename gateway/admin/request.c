/* Helpers for the handlers of admin commands: fields of requests and responses, and shard calls. */
#include "base/alloc.h"
#include "base/codec/big_endian.h"
#include "base/codec/hex.h"
#include "gateway/admin/request.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

static void free_state(struct admin_req *r)
{
	free(r->state);
}

void *admin_state(struct admin_req *r, size_t size)
{
	if (!r->state) {
		r->state = xcalloc(1, size);
		r->cleanup = free_state;
	}
	return r->state;
}

/* ---- Request and response fields --------------------------------------------------------- */

json_t *admin_id_json(uint64_t id)
{
	return json_sprintf("%016" PRIx64, id);
}

bool admin_parse_id(const json_t *v, uint64_t *id)
{
	const char *s = json_string_value(v);
	uint8_t bytes[8];

	*id = s && hex_decode(bytes, sizeof bytes, s) ? get_be64(bytes) : 0;
	return *id != 0;
}

bool admin_require_id(struct admin_req *r, const char *name, uint64_t *id)
{
	if (admin_parse_id(json_object_get(r->in, name), id))
		return true;
	admin_fail(r, "bad-request", "\"%s\" must be a nonzero ID of 16 lowercase hex digits",
		   name);
	return false;
}

bool admin_require_account(struct admin_req *r)
{
	return admin_require_id(r, "account", &r->account);
}

bool admin_require_shard(struct admin_req *r, uint32_t *shard)
{
	uint64_t n;

	if (!admin_require_uint(r, "shard", 0, node_shard_count(r->env->node) - 1, &n))
		return false;
	*shard = (uint32_t)n;
	return true;
}

bool admin_require_backup(struct admin_req *r)
{
	if (r->session->backup_started)
		return true;
	admin_fail(r, "rejected", "send the command \"backup\" on this connection first");
	return false;
}

bool admin_require_uint(struct admin_req *r, const char *name, uint64_t min, uint64_t max,
			uint64_t *n)
{
	const json_t *v = json_object_get(r->in, name);
	json_int_t i = json_integer_value(v);

	if (json_is_integer(v) && i >= 0 && (uint64_t)i >= min && (uint64_t)i <= max) {
		*n = (uint64_t)i;
		return true;
	}
	admin_fail(r, "bad-request", "\"%s\" must be a number from %" PRIu64 " to %" PRIu64, name,
		   min, max);
	return false;
}

void admin_set_uint(json_t *o, const char *name, uint64_t n)
{
	json_object_set_new(o, name, json_integer((json_int_t)n));
}

void admin_set_bool(json_t *o, const char *name, bool value)
{
	json_object_set_new(o, name, json_boolean(value));
}

void admin_set_text(json_t *o, const char *name, const void *p, size_t n)
{
	json_t *text = json_stringn(p ? p : "", n);

	json_object_set_new(o, name, text ? text : json_string("(invalid UTF-8)"));
}

void admin_set_string(json_t *o, const char *name, const char *text)
{
	if (text)
		admin_set_text(o, name, text, strlen(text));
}

/* ---- Shard calls ------------------------------------------------------------------------- */

static void fail_unavailable(struct admin_req *r, int err)
{
	admin_fail(r, "unavailable", "%s",
		   err == ERR_UNKNOWN_OUTCOME ?
			   "the shard's leader changed or did not respond; the outcome is unknown" :
			   "timed out waiting for the shard's leader; nothing was "
			   "changed");
}

void admin_fail_status(struct admin_req *r, int status)
{
	const char *error = "internal";

	switch (status) {
	case ST_EXISTS:
		error = "exists";
		break;
	case ST_NOT_FOUND:
	case ST_DEVICE_REMOVED:
		error = "not-found";
		break;
	case ST_TOO_MANY_DEVICES:
		error = "too-many-devices";
		break;
	case ST_CHANGED:
		error = "version-conflict";
		break;
	case ST_WRONG_STATE:
		error = "wrong-state";
		break;
	case ST_DISK_FULL:
		admin_fail_retryable(r, status_problem(status), DISK_FULL_RETRY_MS,
				     status_title(status));
		return;
	default:
		break;
	}
	admin_fail(r, error, "%s", status_title(status));
}

bool admin_finish_call(struct admin_req *r, int err, const struct fsm_result *res)
{
	router_free(r->env->router, r->call);
	r->call = NULL;
	if (err)
		fail_unavailable(r, err);
	return !err && res;
}

bool admin_decoded(struct admin_req *r, bool decoded)
{
	if (!decoded)
		fail_unavailable(r, ERR_UNKNOWN_OUTCOME);
	return decoded;
}

bool admin_call_succeeded(struct admin_req *r, int err, const struct fsm_result *res)
{
	if (!admin_finish_call(r, err, res))
		return false;
	if (res->status)
		admin_fail_status(r, res->status);
	return !res->status;
}

bool admin_failed(struct admin_req *r, int status)
{
	if (status < 0)
		fail_unavailable(r, status);
	else if (status)
		admin_fail_status(r, status);
	return status != ST_OK;
}

static void on_operation_done(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;

	r->call = NULL;
	router_complete(c, err, res);
}

struct router_call *admin_call(struct admin_req *r, uint32_t shard, struct op_call op)
{
	struct router_call *c = admin_new_call(r, on_operation_done);

	if (!c)
		return NULL;
	c->shard = shard;
	if (!router_start(c->router, c, op))
		return c;
	admin_finish_call(r, ERR_UNAVAILABLE, NULL); /* clients have filled the router */
	return NULL;
}

struct router_call *admin_new_call(struct admin_req *r, router_cb *cb)
{
	struct router_call *c = router_alloc(r->env->router);

	if (!c) {
		admin_fail(r, "busy", "too many shard requests are in flight");
		return NULL;
	}
	c->id = r->account;
	c->cb = cb;
	c->arg = r;
	r->call = c;
	return c;
}
