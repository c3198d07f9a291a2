/* The request path of a shard (batching, applying and queries), and the life cycle of its local
 * replica. See shard.h. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/client/rpc.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/cluster/time_sync.h"
#include "consensus/fsm/transfer.h"
#include "consensus/placement/membership_change.h"
#include "consensus/replica/consistency.h"
#include "consensus/replica/install.h"
#include "consensus/replica/replica.h"
#include "consensus/replica/scrub.h"
#include "consensus/retention/retention.h"
#include "consensus/runtime/loop.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/leader_cache.h"
#include "consensus/shard/quiescence.h"
#include "consensus/shard/shard.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- Batching ---------------------------------------------------------------------------- */

static void batch_clear(struct batch *b)
{
	buf_clear(&b->bytes);
	buf_clear(&b->traces);
	b->n = b->records = b->extra_bytes = 0;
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
		rpc_respond(s->node, &b->waiters[i], status, NULL);
	batch_clear(b);
}

static bool batch_has_room(const struct shard *s, size_t len, const struct command_cost *cost)
{
	const struct node_config *c = node_config(s->node);
	const struct batch *b = &s->open_batch;

	/* An empty batch accepts any command, even one above the size limit. The 24 bytes
	 * allow for the command's nonce and length. */
	return b->n == 0 || (b->n < c->batch_records && b->bytes.len + len + 24 <= c->batch_bytes &&
			     b->records + cost->records <= FSM_RECORDS_MAX &&
			     b->extra_bytes + cost->extra_bytes <= BATCH_EXTRA_BYTES_MAX);
}

/* Submits the open batch to Raft as one entry. Returns false if the batch is empty or must
 * wait. */
