/* Selects, numbers, encrypts and transmits the outgoing messages of the client's delivery engine.
 * outbox_impl.h describes the design.
 *
 * Destinations share two resources, and no destination can hold either of them for long:
 *
 * - The window of a lane (base/proto/send_lane.h). New numbers come from the current lane. If its
 *   window is full and the oldest message in it is overdue, that message keeps the lane, and a free
 *   lane becomes the current one.
 * - The sends in flight on the connection. Pipelined messages may use half of them, and retries and
 *   automatic messages three quarters. The rest is for the first attempt of an idle destination.
 *
 * Messages are prepared in batches, so that one sync of the store covers the batch. That sync also
 * covers all earlier settlements, so a crash cannot restore a number that has left the window. */
#include "base/assert.h"
#include "base/minmax.h"
#include "base/proto/group_change.h"
#include "base/proto/message_class.h"
#include "client/delivery/outbox_impl.h"

#include <string.h>

#define BYTES_PER_SEND (14u << 10) /* the share of the bytes in flight for each send */
#define TTL_DEFAULT_S (30 * 86400)

static_assert(SEND_IN_FLIGHT_MAX * BYTES_PER_SEND + CLIENT_BODY_MAX + 2 * CLIENT_KEYS_MAX <=
		      1u << 20,
	      "the gateway allows 1 MiB in flight");

/* ---- scheduling -------------------------------------------------------------------------- */

static bool connection_has_room(const struct delivery_outbox *o, unsigned quarters)
{
	size_t limit = SEND_IN_FLIGHT_MAX / 4 * quarters;

	return o->n_active < limit && o->active_bytes < limit * BYTES_PER_SEND;
}

/* ---- lanes ------------------------------------------------------------------------------- */

static const struct outbox_item *oldest_in_window(const struct delivery_outbox *o)
{
	return list_empty(&o->window) ?
		       NULL :
		       container_of(o->window.next, struct outbox_item, window_link);
}

static bool window_is_full(const struct delivery_outbox *o)
{
	const struct outbox_item *oldest = oldest_in_window(o);

	return oldest && o->meta->counter + 1 - seq_counter(oldest->e.seq) >= SEND_WINDOW;
}

/* Returns the lowest free lane, or SEND_LANES. Low ones are preferred, because each lane that a
 * device has used occupies the server. */
static unsigned free_lane(const struct delivery_outbox *o)
{
	unsigned lane = 0;

	while (lane < SEND_LANES && o->lane_items[lane])
		lane++;
	return lane;
}

/* Gives up the messages of the lane that has been occupied the longest. Its voids get some time
 * before the next lane follows. Returns true if it gave up any. */
static bool vacate_lane(struct delivery_engine *eng)
{
	const struct outbox_item *oldest = NULL;
	unsigned lane;

	if (delivery_now(eng) < eng->outbox->evict_us)
		return false;
	eng->outbox->evict_us = delivery_now(eng) + DELIVERY_OVERDUE_MS * 1000ull;
	MAP_FOREACH(slot, &eng->outbox->by_seq) {
		const struct outbox_item *item = slot->val;

		if (item->e.cls != CLASS_VOID &&
		    (!oldest || seq_counter(item->e.seq) < seq_counter(oldest->e.seq)))
			oldest = item;
	}
	if (!oldest)
		return false;
	lane = seq_lane(oldest->e.seq);
	MAP_FOREACH(slot, &eng->outbox->by_seq) {
		struct outbox_item *item = slot->val;

		if (item->e.cls != CLASS_VOID && seq_lane(item->e.seq) == lane)
			outbox_withdraw(eng, item, "too-many-waiting");
	}
	return true;
}

/* Returns true if the current lane cannot take a number, and is not worth waiting for. */
static bool needs_new_lane(const struct delivery_engine *eng)
{
	const struct outbox_item *oldest = oldest_in_window(eng->outbox);

	return !oldest || (window_is_full(eng->outbox) && delivery_now(eng) >= oldest->overdue_us);
}

