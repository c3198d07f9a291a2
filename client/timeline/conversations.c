/* Conversations: their list, their read markers, and the settings in the account state.
 *
 * The read marker in `conversations` determines the unread count and starts the timers of
 * disappearing messages. Any process can raise it. The holder copies it to the account state, at
 * most once per second, and copies back the markers of the other devices. */
#include "base/alloc.h"
#include "base/codec/utf8.h"
#include "base/map.h"
#include "client/messenger/account_state.h"
#include "client/timeline/timeline_impl.h"

#include <stdlib.h>

#define SHARE_INTERVAL_US 1000000
#define SHARE_MARKERS_MAX 1024 /* per update of the account state */

_Static_assert(QUIPU_LABEL_MAX + 8 <= CRDT_KEY_MAX, "a label must fit in a key");

struct conversations {
	uint64_t share_us; /* earliest time of the next update of the account state */
	bool has_checksum;
	uint64_t checksum; /* of the names and settings, as last reported */
};

/* ---- Read markers ------------------------------------------------------------------------ */

/* The received messages in a range of Lamport timestamps, as counted by rows.c. */
#define UNREAD_IN_RANGE                                                           \
	" FROM messages INDEXED BY messages_conversation"                         \
	" WHERE conversation = ? AND lane = ? AND position > ? AND position <= ?" \
	" AND author <> ? AND deleted_by = 0 AND kind IN (?, ?, ?, ?) AND flags & ? = 0"

static sqlite3_stmt *select_unread(struct quipu *q, const struct summary *s, uint64_t lamport)
{
	return db_query(q->db, "SELECT id" UNREAD_IN_RANGE " ORDER BY position DESC", "iuiiiuuuuu",
			s->id, LANE_VISIBLE, position_end(position_of(s->read)),
			position_end(position_of(lamport)), q->account, QUIPU_MESSAGE_TEXT,
			QUIPU_MESSAGE_UNDECRYPTABLE, QUIPU_MESSAGE_UNSUPPORTED, QUIPU_MESSAGE_CALL,
			ROW_ATTENDED);
}

static uint64_t first_unread(struct quipu *q, const struct summary *s)
{
	return db_scalar(q->db, "SELECT id" UNREAD_IN_RANGE " ORDER BY position, author",
			 "iuiiiuuuuu", s->id, LANE_VISIBLE, position_end(position_of(s->read)),
			 (uint64_t)POSITION_PENDING, q->account, QUIPU_MESSAGE_TEXT,
			 QUIPU_MESSAGE_UNDECRYPTABLE, QUIPU_MESSAGE_UNSUPPORTED, QUIPU_MESSAGE_CALL,
			 ROW_ATTENDED);
}

/* Raises s->read, which the caller then stores. Each message is visited once in its lifetime. */
static void raise_marker(struct quipu *q, struct summary *s, uint64_t lamport, uint64_t at_ms,
			 bool send_receipts)
{
	sqlite3_stmt *unread = select_unread(q, s, lamport);
	struct msgrow row;

	while (db_step(q->db, unread)) {
		s->n_unread -= s->n_unread > 0;
		if (send_receipts && msgrow_get(q, db_u64(unread, 0), &row))
			send_receipts = receipts_enqueue(q, &row, true);
	}
	expiry_on_read(q, s->id, s->read, lamport, at_ms);
	s->read = lamport;
	core_emit_change(q, QUIPU_EVENT_CONVERSATION, s->id);
}

int quipu_mark_read(struct quipu *q, uint64_t conversation, bool send_receipts,
		    struct quipu_error *error)
{
	struct summary s;
	uint64_t newest;
	int rv = expiry_enter(q, CORE_ACCOUNT, error);

	if (rv)
		return rv;
	db_write(q->db);
	summary_get(q, conversation, &s);
	newest = s.accepted > s.requested ? s.accepted : s.requested;
	if (newest > s.read) {
		raise_marker(q, &s, newest, clock_wall_ms(q->clock), send_receipts);
		summary_put(q, &s);
	}
	return core_leave(q, QUIPU_OK, error);
}

static void adopt_markers(struct quipu *q, uint64_t at_ms)
{
	const struct crdt *state = core_account_state(q);
	struct summary s;
	size_t i;

	for (i = crdt_first(state, CRDT_READ); i < state->n; i++) {
		const struct crdt_entry *entry = state->entries[i];
		uint64_t lamport = entry->number < LAMPORT_MAX ? entry->number : LAMPORT_MAX;

		if (entry->table != CRDT_READ)
			break;
		if (entry->key.n != 8)
			continue;
		summary_get(q, get_be64(entry->key.p), &s);
		if (lamport <= s.shared || !db_write(q->db))
			continue;
		summary_get(q, s.id, &s); /* another process may have written meanwhile */
		if (lamport > s.read)
			raise_marker(q, &s, lamport, at_ms, false);
		s.shared = lamport;
		summary_put(q, &s);
	}
}

