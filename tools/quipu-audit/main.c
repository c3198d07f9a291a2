/* quipu-audit: reads the key logs of a cluster as anybody may, and makes them again. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/os/stdfd.h"
#include "client/engine/upgrade.h"
#include "tools/lib/cli.h"
#include "tools/lib/keylog_replay.h"
#include "tools/lib/rest_sync.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { GOOD = 0, BAD = 1, USAGE = 2, NO_ANSWER = 3 };
#define RATE_PAUSE_S 15

struct audit {
	struct once once;
	const char *state;
	bool json;
	json_t *seen, *now; /* "key": text, shard: [size, root] */
	uint8_t key[SIGN_PUBLIC_LEN];
	bool has_key;
	uint32_t shards;
	uint64_t entries;
};

static int complain(const struct audit *a, uint32_t shard, int status, const char *why)
{
	fprintf(stderr, "quipu-audit: shard %u: %s\n", shard, why);
	if (a->json)
		printf("{\"shard\":%u,\"good\":false}\n", shard);
	return status;
}

static int call(const struct audit *a, const char *path, json_t **o, struct err *e)
{
	struct request r = { .method = "GET", .path = path };
	unsigned status;
	int rv;

	while ((rv = once_call(&a->once, &r, &status, o, e)) && status == 429)
		sleep(RATE_PAUSE_S);
	return rv;
}

static bool fixed(const json_t *v, void *out, size_t n)
{
	struct buf b = BUF_INIT;
	bool good = json_is_string(v) &&
		    base64url_get(&b, json_string_value(v), json_string_length(v)) && b.len == n;

	if (good)
		memcpy(out, b.data, n);
	buf_release(&b);
	return good;
}

static json_t *text_of(const void *p, size_t n)
{
	struct buf b = BUF_INIT;
	json_t *v;

	base64url_put(&b, p, n);
	v = json_stringn((const char *)b.data, b.len);
	buf_release(&b);
	return v;
}

/* ---- heads -------------------------------------------------------------------------------- */

/* One key for all shards, and for all runs that share a state file. */
static int key_is(struct audit *a, const json_t *o, struct err *e)
{
	uint8_t key[SIGN_PUBLIC_LEN], last[SIGN_PUBLIC_LEN];

	if (!fixed(json_object_get(o, "key"), key, sizeof key))
		return err_set(e, ERR_FORMAT, "a head without its key");
	if (!a->has_key && fixed(json_object_get(a->seen, "key"), last, sizeof last))
		memcpy(a->key, last, sizeof last);
	else if (!a->has_key)
		memcpy(a->key, key, sizeof key);
	a->has_key = true;
	json_object_set_new(a->now, "key", text_of(a->key, sizeof a->key));
	return memcmp(a->key, key, sizeof key) ?
		       err_set(e, ERR_SIGNATURE, "the log is signed by another key") :
		       0;
}

static int head_of(struct audit *a, uint32_t shard, struct keylog_head *h, struct err *e)
{
	const json_t *text;
	char path[64];
	json_t *o;
	int rv;

	snprintf(path, sizeof path, "/v1/transparency/head?shard=%u", shard);
	rv = call(a, path, &o, e);
	if (rv)
		return rv;
	text = json_object_get(o, "head");
	rv = key_is(a, o, e);
	if (!rv && !json_is_string(text))
		rv = err_set(e, ERR_FORMAT, "no head");
	if (!rv)
		rv = keylog_head_open(h, json_string_value(text), json_string_length(text), a->key,
				      e);
	if (!rv && (h->shard != shard || (a->shards && h->shards != a->shards)))
		rv = err_set(e, ERR_SIGNATURE, "the head of another shard's log");
	if (!rv)
		a->shards = h->shards;
	json_decref(o);
	return rv;
}

/* ---- entries ------------------------------------------------------------------------------- */

