/* The outbox of the client's delivery engine: the queue of each destination, and the handling of
 * the server's responses. outbox_impl.h describes the design.
 *
 * A response to a message in flight has one of these effects:
 *
 *   ack or 404       the message is settled
 *   429 or 5xx       its destination backs off, and then sends one message at a time
 *   `gap`            it is sent again after its predecessor, which its `after` field names
 *   device mismatch  it is encrypted again, and keeps its number
 *   other errors     it is replaced by a void */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/backoff.h"
#include "base/minmax.h"
#include "base/proto/group_change.h"
#include "base/proto/message_class.h"
#include "client/delivery/outbox_impl.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* A destination may have this many messages of each sort even when others fill the outbox. */
#define BACKLOG_RESERVED 8
#define AUTOMATIC_BACKLOG_MAX 512

static void init_destination(struct outbox_destination *d, uint64_t to, unsigned window)
{
	*d = (struct outbox_destination){ .to = to, .window = window, .waiting = "" };
	list_init(&d->items);
	list_init(&d->link);
}

struct outbox_item *outbox_next_item(const struct outbox_destination *d)
{
	unsigned i = 0;

	LIST_FOREACH(l, &d->items) {
		struct outbox_item *item = container_of(l, struct outbox_item, link);

		if (i++ == d->window)
			break;
		if (item->state == SEND_QUEUED)
			return item;
	}
	return NULL;
}

bool outbox_needs_encryption(const struct outbox_item *item)
{
	return item->e.encrypted && item->e.cls != CLASS_VOID && !item->e.envelope.body.data;
}

void outbox_schedule(struct delivery_outbox *o, struct outbox_destination *d)
{
	const struct outbox_item *item = outbox_next_item(d);

	list_remove(&d->link);
	if (d->retry_us) {
		list_append(&o->delayed, &d->link);
		o->retry_us = min_u64(o->retry_us, d->retry_us);
	} else if (item && !(d->awaits_keys && outbox_needs_encryption(item))) {
		list_append(&o->ready[d == &o->probe	     ? READY_PROBE :
				      item->e.seq	     ? READY_RETRY :
				      d->n == d->n_automatic ? READY_AUTOMATIC :
							       READY_NEW],
			    &d->link);
	}
}

void outbox_requeue(struct delivery_outbox *o, struct outbox_item *item)
{
	if (item->state != SEND_QUEUED) {
		list_remove(&item->state_link);
		o->n_active--;
		o->active_bytes -= item->active_bytes;
		item->state = SEND_QUEUED;
	}
	outbox_schedule(o, item->destination);
}

void outbox_open(struct delivery_engine *eng)
{
	struct delivery_outbox *o = eng->outbox = xcalloc(1, sizeof *o);

	o->meta = &eng->meta;
	map_init(&o->destinations);
	map_init(&o->by_seq);
	init_destination(&o->probe, eng->cfg.account, 1);
	for (unsigned i = 0; i < READY_LISTS; i++)
		list_init(&o->ready[i]);
	list_init(&o->delayed);
	list_init(&o->prepared);
	list_init(&o->in_flight);
	list_init(&o->window);
	o->retry_us = UINT64_MAX;
}

static void free_item(struct outbox_item *item)
{
	client_out_envelope_release(&item->e.envelope);
	free((void *)(uintptr_t)item->e.body.data);
	free(item);
}

static void free_items(struct outbox_destination *d)
{
	struct list *l;

	while ((l = list_pop(&d->items)))
		free_item(container_of(l, struct outbox_item, link));
}

void outbox_free(struct delivery_outbox *o)
{
	MAP_FOREACH(slot, &o->destinations) {
		free_items(slot->val);
		free(slot->val);
	}
	free_items(&o->probe);
	map_release(&o->destinations);
	map_release(&o->by_seq);
	free(o);
}

/* A probe is a void that replaces no message. */
static bool is_probe(const struct client_entry *e)
{
	return e->cls == CLASS_VOID && !e->problem[0] && !e->corrupt;
}

