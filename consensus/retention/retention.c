/* Finds the records that a shard no longer needs to retain. The leader scans one sealed segment (a
 * log file that receives no more records) at a time, and the state machine classifies each record
 * as live or dead. The leader then proposes to delete the oldest segment if it has no live records
 * (a trim), or to compact a segment that has few. See retention.h. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cursor.h"
#include "base/minmax.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/client/rpc.h"
#include "consensus/fsm/policy.h"
#include "consensus/fsm/transfer.h"
#include "consensus/replica/checkpoint.h"
#include "consensus/retention/erasure_pass.h"
#include "consensus/retention/remote_scan.h"
#include "consensus/retention/retention.h"
#include "consensus/retention/retention_impl.h"
#include "consensus/retention/schedule.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/shard_loop.h"
#include "consensus/shard/shard_set.h"
#include "consensus/tier/tier.h"
#include "log/store/tier.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define TICK_MS 100
#define RETRY_MS 1000
#define BACKOFF_MAX 64 /* maximum scan periods between two scans of a segment */
#define KEPT_RESCAN_MAX_MS (7 * 86400 * 1000ull)
#define BLOCKED_PASS_PERIODS 8 /* scan periods after a pass that could not finish an erasure */
#define ROLL_TTL_DIVISOR 4     /* the open segment is sealed after TTL / this value */

struct retention_scan {
	struct node *node;
	struct shard *shard;
	bool running;	/* the helper thread is reading a slice */
	bool cancelled; /* the scan must end when that slice returns */
	struct store_segment seg;
	bool in_pass; /* the scan is the next step of the shard's erasure pass */
	bool first;   /* the oldest segment, which can be trimmed unless slots are being copied */
	bool reports_expiry; /* the segment starts the inboxes, and some segments are cold */
	bool cools;	     /* the segment is to become cold */
	/* The policy epoch, TTL, Raft term and clock_expiry_ms() when the scan started. */
	uint64_t epoch, ttl_ms, term, expiry_ms;
	uint64_t minimum_ms; /* the minimum retention of that epoch */
	struct segment_scanner *reader;
	struct buf remote; /* instead of a reader: the summaries from a remote scan */
	size_t remote_at;
	const struct record_summary *records;
	unsigned n_records;
	struct disk_work work;
	int status;
	struct err err;
	bool complete; /* the whole segment has been read */
	/* The findings. `bits` has one bit per record, set if compaction may redact it. */
	uint8_t *bits;
	uint64_t content_bytes, live_bytes, held_bytes, reclaimable_bytes, last_expiry_ms;
	uint64_t needed_end;	       /* follows the last record so far that keeps its payload */
	uint64_t n_live, n_newly_dead; /* record counts */
	/* The number of dead records that are kept for readers of the log, and the Unix time
	 * before which the minimum retention does not release all of them. */
	uint64_t n_kept, kept_until_ms;
	bool erased; /* a record with an erased key still has its payload */
	struct buf summaries;
	/* The current proposal. */
	uint32_t block;
	struct system_cmd cmd;
	struct shard_call call;
	size_t chunk; /* bytes of `summaries` in the proposal */
	bool proposed, has_result, bits_done;
	int result;
};

static struct retention_shard *shard_state(const struct shard *s)
{
	return &retention_of(s->node)->shards[s->id];
}

/* ---- I/O budget -------------------------------------------------------------------------- */

static void budget_fill(struct retention *rn, uint64_t now_ms)
{
	uint64_t gap = now_ms - rn->tokens_ms, capacity = rn->cfg.rate / 5 + RETAIN_SLICE;

	rn->tokens_ms = now_ms;
	rn->tokens += (gap < 1000 ? gap : 1000) * rn->cfg.rate / 1000;
	if (rn->tokens > capacity)
		rn->tokens = capacity;
}

bool retention_take_budget(struct retention *rn, uint64_t bytes)
{
	if (rn->tokens < bytes)
		return false;
	rn->tokens -= bytes;
	return true;
}

/* ---- Ending a scan ----------------------------------------------------------------------- */

static void drop_pass(struct retention_shard *rs)
{
	free(rs->pass);
	rs->pass = NULL;
	rs->pass_number++;
}

static void free_scan(struct retention_scan *scan)
{
	segment_scanner_free(scan->reader);
	buf_release(&scan->summaries);
	buf_release(&scan->remote);
	free(scan->bits);
	free(scan);
}

