/* Key transparency routes, with which clients and auditors verify that all users see the same
 * device lists. Each initial shard has a key log, which is a Merkle tree of the lists of its
 * initial slots. base/proto/keylog.h defines the log, its tree heads and its proofs.
 *
 *   GET /v1/transparency/search?account,from         The newest list, with proofs of inclusion
 *                                                    and of consistency with tree size `from`.
 *   GET /v1/transparency/monitor?account,size,from   All entries of an account.
 *   GET /v1/transparency/head?shard                  The signed tree head.
 *   GET /v1/transparency/consistency?shard,from,to   A consistency proof.
 *   GET /v1/transparency/entries?shard,from          The entries of the log.
 *
 * The last three need no token, because their responses identify no account.
 *
 * The shard's leader supplies the root and the proofs, and the gateway signs the tree head.
 * Verifying the proofs is left to the client. */
#include "base/alloc.h"
#include "base/proto/keylog.h"
#include "base/server/key_files.h"
#include "gateway/key_lookup.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "services/keys/keys.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define SIZE_ARG_MAX ((1ull << 53) - 1)

/* ---- helpers ----------------------------------------------------------------------------- */

static uint32_t log_count(const struct http_req *r)
{
	return shard_client_initial_shard_count(r->env->router->shards);
}

static bool require_log_key(struct http_req *r)
{
	const struct sign_key *log_key = r->env->log_key;

	if (!log_key)
		http_problem(r, 404, "no-log", "Key transparency is not configured on this cluster",
			     NULL);
	return log_key != NULL;
}

/* The meaning of the arguments `a` and `b` depends on `kind` (services/keys/keys.h). */
static void query_log(struct http_req *r, uint64_t shard, uint8_t kind, uint64_t a, uint64_t b,
		      router_cb *cb)
{
	struct router_call *c = rest_begin_call(r, 0, cb);

	if (!c)
		return;
	c->shard = (uint32_t)shard;
	/* A query needs an account even if it concerns the whole log. */
	c->query = (struct query){ .type = QUERY_KEYS,
				   .account = r->account ? r->account : 1,
				   .key_len = KEYS_LOG_QUERY_LEN };
	keys_log_query(c->query.key, kind, a, b);
	router_query(r->env->router, c);
}

/* Appends the signed tree head and the public key as the JSON fields "head" and "key". */
static void put_tree_head(struct http_req *r, uint32_t shard, uint64_t size, const uint8_t *root)
{
	const struct sign_key *log_key = r->env->log_key;
	struct keylog_head h = { .shard = shard, .shards = log_count(r), .size = size };
	struct buf text = BUF_INIT;
	size_t i;

	conf_cluster_id(r->env->conf, h.cluster);
	h.time_s = http_wall_ms(r) / 1000;
	memcpy(h.root, root, sizeof h.root);
	keylog_head_sign(&text, &h, log_key);
	buf_puts(&r->reply, "\"head\":\"");
	for (i = 0; i < text.len; i++) {
		if (text.data[i] == '\n')
			buf_puts(&r->reply, "\\n");
		else
			buf_u8(&r->reply, text.data[i]);
	}
	buf_puts(&r->reply, "\",\"key\":");
	rest_put_bytes(r, log_key->public, SIGN_PUBLIC_LEN);
	buf_release(&text);
}

static void finish_reply(struct http_req *r)
{
	buf_u8(&r->reply, '}');
	http_reply(r, 200, "application/json");
}

static void reply_internal_error(struct http_req *r)
{
	buf_clear(&r->reply);
	http_problem(r, 500, "internal", "Internal error", NULL);
}

/* ---- lookups by account ------------------------------------------------------------------ */

static bool parse_account_params(struct http_req *r)
{
	const char *account = http_query_param(r, "account");
	bool invalid = false;

	http_query_u64(r, "from", SIZE_ARG_MAX, &r->from, &invalid);
	if (!account || !rest_parse_id(account, &r->account))
		rest_bad_request(r, "account must be 16 hex digits and nonzero");
	else if (invalid)
		rest_bad_request(r, "from must be a non-negative integer");
	else
		return true;
	return false;
}

