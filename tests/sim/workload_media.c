/* The media workload. The accounts of workload_keys.c create, finish and drop uploads, one
 * request at a time. Each node's media service (media/service.h) collects garbage and copies
 * finished objects from a simulated store to a simulated CDN origin, which fails, delays and
 * loses responses.
 *
 * Each uploader tracks its own files, so it can predict quota rejections. At the end, the shard's
 * file states and usage must match the uploader's, and both stores must hold exactly the files
 * that were finished and not dropped.
 *
 * The first uploader is under a hold for a part of the run. The store must keep each finished file
 * that it drops meanwhile, and the hold is released only when all of them have lost their names.
 *
 * An attempt with an unknown outcome can be applied late (decision 78). If it creates an upload
 * that was rejected or dropped meanwhile, that upload is abandoned and still counts. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/cluster/time_sync.h"
#include "consensus/fsm/policy.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "media/cdn/origin.h"
#include "media/metadata/command.h"
#include "media/service.h"
#include "services/account/account.h"
#include "services/service.h"
#include "tests/lib/fsm_driver.h"
#include "tests/lib/media_store_sim.h"
#include "tests/sim/run.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
	UPLOADERS = 3,
	FILES = 12,
	TICK_US = 50000,
	QUOTA_BYTES = 1000,
	QUOTA_OBJECTS = 4,
	SERVICE_TICK_US = 100000
};

struct file {
	uint8_t id[MEDIA_ID];
	uint64_t size;
	enum media_state state; /* according to the last response */
};

struct uploader {
	struct run *run;
	uint64_t account;
	struct file files[FILES];
	struct file *current; /* target of the current operation, or NULL if idle */
	enum { OP_CREATE, OP_FINISH, OP_DROP, OP_SWEEP, OP_REQUEUE } op;
	bool in_flight;
	bool must_keep;	      /* the operation drops a finished file while the hold is in force */
	struct buf uncertain; /* a struct file for each creation that had an unknown outcome */
	unsigned node, generation;
};

struct media_workload {
	struct rand rand; /* separate, so that this workload does not shift other draws */
	struct uploader uploaders[UPLOADERS];
	struct conf conf; /* configuration of the media services */
	struct media_service *services[SIM_NODES_MAX + 1];
	struct store_sim store, origin;
	/* The hold on the first uploader. It is in force from when every shard has it. */
	enum hold_phase hold;
	uint64_t place_us, release_us;
	struct buf kept; /* the IDs of the files that the hold must keep */
};

static const uint8_t digest[SHA256_LEN];

/* Returns UINT8_MAX if the replica does not own the account. */
static uint8_t query_file_state(struct fsm *m, const uint8_t id[MEDIA_ID])
{
	struct media_get_states_response res;

	if (!media_routing_key(id)) /* the file has no ID yet */
		return MEDIA_NONE;
	res = READ(m, media_get_states, { id, MEDIA_ID });
	AN(res.status >= 0);
	return res.status ? UINT8_MAX : res.states[0];
}

static bool is_live(const struct file *f)
{
	return f->state == MEDIA_PENDING || f->state == MEDIA_FINAL;
}

static bool is_uncertain(const struct uploader *u, const uint8_t id[MEDIA_ID])
{
	for (size_t at = 0; at < u->uncertain.len; at += sizeof(struct file))
		if (!memcmp(((const struct file *)(u->uncertain.data + at))->id, id, MEDIA_ID))
			return true;
	return false;
}

static void on_unknown_outcome(struct uploader *u)
{
	if (u->op == OP_CREATE && !is_uncertain(u, u->current->id))
		buf_put(&u->uncertain, u->current, sizeof *u->current);
}

static bool is_abandoned(const struct uploader *u, struct fsm *m, const uint8_t id[MEDIA_ID])
{
	for (const struct file *f = u->files; f < u->files + FILES; f++)
		if ((is_live(f) || f == u->current) && !memcmp(f->id, id, MEDIA_ID))
			return false;
	return is_uncertain(u, id) && query_file_state(m, id) == MEDIA_PENDING;
}