/* Ends the scan, and delays the shard's next scan by `ms`. */
static void end_scan(struct retention_scan *scan, uint64_t ms)
{
	struct node *n = scan->node;

	if (scan->running && !node_is_halted(n)) {
		scan->cancelled = true;
		return;
	}
	if (scan->proposed && !scan->has_result)
		shard_client_cancel(node_client(n), &scan->call);
	shard_state(scan->shard)->next_ms = node_now_ms(n) + ms;
	retention_of(n)->scan = NULL;
	free_scan(scan);
}

/* Ends the scan and reschedules its segment with exponential backoff. */
static void defer_segment(struct retention_scan *scan, uint64_t now_ms)
{
	struct retention_shard *rs = shard_state(scan->shard);
	struct scan_schedule *m = scan_schedule_get(rs, scan->seg.base);
	uint64_t wait;

	m->backoff = m->backoff ? 2 * m->backoff : 1;
	if (m->backoff > BACKOFF_MAX)
		m->backoff = BACKOFF_MAX;
	wait = m->backoff * retention_of(scan->node)->cfg.period_ms;
	/* Do not wait beyond the expiry of the last live record. */
	if (scan->last_expiry_ms && scan->last_expiry_ms < scan->expiry_ms + wait)
		wait = scan->last_expiry_ms > scan->expiry_ms ?
			       scan->last_expiry_ms - scan->expiry_ms :
			       0;
	/* A long minimum retention accumulates many segments in which nothing can change. */
	if (scan->complete && !scan->n_live && scan->kept_until_ms > scan->expiry_ms)
		wait = scan->kept_until_ms - scan->expiry_ms;
	if (wait > KEPT_RESCAN_MAX_MS && scan->n_kept)
		wait = KEPT_RESCAN_MAX_MS;
	if (wait < retention_of(scan->node)->cfg.period_ms)
		wait = retention_of(scan->node)->cfg.period_ms;
	m->next_ms = now_ms + wait;
	m->dead = scan->complete && !scan->n_live;
	m->kept = scan->n_kept;
	rs->content += scan->content_bytes;
	rs->live += scan->live_bytes;
	rs->held += scan->held_bytes;
	if (scan->in_pass && scan->complete && !scan->erased)
		rs->pass->next = scan->seg.end;
	else if (scan->in_pass)
		rs->pass_ms = now_ms + retention_of(scan->node)->cfg.period_ms;
	end_scan(scan, 0);
}

/* ---- Proposals --------------------------------------------------------------------------- */

static void on_result(struct shard_call *c, int status, const struct fsm_result *r)
{
	struct retention_scan *scan = c->arg;

	scan->has_result = true;
	scan->result = status ? status : r->status ? ERR_INVALID : 0;
	retention_of(scan->node)->due_ms = 0;
}

static void propose(struct retention_scan *scan, enum retain_op op)
{
	struct cmd_retain *r = &scan->cmd.retain;

	scan->cmd.type = SYSTEM_CMD_RETAIN;
	r->op = op;
	r->base = scan->seg.base;
	if (op != RETAIN_ERASURE)
		r->end = scan->seg.end;
	r->epoch = scan->epoch;
	scan->call = (struct shard_call){ .cb = on_result, .arg = scan };
	scan->proposed = true;
	scan->has_result = false;
	node_propose_system(scan->node, scan->shard->id, &scan->cmd, &scan->call);
}

static void propose_summaries(struct retention_scan *scan)
{
	struct cursor in = cursor_of(scan->summaries.data, scan->summaries.len);

	/* Take as many complete summaries as fit into one command. */
	scan->chunk = 0;
	while (cursor_left(&in)) {
		shard_fsm(scan->shard)->ops->retention->skip_summary(&in);
		AZ(in.bad);
		if ((size_t)(in.p - scan->summaries.data) > RETAIN_SUMMARIES_MAX)
			break;
		scan->chunk = (size_t)(in.p - scan->summaries.data);
	}
	scan->cmd.retain.bytes = scan->summaries.data;
	scan->cmd.retain.bytes_len = (uint32_t)scan->chunk;
	propose(scan, RETAIN_SUMMARIES);
}

static void propose_bits(struct retention_scan *scan)
{
	uint64_t n = scan->seg.end - scan->seg.base, at = (uint64_t)scan->block * DEAD_BLOCK,
		 count = n - at < DEAD_BLOCK ? n - at : DEAD_BLOCK;

	scan->cmd.retain.gen = scan->seg.generation + 1;
	scan->cmd.retain.block = scan->block;
	scan->cmd.retain.bytes = scan->bits + at / 8;
	scan->cmd.retain.bytes_len = (uint32_t)((count + 7) / 8);
	propose(scan, RETAIN_DEAD);
	scan->block++;
	scan->bits_done = at + count == n;
}

