/* Decides when a shard writes a checkpoint, which makes its applied state durable so that earlier
 * Raft entries need not be replayed. Each completed checkpoint is recorded in the journal (the
 * write-ahead log that all shards of the node share), so that older journal files can be reused. */
#include "base/alloc.h"
#include "base/crypto/hash.h"
#include "base/minmax.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/replica/checkpoint.h"
#include "consensus/replica/install.h"
#include "consensus/replica/repair.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/schedule.h"
#include "consensus/shard/shard_loop.h"
#include "consensus/shard/shard_set.h"

#include <stdlib.h>

#define CKPT_RETRY_MS 1000	   /* delay after a checkpoint found the disk full */
#define CKPT_DELETE_MS 2000	   /* minimum interval of checkpoints that only delete files */
#define CKPT_BACKOFF_MAX_MS 600000 /* maximum backoff after failed deletions */
#define JOURNAL_RELEASE_MS 1000
/* While no shard is due, a search waits this long per examined shard, up to the maximum. */
#define SEARCH_PAUSE_US 500ull
#define SEARCH_PAUSE_MAX_MS 64

/* Describes the last checkpoint of a replica, and what has happened since. */
struct shard_checkpoint {
	uint64_t durable_term; /* of the entry at shard.durable_index */
	uint64_t ended_ms;
	uint64_t freed_bytes;	    /* store_stats.freed_bytes at that time */
	uint64_t applied_bytes;	    /* size of the entries applied since then */
	uint64_t replay_from;	    /* journal_position() when the first of them was applied */
	uint64_t retry_ms;	    /* earliest retry after a checkpoint found the disk full */
	uint64_t delete_backoff_ms; /* extra delay before retrying failed file deletions */
	uint64_t final_index;	    /* applied index when shutdown began */
	uint64_t requested_index;   /* see checkpoint_request() */
	uint64_t release_ms;	    /* when to update journal_hold() next */
	struct journal_req record;  /* in flight while `recording` */
	bool recording;
};

struct checkpointer {
	bool running, just_ended;
	uint64_t next_search_ms;
	struct shard_checkpoint shards[SHARDS_MAX];
};

static struct checkpointer *state_of(const struct node *n)
{
	return node_modules(n)->checkpointer;
}

static struct shard_checkpoint *checkpoint_of(const struct shard *s)
{
	return &state_of(s->node)->shards[s->id];
}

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

	return max && journal_position(node_journal(s->node)) - checkpoint_of(s)->replay_from >=
			      staggered(s, max);
}

static bool needs_checkpoint(const struct shard *s, uint64_t now_ms)
{
	struct shard_checkpoint *c = checkpoint_of(s);
	const struct node *n = s->node;
	const struct node_config *config = node_config(n);

	if (c->retry_ms && now_ms < c->retry_ms)
		return false;
	/* Obsolete segment files are deleted only after a checkpoint. */
	if (store_pending_deletes(shard_store(s)) &&
	    now_ms - c->ended_ms >= CKPT_DELETE_MS + c->delete_backoff_ms)
		return true;
	if (store_meta(shard_store(s))->applied_index <= s->durable_index)
		return false;
	if (c->retry_ms || repair_needs_checkpoint(s))
		return true;
	return c->applied_bytes >= config->checkpoint_bytes || trails_journal(s) ||
	       now_ms - c->ended_ms >= checkpoint_interval_ms(s) ||
	       store_dirty_bytes(shard_store(s)) > config->store.dirty_max_bytes / 4 * 3 ||
	       journal_pinned_by(node_journal(n)) == s->id || c->final_index > s->durable_index ||
	       (c->requested_index > s->durable_index &&
		store_meta(shard_store(s))->applied_index >= c->requested_index);
}

/* This runs for every active shard in each node_tick(), so the rarely decisive test comes last.
 * Health comes first, because a faulty replica may have no store. */
