/* Classifies and orders the records of an account. */
#include "tools/quipu-audit/person/events.h"
#include "base/alloc.h"
#include "base/proto/message_class.h"
#include "services/chat/group.h"
#include "tools/quipu-audit/sentence.h"

#include <stdlib.h>
#include <string.h>

#define DEVICES_CHANGED "devices-changed" /* The headers of that event. */
#define COMPARE(a, b) (((a) > (b)) - ((a) < (b)))

uint64_t event_group(const struct record *r)
{
	if (is_group_id(r->key))
		return r->key;
	return r->flags & RECORD_HAS_SOURCE ? chat_headers_group(r->headers, r->headers_len) : 0;
}

bool event_get_membership(struct groupchange *c, const struct record *r, uint64_t account)
{
	if (r->kind != RECORD_DIRECTORY || r->flags & RECORD_REDACTED || !event_group(r) ||
	    groupchange_decode(c, r->payload, r->payload_len, NULL))
		return false;
	for (uint32_t i = 0; i < c->n; i++)
		if (c->targets[i] == account)
			return true;
	return c->actor == account &&
	       (c->action == GROUPCHANGE_CREATE || c->action == GROUPCHANGE_JOIN ||
		(groupchange_is_departure(c) && c->action != GROUPCHANGE_REMOVE));
}

enum event_type event_type_of(const struct record *r, uint64_t account)
{
	struct groupchange change;

	if (r->kind == RECORD_TRIM)
		return EVENT_TYPE_TRIM;
	if (record_is_permanent(r->kind))
		return EVENT_TYPE_OPERATOR;
	if (r->kind == RECORD_MESSAGE && r->cls == CLASS_MESSAGE)
		return r->sender == account ? EVENT_TYPE_SENT : EVENT_TYPE_RECEIVED;
	if (r->kind == RECORD_DIRECTORY && r->headers_len == strlen(DEVICES_CHANGED) &&
	    !memcmp(r->headers, DEVICES_CHANGED, r->headers_len))
		return EVENT_TYPE_DEVICES;
	return event_get_membership(&change, r, account) ? EVENT_TYPE_MEMBERSHIP :
							   EVENT_TYPE_CONTROL;
}

bool event_action_concerns(const struct record *r, uint64_t account, json_t *ids)
{
	json_t *action = action_parse(r);
	const char *id = json_string_value(json_object_get(action, "id"));
	bool concerns = action_has_target(action, account);

	if (concerns && id)
		json_object_set_new(ids, id, json_true());
	concerns |= id && json_object_get(ids, id);
	json_decref(action);
	return concerns;
}

struct position event_origin(const struct account_record *a)
{
	if (a->r.flags & RECORD_HAS_SOURCE)
		return (struct position){ a->r.source_shard, a->r.source_offset };
	if (a->r.flags & RECORD_MOVED)
		return (struct position){ a->r.first_shard, a->r.first_offset };
	return (struct position){ a->shard, a->r.offset };
}

/* A restore reuses offsets, so the message ID is compared too. */
static int compare_origins(const struct account_record *a, const struct account_record *b)
{
	struct position x = event_origin(a), y = event_origin(b);

	return COMPARE(x.shard, y.shard)	   ?:
		       COMPARE(x.offset, y.offset) ?:
						     memcmp(a->r.mid, b->r.mid, sizeof a->r.mid);
}

bool event_same(const struct account_record *a, const struct account_record *b)
{
	return !compare_origins(a, b);
}

/* A lower rank is more informative. Only the payloads of server events are readable. */
static unsigned rank_of(const struct record *r)
{
	bool unreadable = r->kind == RECORD_DIRECTORY && !r->payload_len;

	return unreadable * 4u + !!(r->flags & RECORD_HAS_SOURCE) * 2u +
	       !!(r->flags & RECORD_MOVED);
}

/* All records are in one array, so their addresses make the order total. */
static int compare_ranks(const struct account_record *a, const struct account_record *b)
{
	return COMPARE(rank_of(&a->r), rank_of(&b->r)) ?: COMPARE(a, b);
}

static int compare_events(const void *x, const void *y)
{
	const struct account_record *const *a = x, *const *b = y;

	return compare_origins(*a, *b) ?: compare_ranks(*a, *b);
}

static int compare_inbox_numbers(const void *x, const void *y)
{
	const struct account_record *const *a = x, *const *b = y;

	return COMPARE((*a)->r.n, (*b)->r.n) ?: compare_ranks(*a, *b);
}

struct record_list events_sort(const struct account_record *records, size_t n)
{
	struct record_list list = { xcalloc(n + 1, sizeof *list.at), n };

	for (size_t i = 0; i < n; i++)
		list.at[i] = &records[i];
	qsort(list.at, n, sizeof *list.at, compare_events);
	return list;
}

struct record_list events_inbox(const struct account_record *records, size_t n,
				const struct account_question *q)
{
	const struct account_record **at = xcalloc(n + 1, sizeof *at);
	size_t count = 0, first = 0, end = 0;

	for (size_t i = 0; i < n; i++)
		if (records[i].r.key == q->account && records[i].r.n)
			at[count++] = &records[i];
	qsort(at, count, sizeof *at, compare_inbox_numbers);
	for (size_t i = 0; i < count; i++)
		if (!end || at[i]->r.n != at[end - 1]->r.n)
			at[end++] = at[i];
	while (first + 1 < end && event_time_ms(&at[first]->r) < q->since_ms &&
	       event_time_ms(&at[first + 1]->r) < q->since_ms)
		first++;
	while (q->until_ms && first + 1 < end && event_time_ms(&at[end - 1]->r) >= q->until_ms &&
	       event_time_ms(&at[end - 2]->r) >= q->until_ms)
		end--;
	memmove(at, at + first, (end - first) * sizeof *at);
	return (struct record_list){ at, end - first };
}