static bool batch_submit(struct shard *s)
{
	const struct node_config *c = node_config(s->node);
	struct batch *b = &s->open_batch, *slot, tmp;
	struct buf header = BUF_INIT;
	struct entry *e;
	uint8_t *p;
	int rv;

	if (!b->n || s->n_inflight >= c->batch_inflight || !raft_group_capacity(s->group))
		return false;
	batch_header_encode(&header, &(struct batch_header){
					     .time_ms = clock_wall_ms(node_env(s->node)->clock),
					     .expiry_ms = clock_expiry_ms(node_env(s->node)->clock),
					     .lamport_ceiling = time_sync_lamport_ceiling(s->node),
					     .settings = c->settings,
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
	slot = &s->inflight[(s->inflight_head + s->n_inflight) % SHARD_INFLIGHT_MAX];
	tmp = *slot;
	*slot = *b;
	slot->entry = e;
	slot->submitted_us = clock_us(node_env(s->node)->clock);
	*b = tmp;
	s->n_inflight++;
	if (slot->traces.len)
		shard_trace_submitted(s, slot);
	return true;
}

static bool store_is_full(const struct shard *s)
{
	return shard_loop_is_busy(s->loop) ? s->store_was_full : store_full(shard_store(s));
}

int shard_propose(struct shard *s, const void *cmd, size_t len, const struct waiter *w,
		  const struct trace_context *trace)
{
	struct batch *b = &s->open_batch;
	struct command_cost cost;
	int rv;

	/* A command that cannot be applied must never enter the log, because it would stop
	 * every replica, again after each restart. */
	if (!fsm_validate(node_env(s->node)->fsm, node_env(s->node)->fsm_arg,
			  feature_supported(s->node), cmd, len, &cost))
		return ERR_FORMAT;
	if (w->peer >= NODE_ID_LIMIT && !cost.allows_worker)
		return ERR_FORMAT;
	if (!shard_is_healthy(s))
		return s->absent ? ERR_NOT_LEADER : ERR_UNAVAILABLE;
	if (s->role != RAFT_GROUP_LEADER || node_is_stopping(s->node))
		return ERR_NOT_LEADER;
	rv = disk_monitor_admit(s, cost.needs_space);
	if (rv)
		return rv;
	if (store_is_full(s))
		return ERR_BUSY;
	if (!batch_has_room(s, len, &cost)) {
		batch_submit(s);
		if (!batch_has_room(s, len, &cost))
			return ERR_BUSY;
	}
	if (b->n == b->cap) {
		b->cap = b->cap ? 2 * b->cap : 16;
		b->waiters = xrealloc(b->waiters, b->cap * sizeof *b->waiters);
	}
	b->waiters[b->n++] = *w;
	shard_schedule(s);
	b->records += cost.records;
	b->extra_bytes += cost.extra_bytes;
	node_nonce(s->node, buf_extend(&b->bytes, 16));
	buf_lv(&b->bytes, cmd, len);
	if (trace->span_id)
		shard_trace_command(s, trace);
	return 0;
}

/* ---- Applying ---------------------------------------------------------------------------- */

static uint64_t finish_query(struct read_wait *w, int status);

/* Fails all pending proposals and confirmed queries, and reports the loss of leadership. */
static void abort_requests(struct shard *s)
{
	struct list *l;

	/* Submitted entries may still commit under the next leader. */
	while (s->n_inflight) {
		batch_fail(s, &s->inflight[s->inflight_head], ERR_UNKNOWN_OUTCOME);
		s->inflight_head = (s->inflight_head + 1) % SHARD_INFLIGHT_MAX;
		s->n_inflight--;
	}
	batch_fail(s, &s->open_batch, ERR_NOT_LEADER);
	while ((l = list_pop(&s->queries)) || (l = list_pop(&s->cold_queries)))
		finish_query(container_of(l, struct read_wait, confirmed), ERR_NOT_LEADER);
	node_notify_leadership(s->node, s->id, false);
}

static void mark_faulty(struct shard *s, enum shard_fault fault, const struct err *cause)
{
	const char *kind = fault == FAULT_LOG	   ? "journal" :
			   fault == FAULT_DIVERGED ? "diverged" :
						     "state";

	s->faulty = true;
	s->fault = fault;
	s->fault_ms = node_now_ms(s->node);
	metric_add_label(M_CORRUPTIONS_DETECTED, kind, 1);
	shard_schedule(s);
	snprintf(s->fault_reason, sizeof s->fault_reason, "%.*s", (int)sizeof s->fault_reason - 1,
		 cause->msg);
	log_event(LOG_ERROR, "shard_faulty", "shard=%u kind=%s reason=%s", s->id, kind,
		  log_quote(cause->msg));
}

void shard_fail(struct shard *s, enum shard_fault fault, const struct err *cause)
{
	mark_faulty(s, fault, cause);
	if (fault == FAULT_STATE)
		replica_mark_corrupt(s);
	s->role = RAFT_GROUP_FOLLOWER;
	s->leader = 0;
	if (s->group)
		/* Stop Raft first, so that it cannot complete the changes that are freed below. */
		raft_group_stop(s->group);
	change_router_abort(s);
	abort_requests(s);
}

/* Stopping lets a healthy replica take over. A sole replica has no such alternative, so it
 * keeps serving the records that it can read. */
void shard_read_failed(struct shard *s, int status, const struct err *cause)
{
	if (status == ERR_CORRUPT && !s->faulty && shard_has_peers(s))
		shard_fail(s, FAULT_STATE, cause);
}

/* Returns the batch that this node submitted as entry `e`, or NULL. */
static struct batch *batch_of_entry(struct shard *s, const struct entry *e)
{
	struct batch *b = &s->inflight[s->inflight_head];

	return s->n_inflight && b->entry->index == e->index && b->entry->term == e->term ? b : NULL;
}

static void respond_to_batch(struct shard *s, struct batch *b, const struct applied_entry *applied)
{
	struct node *n = s->node;

	AN(b->n == applied->n_commands);
	if (b->traces.len)
		shard_trace_finished(s, b, 0, applied);
	metric_observe_us(M_COMMIT_SECONDS, clock_us(node_env(n)->clock) - b->submitted_us);
	for (unsigned i = 0; i < applied->n_commands; i++)
		rpc_respond(n, &b->waiters[i], 0, &applied->results[i]);
	batch_clear(b);
	s->inflight_head = (s->inflight_head + 1) % SHARD_INFLIGHT_MAX;
	s->n_inflight--;
}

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
		node_notify_events(n, s->id, m->events);
		m->events = 0;
	}
}

