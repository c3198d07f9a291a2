/* Tests how a replica handles I/O errors at startup and corruption of its store or journal, on
 * three simulated nodes. An unreadable replica is repaired like a corrupt one. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/node_info.h"
#include "consensus/replica/repair.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "log/journal/format.h"
#include "log/journal/parts.h"
#include "log/store/files.h"
#include "log/store/store_impl.h"
#include "services/client.h"
#include "tests/lib/operation.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { NODES = 3, SHARDS = 2, SECOND = 1000000 };

static struct fixture {
	struct sim_cluster cluster;
	struct service_call call;
	bool busy;
	int status;
	uint64_t now_us, account, seq;
} *fx;

static void no_log(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

static void run_for(uint64_t us)
{
	/* The simulator's clock advances only to events, so track the target time here. */
	fx->now_us += us;
	while (fx->cluster.sim.n && fx->cluster.sim.heap[0].at_us <= fx->now_us)
		if (!sim_cluster_step(&fx->cluster))
			break;
	if (fx->cluster.failure[0])
		fail_msg("%s", fx->cluster.failure);
}

static struct node *node_at(unsigned i)
{
	return fx->cluster.nodes[i].node;
}

static bool all_healthy(void)
{
	unsigned i, k;

	for (i = 1; i <= NODES; i++)
		for (k = 0; k < SHARDS; k++)
			if (!node_at(i) || !shard_is_healthy(node_shard(node_at(i), k)) ||
			    !node_ready(node_at(i)))
				return false;
	return true;
}

static void run_until(bool (*done)(void), unsigned seconds)
{
	unsigned i;

	for (i = 0; i < 20 * seconds && !done(); i++)
		run_for(SECOND / 20);
	assert_true(done());
}

static void on_written(struct service_call *c, int status, const struct fsm_result *r)
{
	(void)c;
	(void)r;
	fx->busy = false;
	fx->status = status;
}

/* Proposes a command through node 1, retrying until it succeeds. */
static void propose(const struct cmd *c)
{
	uint32_t shard = node_shard_of(node_at(1), fx->account);
	unsigned tries;

	fx->status = ERR_BUSY;
	for (tries = 0; tries < 200 && fx->status; tries++) {
		fx->busy = true;
		fx->call = (struct service_call){ .cb = on_written };
		service_propose(node_client(node_at(1)), shard, c, &fx->call);
		sim_cluster_poll(&fx->cluster, 1);
		while (fx->busy)
			run_for(SECOND / 100);
	}
	assert_int_equal(fx->status, 0);
}