static bool shard_checkpoint_due(const struct shard *s, uint64_t now_ms)
{
	return shard_is_healthy(s) && !checkpoint_of(s)->recording && needs_checkpoint(s, now_ms) &&
	       !install_blocks_checkpoint(s);
}

static void on_recorded(struct journal_req *r)
{
	struct shard *s = r->arg;

	checkpoint_of(s)->recording = false;
	/* A concurrent snapshot install has made the Raft group's entries obsolete. */
	if (node_is_halted(s->node) || install_blocks_checkpoint(s))
		return;
	raft_group_checkpointed(s->group, s->durable_index, checkpoint_of(s)->durable_term);
	journal_hold(node_journal(s->node), s->id, raft_group_needed_index(s->group));
}

/* Records the latest checkpoint in the journal, unless it is already there. This is a
 * checkpoint's last step, so it is also needed after a crash. */
static void shard_record_checkpoint(struct shard *s)
{
	struct shard_checkpoint *c = checkpoint_of(s);
	struct journal *j = node_journal(s->node);

	if (!shard_is_healthy(s) || c->recording || install_blocks_checkpoint(s) ||
	    journal_shard(j, s->id)->checkpoint_index >= s->durable_index)
		return;
	c->record = (struct journal_req){ .shard = s->id,
					  .has_checkpoint = true,
					  .checkpoint_index = s->durable_index,
					  .checkpoint_term = c->durable_term,
					  .cb = on_recorded,
					  .arg = s };
	c->recording = !journal_submit(j, &c->record);
}

/* Counts the space that a checkpoint freed, and backs off if some files could not be deleted. */
static void account_deletions(struct shard *s)
{
	struct shard_checkpoint *c = checkpoint_of(s);
	struct store_stats st;
	uint32_t undeleted = store_failed_deletes(shard_store(s));
	uint64_t previous_ms = c->delete_backoff_ms;

	c->delete_backoff_ms = undeleted ? 2 * previous_ms + CKPT_DELETE_MS : 0;
	if (c->delete_backoff_ms > CKPT_BACKOFF_MAX_MS)
		c->delete_backoff_ms = CKPT_BACKOFF_MAX_MS;
	if (undeleted && !previous_ms)
		log_event(LOG_WARN, "segment_delete_failed", "shard=%u files=%u", s->id, undeleted);

	store_stats(shard_store(s), &st);
	metric_add(M_RETENTION_FREED_BYTES, st.freed_bytes - c->freed_bytes);
	c->freed_bytes = st.freed_bytes;
}

