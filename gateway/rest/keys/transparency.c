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
#include "base/proto/keylog.h"
#include "base/server/key_files.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "gateway/routing/key_lookup.h"
#include "services/keys/keys.h"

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
		http_problem(r, 404, "no-key-log",
			     "Key transparency is not configured on this cluster", NULL);
	return log_key != NULL;
}

/* Appends the signed tree head and the public key as the JSON fields "head" and "key". */
static void put_tree_head(struct http_req *r, uint32_t shard, uint64_t size, const uint8_t *root)
{
	const struct sign_key *log_key = r->env->log_key;
	struct keylog_head h = { .shard = shard, .shards = log_count(r), .size = size };
	struct buf text = BUF_INIT;

	conf_cluster_id(r->env->conf, h.cluster);
	h.time_s = http_wall_ms(r) / 1000;
	memcpy(h.root, root, sizeof h.root);
	keylog_head_sign(&text, &h, log_key);
	json_put_text(&r->json, "head", text.data, text.len);
	json_put_base64url(&r->json, "key", log_key->public, SIGN_PUBLIC_LEN);
	buf_release(&text);
}

/* ---- lookups by account ------------------------------------------------------------------ */

static bool parse_account_params(struct http_req *r, uint64_t *account, uint64_t *from)
{
	const char *text = http_query_param(r, "account");
	bool invalid = false;

	http_query_u64(r, "from", SIZE_ARG_MAX, from, &invalid);
	if (!text || !rest_parse_id(text, account))
		rest_bad_request(r, "account must be 16 hex digits and nonzero");
	else if (invalid)
		rest_bad_request(r, "from must be a non-negative integer");
	else
		return true;
	return false;
}

static void on_search_result(void *arg, const struct keys_log_prove_response *res)
{
	struct http_req *r = arg;
	struct keylog_proof p;

	if (rest_failed(r, res->status))
		return;
	if (keylog_proof_get(&p, res->proof.data, res->proof.len, NULL)) {
		http_problem_call(r, ERR_FORMAT);
		return;
	}
	http_begin_json(r);
	put_tree_head(r, res->shard, p.size, p.root);
	json_put_base64url(&r->json, "proof", res->proof.data, res->proof.len);
	json_begin_array(&r->json, "lists");
	if (res->list.len)
		json_put_base64url(&r->json, NULL, res->list.data, res->list.len);
	http_reply_json(r, 200);
}

static void get_search(struct http_req *r)
{
	static const struct rate_limit limit = { "transparency-search", 3000, 100 };
	uint64_t account, from = 0;

	if (require_log_key(r) && parse_account_params(r, &account, &from) &&
	    rest_limit_device(r, &limit) && rest_begin_call(r, account, rest_complete))
		key_lookup_start(r->call, &(struct keys_log_prove_request){ account, from },
				 on_search_result);
}

static void put_hashes(struct http_req *r, const uint8_t *h, unsigned n)
{
	json_begin_array(&r->json, "hashes");
	for (unsigned i = 0; i < n; i++)
		json_put_base64url(&r->json, NULL, h + i * SHA256_LEN, SHA256_LEN);
	json_end(&r->json);
}

static void on_history_loaded(void *arg, const struct keys_log_history_response *res)
{
	struct http_req *r = arg;
	struct keys_proved_entry item;

	if (rest_failed(r, res->status))
		return;
	json_put_u64(http_begin_json(r), "next", res->next);
	json_begin_array(&r->json, "entries");
	for (struct bytes entries = res->entries; keys_proved_entry_next(&entries, &item);) {
		json_begin_object(&r->json, NULL);
		json_put_u64(&r->json, "index", item.index);
		json_put_base64url(&r->json, "entry", item.entry, KEYLOG_ENTRY_LEN);
		put_hashes(r, item.proof.data, (unsigned)(item.proof.len / SHA256_LEN));
		json_end(&r->json);
	}
	http_reply_json(r, 200);
}

