/* Replicas that are compared while they run (consensus/replica/consistency.h): what is judged, bytes
 * of the messages, and three nodes in simulated time of which some hold something else. */
#include "base/alloc.h"
#include "base/metric.h"
#include "consensus/node_admin.h"
#include "consensus/node_core.h"
#include "consensus/replica/consistency.h"
#include "log/store/store_impl.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { NODES = 3, SHARDS = 2, SECOND = 1000000 };

/* ---- judging ------------------------------------------------------------------------ */

/* One letter a voter: which log, which rows, which layout; '.' is silent.  Lower case: a
 * standby. */
static struct consistency_result judge(const char *logs, const char *rows, const char *layouts)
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
		p.replicas[p.n].roots.layout = (uint64_t)layouts[p.n];
	}
	consistency_evaluate(&p, &res);
	return res;
}

static void test_judge(void **state)
{
	struct consistency_result r;

	(void)state;
	r = judge("AAA", "111", "xxx");
	assert_true(r.same == 14 && !r.differ && !r.unresponsive && !r.diverged);
	r = judge("ABA", "111", "xxx");
	assert_true(r.same == 10 && r.differ == 4 && !r.diverged);
	r = judge("AAA", "121", "xxx");
	assert_true(r.same == 10 && r.differ == 4 && !r.diverged);
	/* Rows of another layout say nothing. */
	r = judge("AAA", "121", "xyx");
	assert_true(r.same == 14 && !r.differ);
	r = judge("AAA", "123", "xyz");
	assert_true(r.same == 14 && !r.differ && !r.diverged);
	/* No guess while somebody is silent. */
	r = judge("AB.", "111", "xxx");
	assert_true(!r.same && !r.differ && r.unresponsive == 8 && !r.diverged);
	r = judge("AA.", "12.", "xx.");
	assert_true(r.same == 6 && !r.differ && !r.diverged);
	r = judge("AA.", "111", "xxx");
	assert_true(r.same == 6 && !r.differ && r.unresponsive == 8);
	/* Nobody is right. */
	r = judge("ABC", "111", "xxx");
	assert_true(r.diverged && r.differ == 14 && !r.same);
	r = judge("AAA", "123", "xxx");
	assert_true(r.diverged && r.differ == 14);
	r = judge("AB", "11", "xx");
	assert_true(r.diverged && r.differ == 6);
	r = judge("AABC.", "11111", "xxxxx");
	assert_true(!r.diverged && !r.differ);
	r = judge("AABB", "1111", "xxxx");
	assert_true(r.diverged);
	/* A standby is judged, and judges nobody. */
	r = judge("Aab", "111", "xxx");
	assert_true(r.same == 6 && r.differ == 8);
	r = judge("AAAbb", "11111", "xxxxx");
	assert_true(r.same == 14 && r.differ == 48);
	r = judge("...", "111", "xxx");
	assert_true(!r.same && !r.differ && r.unresponsive == 14 && !r.diverged);
}

/* ---- bytes -------------------------------------------------------------------------- */

static void test_bytes(void **state)
{
	static const uint8_t roots_golden[] = {
		5, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 4, 0,
		0, 0, 0, 0, 0, 0, 6, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0,
	};
	static const uint8_t result_golden[] = {
		9, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 4,
		0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 0, 0, 0, 0, 0, 1,
	};
	struct consistency_hashes in = { .shard = 5,
					 .run = 258,
					 .roots = { .index = 3,
						    .leaves = 4,
						    .digest = 6,
						    .layout = 7 } },
				  out;
	struct consistency_result rin = { .index = 9,
					  .same = 2,
					  .differ = 4,
					  .unresponsive = 8,
					  .diverged = true },
				  rout;
	struct buf b = BUF_INIT;
	struct cursor c;
	size_t n;

	(void)state;
	memset(in.roots.root, 0xaa, 32);
	memset(in.roots.chain, 0xbb, 32);
	consistency_hashes_encode(&b, &in);
	assert_int_equal(b.len, sizeof roots_golden + 64);
	assert_memory_equal(b.data, roots_golden, sizeof roots_golden);
	assert_int_equal(b.data[sizeof roots_golden], 0xaa);
	assert_int_equal(b.data[b.len - 1], 0xbb);
	c = cursor_of(b.data, b.len);
	assert_true(consistency_hashes_decode(&out, &c));
	assert_memory_equal(&out.roots, &in.roots, sizeof in.roots);
	for (n = 0; n < b.len; n++) {
		c = cursor_of(b.data, n);
		assert_false(consistency_hashes_decode(&out, &c));
	}
	buf_clear(&b);
	consistency_result_encode(&b, &rin);
	assert_int_equal(b.len, sizeof result_golden);
	assert_memory_equal(b.data, result_golden, b.len);
	c = cursor_of(b.data, b.len);
	assert_true(consistency_result_decode(&rout, &c));
	assert_true(rout.index == 9 && rout.same == 2 && rout.differ == 4 &&
		    rout.unresponsive == 8 && rout.diverged);
	b.data[b.len - 1] = 2;
	c = cursor_of(b.data, b.len);
	assert_false(consistency_result_decode(&rout, &c));
	buf_release(&b);
}

