/* Stores, sends and merges the state shared by an account's devices. See account_state.h. */
#include "client/messenger/messenger_impl.h"
#include "base/alloc.h"

#include <stdlib.h>
#include <string.h>

enum { CHUNK_SIZE = 256 << 10, CHUNKS_MAX = 4 }; /* a row holds 512 KiB */
_Static_assert(CRDT_MAX <= CHUNK_SIZE * CHUNKS_MAX, "the largest document must fit in its rows");

#define DAY_MS 86400000ull

/* Pending deltas get provisional timestamps above all real ones. */
#define PENDING_LAMPORT_BASE (1ull << 62)

/* ---- storage ----------------------------------------------------------------------------- */

static void store_document(struct crypt *m, const struct buf *b)
{
	uint32_t i;
	size_t offset = 0;

	for (i = 0; i < CHUNKS_MAX; i++) {
		size_t n = b->len - offset < CHUNK_SIZE ? b->len - offset : CHUNK_SIZE;

		if (n || keyrows_get(&m->rows, CRYPT_SHARED, 0, i))
			crypt_row_put(m, CRYPT_SHARED, 0, i, b->data + offset, n);
		offset += n;
	}
}

static int load_document(struct crdt *d, const struct keyrows *rows, const struct vault *v,
			 struct err *e)
{
	const struct client_row *row;
	struct buf b = BUF_INIT;
	size_t size = 0;
	uint32_t i, n;
	int rv = 0;

	for (n = 0; (row = keyrows_get(rows, CRYPT_SHARED, 0, n)); n++)
		size += row->len;
	buf_reserve(&b, size);
	for (i = 0; i < n && !rv; i++)
		if (crypt_row_open(rows, v, CRYPT_SHARED, 0, i, &b))
			rv = err_set(e, ERR_CHECKSUM,
				     "cannot load account state: the stored data is corrupt");
	if (!rv && n)
		rv = crdt_get(d, b.data, b.len, e);
	prim_wipe_buf(&b);
	return rv;
}

struct seqs {
	uint64_t *seq;
	size_t n;
};

static void collect_pending_seq(void *arg, const struct client_row *r)
{
	struct seqs *s = arg;

	if (r->table != CRYPT_CHANGE)
		return;
	s->seq = xrealloc(s->seq, (s->n + 1) * sizeof *s->seq);
	s->seq[s->n++] = r->id;
}

static int compare_u64(const void *a, const void *b)
{
	uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

	return x < y ? -1 : x > y;
}

static void apply_pending_deltas(struct crdt *d, const struct keyrows *rows, const struct vault *v)
{
	struct seqs s = { 0 };
	size_t i;

	keyrows_each(rows, collect_pending_seq, &s);
	if (s.n)
		qsort(s.seq, s.n, sizeof *s.seq, compare_u64);
	for (i = 0; i < s.n; i++) {
		struct buf b = BUF_INIT;

		if (crypt_row_open(rows, v, CRYPT_CHANGE, s.seq[i], 0, &b) == 0 && b.len > CRDT_TAG)
			crdt_apply(d, b.data + CRDT_TAG, b.len - CRDT_TAG,
				   PENDING_LAMPORT_BASE + s.seq[i], 0, b.data, NULL);
		prim_wipe_buf(&b);
	}
	free(s.seq);
}

bool shared_row(uint8_t table)
{
	return table == CRYPT_SHARED || table == CRYPT_CHANGE;
}

int shared_read(struct crdt *d, const struct keyrows *rows, const struct vault *v, struct err *e)
{
	int rv = load_document(d, rows, v, e);

	if (!rv)
		apply_pending_deltas(d, rows, v);
	return rv;
}

int crypt_shared_load(struct crypt *m, struct err *e)
{
	m->shared_stale = true;
	return load_document(&m->shared, &m->rows, m->cfg.vault, e);
}

void crypt_shared_free(struct crypt *m)
{
	crdt_release(&m->shared);
	crdt_release(&m->shared_now);
}

const struct crdt *crypt_shared(struct crypt *m)
{
	if (m->shared_stale) {
		crdt_release(&m->shared_now);
		crdt_merge(&m->shared_now, &m->shared);
		apply_pending_deltas(&m->shared_now, &m->rows, m->cfg.vault);
		m->shared_stale = false;
	}
	return &m->shared_now;
}

/* ---- merging --------------------------------------------------------------------------- */

