/* Checks the Raft and replication invariants by inspecting a node's internal state after each
 * poll, and each Raft message as it is sent. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/crypto/hash.h"
#include "consensus/cluster/node_table.h"
#include "consensus/leader/proposal.h"
#include "consensus/node_info.h"
#include "consensus/replica/install.h"
#include "consensus/replica/replica.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/transport/message_type.h"
#include "services/account/account_fsm.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* A shard's state at an applied index, as recorded from the first replica to reach it. */
struct applied_state {
	uint8_t chain[32];
	uint64_t next_offset, clock;
	unsigned node;
};

static uint64_t durable_index_in(struct run *r, const struct raft_group_info *gi, unsigned node,
				 uint32_t shard)
{
	unsigned i;

	for (i = 0; i < gi->conf.n; i++)
		if (gi->conf.members[i].id == net_sim_id(r->cluster.net, node))
			return gi->member_match[i];
	/* A joining replica is not yet in its own copy of the configuration. */
	return journal_shard(node_journal(r->cluster.nodes[node].node), shard)->last_index;
}

static uint64_t durable_index_of(struct run *r, unsigned node, uint32_t shard)
{
	struct raft_group_info gi;

	raft_group_info(node_shard(r->cluster.nodes[node].node, shard)->group, &gi);
	return durable_index_in(r, &gi, node, shard);
}

/* The layout of Raft messages; see consensus/raft/message.c. */
enum { MSG_SHARD = 1, MSG_KIND = 5, MSG_TERM = 6, MSG_BODY = 14 };
enum { APPEND_RESULT = 2, VOTE = 3, VOTE_RESULT = 4 };
enum { VOTE_PRE = 1, VOTE_GRANTED = 2 };

/* Checks an AppendEntries response against the sender's durable log. A success must not claim
 * more entries than are durable, and a rejection must not falsely claim an empty log. */
static void check_append_result(struct run *r, unsigned from, unsigned to, uint32_t shard,
				const uint8_t *body)
{
	uint64_t rejected = get_u64(body), last = get_u64(body + 8);

	if (rejected == UINT64_MAX) /* the request was not examined */
		return;
	if (!node_shard(r->cluster.nodes[from].node, shard)->group)
		return; /* the replica has been closed */
	if (rejected ? !last && durable_index_of(r, from, shard) :
		       last > durable_index_of(r, from, shard))
		run_fail(r,
			 "node %u reports to node %u that its log of shard %u "
			 "ends at %" PRIu64 " (%s), but it ends at %" PRIu64,
			 from, to, shard, last, rejected ? "rejected" : "stored",
			 durable_index_of(r, from, shard));
}

/* Checks that a term and a vote are durable before a message reveals them. */
static void check_vote_durable(struct run *r, unsigned from, unsigned to, uint32_t shard,
			       uint64_t term, uint64_t vote)
{
	const struct journal_shard *js = journal_shard(node_journal(r->cluster.nodes[from].node),
						       shard);

	if (js->term < term || (vote && js->term == term && js->vote != vote))
		run_fail(r,
			 "node %u sends node %u term %" PRIu64
			 " of shard %u and a vote for %" PRIu64 ", but has persisted term %" PRIu64
			 " and a vote for %" PRIu64,
			 from, to, term, shard, vote, js->term, js->vote);
}

static void on_message(void *arg, unsigned from, unsigned to, const uint8_t *p, size_t n)
{
	struct run *r = arg;
	const uint8_t *body = p + MSG_BODY;
	uint64_t term;
	uint32_t shard;

	if (n < MSG_BODY + 1 || p[0] != MSG_RAFT)
		return;
	shard = get_u32(p + MSG_SHARD);
	term = get_u64(p + MSG_TERM);
	switch (p[MSG_KIND]) {
	case APPEND_RESULT:
		check_vote_durable(r, from, to, shard, term, 0);
		check_append_result(r, from, to, shard, body);
		break;
	case VOTE:
		if (!(body[16] & VOTE_PRE))
			check_vote_durable(r, from, to, shard, term,
					   net_sim_id(r->cluster.net, from));
		break;
	case VOTE_RESULT:
		if (!(body[0] & VOTE_PRE))
			check_vote_durable(r, from, to, shard, term,
					   body[0] & VOTE_GRANTED ? net_sim_id(r->cluster.net, to) :
								    0);
		break;
	default:
		break;
	}
}

