/* Those who hold keys (workload_keys.c) upload files too: they create, finish and drop, one thing
 * at a time each, by way of whatever node is up, until it is answered.  Each node collects
 * what is over, and brings what is final to an origin (media/service.h): two simulated
 * stores, of which the second one fails, answers late, loses answers, and is down at times.
 *
 * Each knows what its account has, so it knows when a quota must refuse.  In the end every
 * file that was reported final, and not dropped since, is; the counts are those of the
 * rows; and both stores have these files and nothing else. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "media/command.h"
#include "consensus/node_core.h"
#include "consensus/cluster/time_sync.h"
#include "media/service.h"
#include "media/cdn/origin.h"
#include "services/service.h"
#include "tests/lib/media_store_sim.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum { UPLOADERS = 3, FILES = 12, TICK_US = 50000, QUOTA = 1000, OBJECTS = 4, DEPOT_US = 100000 };

struct file {
	uint8_t id[MEDIA_ID];
	uint64_t size;
	enum media_state state; /* as it was told */
};

struct uploader {
	struct run *run;
	uint64_t account;
	struct file files[FILES];
	struct file *on; /* what is being done to it; NULL: nothing */
	enum media_op op;
	bool asked;
	unsigned node, life;
};

struct files {
	struct rand rand; /* its own: other draws stay as they were */
	struct uploader of[UPLOADERS];
	struct conf conf; /* of depots */
	struct media_service *depots[WORLD_NODES_MAX + 1];
	struct store_sim store, origin;
};

static const uint8_t digest[SHA256_LEN];

static void sum(const struct uploader *u, uint64_t *bytes, uint32_t *objects)
{
	unsigned i;

	*bytes = *objects = 0;
	for (i = 0; i < FILES; i++)
		if (u->files[i].state == MEDIA_PENDING || u->files[i].state == MEDIA_FINAL) {
			*bytes += u->files[i].size;
			++*objects;
		}
}

/* The bytes come before the row that says so. */
static void bring(struct files *all, const struct file *f)
{
	char name[MEDIA_NAME_SIZE];

	media_id_format(name, f->id);
	store_sim_put(&all->store, name, f->size, digest);
}

static void begin(struct files *all, struct uploader *u)
{
	struct file *f = &u->files[rand_below(&all->rand, FILES)];

	u->on = f;
	switch (f->state) {
	case MEDIA_NONE:
		u->op = MEDIA_CREATE;
		media_id_generate(f->id, u->account, &all->rand);
		f->size = rand_below(&all->rand, QUOTA / 2);
		break;
	case MEDIA_PENDING:
		u->op = rand_below(&all->rand, 4) ? MEDIA_FINISH : MEDIA_DROP;
		if (u->op == MEDIA_FINISH)
			bring(all, f);
		break;
	case MEDIA_FINAL:
		u->op = rand_below(&all->rand, 4) ? MEDIA_SWEEP :
			rand_below(&all->rand, 8) ? MEDIA_DROP :
						    MEDIA_REQUEUE;
		break;
	case MEDIA_PENDING_DELETE: /* the collectors see to it */
	case MEDIA_ORIGIN_DELETE:
		f->state = MEDIA_NONE;
		u->on = NULL;
		break;
	}
}

static void created(struct uploader *u, const struct result *res)
{
	uint64_t bytes;
	uint32_t objects;
	bool fits;

	sum(u, &bytes, &objects);
	fits = bytes + u->on->size <= QUOTA && objects < OBJECTS;
	if (res->status != (fits ? ST_OK : ST_MEDIA_QUOTA))
		run_fail(u->run, "%" PRIu64 " bytes beside %" PRIu64 " in %u files: %s",
			 u->on->size, bytes, objects, status_problem(res->status));
	if (!res->status)
		u->on->state = MEDIA_PENDING;
}

