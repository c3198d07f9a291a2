/* Prekeys, and whose device list has changed (e2ee.md 12).  Lists, prekeys and bundles are
 * the bytes of base/proto/devlist.h and base/proto/prekey.h in base64url.
 *
 *   PUT    /v1/keys                   {keys}: prekeys of this device -> how many are left
 *   GET    /v1/keys/count             the same
 *   POST   /v1/keys/check             {contacts}: whose list is another by now?
 *   GET    /v1/keys/{account}?from    lists from an epoch on, bundles of signed keys
 *   POST   /v1/keys/{account}/take    bundles with one-time keys, each given once
 *
 * An account without a list answers like one that is not there. */
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/crypto/hash.h"
#include "base/metric.h"
#include "base/proto/prekey.h"
#include "services/keys/keys.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define CHECK_MAX 1000
#define SUITES (1u << PREKEY_SUITE_CLASSIC | 1u << PREKEY_SUITE_HYBRID)

static void ask(struct http_req *r, uint64_t account, uint8_t what, uint32_t arg, route_cb *cb)
{
	uint8_t key[KEYS_QUERY_LEN];

	keys_query(key, what, arg);
	rest_query(r, QUERY_KEYS, account, r->claims.device, key, sizeof key, cb);
}

static void done(struct http_req *r)
{
	http_reply(r, 200, "application/json");
}

/* ---- own prekeys ---------------------------------------------------------------------- */

static void counts_put(struct http_req *r, const struct result *res)
{
	struct keys_counts k;

	if (keys_counts_get(&k, res->records, res->records_len)) {
		http_problem(r, 500, "internal", "Internal error", NULL);
		return;
	}
	buf_printf(&r->reply,
		   "{\"onetime\":%u,\"kem\":%u,\"onetime_id\":%u,\"kem_id\":%u,"
		   "\"signed\":{\"1\":%u,\"2\":%u},\"last_resort\":%u}",
		   k.one, k.kem, k.one_id, k.kem_id, k.classic, k.hybrid, k.last);
	done(r);
}

static void counts_came(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_done(r, err, res))
		counts_put(r, res);
}

/* The newest list has the identity by which the signatures must hold. */
static void identity_came(struct route_call *rc, int err, const struct result *res)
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
		rest_done(r, 0, &(struct result){ .status = ST_NOT_LISTED });
		return;
	}
	if (!rest_done(r, err, res))
		return;
	c = cursor_of(res->records, res->records_len);
	list = cursor_lv(&c, DEVLIST_BYTES_MAX, &n);
	if (list && devlist_decode(&l, list, n, &e) == 0)
		d = devlist_device(&l, r->claims.device);
	if (!d) {
		http_problem_status(r, ST_NOT_LISTED);
		return;
	}
	AZ(prekeys_decode(&k, r->keep.data, r->keep.len, &e));
	if (prekeys_verify(&k, d->identity, &e)) {
		http_problem(r, 422, "signature", status_title(ST_SIGNATURE), e.msg);
		return;
	}
	p.identity = d->identity;
	p.prekeys = r->keep.data;
	p.prekeys_len = (uint32_t)r->keep.len;
	keys_publish_put(&out, &p);
	buf_release(&r->keep);
	r->keep = out;
	rest_propose(r, CMD_KEYS, r->claims.account, r->claims.device, &r->keep, counts_came);
}

static void prekeys_own(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_is_own(r, err, res))
		ask(r, r->claims.account, KEYS_Q_LISTS, 0, identity_came);
}

static void put_keys(struct http_req *r)
{
	static const struct limit limit = { "prekeys", 20, 60000 };
	uint64_t who[] = { r->claims.account, r->claims.device };
	json_t *o = rest_body(r);
	struct prekeys k;
	struct err e = { 0 };
	bool good;

	if (!o)
		return;
	good = rest_bytes(r, o, "keys");
	json_decref(o);
	if (!good)
		return;
	if (prekeys_decode(&k, r->keep.data, r->keep.len, &e))
		rest_bad(r, e.msg);
	else if (rest_limit(r, &limit, who, sizeof who))
		rest_own(r, prekeys_own);
}

static void count_own(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_is_own(r, err, res))
		ask(r, r->claims.account, KEYS_Q_COUNT, 0, counts_came);
}

static void get_count(struct http_req *r)
{
	rest_own(r, count_own);
}

/* ---- lists of many contacts --------------------------------------------------------------- */

/* In r->keep, sorted, so that those of a shard are asked for together. */
struct contact {
	uint32_t shard;
	uint8_t known[KEYS_KNOWN_LEN];
};

static int by_shard(const void *a, const void *b)
{
	const struct contact *x = a, *y = b;

	return x->shard < y->shard ? -1 : x->shard > y->shard;
}

