/* Tests the Kafka group coordinator in simulated time: rebalances, timeouts, static members,
 * operators' actions, failures and the request rate. Clients connect to node 1 of three, which
 * leads both shards. */
#include "base/codec/big_endian.h"
#include "base/server/conf.h"
#include "consensus/client/rpc.h"
#include "consensus/placement/membership_change.h"
#include "consensus/placement/shard_table.h"
#include "consensus/runtime/subsystem.h"
#include "gateway/auth/auditor.h"
#include "gateway/kafka/group/coordinator.h"
#include "gateway/kafka/quota.h"
#include "gateway/kafka/server.h"
#include "gateway/routing/consumer_change.h"
#include "services/audit/auditors.h"
#include "tests/lib/operation.h"
#include "tests/lib/three_nodes.h"

#include <stdio.h>

#define SESSION_MS 10000
#define REBALANCE_MS 30000
#define CLIENTS 12

struct client {
	struct kafka_session *session;
	struct buf response;
	const struct kafka_api *api; /* of the latest request, which has its last version */
	union kafka_any_response res;
	struct kafka_pool pool;
	const char *instance_id, *protocol;
	size_t metadata_len;
	/* From the latest JoinGroup response: */
	char id[GROUP_STRING_SIZE];
	int32_t generation, members;
};

static struct client clients[CLIENTS], *const a = clients, *const b = clients + 1,
					      *const c = clients + 2;
static struct auditor_gate *gate;
static struct kafka_server *server;
static struct consumer_id group; /* its home is shard 0 */

/* ---- Cluster -------------------------------------------------------------------------------- */

static struct router *router_of(unsigned node)
{
	return &cluster->nodes[node].route;
}

static void step(void)
{
	if (gate)
		auditor_gate_tick(gate);
	for (unsigned i = 1; i <= 3; i++)
		sim_cluster_poll(cluster, i);
	assert_true(sim_cluster_step(cluster));
	assert_string_equal(cluster->failure, "");
}

static void run_for_ms(uint64_t ms)
{
	for (uint64_t end = cluster->sim.now_us + 1000 * ms; cluster->sim.now_us < end;)
		step();
}

static void move_leader(uint32_t shard, unsigned to)
{
	struct node_shard_info info = { 0 };

	for (unsigned tries = 0; info.raft.role != RAFT_GROUP_LEADER; tries++) {
		assert_true(tries < 100);
		for (unsigned i = 1; i <= 3; i++)
			node_transfer(cluster->nodes[i].node, shard, to);
		run_for_ms(200);
		node_shard_info(cluster->nodes[to].node, shard, &info);
	}
}

static void on_proposed(struct router_call *call, int err, const struct fsm_result *res)
{
	assert_true(!err && !res->status);
	router_free(call->router, call);
}

static void propose(struct cmd cmd)
{
	struct router_call *call = router_alloc(router_of(1));

	call->shard = 0;
	call->cb = on_proposed;
	call->cmd = cmd;
	assert_int_equal(router_propose(router_of(1), call), 0);
	while (router_of(1)->n_open)
		step();
}

static void on_changed(struct consumer_change *change)
{
	change->done = NULL;
}

/* Acts as an operator on node 3, and returns the status. A seek moves shard 0 to offset 1. */
static int operate(enum consumer_action op)
{
	struct consumer_change change = { .action = op,
					  .id = group,
					  .offsets = (const uint64_t[]){ 1, CONSUMER_NO_OFFSET },
					  .done = on_changed };

	consumer_change_start(&change, router_of(3));
	while (change.done)
		step();
	assert_int_equal(change.err, 0);
	return change.status;
}

/* ---- Requests ------------------------------------------------------------------------------- */

static void send_request(struct client *client, const struct kafka_api *api, const void *request)
{
	struct buf *in = kafka_session_input(client->session);

	client->api = api;
	buf_extend(in, 4);
	kafka_encode_header(in, &(struct kafka_header){ api->key, .version = api->max_version });
	kafka_encode(in, api, api->max_version, KAFKA_REQUEST, request);
	put_be32(in->data, (uint32_t)in->len - 4);
	kafka_session_run(client->session);
}

