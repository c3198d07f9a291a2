/* Prints the lines of `quipu --json`. libquipu converts its own values, and this file adds
 * names. */
#include "base/codec/hex.h"
#include "tools/lib/display.h"
#include "tools/quipu/app/view.h"

#include <inttypes.h>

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
	json_dump_callback(o, display_write_json, stdout, JSON_COMPACT);
	putchar('\n');
	fflush(stdout);
	json_decref(o);
}

json_t *view_parse(char *json)
{
	json_t *o = json_loads(json, JSON_ALLOW_NUL, NULL);

	quipu_free(json);
	return o;
}

json_t *view_add_name(struct app *a, json_t *o, const char *field, uint64_t id)
{
	json_object_set_new(o, field, view_string(id ? quipu_name(a->q, id) : ""));
	return o;
}

void view_library_event(struct app *a, const struct quipu_event *ev)
{
	json_t *o = view_parse(quipu_event_json(a->q, ev));
	json_t *type = json_incref(json_object_get(o, "type"));

	json_object_del(o, "type");
	/* Only the IDs of accounts and groups are strings. */
	if (json_is_string(json_object_get(o, "id")))
		view_add_name(a, o, "name", ev->id);
	view_print_event(json_string_value(type), o);
	json_decref(type);
}

json_t *view_message_json(struct app *a, const struct quipu_message *m)
{
	json_t *o = view_parse(quipu_message_json(m));
	struct buf b = BUF_INIT;

	view_add_name(a, o, "authorName", m->author);
	view_add_name(a, o, "conversationName", m->conversation);
	if (m->change)
		json_object_set_new(o, "description", view_string(view_change(a, &b, m)));
	buf_release(&b);
	return o;
}
