/* The rows of the `messages` and `conversations` tables (client/store/schema.c).
 *
 * A message row holds its metadata in columns and its content in an encrypted body, which is bound
 * to the conversation, the author and the message ID. The body is an encoding of content.h, the
 * text of an unencrypted message, or a signed group change.
 *
 * The functions that write a message row also maintain the counts of its conversation, so that no
 * query has to count messages. */
#ifndef QUIPU_CLIENT_TIMELINE_ROWS_H
#define QUIPU_CLIENT_TIMELINE_ROWS_H

#include "client/core/core.h"

/* The timeline is ordered by (position, author, id). A position is a Lamport timestamp followed by
 * 8 bits. Those bits leave room for the rows that the server has given no timestamp: rejected
 * messages, gaps, and group changes whose notice has not arrived. A pending message is at
 * POSITION_PENDING + id. */
#define LAMPORT_MAX ((1ull << 53) - 1)
#define POSITION_PENDING (1ull << 62)

/* Longer than the server retains a message, so that no copy or edit can arrive afterwards. */
#define HIDDEN_ROW_MS (31 * 86400000ull)

static inline uint64_t position_of(uint64_t lamport)
{
	return lamport << 8;
}
/* Returns the last position before the next Lamport timestamp. */
static inline uint64_t position_end(uint64_t position)
{
	return position | 0xff;
}

/* The numbers of the following enums are stored, and some appear in SQL text. */

/* Each lane is a separate range of the order indexes, so that a query never has to skip the rows
 * of a lane that it does not want, however many a sender creates. */
enum row_lane {
	LANE_VISIBLE = 0,
	LANE_CONTROL = 1,
	LANE_GAP = 2,
	/* Tombstones of erased messages, aliases of resent ones, and unverified group changes.
	 * They are deleted at expires_ms. */
	LANE_HIDDEN = 3,
};

/* The work that the holder has yet to do for a row. */
enum row_task {
	TASK_NONE = 0,
	TASK_QUEUED = 1,      /* move it to the outbox */
	TASK_OUTBOX = 2,      /* await its outcome */
	TASK_CHECK_ADMIN = 3, /* decide whether the author of this deletion was an admin */
	TASK_AWAIT_NOTICE = 4 /* repeat that check when a group change gets its timestamp */
};

/* What a control message does to its target. */
enum row_effect {
	EFFECT_NONE = 0,
	EFFECT_EDIT = 1,
	EFFECT_REACTION = 2,
	EFFECT_DELETE = 3,
	EFFECT_CALL_STATUS = 4,
};

enum row_flag {
	ROW_PLAIN = 1,	     /* sent without end-to-end encryption */
	ROW_IMPORTED = 2,    /* from a history transfer or a backup */
	ROW_RESENT = 4,	     /* it has replaced an undecryptable copy */
	ROW_DELIVERED = 8,   /* a receipt has arrived */
	ROW_READ = 16,	     /* a read receipt has arrived */
	ROW_REJECTED = 32,   /* see `problem` */
	ROW_REQUEST = 64,    /* the server marked it as a request or an invitation */
	ROW_TARGETED = 128,  /* control messages refer to it */
	ROW_TTL = 256,	     /* timer_s is also its TTL on the server */
	ROW_AS_ADMIN = 512,  /* a deletion of another account's message */
	ROW_UNPLACED = 1024, /* a group change whose position and time are estimates */
	ROW_ATTENDED = 2048, /* a call that was answered or declined, and so is not unread */
};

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
	uint64_t seq; /* of a gap, its last inbox number */
	uint64_t inbox, offset;
	enum row_task task;
	uint32_t timer_s;
	uint64_t expires_ms, deleted_by;
	uint64_t attachment; /* ID of the first attachment, or 0; the others follow */
	uint64_t target;     /* key of the target of a control message or an alias, or 0 */
	enum row_effect effect;
	uint64_t settled, updated; /* COUNTER_CHANGES at the latest such event, or 0 */
	char problem[40];
	/* Not stored. */
	unsigned n_attachments; /* set by msgrow_set_content() for msgrow_insert() */
	unsigned counted;	/* the counts that include the stored row */
};

static inline bool msgrow_is_pending(const struct msgrow *r)
{
	return r->task == TASK_QUEUED || r->task == TASK_OUTBOX;
}