/* Includes the abandoned uploads that the replica `m` has, unless that is NULL. */
static void compute_usage(const struct uploader *u, struct fsm *m, uint64_t *bytes,
			  uint32_t *objects)
{
	*bytes = *objects = 0;
	for (const struct file *f = u->files; f < u->files + FILES; f++)
		if (is_live(f)) {
			*bytes += f->size;
			++*objects;
		}
	for (size_t at = 0; m && at < u->uncertain.len; at += sizeof(struct file)) {
		const struct file *f = (const struct file *)(u->uncertain.data + at);

		if (is_abandoned(u, m, f->id)) {
			*bytes += f->size;
			++*objects;
		}
	}
}

/* Stores a file's contents, which must exist before OP_FINISH is proposed. */
static void store_contents(struct media_workload *all, const struct file *f)
{
	char name[MEDIA_NAME_SIZE];

	media_id_format(name, f->id);
	store_sim_put(&all->store, name, f->size, digest);
}

static void begin_op(struct media_workload *all, struct uploader *u)
{
	bool held = u == all->uploaders && all->hold == HOLD_IN_FORCE;
	/* With few files, each goes through its whole life during the hold. */
	struct file *f = &u->files[rand_below(&all->rand, held ? 2 : FILES)];

	u->current = f;
	switch (f->state) {
	case MEDIA_NONE:
		u->op = OP_CREATE;
		media_id_generate(f->id, u->account, &all->rand);
		f->size = rand_below(&all->rand, QUOTA_BYTES / 2);
		break;
	case MEDIA_PENDING:
		u->op = rand_below(&all->rand, 4) ? OP_FINISH : OP_DROP;
		if (u->op == OP_FINISH)
			store_contents(all, f);
		break;
	case MEDIA_FINAL:
		u->op = rand_below(&all->rand, 4) ? OP_SWEEP :
			rand_below(&all->rand, 8) ? OP_DROP :
						    OP_REQUEUE;
		if (held && rand_below(&all->rand, 4))
			u->op = OP_DROP;
		u->must_keep = held && u->op == OP_DROP;
		break;
	case MEDIA_HELD_PENDING:
	case MEDIA_HELD:
		WRONG("an uploader does not know held copies");
	case MEDIA_PENDING_DELETE: /* garbage collection deletes the object; reuse the slot */
	case MEDIA_ORIGIN_DELETE:
		f->state = MEDIA_NONE;
		u->current = NULL;
		break;
	}
}

static bool current_file_fits(const struct uploader *u, struct fsm *m)
{
	uint64_t bytes;
	uint32_t objects;

	compute_usage(u, m, &bytes, &objects);
	return bytes + u->current->size <= QUOTA_BYTES && objects < QUOTA_OBJECTS;
}

static bool abandoned_uploads_fill_quota(const struct uploader *u)
{
	for (unsigned n = 1; n <= u->run->cluster.cfg.nodes; n++) {
		struct node *node = u->run->cluster.nodes[n].node;
		uint32_t shard = node ? node_shard_of(node, u->account) : 0;

		if (node && run_replica_healthy(u->run, n, shard) &&
		    !current_file_fits(u, &node_shard(node, shard)->fsm))
			return true;
	}
	return false;
}

static void check_create_result(struct uploader *u, const struct fsm_result *res)
{
	bool fits = current_file_fits(u, NULL) && !(res->status && abandoned_uploads_fill_quota(u));
	uint64_t bytes;
	uint32_t objects;

	compute_usage(u, NULL, &bytes, &objects);
	if (res->status != (fits ? ST_OK : ST_MEDIA_QUOTA))
		run_fail(u->run,
			 "wrong quota result for %" PRIu64 " bytes with %" PRIu64
			 " used by %u files: %s",
			 u->current->size, bytes, objects, status_problem(res->status));
	if (!res->status)
		u->current->state = MEDIA_PENDING;
}