/* Proposes the next outcome of the erasure pass, or ends both the pass and the scan. */
static void propose_erasure(struct retention_scan *scan, uint64_t now_ms)
{
	struct retention_shard *rs = shard_state(scan->shard);
	const struct erasure *erasure = erasure_pass_next_outcome(rs->pass);

	if (erasure) {
		scan->cmd.retain = (struct cmd_retain){ .key = erasure->key,
							.held_key = erasure->held_key,
							.end = erasure->offset };
		propose(scan, RETAIN_ERASURE);
		return;
	}
	if (rs->pass->any_blocked)
		rs->pass_ms = now_ms +
			      BLOCKED_PASS_PERIODS * retention_of(scan->node)->cfg.period_ms;
	drop_pass(rs);
	end_scan(scan, 0);
}

/* Returns true if none of the records that were classified so far prevents a trim. */
static bool may_trim_segment(const struct retention_scan *scan)
{
	return scan->first && !scan->n_live && !scan->n_kept;
}

static bool needs_summaries(const struct retention_scan *scan)
{
	return scan->cools || may_trim_segment(scan);
}

/* A segment is compacted if it holds erased content, or if it is mostly dead and compaction
 * would free at least one eighth of it. A hold can prevent the trim for years, so it is then also
 * compacted once only held records keep their payloads. */
static bool should_compact(const struct retention_scan *scan)
{
	if (scan->erased || (scan->n_newly_dead && scan->live_bytes <= scan->held_bytes &&
			     !scan->n_live && policy_held_keys(shard_fsm(scan->shard)).len))
		return true;
	return scan->n_newly_dead &&
	       scan->live_bytes * 100 <
		       scan->content_bytes * retention_of(scan->node)->cfg.min_live_percent &&
	       scan->reclaimable_bytes >= scan->seg.bytes / 8;
}

/* Returns true for the oldest segment whose records are still in their inboxes. */
static bool starts_inboxes(const struct shard *s, const struct store_segment *seg)
{
	return seg->base <= store_inbox_start(shard_store(s)) &&
	       store_inbox_start(shard_store(s)) < seg->end;
}

/* Takes the next step after all records of the segment have been classified. */
static void act_on_findings(struct retention_scan *scan, uint64_t now_ms)
{
	struct node *n = scan->node;

	if (scan->summaries.len) {
		propose_summaries(scan);
		return;
	}
	if (needs_summaries(scan)) {
		propose(scan, may_trim_segment(scan) ? RETAIN_TRIM : RETAIN_COLD);
		return;
	}
	/* Records that are kept only for readers of the log leave the inboxes on time. */
	if (!scan->n_live && starts_inboxes(scan->shard, &scan->seg) &&
	    !transfer_is_copying(shard_fsm(scan->shard))) {
		propose(scan, RETAIN_EXPIRE);
		return;
	}
	if (!should_compact(scan)) {
		defer_segment(scan, now_ms);
		return;
	}
	/* Compaction needs space for both the old and the new file. */
	if (disk_monitor_level(n) >= PRESSURE_REFUSE &&
	    disk_monitor_usage(n)->free_bytes < 2 * scan->seg.bytes) {
		defer_segment(scan, now_ms);
		return;
	}
	if (!scan->bits_done) {
		propose_bits(scan);
		return;
	}
	scan->cmd.retain.gen = scan->seg.generation + 1;
	propose(scan, RETAIN_COMPACT);
}

/* Counts the record that each trim appends. A segment with only such records is not sealed,
 * because an idle shard would otherwise seal and trim forever. */
static void count_trim_record(struct shard *s)
{
	struct retention_shard *rs = shard_state(s);
	uint32_t count = store_segments(shard_store(s));
	struct store_segment seg;

	if (!count)
		return;
	store_segment_info(shard_store(s), count - 1, &seg);
	if (rs->trim_records_base != seg.base)
		rs->n_trim_records = 0;
	rs->trim_records_base = seg.base;
	rs->n_trim_records++;
}

