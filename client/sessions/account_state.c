/* Stores, sends and merges the state that an account's devices share, such as read markers, labels
 * and muted conversations. Updates travel as messages to the other devices, and a new device starts
 * from an encrypted snapshot on the server. See account_state.h. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "client/sessions/account_state.h"
#include "client/sessions/outgoing.h"
#include "client/sessions/peers.h"

#include <stdlib.h>
#include <string.h>

enum { CHUNK_SIZE = 256 << 10, CHUNKS_MAX = 4 }; /* a row holds 512 KiB */
static_assert(CRDT_MAX <= CHUNK_SIZE * CHUNKS_MAX, "the largest document must fit in its rows");

#define NOTICES_MAX 32 /* per run; the daily synchronization covers the rest */

#define DELETION_LEAD_MS 120000 /* exceeds the clock error that timeline/erase.c allows for */

/* Pending deltas get provisional timestamps above all real ones. */
#define PENDING_LAMPORT_BASE (1ull << 62)

struct account_state {
	struct crdt merged; /* without pending deltas */
	struct crdt view;   /* with pending deltas; rebuilt if view_stale */
	bool view_stale;
	bool snapshot_requested;   /* see account_state_take_snapshot_request() */
	unsigned snapshot_notices; /* sent since loading */
};

/* ---- storage ----------------------------------------------------------------------------- */

static void store_document(struct session_manager *m, const struct buf *b)
{
	uint32_t i;
	size_t offset = 0;

	for (i = 0; i < CHUNKS_MAX; i++) {
		size_t n = b->len - offset < CHUNK_SIZE ? b->len - offset : CHUNK_SIZE;

		if (n || key_rows_get(&m->rows, KEYSTORE_ACCOUNT_STATE, 0, i))
			sessions_row_put(m, KEYSTORE_ACCOUNT_STATE, 0, i, b->data + offset, n);
		offset += n;
	}
}

static int load_document(struct crdt *d, const struct key_rows *rows, const struct vault *v,
			 struct err *e)
{
	const struct client_row *row;
	struct buf b = BUF_INIT;
	size_t size = 0;
	uint32_t i, n;
	int rv = 0;

	for (n = 0; (row = key_rows_get(rows, KEYSTORE_ACCOUNT_STATE, 0, n)); n++)
		size += row->len;
	buf_reserve(&b, size);
	for (i = 0; i < n && !rv; i++)
		if (sessions_row_decrypt(rows, v, KEYSTORE_ACCOUNT_STATE, 0, i, &b))
			rv = err_set(e, ERR_CHECKSUM,
				     "cannot load account state: the stored data is corrupt");
	if (!rv && n)
		rv = crdt_decode(d, b.data, b.len, e);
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

	if (r->table != KEYSTORE_PENDING_DELTA)
		return;
	s->seq = xrealloc(s->seq, (s->n + 1) * sizeof *s->seq);
	s->seq[s->n++] = r->id;
}

static void apply_pending_deltas(struct crdt *d, const struct key_rows *rows, const struct vault *v)
{
	struct seqs s = { 0 };
	size_t i;

	key_rows_each(rows, collect_pending_seq, &s);
	if (s.n)
		qsort(s.seq, s.n, sizeof *s.seq, compare_u64);
	for (i = 0; i < s.n; i++) {
		struct buf b = BUF_INIT;

		if (sessions_row_decrypt(rows, v, KEYSTORE_PENDING_DELTA, s.seq[i], 0, &b) == 0 &&
		    b.len > CRDT_TAG)
			crdt_apply(d, b.data + CRDT_TAG, b.len - CRDT_TAG,
				   PENDING_LAMPORT_BASE + s.seq[i], 0, b.data, NULL);
		prim_wipe_buf(&b);
	}
	free(s.seq);
}

int account_state_read(struct crdt *d, const struct key_rows *rows, const struct vault *v,
		       struct err *e)
{
	int rv = load_document(d, rows, v, e);

	if (!rv)
		apply_pending_deltas(d, rows, v);
	return rv;
}

void account_state_open(struct session_manager *m)
{
	m->account = xcalloc(1, sizeof *m->account);
}

void account_state_on_attached(struct session_manager *m)
{
	delivery_advance_clock(m->engine, crdt_max_lamport(&m->account->merged));
}

