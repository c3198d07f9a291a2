/* Group fan-out copies each record of a group to the inboxes of its members, which may be in other
 * shards. It runs on the leader of the group's shard (see fanout.h). Each record that is read
 * becomes an item, which is split into jobs. A job is one command to one target shard.
 *
 * Fan-out also carries notices in the opposite direction. A notice informs an account's groups that
 * its devices changed or that it was erased. The "members" of its jobs are then group IDs. */
#include "services/chat/fanout.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/map.h"
#include "base/minmax.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/client/consumer.h"
#include "consensus/shard/shard_trace.h"
#include "services/audit/consumer_fsm.h"
#include "services/chat/group.h"
#include "services/chat/group_members.h"
#include "services/client.h"
#include "services/events.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define STALLED_ATTEMPTS 10   /* about 6 seconds of retries, longer than an election */
#define MOVED_RETRY_MS 20     /* retry interval while a recipient's slot is frozen */
#define MOVED_ATTEMPTS 50     /* such retries before the usual backoff begins */
#define LOG_INTERVAL_MS 10000 /* rate limit of each log event */
#define COMMIT_INTERVAL 256   /* records between commits while there is a backlog */

/* A record that has not yet been delivered to all of its recipients. */
struct fanout_item {
	struct list link;      /* in the task's `items`, ordered by offset */
	unsigned pending_jobs; /* unfinished jobs */
	bool is_notice;	       /* goes to the groups of an account, not the members of a group */
	uint64_t key;	       /* the group, or the account of a notice */
	struct chat_copy_request copy; /* points into `body` and `headers` */
	struct buf body;
	uint8_t headers[CHAT_HEADERS];
	struct trace_span span;
};

/* One command, which delivers an item to some of the recipients in a target shard. */
struct fanout_job {
	struct list link;	    /* in target->jobs, in delivery order */
	struct fanout_task *source; /* NULL after the task has stopped */
	struct fanout_item *item;
	struct fanout_target *target;
	struct service_call call;
	uint32_t n_members;
	uint32_t copy_bytes; /* size of the copies as they are delivered */
	bool sent;
	uint8_t members[]; /* n_members IDs, u64 each */
};

/* The ordered queue of jobs for one target shard. */
struct fanout_target {
	struct list link; /* in the task's `targets` */
	struct list jobs;
	struct list ready; /* in the task's `ready` list if a job may be ready to send */
	uint32_t shard;
	uint32_t in_flight, in_flight_bytes;
	bool failed;		  /* a job failed; wait for all responses, then resend */
	unsigned attempts;	  /* consecutive failed attempts */
	bool moved;		  /* one of the failures was ERR_MOVED */
	unsigned moved_attempts;  /* consecutive attempts that failed in this way */
	uint32_t next;		  /* used by item_split(), and otherwise 0 */
	struct wheel_timer retry; /* armed during a backoff */
	struct fanout_task *source;
};

/* The fan-out from one source shard. */
struct fanout_task {
	struct consumer_task task;
	struct fanout *fanout;
	struct list items, targets, ready;
	struct map targets_by_shard;
	uint32_t slot_epoch;	      /* of the slot table that routed the jobs */
	bool waiting;		      /* the next record's slot is settling after a move */
	uint64_t delivered;	      /* all records before this offset have been delivered */
	uint64_t proposed, committed; /* the offsets of the last commit sent and applied */
	unsigned n_jobs;
	uint64_t copy_bytes; /* sum over all unfinished jobs */
	uint64_t item_bytes; /* memory that the items occupy */
};

struct fanout {
	struct consumer consumer;
	struct shard_client *client;
	struct list orphans; /* jobs of stopped tasks that still await a response */
	uint64_t log_dropped_ms, log_stalled_ms; /* earliest time to log these events again */
};

static struct fanout_task *to_fanout_task(struct consumer_task *task)
{
	return container_of(task, struct fanout_task, task);
}

/* ---- Task lifecycle ---------------------------------------------------------------------- */

static struct consumer_task *start_task(struct consumer *consumer, uint64_t committed)
{
	struct fanout_task *source = xcalloc(1, sizeof *source);

	source->fanout = container_of(consumer, struct fanout, consumer);
	source->delivered = source->committed = committed;
	list_init(&source->items);
	list_init(&source->ready);
	list_init(&source->targets);
	map_init(&source->targets_by_shard);
	source->slot_epoch = shard_client_slot_epoch(source->fanout->client);
	return &source->task;
}

