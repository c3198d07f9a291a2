/* Tests the push consumer, which notifies offline devices of new inbox records. It runs on a
 * simulated cluster of three nodes with a simulated provider (tests/lib/push_sim.h). The tests
 * cover delays, coalescing, retries and leader failures. Most of them send to BOB's only device. */
#include "base/alloc.h"
#include "base/server/metric.h"
#include "consensus/leader/proposal.h"
#include "consensus/node_info.h"
#include "consensus/placement/membership_change.h"
#include "consensus/replica/repair.h"
#include "consensus/runtime/node_core.h"
#include "push/state/command.h"
#include "push/state/fsm.h"
#include "push/state/moved_records.h"
#include "services/audit/consumer_offsets.h"
#include "tests/lib/operation.h"
#include "tests/lib/push_sim.h"
#include "tests/lib/slot_moves.h"

enum {
	ALICE = 11,
	BOB = 22,
	FIRST_LOAD_ACCOUNT = 1000,
	LOAD_ACCOUNTS = 200,
	MAX_IN_FLIGHT = 50,
	RECEIVED_MAX = 64
};

static struct push_sim provider;
/* The notifications that BOB's device has received. */
static struct received {
	uint8_t id[16];
	uint64_t at_us;
	uint32_t badge;
	bool urgent, call;
} received[RECEIVED_MAX];
static unsigned n_received;
static unsigned
	load_counts[LOAD_ACCOUNTS]; /* notifications received by each account of the load test */
static unsigned n_load_notified, peak_in_flight;

static void on_outcome(void *arg, const struct push_notification *j, enum push_outcome o)
{
	struct received *g = &received[n_received];

	(void)arg;
	if (o != PUSH_SENT)
		return;
	if (memcmp(j->endpoint, "here", 4)) {
		n_load_notified += !load_counts[get_u32(j->endpoint)]++;
		return;
	}
	n_received++;
	assert_true(n_received < RECEIVED_MAX);
	memcpy(g->id, j->id, 16);
	g->at_us = cluster->sim.now_us;
	g->badge = j->badge;
	g->urgent = j->urgent;
	g->call = j->call;
	assert_int_equal(j->endpoint_len, 4);
	assert_memory_equal(j->endpoint, "here", 4);
}

static void on_started(void *arg, unsigned node)
{
	static const struct push_consumer_config cfg = { .grace_ms = 10000,
							 .min_interval_ms = 30000,
							 .low_priority_delay_ms = 900000,
							 .max_attempts = 300,
							 .max_in_flight = MAX_IN_FLIGHT };

	(void)arg;
	push_consumer_configure(cluster->nodes[node].node, push_sim_sender(&provider, node), &cfg);
}

/* ---- Helpers -------------------------------------------------------------------------------- */

static struct response {
	bool done;
	int status;
	struct result res;
} response;

static void on_result(struct router_call *c, int status, const struct fsm_result *res)
{
	response.done = true;
	response.status = status;
	if (!status)
		response.res = result_kept(res);
	router_free(c->router, c);
}

/* Proposes a command through node 3, which must be up. Retries until it completes. */
static const struct result *propose_for(uint64_t account, const struct cmd *cmd)
{
	do {
		struct router_call *c = router_alloc(&cluster->nodes[3].route);

		response.done = false;
		c->id = account;
		c->cb = on_result;
		c->cmd = *cmd;
		assert_int_equal(router_propose(&cluster->nodes[3].route, c), 0);
		sim_cluster_poll(cluster, 3);
		while (!response.done && sim_cluster_step(cluster))
			;
		if (cluster->failure[0])
			fail_msg("%s", cluster->failure);
	} while (response.status);
	return &response.res;
}

static const struct result *propose(const struct cmd *cmd)
{
	return propose_for(BOB, cmd);
}

/* Sends BOB a message of class `cls`, and returns the time at which it was acknowledged. */
static uint64_t send_class(uint8_t cls, uint64_t seq)
{
	struct cmd c = { .type = CMD_SEND };

	c.send = (struct cmd_send){ .to = BOB,
				    .from = ALICE,
				    .device = 1,
				    .cls = cls,
				    .seq = seq,
				    .after = seq - 1,
				    .body = (const uint8_t *)"x",
				    .body_len = 1 };
	put_u64(c.send.mid, seq);
	assert_int_equal(propose(&c)->status, ST_OK);
	return cluster->sim.now_us;
}

