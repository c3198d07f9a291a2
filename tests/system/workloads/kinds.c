/* Friends send polls, locations, contact cards and view-once messages, and vote, close and open
 * them on any device, in their chats and in a group of two. An outsider that knows the IDs votes
 * too.
 *
 * All devices must end with the same tally, which has only choices that their voters have made. No
 * device may show a view-once message twice, also across crashes, and an opened one must be erased
 * on the devices of both users. */
#include "client/quipu_kinds.h"
#include "client/timeline/model/rows.h"
#include "tests/system/world.h"

#include <string.h>

#define ITEMS_MAX 256
#define OPTIONS 3
#define FILE_SIZE 70000 /* two chunks */

static const struct quipu_location place = { -33.8567844, 151.2152967, 12 };

static struct item {
	enum quipu_message_kind kind;
	struct user *from, *to;
	uint8_t mid[16];
	uint32_t devices;	  /* those of both users when it was sent */
	uint32_t cast[USERS_MAX]; /* bit n is set if the user has voted with the choices n */
	bool sent;
	bool control_lost; /* a control message for it was not resent, after a leap of a clock */
	uint32_t shown_on; /* devices that have shown the view-once content */
	struct {
		uint64_t id;	/* 0 if the latest survey() has not found it */
		uint32_t state; /* the tally, or the enum quipu_view_state */
	} on[WORLD_DEVICES_MAX];
} items[ITEMS_MAX];
static unsigned n_items, n_acting;
static struct device *outsider;
static struct {
	uint64_t id;
	uint32_t members;
} group;

#define FOR_ITEMS(it) for (struct item *it = items; it < items + n_items; it++)

/* ---- What the devices show --------------------------------------------------------------- */

static uint32_t choices_of(const struct quipu_tally *poll, const struct user *u)
{
	uint32_t choices = 0;

	for (size_t i = 0; i < poll->n_options; i++)
		for (size_t k = 0; k < poll->options[i].n_voters; k++)
			choices |= (uint32_t)(poll->options[i].voters[k] == u->id) << i;
	return choices;
}

static uint32_t check_tally(struct device *d, struct item *it, const struct quipu_tally *poll)
{
	FOR_USERS(u)
		if (!((it->cast[u->index] | 1) >> choices_of(poll, u) & 1))
			violation("%s shows a vote in k%td that %c has not cast", d->name,
				  it - items, 'a' + u->index);
	return (choices_of(poll, it->from) << OPTIONS | choices_of(poll, it->to)) << 1 |
	       poll->closed;
}

static void observe(struct device *d, const struct quipu_message *row)
{
	FOR_ITEMS(it)
	{
		if (it->from->id != row->author || memcmp(it->mid, row->mid, sizeof it->mid) ||
		    row->kind != it->kind)
			continue;
		it->sent |= row->delivery >= QUIPU_DELIVERY_SENT;
		it->on[d->index].id = row->id;
		if (row->poll)
			it->on[d->index].state = check_tally(d, it, row->poll);
		if (row->view_once)
			it->on[d->index].state = row->view_once->state;
		if (row->n_attachments ||
		    (row->card && strcmp(row->card->number, it->to->number)) ||
		    (row->location && (row->location->latitude != place.latitude ||
				       row->location->longitude != place.longitude)))
			violation("%s shows k%td with the wrong content", d->name, it - items);
	}
}

static void on_event(struct device *d, const struct quipu_event *event)
{
	const struct quipu_message *row = event->message;

	if (!row || !row->control || !is_not_resent_after_leap(d, row))
		return;
	FOR_ITEMS(it)
	if (!memcmp(it->mid, row->target.mid, sizeof it->mid)) {
		it->control_lost = true;
		count("exempt: control not resent after a leap");
	}
}

/* Returns false if the application is not running. */
static bool survey(struct device *d)
{
	FOR_ITEMS(it)
	it->on[d->index].id = 0;
	if (device_is_up(d))
		device_each_message(d, observe);
	return device_is_up(d);
}

