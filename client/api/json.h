/* The one mapping of libquipu's values to JSON. json_enums.tbl, json_objects.tbl and
 * json_events.tbl declare it, and tools/dev/generate/json_types.py derives TypeScript types from
 * them. Applications get it as text, from client/quipu_json.h.
 *
 * Each json_from_TYPE() borrows its arguments, and returns a new reference. */
#ifndef QUIPU_CLIENT_API_JSON_H
#define QUIPU_CLIENT_API_JSON_H

#include "client/quipu.h"
#include "client/quipu_attachments.h"
#include "client/quipu_backup.h"
#include "client/quipu_calls.h"
#include "client/quipu_kinds.h"
#include "client/quipu_devices.h"
#include "client/quipu_conversations.h"
#include "client/quipu_groups.h"
#include "client/quipu_identity.h"

#include <jansson.h>

#define SAFE_INTEGER_MAX ((1ull << 53) - 1) /* the largest exact integer of JavaScript */

/* Returns the UTF-16 code units of the character that a byte of UTF-8 starts, or 0. */
static inline unsigned utf16_units_of_byte(uint8_t byte)
{
	return byte >= 0xf0 ? 2 : (byte & 0xc0) != 0x80;
}

/* Saturates at SAFE_INTEGER_MAX. */
json_t *json_from_number(uint64_t value);
/* These two replace each byte that is not valid UTF-8 with U+FFFD. NULL is an empty string. */
json_t *json_from_string(const char *text);
json_t *json_from_text(const char *text, size_t size);
/* Returns a string in standard base64. */
json_t *json_from_picture(const struct quipu_picture *picture);

/* json_name_of_TYPE() returns the static string of a constant, or "unknown". */
#define X(type, c_enum, values) const char *json_name_of_##type(enum c_enum v);
#include "client/api/json_enums.tbl"
/* The inverse, for a type such as "role". Returns false if it has no such string. */
bool json_parse_enum(const char *type, const char *name, int *constant);

#define X(type, c_struct, fields) json_t *json_from_##type(const struct c_struct *v);
#include "client/api/json_objects.tbl"

json_t *json_from_event(struct quipu *q, const struct quipu_event *v);

/* Returns a new array. `item` is an expression that yields a new reference for the index `i`. */
#define JSON_ARRAY_OF(length, item)                         \
	({                                                  \
		json_t *array = json_array();               \
		for (size_t i = 0; i < (length); i++)       \
			json_array_append_new(array, item); \
		array;                                      \
	})

#endif
