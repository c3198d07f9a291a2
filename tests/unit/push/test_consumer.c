/* Devices that are not connected are woken, by shards that three nodes lead, of which some
 * die: once for each number, by the same id when again, and not when they came by
 * themselves. */
#include "base/alloc.h"
#include "base/metric.h"
#include "consensus/cluster/feature.h"
#include "consensus/node_admin.h"
#include "consensus/node_impl.h"
#include "push/command.h"
#include "push/fsm.h"
#include "tests/lib/push_sim.h"
#include "tests/unit/consensus/three_nodes.h"

enum { ALICE = 11, BOB = 22, CROWD = 1000, CROWD_N = 200, FLYING = 50, GOT_MAX = 64 };

static struct carrier carrier;
static struct got {
	uint8_t id[16];
	uint64_t at_us;
	uint32_t badge;
	bool urgent;
} got[GOT_MAX];
static unsigned n_got;
static unsigned crowd[CROWD_N]; /* wake-ups of each */
static unsigned n_crowd, flying_most;

static void on_outcome(void *arg, const struct push_notification *j, enum push_outcome o)
{
	struct got *g = &got[n_got];

	(void)arg;
	if (o != PUSH_SENT)
		return;
	if (memcmp(j->endpoint, "here", 4)) {
		n_crowd += !crowd[get_u32(j->endpoint)]++;
		return;
	}
	n_got++;
	assert_true(n_got < GOT_MAX);
	memcpy(g->id, j->id, 16);
	g->at_us = w->sim.now_us;
	g->badge = j->badge;
	g->urgent = j->urgent;
	assert_int_equal(j->endpoint_len, 4);
	assert_memory_equal(j->endpoint, "here", 4);
}

static void on_started(void *arg, unsigned node)
{
	static const struct push_consumer_config cfg = { .grace_ms = 10000,
							 .min_interval_ms = 30000,
							 .low_priority_delay_ms = 900000,
							 .max_attempts = 300,
							 .max_in_flight = FLYING };

	(void)arg;
	push_consumer_configure(w->nodes[node].node, carrier_out(&carrier, node), &cfg);
}

/* ---- commands ------------------------------------------------------------------------- */

static struct answer {
	bool done;
	int status;
	struct result res;
} answer;

static void on_answer(struct router_call *c, int status, const struct result *res)
{
	answer.done = true;
	answer.status = status;
	if (!status)
		answer.res = *res;
	router_free(c->router, c);
}

/* By way of node 3, which is up whenever something is asked for. */
static const struct result *does_for(uint64_t account, const struct cmd *cmd)
{
	do {
		struct router_call *c = router_alloc(&w->nodes[3].route);

		answer.done = false;
		c->id = account;
		c->cb = on_answer;
		c->cmd = *cmd;
		assert_int_equal(router_propose(&w->nodes[3].route, c), 0);
		world_poke(w, 3);
		while (!answer.done && world_step(w))
			;
		if (w->failure[0])
			fail_msg("%s", w->failure);
	} while (answer.status);
	return &answer.res;
}

static const struct result *does(const struct cmd *cmd)
{
	return does_for(BOB, cmd);
}

static uint64_t say_as(uint8_t cls, uint64_t seq)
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
	assert_int_equal(does(&c)->status, ST_OK);
	return w->sim.now_us;
}

static uint64_t say(uint64_t seq)
{
	return say_as(1, seq);
}

static void comes(uint64_t n)
{
	struct cmd c = { .type = CMD_CURSOR, .account = BOB, .device = 1, .cursor = n };

	assert_int_equal(does(&c)->status, ST_OK);
}

static unsigned leader(void)
{
	struct node_shard_info info;
	struct node *n = w->nodes[3].node;

	node_shard_info(n, node_shard_of(n, BOB), &info);
	return (unsigned)info.raft.leader;
}

