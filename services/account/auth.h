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
#ifndef QUIPU_SERVICES_ACCOUNT_AUTH_H
#define QUIPU_SERVICES_ACCOUNT_AUTH_H

#include "base/buf.h"

#include <stdbool.h>
#include <stdint.h>

#define AUTH_CODE_MS 600000u /* lifetime of a code, and of a completed verification */
#define AUTH_TRIES 5	     /* attempts per code */
#define AUTH_SESSIONS 4	     /* concurrent verifications per number */
/* A registration lock expires when the account has been idle for this long. */
#define AUTH_LOCK_IDLE_MS (7ull * 86400 * 1000)
#define AUTH_LOCK_TRIES 10	     /* PIN attempts per day */
#define AUTH_LOOKUPS_PER_DAY 5000    /* discovery lookups per account and day */
#define AUTH_LINK_MS 300000u	     /* lifetime of a link request */
#define AUTH_LINK_REQUEST_MAX 4096   /* bytes in a link request */
#define AUTH_LINK_RESPONSE_MAX 16384 /* bytes in its encrypted response */

/* The operations. Their comments refer to the fields of struct auth_cmd. */
enum auth_op {
	/* Starts verification `id` of number `tag`. `proof` is the hash of the code. n and m
	 * are the burst size and refill interval (ms) of the number's rate limit. */
	AUTH_CODE = 1,
	/* Checks the code hash `proof` against verification `id` of `tag`. n is a random
	 * attempt ID. */
	AUTH_CHECK = 2,
	/* Claims `tag` after verification `id`. A number without an account gets account n and
	 * `mask`, and becomes discoverable unless m is 1. */
	AUTH_CLAIM = 3,
	/* Detaches the number `tag` from account n, if it still belongs to that account. */
	AUTH_RELEASE = 4,
	/* Replaces all devices of the account by one with `identity`, `key` and `refresh`. n is
	 * the generation of the claim of `tag`, and `proof` opens the registration lock. */
	AUTH_REGISTER = 5,
	/* Sets the registration lock to `proof` with salt `id`; zeros clear it. n is the device
	 * epoch. */
	AUTH_LOCK = 6,
	/* Rotates the refresh token. `refresh` is the current hash and `proof` is the next one. */
	AUTH_REFRESH = 7,
	/* Adds the device of link request `id`, with `key` and `refresh`. n is the epoch of the
	 * approving device. */
	AUTH_LINK = 8,
	/* Creates link request `id`. `bytes` holds the public keys of the new device. */
	AUTH_LINK_REQUEST = 9,
	/* Reserves link request `id` for account n, so that no other account can use it. */
	AUTH_LINK_CLAIM = 10,
	/* Records that link request `id` became device m of account n. `bytes` is the encrypted
	 * response, or empty if that follows later. */
	AUTH_LINK_RESPOND = 11,
	/* Changes the account's number to `tag`, claimed with generation m. n is the device
	 * epoch. */
	AUTH_CHANGE_NUMBER = 12,
	/* Charges m discovery lookups to the account's daily limit. n is the device epoch. */
	AUTH_CHARGE_LOOKUPS = 13,
	/* Makes the number `tag` of account n discoverable if m is 1, or hides it if m is 0. */
	AUTH_SET_DISCOVERABLE = 14,
	/* Increments the device's signed-request counter if it equals n. m is a random nonzero
	 * ID that retries repeat. */
	AUTH_SIGNED = 15,
	AUTH_OPS = 16,
};

struct auth_cmd {
	enum auth_op op;
	uint8_t tag[16];      /* identifies a phone number */
	uint8_t id[16];	      /* identifies a verification or link request */
	uint8_t identity[32]; /* the account's Ed25519 key */
	uint8_t key[32];      /* the device's key for signing refresh requests */
	uint8_t refresh[32];  /* SHA-256 of a refresh token */
	uint8_t proof[32];    /* hash of a code, PIN or refresh token, depending on `op` */
	uint8_t mask[8];      /* hides the account ID in the discovery directory */
	uint64_t n, m;	      /* two numeric arguments; see enum auth_op */
	const uint8_t *bytes; /* not owned */
	uint32_t bytes_len;
};

