/* Tests the routing of ephemeral signals and presence, which bypass the log. A signal travels from
 * any node to the leader of the recipient's shard, and from there to the nodes where the
 * recipient's devices are subscribed. The tests run on a simulated cluster of three nodes. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/runtime/node_core.h"
#include "services/chat/ephemeral.h"
#include "services/client.h"
#include "services/contact/contact.h"
#include "tests/lib/operation.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { NODES = 3, SECOND = 1000000, ALICE = 100, BOB = 101, CAROL = 102 };

static struct fixture {
	struct sim_cluster w;
	uint64_t now_us;
	struct service_call call;
	bool completed;
	int status;
	struct reader {
		struct shard_subscription sub;
		unsigned node, n_received;
		bool started, ended, online;
		struct ephemeral last;
		uint8_t bytes[EPHEMERAL_PAYLOAD_MAX];
	} readers[4];
} *t;

static struct node *node_at(unsigned i)
{
	return t->w.nodes[i].node;
}

/* Also called to resubscribe, as a session does, when a shard's leader changes. */
static void subscribe(struct reader *x)
{
	x->started = x->ended = false;
	shard_client_subscribe(node_client(node_at(x->node)),
			       node_shard_of(node_at(x->node), x->sub.key), &x->sub);
}

/* Runs the cluster for `us` microseconds. The steps are shorter than a heartbeat interval, because
 * the simulated clock advances only at events. */
static void run(uint64_t us)
{
	uint64_t until = t->now_us + us;
	unsigned i;

	while (t->now_us < until) {
		t->now_us += 5000;
		for (i = 0; i < 4; i++)
			if (t->readers[i].ended)
				subscribe(&t->readers[i]);
		for (i = 1; i <= NODES; i++)
			sim_cluster_poll(&t->w, i);
		while (t->w.sim.n && t->w.sim.heap[0].at_us <= t->now_us)
			if (!sim_cluster_step(&t->w))
				break;
		if (t->w.failure[0])
			fail_msg("%s", t->w.failure);
	}
}

static void wait_until_ready(void)
{
	unsigned i, tries;

	for (tries = 0; tries < 1000; tries++) {
		for (i = 1; i <= NODES; i++)
			if (!node_ready(node_at(i)))
				break;
		if (i > NODES)
			return;
		run(20000);
	}
	fail_msg("the cluster did not become ready");
}

static void on_result(struct service_call *c, int status, const struct fsm_result *r)
{
	(void)c;
	t->completed = true;
	t->status = status ? status : r->status;
}

/* Proposes a command through node 1, and retries until it succeeds. */
static void propose_until_ok(struct cmd c)
{
	unsigned tries;

	for (tries = 0; tries < 100; tries++) {
		t->completed = false;
		t->call = (struct service_call){ .cb = on_result };
		service_propose(node_client(node_at(1)), node_shard_of(node_at(1), c.account), &c,
				&t->call);
		while (!t->completed)
			run(5000);
		if (t->status == ST_OK)
			return;
	}
	fail_msg("status %d", t->status);
}

static void set_settings(uint64_t account, uint32_t settings)
{
	propose_until_ok(OP_CMD(contact_set_settings, { account, 1, 1 }, settings, 0, 0));
}

static void set_contact(uint64_t account, uint64_t other, uint32_t flags)
{
	propose_until_ok(OP_CMD(contact_set, { account, 1, 1 }, other, flags, 0, 0));
}

static void on_start(struct shard_subscription *s, const struct fsm_result *r)
{
	struct reader *x = s->arg;

	assert_int_equal(r->status, ST_OK);
	x->started = true;
	if (x->online)
		ephemeral_set_online(node_client(node_at(x->node)), s, true);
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
	struct reader *x = s->arg;

	assert_true(reason == ERR_NOT_LEADER || reason == ERR_UNAVAILABLE);
	x->started = false;
	x->ended = true;
}

static void on_datagram(struct shard_subscription *s, const uint8_t *data, size_t len)
{
	struct reader *x = s->arg;

	assert_true(x->started);
	x->n_received++;
	assert_true(ephemeral_decode(&x->last, data, len));
	memcpy(x->bytes, x->last.bytes, x->last.len);
}

static void wait_for_subscriptions(void)
{
	unsigned i, tries = 0;

	do {
		assert_true(tries++ < 1000);
		run(20000);
		for (i = 0; i < 4 && (t->readers[i].started || !t->readers[i].node); i++)
			;
	} while (i < 4);
	wait_until_ready();
}

/* Subscribes reader `i` to a device's inbox through `node`. */
static struct reader *add_reader(unsigned i, unsigned node, uint64_t account, uint32_t device)
{
	struct reader *x = &t->readers[i];

	x->sub = (struct shard_subscription){ .key = account,
					      .reader = device,
					      .window = 10,
					      .start = on_start,
					      .record = on_record,
					      .flush = on_flush,
					      .end = on_end,
					      .datagram = on_datagram,
					      .arg = x };
	x->node = node;
	subscribe(x);
	wait_for_subscriptions();
	return x;
}

static void send_ephemeral(unsigned node, enum ephemeral_kind kind, uint64_t from, uint64_t to,
			   uint32_t device)
{
	struct ephemeral w = { .kind = kind,
			       .from = from,
			       .from_device = 1,
			       .to = to,
			       .to_device = device,
			       .bytes = (const uint8_t *)"typing",
			       .len = kind == EPHEMERAL_SIGNAL ? 6 : 0 };

	wait_for_subscriptions();
	ephemeral_send(node_client(node_at(node)), &w);
	run(SECOND / 20);
}

