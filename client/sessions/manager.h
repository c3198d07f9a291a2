/* The end-to-end encryption state of one device: keys, peers and groups.
 *
 * The session manager is the engine's cipher (client/delivery/cipher.h). It keeps its state in the
 * key store, and verifies everything that it receives from the server's key directory. Like the
 * engine, it performs no I/O and is not thread-safe. To use it:
 *
 *   1. Call sessions_open(), which generates keys on first use.
 *   2. Pass sessions_cipher() to delivery_open(), then call sessions_attach().
 *   3. Send with sessions_send(). Decrypted content arrives in DELIVERY_EV_RECORD events.
 *   4. In each loop iteration call sessions_poll(), and perform the HTTP requests returned
 *      by sessions_next_request().
 *
 * The session manager automatically:
 * - publishes the device list, and rotates and refills prekeys;
 * - pins each account's identity key on first use, unless a pin was imported, and blocks sending
 *   to a verified peer whose key has changed until sessions_accept_identity() is called;
 * - accepts only device lists that are correctly signed and newer than the stored one;
 * - re-encrypts a message after a device mismatch;
 * - requests missing sender keys, and serves such requests;
 * - limits what other accounts can make it store, fetch and send (inbound.h). */
#ifndef QUIPU_CLIENT_SESSIONS_MANAGER_H
#define QUIPU_CLIENT_SESSIONS_MANAGER_H

#include "base/proto/group_rules.h"
#include "client/content/backup.h"
#include "client/content/content.h"
#include "client/delivery/engine.h"
#include "client/e2ee/account/linking.h"
#include "client/e2ee/group/invitation.h"
#include "client/e2ee/pairwise/identity.h"
#include "client/e2ee/vault.h"
#include "client/http/http.h"

#define SESSIONS_RESETS_MAX 10	    /* session renewals that one account can cause per day */
#define SESSIONS_RETRY_MIN_MS 500   /* first backoff after a failed request */
#define SESSIONS_RETRY_MAX_MS 30000 /* limit of that backoff, which doubles */
#define SESSIONS_REQUESTS_MAX 8	    /* HTTP requests in flight */
#define SESSIONS_TRIES_MAX 20	    /* rejected requests before waiting messages fail */

struct session_manager;

