/* Outgoing messages, from client_send() until they are settled, that is, acknowledged or
 * permanently rejected. A message is QUEUED, then IN_FLIGHT, and continues as follows:
 *
 *   ack or 404               settled
 *   429 or 5xx               BACKOFF, then QUEUED
 *   `gap` error              BLOCKED until its predecessor is settled, then QUEUED
 *   timeout or disconnect    QUEUED
 *
 * The predecessor of a message is the previous one to the same destination, which its `after`
 * field names. The server returns `gap` if it has not accepted that predecessor.
 *
 * With a cipher, a message is encrypted before its first transmission (cipher.h). It is
 * encrypted again only if the server reports a device mismatch.
 *
 * After other rejections the message is replaced by a void: an empty record of class 0 with the
 * same sequence number and message ID. The void is stored and then sent. It consumes the
 * sequence number, so that a delayed duplicate of the message cannot be accepted later.
 *
 * engine.h describes the rollback probe, which is also a void. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/backoff.h"
#include "base/proto/group_change.h"
#include "base/proto/message_class.h"
#include "client/engine/engine_impl.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

void outbox_init(struct client_outbox *o)
{
	list_init(&o->all);
	map_init(&o->by_seq);
	map_init(&o->tails);
	map_init(&o->accepting);
}

static void free_item(struct outbox_item *item)
{
	client_out_envelope_release(&item->e.envelope);
	free((void *)(uintptr_t)item->e.body);
	free(item);
}

void outbox_release(struct client_outbox *o)
{
	struct list *l;

	while ((l = list_pop(&o->all)))
		free_item(container_of(l, struct outbox_item, link));
	map_release(&o->by_seq);
	map_release(&o->tails);
	map_release(&o->accepting);
}

static struct outbox_item *first_item(const struct client_outbox *o)
{
	return list_empty(&o->all) ? NULL : container_of(o->all.next, struct outbox_item, link);
}

/* Returns the lowest unsettled sequence number, or the next unused one if the outbox is empty. */
static uint64_t lowest_unsettled(const struct client_outbox *o)
{
	const struct outbox_item *item = first_item(o);

	return item ? item->e.seq : o->seq + 1;
}

static struct outbox_item *add_item(struct client *c, const struct client_entry *e)
{
	struct client_outbox *o = &c->outbox;
	struct outbox_item *item = xcalloc(1, sizeof *item), *tail;

	AN(e->seq > 0 && !map_get(&o->by_seq, e->seq));
	item->e = *e;
	item->e.body = NULL;
	if (e->body_len) {
		uint8_t *body = xmalloc(e->body_len);

		memcpy(body, e->body, e->body_len);
		item->e.body = body;
	}
	client_out_envelope_copy(&item->e.envelope, &e->envelope);
	list_append(&o->all, &item->link);
	map_put(&o->by_seq, e->seq, item);
	tail = map_put(&o->tails, e->to, item);
	if (tail) {
		item->prev = tail;
		tail->next = item;
	}
	o->n++;
	o->bytes += e->body_len;
	if (e->seq > o->seq)
		o->seq = e->seq;
	return item;
}

static void set_state(struct client *c, struct outbox_item *item, enum send_state st)
{
	if (item->state == SEND_IN_FLIGHT)
		c->outbox.in_flight_bytes -= item->in_flight_bytes;
	item->state = st;
}

/* Unlinks an item and unblocks the successors that were waiting for it. */
static void unlink_item(struct client *c, struct outbox_item *item)
{
	struct client_outbox *o = &c->outbox;
	struct outbox_item *successor;

	set_state(c, item, SEND_QUEUED);
	if (item->prev)
		item->prev->next = item->next;
	if (item->next)
		item->next->prev = item->prev;
	else if (item->prev)
		map_put(&o->tails, item->e.to, item->prev);
	else
		map_del(&o->tails, item->e.to);
	if (!item->prev)
		for (successor = item->next; successor && successor->state == SEND_BLOCKED;
		     successor = successor->next)
			successor->state = SEND_QUEUED;
	list_remove(&item->link);
	map_del(&o->by_seq, item->e.seq);
	o->n--;
	o->rate_limited = o->rate_limited && o->n;
	o->bytes -= item->e.body_len;
}

