/* A device's view of the key transparency log (base/proto/keylog.h): the tree head that it has
 * pinned, and what it has verified of each label.
 *
 * The first search pins the log's signing key and cluster, and the first one that names witnesses
 * pins those. A linked device starts from the pins of the primary device. Every later head must be
 * signed by them, and either extend the pinned head or have a later cluster epoch, which is a
 * restore (restore.h). Searches may overlap. They perform no I/O themselves:
 * send the request of key_log_format_path(), and pass a response with status 200 to
 * key_log_verify(). */
#ifndef QUIPU_CLIENT_SESSIONS_KEY_LOG_H
#define QUIPU_CLIENT_SESSIONS_KEY_LOG_H

#include "base/proto/keylog_proof.h"
#include "client/sessions/manager.h"

struct sessions_peer;

#define KEY_LOG_COSIGNATURE_MAX_AGE_S 86400 /* by this device's clock */
#define KEY_LOG_PATH_SIZE 280
#define KEY_LOG_FORMER_EPOCHS 8

void key_log_open(struct session_manager *m);
void key_log_free(struct session_manager *m);
/* Rejects all proofs until key_log_reset(), because the row of the pinned head was corrupt. */
void key_log_on_row_lost(struct session_manager *m);
/* Loads that row. Returns 0, ERR_CHECKSUM or ERR_VERSION. */
int key_log_load(struct session_manager *m);
/* Discards everything, so that the next log is trusted on first use. */
void key_log_reset(struct session_manager *m);

/* Adds the pinned log, and the state of its key for phone numbers, to a grant or a backup.
 * Returns its length. */
size_t key_log_export(const struct session_manager *m, uint8_t out[LINKING_KEY_LOG_MAX]);
/* Adopts them, unless this device has pinned a log before it was linked again. Returns false if
 * they are malformed. */
bool key_log_import(struct session_manager *m, struct bytes exported);

/* Returns the pinned head and sets *key to the log's public key, or returns NULL. */
const struct keylog_head *key_log_head(const struct session_manager *m, const uint8_t **key);
/* Returns true if the gateway reports a later cluster epoch than the pinned head has. */
bool key_log_expects_restore(const struct session_manager *m);
/* Returns true after this device has followed a restore, until 30 days have passed by both its
 * clock and the server's. */
bool key_log_restore_is_recent(const struct session_manager *m);
/* Returns true from a restore until this device has read the restored inbox. Only those messages
 * may have a head from before the restore. The device sends nothing meanwhile, or the server could
 * put off that limit without cost. key_log_poll() ends the wait. */
bool key_log_awaits_backlog(const struct session_manager *m);
void key_log_poll(struct session_manager *m);
/* Returns true if two accounts or groups are assumed to be in one shard. */
bool key_log_same_shard(const struct session_manager *m, uint64_t a, uint64_t b);

/* ---- Searches ---------------------------------------------------------------------------- */

/* A search, with the state on which it was based. */
struct key_log_search {
	struct keylog_query query;
	struct keylog_head pinned;
	uint64_t gossiping_peer; /* whose tree head the search checks, or 0 */
	struct keylog_head peer_head;
	bool reuse;	  /* the pinned head is so new that the server need not sign another */
	bool needs_lists; /* the response must have the device list of each record */
	uint64_t nonce;
	uint32_t generation;
	uint32_t own_epoch; /* for this account's label: that of a list that must be in the log */
};

/* Returns the epoch of this account's latest list that the server is known to have accepted.
 * Returns 0 while the server lacks the first list, lists that a restore has lost, or the removal of
 * a device. No audit can be complete until then. */
uint32_t key_log_own_epoch(const struct session_manager *m);

/* Prepares a search for a label's latest value, or for its history from version `first`. */
void key_log_prepare(struct session_manager *m, struct key_log_search *s, struct keylog_label label,
		     uint32_t first);
void key_log_format_path(const struct key_log_search *s, char path[KEY_LOG_PATH_SIZE]);

enum key_log_verdict {
	KEY_LOG_PROVEN,
	KEY_LOG_OUTDATED,     /* proven, but by a replayed head or with old cosignatures */
	KEY_LOG_SUPERSEDED,   /* another search has finished first; repeat this one */
	KEY_LOG_MALFORMED,    /* this and the next one prove nothing, not even an attack */
	KEY_LOG_NOT_COSIGNED, /* by the pinned witnesses; for a restore, not recently */
	KEY_LOG_CONTRADICTED, /* the response is forged, or contradicts an earlier one */
};

struct key_log_answer {
	struct keylog_result proof;
	/* With search.needs_lists, the list of each record, or an empty range for an erasure. */
	struct bytes lists[KEYLOG_RECORDS_MAX];
	bool lacks_own_list; /* the log ends before search.own_epoch */
	struct buf storage;  /* the caller releases it, whatever the verdict */
};

/* Verifies a response, and stores what it proves. *out is valid for the first two verdicts. *e
 * describes all but the first. */
enum key_log_verdict key_log_verify(struct session_manager *m, const struct key_log_search *s,
				    struct bytes response, struct key_log_answer *out,
				    struct err *e);

/* Raises a security alert about this account. */
void key_log_alarm(struct session_manager *m, const char *reason);
/* The same about a peer, to which sending is then blocked until a valid proof arrives. */
void key_log_distrust(struct session_manager *m, uint64_t account, const char *reason);
#define KEY_LOG_LACKS_OWN_LIST "this account's latest device list is missing from the key log"

/* ---- Labels ------------------------------------------------------------------------------ */

/* Appends each struct keylog_label that must be checked again, because the log has grown,
 * its account has sent a tree head, or a restore may have discarded its lists. */
void key_log_list_due(const struct session_manager *m, struct buf *labels);
void key_log_forget_account(struct session_manager *m, uint64_t account);

/* ---- Gossip ------------------------------------------------------------------------------ */

/* Adds the pinned head to every message, edit, reaction and resend. If only some had it, the server
 * could drop or corrupt those. */
void key_log_attach_head(const struct session_manager *m, struct content *c);
/* Replaces the head in encoded content that was queued before a restore. */
void key_log_update_head(const struct session_manager *m, struct buf *content);

/* Examines a peer's tree head. Returns true if the server must prove that it is consistent with the
 * pinned one. Every search then asks for one such proof, until none is left. A peer that sees
 * another log stays unproven until the user resets the log, because each fork has valid proofs. */
bool key_log_on_gossip(struct session_manager *m, struct sessions_peer *peer,
		       const struct client_record *r, const uint8_t gossip[KEYLOG_GOSSIP_LEN]);
#define KEY_LOG_FORKED "this contact and this device see different key logs from the server"

#endif
