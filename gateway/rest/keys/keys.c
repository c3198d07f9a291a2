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

#include <stdlib.h>
#include <string.h>

#define CHECK_MAX 1000 /* contacts per request to /v1/keys/check */
#define SUITES (1u << PREKEY_SUITE_HYBRID)

/* ---- publishing prekeys ------------------------------------------------------------------ */

struct prekey_upload {
	const struct buf *encoded;
};

static void reply_with_counts(struct http_req *r, const struct keys_counts *k)
{
	struct json_writer *w = http_begin_json(r);

	json_put_u64(w, "onetime", k->one_time);
	json_put_u64(w, "kem", k->kem);
	json_put_u64(w, "onetime_id", k->one_time_id);
	json_put_u64(w, "kem_id", k->kem_id);
	json_put_u64(w, "last_resort", k->last_resort);
	json_begin_object(w, "signed");
	json_put_u64(w, "2", k->signed_id);
	http_reply_json(r, 200);
}

static void on_counts_loaded(void *r, const struct keys_get_counts_response *res)
{
	if (!rest_failed(r, res->status))
		reply_with_counts(r, &res->counts);
}

static void on_published(void *r, const struct keys_publish_response *res)
{
	if (!rest_failed(r, res->status))
		reply_with_counts(r, &res->counts);
}

/* Verifies the prekeys against the device's identity key in the newest list, then proposes
 * them. */
static void on_identity_loaded(void *arg, const struct keys_get_lists_response *res)
{
	struct http_req *r = arg;
	const struct buf *encoded = HTTP_STATE(r, prekey_upload)->encoded;
	const struct devlist_device *d = NULL;
	struct keys_publish_request req = { r->claims.account, r->claims.device,
					    .prekeys = buf_bytes(encoded) };
	struct prekeys k;
	struct devlist l;
	struct err e = { 0 };

	if (keys_first_list(res, &l))
		d = devlist_device(&l, r->claims.device);
	if (!d) {
		http_problem_status(r, ST_NOT_LISTED);
		return;
	}
	AZ(prekeys_decode(&k, encoded->data, encoded->len, &e));
	if (prekeys_verify(&k, d->identity, &e)) {
		http_problem(r, 422, "signature", status_title(ST_SIGNATURE), e.msg);
		return;
	}
	req.identity = bytes_of(d->identity, sizeof d->identity);
	rest_call(r, keys_publish(&req, on_published));
}

static void put_keys(struct http_req *r)
{
	static const struct rate_limit limit = { "prekeys", 20, 60000 };
	const struct buf *encoded = rest_parse_bytes(r, "keys");
	struct prekeys k;
	struct keys_get_lists_request req = { .account = r->claims.account };
	struct err e = { 0 };

	if (!encoded)
		return;
	HTTP_STATE(r, prekey_upload)->encoded = encoded;
	if (prekeys_decode(&k, encoded->data, encoded->len, &e))
		rest_bad_request(r, e.msg);
	else if (rest_limit_device(r, &limit))
		rest_call(r, keys_get_lists(&req, on_identity_loaded));
}

static void get_count(struct http_req *r)
{
	struct keys_get_counts_request req = { r->claims.account, r->claims.device };

	rest_call(r, keys_get_counts(&req, on_counts_loaded));
}

/* ---- checking for changed device lists --------------------------------------------------- */

struct list_check {
	uint32_t shard;
	uint8_t known[KEYS_KNOWN_LEN]; /* account ID, then a prefix of the client's list hash */
};

struct check_progress {
	/* The contacts that are still unchecked, sorted by shard so that queries can be batched. */
	struct list_check *next;
	size_t remaining;
	size_t batch; /* how many of them the query in flight covers */
};

static int compare_shards(const void *a, const void *b)
{
	const struct list_check *x = a, *y = b;

	return x->shard < y->shard ? -1 : x->shard > y->shard;
}

static void check_next_batch(struct http_req *r);

static void on_batch_checked(void *arg, const struct keys_check_response *res)
{
	struct http_req *r = arg;
	struct check_progress *progress = HTTP_STATE(r, check_progress);
	size_t checked;
	struct keys_changed list;

	if (rest_failed(r, res->status)) /* an error replaces the partial response */
		return;
	checked = progress->batch - min_u64(res->unchecked, progress->batch - 1);
	progress->next += checked;
	progress->remaining -= checked;
	for (struct bytes changed = res->changed; keys_changed_next(&changed, &list);) {

		json_begin_object(&r->json, NULL);
		json_put_id(&r->json, "account", list.account);
		json_put_u64(&r->json, "epoch", list.epoch);
		if (list.epoch)
			json_put_base64url(&r->json, "hash", list.hash, SHA256_LEN);
		json_end(&r->json);
	}
	check_next_batch(r);
}