static void get_monitor(struct http_req *r)
{
	static const struct rate_limit limit = { "transparency-monitor", 100, 10000 };
	uint64_t account, from = 0, size = 0;
	bool invalid = false;

	if (!require_log_key(r) || !parse_account_params(r, &account, &from))
		return;
	http_query_u64(r, "size", SIZE_ARG_MAX, &size, &invalid);
	if (invalid) {
		rest_bad_request(r, "size must be a current or earlier size of the log");
	} else if (rest_limit_device(r, &limit)) {
		struct keys_log_history_request req = { account, .size = size, .from = from };

		rest_call_shard(r, keylog_shard(account, log_count(r)),
				keys_log_history(&req, on_history_loaded));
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

struct tree_request {
	bool wants_proof; /* of consistency, instead of the signed head */
};

static void on_tree_loaded(void *arg, const struct keys_log_consistency_response *res)
{
	struct http_req *r = arg;
	struct keylog_proof p;

	if (rest_failed(r, res->status))
		return;
	if (keylog_consistency_get(&p, res->proof.data, res->proof.len, NULL)) {
		http_problem_call(r, ERR_FORMAT);
		return;
	}
	http_begin_json(r);
	if (!HTTP_STATE(r, tree_request)->wants_proof) {
		put_tree_head(r, res->shard, p.size, p.root);
		json_put_u64(&r->json, "shards", log_count(r));
		http_reply_json(r, 200);
		return;
	}
	json_put_u64(&r->json, "from", p.from);
	json_put_u64(&r->json, "size", p.size);
	json_put_base64url(&r->json, "root", p.root, SHA256_LEN);
	put_hashes(r, (const uint8_t *)p.consistency, p.n_consistency);
	http_reply_json(r, 200);
}

static void get_head(struct http_req *r)
{
	struct keys_log_consistency_request req = { 0 };
	uint64_t shard = 0;

	if (parse_shard_param(r, &shard))
		rest_call_shard(r, (uint32_t)shard, keys_log_consistency(&req, on_tree_loaded));
}

static void get_consistency(struct http_req *r)
{
	struct keys_log_consistency_request req = { 0 };
	uint64_t shard = 0;
	bool invalid = false;

	if (!parse_shard_param(r, &shard))
		return;
	http_query_u64(r, "from", SIZE_ARG_MAX, &req.from, &invalid);
	http_query_u64(r, "to", SIZE_ARG_MAX, &req.to, &invalid);
	HTTP_STATE(r, tree_request)->wants_proof = true;
	if (invalid)
		rest_bad_request(r, "from and to must be sizes of the log");
	else
		rest_call_shard(r, (uint32_t)shard, keys_log_consistency(&req, on_tree_loaded));
}

static void on_entries_loaded(void *arg, const struct keys_log_entries_response *res)
{
	struct http_req *r = arg;

	if (rest_failed(r, res->status))
		return;
	json_put_u64(http_begin_json(r), "size", res->size);
	json_begin_array(&r->json, "entries");
	for (size_t at = 0; at < res->entries.len; at += KEYLOG_ENTRY_LEN)
		json_put_base64url(&r->json, NULL, res->entries.data + at, KEYLOG_ENTRY_LEN);
	http_reply_json(r, 200);
}

static void get_entries(struct http_req *r)
{
	struct keys_log_entries_request req = { 0 };
	uint64_t shard = 0;
	bool invalid = false;

	if (!parse_shard_param(r, &shard))
		return;
	http_query_u64(r, "from", SIZE_ARG_MAX, &req.from, &invalid);
	if (invalid)
		rest_bad_request(r, "from must be the index of an entry");
	else
		rest_call_shard(r, (uint32_t)shard, keys_log_entries(&req, on_entries_loaded));
}

static const struct http_route routes[] = {
	{ "GET", "/v1/transparency/search", get_search, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ "GET", "/v1/transparency/monitor", get_monitor, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ "GET", "/v1/transparency/head", get_head, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ "GET", "/v1/transparency/consistency", get_consistency, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ "GET", "/v1/transparency/entries", get_entries, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ 0 },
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