static void on_answer(struct router_call *call, int status, const struct result *res)
{
	struct uploader *u = call->arg;
	struct file *f = u->on;

	router_free(call->router, call);
	u->asked = false;
	if (status || res->status == ST_DISK_FULL)
		return;
	if (u->op == MEDIA_CREATE) {
		created(u, res);
	} else if (u->op == MEDIA_DROP && res->status == ST_NOT_FOUND) {
		f->state =
			MEDIA_PENDING_DELETE; /* its answer was lost, and it has been collected */
	} else if (res->status) {
		run_fail(u->run, "a file is refused operation %d: %s", (int)u->op,
			 status_problem(res->status));
	} else if (u->op == MEDIA_FINISH) {
		f->state = MEDIA_FINAL;
		u->run->coverage.seen[COVER_FILE]++;
	} else if (u->op == MEDIA_DROP) {
		f->state = MEDIA_PENDING_DELETE;
	} else if (u->op == MEDIA_REQUEUE) {
		if (res->n != 1)
			run_fail(u->run, "a final file cannot be brought anew");
	} else if (res->records_len != 1 || res->records[0]) {
		run_fail(u->run, "the bytes of a final file may go");
	}
	u->run->check.chats++;
	u->on = NULL;
}

static void ask(struct uploader *u, struct world_node *wn)
{
	struct router_call *call = router_alloc(&wn->route);
	struct media_cmd x = { .op = u->op,
			       .epoch = 1,
			       .n = 1,
			       .size = u->on->size,
			       .ttl_s = u->op <= MEDIA_FINISH ? MEDIA_TTL_MAX_S : 0,
			       .ids = u->on->id };
	struct buf b = BUF_INIT;

	if (!call)
		return;
	if (u->op == MEDIA_CREATE) {
		x.digest = digest;
		x.quota = QUOTA;
		x.objects = OBJECTS;
	}
	media_encode(&b, &x);
	AZ(router_append_body(&wn->route, call, b.data, b.len));
	buf_release(&b);
	/* The collector knows nothing but names. */
	call->id = u->op >= MEDIA_SWEEP ? media_routing_key(u->on->id) : u->account;
	call->cmd = (struct cmd){ .type = CMD_MEDIA,
				  .account = u->account,
				  .device = 1,
				  .bytes = call->body.data,
				  .bytes_len = (uint32_t)call->body.len };
	call->cb = on_answer;
	call->arg = u;
	u->asked = true;
	u->node = wn->id;
	u->life = wn->life;
	AZ(router_propose(&wn->route, call));
	world_poke(&u->run->world, wn->id);
}

/* ---- the origin ------------------------------------------------------------------------ */

static void ask_machine(struct fsm *m, uint64_t account, const uint8_t *key, uint8_t n,
			struct buf *out)
{
	struct query q = { .type = QUERY_MEDIA, .account = account, .key_len = n };
	struct result res;
	struct err e = { 0 };

	memcpy(q.key, key, n);
	AZ(services_query_local(m, &q, &res, out, &e));
}

/* Its shard's leader has given it up. */
static bool is_stuck(struct run *r, const struct uploader *u, const struct file *f)
{
	uint8_t key[1 + MEDIA_ID] = { MEDIA_QUERY_LOCATIONS };
	struct buf out = BUF_INIT;
	bool stuck = false;
	unsigned n;

	memcpy(key + 1, f->id, MEDIA_ID);
	for (n = 1; n <= r->world.cfg.nodes && !stuck; n++) {
		struct node *node = r->world.nodes[n].node;
		uint32_t shard = node ? node_shard_of(node, u->account) : 0;

		if (!node || !chaos_leads(r, n, shard))
			continue;
		buf_clear(&out);
		ask_machine(&node_shard(node, shard)->fsm, u->account, key, sizeof key, &out);
		stuck = out.data[0] == LOCATION_STUCK;
	}
	buf_release(&out);
	return stuck;
}

/* An operator has mended what was wrong with them. */
static void retry(struct run *r, struct uploader *u)
{
	unsigned i;

	for (i = 0; i < FILES && !u->on; i++)
		if (u->files[i].state == MEDIA_FINAL && is_stuck(r, u, &u->files[i])) {
			u->on = &u->files[i];
			u->op = MEDIA_REQUEUE;
			r->coverage.seen[COVER_STUCK]++;
		}
}

