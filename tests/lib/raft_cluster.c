/* Nodes, checkpoints, snapshot installs and the event loop of the simulated Raft cluster. See
 * raft_cluster.h for the interface and raft_invariants.c for the checks. */
#include "tests/lib/raft_cluster.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "consensus/raft/raft_impl.h"
#include "consensus/transport/message_type.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define FILE_BYTES (256u << 10)
#define RING_BYTES (64u << 20)
#define CKPT_WRITE_US 5000

const struct net_sim_config raft_cluster_fast_net = {
	.delay_min_us = 50,
	.delay_max_us = 400,
};

/* ---- Node event handling ---- */

static void node_poll(struct raft_node *n);

struct timer {
	struct raft_node *n;
	uint64_t boot_count, at_us;
};

static void on_timer(void *arg)
{
	struct timer t = *(struct timer *)arg;
	struct raft_node *n = t.n;

	free(arg);
	if (!n->alive || n->boot_count != t.boot_count || n->timer_us != t.at_us)
		return;
	n->timer_us = UINT64_MAX;
	if (n->cluster->sim.now_us / 1000 >= raft_group_deadline_ms(n->group))
		raft_group_timeout(n->group);
}

static void arm_timer(struct raft_node *n)
{
	uint64_t now = n->cluster->sim.now_us, at, ms = raft_group_deadline_ms(n->group);
	struct timer *t;

	at = journal_tick(n->journal, now);
	if (ms < at / 1000)
		at = ms * 1000;
	if (at <= now)
		at = now + 1;
	if (at == UINT64_MAX || at >= n->timer_us)
		return;
	n->timer_us = at;
	t = xmalloc(sizeof *t);
	*t = (struct timer){ n, n->boot_count, at };
	sim_after(&n->cluster->sim, (int)n->id, at - now, on_timer, t);
}

static void node_poll(struct raft_node *n)
{
	unsigned rounds = 0;

	if (!n->alive)
		return;
	while (raft_group_wants_run(n->group)) {
		raft_group_run(n->group);
		if (++rounds > 100000)
			raft_cluster_fail(n->cluster, "node %u: the group never becomes idle",
					  n->id);
	}
	if (n->group->stopped)
		raft_cluster_fail(n->cluster, "node %u: its group stopped", n->id);
	journal_flush(n->journal);
	n->net->ops->flush(n->net);
	arm_timer(n);
}

static void on_message(void *arg, uint64_t peer, const uint8_t *p, size_t len)
{
	struct raft_node *n = arg;
	struct err e = { 0 };

	AN(len > RAFT_MSG_HEADER && p[0] == MSG_RAFT);
	AN(get_u32(p + 1) == CLUSTER_SHARD);
	if (raft_group_receive(n->group, peer, p + RAFT_MSG_HEADER, len - RAFT_MSG_HEADER, &e))
		raft_cluster_fail(n->cluster, "node %u rejected a message from %" PRIu64 ": %s",
				  n->id, peer, e.msg);
}

static void on_up(void *arg, uint64_t peer)
{
	raft_group_peer_up(((struct raft_node *)arg)->group, peer);
}

static void on_down(void *arg, uint64_t peer)
{
	raft_group_peer_down(((struct raft_node *)arg)->group, peer);
}

static void on_fatal(void *arg, const struct err *e)
{
	struct raft_node *n = arg;

	raft_cluster_fail(n->cluster, "node %u: journal: %s", n->id, e->msg);
}

/* ---- Checkpoints ---- */

/* The argument of a scheduled event. The event is ignored if the node has restarted since. */
struct node_event {
	struct raft_node *n;
	uint64_t boot_count, index, term, at_us;
};

static void on_ckpt_recorded(struct journal_req *r)
{
	struct raft_node *n = r->arg;

	n->recording_ckpt = false;
	n->recorded_index = n->req_index;
	raft_group_checkpointed(n->group, n->req_index, n->req_term);
	journal_hold(n->journal, CLUSTER_SHARD, raft_group_needed_index(n->group));
}