static void handle_result(struct retention_scan *scan, uint64_t now_ms)
{
	enum retain_op op = scan->cmd.retain.op;

	scan->proposed = false;
	if (op == RETAIN_COLD) {
		scan->cools = false;
		if (scan->result)
			shard_state(scan->shard)->cool_ms = now_ms +
							    retention_of(scan->node)->cfg.period_ms;
	} else if (scan->result) {
		/* The policy or the leader may have changed, so scan again. */
		end_scan(scan, RETRY_MS);
		return;
	}
	switch (op) {
	case RETAIN_TRIM:
		metric_add(M_RETENTION_TRIMS, 1);
		count_trim_record(scan->shard);
		log_event(LOG_INFO, "segment_trimmed", "shard=%u base=%" PRIu64 " end=%" PRIu64,
			  scan->shard->id, scan->seg.base, scan->seg.end);
		end_scan(scan, 0);
		return;
	case RETAIN_COMPACT:
		log_event(LOG_INFO, "compaction_requested",
			  "shard=%u base=%" PRIu64 " generation=%u redacted=%" PRIu64,
			  scan->shard->id, scan->seg.base, scan->seg.generation + 1,
			  scan->n_newly_dead);
		scan_schedule_get(shard_state(scan->shard), scan->seg.base)->backoff = 0;
		scan->erased = false;
		defer_segment(scan, now_ms);
		return;
	case RETAIN_ROLL:
		shard_state(scan->shard)->open_ms = 0;
		end_scan(scan, 0);
		return;
	case RETAIN_ERASURE:
		propose_erasure(scan, now_ms);
		return;
	case RETAIN_SUMMARIES:
		buf_consume(&scan->summaries, scan->chunk);
		if (!scan->complete)
			return;
		break;
	default:
		break;
	}
	act_on_findings(scan, now_ms);
}

/* ---- Classifying records ----------------------------------------------------------------- */

/* Returns true, and counts the record, if it is dead but readers of the log may still need it. */
static bool keep_for_readers(struct retention_scan *scan, const struct record_summary *record)
{
	struct fsm *m = shard_fsm(scan->shard);
	const struct fsm_retention_ops *ops = m->ops->retention;
	uint64_t until_ms = record->time_ms + scan->minimum_ms;
	bool young = scan->minimum_ms && until_ms > scan->expiry_ms;

	if (!young && !(ops->is_unread && ops->is_unread(m, record, scan->expiry_ms)))
		return false;
	scan->n_kept++;
	if (young && until_ms > scan->kept_until_ms)
		scan->kept_until_ms = until_ms;
	return true;
}

/* Returns the held key that keeps the record, or 0. That is the record's own key if the application
 * extends a hold to it. */
static uint64_t find_hold(struct fsm *m, const struct record_summary *record)
{
	const struct fsm_retention_ops *ops = m->ops->retention;
	struct bytes held = policy_held_keys(m);

	if (!held.len || record_is_permanent(record->kind))
		return 0;
	if (held_keys_contain(held, record->key))
		return record->key;
	if (held_keys_contain(held, record->sender))
		return record->sender;
	return ops->is_held && ops->is_held(m, record) ? record->key : 0;
}

/* Returns true if the record must keep its payload. */
static bool keeps_payload(struct retention_scan *scan, const struct record_summary *record,
			  uint64_t held_key)
{
	struct fsm *m = shard_fsm(scan->shard);
	enum retain_verdict verdict = m->ops->retention->classify(m, record, scan->expiry_ms,
								  scan->ttl_ms);

	if (verdict == VERDICT_LIVE) {
		scan->n_live++;
		scan->last_expiry_ms =
			max_u64(scan->last_expiry_ms,
				record->time_ms + fsm_record_ttl_ms(record, scan->ttl_ms));
		return true;
	}
	if (held_key) {
		scan->n_kept++;
		return true;
	}
	if (verdict == VERDICT_DEAD)
		return keep_for_readers(scan, record);
	scan->erased |= !record->redacted;
	keep_for_readers(scan, record); /* without its payload */
	return false;
}

static void classify_record(struct retention_scan *scan, const struct record_summary *record)
{
	struct fsm *m = shard_fsm(scan->shard);
	uint64_t i = record->offset - scan->seg.base, held_key = find_hold(m, record);
	bool keeps = keeps_payload(scan, record, held_key);

	if (needs_summaries(scan))
		m->ops->retention->summarize(m, record, &scan->summaries);
	if (scan->reports_expiry && !scan->n_live)
		m->ops->retention->summarize_expiry(m, record, &scan->summaries);
	if (record->time_ms > scan->cmd.retain.newest_ms)
		scan->cmd.retain.newest_ms = record->time_ms;
	scan->content_bytes += record->content_bytes;
	if (held_key)
		scan->held_bytes += record->content_bytes;
	/* A redacted record stays redacted. */
	if (keeps && !record->redacted) {
		scan->live_bytes += record->content_bytes;
		scan->needed_end = record->offset + 1;
		if (scan->in_pass && record->n)
			erasure_pass_keep(shard_state(scan->shard)->pass, record->key, held_key);
		return;
	}
	/* System records (n == 0) document deletions, so they are never redacted. */
	if (record->n || record->redacted) {
		scan->bits[i / 8] |= (uint8_t)(1u << i % 8);
		if (!record->redacted) {
			scan->n_newly_dead++;
			if (scan->needed_end <= record->first_copy)
				scan->reclaimable_bytes += record->reclaimable_bytes;
		}
	}
}

