/* quipuctl unsafe-recover: makes shards available again after a permanent loss of quorum
 * (consensus/recovery/unsafe_recovery.h, docs/decisions/0019). It edits the local data
 * directories of the surviving nodes, which must be stopped:
 *
 *   1. Write the plan to the file `recovery.meta`.
 *   2. Write a new cluster epoch to node.meta, which fences off the dead nodes.
 *   3. Make the selected replica of each shard its only voter, and mark the others as lost.
 *   4. Record completion in `recovery.meta`.
 *
 * Each step is durable in all directories before the next begins. A run that is interrupted
 * during step 1 has changed no data. After that, repeating the command resumes the saved plan.
 * quipud does not start while a recovery is incomplete. */
#include "base/alloc.h"
#include "base/server/conf.h"
#include "consensus/cluster/node_table.h"
#include "consensus/recovery/restore.h"
#include "consensus/recovery/unsafe_recovery.h"
#include "tools/quipuctl/backup/journal_sync.h"
#include "tools/quipuctl/common/module.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <uv.h>

#define TEXT_MAX (1024 + NODE_SET_TEXT_MAX)

static struct options {
	const char *config, *dead, *confirm;
} opt;

/* The data directory of a surviving node. */
struct survivor {
	char *path;
	struct disk *disk;
	struct journal *journal;
	struct nodemeta meta;
	struct replicameta replicas;
	struct recovery_marker marker;
	struct node_table table;
	struct recover_replica *shard; /* one per shard */
};

struct recovery {
	struct ctl *c;
	struct conf conf;
	uv_loop_t loop;
	struct survivor *nodes;
	unsigned n;
	struct node_set alive, dead;
	bool resuming;	       /* continuing the plan of an interrupted run */
	uint32_t epoch;	       /* the new cluster epoch */
	uint32_t shards, lost; /* number of shards, and of those that have lost their quorum */
	/* Per shard: index of the survivor whose replica is kept, or -1 if the quorum is
	 * intact. */
	int *selected;
	uint64_t *term; /* per shard: the highest term on any survivor */
	int failed;	/* code of a journal's fatal error, or 0 */
	struct err err; /* its message */
};

/* ---- Helpers ----------------------------------------------------------------------------- */

static int parse_dead_nodes(const char *s, struct node_set *dead)
{
	if (!s)
		return cli_usage_error(
			"option --dead is required and must list the permanently lost nodes");
	return ctl_parse_nodes("--dead", s, dead) ? 0 : CTL_USAGE;
}

static void on_fatal(void *arg, const struct err *e)
{
	struct recovery *r = arg;

	if (!r->failed)
		r->err = *e;
	r->failed = e->code;
}

/* ---- Reading the data directories -------------------------------------------------------- */

static int open_journal(struct recovery *r, struct survivor *node, struct err *e)
{
	struct journal_config jc = { .shards = node->meta.shards + node->meta.added_shards,
				     .node_id = node->meta.node_id,
				     .file_size = r->conf.journal.file_size,
				     .max_bytes = r->conf.journal.max,
				     .queue_bytes = r->conf.journal.queue };

	memcpy(jc.cluster_id, node->meta.cluster_id, 16);
	return journal_open(&node->journal, node->disk, &clock_real, &jc, on_fatal, r, e);
}

static int check_identity(struct recovery *r, struct survivor *node, struct err *e)
{
	uint64_t id;
	uint8_t cluster[16];
	int rv = nodemeta_read(node->disk, &node->meta, e);

	if (rv)
		return rv;
	id = node->meta.node_id;
	conf_cluster_id(&r->conf, cluster);
	if (memcmp(cluster, node->meta.cluster_id, 16))
		return err_set(e, ERR_CONFIG,
			       "the directory belongs to a cluster other than \"%s\"; pass "
			       "the node's configuration with --config",
			       r->conf.node.cluster);
	if (id < 1 || id >= NODE_ID_LIMIT || node_set_has(&r->alive, id))
		return err_set(e, ERR_INVALID, "node %" PRIu64 " is given twice", id);
	if (node_set_has(&r->dead, id))
		return err_set(
			e, ERR_INVALID,
			"the directory belongs to node %" PRIu64 ", which is listed in --dead", id);
	if (!node->meta.shards ||
	    (uint64_t)node->meta.shards + node->meta.added_shards > SHARDS_MAX)
		return err_set(e, ERR_INVALID,
			       "node.meta has no valid shard count; this version of quipud "
			       "has never run on the directory");
	if (r->nodes[0].meta.shards != node->meta.shards)
		return err_set(e, ERR_INVALID,
			       "the directory has %u initial shards, but another directory has %u",
			       node->meta.shards, r->nodes[0].meta.shards);
	/* A survivor may not have learned of the latest shards. */
	if (r->shards < node->meta.shards + node->meta.added_shards)
		r->shards = node->meta.shards + node->meta.added_shards;
	node_set_add(&r->alive, id);
	return 0;
}