static struct outbox_destination *find_or_add_destination(struct delivery_engine *eng, uint64_t to)
{
	struct outbox_destination *d = map_get(&eng->outbox->destinations, to);

	if (d)
		return d;
	d = xmalloc(sizeof *d);
	init_destination(d, to, eng->cfg.detect_rollback ? 1 : SEND_WINDOW);
	map_put(&eng->outbox->destinations, to, d);
	return d;
}

static struct outbox_item *add_item(struct delivery_engine *eng, const struct client_entry *e)
{
	struct delivery_outbox *o = eng->outbox;
	struct outbox_destination *d = is_probe(e) ? &o->probe :
						     find_or_add_destination(eng, e->to);
	struct outbox_item *item = xcalloc(1, sizeof *item);

	item->e = *e;
	item->e.body.data = e->body.len ? memcpy(xmalloc(e->body.len), e->body.data, e->body.len) :
					  NULL;
	client_out_envelope_copy(&item->e.envelope, &e->envelope);
	item->destination = d;
	list_append(&d->items, &item->link);
	list_init(&item->state_link);
	list_init(&item->window_link);
	if (e->seq) {
		map_put(&o->by_seq, e->seq, item);
		o->lane_items[seq_lane(e->seq)]++;
		o->meta->counter = max_u64(o->meta->counter, seq_counter(e->seq));
	}
	d->n++;
	d->n_automatic += e->automatic;
	o->n++;
	o->n_blocked += d->blocked;
	o->bytes += e->body.len;
	o->meta->id = max_u64(o->meta->id, e->id);
	/* A destination that is listed keeps its place, unless it now has priority. */
	if (list_empty(&d->link) || (!e->automatic && d->n - d->n_automatic == 1))
		outbox_schedule(o, d);
	return item;
}

static void unlink_item(struct delivery_outbox *o, struct outbox_item *item)
{
	struct outbox_destination *d = item->destination;

	list_remove(&item->link);
	list_remove(&item->window_link);
	if (item->e.seq) {
		map_del(&o->by_seq, item->e.seq);
		o->lane_items[seq_lane(item->e.seq)]--;
	}
	d->n--;
	d->n_automatic -= item->e.automatic;
	o->n--;
	o->n_blocked -= d->blocked;
	o->bytes -= item->e.body.len;
	if (!d->n) {
		d->awaits_keys = false;
		d->failures = 0;
		d->retry_us = 0;
	}
	outbox_requeue(o, item);
}

void outbox_store(struct delivery_engine *eng, struct outbox_item *item)
{
	struct err e;

	item->sync_gen = eng->sync_gen;
	eng->dirty = true;
	if (eng->cfg.store->ops->put(eng->cfg.store, &item->e, &e))
		delivery_store_failed(eng, &e);
}

/* Stored values go into frames unchanged, and the encoder asserts their ranges. */
static bool is_encodable(const struct delivery_outbox *o, const struct client_entry *e)
{
	if (e->envelope.body.data && !e->envelope.keys.len && !is_group_id(e->to))
		return false;
	return e->seq <= WIRE_U_MAX && e->after <= WIRE_U_MAX && e->seen <= WIRE_U_MAX &&
	       e->cls <= CLASS_STATE && !map_get(&o->by_seq, e->seq);
}

static void load_entry(void *arg, const struct client_entry *e)
{
	struct delivery_engine *eng = arg;

	if (!is_encodable(eng->outbox, e)) {
		eng->outbox->invalid_id = e->id;
		return;
	}
	/* The cipher may keep state for a corrupt entry, so it must learn the outcome. */
	add_item(eng, e)->e.encrypted |= e->corrupt && eng->cfg.cipher;
}

static int check_loaded_state(const struct delivery_engine *eng, const struct client_meta *m,
			      struct err *e)
{
	if (m->cursor > WIRE_U_MAX || m->lamport > WIRE_U_MAX ||
	    m->counter > SEND_COUNTER_MAX - eng->outbox->n - 1)
		return err_set(e, ERR_CORRUPT,
			       "cannot load the device store: its inbox cursor, send counter "
			       "or Lamport clock is out of range");
	if (eng->outbox->invalid_id)
		return err_set(e, ERR_CORRUPT,
			       "cannot load the device store: outbox entry %" PRIu64
			       " has a field that is out of range",
			       eng->outbox->invalid_id);
	return 0;
}

