/* The commands of family AUTH (services/service.tbl): who may speak for an account.
 *
 * Two shards have a part in a registration, the number's and the account's.  The
 * number itself is in neither: its tag is (the begin of what base/crypto/oprf.h makes of it, with
 * a key that gateways have), and numbers whose tags begin with the same bits share a shard.
 *
 *   number's shard       AUTH_CODE   a code was made; its hash stands for 10 minutes
 *                        AUTH_CHECK  somebody says that it is this one
 *                        AUTH_CLAIM  the account of a verified number, a new one for
 *                                    a number that had none -> account, generation
 *                        AUTH_RELEASE  that account is gone
 *                        AUTH_SHOW   may others who have the number find it?
 *   account's shard      AUTH_REGISTER  its one device from now on -> device
 *                        AUTH_LOCK   set or clear the registration lock
 *                        AUTH_REFRESH  the next refresh token takes the place of this
 *                        AUTH_LINK   one more device, which posted an offer -> device
 *                        AUTH_MOVE   it has another number, which was claimed for it
 *                        AUTH_SEEK   it is looking for so many numbers
 *                        AUTH_SIGNED advances the signed-request counter of a device
 *   offer's shard        AUTH_OFFER  a new device says its keys
 *                        AUTH_TAKE   an account wants it -> the offer
 *                        AUTH_SEAL   and has told it what it must know
 *
 * All of them may be repeated: a gateway that heard no answer says the same again.
 * What crosses shards converges because each step finds what the one before has left:
 * a claim is kept with the verification, a registration carries the claim's
 * generation, and an older one changes nothing. */
#ifndef QUIPU_SERVICES_ACCOUNT_AUTH_H
#define QUIPU_SERVICES_ACCOUNT_AUTH_H

#include "base/buf.h"

#include <stdbool.h>
#include <stdint.h>

#define AUTH_CODE_MS 600000u /* a code, and what it has verified, live so long */
#define AUTH_TRIES 5	     /* for one code */
#define AUTH_SESSIONS 4	     /* verifications of one number at one time */
#define AUTH_LOCK_IDLE_MS \
	(7ull * 86400 * 1000) /* a lock of an account that nobody
						   uses ends */
#define AUTH_LOCK_TRIES 10    /* a day */
#define AUTH_SEEKS 5000	      /* numbers that an account may look for a day */
#define AUTH_LINK_MS 300000u  /* an offer lives so long */
#define AUTH_OFFER_MAX 4096   /* bytes of an offer */
#define AUTH_SEALED_MAX 16384 /* of the answer to it */

enum auth_op {
	AUTH_CODE = 1,	   /* tag, id, proof: the code's hash, n: codes at once,
			      m: ms until there may be one more */
	AUTH_CHECK = 2,	   /* tag, id, proof, n: of this try, random */
	AUTH_CLAIM = 3,	   /* tag, id, cover, n: the account where there was none,
			      m: 1: not to be found */
	AUTH_RELEASE = 4,  /* tag, n: account */
	AUTH_REGISTER = 5, /* tag, identity, key, refresh, proof: opens the lock,
			      n: generation */
	AUTH_LOCK = 6,	   /* id: salt, proof: what opens it; zeros: no lock;
			      n: device epoch */
	AUTH_REFRESH = 7,  /* refresh: hash of the present one, proof: of the next */
	AUTH_LINK = 8,	   /* id: offer, key, refresh, n: device epoch */
	AUTH_OFFER = 9,	   /* id, bytes */
	AUTH_TAKE = 10,	   /* id, n: account */
	AUTH_SEAL = 11,	   /* id, n: account, m: its new device, bytes: none yet */
	AUTH_MOVE = 12,	   /* tag, n: device epoch, m: generation of its claim */
	AUTH_SEEK = 13,	   /* n: device epoch, m: how many */
	AUTH_SHOW = 14,	   /* tag, n: account, m: 1: it may be found, 0: not */
	AUTH_SIGNED = 15,  /* n: expected counter, m: random nonzero id, equal in retries.
			      Proposed only from FEATURE_ISOLATION on */
	AUTH_OPS = 16,
};

