/* quipu-audit keys: downloads a cluster's public key transparency logs, replays them and checks the
 * result against the signed tree heads. */
#include "base/codec/base64.h"
#include "base/codec/json_writer.h"
#include "client/delivery/upgrade.h"
#include "tools/lib/http_client.h"
#include "tools/quipu-audit/reader/keylog_replay.h"
#include "tools/quipu-audit/reader/state_file.h"
#include "tools/quipu-audit/tool.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define REQUEST_MAX_MS 10000
#define RATE_PAUSE_S 15 /* wait before retrying a rate-limited request */
#define RATE_RETRIES_MAX 40
#define STATE_BYTES_MAX (MSGLOG_SHARDS_MAX * 200)

struct audit {
	struct http_client http;
	const char *const *gateways;
	unsigned n_gateways, gateway; /* `gateway` is the index in use */
	const char *state;	      /* path of the state file, or NULL */
	bool json;
	/* The state file's old and new contents: {"key": signing key, SHARD: [size, root],
	 * ...}. */
	json_t *previous, *current;
	uint8_t key[SIGN_PUBLIC_LEN]; /* the logs' signing key, if `has_key` */
	bool has_key;
	uint32_t shards;  /* number of logs, one per shard; 0 until the first tree head arrives */
	uint64_t entries; /* entries verified so far */
};

/* `r` is NULL if the shard's log is invalid. */
static void print_json_result(uint32_t shard, const struct replay *r)
{
	struct buf line = BUF_INIT;
	struct json_writer w = json_writer_open(&line);

	json_put_u64(&w, "shard", shard);
	json_put_bool(&w, "valid", r);
	if (r) {
		json_put_u64(&w, "entries", r->size);
		json_put_u64(&w, "accounts", r->accounts);
	}
	puts(json_writer_close(&w));
	buf_release(&line);
}

static int report_failure(const struct audit *a, uint32_t shard, int status, const char *error)
{
	if (a->json)
		print_json_result(shard, NULL);
	return tool_report(status, "shard %u: %s", shard, error);
}

/* Tries the next gateway if one does not respond. *o is NULL unless the response is JSON. */
static int get_json(struct audit *a, const char *path, json_t **o, struct err *e)
{
	struct http_client_request r = { .path = path };
	unsigned failures = 0, retries = 0;
	struct buf body = BUF_INIT;
	int rv;

	for (;;) {
		r.server = a->gateways[a->gateway];
		rv = http_client_call(&a->http, &r, &body, e);
		if (!a->http.status && ++failures < a->n_gateways)
			a->gateway = (a->gateway + 1) % a->n_gateways;
		else if (a->http.status == 429 && retries++ < RATE_RETRIES_MAX)
			sleep(RATE_PAUSE_S);
		else
			break;
	}
	*o = rv ? NULL : json_loadb((char *)body.data, body.len, JSON_REJECT_DUPLICATES, NULL);
	buf_release(&body);
	return rv ? ERR_UNAVAILABLE : 0;
}

static bool decode_exact(const json_t *v, void *out, size_t n)
{
	struct buf b = BUF_INIT;
	bool ok = json_is_string(v) &&
		  base64url_get(&b, json_string_value(v), json_string_length(v)) && b.len == n;

	if (ok)
		memcpy(out, b.data, n);
	buf_release(&b);
	return ok;
}

static json_t *encode_base64(const void *p, size_t n)
{
	struct buf b = BUF_INIT;
	json_t *v;

	base64url_put(&b, p, n);
	v = json_stringn((const char *)b.data, b.len);
	buf_release(&b);
	return v;
}

/* ---- Tree heads -------------------------------------------------------------------------- */

/* Pins the signing key on first use. It must be the same for all shards, and for all runs that
 * share a state file. */