/* ---- three nodes -------------------------------------------------------------------- */

static struct story {
	struct world w;
	struct node_verify verify;
	struct consistency_result result;
	int status;
	unsigned answers;
	uint64_t now_us;
} *t;

static void run(uint64_t us)
{
	/* The world's own clock stands still between events. */
	t->now_us += us;
	while (t->w.sim.n && t->w.sim.heap[0].at_us <= t->now_us)
		if (!world_step(&t->w))
			break;
	if (t->w.failure[0])
		fail_msg("%s", t->w.failure);
}

static struct shard *shard_of(unsigned node)
{
	return node_shard(t->w.nodes[node].node, 1);
}

static unsigned leader(void)
{
	unsigned i;

	for (i = 1; i <= NODES; i++)
		if (shard_of(i)->role == RAFT_GROUP_LEADER)
			return i;
	return 0;
}

static bool all_work(void)
{
	unsigned i;

	for (i = 1; i <= NODES; i++)
		if (!shard_is_healthy(shard_of(i)) || !node_ready(t->w.nodes[i].node))
			return false;
	return true;
}

static void until(bool (*done)(void), unsigned seconds)
{
	unsigned i;

	for (i = 0; i < 20 * seconds && !done(); i++)
		run(SECOND / 20);
	assert_true(done());
}

static void begin(uint64_t compare_ms)
{
	struct world_config cfg = { .seed = 3, .nodes = NODES };
	unsigned i;

	cfg.net.delay_min_us = 200;
	cfg.net.delay_max_us = 3000;
	world_config_small(&cfg);
	cfg.node.shards = SHARDS;
	cfg.node.election_ms = 400;
	cfg.node.heartbeat_ms = 80;
	cfg.node.disk_pressure.refuse = 98;
	cfg.node.consistency_check_ms = compare_ms;
	t = xcalloc(1, sizeof *t);
	world_init(&t->w, &cfg);
	for (i = 1; i <= NODES; i++)
		assert_true(world_start(&t->w, i));
	until(all_work, 30);
}

static void end(void)
{
	world_release(&t->w);
	free(t);
}

/* One byte of a row is another one in memory, and so on the disk from the next
 * checkpoint on, with a good checksum: nothing but a comparison finds it. */
static void spoil_rows(unsigned node, uint8_t with)
{
	uint8_t *row = row_put(shard_of(node)->store, 26, "spoilt", 6, 8);

	row[0] = with;
	row_dirty(shard_of(node)->store, row);
}

static void on_verify(struct node_verify *v, int status, const struct consistency_result *r)
{
	(void)v;
	t->answers++;
	t->status = status;
	t->result = *r;
}

static void verify(unsigned node)
{
	unsigned i;

	t->answers = 0;
	t->verify.cb = on_verify;
	node_verify(t->w.nodes[node].node, 1, &t->verify);
	world_poke(&t->w, node);
	for (i = 0; i < 200 && !t->answers; i++)
		run(SECOND / 10);
	assert_int_equal(t->answers, 1);
}

static bool one_faulty(void)
{
	return !all_work();
}

static void test_equal(void **state)
{
	uint64_t runs = metric_get(M_CONSISTENCY_CHECKS);
	unsigned i;

	(void)state;
	begin(500);
	for (i = 1; i <= NODES; i++) {
		verify(i);
		assert_int_equal(t->status, 0);
		assert_true(t->result.same == 14 && !t->result.differ && !t->result.unresponsive &&
			    t->result.index);
	}
	run(10 * SECOND);
	assert_true(metric_get(M_CONSISTENCY_CHECKS) > runs + 10);
	assert_true(all_work());
	end();
}