/* Stores the merged document, or reverts the merge if the document has become too large. */
static int store_or_revert(struct crypt *m, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv = 0;

	buf_reserve(&b, 4096);
	crdt_put(&m->shared, &b);
	if (b.len > CRDT_MAX) {
		crdt_release(&m->shared);
		load_document(&m->shared, &m->rows, m->cfg.vault, NULL);
		rv = err_set(e, ERR_FULL,
			     "cannot update account state: the size limit for labels and "
			     "conversation settings is reached");
	} else {
		store_document(m, &b);
	}
	m->shared_stale = true;
	prim_wipe_buf(&b);
	return rv;
}

static int merge_delta(struct crypt *m, struct span delta, uint64_t lamport, uint32_t device,
		       const uint8_t mid[CRDT_TAG], struct err *e)
{
	int rv;

	lamport += lamport == 0; /* the decoder rejects a timestamp of 0 */
	rv = crdt_apply(&m->shared, delta.p, delta.n, lamport, device, mid, e);
	return rv ? rv : store_or_revert(m, e);
}

/* Merges a delta that has no server timestamp, using the local Lamport clock. The caller must
 * hold a store transaction, because the document can span several rows. */
static int merge_local_delta(struct crypt *m, struct span delta, const uint8_t mid[CRDT_TAG],
			     struct err *e)
{
	uint64_t now = client_lamport(m->client);

	now += now == 0;
	client_clock(m->client, now);
	return merge_delta(m, delta, now, m->cfg.device, mid, e);
}

void crypt_shared_merge(struct crypt *m, struct span delta, const struct client_record *r)
{
	merge_delta(m, delta, r->lamport, r->device, r->mid, NULL);
}

void crypt_shared_heard(struct crypt *m, const struct client_record *r, const struct content *c)
{
	crypt_shared_merge(m, c->data, r);
	crypt_fading_read(m, crypt_said_ms(m, r->time_ms, c->sent_ms));
}

void crypt_shared_settled(struct crypt *m, const struct client_settled *d)
{
	struct buf b = BUF_INIT;

	if (crypt_row_get(m, CRYPT_CHANGE, d->seq, 0, &b) == 0 && b.len > CRDT_TAG) {
		const struct span delta = span_of(b.data + CRDT_TAG, b.len - CRDT_TAG);

		if (d->outcome == CLIENT_ACKED)
			merge_delta(m, delta, d->lamport, m->cfg.device, b.data, NULL);
		else if (d->to == m->cfg.account)
			merge_local_delta(m, delta, b.data, NULL);
		m->shared_stale = true;
		crypt_row_put(m, CRYPT_CHANGE, d->seq, 0, NULL, 0);
	}
	prim_wipe_buf(&b);
}

/* ---- local updates ----------------------------------------------------------------------- */

static bool is_only_device(const struct crypt *m)
{
	const struct person *own_account = crypt_find(m, m->cfg.account);

	return own_account && own_account->has_list && !crypt_has_readers(m, own_account);
}

int crypt_send_change(struct crypt *m, uint64_t to, struct content *c, struct span delta,
		      struct err *e)
{
	struct client_store *store = m->cfg.store;
	struct buf row = BUF_INIT;
	uint64_t seq;
	int rv, commit_rv;

	store->ops->begin(store);
	rv = crypt_send_part(m, to, c, 0, &seq, e);
	if (!rv) {
		buf_reserve(&row, CRDT_TAG + delta.n);
		buf_put(&row, c->mid, CRDT_TAG);
		buf_put(&row, delta.p, delta.n);
		crypt_row_put(m, CRYPT_CHANGE, seq, 0, row.data, row.len);
		m->shared_stale = true;
	}
	commit_rv = store->ops->commit(store, rv ? NULL : e);
	prim_wipe_buf(&row);
	return rv ? rv : commit_rv;
}

int crypt_share(struct crypt *m, const struct crdt *delta, struct err *e)
{
	struct client_store *store = m->cfg.store;
	struct content c = { .kind = CONTENT_STATE };
	struct buf b = BUF_INIT;
	uint8_t mid[CRDT_TAG];
	int rv, commit_rv;

	if (!delta->n)
		return 0;
	buf_reserve(&b, 4096);
	crdt_put(delta, &b);
	if (is_only_device(m)) {
		rand_fill(m->cfg.rand, mid, sizeof mid);
		store->ops->begin(store);
		rv = merge_local_delta(m, span_of(b.data, b.len), mid, e);
		commit_rv = store->ops->commit(store, rv ? NULL : e);
		rv = rv ? rv : commit_rv;
	} else {
		c.data = span_of(b.data, b.len);
		rv = crypt_send_change(m, m->cfg.account, &c, c.data, e);
	}
	if (!rv)
		crypt_fading_read(m, crypt_now_ms(m));
	prim_wipe_buf(&b);
	return rv;
}

