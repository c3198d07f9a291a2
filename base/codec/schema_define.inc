/* Expands TABLE into field descriptors (schema.h). Include it once, after all headers. */
#define FIELD(f, KIND, ...) \
	{ .name = #f, .kind = SCHEMA_##KIND, .offset = offsetof(self, f), \
	  .size = sizeof((self *)0)->f, __VA_ARGS__ },
#define BOOL(f, ...) FIELD(f, BOOL, __VA_ARGS__)
#define U8(f, ...) FIELD(f, UINT, __VA_ARGS__)
#define U16(f, ...) FIELD(f, UINT, __VA_ARGS__)
#define U32(f, ...) FIELD(f, UINT, __VA_ARGS__)
#define U64(f, ...) FIELD(f, UINT, __VA_ARGS__)
#define ENUM(f, type, last, ...) FIELD(f, UINT, .max = last, __VA_ARGS__)
#define ID(f, ...) FIELD(f, ID, __VA_ARGS__)
#define FIXED(f, n, ...) FIELD(f, FIXED, __VA_ARGS__)
#define U32S(f, n, ...) FIELD(f, FIXED, __VA_ARGS__)
#define RAW(f, type) FIELD(f, FIXED, )
#define TEXT(f, n, ...) FIELD(f, TEXT, __VA_ARGS__)
#define BYTES(f, ...) FIELD(f, BYTES, __VA_ARGS__)
#define ARRAY(f, n, ...) FIELD(f, BYTES, .item_size = n, __VA_ARGS__)
#define LIST(f, type, ...) FIELD(f, BYTES, .schema = type##_schema, __VA_ARGS__)
#define NESTED(f, type) FIELD(f, NESTED, .schema = type##_schema)
#define REQUIRED .min = 1
#define SECRET .secret = true

/* The function provides a scope in which the fields can refer to their struct as `self`. */
#define STRUCT(type, ...) \
	const struct schema *type##_schema(void) \
	{ \
		typedef struct type self; \
		static const struct schema_field fields[] = { __VA_ARGS__ }; \
		enum { COUNT = sizeof fields / sizeof(struct schema_field) }; \
		static const struct schema schema = { #type, sizeof(self), fields, COUNT }; \
		static_assert(COUNT <= SCHEMA_FIELDS_MAX, #type " has too many fields"); \
		return &schema; \
	}

#include TABLE