void account_state_load(struct session_manager *m)
{
	m->account->view_stale = true;
	if (load_document(&m->account->merged, &m->rows, m->cfg.vault, NULL) == 0)
		return;
	/* One of several chunks was lost. The next snapshot check recovers the state. */
	crdt_release(&m->account->merged);
	store_document(m, &(struct buf){ .data = (uint8_t[1]){ 0 } });
}

void account_state_free(struct session_manager *m)
{
	crdt_release(&m->account->merged);
	crdt_release(&m->account->view);
	free(m->account);
}

const struct crdt *account_state_get(struct session_manager *m)
{
	if (m->account->view_stale) {
		crdt_release(&m->account->view);
		crdt_merge(&m->account->view, &m->account->merged);
		apply_pending_deltas(&m->account->view, &m->rows, m->cfg.vault);
		m->account->view_stale = false;
	}
	return &m->account->view;
}

/* ---- merging --------------------------------------------------------------------------- */

static int fail_full(struct err *e)
{
	return err_set(e, ERR_FULL,
		       "cannot update account state: the size limit for labels and "
		       "conversation settings is reached");
}

/* Stores the merged document, or reverts the merge if the document has become too large. */
static int store_or_revert(struct session_manager *m, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv = 0;

	buf_reserve(&b, 4096);
	crdt_encode(&m->account->merged, &b);
	if (b.len > CRDT_MAX) {
		crdt_release(&m->account->merged);
		load_document(&m->account->merged, &m->rows, m->cfg.vault, NULL);
		rv = fail_full(e);
	} else {
		store_document(m, &b);
	}
	m->account->view_stale = true;
	prim_wipe_buf(&b);
	return rv;
}

static uint64_t latest_time_ms(const struct session_manager *m)
{
	return max_u64(sessions_now_ms(m), delivery_server_time_ms(m->engine));
}

/* The server rejects Lamport timestamps above a ceiling of about 2,048 per millisecond since
 * 1970. Half that rate stays below the ceiling even if this device's clock is decades fast. */
#define CLAMP_LAMPORT_PER_MS 1024

uint64_t account_state_lamport_limit(const struct session_manager *m)
{
	return max_u64(sessions_now_ms(m) * CLAMP_LAMPORT_PER_MS + 1, delivery_lamport(m->engine));
}

/* Limits the values of an update that was written at `lamport` and `time_ms` or earlier, and
 * advances the clock past them. They come from another device, which may have been stolen, and a
 * maximum cannot be lowered. All future messages could otherwise be erased or marked as read, and a
 * timestamp above the server's ceiling would make every later send fail. */
static void clamp_and_advance_clock(struct session_manager *m, struct crdt *update,
				    uint64_t lamport, uint64_t time_ms)
{
	uint64_t limit = max_u64(account_state_lamport_limit(m), lamport);

	for (size_t i = 0; i < update->n; i++) {
		struct crdt_entry *en = update->entries[i];

		if (crdt_is_timestamp(en))
			en->number = min_u64(en->number, limit);
		else if (en->table == CRDT_DELETED)
			en->number = min_u64(en->number, time_ms + DELETION_LEAD_MS);
	}
	delivery_advance_clock(m->engine, crdt_max_lamport(update));
}

/* The delta was written at `time_ms` or earlier. */
static int merge_delta(struct session_manager *m, struct bytes delta, uint64_t lamport,
		       uint64_t time_ms, uint32_t device, const uint8_t mid[CRDT_TAG],
		       struct err *e)
{
	struct crdt update;
	int rv;

	lamport += lamport == 0; /* the decoder rejects a timestamp of 0 */
	crdt_init(&update);
	rv = crdt_apply(&update, delta.data, delta.len, lamport, device, mid, e);
	clamp_and_advance_clock(m, &update, lamport, time_ms);
	crdt_merge(&m->account->merged, &update);
	crdt_release(&update);
	return rv ? rv : store_or_revert(m, e);
}

/* Merges a delta that has no server timestamp, using the local Lamport clock. The caller must
 * hold a store transaction, because the document can span several rows. */
static int merge_local_delta(struct session_manager *m, struct bytes delta,
			     const uint8_t mid[CRDT_TAG], struct err *e)
{
	uint64_t now = delivery_lamport(m->engine);

	now += now == 0;
	delivery_advance_clock(m->engine, now);
	return merge_delta(m, delta, now, latest_time_ms(m), m->cfg.device, mid, e);
}

