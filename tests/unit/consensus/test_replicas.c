/* Tests nodes that have no replicas and forward all requests, and the moving of replicas between
 * nodes under write load and power losses. The nodes run in a simulated cluster. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/cluster/slot.h"
#include "base/crypto/hash.h"
#include "consensus/client/rpc.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/node_info.h"
#include "consensus/placement/membership_change.h"
#include "consensus/replica/replica.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "services/client.h"
#include "tests/lib/operation.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { SHARDS = 6, SECOND = 1000000, ACCOUNTS = 12 };

/* A client that creates an account and then sends messages to it one at a time, retrying each
 * until it is acknowledged. */
struct writer {
	struct service_call call;
	uint64_t account, seq, acked, n;
	unsigned via; /* the node that received the request */
	bool busy, account_created;
};

/* Moves one shard's replicas to another set of nodes, one membership change at a time. */
static struct mover {
	struct node_change_call call;
	uint32_t shard;
	unsigned via;
	bool busy;
} movers[SHARDS];

static struct fixture {
	struct sim_cluster cluster;
	struct rand rand;
	uint64_t seed, now_us;
	unsigned nodes;
	struct writer writers[ACCOUNTS];
	bool writing;
	/* A subscription to one inbox. */
	struct shard_subscription sub;
	uint64_t sub_n;
	unsigned sub_starts, sub_ends;
	int sub_end_reason;
} *fx;

static void run_for(uint64_t us)
{
	unsigned i;

	/* The simulator's clock advances only to events, so track the target time here. */
	fx->now_us += us;
	for (i = 1; i <= fx->nodes; i++)
		sim_cluster_poll(&fx->cluster, i);
	while (fx->cluster.sim.n && fx->cluster.sim.heap[0].at_us <= fx->now_us)
		if (!sim_cluster_step(&fx->cluster))
			break;
	if (fx->cluster.failure[0])
		fail_msg("seed %llu: %s", (unsigned long long)fx->seed, fx->cluster.failure);
}

static struct node *node_at(unsigned i)
{
	return fx->cluster.nodes[i].node;
}

static bool all_ready(void)
{
	unsigned i;

	for (i = 1; i <= fx->nodes; i++)
		if (node_at(i) && !node_ready(node_at(i)))
			return false;
	return true;
}

static void wait_for(bool (*done)(void), const char *message, uint64_t us)
{
	uint64_t deadline = fx->now_us + us;

	while (!done()) {
		if (fx->now_us >= deadline)
			fail_msg("seed %llu: %s", (unsigned long long)fx->seed, message);
		run_for(20000);
	}
}

static void on_down(void *arg, unsigned node);

static void start_cluster(uint64_t seed, unsigned bootstrap_nodes, unsigned nodes)
{
	struct sim_cluster_config cfg = { .seed = seed,
					  .nodes = nodes,
					  .bootstrap_nodes = bootstrap_nodes };
	struct node_config *n = &cfg.node;
	unsigned i;

	cfg.net.delay_min_us = 200;
	cfg.net.delay_max_us = 3000;
	sim_cluster_config_small(&cfg);
	n->shards = SHARDS;
	n->election_ms = 300;
	n->heartbeat_ms = 60;
	n->journal.max_bytes = 16u << 20;
	n->disk_pressure.refuse = 98;
	fx = xcalloc(1, sizeof *fx);
	fx->seed = seed;
	fx->nodes = nodes;
	rand_seeded(&fx->rand, seed);
	sim_cluster_init(&fx->cluster, &cfg);
	fx->cluster.down = on_down;
	for (i = 1; i <= nodes; i++)
		assert_true(sim_cluster_start(&fx->cluster, i));
	wait_for(all_ready, "not ready", 30 * SECOND);
}

static void stop_cluster(void)
{
	sim_cluster_release(&fx->cluster);
	free(fx);
}

/* ---- Writers ---- */

static void on_written(struct service_call *c, int status, const struct fsm_result *r)
{
	struct writer *x = c->arg;

	x->busy = false;
	if (status)
		return;
	if (!x->account_created) {
		x->account_created = true;
		return;
	}
	assert_int_equal(r->status, ST_OK);
	x->acked = x->seq++;
	assert_true(send_result_decode(0, r).n > x->n);
	x->n = send_result_decode(0, r).n;
}

