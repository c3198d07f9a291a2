/* JSON output of messages. */
#include "base/codec/base64.h"
#include "base/codec/hex.h"
#include "client/quipu_calls.h"
#include "tools/quipu/app/view.h"

#include <inttypes.h>

/* Values of the field "class" (docs/reference/protocol.md). */
enum { JSON_CLASS_MESSAGE = 1, JSON_CLASS_CONTROL = 3 };

json_t *view_string(const char *text)
{
	json_t *string = json_string(text);

	return string ? string : json_string(view_safe(text));
}

json_t *view_id(uint64_t id)
{
	return json_sprintf("%016" PRIx64, id);
}

json_t *view_hex(const uint8_t *bytes, size_t n)
{
	char text[65];

	return json_string(hex_encode(text, bytes, n));
}

static uint64_t event_cursor;

void view_set_cursor(uint64_t cursor)
{
	event_cursor = cursor;
}

void view_print_event(const char *event, json_t *fields)
{
	json_t *o = json_pack("{s:s}", "event", event);

	json_object_update_new(o, fields);
	if (event_cursor)
		json_object_set_new(o, "cursor", json_integer((json_int_t)event_cursor));
	json_dumpf(o, stdout, JSON_COMPACT);
	putchar('\n');
	fflush(stdout);
	json_decref(o);
}

static void set_number(json_t *o, const char *name, uint64_t n)
{
	json_object_set_new(o, name, json_integer((json_int_t)n));
}

/* Flags are present only if they are true. */
static void set_flag(json_t *o, const char *name, bool on)
{
	if (on)
		json_object_set_new(o, name, json_true());
}

static void set_base64(json_t *o, const char *name, const void *bytes, size_t n)
{
	struct buf b = BUF_INIT;

	base64url_put(&b, bytes, n);
	json_object_set_new(o, name, json_stringn((const char *)b.data, b.len));
	buf_release(&b);
}

static json_t *id_array(const uint64_t *ids, size_t n)
{
	json_t *array = json_array();

	for (size_t i = 0; i < n; i++)
		json_array_append_new(array, view_id(ids[i]));
	return array;
}

static void print_change(struct app *a, const struct quipu_message *m)
{
	static const char *const action[] = {
		"",	 "create", "add",  "remove", "leave", "role",	      "title",	"timer",
		"rules", "link",   "join", "device", "gone",  "reregistered", "approve"
	};
	const struct quipu_group_change *c = m->change;
	struct buf b = BUF_INIT;
	const char *text = view_change(a, &b, m);

	view_event("change", "{s:o,s:s,s:s,s:o,s:o,s:I,s:I,s:s}", "group", view_id(m->conversation),
		   "group_name", quipu_name(a->q, m->conversation), "action",
		   c->action < sizeof action / sizeof action[0] ? action[c->action] : "", "by",
		   view_id(m->author), "targets", id_array(c->targets, c->n_targets), "gepoch",
		   (json_int_t)c->epoch, "time", (json_int_t)m->time_ms, "text", text);
	buf_release(&b);
}

static void set_attachments(json_t *o, const struct quipu_message *m)
{
	json_t *all = json_array();

	for (size_t i = 0; i < m->n_attachments; i++) {
		const struct quipu_attachment *f = &m->attachments[i];
		json_t *file = json_pack("{s:s,s:s,s:I,s:o,s:I}", "name", f->name, "type",
					 f->media_type, "size", (json_int_t)f->size, "object",
					 view_hex(f->object, sizeof f->object), "number",
					 (json_int_t)f->id);

		json_object_set_new(file, "state",
				    json_string(quipu_attachment_state_name(f->state)));
		if (f->width && f->height) {
			set_number(file, "width", f->width);
			set_number(file, "height", f->height);
		}
		if (f->duration_ms)
			set_number(file, "duration", f->duration_ms);
		if (*f->blurhash)
			json_object_set_new(file, "blurhash", json_string(f->blurhash));
		if (f->thumbnail.size)
			set_base64(file, "thumbnail", f->thumbnail.data, f->thumbnail.size);
		json_array_append_new(all, file);
	}
	json_object_set_new(o, "files", all);
}

static void set_reactions(json_t *o, const struct quipu_message *m, uint64_t self)
{
	json_t *all = json_array();

	for (size_t i = 0; i < m->n_reactions; i++) {
		const struct quipu_reaction *r = &m->reactions[i];

		json_object_set_new(o, r->account == self ? "own_reaction" : "reaction",
				    json_string(r->emoji));
		json_array_append_new(all, json_pack("{s:o,s:s}", "account", view_id(r->account),
						     "emoji", r->emoji));
	}
	json_object_set_new(o, "reactions", all);
}

