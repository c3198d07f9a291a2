/* Runs one seed: starts the cluster and the workloads, injects faults, heals them, waits for the
 * cluster to converge, repairs a corrupt node, and runs the final checks. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/node_table.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/node_info.h"
#include "consensus/replica/install.h"
#include "consensus/replica/repair.h"
#include "consensus/replica/replica.h"
#include "consensus/retention/retention.h"
#include "consensus/runtime/node_core.h"
#include "services/account/account_fsm.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define READY_US 30000000
#define STUCK_US 60000000  /* the run fails after this long without progress */
#define REPAIR_US 60000000 /* time limit for repairing a corrupt node */

void run_fail(struct run *r, const char *fmt, ...)
{
	char text[sizeof r->cluster.failure];
	va_list ap;

	va_start(ap, fmt);
	vsnprintf(text, sizeof text, fmt, ap);
	va_end(ap);
	sim_cluster_fail(&r->cluster, "%s", text);
}

static bool failed(const struct run *r)
{
	return r->cluster.failure[0];
}

static void on_polled(void *arg, unsigned node)
{
	replicas_check(arg, node);
	auditor_check(arg, node);
}

bool run_replica_healthy(const struct run *r, unsigned node, uint32_t shard)
{
	const struct node *n = r->cluster.nodes[node].node;

	return n && shard < node_shard_count(n) && shard_is_healthy(node_shard(n, shard)) &&
	       !replica_is_retiring(node_shard(n, shard));
}

static bool all_up(const struct run *r)
{
	for (unsigned i = 1; i <= r->cluster.cfg.nodes; i++)
		if (!r->cluster.nodes[i].corrupt && !sim_cluster_is_up(&r->cluster, i))
			return false;
	return true;
}

static bool step_until(struct run *r, bool (*done)(struct run *r), uint64_t us)
{
	uint64_t end = r->cluster.sim.now_us + us;

	while (r->cluster.sim.now_us < end && !failed(r)) {
		if (done && done(r))
			return true;
		if (!sim_cluster_step(&r->cluster))
			break;
	}
	return !done;
}

static bool ready(struct run *r)
{
	if (!all_up(r))
		return false;
	for (unsigned i = 1; i <= r->cluster.cfg.nodes; i++)
		if (!r->cluster.nodes[i].corrupt && !node_ready(r->cluster.nodes[i].node))
			return false;
	return true;
}

/* ---- convergence ------------------------------------------------------------------ */

static bool device_converged(struct run *r, const struct device *d)
{
	uint32_t shard = node_shard_of(r->cluster.nodes[1].node, d->account);
	struct fsm *m = &node_shard(r->cluster.nodes[1].node, shard)->fsm;
	uint64_t end;

	if (!run_replica_healthy(r, 1, shard) || !fsm_key_readable(m, d->account))
		return false;
	end = account_inbox_end(m, d->account);
	return device_settled(d) && d->store.state.meta.cursor == end &&
	       account_device_cursor(m, d->account, d->device) == end;
}

/* All nodes are upgraded by now, so the feature level must rise unless a node is corrupt. */
static bool features_converged(struct run *r)
{
	unsigned i;

	for (i = 1; i <= r->cluster.cfg.nodes; i++)
		if (r->cluster.nodes[i].corrupt)
			return true;
	for (i = 1; i <= r->cluster.cfg.nodes; i++)
		if (feature_level(r->cluster.nodes[i].node) !=
		    FEATURE_MAX + r->cluster.cfg.next_version)
			return false;
	return true;
}

static bool erasure_pending(const struct run *r)
{
	return r->p.erase_us && !r->erasure_acked;
}

static bool bit_flips_repaired(struct run *r)
{
	unsigned i;

	for (i = 1; i <= r->cluster.cfg.nodes; i++)
		if (!r->cluster.nodes[i].corrupt && !sim_cluster_flips_repaired(&r->cluster, i))
			return false;
	return true;
}