static int open_survivor(struct recovery *r, struct survivor *node, struct err *e)
{
	struct stat st;
	bool has_data = false;
	int rv;

	if (stat(node->path, &st) || !S_ISDIR(st.st_mode))
		return err_set(e, ERR_INVALID, "no such directory");
	rv = ctl_check_data_owner(node->path, e);
	if (!rv)
		rv = disk_uv_open(&node->disk, &r->loop, node->path, e);
	if (!rv)
		rv = nodemeta_has_data(node->disk, &has_data, e);
	if (!rv && !has_data)
		return err_set(e, ERR_INVALID, "the directory contains no node data");
	if (!rv)
		/* Check this before locking, so that a duplicate is not reported as a running
		 * server. */
		rv = check_identity(r, node, e);
	if (!rv) {
		rv = node->disk->ops->lock(node->disk, "lock", e);
		if (rv == ERR_LOCKED)
			return err_wrap(e, "stop the server first");
	}
	if (rv)
		return rv;
	node->replicas.node_id = node->marker.node_id = node->meta.node_id;
	memcpy(node->replicas.cluster_id, node->meta.cluster_id, 16);
	memcpy(node->marker.cluster_id, node->meta.cluster_id, 16);
	rv = replicameta_open(node->disk, &node->replicas, e);
	if (!rv)
		rv = recovery_marker_open(node->disk, &node->marker, e);
	if (!rv)
		rv = node_table_load(&node->table, node->disk, node->meta.cluster_id, e);
	return rv ? rv : open_journal(r, node, e);
}

static int inspect_replicas(struct recovery *r, struct survivor *node, struct err *e)
{
	struct recover_env env = {
		.disk = node->disk,
		.kv = &kv_lmdb,
		.journal = node->journal,
		.store = { .segment_bytes = r->conf.store.segment_size,
			   .dirty_max_bytes = r->conf.store.dirty_max,
			   .cache = { r->conf.cache.rows, r->conf.cache.log,
				      r->conf.cache.index } },
		.meta = &node->meta,
		.replicas = &node->replicas,
	};
	uint32_t i;
	int rv = 0;

	node->shard = xcalloc(r->shards, sizeof *node->shard);
	for (i = 0; i < r->shards && !rv; i++) {
		rv = recover_inspect(&env, i, &node->shard[i], e);
		if (node->shard[i].term > r->term[i])
			r->term[i] = node->shard[i].term;
		if (node->shard[i].last_term > r->term[i])
			r->term[i] = node->shard[i].last_term;
	}
	return rv;
}

/* ---- Planning ---------------------------------------------------------------------------- */

/* Sets r->resuming if an earlier run saved its plan in every directory. */
static int detect_interrupted_run(struct recovery *r, struct err *e)
{
	const struct recovery_marker *first = NULL;
	char a[NODE_SET_TEXT_MAX], b[NODE_SET_TEXT_MAX];
	unsigned i, same = 0;

	for (i = 0; i < r->n; i++)
		if (r->nodes[i].marker.phase == RECOVERY_STARTED)
			first = &r->nodes[i].marker;
	if (!first)
		return 0;
	if (!node_set_equal(first->survivors, r->alive))
		return err_set(e, ERR_INVALID,
			       "cannot resume the interrupted recovery: it needs the "
			       "directories of nodes %s, but those of nodes %s were given",
			       node_set_format(first->survivors, a, sizeof a),
			       node_set_format(r->alive, b, sizeof b));
	for (i = 0; i < r->n; i++)
		same += r->nodes[i].marker.phase != RECOVERY_NONE &&
			r->nodes[i].marker.epoch == first->epoch;
	if (same < r->n)
		return 0; /* step 1 was incomplete, so start over */
	if (!node_set_equal(first->dead, r->dead))
		return err_set(e, ERR_INVALID,
			       "an interrupted recovery exists; finish it first with --dead "
			       "%s",
			       node_set_format(first->dead, a, sizeof a));
	r->resuming = true;
	r->epoch = first->epoch;
	return 0;
}