enum sessions_event_type {
	SESSIONS_EV_NEW_CONTACT, /* an account's identity key was pinned */
	SESSIONS_EV_DEVICES,	 /* an account's device list changed */
	/* An account's identity key changed, through re-registration or an attack. The user
	 * should compare safety numbers. */
	SESSIONS_EV_IDENTITY,
	SESSIONS_EV_ALARM, /* data from the server failed verification; see `reason` */
	SESSIONS_EV_READY, /* this device's list and prekeys are published */
	/* This device is not on the account's device list. The user must now link it from the
	 * primary device. */
	SESSIONS_EV_UNLISTED,
	/* After a restore, another device list has taken the place of this primary device's. */
	SESSIONS_EV_DISPLACED,
	SESSIONS_EV_RESIGNED, /* the next primary device has taken over from this one */
	/* A device list lookup completed, whether or not it found a list. */
	SESSIONS_EV_LOOKED_UP,
	SESSIONS_EV_CAUGHT_UP, /* deferred work completed; see sessions_pending_count() */
	/* The chat or control message in `record` could not be decrypted (see `reason`), but its
	 * sender can send it again. A DELIVERY_EV_RECORD follows, at once or when a key arrives. */
	SESSIONS_EV_UNREADABLE,
	SESSIONS_EV_SENDER_GONE, /* likewise, but the sender's account no longer exists */
	/* A state message or history chunk that was encrypted for this device is undecryptable. */
	SESSIONS_EV_STATE_UNREADABLE,
	SESSIONS_EV_ANSWER_UNREADABLE, /* `record` is undecryptable, and may be a resent message */
	SESSIONS_EV_REPEATED,	       /* `record` has a ciphertext that was decrypted before */
	SESSIONS_EV_GROUP_DONE,	       /* the requested change of group `account` succeeded */
	SESSIONS_EV_GROUP_REJECTED,    /* it failed; `reason` is the problem name */
	/* `change`, made by any member, was verified and applied to group `account`. */
	SESSIONS_EV_GROUP_CHANGE,
	SESSIONS_EV_UNSEEN_CHANGE, /* likewise, but this account was no member at the time */
	/* `record` belongs to a group that the server has marked as an invitation. */
	SESSIONS_EV_INVITATION,
	/* The member `account` has named another history of a group. Either it or the server
	 * lies. */
	SESSIONS_EV_GROUP_CONFLICT,
	SESSIONS_EV_GROUP_FORGOTTEN, /* see sessions_forget_group() */
	SESSIONS_EV_GROUP_DENIED,    /* see sessions_group_denied() */
	/* The account state was updated at `time_ms`, so read markers may have advanced. */
	SESSIONS_EV_READ_MARKERS,
	SESSIONS_EV_STATE_KEY, /* the state key was replaced, because a device was removed */
	/* The server was restored from a backup, and may have lost what it had accepted since its
	 * Unix time `time_ms` (restore.h). */
	SESSIONS_EV_RESTORED,
	SESSIONS_EV_WITHDRAWN,	/* a list of `account` has not returned since (used_lists.h) */
	SESSIONS_EV_GROUP_HELD, /* the pending change of group `account` waits because of it */
	SESSIONS_EV_FORGOTTEN,	/* a stranger's keys are about to be discarded, to make room */
	/* sessions_open() found a corrupt row, whose content `reason` describes. The row was
	 * either restored from its spare copy or discarded (row_repair.c). */
	SESSIONS_EV_ROW_RESTORED,
	SESSIONS_EV_ROW_LOST,
};
struct sessions_event {
	enum sessions_event_type type;
	uint64_t account;
	const char *reason;
	const struct groupchange *change;
	uint64_t time_ms;
	const struct client_record *record;
	uint64_t former_identity; /* for SESSIONS_EV_IDENTITY: its tag, or 0 if that is unknown */
	bool pin_unchanged;	  /* for SESSIONS_EV_IDENTITY: only an imported pin is different */
};

/* The user's decision about the conversation with an account or a group. */
enum sessions_consent { SESSIONS_PENDING, SESSIONS_ACCEPTED, SESSIONS_BLOCKED };

struct sessions_config {
	uint64_t account;
	uint32_t device;
	const struct vault *vault;
	struct client_store *store; /* the engine's store; open the session manager first */
	struct clock *clock;
	struct rand *rand;
	struct content_format format;
	/* The callback must not call into the session manager or the engine. */
	void (*event)(void *arg, const struct sessions_event *ev);
	/* Optional; without it everything is accepted. It must not call into the session manager,
	 * apart from getters. */
	enum sessions_consent (*consent)(void *arg, uint64_t conversation);
	/* Optional, and restricted likewise. Called whenever a one-to-one message is
	 * encrypted. Returns true if a device of its recipient must not be able to read it. */
	bool (*withholds)(void *arg, const struct client_entry *entry, uint32_t device);
	void *arg;
};

/* Message counters since sessions_open(). */
struct sessions_counts {
	uint64_t decrypted, unreadable, duplicates, invalid; /* received messages, by result */
};

/* Loads the session manager from the store. The vault, store, clock and generator must outlive it.
 * Returns ERR_CHECKSUM if the vault's key does not match the store, or a decoding or store
 * error. */
int sessions_open(struct session_manager **out, const struct sessions_config *cfg, struct err *e);
void sessions_free(struct session_manager *m);
struct delivery_cipher *sessions_cipher(struct session_manager *m);
void sessions_attach(struct session_manager *m, struct delivery_engine *c);

/* Sets the content's conversation and time, and its message ID if that is zero, and adds it to
 * the outbox. `to` is an account or a group. `ttl` is in seconds; 0 selects the server's
 * default. Returns the errors of content_encode() and delivery_send(). */