int outbox_load(struct delivery_engine *eng, struct err *e)
{
	struct client_meta m = { 0 };
	int rv = eng->cfg.store->ops->load(eng->cfg.store, &m, load_entry, eng, e);

	if (!rv)
		rv = check_loaded_state(eng, &m, e);
	m.id = max_u64(m.id, eng->meta.id);
	m.counter = max_u64(m.counter, eng->meta.counter);
	eng->meta = m;
	return rv;
}

/* ---- enqueueing -------------------------------------------------------------------------- */

/* Returns true if the outbox is less than `quarters` / 4 full. */
static bool is_below(const struct delivery_outbox *o, unsigned quarters)
{
	return o->n < DELIVERY_OUTBOX_MAX / 4 * quarters &&
	       o->bytes + CLIENT_ENCRYPTED_MAX <= DELIVERY_OUTBOX_BYTES_MAX / 4 * quarters;
}

/* Long backlogs share the first quarter of the outbox. Automatic messages never use the last. */
bool delivery_has_room(const struct delivery_engine *eng, uint64_t to, bool automatic)
{
	const struct outbox_destination *d = map_get(&eng->outbox->destinations, to);
	size_t n = !d ? 0 : automatic ? d->n_automatic : d->n - d->n_automatic;

	if (n < BACKLOG_RESERVED)
		return is_below(eng->outbox, automatic ? 3 : 4);
	return n < (automatic ? AUTOMATIC_BACKLOG_MAX : DELIVERY_BACKLOG) &&
	       is_below(eng->outbox, 1);
}

static int validate_draft(const struct delivery_engine *eng, const struct delivery_draft *draft,
			  struct err *e)
{
	const struct delivery_outbox *o = eng->outbox;
	size_t limit = draft->encrypted ? CLIENT_ENCRYPTED_MAX : CLIENT_BODY_MAX;

	if (draft->to == 0 || draft->cls < CLASS_MESSAGE || draft->cls > CLASS_STATE)
		return err_set(e, ERR_INVALID,
			       "cannot send: a destination and a class from 1 to 6 are "
			       "required");
	if (draft->body_len > limit)
		return err_set(e, ERR_TOO_LARGE,
			       "cannot send: the message is %zu bytes, the limit is %zu",
			       draft->body_len, limit);
	AN(!draft->encrypted || (eng->cfg.cipher && draft->mid));
	if (!is_below(o, 4))
		return err_set(e, ERR_FULL, "cannot send: the outbox is full with %zu messages",
			       o->n);
	if (draft->automatic && !delivery_has_room(eng, draft->to, true))
		return err_set(e, ERR_FULL,
			       "cannot send: %zu messages are waiting for this destination",
			       delivery_backlog(eng, draft->to));
	/* Each item, this message and a probe may still need a number. */
	if (o->meta->counter + o->n + 2 > SEND_COUNTER_MAX)
		return err_set(e, ERR_FULL,
			       "cannot send: this device has exhausted its sequence numbers");
	return 0;
}

static void enqueue(struct delivery_engine *eng, const struct delivery_draft *draft)
{
	struct client_entry entry = { .id = eng->meta.id + 1,
				      .to = draft->to,
				      .seen = eng->meta.lamport,
				      .composed_ms = clock_wall_ms(eng->cfg.clock),
				      .cls = draft->cls,
				      .ttl = draft->ttl,
				      .flags = draft->flags,
				      .encrypted = draft->encrypted,
				      .automatic = draft->automatic,
				      .body = bytes_of(draft->body, draft->body_len) };

	if (draft->mid)
		memcpy(entry.mid, draft->mid, sizeof entry.mid);
	else
		rand_fill(eng->cfg.rand, entry.mid, sizeof entry.mid);
	outbox_store(eng, add_item(eng, &entry));
}

int delivery_send(struct delivery_engine *eng, const struct delivery_draft *draft, uint64_t *id,
		  struct err *e)
{
	int rv = validate_draft(eng, draft, e);

