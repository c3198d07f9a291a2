/* Tests how a shard's leader handles backpressure from a peer, invalid commands and storage faults.
 * One simulated node runs with a fake network, through which the test plays its peer. */
#include "base/alloc.h"
#include "base/cursor.h"
#include "consensus/leader/proposal.h"
#include "consensus/leader/stream.h"
#include "consensus/node_info.h"
#include "consensus/node_peers.h"
#include "consensus/runtime/node_core.h"
#include "consensus/runtime/owner.h"
#include "consensus/shard/leader_cache.h"
#include "services/client.h"
#include "tests/lib/operation.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

/* Wire values from consensus/transport/message_type.h. */
enum { PROPOSE = 16 };
enum { QUERY = 17, RESULT = 18, SUB = 19, CREDIT = 20, START = 22, RECORDS = 23, END = 24 };
enum { PEER = 2, SUB_ID = 5, ACCOUNT = 7, SENDER = 9 };

static struct fixture {
	struct sim_cluster cluster;
	struct node *node;
	struct net net;
	size_t queued;	/* reported size of the send queue */
	int send_error; /* if nonzero, sending RECORDS fails with this error */
	unsigned send_failures, starts, ends, replies, forwarded;
	uint8_t last_type;
	uint64_t last_id; /* ID in the last message sent */
	int reply_status; /* status in the last RESULT */
	uint64_t last_n;  /* sequence number of the last record sent */
	struct service_call call;
	unsigned n_results;
	int status;
	struct result result;
} *fx;

/* ---- Fake network ---- */

static int net_send(struct net *net, uint64_t peer, const void *header, size_t len,
		    struct entry *const *entries, unsigned n)
{
	struct cursor c = cursor_of(header, len);
	uint8_t type = cursor_u8(&c);
	struct record r;

	(void)net;
	(void)entries;
	assert_int_equal(peer, PEER);
	assert_int_equal(n, 0);
	fx->forwarded += type == PROPOSE;
	fx->last_type = type;
	fx->last_id = cursor_u64(&c);
	if (type == RECORDS && fx->send_error) {
		fx->send_failures++;
		return fx->send_error;
	}
	fx->starts += type == START;
	fx->ends += type == END;
	if (type == RESULT) {
		fx->replies++;
		fx->reply_status = (int)cursor_u32(&c);
	}
	while (type == RECORDS && cursor_left(&c)) {
		assert_int_equal(record_get_wire(&r, &c), 0);
		assert_int_equal(r.n, fx->last_n + 1); /* no gaps or duplicates */
		fx->last_n = r.n;
	}
	return 0;
}

static void net_flush(struct net *net)
{
	(void)net;
}

static bool net_is_up(struct net *net, uint64_t peer)
{
	(void)net;
	return peer == PEER;
}

static size_t net_queued(struct net *net, uint64_t peer)
{
	(void)net;
	assert_int_equal(peer, PEER);
	return fx->queued;
}

static const struct net_ops ops = {
	.send = net_send, .flush = net_flush, .is_up = net_is_up, .queued = net_queued
};

/* ---- Helpers ---- */

static void run_for(uint64_t us)
{
	uint64_t deadline = fx->cluster.sim.now_us + us;

	sim_cluster_poll(&fx->cluster, 1);
	while (fx->cluster.sim.n && fx->cluster.sim.heap[0].at_us <= deadline)
		if (!sim_cluster_step(&fx->cluster))
			break;
	if (fx->cluster.failure[0])
		fail_msg("%s", fx->cluster.failure);
}

static void on_result(struct service_call *c, int status, const struct fsm_result *r)
{
	(void)c;
	fx->n_results++;
	fx->status = status;
	if (r)
		fx->result = result_kept(r);
}

static int propose(const struct cmd *cmd)
{
	unsigned before = fx->n_results;

	fx->call = (struct service_call){ .cb = on_result };
	service_propose(node_client(fx->node), 0, cmd, &fx->call);
	run_for(20000);
	assert_int_equal(fx->n_results, before + 1);
	return fx->status;
}

static struct cmd make_send(uint64_t seq)
{
	static uint8_t body[3000];
	struct cmd c = { .type = CMD_SEND };
	struct rand r;

