/* Carries out slot moves. The leader of the metadata shard starts queued moves at their sources,
 * and the source's leader proposes all further steps, to its own shard, the target and the metadata
 * shard. A leader also forwards its shard's erasures (former_owner.c).
 *
 * The driver keeps nothing that must survive. It derives each step from the shard's replicated
 * phase, and a new leader repeats the steps of that phase from the first. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "base/token_bucket.h"
#include "consensus/client/consumer.h"
#include "consensus/client/shard_client.h"
#include "consensus/fsm/former_owner.h"
#include "consensus/fsm/move_queue.h"
#include "consensus/fsm/transfer.h"
#include "consensus/recovery/recovery_state.h"
#include "consensus/reshard/driver.h"
#include "consensus/reshard/export.h"
#include "consensus/reshard/repair.h"
#include "consensus/runtime/cold_read.h"
#include "consensus/runtime/loop.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/shard.h"

#include <inttypes.h>
#include <stdlib.h>

#define CHUNK_WINDOW 4 /* chunks in flight */
#define REQUEST_TIMEOUT_MS 5000
#define RETRY_MS 50
#define READ_RETRY_MS 5000
#define ERASURE_RETRY_MS 1000
#define BURST_MS 20 /* how far the copy may be ahead of its rate limit */
#define REPAIR_RETRY_MS 500
#define REPORT_INTERVAL_MS 1000
/* A freeze is abandoned after this time. The limit then doubles, so that a move also completes in a
 * cluster whose commits are always slow. */
#define FREEZE_LIMIT_MS 500
#define FREEZE_LIMIT_MAX_MS 8000
/* The lag of the source's consumers that a freeze tolerates, and the longest wait for them. */
#define LAG_MIN_MS 2000
#define LAG_MAX_MS 60000
#define LAG_WAIT_MAX_MS 600000
#define CHANGE_LOG_SLACK (16 * CHANGE_PAGE) /* copied bytes of the change log before a trim */

struct task;
struct request;
/* `result` is NULL if the command failed or its outcome is unknown. */
typedef void request_fn(struct task *t, struct request *r, const struct fsm_result *result);

struct request {
	struct shard_call call;
	struct task *task;
	request_fn *done; /* may be NULL */
	bool pending;
	uint64_t due_ms; /* the timeout while pending, and otherwise the earliest next attempt */
	uint64_t change; /* of a chunk: the position in the change log after it */
};

/* The requests of a task. Those from STEP on belong to the shard's current move. */
enum { START, ERASURE, REPAIR, STEP, REPORT, FIRST_CHUNK, REQUESTS = FIRST_CHUNK + CHUNK_WINDOW };

/* The leader's progress in the shard's current move. */
struct progress {
	uint64_t id;
	enum transfer_phase phase;
	uint64_t phase_ms;   /* when this leader first saw the phase */
	unsigned steps_done; /* within the phase */
	struct exporter exporter;
	uint64_t chunk_step;	/* of the next chunk; 0 if the import must be opened first */
	uint64_t copied_change; /* the target has acknowledged the change log up to here */
	bool reported, cancel;	/* the latest report succeeded; it returned a cancel request */
	bool probe_due;		/* a chunk must be sent, even if it is empty */
	uint64_t freeze_limit_ms, next_freeze_ms;
	uint64_t lagging_since_ms;	 /* when the consumers first delayed the freeze, or 0 */
	uint64_t bucket_full_us;	 /* limits the rate of the copy (base/token_bucket.h) */
	struct row_scan purged, purging; /* before and after the purge command in flight */
};

struct task {
	struct consumer_task base;
	struct request requests[REQUESTS];
	struct progress move;
	bool check_queue, check_erasures;
	uint64_t started_id;   /* the queued move that was last sent to its source */
	uint64_t restarted_id; /* the last move that was started again after a recovery */
	struct move_repair repair;
	struct move_cmd erasure; /* being forwarded, unless its op is 0 */
	struct erasure_queue_scan erasures;
	uint64_t read_iteration; /* the loop iteration of the latest bulk read */
	uint64_t read_retry_ms;
	struct cold_read cold;
	struct buf data;
	struct err error; /* a store error that dispatch() has yet to report */
};

static struct node *node_of(const struct task *t)
{
	return t->base.consumer->node;
}

