/* Inside of client/messenger/messenger.h: what its files share.
 *
 *	messenger.c         rows, own keys, sending, what others ask
 *	cipher.c    the cipher's three calls: pack, outdated, open
 *	contacts.c  device lists of others, and sessions
 *	removed_devices.c    devices that are on no list any more
 *	own_keys.c     this device's keys, and the account's list
 *	key_log.c     whether the server shows everybody the same lists
 *	groups.h   groups
 *	pending_uploads.c    messages whose files are on their way
 *	account_state.c  what the account's devices share (account_state.h)
 *	expiry.c  messages that vanish (expiry.h)
 *	requests.c   which call to the directory is due, and what its answer changes */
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

/* Tables of the key store.  The row's id and sub: */
enum crypt_table {
	CRYPT_IDENTITY = 1, /* 0, 0: identity.h */
	CRYPT_ACCOUNT,	    /* 0, 0: seed of the account identity; primary devices only */
	CRYPT_KEYRING,	    /* 0, 0: keyring.h */
	CRYPT_SESSIONS,	    /* account, device: client/e2ee/session_set.h */
	/* account, 0: u8 version 1, u8 flags, u32 day and u8 number of resets, the device
	 * list (base/proto/devlist.h) */
	CRYPT_PERSON,
	CRYPT_LETTER,	 /* n, 0: a record that waits for its sender's list */
	CRYPT_PUBLISHED, /* 0, 0: u32 epoch of the own list that the server has */
	CRYPT_STATE_KEY, /* 0, 0 */
	CRYPT_ROOM,	 /* group, 0: its state (base/proto/group_rules.h) */
	CRYPT_SENDER_KEY, /* group, 0: our key of it, 1 to 3: those before (client/e2ee/key_distribution.h) */
	CRYPT_SENDER_KEYS, /* hash of group and account, device: client/e2ee/sender_key.h */
	CRYPT_ROOM_LISTS,  /* group, 0: which lists were in force (groups.c);
			       group, 1: room.readable_from */
	CRYPT_LOG,	   /* shard, 0: what is pinned of its key log (key_log.c) */
	CRYPT_SHIPMENT,	  /* id, 0: a message that waits for its files (client/transfer/upload.h) */
	CRYPT_INVITATION, /* group, 0: the one that we made or came by (invitation.h) */
	/* 0, 0 to 3: pieces of the shared document (e2ee/crdt.h); 1, 0: u64 day on which its
	 * snapshot was last looked at */
	CRYPT_SHARED,
	CRYPT_CHANGE, /* seq, 0: mid 16, then the change of it that this send tells */
	/* n of a record, 0, or seq of a send, 1: a message that vanishes (expiry.c) */
	CRYPT_FADING,
	CRYPT_CONTENT = 64, /* seals of bodies; no rows */
};

/* UNPROVEN: the server did not prove the list that it showed last. */
enum { PERSON_VERIFIED = 1, PERSON_CHANGED = 2, PERSON_UNPROVEN = 4 };

struct person {
	uint64_t account;
	bool has_list;
	struct devlist list;
	uint8_t flags;
	uint32_t reset_day;
	uint8_t resets;
	/* of this run */
	bool want_list, want_keys; /* the directory is to be asked */
	bool absent;		   /* it said that there is no list */
	bool barren;		   /* a listed device has no prekeys to give */
	bool refused;		   /* UNPROVEN: who wrote was told; the next one asks anew */
	/* What it says of our log, in a message; to be proved to be a part of ours, or ours a
	 * part of that. */
	bool want_growth;
	uint64_t heard_day, heard_size;
	tlog_hash heard_root;
	unsigned renew; /* bit i: list.devices[i] is to get a new session */
	/* Likewise: it was removed, and the account has signed no list without it yet.  By
	 * the server's word alone, which can keep a message from a device anyway. */
	unsigned gone;
	uint64_t retry_us;
	unsigned tries;
	uint8_t token[8];  /* names a take, for its repetition */
	struct past *past; /* removed_devices.c; NULL: nobody asked */
	bool want_past;
};

/* Of what is owed when the engine may be called again. */
struct todo {
	enum { TODO_EMPTY, TODO_RETRY, TODO_RESEND, TODO_ASK_KEY, TODO_GIVE_KEYS } what;
	uint64_t account;
	uint8_t mid[16];
	uint32_t reason;
};
#define CRYPT_TODO_MAX 256 /* what is beyond is asked for by the next message */

enum call {
	CALL_NONE,
	CALL_LIST,
	CALL_TAKE,
	CALL_PUT_LIST,
	CALL_PUT_KEYS,
	CALL_COUNT,
	CALL_CHANGES,
	CALL_CHANGE, /* of groups */
	CALL_BODY,
	CALL_PAST,
	CALL_GROWTH
};

