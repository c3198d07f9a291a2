/* Restores the disappearing-message timer of a one-to-one conversation on a device that missed the
 * CONTENT_TIMER message, for example through a new registration or a gap in its inbox.
 *
 * Every chat message carries its sender's timer. A recipient whose own timer differs sends a
 * CONTENT_TIMER_QUERY with the Lamport timestamp of its setting. The party with the newer setting
 * then sets the timer again with an ordinary message, so a timer never changes unnoticed. */
#include "base/alloc.h"
#include "base/map.h"
#include "client/runtime/runtime.h"

#include <stdlib.h>

#define PEERS_MAX 4096
#define INTERVAL_US (3600 * 1000000ull) /* between two messages of one kind to an account */

/* It starts as zeros. Nothing is stored, because the next message repeats a lost comparison. */
struct timer_recovery {
	struct map peers; /* the accounts whose timers have differed */
	bool pending;	  /* one of them awaits on_poll() */
};

struct timer {
	uint32_t seconds;
	uint64_t lamport; /* 0 if the timer was never set */
};

struct peer {
	bool pending;
	bool queried;	    /* the peer has sent a query, so timer.lamport is known */
	struct timer timer; /* the peer's */
	uint64_t query_after_us, set_after_us;
};

static struct timer own_timer(struct quipu *q, uint64_t account)
{
	uint8_t key[8];
	const struct crdt_entry *entry = crdt_find(runtime_account_state(q), CRDT_TIMER,
						   crdt_conversation_key(key, account));

	if (!entry)
		return (struct timer){ 0 };
	return (struct timer){ entry->value.len == 4 ? get_be32(entry->value.data) : 0,
			       entry->number };
}

static void forget_peers(struct quipu *q)
{
	struct timer_recovery *t = q->timer_recovery;

	MAP_FOREACH(slot, &t->peers)
		free(slot->val);
	map_release(&t->peers);
	memset(t, 0, sizeof *t);
}

static void on_delivery(struct quipu *q, const struct delivery_event *ev, const struct content *c)
{
	struct timer_recovery *t = q->timer_recovery;
	const struct client_record *r = ev->record;
	bool query = c && c->kind == CONTENT_TIMER_QUERY;
	struct timer own;
	struct peer *peer;

	/* A message with a TTL has a timer of its own. */
	if (!c || r->group || r->from == q->account ||
	    (!query && (r->cls != CLASS_MESSAGE || r->ttl || r->replayed)))
		return;
	own = own_timer(q, r->from);
	if (own.seconds == c->timer_s || (!query && own.lamport > r->lamport) ||
	    !sessions_may_respond(q->sessions, r))
		return;
	peer = map_get(&t->peers, r->from);
	if (!peer) {
		if (t->peers.len == PEERS_MAX)
			forget_peers(q);
		peer = xcalloc(1, sizeof *peer);
		map_put(&t->peers, r->from, peer);
	}
	if (query || !peer->pending) {
		peer->queried = query;
		peer->timer = (struct timer){ c->timer_s, c->version };
	}
	t->pending = peer->pending = true;
}

static void reconcile(struct quipu *q, uint64_t account, struct peer *peer)
{
	const struct timer own = own_timer(q, account);
	struct content c = { .kind = CONTENT_TIMER_QUERY,
			     .timer_s = own.seconds,
			     .version = own.lamport };
	bool newer = peer->queried && own.lamport > peer->timer.lamport;
	uint64_t *after_us = newer ? &peer->set_after_us : &peer->query_after_us, seq;

	if (own.seconds == peer->timer.seconds || clock_us(q->clock) < *after_us ||
	    (peer->queried && own.lamport == peer->timer.lamport))
		return;
	*after_us = clock_us(q->clock) + INTERVAL_US;
	if (newer)
		quipu_set_timer(q, account, own.seconds, NULL, NULL);
	else
		sessions_send(q->sessions, account, &c, 0, &seq, NULL);
}

static void on_poll(struct quipu *q)
{
	struct timer_recovery *t = q->timer_recovery;

	/* The rest of the inbox may still change the timer. */
	if (!t->pending || !runtime_caught_up(q))
		return;
	t->pending = false;
	MAP_FOREACH(slot, &t->peers) {
		struct peer *peer = slot->val;

		if (peer->pending)
			reconcile(q, slot->key, peer);
		peer->pending = false;
	}
}

static void on_open(struct quipu *q)
{
	q->timer_recovery = runtime_alloc(q, sizeof *q->timer_recovery);
}

static bool is_busy(struct quipu *q)
{
	return q->timer_recovery->pending;
}

const struct runtime_module timer_recovery_module = {
	.open = on_open,
	.close = forget_peers,
	.on_delivery = on_delivery,
	.poll = on_poll,
	.busy = is_busy,
};