static uint64_t now_ms(const struct task *t)
{
	return node_now_ms(node_of(t));
}

/* ---- Requests ---------------------------------------------------------------------------- */

static void on_result(struct shard_call *call, int status, const struct fsm_result *result)
{
	struct request *r = call->arg;
	bool ok = !status && !result->status;

	r->pending = false;
	r->due_ms = ok ? 0 : now_ms(r->task) + RETRY_MS;
	consumer_wake(r->task->base.consumer);
	if (r == &r->task->requests[REPAIR])
		ok = !status; /* a refusal shows the state of the other shard */
	if (r->done)
		r->done(r->task, r, ok ? result : NULL);
}

/* Proposes `c`, or sends SYSTEM_QUERY_MOVES if c->op is 0. */
static void propose(struct task *t, unsigned index, uint64_t shard, const struct move_cmd *c,
		    request_fn *done)
{
	static const uint8_t query[] = { SYSTEM_QUERY_MOVES };
	struct shard_client *client = node_client(node_of(t));
	struct buf *encoded = shard_client_request_buffer(client);
	struct request *r = &t->requests[index];

	*r = (struct request){ .call = { .cb = on_result, .arg = r },
			       .task = t,
			       .done = done,
			       .pending = true,
			       .due_ms = now_ms(t) + REQUEST_TIMEOUT_MS,
			       .change = t->move.exporter.position.change };
	move_cmd_encode(encoded, c);
	if (!c->op)
		shard_client_query(client, 0, query, sizeof query, &r->call);
	else if (shard < shard_client_shard_count(client))
		shard_client_propose(client, (uint32_t)shard, encoded->data, encoded->len,
				     &r->call);
	else /* this node has not learned of the shard yet */
		on_result(&r->call, ERR_UNAVAILABLE, NULL);
}

static void cancel_requests(struct task *t, unsigned first, unsigned end)
{
	for (struct request *r = t->requests + first; r < t->requests + end; r++) {
		if (r->pending)
			shard_client_cancel(node_client(node_of(t)), &r->call);
		r->pending = false;
		r->due_ms = 0;
	}
}

static void expire_requests(struct task *t)
{
	for (unsigned i = 0; i < REQUESTS; i++) {
		struct request *r = &t->requests[i];

		if (r->pending && !consumer_must_wait(t->base.consumer, r->due_ms)) {
			cancel_requests(t, i, i + 1);
			on_result(&r->call, ERR_TIMEOUT, NULL);
		}
	}
}

static bool can_propose(struct task *t, unsigned index)
{
	return !t->requests[index].pending &&
	       !consumer_must_wait(t->base.consumer, t->requests[index].due_ms);
}

/* Allows one bulk read per iteration of the event loop. */
static bool take_read_turn(struct task *t)
{
	uint64_t iteration = node_loop(node_of(t))->iteration;

	if (cold_read_is_suspended(&t->cold) ||
	    consumer_must_wait(t->base.consumer, t->read_retry_ms))
		return false;
	if (t->read_iteration == iteration) {
		consumer_wake(t->base.consumer);
		return false;
	}
	t->read_iteration = iteration;
	buf_clear(&t->data);
	return true;
}

/* ---- Steps of a move --------------------------------------------------------------------- */

static void on_step_done(struct task *t, struct request *r, const struct fsm_result *result)
{
	(void)r;
	t->move.steps_done += result != NULL;
}

static void advance(struct task *t, uint32_t shard, enum transfer_phase phase)
{
	struct move_cmd c = { .op = MOVE_OP_ADVANCE,
			      .id = t->move.id,
			      .phase = phase,
			      .offset = t->move.exporter.position.offset,
			      .change = t->move.exporter.position.change,
			      .lamport = store_meta(consumer_fsm(&t->base)->store)->clock };

	propose(t, STEP, shard, &c, shard == t->base.shard ? NULL : on_step_done);
}

static uint64_t pause_ms(const struct task *t)
{
	uint64_t wall_ms = clock_wall_ms(t->base.consumer->clock);

	return min_u64(wall_ms - min_u64(wall_ms, consumer_fsm(&t->base)->slots->frozen_ms),
		       UINT32_MAX);
}