	if (rv)
		return rv;
	enqueue(eng, draft);
	*id = eng->meta.id;
	if (eng->err.code && e)
		*e = eng->err;
	return eng->err.code;
}

void outbox_add_probe(struct delivery_engine *eng)
{
	eng->meta.probe_due = false;
	enqueue(eng, &(struct delivery_draft){ .to = eng->cfg.account, .cls = CLASS_VOID });
}

/* ---- waiting ----------------------------------------------------------------------------- */

size_t delivery_outbox_len(const struct delivery_engine *eng)
{
	return eng->outbox->n;
}

size_t delivery_outbox_unblocked(const struct delivery_engine *eng)
{
	return eng->outbox->n - eng->outbox->n_blocked;
}

size_t delivery_backlog(const struct delivery_engine *eng, uint64_t to)
{
	const struct outbox_destination *d = map_get(&eng->outbox->destinations, to);

	return d ? d->n : 0;
}

bool delivery_has_user_message(const struct delivery_engine *eng, uint64_t to)
{
	const struct outbox_destination *d = map_get(&eng->outbox->destinations, to);

	return d && d->n > d->n_automatic;
}

const char *delivery_waiting(const struct delivery_engine *eng, uint64_t to)
{
	const struct outbox_destination *d = map_get(&eng->outbox->destinations, to);

	return d ? d->waiting : "";
}

bool delivery_is_blocked(const struct delivery_engine *eng, uint64_t to)
{
	const struct outbox_destination *d = map_get(&eng->outbox->destinations, to);

	return d && d->blocked;
}

void outbox_set_waiting(struct delivery_engine *eng, struct outbox_destination *d,
			const char *waiting, bool blocked)
{
	const struct delivery_event ev = { .type = DELIVERY_EV_WAITING,
					   .to = d->to,
					   .reason = waiting };
	bool changed = strcmp(d->waiting, waiting) != 0;

	eng->outbox->n_blocked -= d->blocked ? d->n : 0;
	eng->outbox->n_blocked += blocked ? d->n : 0;
	d->blocked = blocked;
	d->waiting = waiting;
	if (changed && d != &eng->outbox->probe)
		delivery_emit(eng, &ev);
}

static void resume_destination(struct delivery_outbox *o, struct outbox_destination *d)
{
	if (!d || !d->awaits_keys)
		return;
	d->awaits_keys = false;
	outbox_schedule(o, d);
}

void delivery_keys_ready(struct delivery_engine *eng, uint64_t to)
{
	if (to) {
		resume_destination(eng->outbox, map_get(&eng->outbox->destinations, to));
		return;
	}
	MAP_FOREACH(slot, &eng->outbox->destinations)
		resume_destination(eng->outbox, slot->val);
}

/* ---- settling ---------------------------------------------------------------------------- */

/* Stores the outcome and the cipher's resulting changes in one transaction. */
static int store_outcome(struct delivery_engine *eng, const struct outbox_item *item,
			 const struct client_settled *settled, struct err *e)
{
	const struct client_store_ops *store = eng->cfg.store->ops;
	struct delivery_cipher *cipher = eng->cfg.cipher;
	int rv, commit_rv;

	if (!item->e.encrypted || !cipher->ops->on_settled)
		return store->settle(eng->cfg.store, settled, e);
	store->begin(eng->cfg.store);
	rv = store->settle(eng->cfg.store, settled, e);
	cipher->ops->on_settled(cipher, settled);
	commit_rv = store->commit(eng->cfg.store, rv ? NULL : e);
	return rv ? rv : commit_rv;
}

static void settle(struct delivery_engine *eng, struct outbox_item *item,
		   struct client_settled *settled)
{
	struct delivery_event ev = { .type = DELIVERY_EV_SETTLED, .settled = settled };
	struct outbox_destination *d = item->destination;
	struct err e;

