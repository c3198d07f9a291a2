/* Tests fan-out, which copies a group's records into the inboxes of its members, on a simulated
 * cluster of three nodes. The tests crash leaders, move slots and corrupt rows, and then check the
 * inboxes. */
#include "base/cursor.h"
#include "base/proto/group_rules.h"
#include "base/server/metric.h"
#include "consensus/cluster/feature.h"
#include "consensus/node_info.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "services/audit/consumer_offsets.h"
#include "services/chat/fanout.h"
#include "services/chat/group.h"
#include "tests/lib/group_signer.h"
#include "tests/lib/operation.h"
#include "tests/lib/slot_moves.h"

enum { MEMBERS = 40, MESSAGES = 60 };
static const uint64_t FIRST_ACCOUNT = 1000;
#define GROUP group_signer_id(FIRST_ACCOUNT, 0)

static struct response {
	bool done;
	int status;
	struct result res;
	struct buf records;
} last_response;

static void on_result(struct router_call *c, int status, const struct fsm_result *res)
{
	last_response.done = true;
	last_response.status = status;
	buf_clear(&last_response.records);
	if (!status) {
		last_response.res = result_kept(res);
		buf_put(&last_response.records, res->data, res->len);
		last_response.res.data = last_response.records.data;
	}
	router_free(c->router, c);
}

/* Runs a command or a query through node 3, which never crashes. Retries until it completes. */
static const struct result *request(uint64_t id, const struct cmd *cmd)
{
	do {
		struct router_call *c = router_alloc(&cluster->nodes[3].route);

		last_response.done = false;
		c->id = id;
		c->cb = on_result;
		c->cmd = *cmd;
		router_propose(&cluster->nodes[3].route, c);
		sim_cluster_poll(cluster, 3);
		while (!last_response.done && sim_cluster_step(cluster))
			;
		if (cluster->failure[0])
			fail_msg("%s", cluster->failure);
	} while (last_response.status);
	return &last_response.res;
}

static struct groupstate group_state;
static struct buf bytes;

static void change_group(enum groupchange_action action, const uint64_t *targets, unsigned n)
{
	struct groupchange c;
	struct buf encoded = BUF_INIT;
	struct cmd cmd;

	groupstate_init_change(&group_state, &c, action, FIRST_ACCOUNT, 1);
	c.group = GROUP;
	c.n = n;
	memcpy(c.targets, targets, 8 * n);
	group_signer_sign(&c, NULL);
	groupchange_encode(&encoded, &c);
	assert_int_equal(groupstate_apply(&group_state, &c), GROUP_ACCEPTED);
	cmd = OP_CMD_IN(&bytes, chat_change_group, GROUP, buf_bytes(&encoded), 0);
	assert_int_equal(request(GROUP, &cmd)->status, ST_OK);
	buf_release(&encoded);
}

static void send_bytes_to_group(uint64_t seq, uint32_t len)
{
	static uint8_t body[BODY_MAX];
	struct cmd_send s = { .to = GROUP,
			      .from = FIRST_ACCOUNT,
			      .device = 1,
			      .cls = 1,
			      .seq = seq,
			      .after = seq - 1,
			      .body = body,
			      .body_len = len };
	struct cmd c;

	rand_fill(&cluster->sim.rand, body, len);
	put_u64(s.mid, seq);
	s.group_epoch = group_state.epoch;
	c = (struct cmd){ .type = CMD_SEND, .send = s };
	assert_int_equal(request(GROUP, &c)->status, ST_OK);
}

static void send_to_group(uint64_t seq)
{
	send_bytes_to_group(seq, seq % 7 ? 20 : 2000);
}

static uint64_t inbox_end(uint64_t account)
{
	struct cmd q = OP_CMD(account_get, .account = account);

	return RESPONSE_OF(account_get, *request(account, &q)).inbox_end;
}

/* Waits for the inbox to hold `n` records, and checks that they are in the group's order and that
 * the last one has sequence number `last_seq`. */