static void item_free(struct fanout_task *source, struct fanout_item *item)
{
	source->item_bytes -= sizeof *item + item->body.len;
	TRACE_END(&item->span, SPAN_FANOUT, .error = item->pending_jobs ? "cancelled" : NULL);
	buf_release(&item->body);
	free(item);
}

/* Cancelling a request takes linear time and thousands may be in flight, so a job that was sent
 * is kept until its response arrives. */
static void abandon_job(struct fanout *fanout, struct fanout_job *job)
{
	if (!job->sent) {
		free(job);
		return;
	}
	job->source = NULL;
	list_append(&fanout->orphans, &job->link);
}

static void discard_work(struct fanout_task *source)
{
	struct list *l;

	while ((l = list_pop(&source->targets))) {
		struct fanout_target *target = container_of(l, struct fanout_target, link);

		while ((l = list_pop(&target->jobs)))
			abandon_job(source->fanout, container_of(l, struct fanout_job, link));
		list_remove(&target->retry.link);
		list_remove(&target->ready);
		map_del(&source->targets_by_shard, target->shard);
		free(target);
	}
	while ((l = list_pop(&source->items)))
		item_free(source, container_of(l, struct fanout_item, link));
	source->n_jobs = 0;
	source->copy_bytes = 0;
}

static void stop_task(struct consumer_task *task)
{
	struct fanout_task *source = to_fanout_task(task);

	discard_work(source);
	map_release(&source->targets_by_shard);
	free(source);
}

/* Reads the undelivered records again if the slot table has changed since they were routed. */
static void follow_slot_table(struct fanout_task *source)
{
	uint32_t epoch = shard_client_slot_epoch(source->fanout->client);

	if (epoch == source->slot_epoch)
		return;
	if (!list_empty(&source->items))
		consumer_rewind(&source->task,
				container_of(source->items.next, struct fanout_item, link)
					->copy.source.offset);
	discard_work(source);
	source->slot_epoch = epoch;
	source->waiting = false;
}

/* ---- Turning records into jobs ----------------------------------------------------------- */

/* Returns the queue for the shard of `recipient`, and creates it if necessary. */
static struct fanout_target *target_of(struct fanout_task *source, uint64_t recipient)
{
	uint32_t shard = shard_client_shard_of(source->fanout->client, recipient);
	struct fanout_target *target = map_get(&source->targets_by_shard, shard);

	if (target)
		return target;
	target = xcalloc(1, sizeof *target);
	target->shard = shard;
	target->source = source;
	list_init(&target->jobs);
	list_init(&target->ready);
	list_init(&target->retry.link);
	list_append(&source->targets, &target->link);
	map_put(&source->targets_by_shard, shard, target);
	return target;
}

static void job_new(struct fanout_task *source, struct fanout_item *item,
		    struct fanout_target *target, const uint64_t *members, uint32_t n_members)
{
	struct fanout_job *job = xcalloc(1, sizeof *job + 8 * (size_t)n_members);
	uint32_t i;

	job->source = source;
	job->item = item;
	job->target = target;
	job->n_members = n_members;
	job->copy_bytes = n_members *
			  ((uint32_t)item->body.len + CHAT_HEADERS + CHAT_RECORD_OVERHEAD);
	for (i = 0; i < n_members; i++)
		put_u64(job->members + 8 * i, members[i]);
	item->pending_jobs++;
	source->n_jobs++;
	source->copy_bytes += job->copy_bytes;
	list_append(&target->jobs, &job->link);
	if (list_empty(&target->ready))
		list_append(&source->ready, &target->ready);
}

/* Groups the recipients by shard and creates the jobs. The counting sort is stable, which keeps
 * each shard's recipients in the ascending order that the commands require. */
static void item_split(struct fanout_task *source, struct fanout_item *item,
		       const uint64_t *members, unsigned n_members)
{
	/* The top bit is a flag in a member's ID (CHAT_LEAVES), but part of a group's ID. */
	uint64_t sorted[CHAT_RECIPIENTS_MAX], id_mask = item->is_notice ? UINT64_MAX : ~CHAT_LEAVES;
	struct fanout_target *targets[CHAT_RECIPIENTS_MAX], *distinct[CHAT_RECIPIENTS_MAX];
	uint32_t n_distinct = 0, i, at, count;

	for (i = 0; i < n_members; i++) {
		targets[i] = target_of(source, members[i] & id_mask);
		if (!targets[i]->next++)
			distinct[n_distinct++] = targets[i];
	}
	for (i = at = 0; i < n_distinct; i++, at += count) {
		count = distinct[i]->next;
		distinct[i]->next = at;
	}
	for (i = 0; i < n_members; i++)
		sorted[targets[i]->next++] = members[i];
	for (i = at = 0; i < n_distinct; i++) {
		for (; at < distinct[i]->next; at += count) {
			count = (uint32_t)min_u64(distinct[i]->next - at, CHAT_MEMBERS_MAX);
			job_new(source, item, distinct[i], sorted + at, count);
		}
		distinct[i]->next = 0;
	}
}

