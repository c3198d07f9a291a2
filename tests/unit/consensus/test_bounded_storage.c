/* Tests that retention bounds a shard's disk use, on one simulated node. No device acknowledges any
 * record unless a test says so, and records are deleted only when their TTL expires. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "services/chat/group.h"
#include "services/client.h"
#include "tests/lib/operation.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { SHARD = 1, ALICE = 11, BOB = 22, BODY = 40, SECOND = 1000000, SEGMENT = 64 << 10 };

static struct fixture {
	struct sim_cluster cluster;
	struct service_call call;
	struct cmd cmd;
	bool done;
	struct result res;
	uint64_t seq, policy_version;
} *fx;

static void run_for(uint64_t us)
{
	uint64_t deadline = fx->cluster.sim.now_us + us;

	while (fx->cluster.sim.n && fx->cluster.sim.heap[0].at_us <= deadline)
		if (!sim_cluster_step(&fx->cluster))
			break;
	if (fx->cluster.failure[0])
		fail_msg("%s", fx->cluster.failure);
}

static struct node *node(void)
{
	return fx->cluster.nodes[1].node;
}

static void on_result(struct service_call *c, int status, const struct fsm_result *r)
{
	(void)c;
	assert_int_equal(status, 0);
	fx->done = true;
	fx->res = result_kept(r);
}

static void propose(void)
{
	fx->done = false;
	fx->call = (struct service_call){ .cb = on_result };
	service_propose(node_client(node()), SHARD, &fx->cmd, &fx->call);
	sim_cluster_poll(&fx->cluster, 1);
	while (!fx->done)
		run_for(1000);
	assert_int_equal(fx->res.status, 0);
}

static void set_retention(uint64_t ttl_ms)
{
	fx->cmd = SYSTEM_CMD(POLICY,
			     .policy = { .version = ++fx->policy_version, .ttl_ms = ttl_ms });
	propose();
}

static void add_account(uint64_t id)
{
	fx->cmd = OP_CMD(account_add, id);
	propose();
	fx->cmd = OP_CMD(device_add, fx->cmd.account);
	propose();
}

static void send_to(uint64_t to, uint32_t ttl_s)
{
	static uint8_t body[BODY];
	struct cmd_send *s = &fx->cmd.send;

	fx->cmd = (struct cmd){ .type = CMD_SEND, .account = to };
	*s = (struct cmd_send){ .to = to,
				.from = ALICE,
				.device = 1,
				.cls = 1,
				.ttl = ttl_s,
				.seq = ++fx->seq,
				.body = body,
				.body_len = BODY };
	put_u64(s->mid, fx->seq);
	rand_fill(&fx->cluster.sim.rand, body, BODY);
	propose();
}

static void start_cluster(uint64_t ttl_ms)
{
	struct sim_cluster_config cfg = { .seed = 3, .nodes = 1 };

	sim_cluster_config_small(&cfg);
	cfg.node.shards = 2;
	cfg.node.election_ms = 200;
	cfg.node.heartbeat_ms = 50;
	cfg.node.store.segment_bytes = SEGMENT;
	cfg.node.checkpoint_age_ms = 2000;
	cfg.node.retention = (struct retention_config){ .enabled = true,
							.period_ms = 1000,
							.rate = 64 << 20,
							.min_live_percent = 30,
							.roll_ms = 86400 * 1000 };
	fx = xcalloc(1, sizeof *fx);
	sim_cluster_init(&fx->cluster, &cfg);
	assert_true(sim_cluster_start(&fx->cluster, 1));
	while (node_shard(node(), SHARD)->role != RAFT_GROUP_LEADER || !node_ready(node()))
		run_for(SECOND / 10);
	set_retention(ttl_ms);
	add_account(ALICE);
	add_account(BOB);
}

static void stop_cluster(void)
{
	sim_cluster_release(&fx->cluster);
	free(fx);
}

static uint32_t segment_count(void)
{
	return store_segments(node_shard(node(), SHARD)->store);
}

/* One long-lived record precedes many short-lived ones, in segments that do not qualify for
 * compaction. When it expires, all of the segments are trimmed. */