#define UNSHARED " FROM conversations INDEXED BY conversations_unshared WHERE read > shared"

static bool has_unshared_markers(struct quipu *q)
{
	return db_scalar(q->db, "SELECT 1" UNSHARED, "");
}

static void share_markers(struct quipu *q)
{
	struct crdt delta;
	sqlite3_stmt *s;
	uint8_t key[8];

	if (clock_us(q->clock) < q->conversations->share_us || !has_unshared_markers(q) ||
	    !db_write(q->db))
		return;
	q->conversations->share_us = clock_us(q->clock) + SHARE_INTERVAL_US;
	crdt_init(&delta);
	s = db_query(q->db, "SELECT id, read" UNSHARED " ORDER BY id LIMIT ?", "u",
		     SHARE_MARKERS_MAX);
	while (db_step(q->db, s))
		crdt_raise(&delta, CRDT_READ, crdt_conversation_key(key, db_u64(s, 0)),
			   db_u64(s, 1));
	db_exec(q->db,
		"UPDATE conversations SET shared = read"
		" WHERE id IN (SELECT id" UNSHARED " ORDER BY id LIMIT ?)",
		"u", SHARE_MARKERS_MAX);
	/* After a failure, the conversation's next marker covers this position too. */
	account_state_update(q->messenger, &delta, NULL);
	crdt_release(&delta);
}

/* ---- Settings ---------------------------------------------------------------------------- */

static int enter_settings(struct quipu *q, uint64_t conversation, struct quipu_error *error)
{
	if (!conversation)
		return core_fail(error, QUIPU_ERR_INVALID, "invalid",
				 "cannot change the conversation: its ID is 0");
	return core_enter(q, CORE_ACCOUNT | CORE_ACTIVE | CORE_DEVICE, error);
}

/* Applies and releases the delta, and ends the call. */
static int leave_settings(struct quipu *q, struct crdt *delta, struct quipu_error *error)
{
	struct err e;
	int rv = account_state_update(q->messenger, delta, &e) ? core_fail_err(error, &e) :
								 QUIPU_OK;

	crdt_release(delta);
	return core_leave(q, rv, error);
}

static int write_setting(struct quipu *q, uint64_t conversation, enum crdt_table table,
			 struct span value, struct quipu_error *error)
{
	struct crdt delta;
	uint8_t key[8];
	int rv = enter_settings(q, conversation, error);

	if (rv)
		return rv;
	crdt_init(&delta);
	crdt_write(&delta, table, crdt_conversation_key(key, conversation), value);
	return leave_settings(q, &delta, error);
}

int quipu_set_muted(struct quipu *q, uint64_t conversation, uint64_t until_ms,
		    struct quipu_error *error)
{
	uint8_t value[8];

	put_be64(value, until_ms);
	return write_setting(q, conversation, CRDT_MUTE, span_of(value, until_ms ? 8 : 0), error);
}

int quipu_set_pinned(struct quipu *q, uint64_t conversation, bool on, struct quipu_error *error)
{
	return write_setting(q, conversation, CRDT_PIN, span_of("\1", on), error);
}

int quipu_set_archived(struct quipu *q, uint64_t conversation, bool on, struct quipu_error *error)
{
	return write_setting(q, conversation, CRDT_ARCHIVE, span_of("\1", on), error);
}

int quipu_set_label(struct quipu *q, uint64_t conversation, const char *label, bool on,
		    struct quipu_error *error)
{
	size_t n = label ? strlen(label) : 0;
	uint8_t bytes[8 + QUIPU_LABEL_MAX];
	struct span key = span_of(bytes, 8 + n);
	struct crdt delta;
	int rv;

	if (!n || n > QUIPU_LABEL_MAX)
		return core_fail(error, QUIPU_ERR_INVALID, "invalid",
				 "cannot set the label: a label must be 1 to %d bytes long",
				 QUIPU_LABEL_MAX);
	if (!utf8_valid(label, n))
		return core_fail(error, QUIPU_ERR_INVALID, "not-utf8",
				 "cannot set the label: it is not valid UTF-8");
	rv = enter_settings(q, conversation, error);
	if (rv)
		return rv;
	put_be64(bytes, conversation);
	memcpy(bytes + 8, label, n);
	crdt_init(&delta);
	if (!on)
		crdt_remove(&delta, CRDT_LABEL, key, core_account_state(q));
	else if (!crdt_has(core_account_state(q), CRDT_LABEL, key))
		crdt_add(&delta, CRDT_LABEL, key);
	return leave_settings(q, &delta, error);
}

/* ---- Describing conversations ------------------------------------------------------------ */

