/* Commands, queries and responses of the key service (docs/internals/encryption.md).
 *
 * An account's shard stores its signed device lists (base/proto/devlist.h) and the prekeys
 * (base/proto/prekey.h) with which other devices start X3DH or PQXDH sessions. Each one-time
 * prekey is handed out at most once. Its ID must exceed all earlier ones of the device, so a
 * repeated upload cannot restore a used key.
 *
 * The *_put functions append to `out`. The *_get functions return 0 or ERR_FORMAT unless stated
 * otherwise, and their output points into their input. */
#ifndef QUIPU_SERVICES_KEYS_KEYS_H
#define QUIPU_SERVICES_KEYS_KEYS_H

#include "base/buf.h"
#include "base/cursor.h"
#include "base/err.h"
#include "services/command.h"

#define KEYS_TOKEN_LEN 16
#define KEYS_ONE_TIME_MAX 200 /* one-time prekeys stored per device */
#define KEYS_KEM_MAX 40	      /* one-time post-quantum (KEM) prekeys stored per device */
#define KEYS_ONE_TIME_LOW 25  /* below this number the device is notified, once */
#define KEYS_KEM_LOW 6	      /* the same for KEM prekeys */
#define KEYS_CLAIMS_KEPT 16   /* recent claims per device that can be retried */
#define KEYS_ADDRESSED_MAX 16 /* devices that one send may address */
#define KEYS_CHECK_MAX 15     /* accounts in one KEYS_Q_CHECK */

enum keys_op {
	KEYS_LIST = 1,	  /* stores a signed device list */
	KEYS_PUBLISH = 2, /* stores prekeys of cmd.device */
	KEYS_CLAIM = 3,	  /* claims prekey bundles of cmd.account */

	/* The remaining operations serve keylog_relay.h. */

	/* Queues cmd.account for the relay. r->epoch is the epoch that the log will reach, or 0 if
	 * the account has nothing to log. */
	KEYS_LOG_ENQUEUE = 4,
	/* For the shard of the key log. Takes an epoch (u32) and the hash of a list, and logs them
	 * if the epoch is the next one of cmd.account. Returns like KEYS_Q_LOG_EPOCH. */
	KEYS_LOG_APPEND = 5,
	/* Takes pairs of an account (u64) and the epoch (u32) that its log has reached. */
	KEYS_LOG_DEQUEUE = 6,
};
#define KEYS_LOG_APPEND_LEN 37
#define KEYS_EPOCH_ERASED UINT32_MAX /* stands for the erasure of an account */

/* Encodes a KEYS_LIST command. */
void keys_list_put(struct buf *out, const void *list, size_t n);

/* A KEYS_PUBLISH command. The gateway has verified the prekey signatures against `identity`.
 * The shard checks that the device is still listed with that key. */
struct keys_publish {
	const uint8_t *identity; /* the device's 32-byte identity key */
	const uint8_t *prekeys;	 /* base/proto/prekey.h */
	uint32_t prekeys_len;
};
void keys_publish_put(struct buf *out, const struct keys_publish *p);
int keys_publish_get(struct keys_publish *p, const uint8_t *in, size_t n, struct err *e);

/* A token bucket that holds `burst` tokens and gains one every refill_ms. */
struct keys_limit {
	uint32_t burst; /* 0 disables the limit */
	uint32_t refill_ms;
};

/* A KEYS_CLAIM command: a request for prekey bundles of cmd.account's devices. */
struct keys_claim {
	uint64_t from; /* the requesting account */
	uint32_t from_device;
	uint8_t token[KEYS_TOKEN_LEN];	 /* idempotency key */
	uint8_t suites;			 /* bit mask of the requester's cipher suites */
	uint32_t n;			 /* number of devices; 0 selects all */
	uint32_t devices[DEVICES_MAX];	 /* ascending */
	struct keys_limit per_requester; /* limits this requester's claims on the account */
	struct keys_limit total;	 /* limits all claims on the account */
};
void keys_claim_put(struct buf *out, const struct keys_claim *claim);
int keys_claim_get(struct keys_claim *claim, const uint8_t *in, size_t n, struct err *e);

/* The response to KEYS_CLAIM and KEYS_Q_BUNDLES. */
struct keys_bundles {
	uint32_t epoch; /* epoch of the device list */
	uint32_t n;
	struct {
		uint32_t device;
		const uint8_t *bytes; /* an encoded prekey bundle */
		size_t len;	      /* 0 if there is no key or no common suite */
	} devices[DEVICES_MAX];
};
int keys_bundles_get(struct keys_bundles *b, const uint8_t *in, size_t n);

/* The details of ST_DEVICE_MISMATCH and ST_DEVICE_STALE, for a send or a new device list that
 * names the wrong devices. */