/* ---- the snapshot ---------------------------------------------------------------------- */

/* Half the slope of the Lamport ceiling, so the device's clock may be decades fast. */
#define SNAPSHOT_LAMPORT_PER_MS 1024

static void derive_snapshot_key(struct crypt *m, uint8_t key[PRIM_KEY])
{
	uint8_t state_key[PRIM_KEY];

	crypt_state_key(m, state_key);
	blob_key(key, BLOB_STATE, state_key);
	prim_wipe(state_key, sizeof state_key);
}

void crypt_snapshot_put(struct crypt *m, struct buf *out)
{
	struct buf b = BUF_INIT;
	uint8_t key[PRIM_KEY];

	derive_snapshot_key(m, key);
	buf_reserve(&b, 4096);
	crdt_put(&m->shared, &b);
	blob_seal(key, m->cfg.account, b.data, b.len, m->cfg.rand, out);
	prim_wipe(key, sizeof key);
	prim_wipe_buf(&b);
}

/* The encoding is deterministic, so documents can be compared as bytes. */
static bool equals_local_state(const struct crypt *m, const struct buf *document)
{
	struct buf b = BUF_INIT;
	bool same;

	buf_reserve(&b, 4096);
	crdt_put(&m->shared, &b);
	same = b.len == document->len && memcmp(b.data, document->data, b.len) == 0;
	prim_wipe_buf(&b);
	return same;
}

/* The timestamps in a snapshot come from another device, not from the server. Adopting one
 * above the server's Lamport ceiling would make every later send fail. */
static void clamp_timestamps(const struct crypt *m, struct crdt *snapshot)
{
	uint64_t limit = crypt_now_ms(m) * SNAPSHOT_LAMPORT_PER_MS + 1;
	size_t i;

	if (limit < client_lamport(m->client))
		limit = client_lamport(m->client);
	for (i = 0; i < snapshot->n; i++) {
		struct crdt_entry *en = snapshot->entries[i];

		if (en->type == CRDT_TYPE_LWW && en->number > limit)
			en->number = limit;
	}
}

int crypt_snapshot_take(struct crypt *m, const void *encrypted, size_t n, bool *needs_upload,
			struct err *e)
{
	struct client_store *store = m->cfg.store;
	struct buf b = BUF_INIT;
	uint8_t key[PRIM_KEY];
	struct crdt other;
	int rv, commit_rv;

	crdt_init(&other);
	derive_snapshot_key(m, key);
	buf_reserve(&b, n);
	rv = blob_open(key, m->cfg.account, encrypted, n, &b);
	if (rv)
		err_set(e, rv,
			"cannot decrypt the account state snapshot from the server: "
			"wrong key or corrupt data");
	else
		rv = crdt_get(&other, b.data, b.len, e);
	if (!rv) {
		clamp_timestamps(m, &other);
		crdt_merge(&m->shared, &other);
		client_clock(m->client, crdt_clock(&other));
		store->ops->begin(store);
		rv = store_or_revert(m, e);
		commit_rv = store->ops->commit(store, rv ? NULL : e);
		rv = rv ? rv : commit_rv;
		crypt_fading_read(m, crypt_now_ms(m));
		*needs_upload = !equals_local_state(m, &b);
	}
	crdt_release(&other);
	prim_wipe(key, sizeof key);
	prim_wipe_buf(&b);
	return rv;
}

bool crypt_snapshot_due(const struct crypt *m)
{
	struct buf b = BUF_INIT;
	bool today = crypt_row_get(m, CRYPT_SHARED, 1, 0, &b) == 0 && b.len == 8 &&
		     get_u64(b.data) == crypt_now_ms(m) / DAY_MS;

	buf_release(&b);
	return !today && !is_only_device(m);
}

void crypt_snapshot_seen(struct crypt *m)
{
	uint8_t day[8];

	put_u64(day, crypt_now_ms(m) / DAY_MS);
	crypt_row_put(m, CRYPT_SHARED, 1, 0, day, sizeof day);
}
