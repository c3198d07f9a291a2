/* Private state of the session manager (manager.h), shared by these files:
 *
 *   manager.c        key store rows, startup and sending
 *   row_repair.c       spare copies of rows, and recovery from corrupt ones
 *   cipher.c           the engine's encryption callbacks
 *   contacts.c         device lists and sessions of other accounts
 *   removed_devices.c  the history of an account's device lists
 *   own_keys.c         this device's keys and this account's device list
 *   key_log.c          key transparency
 *   requests.c         scheduling of HTTP requests; responses.c handles their results
 *   account_state.c    state shared by the account's devices
 *   pending_uploads.c  messages whose attachments are being uploaded
 *
 * groups.h lists the files that implement groups, and inbound.h those that limit other accounts. */
#ifndef QUIPU_CLIENT_SESSIONS_MANAGER_IMPL_H
#define QUIPU_CLIENT_SESSIONS_MANAGER_IMPL_H

#include "base/map.h"
#include "base/proto/devlist.h"
#include "base/proto/keylog.h"
#include "base/proto/prekey.h"
#include "client/e2ee/pairwise/envelope.h"
#include "client/sessions/account_state.h"
#include "client/sessions/inbound.h"
#include "client/sessions/manager.h"
#include "client/store/key_rows.h"

/* Tables of the key store. The comments give the row key as (id, sub), then the value. */
enum sessions_table {
	KEYSTORE_IDENTITY = 1, /* (0, 0): this device's identity */
	KEYSTORE_ACCOUNT_KEY,  /* (0, 0): account identity key seed; primary device only */
	KEYSTORE_KEYRING,      /* (0, 0): private prekeys */
	KEYSTORE_SESSIONS,     /* (account, device): session set */
	/* (account, 0): version u8 = 1, flags u8, reset_day u32, resets u8, device list */
	KEYSTORE_CONTACT,
	KEYSTORE_DEFERRED, /* (inbox number, 0): envelope awaiting decryption */
	/* (0, 0): u32 epoch of the published device list. (1, 0): the unpublished lists that
	 * precede the current one, oldest first, each with a varint length. (2, 0): u32 epoch of
	 * the first list that has this device. */
	KEYSTORE_PUBLISHED,
	/* (0, 0): the state key, a 32-byte secret that the account's devices share. The key that
	 * encrypts the account state snapshot (account_state.h) is derived from it. */
	KEYSTORE_STATE_KEY,
	KEYSTORE_GROUP,	     /* (group, 0): group state */
	KEYSTORE_SENDER_KEY, /* (group, 0): own sender key; sub 1 to 3: older ones */
	/* (hash of group and account, device): sender keys; (group, 0): the index of those rows */
	KEYSTORE_SENDER_KEYS,
	/* Two fields of struct sessions_group (groups.h). (group, 0) holds list_epochs, as pairs
	 * of account ID (u64) and the latest device list epoch that the group recorded for it
	 * (u32). (group, 1) holds readable_from, the first group epoch whose messages were
	 * encrypted for this account (u32). (group, 2) exists while `behind` is set. */
	KEYSTORE_GROUP_EPOCHS,
	KEYSTORE_KEY_LOG,    /* (shard, 0): pinned tree head */
	KEYSTORE_UPLOAD,     /* (upload ID, 0): message awaiting its attachments */
	KEYSTORE_INVITATION, /* (group, 0): invitation */
	/* (0, 0 to 3): chunks of the account state; (1, 0): u64 day of the last snapshot check */
	KEYSTORE_ACCOUNT_STATE,
	KEYSTORE_PENDING_DELTA, /* (outbox ID, 0): message ID (16) and account state delta */
	/* (account, 0): a gossiped tree head that is not yet checked: size u64, root (32),
	 * consistency_failures u32, consistency_failed_ms u64 */
	KEYSTORE_GOSSIP,
	KEYSTORE_EARLY_KEYS, /* (account, 0): its sender keys for unconfirmed groups */
	/* Not a table. The number is part of the context (struct vault_context) with which stored
	 * message bodies are encrypted, so that a body cannot be decrypted as a key store row. */
	KEYSTORE_CONTENT = 64,
};

