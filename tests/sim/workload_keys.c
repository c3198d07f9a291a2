/* Some of who writes to groups have devices, and keys in the directory: they list and drop
 * devices, publish prekeys, and take those of each other, each one thing at a time, by way
 * of whatever node is up, until it is answered.
 *
 * No one-time key may ever reach two takes.  A take shows a device list that was in force
 * at some time since it began, whole.  In the end the last list that was acknowledged is
 * the newest. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "services/keys/keys.h"
#include "consensus/node_core.h"
#include "services/service.h"
#include "tests/lib/keychain.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum { HOLDERS = 3, TICK_US = 20000, ONES = 8, KEMS = 2 };

enum doing { IDLE, LISTS, PUBLISHES, TAKES };

struct holder {
	struct run *run;
	struct keychain keys; /* of[]: those that are listed */
	struct keychain all;  /* of[]: every device */
	uint8_t *masks;	      /* devices of each list, by epoch */
	uint32_t acked;	      /* epoch of the newest list that was acknowledged */
	enum doing doing;
	bool asked;
	unsigned node, life;
	struct holder *of;     /* TAKES: whose, */
	uint32_t since, token; /* from this epoch on */
	struct buf bytes;      /* of the command */
	struct map taken;      /* kind, device, id -> token */
};

struct holders {
	struct holder of[HOLDERS];
	uint32_t tokens;
};

/* ---- what they do ------------------------------------------------------------------- */

static void list_some(struct holder *h, uint8_t mask)
{
	struct buf list = BUF_INIT;
	unsigned i;

	h->keys.n = 0;
	for (i = 0; i < h->all.n; i++)
		if (mask >> i & 1)
			h->keys.of[h->keys.n++] = h->all.of[i];
	keychain_list(&h->keys, &list);
	h->masks = xrealloc(h->masks, h->keys.list.epoch + 1);
	h->masks[h->keys.list.epoch] = mask;
	keys_list_put(&h->bytes, list.data, list.len);
	buf_release(&list);
	h->doing = LISTS;
}

static void publish_some(struct holder *h)
{
	uint32_t device = h->keys.of[rand_below(&h->run->rand, h->keys.n)].number;
	struct buf keys = BUF_INIT;
	struct keys_publish p;

	keychain_prekeys(&h->keys, device, ONES, KEMS, &keys);
	p = (struct keys_publish){ keychain_identity(&h->keys, device), keys.data,
				   (uint32_t)keys.len };
	keys_publish_put(&h->bytes, &p);
	buf_release(&keys);
	h->doing = PUBLISHES;
	h->token = device;
}

static void take_some(struct holders *all, struct holder *h)
{
	struct keys_claim t = { .from = h->keys.account,
				.from_device = 1,
				.suites = 1 << 1 | 1 << 2 };

	h->of = &all->of[rand_below(&h->run->rand, HOLDERS)];
	if (!h->of->acked)
		return;
	h->since = h->of->acked;
	h->token = ++all->tokens;
	put_u32(t.token, h->token);
	keys_claim_put(&h->bytes, &t);
	h->doing = TAKES;
}

static void begin(struct holders *all, struct holder *h)
{
	uint8_t mask = h->acked ? h->masks[h->acked] : 0;
	uint64_t dice = rand_below(&h->run->rand, 8);

	buf_clear(&h->bytes);
	if (!mask) /* the first device, and perhaps others */
		list_some(h, (uint8_t)(1 | rand_below(&h->run->rand, 4) << 1));
	else if (!dice)
		list_some(h, mask ^ (uint8_t)(2 << rand_below(&h->run->rand, 2)));
	else if (dice < 3)
		publish_some(h);
	else
		take_some(all, h);
}

/* ---- what they are told --------------------------------------------------------------- */

static void key_given(struct holder *h, uint32_t kind, uint32_t device, uint32_t id)
{
	uint64_t key = (uint64_t)kind << 40 | (uint64_t)device << 32 | id;
	uintptr_t was = (uintptr_t)map_get(&h->of->taken, key);

	if (was && was != h->token) {
		h->run->check.duplicated++;
		run_fail(h->run, "%s key %u of device %u went to takes %u and %u",
			 kind ? "KEM" : "one-time", id, device, (unsigned)was, h->token);
	} else if (!was) {
		AZ(map_put(&h->of->taken, key, (void *)(uintptr_t)h->token));
		h->run->coverage.seen[COVER_KEY]++;
	}
}

static void taken(struct holder *h, const struct result *res)
{
	struct keys_bundles all;
	struct prekey_bundle b;
	struct err e = { 0 };
	uint8_t mask = h->of == h; /* a device takes none of its own */
	uint32_t i;

	if (keys_bundles_get(&all, res->records, res->records_len)) {
		run_fail(h->run, "a take has a malformed answer");
		return;
	}
	for (i = 0; i < all.n; i++) {
		mask |= (uint8_t)(1 << (all.devices[i].device - 1));
		if (!all.devices[i].len)
			continue; /* nothing was published for it yet */
		if (prekey_bundle_decode(&b, all.devices[i].bytes, all.devices[i].len, &e)) {
			run_fail(h->run, "a bundle is malformed: %s", e.msg);
			return;
		}
		if (b.has_one_time)
			key_given(h, 0, b.device, b.one_time.id);
		if (b.kem.kind == PREKEY_ONE_TIME)
			key_given(h, 1, b.device, b.kem.id);
	}
	if (all.epoch < h->since || all.epoch > h->of->keys.list.epoch ||
	    mask != h->of->masks[all.epoch])
		run_fail(h->run, "a take shows devices %#x by list %u, asked since %u", mask,
			 all.epoch, h->since);
}

