/* The session manager's state for each group: the membership derived from signed changes, and this
 * device's sender key. groups/ has the protocol; see docs/internals/encryption.md. */
#ifndef QUIPU_CLIENT_SESSIONS_GROUP_TABLE_H
#define QUIPU_CLIENT_SESSIONS_GROUP_TABLE_H

#include "client/e2ee/group/key_distribution.h"
#include "client/sessions/peers.h"

#define GROUP_HINTS_MAX 8
#define GROUP_RECHECK_US 5000000ull
#define GROUP_RECHECKS_MAX 3 /* delayed fetches for a claimed epoch, in case a replica is lagging */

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
	struct groupchange change;	/* the epoch and previous hash are set when signing */
	uint32_t preserve_rules;	/* for a rules change: bits to preserve */
	struct invitation invite;	/* for a new invite: its seed */
	bool only_if_absent;		/* for a new invite: do not replace an existing one */
	struct group_identity promoted; /* for a promotion: the identity that the user meant */
	bool expects_admin;		/* an admin resigns, and knew of another one */
	/* For a join: the epoch and hash of the latest change, as reported by the server. */
	uint32_t last_epoch;
	uint8_t hash[SHA256_LEN];
	unsigned conflicts;   /* with the changes of others */
	bool fetched;	      /* a fetch has reached the latest change since the last attempt */
	bool committed;	      /* the server has accepted the change */
	bool held;	      /* SESSIONS_EV_GROUP_HELD has been emitted */
	bool invite_mismatch; /* for a join: the invitation has the wrong change hash */
};

/* The `sub` of a group's rows in KEYSTORE_GROUP_EPOCHS. The hashes take several. */
enum { GROUP_ROW_RIGHTS, GROUP_ROW_BEHIND, GROUP_ROW_CLAIM, GROUP_ROW_UPKEEP, GROUP_ROW_HASHES };

/* The wait for the notice of a change that this device has fetched or made itself. */
struct notice_wait {
	uint32_t epoch; /* the wait is over once the cutoff has reached it */
	struct cutoff_wait timeout;
	bool extended; /* the timeout has been restarted once */
};

/* See groups/rights.h. */
struct group_rights {
	uint32_t readable_from; /* messages of earlier epochs were not encrypted for this account */
	uint32_t cutoff_epoch;	/* all genuine messages of earlier epochs have arrived */
	struct notice_wait notice_wait;
	struct past_rules *past_rules;	  /* oldest first */
	struct past_member *past_members; /* oldest first */
	struct revocation *revocations;
	size_t n_past_rules, n_past_members, n_revocations;
};

/* A state that a member has named, and that this device has not reached. */
struct group_claim {
	uint32_t epoch; /* 0 if there is none */
	uint8_t hash[SENDER_KEY_STATE_HASH];
	uint64_t member, since_ms;
	bool fetching; /* not stored */
};

/* See groups/forks.h. */
struct group_forks {
	struct buf hashes; /* the row that has the hash of the current epoch */
	struct group_claim claim;
	uint64_t reported_member; /* of the latest conflict; not stored */
};

/* See groups/upkeep.h. */
struct group_upkeep {
	/* If this account has created the invite link: its device list epoch then. Otherwise 0. */
	uint32_t invite_list_epoch;
	unsigned revocations; /* attempts to revoke that link; not stored */
	/* A requested rekey, the group's epoch then or 0, and this account's. None is stored. */
	uint8_t table_key_hash[SHA256_LEN];
	uint32_t rekey_epoch, rekey_list_epoch;
};

/* See groups/replay.h. Nothing is stored, because `behind` restarts a replay. */
struct group_replay {
	bool wanted;
	uint32_t epoch;		/* of the change to offer next; 0 for the latest one */
	uint32_t refused_epoch; /* in which the server has last refused a message */
};

