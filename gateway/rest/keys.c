/* Routes for prekeys and for the device lists of other accounts. Lists, prekeys and bundles use
 * the binary formats of base/proto/devlist.h and base/proto/prekey.h, encoded as base64url.
 *
 *   PUT  /v1/keys                  Publishes this device's prekeys and returns their counts.
 *   GET  /v1/keys/count            Returns the counts.
 *   POST /v1/keys/check            Returns the contacts whose device list has changed.
 *   GET  /v1/keys/{account}?from   Returns device lists from an epoch on, and signed prekeys.
 *   POST /v1/keys/{account}/take   Claims bundles with one-time prekeys.
 *
 * An account without a device list is reported as unknown. */
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/crypto/hash.h"
#include "base/minmax.h"
#include "base/proto/prekey.h"
#include "base/server/metric.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "services/keys/keys.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define CHECK_MAX 1000 /* contacts per request to /v1/keys/check */
#define SUITES (1u << PREKEY_SUITE_CLASSIC | 1u << PREKEY_SUITE_HYBRID)

static void query_keys(struct http_req *r, uint64_t account, uint8_t kind, uint32_t arg,
		       router_cb *cb)
{
	uint8_t key[KEYS_QUERY_LEN];

	keys_query(key, kind, arg);
	rest_query(r, QUERY_KEYS, account, r->claims.device, key, sizeof key, cb);
}

static void reply_json(struct http_req *r)
{
	http_reply(r, 200, "application/json");
}

/* ---- publishing prekeys ------------------------------------------------------------------ */

static void reply_with_counts(struct http_req *r, const struct result *res)
{
	struct keys_counts k;

	if (keys_counts_get(&k, res->records, res->records_len)) {
		http_problem(r, 500, "internal", "Internal error", NULL);
		return;
	}
	buf_printf(&r->reply,
		   "{\"onetime\":%u,\"kem\":%u,\"onetime_id\":%u,\"kem_id\":%u,"
		   "\"signed\":{\"1\":%u,\"2\":%u},\"last_resort\":%u}",
		   k.one_time, k.kem, k.one_time_id, k.kem_id, k.classic, k.hybrid, k.last_resort);
	reply_json(r);
}

static void on_counts_loaded(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_call_succeeded(r, err, res))
		reply_with_counts(r, res);
}

/* Verifies the prekeys against the device's identity key in the newest list, then proposes
 * them. */
static void on_identity_loaded(struct router_call *rc, int err, const struct result *res)
{
	struct http_req *r = rc->arg;
	const struct devlist_device *d = NULL;
	struct keys_publish p = { 0 };
	struct buf out = BUF_INIT;
	struct prekeys k;
	struct devlist l;
	const uint8_t *list;
	struct cursor c;
	struct err e = { 0 };
	size_t n;

	if (!err && res->status == ST_UNKNOWN_RECIPIENT) {
		rest_call_succeeded(r, 0, &(struct result){ .status = ST_NOT_LISTED });
		return;
	}
	if (!rest_call_succeeded(r, err, res))
		return;
	c = cursor_of(res->records, res->records_len);
	list = cursor_lv(&c, DEVLIST_BYTES_MAX, &n);
	if (list && devlist_decode(&l, list, n, &e) == 0)
		d = devlist_device(&l, r->claims.device);
	if (!d) {
		http_problem_status(r, ST_NOT_LISTED);
		return;
	}
	AZ(prekeys_decode(&k, r->saved.data, r->saved.len, &e));
	if (prekeys_verify(&k, d->identity, &e)) {
		http_problem(r, 422, "signature", status_title(ST_SIGNATURE), e.msg);
		return;
	}
	p.identity = d->identity;
	p.prekeys = r->saved.data;
	p.prekeys_len = (uint32_t)r->saved.len;
	keys_publish_put(&out, &p);
	buf_release(&r->saved);
	r->saved = out;
	rest_propose(r, CMD_KEYS, r->claims.account, r->claims.device, &r->saved, on_counts_loaded);
}

static void on_publish_authorized(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_device_is_active(r, err, res))
		query_keys(r, r->claims.account, KEYS_Q_LISTS, 0, on_identity_loaded);
}

