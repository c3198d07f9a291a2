/* The feature level: learned, told, raised (feature.h). */
#include "consensus/cluster/feature.h"
#include "base/alloc.h"
#include "base/cursor.h"
#include "base/logf.h"
#include "base/metric.h"
#include "consensus/cluster/node_table.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/node_admin.h"
#include "consensus/node_core.h"
#include "consensus/rpc.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define BIRTH_MS 2000 /* a new cluster waits for its nodes this long, and no longer */

struct feature_gate {
	uint32_t level;	  /* in force, as far as known; at least 1 */
	uint32_t epoch;	  /* of the history; 0: this node joined and has not
				    heard of it yet */
	uint64_t foreign; /* bits of peers of another history: not heard */
	uint32_t max;	  /* of this node: FEATURE_MAX, or what it is held at */
	uint64_t opened_ms;
	bool raising;
	struct node_call call;
	/* What a peer said on this link; 0: nothing yet. */
	uint32_t peer_max[NET_NODE_MAX];
	uint32_t told[NET_NODE_MAX]; /* level that it was told; 0: none yet */
};

static struct feature_gate *state_of(const struct node *n)
{
	return node_modules(n)->feature_gate;
}

/* ---- what is in force ----------------------------------------------------------- */

static int too_old(const struct node *n, uint32_t level, struct err *e)
{
	return err_set(e, ERR_VERSION,
		       "the cluster is at feature level %u; this program knows "
		       "%u: a newer version is needed",
		       level, state_of(n)->max);
}

/* The folder must say so before anything of that level is in it. The file has its
 * size already: a full disk does not matter. */
static void keep(struct node *n)
{
	struct nodemeta *m = node_stored_meta(n);
	struct err e = { 0 };

	if (!m->node_id ||
	    (m->feature_level == state_of(n)->level && m->history_epoch == state_of(n)->epoch))
		return;
	m->feature_level = state_of(n)->level;
	m->history_epoch = state_of(n)->epoch;
	if (nodemeta_save(node_env(n)->disk, m, &e))
		node_fatal(n, &e);
}

static void learn(struct node *n, uint32_t level, uint32_t epoch)
{
	struct feature_gate *f = state_of(n);
	struct err e = { 0 };

	if (level <= f->level && epoch <= f->epoch)
		return;
	if (level > f->max) {
		too_old(n, level, &e);
		node_fatal(n, &e);
		return;
	}
	if (level > f->level)
		f->level = level;
	if (epoch > f->epoch) {
		f->epoch = epoch;
		memset(f->told, 0, sizeof f->told);
	}
	log_event(LOG_INFO, "feature_level", "level=%u epoch=%u", f->level, f->epoch);
	metric_set(M_FEATURE_LEVEL, f->level);
	keep(n);
}

static uint32_t meta_row(struct node *n, const char *name, unsigned len)
{
	uint32_t got;
	const uint8_t *row = row_get(node_shard(n, 0)->store, SYSTEM_TABLE_META, name, len, &got);

	return row ? get_u32(row) : 0;
}

void feature_load(struct node *n)
{
	uint32_t level = meta_row(n, "feature", 7);

	learn(n, level, meta_row(n, "history", 7));
}

int feature_open(struct node *n, struct err *e)
{
	struct feature_gate *f = state_of(n);
	const struct nodemeta *m = &node_config(n)->meta;

	f->max = node_config(n)->feature_max && node_config(n)->feature_max < FEATURE_MAX ?
			 node_config(n)->feature_max :
			 FEATURE_MAX;
	f->level = m->node_id && m->feature_level > 1 ? m->feature_level : 1;
	f->epoch = m->history_epoch ? (uint32_t)m->history_epoch : !m->joined;
	if (f->level > f->max) {
		too_old(n, f->level, e);
		return err_wrap(e, "node.meta; nothing was changed");
	}
	metric_set(M_FEATURE_LEVEL, f->level);
	f->opened_ms = node_now_ms(n);
	return 0;
}

/* ---- peers ------------------------------------------------------------------------ */

static void tell(struct node *n, uint64_t peer)
{
	struct feature_gate *f = state_of(n);
	struct buf *msg = node_message_begin(n, MSG_FEATURES);

	buf_u32(msg, FEATURE_MIN);
	buf_u32(msg, f->max);
	buf_u32(msg, f->level);
	buf_u32(msg, f->epoch);
	if (!node_message_send(n, peer))
		f->told[peer] = f->level;
}

void feature_peer_up(struct node *n, uint64_t peer)
{
	state_of(n)->told[peer] = 0;
	/* Who was there before histories had epochs says nothing, and has the first. */
	if (state_of(n)->epoch > 1)
		state_of(n)->foreign |= 1ull << peer;
	tell(n, peer);
}

void feature_peer_down(struct node *n, uint64_t peer)
{
	state_of(n)->foreign &= ~(1ull << peer);
	state_of(n)->peer_max[peer] = 0;
}

