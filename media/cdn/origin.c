/* The consumer that keeps the CDN origin up to date. See origin.h.
 *
 * Each shard has a durable queue of uploads and deletions (origin_fsm.c), which is read page by
 * page into jobs. A job is due, in flight or waiting for a retry until it has an outcome. Outcomes
 * are committed in batches, which removes the entries from the queue. */
#include "base/alloc.h"
#include "base/backoff.h"
#include "base/bytes.h"
#include "base/minmax.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/client/consumer.h"
#include "consensus/node.h"
#include "consensus/shard/shard_trace.h"
#include "media/cdn/object_copy.h"
#include "media/cdn/origin.h"
#include "media/metadata/command.h"
#include "media/metadata/fsm.h"
#include "services/audit/consumer_fsm.h"
#include "services/client.h"
#include "services/events.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define METRICS_INTERVAL_MS 1000
#define METRICS_SHARDS 128     /* the interval is extended for each multiple of this many shards */
#define CONFLICT_DELAY_MS 1000 /* wait while another job works on the same object */
#define OUTAGE_FAILURES 5      /* consecutive failures that count as an outage */
#define OUTAGE_BACKOFF_MS 1000 /* first delay between probes during an outage */

enum job_outcome { JOB_UNFINISHED, JOB_UPLOADED, JOB_DELETED, JOB_STUCK };

/* The upload or deletion of one object. */
struct origin_job {
	struct list link;	  /* in queue->jobs */
	struct wheel_timer timer; /* scheduled, or in `in_flight`, `finished` or `committing` */
	struct origin_queue *queue;
	enum origin_action kind;
	bool rollback;	    /* deletes an unwanted upload, and has no entry in the durable queue */
	bool delayed;	    /* waiting for a retry */
	uint64_t position;  /* in the durable queue */
	uint64_t size;	    /* of the object, in bytes */
	uint64_t queued_ms; /* Unix time */
	uint64_t first_failure_ms;
	uint32_t attempts;
	uint8_t id[MEDIA_ID], digest[32];
	enum job_outcome outcome;
	char *reason; /* for JOB_STUCK */
	struct origin_transfer *transfer;
};

struct origin_transfer {
	struct object_copy copy;
	struct origin_job *job;
	uint64_t started_us;
	struct trace_span span;
};

/* The work of one shard. */
struct origin_queue {
	struct consumer_task task;
	struct list link; /* in origin->read_order */
	struct origin *origin;
	struct origin_counts counts;
	uint64_t read_position[ORIGIN_DELETE + 1]; /* last position read, by kind */
	uint64_t reread_end; /* entries up to this position may already have a job */
	struct list jobs, finished, committing;
};

struct origin {
	struct consumer consumer;
	struct origin_config cfg;
	struct shard_client *client;
	struct list in_flight;
	unsigned n_jobs, n_in_flight;

	/* One page is read at a time, and the shards take turns. */
	struct list read_order;
	struct service_call read_call;
	struct origin_queue *reading;
	enum origin_action reading_kind;

	unsigned failures;    /* consecutive */
	uint64_t probe_at_ms; /* next attempt during an outage, or 0 if there is no outage */
	uint64_t last_success_ms, metrics_due_ms;
	struct origin_info info;
};

static struct origin *to_origin(struct consumer *consumer)
{
	return container_of(consumer, struct origin, consumer);
}

static struct origin_queue *to_queue(struct consumer_task *task)
{
	return container_of(task, struct origin_queue, task);
}

/* ---- Jobs -------------------------------------------------------------------------------- */

static struct origin_job *to_job(struct list *timer_link)
{
	return container_of(timer_link, struct origin_job, timer.link);
}

static void move_job(struct origin_job *job, struct list *list)
{
	list_remove(&job->timer.link);
	list_append(list, &job->timer.link);
}

static void finish_job(struct origin_job *job, enum job_outcome outcome)
{
	job->outcome = outcome;
	move_job(job, &job->queue->finished);
}

static void delay_job(struct origin_job *job, uint64_t delay_ms)
{
	struct consumer *consumer = job->queue->task.consumer;

	job->delayed = true;
	consumer_schedule(consumer, &job->timer, clock_ms(consumer->clock) + delay_ms);
}

