/* Reads and writes the primitive types of the Kafka protocol. */
#include "gateway/kafka/codec.h"
#include "base/assert.h"
#include "base/codec/big_endian.h"

#include <string.h>

bool kafka_str_is(struct kafka_str s, const char *text)
{
	return s.p && s.len == strlen(text) && !memcmp(s.p, text, s.len);
}

int8_t kafka_get_i8(struct cursor *in)
{
	return (int8_t)cursor_u8(in);
}

int16_t kafka_get_i16(struct cursor *in)
{
	return (int16_t)__builtin_bswap16(cursor_u16(in));
}

int32_t kafka_get_i32(struct cursor *in)
{
	return (int32_t)__builtin_bswap32(cursor_u32(in));
}

int64_t kafka_get_i64(struct cursor *in)
{
	return (int64_t)__builtin_bswap64(cursor_u64(in));
}

static struct kafka_str get_contents(struct cursor *in, int32_t len)
{
	const uint8_t *p;

	if (len == -1)
		return (struct kafka_str){ NULL, 0 };
	if (len < 0)
		in->bad = true;
	p = cursor_bytes(in, (size_t)len);
	return p ? (struct kafka_str){ (const char *)p, (size_t)len } : (struct kafka_str){ "", 0 };
}

struct kafka_str kafka_get_string(struct cursor *in)
{
	int16_t len = kafka_get_i16(in);

	return get_contents(in, len == -1 ? -2 : len);
}

struct kafka_str kafka_get_nullable_string(struct cursor *in)
{
	return get_contents(in, kafka_get_i16(in));
}

struct kafka_str kafka_get_bytes(struct cursor *in)
{
	return get_contents(in, kafka_get_i32(in));
}

int32_t kafka_get_count(struct cursor *in, int32_t max)
{
	int32_t n = kafka_get_i32(in);

	if (n >= -1 && n <= max && n <= (int64_t)cursor_left(in))
		return n;
	in->bad = true;
	return 0;
}

void kafka_put_i8(struct buf *out, int v)
{
	buf_u8(out, (uint8_t)v);
}

void kafka_put_i16(struct buf *out, int v)
{
	buf_u16(out, __builtin_bswap16((uint16_t)v));
}

void kafka_put_i32(struct buf *out, int32_t v)
{
	put_be32(buf_extend(out, 4), (uint32_t)v);
}

void kafka_put_i64(struct buf *out, int64_t v)
{
	put_be64(buf_extend(out, 8), (uint64_t)v);
}

void kafka_put_string(struct buf *out, const char *text)
{
	kafka_put_str(out, (struct kafka_str){ text, text ? strlen(text) : 0 });
}

void kafka_put_str(struct buf *out, struct kafka_str s)
{
	AN(s.len <= INT16_MAX);
	kafka_put_i16(out, s.p ? (int)s.len : -1);
	if (s.p)
		buf_put(out, s.p, s.len);
}

void kafka_put_bytes(struct buf *out, const void *p, size_t n)
{
	kafka_put_i32(out, (int32_t)n);
	buf_put(out, p, n);
}

void kafka_set_i32(struct buf *out, size_t at, int32_t v)
{
	put_be32(out->data + at, (uint32_t)v);
}
