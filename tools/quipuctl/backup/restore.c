/* quipuctl restore: builds the data directory of one bootstrap node from a backup. It runs
 * offline. See consensus/recovery/restore.h for the design. */
#include "base/alloc.h"
#include "base/codec/hex.h"
#include "base/os/file.h"
#include "base/server/conf.h"
#include "consensus/cluster/feature.h"
#include "consensus/fsm/cmd.h"
#include "consensus/raft/raft_group.h"
#include "consensus/recovery/restore.h"
#include "consensus/transport/peer_disks.h"
#include "log/meta/node_meta.h"
#include "log/meta/replica_meta.h"
#include "tools/backup/store.h"
#include "tools/quipuctl/backup/backup.h"
#include "tools/quipuctl/backup/journal_sync.h"
#include "tools/quipuctl/common/module.h"

#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <uv.h>

static struct options {
	const char *from, *config;
	uint32_t epoch;
} opt;

struct restore_job {
	struct ctl *c;
	struct conf conf;
	struct backup_store *source, *data_dir;
	json_t *backup; /* contents of backup.json */
	uv_loop_t loop;
	struct disk *disk;
	struct journal *journal;
	struct restore_config rc;
	uint64_t bootstrap_nodes[CONF_PEERS_MAX], bootstrap_mask;
	struct nodemeta meta;
	struct peer_disks peer_disks;
	struct snap_manifest *manifests; /* per shard; only shard, index and term are set */
	uint32_t shards;
	struct journal_req *reqs; /* two per shard */
	struct progress progress;
	int failed;	/* code of the journal's fatal error, or 0 */
	struct err err; /* its message */
};

/* ---- Validation -------------------------------------------------------------------------- */

static int load_config(struct restore_job *r, struct err *e)
{
	struct conf *c = &r->conf;
	unsigned i;
	int rv = conf_load(c, opt.config, e);

	if (!rv && (!opt.config || r->c->socket_given)) {
		char *slash;

		snprintf(c->node.data, sizeof c->node.data, "%s", r->c->sockets[0]);
		slash = strrchr(c->node.data, '/');
		if (slash)
			*slash = 0;
	}
	if (!rv)
		rv = conf_check(c, e);
	if (!rv)
		rv = conf_bootstrap_nodes(c, &r->bootstrap_mask, e);
	if (rv)
		return rv;
	r->rc.n_bootstrap_nodes = c->n_peers ? c->n_peers : 1;
	r->bootstrap_nodes[0] = c->node.id;
	for (i = 0; i < c->n_peers; i++)
		r->bootstrap_nodes[i] = c->peer[i].id;
	r->rc.bootstrap_nodes = r->bootstrap_nodes;
	return 0;
}

static int check_compatibility(struct restore_job *r, struct err *e)
{
	const json_t *b = r->backup;
	uint8_t id[16];
	char hex[33];

	conf_cluster_id(&r->conf, id);
	hex_encode(hex, id, 16);
	r->shards = (uint32_t)ctl_uint(b, "shards");
	if (strcmp(hex, ctl_string(b, "cluster_id")))
		return err_set(e, ERR_CONFIG,
			       "cannot restore: the backup belongs to cluster %s, but "
			       "node.cluster is %s",
			       ctl_string(b, "cluster"), r->conf.node.cluster);
	if (ctl_uint(b, "level") > FEATURE_MAX)
		return err_set(e, ERR_VERSION,
			       "cannot restore: the backup needs feature level %" PRIu64
			       ", but this version supports only level %u",
			       ctl_uint(b, "level"), FEATURE_MAX);
	if (r->conf.shards.count && r->conf.shards.count != backup_initial_shards(b))
		return err_set(e, ERR_CONFIG,
			       "cannot restore: the cluster was created with %u shards, but "
			       "shards.count is %" PRIu64,
			       backup_initial_shards(b), r->conf.shards.count);
	return 0;
}

/* The nodes are restored separately and at different times, but need the same epoch. */
static int choose_epoch(struct restore_job *r, struct err *e)
{
	uint32_t old = (uint32_t)ctl_uint(r->backup, "epoch");

	r->rc.epoch = opt.epoch ? opt.epoch : restore_epoch(old, clock_wall_ms(&clock_real));
	if (!opt.epoch && r->rc.n_bootstrap_nodes > 1)
		return err_set(e, ERR_INVALID,
			       "all nodes of a cluster need the same --epoch; if this is the first "
			       "node that you restore, use --epoch %u",
			       r->rc.epoch);
	if (r->rc.epoch <= old)
		return err_set(e, ERR_INVALID,
			       "--epoch must be greater than the backup's epoch, %u", old);
	return 0;
}

/* A restore never overwrites existing data. */
static int check_directory_empty(const char *path, struct err *e)
{
	DIR *d = opendir(path);
	struct dirent *de;
	int rv = 0;

	if (!d)
		return errno == ENOENT ? 0 : err_errno(e, errno, "cannot read directory %s", path);
	while (!rv && (de = readdir(d)))
		if (!file_is_volume_metadata(de->d_name))
			rv = err_set(e, ERR_EXISTS,
				     "cannot restore into %s: the directory is not empty (it "
				     "contains %s)",
				     path, de->d_name);
	closedir(d);
	return rv;
}