static void assert_inbox(uint64_t account, unsigned n, uint64_t last_seq)
{
	struct inbox_read_response page;
	struct cmd q;
	uint64_t lamport = 0, end = cluster->sim.now_us + 20 * S;
	struct record r = { 0 };
	struct cursor in;
	unsigned i;

	while (inbox_end(account) < n && cluster->sim.now_us < end)
		;
	q = OP_CMD(inbox_read, account, .limit = 500);
	page = RESPONSE_OF(inbox_read, *request(account, &q));
	assert_int_equal(page.n_records, n);
	in = cursor_of(page.records.data, page.records.len);
	for (i = 0; i < n; i++) {
		assert_int_equal(record_get_wire(&r, &in), 0);
		assert_true(r.source_lamport > lamport);
		lamport = r.source_lamport;
		assert_int_equal(chat_headers_group(r.headers, r.headers_len), GROUP);
	}
	assert_int_equal(r.seq, last_seq);
}

static bool never(void)
{
	return false;
}

static bool all_nodes_ready(void)
{
	return node_ready(cluster->nodes[1].node) && node_ready(cluster->nodes[2].node) &&
	       node_ready(cluster->nodes[3].node);
}

static void create_accounts(void)
{
	unsigned i;

	assert_true(run_until(all_nodes_ready, 20 * S));
	for (i = 0; i <= MEMBERS; i++) {
		struct cmd c = OP_CMD(account_add, FIRST_ACCOUNT + i);

		request(FIRST_ACCOUNT + i, &c);
	}
}

static unsigned leader(uint64_t id)
{
	struct node_shard_info info;

	node_shard_info(cluster->nodes[3].node, node_shard_of(cluster->nodes[3].node, id), &info);
	return (unsigned)info.raft.leader;
}

static void test_fanout_is_exactly_once_across_leader_crash(void **state)
{
	uint64_t members[MEMBERS], last = FIRST_ACCOUNT + 1;
	unsigned i, crashed = 0;

	(void)state;
	start_three_nodes(5, 6, false);
	memset(&group_state, 0, sizeof group_state);
	create_accounts();
	for (i = 0; i < MEMBERS; i++)
		members[i] = FIRST_ACCOUNT + 1 + i;
	change_group(GROUPCHANGE_CREATE, members, MEMBERS - 1);
	for (i = 1; i <= MESSAGES; i++) {
		send_to_group(i);
		if (i == MESSAGES / 3) {
			crashed = leader(GROUP);
			if (crashed != 3)
				sim_cluster_crash(cluster, crashed, SIM_CRASH_KILL);
			else
				sim_cluster_crash(cluster, crashed = 1, SIM_CRASH_POWER);
		}
		if (i == MESSAGES / 2)
			change_group(GROUPCHANGE_REMOVE, &last, 1);
		if (i == 2 * MESSAGES / 3)
			assert_true(sim_cluster_start(cluster, crashed));
	}
	change_group(GROUPCHANGE_ADD, members + MEMBERS - 1, 1);
	assert_inbox(FIRST_ACCOUNT + 1, MESSAGES / 2 + 2, 0);
	for (i = 2; i < MEMBERS; i++)
		assert_inbox(FIRST_ACCOUNT + i, MESSAGES + 3, 0);
	assert_inbox(FIRST_ACCOUNT, MESSAGES + 3, 0);
	assert_inbox(FIRST_ACCOUNT + MEMBERS, 1, 0);
}

/* Complete copies for the members of one shard would exceed the largest frame. */
static void test_largest_message_reaches_many_members_of_a_shard(void **state)
{
	uint64_t members[MEMBERS - 1];

	(void)state;
	start_three_nodes(5, 2, false);
	memset(&group_state, 0, sizeof group_state);
	create_accounts();
	for (unsigned i = 0; i < MEMBERS - 1; i++)
		members[i] = FIRST_ACCOUNT + 1 + i;
	change_group(GROUPCHANGE_CREATE, members, MEMBERS - 1);
	send_bytes_to_group(1, BODY_MAX);
	for (unsigned i = 0; i < MEMBERS; i++)
		assert_inbox(FIRST_ACCOUNT + i, 2, 1);
}