/* ---- Reading the segment ----------------------------------------------------------------- */

static void read_slice(struct disk_work *w)
{
	struct retention_scan *scan = w->arg;

	if (scan->reader) {
		scan->status = segment_scanner_step(scan->reader, RETAIN_SLICE, &scan->records,
						    &scan->n_records, &scan->err);
		return;
	}
	scan->records = (const void *)(scan->remote.data + scan->remote_at);
	scan->n_records = (unsigned)(min_u64(scan->remote.len - scan->remote_at, RETAIN_SLICE) /
				     sizeof *scan->records);
	scan->remote_at += scan->n_records * sizeof *scan->records;
}

static bool is_still_leader(const struct retention_scan *scan)
{
	const struct shard *s = scan->shard;

	return shard_is_healthy(s) && s->role == RAFT_GROUP_LEADER && s->term == scan->term &&
	       !node_is_stopping(scan->node);
}

static void on_slice_read(struct disk_work *w)
{
	struct retention_scan *scan = w->arg;
	struct node *n = scan->node;
	unsigned i;

	shard_loop_join(scan->shard->loop); /* reveals an entry that failed half-way */
	scan->running = false;
	node_work_finished(n);
	if (node_is_halted(n))
		return;
	retention_of(n)->due_ms = 0;
	if (scan->cancelled || !is_still_leader(scan)) {
		end_scan(scan, RETRY_MS);
		return;
	}
	if (scan->status) {
		/* Skip the segment. The scrubber deals with corruption. */
		log_event(LOG_WARN, "retention_scan_failed", "shard=%u base=%" PRIu64 " reason=%s",
			  scan->shard->id, scan->seg.base, log_quote(scan->err.msg));
		defer_segment(scan, node_now_ms(n));
		return;
	}
	for (i = 0; i < scan->n_records; i++) {
		const struct record_summary *record = &scan->records[i];

		/* A corrupt file may contain offsets outside the segment. */
		if (record->offset >= scan->seg.base && record->offset < scan->seg.end)
			classify_record(scan, record);
	}
	if (!needs_summaries(scan) && !(scan->reports_expiry && !scan->n_live))
		buf_clear(&scan->summaries);
	if (!scan->n_records) {
		scan->complete = true;
		act_on_findings(scan, node_now_ms(n));
	}
}

static void advance_scan(struct retention_scan *scan, uint64_t now_ms)
{
	struct node *n = scan->node;

	if (scan->running)
		return;
	if (!is_still_leader(scan)) {
		end_scan(scan, RETRY_MS);
		return;
	}
	if (scan->proposed) {
		if (scan->has_result)
			handle_result(scan, now_ms);
		return;
	}
	if (scan->complete)
		return;
	/* Propose summaries early to bound their memory. */
	if (scan->summaries.len > RETAIN_SUMMARIES_MAX) {
		propose_summaries(scan);
		return;
	}
	if (!retention_take_budget(retention_of(n), RETAIN_SLICE))
		return;
	scan->running = true;
	scan->work = (struct disk_work){ .run = read_slice, .done = on_slice_read, .arg = scan };
	node_work_submit(n, &scan->work);
}

/* ---- Choosing the next segment ----------------------------------------------------------- */

static struct retention_scan *new_scan(struct node *n, struct shard *s,
				       const struct store_segment *seg)
{
	struct retention_scan *scan = xcalloc(1, sizeof *scan);

	scan->node = n;
	scan->shard = s;
	scan->seg = *seg;
	scan->term = s->term;
	scan->epoch = fsm_retention_epoch(shard_fsm(s));
	scan->ttl_ms = fsm_ttl_ms(shard_fsm(s));
	scan->minimum_ms = fsm_minimum_retention_ms(shard_fsm(s));
	scan->expiry_ms = clock_expiry_ms(node_env(n)->clock);
	retention_of(n)->scan = scan;
	return scan;
}

/* Returns true for the oldest segment that is not cold, once it is old enough for the bucket. */
static bool should_cool(struct shard *s, const struct store_segment *seg)
{
	uint64_t cold_end;

	if (seg->remote || seg->time_ms >= tier_cutoff_ms(s->node) ||
	    node_now_ms(s->node) < shard_state(s)->cool_ms)
		return false;
	cold_end = store_tier_state(shard_store(s)).cold_end;
	return seg->base == max_u64(cold_end, store_trim_offset(shard_store(s)));
}