static bool ready(void)
{
	unsigned i;

	for (i = 1; i <= 3; i++)
		if (!w->nodes[i].node || !node_ready(w->nodes[i].node) ||
		    feature_level(w->nodes[i].node) < FEATURE_MAX)
			return false;
	return true;
}

static void begin(void)
{
	struct cmd c = { .type = CMD_ACCOUNT_ADD, .account = BOB };
	struct buf b = BUF_INIT;
	unsigned i;

	three_start(5, 4, false);
	n_got = 0;
	carrier_init(&carrier, &w->sim, 5);
	carrier.outcome = on_outcome;
	w->started = on_started;
	for (i = 1; i <= 3; i++)
		on_started(NULL, i);
	assert_true(until(ready, 20 * S));
	does(&c);
	c.type = CMD_DEVICE_ADD;
	assert_int_equal(does(&c)->device, 1);
	push_register_cmd(&c, BOB, 1, 1, "here", 4, &b);
	assert_int_equal(does(&c)->status, ST_OK);
	buf_release(&b);
}

static void pass(uint64_t us)
{
	uint64_t end = w->sim.now_us + us;

	while (w->sim.now_us < end && world_step(w))
		;
	if (w->failure[0])
		fail_msg("%s", w->failure);
}

/* Nothing of it is left in any memory, and the log knows that. */
static void at_rest(void)
{
	uint64_t mark, end, late;
	unsigned i;

	for (i = 1; i <= 3; i++) {
		struct node *n = w->nodes[i].node;
		struct push_consumer_info info = { 0 };

		if (n)
			push_consumer_get_info(n, &info);
		assert_int_equal(info.shards, 0);
		if (n)
			assert_false(push_fsm_backlog(&node_shard(n, node_shard_of(n, BOB))->fsm,
						      &mark, &end, &late));
	}
}

/* ---- stories --------------------------------------------------------------------------- */

static void test_woken_once_for_what_is_new(void **state)
{
	uint64_t at;

	(void)state;
	begin();
	at = say(1);
	say(2);
	pass(9 * S);
	assert_int_equal(n_got, 0);
	pass(3 * S);
	assert_int_equal(n_got, 1);
	assert_true(got[0].at_us - at < 10 * S + 100000);
	assert_true(got[0].urgent);
	assert_int_equal(got[0].badge, 2);
	at_rest();
	/* The next ones are gathered. */
	say(3);
	pass(15 * S);
	assert_int_equal(n_got, 1);
	say(4);
	pass(15 * S);
	assert_int_equal(n_got, 2);
	assert_true(got[1].at_us - got[0].at_us < 31 * S);
	assert_int_equal(got[1].badge, 4);
	assert_memory_not_equal(got[0].id, got[1].id, 16);
	/* It came, and is woken for one. */
	comes(4);
	say(5);
	comes(5);
	pass(60 * S);
	assert_int_equal(n_got, 2);
	say(6);
	pass(13 * S);
	assert_int_equal(n_got, 3);
	assert_int_equal(got[2].badge, 1);
	at_rest();
}

static void test_classes(void **state)
{
	uint64_t at;

	(void)state;
	begin();
	say_as(2, 1);
	say_as(6, 2);
	pass(1000 * S);
	assert_int_equal(n_got, 0);
	at_rest();
	at = say_as(3, 3);
	pass(890 * S);
	assert_int_equal(n_got, 0);
	pass(20 * S);
	assert_int_equal(n_got, 1);
	assert_false(got[0].urgent);
	assert_true(got[0].at_us - at >= 899 * S);
	at = say_as(5, 4);
	pass(1 * S);
	assert_int_equal(n_got, 2);
	assert_true(got[1].at_us - at < S / 5);
	assert_true(got[1].urgent);
}

static bool was_got(void)
{
	return n_got > 0;
}