/* Contact flags. struct sessions_contact_info explains them. */
enum {
	CONTACT_FLAG_VERIFIED = 1,
	CONTACT_FLAG_CHANGED = 2,
	CONTACT_FLAG_UNPROVEN = 4,
	CONTACT_FLAG_FORKED = 8, /* it sees another key log, so no proof clears UNPROVEN */
	CONTACT_FLAG_STRANGER = 16,
};

struct sessions_contact {
	uint64_t account;
	bool has_list;
	struct devlist list;
	uint8_t flags;	    /* CONTACT_FLAG_* */
	uint32_t reset_day; /* Unix day to which `resets` applies */
	uint8_t resets;	    /* session renewals; see SESSIONS_RESETS_MAX */
	/* The remaining fields are not persisted. */
	bool want_list, want_keys; /* a device list or prekeys must be fetched */
	bool not_found;		   /* the account has no device list */
	bool recheck_proof;	   /* the next send repeats a failed key transparency check */
	/* The list must be fetched in the background: a record came from a device that it lacks, or
	 * another lookup was requested while the last one was in flight. It may still be used for
	 * sending. */
	bool list_outdated;
	uint64_t looked_up_n; /* the last lookup began after this inbox number was deferred */
	/* A tree head gossiped by this contact, to be checked for consistency with the pinned
	 * one. */
	bool want_consistency;
	uint64_t gossip_day, gossip_size;
	tlog_hash gossip_root;
	unsigned consistency_failures;	/* error responses to that check */
	uint64_t consistency_failed_ms; /* Unix time of the first one */
	uint64_t consistency_retry_us;	/* end of its backoff; 0 before the first failure */
	unsigned renew_mask;		/* bit i: list.devices[i] needs a new session */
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
	struct device_history *history; /* earlier device lists; NULL until requested */
	bool want_history;
	struct inbound_contact inbound;
};

/* The HTTP requests that the session manager makes. requests.c lists their paths. */
enum sessions_call {
	CALL_NONE,
	CALL_GET_LIST,
	CALL_CLAIM_PREKEYS,
	CALL_PUT_LIST,
	CALL_PUT_KEYS,
	CALL_COUNT_PREKEYS,
	CALL_GET_GROUP_CHANGES,
	CALL_POST_GROUP_CHANGE,
	CALL_GET_GROUP_BODY,
	CALL_GET_LIST_HISTORY,
	CALL_GET_CONSISTENCY
};

struct sessions_request {
	enum sessions_call call; /* CALL_NONE unless it is in flight */
	uint64_t account;	 /* the account or group that it concerns */
	uint32_t last;		 /* last prekey ID, or list epoch, being published */
	unsigned devices;	 /* bit mask of the devices in a prekey claim */
	bool with_proof;	 /* a device list lookup asked for a key log proof */
	bool retry;		 /* the previous request for this account or group failed */
	/* The same data was requested again after the request was sent. The response may predate
	 * the event that caused the second request. */
	bool outdated;
	uint64_t last_deferred; /* deferred.last_n when the request was sent */
	char path[96], key[40]; /* `key` is the idempotency key */
	struct buf body;
};

struct pinned_key_logs {
	uint32_t shards;	      /* number of shards; 0 until a log is pinned */
	uint8_t key[SIGN_PUBLIC_LEN]; /* verifies all tree heads */
	struct map heads;	      /* shard + 1 -> latest verified tree head */
	bool unsupported;	      /* the server has no key log; not persisted */
	bool pin_lost;		      /* a pinned head was corrupt, so no proof can be verified */
	uint64_t monitored_day;	      /* Unix day of the last check of this account */
};