struct crypt_logs {
	uint32_t shards;	      /* of the cluster; 0: no log was seen yet */
	uint8_t key[SIGN_PUBLIC_LEN]; /* signs all heads */
	struct map heads;	      /* 1 + shard -> struct keylog_head, the newest seen */
	bool none;		      /* of this run: the server has no log */
	uint64_t watched_day;	      /* the own account was last looked at, since 1970 */
};

struct fading {
	uint64_t id;	 /* n; seq, when: */
	bool sent, open; /* by this device; and it is not settled yet */
	/* Of an edit or a reaction: that which it is about has. */
	uint64_t conversation, author, lamport;
	uint64_t end_ms; /* 0: its time has not begun */
	uint32_t timer_s;
	uint8_t mid[16];
};
struct fadings {
	struct fading *of;
	size_t n, cap;
	uint64_t next_ms; /* the first end; UINT64_MAX: none */
};

struct crypt {
	struct client_cipher cipher; /* first */
	struct crypt_config cfg;
	struct client *client;
	struct keyrows rows; /* as in the store: sealed */
	struct identity self;
	struct sign_key aik; /* of a primary device */
	bool primary;
	struct keyring keyring;
	struct map people; /* account -> struct person */
	struct map rooms;  /* group -> struct room (groups.h) */
	struct crypt_logs log;
	struct crdt shared;	/* as told by what is settled */
	struct crdt shared_now; /* with what is on its way; see shared_stale */
	bool shared_stale;
	struct fadings fading;
	uint32_t published; /* epoch of the own list there */
	bool counted, ready;
	bool succeeding;  /* our list is to follow those of devices that are gone */
	bool unlisted;	  /* this device is not on the account's list */
	bool publish_due; /* own keys may be unknown to the server */
	bool late;	  /* a letter is opened that has waited */
	uint64_t tend_us; /* when own keys are next looked after */
	struct keyring_left left;

	/* the call that runs */
	enum call call;
	uint64_t call_account;
	uint32_t call_last;    /* CALL_PUT_KEYS: id; CALL_PUT_LIST: epoch */
	unsigned call_devices; /* CALL_TAKE: of whom, bits as in person.gone */
	char path[96], key[40];
	struct buf body;
	uint64_t own_retry_us;
	unsigned own_tries;

	struct buf parcel, keys, own; /* what pack() lent */
	struct todo todo[CRYPT_TODO_MAX];
	unsigned n_todo;
	size_t waiting; /* rows of letters */
	struct crypt_counts counts;
};

/* messenger.c */
int crypt_row_put(struct crypt *x, enum crypt_table t, uint64_t id, uint32_t sub, const void *p,
		  size_t n);
/* crypt_send() between the store's begin() and commit(). */
int crypt_send_part(struct crypt *x, uint64_t to, struct content *c, uint32_t ttl, uint64_t *seq,
		    struct err *e);
/* The row's bytes, appended (secret).  ERR_NOT_FOUND, ERR_CHECKSUM */
int crypt_row_get(const struct crypt *x, enum crypt_table t, uint64_t id, uint32_t sub,
		  struct buf *out);
/* The same of rows that are somewhere else. */
int crypt_row_open(const struct keyrows *rows, const struct vault *v, enum crypt_table t,
		   uint64_t id, uint32_t sub, struct buf *out);
void crypt_tell(struct crypt *x, enum crypt_event_type type, uint64_t account, const char *why);
void crypt_seal_content(struct crypt *x, const uint8_t mid[16], const void *p, size_t n,
			struct buf *out);
void crypt_owe(struct crypt *x, const struct todo *t);
void crypt_keep_keyring(struct crypt *x);
/* A list with this device alone, signed by our account identity.  `before`: the one that
 * it follows; NULL: the first. */
void crypt_make_list(struct crypt *x, const struct devlist *before);
/* The account has a list already, by devices that live: we are to be linked. */
void crypt_give_up_list(struct crypt *x);
/* The next list, if devices on ours were removed. */
void crypt_drop_removed(struct crypt *x);

/* own_keys.c */
int crypt_load_own(struct crypt *x, struct err *e);

/* contacts.c */
struct person *crypt_find(const struct crypt *x, uint64_t account);
struct person *crypt_meet(struct crypt *x, uint64_t account); /* found or new */
int crypt_load_person(struct crypt *x, uint64_t account);
void crypt_keep_person(struct crypt *x, const struct person *p);
/* Judge a list that the server showed; 0: it is the known one, or taken. */
int crypt_take_list(struct crypt *x, struct person *p, const void *bytes, size_t n);
void crypt_peer(struct peer *out, uint64_t account, const struct devlist_device *d);
int crypt_sessions_get(const struct crypt *x, uint64_t account, uint32_t device,
		       struct sessions *s);
