#include "services/chat/fanout.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/logf.h"
#include "base/metric.h"
#include "consensus/consumer.h"
#include "consensus/node.h"
#include "services/chat/chat_fsm.h"
#include "services/chat/group.h"
#include "services/client.h"
#include "services/events.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define WAITS_TRIES 10	   /* some 6 s: an election is over by then */
#define SAY_EVERY_MS 10000 /* a line of each kind in the log, from one node */
#define MARK_EVERY 256	   /* records: while there are more, the mark is in no hurry */

/* A record, for as long as somebody has to be told of it. */
struct fan_item {
	struct list link;      /* fan->items, by offset */
	unsigned left;	       /* jobs */
	bool lost;	       /* an account's groups are told, not a group's members */
	uint64_t key;	       /* group; account */
	struct chat_copy copy; /* its bytes are in `bytes` */
	struct buf bytes;
	uint8_t headers[CHAT_HEADERS];
};

/* One command. */
struct fan_job {
	struct list link; /* target->jobs, by place */
	struct fan *fan;  /* NULL after the task has stopped */
	struct fan_item *item;
	struct fan_target *target;
	struct service_call call;
	uint32_t n, raw;
	bool sent;
	uint8_t members[]; /* 8 x n */
};

struct fan_target {
	struct list jobs;
	struct list ready; /* fan->ready: may have something to send */
	uint32_t shard;
	uint32_t flying, flying_raw;
	bool broken;		  /* one failed: first all come back */
	unsigned tries;		  /* rounds that failed since one went well */
	struct wheel_timer retry; /* armed during a backoff */
	struct fan *fan;
};

/* The fan-out from one source shard. */
struct fan {
	struct consumer_task task;
	struct fanout *fanout;
	struct list items, ready;
	struct fan_target *targets;   /* indexed by shard */
	uint64_t delivered;	      /* all records before this offset have been delivered */
	uint64_t proposed, committed; /* the offsets of the last commit sent and applied */
	unsigned n_jobs;
	uint64_t raw;
};

struct fanout {
	struct consumer consumer;
	struct shard_client *client;
	uint32_t n_shards;
	struct list orphans; /* jobs of stopped tasks that still await a response */
	uint64_t log_dropped_ms, log_stalled_ms; /* earliest time to log these events again */
	struct buf scratch;
};

static struct fan *to_fanout_task(struct consumer_task *task)
{
	return container_of(task, struct fan, task);
}

/* ---- its life -------------------------------------------------------------------- */

static struct consumer_task *start_task(struct consumer *consumer, uint64_t committed)
{
	struct fan *f = xcalloc(1, sizeof *f);
	uint32_t i;

	f->fanout = container_of(consumer, struct fanout, consumer);
	f->delivered = f->committed = committed;
	list_init(&f->items);
	list_init(&f->ready);
	f->targets = xcalloc(f->fanout->n_shards, sizeof *f->targets);
	for (i = 0; i < f->fanout->n_shards; i++) {
		list_init(&f->targets[i].jobs);
		list_init(&f->targets[i].ready);
		list_init(&f->targets[i].retry.link);
		f->targets[i].shard = i;
		f->targets[i].fan = f;
	}
	return &f->task;
}

static void item_free(struct fan_item *it)
{
	buf_release(&it->bytes);
	free(it);
}

/* Cancelling a request takes linear time and thousands may be in flight, so a job that was sent
 * is kept until its response arrives. */
static void abandon_job(struct fanout *fanout, struct fan_job *j)
{
	if (!j->sent) {
		free(j);
		return;
	}
	j->fan = NULL;
	list_append(&fanout->orphans, &j->link);
}

static void stop_task(struct consumer_task *task)
{
	struct fan *f = to_fanout_task(task);
	struct list *l;
	uint32_t i;

	for (i = 0; i < f->fanout->n_shards; i++) {
		list_remove(&f->targets[i].retry.link);
		while ((l = list_pop(&f->targets[i].jobs)))
			abandon_job(f->fanout, container_of(l, struct fan_job, link));
	}
	while ((l = list_pop(&f->items)))
		item_free(container_of(l, struct fan_item, link));
	free(f->targets);
	free(f);
}