static void put_keys(struct http_req *r)
{
	static const struct rate_limit limit = { "prekeys", 20, 60000 };
	uint64_t device_key[] = { r->claims.account, r->claims.device };
	json_t *o = rest_parse_body(r);
	struct prekeys k;
	struct err e = { 0 };
	bool valid;

	if (!o)
		return;
	valid = rest_get_bytes(r, o, "keys");
	json_decref(o);
	if (!valid)
		return;
	if (prekeys_decode(&k, r->saved.data, r->saved.len, &e))
		rest_bad_request(r, e.msg);
	else if (rest_limit(r, &limit, device_key, sizeof device_key))
		rest_check_device(r, on_publish_authorized);
}

static void on_count_authorized(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_device_is_active(r, err, res))
		query_keys(r, r->claims.account, KEYS_Q_COUNT, 0, on_counts_loaded);
}

static void get_count(struct http_req *r)
{
	rest_check_device(r, on_count_authorized);
}

/* ---- checking for changed device lists --------------------------------------------------- */

/* r->saved holds an array of these, sorted by shard so that queries can be batched. */
struct list_check {
	uint32_t shard;
	uint8_t known[KEYS_KNOWN_LEN]; /* account ID, then a prefix of the client's list hash */
};

static int compare_shards(const void *a, const void *b)
{
	const struct list_check *x = a, *y = b;

	return x->shard < y->shard ? -1 : x->shard > y->shard;
}

static void check_next_batch(struct http_req *r);

static void on_batch_checked(struct router_call *rc, int err, const struct result *res)
{
	struct http_req *r = rc->arg;
	struct cursor c;

	if (!rest_call_succeeded(r, err, res)) /* an error replaces the partial response */
		return;
	/* If the query followed its first account to another shard, the batch is formed again. */
	if (res->shard != ((const struct list_check *)r->saved.data)[r->from].shard) {
		check_next_batch(r);
		return;
	}
	r->from += r->limit - min_u64(res->next, r->limit - 1);
	c = cursor_of(res->records, res->records_len);
	while (cursor_left(&c) >= KEYS_CHANGED_LEN) {
		const uint8_t *p = cursor_bytes(&c, KEYS_CHANGED_LEN);

		buf_printf(&r->reply, "%s{\"account\":\"%016" PRIx64 "\",\"epoch\":%u",
			   r->index ? "," : "", get_u64(p), get_u32(p + 8));
		if (get_u32(p + 8)) {
			buf_puts(&r->reply, ",\"hash\":");
			rest_put_bytes(r, p + 12, SHA256_LEN);
		}
		buf_u8(&r->reply, '}');
		r->index++;
	}
	check_next_batch(r);
}

/* Queries the next batch of contacts, which are the r->limit from index r->from. A slot may have
 * moved since they were sorted. */
static void check_next_batch(struct http_req *r)
{
	const struct shard_client *shards = r->env->router->shards;
	struct list_check *all = (void *)r->saved.data, *first = all + r->from;
	uint8_t key[1 + KEYS_CHECK_MAX * KEYS_KNOWN_LEN];
	size_t n = r->saved.len / sizeof *all, len = 1;

	if (r->from == n) {
		buf_puts(&r->reply, "]}");
		reply_json(r);
		return;
	}
	key[0] = KEYS_Q_CHECK;
	first->shard = shard_client_shard_of(shards, get_u64(first->known));
	for (r->limit = 0; r->from + r->limit < n && len < sizeof key; r->limit++) {
		const uint8_t *known = first[r->limit].known;

		if (shard_client_shard_of(shards, get_u64(known)) != first->shard)
			break;
		memcpy(key + len, known, KEYS_KNOWN_LEN);
		len += KEYS_KNOWN_LEN;
	}
	rest_query(r, QUERY_KEYS, get_u64(first->known), 0, key, len, on_batch_checked);
}

static void on_check_authorized(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_device_is_active(r, err, res))
		return;
	buf_puts(&r->reply, "{\"changed\":[");
	check_next_batch(r);
}

/* Parses an object that maps account IDs to list hashes into r->saved. Returns NULL, or an
 * error message. */
