/* Keeps the envelopes that wait for a device list, a group change, a sender key or their body. The
 * envelopes are in the key store, and only an index is in memory. One that exceeds a limit is not
 * lost: it is reported as undecryptable, and its message is requested again. See inbound.h.
 *
 * A row holds origin u8, since_ms u64, reported u8, kind u8, list epoch u32, cutoff epoch u32,
 * offset u64, resent group u64, the length-prefixed key, and a struct client_record. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/proto/wire.h"
#include "client/sessions/deferred.h"
#include "client/sessions/group_table.h"
#include "client/sessions/inbound.h"
#include "client/sessions/peers.h"
#include "client/sessions/unreadable.h"

#include <stdlib.h>

#define OVERHEAD_BYTES 2048 /* charged for each envelope, which limits their number too */

static const struct {
	uint64_t per_sender, total;
} limits[ORIGINS] = {
	[ORIGIN_CONTACT] = { 32 << 20, 256 << 20 },
	[ORIGIN_MEMBER] = { 32 << 20, 256 << 20 },
	[ORIGIN_STRANGER] = { 1 << 20, 16 << 20 },
};

/* ---- Rows -------------------------------------------------------------------------------- */

static uint64_t group_of(const struct delivery_in_envelope *envelope)
{
	return envelope->resent_group ? envelope->resent_group : envelope->record.group;
}

static void encode_row(struct buf *b, const struct deferred_entry *entry,
		       const struct delivery_in_envelope *envelope)
{
	buf_u8(b, (uint8_t)entry->origin);
	buf_u64(b, entry->since_ms);
	buf_u8(b, entry->reported);
	buf_u8(b, envelope->kind);
	buf_u32(b, envelope->list_epoch);
	buf_u32(b, envelope->cutoff_epoch);
	buf_u64(b, envelope->offset);
	buf_u64(b, envelope->resent_group);
	buf_lv(b, envelope->key, envelope->key_len);
	client_record_put(b, &envelope->record);
}

static bool decode_row(const struct buf *b, struct deferred_entry *entry,
		       struct delivery_in_envelope *envelope)
{
	struct cursor c = cursor_of(b->data, b->len);
	size_t n;

	*entry = (struct deferred_entry){ .origin = cursor_u8(&c),
					  .bytes = (uint32_t)b->len + OVERHEAD_BYTES };
	entry->since_ms = cursor_u64(&c);
	entry->reported = cursor_u8(&c);
	memset(envelope, 0, sizeof *envelope);
	envelope->kind = cursor_u8(&c);
	envelope->list_epoch = cursor_u32(&c);
	envelope->cutoff_epoch = cursor_u32(&c);
	envelope->offset = cursor_u64(&c);
	envelope->resent_group = cursor_u64(&c);
	envelope->key = cursor_lv(&c, WIRE_KEY_BYTES_MAX, &n);
	envelope->key_len = (uint32_t)n;
	if (c.bad || !client_record_get(&envelope->record, c.p, cursor_left(&c)))
		return false;
	envelope->record.form = CLIENT_ENCRYPTED;
	entry->n = envelope->record.n;
	entry->from = envelope->record.from;
	entry->group = group_of(envelope);
	return entry->n && entry->origin < ORIGINS;
}

/* ---- The index --------------------------------------------------------------------------- */

static uint64_t sender_bytes(const struct deferred *d, const struct deferred_entry *entry)
{
	return (uintptr_t)map_get(&d->sender_bytes[entry->origin], entry->from);
}

/* The sender of a resent message can name a group that does not exist. Any of the messages can keep
 * it in memory, so each one pays. */
static uint32_t group_bytes(const struct session_manager *m, uint64_t group)
{
	const struct sessions_group *g = groups_find(m, group);

	return group && (!g || g->only_deferred) ? sizeof(struct sessions_group) : 0;
}

static bool has_room(const struct deferred *d, const struct deferred_entry *entry, uint64_t bytes)
{
	return sender_bytes(d, entry) + bytes <= limits[entry->origin].per_sender &&
	       d->bytes[entry->origin] + bytes <= limits[entry->origin].total;
}

