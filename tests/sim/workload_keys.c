/* The key directory workload. Three accounts of the group workload publish device lists and
 * prekeys, and claim each other's prekeys. Each account has one request at a time, and retries it
 * through random nodes until it gets a response.
 *
 * No one-time prekey may go to two claims. A claim must return exactly the devices of a list that
 * was current at some time during the claim. At the end, the directory must hold the last
 * acknowledged list, and the key log an entry for each list.
 *
 * Lookups are verified as a client does. Each must prove a list that was current at some time
 * during the lookup, in a log that extends the one that the account saw before. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "gateway/routing/key_lookup.h"
#include "services/keys/keylog.h"
#include "services/keys/keys.h"
#include "services/service.h"
#include "tests/lib/fsm_driver.h"
#include "tests/lib/keychain.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum { KEY_ACCOUNTS = 3, TICK_US = 20000, ONE_TIME_KEYS = 8, KEM_KEYS = 2 };

enum op { OP_NONE, OP_PUBLISH_LIST, OP_PUBLISH_PREKEYS, OP_CLAIM, OP_LOOKUP };

struct key_account {
	struct run *run;
	struct keychain keys; /* the devices in the current list */
	struct keychain all;  /* all devices of the account */
	uint8_t *masks;	      /* bit mask of each list's devices, indexed by epoch */
	uint8_t dropped;      /* bit mask of the devices that a list has removed */
	uint32_t acked;	      /* epoch of the newest list that was acknowledged */
	enum op op;
	bool in_flight;
	unsigned node, generation;
	struct key_account *target; /* the subject of a claim or lookup */
	uint32_t since;		    /* the target's list epoch when that began */
	uint32_t token;		    /* OP_CLAIM: unique claim ID; OP_PUBLISH_PREKEYS: the device */
	struct buf bytes;	    /* the encoded command */
	struct map claimed;	    /* key kind, device, key ID -> token of the claim */
	struct keylog_head pinned;  /* from the last lookup */
	struct keylog_label_state labels[KEY_ACCOUNTS]; /* from the last lookup of each account */
	struct keys_log_prove_request lookup;
};

struct key_workload {
	struct key_account accounts[KEY_ACCOUNTS];
	uint32_t tokens;
};

/* ---- requests ----------------------------------------------------------------------- */

static void begin_list(struct key_account *h, uint8_t mask)
{
	struct buf list = BUF_INIT;
	unsigned i;

	h->dropped |= h->acked ? h->masks[h->acked] & ~mask : 0;
	mask &= (uint8_t)~h->dropped;
	h->keys.n = 0;
	for (i = 0; i < h->all.n; i++)
		if (mask >> i & 1)
			h->keys.devices[h->keys.n++] = h->all.devices[i];
	keychain_list(&h->keys, &list);
	h->masks = xrealloc(h->masks, h->keys.list.epoch + 1);
	h->masks[h->keys.list.epoch] = mask;
	OP_CMD_IN(&h->bytes, keys_store_list, h->keys.account, 1, .list = buf_bytes(&list));
	buf_release(&list);
	h->op = OP_PUBLISH_LIST;
}

static void begin_prekeys(struct key_account *h)
{
	uint32_t device = h->keys.devices[rand_below(&h->run->rand, h->keys.n)].number;
	struct buf keys = BUF_INIT;

	keychain_prekeys(&h->keys, device, ONE_TIME_KEYS, KEM_KEYS, &keys);
	OP_CMD_IN(&h->bytes, keys_publish, h->keys.account, device,
		  { keychain_identity(&h->keys, device), 32 }, buf_bytes(&keys));
	buf_release(&keys);
	h->op = OP_PUBLISH_PREKEYS;
}