/* Returns false if no lane is free. */
static bool change_lane(struct delivery_outbox *o)
{
	unsigned lane = free_lane(o);

	if (lane == SEND_LANES)
		return false;
	while (list_pop(&o->window))
		;
	o->lane = lane;
	return true;
}

static void assign_number(struct delivery_engine *eng, struct outbox_item *item)
{
	const struct outbox_item *previous = outbox_previous(item);
	struct delivery_outbox *o = eng->outbox;

	item->e.seq = seq_of(o->lane, ++o->meta->counter);
	item->e.after = previous ? previous->e.seq : 0;
	item->overdue_us = delivery_now(eng) + DELIVERY_OVERDUE_MS * 1000ull;
	list_append(&o->window, &item->window_link);
	o->lane_items[o->lane]++;
	map_put(&o->by_seq, item->e.seq, item);
}

/* ---- preparing --------------------------------------------------------------------------- */

/* An automatic message is of no use once the server would have discarded it. */
static bool has_expired(const struct delivery_engine *eng, const struct client_entry *e)
{
	return e->automatic && e->cls != CLASS_VOID &&
	       clock_wall_ms(eng->cfg.clock) >
		       e->composed_ms + 1000ull * (e->ttl ? e->ttl : TTL_DEFAULT_S);
}

/* Gives a message its envelope and its number, and stores them with the cipher's new state. */
static enum delivery_encrypt_result complete_entry(struct delivery_engine *eng,
						   struct outbox_item *item, const char **problem)
{
	enum delivery_encrypt_result result = DELIVERY_ENCRYPT_OK;
	struct client_store *store = eng->cfg.store;
	struct client_out_envelope envelope;
	struct err e;

	store->ops->begin(store);
	if (outbox_needs_encryption(item)) {
		result = eng->cfg.cipher->ops->encrypt(eng->cfg.cipher, &item->e, &envelope,
						       problem);
		if (result == DELIVERY_ENCRYPT_OK)
			client_out_envelope_copy(&item->e.envelope, &envelope);
	}
	if (result == DELIVERY_ENCRYPT_OK) {
		if (!item->e.seq)
			assign_number(eng, item);
		outbox_store(eng, item);
	}
	/* The cipher may have written rows even if it produced no envelope. */
	eng->dirty = true;
	if (store->ops->commit(store, &e))
		delivery_store_failed(eng, &e);
	return result;
}

static void prepare(struct delivery_engine *eng, struct outbox_item *item)
{
	enum delivery_encrypt_result result = DELIVERY_ENCRYPT_OK;
	struct outbox_destination *d = item->destination;
	struct delivery_outbox *o = eng->outbox;
	const char *problem = NULL;

	if (!item->e.seq || outbox_needs_encryption(item))
		result = complete_entry(eng, item, &problem);
	if (result == DELIVERY_ENCRYPT_REJECTED) {
		outbox_withdraw(eng, item, problem);
		return;
	}
	if (result == DELIVERY_ENCRYPT_DEFERRED) {
		d->awaits_keys = true;
		if (problem)
			outbox_set_waiting(eng, d, problem, true);
	} else {
		/* The keys have arrived. Only an acknowledgement ends a wait for the server. */
		if (!d->failures)
			outbox_set_waiting(eng, d, "", false);
		item->state = SEND_PREPARED;
		item->active_bytes = item->e.cls == CLASS_VOID ?
					     0 :
				     item->e.encrypted ?
					     client_out_envelope_size(&item->e.envelope) :
					     item->e.body.len;
		list_append(&o->prepared, &item->state_link);
		o->n_active++;
		o->active_bytes += item->active_bytes;
	}
	outbox_schedule(o, d);
}

/* A successor must have a number in the lane of its predecessor, so that `after` can name it. */
static bool may_pipeline(const struct delivery_outbox *o, const struct outbox_item *item,
			 const struct outbox_item *previous)
{
	return connection_has_room(o, 2) &&
	       (item->e.seq || (!list_empty(&previous->window_link) && !window_is_full(o)));
}