static void add_job(struct origin_queue *queue, enum origin_action kind,
		    const struct origin_entry *entry)
{
	struct origin_job *job = xcalloc(1, sizeof *job);
	struct origin *o = queue->origin;

	job->queue = queue;
	job->kind = kind;
	job->position = entry->position;
	job->queued_ms = entry->queued_ms;
	job->size = entry->row.size;
	memcpy(job->id, entry->id, MEDIA_ID);
	memcpy(job->digest, entry->row.digest, sizeof job->digest);
	list_init(&job->timer.link);
	list_append(&queue->jobs, &job->link);
	o->n_jobs++;
	if (o->cfg.to)
		move_job(job, &o->consumer.due);
	else
		finish_job(job, JOB_DELETED);
}

static void free_job(struct origin_job *job)
{
	struct origin *o = job->queue->origin;

	if (job->transfer) {
		object_copy_cancel(&job->transfer->copy);
		free(job->transfer);
		o->n_in_flight--;
	}
	list_remove(&job->link);
	list_remove(&job->timer.link);
	o->n_jobs--;
	free(job->reason);
	free(job);
}

/* ---- Reading the durable queues ---------------------------------------------------------- */

static bool needs_job(const struct origin_queue *queue, const struct origin_entry *entry)
{
	uint64_t position = entry->position;

	if (position > queue->reread_end)
		return true;
	LIST_FOREACH(l, &queue->jobs) {
		const struct origin_job *job = container_of(l, struct origin_job, link);

		/* The shard ignores an outcome if it does not own the object at that moment. */
		if (job->position == position && !job->outcome)
			return false;
	}
	return true;
}

static void cancel_page(struct origin_queue *queue)
{
	struct origin *o = queue->origin;

	if (o->reading != queue)
		return;
	if (o->consumer.node)
		service_cancel(o->client, &o->read_call);
	o->reading = NULL;
}

/* The jobs of objects in incoming slots are dropped, so the queue is read again after a move. */
static void reread_queue(struct origin_queue *queue)
{
	cancel_page(queue);
	for (unsigned kind = ORIGIN_UPLOAD; kind <= ORIGIN_DELETE; kind++) {
		queue->reread_end = max_u64(queue->reread_end, queue->read_position[kind]);
		queue->read_position[kind] = 0;
	}
}

static void on_page(void *arg, const struct media_get_origin_queue_response *res)
{
	struct origin *o = arg;
	struct origin_queue *queue = o->reading;
	const struct origin_entry *entries = (const void *)res->entries.data;
	size_t i, count = res->entries.len / sizeof *entries;

	o->reading = NULL;
	consumer_wake(&o->consumer);
	if (res->status)
		return;
	for (i = 0; i < count; i++)
		if (needs_job(queue, &entries[i]))
			add_job(queue, o->reading_kind, &entries[i]);
	/* A partial page reaches the end of the queue. */
	queue->read_position[o->reading_kind] = count < MEDIA_IDS_MAX ? res->last :
									entries[count - 1].position;
}

/* Requests the next entries of one kind. Returns false if all have been read. */
static bool request_page(struct origin_queue *queue, enum origin_action kind, uint64_t pending)
{
	struct media_get_origin_queue_request req = { .action = kind };
	struct origin *o = queue->origin;

	if (!pending)
		queue->read_position[kind] = max_u64(queue->read_position[kind],
						     queue->counts.last);
	if (queue->read_position[kind] >= queue->counts.last)
		return false;
	req.after = queue->read_position[kind];
	o->reading = queue;
	o->reading_kind = kind;
	service_start(o->client, queue->task.shard, media_get_origin_queue(&req, on_page), o,
		      &o->read_call);
	return true;
}

static void read_next_page(struct origin *o)
{
	if (o->reading || o->n_jobs + MEDIA_IDS_MAX > ORIGIN_JOBS_MAX)
		return;
	LIST_FOREACH(l, &o->read_order) {
		struct origin_queue *queue = container_of(l, struct origin_queue, link);

		if (request_page(queue, ORIGIN_DELETE, queue->counts.deletions) ||
		    (o->cfg.to && request_page(queue, ORIGIN_UPLOAD, queue->counts.uploads))) {
			list_remove(l);
			list_append(&o->read_order, l);
			return;
		}
	}
}

/* ---- Transfers --------------------------------------------------------------------------- */

static uint64_t retry_delay_ms(struct origin *o, uint64_t initial_ms, unsigned retry)
{
	return backoff_jitter_up(backoff_delay(initial_ms, o->cfg.retry_max_ms, retry),
				 o->consumer.rand);
}

/* Returns true if the error concerns only this object and does not indicate an outage. */
static bool is_object_error(int status, bool from_source)
{
	return status == ERR_EXISTS || status == ERR_CHECKSUM || status == ERR_CORRUPT ||
	       status == ERR_INVALID || status == ERR_TOO_LARGE ||
	       (from_source && status == ERR_NOT_FOUND);
}