static void begin_claim(struct key_workload *all, struct key_account *h)
{
	struct keys_claim_request t = { .from = h->keys.account,
					.from_device = 1,
					.suites = 1 << 1 | 1 << 2 };

	h->target = &all->accounts[rand_below(&h->run->rand, KEY_ACCOUNTS)];
	if (!h->target->acked)
		return;
	h->since = h->target->acked;
	h->token = ++all->tokens;
	put_u32(t.token, h->token);
	t.account = h->target->keys.account;
	operation_cmd(keys_claim(&t, NULL), &h->bytes);
	h->op = OP_CLAIM;
}

static void begin_lookup(struct key_workload *all, struct key_account *h)
{
	h->target = &all->accounts[rand_below(&h->run->rand, KEY_ACCOUNTS)];
	h->since = h->target->acked;
	h->op = OP_LOOKUP;
}

static struct keylog_label_state *known_label(struct key_account *h)
{
	return &h->labels[h->target - h->run->keys->accounts];
}

static struct keylog_query lookup_query(struct key_account *h)
{
	return (struct keylog_query){ .label = keylog_account_label(h->target->keys.account),
				      .known = *known_label(h),
				      .from = h->pinned.size };
}

static void start_lookup(struct key_account *h, struct router_call *call)
{
	struct keylog_query q = lookup_query(h);

	h->lookup = (struct keys_log_prove_request){ .from = q.from,
						     .since = q.known.since,
						     .checked = q.known.checked,
						     .versions = q.known.versions,
						     .reuse = rand_below(&h->run->rand, 2) };
	keylog_label_text(&q.label, h->lookup.label);
	key_lookup_start(call, &h->lookup, NULL, NULL);
}

static void begin_op(struct key_workload *all, struct key_account *h)
{
	uint8_t mask = h->acked ? h->masks[h->acked] : 0;
	uint64_t choice = rand_below(&h->run->rand, 10);

	buf_clear(&h->bytes);
	if (!mask) /* the first list has device 1 and a random subset of the others */
		begin_list(h, (uint8_t)(1 | rand_below(&h->run->rand, 4) << 1));
	else if (!choice)
		begin_list(h, mask ^ (uint8_t)(2 << rand_below(&h->run->rand, 2)));
	else if (choice < 3)
		begin_prekeys(h);
	else if (choice < 5)
		begin_lookup(all, h);
	else
		begin_claim(all, h);
}

/* ---- responses ------------------------------------------------------------------------ */

static void check_key_unclaimed(struct key_account *h, uint32_t kind, uint32_t device, uint32_t id)
{
	uint64_t key = (uint64_t)kind << 40 | (uint64_t)device << 32 | id;
	uintptr_t previous = (uintptr_t)map_get(&h->target->claimed, key);

	if (previous && previous != h->token) {
		h->run->check.duplicated++;
		run_fail(h->run, "%s key %u of device %u was returned to claims %u and %u",
			 kind ? "KEM" : "one-time", id, device, (unsigned)previous, h->token);
	} else if (!previous) {
		AZ(map_put(&h->target->claimed, key, (void *)(uintptr_t)h->token));
		h->run->coverage.seen[COVER_KEY]++;
	}
}

static void check_claim(struct key_account *h, const struct fsm_result *res)
{
	struct keys_claim_response all = keys_claim_decode(0, res);
	struct keys_bundle item;
	struct prekey_bundle b;
	struct err e = { 0 };
	uint8_t mask = h->target == h; /* the claiming device gets no bundle for itself */

	while (keys_bundle_next(&all.bundles, &item)) {
		mask |= (uint8_t)(1 << (item.device - 1));
		if (!item.bundle.len)
			continue; /* the device has published no prekeys yet */
		if (prekey_bundle_decode(&b, item.bundle.data, item.bundle.len, &e)) {
			run_fail(h->run, "a bundle is malformed: %s", e.msg);
			return;
		}
		if (b.has_one_time)
			check_key_unclaimed(h, 0, b.device, b.one_time.id);
		if (b.kem.kind == PREKEY_ONE_TIME)
			check_key_unclaimed(h, 1, b.device, b.kem.id);
	}
	if (all.list_epoch < h->since || all.list_epoch > h->target->keys.list.epoch ||
	    mask != h->target->masks[all.list_epoch])
		run_fail(h->run, "a claim returned devices %#x of list %u, and began at list %u",
			 mask, all.list_epoch, h->since);
}

