/* Chooses the next segment to scan (scan.h), and shares the I/O budget between the scans and the
 * compactions. See retention.h. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "consensus/fsm/policy.h"
#include "consensus/fsm/transfer.h"
#include "consensus/replica/checkpoint.h"
#include "consensus/retention/erasure_pass.h"
#include "consensus/retention/remote_scan.h"
#include "consensus/retention/retention.h"
#include "consensus/retention/scan.h"
#include "consensus/retention/schedule.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/shard_set.h"
#include "consensus/tier/tier.h"
#include "log/store/tier.h"

#include <stdlib.h>

#define TICK_MS 100
#define ROLL_TTL_DIVISOR 4 /* the open segment is sealed after TTL / this value */

void retention_drop_pass(struct retention_shard *rs)
{
	free(rs->pass);
	rs->pass = NULL;
	rs->pass_number++;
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

/* ---- Choosing the next segment ----------------------------------------------------------- */

static void start_remote_scan(struct shard *s, uint64_t base, bool in_pass)
{
	struct retention *rn = retention_of(s->node);
	struct tier_object o;
	struct err e;

	retention_shard_of(s)->next_ms = node_now_ms(s->node) + SCAN_RETRY_MS;
	if (!node_env(s->node)->buckets) {
		err_set(&e, ERR_CONFIG,
			"shard %u has remote segments, but tier.location is not set", s->id);
		tier_report(s->node, TIER_SCANNING, &e);
	} else if (!rn->remote && store_get_object(shard_store(s), TIER_SEGMENT, base, &o)) {
		rn->remote = remote_scan_start(s->node, s->id, &o,
					       in_pass ? retention_shard_of(s)->pass : NULL);
		rn->remote->pass_number = retention_shard_of(s)->pass_number;
	}
}

/* Returns false if the segment is remote. finish_remote_scan() then starts the scan. */
static bool start_scan(struct shard *s, uint32_t i, bool in_pass)
{
	struct store_segment seg;

	store_segment_info(shard_store(s), i, &seg);
	if (seg.remote)
		start_remote_scan(s, seg.base, in_pass);
	else
		retention_scan_local(s, i, in_pass);
	return !seg.remote;
}

static void use_remote_scan(struct shard *s, struct remote_scan *remote)
{
	struct retention_shard *rs = retention_shard_of(s);
	bool in_pass = remote->keys && rs->pass && remote->pass_number == rs->pass_number;
	struct store_segment seg;

	rs->next_ms = 0;
	if (remote->keys && (remote->status || remote->skipped)) {
		if (in_pass && remote->status)
			erasure_pass_block_all(rs->pass);
		if (in_pass)
			rs->pass->next = max_u64(rs->pass->next, remote->object.end);
		return;
	}
	for (uint32_t i = 0; i < store_segments(shard_store(s)); i++) {
		store_segment_info(shard_store(s), i, &seg);
		if (seg.base != remote->object.base || seg.generation != remote->object.generation)
			continue;
		if (remote->status)
			retention_scan_lost(s, i);
		else if (!in_pass || seg.target_generation <= seg.generation)
			retention_scan_remote(s, i, in_pass, &remote->summaries);
		return;
	}
}

static void finish_remote_scan(struct node *n, uint64_t now_ms)
{
	struct remote_scan *remote = retention_of(n)->remote;
	struct shard *s = node_shard(n, remote->shard);

	retention_of(n)->remote = NULL;
	if (remote->status && !tier_is_lost(remote->status))
		retention_shard_of(s)->next_ms = now_ms + retention_of(n)->cfg.period_ms;
	else if (shard_is_healthy(s) && s->role == RAFT_GROUP_LEADER &&
		 s->term == retention_shard_of(s)->term)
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
	struct retention_shard *rs = retention_shard_of(s);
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
	retention_scan_roll(s, &seg);
	return true;
}

/* Starts the next step of the erasure pass. Returns false if it has to wait. */
static bool advance_pass(struct node *n, struct shard *s)
{
	struct erasure_pass *pass = retention_shard_of(s)->pass;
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
		return start_scan(s, i, true);
	}
	retention_scan_finish_pass(s, &seg);
	return true;
}

/* Returns true if a remote segment could leave the inboxes or the log. The space that a compaction
 * could free before that is not worth the download. */
static bool may_change(struct shard *s, const struct store_segment *seg)
{
	if (seg->end > store_inbox_start(shard_store(s)))
		return segment_starts_inboxes(s, seg);
	return seg->time_ms + fsm_minimum_retention_ms(shard_fsm(s)) <=
	       clock_expiry_ms(node_env(s->node)->clock);
}

/* A segment is due when its backoff has expired and no compaction of it is pending. (That of a lost
 * object stays pending.) A dead segment that has become the oldest, in the log or in the inboxes,
 * is due immediately, because it blocks all later ones. */
static bool is_scan_due(struct shard *s, const struct store_segment *seg, bool first,
			uint64_t now_ms)
{
	const struct scan_schedule *m;

	if (seg->remote && !may_change(s, seg))
		return false;
	if (seg->target_generation <= seg->generation && segment_should_cool(s, seg))
		return true;
	m = scan_schedule_get(retention_shard_of(s), seg->base);
	return (m->dead && !transfer_is_copying(shard_fsm(s)) &&
		((first && !m->kept) || segment_starts_inboxes(s, seg))) ||
	       ((seg->remote || seg->target_generation <= seg->generation) && m->next_ms <= now_ms);
}

/* Starts work on the shard's first due segment. Returns false if none is due. */
static bool scan_shard(struct node *n, struct shard *s, uint64_t now_ms)
{
	struct retention_shard *rs = retention_shard_of(s);
	struct fsm *m = shard_fsm(s);
	uint64_t policy_version = policy_status(m).version;
	uint64_t move = fsm_transfer(m) ? rs->move : fsm_last_move(m);
	uint32_t i, count = store_segments(shard_store(s));

	if (rs->term != s->term)
		retention_drop_pass(rs);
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
	if (maybe_roll(n, s, now_ms) || (rs->pass && now_ms >= rs->pass_ms && advance_pass(n, s)))
		return true;
	for (i = 0; i < count; i++) {
		struct store_segment seg;

		store_segment_info(shard_store(s), i, &seg);
		if (!seg.sealed || !seg.durable)
			break;
		if (!is_scan_due(s, &seg, i == 0, now_ms))
			continue;
		if (i == 0 || segment_starts_inboxes(s, &seg))
			rs->content = rs->live = rs->held = 0;
		if (start_scan(s, i, false))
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
		    now_ms >= retention_shard_of(s)->next_ms &&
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
		retention_scan_advance(rn->scan, now_ms);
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

	/* No timer is needed while a slice or a proposal is outstanding. */
	if (retention_scan_is_ready(rn->scan) || compaction_task_is_ready(n))
		return rn->due_ms;
	return UINT64_MAX;
}

static void on_replica_closing(void *arg, uint32_t shard)
{
	struct shard *s = node_shard(arg, shard);

	retention_scan_cancel(retention_of(s->node)->scan, s);
	compaction_task_cancel(s);
	scan_schedules_clear(retention_shard_of(s));
	retention_drop_pass(retention_shard_of(s));
}

void retention_close(struct node *n)
{
	uint32_t i;

	retention_scan_close(retention_of(n)->scan);
	compaction_task_close(n);
	remote_scan_free(retention_of(n)->remote);
	for (i = 0; i < node_shard_count(n); i++) {
		scan_schedules_clear(retention_shard_of(node_shard(n, i)));
		retention_drop_pass(retention_shard_of(node_shard(n, i)));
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
