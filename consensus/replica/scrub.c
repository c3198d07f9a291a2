#include "consensus/replica/scrub.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/logf.h"
#include "base/metric.h"
#include "consensus/node_admin.h"
#include "consensus/node_core.h"
#include "consensus/replica/install.h"
#include "consensus/replica/replica.h"
#include "consensus/replica/scrub_node.h"
#include "consensus/replica/snapshot_sender.h"
#include "log/store/scrub.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define TICKS 10 /* a second */
#define SLICE_MIN (64u << 10)
#define SLICE_MAX (8u << 20) /* what a checkpoint may have to wait for */

struct scrub_pass {
	struct node *node;
	struct shard *shard;
	struct scrub *job;
	struct disk_work work;
	bool running;
	int status;
	struct err err;
	uint64_t begun_ms;
	uint64_t counted; /* bytes, in the metric */
	uint64_t left;	  /* bytes that may be read until the next tick */
};

struct scrub_shard {
	uint64_t next_ms; /* by itself, not before; 0: not drawn yet */
	bool wanted;	  /* somebody asked for it */
	bool suspect;	  /* a peer that fetched from it did: no file of it goes out
				  before it was read */
	/* Of the last pass that came to its end, or found something. */
	uint64_t ended_wall_ms, bytes;
	bool found;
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

static void pass_end(struct scrub_pass *p)
{
	state_of(p->node)->pass = NULL;
	scrub_free(p->job);
	free(p);
}

void scrub_gone(struct shard *s)
{
	struct scrub_pass *p = state_of(s->node)->pass;

	if (!p || p->shard != s)
		return;
	AN(!p->running);
	pass_end(p);
}

void scrub_close(struct node *n)
{
	/* After a simulated crash the work will not come back. */
	if (state_of(n)->pass)
		pass_end(state_of(n)->pass);
}

static void count(struct scrub_pass *p)
{
	struct scrub_progress at;
	uint64_t n;

	scrub_progress(p->job, &at);
	n = at.bytes - p->counted;
	metric_add(M_SCRUB_BYTES, n);
	p->counted = at.bytes;
	p->left -= n < p->left ? n : p->left;
}

static void over(struct scrub_pass *p, bool found)
{
	struct node *n = p->node;
	struct shard *s = p->shard;
	struct scrub_progress at;

	count(p);
	scrub_progress(p->job, &at);
	shard_state(s)->wanted = shard_state(s)->suspect = false;
	shard_state(s)->found = found;
	shard_state(s)->bytes = at.bytes;
	shard_state(s)->ended_wall_ms = clock_wall_ms(node_env(n)->clock);
	metric_add(M_SCRUB_PASSES, 1);
	metric_set(M_SCRUB_LAST, shard_state(s)->ended_wall_ms / 1000);
	if (at.indexes) {
		metric_add(M_SCRUB_ERRORS, at.indexes);
		log_event(LOG_WARN, "scrub_index_removed", "shard=%u removed=%u", s->id,
			  at.indexes);
	}
	log_event(LOG_INFO, "scrubbed", "shard=%u bytes=%" PRIu64 " ms=%" PRIu64 " damage=%s",
		  s->id, at.bytes, node_now_ms(n) - p->begun_ms, found ? "yes" : "no");
}

static void found(struct scrub_pass *p)
{
	struct shard *s = p->shard;
	struct err why = p->err;

	metric_add(M_SCRUB_ERRORS, 1);
	log_event(LOG_ERROR, "scrub_corruption", "shard=%u why=%s", s->id, log_quote(why.msg));
	over(p, true);
	pass_end(p);
	if (shard_works(s) && shard_has_peers(s))
		shard_leave(s, FAULT_STATE, &why);
}

static void step_run(struct disk_work *w)
{
	struct scrub_pass *p = w->arg;

	p->status = scrub_step(p->job, p->left, &p->err);
}

static void pass_step(struct scrub_pass *p);

static void step_done(struct disk_work *w)
{
	struct scrub_pass *p = w->arg;
	struct node *n = p->node;

	p->running = false;
	node_work_finished(n);
	if (node_is_halted(n))
		return;
	if (!shard_works(p->shard) || node_is_stopping(n) || replica_is_retiring(p->shard)) {
		pass_end(p); /* it is asked for still, if it was */
		return;
	}
	if (p->status == ERR_DAMAGED) {
		found(p);
	} else if (p->status) {
		struct err e = p->err;

		node_fatal(n, &e);
	} else {
		count(p);
		/* A step ends with a segment, and most of a tick may be left. */
		if (p->left >= SLICE_MIN)
			pass_step(p);
	}
}

/* While it ships its files the others' turn comes. */
static bool may_read(const struct shard *s)
{
	return shard_works(s) && !replica_is_retiring(s) && !install_running(s) &&
	       !snapshot_sender_has_export(s) && !node_is_stopping(s->node);
}

static void pass_step(struct scrub_pass *p)
{
	struct node *n = p->node;

	if (p->running)
		return;
	if (!may_read(p->shard)) {
		/* As soon as it may, not in a week. */
		shard_state(p->shard)->next_ms = node_now_ms(n);
		pass_end(p);
		return;
	}
	if (node_checkpoint_running(n))
		return;
	if (!scrub_next(p->job)) {
		over(p, false);
		pass_end(p);
		return;
	}
	p->running = true;
	p->work = (struct disk_work){ .run = step_run, .done = step_done, .arg = p };
	node_work_submit(n, &p->work);
}

static bool due(struct shard *s, uint64_t now_ms)
{
	uint64_t every = node_config(s->node)->scrub.every_ms;

	if (!may_read(s))
		return false;
	if (shard_state(s)->wanted)
		return true;
	if (!every)
		return false;
	if (!shard_state(s)->next_ms)
		shard_state(s)->next_ms = now_ms + 1 + rand_below(node_env(s->node)->rand, every);
	return now_ms >= shard_state(s)->next_ms;
}

static uint64_t slice(const struct node *n)
{
	uint64_t bytes = node_config(n)->scrub.rate / TICKS;

	return !bytes || bytes > SLICE_MAX ? SLICE_MAX : bytes < SLICE_MIN ? SLICE_MIN : bytes;
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	struct scrub_pass *p = state_of(n)->pass;
	uint32_t k;

	if (scrub_own_tick(n, now_ms, slice(n), !p))
		return;
	for (k = 0; k < node_shards(n) && !p; k++) {
		struct shard *s = node_shard(n, state_of(n)->next_shard++ % node_shards(n));

		if (!due(s, now_ms))
			continue;
		shard_state(s)->next_ms = now_ms + node_config(n)->scrub.every_ms;
		p = state_of(n)->pass = xcalloc(1, sizeof *p);
		p->node = n;
		p->shard = s;
		p->job = scrub_new(s->store);
		p->begun_ms = now_ms;
	}
	if (!p)
		return;
	if (!p->running)
		p->left = slice(n);
	pass_step(p);
}

/* ---- for operators ------------------------------------------------------------------ */

int node_scrub(struct node *n, uint32_t shard, struct err *e)
{
	if (shard >= node_shards(n) || node_shard(n, shard)->absent)
		return err_set(e, ERR_NOT_FOUND, "no replica of shard %u is here", shard);
	if (node_shard(n, shard)->faulty)
		return err_set(e, ERR_INVALID, "this replica of shard %u is damaged already",
			       shard);
	shard_state(node_shard(n, shard))->wanted = true;
	return 0;
}

void node_scrub_info(struct node *n, uint32_t shard, struct node_scrub_info *out)
{
	const struct shard *s = node_shard(n, shard);
	const struct scrub_pass *p = state_of(n)->pass;

	memset(out, 0, sizeof *out);
	out->waits = shard_state(s)->wanted;
	out->found = shard_state(s)->found;
	out->ended_s = shard_state(s)->ended_wall_ms / 1000;
	out->bytes = shard_state(s)->bytes;
	if (p && p->shard == s) {
		struct scrub_progress at;

		out->runs = true;
		/* While a slice is read its numbers are the helper thread's. */
		out->bytes = p->counted;
		out->ms = node_now_ms(n) - p->begun_ms;
		if (!p->running) {
			scrub_progress(p->job, &at);
			out->records = at.records;
			out->of = at.of;
		}
	}
}

void scrub_mark_suspect(struct shard *s)
{
	shard_state(s)->wanted = shard_state(s)->suspect = true;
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
	struct scrubber *state = xcalloc(1,
					 sizeof *state + node_shards(n) * sizeof state->shards[0]);

	node_register(n, &handlers, n);
	return state;
}
