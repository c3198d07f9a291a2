#include "tests/lib/raft_chaos.h"

#include <stdlib.h>

#define HEAL_MS 30000

void chaos_config(struct raft_cluster_config *cfg, uint64_t seed)
{
	cfg->seed = seed;
	cfg->net = raft_cluster_fast_net;
	cfg->disk = disk_sim_fast;
	if (seed % 2) {
		cfg->election_ms = 300;
		cfg->heartbeat_ms = 50;
	}
	if (seed % 3)
		cfg->cache_bytes = 20000; /* lagging peers read the journal */
	if (seed % 5 > 1)
		cfg->checkpoint_ms = 300;
	if (seed % 7 > 3) {
		cfg->net.slow_permille = 20;
		cfg->net.slow_us = 100000;
	}
	if (seed % 4 > 1) {
		cfg->disk.slow_permille = 20;
		cfg->disk.slow_us = 200000;
	}
}

void chaos_client_load(struct raft_cluster *cluster, unsigned max_commands, unsigned max_bytes)
{
	unsigned i;

	for (i = 1; i <= cluster->cfg.nodes; i++) {
		if (!cluster->nodes[i].alive || cluster->nodes[i].role != RAFT_GROUP_LEADER)
			continue;
		if (rand_below(&cluster->sim.rand, 3)) {
			unsigned size = (unsigned)rand_below(&cluster->sim.rand, max_bytes);

			raft_cluster_submit(
				cluster, i,
				1 + (unsigned)rand_below(&cluster->sim.rand, max_commands), size);
		}
		if (rand_below(&cluster->sim.rand, 2))
			raft_cluster_read(cluster, i);
	}
}

void chaos_restart_some(struct raft_cluster *cluster)
{
	unsigned i;

	for (i = 1; i <= cluster->cfg.nodes; i++)
		if (cluster->nodes[i].has_replica && !cluster->nodes[i].alive &&
		    rand_below(&cluster->sim.rand, 2))
			raft_cluster_start(cluster, i);
}

void chaos_heal(struct raft_cluster *cluster)
{
	unsigned i;

	net_sim_heal_all(cluster->net);
	for (i = 1; i <= cluster->cfg.nodes; i++) {
		disk_sim_stall(cluster->nodes[i].disk_sim, 0);
		if (cluster->nodes[i].has_replica && !cluster->nodes[i].alive)
			raft_cluster_start(cluster, i);
	}
}

void chaos_check_liveness(struct raft_cluster *cluster, uint64_t idle_ms)
{
	uint64_t last = cluster->last;
	unsigned tries;

	if (!raft_cluster_run_until(cluster, raft_cluster_has_leader, HEAL_MS))
		raft_cluster_fail(cluster, "no leader %d s after the faults ended", HEAL_MS / 1000);
	if (!raft_cluster_run_until(cluster, raft_cluster_settled, HEAL_MS))
		raft_cluster_fail(cluster, "logs still differ %d s after the faults ended",
				  HEAL_MS / 1000);
	raft_cluster_run_ms(cluster, idle_ms);
	for (tries = 0; raft_cluster_submit(cluster, raft_cluster_leader(cluster), 1, 10);
	     tries++) {
		if (tries == HEAL_MS / 10)
			raft_cluster_fail(cluster,
					  "the leader accepts no entry after the faults ended");
		raft_cluster_run_ms(cluster, 10);
	}
	if (!raft_cluster_run_until(cluster, raft_cluster_settled, HEAL_MS) ||
	    cluster->last <= last)
		raft_cluster_fail(cluster, "no entry commits after the faults ended");
}

static uint64_t env_u64(const char *name, uint64_t def)
{
	const char *s = getenv(name);

	return s ? strtoull(s, NULL, 10) : def;
}

void chaos_run_seeds(unsigned default_count,
		     void (*run)(const void *arg, uint64_t seed, bool verbose), const void *arg)
{
	uint64_t single_seed = env_u64("GROUP_SEED", 0), from = env_u64("GROUP_FROM", 1), seed,
		 n = env_u64("GROUP_SEEDS", default_count);

	if (single_seed)
		run(arg, single_seed, true);
	else
		for (seed = from; seed < from + n; seed++)
			run(arg, seed, false);
}
