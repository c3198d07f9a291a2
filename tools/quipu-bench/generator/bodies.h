/* A benchmark's message bodies are slices of one large block of random bytes, the pool. A message's
 * tag, a number chosen by its sender, determines its slice, so recipients need no copy of it. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_BODIES_H
#define QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_BODIES_H

#include <stddef.h>
#include <stdint.h>

#define POOL_BITS 24
#define POOL_BYTES (1u << POOL_BITS)

/* Returns reproducible random bytes from which message bodies of up to `max_body` bytes are
 * taken. The caller frees the pool. */
uint8_t *bench_pool(size_t max_body, uint64_t seed);

/* Returns the body of the message with this tag. Recipients use it to verify deliveries. */
static inline const uint8_t *bench_body(const uint8_t *pool, uint64_t tag)
{
	return pool + (tag * 0x9e3779b97f4a7c15u >> (64 - POOL_BITS));
}

#endif