/* ---- Actions ----------------------------------------------------------------------------- */

static long read_zeros(void *arg, void *data, size_t size)
{
	size_t *left = arg;

	size = size < *left ? size : *left;
	*left -= size;
	memset(data, 0, size);
	return (long)size;
}

static int send_kind(struct device *d, enum quipu_message_kind kind, struct user *to,
		     struct quipu_sent *sent)
{
	static const char *const options[OPTIONS] = { "a", "b", "c" };
	const struct quipu_draft draft = { .text = "k" }, once = { .flags = QUIPU_SEND_VIEW_ONCE };
	size_t left = FILE_SIZE;
	uint64_t chat = group.members == (BIT(d->user) | BIT(to)) && one_in(2) ? group.id : to->id;
	const struct quipu_file file = { .media_type = "image/png",
					 .read = read_zeros,
					 .arg = &left };

	if (chat == group.id)
		count("messages of other kinds in a group");
	if (kind == QUIPU_MESSAGE_POLL)
		return CALL(d, quipu_send_poll, chat, &draft, options, OPTIONS, one_in(2), sent);
	if (kind == QUIPU_MESSAGE_LOCATION)
		return CALL(d, quipu_send_location, chat, &draft, &place, sent);
	if (kind == QUIPU_MESSAGE_CARD)
		return CALL(d, quipu_send_card, chat, &draft, to->number, sent);
	return AWAIT(d, quipu_send_data, chat, &once, &file, 1, sent);
}

static void send_item(struct device *d)
{
	struct item it = { .kind = PICK(QUIPU_MESSAGE_POLL, QUIPU_MESSAGE_POLL,
					QUIPU_MESSAGE_VIEW_ONCE, QUIPU_MESSAGE_VIEW_ONCE,
					QUIPU_MESSAGE_LOCATION, QUIPU_MESSAGE_CARD),
			   .from = d->user,
			   .to = random_user(d->user) };
	struct quipu_sent sent;
	struct msgrow row;

	if (!it.to || !(it.to->friends & BIT(d->user)))
		return;
	it.devices = devices_of(it.from) | devices_of(it.to);
	if (send_kind(d, it.kind, it.to, &sent) || !device_is_up(d) ||
	    !msgrow_get(d->q, sent.id, &row) || n_items == ITEMS_MAX)
		return;
	trace("%s: sends k%u of kind %d to %c", d->name, n_items, it.kind, 'a' + it.to->index);
	count("messages of kind %s", message_kind(it.kind).name);
	memcpy(it.mid, row.mid, sizeof it.mid);
	items[n_items++] = it;
}

static void use_poll(struct device *d, struct item *it)
{
	uint32_t choices = (uint32_t)random_below(1 << OPTIONS);
	struct content forged = { .kind = CONTENT_VOTE, .ref.sender = it->from->id, .choices = 1 };

	trace("%s: votes on or closes k%td", d->name, it - items);
	it->cast[d->user->index] |= 1u << choices;
	if (one_in(5))
		count(CALL(d, quipu_close_poll, it->on[d->index].id, NULL) ? "polls not closed" :
									     "polls closed");
	else
		count(CALL(d, quipu_vote, it->on[d->index].id, choices, NULL) ? "votes refused" :
										"votes");
	memcpy(forged.ref.mid, it->mid, sizeof it->mid);
	if (one_in(4))
		device_send_content(outsider, d->user->id, &forged);
}

struct viewing {
	struct device *device;
	struct item *item;
	size_t size;
};

static bool show(void *arg, const void *data, size_t size)
{
	struct viewing *v = arg;
	struct device *d = v->device;

	(void)data;
	if (d->crashed)
		return true;
	if (d->user != v->item->to || (!v->size && v->item->shown_on & BIT(d)))
		violation("%s shows k%td again, or to its sender", d->name, v->item - items);
	v->item->shown_on |= BIT(d);
	v->size += size;
	return true;
}

