/* `quipu monitor`: key transparency self-audit.
 *
 * Lists every device list ever published for this account and verifies each against the key log
 * (base/proto/keylog.h). A list that the user does not recognize means that someone else has
 * the account's identity key. */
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
	struct key_lookup lookup;
	const struct keylog_head *head; /* the log's latest verified tree head */
	const uint8_t *key;		/* the public key that signed it */
	uint8_t path[SHA256_LEN];	/* the hash that identifies this account in the log */
	uint8_t newest[SHA256_LEN];	/* hash of our current device list */
	uint32_t epoch; /* device list version in the last verified entry; 0 before the first */
	uint64_t next;	/* log index of the next expected entry, plus 1 */
	struct table table;
};

static bool decode_base64url(const json_t *v, void *out, size_t max, size_t *n)
{
	struct buf b = BUF_INIT;
	bool ok = json_is_string(v) &&
		  base64url_get(&b, json_string_value(v), json_string_length(v)) && b.len <= max;

	if (ok)
		memcpy(out, b.data, b.len);
	*n = b.len;
	buf_release(&b);
	return ok;
}

static bool verify_inclusion(const struct monitor *m, uint64_t index, const uint8_t *entry,
			     const json_t *hashes)
{
	tlog_hash proof[TLOG_PROOF_MAX], leaf;
	const json_t *v;
	size_t i, n;

	if (!json_is_array(hashes) || json_array_size(hashes) > TLOG_PROOF_MAX)
		return false;
	json_array_foreach(hashes, i, v)
		if (!decode_base64url(v, proof[i], SHA256_LEN, &n) || n != SHA256_LEN)
			return false;
	tlog_leaf(entry, KEYLOG_ENTRY_LEN, leaf);
	return tlog_verify_inclusion(leaf, index, m->head->size, m->head->root, proof,
				     (unsigned)json_array_size(hashes));
}

static void show_entry(struct monitor *m, const struct keylog_entry *e, uint64_t index)
{
	char at[24], list[17];

	hex_encode(list, e->list, 8);
	if (m->lookup.app.opt->json) {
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

/* Verifies and displays one entry. Entries arrive newest first, have consecutive epochs and
 * each point to their predecessor. Returns NULL, or a description of the failure. */
static const char *verify_entry(struct monitor *m, const json_t *item)
{
	const json_t *at = json_object_get(item, "index");
	uint8_t bytes[KEYLOG_ENTRY_LEN];
	uint64_t index = (uint64_t)json_integer_value(at);
	struct keylog_entry e;
	size_t n;

	if (!json_is_integer(at) ||
	    !decode_base64url(json_object_get(item, "entry"), bytes, sizeof bytes, &n) ||
	    n != sizeof bytes)
		return "an entry is malformed";
	keylog_entry_get(&e, bytes);
	if (!verify_inclusion(m, index, bytes, json_object_get(item, "hashes")) ||
	    memcmp(e.path, m->path, sizeof e.path))
		return "an entry has no valid inclusion proof";
	if (m->epoch ? e.epoch != m->epoch - 1 || index + 1 != m->next :
		       memcmp(e.list, m->newest, sizeof e.list) != 0)
		return "entries of this account are missing";
	show_entry(m, &e, index);
	m->epoch = e.epoch;
	m->next = e.previous;
	return NULL;
}

static int fetch_page(struct monitor *m, json_t **o, struct err *e)
{
	const struct profile *p = &m->lookup.app.profile;
	const struct rest_sync server = { p->gateways, p->n_gateways, p->ca };
	char path[160];
	struct client_request r = { .method = "GET", .path = path, .token = p->token };
	unsigned status;

	snprintf(path, sizeof path,
		 "/v1/transparency/monitor?account=%016" PRIx64 "&size=%" PRIu64 "&from=%" PRIu64,
		 p->account, m->head->size, m->next);
	return rest_sync_call(&server, &r, &status, o, e);
}

static int verify_all_entries(struct monitor *m)
{
	const struct options *o = m->lookup.app.opt;
	const char *failure = NULL;
	struct err e;
	json_t *page, *v;
	size_t i;

	do {
		if (fetch_page(m, &page, &e))
			return app_fail(o, "monitor", "cannot fetch the key log entries: %s",
					e.msg);
		if (!json_array_size(json_object_get(page, "entries")))
			failure = "the server returned an empty page of entries";
		json_array_foreach(json_object_get(page, "entries"), i, v)
			if (!failure)
				failure = verify_entry(m, v);
		json_decref(page);
	} while (!failure && m->next);
	if (!failure && m->epoch != 1)
		failure = "the account's first entry is missing";
	return failure ? app_fail(o, "alarm",
				  "key log verification failed: %s; the server is hiding "
				  "entries, or its log is corrupt",
				  failure) :
			 APP_OK;
}

static void show_summary(const struct monitor *m)
{
	const struct keylog_head *h = m->head;
	char at[24], key[17];

	hex_encode(key, m->key, 8);
	if (m->lookup.app.opt->json) {
		view_print_json(stdout, json_pack("{s:s,s:I,s:I,s:I,s:s}", "event", "log", "shard",
						  (json_int_t)h->shard, "size", (json_int_t)h->size,
						  "time", (json_int_t)h->time_s, "key", key));
		return;
	}
	view_time(at, h->time_s * 1000);
	printf("Verified against the key log of shard %u: %" PRIu64 " entries, signed %s by %s.\n"
	       "If you do not recognize one of these changes, someone else has your "
	       "identity key.\n",
	       h->shard, h->size, at, key);
}

/* Discards the pinned key log state. Works offline. */
int cmd_monitor_reset(const struct options *o, int argc, char **argv)
{
	struct app a;
	struct err e;
	int rv = app_open(&a, o, NULL, NULL);

	(void)argc;
	(void)argv;
	if (rv)
		return rv;
	if (messenger_key_log_reset(a.messenger, &e))
		rv = app_fail(o, "store", "%s", e.msg);
	else if (!o->quiet && !o->json)
		puts("Key log reset. The server's current key transparency log will be "
		     "trusted.");
	a.status = rv;
	app_close(&a);
	return a.status;
}

int cmd_monitor(const struct options *o, int argc, char **argv)
{
	struct monitor m = { 0 };
	struct buf list = BUF_INIT;
	struct messenger_contact_info info;
	int rv;

	(void)argc;
	(void)argv;
	rv = key_lookup_open(&m.lookup, o, NULL, &info);
	if (rv)
		return rv;
	m.head = messenger_key_log_head(m.lookup.app.messenger, m.lookup.account, &m.key);
	messenger_encode_own_list(m.lookup.app.messenger, &list);
	sha256(list.data, list.len, m.newest);
	keymap_path(m.lookup.account, m.path);
	if (info.unproven) {
		rv = app_fail(o, "unproven",
			      "this account's device list failed key transparency "
			      "verification");
	} else if (!m.head) {
		rv = app_fail(o, "no-log", "this server has no key transparency log");
	} else {
		table_init(&m.table, "epoch published entry list");
		rv = verify_all_entries(&m);
		if (!o->json)
			table_print(&m.table, stdout);
		if (!rv)
			show_summary(&m);
	}
	buf_release(&list);
	m.lookup.app.status = rv;
	app_close(&m.lookup.app);
	return m.lookup.app.status;
}