static void record_origin_success(struct origin *o, uint64_t now_ms)
{
	if (o->probe_at_ms)
		log_event(LOG_INFO, "origin_recovered", "failed=%u", o->failures);
	o->failures = 0;
	o->probe_at_ms = 0;
	o->last_success_ms = now_ms;
}

static void record_origin_failure(struct origin *o, uint64_t now_ms)
{
	if (++o->failures < OUTAGE_FAILURES)
		return;
	if (o->failures == OUTAGE_FAILURES)
		log_event(LOG_WARN, "origin_backoff", "reason=%s", log_quote(o->info.last_error));
	o->probe_at_ms = now_ms +
			 retry_delay_ms(o, OUTAGE_BACKOFF_MS, o->failures - OUTAGE_FAILURES);
}

static void handle_job_failure(struct origin_job *job, bool object_error, uint64_t now_ms)
{
	struct origin *o = job->queue->origin;

	metric_add_label(M_MEDIA_ORIGIN, "retry", 1);
	/* Repeated failures of one object are no evidence of an outage. */
	if (!object_error && (!job->attempts || o->probe_at_ms))
		record_origin_failure(o, now_ms);
	if (!job->attempts++)
		job->first_failure_ms = now_ms;
	/* The attempt limit applies neither during an outage nor to queued deletions. */
	if (job->attempts < o->cfg.max_attempts ||
	    (!object_error && o->last_success_ms <= job->first_failure_ms) ||
	    (job->kind == ORIGIN_DELETE && !job->rollback)) {
		delay_job(job, retry_delay_ms(o, o->cfg.retry_ms, job->attempts - 1));
	} else if (job->rollback) {
		free_job(job); /* the orphan scan will delete the object */
	} else {
		job->reason = xstrdup(o->info.last_error);
		finish_job(job, JOB_STUCK);
	}
}

static void on_transfer_done(struct object_copy *copy, int status, bool from_source,
			     const struct err *e)
{
	struct origin_transfer *transfer = container_of(copy, struct origin_transfer, copy);
	struct origin_job *job = transfer->job;
	struct origin *o = job->queue->origin;
	uint64_t now_ms = clock_ms(o->consumer.clock);

	metric_observe_us(M_MEDIA_ORIGIN_SECONDS,
			  clock_us(o->consumer.clock) - transfer->started_us);
	TRACE_END(&transfer->span, SPAN_CDN_COPY, .number = job->attempts + 1,
		  .error = trace_error(status));
	job->transfer = NULL;
	o->n_in_flight--;
	if (status) {
		snprintf(o->info.last_error, sizeof o->info.last_error, "%.159s", e->msg);
		handle_job_failure(job, is_object_error(status, from_source), now_ms);
	} else {
		record_origin_success(o, now_ms);
		if (job->rollback)
			free_job(job);
		else
			finish_job(job, job->kind == ORIGIN_UPLOAD ? JOB_UPLOADED : JOB_DELETED);
	}
	free(transfer);
	consumer_wake(&o->consumer);
}

static bool object_is_in_flight(const struct origin *o, const uint8_t id[MEDIA_ID])
{
	LIST_FOREACH(l, &o->in_flight)
		if (!memcmp(to_job(l)->id, id, MEDIA_ID))
			return true;
	return false;
}

static void start_transfer(struct origin *o, struct origin_job *job)
{
	struct origin_transfer *transfer = xcalloc(1, sizeof *transfer);
	struct object_copy *copy = &transfer->copy;

	transfer->job = job;
	transfer->started_us = clock_us(o->consumer.clock);
	copy->from = o->cfg.from;
	copy->to = o->cfg.to;
	copy->workers = o->cfg.workers;
	copy->size = job->size;
	copy->done = on_transfer_done;
	media_id_format(copy->name, job->id);
	memcpy(copy->digest, job->digest, sizeof job->digest);
	job->transfer = transfer;
	o->n_in_flight++;
	move_job(job, &o->in_flight);
	if (job->kind == ORIGIN_UPLOAD) {
		trace_start(
			&transfer->span,
			node_trace_of_job(o->consumer.node, job->queue->task.shard, job->position));
		object_copy_start(copy);
	} else {
		object_copy_delete(copy);
	}
}

