/* The spans of a shard's commands (shard_trace.h), and the contexts that a leader remembers for
 * consumers (consensus/runtime/trace.h). */
#include "base/alloc.h"
#include "consensus/runtime/node_core.h"
#include "consensus/runtime/trace.h"
#include "consensus/shard/shard_loop.h"
#include "consensus/shard/shard_trace.h"

#include <stdlib.h>

#define UNSYNCED_MAX 256 /* traced commands per shard that wait for the journal */

/* A sampled command in a batch. batch.traces is an array of these. */
struct command_trace {
	struct trace_span command;
	struct trace_span step; /* the child span that is in progress */
	unsigned position;	/* in the batch */
	bool committed;
};

struct unsynced_entry {
	struct trace_context commit;
	uint64_t term, index;
};

struct applied_command {
	struct trace_context apply;
	uint64_t first_offset, end_offset; /* of its records */
	uint64_t job;
	uint64_t time_ms; /* monotonic */
};

/* Allocated for the first sampled command. The counters only grow, and index ring buffers. */
struct shard_traces {
	uint64_t unsynced_first, unsynced_end;
	uint64_t applied_end;
	uint64_t end_offset; /* of the newest applied command, to reject most lookups at once */
	struct unsynced_entry unsynced[UNSYNCED_MAX];
	struct applied_command applied[TRACE_APPLIED_MAX];
};

static const struct trace_context unsampled;

#define FOREACH_TRACE(it, batch)                                                      \
	for (struct command_trace *it = (struct command_trace *)(batch)->traces.data; \
	     (uint8_t *)it < (batch)->traces.data + (batch)->traces.len; it++)

static struct shard_traces *traces_of(struct shard *s)
{
	if (!s->traces)
		s->traces = xcalloc(1, sizeof *s->traces);
	return s->traces;
}

void shard_trace_release(struct shard *s)
{
	free(s->traces);
	s->traces = NULL;
}

/* ---- Journal writes ---------------------------------------------------------------------- */

static void await_sync(struct shard *s, const struct unsynced_entry *entry)
{
	struct shard_traces *t = traces_of(s);

	if (t->unsynced_end - t->unsynced_first < UNSYNCED_MAX)
		t->unsynced[t->unsynced_end++ % UNSYNCED_MAX] = *entry;
}

/* Shards are polled after every journal write, so the latest write is the entry's. */
void shard_trace_poll(struct shard *s)
{
	struct shard_traces *t = s->traces;

	for (; t->unsynced_first < t->unsynced_end; t->unsynced_first++) {
		const struct unsynced_entry *entry = &t->unsynced[t->unsynced_first % UNSYNCED_MAX];
		const char *role = s->role == RAFT_GROUP_LEADER ? "leader" : "follower";
		struct journal_stats stats;

		if (entry->term < s->term) /* another entry may take its index */
			continue;
		if (entry->index > raft_group_durable_index(s->group))
			return;
		journal_stats(node_journal(s->node), &stats);
		trace_record(&entry->commit, stats.sync_end_us - stats.sync_us_last,
			     stats.sync_end_us,
			     &(struct span_result){ .type = SPAN_FSYNC, .text = { role } });
	}
}

static void announce_entry(struct shard *s, const struct unsynced_entry *entry)
{
	const struct raft_group_conf *conf = raft_group_conf(s->group);
	struct buf *message = node_message_begin(s->node, MSG_TRACE_ENTRY);

	buf_u32(message, s->id);
	buf_u64(message, entry->term);
	buf_u64(message, entry->index);
	node_trace_wrap(message, &entry->commit);
	for (unsigned i = 0; i < conf->n; i++)
		if (node_can_send(s->node, conf->members[i].id))
			node_message_send(s->node, conf->members[i].id);
}

static void on_trace_entry(void *arg, uint64_t peer, struct cursor *body)
{
	struct shard *s = node_find_shard(arg, cursor_u32(body));
	struct unsynced_entry entry = { .commit = *node_trace_received(arg) };

	entry.term = cursor_u64(body);
	entry.index = cursor_u64(body);
	if (!cursor_done(body) || !s)
		node_log_malformed(peer, MSG_TRACE_ENTRY);
	else if (shard_is_healthy(s) && entry.index > raft_group_durable_index(s->group))
		await_sync(s, &entry);
}

void shard_trace_register(struct node *n)
{
	node_register_message(n, MSG_TRACE_ENTRY, on_trace_entry, n);
}

/* ---- Commands ---------------------------------------------------------------------------- */