/* The carrier has delivered, and the leader dies before it hears of it. */
static void test_again_by_the_same_id(void **state)
{
	unsigned dead;

	(void)state;
	begin();
	carrier.delay_max_us = 5 * S;
	say(1);
	assert_true(until(was_got, 12 * S));
	dead = leader();
	world_crash(w, dead, WORLD_KILL);
	pass(25 * S);
	assert_int_equal(n_got, 2);
	assert_memory_equal(got[0].id, got[1].id, 16);
	assert_true(world_start(w, dead));
	pass(25 * S);
	assert_int_equal(n_got, 2);
	at_rest();
}

static void test_who_was_woken_costs_nothing_at_a_start(void **state)
{
	unsigned i;

	(void)state;
	begin();
	say(1);
	pass(12 * S);
	assert_int_equal(n_got, 1);
	for (i = 1; i <= 3; i++)
		world_crash(w, i, WORLD_POWER);
	for (i = 1; i <= 3; i++)
		assert_true(world_start(w, i));
	pass(60 * S);
	assert_int_equal(n_got, 1);
	at_rest();
}

/* No carrier for an hour, and another leader meanwhile, whose log has gone on. */
static void test_late_ones_are_not_lost(void **state)
{
	uint64_t mark, end, late;
	struct node *n;

	(void)state;
	begin();
	carrier.down = true;
	say(1);
	say(2);
	pass(600 * S);
	assert_int_equal(n_got, 0);
	n = w->nodes[leader()].node;
	assert_true(
		push_fsm_backlog(&node_shard(n, node_shard_of(n, BOB))->fsm, &mark, &end, &late));
	assert_int_equal(late, 1);
	assert_int_equal(mark, end);
	node_transfer(n, node_shard_of(n, BOB), 1 + leader() % 3);
	world_poke(w, (unsigned)n->cfg.id);
	pass(3000 * S);
	carrier.down = false;
	pass(460 * S);
	assert_int_equal(n_got, 1);
	assert_int_equal(got[0].badge, 2);
	at_rest();
	/* It came by itself. */
	carrier.down = true;
	say(3);
	pass(60 * S);
	comes(3);
	pass(460 * S);
	carrier.down = false;
	pass(460 * S);
	assert_int_equal(n_got, 1);
	at_rest();
}

static unsigned led_by;

static bool led_by_another(void)
{
	return leader() && leader() != led_by;
}

/* It is late for the first under one leader, woken for it and for those that came meanwhile
 * under the next, at once, and the third has nothing to do. */
static void test_what_came_meanwhile_is_not_lost(void **state)
{
	struct node *n;

	(void)state;
	begin();
	carrier.down = true;
	say(1);
	pass(60 * S);
	led_by = leader();
	n = w->nodes[led_by].node;
	node_transfer(n, node_shard_of(n, BOB), 1 + led_by % 3);
	world_poke(w, led_by);
	assert_true(until(led_by_another, 20 * S));
	say(2);
	say(3);
	carrier.down = false;
	assert_true(until(was_got, 400 * S));
	pass(5 * S); /* a mark alone is written each second */
	assert_int_equal(n_got, 1);
	assert_int_equal(got[0].badge, 3);
	world_crash(w, leader(), WORLD_KILL);
	pass(60 * S);
	assert_int_equal(n_got, 1);
	at_rest();
}

static void test_refused_is_a_dead_letter(void **state)
{
	struct cmd c;
	struct buf b = BUF_INIT;

	(void)state;
	begin();
	carrier.refused = 1000;
	say(1);
	pass(60 * S);
	assert_int_equal(carrier.n_asked, 1);
	at_rest();
	carrier.refused = 0;
	push_requeue_cmd(&c, BOB, &b);
	assert_int_equal(does(&c)->n, 1);
	pass(20 * S);
	assert_int_equal(n_got, 1);
	at_rest();
	/* A place that is gone is not asked for again. */
	carrier.gone = 1000;
	say(2);
	pass(60 * S);
	say(3);
	pass(60 * S);
	assert_int_equal(carrier.n_asked, 3);
	at_rest();
	buf_release(&b);
}