/* Returns true for the kinds that a timer makes disappear. */
static inline bool msgrow_can_disappear(const struct msgrow *r)
{
	return r->kind == QUIPU_MESSAGE_TEXT || r->kind == QUIPU_MESSAGE_CALL;
}

/* Returns true for the rows that users count as messages. */
static inline bool msgrow_is_chat(const struct msgrow *r)
{
	return r->lane == LANE_VISIBLE &&
	       (r->kind == QUIPU_MESSAGE_TEXT || r->kind == QUIPU_MESSAGE_UNDECRYPTABLE ||
		r->kind == QUIPU_MESSAGE_UNSUPPORTED || r->kind == QUIPU_MESSAGE_CALL);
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
/* Finds the oldest row with a task other than TASK_NONE. */
bool msgrow_next_task(struct quipu *q, enum row_task task, struct msgrow *r);
bool msgrow_has_task(struct quipu *q, enum row_task task);

/* Returns the highest position of a visible row that is not pending, or 0. Conversation 0 means
 * all conversations. */
uint64_t msgrow_last_position(struct quipu *q, uint64_t conversation);

/* Derives the kind, lane, timer, target and effect of a row from content, and appends its body.
 * The conversation, author and message ID must be set. Returns ERR_INVALID if the content is
 * invalid or of a kind that the timeline does not store. */
int msgrow_set_content(const struct quipu *q, struct msgrow *r, const struct content *c,
		       struct buf *body, struct err *e);

/* Inserts a row, assigning its ID and its key unless they are set. body.p may be NULL. */
void msgrow_insert(struct quipu *q, struct msgrow *r, struct span body);
/* Writes everything except the identity and the body. */
void msgrow_update(struct quipu *q, struct msgrow *r);
void msgrow_delete(struct quipu *q, struct msgrow *r);

/* Erases the body and the attachments. The caller then calls msgrow_update(). */
void msgrow_erase_body(struct quipu *q, struct msgrow *r);
/* Moves a row to LANE_HIDDEN without writing it, and schedules its deletion. */
void msgrow_hide(struct quipu *q, struct msgrow *r);
/* Reduces a row to a tombstone, which stops late copies and edits from being stored. */
void msgrow_make_tombstone(struct quipu *q, struct msgrow *r);

/* These append the plaintext to `out`, which the caller wipes. They return false if the body is
 * missing or corrupt. */
bool msgrow_read_body(struct quipu *q, const struct msgrow *r, struct buf *out);
bool msgrow_decrypt_body(struct quipu *q, const struct msgrow *r, struct span stored,
			 struct buf *out);
/* Decodes a body other than a group change. An unencrypted message becomes a CONTENT_TEXT. */
bool msgrow_decode_body(const struct msgrow *r, const struct buf *body, struct content *c);

/* ---- Counters ---------------------------------------------------------------------------- */

enum timeline_counter {
	COUNTER_CHANGES = 1, /* numbers the rows and all changes that cause events */
	COUNTER_ATTACHMENTS = 2,
	COUNTER_PENDING = 3,
};
uint64_t counter_get(struct quipu *q, enum timeline_counter counter);
/* Returns the new value. */
uint64_t counter_add(struct quipu *q, enum timeline_counter counter, int delta);

/* ---- Conversations ----------------------------------------------------------------------- */

struct summary {
	uint64_t id;
	uint64_t n_received, n_sent, n_pending, n_unread;
	/* Highest Lamport timestamps of received messages with and without ROW_REQUEST. Answering
	 * an invitation raises the second to the first. */
	uint64_t requested, accepted;
	bool answered; /* this account has sent a message */
	/* The read marker, and its value in the account state, which the holder updates. */
	uint64_t read, shared;
	uint64_t sent_position; /* of the latest message that was settled on this device */
	uint64_t inviter;	/* the account that created the group or added this account */
	uint64_t timer_row;	/* the latest timer change that was queued on this device */
	uint64_t expired;	/* COUNTER_CHANGES when messages last expired */
};
/* A conversation without a row is all zeros except for its ID. */
void summary_get(struct quipu *q, uint64_t conversation, struct summary *s);
void summary_put(struct quipu *q, const struct summary *s);

#endif