static void on_apply(void *arg, struct entry *e)
{
	struct shard *s = arg;
	struct node *n = s->node;
	struct applied_entry applied;
	struct batch *b;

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
	if (!s->bytes_since_ckpt)
		s->replay_from = journal_position(node_journal(n));
	s->bytes_since_ckpt += e->rec_len;
	node_loop(n)->applied_bytes += e->rec_len;
	disk_monitor_count_write(n, e->rec_len);
	metric_add(M_APPLIED, 1);
	b = batch_of_entry(s, e);
	if (b)
		respond_to_batch(s, b, &applied);
	shard_streams_notify(s, applied.keys, applied.n_keys);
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
		abort_requests(s);
	if (!was_leader && role == RAFT_GROUP_LEADER) {
		s->leader_since_ms = node_now_ms(s->node);
		leader_cache_announce(s);
		node_notify_leadership(s->node, s->id, true);
	}
}

static void on_event(void *arg)
{
	shard_schedule(arg);
}

static const struct raft_group_ops shard_group_ops = {
	.apply = on_apply,
	.state = on_state,
	.event = on_event,
	.wake_peer = quiescence_wake_peer,
};

/* ---- Queries ----------------------------------------------------------------------------- */

#define QUERY_COST 1024 /* bytes charged for any query, whatever it reads */

/* Executes the query, or fails it with `status`, and frees it unless it must wait for the
 * disk. Returns its read cost. */
static uint64_t finish_query(struct read_wait *w, int status)
{
	struct shard *s = w->shard;
	struct node *n = s->node;
	struct fsm_result res;
	struct err err = { 0 };
	uint64_t cost = QUERY_COST;
	int rv = 0;

	if (!status) {
		uint64_t before = store_read_cost(shard_store(s));

		cold_read_begin(&w->cold, shard_store(s));
		rv = fsm_query(shard_fsm(s), w->query, w->query_len, &res, &node_loop(n)->page,
			       &err);
		cost += store_read_cost(shard_store(s)) - before + node_loop(n)->page.len;
		if (cold_read_end(&w->cold, shard_store(s), rv)) {
			buf_clear(&node_loop(n)->page);
			list_append(&s->cold_queries, &w->confirmed);
			return cost;
		}
	}
	list_remove(&w->link);
	cold_read_cancel(&w->cold);
	if (rv) {
		log_event(LOG_ERROR, "query_failed", "shard=%u reason=%s", s->id,
			  log_quote(err.msg));
		status = ERR_UNAVAILABLE;
	}
	rpc_respond(n, &w->waiter, status, status ? NULL : &res);
	buf_clear(&node_loop(n)->page); /* the buffer is shared */
	free(w);
	shard_read_failed(s, rv, &err);
	return cost;
}

/* A confirmed read stays linearizable while it waits: the state only moves forward. */
static void on_read(struct raft_group_read *r, int status, uint64_t index)
{
	struct read_wait *w = r->arg;
	struct shard *s = w->shard;
	const struct fsm_ops *ops = node_env(s->node)->fsm;

	(void)index;
	if (!status && s->role != RAFT_GROUP_LEADER)
		status = ERR_NOT_LEADER;
	if (status || (ops->query_is_cheap && ops->query_is_cheap(w->query[0])))
		finish_query(w, status);
	else
		list_append(&s->queries, &w->confirmed);
}

static void resume_query(struct cold_read *r)
{
	struct read_wait *w = container_of(r, struct read_wait, cold);

	list_remove(&w->confirmed);
	list_append(&w->shard->queries, &w->confirmed);
	shard_schedule(w->shard);
}