int sessions_send(struct session_manager *m, uint64_t to, struct content *c, uint32_t ttl,
		  uint64_t *seq, struct err *e);

/* Sends an OMEMO empty message, which makes the recipient advance its DH ratchet. */
int sessions_send_heartbeat(struct session_manager *m, uint64_t account);

/* Returns true if a record may cause an automatic message: its sender is not blocked, and either
 * the server or this device knows that the user has accepted its conversation. */
bool sessions_may_respond(const struct session_manager *m, const struct client_record *r);
/* Also returns true if the sender is not blocked, and is a member of an accepted group. */
bool sessions_may_request(const struct session_manager *m, const struct client_record *r);

/* Starts a new session with a device, unless its account has caused SESSIONS_RESETS_MAX renewals
 * today. This claims a prekey, which the account can notice. */
void sessions_renew_session(struct session_manager *m, uint64_t account, uint32_t device);
/* Returns true until the first attempt at that has ended. */
bool sessions_renewal_pending(const struct session_manager *m, uint64_t account);

/* Applies the session manager's share of the effects of a chat or control message that was not
 * decrypted or understood when its record arrived. */
void sessions_replay(struct session_manager *m, const struct client_record *r,
		     const struct content *c);

/* Returns the Unix time, by this device's clock, at which the server stamped a message. Its age is
 * the lower of two estimates: one by the server's clock, and one from the sender's `sent_ms`. Thus
 * neither the server nor one wrong clock can make it expire early, or keep it indefinitely. */
uint64_t sessions_local_time(const struct session_manager *m, uint64_t server_ms, uint64_t sent_ms);

/* Initializes an empty store with the keys used for registration (g is NULL) or linking. Call
 * it before sessions_open(). A registration may continue the identity of a `backup`, which is
 * otherwise NULL. Returns ERR_SIGNATURE if the granted list is not correctly signed or lacks this
 * device. */
int sessions_import_identity(const struct sessions_config *cfg, const struct device_identity *id,
			     const struct linking_grant *g, const struct backup_choice *backup,
			     struct err *e);
/* Sets the last four fields of a backup's root. Returns false unless this is the primary device,
 * and the server has one of its device lists. */
bool sessions_export_identity(const struct session_manager *m, struct backup_root *root);

/* Signs a POST /v1/tokens/refresh request with the device's auth key. `current` is the current
 * refresh secret, and `next` the SHA-256 of its successor. */
void sessions_sign_refresh(const struct session_manager *m, const uint8_t current[32],
			   const uint8_t next[32], uint8_t signature[64]);
/* Returns this device's keys, for client_request.signer. Valid until sessions_free(). */
const struct device_identity *sessions_identity(const struct session_manager *m);

/* Decrypts a message body from the local store and appends it to `content`, which the caller
 * must wipe. Returns 0 or ERR_CHECKSUM. */
int sessions_decrypt_stored(const struct vault *v, const uint8_t mid[16], const void *stored,
			    size_t n, struct buf *content);

/* ---- event loop integration -------------------------------------------------------------- */

/* If an HTTP request is due, fills *r and returns the request's number, from 1 to
 * SESSIONS_REQUESTS_MAX. Otherwise returns 0. The caller adds the access token, performs the
 * request and calls sessions_on_response() exactly once. *r is valid until then. */
unsigned sessions_next_request(struct session_manager *m, struct client_request *r);
/* Returns true if a request is in flight, other than the retry of one that has failed. */
bool sessions_awaits_response(const struct session_manager *m);

/* Reports the response. `status` is 0 if none arrived, and retry_s is its Retry-After or 0. */
void sessions_on_response(struct session_manager *m, unsigned request, unsigned status,
			  const char *body, size_t n, uint64_t retry_s);

/* Returns true if `status` is a normal response to the request in flight, although it is an error
 * status. Such a response should not be reported to the user. */
