/* Expands messages.tbl into the layouts that codec.c interprets. */
#include "gateway/kafka/protocol/messages.h"

/* clang-format off */
#define FIELD(f, KIND, ...) \
	{ .kind = KAFKA_##KIND, .offset = offsetof(self, f), .size = sizeof((self *)0)->f, \
	  __VA_ARGS__ },
#define BOOL(f, ...) FIELD(f, BOOL, __VA_ARGS__)
#define I8(f, ...) FIELD(f, INT, __VA_ARGS__)
#define I16 I8
#define I32 I8
#define I64 I8
#define UUID(f, ...) FIELD(f, UUID, __VA_ARGS__)
#define STRING(f, ...) FIELD(f, STRING, __VA_ARGS__)
#define BYTES(f, ...) FIELD(f, BYTES, __VA_ARGS__)
#define ARRAY(f, type, ...) FIELD(f, ARRAY, .item = type##_layout, __VA_ARGS__)
#define NO_ITEMS(f, ...) ARRAY(f, index, __VA_ARGS__)
#define MOVED(...) __VA_ARGS__
#define REQUEST(...) __VA_ARGS__
#define RESPONSE(...) __VA_ARGS__

#define SINCE(version) .since = (version)
#define UNTIL(version) .until_1 = ((version) + 1)
#define NULLABLE(version) .nullable_1 = ((version) + 1)
#define SINGLE_UNTIL(version) .single_until_1 = ((version) + 1)
#define DEFAULT(value) .absent = (value)
#define ALWAYS(value) .always = (value)
#define BARE .bare = true
#define FEW .max = KAFKA_TOPICS_MAX
#define NEVER INT16_MAX

/* The function provides a scope in which the fields can refer to their struct as `self`. */
#define STRUCT(type, ...) \
	static const struct kafka_layout *type##_layout(void) \
	{ \
		typedef struct kafka_##type self; /* style: typedef, for FIELD() */ \
		static const struct kafka_field fields[] = { __VA_ARGS__ }; \
		static const struct kafka_layout layout = { \
			sizeof(self), fields, sizeof fields / sizeof(struct kafka_field) }; \
		return &layout; \
	}
#define API(key, api, title, min, max, flexible, note, request, response) \
	STRUCT(api##_request, request) \
	STRUCT(api##_response, response) \
	const struct kafka_api kafka_##api##_api = { \
		title, key, min, max, flexible, api##_request_layout, api##_response_layout };
/* clang-format on */
#include "gateway/kafka/protocol/messages.tbl"

const struct kafka_api *const kafka_apis[] = {
#define STRUCT(...)
#define API(key, api, ...) &kafka_##api##_api,
#include "gateway/kafka/protocol/messages.tbl"
};