/* Checks that every node is either a survivor or dead. An omitted node would keep running in
 * the old cluster epoch. */
static int check_nodes(struct recovery *r, struct err *e)
{
	struct node_set known = r->alive, required = r->alive, unknown, omitted;
	unsigned i, k;
	uint32_t s;
	char a[NODE_SET_TEXT_MAX];

	for (i = 0; i < r->n; i++) {
		const struct survivor *node = &r->nodes[i];

		known = node_set_union(known, node_set_from_mask(node->meta.bootstrap_nodes));
		for (k = 1; k < NODE_ID_LIMIT; k++) {
			if (node->table.rows[k].state == NODE_STATE_NONE)
				continue;
			node_set_add(&known, k);
			if (node->table.rows[k].state != NODE_STATE_GONE)
				node_set_add(&required, k);
		}
		if (!node->table.epoch)
			required = node_set_union(required,
						  node_set_from_mask(node->meta.bootstrap_nodes));
		for (s = 0; s < r->shards; s++)
			for (k = 0; k < node->shard[s].conf.n; k++) {
				node_set_add(&known, node->shard[s].conf.members[k].id);
				node_set_add(&required, node->shard[s].conf.members[k].id);
			}
	}
	unknown = node_set_difference(r->dead, known);
	omitted = node_set_difference(required, node_set_union(r->dead, r->alive));
	if (!node_set_is_empty(unknown))
		return err_set(e, ERR_INVALID, "--dead lists unknown node %s",
			       node_set_format(unknown, a, sizeof a));
	if (!node_set_is_empty(omitted))
		return err_set(e, ERR_INVALID,
			       "node %s is neither listed in --dead nor given with --data. "
			       "If it is alive, pass its directory too. If that is on "
			       "another machine, list the node as dead and rejoin it later "
			       "with an empty directory",
			       node_set_format(omitted, a, sizeof a));
	return 0;
}

/* Returns the index of the survivor with the most up-to-date usable replica of shard `s`, or
 * -1. */
static int find_best_replica(const struct recovery *r, uint32_t s)
{
	int best = -1;
	unsigned i;

	for (i = 0; i < r->n; i++) {
		const struct recover_replica *x = &r->nodes[i].shard[s];

		if (x->present && !x->reason[0] &&
		    (best < 0 || recover_compare(x, &r->nodes[best].shard[s]) > 0))
			best = (int)i;
	}
	return best;
}

static int reject_replica(const struct recovery *r, unsigned i, uint32_t s, struct err *e)
{
	return err_set(e, ERR_FAULTY,
		       "cannot recover shard %u: the replica on node %" PRIu64 " is unusable: %s%s",
		       s, r->nodes[i].meta.node_id, r->nodes[i].shard[s].reason,
		       r->n > 1 ? ". To continue without it, list that node in --dead and omit its "
				  "directory" :
				  "");
}

static int select_replica(struct recovery *r, uint32_t s, struct err *e)
{
	const struct raft_group_conf *c;
	unsigned i, voters = 0, alive = 0;
	int best = find_best_replica(r, s);

	r->selected[s] = -1;
	if (best < 0) {
		for (i = 0; i < r->n; i++)
			if (r->nodes[i].shard[s].present)
				return reject_replica(r, i, s, e);
		return err_set(e, ERR_NOT_FOUND,
			       "cannot recover shard %u: no surviving node has a replica; "
			       "restore a backup with quipuctl restore",
			       s);
	}
	c = &r->nodes[best].shard[s].conf;
	for (i = 0; i < c->n; i++) {
		voters += c->members[i].voter;
		alive += c->members[i].voter && !node_set_has(&r->dead, c->members[i].id);
	}
	if (2 * alive > voters)
		return 0; /* the quorum is intact */
	/* An unreadable replica might contain entries that the others lack. */
	for (i = 0; i < r->n; i++)
		if (r->nodes[i].shard[s].present && r->nodes[i].shard[s].log_unknown)
			return reject_replica(r, i, s, e);
	r->selected[s] = best;
	r->lost++;
	return 0;
}

