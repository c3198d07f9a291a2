/* Executes queries on the key transparency log: proofs for clients and entries for auditors. */
#include "services/keys/keylog_impl.h"
#include "services/keys/keys_impl.h"

#define HISTORY_MAX 32 /* entries per KEYS_Q_LOG_HISTORY response */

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

/* Appends the account's latest list, if this shard has it and the log is up to date. */
static void add_list(struct fsm *m, uint64_t account, struct result *r, struct buf *out)
{
	const uint8_t *list;
	uint32_t len;

	r->epoch = keylog_epoch(m, account);
	r->next = !fsm_key_readable(m, account) ||
		  device_list_epoch(m, account) != (r->epoch == KEYS_EPOCH_ERASED ? 0 : r->epoch);
	list = r->next ? NULL : device_list_latest(m, account, &len);
	if (list)
		buf_put(out, list, len);
}

static void query_account(struct fsm *m, const struct query *q, uint64_t from, struct buf *out)
{
	tlog_hash root, consistency[TLOG_PROOF_MAX], inclusion[TLOG_PROOF_MAX],
		siblings[KEYMAP_DEPTH_MAX];
	struct keylog_proof p = { .size = keylog_store_size(m), .root = root };
	uint8_t entry[KEYLOG_ENTRY_LEN], path[SHA256_LEN];
	struct keylog_entry newest;
	struct buf b = BUF_INIT;

	compute_root(m, p.size, root);
	add_consistency_proof(m, from, &p, consistency);
	if (p.size) {
		keylog_store_entry(m, p.size - 1, &newest);
		keylog_entry_put(entry, &newest);
		p.entry = entry;
		p.inclusion = inclusion;
		p.n_inclusion = tlog_prove_inclusion(p.size - 1, p.size, keylog_store_read, m,
						     inclusion);
		keymap_path(q->account, path);
		keymap_store_prove(m, path, siblings, &p.map);
	}
	keylog_proof_put(&b, &p);
	buf_lv(out, b.data, b.len);
	buf_release(&b);
}

static int query_consistency(struct fsm *m, uint64_t from, uint64_t to, struct buf *out)
{
	tlog_hash root, consistency[TLOG_PROOF_MAX];
	struct keylog_proof p = { .size = to ? to : keylog_store_size(m), .root = root };

	if (p.size > keylog_store_size(m) || from > p.size)
		return ST_NOT_FOUND;
	compute_root(m, p.size, root);
	add_consistency_proof(m, from, &p, consistency);
	keylog_consistency_put(out, &p);
	return ST_OK;
}

static void query_entries(struct fsm *m, uint64_t from, struct result *r, struct buf *out)
{
	uint64_t i;

	r->n = keylog_store_size(m);
	for (i = from; i < r->n && out->len + KEYLOG_ENTRY_LEN <= QUERY_BYTES_MAX; i++) {
		struct keylog_entry e;

		keylog_store_entry(m, i, &e);
		keylog_entry_put(buf_extend(out, KEYLOG_ENTRY_LEN), &e);
	}
	r->next = i;
}

static int query_history(struct fsm *m, const struct query *q, uint64_t from, uint64_t size,
			 struct result *r, struct buf *out)
{
	tlog_hash hashes[TLOG_PROOF_MAX > KEYMAP_DEPTH_MAX ? TLOG_PROOF_MAX : KEYMAP_DEPTH_MAX];
	uint8_t path[SHA256_LEN];
	struct keymap_proof map;
	struct keylog_entry e;
	unsigned n, i;

	if (!size)
		size = keylog_store_size(m);
	if (size > keylog_store_size(m) || from > keylog_store_size(m))
		return ST_NOT_FOUND;
	keymap_path(q->account, path);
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
			n = tlog_prove_inclusion(from - 1, size, keylog_store_read, m, hashes);
			buf_u64(out, from - 1);
			keylog_entry_put(buf_extend(out, KEYLOG_ENTRY_LEN), &e);
			buf_u8(out, (uint8_t)n);
			buf_put(out, hashes, n * sizeof *hashes);
		}
		from = e.previous;
	}
	r->next = from;
	return ST_OK;
}

void keylog_store_query(struct fsm *m, const struct query *q, struct result *r, struct buf *out)
{
	uint64_t a, b;

	if (q->key_len != KEYS_LOG_QUERY_LEN) {
		r->status = ST_BAD_REQUEST;
		return;
	}
	a = get_u64(q->key + 1);
	b = get_u64(q->key + 9);
	switch (q->key[0]) {
	case KEYS_Q_LOG_ACCOUNT:
		query_account(m, q, a, out);
		add_list(m, q->account, r, out);
		break;
	case KEYS_Q_LOG_EPOCH:
		r->epoch = keylog_epoch(m, q->account);
		break;
	case KEYS_Q_LOG_CONSISTENCY:
		r->status = query_consistency(m, a, b, out);
		break;
	case KEYS_Q_LOG_ENTRIES:
		query_entries(m, a, r, out);
		break;
	case KEYS_Q_LOG_HISTORY:
		r->status = query_history(m, q, a, b, r, out);
		break;
	default:
		r->status = ST_BAD_REQUEST;
	}
	r->n_records = out->len > 0;
}
