/* The key directory (e2ee.md 12): signed device lists, and the prekeys from which
 * others begin a session while a device sleeps.  The account's shard keeps both and
 * hands each one-time key out at most once, by a command.
 *
 * Here are the bytes of CMD_KEYS, of QUERY_KEYS and of what they answer; lists, prekeys
 * and bundles among them are those of base/proto/devlist.h and base/proto/prekey.h.  Decoders borrow
 * from their input and refuse what is malformed or out of range.
 *
 * Ids of one-time keys only rise in a device's life: what is published again is seen
 * to be the same, and a key that was handed out never comes back. */
#ifndef QUIPU_SERVICES_KEYS_KEYS_H
#define QUIPU_SERVICES_KEYS_KEYS_H

#include "base/buf.h"
#include "base/cursor.h"
#include "base/err.h"
#include "services/command.h"

#define KEYS_TOKEN_LEN 16
#define KEYS_ONE_MAX 200 /* one-time keys kept for a device */
#define KEYS_KEM_MAX 40
#define KEYS_ONE_LOW 25 /* fewer: the device is told, once */
#define KEYS_KEM_LOW 6
#define KEYS_TAKES_KEPT 16 /* of a device, for retries */
#define KEYS_NAMED_MAX 16  /* devices named by a send */
#define KEYS_CHECK_MAX 15  /* accounts in one query */

enum keys_op {
	KEYS_LIST = 1,	  /* a signed device list (base/proto/devlist.h) */
	KEYS_PUBLISH = 2, /* prekeys of the commanding device */
	KEYS_TAKE = 3,	  /* bundles with one-time keys, of c->account */
};

/* ---- commands -------------------------------------------------------------------- */

void keys_list_put(struct buf *out, const void *list, size_t n);

/* The signatures were held against `identity` by who proposes it; the shard looks
 * whether the device is still listed by that key. */
struct keys_publish {
	const uint8_t *identity; /* IK, 32 */
	const uint8_t *prekeys;	 /* base/proto/prekey.h */
	uint32_t prekeys_len;
};
void keys_publish_put(struct buf *out, const struct keys_publish *p);
int keys_publish_get(struct keys_publish *p, const uint8_t *in, size_t n, struct err *e);

/* A bucket of `burst` permits, one of which comes back every `refill_ms`. */
struct keys_limit {
	uint32_t burst; /* 0: no limit */
	uint32_t refill_ms;
};
struct keys_take {
	uint64_t from; /* who asks */
	uint32_t from_device;
	uint8_t token[KEYS_TOKEN_LEN]; /* equal ones are the same take */
	uint8_t suites;		       /* that the asking device speaks: 1 << suite */
	uint32_t n;		       /* devices wanted; 0: all that are listed */
	uint32_t devices[DEVICES_MAX]; /* ascending */
	struct keys_limit each;	       /* of this account towards the target */
	struct keys_limit all;	       /* of everybody towards the target */
};
void keys_take_put(struct buf *out, const struct keys_take *t);
int keys_take_get(struct keys_take *t, const uint8_t *in, size_t n, struct err *e);

/* ---- what is answered --------------------------------------------------------------- */

/* To TAKE and KEYS_Q_BUNDLES: what sessions with the devices begin from. */
struct keys_bundles {
	uint32_t epoch; /* of the list that names them */
	uint32_t n;
	struct {
		uint32_t device;
		const uint8_t *bytes; /* a bundle of base/proto/prekey.h */
		size_t len;	      /* 0: no key to give, or no common suite */
	} of[DEVICES_MAX];
};
int keys_bundles_get(struct keys_bundles *b, const uint8_t *in, size_t n);

/* To a send whose keys name other devices than the list (ST_DEVICE_MISMATCH,
 * ST_DEVICE_STALE), and to a list that names devices which are not there. */
struct keys_mismatch {
	uint32_t list; /* epoch of the present one */
	bool own;      /* they were the own copy's */
	uint32_t n_missing, n_extra;
	uint32_t missing[DEVICES_MAX];
	uint32_t extra[KEYS_NAMED_MAX]; /* with ST_DEVICE_STALE: those that were removed */
};
void keys_mismatch_put(struct buf *out, const struct keys_mismatch *m);
int keys_mismatch_get(struct keys_mismatch *m, const uint8_t *in, size_t n);

/* ---- queries: the key of QUERY_KEYS is one of these u8, then `arg` u32 ---------------- */

#define KEYS_QUERY_LEN 5
void keys_query(uint8_t key[KEYS_QUERY_LEN], uint8_t what, uint32_t arg);

enum keys_query {
	/* Signed lists from epoch `arg` on (0: the newest alone), ascending, as many as
	 * fit: each as lv.  r->epoch: the newest one's, r->next: the first that is not
	 * here. */
	KEYS_Q_LISTS = 1,
	/* struct keys_bundles without one-time keys; `arg`: suites, as a take has them */
	KEYS_Q_BUNDLES = 2,
	/* struct keys_counts of q->device */
	KEYS_Q_COUNT = 3,
	/* n x KEYS_KNOWN_LEN instead of `arg`, accounts of this shard -> those whose list
	 * is another: account u64, epoch u32, hash 32 each; epoch 0: there is none, or
	 * no such account */
	KEYS_Q_CHECK = 4,
	/* The account's own view: the newest list as lv (empty: none), r->epoch, then a
	 * struct keys_device for each */
	KEYS_Q_DEVICES = 5,

	/* The shard's key log (base/proto/keylog.h): `what`, then `a` and `b` as u64. */
	KEYS_Q_LOG = 16,
	/* What the log says of q->account, with consistency from size `a` on (at most the
	 * present one): a struct keylog_proof as lv, then the newest list, if there is one */
	KEYS_Q_LOG_ACCOUNT = 16,
	/* That size `b` (0: the present one) extends `a`: a struct keylog_proof without
	 * entry and map.  ST_NOT_FOUND: it was never so long */
	KEYS_Q_LOG_GROWTH = 17,
	/* Entries from index `a` on, as many as fit; r->next: behind them, r->n: size */
	KEYS_Q_LOG_ENTRIES = 18,
	/* Those of q->account, newest first, from 1 + index `a` on (0: all), proved for size
	 * `b` (0: now): index u64, the entry, n u8, n x 32 hashes of inclusion.  r->next: 1 +
	 * index of the one that comes then, 0: that was all */
	KEYS_Q_LOG_HISTORY = 19,
};
#define KEYS_LOG_QUERY_LEN 17
void keys_log_query(uint8_t key[KEYS_LOG_QUERY_LEN], uint8_t what, uint64_t a, uint64_t b);

struct keys_counts {
	uint32_t one, kem;		/* that can be handed out */
	uint32_t one_id, kem_id;	/* highest ever published */
	uint32_t classic, hybrid, last; /* ids of the signed keys of suites 1 and 2 and
				    of the last-resort KEM key; 0: none */
};
void keys_counts_put(struct buf *out, const struct keys_counts *c);
int keys_counts_get(struct keys_counts *c, const uint8_t *in, size_t n);

#define KEYS_KNOWN_LEN 16 /* account u64, first 8 bytes of the list's hash */
#define KEYS_CHANGED_LEN 44
_Static_assert(1 + KEYS_CHECK_MAX * KEYS_KNOWN_LEN <= QUERY_KEY_MAX, "they fit");

struct keys_device {
	uint32_t device;
	bool listed; /* by the newest signed list */
	uint64_t created_ms, cursor;
};
void keys_device_put(struct buf *out, const struct keys_device *d);
bool keys_device_get(struct keys_device *d, struct cursor *c);

#endif
