/* Owns the shards of a node, and schedules their work. See shard_set.h and schedule.h. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/server/logf.h"
#include "consensus/runtime/loop.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/quiescence.h"
#include "consensus/shard/schedule.h"
#include "consensus/shard/shard_loop.h"
#include "consensus/shard/shard_set.h"

#include <stdlib.h>

#define ACTIVE_TICKS 3 /* lifetime of an activation */
/* Each tick activates SWEEP_SHARDS idle shards, within these limits on the period of the sweep. */
#define SWEEP_SHARDS 8
#define SWEEP_TICKS_MIN 50
#define SWEEP_TICKS_MAX 150

struct member {
	struct shard shard;
	struct list poll_link; /* in shard_set.ready or shard_set.blocked */
	bool scheduled;	       /* it is in shard_set.ready, or being polled */
	struct wheel_timer raft_timer;
	uint64_t activated_tick; /* shard_set.ticks at the last node_activate_shard() */
};

struct shard_set {
	uint32_t count, initial_count;
	struct shard_loops *loops;
	struct list ready;   /* shards to poll; see shard_schedule() */
	struct list blocked; /* shards whose open batch waits; polled once per iteration */
	struct timer_wheel raft_timers;
	uint64_t active[SHARDS_MAX / 64];  /* one bit per shard; see FOREACH_ACTIVE_SHARD */
	uint64_t unsaved[SHARDS_MAX / 64]; /* inactive shards that will need a checkpoint */
	uint64_t ticks;			   /* number of times that the tick() handlers have run */
	struct member members[SHARDS_MAX];
};

static struct shard_set *set_of(const struct node *n)
{
	return node_modules(n)->shard_set;
}

static struct member *member_of(const struct shard *s)
{
	return &set_of(s->node)->members[s->id];
}

uint32_t node_shard_count(const struct node *n)
{
	return set_of(n)->count;
}

uint32_t node_initial_shard_count(const struct node *n)
{
	return set_of(n)->initial_count;
}

struct shard *node_shard(const struct node *n, uint32_t id)
{
	return &set_of(n)->members[id].shard;
}

struct shard *node_find_shard(const struct node *n, uint32_t id)
{
	return id < node_shard_count(n) ? node_shard(n, id) : NULL;
}

struct shard_loops *shard_set_loops(const struct node *n)
{
	return set_of(n)->loops;
}

struct fsm *node_local_fsm(const struct node *n, uint32_t shard)
{
	struct shard *s = node_shard(n, shard);

	return shard_is_healthy(s) ? shard_fsm(s) : NULL;
}

bool node_shard_is_busy(const struct node *n, uint32_t shard)
{
	return shard_loop_is_busy(node_shard(n, shard)->loop);
}

bool node_has_replica(const struct node *n, uint32_t shard)
{
	return shard_is_healthy(node_shard(n, shard));
}

uint64_t node_log_end(const struct node *n, uint32_t shard)
{
	return node_has_replica(n, shard) ? node_shard(n, shard)->log_end : 0;
}

bool node_leads(const struct node *n, uint32_t shard)
{
	return node_has_replica(n, shard) && node_shard(n, shard)->role == RAFT_GROUP_LEADER;
}

struct node_set node_shard_voters(const struct node *n, uint32_t shard)
{
	const struct raft_group_conf *conf;
	struct node_set voters = { 0 };

	if (!node_has_replica(n, shard))
		return voters;
	conf = raft_group_conf(node_shard(n, shard)->group);
	for (unsigned i = 0; i < conf->n; i++)
		if (conf->members[i].voter)
			node_set_add(&voters, conf->members[i].id);
	return voters;
}

/* ---- Active shards ----------------------------------------------------------------------- */

void node_activate_shard(struct node *n, uint32_t shard)
{
	set_of(n)->active[shard / 64] |= 1ull << shard % 64;
	set_of(n)->members[shard].activated_tick = set_of(n)->ticks;
}

/* Returns the first shard from `from` on that is in either bitmap, or UINT32_MAX. */
static uint32_t next_shard_in(const struct node *n, const uint64_t *a, const uint64_t *b,
			      uint32_t from)
{
	for (; from < node_shard_count(n) && !node_is_halted(n); from = (from | 63) + 1) {
		uint64_t bits = (a[from / 64] | b[from / 64]) >> from % 64;

		if (bits)
			return from + (uint32_t)__builtin_ctzll(bits);
	}
	return UINT32_MAX;
}

uint32_t node_next_active_shard(const struct node *n, uint32_t from)
{
	return next_shard_in(n, set_of(n)->active, set_of(n)->active, from);
}

uint32_t shard_set_next_unsaved(const struct node *n, uint32_t from)
{
	return next_shard_in(n, set_of(n)->active, set_of(n)->unsaved, from);
}

static bool stays_active(const struct shard *s)
{
	if (!shard_is_healthy(s))
		return s->faulty;
	return !list_empty(&member_of(s)->raft_timer.link) || store_pending_deletes(shard_store(s));
}

static void deactivate_shard(struct node *n, const struct shard *s)
{
	uint64_t bit = 1ull << s->id % 64;

	set_of(n)->active[s->id / 64] &= ~bit;
	set_of(n)->unsaved[s->id / 64] &= ~bit;
	if (shard_is_healthy(s) && store_meta(shard_store(s))->applied_index > s->durable_index)
		set_of(n)->unsaved[s->id / 64] |= bit;
}

