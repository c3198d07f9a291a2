/* Lists each event of an account once, and sums the events up by device and by group. */
#include "base/clock.h"
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "base/proto/message_class.h"
#include "base/timestamp.h"
#include "tools/quipu-audit/person/answer.h"
#include "tools/quipu-audit/person/events.h"
#include "tools/quipu-audit/sentence.h"

#include <inttypes.h>
#include <stdlib.h>

#define ID "%016" PRIx64

struct timeline {
	const struct account_question *question;
	json_t *devices, *groups; /* The rows of the tables, by ID. */
};

json_t *answer_time(uint64_t unix_ms)
{
	char text[TIMESTAMP_SIZE];

	return json_string(timestamp_format(text, min_u64(unix_ms, CLOCK_UNIX_MAX_MS)));
}

json_t *answer_id(uint64_t id)
{
	return json_sprintf(ID, id);
}

/* ---- Devices and groups ------------------------------------------------------------------ */

/* Returns the row of `id` in `rows`. Consumes `initial`, which is the row if it is new. */
static json_t *find_row(json_t *rows, uint64_t id, json_t *initial)
{
	char key[17];

	snprintf(key, sizeof key, ID, id);
	if (!json_object_get(rows, key))
		json_object_set(rows, key, initial);
	json_decref(initial);
	return json_object_get(rows, key);
}

static json_t *device_row(struct timeline *t, uint32_t device)
{
	return find_row(t->devices, device,
			json_pack("{s:I,s:i}", "device", (json_int_t)device, "sent", 0));
}

static json_t *group_row(struct timeline *t, uint64_t group)
{
	return find_row(
		t->groups, group,
		json_pack("{s:o,s:i,s:i}", "group", answer_id(group), "sent", 0, "received", 0));
}

static void increment(json_t *o, const char *key)
{
	json_t *n = json_object_get(o, key);

	json_integer_set(n, json_integer_value(n) + 1);
}

static bool lists_device(const struct devlist *list, json_int_t device)
{
	for (uint32_t i = 0; i < list->n; i++)
		if (list->devices[i].device == device)
			return true;
	return false;
}

static void put_devices(struct buf *out, struct timeline *t, const struct record *r)
{
	struct devlist list;
	const char *key;
	json_t *row;

	if (r->flags & RECORD_REDACTED || devlist_decode(&list, r->payload, r->payload_len, NULL)) {
		buf_puts(out, "Published a list of its devices, which is no longer available.");
		return;
	}
	buf_puts(out, "Published the list of its devices:");
	for (uint32_t i = 0; i < list.n; i++) {
		buf_printf(out, "%s %u%s", i ? "," : "", list.devices[i].device,
			   list.devices[i].flags & DEVLIST_PRIMARY ? " (primary)" : "");
		row = device_row(t, list.devices[i].device);
		if (!json_object_get(row, "listed"))
			json_object_set_new(row, "listed", answer_time(event_time_ms(r)));
	}
	buf_u8(out, '.');
	json_object_foreach(t->devices, key, row)
		if (json_object_get(row, "listed") && !json_object_get(row, "removed") &&
		    !lists_device(&list, json_integer_value(json_object_get(row, "device"))))
			json_object_set_new(row, "removed", answer_time(event_time_ms(r)));
}

/* How a change affects the account. The group's ID follows `text`. */
struct membership_step {
	const char *text;
	enum { STAYS, JOINS, LEAVES } effect;
};

static struct membership_step step_of(const struct groupchange *c, uint64_t account)
{
	bool request = groupchange_concerns_request(c);

