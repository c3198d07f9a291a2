/* monitor: every device list that was ever published in the name of this account, as the
 * key log proves it (base/proto/keylog.h).  One that nobody here remembers was made by somebody
 * else who has the account's identity key. */
#include "base/codec/base64.h"
#include "base/codec/hex.h"
#include "base/proto/keylog.h"
#include "tools/lib/rest_sync.h"
#include "tools/lib/table.h"
#include "tools/quipu/commands/key_lookup.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

struct monitor {
	struct looking l;
	const struct keylog_head *head;
	const uint8_t *key;
	uint8_t path[SHA256_LEN], newest[SHA256_LEN]; /* hash of the list that we know */
	uint32_t epoch; /* of the entry before this one; 0: none yet */
	uint64_t next;	/* 1 + index of the one that must follow */
	struct table table;
};

static bool bytes_of(const json_t *v, void *out, size_t max, size_t *n)
{
	struct buf b = BUF_INIT;
	bool good = json_is_string(v) &&
		    base64url_get(&b, json_string_value(v), json_string_length(v)) && b.len <= max;

	if (good)
		memcpy(out, b.data, b.len);
	*n = b.len;
	buf_release(&b);
	return good;
}

static bool in_log(const struct monitor *m, uint64_t index, const uint8_t *entry,
		   const json_t *hashes)
{
	tlog_hash proof[TLOG_PROOF_MAX], leaf;
	const json_t *v;
	size_t i, n;

	if (!json_is_array(hashes) || json_array_size(hashes) > TLOG_PROOF_MAX)
		return false;
	json_array_foreach(hashes, i, v)
		if (!bytes_of(v, proof[i], SHA256_LEN, &n) || n != SHA256_LEN)
			return false;
	tlog_leaf(entry, KEYLOG_ENTRY_LEN, leaf);
	return tlog_included(leaf, index, m->head->size, m->head->root, proof,
			     (unsigned)json_array_size(hashes));
}

static void show(struct monitor *m, const struct keylog_entry *e, uint64_t index)
{
	char at[24], list[17];

	hex_encode(list, e->list, 8);
	if (m->l.app.opt->json) {
		view_print_json(stdout,
				json_pack("{s:s,s:I,s:I,s:I,s:s}", "event", "list", "epoch",
					  (json_int_t)e->epoch, "time", (json_int_t)e->time_ms,
					  "index", (json_int_t)index, "list", list));
		return;
	}
	view_time(at, e->time_ms);
	table_cell(&m->table, "%u", e->epoch);
	table_cell(&m->table, "%s", at);
	table_cell(&m->table, "%" PRIu64, index);
	table_cell(&m->table, "%s", list);
}

/* Newest first, epochs without a gap, each naming the one before it. */
static const char *take(struct monitor *m, const json_t *item)
{
	const json_t *at = json_object_get(item, "index");
	uint8_t bytes[KEYLOG_ENTRY_LEN];
	uint64_t index = (uint64_t)json_integer_value(at);
	struct keylog_entry e;
	size_t n;

	if (!json_is_integer(at) ||
	    !bytes_of(json_object_get(item, "entry"), bytes, sizeof bytes, &n) || n != sizeof bytes)
		return "malformed entries";
	keylog_entry_get(&e, bytes);
	if (!in_log(m, index, bytes, json_object_get(item, "hashes")) ||
	    memcmp(e.path, m->path, sizeof e.path))
		return "an entry that is not in the log";
	if (m->epoch ? e.epoch != m->epoch - 1 || index + 1 != m->next :
		       memcmp(e.list, m->newest, sizeof e.list) != 0)
		return "not all entries of this account";
	show(m, &e, index);
	m->epoch = e.epoch;
	m->next = e.before;
	return NULL;
}

static int ask(struct monitor *m, json_t **o, struct err *e)
{
	const struct profile *p = &m->l.app.profile;
	const struct once once = { p->gateways, p->n_gateways, p->ca };
	char path[160];
	struct request r = { .method = "GET", .path = path, .token = p->token };
	unsigned status;

	snprintf(path, sizeof path,
		 "/v1/transparency/monitor?account=%016" PRIx64 "&size=%" PRIu64 "&from=%" PRIu64,
		 p->account, m->head->size, m->next);
	return once_call(&once, &r, &status, o, e);
}

static int history(struct monitor *m)
{
	const struct options *o = m->l.app.opt;
	const char *wrong = NULL;
	struct err e;
	json_t *page, *v;
	size_t i;

	do {
		if (ask(m, &page, &e))
			return app_fail(o, "monitor", "%s", e.msg);
		if (!json_array_size(json_object_get(page, "entries")))
			wrong = "less than it has shown before";
		json_array_foreach(json_object_get(page, "entries"), i, v)
			if (!wrong)
				wrong = take(m, v);
		json_decref(page);
	} while (!wrong && m->next);
	if (!wrong && m->epoch != 1)
		wrong = "not the first entry of this account";
	return wrong ? app_fail(o, "alarm",
				"the server shows %s: it hides something, or its "
				"log is damaged",
				wrong) :
		       APP_OK;
}

static void summary(const struct monitor *m)
{
	const struct keylog_head *h = m->head;
	char at[24], key[17];

	hex_encode(key, m->key, 8);
	if (m->l.app.opt->json) {
		view_print_json(stdout, json_pack("{s:s,s:I,s:I,s:I,s:s}", "event", "log", "shard",
						  (json_int_t)h->shard, "size", (json_int_t)h->size,
						  "time", (json_int_t)h->time_s, "key", key));
		return;
	}
	view_time(at, h->time_s * 1000);
	printf("proved in the key log of shard %u: %" PRIu64 " entries, signed %s by %s.\n"
	       "A list that you do not remember was made by somebody else who has the key of\n"
	       "this account.\n",
	       h->shard, h->size, at, key);
}

/* Offline: what is pinned goes, and nothing else. */
static int forget(const struct options *o)
{
	struct app a;
	struct err e;
	int rv = app_open(&a, o, NULL, NULL);

	if (rv)
		return rv;
	if (crypt_log_forget(a.crypt, &e))
		rv = app_fail(o, "store", "%s", e.msg);
	else if (!o->quiet && !o->json)
		puts("the next key log that the server shows is believed");
	a.status = rv;
	app_close(&a);
	return a.status;
}

int cmd_monitor(const struct options *o, int argc, char **argv)
{
	struct monitor m = { 0 };
	struct buf list = BUF_INIT;
	struct crypt_person p;
	int rv;

	if (argc == 2 && strcmp(argv[1], "anew") == 0)
		return forget(o);
	if (argc != 1)
		return app_usage("monitor takes nothing, or \"anew\"");
	rv = looking_at(&m.l, o, NULL, &p);
	if (rv)
		return rv;
	m.head = crypt_log_head(m.l.app.crypt, m.l.account, &m.key);
	crypt_own_list(m.l.app.crypt, &list);
	sha256(list.data, list.len, m.newest);
	keymap_path(m.l.account, m.path);
	if (p.unproven) {
		rv = app_fail(o, "unproven",
			      "the server does not prove what it says of this "
			      "account");
	} else if (!m.head) {
		rv = app_fail(o, "no-log", "this cluster keeps no key log");
	} else {
		table_init(&m.table, "epoch published entry list");
		rv = history(&m);
		if (!o->json)
			table_print(&m.table, stdout);
		if (!rv)
			summary(&m);
	}
	buf_release(&list);
	m.l.app.status = rv;
	app_close(&m.l.app);
	return m.l.app.status;
}