/* ---- reading --------------------------------------------------------------------- */

static void job_new(struct fan *f, struct fan_item *it, struct fan_target *t,
		    const uint64_t *members, uint32_t n)
{
	struct fan_job *j = xcalloc(1, sizeof *j + 8 * (size_t)n);
	uint32_t i;

	j->fan = f;
	j->item = it;
	j->target = t;
	j->n = n;
	j->raw = n * (it->copy.body_len + CHAT_HEADERS + CHAT_RECORD_OVERHEAD);
	for (i = 0; i < n; i++)
		put_u64(j->members + 8 * i, members[i]);
	it->left++;
	f->n_jobs++;
	f->raw += j->raw;
	list_append(&t->jobs, &j->link);
	if (list_empty(&t->ready))
		list_append(&f->ready, &t->ready);
}

/* Members ascend, so those of each shard do too. */
static void item_split(struct fan *f, struct fan_item *it, const uint64_t *members, unsigned n)
{
	const struct fanout *fanout = f->fanout;
	uint32_t most = CHAT_RAW_MAX / (it->copy.body_len + CHAT_HEADERS + CHAT_RECORD_OVERHEAD);
	uint64_t sorted[CHAT_TOLD_MAX], mask = it->lost ? UINT64_MAX : ~CHAT_LEAVES;
	uint16_t shard[CHAT_TOLD_MAX];
	uint32_t first[SHARDS_MAX + 1] = { 0 }, at[SHARDS_MAX], i, k;

	if (most > CHAT_MEMBERS_MAX)
		most = CHAT_MEMBERS_MAX;
	for (i = 0; i < n; i++) {
		shard[i] = (uint16_t)shard_client_shard_of(fanout->client, members[i] & mask);
		first[shard[i] + 1]++;
	}
	for (i = 0; i < fanout->n_shards; i++) {
		first[i + 1] += first[i];
		at[i] = first[i];
	}
	for (i = 0; i < n; i++)
		sorted[at[shard[i]]++] = members[i];
	for (i = 0; i < fanout->n_shards; i++)
		for (k = first[i]; k < first[i + 1]; k += most)
			job_new(f, it, &f->targets[i], sorted + k,
				first[i + 1] - k < most ? first[i + 1] - k : most);
}

static void item_new(struct fan *f, const struct record *r)
{
	uint64_t members[CHAT_TOLD_MAX];
	struct fan_item *it = xcalloc(1, sizeof *it);
	struct chat_copy *k = &it->copy;
	unsigned n = 0;

	it->lost = !chat_is(r->key);
	it->key = r->key;
	chat_headers(it->headers, r->key);
	if (!(r->flags & RECORD_STUB))
		buf_put(&it->bytes, r->payload, r->payload_len);
	*k = (struct chat_copy){ .source = f->task.shard,
				 .offset = r->offset,
				 .lamport = r->lamport,
				 .sender = r->sender,
				 .seq = r->seq,
				 .after = r->after,
				 .device = r->device,
				 .flags = r->msg_flags,
				 .ttl = r->ttl,
				 .cls = r->cls,
				 .kind = r->kind,
				 .list = (uint32_t)r->after,
				 .headers = it->headers,
				 .headers_len = CHAT_HEADERS,
				 .body = it->bytes.data,
				 .body_len = (uint32_t)it->bytes.len };
	memcpy(k->mid, r->mid, 16);
	list_append(&f->items, &it->link);
	if (!it->lost)
		n = machine_group_members(f->task.fsm, r->key, r->offset, members);
	else if (r->msg_flags & CHAT_FLAG_ONE_GROUP)
		members[n++] = get_u64(r->mid);
	else
		n = machine_groups_of(f->task.fsm, r->key, members);
	item_split(f, it, members, n);
}

