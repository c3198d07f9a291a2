/* The loop of consensus/cluster/reconcile.h on real nodes: what an operator sets in a row comes true. */
#include "consensus/cluster/node_table.h"
#include "consensus/node_admin.h"
#include "consensus/node_core.h"
#include "consensus/cluster/replica_report.h"
#include "consensus/cluster/controller.h"
#include "services/client.h"
#include "tests/unit/consensus/three_nodes.h"

enum { SHARDS = 6 };

static int setup(void **state)
{
	(void)state;
	three_start(11, SHARDS, true);
	return 0;
}

static bool never(void)
{
	return false;
}

static unsigned led_by(unsigned id)
{
	struct node_info ni;

	if (!w->nodes[id].node)
		return 0;
	node_info(w->nodes[id].node, &ni);
	return ni.led;
}

static bool spread(void)
{
	return led_by(1) == 2 && led_by(2) == 2 && led_by(3) == 2;
}

static bool entered(void)
{
	unsigned i, k;

	for (i = 1; i <= 3; i++)
		for (k = 1; k <= 3; k++)
			if (!node_row_has_disk(&node_table_get(w->nodes[i].node)->rows[k]))
				return false;
	return spread();
}

static bool two_leads_nothing(void)
{
	return led_by(1) + led_by(3) == SHARDS && led_by(2) == 0;
}

static struct {
	bool done;
	int status;
} told;

static void on_set(struct service_call *c, int status, const struct result *r)
{
	(void)c;
	told.done = true;
	told.status = status ? status : r->status;
}

static bool answered(void)
{
	return told.done;
}

static void set_state(unsigned id, enum node_state s)
{
	static struct service_call call;
	struct node_row m = node_table_get(w->nodes[1].node)->rows[id];
	struct cmd c;

	m.state = s;
	c = cmd_set_node(NODE_SET, &m);
	call = (struct service_call){ .cb = on_set };
	told.done = false;
	service_propose(node_client(w->nodes[1].node), 0, &c, &call);
	world_poke(w, 1);
	assert_true(until(answered, 10 * S));
	assert_int_equal(told.status, 0);
}

static bool seen_active(void)
{
	unsigned i;

	for (i = 1; i <= 3; i++)
		if (controller_manages_placement(w->nodes[i].node))
			return false;
	return true;
}

static void test_drain(void **state)
{
	(void)state;
	assert_true(until(entered, 60 * S));
	set_state(2, NODE_STATE_DRAINING);
	assert_true(until(two_leads_nothing, 30 * S));
	/* It stays so, and the other two have as many. */
	assert_false(until(never, 30 * S));
	assert_true(two_leads_nothing());
	assert_int_equal(led_by(1), 3);
	set_state(2, NODE_STATE_ACTIVE);
	assert_true(until(seen_active, 10 * S));
	assert_true(until(spread, 30 * S));
}

/* The leader of the meta shard itself, and the loop goes on elsewhere. */
static bool one_leads_nothing(void)
{
	return led_by(2) + led_by(3) == SHARDS && led_by(1) == 0;
}

static void test_drain_of_the_meta_leader(void **state)
{
	(void)state;
	assert_true(until(entered, 60 * S));
	set_state(1, NODE_STATE_DRAINING);
	assert_true(until(one_leads_nothing, 30 * S));
	world_crash(w, 3, WORLD_POWER);
	/* No majority is lost, and rather the drained one than nobody. */
	assert_false(until(never, 20 * S));
	assert_int_equal(led_by(1) + led_by(2), SHARDS);
	assert_true(world_start(w, 3));
	assert_true(until(one_leads_nothing, 60 * S));
}

/* ---- one in charge ------------------------------------------------------------------ */

static unsigned hand_overs;
static unsigned leader_was[SHARDS];

/* Leaderships that have gone from one node to another. */
static void count_hand_overs(void)
{
	unsigned id;
	uint32_t i;

	for (i = 0; i < SHARDS; i++)
		for (id = 1; id <= 3; id++) {
			struct node *n = w->nodes[id].node;

			if (!n || node_shard(n, i)->role != RAFT_GROUP_LEADER ||
			    leader_was[i] == id)
				continue;
			hand_overs += leader_was[i] != 0;
			leader_was[i] = id;
		}
}

static bool watched(void)
{
	count_hand_overs();
	return false;
}

static bool three_leads_nothing(void)
{
	count_hand_overs();
	return led_by(1) + led_by(2) == SHARDS && led_by(3) == 0;
}

/* Shard numbers would have node 3 lead two of the shards, the planner none while it is
 * drained.  If both moved them, they would go to and fro; so each goes once, also when
 * the meta shard is led by another node meanwhile, and by one that was just started. */
static void test_one_is_in_charge(void **state)
{
	(void)state;
	assert_true(until(entered, 60 * S));
	/* The planner avoids nodes that have only just connected. */
	assert_false(until(never, 30 * S));
	count_hand_overs();
	hand_overs = 0;
	set_state(3, NODE_STATE_DRAINING);
	assert_true(until(three_leads_nothing, 30 * S));
	assert_int_equal(hand_overs, SHARDS / 3);
	assert_false(until(watched, 30 * S));
	assert_int_equal(hand_overs, SHARDS / 3);
	/* Shard 0 changes hands, and what node 1 led is led by node 2; then node 1 gets
	 * half of it back, and node 3 nothing. */
	world_crash(w, 1, WORLD_POWER);
	assert_false(until(watched, 20 * S));
	assert_true(world_start(w, 1));
	assert_false(until(watched, 40 * S));
	assert_true(three_leads_nothing());
	assert_in_range(led_by(1), SHARDS / 2 - 1, SHARDS / 2 + 1);
	hand_overs = 0;
	assert_false(until(watched, 60 * S));
	assert_int_equal(hand_overs, 0);
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(test_drain),
		T(test_drain_of_the_meta_leader),
		T(test_one_is_in_charge),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
