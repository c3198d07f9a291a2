/* Schedules compaction, which rewrites a segment (a file of log records) without the payloads of
 * the records that no longer need to be retained. The shard's leader selects the segments
 * (retention.c), and every replica rewrites its own copy. A node compacts one segment at a time, in
 * slices that run on the disk's helper thread. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/replica/install.h"
#include "consensus/retention/retention.h"
#include "consensus/retention/retention_impl.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/shard_set.h"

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

static void finish_task(struct compaction_task *task, bool discard)
{
	struct node *n = task->node;

	retention_of(n)->compaction = NULL;
	if (discard && !node_is_halted(n))
		compaction_discard(task->job);
	compaction_free(task->job);
	free(task);
}

static void run_slice(struct disk_work *w)
{
	struct compaction_task *task = w->arg;

	task->status = compaction_step(task->job, RETAIN_SLICE, &task->done, &task->err);
}

static void handle_failure(struct compaction_task *task)
{
	struct node *n = task->node;
	struct err e = task->err;

	if (task->status != ERR_NOSPACE && task->status != ERR_CORRUPT &&
	    task->status != ERR_FULL) {
		node_fatal(n, &e);
		return;
	}
	/* Only a full disk is worth a retry. The scrubber deals with corruption. The file of a
	 * segment that was trimmed meanwhile is expected to be missing. */
	if (task->status == ERR_NOSPACE ||
	    store_compaction_skip(shard_store(task->shard), task->job)) {
		retention_of(n)->compaction_retry_ms = node_now_ms(n) + COMPACTION_RETRY_MS;
		log_event(LOG_WARN, "compaction_failed", "shard=%u base=%" PRIu64 " reason=%s",
			  task->shard->id, compaction_plan(task->job)->base, log_quote(e.msg));
	}
	finish_task(task, true);
}

static void on_slice_done(struct disk_work *w)
{
	struct compaction_task *task = w->arg;
	struct node *n = task->node;
	const struct compaction_plan *p = compaction_plan(task->job);
	struct compaction_result res;

	task->running = false;
	node_work_finished(n);
	if (node_is_halted(n))
		return;
	retention_of(n)->due_ms = 0;
	if (!task->shard || !shard_is_healthy(task->shard) || node_is_stopping(n)) {
		finish_task(task, true);
		return;
	}
	if (task->status) {
		handle_failure(task);
		return;
	}
	if (!task->done)
		return;
	compaction_result(task->job, &res);
	if (store_compaction_commit(shard_store(task->shard), task->job)) {
		metric_add(M_COMPACTIONS, 1);
		log_event(LOG_INFO, "compacted",
			  "shard=%u base=%" PRIu64 " generation=%u old_bytes=%" PRIu64
			  " bytes=%" PRIu64 " redacted=%" PRIu64 " ms=%" PRIu64,
			  task->shard->id, p->base, p->to, p->bytes, res.bytes, res.n_redacted,
			  node_now_ms(n) - task->started_ms);
	}
	finish_task(task, false);
}

static void start_next_task(struct node *n, uint64_t now_ms)
{
	struct retention *rn = retention_of(n);
	uint32_t i;

	if (now_ms < rn->compaction_retry_ms || node_is_stopping(n) ||
	    disk_monitor_level(n) >= PRESSURE_READONLY)
		return;
	for (i = 0; i < node_shard_count(n) && i < NODE_SHARDS_PER_TICK && !rn->compaction; i++) {
		struct shard *s = node_shard(n, rn->next_compaction_shard++ % node_shard_count(n));
		struct compaction_task *task;
		struct compaction *job;

		job = !shard_is_healthy(s) || install_blocks_checkpoint(s) ?
			      NULL :
			      store_compaction_begin(shard_store(s));
		if (!job)
			continue;
		task = rn->compaction = xcalloc(1, sizeof *task);
		task->node = n;
		task->shard = s;
		task->job = job;
		task->started_ms = now_ms;
	}
}

void compaction_task_tick(struct node *n, uint64_t now_ms)
{
	struct compaction_task *task = retention_of(n)->compaction;

	if (!task) {
		start_next_task(n, now_ms);
		return;
	}
	if (task->running)
		return;
	if (!task->shard || !shard_is_healthy(task->shard) || node_is_stopping(n)) {
		finish_task(task, true);
		return;
	}
	/* Each slice is charged to the I/O budget that compaction shares with scans. */
	if (!retention_take_budget(retention_of(n), RETAIN_SLICE))
		return;
	task->running = true;
	task->work = (struct disk_work){ .run = run_slice, .done = on_slice_done, .arg = task };
	node_work_submit(n, &task->work);
}

bool compaction_task_is_ready(const struct node *n)
{
	return retention_of(n)->compaction && !retention_of(n)->compaction->running;
}

void compaction_task_cancel(struct shard *s)
{
	struct compaction_task *task = retention_of(s->node)->compaction;

	if (!task || task->shard != s)
		return;
	task->shard = NULL;
	if (!task->running)
		finish_task(task, true);
}

void compaction_task_close(struct node *n)
{
	if (retention_of(n)->compaction)
		finish_task(retention_of(n)->compaction, false);
}
