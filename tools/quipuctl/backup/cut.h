/* Chooses a restore point of a running cluster: one Raft index per shard, at which the shards fit
 * together. */
#ifndef QUIPU_TOOLS_QUIPUCTL_BACKUP_CUT_H
#define QUIPU_TOOLS_QUIPUCTL_BACKUP_CUT_H

#include "tools/backup/log.h"
#include "tools/quipuctl/backup/source.h"

/* Start with zeros. */
struct backup_cut {
	struct backup_point point; /* points into the buffers */
	uint64_t started_us;	   /* point.time_ms on the monotonic clock */
	struct buf positions, nodes;
};

/* Replaces `cut` with a point that includes all acknowledged writes. If that is impossible for some
 * seconds, and with `allow_partial`, it instead advances the point in `cut` as far as the shards
 * still fit together. Returns 0, or an error code that `f` describes; ERR_AGAIN means that the
 * point could only be partial. */
int cut_take(struct backup_cut *cut, struct backup_source *source, bool allow_partial,
	     struct failure *f);

/* Replaces `cut` with a copy of a stored point. */
void cut_assign(struct backup_cut *cut, const struct backup_point *point);

void cut_release(struct backup_cut *cut);

#endif