struct session_manager {
	struct delivery_cipher cipher; /* must be first */
	struct sessions_config cfg;
	struct delivery_engine *client;
	struct key_rows rows; /* encrypted copy of the tables that row_repair.c caches */
	struct device_identity self;
	struct sign_key aik; /* account identity key; primary device only */
	bool primary;
	struct keyring keyring;
	struct map contacts; /* account ID -> struct sessions_contact */
	struct map groups;   /* group ID -> struct sessions_group */
	struct pinned_key_logs log;
	struct crdt account_state; /* without pending deltas */
	struct crdt account_view;  /* with pending deltas; rebuilt if view_stale */
	bool view_stale;
	bool snapshot_requested;   /* see account_state_take_snapshot_request() */
	unsigned snapshot_notices; /* sent since loading */
	uint32_t published_epoch;  /* epoch of this account's list on the server */
	/* The server has refused an envelope for this epoch of that list. Encrypting it again is
	 * useless until the list is published. */
	uint32_t mismatched_epoch;
	bool prekeys_counted;	 /* server_prekeys has been fetched */
	bool ready;		 /* this device's list and prekeys are published */
	bool reregistering;	 /* the account has device lists from an earlier registration */
	bool unlisted;		 /* this device is not on the account's list */
	bool publish_due;	 /* some prekeys may be unpublished */
	uint64_t maintenance_us; /* time of the next prekey maintenance */
	struct keyring_counts server_prekeys;

	struct sessions_request requests[SESSIONS_REQUESTS_MAX];
	struct sessions_request *request; /* the one that is being built or handled */
	bool network_failed;   /* a request got no response since the engine last connected */
	uint64_t own_retry_us; /* backoff of the requests that publish this device's keys */
	unsigned own_tries, own_status; /* their consecutive failures, and the last HTTP status */

	struct buf ciphertext, keys, own_keys; /* storage for the last envelope built */
	struct inbound inbound;
	struct deferred deferred;
	struct sessions_counts counts;
};

/* manager.c */

/* Returns the context with which a row is encrypted. It points to `key`. */
struct vault_context sessions_row_context(uint8_t key[12], enum sessions_table t, uint64_t id,
					  uint32_t sub);

/* Encrypts and writes a row of the key store, without syncing. n = 0 deletes the row. */
int sessions_row_put(struct session_manager *m, enum sessions_table t, uint64_t id, uint32_t sub,
		     const void *p, size_t n);

/* Like sessions_send(), but within the caller's store transaction. */
int sessions_send_in_transaction(struct session_manager *m, uint64_t to, struct content *c,
				 uint32_t ttl, uint64_t *seq, struct err *e);

/* Decrypts a row and appends it to `out`. Returns 0, ERR_NOT_FOUND or ERR_CHECKSUM. */
int sessions_row_get(const struct session_manager *m, enum sessions_table t, uint64_t id,
		     uint32_t sub, struct buf *out);

/* Decrypts a row that was read from the store. Returns ERR_NOT_FOUND unless it is in `table`. */
int sessions_decrypt_row(const struct vault *v, const struct client_row *row,
			 enum sessions_table table, struct buf *out);

/* Like sessions_row_get(), but without a session manager. */
int sessions_row_decrypt(const struct key_rows *rows, const struct vault *v, enum sessions_table t,
			 uint64_t id, uint32_t sub, struct buf *out);
void sessions_emit(struct session_manager *m, enum sessions_event_type type, uint64_t account,
		   const char *reason);
void sessions_encrypt_stored(struct session_manager *m, const uint8_t mid[16], const void *p,
			     size_t n, struct buf *out);

/* row_repair.c */

/* Returns true if m->rows holds the table. The others are read from the store on demand. */
bool sessions_table_is_cached(uint8_t table);
/* Fills m->rows with the intact rows, and restores or discards the others. Returns ERR_CHECKSUM,
 * without changing the store, if the device's identity cannot be decrypted. */