static void on_response(struct router_call *call, int status, const struct fsm_result *res)
{
	struct uploader *u = call->arg;
	struct file *f = u->current;

	if (call->outcome_unknown)
		on_unknown_outcome(u);
	router_free(call->router, call);
	u->in_flight = false;
	if (status || res->status == ST_DISK_FULL)
		return;
	if (u->op == OP_CREATE) {
		check_create_result(u, res);
	} else if (u->op == OP_DROP && res->status == ST_NOT_FOUND) {
		/* An earlier attempt succeeded, and the file has already been collected. */
		f->state = MEDIA_PENDING_DELETE;
	} else if (res->status) {
		run_fail(u->run, "media operation %d was rejected: %s", (int)u->op,
			 status_problem(res->status));
	} else if (u->op == OP_FINISH) {
		f->state = MEDIA_FINAL;
		u->run->coverage.seen[COVER_FILE]++;
	} else if (u->op == OP_DROP) {
		f->state = MEDIA_PENDING_DELETE;
	} else if (u->op == OP_REQUEUE) {
		if (media_requeue_decode(0, res).requeued != 1)
			run_fail(u->run, "a finished file cannot be requeued for the origin");
	} else if (!bytes_equal(media_sweep_decode(0, res).deletable, bytes_of("", 1))) {
		run_fail(u->run, "a sweep reports a finished file as an orphan");
	}
	if (u->must_keep) {
		buf_put(&u->run->media->kept, f->id, MEDIA_ID);
		u->run->coverage.seen[COVER_HELD_FILE]++;
	}
	u->must_keep = false;
	u->run->check.workload_responses++;
	u->current = NULL;
}

static struct cmd next_command(const struct uploader *u)
{
	const struct caller caller = { u->account, 1, 1 };
	const uint8_t *id = u->current->id;

	switch (u->op) {
	case OP_CREATE:
		return OP_CMD(media_create, caller, { BYTES_16(id) }, u->current->size,
			      MEDIA_TTL_MAX_S, QUOTA_BYTES, QUOTA_OBJECTS, { BYTES_32(digest) },
			      .backup = false);
	case OP_FINISH:
		return OP_CMD(media_finish, u->account, { BYTES_16(id) }, MEDIA_TTL_MAX_S);
	case OP_DROP:
		return OP_CMD(media_drop, caller, { BYTES_16(id) });
	case OP_SWEEP:
		return OP_CMD(media_sweep, { id, MEDIA_ID });
	default:
		return OP_CMD(media_requeue, { id, MEDIA_ID });
	}
}

static void send_request(struct uploader *u, struct sim_node *sn)
{
	struct router_call *call = router_alloc(&sn->route);

	if (!call)
		return;
	call->cmd = next_command(u);
	AZ(router_append_body(&sn->route, call, call->cmd.bytes, call->cmd.bytes_len));
	call->cmd.bytes = call->body.data;
	/* Maintenance commands are routed by object ID, as the garbage collector routes them. */
	call->id = u->op >= OP_SWEEP ? media_routing_key(u->current->id) : u->account;
	call->cb = on_response;
	call->arg = u;
	u->in_flight = true;
	u->node = sn->id;
	u->generation = sn->generation;
	AZ(router_propose(&sn->route, call));
	sim_cluster_poll(&u->run->cluster, sn->id);
}

/* ---- the origin ------------------------------------------------------------------------ */

/* Returns true if the shard's leader has stopped retrying the file's copy to the origin. */
static bool is_stuck(struct run *r, const struct uploader *u, const struct file *f)
{
	bool stuck = false;
	unsigned n;

	for (n = 1; n <= r->cluster.cfg.nodes && !stuck; n++) {
		struct node *node = r->cluster.nodes[n].node;
		uint32_t shard = node ? node_shard_of(node, u->account) : 0;

		if (!node || !chaos_is_leader(r, n, shard))
			continue;
		stuck = READ(&node_shard(node, shard)->fsm, media_get_states, { f->id, MEDIA_ID })
				.locations[0] == LOCATION_STUCK;
	}
	return stuck;
}

/* Requeues one stuck file, as an operator would after fixing the origin. */
static void requeue_stuck_file(struct run *r, struct uploader *u)
{
	unsigned i;

	for (i = 0; i < FILES && !u->current; i++)
		if (u->files[i].state == MEDIA_FINAL && is_stuck(r, u, &u->files[i])) {
			u->current = &u->files[i];
			u->op = OP_REQUEUE;
			r->coverage.seen[COVER_STUCK]++;
		}
}