static uint64_t send_message(uint64_t seq)
{
	return send_class(1, seq);
}

static void ack_up_to(uint64_t n)
{
	struct cmd c = OP_CMD(inbox_acknowledge, BOB, .device = 1, .cursor = n);

	assert_int_equal(propose(&c)->status, ST_OK);
}

static unsigned leader(void)
{
	struct node_shard_info info;
	struct node *n = cluster->nodes[3].node;

	node_shard_info(n, node_shard_of(n, BOB), &info);
	return (unsigned)info.raft.leader;
}

static bool ready(void)
{
	unsigned i;

	for (i = 1; i <= 3; i++)
		if (!cluster->nodes[i].node || !node_ready(cluster->nodes[i].node))
			return false;
	return true;
}

/* A later transfer of leadership would restart the grace period. */
static bool balanced(void)
{
	for (uint32_t shard = 0; shard < 4; shard++)
		if (!node_leads(cluster->nodes[1 + shard % 3].node, shard))
			return false;
	return true;
}

static void start_cluster(void)
{
	struct cmd c = OP_CMD(account_add, BOB);
	struct buf b = BUF_INIT;
	unsigned i;

	start_three_nodes(5, 4, false);
	n_received = 0;
	push_sim_init(&provider, &cluster->sim, 5);
	provider.outcome = on_outcome;
	cluster->started = on_started;
	for (i = 1; i <= 3; i++)
		on_started(NULL, i);
	assert_true(run_until(balanced, 20 * S) && run_until(ready, 20 * S));
	propose(&c);
	c = OP_CMD(device_add, c.account);
	assert_int_equal(RESPONSE_OF(device_add, *propose(&c)).device, 1);
	c = OP_CMD_IN(&b, push_register, { BOB, 1, 1 }, bytes_of("here", 4));
	assert_int_equal(propose(&c)->status, ST_OK);
	buf_release(&b);
}

static void run_for(uint64_t us)
{
	uint64_t end = cluster->sim.now_us + us;

	while (cluster->sim.now_us < end && sim_cluster_step(cluster))
		;
	if (cluster->failure[0])
		fail_msg("%s", cluster->failure);
}

/* Asserts that no node has push work left, either in memory or in the replicated state. */
static void assert_idle(void)
{
	uint64_t committed, end, retries;
	unsigned i;

	for (i = 1; i <= 3; i++) {
		struct node *n = cluster->nodes[i].node;
		struct push_consumer_info info = { 0 };

		if (n)
			push_consumer_get_info(n, &info);
		assert_int_equal(info.shards, 0);
		for (uint32_t shard = 0; n && shard < node_shard_count(n); shard++)
			assert_false(push_fsm_backlog(&node_shard(n, shard)->fsm, &committed, &end,
						      &retries));
	}
}

/* ---- One offline device --------------------------------------------------------------------- */

static void test_new_messages_are_coalesced_into_one_notification(void **state)
{
	uint64_t at;

	(void)state;
	start_cluster();
	at = send_message(1);
	send_message(2);
	run_for(9 * S);
	assert_int_equal(n_received, 0);
	run_for(3 * S);
	assert_int_equal(n_received, 1);
	assert_true(received[0].at_us - at < 10 * S + 100000);
	assert_true(received[0].urgent);
	assert_int_equal(received[0].badge, 2);
	assert_idle();
	/* Further messages are coalesced until the minimum interval has passed. */
	send_message(3);
	run_for(15 * S);
	assert_int_equal(n_received, 1);
	send_message(4);
	run_for(15 * S);
	assert_int_equal(n_received, 2);
	assert_true(received[1].at_us - received[0].at_us < 31 * S);
	assert_int_equal(received[1].badge, 4);
	assert_memory_not_equal(received[0].id, received[1].id, 16);
	/* Acknowledged messages cause no notification and do not count toward the badge. */
	ack_up_to(4);
	send_message(5);
	ack_up_to(5);
	run_for(60 * S);
	assert_int_equal(n_received, 2);
	send_message(6);
	run_for(13 * S);
	assert_int_equal(n_received, 3);
	assert_int_equal(received[2].badge, 1);
	assert_idle();
}

