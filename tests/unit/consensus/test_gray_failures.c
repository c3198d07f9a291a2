/* Tests that a simulated cluster keeps serving the clients of its healthy nodes while a node or a
 * link is half broken. Every node has senders and subscribers, and the timeouts are the
 * defaults. */
#include "base/bytes.h"
#include "base/minmax.h"
#include "base/server/hist.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/health/link_health.h"
#include "consensus/health/node_health.h"
#include "consensus/runtime/node_core.h"
#include "tests/lib/operation.h"
#include "tests/lib/sim_faults.h"
#include "tests/lib/three_nodes.h"

enum { NODES = 3, SHARDS = 6, CLIENTS = 18, SICK = 1, SENDER = 1000 };

#define PAUSE_US 200000
#define WAIT_MAX_US (5 * S)

/* Sends to an account through one node, and reads that account's inbox through the same node. */
static struct client {
	unsigned node;
	uint64_t account, acked, received;
	uint64_t sent_us, progress_us; /* of the current send, and of the last delivery */
	int status;		       /* of the last attempt */
	struct shard_subscription sub;
} clients[CLIENTS];

static struct {
	bool running;
	unsigned ignored_node;
	struct hist acks;
	uint64_t longest_us; /* without a delivery */
	unsigned pending_setup;
} traffic;

static struct node *node_at(unsigned i)
{
	return cluster->nodes[i].node;
}

static bool never(void)
{
	return false;
}

static void run_for(uint64_t us)
{
	run_until(never, us);
}

static unsigned led_by(unsigned node)
{
	unsigned count = 0;

	for (uint32_t i = 0; i < SHARDS; i++)
		count += node_leads(node_at(node), i);
	return count;
}

static bool is_balanced(void)
{
	for (unsigned i = 1; i <= NODES; i++)
		if (led_by(i) != SHARDS / NODES)
			return false;
	return true;
}

static uint64_t sum_of_terms(void)
{
	struct node_shard_info info;
	uint64_t sum = 0;

	for (uint32_t i = 0; i < SHARDS; i++) {
		node_shard_info(node_at(NODES), i, &info);
		sum += info.raft.term;
	}
	return sum;
}

/* ---- Traffic ---- */

static void send_next(void *arg);

static void on_acked(struct router_call *call, int status, const struct fsm_result *r)
{
	struct client *c = call->arg;

	router_free(call->router, call);
	c->status = status;
	if (!status) {
		assert_int_equal(r->status, ST_OK);
		c->acked++;
	}
	if (c->node != traffic.ignored_node)
		hist_add(&traffic.acks, cluster->sim.now_us - c->sent_us);
	sim_after(&cluster->sim, (int)c->node, rand_below(&cluster->sim.rand, 2 * PAUSE_US),
		  send_next, c);
}

static void on_device_checked(struct router_call *call, int status, const struct fsm_result *r)
{
	struct client *c = call->arg;

	if (status) {
		on_acked(call, status, r);
		return;
	}
	router_free(call->router, call);
	call = router_alloc(&cluster->nodes[c->node].route);
	call->id = c->account;
	call->cb = on_acked;
	call->arg = c;
	call->cmd = (struct cmd){ .type = CMD_SEND };
	call->cmd.send = (struct cmd_send){ .to = c->account,
					    .from = SENDER + c->account,
					    .device = 1,
					    .cls = 1,
					    .seq = c->acked + 1,
					    .after = c->acked,
					    .body = (const uint8_t *)"text",
					    .body_len = 4 };
	put_u64(call->cmd.send.mid, c->acked + 1);
	assert_int_equal(router_propose(call->router, call), 0);
}

/* As over REST, a query precedes each send. */
static void send_next(void *arg)
{
	struct client *c = arg;
	struct router_call *call;

	if (!traffic.running || !node_at(c->node))
		return;
	call = router_alloc(&cluster->nodes[c->node].route);
	call->id = c->account;
	call->cb = on_device_checked;
	call->arg = c;
	call->cmd = OP_CMD(account_get, c->account, .device = 1);
	c->sent_us = cluster->sim.now_us;
	assert_int_equal(router_propose(call->router, call), 0);
}

