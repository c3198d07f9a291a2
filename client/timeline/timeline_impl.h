/* The functions that the files of the timeline provide to each other. Unless noted, those that
 * write expect that the caller has begun the write transaction.
 *
 *   rows.c           the tables
 *   receive.c        received records and gaps
 *   send.c, queue.c  validating and queuing messages; moving them to the outbox, and outcomes
 *   resend.c         requesting undecryptable messages; resend_answers.c serves such requests
 *   pools.c          limits on the rows that other accounts cause
 *   invitations.c    consent to the groups of non-contacts
 *   unsupported.c    decoding stored messages after an upgrade
 *   cancel.c         cancelling pending messages
 *   controls.c       edits, reactions and deletions
 *   group_changes.c  verified group changes, and the admins that they appoint
 *   call_records.c   the outcomes of calls
 *   expiry.c         disappearing messages
 *   read_times.c     starting their timers on the account's other devices
 *   erase.c          deleting messages from this device
 *   receipts.c       delivery and read receipts
 *   conversations.c  read markers and the settings of conversations
 *   message.c        struct quipu_message
 *   query.c          pages and search; server_query.c does the same for the server's inbox
 *   events.c         message events and durable consumers
 *   export.c         records for history transfer and backups
 *   timeline.c       the module's hooks */
#ifndef QUIPU_CLIENT_TIMELINE_TIMELINE_IMPL_H
#define QUIPU_CLIENT_TIMELINE_TIMELINE_IMPL_H

#include "client/runtime/modules.h"
#include "client/timeline/export.h"
#include "client/timeline/model/rows.h"

#define EDIT_WINDOW_MS (24 * 3600000ull) /* how long a message stays editable */

struct timeline {
	uint8_t key_secret[16]; /* see msgrow_key() */
	/* Values of COUNTER_CHANGES: when the device was opened, and up to which the events have
	 * been delivered. */
	uint64_t opened, delivered;
	bool deferred;	      /* see quipu_defer_messages() */
	bool format_checked;  /* see unsupported_decode() */
	bool querying_server; /* quipu_get_server_messages() is in progress */
	uint64_t expiry_us;   /* earliest time of the next background expiry */
	/* The earliest time of a resend request, as steady time, and of an answer. 0 means now or
	 * unknown, and UINT64_MAX that there is none. */
	uint64_t requests_ms, answers_us;
	bool answers_checked;	   /* see resend_recheck_answers() */
	bool invitations_checked;  /* invitations_poll() has nothing to do */
	struct buf awaited_groups; /* until one of these (u64 each) is current */
	uint64_t consent_checksum; /* of the names and acceptances in the account state */
	bool warned_of_requests;   /* that message requests are being discarded */
	uint64_t check_us;	   /* next time for receipts_check_unconfirmed() */
	uint64_t send_hour;	   /* the last hour that was written to `send_hours`, or 0 */
	uint64_t receipts_us;	   /* earliest time of the next batch of receipts */
	uint64_t batches_us;	   /* token bucket of those batches */
};

/* receive.c */
void receive_record(struct quipu *q, const struct client_record *r, const struct content *c);
void receive_gap(struct quipu *q, uint64_t from, uint64_t to);
void receive_identity_change(struct quipu *q, uint64_t account);
/* Describes a record, except for its content. Returns false if it belongs to no conversation. */
bool receive_describe(struct quipu *q, const struct client_record *r, struct msgrow *row);
/* Stores a received or imported row, or lets it replace an unreadable copy, and applies it.
 * Returns false, having replaced *row with the stored one, if the message is known. */
bool receive_row(struct quipu *q, struct msgrow *row, struct span body);
/* Stores an undecryptable record as *row, unless its message is stored. Returns true if *row is
 * then a placeholder. `problem` may be empty. */
bool receive_placeholder(struct quipu *q, const struct client_record *r, const char *problem,
			 struct msgrow *row);
/* Inserts a received row that is not stored, and applies it. */
void receive_insert(struct quipu *q, struct msgrow *row, struct span body);
/* Returns a record like the one from which a row was made, without its body. */
struct client_record receive_record_of(const struct msgrow *row);

/* unsupported.c */
/* Records that this version has stored a row with ROW_KEPT. */
void unsupported_on_kept(struct quipu *q);
/* Decodes the rows that an older version has kept. It begins the write transaction only if there
 * may be any. */
void unsupported_decode(struct quipu *q);
/* Performs TASK_REPLAY. Only in the holder. */
void unsupported_replay(struct quipu *q);