void replicas_init(struct run *r)
{
	map_init(&r->chains);
	map_init(&r->leaders);
	net_sim_tap(r->cluster.net, on_message, r);
}

void replicas_release(struct run *r)
{
	MAP_FOREACH(slot, &r->chains)
		free(slot->val);
	map_release(&r->chains);
	map_release(&r->leaders);
}

static void check_single_leader(struct run *r, const struct shard *s, unsigned node)
{
	uint64_t key = (uint64_t)s->id << 48 ^ s->term;
	unsigned i;
	void *was;

	if (s->role != RAFT_GROUP_LEADER)
		return;
	was = map_put(&r->leaders, key, &r->cluster.nodes[node]);
	if (was && was != &r->cluster.nodes[node])
		run_fail(r, "shard %u has two leaders in term %" PRIu64, s->id, s->term);
	for (i = 1; i <= r->cluster.cfg.nodes; i++)
		if (i != node && chaos_is_leader(r, i, s->id)) {
			chaos_two_leaders(r, s->id);
			break;
		}
}

/* Checks that a leader's match indexes do not exceed its followers' durable logs, and that every
 * committed entry is durable on a majority. */
static void check_durability(struct run *r, const struct shard *s, unsigned node)
{
	struct raft_group_info gi;
	unsigned i, n_durable = 0;
	uint64_t own;

	/* Entries that were durable before a wipe still count toward past commits. */
	if (r->cluster.nodes[node].wiped)
		return;
	raft_group_info(s->group, &gi);
	r->term[node][s->id] = gi.term;
	own = durable_index_in(r, &gi, node, s->id);
	r->coverage.seen[COVER_TRUNCATED] += own < r->stored[node][s->id];
	r->coverage.seen[COVER_SINGLE_VOTER] += gi.n_voters == 1 && r->cluster.cfg.nodes > 1;
	r->stored[node][s->id] = own;
	for (i = 0; i < gi.n_voters; i++) {
		unsigned peer = net_sim_node(r->cluster.net, gi.voters[i]);
		uint64_t *stored = &r->stored[peer][s->id];

		if (peer != node && gi.role == RAFT_GROUP_LEADER && gi.match[i] > *stored &&
		    gi.match[i] > r->retired[peer][s->id] && r->term[peer][s->id] <= gi.term)
			run_fail(r,
				 "shard %u: leader %u counts %" PRIu64
				 " entries at node %u, which has %" PRIu64,
				 s->id, node, gi.match[i], peer, *stored);
		n_durable += *stored >= gi.commit_index ||
			     r->retired[peer][s->id] >= gi.commit_index;
	}
	/* A follower's configuration may be older than the one under which its leader committed. */
	if (gi.role != RAFT_GROUP_LEADER &&
	    (r->p.weight[FAULT_MEMBER] || r->p.weight[FAULT_CORRUPT]))
		return;
	/* Entry 1 is the bootstrap configuration, which every replica starts with. */
	if (gi.commit_index > 1 && gi.conf_committed && n_durable <= gi.n_voters / 2)
		run_fail(r,
			 "shard %u: node %u commits index %" PRIu64
			 ", which only %u of %u voters have",
			 s->id, node, gi.commit_index, n_durable, gi.n_voters);
}