static void check_next(struct http_req *r);

static void check_came(struct route_call *rc, int err, const struct result *res)
{
	struct http_req *r = rc->arg;
	struct cursor c;

	if (!rest_done(r, err, res)) /* what was found so far is no answer */
		return;
	c = cursor_of(res->records, res->records_len);
	while (cursor_left(&c) >= KEYS_CHANGED_LEN) {
		const uint8_t *p = cursor_bytes(&c, KEYS_CHANGED_LEN);

		buf_printf(&r->reply, "%s{\"account\":\"%016" PRIx64 "\",\"epoch\":%u",
			   r->back ? "," : "", get_u64(p), get_u32(p + 8));
		if (get_u32(p + 8)) {
			buf_puts(&r->reply, ",\"hash\":");
			rest_put_bytes(r, p + 12, SHA256_LEN);
		}
		buf_u8(&r->reply, '}');
		r->back = true;
	}
	check_next(r);
}

/* r->from: contacts that were asked for. */
static void check_next(struct http_req *r)
{
	const struct contact *all = (const void *)r->keep.data, *first = all + r->from;
	uint8_t key[1 + KEYS_CHECK_MAX * KEYS_KNOWN_LEN];
	size_t n = r->keep.len / sizeof *all, len = 1;

	if (r->from == n) {
		buf_puts(&r->reply, "]}");
		done(r);
		return;
	}
	key[0] = KEYS_Q_CHECK;
	while (r->from < n && all[r->from].shard == first->shard && len < sizeof key) {
		memcpy(key + len, all[r->from++].known, KEYS_KNOWN_LEN);
		len += KEYS_KNOWN_LEN;
	}
	rest_query(r, QUERY_KEYS, get_u64(first->known), 0, key, len, check_came);
}

static void check_own(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_is_own(r, err, res))
		return;
	buf_puts(&r->reply, "{\"changed\":[");
	check_next(r);
}

/* {"contacts": {"4f0c9a1be2d37715": "hash", ...}} */
static const char *contacts_get(struct http_req *r, json_t *all)
{
	struct buf hash = BUF_INIT;
	const char *name;
	json_t *v;

	if (!json_is_object(all) || json_object_size(all) > CHECK_MAX)
		return "contacts are at most 1000 accounts with their lists' hashes";
	json_object_foreach(all, name, v) {
		struct contact c = { 0 };
		uint64_t id;
		bool good;

		buf_clear(&hash);
		good = rest_id(name, &id) && json_is_string(v) &&
		       base64url_get(&hash, json_string_value(v), json_string_length(v)) &&
		       hash.len == SHA256_LEN;
		if (good) {
			c.shard = node_shard_of(r->env->route->node, id);
			put_u64(c.known, id);
			memcpy(c.known + 8, hash.data, KEYS_KNOWN_LEN - 8);
			buf_put(&r->keep, &c, sizeof c);
		}
		if (!good) {
			buf_release(&hash);
			return "a contact is 16 hex digits, its hash 32 bytes in base64url";
		}
	}
	buf_release(&hash);
	if (r->keep.len)
		qsort(r->keep.data, r->keep.len / sizeof(struct contact), sizeof(struct contact),
		      by_shard);
	return NULL;
}

static void post_check(struct http_req *r)
{
	json_t *o = rest_body(r);
	const char *wrong;

	if (!o)
		return;
	wrong = contacts_get(r, json_object_get(o, "contacts"));
	json_decref(o);
	if (wrong)
		rest_bad(r, wrong);
	else
		rest_own(r, check_own);
}

/* ---- keys of others ------------------------------------------------------------------------- */

/* Members `epoch`, `bundles` and, where some have no key to give, `empty`. */
static void bundles_put(struct http_req *r, const struct result *res)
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
		if (!b.of[i].len)
			continue;
		buf_puts(&r->reply, comma);
		rest_put_bytes(r, b.of[i].bytes, b.of[i].len);
		comma = ",";
	}
	buf_puts(&r->reply, "],\"empty\":[");
	for (i = 0, comma = ""; i < b.n; i++) {
		if (b.of[i].len)
			continue;
		buf_printf(&r->reply, "%s%u", comma, b.of[i].device);
		comma = ",";
	}
	buf_puts(&r->reply, "]}");
	done(r);
}

static void bundles_came(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_done(r, err, res))
		bundles_put(r, res);
}

static void lists_came(struct route_call *rc, int err, const struct result *res)
{
	struct http_req *r = rc->arg;
	const char *comma = "";
	struct cursor c;
	size_t n;

	if (!rest_done(r, err, res))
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
	ask(r, r->account, KEYS_Q_BUNDLES, SUITES, bundles_came);
}

