/* The callbacks of the Raft group, the poll step and the life cycle of a replica. See runner.h. */
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/fsm/transfer.h"
#include "consensus/leader/proposal.h"
#include "consensus/leader/query.h"
#include "consensus/leader/stream.h"
#include "consensus/replica/checkpoint.h"
#include "consensus/replica/conflict.h"
#include "consensus/replica/consistency.h"
#include "consensus/replica/discarded.h"
#include "consensus/replica/install.h"
#include "consensus/replica/replica.h"
#include "consensus/replica/reversion.h"
#include "consensus/replica/runner.h"
#include "consensus/replica/scrub.h"
#include "consensus/runtime/loop.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/leader_cache.h"
#include "consensus/shard/quiescence.h"
#include "consensus/shard/shard_set.h"
#include "consensus/shard/shard_trace.h"

#include <inttypes.h>
#include <string.h>

#define APPLY_BACKLOG_MAX 64 /* committed entries of a shard that may wait for its loop */

static void report_events(struct shard *s)
{
	struct fsm *m = shard_fsm(s);
	struct node *n = s->node;

	if (s->id == 0 && (!slot_table_epoch(n) || m->events & FSM_EVENT_SLOTS))
		node_load_metadata(n);
	if (m->feature_raised) {
		m->feature_raised = false;
		feature_load(n);
	}
	if (m->events) {
		FOREACH_HANDLER(h, n, fsm_events)
			h->ops->fsm_events(h->arg, s->id, m->events);
		m->events = 0;
	}
}

static void on_apply(void *arg, struct entry *e)
{
	struct shard *s = arg;
	struct node *n = s->node;
	struct applied_entry applied;

	if (node_is_halted(n) || !shard_is_healthy(s))
		return;
	applied = shard_loop_outcome(s, e);
	if (applied.error && applied.error->code == ERR_CORRUPT) {
		/* The partly applied changes never reach the disk, because a faulty replica
		 * writes no checkpoints. */
		shard_fail(s, FAULT_STATE, applied.error);
		return;
	}
	if (applied.error) {
		node_fatal(n, applied.error);
		return;
	}
	s->log_end = store_meta(shard_store(s))->next_offset;
	consistency_on_applied(s, e->index); /* can fail the batches */
	checkpoint_count_applied(s, e->rec_len);
	node_loop(n)->applied_bytes += e->rec_len;
	disk_monitor_count_write(n, e->rec_len);
	metric_add(M_APPLIED, 1);
	proposal_complete(s, e, &applied);
	shard_streams_notify(s, &applied);
	if (applied.is_latest)
		report_events(s);
}

static void on_state(void *arg, enum raft_group_role role, uint64_t term, uint64_t leader)
{
	struct shard *s = arg;
	bool was_leader = s->role == RAFT_GROUP_LEADER;

	if (s->faulty)
		return;
	if (s->leader != leader || s->role != role)
		log_event(LOG_INFO, "shard_state",
			  "shard=%u role=%s term=%" PRIu64 " leader=%" PRIu64, s->id,
			  role == RAFT_GROUP_LEADER    ? "leader" :
			  role == RAFT_GROUP_CANDIDATE ? "candidate" :
							 "follower",
			  term, leader);
	if (leader && leader != s->leader)
		metric_add(M_LEADER_CHANGES, 1);
	if (role == RAFT_GROUP_CANDIDATE && (s->role != role || s->term != term))
		metric_add(M_ELECTIONS, 1);
	s->role = role;
	s->term = term;
	s->leader = leader;
	if (was_leader && role != RAFT_GROUP_LEADER)
		shard_notify_leadership(s, false);
	if (!was_leader && role == RAFT_GROUP_LEADER) {
		s->leader_since_ms = node_now_ms(s->node);
		leader_cache_announce(s);
		shard_notify_leadership(s, true);
	}
}

static void on_event(void *arg)
{
	shard_schedule(arg);
}

static void on_truncate(void *arg, uint64_t index)
{
	discarded_add(arg, index);
}

static const struct raft_group_ops shard_group_ops = {
	.apply = on_apply,
	.state = on_state,
	.event = on_event,
	.wake_peer = quiescence_wake_peer,
	.truncate = on_truncate,
};