static void subscribe(void *arg)
{
	struct client *c = arg;

	if (!node_at(c->node))
		return;
	c->sub.from = c->received + 1;
	shard_client_subscribe(node_client(node_at(c->node)),
			       node_shard_of(node_at(c->node), c->account), &c->sub);
}

static void on_start(struct shard_subscription *sub, const struct fsm_result *result)
{
	(void)sub;
	(void)result;
}

static void note_wait(struct client *c)
{
	if (c->node != traffic.ignored_node)
		traffic.longest_us = max_u64(traffic.longest_us,
					     cluster->sim.now_us - c->progress_us);
}

static void on_record(struct shard_subscription *sub, const struct record *record)
{
	struct client *c = sub->arg;

	assert_int_equal(record->n, ++c->received);
	note_wait(c);
	c->progress_us = cluster->sim.now_us;
}

static void on_flush(struct shard_subscription *sub)
{
	struct client *c = sub->arg;

	shard_client_credit(node_client(node_at(c->node)), sub, c->received, sub->window);
}

/* A gateway would close the session after any other error. */
static void on_end(struct shard_subscription *sub, int status)
{
	struct client *c = sub->arg;

	assert_true(status == ERR_NOT_LEADER || status == ERR_NO_LEADER ||
		    status == ERR_UNAVAILABLE);
	sim_after(&cluster->sim, (int)c->node, 50000, subscribe, c);
}

static void on_set_up(struct router_call *call, int status, const struct fsm_result *r)
{
	assert_int_equal(status, 0);
	assert_int_equal(r->status, ST_OK);
	router_free(call->router, call);
	traffic.pending_setup--;
}

static bool is_set_up(void)
{
	return !traffic.pending_setup;
}

static void set_up_account(struct cmd cmd)
{
	struct router_call *call = router_alloc(&cluster->nodes[1].route);

	call->id = cmd.account;
	call->cmd = cmd;
	call->cb = on_set_up;
	traffic.pending_setup++;
	assert_int_equal(router_propose(call->router, call), 0);
	sim_cluster_poll(cluster, 1);
	assert_true(run_until(is_set_up, S));
}

/* Chooses the accounts so that each node has a client of each shard. */
static void start_client(struct client *c, unsigned index)
{
	*c = (struct client){ .node = 1 + index / SHARDS, .account = 100 * index + 1 };
	while (node_shard_of(node_at(1), c->account) != index % SHARDS)
		c->account++;
	set_up_account(OP_CMD(account_add, c->account));
	set_up_account(OP_CMD(device_add, c->account));
	c->sub = (struct shard_subscription){ .key = c->account,
					      .window = 8,
					      .reader = 1,
					      .session_ms = 1,
					      .yields = true,
					      .start = on_start,
					      .record = on_record,
					      .flush = on_flush,
					      .end = on_end,
					      .arg = c };
	c->progress_us = cluster->sim.now_us;
	sim_after(&cluster->sim, (int)c->node, 0, subscribe, c);
	sim_after(&cluster->sim, (int)c->node, 0, send_next, c);
}

static void start_idle_cluster(uint64_t seed, bool needs_checkpoints)
{
	struct sim_cluster_config cfg = { .seed = seed,
					  .nodes = NODES,
					  .net = { .delay_min_us = 200, .delay_max_us = 2000 } };

	log_set_sink(no_log, NULL);
	sim_cluster_config_small(&cfg);
	cfg.node.shards = SHARDS;
	if (needs_checkpoints) {
		cfg.node.store.dirty_max_bytes = 2 << 10;
		cfg.node.checkpoint_age_ms = 100;
	}
	cluster = xcalloc(1, sizeof *cluster);
	sim_cluster_init(cluster, &cfg);
	for (unsigned i = 1; i <= NODES; i++)
		assert_true(sim_cluster_start(cluster, i));
	assert_true(run_until(is_balanced, 20 * S));
}