static int build_plan(struct recovery *r, struct err *e)
{
	uint32_t s;
	char a[NODE_SET_TEXT_MAX];
	int rv = check_nodes(r, e);

	for (s = 0; s < r->shards && !rv; s++)
		rv = select_replica(r, s, e);
	if (!rv && !r->lost)
		rv = err_set(e, ERR_INVALID,
			     "nothing to recover: every shard has a quorum without node "
			     "%s; start the surviving nodes",
			     node_set_format(r->dead, a, sizeof a));
	return rv;
}

/* Chooses one epoch for all survivors, above any that an interrupted run has used. */
static void choose_epoch(struct recovery *r)
{
	uint64_t old = 1;
	unsigned i;

	for (i = 0; i < r->n; i++) {
		if (r->nodes[i].meta.cluster_epoch > old)
			old = r->nodes[i].meta.cluster_epoch;
		if (r->nodes[i].marker.epoch > old)
			old = r->nodes[i].marker.epoch;
	}
	r->epoch = restore_epoch((uint32_t)old, clock_wall_ms(&clock_real));
}

static void fill_recovery_marker(struct recovery *r, struct survivor *node)
{
	struct recovery_marker *marker = &node->marker;
	unsigned self = (unsigned)(node - r->nodes);
	uint32_t s;

	marker->phase = RECOVERY_STARTED;
	marker->epoch = r->epoch;
	marker->dead = r->dead;
	marker->survivors = r->alive;
	marker->marked = (struct node_set){ 0 };
	marker->time_ms = clock_wall_ms(&clock_real);
	memset(marker->kept, 0, sizeof marker->kept);
	memset(marker->discarded, 0, sizeof marker->discarded);
	for (s = 0; s < r->shards; s++) {
		if (r->selected[s] < 0)
			continue;
		if (r->selected[s] == (int)self)
			shard_bitmap_set(marker->kept, s);
		else if (node->shard[s].present)
			shard_bitmap_set(marker->discarded, s);
	}
}

/* ---- Execution --------------------------------------------------------------------------- */

static int update_replica_states(struct recovery *r, struct survivor *node, struct err *e)
{
	bool changed = false;
	uint32_t s;

	for (s = 0; s < r->shards; s++) {
		/* No other replica remains from which this one could be repaired. */
		if (shard_bitmap_test(node->marker.kept, s) &&
		    node->replicas.shard[s].corrupt_generation) {
			node->replicas.shard[s].corrupt_generation = 0;
			changed = true;
		}
		if (!shard_bitmap_test(node->marker.discarded, s) ||
		    node->replicas.shard[s].state == REPLICA_STATE_LOST)
			continue;
		node->replicas.shard[s].state = REPLICA_STATE_LOST;
		changed = true;
	}
	if (!changed)
		return 0;
	node->replicas.seq++;
	return replicameta_save(node->disk, &node->replicas, e);
}

static int force_single_voter(struct recovery *r, struct survivor *node, struct err *e)
{
	struct journal_req *reqs = xcalloc(r->shards, sizeof *reqs);
	struct entry **entries = xcalloc(r->shards, sizeof *entries);
	struct journal_sync writer = { .loop = &r->loop,
				       .journal = node->journal,
				       .failed = &r->failed };
	uint32_t s;
	int rv = 0;

	for (s = 0; s < r->shards && !rv; s++) {
		/* An interrupted run may already have made this replica the only voter. */
		if (!shard_bitmap_test(node->marker.kept, s) ||
		    recover_is_sole_voter(&node->shard[s], node->meta.node_id))
			continue;
		if (node->shard[s].reason[0] || !node->shard[s].present) {
			rv = err_set(e, ERR_FAULTY, "cannot recover shard %u: %s", s,
				     node->shard[s].reason);
			break;
		}
		recover_request(&node->shard[s], s, node->meta.node_id, r->term[s], &reqs[s],
				&entries[s]);
		rv = journal_sync_submit(&writer, &reqs[s]);
		if (rv)
			err_set(e, rv,
				"cannot append to the journal: it is full; increase "
				"journal.max in the --config file");
	}
	journal_sync_wait(&writer);
	if (r->failed)
		*e = r->err;
	for (s = 0; s < r->shards; s++)
		entry_unref(entries[s]);
	free(entries);
	free(reqs);
	return r->failed ? r->failed : rv;
}

