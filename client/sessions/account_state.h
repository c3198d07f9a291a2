/* Synchronizes the state shared by an account's devices: read markers, labels, and muted,
 * pinned or archived conversations. client/content/crdt.h defines how it is merged.
 *
 * A local update is sent to the other devices as a CONTENT_STATE message. It is visible locally
 * at once, and is stored as a pending delta until the server's acknowledgement supplies its
 * Lamport timestamp. An account with one device merges it immediately. A remote update is
 * merged in the transaction that consumes its record, so a crash cannot lose it.
 *
 * A new device starts from an encrypted snapshot stored on the server. The snapshot also replaces a
 * delta that a device cannot decrypt. That device sends an empty delta as a notice, which makes the
 * others synchronize the snapshot. A device that has to upload it then sends a notice in turn. */
#ifndef QUIPU_CLIENT_SESSIONS_ACCOUNT_STATE_H
#define QUIPU_CLIENT_SESSIONS_ACCOUNT_STATE_H

#include "client/content/crdt.h"
#include "client/sessions/manager.h"
#include "client/store/key_rows.h"

/* Applies a delta and sends it to the other devices. Returns ERR_FULL if the state would exceed
 * its size limit, or an error of sessions_send(). */
int account_state_update(struct session_manager *m, const struct crdt *delta, struct err *e);

/* Returns the highest plausible Lamport timestamp. Updates lower those above it. */
uint64_t account_state_lamport_limit(const struct session_manager *m);

/* Merges entries under their own timestamps, on this device only. It lowers implausible timestamps
 * in `other`. Returns ERR_FULL or an error of the store. */
int account_state_merge(struct session_manager *m, struct crdt *other, struct err *e);

/* Returns the state including pending deltas. It is valid until the next call into the engine
 * or the session manager. */
const struct crdt *account_state_get(struct session_manager *m);

/* Returns the disappearing-message timer of the conversation with `account`, in seconds. The
 * latest CONTENT_TIMER of either party applies, unless its sender is not an accepted peer. */
uint32_t account_state_timer(const struct crdt *state, uint64_t account);

/* Sends a CONTENT_TIMER like sessions_send(), and applies it. A group uses GROUPCHANGE_TIMER. */
int account_state_send_timer(struct session_manager *m, uint64_t account, struct content *c,
			     uint64_t *seq, struct err *e);

/* Appends the encrypted snapshot for PUT /v1/state. */
void account_state_export_snapshot(struct session_manager *m, struct buf *out);

/* Merges a snapshot from the server, and sets *needs_upload if it lacks local changes. Returns
 * 0, ERR_CHECKSUM, ERR_FORMAT, ERR_VERSION or ERR_FULL. */
int account_state_merge_snapshot(struct session_manager *m, const void *encrypted, size_t n,
				 bool *needs_upload, struct err *e);

/* Returns true if the account has other devices and the snapshot has not been checked today. */
bool account_state_snapshot_due(const struct session_manager *m);
/* Returns true if it is due because a device has missed a delta. */
bool account_state_snapshot_overdue(const struct session_manager *m);
/* Makes the snapshot due, because a delta may not have reached every device. */
void account_state_request_snapshot(struct session_manager *m);
/* Call it before uploading a snapshot. */
void account_state_on_uploading(struct session_manager *m);
/* Records a completed synchronization, and sends a notice if one is needed. */
void account_state_snapshot_checked(struct session_manager *m);

/* For read-only users of the store: collect the rows of KEYSTORE_ACCOUNT_STATE and
 * KEYSTORE_PENDING_DELTA, then call account_state_read() to rebuild the state in an empty
 * document. */
int account_state_read(struct crdt *d, const struct key_rows *rows, const struct vault *v,
		       struct err *e);
/* Returns true once after the snapshot has become due early, because a delta omitted a device. */
bool account_state_take_snapshot_request(struct session_manager *m);

/* ---- For the session manager -------------------------------------------------------------- */

void account_state_open(struct session_manager *m);
void account_state_on_attached(struct session_manager *m);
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

#endif
