/* Tests simulated clusters in which the disk of node 3 goes back in time. */
#include "base/bytes.h"
#include "consensus/replica/conflict.h"
#include "consensus/replica/discarded.h"
#include "consensus/replica/reversion.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "log/meta/progress_meta.h"
#include "tests/lib/operation.h"
#include "tests/lib/three_nodes.h"

#include <limits.h>
#include <stdio.h>

enum { SHARDS = 1, OLD = 3, BODY_LEN = 16 };

static uint64_t accounts; /* created so far */
static unsigned pending;

static struct node *node_at(unsigned i)
{
	return cluster->nodes[i].node;
}

static struct node_shard_info replica(unsigned node)
{
	struct node_shard_info info;

	node_shard_info(node_at(node), 0, &info);
	return info;
}

static bool never(void)
{
	return false;
}

static bool nothing_is_pending(void)
{
	return !pending;
}

static void on_done(struct router_call *call, int status, const struct fsm_result *r)
{
	if (status) { /* The leader has changed. */
		assert_int_equal(router_propose(call->router, call), 0);
		return;
	}
	assert_true(r->status == ST_OK || r->status == ST_EXISTS);
	router_free(call->router, call);
	pending--;
}

/* The body is incompressible, so that it can be found in a segment. */
static const uint8_t *body_of(uint64_t account)
{
	static uint8_t body[BODY_LEN];
	struct rand rand;

	rand_seeded(&rand, account);
	rand_fill(&rand, body, sizeof body);
	return body;
}

/* Appends one record through `node`. */
static void write_record(unsigned node)
{
	struct router_call *call;

	accounts++;
	for (unsigned step = 0; step < 3; step++) {
		call = router_alloc(&cluster->nodes[node].route);
		call->id = accounts;
		call->cb = on_done;
		call->cmd = step ? OP_CMD(device_add, accounts) : OP_CMD(account_add, accounts);
		if (step == 2)
			call->cmd = (struct cmd){ .type = CMD_SEND,
						  .send = { .to = accounts,
							    .from = 1000 + accounts,
							    .device = 1,
							    .cls = 1,
							    .seq = 1,
							    .mid = { 1 },
							    .body = body_of(accounts),
							    .body_len = BODY_LEN } };
		pending++;
		assert_int_equal(router_propose(call->router, call), 0);
		sim_cluster_poll(cluster, node);
		assert_true(run_until(nothing_is_pending, 20 * S));
	}
}

static void write_records(unsigned node, unsigned count)
{
	while (count--)
		write_record(node);
	run_until(never, 2 * S); /* progress.meta is saved every second */
}

static void crash(unsigned node)
{
	sim_cluster_crash(cluster, node, SIM_CRASH_POWER);
}

static void start(unsigned node)
{
	assert_true(sim_cluster_start(cluster, node));
}

static bool replicas_agree(void)
{
	struct node_shard_info first = replica(1);

	for (unsigned i = 1; i <= 3; i++) {
		struct node_shard_info info = replica(i);

		if (!info.present || info.faulty || info.raft.n_voters != 3 || !info.raft.leader ||
		    memcmp(info.root, first.root, sizeof info.root) != 0)
			return false;
	}
	return true;
}

static bool old_replica_is_replaced(void)
{
	return node_shard(node_at(OLD), 0)->replica_id && replicas_agree();
}

/* Returns the one of nodes 1 and 2 whose replica has been replaced, or 0. */
static unsigned loser(void)
{
	return node_shard(node_at(1), 0)->replica_id ? 1 :
	       node_shard(node_at(2), 0)->replica_id ? 2 :
						       0;
}

static bool conflict_is_resolved(void)
{
	return loser() && replicas_agree();
}

static void start_cluster(uint64_t seed)
{
	accounts = 0;
	start_three_nodes(seed, SHARDS, true);
	write_records(1, 2);
	run_until(never, 5 * S);
}

static void take_snapshot(void)
{
	sim_cluster_snapshot(cluster, OLD);
	start(OLD);
}