static void start_installs(struct raft_node *leader);

/* Returns the index up to which the node's journal may release entries. By default this is the
 * lowest checkpoint of all nodes, so that no node needs a snapshot. With a small journal that
 * would stall the group, and membership tests have snapshots, so both use the node's own. */
static uint64_t releasable_index(const struct raft_cluster *cluster, const struct raft_node *n)
{
	uint64_t low = UINT64_MAX;
	unsigned i;

	if (cluster->cfg.ring_bytes || cluster->cfg.bootstrap_nodes)
		return n->ckpt_index;
	for (i = 1; i <= cluster->cfg.nodes; i++)
		if (cluster->nodes[i].ckpt_index < low)
			low = cluster->nodes[i].ckpt_index;
	return low;
}

static void ckpt_written(void *arg)
{
	struct node_event c = *(struct node_event *)arg;
	struct raft_node *n = c.n;
	uint64_t low;

	free(arg);
	if (!n->alive || n->boot_count != c.boot_count)
		return;
	if (n->installing)
		return;
	n->ckpt_index = c.index;
	n->ckpt_term = c.term;
	low = releasable_index(n->cluster, n);
	if (n->recording_ckpt || !low || low > n->applied || low == n->recorded_index)
		return;
	n->recording_ckpt = true;
	n->req_index = low;
	n->req_term = n->cluster->history[low].term;
	n->ckpt_req = (struct journal_req){ .shard = CLUSTER_SHARD,
					    .has_checkpoint = true,
					    .checkpoint_index = low,
					    .checkpoint_term = n->req_term,
					    .cb = on_ckpt_recorded,
					    .arg = n };
	AZ(journal_submit(n->journal, &n->ckpt_req));
}

static void on_ckpt_timer(void *arg)
{
	struct node_event *c = arg;
	struct raft_node *n = c->n;

	if (!n->alive || n->boot_count != c->boot_count) {
		free(c);
		return;
	}
	if (n->cluster->cfg.bootstrap_nodes)
		start_installs(n);
	raft_group_send_needed_index(n->group);
	journal_hold(n->journal, CLUSTER_SHARD, raft_group_needed_index(n->group));
	/* Like a real node, checkpoint periodically and when the journal fills up. Do so even
	 * without new entries, because the slowest node's checkpoint may have advanced. */
	if (n->applied && (n->cluster->sim.now_us >= c->at_us ||
			   journal_pinned_by(n->journal) == CLUSTER_SHARD)) {
		struct node_event *written = xmalloc(sizeof *written);

		*written = (struct node_event){ n, n->boot_count, n->applied, n->applied_term, 0 };
		sim_after(&n->cluster->sim, (int)n->id, CKPT_WRITE_US, ckpt_written, written);
	}
	if (n->cluster->sim.now_us >= c->at_us)
		c->at_us = n->cluster->sim.now_us +
			   1000 * (n->cluster->cfg.checkpoint_ms / 2 +
				   rand_below(&n->rand, n->cluster->cfg.checkpoint_ms));
	sim_after(&n->cluster->sim, (int)n->id, 50000, on_ckpt_timer, c);
}

/* ---- Helpers ---- */

static unsigned bootstrap_count(const struct raft_cluster *cluster)
{
	return cluster->cfg.bootstrap_nodes ? cluster->cfg.bootstrap_nodes : cluster->cfg.nodes;
}

static void drop_reads(struct raft_group *g)
{
	reads_fail_all(g, ERR_UNAVAILABLE);
	reads_run(g); /* the callbacks free the reads */
}

/* ---- Simulated snapshot installs ----
 *
 * No data is transferred. The follower writes an install record for the leader's checkpoint to
 * its journal, and then reopens its group. */

static int open_group(struct raft_cluster *cluster, struct raft_node *n, struct err *e);