static void fill_labels(void *result, const struct crdt *state, struct quipu_conversation *c)
{
	struct buf all = BUF_INIT;
	const char *label = NULL;
	size_t i;

	for (i = crdt_first(state, CRDT_LABEL); i < state->n; i++) {
		const struct crdt_entry *entry = state->entries[i];
		struct span text;

		if (entry->table != CRDT_LABEL)
			break;
		if (entry->removed || entry->key.n <= 8 || get_be64(entry->key.p) != c->id)
			continue;
		text = span_of(entry->key.p + 8, entry->key.n - 8);
		/* A label that two devices added has two adjacent entries. */
		if (!utf8_valid(text.p, text.n) ||
		    (label && strlen(label) == text.n && memcmp(label, text.p, text.n) == 0))
			continue;
		label = result_copy(result, text.p, text.n);
		buf_put(&all, &label, sizeof label);
		c->n_labels++;
	}
	if (all.len)
		c->labels = memcpy(result_alloc(result, all.len), all.data, all.len);
	buf_release(&all);
}

static struct span read_setting(const struct crdt *state, enum crdt_table table, uint64_t id)
{
	uint8_t key[8];
	const struct crdt_entry *entry = crdt_find(state, table, crdt_conversation_key(key, id));

	return entry ? entry->value : span_of(NULL, 0);
}

static void fill_settings(struct quipu *q, void *result, struct quipu_conversation *c)
{
	const struct crdt *state = core_account_state(q);
	struct span mute = read_setting(state, CRDT_MUTE, c->id);

	c->pinned = read_setting(state, CRDT_PIN, c->id).n;
	c->archived = read_setting(state, CRDT_ARCHIVE, c->id).n;
	if (mute.n == 8 && get_be64(mute.p) > clock_wall_ms(q->clock))
		c->muted_until_ms = get_be64(mute.p);
	fill_labels(result, state, c);
}

/* A timer change reaches the account state only when the holder sends it. */
uint32_t conversation_timer_s(struct quipu *q, uint64_t id)
{
	const struct groupstate *group;
	struct summary s;
	struct msgrow row;

	if (is_group_id(id)) {
		group = core_group_state(q, id);
		return group ? group->timer : 0;
	}
	summary_get(q, id, &s);
	if (msgrow_get(q, s.timer_row, &row) && row.task == TASK_QUEUED)
		return row.timer_s;
	return account_state_timer(core_account_state(q), id);
}

static const struct quipu_message *last_message(struct quipu *q, void *result, uint64_t id)
{
	struct quipu_message *m = NULL;
	struct timeline_cursor at;
	struct scan scan;
	struct msgrow row;

	scan_open(&scan, q, id, 1u << LANE_VISIBLE, NULL, false);
	if (scan_next(&scan, &at) && msgrow_get(q, at.id, &row)) {
		m = result_alloc(result, sizeof *m);
		message_fill(q, result, &row, m);
	}
	scan_close(&scan);
	return m;
}

void timeline_close_invitation(struct quipu *q, uint64_t group)
{
	struct summary s;
	struct crdt delta;
	uint8_t key[8];

	if (!db_write(q->db))
		return;
	summary_get(q, group, &s);
	if (s.requested <= s.accepted)
		return;
	s.accepted = s.requested;
	summary_put(q, &s);
	core_emit_change(q, QUIPU_EVENT_CONVERSATION, group);
	crdt_init(&delta);
	crdt_raise(&delta, CRDT_INVITATION, crdt_conversation_key(key, group), s.accepted);
	/* After a failure, the group's next message closes the invitation on the other devices. */
	account_state_update(q->messenger, &delta, NULL);
	crdt_release(&delta);
}

static void fill_conversation(struct quipu *q, void *result, uint64_t id,
			      struct quipu_conversation *c)
{
	const char *name = quipu_name(q, id);
	struct summary s;
	bool request;

	summary_get(q, id, &s);
	*c = (struct quipu_conversation){ .id = id,
					  .name = result_copy(result, name, strlen(name)),
					  .n_received = s.n_received,
					  .n_sent = s.n_sent,
					  .n_pending = s.n_pending,
					  .n_unread = s.n_unread };
	c->first_unread = s.n_unread ? first_unread(q, &s) : 0;
	request = message_is_request(q, &s, s.requested);
	c->request = request && !is_group_id(id);
	c->invitation = request && is_group_id(id);
	c->blocked = !is_group_id(id) && contacts_is_blocked(q, id);
	c->timer_s = conversation_timer_s(q, id);
	c->last = last_message(q, result, id);
	fill_settings(q, result, c);
}

int quipu_get_conversation(struct quipu *q, uint64_t id, struct quipu_conversation **conversation,
			   struct quipu_error *error)
{
	struct quipu_conversation *c;
	int rv;