/* Every node's copy of the node table must list each node that has moved at its new address. */
static bool addresses_converged(const struct run *r)
{
	const struct sim_cluster *cluster = &r->cluster;

	for (unsigned i = 1; i <= cluster->cfg.nodes; i++) {
		const char *address = net_sim_new_address(cluster->net, i);

		for (unsigned k = 1; address && k <= cluster->cfg.nodes; k++) {
			const struct sim_node *sn = &cluster->nodes[k];

			if (!cluster->nodes[i].corrupt && !sn->corrupt &&
			    strcmp(node_table_get(sn->node)->rows[i].address, address))
				return false;
		}
	}
	return true;
}

/* Retention would keep appending entries, so the replicas would never become idle. */
static void stop_retention(struct run *r)
{
	r->cluster.cfg.node.retention.enabled = false;
	for (unsigned i = 1; i <= r->cluster.cfg.nodes; i++)
		if (r->cluster.nodes[i].node)
			retention_disable(r->cluster.nodes[i].node);
}

static bool converged(struct run *r)
{
	unsigned i, k;

	if (r->cluster.sim.events % 64 || !all_up(r) || erasure_pending(r) ||
	    !move_workload_converged(r) || !hold_workload_converged(r))
		return false;
	stop_retention(r);
	for (i = 0; i < r->p.accounts; i++)
		for (k = 0; k < r->p.devices[i]; k++)
			if (!device_converged(r, r->devices[i][k]))
				return false;
	/* ready() scans the slot table, so it follows the checks that usually fail. */
	if (!bit_flips_repaired(r) || !ready(r) || !features_converged(r) ||
	    !group_workload_converged(r) || !consumer_workload_converged(r) ||
	    !key_workload_converged(r) || !media_workload_converged(r) ||
	    !push_workload_converged(r) || !auditor_converged(r) || !addresses_converged(r) ||
	    !tier_workload_converged(r))
		return false;
	r->upgraded = r->p.old_nodes != 0;
	return replicas_converged(r);
}

/* Counts completed snapshot installs as progress, but at most two per replica, so that an
 * endless series of installs is detected as a hang. */
static uint64_t installs(const struct run *r)
{
	const struct sim_cluster_config *cfg = &r->cluster.cfg;
	uint64_t n = 0, limit = 2ull * cfg->nodes * r->shards;
	unsigned i;

	for (i = 1; i <= cfg->nodes; i++)
		if (sim_cluster_is_up(&r->cluster, i))
			n += install_completed_count(r->cluster.nodes[i].node);
	return n < limit ? n : limit;
}

/* An erasure waits for the compaction of every segment on every replica and in the bucket. The
 * limit detects an endless series of compactions as a hang. */
static uint64_t compactions(const struct run *r)
{
	uint64_t n = r->cluster.bucket.n_puts + r->cluster.bucket.n_removed;

	for (uint32_t shard = 0; shard < r->shards; shard++)
		n += r->history[shard].compactions;
	return n < 10000 ? n : 10000;
}

/* An erasure also waits for the trims of the segments that precede its records. */
static uint64_t trimmed_records(const struct run *r)
{
	uint64_t n = 0;

	for (uint32_t shard = 0; shard < r->shards; shard++)
		n += r->history[shard].trim_logged;
	return min_u64(n, 100000);
}

/* Counts downloaded snapshot data as progress, because the rate limit can make a download last
 * longer than STUCK_US. Only each replica's maximum counts, so that downloading the same data
 * repeatedly is detected as a hang. */
static uint64_t snapshot_chunks(struct run *r)
{
	uint64_t total = 0;

	for (unsigned i = 1; i <= r->cluster.cfg.nodes; i++)
		for (uint32_t shard = 0; shard < r->shards; shard++) {
			const struct node *n = r->cluster.nodes[i].node;
			uint64_t *max = &r->snapshot_bytes_max[i][shard];

			if (n && shard < node_shard_count(n))
				*max = max_u64(*max, install_bytes_present(node_shard(n, shard)));
			total += *max;
		}
	sim_trace(&r->cluster.sim, "snapshot downloads have reached %" PRIu64 " bytes", total);
	return total / SNAPSHOT_CHUNK_SIZE;
}

/* Runs until the cluster converges, without a fixed deadline because networks and snapshots may
 * be slow. Returns false after STUCK_US without progress. */