static struct retention_scan *new_segment_scan(struct shard *s, uint32_t i, bool in_pass)
{
	struct store_segment seg;
	struct retention_scan *scan;

	store_segment_info(shard_store(s), i, &seg);
	scan = new_scan(s->node, s, &seg);
	scan->in_pass = in_pass;
	scan->first = i == 0 && !transfer_is_copying(shard_fsm(s));
	scan->cools = should_cool(s, &seg);
	scan->reports_expiry = starts_inboxes(s, &seg) &&
			       store_tier_state(shard_store(s)).cold_end &&
			       shard_fsm(s)->ops->retention->summarize_expiry;
	scan->bits = xcalloc(1, (size_t)((seg.end - seg.base + 7) / 8));
	return scan;
}

static void start_remote_scan(struct shard *s, uint64_t base, bool in_pass)
{
	struct retention *rn = retention_of(s->node);
	struct tier_object o;
	struct err e;

	shard_state(s)->next_ms = node_now_ms(s->node) + RETRY_MS;
	if (!node_env(s->node)->buckets) {
		err_set(&e, ERR_CONFIG,
			"shard %u has remote segments, but tier.location is not set", s->id);
		tier_report(s->node, TIER_SCANNING, &e);
	} else if (!rn->remote && store_get_object(shard_store(s), TIER_SEGMENT, base, &o)) {
		rn->remote = remote_scan_start(s->node, s->id, &o,
					       in_pass ? shard_state(s)->pass : NULL);
		rn->remote->pass_number = shard_state(s)->pass_number;
	}
}

/* Returns false if the segment is remote. finish_remote_scan() then starts the scan. */
static bool start_scan(struct node *n, struct shard *s, uint32_t i, bool in_pass)
{
	struct store_segment seg;
	struct retention_scan *scan;
	struct err e = { 0 };
	char path[96];

	store_segment_info(shard_store(s), i, &seg);
	if (seg.remote) {
		start_remote_scan(s, seg.base, in_pass);
		return false;
	}
	store_segment_path(shard_store(s), i, path, sizeof path);
	scan = new_segment_scan(s, i, in_pass);
	if (segment_scanner_open(&scan->reader, node_env(n)->disk, path, seg.bytes, &e)) {
		log_event(LOG_WARN, "retention_scan_failed", "shard=%u base=%" PRIu64 " reason=%s",
			  s->id, seg.base, log_quote(e.msg));
		defer_segment(scan, node_now_ms(n));
	}
	return true;
}

static void use_remote_scan(struct shard *s, struct remote_scan *remote)
{
	struct retention_shard *rs = shard_state(s);
	bool in_pass = remote->keys && rs->pass && remote->pass_number == rs->pass_number;
	struct store_segment seg;

	rs->next_ms = 0;
	if (remote->status && in_pass)
		erasure_pass_block_all(rs->pass);
	remote->skipped |= remote->status != 0;
	if (remote->skipped && in_pass)
		rs->pass->next = max_u64(rs->pass->next, remote->object.end);
	for (uint32_t i = 0; !remote->skipped && i < store_segments(shard_store(s)); i++) {
		store_segment_info(shard_store(s), i, &seg);
		if (seg.base != remote->object.base ||
		    seg.generation != remote->object.generation ||
		    seg.target_generation > seg.generation)
			continue;
		new_segment_scan(s, i, in_pass)->remote = remote->summaries;
		remote->summaries = (struct buf)BUF_INIT;
		return;
	}
}

static void finish_remote_scan(struct node *n, uint64_t now_ms)
{
	struct remote_scan *remote = retention_of(n)->remote;
	struct shard *s = node_shard(n, remote->shard);

	retention_of(n)->remote = NULL;
	if (remote->status &&
	    !(remote->keys && (remote->status == ERR_NOT_FOUND || remote->status == ERR_CHECKSUM)))
		shard_state(s)->next_ms = now_ms + retention_of(n)->cfg.period_ms;
	else if (shard_is_healthy(s) && s->role == RAFT_GROUP_LEADER &&
		 s->term == shard_state(s)->term)
		use_remote_scan(s, remote);
	remote_scan_free(remote);
}

/* Returns the age at which the open segment is sealed. A segment is kept until its newest
 * record expires, so a short TTL needs short segments. */