static void on_checkpoint(void *arg, int status, uint64_t index, uint64_t term, const struct err *e)
{
	struct shard *s = arg;
	struct shard_checkpoint *c = checkpoint_of(s);
	struct node *n = s->node;

	state_of(n)->running = false;
	c->ended_ms = node_now_ms(n);
	if (node_is_halted(n))
		return;
	if (status == ERR_NOSPACE) {
		c->retry_ms = c->ended_ms + CKPT_RETRY_MS;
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
	state_of(n)->just_ended = true;
	s->durable_index = index;
	c->durable_term = term;
	shard_schedule(s);
	shard_record_checkpoint(s);
}

static int shard_checkpoint_start(struct shard *s)
{
	int rv = store_checkpoint(shard_store(s), on_checkpoint, s);

	if (!rv) {
		state_of(s->node)->running = true;
		checkpoint_of(s)->applied_bytes = 0;
		checkpoint_of(s)->retry_ms = 0;
	}
	return rv;
}

void checkpoint_release_entries(struct node *n, uint64_t now_ms)
{
	FOREACH_ACTIVE_SHARD(i, n) {
		struct shard *s = node_shard(n, i);

		if (!shard_is_healthy(s) || now_ms < checkpoint_of(s)->release_ms)
			continue;
		checkpoint_of(s)->release_ms = now_ms + JOURNAL_RELEASE_MS;
		shard_record_checkpoint(s);
		raft_group_send_needed_index(s->group);
		raft_group_announce(s->group);
		journal_hold(node_journal(n), i, raft_group_needed_index(s->group));
	}
}

/* Returns how close the shard is to its nearest checkpoint threshold, in percent. */
static uint64_t checkpoint_urgency(const struct node *n, const struct shard *s)
{
	uint64_t rows = 100 * store_dirty_bytes(shard_store(s)) /
			max_u64(node_config(n)->store.dirty_max_bytes / 2, 1);
	uint64_t applied = 100 * checkpoint_of(s)->applied_bytes /
			   max_u64(node_config(n)->checkpoint_bytes, 1);
	uint64_t behind = journal_position(node_journal(n)) - checkpoint_of(s)->replay_from;
	uint64_t limit = node_config(n)->checkpoint_journal_bytes;

	return max_u64(max_u64(rows, applied), limit ? 100 * behind / limit : 0);
}

void checkpoint_start_due(struct node *n, uint64_t now_ms)
{
	uint32_t best = UINT32_MAX, examined = 0;

	state_of(n)->just_ended = false;
	if (state_of(n)->running || node_is_detached(n) || now_ms < state_of(n)->next_search_ms)
		return;
	/* A job may have failed half-way through an entry, which only its completion reveals. */
	if (shard_loops_busy(shard_set_loops(n)))
		return;
	for (uint32_t i = 0; (i = shard_set_next_unsaved(n, i)) != UINT32_MAX; i++) {
		examined++;
		if (shard_checkpoint_due(node_shard(n, i), now_ms) &&
		    (best == UINT32_MAX || checkpoint_urgency(n, node_shard(n, i)) >
						   checkpoint_urgency(n, node_shard(n, best))))
			best = i;
	}
	if (best != UINT32_MAX)
		shard_checkpoint_start(node_shard(n, best));
	else
		state_of(n)->next_search_ms = now_ms + min_u64(examined * SEARCH_PAUSE_US / 1000,
							       SEARCH_PAUSE_MAX_MS);
}

void checkpoint_on_open(struct shard *s)
{
	struct shard_checkpoint *c = checkpoint_of(s);

	s->durable_index = store_meta(shard_store(s))->applied_index;
	c->durable_term = store_meta(shard_store(s))->applied_term;
	c->ended_ms = node_now_ms(s->node);
	c->applied_bytes = c->retry_ms = c->delete_backoff_ms = c->freed_bytes = 0;
}

void checkpoint_on_retire(struct shard *s)
{
	s->durable_index = checkpoint_of(s)->final_index = 0;
}

void checkpoint_count_applied(struct shard *s, uint32_t bytes)
{
	struct shard_checkpoint *c = checkpoint_of(s);

	if (!c->applied_bytes)
		c->replay_from = journal_position(node_journal(s->node));
	c->applied_bytes += bytes;
}

void checkpoint_request(struct shard *s, uint64_t index)
{
	checkpoint_of(s)->requested_index = max_u64(checkpoint_of(s)->requested_index, index);
}

void checkpoint_request_final(struct shard *s)
{
	checkpoint_of(s)->final_index = store_meta(shard_store(s))->applied_index;
}

bool checkpoint_final_is_pending(const struct shard *s)
{
	return checkpoint_of(s)->final_index > s->durable_index;
}

bool checkpoint_is_recording(const struct shard *s)
{
	return checkpoint_of(s)->recording;
}

bool node_checkpoint_running(const struct node *n)
{
	return state_of(n)->running;
}

bool checkpoint_just_ended(const struct node *n)
{
	return state_of(n)->just_ended;
}

struct checkpointer *checkpointer_create(struct node *n)
{
	static const struct subsystem_ops ops = { .close = free };
	struct checkpointer *state = xcalloc(1, sizeof *state);

	node_register(n, &ops, state);
	return state;
}