/* queue.c. Only in the holder. */
bool queue_can_drain(struct quipu *q);
void queue_drain(struct quipu *q);
void queue_on_settled(struct quipu *q, const struct client_settled *d);
void queue_on_waiting(struct quipu *q, uint64_t conversation, const char *reason);
/* Settles a row for which the engine will report no outcome. */
void queue_reject(struct quipu *q, struct msgrow *row, const char *problem);
/* Resolves an unknown outcome, since a copy from another device shows that the server has it. */
void queue_on_copy(struct quipu *q, struct msgrow *row, const struct msgrow *copy);

/* resend.c and resend_answers.c. Only in the holder, apart from the first four. */
void resend_on_new_device(struct quipu *q);
/* Cancels the request or the answers for a row that is being replaced or erased. */
void resend_cancel(struct quipu *q, const struct msgrow *row);
/* Makes the holder cancel the answers in the outbox that their recipients may no longer get. */
void resend_recheck_answers(struct quipu *q);
/* Forgets the members of a group up to this change number, unless this device has sent there. */
void resend_discard_floors(struct quipu *q, uint64_t group, uint64_t until);
/* Stores the placeholder of an undecryptable record, and schedules the request for its message.
 * `problem` is empty, or names the reason for which its author cannot be asked. */
void resend_on_unreadable(struct quipu *q, const struct client_record *r, const char *problem);
/* Handle CONTENT_RETRY and CONTENT_RESEND. */
void resend_on_request(struct quipu *q, const struct client_record *r, const struct content *c);
void resend_on_answer(struct quipu *q, const struct client_record *r, const struct content *c);
/* These end an account's right to request the earlier messages of a group, or all of them. */
void resend_on_group_change(struct quipu *q, const struct groupchange *c);
void resend_on_unseen_group_change(struct quipu *q, const struct groupchange *c);
void resend_on_identity_change(struct quipu *q, uint64_t account);
void resend_on_settled(struct quipu *q, const struct client_settled *d);
void resend_send_requests(struct quipu *q);
void resend_send_answers(struct quipu *q);
uint64_t resend_deadline_us(struct quipu *q);

/* pools.c */
/* Deletes rows until the pool of a row that was just written is within its limits. */
void pools_trim(struct quipu *q, enum row_pool pool, uint64_t author);
/* Deletes the oldest of too many control messages of one author, target and effect. */
void pools_trim_controls(struct quipu *q, const struct msgrow *control);

/* invitations.c */
/* Record a notice with the request flag that adds this account, and any other such group record. */
void invitations_on_added(struct quipu *q, uint64_t group, uint64_t lamport, uint64_t inviter);
void invitations_on_request(struct quipu *q, const struct client_record *r);
/* Records an addition without the request flag, which accepts the group. */
void invitations_on_added_by_contact(struct quipu *q, uint64_t group, uint64_t lamport);
/* Returns true if the user has not consented to the group's record with this timestamp. */
bool invitations_lacks_consent(struct quipu *q, const struct summary *s, uint64_t lamport);
/* Returns true if the user has yet to accept or decline the group. */
bool invitations_is_open(struct quipu *q, const struct summary *s);
/* Records implied acceptances, and discards excess groups. Only in the holder. */
void invitations_poll(struct quipu *q);

/* cancel.c */
/* Returns true if deleting this message means cancelling it. */
bool cancel_applies(struct quipu *q, uint64_t message);

/* controls.c */
/* Applies a stored control message to its target, if that has arrived. Call it again when the
 * control message is settled or authorized. `announce` causes QUIPU_EVENT_UPDATED. */
void controls_apply(struct quipu *q, struct msgrow *control, bool announce);
/* Applies to a newly stored message the control messages that arrived before it. */
void controls_adopt(struct quipu *q, struct msgrow *target);
/* Erases a message's content, edits and reactions, and writes the row. */
void controls_delete(struct quipu *q, struct msgrow *target, uint64_t deleted_by);
/* Erases the control messages that refer to a message, except those that are pending. */
void controls_erase(struct quipu *q, const struct msgrow *target, bool keep_deletions);
/* Returns the ID of the account's latest control message with this effect, or 0. */
uint64_t controls_latest(struct quipu *q, const struct msgrow *target, enum row_effect effect,
			 uint64_t account);
/* Returns the lowest account above `after` that has a control message with this effect, or 0. */
uint64_t controls_next_account(struct quipu *q, const struct msgrow *target, enum row_effect effect,
			       uint64_t after);

/* group_changes.c */
void group_changes_on_notice(struct quipu *q, const struct client_record *r);
void group_changes_on_applied(struct quipu *q, const struct groupchange *c, bool provisional);
/* Deletes what was derived from a change that is being discarded. */
void group_changes_on_discarded(struct quipu *q, const struct msgrow *row);
/* Stores a change that another device has verified. Returns true if it was new. */
bool group_changes_import(struct quipu *q, const struct groupchange *c, uint64_t lamport,
			  uint64_t time_ms);
/* Decides the deletions by admins. Only in the holder, when it has caught up. */
void group_changes_check_deletions(struct quipu *q);

