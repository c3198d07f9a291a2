/* Validates the JSON parameters of the web app's calls to libquipu, and converts them to C. */
#include "base/codec/base64.h"
#include "client/web/bridge/method.h"

#include <stdio.h>
#include <string.h>

static bool is_string(const json_t *v)
{
	return json_is_string(v) && strlen(json_string_value(v)) == json_string_length(v);
}

static uint64_t to_id(const json_t *v)
{
	uint64_t id;

	return is_string(v) && runtime_parse_id(json_string_value(v), &id) ? id : 0;
}

static bool is_id(const json_t *v)
{
	return to_id(v) != 0;
}

static bool is_bool(const json_t *v)
{
	return json_is_boolean(v);
}

static bool is_number(const json_t *v)
{
	return json_is_number(v);
}

static bool is_uint(const json_t *v)
{
	return json_is_number(v) && json_number_value(v) >= 0 && json_number_value(v) < 0x1p53;
}

static bool is_u32(const json_t *v)
{
	return is_uint(v) && json_number_value(v) <= UINT32_MAX;
}

static bool is_bytes(const json_t *v)
{
	struct buf b = BUF_INIT;
	bool valid = is_string(v) && base64_get(&b, json_string_value(v), json_string_length(v));

	prim_wipe_buf(&b);
	return valid;
}

static bool is_any(const json_t *v)
{
	return v != NULL;
}

static bool is_array_of(const json_t *array, bool (*check)(const json_t *v))
{
	for (size_t i = 0; i < json_array_size(array); i++)
		if (!check(json_array_get(array, i)))
			return false;
	return json_is_array(array);
}

/* Returns false unless `v` is a TextRange. Its offsets stay in UTF-16 code units. */
static bool to_range(const json_t *v, struct quipu_range *r)
{
	const json_t *name = json_object_get(v, "style"), *start = json_object_get(v, "start"),
		     *length = json_object_get(v, "length");
	int style;

	if (!is_string(name) || !json_parse_enum("style", json_string_value(name), &style) ||
	    !is_u32(start) || !is_u32(length))
		return false;
	*r = (struct quipu_range){ (enum quipu_style)style, (uint32_t)json_number_value(start),
				   (uint32_t)json_number_value(length),
				   to_id(json_object_get(v, "account")) };
	return true;
}

static bool is_range(const json_t *v)
{
	return to_range(v, &(struct quipu_range){ 0 });
}

static bool has_type(const json_t *v, const char *type, size_t n)
{
	static const struct {
		const char *name;
		bool (*check)(const json_t *v);
		bool is_array;
	} types[] = {
		{ "id", is_id, false },		{ "ids", is_id, true },
		{ "string", is_string, false }, { "strings", is_string, true },
		{ "bool", is_bool, false },	{ "uint", is_uint, false },
		{ "u32", is_u32, false },	{ "bytes", is_bytes, false },
		{ "any", is_any, false },	{ "uints", is_uint, true },
		{ "ranges", is_range, true },	{ "number", is_number, false },
	};
	char name[32];
	int constant;

	for (size_t i = 0; i < sizeof types / sizeof types[0]; i++)
		if (strlen(types[i].name) == n && memcmp(types[i].name, type, n) == 0)
			return types[i].is_array ? is_array_of(v, types[i].check) :
						   types[i].check(v);
	snprintf(name, sizeof name, "%.*s", (int)n, type);
	return is_string(v) && json_parse_enum(name, json_string_value(v), &constant);
}

int params_validate(struct bridge_call *c, const char *declaration)
{
	for (const char *name = declaration; name && *name;) {
		size_t name_len = strcspn(name, ":?");
		const char *type = name + name_len + 1;
		size_t type_len = strcspn(type, " ");
		const json_t *v = json_object_getn(c->params, name, name_len);
		bool omitted = name[name_len] == '?' && (!v || json_is_null(v));

		if (!omitted && !has_type(v, type, type_len))
			return runtime_fail(
				&c->error, QUIPU_ERR_INVALID, "invalid",
				"cannot call %s: the parameter %.*s must be of type %.*s",
				c->method->name, (int)name_len, name, (int)type_len, type);
		name = type + type_len + (type[type_len] == ' ');
	}
	return QUIPU_OK;
}

