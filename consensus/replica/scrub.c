/* Schedules and runs scrubs, which re-read a replica's files in the background to find corruption
 * in rarely read data. One replica is verified at a time, at a limited rate. A corrupt replica is
 * repaired from a peer, unless it is the shard's only replica. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/replica/checkpoint.h"
#include "consensus/replica/install.h"
#include "consensus/replica/replica.h"
#include "consensus/replica/scrub.h"
#include "consensus/replica/scrub_node.h"
#include "consensus/replica/snapshot_sender.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard_loop.h"
#include "consensus/shard/shard_set.h"
#include "log/store/scrub.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define TICKS_PER_SECOND 10
#define SLICE_MIN (64u << 10)
#define SLICE_MAX (8u << 20) /* bounds the time for which a slice can delay a checkpoint */

struct scrub_pass {
	struct node *node;
	struct shard *shard;
	struct scrub *job;
	struct disk_work work;
	bool running;
	int status;
	struct err err;
	uint64_t started_ms;
	uint64_t counted; /* bytes already added to the metric */
	uint64_t budget;  /* bytes that may be read until the next tick */
};

struct scrub_shard {
	uint64_t next_ms; /* time of the next periodic pass; 0 if not yet chosen */
	bool requested;	  /* an operator or a peer requested a pass */
	bool suspect;	  /* see scrub_mark_suspect() */
	/* Outcome of the last finished pass. */
	uint64_t ended_wall_ms, bytes;
	bool corrupt;
};

struct scrubber {
	struct scrub_pass *pass; /* NULL while no shard is being scrubbed */
	uint32_t next_shard;
	struct scrub_shard shards[];
};

static struct scrubber *state_of(const struct node *n)
{
	return node_modules(n)->scrubber;
}

static struct scrub_shard *shard_state(const struct shard *s)
{
	return &state_of(s->node)->shards[s->id];
}

bool scrub_busy(const struct shard *s)
{
	const struct scrub_pass *p = state_of(s->node)->pass;

	return p && p->shard == s && p->running;
}

static void free_pass(struct scrub_pass *p)
{
	state_of(p->node)->pass = NULL;
	scrub_free(p->job);
	free(p);
}

void scrub_cancel(struct shard *s)
{
	struct scrub_pass *p = state_of(s->node)->pass;

	if (!p || p->shard != s)
		return;
	AN(!p->running);
	free_pass(p);
}

void scrub_close(struct node *n)
{
	/* After a simulated crash, a running job never completes. */
	if (state_of(n)->pass)
		free_pass(state_of(n)->pass);
}

static void account_progress(struct scrub_pass *p)
{
	struct scrub_progress progress;
	uint64_t n;

	scrub_progress(p->job, &progress);
	n = progress.bytes - p->counted;
	metric_add(M_SCRUB_BYTES, n);
	p->counted = progress.bytes;
	p->budget -= n < p->budget ? n : p->budget;
}

static void record_outcome(struct scrub_pass *p, bool corrupt)
{
	struct node *n = p->node;
	struct shard *s = p->shard;
	struct scrub_progress progress;

	account_progress(p);
	scrub_progress(p->job, &progress);
	shard_state(s)->requested = shard_state(s)->suspect = false;
	shard_state(s)->corrupt = corrupt;
	shard_state(s)->bytes = progress.bytes;
	shard_state(s)->ended_wall_ms = clock_wall_ms(node_env(n)->clock);
	metric_add(M_SCRUB_PASSES, 1);
	metric_set(M_SCRUB_LAST, shard_state(s)->ended_wall_ms / 1000);
	if (progress.deleted_indexes) {
		metric_add(M_SCRUB_ERRORS, progress.deleted_indexes);
		log_event(LOG_WARN, "scrub_index_removed", "shard=%u removed=%u", s->id,
			  progress.deleted_indexes);
	}
	log_event(LOG_INFO, "scrubbed", "shard=%u bytes=%" PRIu64 " ms=%" PRIu64 " corrupt=%s",
		  s->id, progress.bytes, node_now_ms(n) - p->started_ms, corrupt ? "yes" : "no");
}

static void handle_corruption(struct scrub_pass *p)
{
	struct shard *s = p->shard;
	struct err reason = p->err;

	metric_add(M_SCRUB_ERRORS, 1);
	log_event(LOG_ERROR, "scrub_corruption", "shard=%u reason=%s", s->id,
		  log_quote(reason.msg));
	record_outcome(p, true);
	free_pass(p);
	if (shard_is_healthy(s) && shard_has_peers(s))
		shard_fail(s, FAULT_STATE, &reason);
}

static void verify_slice(struct disk_work *w)
{
	struct scrub_pass *p = w->arg;

	p->status = scrub_step(p->job, p->budget, &p->err);
}

static void continue_pass(struct scrub_pass *p);

