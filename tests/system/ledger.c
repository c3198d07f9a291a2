/* The messages that users have sent, and what the applications show of them.
 *
 * A message is expected on the devices that its recipients and its sender have when it is queued.
 * Only message_exempt() reduces that set. A message that stays pending or is rejected needs a
 * reason that the sender can see, and a workload that explains it. */
#include "tests/system/world.h"
#include "base/crypto/hash.h"
#include "client/timeline/model/rows.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define SIZE_MIN 12

/* ---- Sending ----------------------------------------------------------------------------- */

static struct message *add_message(struct device *from, struct user *to, uint64_t conversation,
				   uint32_t recipients, uint32_t possible)
{
	struct message *m = &world.messages[world.n_messages];

	if (world.n_messages == MESSAGES_MAX)
		return NULL;
	*m = (struct message){ .number = ++world.n_messages,
			       .from = from,
			       .to = to,
			       .conversation = conversation,
			       .size = SIZE_MIN + random_below(one_in(50) ? 20000 : 100),
			       .queued_us = now_us(),
			       .from_number = from->q ? quipu_account(from->q)->device : UINT32_MAX,
			       .delivery = QUIPU_DELIVERY_PENDING,
			       .may_reach = BIT(from->user) | possible };
	FOR_USERS(u)
		if (u == from->user || recipients & BIT(u))
			m->must_reach |= devices_of(u);
	if (to)
		trace("%s: sends m%u to %c", from->name, m->number, 'a' + to->index);
	else
		trace("%s: sends m%u to group %016" PRIx64, from->name, m->number, conversation);
	CALL_WORKLOADS(on_send, m);
	return m;
}

struct message *message_new(struct device *from, struct user *to)
{
	from->user->accepted |= BIT(to);
	return add_message(from, to, to->id, BIT(to), BIT(to));
}

const char *message_text(const struct message *m)
{
	static char text[QUIPU_TEXT_MAX + 1];
	size_t n = (size_t)snprintf(text, sizeof text, "m%u ", m->number);

	if (m->mentions)
		n += (size_t)snprintf(text + n, sizeof text - n, "@%016" PRIx64 " ",
				      m->conversation);
	for (; n < m->size; n++)
		text[n] = (char)('a' + (n * m->number) % 26);
	text[n] = 0;
	return text;
}

void message_queued(struct message *m, int rv, const struct quipu_sent *sent)
{
	struct quipu_message *row;

	m->confirmed = rv == QUIPU_OK;
	count(m->confirmed ? "messages queued" : "messages not queued, or in doubt");
	if (!m->confirmed || quipu_get_message(m->from->q, sent->id, &row, NULL))
		return;
	m->on[m->from->index].id = sent->id;
	memcpy(m->mid, row->mid, sizeof m->mid);
	quipu_free(row);
}

static struct message *send_text(struct message *m)
{
	struct quipu_sent sent;

	if (m)
		message_queued(m,
			       CALL(m->from, quipu_send, m->conversation,
				    &(struct quipu_draft){ .text = message_text(m) }, &sent),
			       &sent);
	return m;
}

struct message *message_send(struct device *from, struct user *to)
{
	return send_text(message_new(from, to));
}

void message_send_to_group(struct device *from, uint64_t group, uint32_t members, uint32_t possible)
{
	send_text(add_message(from, NULL, group, members, possible));
}

static void check_latency(void *arg)
{
	const struct message *m = arg;

	count("latency probes");
	FOR_DEVICES(d)
		if (m->must_reach & BIT(d) && !m->on[d->index].event_us)
			violation("m%u from %s takes more than %llu s to reach %s", m->number,
				  m->from->name, PROBE_US / SECONDS, d->name);
}

void message_probe(struct device *from, struct user *to)
{
	struct message *m = message_send(from, to);

	if (m)
		sim_after(&world.cluster.sim, -1, PROBE_US, check_latency, m);
}

void message_cancel(struct message *m)
{
	struct device *d = m->from;
	bool was_withdrawn = m->withdrawn;
	int rv;

	if (!m->confirmed || m->cancelled || !device_is_up(d))
		return;
	trace("%s: cancels m%u", d->name, m->number);
	m->withdrawn = true;
	rv = CALL(d, quipu_cancel_message, m->on[d->index].id);
	m->cancelled = rv == QUIPU_OK;
	m->withdrawn = was_withdrawn || rv >= QUIPU_OK;
	count(m->cancelled ? "messages cancelled" : "cancellations too late, or in doubt");
}