static void start_cluster(uint64_t seed, bool needs_checkpoints)
{
	start_idle_cluster(seed, needs_checkpoints);
	memset(&traffic, 0, sizeof traffic);
	traffic.running = true;
	for (unsigned i = 0; i < CLIENTS; i++)
		start_client(&clients[i], i);
}

/* Runs for `us`, and returns the 99th percentile of the acknowledgements in that time. */
static uint64_t measure_p99(uint64_t us)
{
	memset(&traffic.acks, 0, sizeof traffic.acks);
	run_for(us);
	for (unsigned i = 0; i < CLIENTS; i++)
		note_wait(&clients[i]);
	return hist_percentile(&traffic.acks, 0.99);
}

static int stop_cluster(void **state)
{
	traffic.running = false;
	return cluster ? teardown(state) : 0;
}

static void check_all_delivered(void)
{
	traffic.running = false;
	run_for(2 * S);
	for (unsigned i = 0; i < CLIENTS; i++)
		assert_int_equal(clients[i].received, clients[i].acked);
}

/* ---- Tests ---- */

static bool sick_node_is_healthy(void)
{
	return health_cause_of(node_at(SICK), SICK) == HEALTH_OK;
}

static void check_fault(enum gray_fault fault, enum health_cause cause)
{
	bool is_link = fault >= GRAY_LINK_LOSSY;
	uint64_t normal_us, terms;

	start_cluster(fault + 1, fault == GRAY_HELPER_STUCK);
	traffic.ignored_node = is_link ? 0 : SICK;
	normal_us = measure_p99(5 * S);
	sim_gray_fault(cluster, fault, SICK, 30 * S);
	run_for(WAIT_MAX_US);
	terms = sum_of_terms();
	assert_in_range(measure_p99(24 * S), 1, 3 * normal_us);
	assert_in_range(traffic.longest_us, 1, WAIT_MAX_US);
	assert_int_equal(sum_of_terms(), terms);
	assert_int_equal(health_cause_of(node_at(3), SICK), cause);
	assert_int_equal(health_unready_cause(node_at(SICK)), cause);
	if (fault != GRAY_LOOP_STUCK) /* it has not noticed anything */
		assert_int_equal(led_by(SICK), is_link ? SHARDS / NODES : 0);
	for (unsigned i = 2; i <= NODES; i++)
		assert_int_equal(health_cause_of(node_at(i), i), HEALTH_OK);
	run_for(5 * S);
	assert_true(run_until(is_balanced, 40 * S));
	assert_true(sick_node_is_healthy());
	check_all_delivered();
}

#define FAULT_TEST(name, fault, cause)     \
	static void name(void **state)     \
	{                                  \
		(void)state;               \
		check_fault(fault, cause); \
	}

FAULT_TEST(test_node_with_hung_writes_is_avoided, GRAY_WRITES_HANG, HEALTH_WRITE)
FAULT_TEST(test_node_with_slow_writes_is_avoided, GRAY_WRITES_SLOW, HEALTH_WRITE)
FAULT_TEST(test_node_with_slow_reads_is_avoided, GRAY_READS_SLOW, HEALTH_READ)
FAULT_TEST(test_node_with_stuck_helper_is_avoided, GRAY_HELPER_STUCK, HEALTH_BACKGROUND)
FAULT_TEST(test_node_with_stuck_loop_is_avoided, GRAY_LOOP_STUCK, HEALTH_OK)
FAULT_TEST(test_node_without_cpu_is_avoided, GRAY_CPU_STARVED, HEALTH_LOOP)
FAULT_TEST(test_node_with_packet_loss_is_avoided, GRAY_NODE_LOSSY, HEALTH_NETWORK)
FAULT_TEST(test_node_with_grown_latency_is_avoided, GRAY_NODE_DELAYED, HEALTH_NETWORK)
FAULT_TEST(test_lossy_link_is_avoided, GRAY_LINK_LOSSY, HEALTH_OK)
FAULT_TEST(test_both_sides_of_a_partial_partition_are_served, GRAY_LINK_CUT, HEALTH_OK)
FAULT_TEST(test_both_sides_of_a_one_way_partition_are_served, GRAY_LINK_ONE_WAY, HEALTH_OK)