static const char *parse_contacts(struct http_req *r, json_t *all)
{
	struct buf hash = BUF_INIT;
	const char *name;
	json_t *v;

	if (!json_is_object(all) || json_object_size(all) > CHECK_MAX)
		return "contacts must be an object with at most 1000 accounts";
	json_object_foreach(all, name, v) {
		struct list_check c = { 0 };
		uint64_t id;
		bool valid;

		buf_clear(&hash);
		valid = rest_parse_id(name, &id) && json_is_string(v) &&
			base64url_get(&hash, json_string_value(v), json_string_length(v)) &&
			hash.len == SHA256_LEN;
		if (valid) {
			c.shard = shard_client_shard_of(r->env->router->shards, id);
			put_u64(c.known, id);
			memcpy(c.known + 8, hash.data, KEYS_KNOWN_LEN - 8);
			buf_put(&r->saved, &c, sizeof c);
		}
		if (!valid) {
			buf_release(&hash);
			return "contacts must map account IDs of 16 hex digits to 32-byte "
			       "hashes in base64url";
		}
	}
	buf_release(&hash);
	if (r->saved.len)
		qsort(r->saved.data, r->saved.len / sizeof(struct list_check),
		      sizeof(struct list_check), compare_shards);
	return NULL;
}

static void post_check(struct http_req *r)
{
	json_t *o = rest_parse_body(r);
	const char *error;

	if (!o)
		return;
	error = parse_contacts(r, json_object_get(o, "contacts"));
	json_decref(o);
	if (error)
		rest_bad_request(r, error);
	else
		rest_check_device(r, on_check_authorized);
}

/* ---- fetching the keys of other accounts ------------------------------------------------- */

/* Completes the response with `epoch`, `bundles` and `empty`, which lists the devices that have
 * no prekeys. */
static void reply_with_bundles(struct http_req *r, const struct result *res)
{
	struct keys_bundles b;
	const char *comma = "";
	uint32_t i;

	if (keys_bundles_get(&b, res->records, res->records_len)) {
		buf_clear(&r->reply);
		http_problem(r, 500, "internal", "Internal error", NULL);
		return;
	}
	buf_printf(&r->reply, "\"epoch\":%u,\"bundles\":[", b.epoch);
	for (i = 0; i < b.n; i++) {
		if (!b.devices[i].len)
			continue;
		buf_puts(&r->reply, comma);
		rest_put_bytes(r, b.devices[i].bytes, b.devices[i].len);
		comma = ",";
	}
	buf_puts(&r->reply, "],\"empty\":[");
	for (i = 0, comma = ""; i < b.n; i++) {
		if (b.devices[i].len)
			continue;
		buf_printf(&r->reply, "%s%u", comma, b.devices[i].device);
		comma = ",";
	}
	buf_puts(&r->reply, "]}");
	reply_json(r);
}

static void on_bundles_loaded(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_call_succeeded(r, err, res))
		reply_with_bundles(r, res);
}

static void on_lists_loaded(struct router_call *rc, int err, const struct result *res)
{
	struct http_req *r = rc->arg;
	const char *comma = "";
	struct cursor c;
	size_t n;

	if (!rest_call_succeeded(r, err, res))
		return;
	c = cursor_of(res->records, res->records_len);
	buf_puts(&r->reply, "{\"lists\":[");
	while (cursor_left(&c)) {
		const uint8_t *p = cursor_lv(&c, DEVLIST_BYTES_MAX, &n);

		if (!p)
			break;
		buf_puts(&r->reply, comma);
		rest_put_bytes(r, p, n);
		comma = ",";
	}
	buf_puts(&r->reply, "],");
	if (res->next <= res->epoch)
		buf_printf(&r->reply, "\"next\":%" PRIu64 ",", res->next);
	query_keys(r, r->account, KEYS_Q_BUNDLES, SUITES, on_bundles_loaded);
}

static void on_lists_authorized(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_device_is_active(r, err, res))
		query_keys(r, r->account, KEYS_Q_LISTS, (uint32_t)r->from, on_lists_loaded);
}

static void get_keys(struct http_req *r)
{
	bool invalid = false;

	http_query_u64(r, "from", UINT32_MAX, &r->from, &invalid);
	if (!rest_parse_id(r->param, &r->account))
		rest_bad_request(r, "the account ID must be 16 hex digits and nonzero");
	else if (invalid)
		rest_bad_request(r, "from must be a device list epoch");
	else
		rest_check_device(r, on_lists_authorized);
}

