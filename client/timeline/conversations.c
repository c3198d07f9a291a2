/* Conversations: their list, their read markers, and the settings in the account state.
 *
 * A received message has ROW_UNREAD until it is read, which also starts its timer. The read marker
 * in `conversations` is a timestamp up to which everything has been read. Any process can raise it.
 * The holder copies it to the account state, at most once per second, and applies the markers of
 * the other devices. */
#include "base/codec/utf8.h"
#include "base/map.h"
#include "base/minmax.h"
#include "client/contacts/contact_list.h"
#include "client/contacts/group_info.h"
#include "client/sessions/account_state.h"
#include "client/timeline/erase.h"
#include "client/timeline/exchange/read_times.h"
#include "client/timeline/exchange/receipts.h"
#include "client/timeline/expiry.h"
#include "client/timeline/model/consent.h"
#include "client/timeline/model/current.h"
#include "client/timeline/model/marks.h"
#include "client/timeline/model/message.h"
#include "client/timeline/query.h"

#include <inttypes.h>
#include <stdlib.h>

#define SHARE_INTERVAL_US 1000000
#define SHARE_MARKERS_MAX 1024 /* per update of the account state */
#define REACTION_SCAN_MAX 32   /* control messages that are searched for the latest reaction */

static_assert(QUIPU_LABEL_MAX + 8 <= CRDT_KEY_MAX, "a label must fit in a key");

struct conversations {
	uint64_t share_us; /* earliest time of the next update of the account state */
	bool has_checksum;
	uint64_t checksum;		  /* of the names and settings, as last reported */
	uint64_t stars;			  /* the same for CRDT_STAR */
	uint64_t deletions, last_checked; /* the checksum of CRDT_DELETED, and the last row's ID */
};

static struct bytes read_setting(const struct crdt *state, enum crdt_table table, uint64_t id)
{
	uint8_t key[8];
	const struct crdt_entry *entry = crdt_find(state, table, crdt_conversation_key(key, id));

	return entry ? entry->value : bytes_of(NULL, 0);
}

/* ---- Read markers ------------------------------------------------------------------------ */

static_assert(ROW_UNREAD == 32768 && ROW_ATTENDED == 2048 && LANE_VISIBLE == 0 &&
		      (ROW_UNREAD | ROW_MENTIONS_ME) == 2129920,
	      "these values appear in SQL text");
#define UNREAD " conversation = ?1 AND flags & 32768"
/* Of those rows, the ones that rows.c counts as unread. */
#define COUNTED " lane = 0 AND deleted_by = 0 AND flags & 2048 = 0"
#define TIMER_WAITS " timer_s > 0 AND expires_ms = 0"
#define IN_RANGE                                                          \
	UNREAD " AND position BETWEEN ?2 AND ?3 AND id BETWEEN ?4 AND ?5" \
	       " AND NOT (?6 AND" COUNTED " AND" TIMER_WAITS ")"
#define RANGE_VALUES(s, r) (s)->id, (r)->first, (r)->last, (r)->min_id, (r)->max_id, (r)->skipped

/* Messages that become read. All bounds are inclusive. */
struct reading {
	uint64_t first, last; /* positions */
	uint64_t min_id, max_id;
	bool skipped; /* the user has not seen them, so disappearing ones are left out */
	bool local;   /* they were read on this device */
	bool send_receipts;
	uint64_t at_ms; /* when their timers start */
};

/* The index of unread rows omits the author, to save space, so another one breaks a tie. */
static uint64_t first_unread(struct quipu *q, uint64_t conversation)
{
	return db_scalar(q->db,
			 "SELECT id FROM messages INDEXED BY messages_conversation WHERE" UNREAD
			 " AND" COUNTED " AND position ="
			 " (SELECT position FROM messages INDEXED BY messages_unread WHERE" UNREAD
			 " AND" COUNTED " ORDER BY position) ORDER BY author",
			 "i", conversation);
}