	settled->id = item->e.id;
	settled->seq = item->e.seq;
	settled->to = item->e.to;
	settled->composed_ms = item->e.composed_ms;
	memcpy(settled->mid, item->e.mid, sizeof settled->mid);
	/* A message that left no record cannot be a predecessor. This correction is not stored:
	 * after a restart the successor receives `gap` and clears its `after` field. */
	if (item->e.seq && !settled->lamport && item->link.next != &d->items)
		container_of(item->link.next, struct outbox_item, link)->e.after = item->e.after;
	unlink_item(eng->outbox, item);
	eng->dirty = true;
	if (store_outcome(eng, item, settled, &e))
		delivery_store_failed(eng, &e);
	if (!d->n || settled->outcome == CLIENT_ACKED)
		outbox_set_waiting(eng, d, "", false);
	if (!is_probe(&item->e))
		delivery_emit(eng, &ev);
	free_item(item);
}

/* A void keeps the reason for which it replaced its message. */
static void settle_rejected(struct delivery_engine *eng, struct outbox_item *item,
			    const char *problem)
{
	struct client_settled settled = { .outcome = CLIENT_REJECTED,
					  .problem = item->e.problem[0] ? item->e.problem :
									  problem };

	settle(eng, item, &settled);
}

void outbox_withdraw(struct delivery_engine *eng, struct outbox_item *item, const char *problem)
{
	struct outbox_destination *d = item->destination;

	/* The wait of a destination concerns its first message, and a void need not share it. */
	if (item == outbox_first(d)) {
		d->awaits_keys = false;
		d->retry_us = 0;
	}
	if (!item->e.seq) {
		settle_rejected(eng, item, problem);
		return;
	}
	snprintf(item->e.problem, sizeof item->e.problem, "%s", *problem ? problem : "refused");
	item->e.original_cls = item->e.cls;
	item->e.cls = CLASS_VOID;
	outbox_requeue(eng->outbox, item);
	outbox_store(eng, item);
}

void delivery_cancel(struct delivery_engine *eng, uint64_t to, uint64_t id)
{
	struct outbox_destination *d = map_get(&eng->outbox->destinations, to);

	if (!d)
		return;
	LIST_FOREACH(l, &d->items) {
		struct outbox_item *item = container_of(l, struct outbox_item, link);

		if (item->e.id == id && item->e.cls != CLASS_VOID) {
			outbox_withdraw(eng, item, "cancelled");
			return;
		}
	}
}

void delivery_cancel_automatic(struct delivery_engine *eng, uint64_t to)
{
	struct outbox_destination *d = map_get(&eng->outbox->destinations, to);

	if (!d)
		return;
	LIST_FOREACH_SAFE(l, &d->items) {
		struct outbox_item *item = container_of(l, struct outbox_item, link);

		if (item->e.automatic && item->e.cls != CLASS_VOID)
			outbox_withdraw(eng, item, "cancelled");
	}
}

/* ---- responses --------------------------------------------------------------------------- */

/* After a rejection the window grows as in the slow start of TCP (RFC 5681). A duplicate proves
 * nothing about a store that was rolled back, because it may predate the copy. */
static void grow_window(struct outbox_destination *d, bool dup)
{
	if (dup && !d->accepted)
		return;
	if (!d->accepted && !d->failures)
		d->window = SEND_WINDOW;
	else if (d->window < SEND_WINDOW)
		d->window++;
	d->accepted = true;
}

void outbox_on_ack(struct delivery_engine *eng, const struct wire *w)
{
	struct outbox_item *item = map_get(&eng->outbox->by_seq, wire_u(w, W_SEQ));
	struct client_settled settled = { .outcome = CLIENT_ACKED,
					  .dup = wire_u(w, W_DUP),
					  .lamport = wire_u(w, W_LAMPORT),
					  .stamp = wire_u(w, W_STAMP),
					  .offset = wire_u(w, W_OFFSET),
					  .shard = (uint32_t)wire_u(w, W_SHARD),
					  .time_ms = wire_u(w, W_TIME) };

	delivery_observe_timestamps(eng, settled.lamport, settled.stamp);
	/* Ignore duplicate acks, and acks of messages not sent on this connection. */
	if (!item || item->request_id <= eng->first_id)
		return;
	if (eng->outbox->in_flight.next == &item->state_link)
		eng->outbox->progress_us = delivery_now(eng);
	if (item->e.cls == CLASS_VOID) {
		/* An earlier request may have been the message or the void. */
		if (item->state != SEND_IN_FLIGHT || wire_u(w, W_ID) != item->request_id)
			return;
		if (!item->conflicted || !settled.dup) {
			settled.outcome = CLIENT_REJECTED;
			settled.problem = item->e.problem;
		}
	} else {
		grow_window(item->destination, settled.dup);
		item->destination->failures = 0;
	}
	settle(eng, item, &settled);
}

