/* Decides which messages get delivery and read receipts, and sends the receipts in batches. */
#include "tools/quipu/receipts.h"
#include "base/alloc.h"
#include "base/proto/message_class.h"

#include <stdlib.h>
#include <string.h>

/* Sends the first queued receipt together with others of the same recipient and kind. */
static void send_batch(struct receipts *r)
{
	uint64_t to = r->queue[0].to, seq;
	enum receipt_kind kind = r->queue[0].kind;
	bool plain = r->queue[0].plain;
	uint8_t mids[16 * PLAIN_RECEIPT_MAX];
	unsigned i, n = 0, kept = 0;

	for (i = 0; i < r->n; i++) {
		const struct receipt *receipt = &r->queue[i];

		if (receipt->to == to && receipt->kind == kind && receipt->plain == plain &&
		    n < PLAIN_RECEIPT_MAX)
			memcpy(mids + 16 * n++, receipt->mid, 16);
		else
			r->queue[kept++] = r->queue[i];
	}
	r->n = kept;
	/* Errors are ignored: a full outbox only loses the receipts. */
	if (plain) {
		struct client_draft d = { .to = to,
					  .cls = CLASS_RECEIPT,
					  .ttl = PLAIN_RECEIPT_TTL_S };
		struct buf body = BUF_INIT;

		plain_receipt(&body, kind, mids, n);
		d.body = body.data;
		d.body_len = body.len;
		client_send(r->app->client, &d, &seq, NULL);
		buf_release(&body);
	} else {
		struct content *c = xcalloc(1, sizeof *c);

		c->kind = kind == RECEIPT_READ ? CONTENT_READ : CONTENT_DELIVERED;
		c->messages = span_of(mids, 16u * n);
		messenger_send(r->app->messenger, to, c, PLAIN_RECEIPT_TTL_S, &seq, NULL);
		free(c);
	}
}

static void on_timer(uv_timer_t *t)
{
	struct receipts *r = t->data;

	r->timer_active = r->n > 0;
	if (r->timer_active)
		uv_timer_start(t, on_timer, RECEIPTS_INTERVAL_MS, 0);
	while (r->n)
		send_batch(r);
	app_kick(r->app);
}

void receipts_open(struct receipts *r, struct app *a, const struct history *history)
{
	r->app = a;
	r->history = history;
	r->scanned = 0;
	map_init(&r->trusted_groups);
	r->n = 0;
	r->timer_active = false;
	uv_timer_init(&a->loop, &r->timer);
	r->timer.data = r;
}

void receipts_release(struct receipts *r)
{
	map_release(&r->trusted_groups);
}

/* Returns true if `m` is a group change in which we created the group or a contact added us. */
static bool is_trusted_join(const struct profile *p, const struct msg *m)
{
	struct groupchange *c;
	bool trusted = false;
	uint32_t i;

	if (!m->is_group_change)
		return false;
	c = xmalloc(sizeof *c);
	if (groupchange_decode(c, m->body, m->len, NULL) == 0 &&
	    (c->action == GROUPCHANGE_CREATE || c->action == GROUPCHANGE_ADD)) {
		trusted = c->action == GROUPCHANGE_CREATE && c->actor == p->account;
		for (i = 0; i < c->n && !trusted; i++)
			trusted = c->targets[i] == p->account && profile_has_contact(p, c->actor);
	}
	free(c);
	return trusted;
}

static bool is_trusted_group(struct receipts *r, uint64_t group)
{
	for (; r->history && r->scanned < r->history->n; r->scanned++) {
		const struct msg *m = r->history->msg[r->scanned];

		if (is_group_id(m->peer) && ((m->outgoing && m->cls == CLASS_MESSAGE) ||
					     is_trusted_join(&r->app->profile, m)))
			map_put(&r->trusted_groups, m->peer, r);
	}
	return !r->history || map_get(&r->trusted_groups, group);
}

/* Returns true if the author of `m` may get a receipt. Group members need not be contacts. */
static bool may_send_receipt(struct receipts *r, const struct msg *m)
{
	const struct groupstate *s = messenger_group_state(r->app->messenger, m->peer);

	if (!is_group_id(m->peer))
		return profile_has_contact(&r->app->profile, m->from);
	return s && s->n <= RECEIPTS_MEMBERS_MAX &&
	       groupstate_role(s, m->from) != GROUP_ROLE_NONE &&
	       groupstate_role(s, r->app->profile.account) != GROUP_ROLE_NONE &&
	       is_trusted_group(r, m->peer);
}

void receipts_enqueue(struct receipts *r, enum receipt_kind kind, const struct msg *m)
{
	uint64_t to = m->from;
	struct receipt *receipt;

	if (r->n == RECEIPTS_QUEUE_MAX || m->outgoing || m->unreadable ||
	    to == r->app->profile.account || !may_send_receipt(r, m))
		return;
	receipt = &r->queue[r->n++];
	receipt->to = to;
	receipt->kind = kind;
	receipt->plain = m->plain;
	memcpy(receipt->mid, m->mid, 16);
	if (r->timer_active)
		return;
	r->timer_active = true;
	uv_timer_start(&r->timer, on_timer, 20, 0);
}
