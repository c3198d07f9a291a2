/* Expands TABLE into structs and their functions (schema.h). For STRUCT(name, ...):
 *
 *   name_put()   appends the encoding of a value
 *   name_get()   decodes exactly one value, and returns false if the input is malformed
 *   name_next()  removes the first value from a list, and returns false at the end */
#define BOOL(f, ...) bool f;
#define U8(f, ...) uint8_t f;
#define U16(f, ...) uint16_t f;
#define U32(f, ...) uint32_t f;
#define U64(f, ...) uint64_t f;
#define ENUM(f, name, ...) enum name f;
#define ID(f, ...) uint64_t f;
#define FIXED(f, n, ...) uint8_t f[n];
#define U32S(f, n, ...) uint32_t f[n];
#define RAW(f, name) struct name f;
#define TEXT(f, n, ...) char f[(n) + 1];
#define BYTES(f, ...) struct bytes f;
#define ARRAY(f, ...) struct bytes f;
#define LIST(f, ...) struct bytes f;
#define NESTED(f, name) struct name f;

#define STRUCT(name, ...) \
	struct name { __VA_ARGS__ }; \
	const struct schema *name##_schema(void); \
	static inline void name##_put(struct buf *out, const struct name *value) \
	{ \
		schema_encode(out, name##_schema(), value); \
	} \
	static inline bool name##_get(struct name *value, const void *p, size_t n) \
	{ \
		struct schema_reader reader = { .in = cursor_of(p, n) }; \
		return !schema_read_all(&reader, name##_schema(), value); \
	} \
	static inline bool name##_next(struct bytes *list, struct name *item) \
	{ \
		return schema_next(list, name##_schema(), item); \
	}

#include TABLE

#undef BOOL
#undef U8
#undef U16
#undef U32
#undef U64
#undef ENUM
#undef ID
#undef FIXED
#undef U32S
#undef RAW
#undef TEXT
#undef BYTES
#undef ARRAY
#undef LIST
#undef NESTED
#undef STRUCT
#undef TABLE
