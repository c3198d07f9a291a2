/* Some devices run an older version, which knows neither replies (a kind of content) nor mentions
 * (an optional field). They must show a mention as ordinary text, and a reply as unsupported. After
 * their upgrade, the ledger expects both in full. */
#include "tests/system/world.h"

#include <string.h>

static uint32_t old_devices; /* also those that do not exist yet */
static bool is_reply[MESSAGES_MAX];
static uint32_t placeholders[MESSAGES_MAX]; /* the devices that show a message as unsupported */

static void configure(void)
{
	old_devices = ((uint32_t)random_below(UINT32_MAX) | 1) & ~2u;
}

static void on_open(struct device *d, struct runtime_config *config)
{
	if (old_devices & BIT(d) && !d->user->scripted)
		config->format = (struct content_format){ 1ull << CONTENT_REPLY,
							  1ull << CONTENT_F_RANGES };
}

/* Returns the ID on `d` of the latest message that `d` has sent to the user, or 0. */
static uint64_t last_sent(const struct device *d, const struct user *to)
{
	uint64_t id = 0;

	FOR_MESSAGES(m)
		if (m->from == d && m->to == to && m->confirmed && !m->withdrawn)
			id = m->on[d->index].id;
	return id;
}

static void step(void)
{
	struct device *d = random_device(NULL);
	struct user *to = d ? random_user(d->user) : NULL;
	struct quipu_draft draft = { 0 };
	struct quipu_range mention;
	struct quipu_sent sent;
	struct message *m;

	if (!to || old_devices & BIT(d))
		return;
	draft.reply_to = one_in(2) ? last_sent(d, to) : 0;
	m = message_new(d, to);
	if (!m)
		return;
	is_reply[m->number - 1] = draft.reply_to;
	m->mentions = !draft.reply_to || one_in(2);
	draft.text = message_text(m);
	mention = (struct quipu_range){ QUIPU_STYLE_MENTION, (uint32_t)strcspn(draft.text, "@"), 17,
					to->id };
	draft.ranges = &mention;
	draft.n_ranges = m->mentions;
	count(draft.reply_to ? "messages of a newer kind" : "messages with a newer field");
	message_queued(m, CALL(d, quipu_send, to->id, &draft, &sent), &sent);
}

static void note_placeholder(struct device *d, const struct quipu_message *row)
{
	FOR_MESSAGES(m)
		if (row->kind == QUIPU_MESSAGE_UNSUPPORTED && row->author == m->from->user->id &&
		    !memcmp(row->mid, m->mid, sizeof m->mid))
			placeholders[m->number - 1] |= BIT(d);
}

/* Returns the devices that must show a message now. The exemptions are not kept, because a message
 * that an old device shows as unsupported looks missing to them. */
static uint32_t required_devices(struct message *m)
{
	uint32_t all = m->must_reach, required;

	CALL_WORKLOADS(before_check, m);
	required = m->must_reach;
	m->must_reach = all;
	return required;
}

static void check_old_devices(void)
{
	static uint32_t required[MESSAGES_MAX];

	ledger_read_timelines();
	FOR_MESSAGES(m)
		required[m->number - 1] = required_devices(m);
	FOR_DEVICES(d) {
		if (!(old_devices & BIT(d)) || !device_is_active(d) || !device_is_up(d))
			continue;
		device_each_message(d, note_placeholder);
		FOR_MESSAGES(m) {
			if (!(required[m->number - 1] & BIT(d)) ||
			    m->delivery < QUIPU_DELIVERY_SENT || m->withdrawn)
				continue;
			if (is_reply[m->number - 1])
				expect(placeholders[m->number - 1] & BIT(d),
				       "the old %s does not show m%u as unsupported", d->name,
				       m->number);
			else if (m->mentions)
				expect(m->on[d->index].rows,
				       "the old %s does not skip the unknown field of m%u", d->name,
				       m->number);
		}
	}
}

static void check_mention(struct device *d, const struct quipu_message *row)
{
	FOR_MESSAGES(m)
		if (m->mentions && row->text_size && !row->edited &&
		    row->author == m->from->user->id && !memcmp(row->mid, m->mid, sizeof m->mid))
			expect(row->n_ranges == 1 && row->ranges[0].account == m->conversation,
			       "%s shows m%u without its mention", d->name, m->number);
}

static void check_mentions(void)
{
	FOR_DEVICES(d)
		if (device_is_active(d) && device_is_up(d))
			device_each_message(d, check_mention);
}

static void finish(void)
{
	uint32_t upgraded = old_devices;

	eventually(check_old_devices);
	old_devices = 0;
	FOR_DEVICES(d) {
		if (!(upgraded & BIT(d)) || !device_is_active(d))
			continue;
		count("devices upgraded");
		device_switch_off(d);
		device_start(d);
	}
	eventually(check_mentions);
}

const struct workload formats_workload = {
	.name = "formats",
	.percent = 25,
	.configure = configure,
	.step = step,
	.pause_us = SECONDS,
	.finish = finish,
	.on_open = on_open,
};
