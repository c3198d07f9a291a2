/* The modules of libquipu, and the functions that they provide to the runtime and to each other.
 * Unless noted, these work in any process and need no device lock. */
#ifndef QUIPU_CLIENT_RUNTIME_MODULES_H
#define QUIPU_CLIENT_RUNTIME_MODULES_H

#include "client/runtime/runtime.h"

extern const struct runtime_module account_module, contacts_module, profiles_module, groups_module,
	timeline_module, conversations_module, history_transfer_module, calls_module,
	attachments_module;

/* ---- client/account/ --------------------------------------------------------------------- */

/* Returns true if the privacy settings are known to allow sharing presence. If they are unknown
 * or old, the holder fetches them in the background. */
bool account_shares_presence(struct quipu *q);

/* ---- client/contacts/ -------------------------------------------------------------------- */

/* Returns true if the user has named this account. Safe to call from inside the session manager. */
bool contacts_is_named(struct quipu *q, uint64_t account);
/* These consult this device's copy of the server's list. */
bool contacts_is_accepted(struct quipu *q, uint64_t account);
bool contacts_is_blocked(struct quipu *q, uint64_t account);

/* Returns true if the server has refused a group's changes, as it does for a non-member. */
bool groups_is_denied(struct quipu *q, uint64_t group);

/* Sets this account's profile name unless it has one, and publishes it in the background. */
void profiles_set_initial_name(struct quipu *q, const char *name);

/* Append and merge the group titles and the profiles that this device knows, for a backup or a
 * linked device. Each record passed to `put` is at most 32 KiB, and is merged on its own. */
void contacts_export(struct quipu *q, void (*put)(void *arg, struct span record), void *arg);
void contacts_import(struct quipu *q, struct span record);

/* ---- client/timeline/ -------------------------------------------------------------------- */

/* Returns true if the user has consented to the conversation with an account or a group. Otherwise
 * it is a message request, an invitation or blocked, and must cause no automatic message. Safe to
 * call from inside the session manager. */
bool timeline_is_accepted(struct quipu *q, uint64_t conversation);

/* Resumes or cancels automatic messages after the consent to a conversation has changed. */
void timeline_on_consent(struct quipu *q, uint64_t conversation);

/* Call before the engine's outbox is reset. Its messages return to the queue, except those that
 * were transmitted: they are settled with an unknown outcome. */
void timeline_on_new_device(struct quipu *q);

/* Validates a draft and builds its content, without attachments, borrowing from the draft. The
 * message ID is derived from any idempotency key, and is otherwise random. If that message exists,
 * sets sent->duplicate and sent->id. Returns QUIPU_OK or an error of quipu_send(). */
int timeline_compose(struct quipu *q, uint64_t to, const struct quipu_draft *draft, bool has_files,
		     struct content *c, struct buf *storage, struct quipu_sent *sent,
		     struct quipu_error *error);
/* Queues composed content in the open transaction. Returns QUIPU_OK or QUIPU_ERR_INVALID. */
int timeline_queue(struct quipu *q, uint64_t to, struct content *c, uint32_t ttl_s, uint64_t *id,
		   struct quipu_error *error);
/* Rejects a message that the open transaction has queued, because its upload has failed. */
void timeline_reject_upload(struct quipu *q, uint64_t id, const char *problem);

/* Records on all devices that the invitation to a group, if there is one, was accepted or declined.
 * Only in the holder. Begins the write transaction if necessary. */
void timeline_answer_invitation(struct quipu *q, uint64_t group, bool accept);

/* Returns the ID of this account's message with this message ID in a conversation, or 0. */
uint64_t timeline_find_own(struct quipu *q, uint64_t conversation, const uint8_t mid[16]);

/* Decodes an attachment's pointer, whose spans then point into `storage`, which the caller wipes.
 * Returns false if there is no such attachment. */
bool timeline_get_attachment(struct quipu *q, uint64_t id, struct attachment *a,
			     struct buf *storage);
/* Describes outgoing content that is not queued yet as a pending message, allocated in `result`. */
struct quipu_message *timeline_preview(struct quipu *q, void *result, const struct content *c);

struct call_invitation;
/* Completes *ring from the record that its caller and message ID name. Returns false if there is
 * no such record, if the call has an outcome, or if it is a message request. */
bool timeline_find_open_call(struct quipu *q, struct call_invitation *ring);
/* Causes QUIPU_EVENT_UPDATED for the record of a call that has timed out. */
void timeline_announce_call(struct quipu *q, uint64_t id);

/* Makes the holder fetch the changes of all groups, after this device may have missed records. */
void groups_on_gap(struct quipu *q);

/* Records that this device, which has just been linked, must receive the whole history. */
void history_transfer_expect(struct quipu *q);
/* Starts sending the history to a newly linked device. Only in the holder. */
void history_transfer_start(struct quipu *q, uint32_t device);

#endif
