/* Decodes and encodes the structs of messages.tbl in any version of their API. Integers are
 * big-endian and signed. A flexible version (KIP-482) has varint lengths, and ends each struct with
 * tagged fields, which the decoder skips and the encoder omits.
 *
 *   field              C type
 *   BOOL, I8 to I64    bool, int8_t to int64_t
 *   UUID               struct kafka_uuid
 *   STRING, BYTES      struct kafka_str
 *   ARRAY(f, name)     struct kafka_NAME_array: `items`, their number `n`, and `null`
 *   NO_ITEMS           an array of a response that is always empty
 *   MOVED(field)       none: the position or form that a later field has in other versions
 *
 *   option             meaning
 *   SINCE, UNTIL       the first and last version with the field. In others it is decoded as zero.
 *   DEFAULT            replaces that zero
 *   ALWAYS             the value that is encoded, whatever the struct holds
 *   NULLABLE           the first version that allows null. In others, null is encoded as empty.
 *   BARE               the items are plain values, without tagged fields
 *   SINGLE_UNTIL       the last version that has the fields of one item in place of the array
 *   FEW, .max          lower the limit of an array from KAFKA_PARTITIONS_MAX to KAFKA_TOPICS_MAX or
 *                      another. A limit applies to the sum over all instances in a message. */
#ifndef QUIPU_GATEWAY_KAFKA_PROTOCOL_CODEC_H
#define QUIPU_GATEWAY_KAFKA_PROTOCOL_CODEC_H

#include "base/buf.h"
#include "base/cursor.h"

#define KAFKA_TOPICS_MAX 256	  /* topics, groups, members or other resources per request */
#define KAFKA_PARTITIONS_MAX 4096 /* partitions or settings per request */
#define KAFKA_PROTOCOLS_MAX 16	  /* assignors that a member of a group may offer */

/* Borrowed bytes without a terminator. `p` is NULL for null. A STRING has at most INT16_MAX. */
struct kafka_str {
	const char *p;
	size_t len;
};

struct kafka_uuid {
	uint8_t bytes[16]; /* all zero for none */
};

/* Borrows `text`, which may be NULL. */
static inline struct kafka_str kafka_text(const char *text)
{
	return (struct kafka_str){ text, text ? strlen(text) : 0 };
}

/* Returns true if `s` is not null and equals `text`. */
static inline bool kafka_str_is(struct kafka_str s, const char *text)
{
	return s.p && s.len == strlen(text) && !memcmp(s.p, text, s.len);
}

/* Memory that is released all at once. Zero it before the first use. */
struct kafka_pool {
	struct kafka_block *blocks;
	size_t bytes;
};

/* Returns `size` zeroed bytes, or NULL if `size` is 0. */
void *kafka_pool_alloc(struct kafka_pool *pool, size_t size);
void kafka_pool_release(struct kafka_pool *pool);

struct kafka_field {
	enum { KAFKA_BOOL, KAFKA_INT, KAFKA_UUID, KAFKA_STRING, KAFKA_BYTES, KAFKA_ARRAY } kind;
	size_t offset, size;			  /* of the struct's member */
	const struct kafka_layout *(*item)(void); /* of an array */
	int since;
	int until_1, nullable_1, single_until_1; /* the option plus 1, or 0 without it */
	int absent, always, max;
	bool bare;
};

struct kafka_layout {
	size_t size; /* of the struct */
	const struct kafka_field *fields;
	size_t n_fields;
};

struct kafka_api {
	const char *name;
	int16_t key, min_version, max_version, flexible_version;
	const struct kafka_layout *(*request)(void), *(*response)(void);
};

struct kafka_header {
	int16_t key, version;
	int32_t correlation_id;
	struct kafka_str client_id;
};

/* Reads a request's header, up to its tagged fields. Returns false if it is malformed. */
bool kafka_decode_header(struct cursor *in, struct kafka_header *header);
/* Appends the same. */
void kafka_encode_header(struct buf *out, const struct kafka_header *header);

enum kafka_direction { KAFKA_REQUEST, KAFKA_RESPONSE };

/* Reads the tagged fields of a header and the message after them into the zeroed struct `value`.
 * Its strings point into the input, and its arrays into `pool`. `version` must be from 0 to the
 * API's last. Returns false if the input is malformed or exceeds a limit. */
bool kafka_decode(struct cursor in, const struct kafka_api *api, int version,
		  enum kafka_direction direction, void *value, struct kafka_pool *pool);
/* Appends what kafka_decode() reads. */
void kafka_encode(struct buf *out, const struct kafka_api *api, int version,
		  enum kafka_direction direction, const void *value);

#endif
