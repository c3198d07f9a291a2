/* Users block and unblock accounts other than their friends. A message that is sent entirely
 * during a block must not arrive, and one that overlaps a block may or may not. */
#include "client/contacts/contact_list.h"
#include "tests/system/world.h"

#include <string.h>

/* For each user, the sets of users that it may have blocked and has certainly blocked. */
static uint32_t maybe[USERS_MAX], certainly[USERS_MAX];

static uint64_t blocked_us[USERS_MAX][USERS_MAX]; /* when the latest block was confirmed */
/* The blocks that a backup lacked, and those that each device knew of at the latest restore. */
static uint32_t lost[USERS_MAX], known[WORLD_DEVICES_MAX];
static uint64_t restored_us;
static uint32_t
	limited; /* the users for which a restored server has treated a group as unaccepted */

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

static void expect_block(struct user *u, struct user *other)
{
	u->blocked |= BIT(other);
	u->blocked_until_us[other->index] = UINT64_MAX;
	maybe[u->index] |= BIT(other);
	FOR_MESSAGES(m)
		FOR_DEVICES(own)
			if (m->from->user == other && own->user == u && !m->on[own->index].event_us)
				message_exempt(m, BIT(own), "the recipient blocked the sender");
}

static void block(struct device *d, struct user *other)
{
	struct user *u = d->user;

	expect_block(u, other);
	count("blocks");
	if (AWAIT(d, quipu_block, other->id, true))
		return;
	certainly[u->index] |= BIT(other);
	lost[u->index] &= ~BIT(other);
	blocked_us[u->index][other->index] = now_us();
}

static void unblock(struct device *d, struct user *other)
{
	struct user *u = d->user;

	certainly[u->index] &= ~BIT(other);
	/* After a restore, senders repeat the messages that the block has dropped. */
	FOR_MESSAGES(m)
		if (m->from->user == other && m->to == u &&
		    (m->delivery == QUIPU_DELIVERY_PENDING || world_has(&restore_workload)))
			m->may_reach |= BIT(u);
	count("blocks lifted");
	if (AWAIT(d, quipu_block, other->id, false))
		return;
	maybe[u->index] &= ~BIT(other);
	u->blocked_until_us[other->index] = now_us();
}

/* See "What a restore loses" in docs/operations/backup.md. */
static void on_restore(uint64_t backup_us)
{
	restored_us = now_us();
	FOR_USERS(u)
		FOR_USERS(other)
			if (blocked_us[u->index][other->index] > backup_us)
				lost[u->index] |= BIT(other);
	FOR_DEVICES(d) {
		known[d->index] = 0;
		FOR_USERS(other)
			if (device_is_active(d) && device_is_up(d) &&
			    contacts_is_blocked(d->q, other->id))
				known[d->index] |= BIT(other);
	}
}

/* A device that has not heard of a lost block shows the messages until another one returns it. */
static void on_delivery(struct device *d, const struct delivery_event *ev, const struct content *c)
{
	struct user *u = d->user,
		    *other = ev->type == DELIVERY_EV_RECORD ? user_of(ev->record->from) : NULL;

	(void)c;
	if (other && restored_us && ev->record->group && ev->record->flags & CLIENT_RECORD_REQUEST)
		limited |= BIT(u);
	if (!other || ev->record->group || !(lost[u->index] & certainly[u->index] & BIT(other)) ||
	    (known[d->index] & BIT(other) && d->joined_us < restored_us) ||
	    contacts_is_blocked(d->q, other->id))
		return;
	count("blocks that a restore has lost");
	certainly[u->index] &= ~BIT(other);
	FOR_MESSAGES(m)
		if (m->from->user == other && m->to == u)
			m->may_reach |= BIT(u);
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

/* The server drops a blocked account's requests for undecryptable or missed messages. */
static void before_check(struct message *m)
{
	FOR_DEVICES(d) {
		const struct sighting *s = &m->on[d->index];

		if (!(m->from->user->blocked & BIT(d->user)) || s->rows)
			continue;
		if (s->placeholder || s->announced_undecryptable)
			message_exempt(m, BIT(d), "undecryptable, and its sender has blocked");
		else if (world.n_restores && ((!m->to && limited & BIT(d->user)) ||
					      d->user->blocked & BIT(m->from->user)))
			message_exempt(m, BIT(d),
				       "missed in a restore, and its sender has blocked");
	}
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
	.on_delivery = on_delivery,
	.on_send = on_send,
	.before_check = before_check,
	.on_restore = on_restore,
	.explains = explains,
};