static void test_no_node_steps_down_if_most_are_slow(void **state)
{
	(void)state;
	for (enum gray_fault fault = 0; fault <= GRAY_NODE_LOSSY; fault++) {
		for (unsigned slow = 2; slow <= NODES && fault != GRAY_LOOP_STUCK; slow++) {
			uint64_t terms;

			start_cluster(slow, fault == GRAY_HELPER_STUCK);
			run_for(3 * S);
			terms = sum_of_terms();
			for (unsigned i = 1; i <= slow; i++)
				sim_gray_fault(cluster, fault, i, 8 * S);
			for (unsigned step = 0; step < 100; step++) {
				run_for(S / 10);
				for (unsigned i = 1; i <= NODES; i++)
					assert_int_equal(health_unready_cause(node_at(i)),
							 HEALTH_OK);
			}
			if (fault != GRAY_NODE_LOSSY) /* lost heartbeats cause elections */
				assert_int_equal(sum_of_terms(), terms);
			stop_cluster(NULL);
		}
	}
}

static bool any_node_is_degraded(void)
{
	for (unsigned i = 1; i <= NODES; i++)
		if (node_at(i) && health_cause_of(node_at(i), i) != HEALTH_OK)
			return true;
	return false;
}

static void slow_down_all_nodes(enum gray_fault fault)
{
	for (unsigned i = 1; i <= NODES; i++)
		sim_gray_fault(cluster, fault, i, 30 * S);
}

static void test_first_node_to_start_is_healthy_if_all_are_slow(void **state)
{
	static const enum gray_fault faults[] = { GRAY_WRITES_SLOW, GRAY_READS_SLOW,
						  GRAY_CPU_STARVED };

	(void)state;
	for (uint64_t seed = 1; seed <= 24; seed++) {
		start_idle_cluster(seed, false);
		slow_down_all_nodes(faults[seed % 3]);
		for (unsigned i = 2; i <= NODES; i++)
			sim_cluster_crash(cluster, i, SIM_CRASH_KILL);
		journal_probe(node_journal(node_at(1)));
		run_for(3 * S + seed * S / 8);
		for (unsigned i = 2; i <= NODES; i++)
			assert_true(sim_cluster_start(cluster, i));
		assert_false(run_until(any_node_is_degraded, 10 * S));
		stop_cluster(NULL);
	}
}

static void test_stalls_before_the_start_of_the_peers_are_no_fault(void **state)
{
	(void)state;
	start_idle_cluster(1, false);
	for (unsigned i = 2; i <= NODES; i++)
		sim_cluster_crash(cluster, i, SIM_CRASH_KILL);
	for (unsigned i = 0; i < 3; i++) {
		sim_gray_fault(cluster, GRAY_LOOP_STUCK, 1, S / 2);
		run_for(3 * S / 2);
	}
	for (unsigned i = 2; i <= NODES; i++)
		assert_true(sim_cluster_start(cluster, i));
	assert_false(run_until(any_node_is_degraded, 15 * S));
}

static void test_only_node_to_write_is_healthy_if_all_disks_are_slow(void **state)
{
	(void)state;
	for (uint64_t seed = 1; seed <= 24; seed++) {
		start_idle_cluster(seed, false);
		run_for(5 * S + seed * S / 8);
		slow_down_all_nodes(GRAY_WRITES_SLOW);
		journal_probe(node_journal(node_at(1)));
		assert_false(run_until(any_node_is_degraded, 10 * S));
		stop_cluster(NULL);
	}
}

static void test_slow_disk_is_detected_while_the_peers_are_idle(void **state)
{
	(void)state;
	start_idle_cluster(1, false);
	run_for(5 * S);
	sim_gray_fault(cluster, GRAY_WRITES_SLOW, SICK, 30 * S);
	journal_probe(node_journal(node_at(SICK)));
	assert_true(run_until(any_node_is_degraded, 3 * S));
	assert_false(run_until(sick_node_is_healthy, 25 * S));
}