static void on_slice_done(struct disk_work *w)
{
	struct scrub_pass *p = w->arg;
	struct node *n = p->node;

	shard_loop_join(p->shard->loop); /* the job has a pointer to the store */
	p->running = false;
	node_work_finished(n);
	if (node_is_halted(n))
		return;
	if (!shard_is_healthy(p->shard) || node_is_stopping(n) || replica_is_retiring(p->shard)) {
		free_pass(p); /* A request for a pass stays pending. */
		return;
	}
	if (p->status == ERR_CORRUPT) {
		handle_corruption(p);
	} else if (p->status) {
		struct err e = p->err;

		node_fatal(n, &e);
	} else {
		account_progress(p);
		/* A step stops at the end of a segment, which may leave most of the budget
		 * unused. */
		if (p->budget >= SLICE_MIN)
			continue_pass(p);
	}
}

/* Snapshot transfers take priority over scrubbing. */
static bool can_scrub(const struct shard *s)
{
	return shard_is_healthy(s) && !replica_is_retiring(s) && !install_running(s) &&
	       !snapshot_sender_has_export(s) && !node_is_stopping(s->node);
}

static void continue_pass(struct scrub_pass *p)
{
	struct node *n = p->node;

	if (p->running)
		return;
	if (!can_scrub(p->shard)) {
		/* Restart as soon as possible instead of after a full interval. */
		shard_state(p->shard)->next_ms = node_now_ms(n);
		free_pass(p);
		return;
	}
	if (node_checkpoint_running(n))
		return;
	if (!scrub_next(p->job)) {
		record_outcome(p, false);
		free_pass(p);
		return;
	}
	p->running = true;
	p->work = (struct disk_work){ .run = verify_slice, .done = on_slice_done, .arg = p };
	node_work_submit(n, &p->work);
}

static bool pass_is_due(struct shard *s, uint64_t now_ms)
{
	uint64_t interval_ms = node_config(s->node)->scrub.interval_ms;

	if (!can_scrub(s))
		return false;
	if (shard_state(s)->requested)
		return true;
	if (!interval_ms)
		return false;
	if (!shard_state(s)->next_ms)
		shard_state(s)->next_ms = now_ms + 1 +
					  rand_below(node_env(s->node)->rand, interval_ms);
	return now_ms >= shard_state(s)->next_ms;
}

static uint64_t bytes_per_tick(const struct node *n)
{
	uint64_t bytes = node_config(n)->scrub.rate / TICKS_PER_SECOND;

	return !bytes || bytes > SLICE_MAX ? SLICE_MAX : bytes < SLICE_MIN ? SLICE_MIN : bytes;
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	struct scrub_pass *p = state_of(n)->pass;
	uint32_t k;

	if (file_scrubber_tick(n, now_ms, bytes_per_tick(n), !p))
		return;
	for (k = 0; k < node_shard_count(n) && k < NODE_SHARDS_PER_TICK && !p; k++) {
		struct shard *s = node_shard(n, state_of(n)->next_shard++ % node_shard_count(n));

		if (!pass_is_due(s, now_ms))
			continue;
		shard_state(s)->next_ms = now_ms + node_config(n)->scrub.interval_ms;
		p = state_of(n)->pass = xcalloc(1, sizeof *p);
		p->node = n;
		p->shard = s;
		p->job = scrub_new(shard_store(s));
		p->started_ms = now_ms;
	}
	if (!p)
		return;
	if (!p->running)
		p->budget = bytes_per_tick(n);
	continue_pass(p);
}

/* ---- Operator requests ------------------------------------------------------------------- */

int node_scrub(struct node *n, uint32_t shard, struct err *e)
{
	if (shard >= node_shard_count(n) || node_shard(n, shard)->absent)
		return err_set(e, ERR_NOT_FOUND, "this node has no replica of shard %u", shard);
	if (node_shard(n, shard)->faulty)
		return err_set(e, ERR_INVALID,
			       "cannot scrub shard %u: the local replica is already faulty", shard);
	shard_state(node_shard(n, shard))->requested = true;
	return 0;
}

void node_scrub_info(struct node *n, uint32_t shard, struct node_scrub_info *out)
{
	const struct shard *s = node_shard(n, shard);
	const struct scrub_pass *p = state_of(n)->pass;

	memset(out, 0, sizeof *out);
	out->requested = shard_state(s)->requested;
	out->corrupt = shard_state(s)->corrupt;
	out->ended_s = shard_state(s)->ended_wall_ms / 1000;
	out->bytes = shard_state(s)->bytes;
	if (p && p->shard == s) {
		struct scrub_progress progress;

		out->running = true;
		/* While a slice is running, only the helper thread may access the job's
		 * counters. */
		out->bytes = p->counted;
		out->ms = node_now_ms(n) - p->started_ms;
		if (!p->running) {
			scrub_progress(p->job, &progress);
			out->records = progress.records;
			out->total_records = progress.total_records;
		}
	}
}

void scrub_mark_suspect(struct shard *s)
{
	shard_state(s)->requested = shard_state(s)->suspect = true;
}

bool scrub_is_suspect(const struct shard *s)
{
	return shard_state(s)->suspect;
}

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.tick = on_tick,
	.close = on_close,
};

struct scrubber *scrubber_create(struct node *n)
{
	struct scrubber *state = xcalloc(1, sizeof *state + SHARDS_MAX * sizeof state->shards[0]);

	node_register(n, &handlers, n);
	return state;
}