static uint64_t roll_ms(struct node *n, struct shard *s)
{
	const struct retention_config *cfg = &retention_of(n)->cfg;
	uint64_t ms = fsm_ttl_ms(shard_fsm(s)) / ROLL_TTL_DIVISOR;

	if (ms < cfg->period_ms)
		ms = cfg->period_ms;
	return ms < cfg->roll_ms ? ms : cfg->roll_ms;
}

/* Proposes to seal the open segment if it is old or the erasure pass needs it, because only
 * sealed segments can be trimmed or compacted. Returns true if it proposed. */
static bool maybe_roll(struct node *n, struct shard *s, uint64_t now_ms)
{
	struct retention_shard *rs = shard_state(s);
	uint32_t count = store_segments(shard_store(s));
	struct store_segment seg;

	if (!count)
		return false;
	store_segment_info(shard_store(s), count - 1, &seg);
	if (seg.sealed || seg.end == seg.base)
		return false;
	if (rs->open_base != seg.base || !rs->open_ms ||
	    (rs->trim_records_base == seg.base && rs->n_trim_records == seg.end - seg.base)) {
		rs->open_base = seg.base;
		rs->open_ms = now_ms;
	}
	if (now_ms - rs->open_ms < roll_ms(n, s) && !(rs->pass && seg.base < rs->pass->end))
		return false;
	propose(new_scan(n, s, &seg), RETAIN_ROLL);
	return true;
}

/* Starts the next step of the erasure pass. Returns false if it has to wait. */
static bool advance_pass(struct node *n, struct shard *s, uint64_t now_ms)
{
	struct erasure_pass *pass = shard_state(s)->pass;
	struct store_segment seg = { 0 };

	for (uint32_t i = 0; i < store_segments(shard_store(s)); i++) {
		store_segment_info(shard_store(s), i, &seg);
		if (seg.end <= pass->next || seg.base >= pass->end)
			continue;
		if (seg.remote && seg.target_generation > seg.generation &&
		    seg.end <= tier_postponed_end(n, s->id)) {
			erasure_pass_block_all(pass);
			continue;
		}
		if (!seg.durable)
			checkpoint_request(s, store_meta(shard_store(s))->applied_index);
		if (!seg.durable || seg.target_generation > seg.generation)
			return false;
		return start_scan(n, s, i, true);
	}
	propose_erasure(new_scan(n, s, &seg), now_ms);
	return true;
}

/* Returns true if a remote segment could leave the inboxes or the log. The space that a compaction
 * could free before that is not worth the download. */
static bool may_change(struct shard *s, const struct store_segment *seg)
{
	if (seg->end > store_inbox_start(shard_store(s)))
		return starts_inboxes(s, seg);
	return seg->time_ms + fsm_minimum_retention_ms(shard_fsm(s)) <=
	       clock_expiry_ms(node_env(s->node)->clock);
}

/* A segment is due when its backoff has expired and no compaction of it is pending. A dead
 * segment that has become the oldest, in the log or in the inboxes, is due immediately, because
 * it blocks all later ones. */
static bool is_scan_due(struct shard *s, const struct store_segment *seg, bool first,
			uint64_t now_ms)
{
	const struct scan_schedule *m;

	if (seg->remote && !may_change(s, seg))
		return false;
	if (seg->target_generation <= seg->generation && should_cool(s, seg))
		return true;
	m = scan_schedule_get(shard_state(s), seg->base);
	return (m->dead && !transfer_is_copying(shard_fsm(s)) &&
		((first && !m->kept) || starts_inboxes(s, seg))) ||
	       (seg->target_generation <= seg->generation && m->next_ms <= now_ms);
}

/* Starts work on the shard's first due segment. Returns false if none is due. */
static bool scan_shard(struct node *n, struct shard *s, uint64_t now_ms)
{
	struct retention_shard *rs = shard_state(s);
	struct fsm *m = shard_fsm(s);
	uint64_t policy_version = policy_status(m).version;
	uint64_t move = fsm_transfer(m) ? rs->move : fsm_last_move(m);
	uint32_t i, count = store_segments(shard_store(s));

	if (rs->term != s->term)
		drop_pass(rs);
	/* Scans skip the keys of a slot move, and its end can leave dead records in any segment. */
	if (rs->term != s->term || rs->policy_version != policy_version || rs->move != move) {
		scan_schedules_clear(rs);
		rs->term = s->term;
		rs->policy_version = policy_version;
		rs->move = move;
	}
	scan_schedules_trim(rs, store_trim_offset(shard_store(s)));
	if (!rs->pass && now_ms >= rs->pass_ms)
		rs->pass = erasure_pass_begin(m, &rs->pass_key);
	if (maybe_roll(n, s, now_ms) ||
	    (rs->pass && now_ms >= rs->pass_ms && advance_pass(n, s, now_ms)))
		return true;
	for (i = 0; i < count; i++) {
		struct store_segment seg;

		store_segment_info(shard_store(s), i, &seg);
		if (!seg.sealed || !seg.durable)
			break;
		if (!is_scan_due(s, &seg, i == 0, now_ms))
			continue;
		if (i == 0 || starts_inboxes(s, &seg))
			rs->content = rs->live = rs->held = 0;
		if (start_scan(n, s, i, false))
			return true;
	}
	if (rs->next_ms <= now_ms)
		rs->next_ms = now_ms + retention_of(n)->cfg.period_ms;
	return false;
}