/* Appends the encoding of `a`, for use as cmd.bytes. */
void auth_encode(struct buf *out, const struct auth_cmd *a);

/* Decodes a command; `a` points into the input. Returns false if it is malformed. */
bool auth_decode(struct auth_cmd *a, const uint8_t *p, size_t n);

/* Returns true if the encoded command adds data and must be rejected when the disks are nearly
 * full. Existing devices can still refresh their tokens then. */
bool auth_needs_space(const uint8_t *p, size_t n);

/* Returns the nonzero key that selects the shard of a link request, for use as cmd.account. */
uint64_t auth_link_shard_key(const uint8_t id[16]);

/* Returns that key for a phone number. Reads only the first byte of the tag. */
uint64_t auth_number_shard_key(const uint8_t *tag);

/* Returns true if the operation runs in the shard of a phone number. */
static inline bool auth_is_number_op(enum auth_op op)
{
	return op <= AUTH_RELEASE || op == AUTH_SET_DISCOVERABLE;
}

/* The discovery directory (discovery.c) maps a tag to the account ID XOR a mask. Only a client
 * that knows the phone number can obtain the tag and the mask. Tags that share this many
 * leading bits are in the same shard. */
#define AUTH_PREFIX_BITS_MIN 4
#define AUTH_BUCKET_MAX 128	  /* a bucket with more entries is split */
#define AUTH_BUCKET_ENTRY_SIZE 24 /* tag (16 bytes), masked account ID (u64) */

/* Fields of struct result that the commands set. With ST_RATE, n is always the wait in
 * milliseconds.
 *   AUTH_CHECK           ST_WRONG_CODE: n is the number of attempts left
 *   AUTH_CLAIM           n is the account and stamp is the generation
 *   AUTH_REGISTER        device, epoch, and dup for a retry
 *                        ST_LOCKED: n is the ms until the lock expires; the data is the salt
 *   AUTH_REFRESH         epoch
 *   AUTH_LINK            device, epoch
 *   AUTH_LINK_CLAIM      the data is the link request
 *   AUTH_SIGNED          ST_CHANGED: n is the current counter */

/* Kinds of QUERY_AUTH. The kind is the first byte of query.key, and arguments follow it. */
enum auth_query_kind {
	AUTH_QUERY_DEVICE = 'd',  /* returns an auth_device_response */
	AUTH_QUERY_ACCOUNT = 'a', /* returns an auth_account_response */
	AUTH_QUERY_LINK = 'l',	  /* takes a 16-byte ID; returns an auth_link_response */
	/* Returns the device's epoch, its signed-request counter in n, and its 32-byte auth key
	 * if it has one. */
	AUTH_QUERY_SIGNER = 's',
	/* Takes a tag prefix: its length in bits (u8) and its value (big-endian u32). Returns the
	 * bucket's prefix length (u32) and entries. If that length is greater than requested, there
	 * are no entries, and the client must retry with the longer prefix. */
	AUTH_QUERY_BUCKET = 'b',
};
/* Byte offsets of the little-endian fields in query responses. */
enum auth_device_response {
	AD_KEY = 0,	/* 32 bytes */
	AD_EPOCH = 32,	/* u32 */
	AD_LINKED = 36, /* u32, 1 for a linked device, 0 for the primary */
	AUTH_DEVICE_RESPONSE_SIZE = 40,
};
enum auth_account_response {
	AA_TAG = 0,	  /* 16 bytes; zeros without a phone number */
	AA_IDENTITY = 16, /* 32 bytes */
	AA_LOCK = 48,	  /* u32, 1 if a registration lock is set */
	AA_EPOCH = 52,	  /* u32, the device's epoch; 0 if it was removed */
	AA_LINKED = 56,	  /* u32, 1 for a linked device, 0 for the primary */
	AUTH_ACCOUNT_RESPONSE_SIZE = 60,
};
enum auth_link_response {
	AL_EXPIRES = 0,	     /* u64, Unix ms */
	AL_ACCOUNT = 8,	     /* u64, 0 until claimed */
	AL_DEVICE = 16,	     /* u32, 0 until the device is added */
	AL_REQUEST_LEN = 20, /* u32; the request follows, then the encrypted response */
	AUTH_LINK_HEADER_SIZE = 24,
};

#endif