static void test_disk_that_hangs_at_the_start_is_detected(void **state)
{
	(void)state;
	start_idle_cluster(1, false);
	for (unsigned i = 1; i <= NODES; i++) {
		sim_cluster_crash(cluster, i, SIM_CRASH_KILL);
		assert_true(sim_cluster_start(cluster, i));
	}
	sim_gray_fault(cluster, GRAY_WRITES_HANG, SICK, 10 * S);
	journal_probe(node_journal(node_at(SICK)));
	assert_true(run_until(any_node_is_degraded, 4 * S));
	run_for(10 * S);
}

static void test_node_stays_degraded_while_a_peer_restarts(void **state)
{
	(void)state;
	for (unsigned hangs = 0; hangs < 2; hangs++) {
		start_cluster(1, false);
		sim_gray_fault(cluster, hangs ? GRAY_WRITES_HANG : GRAY_WRITES_STALL, SICK, 40 * S);
		assert_true(run_until(any_node_is_degraded, 10 * S));
		sim_cluster_crash(cluster, 2, SIM_CRASH_KILL);
		assert_false(run_until(sick_node_is_healthy, 8 * S));
		assert_true(sim_cluster_start(cluster, 2));
		assert_false(run_until(sick_node_is_healthy, 15 * S));
		stop_cluster(NULL);
	}
}

/* Of five nodes, SICK stalls three times and two run throughout. The others start in between. */
static void test_new_peers_abstain_unless_they_stall_too(void **state)
{
	(void)state;
	for (unsigned stall_too = 0; stall_too < 2; stall_too++) {
		struct sim_cluster_config cfg = { .seed = 1, .nodes = 5 };

		sim_cluster_config_small(&cfg);
		cluster = xcalloc(1, sizeof *cluster);
		sim_cluster_init(cluster, &cfg);
		for (unsigned i = 1; i <= 3; i++)
			assert_true(sim_cluster_start(cluster, i));
		run_for(5 * S);
		for (unsigned stall = 0; stall < 3; stall++) {
			sim_gray_fault(cluster, GRAY_LOOP_STUCK, SICK, S / 2);
			for (unsigned i = 4; i <= 5; i++) {
				if (stall == 1)
					assert_true(sim_cluster_start(cluster, i));
				if (stall == 2 && stall_too)
					sim_gray_fault(cluster, GRAY_LOOP_STUCK, i, S / 2);
			}
			run_for(3 * S);
		}
		assert_int_equal(sick_node_is_healthy(), stall_too);
		stop_cluster(NULL);
	}
}

/* Each occurrence alone is too short for a verdict, or ends with a new connection. */
static void test_node_with_a_recurring_fault_stays_away(void **state)
{
	(void)state;
	for (unsigned flaps = 0; flaps < 2; flaps++) {
		uint64_t normal_us, terms;

		start_cluster(1, false);
		traffic.ignored_node = SICK;
		normal_us = measure_p99(5 * S);
		sim_gray_fault(cluster, flaps ? GRAY_NODE_FLAPS : GRAY_WRITES_STALL, SICK, 60 * S);
		run_for(flaps ? 18 * S : 8 * S);
		terms = sum_of_terms();
		assert_in_range(measure_p99(40 * S), 1, 3 * normal_us);
		assert_int_equal(sum_of_terms(), terms);
		assert_int_equal(health_cause_of(node_at(3), SICK),
				 flaps ? HEALTH_NETWORK : HEALTH_WRITE);
		assert_true(run_until(is_balanced, 120 * S));
		stop_cluster(NULL);
	}
}