static bool quiesce(struct run *r)
{
	uint64_t previous, progress = 0;

	do {
		previous = progress;
		if (step_until(r, converged, STUCK_US))
			return true;
		progress = r->check.acked + r->check.refused + r->check.delivered +
			   r->check.workload_responses + push_workload_request_count(r) +
			   r->coverage.seen[COVER_MOVED_RECORD] + installs(r) + snapshot_chunks(r) +
			   compactions(r) + trimmed_records(r) + 1;
	} while (progress != previous && !failed(r));
	return false;
}

static void report_hang(struct run *r)
{
	unsigned i, k;

	replicas_trace(r);
	for (i = 1; i <= r->cluster.cfg.nodes; i++)
		if (!r->cluster.nodes[i].corrupt &&
		    (!sim_cluster_is_up(&r->cluster, i) || !node_ready(r->cluster.nodes[i].node))) {
			run_fail(r, "node %u is not ready", i);
			return;
		}
	for (i = 0; i < r->p.accounts; i++)
		for (k = 0; k < r->p.devices[i]; k++) {
			struct device *d = r->devices[i][k];

			if (d->client && device_converged(r, d))
				continue;
			run_fail(r,
				 "device %u.%u does not settle: %s (%s), %zu "
				 "in the outbox, cursor %" PRIu64 " of %" PRIu64,
				 i, k + 1,
				 d->client ? delivery_state_name(delivery_state(d->client)) :
					     "crashed",
				 d->client ? delivery_reason(d->client) : "",
				 d->client ? delivery_outbox_len(d->client) : 0,
				 d->store.state.meta.cursor,
				 d->client ? delivery_inbox_end(d->client) : 0);
			return;
		}
	if (!bit_flips_repaired(r))
		run_fail(r, "a flipped bit was not repaired");
	else if (!addresses_converged(r))
		run_fail(r, "a node table lacks the new address of a node");
	else if (erasure_pending(r))
		run_fail(r, "the account was not erased");
	else if (!move_workload_converged(r))
		run_fail(r, "a slot move did not finish");
	else if (!hold_workload_converged(r))
		run_fail(r, "a hold was not released, or an erasure was not attested");
	else if (!group_workload_converged(r))
		run_fail(r, "group requests or fan-out did not complete");
	else if (!key_workload_converged(r))
		run_fail(r, "key directory requests did not complete");
	else if (!push_workload_converged(r))
		run_fail(r, "push notifications did not complete");
	else if (!auditor_converged(r))
		run_fail(r, "some records are not under a trusted checkpoint");
	else if (!consumer_workload_converged(r))
		run_fail(r, "a replica is missing or did not inherit the consumer groups");
	else if (!tier_workload_converged(r))
		run_fail(r, "an upload, an eviction or a sweep did not finish");
	else if (!media_workload_idle(r))
		run_fail(r, "media requests did not complete");
	else if (!media_workload_converged(r))
		run_fail(r, "the media stores do not match the log");
	else
		run_fail(r, "the replicas did not converge");
}

/* ---- repair -------------------------------------------------------------------- */

static bool all_replicas_healthy(const struct run *r, unsigned node)
{
	uint32_t i;

	if (!sim_cluster_is_up(&r->cluster, node))
		return false;
	for (i = 0; i < r->shards; i++)
		if (!run_replica_healthy(r, node, i))
			return false;
	return true;
}

/* Requests a rebuild of every replica on the last node, because corruption that was never read
 * goes undetected. Returns true once all have a new generation. */
static bool rebuild_replicas(struct run *r)
{
	unsigned node = r->cluster.cfg.nodes;
	struct node *n = r->cluster.nodes[node].node;
	uint32_t i;
	bool all = true;

	if (r->cluster.sim.events % 16 || !all_replicas_healthy(r, node))
		return false;
	for (i = 0; i < node_shard_count(n); i++) {
		if (journal_shard(node_journal(n), i)->generation > r->generation_before_repair[i])
			continue;
		node_repair(n, i, NULL);
		all = false;
	}
	return all;
}

/* Returns true if the leaders report every node as a voter of every shard. */
static bool all_nodes_are_voters(const struct run *r)
{
	struct raft_group_info gi;
	unsigned node;
	uint32_t i, led = 0;

	for (i = 0; i < r->shards; i++)
		for (node = 1; node <= r->cluster.cfg.nodes; node++) {
			if (!chaos_is_leader(r, node, i))
				continue;
			raft_group_info(node_shard(r->cluster.nodes[node].node, i)->group, &gi);
			led += gi.conf_committed && gi.n_voters == r->cluster.cfg.nodes;
			break;
		}
	return led == r->shards;
}