/* Serves the first destination of a ready list. Returns false if the list must wait. */
static bool serve(struct delivery_engine *eng, enum outbox_ready kind)
{
	struct delivery_outbox *o = eng->outbox;
	struct outbox_destination *d;
	struct outbox_item *item, *previous;

	if (list_empty(&o->ready[kind]) ||
	    !connection_has_room(o, kind == READY_NEW || kind == READY_PROBE ? 4 : 3))
		return false;
	d = container_of(o->ready[kind].next, struct outbox_destination, link);
	item = outbox_next_item(d);
	previous = outbox_previous(item);
	if (item->e.corrupt || has_expired(eng, &item->e)) {
		outbox_withdraw(eng, item, item->e.corrupt ? "damaged" : "expired");
	} else if (previous && !may_pipeline(o, item, previous)) {
		list_remove(&d->link); /* the response to its predecessor schedules it again */
	} else if (!item->e.seq && o->meta->probe_due) {
		outbox_add_probe(eng);
	} else if (!item->e.seq && o->probe.n && d != &o->probe) {
		return false;
	} else if (!item->e.seq && needs_new_lane(eng) && !change_lane(o)) {
		o->ready_us = max_u64(o->evict_us, delivery_now(eng) + 1);
		return vacate_lane(eng);
	} else if (!item->e.seq && window_is_full(o)) {
		o->ready_us = oldest_in_window(o)->overdue_us;
		return false;
	} else {
		prepare(eng, item);
	}
	return true;
}

/* With a backlog, each ack admits one more message, and would cost one sync. Waiting until half of
 * the window is free shares that sync, while the other half keeps the server busy. Returns the time
 * until which that holds without further acks, or 0. */
static uint64_t batch_due_us(const struct delivery_engine *eng)
{
	unsigned n = 0;

	if (eng->outbox->n <= SEND_WINDOW)
		return 0;
	for (struct list *l = eng->outbox->window.prev; l != &eng->outbox->window; l = l->prev) {
		const struct outbox_item *item = container_of(l, struct outbox_item, window_link);

		if (item->state == SEND_IN_FLIGHT && delivery_now(eng) < item->overdue_us &&
		    ++n > SEND_WINDOW / 2)
			return item->overdue_us;
	}
	return 0;
}

static void prepare_batch(struct delivery_engine *eng)
{
	struct delivery_outbox *o = eng->outbox;

	o->ready_us = batch_due_us(eng);
	if (o->ready_us)
		return;
	for (unsigned idle = 0; idle < READY_LISTS && !eng->err.code;) {
		idle = serve(eng, o->turn) ? 0 : idle + 1;
		o->turn = (o->turn + 1) % READY_LISTS;
	}
}

/* ---- transmitting ------------------------------------------------------------------------ */

static void put_envelope_fields(struct wire *w, const struct client_out_envelope *p, bool group)
{
	if (p->body.len)
		wire_put(w, W_BODY, p->body.data, p->body.len);
	if (group) {
		wire_set(w, W_GEPOCH, p->list_epoch);
		return;
	}
	wire_put(w, W_KEYS, p->keys.data, p->keys.len);
	wire_set(w, W_LIST, p->list_epoch);
	if (!p->own_keys.len)
		return;
	wire_put(w, W_OWN, p->own_keys.data, p->own_keys.len);
	wire_set(w, W_OWNLIST, p->own_list_epoch);
}

