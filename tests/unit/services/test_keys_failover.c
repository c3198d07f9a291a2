/* Tests that no one-time prekey is claimed twice during failovers. A simulated cluster of three
 * nodes suffers crashes, power losses and partitions while many clients claim prekeys and retry.
 * At the end, all replicas must have the same state.
 *
 * The environment variable KEYS_CLAIMS sets the number of claims, and KEYS_SEED the seed. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "services/client.h"
#include "services/keys/keys.h"
#include "tests/lib/keychain.h"
#include "tests/lib/operation.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { NODES = 3, SHARDS = 2, TARGETS = 16, CLAIMANTS = 64, SECOND = 1000000 };

/* An account with one device, which keeps publishing prekeys. */
struct target {
	struct service_call call;
	struct keychain keys;
	struct buf bytes; /* the current command, kept for retries */
	unsigned node_id; /* the node that handles the call */
	bool busy, done;
	uint32_t left; /* estimate of the remaining one-time prekeys */
	uint32_t *one_time_owner,
		*kem; /* by prekey ID: the token of the claim that received the key */
	uint32_t ids; /* length of these arrays */
};

/* A client that retries its claim until it gets a response. */
struct claimant {
	struct service_call call;
	struct target *target;
	uint32_t token;
	unsigned node_id; /* the node that handles the call */
	bool busy;
	bool repeating; /* repeats a completed claim, as after a lost response */
};

static struct fixture {
	struct sim_cluster w;
	struct rand rand;
	uint64_t now_us, goal, done, n_one_time, n_kem, retries, token;
	uint64_t fault_us, heal_us;
	unsigned down, cut, failovers;
	struct target targets[TARGETS];
	struct claimant claimants[CLAIMANTS];
} *t;

static struct node *node_at(unsigned i)
{
	return t->w.nodes[i].node;
}

static void run(uint64_t us)
{
	unsigned i;

	t->now_us += us;
	for (i = 1; i <= NODES; i++)
		sim_cluster_poll(&t->w, i);
	while (t->w.sim.n && t->w.sim.heap[0].at_us <= t->now_us)
		if (!sim_cluster_step(&t->w))
			break;
	if (t->w.failure[0])
		fail_msg("%s", t->w.failure);
}

/* Calls to a crashed node never complete, so mark them for retry. */
static void on_down(void *arg, unsigned node)
{
	unsigned i;

	(void)arg;
	for (i = 0; i < CLAIMANTS; i++)
		if (t->claimants[i].node_id == node)
			t->claimants[i].busy = false;
	for (i = 0; i < TARGETS; i++)
		if (t->targets[i].node_id == node)
			t->targets[i].busy = false;
}

static unsigned random_live_node(void)
{
	unsigned first = (unsigned)rand_below(&t->rand, NODES), i;

	for (i = 0; i < NODES; i++)
		if (node_at(1 + (first + i) % NODES))
			return 1 + (first + i) % NODES;
	return 0;
}

static bool propose(uint64_t account, const struct cmd *c, struct service_call *call,
		    unsigned *node_id)
{
	struct node *n;

	*node_id = random_live_node();
	n = node_at(*node_id);
	if (!n)
		return false;
	service_propose(node_client(n), node_shard_of(n, account), c, call);
	return true;
}

/* ---- Accounts that publish prekeys ---------------------------------------------------------- */

static void on_target(struct service_call *c, int status, const struct fsm_result *r)
{
	struct target *x = c->arg;

	x->busy = false;
	if (status || r->status == ST_TOO_LARGE) /* ST_TOO_LARGE: `left` was too low */
		return;
	if (r->status != ST_OK)
		fail_msg("a target's command was rejected: %s", status_problem(r->status));
	if (x->keys.one_id)
		x->left = keys_publish_decode(0, r).counts.one_time;
	x->done = true;
}

static void submit_command(struct target *x)
{
	struct cmd c = { .type = CMD_OPERATION,
			 .account = x->keys.account,
			 .bytes = x->bytes.data,
			 .bytes_len = (uint32_t)x->bytes.len };

	if (x->busy || x->done)
		return;
	x->call = (struct service_call){ .cb = on_target, .arg = x };
	x->busy = propose(x->keys.account, &c, &x->call, &x->node_id);
}

/* Publishes more prekeys if few are left and the previous publication has completed. */
static void refill(struct target *x)
{
	struct buf keys = BUF_INIT;

	if (x->done && x->left <= KEYS_ONE_TIME_MAX - PREKEYS_ONE_TIME_MAX) {
		keychain_prekeys(&x->keys, 1, PREKEYS_ONE_TIME_MAX, 5, &keys);
		assert_true(x->keys.one_id < x->ids);
		OP_CMD_IN(&x->bytes, keys_publish, x->keys.account, 1,
			  { keychain_identity(&x->keys, 1), 32 }, buf_bytes(&keys));
		buf_release(&keys);
		x->done = false;
	}
	submit_command(x);
}

