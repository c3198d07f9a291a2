/* Executes queries on the key transparency log: proofs for clients and entries for auditors. */
#include "services/account/device_list_rows.h"
#include "services/keys/keylog.h"
#include "services/keys/keylog_queue.h"
#include "services/keys/keymap.h"
#include "services/keys/keys.h"

#define HISTORY_MAX 32 /* entries per keys_log_history response */

static void compute_root(struct fsm *m, uint64_t size, tlog_hash out)
{
	if (size)
		tlog_root(size, keylog_store_read, m, out);
	else
		keylog_empty_root(out);
}

/* Adds a consistency proof from size `from` to p->size. If `from` is larger, the proof stays
 * empty and the client can detect the rollback. */
static void add_consistency_proof(struct fsm *m, uint64_t from, struct keylog_proof *p,
				  tlog_hash *hashes)
{
	if (from && from <= p->size) {
		p->from = from;
		p->n_consistency = tlog_prove_consistency(from, p->size, keylog_store_read, m,
							  hashes);
	}
	p->consistency = hashes;
}

/* Adds the account's latest list, if this shard has it and the log is up to date. */
static void add_list(struct fsm *m, uint64_t account, struct keys_log_prove_response *res)
{
	const uint8_t *list;
	uint32_t len;

	res->epoch = keylog_epoch(m, account);
	res->list_missing = !fsm_key_readable(m, account) ||
			    device_list_epoch(m, account) !=
				    (res->epoch == KEYS_EPOCH_ERASED ? 0 : res->epoch);
	list = res->list_missing ? NULL : device_list_latest(m, account, &len);
	if (list)
		res->list = bytes_of(list, len);
}

OP_HANDLER(keys_log_prove)
{
	tlog_hash root, consistency[TLOG_PROOF_MAX], inclusion[TLOG_PROOF_MAX],
		siblings[KEYMAP_DEPTH_MAX];
	struct keylog_proof p = { .size = keylog_store_size(m), .root = root };
	uint8_t entry[KEYLOG_ENTRY_LEN], path[SHA256_LEN];
	struct keylog_entry newest;

	compute_root(m, p.size, root);
	add_consistency_proof(m, req->from, &p, consistency);
	if (p.size) {
		keylog_store_entry(m, p.size - 1, &newest);
		keylog_entry_put(entry, &newest);
		p.entry = entry;
		p.inclusion = inclusion;
		p.n_inclusion = tlog_prove_inclusion(p.size - 1, p.size, keylog_store_read, m,
						     inclusion);
		keymap_path(req->account, path);
		keymap_store_prove(m, path, siblings, &p.map);
	}
	keylog_proof_put(&ctx->scratch, &p);
	res->shard = m->shard;
	res->proof = buf_bytes(&ctx->scratch);
	add_list(m, req->account, res);
	return ST_OK;
}

OP_HANDLER(keys_log_consistency)
{
	tlog_hash root, consistency[TLOG_PROOF_MAX];
	struct keylog_proof p = { .size = req->to ? req->to : keylog_store_size(m), .root = root };

	if (p.size > keylog_store_size(m) || req->from > p.size)
		return ST_NOT_FOUND;
	compute_root(m, p.size, root);
	add_consistency_proof(m, req->from, &p, consistency);
	keylog_consistency_put(&ctx->scratch, &p);
	res->shard = m->shard;
	res->proof = buf_bytes(&ctx->scratch);
	return ST_OK;
}

OP_HANDLER(keys_log_entries)
{
	struct buf *out = &ctx->scratch;
	uint64_t i;

	res->size = keylog_store_size(m);
	for (i = req->from; i < res->size && out->len + KEYLOG_ENTRY_LEN <= QUERY_BYTES_MAX; i++) {
		struct keylog_entry e;

		keylog_store_entry(m, i, &e);
		keylog_entry_put(buf_extend(out, KEYLOG_ENTRY_LEN), &e);
	}
	res->next = i;
	res->entries = buf_bytes(out);
	return ST_OK;
}

OP_HANDLER(keys_log_history)
{
	tlog_hash hashes[TLOG_PROOF_MAX > KEYMAP_DEPTH_MAX ? TLOG_PROOF_MAX : KEYMAP_DEPTH_MAX];
	uint8_t path[SHA256_LEN];
	struct keymap_proof map;
	struct keylog_entry e;
	uint64_t from = req->from, size = req->size ? req->size : keylog_store_size(m);
	unsigned n, i;

	if (size > keylog_store_size(m) || from > keylog_store_size(m))
		return ST_NOT_FOUND;
	keymap_path(req->account, path);
	if (!from) {
		keymap_store_prove(m, path, hashes, &map);
		if (map.has_leaf && memcmp(map.leaf.path, path, sizeof path) == 0)
			from = map.leaf.index + 1;
	}
	for (i = 0; from && i < HISTORY_MAX; i++) {
		keylog_store_entry(m, from - 1, &e);
		if (memcmp(e.path, path, sizeof path))
			return ST_NOT_FOUND;
		if (from <= size) {
			struct keys_proved_entry proved = { .index = from - 1 };

			n = tlog_prove_inclusion(from - 1, size, keylog_store_read, m, hashes);
			proved.proof = bytes_of(hashes, n * sizeof *hashes);
			keylog_entry_put(proved.entry, &e);
			keys_proved_entry_put(&ctx->scratch, &proved);
		}
		from = e.previous;
	}
	res->next = from;
	res->entries = buf_bytes(&ctx->scratch);
	return ST_OK;
}

OP_HANDLER(keys_log_get_epoch)
{
	res->epoch = keylog_epoch(m, req->account);
	return ST_OK;
}
