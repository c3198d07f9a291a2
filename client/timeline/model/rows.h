/* The rows of the `messages` and `conversations` tables (client/store/schema.c).
 *
 * A message row holds its metadata in columns and its content in an encrypted body, which is bound
 * to the conversation, the author and the message ID. The body is an encoding of content.h or a
 * signed group change.
 *
 * The functions that write a message row also maintain the counts of its conversation, so that no
 * query has to count messages, and they invalidate the search index. Unless noted, every function
 * of the timeline that writes expects that the caller has begun the write transaction. */
#ifndef QUIPU_CLIENT_TIMELINE_MODEL_ROWS_H
#define QUIPU_CLIENT_TIMELINE_MODEL_ROWS_H

#include "base/cluster/limits.h"
#include "client/runtime/runtime.h"
#include "client/timeline/model/kinds.h"

#include <string.h>

/* The timeline is ordered by (position, author, id). A position is a Lamport timestamp followed by
 * 8 bits. Those bits leave room for the rows that the server has given no timestamp: rejected
 * messages, gaps, and group changes whose notice has not arrived. A pending message is at
 * POSITION_PENDING + id. */
#define POSITION_PENDING (1ull << 62)

/* Longer than the server retains a message, so that no copy or edit can arrive afterwards. */
#define HIDDEN_ROW_MS (31 * 86400000ull)
/* Restores can repeat a message for 60 days, and the server retains the copy for 30 more. */
#define TOMBSTONE_MS (91 * 86400000ull)

static inline uint64_t position_of(uint64_t lamport)
{
	return lamport << 8;
}
/* Returns the last position before the next Lamport timestamp. */
static inline uint64_t position_end(uint64_t position)
{
	return position | 0xff;
}

/* A place in the order of the timeline. All zeros means after the newest message. It can be
 * stored, and stays valid whatever is added or erased. */
struct timeline_cursor {
	uint64_t position, author, id;
};

static inline bool cursor_is_before(const struct timeline_cursor *a,
				    const struct timeline_cursor *b)
{
	if (a->position != b->position)
		return a->position < b->position;
	return a->author != b->author ? a->author < b->author : a->id < b->id;
}

/* The numbers of the following enums are stored, and some appear in SQL text. */

/* Each lane is a separate range of the order indexes, so that a query never has to skip the rows
 * of a lane that it does not want, however many a sender creates. */
enum row_lane {
	LANE_VISIBLE = 0,
	LANE_CONTROL = 1,
	LANE_GAP = 2,
	/* Tombstones of erased messages, and unverified group changes.
	 * They are deleted at expires_ms. */
	LANE_HIDDEN = 3,
};

/* The work that the holder has yet to do for a row. */
enum row_task {
	TASK_NONE = 0,
	TASK_QUEUED = 1,       /* move it to the outbox */
	TASK_OUTBOX = 2,       /* await its outcome */
	TASK_CHECK_ADMIN = 3,  /* decide whether the author of this deletion was an admin */
	TASK_AWAIT_NOTICE = 4, /* repeat that check when a group change gets its timestamp */
	TASK_REPLAY = 5,       /* pass it to runtime_replay(), because an upgrade has decoded it */
};