/* Returns true once the replicas that lost their Raft state are replaced and vote again. */
static bool replicas_replaced(struct run *r)
{
	return r->cluster.nodes[r->cluster.cfg.nodes].bad_journal_headers ||
	       (all_replicas_healthy(r, r->cluster.cfg.nodes) && all_nodes_are_voters(r));
}

/* Checks that the corrupt node can be repaired. Skips the cases that need an operator: a wiped
 * disk, corrupt node metadata, or no valid journal header. */
static bool repair_corrupt_node(struct run *r)
{
	struct sim_node *sn = &r->cluster.nodes[r->cluster.cfg.nodes];
	uint32_t i;

	if (!sn->corrupt || sn->corrupt_meta || sn->wiped || r->cluster.cfg.nodes < 3)
		return true;
	/* Restart the node, because recovery detects journal corruption. */
	if (sn->corrupt_journal && sn->node)
		sim_cluster_crash(&r->cluster, sn->id, SIM_CRASH_POWER);
	if (sn->corrupt_journal && !step_until(r, replicas_replaced, REPAIR_US))
		return false;
	if (sn->bad_journal_headers)
		return true;
	for (i = 0; i < r->shards; i++)
		r->generation_before_repair[i] = r->replica_generation[sn->id][i];
	if (!step_until(r, rebuild_replicas, REPAIR_US))
		return false;
	sn->corrupt = false;
	r->coverage.seen[COVER_REPAIRED] += r->shards;
	if (!step_until(r, converged, STUCK_US))
		report_hang(r);
	return true;
}

static void heal(struct run *r)
{
	unsigned i, k;

	sim_trace(&r->cluster.sim, "heal");
	chaos_heal(r);
	push_workload_heal(r);
	media_workload_heal(r);
	for (i = 0; i < r->p.accounts; i++)
		for (k = 0; k < r->p.devices[i]; k++) {
			struct device *d = r->devices[i][k];

			if (!d->client)
				continue;
			delivery_resume(d->client);
			device_pump(d);
		}
}

/* Lets the Raft groups quiesce, partitions the network, and lets them quiesce again. */
static bool partition_idle_cluster(struct run *r)
{
	if (!step_until(r, idle_reached, STUCK_US))
		return false;
	idle_partition(r);
	step_until(r, NULL, rand_below(&r->rand, 4000000));
	net_sim_heal_all(r->cluster.net);
	return step_until(r, idle_reached, STUCK_US) && quiesce(r);
}

static void run_phases(struct run *r)
{
	unsigned i;

	for (i = 1; i <= r->cluster.cfg.nodes; i++) {
		if (r->p.old_nodes >> i & 1)
			r->cluster.nodes[i].old_version = true;
		sim_cluster_start(&r->cluster, i);
	}
	if (r->p.cluster.net.last_node_id)
		members_restore(r);
	if (!step_until(r, ready, READY_US)) {
		run_fail(r, "the cluster did not become ready");
		return;
	}
	if (!message_workload_setup(r)) {
		run_fail(r, "cannot create the accounts and devices");
		return;
	}
	message_workload_start(r);
	hold_workload_start(r);
	tier_workload_start(r);
	group_workload_start(r);
	key_workload_start(r);
	push_workload_start(r);
	media_workload_start(r);
	journal_purge_start(r);
	consumer_workload_start(r);
	move_workload_start(r);
	chaos_start(r);
	step_until(r, NULL, r->p.chaos_us);
	if (failed(r))
		return;
	heal(r);
	if (!quiesce(r))
		report_hang(r);
	if (!failed(r) && !repair_corrupt_node(r))
		run_fail(r, "a corrupt replica was not repaired");
	if (!failed(r) && idle_is_expected(r) && !partition_idle_cluster(r))
		run_fail(r, "the idle Raft groups did not quiesce");
	if (failed(r))
		return;
	replicas_check_end(r);
	check_end(&r->check);
	group_workload_check_end(r);
	key_workload_check_end(r);
	push_workload_check_end(r);
	media_workload_check_end(r);
	journal_purge_check_end(r);
	consumer_workload_check_end(r);
	move_workload_check_end(r);
	hold_workload_check_end(r);
	tier_workload_check_end(r);
}