/* call_records.c */
/* Sets ROW_ATTENDED in a row, which the caller writes, if it is a call with such an outcome. */
void call_records_update_flags(struct quipu *q, struct msgrow *row);
/* Returns true if `control` withdraws the call `row` in favor of a simultaneous one. */
bool call_records_is_withdrawn(struct quipu *q, const struct msgrow *row,
			       const struct msgrow *control);
void call_records_fill(struct quipu *q, void *result, const struct msgrow *row,
		       const struct content *c, struct quipu_message *m);

/* expiry.c */
/* Returns the Unix time at which the next row expires, or 0. */
uint64_t expiry_next_ms(struct quipu *q);
/* Erases the expired messages. It begins the write transaction only if there are any. */
void expiry_erase_due(struct quipu *q);
/* Causes QUIPU_EVENT_EXPIRED in every process. */
void expiry_announce(struct quipu *q, uint64_t conversation);
/* Like runtime_enter(), and then erases the expired messages, so that the call cannot see them.
 * It also calls unsupported_decode(). */
int expiry_enter(struct quipu *q, unsigned needs, struct quipu_error *error);

/* read_times.c */
/* Mark a row as read and start its timer, without writing it: at the Unix time `read_ms`, or if and
 * when another device has read it. */
void read_times_apply(struct msgrow *row, uint64_t read_ms);
void read_times_adopt(struct quipu *q, struct msgrow *row);
/* Only in the holder. */
void read_times_on_received(struct quipu *q, const struct client_record *r,
			    const struct content *c);
bool read_times_due(struct quipu *q);
void read_times_send(struct quipu *q);

/* receipts.c */
void receipts_on_received(struct quipu *q, const struct client_record *r, const struct content *c);
/* Records a receipt in *row, which the caller writes. Returns true if it was news. */
bool receipts_add(struct quipu *q, struct msgrow *row, uint64_t account, bool read);
/* Queues a receipt for a message if its author may get one. Returns false if the queue is full. */
bool receipts_enqueue(struct quipu *q, const struct msgrow *row, bool read);
bool receipts_due(struct quipu *q);
/* Sends the queued receipts if it is time. Only in the holder. */
void receipts_send(struct quipu *q);
uint64_t receipts_deadline_us(struct quipu *q);
/* Gives the problem "unconfirmed" to the sent messages that the server can no longer deliver, and
 * that have no receipt. Only in the holder. */
void receipts_check_unconfirmed(struct quipu *q);
uint64_t receipts_check_us(struct quipu *q);
/* Records the time of a row that has just been settled, for that check. */
void receipts_on_settled(struct quipu *q, const struct msgrow *row);

/* conversations.c */

/* Returns the conversation's timer for disappearing messages in seconds, or 0. */
uint32_t conversation_timer_s(struct quipu *q, uint64_t id);

/* message.c */
/* The content of a row with its latest edit applied. It is empty unless `readable` is set. */
struct current {
	bool readable, corrupt, edited;
	uint64_t deleted_by; /* includes a deletion that this device has only queued */
	struct content content;
	struct buf body, edit; /* the storage of `content` */
};
void current_load(struct quipu *q, const struct msgrow *row, struct current *c);
void current_release(struct current *c);
/* Fills *m with memory of `result`. message_fill_metadata() reads nothing from the database. */
void message_fill(struct quipu *q, void *result, const struct msgrow *row, struct quipu_message *m);
void message_fill_metadata(struct quipu *q, const struct msgrow *row, struct quipu_message *m);
/* Returns true if a conversation's request or invitation at this timestamp is still open. */
bool message_is_request(struct quipu *q, const struct summary *s, uint64_t lamport);

/* query.c */
/* Iterates over the rows of several lanes in the order of the timeline. */
struct scan {
	struct quipu *q;
	bool ascending;
	sqlite3_stmt *lanes[LANE_HIDDEN];	   /* NULL if unused or exhausted */
	struct timeline_cursor heads[LANE_HIDDEN]; /* the next row of each lane */
	int current;				   /* the lane of the last result, or -1 */
};
/* Starts next to `from`, or at the newest or oldest row if it is NULL. `lanes` has bit 1 << lane
 * for each wanted lane. Conversation 0 means all. Gaps belong to every conversation. */
void scan_open(struct scan *s, struct quipu *q, uint64_t conversation, unsigned lanes,
	       const struct timeline_cursor *from, bool ascending);
bool scan_next(struct scan *s, struct timeline_cursor *at);
void scan_close(struct scan *s);

/* events.c */
void events_open(struct quipu *q);
/* Causes QUIPU_EVENT_MESSAGE, once, for a message whose import has overtaken its record. */
void events_announce_import(struct quipu *q, const struct msgrow *row);
void events_deliver(struct quipu *q);

#endif
