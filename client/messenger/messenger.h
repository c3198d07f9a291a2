/* End-to-end encryption of one device: between the engine, which asks it to pack and to
 * open (client/engine/cipher.h), the key store's rows, and the server's key directory, which it
 * asks and never believes.
 *
 *	crypt_open()                  own keys; made at the first start
 *	client_config.cipher = crypt_cipher(x), client_open(), crypt_attach(x, client)
 *	crypt_send(x, ...)            a content, sealed for the history, into the outbox
 *	CLIENT_EV_RECORD              form CLIENT_SEALED: the body is a content
 *	crypt_wants(), crypt_answer() calls to the directory, one at a time
 *
 * No socket, clock, dice or disk of its own.  What it does by itself:
 *
 *	publishes      the account's first device list, prekeys, new ones when few are
 *	               left, and every week
 *	pins           an account's identity at first sight; a new one is an event, and for
 *	               somebody whose safety number was compared it ends sending until
 *	               crypt_accept()
 *	follows        device lists: signed by the pinned identity, never older than known
 *	mends          409 and 410: the list is fetched, the content encrypted for the right
 *	               devices, the number stays; removed ones are left out
 *	asks again     for what it could not read, at most CRYPT_RESETS_MAX times a day for
 *	               each account; and sends again what others could not read */
#ifndef QUIPU_CLIENT_MESSENGER_MESSENGER_H
#define QUIPU_CLIENT_MESSENGER_MESSENGER_H

#include "base/proto/group_rules.h"
#include "base/proto/keylog.h"
#include "client/http/http.h"
#include "client/e2ee/content.h"
#include "client/e2ee/identity.h"
#include "client/e2ee/invitation.h"
#include "client/e2ee/vault.h"
#include "client/quipu.h"

#define CRYPT_RESETS_MAX 10	 /* new sessions forced by one account, a day */
#define CRYPT_RETRY_MIN_MS 500	 /* the directory did not answer: again after this, */
#define CRYPT_RETRY_MAX_MS 30000 /* doubled each time */
#define CRYPT_TRIES_MAX 20	 /* then what waits for it is refused */

struct crypt;

enum crypt_event_type {
	CRYPT_EV_NEW,	  /* first sight of an account's identity: pinned */
	CRYPT_EV_DEVICES, /* it has other devices now */
	/* Its identity is another: registered anew, or somebody is in between.  Compare
	 * safety numbers. */
	CRYPT_EV_IDENTITY,
	CRYPT_EV_ALARM, /* the server showed a list that cannot be: `why` */
	CRYPT_EV_READY, /* own list and keys are published */
	/* The account has a device list, and this device is not on it: it is to be linked. */
	CRYPT_EV_UNLISTED,
	/* The directory has answered for an account, with or without a list. */
	CRYPT_EV_LOOKED_UP,
	CRYPT_EV_OPENED,	/* no letter waits for its sender's list any more */
	CRYPT_EV_UNREADABLE,	/* a message could not be read: `why`; it is asked for again */
	CRYPT_EV_GROUP,		/* `account` is a group: our change of it was made, */
	CRYPT_EV_GROUP_REFUSED, /* or not: `why`, a problem's name */
	/* `account` is a group that we are in, or were: `change` was judged, whoever made it. */
	CRYPT_EV_CHANGE,
};
struct crypt_event {
	enum crypt_event_type type;
	uint64_t account;
	const char *why;
	const struct groupchange *change;
};

struct crypt_config {
	uint64_t account;
	uint32_t device;
	const struct vault *vault;
	struct client_store *store; /* before client_open() */
	struct clock *clock;
	struct rand *rand;
	/* May call nothing of crypt or of the engine. */
	void (*event)(void *arg, const struct crypt_event *ev);
	/* A message that this device sent within 30 days, for one who could not read it: its
	 * sealed body and class; false: not there (any more).  May be NULL. */
	bool (*sent)(void *arg, const uint8_t mid[16], uint64_t to, struct buf *sealed,
		     uint8_t *cls);
	/* Has the user a name for this account?  Then it is no stranger, though it was not
	 * accepted at the server.  May be NULL: the server's word counts. */
	bool (*knows)(void *arg, uint64_t account);
	void *arg;
};