/* No voter is flawless, but the two others can still commit. */
static void test_hung_node_yields_despite_a_second_fault(void **state)
{
	static const struct {
		enum gray_fault fault;
		unsigned node;
	} others[] = { { GRAY_WRITES_SLOW, 2 }, { GRAY_LINK_LOSSY, 2 }, { GRAY_LINK_CUT, SICK } };

	(void)state;
	for (unsigned i = 0; i < sizeof others / sizeof *others; i++) {
		start_cluster(i + 1, false);
		traffic.ignored_node = SICK;
		sim_gray_fault(cluster, others[i].fault, others[i].node, 40 * S);
		run_for(8 * S);
		sim_gray_fault(cluster, GRAY_WRITES_HANG, SICK, 30 * S);
		measure_p99(25 * S);
		assert_int_equal(led_by(SICK), 0);
		assert_in_range(traffic.longest_us, 1, WAIT_MAX_US);
		stop_cluster(NULL);
	}
}

/* Checks throughout that a load balancer would keep at least one node. */
static void run_with_a_ready_node(uint64_t us)
{
	for (uint64_t t = 0; t < us; t += S / 10) {
		unsigned ready = 0;

		run_for(S / 10);
		for (unsigned i = 1; i <= NODES; i++)
			ready += node_at(i) && health_unready_cause(node_at(i)) == HEALTH_OK;
		assert_true(ready > 0);
	}
}

static void test_hung_node_is_unready_despite_a_second_fault(void **state)
{
	static const enum gray_fault others[] = { GRAY_WRITES_HANG, GRAY_READS_SLOW,
						  GRAY_LOOP_STUCK, GRAY_CPU_STARVED,
						  GRAY_NODE_LOSSY };

	(void)state;
	for (unsigned i = 0; i < sizeof others / sizeof *others; i++) {
		start_cluster(i + 1, false);
		traffic.ignored_node = SICK;
		sim_gray_fault(cluster, others[i], 2, 60 * S);
		run_for(5 * S);
		sim_gray_fault(cluster, GRAY_WRITES_HANG, SICK, 20 * S);
		run_with_a_ready_node(15 * S);
		assert_int_equal(health_unready_cause(node_at(SICK)), HEALTH_WRITE);
		assert_int_equal(health_unready_cause(node_at(3)), HEALTH_OK);
		run_with_a_ready_node(20 * S);
		assert_int_equal(health_unready_cause(node_at(SICK)), HEALTH_OK);
		stop_cluster(NULL);
	}
}

static void test_one_node_stays_ready_if_all_are_faulty(void **state)
{
	static const enum gray_fault last[] = { GRAY_WRITES_HANG, GRAY_CPU_STARVED };

	(void)state;
	for (unsigned i = 0; i < sizeof last / sizeof *last; i++) {
		start_cluster(i + 1, false);
		run_for(3 * S);
		for (unsigned node = 1; node <= NODES; node++)
			sim_gray_fault(cluster, node < NODES ? GRAY_WRITES_HANG : last[i], node,
				       30 * S);
		run_with_a_ready_node(25 * S);
		stop_cluster(NULL);
	}
}

static void test_one_slow_write_moves_no_leadership(void **state)
{
	uint64_t terms;

	(void)state;
	start_cluster(1, false);
	run_for(3 * S);
	terms = sum_of_terms();
	sim_gray_fault(cluster, GRAY_WRITES_HANG, SICK, S);
	run_for(10 * S);
	assert_int_equal(sum_of_terms(), terms);
}

static void test_node_is_healthy_after_a_single_pause(void **state)
{
	(void)state;
	start_cluster(1, false);
	sim_gray_fault(cluster, GRAY_LOOP_STUCK, SICK, 5 * S);
	run_for(8 * S);
	assert_true(sick_node_is_healthy());
}

static void test_idle_node_notices_that_its_disk_has_recovered(void **state)
{
	(void)state;
	start_cluster(1, false);
	sim_gray_fault(cluster, GRAY_WRITES_SLOW, SICK, 30 * S);
	run_for(5 * S);
	traffic.running = false;
	run_for(24 * S);
	assert_false(sick_node_is_healthy());
	assert_true(run_until(sick_node_is_healthy, 15 * S));
}

