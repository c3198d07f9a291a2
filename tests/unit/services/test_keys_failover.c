/* One-time prekeys under failure: three nodes in simulated time lose leaders, power and
 * links while hundreds of takes are under way and tried again.  No key may reach two of
 * them, and in the end all replicas have the same rows.
 *
 *	KEYS_TAKES=1000000 build/release/tests/unit/test_keys_failover     the long one
 *	KEYS_SEED=17 ... */
#include "base/alloc.h"
#include "base/logf.h"
#include "services/client.h"
#include "services/keys/keys.h"
#include "consensus/node_core.h"
#include "tests/lib/keychain.h"
#include "tests/lib/sim_cluster.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { NODES = 3, SHARDS = 2, TARGETS = 16, TAKERS = 64, SECOND = 1000000 };

/* An account with one device, which refills its stock. */
struct target {
	struct service_call call;
	struct keychain keys;
	struct buf bytes; /* of the command under way, for its repetitions */
	unsigned at;
	bool busy, done;
	uint32_t left;	     /* keys that it thinks are left */
	uint32_t *one, *kem; /* whose they are, by id */
	uint32_t ids;
};

/* A take that is tried until it has an answer. */
struct taker {
	struct service_call call;
	struct target *of;
	uint32_t token;
	unsigned at;
	bool busy, heard; /* heard: it had its answer, and asks again */
};

static struct test {
	struct world w;
	struct rand rand;
	uint64_t now_us, goal, done, ones, kems, again, token;
	uint64_t fault_us, heal_us;
	unsigned down, cut, failovers;
	struct target targets[TARGETS];
	struct taker takers[TAKERS];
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
		world_poke(&t->w, i);
	while (t->w.sim.n && t->w.sim.heap[0].at_us <= t->now_us)
		if (!world_step(&t->w))
			break;
	if (t->w.failure[0])
		fail_msg("%s", t->w.failure);
}

/* Calls of a node that went down get no answer. */
static void on_down(void *arg, unsigned node)
{
	unsigned i;

	(void)arg;
	for (i = 0; i < TAKERS; i++)
		if (t->takers[i].at == node)
			t->takers[i].busy = false;
	for (i = 0; i < TARGETS; i++)
		if (t->targets[i].at == node)
			t->targets[i].busy = false;
}

static unsigned some_node(void)
{
	unsigned first = (unsigned)rand_below(&t->rand, NODES), i;

	for (i = 0; i < NODES; i++)
		if (node_at(1 + (first + i) % NODES))
			return 1 + (first + i) % NODES;
	return 0;
}

static bool propose(uint64_t account, const struct cmd *c, struct service_call *call, unsigned *at)
{
	struct node *n;

	*at = some_node();
	n = node_at(*at);
	if (!n)
		return false;
	service_propose(node_client(n), node_shard_of(n, account), c, call);
	return true;
}

/* ---- targets ------------------------------------------------------------------------ */

static void on_target(struct service_call *c, int status, const struct result *r)
{
	struct target *x = c->arg;
	struct keys_counts k;

	x->busy = false;
	if (status || r->status == ST_TOO_LARGE) /* it thought that fewer are left */
		return;
	if (r->status != ST_OK)
		fail_msg("a target was refused: %s", status_problem(r->status));
	if (r->records_len) {
		assert_int_equal(keys_counts_get(&k, r->records, r->records_len), 0);
		x->left = k.one_time;
	}
	x->done = true;
}

static void target_do(struct target *x, enum cmd_type type)
{
	struct cmd c = { .type = type,
			 .account = x->keys.account,
			 .device = 1,
			 .bytes = x->bytes.data,
			 .bytes_len = (uint32_t)x->bytes.len };

	if (x->busy || x->done)
		return;
	x->call = (struct service_call){ .cb = on_target, .arg = x };
	x->busy = propose(x->keys.account, &c, &x->call, &x->at);
}

