/* Tracks two cluster-wide numbers and announces them to the peers:
 *
 * - The feature level is the format version that all nodes support. It is raised after a rolling
 *   upgrade, and never lowered.
 * - The cluster epoch grows when a restore or an unsafe recovery rewinds the log. Nodes with
 *   different epochs drop each other's messages. */
#include "base/alloc.h"
#include "base/cursor.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/node_table.h"
#include "consensus/cluster/workers.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define BOOTSTRAP_WAIT_MS 2000 /* how long a new cluster waits for all bootstrap nodes */

struct feature_gate {
	uint32_t level;		/* active level, at least 1 */
	uint32_t epoch;		/* cluster epoch; 0 until a joining node learns it */
	struct node_set fenced; /* peers not known to share the epoch */
	uint32_t max;		/* highest level that this node supports */
	uint64_t opened_ms;
	/* Highest level of each peer, or 0 if it has announced none on this connection. */
	uint32_t peer_max[NODE_ID_LIMIT];
	uint32_t announced[PEER_ID_LIMIT]; /* level last sent to each peer, or 0 */
};

static struct feature_gate *state_of(const struct node *n)
{
	return node_modules(n)->feature_gate;
}

/* ---- Active level ------------------------------------------------------------------------ */

static int unsupported_level_error(const struct node *n, uint32_t level, struct err *e)
{
	return err_set(e, ERR_VERSION,
		       "the cluster is at feature level %u, but this program supports only "
		       "%u: a newer version is needed",
		       level, state_of(n)->max);
}

/* Saves the level in node.meta before any data of that level is written. The file is
 * overwritten in place, so this also works on a full disk. */
static void save_level(struct node *n)
{
	struct nodemeta *m = node_stored_meta(n);
	struct err e = { 0 };

	if (!m->node_id ||
	    (m->feature_level == state_of(n)->level && m->cluster_epoch == state_of(n)->epoch))
		return;
	m->feature_level = state_of(n)->level;
	m->cluster_epoch = state_of(n)->epoch;
	if (nodemeta_save(node_env(n)->disk, m, &e))
		node_fatal(n, &e);
}

static void adopt_level(struct node *n, uint32_t level, uint32_t epoch)
{
	struct feature_gate *f = state_of(n);
	struct err e = { 0 };

	if (level <= f->level && epoch <= f->epoch)
		return;
	if (level > f->max) {
		unsupported_level_error(n, level, &e);
		node_fatal(n, &e);
		return;
	}
	if (level > f->level)
		f->level = level;
	if (epoch > f->epoch) {
		f->epoch = epoch;
		memset(f->announced, 0, sizeof f->announced);
	}
	log_event(LOG_INFO, "feature_level", "feature_level=%u epoch=%u", f->level, f->epoch);
	metric_set(M_FEATURE_LEVEL, f->level);
	save_level(n);
}

static uint32_t read_meta_u32(struct node *n, const char *name, unsigned len)
{
	uint32_t row_len;
	const uint8_t *row = row_get(shard_store(node_shard(n, 0)), SYSTEM_TABLE_META, name, len,
				     &row_len);

	return row ? get_u32(row) : 0;
}

void feature_load(struct node *n)
{
	uint32_t level = read_meta_u32(n, "feature", 7);

	adopt_level(n, level, read_meta_u32(n, "epoch", 5));
}

int feature_open(struct node *n, struct err *e)
{
	struct feature_gate *f = state_of(n);
	const struct nodemeta *m = &node_config(n)->meta;

	f->max = FEATURE_MAX + node_env(n)->fsm->extra_levels;
	if (node_config(n)->feature_max && node_config(n)->feature_max < f->max)
		f->max = node_config(n)->feature_max;
	f->level = m->node_id && m->feature_level > 1 ? m->feature_level : 1;
	f->epoch = m->cluster_epoch ? (uint32_t)m->cluster_epoch : !m->joined;
	if (f->level > f->max) {
		unsupported_level_error(n, f->level, e);
		return err_wrap(e, "cannot use node.meta; nothing was changed");
	}
	metric_set(M_FEATURE_LEVEL, f->level);
	f->opened_ms = node_now_ms(n);
	return 0;
}

/* ---- Peers ------------------------------------------------------------------------------- */

static void announce_features(struct node *n, uint64_t peer)
{
	struct feature_gate *f = state_of(n);
	struct buf *msg = node_message_begin(n, MSG_FEATURES);

	buf_u32(msg, FEATURE_MIN);
	buf_u32(msg, f->max);
	buf_u32(msg, f->level);
	buf_u32(msg, f->epoch);
	if (!node_message_send(n, peer))
		f->announced[peer] = f->level;
}

void feature_update_peer(struct node *n, uint64_t peer)
{
	if (state_of(n)->announced[peer] != state_of(n)->level)
		announce_features(n, peer);
}

void feature_peer_up(struct node *n, uint64_t peer)
{
	state_of(n)->announced[peer] = 0;
	/* Fence the peer until it announces its epoch. */
	node_set_add(&state_of(n)->fenced, peer);
	if (!node_is_worker(n))
		announce_features(n, peer);
}

void feature_worker_up(struct node *n, uint64_t peer)
{
	state_of(n)->announced[peer] = 0;
	announce_features(n, peer);
}