static void test_relapsing_node_stays_away_for_longer_each_time(void **state)
{
	uint64_t previous_us = 0;

	(void)state;
	start_cluster(1, false);
	for (unsigned i = 0; i < 3; i++) {
		uint64_t start_us;

		sim_gray_fault(cluster, GRAY_WRITES_SLOW, SICK, 4 * S);
		run_for(4 * S);
		start_us = cluster->sim.now_us;
		assert_true(run_until(sick_node_is_healthy, 60 * S));
		assert_true(cluster->sim.now_us - start_us > previous_us * 3 / 2 + S);
		previous_us = cluster->sim.now_us - start_us;
	}
}

static void test_shard_without_quorum_fails_only_its_own_requests_and_at_once(void **state)
{
	const uint32_t dead = 1;

	(void)state;
	start_cluster(1, false);
	net_sim_drop_shard(cluster->net, (int)dead);
	run_for(15 * S);
	assert_in_range(measure_p99(5 * S), 1, S / 10);
	for (unsigned i = 0; i < CLIENTS; i++) {
		assert_int_equal(clients[i].status, i % SHARDS == dead ? ERR_UNAVAILABLE : 0);
		assert_true(node_can_serve(node_at(clients[i].node)));
	}
	net_sim_drop_shard(cluster->net, -1);
	run_for(4 * S);
	for (unsigned i = 0; i < CLIENTS; i++)
		assert_int_equal(clients[i].status, 0);
	check_all_delivered();
}

static void test_isolated_node_cannot_serve(void **state)
{
	(void)state;
	start_cluster(1, false);
	sim_gray_fault(cluster, GRAY_LINK_CUT, SICK, 10 * S);
	run_for(6 * S);
	assert_true(node_can_serve(node_at(SICK)));
	assert_true(link_is_cut(node_at(SICK), SICK % NODES + 1));
	sim_gray_fault(cluster, GRAY_LINK_CUT, NODES, 10 * S);
	run_for(7 * S / 2);
	assert_false(node_can_serve(node_at(SICK)));
	assert_false(link_is_cut(node_at(SICK), SICK % NODES + 1));
}

#define TEST(name) cmocka_unit_test_teardown(name, stop_cluster)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(test_node_with_hung_writes_is_avoided),
		TEST(test_node_with_slow_writes_is_avoided),
		TEST(test_node_with_slow_reads_is_avoided),
		TEST(test_node_with_stuck_helper_is_avoided),
		TEST(test_node_with_stuck_loop_is_avoided),
		TEST(test_node_without_cpu_is_avoided),
		TEST(test_node_with_packet_loss_is_avoided),
		TEST(test_lossy_link_is_avoided),
		TEST(test_both_sides_of_a_partial_partition_are_served),
		TEST(test_both_sides_of_a_one_way_partition_are_served),
		TEST(test_no_node_steps_down_if_most_are_slow),
		TEST(test_first_node_to_start_is_healthy_if_all_are_slow),
		TEST(test_stalls_before_the_start_of_the_peers_are_no_fault),
		TEST(test_only_node_to_write_is_healthy_if_all_disks_are_slow),
		TEST(test_slow_disk_is_detected_while_the_peers_are_idle),
		TEST(test_disk_that_hangs_at_the_start_is_detected),
		TEST(test_node_stays_degraded_while_a_peer_restarts),
		TEST(test_new_peers_abstain_unless_they_stall_too),
		TEST(test_node_with_a_recurring_fault_stays_away),
		TEST(test_node_with_grown_latency_is_avoided),
		TEST(test_hung_node_yields_despite_a_second_fault),
		TEST(test_hung_node_is_unready_despite_a_second_fault),
		TEST(test_one_node_stays_ready_if_all_are_faulty),
		TEST(test_one_slow_write_moves_no_leadership),
		TEST(test_node_is_healthy_after_a_single_pause),
		TEST(test_idle_node_notices_that_its_disk_has_recovered),
		TEST(test_relapsing_node_stays_away_for_longer_each_time),
		TEST(test_shard_without_quorum_fails_only_its_own_requests_and_at_once),
		TEST(test_isolated_node_cannot_serve),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
