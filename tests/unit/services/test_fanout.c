/* A group's records on their way to its members, in shards that are led by three
 * nodes, of which one dies. */
#include "base/cursor.h"
#include "base/proto/group_rules.h"
#include "base/metric.h"
#include "consensus/cluster/feature.h"
#include "consensus/node_admin.h"
#include "services/chat/chat_fsm.h"
#include "services/chat/group.h"
#include "consensus/node_core.h"
#include "tests/unit/consensus/three_nodes.h"

enum { MEMBERS = 40, SAID = 60 };
static const uint64_t GROUP = CHAT_GROUP_BIT | 77, FIRST = 1000;

static struct answer {
	bool done;
	int status;
	struct result res;
	struct buf records;
} got;

static void on_answer(struct router_call *c, int status, const struct result *res)
{
	got.done = true;
	got.status = status;
	buf_clear(&got.records);
	if (!status) {
		got.res = *res;
		buf_put(&got.records, res->records, res->records_len);
	}
	router_free(c->router, c);
}

/* By way of node 3, which never dies here. */
static const struct result *ask(uint64_t id, const struct cmd *cmd, const struct query *q)
{
	do {
		struct router_call *c = router_alloc(&w->nodes[3].route);

		got.done = false;
		c->id = id;
		c->cb = on_answer;
		if (cmd) {
			c->cmd = *cmd;
			router_propose(&w->nodes[3].route, c);
		} else {
			c->query = *q;
			router_query(&w->nodes[3].route, c);
		}
		world_poke(w, 3);
		while (!got.done && world_step(w))
			;
		if (w->failure[0])
			fail_msg("%s", w->failure);
	} while (got.status);
	return &got.res;
}

static struct sign_key ik;
static struct groupstate state_now;
static struct buf bytes;

static void change(enum groupchange_action action, const uint64_t *targets, unsigned n)
{
	struct chat_change ch = { .key = ik.public };
	struct groupchange c;
	struct buf made = BUF_INIT;
	struct cmd cmd;

	groupstate_init_change(&state_now, &c, action, FIRST, 1);
	c.group = GROUP;
	c.n = n;
	memcpy(c.targets, targets, 8 * n);
	groupchange_sign(&c, &ik, NULL);
	groupchange_encode(&made, &c);
	assert_int_equal(groupstate_apply(&state_now, &c), GROUP_ACCEPTED);
	ch.bytes = made.data;
	ch.len = made.len;
	chat_change_cmd(&cmd, GROUP, 1, &ch, &bytes);
	assert_int_equal(ask(GROUP, &cmd, NULL)->status, ST_OK);
	buf_release(&made);
}

static void say(uint64_t seq)
{
	static uint8_t body[2000];
	struct cmd_send s = { .to = GROUP,
			      .from = FIRST,
			      .device = 1,
			      .cls = 1,
			      .seq = seq,
			      .after = seq - 1,
			      .body = body,
			      .body_len = seq % 7 ? 20 : sizeof body };
	struct cmd c;

	put_u64(s.mid, seq);
	chat_send_cmd(&c, &s, state_now.epoch, &bytes);
	assert_int_equal(ask(GROUP, &c, NULL)->status, ST_OK);
}

static uint64_t inbox_end(uint64_t account)
{
	struct query q = { .type = QUERY_ACCOUNT, .account = account };

	return ask(account, NULL, &q)->inbox_end;
}

/* All records of an inbox: the origins rise, and there are so many. */
static void inbox_is(uint64_t account, unsigned n, uint64_t last_seq)
{
	struct query q = { .type = QUERY_PAGE, .account = account, .limit = 500 };
	uint64_t lamport = 0, end = w->sim.now_us + 20 * S;
	struct record r = { 0 };
	struct cursor in;
	unsigned i;

	while (inbox_end(account) < n && w->sim.now_us < end)
		;
	assert_int_equal(ask(account, NULL, &q)->n_records, n);
	in = cursor_of(got.records.data, got.records.len);
	for (i = 0; i < n; i++) {
		assert_int_equal(record_get_wire(&r, &in), 0);
		assert_true(r.source_lamport > lamport);
		lamport = r.source_lamport;
		assert_int_equal(chat_headers_group(r.headers, r.headers_len), GROUP);
	}
	assert_int_equal(r.seq, last_seq);
}

static bool all_led(void)
{
	return node_ready(w->nodes[1].node) && node_ready(w->nodes[2].node) &&
	       node_ready(w->nodes[3].node);
}

static void make_people(void)
{
	unsigned i;

	assert_true(until(all_led, 20 * S));
	for (i = 0; i <= MEMBERS; i++) {
		struct cmd c = { .type = CMD_ACCOUNT_ADD, .account = FIRST + i };

		ask(FIRST + i, &c, NULL);
	}
}

static unsigned leader(uint64_t id)
{
	struct node_shard_info info;

	node_shard_info(w->nodes[3].node, node_shard_of(w->nodes[3].node, id), &info);
	return (unsigned)info.raft.leader;
}

