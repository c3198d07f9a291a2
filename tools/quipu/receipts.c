#include "tools/quipu/receipts.h"
#include "base/alloc.h"

#include <stdlib.h>
#include <string.h>

/* All that is owed to the first one's author, of its kind. */
static void send_some(struct receipts *r)
{
	uint64_t to = r->owed[0].to, seq;
	enum receipt_kind kind = r->owed[0].kind;
	bool plain = r->owed[0].plain;
	uint8_t mids[16 * PLAIN_RECEIPT_MAX];
	unsigned i, n = 0, kept = 0;

	for (i = 0; i < r->n; i++) {
		const struct receipt *o = &r->owed[i];

		if (o->to == to && o->kind == kind && o->plain == plain && n < PLAIN_RECEIPT_MAX)
			memcpy(mids + 16 * n++, o->mid, 16);
		else
			r->owed[kept++] = r->owed[i];
	}
	r->n = kept;
	/* A full outbox loses a tick, nothing else. */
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
		crypt_send(r->app->crypt, to, c, PLAIN_RECEIPT_TTL_S, &seq, NULL);
		free(c);
	}
}

static void on_timer(uv_timer_t *t)
{
	struct receipts *r = t->data;

	r->waiting = r->n > 0;
	if (r->waiting)
		uv_timer_start(t, on_timer, RECEIPTS_EVERY_MS, 0);
	while (r->n)
		send_some(r);
	app_kick(r->app);
}

void receipts_open(struct receipts *r, struct app *a, const struct book *b)
{
	r->app = a;
	r->book = b;
	r->seen = 0;
	map_init(&r->homes);
	r->n = 0;
	r->waiting = false;
	uv_timer_init(&a->loop, &r->timer);
	r->timer.data = r;
}

void receipts_release(struct receipts *r)
{
	map_release(&r->homes);
}

/* Is this a change by which we, or somebody whom we know, put us into a group? */
static bool let_in(const struct profile *p, const struct msg *m)
{
	struct groupchange *c;
	bool in = false;
	uint32_t i;

	if (!m->news)
		return false;
	c = xmalloc(sizeof *c);
	if (groupchange_decode(c, m->body, m->len, NULL) == 0 &&
	    (c->action == GROUPCHANGE_CREATE || c->action == GROUPCHANGE_ADD)) {
		in = c->action == GROUPCHANGE_CREATE && c->actor == p->account;
		for (i = 0; i < c->n && !in; i++)
			in = c->targets[i] == p->account && profile_knows(p, c->actor);
	}
	free(c);
	return in;
}

static bool at_home(struct receipts *r, uint64_t group)
{
	for (; r->book && r->seen < r->book->n; r->seen++) {
		const struct msg *m = r->book->msg[r->seen];

		if (group_is(m->peer) &&
		    ((m->mine && m->cls == CLASS_MESSAGE) || let_in(&r->app->profile, m)))
			map_put(&r->homes, m->peer, r);
	}
	return !r->book || map_get(&r->homes, group);
}

/* Does its author hear of us?  Members of a group do, contacts or not. */
static bool may_tell(struct receipts *r, const struct msg *m)
{
	const struct groupstate *s = crypt_group(r->app->crypt, m->peer);

	if (!group_is(m->peer))
		return profile_knows(&r->app->profile, m->from);
	return s && s->n <= RECEIPTS_MEMBERS_MAX &&
	       groupstate_standing(s, m->from) != GROUP_NOBODY &&
	       groupstate_standing(s, r->app->profile.account) != GROUP_NOBODY &&
	       at_home(r, m->peer);
}

void receipts_owe(struct receipts *r, enum receipt_kind kind, const struct msg *m)
{
	uint64_t to = m->from;
	struct receipt *o;

	if (r->n == RECEIPTS_OWED_MAX || m->mine || m->unreadable ||
	    to == r->app->profile.account || !may_tell(r, m))
		return;
	o = &r->owed[r->n++];
	o->to = to;
	o->kind = kind;
	o->plain = m->plain;
	memcpy(o->mid, m->mid, 16);
	if (r->waiting)
		return;
	r->waiting = true;
	uv_timer_start(&r->timer, on_timer, 20, 0);
}