/* Lowers s->n_unread, which the caller then stores. */
static void read_range(struct quipu *q, struct summary *s, const struct reading *r)
{
	sqlite3_stmt *unread =
		db_query(q->db,
			 "SELECT id FROM messages INDEXED BY messages_unread WHERE" IN_RANGE
			 " AND" COUNTED " ORDER BY position DESC",
			 "iiiiii", RANGE_VALUES(s, r));
	bool send_receipts = r->send_receipts;
	struct msgrow row;

	while (db_step(q->db, unread)) {
		s->n_unread -= s->n_unread > 0;
		if (send_receipts && msgrow_get(q, db_u64(unread, 0), &row))
			send_receipts = receipts_enqueue(q, &row, true);
	}
	if (r->local)
		db_exec(q->db,
			"INSERT INTO due_read_times SELECT NULL, author, mid, ?7, 0 FROM messages"
			" INDEXED BY messages_unread WHERE" IN_RANGE " AND" TIMER_WAITS,
			"iiiiiii", RANGE_VALUES(s, r), r->at_ms);
	db_exec(q->db,
		"UPDATE messages INDEXED BY messages_unread SET flags = flags & ~32768,"
		" expires_ms = CASE WHEN timer_s > 0 AND lane = 0"
		" AND expires_ms NOT BETWEEN 1 AND ?7 + timer_s * 1000"
		" THEN ?7 + timer_s * 1000 ELSE expires_ms END"
		" WHERE" IN_RANGE,
		"iiiiiii", RANGE_VALUES(s, r), r->at_ms);
}

/* A message that was stored after all those seen was not skipped, even if it sorts before them. */
static void read_seen(struct quipu *q, struct summary *s, const uint64_t *seen, size_t n,
		      struct reading one)
{
	struct reading skipped = one;
	struct msgrow row;

	skipped.last = skipped.max_id = 0;
	skipped.skipped = true;
	for (size_t i = 0; i < n; i++) {
		if (!msgrow_get(q, seen[i], &row) || row.conversation != s->id ||
		    row.lane != LANE_VISIBLE)
			continue;
		one.first = one.last = row.position;
		one.min_id = one.max_id = row.id;
		if (row.flags & ROW_UNREAD)
			read_range(q, s, &one);
		skipped.last = max_u64(skipped.last, row.position);
		skipped.max_id = max_u64(skipped.max_id, row.id);
	}
	read_range(q, s, &skipped);
}

/* The marker stays below the first unread message, which other devices must not count as read. */
static void raise_marker(struct quipu *q, struct summary *s)
{
	uint64_t lamport = max_u64(s->accepted, s->requested);
	struct msgrow row;

	if (msgrow_get(q, first_unread(q, s->id), &row))
		lamport = row.lamport - 1;
	s->read = max_u64(s->read, lamport);
}

int quipu_mark_read(struct quipu *q, uint64_t conversation, const uint64_t *seen, size_t n,
		    bool send_receipts, struct quipu_error *error)
{
	const struct reading all = { .last = INT64_MAX,
				     .max_id = INT64_MAX,
				     .local = true,
				     .send_receipts = send_receipts,
				     .at_ms = clock_wall_ms(q->clock) };
	struct summary s, before;
	int rv = expiry_enter(q, RUNTIME_ACCOUNT, error);
	bool marked;

	if (rv)
		return rv;
	db_write(q->db);
	summary_get(q, conversation, &s);
	before = s;
	if (seen)
		read_seen(q, &s, seen, n, all);
	else
		read_range(q, &s, &all);
	if (s.n_unread != before.n_unread || !s.n_unread)
		raise_marker(q, &s);
	if (s.n_unread != before.n_unread || s.read != before.read) {
		summary_put(q, &s);
		runtime_emit_change(q, QUIPU_EVENT_CONVERSATION, s.id);
	}
	marked = read_setting(runtime_account_state(q), CRDT_UNREAD, conversation).len;
	rv = runtime_leave(q, QUIPU_OK, error);
	if (!rv && marked)
		rv = quipu_set_unread(q, conversation, false, error);
	return rv == QUIPU_ERR_STOPPED ? QUIPU_OK : rv;
}

int quipu_mark_played(struct quipu *q, uint64_t message, bool send_receipts,
		      struct quipu_error *error)
{
	struct msgrow row;
	int rv = expiry_enter(q, RUNTIME_ACCOUNT, error);