static void on_answer(struct router_call *call, int status, const struct result *res)
{
	struct holder *h = call->arg;

	router_free(call->router, call);
	h->asked = false;
	if (status || res->status == ST_DISK_FULL)
		return;
	if ((h->doing == PUBLISHES && (res->status == ST_TOO_LARGE || !res->status)) ||
	    (h->doing == TAKES && res->status == ST_PREKEYS_EMPTY)) {
		; /* there are enough, or they are there; or none were published */
	} else if (res->status) {
		run_fail(h->run, "holder %016" PRIx64 " is refused: %s", h->keys.account,
			 status_problem(res->status));
	} else if (h->doing == LISTS) {
		h->acked = h->keys.list.epoch;
		h->run->coverage.seen[COVER_LIST]++;
	} else {
		taken(h, res);
	}
	h->run->check.chats++;
	h->doing = IDLE;
}

static void ask(struct holder *h, struct world_node *wn)
{
	struct router_call *call = router_alloc(&wn->route);

	if (!call)
		return;
	AZ(router_append_body(&wn->route, call, h->bytes.data, h->bytes.len));
	call->id = h->doing == TAKES ? h->of->keys.account : h->keys.account;
	call->cmd = (struct cmd){ .type = CMD_KEYS,
				  .account = call->id,
				  .device = h->doing == PUBLISHES ? h->token : 1,
				  .bytes = call->body.data,
				  .bytes_len = (uint32_t)call->body.len };
	call->cb = on_answer;
	call->arg = h;
	h->asked = true;
	h->node = wn->id;
	h->life = wn->life;
	AZ(router_propose(&wn->route, call));
	world_poke(&h->run->world, wn->id);
}

static void on_tick(void *arg)
{
	struct run *r = arg;
	unsigned i;

	if (r->over)
		return;
	for (i = 0; i < HOLDERS; i++) {
		struct holder *h = &r->holders->of[i];
		struct world_node *wn = &r->world.nodes[h->node];

		if (h->asked && wn->node && wn->life == h->life)
			continue;
		h->asked = false;
		if (h->doing == IDLE && !r->quiet && !rand_below(&r->rand, 4))
			begin(r->holders, h);
		wn = &r->world.nodes[1 + rand_below(&r->rand, r->world.cfg.nodes)];
		if (h->doing != IDLE && wn->node && !wn->stopping)
			ask(h, wn);
	}
	sim_after(&r->world.sim, -1, TICK_US, on_tick, r);
}

/* ---- for the run ---------------------------------------------------------------------- */

void holders_init(struct run *r)
{
	unsigned i, k;

	r->holders = xcalloc(1, sizeof *r->holders);
	for (i = 0; i < HOLDERS; i++) {
		struct holder *h = &r->holders->of[i];

		h->run = r;
		h->node = 1;
		map_init(&h->taken);
		keychain_init(&h->all, chats_account(r, i + 1));
		for (k = 1; k <= HOLDER_DEVICES; k++)
			keychain_add(&h->all, k, k != 2);
		h->keys = h->all;
	}
}

uint64_t holders_account(const struct run *r, unsigned i)
{
	return r->holders && i < HOLDERS ? r->holders->of[i].keys.account : 0;
}

void holders_start(struct run *r)
{
	if (r->holders)
		sim_after(&r->world.sim, -1, TICK_US, on_tick, r);
}

bool holders_level(const struct run *r)
{
	unsigned i;

	for (i = 0; r->holders && i < HOLDERS; i++)
		if (r->holders->of[i].doing != IDLE)
			return false;
	return true;
}

uint32_t holders_lists(const struct run *r, uint64_t account)
{
	unsigned i;

	for (i = 0; i < HOLDERS; i++)
		if (r->holders->of[i].keys.account == account)
			return r->holders->of[i].acked;
	return 0;
}

void holders_end(struct run *r)
{
	unsigned i;

	for (i = 0; r->holders && i < HOLDERS; i++) {
		struct holder *h = &r->holders->of[i];
		struct node *n = r->world.nodes[1].node;
		uint32_t shard = node_shard_of(n, h->keys.account);
		struct query q = { .type = QUERY_KEYS, .account = h->keys.account };
		struct result res = { 0 };
		struct buf out = BUF_INIT;
		struct err e = { 0 };

		keys_query(q.key, KEYS_Q_LISTS, 0);
		q.key_len = KEYS_QUERY_LEN;
		if (run_sound(r, 1, shard) &&
		    (services_query_local(&node_shard(n, shard)->fsm, &q, &res, &out, &e) ||
		     (h->acked && res.epoch != h->acked)))
			run_fail(r,
				 "list %u of account %016" PRIx64 " was acknowledged, "
				 "the newest is %u",
				 h->acked, h->keys.account, res.epoch);
		buf_release(&out);
	}
}

void holders_release(struct run *r)
{
	unsigned i;

	for (i = 0; r->holders && i < HOLDERS; i++) {
		buf_release(&r->holders->of[i].bytes);
		map_release(&r->holders->of[i].taken);
		free(r->holders->of[i].masks);
	}
	free(r->holders);
}
