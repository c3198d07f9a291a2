/* Outgoing messages, from client_send() until they are settled, that is, acknowledged or
 * permanently rejected. A message is QUEUED, then IN_FLIGHT, and continues as follows:
 *
 *   ack or 404               settled
 *   429 or 5xx               BACKOFF, then QUEUED
 *   `gap` error              BLOCKED until its predecessor is settled, then QUEUED
 *   timeout or disconnect    QUEUED
 *
 * With a cipher, a message is encrypted before its first transmission (cipher.h). It is
 * encrypted again only if the server reports a device mismatch.
 *
 * After other rejections the message is replaced by a void: an empty record of class 0 with the
 * same sequence number and message ID. The void is stored and then sent. It consumes the
 * sequence number, so that a delayed duplicate of the message cannot be accepted later. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/backoff.h"
#include "base/proto/group_change.h"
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
}

static void free_item(struct outbox_item *s)
{
	client_out_envelope_release(&s->e.envelope);
	free((void *)(uintptr_t)s->e.body);
	free(s);
}

void outbox_release(struct client_outbox *o)
{
	struct list *l;

	while ((l = list_pop(&o->all)))
		free_item(container_of(l, struct outbox_item, link));
	map_release(&o->by_seq);
	map_release(&o->tails);
}

static struct outbox_item *first_item(const struct client_outbox *o)
{
	return list_empty(&o->all) ? NULL : container_of(o->all.next, struct outbox_item, link);
}

/* Returns the lowest unsettled sequence number, or the next unused one if the outbox is empty. */
static uint64_t lowest_unsettled(const struct client_outbox *o)
{
	const struct outbox_item *s = first_item(o);

	return s ? s->e.seq : o->seq + 1;
}

static struct outbox_item *add_item(struct client *c, const struct client_entry *e)
{
	struct client_outbox *o = &c->outbox;
	struct outbox_item *s = xcalloc(1, sizeof *s), *tail;

	AN(e->seq > 0 && !map_get(&o->by_seq, e->seq));
	s->e = *e;
	s->e.body = NULL;
	if (e->body_len) {
		uint8_t *body = xmalloc(e->body_len);

		memcpy(body, e->body, e->body_len);
		s->e.body = body;
	}
	client_out_envelope_copy(&s->e.envelope, &e->envelope);
	list_append(&o->all, &s->link);
	map_put(&o->by_seq, e->seq, s);
	tail = map_put(&o->tails, e->to, s);
	if (tail) {
		s->prev = tail;
		tail->next = s;
	}
	o->n++;
	o->bytes += e->body_len;
	if (e->seq > o->seq)
		o->seq = e->seq;
	return s;
}

static void set_state(struct client *c, struct outbox_item *s, enum send_state st)
{
	if (s->state == SEND_IN_FLIGHT)
		c->outbox.in_flight_bytes -= s->in_flight_bytes;
	s->state = st;
}

/* Unlinks an item and unblocks the successors that were waiting for it. */
static void unlink_item(struct client *c, struct outbox_item *s)
{
	struct client_outbox *o = &c->outbox;
	struct outbox_item *f;

	set_state(c, s, SEND_QUEUED);
	if (s->prev)
		s->prev->next = s->next;
	if (s->next)
		s->next->prev = s->prev;
	else if (s->prev)
		map_put(&o->tails, s->e.to, s->prev);
	else
		map_del(&o->tails, s->e.to);
	if (!s->prev)
		for (f = s->next; f && f->state == SEND_BLOCKED; f = f->next)
			f->state = SEND_QUEUED;
	list_remove(&s->link);
	map_del(&o->by_seq, s->e.seq);
	o->n--;
	o->bytes -= s->e.body_len;
}

/* ---- enqueueing -------------------------------------------------------------------------- */

static int validate_draft(const struct client *c, const struct client_draft *d, struct err *e)
{
	const struct client_outbox *o = &c->outbox;

	if (d->to == 0 || d->cls < 1 || d->cls > 6)
		return err_set(e, ERR_INVALID,
			       "cannot send: a destination and a class from 1 to 6 are "
			       "required");
	if (d->body_len > (d->encrypted ? CLIENT_ENCRYPTED_MAX : CLIENT_BODY_MAX))
		return err_set(e, ERR_TOO_LARGE,
			       "cannot send: the message is %zu bytes, the limit is %u",
			       d->body_len, CLIENT_BODY_MAX);
	AN(!d->encrypted || (c->cfg.cipher && d->mid));
	if (o->n >= CLIENT_OUTBOX_MAX || o->bytes + d->body_len > CLIENT_OUTBOX_BYTES_MAX)
		return err_set(e, ERR_FULL, "cannot send: the outbox is full with %zu messages",
			       o->n);
	if (o->seq >= WIRE_U_MAX)
		return err_set(e, ERR_FULL,
			       "cannot send: this device has exhausted its sequence numbers");
	return 0;
}