/* Queries the next batch of contacts. A slot may have moved since they were sorted. */
static void check_next_batch(struct http_req *r)
{
	const struct shard_client *shards = r->env->router->shards;
	struct check_progress *progress = HTTP_STATE(r, check_progress);
	struct list_check *first = progress->next;
	uint8_t batch[KEYS_CHECK_MAX][KEYS_KNOWN_LEN];
	struct keys_check_request req;
	size_t n;

	if (!progress->remaining) {
		http_reply_json(r, 200);
		return;
	}
	first->shard = shard_client_shard_of(shards, get_u64(first->known));
	for (n = 0; n < progress->remaining && n < KEYS_CHECK_MAX; n++) {
		const uint8_t *known = first[n].known;

		if (shard_client_shard_of(shards, get_u64(known)) != first->shard)
			break;
		memcpy(batch[n], known, KEYS_KNOWN_LEN);
	}
	progress->batch = n;
	req.known = bytes_of(batch, n * KEYS_KNOWN_LEN);
	rest_call(r, keys_check(&req, on_batch_checked));
}

/* Parses an object that maps account IDs to list hashes. Returns NULL, or an error message. */
static const char *parse_contacts(struct http_req *r, json_t *all)
{
	struct check_progress *progress = HTTP_STATE(r, check_progress);
	struct buf *hash = http_buffer(r), *contacts = http_buffer(r);
	const char *name;
	json_t *v;

	if (!json_is_object(all) || json_object_size(all) > CHECK_MAX)
		return "contacts must be an object with at most 1000 accounts";
	json_object_foreach(all, name, v) {
		struct list_check c = { 0 };
		uint64_t id;

		buf_clear(hash);
		if (!rest_parse_id(name, &id) || !json_is_string(v) ||
		    !base64url_get(hash, json_string_value(v), json_string_length(v)) ||
		    hash->len != SHA256_LEN)
			return "contacts must map account IDs of 16 hex digits to 32-byte "
			       "hashes in base64url";
		c.shard = shard_client_shard_of(r->env->router->shards, id);
		put_u64(c.known, id);
		memcpy(c.known + 8, hash->data, KEYS_KNOWN_LEN - 8);
		buf_put(contacts, &c, sizeof c);
	}
	progress->next = (void *)contacts->data;
	progress->remaining = json_object_size(all);
	if (progress->remaining)
		qsort(progress->next, progress->remaining, sizeof *progress->next, compare_shards);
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
	if (error) {
		rest_bad_request(r, error);
		return;
	}
	json_begin_array(http_begin_json(r), "changed");
	check_next_batch(r);
}

/* ---- fetching the keys of other accounts ------------------------------------------------- */

/* Completes the response with `epoch`, `bundles` and `empty`, which lists the devices that have
 * no prekeys. */
static void reply_with_bundles(struct http_req *r, uint32_t list_epoch, struct bytes bundles)
{
	struct keys_bundle b;

	json_put_u64(&r->json, "epoch", list_epoch);
	/* After a restore, a device can have the number of one that the caller knows. */
	json_put_u64(&r->json, "cluster_epoch", rest_cluster_epoch(r));
	json_begin_array(&r->json, "bundles");
	for (struct bytes rest = bundles; keys_bundle_next(&rest, &b);)
		if (b.bundle.len)
			json_put_base64url(&r->json, NULL, b.bundle.data, b.bundle.len);
	json_end(&r->json);
	json_begin_array(&r->json, "empty");
	for (struct bytes rest = bundles; keys_bundle_next(&rest, &b);)
		if (!b.bundle.len)
			json_put_u64(&r->json, NULL, b.device);
	http_reply_json(r, 200);
}

struct key_fetch {
	uint64_t account;
};

static void on_bundles_loaded(void *arg, const struct keys_get_bundles_response *res)
{
	struct http_req *r = arg;

	if (!rest_failed(r, res->status))
		reply_with_bundles(r, res->list_epoch, res->bundles);
}

