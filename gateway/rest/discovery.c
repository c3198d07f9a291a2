/* Who of my address book is here?  Nobody is told the address book (base/crypto/oprf.h).
 *
 *   POST /v1/discovery/evaluate {elements}   blinded numbers -> the same with our key
 *   GET  /v1/discovery/{prefix}              a bucket of the directory (services/account/auth.h)
 *
 * The client blinds its numbers, has them evaluated, and ends with a tag for each.  It
 * asks for the buckets of their first bits, and looks there by itself.  We learn how many
 * numbers it has, and a few bits of each tag.  A bucket is of no use without the tags, so
 * it is the evaluations that are counted, in the account's shard: they are what a list of
 * all numbers would take. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/crypto/oprf.h"
#include "services/account/auth.h"
#include "services/account/contact.h"
#include "gateway/rest/rest.h"
#include "gateway/auth/verification_token.h"
#include "gateway/rest/routes.h"
#include "gateway/auth/registration.h"

#include <stdlib.h>
#include <string.h>

#define ELEMENTS_MAX 200

static const struct limit buckets = { "discovery-buckets", 1000, 5000 };

static bool is_open(struct http_req *r)
{
	const struct registration *reg = r->state;

	if (reg->ticket_key)
		return true;
	http_problem(r, 404, "not-found", "No such resource",
		     "there is no registration by number here");
	return false;
}

/* ---- evaluation ------------------------------------------------------------- */

/* 200 of them take some 20 ms, and the loop has others to serve: a thread of the pool does
 * it.  The request may be gone when it is done. */
struct evaluation {
	uv_work_t work;
	struct http_req *r; /* NULL: gone */
	unsigned n;
	bool good;
	uint8_t key[OPRF_KEY];
	uint8_t element[ELEMENTS_MAX][OPRF_ELEMENT];
};

static void evaluate(uv_work_t *work)
{
	struct evaluation *v = work->data;
	unsigned i;

	v->good = true;
	for (i = 0; i < v->n && v->good; i++)
		v->good = oprf_evaluate(v->key, v->element[i], v->element[i]);
}

static void evaluated(uv_work_t *work, int status)
{
	struct evaluation *v = work->data;
	struct http_req *r = v->r;
	unsigned i;

	AZ(status); /* nobody cancels */
	if (r) {
		r->aside = NULL;
		r->drop = NULL;
	}
	if (r && !v->good) {
		rest_bad(r, "an element is a point of ristretto255, and not the identity");
	} else if (r) {
		buf_puts(&r->reply, "{\"elements\":[");
		for (i = 0; i < v->n; i++) {
			buf_puts(&r->reply, i ? "," : "");
			rest_put_bytes(r, v->element[i], OPRF_ELEMENT);
		}
		buf_puts(&r->reply, "]}");
		http_reply(r, 200, "application/json");
	}
	explicit_bzero(v->key, sizeof v->key);
	free(v);
}

static void evaluation_drop(struct http_req *r)
{
	((struct evaluation *)r->aside)->r = NULL;
}

static void permitted(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	const struct registration *reg = r->state;
	struct evaluation *v;

	if (!rest_came(r, err))
		return;
	if (res->status == ST_RATE) {
		http_rate_limited(r, "discovery", res->n);
		return;
	}
	if (res->status) {
		http_problem_status(r, res->status);
		return;
	}
	v = xcalloc(1, sizeof *v);
	v->work.data = v;
	v->r = r;
	v->n = (unsigned)(r->keep.len / OPRF_ELEMENT);
	memcpy(v->element, r->keep.data, r->keep.len);
	ticket_number_key(reg->ticket_key, v->key);
	r->aside = v;
	r->drop = evaluation_drop;
	AZ(uv_queue_work(r->env->io->loop, &v->work, evaluate, evaluated));
}