static void report(struct run *r, struct run_result *out)
{
	struct sim_cluster *w = &r->cluster;
	unsigned i;

	memset(out, 0, sizeof *out);
	out->ok = !failed(r);
	memcpy(out->failure, w->failure, sizeof out->failure);
	out->trace_hash = w->sim.trace_hash;
	out->events = w->sim.events;
	out->sim_us = w->sim.now_us;
	out->sends = r->check.n_sends;
	out->acked = r->check.acked;
	out->refused = r->check.refused;
	out->delivered = r->check.delivered;
	out->reads = r->check.reads_done;
	out->pages = r->check.pages;
	for (i = 0; i < FAULTS; i++) {
		r->coverage.faults[i] = r->faults.injected[i];
		out->faults += r->faults.injected[i];
	}
	out->crashes = w->crashes + w->kills + w->fatal_exits;
	out->gaps = r->check.gaps;
	for (i = 0; i < RUN_SHARDS_MAX; i++) {
		out->trimmed += r->history[i].trimmed;
		out->compactions += r->history[i].compactions;
	}
	out->lost = r->check.lost;
	out->duplicated = r->check.duplicated;
	out->reordered = r->check.reordered;
	r->coverage.seen[COVER_POWER] = w->crashes;
	r->coverage.seen[COVER_KILL] = w->kills;
	r->coverage.seen[COVER_DISK_EXIT] = w->fatal_exits;
	r->coverage.seen[COVER_RESTART] = r->faults.restarts;
	r->coverage.seen[COVER_WIPED] = r->faults.wipes;
	r->coverage.seen[COVER_BIT_FLIP] = r->faults.bit_flips;
	r->coverage.seen[COVER_UPGRADED] = r->upgraded;
	r->coverage.seen[COVER_DUP_ACK] = r->check.resolved_dup;
	r->coverage.seen[COVER_PAGE] = r->check.pages;
	r->coverage.seen[COVER_REFUSED] = r->check.refused;
	r->coverage.seen[COVER_CONN_BROKEN] = w->breaks;
	r->coverage.seen[COVER_CONN_REFUSED] = w->refused;
	out->coverage = r->coverage;
}

static void on_started(void *arg, unsigned node)
{
	auditor_node_started(arg, node);
	push_workload_node_started(arg, node);
	media_workload_node_started(arg, node);
}

static void on_down(void *arg, unsigned node)
{
	media_workload_node_down(arg, node);
	chaos_node_down(arg, node);
}

void run_seed(uint64_t seed, bool verbose, struct run_result *out)
{
	struct run *r = xcalloc(1, sizeof *r);
	unsigned i, k;

	params_draw(&r->p, seed);
	r->shards = r->p.cluster.node.shards;
	rand_seeded(&r->rand, seed * 31 + 7);
	sim_cluster_init(&r->cluster, &r->p.cluster);
	r->cluster.sim.verbose = verbose;
	r->cluster.arg = r;
	r->cluster.started = on_started;
	r->cluster.down = on_down;
	r->cluster.polled = on_polled;
	chaos_init(r);
	check_init(&r->check, r);
	replicas_init(r);
	auditor_init(r);
	memset(r->applied, 0xff, sizeof r->applied);
	run_phases(r);
	report(r, out);
	r->over = r->quiet = r->faults.over = r->faults.healed = true;
	for (i = 0; i < r->p.accounts; i++)
		for (k = 0; k < r->p.devices[i]; k++)
			if (r->devices[i][k] && r->devices[i][k]->client)
				device_crash(r->devices[i][k]);
	media_workload_stop(r);
	sim_cluster_release(&r->cluster);
	message_workload_release(r);
	group_workload_release(r);
	key_workload_release(r);
	push_workload_release(r);
	media_workload_release(r);
	consumer_workload_release(r);
	check_release(&r->check);
	replicas_release(r);
	auditor_release(r);
	history_release(r);
	free(r);
}
