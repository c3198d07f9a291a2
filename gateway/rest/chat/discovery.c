/* Private contact discovery: finds accounts by phone number without revealing the client's
 * address book (base/crypto/oprf.h).
 *
 *   POST /v1/discovery/evaluate   Evaluates the VOPRF on blinded numbers, with a proof.
 *   GET  /v1/discovery/{prefix}   Returns one bucket of the directory (services/auth/auth.h).
 *
 * The client unblinds the results to obtain a pseudorandom tag for each number. The directory
 * maps tags to accounts, and a bucket is the part of it whose tags share a prefix. The client
 * downloads the bucket of each tag and searches it locally. The server learns only the number of
 * contacts and those prefixes, until the client checks a match in the key transparency log.
 *
 * A bucket is useless without tags. The account's shard therefore prevents enumeration by
 * limiting the rate of evaluations. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/crypto/oprf.h"
#include "gateway/auth/registration.h"
#include "gateway/auth/verification_token.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "services/auth/auth.h"

#include <stdlib.h>
#include <string.h>

static const struct rate_limit download_limit = { "discovery-buckets", 1000, 5000 };

/* ---- evaluation ------------------------------------------------------------- */

/* A full batch takes about 40 ms, so it runs on libuv's thread pool. It may outlive its
 * request. */
struct evaluation {
	uv_work_t work;
	struct http_req *r; /* NULL once the request has ended */
	bool valid;
	uint8_t key[OPRF_KEY], nonce[OPRF_KEY];
	struct oprf_batch batch;
};

struct evaluation_request {
	struct buf *elements;
	struct evaluation *running; /* or NULL */
};

static void evaluate_elements(uv_work_t *work)
{
	struct evaluation *eval = work->data;

	eval->valid = oprf_evaluate(eval->key, eval->nonce, &eval->batch);
}

static void on_evaluated(uv_work_t *work, int status)
{
	struct evaluation *eval = work->data;
	struct http_req *r = eval->r;
	unsigned i;

	AZ(status); /* the work is never canceled */
	if (r)
		HTTP_STATE(r, evaluation_request)->running = NULL;
	if (r && !eval->valid) {
		rest_bad_request(
			r, "each element must be a ristretto255 point other than the identity");
	} else if (r) {
		json_put_base64url(http_begin_json(r), "proof", eval->batch.proof, OPRF_PROOF);
		json_begin_array(&r->json, "elements");
		for (i = 0; i < eval->batch.n; i++)
			json_put_base64url(&r->json, NULL, eval->batch.evaluated[i], OPRF_ELEMENT);
		http_reply_json(r, 200);
	}
	explicit_bzero(eval, sizeof *eval);
	free(eval);
}

static void detach_evaluation(struct http_req *r)
{
	struct evaluation *eval = HTTP_STATE(r, evaluation_request)->running;

	if (eval)
		eval->r = NULL;
}

static void on_quota_charged(void *arg, const struct auth_charge_lookups_response *res)
{
	struct http_req *r = arg;
	const struct registration *reg = r->context;
	struct evaluation_request *request = HTTP_STATE(r, evaluation_request);
	struct evaluation *eval;

	if (res->status == ST_RATE) {
		http_rate_limited(r, "discovery", res->retry_ms);
		return;
	}
	if (rest_failed(r, res->status))
		return;
	request->running = eval = xcalloc(1, sizeof *eval);
	eval->work.data = eval;
	eval->r = r;
	eval->batch.n = request->elements->len / OPRF_ELEMENT;
	oprf_random_scalar(r->env->io->rand, eval->nonce);
	memcpy(eval->batch.blinded, request->elements->data, request->elements->len);
	verification_oprf_key(reg->key, eval->key);
	http_add_cleanup(r, detach_evaluation);
	AZ(uv_queue_work(r->env->io->loop, &eval->work, evaluate_elements, on_evaluated));
}