static void check_applied_state(struct run *r, const struct shard *s, unsigned node)
{
	const struct store_meta *m = store_meta(s->store);
	uint64_t key = (uint64_t)s->id << 48 ^ m->applied_index;
	struct applied_state *p = map_get(&r->chains, key);

	if (!p) {
		p = xcalloc(1, sizeof *p);
		memcpy(p->chain, m->chain, 32);
		p->next_offset = m->next_offset;
		p->clock = m->clock;
		p->node = node;
		map_put(&r->chains, key, p);
		return;
	}
	if (memcmp(p->chain, m->chain, 32) || p->next_offset != m->next_offset ||
	    p->clock != m->clock)
		run_fail(r, "shard %u at index %" PRIu64 ": node %u has diverged from node %u",
			 s->id, m->applied_index, node, p->node);
}

/* Checks that no cursor in the shard is ahead of the cursor that the device has stored. */
static void check_cursors(struct run *r, struct shard *s, unsigned node)
{
	unsigned i, k;

	for (i = 0; i < r->p.accounts; i++) {
		if (!fsm_key_readable(&s->fsm, r->ids[i]))
			continue;
		for (k = 0; k < r->p.devices[i]; k++) {
			struct device *d = r->devices[i][k];
			uint64_t cursor;

			if (!d || !d->device ||
			    !account_device_epoch(&s->fsm, d->account, d->device))
				continue;
			cursor = account_device_cursor(&s->fsm, d->account, d->device);
			if (cursor > d->store.state.meta.cursor)
				run_fail(r,
					 "node %u has cursor %" PRIu64
					 " of device %u.%u, which stored %" PRIu64,
					 node, cursor, i, k + 1, d->store.state.meta.cursor);
		}
	}
}

/* Checks that a replica's checkpoint index and generation never decrease. */
static void check_journal(struct run *r, const struct shard *s, unsigned node)
{
	const struct journal_shard *js = journal_shard(node_journal(s->node), s->id);
	uint64_t *checkpoint = &r->checkpoint_index[node][s->id];
	uint32_t *generation = &r->replica_generation[node][s->id];

	r->coverage.seen[COVER_INSTALLED] += js->generation > *generation && js->checkpoint_index;
	/* Removing a replica resets its checkpoint index to 0 in a new generation. */
	if (((js->checkpoint_index < *checkpoint &&
	      (js->checkpoint_index || js->generation == *generation)) ||
	     js->generation < *generation) &&
	    !r->cluster.nodes[node].corrupt)
		run_fail(r,
			 "node %u shard %u: the checkpoint index went from %" PRIu64 " to %" PRIu64
			 " and the generation from %u to %u",
			 node, s->id, *checkpoint, js->checkpoint_index, *generation,
			 js->generation);
	*checkpoint = js->checkpoint_index;
	*generation = js->generation;
}

/* Tracks the retirement and creation of a replica. Returns true if the node has none. */
static bool track_absence(struct run *r, const struct shard *s, unsigned node)
{
	bool *was = &r->absent[node][s->id];

	if (s->absent && !*was) {
		r->coverage.seen[COVER_RETIRED]++;
		r->retired[node][s->id] = r->stored[node][s->id];
		r->stored[node][s->id] = 0;
		r->applied[node][s->id] = UINT64_MAX;
		r->compacted[node][s->id] = 0;
	}
	r->coverage.seen[COVER_CREATED] += !s->absent && *was;
	*was = s->absent;
	return s->absent;
}

/* Only deferrable commands are held back, and for one period at most (decision 93). The second
 * period allows for a fast or slow clock and a late timer. */
static void check_deferral(struct run *r, const struct shard *s, unsigned node)
{
	struct deferred_batch *d = &r->deferrals[node][s->id];
	const struct batch *b = s->batches ? &s->batches->open : NULL;
	uint64_t now_us = r->cluster.sim.now_us;

	if (!b || !b->n || b->is_due)
		return;
	r->coverage.seen[COVER_DEFERRED]++;
	for (unsigned i = 0; i < b->n; i++)
		if (b->waiters[i].deferral == DEFER_NEVER)
			run_fail(r, "shard %u: node %u defers a command that must not wait", s->id,
				 node);
	if (d->nonce != get_u64(b->bytes.data) ||
	    d->since_us <= r->cluster.sim.paused_until_us[node])
		*d = (struct deferred_batch){ get_u64(b->bytes.data), now_us };
	else if (now_us - d->since_us > 2000 * PROPOSAL_DEFER_MS)
		run_fail(r, "shard %u: node %u has deferred a command for %" PRIu64 " us", s->id,
			 node, now_us - d->since_us);
}