/* ---- enqueueing -------------------------------------------------------------------------- */

static int validate_draft(const struct client *c, const struct client_draft *draft, struct err *e)
{
	const struct client_outbox *o = &c->outbox;
	size_t limit = draft->encrypted ? CLIENT_ENCRYPTED_MAX : CLIENT_BODY_MAX;

	if (draft->to == 0 || draft->cls < CLASS_MESSAGE || draft->cls > CLASS_STATE)
		return err_set(e, ERR_INVALID,
			       "cannot send: a destination and a class from 1 to 6 are "
			       "required");
	if (draft->body_len > limit)
		return err_set(e, ERR_TOO_LARGE,
			       "cannot send: the message is %zu bytes, the limit is %zu",
			       draft->body_len, limit);
	AN(!draft->encrypted || (c->cfg.cipher && draft->mid));
	if (o->n >= CLIENT_OUTBOX_MAX || o->bytes + draft->body_len > CLIENT_OUTBOX_BYTES_MAX)
		return err_set(e, ERR_FULL, "cannot send: the outbox is full with %zu messages",
			       o->n);
	if (o->seq + o->probe_due >= WIRE_U_MAX)
		return err_set(e, ERR_FULL,
			       "cannot send: this device has exhausted its sequence numbers");
	return 0;
}

static int enqueue(struct client *c, const struct client_draft *draft, struct err *e)
{
	struct client_outbox *o = &c->outbox;
	struct client_entry entry;
	const struct outbox_item *tail;
	struct outbox_item *item;
	int rv;

	memset(&entry, 0, sizeof entry);
	entry.seq = o->seq + 1;
	tail = map_get(&o->tails, draft->to);
	entry.after = tail ? tail->e.seq : 0;
	entry.to = draft->to;
	entry.seen = c->lamport;
	entry.composed_ms = clock_wall_ms(c->cfg.clock);
	entry.cls = draft->cls;
	entry.ttl = draft->ttl;
	entry.flags = draft->flags;
	entry.encrypted = draft->encrypted;
	entry.body = draft->body;
	entry.body_len = (uint32_t)draft->body_len;
	if (draft->mid)
		memcpy(entry.mid, draft->mid, sizeof entry.mid);
	else
		rand_fill(c->cfg.rand, entry.mid, sizeof entry.mid);
	rv = c->cfg.store->ops->put(c->cfg.store, &entry, e);
	if (rv) {
		/* The entry may have reached the store, so its number must not be reused. */
		o->seq++;
		client_store_failed(c, e);
		return rv;
	}
	item = add_item(c, &entry);
	item->sync_gen = c->sync_gen;
	c->dirty = true;
	o->probe_due = false;
	return 0;
}

int client_send(struct client *c, const struct client_draft *draft, uint64_t *seq, struct err *e)
{
	const struct client_draft probe = { .to = c->cfg.account, .cls = CLASS_VOID };
	struct err local_err;
	int rv;

	if (!e)
		e = &local_err; /* client_store_failed() needs the error */
	rv = validate_draft(c, draft, e);
	if (!rv && c->outbox.probe_due)
		rv = enqueue(c, &probe, e);
	if (!rv)
		rv = enqueue(c, draft, e);
	if (!rv)
		*seq = c->outbox.seq;
	return rv;
}

/* A probe is a void that replaces no message. */
static bool is_probe(const struct outbox_item *item)
{
	return item->e.cls == CLASS_VOID && item->e.original_cls == CLASS_VOID && !item->e.corrupt;
}