int sessions_load_rows(struct session_manager *m, struct err *e);
/* Writes an encrypted row to m->rows and to the store, with its spare copy if it has one. */
int sessions_write_row(struct session_manager *m, const struct client_row *row);

/* requests.c */

/* Makes the engine pass the messages that wait for this contact to the cipher again. */
void requests_resume_messages(struct session_manager *m, const struct sessions_contact *contact);
/* Returns true if two accounts or groups are assumed to be in one shard. */
bool requests_same_shard(const struct session_manager *m, uint64_t a, uint64_t b);
/* Returns true if a request that concerns this account or group is in flight. */
bool requests_concern(const struct session_manager *m, uint64_t account);
/* Reports that the response to such a request, if one is in flight, may be outdated. */
void requests_outdate(struct session_manager *m, enum sessions_call call, uint64_t account);

/* own_keys.c */
int sessions_load_own_keys(struct session_manager *m, struct err *e);
void sessions_store_keyring(struct session_manager *m);

/* Record and return the epoch of the first list that has this device, which is 0 until then. */
void sessions_set_first_epoch(struct session_manager *m, uint32_t epoch);
uint32_t sessions_first_epoch(const struct session_manager *m);

/* Creates and signs a list of only this device. `before` is its predecessor, or NULL. */
void sessions_create_own_list(struct session_manager *m, const struct devlist *before);

/* Gives up the primary role: deletes the account identity key and the local device list, and
 * schedules a lookup of the server's list. Called when the server has rejected this device's list
 * both as a first list and as a re-registration. Afterwards, the user must link this device from
 * the account's primary device. */
void sessions_resign_primary(struct session_manager *m);

/* Signs a new device list without the devices that the server reports as removed. */
void sessions_prune_own_list(struct session_manager *m);

/* Decodes the oldest unpublished device list. The server accepts lists only in order. */
void sessions_next_own_list(struct session_manager *m, struct devlist *l);
void sessions_on_list_published(struct session_manager *m, uint32_t epoch);

/* Handles the rejection of that list because it names devices that were removed: replaces all
 * unpublished lists with one that lacks them. Returns false if that would change nothing. */
bool sessions_replace_unpublished(struct session_manager *m, const uint32_t *removed, unsigned n);

/* contacts.c */
struct sessions_contact *contacts_find(const struct session_manager *m, uint64_t account);
struct sessions_contact *contacts_find_or_add(struct session_manager *m, uint64_t account);
int contacts_load_entry(struct session_manager *m, uint64_t account);
void contacts_store_entry(struct session_manager *m, const struct sessions_contact *contact);

/* Verifies a device list from the server and pins it if it is newer. Returns 0, ERR_SIGNATURE,
 * or ERR_NOT_FOUND if this account's list lacks this device. */
int contacts_accept_list(struct session_manager *m, struct sessions_contact *contact,
			 const void *bytes, size_t n);
int contacts_load_sessions(const struct session_manager *m, uint64_t account, uint32_t device,
			   struct session_set *s);
void contacts_store_sessions(struct session_manager *m, uint64_t account, uint32_t device,
			     const struct session_set *s);

/* Returns the device's bit in renew_mask and removed_mask, or 0 if it is not listed. */
unsigned contacts_device_bit(const struct sessions_contact *contact, uint32_t device);

/* Returns true if the account has an active device other than this one. */
bool contacts_has_other_devices(const struct session_manager *m,
				const struct sessions_contact *contact);

/* Deletes everything about an account, and frees its entry. */
void contacts_forget(struct session_manager *m, struct sessions_contact *contact);
void contacts_free(struct sessions_contact *contact);

/* removed_devices.c. The history is fetched on request, and cleared when a new list is pinned. */
void device_history_request(struct sessions_contact *contact);
void device_history_clear(struct sessions_contact *contact);
/* Returns true if the fetch has ended, successfully or not. */
bool device_history_fetched(const struct sessions_contact *contact);
uint32_t device_history_next_epoch(const struct sessions_contact *contact);

