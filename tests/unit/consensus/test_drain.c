/* Tests the drain phase of a graceful shutdown on three simulated nodes. A draining node transfers
 * its leaderships to its peers before it starts to reject sends. */
#include "base/alloc.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { NODES = 3, SHARDS = 60, SECOND = 1000000 };

static struct fixture {
	struct sim_cluster cluster;
	uint64_t seed;
	unsigned max_transfers; /* peak number of concurrent leadership transfers */
	unsigned led_at_stop;	/* shards that node 1 still led when it began to reject sends */
	uint64_t stop_us;	/* the time of that; 0: not yet */
	unsigned downs;
} *fx;

static unsigned count_led(const struct node *n, unsigned *transferring)
{
	unsigned led = 0;
	uint32_t i;

	*transferring = 0;
	for (i = 0; i < node_shard_count(n); i++) {
		struct raft_group_info gi;

		if (node_shard(n, i)->role != RAFT_GROUP_LEADER)
			continue;
		led++;
		raft_group_info(node_shard(n, i)->group, &gi);
		*transferring += gi.transferring;
	}
	return led;
}

static void on_polled(void *arg, unsigned id)
{
	const struct node *n = fx->cluster.nodes[id].node;
	unsigned transferring, led;

	(void)arg;
	if (id != 1 || !node_is_draining(n))
		return;
	led = count_led(n, &transferring);
	if (!node_is_stopping(n) && transferring > fx->max_transfers)
		fx->max_transfers = transferring;
	if (node_is_stopping(n) && !fx->stop_us) {
		fx->stop_us = fx->cluster.sim.now_us;
		fx->led_at_stop = led;
	}
}

static void on_down(void *arg, unsigned id)
{
	(void)arg;
	(void)id;
	fx->downs++;
}

static void run_for(uint64_t us)
{
	uint64_t deadline = fx->cluster.sim.now_us + us;

	while (fx->cluster.sim.n && fx->cluster.sim.heap[0].at_us <= deadline)
		if (!sim_cluster_step(&fx->cluster))
			break;
	if (fx->cluster.failure[0])
		fail_msg("seed %llu: %s", (unsigned long long)fx->seed, fx->cluster.failure);
}

/* Returns true if every running node knows a leader for every shard. */
static bool settled(void)
{
	uint32_t s;
	unsigned i;

	for (s = 0; s < SHARDS; s++)
		for (i = 1; i <= NODES; i++)
			if (fx->cluster.nodes[i].node &&
			    !node_shard(fx->cluster.nodes[i].node, s)->leader)
				return false;
	return true;
}

static void start_cluster(uint64_t seed)
{
	struct sim_cluster_config cfg = { .seed = seed, .nodes = NODES };
	struct node_config *n = &cfg.node;
	unsigned i, transferring;

	cfg.net.delay_min_us = 200;
	cfg.net.delay_max_us = 3000;
	sim_cluster_config_small(&cfg);
	n->shards = SHARDS;
	n->election_ms = 400;
	n->heartbeat_ms = 80;
	n->journal.max_bytes = 16u << 20;
	n->disk_pressure.refuse = 98;
	fx = xcalloc(1, sizeof *fx);
	fx->seed = seed;
	sim_cluster_init(&fx->cluster, &cfg);
	fx->cluster.polled = on_polled;
	fx->cluster.down = on_down;
	for (i = 1; i <= NODES; i++)
		assert_true(sim_cluster_start(&fx->cluster, i));
	/* Wait until leaderships are balanced, so that node 1 leads a third of the shards. */
	for (i = 0; i < 30 && (!settled() || count_led(fx->cluster.nodes[1].node, &transferring) !=
						     SHARDS / NODES);
	     i++)
		run_for(SECOND);
	assert_true(settled());
	assert_int_equal(count_led(fx->cluster.nodes[1].node, &transferring), SHARDS / NODES);
}

static void stop_cluster(void)
{
	sim_cluster_release(&fx->cluster);
	free(fx);
}

static void test_leaderships_move_before_sends_are_rejected(void **state)
{
	uint64_t seed, start_us;
	unsigned transferring;

	(void)state;
	for (seed = 1; seed <= 20; seed++) {
		start_cluster(seed);
		start_us = fx->cluster.sim.now_us;
		sim_cluster_stop(&fx->cluster, 1);
		run_for(10 * SECOND);
		print_message("seed %llu: drained in %llu ms, up to %u concurrent transfers\n",
			      (unsigned long long)seed,
			      (unsigned long long)(fx->stop_us - start_us) / 1000,
			      fx->max_transfers);
		assert_int_equal(fx->downs, 1);
		assert_true(fx->stop_us > start_us && fx->stop_us - start_us < SECOND);
		assert_int_equal(fx->led_at_stop, 0);
		assert_in_range(fx->max_transfers, 1, 8);
		/* The remaining nodes lead all shards. */
		assert_int_equal(count_led(fx->cluster.nodes[2].node, &transferring) +
					 count_led(fx->cluster.nodes[3].node, &transferring),
				 SHARDS);
		stop_cluster();
	}
}

/* With both peers down, no transfer is possible, so the node skips the drain phase. */
static void test_node_without_peers_stops_immediately(void **state)
{
	uint64_t start_us;

	(void)state;
	start_cluster(7);
	sim_cluster_crash(&fx->cluster, 2, SIM_CRASH_KILL);
	sim_cluster_crash(&fx->cluster, 3, SIM_CRASH_KILL);
	run_for(5 * SECOND); /* let node 1 detect the disconnects */
	start_us = fx->cluster.sim.now_us;
	sim_cluster_stop(&fx->cluster, 1);
	run_for(SECOND);
	assert_true(fx->stop_us && fx->stop_us - start_us < SECOND / 10);
	stop_cluster();
}

/* All nodes stop at once, as under a service manager, and must not wait for each other. */
static void test_simultaneous_shutdown_does_not_stall(void **state)
{
	uint64_t start_us;
	unsigned i;

	(void)state;
	start_cluster(11);
	start_us = fx->cluster.sim.now_us;
	for (i = 1; i <= NODES; i++)
		sim_cluster_stop(&fx->cluster, i);
	run_for(SECOND);
	assert_true(fx->stop_us && fx->stop_us - start_us < SECOND);
	run_for(20 * SECOND);
	assert_int_equal(fx->downs, NODES);
	stop_cluster();
}

int main(void)
{
	static const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_leaderships_move_before_sends_are_rejected),
		cmocka_unit_test(test_node_without_peers_stops_immediately),
		cmocka_unit_test(test_simultaneous_shutdown_does_not_stall),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