	switch (c->action) {
	case GROUPCHANGE_CREATE:
	case GROUPCHANGE_ADD:
		return (struct membership_step){ c->actor == account ? "Created" : "Was added to",
						 JOINS };
	case GROUPCHANGE_JOIN:
		return (struct membership_step){ request ? "Asked to join" : "Joined",
						 request ? STAYS : JOINS };
	case GROUPCHANGE_APPROVE:
		return (struct membership_step){ request ? "Was admitted to" : "Was approved in",
						 request ? JOINS : STAYS };
	case GROUPCHANGE_REMOVE:
		return (struct membership_step){ request ? "Was refused by" : "Was removed from",
						 request ? STAYS : LEAVES };
	case GROUPCHANGE_LEAVE:
		return (struct membership_step){ request ? "Withdrew its request to join" : "Left",
						 request ? STAYS : LEAVES };
	case GROUPCHANGE_EVICTED:
		return (struct membership_step){ "Was removed by the server from", LEAVES };
	case GROUPCHANGE_REREGISTERED:
		return (struct membership_step){
			"Was registered again, and needs a new approval in", STAYS
		};
	default:
		return (struct membership_step){ c->role == GROUP_ROLE_ADMIN ?
							 "Became an admin of" :
							 "Became an ordinary member of",
						 STAYS };
	}
}

static void put_membership(struct buf *out, struct timeline *t, const struct record *r)
{
	struct membership_step step;
	struct groupchange c;
	json_t *row;

	event_get_membership(&c, r, t->question->account);
	step = step_of(&c, t->question->account);
	buf_printf(out, "%s group " ID ".", step.text, c.group);
	if (c.actor != t->question->account)
		buf_printf(out, " Account " ID " made the change.", c.actor);
	row = group_row(t, c.group);
	if (step.effect == JOINS)
		json_object_del(row, "left");
	if (step.effect != STAYS)
		json_object_set_new(row, step.effect == JOINS ? "joined" : "left",
				    answer_time(event_time_ms(r)));
}

/* ---- Messages ---------------------------------------------------------------------------- */

static const char *class_text(const struct record *r)
{
	static const char *const texts[] = {
		[CLASS_VOID] = "an empty record (a skipped sequence number)",
		[CLASS_MESSAGE] = "a message",
		[CLASS_RECEIPT] = "a receipt",
		[CLASS_CONTROL] = "an edit, reaction, deletion or retry request",
		[CLASS_GROUP_KEY] = "a group key",
		[CLASS_CALL] = "a call signal",
		[CLASS_STATE] = "account state",
		[CLASS_EVENT] = "a group change",
	};

	return r->cls < sizeof texts / sizeof *texts ? texts[r->cls] : "a record of a new class";
}

static void put_message(struct buf *out, const struct record *r, uint64_t account)
{
	uint64_t group = event_group(r);

	if (r->kind == RECORD_DIRECTORY && !group) {
		buf_puts(out, "The server logged a notice about the account's devices or keys.");
	} else if (r->sender != account) {
		buf_printf(out, "Received %s from " ID, class_text(r), r->sender);
		if (group)
			buf_printf(out, " in group " ID, group);
		buf_u8(out, '.');
	} else if (!group && r->flags & RECORD_HAS_SOURCE) {
		buf_printf(out, "Sent %s from device %u. Only its own copy remains.", class_text(r),
			   r->device);
	} else {
		buf_printf(out, "Sent %s to %s" ID " from device %u.%s", class_text(r),
			   group ? "group " : "", group ?: r->key, r->device,
			   r->n || r->cls == CLASS_VOID ? "" : " The server did not deliver it.");
	}
}

static void add_parties(json_t *event, const struct record *r, uint64_t account)
{
	char mid[2 * sizeof r->mid + 1];
	uint64_t group = event_group(r);

	json_object_update_new(event, json_pack("{s:o,s:I,s:i,s:s}", "from", answer_id(r->sender),
						"device", (json_int_t)r->device, "class", r->cls,
						"mid", hex_encode(mid, r->mid, sizeof r->mid)));
	/* The sender's own copy of a direct message does not name the recipient. */
	if (group || r->sender != account || !(r->flags & RECORD_HAS_SOURCE))
		json_object_set_new(event, "to", answer_id(group ?: r->key));
}

/* ---- The timeline ------------------------------------------------------------------------ */

static const char *const type_names[] = {
	[EVENT_TYPE_SENT] = "sent",	    [EVENT_TYPE_RECEIVED] = "received",
	[EVENT_TYPE_DEVICES] = "devices",   [EVENT_TYPE_MEMBERSHIP] = "membership",
	[EVENT_TYPE_OPERATOR] = "operator", [EVENT_TYPE_CONTROL] = "control",
};

