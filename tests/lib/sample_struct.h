/* Builds valid values of any declared struct (base/codec/schema.h), for golden bytes and
 * fuzzing. */
#ifndef QUIPU_TESTS_LIB_SAMPLE_STRUCT_H
#define QUIPU_TESTS_LIB_SAMPLE_STRUCT_H

#include "base/codec/schema.h"
#include "base/minmax.h"

/* Fills in `value`. Each field takes one byte of `choices`. After their end, all fields are present
 * and depend on their names. `memory` must have enough capacity that it never moves. */
static inline void sample_struct(const struct schema *schema, void *value, struct cursor *choices,
				 struct buf *memory)
{
	memset(value, 0, schema->size);
	for (const struct schema_field *f = schema->fields; f < schema->fields + schema->n_fields;
	     f++) {
		char *member = (char *)value + f->offset;
		uint64_t seed = 0, n, max = f->max ? f->max : UINT64_MAX;
		union schema_storage item;
		struct bytes contents;
		struct buf list = BUF_INIT;

		for (const char *p = f->name; *p; p++)
			seed = (seed * 31 + (uint8_t)*p) % 251 + 1;
		if (cursor_left(choices))
			seed = cursor_u8(choices);
		n = min_u64(max_u64(seed == 255 ? UINT64_MAX : seed, f->min), max);
		switch (f->kind) {
		case SCHEMA_BOOL:
			*member = n != 0;
			break;
		case SCHEMA_UINT:
		case SCHEMA_ID:
			memcpy(member, &n, f->size);
			break;
		case SCHEMA_FIXED:
			*member = (char)n;
			break;
		case SCHEMA_TEXT:
			*member = n ? (char)('a' + n % 26) : 0;
			break;
		case SCHEMA_NESTED:
			sample_struct(f->schema(), member, choices, memory);
			break;
		case SCHEMA_BYTES:
			for (n = max_u64(seed != 0, f->min); n; n--) {
				size_t size = max_u64(f->item_size, 1);

				if (f->schema) {
					sample_struct(f->schema(), &item, choices, memory);
					schema_encode(&list, f->schema(), &item);
				} else {
					memset(buf_extend(&list, size), (int)seed, size);
				}
			}
			contents = bytes_of(memory->data + memory->len, list.len);
			buf_put(memory, list.data, list.len);
			memcpy(member, &contents, sizeof contents);
			buf_release(&list);
		}
	}
}

#endif