void outbox_load(struct client *c, const struct client_entry *e)
{
	struct outbox_item *item = add_item(c, e);

	item->loaded = true;
	/* The cipher may keep state for a corrupt entry, so it must learn the outcome. */
	item->e.encrypted |= e->corrupt && c->cfg.cipher;
	if (e->cls == CLASS_VOID)
		snprintf(item->problem, sizeof item->problem, "refused");
}

/* ---- sending -------------------------------------------------------------- */

static void settle(struct client *c, struct outbox_item *item, struct client_settled *settled);
static void make_void(struct client *c, struct outbox_item *item, const char *problem);

void outbox_synced(struct client *c)
{
	c->outbox.low_synced = lowest_unsettled(&c->outbox);
}

static void put_envelope_fields(struct wire *w, const struct client_out_envelope *p, bool group)
{
	if (p->body_len)
		wire_put(w, W_BODY, p->body, p->body_len);
	if (group) {
		wire_set(w, W_GEPOCH, p->list_epoch);
		return;
	}
	wire_put(w, W_KEYS, p->keys, p->keys_len);
	wire_set(w, W_LIST, p->list_epoch);
	if (!p->own_keys_len)
		return;
	wire_put(w, W_OWN, p->own_keys, p->own_keys_len);
	wire_set(w, W_OWNLIST, p->own_list_epoch);
}

static void build_send_frame(struct client *c, const struct outbox_item *item)
{
	struct wire *w = &c->w;

	wire_start(w, WIRE_SEND);
	wire_set(w, W_ID, item->id);
	wire_set(w, W_SEQ, item->e.seq);
	wire_set(w, W_AFTER, item->e.after);
	wire_set(w, W_TO, item->e.to);
	wire_put(w, W_MID, item->e.mid, sizeof item->e.mid);
	wire_set(w, W_CLASS, item->e.cls);
	/* A void carries no timestamp, because the timestamp may have caused the rejection. */
	wire_set(w, W_SEEN, item->e.cls ? item->e.seen : 0);
	if (item->e.cls == CLASS_VOID)
		return;
	if (item->e.encrypted)
		put_envelope_fields(w, &item->e.envelope, is_group_id(item->e.to));
	else
		wire_put(w, W_BODY, item->e.body, item->e.body_len);
	if (item->e.ttl)
		wire_set(w, W_TTL, item->e.ttl);
	if (item->e.flags)
		wire_set(w, W_FLAGS, item->e.flags);
}

/* The server accepts a message whose `after` names any number that it has accepted. If the store
 * was rolled back, that may be an older message, while the true predecessor is being rejected. */
static bool may_follow_predecessor(const struct client *c, const struct outbox_item *item)
{
	return item->prev->state == SEND_IN_FLIGHT &&
	       (!c->cfg.detect_rollback || map_get(&c->outbox.accepting, item->e.to));
}

/* Returns the first message that may be sent now, or NULL. */
static struct outbox_item *next_sendable(struct client *c)
{
	struct client_outbox *o = &c->outbox;
	uint64_t low = lowest_unsettled(o);

	LIST_FOREACH(l, &o->all) {
		struct outbox_item *item = container_of(l, struct outbox_item, link);

		if (item->e.seq - low >= CLIENT_SEND_WINDOW)
			return NULL;
		if (item->state == SEND_QUEUED && (!item->prev || may_follow_predecessor(c, item)))
			return item;
		if (is_probe(item))
			return NULL;
	}
	return NULL;
}

static bool needs_encryption(const struct outbox_item *item)
{
	return item->e.encrypted && item->e.cls && !item->e.envelope.body;
}