uint64_t param_id(struct bridge_call *c, const char *name)
{
	return to_id(json_object_get(c->params, name));
}

uint64_t param_uint(struct bridge_call *c, const char *name)
{
	const json_t *v = json_object_get(c->params, name);

	return is_uint(v) ? (uint64_t)json_number_value(v) : 0;
}

uint32_t param_u32(struct bridge_call *c, const char *name)
{
	return (uint32_t)param_uint(c, name);
}

int param_enum(struct bridge_call *c, const char *name, const char *type)
{
	int constant = 0;

	if (param_string(c, name))
		json_parse_enum(type, param_string(c, name), &constant);
	return constant;
}

bool param_bool(struct bridge_call *c, const char *name)
{
	return json_is_true(json_object_get(c->params, name));
}

const char *param_string(struct bridge_call *c, const char *name)
{
	return json_string_value(json_object_get(c->params, name));
}

const struct quipu_picture *param_bytes(struct bridge_call *c, const char *name)
{
	const char *text = param_string(c, name);
	struct quipu_picture *bytes = NULL;
	struct buf b = BUF_INIT;

	if (text && base64_get(&b, text, strlen(text))) {
		bytes = result_alloc(c, sizeof *bytes);
		*bytes = (struct quipu_picture){ result_copy(c, b.data, b.len), b.len };
	}
	prim_wipe_buf(&b);
	return bytes;
}

const uint64_t *param_ids(struct bridge_call *c, const char *name, size_t *n)
{
	const json_t *array = json_object_get(c->params, name);
	uint64_t *ids = result_alloc(c, json_array_size(array) * sizeof *ids);

	for (*n = 0; *n < json_array_size(array); ++*n)
		ids[*n] = to_id(json_array_get(array, *n));
	return ids;
}

const uint64_t *param_uints(struct bridge_call *c, const char *name, size_t *n)
{
	const json_t *array = json_object_get(c->params, name);
	uint64_t *values = result_alloc(c, json_array_size(array) * sizeof *values);

	for (*n = 0; *n < json_array_size(array); ++*n)
		values[*n] = (uint64_t)json_number_value(json_array_get(array, *n));
	return json_is_array(array) ? values : NULL;
}

const char *const *param_strings(struct bridge_call *c, const char *name, size_t *n)
{
	const json_t *array = json_object_get(c->params, name);
	const char **strings = result_alloc(c, json_array_size(array) * sizeof *strings);

	for (*n = 0; *n < json_array_size(array); ++*n)
		strings[*n] = json_string_value(json_array_get(array, *n));
	return strings;
}

/* Converts an offset in UTF-16 code units. One that is past the end, or inside a surrogate pair,
 * becomes an offset that the library rejects. */
static uint32_t to_bytes(const char *text, uint64_t offset)
{
	uint64_t units = 0;
	uint32_t at = 0;

	while (text[at] && (units < offset || !utf16_units_of_byte((uint8_t)text[at])))
		units += utf16_units_of_byte((uint8_t)text[at++]);
	return units == offset ? at : UINT32_MAX;
}

static void read_ranges(struct bridge_call *c, struct quipu_draft *draft)
{
	const json_t *array = json_object_get(c->params, "ranges");
	struct quipu_range *r = result_alloc(c, json_array_size(array) * sizeof *r);

	draft->ranges = r;
	for (; to_range(json_array_get(array, draft->n_ranges), r); r++, draft->n_ranges++) {
		uint32_t end = to_bytes(draft->text, (uint64_t)r->start + r->length);

		r->start = to_bytes(draft->text, r->start);
		r->length = end - r->start;
	}
}

const struct quipu_draft *param_draft(struct bridge_call *c)
{
	struct quipu_draft *draft = result_alloc(c, sizeof *draft);

	draft->text = param_string(c, "text");
	draft->reply_to = param_uint(c, "replyTo");
	draft->flags = param_bool(c, "markup") ? QUIPU_SEND_MARKUP : 0;
	read_ranges(c, draft);
	return draft;
}