	rand_seeded(&r, 1); /* incompressible body */
	rand_fill(&r, body, sizeof body);
	c.send = (struct cmd_send){ .to = ACCOUNT,
				    .from = SENDER,
				    .device = 1,
				    .cls = 1,
				    .seq = seq,
				    .after = seq - 1,
				    .body = body,
				    .body_len = sizeof body };
	put_u64(c.send.mid, seq);
	return c;
}

static void send_one(uint64_t seq)
{
	struct cmd c = make_send(seq);

	assert_int_equal(propose(&c), 0);
	assert_int_equal(fx->result.status, ST_OK);
	assert_int_equal(fx->result.send.n, seq);
}

static void inject_from_peer(struct buf *b)
{
	node_dispatch_message(fx->node, PEER, b->data, b->len);
	buf_release(b);
	run_for(20000);
}

static void subscribe(uint32_t window)
{
	struct buf b = BUF_INIT;

	buf_u8(&b, SUB);
	buf_u64(&b, SUB_ID);
	buf_u32(&b, 0);
	buf_u64(&b, ACCOUNT);
	buf_u32(&b, 1);
	buf_u32(&b, window);
	buf_u64(&b, 1);
	buf_u64(&b, 0); /* session_ms */
	buf_u8(&b, 0);	/* yields */
	inject_from_peer(&b);
	assert_int_equal(fx->starts, 1);
}

static int setup(void **state)
{
	struct sim_cluster_config cfg = { .seed = 1, .nodes = 1 };
	struct cmd c = OP_CMD(account_add, ACCOUNT);
	struct node_config *n = &cfg.node;
	unsigned tries;

	(void)state;
	cfg.net.delay_min_us = cfg.net.delay_max_us = 100;
	sim_cluster_config_small(&cfg);
	n->shards = 1;
	n->election_ms = 50;
	n->heartbeat_ms = 10;
	n->disk_pressure.refuse = 98;
	fx = xcalloc(1, sizeof *fx);
	sim_cluster_init(&fx->cluster, &cfg);
	assert_true(sim_cluster_start(&fx->cluster, 1));
	fx->node = fx->cluster.nodes[1].node;
	fx->net.ops = &ops;
	((struct node_env *)node_env(fx->node))->net = &fx->net;
	for (tries = 0; !node_ready(fx->node) && tries < 100; tries++)
		run_for(100000); /* time advances only if the next tick is within this span */
	assert_true(node_ready(fx->node));
	assert_int_equal(propose(&c), 0);
	c = OP_CMD(device_add, c.account);
	assert_int_equal(propose(&c), 0);
	assert_int_equal(RESPONSE_OF(device_add, fx->result).device, 1);
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	sim_cluster_release(&fx->cluster);
	free(fx);
	return 0;
}

/* ---- Tests ---- */

static void test_delivery_pauses_while_send_queue_is_long(void **state)
{
	(void)state;
	send_one(1);
	subscribe(100);
	assert_int_equal(fx->last_n, 1);
	fx->queued = SUB_NET_BACKLOG_MAX + 1;
	send_one(2);
	run_for(500000);
	assert_int_equal(fx->last_n, 1);
	/* Once the queue drains, delivery resumes without a credit or a new message. */
	fx->queued = 0;
	run_for(500000);
	assert_int_equal(fx->last_n, 2);
	assert_int_equal(fx->ends, 0);
}

static void test_records_are_resent_after_send_failure(void **state)
{
	uint64_t i;

	(void)state;
	subscribe(100);
	fx->send_error = ERR_FULL;
	for (i = 1; i <= 5; i++)
		send_one(i);
	assert_true(fx->send_failures > 0);
	assert_int_equal(fx->last_n, 0);
	fx->send_error = 0;
	run_for(500000);
	assert_int_equal(fx->last_n, 5);
	send_one(6);
	assert_int_equal(fx->last_n, 6);
	assert_int_equal(fx->starts, 1);
	assert_int_equal(fx->ends, 0);
}

static void test_window_is_respected_after_send_failure(void **state)
{
	struct buf b = BUF_INIT;
	uint64_t i;

	(void)state;
	subscribe(3);
	fx->send_error = ERR_FULL;
	for (i = 1; i <= 5; i++)
		send_one(i);
	fx->send_error = 0;
	run_for(500000);
	assert_int_equal(fx->last_n, 3);
	buf_u8(&b, CREDIT);
	buf_u64(&b, SUB_ID);
	buf_u64(&b, 2);
	buf_u32(&b, 3);
	buf_u8(&b, 2);
	inject_from_peer(&b);
	assert_int_equal(fx->last_n, 5);
}