/* ---- Shard files ------------------------------------------------------------------------- */

static int copy_file(struct restore_job *r, const json_t *shard, const struct snap_manifest *m,
		     uint32_t file, struct err *e)
{
	char path[BACKUP_PATH_MAX];

	if (!snap_file_bytes(m, file))
		return 0;
	snap_file_path(m, file, RESTORE_GENERATION, path, sizeof path);
	if (!file) /* file 0 of a snapshot holds the rows */
		snprintf(strrchr(path, '/'), 32, "/" RESTORE_ROWS);
	return backup_copy(r->source, backup_file(shard, file), r->data_dir, path, NULL, e);
}

static int install_shard(struct restore_job *r, const json_t *shard, struct err *e)
{
	struct snap_manifest m;
	uint32_t i, id;
	int rv = backup_manifest(r->source, shard, &m, e);

	if (rv)
		return rv;
	id = m.shard;
	if (id != ctl_uint(shard, "shard") || id >= r->shards || r->manifests[id].index ||
	    memcmp(m.cluster_id, r->meta.cluster_id, 16))
		rv = err_set(e, ERR_CORRUPT,
			     "the manifest of shard %" PRIu64
			     " is a duplicate, or belongs to another shard or cluster",
			     ctl_uint(shard, "shard"));
	if (!rv)
		rv = r->disk->ops->mkdir(r->disk, "shards", e);
	if (!rv)
		rv = snap_dir_create(r->disk, id, RESTORE_GENERATION, e);
	for (i = 0; !rv && i < snap_files(&m); i++)
		rv = copy_file(r, shard, &m, i, e);
	if (!rv)
		rv = restore_shard(r->disk, &kv_lmdb, NULL, &r->rc, &m, e);
	if (!rv) {
		r->manifests[id].shard = id;
		r->manifests[id].index = m.index;
		r->manifests[id].term = m.term;
	}
	snap_release(&m);
	return rv ? err_wrap(e, "shard %u", id) : 0;
}

/* ---- Journal ----------------------------------------------------------------------------- */

static void on_fatal(void *arg, const struct err *e)
{
	struct restore_job *r = arg;

	if (!r->failed)
		r->err = *e;
	r->failed = e->code;
}

static int create_journal(struct restore_job *r, struct err *e)
{
	struct journal_config jc = { .node_id = r->conf.node.id,
				     .file_size = r->conf.journal.file_size,
				     .max_bytes = r->conf.journal.max,
				     .queue_bytes = r->conf.journal.queue };
	struct journal_sync writer = { .loop = &r->loop, .failed = &r->failed };
	uint32_t i;
	int rv;

	memcpy(jc.cluster_id, r->meta.cluster_id, 16);
	rv = journal_open(&r->journal, r->disk, &clock_real, &jc, on_fatal, r, e);
	if (rv)
		return rv;
	writer.journal = r->journal;
	r->reqs = xcalloc(2 * r->shards, sizeof *r->reqs);
	for (i = 0; i < r->shards && !rv; i++) {
		struct journal_req *q = &r->reqs[2 * i];

		restore_requests(&r->manifests[i], q, q + 1);
		rv = journal_sync_submit(&writer, q);
		if (!rv)
			rv = journal_sync_submit(&writer, q + 1);
	}
	if (rv)
		return err_set(e, rv, "cannot restore: the journal is too small for %u shards",
			       r->shards);
	journal_sync_wait(&writer);
	*e = r->err;
	return r->failed;
}

/* ---- Data directory ---------------------------------------------------------------------- */

/* A node opens an added shard only if replicas.meta lists the node as an initial voter. */
static int record_added_shards(struct restore_job *r, struct err *e)
{
	struct replicameta *m = xcalloc(1, sizeof *m);
	int rv;

	m->seq = 1;
	m->node_id = r->meta.node_id;
	memcpy(m->cluster_id, r->meta.cluster_id, 16);
	for (uint32_t shard = r->meta.shards; shard < r->shards; shard++)
		for (unsigned i = 0; i < r->rc.n_bootstrap_nodes && i < SHARD_VOTERS_MAX; i++)
			m->shard[shard].voters[i] = (uint16_t)r->bootstrap_nodes[i];
	rv = replicameta_save(r->disk, m, e);
	free(m);
	return rv;
}