static void install_reopen(void *arg)
{
	struct node_event c = *(struct node_event *)arg;
	struct raft_node *n = c.n;
	struct err e = { 0 };

	free(arg);
	if (!n->alive || n->boot_count != c.boot_count)
		return;
	drop_reads(n->group);
	raft_group_close(n->group);
	n->ckpt_index = n->recorded_index = c.index;
	n->ckpt_term = c.term;
	if (open_group(n->cluster, n, &e))
		raft_cluster_fail(n->cluster, "node %u: raft_group_open after an install: %s",
				  n->id, e.msg);
	raft_group_report_match_later(n->group);
	n->installing = false;
	n->cluster->stats.installs++;
}

static void install_recorded(struct journal_req *r)
{
	sim_after(&((struct node_event *)r->arg)->n->cluster->sim,
		  (int)((struct node_event *)r->arg)->n->id, 1, install_reopen, r->arg);
}

static void install_try(void *arg)
{
	struct node_event *c = arg;
	struct raft_node *n = c->n;

	if (!n->alive || n->boot_count != c->boot_count) {
		free(c);
		return;
	}
	if (!raft_group_wants_snapshot(n->group, c->index, c->term)) {
		raft_group_freeze(n->group, false);
		n->installing = false;
		free(c);
		return;
	}
	if (n->recording_ckpt || !raft_group_is_idle(n->group)) {
		sim_after(&n->cluster->sim, (int)n->id, 5000, install_try, c);
		return;
	}
	raft_group_discard(n->group);
	n->install = (struct journal_req){ .shard = CLUSTER_SHARD,
					   .install_generation = ++n->generation,
					   .install_index = c->index,
					   .install_term = c->term,
					   .cb = install_recorded,
					   .arg = c };
	AZ(journal_submit(n->journal, &n->install));
}

static void start_installs(struct raft_node *leader)
{
	struct node_set lagging = raft_group_take_lagging(leader->group);
	unsigned i;

	for (i = 1; i <= leader->cluster->cfg.nodes; i++) {
		struct raft_node *n = &leader->cluster->nodes[i];
		struct node_event *c;

		if (!node_set_has(&lagging, i) || !n->alive || n->installing ||
		    !leader->recorded_index || !leader->net->ops->is_up(leader->net, i))
			continue;
		raft_group_snapshot_offered(leader->group, i, leader->recorded_index);
		if (!raft_group_wants_snapshot(
			    n->group, leader->recorded_index,
			    leader->cluster->history[leader->recorded_index].term))
			continue;
		c = xcalloc(1, sizeof *c);
		c->n = n;
		c->boot_count = n->boot_count;
		c->index = leader->recorded_index;
		c->term = leader->cluster->history[leader->recorded_index].term;
		n->installing = true;
		raft_group_freeze(n->group, true);
		sim_after(&leader->cluster->sim, (int)i, 20000, install_try, c);
	}
}

/* ---- Starting, crashing and running nodes ---- */

static void on_announce_timer(void *arg)
{
	struct node_event *c = arg;
	struct raft_node *n = c->n;

	if (!n->alive || n->boot_count != c->boot_count) {
		free(c);
		return;
	}
	raft_group_announce(n->group);
	sim_after(&n->cluster->sim, (int)n->id, 200000, on_announce_timer, c);
}

bool raft_cluster_is_member(const struct raft_cluster *cluster, unsigned node)
{
	return cluster->nodes[node].has_replica &&
	       (!cluster->conf.index ||
		conf_view_has(&cluster->conf, node, cluster->nodes[node].replica_id));
}

