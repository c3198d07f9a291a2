/* Unaligned big-endian loads and stores. Big-endian integers appear in the messages that
 * signatures cover, and in database keys, so that byte order equals numeric order. See
 * base/bytes.h for little-endian. */
#ifndef QUIPU_BASE_CODEC_BIG_ENDIAN_H
#define QUIPU_BASE_CODEC_BIG_ENDIAN_H

#include "base/bytes.h"

static inline uint32_t get_be32(const void *p)
{
	return __builtin_bswap32(get_u32(p));
}

static inline void put_be32(void *p, uint32_t v)
{
	put_u32(p, __builtin_bswap32(v));
}

static inline uint64_t get_be64(const void *p)
{
	return __builtin_bswap64(get_u64(p));
}

static inline void put_be64(void *p, uint64_t v)
{
	put_u64(p, __builtin_bswap64(v));
}

#endif