static int setup(void **state)
{
	struct sim_cluster_config cfg = { .seed = 5, .nodes = NODES };
	uint64_t account;
	unsigned i;

	(void)state;
	cfg.net.delay_min_us = 200;
	cfg.net.delay_max_us = 3000;
	sim_cluster_config_small(&cfg);
	cfg.node.shards = 6;
	cfg.node.election_ms = 300;
	cfg.node.heartbeat_ms = 60;
	cfg.node.journal.max_bytes = 16u << 20;
	cfg.node.disk_pressure.refuse = 98;
	t = xcalloc(1, sizeof *t);
	sim_cluster_init(&t->w, &cfg);
	for (i = 1; i <= NODES; i++)
		assert_true(sim_cluster_start(&t->w, i));
	wait_until_ready();
	for (account = ALICE; account <= CAROL; account++) {
		propose_until_ok(OP_CMD(account_add, account));
		propose_until_ok(OP_CMD(device_add, account));
	}
	propose_until_ok(OP_CMD(device_add, BOB));
	return 0;
}

static int teardown(void **state)
{
	unsigned i;

	(void)state;
	for (i = 0; i < 4; i++)
		if (t->readers[i].started)
			shard_client_unsubscribe(node_client(node_at(t->readers[i].node)),
						 &t->readers[i].sub);
	sim_cluster_release(&t->w);
	free(t);
	return 0;
}

static void signals_are_delivered_only_from_accepted_contacts(void **state)
{
	struct reader *device1, *device2;
	unsigned node;

	(void)state;
	device1 = add_reader(0, 1, BOB, 1);
	device2 = add_reader(1, 2, BOB, 2);
	send_ephemeral(1, EPHEMERAL_SIGNAL, ALICE, BOB, 0);
	assert_int_equal(device1->n_received + device2->n_received, 0);
	set_contact(BOB, ALICE, CONTACT_ACCEPTED);
	/* Send from every node, so that both a local and a remote leader are covered. */
	for (node = 1; node <= NODES; node++) {
		send_ephemeral(node, EPHEMERAL_SIGNAL, ALICE, BOB, 0);
		assert_int_equal(device1->n_received, node);
		assert_int_equal(device2->n_received, node);
	}
	assert_int_equal(device1->last.from, ALICE);
	assert_int_equal(device1->last.from_device, 1);
	assert_int_equal(device1->last.len, 6);
	assert_memory_equal(device1->bytes, "typing", 6);
	send_ephemeral(3, EPHEMERAL_SIGNAL, ALICE, BOB, 2);
	assert_int_equal(device1->n_received, 3);
	assert_int_equal(device2->n_received, 4);
	send_ephemeral(1, EPHEMERAL_SIGNAL, CAROL, BOB, 0);
	set_contact(BOB, ALICE, CONTACT_ACCEPTED | CONTACT_BLOCKED);
	send_ephemeral(2, EPHEMERAL_SIGNAL, ALICE, BOB, 0);
	assert_int_equal(device1->n_received, 3);
	assert_int_equal(device2->n_received, 4);
}

/* ALICE requests BOB's presence. The response is empty unless she may see it. */
static void check_presence(struct reader *x, bool visible, bool online)
{
	unsigned before = x->n_received;

	send_ephemeral(3, EPHEMERAL_PRESENCE_REQUEST, ALICE, BOB, 0);
	assert_int_equal(x->n_received - before, 1);
	assert_int_equal(x->last.kind, EPHEMERAL_PRESENCE);
	assert_int_equal(x->last.from, BOB);
	assert_int_equal(x->last.len, visible ? 5 : 0);
	if (visible)
		assert_int_equal(x->bytes[0], online);
}

static void presence_is_shared_only_with_accepted_contacts(void **state)
{
	struct reader *alice, *bob;

	(void)state;
	alice = add_reader(0, 1, ALICE, 1);
	bob = add_reader(1, 2, BOB, 2);
	check_presence(alice, false, false);
	set_contact(ALICE, BOB, CONTACT_ACCEPTED); /* not enough: BOB must accept ALICE */
	check_presence(alice, false, false);
	set_contact(BOB, ALICE, CONTACT_ACCEPTED);
	check_presence(alice, true, false);
	assert_int_equal(get_u32(alice->bytes + 1), 0);
	bob->online = true;
	ephemeral_set_online(node_client(node_at(2)), &bob->sub, true);
	check_presence(alice, true, true);
	bob->online = false;
	ephemeral_set_online(node_client(node_at(2)), &bob->sub, false);
	propose_until_ok(OP_CMD(contact_mark_seen, { BOB, 1, 1 }));
	check_presence(alice, true, false);
	assert_true(get_u32(alice->bytes + 1) > 0);
	/* An account that hides its presence neither shares nor receives presence. */
	set_settings(BOB, SETTING_HIDE_PRESENCE);
	check_presence(alice, false, false);
	set_settings(BOB, 0);
	set_settings(ALICE, SETTING_HIDE_PRESENCE);
	check_presence(alice, false, false);
	assert_int_equal(bob->n_received, 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(signals_are_delivered_only_from_accepted_contacts,
						setup, teardown),
		cmocka_unit_test_setup_teardown(presence_is_shared_only_with_accepted_contacts,
						setup, teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