static void test_message_class_determines_delay_and_urgency(void **state)
{
	uint64_t at;

	(void)state;
	start_cluster();
	send_class(2, 1); /* receipt */
	send_class(6, 2); /* account state */
	run_for(1000 * S);
	assert_int_equal(n_received, 0);
	assert_idle();
	at = send_class(3, 3); /* control message: low priority */
	run_for(890 * S);
	assert_int_equal(n_received, 0);
	run_for(20 * S);
	assert_int_equal(n_received, 1);
	assert_false(received[0].urgent);
	assert_true(received[0].at_us - at >= 899 * S);
	at = send_class(5, 4); /* call: no grace period */
	run_for(1 * S);
	assert_int_equal(n_received, 2);
	assert_true(received[1].at_us - at < S / 5);
	assert_true(received[1].urgent);
	assert_true(received[1].call);
	send_message(5);
	run_for(40 * S);
	assert_int_equal(n_received, 3);
	assert_false(received[0].call || received[2].call);
}

static bool any_received(void)
{
	return n_received > 0;
}

static bool command_is_deferred(void)
{
	const struct shard *s = node_shard(cluster->nodes[leader()].node, owner_of(BOB));

	return shard_has_open_batch(s) && s->batches->open.waiters[0].deferral == DEFER_FULLY;
}

/* An immediate entry would show other accounts that the device is offline (decision 93). */
static void test_outcome_is_a_deferred_command(void **state)
{
	(void)state;
	start_cluster();
	send_message(1);
	assert_true(run_until(any_received, 20 * S));
	assert_true(run_until(command_is_deferred, S / 10));
	/* A planned change of the leader does not drop it. */
	assert_int_equal(
		proposal_transfer_leadership(
			node_shard(cluster->nodes[leader()].node, owner_of(BOB)), leader() % 3 + 1),
		0);
	run_for(60 * S);
	assert_int_equal(n_received, 1);
}

static void test_repair_of_the_leader_submits_deferred_outcomes(void **state)
{
	struct node *n;
	struct err e;

	(void)state;
	start_cluster();
	send_message(1);
	assert_true(run_until(any_received, 20 * S));
	assert_true(run_until(command_is_deferred, S / 10));
	n = cluster->nodes[leader()].node;
	assert_int_equal(node_repair(n, owner_of(BOB), &e), ERR_BUSY);
	assert_false(shard_has_open_batch(node_shard(n, owner_of(BOB))));
}

/* The provider delivers the notification, but the leader crashes before the response arrives. */
static void test_notification_repeated_after_failover_has_same_id(void **state)
{
	unsigned crashed;

	(void)state;
	start_cluster();
	provider.delay_max_us = 5 * S;
	send_message(1);
	assert_true(run_until(any_received, 12 * S));
	crashed = leader();
	sim_cluster_crash(cluster, crashed, SIM_CRASH_KILL);
	run_for(25 * S);
	assert_int_equal(n_received, 2);
	assert_memory_equal(received[0].id, received[1].id, 16);
	assert_true(sim_cluster_start(cluster, crashed));
	run_for(25 * S);
	assert_int_equal(n_received, 2);
	assert_idle();
}

static void test_restart_does_not_repeat_notifications(void **state)
{
	unsigned i;

	(void)state;
	start_cluster();
	send_message(1);
	run_for(12 * S);
	assert_int_equal(n_received, 1);
	for (i = 1; i <= 3; i++)
		sim_cluster_crash(cluster, i, SIM_CRASH_POWER);
	for (i = 1; i <= 3; i++)
		assert_true(sim_cluster_start(cluster, i));
	run_for(60 * S);
	assert_int_equal(n_received, 1);
	assert_idle();
}

/* The provider is down for an hour, during which the leader changes. */
static void test_retries_survive_provider_outage_and_leader_change(void **state)
{
	uint64_t committed, end, retries;
	struct node *n;

	(void)state;
	start_cluster();
	provider.down = true;
	send_message(1);
	send_message(2);
	run_for(600 * S);
	assert_int_equal(n_received, 0);
	n = cluster->nodes[leader()].node;
	assert_true(push_fsm_backlog(&node_shard(n, node_shard_of(n, BOB))->fsm, &committed, &end,
				     &retries));
	assert_int_equal(retries, 1);
	assert_int_equal(committed, end);
	node_transfer(n, node_shard_of(n, BOB), 1 + leader() % 3);
	sim_cluster_poll(cluster, (unsigned)node_id(n));
	run_for(3000 * S);
	provider.down = false;
	run_for(460 * S);
	assert_int_equal(n_received, 1);
	assert_int_equal(received[0].badge, 2);
	assert_idle();
	/* A retry is canceled when the device acknowledges the message in the meantime. */
	provider.down = true;
	send_message(3);
	run_for(60 * S);
	ack_up_to(3);
	run_for(460 * S);
	provider.down = false;
	run_for(460 * S);
	assert_int_equal(n_received, 1);
	assert_idle();
}