static void build_send_frame(struct delivery_engine *eng, const struct outbox_item *item)
{
	uint8_t *mid = eng->outbox->frame_mid;
	struct wire *w = &eng->w;

	memcpy(mid, item->e.mid, sizeof item->e.mid);
	if (item->e.cls == CLASS_VOID && !item->conflicted)
		mid[0] ^= 0xff;
	wire_start(w, WIRE_SEND);
	wire_set(w, W_ID, item->request_id);
	wire_set(w, W_SEQ, item->e.seq);
	wire_set(w, W_AFTER, item->e.after);
	wire_set(w, W_TO, item->e.to);
	wire_put(w, W_MID, mid, sizeof item->e.mid);
	wire_set(w, W_CLASS, item->e.cls);
	/* A void carries no timestamp, because the timestamp may have caused the rejection. */
	wire_set(w, W_SEEN, item->e.cls ? item->e.seen : 0);
	if (item->e.cls == CLASS_VOID)
		return;
	if (item->e.encrypted)
		put_envelope_fields(w, &item->e.envelope, is_group_id(item->e.to));
	else
		wire_put(w, W_BODY, item->e.body.data, item->e.body.len);
	if (item->e.ttl)
		wire_set(w, W_TTL, item->e.ttl);
	if (item->e.flags)
		wire_set(w, W_FLAGS, item->e.flags);
}

static struct outbox_item *first_in(const struct list *l)
{
	return list_empty(l) ? NULL : container_of(l->next, struct outbox_item, state_link);
}

bool outbox_next(struct delivery_engine *eng)
{
	struct delivery_outbox *o = eng->outbox;
	struct outbox_item *item;

	if (list_empty(&o->prepared))
		prepare_batch(eng);
	item = first_in(&o->prepared);
	if (!item || eng->err.code || (item->sync_gen >= eng->sync_gen && !delivery_sync(eng)))
		return false;
	list_remove(&item->state_link);
	list_append(&o->in_flight, &item->state_link);
	item->state = SEND_IN_FLIGHT;
	item->sent_us = delivery_now(eng);
	item->request_id = ++eng->id;
	build_send_frame(eng, item);
	return true;
}

/* ---- timers and disconnection ------------------------------------------------------------ */

void outbox_disconnected(struct delivery_engine *eng)
{
	struct outbox_item *item;

	while ((item = first_in(&eng->outbox->in_flight)) ||
	       (item = first_in(&eng->outbox->prepared)))
		outbox_requeue(eng->outbox, item);
	AZ(eng->outbox->active_bytes);
}

size_t outbox_in_flight(const struct delivery_engine *eng)
{
	size_t n = 0;

	LIST_FOREACH(l, &eng->outbox->in_flight)
		n++;
	return n;
}

/* On a slow link, a message may still be behind the earlier ones in the transport. Their
 * acknowledgements therefore restart its timer (RFC 6298, 5.3). */
static uint64_t resend_due_us(const struct delivery_outbox *o, const struct outbox_item *item)
{
	return max_u64(item->sent_us, o->progress_us) + DELIVERY_RESEND_MS * 1000ull;
}

uint64_t outbox_deadline(const struct delivery_engine *eng)
{
	const struct outbox_item *item = first_in(&eng->outbox->in_flight);
	uint64_t deadline = min_u64(eng->outbox->retry_us,
				    eng->outbox->ready_us ? eng->outbox->ready_us : UINT64_MAX);

	return item ? min_u64(deadline, resend_due_us(eng->outbox, item)) : deadline;
}

void outbox_tick(struct delivery_engine *eng)
{
	struct delivery_outbox *o = eng->outbox;
	uint64_t now = delivery_now(eng);
	struct outbox_item *item;

	while ((item = first_in(&o->in_flight)) && now >= resend_due_us(eng->outbox, item))
		outbox_requeue(o, item);
	if (now >= o->ready_us)
		o->ready_us = 0;
	if (now < o->retry_us)
		return;
	o->retry_us = UINT64_MAX;
	LIST_FOREACH_SAFE(l, &o->delayed) {
		struct outbox_destination *d = container_of(l, struct outbox_destination, link);

		if (now < d->retry_us) {
			o->retry_us = min_u64(o->retry_us, d->retry_us);
			continue;
		}
		d->retry_us = 0;
		outbox_schedule(o, d);
	}
}
