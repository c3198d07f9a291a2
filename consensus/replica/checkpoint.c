/* Decides when a shard writes a checkpoint, which makes its applied state durable so that earlier
 * Raft entries need not be replayed. Each completed checkpoint is recorded in the journal (the
 * write-ahead log that all shards of the node share), so that older journal files can be reused. */
#include "base/crypto/hash.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/replica/install.h"
#include "consensus/replica/repair.h"
#include "consensus/runtime/loop.h"
#include "consensus/runtime/node_core.h"

#include <string.h>

#define CKPT_RETRY_MS 1000	   /* delay after a checkpoint found the disk full */
#define CKPT_DELETE_MS 2000	   /* minimum interval of checkpoints that only delete files */
#define CKPT_BACKOFF_MAX_MS 600000 /* maximum backoff after failed deletions */

/* Each replica has its own thresholds, between half and all of the configured ones. Otherwise nodes
 * that started together flush all shards at once, which stalls the journals of a quorum. */
static uint64_t staggered(const struct shard *s, uint64_t max)
{
	const uint64_t replica[] = { node_id(s->node), s->id };

	return max - xxh3(replica, sizeof replica) % (max / 2 + 1);
}

static uint64_t checkpoint_interval_ms(const struct shard *s)
{
	return staggered(s, node_config(s->node)->checkpoint_age_ms);
}

static bool trails_journal(const struct shard *s)
{
	uint64_t max = node_config(s->node)->checkpoint_journal_bytes;

	return max && journal_position(node_journal(s->node)) - s->replay_from >= staggered(s, max);
}

static bool needs_checkpoint(const struct shard *s, uint64_t now_ms)
{
	const struct node *n = s->node;
	const struct node_config *config = node_config(n);

	if (s->ckpt_retry_ms && now_ms < s->ckpt_retry_ms)
		return false;
	/* Obsolete segment files are deleted only after a checkpoint. */
	if (store_pending_deletes(shard_store(s)) &&
	    now_ms - s->ckpt_ms >= CKPT_DELETE_MS + s->delete_backoff_ms)
		return true;
	if (store_meta(shard_store(s))->applied_index <= s->durable_index)
		return false;
	if (s->ckpt_retry_ms || repair_needs_checkpoint(s))
		return true;
	return s->bytes_since_ckpt >= config->checkpoint_bytes || trails_journal(s) ||
	       now_ms - s->ckpt_ms >= checkpoint_interval_ms(s) ||
	       store_dirty_bytes(shard_store(s)) > config->store.dirty_max_bytes / 4 * 3 ||
	       journal_pinned_by(node_journal(n)) == s->id || s->stop_index > s->durable_index ||
	       (s->backup_index > s->durable_index &&
		store_meta(shard_store(s))->applied_index >= s->backup_index);
}

/* This runs for every active shard in each node_tick(), so the rarely decisive test comes last.
 * Health comes first, because a faulty replica may have no store. */
bool shard_checkpoint_due(const struct shard *s, uint64_t now_ms)
{
	return shard_is_healthy(s) && !s->recording_ckpt && needs_checkpoint(s, now_ms) &&
	       !install_blocks_checkpoint(s);
}

static void on_recorded(struct journal_req *r)
{
	struct shard *s = r->arg;

	s->recording_ckpt = false;
	/* A concurrent snapshot install has made the Raft group's entries obsolete. */
	if (node_is_halted(s->node) || install_blocks_checkpoint(s))
		return;
	raft_group_checkpointed(s->group, s->durable_index, s->durable_term);
	journal_hold(node_journal(s->node), s->id, raft_group_needed_index(s->group));
}

void shard_record_checkpoint(struct shard *s)
{
	struct journal *j = node_journal(s->node);

	if (!shard_is_healthy(s) || s->recording_ckpt || install_blocks_checkpoint(s) ||
	    journal_shard(j, s->id)->checkpoint_index >= s->durable_index)
		return;
	memset(&s->ckpt_record, 0, sizeof s->ckpt_record);
	s->ckpt_record.shard = s->id;
	s->ckpt_record.has_checkpoint = true;
	s->ckpt_record.checkpoint_index = s->durable_index;
	s->ckpt_record.checkpoint_term = s->durable_term;
	s->ckpt_record.cb = on_recorded;
	s->ckpt_record.arg = s;
	s->recording_ckpt = !journal_submit(j, &s->ckpt_record);
}

/* Counts the space that a checkpoint freed, and backs off if some files could not be deleted. */
static void account_deletions(struct shard *s)
{
	struct store_stats st;
	uint32_t undeleted = store_failed_deletes(shard_store(s));
	uint64_t previous_ms = s->delete_backoff_ms;

	s->delete_backoff_ms = undeleted ? 2 * previous_ms + CKPT_DELETE_MS : 0;
	if (s->delete_backoff_ms > CKPT_BACKOFF_MAX_MS)
		s->delete_backoff_ms = CKPT_BACKOFF_MAX_MS;
	if (undeleted && !previous_ms)
		log_event(LOG_WARN, "segment_delete_failed", "shard=%u files=%u", s->id, undeleted);

	store_stats(shard_store(s), &st);
	metric_add(M_RETENTION_FREED_BYTES, st.freed_bytes - s->freed_bytes);
	s->freed_bytes = st.freed_bytes;
}

static void on_checkpoint(void *arg, int status, uint64_t index, uint64_t term, const struct err *e)
{
	struct shard *s = arg;
	struct node *n = s->node;

	node_loop(n)->checkpoint_shard = UINT32_MAX;
	s->ckpt_ms = node_now_ms(n);
	if (node_is_halted(n))
		return;
	if (status == ERR_NOSPACE) {
		s->ckpt_retry_ms = s->ckpt_ms + CKPT_RETRY_MS;
		log_event(LOG_WARN, "checkpoint_nospace", "shard=%u reason=%s", s->id,
			  log_quote(e->msg));
		return;
	}
	if (status) {
		node_fatal(n, e);
		return;
	}
	metric_add(M_CHECKPOINTS, 1);
	account_deletions(s);
	node_loop(n)->checkpoint_ended = true;
	s->durable_index = index;
	s->durable_term = term;
	shard_schedule(s);
	shard_record_checkpoint(s);
}

int shard_checkpoint_start(struct shard *s)
{
	int rv = store_checkpoint(shard_store(s), on_checkpoint, s);

	if (!rv) {
		node_loop(s->node)->checkpoint_shard = s->id;
		s->bytes_since_ckpt = 0;
		s->ckpt_retry_ms = 0;
	}
	return rv;
}