static void test_history_contains_only_points_that_the_disk_has_reached(void **state)
{
	struct disk_history h = { .generation = 1 };

	(void)state;
	disk_history_add_start(&h, 11, 0);
	disk_history_add_start(&h, 22, 50);
#define CONTAINS(generation, start, nonce, position) \
	disk_history_contains(&h, 90,                \
			      &(struct disk_point){ { 0 }, generation, start, nonce, position })
	assert_true(CONTAINS(1, 1, 11, 50));
	assert_false(CONTAINS(1, 1, 11, 51)); /* although the journal has passed it since */
	assert_true(CONTAINS(1, 2, 22, 90));
	assert_false(CONTAINS(1, 2, 22, 91));
	assert_false(CONTAINS(1, 2, 33, 0));
	assert_false(CONTAINS(1, 3, 33, 0));
	assert_true(CONTAINS(0, 3, 33, 999));
	assert_false(CONTAINS(2, 1, 11, 0));
	for (unsigned i = 0; i < PROGRESS_STARTS_MAX; i++)
		disk_history_add_start(&h, i, 90);
	assert_true(CONTAINS(1, 2, 22, 60));
}

static void test_restarts_are_no_reversion(void **state)
{
	(void)state;
	start_cluster(1);
	crash(2);
	for (unsigned i = 0; i < PROGRESS_STARTS_MAX + 2; i++) {
		write_record(1);
		crash(OLD);
		start(OLD);
	}
	start(2);
	write_records(2, 1);
	assert_true(replicas_agree());
	assert_int_equal(reversion_status(node_at(OLD)).found_by, 0);
}

static void test_reverted_replica_is_replaced(void **state)
{
	uint64_t records;

	(void)state;
	start_cluster(2);
	take_snapshot();
	write_records(1, 3);
	records = replica(1).records;
	sim_cluster_revert(cluster, OLD);
	start(OLD);
	assert_true(run_until(old_replica_is_replaced, 30 * S));
	assert_int_equal(replica(OLD).records, records);
	assert_int_equal(reversion_status(node_at(OLD)).kept, 0);
	for (unsigned i = 1; i <= 3; i++)
		assert_false(conflict_files_exist(node_at(i)));
}

static void test_shard_without_records_survives_a_reversion(void **state)
{
	(void)state;
	start_three_nodes(5, SHARDS, true);
	run_until(never, 5 * S);
	take_snapshot();
	run_until(never, 3 * S);
	assert_int_equal(replica(1).records, 0);
	sim_cluster_revert(cluster, OLD);
	start(OLD);
	assert_true(run_until(old_replica_is_replaced, 30 * S));
}

/* Node 2 lacks the last records, but has seen node 3 start after the snapshot. */
static void test_lagging_peer_with_evidence_elects_no_leader_with_it(void **state)
{
	uint64_t records;

	(void)state;
	start_cluster(3);
	take_snapshot();
	write_records(1, 1);
	crash(2);
	write_records(1, 3);
	records = replica(1).records;
	crash(1);
	sim_cluster_revert(cluster, OLD);
	start(2);
	start(OLD);
	run_until(never, 10 * S);
	assert_int_equal(replica(2).raft.leader, 0);
	start(1);
	assert_true(run_until(old_replica_is_replaced, 30 * S));
	assert_int_equal(replica(2).records, records);
}

struct search {
	struct disk *disk;
	uint64_t found;
};

static void find_bodies(void *arg, const char *name, bool is_dir)
{
	static uint8_t bytes[1 << 16];
	struct search *search = arg;
	struct disk *disk = search->disk;
	struct disk_file *file;
	char path[128];
	size_t len;

	if (is_dir || (!strstr(name, ".seg") && !strstr(name, DISCARDED_SUFFIX)))
		return;
	snprintf(path, sizeof path, CONFLICTS_DIR "/%s", name);
	assert_int_equal(disk->ops->open(disk, path, DISK_READ, &file, NULL), 0);
	assert_int_equal(disk->ops->pread(file, bytes, sizeof bytes, 0, &len, NULL), 0);
	disk->ops->close(file);
	for (uint64_t account = 1; account <= accounts; account++)
		if (memmem(bytes, len, body_of(account), BODY_LEN))
			search->found |= 1ull << account;
}