bool sessions_failure_expected(const struct session_manager *m, unsigned request, unsigned status);

/* Performs deferred work, such as distributing keys. Call it once per
 * loop iteration, outside engine callbacks. Returns true if the engine may have new output. */
bool sessions_poll(struct session_manager *m);

/* Returns the monotonic time at which the session manager must be polled again. */
uint64_t sessions_deadline_us(const struct session_manager *m);

/* Reports that the engine has connected, which ends the backoffs that an outage has caused. */
void sessions_on_connected(struct session_manager *m);

/* Reports that the inbox has been read to its end, so that used one-time prekeys can be wiped. */
void sessions_caught_up(struct session_manager *m);

/* ---- this account's devices -------------------------------------------------------------- */

/* Adds a device to the device list, unless it is present, and schedules the list's publication.
 * `proof` comes from devlist_prove() on the new device. Returns ERR_PERM if this is not the
 * primary device, ERR_FULL if the list is full, ERR_INVALID unless the number and the keys are
 * new, or ERR_SIGNATURE for an invalid proof. */
int sessions_add_device(struct session_manager *m, uint32_t device, const uint8_t ik[32],
			const uint8_t auth[32], const uint8_t proof[64], struct err *e);

/* Removes a device from the list. Senders that see the new list stop encrypting for the device
 * and rotate their sender keys. Returns ERR_PERM if this is not the primary device, or is the
 * device to be removed. */
int sessions_remove_device(struct session_manager *m, uint32_t device, struct err *e);

/* Reports which devices are registered on the server. The others are omitted from the next
 * device list, which the server would otherwise reject. */
void sessions_set_registered_devices(struct session_manager *m, const uint32_t *devices,
				     unsigned n);
/* On the primary device, schedules that list now if it would omit any device. */
int sessions_remove_unregistered_devices(struct session_manager *m, struct err *e);
/* Like that, for a removal that the user has not requested: emits SESSIONS_EV_DEVICES. */
void sessions_prune_own_list(struct session_manager *m);
void sessions_encode_own_list(const struct session_manager *m, struct buf *out);
/* Fills in the grant for the device with this identity key. Returns false unless that device is
 * listed and this is the primary device. */
bool sessions_make_grant(const struct session_manager *m, const uint8_t ik[32],
			 struct linking_grant *g);
/* Returns the account identity key, which signs a grant, or NULL on a linked device. */
const struct sign_key *sessions_account_key(const struct session_manager *m);

/* Returns true if there is a session with another device of this account, so that a message will
 * not omit it. Otherwise claims its prekeys, with a backoff, for as long as the calls continue. */
bool sessions_reach_device(struct session_manager *m, uint32_t device);
/* Returns true if the last such claim has found no prekeys. */
bool sessions_lacks_prekeys(const struct session_manager *m, uint32_t device);

/* Returns true if this device holds the account identity key. */
bool sessions_is_primary(const struct session_manager *m);
/* Returns true if that key has come from another device, in a transfer of the role. */
bool sessions_is_later_primary(const struct session_manager *m);
/* Returns the device that this account's list names as the next primary device, or 0. */
uint32_t sessions_next_primary(const struct session_manager *m);

/* The steps of a transfer of the primary role (docs/internals/encryption.md).
 *
 * On the primary device, sessions_offer_role() signs the list that names `device` as the next one.
 * It appends an offer with the identity key and `secrets`, which only that device can decrypt, and
 * only with that list. Nothing has changed until sessions_commit_offer() stores the list for
 * publication; it fails with ERR_INVALID if another list has come first. Otherwise the list must be
 * wiped. */
int sessions_offer_role(struct session_manager *m, uint32_t device, struct bytes secrets,
			struct devlist *l, struct buf *offer, struct err *e);
int sessions_commit_offer(struct session_manager *m, const struct devlist *l, struct err *e);
/* On the next primary device: takes the role, and signs the list that completes the transfer. It
 * passes the secrets to `adopt` in the same transaction. Returns false, and changes nothing, if the
 * offer does not belong to the current list. */
