/* Plans the messages of an encrypted corpus run and tracks their deliveries. */
#include "tests/harness/correctness/expected_messages.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/crypto/hash.h"
#include "base/map.h"
#include "base/rand.h"

#include <stdlib.h>
#include <string.h>

#define DEVICES_MAX 3

/* ---- Accounts ---------------------------------------------------------------------------- */

/* Assigns an account and devices to each corpus user that sends or receives a message. Returns
 * an array that maps a user to its account index + 1, or to 0. */
static uint32_t *assign_accounts(struct message_plan *plan, struct rand *r)
{
	const struct traffic *t = plan->traffic;
	uint32_t *account_of = xcalloc(t->n_users, sizeof *account_of), i, k;

	plan->devices = xcalloc(t->n_users, sizeof *plan->devices);
	plan->first_device = xcalloc(t->n_users, sizeof *plan->first_device);
	plan->owner = xcalloc((size_t)t->n_users * DEVICES_MAX, sizeof *plan->owner);
	for (i = 0; i < t->n_users; i++) {
		if (!t->first[i] && !t->expected[i])
			continue;
		plan->devices[plan->n_accounts] = (uint8_t)(1 + rand_below(r, DEVICES_MAX));
		plan->first_device[plan->n_accounts] = plan->n_devices;
		for (k = 0; k < plan->devices[plan->n_accounts]; k++)
			plan->owner[plan->n_devices++] = plan->n_accounts;
		account_of[i] = ++plan->n_accounts;
	}
	return account_of;
}

struct sender_activity {
	uint32_t account, n, *texts; /* `texts` has n indexes into the corpus */
};

static int compare_activity(const void *a, const void *b)
{
	const struct sender_activity *x = a, *y = b;

	return x->n != y->n ? (x->n < y->n ? 1 : -1) : x->account < y->account ? -1 : 1;
}

/* Returns all accounts with their messages, the most active first. */
static struct sender_activity *rank_senders(const struct message_plan *plan,
					    const uint32_t *account_of)
{
	struct sender_activity *ranking = xcalloc(plan->n_accounts, sizeof *ranking);
	uint32_t i;

	for (i = 0; i < plan->n_accounts; i++)
		ranking[i].account = i;
	for (i = 0; i < plan->traffic->n; i++) {
		struct sender_activity *s =
			&ranking[account_of[plan->traffic->messages[i].from] - 1];

		if ((s->n & (s->n - 1)) == 0)
			s->texts = xrealloc(s->texts,
					    (s->n ? 2 * (size_t)s->n : 1) * sizeof *s->texts);
		s->texts[s->n++] = i;
	}
	qsort(ranking, plan->n_accounts, sizeof *ranking, compare_activity);
	return ranking;
}

/* ---- Planning ---------------------------------------------------------------------------- */

static void add_message(struct message_plan *plan, const struct planned_message *msg,
			struct map *chains)
{
	const uint32_t conversation[4] = { msg->from, msg->device, msg->to_group, msg->to };
	struct planned_message *added = &plan->messages[plan->n++];
	unsigned i;

	*added = *msg;
	added->prev = (uint32_t)(uintptr_t)map_put(chains, xxh3(conversation, sizeof conversation),
						   (void *)(uintptr_t)plan->n);
	added->n_slots = plan->devices[msg->to] + plan->devices[msg->from];
	if (msg->to_group) {
		const struct planned_group *group = &plan->groups[msg->to];

		for (i = 0, added->n_slots = 0; i < group->n; i++)
			added->n_slots += plan->devices[group->member[i]];
	}
	added->expected = added->n_slots - 1; /* every device except the sending one */
	plan->expected += added->expected;
}

/* Picks the sending device, which is the same throughout a conversation. */
static uint32_t pick_device(const struct message_plan *plan, uint32_t from, uint32_t to)
{
	const uint32_t pair[2] = { from, to };

	return (uint32_t)(xxh3(pair, sizeof pair) % plan->devices[from]);
}

static void add_group_message(struct message_plan *plan, uint32_t i,
			      const struct sender_activity *senders, uint32_t n_senders,
			      struct rand *r, struct map *chains)
{
	const struct planned_group *group = &plan->groups[i % plan->n_groups];
	struct planned_message msg = { .to_group = true, .to = i % plan->n_groups };
	uint32_t k;

	msg.from = group->member[rand_below(r, group->n)];
	for (k = 0; senders[k].account != msg.from; k++)
		AN(k < n_senders);
	msg.text = senders[k].texts[rand_below(r, senders[k].n)];
	msg.device = pick_device(plan, msg.from, ~msg.to);
	add_message(plan, &msg, chains);
}

static void plan_groups(struct message_plan *plan, const struct sender_activity *senders,
			uint32_t n_senders, struct rand *r)
{
	uint32_t i, k, m;

	for (i = 0; i < plan->n_groups; i++) {
		struct planned_group *group = &plan->groups[i];
		uint32_t n = 3 + (uint32_t)rand_below(r, PLAN_GROUP_MEMBERS_MAX - 2);

		group->member[group->n++] = senders[i % n_senders].account;
		while (group->n < n && group->n < n_senders) {
			m = senders[rand_below(r, n_senders)].account;
			for (k = 0; k < group->n && group->member[k] != m; k++)
				;
			if (k == group->n)
				group->member[group->n++] = m;
		}
	}
}

