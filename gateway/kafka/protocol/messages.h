/* The structs that messages.tbl declares, and the constants of the Kafka protocol. */
#ifndef QUIPU_GATEWAY_KAFKA_PROTOCOL_MESSAGES_H
#define QUIPU_GATEWAY_KAFKA_PROTOCOL_MESSAGES_H

#include "gateway/kafka/protocol/codec.h"

enum kafka_error : int16_t {
	KAFKA_UNKNOWN_SERVER_ERROR = -1,
	KAFKA_NONE = 0,
	KAFKA_OFFSET_OUT_OF_RANGE = 1,
	KAFKA_UNKNOWN_TOPIC_OR_PARTITION = 3,
	KAFKA_LEADER_NOT_AVAILABLE = 5,
	KAFKA_NOT_LEADER_OR_FOLLOWER = 6,
	KAFKA_OFFSET_METADATA_TOO_LARGE = 12,
	KAFKA_COORDINATOR_LOAD_IN_PROGRESS = 14,
	KAFKA_COORDINATOR_NOT_AVAILABLE = 15,
	KAFKA_NOT_COORDINATOR = 16,
	KAFKA_ILLEGAL_GENERATION = 22,
	KAFKA_INCONSISTENT_GROUP_PROTOCOL = 23,
	KAFKA_INVALID_GROUP_ID = 24,
	KAFKA_UNKNOWN_MEMBER_ID = 25,
	KAFKA_INVALID_SESSION_TIMEOUT = 26,
	KAFKA_REBALANCE_IN_PROGRESS = 27,
	KAFKA_TOPIC_AUTHORIZATION_FAILED = 29,
	KAFKA_GROUP_AUTHORIZATION_FAILED = 30,
	KAFKA_CLUSTER_AUTHORIZATION_FAILED = 31,
	KAFKA_UNSUPPORTED_SASL_MECHANISM = 33,
	KAFKA_ILLEGAL_SASL_STATE = 34,
	KAFKA_UNSUPPORTED_VERSION = 35,
	KAFKA_INVALID_REQUEST = 42,
	KAFKA_POLICY_VIOLATION = 44,
	KAFKA_TRANSACTIONAL_ID_AUTHORIZATION_FAILED = 53,
	KAFKA_SECURITY_DISABLED = 54,
	KAFKA_SASL_AUTHENTICATION_FAILED = 58,
	KAFKA_NON_EMPTY_GROUP = 68,
	KAFKA_GROUP_ID_NOT_FOUND = 69,
	KAFKA_FETCH_SESSION_ID_NOT_FOUND = 70,
	KAFKA_FENCED_LEADER_EPOCH = 74,
	KAFKA_UNKNOWN_LEADER_EPOCH = 75,
	KAFKA_GROUP_MAX_SIZE_REACHED = 81,
	KAFKA_FENCED_INSTANCE_ID = 82,
	KAFKA_GROUP_SUBSCRIBED_TO_TOPIC = 86,
	KAFKA_RESOURCE_NOT_FOUND = 91,
	KAFKA_UNKNOWN_TOPIC_ID = 100,
};

/* The resource types of the configuration APIs. */
enum { KAFKA_RESOURCE_TOPIC = 2, KAFKA_RESOURCE_BROKER = 4 };

/* The bits of an authorized_operations field (KIP-430). */
enum {
	KAFKA_MAY_READ = 1 << 3,
	KAFKA_MAY_DELETE = 1 << 6,
	KAFKA_MAY_DESCRIBE = 1 << 8,
	KAFKA_MAY_DESCRIBE_CONFIGS = 1 << 10,
	KAFKA_OPERATIONS_OMITTED = INT32_MIN, /* the client did not ask */
};

#define BOOL(f, ...) bool f;
#define I8(f, ...) int8_t f;
#define I16(f, ...) int16_t f;
#define I32(f, ...) int32_t f;
#define I64(f, ...) int64_t f;
#define UUID(f, ...) struct kafka_uuid f;
#define STRING(f, ...) struct kafka_str f;
#define BYTES(f, ...) struct kafka_str f;
#define ARRAY(f, type, ...) struct kafka_##type##_array f;
#define NO_ITEMS(f, ...) ARRAY(f, index)
#define MOVED(...)
#define REQUEST(...) __VA_ARGS__
#define RESPONSE(...) __VA_ARGS__
/* clang-format off */
#define STRUCT(type, ...) \
	struct kafka_##type { __VA_ARGS__ }; \
	struct kafka_##type##_array { struct kafka_##type *items; int32_t n; bool null; };
#define API(key, api, title, min, max, flexible, note, request, response) \
	struct kafka_##api##_request { request }; \
	struct kafka_##api##_response { response }; \
	extern const struct kafka_api kafka_##api##_api;
/* clang-format on */
#include "gateway/kafka/protocol/messages.tbl"
#undef BOOL
#undef I8
#undef I16
#undef I32
#undef I64
#undef UUID
#undef STRING
#undef BYTES
#undef ARRAY
#undef NO_ITEMS
#undef MOVED
#undef REQUEST
#undef RESPONSE

union kafka_any_request {
#define STRUCT(...)
#define API(key, api, ...) struct kafka_##api##_request api;
#include "gateway/kafka/protocol/messages.tbl"
};

union kafka_any_response {
#define STRUCT(...)
#define API(key, api, ...) struct kafka_##api##_response api;
#include "gateway/kafka/protocol/messages.tbl"
};

enum {
	KAFKA_APIS = 0
#define STRUCT(...)
#define API(...) +1 /* NOLINT(bugprone-macro-parentheses) */
#include "gateway/kafka/protocol/messages.tbl"
};

/* In the order of the table. */
extern const struct kafka_api *const kafka_apis[KAFKA_APIS];

#endif