static void post_evaluate(struct http_req *r)
{
	struct auth a = { .op = AUTH_SEEK, .n = r->claims.epoch };
	json_t *o = is_open(r) ? rest_body(r) : NULL, *list, *v;
	struct buf b = BUF_INIT;
	size_t i, n;

	if (!o)
		return;
	list = json_object_get(o, "elements");
	n = json_array_size(list);
	buf_clear(&r->keep);
	json_array_foreach(list, i, v)
		if (n > ELEMENTS_MAX || !json_is_string(v) ||
		    !base64url_get(&r->keep, json_string_value(v), json_string_length(v)) ||
		    r->keep.len != (i + 1) * OPRF_ELEMENT)
			break;
	if (!n || i < n) {
		rest_bad(r, "elements are 1 to 200 texts, each 32 bytes in base64url");
	} else {
		a.m = n;
		auth_encode(&b, &a);
		rest_propose(r, CMD_AUTH, r->claims.account, r->claims.device, &b, permitted);
		buf_release(&b);
	}
	json_decref(o);
}

/* ---- buckets ---------------------------------------------------------------- */

static void bucket_came(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	uint32_t bits;

	if (!rest_done(r, err, res))
		return;
	if (res->records_len < 4) {
		http_problem_route(r, ERR_FORMAT);
		return;
	}
	bits = get_u32(res->records);
	buf_printf(&r->reply, "{\"bits\":%u", bits);
	if (bits <= r->limit) {
		buf_puts(&r->reply, ",\"entries\":");
		rest_put_bytes(r, res->records + 4, res->records_len - 4);
	}
	buf_u8(&r->reply, '}');
	http_reply(r, 200, "application/json");
}

/* The device of the token is there, and the bucket stands in r->keep. */
static void bucket_own(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	uint8_t key[6];

	if (!rest_is_own(r, err, res))
		return;
	memcpy(key, r->keep.data, sizeof key);
	rest_query(r, QUERY_AUTH, auth_number_home(key + 2), 0, key, sizeof key, bucket_came);
}

static void get_bucket(struct http_req *r)
{
	uint8_t key[6] = { AUTH_ASK_BUCKET };
	size_t i, n = strlen(r->param);

	if (!is_open(r))
		return;
	if (n < AUTH_FIND_BITS || n > 32 || strspn(r->param, "01") != n) {
		rest_bad(r, "a bucket is 4 to 32 digits, 0 or 1: the first bits of a tag");
		return;
	}
	if (!rest_limit(r, &buckets, &r->claims.account, sizeof r->claims.account))
		return;
	r->limit = key[1] = (uint8_t)n;
	for (i = 0; i < n; i++)
		key[2 + i / 8] |= (uint8_t)((r->param[i] == '1') << (7 - i % 8));
	buf_clear(&r->keep);
	buf_put(&r->keep, key, sizeof key);
	rest_own(r, bucket_own);
}

/* ---- who does not want to be found ------------------------------------------- */

static void shown(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	(void)res; /* not found: the account has another number by now */
	if (rest_came(r, err))
		http_reply(r, 204, NULL);
}

static void number_came(struct route_call *c, int err, const struct result *res)
{
	static const uint8_t none[16];
	struct http_req *r = c->arg;
	struct auth a = { .op = AUTH_SHOW,
			  .n = r->claims.account,
			  .m = !(r->limit & SETTING_UNFOUND) };
	struct buf b = BUF_INIT;

	if (!rest_done(r, err, res))
		return;
	if (res->records_len != AUTH_ACCOUNT_ANSWER) {
		http_problem_route(r, ERR_FORMAT);
		return;
	}
	memcpy(a.tag, res->records + AA_TAG, 16);
	if (memcmp(a.tag, none, 16) == 0) {
		http_reply(r, 204, NULL); /* it has no number */
		return;
	}
	auth_encode(&b, &a);
	rest_propose(r, CMD_AUTH, auth_number_home(a.tag), 0, &b, shown);
	buf_release(&b);
}

void rest_show_number(struct http_req *r, uint32_t settings)
{
	static const uint8_t ask = AUTH_ASK_ACCOUNT;

	r->limit = settings;
	rest_query(r, QUERY_AUTH, r->claims.account, r->claims.device, &ask, 1, number_came);
}

static const struct http_route routes[] = {
	{ "POST", "/v1/discovery/evaluate", post_evaluate, true, HTTP_BODY_KEYS },
	{ "GET", "/v1/discovery/{}", get_bucket, true, false },
	{ NULL, NULL, NULL, false, false },
};

void rest_add_discovery(struct http *h, struct registration *registration)
{
	http_add_routes(h, routes, registration, NULL);
}
