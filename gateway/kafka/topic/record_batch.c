/* Encodes Kafka record batches. This is the inner loop of a replay, so it formats numbers itself
 * and writes into space that was reserved once per record. */
#include "base/codec/big_endian.h"
#include "base/crypto/hash.h"
#include "gateway/kafka/topic/record_batch.h"

#include <string.h>

#define BATCH_HEADER 61
#define BATCH_LENGTH_END 12 /* the length counts the bytes after this position */
#define BATCH_CRC_END 21    /* and the checksum those after this one */
#define BATCH_MAGIC 2
#define RECORD_LENGTH_MAX 3 /* bytes of the varint that precedes a record */
#define FIELDS_MAX 512	    /* bytes of a record's headers, or of the fields before its value */
#define CRC32C_POLYNOMIAL 0x82f63b78u /* reflected; RFC 3720, section 12.1 */

static_assert(RECORD_PAYLOAD_MAX + 2 * FIELDS_MAX < 1 << 20, "RECORD_LENGTH_MAX is too small");

/* ---- CRC-32C ------------------------------------------------------------------------------ */

static uint32_t crc32c_bytes(uint32_t crc, const uint8_t *p, size_t n)
{
	static thread_local uint32_t table[256];

	if (!table[1]) {
		for (uint32_t i = 0; i < 256; i++) {
			table[i] = i;
			for (int bit = 0; bit < 8; bit++)
				table[i] = table[i] >> 1 ^ (table[i] & 1 ? CRC32C_POLYNOMIAL : 0);
		}
	}
	while (n--)
		crc = crc >> 8 ^ table[(crc ^ *p++) & 0xff];
	return crc;
}

#ifdef __x86_64__
__attribute__((target("sse4.2"))) static uint32_t crc32c_words(uint64_t crc, const uint8_t *p,
							       size_t n)
{
	for (; n >= 8; n -= 8, p += 8)
		crc = __builtin_ia32_crc32di(crc, get_u64(p));
	return crc32c_bytes((uint32_t)crc, p, n);
}
#endif

static uint32_t crc32c(const uint8_t *p, size_t n)
{
#ifdef __x86_64__
	if (__builtin_cpu_supports("sse4.2"))
		return ~crc32c_words(UINT32_MAX, p, n);
#endif
	return ~crc32c_bytes(UINT32_MAX, p, n);
}

/* ---- Fields. Each function returns the end of its output. --------------------------------- */

static uint8_t *put_zigzag(uint8_t *p, int64_t value)
{
	uint64_t v = (uint64_t)value << 1 ^ (value < 0 ? UINT64_MAX : 0);

	for (; v >= 0x80; v >>= 7)
		*p++ = (uint8_t)(v | 0x80);
	*p++ = (uint8_t)v;
	return p;
}

static inline uint8_t *put_text(uint8_t *p, const char *text)
{
	size_t n = strlen(text);

	return mempcpy(put_zigzag(p, (int64_t)n), text, n);
}

static uint8_t *put_hex(uint8_t *p, const uint8_t *bytes, size_t n)
{
	static const uint8_t digits[] = "0123456789abcdef";

	p = put_zigzag(p, 2 * (int64_t)n);
	for (size_t i = 0; i < n; i++) {
		*p++ = digits[bytes[i] >> 4];
		*p++ = digits[bytes[i] & 15];
	}
	return p;
}

static uint8_t *put_id(uint8_t *p, uint64_t id)
{
	uint8_t bytes[8];

	put_be64(bytes, id);
	return put_hex(p, bytes, sizeof bytes);
}

static uint8_t *put_decimal(uint8_t *p, uint64_t v)
{
	uint8_t reversed[20];
	int n = 0;

	do {
		reversed[n++] = (uint8_t)('0' + v % 10);
		v /= 10;
	} while (v);
	p = put_zigzag(p, n);
	while (n)
		*p++ = reversed[--n];
	return p;
}

/* ---- Records ------------------------------------------------------------------------------ */