static void report(struct task *t, unsigned index, enum move_phase phase, request_fn *done)
{
	const struct exporter *x = &t->move.exporter;
	struct move_cmd c = { .op = MOVE_OP_REPORT,
			      .id = t->move.id,
			      .phase = phase,
			      .rows = x->position.rows,
			      .records = x->position.records,
			      .bytes = x->position.bytes,
			      .percent = phase == MOVE_DONE ?
						 100 :
						 exporter_percent(x, consumer_fsm(&t->base)),
			      .pause_ms = phase == MOVE_PURGING ? pause_ms(t) : 0 };

	propose(t, index, 0, &c, done);
}

static void trim_change_log(struct task *t)
{
	struct move_cmd c = { .op = MOVE_OP_TRIM_CHANGES,
			      .id = t->move.id,
			      .change = t->move.copied_change };

	propose(t, STEP, t->base.shard, &c, NULL);
}

/* ---- Copying ----------------------------------------------------------------------------- */

static void on_reported(struct task *t, struct request *r, const struct fsm_result *result)
{
	struct move_result reported;

	t->move.reported = result && move_result_get(&reported, result->data, result->len);
	if (!t->move.reported)
		return;
	t->move.cancel = reported.cancel;
	r->due_ms = now_ms(t) + REPORT_INTERVAL_MS;
}

static void on_opened(struct task *t, struct request *r, const struct fsm_result *result)
{
	struct move_result opened;

	(void)r;
	if (result && move_result_get(&opened, result->data, result->len) &&
	    exporter_resume(&t->move.exporter, opened.position.data, opened.position.len))
		t->move.chunk_step = opened.step;
}

static void open_import(struct task *t, const struct slot_transfer *transfer)
{
	struct move_cmd c = { .op = MOVE_OP_OPEN,
			      .id = transfer->id,
			      .source = transfer->source,
			      .target = transfer->target,
			      .term = node_shard(node_of(t), t->base.shard)->term,
			      .restore_epoch = fsm_last_restore(consumer_fsm(&t->base)).epoch,
			      .data = { transfer->slots.bits, sizeof transfer->slots.bits } };

	cancel_requests(t, FIRST_CHUNK, REQUESTS);
	propose(t, FIRST_CHUNK, transfer->target, &c, on_opened);
}

static void on_chunk_done(struct task *t, struct request *r, const struct fsm_result *result)
{
	if (result)
		t->move.copied_change = max_u64(t->move.copied_change, r->change);
	else
		t->move.chunk_step = 0;
}

static void send_chunk(struct task *t, unsigned index, uint32_t target)
{
	struct move_cmd c = { .op = MOVE_OP_CHUNK, .id = t->move.id, .step = t->move.chunk_step++ };
	uint64_t rate = node_config(node_of(t))->snapshot_rate;
	int rv;

	cold_read_begin(&t->cold, consumer_fsm(&t->base)->store);
	rv = exporter_next_chunk(&t->move.exporter, consumer_fsm(&t->base), &t->data, &t->error);
	t->error.code = cold_read_end(&t->cold, consumer_fsm(&t->base)->store, rv) ? 0 : rv;
	if (t->error.code) {
		t->move.chunk_step = 0;
		return;
	}
	c.data = buf_bytes(&t->data);
	t->move.probe_due = false;
	if (rate)
		token_bucket_charge(&t->move.bucket_full_us, 1000 * now_ms(t),
				    c.data.len * 1000000 / rate);
	metric_add(M_SLOT_MOVE_BYTES, c.data.len);
	propose(t, index, target, &c, on_chunk_done);
}

/* Returns the number of chunk requests that are free, and one of them in *index. */
static unsigned free_chunk_requests(struct task *t, unsigned *index)
{
	unsigned count = 0;

	for (unsigned i = FIRST_CHUNK; i < REQUESTS; i++) {
		if (can_propose(t, i)) {
			*index = i;
			count++;
		}
	}
	return count;
}

static bool chunk_is_due(const struct task *t)
{
	return t->move.probe_due || !exporter_caught_up(&t->move.exporter, consumer_fsm(&t->base));
}

/* The rate limit does not apply while writes wait for the move. */
static bool is_throttled(struct task *t)
{
	uint64_t full_ms = t->move.bucket_full_us / 1000;

	return t->move.phase == TRANSFER_COPYING && full_ms > BURST_MS &&
	       consumer_must_wait(t->base.consumer, full_ms - BURST_MS);
}

