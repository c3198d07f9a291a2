/* Inspects the local replica of a shard, and stops it when it becomes faulty. */
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/health/node_health.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/batch.h"
#include "consensus/shard/shard.h"

#include <stdio.h>

void shard_notify_leadership(struct shard *s, bool leading)
{
	FOREACH_HANDLER(h, s->node, leadership)
		h->ops->leadership(h->arg, s->id, leading);
}

void shard_mark_faulty(struct shard *s, enum shard_fault fault, const struct err *cause)
{
	const char *kind = fault == FAULT_LOG	   ? "journal" :
			   fault == FAULT_DIVERGED ? "diverged" :
			   fault == FAULT_RAFT	   ? "raft" :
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
	shard_mark_faulty(s, fault, cause);
	s->role = RAFT_GROUP_FOLLOWER;
	s->leader = 0;
	if (s->group)
		/* Stop Raft first, so that it cannot complete the changes that are freed below. */
		raft_group_stop(s->group);
	FOREACH_HANDLER(h, s->node, replica_failed)
		h->ops->replica_failed(h->arg, s->id);
	shard_notify_leadership(s, false);
}

/* Stopping lets a healthy replica take over. A sole replica has no such alternative, so it
 * keeps serving the records that it can read. */
void shard_read_failed(struct shard *s, int status, const struct err *cause)
{
	if (status == ERR_CORRUPT && !s->faulty && shard_has_peers(s))
		shard_fail(s, FAULT_STATE, cause);
}

bool shard_has_peers(const struct shard *s)
{
	const struct raft_group_conf *c;
	unsigned i;

	if (!s->group)
		return false;
	c = raft_group_conf(s->group);
	if (!c->n) /* no configuration has been applied yet */
		return s->initial_voters > 1 || s->replica_id;
	for (i = 0; i < c->n; i++)
		if (c->members[i].voter && c->members[i].id != node_id(s->node))
			return true;
	return false;
}

bool node_peer_can_lead(struct node *n, struct shard *s, uint64_t peer, uint64_t now_ms,
			uint64_t up_ms)
{
	struct raft_group_info gi;
	unsigned i;

	if (!node_peer(n, peer)->connected_ms || node_peer(n, peer)->draining ||
	    now_ms - node_peer(n, peer)->connected_ms < up_ms || shard_transfer_is_harmful(s, peer))
		return false;
	raft_group_info(s->group, &gi);
	for (i = 0; i < gi.n_voters; i++)
		if (gi.voters[i] == peer)
			return gi.match[i] &&
			       gi.match[i] + RAFT_GROUP_INFLIGHT_MAX >= gi.last_index;
	return false;
}

bool shard_transfer_is_harmful(const struct shard *s, uint64_t peer)
{
	const struct node *n = s->node;
	const struct raft_group_conf *conf = raft_group_conf(s->group);

	if (health_cause_of(n, peer) != HEALTH_OK)
		return true;
	return !health_can_lead(n, conf, peer) && health_can_lead(n, conf, node_id(n));
}

bool shard_has_open_batch(const struct shard *s)
{
	return s->batches && s->batches->open.n;
}

bool shard_has_due_batch(const struct shard *s)
{
	return s->batches && s->batches->open.is_due;
}

bool shard_has_proposals(const struct shard *s)
{
	return s->batches && (s->batches->open.n || s->batches->n_inflight);
}