static bool start_due_jobs(struct origin *o)
{
	unsigned limit = o->probe_at_ms ? 1 : ORIGIN_IN_FLIGHT_MAX;
	bool progress = false;

	while (!list_empty(&o->consumer.due) && o->n_in_flight < limit &&
	       !consumer_must_wait(&o->consumer, o->probe_at_ms)) {
		struct origin_job *job = to_job(list_pop(&o->consumer.due));
		struct fsm *fsm;

		if (consumer_postpone_if_busy(&job->queue->task, &job->timer))
			continue;
		fsm = consumer_fsm(&job->queue->task);
		job->delayed = false;
		if (!media_is_local(fsm, job->id))
			free_job(job); /* another shard is responsible */
		else if (!job->rollback && !origin_fsm_is_queued(fsm, job->kind, job->position))
			free_job(job); /* the entry was removed after it was read */
		else if (object_is_in_flight(o, job->id))
			delay_job(job, CONFLICT_DELAY_MS);
		else
			start_transfer(o, job);
		progress = true;
	}
	return progress;
}

/* ---- Committing outcomes ----------------------------------------------------------------- */

/* Abandons an upload that has failed too often. */
static void commit_stuck(struct consumer_task *task, const struct origin_job *job)
{
	struct media_mark_stuck_request req = {
		.attempts = job->attempts, .reason = bytes_of(job->reason, strlen(job->reason))
	};

	memcpy(req.id, job->id, MEDIA_ID);
	log_event(LOG_WARN, "origin_stuck", "shard=%u attempts=%u reason=%s", task->shard,
		  job->attempts, log_quote(job->reason));
	service_commit(task, media_mark_stuck(&req, NULL));
}

/* Commits the oldest run of finished jobs that have the same outcome. */
static bool commit_outcomes(struct consumer_task *task)
{
	struct origin_queue *queue = to_queue(task);
	uint8_t storage[MEDIA_IDS_MAX * MEDIA_ID];
	struct bytes ids = { storage, 0 };
	const struct origin_job *first;

	if (list_empty(&queue->finished) || !consumer_can_commit(task))
		return false;
	first = to_job(queue->finished.next);
	LIST_FOREACH_SAFE(l, &queue->finished) {
		struct origin_job *job = to_job(l);

		if (job->outcome != first->outcome ||
		    ids.len == (first->outcome == JOB_STUCK ? MEDIA_ID : sizeof storage))
			break;
		memcpy(storage + ids.len, job->id, MEDIA_ID);
		ids.len += MEDIA_ID;
		move_job(job, &queue->committing);
	}
	if (first->outcome == JOB_UPLOADED) {
		struct media_mark_uploaded_request req = { ids };

		service_commit(task, media_mark_uploaded(&req, NULL));
	} else if (first->outcome == JOB_DELETED) {
		struct media_mark_deleted_request req = { ids, .everywhere = true };

		service_commit(task, media_mark_deleted(&req, NULL));
	} else {
		commit_stuck(task, first);
	}
	return true;
}

/* The object was deleted during its upload. That deletion may have reached the origin before the
 * upload did, so it is repeated. */
static void roll_back_upload(struct origin_job *job)
{
	job->kind = ORIGIN_DELETE;
	job->rollback = true;
	job->attempts = 0;
	job->outcome = 0;
	move_job(job, &job->queue->task.consumer->due);
}

static void on_committed(struct consumer_task *task, const struct fsm_result *result)
{
	static const char *const labels[] = { [JOB_UPLOADED] = "uploaded",
					      [JOB_DELETED] = "removed",
					      [JOB_STUCK] = "stuck" };
	struct origin_queue *queue = to_queue(task);
	struct origin *o = queue->origin;
	struct list *l;
	struct bytes wanted = media_mark_uploaded_decode(0, result).wanted;
	size_t i;

	for (i = 0; (l = list_pop(&queue->committing)); i++) {
		struct origin_job *job = to_job(l);

		metric_add_label(M_MEDIA_ORIGIN, labels[job->outcome], 1);
		o->info.uploaded += job->outcome == JOB_UPLOADED;
		o->info.removed += job->outcome == JOB_DELETED;
		if (job->outcome == JOB_UPLOADED && i < wanted.len && !wanted.data[i])
			roll_back_upload(job);
		else
			free_job(job);
	}
}

/* ---- Consumer interface ------------------------------------------------------------------ */

/* Uploads stay in the queue until an origin is configured. */
static bool has_pending_entries(const struct origin *o, const struct origin_counts *counts)
{
	return counts->deletions || (counts->uploads && o->cfg.to);
}

static bool has_work(struct consumer *consumer, struct fsm *fsm, struct consumer_backlog *backlog)
{
	struct origin_counts counts;

	(void)backlog;
	origin_fsm_counts(fsm, &counts);
	return has_pending_entries(to_origin(consumer), &counts);
}