void shard_set_tick(struct node *n)
{
	uint32_t period = (uint32_t)min_u64(
		max_u64(node_shard_count(n) / SWEEP_SHARDS, SWEEP_TICKS_MIN), SWEEP_TICKS_MAX);

	set_of(n)->ticks++;
	FOREACH_ACTIVE_SHARD(i, n) {
		struct shard *s = node_shard(n, i);

		if (set_of(n)->ticks - member_of(s)->activated_tick <= ACTIVE_TICKS)
			continue;
		if (stays_active(s))
			member_of(s)->activated_tick = set_of(n)->ticks;
		else
			deactivate_shard(n, s);
	}
	for (uint32_t i = (uint32_t)(set_of(n)->ticks % period); i < node_shard_count(n);
	     i += period)
		shard_schedule(node_shard(n, i));
}

/* ---- Polling ----------------------------------------------------------------------------- */

void shard_schedule(struct shard *s)
{
	if (member_of(s)->scheduled)
		return;
	member_of(s)->scheduled = true;
	list_remove(&member_of(s)->poll_link);
	list_append(&set_of(s->node)->ready, &member_of(s)->poll_link);
	node_activate_shard(s->node, s->id);
}

/* Arranges the next poll of a shard that has just been polled. */
static void reschedule(struct node *n, struct shard *s)
{
	uint64_t due_ms;

	member_of(s)->scheduled = false;
	list_remove(&member_of(s)->raft_timer.link);
	if (!shard_is_healthy(s))
		return;
	due_ms = raft_group_deadline_ms(s->group);
	if (due_ms != UINT64_MAX)
		timer_wheel_arm(&set_of(n)->raft_timers, &member_of(s)->raft_timer, due_ms);
	/* An open batch may be waiting for journal space, which the events of other shards free. */
	if (shard_has_due_batch(s))
		list_append(&set_of(n)->blocked, &member_of(s)->poll_link);
}

void shard_set_retry_blocked(struct node *n)
{
	struct list *l;

	while ((l = list_pop(&set_of(n)->blocked)))
		shard_schedule(&container_of(l, struct member, poll_link)->shard);
}

bool shard_set_has_work(const struct node *n)
{
	return !list_empty(&set_of(n)->ready);
}

bool shard_set_poll(struct node *n, bool (*poll)(struct shard *s))
{
	struct list *last = set_of(n)->ready.prev, *l = NULL;
	bool progress = false;

	while (l != last && !node_is_halted(n) && (l = list_pop(&set_of(n)->ready))) {
		struct shard *s = &container_of(l, struct member, poll_link)->shard;
		bool progressed = poll(s);

		reschedule(n, s);
		if (progressed)
			shard_schedule(s);
		progress |= progressed;
	}
	return progress;
}

void shard_set_run_timers(struct node *n, uint64_t now_ms)
{
	struct list expired, *l;

	list_init(&expired);
	timer_wheel_advance(&set_of(n)->raft_timers, now_ms, &expired);
	while ((l = list_pop(&expired))) {
		struct shard *s = &container_of(l, struct member, raft_timer.link)->shard;

		if (!shard_is_healthy(s))
			continue;
		raft_group_timeout(s->group);
		quiescence_try(s);
		shard_schedule(s);
	}
}

uint64_t shard_set_deadline_ms(const struct node *n)
{
	return timer_wheel_deadline_ms(&set_of(n)->raft_timers);
}

/* ---- Adding shards ----------------------------------------------------------------------- */

static uint32_t add_shard(struct node *n, struct shard_set *set, bool absent)
{
	uint32_t id = set->count++;
	struct member *member = &set->members[id];

	member->shard = (struct shard){
		.node = n, .id = id, .loop = shard_loops_get(set->loops, id), .absent = absent
	};
	list_init(&member->shard.loop_link);
	list_init(&member->poll_link);
	list_init(&member->raft_timer.link);
	return id;
}

void node_extend_shards(struct node *n, uint32_t count)
{
	struct nodemeta *meta = node_stored_meta(n);
	struct err e = { 0 };

	AN(count <= SHARDS_MAX);
	if (count <= node_shard_count(n))
		return;
	while (node_shard_count(n) < count) {
		uint32_t id = add_shard(n, set_of(n), true);

		FOREACH_HANDLER(h, n, shard_added)
			h->ops->shard_added(h->arg, id);
	}
	log_event(LOG_INFO, "shard_count", "shards=%u", count);
	/* The count is durable before a replica is created, so that the next start opens it. */
	meta->added_shards = count - node_initial_shard_count(n);
	if (meta->node_id && nodemeta_save(node_env(n)->disk, meta, &e))
		node_fatal(n, &e);
}

void node_set_initial_shard_count(struct node *n, uint32_t count)
{
	AN(node_is_worker(n) && count);
	set_of(n)->initial_count = count;
	node_extend_shards(n, count);
}

static void on_close(void *arg)
{
	shard_loops_free(shard_set_loops(arg));
	free(set_of(arg));
}

struct shard_set *shard_set_create(struct node *n)
{
	static const struct subsystem_ops ops = { .close = on_close };
	struct shard_set *set = xcalloc(1, sizeof *set);

	set->initial_count = node_config(n)->shards;
	set->loops = shard_loops_new(n);
	list_init(&set->ready);
	list_init(&set->blocked);
	timer_wheel_init(&set->raft_timers, NODE_TICK_MS, node_now_ms(n));
	while (set->count < set->initial_count + node_config(n)->meta.added_shards)
		add_shard(n, set, node_is_worker(n));
	node_register(n, &ops, n);
	return set;
}
