/* Peers are the accounts with which this device exchanges keys, including its own. A peer need not
 * be a contact of the user. */
#ifndef QUIPU_CLIENT_SESSIONS_PEERS_H
#define QUIPU_CLIENT_SESSIONS_PEERS_H

#include "client/e2ee/pairwise/envelope.h"
#include "client/sessions/manager_impl.h"

#define PROOF_LIFETIME_MS (7 * DAY_MS) /* for which a proven list may be used for sending */
#define OUTAGE_TRIES 4 /* failures in a row, after which other work stops waiting for a request */

/* In order of priority. */
enum origin {
	ORIGIN_CONTACT,	 /* this account, or an accepted one */
	ORIGIN_MEMBER,	 /* an accepted group, or one of its members */
	ORIGIN_STRANGER, /* any other account, or a pending invitation */
	ORIGINS
};

/* The messages that the session manager sends by itself. Each is idempotent, so a flag replaces a
 * queue. They are not stored, because the peer or the missing key causes them again. */
enum auto_message { AUTO_HEARTBEAT, AUTO_REQUEST_KEYS, AUTO_RESEND_KEYS, AUTO_MESSAGE_KINDS };

/* The envelopes of one account or group, by ascending inbox number (deferred.h). */
struct deferred_queue {
	struct deferred_entry *entries;
	size_t n, cap;
};

struct inbound_peer {
	enum origin origin;  /* of its pending background lookup */
	uint64_t lookups_us; /* token bucket of those lookups */
	uint64_t active_us;  /* time of its latest record; 0 after a restart */
	unsigned due;	     /* bit 1 << enum auto_message */
	uint64_t auto_messages_us[AUTO_MESSAGE_KINDS]; /* token buckets */
	struct deferred_queue deferred;
};

/* Peer flags. struct sessions_peer_info explains them. */
enum {
	PEER_FLAG_VERIFIED = 1,
	PEER_FLAG_CHANGED = 2,
	PEER_FLAG_UNPROVEN = 4,
	PEER_FLAG_FORKED = 8, /* it sees another key log, so no proof clears UNPROVEN */
	PEER_FLAG_STRANGER = 16,
	PEER_FLAG_FOREIGN_LOG = 32, /* an alarm said that it sees a replaced or unsigned log */
	PEER_FLAG_ERASED = 64,	    /* the key log has proven its erasure, first at proven_ms */
	PEER_FLAG_RESTORED = 128,   /* since a restore, the key log has not had the pinned list */
};

#define PEER_REMOVALS_MAX (2 * DEVLIST_DEVICES_MAX)

/* A wait for records that were in flight when a device or member lost a right. */
struct cutoff_wait {
	uint64_t since_ms; /* Unix time */
	/* The monotonic time before which it does not time out; not stored. Without it, a jump of
	 * the wall clock or a suspension could end the wait while genuine records are held up
	 * behind a connection that only seems to be live. */
	uint64_t earliest_us;
};

enum removal_phase { REMOVAL_IN_FLIGHT, REMOVAL_BACKLOG, REMOVAL_CUT_OFF };

/* See removals.h. */
struct device_removal {
	uint8_t fingerprint[DEVLIST_FINGERPRINT_LEN]; /* of the identity that had listed it */
	uint32_t device;
	uint32_t list_epoch; /* of the list that showed the removal */
	enum removal_phase phase;
	struct cutoff_wait wait; /* begins with the phase */
	uint64_t last_deferred;	 /* deferred.last_n at the cutoff */
};

