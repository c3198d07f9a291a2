/* Slot ownership and slot moves, as the application's state machine sees them.
 *
 * Each shard records in its replicated state which slots it has given away, and the move in which
 * it takes part. The application checks ownership when it applies a command or executes a query,
 * and returns FSM_MOVED for a key that the shard does not serve. An outdated slot table therefore
 * causes only a retry. docs/decisions/0047-slot-moves.md describes the protocol.
 *
 * Call these functions from the event loop that owns the shard. */
#ifndef QUIPU_CONSENSUS_FSM_SLOT_FSM_H
#define QUIPU_CONSENSUS_FSM_SLOT_FSM_H

#include "base/cluster/slot.h"
#include "consensus/fsm/fsm.h"

/* A shard's phase in a move. The numbers are stored on disk. */
enum transfer_phase {
	TRANSFER_NONE,
	/* At the source: */
	TRANSFER_COPYING,
	TRANSFER_FROZEN,     /* copying the remainder; returns to COPYING if that takes too long */
	TRANSFER_RELEASED,   /* the target has everything, and the move cannot be cancelled */
	TRANSFER_PURGING,    /* deleting the moved rows */
	TRANSFER_CANCELLING, /* the source keeps the slots, and has yet to notify the target */
	/* At the target: */
	TRANSFER_IMPORTING,
	TRANSFER_SETTLING,   /* serving the slots, while the source's consumers finish their work */
	TRANSFER_DISCARDING, /* deleting the rows of a cancelled move */
	TRANSFER_PHASES,
};

/* A shard's part in a move. */
struct slot_transfer {
	uint64_t id;
	uint32_t source, target;
	enum transfer_phase phase;
	uint64_t frozen_offset; /* the end of the source's log at the latest freeze or release */
	struct slot_set slots;
};

enum slot_state {
	SLOT_OWNED, /* also a slot that the shard never had, because no table routes it here */
	SLOT_SETTLING,
	SLOT_COPYING,
	SLOT_FROZEN,   /* only queries and subscriptions are served */
	SLOT_RELEASED, /* not served, but consumers may still read the rows */
	/* In these two states any row may be missing, so the rows must not be used. */
	SLOT_IMPORTING,
	SLOT_ABSENT,
};

/* The next six functions access no row, so row pointers stay valid. */

enum slot_state fsm_slot_state(const struct fsm *m, uint32_t slot);

static inline enum slot_state fsm_key_state(const struct fsm *m, uint64_t key)
{
	return m->slots ? fsm_slot_state(m, slot_of_key(key)) : SLOT_OWNED;
}

/* Returns true if the shard applies commands for `key`. */
static inline bool fsm_key_writable(const struct fsm *m, uint64_t key)
{
	return fsm_key_state(m, key) <= SLOT_COPYING;
}

/* Returns true if the shard serves queries and subscriptions for `key`. */
static inline bool fsm_key_readable(const struct fsm *m, uint64_t key)
{
	return fsm_key_state(m, key) <= SLOT_FROZEN;
}

/* Returns the move in which the shard takes part, or NULL. */
const struct slot_transfer *fsm_transfer(const struct fsm *m);

/* Returns the ID of the latest move in which the shard took part, or 0. */
uint64_t fsm_last_move(const struct fsm *m);

/* Returns a hash that changes with each step of a move that the shard drives, receives or queues,
 * and when the shard discards part of its change log. The progress of a copy does not change it. */
uint64_t fsm_move_state(struct fsm *m);

/* Returns the shard to which the slot table assigns `key`, given the metadata shard. */
uint32_t fsm_key_shard(struct fsm *m, uint64_t key);

/* ---- Rows -------------------------------------------------------------------------------- */

#define SLOT_NONE UINT32_MAX

struct moved_row {
	unsigned table, key_len;
	const uint8_t *key;
	const uint8_t *value; /* NULL if the row was deleted */
	uint32_t len;
};

/* How the rows of one table move. A row is sent again whenever it changes, so rows arrive in any
 * order and repeatedly. The callbacks must be deterministic, and append no records. */
struct table_rule {
	unsigned table;
	/* Returns the slot of a row, or SLOT_NONE if the row stays. The key may have any length. */
	uint32_t (*slot)(const uint8_t *key, unsigned key_len);
	/* Replaces slot() for rows that concern all slots. Every row is sent, merged by
	 * import_row(), and kept by both shards, even if the move is cancelled. A changed row is
	 * sent again only after fsm_resend_row(). */
	bool shared;
	/* Optional. Appends the value to send, at most 60 KiB, without changing the store. */
	void (*export_row)(struct fsm *m, const struct moved_row *row, struct buf *value);
	/* Optional. Runs at the target instead of fsm_store_row(). */
	void (*import_row)(struct fsm *m, const struct moved_row *row);
	/* Optional. Runs before an existing row is deleted from the shard that does not keep it.
	 * row->value is NULL. */
	void (*purge_row)(struct fsm *m, const struct moved_row *row);
};

/* Implements table_rule.slot for keys that start with a big-endian routing key. Rows with a
 * shorter key, or with routing key 0, stay. */
uint32_t row_slot_by_id(const uint8_t *key, unsigned key_len);

/* Writes or deletes the row. */
void fsm_store_row(struct fsm *m, const struct moved_row *row);

/* Reports that the current command changed a row of a shared table on behalf of a moving key. Does
 * nothing unless the shard is copying slots. */
void fsm_resend_row(struct fsm *m, unsigned table, const void *key, unsigned key_len);

/* ---- Records that a move leaves behind --------------------------------------------------- */

/* Returns true, and sets *verdict, if the rows of the record's key do not decide on its retention,
 * because the key has left the shard since the record was appended, or is still arriving.
 * `expired` is true if the record's TTL has passed. record->n must not be 0. */
bool fsm_classify_moved(struct fsm *m, const struct record_summary *record, bool expired,
			enum retain_verdict *verdict);

/* Appends a RECORD_ERASE, and starts the erasure of the key's payloads (consensus/fsm/erasure.h).
 * The leader forwards it to the shards that owned the key before. From the current command on,
 * fsm_move_ops.key_is_erased() must return true. */
void fsm_erase_key(struct fsm *m, uint64_t key, const uint8_t nonce[16]);

/* The application's part in a move. All callbacks are required. */
struct fsm_move_ops {
	/* Returns the rule of an application table, or NULL if its rows stay. */
	const struct table_rule *(*table_rule)(const struct fsm *m, unsigned table);
	/* Returns true if the rows of a key mark it as erased. */
	bool (*key_is_erased)(struct fsm *m, uint64_t key);
	/* Returns the sequence number up to which an owned key needs no records. */
	uint64_t (*key_floor)(struct fsm *m, uint64_t key);
	/* Runs on every replica after each change of t->phase. Must not append records. */
	void (*slots_changed)(struct fsm *m, const struct slot_transfer *t);
	/* Runs on every replica of the target for each record that arrives. */
	void (*record_imported)(struct fsm *m, const struct record *record, bool pending);

	/* These run on the source's leader, and must not change the store. */

	/* Returns true if a consumer at the target must process the record. */
	bool (*record_pending)(struct fsm *m, const struct record *record);
	/* Returns false to delay the freeze, because a consumer is more than lag_ms behind. */
	bool (*may_freeze)(struct fsm *m, uint64_t lag_ms);
	/* Returns true once the consumers no longer need the rows of the released slots. */
	bool (*drained)(struct fsm *m);
};

#endif
