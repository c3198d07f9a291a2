/* Damage that a replica meets or looks for, on three nodes in simulated time: what
 * cannot be read at the start is repaired as what is rotten. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/logf.h"
#include "base/metric.h"
#include "consensus/node_admin.h"
#include "consensus/node_core.h"
#include "log/store/store_impl.h"
#include "services/client.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { NODES = 3, SHARDS = 2, SECOND = 1000000 };

static struct story {
	struct world w;
	struct service_call call;
	bool busy;
	int status;
	uint64_t now_us, account, seq;
} *t;

static void no_log(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

static void run(uint64_t us)
{
	/* The world's own clock stands still between events. */
	t->now_us += us;
	while (t->w.sim.n && t->w.sim.heap[0].at_us <= t->now_us)
		if (!world_step(&t->w))
			break;
	if (t->w.failure[0])
		fail_msg("%s", t->w.failure);
}

static struct node *node_at(unsigned i)
{
	return t->w.nodes[i].node;
}

static bool all_work(void)
{
	unsigned i, k;

	for (i = 1; i <= NODES; i++)
		for (k = 0; k < SHARDS; k++)
			if (!node_at(i) || !shard_is_healthy(node_shard(node_at(i), k)) ||
			    !node_ready(node_at(i)))
				return false;
	return true;
}

static void until(bool (*done)(void), unsigned seconds)
{
	unsigned i;

	for (i = 0; i < 20 * seconds && !done(); i++)
		run(SECOND / 20);
	assert_true(done());
}

static void on_written(struct service_call *c, int status, const struct result *r)
{
	(void)c;
	(void)r;
	t->busy = false;
	t->status = status;
}

/* Tried until it is there. */
static void put(const struct cmd *c)
{
	uint32_t shard = node_shard_of(node_at(1), t->account);
	unsigned tries;

	t->status = ERR_BUSY;
	for (tries = 0; tries < 200 && t->status; tries++) {
		t->busy = true;
		t->call = (struct service_call){ .cb = on_written };
		service_propose(node_client(node_at(1)), shard, c, &t->call);
		world_poke(&t->w, 1);
		while (t->busy)
			run(SECOND / 100);
	}
	assert_int_equal(t->status, 0);
}

static void write_some(unsigned n)
{
	static const uint8_t body[200] = "a body";

	while (n--) {
		struct cmd c = { .type = CMD_SEND };

		t->seq++;
		c.send = (struct cmd_send){ .to = t->account,
					    .from = 1000,
					    .device = 1,
					    .cls = 1,
					    .seq = t->seq,
					    .after = t->seq - 1,
					    .body = body,
					    .body_len = sizeof body };
		put_u64(c.send.mid + 8, t->seq);
		put(&c);
	}
}

static bool all_durable(void)
{
	unsigned i;

	for (i = 1; i <= NODES; i++) {
		struct shard *s = node_shard(node_at(i), 1);

		if (s->durable_index < store_meta(s->store)->applied_index)
			return false;
	}
	return true;
}

/* An account of shard 1 with messages, in checkpoints of all. */
static void begin(void)
{
	struct world_config cfg = { .seed = 5, .nodes = NODES };
	struct cmd c = { .type = CMD_ACCOUNT_ADD };
	unsigned i;

	log_set_sink(no_log, NULL);
	cfg.net.delay_min_us = 200;
	cfg.net.delay_max_us = 3000;
	world_config_small(&cfg);
	cfg.node.shards = SHARDS;
	cfg.node.election_ms = 400;
	cfg.node.heartbeat_ms = 80;
	cfg.node.disk_pressure.refuse = 98;
	cfg.node.checkpoint_age_ms = 500;
	t = xcalloc(1, sizeof *t);
	world_init(&t->w, &cfg);
	for (i = 1; i <= NODES; i++)
		assert_true(world_start(&t->w, i));
	until(all_work, 30);
	for (t->account = 100; node_shard_of(node_at(1), t->account) != 1;)
		t->account++;
	c.account = t->account;
	put(&c);
	write_some(20);
	until(all_durable, 30);
}

