/* quipu-audit keys: downloads a cluster's public key transparency log, replays it and checks the
 * result against the signed tree head. */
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
#define STATE_BYTES_MAX 1024

struct audit {
	struct http_client http;
	const char *const *gateways;
	unsigned n_gateways, gateway; /* `gateway` is the index in use */
	const char *state;	      /* path of the state file, or NULL */
	bool json;
	/* The state file's contents, or NULL: {"key": signing key, "size": ..., "root": ...}. */
	json_t *previous;
	uint8_t key[SIGN_PUBLIC_LEN]; /* the log's signing key */
	struct keylog_head head;
	struct replay replay;
};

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

/* ---- The log ----------------------------------------------------------------------------- */

static int read_tree_head(struct audit *a, const json_t *o, struct err *e)
{
	const json_t *text = json_object_get(o, "head");
	uint8_t last[SIGN_PUBLIC_LEN];
	struct note note;

	if (!decode_exact(json_object_get(o, "key"), a->key, sizeof a->key) ||
	    !json_is_string(text))
		return err_set(e, ERR_FORMAT,
			       "the response has no valid \"key\" and \"head\" fields");
	if (decode_exact(json_object_get(a->previous, "key"), last, sizeof last) &&
	    memcmp(a->key, last, sizeof last) != 0)
		return err_set(e, ERR_SIGNATURE,
			       "the log is signed by another key than at the previous audit");
	if (note_parse(&note, json_string_value(text), json_string_length(text), e))
		return err_wrap(e, "invalid tree head");
	return keylog_head_read(&a->head, &note, a->key, e);
}

static uint64_t previous_size(const struct audit *a)
{
	return (uint64_t)json_integer_value(json_object_get(a->previous, "size"));
}

/* When the replay reaches the size that the previous run saved, checks that the roots match.
 * This proves that the log has only been appended to. */
static int check_previous_root(const struct audit *a, struct err *e)
{
	tlog_hash root, saved;

	if (previous_size(a) != a->replay.size)
		return 0;
	replay_root(&a->replay, root);
	if (decode_exact(json_object_get(a->previous, "root"), saved, sizeof saved) &&
	    memcmp(root, saved, sizeof saved) == 0)
		return 0;
	return err_set(e, ERR_CORRUPT,
		       "the log was rewritten: its first %" PRIu64
		       " entries differ from the previous audit",
		       a->replay.size);
}

static int read_page(struct audit *a, struct err *e)
{
	struct replay *r = &a->replay;
	struct keylog_entry entry;
	uint64_t from = r->size;
	char path[96];
	json_t *o, *v;
	size_t i;
	int rv;

	snprintf(path, sizeof path, "/v1/transparency/entries?from=%" PRIu64, from);
	rv = get_json(a, path, &o, e);
	if (rv)
		return rv;
	json_array_foreach(json_object_get(o, "entries"), i, v) {
		if (rv || r->size == a->head.size)
			break;
		if (!decode_exact(v, &entry, sizeof entry))
			rv = err_set(e, ERR_CORRUPT, "entry %" PRIu64 " is malformed", r->size);
		else
			rv = replay_add(r, &entry, e);
		if (!rv)
			rv = check_previous_root(a, e);
	}
	json_decref(o);
	if (!rv && r->size == from)
		rv = err_set(e, ERR_CORRUPT,
			     "the server returned only %" PRIu64 " of the %" PRIu64
			     " entries in the tree head",
			     from, a->head.size);
	return rv;
}

static int verify_log(struct audit *a, struct err *e)
{
	tlog_hash root;
	json_t *o;
	int rv = get_json(a, "/v1/transparency/head", &o, e);

	if (!rv)
		rv = read_tree_head(a, o, e);
	json_decref(o);
	if (!rv && previous_size(a) > a->head.size)
		rv = err_set(e, ERR_CORRUPT,
			     "the log is shorter than it was at the previous audit");
	while (!rv && a->replay.size < a->head.size)
		rv = read_page(a, e);
	replay_root(&a->replay, root);
	if (!rv && memcmp(root, a->head.root, sizeof root) != 0)
		rv = err_set(e, ERR_CORRUPT,
			     "the signed tree head does not match the root computed from the "
			     "entries");
	return rv;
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
	json_t *o = json_pack("{s:o,s:I,s:o}", "key", encode_base64(a->key, sizeof a->key), "size",
			      (json_int_t)a->head.size, "root",
			      encode_base64(a->head.root, SHA256_LEN));
	char *json = json_dumps(o, JSON_INDENT(1) | JSON_SORT_KEYS);
	struct buf text = BUF_INIT;
	struct err e;
	int rv;

	buf_printf(&text, "%s\n", json);
	rv = state_file_write(a->state, &text, &e);
	buf_release(&text);
	free(json);
	json_decref(o);
	return rv ? tool_report(AUDIT_USAGE, "cannot save the state file: %s", e.msg) : AUDIT_OK;
}

static void print_json_result(const struct replay *r, bool valid)
{
	struct buf line = BUF_INIT;
	struct json_writer w = json_writer_open(&line);

	json_put_bool(&w, "valid", valid);
	if (valid) {
		json_put_u64(&w, "entries", r->size);
		json_put_u64(&w, "labels", r->labels);
	}
	puts(json_writer_close(&w));
	buf_release(&line);
}

static int audit_cluster(struct audit *a)
{
	struct err e = { 0 };
	int rv;

	if (state_file_exists(a->state) && load_state(a))
		return AUDIT_USAGE;
	rv = verify_log(a, &e);
	if (a->json)
		print_json_result(&a->replay, !rv);
	/* After a failure, keep the last verified tree head for the next comparison. */
	if (rv)
		return tool_report(rv == ERR_UNAVAILABLE || rv == ERR_INVALID ? AUDIT_UNAVAILABLE :
										AUDIT_FAILED,
				   "key log: %s", e.msg);
	if (a->state && save_state(a))
		return AUDIT_USAGE;
	if (!a->json)
		printf("verified %" PRIu64 " entries of %" PRIu64 " labels\n", a->replay.size,
		       a->replay.labels);
	return AUDIT_OK;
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
	replay_release(&a.replay);
	return rv;
}