#define SEND(client, api, ...) \
	send_request(client, &kafka_##api##_api, &(struct kafka_##api##_request){ __VA_ARGS__ })
#define CALL(client, api, ...) (SEND(client, api, __VA_ARGS__), &receive(client)->api)
#define MEMBER(client)                                                             \
	.group_id = kafka_text(group.name), .generation_id = (client)->generation, \
	.member_id = kafka_text((client)->id), .instance_id = kafka_text((client)->instance_id)

static bool is_waiting(const struct client *client)
{
	return kafka_session_state(client->session) == KAFKA_SESSION_WAIT;
}

/* Waits for the response. */
static const union kafka_any_response *receive(struct client *client)
{
	uint64_t end = cluster->sim.now_us + 120 * S;
	struct cursor out;

	while (is_waiting(client) && cluster->sim.now_us < end)
		step();
	assert_int_equal(kafka_session_state(client->session), KAFKA_SESSION_WRITE);
	out = kafka_session_output(client->session);
	buf_clear(&client->response);
	buf_put(&client->response, out.p, cursor_left(&out));
	kafka_session_sent(client->session, cursor_left(&out));
	memset(&client->res, 0, sizeof client->res);
	assert_true(kafka_decode(cursor_of(client->response.data + 8, client->response.len - 8),
				 client->api, client->api->max_version, KAFKA_RESPONSE,
				 &client->res, &client->pool));
	return &client->res;
}

static void send_join(struct client *client)
{
	static char zeros[KAFKA_REQUEST_MAX];
	struct kafka_join_protocol protocol = { kafka_text(client->protocol),
						{ zeros, client->metadata_len } };

	SEND(client, join_group, kafka_text(group.name), SESSION_MS, REBALANCE_MS,
	     kafka_text(client->id), kafka_text(client->instance_id), kafka_text("consumer"),
	     .protocols = { &protocol, .n = 1 });
}

static int joined(struct client *client)
{
	const struct kafka_join_group_response *res = &receive(client)->join_group;

	client->generation = res->generation_id;
	snprintf(client->id, sizeof client->id, "%.*s", (int)res->member_id.len, res->member_id.p);
	client->members = res->members.n;
	return res->error_code;
}

static int join(struct client *client)
{
	send_join(client);
	return joined(client);
}

/* The assignment of each client is its member ID. */
static void send_sync(struct client *client)
{
	struct kafka_assignment all[CLIENTS];

	for (unsigned i = 0; i < CLIENTS; i++)
		all[i].member_id = all[i].assignment = kafka_text(clients[i].id);
	SEND(client, sync_group, MEMBER(client),
	     .assignments = { all, .n = client->members ? CLIENTS : 0 });
}

static struct kafka_str sync_group(struct client *client)
{
	send_sync(client);
	assert_int_equal(receive(client)->sync_group.error_code, KAFKA_NONE);
	return client->res.sync_group.assignment;
}

static int heartbeat(struct client *client)
{
	return CALL(client, heartbeat, MEMBER(client))->error_code;
}

/* Commits an offset of partition 0. */
static int commit(struct client *client, int64_t offset)
{
	struct kafka_commit_partition partition = { .offset = offset, .leader_epoch = -1 };
	struct kafka_commit_topic topic = { kafka_text(KAFKA_TOPIC), { &partition, .n = 1 } };
	auto res = CALL(client, offset_commit, MEMBER(client), .topics = { &topic, .n = 1 });

	return res->topics.items->partitions.items->error_code;
}

/* Returns the committed offset, -1 if there is none, or -1 minus an error. */
static int64_t fetch(struct client *client, int32_t partition)
{
	struct kafka_index index = { partition };
	struct kafka_topic_indexes topic = { kafka_text(KAFKA_TOPIC), { &index, .n = 1 } };
	struct kafka_group_partitions wanted = { kafka_text(group.name),
						 .topics = { &topic, .n = 1 } };
	auto res = CALL(client, offset_fetch, .groups = { &wanted, .n = 1 })->groups.items;
	const struct kafka_partition_offset *found = res->topics.items->partitions.items;

	assert_int_equal(res->error_code, found->error_code);
	return found->error_code ? -1 - found->error_code : found->offset;
}

/* Makes a and b a stable group, in which a is the leader. */
static void form_group(void)
{
	send_join(a);
	run_for_ms(100);
	assert_int_equal(join(b), KAFKA_NONE);
	assert_int_equal(joined(a), KAFKA_NONE);
	assert_true(a->members == 2 && b->members == 0 && a->generation == b->generation);
	send_sync(b);
	assert_true(is_waiting(b));
	sync_group(a);
	assert_int_equal(receive(b)->sync_group.error_code, KAFKA_NONE);
}

static void ignore_wake(void *arg)
{
	(void)arg;
}

static void connect_client(struct client *client)
{
	client->session = kafka_session_new(server, "::1", ignore_wake, NULL);
	SEND(client, sasl_handshake, kafka_text("PLAIN"));
	receive(client);
	SEND(client, sasl_authenticate, { "\0a\0s", 4 });
	receive(client);
}

static int setup(void **state)
{
	static struct conf conf = { .kafka.auditor_connections = CLIENTS };
	struct auditor_grant_request grant = { .credential = { .name = "a", .epoch = 1 } };
	struct sim_node *first;

	(void)state;
	start_three_nodes(3, 2, false);
	first = &cluster->nodes[1];
	run_for_ms(10000); /* until the leader balancer has finished */
	move_leader(0, 1);
	sha256("s", 1, grant.credential.secret_hash);
	grant.credential.granted_ms = clock_wall_ms(&first->clock);
	grant.credential.expires_ms = grant.credential.granted_ms + AUDITOR_LIFETIME_S * 1000ull;
	propose(OP_CMD(auditor_grant, grant.credential));
	for (unsigned i = 0; i < 5; i++)
		propose(OP_CMD(auditor_record_action, bytes_of("{}", 2)));
	group = (struct consumer_id){ "a", "a" };
	while (consumer_home_shard(&group, node_initial_shard_count(first->node)) != 0)
		group.name[0]++;
	gate = auditor_gate_new(router_of(1), &conf);
	server = kafka_server_new(&(struct kafka_env){ .node = first->node,
						       .router = router_of(1),
						       .clock = &first->clock,
						       .rand = &first->rand,
						       .conf = &conf,
						       .auditors = gate });
	for (struct client *client = clients; client < clients + CLIENTS; client++) {
		*client =
			(struct client){ .protocol = "range", .metadata_len = 1, .generation = -1 };
		connect_client(client);
	}
	return 0;
}

static int stop(void **state)
{
	for (unsigned i = 0; i < CLIENTS; i++) {
		if (clients[i].session)
			kafka_session_free(clients[i].session);
		buf_release(&clients[i].response);
		kafka_pool_release(&clients[i].pool);
	}
	kafka_server_free(server);
	auditor_gate_free(gate);
	gate = NULL;
	assert_int_equal(router_of(1)->n_open, 0);
	return teardown(state);
}

/* ---- Membership ----------------------------------------------------------------------------- */

static void test_new_member_starts_a_generation_that_fences_the_old_one(void **state)
{
	(void)state;
	form_group();
	assert_true(kafka_str_is(sync_group(b), b->id));
	assert_int_equal(commit(c, 1), KAFKA_UNKNOWN_MEMBER_ID);
	c->protocol = "other";
	assert_int_equal(join(c), KAFKA_INCONSISTENT_GROUP_PROTOCOL);
	c->protocol = "range";
	send_join(c);
	run_for_ms(100);
	assert_int_equal(heartbeat(a), KAFKA_REBALANCE_IN_PROGRESS);
	assert_int_equal(commit(a, 2), KAFKA_NONE); /* before it gives up its partitions */
	send_join(a);
	assert_true(!join(b) && !joined(a) && !joined(c) && a->members == 3);
	assert_int_equal(commit(b, 3), KAFKA_REBALANCE_IN_PROGRESS);
	sync_group(a);
	b->generation--;
	assert_int_equal(commit(b, 3), KAFKA_ILLEGAL_GENERATION);
	assert_int_equal(fetch(c, 0), 2);
}

/* A cooperative member rejoins with new metadata after it has revoked partitions. */
static void test_follower_causes_a_rebalance_only_with_new_metadata(void **state)
{
	(void)state;
	form_group();
	assert_int_equal(join(b), KAFKA_NONE);
	assert_int_equal(heartbeat(a), KAFKA_NONE);
	b->metadata_len++;
	send_join(b);
	assert_int_equal(heartbeat(a), KAFKA_REBALANCE_IN_PROGRESS);
}

static void test_silent_member_is_removed_after_its_session_timeout(void **state)
{
	(void)state;
	form_group();
	run_for_ms(SESSION_MS - 1000);
	assert_int_equal(heartbeat(b), KAFKA_NONE);
	run_for_ms(2000);
	assert_int_equal(heartbeat(b), KAFKA_REBALANCE_IN_PROGRESS);
	assert_true(!join(b) && b->members == 1);
	assert_int_equal(heartbeat(a), KAFKA_UNKNOWN_MEMBER_ID);
}

static void test_leaving_member_causes_a_rebalance_at_once(void **state)
{
	struct kafka_leaving_member member;

	(void)state;
	form_group();
	member = (struct kafka_leaving_member){ .member_id = kafka_text(a->id) };
	SEND(a, leave_group, kafka_text(group.name), { &member, .n = 1 });
	assert_int_equal(receive(a)->leave_group.members.items->error_code, KAFKA_NONE);
	assert_int_equal(heartbeat(b), KAFKA_REBALANCE_IN_PROGRESS);
	assert_true(!join(b) && b->members == 1);
}

/* Sends heartbeats from `laggard` until it is removed, which must take the rebalance timeout. */
static void expect_removal(struct client *laggard)
{
	unsigned ms;

	for (ms = 0; heartbeat(laggard) != KAFKA_UNKNOWN_MEMBER_ID; ms += 1000) {
		assert_true(ms <= REBALANCE_MS);
		run_for_ms(1000);
	}
	assert_true(ms > 2 * SESSION_MS);
}

static void test_member_that_does_not_rejoin_or_sync_is_removed(void **state)
{
	(void)state;
	form_group();
	send_join(a);
	send_join(c);
	expect_removal(b);
	assert_true(!joined(a) && !joined(c) && a->members == 2);
	send_sync(c);
	expect_removal(a);
	assert_int_equal(receive(c)->sync_group.error_code, KAFKA_REBALANCE_IN_PROGRESS);
	assert_true(!join(c) && c->members == 1);
}

static void test_disconnected_newcomer_does_not_delay_a_rebalance(void **state)
{
	uint64_t start_us;

	(void)state;
	form_group();
	send_join(c);
	run_for_ms(100);
	kafka_session_free(c->session);
	c->session = NULL;
	start_us = cluster->sim.now_us;
	send_join(a);
	assert_true(!join(b) && !joined(a) && a->members == 2);
	assert_true(cluster->sim.now_us - start_us < 1 * S);
}

static void test_restarted_static_member_keeps_its_assignment(void **state)
{
	(void)state;
	a->instance_id = c->instance_id = "first";
	form_group();
	assert_true(!join(c) && c->generation == a->generation && c->members == 0);
	assert_true(kafka_str_is(sync_group(c), a->id));
	assert_int_equal(heartbeat(b), KAFKA_NONE);
	assert_int_equal(commit(a, 1), KAFKA_FENCED_INSTANCE_ID);
	assert_int_equal(join(a), KAFKA_FENCED_INSTANCE_ID);
}

static void test_memory_of_an_auditor_is_limited(void **state)
{
	unsigned i, fit = GROUP_BYTES_PER_AUDITOR_MAX / 1000000;

	(void)state;
	form_group();
	for (i = 2; i <= 2 + fit; i++) {
		clients[i].metadata_len = 1000000;
		send_join(&clients[i]);
		run_for_ms(100);
	}
	assert_true(is_waiting(&clients[1 + fit]));
	assert_int_equal(joined(&clients[2 + fit]), KAFKA_GROUP_MAX_SIZE_REACHED);
}

/* ---- Operators and failures ----------------------------------------------------------------- */

static void test_seek_removes_the_members_and_rejects_their_commits(void **state)
{
	(void)state;
	form_group();
	assert_int_equal(commit(a, 4), KAFKA_NONE);
	run_for_ms(500);
	assert_int_equal(operate(CONSUMER_DELETE), ST_HELD);
	assert_int_equal(operate(CONSUMER_SEEK), ST_OK);
	assert_int_equal(commit(a, 5), KAFKA_UNKNOWN_MEMBER_ID);
	assert_int_equal(join(c), KAFKA_NONE);
	assert_int_equal(fetch(c, 0), 1);
}

static void test_pause_empties_the_assignments_also_after_a_leader_change(void **state)
{
	(void)state;
	form_group();
	assert_int_equal(commit(a, 4), KAFKA_NONE);
	assert_int_equal(operate(CONSUMER_PAUSE), ST_OK);
	assert_int_equal(heartbeat(b), KAFKA_REBALANCE_IN_PROGRESS);
	send_join(b);
	move_leader(0, 2);
	assert_int_equal(joined(b), KAFKA_NOT_COORDINATOR);
	assert_int_equal(commit(a, 5), KAFKA_NOT_COORDINATOR);
	move_leader(0, 1);
	assert_int_equal(join(a), KAFKA_UNKNOWN_MEMBER_ID);
	assert_int_equal(join(a), KAFKA_NONE);
	assert_memory_equal(sync_group(a).p, "\0\0\0\0\0\0\0\0\0\0", 10);
	assert_int_equal(fetch(a, 0), 4);
	assert_int_equal(operate(CONSUMER_RESUME), ST_OK);
	assert_int_equal(heartbeat(a), KAFKA_REBALANCE_IN_PROGRESS);
	assert_int_equal(join(a), KAFKA_NONE);
	assert_true(kafka_str_is(sync_group(a), a->id));
}

static void test_unreachable_shard_is_an_error_and_not_a_missing_offset(void **state)
{
	(void)state;
	move_leader(1, 2);
	assert_int_equal(fetch(a, 1), -1);
	net_sim_drop_shard(cluster->net, 1);
	assert_int_equal(fetch(a, 1), -1 - KAFKA_COORDINATOR_LOAD_IN_PROGRESS);
}

static void on_shard_added(struct shard_call *proposal, int status, const struct fsm_result *r)
{
	(void)proposal;
	assert_true(!status && !r->status);
}

static void test_partition_that_is_being_added_is_not_reported_as_uncommitted(void **state)
{
	struct system_cmd add;
	struct shard_call proposal = { .cb = on_shard_added };
	struct node *node = cluster->nodes[1].node;
	struct err e;

	(void)state;
	assert_int_equal(fetch(a, 2), -1);
	assert_int_equal(shard_table_plan(node, 2, &add, &e), 0);
	node_propose_system(node, 0, &add, &proposal);
	sim_cluster_poll(cluster, 1);
	while (fsm_shard_count(node_local_fsm(node, 0)) == 2)
		assert_true(sim_cluster_step(cluster));
	assert_int_equal(node_shard_count(node), 2);
	assert_int_equal(fetch(a, 2), -1 - KAFKA_COORDINATOR_LOAD_IN_PROGRESS);
}

static void test_offsets_of_an_active_group_are_renewed(void **state)
{
	struct consumer_state before, after;
	struct fsm *fsm = node_local_fsm(cluster->nodes[1].node, 1);
	struct consumer_change seek = { .action = CONSUMER_SEEK,
					.id = group,
					.offsets = (const uint64_t[]){ 0, 0 },
					.done = on_changed };

	(void)state;
	consumer_change_start(&seek, router_of(3));
	run_for_ms(1000);
	assert_true(consumer_fsm_get(fsm, &group, &before));
	form_group();
	run_for_ms(1000);
	assert_true(consumer_fsm_get(fsm, &group, &after));
	assert_true(after.used_ms > before.used_ms && after.commit_ms == before.commit_ms);
}

/* ---- The request rate ----------------------------------------------------------------------- */

/* Asserts that work of the given cost, begun at start_us, has not exceeded the rate and its
 * burst. */
static void expect_paced(uint64_t start_us, uint64_t cost)
{
	assert_true(cost > KAFKA_REQUEST_RATE);
	assert_true(cluster->sim.now_us - start_us >= cost * S / KAFKA_REQUEST_RATE - S);
}

/* Waits for the response to c. Heartbeats of the same auditor must not wait for it. */
static void expect_paced_in_steps(uint64_t cost)
{
	uint64_t start_us = cluster->sim.now_us;

	for (; is_waiting(c); run_for_ms(50)) {
		uint64_t sent_us = cluster->sim.now_us;

		assert_int_equal(heartbeat(a), KAFKA_NONE);
		assert_true(cluster->sim.now_us - sent_us < S / 20);
	}
	expect_paced(start_us, cost);
	receive(c);
}

static void test_time_searches_deletions_and_groups_are_paced_one_by_one(void **state)
{
	enum { SEARCHES = 512 }; /* after more, the balancer would move a leader */
	static struct kafka_list_partition searches[SEARCHES];
	struct kafka_list_topic topic = { kafka_text(KAFKA_TOPIC), { searches, .n = SEARCHES } };
	struct kafka_topic_indexes absent = { topic.name, { &(struct kafka_index){ 2 }, .n = 1 } };
	struct kafka_group_partitions groups[KAFKA_TOPICS_MAX];
	struct kafka_name names[KAFKA_TOPICS_MAX];

	(void)state;
	move_leader(1, 1);
	form_group();
	for (unsigned i = 0; i < SEARCHES; i++)
		searches[i] = (struct kafka_list_partition){ 0, -1, .timestamp = 1 };
	for (unsigned i = 0; i < KAFKA_TOPICS_MAX; i++) {
		names[i].name = kafka_text("unknown");
		groups[i] = (struct kafka_group_partitions){ names[i].name,
							     .topics = { &absent, .n = 1 } };
	}
	SEND(c, list_offsets, .topics = { &topic, .n = 1 });
	expect_paced_in_steps((uint64_t)SEARCHES * KAFKA_COST_TIME_SEARCH);
	/* The searches have used up the burst. */
	SEND(c, offset_fetch, .groups = { groups, .n = KAFKA_TOPICS_MAX });
	expect_paced_in_steps(KAFKA_REQUEST_RATE + KAFKA_TOPICS_MAX * KAFKA_COST_WRITE);
	SEND(c, delete_groups, { names, .n = KAFKA_TOPICS_MAX });
	expect_paced_in_steps(KAFKA_REQUEST_RATE + KAFKA_TOPICS_MAX * 2 * KAFKA_COST_WRITE);
}

static void test_joins_and_commits_are_paced_even_if_the_client_reconnects(void **state)
{
	uint64_t start_us = cluster->sim.now_us;
	const uint64_t rounds = 1000;

	(void)state;
	for (unsigned i = 1; i < CLIENTS; i++) {
		kafka_session_free(clients[i].session);
		clients[i].session = NULL;
	}
	a->instance_id = "static";
	for (unsigned i = 0; i < rounds; i++) {
		assert_int_equal(join(a), KAFKA_NONE);
		sync_group(a);
		assert_int_equal(commit(a, 1), KAFKA_NONE);
		kafka_session_free(a->session);
		step();
		connect_client(a);
	}
	expect_paced(start_us, rounds * 3 * KAFKA_COST_WRITE);
}

#define T(name) cmocka_unit_test_setup_teardown(test_##name, setup, stop)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(new_member_starts_a_generation_that_fences_the_old_one),
		T(follower_causes_a_rebalance_only_with_new_metadata),
		T(silent_member_is_removed_after_its_session_timeout),
		T(leaving_member_causes_a_rebalance_at_once),
		T(member_that_does_not_rejoin_or_sync_is_removed),
		T(disconnected_newcomer_does_not_delay_a_rebalance),
		T(restarted_static_member_keeps_its_assignment),
		T(memory_of_an_auditor_is_limited),
		T(seek_removes_the_members_and_rejects_their_commits),
		T(pause_empties_the_assignments_also_after_a_leader_change),
		T(unreachable_shard_is_an_error_and_not_a_missing_offset),
		T(partition_that_is_being_added_is_not_reported_as_uncommitted),
		T(offsets_of_an_active_group_are_renewed),
		T(time_searches_deletions_and_groups_are_paced_one_by_one),
		T(joins_and_commits_are_paced_even_if_the_client_reconnects),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