/* Queues a record for its recipients. A notice reuses two record fields: `after` is the account's
 * device list epoch, and with CHAT_FLAG_ONE_GROUP, `mid` begins with the only group to notify. */
static void item_new(struct fanout_task *source, const struct record *rec, enum slot_state state)
{
	uint64_t members[CHAT_RECIPIENTS_MAX];
	struct fanout_item *item = xcalloc(1, sizeof *item);
	struct chat_copy_request *copy = &item->copy;
	unsigned n_members = 0;

	trace_start(&item->span, node_trace_of_record(source->task.consumer->node,
						      source->task.shard, rec->offset));
	item->is_notice = !chat_is_group(rec->key);
	item->key = rec->key;
	chat_headers(item->headers, rec->key, rec->time_ms);
	if (!(rec->flags & RECORD_REDACTED))
		buf_put(&item->body, rec->payload, rec->payload_len);
	*copy = (struct chat_copy_request){ .group = rec->key,
					    .source = { source->task.shard, .offset = rec->offset },
					    .lamport = rec->lamport,
					    .sender = rec->sender,
					    .seq = rec->seq,
					    .after = rec->after,
					    .device = rec->device,
					    .flags = rec->msg_flags,
					    .ttl = rec->ttl,
					    .cls = rec->cls,
					    .kind = rec->kind,
					    .headers = { item->headers, CHAT_HEADERS },
					    .body = buf_bytes(&item->body) };
	memcpy(copy->mid, rec->mid, 16);
	list_append(&source->items, &item->link);
	source->item_bytes += sizeof *item + item->body.len;
	/* The rows are deleted only after the record is delivered. The commit of a former leader
	 * can have established that since this task started. */
	if (state == SLOT_ABSENT || state == SLOT_IMPORTING)
		return;
	if (!item->is_notice)
		n_members = chat_group_recipients(consumer_fsm(&source->task), rec, members);
	else if (rec->msg_flags & CHAT_FLAG_ONE_GROUP)
		members[n_members++] = get_u64(rec->mid);
	else
		n_members = chat_account_groups(consumer_fsm(&source->task), rec->key, members);
	item_split(source, item, members, n_members);
}

static bool has_room(struct consumer_task *task)
{
	const struct fanout_task *source = to_fanout_task(task);

	return !source->waiting && source->copy_bytes < FANOUT_BYTES_MAX &&
	       source->item_bytes < FANOUT_MEMORY_MAX && source->n_jobs < FANOUT_JOBS_MAX;
}

/* Selects notices and group records. A group record without a sequence number (`n`) is a cancelled
 * send, which is not delivered. */
static bool needs_fanout(const struct record *rec)
{
	if (rec->flags & RECORD_MOVED)
		return false;
	if (chat_is_group(rec->key))
		return rec->n != 0;
	return rec->kind == RECORD_DIRECTORY && rec->msg_flags & CHAT_FLAG_NOTICE;
}

static void on_record(struct consumer_task *task, const struct record *rec)
{
	struct fanout_task *source = to_fanout_task(task);
	enum slot_state state;

	if (!needs_fanout(rec))
		return;
	state = fsm_key_state(consumer_fsm(task), rec->key);
	/* The key's former shard is still delivering earlier records. */
	source->waiting = state == SLOT_SETTLING;
	if (source->waiting)
		consumer_rewind(task, rec->offset);
	else
		item_new(source, rec, state);
}

static int on_events(struct consumer_task *task, uint32_t events, struct err *e)
{
	(void)e;
	if (events & FSM_EVENT_SLOTS)
		to_fanout_task(task)->waiting = false;
	return 0;
}

/* Frees the leading items that are fully delivered, and advances the delivered offset. */
static void retire_items(struct fanout_task *source)
{
	while (!list_empty(&source->items)) {
		struct fanout_item *item = container_of(source->items.next, struct fanout_item,
							link);

		if (item->pending_jobs)
			break;
		source->delivered = item->copy.source.offset + 1;
		AN(list_pop(&source->items));
		item_free(source, item);
	}
}

/* ---- Sending ----------------------------------------------------------------------------- */