/* Builds and stores the envelope. Returns false if the message cannot be sent now. */
static bool encrypt_item(struct client *c, struct outbox_item *item)
{
	struct client_store *store = c->cfg.store;
	struct client_settled settled = { .outcome = CLIENT_REJECTED };
	struct client_out_envelope p;
	enum client_encrypt_result result;
	struct err e;
	int rv = 0;

	store->ops->begin(store);
	result = c->cfg.cipher->ops->encrypt(c->cfg.cipher, &item->e, &p, &settled.problem);
	if (result == CLIENT_ENCRYPT_OK)
		rv = store->ops->envelope(store, item->e.seq, &p, &e);
	/* The cipher may have written rows even if it produced no envelope. */
	c->dirty = true;
	if (store->ops->commit(store, &e) || rv) {
		client_store_failed(c, &e);
		return false;
	}
	if (result == CLIENT_ENCRYPT_DEFERRED) {
		item->state = SEND_AWAITING_KEYS;
	} else if (result == CLIENT_ENCRYPT_REJECTED) {
		/* A message that was never transmitted needs no void. */
		if (item->tries || item->loaded)
			make_void(c, item, settled.problem);
		else
			settle(c, item, &settled);
	} else {
		client_out_envelope_copy(&item->e.envelope, &p);
		item->sync_gen = c->sync_gen;
	}
	return result == CLIENT_ENCRYPT_OK;
}

/* Encrypts the following messages in the window, so that one sync covers them all. */
static void encrypt_ahead(struct client *c, struct outbox_item *item)
{
	uint64_t low = lowest_unsettled(&c->outbox);
	struct list *l, *next;

	for (l = item->link.next; l != &c->outbox.all && !c->err.code; l = next) {
		next = l->next;
		item = container_of(l, struct outbox_item, link);
		if (item->e.seq - low >= CLIENT_SEND_WINDOW || is_probe(item))
			break;
		if (item->state == SEND_QUEUED && needs_encryption(item) &&
		    (!item->prev || !needs_encryption(item->prev)))
			encrypt_item(c, item);
	}
}

/* Returns the next message that is ready for transmission, encrypting it if necessary. */
static struct outbox_item *prepare_next(struct client *c)
{
	struct outbox_item *item;

	while (!c->err.code && (item = next_sendable(c))) {
		if (item->e.corrupt)
			settle(c, item,
			       &(struct client_settled){ .outcome = CLIENT_REJECTED,
							 .problem = "damaged" });
		else if (!needs_encryption(item))
			return item;
		else if (encrypt_item(c, item))
			encrypt_ahead(c, item);
	}
	return NULL;
}

/* Returns true if the message is not durable yet, or if it is outside the send window that a crash
 * would restore from the store. */
static bool needs_sync(const struct client *c, const struct outbox_item *item)
{
	return item->sync_gen >= c->sync_gen ||
	       item->e.seq - c->outbox.low_synced >= CLIENT_SEND_WINDOW;
}

/* With a backlog, each ack admits one more message to the window, and would cost one sync. Waiting
 * until half of the window is free shares that sync, while the other half keeps the server busy. */
static bool should_await_acks(const struct client *c)
{
	return c->outbox.n > CLIENT_SEND_WINDOW && outbox_in_flight(c) > CLIENT_SEND_WINDOW / 2;
}

bool outbox_next(struct client *c)
{
	struct client_outbox *o = &c->outbox;
	struct outbox_item *item = next_sendable(c);
	size_t n;

	if (!item || ((needs_encryption(item) || needs_sync(c, item)) && should_await_acks(c)))
		return false;
	item = prepare_next(c);
	if (!item)
		return false;
	n = item->e.cls == CLASS_VOID ? 0 :
	    item->e.encrypted	      ? client_out_envelope_size(&item->e.envelope) :
					item->e.body_len;
	if (o->in_flight_bytes && o->in_flight_bytes + n > CLIENT_IN_FLIGHT_BYTES)
		return false;
	if (needs_sync(c, item) && !client_sync(c))
		return false;
	AZ(needs_sync(c, item));
	item->state = SEND_IN_FLIGHT;
	item->at_us = client_now(c);
	item->id = ++c->id;
	item->tries++;
	item->void_tries += item->e.cls == CLASS_VOID;
	item->in_flight_bytes = n;
	o->in_flight_bytes += n;
	build_send_frame(c, item);
	return true;
}