static int execute_plan(struct recovery *r, struct err *e)
{
	unsigned i;
	int rv = 0;

	for (i = 0; i < r->n && !rv && !r->resuming; i++) {
		fill_recovery_marker(r, &r->nodes[i]);
		rv = recovery_marker_save(r->nodes[i].disk, &r->nodes[i].marker, e);
	}
	for (i = 0; i < r->n && !rv; i++) {
		r->nodes[i].meta.cluster_epoch = r->epoch;
		if (r->nodes[i].marker.phase == RECOVERY_STARTED)
			rv = nodemeta_save(r->nodes[i].disk, &r->nodes[i].meta, e);
	}
	for (i = 0; i < r->n && !rv; i++) {
		struct survivor *node = &r->nodes[i];

		if (node->marker.phase != RECOVERY_STARTED)
			continue;
		rv = update_replica_states(r, node, e);
		if (!rv)
			rv = force_single_voter(r, node, e);
	}
	for (i = 0; i < r->n && !rv; i++) {
		if (r->nodes[i].marker.phase != RECOVERY_STARTED)
			continue;
		r->nodes[i].marker.phase = RECOVERY_DONE;
		rv = recovery_marker_save(r->nodes[i].disk, &r->nodes[i].marker, e);
	}
	return rv;
}

/* ---- Output and confirmation ------------------------------------------------------------- */

static json_t *shard_json(const struct recovery *r, uint32_t s)
{
	const struct recover_replica *x;
	json_t *replicas = json_array(), *members = json_array();
	int t = r->selected[s] < 0 ? find_best_replica(r, s) : r->selected[s];
	unsigned i;

	for (i = 0; i < r->n; i++) {
		x = &r->nodes[i].shard[s];
		if (x->present)
			json_array_append_new(
				replicas, json_pack("{s:I,s:I,s:I,s:I,s:s}", "node",
						    (json_int_t)r->nodes[i].meta.node_id, "last",
						    (json_int_t)x->last_index, "term",
						    (json_int_t)x->last_term, "applied",
						    (json_int_t)x->applied, "reason", x->reason));
	}
	for (i = 0; t >= 0 && i < r->nodes[t].shard[s].conf.n; i++) {
		const struct raft_group_member *m = &r->nodes[t].shard[s].conf.members[i];

		json_array_append_new(members, json_pack("{s:I,s:b,s:b}", "node", (json_int_t)m->id,
							 "voter", m->voter, "dead",
							 (int)(node_set_has(&r->dead, m->id))));
	}
	return json_pack(
		"{s:I,s:o,s:o,s:I}", "shard", (json_int_t)s, "replicas", replicas, "members",
		members, "selected",
		(json_int_t)(r->selected[s] < 0 ? 0 : r->nodes[r->selected[s]].meta.node_id));
}

static void print_shard(const struct recovery *r, uint32_t s)
{
	const struct recover_replica *x;
	int t = r->selected[s];
	unsigned i;

	if (t < 0) {
		printf("shard %u: still has a quorum and is not changed\n", s);
		return;
	}
	x = &r->nodes[t].shard[s];
	printf("shard %u: node %" PRIu64 " becomes the only voter at index %" PRIu64
	       ", term %" PRIu64 " (applied %" PRIu64 "); previous replicas:",
	       s, r->nodes[t].meta.node_id, x->last_index, x->last_term, x->applied);
	for (i = 0; i < x->conf.n; i++)
		printf(" %" PRIu64 "%s%s", x->conf.members[i].id,
		       x->conf.members[i].voter ? "" : " (standby)",
		       node_set_has(&r->dead, x->conf.members[i].id) ? " (dead)" : "");
	for (i = 0; i < r->n; i++)
		if ((int)i != t && r->nodes[i].shard[s].present)
			printf("; node %" PRIu64 " discards its replica at index %" PRIu64
			       ", term %" PRIu64,
			       r->nodes[i].meta.node_id, r->nodes[i].shard[s].last_index,
			       r->nodes[i].shard[s].last_term);
	putchar('\n');
}

