/* Unaligned little-endian loads and stores, as used by the file formats and the peer protocol. */
#ifndef QUIPU_BASE_BYTES_H
#define QUIPU_BASE_BYTES_H

#include <stdint.h>
#include <string.h>

_Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "only little-endian hosts are supported");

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
