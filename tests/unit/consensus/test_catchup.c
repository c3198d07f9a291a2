/* A node that was away while the journals of the others went past it, in simulated
 * time: more shards want a snapshot than a leader keeps sources. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/rand.h"
#include "consensus/node_core.h"
#include "consensus/replica/install.h"
#include "consensus/replica/snapshot_sender.h"
#include "services/client.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { NODES = 3, SHARDS = 20, SENDS = 600, SECOND = 1000000, AWAY = 3, SENDER = 99 };

static struct story {
	struct world w;
	struct service_call call;
	unsigned answers;
	int status;
	unsigned shards;
	uint64_t account[SHARDS];
} *t;

static void run(uint64_t us)
{
	uint64_t until = t->w.sim.now_us + us;
	unsigned i;

	for (i = 1; i <= NODES; i++)
		if (world_up(&t->w, i))
			world_poke(&t->w, i);
	while (t->w.sim.n && t->w.sim.heap[0].at_us <= until)
		if (!world_step(&t->w))
			break;
	t->w.sim.now_us = until;
	if (t->w.failure[0])
		fail_msg("%s", t->w.failure);
}

static void on_result(struct service_call *c, int status, const struct result *r)
{
	(void)c;
	t->answers++;
	t->status = status ? status : r->status;
}

static void propose(const struct cmd *cmd, uint32_t shard)
{
	unsigned tries, before;

	for (tries = 0; tries < 200; tries++) {
		before = t->answers;
		t->call = (struct service_call){ .cb = on_result };
		service_propose(node_client(t->w.nodes[1].node), shard, cmd, &t->call);
		while (t->answers == before)
			run(2000);
		if (!t->status || t->status == ST_EXISTS)
			return;
		run(20000);
	}
	fail_msg("shard %u: %s", shard, err_name(t->status));
}

static void write_on(uint32_t shard, uint64_t seq)
{
	static uint8_t body[500];
	struct cmd c = { .type = CMD_SEND };
	struct rand r;

	rand_seeded(&r, (uint64_t)shard << 20 | seq); /* nothing for LZ4 */
	rand_fill(&r, body, sizeof body);
	c.send = (struct cmd_send){ .to = t->account[shard],
				    .from = SENDER,
				    .device = 1,
				    .cls = 1,
				    .seq = seq,
				    .after = seq - 1,
				    .body = body,
				    .body_len = sizeof body };
	put_u64(c.send.mid, seq);
	propose(&c, shard);
}

static unsigned level(void)
{
	struct node *away = t->w.nodes[AWAY].node;
	unsigned n = 0, i;
	uint32_t s;

	for (s = 0; s < t->shards; s++) {
		uint64_t most = 0;

		for (i = 1; i <= NODES; i++) {
			const struct shard *sh = node_shard(t->w.nodes[i].node, s);

			if (shard_is_healthy(sh) && store_meta(sh->store)->applied_index > most)
				most = store_meta(sh->store)->applied_index;
		}
		n += shard_is_healthy(node_shard(away, s)) &&
		     store_meta(node_shard(away, s)->store)->applied_index == most;
	}
	return n;
}

/* A node is away while all shards are written to, and comes back: seconds until it has
 * all. */
static unsigned come_back(struct world_config *cfg, unsigned shards)
{
	struct cmd add = { .type = CMD_ACCOUNT_ADD };
	unsigned i, seconds, n = 0;
	uint64_t account, seq;
	uint32_t s;

	world_config_small(cfg);
	cfg->node.shards = shards;
	cfg->node.election_ms = 400;
	cfg->node.heartbeat_ms = 80;
	cfg->node.journal.max_bytes = 2u << 20;
	cfg->node.checkpoint_bytes = 64 << 10;
	cfg->node.store.segment_bytes = 64 << 10;
	cfg->node.disk_pressure.refuse = 98;
	t = xcalloc(1, sizeof *t);
	t->shards = shards;
	world_init(&t->w, cfg);
	for (i = 1; i <= NODES; i++)
		assert_true(world_start(&t->w, i));
	for (i = 0; i < 100 && !node_ready(t->w.nodes[1].node); i++)
		run(SECOND / 10);
	for (account = 1; n < shards; account++) {
		s = node_shard_of(t->w.nodes[1].node, account);
		if (t->account[s])
			continue;
		t->account[s] = add.account = account;
		propose(&add, s);
		n++;
	}
	world_crash(&t->w, AWAY, WORLD_KILL);
	for (seq = 1; seq <= SENDS * SHARDS / shards; seq++)
		for (s = 0; s < shards; s++)
			write_on(s, seq);
	run(SECOND);
	assert_true(world_start(&t->w, AWAY));
	for (seconds = 0; seconds < 60 && level() < shards; seconds++)
		run(SECOND);
	return seconds;
}

static void end(void)
{
	world_release(&t->w);
	free(t);
}

static void test_no_shard_waits_for_those_that_are_done(void **state)
{
	struct world_config cfg = { .seed = 7, .nodes = NODES };
	unsigned seconds;

	(void)state;
	cfg.net.delay_min_us = 200;
	cfg.net.delay_max_us = 3000;
	seconds = come_back(&cfg, SHARDS);
	/* More than the sources of both leaders came by snapshot, in turns. */
	assert_true(install_completed_count(t->w.nodes[AWAY].node) > 2 * SNAPSHOT_EXPORTS_MAX);
	assert_true(seconds < 15);
	end();
}

/* Some hundred files of 64 KiB and less, 50 ms away: not a way there and back each. */
static void test_small_files_over_a_long_way(void **state)
{
	struct world_config cfg = { .seed = 8, .nodes = NODES };
	unsigned seconds;

	(void)state;
	cfg.net.delay_min_us = 50000;
	cfg.net.delay_max_us = 50000;
	seconds = come_back(&cfg, 1);
	assert_true(install_completed_count(t->w.nodes[AWAY].node) >= 1);
	assert_true(seconds < 15);
	end();
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_no_shard_waits_for_those_that_are_done),
		cmocka_unit_test(test_small_files_over_a_long_way),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