void feature_peer_down(struct node *n, uint64_t peer)
{
	node_set_remove(&state_of(n)->fenced, peer);
	state_of(n)->peer_max[peer] = 0;
}

void feature_on_announcement(struct node *n, uint64_t peer, struct cursor *c)
{
	uint32_t min = cursor_u32(c), max = cursor_u32(c), level = cursor_u32(c),
		 epoch = cursor_u32(c);

	if (c->bad || !min || max < min || level > max) {
		log_event(LOG_WARN, "peer_message_invalid",
			  "peer=%" PRIu64 " type=%u reason=\"levels out of range\"", peer,
			  MSG_FEATURES);
		return;
	}
	/* The sessions of a worker must not continue on a rewound log. */
	if (node_is_worker(n) && state_of(n)->epoch && epoch > state_of(n)->epoch) {
		struct err e = { 0 };

		err_set(&e, ERR_VERSION,
			"the cluster was restored (epoch %u, formerly %u): restart this process",
			epoch, state_of(n)->epoch);
		node_fatal(n, &e);
		return;
	}
	/* One of the two nodes predates a restore or an unsafe recovery. Their terms and
	 * indexes refer to different logs. */
	if (epoch && state_of(n)->epoch && epoch != state_of(n)->epoch) {
		node_set_add(&state_of(n)->fenced, peer);
		log_event(LOG_ERROR, "peer_epoch_mismatch", "peer=%" PRIu64 " epoch=%u own=%u",
			  peer, epoch, state_of(n)->epoch);
		return;
	}
	node_set_remove(&state_of(n)->fenced, peer);
	state_of(n)->peer_max[peer] = max;
	adopt_level(n, level, epoch);
}

/* ---- Raising the level ------------------------------------------------------------------- */

struct node_set feature_other_nodes(struct node *n)
{
	struct node_set nodes = node_table_members(n);
	struct raft_group_info gi;
	unsigned i;

	if (shard_is_healthy(node_shard(n, 0))) {
		raft_group_info(node_shard(n, 0)->group, &gi);
		for (i = 0; i < gi.conf.n; i++)
			node_set_add(&nodes, gi.conf.members[i].id);
	}
	node_set_remove(&nodes, node_id(n));
	return nodes;
}

/* Returns the highest level that this node and all of `nodes` support. A node that has
 * announced nothing counts as level 1. *lacking receives the nodes below this node's maximum. */
static uint32_t common_level(const struct node *n, struct node_set nodes, struct node_set *lacking)
{
	uint32_t level = state_of(n)->max;

	*lacking = (struct node_set){ 0 };
	FOREACH_NODE(peer, &nodes) {
		uint32_t max = state_of(n)->peer_max[peer];

		if (max < state_of(n)->max)
			node_set_add(lacking, peer);
		if (max < level)
			level = max ? max : 1;
	}
	return level;
}

uint32_t feature_initial_level(struct node *n, uint64_t now_ms)
{
	struct node_set nodes = feature_other_nodes(n), lacking;
	struct node_set connected = node_set_intersection(nodes, *node_connected_nodes(n));

	if (!node_set_equal(connected, nodes) &&
	    now_ms - state_of(n)->opened_ms < BOOTSTRAP_WAIT_MS)
		return 0;
	return common_level(n, connected, &lacking);
}

uint32_t feature_common_level(struct node *n, struct node_set *lacking)
{
	uint32_t nodes = common_level(n, feature_other_nodes(n), lacking);
	uint32_t workers = workers_feature_level(n);

	return workers < nodes ? workers : nodes;
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	uint64_t peer;

	(void)now_ms;
	if (node_env(n)->net && !node_is_worker(n))
		for (peer = 1; peer < PEER_ID_LIMIT; peer++)
			if (node_peer(n, peer)->connected_ms)
				feature_update_peer(n, peer);
}

uint32_t feature_level(const struct node *n)
{
	return state_of(n)->level;
}

uint32_t feature_supported(const struct node *n)
{
	return state_of(n)->max;
}

uint32_t feature_peer_supported(const struct node *n, uint64_t peer)
{
	return state_of(n)->peer_max[peer];
}

uint32_t feature_epoch(const struct node *n)
{
	return state_of(n)->epoch;
}

uint32_t node_epoch(const struct node *n)
{
	return feature_epoch(n) ? feature_epoch(n) : 1;
}

void feature_override_epoch(struct node *n, uint32_t epoch)
{
	state_of(n)->epoch = epoch;
}

bool feature_peer_fenced(const struct node *n, uint64_t peer)
{
	return node_set_has(&state_of(n)->fenced, peer);
}

void node_feature_info(struct node *n, struct node_feature_info *out)
{
	const struct feature_gate *f = state_of(n);

	memset(out, 0, sizeof *out);
	out->level = f->level;
	out->max = f->max;
	out->possible = feature_common_level(n, &out->lacking);
	out->epoch = node_epoch(n);
	out->automatic = node_config(n)->feature_auto;
	memcpy(out->peer_max, f->peer_max, sizeof out->peer_max);
}

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.tick = on_tick,
	.close = on_close,
};

struct feature_gate *feature_gate_create(struct node *n)
{
	struct feature_gate *state = xcalloc(1, sizeof *state);

	node_register(n, &handlers, n);
	return state;
}