void message_exempt(struct message *m, uint32_t devices, const char *reason)
{
	if (!(m->must_reach & devices))
		return;
	m->must_reach &= ~devices;
	trace("m%u need not reach devices %#x: %s", m->number, devices, reason);
	count("exempt: %s", reason);
}

void ledger_exempt_device(struct device *d, const char *reason)
{
	d->missed_messages = true;
	FOR_MESSAGES(m)
		if (!m->on[d->index].event_us)
			message_exempt(m, BIT(d), reason);
}

/* ---- What a device shows ----------------------------------------------------------------- */

struct message *message_of(const struct quipu_message *row)
{
	unsigned long number = row->text[0] == 'm' ? strtoul(row->text + 1, NULL, 10) : 0;

	if (row->control || row->kind != QUIPU_MESSAGE_TEXT)
		return NULL;
	if (number && number <= world.n_messages &&
	    world.messages[number - 1].from->user->id == row->author)
		return &world.messages[number - 1];
	FOR_MESSAGES(m)
		if (m->from->user->id == row->author && !memcmp(m->mid, row->mid, sizeof m->mid))
			return m;
	return NULL;
}

uint64_t conversation_of(const struct message *m, const struct user *u)
{
	return m->to == u ? m->from->user->id : m->conversation;
}

/* Checks what must hold whenever a device shows the message. */
static void observe(struct device *d, struct message *m, const struct quipu_message *row)
{
	if (!(m->may_reach & BIT(d->user)))
		violation("m%u has reached %s, which must not get it", m->number, d->name);
	if (row->conversation != conversation_of(m, d->user))
		violation("%s shows m%u in the wrong conversation", d->name, m->number);
	if (!row->edited && !(m->withdrawn && !row->text_size) &&
	    strcmp(row->text, message_text(m)))
		violation("%s shows m%u with the wrong text", d->name, m->number);
	m->on[d->index].id = row->id;
	if (d != m->from)
		return;
	if (row->delivery != m->delivery)
		trace("%s: m%u has delivery state %d %s", d->name, m->number, row->delivery,
		      row->problem);
	memcpy(m->mid, row->mid, sizeof m->mid);
	/* A link can take effect although it has reported an error. */
	if (quipu_account(d->q)->device > m->from_number)
		m->from_relinked = true;
	m->delivery = row->delivery;
	snprintf(m->waiting, sizeof m->waiting, "%s", row->waiting);
	snprintf(m->problem, sizeof m->problem, "%s", row->problem);
}

static bool is_same_stream(const struct message *a, const struct message *b)
{
	return a->from == b->from && a->conversation == b->conversation;
}

static void on_placeholder_event(struct device *d, const struct quipu_message *row)
{
	count("messages undecryptable at first");
	FOR_MESSAGES(m)
		if (m->from->user->id == row->author && !memcmp(m->mid, row->mid, sizeof m->mid))
			m->on[d->index].announced_undecryptable = true;
}

/* Also after a restore, a recipient's events follow the order of sending. A group's lost messages
 * take another way than those in the backup, and so can be late. So can the record of a message
 * that another device has supplied. */
static void check_event_order(struct device *d, const struct message *m)
{
	struct msgrow row;

	if (m->to != d->user || m->overtakable || m->on[d->index].announced_undecryptable ||
	    m->on[d->index].event_us || !(m->must_reach & BIT(d)) ||
	    (msgrow_get(d->q, m->on[d->index].id, &row) && row.flags & ROW_IMPORTED))
		return;
	/* Its record was undecryptable, and was replaced before the placeholder's event. */
	if (msgrow_get(d->q, m->on[d->index].id, &row) && row.flags & ROW_RESENT && row.seq)
		return;
	/* A block that a restore has brought back delays the messages that it drops. */
	if (world.n_restores && d->user->blocked & BIT(m->from->user))
		return;
	FOR_MESSAGES(later)
		if (later > m && is_same_stream(later, m) && later->on[d->index].event_us)
			violation("%s got the event for m%u before that for m%u", d->name,
				  later->number, m->number);
}