/* ---- Event loop -------------------------------------------------------------------------- */

void shard_run_callbacks(struct shard *s)
{
	shard_loop_join(s->loop);
	raft_group_run(s->group);
}

/* Returns true if the main loop has to apply the shard's entries itself. A new role is reported
 * only when no committed entry is left, which a shard loop might never achieve. A follower must
 * not accept entries faster than it applies them, because they stay in memory until then. */
static bool must_apply_now(const struct shard *s)
{
	return raft_group_state_changed(s->group) ||
	       raft_group_apply_backlog(s->group) > APPLY_BACKLOG_MAX;
}

/* The shard's loop must be idle. */
static bool run_group(struct shard *s)
{
	if (!raft_group_wants_run(s->group))
		return false;
	if (!node_env(s->node)->shard_threads || must_apply_now(s)) {
		raft_group_run(s->group);
		return true;
	}
	shard_loop_enqueue(s);
	return raft_group_run_requests(s->group);
}

static void on_group_failed(struct shard *s)
{
	struct err cause;

	err_set(&cause, ERR_FAULTY, "Raft has stopped until the node is restarted: %s",
		raft_group_failure(s->group));
	if (raft_group_has_conflict(s->group))
		conflict_found(s);
	else
		shard_fail(s, FAULT_RAFT, &cause);
}

bool shard_poll(struct shard *s)
{
	bool progressed = false;

	if (shard_loop_is_busy(s->loop) && shard_is_healthy(s) && must_apply_now(s))
		shard_loop_join(s->loop);
	if (shard_is_healthy(s) && raft_group_failure(s->group) && !node_is_halted(s->node))
		on_group_failed(s);
	if (!shard_is_healthy(s) || node_is_halted(s->node))
		return false;
	if (s->traces)
		shard_trace_poll(s);
	proposal_note_replicated(s);
	if (shard_has_due_batch(s))
		progressed |= proposal_submit(s);
	if (shard_loop_is_busy(s->loop)) {
		shard_loop_enqueue(s);
		return progressed;
	}
	progressed |= run_group(s);
	s->store_was_full = store_full(shard_store(s));
	if (!node_is_halted(s->node))
		progressed |= shard_serve_queries(s);
	if (!node_is_halted(s->node))
		progressed |= shard_streams_serve(s);
	if (!s->faulty && store_check(shard_store(s), NULL)) {
		struct err err; /* declared here because the compiler zeroes it on every entry */

		store_check(shard_store(s), &err);
		shard_fail(s, FAULT_STATE, &err);
	}
	return progressed;
}

/* ---- Opening and closing ----------------------------------------------------------------- */

static int open_group(struct shard *s, struct err *e)
{
	const struct node *n = s->node;
	const struct store_meta *m = store_meta(shard_store(s));
	struct raft_group_config gc = {
		.shard = s->id,
		.self = node_id(n),
		.replica_id = s->replica_id,
		.election_ms = node_config(n)->election_ms,
		.heartbeat_ms = node_config(n)->heartbeat_ms,
	};
	struct raft_group_boot boot = {
		.applied_index = m->applied_index,
		.applied_term = m->applied_term,
		.conf = m->conf,
		.conf_len = m->conf_len,
		.conf_index = m->conf_index,
	};

	reversion_fill_boot(n, s->id, &boot);
	boot.n_voters = s->initial_voters = replica_initial_voters(s, boot.voters);
	return raft_group_open(&s->group, &gc, &boot, node_journal(n), node_env(n)->net,
			       node_env(n)->clock, node_env(n)->rand, &shard_group_ops, s, e);
}