/* Returns a bit mask of the accounts whose message the node has kept for the operator. */
static uint64_t accounts_kept(unsigned node)
{
	struct search search = { .disk = cluster->nodes[node].disk };

	search.disk->ops->list(search.disk, CONFLICTS_DIR, find_bodies, &search, NULL);
	return search.found;
}

static bool add_account(void *found, const struct record *r)
{
	if (r->key <= accounts && r->payload_len == BODY_LEN &&
	    memcmp(r->payload, body_of(r->key), BODY_LEN) == 0)
		*(uint64_t *)found |= 1ull << r->key;
	return true;
}

/* Returns a bit mask of the accounts whose message is in the node's replica. */
static uint64_t accounts_in_log(unsigned node)
{
	struct store *store = shard_store(node_shard(node_at(node), 0));
	uint64_t found = 0;

	assert_int_equal(store_read(store, 0, UINT_MAX, add_account, &found, NULL), 0);
	return found;
}

static uint64_t all_accounts(void)
{
	return (2ull << accounts) - 2;
}

static void cut_link(unsigned a, unsigned b, bool cut)
{
	net_sim_cut(cluster->net, a, b, cut);
	net_sim_cut(cluster->net, b, a, cut);
}

static void cut_off_old_node(bool cut)
{
	cut_link(1, OLD, cut);
}

/* A virtual machine returns to a snapshot that includes its memory, so the process has no new start
 * and has followed a leader all along. */
static void test_process_that_went_back_in_time_keeps_no_replica(void **state)
{
	(void)state;
	start_cluster(1);
	buf_u64(node_message_begin(node_at(OLD), MSG_DISK_POSITION), 1000000);
	assert_int_equal(node_message_send(node_at(OLD), 1), 0);
	sim_cluster_poll(cluster, OLD);
	run_until(never, S / 10);
	cut_off_old_node(true);
	crash(2);
	run_until(never, 5 * S);
	cut_off_old_node(false);
	run_until(never, 5 * S);
	assert_int_equal(reversion_status(node_at(OLD)).found_by, 1);
	assert_int_equal(reversion_status(node_at(OLD)).kept, 0);
	start(2);
	assert_true(run_until(old_replica_is_replaced, 30 * S));
}

static void test_reverted_replica_elects_no_history_that_only_lacks_records(void **state)
{
	struct router_call *call;

	(void)state;
	start_cluster(1);
	crash(2);
	take_snapshot();
	write_records(1, 5);
	crash(1);
	sim_cluster_revert(cluster, OLD);
	start(2);
	start(OLD);
	call = router_alloc(&cluster->nodes[2].route);
	call->id = 99;
	call->cb = on_done;
	call->cmd = OP_CMD(account_add, 99); /* appends no record */
	pending++;
	assert_int_equal(router_propose(call->router, call), 0);
	sim_cluster_poll(cluster, 2);
	assert_true(run_until(nothing_is_pending, 20 * S));
	run_until(never, 2 * S);
	crash(2);
	run_until(never, 5 * S);
	start(1);
	run_until(never, 5 * S);
	start(2);
	run_until(never, 30 * S);
	assert_int_equal(replica(1).records, 7);
	assert_true(conflict_is_undecided(node_at(1)));
}

/* Moves the leadership up to three times among the running nodes. */
static void change_leaders(struct rand *rand, unsigned a, unsigned b)
{
	for (uint64_t n = rand_below(rand, 4); n; n--) {
		uint64_t leader;

		run_until(never, S);
		leader = replica(a).raft.leader;
		if (leader == a || leader == b)
			raft_group_transfer(node_shard(node_at((unsigned)leader), 0)->group,
					    leader == a ? b : a);
		run_until(never, S / 2);
		if (rand_below(rand, 2))
			write_record(a);
	}
}