/* ---- a crowd -------------------------------------------------------------------------------- */

/* All in one shard, so that one node has them all. */
static void crowd_one(unsigned i)
{
	static uint64_t last;
	const struct node *n = w->nodes[3].node;
	struct cmd c = { .type = CMD_ACCOUNT_ADD };
	struct buf b = BUF_INIT;
	uint8_t place[4];
	uint64_t id;

	last = i ? last : CROWD;
	while (node_shard_of(n, ++last) != node_shard_of(n, BOB))
		;
	c.account = id = last;
	does_for(id, &c);
	c.type = CMD_DEVICE_ADD;
	does_for(id, &c);
	put_u32(place, i);
	push_register_cmd(&c, id, 1, 1, place, 4, &b);
	assert_int_equal(does_for(id, &c)->status, ST_OK);
	buf_release(&b);
	c = (struct cmd){ .type = CMD_SEND };
	c.send = (struct cmd_send){ .to = id, .from = ALICE, .device = 1, .cls = 1, .seq = i + 1 };
	put_u64(c.send.mid, i + 1);
	assert_int_equal(does_for(id, &c)->status, ST_OK);
}

static bool all_woken(void)
{
	struct push_consumer_info info;
	unsigned i;

	for (i = 1; i <= 3; i++) {
		if (!w->nodes[i].node)
			continue;
		push_consumer_get_info(w->nodes[i].node, &info);
		if (info.in_flight > flying_most)
			flying_most = info.in_flight;
	}
	return n_crowd == CROWD_N;
}

/* Carriers that take a minute have no more than they may; the rest waits its turn. */
static void test_a_crowd(void **state)
{
	unsigned i;

	(void)state;
	begin();
	carrier.delay_max_us = 120 * S;
	for (i = 0; i < CROWD_N; i++)
		crowd_one(i);
	assert_true(until(all_woken, 600 * S));
	assert_int_equal(flying_most, FLYING);
	pass(130 * S);
	for (i = 0; i < CROWD_N; i++)
		assert_int_equal(crowd[i], 1);
	at_rest();
	i = leader();
	world_crash(w, i, WORLD_POWER);
	assert_true(world_start(w, i));
	pass(60 * S);
	for (i = 0; i < CROWD_N; i++)
		assert_int_equal(crowd[i], 1);
}

/* ---- connected ------------------------------------------------------------------------------ */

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

static void on_end(struct shard_subscription *s, int why)
{
	(void)why;
	s->arg = s;
}

static void test_connected_devices(void **state)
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
	begin();
	n = w->nodes[3].node;
	shard_client_subscribe(node_client(n), node_shard_of(n, BOB), &sub);
	world_poke(w, 3);
	pass(1 * S);
	say(1);
	pass(40 * S);
	assert_int_equal(n_got, 0);
	/* It hangs up, and has acknowledged nothing. */
	shard_client_unsubscribe(node_client(n), &sub);
	world_poke(w, 3);
	pass(11 * S);
	assert_int_equal(n_got, 1);
	/* Its connection is dead, and nobody has noticed. */
	shard_client_subscribe(node_client(n), node_shard_of(n, BOB), &sub);
	world_poke(w, 3);
	say(2);
	pass(59 * S);
	assert_int_equal(n_got, 1);
	pass(12 * S);
	assert_int_equal(n_got, 2);
	assert_null(sub.arg);
	shard_client_unsubscribe(node_client(n), &sub);
}

#define T(name) cmocka_unit_test_teardown(test_##name, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(woken_once_for_what_is_new),
		T(classes),
		T(again_by_the_same_id),
		T(who_was_woken_costs_nothing_at_a_start),
		T(late_ones_are_not_lost),
		T(what_came_meanwhile_is_not_lost),
		T(refused_is_a_dead_letter),
		T(connected_devices),
		T(a_crowd),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
