/* Opens and closes a node: its built-in subsystems, its journal and its shards. */
#include "base/assert.h"
#include "consensus/client/proxy.h"
#include "consensus/client/rpc.h"
#include "consensus/client/subscription_client.h"
#include "consensus/cluster/addresses.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/cluster/time_sync.h"
#include "consensus/cluster/workers.h"
#include "consensus/health/link_health.h"
#include "consensus/health/node_health.h"
#include "consensus/leader/proposal.h"
#include "consensus/leader/query.h"
#include "consensus/leader/stream.h"
#include "consensus/metadata/bootstrap.h"
#include "consensus/metadata/level_raiser.h"
#include "consensus/metadata/registration.h"
#include "consensus/node.h"
#include "consensus/node_drain.h"
#include "consensus/node_peers.h"
#include "consensus/placement/controller.h"
#include "consensus/placement/failover.h"
#include "consensus/placement/leader_balancer.h"
#include "consensus/placement/membership_change.h"
#include "consensus/placement/replica_report.h"
#include "consensus/placement/shard_table.h"
#include "consensus/recovery/recovery_state.h"
#include "consensus/replica/checkpoint.h"
#include "consensus/replica/conflict.h"
#include "consensus/replica/consistency.h"
#include "consensus/replica/discarded.h"
#include "consensus/replica/install.h"
#include "consensus/replica/repair.h"
#include "consensus/replica/replica.h"
#include "consensus/replica/reversion.h"
#include "consensus/replica/runner.h"
#include "consensus/replica/scrub_node.h"
#include "consensus/replica/snapshot_sender.h"
#include "consensus/reshard/driver.h"
#include "consensus/retention/distributor.h"
#include "consensus/retention/retention.h"
#include "consensus/runtime/cold_read.h"
#include "consensus/runtime/loop.h"
#include "consensus/runtime/owner.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/leader_cache.h"
#include "consensus/shard/quiescence.h"
#include "consensus/shard/schedule.h"
#include "consensus/shard/shard_trace.h"
#include "consensus/tier/tier.h"

#include <stdlib.h>

/* Creates the subsystems that every other one depends on. They are closed last. */
static void create_base_modules(struct node *n, struct node_modules *m)
{
	m->peer_table = peer_table_create(n);
	m->cold_read_queue = cold_read_queue_create(n);
	m->link_health = link_health_create(n);
	m->node_health = node_health_create(n);
	m->shard_set = shard_set_create(n);
	m->checkpointer = checkpointer_create(n);
	m->shutdown = shutdown_create(n);
}

/* Creates the built-in subsystems. Their handlers run in this order. */
static void create_modules(struct node *n, struct node_modules *m)
{
	m->proposer = proposer_create(n);
	m->query_server = query_server_create(n);
	m->shard_client = shard_client_create(n);
	bootstrap_start(n);
	m->feature_gate = feature_gate_create(n);
	level_raiser_start(n);
	m->time_sync = time_sync_create(n);
	node_set_clock(n, node_clock(n)); /* Everything else uses cluster time. */
	m->node_table_cache = node_table_cache_create(n);
	addresses_start(n);
	registration_start(n);
	m->shard_table = shard_table_create(n);
	m->replica_poller = replica_poller_create(n);
	m->replica_manager = replica_manager_create(n);
	m->reversion = reversion_create(n);
	m->conflict_checker = conflict_checker_create(n);
	m->discarded_entries = discarded_entries_create(n);
	m->recovery_state = recovery_state_create(n);
	m->controller = controller_create(n);
	m->change_router = change_router_create(n);
	m->consistency_checker = consistency_checker_create(n);
	m->scrubber = scrubber_create(n);
	m->file_scrubber = file_scrubber_create(n);
	m->leader_cache = leader_cache_create(n);
	m->slot_table = slot_table_create(n);
	m->leader_balancer = leader_balancer_create(n);
	failover_start(n);
	m->disk_monitor = disk_monitor_create(n);
	m->repairer = repairer_create(n);
	m->installer = installer_create(n);
	m->snapshot_sender = snapshot_sender_create(n);
	m->retention = retention_create(n);
	m->tier = tier_create(n);
	policy_distributor_start(n);
	m->quiescence = quiescence_create(n);
	m->subscription_server = subscription_server_create(n);
	m->subscription_client = subscription_client_create(n);
	m->worker_list = worker_list_create(n);
	m->proxy = proxy_create(n);
	rpc_server_register(n);
	shard_trace_register(n);
}