void feature_on_about(struct node *n, uint64_t peer, struct cursor *c)
{
	uint32_t min = cursor_u32(c), max = cursor_u32(c), level = cursor_u32(c),
		 epoch = cursor_u32(c);

	if (c->bad || !min || max < min || level > max) {
		log_event(LOG_WARN, "peer_message_invalid",
			  "peer=%" PRIu64 " type=%u why=\"levels out of range\"", peer,
			  MSG_FEATURES);
		return;
	}
	/* A node of before the cluster was restored, or the other way round: what it
	 * says of entries and terms is of other ones. */
	if (epoch && state_of(n)->epoch && epoch != state_of(n)->epoch) {
		state_of(n)->foreign |= 1ull << peer;
		log_event(LOG_ERROR, "peer_epoch_mismatch", "peer=%" PRIu64 " epoch=%u own=%u",
			  peer, epoch, state_of(n)->epoch);
		return;
	}
	state_of(n)->foreign &= ~(1ull << peer);
	state_of(n)->peer_max[peer] = max;
	learn(n, level, epoch);
}

/* ---- raising ---------------------------------------------------------------------- */

uint64_t feature_other_members(struct node *n)
{
	const struct members *t = node_members(n);
	uint64_t bits = 0;
	struct group_info gi;
	unsigned i;

	if (t->epoch)
		for (i = 1; i < NET_NODE_MAX; i++)
			if (t->m[i].state != PLACE_NONE && t->m[i].state != PLACE_GONE)
				bits |= 1ull << i;
	if (!bits)
		for (i = 0; i < node_config(n)->n_members; i++)
			bits |= 1ull << node_config(n)->members[i];
	if (shard_works(node_shard(n, 0))) {
		group_info(node_shard(n, 0)->group, &gi);
		for (i = 0; i < gi.conf.n; i++)
			bits |= 1ull << gi.conf.members[i].id;
	}
	return bits & ~(1ull << node_id(n));
}

/* The level that all of these can; one that has said nothing can do level 1.
 * `lacking`: those below this program's own. */
static uint32_t common(const struct node *n, uint64_t of, uint64_t *lacking)
{
	uint32_t level = state_of(n)->max;
	uint64_t peer;

	*lacking = 0;
	for (peer = 1; peer < NET_NODE_MAX; peer++) {
		uint32_t max = state_of(n)->peer_max[peer];

		if (!(of >> peer & 1))
			continue;
		if (max < state_of(n)->max)
			*lacking |= 1ull << peer;
		if (max < level)
			level = max ? max : 1;
	}
	return level;
}

uint32_t feature_of_birth(struct node *n, uint64_t now_ms)
{
	uint64_t of = feature_other_members(n), lacking, peer;

	for (peer = 1; peer < NET_NODE_MAX; peer++) {
		if (!(of >> peer & 1) || node_peer(n, peer)->connected_ms)
			continue;
		if (now_ms - state_of(n)->opened_ms < BIRTH_MS)
			return 0;
		of &= ~(1ull << peer);
	}
	return common(n, of, &lacking);
}

uint32_t feature_possible(struct node *n, uint64_t *lacking)
{
	return common(n, feature_other_members(n), lacking);
}

static void raised(struct node_call *c, int status, const struct fsm_result *r)
{
	struct node *n = c->arg;

	(void)status; /* tried again at the next tick while it is not in force */
	(void)r;
	state_of(n)->raising = false;
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	struct feature_gate *f = state_of(n);
	struct shard *s = node_shard(n, 0);
	struct system_cmd cmd = { .type = SYSTEM_CMD_FEATURE };
	uint64_t peer, lacking;

	(void)now_ms;
	if (node_env(n)->net)
		for (peer = 1; peer < NET_NODE_MAX; peer++)
			if (node_peer(n, peer)->connected_ms && f->told[peer] != f->level)
				tell(n, peer);
	if (f->raising || !node_config(n)->feature_auto || node_is_stopping(n) || !shard_works(s) ||
	    s->role != GROUP_LEADER || !slot_table_epoch(n))
		return;
	cmd.level = feature_possible(n, &lacking);
	if (cmd.level <= f->level)
		return;
	f->raising = true;
	f->call = (struct node_call){ .cb = raised, .arg = n };
	node_propose_system(n, 0, &cmd, &f->call);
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

void feature_override_epoch(struct node *n, uint32_t epoch)
{
	state_of(n)->epoch = epoch;
}

bool feature_peer_fenced(const struct node *n, uint64_t peer)
{
	return state_of(n)->foreign >> peer & 1;
}

void node_feature_info(struct node *n, struct node_feature_info *out)
{
	const struct feature_gate *f = state_of(n);

	memset(out, 0, sizeof *out);
	out->level = f->level;
	out->max = f->max;
	out->possible = feature_possible(n, &out->lacking);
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