int client_send(struct client *c, const struct client_draft *d, uint64_t *seq, struct err *e)
{
	struct client_outbox *o = &c->outbox;
	struct client_entry en;
	const struct outbox_item *tail;
	struct outbox_item *s;
	struct err local_err;
	int rv;

	if (!e)
		e = &local_err; /* client_store_failed() needs the error */
	rv = validate_draft(c, d, e);
	if (rv)
		return rv;
	memset(&en, 0, sizeof en);
	en.seq = o->seq + 1;
	tail = map_get(&o->tails, d->to);
	en.after = tail ? tail->e.seq : 0;
	en.to = d->to;
	en.seen = c->lamport;
	en.composed_ms = clock_wall_ms(c->cfg.clock);
	en.cls = d->cls;
	en.ttl = d->ttl;
	en.flags = d->flags;
	en.encrypted = d->encrypted;
	en.body = d->body;
	en.body_len = (uint32_t)d->body_len;
	if (d->mid)
		memcpy(en.mid, d->mid, sizeof en.mid);
	else
		rand_fill(c->cfg.rand, en.mid, sizeof en.mid);
	rv = c->cfg.store->ops->put(c->cfg.store, &en, e);
	if (rv) {
		/* The entry may have reached the store, so its number must not be reused. */
		o->seq++;
		client_store_failed(c, e);
		return rv;
	}
	s = add_item(c, &en);
	s->sync_gen = c->sync_gen;
	c->dirty = true;
	*seq = en.seq;
	return 0;
}

void outbox_load(struct client *c, const struct client_entry *e)
{
	struct outbox_item *s = add_item(c, e);

	s->loaded = true;
	if (e->cls == 0)
		snprintf(s->problem, sizeof s->problem, "refused");
}

/* ---- sending -------------------------------------------------------------- */

static void settle(struct client *c, struct outbox_item *s, struct client_settled *d);
static void make_void(struct client *c, struct outbox_item *s, const char *problem);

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

static void build_send_frame(struct client *c, const struct outbox_item *s)
{
	struct wire *w = &c->w;

	wire_start(w, WIRE_SEND);
	wire_set(w, W_ID, s->id);
	wire_set(w, W_SEQ, s->e.seq);
	wire_set(w, W_AFTER, s->e.after);
	wire_set(w, W_TO, s->e.to);
	wire_put(w, W_MID, s->e.mid, sizeof s->e.mid);
	wire_set(w, W_CLASS, s->e.cls);
	/* A void carries no timestamp, because the timestamp may have caused the rejection. */
	wire_set(w, W_SEEN, s->e.cls ? s->e.seen : 0);
	if (s->e.cls == 0)
		return;
	if (s->e.encrypted)
		put_envelope_fields(w, &s->e.envelope, is_group_id(s->e.to));
	else
		wire_put(w, W_BODY, s->e.body, s->e.body_len);
	if (s->e.ttl)
		wire_set(w, W_TTL, s->e.ttl);
	if (s->e.flags)
		wire_set(w, W_FLAGS, s->e.flags);
}

/* Returns the first message that may be sent now, or NULL. */
static struct outbox_item *next_sendable(struct client *c)
{
	struct client_outbox *o = &c->outbox;
	uint64_t low = lowest_unsettled(o);

	LIST_FOREACH(l, &o->all) {
		struct outbox_item *s = container_of(l, struct outbox_item, link);

		if (s->e.seq - low >= CLIENT_SEND_WINDOW)
			return NULL;
		if (s->state == SEND_QUEUED && (!s->prev || s->prev->state == SEND_IN_FLIGHT))
			return s;
	}
	return NULL;
}

static bool needs_encryption(const struct outbox_item *s)
{
	return s->e.encrypted && s->e.cls && !s->e.envelope.body;
}