void client_keys_ready(struct client *c, uint64_t to)
{
	LIST_FOREACH(l, &c->outbox.all) {
		struct outbox_item *item = container_of(l, struct outbox_item, link);

		if (item->state == SEND_AWAITING_KEYS && (to == 0 || item->e.to == to))
			item->state = SEND_QUEUED;
	}
}

/* ---- responses --------------------------------------------------------------------------- */

/* Stores the outcome and the cipher's resulting changes in one transaction. */
static int store_outcome(struct client *c, const struct outbox_item *item,
			 const struct client_settled *settled, struct err *e)
{
	const struct client_store_ops *store = c->cfg.store->ops;
	struct client_cipher *cipher = c->cfg.cipher;
	int rv, commit_rv;

	if (!item->e.encrypted || !cipher->ops->on_settled)
		return store->settle(c->cfg.store, settled, e);
	store->begin(c->cfg.store);
	rv = store->settle(c->cfg.store, settled, e);
	cipher->ops->on_settled(cipher, settled);
	commit_rv = store->commit(c->cfg.store, rv ? NULL : e);
	return rv ? rv : commit_rv;
}

static void settle(struct client *c, struct outbox_item *item, struct client_settled *settled)
{
	struct client_event ev = { .type = CLIENT_EV_SETTLED, .settled = settled };
	struct err e;

	settled->seq = item->e.seq;
	settled->to = item->e.to;
	settled->composed_ms = item->e.composed_ms;
	memcpy(settled->mid, item->e.mid, sizeof settled->mid);
	/* A message that left no record cannot be a predecessor. This correction is not stored:
	 * after a restart the successor receives `gap` and clears its `after` field. */
	if (settled->outcome == CLIENT_REJECTED && settled->lamport == 0 && item->next)
		item->next->e.after = item->prev ? item->prev->e.seq : 0;
	unlink_item(c, item);
	c->dirty = true;
	if (store_outcome(c, item, settled, &e))
		client_store_failed(c, &e);
	if (c->cfg.event && !is_probe(item))
		c->cfg.event(c->cfg.arg, &ev);
	free_item(item);
}

void outbox_on_ack(struct client *c, const struct wire *w)
{
	struct outbox_item *item = map_get(&c->outbox.by_seq, wire_u(w, W_SEQ));
	struct client_settled settled = { 0 };

	client_observe_timestamps(c, wire_u(w, W_LAMPORT), wire_u(w, W_STAMP));
	/* Ignore duplicate acks, and acks of messages not sent on this connection. */
	if (!item || item->id <= c->first_id)
		return;
	settled.outcome = CLIENT_ACKED;
	settled.dup = wire_u(w, W_DUP);
	if (c->cfg.detect_rollback && !settled.dup)
		map_put(&c->outbox.accepting, item->e.to, c);
	settled.lamport = wire_u(w, W_LAMPORT);
	settled.stamp = wire_u(w, W_STAMP);
	settled.offset = wire_u(w, W_OFFSET);
	settled.shard = (uint32_t)wire_u(w, W_SHARD);
	settled.time_ms = wire_u(w, W_TIME);
	/* The ack of a void settles the message as rejected, with one exception. If the server
	 * reports the void's first transmission as a duplicate, it had accepted the original. */
	if (item->e.cls == CLASS_VOID && (!settled.dup || item->loaded || item->void_tries > 1)) {
		settled.outcome = CLIENT_REJECTED;
		settled.problem = item->problem;
	}
	settle(c, item, &settled);
}