static bool was_dropped(void)
{
	return metric_get(M_FANOUT_DROPPED) > 0;
}

/* A corrupt member list names one member twice, so the members' shard permanently rejects the copy.
 * Fan-out must drop that copy and deliver later messages. */
static void test_rejected_copy_does_not_block_fanout(void **state)
{
	const uint64_t members[] = { FIRST_ACCOUNT + 1, FIRST_ACCOUNT + 2 };
	uint64_t key = __builtin_bswap64(GROUP), original;
	uint8_t *row;
	uint32_t len;

	(void)state;
	metric_reset();
	start_three_nodes(8, 1, false);
	memset(&group_state, 0, sizeof group_state);
	create_accounts();
	change_group(GROUPCHANGE_CREATE, members, 2);
	assert_inbox(FIRST_ACCOUNT + 2, 1, 0);

	row = row_get(node_shard(cluster->nodes[leader(GROUP)].node, 0)->store, T_GROUP_MEMBERS,
		      &key, 8, &len);
	assert_non_null(row);
	row += len / 3; /* the second of three members; its first field is the account ID */
	original = get_u64(row);
	assert_int_equal(original, FIRST_ACCOUNT + 1);
	put_u64(row, FIRST_ACCOUNT + 2);
	send_to_group(1);
	assert_true(run_until(was_dropped, 5 * S));
	put_u64(row, original);

	send_to_group(2);
	assert_inbox(FIRST_ACCOUNT + 1, 2, 2);
	assert_inbox(FIRST_ACCOUNT + 2, 2, 2);
	assert_int_equal(metric_get(M_FANOUT_DROPPED), 3);
}

static void pause_fanout(bool paused)
{
	const struct cmd c = OP_CMD(consumer_set_paused, { "", "fanout" }, paused);

	assert_int_equal(request(GROUP, &c)->status, ST_OK);
}

static void test_a_leader_that_lost_the_member_list_skips_no_message(void **state)
{
	const uint64_t member = FIRST_ACCOUNT + 1, key = __builtin_bswap64(GROUP);

	(void)state;
	start_three_nodes(8, 1, false);
	memset(&group_state, 0, sizeof group_state);
	create_accounts();
	change_group(GROUPCHANGE_CREATE, &member, 1);
	assert_inbox(member, 1, 0);

	pause_fanout(true);
	send_to_group(1);
	assert_int_equal(inbox_end(member), 1);
	row_del(node_shard(cluster->nodes[leader(GROUP)].node, 0)->store, T_GROUP_MEMBERS, &key, 8);
	pause_fanout(false);
	assert_inbox(member, 2, 1);
}

static uint64_t cluster_backlog(void)
{
	uint64_t records = 0, committed, end;

	for (unsigned id = 1; id <= 3; id++) {
		struct node *n = cluster->nodes[id].node;

		for (uint32_t i = 0; i < node_shard_count(n); i++)
			if (node_shard(n, i)->role == RAFT_GROUP_LEADER &&
			    chat_fanout_pending(&node_shard(n, i)->fsm, &committed, &end))
				records += end - committed;
	}
	return records;
}

static bool backlog_is_empty(void)
{
	return cluster_backlog() == 0;
}

static void test_backlog_counts_messages_until_they_are_copied(void **state)
{
	const uint64_t member = FIRST_ACCOUNT + 1;

	(void)state;
	start_three_nodes(8, 1, false);
	memset(&group_state, 0, sizeof group_state);
	create_accounts();
	change_group(GROUPCHANGE_CREATE, &member, 1);
	assert_true(run_until(backlog_is_empty, 5 * S));

	pause_fanout(true);
	send_to_group(1);
	send_to_group(2);
	assert_int_equal(cluster_backlog(), 2);
	pause_fanout(false);
	assert_true(run_until(backlog_is_empty, 5 * S));
	assert_int_equal(inbox_end(member), 3);
}