static json_t *describe_event(struct timeline *t, const struct account_record *a,
			      enum event_type type)
{
	const struct record *r = &a->r;
	json_t *event = json_pack("{s:o,s:s,s:I,s:I}", "time", answer_time(event_time_ms(r)),
				  "type", type_names[type], "shard", (json_int_t)a->shard, "offset",
				  (json_int_t)r->offset);
	struct buf text = BUF_INIT;

	if (type == EVENT_TYPE_OPERATOR) {
		sentence_put(&text, r);
	} else if (type == EVENT_TYPE_DEVICES) {
		put_devices(&text, t, r);
	} else if (type == EVENT_TYPE_MEMBERSHIP) {
		put_membership(&text, t, r);
	} else {
		put_message(&text, r, t->question->account);
		add_parties(event, r, t->question->account);
	}
	json_object_set_new(event, "text", sentence_take_json(&text));
	return event;
}

static void count_message(json_t *report, struct timeline *t, const struct record *r,
			  enum event_type type)
{
	increment(report, type_names[type]);
	if (type == EVENT_TYPE_SENT)
		increment(device_row(t, r->device), "sent");
	if (event_group(r))
		increment(group_row(t, event_group(r)), type_names[type]);
}

static void add_event(json_t *report, struct timeline *t, const struct account_record *a)
{
	const struct account_question *q = t->question;
	enum event_type type = event_type_of(&a->r, q->account);
	bool is_message = type == EVENT_TYPE_SENT || type == EVENT_TYPE_RECEIVED;
	bool is_state = type == EVENT_TYPE_DEVICES || type == EVENT_TYPE_MEMBERSHIP;
	uint64_t time_ms = event_time_ms(&a->r);
	bool in_period = question_covers(q, time_ms);

	if (type == EVENT_TYPE_TRIM || (type == EVENT_TYPE_CONTROL && !q->all))
		return;
	if (!in_period && type != EVENT_TYPE_OPERATOR && !(is_state && time_ms < q->since_ms))
		return;
	if (is_message)
		count_message(report, t, &a->r, type);
	json_array_append_new(json_object_get(report, in_period ? "timeline" : "outside_period"),
			      describe_event(t, a, type));
}

static uint64_t first_lamport(const struct record *r)
{
	return r->flags & RECORD_MOVED ? r->first_lamport : r->lamport;
}

static int compare_times(const void *x, const void *y)
{
	const struct account_record *a = *(const struct account_record *const *)x;
	const struct account_record *b = *(const struct account_record *const *)y;

	if (event_time_ms(&a->r) != event_time_ms(&b->r))
		return event_time_ms(&a->r) < event_time_ms(&b->r) ? -1 : 1;
	if (first_lamport(&a->r) != first_lamport(&b->r))
		return first_lamport(&a->r) < first_lamport(&b->r) ? -1 : 1;
	return (a > b) - (a < b);
}

/* Returns the values of an object as an array, and releases the object. */
static json_t *take_rows(json_t *rows)
{
	json_t *list = json_array(), *row;
	const char *key;

	json_object_foreach(rows, key, row)
		json_array_append(list, row);
	json_decref(rows);
	return list;
}

void answer_add_events(json_t *report, const struct account_bundle *b)
{
	struct timeline t = { &b->question, json_object(), json_object() };
	struct record_list events = events_sort(b->records, b->n_records);
	size_t n = 0;

	for (size_t i = 0; i < events.n; i++)
		if (!n || !event_same(events.at[n - 1], events.at[i]))
			events.at[n++] = events.at[i];
	qsort(events.at, n, sizeof *events.at, compare_times);
	json_object_update_new(report, json_pack("{s:i,s:i,s:[],s:[]}", "sent", 0, "received", 0,
						 "timeline", "outside_period"));
	for (size_t i = 0; i < n; i++)
		add_event(report, &t, events.at[i]);
	json_object_set_new(report, "devices", take_rows(t.devices));
	json_object_set_new(report, "groups", take_rows(t.groups));
	free(events.at);
}