struct auth {
	enum auth_op op;
	uint8_t tag[16];      /* of a number */
	uint8_t id[16];	      /* of a verification, an offer */
	uint8_t identity[32]; /* the account's Ed25519 key */
	uint8_t key[32];      /* the device's, which signs refreshes */
	uint8_t refresh[32];  /* SHA-256 of a refresh token */
	uint8_t proof[32];
	uint8_t cover[8]; /* of the account in the directory of numbers */
	uint64_t n, m;
	const uint8_t *bytes; /* borrowed */
	uint32_t bytes_len;
};

/* The bytes of a command: the operation, then its fields. */
void auth_encode(struct buf *out, const struct auth *a);
bool auth_decode(struct auth *a, const uint8_t *p, size_t n);
/* Does a command of these bytes add what takes room?  Where disks are nearly full such
 * ones are refused (node_disk.c); people who are there go on. */
bool auth_adds(const uint8_t *p, size_t n);
/* The id whose shard has an offer's rows; never 0. */
uint64_t auth_home(const uint8_t id[16]);
/* The same for the tag of a number; its first byte will do. */
uint64_t auth_number_home(const uint8_t *tag);
static inline bool auth_of_number(enum auth_op op)
{
	return op <= AUTH_RELEASE || op == AUTH_SHOW;
}

/* The directory of numbers (discovery.c).  Who has a number and had it evaluated knows
 * its tag and its cover; the account stands there as id ^ cover, which tells nobody else
 * anything.  Buckets of one shard have AUTH_FIND_BITS first bits in common or more. */
#define AUTH_FIND_BITS 4
#define AUTH_BUCKET_MAX 128 /* entries; then two are made of one */
#define AUTH_ENTRY 24	    /* tag 16, covered id u64 */

/* Answers beyond result.status
 *   AUTH_CODE      ST_RATE: n: ms until there is a permit
 *   AUTH_CHECK     ST_WRONG_CODE: n: tries left
 *   AUTH_CLAIM     n: account, stamp: generation
 *   AUTH_REGISTER  device, epoch; dup: the same one again;
 *                  ST_LOCKED: n: ms until the lock ends, then the salt as bytes;
 *                  ST_RATE: n: ms until there is another try
 *   AUTH_REFRESH   epoch
 *   AUTH_LINK      device, epoch
 *   AUTH_TAKE      the offer as bytes
 *   AUTH_SIGNED    ST_CHANGED: n: the current counter
 *   AUTH_SEEK      ST_RATE: n: ms until there are permits for so many */

/* What QUERY_AUTH is asked for: the first byte of the key. */
enum auth_ask {
	AUTH_ASK_DEVICE = 'd',	/* account, device -> auth_device_answer */
	AUTH_ASK_ACCOUNT = 'a', /* account, device -> auth_account_answer */
	AUTH_ASK_OFFER = 'l',	/* offer 16 -> AUTH_OFFER_ANSWER, offer, sealed */
	/* account, device -> epoch, n: signed-request counter; the auth key (32 bytes) if the
	 * device has one. */
	AUTH_ASK_SIGNER = 's',
	/* How many first bits u8, they u32 BE -> bits of the bucket u32, its entries.  More
	 * bits than were asked for: there are several buckets, ask for one of that size. */
	AUTH_ASK_BUCKET = 'b',
};
/* The answers' bytes, little endian. */
enum auth_device_answer {
	AD_KEY = 0,	/* 32 */
	AD_EPOCH = 32,	/* u32 */
	AD_LINKED = 36, /* u32, 1: not a primary device */
	AUTH_DEVICE_ANSWER = 40,
};
enum auth_account_answer {
	AA_TAG = 0,	  /* 16; zeros: it has no number */
	AA_IDENTITY = 16, /* 32 */
	AA_LOCK = 48,	  /* u32, 1: on */
	AA_EPOCH = 52,	  /* u32, of the device; 0: removed */
	AA_LINKED = 56,	  /* u32, 1: the device is not a primary one */
	AUTH_ACCOUNT_ANSWER = 60,
};
enum auth_offer_answer {
	AL_EXPIRES = 0, /* u64, ms */
	AL_ACCOUNT = 8, /* u64; 0: nobody has taken it */
	AL_DEVICE = 16, /* u32; 0: not sealed yet */
	AL_OFFER = 20,	/* u32, bytes of the offer, which follow; then what was
			     sealed */
	AUTH_OFFER_ANSWER = 24,
};

#endif
