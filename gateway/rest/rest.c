/* Helpers for REST handlers: JSON parsing, shard calls and rate limits. */
#include "base/codec/base64.h"
#include "base/codec/big_endian.h"
#include "base/codec/hex.h"
#include "base/crypto/hash.h"
#include "base/proto/keylog.h"
#include "base/server/logf.h"
#include "base/timestamp.h"
#include "gateway/rest/rest.h"
#include "gateway/routing/key_check.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define IDEMPOTENCY_KEY_MAX 64
#define JSON_VALUES_MAX 2048

void rest_bad_request(struct http_req *r, const char *detail)
{
	http_problem(r, 400, "bad-request", "Malformed request", detail);
}

/* The parser allocates each value separately: a body of empty objects would cost a
 * hundred times its size. Returns an upper bound on the number of values. */
static size_t count_json_values(const struct buf *body)
{
	size_t i, n = 1;

	for (i = 0; i < body->len; i++)
		n += body->data[i] == ',' || body->data[i] == '[' || body->data[i] == '{';
	return n;
}

json_t *rest_parse_body(struct http_req *r)
{
	json_error_t e;
	json_t *o;

	if (count_json_values(&r->body) > JSON_VALUES_MAX) {
		rest_bad_request(r, "cannot parse the body: it has more than 2048 JSON values");
		return NULL;
	}
	o = json_loadb((const char *)r->body.data, r->body.len, JSON_REJECT_DUPLICATES, &e);
	if (json_is_object(o))
		return o;
	json_decref(o);
	rest_bad_request(r, "the body must be a JSON object without duplicate keys");
	return NULL;
}

const char *rest_get_string(struct http_req *r, json_t *o, const char *name, size_t max,
			    bool required)
{
	json_t *v = json_object_get(o, name);
	char detail[96];

	if (!v && !required)
		return NULL;
	if (json_is_string(v) && json_string_length(v) <= max)
		return json_string_value(v);
	snprintf(detail, sizeof detail, "%s must be a string of at most %zu bytes", name, max);
	rest_bad_request(r, detail);
	return NULL;
}

bool rest_get_fixed(struct http_req *r, json_t *o, const char *name, uint8_t *out, size_t n)
{
	json_t *v = json_object_get(o, name);
	struct buf b = BUF_INIT;
	char detail[96];
	bool valid = json_is_string(v) &&
		     base64url_get(&b, json_string_value(v), json_string_length(v)) && b.len == n;

	if (valid) {
		memcpy(out, b.data, n);
	} else {
		snprintf(detail, sizeof detail, "%s must be %zu bytes in base64url", name, n);
		rest_bad_request(r, detail);
	}
	buf_release(&b);
	return valid;
}

const struct buf *rest_parse_bytes(struct http_req *r, const char *name)
{
	json_t *o = rest_parse_body(r), *v = json_object_get(o, name);
	struct buf *bytes = http_buffer(r);
	char detail[96];

	if (!o)
		return NULL;
	if (!json_is_string(v) ||
	    !base64url_get(bytes, json_string_value(v), json_string_length(v))) {
		snprintf(detail, sizeof detail, "%s must be a base64url string", name);
		rest_bad_request(r, detail);
		bytes = NULL;
	}
	json_decref(o);
	return bytes;
}

void rest_put_time(struct json_writer *w, const char *name, uint64_t wall_ms)
{
	char text[TIMESTAMP_SIZE];

	json_put_string(w, name, timestamp_format(text, wall_ms));
}

void rest_reply_frame(struct http_req *r, const struct wire *w)
{
	if (wire_try_encode(w, WIRE_JSON, &r->reply)) {
		log_event(LOG_ERROR, "encode_failed", "account=%016" PRIx64 " frame=%s",
			  r->claims.account, wire_frame_name((unsigned)w->u[W_T]));
		http_problem_call(r, ERR_FORMAT);
		return;
	}
	http_reply(r, 200, "application/json");
}