static void check_lookup(struct key_account *h, const struct fsm_result *res)
{
	struct keys_log_prove_response found = keys_log_prove_decode(0, res);
	struct keylog_head head = { .size = found.tree.size };
	struct keylog_query q = lookup_query(h);
	struct keys_signed_list latest = { 0 };
	uint8_t hash[SHA256_LEN] = { 0 };
	struct keylog_result proven;
	struct err e = { 0 };

	memcpy(head.root, found.tree.root, sizeof head.root);
	if (keys_signed_list_next(&found.lists, &latest))
		sha256(latest.list.data, latest.list.len, hash);
	if (keylog_verify(&proven, found.proof, &q, &head, h->pinned.root, head.root, &e))
		run_fail(h->run, "a lookup has an invalid proof: %s", e.msg);
	else if (memcmp(hash, keylog_last_value(&proven), sizeof hash) != 0)
		run_fail(h->run, "a lookup returned another list than version %u in the key log",
			 proven.state.versions);
	else if (proven.state.versions < h->since)
		run_fail(h->run, "a lookup proved list %u, and began at list %u",
			 proven.state.versions, h->since);
	h->pinned = head;
	*known_label(h) = proven.state;
}

static void on_response(struct router_call *call, int status, const struct fsm_result *res)
{
	struct key_account *h = call->arg;

	router_free(call->router, call);
	h->in_flight = false;
	if (status || res->status == ST_DISK_FULL)
		return;
	if ((h->op == OP_PUBLISH_PREKEYS && (res->status == ST_TOO_LARGE || !res->status)) ||
	    (h->op == OP_CLAIM && res->status == ST_PREKEYS_EMPTY)) {
		; /* Expected: the prekeys were stored, or the pool is full or empty. */
	} else if (res->status) {
		run_fail(h->run, "a key request of account %016" PRIx64 " was rejected: %s",
			 h->keys.account, status_problem(res->status));
	} else if (h->op == OP_PUBLISH_LIST) {
		h->acked = h->keys.list.epoch;
		h->run->coverage.seen[COVER_LIST]++;
	} else if (h->op == OP_LOOKUP) {
		check_lookup(h, res);
	} else {
		check_claim(h, res);
	}
	h->run->check.workload_responses++;
	h->op = OP_NONE;
}

static void send_request(struct key_account *h, struct sim_node *sn)
{
	struct router_call *call = router_alloc(&sn->route);

	if (!call)
		return;
	AZ(router_append_body(&sn->route, call, h->bytes.data, h->bytes.len));
	call->id = h->op >= OP_CLAIM ? h->target->keys.account : h->keys.account;
	call->cmd = (struct cmd){ .type = CMD_OPERATION,
				  .account = call->id,
				  .bytes = call->body.data,
				  .bytes_len = (uint32_t)call->body.len };
	call->cb = on_response;
	call->arg = h;
	h->in_flight = true;
	h->node = sn->id;
	h->generation = sn->generation;
	if (h->op == OP_LOOKUP)
		start_lookup(h, call);
	else
		AZ(router_propose(&sn->route, call));
	sim_cluster_poll(&h->run->cluster, sn->id);
}

static void on_tick(void *arg)
{
	struct run *r = arg;
	unsigned i;

	if (r->over)
		return;
	for (i = 0; i < KEY_ACCOUNTS; i++) {
		struct key_account *h = &r->keys->accounts[i];
		struct sim_node *sn = &r->cluster.nodes[h->node];

		if (h->in_flight && sn->node && sn->generation == h->generation)
			continue;
		h->in_flight = false;
		if (h->op == OP_NONE && !r->quiet && !rand_below(&r->rand, 4))
			begin_op(r->keys, h);
		sn = &r->cluster.nodes[1 + rand_below(&r->rand, r->cluster.cfg.nodes)];
		if (h->op != OP_NONE && sn->node && !sn->stopping)
			send_request(h, sn);
	}
	sim_after(&r->cluster.sim, -1, TICK_US, on_tick, r);
}