static void on_search_result(struct router_call *rc, int err, const struct result *res)
{
	struct http_req *r = rc->arg;
	struct keylog_proof p;
	const uint8_t *proof;
	struct cursor c;
	size_t n;

	if (!rest_call_succeeded(r, err, res))
		return;
	c = cursor_of(res->records, res->records_len);
	proof = cursor_lv(&c, res->records_len, &n);
	if (!proof || keylog_proof_get(&p, proof, n, NULL)) {
		reply_internal_error(r);
		return;
	}
	buf_u8(&r->reply, '{');
	put_tree_head(r, res->shard, p.size, p.root);
	buf_puts(&r->reply, ",\"proof\":");
	rest_put_bytes(r, proof, n);
	buf_puts(&r->reply, ",\"lists\":[");
	if (cursor_left(&c))
		rest_put_bytes(r, c.p, cursor_left(&c));
	buf_u8(&r->reply, ']');
	finish_reply(r);
}

static void on_search_authorized(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_device_is_active(r, err, res) && rest_begin_call(r, r->account, on_search_result))
		key_lookup_start(r->call, r->from);
}

static void get_search(struct http_req *r)
{
	static const struct rate_limit limit = { "transparency-search", 3000, 100 };
	uint64_t device_key[] = { r->claims.account, r->claims.device };

	if (require_log_key(r) && parse_account_params(r) &&
	    rest_limit(r, &limit, device_key, sizeof device_key))
		rest_check_device(r, on_search_authorized);
}

static void put_hashes(struct http_req *r, const uint8_t *h, unsigned n)
{
	unsigned i;

	buf_puts(&r->reply, "\"hashes\":[");
	for (i = 0; i < n; i++) {
		buf_puts(&r->reply, i ? "," : "");
		rest_put_bytes(r, h + i * SHA256_LEN, SHA256_LEN);
	}
	buf_u8(&r->reply, ']');
}

static void on_history_loaded(struct router_call *rc, int err, const struct result *res)
{
	struct http_req *r = rc->arg;
	const char *comma = "";
	struct cursor c;

	if (!rest_call_succeeded(r, err, res))
		return;
	c = cursor_of(res->records, res->records_len);
	buf_puts(&r->reply, "{\"entries\":[");
	while (cursor_left(&c)) {
		uint64_t index = cursor_u64(&c);
		const uint8_t *entry = cursor_bytes(&c, KEYLOG_ENTRY_LEN), *hashes;
		unsigned n = cursor_u8(&c);

		hashes = cursor_bytes(&c, n * SHA256_LEN);
		if (!hashes)
			break;
		buf_printf(&r->reply, "%s{\"index\":%" PRIu64 ",\"entry\":", comma, index);
		rest_put_bytes(r, entry, KEYLOG_ENTRY_LEN);
		buf_u8(&r->reply, ',');
		put_hashes(r, hashes, n);
		buf_u8(&r->reply, '}');
		comma = ",";
	}
	buf_printf(&r->reply, "],\"next\":%" PRIu64, res->next);
	finish_reply(r);
}

/* r->saved holds the requested tree size. */
static void on_monitor_authorized(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_device_is_active(r, err, res))
		query_log(r, keylog_shard(r->account, log_count(r)), KEYS_Q_LOG_HISTORY, r->from,
			  get_u64(r->saved.data), on_history_loaded);
}

static void get_monitor(struct http_req *r)
{
	static const struct rate_limit limit = { "transparency-monitor", 100, 10000 };
	uint64_t device_key[] = { r->claims.account, r->claims.device }, size = 0;
	bool invalid = false;

	if (!require_log_key(r) || !parse_account_params(r))
		return;
	http_query_u64(r, "size", SIZE_ARG_MAX, &size, &invalid);
	if (invalid) {
		rest_bad_request(r, "size must be a current or earlier size of the log");
	} else if (rest_limit(r, &limit, device_key, sizeof device_key)) {
		buf_u64(&r->saved, size);
		rest_check_device(r, on_monitor_authorized);
	}
}

/* ---- the log of a shard ------------------------------------------------------------------ */

static const struct rate_limit address_limit = { "transparency", 100, 15000 };

