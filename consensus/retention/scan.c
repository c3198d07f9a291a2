/* Classifies the records of one segment as live or dead, and proposes what follows from that. See
 * scan.h. */
#include "consensus/retention/scan.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cursor.h"
#include "base/minmax.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/client/rpc.h"
#include "consensus/fsm/policy.h"
#include "consensus/fsm/transfer.h"
#include "consensus/retention/erasure_pass.h"
#include "consensus/retention/schedule.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/shard_loop.h"
#include "consensus/tier/tier.h"
#include "log/store/tier.h"

#include <inttypes.h>
#include <stdlib.h>

#define BUSY_RETRY_MS 100
#define BUSY_RETRIES_MAX 50 /* of one proposal; the other shards wait meanwhile */
#define BACKOFF_MAX 64	    /* maximum scan periods between two scans of a segment */
#define KEPT_RESCAN_MAX_MS (7 * 86400 * 1000ull)
#define BLOCKED_PASS_PERIODS 8 /* scan periods after a pass that could not finish an erasure */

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
	unsigned busy_retries;
	uint64_t retry_ms; /* when it is repeated after ERR_BUSY */
};

/* ---- Ending a scan ----------------------------------------------------------------------- */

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
	retention_shard_of(scan->shard)->next_ms = node_now_ms(n) + ms;
	retention_of(n)->scan = NULL;
	free_scan(scan);
}

/* Ends the scan and reschedules its segment with exponential backoff. */
static void defer_segment(struct retention_scan *scan, uint64_t now_ms)
{
	struct retention_shard *rs = retention_shard_of(scan->shard);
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
	scan->retry_ms = node_now_ms(scan->node) + BUSY_RETRY_MS;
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
	struct retention_shard *rs = retention_shard_of(scan->shard);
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
	retention_drop_pass(rs);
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
	if (scan->seg.target_generation > scan->seg.generation)
		return false;
	if (scan->erased || (scan->n_newly_dead && scan->live_bytes <= scan->held_bytes &&
			     !scan->n_live && policy_held_keys(shard_fsm(scan->shard)).len))
		return true;
	return scan->n_newly_dead &&
	       scan->live_bytes * 100 <
		       scan->content_bytes * retention_of(scan->node)->cfg.min_live_percent &&
	       scan->reclaimable_bytes >= scan->seg.bytes / 8;
}