bool rest_parse_id(const char *s, uint64_t *id)
{
	uint8_t bytes[8];

	*id = hex_decode(bytes, sizeof bytes, s) ? get_be64(bytes) : 0;
	return *id != 0;
}

bool rest_parse_account(struct http_req *r, uint64_t *account)
{
	if (rest_parse_id(r->param, account))
		return true;
	rest_bad_request(r, "the account ID must be 16 hex digits and nonzero");
	return false;
}

bool rest_idempotency_key(struct http_req *r, const char **key)
{
	*key = http_header(r, "Idempotency-Key");
	if (!*key || (**key && strlen(*key) <= IDEMPOTENCY_KEY_MAX))
		return true;
	rest_bad_request(r, "Idempotency-Key must have 1 to 64 characters");
	return false;
}

bool rest_refuse_wrong_key(struct http_req *r)
{
	const char *file = key_check_wrong_key(r->env->key_check).file;
	char detail[96];

	if (!file)
		return false;
	snprintf(detail, sizeof detail,
		 "%s is not the key that this cluster uses; the operator must restore it", file);
	r->retry_s = 5;
	http_problem(r, 503, "wrong-key", "The server has a wrong key file", detail);
	return true;
}

static void on_key_ids_recorded(void *arg, const struct keys_log_record_ids_response *res)
{
	struct http_req *r = arg;

	if (rest_failed(r, res->status))
		return;
	key_check_update(r->env->key_check, &res->recorded);
	r->route->handle(r);
}

bool rest_require_keys(struct http_req *r)
{
	struct keys_log_record_ids_request req = { r->env->key_check->own };

	if (key_check_passed(r->env->key_check))
		return true;
	if (!rest_refuse_wrong_key(r))
		rest_call_shard(r, KEYLOG_SHARD, keys_log_record_ids(&req, on_key_ids_recorded));
	return false;
}

bool rest_require_registration(struct http_req *r, const struct registration *reg)
{
	if (reg->key)
		return rest_require_keys(r);
	http_problem(r, 404, "not-found", "No such resource",
		     "registration by phone number is disabled on this server");
	return false;
}

/* ---- shard calls ------------------------------------------------------------------------- */

struct router_call *rest_begin_call(struct http_req *r, uint64_t id, router_cb *cb)
{
	struct router_call *c = router_alloc(r->env->router);

	if (!c) {
		http_problem_call(r, ERR_UNAVAILABLE);
		return NULL;
	}
	c->id = id;
	c->client = http_client(r);
	c->cb = cb;
	c->arg = r;
	router_trace(c, &r->span);
	r->call = c;
	http_report_buffers(r);
	return c;
}

bool rest_end_call(struct http_req *r, int err)
{
	router_free(r->env->router, r->call);
	r->call = NULL;
	if (err)
		http_problem_call(r, err);
	return !err;
}

void rest_check_device(struct http_req *r, void (*cb)(void *, const struct account_get_response *))
{
	struct account_get_request req = { .account = r->claims.account,
					   .device = r->claims.device };

	rest_call(r, account_get(&req, cb));
}

bool rest_device_is_active(struct http_req *r, int status, uint32_t epoch)
{
	if (status != ST_DEVICE_LOST && (status || epoch != r->claims.epoch))
		status = ST_DEVICE_REMOVED;
	return !rest_failed(r, status);
}

/* Sets the write rate bucket that r->call is charged to. If it is empty, ends the call and fails.
 * See DEVICE_PAYS in services/operation.h. */
static bool admit_write(struct http_req *r, bool device_pays)
{
	const uint64_t device[2] = { r->claims.account, r->claims.device };
	uint64_t payer = r->claims.account, wait_ms = 0;

	if (payer && device_pays)
		payer = xxh3(device, sizeof device);
	if (payer && !r->write_admitted)
		wait_ms = usage_rate_wait_ms(&r->env->router->writes, payer, http_now_ms(r));
	if (wait_ms) {
		rest_end_call(r, 0);
		http_rate_limited(r, WRITE_RATE_BUCKET, wait_ms);
		return false;
	}
	r->call->payer = payer;
	r->write_admitted = true;
	return true;
}

