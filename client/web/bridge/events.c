/* Turns the events of libquipu into those of the web app.
 *
 * Changes are collected until the next flush, so that the work of the main thread does not grow
 * with the number of messages in a sync. Beyond MESSAGES_MAX, the app is told to read the affected
 * timelines again. */
#include "base/map.h"
#include "client/web/bridge/method.h"

#include <string.h>

#define MESSAGES_MAX 100 /* per flush */
#define IDS_MAX 50	 /* per flush; more conversations are reported as all */

struct id_set {
	struct map ids;
	bool all;
};

static struct {
	struct {
		uint64_t id;
		bool is_new;
		json_t *json;
	} messages[MESSAGES_MAX];
	size_t n_messages;
	struct id_set timelines, conversations;
	struct id_set reactions; /* the conversations with a new reaction to this account */
	struct map peers;
	struct quipu_contacts *contacts; /* as last reported */
} pending;

/* ---- Collecting -------------------------------------------------------------------------- */

/* ID 0 stands for all. */
static void add_id(struct id_set *set, uint64_t id)
{
	if (id && !set->all)
		map_put(&set->ids, id, set);
	set->all = set->all || !id || set->ids.len > IDS_MAX;
}

static void add_message(const struct quipu_message *m, bool is_new)
{
	size_t i = 0;

	if (m->conversation)
		add_id(&pending.conversations, m->conversation);
	while (i < pending.n_messages && pending.messages[i].id != m->id)
		i++;
	if (i == MESSAGES_MAX) {
		add_id(&pending.timelines, m->conversation);
		return;
	}
	if (i == pending.n_messages) {
		pending.n_messages++;
		pending.messages[i].id = m->id;
		pending.messages[i].is_new = is_new;
	} else {
		pending.messages[i].is_new |= is_new;
		json_decref(pending.messages[i].json);
	}
	pending.messages[i].json = json_from_message(m);
}

static void on_message(struct quipu *q, const struct quipu_event *event)
{
	const struct quipu_message *m = event->message;
	struct quipu_message *stored;
	struct quipu_error error;

	if (m->kind == QUIPU_MESSAGE_GAP) {
		/* A gap belongs to no conversation, so the app reports it once for all of them. */
		runtime_fail(&error, QUIPU_ERR_SERVER, "inbox-gap",
			     "messages expired on the server before this device received them");
		bridge_forward(
			q, &(struct quipu_event){ .type = QUIPU_EVENT_SECURITY, .error = &error });
	} else if (!m->control && event->type != QUIPU_EVENT_SETTLED) {
		add_message(m, event->type == QUIPU_EVENT_MESSAGE);
	} else if (!m->control) {
		/* An outcome is reported even if the message has disappeared since. */
		if (quipu_get_message(q, m->id, &stored, NULL) == QUIPU_OK)
			add_message(stored, false);
		quipu_free(stored);
	} else if (event->type == QUIPU_EVENT_MESSAGE && m->kind == QUIPU_MESSAGE_REACTION) {
		if (m->author != q->account && m->target.author == q->account && m->text_size)
			add_id(&pending.reactions, m->conversation);
	} else if (event->type == QUIPU_EVENT_SETTLED && m->delivery == QUIPU_DELIVERY_REJECTED &&
		   m->kind != QUIPU_MESSAGE_CALL_STATUS && m->kind != QUIPU_MESSAGE_OPENED &&
		   strcmp(m->problem, "cancelled") != 0) {
		runtime_fail(&error, QUIPU_ERR_SERVER, m->problem, "cannot change the message: %s",
			     quipu_explain(m->problem));
		bridge_forward(
			q, &(struct quipu_event){ .type = QUIPU_EVENT_WARNING, .error = &error });
	}
}

static void on_attachment(struct quipu *q, uint64_t message)
{
	struct quipu_message *m = NULL;

	if (!message)
		add_id(&pending.timelines, 0);
	else if (quipu_get_message(q, message, &m, NULL) == QUIPU_OK)
		add_message(m, false);
	quipu_free(m);
}