/* Simulates `quipuctl unsafe-recover`, which rewinds the group's shard and starts a new cluster
 * epoch. The members' high-water mark is then ahead of the log, but new messages must arrive. */
static void test_fanout_continues_in_new_cluster_epoch(void **state)
{
	const uint64_t members[] = { FIRST_ACCOUNT + 1, FIRST_ACCOUNT + 2 };
	uint32_t source = 0, len;
	unsigned i;

	(void)state;
	start_three_nodes(8, 1, false);
	memset(&group_state, 0, sizeof group_state);
	create_accounts();
	change_group(GROUPCHANGE_CREATE, members, 2);
	assert_inbox(FIRST_ACCOUNT + 2, 1, 0);
	run_until(never, S / 5); /* the followers apply the copies */

	for (i = 1; i <= 3; i++) {
		struct node *n = cluster->nodes[i].node;
		uint8_t *row = row_get(node_shard(n, 0)->store, T_FANIN_POSITION, &source, 4, &len);

		assert_non_null(row);
		put_u64(row, 1000000);
		row_dirty(node_shard(n, 0)->store, row);
		feature_override_epoch(n, 1u << 16);
	}
	send_to_group(1);
	assert_inbox(FIRST_ACCOUNT + 1, 2, 1);
	assert_inbox(FIRST_ACCOUNT + 2, 2, 1);
}

/* ---- Slot moves ----------------------------------------------------------------------------- */

enum { SHARDS = 4 };
static uint32_t shards[SHARDS];	   /* shards[0] is the group's initial shard */
static uint64_t residents[SHARDS]; /* a member that starts in each of them */

/* Creates a group of all accounts but the last. */
static void start_group(uint64_t cluster_seed)
{
	uint64_t members[MEMBERS - 1];

	start_three_nodes(cluster_seed, SHARDS, false);
	memset(&group_state, 0, sizeof group_state);
	create_accounts();
	for (unsigned i = 0; i < SHARDS; i++)
		shards[i] = (owner_of(GROUP) + i) % SHARDS;
	for (unsigned i = 0; i < MEMBERS - 1; i++) {
		members[i] = FIRST_ACCOUNT + 1 + i;
		residents[(owner_of(members[i]) + SHARDS - shards[0]) % SHARDS] = members[i];
	}
	change_group(GROUPCHANGE_CREATE, members, MEMBERS - 1);
	assert_true(run_until(backlog_is_empty, 5 * S));
}

static bool other_shard_defers(void)
{
	const struct shard *s = node_shard(cluster->nodes[leader(residents[1])].node, shards[1]);

	return shard_has_open_batch(s) && !shard_has_due_batch(s);
}

/* The time of the entry would reveal whether a member is connected (decision 93). */
static void test_copy_for_offline_members_is_not_deferred(void **state)
{
	(void)state;
	start_group(3);
	send_to_group(1);
	assert_false(run_until(other_shard_defers, S));
	assert_int_equal(inbox_end(residents[1]), 2);
}

/* Starts or ends a stall of the copies from shards[0] to `shard`, which rejects them while its
 * position claims a later cluster epoch. */
static void toggle_stall(uint32_t shard)
{
	uint32_t key = __builtin_bswap32(shards[0]), len;
	unsigned table = fsm_last_move(fsm_of(shard)) ? T_FANIN_STREAM : T_FANIN_POSITION;

	run_until(never, S / 5); /* the followers apply the last copies */
	for (unsigned i = 1; i <= 3; i++) {
		struct store *store = node_shard(cluster->nodes[i].node, shard)->store;
		uint8_t *row = row_get(store, table, &key, 4, &len);

		assert_non_null(row);
		row[18] ^= 1;
		row_dirty(store, row);
	}
}