uint64_t sessions_local_time(const struct session_manager *m, uint64_t server_ms, uint64_t sent_ms)
{
	uint64_t now_ms = sessions_now_ms(m), server_now_ms = delivery_server_time_ms(m->engine);

	if (!server_now_ms)
		server_now_ms = now_ms;
	return now_ms - min_u64(server_now_ms - min_u64(server_now_ms, server_ms),
				now_ms - min_u64(now_ms, sent_ms));
}

static void report_read_markers(struct session_manager *m, uint64_t time_ms)
{
	const struct sessions_event ev = { .type = SESSIONS_EV_READ_MARKERS, .time_ms = time_ms };

	if (m->cfg.event)
		m->cfg.event(m->cfg.arg, &ev);
}

static bool is_notice(struct bytes data)
{
	struct crdt delta;
	bool empty;

	crdt_init(&delta);
	empty = crdt_decode(&delta, data.data, data.len, NULL) == 0 && !delta.n;
	crdt_release(&delta);
	return empty;
}

void account_state_on_received(struct session_manager *m, const struct client_record *r,
			       const struct content *c)
{
	if (is_notice(c->data)) {
		account_state_request_snapshot(m);
		return;
	}
	merge_delta(m, c->data, r->lamport, r->time_ms, r->device, r->mid, NULL);
	report_read_markers(m, sessions_local_time(m, r->time_ms, c->sent_ms));
}

void account_state_on_settled(struct session_manager *m, const struct client_settled *d)
{
	struct buf b = BUF_INIT;

	if (sessions_row_get(m, KEYSTORE_PENDING_DELTA, d->id, 0, &b) == 0 && b.len > CRDT_TAG) {
		const struct bytes delta = bytes_of(b.data + CRDT_TAG, b.len - CRDT_TAG);

		if (d->outcome == CLIENT_ACKED)
			merge_delta(m, delta, d->lamport, latest_time_ms(m), m->cfg.device, b.data,
				    NULL);
		else if (d->to == m->cfg.account)
			merge_local_delta(m, delta, b.data, NULL);
		m->account->view_stale = true;
		sessions_row_put(m, KEYSTORE_PENDING_DELTA, d->id, 0, NULL, 0);
	}
	prim_wipe_buf(&b);
}

/* ---- local updates ----------------------------------------------------------------------- */

static bool is_only_device(const struct session_manager *m)
{
	const struct sessions_peer *own_account = peers_find(m, m->cfg.account);

	return own_account && own_account->has_list && !peers_has_other_devices(m, own_account);
}

/* Sends a message and stores its pending delta in one transaction. */
static int send_delta(struct session_manager *m, uint64_t to, struct content *c, struct bytes delta,
		      uint64_t *seq, struct err *e)
{
	struct client_store *store = m->cfg.store;
	struct buf row = BUF_INIT;
	int rv, commit_rv;

	store->ops->begin(store);
	rv = outgoing_add(m, to, c, 0, seq, e);
	if (!rv) {
		buf_reserve(&row, CRDT_TAG + delta.len);
		buf_put(&row, c->mid, CRDT_TAG);
		buf_put(&row, delta.data, delta.len);
		sessions_row_put(m, KEYSTORE_PENDING_DELTA, *seq, 0, row.data, row.len);
		m->account->view_stale = true;
	}
	commit_rv = store->ops->commit(store, rv ? NULL : e);
	prim_wipe_buf(&row);
	return rv ? rv : commit_rv;
}

/* A delta that does not fit would be visible only until it is settled. The user's change would then
 * vanish, and a module that maintains an entry would send it again for ever. */
static bool delta_fits(const struct session_manager *m, struct bytes delta)
{
	const uint8_t mid[CRDT_TAG] = { 0 };
	struct buf b = BUF_INIT;
	struct crdt trial;
	bool fits;

	crdt_init(&trial);
	crdt_merge(&trial, &m->account->merged);
	crdt_apply(&trial, delta.data, delta.len, delivery_lamport(m->engine) + 1, m->cfg.device,
		   mid, NULL);
	buf_reserve(&b, 4096);
	crdt_encode(&trial, &b);
	fits = b.len <= CRDT_MAX;
	prim_wipe_buf(&b);
	crdt_release(&trial);
	return fits;
}