static void on_event(struct quipu *q, const struct quipu_event *e)
{
	switch (e->type) {
	case QUIPU_EVENT_STATE:
		bridge_emit("state", json_pack("{s:o}", "status", json_status(q)));
		bridge_refresh_blocks(q);
		break;
	case QUIPU_EVENT_MESSAGE:
	case QUIPU_EVENT_SETTLED:
	case QUIPU_EVENT_UPDATED:
		on_message(q, e);
		break;
	case QUIPU_EVENT_ATTACHMENT:
		on_attachment(q, e->id);
		break;
	case QUIPU_EVENT_EXPIRED:
	case QUIPU_EVENT_TIMELINE:
		add_id(&pending.timelines, e->id);
		add_id(&pending.conversations, e->id);
		break;
	case QUIPU_EVENT_CONVERSATION:
		add_id(&pending.conversations, e->id);
		break;
	case QUIPU_EVENT_PROFILE:
		map_put(&pending.peers, e->id, q);
		if (e->id != q->account)
			add_id(&pending.conversations, e->id);
		break;
	case QUIPU_EVENT_PRESENCE:
	case QUIPU_EVENT_TYPING:
	case QUIPU_EVENT_SECURITY:
	case QUIPU_EVENT_WARNING:
	case QUIPU_EVENT_PROGRESS:
	case QUIPU_EVENT_HISTORY:
	case QUIPU_EVENT_BACKUP:
	case QUIPU_EVENT_CALL:
	case QUIPU_EVENT_CALL_DATA:
		bridge_forward(q, e);
		break;
	case QUIPU_EVENT_STAGED:
		break;
	}
}

/* Adds to `peers` the accounts whose name or block differs from the last report. */
static void compare_contacts(struct quipu *q)
{
	struct quipu_contacts *now, *before = pending.contacts;
	struct map old = { 0 };

	if (quipu_get_contacts(q, &now, NULL))
		return;
	for (size_t i = 0; before && i < before->n; i++)
		map_put(&old, before->items[i].account, (void *)&before->items[i]);
	for (size_t i = 0; (before || pending.conversations.all) && i < now->n; i++) {
		const struct quipu_contact *a = &now->items[i], *b = map_del(&old, a->account);

		if (!b || a->saved != b->saved || a->blocked != b->blocked ||
		    strcmp(a->name, b->name) != 0)
			map_put(&pending.peers, a->account, q);
	}
	MAP_FOREACH(slot, &old)
		map_put(&pending.peers, slot->key, q);
	map_release(&old);
	quipu_free(before);
	pending.contacts = now;
}

/* ---- Flushing ---------------------------------------------------------------------------- */

static void emit_messages(void)
{
	json_t *added = json_array(), *updated = json_array();

	for (size_t i = 0; i < pending.n_messages; i++)
		json_array_append(pending.messages[i].is_new ? added : updated,
				  pending.messages[i].json);
	bridge_emit("messages", json_pack("{s:o, s:o}", "added", added, "updated", updated));
}

static void emit_conversations(const struct id_set *set)
{
	json_t *ids = set->all ? json_null() : json_array();

	if (!set->all)
		MAP_FOREACH(slot, &set->ids)
			json_array_append_new(ids, json_id(slot->key));
	bridge_emit("conversations", json_pack("{s:o}", "ids", ids));
}

static void clear_changes(void)
{
	while (pending.n_messages)
		json_decref(pending.messages[--pending.n_messages].json);
	map_release(&pending.timelines.ids);
	map_release(&pending.conversations.ids);
	map_release(&pending.reactions.ids);
	map_release(&pending.peers);
	pending.reactions.all = pending.timelines.all = pending.conversations.all = false;
}

static void flush(struct quipu *q)
{
	if (pending.conversations.all || !pending.contacts)
		compare_contacts(q);
	if (pending.n_messages)
		emit_messages();
	if (pending.timelines.all)
		bridge_emit("timeline", json_pack("{s:n}", "id"));
	else
		MAP_FOREACH(slot, &pending.timelines.ids)
			bridge_emit("timeline", json_pack("{s:o}", "id", json_id(slot->key)));
	MAP_FOREACH(slot, &pending.peers)
		bridge_emit("peer", json_pack("{s:o}", "id", json_id(slot->key)));
	if (pending.conversations.all || pending.conversations.ids.len)
		emit_conversations(&pending.conversations);
	MAP_FOREACH(slot, &pending.reactions.ids)
		bridge_emit("reaction", json_pack("{s:o}", "id", json_id(slot->key)));
	clear_changes();
}

static void on_close(struct quipu *q)
{
	(void)q;
	clear_changes();
	quipu_free(pending.contacts);
	pending.contacts = NULL;
}

const struct bridge_module bridge_events = { .on_event = on_event,
					     .flush = flush,
					     .close = on_close };