static int populate_directory(struct restore_job *r, struct err *e)
{
	const json_t *s;
	size_t k;
	int rv = 0;

	r->manifests = xcalloc(r->shards, sizeof *r->manifests);
	conf_cluster_id(&r->conf, r->meta.cluster_id);
	r->meta.node_id = r->conf.node.id;
	rand_fill(&rand_real, r->meta.disk_id, 16);
	r->meta.feature_level = (uint32_t)ctl_uint(r->backup, "level");
	r->meta.cluster_epoch = r->rc.epoch;
	r->meta.shards = backup_initial_shards(r->backup);
	r->meta.added_shards = r->shards - r->meta.shards;
	r->meta.bootstrap_nodes = r->bootstrap_mask;
	/* The peer disk file must exist before any data does. The peers' disk IDs are recorded
	 * when they first connect. */
	rv = peer_disks_open(&r->peer_disks, r->disk, &r->meta, e);
	progress_begin(&r->progress, "restore", ctl_uint(r->backup, "bytes"), r->c->json);
	json_array_foreach(json_object_get(r->backup, "shard"), k, s)
		if (!rv)
			rv = install_shard(r, s, e);
	progress_end(&r->progress);
	if (!rv)
		rv = r->disk->ops->fsync_dir(r->disk, "shards", e);
	if (!rv)
		rv = create_journal(r, e);
	if (!rv && r->meta.added_shards)
		rv = record_added_shards(r, e);
	/* Write node.meta last: it marks the directory as complete. */
	if (!rv)
		rv = nodemeta_save(r->disk, &r->meta, e);
	return rv;
}

static int open_stores(struct restore_job *r, struct err *e)
{
	struct backup_options source = { .location = opt.from,
					 .key_file = backup_flags.encryption_key };
	struct backup_options data_dir = { .location = r->conf.node.data,
					   .progress = &r->progress };
	int rv = backup_store_open(&r->source, &source, e);

	return rv ? rv : backup_store_open(&r->data_dir, &data_dir, e);
}

static int run_restore(struct restore_job *r, struct err *e)
{
	int rv = load_config(r, e);

	if (!rv)
		rv = ctl_check_data_owner(r->conf.node.data, e);
	if (!rv)
		rv = open_stores(r, e);
	if (!rv)
		rv = backup_load(r->source, &r->backup, e);
	if (!rv)
		rv = check_compatibility(r, e);
	if (!rv)
		rv = choose_epoch(r, e);
	if (!rv)
		rv = check_directory_empty(r->conf.node.data, e);
	if (rv)
		return rv;
	uv_loop_init(&r->loop);
	rv = disk_uv_open(&r->disk, &r->loop, r->conf.node.data, e);
	if (!rv)
		rv = r->disk->ops->lock(r->disk, "lock", e);
	if (!rv)
		rv = populate_directory(r, e);
	if (r->journal)
		journal_close(r->journal);
	if (r->disk)
		disk_uv_close(r->disk);
	uv_run(&r->loop, UV_RUN_DEFAULT);
	uv_loop_close(&r->loop);
	return rv;
}

static int ctl_restore(struct ctl *c)
{
	struct restore_job r = { .c = c, .progress = { .rate = backup_flags.rate_mib << 20 } };
	struct err e;
	int rv;

	if (!opt.from)
		return cli_usage_error("option --from is required");
	rv = run_restore(&r, &e);
	if (rv) {
		rv = ctl_fail(c, ERR_INVALID, "", &e);
	} else if (c->json) {
		rv = ctl_print_json(json_pack("{s:b,s:I,s:s,s:I,s:I,s:I}", "ok", 1, "node",
					      (json_int_t)r.conf.node.id, "data", r.conf.node.data,
					      "shards", (json_int_t)r.shards, "epoch",
					      (json_int_t)r.rc.epoch, "started_ms",
					      (json_int_t)ctl_uint(r.backup, "started_ms")));
	} else {
		printf("restored %s for node %" PRIu64
		       " (cluster size %u): %u shards, cluster epoch %u\n",
		       r.conf.node.data, r.conf.node.id, r.rc.n_bootstrap_nodes, r.shards,
		       r.rc.epoch);
		if (r.rc.n_bootstrap_nodes > 1)
			puts("Restore the other nodes with the same backup and --epoch before you "
			     "start any node.");
	}
	free(r.manifests);
	free(r.reqs);
	json_decref(r.backup);
	backup_store_close(r.source);
	backup_store_close(r.data_dir);
	return rv;
}

/* ---- Command line --------------------------------------------------------------------------- */

static const struct cli_option option_table[] = {
	{ "from", 0, "LOCATION", "Directory or S3 URL that contains the backup (required).",
	  CLI_STRING(struct options, from) },
	{ "config", 0, "FILE",
	  "Configuration of the node to restore (default: a single node in the --data "
	  "directory). --data overrides its node.data.",
	  CLI_STRING(struct options, config), .id = "restore-config" },
	{ "epoch", 0, "N",
	  "Cluster epoch, a number by which clients and nodes detect the restore. Use the current "
	  "Unix time, which is the default for a single node. The nodes of a cluster require this "
	  "option, and all need the same value.",
	  CLI_NUMBER(struct options, epoch, 2, UINT32_MAX) },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "restore", "", "Create a node's data directory from a backup",
	  RUN_ON(CTL_LOCAL_DISK, ctl_restore),
	  .options = "from encryption-key restore-config epoch rate",
	  .description = "Run this while the node is stopped. Its data directory must be "
			 "empty. Restore all nodes from the same backup before you start any "
			 "of them.",
	  .example = "quipuctl restore --from /backup/quipu --config node1.conf "
		     "--epoch 1798761600" },
	{ 0 },
};

const struct ctl_module ctl_restore_module = { command_table, option_table, &opt };