/* Returns a random running node, or 0 if there is none. */
static unsigned random_node(void)
{
	unsigned first = (unsigned)rand_below(&fx->rand, fx->nodes), i;

	for (i = 0; i < fx->nodes; i++)
		if (node_at(1 + (first + i) % fx->nodes))
			return 1 + (first + i) % fx->nodes;
	return 0;
}

static void write_next(struct writer *x)
{
	static const uint8_t body[200] = "a body";
	unsigned via = random_node();
	struct node *n = node_at(via);
	struct cmd c = OP_CMD(account_add, x->account);

	if (!n || x->busy)
		return;
	if (x->account_created) {
		c = (struct cmd){ .type = CMD_SEND };
		c.send = (struct cmd_send){ .to = x->account,
					    .from = 1000 + x->account,
					    .device = 1,
					    .cls = 1,
					    .seq = x->seq,
					    .after = x->seq - 1,
					    .body = body,
					    .body_len = sizeof body };
		put_u64(c.send.mid, x->account);
		put_u64(c.send.mid + 8, x->seq);
	}
	x->busy = true;
	x->via = via;
	x->call = (struct service_call){ .cb = on_written, .arg = x };
	service_propose(node_client(n), node_shard_of(n, x->account), &c, &x->call);
}

/* Requests to a crashed node never complete, so mark them for retry. */
static void on_down(void *arg, unsigned node)
{
	unsigned i;

	(void)arg;
	for (i = 0; i < ACCOUNTS; i++)
		if (fx->writers[i].via == node)
			fx->writers[i].busy = false;
	for (i = 0; i < SHARDS; i++)
		if (movers[i].via == node)
			movers[i].busy = false;
}

static void power_cut(unsigned node)
{
	if (node_at(node))
		sim_cluster_crash(&fx->cluster, node, SIM_CRASH_POWER);
}

/* Runs the cluster for `us` while the writers send. */
static void run_with_load(uint64_t us)
{
	uint64_t deadline = fx->now_us + us;
	unsigned i;

	while (fx->now_us < deadline) {
		for (i = 0; i < ACCOUNTS; i++)
			write_next(&fx->writers[i]);
		run_for(5000);
	}
}

static void start_writers(void)
{
	unsigned i;

	for (i = 0; i < ACCOUNTS; i++) {
		fx->writers[i].account = 100 + i;
		fx->writers[i].seq = 1;
	}
	run_with_load(2 * SECOND);
	for (i = 0; i < ACCOUNTS; i++)
		assert_true(fx->writers[i].acked > 0);
}

/* ---- Subscriber ---- */

static void on_start(struct shard_subscription *s, const struct fsm_result *r)
{
	(void)s;
	(void)r;
	fx->sub_starts++;
}

static void on_record(struct shard_subscription *s, const struct record *r)
{
	(void)s;
	assert_int_equal(r->n, fx->sub_n + 1);
	fx->sub_n = r->n;
}

static void on_flush(struct shard_subscription *s)
{
	(void)s;
}

static void on_end(struct shard_subscription *s, int reason)
{
	(void)s;
	fx->sub_ends++;
	fx->sub_end_reason = reason;
}

static void subscribe(struct node *n, uint64_t account)
{
	fx->sub = (struct shard_subscription){ .key = account,
					       .reader = 1,
					       .window = 10000,
					       .from = fx->sub_n + 1,
					       .start = on_start,
					       .record = on_record,
					       .flush = on_flush,
					       .end = on_end };
	shard_client_subscribe(node_client(n), node_shard_of(n, account), &fx->sub);
}

/* ---- Nodes without replicas ---- */