/* The stall keeps the offset uncommitted, so every change of the slot table resends all copies. */
static void test_member_that_is_ahead_of_its_new_shard_gets_no_duplicate(void **state)
{
	(void)state;
	start_group(3);
	toggle_stall(shards[3]);
	send_to_group(1);
	assert_inbox(residents[1], 2, 1);
	move_key(residents[1], shards[2]);
	move_key(residents[1], shards[0]);
	send_to_group(2);
	assert_inbox(residents[2], 3, 2);
	move_key(residents[2], shards[1]);
	toggle_stall(shards[3]);
	assert_true(run_until(backlog_is_empty, 5 * S));
	for (unsigned i = 0; i < MEMBERS; i++)
		assert_inbox(FIRST_ACCOUNT + i, 3, 2);
}

static uint64_t segment_bytes(uint32_t shard)
{
	struct store_segment segment;
	uint64_t total = 0;

	for (uint32_t i = 0; i < store_segments(fsm_of(shard)->store); i++) {
		store_segment_info(fsm_of(shard)->store, i, &segment);
		total += segment.bytes;
	}
	return total;
}

static bool every_shard_has_the_large_body(void)
{
	for (uint32_t shard = 0; shard < SHARDS; shard++)
		if (segment_bytes(shard) < BODY_MAX)
			return false;
	return true;
}

static void test_moved_copies_still_share_their_body(void **state)
{
	struct slot_set slots = { 0 };
	uint64_t before;
	unsigned moving = 0;

	(void)state;
	start_group(3);
	send_bytes_to_group(1, BODY_MAX);
	assert_true(run_until(every_shard_has_the_large_body, 5 * S));
	for (uint64_t id = FIRST_ACCOUNT; id < FIRST_ACCOUNT + MEMBERS; id++) {
		if (owner_of(id) == shards[1]) {
			slot_set_add(&slots, slot_of_key(id));
			moving++;
		}
	}
	assert_true(moving > 4);
	/* The second move starts from moved records. */
	for (unsigned target = 2; target <= 3; target++) {
		before = segment_bytes(shards[target]);
		start_move_of(&slots, residents[1], shards[target]);
		assert_true(run_until(move_finished, 20 * S));
		assert_in_range(segment_bytes(shards[target]) - before, BODY_MAX, 2 * BODY_MAX);
	}
	for (unsigned i = 0; i < MEMBERS; i++)
		assert_inbox(FIRST_ACCOUNT + i, 2, 1);
}

static void test_member_that_is_behind_its_new_shard_misses_nothing(void **state)
{
	(void)state;
	start_group(3);
	move_key(residents[1], shards[2]);
	send_to_group(1);
	toggle_stall(shards[2]);
	send_to_group(2);
	send_to_group(3);
	assert_inbox(residents[3], 4, 3);
	assert_int_equal(inbox_end(residents[1]), 2);
	move_key(residents[1], shards[3]);
	assert_inbox(residents[1], 4, 3);
}

static void test_moved_group_accepts_sends_but_delivers_its_backlog_first(void **state)
{
	const uint64_t newcomer = FIRST_ACCOUNT + MEMBERS;

	(void)state;
	start_group(3);
	toggle_stall(shards[3]);
	send_to_group(1);
	change_group(GROUPCHANGE_REMOVE, &residents[3], 1);
	start_move(GROUP, shards[1]);
	assert_true(run_until(move_switched, 5 * S));
	send_to_group(2);
	change_group(GROUPCHANGE_ADD, &newcomer, 1);
	send_to_group(3);
	assert_false(run_until(move_finished, 2 * S));
	toggle_stall(shards[3]);
	assert_true(run_until(move_finished, 10 * S));
	assert_true(run_until(backlog_is_empty, 5 * S));
	assert_inbox(residents[3], 3, 0);
	assert_inbox(newcomer, 2, 3);
	for (uint64_t member = FIRST_ACCOUNT; member < newcomer; member++)
		if (member != residents[3])
			assert_inbox(member, 6, 3);
}