	if (rv)
		return rv;
	db_write(q->db);
	if (!msgrow_get(q, message, &row) || !msgrow_is_chat(&row) ||
	    row.kind == QUIPU_MESSAGE_VIEW_ONCE) {
		rv = runtime_fail(error, QUIPU_ERR_NOT_FOUND, "not-found",
				  "cannot mark message %" PRIu64 " as played: no such message",
				  message);
		return runtime_leave(q, rv, error);
	}
	read_times_play(q, &row);
	rv = runtime_leave(q, QUIPU_OK, error);
	return rv ? rv : quipu_mark_read(q, row.conversation, &message, 1, send_receipts, error);
}

static void adopt_markers(struct quipu *q, uint64_t at_ms)
{
	const struct crdt *state = runtime_account_state(q);
	struct reading range = { .max_id = INT64_MAX, .at_ms = at_ms };
	struct summary s;
	size_t i;

	for (i = crdt_first(state, CRDT_READ); i < state->n; i++) {
		const struct crdt_entry *entry = state->entries[i];
		uint64_t lamport = entry->number < LAMPORT_MAX ? entry->number : LAMPORT_MAX;

		if (entry->table != CRDT_READ)
			break;
		if (entry->key.len != 8)
			continue;
		summary_get(q, get_be64(entry->key.data), &s);
		if (lamport <= s.shared || !db_write(q->db))
			continue;
		summary_get(q, s.id, &s); /* another process may have written meanwhile */
		range.last = position_end(position_of(lamport));
		read_range(q, &s, &range);
		s.read = max_u64(s.read, lamport);
		s.shared = s.adopted = lamport;
		summary_put(q, &s);
		runtime_emit_change(q, QUIPU_EVENT_CONVERSATION, s.id);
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
	s = db_query(q->db, "SELECT id, read" UNSHARED " ORDER BY id LIMIT ?", "i",
		     SHARE_MARKERS_MAX);
	while (db_step(q->db, s))
		crdt_raise(&delta, CRDT_READ, crdt_conversation_key(key, db_u64(s, 0)),
			   db_u64(s, 1));
	db_exec(q->db,
		"UPDATE conversations SET shared = read"
		" WHERE id IN (SELECT id" UNSHARED " ORDER BY id LIMIT ?)",
		"i", SHARE_MARKERS_MAX);
	/* After a failure, the conversation's next marker covers this position too. */
	account_state_update(q->sessions, &delta, NULL);
	crdt_release(&delta);
}

/* ---- Settings ---------------------------------------------------------------------------- */

static int enter_settings(struct quipu *q, uint64_t conversation, struct quipu_error *error)
{
	if (!conversation)
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot change the conversation: its ID is 0");
	return runtime_enter(q, RUNTIME_ACCOUNT | RUNTIME_ACTIVE | RUNTIME_DEVICE, error);
}

/* Applies and releases the delta, and ends the call. */
static int leave_settings(struct quipu *q, struct crdt *delta, struct quipu_error *error)
{
	struct err e;
	int rv = account_state_update(q->sessions, delta, &e) ? runtime_fail_err(error, &e) :
								QUIPU_OK;

	crdt_release(delta);
	return runtime_leave(q, rv, error);
}

static int write_setting(struct quipu *q, uint64_t conversation, enum crdt_table table,
			 struct bytes value, struct quipu_error *error)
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
	return write_setting(q, conversation, CRDT_MUTE, bytes_of(value, until_ms ? 8 : 0), error);
}

int quipu_set_pinned(struct quipu *q, uint64_t conversation, bool on, struct quipu_error *error)
{
	return write_setting(q, conversation, CRDT_PIN, bytes_of("\1", on), error);
}

int quipu_set_archived(struct quipu *q, uint64_t conversation, bool on, struct quipu_error *error)
{
	return write_setting(q, conversation, CRDT_ARCHIVE, bytes_of("\1", on), error);
}

int quipu_set_unread(struct quipu *q, uint64_t conversation, bool on, struct quipu_error *error)
{
	return write_setting(q, conversation, CRDT_UNREAD, bytes_of("\1", on), error);
}