static void query_page(void)
{
	struct cmd q = OP_CMD(inbox_read, ACCOUNT, .from = 1);
	struct buf b = BUF_INIT;

	buf_u8(&b, QUERY);
	buf_u64(&b, 77);
	buf_u32(&b, 0);
	cmd_encode(&b, &q);
	inject_from_peer(&b);
}

static void test_page_query_is_busy_while_send_queue_is_long(void **state)
{
	(void)state;
	send_one(1);
	query_page();
	assert_int_equal(fx->replies, 1);
	assert_int_equal(fx->reply_status, 0);
	fx->queued = SUB_NET_BACKLOG_MAX + 1;
	query_page();
	assert_int_equal(fx->replies, 2);
	assert_int_equal(fx->reply_status, ERR_BUSY);
}

/* Delivers a command from the peer without running the node, so the command is still pending. */
static void forward_command(uint64_t request_id, uint64_t term, uint64_t seq,
			    enum deferral deferral)
{
	struct cmd c = make_send(seq);
	struct buf b = BUF_INIT;

	buf_u8(&b, PROPOSE);
	buf_u64(&b, request_id);
	buf_u32(&b, 0);
	buf_u64(&b, term);
	buf_u8(&b, (uint8_t)deferral);
	cmd_encode(&b, &c);
	node_dispatch_message(fx->node, PEER, b.data, b.len);
	buf_release(&b);
}

static void forward_send(uint64_t request_id, uint64_t term, uint64_t seq)
{
	forward_command(request_id, term, seq, DEFER_NEVER);
}

static uint64_t current_term(void)
{
	uint64_t term;

	leader_cache_lookup(fx->node, 0, &term);
	return term;
}

static void test_command_of_an_earlier_term_is_refused_with_a_hint(void **state)
{
	(void)state;
	forward_send(77, current_term() - 1, 1);
	assert_int_equal(fx->reply_status, ERR_NOT_LEADER);
	assert_int_equal(fx->last_type, MSG_LEADERS);
	send_one(1);
	assert_false(fx->result.send.dup);
}

/* A restarted peer reuses request IDs, and would take the response for that of a new request. */
static void test_response_is_dropped_after_reconnection(void **state)
{
	(void)state;
	forward_send(77, current_term(), 1);
	peer_table_disconnect(fx->node, PEER);
	peer_table_connect(fx->node, PEER);
	send_one(2); /* succeeds only after the peer's command was applied */
	assert_int_equal(fx->replies, 0);
	forward_send(77, current_term(), 3);
	send_one(4);
	assert_int_equal(fx->replies, 1);
	assert_int_equal(fx->reply_status, 0);
}

/* Defers two sends, just after the time at which deferred commands were last due. */
static void defer_two_sends(enum deferral deferral)
{
	const uint64_t period_us = PROPOSAL_DEFER_MS * 1000;

	run_for(100000);
	while (clock_us(node_env(fx->node)->clock) % period_us > period_us / 4)
		assert_true(sim_cluster_step(&fx->cluster));
	forward_command(77, current_term(), 1, deferral);
	sim_cluster_poll(&fx->cluster, 1);
	forward_command(78, current_term(), 2, deferral);
	sim_cluster_poll(&fx->cluster, 1);
}

static uint64_t last_index(void)
{
	struct raft_group_info info;

	raft_group_info(node_shard(fx->node, 0)->group, &info);
	return info.last_index;
}

static void test_deferred_commands_share_the_entry_of_the_next_command(void **state)
{
	uint64_t before;

	(void)state;
	defer_two_sends(DEFER_FULLY);
	before = last_index();
	run_for(10000);
	assert_int_equal(fx->replies, 0);
	send_one(3); /* succeeds only after its predecessors */
	assert_int_equal(fx->replies, 2);
	assert_int_equal(last_index(), before + 1);
}

