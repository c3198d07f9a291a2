/* Private state of the messenger (messenger.h), shared by these files:
 *
 *   messenger.c        key store rows, startup, sending and deferred tasks
 *   cipher.c           the engine's encryption callbacks
 *   contacts.c         device lists and sessions of other accounts
 *   removed_devices.c  the history of an account's device lists
 *   own_keys.c         this device's keys and this account's device list
 *   key_log.c          key transparency
 *   requests.c         scheduling of HTTP requests and handling of responses
 *   account_state.c    state shared by the account's devices
 *   expiry.c           disappearing messages
 *   pending_uploads.c  messages whose attachments are being uploaded
 *
 * groups.h lists the files that implement groups. */
#ifndef QUIPU_CLIENT_MESSENGER_MESSENGER_IMPL_H
#define QUIPU_CLIENT_MESSENGER_MESSENGER_IMPL_H

#include "base/proto/devlist.h"
#include "base/proto/keylog.h"
#include "base/map.h"
#include "base/proto/prekey.h"
#include "client/messenger/messenger.h"
#include "client/e2ee/envelope.h"
#include "client/store/key_rows.h"
#include "client/messenger/account_state.h"

/* Tables of the key store. The comments give the row key as (id, sub), then the value. */
enum crypt_table {
	CRYPT_IDENTITY = 1, /* (0, 0): this device's identity */
	CRYPT_ACCOUNT,	    /* (0, 0): account identity key seed; primary device only */
	CRYPT_KEYRING,	    /* (0, 0): private prekeys */
	CRYPT_SESSIONS,	    /* (account, device): session set */
	/* (account, 0): version u8 = 1, flags u8, reset_day u32, resets u8, device list */
	CRYPT_PERSON,
	CRYPT_LETTER,	   /* (inbox number, 0): envelope awaiting decryption */
	CRYPT_PUBLISHED,   /* (0, 0): u32 epoch of the published device list */
	CRYPT_STATE_KEY,   /* (0, 0): the account's state key */
	CRYPT_ROOM,	   /* (group, 0): group state */
	CRYPT_SENDER_KEY,  /* (group, 0): own sender key; sub 1 to 3: older ones */
	CRYPT_SENDER_KEYS, /* (hash of group and account, device): sender keys */
	CRYPT_ROOM_LISTS,  /* (group, 0): list_epochs; (group, 1): readable_from */
	CRYPT_LOG,	   /* (shard, 0): pinned tree head */
	CRYPT_SHIPMENT,	   /* (upload ID, 0): message awaiting its attachments */
	CRYPT_INVITATION,  /* (group, 0): invitation */
	/* (0, 0 to 3): chunks of the account state; (1, 0): u64 day of the last snapshot check */
	CRYPT_SHARED,
	CRYPT_CHANGE, /* (seq, 0): message ID (16) and account state delta */
	/* (inbox number, 0) or (seq, 1): timer of a disappearing message */
	CRYPT_FADING,
	CRYPT_CONTENT = 64, /* no rows; the vault context of message bodies */
};

/* Contact flags. struct messenger_contact_info explains them. */
enum { PERSON_VERIFIED = 1, PERSON_CHANGED = 2, PERSON_UNPROVEN = 4 };

struct person {
	uint64_t account;
	bool has_list;
	struct devlist list;
	uint8_t flags;
	uint32_t reset_day;
	uint8_t resets;
	/* The remaining fields are not persisted. */
	bool want_list, want_keys; /* a device list or prekeys must be fetched */
	bool absent;		   /* the account has no device list */
	bool barren;		   /* a listed device has published no prekeys */
	bool refused;		   /* if unproven, the next send repeats the lookup */
	/* A tree head gossiped by this contact, to be checked for consistency with the pinned
	 * one. */
	bool want_growth;
	uint64_t heard_day, heard_size;
	tlog_hash heard_root;
	unsigned renew; /* bit i: list.devices[i] needs a new session */
	/* Bit i: the server reports that list.devices[i] was removed. This needs no signature,
	 * because the server can withhold messages from a device in any case. */
	unsigned gone;
	uint64_t retry_us;
	unsigned tries;
	uint8_t token[8];  /* idempotency key of the current prekey claim */
	struct past *past; /* earlier device lists; NULL until requested */
	bool want_past;
};

/* A send that is deferred to messenger_poll(), because callbacks cannot re-enter the engine. */
struct todo {
	enum { TODO_EMPTY, TODO_RETRY, TODO_RESEND, TODO_ASK_KEY, TODO_GIVE_KEYS } what;
	uint64_t account;
	uint8_t mid[16];
	uint32_t reason;
};
#define CRYPT_TODO_MAX 256 /* further tasks are dropped */

enum call {
	CALL_NONE,
	CALL_LIST,
	CALL_TAKE,
	CALL_PUT_LIST,
	CALL_PUT_KEYS,
	CALL_COUNT,
	CALL_CHANGES,
	CALL_CHANGE,
	CALL_BODY,
	CALL_PAST,
	CALL_GROWTH
};