void ledger_on_event(struct device *d, const struct quipu_event *event)
{
	const struct quipu_message *row = event->message;
	struct message *m = row ? message_of(row) : NULL;
	struct sighting *s = m ? &m->on[d->index] : NULL;

	if (row && event->type == QUIPU_EVENT_MESSAGE && !m && !row->control)
		trace("%s: receives a message of kind %d from %016llx.%u", d->name, row->kind,
		      (unsigned long long)row->author, row->device);
	if (row && event->type == QUIPU_EVENT_MESSAGE && row->kind == QUIPU_MESSAGE_UNDECRYPTABLE)
		on_placeholder_event(d, row);
	if (!m || d->user->scripted)
		return;
	observe(d, m, row);
	if (event->type == QUIPU_EVENT_SETTLED && row->delivery == QUIPU_DELIVERY_REJECTED)
		count("rejected: %s", row->problem);
	if (event->type == QUIPU_EVENT_MESSAGE)
		check_event_order(d, m);
	/* An application that handles only new messages must get each of them. */
	if (!s->event_us && (event->type == QUIPU_EVENT_MESSAGE || !row->resent)) {
		trace("%s: shows m%u", d->name, m->number);
		count("messages shown");
		s->event_us = now_us();
	}
	if (event->type != QUIPU_EVENT_MESSAGE)
		return;
	/* A consumer gets an event again only after a restart. */
	if (s->event_generation == d->generation)
		violation("%s got two events for m%u", d->name, m->number);
	s->event_generation = d->generation;
}

/* ---- The final check --------------------------------------------------------------------- */

/* The messages in the timeline that is being read, in its order. */
static struct message *listed[MESSAGES_MAX];
static unsigned n_listed;

static bool is_explained(const struct message *m)
{
	FOR_WORKLOADS(w)
		if ((*w)->explains && (*w)->explains(m))
			return true;
	return false;
}

static uint64_t hash_state(const struct quipu_message *row)
{
	uint64_t hash = xxh3(row->text, row->text_size) + (row->deleted_by != 0) + row->pinned_by;

	for (size_t i = 0; i < row->n_reactions; i++)
		hash += row->reactions[i].account *
			xxh3(row->reactions[i].emoji, strlen(row->reactions[i].emoji));
	return hash;
}

static void record_placeholder(struct device *d, const struct quipu_message *row)
{
	FOR_MESSAGES(m) {
		if (m->from->user->id != row->author || memcmp(m->mid, row->mid, sizeof m->mid))
			continue;
		m->on[d->index].placeholder = true;
		m->on[d->index].unaccepted = row->problem[0] && (row->request || row->invitation);
	}
}

static void check_row(struct device *d, const struct quipu_message *row)
{
	const struct user *author = user_of(row->author);
	struct message *m = message_of(row);

	if (row->kind == QUIPU_MESSAGE_CORRUPT)
		violation("%s has a corrupt message", d->name);
	if (row->kind == QUIPU_MESSAGE_UNDECRYPTABLE)
		record_placeholder(d, row);
	if (!m) {
		expect(row->kind != QUIPU_MESSAGE_TEXT || row->deleted_by || !author ||
			       (row->n_attachments && !row->text_size) || author->scripted,
		       "%s shows a message that nobody has sent: %.20s", d->name, row->text);
		return;
	}
	observe(d, m, row);
	if (m->on[d->index].rows++) {
		violation("%s shows m%u twice", d->name, m->number);
		return;
	}
	m->on[d->index].rank = n_listed;
	m->on[d->index].time_ms = row->time_ms;
	m->on[d->index].has_text = !row->deleted_by;
	m->on[d->index].state = hash_state(row);
	m->on[d->index].starred = row->starred;
	/* A message that arrived before a restore, and was cancelled after it, keeps its place. */
	if (row->delivery == QUIPU_DELIVERY_PENDING || row->delivery == QUIPU_DELIVERY_REJECTED ||
	    (m->predates_restore && m->delivery == QUIPU_DELIVERY_REJECTED && m->withdrawn))
		return;
	for (unsigned i = n_listed; i--;)
		if (is_same_stream(listed[i], m)) {
			expect(listed[i] < m || m->overtakable, "%s shows m%u before m%u", d->name,
			       listed[i]->number, m->number);
			break;
		}
	listed[n_listed++] = m;
}

