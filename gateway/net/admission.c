#include "gateway/net/admission.h"
#include "base/alloc.h"
#include "base/crypto/hash.h"

#include <stdlib.h>
#include <string.h>

void admit_init(struct admit *a, uint32_t burst, uint64_t seed)
{
	a->burst = burst;
	a->buckets = xcalloc(ADMIT_BUCKETS, sizeof *a->buckets);
	a->seed = seed;
}

void admit_release(struct admit *a)
{
	free(a->buckets);
	a->buckets = NULL;
}

void admit_key(const struct in6_addr *client, uint8_t out[8])
{
	static const uint8_t zeros[8];

	/* ::/64 holds mapped IPv4, "::1" and "::", which differ only in their low half.
	 * As a prefix, that half lies in the reserved ::/8, so it collides with no network. */
	memcpy(out, client->s6_addr + (memcmp(client->s6_addr, zeros, 8) ? 0 : 8), 8);
}

bool admit_connect(struct admit *a, const struct in6_addr *client, uint64_t now_ms)
{
	uint8_t bytes[16];
	struct admit_bucket *b;
	uint64_t key, more;

	if (!a->burst)
		return true;
	admit_key(client, bytes);
	memcpy(bytes + 8, &a->seed, 8);
	key = xxh3(bytes, sizeof bytes) | 1;
	/* Two addresses of one slot push each other out: that errs to the
	 * visitor's side and needs no list to walk. */
	b = &a->buckets[key / 2 % ADMIT_BUCKETS];
	if (b->key != key) {
		b->key = key;
		b->permits = a->burst;
		b->at_ms = now_ms;
	}
	more = (now_ms - b->at_ms) * a->burst / (ADMIT_REFILL_S * 1000);
	if (more) {
		b->permits = more + b->permits > a->burst ? a->burst : b->permits + (uint32_t)more;
		b->at_ms += more * ADMIT_REFILL_S * 1000 / a->burst;
	}
	if (!b->permits)
		return false;
	b->permits--;
	return true;
}
