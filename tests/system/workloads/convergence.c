/* Users change the settings of their conversations on any device. In the end, the devices of an
 * account must agree on those, on the order of their messages and on the list of devices. */
#include "client/quipu_devices.h"
#include "tests/system/world.h"
#include "base/crypto/hash.h"

#include <inttypes.h>
#include <string.h>

static void step(void)
{
	struct device *d = random_device(NULL);
	struct user *other = d ? random_user(d->user) : NULL;
	uint64_t choice = random_below(6);

	if (!other)
		return;
	count("conversation settings changed");
	if (choice == 0)
		CALL(d, quipu_set_pinned, other->id, one_in(2));
	else if (choice == 1)
		CALL(d, quipu_set_muted, other->id, PICK(0, QUIPU_FOREVER));
	else if (choice == 2)
		CALL(d, quipu_set_label, other->id, one_in(2) ? "work" : "home", one_in(2));
	else if (choice == 3)
		CALL(d, quipu_set_unread, other->id, one_in(2));
	else if (choice == 4)
		CALL(d, quipu_rename_device, d->q->device, one_in(2) ? "desk" : "pocket");
	else if (one_in(2))
		account_name_contact(d, other);
}

static void describe_conversation(struct device *d, const struct user *other, char out[200])
{
	struct quipu_conversation *c = NULL, none = { .name = quipu_name(d->q, other->id) };
	const struct quipu_conversation *view = quipu_get_conversation(d->q, other->id, &c, NULL) ?
							&none :
							c;
	uint64_t labels = 0;

	for (size_t i = 0; i < view->n_labels; i++)
		labels += xxh3(view->labels[i], strlen(view->labels[i]));
	snprintf(out, 200, "name %s, pinned %d, unread %d, muted %d, labels %04x", view->name,
		 view->pinned, view->marked_unread, view->muted_until_ms != 0,
		 (unsigned)labels & 0xffff);
	quipu_free(c);
}

static void compare_settings(struct device *a, struct device *b)
{
	char on_a[200], on_b[200];

	FOR_USERS(other) {
		if (other == a->user || !other->id)
			continue;
		describe_conversation(a, other, on_a);
		describe_conversation(b, other, on_b);
		expect(!strcmp(on_a, on_b), "for %c, %s shows %s, but %s shows %s",
		       'a' + other->index, a->name, on_a, b->name, on_b);
	}
}

static bool has_agreed_place(const struct message *m, const struct device *a,
			     const struct device *b)
{
	return m->on[a->index].rows && m->on[b->index].rows && m->delivery >= QUIPU_DELIVERY_SENT &&
	       !message_may_keep_first_place(m, a);
}

static void compare_order(const struct device *a, const struct device *b)
{
	FOR_MESSAGES(m) {
		if (!has_agreed_place(m, a, b))
			continue;
		expect(m->on[a->index].starred == m->on[b->index].starred ||
			       !m->on[a->index].has_text || !m->on[b->index].has_text,
		       "only one of %s and %s has a star on m%u", a->name, b->name, m->number);
		for (const struct message *k = world.messages; k < m; k++)
			if (has_agreed_place(k, a, b) &&
			    conversation_of(k, a->user) == conversation_of(m, a->user))
				expect((k->on[a->index].rank < m->on[a->index].rank) ==
					       (k->on[b->index].rank < m->on[b->index].rank),
				       "%s and %s order m%u and m%u differently", a->name, b->name,
				       k->number, m->number);
	}
}

/* This holds even if the author can no longer resend the message. */
static void expect_no_placeholders(const struct device *d, const struct device *other)
{
	FOR_MESSAGES(m) {
		const struct sighting *here = &m->on[d->index], *there = &m->on[other->index];

		expect(!here->placeholder || here->unaccepted || !there->rows || !there->has_text ||
			       d->user->blocked & BIT(m->from->user),
		       "%s cannot decrypt m%u, although %s has it", d->name, m->number,
		       other->name);
	}
}

static void compare_device_lists(struct device *a, struct device *b)
{
	struct quipu_devices *on_a = NULL, *on_b = NULL;
	bool same = !quipu_get_devices(a->q, &on_a, NULL) &&
		    !quipu_get_devices(b->q, &on_b, NULL) && on_a->n == on_b->n;

	for (size_t i = 0; same && i < on_a->n; i++)
		same = on_a->items[i].id == on_b->items[i].id &&
		       !strcmp(on_a->items[i].name, on_b->items[i].name);
	expect(same, "%s and %s list different devices", a->name, b->name);
	quipu_free(on_a);
	quipu_free(on_b);
}

static void expect_true_numbers(struct device *d)
{
	char shown[QUIPU_NUMBER_SIZE];

	FOR_USERS(u)
		if (u->id && quipu_get_number(d->q, u->id, shown)) {
			count("phone numbers shown");
			expect(!strcmp(shown, u->number), "%s shows %s as the number of %c",
			       d->name, shown, 'a' + u->index);
		}
}

static void check(void)
{
	FOR_DEVICES(d) {
		struct device *primary = d->user->primary;

		if (device_is_up(d))
			expect_true_numbers(d);
		if (d == primary || !device_is_active(d) || !device_is_up(d) ||
		    !device_is_up(primary))
			continue;
		compare_settings(primary, d);
		compare_order(primary, d);
		expect_no_placeholders(primary, d);
		expect_no_placeholders(d, primary);
		compare_device_lists(primary, d);
	}
}

const struct workload convergence_workload = {
	.name = "convergence",
	.percent = 100,
	.step = step,
	.pause_us = 2 * SECONDS,
	.check = check,
};