void shard_trace_command(struct shard *s, const struct trace_context *parent)
{
	struct command_trace t = { .position = s->batches->open.n - 1 };

	trace_start(&t.command, parent);
	trace_start(&t.step, &t.command.context);
	if (trace_is_active(&t.command))
		buf_put(&s->batches->open.traces, &t, sizeof t);
}

void shard_trace_submitted(struct shard *s, struct batch *b)
{
	FOREACH_TRACE(t, b)
	{
		struct unsynced_entry entry = { .term = b->entry->term, .index = b->entry->index };

		TRACE_END(&t->step, SPAN_BATCH);
		trace_start(&t->step, &t->command.context);
		entry.commit = t->step.context;
		await_sync(s, &entry);
		announce_entry(s, &entry);
	}
}

void shard_trace_committed(struct shard *s, const struct entry *e)
{
	for (unsigned i = 0; s->batches && i < s->batches->n_inflight; i++) {
		struct batch *b = batch_inflight(s->batches, i);

		if (b->entry->index != e->index || b->entry->term != e->term || !b->traces.len)
			continue;
		FOREACH_TRACE(t, b)
		{
			if (t->committed) /* an earlier job has skipped the entry */
				return;
			t->committed = true;
			TRACE_END(&t->step, SPAN_COMMIT, .number = b->n);
			trace_start(&t->step, &t->command.context);
		}
	}
}

static void remember_command(struct shard *s, const struct command_trace *t,
			     const struct applied_entry *applied)
{
	const struct command_output *output = &applied->outputs[t->position];
	uint64_t batch_offset = applied->first_offset;
	uint32_t first = t->position ? output[-1].records_end : 0;
	struct shard_traces *traces = traces_of(s);

	if (first == output->records_end && !output->job)
		return;
	traces->end_offset = batch_offset + output->records_end;
	traces->applied[traces->applied_end++ % TRACE_APPLIED_MAX] = (struct applied_command){
		.apply = t->step.context,
		.first_offset = batch_offset + first,
		.end_offset = traces->end_offset,
		.job = output->job,
		.time_ms = node_now_ms(s->node),
	};
}

void shard_trace_finished(struct shard *s, struct batch *b, int status,
			  const struct applied_entry *applied)
{
	enum span_type step = !status ? SPAN_APPLY : b->entry ? SPAN_COMMIT : SPAN_BATCH;

	FOREACH_TRACE(t, b)
	{
		if (!status)
			remember_command(s, t, applied);
		TRACE_END(&t->step, step, .number = b->n, .error = trace_error(status));
		TRACE_END(&t->command, SPAN_COMMAND, .number = s->id, .error = trace_error(status));
	}
}

/* ---- Contexts for subscriptions and consumers -------------------------------------------- */

static uint64_t oldest_applied(const struct shard_traces *t)
{
	return t->applied_end > TRACE_APPLIED_MAX ? t->applied_end - TRACE_APPLIED_MAX : 0;
}

static const struct trace_context *context_if_recent(const struct node *n,
						     const struct applied_command *command)
{
	return node_now_ms(n) - command->time_ms < TRACE_APPLIED_MS ? &command->apply : &unsampled;
}

const struct trace_context *node_trace_of_record(const struct node *n, uint32_t shard,
						 uint64_t offset)
{
	const struct shard_traces *t = node_shard(n, shard)->traces;
	const struct applied_command *command;
	uint64_t low, high;

	if (!t || offset >= t->end_offset)
		return &unsampled;
	/* Find the oldest command whose records end after `offset`. */
	for (low = oldest_applied(t), high = t->applied_end - 1; low < high;) {
		uint64_t middle = (low + high) / 2;

		if (t->applied[middle % TRACE_APPLIED_MAX].end_offset > offset)
			high = middle;
		else
			low = middle + 1;
	}
	command = &t->applied[low % TRACE_APPLIED_MAX];
	return offset >= command->first_offset ? context_if_recent(n, command) : &unsampled;
}

const struct trace_context *node_trace_of_job(const struct node *n, uint32_t shard, uint64_t job)
{
	const struct shard_traces *t = node_shard(n, shard)->traces;

	if (!t || !job)
		return &unsampled;
	for (uint64_t i = oldest_applied(t); i < t->applied_end; i++)
		if (t->applied[i % TRACE_APPLIED_MAX].job == job)
			return context_if_recent(n, &t->applied[i % TRACE_APPLIED_MAX]);
	return &unsampled;
}
