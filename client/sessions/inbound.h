/* Limits on what other accounts can make the session manager store, fetch and send. The table in
 * docs/internals/client-limits.md has the numbers.
 *
 *   inbound.c   consent, the budgets of lookups, automatic messages, and the keys of strangers
 *   deferred.c  envelopes that cannot be decrypted yet
 *
 * Work is charged to the origin of the record that caused it. Each origin has limits of its own, so
 * strangers cannot use up those of group members, nor group members those of contacts. */
#ifndef QUIPU_CLIENT_SESSIONS_INBOUND_H
#define QUIPU_CLIENT_SESSIONS_INBOUND_H

#include "base/map.h"
#include "client/sessions/manager.h"

#define INBOUND_STRANGERS_MAX 2000 /* strangers whose keys are kept */

struct sessions_contact;
struct sessions_group;

/* In order of priority. */
enum origin {
	ORIGIN_CONTACT,	 /* this account, or an accepted one */
	ORIGIN_MEMBER,	 /* an accepted group, or one of its members */
	ORIGIN_STRANGER, /* any other account, or a pending invitation */
	ORIGINS
};

/* The messages that the session manager sends by itself. Each is idempotent, so a flag replaces a
 * queue. They are not stored, because the peer or the missing key causes them again. */
enum duty { DUTY_HEARTBEAT, DUTY_REQUEST_KEYS, DUTY_RESEND_KEYS, DUTIES };

/* ---- Deferred envelopes ------------------------------------------------------------------ */

/* The envelope itself stays in the key store. */
struct deferred_entry {
	uint64_t n, from, group;
	uint64_t since_ms; /* Unix time at which it was deferred */
	uint32_t bytes;	   /* charged to `from` and to `origin` */
	uint32_t key_id;   /* the sender key for which it waits, or 0 */
	enum origin origin;
	bool reported; /* as undecryptable, although it still waits */
};

/* The envelopes of one account or group, by ascending inbox number. */
struct deferred_queue {
	struct deferred_entry *entries;
	size_t n, cap;
};

struct deferred {
	uint64_t bytes[ORIGINS];
	struct map sender_bytes[ORIGINS];
	uint64_t last_n;		 /* highest inbox number that has been deferred */
	struct deferred_entry *retrying; /* the entry that is being decrypted, or NULL */
	bool fetched;			 /* its body has just been fetched */
	struct deferred_queue loaded;	 /* between deferred_load() and deferred_resume() */
};

/* Indexes a decrypted KEYSTORE_DEFERRED row. deferred_resume() then schedules the work for all. */
void deferred_load(struct session_manager *m, const struct buf *row);
void deferred_resume(struct session_manager *m);
void deferred_free(struct deferred *d);

/* Keeps an envelope, which waits for the sender key `key_id` unless that is 0. If its sender or its
 * origin has reached the limit, returns the result of sessions_on_unreadable() instead. */
enum delivery_decrypt_result deferred_keep(struct session_manager *m,
					   const struct delivery_in_envelope *envelope,
					   uint32_t key_id);
/* Deletes the envelope that is being retried, in the transaction that consumes it. */
void deferred_consume(struct session_manager *m);
/* Deletes the envelopes without reporting them. */
void deferred_discard(struct session_manager *m, struct deferred_queue *queue);

/* Decrypts the envelopes again, except those that wait for a sender key. */
void deferred_retry(struct session_manager *m, struct deferred_queue *queue);
/* Decrypts record n with its fetched body, which is empty if it was unavailable. */
void deferred_retry_fetched(struct session_manager *m, struct deferred_queue *queue, uint64_t n,
			    const struct buf *body);

/* ---- Consent and budgets ----------------------------------------------------------------- */

struct inbound_contact {
	enum origin origin;	    /* of its pending background lookup */
	uint64_t lookups_us;	    /* token bucket of those lookups */
	uint64_t active_us;	    /* time of its latest record; 0 after a restart */
	unsigned due;		    /* bit 1 << enum duty */
	uint64_t duties_us[DUTIES]; /* token buckets */
	struct deferred_queue deferred;
};

struct inbound {
	uint64_t requests_us[ORIGINS]; /* token buckets of background requests */
	uint64_t duties_us;	       /* when the next duty is due, or 0 if there is none */
	bool count_strangers;	       /* there may be too many */
};

enum origin inbound_origin(const struct session_manager *m, const struct client_record *r);
bool inbound_is_blocked(const struct session_manager *m, uint64_t account);
/* Returns false for a pending invitation. */
bool inbound_group_is_accepted(const struct session_manager *m, uint64_t group);

/* Returns the entry of an account that has caused work. A new one of ORIGIN_STRANGER is marked as
 * a stranger, and any other origin removes that mark. */
struct sessions_contact *inbound_contact(struct session_manager *m, uint64_t account,
					 enum origin origin);
/* Schedules a lookup of the account's device list that no send has to wait for. */
void inbound_lookup(struct session_manager *m, uint64_t account, enum origin origin);
/* Exempts such a lookup, if one is scheduled, from the budgets, and makes sends wait for it. */
void inbound_expedite_lookup(struct sessions_contact *contact);

/* Return the time from which the origin's budget, or that and the account's, allow a request. */
uint64_t inbound_budget_us(const struct session_manager *m, enum origin origin);
uint64_t inbound_lookup_us(const struct session_manager *m, const struct sessions_contact *contact);
/* Charges a request to an origin, and to `contact` unless that is NULL. */
void inbound_charge(struct session_manager *m, enum origin origin,
		    struct sessions_contact *contact);

/* Schedules a duty. The caller has checked that the account may get automatic messages. */
void inbound_add_duty(struct session_manager *m, struct sessions_contact *contact, enum duty duty);
/* Performs the duties that are due, and forgets excess strangers. Returns true if it has sent. */
bool inbound_poll(struct session_manager *m);

#endif