static void count_claimed(const struct result *res)
{
	struct prekey_bundle b;
	struct keys_bundles all;
	struct err e;
	uint32_t i;
	bool shared;

	if (keys_bundles_get(&all, res->records, res->records_len))
		return;
	for (i = 0; i < all.n; i++) {
		if (prekey_bundle_decode(&b, all.devices[i].bytes, all.devices[i].len, &e))
			continue;
		shared = !b.has_one_time && b.kem.kind == PREKEY_LAST_RESORT;
		metric_add_label(M_PREKEYS_CLAIMED, shared ? "shared" : "one_time", 1);
	}
}

static void on_claimed(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_call_succeeded(r, err, res))
		return;
	count_claimed(res);
	buf_u8(&r->reply, '{');
	reply_with_bundles(r, res);
}

static void on_claim_authorized(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_device_is_active(r, err, res))
		rest_propose(r, CMD_KEYS, r->account, r->claims.device, &r->saved, on_claimed);
}

/* Parses {"devices": [1, 3], "suites": [2]}, where a missing field means all. Returns NULL, or
 * an error message. */
static const char *parse_claim(struct keys_claim *claim, json_t *o)
{
	json_t *devices = json_object_get(o, "devices"), *suites = json_object_get(o, "suites"), *v;
	size_t i;

	if ((devices && !json_is_array(devices)) || json_array_size(devices) > DEVICES_MAX)
		return "devices must be an array of at most 6 device IDs";
	json_array_foreach(devices, i, v) {
		json_int_t d = json_integer_value(v);

		if (d <= (i ? claim->devices[i - 1] : 0) || d > UINT32_MAX)
			return "devices must be positive integers in ascending order";
		claim->devices[claim->n++] = (uint32_t)d;
	}
	claim->suites = suites ? 0 : SUITES;
	json_array_foreach(suites, i, v) {
		json_int_t s = json_integer_value(v);

		if (s > 0 && s < 8) /* ignore future suites that do not fit the mask */
			claim->suites |= (uint8_t)(1u << s);
	}
	return claim->suites ? NULL :
			       "suites must list the cipher suites that the device supports (1, 2)";
}

/* Sets the token by which the shard recognizes a repeated claim. Without an Idempotency-Key, it
 * covers only the gateway's own retries. */
static void set_claim_token(struct http_req *r, struct keys_claim *claim, const char *key)
{
	uint8_t hash[SHA256_LEN], device_key[12];
	struct hash_part parts[] = { { device_key, sizeof device_key },
				     { key, key ? strlen(key) : 0 } };

	if (!key) {
		rand_fill(r->env->io->rand, claim->token, KEYS_TOKEN_LEN);
		return;
	}
	put_u64(device_key, claim->from);
	put_u32(device_key + 8, claim->from_device);
	sha256_parts(parts, 2, hash);
	memcpy(claim->token, hash, KEYS_TOKEN_LEN);
}

static void post_claim(struct http_req *r)
{
	const char *key, *error;
	const struct conf *conf = r->env->conf;
	struct keys_claim claim = {
		.from = r->claims.account,
		.from_device = r->claims.device,
		.per_requester = { (uint32_t)conf->prekeys.requester_burst,
				   (uint32_t)conf->prekeys.requester_refill_ms },
		.total = { (uint32_t)conf->prekeys.total_burst,
			   (uint32_t)conf->prekeys.total_refill_ms },
	};
	json_t *o;

	if (!rest_parse_id(r->param, &r->account)) {
		rest_bad_request(r, "the account ID must be 16 hex digits and nonzero");
		return;
	}
	if (!rest_idempotency_key(r, &key))
		return;
	o = rest_parse_body(r);
	if (!o)
		return;
	error = parse_claim(&claim, o);
	json_decref(o);
	if (error) {
		rest_bad_request(r, error);
		return;
	}
	set_claim_token(r, &claim, key);
	keys_claim_put(&r->saved, &claim);
	rest_check_device(r, on_claim_authorized);
}

static const struct http_route routes[] = {
	{ "PUT", "/v1/keys", put_keys, true, HTTP_BODY_KEYS },
	{ "GET", "/v1/keys/count", get_count, true, false },
	{ "POST", "/v1/keys/check", post_check, true, HTTP_BODY_KEYS },
	{ "GET", "/v1/keys/{}", get_keys, true, false },
	{ "POST", "/v1/keys/{}/take", post_claim, true, true },
	{ NULL, NULL, NULL, false, false },
};

void rest_add_keys(struct http *h)
{
	http_add_routes(h, routes, NULL, NULL);
}