struct caller rest_caller(const struct http_req *r)
{
	return (struct caller){ r->claims.account, r->claims.device, r->claims.epoch };
}

uint32_t rest_cluster_epoch(const struct http_req *r)
{
	return shard_client_epoch(r->env->router->shards);
}

bool rest_failed(struct http_req *r, int status)
{
	if (status < 0) {
		http_problem_call(r, status);
	} else if (status) {
		/* A client that has yet to notice a restore must not take the refusal as final. */
		json_put_u64(http_begin_json(r), "cluster_epoch", rest_cluster_epoch(r));
		http_problem_extended(r, status);
	}
	return status != ST_OK;
}

void rest_complete(struct router_call *c, int err, const struct fsm_result *res)
{
	struct http_req *r = c->arg;
	struct op_call op = c->op;
	union schema_storage response;
	int status = operation_response(op.op, err, res, &response);

	rest_end_call(r, 0);
	if (op.cb && status >= 0)
		op.op->invoke_callback(op.cb, r, &response);
	else if (!rest_failed(r, status))
		http_reply(r, 204, NULL);
}

void rest_call_shard(struct http_req *r, uint32_t shard, struct op_call op)
{
	struct router_call *c = rest_begin_call(r, 0, rest_complete);

	if (!c || (!op.op->is_query && !admit_write(r, op.op->flags & DEVICE_PAYS)))
		return;
	c->shard = shard;
	if (router_start(r->env->router, c, op))
		rest_end_call(r, ERR_UNAVAILABLE);
}

void rest_call(struct http_req *r, struct op_call op)
{
	rest_call_shard(r, ROUTER_BY_KEY, op);
}

bool rest_submit(struct http_req *r)
{
	if (!admit_write(r, false))
		return false;
	if (!router_propose(r->env->router, r->call))
		return true;
	rest_end_call(r, 0);
	r->retry_s = 1;
	http_problem(r, 503, "busy", "The server is busy", NULL);
	return false;
}

/* ---- rate limits and tokens -------------------------------------------------------------- */

bool rest_limit(struct http_req *r, const struct rate_limit *limit, const void *key, size_t n)
{
	struct rate_status status = { 0, 0 };
	uint64_t ms = rate_limit_take(r->env->limits, limit, key, n, http_now_ms(r), &status);

	http_report_limit(r, limit, &status);
	if (ms)
		http_rate_limited(r, limit->name, ms);
	return !ms;
}

bool rest_limit_account(struct http_req *r, const struct rate_limit *limit)
{
	return rest_limit(r, limit, &r->claims.account, sizeof r->claims.account);
}

bool rest_limit_device(struct http_req *r, const struct rate_limit *limit)
{
	const uint64_t device[] = { r->claims.account, r->claims.device };

	return rest_limit(r, limit, device, sizeof device);
}

bool rest_limit_address(struct http_req *r, const struct rate_limit *limit)
{
	uint8_t address[8];

	return !http_address(r, address) || rest_limit(r, limit, address, 8);
}

void rest_put_token(struct http_req *r, uint64_t account, uint32_t device, uint32_t epoch)
{
	struct token_claims c = { .account = account, .device = device, .epoch = epoch };
	struct buf *token = http_buffer(r);

	c.issued_s = http_wall_ms(r) / 1000;
	c.expires_s = c.issued_s + TOKEN_TTL_S;
	token_create(r->env->keys, &c, r->env->io->rand, token);
	json_put_text(&r->json, "token", token->data, token->len);
	json_put_u64(&r->json, "expires_in", TOKEN_TTL_S);
}