static void test_members_get_all_once_though_leaders_die(void **state)
{
	static const uint8_t seed[32] = { 9 };
	uint64_t members[MEMBERS], last = FIRST + 1;
	unsigned i, dead = 0;

	(void)state;
	three_start(5, 6, false);
	memset(&state_now, 0, sizeof state_now);
	sign_key_from_seed(&ik, seed);
	make_people();
	for (i = 0; i < MEMBERS; i++)
		members[i] = FIRST + 1 + i;
	change(GROUPCHANGE_CREATE, members, MEMBERS - 1);
	for (i = 1; i <= SAID; i++) {
		say(i);
		if (i == SAID / 3) {
			dead = leader(GROUP);
			if (dead != 3)
				world_crash(w, dead, WORLD_KILL);
			else
				world_crash(w, dead = 1, WORLD_POWER);
		}
		if (i == SAID / 2)
			change(GROUPCHANGE_REMOVE, &last, 1);
		if (i == 2 * SAID / 3)
			assert_true(world_start(w, dead));
	}
	change(GROUPCHANGE_ADD, members + MEMBERS - 1, 1);
	inbox_is(FIRST + 1, SAID / 2 + 2, 0);
	for (i = 2; i < MEMBERS; i++)
		inbox_is(FIRST + i, SAID + 3, 0);
	inbox_is(FIRST, SAID + 3, 0);
	inbox_is(FIRST + MEMBERS, 1, 0);
}

static bool was_dropped(void)
{
	return metric_get(M_FANOUT_DROPPED) > 0;
}

/* The group's home names a member twice, which the members' shard refuses as nonsense,
 * today and tomorrow.  What is said afterwards comes all the same. */
static void test_nonsense_is_not_sent_for_ever(void **state)
{
	static const uint8_t seed[32] = { 9 };
	const uint64_t members[] = { FIRST + 1, FIRST + 2 };
	uint64_t key = __builtin_bswap64(GROUP), right;
	uint8_t *row;
	uint32_t len;

	(void)state;
	metric_reset();
	three_start(8, 1, false);
	memset(&state_now, 0, sizeof state_now);
	sign_key_from_seed(&ik, seed);
	make_people();
	change(GROUPCHANGE_CREATE, members, 2);
	inbox_is(FIRST + 2, 1, 0);

	row = row_get(node_shard(w->nodes[leader(GROUP)].node, 0)->store, T_GROUP_MEMBERS, &key, 8,
		      &len);
	assert_non_null(row);
	row += len / 3; /* the second of three; it begins with the account */
	right = get_u64(row);
	assert_int_equal(right, FIRST + 1);
	put_u64(row, FIRST + 2);
	say(1);
	assert_true(until(was_dropped, 5 * S));
	put_u64(row, right);

	say(2);
	inbox_is(FIRST + 1, 2, 2);
	inbox_is(FIRST + 2, 2, 2);
	assert_int_equal(metric_get(M_FANOUT_DROPPED), 3);
}

static void test_a_leader_that_lost_the_member_list_skips_no_message(void **state)
{
	static const uint8_t seed[32] = { 9 };
	const uint64_t member = FIRST + 1, key = __builtin_bswap64(GROUP);
	struct node *n;
	uint32_t epoch;

	(void)state;
	three_start(8, 1, false);
	memset(&state_now, 0, sizeof state_now);
	sign_key_from_seed(&ik, seed);
	make_people();
	change(GROUPCHANGE_CREATE, &member, 1);
	inbox_is(member, 1, 0);

	n = w->nodes[leader(GROUP)].node;
	epoch = feature_epoch(n);
	feature_override_epoch(n, 0); /* pauses the fan-out */
	say(1);
	assert_int_equal(inbox_end(member), 1);
	row_del(node_shard(n, 0)->store, T_GROUP_MEMBERS, &key, 8);
	feature_override_epoch(n, epoch);
	inbox_is(member, 2, 1);
}

/* All go on from an earlier point of the group's shard (quipuctl unsafe-recover): its
 * members were told of offsets that are only now written.  They get what is said. */
static void test_another_history_reaches_the_members(void **state)
{
	static const uint8_t seed[32] = { 9 };
	const uint64_t members[] = { FIRST + 1, FIRST + 2 };
	uint32_t source = 0, len;
	unsigned i;

	(void)state;
	three_start(8, 1, false);
	memset(&state_now, 0, sizeof state_now);
	sign_key_from_seed(&ik, seed);
	make_people();
	change(GROUPCHANGE_CREATE, members, 2);
	inbox_is(FIRST + 2, 1, 0);

	for (i = 1; i <= 3; i++) {
		struct node *n = w->nodes[i].node;
		uint8_t *row = row_get(node_shard(n, 0)->store, T_FANIN, &source, 4, &len);

		assert_non_null(row);
		put_u64(row, 1000000);
		row_dirty(node_shard(n, 0)->store, row);
		feature_override_epoch(n, 1u << 16);
	}
	say(1);
	inbox_is(FIRST + 1, 2, 1);
	inbox_is(FIRST + 2, 2, 1);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_teardown(test_members_get_all_once_though_leaders_die, teardown),
		cmocka_unit_test_teardown(test_nonsense_is_not_sent_for_ever, teardown),
		cmocka_unit_test_teardown(test_a_leader_that_lost_the_member_list_skips_no_message,
					  teardown),
		cmocka_unit_test_teardown(test_another_history_reaches_the_members, teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