/* What the last run has seen: is it the beginning of this log? */
static int as_before(const struct replay *r, const json_t *last, struct err *e)
{
	tlog_hash root, was;

	if (!last || (uint64_t)json_integer_value(json_array_get(last, 0)) != r->size)
		return 0;
	replay_root(r, root);
	if (fixed(json_array_get(last, 1), was, sizeof was) && memcmp(root, was, sizeof was) == 0)
		return 0;
	return err_set(e, ERR_DAMAGED,
		       "the first %" PRIu64 " entries are others than those of "
		       "the last run",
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
	rv = call(a, path, &o, e);
	if (rv)
		return rv;
	json_array_foreach(json_object_get(o, "entries"), i, v) {
		if (rv || r->size == h->size)
			break;
		if (!fixed(v, entry, sizeof entry))
			rv = err_set(e, ERR_DAMAGED, "entry %" PRIu64 " is malformed", r->size);
		else
			rv = replay_add(r, entry, e);
		if (!rv)
			rv = as_before(r, last, e);
	}
	json_decref(o);
	if (!rv && r->size == from)
		rv = err_set(e, ERR_DAMAGED, "entries end at %" PRIu64 " of %" PRIu64, from,
			     h->size);
	return rv;
}

static void report(struct audit *a, const struct keylog_head *h, const struct replay *r)
{
	char name[16];

	a->entries += r->size;
	snprintf(name, sizeof name, "%u", h->shard);
	json_object_set_new(
		a->now, name,
		json_pack("[I,o]", (json_int_t)h->size, text_of(h->root, sizeof h->root)));
	if (a->json)
		printf("{\"shard\":%u,\"good\":true,\"entries\":%" PRIu64 ",\"accounts\":%" PRIu64
		       "}\n",
		       h->shard, r->size, r->accounts);
}

static int audit_shard(struct audit *a, uint32_t shard)
{
	struct keylog_head h;
	struct replay r;
	struct err e = { 0 };
	tlog_hash root;
	char name[16];
	const json_t *last;
	int rv = head_of(a, shard, &h, &e);

	replay_init(&r);
	snprintf(name, sizeof name, "%u", shard);
	last = json_object_get(a->seen, name);
	if (!rv && (uint64_t)json_integer_value(json_array_get(last, 0)) > h.size)
		rv = err_set(&e, ERR_DAMAGED, "the log is shorter than at the last run");
	while (!rv && r.size < h.size)
		rv = read_page(a, &h, &r, last, &e);
	replay_root(&r, root);
	if (!rv && memcmp(root, h.root, sizeof root))
		rv = err_set(&e, ERR_DAMAGED, "the signed head is not that of the entries");
	if (!rv)
		report(a, &h, &r);
	replay_release(&r);
	if (!rv)
		return GOOD;
	return complain(a, shard, rv == ERR_UNAVAILABLE || rv == ERR_INVALID ? NO_ANSWER : BAD,
			e.msg);
}

/* ---- the program ---------------------------------------------------------------------------- */

static int keep(const struct audit *a)
{
	char *next = xasprintf("%s.new", a->state);
	bool good = json_dump_file(a->now, next, JSON_INDENT(1) | JSON_SORT_KEYS) == 0 &&
		    rename(next, a->state) == 0;

	if (!good)
		fprintf(stderr, "quipu-audit: %s: cannot be written\n", a->state);
	free(next);
	return good ? GOOD : USAGE;
}

static int run(struct audit *a)
{
	int rv = GOOD, one;
	uint32_t i = 0;
	json_error_t why;

	if (a->state && access(a->state, F_OK) == 0) {
		a->seen = json_load_file(a->state, JSON_REJECT_DUPLICATES, &why);
		if (!a->seen) {
			fprintf(stderr, "quipu-audit: %s: %s\n", a->state, why.text);
			return USAGE;
		}
	}
	a->now = json_object();
	do {
		one = audit_shard(a, i);
		rv = rv == BAD || one == GOOD ? rv : one;
	} while (++i < a->shards);
	/* What was wrong stays to be compared with. */
	if (rv == GOOD && a->state)
		rv = keep(a);
	if (rv == GOOD && !a->json)
		printf("%" PRIu64 " entries in %u logs: all as they must be\n", a->entries,
		       a->shards);
	return rv;
}

static const struct cli_option options[] = {
	{ "state", 0, "FILE",
	  "Verify that the logs extend the tree heads saved in FILE, then save "
	  "the current tree heads there.",
	  CLI_STRING(struct audit, state) },
	{ "ca", 0, "FILE", "CA certificate for verifying wss:// gateways.",
	  CLI_STRING(struct audit, once.ca) },
	{ "json", 0, NULL, "Print one JSON object per shard.", CLI_FLAG(struct audit, json) },
	{ 0 },
};

static const struct cli_program program = {
	.name = "quipu-audit",
	.summary = "Verify a cluster's key transparency logs",
	.args = "GATEWAY...",
	.description = "The key logs record every device list that an account has published. "
		       "This program downloads all entries, recomputes the Merkle roots and "
		       "compares them with the signed tree heads. It needs no account.\n"
		       "GATEWAY is ws://HOST:PORT or wss://HOST:PORT. To detect rewritten "
		       "history, run the audit regularly with --state, on a machine that the "
		       "cluster's operator does not control.",
	.example = "quipu-audit --state heads.json wss://chat.example.org:443",
	.exit_status = "0 All logs passed verification.\n"
		       "1 A log failed verification.\n"
		       "2 The command line is invalid, or the state file is unusable.\n"
		       "3 A log could not be downloaded.",
	.options = options,
};

int main(int argc, char **argv)
{
	struct audit a = { 0 };
	struct cli_call args;
	struct err e;
	int rv;

	stdfd_reserve();
	args = cli_parse(&program, argc, argv, &a);
	a.once.gateways = (const char *const *)args.argv;
	a.once.n_gateways = (unsigned)args.argc;
	if (gateway_urls_check(a.once.gateways, a.once.n_gateways, &e)) {
		fprintf(stderr, "quipu-audit: cannot use gateway %s\n", e.msg);
		return USAGE;
	}
	rv = run(&a);
	json_decref(a.seen);
	json_decref(a.now);
	return rv;
}