static void test_segments_are_trimmed_when_oldest_record_expires(void **state)
{
	uint64_t sent_us;
	uint32_t peak;

	(void)state;
	start_cluster(60000);
	send_to(BOB, 0);
	sent_us = fx->cluster.sim.now_us;
	while (segment_count() < 12)
		send_to(BOB, 1);
	peak = segment_count();
	assert_true(fx->cluster.sim.now_us < sent_us + 20 * SECOND);
	run_for(sent_us + 59 * SECOND - fx->cluster.sim.now_us);
	assert_true(segment_count() >= peak);
	run_for(6 * SECOND);
	assert_true(segment_count() <= 1);
	stop_cluster();
}

/* With a low write rate and a TTL of seconds, the open segment is sealed long before roll_ms (one
 * day), so that it can be trimmed. */
static void test_short_ttl_seals_open_segment_early(void **state)
{
	uint64_t records;
	unsigned i;

	(void)state;
	start_cluster(8000);
	for (i = 0; i < 20; i++) {
		send_to(BOB, 0);
		run_for(SECOND);
		/* Allow for the 8 s TTL, 2 s per open segment, and the scan period. */
		assert_true(segment_count() <= 7);
	}
	assert_true(store_trim_offset(node_shard(node(), SHARD)->store) > 4);
	run_for(16 * SECOND);
	/* The records that log the last trims must not cause further trims. */
	assert_int_equal(segment_count(), 1);
	records = store_meta(node_shard(node(), SHARD)->store)->next_offset;
	assert_true(store_trim_offset(node_shard(node(), SHARD)->store) >= records - 4);
	run_for(60 * SECOND);
	assert_int_equal(store_meta(node_shard(node(), SHARD)->store)->next_offset, records);
	stop_cluster();
}

enum { MEMBERS = 8, FIRST_MEMBER = 100 };

static void copy_to_members(uint64_t offset)
{
	static uint8_t body[SEGMENT / 4];
	uint8_t members[8 * MEMBERS], headers[CHAT_HEADERS];
	struct chat_copy_request copy = { .group = CHAT_GROUP_BIT | 5,
					  .source.offset = offset,
					  .sender = ALICE,
					  .device = 1,
					  .seq = offset,
					  .cls = 1,
					  .kind = RECORD_MESSAGE,
					  .members = { members, sizeof members },
					  .headers = { headers, sizeof headers },
					  .body = { body, sizeof body } };

	chat_headers(headers, copy.group, 0);
	rand_fill(&fx->cluster.sim.rand, body, sizeof body);
	for (unsigned i = 0; i < MEMBERS; i++)
		put_u64(members + 8 * i, FIRST_MEMBER + i);
	fx->cmd = encode_call(chat_copy(&copy, NULL));
	propose();
}

static struct store_segment oldest_segment_after_ack(uint64_t account, uint64_t n)
{
	struct store_segment segment;

	fx->cmd = OP_CMD(inbox_acknowledge, account, 1, n);
	propose();
	run_for(120 * SECOND);
	store_segment_info(node_shard(node(), SHARD)->store, 0, &segment);
	return segment;
}

/* Rewriting the segment earlier would free nothing. */
static void test_group_message_is_compacted_only_after_its_last_reader(void **state)
{
	struct store_segment segment;
	uint64_t n = 0;

	(void)state;
	start_cluster(86400 * 1000);
	for (unsigned i = 0; i < MEMBERS; i++)
		add_account(FIRST_MEMBER + i);
	send_to(BOB, 0); /* prevents a trim */
	while (segment_count() < 2)
		copy_to_members(++n);
	for (unsigned i = 1; i < MEMBERS; i++)
		assert_int_equal(oldest_segment_after_ack(FIRST_MEMBER + i, n).generation, 0);
	segment = oldest_segment_after_ack(FIRST_MEMBER, n);
	assert_int_equal(segment.generation, 1);
	assert_true(segment.bytes < SEGMENT / 4);
	stop_cluster();
}

int main(void)
{
	static const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_segments_are_trimmed_when_oldest_record_expires),
		cmocka_unit_test(test_short_ttl_seals_open_segment_early),
		cmocka_unit_test(test_group_message_is_compacted_only_after_its_last_reader),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
