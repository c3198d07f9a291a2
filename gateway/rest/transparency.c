/* Key transparency: what clients and auditors need to see that everybody is shown the same
 * device lists (base/proto/keylog.h has the log, its heads and the bytes of proofs).
 *
 *   GET /v1/transparency/search       ?account, from: an account's newest list, the proof
 *                                     that it is that, and that the log has grown from
 *                                     the size that the client knows
 *   GET /v1/transparency/monitor      ?account, size, from: all entries of an account
 *   GET /v1/transparency/head         ?shard
 *   GET /v1/transparency/consistency  ?shard, from, to
 *   GET /v1/transparency/entries      ?shard, from: the log itself
 *
 * The last three are open to everybody: nothing in them names an account.
 *
 * The shard's leader says size, root and proofs, this gateway puts the cluster's name
 * under them.  It believes the shard: who must not is the client. */
#include "base/alloc.h"
#include "base/proto/keylog.h"
#include "base/logf.h"
#include "services/keys/keys.h"
#include "gateway/rest/rest.h"
#include "base/crypto/secret.h"
#include "gateway/rest/routes.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define SIZE_ARG_MAX ((1ull << 53) - 1)

/* ---- what all of them do ----------------------------------------------------------------- */

static bool signs(struct http_req *r)
{
	const struct sign_key *log_key = r->state;

	if (!log_key)
		http_problem(r, 404, "no-log", "This cluster signs no key log", NULL);
	return log_key != NULL;
}

static void ask(struct http_req *r, uint64_t account, uint8_t what, uint64_t a, uint64_t b,
		route_cb *cb)
{
	uint8_t key[KEYS_LOG_QUERY_LEN];

	keys_log_query(key, what, a, b);
	rest_query(r, QUERY_KEYS, account, 0, key, sizeof key, cb);
}

/* Members "head" and "key"; a JSON text has no line ends. */
static void put_head(struct http_req *r, uint32_t shard, uint64_t size, const uint8_t *root)
{
	const struct sign_key *log_key = r->state;
	struct keylog_head h = { .shard = shard,
				 .shards = node_shards(r->env->route->node),
				 .size = size };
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

static void done(struct http_req *r)
{
	buf_u8(&r->reply, '}');
	http_reply(r, 200, "application/json");
}

static void broken(struct http_req *r)
{
	buf_clear(&r->reply);
	http_problem(r, 500, "internal", "Internal error", NULL);
}

/* ---- an account ------------------------------------------------------------------------- */

static bool account_arg(struct http_req *r)
{
	const char *account = http_arg(r, "account");
	bool wrong = false;

	http_arg_u64(r, "from", SIZE_ARG_MAX, &r->from, &wrong);
	if (!account || !rest_id(account, &r->account))
		rest_bad(r, "account is 16 hex digits, not 0");
	else if (wrong)
		rest_bad(r, "from is a number");
	else
		return true;
	return false;
}

static void searched(struct route_call *rc, int err, const struct result *res)
{
	struct http_req *r = rc->arg;
	struct keylog_proof p;
	const uint8_t *proof;
	struct cursor c;
	size_t n;

	if (!rest_done(r, err, res))
		return;
	c = cursor_of(res->records, res->records_len);
	proof = cursor_lv(&c, res->records_len, &n);
	if (!proof || keylog_proof_get(&p, proof, n, NULL)) {
		broken(r);
		return;
	}
	buf_u8(&r->reply, '{');
	put_head(r, res->shard, p.size, p.root);
	buf_puts(&r->reply, ",\"proof\":");
	rest_put_bytes(r, proof, n);
	buf_puts(&r->reply, ",\"lists\":[");
	if (cursor_left(&c))
		rest_put_bytes(r, c.p, cursor_left(&c));
	buf_u8(&r->reply, ']');
	done(r);
}

static void search_own(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_is_own(r, err, res))
		ask(r, r->account, KEYS_Q_LOG_ACCOUNT, r->from, 0, searched);
}

static void get_search(struct http_req *r)
{
	static const struct limit limit = { "transparency-search", 3000, 100 };
	uint64_t who[] = { r->claims.account, r->claims.device };

	if (signs(r) && account_arg(r) && rest_limit(r, &limit, who, sizeof who))
		rest_own(r, search_own);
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

static void history_came(struct route_call *rc, int err, const struct result *res)
{
	struct http_req *r = rc->arg;
	const char *comma = "";
	struct cursor c;

	if (!rest_done(r, err, res))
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
	done(r);
}

/* The size stands in r->keep until the device is known to be there still. */
static void monitor_own(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_is_own(r, err, res))
		ask(r, r->account, KEYS_Q_LOG_HISTORY, r->from, get_u64(r->keep.data),
		    history_came);
}

static void get_monitor(struct http_req *r)
{
	static const struct limit limit = { "transparency-monitor", 100, 10000 };
	uint64_t who[] = { r->claims.account, r->claims.device }, size = 0;
	bool wrong = false;

	if (!signs(r) || !account_arg(r))
		return;
	http_arg_u64(r, "size", SIZE_ARG_MAX, &size, &wrong);
	if (wrong) {
		rest_bad(r, "size is one that the log had");
	} else if (rest_limit(r, &limit, who, sizeof who)) {
		buf_u64(&r->keep, size);
		rest_own(r, monitor_own);
	}
}