/* A worker has only the subsystems that route requests, and all of its shards are absent. */
static void open_worker(struct node *n, struct node_modules *m)
{
	m->shard_client = shard_client_create(n);
	m->feature_gate = feature_gate_create(n);
	m->time_sync = time_sync_create(n);
	node_set_clock(n, node_clock(n));
	m->node_table_cache = node_table_cache_create(n);
	addresses_start(n);
	m->shard_table = shard_table_create(n);
	m->leader_cache = leader_cache_create(n);
	m->slot_table = slot_table_create(n);
	m->subscription_client = subscription_client_create(n);
	node_attach_network(n);
	AZ(feature_open(n, NULL));
}

static int open_shards(struct node *n, struct err *e)
{
	uint32_t i;
	int rv;

	rv = node_env(n)->disk->ops->mkdir(node_env(n)->disk, "shards", e);
	if (rv)
		return rv;
	rv = replica_manager_load(n, e);
	for (i = 0; i < node_shard_count(n) && !rv; i++) {
		if (!node_shard(n, i)->absent)
			rv = shard_open(node_shard(n, i), e);
		/* Validate the shard count before any further shard is created. */
		if (!rv && i == 0 && shard_is_healthy(node_shard(n, 0)))
			rv = slot_table_load(n, e);
		if (!rv && i == 0 && shard_is_healthy(node_shard(n, 0)))
			feature_load(n);
	}
	return rv ? rv : replica_manager_flush(n, e);
}

/* Replaces the zeros that select a default. Returns 0 or ERR_CONFIG. */
static int complete_config(struct node_config *cfg, struct err *e)
{
	if (!cfg->election_ms)
		cfg->election_ms = RAFT_GROUP_ELECTION_MS;
	if (!cfg->heartbeat_ms)
		cfg->heartbeat_ms = RAFT_GROUP_HEARTBEAT_MS;
	if (!cfg->id) { /* a worker */
		cfg->shards = 1;
		cfg->meta = (struct nodemeta){ .joined = true };
		cfg->joined = true;
	}
	if (!cfg->shards)
		cfg->shards = cfg->n_bootstrap_nodes > 1 || cfg->joined ? 64 : 16;
	if ((uint64_t)cfg->shards + cfg->meta.added_shards > SHARDS_MAX)
		return err_set(
			e, ERR_CONFIG,
			"%u initial and %u added shards exceed the limit of %u; check shards.count",
			cfg->shards, cfg->meta.added_shards, SHARDS_MAX);
	cfg->journal.shards = cfg->shards + cfg->meta.added_shards;
	return 0;
}

int node_open(struct node **out, const struct node_config *cfg, const struct node_env *env,
	      struct err *e)
{
	struct node_config complete = *cfg;
	struct node_modules *modules;
	struct node *n;
	uint32_t i;
	int rv = complete_config(&complete, e);

	*out = NULL;
	if (rv)
		return rv;
	n = node_new(&complete, env, &modules);
	create_base_modules(n, modules);
	if (node_is_worker(n)) {
		open_worker(n, modules);
		*out = n;
		return 0;
	}
	create_modules(n, modules);
	node_attach_network(n);
	rv = feature_open(n, e);
	if (!rv)
		rv = recovery_state_load(n, e);
	if (!rv)
		rv = node_table_open(n, e);
	if (!rv)
		rv = node_open_journal(n, e);
	if (!rv)
		rv = reversion_open(n, e);
	if (!rv)
		rv = open_shards(n, e);
	if (rv) {
		node_close(n);
		return rv;
	}
	time_sync_load(n);
	move_driver_start(n);
	node_loop(n)->next_tick_ms = clock_ms(env->clock);
	/* The disk may already be full, so poll it before accepting any entry. */
	disk_monitor_tick(n, node_loop(n)->next_tick_ms);
	/* Retain all journal entries until the leaders report which ones are still needed. */
	for (i = 0; i < node_shard_count(n); i++)
		if (!node_shard(n, i)->absent)
			journal_hold(node_journal(n), i, 0);
	*out = n;
	return 0;
}

static void close_storage(struct node *n)
{
	retention_close(n);
	scrub_close(n);
	/* Close the journal first: after a simulated crash it still refers to requests of the
	 * shards. */
	if (node_journal(n))
		journal_close(node_journal(n));
	for (uint32_t i = 0; i < node_shard_count(n); i++)
		shard_close(node_shard(n, i));
}

void node_close(struct node *n)
{
	node_halt(n);
	cold_read_cancel_all(n);
	shard_loops_abandon(shard_set_loops(n));
	if (!node_is_worker(n))
		close_storage(n);
	node_free(n);
}
