/* Users block and unblock accounts other than their friends. A message that is sent entirely
 * during a block must not arrive, and one that overlaps a block may or may not. */
#include "tests/system/world.h"

#include <string.h>

/* For each user, the sets of users that it may have blocked and has certainly blocked. */
static uint32_t maybe[USERS_MAX], certainly[USERS_MAX];

static void on_send(struct message *m)
{
	struct user *from = m->from->user;

	FOR_USERS(u) {
		if (maybe[u->index] & BIT(from))
			message_exempt(m, devices_of(u), "the recipient blocked the sender");
		if (certainly[u->index] & BIT(from) && m->to == u)
			m->may_reach &= ~BIT(u);
	}
}

/* The server drops a blocked account's request to resend a message. */
static void exempt_undecryptable(struct device *d, const struct quipu_message *row)
{
	const struct user *author = user_of(row->author);

	if (row->kind != QUIPU_MESSAGE_UNDECRYPTABLE || !author ||
	    !(author->blocked & BIT(d->user)))
		return;
	FOR_MESSAGES(m)
		if (m->from->user == author && !memcmp(m->mid, row->mid, sizeof m->mid))
			message_exempt(m, BIT(d), "undecryptable, and its sender has blocked");
}

static void on_event(struct device *d, const struct quipu_event *event)
{
	if (event->message)
		exempt_undecryptable(d, event->message);
}

static void block(struct device *d, struct user *other)
{
	struct user *u = d->user;

	u->blocked |= BIT(other);
	maybe[u->index] |= BIT(other);
	FOR_MESSAGES(m)
		FOR_DEVICES(own)
			if (m->from->user == other && own->user == u && !m->on[own->index].event_us)
				message_exempt(m, BIT(own), "the recipient blocked the sender");
	FOR_DEVICES(theirs)
		if (theirs->user == other && device_is_active(theirs) && device_is_up(theirs))
			device_each_message(theirs, exempt_undecryptable);
	count("blocks");
	if (!AWAIT(d, quipu_block, other->id, true))
		certainly[u->index] |= BIT(other);
}

static void unblock(struct device *d, struct user *other)
{
	struct user *u = d->user;

	certainly[u->index] &= ~BIT(other);
	FOR_MESSAGES(m)
		if (m->from->user == other && m->to == u && m->delivery == QUIPU_DELIVERY_PENDING)
			m->may_reach |= BIT(u);
	count("blocks lifted");
	if (!AWAIT(d, quipu_block, other->id, false))
		maybe[u->index] &= ~BIT(other);
}

static void step(void)
{
	struct device *d = random_device(NULL);
	struct user *other = d ? random_user(d->user) : NULL;

	if (!other || d->user->friends & BIT(other))
		return;
	trace("%s: changes the block of %c", d->name, 'a' + other->index);
	/* After an unknown outcome, the block may take effect at any time. */
	if (certainly[d->user->index] & BIT(other))
		unblock(d, other);
	else
		block(d, other);
}

/* The server hides the keys of an account from those whom it has blocked. */
static bool explains(const struct message *m)
{
	return m->to && m->to->blocked & BIT(m->from->user) &&
	       (!strcmp(m->problem, "no-keys") || !strcmp(m->problem, "unknown-recipient"));
}

const struct workload blocking_workload = {
	.name = "blocking",
	.percent = 30,
	.step = step,
	.pause_us = 3 * SECONDS,
	.on_event = on_event,
	.on_send = on_send,
	.explains = explains,
};