/* Writes the number of headers and the headers. Those that do not apply are omitted. */
static uint8_t *put_headers(uint8_t *start, const struct record *r)
{
	uint8_t *p = start + 1;
	int n = 2;

	p = put_text(put_text(p, "kind"),
		     r->flags & RECORD_MOVED ? "moved" : record_kind_name(r->kind));
	p = put_decimal(put_text(p, "lamport"), r->lamport);
	if (r->n) {
		p = put_decimal(put_text(p, "n"), r->n);
		n++;
	}
	if (r->sender) {
		p = put_id(put_text(p, "sender"), r->sender);
		p = put_decimal(put_text(p, "device"), r->device);
		p = put_decimal(put_text(p, "seq"), r->seq);
		p = put_decimal(put_text(p, "class"), r->cls);
		p = put_hex(put_text(p, "mid"), r->mid, sizeof r->mid);
		n += 5;
	}
	if (r->part) {
		p = put_decimal(put_text(p, "part"), r->part);
		n++;
	}
	if (r->flags & RECORD_HAS_SOURCE) {
		p = put_decimal(put_text(p, "source_shard"), r->source_shard);
		p = put_decimal(put_text(p, "source_offset"), r->source_offset);
		n += 2;
	}
	if (r->flags & RECORD_REDACTED) {
		p = put_hex(put_text(p, "redacted"), r->content_hash, SHA256_LEN);
		n++;
	}
	put_zigzag(start, n);
	return p;
}

static bool add_record(struct kafka_batch *batch, const struct record *r, size_t limit)
{
	/* Shared between calls, because the build zeroes local arrays on every entry. */
	static thread_local uint8_t front[FIELDS_MAX], headers[FIELDS_MAX];
	bool redacted = r->flags & RECORD_REDACTED;
	size_t value_len = redacted ? 0 : r->payload_len, front_len, headers_len, len, needed;
	struct buf *out = batch->out;
	uint8_t *p = front;

	if (!batch->count) {
		batch->start = out->len;
		batch->base_offset = r->offset;
		batch->base_time_ms = batch->max_time_ms = r->time_ms;
	}
	*p++ = 0; /* attributes */
	p = put_zigzag(p, (int64_t)(r->time_ms - batch->base_time_ms));
	p = put_zigzag(p, batch->count);
	p = r->key ? put_id(p, r->key) : put_zigzag(p, -1);
	p = put_zigzag(p, redacted ? -1 : (int64_t)value_len);
	front_len = (size_t)(p - front);
	headers_len = (size_t)(put_headers(headers, r) - headers);
	len = front_len + value_len + headers_len;

	needed = (batch->count ? 0 : BATCH_HEADER) + RECORD_LENGTH_MAX + len;
	if (out->len + needed > limit)
		return false;
	p = buf_reserve(out, needed);
	p = put_zigzag(batch->count ? p : p + BATCH_HEADER, (int64_t)len);
	p = mempcpy(p, front, front_len);
	if (value_len)
		p = mempcpy(p, r->payload, value_len);
	p = mempcpy(p, headers, headers_len);
	out->len = (size_t)(p - out->data);
	if (r->time_ms > batch->max_time_ms)
		batch->max_time_ms = r->time_ms;
	batch->count++;
	return true;
}

/* A copy from a slot move becomes an empty record. If it were left out, a group could not commit an
 * offset past it, and some clients fail on a batch without records. */
static bool add_placeholder(struct kafka_batch *batch, const struct record *r, size_t limit)
{
	struct record placeholder = { .flags = RECORD_MOVED,
				      .offset = r->offset,
				      .time_ms = r->time_ms,
				      .lamport = r->lamport };

	return add_record(batch, &placeholder, limit);
}

bool kafka_batch_add(struct kafka_batch *batch, const struct record *r, size_t limit)
{
	return r->flags & RECORD_MOVED ? add_placeholder(batch, r, limit) :
					 add_record(batch, r, limit);
}

/* The timestamp type is CreateTime. With LogAppendTime, clients would give all records of the
 * batch the same time. */
void kafka_batch_end(struct kafka_batch *batch)
{
	size_t len = batch->out->len - batch->start;
	uint8_t *p;

	if (!batch->count)
		return;
	p = batch->out->data + batch->start;
	put_be64(p, batch->base_offset);
	put_be32(p + 8, (uint32_t)(len - BATCH_LENGTH_END));
	put_be32(p + 12, (uint32_t)batch->epoch);
	p[16] = BATCH_MAGIC;
	put_u16(p + 21, 0);		    /* attributes */
	put_be32(p + 23, batch->count - 1); /* last offset delta */
	put_be64(p + 27, batch->base_time_ms);
	put_be64(p + 35, batch->max_time_ms);
	memset(p + 43, 0xff, 14); /* no producer ID, producer epoch or base sequence */
	put_be32(p + 57, batch->count);
	put_be32(p + 17, crc32c(p + BATCH_CRC_END, len - BATCH_CRC_END));
}
