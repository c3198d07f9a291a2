/* What the records of an account mean. The same event can be in the log several times: as an
 * original, as a copy in the account's inbox, and as copies of both that a slot move has made. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_PERSON_EVENTS_H
#define QUIPU_TOOLS_QUIPU_AUDIT_PERSON_EVENTS_H

#include "base/proto/group_change.h"
#include "tools/quipu-audit/person/account_bundle.h"

#include <jansson.h>

enum event_type {
	EVENT_TYPE_SENT,
	EVENT_TYPE_RECEIVED,
	EVENT_TYPE_DEVICES,    /* A new device list. */
	EVENT_TYPE_MEMBERSHIP, /* A change of the account's own membership in a group. */
	EVENT_TYPE_OPERATOR,   /* A permanent record. */
	EVENT_TYPE_CONTROL,    /* Anything else, which only --all lists. */
	EVENT_TYPE_TRIM,
};

enum event_type event_type_of(const struct record *r, uint64_t account);
/* Decodes the change in a record of EVENT_TYPE_MEMBERSHIP. Returns false for any other record. */
bool event_get_membership(struct groupchange *out, const struct record *r, uint64_t account);
/* Returns the group of a record or of its original, or 0. */
uint64_t event_group(const struct record *r);

/* Returns true if a RECORD_OPERATOR has the account as its target, or is the failure of such an
 * action. Call it in offset order with the same object `ids`, which collects their IDs. */
bool event_action_concerns(const struct record *r, uint64_t account, json_t *ids);

/* Returns the Unix time at which a record was first appended, before any slot move. */
static inline uint64_t event_time_ms(const struct record *r)
{
	return r->flags & RECORD_MOVED ? r->first_time_ms : r->time_ms;
}

struct position {
	uint32_t shard;
	uint64_t offset;
};

/* Returns the position of the event's original. */
struct position event_origin(const struct account_record *a);
bool event_same(const struct account_record *a, const struct account_record *b);

/* A list of pointers, whose `at` the caller frees. */
struct record_list {
	const struct account_record **at;
	size_t n;
};

/* Lists all records by event. Within an event, the most informative record is the first, and an
 * original precedes its copies. */
struct record_list events_sort(const struct account_record *records, size_t n);

/* Lists the part of the account's inbox that spans the period, by inbox number and without repeated
 * numbers. It starts with the last record before the period, and ends with the first one after it,
 * if those exist. */
struct record_list events_inbox(const struct account_record *records, size_t n,
				const struct account_question *q);

#endif
