/* Past the log, between nodes: from any node to the leader of a shard, and from there to
 * the nodes where the account's devices are. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "consensus/cluster/feature.h"
#include "services/account/contact.h"
#include "consensus/node_core.h"
#include "services/chat/ephemeral.h"
#include "services/client.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { NODES = 3, SECOND = 1000000, ANN = 100, BOB = 101, CAROL = 102 };

static struct test {
	struct world w;
	uint64_t now_us;
	struct service_call call;
	bool answered;
	int status;
	struct reader {
		struct shard_subscription sub;
		unsigned node, heard;
		bool started, ended, here;
		struct ephemeral last;
		uint8_t bytes[EPHEMERAL_PAYLOAD_MAX];
	} readers[4];
} *t;

static struct node *node_at(unsigned i)
{
	return t->w.nodes[i].node;
}

/* Leaderships are evened out meanwhile: as a session does, it follows. */
static void subscribe(struct reader *x)
{
	x->started = x->ended = false;
	shard_client_subscribe(node_client(node_at(x->node)),
			       node_shard_of(node_at(x->node), x->sub.key), &x->sub);
}

/* In steps shorter than a heartbeat: the world's own clock stands still between events. */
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
			world_poke(&t->w, i);
		while (t->w.sim.n && t->w.sim.heap[0].at_us <= t->now_us)
			if (!world_step(&t->w))
				break;
		if (t->w.failure[0])
			fail_msg("%s", t->w.failure);
	}
}

static void ready(void)
{
	unsigned i, tries;

	for (tries = 0; tries < 1000; tries++) {
		for (i = 1; i <= NODES; i++)
			if (!node_ready(node_at(i)) || feature_level(node_at(i)) < 3)
				break;
		if (i > NODES)
			return;
		run(20000);
	}
	fail_msg("not ready");
}

static void on_answer(struct service_call *c, int status, const struct result *r)
{
	(void)c;
	t->answered = true;
	t->status = status ? status : r->status;
}

static void must(struct cmd c)
{
	unsigned tries;

	for (tries = 0; tries < 100; tries++) {
		t->answered = false;
		t->call = (struct service_call){ .cb = on_answer };
		service_propose(node_client(node_at(1)), node_shard_of(node_at(1), c.account), &c,
				&t->call);
		while (!t->answered)
			run(5000);
		if (t->status == ST_OK)
			return;
	}
	fail_msg("status %d", t->status);
}

static void contact(uint64_t account, struct contact_cmd x)
{
	struct buf b = BUF_INIT;

	x.epoch = 1;
	contact_encode(&b, &x);
	must((struct cmd){ .type = CMD_CONTACT,
			   .account = account,
			   .device = 1,
			   .bytes = b.data,
			   .bytes_len = (uint32_t)b.len });
	buf_release(&b);
}

static void relate(uint64_t account, uint64_t other, uint32_t flags)
{
	contact(account, (struct contact_cmd){ .op = CONTACT_SET, .other = other, .flags = flags });
}