static void post_evaluate(struct http_req *r)
{
	json_t *o = rest_require_registration(r, r->context) ? rest_parse_body(r) : NULL, *list, *v;
	struct evaluation_request *request = HTTP_STATE(r, evaluation_request);
	size_t i, n;

	if (!o)
		return;
	list = json_object_get(o, "elements");
	n = json_array_size(list);
	request->elements = http_buffer(r);
	json_array_foreach(list, i, v)
		if (n > OPRF_BATCH_MAX || !json_is_string(v) ||
		    !base64url_get(request->elements, json_string_value(v),
				   json_string_length(v)) ||
		    request->elements->len != (i + 1) * OPRF_ELEMENT)
			break;
	if (!n || i < n) {
		rest_bad_request(r,
				 "elements must be an array of 1 to 200 strings, each 32 bytes in "
				 "base64url");
	} else {
		struct auth_charge_lookups_request req = { rest_caller(r), .lookups = n };

		rest_call(r, auth_charge_lookups(&req, on_quota_charged));
	}
	json_decref(o);
}

/* ---- buckets ---------------------------------------------------------------- */

static void on_bucket_loaded(void *arg, const struct auth_get_bucket_response *res)
{
	struct http_req *r = arg;

	if (rest_failed(r, res->status))
		return;
	json_put_u64(http_begin_json(r), "bits", res->bits);
	/* Without entries, the response asks the client to retry with a prefix of `bits` bits. */
	if (res->bits <= strlen(r->param))
		json_put_base64url(&r->json, "entries", res->entries.data, res->entries.len);
	http_reply_json(r, 200);
}

static void get_bucket(struct http_req *r)
{
	struct auth_get_bucket_request req = { 0 };
	size_t i, n = strlen(r->param);

	if (!rest_require_registration(r, r->context))
		return;
	if (n < AUTH_PREFIX_BITS_MIN || n > 32 || strspn(r->param, "01") != n) {
		rest_bad_request(r, "the bucket prefix must be 4 to 32 binary digits");
		return;
	}
	if (!rest_limit_account(r, &download_limit))
		return;
	req.bits = (uint8_t)n;
	for (i = 0; i < n; i++)
		req.prefix[i / 8] |= (uint8_t)((r->param[i] == '1') << (7 - i % 8));
	rest_call(r, auth_get_bucket(&req, on_bucket_loaded));
}

/* ---- the discovery setting --------------------------------------------------------------- */

struct visibility_change {
	bool discoverable;
	uint64_t settings_version;
};

static void on_visibility_set(void *r, const struct auth_set_discoverable_response *res)
{
	(void)res; /* ST_NOT_FOUND only means that the number has changed meanwhile */
	http_reply(r, 204, NULL);
}

static void on_number_loaded(void *arg, const struct auth_get_account_response *res)
{
	static const uint8_t none[16];
	struct http_req *r = arg;
	struct auth_set_discoverable_request req = {
		.account = r->claims.account,
		.discoverable = HTTP_STATE(r, visibility_change)->discoverable,
		.settings_version = HTTP_STATE(r, visibility_change)->settings_version,
		/* A recovery can take the account's shard back to a lower version. */
		.cluster_epoch = rest_cluster_epoch(r),
	};

	if (rest_failed(r, res->status))
		return;
	memcpy(req.tag, res->tag, 16);
	if (memcmp(req.tag, none, 16) == 0)
		http_reply(r, 204, NULL); /* the account has no phone number */
	else
		rest_call(r, auth_set_discoverable(&req, on_visibility_set));
}

void rest_update_discovery(struct http_req *r, bool discoverable, uint64_t settings_version)
{
	struct auth_get_account_request req = { rest_caller(r) };

	HTTP_STATE(r, visibility_change)->discoverable = discoverable;
	HTTP_STATE(r, visibility_change)->settings_version = settings_version;
	rest_call(r, auth_get_account(&req, on_number_loaded));
}

static const struct http_route routes[] = {
	{ "POST", "/v1/discovery/evaluate", post_evaluate, HTTP_AUTH_TOKEN, HTTP_BODY_KEYS },
	{ "GET", "/v1/discovery/{}", get_bucket, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ 0 },
};

void rest_add_discovery(struct http *h, struct registration *registration)
{
	http_add_routes(h, routes, registration, NULL);
}