/* Pages of a history that have been fetched, and wait to be verified with the following ones. */
struct held_changes {
	struct buf changes; /* each one preceded by its length */
	uint32_t epoch;	    /* the next request starts after it */
	unsigned pages;
};

struct sessions_group {
	uint64_t group;
	struct groupstate state;    /* its epoch is 0 until a change is verified */
	struct key_dist sender_key; /* key.id is 0 until the first key is generated */
	struct group_rights rights;
	struct group_forks forks;
	struct group_upkeep upkeep;
	/* The invite that this device created or is joining with. For any other invite only
	 * the change hash is known. invite.group is 0 if there is none. */
	struct invitation invite;
	bool behind; /* a notice could not be applied, and no fetch has completed since */
	/* The remaining fields are not persisted. */
	struct pending_group_change *pending; /* may be NULL */
	bool want_changes;		      /* newer changes must be fetched */
	bool want_distribution;		      /* the sender key must be sent to members */
	bool want_decrypt;		      /* deferred messages must be retried */
	bool not_found;			      /* the server returned 404 for the group */
	bool invalid_history;		      /* the server returned an invalid change */
	bool only_deferred;		      /* the group exists only to hold `deferred` */
	unsigned hints;	     /* calls of groups_on_hint() since the last applied change */
	unsigned rechecks;   /* delayed fetches since then */
	uint64_t recheck_us; /* time of the next delayed fetch, or 0 */
	uint64_t checked_n;  /* a complete fetch began after this inbox number was deferred */
	struct held_changes held;
	struct group_replay replay;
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
/* For a group's record of an unknown epoch. A placeholder lets its sender supply the content later,
 * so that sender must have the right to send now. */
bool groups_may_show_placeholder(const struct session_manager *m, const struct client_record *r);
/* Returns true if a lookup has not returned the device list that the group names for a member. That
 * list may remove any device but the primary one. */
bool groups_list_is_withheld(const struct session_manager *m, const struct sessions_group *g,
			     const struct sessions_peer *peer);
/* Returns the origin to which the group's requests and lookups are charged. */
enum origin groups_origin(const struct session_manager *m, const struct sessions_group *g);
/* Returns true if this account is unapproved, and so has no claim to the messages so far. One that
 * has asked to join may still lack some from an earlier membership. */
bool groups_awaits_new_approval(const struct session_manager *m, const struct sessions_group *g);
void groups_request_changes(struct sessions_group *g);
void groups_set_behind(struct session_manager *m, struct sessions_group *g, bool behind);
/* Requests a fetch, and before it a replay (groups/replay.h). */
void groups_start_replay(struct session_manager *m, struct sessions_group *g);
/* Starts a fetch and sets *fetching, unless the fetch that set it is still in progress. Does
 * nothing if the server would refuse. Sends fail in that case, and otherwise wait for the fetch. */
void groups_start_fetch(struct session_manager *m, struct sessions_group *g, bool *fetching);
/* Returns true if `ms` have passed since a Unix time. A clock that has gone back by as much also
 * ends the wait, which could otherwise last for years. */
bool groups_has_elapsed(const struct session_manager *m, uint64_t since_ms, uint64_t ms);
/* Fetches the changes after an unverified hint, such as a notice or a message, that there are new
 * ones. Sends wait for a fetch, so after GROUP_HINTS_MAX hints that led to no change, further ones
 * only call groups_schedule_recheck(). */
void groups_on_hint(struct session_manager *m, struct sessions_group *g);
/* Fetches the changes after GROUP_RECHECK_US, unless that is already scheduled. */
void groups_schedule_recheck(struct session_manager *m, struct sessions_group *g);

void groups_store_sender_key(struct session_manager *m, struct sessions_group *g);
/* Removes an account from the recipients of the sender key, and retires the key if the account has
 * it. */
void groups_revoke_keys(struct session_manager *m, struct sessions_group *g, uint64_t account);
/* Does that in every group. */
void groups_revoke_all_keys(struct session_manager *m, uint64_t account);

#endif