enum row_flag {
	ROW_NOT_UPLOADED = 1,  /* it was rejected because its upload failed */
	ROW_IMPORTED = 2,      /* from a history transfer or a backup */
	ROW_RESENT = 4,	       /* it has replaced an undecryptable copy */
	ROW_DELIVERED = 8,     /* a receipt has arrived */
	ROW_READ = 16,	       /* a read receipt has arrived */
	ROW_REJECTED = 32,     /* see `problem` */
	ROW_REQUEST = 64,      /* the server marked it as a request or an invitation */
	ROW_TARGETED = 128,    /* control messages refer to it */
	ROW_TTL = 256,	       /* timer_s is also its TTL on the server */
	ROW_AS_ADMIN = 512,    /* a deletion of another account's message */
	ROW_UNPLACED = 1024,   /* a group change whose position and time are estimates */
	ROW_ATTENDED = 2048,   /* a call that was answered or declined, and so is not unread */
	ROW_KEPT = 4096,       /* it is unsupported, and has its body for a later version */
	ROW_UPGRADED = 8192,   /* it was unsupported, and has been decoded since */
	ROW_CANCELLED = 16384, /* while it was pending; see cancel.c */
	ROW_UNREAD = 32768,    /* no device of this account is known to have shown it */
	ROW_ORPHAN = 65536,    /* a received control message that is superseded or has no target */
	ROW_ACCEPTED = 131072, /* a request whose conversation is known to be accepted */
	ROW_REMOVED_SIGNER = 262144,   /* a group change; see sessions_signer_was_removed() */
	ROW_REPORTED_DELETED = 524288, /* a placeholder that has got a deletion answer */
	ROW_RECALLED = 1048576,	       /* it must return from the outbox to the queue */
	ROW_MENTIONS_ME = 2097152,
	/* This device got its acknowledgement soon after a restore. It may thus have arrived twice,
	 * or have preceded a lost change of its group. */
	ROW_AFTER_RESTORE = 4194304,
	ROW_PLAYED = 16777216, /* see quipu_mark_played(); a view-once message was opened */
};

/* The rows that other accounts cause without the user's consent or knowledge (pools.c). */
enum row_pool { POOL_NONE = 0, POOL_REQUESTS = 1, POOL_ORPHANS = 2, POOL_TOMBSTONES = 3, POOLS };
#define ROW_OVERHEAD_BYTES 512 /* charged for a row in addition to its body */

struct msgrow {
	uint64_t id; /* from COUNTER_CHANGES */
	uint64_t conversation, author;
	uint8_t mid[16];
	uint64_t key; /* see msgrow_key() */
	enum quipu_message_kind kind;
	enum row_lane lane;
	unsigned flags; /* enum row_flag */
	uint64_t position;
	uint64_t lamport; /* in the outbox, that of the newest message when it entered */
	uint64_t time_ms;
	uint32_t device, shard;
	uint64_t seq; /* in the outbox, the ID of its entry; of a gap, its last inbox number */
	uint64_t inbox, offset;
	enum row_task task;
	uint32_t timer_s;
	uint64_t expires_ms, deleted_by;
	uint64_t attachment; /* ID of the first attachment, or 0; the others follow */
	uint64_t target;     /* key of the target of a control message, or 0 */
	enum row_effect effect;
	uint64_t settled, updated; /* COUNTER_CHANGES at the latest such event, or 0 */
	char problem[40];
	/* The tag of the identity key that authenticated the content (sessions_identity_tag()). It
	 * is 0 for a placeholder, and for this account, whose user stays the same. */
	uint64_t identity;
	/* Not stored. */
	unsigned n_attachments; /* set by msgrow_set_content() for msgrow_insert() */
	unsigned counted;	/* the counts that include the stored row */
	uint32_t bytes;		/* the size of the encrypted body, plus ROW_OVERHEAD_BYTES */
	enum row_pool pool;	/* the pool that includes the stored row, with `pooled` bytes */
	uint32_t pooled;
	uint64_t placed; /* the position of the stored row if it is visible, or else 0 */
};

static inline struct timeline_cursor msgrow_cursor(const struct msgrow *r)
{
	return (struct timeline_cursor){ r->position, r->author, r->id };
}

static inline bool msgrow_is_pending(const struct msgrow *r)
{
	return r->task == TASK_QUEUED || r->task == TASK_OUTBOX;
}

/* The problem of a row that a removed device had transmitted without getting a response. */
#define PROBLEM_OUTCOME_UNKNOWN "outcome-unknown"

/* Returns true if the row is settled, and certainly on no other device. */
static inline bool msgrow_never_left(const struct msgrow *r)
{
	return r->flags & ROW_REJECTED && strcmp(r->problem, PROBLEM_OUTCOME_UNKNOWN) != 0;
}