bool sessions_take_role(struct session_manager *m, struct bytes offer,
			void (*adopt)(void *arg, struct bytes secrets), void *arg);

/* Returns true if this account has another device that is not known to be removed. */
bool sessions_has_other_devices(const struct session_manager *m);

/* Returns true if this device has signed a list that the server has not accepted yet. */
bool sessions_has_unpublished_list(const struct session_manager *m);
/* Returns true if the server has this device's prekeys and the latest device list. */
bool sessions_published(const struct session_manager *m);

/* Returns how many attempts to publish them have failed in a row, and sets *status to the HTTP
 * status of the last one, or 0. sessions_retry_publication() resets the count and the backoff. */
unsigned sessions_publish_failures(const struct session_manager *m, unsigned *status);
void sessions_retry_publication(struct session_manager *m);

/* Returns the state key (state_key.h), generating it if necessary. */
void sessions_state_key(struct session_manager *m, uint8_t key[32]);
/* Returns the epoch of the device list with which this device has got the state key. As far as this
 * device knows, no device of that list or a later one has been removed. */
uint32_t sessions_state_key_epoch(const struct session_manager *m);

/* ---- groups --------------------------------------------------------------- */

/* A requested group change. Set only the fields that the action uses
 * (base/proto/group_change.h). */
struct sessions_group_request {
	enum groupchange_action action;
	const uint64_t *accounts; /* in any order */
	unsigned n;
	enum group_member_role role;
	uint32_t number; /* the timer in seconds, GROUPRULES_* bits, or GROUPCHANGE_REQUEST */
	uint32_t preserve_rules; /* for rules: bits to preserve, which must be clear in `number` */
	struct bytes data;	 /* the encrypted title (client/e2ee/group/title.h) */
	/* To create an invite: an invitation with a new random seed, or NULL to revoke the
	 * invite. To join: the invitation received. */
	const struct invitation *invite;
	/* Creates the invite only if the group has none. If it has one, the request succeeds
	 * when this device knows the seed, and otherwise fails with "exists". */
	bool only_if_absent;
	bool declines;		   /* a leave that declines an invitation needs no other admin */
	uint8_t nonce[SHA256_LEN]; /* to create a group: random bytes */
};
/* Returns the ID of the group that this account creates with a nonce. */
uint64_t sessions_new_group_id(struct session_manager *m, const uint8_t nonce[SHA256_LEN]);
/* Starts a group change. The result is reported by SESSIONS_EV_GROUP_DONE or
 * SESSIONS_EV_GROUP_REJECTED, and messages to the group wait until then. Returns ERR_INVALID, or
 * ERR_FULL if another change is pending.
 *
 * An admission looks up its accounts' identity keys first. Like a message, it is rejected with
 * "identity-changed" or "unproven" if one is in doubt. A promotion is rejected with
 * "member-replaced" if its target gets another identity key after this call, or has another one in
 * the group than in the key log. An admin's leave or demotion of itself is rejected with
 * "only-admin" if the device learns after this call that no other admin remains. */
int sessions_group_change(struct session_manager *m, uint64_t group,
			  const struct sessions_group_request *request, struct err *e);

/* Returns true if a verified change was signed under this account's identity key. Its actor alone
 * proves nothing, because a group can admit any account with a false identity. */
bool sessions_change_is_own(const struct session_manager *m, const struct groupchange *c);
/* Returns true if the signer of a change that was just applied is a removed device, unless the
 * change precedes this device or may have been in flight. Such a change is still applied in a group
 * that was new to this device or to the signer, because it cannot be told from an old one. */
bool sessions_signer_was_removed(const struct session_manager *m, const struct groupchange *c);

/* Submits a rekey as the successor of the group's latest change. It is dropped if another change or
 * device list comes first, and causes no event unless it is applied. */
void sessions_group_rekey(struct session_manager *m, uint64_t group,
			  const uint8_t table_key_hash[SHA256_LEN]);