/* The controller would remove the replicas of a bootstrap node that its table does not list. */
static void check_node_table(struct run *r, unsigned node)
{
	const struct node *n = r->cluster.nodes[node].node;
	const struct node_table *table = node_table_get(n);
	uint64_t missing = node_config(n)->meta.bootstrap_nodes & ~table->bootstrap_nodes;

	if (table->epoch && missing)
		run_fail(r, "the node table of node %u lacks the bootstrap nodes 0x%" PRIx64, node,
			 missing);
}

void replicas_check(struct run *r, unsigned node)
{
	struct node *n = r->cluster.nodes[node].node;
	uint64_t *seen = r->coverage.seen;
	uint32_t i;

	if (node_shard_count(n) > r->shards)
		r->shards = node_shard_count(n);
	check_node_table(r, node);
	seen[COVER_JOURNAL_NEARLY_FULL] += journal_nearly_full(node_journal(n));
	seen[COVER_DISK_PRESSURE] += disk_monitor_level(n) != PRESSURE_OK;
	for (i = 0; i < node_shard_count(n); i++) {
		struct shard *s = node_shard(n, i);
		uint64_t applied;

		if (disk_monitor_shard_level(s) == PRESSURE_READONLY)
			r->readonly_us = r->cluster.sim.now_us;
		idle_check(r, s, node);
		check_deferral(r, s, node);
		check_journal(r, s, node);
		if (track_absence(r, s, node))
			continue;
		seen[COVER_FAULTY] += s->faulty;
		seen[COVER_STATE_LOST] += replica_state_lost(s);
		seen[COVER_INSTALLING] += install_running(s);
		seen[COVER_DIRTY_FULL] += !s->faulty && store_full(s->store);

		if (s->faulty && r->cluster.nodes[node].corrupt) {
			/* Entries that it acknowledged before the fault still count. */
			if (s->group)
				check_durability(r, s, node);
			continue;
		}
		if (s->faulty) {
			run_fail(r, "node %u shard %u is faulty: %s", node, i, s->fault_reason);
			continue;
		}
		check_single_leader(r, s, node);
		check_durability(r, s, node);
		history_update(r, s, node);
		applied = store_meta(s->store)->applied_index;
		if (applied == r->applied[node][i])
			continue;
		r->applied[node][i] = applied;
		check_applied_state(r, s, node);
		check_cursors(r, s, node);
		if (store_meta(s->store)->next_offset <= r->history[i].n)
			consumer_workload_observe(r, &s->fsm);
	}
}

bool replicas_converged(struct run *r)
{
	unsigned node, leaders;
	uint32_t i;

	for (i = 0; i < node_shard_count(r->cluster.nodes[1].node); i++) {
		uint64_t applied = 0;

		leaders = 0;
		for (node = 1; node <= r->cluster.cfg.nodes; node++) {
			struct shard *s;
			struct raft_group_info gi;

			if (!run_replica_healthy(r, node, i)) {
				if (r->cluster.nodes[node].corrupt)
					continue;
				return false;
			}
			s = node_shard(r->cluster.nodes[node].node, i);
			raft_group_info(s->group, &gi);
			leaders += s->role == RAFT_GROUP_LEADER;
			if (r->cluster.nodes[node].corrupt)
				continue;
			/* A follower may keep surplus entries from a deposed leader until the
			 * next append, which never comes on an idle shard. */
			if ((node > 1 && gi.commit_index != applied) ||
			    (s->role == RAFT_GROUP_LEADER && gi.last_index != gi.commit_index))
				return false;
			applied = gi.commit_index;
			if (store_meta(s->store)->applied_index != applied)
				return false;
		}
		if (leaders != 1)
			return false;
	}
	return true;
}