void raft_cluster_join(struct raft_cluster *cluster, unsigned node)
{
	struct raft_node *n = &cluster->nodes[node];

	if (n->alive)
		raft_cluster_crash(cluster, node, false);
	AN(cluster->n_old_disks < CLUSTER_OLD_DISKS_MAX);
	cluster->old_disks[cluster->n_old_disks++] = n->disk_sim;
	n->disk_sim = disk_sim_new(&cluster->sim, (int)node, rand_u64(&n->rand),
				   &cluster->cfg.disk);
	n->replica_id = rand_u64(&n->rand) | 1;
	n->has_replica = true;
	n->ckpt_index = n->ckpt_term = n->req_index = n->req_term = 0;
	n->last_at_crash = 0;
	n->generation = 0;
	raft_cluster_start(cluster, node);
}

static int open_group(struct raft_cluster *cluster, struct raft_node *n, struct err *e)
{
	struct raft_group_config gc = { .shard = CLUSTER_SHARD,
					.self = n->id,
					.replica_id = n->replica_id,
					.election_ms = cluster->cfg.election_ms,
					.heartbeat_ms = cluster->cfg.heartbeat_ms,
					.cache_bytes = cluster->cfg.cache_bytes };
	struct raft_group_boot boot = { .applied_index = n->ckpt_index,
					.applied_term = n->ckpt_term };
	unsigned i;

	if (!n->replica_id)
		for (; boot.n_voters < bootstrap_count(cluster); boot.n_voters++)
			boot.voters[boot.n_voters] = boot.n_voters + 1;
	for (i = 0; i < cluster->n_confs && cluster->confs[i].index <= n->ckpt_index; i++) {
		boot.conf = cluster->confs[i].bytes;
		boot.conf_len = cluster->confs[i].len;
		boot.conf_index = cluster->confs[i].index;
	}
	n->role = RAFT_GROUP_FOLLOWER;
	n->term = n->leader = 0;
	n->applied = n->ckpt_index;
	n->applied_term = n->ckpt_term;
	return raft_group_open(&n->group, &gc, &boot, n->journal, n->net, &cluster->sim.clock,
			       &n->rand, &raft_cluster_ops, n, e);
}

void raft_cluster_start(struct raft_cluster *cluster, unsigned node)
{
	struct raft_node *n = &cluster->nodes[node];
	struct journal_config jc = {
		.node_id = node,
		.file_size = cluster->cfg.ring_bytes ? cluster->cfg.ring_bytes / 4 : FILE_BYTES,
		.max_bytes = cluster->cfg.ring_bytes ? cluster->cfg.ring_bytes : RING_BYTES,
		.queue_bytes = 8u << 20
	};
	const struct journal_shard *js;
	struct err e = { 0 };

	AN(!n->alive && n->has_replica);
	memcpy(jc.cluster_id, "raft-sim-cluster", 16);
	n->boot_count++;
	n->timer_us = UINT64_MAX;
	n->recording_ckpt = n->installing = false;
	n->disk = disk_sim_start(n->disk_sim);
	if (journal_open(&n->journal, n->disk, &cluster->sim.clock, &jc, on_fatal, n, &e))
		raft_cluster_fail(cluster, "node %u: journal_open: %s", node, e.msg);
	js = journal_shard(n->journal, CLUSTER_SHARD);
	n->recorded_index = js->checkpoint_index;
	/* An install that the journal recorded before the crash takes effect. */
	if (js->generation && js->checkpoint_index > n->ckpt_index) {
		n->ckpt_index = js->checkpoint_index;
		n->ckpt_term = js->checkpoint_term;
	}
	n->net = net_sim_start(cluster->net, node);
	n->net->on_up = on_up;
	n->net->on_down = on_down;
	n->net->on_message = on_message;
	n->net->arg = n;
	if (open_group(cluster, n, &e))
		raft_cluster_fail(cluster, "node %u: raft_group_open: %s", node, e.msg);
	n->alive = true;
	sim_trace(&cluster->sim, "node %u starts, applied %" PRIu64, node, n->ckpt_index);
	if (cluster->cfg.bootstrap_nodes) {
		struct node_event *c = xcalloc(1, sizeof *c);

		c->n = n;
		c->boot_count = n->boot_count;
		sim_after(&cluster->sim, (int)node, 1000, on_announce_timer, c);
	}
	if (cluster->cfg.checkpoint_ms) {
		struct node_event *c = xcalloc(1, sizeof *c);

		c->n = n;
		c->boot_count = n->boot_count;
		sim_after(&cluster->sim, (int)node, 1000 * cluster->cfg.checkpoint_ms,
			  on_ckpt_timer, c);
	}
	node_poll(n);
}