struct keys_mismatch {
	uint32_t list_epoch; /* epoch of the current device list */
	bool own;	     /* the mismatch concerns the sender's own devices */
	uint32_t n_missing, n_extra;
	uint32_t missing[DEVICES_MAX];	    /* listed devices for which the send has no key */
	uint32_t extra[KEYS_ADDRESSED_MAX]; /* unknown or removed devices */
};
void keys_mismatch_put(struct buf *out, const struct keys_mismatch *m);
int keys_mismatch_get(struct keys_mismatch *m, const uint8_t *in, size_t n);

#define KEYS_QUERY_LEN 5
/* Builds the query.key of a query with one 32-bit argument. */
void keys_query(uint8_t key[KEYS_QUERY_LEN], uint8_t kind, uint32_t arg);

enum keys_query {
	/* Returns as many length-prefixed device lists as fit, starting at epoch `arg`; 0
	 * selects only the latest. r->epoch is the latest epoch, and r->next the first one not
	 * returned. */
	KEYS_Q_LISTS = 1,
	/* Returns keys_bundles without one-time prekeys. `arg` is a bit mask of cipher suites. */
	KEYS_Q_BUNDLES = 2,
	/* Returns the keys_counts of q->device. */
	KEYS_Q_COUNT = 3,
	/* Takes entries of KEYS_KNOWN_LEN bytes instead of `arg`. Returns account (u64),
	 * epoch (u32) and hash (32 bytes) for each account whose list differs. Epoch 0 means that
	 * there is no list. Stops at the first account that has moved to another shard; r->next is
	 * the number of entries from there on. */
	KEYS_Q_CHECK = 4,
	/* Returns the latest list (length-prefixed, possibly empty) followed by a keys_device
	 * per device. Sets r->epoch. */
	KEYS_Q_DEVICES = 5,

	/* The remaining queries read the key transparency log; see keys_log_query(). An account's
	 * entries are in the shard that keylog_shard() returns, wherever the account is. */
	KEYS_Q_LOG = 16,
	/* Returns a length-prefixed keylog_proof for q->account, including consistency with log
	 * size `a`. The account's latest list follows, if any. If the account has moved or its
	 * latest list is not logged yet, r->next is 1 instead, and r->epoch is set as by
	 * KEYS_Q_LOG_EPOCH. gateway/routing/key_lookup.h handles that case. */
	KEYS_Q_LOG_ACCOUNT = 16,
	/* Returns a consistency proof from size `a` to size `b` (0 for the current size), or
	 * ST_NOT_FOUND if a size is out of range. */
	KEYS_Q_LOG_CONSISTENCY = 17,
	/* Returns as many entries as fit, from index `a`. r->next is the next index, and r->n
	 * the log's size. */
	KEYS_Q_LOG_ENTRIES = 18,
	/* Returns the entries of q->account, newest first, with inclusion proofs for size `b` (0
	 * for the current size). Each has: index (u64), entry (encoded as in base/proto/keylog.h),
	 * count (u8), proof (`count` hashes of 32 bytes). `a` is 0 or the r->next of the previous
	 * page; r->next is 0 after the last page. */
	KEYS_Q_LOG_HISTORY = 19,
	/* Sets r->epoch to that of the latest entry of q->account, 0 or KEYS_EPOCH_ERASED. */
	KEYS_Q_LOG_EPOCH = 20,
};
#define KEYS_LOG_QUERY_LEN 17
/* Builds the query.key of a KEYS_Q_LOG_* query. */
void keys_log_query(uint8_t key[KEYS_LOG_QUERY_LEN], uint8_t kind, uint64_t a, uint64_t b);

struct keys_counts {
	uint32_t one_time, kem;	      /* available one-time prekeys: elliptic-curve and KEM */
	uint32_t one_time_id, kem_id; /* highest IDs ever published */
	/* IDs of the signed prekeys of both suites and of the last-resort KEM key; 0 if absent. */
	uint32_t classic, hybrid, last_resort;
};
void keys_counts_put(struct buf *out, const struct keys_counts *c);
int keys_counts_get(struct keys_counts *c, const uint8_t *in, size_t n);

#define KEYS_KNOWN_LEN 16   /* account (u64), start of the list's hash (8 bytes) */
#define KEYS_CHANGED_LEN 44 /* bytes per account in the response to KEYS_Q_CHECK */
_Static_assert(1 + KEYS_CHECK_MAX * KEYS_KNOWN_LEN <= QUERY_KEY_MAX,
	       "the largest KEYS_Q_CHECK must fit into a query key");

struct keys_device {
	uint32_t device;
	bool listed;	     /* is on the latest signed device list */
	uint64_t created_ms; /* Unix time */
	uint64_t cursor;     /* highest inbox sequence number that it has acknowledged */
};
void keys_device_put(struct buf *out, const struct keys_device *d);

/* Reads one device. Returns false if the input is malformed. */
bool keys_device_get(struct keys_device *d, struct cursor *c);

#endif