/* Builds and stores the envelope. Returns false if the message cannot be sent now. */
static bool encrypt_item(struct client *c, struct outbox_item *s)
{
	struct client_store *store = c->cfg.store;
	struct client_settled d = { .outcome = CLIENT_REJECTED };
	struct client_out_envelope p;
	enum client_encrypt_result result;
	struct err e;
	int rv = 0;

	store->ops->begin(store);
	result = c->cfg.cipher->ops->encrypt(c->cfg.cipher, &s->e, &p, &d.problem);
	if (result == CLIENT_ENCRYPT_OK)
		rv = store->ops->envelope(store, s->e.seq, &p, &e);
	/* The cipher may have written rows even if it produced no envelope. */
	c->dirty = true;
	if (store->ops->commit(store, &e) || rv) {
		client_store_failed(c, &e);
		return false;
	}
	if (result == CLIENT_ENCRYPT_DEFERRED) {
		s->state = SEND_AWAITING_KEYS;
	} else if (result == CLIENT_ENCRYPT_REJECTED) {
		/* A message that was never transmitted needs no void. */
		if (s->tries || s->loaded)
			make_void(c, s, d.problem);
		else
			settle(c, s, &d);
	} else {
		client_out_envelope_copy(&s->e.envelope, &p);
		s->sync_gen = c->sync_gen;
	}
	return result == CLIENT_ENCRYPT_OK;
}

/* Encrypts the following messages in the window, so that one sync covers them all. */
static void encrypt_ahead(struct client *c, struct outbox_item *s)
{
	uint64_t low = lowest_unsettled(&c->outbox);
	struct list *l, *next;

	for (l = s->link.next; l != &c->outbox.all && !c->err.code; l = next) {
		next = l->next;
		s = container_of(l, struct outbox_item, link);
		if (s->e.seq - low >= CLIENT_SEND_WINDOW)
			break;
		if (s->state == SEND_QUEUED && needs_encryption(s) &&
		    (!s->prev || !needs_encryption(s->prev)))
			encrypt_item(c, s);
	}
}

bool outbox_next(struct client *c)
{
	struct client_outbox *o = &c->outbox;
	struct outbox_item *s;
	size_t n;

	while ((s = next_sendable(c)) && needs_encryption(s))
		if (encrypt_item(c, s))
			encrypt_ahead(c, s);
		else if (c->err.code)
			return false;
	if (!s)
		return false;
	n = s->e.cls == 0  ? 0 :
	    s->e.encrypted ? client_out_envelope_size(&s->e.envelope) :
			     s->e.body_len;
	if (o->in_flight_bytes && o->in_flight_bytes + n > CLIENT_IN_FLIGHT_BYTES)
		return false;
	/* Measure the window from the lowest number that would be unsettled after a crash. */
	if ((s->sync_gen >= c->sync_gen || s->e.seq - o->low_synced >= CLIENT_SEND_WINDOW) &&
	    !client_sync(c))
		return false;
	AN(s->sync_gen < c->sync_gen && s->e.seq - o->low_synced < CLIENT_SEND_WINDOW);
	s->state = SEND_IN_FLIGHT;
	s->at_us = client_now(c);
	s->id = ++c->id;
	s->tries++;
	s->void_tries += s->e.cls == 0;
	s->in_flight_bytes = n;
	o->in_flight_bytes += n;
	build_send_frame(c, s);
	return true;
}

void client_keys_ready(struct client *c, uint64_t to)
{
	LIST_FOREACH(l, &c->outbox.all) {
		struct outbox_item *s = container_of(l, struct outbox_item, link);

		if (s->state == SEND_AWAITING_KEYS && (to == 0 || s->e.to == to))
			s->state = SEND_QUEUED;
	}
}

/* ---- responses --------------------------------------------------------------------------- */

/* Stores the outcome and the cipher's resulting changes in one transaction. */
static int store_outcome(struct client *c, const struct outbox_item *s,
			 const struct client_settled *d, struct err *e)
{
	const struct client_store_ops *store = c->cfg.store->ops;
	struct client_cipher *x = c->cfg.cipher;
	int rv, commit_rv;

	if (!s->e.encrypted || !x->ops->on_settled)
		return store->settle(c->cfg.store, d, e);
	store->begin(c->cfg.store);
	rv = store->settle(c->cfg.store, d, e);
	x->ops->on_settled(x, d);
	commit_rv = store->commit(c->cfg.store, rv ? NULL : e);
	return rv ? rv : commit_rv;
}

