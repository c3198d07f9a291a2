/* Reads the stars and pins of messages. See marks.h. */
#include "base/map.h"
#include "client/content/crdt.h"
#include "client/timeline/model/current.h"
#include "client/timeline/model/marks.h"

#include <stdlib.h>

/* The pins and unpins that count in a conversation. Older ones are ignored. */
#define PIN_CHANGES_MAX 1000

static_assert(EFFECT_PIN == 5, "the index messages_pins has this number");

struct bytes marks_star_key(uint8_t key[STAR_KEY_LEN], const struct msgrow *row)
{
	put_be64(key, row->author);
	memcpy(key + 8, row->mid, sizeof row->mid);
	return bytes_of(key, STAR_KEY_LEN);
}

bool marks_is_starred(struct quipu *q, const struct msgrow *row)
{
	uint8_t key[STAR_KEY_LEN];
	const struct crdt_entry *entry = crdt_find(runtime_account_state(q), CRDT_STAR,
						   marks_star_key(key, row));

	return entry && entry->value.len;
}

/* `group` is NULL in a one-to-one conversation. The rule uses the group's present state, which all
 * devices agree on, and not its state at the pin's place in the server's order. */
static bool may_pin(const struct groupstate *group, uint64_t account)
{
	return !group || !(group->rules & (GROUPRULES_INFO | GROUPRULES_SEND)) ||
	       groupstate_role(group, account) >= GROUP_ROLE_ADMIN;
}

static const struct groupstate *group_of(struct quipu *q, uint64_t conversation)
{
	return is_group_id(conversation) ? runtime_group_state(q, conversation) : NULL;
}

bool marks_may_pin(struct quipu *q, uint64_t conversation)
{
	return may_pin(group_of(q, conversation), q->account);
}

struct pins {
	size_t n;
	struct {
		uint64_t id, pinned_by;
	} items[QUIPU_PINS_MAX];
};

/* The latest change of each message decides. */
static void read_pins(struct quipu *q, uint64_t conversation, struct pins *pins)
{
	const struct groupstate *group = group_of(q, conversation);
	sqlite3_stmt *s =
		db_query(q->db,
			 "SELECT author, target, kind FROM messages INDEXED BY messages_pins"
			 " WHERE conversation = ? AND effect = 5"
			 " ORDER BY position DESC, author DESC",
			 "i", conversation);
	unsigned changes = 0;
	struct msgrow target;
	struct map decided;

	map_init(&decided);
	for (pins->n = 0;
	     pins->n < QUIPU_PINS_MAX && changes < PIN_CHANGES_MAX && db_step(q->db, s);) {
		if (!may_pin(group, db_u64(s, 0)))
			continue;
		changes++;
		if (map_put(&decided, db_u64(s, 1), pins) || db_u64(s, 2) != QUIPU_MESSAGE_PIN ||
		    !msgrow_find_key(q, conversation, db_u64(s, 1), &target) ||
		    !msgrow_is_chat(&target) || !message_kind(target.kind).composed)
			continue;
		pins->items[pins->n].id = target.id;
		pins->items[pins->n++].pinned_by = db_u64(s, 0);
	}
	db_done(s);
	map_release(&decided);
}

uint64_t marks_pinned_by(struct quipu *q, const struct msgrow *row)
{
	uint64_t account = 0;
	struct pins pins;

	if (!(row->flags & ROW_TARGETED))
		return 0;
	/* Pins that do not count must not cause a scan for each message of a page. */
	while ((account = controls_next_account(q, row, EFFECT_PIN, account)) &&
	       !may_pin(group_of(q, row->conversation), account))
		;
	if (!account)
		return 0;
	read_pins(q, row->conversation, &pins);
	for (size_t i = 0; i < pins.n; i++)
		if (pins.items[i].id == row->id)
			return pins.items[i].pinned_by;
	return 0;
}

static void add_place(struct buf *places, const struct msgrow *row)
{
	const struct timeline_cursor place = msgrow_cursor(row);

	buf_put(places, &place, sizeof place);
}

static void find_starred(struct quipu *q, struct buf *places)
{
	const struct crdt *state = runtime_account_state(q);
	struct msgrow row;

	for (size_t i = crdt_first(state, CRDT_STAR);
	     i < state->n && state->entries[i]->table == CRDT_STAR; i++) {
		const uint8_t *key = state->entries[i]->key.data;

		if (state->entries[i]->value.len && msgrow_find(q, get_be64(key), key + 8, &row) &&
		    msgrow_is_chat(&row))
			add_place(places, &row);
	}
}

static void find_pinned(struct quipu *q, uint64_t conversation, bool starred, struct buf *places)
{
	struct msgrow row;
	struct pins pins;

	read_pins(q, conversation, &pins);
	for (size_t i = 0; i < pins.n; i++)
		if (msgrow_get(q, pins.items[i].id, &row) &&
		    (!starred || marks_is_starred(q, &row)))
			add_place(places, &row);
}

static int compare_places(const void *a, const void *b)
{
	return cursor_is_before(b, a) - cursor_is_before(a, b);
}

void marks_list(struct quipu *q, uint64_t conversation, unsigned flags, struct buf *ids)
{
	struct buf found = BUF_INIT;
	struct timeline_cursor *places;
	size_t n;

	if (flags & QUIPU_QUERY_PINNED)
		find_pinned(q, conversation, flags & QUIPU_QUERY_STARRED, &found);
	else
		find_starred(q, &found);
	places = (struct timeline_cursor *)found.data;
	n = found.len / sizeof *places;
	if (n)
		qsort(places, n, sizeof *places, compare_places);
	for (size_t i = 0; i < n; i++)
		buf_u64(ids, places[i].id);
	buf_release(&found);
}
