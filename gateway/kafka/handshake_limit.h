/* Limits the rate of TLS handshakes on the Kafka port, which cost CPU time before the client has
 * authenticated.
 *
 * Each attempt takes a token from the bucket of its address, and each admitted handshake takes one
 * from a shared bucket. An address must leave as many tokens in the shared bucket as it has used of
 * its own, so addresses that flood the port cannot exhaust the share of quieter ones.
 *
 * Addresses from which an auditor has authenticated have separate buckets, which anonymous clients
 * at other addresses cannot drain, however many they are.
 *
 * `address` is a key from sched_address_key(). Call all functions from one thread. */
#ifndef QUIPU_GATEWAY_KAFKA_HANDSHAKE_LIMIT_H
#define QUIPU_GATEWAY_KAFKA_HANDSHAKE_LIMIT_H

#include "gateway/limits/rate_limit.h"

#define HANDSHAKE_ADDRESS_BURST 128
#define HANDSHAKE_SHARED_BURST 256
#define HANDSHAKE_SHARED_REFILL_MS 20
#define HANDSHAKE_KNOWN_SLOTS 1024

struct handshake_limit {
	struct rate_limiter addresses;
	uint64_t unknown_full_ms, known_full_ms; /* the shared buckets (base/token_bucket.h) */
	uint64_t known[HANDSHAKE_KNOWN_SLOTS];	 /* an address replaces an older one in its slot */
};

/* `seed` keys the hash table and must be unpredictable. */
void handshake_limit_init(struct handshake_limit *l, uint64_t seed);
void handshake_limit_release(struct handshake_limit *l);

/* Counts an attempt, and returns true if the handshake may proceed. now_ms is monotonic. */
bool handshake_limit_admit(struct handshake_limit *l, uint64_t address, uint64_t now_ms);

/* Records that an auditor has authenticated from `address`. */
void handshake_limit_mark_known(struct handshake_limit *l, uint64_t address);

#endif