static void on_lists_loaded(void *arg, const struct keys_get_lists_response *res)
{
	struct http_req *r = arg;
	struct keys_get_bundles_request req = { HTTP_STATE(r, key_fetch)->account, SUITES };
	struct keys_signed_list item;

	if (rest_failed(r, res->status))
		return;
	json_begin_array(http_begin_json(r), "lists");
	for (struct bytes lists = res->lists; keys_signed_list_next(&lists, &item);)
		json_put_base64url(&r->json, NULL, item.list.data, item.list.len);
	json_end(&r->json);
	if (res->next <= res->epoch)
		json_put_u64(&r->json, "next", res->next);
	rest_call(r, keys_get_bundles(&req, on_bundles_loaded));
}

static void get_keys(struct http_req *r)
{
	struct key_fetch *fetch = HTTP_STATE(r, key_fetch);
	uint64_t from = 0;
	bool invalid = false;

	http_query_u64(r, "from", UINT32_MAX, &from, &invalid);
	if (invalid) {
		rest_bad_request(r, "from must be a device list epoch");
	} else if (rest_parse_account(r, &fetch->account)) {
		struct keys_get_lists_request req = { fetch->account, (uint32_t)from };

		rest_call(r, keys_get_lists(&req, on_lists_loaded));
	}
}

static void count_claimed(struct bytes bundles)
{
	struct prekey_bundle b;
	struct keys_bundle item;
	struct err e;
	bool shared;

	while (keys_bundle_next(&bundles, &item)) {
		if (prekey_bundle_decode(&b, item.bundle.data, item.bundle.len, &e))
			continue;
		shared = !b.has_one_time && b.kem.kind == PREKEY_LAST_RESORT;
		metric_add_label(M_PREKEYS_CLAIMED, shared ? "shared" : "one_time", 1);
	}
}

static void on_claimed(void *arg, const struct keys_claim_response *res)
{
	struct http_req *r = arg;

	if (rest_failed(r, res->status))
		return;
	count_claimed(res->bundles);
	http_begin_json(r);
	reply_with_bundles(r, res->list_epoch, res->bundles);
}

/* Parses {"devices": [1, 3], "suites": [2]}, where a missing field means all. Returns NULL, or
 * an error message. */
static const char *parse_claim(struct keys_claim_request *claim, json_t *o)
{
	json_t *devices = json_object_get(o, "devices"), *suites = json_object_get(o, "suites"), *v;
	size_t i;

	if ((devices && !json_is_array(devices)) || json_array_size(devices) > DEVICES_MAX)
		return "devices must be an array of at most 6 device IDs";
	json_array_foreach(devices, i, v) {
		json_int_t d = json_integer_value(v);

		if (d <= (i ? claim->devices[i - 1] : 0) || d > UINT32_MAX)
			return "devices must be positive integers in ascending order";
		claim->devices[claim->n_devices++] = (uint32_t)d;
	}
	claim->suites = suites ? 0 : SUITES;
	json_array_foreach(suites, i, v) {
		json_int_t s = json_integer_value(v);

		if (s > 0 && s < 8) /* ignore future suites that do not fit the mask */
			claim->suites |= (uint8_t)(1u << s);
	}
	return claim->suites ? NULL :
			       "suites must list the cipher suites that the device supports (2)";
}

/* Sets the token by which the shard recognizes a repeated claim. Without an Idempotency-Key, it
 * covers only the gateway's own retries. */
static void set_claim_token(struct http_req *r, struct keys_claim_request *claim, const char *key)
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
	struct keys_claim_request claim = {
		.from = r->claims.account,
		.from_device = r->claims.device,
		.per_requester = { (uint32_t)conf->prekeys.requester_burst,
				   (uint32_t)conf->prekeys.requester_refill_ms },
		.total = { (uint32_t)conf->prekeys.total_burst,
			   (uint32_t)conf->prekeys.total_refill_ms },
	};
	json_t *o;

	if (!rest_parse_account(r, &claim.account) || !rest_idempotency_key(r, &key))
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
	rest_call(r, keys_claim(&claim, on_claimed));
}

static const struct http_route routes[] = {
	{ "PUT", "/v1/keys", put_keys, HTTP_AUTH_DEVICE, HTTP_BODY_KEYS },
	{ "GET", "/v1/keys/count", get_count, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ "POST", "/v1/keys/check", post_check, HTTP_AUTH_DEVICE, HTTP_BODY_KEYS },
	{ "GET", "/v1/keys/{}", get_keys, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ "POST", "/v1/keys/{}/take", post_claim, HTTP_AUTH_DEVICE, HTTP_BODY_SMALL },
	{ 0 },
};

void rest_add_keys(struct http *h)
{
	http_add_routes(h, routes, NULL, NULL);
}