static void test_deferred_commands_do_not_need_a_later_command(void **state)
{
	(void)state;
	defer_two_sends(DEFER_FULLY);
	run_for(PROPOSAL_DEFER_MS * 1000 + 20000);
	assert_int_equal(fx->replies, 2);
	assert_int_equal(fx->reply_status, 0);
}

static void on_account(struct service_call *c, int status, const struct fsm_result *r)
{
	(void)c;
	fx->last_n = account_get_decode(status, r).inbox_end;
}

static uint64_t inbox_end_after_two_sends(enum deferral deferral)
{
	struct cmd query = OP_CMD(account_get, ACCOUNT, .device = 1);

	defer_two_sends(deferral);
	fx->last_n = UINT64_MAX;
	fx->call = (struct service_call){ .cb = on_account };
	service_propose(node_client(fx->node), 0, &query, &fx->call);
	run_for(20000);
	return fx->last_n;
}

static void test_query_observes_commands_that_are_deferred_until_a_read(void **state)
{
	(void)state;
	assert_int_equal(inbox_end_after_two_sends(DEFER_UNTIL_READ), 2);
}

/* Otherwise its latency would show that such a command was pending. */
static void test_query_does_not_wait_for_fully_deferred_commands(void **state)
{
	(void)state;
	assert_int_equal(inbox_end_after_two_sends(DEFER_FULLY), 0);
	assert_int_equal(fx->replies, 0);
}

static void test_adding_a_second_device_ends_the_subscription_and_a_third_does_not(void **state)
{
	struct cmd add = OP_CMD(device_add, ACCOUNT);

	(void)state;
	subscribe(10);
	assert_int_equal(propose(&add), 0);
	assert_int_equal(fx->ends, 1);
	fx->starts = 0;
	subscribe(10);
	assert_int_equal(propose(&add), 0);
	assert_int_equal(fx->ends, 1);
}

static void test_malformed_command_is_not_proposed(void **state)
{
	struct cmd c = make_send(1);

	(void)state;
	c.send.ttl = TTL_MAX_S + 1;
	assert_int_equal(propose(&c), ERR_FORMAT);
	c.send.ttl = 0;
	c.send.body_len = BODY_MAX + 1;
	c.send.body = xcalloc(1, BODY_MAX + 1);
	assert_int_equal(propose(&c), ERR_FORMAT);
	free((void *)(uintptr_t)c.send.body);
	c = OP_CMD(inbox_acknowledge, 0);
	assert_int_equal(propose(&c), ERR_FORMAT);
	/* The node still works, and sequence number 1 is still unused. */
	send_one(1);
}

static void test_nearly_full_disk_rejects_sends(void **state)
{
	struct cmd c = make_send(2),
		   cursor = OP_CMD(inbox_acknowledge, ACCOUNT, .device = 1, .cursor = 1);
	struct disk_sim *disk = fx->cluster.nodes[1].disk_sim;
	struct disk_sim_stats st;

	(void)state;
	send_one(1);
	disk_sim_stats(disk, &st);
	/* Leave slightly less than 2 % of the disk free. */
	disk_sim_set_total(disk, st.used_bytes + st.used_bytes / 49 - 8192);
	run_for(1200000);
	assert_int_equal(propose(&c), ERR_NOSPACE);
	/* Cursor updates are still accepted, because they allow space to be reclaimed. */
	assert_int_equal(propose(&cursor), 0);
	assert_int_equal(fx->result.status, ST_OK);
	/* Because of hysteresis, 2.5 % free is not enough to resume sends. */
	disk_sim_set_total(disk, st.used_bytes + st.used_bytes / 40);
	run_for(1200000);
	assert_int_equal(propose(&c), ERR_NOSPACE);
	disk_sim_set_total(disk, st.used_bytes * 2);
	run_for(1200000);
	send_one(2);
	assert_true(sim_cluster_is_up(&fx->cluster, 1));
}

/* Applying a retried send reads the original record from a corrupt segment. The replica becomes
 * faulty and reports the reason, but the node keeps running. */