static unsigned old_leader;

static bool leader_changed(void)
{
	return leader() && leader() != old_leader;
}

/* The first notification fails under one leader. The second leader sends a single notification that
 * also covers two newer messages, and the third leader has nothing left to send. */
static void test_retry_covers_messages_that_arrived_later(void **state)
{
	struct node *n;

	(void)state;
	start_cluster();
	provider.down = true;
	send_message(1);
	run_for(60 * S);
	old_leader = leader();
	n = cluster->nodes[old_leader].node;
	node_transfer(n, node_shard_of(n, BOB), 1 + old_leader % 3);
	sim_cluster_poll(cluster, old_leader);
	assert_true(run_until(leader_changed, 20 * S));
	send_message(2);
	send_message(3);
	provider.down = false;
	assert_true(run_until(any_received, 400 * S));
	run_for(5 * S); /* progress is committed once per second */
	assert_int_equal(n_received, 1);
	assert_int_equal(received[0].badge, 3);
	sim_cluster_crash(cluster, leader(), SIM_CRASH_KILL);
	run_for(60 * S);
	assert_int_equal(n_received, 1);
	assert_idle();
}

static void test_rejected_notification_becomes_a_dead_letter(void **state)
{
	struct cmd c;
	struct buf b = BUF_INIT;

	(void)state;
	start_cluster();
	provider.rejected_permille = 1000;
	send_message(1);
	run_for(60 * S);
	assert_int_equal(provider.n_requests, 1);
	assert_idle();
	provider.rejected_permille = 0;
	c = OP_CMD_IN(&b, push_requeue, BOB);
	assert_int_equal(RESPONSE_OF(push_requeue, *propose(&c)).requeued, 1);
	run_for(20 * S);
	assert_int_equal(n_received, 1);
	assert_idle();
	/* An endpoint that the provider reports as gone is not used again. */
	provider.gone_permille = 1000;
	send_message(2);
	run_for(60 * S);
	send_message(3);
	run_for(60 * S);
	assert_int_equal(provider.n_requests, 3);
	assert_idle();
	buf_release(&b);
}

/* ---- Many offline devices ------------------------------------------------------------------- */

/* Creates account number `i` with a push endpoint and sends it a message. All these accounts are in
 * BOB's shard, so that one node handles them. */
static void add_load_account(unsigned i)
{
	static uint64_t last;
	const struct node *n = cluster->nodes[3].node;
	struct cmd c;
	struct buf b = BUF_INIT;
	uint8_t endpoint[4];
	uint64_t id;

	last = i ? last : FIRST_LOAD_ACCOUNT;
	while (node_shard_of(n, ++last) != node_shard_of(n, BOB))
		;
	id = last;
	c = OP_CMD(account_add, id);
	propose_for(id, &c);
	c = OP_CMD(device_add, c.account);
	propose_for(id, &c);
	put_u32(endpoint, i);
	c = OP_CMD_IN(&b, push_register, { id, 1, 1 }, bytes_of(endpoint, 4));
	assert_int_equal(propose_for(id, &c)->status, ST_OK);
	buf_release(&b);
	c = (struct cmd){ .type = CMD_SEND };
	c.send = (struct cmd_send){ .to = id, .from = ALICE, .device = 1, .cls = 1, .seq = i + 1 };
	put_u64(c.send.mid, i + 1);
	assert_int_equal(propose_for(id, &c)->status, ST_OK);
}

static bool all_notified(void)
{
	struct push_consumer_info info;
	unsigned i;

	for (i = 1; i <= 3; i++) {
		if (!cluster->nodes[i].node)
			continue;
		push_consumer_get_info(cluster->nodes[i].node, &info);
		if (info.in_flight > peak_in_flight)
			peak_in_flight = info.in_flight;
	}
	return n_load_notified == LOAD_ACCOUNTS;
}