static void print_plan(const struct recovery *r)
{
	char a[NODE_SET_TEXT_MAX];
	uint32_t s;

	if (r->resuming) {
		puts("resuming an interrupted recovery");
		return;
	}
	for (s = 0; s < r->shards; s++)
		print_shard(r, s);
	printf("\n"
	       "%u of %u shards have no quorum without node %s.\n"
	       "Acknowledged writes that reached only the dead nodes will be lost. Their "
	       "number is unknown.\n"
	       "Unacknowledged writes in the selected logs will be committed.\n"
	       "If both copies of recently moved slots are lost, they remain unavailable.\n"
	       "Never start a dead node with its old disk again.\n",
	       r->lost, r->shards, node_set_format(r->dead, a, sizeof a));
}

/* Returns true if the operator confirmed the plan and this is not a dry run. Sets `e` if the
 * confirmation text is wrong. */
static bool confirm_plan(struct recovery *r, struct err *e)
{
	char expected[TEXT_MAX], typed[TEXT_MAX] = "", a[NODE_SET_TEXT_MAX];

	snprintf(expected, sizeof expected, "cluster %s loses nodes %s", r->conf.node.cluster,
		 node_set_format(r->dead, a, sizeof a));
	if (opt.confirm) {
		snprintf(typed, sizeof typed, "%s", opt.confirm);
	} else if (!r->c->dry_run && !r->c->json && isatty(STDIN_FILENO)) {
		printf("\nTo proceed, type: %s\n> ", expected);
		fflush(stdout);
		if (!fgets(typed, sizeof typed, stdin))
			typed[0] = 0;
		typed[strcspn(typed, "\n")] = 0;
	} else {
		if (!r->c->json)
			printf("\nNothing was changed. To proceed, add --confirm \"%s\"\n",
			       expected);
		return false;
	}
	if (strcmp(typed, expected))
		err_set(e, ERR_INVALID,
			"nothing was changed: the confirmation must be exactly \"%s\"", expected);
	else if (!r->c->dry_run)
		return true;
	return false;
}

static int run_recovery(struct recovery *r, bool *done, struct err *e)
{
	unsigned i;
	int rv = 0;

	for (i = 0; i < r->n && !rv; i++) {
		rv = open_survivor(r, &r->nodes[i], e);
		if (rv)
			err_wrap(e, "cannot use data directory %s", r->nodes[i].path);
	}
	if (rv)
		return rv;
	r->selected = xcalloc(r->shards, sizeof *r->selected);
	r->term = xcalloc(r->shards, sizeof *r->term);
	for (i = 0; i < r->n && !rv; i++)
		rv = inspect_replicas(r, &r->nodes[i], e);
	if (!rv)
		rv = detect_interrupted_run(r, e);
	if (!rv && !r->resuming)
		rv = build_plan(r, e);
	if (rv)
		return rv;
	if (!r->resuming)
		choose_epoch(r);
	if (!r->c->json)
		print_plan(r);
	e->code = 0;
	*done = confirm_plan(r, e);
	if (e->code || !*done)
		return e->code;
	return execute_plan(r, e);
}

static void close_survivors(struct recovery *r)
{
	unsigned i;

	for (i = 0; i < r->n; i++) {
		if (r->nodes[i].journal)
			journal_close(r->nodes[i].journal);
		if (r->nodes[i].disk)
			disk_uv_close(r->nodes[i].disk);
	}
	uv_run(&r->loop, UV_RUN_DEFAULT);
	uv_loop_close(&r->loop);
}