/* Keeps chunks in flight. Returns true if all of the applied state has been sent. */
static bool stream_chunks(struct task *t, const struct slot_transfer *transfer)
{
	struct progress *p = &t->move;
	unsigned index = 0, n_free = free_chunk_requests(t, &index);

	if (!p->chunk_step) {
		if (n_free == CHUNK_WINDOW)
			open_import(t, transfer);
		return false;
	}
	if (n_free && chunk_is_due(t) && !is_throttled(t) && take_read_turn(t))
		send_chunk(t, index, transfer->target);
	return p->chunk_step && !chunk_is_due(t);
}

static void abandon_move(struct task *t, const struct slot_transfer *transfer, const char *reason)
{
	log_event(LOG_WARN, "slot_move_abandoned", "move=%" PRIu64 " source=%u target=%u reason=%s",
		  transfer->id, transfer->source, transfer->target, reason);
	metric_add(M_SLOT_MOVES_ABANDONED, 1);
	advance(t, transfer->source, TRANSFER_CANCELLING);
}

/* The tolerance grows more slowly than the lag of a consumer that is stuck. It therefore admits
 * only consumers that make progress, such as those of an overloaded shard. */
static bool consumers_allow_freeze(struct task *t)
{
	struct progress *p = &t->move;
	uint64_t since_ms = p->lagging_since_ms ? p->lagging_since_ms : now_ms(t);
	uint64_t lag_ms = min_u64(LAG_MIN_MS + (now_ms(t) - since_ms) / 2, LAG_MAX_MS);
	struct fsm *m = consumer_fsm(&t->base);
	/* The lag is measured in the shard's time, which stands still while the shard is idle. */
	uint64_t idle_ms = max_u64(clock_wall_ms(t->base.consumer->clock), m->time_ms) - m->time_ms;
	bool allowed = m->ops->move->may_freeze(m, lag_ms - min_u64(idle_ms, lag_ms - LAG_MIN_MS));

	p->lagging_since_ms = allowed ? 0 : since_ms;
	return allowed;
}

static void poll_copying(struct task *t, const struct slot_transfer *transfer)
{
	struct progress *p = &t->move;
	struct fsm *m = consumer_fsm(&t->base);
	bool all_sent = stream_chunks(t, transfer);

	if (can_propose(t, REPORT))
		report(t, REPORT, MOVE_COPYING, on_reported);
	if (!can_propose(t, STEP))
		return;
	/* The pause lasts until the slot table changes, so a freeze needs the metadata shard. */
	if (p->cancel)
		advance(t, transfer->source, TRANSFER_CANCELLING);
	else if (m->slots->changes_end > m->slots->changes_start + CHANGE_LOG_MAX)
		abandon_move(t, transfer, "changes");
	else if (p->lagging_since_ms && now_ms(t) > p->lagging_since_ms + LAG_WAIT_MAX_MS)
		abandon_move(t, transfer, "fanout");
	else if (all_sent && p->reported && !t->requests[REPORT].pending &&
		 !consumer_is_draining(t->base.consumer) &&
		 !consumer_must_wait(t->base.consumer, p->next_freeze_ms) &&
		 consumers_allow_freeze(t))
		advance(t, transfer->source, TRANSFER_FROZEN);
	else if (p->copied_change > m->slots->changes_start + CHANGE_LOG_SLACK)
		trim_change_log(t);
}

static void poll_frozen(struct task *t, const struct slot_transfer *transfer)
{
	bool all_sent = stream_chunks(t, transfer);
	unsigned index;

	if (!can_propose(t, STEP))
		return;
	if (!consumer_must_wait(t->base.consumer, t->move.phase_ms + t->move.freeze_limit_ms))
		advance(t, transfer->source, TRANSFER_COPYING);
	else if (all_sent && free_chunk_requests(t, &index) == CHUNK_WINDOW)
		advance(t, transfer->source, TRANSFER_RELEASED);
}

/* ---- Switching and cleaning up ----------------------------------------------------------- */