/* With a slow provider, at most MAX_IN_FLIGHT requests are outstanding and the others wait. */
static void test_requests_in_flight_are_limited(void **state)
{
	unsigned i;

	(void)state;
	start_cluster();
	provider.delay_max_us = 120 * S;
	for (i = 0; i < LOAD_ACCOUNTS; i++)
		add_load_account(i);
	assert_true(run_until(all_notified, 600 * S));
	assert_int_equal(peak_in_flight, MAX_IN_FLIGHT);
	run_for(130 * S);
	for (i = 0; i < LOAD_ACCOUNTS; i++)
		assert_int_equal(load_counts[i], 1);
	assert_idle();
	i = leader();
	sim_cluster_crash(cluster, i, SIM_CRASH_POWER);
	assert_true(sim_cluster_start(cluster, i));
	run_for(60 * S);
	for (i = 0; i < LOAD_ACCOUNTS; i++)
		assert_int_equal(load_counts[i], 1);
}

/* ---- Connected devices ---------------------------------------------------------------------- */

static void on_start(struct shard_subscription *s, const struct fsm_result *r)
{
	(void)s;
	(void)r;
}

static void on_record(struct shard_subscription *s, const struct record *r)
{
	(void)s;
	(void)r;
}

static void on_flush(struct shard_subscription *s)
{
	(void)s;
}

static void on_end(struct shard_subscription *s, int reason)
{
	(void)reason;
	s->arg = s;
}

static void test_connected_device_is_notified_only_without_ack(void **state)
{
	struct shard_subscription sub = { .key = BOB,
					  .reader = 1,
					  .window = 100,
					  .start = on_start,
					  .record = on_record,
					  .flush = on_flush,
					  .end = on_end };
	struct node *n;

	(void)state;
	start_cluster();
	n = cluster->nodes[3].node;
	shard_client_subscribe(node_client(n), node_shard_of(n, BOB), &sub);
	sim_cluster_poll(cluster, 3);
	run_for(1 * S);
	send_message(1);
	run_for(40 * S);
	assert_int_equal(n_received, 0);
	/* The device disconnects without acknowledging the message. */
	shard_client_unsubscribe(node_client(n), &sub);
	sim_cluster_poll(cluster, 3);
	run_for(11 * S);
	assert_int_equal(n_received, 1);
	/* The device stays subscribed but never acknowledges, as with a dead connection. */
	shard_client_subscribe(node_client(n), node_shard_of(n, BOB), &sub);
	sim_cluster_poll(cluster, 3);
	send_message(2);
	run_for(59 * S);
	assert_int_equal(n_received, 1);
	run_for(12 * S);
	assert_int_equal(n_received, 2);
	assert_null(sub.arg);
	shard_client_unsubscribe(node_client(n), &sub);
}

static void set_paused(bool paused)
{
	struct cmd c = OP_CMD(consumer_set_paused, { "", "push" }, paused);

	assert_int_equal(propose(&c)->status, ST_OK);
}

static void test_pause_stops_a_running_task_and_survives_a_leader_change(void **state)
{
	(void)state;
	start_cluster();
	send_message(1);
	run_for(1 * S);
	set_paused(true);
	run_for(30 * S);
	old_leader = leader();
	sim_cluster_crash(cluster, old_leader, SIM_CRASH_KILL);
	run_for(5 * S);
	assert_true(sim_cluster_start(cluster, old_leader));
	run_for(60 * S);
	assert_int_equal(n_received, 0);
	set_paused(false);
	run_for(15 * S);
	assert_int_equal(n_received, 1);
	assert_idle();
}

/* ---- Slot moves ----------------------------------------------------------------------------- */

static void move_bob(void)
{
	move_key(BOB, (owner_of(BOB) + 1) % 4);
}

static void test_pending_notification_survives_moves_and_a_crash(void **state)
{
	unsigned node;

	(void)state;
	start_cluster();
	for (uint64_t seq = 1; seq <= PUSH_MOVED_PAGE + 10; seq++)
		send_message(seq);
	move_bob();
	move_bob();
	node = leader();
	sim_cluster_crash(cluster, node, SIM_CRASH_POWER);
	assert_true(sim_cluster_start(cluster, node));
	assert_int_equal(n_received, 0);
	run_for(20 * S);
	assert_int_equal(n_received, 1);
	assert_true(received[0].urgent);
	assert_int_equal(received[0].badge, PUSH_MOVED_PAGE + 10);
	assert_idle();
}