/* Returns true for a chat message whose authenticated content says whether it disappears. */
static inline bool msgrow_has_known_timer(const struct msgrow *r)
{
	return r->flags & ROW_KEPT ? r->lane == LANE_VISIBLE : message_kind(r->kind).composed;
}

/* Returns true for a view-once message whose content this device has erased, or never had. */
static inline bool msgrow_is_spent(const struct msgrow *r)
{
	return r->kind == QUIPU_MESSAGE_VIEW_ONCE && r->bytes <= ROW_OVERHEAD_BYTES;
}

/* An expired row keeps its body until the next batch of erasures, or longer on a full disk. */
static inline bool msgrow_has_expired(const struct quipu *q, const struct msgrow *r)
{
	return r->expires_ms && r->expires_ms <= clock_wall_ms(q->clock);
}

/* Returns true for the rows that users count as messages. */
static inline bool msgrow_is_chat(const struct msgrow *r)
{
	return r->lane == LANE_VISIBLE && message_kind(r->kind).unread;
}

/* Returns a nonzero hash of a message's identity. Its index is a third of the size of one on the
 * identity itself. Senders choose message IDs and 63 bits are few, so the hash includes a secret;
 * otherwise a collision would let a deletion hit the wrong message.
 *
 * For a group change, pass the group and the start of the change's hash; no author can produce
 * that key, because group and account IDs differ. */
uint64_t msgrow_key(const struct quipu *q, uint64_t author, const uint8_t mid[16]);

/* These return false if there is no such row. */
bool msgrow_get(struct quipu *q, uint64_t id, struct msgrow *r);
bool msgrow_find(struct quipu *q, uint64_t author, const uint8_t mid[16], struct msgrow *r);
bool msgrow_find_key(struct quipu *q, uint64_t conversation, uint64_t key, struct msgrow *r);
/* Find the oldest row with a task other than TASK_NONE: of some conversation, or of a given one. */
bool msgrow_next_task(struct quipu *q, enum row_task task, struct msgrow *r);
bool msgrow_first_task(struct quipu *q, enum row_task task, uint64_t conversation,
		       struct msgrow *r);
bool msgrow_has_task(struct quipu *q, enum row_task task);

/* Returns the highest position of a visible row that is not pending, or 0. Conversation 0 means
 * all conversations. */
uint64_t msgrow_last_position(struct quipu *q, uint64_t conversation);

/* Derives the kind, lane, timer, target and effect of a row from content, and appends its body.
 * The conversation, author and message ID must be set. Returns ERR_INVALID if the content is
 * invalid or of a kind that the timeline does not store. */
int msgrow_set_content(const struct quipu *q, struct msgrow *r, const struct content *c,
		       struct buf *body, struct err *e);

/* Like msgrow_set_content(), for content from another device, whose encoding is kept. `cls` is its
 * record class. Returns false if the timeline does not store such content. */
bool msgrow_set_received(const struct quipu *q, struct msgrow *r, const struct content *c,
			 struct bytes encoded, unsigned cls, struct buf *body);
/* Returns the record class of a row that has content. */
unsigned msgrow_class(const struct msgrow *r);

/* Inserts a row, assigning its ID and its key unless they are set. body.p may be NULL. */
void msgrow_insert(struct quipu *q, struct msgrow *r, struct bytes body);
/* Writes everything except the ID, the author, the message ID, the conversation and the body. */
void msgrow_update(struct quipu *q, struct msgrow *r);
void msgrow_delete(struct quipu *q, struct msgrow *r);

/* Erases the body and the attachments. The caller then calls msgrow_update(). */
void msgrow_erase_body(struct quipu *q, struct msgrow *r);
/* Moves a row to LANE_HIDDEN without writing it, and schedules its deletion. */
void msgrow_hide(struct quipu *q, struct msgrow *r, uint64_t lifetime_ms);
/* Reduces a row to a tombstone, which stops late copies and edits from being stored. */
void msgrow_make_tombstone(struct quipu *q, struct msgrow *r);

