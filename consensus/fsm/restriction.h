/* The list of a shard's restrictions: commands that a restore must not undo, because they withdraw
 * access or protect records. A command that lifts a restriction is listed too. Backups copy the
 * list, and the restore of an older backup repeats the latest command for each subject
 * (docs/decisions/0088).
 *
 * Call these functions from the event loop that owns the shard. They invalidate row pointers. */
#ifndef QUIPU_CONSENSUS_FSM_RESTRICTION_H
#define QUIPU_CONSENSUS_FSM_RESTRICTION_H

#include "consensus/fsm/fsm.h"

/* Lists the effect of the current command. Sets r.time_ms, so that it exceeds that of every earlier
 * item. r.command must have that effect in any earlier state of the cluster, or fail with
 * FSM_EXISTS or FSM_NOT_FOUND if there is nothing to do. A restore repeats only the commands that
 * tools/quipuctl/backup/replay.c can describe. */
void restriction_record(struct fsm *m, struct restriction r);

/* Likewise for a system command, which takes the place of r.command. */
void restriction_record_system(struct fsm *m, struct restriction r, const struct system_cmd *c);

/* Appends an item of another list unchanged. */
void restriction_append(struct fsm *m, const struct restriction *r);

/* Returns the length of the list. */
uint64_t restriction_count(struct fsm *m);

/* Appends the items from `first` up to, but excluding, `end` to `out`, as a LIST. They are numbered
 * from 0. Returns 0 or a store error. */
int restriction_read(struct fsm *m, uint64_t first, uint64_t end, struct buf *out, struct err *e);

#endif