static void lists_own(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_is_own(r, err, res))
		ask(r, r->account, KEYS_Q_LISTS, (uint32_t)r->from, lists_came);
}

static void get_keys(struct http_req *r)
{
	bool wrong = false;

	http_arg_u64(r, "from", UINT32_MAX, &r->from, &wrong);
	if (!rest_id(r->param, &r->account))
		rest_bad(r, "an account is 16 hex digits, not 0");
	else if (wrong)
		rest_bad(r, "from is the epoch of a list");
	else
		rest_own(r, lists_own);
}

static void count_taken(const struct result *res)
{
	struct prekey_bundle b;
	struct keys_bundles all;
	struct err e;
	uint32_t i;
	bool shared;

	if (keys_bundles_get(&all, res->records, res->records_len))
		return;
	for (i = 0; i < all.n; i++) {
		if (prekey_bundle_decode(&b, all.of[i].bytes, all.of[i].len, &e))
			continue;
		shared = !b.has_one && b.kem.kind == PREKEY_LAST_RESORT;
		metric_add_label(M_PREKEYS_CLAIMED, shared ? "shared" : "one_time", 1);
	}
}

static void taken(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_done(r, err, res))
		return;
	count_taken(res);
	buf_u8(&r->reply, '{');
	bundles_put(r, res);
}

static void take_own(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_is_own(r, err, res))
		rest_propose(r, CMD_KEYS, r->account, r->claims.device, &r->keep, taken);
}

/* {"devices": [1, 3], "suites": [2]}, both left out for all. */
static const char *take_form(struct keys_take *t, json_t *o)
{
	json_t *devices = json_object_get(o, "devices"), *suites = json_object_get(o, "suites"), *v;
	size_t i;

	if ((devices && !json_is_array(devices)) || json_array_size(devices) > DEVICES_MAX)
		return "devices are at most 6 numbers";
	json_array_foreach(devices, i, v) {
		json_int_t d = json_integer_value(v);

		if (d <= (i ? t->devices[i - 1] : 0) || d > UINT32_MAX)
			return "devices are numbers, ascending";
		t->devices[t->n++] = (uint32_t)d;
	}
	t->suites = suites ? 0 : SUITES;
	json_array_foreach(suites, i, v) {
		json_int_t s = json_integer_value(v);

		if (s > 0 && s < 8) /* of those to come nothing is known here */
			t->suites |= (uint8_t)(1u << s);
	}
	return t->suites ? NULL : "suites are those that the device speaks: 1, 2";
}

/* What makes two takes the same one.  Without a key the gateway's own tries are. */
static void take_token(struct http_req *r, struct keys_take *t, const char *key)
{
	uint8_t hash[SHA256_LEN], who[12];
	struct hash_part parts[] = { { who, sizeof who }, { key, key ? strlen(key) : 0 } };

	if (!key) {
		rand_fill(r->env->io->rand, t->token, KEYS_TOKEN_LEN);
		return;
	}
	put_u64(who, t->from);
	put_u32(who + 8, t->from_device);
	sha256_parts(parts, 2, hash);
	memcpy(t->token, hash, KEYS_TOKEN_LEN);
}

static void post_take(struct http_req *r)
{
	const char *key, *wrong;
	const struct conf *conf = r->env->conf;
	struct keys_take t = {
		.from = r->claims.account,
		.from_device = r->claims.device,
		.each = { (uint32_t)conf->prekeys.requester_burst,
			  (uint32_t)conf->prekeys.requester_refill_ms },
		.all = { (uint32_t)conf->prekeys.total_burst,
			 (uint32_t)conf->prekeys.total_refill_ms },
	};
	json_t *o;

	if (!rest_id(r->param, &r->account)) {
		rest_bad(r, "an account is 16 hex digits, not 0");
		return;
	}
	if (!rest_key(r, &key))
		return;
	o = rest_body(r);
	if (!o)
		return;
	wrong = take_form(&t, o);
	json_decref(o);
	if (wrong) {
		rest_bad(r, wrong);
		return;
	}
	take_token(r, &t, key);
	keys_take_put(&r->keep, &t);
	rest_own(r, take_own);
}

static const struct http_route routes[] = {
	{ "PUT", "/v1/keys", put_keys, true, HTTP_BODY_KEYS },
	{ "GET", "/v1/keys/count", get_count, true, false },
	{ "POST", "/v1/keys/check", post_check, true, HTTP_BODY_KEYS },
	{ "GET", "/v1/keys/{}", get_keys, true, false },
	{ "POST", "/v1/keys/{}/take", post_take, true, true },
	{ NULL, NULL, NULL, false, false },
};

void rest_add_keys(struct http *h)
{
	http_add_routes(h, routes, NULL, NULL);
}