struct crypt_counts {
	uint64_t opened, unreadable, repeated, misfits, retries, resets, resent, repacked;
};

/* ERR_CHECKSUM: the vault's key is not the one of this store. */
int crypt_open(struct crypt **out, const struct crypt_config *cfg, struct err *e);
void crypt_free(struct crypt *x);
struct client_cipher *crypt_cipher(struct crypt *x);
void crypt_attach(struct crypt *x, struct client *c);

/* Fill in conversation, mid and time, and put it into the outbox.  `c->mid` may be given
 * (not zeros).  The errors of content_encode() and client_send(). */
int crypt_send(struct crypt *x, uint64_t to, struct content *c, uint32_t ttl, uint64_t *seq,
	       struct err *e);

/* What a linked device was given by one that makes the account's lists. */
struct crypt_grant {
	const void *list; /* signed, and this device is on it */
	size_t list_len;
	const uint8_t *state_key; /* 32 bytes */
};
/* Keys that an account was registered with, or a device was linked with, into a store that
 * has none; then crypt_open() goes on with them.  `g` NULL: it is the first device.
 * ERR_SIGNATURE: a list that is not signed, or without this device. */
int crypt_adopt(const struct crypt_config *cfg, const struct identity *id,
		const struct crypt_grant *g, struct err *e);
/* Signed by the device's auth key, for POST /v1/tokens/refresh (docs/reference/protocol.md): the
 * present secret, and the SHA-256 of the next one. */
void crypt_sign_refresh(const struct crypt *x, const uint8_t present[32], const uint8_t next[32],
			uint8_t signature[64]);
/* Returns this device's keys, for request.signer. Valid until crypt_free(). */
const struct identity *crypt_identity(const struct crypt *x);
/* Decodes the same keys from a row of a store that is only being read. The caller wipes *id.
 * Returns 0, ERR_NOT_FOUND if the row holds something else, or a decryption or format error. */
int crypt_read_identity(const struct vault *v, const struct client_row *row, struct identity *id);

/* A sealed body of the history, of an entry or a record; appends (secret). */
int crypt_unseal(const struct vault *v, const uint8_t mid[16], const void *sealed, size_t n,
		 struct buf *content);

/* ---- the directory -------------------------------------------------------- */

/* Is there something to ask now?  Then exactly one crypt_answer() follows.  Borrowed
 * until then; the caller adds the token. */
bool crypt_wants(struct crypt *x, struct request *r);
/* status 0: nobody answered. */
void crypt_answer(struct crypt *x, unsigned status, const char *body, size_t n, uint64_t retry_s);
/* Once in each turn of the owner's loop, outside of the engine's calls and events: what
 * is owed to others goes into the outbox.  True: something did. */
bool crypt_turn(struct crypt *x);
/* When crypt_wants() may say another thing than now, in the clock's mono_us. */
uint64_t crypt_deadline_us(const struct crypt *x);
/* The inbox has been read to its end: what was used is wiped, what is low is made. */
void crypt_caught_up(struct crypt *x);

/* ---- devices of the own account ------------------------------------------- */

/* Put one more on the list, which is then published by itself; the proof is the new
 * device's (devlist_prove()).  Does nothing when it is there.  ERR_PERM: this device does
 * not make lists; ERR_FULL: there are six; ERR_SIGNATURE: a proof that does not hold. */
int crypt_list_device(struct crypt *x, uint32_t device, const uint8_t ik[32],
		      const uint8_t auth[32], const uint8_t proof[64], struct err *e);
/* Take one off it, likewise: it reads nothing more that is written by who knows the new
 * list, and groups begin new keys.  ERR_PERM: as above, or it is this one. */
int crypt_unlist_device(struct crypt *x, uint32_t device, struct err *e);
/* The server has these devices of the account.  Others were removed, by themselves or by an
 * operator: the next list is without them, or it would be refused.  Where a send is told of
 * such a one, a device that makes lists signs one by itself. */