static bool has_room(struct consumer_task *task)
{
	const struct fan *f = to_fanout_task(task);

	return f->raw < FANOUT_BYTES_MAX && f->n_jobs < FANOUT_JOBS_MAX;
}

static void on_record(struct consumer_task *task, const struct record *r)
{
	if (chat_is(r->key) ? r->n != 0 :
			      r->kind == RECORD_DIRECTORY && r->msg_flags & CHAT_FLAG_LOST)
		item_new(to_fanout_task(task), r);
}

/* All before the first item with a job have arrived. */
static void items_done(struct fan *f)
{
	LIST_FOREACH_SAFE(l, &f->items) {
		struct fan_item *it = container_of(l, struct fan_item, link);

		if (it->left)
			break;
		f->delivered = it->copy.offset + 1;
		list_remove(&it->link);
		item_free(it);
	}
}

/* ---- sending --------------------------------------------------------------------- */

static void target_due(struct fan *f, struct fan_target *t)
{
	if (list_empty(&t->ready))
		list_append(&f->ready, &t->ready);
	consumer_wake(f->task.consumer);
}

/* Is it time for another line of that kind? */
static bool may_say(struct fan *f, uint64_t *next_ms)
{
	uint64_t now = clock_ms(f->task.consumer->clock);

	if (now < *next_ms)
		return false;
	*next_ms = now + SAY_EVERY_MS;
	return true;
}

/* Its members' shard would say the same each time, and hold up all that comes behind.
 * The record stays where it is, in the shard of its group. */
static void job_drop(struct fan *f, const struct fan_job *j, int status)
{
	metric_add(M_FANOUT_DROPPED, j->n);
	if (may_say(f, &f->fanout->log_dropped_ms))
		log_event(LOG_ERROR, "fanout_dropped",
			  "shard=%u to=%u key=%016" PRIx64 " offset=%" PRIu64
			  " members=%u status=%d",
			  f->task.shard, j->target->shard, j->item->key, j->item->copy.offset, j->n,
			  status);
}

static void job_done(struct fan *f, struct fan_job *j)
{
	list_remove(&j->link);
	f->n_jobs--;
	f->raw -= j->raw;
	j->item->left--;
	free(j);
}

/* From the first on: those that did arrive are known there. */
static void target_again(struct fan *f, struct fan_target *t)
{
	struct consumer *consumer = f->task.consumer;
	uint64_t delay_ms = consumer_proposal_backoff_ms(consumer, t->tries++);

	t->broken = false;
	consumer_schedule(consumer, &t->retry, clock_ms(consumer->clock) + delay_ms);
	LIST_FOREACH(l, &t->jobs)
		container_of(l, struct fan_job, link)->sent = false;
}

static void on_copied(struct service_call *c, int status, const struct result *r)
{
	struct fan_job *j = c->arg;
	struct fan_target *t = j->target;
	struct fan *f = j->fan;

	if (!f) {
		list_remove(&j->link);
		free(j);
		return;
	}
	t->flying--;
	t->flying_raw -= j->raw;
	if (!status)
		status = r->status;
	if (!status) {
		t->tries = 0;
		job_done(f, j);
	} else if (status == ERR_FORMAT || (status > 0 && status != ST_COPY_GAP)) {
		job_drop(f, j, status);
		job_done(f, j);
	} else {
		j->sent = false;
		t->broken = true;
		if (t->tries > WAITS_TRIES && may_say(f, &f->fanout->log_stalled_ms))
			log_event(LOG_WARN, "fanout_stalled", "shard=%u to=%u tries=%u status=%d",
				  f->task.shard, t->shard, t->tries, status);
	}
	if (t->broken && !t->flying)
		target_again(f, t);
	target_due(f, t);
}

static struct chat_place place_of(const struct fan_job *j)
{
	return (struct chat_place){ j->item->copy.offset,
				    get_u64(j->members + 8 * (j->n - 1)) &
					    (j->item->lost ? UINT64_MAX : ~CHAT_LEAVES) };
}