static void test_fanout_is_exactly_once_across_moves_and_crashes(void **state)
{
	uint64_t seq = 0;

	(void)state;
	start_group(4);
	for (unsigned round = 0; round < 8; round++) {
		uint64_t key = round % 2 ? GROUP : residents[1];
		unsigned node = 1 + round / 2 % 2;

		start_move(key, (owner_of(key) + 1) % SHARDS);
		while (!fsm_transfer(fsm_of(owner_of(key))) && !move_switched())
			assert_true(sim_cluster_step(cluster));
		for (unsigned i = 0; i < 12; i++) {
			if (i == round)
				sim_cluster_crash(cluster, node, SIM_CRASH_POWER);
			send_to_group(++seq);
		}
		assert_true(sim_cluster_start(cluster, node));
		assert_true(run_until(move_finished, 30 * S));
	}
	assert_true(run_until(backlog_is_empty, 10 * S));
	for (unsigned i = 0; i < MEMBERS; i++)
		assert_inbox(FIRST_ACCOUNT + i, (unsigned)seq + 1, seq);
}

static void test_removed_device_is_reported_once_after_member_and_group_moved(void **state)
{
	struct cmd c;

	(void)state;
	start_group(3);
	c = OP_CMD(device_add, residents[1]);
	c = OP_CMD(device_remove, c.account,
		   .device = RESPONSE_OF(device_add, *request(c.account, &c)).device);
	move_key(c.account, shards[2]);
	move_key(GROUP, shards[3]);
	assert_int_equal(request(c.account, &c)->status, ST_OK);
	move_key(c.account, shards[1]);
	assert_inbox(FIRST_ACCOUNT, 2, 0);
}

/* Fetches a message as the holder of a pointer would. Returns its `seq`, or 0 if it is refused. */
static uint64_t fetch_message(uint64_t account, const struct result *ack)
{
	struct record rec;
	struct cursor in;
	struct cmd c = OP_CMD(chat_get_record, GROUP, account, ack->send.offset, ack->send.lamport);
	struct chat_get_record_response res = RESPONSE_OF(chat_get_record, *request(GROUP, &c));

	if (res.status == ST_NOT_FOUND)
		return 0;
	in = cursor_of(res.record.data, res.record.len);
	assert_int_equal(record_get_wire(&rec, &in), 0);
	return rec.seq;
}

static void test_pointers_resolve_after_moves_only_for_members_of_that_time(void **state)
{
	const uint64_t early = FIRST_ACCOUNT + MEMBERS, late = early + 1;
	struct result acks[7];

	(void)state;
	start_group(3);
	for (uint64_t last = 1; last <= 6; last++) {
		if (last == 2 || last == 4)
			change_group(GROUPCHANGE_ADD, last == 2 ? &early : &late, 1);
		send_to_group(last);
		acks[last] = last_response.res;
		if (last % 2 == 0)
			move_key(GROUP, shards[last / 2 % 3]);
		for (uint64_t seq = 1; seq <= last; seq++) {
			assert_int_equal(fetch_message(FIRST_ACCOUNT, &acks[seq]), seq);
			assert_int_equal(fetch_message(early, &acks[seq]), seq >= 2 ? seq : 0);
			assert_int_equal(fetch_message(late, &acks[seq]), seq >= 4 ? seq : 0);
		}
	}
}

#define T(name) cmocka_unit_test_teardown(test_##name, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(fanout_is_exactly_once_across_leader_crash),
		T(largest_message_reaches_many_members_of_a_shard),
		T(rejected_copy_does_not_block_fanout),
		T(a_leader_that_lost_the_member_list_skips_no_message),
		T(backlog_counts_messages_until_they_are_copied),
		T(fanout_continues_in_new_cluster_epoch),
		T(copy_for_offline_members_is_not_deferred),
		T(member_that_is_ahead_of_its_new_shard_gets_no_duplicate),
		T(moved_copies_still_share_their_body),
		T(member_that_is_behind_its_new_shard_misses_nothing),
		T(moved_group_accepts_sends_but_delivers_its_backlog_first),
		T(fanout_is_exactly_once_across_moves_and_crashes),
		T(removed_device_is_reported_once_after_member_and_group_moved),
		T(pointers_resolve_after_moves_only_for_members_of_that_time),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