int quipu_set_label(struct quipu *q, uint64_t conversation, const char *label, bool on,
		    struct quipu_error *error)
{
	size_t n = label ? strlen(label) : 0;
	uint8_t bytes[8 + QUIPU_LABEL_MAX];
	struct bytes key;
	struct crdt delta;
	int rv;

	if (!n || n > QUIPU_LABEL_MAX)
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot set the label: a label must be 1 to %d bytes long",
				    QUIPU_LABEL_MAX);
	if (!utf8_valid(label, n))
		return runtime_fail(error, QUIPU_ERR_INVALID, "not-utf8",
				    "cannot set the label: it is not valid UTF-8");
	rv = enter_settings(q, conversation, error);
	if (rv)
		return rv;
	put_be64(bytes, conversation);
	memcpy(bytes + 8, label, n);
	key = bytes_of(bytes, 8 + n);
	crdt_init(&delta);
	if (!on)
		crdt_remove(&delta, CRDT_LABEL, key, runtime_account_state(q));
	else if (!crdt_has(runtime_account_state(q), CRDT_LABEL, key))
		crdt_add(&delta, CRDT_LABEL, key);
	return leave_settings(q, &delta, error);
}

/* A removed star keeps its entry, and the other settings must still fit in the account state. */
static bool has_room_for_star(const struct crdt *state, struct bytes key)
{
	size_t last = crdt_first(state, CRDT_STAR) + QUIPU_STARS_MAX - 1;

	return last >= state->n || state->entries[last]->table != CRDT_STAR ||
	       crdt_find(state, CRDT_STAR, key);
}

int quipu_star_message(struct quipu *q, uint64_t message, bool on, struct quipu_error *error)
{
	uint8_t key[STAR_KEY_LEN];
	struct msgrow row;
	struct crdt delta;
	int rv = expiry_enter(q, RUNTIME_ACCOUNT | RUNTIME_ACTIVE | RUNTIME_DEVICE, error);

	if (rv)
		return rv;
	if (!msgrow_get(q, message, &row) || !msgrow_is_chat(&row) ||
	    !message_kind(row.kind).composed || row.deleted_by)
		rv = runtime_fail(error, QUIPU_ERR_NOT_FOUND, "not-found",
				  "cannot star message %" PRIu64 ": no such message", message);
	else if (!has_room_for_star(runtime_account_state(q), marks_star_key(key, &row)))
		rv = runtime_fail(error, QUIPU_ERR_DENIED, "stars-full",
				  "cannot star the message: the limit is %d messages per account",
				  QUIPU_STARS_MAX);
	if (rv)
		return runtime_leave(q, rv, error);
	crdt_init(&delta);
	crdt_write(&delta, CRDT_STAR, bytes_of(key, sizeof key), bytes_of("\1", on));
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
		struct bytes text;

		if (entry->table != CRDT_LABEL)
			break;
		if (entry->removed || entry->key.len <= 8 || get_be64(entry->key.data) != c->id)
			continue;
		text = bytes_of(entry->key.data + 8, entry->key.len - 8);
		/* A label that two devices added has two adjacent entries. */
		if (!utf8_valid(text.data, text.len) ||
		    (label && strlen(label) == text.len && memcmp(label, text.data, text.len) == 0))
			continue;
		label = result_copy(result, text.data, text.len);
		buf_put(&all, &label, sizeof label);
		c->n_labels++;
	}
	if (all.len)
		c->labels = memcpy(result_alloc(result, all.len), all.data, all.len);
	buf_release(&all);
}

static void fill_settings(struct quipu *q, void *result, struct quipu_conversation *c)
{
	const struct crdt *state = runtime_account_state(q);
	struct bytes mute = read_setting(state, CRDT_MUTE, c->id);

	c->pinned = read_setting(state, CRDT_PIN, c->id).len;
	c->archived = read_setting(state, CRDT_ARCHIVE, c->id).len;
	c->marked_unread = read_setting(state, CRDT_UNREAD, c->id).len;
	if (mute.len == 8 && get_be64(mute.data) > clock_wall_ms(q->clock))
		c->muted_until_ms = get_be64(mute.data);
	fill_labels(result, state, c);
}