static void set_bytes(struct deferred *d, struct deferred_entry *entry, uint32_t bytes)
{
	uint64_t of_sender = sender_bytes(d, entry) - entry->bytes + bytes;

	d->bytes[entry->origin] = d->bytes[entry->origin] - entry->bytes + bytes;
	if (of_sender)
		map_put(&d->sender_bytes[entry->origin], entry->from, (void *)(uintptr_t)of_sender);
	else
		map_del(&d->sender_bytes[entry->origin], entry->from);
	entry->bytes = bytes;
}

static struct deferred_entry *append(struct deferred_queue *queue,
				     const struct deferred_entry *entry)
{
	ARRAY_MAKE_ROOM(queue->entries, queue->n, queue->cap, 4);
	queue->entries[queue->n] = *entry;
	return &queue->entries[queue->n++];
}

static struct deferred_queue *group_queue(struct session_manager *m, uint64_t group)
{
	struct sessions_group *g = groups_find(m, group);

	if (!g) {
		g = groups_find_or_add(m, group);
		g->only_deferred = true;
	}
	return &g->deferred;
}

static void add_entry(struct session_manager *m, struct deferred_entry entry, uint32_t bytes)
{
	struct deferred_queue *queue =
		entry.group ? group_queue(m, entry.group) :
			      &peers_touch(m, entry.from, entry.origin)->inbound.deferred;
	struct deferred_entry *slot = append(queue, &entry);

	/* An entry that comes from its sender's queue can be older than the last ones. */
	for (; slot > queue->entries && slot[-1].n > entry.n; slot--)
		*slot = slot[-1];
	*slot = entry;
	slot->bytes = 0;
	set_bytes(m->deferred, slot, bytes);
	m->deferred->last_n = max_u64(m->deferred->last_n, entry.n);
}

void deferred_load(struct session_manager *m, const struct buf *row)
{
	struct delivery_in_envelope envelope;
	struct deferred_entry entry;

	if (decode_row(row, &entry, &envelope))
		append(&m->deferred->loaded, &entry);
}

static int compare_entries(const void *a, const void *b)
{
	const struct deferred_entry *x = a, *y = b;

	return x->n < y->n ? -1 : x->n > y->n;
}

void deferred_resume(struct session_manager *m)
{
	struct deferred_queue *loaded = &m->deferred->loaded;

	if (loaded->n)
		qsort(loaded->entries, loaded->n, sizeof *loaded->entries, compare_entries);
	for (size_t i = 0; i < loaded->n; i++) {
		const struct deferred_entry *entry = &loaded->entries[i];

		add_entry(m, *entry, entry->bytes + group_bytes(m, entry->group));
		if (entry->group)
			groups_find(m, entry->group)->want_decrypt = true;
		else
			inbound_lookup(m, entry->from, entry->origin);
	}
	free(loaded->entries);
	*loaded = (struct deferred_queue){ 0 };
}

void deferred_free(struct deferred *d)
{
	for (enum origin origin = 0; origin < ORIGINS; origin++)
		map_release(&d->sender_bytes[origin]);
	free(d->loaded.entries);
}

/* ---- Deferring and retrying -------------------------------------------------------------- */

enum delivery_decrypt_result deferred_keep(struct session_manager *m,
					   const struct delivery_in_envelope *envelope,
					   uint32_t key_id)
{
	const struct client_record *r = &envelope->record;
	struct deferred *d = m->deferred;
	struct deferred_entry added = { .n = r->n, .from = r->from, .group = group_of(envelope) };
	/* A resent message moves to its group's queue once it has been decrypted. */
	bool is_new = !d->retrying || d->retrying->group != added.group;
	struct deferred_entry *entry = is_new ? &added : d->retrying;
	struct buf row = BUF_INIT;
	uint32_t bytes;
	bool kept;

	entry->key_id = key_id;
	if (!is_new && !d->fetched)
		return DELIVERY_DECRYPT_DEFERRED;
	if (is_new && d->retrying)
		deferred_consume(m);
	if (is_new) {
		added.origin = inbound_origin(m, r);
		added.since_ms = sessions_now_ms(m);
	}
	encode_row(&row, entry, envelope);
	bytes = (uint32_t)row.len + OVERHEAD_BYTES + group_bytes(m, added.group);
	kept = bytes <= entry->bytes || has_room(d, entry, bytes - entry->bytes);
	if (kept)
		sessions_row_put(m, KEYSTORE_DEFERRED, r->n, 0, row.data, row.len);
	prim_wipe_buf(&row);
	if (!kept && r->group && !key_id && !groups_may_show_placeholder(m, r))
		return DELIVERY_DECRYPT_SILENT;
	if (!kept)
		return sessions_on_unreadable(m, r, "too many messages are waiting for keys");
	if (is_new)
		add_entry(m, added, bytes);
	else
		set_bytes(d, entry, bytes);
	return DELIVERY_DECRYPT_DEFERRED;
}