void raft_cluster_start_all(struct raft_cluster *cluster)
{
	unsigned i;

	for (i = 1; i <= bootstrap_count(cluster); i++)
		raft_cluster_start(cluster, i);
}

static void node_stop(struct raft_node *n)
{
	n->alive = false;
	drop_reads(n->group);
	journal_close(n->journal); /* drops the requests in flight */
	raft_group_close(n->group);
	n->journal = NULL;
	n->group = NULL;
}

void raft_cluster_crash(struct raft_cluster *cluster, unsigned node, bool power_loss)
{
	struct raft_node *n = &cluster->nodes[node];
	uint64_t i;

	AN(n->alive);
	sim_trace(&cluster->sim, "node %u %s", node, power_loss ? "loses power" : "is killed");
	cluster->stats.crashes++;
	n->last_at_crash = n->group->durable;
	n->terms_at_crash = xrealloc(n->terms_at_crash, (n->last_at_crash + 1) * sizeof(uint64_t));
	for (i = 1; i <= n->last_at_crash; i++)
		n->terms_at_crash[i] = i <= n->group->snap_index ? cluster->history[i].term :
								   log_term(n->group, i);
	if (power_loss)
		disk_sim_crash(n->disk_sim);
	else
		disk_sim_kill(n->disk_sim);
	net_sim_stop(cluster->net, node, !power_loss);
	node_stop(n);
}

void raft_cluster_init(struct raft_cluster *cluster, const struct raft_cluster_config *cfg)
{
	unsigned i;

	AN(cfg->nodes >= 1 && cfg->nodes <= CLUSTER_NODES_MAX);
	memset(cluster, 0, sizeof *cluster);
	cluster->cfg = *cfg;
	sim_init(&cluster->sim, cfg->seed);
	cluster->sim.verbose = cfg->verbose;
	cluster->net = net_sim_new(&cluster->sim, cfg->nodes, &cfg->net);
	for (i = 1; i <= cfg->nodes; i++) {
		struct raft_node *n = &cluster->nodes[i];

		n->cluster = cluster;
		n->id = i;
		n->has_replica = i <= bootstrap_count(cluster);
		rand_seeded(&n->rand, cfg->seed * 1000 + i);
		n->disk_sim = disk_sim_new(&cluster->sim, (int)i, cfg->seed * 77 + i, &cfg->disk);
	}
}

void raft_cluster_release(struct raft_cluster *cluster)
{
	unsigned i;

	for (i = 1; i <= cluster->cfg.nodes; i++) {
		if (cluster->nodes[i].alive) {
			disk_sim_kill(cluster->nodes[i].disk_sim);
			net_sim_stop(cluster->net, i, true);
			node_stop(&cluster->nodes[i]);
		}
	}
	/* Run the remaining events. With all nodes down, they only free their arguments. */
	while (cluster->sim.n) {
		int owner;

		sim_step(&cluster->sim, &owner);
	}
	for (i = 1; i <= cluster->cfg.nodes; i++) {
		disk_sim_free(cluster->nodes[i].disk_sim);
		free(cluster->nodes[i].terms_at_crash);
	}
	for (i = 0; i < cluster->n_old_disks; i++)
		disk_sim_free(cluster->old_disks[i]);
	net_sim_free(cluster->net);
	sim_release(&cluster->sim);
	free(cluster->history);
	free(cluster->leader_of);
}

static void step(struct raft_cluster *cluster)
{
	int owner = -1;

	if (sim_step(&cluster->sim, &owner) && owner > 0)
		node_poll(&cluster->nodes[owner]);
}

