/* Converts the values of libquipu to the JSON types of client/web/app/engine/api.ts. */
#include "base/codec/base64.h"
#include "base/codec/utf8.h"
#include "base/minmax.h"
#include "client/contacts/contact_list.h"
#include "client/contacts/group_info.h"
#include "client/contacts/names.h"
#include "client/quipu_calls.h"
#include "client/runtime/runtime.h"
#include "client/web/bridge/method.h"

#include <inttypes.h>
#include <string.h>

#define PREVIEW_CHARACTERS 200

/* ---- Scalars ----------------------------------------------------------------------------- */

json_t *json_text_n(const char *text, size_t size)
{
	json_t *value = json_stringn(size ? text : "", size);
	struct buf b = BUF_INIT;

	if (value)
		return value;
	for (size_t at = 0, n; at < size; at += n ? n : 1) {
		n = utf8_char_length(text + at, size - at);
		if (n)
			buf_put(&b, text + at, n);
		else
			buf_puts(&b, "\xef\xbf\xbd");
	}
	value = json_stringn((const char *)b.data, b.len);
	prim_wipe_buf(&b);
	return value;
}

json_t *json_text(const char *text)
{
	return json_text_n(text, text ? strlen(text) : 0);
}

json_t *json_uint(uint64_t value)
{
	return json_integer((json_int_t)min_u64(value, SAFE_INTEGER_MAX));
}

json_t *json_id_or_null(uint64_t id)
{
	return id ? json_id(id) : json_null();
}

json_t *json_ids(const uint64_t *ids, size_t n)
{
	json_t *array = json_array();

	for (size_t i = 0; i < n; i++)
		json_array_append_new(array, json_id(ids[i]));
	return array;
}

json_t *json_base64(const void *data, size_t size)
{
	struct buf b = BUF_INIT;
	json_t *value;

	if (size)
		base64_put(&b, data, size);
	value = json_text_n((const char *)b.data, b.len);
	prim_wipe_buf(&b);
	return value;
}

json_t *json_enum(const char *const *names, size_t n, size_t index)
{
	return json_string(index < n && names[index] ? names[index] : names[0]);
}

json_t *bridge_out_string(struct bridge_call *c)
{
	return json_text(c->out);
}

json_t *bridge_value_uint(struct bridge_call *c)
{
	return json_uint(c->value);
}

json_t *bridge_value_id(struct bridge_call *c)
{
	return json_id(c->value);
}

/* ---- Errors, state and peers ------------------------------------------------------------- */

json_t *json_problem(const struct quipu_error *error)
{
	static const char *const codes[] = {
		"server",  "invalid", "not_found",  "exists",	  "denied",  "busy",
		"storage", "version", "passphrase", "no_account", "stopped", "network",
		"timeout", "server",  "verify",	    "challenge",  "pin",
	};
	bool canceled = strcmp(error->name, "canceled") == 0;

	if (!error->code)
		return json_null();
	return json_pack("{s:o, s:o, s:o}", "code",
			 canceled ? json_string("canceled") :
				    JSON_ENUM(codes, (size_t)-error->code),
			 "name", json_text(error->name), "message", json_text(error->message));
}

/* A browser profile has one process, so standby lasts only until that has loaded the device. */
json_t *json_status(struct quipu *q)
{
	static const char *const states[] = { "no_account", "offline",	  "connecting", "syncing",
					      "online",	    "connecting", "stopped" };
	struct quipu_error reason;
	enum quipu_state state = quipu_state(q, &reason);
	const struct quipu_account *account = quipu_account(q);

	return json_pack("{s:o, s:o, s:o, s:o}", "state", JSON_ENUM(states, state), "reason",
			 json_problem(&reason), "account", json_id_or_null(account->id), "device",
			 json_uint(account->device));
}

/* quipu_name() falls back to a title or an ID, neither of which is a contact name. */
static const char *contact_name(struct quipu *q, uint64_t id)
{
	const char *name = q->account && contacts_is_named(q, id) ? quipu_name(q, id) : "";

	return runtime_parse_id(name, &id) ? "" : name;
}

json_t *json_peer(struct quipu *q, uint64_t id, bool with_picture)
{
	struct quipu_profile *profile = NULL, shown = { 0 };
	struct quipu_group *group = NULL;
	json_t *peer;

	if (quipu_is_group(id) && quipu_get_group(q, id, &group, NULL) == QUIPU_OK)
		shown = (struct quipu_profile){ group->title, group->picture };
	else if (!quipu_is_group(id) && quipu_get_profile(q, id, &profile, NULL) == QUIPU_OK)
		shown = *profile;
	peer = json_pack("{s:o, s:b, s:o, s:o, s:b, s:b}", "id", json_id(id), "isGroup",
			 quipu_is_group(id), "contactName", json_text(contact_name(q, id)),
			 "profileName", json_text(shown.name), "blocked",
			 contacts_is_blocked(q, id), "left",
			 group ? !group->role : quipu_is_group(id) && groups_is_denied(q, id));
	if (with_picture)
		json_object_set_new(peer, "picture",
				    json_base64(shown.picture.data, shown.picture.size));
	quipu_free(profile);
	quipu_free(group);
	return peer;
}

/* ---- Messages ---------------------------------------------------------------------------- */

