/* Converts the values of libquipu to JSON, by expanding the tables. See json.h. */
#include "base/codec/base64.h"
#include "base/codec/hex.h"
#include "base/codec/utf8.h"
#include "base/minmax.h"
#include "client/api/json.h"
#include "client/content/ranges.h"
#include "client/quipu_json.h"
#include "client/runtime/runtime.h"
#include "client/timeline/model/kinds.h"

#include <inttypes.h>
#include <string.h>

#define PREVIEW_CHARACTERS 200
#define HEX_BYTES_MAX 32

/* ---- Enums ------------------------------------------------------------------------------- */

#define VALUE(constant, name) \
	case constant:        \
		return name;
#define X(type, c_enum, values)                                         \
	const char *json_name_of_##type(enum c_enum v)                  \
	{                                                               \
		switch (v) {                                            \
			values                                          \
		}                                                       \
		return "unknown";                                       \
	}                                                               \
	/* Some enums occur only in parameters. */                      \
	[[maybe_unused]] static json_t *json_from_##type(enum c_enum v) \
	{                                                               \
		return json_string(json_name_of_##type(v));             \
	}
#include "client/api/json_enums.tbl"

bool json_parse_enum(const char *type, const char *name, int *constant)
{
#undef VALUE
#define VALUE(value, string)             \
	if (strcmp(name, string) == 0) { \
		*constant = value;       \
		return true;             \
	}
#define X(row_type, c_enum, values)         \
	if (strcmp(type, #row_type) == 0) { \
		values                      \
	}
#include "client/api/json_enums.tbl"
	return false;
}

const char *quipu_state_name(enum quipu_state state)
{
	return json_name_of_state(state);
}

const char *quipu_attachment_state_name(enum quipu_attachment_state state)
{
	return json_name_of_attachment_state(state);
}

const char *quipu_call_outcome_name(enum quipu_call_outcome outcome)
{
	return json_name_of_call_outcome(outcome);
}

/* ---- The types that no table declares. tools/dev/generate/json_types.py lists them too.
 * ----------- */

#define json_from_boolean json_boolean
#define json_from_degrees json_real
#define json_from_id json_id
#define json_from_utf16_units json_from_number

json_t *json_from_text(const char *text, size_t size)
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

json_t *json_from_string(const char *text)
{
	return json_from_text(text, text ? strlen(text) : 0);
}

json_t *json_from_number(uint64_t value)
{
	return json_integer((json_int_t)min_u64(value, SAFE_INTEGER_MAX));
}

json_t *json_from_picture(const struct quipu_picture *picture)
{
	struct buf b = BUF_INIT;
	json_t *value;

	if (picture->size)
		base64_put(&b, picture->data, picture->size);
	value = json_from_text((const char *)b.data, b.len);
	prim_wipe_buf(&b);
	return value;
}

static json_t *json_from_hex(const uint8_t *bytes, size_t size)
{
	char text[2 * HEX_BYTES_MAX + 1];

	AN(size <= HEX_BYTES_MAX);
	return json_string(hex_encode(text, bytes, size));
}

static json_t *json_from_cursor(uint64_t cursor)
{
	return json_sprintf("%" PRIu64, cursor);
}

static json_t *json_from_message_kind(enum quipu_message_kind kind)
{
	return json_from_string(message_kind(kind).name);
}

static json_t *json_from_rules(uint32_t bits)
{
	json_t *array = json_array();

	for (uint32_t rule = 1; rule; rule <<= 1)
		if (bits & rule)
			json_array_append_new(array, json_from_rule((enum quipu_rule)rule));
	return array;
}

static uint32_t count_utf16_units(const char *text, size_t size)
{
	uint32_t units = 0;

	for (size_t i = 0; i < size; i++)
		units += utf16_units_of_byte((uint8_t)text[i]);
	return units;
}

/* JSON strings are indexed like those of JavaScript. */
static json_t *json_from_ranges(const char *text, const struct quipu_range *ranges, size_t n)
{
	json_t *array = json_array();
	uint32_t bytes = 0, units = 0;

	for (size_t i = 0; i < n; i++) {
		struct quipu_range r = ranges[i];

		units += count_utf16_units(text + bytes, r.start - bytes);
		bytes = r.start;
		r.start = units;
		r.length = count_utf16_units(text + bytes, r.length);
		json_array_append_new(array, json_from_text_range(&r));
	}
	return array;
}

/* Comparing these strings sorts messages into the order of the timeline. */
static json_t *json_from_order(const struct quipu_message *m)
{
	return json_sprintf("%016" PRIx64 "%016" PRIx64 "%016" PRIx64, m->position, m->author,
			    m->id);
}

/* A message without thumbnails, and with only the start of its text. */
static json_t *json_from_preview(const struct quipu_message *m)
{
	struct quipu_attachment attachments[QUIPU_ATTACHMENTS_MAX];
	struct quipu_message preview = *m;
	struct ranges ranges;
	size_t size = 0;

	for (unsigned i = 0; i < PREVIEW_CHARACTERS && size < m->text_size; i++) {
		size_t n = utf8_char_length(m->text + size, m->text_size - size);

		size += n ? n : 1;
	}
	AN(m->n_attachments <= QUIPU_ATTACHMENTS_MAX);
	for (size_t i = 0; i < m->n_attachments; i++) {
		attachments[i] = m->attachments[i];
		attachments[i].thumbnail.size = 0;
	}
	for (ranges.n = 0; ranges.n < m->n_ranges; ranges.n++)
		ranges.items[ranges.n] = m->ranges[ranges.n];
	preview.text_size = ranges_clip(&ranges, size);
	preview.ranges = ranges.items;
	preview.n_ranges = ranges.n;
	preview.attachments = attachments;
	return json_from_message(&preview);
}

/* ---- Objects and events ------------------------------------------------------------------ */

#define SET(name, json) json_object_set_new_nocheck(object, name, json);
#define FIELD(name, type, ...) SET(#name, json_from_##type(__VA_ARGS__))
#define NULLABLE(name, type, value) SET(#name, (value) ? json_from_##type(value) : json_null())
#define ARRAY(name, type, length, item) SET(#name, JSON_ARRAY_OF(length, json_from_##type(item)))

#define X(type, c_struct, fields)                          \
	json_t *json_from_##type(const struct c_struct *v) \
	{                                                  \
		json_t *object = json_object();            \
		fields;                                    \
		return object;                             \
	}
#include "client/api/json_objects.tbl"

json_t *json_from_event(struct quipu *q, const struct quipu_event *v)
{
	json_t *object = json_object();

	switch (v->type) {
#define X(NAME, name, fields)              \
	case QUIPU_EVENT_##NAME:           \
		FIELD(type, string, name); \
		fields;                    \
		break;
#include "client/api/json_events.tbl"
	}
	return object;
}

/* ---- Text for applications --------------------------------------------------------------- */

/* Takes over the value. */
static char *to_result(json_t *value)
{
	size_t size = json_dumpb(value, NULL, 0, JSON_COMPACT);
	char *text = result_new(size + 1);

	json_dumpb(value, text, size, JSON_COMPACT);
	json_decref(value);
	return text;
}

char *quipu_event_json(struct quipu *q, const struct quipu_event *event)
{
	return to_result(json_from_event(q, event));
}

#define EXPORT(type)                                                \
	char *quipu_##type##_json(const struct quipu_##type *value) \
	{                                                           \
		return to_result(json_from_##type(value));          \
	}
EXPORT(settings)
EXPORT(backup)
EXPORT(device)
EXPORT(link)
EXPORT(safety_number)
EXPORT(group)
EXPORT(message)
EXPORT(conversation)