static void on_depot(void *arg)
{
	struct world_node *wn = arg;
	struct run *r = wn->world->arg;
	struct media_service *d = r->files->depots[wn->id];

	if (r->over)
		return;
	if (d && !wn->frozen && !wn->ended && !wn->stopping)
		media_service_tick(d, clock_ms(&wn->clock));
	sim_after(&r->world.sim, (int)wn->id, DEPOT_US, on_depot, wn);
}

void files_node(struct run *r, unsigned node)
{
	struct world_node *wn = &r->world.nodes[node];
	struct origin_config o = { .node = wn->node,
				   .clock = node_clock(wn->node),
				   .retry_ms = 200,
				   .retry_max_ms = 2000 };

	if (!r->files)
		return;
	o.from = store_sim_of(&r->files->store, node);
	o.to = store_sim_of(&r->files->origin, node);
	r->files->depots[node] = media_service_attach(&r->files->conf, &o);
}

void files_node_down(struct run *r, unsigned node)
{
	if (r->files && r->files->depots[node])
		media_service_detach(r->files->depots[node], true);
	if (r->files)
		r->files->depots[node] = NULL;
}

/* Now and then nothing gets there for a while. */
static void weather(struct run *r)
{
	struct store_sim *o = &r->files->origin;

	if (!rand_below(&r->files->rand, o->down ? 40 : 400))
		o->down = !o->down;
}

/* ---- ticks ----------------------------------------------------------------------------- */

static void on_tick(void *arg)
{
	struct run *r = arg;
	struct files *all = r->files;
	unsigned i;

	if (r->over)
		return;
	if (!r->quiet)
		weather(r);
	for (i = 0; i < UPLOADERS; i++) {
		struct uploader *u = &all->of[i];
		struct world_node *wn = &r->world.nodes[u->node];

		if (u->asked && wn->node && wn->life == u->life)
			continue;
		u->asked = false;
		if (!u->on && !r->quiet && !rand_below(&all->rand, 3))
			begin(all, u);
		if (!u->on && r->quiet)
			retry(r, u);
		wn = &r->world.nodes[1 + rand_below(&all->rand, r->world.cfg.nodes)];
		if (u->on && wn->node && !wn->stopping)
			ask(u, wn);
	}
	sim_after(&r->world.sim, -1, TICK_US, on_tick, r);
}

/* ---- for the run ---------------------------------------------------------------------- */

void files_start(struct run *r)
{
	unsigned i;

	if (!r->holders)
		return;
	r->files = xcalloc(1, sizeof *r->files);
	rand_seeded(&r->files->rand, r->p.world.seed ^ 0x66696c6573);
	r->files->conf.media.gc_interval_s = r->files->conf.media.orphan_scan_interval_s = 1;
	r->files->conf.media.origin_max_attempts = 4;
	store_sim_init(&r->files->store, &r->world.sim, r->p.world.seed * 5 + 1);
	store_sim_init(&r->files->origin, &r->world.sim, r->p.world.seed * 5 + 2);
	r->files->origin.delay_max_us = 1 + rand_below(&r->files->rand, 2000000);
	r->files->origin.fails = r->files->origin.lost = 100;
	r->files->origin.poison = 1;
	for (i = 1; i <= r->world.cfg.nodes; i++) {
		if (r->world.nodes[i].node)
			files_node(r, i);
		sim_after(&r->world.sim, (int)i, DEPOT_US, on_depot, &r->world.nodes[i]);
	}
	for (i = 0; i < UPLOADERS; i++) {
		r->files->of[i].run = r;
		r->files->of[i].node = 1;
		r->files->of[i].account = holders_account(r, i);
		AN(r->files->of[i].account);
	}
	sim_after(&r->world.sim, -1, TICK_US, on_tick, r);
}

void files_heal(struct run *r)
{
	struct store_sim *o = r->files ? &r->files->origin : NULL;

	if (!o)
		return;
	o->fails = o->lost = o->poison = 0;
	o->down = false;
	o->delay_max_us = 20000;
}

bool files_answered(const struct run *r)
{
	unsigned i;

	for (i = 0; r->files && i < UPLOADERS; i++)
		if (r->files->of[i].on)
			return false;
	return true;
}