void plan_build(struct message_plan *plan, const struct traffic *t, uint32_t n_groups,
		uint64_t seed)
{
	uint32_t *account_of, i, group_messages = 0, n_senders, slot = 0;
	struct map chains;
	struct sender_activity *senders;
	struct rand r;

	memset(plan, 0, sizeof *plan);
	plan->traffic = t;
	rand_seeded(&r, seed);
	map_init(&chains);
	account_of = assign_accounts(plan, &r);
	AN(plan->n_accounts); /* the corpus is never empty */
	senders = rank_senders(plan, account_of);
	for (n_senders = 0;
	     n_senders < PLAN_TOP_SENDERS && n_senders < plan->n_accounts && senders[n_senders].n;
	     n_senders++)
		;
	plan->n_groups = n_senders > 1 ? n_groups : 0;
	plan->groups = xcalloc(plan->n_groups + 1, sizeof *plan->groups);
	plan_groups(plan, senders, n_senders, &r);
	plan->messages = xcalloc(t->n + (size_t)plan->n_groups * PLAN_GROUP_MESSAGES,
				 sizeof *plan->messages);
	for (i = 0; i < t->n; i++) {
		struct planned_message msg = { .text = i,
					       .from = account_of[t->messages[i].from] - 1,
					       .to = account_of[t->messages[i].to] - 1 };

		/* The corpus contains a message to its own sender. Redirect it, because the
		 * slots assume two distinct accounts. */
		if (msg.to == msg.from)
			msg.to = (msg.from + 1) % plan->n_accounts;
		msg.device = pick_device(plan, msg.from, msg.to);
		add_message(plan, &msg, &chains);
		/* Spread the group messages evenly over the run. */
		while ((uint64_t)group_messages * t->n <
		       (uint64_t)plan->n_groups * PLAN_GROUP_MESSAGES * (i + 1))
			add_group_message(plan, group_messages++, senders, n_senders, &r, &chains);
	}
	for (i = 0; i < plan->n; i++) {
		plan->messages[i].first_slot = slot;
		slot += plan->messages[i].n_slots;
	}
	plan->slots = xcalloc(slot, sizeof *plan->slots);
	for (i = 0; i < plan->n_accounts; i++)
		free(senders[i].texts);
	free(senders);
	free(account_of);
	map_release(&chains);
}

void plan_release(struct message_plan *plan)
{
	free(plan->devices);
	free(plan->first_device);
	free(plan->owner);
	free(plan->groups);
	free(plan->messages);
	free(plan->slots);
}

/* ---- Tracking deliveries ----------------------------------------------------------------- */

/* Returns the delivery slot of `msg` on a device, or NULL if the device should not receive it. */
static uint64_t *find_slot(const struct message_plan *plan, const struct planned_message *msg,
			   uint32_t device)
{
	uint32_t owner = plan->owner[device], ordinal = device - plan->first_device[owner],
		 at = msg->first_slot, i;
	const struct planned_group *group = &plan->groups[msg->to];

	if (device == plan_sending_device(plan, msg))
		return NULL;
	if (!msg->to_group && owner != msg->to && owner != msg->from)
		return NULL;
	if (!msg->to_group)
		return &plan->slots[at + ordinal + (owner == msg->to ? 0 : plan->devices[msg->to])];
	for (i = 0; i < group->n && group->member[i] != owner; i++)
		at += plan->devices[group->member[i]];
	return i < group->n ? &plan->slots[at + ordinal] : NULL;
}

const char *plan_record_delivery(struct message_plan *plan, uint32_t i, uint32_t device,
				 uint64_t lamport, const void *text, size_t len)
{
	struct planned_message *msg = &plan->messages[i];
	const struct corpus_message *t = &plan->traffic->messages[msg->text];
	uint64_t *slot = find_slot(plan, msg, device);

	if (!slot) {
		plan->misdelivered++;
		return "is not for this device";
	}
	if (*slot) {
		plan->duplicated++;
		return "was delivered twice";
	}
	*slot = lamport;
	msg->received++;
	plan->received++;
	if (len != t->len || memcmp(text, plan->traffic->bytes.data + t->offset, len) != 0) {
		plan->corrupted++;
		return "has the wrong text";
	}
	return NULL;
}

void plan_verify(const struct message_plan *plan, uint64_t *lost, uint64_t *reordered)
{
	uint32_t i, k;

	*lost = *reordered = 0;
	for (i = 0; i < plan->n; i++) {
		const struct planned_message *msg = &plan->messages[i];
		const uint64_t *at = plan->slots + msg->first_slot, *before;

		*lost += msg->expected - msg->received;
		if (!msg->prev)
			continue;
		/* Both messages have the same sender and recipients, so their slots correspond. */
		before = plan->slots + plan->messages[msg->prev - 1].first_slot;
		for (k = 0; k < msg->n_slots; k++)
			*reordered += at[k] && before[k] && at[k] <= before[k];
	}
}

bool plan_next_missing(const struct message_plan *plan, uint32_t *i, uint32_t *device)
{
	for (; *i < plan->n; ++*i, *device = 0) {
		const struct planned_message *msg = &plan->messages[*i];

		for (; msg->received < msg->expected && *device < plan->n_devices; ++*device) {
			const uint64_t *slot = find_slot(plan, msg, *device);

			if (slot && !*slot)
				return true;
		}
	}
	return false;
}