int account_state_update(struct session_manager *m, const struct crdt *delta, struct err *e)
{
	struct client_store *store = m->cfg.store;
	struct content c = { .kind = CONTENT_STATE };
	struct buf b = BUF_INIT;
	uint8_t mid[CRDT_TAG];
	uint64_t seq;
	int rv, commit_rv;

	if (!delta->n)
		return 0;
	buf_reserve(&b, 4096);
	crdt_encode(delta, &b);
	if (is_only_device(m)) {
		rand_fill(m->cfg.rand, mid, sizeof mid);
		store->ops->begin(store);
		rv = merge_local_delta(m, buf_bytes(&b), mid, e);
		commit_rv = store->ops->commit(store, rv ? NULL : e);
		rv = rv ? rv : commit_rv;
	} else {
		c.data = buf_bytes(&b);
		rv = delta_fits(m, c.data) ? send_delta(m, m->cfg.account, &c, c.data, &seq, e) :
					     fail_full(e);
	}
	if (!rv)
		report_read_markers(m, sessions_now_ms(m));
	prim_wipe_buf(&b);
	return rv;
}

/* ---- conversation timers ----------------------------------------------------------------- */

uint32_t account_state_timer(const struct crdt *state, uint64_t account)
{
	uint8_t key[8];
	const struct crdt_entry *en = crdt_find(state, CRDT_TIMER,
						crdt_conversation_key(key, account));

	return en && en->value.len == 4 ? get_be32(en->value.data) : 0;
}

static void encode_timer_delta(struct buf *b, uint64_t conversation, uint32_t seconds)
{
	uint8_t key[8], value[4];
	struct crdt delta;

	crdt_init(&delta);
	put_be32(value, seconds);
	crdt_write(&delta, CRDT_TIMER, crdt_conversation_key(key, conversation),
		   bytes_of(value, seconds ? sizeof value : 0));
	crdt_encode(&delta, b);
	crdt_release(&delta);
}

int account_state_send_timer(struct session_manager *m, uint64_t account, struct content *c,
			     uint64_t *seq, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv;

	encode_timer_delta(&b, account, c->timer_s);
	rv = send_delta(m, account, c, buf_bytes(&b), seq, e);
	buf_release(&b);
	return rv;
}

void account_state_on_timer(struct session_manager *m, const struct client_record *r,
			    const struct content *c)
{
	struct buf b = BUF_INIT;

	/* A sender that has not been accepted may not set the timer of this account's messages. */
	if (!sessions_may_respond(m, r))
		return;
	encode_timer_delta(&b, r->from == m->cfg.account ? c->conversation : r->from, c->timer_s);
	merge_delta(m, buf_bytes(&b), r->lamport, r->time_ms, r->device, r->mid, NULL);
	buf_release(&b);
}

/* ---- the snapshot ---------------------------------------------------------------------- */

static void derive_snapshot_key(struct session_manager *m, uint8_t key[PRIM_KEY])
{
	uint8_t state_key[PRIM_KEY];

	sessions_state_key(m, state_key);
	blob_derive_key(key, BLOB_STATE, state_key);
	prim_wipe(state_key, sizeof state_key);
}

void account_state_export_snapshot(struct session_manager *m, struct buf *out)
{
	struct buf b = BUF_INIT;
	uint8_t key[PRIM_KEY];

	derive_snapshot_key(m, key);
	buf_reserve(&b, 4096);
	crdt_encode(&m->account->merged, &b);
	blob_encrypt(key, m->cfg.account, b.data, b.len, m->cfg.rand, out);
	prim_wipe(key, sizeof key);
	prim_wipe_buf(&b);
}

/* The encoding is deterministic, so documents can be compared as bytes. */
static bool equals_local_state(const struct session_manager *m, const struct buf *document)
{
	struct buf b = BUF_INIT;
	bool same;

	buf_reserve(&b, 4096);
	crdt_encode(&m->account->merged, &b);
	same = b.len == document->len && memcmp(b.data, document->data, b.len) == 0;
	prim_wipe_buf(&b);
	return same;
}

int account_state_merge(struct session_manager *m, struct crdt *other, struct err *e)
{
	struct client_store *store = m->cfg.store;
	int rv, commit_rv;

	clamp_and_advance_clock(m, other, 0, latest_time_ms(m));
	crdt_merge(&m->account->merged, other);
	store->ops->begin(store);
	rv = store_or_revert(m, e);
	commit_rv = store->ops->commit(store, rv ? NULL : e);
	return rv ? rv : commit_rv;
}

