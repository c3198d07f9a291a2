/* quipuctl restore builds the data directory of one bootstrap node from a backup, and quipuctl
 * backup verify does the same in a scratch directory. Both run offline.
 *
 * The snapshots are imported and brought up to the backup's latest restore point (replay.h). The
 * results are exported again, and become the replicas of a new cluster as
 * consensus/recovery/restore.h describes. */
#include "base/alloc.h"
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "base/os/file.h"
#include "base/server/conf.h"
#include "base/timestamp.h"
#include "consensus/cluster/feature.h"
#include "consensus/fsm/cmd.h"
#include "consensus/raft/raft_group.h"
#include "consensus/recovery/restore.h"
#include "consensus/transport/peer_disks.h"
#include "log/meta/node_meta.h"
#include "log/meta/replica_meta.h"
#include "media/bucket.h"
#include "tools/quipuctl/backup/backup.h"
#include "tools/quipuctl/backup/journal_sync.h"
#include "tools/quipuctl/backup/replay.h"
#include "tools/quipuctl/backup/restore_objects.h"
#include "tools/quipuctl/common/module.h"

#include <ctype.h>
#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <uv.h>

#define SCRATCH_JOURNAL_FILE (4u << 20) /* bytes */

static struct options {
	const char *from, *config, *nodes, *restrictions, *restrictions_key, *scratch;
	uint32_t epoch;
} opt;

struct restore_job {
	struct ctl *c;
	struct conf conf;
	struct backup_store *source, *data_dir;
	json_t *backup;		       /* contents of backup.json */
	struct backup_log_item latest; /* holds the restore point */
	struct buf restrictions;       /* a list of struct restriction, from a later backup */
	uint64_t restrictions_ms;      /* Unix time up to which restrictions are known */
	struct buf repeated;	       /* those that the restored state lacked */
	bool has_plain_restrictions;   /* `restrictions` are not authenticated */
	bool names_bad_files;	       /* check each file by itself, to name one that is corrupt */
	uv_loop_t loop;
	struct disk *disk;
	struct journal *journal;
	struct restore_config rc;
	uint64_t bootstrap_nodes[CONF_PEERS_MAX], bootstrap_mask;
	/* By index in bootstrap_nodes; empty if [peers] has the address. */
	char addresses[CONF_PEERS_MAX][NODE_ADDRESS_MAX + 1];
	struct nodemeta meta;
	struct peer_disks peer_disks;
	struct snap_manifest *manifests; /* per shard */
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
	int rv = conf_load(c, opt.config, e);

	if (!rv && (!opt.config || r->c->socket_given)) {
		char *slash;

		snprintf(c->node.data, sizeof c->node.data, "%s", r->c->sockets[0]);
		slash = strrchr(c->node.data, '/');
		if (slash)
			*slash = 0;
	}
	return rv ? rv : conf_check(c, e);
}

static struct node_set former_nodes(const struct restore_job *r)
{
	struct node_set set = { 0 };
	struct backup_node node;

	for (struct bytes list = r->latest.file.point.nodes; backup_node_next(&list, &node);)
		node_set_add(&set, node.id);
	return set;
}

/* The nodes are restored separately, and must agree on the members. [peers] cannot name them,
 * because it differs between the nodes once some were added or replaced. */
static int choose_nodes(struct restore_job *r, struct node_set nodes, struct err *e)
{
	const char *source = opt.nodes ? "--nodes" : "the backup";
	char list[64];

	if (!r->conf.n_peers && !opt.nodes) {
		nodes = (struct node_set){ 0 };
		node_set_add(&nodes, r->conf.node.id);
	}
	node_set_format(nodes, list, sizeof list);
	if (!node_set_has(&nodes, r->conf.node.id))
		return err_set(e, ERR_CONFIG,
			       "cannot restore node %" PRIu64 ": %s lists the nodes %s; name all "
			       "nodes that you restore with --nodes",
			       r->conf.node.id, source, list);
	r->bootstrap_mask = node_set_mask(nodes);
	if (node_set_count(nodes) > CONF_PEERS_MAX ||
	    !node_set_equal(nodes, node_set_from_mask(r->bootstrap_mask)))
		return err_set(e, ERR_CONFIG,
			       "cannot restore the nodes %s: choose at most %d with IDs up to %d "
			       "with --nodes, and add the others afterwards",
			       list, CONF_PEERS_MAX, BOOTSTRAP_ID_MAX);
	FOREACH_NODE(id, &nodes)
		r->bootstrap_nodes[r->rc.n_bootstrap_nodes++] = id;
	r->rc.bootstrap_nodes = r->bootstrap_nodes;
	return 0;
}