static uint8_t state_in(struct fsm *m, uint64_t account, const uint8_t id[MEDIA_ID])
{
	uint8_t key[1 + MEDIA_ID] = { MEDIA_QUERY_STATES }, state;
	struct buf out = BUF_INIT;

	memcpy(key + 1, id, MEDIA_ID);
	ask_machine(m, account, key, sizeof key, &out);
	state = out.data[0];
	buf_release(&out);
	return state;
}

/* An object has left the stores, and its shard has yet to hear of it. */
static bool any_leaves(const struct run *r)
{
	unsigned i, n;

	for (i = 0; i < UPLOADERS * FILES; i++) {
		const struct uploader *u = &r->files->of[i / FILES];

		for (n = 1; n <= r->world.cfg.nodes; n++) {
			struct node *node = r->world.nodes[n].node;
			uint32_t shard = node ? node_shard_of(node, u->account) : 0;

			if (node && run_sound(r, n, shard) &&
			    state_in(&node_shard(node, shard)->fsm, u->account,
				     u->files[i % FILES].id) >= MEDIA_PENDING_DELETE)
				return true;
		}
	}
	return false;
}

/* Both stores have what is final, and nothing else. */
bool files_level(const struct run *r)
{
	const struct files *all = r->files;
	unsigned i, k, n = 0;
	char name[MEDIA_NAME_SIZE];

	if (!all)
		return true;
	for (i = 0; i < UPLOADERS * FILES; i++) {
		const struct file *f = &all->of[i / FILES].files[i % FILES];

		if (f->state != MEDIA_FINAL)
			continue;
		media_id_format(name, f->id);
		k = !!store_sim_find(&all->store, name) + !!store_sim_find(&all->origin, name);
		if (k != 2)
			return false;
		n++;
	}
	return files_answered(r) && all->store.n == n && all->origin.n == n && !any_leaves(r);
}

static void uploader_end(struct uploader *u, struct fsm *m)
{
	uint8_t key = MEDIA_QUERY_USAGE;
	struct buf out = BUF_INIT;
	uint64_t bytes;
	uint32_t objects;
	unsigned i;

	for (i = 0; i < FILES; i++) {
		enum media_state told = u->files[i].state;
		uint8_t state = state_in(m, u->account, u->files[i].id);

		/* What was dropped has been collected. */
		if (state != (told == MEDIA_PENDING_DELETE ? MEDIA_NONE : told))
			run_fail(u->run, "a file was told to be in state %d, and is in %u",
				 (int)told, state);
	}
	sum(u, &bytes, &objects);
	ask_machine(m, u->account, &key, 1, &out);
	if (get_u64(out.data) != bytes || get_u32(out.data + 8) != objects)
		run_fail(u->run, "%u files of %" PRIu64 " bytes are counted as %u of %" PRIu64,
			 objects, bytes, get_u32(out.data + 8), get_u64(out.data));
	buf_release(&out);
}

void files_end(struct run *r)
{
	unsigned i, n;

	if (r->files) {
		r->coverage.seen[COVER_PLACED] = r->files->origin.puts;
		r->coverage.seen[COVER_PLACED_AGAIN] = r->files->origin.again;
	}
	for (i = 0; r->files && i < UPLOADERS; i++)
		for (n = 1; n <= r->world.cfg.nodes; n++) {
			struct node *node = r->world.nodes[n].node;
			uint32_t shard;

			/* A damaged one may be late. */
			if (!world_up(&r->world, n) || r->world.nodes[n].rotten ||
			    r->world.nodes[n].wiped)
				continue;
			shard = node_shard_of(node, r->files->of[i].account);
			if (run_sound(r, n, shard))
				uploader_end(&r->files->of[i], &node_shard(node, shard)->fsm);
		}
}

/* While its nodes are there. */
void files_stop(struct run *r)
{
	unsigned i;

	if (!r->files)
		return;
	for (i = 1; i <= r->world.cfg.nodes; i++)
		if (r->files->depots[i])
			media_service_detach(r->files->depots[i], false);
}

void files_release(struct run *r)
{
	if (!r->files)
		return;
	store_sim_release(&r->files->store);
	store_sim_release(&r->files->origin);
	free(r->files);
}