static void on_service_tick(void *arg)
{
	struct sim_node *sn = arg;
	struct run *r = sn->cluster->arg;
	struct media_service *d = r->media->services[sn->id];

	if (r->over)
		return;
	if (d && !sn->frozen && !sn->exited && !sn->stopping)
		media_service_tick(d, clock_ms(&sn->clock));
	sim_after(&r->cluster.sim, (int)sn->id, SERVICE_TICK_US, on_service_tick, sn);
}

void media_workload_node_started(struct run *r, unsigned node)
{
	struct sim_node *sn = &r->cluster.nodes[node];
	struct origin_config o = { .node = sn->node,
				   .clock = node_clock(sn->node),
				   .retry_ms = 200,
				   .retry_max_ms = 2000 };

	if (!r->media)
		return;
	o.from = store_sim_for_node(&r->media->store, node);
	o.to = store_sim_for_node(&r->media->origin, node);
	r->media->services[node] = media_service_attach(&r->media->conf, &o);
}

void media_workload_node_down(struct run *r, unsigned node)
{
	if (r->media && r->media->services[node])
		media_service_detach(r->media->services[node], true);
	if (r->media)
		r->media->services[node] = NULL;
}

/* Starts or ends an outage of the origin at random. */
static void toggle_origin_outage(struct run *r)
{
	struct store_sim *o = &r->media->origin;

	if (!rand_below(&r->media->rand, o->down ? 40 : 400))
		o->down = !o->down;
}

/* ---- the hold -------------------------------------------------------------------------- */

static void on_hold_changed(struct router_call *call, int status, const struct fsm_result *res)
{
	struct media_workload *all = call->arg;

	if (!status && all->hold == HOLD_PLACING && !res->status)
		all->hold = HOLD_PLACED;
	else if (!status && all->hold == HOLD_RELEASING && res->status == ST_NOT_FOUND)
		all->hold = HOLD_NONE;
	router_free(call->router, call);
}

static void change_hold(struct media_workload *all, struct sim_node *sn)
{
	struct router_call *call = router_alloc(&sn->route);
	struct buf hold = BUF_INIT;

	if (!call)
		return;
	hold_put(&hold, &(struct hold){ all->uploaders->account, "files",
					.released = all->hold == HOLD_RELEASING });
	call->cb = on_hold_changed;
	call->arg = all;
	call->shard = 0;
	if (router_start(&sn->route, call,
			 account_hold(&(struct account_hold_request){ buf_bytes(&hold) }, NULL)))
		router_free(&sn->route, call);
	buf_release(&hold);
	sim_cluster_poll(sn->cluster, sn->id);
}

/* Fails the run if a held file is lost. Returns true if none is available under its own name. A
 * held copy shares the first half of that name. */
static bool check_kept_files(struct run *r)
{
	const struct media_workload *all = r->media;
	char name[MEDIA_NAME_SIZE];
	bool concealed = true;

	for (size_t at = 0; at < all->kept.len; at += MEDIA_ID) {
		size_t i = 0;

		media_id_format(name, all->kept.data + at);
		while (i < all->store.n && memcmp(all->store.all[i].name, name, MEDIA_ID))
			i++;
		if (i == all->store.n)
			run_fail(r, "file %s was deleted in spite of a hold", name);
		if (store_sim_find(&all->store, name) || store_sim_find(&all->origin, name))
			concealed = false;
	}
	return concealed;
}

static void advance_hold(struct run *r)
{
	struct media_workload *all = r->media;
	struct sim_node *sn = &r->cluster.nodes[1 + rand_below(&all->rand, r->cluster.cfg.nodes)];
	uint64_t now_us = r->cluster.sim.now_us;
	struct fsm *m;

	if (all->hold == HOLD_IN_FORCE && check_kept_files(r) && now_us >= all->release_us &&
	    !all->uploaders->must_keep)
		all->hold = HOLD_RELEASING;
	if (now_us < all->place_us || !sn->node || sn->stopping || rand_below(&all->rand, 4))
		return;
	m = node_local_fsm(sn->node, 0);
	if (m && policy_holds(m, all->uploaders->account) &&
	    policy_status(m).distributed == policy_status(m).version) {
		if (all->hold == HOLD_PLACED)
			all->hold = HOLD_IN_FORCE;
		else if (all->hold == HOLD_NONE) /* a delayed retry has placed it again */
			all->hold = HOLD_RELEASING;
	}
	if (all->hold == HOLD_PLACING || all->hold == HOLD_RELEASING)
		change_hold(all, sn);
}