static void mark_target_ready(struct fanout_task *source, struct fanout_target *target)
{
	if (list_empty(&target->ready))
		list_append(&source->ready, &target->ready);
	consumer_wake(source->task.consumer);
}

/* Returns true at most once per LOG_INTERVAL_MS. */
static bool may_log(struct fanout_task *source, uint64_t *next_ms)
{
	uint64_t now = clock_ms(source->task.consumer->clock);

	if (now < *next_ms)
		return false;
	*next_ms = now + LOG_INTERVAL_MS;
	return true;
}

/* Reports a job that the target shard rejected permanently. Retrying would block all later
 * jobs. The original record remains in the source shard. */
static void report_dropped_job(struct fanout_task *source, const struct fanout_job *job, int status)
{
	metric_add(M_FANOUT_DROPPED, job->n_members);
	if (may_log(source, &source->fanout->log_dropped_ms))
		log_event(LOG_ERROR, "fanout_dropped",
			  "shard=%u to=%u key=%016" PRIx64 " offset=%" PRIu64
			  " members=%u status=%d",
			  source->task.shard, job->target->shard, job->item->key,
			  job->item->copy.source.offset, job->n_members, status);
}

static void complete_job(struct fanout_task *source, struct fanout_job *job)
{
	list_remove(&job->link);
	source->n_jobs--;
	source->copy_bytes -= job->copy_bytes;
	job->item->pending_jobs--;
	free(job);
}

/* Resends all unacknowledged jobs after a backoff. The target shard ignores duplicates. */
static void schedule_retry(struct fanout_task *source, struct fanout_target *target)
{
	struct consumer *consumer = source->task.consumer;
	uint64_t delay_ms = MOVED_RETRY_MS;

	if (!target->moved || target->moved_attempts++ >= MOVED_ATTEMPTS)
		delay_ms = consumer_proposal_backoff_ms(consumer, target->attempts++);
	target->failed = target->moved = false;
	consumer_schedule(consumer, &target->retry, clock_ms(consumer->clock) + delay_ms);
	LIST_FOREACH(l, &target->jobs)
		container_of(l, struct fanout_job, link)->sent = false;
}

static void on_job_result(struct fanout_job *job, int status)
{
	struct fanout_target *target = job->target;
	struct fanout_task *source = job->source;

	if (!source) {
		list_remove(&job->link);
		free(job);
		return;
	}
	target->in_flight--;
	target->in_flight_bytes -= job->copy_bytes;
	if (!status) {
		target->attempts = target->moved_attempts = 0;
		complete_job(source, job);
	} else if (status > 0 && status != ST_COPY_GAP) {
		report_dropped_job(source, job, status);
		complete_job(source, job);
	} else {
		job->sent = false;
		target->failed = true;
		target->moved |= status == ERR_MOVED;
		if (target->attempts > STALLED_ATTEMPTS &&
		    may_log(source, &source->fanout->log_stalled_ms))
			log_event(LOG_WARN, "fanout_stalled",
				  "shard=%u to=%u attempts=%u status=%d", source->task.shard,
				  target->shard, target->attempts, status);
	}
	if (target->failed && !target->in_flight)
		schedule_retry(source, target);
	mark_target_ready(source, target);
}

static void on_copied(void *job, const struct chat_copy_response *res)
{
	on_job_result(job, res->status);
}

static void on_notified(void *job, const struct chat_notice_response *res)
{
	on_job_result(job, res->status);
}

/* Returns the job's place in the stream to its target shard: the record's offset and the last
 * recipient. The target uses it to detect duplicates and gaps. */
static struct chat_position job_position(const struct fanout_job *job)
{
	return (struct chat_position){ job->item->copy.source.offset,
				       get_u64(job->members + 8 * (job->n_members - 1)) &
					       (job->item->is_notice ? UINT64_MAX : ~CHAT_LEAVES) };
}

static void job_send(struct fanout_task *source, struct fanout_job *job,
		     const struct fanout_job *previous)
{
	struct chat_copy_request copy = job->item->copy;
	struct chat_notice_request notice;

	copy.source.cluster_epoch = shard_client_epoch(source->fanout->client);
	copy.source.slot_epoch = source->slot_epoch > 1 ? source->slot_epoch : 0;
	copy.source.prev = previous ? job_position(previous) : (struct chat_position){ 0, 0 };
	copy.members = bytes_of(job->members, 8 * (size_t)job->n_members);
	notice = (struct chat_notice_request){ .account = job->item->key,
					       .source = copy.source,
					       .groups = copy.members,
					       .list_epoch = (uint32_t)copy.after,
					       .reregistered = copy.flags &
							       CHAT_FLAG_REREGISTERED };
	job->sent = true;
	job->target->in_flight++;
	job->target->in_flight_bytes += job->copy_bytes;
	job->call.raw.trace = job->item->span.context;
	service_start(source->fanout->client, job->target->shard,
		      job->item->is_notice ? chat_notice(&notice, on_notified) :
					     chat_copy(&copy, on_copied),
		      job, &job->call);
}

