/* The write path of a shard's leader: admission, batching and results. See proposal.h. */
#include "base/alloc.h"
#include "base/server/metric.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/time_sync.h"
#include "consensus/leader/proposal.h"
#include "consensus/runtime/loop.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/shard_set.h"
#include "consensus/shard/shard_trace.h"

#include <stdlib.h>
#include <string.h>

struct proposer {
	uint8_t nonces[4096]; /* random bytes, fetched in bulk to save system calls */
	unsigned nonces_left; /* bytes */
	uint64_t flush_ms;    /* when the deferred commands are due, or UINT64_MAX */
};

static void take_nonce(struct node *n, uint8_t out[16])
{
	struct proposer *p = node_modules(n)->proposer;

	if (p->nonces_left < 16) {
		rand_fill(node_env(n)->rand, p->nonces, sizeof p->nonces);
		p->nonces_left = sizeof p->nonces;
	}
	p->nonces_left -= 16;
	memcpy(out, p->nonces + p->nonces_left, 16);
	memset(p->nonces + p->nonces_left, 0, 16);
}

static void batch_clear(struct batch *b)
{
	buf_clear(&b->bytes);
	buf_clear(&b->traces);
	b->n = b->records = b->extra_bytes = 0;
	b->awaited_by_reads = b->is_due = false;
	b->opened_us = 0;
	if (b->entry)
		entry_unref(b->entry);
	b->entry = NULL;
}

static void batch_release(struct batch *b)
{
	batch_clear(b);
	buf_release(&b->bytes);
	buf_release(&b->traces);
	free(b->waiters);
}

static void batch_fail(struct shard *s, struct batch *b, int status)
{
	unsigned i;

	if (b->traces.len)
		shard_trace_finished(s, b, status, NULL);
	for (i = 0; i < b->n; i++)
		b->waiters[i].respond(s->node, &b->waiters[i], status, NULL);
	batch_clear(b);
}

static bool batch_has_room(const struct shard *s, size_t len, const struct command_cost *cost)
{
	const struct node_config *c = node_config(s->node);
	const struct batch *b = &s->batches->open;

	/* An empty batch accepts any command, even one above the size limit. The 24 bytes
	 * allow for the command's nonce and length. */
	return b->n == 0 || (b->n < c->batch_records && b->bytes.len + len + 24 <= c->batch_bytes &&
			     b->records + cost->records <= FSM_RECORDS_MAX &&
			     b->extra_bytes + cost->extra_bytes <= BATCH_EXTRA_BYTES_MAX);
}

bool proposal_submit(struct shard *s)
{
	const struct node_config *c = node_config(s->node);
	struct batch *b = &s->batches->open, *slot, tmp;
	struct buf header = BUF_INIT;
	struct entry *e;
	uint8_t *p;
	int rv;

	if (s->batches->n_inflight >= c->batch_inflight || !raft_group_capacity(s->group))
		return false;
	batch_header_encode(&header, &(struct batch_header){
					     .time_ms = clock_wall_ms(node_env(s->node)->clock),
					     .expiry_ms = clock_expiry_ms(node_env(s->node)->clock),
					     .lamport_ceiling = time_sync_lamport_ceiling(s->node),
					     .settings = c->settings,
					     .segment_bytes = c->store.segment_bytes,
					     .level = feature_level(s->node),
					     .count = b->n });
	e = entry_new(s->id, (uint32_t)(header.len + b->bytes.len));
	p = entry_payload(e);
	memcpy(p, header.data, header.len);
	memcpy(p + header.len, b->bytes.data, b->bytes.len);
	buf_release(&header);
	entry_ref(e);
	rv = raft_group_submit(s->group, &e, 1);
	if (rv) {
		entry_unref(e);
		entry_unref(e);
		/* Nothing was appended. ERR_BUSY is temporary, so keep the batch for a retry. */
		if (rv == ERR_BUSY)
			return false;
		batch_fail(s, b, rv == ERR_NOT_LEADER ? rv : ERR_BUSY);
		return true;
	}
	slot = batch_inflight(s->batches, s->batches->n_inflight);
	tmp = *slot;
	*slot = *b;
	slot->entry = e;
	slot->submitted_us = clock_us(node_env(s->node)->clock);
	if (slot->opened_us)
		metric_observe_us(M_STAGE_BATCH, slot->submitted_us - slot->opened_us);
	if (slot->awaited_by_reads)
		s->batches->awaited_index = e->index;
	*b = tmp;
	s->batches->n_inflight++;
	if (slot->traces.len)
		shard_trace_submitted(s, slot);
	return true;
}

