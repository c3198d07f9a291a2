/* Encodes and decodes structs by interpreting their field descriptors. Integers of all widths are
 * copied as their low bytes, which base/bytes.h guarantees to come first. */
#include "base/codec/schema.h"
#include "base/assert.h"

uint64_t schema_uint(const struct schema_field *field, const void *value)
{
	uint64_t n = 0;

	memcpy(&n, (const char *)value + field->offset, field->size);
	return n;
}

struct bytes schema_bytes(const struct schema_field *field, const void *value)
{
	const void *member = (const char *)value + field->offset;

	if (field->kind == SCHEMA_BYTES)
		return *(const struct bytes *)member;
	return bytes_of(member,
			field->kind == SCHEMA_TEXT ? strnlen(member, field->size) : field->size);
}

static bool is_present(const struct schema_field *field, const void *value)
{
	const uint8_t *member = (const uint8_t *)value + field->offset;
	uint8_t bits = 0;

	if (field->kind == SCHEMA_NESTED)
		return true;
	if (field->kind == SCHEMA_BYTES || field->kind == SCHEMA_TEXT)
		return schema_bytes(field, value).len > 0;
	for (size_t i = 0; i < field->size; i++)
		bits |= member[i];
	return bits;
}

static void encode_field(struct buf *out, const struct schema_field *field, const void *value)
{
	const char *member = (const char *)value + field->offset;
	struct bytes contents;

	switch (field->kind) {
	case SCHEMA_BOOL:
		break;
	case SCHEMA_UINT:
	case SCHEMA_ID:
		buf_varint(out, schema_uint(field, value));
		break;
	case SCHEMA_FIXED:
		buf_put(out, member, field->size);
		break;
	case SCHEMA_TEXT:
	case SCHEMA_BYTES:
		contents = schema_bytes(field, value);
		buf_lv(out, contents.data, contents.len);
		break;
	case SCHEMA_NESTED:
		schema_encode(out, field->schema(), member);
		break;
	}
}

void schema_encode(struct buf *out, const struct schema *schema, const void *value)
{
	uint64_t present = 0;

	for (size_t i = 0; i < schema->n_fields; i++)
		present |= (uint64_t)is_present(&schema->fields[i], value) << i;
	buf_varint(out, present);
	for (size_t i = 0; i < schema->n_fields; i++)
		if (present >> i & 1)
			encode_field(out, &schema->fields[i], value);
}

/* Reads a nested struct or a list item from `in`, and sets in->bad if it is malformed. */
static void read_inner(struct schema_reader *outer, struct cursor *in, const struct schema *schema,
		       void *value)
{
	struct schema_reader inner = { .in = *in, .level = outer->level };

	in->bad = schema_read(&inner, schema, value) != 0;
	in->p = inner.in.p;
	outer->level = inner.level;
}

/* Returns the number of bytes or items, or 0 if an item is malformed. */
static uint64_t count_items(struct schema_reader *reader, const struct schema_field *field,
			    struct bytes contents)
{
	struct cursor in = cursor_of(contents.data, contents.len);
	union schema_storage item;
	uint64_t count = 0;

	if (field->item_size)
		return contents.len % field->item_size ? 0 : contents.len / field->item_size;
	if (!field->schema)
		return contents.len;
	AN(field->schema()->size <= sizeof item);
	for (; cursor_left(&in) && !in.bad; count++)
		read_inner(reader, &in, field->schema(), &item);
	return in.bad ? 0 : count;
}

/* Reads a field that is present, and returns the quantity to which its range applies. Returns 0 or
 * sets reader->in.bad if the field is malformed. */
static uint64_t read_field(struct schema_reader *reader, const struct schema_field *field,
			   void *value)
{
	char *member = (char *)value + field->offset;
	struct cursor *in = &reader->in;
	struct bytes contents;
	uint64_t n;

	switch (field->kind) {
	case SCHEMA_BOOL:
		*member = true;
		break;
	case SCHEMA_UINT:
	case SCHEMA_ID:
		n = cursor_varint_max(in, UINT64_MAX >> (64 - 8 * field->size));
		memcpy(member, &n, field->size);
		return n;
	case SCHEMA_FIXED:
		cursor_copy(in, member, field->size);
		return is_present(field, value);
	case SCHEMA_TEXT:
		contents.data = cursor_lv(in, field->size - 1, &contents.len);
		for (size_t i = 0; i < contents.len; i++) {
			uint8_t c = contents.data[i];

			in->bad |= field->any_bytes ? !c : c < ' ' || c > '~';
			member[i] = (char)c;
		}
		return contents.len;
	case SCHEMA_BYTES:
		contents.data = cursor_lv(in, SIZE_MAX, &contents.len);
		memcpy(member, &contents, sizeof contents);
		return count_items(reader, field, contents);
	case SCHEMA_NESTED:
		read_inner(reader, in, field->schema(), member);
		break;
	}
	return 1;
}

/* Returns NULL, or the reason why the field is invalid. */
static const char *check_and_read_field(struct schema_reader *reader,
					const struct schema_field *field, bool present, void *value)
{
	uint64_t quantity;

	/* Even for 0 bytes, memcpy() and memcmp() must not receive NULL. */
	if (!present && field->kind == SCHEMA_BYTES)
		*(struct bytes *)(void *)((char *)value + field->offset) = bytes_text("");
	if (!present)
		return field->min || field->kind == SCHEMA_NESTED ? "missing" : NULL;
	if (field->since > reader->level)
		reader->level = field->since;
	quantity = read_field(reader, field, value);
	if (!quantity || reader->in.bad)
		return "malformed";
	if (quantity < field->min ||
	    (field->max && quantity > field->max && !(field->or_none && quantity == UINT64_MAX)))
		return "out of range";
	return NULL;
}

int schema_read(struct schema_reader *reader, const struct schema *schema, void *value)
{
	uint64_t present = cursor_varint(&reader->in);
	bool has_unknown = present >> schema->n_fields;

	memset(value, 0, schema->size);
	if (reader->in.bad || (has_unknown && !reader->skip_unknown))
		return err_set(reader->err, ERR_FORMAT,
			       "cannot decode %s: it is truncated or has an unknown field",
			       schema->name);
	for (size_t i = 0; i < schema->n_fields; i++) {
		const struct schema_field *field = &schema->fields[i];
		const char *fault = check_and_read_field(reader, field, present >> i & 1, value);

		if (fault)
			return err_set(reader->err, ERR_FORMAT, "cannot decode %s: %s is %s",
				       schema->name, field->name, fault);
	}
	if (has_unknown)
		reader->in.p = reader->in.end;
	return 0;
}

int schema_read_all(struct schema_reader *reader, const struct schema *schema, void *value)
{
	int rv = schema_read(reader, schema, value);

	if (!rv && cursor_left(&reader->in))
		return err_set(reader->err, ERR_FORMAT, "cannot decode %s: it has trailing bytes",
			       schema->name);
	return rv;
}

bool schema_next(struct bytes *list, const struct schema *schema, void *item)
{
	struct schema_reader reader = { .in = cursor_of(list->data, list->len) };

	if (!list->len || schema_read(&reader, schema, item))
		return false;
	*list = bytes_of(reader.in.p, cursor_left(&reader.in));
	return true;
}
