/* Turns the snapshot files of a backup into a replica of a new cluster. */
#include "base/bytes.h"
#include "base/minmax.h"
#include "consensus/fsm/fsm.h"
#include "consensus/raft/raft_group.h"
#include "consensus/recovery/restore.h"

#include <string.h>

/* Devices keep the Lamport timestamps of the lost records, so new ones must be higher. The epoch is
 * a Unix time in seconds. No shard sustains this rate, and the highest epoch stays below the
 * ceiling (decision 30). */
#define LAMPORT_PER_EPOCH (1u << 19)

uint32_t restore_epoch(uint32_t old, uint64_t wall_ms)
{
	return (uint32_t)min_u64(max_u64(old + 1ull, wall_ms / 1000), UINT32_MAX);
}

/* Drops the node table, which describes the nodes and disks of the old cluster. */
static bool should_drop_row(unsigned table, const void *key, unsigned klen)
{
	(void)key;
	(void)klen;
	return table == SYSTEM_TABLE_NODE;
}

int restore_shard(struct disk *disk, const struct kv_ops *kv, void *kv_arg,
		  const struct restore_config *config, struct snap_manifest *m, struct err *e)
{
	uint8_t epoch_row[8] = { 0 };
	const struct restore_row row = { config->epoch, config->backup_epoch, config->backup_ms };
	const struct snap_put puts[] = { { SYSTEM_TABLE_META, 7, sizeof row, "restore", &row },
					 { SYSTEM_TABLE_META, 5, 8, "epoch", epoch_row } };
	struct buf conf = BUF_INIT;
	struct snap_edit edit = { .drop = config->has_node_table ? NULL : should_drop_row,
				  .puts = puts,
				  .n_puts = m->shard ? 1 : 2,
				  .min_clock = (uint64_t)config->epoch * LAMPORT_PER_EPOCH };
	struct snap_check *check;
	bool done = false;
	int rv;

	put_u32(epoch_row, config->epoch);
	raft_group_conf_initial(config->bootstrap_nodes, config->n_bootstrap_nodes, &conf);
	edit.conf = conf.data;
	edit.conf_len = (uint32_t)conf.len;
	rv = snap_edit_rows(disk, m, RESTORE_GENERATION, RESTORE_ROWS, &edit, e);
	buf_release(&conf);
	if (rv)
		return rv;
	check = snap_check_new(disk, kv, kv_arg, m, RESTORE_GENERATION);
	while (!rv && !done)
		rv = snap_check_step(check, &done, e);
	snap_check_free(check);
	return rv;
}

void restore_requests(const struct snap_manifest *m, struct journal_req *vote,
		      struct journal_req *install)
{
	memset(vote, 0, sizeof *vote);
	memset(install, 0, sizeof *install);
	vote->shard = install->shard = m->shard;
	/* Record the term without a vote. The next leader is elected in a later term. */
	vote->has_vote = true;
	vote->term = m->term;
	install->install_generation = RESTORE_GENERATION;
	install->install_index = m->index;
	install->install_term = m->term;
}
