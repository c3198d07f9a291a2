#include "consensus/replica/scrub.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/logf.h"
#include "base/metric.h"
#include "consensus/node_impl.h"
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

void scrub_init(struct node *n, const struct scrub_config *cfg)
{
	n->scrub.cfg = *cfg;
}

bool scrub_busy(const struct shard *s)
{
	const struct scrub_pass *p = s->node->scrub.pass;

	return p && p->shard == s && p->running;
}

static void pass_end(struct scrub_pass *p)
{
	p->node->scrub.pass = NULL;
	scrub_free(p->job);
	free(p);
}

void scrub_gone(struct shard *s)
{
	struct scrub_pass *p = s->node->scrub.pass;

	if (!p || p->shard != s)
		return;
	AN(!p->running);
	pass_end(p);
}

void scrub_close(struct node *n)
{
	/* After a simulated crash the work will not come back. */
	if (n->scrub.pass)
		pass_end(n->scrub.pass);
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
	s->scrub.wanted = s->scrub.suspect = false;
	s->scrub.found = found;
	s->scrub.bytes = at.bytes;
	s->scrub.ended_wall_ms = clock_wall_ms(n->env.clock);
	metric_add(M_SCRUB_PASSES, 1);
	metric_set(M_SCRUB_LAST, s->scrub.ended_wall_ms / 1000);
	if (at.indexes) {
		metric_add(M_SCRUB_ERRORS, at.indexes);
		log_event(LOG_WARN, "scrub_index_removed", "shard=%u removed=%u", s->id,
			  at.indexes);
	}
	log_event(LOG_INFO, "scrubbed", "shard=%u bytes=%" PRIu64 " ms=%" PRIu64 " damage=%s",
		  s->id, at.bytes, clock_ms(n->env.clock) - p->begun_ms, found ? "yes" : "no");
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
	n->snap.works--;
	if (n->dead)
		return;
	if (!shard_works(p->shard) || n->stopping || p->shard->going) {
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
	return shard_works(s) && !s->going && !s->install && !s->source && !s->node->stopping;
}

static void pass_step(struct scrub_pass *p)
{
	struct node *n = p->node;

	if (p->running)
		return;
	if (!may_read(p->shard)) {
		/* As soon as it may, not in a week. */
		p->shard->scrub.next_ms = clock_ms(n->env.clock);
		pass_end(p);
		return;
	}
	if (n->ckpt_shard != UINT32_MAX)
		return;
	if (!scrub_next(p->job)) {
		over(p, false);
		pass_end(p);
		return;
	}
	p->running = true;
	n->snap.works++;
	p->work = (struct disk_work){ .run = step_run, .done = step_done, .arg = p };
	n->env.disk->ops->work(n->env.disk, &p->work);
}

static bool due(struct shard *s, uint64_t now_ms)
{
	uint64_t every = s->node->scrub.cfg.every_ms;

	if (!may_read(s))
		return false;
	if (s->scrub.wanted)
		return true;
	if (!every)
		return false;
	if (!s->scrub.next_ms)
		s->scrub.next_ms = now_ms + 1 + rand_below(s->node->env.rand, every);
	return now_ms >= s->scrub.next_ms;
}

static uint64_t slice(const struct node *n)
{
	uint64_t bytes = n->scrub.cfg.rate / TICKS;

	return !bytes || bytes > SLICE_MAX ? SLICE_MAX : bytes < SLICE_MIN ? SLICE_MIN : bytes;
}

void scrub_tick(struct node *n, uint64_t now_ms)
{
	struct scrub_pass *p = n->scrub.pass;
	uint32_t k;

	if (scrub_own_tick(n, now_ms, slice(n)))
		return;
	for (k = 0; k < n->n_shards && !p; k++) {
		struct shard *s = &n->shards[n->scrub.next_shard++ % n->n_shards];

		if (!due(s, now_ms))
			continue;
		s->scrub.next_ms = now_ms + n->scrub.cfg.every_ms;
		p = n->scrub.pass = xcalloc(1, sizeof *p);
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
	if (shard >= n->n_shards || n->shards[shard].absent)
		return err_set(e, ERR_NOT_FOUND, "no replica of shard %u is here", shard);
	if (n->shards[shard].faulty)
		return err_set(e, ERR_INVALID, "this replica of shard %u is damaged already",
			       shard);
	n->shards[shard].scrub.wanted = true;
	return 0;
}

void node_scrub_info(struct node *n, uint32_t shard, struct node_scrub_info *out)
{
	const struct shard *s = &n->shards[shard];
	const struct scrub_pass *p = n->scrub.pass;

	memset(out, 0, sizeof *out);
	out->waits = s->scrub.wanted;
	out->found = s->scrub.found;
	out->ended_s = s->scrub.ended_wall_ms / 1000;
	out->bytes = s->scrub.bytes;
	if (p && p->shard == s) {
		struct scrub_progress at;

		out->runs = true;
		/* While a slice is read its numbers are the helper thread's. */
		out->bytes = p->counted;
		out->ms = clock_ms(n->env.clock) - p->begun_ms;
		if (!p->running) {
			scrub_progress(p->job, &at);
			out->records = at.records;
			out->of = at.of;
		}
	}
}
