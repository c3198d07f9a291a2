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

struct compaction_task {
	struct node *node;
	struct shard *shard; /* NULL after the shard's store was closed */
	struct compaction *job;
	struct disk_work work;
	bool running, done;
	int status;
	struct err err;
	uint64_t started_ms;
};

static void finish_task(struct compaction_task *r, bool discard)
{
	struct node *n = r->node;

	retention_of(n)->compaction = NULL;
	if (discard && !node_is_halted(n))
		compaction_discard(r->job);
	compaction_free(r->job);
	free(r);
}

static void run_slice(struct disk_work *w)
{
	struct compaction_task *r = w->arg;

	r->status = compaction_step(r->job, RETAIN_SLICE, &r->done, &r->err);
}

static void handle_failure(struct compaction_task *r)
{
	struct node *n = r->node;
	struct err e = r->err;

	if (r->status != ERR_NOSPACE && r->status != ERR_CORRUPT && r->status != ERR_FULL) {
		node_fatal(n, &e);
		return;
	}
	retention_of(n)->compactions_failed++;
	retention_of(n)->compaction_retry_ms = node_now_ms(n) + COMPACTION_RETRY_MS;
	log_event(LOG_WARN, "compaction_failed", "shard=%u base=%" PRIu64 " reason=%s",
		  r->shard->id, compaction_plan(r->job)->base, log_quote(e.msg));
	/* Only a full disk is worth a retry. The scrubber deals with corruption. */
	if (r->status != ERR_NOSPACE)
		store_compaction_skip(r->shard->store, r->job);
	finish_task(r, true);
}

static void on_slice_done(struct disk_work *w)
{
	struct compaction_task *r = w->arg;
	struct node *n = r->node;
	const struct compaction_plan *p = compaction_plan(r->job);
	struct compaction_result res;

	r->running = false;
	node_work_finished(n);
	if (node_is_halted(n))
		return;
	retention_of(n)->due_ms = 0;
	if (!r->shard || !shard_is_healthy(r->shard) || node_is_stopping(n)) {
		finish_task(r, true);
		return;
	}
	if (r->status) {
		handle_failure(r);
		return;
	}
	if (!r->done)
		return;
	compaction_result(r->job, &res);
	if (store_compaction_commit(r->shard->store, r->job)) {
		retention_of(n)->compactions++;
		metric_add(M_COMPACTIONS, 1);
		log_event(LOG_INFO, "compacted",
			  "shard=%u base=%" PRIu64 " generation=%u old_bytes=%" PRIu64
			  " bytes=%" PRIu64 " redacted=%" PRIu64 " ms=%" PRIu64,
			  r->shard->id, p->base, p->to, p->bytes, res.bytes, res.n_redacted,
			  node_now_ms(n) - r->started_ms);
	}
	finish_task(r, false);
}

static void start_next_task(struct node *n, uint64_t now_ms)
{
	struct retention *rn = retention_of(n);
	uint32_t i;

	if (now_ms < rn->compaction_retry_ms || node_is_stopping(n) ||
	    disk_monitor_level(n) >= PRESSURE_READONLY)
		return;
	for (i = 0; i < node_shard_count(n) && !rn->compaction; i++) {
		struct shard *s = node_shard(n, i);
		struct compaction_task *r;
		struct compaction *job;

		job = !shard_is_healthy(s) || install_blocks_checkpoint(s) ?
			      NULL :
			      store_compaction_begin(s->store);
		if (!job)
			continue;
		r = rn->compaction = xcalloc(1, sizeof *r);
		r->node = n;
		r->shard = s;
		r->job = job;
		r->started_ms = now_ms;
	}
}

void compaction_task_tick(struct node *n, uint64_t now_ms)
{
	struct compaction_task *r = retention_of(n)->compaction;

	if (!r) {
		start_next_task(n, now_ms);
		return;
	}
	if (r->running)
		return;
	if (!r->shard || !shard_is_healthy(r->shard) || node_is_stopping(n)) {
		finish_task(r, true);
		return;
	}
	/* Each slice is charged to the I/O budget that compaction shares with scans. */
	if (!retention_take_budget(retention_of(n), RETAIN_SLICE))
		return;
	r->running = true;
	r->work = (struct disk_work){ .run = run_slice, .done = on_slice_done, .arg = r };
	node_work_submit(n, &r->work);
}

bool compaction_task_is_ready(const struct node *n)
{
	return retention_of(n)->compaction && !retention_of(n)->compaction->running;
}

void compaction_task_cancel(struct shard *s)
{
	struct compaction_task *r = retention_of(s->node)->compaction;

	if (!r || r->shard != s)
		return;
	r->shard = NULL;
	if (!r->running)
		finish_task(r, true);
}

void compaction_task_close(struct node *n)
{
	if (retention_of(n)->compaction)
		finish_task(retention_of(n)->compaction, false);
}
