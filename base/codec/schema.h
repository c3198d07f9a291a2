/* A binary codec for structs that are declared in a table.
 *
 * A header defines TABLE as the path of the table and includes schema_declare.inc, and one source
 * file does the same with schema_define.inc. STRUCT(name, fields) then yields `struct name`,
 * name_put(), name_get() and name_next(). The fields are:
 *
 *   declaration         C type           encoding
 *   BOOL(f)             bool             none
 *   U8 to U64(f)        uintN_t          varint (unsigned LEB128)
 *   ENUM(f, name, max)  enum name        varint
 *   ID(f)               uint64_t         varint; printed in hexadecimal
 *   FIXED(f, n)         uint8_t[n]       n bytes
 *   U32S(f, n)          uint32_t[n]      4 * n bytes, little-endian
 *   RAW(f, name)        struct name      its memory; only for integers without padding
 *   TEXT(f, n)          char[n + 1]      varint length, printable ASCII
 *   BYTES(f)            struct bytes     varint length, bytes
 *   ARRAY(f, size)      struct bytes     like BYTES; holds items of `size` bytes
 *   LIST(f, name)       struct bytes     like BYTES; holds items that name_put() wrote
 *   NESTED(f, name)     struct name      its own encoding
 *
 * Further arguments initialize the options of struct schema_field, as in U32(f, .max = 9).
 * REQUIRED stands for .min = 1, and SECRET for .secret = true.
 *
 * A struct is encoded as a varint in which bit i is set if field i is present, followed by those
 * fields. A field is present if it is nested, or neither zero nor empty. Each value therefore has
 * one encoding, which does not change when a table gains an optional field at the end. */
#ifndef QUIPU_BASE_CODEC_SCHEMA_H
#define QUIPU_BASE_CODEC_SCHEMA_H

#include "base/buf.h"
#include "base/cursor.h"
#include "base/err.h"

#define SCHEMA_FIELDS_MAX 63

enum schema_kind {
	SCHEMA_BOOL,
	SCHEMA_UINT,
	SCHEMA_ID,
	SCHEMA_FIXED,
	SCHEMA_TEXT,
	SCHEMA_BYTES, /* also ARRAY and LIST */
	SCHEMA_NESTED,
};

struct schema_field {
	const char *name;
	enum schema_kind kind;
	size_t offset, size;		      /* of the struct's member */
	size_t item_size;		      /* of an ARRAY, or 0 */
	const struct schema *(*schema)(void); /* of a NESTED struct or a LIST's items, or NULL */

	/* Options. The range applies to an integer, or to the number of bytes or items. For FIXED,
	 * a minimum of 1 excludes all zeros. A maximum of 0 leaves only the limit of the type. */
	uint64_t min, max;
	uint32_t since; /* the feature level that added the field; 0 if it has always existed */
	bool any_bytes; /* a TEXT may hold any byte but 0 */
	bool or_none;	/* UINT64_MAX, which means "none", is valid despite `max` */
	bool secret;	/* must never be printed */
};

struct schema {
	const char *name;
	size_t size; /* of the struct */
	const struct schema_field *fields;
	size_t n_fields;
};

/* Memory for a struct of unknown type. The items of a LIST must fit into it. */
union schema_storage {
	max_align_t alignment;
	uint8_t bytes[512];
};

struct schema_reader {
	struct cursor in;
	struct err *err; /* may be NULL */
	/* Ignore unknown fields at the end of the outermost struct, and all further input. */
	bool skip_unknown;
	uint32_t level; /* raised to the highest `since` of the fields that are present */
};

/* Appends the encoding of `value`, which must not point into `out`. Does not check ranges. */
void schema_encode(struct buf *out, const struct schema *schema, const void *value);

/* Reads one struct into `value`, which then points into the input. Allocates nothing. Returns 0,
 * or ERR_FORMAT if the input is truncated, not canonical or out of range. The data of an empty
 * struct bytes is not NULL. */
int schema_read(struct schema_reader *reader, const struct schema *schema, void *value);

/* Like schema_read(), but also fails if any input remains. */
int schema_read_all(struct schema_reader *reader, const struct schema *schema, void *value);

/* Removes the first item from a LIST. Returns false at the end, or if the item is malformed, which
 * it never is in a decoded struct. */
bool schema_next(struct bytes *list, const struct schema *schema, void *item);

/* Returns a BOOL, integer or ID field of the struct `value`. */
uint64_t schema_uint(const struct schema_field *field, const void *value);

/* Returns the contents of a FIXED, TEXT or BYTES field of the struct `value`. */
struct bytes schema_bytes(const struct schema_field *field, const void *value);

#endif