/* Sets *shard if the request names one. Returns false after responding with an error. */
static bool parse_shard_param(struct http_req *r, uint64_t *shard)
{
	bool invalid = false;

	if (!require_log_key(r) || !rest_limit_address(r, &address_limit))
		return false;
	http_query_u64(r, "shard", log_count(r) - 1, shard, &invalid);
	if (invalid) {
		rest_bad_request(r, "shard must be the number of an initial shard");
		return false;
	}
	return true;
}

static void on_tree_loaded(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct keylog_proof p;

	if (!rest_call_succeeded(r, err, res))
		return;
	if (keylog_consistency_get(&p, res->records, res->records_len, NULL)) {
		reply_internal_error(r);
		return;
	}
	buf_u8(&r->reply, '{');
	if (!r->wants_proof) {
		put_tree_head(r, res->shard, p.size, p.root);
		buf_printf(&r->reply, ",\"shards\":%u", log_count(r));
		finish_reply(r);
		return;
	}
	buf_printf(&r->reply, "\"from\":%" PRIu64 ",\"size\":%" PRIu64 ",\"root\":", p.from,
		   p.size);
	rest_put_bytes(r, p.root, SHA256_LEN);
	buf_u8(&r->reply, ',');
	put_hashes(r, (const uint8_t *)p.consistency, p.n_consistency);
	finish_reply(r);
}

static void get_head(struct http_req *r)
{
	uint64_t shard = 0;

	if (parse_shard_param(r, &shard))
		query_log(r, shard, KEYS_Q_LOG_CONSISTENCY, 0, 0, on_tree_loaded);
}

static void get_consistency(struct http_req *r)
{
	uint64_t shard = 0, to = 0;
	bool invalid = false;

	if (!parse_shard_param(r, &shard))
		return;
	http_query_u64(r, "from", SIZE_ARG_MAX, &r->from, &invalid);
	http_query_u64(r, "to", SIZE_ARG_MAX, &to, &invalid);
	r->wants_proof = true;
	if (invalid)
		rest_bad_request(r, "from and to must be sizes of the log");
	else
		query_log(r, shard, KEYS_Q_LOG_CONSISTENCY, r->from, to, on_tree_loaded);
}

static void on_entries_loaded(struct router_call *rc, int err, const struct result *res)
{
	struct http_req *r = rc->arg;
	struct cursor c;
	const char *comma = "";

	if (!rest_call_succeeded(r, err, res))
		return;
	c = cursor_of(res->records, res->records_len);
	buf_puts(&r->reply, "{\"entries\":[");
	while (cursor_left(&c) >= KEYLOG_ENTRY_LEN) {
		buf_puts(&r->reply, comma);
		rest_put_bytes(r, cursor_bytes(&c, KEYLOG_ENTRY_LEN), KEYLOG_ENTRY_LEN);
		comma = ",";
	}
	buf_printf(&r->reply, "],\"size\":%" PRIu64, res->n);
	finish_reply(r);
}

static void get_entries(struct http_req *r)
{
	uint64_t shard = 0;
	bool invalid = false;

	if (!parse_shard_param(r, &shard))
		return;
	http_query_u64(r, "from", SIZE_ARG_MAX, &r->from, &invalid);
	if (invalid)
		rest_bad_request(r, "from must be the index of an entry");
	else
		query_log(r, shard, KEYS_Q_LOG_ENTRIES, r->from, 0, on_entries_loaded);
}

static const struct http_route routes[] = {
	{ "GET", "/v1/transparency/search", get_search, true, false },
	{ "GET", "/v1/transparency/monitor", get_monitor, true, false },
	{ "GET", "/v1/transparency/head", get_head, false, false },
	{ "GET", "/v1/transparency/consistency", get_consistency, false, false },
	{ "GET", "/v1/transparency/entries", get_entries, false, false },
	{ NULL, NULL, NULL, false, false },
};

bool transparency_has_key(const struct conf *c)
{
	return key_file_locate(c, KEY_LOG).configured;
}

int transparency_load_key(struct sign_key *key, const struct conf *c, struct rand *rand,
			  struct err *e)
{
	uint8_t seed[SIGN_SEED_LEN];

	if (key_file_load(seed, c, KEY_LOG, rand, e))
		return e->code;
	sign_key_from_seed(key, seed);
	explicit_bzero(seed, sizeof seed);
	return 0;
}

void rest_add_transparency(struct http *h)
{
	http_add_routes(h, routes, NULL, NULL);
}