static int check_signing_key(struct audit *a, const json_t *o, struct err *e)
{
	uint8_t key[SIGN_PUBLIC_LEN], last[SIGN_PUBLIC_LEN];

	if (!decode_exact(json_object_get(o, "key"), key, sizeof key))
		return err_set(e, ERR_FORMAT, "the tree head response has no valid \"key\" field");
	if (!a->has_key && decode_exact(json_object_get(a->previous, "key"), last, sizeof last))
		memcpy(a->key, last, sizeof last);
	else if (!a->has_key)
		memcpy(a->key, key, sizeof key);
	a->has_key = true;
	json_object_set_new(a->current, "key", encode_base64(a->key, sizeof a->key));
	return memcmp(a->key, key, sizeof key) ?
		       err_set(e, ERR_SIGNATURE,
			       "the log is signed by another key than the other shards or the "
			       "previous audit") :
		       0;
}

static int fetch_tree_head(struct audit *a, uint32_t shard, struct keylog_head *h, struct err *e)
{
	const json_t *text;
	char path[64];
	json_t *o;
	int rv;

	snprintf(path, sizeof path, "/v1/transparency/head?shard=%u", shard);
	rv = get_json(a, path, &o, e);
	if (rv)
		return rv;
	text = json_object_get(o, "head");
	rv = check_signing_key(a, o, e);
	if (!rv && !json_is_string(text))
		rv = err_set(e, ERR_FORMAT, "the tree head response has no \"head\" field");
	if (!rv)
		rv = keylog_head_verify(h, json_string_value(text), json_string_length(text),
					a->key, e);
	if (!rv && (h->shard != shard || (a->shards && h->shards != a->shards)))
		rv = err_set(e, ERR_SIGNATURE,
			     "the tree head has the wrong shard number or shard count");
	/* The state file has the key and one entry per log. */
	if (!rv && h->shards + 1 < json_object_size(a->previous))
		rv = err_set(e, ERR_CORRUPT,
			     "the cluster has fewer logs than at the previous audit");
	if (!rv)
		a->shards = h->shards;
	json_decref(o);
	return rv;
}

/* ---- Entries ----------------------------------------------------------------------------- */

/* When the replay reaches the size that the previous run saved, checks that the roots match.
 * This proves that the log has only been appended to. */
static int check_previous_root(const struct replay *r, const json_t *last, struct err *e)
{
	tlog_hash root, saved;

	if (!last || (uint64_t)json_integer_value(json_array_get(last, 0)) != r->size)
		return 0;
	replay_root(r, root);
	if (decode_exact(json_array_get(last, 1), saved, sizeof saved) &&
	    memcmp(root, saved, sizeof saved) == 0)
		return 0;
	return err_set(e, ERR_CORRUPT,
		       "the log was rewritten: its first %" PRIu64
		       " entries differ from the previous audit",
		       r->size);
}

static int read_page(struct audit *a, const struct keylog_head *h, struct replay *r,
		     const json_t *last, struct err *e)
{
	uint8_t entry[KEYLOG_ENTRY_LEN];
	uint64_t from = r->size;
	char path[96];
	json_t *o, *v;
	size_t i;
	int rv;

	snprintf(path, sizeof path, "/v1/transparency/entries?shard=%u&from=%" PRIu64, h->shard,
		 from);
	rv = get_json(a, path, &o, e);
	if (rv)
		return rv;
	json_array_foreach(json_object_get(o, "entries"), i, v) {
		if (rv || r->size == h->size)
			break;
		if (!decode_exact(v, entry, sizeof entry))
			rv = err_set(e, ERR_CORRUPT, "entry %" PRIu64 " is malformed", r->size);
		else
			rv = replay_add(r, entry, e);
		if (!rv)
			rv = check_previous_root(r, last, e);
	}
	json_decref(o);
	if (!rv && r->size == from)
		rv = err_set(e, ERR_CORRUPT,
			     "the server returned only %" PRIu64 " of the %" PRIu64
			     " entries in the tree head",
			     from, h->size);
	return rv;
}

static void record_success(struct audit *a, const struct keylog_head *h, const struct replay *r)
{
	char name[16];

	a->entries += r->size;
	snprintf(name, sizeof name, "%u", h->shard);
	json_object_set_new(
		a->current, name,
		json_pack("[I,o]", (json_int_t)h->size, encode_base64(h->root, sizeof h->root)));
	if (a->json)
		print_json_result(h->shard, r);
}

