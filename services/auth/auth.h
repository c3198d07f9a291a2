/* Commands and queries of the authentication service: phone number verification, registration,
 * token refresh, device linking and contact discovery.
 *
 * Phone numbers are never stored. A number is identified by its "tag", a prefix of its OPRF
 * output (base/crypto/oprf.h) under a key that only the gateways hold.
 *
 * A registration spans two shards. The gateway verifies and claims the number in the shard of
 * its tag, then registers the device in the shard of the account. Each step can be retried: the
 * claim is stored with the verification, and it yields a generation number that lets the
 * account's shard reject an outdated registration. Linking a device likewise spans the shard of
 * the link request and that of the account.
 *
 * A registration lock is a PIN that a later registration of the same number must present. A
 * device epoch is the counter in a device's access token; a command with an outdated one fails. */
#ifndef QUIPU_SERVICES_AUTH_AUTH_H
#define QUIPU_SERVICES_AUTH_AUTH_H

#include "base/crypto/sign.h"
#include "base/proto/backup.h"
#include "services/operation.h"

#define AUTH_CODE_MS 600000u /* lifetime of a code, and of a completed verification */
#define AUTH_TRIES 5	     /* attempts per code */
#define AUTH_SESSIONS 4	     /* concurrent verifications per number */
/* A registration lock expires when the account has been idle for this long. */
#define AUTH_LOCK_IDLE_MS (7ull * 86400 * 1000)
/* A seal cannot evict devices that were in use this long after it was issued. */
#define AUTH_SEAL_MS (60ull * 86400 * 1000)
#define AUTH_LOCK_TRIES 10	   /* PIN attempts per day */
#define AUTH_LOOKUPS_PER_DAY 5000  /* discovery lookups per account and day */
#define AUTH_LINK_MS 300000u	   /* lifetime of a link request */
#define AUTH_LINK_REQUEST_MAX 4096 /* bytes in a link request */
#define AUTH_LINK_MESSAGE_MAX 8192 /* bytes in each of its messages */

/* The discovery directory (discovery.c) maps a tag to the account ID XOR a mask. Only a client
 * that knows the phone number can obtain the tag and the mask. Tags that share this many
 * leading bits are in the same shard. */
#define AUTH_PREFIX_BITS_MIN 4
#define AUTH_BUCKET_MAX 128	  /* a bucket with more entries is split */
#define AUTH_BUCKET_ENTRY_SIZE 24 /* tag (16 bytes), masked account ID (u64) */

/* The encrypted messages that two devices exchange through a link request, in this order. */
enum auth_link_step { AUTH_LINK_OFFER, AUTH_LINK_ACCEPTANCE, AUTH_LINK_GRANT, AUTH_LINK_STEPS };

enum auth_refresh_effect {
	AUTH_REFRESH_USED,    /* refused: the token has been used */
	AUTH_REFRESH_LOST,    /* refused: the device must present auth_epoch_token() instead */
	AUTH_REFRESH_REPEATS, /* a retry of the latest rotation */
	AUTH_REFRESH_ROTATES,
	AUTH_REFRESH_REMOVES, /* the device asks for its own removal */
};

/* Writes the public value that replaces the refresh token in a device's first refresh of a cluster
 * epoch. The device signs it, which shows that the request was made in that epoch. */
void auth_epoch_token(uint32_t cluster_epoch, uint8_t token[32]);

/* Returns the nonzero key that selects the shard of a link request. */
static inline uint64_t auth_link_shard_key(const uint8_t id[16])
{
	return get_u64(id) ? get_u64(id) : 1;
}

/* Returns that key for a phone number. Reads only the first byte of the tag, so that each bucket of
 * the discovery directory lies in one shard. */
static inline uint64_t auth_number_shard_key(const uint8_t *tag)
{
	return 1 + (tag[0] >> (8 - AUTH_PREFIX_BITS_MIN));
}

#define TABLE "services/auth/auth.tbl"
#include "services/operation_declare.inc"

extern const struct service_ops auth_service;

#endif