static bool store_is_full(const struct shard *s)
{
	return shard_loop_is_busy(s->loop) ? s->store_was_full : store_full(shard_store(s));
}

static void make_due(struct shard *s)
{
	s->batches->open.is_due = true;
	shard_schedule(s);
}

static void defer_batch(struct shard *s, enum deferral deferral)
{
	struct proposer *p = node_modules(s->node)->proposer;

	s->batches->open.awaited_by_reads |= deferral == DEFER_UNTIL_READ;
	if (p->flush_ms == UINT64_MAX)
		p->flush_ms = (node_now_ms(s->node) / PROPOSAL_DEFER_MS + 1) * PROPOSAL_DEFER_MS;
}

static void submit_early(struct shard *s)
{
	make_due(s);
	proposal_submit(s);
}

uint64_t proposal_prepare_read(struct shard *s)
{
	if (!s->batches)
		return 0;
	if (s->batches->open.awaited_by_reads)
		submit_early(s);
	return s->batches->awaited_index;
}

int proposal_transfer_leadership(struct shard *s, uint64_t to)
{
	if (shard_has_open_batch(s))
		submit_early(s);
	return raft_group_transfer(s->group, to);
}

int shard_propose(struct shard *s, const void *cmd, size_t len, const struct waiter *w,
		  const struct trace_context *trace)
{
	struct batch *b;
	struct command_cost cost;
	int rv;

	/* A command that cannot be applied must never enter the log, because it would stop
	 * every replica, again after each restart. */
	if (!fsm_validate(node_env(s->node)->fsm, node_env(s->node)->fsm_arg,
			  feature_supported(s->node), cmd, len, &cost))
		return ERR_FORMAT;
	if (!shard_is_healthy(s))
		return s->absent ? ERR_NOT_LEADER : ERR_UNAVAILABLE;
	if (s->role != RAFT_GROUP_LEADER || node_is_stopping(s->node))
		return ERR_NOT_LEADER;
	rv = disk_monitor_admit(s, cost.needs_space);
	if (rv)
		return rv;
	if (store_is_full(s)) {
		node_loop(s->node)->store_full_us = clock_us(node_env(s->node)->clock);
		return ERR_BUSY;
	}
	if (!s->batches)
		s->batches = xcalloc(1, sizeof *s->batches);
	b = &s->batches->open;
	if (!batch_has_room(s, len, &cost)) {
		proposal_submit(s);
		if (!batch_has_room(s, len, &cost))
			return ERR_BUSY;
	}
	ARRAY_MAKE_ROOM(b->waiters, b->n, b->cap, 16);
	b->waiters[b->n++] = *w;
	if (w->deferral != DEFER_NEVER) {
		defer_batch(s, w->deferral);
	} else {
		if (!b->opened_us)
			b->opened_us = clock_us(node_env(s->node)->clock);
		make_due(s);
	}
	b->records += cost.records;
	b->extra_bytes += cost.extra_bytes;
	take_nonce(s->node, buf_extend(&b->bytes, 16));
	buf_lv(&b->bytes, cmd, len);
	if (trace->span_id)
		shard_trace_command(s, trace);
	return 0;
}

static void remove_oldest(struct batches *all)
{
	all->head = (all->head + 1) % SHARD_INFLIGHT_MAX;
	all->n_inflight--;
	all->n_replicated -= all->n_replicated > 0;
}

void proposal_note_replicated(struct shard *s)
{
	struct batches *all = s->batches;

	for (; all && all->n_replicated < all->n_inflight; all->n_replicated++) {
		struct batch *b = batch_inflight(all, all->n_replicated);

		if (b->entry->index > raft_group_applicable_index(s->group))
			return;
		b->replicated_us = clock_us(node_env(s->node)->clock);
	}
}

