/* Tests consistency checks between replicas (consensus/replica/consistency.h): the evaluation of
 * hashes, the message encoding, and three simulated nodes whose replicas are made to differ. */
#include "base/alloc.h"
#include "base/server/metric.h"
#include "consensus/node_info.h"
#include "consensus/replica/consistency.h"
#include "consensus/replica/repair.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "log/store/store_impl.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { NODES = 3, SHARDS = 2, SECOND = 1000000 };

/* ---- Evaluation ---- */

/* Evaluates a poll. Character i of each string stands for the log hash and the row digest
 * of node i + 1. In `logs`, '.' is an unresponsive node and a lowercase letter is a standby. The
 * results are bit masks of node IDs, so 14 means nodes 1 to 3. */
static struct consistency_result evaluate(const char *logs, const char *rows)
{
	struct consistency_poll p = { 0 };
	struct consistency_result res;

	for (; logs[p.n]; p.n++) {
		bool standby = logs[p.n] >= 'a';

		p.replicas[p.n].id = p.n + 1;
		p.replicas[p.n].voter = !standby;
		p.replicas[p.n].responded = logs[p.n] != '.';
		p.replicas[p.n].roots.index = 7;
		p.replicas[p.n].roots.root[0] = (uint8_t)(standby ? logs[p.n] - 32 : logs[p.n]);
		p.replicas[p.n].roots.digest = (uint64_t)rows[p.n];
	}
	consistency_evaluate(&p, &res);
	return res;
}

static void test_majority_decides_which_replicas_differ(void **state)
{
	struct consistency_result r;

	(void)state;
	r = evaluate("AAA", "111");
	assert_true(node_set_mask(r.same) == 14 && !node_set_mask(r.differ) &&
		    !node_set_mask(r.unresponsive) && !r.diverged);
	r = evaluate("ABA", "111");
	assert_true(node_set_mask(r.same) == 10 && node_set_mask(r.differ) == 4 && !r.diverged);
	r = evaluate("AAA", "121");
	assert_true(node_set_mask(r.same) == 10 && node_set_mask(r.differ) == 4 && !r.diverged);
	/* A tie is left undecided while a voter is unresponsive. */
	r = evaluate("AB.", "111");
	assert_true(!node_set_mask(r.same) && !node_set_mask(r.differ) &&
		    node_set_mask(r.unresponsive) == 8 && !r.diverged);
	r = evaluate("AA.", "12.");
	assert_true(node_set_mask(r.same) == 6 && !node_set_mask(r.differ) && !r.diverged);
	r = evaluate("AA.", "111");
	assert_true(node_set_mask(r.same) == 6 && !node_set_mask(r.differ) &&
		    node_set_mask(r.unresponsive) == 8);
	/* Without a majority, the shard has diverged. */
	r = evaluate("ABC", "111");
	assert_true(r.diverged && node_set_mask(r.differ) == 14 && !node_set_mask(r.same));
	r = evaluate("AAA", "123");
	assert_true(r.diverged && node_set_mask(r.differ) == 14);
	r = evaluate("AB", "11");
	assert_true(r.diverged && node_set_mask(r.differ) == 6);
	r = evaluate("AABC.", "11111");
	assert_true(!r.diverged && !node_set_mask(r.differ));
	r = evaluate("AABB", "1111");
	assert_true(r.diverged);
	/* A standby is checked, but does not count toward the majority. */
	r = evaluate("Aab", "111");
	assert_true(node_set_mask(r.same) == 6 && node_set_mask(r.differ) == 8);
	r = evaluate("AAAbb", "11111");
	assert_true(node_set_mask(r.same) == 14 && node_set_mask(r.differ) == 48);
	r = evaluate("...", "111");
	assert_true(!node_set_mask(r.same) && !node_set_mask(r.differ) &&
		    node_set_mask(r.unresponsive) == 14 && !r.diverged);
}

/* ---- Encoding ---- */

static void test_messages_match_golden_bytes(void **state)
{
	static const uint8_t roots_golden[] = {
		0x0b, 5, 0x82, 2, 3, [12] = 4, [20 ... 51] = 0xaa, [52 ... 83] = 0xbb, 6, [91] = 0
	};
	static const uint8_t result_golden[386] = { 0x1f, 9, 2, [130] = 4, [258] = 8 };
	struct consistency_hashes in = { .shard = 5,
					 .run = 258,
					 .roots = { .index = 3, .leaves = 4, .digest = 6 } },
				  out;
	struct consistency_result rin = { .index = 9,
					  .same = node_set_from_mask(2),
					  .differ = node_set_from_mask(4),
					  .unresponsive = node_set_from_mask(8),
					  .diverged = true },
				  rout;
	struct buf b = BUF_INIT;
	size_t n;

	(void)state;
	memset(in.roots.root, 0xaa, 32);
	memset(in.roots.chain, 0xbb, 32);
	consistency_hashes_put(&b, &in);
	assert_int_equal(b.len, sizeof roots_golden);
	assert_memory_equal(b.data, roots_golden, sizeof roots_golden);
	assert_true(consistency_hashes_get(&out, b.data, b.len));
	assert_memory_equal(&out.roots, &in.roots, sizeof in.roots);
	for (n = 0; n < b.len; n++) {
		assert_false(consistency_hashes_get(&out, b.data, n));
	}
	buf_clear(&b);
	consistency_result_put(&b, &rin);
	assert_int_equal(b.len, sizeof result_golden);
	assert_memory_equal(b.data, result_golden, b.len);
	assert_true(consistency_result_get(&rout, b.data, b.len));
	assert_true(rout.index == 9 && node_set_mask(rout.same) == 2 &&
		    node_set_mask(rout.differ) == 4 && node_set_mask(rout.unresponsive) == 8 &&
		    rout.diverged);
	b.data[0] |= 0x20; /* an unknown field */
	assert_false(consistency_result_get(&rout, b.data, b.len));
	buf_release(&b);
}