static void on_start(struct shard_subscription *s, const struct fsm_result *r)
{
	struct reader *x = s->arg;

	assert_int_equal(r->status, ST_OK);
	x->started = true;
	if (x->here)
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

static void on_end(struct shard_subscription *s, int why)
{
	struct reader *x = s->arg;

	assert_true(why == ERR_NOT_LEADER || why == ERR_UNAVAILABLE);
	x->started = false;
	x->ended = true;
}

static void on_whisper(struct shard_subscription *s, const uint8_t *data, size_t len)
{
	struct reader *x = s->arg;

	assert_true(x->started);
	x->heard++;
	assert_true(ephemeral_decode(&x->last, data, len));
	memcpy(x->bytes, x->last.bytes, x->last.len);
}

static void settled(void)
{
	unsigned i, tries = 0;

	do {
		assert_true(tries++ < 1000);
		run(20000);
		for (i = 0; i < 4 && (t->readers[i].started || !t->readers[i].node); i++)
			;
	} while (i < 4);
	ready();
}

/* `account` at a node. */
static struct reader *follow(unsigned i, unsigned node, uint64_t account, uint32_t device)
{
	struct reader *x = &t->readers[i];

	x->sub = (struct shard_subscription){ .key = account,
					      .reader = device,
					      .window = 10,
					      .start = on_start,
					      .record = on_record,
					      .flush = on_flush,
					      .end = on_end,
					      .datagram = on_whisper,
					      .arg = x };
	x->node = node;
	subscribe(x);
	settled();
	return x;
}

static void say(unsigned node, enum ephemeral_kind kind, uint64_t from, uint64_t to,
		uint32_t device)
{
	struct ephemeral w = { .kind = kind,
			       .from = from,
			       .from_device = 1,
			       .to = to,
			       .to_device = device,
			       .bytes = (const uint8_t *)"typing",
			       .len = kind == EPHEMERAL_SIGNAL ? 6 : 0 };

	settled();
	ephemeral_send(node_client(node_at(node)), &w);
	run(SECOND / 20);
}

static int setup(void **state)
{
	struct world_config cfg = { .seed = 5, .nodes = NODES };
	uint64_t account;
	unsigned i;

	(void)state;
	cfg.net.delay_min_us = 200;
	cfg.net.delay_max_us = 3000;
	world_config_small(&cfg);
	cfg.node.shards = 6;
	cfg.node.election_ms = 300;
	cfg.node.heartbeat_ms = 60;
	cfg.node.journal.max_bytes = 16u << 20;
	cfg.node.disk_pressure.refuse = 98;
	t = xcalloc(1, sizeof *t);
	world_init(&t->w, &cfg);
	for (i = 1; i <= NODES; i++)
		assert_true(world_start(&t->w, i));
	ready();
	for (account = ANN; account <= CAROL; account++) {
		must((struct cmd){ .type = CMD_ACCOUNT_ADD, .account = account });
		must((struct cmd){ .type = CMD_DEVICE_ADD, .account = account });
	}
	must((struct cmd){ .type = CMD_DEVICE_ADD, .account = BOB });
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
	world_release(&t->w);
	free(t);
	return 0;
}

static void signals_pass_from_who_is_accepted(void **state)
{
	struct reader *one, *two;
	unsigned node;

	(void)state;
	one = follow(0, 1, BOB, 1);
	two = follow(1, 2, BOB, 2);
	say(1, EPHEMERAL_SIGNAL, ANN, BOB, 0);
	assert_int_equal(one->heard + two->heard, 0);
	relate(BOB, ANN, CONTACT_ACCEPTED);
	/* From each node: the leader is here or there. */
	for (node = 1; node <= NODES; node++) {
		say(node, EPHEMERAL_SIGNAL, ANN, BOB, 0);
		assert_int_equal(one->heard, node);
		assert_int_equal(two->heard, node);
	}
	assert_int_equal(one->last.from, ANN);
	assert_int_equal(one->last.from_device, 1);
	assert_int_equal(one->last.len, 6);
	assert_memory_equal(one->bytes, "typing", 6);
	say(3, EPHEMERAL_SIGNAL, ANN, BOB, 2);
	assert_int_equal(one->heard, 3);
	assert_int_equal(two->heard, 4);
	say(1, EPHEMERAL_SIGNAL, CAROL, BOB, 0);
	relate(BOB, ANN, CONTACT_ACCEPTED | CONTACT_BLOCKED);
	say(2, EPHEMERAL_SIGNAL, ANN, BOB, 0);
	assert_int_equal(one->heard, 3);
	assert_int_equal(two->heard, 4);
}

static void asked(struct reader *x, unsigned heard, bool here)
{
	unsigned before = x->heard;

	say(3, EPHEMERAL_PRESENCE_REQUEST, ANN, BOB, 0);
	assert_int_equal(x->heard - before, heard);
	if (!heard)
		return;
	assert_int_equal(x->last.kind, EPHEMERAL_PRESENCE);
	assert_int_equal(x->last.from, BOB);
	assert_int_equal(x->last.len, 5);
	assert_int_equal(x->bytes[0], here);
}

static void presence_is_for_who_was_accepted(void **state)
{
	struct reader *ann, *bob;

	(void)state;
	ann = follow(0, 1, ANN, 1);
	bob = follow(1, 2, BOB, 2);
	asked(ann, 0, false);
	relate(ANN, BOB, CONTACT_ACCEPTED); /* the wrong way round */
	asked(ann, 0, false);
	relate(BOB, ANN, CONTACT_ACCEPTED);
	asked(ann, 1, false);
	assert_int_equal(get_u32(ann->bytes + 1), 0);
	bob->here = true;
	ephemeral_set_online(node_client(node_at(2)), &bob->sub, true);
	asked(ann, 1, true);
	bob->here = false;
	ephemeral_set_online(node_client(node_at(2)), &bob->sub, false);
	contact(BOB, (struct contact_cmd){ .op = CONTACT_SEEN });
	asked(ann, 1, false);
	assert_true(get_u32(ann->bytes + 1) > 0);
	/* Who hides is not seen, and sees nobody. */
	contact(BOB,
		(struct contact_cmd){ .op = CONTACT_SETTINGS, .flags = SETTING_HIDE_PRESENCE });
	asked(ann, 0, false);
	contact(BOB, (struct contact_cmd){ .op = CONTACT_SETTINGS });
	contact(ANN,
		(struct contact_cmd){ .op = CONTACT_SETTINGS, .flags = SETTING_HIDE_PRESENCE });
	asked(ann, 0, false);
	assert_int_equal(bob->heard, 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(signals_pass_from_who_is_accepted, setup, teardown),
		cmocka_unit_test_setup_teardown(presence_is_for_who_was_accepted, setup, teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
