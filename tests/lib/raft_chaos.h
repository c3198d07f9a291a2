/* Shared steps of the randomized Raft tests, which run on the cluster in raft_cluster.h:
 * configuration from a seed, client load, the final liveness check and seed selection. */
#ifndef QUIPU_TESTS_LIB_RAFT_CHAOS_H
#define QUIPU_TESTS_LIB_RAFT_CHAOS_H

#include "tests/lib/raft_cluster.h"

/* Derives timeouts, cache size, checkpoints, and network and disk latency from the seed. */
void chaos_config(struct raft_cluster_config *cfg, uint64_t seed);
/* Submits commands and reads at random to every node in the leader role, including a stale
 * leader. Each gets at most max_commands commands that are shorter than max_bytes. */
void chaos_client_load(struct raft_cluster *cluster, unsigned max_commands, unsigned max_bytes);
/* Restarts each crashed node that has a replica, with probability 1/2. */
void chaos_restart_some(struct raft_cluster *cluster);
/* Ends all partitions and disk stalls, and restarts all crashed nodes that have a replica. */
void chaos_heal(struct raft_cluster *cluster);
/* Call after chaos_heal(). Checks that a leader is elected, that the logs converge, and that a
 * new entry commits after an idle period of idle_ms. */
void chaos_check_liveness(struct raft_cluster *cluster, uint64_t idle_ms);

/* Calls run() for GROUP_SEEDS consecutive seeds (default: default_count), starting at GROUP_FROM
 * (default: 1). If GROUP_SEED is set, runs only that seed, with tracing. */
void chaos_run_seeds(unsigned default_count,
		     void (*run)(const void *arg, uint64_t seed, bool verbose), const void *arg);

#endif
