/* Byte ranges, and the unaligned little-endian loads and stores of the binary formats. */
#ifndef QUIPU_BASE_BYTES_H
#define QUIPU_BASE_BYTES_H

#include <stdint.h>
#include <string.h>

static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "only little-endian hosts are supported");

/* Marks a struct whose memory is a stored format. It has no implicit padding, and a pointer to it
 * may be set to any byte of a buffer. It must consist of integers only. */
#define PACKED __attribute__((packed, may_alias))

/* Borrowed bytes. `data` may be NULL if `len` is 0. */
struct bytes {
	const uint8_t *data;
	size_t len;
};

static inline struct bytes bytes_of(const void *data, size_t len)
{
	return (struct bytes){ data, len };
}

/* The bytes of a string, without its NUL. */
static inline struct bytes bytes_text(const char *text)
{
	return bytes_of(text, strlen(text));
}

/* Does not run in constant time. */
static inline bool bytes_equal(struct bytes a, struct bytes b)
{
	return a.len == b.len && (!a.len || memcmp(a.data, b.data, a.len) == 0);
}

static inline uint16_t get_u16(const void *p)
{
	uint16_t v;
	memcpy(&v, p, 2);
	return v;
}
static inline uint32_t get_u32(const void *p)
{
	uint32_t v;
	memcpy(&v, p, 4);
	return v;
}
static inline uint64_t get_u64(const void *p)
{
	uint64_t v;
	memcpy(&v, p, 8);
	return v;
}
static inline void put_u16(void *p, uint16_t v)
{
	memcpy(p, &v, 2);
}
static inline void put_u32(void *p, uint32_t v)
{
	memcpy(p, &v, 4);
}
static inline void put_u64(void *p, uint64_t v)
{
	memcpy(p, &v, 8);
}

#endif
