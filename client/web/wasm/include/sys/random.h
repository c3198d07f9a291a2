/* getrandom() on WASI's random_get, for at most 256 bytes at a time. */
#ifndef QUIPU_CLIENT_WEB_WASM_INCLUDE_SYS_RANDOM_H
#define QUIPU_CLIENT_WEB_WASM_INCLUDE_SYS_RANDOM_H

#include <unistd.h>

static inline ssize_t getrandom(void *p, size_t n, unsigned flags) /* style: random, platform */
{
	(void)flags;
	return getentropy(p, n) ? -1 : (ssize_t)n; /* style: random, platform */
}

#endif
