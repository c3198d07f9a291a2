/* This device's keys, this account's device list, and the progress of their publication. */
#ifndef QUIPU_CLIENT_SESSIONS_OWN_KEYS_H
#define QUIPU_CLIENT_SESSIONS_OWN_KEYS_H

#include "client/e2ee/pairwise/keyring.h"
#include "client/sessions/manager_impl.h"

struct own_keys {
	struct device_identity self;
	struct sign_key aik; /* account identity key; primary device only */
	bool primary;
	/* When it took the identity and the inbox of a former primary device (Unix time), or 0. */
	uint32_t recovered_s;
	struct keyring keyring;
	uint32_t first_epoch;	  /* of the first list that has this device, or 0 until then */
	uint32_t takeover_epoch;  /* of the list with which it has taken over the role, or 0 */
	uint32_t published_epoch; /* of the latest list that the server has ever accepted */
	uint32_t replay_epoch;	  /* of the next accepted list to publish again, or 0 */
	bool rewound; /* the server has reported lost lists since the start or the last reset */
	bool replay_refused;	  /* the server has refused to take those lists back */
	bool next_primary_gone;	  /* the server has logged it out, and a lookup has followed */
	bool lists_name_inactive; /* the unpublished ones; see sessions_on_inactive_devices() */
	uint32_t removal_epoch; /* of the latest list from which this device has dropped another */
	/* The server has refused an envelope for this epoch of that list. Encrypting it again is
	 * useless until the list is published. */
	uint32_t mismatched_epoch;
	bool prekeys_counted;	 /* server_prekeys has been fetched for the next maintenance */
	bool ready;		 /* this device's list and prekeys are published */
	bool reregistering;	 /* the account has device lists from an earlier registration */
	bool unlisted;		 /* this device is not on the account's list */
	bool publish_due;	 /* some prekeys may be unpublished */
	uint64_t maintenance_us; /* time of the next prekey maintenance */
	struct keyring_counts server_prekeys;
	uint64_t retry_us;	/* backoff of the requests that publish this device's keys */
	unsigned tries, status; /* their consecutive failures, and the last HTTP status */
};

/* Returns true until the server has accepted this primary device's first list. If the number was
 * registered before, the list will be replaced by one that follows the account's earlier lists. */
static inline bool sessions_list_is_provisional(const struct session_manager *m)
{
	return m->own->primary && !m->own->published_epoch;
}

/* Returns true if this device has removed another, and the server has yet to accept that list. */
static inline bool sessions_has_unpublished_removal(const struct session_manager *m)
{
	return m->own->removal_epoch > m->own->published_epoch;
}

int sessions_load_own_keys(struct session_manager *m, struct err *e);
void sessions_store_keyring(struct session_manager *m);
void sessions_set_first_epoch(struct session_manager *m, uint32_t epoch);
/* Creates and signs a list of only this device. `before` is its predecessor, or NULL. */
void sessions_create_own_list(struct session_manager *m, const struct devlist *before);
/* Gives up the primary role: deletes the account identity key and the local device list, and
 * schedules a lookup of the server's list. Called when the server has rejected this device's list
 * both as a first list and as a re-registration. Afterwards, the user must link this device from
 * the account's primary device. */
void sessions_resign_primary(struct session_manager *m);
/* Copies the latest list that the server has accepted. Returns false if there is none, or if a
 * restore has lost it. */
bool sessions_published_list(const struct session_manager *m, struct devlist *l);
/* Decodes the oldest unpublished device list. The server accepts lists only in order. */
void sessions_next_own_list(struct session_manager *m, struct devlist *l);
/* The server sends a notice about this account's list only once, so the need for a lookup is
 * stored with the inbox cursor. */
void sessions_set_own_lookup_due(struct session_manager *m, bool due);
bool sessions_own_lookup_is_due(const struct session_manager *m);
/* Publishes the accepted lists from `epoch` on again; 0 stops that. They are never signed anew,
 * because contacts have pinned them. A linked device has only the lists from its time as the
 * primary one, if any. */
void sessions_replay_lists(struct session_manager *m, uint32_t epoch);
void sessions_on_list_published(struct session_manager *m, uint32_t epoch);
/* Handles the rejection of that list because it names devices that the server has removed. A
 * further list drops them, and the earlier ones are published as they are. Signing a second list
 * for one epoch would let the server choose between the two. */
void sessions_on_inactive_devices(struct session_manager *m, const uint32_t *devices, unsigned n);
/* Stores `self` under the configured account and device. */
void sessions_store_identity(struct session_manager *m);
/* Generates the account identity key, assuming that this is the account's first device. */
void sessions_create_account(struct session_manager *m);
/* Adopts the identity key of the server's latest list instead, and signs a successor that has only
 * this device. Returns 0 or an error of the store. */
int sessions_recover_account(struct session_manager *m, const uint8_t aik_seed[SIGN_SEED_LEN],
			     const struct devlist *latest, struct err *e);
/* Call it with each verified list of this account, before that is pinned. If the next primary
 * device has signed it, this device deletes the identity key, and continues as a linked device. */
void sessions_check_takeover(struct session_manager *m, const struct devlist *l);

#endif