static void test_corruption_during_apply_stops_only_the_shard(void **state)
{
	struct node_shard_info info;
	struct buf b = BUF_INIT;
	struct cmd c = make_send(40);
	uint64_t seq, off;

	(void)state;
	subscribe(1000);
	for (seq = 1; seq <= 100; seq++)
		send_one(seq);
	assert_int_equal(fx->last_n, 100);
	/* Corrupt roughly frames 30 to 50 of a sealed segment, which are not cached. */
	for (off = 100000; off < 160000; off += 1500)
		assert_true(disk_sim_flip(fx->cluster.nodes[1].disk_sim,
					  "shards/0000-1/seg/0000000000000000.0.seg", off, 3));
	c.send.body_len = 10;
	assert_int_equal(propose(&c), ERR_UNKNOWN_OUTCOME);
	assert_true(sim_cluster_is_up(&fx->cluster, 1));
	node_shard_info(fx->node, 0, &info);
	assert_true(info.faulty);
	assert_non_null(strstr(info.reason, "corrupt"));
	assert_false(node_ready(fx->node));
	assert_int_equal(fx->ends, 1); /* the peer's subscription was ended */
	/* New commands are forwarded to the peer, which may have a healthy replica. */
	c = make_send(101);
	fx->call = (struct service_call){ .cb = on_result };
	service_propose(node_client(fx->node), 0, &c, &fx->call);
	assert_int_equal(fx->forwarded, 1);
	buf_u8(&b, RESULT);
	buf_u64(&b, fx->last_id);
	buf_u32(&b, (uint32_t)ERR_NOT_LEADER);
	inject_from_peer(&b);
	assert_int_equal(fx->status, ERR_NOT_LEADER);
	run_for(30000000); /* later checkpoints and timers must not stop the node */
	assert_true(sim_cluster_is_up(&fx->cluster, 1));
}

static void on_written(struct journal_req *r)
{
	(void)r;
}

/* Writes are stuck waiting for journal space. Shutdown waits for them until its deadline, and then
 * abandons them. */
static void test_full_journal_does_not_block_shutdown(void **state)
{
	/* SHARD never checkpoints, so its entries fill the journal. The first burst is short, so
	 * that the last one straddles the end of the journal and part of it has to wait. */
	enum { SHARD = 9, LEN = 60000, MAX = 4096, SHORT = 8 };
	struct journal_req *reqs = xcalloc(MAX, sizeof *reqs);
	struct journal *j = node_journal(fx->node);
	bool was_full = false;
	unsigned n = 0;
	int rv;

	(void)state;
	for (;;) {
		struct entry *e = entry_new(SHARD, LEN);

		assert_true(n < MAX);
		memset(entry_payload(e), 1, LEN);
		e->term = 1;
		e->index = n + 1;
		reqs[n] = (struct journal_req){
			.shard = SHARD, .entries = &e, .n_entries = 1, .cb = on_written
		};
		rv = journal_submit(j, &reqs[n]);
		entry_unref(e);
		if (!rv) {
			n++;
			was_full = false;
			if (n == SHORT)
				run_for(100000);
			continue;
		}
		assert_int_equal(rv, ERR_FULL);
		assert_false(was_full); /* ERR_FULL twice in a row implies a stall */
		was_full = true;
		run_for(100000);
		if (journal_stalled(j))
			break;
	}
	assert_false(journal_idle(j));
	sim_cluster_stop(&fx->cluster, 1);
	run_for(4500000);
	assert_true(sim_cluster_is_up(&fx->cluster, 1));
	run_for(1500000);
	assert_false(sim_cluster_is_up(&fx->cluster, 1));
	free(reqs);
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(test_delivery_pauses_while_send_queue_is_long),
		T(test_records_are_resent_after_send_failure),
		T(test_window_is_respected_after_send_failure),
		T(test_page_query_is_busy_while_send_queue_is_long),
		T(test_response_is_dropped_after_reconnection),
		T(test_command_of_an_earlier_term_is_refused_with_a_hint),
		T(test_deferred_commands_share_the_entry_of_the_next_command),
		T(test_deferred_commands_do_not_need_a_later_command),
		T(test_query_observes_commands_that_are_deferred_until_a_read),
		T(test_query_does_not_wait_for_fully_deferred_commands),
		T(test_adding_a_second_device_ends_the_subscription_and_a_third_does_not),
		T(test_malformed_command_is_not_proposed),
		T(test_nearly_full_disk_rejects_sends),
		T(test_corruption_during_apply_stops_only_the_shard),
		T(test_full_journal_does_not_block_shutdown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