static void schedule_retry(struct client *c, struct outbox_item *item)
{
	unsigned retry = item->tries ? item->tries - 1 : 0;
	uint64_t ms = backoff_delay(CLIENT_RETRY_MIN_MS, CLIENT_RETRY_MAX_MS, retry);

	set_state(c, item, SEND_BACKOFF);
	item->at_us = client_now(c) + backoff_jitter_down(ms * 1000, c->cfg.rand);
}

/* Honors the server's retry delay, up to CLIENT_BACKOFF_MAX_MS. */
static void apply_retry_delay(const struct client *c, struct outbox_item *item, uint64_t ms)
{
	if (ms > CLIENT_BACKOFF_MAX_MS)
		ms = CLIENT_BACKOFF_MAX_MS;
	if (item->at_us < client_now(c) + ms * 1000)
		item->at_us = client_now(c) + ms * 1000;
}

static void make_void(struct client *c, struct outbox_item *item, const char *problem)
{
	struct err e;

	set_state(c, item, SEND_QUEUED);
	snprintf(item->problem, sizeof item->problem, "%s", problem);
	item->e.original_cls = item->e.cls;
	item->e.cls = CLASS_VOID;
	item->void_tries = 0;
	item->loaded = false;
	item->sync_gen = c->sync_gen;
	c->dirty = true;
	if (c->cfg.store->ops->put(c->cfg.store, &item->e, &e))
		client_store_failed(c, &e);
}

static void on_gap_error(struct client *c, struct outbox_item *item)
{
	if (item->prev) {
		set_state(c, item, SEND_BLOCKED);
	} else if (item->e.after) {
		/* The named predecessor was rejected, and no earlier message is pending. */
		set_state(c, item, SEND_QUEUED);
		item->e.after = 0;
	} else {
		schedule_retry(c, item);
	}
}

/* Requeues a message for encryption with updated device lists, under the same sequence number.
 * Returns false if it is not encrypted or has reached the retry limit. */
static bool requeue_for_encryption(struct client *c, struct outbox_item *item, const struct wire *w)
{
	struct client_device_mismatch m = { .own = wire_problem_flag(w, "own") };

	if (!item->e.encrypted || item->e.cls == CLASS_VOID ||
	    item->reencryptions == CLIENT_REENCRYPTIONS_MAX)
		return false;
	item->reencryptions++;
	set_state(c, item, SEND_QUEUED);
	client_out_envelope_release(&item->e.envelope);
	m.n_stale = wire_problem_numbers(w, "stale", m.stale, DEVLIST_DEVICES_MAX);
	c->cfg.cipher->ops->on_mismatch(c->cfg.cipher, &item->e, &m);
	return true;
}

static struct outbox_item *find_item_for_error(struct client *c, const struct wire *w)
{
	if (wire_has(w, W_SEQ))
		return map_get(&c->outbox.by_seq, w->u[W_SEQ]);
	if (!wire_has(w, W_ID))
		return NULL;
	LIST_FOREACH(l, &c->outbox.all) {
		struct outbox_item *item = container_of(l, struct outbox_item, link);

		if (item->state == SEND_IN_FLIGHT && item->id == w->u[W_ID])
			return item;
		if (item->e.seq - lowest_unsettled(&c->outbox) >= CLIENT_SEND_WINDOW)
			break;
	}
	return NULL;
}

/* Returns true for the rate limit on messages to accounts that have never replied. It lasts an
 * hour or until a reply, which is too long to block the send window. */
static bool is_non_contact_limit(const struct wire *w)
{
	static const char prefix[] = "strangers"; /* also matches "strangers-quiet" */
	struct wire_bytes b = wire_problem_text(w, "bucket");

	return b.n >= sizeof prefix - 1 && !memcmp(b.p, prefix, sizeof prefix - 1);
}