static bool bucket_is(const struct wire *w, const char *name)
{
	struct wire_bytes b = wire_problem_text(w, "bucket");

	return b.n == strlen(name) && !memcmp(b.p, name, b.n);
}

/* Classifies a temporary rejection. One failure of the server is not reported, because it is
 * usually over by the next attempt. Returns true if the cause is one of the recipient's limits. */
static bool explain_wait(struct delivery_engine *eng, struct outbox_destination *d,
			 const struct wire *w, const char *name, unsigned status)
{
	bool is_full = !strcmp(name, "mailbox-full") || bucket_is(w, "non-contact-mailbox");

	if (is_full || bucket_is(w, "sends") || bucket_is(w, "non-contact-silent")) {
		outbox_set_waiting(eng, d, is_full ? "mailbox-full" : "recipient-rate", true);
		return true;
	}
	if (status == 429)
		outbox_set_waiting(eng, d, "account-rate", false);
	else if (d->failures > 1)
		outbox_set_waiting(eng, d, "unavailable",
				   !strcmp(name, "unavailable") || !strcmp(name, "disk-full"));
	return false;
}

/* Backs off exponentially, but for at least `server_ms`. A recipient's limit can hold for weeks, so
 * its retries slow down to intervals of an eighth of the time for which it has held. Those during
 * an outage keep their pace, so that the messages leave soon after it ends. */
static void back_off(struct delivery_engine *eng, struct outbox_destination *d, uint64_t server_ms,
		     bool is_recipient_limit)
{
	uint64_t now = delivery_now(eng);
	uint64_t ms = backoff_delay(DELIVERY_RETRY_MIN_MS, DELIVERY_RETRY_MAX_MS, d->failures - 1);

	if (d->failures == 1)
		d->limited_us = 0;
	if (is_recipient_limit) {
		d->limited_us = d->limited_us ? d->limited_us : now;
		ms = max_u64(ms, min_u64((now - d->limited_us) / 8000, DELIVERY_BLOCKED_RETRY_MS));
	}
	d->retry_us = now + max_u64(backoff_jitter_down(ms * 1000, eng->cfg.rand),
				    min_u64(server_ms, DELIVERY_BACKOFF_MAX_MS) * 1000);
	LIST_FOREACH(l, &d->items) {
		struct outbox_item *item = container_of(l, struct outbox_item, link);

		if (!item->e.seq)
			break;
		item->overdue_us = 0;
	}
}

/* Only the first message of a destination determines its backoff. The others are retried when
 * their turn comes. */
static void retry_later(struct delivery_engine *eng, struct outbox_item *item, const struct wire *w,
			const char *name, unsigned status)
{
	struct outbox_destination *d = item->destination;

	d->window = 1;
	if (item == outbox_first(d)) {
		d->failures++;
		back_off(eng, d, wire_u(w, W_RETRY_MS), explain_wait(eng, d, w, name, status));
	}
	outbox_requeue(eng->outbox, item);
}

/* Requeues a message for encryption with updated device lists, under the same sequence number.
 * Returns false if it is not encrypted or has reached the retry limit. */