/* Who differs is stopped and repaired, the leader like any other. */
static void differs(bool lead, bool log)
{
	unsigned node, incarnation;

	begin(0);
	node = lead ? leader() : leader() % 3 + 1;
	incarnation = journal_shard(node_journal(t->w.nodes[node].node), 1)->generation;
	if (log)
		shard_of(node)->store->meta.chain[0] ^= 1;
	else
		spoil_rows(node, 1);
	run(SECOND);
	assert_true(all_work()); /* nobody has looked yet */
	verify(node);
	assert_int_equal(t->status, 0);
	assert_int_equal(t->result.differ, 1u << node);
	assert_int_equal(t->result.same, 14 & ~(1u << node));
	until(all_work, 30);
	assert_true(journal_shard(node_journal(t->w.nodes[node].node), 1)->generation >
		    incarnation);
	verify(node);
	assert_int_equal(t->result.same, 14);
	end();
}

static void test_follower_differs(void **state)
{
	(void)state;
	differs(false, false);
	differs(false, true);
}

static void test_leader_differs(void **state)
{
	(void)state;
	differs(true, false);
	differs(true, true);
}

static void test_found_by_itself(void **state)
{
	(void)state;
	begin(1000);
	spoil_rows(2, 1);
	until(one_faulty, 5);
	until(all_work, 30);
	end();
}

static bool all_unsure(void)
{
	unsigned i;

	for (i = 1; i <= NODES; i++)
		if (shard_of(i)->fault != FAULT_DIVERGED)
			return false;
	return true;
}

/* Nobody guesses: all stop, until somebody says who is right. */
static void test_no_majority(void **state)
{
	struct node_shard_info si;
	struct err e = { 0 };
	unsigned i;

	(void)state;
	begin(0);
	assert_int_equal(node_trust_replica(t->w.nodes[1].node, 1, &e), ERR_INVALID);
	assert_int_equal(node_trust_replica(t->w.nodes[1].node, 9, &e), ERR_NOT_FOUND);
	for (i = 1; i <= NODES; i++)
		spoil_rows(i, (uint8_t)i);
	run(30 * SECOND); /* so that it is in a checkpoint */
	verify(1);
	assert_true(t->result.diverged);
	until(all_unsure, 5);
	run(20 * SECOND);
	assert_true(all_unsure());
	node_shard_info(t->w.nodes[2].node, 1, &si);
	assert_true(si.faulty && si.diverged && !si.state_lost);
	assert_string_equal(si.repair, "diverged");
	assert_int_equal(node_trust_replica(t->w.nodes[2].node, 1, &e), 0);
	run(SECOND);
	assert_true(shard_is_healthy(shard_of(2)));
	assert_int_equal(node_repair(t->w.nodes[1].node, 1, &e), 0);
	assert_int_equal(node_repair(t->w.nodes[3].node, 1, &e), 0);
	until(all_work, 30);
	verify(3);
	assert_int_equal(t->result.same, 14);
	/* What was believed is there everywhere. */
	for (i = 1; i <= NODES; i++) {
		uint32_t len;
		uint8_t *row = row_get(shard_of(i)->store, 26, "spoilt", 6, &len);

		assert_true(row && row[0] == 2);
	}
	end();
}

/* A node that cannot be asked is not judged. */
static void test_silent(void **state)
{
	unsigned lead, other;

	(void)state;
	begin(0);
	lead = leader();
	other = lead % 3 + 1;
	spoil_rows(other, 1);
	net_sim_cut(t->w.net, lead, other, true);
	net_sim_cut(t->w.net, other, lead, true);
	run(5 * SECOND);
	verify(lead);
	if (leader() == lead && !t->status) {
		assert_int_equal(t->result.unresponsive, 1u << other);
		assert_int_equal(t->result.differ, 0);
	}
	net_sim_heal_all(t->w.net);
	end();
}

int main(void)
{
	static const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_judge),	       cmocka_unit_test(test_bytes),
		cmocka_unit_test(test_equal),	       cmocka_unit_test(test_follower_differs),
		cmocka_unit_test(test_leader_differs), cmocka_unit_test(test_found_by_itself),
		cmocka_unit_test(test_no_majority),    cmocka_unit_test(test_silent),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