static void test_moved_records_cause_no_new_notification(void **state)
{
	struct buf b = BUF_INIT;
	struct cmd c;

	(void)state;
	start_cluster();
	/* This record precedes the endpoint, and is neither notified nor acknowledged. */
	c = OP_CMD_IN(&b, push_register, { BOB, 1, 1 }, bytes_of("", 0));
	propose(&c);
	send_message(1);
	c = OP_CMD_IN(&b, push_register, { BOB, 1, 1 }, bytes_of("here", 4));
	propose(&c);
	move_bob();
	run_for(15 * S);
	assert_int_equal(n_received, 0);
	send_message(2);
	run_for(15 * S);
	assert_int_equal(n_received, 1);
	move_bob();
	run_for(35 * S);
	assert_int_equal(n_received, 1);
	assert_idle();
	buf_release(&b);
}

static void test_retry_continues_after_a_move_with_the_same_id(void **state)
{
	unsigned before;

	(void)state;
	start_cluster();
	provider.lost_response_permille = 1000;
	send_message(1);
	run_for(15 * S);
	before = n_received;
	assert_true(before > 0);
	move_bob();
	provider.lost_response_permille = 0;
	run_for(60 * S);
	assert_true(n_received > before);
	assert_memory_equal(received[0].id, received[n_received - 1].id, 16);
	assert_idle();
}

static void test_dead_letter_can_be_requeued_after_moves(void **state)
{
	struct buf b = BUF_INIT;
	struct cmd c;

	(void)state;
	start_cluster();
	provider.rejected_permille = 1000;
	send_message(1);
	run_for(15 * S);
	provider.rejected_permille = 0;
	for (unsigned i = 0; i < 4; i++) /* ends in the first shard, which must not have two */
		move_bob();
	c = OP_CMD_IN(&b, push_requeue, BOB);
	assert_int_equal(RESPONSE_OF(push_requeue, *propose(&c)).requeued, 1);
	run_for(30 * S);
	assert_int_equal(n_received, 1);
	assert_idle();
	buf_release(&b);
}

/* The consumer of a busy shard commits one batch of reports after another. */
static void test_stream_of_reports_does_not_prolong_the_pause(void **state)
{
	const struct push_report sent = { BOB, .seq = 1, .device = 1, .outcome = PUSH_REPORT_SENT };
	struct buf b = BUF_INIT;
	struct cmd c;

	(void)state;
	start_cluster();
	push_report_put(&b, &sent);
	c = OP_CMD(push_progress, 0, buf_bytes(&b));
	start_move(BOB, (owner_of(BOB) + 1) % 4);
	while (fsm_key_writable(fsm_of(owner_of(BOB)), BOB) && !move_switched())
		assert_int_equal(propose(&c)->status, ST_OK);
	for (uint64_t end_us = cluster->sim.now_us + S / 10; !move_switched();) {
		assert_true(cluster->sim.now_us < end_us);
		assert_int_equal(propose(&c)->status, ST_OK);
	}
	buf_release(&b);
}

#define T(name) cmocka_unit_test_teardown(test_##name, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(new_messages_are_coalesced_into_one_notification),
		T(message_class_determines_delay_and_urgency),
		T(outcome_is_a_deferred_command),
		T(repair_of_the_leader_submits_deferred_outcomes),
		T(notification_repeated_after_failover_has_same_id),
		T(restart_does_not_repeat_notifications),
		T(retries_survive_provider_outage_and_leader_change),
		T(retry_covers_messages_that_arrived_later),
		T(rejected_notification_becomes_a_dead_letter),
		T(connected_device_is_notified_only_without_ack),
		T(requests_in_flight_are_limited),
		T(pause_stops_a_running_task_and_survives_a_leader_change),
		T(pending_notification_survives_moves_and_a_crash),
		T(moved_records_cause_no_new_notification),
		T(retry_continues_after_a_move_with_the_same_id),
		T(dead_letter_can_be_requeued_after_moves),
		T(stream_of_reports_does_not_prolong_the_pause),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