static void open_item(struct device *d, struct item *it)
{
	struct viewing v = { .device = d, .item = it };
	int rv;

	trace("%s: opens k%td", d->name, it - items);
	rv = AWAIT(d, quipu_open_once, it->on[d->index].id, show, &v);
	if (rv == QUIPU_OK && v.size != FILE_SIZE)
		violation("%s got %zu bytes of k%td", d->name, v.size, it - items);
	count(rv ? "view-once messages not opened" : "view-once messages opened");
}

static void act(void *arg)
{
	struct device *d = random_device(NULL);
	struct item *chosen = NULL;
	unsigned n = 0;

	(void)arg;
	if (d && survey(d)) {
		FOR_ITEMS(it)
		if (it->on[d->index].id &&
		    (it->kind == QUIPU_MESSAGE_POLL || it->kind == QUIPU_MESSAGE_VIEW_ONCE) &&
		    one_in(++n))
			chosen = it;
		if (!chosen || one_in(4))
			send_item(d);
		else if (chosen->kind == QUIPU_MESSAGE_POLL)
			use_poll(d, chosen);
		else
			open_item(d, chosen);
	}
	n_acting--;
}

/* Actions wait for the network, so each has a task of its own. */
static void step(void)
{
	if (n_acting < 4) {
		n_acting++;
		task_start(&world.cluster.sim, act, NULL);
	}
}

static void setup(void)
{
	struct user *a = random_user(NULL), *b = random_user(a);

	outsider = account_new_scripted(true);
	if (!b || !(b->friends & BIT(a)))
		return;
	a->group_mates |= BIT(b);
	b->group_mates |= BIT(a);
	if (!AWAIT(a->primary, quipu_group_create, "kinds", NULL, &b->id, 1, &group.id))
		group.members = BIT(a) | BIT(b);
}

static bool is_idle(void *arg)
{
	(void)arg;
	return !n_acting;
}

static void calm(void)
{
	task_until(is_idle, NULL, PATIENCE_US);
}

/* ---- Checks ------------------------------------------------------------------------------ */

/* The ledger has the rules for what a restore or the loss of a device may cost. */
static bool must_converge(const struct item *it)
{
	FOR_DEVICES(d)
		if ((d->user == it->from || d->user == it->to) && d->missed_messages)
			return false;
	return it->sent && !world.n_restores && !it->from->lost_device && !it->to->lost_device &&
	       it->to->friends & BIT(it->from);
}

static void check_item(const struct item *it)
{
	const struct device *first = NULL;
	struct msgrow row;

	FOR_DEVICES(d) {
		if (!(it->devices & BIT(d)) || !device_is_active(d) || !device_is_up(d))
			continue;
		first = first ? first : d;
		expect(it->on[d->index].id, "%s does not show k%td", d->name, it - items);
		expect(it->control_lost || it->on[d->index].state == it->on[first->index].state,
		       "%s and %s show different states of k%td", first->name, d->name, it - items);
		if (!(it->shown_on & (it->control_lost ? BIT(d) : UINT32_MAX)) ||
		    !msgrow_get(d->q, it->on[d->index].id, &row))
			continue;
		/* In a group, the author keeps the key for resends to other members. */
		expect(!row.attachment &&
			       (msgrow_is_spent(&row) ||
				(d->user == it->from && quipu_is_group(row.conversation))),
		       "k%td was opened, but %s has its content", it - items, d->name);
	}
}

static void check(void)
{
	FOR_DEVICES(d)
		if (device_is_active(d))
			survey(d);
	FOR_ITEMS(it)
	if (must_converge(it))
		check_item(it);
}

const struct workload kinds_workload = {
	.name = "kinds",
	.percent = 40,
	.setup = setup,
	.step = step,
	.pause_us = 400 * MS,
	.calm = calm,
	.check = check,
	.on_event = on_event,
};