void crypt_devices_are(struct crypt *x, const uint32_t *devices, unsigned n);
void crypt_own_list(const struct crypt *x, struct buf *out);
/* What all devices of the account seal their shared state with; made when there is none. */
void crypt_state_key(struct crypt *x, uint8_t key[32]);

/* ---- groups --------------------------------------------------------------- */

/* A group is a destination like any other for crypt_send(): who is a member, and who has
 * our key, is seen to. */

/* A change of one; only what the action has (base/proto/group_change.h). */
struct crypt_wish {
	enum groupchange_action action;
	const uint64_t *accounts; /* in any order */
	unsigned n;
	enum group_standing role;
	uint32_t number;
	uint32_t keep;	  /* rules: these bits stay what they are; `number` has none of them */
	struct span data; /* create, title: client/e2ee/title.h */
	/* link: with a new random seed; NULL: the group is to have none.  join: what one was
	 * given. */
	const struct invitation *link;
	/* link: only if there is none.  One that this device knows is as good as made, else it
	 * is refused: "exists". */
	bool first;
};
/* Have it made; to create a group, `group` is a new random id (group_is()).  CRYPT_EV_GROUP or
 * CRYPT_EV_GROUP_REFUSED follows; what is sent to the group meanwhile waits for it.  ERR_FULL:
 * another change is being made. An approval is refused with "unverified" unless the user has
 * verified the member's new identity (crypt_accept()). */
int crypt_group_change(struct crypt *x, uint64_t group, const struct crypt_wish *wish,
		       struct err *e);
/* The invitation that is good now, without a title.  False: this device knows none; there may
 * be one that another member made. */
bool crypt_group_link(const struct crypt *x, uint64_t group, struct invitation *out);
/* The server says that a group has changed (class 7): the change, if it came along. */
void crypt_group_changed(struct crypt *x, uint64_t group, const void *change, size_t n);
/* As its signed changes made it; NULL: none is known.  Borrowed until it changes. */
const struct groupstate *crypt_group(const struct crypt *x, uint64_t group);
/* The same for who only reads the store, out of a row.  ERR_NOT_FOUND: it is of something
 * else. */
int crypt_read_group(const struct vault *v, const struct client_row *row, struct groupstate *s);

/* ---- people --------------------------------------------------------------- */

struct crypt_person {
	bool known;    /* a list was seen and pinned */
	bool verified; /* their safety number was compared */
	bool changed;  /* another identity since; not accepted yet */
	bool unproven; /* the server did not prove the list that it showed last */
	uint8_t aik[32];
	uint32_t epoch;
	unsigned devices;
	struct {
		uint32_t device;
		uint8_t ik[32];
		bool primary;
	} device[6];
};
/* Also of the own account. */
void crypt_person(const struct crypt *x, uint64_t account, struct crypt_person *p);
/* The newest head that was proved of the key log in which an account is; NULL: none.  And
 * the key that signs it.  Borrowed until the next turn. */
const struct keylog_head *crypt_log_head(const struct crypt *x, uint64_t account,
					 const uint8_t **key);
/* The user was told by somebody whom he trusts that the logs have begun anew: after a
 * cluster was restored from a backup.  What is shown next is pinned. */
int crypt_log_forget(struct crypt *x, struct err *e);
/* The user compared the numbers (verified), or goes on without (false). */
int crypt_accept(struct crypt *x, uint64_t account, bool verified, struct err *e);
/* Have the newest list fetched. */
void crypt_look_up(struct crypt *x, uint64_t account);
/* Is it known whether this account has keys?  -1: not yet; 0: none; 1: it has. */
int crypt_has_keys(const struct crypt *x, uint64_t account);
/* Letters that came and wait for their sender's list: they are shown a little later. */
size_t crypt_waiting(const struct crypt *x);
/* The server says that our devices or prekeys are others than we think (class 7). */
void crypt_refresh(struct crypt *x);
bool crypt_ready(const struct crypt *x);    /* all own keys are published */
bool crypt_unlisted(const struct crypt *x); /* see CRYPT_EV_UNLISTED */
const struct crypt_counts *crypt_counts(const struct crypt *x);

#endif