static void run_on_all_targets(void)
{
	unsigned i, left;

	for (i = 0; i < TARGETS; i++)
		t->targets[i].done = false;
	do {
		for (i = left = 0; i < TARGETS; i++) {
			submit_command(&t->targets[i]);
			left += !t->targets[i].done;
		}
		run(20000);
		assert_true(t->now_us < 60ull * SECOND);
	} while (left);
}

static void create_targets(void)
{
	struct buf list = BUF_INIT;
	unsigned i, stocked = 0;

	for (i = 0; i < TARGETS; i++) {
		struct target *x = &t->targets[i];

		keychain_init(&x->keys, 1000 + i);
		keychain_add(&x->keys, 1);
		x->ids = (uint32_t)(t->goal / TARGETS * 3 + 20000);
		x->one_time_owner = xcalloc(x->ids, sizeof *x->one_time_owner);
		x->kem = xcalloc(x->ids, sizeof *x->kem);
	}
	for (i = 0; i < TARGETS; i++)
		OP_CMD_IN(&t->targets[i].bytes, account_add, t->targets[i].keys.account);
	run_on_all_targets();
	for (i = 0; i < TARGETS; i++)
		OP_CMD_IN(&t->targets[i].bytes, device_add, t->targets[i].keys.account);
	run_on_all_targets();
	for (i = 0; i < TARGETS; i++) {
		buf_clear(&list);
		keychain_list(&t->targets[i].keys, &list);
		OP_CMD_IN(&t->targets[i].bytes, keys_store_list, t->targets[i].keys.account, 1,
			  .list = buf_bytes(&list));
	}
	run_on_all_targets();
	while (stocked < TARGETS) {
		for (i = stocked = 0; i < TARGETS; i++) {
			refill(&t->targets[i]);
			stocked += t->targets[i].left > 0;
		}
		run(20000);
	}
	buf_release(&list);
}

/* ---- Clients that claim prekeys ------------------------------------------------------------- */

/* Records that claim `x` received prekey `id`. Fails if another claim already did. */
static void record_owner(uint32_t *owner, uint32_t id, const struct claimant *x, uint64_t *n,
			 const char *kind)
{
	assert_true(id < x->target->ids);
	if (owner[id] && owner[id] != x->token)
		fail_msg("%s key %u of account %llu went to claims %u and %u", kind, id,
			 (unsigned long long)x->target->keys.account, owner[id], x->token);
	*n += !owner[id];
	owner[id] = x->token;
}

static void on_claimed(struct service_call *c, int status, const struct fsm_result *r)
{
	struct claimant *x = c->arg;
	struct prekey_bundle b;
	struct keys_bundle first;
	struct bytes all;
	struct err e;

	x->busy = false;
	if (status) { /* retry with the same token through a random node */
		t->retries++;
		return;
	}
	assert_int_equal(r->status, ST_OK);
	all = keys_claim_decode(0, r).bundles;
	assert_true(keys_bundle_next(&all, &first) && !all.len);
	assert_int_equal(prekey_bundle_decode(&b, first.bundle.data, first.bundle.len, &e), 0);
	if (b.has_one_time) {
		record_owner(x->target->one_time_owner, b.one_time.id, x, &t->n_one_time,
			     "one-time");
		x->target->left -= x->target->left > 0;
	}
	if (b.kem.kind == PREKEY_ONE_TIME)
		record_owner(x->target->kem, b.kem.id, x, &t->n_kem, "KEM");
	t->done += !x->repeating;
	x->repeating = rand_below(&t->rand, 50) == 0;
	if (!x->repeating)
		x->token = 0;
}

static void submit_claim(struct claimant *x)
{
	struct keys_claim_request k = { .from = 1, .from_device = 1, .suites = 1 << 2 };
	struct cmd c;

	if (x->busy)
		return;
	if (!x->token) {
		x->token = (uint32_t)++t->token;
		x->target = &t->targets[rand_below(&t->rand, TARGETS)];
	}
	put_u32(k.token, x->token);
	k.account = x->target->keys.account;
	c = encode_call(keys_claim(&k, NULL));
	x->call = (struct service_call){ .cb = on_claimed, .arg = x };
	x->busy = propose(c.account, &c, &x->call, &x->node_id);
}

/* ---- Faults --------------------------------------------------------------------------------- */