static void record_latency(struct shard *s, const struct batch *b)
{
	uint64_t now_us = clock_us(node_env(s->node)->clock);
	uint64_t replicated_us = s->batches->n_replicated ? b->replicated_us : now_us;

	metric_observe_us(M_STAGE_REPLICATION, replicated_us - b->submitted_us);
	metric_observe_us(M_STAGE_APPLY, now_us - replicated_us);
	metric_observe_us(M_COMMIT_SECONDS, now_us - b->submitted_us);
}

void proposal_complete(struct shard *s, const struct entry *e, const struct applied_entry *applied)
{
	struct batch *b = s->batches && s->batches->n_inflight ? batch_inflight(s->batches, 0) :
								 NULL;
	struct node *n = s->node;

	if (!b || b->entry->index != e->index || b->entry->term != e->term)
		return;
	AN(b->n == applied->n_commands);
	if (b->traces.len)
		shard_trace_finished(s, b, 0, applied);
	record_latency(s, b);
	for (unsigned i = 0; i < applied->n_commands; i++)
		b->waiters[i].respond(n, &b->waiters[i], 0, &applied->results[i]);
	batch_clear(b);
	remove_oldest(s->batches);
}

static void cancel_waiters(struct batch *b, const void *call)
{
	unsigned i;

	for (i = 0; i < b->n; i++)
		if (b->waiters[i].call == call)
			b->waiters[i].call = NULL;
}

void proposal_cancel(struct shard *s, const void *call)
{
	if (!s->batches)
		return;
	cancel_waiters(&s->batches->open, call);
	for (unsigned i = 0; i < s->batches->n_inflight; i++)
		cancel_waiters(batch_inflight(s->batches, i), call);
}

static void on_leadership(void *arg, uint32_t shard, bool leading)
{
	struct shard *s = node_shard(arg, shard);

	if (leading || !s->batches)
		return;
	s->batches->awaited_index = 0;
	/* Submitted entries may still commit under the next leader. */
	for (; s->batches->n_inflight; remove_oldest(s->batches))
		batch_fail(s, batch_inflight(s->batches, 0), ERR_UNKNOWN_OUTCOME);
	batch_fail(s, &s->batches->open, ERR_NOT_LEADER);
}

static uint64_t next_deadline_ms(void *arg)
{
	return node_modules(arg)->proposer->flush_ms;
}

static void on_timer(void *arg, uint64_t now_ms)
{
	struct node *n = arg;

	if (now_ms < next_deadline_ms(n))
		return;
	node_modules(n)->proposer->flush_ms = UINT64_MAX;
	for (uint32_t shard = 0; shard < node_shard_count(n); shard++)
		if (shard_has_open_batch(node_shard(n, shard)))
			make_due(node_shard(n, shard));
}

static void on_close(void *arg)
{
	for (uint32_t shard = 0; shard < node_shard_count(arg); shard++) {
		struct batches *all = node_shard(arg, shard)->batches;

		if (!all)
			continue;
		batch_release(&all->open);
		for (unsigned i = 0; i < SHARD_INFLIGHT_MAX; i++)
			batch_release(&all->inflight[i]);
		free(all);
	}
	free(node_modules(arg)->proposer);
}

struct proposer *proposer_create(struct node *n)
{
	static const struct subsystem_ops ops = {
		.deadline_ms = next_deadline_ms,
		.timer = on_timer,
		.leadership = on_leadership,
		.close = on_close,
	};
	const struct node_config *cfg = node_config(n);
	struct proposer *p = xcalloc(1, sizeof *p);

	AN(cfg->batch_inflight <= SHARD_INFLIGHT_MAX);
	/* Every replica must be able to apply this node's batches. A record is slightly larger
	 * than its command, and the records of a batch must fit into one frame. */
	AN(cfg->batch_records <= BATCH_COMMANDS_MAX);
	AN(cfg->batch_bytes <= FRAME_RAW_MAX / 2);
	node_register(n, &ops, n);
	p->flush_ms = UINT64_MAX;
	return p;
}