static void test_node_without_replicas_forwards_requests(void **state)
{
	struct node_shard_info si;
	struct node_info ni;
	struct cmd add;
	struct writer *x;
	struct node *n;
	unsigned i, led;

	(void)state;
	start_cluster(1, 3, 4);
	n = node_at(4);
	start_writers();
	x = &fx->writers[0];
	node_info(n, &ni);
	assert_int_equal(ni.present, 0);
	assert_int_equal(ni.n_nodes, 4);
	for (i = 0; i < SHARDS; i++) {
		node_shard_info(n, i, &si);
		assert_false(si.present);
		assert_in_range(si.raft.leader, 1, 3);
	}
	for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
		assert_int_equal(slot_table_lookup(n, slot), slot_table_lookup(node_at(1), slot));
	assert_int_equal(slot_table_epoch(n), slot_table_epoch(node_at(1)));
	/* Node 4 forwards commands and subscriptions. */
	while (x->busy)
		run_for(5000);
	x->busy = true;
	x->account_created = false;
	x->via = 4;
	x->call = (struct service_call){ .cb = on_written, .arg = x };
	add = OP_CMD(device_add, 100);
	service_propose(node_client(n), node_shard_of(n, x->account), &add, &x->call);
	run_for(SECOND);
	assert_true(x->account_created && !x->busy);
	subscribe(n, x->account);
	run_for(SECOND);
	assert_int_equal(fx->sub_starts, 1);
	assert_int_equal(fx->sub_n, x->n);
	run_with_load(SECOND);
	run_for(SECOND);
	assert_int_equal(fx->sub_n, x->n);
	assert_int_equal(fx->sub_ends, 0);
	/* A leader crash ends the subscription, which then resumes on the new leader. */
	node_shard_info(n, node_shard_of(n, x->account), &si);
	led = (unsigned)si.raft.leader;
	power_cut(led);
	for (i = 0; i < 100 && !fx->sub_ends; i++)
		run_with_load(SECOND / 10);
	assert_int_equal(fx->sub_ends, 1);
	wait_for(all_ready, "no leaders after a crash", 10 * SECOND);
	subscribe(n, x->account);
	run_for(SECOND);
	assert_int_equal(fx->sub_starts, 2);
	assert_true(sim_cluster_start(&fx->cluster, led));
	wait_for(all_ready, "not ready again", 30 * SECOND);
	assert_int_equal(fx->sub_n, x->n);
	shard_client_unsubscribe(node_client(n), &fx->sub);
	stop_cluster();
}

/* After a total power loss, the node without replicas starts first and waits for the others. */
static void test_node_without_replicas_restarts(void **state)
{
	unsigned i;

	(void)state;
	start_cluster(2, 3, 4);
	start_writers();
	for (i = 1; i <= 4; i++)
		power_cut(i);
	assert_true(sim_cluster_start(&fx->cluster, 4));
	run_for(5 * SECOND);
	assert_false(node_ready(node_at(4)));
	assert_int_equal(shard_client_in_flight(node_client(node_at(4))), 0);
	for (i = 1; i <= 3; i++)
		assert_true(sim_cluster_start(&fx->cluster, i));
	wait_for(all_ready, "not ready again", 30 * SECOND);
	run_with_load(SECOND);
	/* It has no leaderships to transfer, so it stops promptly. */
	sim_cluster_stop(&fx->cluster, 4);
	run_for(SECOND);
	assert_false(sim_cluster_is_up(&fx->cluster, 4));
	power_cut(4);
	run_with_load(SECOND);
	stop_cluster();
}

/* The controller can change its plan after a node has created a replica, which then stays empty. */
static void test_node_with_an_empty_metadata_replica_restarts(void **state)
{
	(void)state;
	start_cluster(2, 3, 4);
	start_writers();
	replica_request_creation(node_at(1), 0, 4);
	run_for(2 * SECOND);
	power_cut(4);
	assert_true(sim_cluster_start(&fx->cluster, 4));
	assert_true(shard_is_healthy(node_shard(node_at(4), 0)));
	wait_for(all_ready, "not ready again", 30 * SECOND);
	run_with_load(SECOND);
	stop_cluster();
}

/* ---- Moving replicas ---- */

static unsigned changes_ok;

static void on_moved(struct node_change_call *c, int status, const char *reason)
{
	struct mover *m = c->arg;

	assert_true(status ? reason[0] != 0 : !reason[0]);
	m->busy = false;
	changes_ok += !status;
}

/* Gets the group state of the shard's leader with the highest term. Returns false if there is no
 * leader. */
static bool leader_view(uint32_t shard, struct raft_group_info *gi)
{
	bool found = false;
	unsigned i;

	for (i = 1; i <= fx->nodes; i++) {
		struct shard *s = node_at(i) ? node_shard(node_at(i), shard) : NULL;
		struct raft_group_info x;

		if (!s || !shard_is_healthy(s) || s->role != RAFT_GROUP_LEADER)
			continue;
		raft_group_info(s->group, &x);
		if (!found || x.term > gi->term)
			*gi = x;
		found = true;
	}
	return found;
}

static const struct raft_group_member *member(const struct raft_group_info *gi, uint64_t id)
{
	unsigned i;

	for (i = 0; i < gi->conf.n; i++)
		if (gi->conf.members[i].id == id)
			return &gi->conf.members[i];
	return NULL;
}

