/* Presence and typing indicators in libquipu. Both are best effort, and only the process that holds
 * the device lock has them. */

#include <string.h>

#include "client/account/account.h"

#define TYPING_INTERVAL_S 5
#define TYPING_GRACE_S 3 /* how long a signal outlasts the interval */

struct presence {
	uint64_t watch[DELIVERY_WATCH_MAX];
	unsigned n_watch;
	bool foreground;
	uint64_t typing_to, typing_us; /* the last typing signal sent */
	uint64_t typing_due;	       /* recipient of a signal that awaits the settings */
};

/* A group takes one signal per member, and the server allows one per second. */
static uint32_t typing_interval_s(struct quipu *q, uint64_t conversation)
{
	const struct groupstate *s = is_group_id(conversation) ?
					     runtime_group_state(q, conversation) :
					     NULL;

	return s && s->n > TYPING_INTERVAL_S ? s->n : TYPING_INTERVAL_S;
}

static bool typing_is_recent(struct quipu *q, uint64_t conversation)
{
	return conversation == q->presence->typing_to &&
	       clock_us(q->clock) <
		       q->presence->typing_us + typing_interval_s(q, conversation) * 1000000ull;
}

static void signal_typing(struct quipu *q, uint64_t to)
{
	uint32_t ttl_s = typing_interval_s(q, to) + TYPING_GRACE_S;
	const struct groupstate *s = is_group_id(to) ? runtime_group_state(q, to) : NULL;
	uint64_t members[DELIVERY_SIGNAL_MAX];
	uint32_t n = 0;

	if (!is_group_id(to))
		delivery_signal(q->engine, to, "typing", ttl_s);
	if (!s || s->n > DELIVERY_SIGNAL_MAX || !groupstate_has_joined(s, q->account))
		return;
	for (uint32_t i = 0; i < s->n; i++)
		if (!s->waiting[i])
			members[n++] = s->members[i];
	delivery_signal_group(q->engine, to, members, n, "typing", ttl_s);
}

static void on_poll(struct quipu *q)
{
	struct presence *p = q->presence;

	if (!p->typing_due || delivery_state(q->engine) != DELIVERY_LIVE ||
	    !account_shares_presence(q))
		return;
	if (typing_is_recent(q, p->typing_due))
		signal_typing(q, p->typing_due);
	p->typing_due = 0;
}

static bool is_group_member(struct quipu *q, uint64_t group, uint64_t account)
{
	const struct groupstate *s = is_group_id(group) ? runtime_group_state(q, group) : NULL;

	return s && groupstate_has_joined(s, account);
}

static void on_ephemeral(struct quipu *q, const struct delivery_ephemeral *signal)
{
	struct quipu_event event = { .type = QUIPU_EVENT_PRESENCE,
				     .id = signal->account,
				     .online = signal->online,
				     .time_ms = signal->last_seen_ms };

	if (strcmp(signal->kind, "typing") == 0) {
		if (signal->group && !is_group_member(q, signal->group, signal->account))
			return;
		event.type = QUIPU_EVENT_TYPING;
		event.conversation = signal->group ? signal->group : signal->account;
		event.time_ms = clock_wall_ms(q->clock) + signal->ttl_s * 1000ull;
	} else if (*signal->kind) {
		return;
	}
	runtime_emit(q, &event);
}

static void on_delivery(struct quipu *q, const struct delivery_event *ev, const struct content *c)
{
	struct presence *p = q->presence;

	(void)c;
	if (ev->type == DELIVERY_EV_EPHEMERAL)
		on_ephemeral(q, ev->ephemeral);
	/* A message ends the typing indicator, so the next keystroke must renew it. In a group that
	 * would exhaust the server's rate limit. */
	if (ev->type == DELIVERY_EV_SETTLED && ev->settled->to == p->typing_to &&
	    typing_interval_s(q, p->typing_to) == TYPING_INTERVAL_S)
		p->typing_to = 0;
}

void quipu_watch_presence(struct quipu *q, const uint64_t *accounts, size_t n)
{
	struct presence *p = q->presence;
	size_t i;

	p->n_watch = 0;
	for (i = 0; i < n && p->n_watch < DELIVERY_WATCH_MAX; i++)
		if (accounts[i] && !is_group_id(accounts[i]))
			p->watch[p->n_watch++] = accounts[i];
	if (q->engine)
		delivery_watch(q->engine, p->watch, p->n_watch);
	runtime_wake(q);
}

void quipu_set_foreground(struct quipu *q, bool foreground)
{
	q->presence->foreground = foreground;
	if (q->engine)
		delivery_set_foreground(q->engine, foreground);
	runtime_wake(q);
}

void quipu_typing(struct quipu *q, uint64_t id)
{
	struct quipu_conversation *conversation;
	struct presence *p = q->presence;
	bool request;

	if (!id || id == q->account || !q->engine || typing_is_recent(q, id))
		return;
	if (quipu_get_conversation(q, id, &conversation, NULL))
		conversation = NULL;
	request = conversation &&
		  (conversation->request || conversation->invitation || conversation->lapsed);
	quipu_free(conversation);
	/* The sender of a pending message request must not learn that it was seen. */
	if (request)
		return;
	p->typing_to = p->typing_due = id;
	p->typing_us = clock_us(q->clock);
	runtime_wake(q);
}

static void on_open(struct quipu *q)
{
	q->presence = runtime_alloc(q, sizeof *q->presence);
}

static void on_started(struct quipu *q)
{
	if (q->presence->n_watch)
		delivery_watch(q->engine, q->presence->watch, q->presence->n_watch);
	delivery_set_foreground(q->engine, q->presence->foreground);
}

const struct runtime_module presence_module = {
	.open = on_open,
	.started = on_started,
	.on_delivery = on_delivery,
	.poll = on_poll,
};
