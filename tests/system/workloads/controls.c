/* Friends edit, react to, pin, star and delete recent messages, from any of their devices. All
 * devices that were addressed must end up showing the same. */
#include "tests/system/world.h"

#define RECENT 20 /* messages */

static bool is_between_friends(const struct message *m)
{
	return m->to && m->to->friends & BIT(m->from->user);
}

static void step(void)
{
	static const char *const emoji[] = { "\U0001F44D", "\U0001F389", "" };
	unsigned back = (unsigned)random_below(RECENT);
	struct message *m = back < world.n_messages ? &world.messages[world.n_messages - 1 - back] :
						      NULL;
	struct device *d = m && is_between_friends(m) ?
				   random_device(one_in(3) ? m->to : m->from->user) :
				   NULL;
	uint64_t id = d ? m->on[d->index].id : 0;
	char text[48];

	/* A power failure can undo a received row, whose ID then goes to another message. */
	if (!id || m->on[d->index].event_generation != d->generation)
		return;
	trace("%s: changes m%u", d->name, m->number);
	snprintf(text, sizeof text, "m%u edited at %llu", m->number, (unsigned long long)now_us());
	if (one_in(5)) {
		count("pins");
		CALL(d, quipu_pin_message, id, one_in(2), NULL);
	} else if (one_in(5)) {
		count("stars");
		CALL(d, quipu_star_message, id, !one_in(3));
	} else if (d->user == m->to || one_in(3)) {
		count("reactions");
		CALL(d, quipu_react, id, emoji[random_below(3)], NULL);
	} else if (one_in(3)) {
		count("deletions");
		m->withdrawn = true;
		CALL(d, quipu_delete, id, NULL);
	} else {
		count("edits");
		CALL(d, quipu_edit, id, &(struct quipu_draft){ .text = text }, NULL);
	}
}

static void check(void)
{
	FOR_MESSAGES(m) {
		const struct device *first = NULL;

		FOR_DEVICES(d) {
			if (!is_between_friends(m) || m->to->lost_device ||
			    m->from->user->lost_device || !(m->must_reach & BIT(d)) ||
			    !m->on[d->index].rows || d->missed_messages || m->control_lost)
				continue;
			first = first ? first : d;
			expect(m->on[d->index].state == m->on[first->index].state,
			       "%s and %s show different edits, reactions or pins of m%u",
			       first->name, d->name, m->number);
		}
	}
}

const struct workload controls_workload = {
	.name = "controls",
	.percent = 40,
	.step = step,
	.pause_us = SECONDS,
	.check = check,
};
