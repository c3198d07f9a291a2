/* The primitive types, API keys and error codes of the Kafka protocol
 * (https://kafka.apache.org/protocol). Integers are big-endian and signed. Only the API versions
 * without tagged fields are served, so the compact types are absent.
 *
 * A failed read sets the cursor's sticky `bad` flag and returns zero or an empty string. */
#ifndef QUIPU_GATEWAY_KAFKA_CODEC_H
#define QUIPU_GATEWAY_KAFKA_CODEC_H

#include "base/buf.h"
#include "base/cursor.h"

enum kafka_api_key {
	KAFKA_PRODUCE = 0,
	KAFKA_FETCH = 1,
	KAFKA_LIST_OFFSETS = 2,
	KAFKA_METADATA = 3,
	KAFKA_OFFSET_COMMIT = 8,
	KAFKA_OFFSET_FETCH = 9,
	KAFKA_FIND_COORDINATOR = 10,
	KAFKA_JOIN_GROUP = 11,
	KAFKA_HEARTBEAT = 12,
	KAFKA_LEAVE_GROUP = 13,
	KAFKA_SYNC_GROUP = 14,
	KAFKA_DESCRIBE_GROUPS = 15,
	KAFKA_LIST_GROUPS = 16,
	KAFKA_SASL_HANDSHAKE = 17,
	KAFKA_API_VERSIONS = 18,
	KAFKA_CREATE_TOPICS = 19,
	KAFKA_DELETE_TOPICS = 20,
	KAFKA_DELETE_RECORDS = 21,
	KAFKA_INIT_PRODUCER_ID = 22,
	KAFKA_OFFSET_FOR_LEADER_EPOCH = 23,
	KAFKA_DESCRIBE_CONFIGS = 32,
	KAFKA_ALTER_CONFIGS = 33,
	KAFKA_SASL_AUTHENTICATE = 36,
	KAFKA_CREATE_PARTITIONS = 37,
	KAFKA_DELETE_GROUPS = 42,
	KAFKA_INCREMENTAL_ALTER_CONFIGS = 44,
};

enum kafka_error {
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
	KAFKA_SASL_AUTHENTICATION_FAILED = 58,
	KAFKA_NON_EMPTY_GROUP = 68,
	KAFKA_GROUP_ID_NOT_FOUND = 69,
	KAFKA_FETCH_SESSION_ID_NOT_FOUND = 70,
	KAFKA_FENCED_LEADER_EPOCH = 74,
	KAFKA_UNKNOWN_LEADER_EPOCH = 75,
	KAFKA_GROUP_MAX_SIZE_REACHED = 81,
	KAFKA_FENCED_INSTANCE_ID = 82,
};

/* The value of an authorized_operations field that was not computed. */
#define KAFKA_OPERATIONS_OMITTED INT32_MIN

/* A STRING or BYTES field. It points into the request and has no terminator. `p` is NULL for
 * null. */
struct kafka_str {
	const char *p;
	size_t len;
};

/* Returns true if `s` is not null and equals `text`. */
bool kafka_str_is(struct kafka_str s, const char *text);

int8_t kafka_get_i8(struct cursor *in);
int16_t kafka_get_i16(struct cursor *in);
int32_t kafka_get_i32(struct cursor *in);
int64_t kafka_get_i64(struct cursor *in);
/* Reads a STRING. Null is an error, so the result's `p` is never NULL. */
struct kafka_str kafka_get_string(struct cursor *in);
struct kafka_str kafka_get_nullable_string(struct cursor *in);
/* Reads BYTES or NULLABLE_BYTES. */
struct kafka_str kafka_get_bytes(struct cursor *in);
/* Reads the length of an ARRAY, which is -1 for null. A length that exceeds `max` or the number
 * of remaining bytes is an error. */
int32_t kafka_get_count(struct cursor *in, int32_t max);

void kafka_put_i8(struct buf *out, int v);
void kafka_put_i16(struct buf *out, int v);
void kafka_put_i32(struct buf *out, int32_t v);
void kafka_put_i64(struct buf *out, int64_t v);
/* Append a STRING of at most INT16_MAX bytes, or null if the pointer is NULL. */
void kafka_put_string(struct buf *out, const char *text);
void kafka_put_str(struct buf *out, struct kafka_str s);
/* Appends BYTES, which are never null. */
void kafka_put_bytes(struct buf *out, const void *p, size_t n);
/* Overwrites a field that was appended when out->len was `at`. */
void kafka_set_i32(struct buf *out, size_t at, int32_t v);

#endif