void raft_cluster_run_ms(struct raft_cluster *cluster, uint64_t ms)
{
	uint64_t end = cluster->sim.now_us + ms * 1000;

	while (cluster->sim.n && cluster->sim.heap[0].at_us <= end)
		step(cluster);
	cluster->sim.now_us = end;
}

bool raft_cluster_run_until(struct raft_cluster *cluster,
			    bool (*cond)(struct raft_cluster *cluster), uint64_t max_ms)
{
	uint64_t end = cluster->sim.now_us + max_ms * 1000;

	while (!cond(cluster)) {
		if (!cluster->sim.n || cluster->sim.heap[0].at_us > end)
			return false;
		step(cluster);
	}
	return true;
}

unsigned raft_cluster_leader(const struct raft_cluster *cluster)
{
	unsigned i, best = 0;

	for (i = 1; i <= cluster->cfg.nodes; i++)
		if (cluster->nodes[i].alive && cluster->nodes[i].role == RAFT_GROUP_LEADER &&
		    (!best || cluster->nodes[i].term > cluster->nodes[best].term))
			best = i;
	return best;
}

bool raft_cluster_has_leader(struct raft_cluster *cluster)
{
	return raft_cluster_leader(cluster) != 0;
}

bool raft_cluster_settled(struct raft_cluster *cluster)
{
	unsigned i, leader = raft_cluster_leader(cluster);
	struct raft_group_info info;

	if (!leader)
		return false;
	raft_group_info(cluster->nodes[leader].group, &info);
	for (i = 1; i <= cluster->cfg.nodes; i++)
		if (cluster->nodes[i].alive && cluster->nodes[i].applied != info.last_index &&
		    !raft_cluster_left_behind(cluster, &cluster->nodes[i]))
			return false;
	return true;
}

int raft_cluster_submit(struct raft_cluster *cluster, unsigned node, unsigned n, unsigned bytes)
{
	struct entry *es[GROUP_SUBMIT_MAX];
	unsigned i;
	int rv;

	AN(n <= GROUP_SUBMIT_MAX && cluster->nodes[node].alive);
	for (i = 0; i < n; i++) {
		uint8_t *p;

		es[i] = entry_new(CLUSTER_SHARD, 9 + bytes);
		p = entry_payload(es[i]);
		p[0] = RAFT_GROUP_COMMAND;
		put_u64(p + 1, ++cluster->next_id);
		memset(p + 9, (int)cluster->next_id, bytes);
	}
	rv = raft_group_submit(cluster->nodes[node].group, es, n);
	if (rv) {
		cluster->stats.rejected += n;
		for (i = 0; i < n; i++)
			entry_unref(es[i]);
	} else {
		cluster->stats.submitted += n;
	}
	node_poll(&cluster->nodes[node]);
	return rv;
}

struct pending_read {
	struct raft_group_read r; /* must be first */
	struct raft_cluster *cluster;
	uint64_t min_index;
};

static void on_read(struct raft_group_read *r, int status, uint64_t index)
{
	struct pending_read *rd = (struct pending_read *)(void *)r;

	if (status) {
		rd->cluster->stats.reads_failed++;
	} else {
		rd->cluster->stats.reads_ok++;
		if (index < rd->min_index)
			raft_cluster_fail(rd->cluster,
					  "stale read: index %" PRIu64
					  " is below acknowledged index %" PRIu64,
					  index, rd->min_index);
	}
	free(rd);
}

void raft_cluster_read(struct raft_cluster *cluster, unsigned node)
{
	struct pending_read *rd = xcalloc(1, sizeof *rd);

	rd->r.cb = on_read;
	rd->cluster = cluster;
	rd->min_index = cluster->acked_index;
	raft_group_read_index(cluster->nodes[node].group, &rd->r);
	node_poll(&cluster->nodes[node]);
}