static void expect_nowhere(const struct message *m, const char *state)
{
	FOR_DEVICES(d)
		expect(d == m->from || !m->on[d->index].rows, "m%u %s on %s, but %s shows it",
		       m->number, state, m->from->name, d->name);
}

bool message_may_keep_first_place(const struct message *m, const struct device *d)
{
	return m->predates_restore && d->user->blocked & BIT(m->from->user);
}

/* A former member of a group does not get the message that its sender repeats after a restore. */
static bool may_keep_first_time(const struct message *m, const struct device *d)
{
	return message_may_keep_first_place(m, d) ||
	       (m->pending_at_restore && m->departed & BIT(d->user));
}

static void expect_everywhere(const struct message *m)
{
	FOR_DEVICES(d) {
		const struct sighting *s = &m->on[d->index];

		if (!(m->must_reach & BIT(d)) || !device_is_active(d))
			continue;
		expect(s->rows, "m%u from %s was sent, but %s does not show it", m->number,
		       m->from->name, d->name);
		/* The time decides whether an edit counts. */
		expect(!device_is_active(m->from) || may_keep_first_time(m, d) ||
			       s->time_ms == m->on[m->from->index].time_ms,
		       "%s and %s show different times for m%u", d->name, m->from->name, m->number);
		expect(s->event_us || m->withdrawn, "%s got no event for m%u", d->name, m->number);
	}
}

/* A cancelled message that the server had already stored is deleted for everyone instead. That is
 * another message, which a block or the limit on strangers can stop. */
static bool deletion_must_arrive(const struct message *m)
{
	return m->to && m->to->friends & BIT(m->from->user) && !m->from->missed_messages;
}

static void check_message(const struct message *m)
{
	const struct device *from = m->from;
	bool has_sender = device_is_active(from);

	if (m->cancelled && has_sender && deletion_must_arrive(m))
		FOR_DEVICES(d)
			expect(!m->on[d->index].rows || !m->on[d->index].has_text ||
				       !(m->must_reach & BIT(d)),
			       "m%u was cancelled, but %s shows it", m->number, d->name);
	if (m->withdrawn && !strcmp(m->problem, "cancelled")) {
		FOR_DEVICES(d)
			expect(d == from || !m->on[d->index].event_us || m->predates_restore,
			       "m%u was cancelled before it left, but reached %s", m->number,
			       d->name);
	} else if (!strcmp(m->problem, "outcome-unknown")) {
		expect(m->from_relinked, "m%u is in doubt, but %s has not been linked since",
		       m->number, from->name);
	} else if (has_sender && !m->on[from->index].rows) {
		expect(!m->confirmed || m->withdrawn, "%s has lost its message m%u", from->name,
		       m->number);
		if (!m->withdrawn)
			expect_nowhere(m, "does not exist");
	} else if (m->delivery == QUIPU_DELIVERY_PENDING) {
		expect(!has_sender || (m->waiting[0] && is_explained(m)),
		       "m%u stays pending on %s, waiting for \"%s\"", m->number, from->name,
		       m->waiting);
	} else if (m->delivery == QUIPU_DELIVERY_REJECTED) {
		/* The copy to an erased sender's own account is refused. */
		if (from->user->erased && !strcmp(m->problem, "unknown-recipient"))
			return;
		expect(m->problem[0] && is_explained(m),
		       "m%u from %s was rejected without cause: %s", m->number, from->name,
		       m->problem);
		expect_nowhere(m, "is rejected");
	} else {
		expect_everywhere(m);
	}
}

void ledger_read_timelines(void)
{
	FOR_DEVICES(d) {
		FOR_MESSAGES(m)
			m->on[d->index].rows = m->on[d->index].placeholder = false;
		if (!device_is_active(d))
			continue;
		expect(device_is_up(d) && quipu_state(d->q, NULL) == QUIPU_STATE_ONLINE,
		       "%s is not online", d->name);
		n_listed = 0;
		if (device_is_up(d))
			device_each_message(d, check_row);
	}
}

void ledger_check(void)
{
	ledger_read_timelines();
	FOR_MESSAGES(m) {
		CALL_WORKLOADS(before_check, m);
		check_message(m);
	}
}
