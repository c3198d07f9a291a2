/* See account_state.h for the story. */
#include "client/messenger/messenger_impl.h"
#include "base/alloc.h"

#include <stdlib.h>
#include <string.h>

enum { PIECE = 256 << 10, PIECES = 4 }; /* a row holds 512 KiB */
_Static_assert(PIECE *PIECES >= CRDT_MAX, "a document fits its rows");

#define DAY_MS 86400000ull

/* What is on its way comes after all that is settled. */
#define ON_ITS_WAY (1ull << 62)

/* ---- rows ------------------------------------------------------------------------------ */

static void keep(struct crypt *x, const struct buf *b)
{
	uint32_t i;
	size_t at = 0;

	for (i = 0; i < PIECES; i++) {
		size_t n = b->len - at < PIECE ? b->len - at : PIECE;

		if (n || keyrows_get(&x->rows, CRYPT_SHARED, 0, i))
			crypt_row_put(x, CRYPT_SHARED, 0, i, b->data + at, n);
		at += n;
	}
}

static int read_settled(struct crdt *d, const struct keyrows *rows, const struct vault *v,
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
			rv = err_set(e, ERR_CHECKSUM, "what the devices share is damaged here");
	if (!rv && n)
		rv = crdt_get(d, b.data, b.len, e);
	prim_wipe_buf(&b);
	return rv;
}

struct seqs {
	uint64_t *seq;
	size_t n;
};

static void gather(void *arg, const struct client_row *r)
{
	struct seqs *s = arg;

	if (r->table != CRYPT_CHANGE)
		return;
	s->seq = xrealloc(s->seq, (s->n + 1) * sizeof *s->seq);
	s->seq[s->n++] = r->id;
}

static int ascending(const void *a, const void *b)
{
	uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

	return x < y ? -1 : x > y;
}