/* Returns true if the shard's replicas are on exactly the nodes `first` to `first` + 2. */
static bool shard_moved(uint32_t shard, unsigned first)
{
	struct raft_group_info gi;
	unsigned i;

	if (!leader_view(shard, &gi) || gi.conf.n != 3 || gi.n_voters != 3)
		return false;
	for (i = 1; i <= fx->nodes; i++) {
		bool in = i >= first && i < first + 3;
		const struct shard *s = node_at(i) ? node_shard(node_at(i), shard) : NULL;

		if (!s || (member(&gi, i) != NULL) != in || s->absent == in ||
		    replica_is_retiring(s) || replica_is_creating(s))
			return false;
	}
	return true;
}

static void move_next(struct mover *m, unsigned first)
{
	unsigned via = random_node();
	struct node *n = node_at(via);
	struct raft_group_info gi;
	uint64_t id;

	if (m->busy || !n || !leader_view(m->shard, &gi))
		return;
	m->call = (struct node_change_call){ .cb = on_moved, .arg = m };
	m->via = via;
	for (id = first; id < first + 3; id++) {
		const struct raft_group_member *x = member(&gi, id);

		if (x && x->voter)
			continue;
		m->busy = true;
		node_change(n, m->shard, x ? RAFT_GROUP_PROMOTE : RAFT_GROUP_ADD, id, false,
			    &m->call);
		return;
	}
	for (id = 1; id <= fx->nodes; id++) {
		if ((id >= first && id < first + 3) || !member(&gi, id))
			continue;
		m->busy = true;
		if (gi.leader == id)
			node_transfer_to(n, m->shard, first + rand_below(&fx->rand, 3), &m->call);
		else
			node_change(n, m->shard, RAFT_GROUP_REMOVE, id, false, &m->call);
		return;
	}
}

static bool all_moved(unsigned first)
{
	uint32_t i;

	for (i = 0; i < SHARDS; i++)
		if (!shard_moved(i, first))
			return false;
	return true;
}

static bool find_down_node(unsigned *node)
{
	for (*node = 1; *node <= fx->nodes; (*node)++)
		if (!node_at(*node))
			return true;
	return false;
}

/* Moves all shards to the three nodes starting at `first`, under load. Each step is requested
 * through a random node. If power_cuts is true, random nodes lose power meanwhile. */
static void move_all(unsigned first, bool power_cuts)
{
	uint64_t deadline = fx->now_us + 600ull * SECOND, up_us = 0;
	bool pending = false, was_down = false;
	unsigned i, node;

	for (i = 0; i < SHARDS; i++)
		movers[i] = (struct mover){ .shard = i };
	while (!all_moved(first) || pending) {
		bool is_down = find_down_node(&node);

		if (fx->now_us >= deadline)
			fail_msg("seed %llu: the move timed out", (unsigned long long)fx->seed);
		if (is_down && !was_down)
			up_us = fx->now_us + rand_below(&fx->rand, 2 * SECOND);
		was_down = is_down;
		if (is_down && fx->now_us >= up_us) {
			sim_cluster_start(&fx->cluster, node);
			/* Sometimes cut the power again shortly after the restart. */
			if (power_cuts && node_at(node) && !rand_below(&fx->rand, 4))
				sim_cluster_crash_at(&fx->cluster, node,
						     1 + rand_below(&fx->rand, 30));
		}
		for (i = 0; i < SHARDS; i++)
			move_next(&movers[i], first);
		run_with_load(20000);
		pending = false;
		for (i = 0; i < SHARDS; i++)
			pending |= movers[i].busy;
		pending |= find_down_node(&node);
		if (!power_cuts || is_down || rand_below(&fx->rand, 30))
			continue;
		node = random_node();
		if (rand_below(&fx->rand, 2))
			power_cut(node);
		else
			sim_cluster_crash_at(&fx->cluster, node, 1 + rand_below(&fx->rand, 60));
	}
	for (i = 1; i <= fx->nodes; i++)
		sim_cluster_crash_at(&fx->cluster, i, 0);
}

/* next[0] is the next expected sequence number. next[1] is 0 while the query is pending, 1 if
 * another query is needed, and 2 at the end of the inbox. */
static void on_page(struct service_call *c, int status, const struct fsm_result *r)
{
	uint64_t *next = c->arg;
	struct inbox_read_response page = inbox_read_decode(status, r);
	struct cursor in;
	struct record rec;
	uint32_t i;

	if (status) {
		next[1] = 1; /* retry */
		return;
	}
	assert_int_equal(page.status, ST_OK);
	in = cursor_of(page.records.data, page.records.len);
	for (i = 0; i < page.n_records; i++) {
		assert_int_equal(record_get_wire(&rec, &in), 0);
		assert_int_equal(rec.n, next[0]);
		assert_int_equal(rec.seq, next[0]);
		next[0]++;
	}
	next[1] = page.n_records ? 1 : 2;
}