/* ---- the log of a shard ------------------------------------------------------------------ */

static const struct limit by_address = { "transparency", 100, 15000 };

/* An id of the shard that is asked for, by which calls find it; 0: answered. */
static uint64_t shard_arg(struct http_req *r)
{
	uint64_t shard = 0, id = 1;
	bool wrong = false;

	if (!signs(r) || !rest_limit_address(r, &by_address))
		return 0;
	http_arg_u64(r, "shard", node_shards(r->env->route->node) - 1, &shard, &wrong);
	if (wrong) {
		rest_bad(r, "there is no such shard");
		return 0;
	}
	while (node_shard_of(r->env->route->node, id) != shard)
		id++;
	return id;
}

static void grown(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct keylog_proof p;

	if (!rest_done(r, err, res))
		return;
	if (keylog_growth_get(&p, res->records, res->records_len, NULL)) {
		broken(r);
		return;
	}
	buf_u8(&r->reply, '{');
	if (!r->back) { /* the head alone */
		put_head(r, res->shard, p.size, p.root);
		buf_printf(&r->reply, ",\"shards\":%u", node_shards(r->env->route->node));
		done(r);
		return;
	}
	buf_printf(&r->reply, "\"from\":%" PRIu64 ",\"size\":%" PRIu64 ",\"root\":", p.from,
		   p.size);
	rest_put_bytes(r, p.root, SHA256_LEN);
	buf_u8(&r->reply, ',');
	put_hashes(r, (const uint8_t *)p.extends, p.n_extends);
	done(r);
}

static void get_head(struct http_req *r)
{
	uint64_t id = shard_arg(r);

	if (id)
		ask(r, id, KEYS_Q_LOG_GROWTH, 0, 0, grown);
}

static void get_consistency(struct http_req *r)
{
	uint64_t id = shard_arg(r), to = 0;
	bool wrong = false;

	if (!id)
		return;
	http_arg_u64(r, "from", SIZE_ARG_MAX, &r->from, &wrong);
	http_arg_u64(r, "to", SIZE_ARG_MAX, &to, &wrong);
	r->back = true;
	if (wrong)
		rest_bad(r, "from and to are sizes of the log");
	else
		ask(r, id, KEYS_Q_LOG_GROWTH, r->from, to, grown);
}

static void entries_came(struct route_call *rc, int err, const struct result *res)
{
	struct http_req *r = rc->arg;
	struct cursor c;
	const char *comma = "";

	if (!rest_done(r, err, res))
		return;
	c = cursor_of(res->records, res->records_len);
	buf_puts(&r->reply, "{\"entries\":[");
	while (cursor_left(&c) >= KEYLOG_ENTRY_LEN) {
		buf_puts(&r->reply, comma);
		rest_put_bytes(r, cursor_bytes(&c, KEYLOG_ENTRY_LEN), KEYLOG_ENTRY_LEN);
		comma = ",";
	}
	buf_printf(&r->reply, "],\"size\":%" PRIu64, res->n);
	done(r);
}

static void get_entries(struct http_req *r)
{
	uint64_t id = shard_arg(r);
	bool wrong = false;

	if (!id)
		return;
	http_arg_u64(r, "from", SIZE_ARG_MAX, &r->from, &wrong);
	if (wrong)
		rest_bad(r, "from is the index of an entry");
	else
		ask(r, id, KEYS_Q_LOG_ENTRIES, r->from, 0, entries_came);
}

static const struct http_route routes[] = {
	{ "GET", "/v1/transparency/search", get_search, true, false },
	{ "GET", "/v1/transparency/monitor", get_monitor, true, false },
	{ "GET", "/v1/transparency/head", get_head, false, false },
	{ "GET", "/v1/transparency/consistency", get_consistency, false, false },
	{ "GET", "/v1/transparency/entries", get_entries, false, false },
	{ NULL, NULL, NULL, false, false },
};

static void free_key(void *state)
{
	sign_key_wipe(state);
	free(state);
}

int rest_add_transparency(struct http *h, const struct conf *c, struct rand *rand, struct err *e)
{
	struct sign_key *key;
	uint8_t seed[SIGN_SEED_LEN];
	char *path;
	int rv;

	if (!*c->transparency.key && c->n_peers > 1) {
		log_event(LOG_WARN, "key_log_unsigned", "why=\"no transparency.key\"");
		http_add_routes(h, routes, NULL, NULL);
		return 0;
	}
	path = *c->transparency.key ? xstrdup(c->transparency.key) :
				      xasprintf("%s/log.key", c->node.data);
	rv = secret_key(path, seed, true, rand, e);
	free(path);
	if (rv)
		return err_wrap(e, "transparency.key");
	key = xmalloc(sizeof *key);
	sign_key_from_seed(key, seed);
	explicit_bzero(seed, sizeof seed);
	http_add_routes(h, routes, key, free_key);
	return 0;
}