/* ---- Three simulated nodes ---- */

static struct fixture {
	struct sim_cluster cluster;
	struct node_verify verify;
	struct consistency_result result;
	int status;
	unsigned n_results;
	uint64_t now_us;
} *fx;

static void run_for(uint64_t us)
{
	/* The simulator's clock advances only to events, so track the target time here. */
	fx->now_us += us;
	while (fx->cluster.sim.n && fx->cluster.sim.heap[0].at_us <= fx->now_us)
		if (!sim_cluster_step(&fx->cluster))
			break;
	if (fx->cluster.failure[0])
		fail_msg("%s", fx->cluster.failure);
}

static struct shard *shard_of(unsigned node)
{
	return node_shard(fx->cluster.nodes[node].node, 1);
}

static unsigned leader(void)
{
	unsigned i;

	for (i = 1; i <= NODES; i++)
		if (shard_of(i)->role == RAFT_GROUP_LEADER)
			return i;
	return 0;
}

static bool all_healthy(void)
{
	unsigned i;

	for (i = 1; i <= NODES; i++)
		if (!shard_is_healthy(shard_of(i)) || !node_ready(fx->cluster.nodes[i].node))
			return false;
	return true;
}

static void run_until(bool (*done)(void), unsigned seconds)
{
	unsigned i;

	for (i = 0; i < 20 * seconds && !done(); i++)
		run_for(SECOND / 20);
	assert_true(done());
}

static void start_cluster(uint64_t check_interval_ms)
{
	struct sim_cluster_config cfg = { .seed = 3, .nodes = NODES };
	unsigned i;

	cfg.net.delay_min_us = 200;
	cfg.net.delay_max_us = 3000;
	sim_cluster_config_small(&cfg);
	cfg.node.shards = SHARDS;
	cfg.node.election_ms = 400;
	cfg.node.heartbeat_ms = 80;
	cfg.node.disk_pressure.refuse = 98;
	cfg.node.consistency_check_ms = check_interval_ms;
	fx = xcalloc(1, sizeof *fx);
	sim_cluster_init(&fx->cluster, &cfg);
	for (i = 1; i <= NODES; i++)
		assert_true(sim_cluster_start(&fx->cluster, i));
	run_until(all_healthy, 30);
}

static void stop_cluster(void)
{
	sim_cluster_release(&fx->cluster);
	free(fx);
}

/* Writes a row on one replica only. The next checkpoint stores it with a valid checksum, so only a
 * consistency check can detect it. */
static void diverge_rows(unsigned node, uint8_t value)
{
	uint8_t *row = row_put(shard_of(node)->store, 26, "spoilt", 6, 8);

	row[0] = value;
	row_dirty(shard_of(node)->store, row);
}

static void on_verify(struct node_verify *v, int status, const struct consistency_result *r)
{
	(void)v;
	fx->n_results++;
	fx->status = status;
	fx->result = *r;
}

static void verify(unsigned node)
{
	unsigned i;

	fx->n_results = 0;
	fx->verify.cb = on_verify;
	node_verify(fx->cluster.nodes[node].node, 1, &fx->verify);
	sim_cluster_poll(&fx->cluster, node);
	for (i = 0; i < 200 && !fx->n_results; i++)
		run_for(SECOND / 10);
	assert_int_equal(fx->n_results, 1);
}

static bool any_faulty(void)
{
	return !all_healthy();
}

static void test_equal_replicas_pass(void **state)
{
	uint64_t runs = metric_get(M_CONSISTENCY_CHECKS);
	unsigned i;

	(void)state;
	start_cluster(500);
	for (i = 1; i <= NODES; i++) {
		verify(i);
		assert_int_equal(fx->status, 0);
		assert_true(node_set_mask(fx->result.same) == 14 &&
			    !node_set_mask(fx->result.differ) &&
			    !node_set_mask(fx->result.unresponsive) && fx->result.index);
	}
	run_for(10 * SECOND);
	assert_true(metric_get(M_CONSISTENCY_CHECKS) > runs + 10);
	assert_true(all_healthy());
	stop_cluster();
}