static void add_open(struct crdt *d, const struct keyrows *rows, const struct vault *v)
{
	struct seqs s = { 0 };
	size_t i;

	keyrows_each(rows, gather, &s);
	if (s.n)
		qsort(s.seq, s.n, sizeof *s.seq, ascending);
	for (i = 0; i < s.n; i++) {
		struct buf b = BUF_INIT;

		if (crypt_row_open(rows, v, CRYPT_CHANGE, s.seq[i], 0, &b) == 0 && b.len > CRDT_TAG)
			crdt_apply(d, b.data + CRDT_TAG, b.len - CRDT_TAG, ON_ITS_WAY + s.seq[i], 0,
				   b.data, NULL);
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
	int rv = read_settled(d, rows, v, e);

	if (!rv)
		add_open(d, rows, v);
	return rv;
}

int crypt_shared_load(struct crypt *x, struct err *e)
{
	x->shared_stale = true;
	return read_settled(&x->shared, &x->rows, x->cfg.vault, e);
}

void crypt_shared_free(struct crypt *x)
{
	crdt_release(&x->shared);
	crdt_release(&x->shared_now);
}

const struct crdt *crypt_shared(struct crypt *x)
{
	if (x->shared_stale) {
		crdt_release(&x->shared_now);
		crdt_merge(&x->shared_now, &x->shared);
		add_open(&x->shared_now, &x->rows, x->cfg.vault);
		x->shared_stale = false;
	}
	return &x->shared_now;
}

/* ---- merging --------------------------------------------------------------------------- */

/* What makes it too large is left out, on all devices alike. */
static int grown(struct crypt *x, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv = 0;

	buf_reserve(&b, 4096);
	crdt_put(&x->shared, &b);
	if (b.len > CRDT_MAX) {
		crdt_release(&x->shared);
		read_settled(&x->shared, &x->rows, x->cfg.vault, NULL);
		rv = err_set(e, ERR_FULL, "there is no room for more labels and marks");
	} else {
		keep(x, &b);
	}
	x->shared_stale = true;
	prim_wipe_buf(&b);
	return rv;
}

static int merge(struct crypt *x, struct span change, uint64_t lamport, uint32_t device,
		 const uint8_t mid[CRDT_TAG], struct err *e)
{
	int rv;

	lamport += lamport == 0; /* as a number, 0 is none: what has it cannot be read again */
	rv = crdt_apply(&x->shared, change.p, change.n, lamport, device, mid, e);
	return rv ? rv : grown(x, e);
}

/* Between the store's begin() and commit(), as a document can have several rows.  Nobody else
 * gives it a number. */
static int merge_here(struct crypt *x, struct span change, const uint8_t mid[CRDT_TAG],
		      struct err *e)
{
	uint64_t now = client_lamport(x->client);

	now += now == 0;
	client_clock(x->client, now);
	return merge(x, change, now, x->cfg.device, mid, e);
}

void crypt_shared_merge(struct crypt *x, struct span change, const struct client_record *r)
{
	merge(x, change, r->lamport, r->device, r->mid, NULL);
}

void crypt_shared_heard(struct crypt *x, const struct client_record *r, const struct content *c)
{
	crypt_shared_merge(x, c->data, r);
	crypt_fading_read(x, crypt_said_ms(x, r->time_ms, c->sent_ms));
}

void crypt_shared_settled(struct crypt *x, const struct client_settled *d)
{
	struct buf b = BUF_INIT;

	if (crypt_row_get(x, CRYPT_CHANGE, d->seq, 0, &b) == 0 && b.len > CRDT_TAG) {
		const struct span change = span_of(b.data + CRDT_TAG, b.len - CRDT_TAG);

		if (d->outcome == CLIENT_ACKED)
			merge(x, change, d->lamport, x->cfg.device, b.data, NULL);
		else if (d->to == x->cfg.account)
			merge_here(x, change, b.data, NULL);
		x->shared_stale = true;
		crypt_row_put(x, CRYPT_CHANGE, d->seq, 0, NULL, 0);
	}
	prim_wipe_buf(&b);
}

/* ---- changes --------------------------------------------------------------------------- */

static bool alone(const struct crypt *x)
{
	const struct person *me = crypt_find(x, x->cfg.account);

	return me && me->has_list && !crypt_has_readers(x, me);
}

int crypt_send_change(struct crypt *x, uint64_t to, struct content *c, struct span change,
		      struct err *e)
{
	struct client_store *store = x->cfg.store;
	struct buf row = BUF_INIT;
	uint64_t seq;
	int rv, done;

	store->ops->begin(store);
	rv = crypt_send_part(x, to, c, 0, &seq, e);
	if (!rv) {
		buf_reserve(&row, CRDT_TAG + change.n);
		buf_put(&row, c->mid, CRDT_TAG);
		buf_put(&row, change.p, change.n);
		crypt_row_put(x, CRYPT_CHANGE, seq, 0, row.data, row.len);
		x->shared_stale = true;
	}
	done = store->ops->commit(store, rv ? NULL : e);
	prim_wipe_buf(&row);
	return rv ? rv : done;
}

int crypt_share(struct crypt *x, const struct crdt *change, struct err *e)
{
	struct client_store *store = x->cfg.store;
	struct content c = { .kind = CONTENT_STATE };
	struct buf b = BUF_INIT;
	uint8_t mid[CRDT_TAG];
	int rv, done;

	if (!change->n)
		return 0;
	buf_reserve(&b, 4096);
	crdt_put(change, &b);
	if (alone(x)) {
		rand_fill(x->cfg.rand, mid, sizeof mid);
		store->ops->begin(store);
		rv = merge_here(x, span_of(b.data, b.len), mid, e);
		done = store->ops->commit(store, rv ? NULL : e);
		rv = rv ? rv : done;
	} else {
		c.data = span_of(b.data, b.len);
		rv = crypt_send_change(x, x->cfg.account, &c, c.data, e);
	}
	if (!rv)
		crypt_fading_read(x, crypt_now_ms(x));
	prim_wipe_buf(&b);
	return rv;
}

/* ---- the snapshot ---------------------------------------------------------------------- */

/* Half the slope of the Lamport ceiling, so the device's clock may be decades fast. */
#define SNAPSHOT_LAMPORT_PER_MS 1024

static void snapshot_key(struct crypt *x, uint8_t key[PRIM_KEY])
{
	uint8_t state_key[PRIM_KEY];

	crypt_state_key(x, state_key);
	blob_key(key, BLOB_STATE, state_key);
	prim_wipe(state_key, sizeof state_key);
}

void crypt_snapshot_put(struct crypt *x, struct buf *out)
{
	struct buf b = BUF_INIT;
	uint8_t key[PRIM_KEY];

	snapshot_key(x, key);
	buf_reserve(&b, 4096);
	crdt_put(&x->shared, &b);
	blob_seal(key, x->cfg.account, b.data, b.len, x->cfg.rand, out);
	prim_wipe(key, sizeof key);
	prim_wipe_buf(&b);
}

/* Equal documents are equal bytes. */
static bool is_ours(const struct crypt *x, const struct buf *document)
{
	struct buf b = BUF_INIT;
	bool same;

	buf_reserve(&b, 4096);
	crdt_put(&x->shared, &b);
	same = b.len == document->len && memcmp(b.data, document->data, b.len) == 0;
	prim_wipe_buf(&b);
	return same;
}

/* The timestamps in a snapshot come from another device, not from the server. Adopting one
 * above the server's Lamport ceiling would make every later send fail. */
static void clamp_timestamps(const struct crypt *x, struct crdt *snapshot)
{
	uint64_t limit = crypt_now_ms(x) * SNAPSHOT_LAMPORT_PER_MS + 1;
	size_t i;

	if (limit < client_lamport(x->client))
		limit = client_lamport(x->client);
	for (i = 0; i < snapshot->n; i++) {
		struct crdt_entry *en = snapshot->entries[i];

		if (en->type == CRDT_TYPE_LAST && en->number > limit)
			en->number = limit;
	}
}

int crypt_snapshot_take(struct crypt *x, const void *sealed, size_t n, bool *more, struct err *e)
{
	struct client_store *store = x->cfg.store;
	struct buf b = BUF_INIT;
	uint8_t key[PRIM_KEY];
	struct crdt other;
	int rv, done;

	crdt_init(&other);
	snapshot_key(x, key);
	buf_reserve(&b, n);
	rv = blob_open(key, x->cfg.account, sealed, n, &b);
	if (rv)
		err_set(e, rv,
			"what the server keeps for the devices of this account is not "
			"theirs");
	else
		rv = crdt_get(&other, b.data, b.len, e);
	if (!rv) {
		clamp_timestamps(x, &other);
		crdt_merge(&x->shared, &other);
		client_clock(x->client, crdt_clock(&other));
		store->ops->begin(store);
		rv = grown(x, e);
		done = store->ops->commit(store, rv ? NULL : e);
		rv = rv ? rv : done;
		crypt_fading_read(x, crypt_now_ms(x));
		*more = !is_ours(x, &b);
	}
	crdt_release(&other);
	prim_wipe(key, sizeof key);
	prim_wipe_buf(&b);
	return rv;
}

bool crypt_snapshot_due(const struct crypt *x)
{
	struct buf b = BUF_INIT;
	bool today = crypt_row_get(x, CRYPT_SHARED, 1, 0, &b) == 0 && b.len == 8 &&
		     get_u64(b.data) == crypt_now_ms(x) / DAY_MS;

	buf_release(&b);
	return !today && !alone(x);
}

void crypt_snapshot_seen(struct crypt *x)
{
	uint8_t day[8];

	put_u64(day, crypt_now_ms(x) / DAY_MS);
	crypt_row_put(x, CRYPT_SHARED, 1, 0, day, sizeof day);
}