/* ---- workload interface --------------------------------------------------------------- */

void key_workload_init(struct run *r)
{
	unsigned i, k;

	r->keys = xcalloc(1, sizeof *r->keys);
	for (i = 0; i < KEY_ACCOUNTS; i++) {
		struct key_account *h = &r->keys->accounts[i];

		h->run = r;
		h->node = 1;
		map_init(&h->claimed);
		keychain_init(&h->all, group_workload_account(r, i + 1));
		for (k = 1; k <= KEY_WORKLOAD_DEVICES; k++)
			keychain_add(&h->all, k);
		h->keys = h->all;
	}
}

uint64_t key_workload_account(const struct run *r, unsigned i)
{
	return r->keys && i < KEY_ACCOUNTS ? r->keys->accounts[i].keys.account : 0;
}

void key_workload_start(struct run *r)
{
	if (r->keys)
		sim_after(&r->cluster.sim, -1, TICK_US, on_tick, r);
}

/* Returns true if the key log has logged the last list. */
static bool is_logged(const struct run *r, const struct key_account *h)
{
	struct keylog_label label = keylog_account_label(h->keys.account);
	uint8_t path[SHA256_LEN], value[SHA256_LEN];

	keylog_label_path(&label, path);
	for (unsigned id = 1; id <= r->cluster.cfg.nodes; id++) {
		struct node *n = r->cluster.nodes[id].node;
		struct fsm *m = n && node_leads(n, KEYLOG_SHARD) ? node_local_fsm(n, KEYLOG_SHARD) :
								   NULL;

		if (m && keylog_store_latest(m, path, keylog_store_size(m), value) == h->acked)
			return true;
	}
	return false;
}

bool key_workload_converged(const struct run *r)
{
	unsigned i;

	for (i = 0; r->keys && i < KEY_ACCOUNTS; i++)
		if (r->keys->accounts[i].op != OP_NONE || !is_logged(r, &r->keys->accounts[i]))
			return false;
	return true;
}

uint32_t key_workload_notice_count(const struct run *r, uint64_t account)
{
	unsigned i;

	for (i = 0; i < KEY_ACCOUNTS; i++)
		if (r->keys->accounts[i].keys.account == account)
			return r->keys->accounts[i].acked +
			       (uint32_t)__builtin_popcount(r->keys->accounts[i].dropped);
	return 0;
}

void key_workload_check_end(struct run *r)
{
	unsigned i;

	for (i = 0; r->keys && i < KEY_ACCOUNTS; i++) {
		struct key_account *h = &r->keys->accounts[i];
		struct node *n = r->cluster.nodes[1].node;
		uint32_t shard = node_shard_of(n, h->keys.account);
		struct keys_get_lists_response res;

		if (!run_replica_healthy(r, 1, shard))
			continue;
		res = READ(&node_shard(n, shard)->fsm, keys_get_lists, h->keys.account, 0);
		if (res.status < 0 || (h->acked && res.epoch != h->acked))
			run_fail(r,
				 "list %u of account %016" PRIx64 " was acknowledged, "
				 "but the newest is %u",
				 h->acked, h->keys.account, res.epoch);
	}
}

void key_workload_release(struct run *r)
{
	unsigned i;

	for (i = 0; r->keys && i < KEY_ACCOUNTS; i++) {
		buf_release(&r->keys->accounts[i].bytes);
		map_release(&r->keys->accounts[i].claimed);
		free(r->keys->accounts[i].masks);
	}
	free(r->keys);
}

bool key_workload_dropped(const struct run *r, uint64_t account, uint32_t device)
{
	for (unsigned i = 0; r->keys && i < KEY_ACCOUNTS; i++)
		if (r->keys->accounts[i].keys.account == account)
			return r->keys->accounts[i].dropped >> (device - 1) & 1;
	return false;
}