/* Makes the log hash or the rows of one replica differ, and checks that it is repaired. */
static void check_repair_of_differing_replica(bool on_leader, bool in_log)
{
	unsigned node, generation;

	start_cluster(0);
	node = on_leader ? leader() : leader() % 3 + 1;
	generation = journal_shard(node_journal(fx->cluster.nodes[node].node), 1)->generation;
	if (in_log)
		shard_of(node)->store->meta.chain[0] ^= 1;
	else
		diverge_rows(node, 1);
	run_for(SECOND);
	assert_true(all_healthy()); /* no check has run yet */
	verify(node);
	assert_int_equal(fx->status, 0);
	assert_int_equal(node_set_mask(fx->result.differ), 1u << node);
	assert_int_equal(node_set_mask(fx->result.same), 14 & ~(1u << node));
	run_until(all_healthy, 30);
	assert_true(journal_shard(node_journal(fx->cluster.nodes[node].node), 1)->generation >
		    generation);
	verify(node);
	assert_int_equal(node_set_mask(fx->result.same), 14);
	stop_cluster();
}

static void test_differing_follower_is_repaired(void **state)
{
	(void)state;
	check_repair_of_differing_replica(false, false);
	check_repair_of_differing_replica(false, true);
}

static void test_differing_leader_is_repaired(void **state)
{
	(void)state;
	check_repair_of_differing_replica(true, false);
	check_repair_of_differing_replica(true, true);
}

static void test_periodic_check_detects_difference(void **state)
{
	(void)state;
	start_cluster(1000);
	diverge_rows(2, 1);
	run_until(any_faulty, 5);
	run_until(all_healthy, 30);
	stop_cluster();
}

static bool all_diverged(void)
{
	unsigned i;

	for (i = 1; i <= NODES; i++)
		if (shard_of(i)->fault != FAULT_DIVERGED)
			return false;
	return true;
}

/* If all replicas differ, they all stop until an operator chooses one to trust. */
static void test_divergence_without_majority_needs_operator(void **state)
{
	struct node_shard_info si;
	struct err e = { 0 };
	unsigned i;

	(void)state;
	start_cluster(0);
	assert_int_equal(node_trust_replica(fx->cluster.nodes[1].node, 1, &e), ERR_INVALID);
	assert_int_equal(node_trust_replica(fx->cluster.nodes[1].node, 9, &e), ERR_NOT_FOUND);
	for (i = 1; i <= NODES; i++)
		diverge_rows(i, (uint8_t)i);
	run_for(30 * SECOND); /* wait for a checkpoint */
	verify(1);
	assert_true(fx->result.diverged);
	run_until(all_diverged, 5);
	run_for(20 * SECOND);
	assert_true(all_diverged());
	node_shard_info(fx->cluster.nodes[2].node, 1, &si);
	assert_true(si.faulty && si.diverged && !si.state_lost);
	assert_string_equal(si.repair, "diverged");
	assert_int_equal(node_trust_replica(fx->cluster.nodes[2].node, 1, &e), 0);
	run_for(SECOND);
	assert_true(shard_is_healthy(shard_of(2)));
	assert_int_equal(node_repair(fx->cluster.nodes[1].node, 1, &e), 0);
	assert_int_equal(node_repair(fx->cluster.nodes[3].node, 1, &e), 0);
	run_until(all_healthy, 30);
	verify(3);
	/* The repairs cause a change of leader, during which the caller has to retry. */
	for (i = 0; i < 50 && fx->status == ERR_NOT_LEADER; i++)
		verify(3);
	assert_int_equal(fx->status, 0);
	assert_int_equal(node_set_mask(fx->result.same), 14);
	/* All replicas now have the trusted replica's row. */
	for (i = 1; i <= NODES; i++) {
		uint32_t len;
		uint8_t *row = row_get(shard_of(i)->store, 26, "spoilt", 6, &len);

		assert_true(row && row[0] == 2);
	}
	stop_cluster();
}

/* An unreachable replica is reported as unresponsive, even though it differs. */
static void test_unreachable_replica_is_not_compared(void **state)
{
	unsigned lead, other;

	(void)state;
	start_cluster(0);
	run_for(10 * SECOND); /* let the leader balancer finish its transfers */
	lead = leader();
	other = lead % 3 + 1;
	diverge_rows(other, 1);
	net_sim_cut(fx->cluster.net, lead, other, true);
	net_sim_cut(fx->cluster.net, other, lead, true);
	run_for(5 * SECOND);
	verify(lead);
	assert_int_equal(leader(), lead);
	assert_int_equal(fx->status, 0);
	assert_int_equal(node_set_mask(fx->result.unresponsive), 1u << other);
	assert_int_equal(node_set_mask(fx->result.differ), 0);
	net_sim_heal_all(fx->cluster.net);
	stop_cluster();
}

int main(void)
{
	static const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_majority_decides_which_replicas_differ),
		cmocka_unit_test(test_messages_match_golden_bytes),
		cmocka_unit_test(test_equal_replicas_pass),
		cmocka_unit_test(test_differing_follower_is_repaired),
		cmocka_unit_test(test_differing_leader_is_repaired),
		cmocka_unit_test(test_periodic_check_detects_difference),
		cmocka_unit_test(test_divergence_without_majority_needs_operator),
		cmocka_unit_test(test_unreachable_replica_is_not_compared),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