struct crypt_logs {
	uint32_t shards;	      /* number of shards; 0 until a log is pinned */
	uint8_t key[SIGN_PUBLIC_LEN]; /* verifies all tree heads */
	struct map heads;	      /* shard + 1 -> latest verified tree head */
	bool none;		      /* the server has no key log; not persisted */
	uint64_t watched_day;	      /* Unix day of the last check of this account */
};

struct fading {
	uint64_t id;	 /* sequence number if `sent`, or else inbox number */
	bool sent, open; /* sent by this device; still in the outbox */
	/* An edit or reaction copies the next five fields from its target. */
	uint64_t conversation, author, lamport;
	uint64_t end_ms; /* 0 until the timer starts */
	uint32_t timer_s;
	uint8_t mid[16];
};
struct fadings {
	struct fading *of;
	size_t n, cap;
	uint64_t next_ms; /* earliest expiry, or UINT64_MAX */
};

struct crypt {
	struct client_cipher cipher; /* must be first */
	struct crypt_config cfg;
	struct client *client;
	struct keyrows rows; /* encrypted copy of the key store */
	struct identity self;
	struct sign_key aik; /* account identity key; primary device only */
	bool primary;
	struct keyring keyring;
	struct map people; /* account ID -> struct messenger_contact */
	struct map rooms;  /* group ID -> struct messenger_group */
	struct crypt_logs log;
	struct crdt shared;	/* without pending deltas */
	struct crdt shared_now; /* with pending deltas; rebuilt if view_stale */
	bool shared_stale;
	struct fadings fading;
	uint32_t published; /* epoch of this account's list on the server */
	bool counted, ready;
	bool succeeding;  /* the device list must succeed a previous registration's */
	bool unlisted;	  /* this device is not on the account's list */
	bool publish_due; /* some prekeys may be unpublished */
	bool late;	  /* a deferred envelope is being decrypted */
	uint64_t tend_us; /* time of the next prekey maintenance */
	struct keyring_left left;

	/* The HTTP request in flight. */
	enum call call;
	uint64_t call_account;
	uint32_t call_last;    /* last prekey ID, or list epoch, being published */
	unsigned call_devices; /* bit mask of the devices in a prekey claim */
	char path[96], key[40];
	struct buf body;
	uint64_t own_retry_us;
	unsigned own_tries;

	struct buf parcel, keys, own; /* storage for the last envelope built */
	struct todo todo[CRYPT_TODO_MAX];
	unsigned n_todo;
	size_t waiting; /* deferred one-to-one envelopes */
	struct crypt_counts counts;
};

/* messenger.c */
int crypt_row_put(struct crypt *m, enum crypt_table t, uint64_t id, uint32_t sub, const void *p,
		  size_t n);

/* Like messenger_send(), but within the caller's store transaction. */
int crypt_send_part(struct crypt *m, uint64_t to, struct content *c, uint32_t ttl, uint64_t *seq,
		    struct err *e);

/* Decrypts a row and appends it to `out`. Returns 0, ERR_NOT_FOUND or ERR_CHECKSUM. */
int crypt_row_get(const struct crypt *m, enum crypt_table t, uint64_t id, uint32_t sub,
		  struct buf *out);

/* Like messenger_row_get(), but without a messenger. */
int crypt_row_open(const struct keyrows *rows, const struct vault *v, enum crypt_table t,
		   uint64_t id, uint32_t sub, struct buf *out);
void crypt_tell(struct crypt *m, enum crypt_event_type type, uint64_t account, const char *reason);
void crypt_seal_content(struct crypt *m, const uint8_t mid[16], const void *p, size_t n,
			struct buf *out);
void crypt_owe(struct crypt *m, const struct todo *t);
void crypt_keep_keyring(struct crypt *m);

/* Creates and signs a list of only this device. `before` is its predecessor, or NULL. */
void crypt_make_list(struct crypt *m, const struct devlist *before);

/* Gives up the primary role because the account has active devices. This device must be linked. */
void crypt_give_up_list(struct crypt *m);

/* Signs a new device list without the devices that the server reports as removed. */
void crypt_drop_removed(struct crypt *m);

/* own_keys.c */
int crypt_load_own(struct crypt *m, struct err *e);

/* contacts.c */
struct person *crypt_find(const struct crypt *m, uint64_t account);
struct person *crypt_meet(struct crypt *m, uint64_t account);
int crypt_load_person(struct crypt *m, uint64_t account);
void crypt_keep_person(struct crypt *m, const struct person *contact);

/* Verifies a device list from the server and pins it if it is newer. Returns 0, ERR_SIGNATURE,
 * or ERR_NOT_FOUND if this account's list lacks this device. */