static struct consumer_task *start_task(struct consumer *consumer, uint64_t committed)
{
	struct origin_queue *queue = xcalloc(1, sizeof *queue);

	(void)committed;
	queue->origin = to_origin(consumer);
	list_init(&queue->jobs);
	list_init(&queue->finished);
	list_init(&queue->committing);
	list_append(&queue->origin->read_order, &queue->link);
	return &queue->task;
}

static int load_counts(struct consumer_task *task, uint32_t events, struct err *e)
{
	(void)e;
	if (events & FSM_EVENT_SLOTS)
		reread_queue(to_queue(task));
	origin_fsm_counts(consumer_fsm(task), &to_queue(task)->counts);
	return 0;
}

static bool is_idle(struct consumer_task *task)
{
	const struct origin_queue *queue = to_queue(task);

	return list_empty(&queue->jobs) && !has_pending_entries(queue->origin, &queue->counts);
}

static void stop_task(struct consumer_task *task)
{
	struct origin_queue *queue = to_queue(task);

	LIST_FOREACH_SAFE(l, &queue->jobs)
		free_job(container_of(l, struct origin_job, link));
	cancel_page(queue);
	list_remove(&queue->link);
	free(queue);
}

/* Sums the queue lengths of the shards that this node leads. */
static void count_backlog(struct origin *o)
{
	struct origin_counts counts;
	uint32_t shard;

	o->info.uploads = o->info.deletions = o->info.stuck = 0;
	for (shard = 0; shard < shard_client_shard_count(o->client); shard++) {
		struct fsm *fsm = consumer_leader_fsm(&o->consumer, shard);

		if (!fsm)
			continue;
		origin_fsm_counts(fsm, &counts);
		o->info.uploads += counts.uploads;
		o->info.deletions += counts.deletions;
		o->info.stuck += counts.stuck;
	}
}

static bool dispatch_jobs(struct consumer *consumer)
{
	struct origin *o = to_origin(consumer);

	if (!consumer_must_wait(consumer, o->metrics_due_ms)) {
		o->metrics_due_ms = clock_ms(consumer->clock) +
				    METRICS_INTERVAL_MS * (1 + shard_client_shard_count(o->client) /
								       METRICS_SHARDS);
		count_backlog(o);
		metric_set(M_MEDIA_ORIGIN_STUCK, o->info.stuck);
	}
	read_next_page(o);
	return start_due_jobs(o);
}

static const struct consumer_ops origin_ops = {
	.name = "origin",
	.events = EVENT_ORIGIN_QUEUE | FSM_EVENT_SLOTS,
	.has_work = has_work,
	.is_paused = consumer_fsm_is_paused,
	.start = start_task,
	.load = load_counts,
	.poll = commit_outcomes,
	.committed = on_committed,
	.is_idle = is_idle,
	.stop = stop_task,
	.dispatch = dispatch_jobs,
};

struct origin *origin_new(const struct origin_config *cfg)
{
	struct origin *o = xcalloc(1, sizeof *o);

	o->cfg = *cfg;
	if (!o->cfg.retry_ms)
		o->cfg.retry_ms = ORIGIN_RETRY_MS;
	if (!o->cfg.retry_max_ms)
		o->cfg.retry_max_ms = ORIGIN_RETRY_MAX_MS;
	o->client = node_client(cfg->node);
	list_init(&o->in_flight);
	list_init(&o->read_order);
	consumer_start(&o->consumer, &origin_ops, cfg->node);
	return o;
}

void origin_free(struct origin *o)
{
	if (!o)
		return;
	consumer_stop(&o->consumer);
	AZ(o->n_jobs || o->n_in_flight);
	free(o);
}

void origin_info(struct origin *o, struct origin_info *out)
{
	uint64_t now_ms = clock_wall_ms(o->consumer.clock), oldest_ms = now_ms;

	count_backlog(o);
	*out = o->info;
	LIST_FOREACH(q, &o->read_order) {
		LIST_FOREACH(l, &container_of(q, struct origin_queue, link)->jobs) {
			const struct origin_job *job = container_of(l, struct origin_job, link);

			out->retrying += job->delayed;
			if (job->kind == ORIGIN_UPLOAD && !job->outcome)
				oldest_ms = min_u64(oldest_ms, job->queued_ms);
		}
	}
	out->lag_ms = now_ms - oldest_ms;
	out->jobs = o->n_jobs;
	out->in_flight = o->n_in_flight;
	out->backing_off = o->probe_at_ms != 0;
	if (!out->retrying && !out->backing_off)
		out->last_error[0] = 0;
}
