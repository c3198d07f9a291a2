/* Admits TLS handshakes on the Kafka port; see handshake_limit.h. */
#include "gateway/kafka/handshake_limit.h"
#include "base/token_bucket.h"

static const struct rate_limit unknown_limit = { "unknown", HANDSHAKE_ADDRESS_BURST, 1000 };
static const struct rate_limit known_limit = { "known", HANDSHAKE_ADDRESS_BURST, 100 };

void handshake_limit_init(struct handshake_limit *l, uint64_t seed)
{
	*l = (struct handshake_limit){ 0 };
	rate_limiter_init(&l->addresses, 0, seed);
}

void handshake_limit_release(struct handshake_limit *l)
{
	rate_limiter_release(&l->addresses);
}

bool handshake_limit_admit(struct handshake_limit *l, uint64_t address, uint64_t now_ms)
{
	bool known = l->known[address % HANDSHAKE_KNOWN_SLOTS] == address;
	struct rate_status status;
	uint32_t used;

	if (rate_limit_take(&l->addresses, known ? &known_limit : &unknown_limit, &address,
			    sizeof address, now_ms, &status))
		return false;
	used = HANDSHAKE_ADDRESS_BURST - status.tokens;
	return !token_bucket_take(known ? &l->known_full_ms : &l->unknown_full_ms, now_ms,
				  HANDSHAKE_SHARED_BURST - used, HANDSHAKE_SHARED_REFILL_MS);
}

void handshake_limit_mark_known(struct handshake_limit *l, uint64_t address)
{
	l->known[address % HANDSHAKE_KNOWN_SLOTS] = address;
}
