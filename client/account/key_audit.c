/* Refreshes device lists on request, and audits this account's entries in the key transparency log
 * (base/proto/keylog.h).
 *
 * The audit lists every device list ever published for this account. A list that the user does not
 * recognize means that someone else has the account's identity key. */
#include "client/account/account.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

/* ---- Looking up a device list ------------------------------------------------------------ */

struct lookup_op {
	struct runtime_op common;
	uint64_t account;
	enum { LOOKUP_DUE, LOOKUP_RUNNING, LOOKUP_DONE } state;
	void (*next)(struct lookup_op *op, const struct sessions_peer_info *info);
};

/* A lookup of this account would not find a list that is still being published. If the server
 * rejects that list, the lookup proceeds without it. */
static bool awaits_publication(const struct quipu *q)
{
	unsigned status;

	if (sessions_published(q->sessions) || sessions_unlisted(q->sessions))
		return false;
	return !sessions_publish_failures(q->sessions, &status) || status == 0 || status >= 500;
}

static void poll_lookup(struct runtime_op *common)
{
	struct lookup_op *op = (struct lookup_op *)common;
	struct quipu *q = common->q;
	struct sessions_peer_info info;

	if (op->state == LOOKUP_DUE && (op->account != q->account || !awaits_publication(q))) {
		op->state = LOOKUP_RUNNING;
		sessions_lookup(q->sessions, op->account);
		runtime_wake(q);
	}
	if (op->state != LOOKUP_RUNNING || sessions_lookup_pending(q->sessions, op->account))
		return;
	op->state = LOOKUP_DONE;
	sessions_get_peer(q->sessions, op->account, &info);
	if (op->account == q->account && sessions_unlisted(q->sessions))
		runtime_op_fail(
			common, QUIPU_ERR_DENIED, "not-linked",
			"this device is not linked to its account: the account's device list "
			"does not contain its keys");
	else if (info.known)
		op->next(op, &info);
	else if (info.unproven)
		runtime_op_fail(common, QUIPU_ERR_VERIFY, "unproven",
				"the device list of %s failed key transparency verification",
				quipu_name(q, op->account));
	else
		runtime_op_fail(common, QUIPU_ERR_NOT_FOUND, "no-keys",
				"%s has not published any encryption keys",
				quipu_name(q, op->account));
}

/* The session manager forgets its lookups when another process takes the device. */
static void resume_lookup(struct runtime_op *common)
{
	struct lookup_op *op = (struct lookup_op *)common;

	if (op->state == LOOKUP_RUNNING)
		op->state = LOOKUP_DUE;
	runtime_wake(common->q);
}

static void finish_refresh(struct lookup_op *op, const struct sessions_peer_info *info)
{
	(void)info;
	runtime_op_succeed(&op->common);
}

int quipu_refresh_keys(struct quipu *q, uint64_t account, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct lookup_op),
						     .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE,
						     .resume = resume_lookup,
						     .poll = poll_lookup };
	struct lookup_op *op;

	if (!account || quipu_is_group(account))
		return runtime_op_reject(
			user, QUIPU_ERR_INVALID, "account",
			"cannot fetch the keys of %016" PRIx64 ": it is not an account", account);
	op = runtime_op_start(q, &type, user);
	if (!op)
		return user->error.code;
	op->account = account;
	op->next = finish_refresh;
	runtime_wake(q);
	return QUIPU_OK;
}

/* ---- The audit --------------------------------------------------------------------------- */

struct audit_op {
	struct lookup_op lookup;
	struct quipu_key_log **out;
	struct keylog_head head;      /* the log's latest verified tree head */
	uint8_t key[SIGN_PUBLIC_LEN]; /* the public key that signed it */
	uint8_t path[SHA256_LEN];     /* the hash that identifies this account in the log */
	uint8_t newest[SHA256_LEN];   /* hash of this account's current device list */
	uint32_t epoch;		      /* of the next expected entry */
	uint64_t next;		      /* its log index plus 1, or 0 for the newest entry */
	struct buf entries;	      /* struct quipu_key_log_entry[] */
};

static bool verify_inclusion(const struct audit_op *op, uint64_t index, const uint8_t *entry,
			     const json_t *hashes)
{
	tlog_hash proof[TLOG_PROOF_MAX], leaf;
	const json_t *v;
	size_t i;

	if (!json_is_array(hashes) || json_array_size(hashes) > TLOG_PROOF_MAX)
		return false;
	json_array_foreach(hashes, i, v)
		if (!json_get_bytes(v, proof[i], SHA256_LEN))
			return false;
	tlog_leaf(entry, KEYLOG_ENTRY_LEN, leaf);
	return tlog_verify_inclusion(leaf, index, op->head.size, op->head.root, proof,
				     (unsigned)json_array_size(hashes));
}

/* Verifies and records one entry. Entries arrive newest first, have consecutive epochs and each
 * point to their predecessor. Returns NULL, or a description of the failure. */
