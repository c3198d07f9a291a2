/* Schedules segment compaction. A node compacts one segment at a time, in slices that run on
 * the disk's worker thread. See retention.h. */
#include "base/alloc.h"
#include "base/logf.h"
#include "base/metric.h"
#include "consensus/disk_monitor.h"
#include "consensus/node_core.h"
#include "consensus/replica/install.h"
#include "consensus/shard/retention.h"
#include "consensus/shard/retention_impl.h"

#include <inttypes.h>
#include <stdlib.h>

#define COMPACTION_RETRY_MS 10000

struct retain_rewrite {
	struct node *node;
	struct shard *shard; /* NULL after the shard's store was closed */
	struct rewrite *job;
	struct disk_work work;
	bool running, done;
	int status;
	struct err err;
	uint64_t started_ms;
};

static void finish_task(struct retain_rewrite *r, bool discard)
{
	struct node *n = r->node;

	retention_of(n)->rewrite = NULL;
	if (discard && !node_is_halted(n))
		rewrite_drop(r->job);
	rewrite_free(r->job);
	free(r);
}

static void run_slice(struct disk_work *w)
{
	struct retain_rewrite *r = w->arg;

	r->status = rewrite_step(r->job, RETAIN_SLICE, &r->done, &r->err);
}

static void handle_failure(struct retain_rewrite *r)
{
	struct node *n = r->node;
	struct err e = r->err;

	if (r->status != ERR_NOSPACE && r->status != ERR_DAMAGED && r->status != ERR_FULL) {
		node_fatal(n, &e);
		return;
	}
	retention_of(n)->rewrites_failed++;
	retention_of(n)->rewrite_retry_ms = node_now_ms(n) + COMPACTION_RETRY_MS;
	log_event(LOG_WARN, "compaction_failed", "shard=%u base=%" PRIu64 " why=%s", r->shard->id,
		  rewrite_plan(r->job)->base, log_quote(e.msg));
	/* Only a full disk is worth a retry. The scrubber deals with corruption. */
	if (r->status != ERR_NOSPACE)
		store_rewrite_refuse(r->shard->store, r->job);
	finish_task(r, true);
}

static void on_slice_done(struct disk_work *w)
{
	struct retain_rewrite *r = w->arg;
	struct node *n = r->node;
	const struct rewrite_plan *p = rewrite_plan(r->job);
	struct rewrite_result res;

	r->running = false;
	node_work_finished(n);
	if (node_is_halted(n))
		return;
	retention_of(n)->due_ms = 0;
	if (!r->shard || !shard_works(r->shard) || node_is_stopping(n)) {
		finish_task(r, true);
		return;
	}
	if (r->status) {
		handle_failure(r);
		return;
	}
	if (!r->done)
		return;
	rewrite_result(r->job, &res);
	if (store_rewrite_commit(r->shard->store, r->job)) {
		retention_of(n)->rewrites++;
		metric_add(M_COMPACTIONS, 1);
		log_event(LOG_INFO, "compacted",
			  "shard=%u base=%" PRIu64 " generation=%u old_bytes=%" PRIu64
			  " bytes=%" PRIu64 " redacted=%" PRIu64 " ms=%" PRIu64,
			  r->shard->id, p->base, p->to, p->bytes, res.bytes, res.stubs,
			  node_now_ms(n) - r->started_ms);
	}
	finish_task(r, false);
}

static void start_next_task(struct node *n, uint64_t now_ms)
{
	struct retention *rn = retention_of(n);
	uint32_t i;

	if (now_ms < rn->rewrite_retry_ms || node_is_stopping(n) ||
	    disk_monitor_level(n) >= LEVEL_READONLY)
		return;
	for (i = 0; i < node_shards(n) && !rn->rewrite; i++) {
		struct shard *s = node_shard(n, i);
		struct retain_rewrite *r;
		struct rewrite *job;

		job = !shard_works(s) || install_holds(s) ? NULL : store_rewrite_begin(s->store);
		if (!job)
			continue;
		r = rn->rewrite = xcalloc(1, sizeof *r);
		r->node = n;
		r->shard = s;
		r->job = job;
		r->started_ms = now_ms;
	}
}

void retain_rewrite_tick(struct node *n, uint64_t now_ms)
{
	struct retain_rewrite *r = retention_of(n)->rewrite;

	if (!r) {
		start_next_task(n, now_ms);
		return;
	}
	if (r->running)
		return;
	if (!r->shard || !shard_works(r->shard) || node_is_stopping(n)) {
		finish_task(r, true);
		return;
	}
	/* Each slice is charged to the I/O budget that compaction shares with scans. */
	if (!retain_budget_take(retention_of(n), RETAIN_SLICE))
		return;
	r->running = true;
	r->work = (struct disk_work){ .run = run_slice, .done = on_slice_done, .arg = r };
	node_work_submit(n, &r->work);
}

bool retain_rewrite_wants(const struct node *n)
{
	return retention_of(n)->rewrite && !retention_of(n)->rewrite->running;
}

void retain_rewrite_gone(struct shard *s)
{
	struct retain_rewrite *r = retention_of(s->node)->rewrite;

	if (!r || r->shard != s)
		return;
	r->shard = NULL;
	if (!r->running)
		finish_task(r, true);
}

void retain_rewrite_close(struct node *n)
{
	if (retention_of(n)->rewrite)
		finish_task(retention_of(n)->rewrite, false);
}