static void settle(struct client *c, struct outbox_item *s, struct client_settled *d)
{
	struct client_event ev = { .type = CLIENT_EV_SETTLED, .settled = d };
	struct err e;

	d->seq = s->e.seq;
	d->to = s->e.to;
	d->composed_ms = s->e.composed_ms;
	memcpy(d->mid, s->e.mid, sizeof d->mid);
	/* A message that left no record cannot be a predecessor. This correction is not stored:
	 * after a restart the successor receives `gap` and clears its `after` field. */
	if (d->outcome == CLIENT_REJECTED && d->lamport == 0 && s->next)
		s->next->e.after = s->prev ? s->prev->e.seq : 0;
	unlink_item(c, s);
	c->dirty = true;
	if (store_outcome(c, s, d, &e))
		client_store_failed(c, &e);
	if (c->cfg.event)
		c->cfg.event(c->cfg.arg, &ev);
	free_item(s);
}

void outbox_on_ack(struct client *c, const struct wire *w)
{
	struct outbox_item *s = map_get(&c->outbox.by_seq, wire_u(w, W_SEQ));
	struct client_settled d = { 0 };

	client_observe_timestamps(c, wire_u(w, W_LAMPORT), wire_u(w, W_STAMP));
	/* Ignore duplicate acks, and acks of messages not sent on this connection. */
	if (!s || s->id <= c->first_id)
		return;
	d.outcome = CLIENT_ACKED;
	d.dup = wire_u(w, W_DUP);
	d.lamport = wire_u(w, W_LAMPORT);
	d.stamp = wire_u(w, W_STAMP);
	d.offset = wire_u(w, W_OFFSET);
	d.shard = (uint32_t)wire_u(w, W_SHARD);
	d.time_ms = wire_u(w, W_TIME);
	/* If the first attempt of a void is a duplicate, the original message was accepted
	 * after all. On a later attempt the duplicate is taken to be the void itself. */
	if (s->e.cls == 0 && (!d.dup || s->loaded || s->void_tries > 1)) {
		d.outcome = CLIENT_REJECTED;
		d.problem = s->problem;
	}
	settle(c, s, &d);
}

static void schedule_retry(struct client *c, struct outbox_item *s)
{
	unsigned retry = s->tries ? s->tries - 1 : 0;
	uint64_t ms = backoff_delay(CLIENT_RETRY_MIN_MS, CLIENT_RETRY_MAX_MS, retry);

	set_state(c, s, SEND_BACKOFF);
	s->at_us = client_now(c) + backoff_jitter_down(ms * 1000, c->cfg.rand);
}

/* Honors the server's retry delay, up to CLIENT_BACKOFF_MAX_MS. */
static void apply_retry_delay(const struct client *c, struct outbox_item *s, uint64_t ms)
{
	if (ms > CLIENT_BACKOFF_MAX_MS)
		ms = CLIENT_BACKOFF_MAX_MS;
	if (s->at_us < client_now(c) + ms * 1000)
		s->at_us = client_now(c) + ms * 1000;
}

static void make_void(struct client *c, struct outbox_item *s, const char *problem)
{
	struct err e;

	set_state(c, s, SEND_QUEUED);
	snprintf(s->problem, sizeof s->problem, "%s", problem);
	s->e.original_cls = s->e.cls;
	s->e.cls = 0;
	s->void_tries = 0;
	s->loaded = false;
	s->sync_gen = c->sync_gen;
	c->dirty = true;
	if (c->cfg.store->ops->put(c->cfg.store, &s->e, &e))
		client_store_failed(c, &e);
}

static void on_gap_error(struct client *c, struct outbox_item *s)
{
	if (s->prev) {
		set_state(c, s, SEND_BLOCKED);
	} else if (s->e.after) {
		/* The named predecessor was rejected, and no earlier message is pending. */
		set_state(c, s, SEND_QUEUED);
		s->e.after = 0;
	} else {
		schedule_retry(c, s);
	}
}

/* Requeues a message for encryption with updated device lists, under the same sequence number.
 * Returns false if it is not encrypted or has reached the retry limit. */
static bool requeue_for_encryption(struct client *c, struct outbox_item *s, const struct wire *w)
{
	struct client_device_mismatch m = { .own = wire_problem_flag(w, "own") };

	if (!s->e.encrypted || s->e.cls == 0 || s->reencryptions == CLIENT_REENCRYPTIONS_MAX)
		return false;
	s->reencryptions++;
	set_state(c, s, SEND_QUEUED);
	client_out_envelope_release(&s->e.envelope);
	m.n_stale = wire_problem_numbers(w, "stale", m.stale, DEVLIST_DEVICES_MAX);
	c->cfg.cipher->ops->on_mismatch(c->cfg.cipher, &s->e, &m);
	return true;
}

