/* SYSTEM_CMD_MOVE, the command that carries every step of a slot move. Repeating a command, however
 * late, is harmless. This header is internal to consensus/. */
#ifndef QUIPU_CONSENSUS_FSM_MOVE_CMD_H
#define QUIPU_CONSENSUS_FSM_MOVE_CMD_H

#include "consensus/fsm/slot_fsm.h"

#define CHUNK_BYTES_MAX (96u << 10)
#define CHUNK_RECORDS_MAX 1024
#define COPY_POSITION_MAX 128 /* bytes of an encoded struct copy_position */

/* Each comment lists the fields of struct move_cmd that the operation uses. */
enum move_op {
	/* For the metadata shard: */
	MOVE_OP_ADD = 1, /* token, source, target; data is the slot set */
	MOVE_OP_CHECK,	 /* the same, but only validates */
	MOVE_OP_CANCEL,	 /* id */
	/* id, phase (enum move_phase) and the progress. MOVE_PURGING changes the slot table.
	 * The result says whether the move should be cancelled. */
	MOVE_OP_REPORT,

	/* For the source and the target: */
	MOVE_OP_START, /* id, source, target; data is the slot set */
	/* The same, term and restore_epoch. Starts or resumes the import, and invalidates all
	 * chunks in flight. Returns the next step and the position of the last chunk. */
	MOVE_OP_OPEN,
	MOVE_OP_CHUNK, /* id, step; data is the position after the chunk (lv), then items */
	/* id, phase (enum transfer_phase); for RELEASED offset and change, for SETTLING lamport */
	MOVE_OP_ADVANCE,
	MOVE_OP_TRIM_CHANGES, /* id, change */
	MOVE_OP_PURGE,	      /* id; data is a list of row names */

	/* For a former owner of a key, and then for the shard that notified it: */
	MOVE_OP_ERASE,	    /* key */
	MOVE_OP_ERASE_SENT, /* key, target */
};

#define TABLE "consensus/fsm/move_cmd.tbl"
#include "base/codec/schema_declare.inc"

/* An item of a chunk is one of these bytes, followed by its fields. */
enum chunk_item_type {
	ITEM_ROW = 1,	     /* row name, value lv */
	ITEM_DELETED_ROW,    /* row name */
	ITEM_RECORD,	     /* as record_encode() writes it */
	ITEM_PENDING_RECORD, /* the same; see fsm_move_ops.record_pending */
	ITEM_COPY,	     /* a record, as record_put_difference() writes it for `large_copy` */
	ITEM_PENDING_COPY,
};

/* Zero it before reading the first item of a chunk. */
struct chunk_item {
	enum chunk_item_type type;
	struct moved_row row;
	struct record record;
	struct record large_copy; /* the chunk's latest full record that is a large copy */
};

/* Appends the command, including its type byte. */
void move_cmd_encode(struct buf *out, const struct move_cmd *c);
/* Decodes and validates a command, including its data. `c` points into the input. */
bool move_cmd_decode(struct move_cmd *c, const uint8_t *p, size_t n);

/* Appends a row name: table u8, key lv. */
void row_name_put(struct buf *out, unsigned table, const void *key, unsigned key_len);

/* These two return false at the end of the input, or after setting in->bad. */
bool row_name_next(struct moved_row *row, struct cursor *in);
bool chunk_item_next(struct chunk_item *item, struct cursor *in);

/* The handlers of the operations. Each returns an enum fsm_status. */
int move_queue_apply(struct fsm *m, const struct move_cmd *c, struct move_result *r);
int transfer_apply(struct fsm *m, const struct move_cmd *c, struct move_result *r);
int former_owner_apply(struct fsm *m, const struct move_cmd *c, const uint8_t nonce[16]);

/* Executes SYSTEM_QUERY_MOVES. */
void move_queue_query(struct fsm *m, struct buf *out);

/* Finds the first move with an ID above `after` that may start and has not reported yet. */
struct slot_move;
bool move_queue_next(struct fsm *m, uint64_t after, struct slot_move *move);
/* Finds the first move with an ID above `after` that has reported and was not cancelled. */
bool move_queue_next_started(struct fsm *m, uint64_t after, struct slot_move *move);

#endif