/* Sends the target's unsent jobs in order, up to the in-flight limits. Returns true if it sent
 * any. */
static bool target_send(struct fanout_task *source, struct fanout_target *target)
{
	struct fanout_job *previous = NULL;
	bool progress = false;

	if (target->failed || !list_empty(&target->retry.link))
		return false;
	LIST_FOREACH(l, &target->jobs) {
		struct fanout_job *job = container_of(l, struct fanout_job, link);

		if (!job->sent) {
			if (target->in_flight &&
			    (target->in_flight >= FANOUT_WINDOW_JOBS ||
			     target->in_flight_bytes + job->copy_bytes > FANOUT_WINDOW_BYTES))
				break;
			job_send(source, job, previous);
			progress = true;
		}
		previous = job;
	}
	return progress;
}

/* ---- Consumer interface ------------------------------------------------------------------ */

/* A slot move waits for the committed offset, so COMMIT_INTERVAL does not apply during one. */
static bool commit_offset(struct fanout_task *source)
{
	struct chat_commit_fanout_request req;

	if (!consumer_can_commit(&source->task) || source->delivered == source->committed ||
	    (!list_empty(&source->items) && !fsm_transfer(consumer_fsm(&source->task)) &&
	     source->delivered - source->committed < COMMIT_INTERVAL))
		return false;
	req.offset = source->proposed = source->delivered;
	service_commit(&source->task, chat_commit_fanout(&req, NULL));
	return true;
}

static void on_committed(struct consumer_task *task, const struct fsm_result *result)
{
	struct fanout_task *source = to_fanout_task(task);

	(void)result;
	source->committed = source->proposed;
}

static bool poll_task(struct consumer_task *task)
{
	struct fanout_task *source = to_fanout_task(task);
	bool progress = false;
	struct list *l;

	/* A slot move waits for the fan-out, and writes to its slots wait for the move. */
	task->commit_deferral = fsm_transfer(consumer_fsm(task)) ? DEFER_NEVER : DEFER_FULLY;
	retire_items(source);
	follow_slot_table(source);
	while ((l = list_pop(&source->ready)))
		progress |= target_send(source, container_of(l, struct fanout_target, ready));
	return commit_offset(source) || progress;
}

static bool is_idle(struct consumer_task *task)
{
	const struct fanout_task *source = to_fanout_task(task);

	return list_empty(&source->items) && source->delivered == source->committed;
}

static bool has_work(struct consumer *consumer, struct fsm *fsm, struct consumer_backlog *backlog)
{
	(void)consumer;
	return chat_fanout_pending(fsm, &backlog->committed, &backlog->end);
}

static bool retry_targets(struct consumer *consumer)
{
	bool progress = false;
	struct list *l;

	while ((l = list_pop(&consumer->due))) {
		struct fanout_target *target = container_of(l, struct fanout_target, retry.link);

		progress |= target_send(target->source, target);
	}
	return progress;
}

static void on_closed(struct consumer *consumer)
{
	struct fanout *fanout = container_of(consumer, struct fanout, consumer);
	struct list *l;

	while ((l = list_pop(&fanout->orphans)))
		free(container_of(l, struct fanout_job, link));
	free(fanout);
}

static const struct consumer_ops fanout_ops = {
	.name = "fanout",
	.events = EVENT_FANOUT_DUE | FSM_EVENT_SLOTS,
	.has_work = has_work,
	.is_paused = consumer_fsm_is_paused,
	.start = start_task,
	.load = on_events,
	.poll = poll_task,
	.committed = on_committed,
	.is_idle = is_idle,
	.stop = stop_task,
	.has_room = has_room,
	.record = on_record,
	.read_batch = 1024,
	.dispatch = retry_targets,
	.closed = on_closed,
};

void fanout_start(struct node *node)
{
	struct fanout *fanout = xcalloc(1, sizeof *fanout);

	fanout->client = node_client(node);
	list_init(&fanout->orphans);
	consumer_start(&fanout->consumer, &fanout_ops, node);
}