/* ---- ticks ----------------------------------------------------------------------------- */

static void on_tick(void *arg)
{
	struct run *r = arg;
	struct media_workload *all = r->media;
	unsigned i;

	if (r->over)
		return;
	if (!r->quiet)
		toggle_origin_outage(r);
	advance_hold(r);
	for (i = 0; i < UPLOADERS; i++) {
		struct uploader *u = &all->uploaders[i];
		struct sim_node *sn = &r->cluster.nodes[u->node];

		if (u->in_flight && sn->node && sn->generation == u->generation)
			continue;
		if (u->in_flight)
			on_unknown_outcome(u);
		u->in_flight = false;
		if (!u->current && !r->quiet && !rand_below(&all->rand, 3))
			begin_op(all, u);
		if (!u->current && r->quiet)
			requeue_stuck_file(r, u);
		sn = &r->cluster.nodes[1 + rand_below(&all->rand, r->cluster.cfg.nodes)];
		if (u->current && sn->node && !sn->stopping)
			send_request(u, sn);
	}
	sim_after(&r->cluster.sim, -1, TICK_US, on_tick, r);
}

/* ---- workload interface --------------------------------------------------------------- */

void media_workload_start(struct run *r)
{
	unsigned i;

	if (!r->keys)
		return;
	r->media = xcalloc(1, sizeof *r->media);
	rand_seeded(&r->media->rand, r->p.cluster.seed ^ 0x66696c6573);
	r->media->conf.media.gc_interval_s = r->media->conf.media.orphan_scan_interval_s = 1;
	r->media->conf.media.origin_max_attempts = 4;
	store_sim_init(&r->media->store, &r->cluster.sim, r->p.cluster.seed * 5 + 1);
	store_sim_init(&r->media->origin, &r->cluster.sim, r->p.cluster.seed * 5 + 2);
	r->media->origin.delay_max_us = 1 + rand_below(&r->media->rand, 2000000);
	r->media->origin.fail_permille = r->media->origin.lost_permille = 100;
	r->media->origin.failing_sixteenths = 1;
	r->media->store.fail_permille = r->media->store.lost_permille = 100;
	r->media->hold = HOLD_PLACING;
	r->media->place_us = r->cluster.sim.now_us + rand_below(&r->media->rand, r->p.chaos_us / 4);
	r->media->release_us = r->media->place_us + r->p.chaos_us / 2 +
			       rand_below(&r->media->rand, r->p.chaos_us / 2);
	for (i = 1; i <= r->cluster.cfg.nodes; i++) {
		if (r->cluster.nodes[i].node)
			media_workload_node_started(r, i);
		sim_after(&r->cluster.sim, (int)i, SERVICE_TICK_US, on_service_tick,
			  &r->cluster.nodes[i]);
	}
	for (i = 0; i < UPLOADERS; i++) {
		r->media->uploaders[i].run = r;
		r->media->uploaders[i].node = 1;
		r->media->uploaders[i].account = key_workload_account(r, i);
		AN(r->media->uploaders[i].account);
	}
	sim_after(&r->cluster.sim, -1, TICK_US, on_tick, r);
}

void media_workload_heal(struct run *r)
{
	struct store_sim *o = r->media ? &r->media->origin : NULL;

	if (!o)
		return;
	o->fail_permille = o->lost_permille = o->failing_sixteenths = 0;
	r->media->store.fail_permille = r->media->store.lost_permille = 0;
	o->down = false;
	o->delay_max_us = 20000;
}

bool media_workload_idle(const struct run *r)
{
	unsigned i;

	for (i = 0; r->media && i < UPLOADERS; i++)
		if (r->media->uploaders[i].current)
			return false;
	return true;
}