static const struct quipu_message *last_message(struct quipu *q, void *result, uint64_t id)
{
	struct quipu_message *m = NULL;
	struct timeline_cursor at;
	struct scan scan;
	struct msgrow row;

	scan_open(&scan, q, id, 1u << LANE_VISIBLE, NULL, false);
	while (!m && scan_next(&scan, &at) && msgrow_get(q, at.id, &row)) {
		if (row.flags & ROW_CANCELLED && row.flags & ROW_REJECTED)
			continue;
		m = result_alloc(result, sizeof *m);
		message_fill(q, result, &row, m);
	}
	scan_close(&scan);
	return m;
}

static bool is_current_reaction_to_me(struct quipu *q, const struct msgrow *row)
{
	struct msgrow target;

	return row->effect == EFFECT_REACTION && row->author != q->account &&
	       msgrow_find_key(q, row->conversation, row->target, &target) &&
	       target.author == q->account && msgrow_is_chat(&target) &&
	       controls_latest(q, &target, EFFECT_REACTION, row->author) == row->id;
}

static const struct quipu_message *last_reaction(struct quipu *q, void *result,
						 const struct quipu_message *last)
{
	struct quipu_message *m = NULL;
	struct timeline_cursor at;
	struct scan scan;
	struct msgrow row;

	scan_open(&scan, q, last->conversation, 1u << LANE_CONTROL, NULL, false);
	for (unsigned n = 0;
	     n < REACTION_SCAN_MAX && !m && scan_next(&scan, &at) && at.position > last->position;
	     n++) {
		if (!msgrow_get(q, at.id, &row) || !is_current_reaction_to_me(q, &row))
			continue;
		m = result_alloc(result, sizeof *m);
		message_fill(q, result, &row, m);
		if (!m->text_size)
			m = NULL;
	}
	scan_close(&scan);
	return m;
}

static bool has_unread_mention(struct quipu *q, uint64_t conversation)
{
	return db_scalar(q->db,
			 "SELECT 1 FROM messages INDEXED BY messages_mentions"
			 " WHERE conversation = ? AND flags & 2129920 = 2129920 AND" COUNTED,
			 "i", conversation);
}

static unsigned count_join_requests(struct quipu *q, uint64_t group)
{
	const struct groupstate *state = runtime_group_state(q, group);
	unsigned n = 0;

	if (!state || groupstate_role(state, q->account) != GROUP_ROLE_ADMIN)
		return 0;
	for (uint32_t i = 0; i < state->n; i++)
		n += state->waiting[i] != 0;
	return n;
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
	c->first_unread = s.n_unread ? first_unread(q, id) : 0;
	request = message_is_request(q, &s, s.requested);
	c->request = request && !is_group_id(id);
	c->invitation = is_group_id(id) && invitations_is_open(q, &s);
	c->lapsed = request && is_group_id(id) && !c->invitation;
	c->blocked = !is_group_id(id) && contacts_is_blocked(q, id);
	c->timer_s = conversation_timer_s(q, id);
	c->last = last_message(q, result, id);
	c->reaction = c->last ? last_reaction(q, result, c->last) : NULL;
	c->mentioned = s.n_unread && has_unread_mention(q, id);
	c->n_join_requests = is_group_id(id) ? count_join_requests(q, id) : 0;
	fill_settings(q, result, c);
	c->hidden = !c->last && !c->pinned &&
		    (erase_is_deleted(q, &s) || (!is_group_id(id) && !summary_newest(&s)));
}

int quipu_get_conversation(struct quipu *q, uint64_t id, struct quipu_conversation **conversation,
			   struct quipu_error *error)
{
	struct quipu_conversation *c;
	int rv;

	*conversation = NULL;
	if (!id)
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot read the conversation: its ID is 0");
	rv = expiry_enter(q, RUNTIME_ACCOUNT, error);
	if (rv)
		return rv;
	c = result_new(sizeof *c);
	fill_conversation(q, c, id, c);
	rv = runtime_leave(q, QUIPU_OK, error);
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
	const struct group_table *groups;
	sqlite3_stmt *s;
	size_t i;
	int rv = quipu_get_contacts(q, &contacts, error);