void crypt_sessions_put(struct crypt *x, uint64_t account, uint32_t device,
			const struct sessions *s);
/* A listed device as a bit of renew and gone; 0: it is not listed. */
unsigned crypt_bit(const struct person *p, uint32_t device);
/* Does somebody read what is written to this account?  Not we ourselves. */
bool crypt_has_readers(const struct crypt *x, const struct person *p);
/* May this account make us begin anew once more today? */
bool crypt_may_reset(struct crypt *x, struct person *p);

/* removed_devices.c.  Have all lists up to the pinned one fetched; forgotten with a new one. */
void crypt_past_want(struct person *p);
void crypt_past_forget(struct person *p);
bool crypt_past_known(const struct person *p); /* the answer is there, whatever it was */
uint32_t crypt_past_next(const struct person *p);
/* A list as it came; false: it is not of the pinned one's history. */
bool crypt_past_take(struct person *p, const void *bytes, size_t n);
/* The IK of a device that was on the list of epoch `from` or a later one; NULL. */
const uint8_t *crypt_past_device(const struct person *p, uint32_t device, uint32_t from);
/* key_log.c */
int crypt_log_load(struct crypt *x, uint64_t shard);
void crypt_log_free(struct crypt *x);
/* Where the account's list is asked for, and what came.  false: there is no log, and the
 * list is to be asked for as it was before there were any. */
void crypt_log_path(const struct crypt *x, uint64_t account, char *path, size_t size);
bool crypt_log_answer(struct crypt *x, struct person *p, unsigned status, const char *body,
		      size_t n);

/* Once a day, have a look at what the log says of the own account. */
void crypt_log_watch(struct crypt *x);
/* The head that we have of the recipient's log goes with a message; and what came with one
 * is compared with ours. */
void crypt_log_tell(const struct crypt *x, uint64_t to, struct content *c);
void crypt_log_heard(struct crypt *x, struct person *p, const struct content *c);
bool crypt_log_due(struct crypt *x, struct person *p);
void crypt_log_growth_path(const struct crypt *x, const struct person *p, char *path, size_t size);
void crypt_log_grown(struct crypt *x, struct person *p, unsigned status, const char *body,
		     size_t n);

/* account_state.c */
int crypt_shared_load(struct crypt *x, struct err *e);
void crypt_shared_free(struct crypt *x);
/* The change that a message tells, in the same step as its record. */
void crypt_shared_heard(struct crypt *x, const struct client_record *r, const struct content *c);
void crypt_shared_settled(struct crypt *x, const struct client_settled *d);
/* A message, and a row with the change that it tells. */
int crypt_send_change(struct crypt *x, uint64_t to, struct content *c, struct span change,
		      struct err *e);
void crypt_shared_merge(struct crypt *x, struct span change, const struct client_record *r);

/* expiry.c */
void crypt_fading_load(struct crypt *x);
void crypt_fading_free(struct crypt *x);
/* In the step in which it is sent, settled, or came. */
void crypt_fading_sent(struct crypt *x, uint64_t to, uint64_t seq, const struct content *c);
void crypt_fading_settled(struct crypt *x, const struct client_settled *d);
void crypt_fading_opened(struct crypt *x, const struct client_record *r, const struct buf *content);
/* Read markers may be others now, since that time. */
void crypt_fading_read(struct crypt *x, uint64_t at_ms);
/* What is over by now is forgotten. */
void crypt_fade(struct crypt *x);

/* cipher.c */
extern const struct client_cipher_ops crypt_ops;
/* Letters that waited for this account's list, or for something of this group. */
void crypt_open_waiting(struct crypt *x, uint64_t whose);
/* The body that a pointer's letter lacked; empty: there is none any more. */
void crypt_open_body(struct crypt *x, uint64_t n, const struct buf *body);
void crypt_keep_letter(struct crypt *x, const struct client_letter *l);

static inline uint64_t crypt_now_ms(const struct crypt *x)
{
	return clock_wall_ms(x->cfg.clock);
}

/* When the server had it, by its word, which began no time before it was written, nor after
 * now: else it could make vanish what is to stay, and keep what is to go. */
static inline uint64_t crypt_said_ms(const struct crypt *x, uint64_t server_ms, uint64_t sent_ms)
{
	uint64_t now = crypt_now_ms(x), at = server_ms > sent_ms ? server_ms : sent_ms;

	return at < now ? at : now;
}

#endif
