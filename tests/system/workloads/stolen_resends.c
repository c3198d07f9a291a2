/* Devices ask for direct messages to which they have no right, with the IDs that the server knows:
 * those of other accounts, of an earlier holder of their number, and those that they have
 * confirmed. */
#include "client/contacts/contact_list.h"
#include "tests/system/world.h"

#include <string.h>

/* Sets of the recipient's devices, by their numbers in its account. */
static struct {
	uint64_t confirmed; /* the sender has received their receipts */
	uint64_t entitled;  /* it had not, when it received some request */
	/* The recipient's registered device at the acknowledgement, unless the user was busy. */
	const struct device *identity;
} facts[MESSAGES_MAX + 1];

static const struct message *find_direct(const uint8_t mid[CONTENT_MID_LEN])
{
	FOR_MESSAGES(m)
		if (m->to && !memcmp(m->mid, mid, sizeof m->mid))
			return m;
	return NULL;
}

/* `facts` has the receipts that the sender has seen. Once it is removed, the primary device
 * answers, which may have missed some, but can only report a deletion. */
static void check_answer(const struct quipu *q, const struct message *m, uint32_t answerer,
			 struct bytes data)
{
	const struct device *identity = facts[m->number].identity;
	struct content c;
	bool is_deletion = !content_decode(&c, data.data, data.len, NULL) &&
			   c.kind == CONTENT_DELETE;

	if (q->account != m->to->id)
		violation("m%u was resent to another account", m->number);
	if (identity && identity != m->to->registered && q == m->to->primary->q)
		violation("m%u was resent to a new identity", m->number);
	if (!data.len)
		return; /* a timestamp reveals nothing of the message */
	if ((answerer == m->from_number || !is_deletion) &&
	    (facts[m->number].confirmed & ~facts[m->number].entitled) >> q->device & 1)
		violation("m%u was resent to a device that had confirmed it", m->number);
	if (!is_deletion)
		return;
	count("deletion answers");
	if (!m->withdrawn)
		violation("m%u was reported as deleted, but no device has deleted it", m->number);
}

/* A restore counts as a request for all messages. */
static void on_sessions(struct device *d, const struct sessions_event *ev)
{
	FOR_MESSAGES(m)
		if (ev->type == SESSIONS_EV_RESTORED && m->from == d)
			facts[m->number].entitled |= ~facts[m->number].confirmed;
}

static void on_delivery(struct device *d, const struct delivery_event *ev, const struct content *c)
{
	const struct quipu *q = d->q;
	const struct message *m;

	if (ev->type != DELIVERY_EV_RECORD || !c || ev->record->from == q->account)
		return;
	if (c->kind == CONTENT_RESEND && (m = find_direct(c->ref.mid)) &&
	    ev->record->from == m->from->user->id)
		check_answer(q, m, ev->record->device, c->data);
	if (c->kind == CONTENT_RETRY && c->reason == CONTENT_MISSED)
		FOR_MESSAGES(sent)
			if (sent->from->q == q && sent->to && sent->to->id == ev->record->from)
				facts[sent->number].entitled |= ~facts[sent->number].confirmed;
	for (size_t i = 0; i < content_message_count(c); i++) {
		m = find_direct(content_message(c, i));
		if (!m || m->from->q != q || m->to->id != ev->record->from)
			continue;
		if (c->kind == CONTENT_RETRY)
			facts[m->number].entitled |= ~facts[m->number].confirmed;
		else if ((c->kind == CONTENT_DELIVERED || c->kind == CONTENT_READ) &&
			 !contacts_block_was_lost(d->q, ev->record))
			facts[m->number].confirmed |= 1ull << ev->record->device;
	}
}

static void on_open(struct device *d, struct runtime_config *config)
{
	(void)config;
	/* A crash can undo a receipt, and the device cannot read it again without its session,
	 * or after a restore. */
	FOR_MESSAGES(m)
		if (m->from == d &&
		    (world_has(&lost_keys_workload) || world_has(&restore_workload)))
			facts[m->number].confirmed = 0;
}

static void on_event(struct device *d, const struct quipu_event *event)
{
	const struct message *m = event->type == QUIPU_EVENT_SETTLED ? message_of(event->message) :
								       NULL;

	if (m && m->to && m->from == d && !m->to->busy && !facts[m->number].identity)
		facts[m->number].identity = m->to->registered;
}

static void step(void)
{
	struct message *m = world.n_messages ? &world.messages[random_below(world.n_messages)] :
					       NULL;
	struct content c = { .kind = CONTENT_RETRY, .reason = CONTENT_UNDECRYPTABLE };
	struct device *d = m && m->to ? random_device(one_in(4) ? NULL : m->to) : NULL;

	/* consent.c would take a request to any other account for an automatic one. */
	if (!d || d->user == m->from->user || !(d->user->accepted & BIT(m->from->user)))
		return;
	/* The answer can take the turn of the one that a restore causes. */
	FOR_DEVICES(own)
		if (own->user == d->user && world_has(&restore_workload))
			m->on[own->index].announced_undecryptable = true;
	c.messages = bytes_of(m->mid, sizeof m->mid);
	device_send_content(d, m->from->user->id, &c);
	count("hostile records: resend requests");
}

const struct workload stolen_resends_workload = {
	.name = "stolen_resends",
	.percent = 35,
	.step = step,
	.pause_us = SECONDS / 2,
	.on_open = on_open,
	.on_event = on_event,
	.on_delivery = on_delivery,
	.on_sessions = on_sessions,
};