/* Fills *out with the group's current invitation, without a title. Returns false if there is
 * none or if this device does not know its seed. */
bool sessions_group_invite(const struct session_manager *m, uint64_t group, struct invitation *out);

/* Returns true while this device is revoking invite links that a removed device may know. It is
 * false once the attempts keep failing, although they continue. */
bool sessions_is_revoking_invites(const struct session_manager *m);

/* Handles the server's "group-changed" event, or any other sign that the group has newer changes.
 * n is 0 if the change is not included. */
void sessions_on_group_notice(struct session_manager *m, uint64_t group, const void *change,
			      size_t n);
/* Follows the previous call if the notice has the server's seal (groups/replay.h). */
void sessions_on_group_seal(struct session_manager *m, uint64_t group, struct bytes change,
			    struct bytes seal);

enum sessions_group_status {
	SESSIONS_GROUP_CURRENT,	 /* no newer change is known to exist */
	SESSIONS_GROUP_FETCHING, /* changes are being fetched or verified */
	SESSIONS_GROUP_REJECTED, /* the server's history failed verification */
};
enum sessions_group_status sessions_group_status(const struct session_manager *m, uint64_t group);
/* Returns true if the group may have changes that are not verified yet. Other accounts can keep it
 * so, and therefore nothing but that group may wait for this. */
bool sessions_group_is_behind(const struct session_manager *m, uint64_t group);
/* Returns true if the server has refused the last fetch, as it does for non-members. */
bool sessions_group_denied(const struct session_manager *m, uint64_t group);

/* Returns true if the group has admitted the identity key that this device has pinned for the
 * account. Only then may one-to-one messages with that account concern the group. */
bool sessions_group_has_member(const struct session_manager *m, uint64_t group, uint64_t account);
/* Likewise, but also for a recent member. */
bool sessions_group_had_member(const struct session_manager *m, uint64_t group, uint64_t account);
/* Returns true while the server has not supplied the device list that the group names for the
 * account. sessions_group_has_member() is false meanwhile. */
bool sessions_group_awaits_list(const struct session_manager *m, uint64_t group, uint64_t account);
/* Looks up a member's device list again, in the background and at a limited rate. */
void sessions_seek_member_list(struct session_manager *m, uint64_t account);
/* Returns false while the state predates this device's membership. */
bool sessions_group_has_this_device(const struct session_manager *m, uint64_t group);
/* Takes a state that a member has named in a one-to-one message. Causes SESSIONS_EV_GROUP_CONFLICT
 * if the server returns another one for that epoch, or none. Returns false if the message must be
 * ignored, because the state differs or another one is still being checked. */
bool sessions_group_compare(struct session_manager *m, uint64_t group, uint64_t member,
			    uint64_t epoch, const uint8_t hash[SHA256_LEN]);

/* Deletes the state, the keys and the deferred envelopes of a group in which this device has never
 * sent. Returns false, and does nothing, while a request or a change is in progress for it. */
bool sessions_forget_group(struct session_manager *m, uint64_t group);

/* Returns the group's state, which is valid until the group changes, or NULL if it is unknown. */
const struct groupstate *sessions_group_state(const struct session_manager *m, uint64_t group);

/* Decodes a group's state from a row, for read-only users of the store. Returns ERR_NOT_FOUND
 * if the row belongs to another table. */
int sessions_read_group(const struct vault *v, const struct client_row *row, struct groupstate *s);

/* ---- peers ------------------------------------------------------------------------------- */

/* Returns the start of a fingerprint, with which a stored message names the identity key of its
 * author. A fingerprint of zeros gives 0. */
static inline uint64_t sessions_identity_tag(const uint8_t fingerprint[DEVLIST_FINGERPRINT_LEN])
{
	return get_u64(fingerprint);
}

