/* The session manager's state for each group: the membership derived from signed changes, and this
 * device's sender key. groups/ has the protocol; see docs/internals/encryption.md. */
#ifndef QUIPU_CLIENT_SESSIONS_GROUP_TABLE_H
#define QUIPU_CLIENT_SESSIONS_GROUP_TABLE_H

#include "client/e2ee/group/key_distribution.h"
#include "client/sessions/peers.h"

#define GROUP_HINTS_MAX 8
#define GROUP_RECHECK_US 5000000ull

/* A queue of inbox records whose bodies must be fetched. */
struct group_pointers {
	size_t n, cap, next; /* `next` is the index of the record being fetched */
	struct {
		uint64_t n, offset; /* inbox number, and log offset in the group's shard */
		uint64_t lamport;   /* identifies the message if the group has moved */
	} *entries;
};

/* A change requested by the user that is not yet complete. */
struct pending_group_change {
	struct groupchange change; /* the epoch and previous hash are set when signing */
	uint32_t preserve_rules;   /* for a rules change: bits to preserve */
	struct invitation invite;  /* for a new invite: its seed */
	bool only_if_absent;	   /* for a new invite: do not replace an existing one */
	/* For a join: the epoch and hash of the latest change, as reported by the server. */
	uint32_t last_epoch;
	uint8_t hash[SHA256_LEN];
	bool committed;	      /* the server has accepted the change */
	bool invite_mismatch; /* for a join: the invitation has the wrong change hash */
};

struct sessions_group {
	uint64_t group;
	struct groupstate state;    /* its epoch is 0 until a change is verified */
	struct key_dist sender_key; /* key.id is 0 until the first key is generated */
	/* Maps an account to the latest device list epoch recorded in the group. Later changes
	 * by that account must be signed by a device on that list or a newer one. */
	struct map list_epochs;
	/* The invite that this device created or joined with. For another member's invite only
	 * the change hash is known. invite.group is 0 if there is none. */
	struct invitation invite;
	/* Messages of earlier group epochs were not encrypted for this account. */
	uint32_t readable_from;
	bool behind; /* a notice could not be applied, and no fetch has completed since */
	/* The remaining fields are not persisted. */
	struct pending_group_change *pending; /* may be NULL */
	bool want_changes;		      /* newer changes must be fetched */
	bool want_distribution;		      /* the sender key must be sent to members */
	bool want_decrypt;		      /* deferred messages must be retried */
	bool not_found;			      /* the server returned 404 for the group */
	bool invalid_history;		      /* the server returned an invalid change */
	uint64_t lookup_account; /* account whose device list the next change requires */
	bool unverified;	 /* the latest changes have no verifiable signature */
	struct map confirmers;	 /* while unverified: the accounts that may confirm them */
	bool established;	 /* this device has finished its first read of the history */
	bool admitted;		 /* that first read has reached this account's admission */
	struct {
		uint64_t account; /* 0 if there is none */
		uint32_t epoch;
		uint8_t hash[SHA256_LEN];
	} confirmation; /* see sessions_group_confirm() */
	/* The length-prefixed changes of the notices that could not be applied yet. */
	struct buf notices;
	unsigned hints;	     /* calls of groups_on_hint() since the last applied change */
	unsigned rechecks;   /* delayed fetches since then */
	uint64_t recheck_us; /* time of the next delayed fetch, or 0 */
	uint64_t checked_n;  /* a complete fetch began after this inbox number was deferred */
	struct group_pointers pointers;
	unsigned tries;	   /* failed HTTP requests */
	uint64_t retry_us; /* end of the backoff after a failed request */
	struct deferred_queue deferred;
	uint64_t key_request_us;   /* when to check for missing sender keys, or 0 */
	unsigned key_requests;	   /* rounds of requests for them so far */
	uint64_t key_request_from; /* the sender whose message started those rounds */
};

struct sessions_group *groups_find(const struct session_manager *m, uint64_t group);
struct sessions_group *groups_find_or_add(struct session_manager *m, uint64_t group);
/* Returns true if the account and this one are both in a group that the user has accepted. */
bool groups_share_accepted(const struct session_manager *m, uint64_t account);
/* Returns the origin to which the group's requests and lookups are charged. */
enum origin groups_origin(const struct session_manager *m, const struct sessions_group *g);
void groups_request_changes(struct sessions_group *g);
/* Fetches the changes after an unverified hint, such as a notice or a message, that there are new
 * ones. Sends wait for a fetch, so after GROUP_HINTS_MAX hints that led to no change, further ones
 * only call groups_schedule_recheck(). */
void groups_on_hint(struct session_manager *m, struct sessions_group *g);
/* Fetches the changes after GROUP_RECHECK_US, unless that is already scheduled. */
void groups_schedule_recheck(struct session_manager *m, struct sessions_group *g);

#endif