static void on_table_changed(struct task *t, struct request *r, const struct fsm_result *result)
{
	on_step_done(t, r, result);
	/* A leader that did not see the freeze may be repeating a step that was long done. */
	if (result && t->move.chunk_step)
		metric_observe_us(M_SLOT_MOVE_PAUSE_SECONDS, 1000 * pause_ms(t));
}

static void step_released(struct task *t, const struct slot_transfer *transfer)
{
	unsigned index;

	switch (t->move.steps_done) {
	case 0:
		if (t->repair.resend &&
		    !(stream_chunks(t, transfer) && free_chunk_requests(t, &index) == CHUNK_WINDOW))
			break;
		t->repair.resend = false;
		advance(t, transfer->target, TRANSFER_SETTLING);
		break;
	case 1:
		report(t, STEP, MOVE_PURGING, on_table_changed);
		break;
	case 2:
		if (consumer_fsm(&t->base)->ops->move->drained(consumer_fsm(&t->base)) &&
		    !store_check(consumer_fsm(&t->base)->store, NULL))
			advance(t, transfer->target, TRANSFER_NONE);
		break;
	default:
		advance(t, transfer->source, TRANSFER_PURGING);
	}
}

static void on_purged(struct task *t, struct request *r, const struct fsm_result *result)
{
	(void)r;
	if (!result)
		return;
	t->move.purged = t->move.purging;
	t->move.steps_done = t->move.purged.tables_done == ROW_TABLES;
}

static void purge_rows(struct task *t)
{
	struct move_cmd c = { .op = MOVE_OP_PURGE, .id = t->move.id };

	t->move.purging = t->move.purged;
	if (!take_read_turn(t) ||
	    row_scan_next(&t->move.purging, consumer_fsm(&t->base), false, &t->data, &t->error))
		return;
	c.data = buf_bytes(&t->data);
	propose(t, STEP, t->base.shard, &c, on_purged);
}

/* Takes the next step of PURGING, CANCELLING or DISCARDING. */
static void step_cleanup(struct task *t, const struct slot_transfer *transfer)
{
	const struct shard_slots *s = consumer_fsm(&t->base)->slots;
	bool cancelling = transfer->phase == TRANSFER_CANCELLING;

	if (s->changes_start < s->changes_end)
		trim_change_log(t);
	else if (t->move.steps_done == 0 && cancelling)
		advance(t, transfer->target, TRANSFER_DISCARDING);
	else if (t->move.steps_done == 0)
		purge_rows(t);
	else if (t->move.steps_done == 1 && t->base.shard == transfer->source)
		report(t, STEP, cancelling ? MOVE_CANCELLED : MOVE_DONE, on_step_done);
	else
		advance(t, t->base.shard, TRANSFER_NONE);
}

static void enter_phase(struct task *t, const struct slot_transfer *transfer)
{
	static const char *const names[TRANSFER_PHASES] = {
		[TRANSFER_COPYING] = "copying",	      [TRANSFER_FROZEN] = "frozen",
		[TRANSFER_RELEASED] = "released",     [TRANSFER_PURGING] = "purging",
		[TRANSFER_CANCELLING] = "cancelling", [TRANSFER_DISCARDING] = "discarding",
	};
	struct progress *p = &t->move;

	cancel_requests(t, STEP, p->id == transfer->id ? STEP + 1 : REQUESTS);
	if (p->id != transfer->id) {
		exporter_release(&p->exporter);
		*p = (struct progress){ .id = transfer->id, .freeze_limit_ms = FREEZE_LIMIT_MS };
	} else if (transfer->phase == TRANSFER_COPYING) { /* the freeze was abandoned */
		metric_observe_us(M_SLOT_MOVE_PAUSE_SECONDS, 1000 * pause_ms(t));
		p->freeze_limit_ms = min_u64(2 * p->freeze_limit_ms, FREEZE_LIMIT_MAX_MS);
		p->next_freeze_ms = now_ms(t) + p->freeze_limit_ms;
		p->chunk_step = 0; /* the target must respond before the next freeze */
	}
	p->phase = transfer->phase;
	p->phase_ms = now_ms(t);
	p->steps_done = 0;
	/* The release is final, and the target may have failed since it received the last chunk. */
	p->probe_due = transfer->phase == TRANSFER_FROZEN;
	log_event(LOG_INFO, "slot_move_phase", "move=%" PRIu64 " source=%u target=%u phase=%s",
		  transfer->id, transfer->source, transfer->target, names[transfer->phase]);
}