/* The next publication, once the last one is known to have arrived. */
static void refill(struct target *x)
{
	struct keys_publish p;
	struct buf keys = BUF_INIT;

	if (x->done && x->left <= KEYS_ONE_TIME_MAX - PREKEYS_ONE_TIME_MAX) {
		keychain_prekeys(&x->keys, 1, PREKEYS_ONE_TIME_MAX, 5, &keys);
		assert_true(x->keys.one_id < x->ids);
		p = (struct keys_publish){ keychain_identity(&x->keys, 1), keys.data,
					   (uint32_t)keys.len };
		buf_clear(&x->bytes);
		keys_publish_put(&x->bytes, &p);
		buf_release(&keys);
		x->done = false;
	}
	target_do(x, CMD_KEYS);
}

static void all_do(enum cmd_type type)
{
	unsigned i, left;

	for (i = 0; i < TARGETS; i++)
		t->targets[i].done = false;
	do {
		for (i = left = 0; i < TARGETS; i++) {
			target_do(&t->targets[i], type);
			left += !t->targets[i].done;
		}
		run(20000);
		assert_true(t->now_us < 60ull * SECOND);
	} while (left);
}

static void targets_make(void)
{
	struct buf list = BUF_INIT;
	unsigned i, stocked = 0;

	for (i = 0; i < TARGETS; i++) {
		struct target *x = &t->targets[i];

		keychain_init(&x->keys, 1000 + i);
		keychain_add(&x->keys, 1, true);
		x->ids = (uint32_t)(t->goal / TARGETS * 3 + 20000);
		x->one = xcalloc(x->ids, sizeof *x->one);
		x->kem = xcalloc(x->ids, sizeof *x->kem);
	}
	all_do(CMD_ACCOUNT_ADD);
	all_do(CMD_DEVICE_ADD);
	for (i = 0; i < TARGETS; i++) {
		buf_clear(&list);
		keychain_list(&t->targets[i].keys, &list);
		keys_list_put(&t->targets[i].bytes, list.data, list.len);
	}
	all_do(CMD_KEYS);
	while (stocked < TARGETS) {
		for (i = stocked = 0; i < TARGETS; i++) {
			refill(&t->targets[i]);
			stocked += t->targets[i].left > 0;
		}
		run(20000);
	}
	buf_release(&list);
}

/* ---- takers --------------------------------------------------------------------------- */

/* Counts a key that is new. */
static void owned(uint32_t *owner, uint32_t id, const struct taker *x, uint64_t *n,
		  const char *what)
{
	assert_true(id < x->of->ids);
	if (owner[id] && owner[id] != x->token)
		fail_msg("%s key %u of account %llu went to takes %u and %u", what, id,
			 (unsigned long long)x->of->keys.account, owner[id], x->token);
	*n += !owner[id];
	owner[id] = x->token;
}

static void on_taken(struct service_call *c, int status, const struct result *r)
{
	struct taker *x = c->arg;
	struct prekey_bundle b;
	struct keys_bundles all;
	struct err e;

	x->busy = false;
	if (status) { /* the same token goes to another node */
		t->again++;
		return;
	}
	assert_int_equal(r->status, ST_OK);
	assert_int_equal(keys_bundles_get(&all, r->records, r->records_len), 0);
	assert_int_equal(all.n, 1);
	assert_int_equal(prekey_bundle_decode(&b, all.devices[0].bytes, all.devices[0].len, &e), 0);
	if (b.has_one_time) {
		owned(x->of->one, b.one_time.id, x, &t->ones, "one-time");
		x->of->left -= x->of->left > 0;
	}
	if (b.kem.kind == PREKEY_ONE_TIME)
		owned(x->of->kem, b.kem.id, x, &t->kems, "KEM");
	t->done += !x->heard;
	x->heard = rand_below(&t->rand, 50) == 0;
	if (!x->heard)
		x->token = 0;
}

static void take(struct taker *x)
{
	struct keys_claim k = { .from = 1, .from_device = 1, .suites = 1 << 2 };
	struct buf bytes = BUF_INIT;
	struct cmd c = { .type = CMD_KEYS, .device = 1 };

	if (x->busy)
		return;
	if (!x->token) {
		x->token = (uint32_t)++t->token;
		x->of = &t->targets[rand_below(&t->rand, TARGETS)];
	}
	put_u32(k.token, x->token);
	keys_claim_put(&bytes, &k);
	c.account = x->of->keys.account;
	c.bytes = bytes.data;
	c.bytes_len = (uint32_t)bytes.len;
	x->call = (struct service_call){ .cb = on_taken, .arg = x };
	x->busy = propose(c.account, &c, &x->call, &x->at);
	buf_release(&bytes);
}