static unsigned random_leader(void)
{
	uint32_t shard = (uint32_t)rand_below(&t->rand, SHARDS);
	unsigned i;

	for (i = 1; i <= NODES; i++)
		if (node_at(i) && node_shard(node_at(i), shard)->role == RAFT_GROUP_LEADER)
			return i;
	return 1 + (unsigned)rand_below(&t->rand, NODES);
}

/* Crashes or isolates a leader, or heals the previous fault, so that a majority stays up. */
static void inject_or_heal_fault(void)
{
	unsigned node_id = random_leader(), i;

	if (t->now_us < t->fault_us)
		return;
	if (t->down || t->cut) {
		if (t->down && !sim_cluster_start(&t->w, t->down))
			return;
		net_sim_heal_all(t->w.net);
		t->down = t->cut = 0;
		t->fault_us = t->now_us + 5000 + rand_below(&t->rand, 60000);
		return;
	}
	t->failovers++;
	if (rand_below(&t->rand, 3)) {
		sim_cluster_crash(&t->w, node_id,
				  rand_below(&t->rand, 2) ? SIM_CRASH_POWER : SIM_CRASH_KILL);
		t->down = node_id;
	} else {
		for (i = 1; i <= NODES; i++) {
			if (i == node_id)
				continue;
			net_sim_cut(t->w.net, node_id, i, true);
			net_sim_cut(t->w.net, i, node_id, true);
		}
		t->cut = node_id;
	}
	t->fault_us = t->now_us + 100000 + rand_below(&t->rand, 400000);
}

/* Returns false while a replica lags. Asserts that replicas at the same index are identical. */
static bool replicas_converged(void)
{
	struct store_roots a, b;
	unsigned i, s;

	for (s = 0; s < SHARDS; s++) {
		store_roots(node_shard(node_at(1), s)->store, &a);
		for (i = 2; i <= NODES; i++) {
			store_roots(node_shard(node_at(i), s)->store, &b);
			if (a.index != b.index)
				return false;
			assert_memory_equal(a.root, b.root, 32);
			assert_true(a.digest == b.digest);
		}
	}
	return true;
}

static void no_log(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

static void start_cluster(void)
{
	const char *goal = getenv("KEYS_CLAIMS"), *seed = getenv("KEYS_SEED");
	struct sim_cluster_config cfg = { .nodes = NODES };
	unsigned i;

	cfg.seed = seed ? strtoull(seed, NULL, 10) : 1;
	cfg.net.delay_min_us = 500;
	cfg.net.delay_max_us = 5000;
	sim_cluster_config_small(&cfg);
	cfg.node.shards = SHARDS;
	cfg.node.election_ms = 150;
	cfg.node.heartbeat_ms = 30;
	cfg.node.journal.max_bytes = 4 << 20; /* small, because each restart reads it */
	cfg.node.store.cache.rows = 4u << 20;
	cfg.node.store.dirty_max_bytes = 8 << 20;
	log_set_sink(no_log, NULL);
	t = xcalloc(1, sizeof *t);
	t->goal = goal ? strtoull(goal, NULL, 10) : 15000;
	rand_seeded(&t->rand, cfg.seed);
	sim_cluster_init(&t->w, &cfg);
	t->w.down = on_down;
	for (i = 1; i <= NODES; i++)
		assert_true(sim_cluster_start(&t->w, i));
	run(5 * SECOND);
	create_targets();
}

static void test_no_prekey_is_claimed_twice(void **state)
{
	unsigned i;

	(void)state;
	start_cluster();
	while (t->done < t->goal) {
		for (i = 0; i < TARGETS; i++)
			refill(&t->targets[i]);
		for (i = 0; i < CLAIMANTS; i++)
			submit_claim(&t->claimants[i]);
		inject_or_heal_fault();
		run(2000);
	}
	if (t->down)
		assert_true(sim_cluster_start(&t->w, t->down));
	net_sim_heal_all(t->w.net);
	for (i = 0; i < 300 && !replicas_converged(); i++)
		run(100000);
	assert_true(replicas_converged());
	printf("%llu claims, %llu one-time and %llu KEM keys, %u failovers, %llu retries, "
	       "%llu s simulated: no key claimed twice\n",
	       (unsigned long long)t->done, (unsigned long long)t->n_one_time,
	       (unsigned long long)t->n_kem, t->failovers, (unsigned long long)t->retries,
	       (unsigned long long)(t->now_us / SECOND));
	assert_true(t->n_one_time > t->done / 2 && t->failovers > 3 && t->retries);
	sim_cluster_release(&t->w);
	for (i = 0; i < TARGETS; i++) {
		buf_release(&t->targets[i].bytes);
		free(t->targets[i].one_time_owner);
		free(t->targets[i].kem);
	}
	free(t);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_no_prekey_is_claimed_twice),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