void replicas_trace(struct run *r)
{
	unsigned node;
	uint32_t i;

	for (node = 1; node <= r->cluster.cfg.nodes; node++) {
		struct node *n = r->cluster.nodes[node].node;
		struct journal_stats js;

		if (!n)
			continue;
		journal_stats(node_journal(n), &js);
		sim_trace(&r->cluster.sim,
			  "node %u journal: %" PRIu64 " files, %" PRIu64 " used, %" PRIu64
			  " bytes queued, idle %d",
			  node, js.files, js.files_used, js.queued_bytes,
			  journal_idle(node_journal(n)));
		for (i = 0; i < node_shard_count(n); i++) {
			struct raft_group_info gi;

			if (!shard_is_healthy(node_shard(n, i)))
				continue;
			raft_group_info(node_shard(n, i)->group, &gi);
			sim_trace(&r->cluster.sim,
				  "node %u shard %u role %d term %" PRIu64 " last %" PRIu64
				  " commit %" PRIu64 " applied %" PRIu64 " durable %" PRIu64
				  " journal from %" PRIu64 " checkpoint %" PRIu64 " install %s",
				  node, i, gi.role, gi.term, gi.last_index, gi.commit_index,
				  store_meta(node_shard(n, i)->store)->applied_index,
				  node_shard(n, i)->durable_index,
				  journal_shard(node_journal(n), i)->first_index,
				  journal_shard(node_journal(n), i)->checkpoint_index,
				  install_state(node_shard(n, i)) ?
					  install_state(node_shard(n, i)) :
					  "-");
		}
	}
}

struct rows {
	uint64_t hash, n;
};

static bool add_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct rows *w = arg;
	uint64_t v[4] = { w->hash, xxh3(key, klen), xxh3(val, len), w->n++ };

	w->hash = xxh3(v, sizeof v);
	return true;
}

void replicas_check_end(struct run *r)
{
	/* Tables 28 and 29 hold the store's compaction and trim requests. */
	static const unsigned tables[] = { T_ACCOUNT,
					   T_DEVICE,
					   T_DEDUPE,
					   T_CLUSTER_META,
					   T_NODE,
					   T_RETENTION_POLICY,
					   T_DEDUPE_RESULT,
					   T_CONSUMER,
					   T_CONSUMER_INDEX,
					   T_TRANSFER,
					   T_FORMER_OWNERS,
					   T_DEPARTED,
					   28,
					   29 };
	struct node_shard_info first, info;
	uint64_t rows[sizeof tables / sizeof *tables] = { 0 };
	unsigned node, t;
	uint32_t i;

	for (i = 0; i < node_shard_count(r->cluster.nodes[1].node); i++) {
		for (node = 1; node <= r->cluster.cfg.nodes; node++) {
			struct node *n = r->cluster.nodes[node].node;
			struct err e = { 0 };

			if (r->cluster.nodes[node].corrupt)
				continue;
			node_shard_info(n, i, &info);
			if (node == 1)
				first = info;
			else if (memcmp(info.root, first.root, 32) ||
				 info.records != first.records || info.clock != first.clock)
				run_fail(r,
					 "shard %u: nodes 1 and %u end with "
					 "different roots",
					 i, node);
			for (t = 0; t < sizeof tables / sizeof *tables; t++) {
				struct rows w = { 0 };

				if (row_walk(node_shard(n, i)->store, tables[t], add_row, &w, &e))
					run_fail(r, "node %u shard %u: %s", node, i, e.msg);
				if (node == 1)
					rows[t] = w.hash;
				else if (rows[t] != w.hash)
					run_fail(r,
						 "shard %u table %u differs "
						 "on node %u",
						 i, tables[t], node);
			}
		}
	}
}