static bool serve_queries(struct shard *s)
{
	uint64_t cost = 0;
	struct list *l;

	while (cost < SHARD_ROUND_READ_MAX && (l = list_pop(&s->queries)))
		cost += finish_query(container_of(l, struct read_wait, confirmed), 0);
	node_loop(s->node)->read_cost += cost;
	return cost > 0;
}

int shard_query(struct shard *s, const void *query, size_t len, const struct waiter *w)
{
	struct read_wait *rw;

	if (!len)
		return ERR_FORMAT;
	if (!shard_is_healthy(s))
		return s->absent ? ERR_NOT_LEADER : ERR_UNAVAILABLE;
	if (s->role != RAFT_GROUP_LEADER)
		return ERR_NOT_LEADER;
	rw = xcalloc(1, sizeof *rw + len);
	rw->shard = s;
	rw->waiter = *w;
	rw->query_len = len;
	memcpy(rw->query, query, len);
	cold_read_init(&rw->cold, s->node, resume_query);
	rw->read.cb = on_read;
	rw->read.arg = rw;
	list_append(&s->reads, &rw->link);
	raft_group_read_index(s->group, &rw->read);
	return 0;
}

/* ---- Event loop -------------------------------------------------------------------------- */

#define APPLY_BACKLOG_MAX 64 /* committed entries of a shard that may wait for its loop */

static void cancel_waiters(struct batch *b, struct shard_call *c)
{
	unsigned i;

	for (i = 0; i < b->n; i++)
		if (b->waiters[i].call == c)
			b->waiters[i].call = NULL;
}

void shard_cancel_call(struct shard *s, struct shard_call *c)
{
	cancel_waiters(&s->open_batch, c);
	for (unsigned i = 0; i < s->n_inflight; i++)
		cancel_waiters(&s->inflight[(s->inflight_head + i) % SHARD_INFLIGHT_MAX], c);
	LIST_FOREACH(it, &s->reads) {
		struct read_wait *w = container_of(it, struct read_wait, link);

		if (w->waiter.call == c)
			w->waiter.call = NULL;
	}
}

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

bool shard_poll(struct shard *s)
{
	bool progressed = false;

	if (shard_loop_is_busy(s->loop) && shard_is_healthy(s) && must_apply_now(s))
		shard_loop_join(s->loop);
	if (!shard_is_healthy(s) || node_is_halted(s->node))
		return false;
	if (s->traces)
		shard_trace_poll(s);
	if (s->open_batch.n)
		progressed |= batch_submit(s);
	if (shard_loop_is_busy(s->loop)) {
		shard_loop_enqueue(s);
		return progressed;
	}
	progressed |= run_group(s);
	s->store_was_full = store_full(shard_store(s));
	if (!node_is_halted(s->node))
		progressed |= serve_queries(s);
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

	boot.n_voters = replica_initial_voters(s, boot.voters);
	return raft_group_open(&s->group, &gc, &boot, node_journal(n), node_env(n)->net,
			       node_env(n)->clock, node_env(n)->rand, &shard_group_ops, s, e);
}