/* Returns the shard's move if this shard has to take the next step. */
static const struct slot_transfer *driven_transfer(const struct fsm *m)
{
	const struct slot_transfer *t = fsm_transfer(m);

	return t && t->phase != TRANSFER_IMPORTING && t->phase != TRANSFER_SETTLING ? t : NULL;
}

static void drive_transfer(struct task *t, const struct slot_transfer *transfer)
{
	if (transfer->id != t->move.id || transfer->phase != t->move.phase)
		enter_phase(t, transfer);
	if (transfer->phase == TRANSFER_COPYING)
		poll_copying(t, transfer);
	else if (transfer->phase == TRANSFER_FROZEN)
		poll_frozen(t, transfer);
	else if (can_propose(t, STEP) && transfer->phase == TRANSFER_RELEASED)
		step_released(t, transfer);
	else if (can_propose(t, STEP))
		step_cleanup(t, transfer);
}

/* ---- After an unsafe recovery ------------------------------------------------------------ */

static bool is_recovering(const struct task *t)
{
	return node_recovery_marker(node_of(t))->phase == RECOVERY_DONE;
}

static bool repair_is_due(const struct task *t)
{
	return consumer_fsm(&t->base)->slots && is_recovering(t) &&
	       (t->repair.id != fsm_last_move(consumer_fsm(&t->base)) || !t->repair.done);
}

static void on_repair_result(struct task *t, struct request *r, const struct fsm_result *result)
{
	struct fsm *m = consumer_leader_fsm(t->base.consumer, t->base.shard);

	if (result && m && t->repair.id == fsm_last_move(m) &&
	    !move_repair_response(&t->repair, m, result))
		r->due_ms = now_ms(t) + REPAIR_RETRY_MS;
}

static void repair_move(struct task *t)
{
	struct move_cmd c;
	uint32_t shard;

	if (t->repair.id != fsm_last_move(consumer_fsm(&t->base)))
		t->repair = (struct move_repair){
			.id = fsm_last_move(consumer_fsm(&t->base)),
			.recovered_ms = node_recovery_marker(node_of(t))->time_ms
		};
	shard = move_repair_request(&t->repair, consumer_fsm(&t->base), &c);
	c.term = node_shard(node_of(t), t->base.shard)->term;
	propose(t, REPAIR, shard, &c, on_repair_result);
}

static void on_restarted(struct task *t, struct request *r, const struct fsm_result *result)
{
	(void)r;
	if (result)
		t->restarted_id = t->started_id;
}

/* ---- Starting moves and forwarding erasures ---------------------------------------------- */

static void on_started(struct task *t, struct request *r, const struct fsm_result *result)
{
	(void)result;
	r->due_ms = now_ms(t) + RETRY_MS;
}

/* Starts the eligible moves in turn, each until its source has reported. */
static void start_queued_move(struct task *t)
{
	struct slot_move move;
	struct move_cmd c = { .op = MOVE_OP_START, .data = { move.slots.bits, sizeof move.slots } };
	bool again = is_recovering(t) &&
		     move_queue_next_started(consumer_fsm(&t->base), t->restarted_id, &move);

	t->check_queue = again || move_queue_next(consumer_fsm(&t->base), t->started_id, &move) ||
			 move_queue_next(consumer_fsm(&t->base), 0, &move);
	if (!t->check_queue || store_check(consumer_fsm(&t->base)->store, NULL))
		return;
	c.id = t->started_id = move.id;
	c.source = move.source;
	c.target = move.target;
	propose(t, START, move.source, &c, again ? on_restarted : on_started);
}

/* A shard that fails is skipped until the next pass, so that it cannot block the other shards. */
static void on_erasure_done(struct task *t, struct request *r, const struct fsm_result *result)
{
	(void)r;
	if (!result) {
		shard_bitmap_set(t->erasures.failed, (uint32_t)t->erasure.target);
		t->erasures.any_failed = true;
	}
	t->erasure.op = result && t->erasure.op == MOVE_OP_ERASE ? MOVE_OP_ERASE_SENT : 0;
}