/* ---- faults ----------------------------------------------------------------------------- */

static unsigned leader(void)
{
	uint32_t shard = (uint32_t)rand_below(&t->rand, SHARDS);
	unsigned i;

	for (i = 1; i <= NODES; i++)
		if (node_at(i) && node_shard(node_at(i), shard)->role == RAFT_GROUP_LEADER)
			return i;
	return 1 + (unsigned)rand_below(&t->rand, NODES);
}

/* One thing at a time, mostly to a leader: so a majority is there. */
static void fault(void)
{
	unsigned at = leader(), i;

	if (t->now_us < t->fault_us)
		return;
	if (t->down || t->cut) {
		if (t->down && !world_start(&t->w, t->down))
			return;
		net_sim_heal_all(t->w.net);
		t->down = t->cut = 0;
		t->fault_us = t->now_us + 5000 + rand_below(&t->rand, 60000);
		return;
	}
	t->failovers++;
	if (rand_below(&t->rand, 3)) {
		world_crash(&t->w, at, rand_below(&t->rand, 2) ? WORLD_POWER : WORLD_KILL);
		t->down = at;
	} else {
		for (i = 1; i <= NODES; i++) {
			if (i == at)
				continue;
			net_sim_cut(t->w.net, at, i, true);
			net_sim_cut(t->w.net, i, at, true);
		}
		t->cut = at;
	}
	t->fault_us = t->now_us + 100000 + rand_below(&t->rand, 400000);
}

/* All that is applied is equal everywhere. */
static bool equal(void)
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

static void begin(void)
{
	const char *goal = getenv("KEYS_TAKES"), *seed = getenv("KEYS_SEED");
	struct world_config cfg = { .nodes = NODES };
	unsigned i;

	cfg.seed = seed ? strtoull(seed, NULL, 10) : 1;
	cfg.net.delay_min_us = 500;
	cfg.net.delay_max_us = 5000;
	world_config_small(&cfg);
	cfg.node.shards = SHARDS;
	cfg.node.election_ms = 150;
	cfg.node.heartbeat_ms = 30;
	cfg.node.journal.max_bytes = 4 << 20; /* it is read at each start */
	cfg.node.store.row_cache_max = 4096;
	cfg.node.store.dirty_max_bytes = 8 << 20;
	log_set_sink(no_log, NULL);
	t = xcalloc(1, sizeof *t);
	t->goal = goal ? strtoull(goal, NULL, 10) : 15000;
	rand_seeded(&t->rand, cfg.seed);
	world_init(&t->w, &cfg);
	t->w.down = on_down;
	for (i = 1; i <= NODES; i++)
		assert_true(world_start(&t->w, i));
	run(5 * SECOND);
	targets_make();
}

static void test_no_prekey_goes_to_two(void **state)
{
	unsigned i;

	(void)state;
	begin();
	while (t->done < t->goal) {
		for (i = 0; i < TARGETS; i++)
			refill(&t->targets[i]);
		for (i = 0; i < TAKERS; i++)
			take(&t->takers[i]);
		fault();
		run(2000);
	}
	if (t->down)
		assert_true(world_start(&t->w, t->down));
	net_sim_heal_all(t->w.net);
	for (i = 0; i < 300 && !equal(); i++)
		run(100000);
	assert_true(equal());
	printf("%llu takes, %llu one-time and %llu KEM keys; %u failovers, %llu tries "
	       "again, %llu s simulated: twice 0\n",
	       (unsigned long long)t->done, (unsigned long long)t->ones,
	       (unsigned long long)t->kems, t->failovers, (unsigned long long)t->again,
	       (unsigned long long)(t->now_us / SECOND));
	assert_true(t->ones > t->done / 2 && t->failovers > 3 && t->again);
	world_release(&t->w);
	for (i = 0; i < TARGETS; i++) {
		buf_release(&t->targets[i].bytes);
		free(t->targets[i].one);
		free(t->targets[i].kem);
	}
	free(t);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_no_prekey_goes_to_two),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