/* Takes the addresses that [peers] lacks from the backup. It takes no others, so that a trial
 * restore on other machines does not contact the running cluster. */
static int find_addresses(struct restore_job *r, struct err *e)
{
	for (unsigned i = 0; i < r->rc.n_bootstrap_nodes; i++) {
		uint64_t id = r->bootstrap_nodes[i];
		struct bytes list = r->latest.file.point.nodes;
		struct backup_node node;

		if (id == r->conf.node.id || conf_peer_addr(&r->conf, id))
			continue;
		while (r->conf.n_peers && backup_node_next(&list, &node))
			if (node.id == id)
				memcpy(r->addresses[i], node.address, sizeof node.address);
		if (!*r->addresses[i])
			return err_set(e, ERR_CONFIG,
				       "cannot restore: the address of node %" PRIu64
				       " is unknown; add it to [peers]",
				       id);
	}
	return 0;
}

static int check_compatibility(struct restore_job *r, struct err *e)
{
	const json_t *b = r->backup;
	uint8_t id[16];
	char hex[33];

	conf_cluster_id(&r->conf, id);
	hex_encode(hex, id, 16);
	if (strcmp(hex, ctl_string(b, "cluster_id")))
		return err_set(e, ERR_CONFIG,
			       "cannot restore: the backup belongs to cluster %s, but "
			       "node.cluster is %s",
			       ctl_string(b, "cluster"), r->conf.node.cluster);
	if (r->latest.file.point.level > FEATURE_MAX)
		return err_set(e, ERR_VERSION,
			       "cannot restore: the backup needs feature level %u, "
			       "but this version supports only level %u",
			       r->latest.file.point.level, FEATURE_MAX);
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

	r->rc.backup_epoch = old;
	r->rc.backup_ms = r->latest.file.point.time_ms;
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

/* ---- Restrictions of a later backup ------------------------------------------------------ */

static int collect_restrictions(void *arg, const struct backup_log_item *item, struct err *e)
{
	(void)e;
	buf_put(arg, item->file.restrictions.data, item->file.restrictions.len);
	return 0;
}

static uint64_t count_restrictions(struct bytes list)
{
	struct restriction item;
	uint64_t count = 0;

	while (restriction_next(&list, &item))
		count++;
	return count;
}

/* Without the shards, a log's list can only be compared with the lengths in its restore point. The
 * log repeats the list whenever new snapshots begin. */
static int check_restriction_count(struct bytes logged, const struct backup_point *point,
				   struct err *e)
{
	struct backup_position position;
	uint64_t expected = 0;

	for (struct bytes list = point->positions; backup_position_next(&list, &position);)
		expected += position.restrictions;
	if (count_restrictions(logged) < expected)
		return err_set(e, ERR_CORRUPT, "its log omits some of them");
	if (replay_count_distinct(logged) > expected)
		return err_set(e, ERR_CORRUPT, "its log lists more than the shards have applied");
	return 0;
}

static int read_restrictions(struct restore_job *r, struct backup_store *store, struct err *e)
{
	struct backup_log_item latest = { 0 };
	json_t *catalog;
	int rv = backup_load(store, &catalog, e);

	if (!rv && strcmp(ctl_string(catalog, "cluster_id"), ctl_string(r->backup, "cluster_id")))
		rv = err_set(e, ERR_CONFIG, "%s belongs to cluster %s", backup_store_name(store),
			     ctl_string(catalog, "cluster"));
	if (!rv)
		rv = backup_log_latest(store, catalog, &latest, e);
	if (!rv)
		rv = backup_log_walk(store, catalog, latest.number, collect_restrictions,
				     &r->restrictions, e);
	if (!rv)
		rv = check_restriction_count(buf_bytes(&r->restrictions), &latest.file.point, e);
	r->restrictions_ms = max_u64(r->restrictions_ms, latest.file.point.time_ms);
	buf_release(&latest.stored);
	json_decref(catalog);
	return rv;
}

/* A restore fails if they cannot be read, because it would silently let stolen devices back in. */
static int load_restrictions(struct restore_job *r, struct err *e)
{
	struct backup_options options = {
		.location = opt.restrictions ? opt.restrictions : r->conf.backup.location,
		.key_file = opt.restrictions_key ? opt.restrictions_key :
						   backup_flags.encryption_key,
	};
	struct backup_store *store = NULL;
	int rv;

	r->restrictions_ms = r->latest.file.point.time_ms;
	if (!*options.location || !strcmp(options.location, "none") ||
	    !strcmp(options.location, opt.from))
		return 0;
	rv = backup_store_open(&store, &options, e);
	if (!rv)
		rv = read_restrictions(r, store, e);
	backup_store_close(store);
	r->has_plain_restrictions = !options.key_file;
	if (rv && !opt.restrictions)
		return err_wrap(
			e, "cannot read the latest removals and holds from backup.location; pass "
			   "--restrictions with a copy of the newest backup, which may be that of "
			   "--from");
	return rv ? err_wrap(e, "cannot read the latest removals and holds from --restrictions") :
		    0;
}

/* ---- Shard files ------------------------------------------------------------------------- */

static int copy_files(struct restore_job *r, const json_t *shard, const struct snap_manifest *m,
		      struct err *e)
{
	struct backup_check check = { .manifest = m };
	char path[BACKUP_PATH_MAX];
	int rv = 0;

	for (uint32_t file = 0; !rv && file < snap_files(m); file++) {
		snap_file_path(m, file, RESTORE_GENERATION, path, sizeof path);
		check.file = file;
		if (snap_file_bytes(m, file))
			rv = backup_copy(r->source, backup_file(shard, file), r->data_dir, path,
					 r->names_bad_files ? &check : NULL, e);
	}
	return rv;
}

static int import_snapshot(struct restore_job *r, const json_t *shard, struct err *e)
{
	struct snap_check *check;
	struct snap_manifest m;
	bool done = false;
	int rv = backup_manifest(r->source, shard, &m, e);

	if (rv)
		return rv;
	if (m.shard >= r->shards || memcmp(m.cluster_id, r->meta.cluster_id, 16))
		rv = err_set(e, ERR_CORRUPT, "the manifest belongs to another cluster");
	if (!rv)
		rv = snap_dir_create(r->disk, m.shard, RESTORE_GENERATION, e);
	if (!rv)
		rv = copy_files(r, shard, &m, e);
	check = snap_check_new(r->disk, &kv_lmdb, NULL, &m, RESTORE_GENERATION);
	while (!rv && !done)
		rv = snap_check_step(check, &done, e);
	snap_check_free(check);
	snap_release(&m);
	return rv ? err_wrap(e, "shard %u", m.shard) : 0;
}

static struct store_config store_config_of(const struct restore_job *r)
{
	const struct conf *c = &r->conf;
	struct store_config config = {
		.generation = RESTORE_GENERATION,
		.segment_bytes = c->store.segment_size,
		.dirty_max_bytes = c->store.dirty_max,
		.cache = { c->cache.rows, c->cache.log, c->cache.index },
	};

	memcpy(config.cluster_id, r->meta.cluster_id, 16);
	return config;
}

/* The node's own copy of the table lets it find its peers, and reject revoked certificates, before
 * the cluster has a quorum. */
static int create_node_table(struct restore_job *r, struct replay *replay, struct err *e)
{
	struct node_table *table = xcalloc(1, sizeof *table);
	struct buf file = BUF_INIT;
	int rv = replay_reset_nodes(replay, r->bootstrap_mask, table, e);

	r->rc.has_node_table = true;
	for (unsigned i = 0; i < r->rc.n_bootstrap_nodes; i++)
		memcpy(table->rows[r->bootstrap_nodes[i]].address, r->addresses[i],
		       sizeof r->addresses[i]);
	node_table_encode(&file, table, r->meta.cluster_id);
	if (!rv)
		rv = disk_replace_file(r->disk, "members", "members.new", file.data, file.len, e);
	buf_release(&file);
	free(table);
	return rv;
}

/* Nodes with different IDs refuse each other, because they do not start from the same state. */
static uint64_t restore_id(const struct restore_job *r, struct replay *replay)
{
	const uint64_t parts[] = { replay_history(replay), r->rc.backup_ms, r->rc.epoch,
				   r->bootstrap_mask };

	return xxh3(parts, sizeof parts) | 1;
}

static int copy_objects(struct restore_job *r, struct replay *replay, struct err *e)
{
	struct restore_objects objects = { r->source, r->names_bad_files, NULL,
					   r->meta.restore_id };
	int rv = objects.verify_only || !*r->conf.tier.location ?
			 0 :
			 bucket_open(&objects.bucket, r->conf.tier.location, &r->loop, e);

	for (uint32_t shard = 0; !rv && shard < r->shards; shard++)
		rv = restore_objects(&objects, replay_store(replay, shard), shard, e);
	bucket_close(objects.bucket);
	return rv;
}

static int replay_log(struct restore_job *r, struct err *e)
{
	struct replay_config config = { .loop = &r->loop,
					.disk = r->disk,
					.store = store_config_of(r),
					.initial_shards = backup_initial_shards(r->backup),
					.point = &r->latest.file.point };
	struct replay *replay;
	int rv = replay_open(&replay, &config, e);

	if (!rv)
		rv = backup_log_walk(r->source, r->backup, r->latest.number, replay_file, replay,
				     e);
	if (!rv)
		rv = replay_finish(replay, e);
	if (!rv)
		rv = replay_restrictions(replay, buf_bytes(&r->restrictions), &r->repeated, e);
	if (!rv) {
		r->meta.restore_id = restore_id(r, replay);
		rv = create_node_table(r, replay, e);
	}
	if (!rv)
		rv = copy_objects(r, replay, e);
	for (uint32_t shard = 0; !rv && shard < r->shards; shard++)
		rv = replay_export(replay, shard, &r->manifests[shard], e);
	replay_close(replay);
	return rv;
}

static int install_shards(struct restore_job *r, struct err *e)
{
	const json_t *shard;
	size_t i;
	int rv = r->disk->ops->mkdir(r->disk, "shards", e);

	progress_begin(&r->progress, "restore", ctl_uint(r->backup, "bytes"), r->c->json);
	json_array_foreach(json_object_get(r->backup, "shard"), i, shard)
		if (!rv)
			rv = import_snapshot(r, shard, e);
	progress_end(&r->progress);
	if (!rv)
		rv = replay_log(r, e);
	for (uint32_t id = 0; !rv && id < r->shards; id++)
		if (restore_shard(r->disk, &kv_lmdb, NULL, &r->rc, &r->manifests[id], e))
			rv = err_wrap(e, "shard %u", id);
	return rv ? rv : r->disk->ops->fsync_dir(r->disk, "shards", e);
}

/* Opens each replica as a node does at its start. */
static int check_replicas(struct restore_job *r, struct err *e)
{
	struct store_config config = store_config_of(r);

	for (config.shard = 0; config.shard < r->shards; config.shard++) {
		struct store *store;

		if (store_open(&store, r->disk, &kv_lmdb, NULL, &config, e))
			return err_wrap(e, "cannot open the restored shard %u", config.shard);
		store_close(store);
	}
	return 0;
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
	int rv;

	r->manifests = xcalloc(r->shards, sizeof *r->manifests);
	conf_cluster_id(&r->conf, r->meta.cluster_id);
	r->meta.node_id = r->conf.node.id;
	rand_fill(&rand_real, r->meta.disk_id, 16);
	r->meta.feature_level = r->latest.file.point.level;
	r->meta.cluster_epoch = r->rc.epoch;
	r->meta.shards = backup_initial_shards(r->backup);
	r->meta.added_shards = r->shards - r->meta.shards;
	r->meta.bootstrap_nodes = r->bootstrap_mask;
	/* The peer disk file must exist before any data does. The peers' disk IDs are recorded
	 * when they first connect. */
	rv = peer_disks_open(&r->peer_disks, r->disk, &r->meta, e);
	if (!rv)
		rv = install_shards(r, e);
	if (!rv)
		rv = check_replicas(r, e);
	if (!rv)
		rv = create_journal(r, e);
	if (!rv && r->meta.added_shards)
		rv = record_added_shards(r, e);
	/* Write node.meta last: it marks the directory as complete. */
	if (!rv)
		rv = nodemeta_save(r->disk, &r->meta, e);
	return rv;
}

static int open_backup(struct restore_job *r, const char *location, struct err *e)
{
	struct backup_options options = { .location = location,
					  .key_file = backup_flags.encryption_key };
	int rv = backup_store_open(&r->source, &options, e);

	if (!rv)
		rv = backup_load(r->source, &r->backup, e);
	if (!rv)
		rv = backup_log_latest(r->source, r->backup, &r->latest, e);
	if (rv)
		return rv;
	r->shards = backup_point_shards(&r->latest.file.point);
	if (r->shards < ctl_uint(r->backup, "shards"))
		return err_set(e, ERR_CORRUPT, "the restore point of %s lacks some shards",
			       backup_store_name(r->source));
	return 0;
}

static int create_directory(struct restore_job *r, struct err *e)
{
	struct backup_options options = { .location = r->conf.node.data, .progress = &r->progress };
	int rv = backup_store_open(&r->data_dir, &options, e);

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

static void release_job(struct restore_job *r)
{
	for (uint32_t shard = 0; r->manifests && shard < r->shards; shard++)
		snap_release(&r->manifests[shard]);
	free(r->manifests);
	free(r->reqs);
	json_decref(r->backup);
	buf_release(&r->latest.stored);
	buf_release(&r->restrictions);
	buf_release(&r->repeated);
	backup_store_close(r->source);
	backup_store_close(r->data_dir);
}

/* ---- quipuctl restore -------------------------------------------------------------------- */

static int run_restore(struct restore_job *r, struct node_set nodes, struct err *e)
{
	int rv = load_config(r, e);

	if (!rv)
		rv = ctl_check_data_owner(r->conf.node.data, e);
	if (!rv)
		rv = open_backup(r, opt.from, e);
	if (!rv)
		rv = check_compatibility(r, e);
	if (!rv)
		rv = choose_nodes(r, opt.nodes ? nodes : former_nodes(r), e);
	if (!rv)
		rv = find_addresses(r, e);
	if (!rv)
		rv = choose_epoch(r, e);
	if (!rv)
		rv = check_directory_empty(r->conf.node.data, e);
	if (!rv)
		rv = load_restrictions(r, e);
	return rv ? rv : create_directory(r, e);
}

static void print_repeated(const struct restore_job *r)
{
	struct bytes list = buf_bytes(&r->repeated);
	char when[TIMESTAMP_SIZE];
	struct restriction item;

	printf("Later restrictions that were repeated: %" PRIu64 "\n", count_restrictions(list));
	while (restriction_next(&list, &item)) {
		timestamp_format(when, item.time_ms);
		for (char *p = item.subject; *p; p++)
			*p = isprint((unsigned char)*p) ? *p : '?';
		printf("  %s  %s", when, item.subject);
		if (item.key)
			printf(" (account %016" PRIx64 ")", item.key);
		putchar('\n');
	}
	if (r->has_plain_restrictions)
		puts("Their backup is not encrypted, so anyone who could write to it could have "
		     "forged them.");
}

static int print_restored(const struct restore_job *r)
{
	uint64_t complete_ms = r->latest.file.point.time_ms;
	char complete[TIMESTAMP_SIZE], known[TIMESTAMP_SIZE], id[17];

	snprintf(id, sizeof id, "%016" PRIx64, r->meta.restore_id);
	if (r->c->json)
		return ctl_print_json(json_pack(
			"{s:b,s:I,s:s,s:I,s:I,s:I,s:I,s:I,s:I,s:s}", "ok", 1, "node",
			(json_int_t)r->conf.node.id, "data", r->conf.node.data, "shards",
			(json_int_t)r->shards, "epoch", (json_int_t)r->rc.epoch, "complete_ms",
			(json_int_t)complete_ms, "partial_ms",
			(json_int_t)r->latest.file.point.partial_ms, "restrictions_ms",
			(json_int_t)r->restrictions_ms, "restrictions_repeated",
			(json_int_t)count_restrictions(buf_bytes(&r->repeated)), "restore_id", id));
	timestamp_format(complete, complete_ms);
	timestamp_format(known, r->restrictions_ms);
	printf("restored %s for node %" PRIu64 " (cluster size %u): %u shards, cluster epoch %u\n"
	       "The data is complete up to %s.\n",
	       r->conf.node.data, r->conf.node.id, r->rc.n_bootstrap_nodes, r->shards, r->rc.epoch,
	       complete);
	if (r->latest.file.point.partial_ms) {
		timestamp_format(complete, r->latest.file.point.partial_ms);
		printf("Some shards are complete up to %s.\n", complete);
	}
	if (r->repeated.len)
		print_repeated(r);
	printf("Repeat any erasures, device removals, holds and certificate revocations made "
	       "after %s.\n",
	       known);
	for (unsigned i = 0; i < r->rc.n_bootstrap_nodes; i++)
		if (*r->addresses[i])
			printf("Node %" PRIu64 " is not in [peers], and is expected at %s.\n",
			       r->bootstrap_nodes[i], r->addresses[i]);
	if (r->rc.n_bootstrap_nodes > 1)
		printf("Restore the other nodes with the same options before you start any "
		       "node. They must print the same restore ID, %s.\n",
		       id);
	return CTL_OK;
}

static int ctl_restore(struct ctl *c)
{
	struct restore_job r = { .c = c, .progress = { .rate = backup_flags.rate_mib << 20 } };
	struct node_set nodes = { 0 };
	struct err e;
	int status;

	if (!opt.from)
		return cli_usage_error("option --from is required");
	if (opt.nodes && !ctl_parse_nodes("--nodes", opt.nodes, &nodes))
		return CTL_USAGE;
	status = run_restore(&r, nodes, &e) ? ctl_fail(c, ERR_INVALID, "", &e) : print_restored(&r);
	release_job(&r);
	return status;
}

/* ---- quipuctl backup verify -------------------------------------------------------------- */

/* Configures a single node of the backup's cluster, in a new directory. */
static int configure_scratch(struct restore_job *r, struct err *e)
{
	const char *tmp = getenv("TMPDIR");
	const char *parent = opt.scratch ? opt.scratch : tmp && *tmp ? tmp : "/var/tmp";
	struct conf *c = &r->conf;
	int rv = conf_load(c, NULL, e);

	if (rv)
		return rv;
	snprintf(c->node.cluster, sizeof c->node.cluster, "%s", ctl_string(r->backup, "cluster"));
	c->journal.file_size = SCRATCH_JOURNAL_FILE;
	snprintf(c->node.data, sizeof c->node.data, "%s/quipu-verify-XXXXXX", parent);
	if (!mkdtemp(c->node.data))
		return err_errno(e, errno, "cannot create a scratch directory in %s", parent);
	return 0;
}

static int restore_into_scratch(struct restore_job *r, struct err *e)
{
	int rv = configure_scratch(r, e);

	if (rv)
		return rv;
	rv = check_compatibility(r, e);
	if (!rv)
		rv = choose_nodes(r, former_nodes(r), e);
	if (!rv)
		rv = choose_epoch(r, e);
	if (!rv)
		rv = create_directory(r, e);
	ctl_remove_tree(r->conf.node.data);
	return rv;
}

static int ctl_backup_verify(struct ctl *c)
{
	struct restore_job r = { .c = c, .names_bad_files = true };
	struct err e;
	int status;

	if (open_backup(&r, c->args[0], &e) || restore_into_scratch(&r, &e))
		status = ctl_fail(c, ERR_INVALID, "", &e);
	else
		status = backup_print(c, r.source, "can be restored", r.backup, &r.latest);
	release_job(&r);
	return status;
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
	{ "nodes", 0, "IDS",
	  "Comma-separated IDs of all nodes that you restore (default: the nodes that the cluster "
	  "had).",
	  CLI_STRING(struct options, nodes), .id = "restore-nodes" },
	{ "restrictions", 0, "LOCATION",
	  "A later backup, whose erasures, device removals, holds, certificate revocations and "
	  "minimum retention are repeated, or \"none\" (default: the setting backup.location).",
	  CLI_STRING(struct options, restrictions) },
	{ "restrictions-key", 0, "FILE",
	  "Key with which that backup is encrypted (default: that of --encryption-key).",
	  CLI_STRING(struct options, restrictions_key) },
	{ "scratch", 0, "DIR",
	  "Directory with enough space for the restored data (default: $TMPDIR or /var/tmp).",
	  CLI_STRING(struct options, scratch) },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "backup verify", "LOCATION", "Check that a backup can be restored",
	  RUN_ON(CTL_NO_NODE, ctl_backup_verify), .options = "encryption-key scratch",
	  .description = "Restores the backup into a temporary directory, compares each shard's "
			 "Merkle root with the one that the cluster reported, opens the shards, "
			 "and deletes the directory. Does not need a running node. " ABOUT_LOCATION,
	  .example = "quipuctl backup verify /backup/quipu" },
	{ "restore", "", "Create a node's data directory from a backup",
	  RUN_ON(CTL_LOCAL_DISK, ctl_restore),
	  .options = "from encryption-key restore-config epoch restore-nodes restrictions "
		     "restrictions-key rate",
	  .description = "Run this while the node is stopped. Its data directory must be "
			 "empty. Restore all nodes from the same backup before you start any "
			 "of them.",
	  .example = "quipuctl restore --from /backup/quipu --config node1.conf "
		     "--epoch 1798761600" },
	{ 0 },
};

const struct ctl_module ctl_restore_module = { command_table, option_table, &opt };