	*conversation = NULL;
	if (!id)
		return core_fail(error, QUIPU_ERR_INVALID, "invalid",
				 "cannot read the conversation: its ID is 0");
	rv = expiry_enter(q, CORE_ACCOUNT, error);
	if (rv)
		return rv;
	c = result_new(sizeof *c);
	fill_conversation(q, c, id, c);
	rv = core_leave(q, QUIPU_OK, error);
	if (rv)
		quipu_free(c);
	else
		*conversation = c;
	return rv;
}

/* Collects the contacts, the groups, and all conversations that have a visible row. */
static int collect_ids(struct quipu *q, struct map *ids, struct quipu_error *error)
{
	struct quipu_contacts *contacts;
	struct quipu_groups *groups;
	sqlite3_stmt *s;
	size_t i;
	int rv = quipu_get_contacts(q, &contacts, error);

	if (rv)
		return rv;
	for (i = 0; i < contacts->n; i++)
		if (*contacts->items[i].name)
			map_put(ids, contacts->items[i].account, q);
	quipu_free(contacts);
	rv = quipu_get_groups(q, &groups, error);
	if (rv)
		return rv;
	for (i = 0; i < groups->n; i++)
		map_put(ids, groups->items[i].id, q);
	quipu_free(groups);
	s = db_query(
		q->db,
		"SELECT id FROM conversations c WHERE id <> 0 AND EXISTS (SELECT 1 FROM messages"
		" INDEXED BY messages_conversation WHERE conversation = c.id AND lane = ?)",
		"u", LANE_VISIBLE);
	while (db_step(q->db, s))
		map_put(ids, db_u64(s, 0), q);
	return QUIPU_OK;
}

static int compare_conversations(const void *a, const void *b)
{
	const struct quipu_conversation *x = a, *y = b;
	uint64_t tx = x->last ? x->last->time_ms : 0, ty = y->last ? y->last->time_ms : 0;

	if (x->pinned != y->pinned)
		return x->pinned ? -1 : 1;
	return tx != ty ? (tx < ty ? 1 : -1) : strcmp(x->name, y->name);
}

static void fill_list(struct quipu *q, const struct map *ids, struct quipu_conversations *list)
{
	struct quipu_conversation *items = result_alloc(list, ids->len * sizeof *items);

	MAP_FOREACH(slot, ids)
		fill_conversation(q, list, slot->key, &items[list->n++]);
	qsort(items, list->n, sizeof *items, compare_conversations);
	list->items = items;
}

int quipu_get_conversations(struct quipu *q, struct quipu_conversations **list,
			    struct quipu_error *error)
{
	struct map ids;
	int rv = expiry_enter(q, CORE_ACCOUNT, error);

	*list = NULL;
	if (rv)
		return rv;
	map_init(&ids);
	*list = result_new(sizeof **list);
	rv = collect_ids(q, &ids, error);
	if (!rv && ids.len)
		fill_list(q, &ids, *list);
	map_release(&ids);
	rv = core_leave(q, rv, error);
	if (rv) {
		quipu_free(*list);
		*list = NULL;
	}
	return rv;
}

/* ---- The module -------------------------------------------------------------------------- */

static void on_open(struct quipu *q)
{
	q->conversations = xcalloc(1, sizeof *q->conversations);
}

static void on_close(struct quipu *q)
{
	free(q->conversations);
}

static void report_settings(struct quipu *q)
{
	static const enum crdt_table tables[] = { CRDT_MUTE,  CRDT_PIN,	 CRDT_ARCHIVE,	 CRDT_LABEL,
						  CRDT_TIMER, CRDT_NAME, CRDT_INVITATION };
	struct conversations *c = q->conversations;
	uint64_t checksum = 0;

	if (!q->messenger)
		return;
	for (size_t i = 0; i < sizeof tables / sizeof tables[0]; i++)
		checksum = checksum * 31 + core_account_state(q)->checksums[tables[i]];
	if (c->has_checksum && checksum != c->checksum)
		core_emit_change(q, QUIPU_EVENT_CONVERSATION, 0);
	c->has_checksum = true;
	c->checksum = checksum;
}

static void on_started(struct quipu *q)
{
	report_settings(q);
	adopt_markers(q, clock_wall_ms(q->clock));
}

static void on_messenger(struct quipu *q, const struct messenger_event *ev)
{
	if (ev->type == MESSENGER_EV_READ_MARKERS)
		adopt_markers(q, ev->time_ms);
}

static uint64_t deadline_us(struct quipu *q)
{
	if (!core_is_polling(q) || !has_unshared_markers(q))
		return UINT64_MAX;
	return q->conversations->share_us;
}

const struct core_module conversations_module = {
	.open = on_open,
	.close = on_close,
	.started = on_started,
	.on_messenger = on_messenger,
	.poll = share_markers,
	.committed = report_settings,
	.deadline_us = deadline_us,
	.busy = has_unshared_markers,
};