	if (rv)
		return rv;
	for (i = 0; i < contacts->n; i++)
		if (contacts->items[i].saved)
			map_put(ids, contacts->items[i].account, q);
	quipu_free(contacts);
	groups = group_table(q);
	for (i = 0; i < groups->n; i++)
		if (group_info_is_joined(q, groups->items[i]))
			map_put(ids, groups->items[i]->id, q);
	s = db_query(
		q->db,
		"SELECT id FROM conversations c WHERE id <> 0 AND EXISTS (SELECT 1 FROM messages"
		" INDEXED BY messages_conversation WHERE conversation = c.id AND lane = ?)",
		"i", LANE_VISIBLE);
	while (db_step(q->db, s))
		map_put(ids, db_u64(s, 0), q);
	return QUIPU_OK;
}

static uint64_t activity_ms(const struct quipu_conversation *c)
{
	return c->reaction ? c->reaction->time_ms : c->last ? c->last->time_ms : 0;
}

static int compare_conversations(const void *a, const void *b)
{
	const struct quipu_conversation *x = a, *y = b;
	uint64_t tx = activity_ms(x), ty = activity_ms(y);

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
	int rv = expiry_enter(q, RUNTIME_ACCOUNT, error);

	*list = NULL;
	if (rv)
		return rv;
	map_init(&ids);
	*list = result_new(sizeof **list);
	rv = collect_ids(q, &ids, error);
	if (!rv && ids.len)
		fill_list(q, &ids, *list);
	map_release(&ids);
	rv = runtime_leave(q, rv, error);
	if (rv) {
		quipu_free(*list);
		*list = NULL;
	}
	return rv;
}

/* ---- The module -------------------------------------------------------------------------- */

static void on_open(struct quipu *q)
{
	q->conversations = runtime_alloc(q, sizeof *q->conversations);
}

static void report_settings(struct quipu *q)
{
	static const enum crdt_table tables[] = { CRDT_MUTE,	   CRDT_PIN,	  CRDT_ARCHIVE,
						  CRDT_LABEL,	   CRDT_TIMER,	  CRDT_NAME,
						  CRDT_INVITATION, CRDT_DECLINED, CRDT_DELETED,
						  CRDT_UNREAD };
	struct conversations *c = q->conversations;
	uint64_t checksum = 0;

	if (!q->sessions)
		return;
	for (size_t i = 0; i < sizeof tables / sizeof tables[0]; i++)
		checksum = checksum * 31 + runtime_account_state(q)->checksums[tables[i]];
	if (c->has_checksum && checksum != c->checksum)
		runtime_emit_change(q, QUIPU_EVENT_CONVERSATION, 0);
	if (c->has_checksum && runtime_account_state(q)->checksums[CRDT_STAR] != c->stars)
		runtime_emit_change(q, QUIPU_EVENT_TIMELINE, 0);
	c->stars = runtime_account_state(q)->checksums[CRDT_STAR];
	c->has_checksum = true;
	c->checksum = checksum;
}

static void on_started(struct quipu *q)
{
	q->conversations->last_checked = 0;
	report_settings(q);
	adopt_markers(q, clock_wall_ms(q->clock));
}

static void on_sessions(struct quipu *q, const struct sessions_event *ev)
{
	if (ev->type == SESSIONS_EV_READ_MARKERS)
		adopt_markers(q, ev->time_ms);
}

static void on_poll(struct quipu *q)
{
	uint64_t deletions = runtime_account_state(q)->checksums[CRDT_DELETED];
	struct conversations *c = q->conversations;

	if (deletions != c->deletions)
		c->last_checked = 0;
	c->deletions = deletions;
	erase_apply_deletions(q, &c->last_checked);
	share_markers(q);
}

static uint64_t deadline_us(struct quipu *q)
{
	if (!runtime_is_polling(q) || !has_unshared_markers(q))
		return UINT64_MAX;
	return q->conversations->share_us;
}

const struct runtime_module conversations_module = {
	.open = on_open,
	.started = on_started,
	.on_sessions = on_sessions,
	.poll = on_poll,
	.committed = report_settings,
	.deadline_us = deadline_us,
	.busy = has_unshared_markers,
};