/* Checks that every acknowledged message is stored exactly once, in order. */
static void check_no_messages_lost(void)
{
	unsigned i, tries;

	for (tries = 0; tries < 500; tries++) {
		bool busy = false;

		for (i = 0; i < ACCOUNTS; i++)
			busy |= fx->writers[i].busy;
		if (!busy)
			break;
		run_for(20000);
	}
	for (i = 0; i < ACCOUNTS; i++) {
		struct writer *x = &fx->writers[i];
		uint64_t next[2] = { 1, 1 };

		for (tries = 0; next[1] != 2; tries++) {
			struct service_call call = { .cb = on_page, .arg = next };
			struct cmd q = OP_CMD(inbox_read, x->account, .from = next[0], .limit = 100,
					      .max_bytes = 100000);
			struct node *n = node_at(random_node());
			unsigned k;

			assert_true(tries < 2000);
			next[1] = 0;
			service_propose(node_client(n), node_shard_of(n, x->account), &q, &call);
			for (k = 0; k < 1000 && !next[1]; k++)
				run_for(5000);
			assert_true(next[1] != 0);
		}
		assert_true(next[0] > x->acked);
	}
}

static void fail_on_file(void *arg, const char *name, bool is_dir)
{
	if (!is_dir)
		fail_msg("file %s of shard %u was not deleted", name, *(uint32_t *)arg);
}

/* Checks that the node has no replicas and no leftover shard files. */
static void check_no_shard_files(unsigned node)
{
	static const char *const dirs[] = { "", "/seg" };
	struct disk *d = fx->cluster.nodes[node].disk;
	struct node_info ni;
	char path[64];
	uint32_t i;
	unsigned generation, k;

	node_info(node_at(node), &ni);
	assert_int_equal(ni.present, 0);
	for (i = 0; i < SHARDS; i++)
		for (generation = 1; generation < 20; generation++)
			for (k = 0; k < 2; k++) {
				snprintf(path, sizeof path, "shards/%04u-%u%s", i, generation,
					 dirs[k]);
				d->ops->list(d, path, fail_on_file, &i, NULL);
			}
}

static void test_shards_move_to_joined_nodes(void **state)
{
	unsigned i;

	(void)state;
	start_cluster(3, 3, 5);
	start_writers();
	changes_ok = 0;
	move_all(3, false);
	assert_true(changes_ok >= SHARDS * 6);
	check_no_shard_files(1);
	check_no_shard_files(2);
	wait_for(all_ready, "not ready after the move", 30 * SECOND);
	check_no_messages_lost();
	/* Move the shards back, which creates replicas with new IDs, then restart all nodes. */
	move_all(1, false);
	check_no_shard_files(4);
	check_no_shard_files(5);
	for (i = 1; i <= 5; i++)
		power_cut(i);
	for (i = 1; i <= 5; i++)
		assert_true(sim_cluster_start(&fx->cluster, i));
	wait_for(all_ready, "not ready again", 30 * SECOND);
	check_no_messages_lost();
	run_with_load(SECOND);
	stop_cluster();
}

static void test_shards_move_despite_power_losses(void **state)
{
	const char *n = getenv("SHARDS_SEEDS");
	uint64_t seed, seeds = n ? strtoull(n, NULL, 10) : 6;

	(void)state;
	for (seed = 100; seed < 100 + seeds; seed++) {
		print_message("seed %llu\n", (unsigned long long)seed);
		start_cluster(seed, 3, 5);
		start_writers();
		move_all(3, true);
		check_no_shard_files(1);
		wait_for(all_ready, "not ready after the move", 30 * SECOND);
		check_no_messages_lost();
		move_all(1, true);
		wait_for(all_ready, "not ready at the end", 30 * SECOND);
		check_no_messages_lost();
		stop_cluster();
	}
}

int main(void)
{
	static const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_node_without_replicas_forwards_requests),
		cmocka_unit_test(test_node_without_replicas_restarts),
		cmocka_unit_test(test_node_with_an_empty_metadata_replica_restarts),
		cmocka_unit_test(test_shards_move_to_joined_nodes),
		cmocka_unit_test(test_shards_move_despite_power_losses),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
