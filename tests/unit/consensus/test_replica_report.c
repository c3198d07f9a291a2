/* What nodes say of their replicas, gathered on one of them. */
#include "consensus/cluster/replica_report.h"
#include "consensus/node_impl.h"
#include "tests/unit/consensus/three_nodes.h"

enum { SHARDS = 6 };

static unsigned looked;

static int setup(void **state)
{
	(void)state;
	three_start(7, SHARDS, false);
	looked = 0;
	return 0;
}

static void on_look(struct replica_poll_request *l)
{
	(void)l;
	looked++;
}

static void run(uint64_t us)
{
	uint64_t end = w->sim.now_us + us;

	while (w->sim.now_us < end && !w->failure[0] && world_step(w))
		;
	if (w->failure[0])
		fail_msg("%s", w->failure);
}

static void test_all_shards_are_seen(void **state)
{
	struct replica_poll_request l[3] = { { .cb = on_look },
					     { .cb = on_look },
					     { .cb = on_look } };
	struct node *n = w->nodes[2].node;
	unsigned leads = 0, k;
	uint32_t i;

	(void)state;
	run(20 * S);
	replica_poll_start(n, &l[0]);
	replica_poll_start(n, &l[1]); /* the same look answers both */
	replica_poll_start(n, &l[2]);
	replica_poll_cancel(n, &l[2]);
	assert_int_equal(looked, 0);
	world_poke(w, 2);
	run(2 * S);
	assert_int_equal(looked, 2);
	assert_int_equal(node_reachable_set(n), 0xe);
	for (i = 0; i < SHARDS; i++) {
		const struct shard_report *p = replica_report_get(n, i);

		assert_true(p->known && !p->busy);
		assert_int_equal(p->n, 3);
		leads += p->leader == 1;
		for (k = 0; k < 3; k++) {
			assert_true(p->member[k].voter && p->member[k].ready);
			assert_false(replica_report_missing(n, p->member[k].id, i));
		}
	}
	assert_int_equal(leads, SHARDS / 3);
}

static void test_who_is_silent(void **state)
{
	struct replica_poll_request l = { .cb = on_look };
	struct node *n = w->nodes[2].node;
	unsigned k, ready = 0;
	uint32_t i;

	(void)state;
	run(20 * S);
	world_crash(w, 3, WORLD_POWER);
	replica_poll_start(n, &l); /* before this node has heard of it */
	world_poke(w, 2);
	run(10 * S);
	assert_int_equal(looked, 1);
	replica_poll_start(n, &l);
	world_poke(w, 2);
	run(2 * S);
	assert_int_equal(looked, 2);
	assert_int_equal(node_reachable_set(n), 6);
	for (i = 0; i < SHARDS; i++) {
		const struct shard_report *p = replica_report_get(n, i);

		assert_true(p->known && p->leader != 3);
		/* It said nothing, so nothing is concluded. */
		assert_false(replica_report_missing(n, 3, i));
		for (k = 0; k < p->n; k++)
			ready += p->member[k].ready;
	}
	assert_int_equal(ready, 2 * SHARDS);
}

static void (*heard)(void *arg, uint64_t peer, const uint8_t *p, size_t n);
static bool mute;

static void on_message(void *arg, uint64_t peer, const uint8_t *p, size_t n)
{
	if (!mute || !n || p[0] != MSG_REPORT_REQUEST)
		heard(arg, peer, p, n);
}

/* How long a look of node 2 lasts. */
static uint64_t look_us(struct replica_poll_request *l)
{
	uint64_t begun = w->sim.now_us;
	unsigned was = looked;

	replica_poll_start(w->nodes[2].node, l);
	world_poke(w, 2);
	while (looked == was && w->sim.now_us < begun + 10 * S)
		run(10000);
	assert_int_equal(looked, was + 1);
	return w->sim.now_us - begun;
}

/* A node that is up and does not answer makes one look slow, and not the next ones; once
 * it talks again it is waited for. */
static void test_who_hangs_is_not_waited_for_twice(void **state)
{
	struct replica_poll_request l = { .cb = on_look };
	struct node *n = w->nodes[2].node;
	struct net *net = w->nodes[3].node->env.net;
	uint32_t i, known = 0;

	(void)state;
	run(20 * S);
	heard = net->on_message;
	net->on_message = on_message;
	mute = true;
	assert_true(look_us(&l) >= REPLICA_POLL_TIMEOUT_MS * 1000);
	assert_in_range(look_us(&l), 0, S);
	assert_in_range(look_us(&l), 0, S);
	for (i = 0; i < SHARDS; i++) {
		known += replica_report_get(n, i)->known;
		assert_false(replica_report_missing(n, 3, i));
	}
	assert_int_equal(known, SHARDS - SHARDS / 3);
	mute = false;
	look_us(&l); /* asked all the same: its answer comes late */
	run(S);
	look_us(&l);
	for (i = 0; i < SHARDS; i++)
		assert_true(replica_report_get(n, i)->known);
	mute = true;
	assert_true(look_us(&l) >= REPLICA_POLL_TIMEOUT_MS * 1000);
}

/* A look that is under way when the node ends is forgotten with it. */
static void test_the_node_ends(void **state)
{
	struct replica_poll_request l = { .cb = on_look };

	(void)state;
	run(5 * S);
	replica_poll_start(w->nodes[1].node, &l);
	world_crash(w, 1, WORLD_KILL);
	run(5 * S);
	assert_int_equal(looked, 0);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(test_all_shards_are_seen),
		T(test_who_is_silent),
		T(test_who_hangs_is_not_waited_for_twice),
		T(test_the_node_ends),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
