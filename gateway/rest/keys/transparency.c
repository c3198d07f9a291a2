/* Routes of the key transparency log, with which clients and auditors verify that all users see the
 * same device lists and phone numbers. base/proto/keylog.h defines the log and its tree heads, and
 * keylog_proof.h the proofs.
 *
 *   GET /v1/transparency/search?label,...      A label's latest value or history, with its proof.
 *   GET /v1/transparency/head                  The signed tree head.
 *   GET /v1/transparency/consistency?from,to   A consistency proof.
 *   GET /v1/transparency/entries?from          The entries of the log.
 *
 * The last three need no token, because their responses identify no account.
 *
 * The leader of shard 0 supplies the root and the proofs, and the gateway signs the tree head. If
 * witnesses are configured, that is the latest tree that they have cosigned. */
#include "base/minmax.h"
#include "base/server/key_files.h"
#include "gateway/auth/verification_token.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "gateway/routing/key_lookup.h"
#include "services/witness/witness.h"

#include <string.h>

static const struct rate_limit address_limit = { "transparency", 100, 15000 };

/* ---- tree heads -------------------------------------------------------------------------- */

static bool has_witnesses(const struct http_req *r)
{
	return r->env->witnesses->n > 0;
}

static void put_witnesses(struct http_req *r)
{
	struct buf *key = http_buffer(r);

	json_put_u64(&r->json, "quorum", max_u64(r->env->conf->witness.quorum, 1));
	json_begin_array(&r->json, "witnesses");
	for (unsigned i = 0; i < r->env->witnesses->n; i++) {
		buf_clear(key);
		note_key_put(key, &r->env->witnesses->witness[i].key);
		json_put_text(&r->json, NULL, key->data, key->len);
	}
	json_end(&r->json);
}

/* Writes the signed tree head, and the parameters that a client pins with its first one. */
static void put_tree_head(struct http_req *r, const struct keys_tree *tree, uint64_t nonce)
{
	struct keylog_head h = { .epoch = tree->epoch,
				 .size = tree->size,
				 .time_s = http_wall_ms(r) / 1000 };
	struct buf *text = http_buffer(r);
	uint8_t signature[SIGN_LEN];
	struct note witnessed;

	conf_cluster_id(r->env->conf, h.cluster);
	memcpy(h.root, tree->root, sizeof h.root);
	keylog_head_sign(text, &h, NOTE_COSIGNATURE, r->env->log_key);
	if (has_witnesses(r) &&
	    !note_parse(&witnessed, tree->checkpoint.data, tree->checkpoint.len, NULL)) {
		buf_put(text, witnessed.signatures.p, cursor_left(&witnessed.signatures));
		put_witnesses(r);
	}
	if (nonce) {
		keylog_sign_nonce(signature, &h, nonce, r->env->log_key);
		json_put_base64url(&r->json, "signature", signature, sizeof signature);
	}
	json_put_text(&r->json, "head", text->data, text->len);
	json_put_base64url(&r->json, "key", r->env->log_key->public, SIGN_PUBLIC_LEN);
	json_put_u64(&r->json, "shards", shard_client_initial_shard_count(r->env->router->shards));
}

/* Like rest_failed(), for a query of the cosigned tree. */
static bool tree_failed(struct http_req *r, int status)
{
	if (status != ST_WRONG_STATE)
		return rest_failed(r, status);
	r->retry_s = 1;
	http_problem(r, 503, "not-cosigned", "The witnesses have not cosigned the key log", NULL);
	return true;
}

static void on_tree_loaded(void *arg, const struct keys_log_get_tree_response *res)
{
	struct http_req *r = arg;

	if (tree_failed(r, res->status))
		return;
	http_begin_json(r);
	put_tree_head(r, &res->tree, 0);
	http_reply_json(r, 200);
}

static void get_head(struct http_req *r)
{
	struct keys_log_get_tree_request req = { has_witnesses(r) };

	if (rest_require_keys(r) && rest_limit_address(r, &address_limit))
		rest_call_shard(r, KEYLOG_SHARD, keys_log_get_tree(&req, on_tree_loaded));
}

/* ---- lookups ----------------------------------------------------------------------------- */

struct search {
	struct keys_log_prove_request request;
	uint64_t nonce;
};

static void on_search_result(void *arg, const struct keys_log_prove_response *res)
{
	struct http_req *r = arg;
	struct keys_signed_list item;

	if (tree_failed(r, res->status))
		return;
	http_begin_json(r);
	if (!res->reused)
		put_tree_head(r, &res->tree, HTTP_STATE(r, search)->nonce);
	if (res->lost_since_ms)
		json_put_u64(&r->json, "lost_since", res->lost_since_ms);
	json_put_base64url(&r->json, "proof", res->proof.data, res->proof.len);
	json_begin_array(&r->json, "lists");
	for (struct bytes lists = res->lists; keys_signed_list_next(&lists, &item);)
		json_put_base64url(&r->json, NULL, item.list.data, item.list.len);
	http_reply_json(r, 200);
}