static void write_messages(unsigned n)
{
	static const uint8_t body[200] = "a body";

	while (n--) {
		struct cmd c = { .type = CMD_SEND };

		fx->seq++;
		c.send = (struct cmd_send){ .to = fx->account,
					    .from = 1000,
					    .device = 1,
					    .cls = 1,
					    .seq = fx->seq,
					    .after = fx->seq - 1,
					    .body = body,
					    .body_len = sizeof body };
		put_u64(c.send.mid + 8, fx->seq);
		propose(&c);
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

/* Starts the cluster, writes messages to an account on shard 1, and waits until all nodes have
 * checkpointed them. */
static void start_cluster(void)
{
	struct sim_cluster_config cfg = { .seed = 5, .nodes = NODES };
	struct cmd c;
	unsigned i;

	log_set_sink(no_log, NULL);
	cfg.net.delay_min_us = 200;
	cfg.net.delay_max_us = 3000;
	sim_cluster_config_small(&cfg);
	cfg.node.shards = SHARDS;
	cfg.node.election_ms = 400;
	cfg.node.heartbeat_ms = 80;
	cfg.node.disk_pressure.refuse = 98;
	cfg.node.checkpoint_age_ms = 500;
	fx = xcalloc(1, sizeof *fx);
	sim_cluster_init(&fx->cluster, &cfg);
	for (i = 1; i <= NODES; i++)
		assert_true(sim_cluster_start(&fx->cluster, i));
	run_until(all_healthy, 30);
	for (fx->account = 100; node_shard_of(node_at(1), fx->account) != 1;)
		fx->account++;
	c = OP_CMD(account_add, fx->account);
	propose(&c);
	write_messages(20);
	run_until(all_durable, 30);
}

static void stop_cluster(void)
{
	sim_cluster_release(&fx->cluster);
	free(fx);
}

/* ---- I/O errors at startup ---- */

/* Restarts node 2 repeatedly, each time failing the next read in the directory of shard 1. */
static void test_read_error_at_startup_is_repaired(void **state)
{
	struct disk_sim *d;
	unsigned n, faulty = 0;
	bool failed = true;

	(void)state;
	start_cluster();
	d = fx->cluster.nodes[2].disk_sim;
	for (n = 1; failed; n++) {
		char dir[32];

		store_dir_path(dir, 1, journal_shard(node_journal(node_at(2)), 1)->generation);
		sim_cluster_crash(&fx->cluster, 2, SIM_CRASH_KILL);
		disk_sim_fail_read_at(d, n, dir);
		assert_true(sim_cluster_start(&fx->cluster, 2));
		failed = !disk_sim_read_fault_pending(d);
		disk_sim_fail_read_at(d, 0, "");
		assert_false(node_shard(node_at(2), 0)->faulty);
		if (node_shard(node_at(2), 1)->faulty) {
			assert_int_equal(node_shard(node_at(2), 1)->fault, FAULT_STATE);
			faulty++;
		}
		run_until(all_healthy, 60);
		write_messages(1);
		run_until(all_durable, 30);
	}
	/* store_open() reads the rows, the sealed segments and the frames of the open segment. */
	assert_true(faulty >= 6);
	stop_cluster();
}

/* A write error, in contrast, aborts startup. */
static void test_write_error_aborts_startup(void **state)
{
	(void)state;
	start_cluster();
	sim_cluster_crash(&fx->cluster, 2, SIM_CRASH_KILL);
	fx->cluster.nodes[2].corrupt = true;
	disk_sim_fail_at(fx->cluster.nodes[2].disk_sim, 1, ERR_IO);
	assert_false(sim_cluster_start(&fx->cluster, 2));
	stop_cluster();
}

/* ---- Corruption found during a snapshot export ---- */

struct found_row {
	uint8_t key[128], val[1024];
	size_t klen, vlen;
};

static bool keep_last_row(void *arg, const void *key, size_t klen, const void *val, size_t vlen)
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

/* Flips a bit of the last row directly in the key-value store, which invalidates its checksum. */
static void corrupt_row(struct store *s)
{
	struct found_row r = { .klen = 0 };

	assert_int_equal(s->kv_ops->walk_all(s->kv, keep_last_row, &r, NULL), 0);
	assert_true(r.klen);
	r.val[0] ^= 0x10;
	assert_int_equal(s->kv_ops->begin(s->kv, NULL), 0);
	assert_int_equal(s->kv_ops->put(s->kv, r.key, r.klen, r.val, r.vlen, NULL), 0);
	assert_int_equal(s->kv_ops->commit(s->kv, NULL), 0);
}

static bool sender_is_faulty(void)
{
	return node_shard(node_at(1), 1)->fault == FAULT_STATE;
}

/* A snapshot sender that finds a corrupt row marks its own replica faulty, instead of retrying
 * forever while the receiver waits. */
static void test_corrupt_snapshot_sender_is_repaired(void **state)
{
	struct err e = { 0 };
	unsigned i;

	(void)state;
	start_cluster();
	corrupt_row(node_shard(node_at(1), 1)->store);
	/* Node 2 requests its snapshot from node 1 first. */
	for (i = 0; i < 100 && node_repair(node_at(2), 1, &e); i++)
		run_for(SECOND / 10);
	assert_int_equal(node_shard(node_at(2), 1)->fault, FAULT_STATE);
	run_until(sender_is_faulty, 30);
	run_until(all_healthy, 60);
	write_messages(1);
	run_until(all_durable, 30);
	stop_cluster();
}

/* ---- Corruption of a replica that a quorum depends on ---- */

static struct node_shard_info shard_info(unsigned node)
{
	struct node_shard_info info;

	node_shard_info(node_at(node), 1, &info);
	return info;
}

/* Returns the running leader of shard 1, or 0 if there is none. */
static unsigned leader(void)
{
	for (unsigned i = 1; i <= NODES; i++)
		if (node_at(i) && node_shard(node_at(i), 1)->role == RAFT_GROUP_LEADER)
			return i;
	return 0;
}

static bool has_leader(void)
{
	return leader() && shard_info(1).raft.leader == leader();
}

/* Kills node 3, and commits three messages on nodes 1 and 2 alone. */
static void commit_without_node3(void)
{
	sim_cluster_crash(&fx->cluster, 3, SIM_CRASH_KILL);
	run_until(has_leader, 30);
	write_messages(3);
}

static bool node3_has_all_messages(void)
{
	return shard_info(3).records == fx->seq;
}

static bool nodes_1_and_2_are_healthy(void)
{
	return !shard_info(1).faulty && !shard_info(2).faulty;
}

/* The leader fails after the repair, so only the repaired replica has the latest messages. */
static void test_repair_keeps_entries_after_the_snapshot(void **state)
{
	struct err e = { 0 };
	unsigned old_leader, follower;
	uint64_t committed;

	(void)state;
	start_cluster();
	commit_without_node3();
	old_leader = leader();
	follower = old_leader == 1 ? 2 : 1;
	committed = shard_info(old_leader).raft.commit_index;
	net_sim_drop_shard(fx->cluster.net, 1); /* the leader cannot send the entries again */
	assert_int_equal(node_repair(node_at(follower), 1, &e), 0);
	run_until(nodes_1_and_2_are_healthy, 30);
	assert_true(shard_info(follower).durable_index < committed);
	assert_true(shard_info(follower).raft.last_index >= committed);

	sim_cluster_crash(&fx->cluster, old_leader, SIM_CRASH_KILL);
	net_sim_drop_shard(fx->cluster.net, -1);
	assert_true(sim_cluster_start(&fx->cluster, 3));
	run_until(node3_has_all_messages, 30);
	stop_cluster();
}

/* Spares the last entry of shard 1, whose corruption recovery could take for a torn write. */
static void corrupt_journal_entry(unsigned node)
{
	const struct jring *ring = journal_ring(node_journal(node_at(node)));
	const struct jlocation *at = jindex_lookup(&ring->shards[1],
						   shard_info(node).raft.last_index - 2);
	char path[32];

	snprintf(path, sizeof path, JOURNAL_DIR "/%08u.jnl", ring->files[at->file].number);
	assert_true(disk_sim_flip(fx->cluster.nodes[node].disk_sim, path,
				  at->off + JOURNAL_RECORD_HEADER, 0));
}

/* The vote of node 2 would elect node 3, which lacks committed messages. The shard must wait for
 * node 1 instead (docs/decisions/0018). */
static void test_replica_with_corrupt_journal_does_not_vote(void **state)
{
	(void)state;
	start_cluster();
	commit_without_node3();
	corrupt_journal_entry(2);
	sim_cluster_crash(&fx->cluster, 1, SIM_CRASH_KILL);
	sim_cluster_crash(&fx->cluster, 2, SIM_CRASH_KILL);
	assert_true(sim_cluster_start(&fx->cluster, 2));
	assert_true(shard_info(2).state_lost);
	assert_true(sim_cluster_start(&fx->cluster, 3));
	run_for(10 * SECOND); /* 25 election timeouts */
	assert_int_equal(leader(), 0);

	assert_true(sim_cluster_start(&fx->cluster, 1));
	run_until(node3_has_all_messages, 30);
	stop_cluster();
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_read_error_at_startup_is_repaired),
		cmocka_unit_test(test_write_error_aborts_startup),
		cmocka_unit_test(test_corrupt_snapshot_sender_is_repaired),
		cmocka_unit_test(test_repair_keeps_entries_after_the_snapshot),
		cmocka_unit_test(test_replica_with_corrupt_journal_does_not_vote),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