/* Node 1 alone has some acknowledged records while nodes 2 and 3 continue without them. The seed
 * decides which history is longer, which has the later term, and whether both use the same one. */
static void check_conflict(uint64_t seed)
{
	uint64_t common, acknowledged[3], later;
	struct rand rand;
	unsigned lost;

	rand_seeded(&rand, seed);
	start_cluster(seed);
	common = all_accounts();
	crash(2);
	take_snapshot();
	change_leaders(&rand, 1, OLD);
	write_records(1, 1 + (unsigned)rand_below(&rand, 8));
	acknowledged[1] = all_accounts();
	crash(1);
	sim_cluster_revert(cluster, OLD);
	start(2);
	start(OLD);
	change_leaders(&rand, 2, OLD);
	write_records(2, 1 + (unsigned)rand_below(&rand, 8));
	acknowledged[2] = all_accounts() - acknowledged[1];
	/* Node 1 may meet the leader before it meets the evidence. */
	cut_off_old_node(rand_below(&rand, 2));
	if (seed % 3 == 0) { /* The reverted node gets its verdict before it has a leader. */
		crash(OLD);
		run_until(never, rand_below(&rand, 3 * S));
		start(OLD);
	}
	start(1);
	for (uint64_t n = rand_below(&rand, 6); n; n--) {
		run_until(never, rand_below(&rand, S / 2));
		write_record(2);
	}
	cut_off_old_node(false);
	if (!run_until(conflict_is_resolved, 60 * S))
		fail_msg("seed %u: the shard has not recovered", (unsigned)seed);
	lost = loser();
	assert_true(lost == 1 || seed % 3 == 0);
	assert_int_equal(node_shard(node_at(3 - lost), 0)->replica_id, 0);
	later = all_accounts() - acknowledged[1] - acknowledged[2];
	for (unsigned i = 1; i <= 3; i++)
		assert_int_equal((common | acknowledged[3 - lost] | later) & ~accounts_in_log(i),
				 0);
	assert_false(reversion_suspects(node_at(lost), &(struct entry){ .term = 1, .index = 1 }));
	crash(lost);
	start(lost);
	assert_true(conflict_files_exist(node_at(lost)));
	assert_int_equal(accounts_kept(lost) & acknowledged[lost], acknowledged[lost]);
	teardown(NULL);
}

static void test_records_that_the_shard_has_lost_are_kept(void **state)
{
	(void)state;
	for (uint64_t seed = 1; seed <= 120; seed++)
		check_conflict(seed);
}

static bool has_leader(void)
{
	return replica(OLD).raft.leader != 0;
}

/* Node 1 crashes before it saves its commit index. The records that it has applied at its return
 * are therefore a prefix of the leader's, and only the rest of its log differs. */
static void test_conflict_in_unapplied_entries_of_a_reused_term_is_found(void **state)
{
	unsigned reused = 0;

	(void)state;
	for (uint64_t seed = 1; seed <= 20; seed++) {
		uint64_t term;

		start_cluster(seed);
		crash(2);
		crash(1);
		take_snapshot();
		start(1);
		assert_true(run_until(has_leader, 20 * S));
		run_until(never, 2 * S); /* node 1 saves its evidence of this start */
		for (unsigned i = 0; i < (seed % 2 ? 1 : 5); i++) /* either log is the longer one */
			write_record(1);
		term = replica(1).raft.term;
		crash(1);
		sim_cluster_revert(cluster, OLD);
		start(2);
		start(OLD);
		write_records(2, 2);
		if (replica(2).raft.term == term) {
			reused++;
			start(1);
			if (!run_until(conflict_is_resolved, 30 * S))
				fail_msg("seed %u: the conflict was not resolved", (unsigned)seed);
			assert_true(conflict_files_exist(node_at(loser())));
		}
		teardown(NULL);
	}
	assert_true(reused > 0);
}

