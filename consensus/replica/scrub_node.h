/* Scrubs the files that belong to no shard: the journal and the mirrored metadata files. */
#ifndef QUIPU_CONSENSUS_REPLICA_SCRUB_NODE_H
#define QUIPU_CONSENSUS_REPLICA_SCRUB_NODE_H

#include "consensus/replica/scrub.h"

#include <stdint.h>

struct node;

/* Continues the current pass for about `slice` bytes, or starts one if it is due and `may_start` is
 * true. Returns true if a pass is running, in which case no shard should be scrubbed. */
bool file_scrubber_tick(struct node *n, uint64_t now_ms, uint64_t slice, bool may_start);

/* Schedules a scrub of the journal and the node's metadata files. */
void node_scrub_files(struct node *n);

/* Returns the status of that scrub. *reason describes the latest corruption found and belongs
 * to the node. *repairing is true while a corrupt journal file is still in use. */
void node_scrub_files_info(struct node *n, struct node_scrub_info *out, const char **reason,
			   bool *repairing);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct file_scrubber *file_scrubber_create(struct node *n);

#endif
