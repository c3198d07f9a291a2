/* Applies the log of a backup (tools/backup/log.h) to its imported snapshots, with the state
 * machine that the nodes run. The result depends only on the input, so all restored nodes are
 * equal.
 *
 * Call the functions in the order below. They block, and return 0 or an error code. */
#ifndef QUIPU_TOOLS_QUIPUCTL_BACKUP_REPLAY_H
#define QUIPU_TOOLS_QUIPUCTL_BACKUP_REPLAY_H

#include "consensus/cluster/node_table.h"
#include "tools/backup/log.h"

#include <uv.h>

struct replay;

struct replay_config {
	uv_loop_t *loop; /* of `disk` */
	struct disk *disk;
	struct store_config store; /* `shard` and `shared` need not be set */
	uint32_t initial_shards;
	const struct backup_point *point; /* where the replay ends; borrowed */
};

/* Opens all shards of the restore point. One that was added after the snapshots starts empty. Sets
 * *out even if it fails. */
int replay_open(struct replay **out, const struct replay_config *config, struct err *e);

/* A backup_log_cb, whose `arg` is the replay. Skips the entries that a snapshot includes. */
int replay_file(void *arg, const struct backup_log_item *item, struct err *e);

/* Checks that every shard has reached the restore point with the Merkle root that the cluster
 * reported, and rewinds fan-out as the point demands. Returns ERR_CORRUPT if not. */
int replay_finish(struct replay *r, struct err *e);

/* Repeats those restrictions of the log and of `list` that the shards lack and that no later one
 * supersedes. Appends those that have changed the state to `repeated`, as a LIST whose subjects
 * describe their commands. Returns ERR_CORRUPT if the log's restrictions are not those that the
 * shards have listed, or if a command is not a restriction. */
int replay_restrictions(struct replay *r, struct bytes list, struct buf *repeated, struct err *e);

/* Returns the number of different items in a LIST of restrictions. */
uint64_t replay_count_distinct(struct bytes restrictions);

/* Returns a hash of the commands that all shards have applied, including repeated ones. */
uint64_t replay_history(struct replay *r);

/* Gives the metadata shard the node table of a new cluster, and returns it in the zeroed `out`. */
int replay_reset_nodes(struct replay *r, uint64_t bootstrap_nodes, struct node_table *out,
		       struct err *e);

/* Returns the store of a shard that has not been exported. */
struct store *replay_store(struct replay *r, uint32_t shard);

/* Closes a shard, and leaves its directory as restore_shard() expects it. The caller releases
 * `manifest`. */
int replay_export(struct replay *r, uint32_t shard, struct snap_manifest *manifest, struct err *e);

void replay_close(struct replay *r);

#endif
