/* The replicated state of the source and the target of a slot move. Internal to consensus/. */
#ifndef QUIPU_CONSENSUS_FSM_TRANSFER_H
#define QUIPU_CONSENSUS_FSM_TRANSFER_H

#include "consensus/fsm/slot_fsm.h"

/* While slots are copied, the source lists the name of each changed row in its change log. The log
 * is stored in pages, and a position in it is page number * CHANGE_PAGE + byte offset. */
#define CHANGE_PAGE 4096u
#define CHANGE_LOG_MAX (1ull << 30) /* stored bytes at which the source cancels the move */

/* A copy of the rows of SYSTEM_TABLE_TRANSFER. fsm.slots is NULL until the shard's first move. */
struct shard_slots {
	struct slot_transfer transfer; /* the current or the latest move */
	struct slot_set absent;	       /* slots that were given away or have not fully arrived */
	/* At the source: */
	uint64_t records_end;		     /* no moving record is at or after this offset */
	uint64_t changes_start, changes_end; /* the stored part of the change log */
	uint64_t frozen_ms;		     /* Unix time of the latest freeze */
	struct buf changed;		     /* row names that the current batch has yet to log */
	/* At the target: */
	uint64_t term; /* of the latest MOVE_OP_OPEN */
	uint64_t step; /* of the next chunk */
};

/* Loads m->slots from a store that was just opened. `m` must then stay at the same address.
 * store_check() reports corrupt rows. */
void transfer_load(struct fsm *m);
/* Frees m->slots when the store is closed. */
void transfer_release(struct fsm *m);

/* Adds the changes of the current batch so far to the replicated state. */
void transfer_log_changes(struct fsm *m);

/* Returns true if the shard is the source of a move and has not released or kept the slots yet. */
bool transfer_is_copying(const struct fsm *m);

/* Returns the rule of any table, or NULL if its rows stay. */
const struct table_rule *transfer_rule(const struct fsm *m, unsigned table);

/* Returns true if the row belongs to one of the moving slots. `rule` may be NULL. */
bool transfer_has_row(const struct fsm *m, const struct table_rule *rule, const uint8_t *key,
		      unsigned key_len);

/* Returns the page of the change log that contains `position`, as row_get() does. */
const uint8_t *transfer_change_page(struct fsm *m, uint64_t position, uint32_t *len);

#endif
