/* Named limits of requests: a bucket of permits that come back with time, for each key
 * that a limit counts by (an address, a number, an account).  In this gateway's memory
 * alone: a limit that must hold for the cluster stands in a shard's rows.
 *
 *	static const struct limit links = { "device-links", 6, 120000 };
 *	if (!rest_limit(r, &links, &account, 8))
 *		return;         429 `rate` {bucket: "device-links"}, Retry-After
 *
 * The table has a fixed size.  Where it is full the limit with most keys there loses one,
 * that whose permits are soonest all back: it errs to the visitor's side, and a limit with
 * keys without end makes no other one forget. */
#ifndef QUIPU_GATEWAY_LIMITS_H
#define QUIPU_GATEWAY_LIMITS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define LIMITS_KEYS 32768 /* remembered at one time */
#define LIMITS_WAYS 8

struct limit {
	const char *name; /* "device-links": in problems and metrics */
	uint32_t burst;	  /* permits; 0: no limit */
	uint64_t each_ms; /* one comes back */
};

struct limits {
	struct limit_key {
		uint64_t key;	  /* hash of limit and key; 0: free */
		uint64_t full_ms; /* when all permits are back */
	} *keys;
	uint64_t seed;
};

/* How a key stands to a limit. */
struct limit_left {
	uint32_t permits;
	uint64_t full_ms; /* in so long all of them are back */
};

void limits_init(struct limits *l, uint64_t seed);
void limits_release(struct limits *l);
/* Take a permit: 0, or in how many ms there is one.  `left`: what is left then; may be
 * NULL. */
uint64_t limits_take(struct limits *l, const struct limit *b, const void *key, size_t n,
		     uint64_t now_ms, struct limit_left *left);
/* Returns true if `key` has no permit left. Takes none. b->burst must not be 0. */
bool limits_exhausted(struct limits *l, const struct limit *b, const void *key, size_t n,
		      uint64_t now_ms);

#endif