int shard_open(struct shard *s, struct err *e)
{
	struct node *n = s->node;
	struct store_config sc = node_config(n)->store;
	struct err cause = { 0 };
	uint32_t id = s->id;
	int rv;

	/* A recorded loss of Raft state is permanent, even if the journal is now valid. */
	if (replica_state_lost(s)) {
		err_set(&cause, ERR_FAULTY,
			"the replica may have lost Raft votes or entries, or conflicts with "
			"its leader; it is waiting to be replaced");
		shard_mark_faulty(s, FAULT_LOG, &cause);
		return 0;
	}
	if (replica_is_marked_corrupt(s)) {
		err_set(&cause, ERR_CORRUPT,
			"corruption was found in the replica's directory before the last "
			"restart");
		shard_mark_faulty(s, FAULT_STATE, &cause);
		return 0;
	}
	sc.shard = id;
	sc.shared = shard_loop_caches(s->loop);
	sc.generation = journal_shard(node_journal(n), id)->generation;
	memcpy(sc.cluster_id, node_config(n)->cluster_id, 16);
	rv = store_open(&s->store, node_env(n)->disk, node_env(n)->kv, node_env(n)->kv_arg, &sc,
			&cause);
	if (!rv) {
		s->fsm = (struct fsm){ .ops = node_env(n)->fsm,
				       .initial_shards = node_initial_shard_count(n),
				       .arg = node_env(n)->fsm_arg,
				       .store = shard_store(s),
				       .shard = id,
				       .feature_max = feature_supported(n) };
		transfer_load(shard_fsm(s));
		checkpoint_on_open(s);
		s->log_end = store_meta(shard_store(s))->next_offset;
		rv = open_group(s, &cause);
	}
	if (!rv)
		rv = store_delete_strays(shard_store(s), &cause);
	if (rv == ERR_CORRUPT || rv == ERR_FAULTY || rv == ERR_CHECKSUM) {
		const struct journal_shard *js = journal_shard(node_journal(n), id);

		/* Journal corruption takes precedence, because a snapshot cannot repair it. */
		if (js->faulty)
			rv = err_set(&cause, ERR_FAULTY, "%s", js->fault_reason);
		shard_mark_faulty(s, rv == ERR_FAULTY ? FAULT_LOG : FAULT_STATE, &cause);
		if (rv == ERR_FAULTY)
			replica_mark_state_lost(s);
		return 0;
	}
	if (rv) {
		s->faulty = true; /* Other handlers may still run before the node has stopped. */
		*e = cause;
		return err_wrap(e, "shard %u", id);
	}
	install_cleanup(s, sc.generation);
	shard_schedule(s);
	return 0;
}

void shard_close_replica(struct shard *s)
{
	AN(s->role != RAFT_GROUP_LEADER && !s->pending_reads);
	shard_loop_remove(s);
	FOREACH_HANDLER(h, s->node, replica_closing)
		h->ops->replica_closing(h->arg, s->id);
	scrub_cancel(s);
	consistency_cancel(s);
	shard_trace_release(s);
	if (s->group)
		raft_group_close(s->group);
	s->group = NULL;
	if (s->store)
		store_close(shard_store(s));
	transfer_release(shard_fsm(s));
	s->store = NULL;
	s->role = RAFT_GROUP_FOLLOWER;
	s->leader = 0;
	leader_cache_reset_guess(s);
}

void shard_retire_replica(struct shard *s)
{
	shard_notify_leadership(s, false);
	leader_cache_remember(s);
	if (s->group || s->store)
		shard_close_replica(s);
	s->absent = true;
	s->faulty = false;
	s->fault = FAULT_NONE;
	s->fault_reason[0] = 0;
	s->replica_id = 0;
	checkpoint_on_retire(s);
	install_reset(s);
	shard_schedule(s);
}

void shard_create_replica(struct shard *s)
{
	struct err e = { 0 };

	s->absent = false;
	journal_hold(node_journal(s->node), s->id, 0);
	if (shard_open(s, &e))
		node_fatal(s->node, &e);
	else if (shard_is_healthy(s))
		raft_group_announce(s->group);
}

void shard_reopen(struct shard *s)
{
	struct err e = { 0 };

	shard_close_replica(s);
	s->faulty = false;
	s->fault = FAULT_NONE;
	s->fault_reason[0] = 0;
	if (shard_open(s, &e)) {
		node_fatal(s->node, &e);
		return;
	}
	if (shard_is_healthy(s))
		raft_group_report_match_later(s->group);
}

void shard_close(struct shard *s)
{
	shard_trace_release(s);
	install_close(s);
	if (s->group)
		raft_group_close(s->group);
	if (s->store)
		store_close(shard_store(s));
	transfer_release(shard_fsm(s));
}