static void forward_erasure(struct task *t)
{
	struct move_cmd *c = &t->erasure;

	if (!c->op && (!take_read_turn(t) || former_owner_next_erasure(consumer_fsm(&t->base),
								       &t->erasures, c, &t->error)))
		return;
	if (c->op) {
		propose(t, ERASURE, c->op == MOVE_OP_ERASE ? c->target : t->base.shard, c,
			on_erasure_done);
		return;
	}
	if (t->erasures.ended) {
		t->check_erasures = t->erasures.found;
		if (t->erasures.any_failed)
			t->requests[ERASURE].due_ms = now_ms(t) + ERASURE_RETRY_MS;
		t->erasures = (struct erasure_queue_scan){ 0 };
	}
	if (t->check_erasures)
		consumer_wake(t->base.consumer);
}

/* ---- Consumer callbacks ------------------------------------------------------------------ */

static struct task *task_of(struct consumer_task *base)
{
	return container_of(base, struct task, base);
}

static bool has_work(struct consumer *consumer, struct fsm *m, struct consumer_backlog *backlog)
{
	(void)consumer;
	(void)backlog;
	return m->slots || m->shard == 0; /* the task stops at once if it finds nothing */
}

static void resume_reading(struct cold_read *r)
{
	node_request_poll(r->node);
}

static struct consumer_task *start_task(struct consumer *consumer, uint64_t committed)
{
	struct task *t = xcalloc(1, sizeof *t);

	(void)committed;
	cold_read_init(&t->cold, consumer->node, resume_reading);
	return &t->base;
}

static int load_task(struct consumer_task *base, uint32_t events, struct err *e)
{
	(void)events;
	(void)e;
	task_of(base)->check_queue = base->shard == 0;
	task_of(base)->check_erasures = consumer_fsm(base)->slots != NULL;
	return 0;
}

static bool poll_task(struct consumer_task *base)
{
	const struct slot_transfer *transfer = driven_transfer(consumer_fsm(base));
	struct task *t = task_of(base);

	expire_requests(t);
	if (t->check_queue && can_propose(t, START))
		start_queued_move(t);
	if (t->check_erasures && can_propose(t, ERASURE))
		forward_erasure(t);
	if (repair_is_due(t) && can_propose(t, REPAIR))
		repair_move(t);
	if (transfer && !repair_is_due(t))
		drive_transfer(t, transfer);
	return false; /* each proposal and each result requests another poll */
}

static bool is_idle(struct consumer_task *base)
{
	const struct task *t = task_of(base);

	return !t->check_queue && !t->check_erasures && !driven_transfer(consumer_fsm(base)) &&
	       !repair_is_due(t);
}

static void stop_task(struct consumer_task *base)
{
	struct task *t = task_of(base);

	if (node_of(t))
		cancel_requests(t, 0, REQUESTS);
	exporter_release(&t->move.exporter);
	cold_read_cancel(&t->cold);
	buf_release(&t->data);
	free(t);
}

/* Reporting corruption stops the task, so it cannot be done in poll_task(). */
static bool report_read_errors(struct consumer *consumer)
{
	LIST_FOREACH_SAFE(l, &consumer->tasks) {
		struct task *t = container_of(l, struct task, base.link);
		struct err e;

		if (!t->error.code)
			continue;
		e = t->error;
		t->error.code = 0;
		t->read_retry_ms = now_ms(t) + READ_RETRY_MS;
		log_event(LOG_ERROR, "consumer_read_failed", "consumer=%s shard=%u reason=%s",
			  consumer->ops->name, t->base.shard, log_quote(e.msg));
		shard_read_failed(node_shard(consumer->node, t->base.shard), e.code, &e);
	}
	return false;
}

static void free_driver(struct consumer *consumer)
{
	free(consumer);
}

void move_driver_start(struct node *n)
{
	static const struct consumer_ops ops = {
		.name = "slot-move",
		.events = FSM_EVENT_SLOTS,
		.has_work = has_work,
		.start = start_task,
		.load = load_task,
		.poll = poll_task,
		.is_idle = is_idle,
		.stop = stop_task,
		.dispatch = report_read_errors,
		.closed = free_driver,
	};

	if (node_env(n)->fsm->move)
		consumer_start(xmalloc(sizeof(struct consumer)), &ops, n);
}