static void end(void)
{
	world_release(&t->w);
	free(t);
}

/* ---- what cannot be read at the start ------------------------------------------------- */

static void test_unreadable_folder(void **state)
{
	struct disk_sim *d;
	unsigned n, faulty = 0;
	bool failed = true;

	(void)state;
	begin();
	d = t->w.nodes[2].medium;
	for (n = 1; failed; n++) {
		char folder[32];

		store_dir_path(folder, 1, journal_shard(node_journal(node_at(2)), 1)->generation);
		world_crash(&t->w, 2, WORLD_KILL);
		disk_sim_fail_read_at(d, n, folder);
		assert_true(world_start(&t->w, 2));
		failed = !disk_sim_fails_read(d);
		disk_sim_fail_read_at(d, 0, "");
		assert_false(node_shard(node_at(2), 0)->faulty);
		if (node_shard(node_at(2), 1)->faulty) {
			assert_int_equal(node_shard(node_at(2), 1)->fault, FAULT_STATE);
			faulty++;
		}
		until(all_work, 60);
		write_some(1);
		until(all_durable, 30);
	}
	/* Each one in store_open(): rows, segments, the open one's frames. */
	assert_true(faulty >= 6);
	end();
}

/* A write that fails there ends the start, as ever. */
static void test_unwritable_folder(void **state)
{
	(void)state;
	begin();
	world_crash(&t->w, 2, WORLD_KILL);
	t->w.nodes[2].rotten = true;
	disk_sim_fail_at(t->w.nodes[2].medium, 1, ERR_IO);
	assert_false(world_start(&t->w, 2));
	end();
}

/* ---- what a snapshot meets ------------------------------------------------------------ */

struct found_row {
	uint8_t key[128], val[1024];
	size_t klen, vlen;
};

static bool take_last(void *arg, const void *key, size_t klen, const void *val, size_t vlen)
{
	struct found_row *r = arg;

	if (klen <= sizeof r->key && vlen <= sizeof r->val) {
		memcpy(r->key, key, klen);
		memcpy(r->val, val, vlen);
		r->klen = klen;
		r->vlen = vlen;
	}
	return true;
}

/* A row as a bad disk gives it back. */
static void rot_a_row(struct store *s)
{
	struct found_row r = { .klen = 0 };

	assert_int_equal(s->kv_ops->walk_all(s->kv, take_last, &r, NULL), 0);
	assert_true(r.klen);
	r.val[0] ^= 0x10;
	assert_int_equal(s->kv_ops->begin(s->kv, NULL), 0);
	assert_int_equal(s->kv_ops->put(s->kv, r.key, r.klen, r.val, r.vlen, NULL), 0);
	assert_int_equal(s->kv_ops->commit(s->kv, NULL), 0);
}

static bool second_is_faulty(void)
{
	return node_shard(node_at(1), 1)->fault == FAULT_STATE;
}

/* Who is asked for a snapshot and finds a row that it cannot give is damaged itself,
 * and does not try again and again while the other waits. */
static void test_damaged_source(void **state)
{
	struct err e = { 0 };
	unsigned i;

	(void)state;
	begin();
	rot_a_row(node_shard(node_at(1), 1)->store);
	/* The first that it asks is node 1. */
	for (i = 0; i < 100 && node_repair(node_at(2), 1, &e); i++)
		run(SECOND / 10);
	assert_int_equal(node_shard(node_at(2), 1)->fault, FAULT_STATE);
	until(second_is_faulty, 30);
	until(all_work, 60);
	write_some(1);
	until(all_durable, 30);
	end();
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_unreadable_folder),
		cmocka_unit_test(test_unwritable_folder),
		cmocka_unit_test(test_damaged_source),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