static int audit_shard(struct audit *a, uint32_t shard)
{
	struct keylog_head h;
	struct replay r;
	struct err e = { 0 };
	tlog_hash root;
	char name[16];
	const json_t *last;
	int rv = fetch_tree_head(a, shard, &h, &e);

	replay_init(&r);
	snprintf(name, sizeof name, "%u", shard);
	last = json_object_get(a->previous, name);
	if (!rv && (uint64_t)json_integer_value(json_array_get(last, 0)) > h.size)
		rv = err_set(&e, ERR_CORRUPT,
			     "the log is shorter than it was at the previous audit");
	while (!rv && r.size < h.size)
		rv = read_page(a, &h, &r, last, &e);
	replay_root(&r, root);
	if (!rv && memcmp(root, h.root, sizeof root))
		rv = err_set(&e, ERR_CORRUPT,
			     "the signed tree head does not match the root computed from the "
			     "entries");
	if (!rv)
		record_success(a, &h, &r);
	replay_release(&r);
	if (!rv)
		return AUDIT_OK;
	return report_failure(a, shard,
			      rv == ERR_UNAVAILABLE || rv == ERR_INVALID ? AUDIT_UNAVAILABLE :
									   AUDIT_FAILED,
			      e.msg);
}

/* ---- State file -------------------------------------------------------------------------- */

static int load_state(struct audit *a)
{
	struct buf text = BUF_INIT;
	struct err e;
	int rv = state_file_read(a->state, STATE_BYTES_MAX, &text, &e);

	if (!rv) {
		a->previous = json_loadb((char *)text.data, text.len, JSON_REJECT_DUPLICATES, NULL);
		if (!json_is_string(json_object_get(a->previous, "key")))
			rv = err_set(&e, ERR_FORMAT, "`quipu-audit keys` did not write it");
	}
	buf_release(&text);
	return rv ? tool_report(AUDIT_USAGE, "cannot load the state file %s: %s", a->state, e.msg) :
		    AUDIT_OK;
}

static int save_state(const struct audit *a)
{
	char *json = json_dumps(a->current, JSON_INDENT(1) | JSON_SORT_KEYS);
	struct buf text = BUF_INIT;
	struct err e;
	int rv;

	buf_printf(&text, "%s\n", json);
	rv = state_file_write(a->state, &text, &e);
	buf_release(&text);
	free(json);
	return rv ? tool_report(AUDIT_USAGE, "cannot save the state file: %s", e.msg) : AUDIT_OK;
}

static int audit_cluster(struct audit *a)
{
	int rv = AUDIT_OK, status;
	uint32_t i = 0;

	if (state_file_exists(a->state) && load_state(a))
		return AUDIT_USAGE;
	a->current = json_object();
	do {
		status = audit_shard(a, i);
		rv = rv == AUDIT_FAILED || status == AUDIT_OK ? rv : status;
	} while (++i < a->shards);
	/* After a failure, keep the last verified tree heads for the next comparison. */
	if (rv == AUDIT_OK && a->state)
		rv = save_state(a);
	if (rv == AUDIT_OK && !a->json)
		printf("verified %" PRIu64 " entries in %u logs\n", a->entries, a->shards);
	return rv;
}

int cmd_keys(struct tool *t)
{
	struct audit a = {
		.gateways = (const char *const *)t->argv,
		.n_gateways = (unsigned)t->argc,
		.state = t->state_path,
		.json = t->json,
	};
	struct err e;
	int rv;

	if (gateway_urls_check(a.gateways, a.n_gateways, &e))
		return tool_report(AUDIT_USAGE, "cannot use gateway %s", e.msg);
	http_client_open(&a.http);
	a.http.ca = t->live.ca;
	a.http.total_ms = REQUEST_MAX_MS;
	rv = audit_cluster(&a);
	http_client_close(&a.http);
	json_decref(a.previous);
	json_decref(a.current);
	return rv;
}