struct sessions_peer_info {
	bool known;	 /* a device list is pinned */
	bool verified;	 /* the user has compared safety numbers */
	bool changed;	 /* the identity key changed and has not been accepted */
	bool stranger;	 /* its keys are known only because it sent something unsolicited */
	bool unproven;	 /* the latest key transparency check failed */
	uint8_t aik[32]; /* public account identity key */
	uint8_t fingerprint[DEVLIST_FINGERPRINT_LEN]; /* of the pin, which may precede the list */
	uint32_t epoch;				      /* version number of the device list */
	unsigned devices;			      /* number of entries in device[] */
	struct {
		uint32_t device;
		uint8_t ik[32]; /* public identity key of the device */
		bool primary, next_primary;
	} device[6];
};
/* Describes an account, which may be the device's own. */
void sessions_get_peer(const struct session_manager *m, uint64_t account,
		       struct sessions_peer_info *out);

/* Returns true if the device is in the pinned list, and is not known to be removed or erased. */
bool sessions_is_current_device(const struct session_manager *m, uint64_t account, uint32_t device);

/* Decodes the same description from a row of KEYSTORE_PEER, for read-only users of the
 * store. Leaves *out unchanged if the row is not valid. */
void sessions_read_peer(const struct vault *v, const struct client_row *row,
			struct sessions_peer_info *out);

/* Discards the pinned key log, so that the next one is trusted on first use. Call it only when the
 * user has reliably learned that the cluster has another key for it, or other witnesses. */
int sessions_key_log_reset(struct session_manager *m, struct err *e);

/* Returns true from the first sign of a restore until 30 days after its proof. */
bool sessions_is_after_restore(const struct session_manager *m);

/* Accepts an account's current identity key. `verified` records whether the user compared
 * safety numbers. Returns ERR_NOT_FOUND if no key is known, or a store error. */
int sessions_accept_identity(struct session_manager *m, uint64_t account, bool verified,
			     struct err *e);

/* An identity key that another device or a backup has pinned. See struct sessions_peer_info. */
struct sessions_pin {
	uint8_t fingerprint[DEVLIST_FINGERPRINT_LEN];
	bool verified, changed;
};
/* Merges the pin of an account other than the device's own. If the server returns another key,
 * before or after this call, that is a change of identity. The call has no effect once the user
 * has verified the account on this device, or reviewed that change. */
void sessions_import_pin(struct session_manager *m, uint64_t account,
			 const struct sessions_pin *pin);

/* Schedules a lookup of the account's latest device list. */
void sessions_lookup(struct session_manager *m, uint64_t account);
/* Returns true until that lookup has completed or was given up. */
bool sessions_lookup_pending(const struct session_manager *m, uint64_t account);
/* Returns true if it has ended without a proven result, or keeps failing. */
bool sessions_lookup_failed(const struct session_manager *m, uint64_t account);

/* Returns 1 if the account has published keys, 0 if it has not, or -1 if that is not yet known. */
int sessions_has_keys(const struct session_manager *m, uint64_t account);

/* Returns the number of deferred envelopes and unfinished checks. It is 0 once the session manager
 * has caught up. Work that waits for a limit on other accounts, or for a shard that keeps
 * failing, does not count. */
size_t sessions_pending_count(const struct session_manager *m);

/* Refetches this account's device list and prekey count, after a server event about them. */
void sessions_refresh(struct session_manager *m);
bool sessions_ready(const struct session_manager *m); /* this device's keys are published */
/* Returns true if this is the primary device, and `l` conflicts with the lists that it has kept. A
 * valid signature does not rule that out: a list that the server has rejected is signed anew. */
bool sessions_disowns_list(const struct session_manager *m, const struct devlist *l);
/* Keeps a proven list of this account's earlier identities. The server accepts lists only in order,
 * so after a restore this device may have to publish it before its own. */
void sessions_keep_predecessor(struct session_manager *m, struct bytes list);
bool sessions_unlisted(const struct session_manager *m); /* see SESSIONS_EV_UNLISTED */
const struct sessions_counts *sessions_counts(const struct session_manager *m);

#endif