bool outbox_on_error(struct client *c, const struct wire *w)
{
	struct outbox_item *item = find_item_for_error(c, w);
	char name[32];
	unsigned status;

	if (!item)
		return wire_has(w, W_SEQ);
	/* Ignore a response to an earlier attempt. */
	if (item->state != SEND_IN_FLIGHT || (wire_has(w, W_ID) && w->u[W_ID] != item->id))
		return true;
	wire_problem_name(w, name, sizeof name, &status);
	if (status == 404) {
		struct client_settled settled = { .outcome = CLIENT_REJECTED, .problem = name };

		settle(c, item, &settled);
	} else if (strcmp(name, "seq-conflict") == 0 || strcmp(name, "settled") == 0) {
		/* The sequence number was used before, so the store was rolled back. */
		set_state(c, item, SEND_QUEUED);
		client_stop(c, "rollback");
	} else if (strcmp(name, "gap") == 0) {
		on_gap_error(c, item);
	} else if ((strcmp(name, "device-mismatch") == 0 || strcmp(name, "device-stale") == 0 ||
		    strcmp(name, "group-epoch") == 0) &&
		   requeue_for_encryption(c, item, w)) {
		/* The message is encrypted again for the current devices or group epoch. */
	} else if (status == 429 && is_non_contact_limit(w)) {
		make_void(c, item, "unanswered");
	} else if (status >= 500 || status == 429 || status == 401 || status == 0) {
		c->outbox.rate_limited |= status == 429;
		schedule_retry(c, item);
		apply_retry_delay(c, item, wire_u(w, W_RETRY_MS));
	} else if (item->e.cls == CLASS_VOID) {
		struct client_settled settled = { .outcome = CLIENT_REJECTED,
						  .problem = item->problem };

		settle(c, item, &settled);
	} else {
		make_void(c, item, name);
	}
	return true;
}

/* ---- timers and disconnection ------------------------------------------------------------ */

void outbox_disconnected(struct client *c)
{
	LIST_FOREACH(l, &c->outbox.all) {
		struct outbox_item *item = container_of(l, struct outbox_item, link);

		if (item->state == SEND_IN_FLIGHT || item->state == SEND_BLOCKED)
			set_state(c, item, SEND_QUEUED);
	}
	AZ(c->outbox.in_flight_bytes);
}

size_t outbox_in_flight(const struct client *c)
{
	size_t n = 0;
	uint64_t low = lowest_unsettled(&c->outbox);

	LIST_FOREACH(l, &c->outbox.all) {
		const struct outbox_item *item = container_of(l, struct outbox_item, link);

		if (item->e.seq - low >= CLIENT_SEND_WINDOW)
			break;
		n += item->state == SEND_IN_FLIGHT;
	}
	return n;
}

uint64_t outbox_deadline(const struct client *c)
{
	uint64_t deadline = UINT64_MAX, low = lowest_unsettled(&c->outbox);

	LIST_FOREACH(l, &c->outbox.all) {
		const struct outbox_item *item = container_of(l, struct outbox_item, link);
		uint64_t t = item->state == SEND_BACKOFF ?
				     item->at_us :
			     item->state == SEND_IN_FLIGHT ?
				     item->at_us + CLIENT_RESEND_MS * 1000ull :
				     UINT64_MAX;

		if (item->e.seq - low >= CLIENT_SEND_WINDOW)
			break;
		if (t < deadline)
			deadline = t;
	}
	return deadline;
}

void outbox_tick(struct client *c)
{
	uint64_t now = client_now(c), low = lowest_unsettled(&c->outbox);

	LIST_FOREACH(l, &c->outbox.all) {
		struct outbox_item *item = container_of(l, struct outbox_item, link);

		if (item->e.seq - low >= CLIENT_SEND_WINDOW)
			break;
		if (item->state == SEND_BACKOFF && now >= item->at_us)
			item->state = SEND_QUEUED;
		else if (item->state == SEND_IN_FLIGHT &&
			 now >= item->at_us + CLIENT_RESEND_MS * 1000ull)
			set_state(c, item, SEND_QUEUED);
	}
}