/* These append the plaintext to `out`, which the caller wipes. They return false if the body is
 * missing or corrupt. */
bool msgrow_read_body(struct quipu *q, const struct msgrow *r, struct buf *out);
bool msgrow_decrypt_body(struct quipu *q, const struct msgrow *r, struct bytes stored,
			 struct buf *out);
/* Decodes a body other than a group change. */
bool msgrow_decode_body(const struct quipu *q, const struct msgrow *r, const struct buf *body,
			struct content *c);
/* Returns true if the wall clock is at least age_ms past the server's timestamp, and past the time
 * at which this device wrote the message, if it did. That allows for a clock that is fast. */
bool msgrow_is_older_than(struct quipu *q, const struct msgrow *r, uint64_t age_ms);

/* Set by the attachments module, whose files live as long as the rows that refer to them. */
struct attachment_hooks {
	/* A row with attachments was inserted with this body, or has lost it. */
	void (*add)(struct quipu *q, const struct msgrow *row, struct bytes body);
	void (*remove)(struct quipu *q, const struct msgrow *row);
	enum quipu_attachment_state (*state)(struct quipu *q, uint64_t attachment);
};

/* ---- Counters ---------------------------------------------------------------------------- */

enum timeline_counter {
	COUNTER_CHANGES = 1, /* numbers the rows and all changes that cause events */
	COUNTER_ATTACHMENTS = 2,
	COUNTER_PENDING = 3,
	/* The lowest content_format_level() that has failed to decode a ROW_KEPT, or 0. */
	COUNTER_FORMAT = 4,
	COUNTER_CHECKED = 5,  /* the last `settled` that receipts_check_unconfirmed() has passed */
	COUNTER_SEGMENTS = 6, /* of the search index */
	COUNTER_INDEXED = 7,  /* COUNTER_CHANGES when that index was complete, or 0 */
};
uint64_t counter_get(struct quipu *q, enum timeline_counter counter);
void counter_set(struct quipu *q, enum timeline_counter counter, uint64_t value);
/* Returns the new value. */
uint64_t counter_add(struct quipu *q, enum timeline_counter counter, int delta);

/* ---- Conversations ----------------------------------------------------------------------- */

struct summary {
	uint64_t id;
	uint64_t n_received, n_sent, n_pending, n_unread;
	/* Highest Lamport timestamps of received messages with and without ROW_REQUEST. Accepting
	 * an invitation, or writing to a group, raises the second too. */
	uint64_t requested, accepted;
	uint64_t accepted_inbox; /* the inbox's last record when the server accepted the group */
	bool answered;		 /* this account has sent a message */
	/* The read marker, and its value in the account state, which the holder updates. */
	uint64_t read, shared;
	uint64_t adopted;	/* the highest read marker that came from another device */
	uint64_t sent_position; /* of the latest message that was settled on this device */
	uint64_t inviter;	/* the account that created the group or added this account */
	uint64_t timer_row;	/* the latest timer change that was queued on this device */
	char waiting[32];	/* why its pending messages wait; see delivery_waiting() */
	uint64_t expired;	/* COUNTER_CHANGES when messages last expired */
};
/* A conversation without a row is all zeros except for its ID. */
void summary_get(struct quipu *q, uint64_t conversation, struct summary *s);
void summary_put(struct quipu *q, const struct summary *s);
/* Returns the highest Lamport timestamp that was received, or sent from this device, or 0. It
 * outlives the messages. */
uint64_t summary_newest(const struct summary *s);

/* Causes QUIPU_EVENT_EXPIRED in every process. */
void expiry_announce(struct quipu *q, uint64_t conversation);
/* Returns the conversation's timer for disappearing messages in seconds, or 0. */
uint32_t conversation_timer_s(struct quipu *q, uint64_t id);

#endif