struct sessions_peer {
	uint64_t account;
	bool has_list;
	struct devlist list;
	/* Until there is a list: the fingerprint from sessions_import_pin(), or zeros. */
	uint8_t imported[DEVLIST_FINGERPRINT_LEN];
	/* The epoch of the first pinned list that had list.devices[i], or 0 for the very first. */
	uint32_t listed_since[DEVLIST_DEVICES_MAX];
	uint8_t flags;	    /* PEER_FLAG_* */
	uint32_t reset_day; /* Unix day to which `resets` applies */
	uint8_t resets;	    /* session renewals; see SESSIONS_RESETS_MAX */
	uint64_t proven_ms; /* Unix time at which a recent tree head last proved the list */
	struct device_removal removals[PEER_REMOVALS_MAX]; /* oldest first */
	uint8_t n_removals;
	/* The remaining fields are not persisted. */
	bool want_list, want_keys; /* a device list or prekeys must be fetched */
	bool not_found;		   /* the account has no device list */
	bool lookup_abandoned;	   /* after repeated rejections */
	bool recheck_proof;	   /* the next send repeats a failed key transparency check */
	/* The list must be fetched in the background: a record came from a device that it lacks, or
	 * another lookup was requested while the last one was in flight. It may still be used for
	 * sending. */
	bool list_outdated;
	uint64_t looked_up_n; /* the last lookup began after this inbox number was deferred */
	bool no_recent_proof; /* the last lookup had an old tree head, or lacked cosignatures */
	bool not_cosigned;    /* it failed because the server is waiting for its witnesses */
	bool has_gossip;      /* its KEYSTORE_GOSSIP row exists */
	uint64_t gossip_us;   /* token bucket of the lookups for its tree heads */
	uint8_t gossip_root[SHA256_LEN]; /* of the last one that needed a proof */
	unsigned renew_mask;		 /* bit i: list.devices[i] needs a new session */
	/* Bit i: the server reports that list.devices[i] was removed. This needs no signature,
	 * because the server can withhold messages from a device in any case. */
	unsigned removed_mask;
	uint64_t lookup_entry; /* ID of the last outbox entry that has waited for the list */
	/* Bit i: the last claim gave no usable prekeys for list.devices[i]. Until reclaim_us,
	 * messages omit such a device, and its prekeys are not claimed again. */
	unsigned no_prekeys_mask;
	uint64_t reclaim_us;
	uint64_t claimed_ms;   /* Unix time at which the last claim was sent */
	unsigned early_claims; /* empty ones before reclaim_us; see omissible_devices() */
	unsigned empty_claims; /* in a row */
	bool awaits_prekeys;   /* messages wait until reclaim_us, because they would omit all */
	bool claim_refused;    /* the account is erased, or has blocked this one */
	uint64_t retry_us;     /* end of the backoff after a failed request */
	unsigned tries;
	uint8_t claim_key[8];		/* idempotency key of the current prekey claim */
	uint8_t claim_hash[SHA256_LEN]; /* hash of that claim's body; zero if there is none */
	uint32_t sought_epoch; /* a group has named this list, and it was looked up since */
	struct inbound_peer inbound;
};

/* Returns the fingerprint of the pinned identity key, which is zeros if there is none. */
static inline const uint8_t *peers_pin(const struct sessions_peer *peer)
{
	return peer->has_list ? peer->list.fingerprint : peer->imported;
}

/* Returns true if a verified identity has changed. Sends fail until the user has reviewed it. */
static inline bool peers_awaits_review(const struct sessions_peer *peer)
{
	return peer->flags & PEER_FLAG_VERIFIED && peer->flags & PEER_FLAG_CHANGED;
}

/* Returns true if messages must wait until the key log has the pinned list again. Those to an
 * erased or unproven account fail instead. */
static inline bool peers_awaits_replay(const struct sessions_peer *peer)
{
	return peer->flags & PEER_FLAG_RESTORED &&
	       !(peer->flags & (PEER_FLAG_ERASED | PEER_FLAG_UNPROVEN));
}

/* Makes the engine pass the messages that wait for this peer to the cipher again. */
void peers_resume_messages(struct session_manager *m, const struct sessions_peer *peer);
struct sessions_peer *peers_find(const struct session_manager *m, uint64_t account);
struct sessions_peer *peers_find_or_add(struct session_manager *m, uint64_t account);
int peers_load_entry(struct session_manager *m, uint64_t account);
void peers_store_entry(struct session_manager *m, const struct sessions_peer *peer);
/* Replaces the pinned list. The caller stores the peer. */
void peers_set_list(struct sessions_peer *peer, const struct devlist *l);
int peers_load_sessions(const struct session_manager *m, uint64_t account, uint32_t device,
			struct session_set *s);
void peers_store_sessions(struct session_manager *m, uint64_t account, uint32_t device,
			  const struct session_set *s);
/* Raises an alarm, and blocks sending to the account until its list is proven again. */
void peers_mark_unproven(struct session_manager *m, struct sessions_peer *peer, const char *reason);
/* Returns the age of the proof of the peer's list. That is 0 if there is no list, or if this device
 * signs the lists itself, and huge if the clock has gone back. */
uint64_t peers_proof_age_ms(const struct session_manager *m, const struct sessions_peer *peer);
/* Returns the device's bit in renew_mask and removed_mask, or 0 if it is not listed. */
unsigned peers_device_bit(const struct sessions_peer *peer, uint32_t device);
/* Returns true if the account has an active device other than this one. */
bool peers_has_other_devices(const struct session_manager *m, const struct sessions_peer *peer);
/* Deletes everything about an account, and frees its entry. */
void peers_forget(struct session_manager *m, struct sessions_peer *peer);
void peers_free(struct sessions_peer *peer);
/* Returns the entry of an account that has caused work. A new one of ORIGIN_STRANGER is marked as
 * a stranger, and any other origin removes that mark. */
struct sessions_peer *peers_touch(struct session_manager *m, uint64_t account, enum origin origin);
/* Deletes the sessions with the pinned devices that `kept`, which may be NULL, lacks. */
void peers_delete_sessions(struct session_manager *m, const struct sessions_peer *peer,
			   const struct devlist *kept);

#endif