static void job_send(struct fan *f, struct fan_job *j, const struct fan_job *before)
{
	struct chat_copy k = j->item->copy;
	struct cmd cmd;

	k.epoch = shard_client_epoch(f->fanout->client);
	k.prev = before ? place_of(before) : (struct chat_place){ 0, 0 };
	k.members = j->members;
	k.n_members = j->n;
	if (j->item->lost)
		chat_lost_cmd(&cmd, j->item->key, &k, &f->fanout->scratch);
	else
		chat_copy_cmd(&cmd, j->item->key, &k, &f->fanout->scratch);
	j->sent = true;
	j->target->flying++;
	j->target->flying_raw += j->raw;
	j->call = (struct service_call){ .cb = on_copied, .arg = j };
	service_propose(f->fanout->client, j->target->shard, &cmd, &j->call);
}

static bool target_send(struct fan *f, struct fan_target *t)
{
	struct fan_job *before = NULL;
	bool did = false;

	if (t->broken || !list_empty(&t->retry.link))
		return false;
	LIST_FOREACH(l, &t->jobs) {
		struct fan_job *j = container_of(l, struct fan_job, link);

		if (!j->sent) {
			if (t->flying && (t->flying >= FANOUT_WINDOW_JOBS ||
					  t->flying_raw + j->raw > FANOUT_WINDOW_BYTES))
				break;
			job_send(f, j, before);
			did = true;
		}
		before = j;
	}
	return did;
}

/* ---- Consumer interface ------------------------------------------------------------------ */

static bool commit_offset(struct fan *f)
{
	struct cmd cmd;

	if (!consumer_can_commit(&f->task) || f->delivered == f->committed ||
	    (!list_empty(&f->items) && f->delivered - f->committed < MARK_EVERY))
		return false;
	f->proposed = f->delivered;
	chat_mark_cmd(&cmd, f->proposed, &f->fanout->scratch);
	cmd_encode(consumer_commit_buffer(&f->task), &cmd);
	consumer_commit(&f->task);
	return true;
}

static void on_committed(struct consumer_task *task, const struct fsm_result *result)
{
	struct fan *f = to_fanout_task(task);

	(void)result;
	f->committed = f->proposed;
}

static bool poll_task(struct consumer_task *task)
{
	struct fan *f = to_fanout_task(task);
	bool progress = false;
	struct list *l;

	items_done(f);
	while ((l = list_pop(&f->ready)))
		progress |= target_send(f, container_of(l, struct fan_target, ready));
	return commit_offset(f) || progress;
}

static bool is_idle(struct consumer_task *task)
{
	const struct fan *f = to_fanout_task(task);

	return list_empty(&f->items) && f->delivered == f->committed;
}

static bool has_work(struct consumer *consumer, struct machine *fsm,
		     struct consumer_backlog *backlog)
{
	(void)consumer;
	return machine_fanout(fsm, &backlog->committed, &backlog->end);
}

static bool retry_targets(struct consumer *consumer)
{
	bool progress = false;
	struct list *l;

	while ((l = list_pop(&consumer->due))) {
		struct fan_target *t = container_of(l, struct fan_target, retry.link);

		progress |= target_send(t->fan, t);
	}
	return progress;
}

static void on_closed(struct consumer *consumer)
{
	struct fanout *fanout = container_of(consumer, struct fanout, consumer);
	struct list *l;

	while ((l = list_pop(&fanout->orphans)))
		free(container_of(l, struct fan_job, link));
	buf_release(&fanout->scratch);
	free(fanout);
}

static const struct consumer_ops fanout_ops = {
	.name = "fanout",
	.events = EVENT_FANOUT_DUE,
	.has_work = has_work,
	.start = start_task,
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
	fanout->n_shards = shard_client_shard_count(fanout->client);
	list_init(&fanout->orphans);
	consumer_start(&fanout->consumer, &fanout_ops, node);
}