/* Opens the store and the Raft group. Corruption marks the replica faulty and returns 0. */
static int open_replica(struct shard *s, struct err *e)
{
	struct node *n = s->node;
	struct store_config sc = node_config(n)->store;
	struct err cause = { 0 };
	uint32_t id = s->id;
	int rv;

	/* A recorded loss of Raft state is permanent, even if the journal is now valid. */
	if (replica_state_lost(s)) {
		err_set(&cause, ERR_FAULTY,
			"journal corruption may have destroyed Raft votes or "
			"entries; the replica is waiting to be replaced");
		mark_faulty(s, FAULT_LOG, &cause);
		return 0;
	}
	if (replica_is_marked_corrupt(s)) {
		err_set(&cause, ERR_CORRUPT,
			"corruption was found in the replica's directory before the last "
			"restart");
		mark_faulty(s, FAULT_STATE, &cause);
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
		s->durable_index = store_meta(shard_store(s))->applied_index;
		s->durable_term = store_meta(shard_store(s))->applied_term;
		s->log_end = store_meta(shard_store(s))->next_offset;
		s->ckpt_ms = node_now_ms(n);
		rv = open_group(s, &cause);
	}
	if (rv == ERR_CORRUPT || rv == ERR_FAULTY || rv == ERR_CHECKSUM) {
		const struct journal_shard *js = journal_shard(node_journal(n), id);

		/* Journal corruption takes precedence, because a snapshot cannot repair it. */
		if (js->faulty)
			rv = err_set(&cause, ERR_FAULTY, "%s", js->fault_reason);
		mark_faulty(s, rv == ERR_FAULTY ? FAULT_LOG : FAULT_STATE, &cause);
		if (rv == ERR_FAULTY)
			replica_mark_state_lost(s);
		return 0;
	}
	if (rv) {
		*e = cause;
		return err_wrap(e, "shard %u", id);
	}
	install_cleanup(s, sc.generation);
	shard_schedule(s);
	return 0;
}

int shard_open(struct shard *s, struct err *e)
{
	list_init(&s->reads);
	list_init(&s->queries);
	list_init(&s->cold_queries);
	shard_streams_init(s);
	list_init(&s->poll_link);
	list_init(&s->loop_link);
	list_init(&s->raft_timer.link);
	return s->absent ? 0 : open_replica(s, e);
}

bool shard_has_peers(const struct shard *s)
{
	const struct raft_group_conf *c;
	unsigned i;

	if (!s->group)
		return false;
	c = raft_group_conf(s->group);
	if (!c->n) /* no configuration has been applied yet */
		return replica_initial_voters(s, NULL) > 1 || s->replica_id;
	for (i = 0; i < c->n; i++)
		if (c->members[i].voter && c->members[i].id != node_id(s->node))
			return true;
	return false;
}

void shard_close_replica(struct shard *s)
{
	AN(s->role != RAFT_GROUP_LEADER && list_empty(&s->reads));
	shard_loop_remove(s);
	retention_on_shard_close(s);
	scrub_cancel(s);
	change_router_abort(s);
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
	s->bytes_since_ckpt = s->ckpt_retry_ms = s->delete_backoff_ms = 0;
	s->freed_bytes = 0;
}

void shard_retire_replica(struct shard *s)
{
	abort_requests(s);
	leader_cache_remember(s);
	if (s->group || s->store)
		shard_close_replica(s);
	s->absent = true;
	s->faulty = false;
	s->fault = FAULT_NONE;
	s->fault_reason[0] = 0;
	s->replica_id = 0;
	s->stop_index = s->durable_index = s->durable_term = 0;
	install_reset(s);
	shard_schedule(s);
}

void shard_create_replica(struct shard *s)
{
	struct err e = { 0 };

	s->absent = false;
	journal_hold(node_journal(s->node), s->id, 0);
	if (open_replica(s, &e))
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
	if (open_replica(s, &e)) {
		node_fatal(s->node, &e);
		return;
	}
	if (shard_is_healthy(s))
		raft_group_report_match_later(s->group);
}

void shard_close(struct shard *s)
{
	struct list *it;
	unsigned i;

	shard_streams_release(s);
	shard_trace_release(s);
	while ((it = list_pop(&s->reads))) {
		struct read_wait *w = container_of(it, struct read_wait, link);

		if (w->query_len)
			cold_read_cancel(&w->cold);
		free(w);
	}
	batch_release(&s->open_batch);
	for (i = 0; i < SHARD_INFLIGHT_MAX; i++)
		batch_release(&s->inflight[i]);
	install_close(s);
	if (s->group)
		raft_group_close(s->group);
	if (s->store)
		store_close(shard_store(s));
	transfer_release(shard_fsm(s));
}