bool segment_starts_inboxes(const struct shard *s, const struct store_segment *seg)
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
	if (!scan->n_live && segment_starts_inboxes(scan->shard, &scan->seg) &&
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
	struct retention_shard *rs = retention_shard_of(s);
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

	/* Starting over may never end, because the scan's own summaries can make the shard busy. */
	if (scan->result == ERR_BUSY && scan->busy_retries < BUSY_RETRIES_MAX) {
		if (now_ms >= scan->retry_ms) {
			scan->busy_retries++;
			propose(scan, op);
		}
		return;
	}
	scan->busy_retries = 0;
	scan->proposed = false;
	if (op == RETAIN_COLD) {
		scan->cools = false;
		if (scan->result)
			retention_shard_of(scan->shard)->cool_ms =
				now_ms + retention_of(scan->node)->cfg.period_ms;
	} else if (scan->result) {
		/* The policy or the leader may have changed, so scan again. */
		end_scan(scan, SCAN_RETRY_MS);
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
		scan_schedule_get(retention_shard_of(scan->shard), scan->seg.base)->backoff = 0;
		scan->erased = false;
		defer_segment(scan, now_ms);
		return;
	case RETAIN_ROLL:
		retention_shard_of(scan->shard)->open_ms = 0;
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
			erasure_pass_keep(retention_shard_of(scan->shard)->pass, record->key,
					  held_key);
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

/* The scrubber deals with corruption. */
static void skip_segment(struct retention_scan *scan, const struct err *e)
{
	log_event(LOG_WARN, "retention_scan_failed", "shard=%u base=%" PRIu64 " reason=%s",
		  scan->shard->id, scan->seg.base, log_quote(e->msg));
	defer_segment(scan, node_now_ms(scan->node));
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
		end_scan(scan, SCAN_RETRY_MS);
		return;
	}
	if (scan->status) {
		skip_segment(scan, &scan->err);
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

void retention_scan_advance(struct retention_scan *scan, uint64_t now_ms)
{
	struct node *n = scan->node;

	if (scan->running)
		return;
	if (!is_still_leader(scan)) {
		end_scan(scan, SCAN_RETRY_MS);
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

/* ---- Starting a scan --------------------------------------------------------------------- */

static struct retention_scan *new_scan(struct shard *s, const struct store_segment *seg)
{
	struct node *n = s->node;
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

bool segment_should_cool(struct shard *s, const struct store_segment *seg)
{
	uint64_t cold_end;

	if (seg->remote || seg->time_ms >= tier_cutoff_ms(s->node) ||
	    node_now_ms(s->node) < retention_shard_of(s)->cool_ms)
		return false;
	cold_end = store_tier_state(shard_store(s)).cold_end;
	return seg->base == max_u64(cold_end, store_trim_offset(shard_store(s)));
}

static struct retention_scan *new_segment_scan(struct shard *s, uint32_t i, bool in_pass)
{
	struct store_segment seg;
	struct retention_scan *scan;

	store_segment_info(shard_store(s), i, &seg);
	scan = new_scan(s, &seg);
	scan->in_pass = in_pass;
	scan->first = i == 0 && !transfer_is_copying(shard_fsm(s));
	scan->cools = segment_should_cool(s, &seg);
	scan->reports_expiry = segment_starts_inboxes(s, &seg) &&
			       store_tier_state(shard_store(s)).cold_end &&
			       shard_fsm(s)->ops->retention->summarize_expiry;
	scan->bits = xcalloc(1, (size_t)((seg.end - seg.base + 7) / 8));
	return scan;
}

void retention_scan_local(struct shard *s, uint32_t i, bool in_pass)
{
	struct retention_scan *scan = new_segment_scan(s, i, in_pass);
	struct err e = { 0 };
	char path[96];

	store_segment_path(shard_store(s), i, path, sizeof path);
	if (segment_scanner_open(&scan->reader, node_env(s->node)->disk, path, scan->seg.bytes, &e))
		skip_segment(scan, &e);
}

void retention_scan_remote(struct shard *s, uint32_t i, bool in_pass, struct buf *summaries)
{
	new_segment_scan(s, i, in_pass)->remote = *summaries;
	*summaries = (struct buf)BUF_INIT;
}

/* Assumes the worst: that the last record has the longest TTL, and that any hold covers it. */
void retention_scan_lost(struct shard *s, uint32_t i)
{
	struct retention_scan *scan = new_segment_scan(s, i, false);
	struct record_summary last = { .offset = scan->seg.end - 1, .time_ms = scan->seg.time_ms };

	scan->cmd.retain.newest_ms = last.time_ms;
	if (last.time_ms + scan->ttl_ms > scan->expiry_ms) {
		scan->n_live = 1;
		scan->last_expiry_ms = last.time_ms + scan->ttl_ms;
	} else if (!keep_for_readers(scan, &last)) {
		scan->n_kept = policy_held_keys(shard_fsm(s)).len > 0;
	}
	scan->complete = true;
	act_on_findings(scan, node_now_ms(s->node));
}

void retention_scan_roll(struct shard *s, const struct store_segment *seg)
{
	propose(new_scan(s, seg), RETAIN_ROLL);
}

void retention_scan_finish_pass(struct shard *s, const struct store_segment *seg)
{
	propose_erasure(new_scan(s, seg), node_now_ms(s->node));
}

/* ---- Node interface ---------------------------------------------------------------------- */

bool retention_scan_is_ready(const struct retention_scan *scan)
{
	return scan && !scan->running && (!scan->proposed || scan->has_result);
}

void retention_scan_cancel(struct retention_scan *scan, const struct shard *s)
{
	if (scan && scan->shard == s)
		end_scan(scan, SCAN_RETRY_MS);
}

void retention_scan_close(struct retention_scan *scan)
{
	if (!scan)
		return;
	scan->running = false;
	/* Closing the shard discards the proposal, so do not cancel it. */
	scan->has_result = true;
	end_scan(scan, 0);
}
