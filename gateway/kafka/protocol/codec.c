/* Interprets the layouts of Kafka messages. The depth of the recursion is that of the table. */
#include "gateway/kafka/protocol/codec.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <stdlib.h>

#define API_VERSIONS_KEY 18
#define ARRAY_FIELDS_MAX 8 /* different arrays in one message */

struct kafka_block {
	struct kafka_block *next;
	alignas(max_align_t) uint8_t data[];
};

/* Has the layout of every struct kafka_NAME_array. */
struct array {
	uint8_t *items;
	int32_t n;
	bool null;
};

struct codec {
	int version;
	bool flexible;
	struct buf *out;
	struct cursor in;
	struct kafka_pool *pool;
	struct {
		const struct kafka_field *field;
		int64_t items;
	} totals[ARRAY_FIELDS_MAX];
};

void *kafka_pool_alloc(struct kafka_pool *pool, size_t size)
{
	struct kafka_block *block;

	if (!size)
		return NULL;
	block = xcalloc(1, sizeof *block + size);
	block->next = pool->blocks;
	pool->blocks = block;
	pool->bytes += sizeof *block + size;
	return block->data;
}

void kafka_pool_release(struct kafka_pool *pool)
{
	for (struct kafka_block *block = pool->blocks, *next; block; block = next) {
		next = block->next;
		free(block);
	}
	*pool = (struct kafka_pool){ 0 };
}

static bool is_present(const struct codec *c, const struct kafka_field *f)
{
	return c->version >= f->since && (!f->until_1 || c->version < f->until_1);
}

static bool is_nullable(const struct codec *c, const struct kafka_field *f)
{
	return f->nullable_1 && c->version >= f->nullable_1 - 1;
}

/* A client reads the response to ApiVersions before it knows the broker's versions, so that header
 * never has tagged fields. */
static bool header_has_tags(const struct kafka_api *api, enum kafka_direction direction)
{
	return direction == KAFKA_REQUEST || api->key != API_VERSIONS_KEY;
}

/* ---- Decoding ----------------------------------------------------------------------------- */

static int64_t get_int(struct cursor *in, size_t size)
{
	uint64_t v = 0;

	AN(size >= 1 && size <= sizeof v);
	cursor_copy(in, &v, size);
	return (int64_t)__builtin_bswap64(v) >> (64 - 8 * size);
}

/* Returns -1 for null. Every item takes a byte, so a length cannot exceed the rest of the input. */
static int64_t get_length(struct codec *c, const struct kafka_field *f)
{
	int64_t n = c->flexible ? (int64_t)cursor_varint32(&c->in) - 1 :
				  get_int(&c->in, f->kind == KAFKA_STRING ? 2 : 4);

	if (n < (is_nullable(c, f) ? -1 : 0) || n > (int64_t)cursor_left(&c->in) ||
	    (f->kind == KAFKA_STRING && n > INT16_MAX))
		c->in.bad = true;
	return c->in.bad ? 0 : n;
}

static struct kafka_str get_str(struct codec *c, const struct kafka_field *f)
{
	int64_t n = get_length(c, f);

	if (n < 0)
		return (struct kafka_str){ 0 };
	return (struct kafka_str){ (const char *)cursor_bytes(&c->in, (size_t)n), (size_t)n };
}

static void skip_tags(struct codec *c)
{
	size_t len;

	for (uint32_t n = c->flexible ? cursor_varint32(&c->in) : 0; n && !c->in.bad; n--) {
		cursor_varint32(&c->in);
		cursor_lv(&c->in, SIZE_MAX, &len);
	}
}

/* Adds n to the items that the message has in field `f`. Returns false above the limit. */
static bool count_items(struct codec *c, const struct kafka_field *f, int64_t n)
{
	size_t i = 0;

	while (c->totals[i].field && c->totals[i].field != f)
		AN(++i < ARRAY_FIELDS_MAX);
	c->totals[i].field = f;
	c->totals[i].items += n;
	return c->totals[i].items <= (f->max ? f->max : KAFKA_PARTITIONS_MAX);
}

static void get_fields(struct codec *c, const struct kafka_layout *layout, uint8_t *value);

static struct array get_array(struct codec *c, const struct kafka_field *f)
{
	const struct kafka_layout *item = f->item();
	bool single = c->version < f->single_until_1;
	int64_t n = single ? 1 : get_length(c, f);
	struct array array = { .null = n < 0 };

	if (n > 0 && !count_items(c, f, n))
		c->in.bad = true;
	if (n <= 0 || c->in.bad)
		return array;
	array.items = kafka_pool_alloc(c->pool, (size_t)n * item->size);
	while (array.n < n && !c->in.bad) {
		get_fields(c, item, array.items + (size_t)array.n++ * item->size);
		if (!single && !f->bare)
			skip_tags(c);
	}
	return array;
}