static bool every_message_survives(void)
{
	uint64_t found = accounts_kept(1) | accounts_kept(2);

	return replicas_agree() && (found | accounts_in_log(1)) == all_accounts();
}

/* Node 1, as leader or follower, crashes right after the last acknowledgement. */
static void test_messages_whose_commit_was_not_saved_are_kept(void **state)
{
	unsigned replica_kept = 0;

	(void)state;
	for (uint64_t seed = 1; seed <= 60; seed++) {
		struct rand rand;

		rand_seeded(&rand, seed);
		start_cluster(seed);
		crash(2);
		take_snapshot();
		change_leaders(&rand, 1, OLD);
		run_until(never, 3 * S); /* node 1 saves its evidence of this start */
		for (uint64_t n = 1 + rand_below(&rand, 4); n; n--)
			write_record(seed % 2 ? 1 : OLD);
		crash(1);
		sim_cluster_revert(cluster, OLD);
		start(2);
		start(OLD);
		change_leaders(&rand, 2, OLD);
		write_records(2, 1 + (unsigned)rand_below(&rand, 4));
		cut_off_old_node(seed % 3 == 0); /* Node 1 meets the leader before the evidence. */
		if (seed % 3 == 1) { /* Node 1 restarts between the evidence and the leader. */
			cut_link(1, 2, true);
			start(1);
			run_until(never, 5 * S);
			crash(1);
			cut_link(1, 2, false);
		}
		start(1);
		run_until(never, 5 * S);
		cut_off_old_node(false);
		if (!run_until(every_message_survives, 60 * S))
			fail_msg("seed %u: an acknowledged message is gone", (unsigned)seed);
		replica_kept += !loser();
		teardown(NULL);
	}
	assert_true(replica_kept > 0);
}

/* Node 1 accepts a command as an isolated leader. Node 3 is away when the entry is overwritten. */
static void test_overwritten_entries_are_not_kept_without_a_reversion(void **state)
{
	struct router_call *call;
	uint64_t last_index;

	(void)state;
	start_cluster(1);
	if (replica(1).raft.leader != 1)
		raft_group_transfer(node_shard(node_at((unsigned)replica(1).raft.leader), 0)->group,
				    1);
	run_until(never, S / 2);
	last_index = replica(1).raft.last_index;
	crash(2);
	crash(OLD);
	call = router_alloc(&cluster->nodes[1].route);
	call->id = 99;
	call->cb = on_done;
	call->cmd = OP_CMD(account_add, 99);
	assert_int_equal(router_propose(call->router, call), 0);
	sim_cluster_poll(cluster, 1);
	run_until(never, S / 10);
	assert_true(replica(1).raft.last_index > last_index);
	crash(1);
	start(2);
	start(OLD);
	write_records(2, 1);
	crash(OLD);
	start(1);
	write_records(2, 1);
	start(OLD);
	write_records(2, 1);
	assert_true(replicas_agree());
	assert_false(conflict_files_exist(node_at(1)));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_history_contains_only_points_that_the_disk_has_reached),
		cmocka_unit_test_teardown(test_restarts_are_no_reversion, teardown),
		cmocka_unit_test_teardown(test_reverted_replica_is_replaced, teardown),
		cmocka_unit_test(test_conflict_in_unapplied_entries_of_a_reused_term_is_found),
		cmocka_unit_test_teardown(test_lagging_peer_with_evidence_elects_no_leader_with_it,
					  teardown),
		cmocka_unit_test_teardown(test_shard_without_records_survives_a_reversion,
					  teardown),
		cmocka_unit_test_teardown(test_process_that_went_back_in_time_keeps_no_replica,
					  teardown),
		cmocka_unit_test_teardown(
			test_reverted_replica_elects_no_history_that_only_lacks_records, teardown),
		cmocka_unit_test(test_records_that_the_shard_has_lost_are_kept),
		cmocka_unit_test(test_messages_whose_commit_was_not_saved_are_kept),
		cmocka_unit_test_teardown(test_overwritten_entries_are_not_kept_without_a_reversion,
					  teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