static const char *verify_entry(struct audit_op *op, const json_t *item)
{
	const json_t *index = json_object_get(item, "index");
	struct quipu_key_log_entry out = { .index = (uint64_t)json_integer_value(index) };
	uint8_t bytes[KEYLOG_ENTRY_LEN];
	struct keylog_entry e;

	if (!json_is_integer(index) ||
	    !json_get_bytes(json_object_get(item, "entry"), bytes, sizeof bytes))
		return "an entry is malformed";
	keylog_entry_get(&e, bytes);
	if (!verify_inclusion(op, out.index, bytes, json_object_get(item, "hashes")) ||
	    memcmp(e.path, op->path, sizeof e.path) != 0)
		return "an entry has no valid inclusion proof";
	if (op->epoch == 0 || e.epoch != op->epoch ||
	    (op->entries.len ? out.index + 1 != op->next :
			       memcmp(e.list, op->newest, sizeof e.list) != 0))
		return "entries of this account are missing";
	out.epoch = e.epoch;
	out.time_ms = e.time_ms;
	memcpy(out.list_hash, e.list, sizeof out.list_hash);
	buf_put(&op->entries, &out, sizeof out);
	op->epoch--;
	op->next = e.previous;
	return NULL;
}

static void finish_audit(struct audit_op *op)
{
	struct quipu_key_log *log = result_new(sizeof *log);

	log->shard = op->head.shard;
	log->size = op->head.size;
	log->time_ms = op->head.time_s * 1000;
	memcpy(log->key, op->key, sizeof log->key);
	log->n = op->entries.len / sizeof *log->items;
	log->items = result_copy(log, op->entries.data, op->entries.len);
	*op->out = log;
	runtime_op_succeed(&op->lookup.common);
}

static void fetch_page(struct audit_op *op);

static void on_page(struct runtime_op *common, const struct runtime_response *r)
{
	struct audit_op *op = (struct audit_op *)common;
	const json_t *entries = json_object_get(r->json, "entries"), *v;
	const char *failure = NULL;
	size_t i;

	if (!r->ok) {
		runtime_op_fail_response(common, r, "cannot fetch the key log entries");
		return;
	}
	if (json_array_size(entries) == 0)
		failure = "the server returned an empty page of entries";
	json_array_foreach(entries, i, v)
		if (!failure)
			failure = verify_entry(op, v);
	if (!failure && !op->next && op->epoch)
		failure = "the account's first entry is missing";
	if (failure)
		runtime_op_fail(common, QUIPU_ERR_VERIFY, "alarm",
				"key log verification failed: %s; the server is hiding entries, or "
				"its log is corrupt",
				failure);
	else if (op->next)
		fetch_page(op);
	else
		finish_audit(op);
}

static void fetch_page(struct audit_op *op)
{
	char path[160];

	snprintf(path, sizeof path,
		 "/v1/transparency/monitor?account=%016" PRIx64 "&size=%" PRIu64 "&from=%" PRIu64,
		 op->lookup.account, op->head.size, op->next);
	runtime_op_request(&op->lookup.common,
			   &(struct runtime_request){ .method = "GET", .path = path }, on_page);
}

static void begin_audit(struct lookup_op *lookup, const struct sessions_peer_info *info)
{
	struct audit_op *op = (struct audit_op *)lookup;
	struct session_manager *m = lookup->common.q->sessions;
	struct buf list = BUF_INIT;
	const uint8_t *key;
	const struct keylog_head *head = sessions_key_log_head(m, lookup->account, &key);

	if (info->unproven) {
		runtime_op_fail(&lookup->common, QUIPU_ERR_VERIFY, "unproven",
				"this account's device list failed key transparency verification");
		return;
	}
	if (!head) {
		runtime_op_fail(&lookup->common, QUIPU_ERR_NOT_FOUND, "no-key-log",
				"this server has no key transparency log");
		return;
	}
	op->head = *head;
	memcpy(op->key, key, sizeof op->key);
	op->epoch = info->epoch;
	keymap_path(lookup->account, op->path);
	sessions_encode_own_list(m, &list);
	sha256(list.data, list.len, op->newest);
	buf_release(&list);
	fetch_page(op);
}

static void resume_audit(struct runtime_op *common)
{
	struct audit_op *op = (struct audit_op *)common;

	if (op->lookup.state == LOOKUP_DONE)
		fetch_page(op);
	else
		resume_lookup(common);
}

static void release_audit(struct runtime_op *common)
{
	buf_release(&((struct audit_op *)common)->entries);
}

int quipu_audit_keys(struct quipu *q, struct quipu_key_log **log, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct audit_op),
						     .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE,
						     .resume = resume_audit,
						     .poll = poll_lookup,
						     .release = release_audit };
	struct audit_op *op = runtime_op_start(q, &type, user);

	*log = NULL;
	if (!op)
		return user->error.code;
	op->out = log;
	op->lookup.account = q->account;
	op->lookup.next = begin_audit;
	runtime_wake(q);
	return QUIPU_OK;
}

int quipu_reset_key_log(struct quipu *q, struct quipu_error *error)
{
	struct err e;
	int rv = runtime_enter(q, RUNTIME_ACCOUNT | RUNTIME_DEVICE, error);

	if (rv)
		return rv;
	if (sessions_key_log_reset(q->sessions, &e))
		rv = runtime_fail_err(error, &e);
	return runtime_leave(q, rv, error);
}