static bool parse_search(struct http_req *r, struct keys_log_prove_request *req)
{
	const char *text = http_query_param(r, "label");
	uint64_t versions = 0, first = 0, reuse = 0, epoch = 0;
	struct keylog_label label;
	bool invalid = false;

	if (!text || !keylog_label_parse(&label, text)) {
		rest_bad_request(r, "label must be account:ID, number:TAG or oprf-key");
		return false;
	}
	keylog_label_text(&label, req->label);
	http_query_u64(r, "from", KEYLOG_SIZE_MAX, &req->from, &invalid);
	http_query_u64(r, "peer", KEYLOG_SIZE_MAX, &req->peer, &invalid);
	http_query_u64(r, "since", KEYLOG_SIZE_MAX, &req->since, &invalid);
	http_query_u64(r, "checked", KEYLOG_SIZE_MAX, &req->checked, &invalid);
	http_query_u64(r, "versions", UINT32_MAX, &versions, &invalid);
	http_query_u64(r, "first", UINT32_MAX, &first, &invalid);
	http_query_u64(r, "epoch", UINT32_MAX, &epoch, &invalid);
	http_query_u64(r, "reuse", 1, &reuse, &invalid);
	http_query_u64(r, "nonce", KEYLOG_SIZE_MAX, &HTTP_STATE(r, search)->nonce, &invalid);
	req->versions = (uint32_t)versions;
	req->first = (uint32_t)first;
	req->epoch = (uint32_t)epoch;
	req->reuse = reuse;
	req->witnessed = has_witnesses(r);
	if (invalid)
		rest_bad_request(r, "from, peer, since, checked and nonce must be below 2^53, "
				    "versions, first and epoch below 2^32, and reuse 0 or 1");
	return !invalid;
}

/* Clients keep checking the labels of phone numbers after registration has been disabled. */
static void get_search(struct http_req *r)
{
	static const struct rate_limit limit = { "transparency-search", 3000, 100 };
	struct keys_log_prove_request *req = &HTTP_STATE(r, search)->request;
	const struct registration *reg = r->context;

	if (rest_require_keys(r) && parse_search(r, req) && rest_limit_device(r, &limit) &&
	    rest_begin_call(r, 0, rest_complete))
		key_lookup_start(r->call, req, reg->key ? verification_oprf_public(reg->key) : NULL,
				 on_search_result);
}

/* ---- the whole log ----------------------------------------------------------------------- */

static void put_array(struct http_req *r, const char *name, struct bytes items, size_t item_len)
{
	json_begin_array(&r->json, name);
	for (size_t at = 0; at < items.len; at += item_len)
		json_put_base64url(&r->json, NULL, items.data + at, item_len);
}

static void on_consistency_loaded(void *arg, const struct keys_log_prove_consistency_response *res)
{
	struct http_req *r = arg;

	if (rest_failed(r, res->status))
		return;
	http_begin_json(r);
	put_array(r, "hashes", res->proof, SHA256_LEN);
	http_reply_json(r, 200);
}

static void get_consistency(struct http_req *r)
{
	struct keys_log_prove_consistency_request req = { 0 };
	bool invalid = false;

	http_query_u64(r, "from", KEYLOG_SIZE_MAX, &req.from, &invalid);
	http_query_u64(r, "to", KEYLOG_SIZE_MAX, &req.to, &invalid);
	if (invalid)
		rest_bad_request(r, "from and to must be sizes of the log");
	else if (rest_limit_address(r, &address_limit))
		rest_call_shard(r, KEYLOG_SHARD,
				keys_log_prove_consistency(&req, on_consistency_loaded));
}

static void on_entries_loaded(void *arg, const struct keys_log_entries_response *res)
{
	struct http_req *r = arg;

	if (rest_failed(r, res->status))
		return;
	json_put_u64(http_begin_json(r), "size", res->size);
	put_array(r, "entries", res->entries, KEYLOG_ENTRY_LEN);
	http_reply_json(r, 200);
}

static void get_entries(struct http_req *r)
{
	struct keys_log_entries_request req = { 0 };
	bool invalid = false;

	http_query_u64(r, "from", KEYLOG_SIZE_MAX, &req.from, &invalid);
	if (invalid)
		rest_bad_request(r, "from must be the index of an entry");
	else if (rest_limit_address(r, &address_limit))
		rest_call_shard(r, KEYLOG_SHARD, keys_log_entries(&req, on_entries_loaded));
}

static const struct http_route routes[] = {
	{ "GET", "/v1/transparency/search", get_search, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ "GET", "/v1/transparency/head", get_head, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ "GET", "/v1/transparency/consistency", get_consistency, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ "GET", "/v1/transparency/entries", get_entries, HTTP_AUTH_NONE, HTTP_BODY_NONE },
	{ 0 },
};

int transparency_load_key(struct sign_key *key, const struct conf *c, struct rand *rand,
			  struct err *e)
{
	uint8_t seed[SIGN_SEED_LEN];

	if (!key_file_locate(c, KEY_LOG).configured)
		return err_set(
			e, ERR_CONFIG,
			"cannot sign the key transparency log: in a cluster, transparency.key "
			"or node.keys must provide a key that is identical on all nodes");
	if (key_file_load(seed, c, KEY_LOG, rand, e))
		return e->code;
	sign_key_from_seed(key, seed);
	explicit_bzero(seed, sizeof seed);
	return 0;
}

void rest_add_transparency(struct http *h, struct registration *registration)
{
	http_add_routes(h, routes, registration, NULL);
}