int account_state_merge_snapshot(struct session_manager *m, const void *encrypted, size_t n,
				 bool *needs_upload, struct err *e)
{
	struct buf b = BUF_INIT;
	uint8_t key[PRIM_KEY];
	struct crdt other;
	int rv;

	crdt_init(&other);
	derive_snapshot_key(m, key);
	buf_reserve(&b, n);
	rv = blob_decrypt(key, m->cfg.account, encrypted, n, &b);
	if (rv)
		err_set(e, rv,
			"cannot decrypt the account state snapshot from the server: "
			"wrong key or corrupt data");
	else
		rv = crdt_decode(&other, b.data, b.len, e);
	if (!rv) {
		rv = account_state_merge(m, &other, e);
		report_read_markers(m, sessions_now_ms(m));
		*needs_upload = !equals_local_state(m, &b);
	}
	crdt_release(&other);
	prim_wipe(key, sizeof key);
	prim_wipe_buf(&b);
	return rv;
}

bool account_state_snapshot_due(const struct session_manager *m)
{
	struct buf b = BUF_INIT;
	bool today = sessions_row_get(m, KEYSTORE_ACCOUNT_STATE, 1, 0, &b) == 0 && b.len == 8 &&
		     get_u64(b.data) == sessions_now_ms(m) / DAY_MS;

	buf_release(&b);
	return !today && !is_only_device(m);
}

/* While the snapshot is due early, its row holds one of these in place of the day. */
enum snapshot_cause { CAUSE_NONE, CAUSE_REQUESTED, CAUSE_NOTICE_DUE };

static enum snapshot_cause snapshot_cause(const struct session_manager *m)
{
	struct buf b = BUF_INIT;
	bool early = sessions_row_get(m, KEYSTORE_ACCOUNT_STATE, 1, 0, &b) == 0 && b.len == 1;
	enum snapshot_cause cause = early ? b.data[0] : CAUSE_NONE;

	buf_release(&b);
	return cause;
}

static void request_snapshot(struct session_manager *m, uint8_t cause)
{
	if (cause > snapshot_cause(m))
		sessions_row_put(m, KEYSTORE_ACCOUNT_STATE, 1, 0, &cause, 1);
	m->account->snapshot_requested = true;
}

void account_state_request_snapshot(struct session_manager *m)
{
	request_snapshot(m, CAUSE_REQUESTED);
}

void account_state_on_unreadable(struct session_manager *m, uint32_t device)
{
	sessions_renew_session(m, m->cfg.account, device);
	request_snapshot(m, CAUSE_NOTICE_DUE);
}

bool account_state_snapshot_overdue(const struct session_manager *m)
{
	return snapshot_cause(m) != CAUSE_NONE && !is_only_device(m);
}

/* The limit ends an exchange between devices that cannot decrypt each other's notices. */
static void send_notice(struct session_manager *m)
{
	struct content c = { .kind = CONTENT_STATE };
	struct buf b = BUF_INIT;
	struct crdt empty;
	uint64_t id;

	if (m->account->snapshot_notices == NOTICES_MAX || is_only_device(m))
		return;
	m->account->snapshot_notices++;
	crdt_init(&empty);
	crdt_encode(&empty, &b);
	c.data = buf_bytes(&b);
	outgoing_send(m, m->cfg.account, &c, 0, &id, NULL);
	buf_release(&b);
}

bool account_state_take_snapshot_request(struct session_manager *m)
{
	bool requested = m->account->snapshot_requested;

	m->account->snapshot_requested = false;
	return requested;
}

/* The upload may succeed although its response is lost. */
void account_state_on_uploading(struct session_manager *m)
{
	const uint8_t cause = CAUSE_NOTICE_DUE;

	if (snapshot_cause(m) == CAUSE_REQUESTED)
		sessions_row_put(m, KEYSTORE_ACCOUNT_STATE, 1, 0, &cause, 1);
}

void account_state_snapshot_checked(struct session_manager *m)
{
	uint8_t day[8];

	if (snapshot_cause(m) == CAUSE_NOTICE_DUE)
		send_notice(m);
	if (m->account->snapshot_requested) /* again, and possibly after the fetch */
		return;
	put_u64(day, sessions_now_ms(m) / DAY_MS);
	sessions_row_put(m, KEYSTORE_ACCOUNT_STATE, 1, 0, day, sizeof day);
}