static bool requeue_for_encryption(struct delivery_engine *eng, struct outbox_item *item,
				   const struct wire *w)
{
	struct delivery_device_mismatch m = { .own = wire_problem_flag(w, "own") };

	if (!item->e.encrypted || item->e.cls == CLASS_VOID ||
	    item->reencryptions == DELIVERY_REENCRYPTIONS_MAX)
		return false;
	item->reencryptions++;
	outbox_requeue(eng->outbox, item);
	/* The envelopes of its successors are for the same devices. */
	for (struct list *l = &item->link; l != &item->destination->items; l = l->next) {
		struct outbox_item *stale = container_of(l, struct outbox_item, link);

		client_out_envelope_release(&stale->e.envelope);
		if (stale->state == SEND_PREPARED)
			outbox_requeue(eng->outbox, stale);
	}
	m.n_stale = wire_problem_numbers(w, "stale", m.stale, DEVLIST_DEVICES_MAX);
	eng->cfg.cipher->ops->on_mismatch(eng->cfg.cipher, &item->e, &m);
	return true;
}

void outbox_discard_envelopes(struct delivery_engine *eng)
{
	MAP_FOREACH(slot, &eng->outbox->by_seq) {
		struct outbox_item *item = slot->val;

		if (!item->e.envelope.body.data)
			continue;
		client_out_envelope_release(&item->e.envelope);
		outbox_requeue(eng->outbox, item);
		outbox_store(eng, item);
	}
}

/* The recipient has the message that the void was to replace. The copy for this account's other
 * devices may still be missing, and only a retry of the message itself adds it. */
static void on_void_conflict(struct delivery_engine *eng, struct outbox_item *item)
{
	struct client_entry *e = &item->e;

	item->conflicted = true;
	if ((e->original_cls == CLASS_MESSAGE || e->original_cls == CLASS_CONTROL) &&
	    !is_group_id(e->to)) {
		e->cls = e->original_cls;
		e->problem[0] = 0;
	}
	outbox_requeue(eng->outbox, item);
}

static struct outbox_item *find_item_for_error(struct delivery_engine *eng, const struct wire *w)
{
	if (wire_has(w, W_SEQ))
		return map_get(&eng->outbox->by_seq, w->u[W_SEQ]);
	LIST_FOREACH(l, &eng->outbox->in_flight) {
		struct outbox_item *item = container_of(l, struct outbox_item, state_link);

		if (item->request_id == wire_u(w, W_ID))
			return item;
	}
	return NULL;
}

bool outbox_on_error(struct delivery_engine *eng, const struct wire *w)
{
	struct outbox_item *item = find_item_for_error(eng, w);
	char name[32];
	unsigned status;

	if (!item)
		return wire_has(w, W_SEQ);
	/* Ignore a response to an earlier attempt. */
	if (item->state != SEND_IN_FLIGHT || (wire_has(w, W_ID) && w->u[W_ID] != item->request_id))
		return true;
	wire_problem_name(w, name, sizeof name, &status);
	if (status == 404) {
		settle_rejected(eng, item, name);
	} else if (!strcmp(name, "seq-conflict") && item->e.problem[0] && !item->conflicted) {
		on_void_conflict(eng, item);
	} else if (!strcmp(name, "seq-conflict") || !strcmp(name, "settled")) {
		/* The sequence number was used before, so the store was rolled back. */
		outbox_requeue(eng->outbox, item);
		delivery_stop(eng, "rollback");
	} else if (!strcmp(name, "gap") && item->e.after && !outbox_previous(item)) {
		/* The named predecessor was rejected, and no earlier message is pending. */
		item->e.after = 0;
		outbox_requeue(eng->outbox, item);
	} else if ((!strcmp(name, "device-mismatch") || !strcmp(name, "device-stale") ||
		    !strcmp(name, "group-epoch")) &&
		   requeue_for_encryption(eng, item, w)) {
		/* The message is encrypted again for the current devices or group epoch. */
	} else if (status == 429 && bucket_is(w, "non-contact")) {
		/* The recipient has not accepted this account, and may never do so. */
		outbox_withdraw(eng, item, "unanswered");
	} else if (!strcmp(name, "gap") || status >= 500 || status == 429 || status == 401 ||
		   status == 0) {
		retry_later(eng, item, w, name, status);
	} else if (item->e.cls == CLASS_VOID) {
		settle_rejected(eng, item, name);
	} else {
		outbox_withdraw(eng, item, name);
	}
	return true;
}