static void scan_next_shard(struct node *n, uint64_t now_ms)
{
	struct retention *rn = retention_of(n);
	uint32_t k;

	if (!rn->cfg.enabled || !node_env(n)->fsm->retention || node_is_stopping(n) ||
	    disk_monitor_level(n) >= PRESSURE_READONLY)
		return;
	for (k = 0; k < node_shard_count(n) && k < NODE_SHARDS_PER_TICK; k++) {
		struct shard *s = node_shard(n, rn->next_shard % node_shard_count(n));

		rn->next_shard++;
		if (shard_is_healthy(s) && s->role == RAFT_GROUP_LEADER &&
		    now_ms >= shard_state(s)->next_ms &&
		    disk_monitor_shard_level(s) < PRESSURE_READONLY && scan_shard(n, s, now_ms))
			return;
	}
}

/* ---- Node interface ---------------------------------------------------------------------- */

void retention_tick(struct node *n, uint64_t now_ms)
{
	struct retention *rn = retention_of(n);

	if (now_ms < rn->due_ms)
		return;
	rn->due_ms = now_ms + TICK_MS;
	budget_fill(rn, now_ms);
	/* Compactions come first, because there can always be another segment to scan. */
	compaction_task_tick(n, now_ms);
	if (node_is_halted(n))
		return;
	if (rn->scan)
		advance_scan(rn->scan, now_ms);
	else if (rn->remote && rn->remote->done)
		finish_remote_scan(n, now_ms);
	else
		scan_next_shard(n, now_ms);
	/* If the budget allows another slice, do not wait for the next regular tick. */
	if ((rn->scan || rn->compaction) && rn->tokens >= RETAIN_SLICE)
		rn->due_ms = now_ms + 1;
}

static uint64_t next_deadline_ms(void *arg)
{
	struct node *n = arg;
	const struct retention *rn = retention_of(n);
	const struct retention_scan *scan = rn->scan;

	/* No timer is needed while a slice or a proposal is outstanding. */
	if ((scan && !scan->running && (!scan->proposed || scan->has_result)) ||
	    compaction_task_is_ready(n))
		return rn->due_ms;
	return UINT64_MAX;
}

static void on_replica_closing(void *arg, uint32_t shard)
{
	struct shard *s = node_shard(arg, shard);
	struct retention *rn = retention_of(s->node);

	if (rn->scan && rn->scan->shard == s)
		end_scan(rn->scan, RETRY_MS);
	compaction_task_cancel(s);
	scan_schedules_clear(shard_state(s));
	drop_pass(shard_state(s));
}

void retention_close(struct node *n)
{
	uint32_t i;

	if (retention_of(n)->scan) {
		retention_of(n)->scan->running = false;
		/* Closing the shard discards the proposal, so do not cancel it. */
		retention_of(n)->scan->has_result = true;
		end_scan(retention_of(n)->scan, 0);
	}
	compaction_task_close(n);
	remote_scan_free(retention_of(n)->remote);
	for (i = 0; i < node_shard_count(n); i++) {
		scan_schedules_clear(shard_state(node_shard(n, i)));
		drop_pass(shard_state(node_shard(n, i)));
	}
}

void retention_disable(struct node *n)
{
	retention_of(n)->cfg.enabled = false;
}

static void on_close(void *arg)
{
	free(retention_of(arg));
}

static const struct subsystem_ops handlers = {
	.deadline_ms = next_deadline_ms,
	.replica_closing = on_replica_closing,
	.close = on_close,
};

struct retention *retention_create(struct node *n)
{
	struct retention *state = xcalloc(1, sizeof *state + SHARDS_MAX * sizeof state->shards[0]);

	state->cfg = node_config(n)->retention;
	state->tokens = state->cfg.rate / 10;
	node_register(n, &handlers, n);
	return state;
}
