/* Applies retention commands on every replica.
 *
 * This code reads no segment. It trusts the leader's scan (consensus/retention/scan.h), provided
 * that the retention policy has not changed since the scan began. */
#include "consensus/fsm/fsm_impl.h"
#include "consensus/fsm/transfer.h"
#include "log/store/tier.h"

struct progress_row {
	uint64_t epoch;
	uint64_t summarized_end; /* only records before this offset can have summaries */
	uint64_t trims;
} PACKED;

static struct progress_row *edit_progress(struct fsm *m)
{
	return row_put(m->store, SYSTEM_TABLE_RETAIN, "progress", 8, sizeof(struct progress_row));
}

static struct progress_row get_progress(struct fsm *m)
{
	const struct progress_row *row = row_get(m->store, SYSTEM_TABLE_RETAIN, "progress", 8,
						 NULL);

	return row ? *row : (struct progress_row){ 0 };
}

uint64_t fsm_record_ttl_ms(const struct record_summary *f, uint64_t ttl_ms)
{
	uint64_t record_ttl_ms = f->ttl * 1000ull;

	return record_ttl_ms && record_ttl_ms < ttl_ms ? record_ttl_ms : ttl_ms;
}

uint64_t fsm_retention_epoch(struct fsm *m)
{
	return get_progress(m).epoch;
}

void fsm_invalidate_scans(struct fsm *m)
{
	edit_progress(m)->epoch++;
}

uint64_t fsm_trim_count(struct fsm *m)
{
	return get_progress(m).trims;
}

void retention_fsm_begin_batch(struct fsm *m)
{
	m->summarized_end = get_progress(m).summarized_end;
}

bool retention_fsm_validate(const struct fsm_ops *ops, const struct cmd_retain *c)
{
	struct cursor in;

	if (c->op != RETAIN_SUMMARIES)
		return true;
	in = cursor_of(c->bytes, c->bytes_len);
	while (ops->retention && !in.bad && cursor_left(&in))
		ops->retention->skip_summary(&in);
	return cursor_done(&in);
}

static int apply_summaries(struct fsm *m, const struct cmd_retain *c)
{
	struct cursor in = cursor_of(c->bytes, c->bytes_len);

	if (c->epoch != get_progress(m).epoch)
		return FSM_OBSOLETE;
	if (c->end > store_meta(m->store)->next_offset)
		return FSM_BAD_REQUEST;
	while (cursor_left(&in))
		m->ops->retention->save_summary(m, &in);
	if (c->end > get_progress(m).summarized_end)
		edit_progress(m)->summarized_end = c->end;
	m->summarized_end = get_progress(m).summarized_end;
	return FSM_OK;
}

/* Logs the command itself, so that an auditor can see why records or payloads are missing. */
static void log_deletion(struct fsm *m, enum record_kind kind, const struct cmd_retain *c,
			 const uint8_t nonce[16])
{
	struct record *rec = fsm_add_record(m, kind, nonce);

	rec->payload = c->raw;
	rec->payload_len = c->raw_len;
}

static int apply_trim(struct fsm *m, const struct cmd_retain *c, const uint8_t nonce[16])
{
	if (!m->ops->retention || !m->ops->retention->may_trim(m, c->end))
		return FSM_HELD;
	if (c->base < store_trim_offset(m->store) || c->base >= c->end ||
	    c->end > store_meta(m->store)->next_offset)
		return FSM_BAD_REQUEST;
	store_trim(m->store, c->base, c->end, c->end);
	edit_progress(m)->trims++;
	log_deletion(m, RECORD_TRIM, c, nonce);
	return FSM_OK;
}

/* For inboxes and their limits, this has the same effect as a trim. */
static int apply_expire(struct fsm *m, const struct cmd_retain *c)
{
	if (c->epoch != get_progress(m).epoch)
		return FSM_OBSOLETE;
	if (c->base > store_inbox_start(m->store) || c->end <= store_inbox_start(m->store) ||
	    c->end > store_meta(m->store)->next_offset)
		return FSM_BAD_REQUEST;
	store_set_inbox_start(m->store, c->end);
	edit_progress(m)->trims++;
	return FSM_OK;
}

static bool is_next_generation(struct fsm *m, const struct cmd_retain *c)
{
	return c->base >= store_trim_offset(m->store) && c->base < c->end &&
	       c->end <= store_meta(m->store)->next_offset &&
	       c->gen == store_target_generation(m->store, c->base) + 1;
}

static int apply_dead(struct fsm *m, const struct cmd_retain *c, const uint8_t nonce[16])
{
	if (!is_next_generation(m, c) || (uint64_t)c->block * DEAD_BLOCK >= c->end - c->base)
		return FSM_BAD_REQUEST;
	store_mark_dead(m->store, c->base, c->gen, c->block, c->bytes, c->bytes_len);
	log_deletion(m, RECORD_REDACT, c, nonce);
	return FSM_OK;
}

static int apply_compact(struct fsm *m, const struct cmd_retain *c)
{
	if (!is_next_generation(m, c))
		return FSM_BAD_REQUEST;
	store_request_compaction(m->store, c->base, c->end, c->gen);
	return FSM_OK;
}

/* To the state machine, a cold record is as inaccessible as a trimmed one. */
static int apply_cold(struct fsm *m, const struct cmd_retain *c)
{
	if (!m->ops->retention || !m->ops->retention->may_trim(m, c->end))
		return FSM_HELD;
	return store_set_cold_end(m->store, c->end) ? FSM_OK : FSM_BAD_REQUEST;
}

static int apply_upload(struct fsm *m, const struct cmd_retain *c, const uint8_t nonce[16])
{
	struct tier_object o;

	if (!tier_object_decode(&o, bytes_of(c->bytes, c->bytes_len)))
		return FSM_BAD_REQUEST;
	if (c->op == RETAIN_UPLOAD)
		return store_begin_upload(m->store, &o, m->time_ms, get_u64(nonce)) ? FSM_OK :
										      FSM_OBSOLETE;
	return !m->ignores_uploads && store_commit_upload(m->store, &o) ? FSM_OK : FSM_OBSOLETE;
}

int retention_fsm_apply(struct fsm *m, const struct cmd_retain *c, const uint8_t nonce[16])
{
	/* The target of a slot move must receive each inbox without a gap. */
	if ((c->op == RETAIN_TRIM || c->op == RETAIN_EXPIRE) && transfer_is_copying(m))
		return FSM_HELD;
	switch (c->op) {
	case RETAIN_TRIM:
	case RETAIN_DEAD:
	case RETAIN_COMPACT:
		/* The policy has changed since the scan. */
		if (c->epoch != get_progress(m).epoch)
			return FSM_OBSOLETE;
		return c->op == RETAIN_TRIM ? apply_trim(m, c, nonce) :
		       c->op == RETAIN_DEAD ? apply_dead(m, c, nonce) :
					      apply_compact(m, c);
	case RETAIN_SUMMARIES:
		return apply_summaries(m, c);
	case RETAIN_ROLL:
		m->roll = true;
		return FSM_OK;
	case RETAIN_EXPIRE:
		return apply_expire(m, c);
	case RETAIN_COLD:
		return apply_cold(m, c);
	case RETAIN_UPLOAD:
	case RETAIN_UPLOADED:
		return apply_upload(m, c, nonce);
	case RETAIN_ERASURE:
		return erasure_apply(m, c, nonce);
	case RETAIN_TTL:
	case RETAIN_MINIMUM:
	case RETAIN_CONSUMER_HOLD:
	case RETAIN_DISTRIBUTED:
		return policy_apply_change(m, c);
	}
	return FSM_BAD_REQUEST;
}