/* Adds the next device list. Returns false if it breaks the hash chain to the pinned list. */
bool device_history_add_list(struct sessions_contact *contact, const void *bytes, size_t n);

/* Returns the identity key of a device that was listed at epoch `from` or later, or NULL. */
const uint8_t *device_history_find_key(const struct sessions_contact *contact, uint32_t device,
				       uint32_t from);
/* key_log.c */
int transparency_load(struct session_manager *m, uint64_t shard);
/* Rejects all proofs until sessions_key_log_reset(), if the row held a pinned tree head. */
void transparency_on_row_lost(struct session_manager *m, uint64_t id);
/* Resumes the check of the tree head in a KEYSTORE_GOSSIP row. */
void transparency_load_gossip(struct session_manager *m, uint64_t account);
/* After all rows are loaded, requests the tree head that those checks need if it is missing. */
void transparency_resume_gossip(struct session_manager *m);
void transparency_free(struct session_manager *m);

/* Build the path of a device list lookup, and handle its response. The handler returns false if
 * the server has no key log, in which case the lookup is repeated without a proof. */
void transparency_lookup_path(const struct session_manager *m, uint64_t account, char *path,
			      size_t size);
bool transparency_on_lookup(struct session_manager *m, struct sessions_contact *contact,
			    unsigned status, const char *body, size_t n);

/* Schedules the daily check of this account's entry in the key log. */
void transparency_monitor_self(struct session_manager *m);

/* Gossip: attach a tree head to outgoing content, and check the tree head of incoming content. */
void transparency_attach_head(const struct session_manager *m, uint64_t to, struct content *c);
void transparency_on_gossip(struct session_manager *m, struct sessions_contact *contact,
			    const struct content *c);
bool transparency_consistency_due(struct session_manager *m, struct sessions_contact *contact);
void transparency_consistency_path(const struct session_manager *m,
				   const struct sessions_contact *contact, char *path, size_t size);
/* Returns false if the check must be repeated after a backoff. */
bool transparency_on_consistency(struct session_manager *m, struct sessions_contact *contact,
				 unsigned status, const char *body, size_t n);

/* account_state.c */
void account_state_load(struct session_manager *m);
void account_state_free(struct session_manager *m);

/* Recovers from a state message of this account's `device` that cannot be decrypted. */
void account_state_on_unreadable(struct session_manager *m, uint32_t device);

/* Merges a received delta, in the transaction that consumes its record. */
void account_state_on_received(struct session_manager *m, const struct client_record *r,
			       const struct content *c);

/* Called when an outgoing message is settled, that is, finally acknowledged or rejected. */
void account_state_on_settled(struct session_manager *m, const struct client_settled *d);

/* Merges a received CONTENT_TIMER of a one-to-one conversation. */
void account_state_on_timer(struct session_manager *m, const struct client_record *r,
			    const struct content *c);

/* cipher.c */
extern const struct delivery_cipher_ops sessions_cipher_ops;
/* Wipes content that is authentic, but is malformed or contradicts its envelope. A chat message is
 * still delivered, with an empty body, so that the user learns that something was sent. */
enum delivery_decrypt_result sessions_on_invalid_content(
	struct session_manager *m, const struct delivery_in_envelope *envelope,
	struct buf *content);
/* Reports a record that could not be decrypted, so that its message or key is requested again. */
enum delivery_decrypt_result sessions_on_unreadable(struct session_manager *m,
						    const struct client_record *r,
						    const char *reason);

/* Returns true until the server has accepted this primary device's first list. If the number was
 * registered before, the list will be replaced by one that follows the account's earlier lists. */
static inline bool sessions_list_is_provisional(const struct session_manager *m)
{
	return m->primary && !m->published_epoch;
}

static inline uint64_t sessions_now_ms(const struct session_manager *m)
{
	return clock_wall_ms(m->cfg.clock);
}

#endif