json_t *json_attachments(const struct quipu_message *m, bool preview)
{
	json_t *array = json_array();

	for (size_t i = 0; i < m->n_attachments; i++) {
		const struct quipu_attachment *a = &m->attachments[i];
		json_t *o = json_object();

		json_object_set_new(o, "id", json_uint(a->id));
		json_object_set_new(o, "state", json_string(quipu_attachment_state_name(a->state)));
		json_object_set_new(o, "name", json_text(a->name));
		json_object_set_new(o, "mediaType", json_text(a->media_type));
		json_object_set_new(o, "size", json_uint(a->size));
		json_object_set_new(o, "width", json_uint(a->width));
		json_object_set_new(o, "height", json_uint(a->height));
		json_object_set_new(o, "durationMs", json_uint(a->duration_ms));
		json_object_set_new(o, "blurhash", json_text(a->blurhash));
		json_object_set_new(
			o, "thumbnail",
			json_base64(a->thumbnail.data, preview ? 0 : a->thumbnail.size));
		json_array_append_new(array, o);
	}
	return array;
}

static json_t *reactions_of(const struct quipu_message *m)
{
	json_t *array = json_array();

	for (size_t i = 0; i < m->n_reactions; i++)
		json_array_append_new(array, json_pack("{s:o, s:o}", "account",
						       json_id(m->reactions[i].account), "emoji",
						       json_text(m->reactions[i].emoji)));
	return array;
}

static json_t *receipts_of(const struct quipu_message *m)
{
	json_t *array = json_array();

	for (size_t i = 0; i < m->n_receipts; i++)
		json_array_append_new(array, json_pack("{s:o, s:b}", "account",
						       json_id(m->receipts[i].account), "read",
						       m->receipts[i].read));
	return array;
}

static json_t *target_of(const struct quipu_message *m)
{
	if (!m->target.author)
		return json_null();
	return json_pack("{s:o, s:o, s:o}", "id", json_uint(m->target.id), "author",
			 json_id(m->target.author), "excerpt", json_text(m->target.excerpt));
}

static json_t *change_of(const struct quipu_message *m)
{
	static const char *const actions[] = {
		"info",	 "create", "add",  "remove", "leave",  "role",	       "info",	  "timer",
		"rules", "invite", "join", NULL,     "erased", "reregistered", "approve",
	};
	const struct quipu_group_change *c = m->change;

	if (!c)
		return json_null();
	return json_pack("{s:o, s:o, s:o}", "action", JSON_ENUM(actions, c->action), "value",
			 json_uint(c->value), "targets", json_ids(c->targets, c->n_targets));
}

static size_t preview_size(const struct quipu_message *m)
{
	size_t size = 0;

	for (unsigned i = 0; i < PREVIEW_CHARACTERS && size < m->text_size; i++) {
		size_t n = utf8_char_length(m->text + size, m->text_size - size);

		size += n ? n : 1;
	}
	return size;
}

static json_t *call_of(const struct quipu_message *m)
{
	if (!m->call)
		return json_null();
	return json_pack("{s:b, s:s, s:o}", "video", m->call->video, "outcome",
			 quipu_call_outcome_name(m->call->outcome), "durationMs",
			 json_uint(m->call->duration_ms));
}

json_t *json_message(const struct quipu_message *m, bool preview)
{
	static const char *const kinds[] = {
		[QUIPU_MESSAGE_TEXT] = "text",
		[QUIPU_MESSAGE_GROUP_CHANGE] = "group_change",
		[QUIPU_MESSAGE_TIMER] = "timer",
		[QUIPU_MESSAGE_UNDECRYPTABLE] = "undecryptable",
		[QUIPU_MESSAGE_UNSUPPORTED] = "unsupported",
		[QUIPU_MESSAGE_CORRUPT] = "corrupt",
		[QUIPU_MESSAGE_GAP] = "gap",
		[QUIPU_MESSAGE_EDIT] = "edit",
		[QUIPU_MESSAGE_REACTION] = "reaction",
		[QUIPU_MESSAGE_DELETE] = "delete",
		[QUIPU_MESSAGE_IDENTITY_CHANGE] = "identity_change",
		[QUIPU_MESSAGE_CALL] = "call",
		[QUIPU_MESSAGE_CALL_STATUS] = "call_status",
	};
	static const char *const deliveries[] = { "incoming", "pending",   "rejected",
						  "sent",     "delivered", "read" };
	const struct {
		const char *name;
		json_t *value;
	} fields[] = {
		{ "id", json_uint(m->id) },
		{ "conversation", json_id(m->conversation) },
		{ "author", json_id(m->author) },
		{ "kind", JSON_ENUM(kinds, m->kind) },
		{ "delivery", JSON_ENUM(deliveries, m->delivery) },
		{ "problem", json_text(m->problem) },
		{ "waiting", json_text(m->waiting) },
		{ "order", json_sprintf("%016" PRIx64 "%016" PRIx64 "%016" PRIx64, m->position,
					m->author, m->id) },
		{ "timeMs", json_uint(m->time_ms) },
		{ "expiresMs", json_uint(m->expires_ms) },
		{ "timerS", json_uint(m->timer_s) },
		{ "text", json_text_n(m->text, preview ? preview_size(m) : m->text_size) },
		{ "edited", json_boolean(m->edited) },
		{ "forwarded", json_boolean(m->forwarded) },
		{ "mentionsMe", json_boolean(m->mentions_me) },
		{ "deletedBy", json_id_or_null(m->deleted_by) },
		{ "target", target_of(m) },
		{ "mentions", json_ids(m->mentions, m->n_mentions) },
		{ "attachments", json_attachments(m, preview) },
		{ "reactions", reactions_of(m) },
		{ "receipts", receipts_of(m) },
		{ "change", change_of(m) },
		{ "call", call_of(m) },
	};
	json_t *o = json_object();

	for (size_t i = 0; i < sizeof fields / sizeof fields[0]; i++)
		json_object_set_new_nocheck(o, fields[i].name, fields[i].value);
	return o;
}