static void set_delivery(json_t *o, const struct quipu_message *m)
{
	json_t *delivered, *read;

	json_object_set_new(o, "state",
			    json_string(m->delivery == QUIPU_DELIVERY_PENDING  ? "open" :
					m->delivery == QUIPU_DELIVERY_REJECTED ? "refused" :
										 "acked"));
	json_object_set_new(o, "delivered", json_boolean(m->delivery >= QUIPU_DELIVERY_DELIVERED));
	json_object_set_new(o, "read", json_boolean(m->delivery == QUIPU_DELIVERY_READ));
	if (*m->problem)
		json_object_set_new(o, "problem", json_string(m->problem));
	if (*m->waiting)
		json_object_set_new(o, "waiting", json_string(m->waiting));
	if (!quipu_is_group(m->conversation))
		return;
	delivered = json_array();
	read = json_array();
	for (size_t i = 0; i < m->n_receipts; i++) {
		json_array_append_new(delivered, view_id(m->receipts[i].account));
		if (m->receipts[i].read)
			json_array_append_new(read, view_id(m->receipts[i].account));
	}
	json_object_set_new(o, "delivered_to", delivered);
	json_object_set_new(o, "read_by", read);
}

static void set_content(json_t *o, const struct quipu_message *m)
{
	static const char *const control[] = { [QUIPU_MESSAGE_EDIT] = "edit",
					       [QUIPU_MESSAGE_REACTION] = "reaction",
					       [QUIPU_MESSAGE_DELETE] = "delete",
					       [QUIPU_MESSAGE_CALL_STATUS] = "call_status" };
	bool is_control = (size_t)m->kind < sizeof control / sizeof control[0] && control[m->kind];

	set_number(o, "class", is_control ? JSON_CLASS_CONTROL : JSON_CLASS_MESSAGE);
	if (is_control)
		json_object_set_new(o, "control", json_string(control[m->kind]));
	if (m->target.author)
		json_object_set_new(o, is_control ? "target" : "reply_to",
				    view_hex(m->target.mid, sizeof m->target.mid));
	set_flag(o, "unreadable", m->kind == QUIPU_MESSAGE_UNDECRYPTABLE);
	set_flag(o, "unsupported", m->kind == QUIPU_MESSAGE_UNSUPPORTED);
	set_flag(o, "corrupt", m->kind == QUIPU_MESSAGE_CORRUPT);
	set_flag(o, "request", m->request);
	set_flag(o, "invited", m->invitation);
	set_flag(o, "edited", m->edited);
	set_flag(o, "forwarded", m->forwarded);
	set_flag(o, "mentions_me", m->mentions_me);
	set_flag(o, "deleted", m->deleted_by);
	if (m->deleted_by)
		json_object_set_new(o, "deleted_by", view_id(m->deleted_by));
	if (m->call)
		json_object_set_new(o, "call",
				    json_pack("{s:b,s:s,s:I}", "video", m->call->video, "outcome",
					      quipu_call_outcome_name(m->call->outcome),
					      "duration_ms", (json_int_t)m->call->duration_ms));
	if (m->n_mentions)
		json_object_set_new(o, "mentions", id_array(m->mentions, m->n_mentions));
	if (m->expires_ms)
		set_number(o, "expires", m->expires_ms);
	if (m->n_attachments && !m->deleted_by)
		set_attachments(o, m);
	json_object_set_new(o, "text", json_stringn(m->text, m->text_size));
}

void view_message_json(struct app *a, const char *event, const struct quipu_message *m)
{
	bool outgoing = m->delivery != QUIPU_DELIVERY_INCOMING;
	uint64_t peer = outgoing ? m->conversation : m->author;
	json_t *o;

	if (m->kind == QUIPU_MESSAGE_GAP) {
		view_event("hole", "{s:I,s:I}", "from", (json_int_t)m->inbox_number, "to",
			   (json_int_t)m->gap_end);
		return;
	}
	if (m->kind == QUIPU_MESSAGE_IDENTITY_CHANGE) {
		view_event("identity_change", "{s:o,s:s,s:I}", "account", view_id(m->author),
			   "name", quipu_name(a->q, m->author), "time", (json_int_t)m->time_ms);
		return;
	}
	if (m->change) {
		print_change(a, m);
		return;
	}
	o = json_pack("{s:o,s:s}", outgoing ? "to" : "from", view_id(peer), "name",
		      quipu_name(a->q, peer));
	if (quipu_is_group(m->conversation)) {
		json_object_set_new(o, "group", view_id(m->conversation));
		json_object_set_new(o, "group_name",
				    json_string(quipu_name(a->q, m->conversation)));
	}
	if (!outgoing)
		set_number(o, "n", m->inbox_number);
	set_number(o, "seq", m->seq);
	json_object_set_new(o, "mid", view_hex(m->mid, sizeof m->mid));
	set_number(o, "lamport", m->lamport);
	set_number(o, "time", m->time_ms);
	if (outgoing)
		set_delivery(o, m);
	if (m->n_reactions)
		set_reactions(o, m, quipu_account(a->q)->id);
	if (m->kind == QUIPU_MESSAGE_TIMER)
		set_number(o, "timer", m->timer_s);
	else
		set_content(o, m);
	view_print_event(m->kind == QUIPU_MESSAGE_TIMER ? "timer" : event, o);
}