int crypt_take_list(struct crypt *m, struct person *contact, const void *bytes, size_t n);
void crypt_peer(struct peer *out, uint64_t account, const struct devlist_device *d);
int crypt_sessions_get(const struct crypt *m, uint64_t account, uint32_t device,
		       struct sessions *s);
void crypt_sessions_put(struct crypt *m, uint64_t account, uint32_t device,
			const struct sessions *s);

/* Returns the device's bit in renew_mask and removed_mask, or 0 if it is not listed. */
unsigned crypt_bit(const struct person *contact, uint32_t device);

/* Returns true if the account has an active device other than this one. */
bool crypt_has_readers(const struct crypt *m, const struct person *contact);

/* Counts a session reset. Returns false if the account has reached its daily limit. */
bool crypt_may_reset(struct crypt *m, struct person *contact);

/* removed_devices.c. The history is fetched on request, and cleared when a new list is pinned. */
void crypt_past_want(struct person *contact);
void crypt_past_forget(struct person *contact);
bool crypt_past_known(const struct person *contact); /* the fetch has ended, successfully or not */
uint32_t crypt_past_next(const struct person *contact);

/* Adds the next device list. Returns false if it breaks the hash chain to the pinned list. */
bool crypt_past_take(struct person *contact, const void *bytes, size_t n);

/* Returns the identity key of a device that was listed at epoch `from` or later, or NULL. */
const uint8_t *crypt_past_device(const struct person *contact, uint32_t device, uint32_t from);
/* key_log.c */
int crypt_log_load(struct crypt *m, uint64_t shard);
void crypt_log_free(struct crypt *m);

/* Build the path of a device list lookup, and handle its response. The handler returns false if
 * the server has no key log, in which case the lookup is repeated without a proof. */
void crypt_log_path(const struct crypt *m, uint64_t account, char *path, size_t size);
bool crypt_log_answer(struct crypt *m, struct person *contact, unsigned status, const char *body,
		      size_t n);

/* Schedules the daily check of this account's entry in the key log. */
void crypt_log_watch(struct crypt *m);

/* Gossip: attach a tree head to outgoing content, and check the tree head of incoming content. */
void crypt_log_tell(const struct crypt *m, uint64_t to, struct content *c);
void crypt_log_heard(struct crypt *m, struct person *contact, const struct content *c);
bool crypt_log_due(struct crypt *m, struct person *contact);
void crypt_log_growth_path(const struct crypt *m, const struct person *contact, char *path,
			   size_t size);
void crypt_log_grown(struct crypt *m, struct person *contact, unsigned status, const char *body,
		     size_t n);

/* account_state.c */
int crypt_shared_load(struct crypt *m, struct err *e);
void crypt_shared_free(struct crypt *m);

/* Merges a received delta, in the transaction that consumes its record. */
void crypt_shared_heard(struct crypt *m, const struct client_record *r, const struct content *c);
void crypt_shared_settled(struct crypt *m, const struct client_settled *d);

/* Sends a message and stores its pending delta in one transaction. */
int crypt_send_change(struct crypt *m, uint64_t to, struct content *c, struct span delta,
		      struct err *e);
void crypt_shared_merge(struct crypt *m, struct span delta, const struct client_record *r);

/* expiry.c */
void crypt_fading_load(struct crypt *m);
void crypt_fading_free(struct crypt *m);

/* Called in the transaction that sends, settles or receives a message. */
void crypt_fading_sent(struct crypt *m, uint64_t to, uint64_t seq, const struct content *c);
void crypt_fading_settled(struct crypt *m, const struct client_settled *d);
void crypt_fading_opened(struct crypt *m, const struct client_record *r, const struct buf *content);

/* Starts, as of at_ms, the timers of messages that the read markers now cover. */
void crypt_fading_read(struct crypt *m, uint64_t at_ms);

/* Erases all expired messages from the store. */
void crypt_fade(struct crypt *m);

/* cipher.c */
extern const struct client_cipher_ops crypt_ops;
/* Retries the deferred envelopes from an account or group. At startup `source` is 0, which
 * schedules the lookups that all deferred envelopes need. */
void crypt_open_waiting(struct crypt *m, uint64_t source);

/* Decrypts deferred record n with its fetched body, which is empty if it was unavailable. */
void crypt_open_body(struct crypt *m, uint64_t n, const struct buf *body);
void crypt_keep_letter(struct crypt *m, const struct client_letter *envelope);

static inline uint64_t crypt_now_ms(const struct crypt *m)
{
	return clock_wall_ms(m->cfg.clock);
}

/* Clamps the server's timestamp between the sender's timestamp and now, so that the server
 * cannot make a message expire early or keep it indefinitely. */
static inline uint64_t crypt_said_ms(const struct crypt *m, uint64_t server_ms, uint64_t sent_ms)
{
	uint64_t now = crypt_now_ms(m), at = server_ms > sent_ms ? server_ms : sent_ms;

	return at < now ? at : now;
}

#endif
