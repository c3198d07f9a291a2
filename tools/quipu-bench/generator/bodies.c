/* Generates the random bytes from which the load generator takes its message bodies. */
#include "tools/quipu-bench/generator/bodies.h"

#include "base/alloc.h"
#include "base/rand.h"

/* The pool is large, so the bodies in a batch rarely overlap. Like real ciphertext, they gain
 * nothing from compression. */
uint8_t *bench_pool(size_t max_body, uint64_t seed)
{
	uint8_t *p = xmalloc(POOL_BYTES + max_body);
	struct rand r;

	rand_seeded(&r, seed);
	rand_fill(&r, p, POOL_BYTES + max_body);
	return p;
}