static void get_fields(struct codec *c, const struct kafka_layout *layout, uint8_t *value)
{
	for (size_t i = 0; i < layout->n_fields; i++) {
		const struct kafka_field *f = &layout->fields[i];
		union {
			int64_t integer; /* the host is little-endian */
			struct kafka_uuid uuid;
			struct kafka_str str;
			struct array array;
		} v = { .integer = f->absent };

		if (is_present(c, f)) {
			if (f->kind == KAFKA_BOOL)
				v.integer = cursor_u8(&c->in) != 0;
			else if (f->kind == KAFKA_INT)
				v.integer = get_int(&c->in, f->size);
			else if (f->kind == KAFKA_UUID)
				cursor_copy(&c->in, &v.uuid, sizeof v.uuid);
			else if (f->kind == KAFKA_ARRAY)
				v.array = get_array(c, f);
			else
				v.str = get_str(c, f);
		} else if (!f->absent) {
			continue;
		}
		memcpy(value + f->offset, &v, f->size);
	}
}

/* The client ID has a fixed-size length in all versions. */
static const struct kafka_field client_id = { .kind = KAFKA_STRING, .nullable_1 = 1 };

bool kafka_decode_header(struct cursor *in, struct kafka_header *header)
{
	struct codec c = { .in = *in };

	header->key = (int16_t)get_int(&c.in, 2);
	header->version = (int16_t)get_int(&c.in, 2);
	header->correlation_id = (int32_t)get_int(&c.in, 4);
	header->client_id = get_str(&c, &client_id);
	*in = c.in;
	return !in->bad;
}

bool kafka_decode(struct cursor in, const struct kafka_api *api, int version,
		  enum kafka_direction direction, void *value, struct kafka_pool *pool)
{
	const struct kafka_layout *layout = direction == KAFKA_REQUEST ? api->request() :
									 api->response();
	struct codec c = { version, version >= api->flexible_version, .in = in, .pool = pool };

	if (!layout->n_fields)
		return true;
	if (header_has_tags(api, direction))
		skip_tags(&c);
	get_fields(&c, layout, value);
	skip_tags(&c);
	/* Kafka ignores further bytes, which librdkafka sends when it asks for all topics. */
	return !c.in.bad;
}

/* ---- Encoding ----------------------------------------------------------------------------- */

static void put_int(struct buf *out, int64_t v, size_t size)
{
	uint64_t swapped = __builtin_bswap64((uint64_t)v << (64 - 8 * size));

	buf_put(out, &swapped, size);
}

static void put_length(const struct codec *c, const struct kafka_field *f, size_t len, bool null)
{
	int64_t n = null && is_nullable(c, f) ? -1 : (int64_t)len;

	AN(n <= (f->kind == KAFKA_STRING ? INT16_MAX : INT32_MAX));
	if (c->flexible)
		buf_varint(c->out, (uint64_t)(n + 1));
	else
		put_int(c->out, n, f->kind == KAFKA_STRING ? 2 : 4);
}

static void put_str(const struct codec *c, const struct kafka_field *f, struct kafka_str s)
{
	put_length(c, f, s.len, !s.p);
	buf_put(c->out, s.p, s.len);
}

static void put_no_tags(const struct codec *c)
{
	if (c->flexible)
		buf_u8(c->out, 0);
}

static void put_fields(const struct codec *c, const struct kafka_layout *layout,
		       const uint8_t *value)
{
	for (size_t i = 0; i < layout->n_fields; i++) {
		const struct kafka_field *f = &layout->fields[i];
		bool single = c->version < f->single_until_1;
		union {
			int64_t integer;
			struct kafka_str str;
			struct array array;
		} v = { 0 };

		if (!is_present(c, f))
			continue;
		memcpy(&v, value + f->offset, f->size);
		if (f->kind == KAFKA_BOOL || f->kind == KAFKA_INT) {
			put_int(c->out, f->always ? f->always : v.integer, f->size);
		} else if (f->kind == KAFKA_UUID) {
			buf_put(c->out, value + f->offset, f->size);
		} else if (f->kind != KAFKA_ARRAY) {
			put_str(c, f, v.str);
		} else if (single) {
			AN(v.array.n == 1);
			put_fields(c, f->item(), v.array.items);
		} else {
			put_length(c, f, (size_t)v.array.n, v.array.null);
			for (size_t k = 0; k < (size_t)v.array.n; k++) {
				put_fields(c, f->item(), v.array.items + k * f->item()->size);
				if (!f->bare)
					put_no_tags(c);
			}
		}
	}
}

void kafka_encode_header(struct buf *out, const struct kafka_header *header)
{
	put_int(out, header->key, 2);
	put_int(out, header->version, 2);
	put_int(out, header->correlation_id, 4);
	put_str(&(struct codec){ .out = out }, &client_id, header->client_id);
}

void kafka_encode(struct buf *out, const struct kafka_api *api, int version,
		  enum kafka_direction direction, const void *value)
{
	const struct codec c = { version, version >= api->flexible_version, .out = out };

	if (header_has_tags(api, direction))
		put_no_tags(&c);
	put_fields(&c, direction == KAFKA_REQUEST ? api->request() : api->response(), value);
	put_no_tags(&c);
}