/* Returns true if any healthy replica has a file whose deletion is still in progress. */
static bool deletion_pending(const struct run *r)
{
	unsigned i, n;

	for (i = 0; i < UPLOADERS * FILES; i++) {
		const struct uploader *u = &r->media->uploaders[i / FILES];

		for (n = 1; n <= r->cluster.cfg.nodes; n++) {
			struct node *node = r->cluster.nodes[n].node;
			uint32_t shard = node ? node_shard_of(node, u->account) : 0;

			if (node && run_replica_healthy(r, n, shard) &&
			    query_file_state(&node_shard(node, shard)->fsm,
					     u->files[i % FILES].id) >= MEDIA_PENDING_DELETE)
				return true;
		}
	}
	return false;
}

/* Returns true if no work is pending and both stores hold exactly the finished files. */
bool media_workload_converged(const struct run *r)
{
	const struct media_workload *all = r->media;
	unsigned i, k, n = 0;
	char name[MEDIA_NAME_SIZE];

	if (!all)
		return true;
	for (i = 0; i < UPLOADERS * FILES; i++) {
		const struct file *f = &all->uploaders[i / FILES].files[i % FILES];

		if (f->state != MEDIA_FINAL)
			continue;
		media_id_format(name, f->id);
		k = !!store_sim_find(&all->store, name) + !!store_sim_find(&all->origin, name);
		if (k != 2)
			return false;
		n++;
	}
	return media_workload_idle(r) && all->hold == HOLD_NONE && all->store.n == n &&
	       all->origin.n == n && !deletion_pending(r);
}

static void check_uploader(struct uploader *u, struct fsm *m)
{
	struct media_get_usage_response usage = READ(m, media_get_usage, u->account);
	uint64_t bytes;
	uint32_t objects;
	unsigned i;

	for (i = 0; i < FILES; i++) {
		enum media_state expected = u->files[i].state;
		uint8_t state = query_file_state(m, u->files[i].id);

		/* By now, garbage collection has removed every dropped file. */
		if (state != (expected == MEDIA_PENDING_DELETE ? MEDIA_NONE : expected) &&
		    !is_abandoned(u, m, u->files[i].id))
			run_fail(u->run, "a file should be in state %d but is in state %u",
				 (int)expected, state);
	}
	if (usage.bytes > QUOTA_BYTES || usage.objects > QUOTA_OBJECTS)
		run_fail(u->run, "%u files of %" PRIu64 " bytes exceed the quota", usage.objects,
			 usage.bytes);
	compute_usage(u, m, &bytes, &objects);
	if (usage.bytes != bytes || usage.objects != objects)
		run_fail(u->run, "%u files of %" PRIu64 " bytes are counted as %u of %" PRIu64,
			 objects, bytes, usage.objects, usage.bytes);
}

void media_workload_check_end(struct run *r)
{
	unsigned i, n;

	if (r->media) {
		r->coverage.seen[COVER_ORIGIN_COPY] = r->media->origin.puts;
		r->coverage.seen[COVER_ORIGIN_DUPLICATE] = r->media->origin.duplicate_puts;
	}
	for (i = 0; r->media && i < UPLOADERS; i++)
		for (n = 1; n <= r->cluster.cfg.nodes; n++) {
			struct node *node = r->cluster.nodes[n].node;
			uint32_t shard;

			/* A corrupt or wiped node may lag behind. */
			if (!sim_cluster_is_up(&r->cluster, n) || r->cluster.nodes[n].corrupt ||
			    r->cluster.nodes[n].wiped)
				continue;
			shard = node_shard_of(node, r->media->uploaders[i].account);
			if (run_replica_healthy(r, n, shard))
				check_uploader(&r->media->uploaders[i],
					       &node_shard(node, shard)->fsm);
		}
}

void media_workload_stop(struct run *r)
{
	unsigned i;

	if (!r->media)
		return;
	for (i = 1; i <= r->cluster.cfg.nodes; i++)
		if (r->media->services[i])
			media_service_detach(r->media->services[i], false);
}

void media_workload_release(struct run *r)
{
	if (!r->media)
		return;
	for (unsigned i = 0; i < UPLOADERS; i++)
		buf_release(&r->media->uploaders[i].uncertain);
	buf_release(&r->media->kept);
	store_sim_release(&r->media->store);
	store_sim_release(&r->media->origin);
	free(r->media);
}
