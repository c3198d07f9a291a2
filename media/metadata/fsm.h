/* The replicated state of media objects and of the CDN origin's work queue. */
#ifndef QUIPU_MEDIA_METADATA_FSM_H
#define QUIPU_MEDIA_METADATA_FSM_H

#include "media/metadata/command.h"
#include "services/service.h"

extern const struct service_ops media_service;

/* Reads the counters of the shard's origin queue. */
void origin_fsm_counts(struct fsm *m, struct origin_counts *out);

/* Returns true if the origin queue still has the entry at `position`. */
bool origin_fsm_is_queued(struct fsm *m, enum origin_action action, uint64_t position);

/* Returns true if the shard owns the object's slot. Otherwise its rows may be outdated or missing,
 * and nothing may be concluded from them. Accesses no row. */
static inline bool media_is_local(struct fsm *m, const uint8_t *id)
{
	return fsm_key_readable(m, media_routing_key(id));
}

/* The remaining functions are shared by the files of the state machine. */
static inline struct media_row *media_get_row(struct fsm *m, const uint8_t *id)
{
	return row_get(m->store, T_MEDIA, id, MEDIA_ID, NULL);
}
/* Queues an existing object for upload or deletion, according to its state. */
void origin_fsm_enqueue(struct fsm *m, const uint8_t *id);

/* Removes the object from the queue and from the stuck list, and sets its location. */
void origin_fsm_dequeue(struct fsm *m, const uint8_t *id, enum media_location location);

/* Deletes the queue entry of an existing object, if it has one, without changing its row. */
void origin_fsm_delete_entry(struct fsm *m, const uint8_t *id);

/* Implement table_rule.import_row and table_rule.purge_row for T_ORIGIN_FAILED_UPLOAD. */
void origin_fsm_import_stuck(struct fsm *m, const struct moved_row *row);
void origin_fsm_purge_stuck(struct fsm *m, const struct moved_row *row);

static inline bool media_is_held_copy(const struct media_row *row)
{
	return row->state == MEDIA_HELD_PENDING || row->state == MEDIA_HELD;
}

/* Creates the held copy of a final object that is about to be deleted, if a hold requires one.
 * `nonce` is that of the command. */
void held_fsm_keep(struct fsm *m, const uint8_t *id, const uint8_t nonce[16]);

/* Adds the row of a held copy to its index and totals (sign 1), or removes it (sign -1). */
void held_fsm_index(struct fsm *m, const uint8_t *id, int sign);

/* Returns true, and describes the held copy of an existing object, if that is
 * MEDIA_HELD_PENDING. */
bool held_fsm_find_pending(struct fsm *m, const uint8_t *original, struct media_held_copy *out);

/* Appends to `ids` the IDs of held copies whose owner is no longer held, until it has
 * MEDIA_IDS_MAX. Returns 0 or a store error. */
int held_fsm_list_released(struct fsm *m, struct buf *ids, struct err *e);

struct held_totals {
	uint64_t bytes, objects;
} PACKED;

/* Returns the totals of an account's held copies, or with account 0 those of the shard. */
struct held_totals held_fsm_totals(struct fsm *m, uint64_t account);

/* Returns true if the slot of one of the objects is frozen. A command then fails with ST_MOVED,
 * because each change of a frozen row would prolong the pause of the move. */
bool media_any_frozen(struct fsm *m, struct bytes ids);

#endif
