/* Compares this process's log.key and number.key with the IDs that shard 0 recorded at their first
 * use. Clients would report any other key as an attack, so a gateway uses its keys only after the
 * comparison (rest_require_keys()). */
#ifndef QUIPU_GATEWAY_ROUTING_KEY_CHECK_H
#define QUIPU_GATEWAY_ROUTING_KEY_CHECK_H

#include "gateway/routing/router.h"
#include "services/keys/keys.h"

/* The owner zeroes it, and sets `own` with key_check_id(). */
struct key_check {
	struct keys_ids own, recorded;
	uint64_t next_query_ms; /* monotonic */
	bool querying;
};

struct wrong_key {
	const char *file; /* the default file name; NULL if no key is known to be wrong */
	uint64_t id;	  /* of this process's key */
};

/* Returns the ID of a public key, which is never 0. It detects mistakes, and not attacks. */
uint64_t key_check_id(const uint8_t public_key[32]);

/* Queries shard 0 every few seconds, because the operator can accept another key. */
void key_check_tick(struct key_check *k, struct router *router);
/* Takes the IDs from a response of shard 0, and logs each key that turns out to be wrong. */
void key_check_update(struct key_check *k, const struct keys_ids *recorded);

/* Returns true if shard 0 has recorded all keys of this process. */
bool key_check_passed(const struct key_check *k);
/* Returns the first key for which shard 0 has recorded another ID. */
struct wrong_key key_check_wrong_key(const struct key_check *k);

#endif