static struct outbox_item *find_item_for_error(struct client *c, const struct wire *w)
{
	if (wire_has(w, W_SEQ))
		return map_get(&c->outbox.by_seq, w->u[W_SEQ]);
	if (!wire_has(w, W_ID))
		return NULL;
	LIST_FOREACH(l, &c->outbox.all) {
		struct outbox_item *s = container_of(l, struct outbox_item, link);

		if (s->state == SEND_IN_FLIGHT && s->id == w->u[W_ID])
			return s;
		if (s->e.seq - lowest_unsettled(&c->outbox) >= CLIENT_SEND_WINDOW)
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
	struct outbox_item *s = find_item_for_error(c, w);
	char name[32];
	unsigned status;

	if (!s)
		return wire_has(w, W_SEQ);
	/* Ignore a response to an earlier attempt. */
	if (s->state != SEND_IN_FLIGHT || (wire_has(w, W_ID) && w->u[W_ID] != s->id))
		return true;
	wire_problem_name(w, name, sizeof name, &status);
	if (status == 404) {
		struct client_settled d = { .outcome = CLIENT_REJECTED, .problem = name };

		settle(c, s, &d);
	} else if (strcmp(name, "seq-conflict") == 0 || strcmp(name, "settled") == 0) {
		/* The sequence number was used before, so the store was rolled back. */
		set_state(c, s, SEND_QUEUED);
		client_stop(c, "rollback");
	} else if (strcmp(name, "gap") == 0) {
		on_gap_error(c, s);
	} else if ((strcmp(name, "device-mismatch") == 0 || strcmp(name, "device-stale") == 0 ||
		    strcmp(name, "group-epoch") == 0) &&
		   requeue_for_encryption(c, s, w)) {
		;
	} else if (status == 429 && is_non_contact_limit(w)) {
		make_void(c, s, "unanswered");
	} else if (status >= 500 || status == 429 || status == 401 || status == 0) {
		schedule_retry(c, s);
		apply_retry_delay(c, s, wire_u(w, W_RETRY_MS));
	} else if (s->e.cls == 0) {
		struct client_settled d = { .outcome = CLIENT_REJECTED, .problem = s->problem };

		settle(c, s, &d);
	} else {
		make_void(c, s, name);
	}
	return true;
}

/* ---- timers and disconnection ------------------------------------------------------------ */

void outbox_disconnected(struct client *c)
{
	LIST_FOREACH(l, &c->outbox.all) {
		struct outbox_item *s = container_of(l, struct outbox_item, link);

		if (s->state == SEND_IN_FLIGHT || s->state == SEND_BLOCKED)
			set_state(c, s, SEND_QUEUED);
	}
	AZ(c->outbox.in_flight_bytes);
}

size_t outbox_in_flight(const struct client *c)
{
	size_t n = 0;
	uint64_t low = lowest_unsettled(&c->outbox);

	LIST_FOREACH(l, &c->outbox.all) {
		const struct outbox_item *s = container_of(l, struct outbox_item, link);

		if (s->e.seq - low >= CLIENT_SEND_WINDOW)
			break;
		n += s->state == SEND_IN_FLIGHT;
	}
	return n;
}

uint64_t outbox_deadline(const struct client *c)
{
	uint64_t deadline = UINT64_MAX, low = lowest_unsettled(&c->outbox);

	LIST_FOREACH(l, &c->outbox.all) {
		const struct outbox_item *s = container_of(l, struct outbox_item, link);
		uint64_t t = s->state == SEND_BACKOFF	? s->at_us :
			     s->state == SEND_IN_FLIGHT ? s->at_us + CLIENT_RESEND_MS * 1000ull :
							  UINT64_MAX;

		if (s->e.seq - low >= CLIENT_SEND_WINDOW)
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
		struct outbox_item *s = container_of(l, struct outbox_item, link);

		if (s->e.seq - low >= CLIENT_SEND_WINDOW)
			break;
		if (s->state == SEND_BACKOFF && now >= s->at_us)
			s->state = SEND_QUEUED;
		else if (s->state == SEND_IN_FLIGHT && now >= s->at_us + CLIENT_RESEND_MS * 1000ull)
			set_state(c, s, SEND_QUEUED);
	}
}