void deferred_mark_reported(struct session_manager *m, const struct delivery_in_envelope *envelope)
{
	struct buf row = BUF_INIT;

	m->deferred->retrying->reported = true;
	encode_row(&row, m->deferred->retrying, envelope);
	sessions_row_put(m, KEYSTORE_DEFERRED, envelope->record.n, 0, row.data, row.len);
	buf_release(&row);
}

/* The entry stays in its queue, with 0 bytes, until remove_consumed(). */
static void consume(struct session_manager *m, struct deferred_entry *entry)
{
	sessions_row_put(m, KEYSTORE_DEFERRED, entry->n, 0, NULL, 0);
	set_bytes(m->deferred, entry, 0);
}

void deferred_consume(struct session_manager *m)
{
	consume(m, m->deferred->retrying);
}

static void remove_consumed(struct deferred_queue *queue)
{
	size_t kept = 0;

	for (size_t i = 0; i < queue->n; i++)
		if (queue->entries[i].bytes)
			queue->entries[kept++] = queue->entries[i];
	queue->n = kept;
	if (kept)
		return;
	free(queue->entries);
	*queue = (struct deferred_queue){ 0 };
}

void deferred_discard(struct session_manager *m, struct deferred_queue *queue)
{
	for (size_t i = 0; i < queue->n; i++)
		consume(m, &queue->entries[i]);
	remove_consumed(queue);
}

/* A message is authorized as of its pointer's arrival, so it must have existed by then. */
static bool matches_pointer(struct bytes signature, const struct buf *body)
{
	return signature.len == SIGN_LEN && body->len >= SIGN_LEN &&
	       memcmp(signature.data, body->data + body->len - SIGN_LEN, SIGN_LEN) == 0;
}

static void retry_entry(struct session_manager *m, struct deferred_entry *entry,
			const struct buf *body)
{
	struct delivery_in_envelope envelope;
	struct deferred_entry stored;
	struct buf row = BUF_INIT;

	m->deferred->retrying = entry;
	m->deferred->fetched = body != NULL;
	if (sessions_row_get(m, KEYSTORE_DEFERRED, entry->n, 0, &row) ||
	    !decode_row(&row, &stored, &envelope)) {
		deferred_consume(m);
	} else {
		if (body) {
			envelope.offset = 0;
			envelope.record.body = matches_pointer(envelope.record.body, body) ?
						       buf_bytes(body) :
						       bytes_of(NULL, 0);
		}
		delivery_decrypt_deferred(m->engine, &envelope);
	}
	m->deferred->retrying = NULL;
	prim_wipe_buf(&row);
}

void deferred_retry(struct session_manager *m, struct deferred_queue *queue)
{
	for (size_t i = 0; m->engine && i < queue->n; i++)
		if (queue->entries[i].bytes && !queue->entries[i].key_id)
			retry_entry(m, &queue->entries[i], NULL);
	remove_consumed(queue);
}

/* The deferred_retry() that follows the last fetch removes the entries. */
void deferred_retry_fetched(struct session_manager *m, struct deferred_queue *queue, uint64_t n,
			    const struct buf *body)
{
	const struct deferred_entry wanted = { .n = n };
	struct deferred_entry *entry = queue->n ? bsearch(&wanted, queue->entries, queue->n,
							  sizeof wanted, compare_entries) :
						  NULL;

	if (entry && entry->bytes)
		retry_entry(m, entry, body);
}