static int print_result(struct recovery *r, bool done)
{
	json_t *list = json_array();
	char a[NODE_SET_TEXT_MAX];
	uint32_t s;

	if (r->c->json) {
		for (s = 0; s < r->shards && !r->resuming; s++)
			json_array_append_new(list, shard_json(r, s));
		return ctl_print_json(json_pack("{s:b,s:b,s:s,s:s,s:I,s:o}", "ok", 1, "done",
						(int)done, "cluster", r->conf.node.cluster, "dead",
						node_set_format(r->dead, a, sizeof a), "epoch",
						(json_int_t)(done ? r->epoch : 0), "shard", list));
	}
	json_decref(list);
	if (done)
		printf("Recovery is complete (cluster epoch %u). Start the surviving nodes, "
		       "then restore\n"
		       "redundancy with `quipuctl node add` or `quipuctl node replace`. "
		       "After reporting the\n"
		       "possible data loss, run `quipuctl unsafe-recover acknowledge`.\n",
		       r->epoch);
	return CTL_OK;
}

static int ctl_unsafe_recover(struct ctl *c)
{
	struct recovery *r;
	struct err e = { 0 };
	bool done = false;
	unsigned i;
	char *slash;
	int rv;

	r = xcalloc(1, sizeof *r);
	r->c = c;
	rv = parse_dead_nodes(opt.dead, &r->dead);
	if (rv) {
		free(r);
		return rv;
	}
	rv = conf_load(&r->conf, opt.config, &e);
	if (!rv) {
		uv_loop_init(&r->loop);
		r->nodes = xcalloc(c->n_sockets, sizeof *r->nodes);
		for (i = 0; i < c->n_sockets; i++) {
			r->nodes[i].path = xstrdup(c->sockets[i]);
			slash = strrchr(r->nodes[i].path, '/');
			if (slash)
				*slash = 0;
		}
		r->n = c->n_sockets;
		rv = run_recovery(r, &done, &e);
		close_survivors(r);
	}
	rv = rv ? ctl_fail(c, ERR_INVALID, "", &e) : print_result(r, done);
	for (i = 0; i < r->n; i++) {
		free(r->nodes[i].shard);
		free(r->nodes[i].path);
	}
	free(r->nodes);
	free(r->selected);
	free(r->term);
	free(r);
	return rv;
}

static int ctl_unsafe_recover_acknowledge(struct ctl *c)
{
	return ctl_execute(c, ctl_request("recovery-acknowledge"),
			   "acknowledged the unsafe recovery and cleared its warning");
}

/* ---- Command line --------------------------------------------------------------------------- */

static const struct cli_option option_table[] = {
	{ "config", 0, "FILE",
	  "Node configuration from which to read the cluster name and journal size.",
	  CLI_STRING(struct options, config), .id = "recover-config" },
	{ "dead", 0, "NODES", "Comma-separated IDs of the permanently lost nodes (required).",
	  CLI_STRING(struct options, dead) },
	{ "confirm", 0, "TEXT", "Confirm without a prompt. A dry run prints the required text.",
	  CLI_STRING(struct options, confirm) },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "unsafe-recover", "", "Recover from permanent quorum loss; may lose data",
	  RUN_ON(CTL_LOCAL_DISKS, ctl_unsafe_recover),
	  .options = "dead confirm recover-config dry-run",
	  .description = "Stop all surviving nodes and pass each one's directory with --data. "
			 "Every shard that has lost its quorum continues from its most "
			 "up-to-date surviving replica. Writes that reached only the dead nodes "
			 "are lost. Nothing changes until you confirm the plan.",
	  .example = "quipuctl unsafe-recover --data node1 --dead 2,3 --dry-run" },
	{ "unsafe-recover acknowledge", "", "Clear the warning that an unsafe recovery leaves",
	  RUN_ON(CTL_ONE_NODE, ctl_unsafe_recover_acknowledge),
	  .description = "After \"quipuctl unsafe-recover\", \"quipuctl doctor\" warns that "
			 "acknowledged writes may have been lost. Run this command on each "
			 "recovered node after you have informed the affected users.",
	  .example = "quipuctl unsafe-recover acknowledge" },
	{ 0 },
};

const struct ctl_module ctl_unsafe_recover_module = { command_table, option_table, &opt };
