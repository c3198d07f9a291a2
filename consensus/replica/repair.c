/* Repairs a replica whose stored data is corrupt but whose Raft log and vote are intact. The
 * replica closes, asks its peers in turn for a snapshot, and moves its corrupt files to
 * quarantine/. This file also handles such requests from peers. repair.h explains why this is safe
 * for Raft. */
#include "base/alloc.h"
#include "base/cursor.h"
#include "base/server/logf.h"
#include "consensus/leader/proposal.h"
#include "consensus/replica/checkpoint.h"
#include "consensus/replica/conflict.h"
#include "consensus/replica/install.h"
#include "consensus/replica/repair.h"
#include "consensus/replica/replica.h"
#include "consensus/replica/runner.h"
#include "consensus/replica/scrub.h"
#include "consensus/replica/snapshot_sender.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard_set.h"
#include "log/snapshot/snapshot.h"

#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define QUARANTINE_DIR "quarantine"

struct repair_shard {
	uint64_t next_request_ms; /* earliest time of the next request */
	uint64_t last_peer;	  /* recipient of the last request */
	bool trusted;		  /* an operator declared this diverged replica authoritative */
	/* The peers that have sent requests, the index they need, and the time of the latest. */
	struct node_set requesters;
	uint64_t min_index, requested_ms;
};

struct repairer {
	struct repair_shard shards[SHARDS_MAX];
};

static struct repairer *state_of(const struct node *n)
{
	return node_modules(n)->repairer;
}

static struct repair_shard *shard_state(const struct shard *s)
{
	return &state_of(s->node)->shards[s->id];
}

/* ---- The corrupt replica ----------------------------------------------------------------- */

bool repair_try_close(struct shard *s)
{
	if (!s->group && !s->store)
		return true;
	if (s->group) {
		raft_group_stop(s->group);
		shard_run_callbacks(s); /* completes pending requests */
		if (!raft_group_is_idle(s->group))
			return false;
	}
	if (snapshot_sender_has_export(s) || checkpoint_is_recording(s) || scrub_busy(s) ||
	    s->pending_reads || (s->store && store_checkpoint_running(shard_store(s))))
		return false;
	shard_close_replica(s);
	return true;
}

static uint64_t next_peer(const struct node *n, uint64_t after)
{
	uint64_t i, peer;

	for (i = 1; i <= NODE_ID_LIMIT; i++) {
		peer = (after + i) % NODE_ID_LIMIT;
		if (peer && peer != node_id(n) &&
		    node_env(n)->net->ops->is_up(node_env(n)->net, peer))
			return peer;
	}
	return 0;
}

static void request_snapshot(struct shard *s, uint64_t now_ms)
{
	struct node *n = s->node;
	struct buf *b;
	uint64_t peer = next_peer(n, shard_state(s)->last_peer);

	shard_state(s)->next_request_ms = now_ms + REPAIR_RETRY_MS;
	if (!peer)
		return;
	shard_state(s)->last_peer = peer;
	b = node_message_begin(n, MSG_REPAIR_REQUEST);
	buf_u32(b, s->id);
	buf_u64(b, journal_shard(node_journal(n), s->id)->checkpoint_index);
	node_message_send(n, peer);
}

void repair_tick(struct shard *s, uint64_t now_ms)
{
	struct node *n = s->node;

	if (shard_state(s)->trusted && s->fault == FAULT_DIVERGED && !replica_is_retiring(s) &&
	    !node_is_stopping(n) && !install_running(s) && repair_try_close(s)) {
		shard_state(s)->trusted = false;
		shard_reopen(s);
		return;
	}
	if (s->fault != FAULT_STATE || replica_is_retiring(s) || !node_env(n)->net ||
	    node_is_stopping(n) || install_running(s) || !repair_try_close(s))
		return;
	if (now_ms >= shard_state(s)->next_request_ms && now_ms >= install_retry_ms(s))
		request_snapshot(s, now_ms);
}

bool repair_accepts_snapshot(const struct shard *s, const struct snap_manifest *m)
{
	return s->fault == FAULT_STATE && !s->group && !s->store &&
	       m->index >= journal_shard(node_journal(s->node), s->id)->checkpoint_index;
}

void repair_record(const struct shard *s, const struct snap_manifest *m, uint32_t generation,
		   struct journal_req *r)
{
	const struct journal *j = node_journal(s->node);
	const struct journal_shard *js = journal_shard(j, s->id);

	r->shard = s->id;
	r->install_generation = generation;
	r->install_index = m->index;
	r->install_term = m->term;
	/* Keep the log if it matches the snapshot. Indexes before its first entry are
	 * checkpointed, so they match. */
	r->install_keeps_log = m->index <= js->last_index &&
			       (m->index < js->first_index ||
				journal_term(j, s->id, m->index) == m->term);
	/* Adopt the snapshot's newer term, without a vote. */
	if (js->term < m->term) {
		r->has_vote = true;
		r->term = m->term;
	}
}

const char *repair_state(const struct shard *s)
{
	if (s->fault == FAULT_DIVERGED)
		return "diverged";
	if (s->fault != FAULT_STATE)
		return replica_state_lost(s) ? "replace" : "";
	return install_running(s)			       ? install_state(s) :
	       s->group || s->store			       ? "close" :
	       node_env(s->node)->net && next_peer(s->node, 0) ? "request" :
								 "no-peer";
}

int node_repair(struct node *n, uint32_t shard, struct err *e)
{
	struct err reason = { 0 };
	struct shard *s;
	uint64_t peer;

	if (shard >= node_shard_count(n) || node_shard(n, shard)->absent)
		return err_set(e, ERR_NOT_FOUND, "this node has no replica of shard %u", shard);
	s = node_shard(n, shard);
	if (s->fault == FAULT_STATE)
		return 0;
	if (s->fault == FAULT_LOG)
		return err_set(e, ERR_INVALID,
			       "cannot repair the replica: its journal is corrupt, so the "
			       "controller will replace it");
	if (!node_env(n)->net || !next_peer(n, node_id(n)))
		return err_set(e, ERR_INVALID,
			       "cannot repair the replica: no other node is reachable");
	if (install_running(s) || replica_is_retiring(s) || replica_is_creating(s) ||
	    node_is_stopping(n))
		return err_set(e, ERR_BUSY,
			       "cannot repair the replica during its creation, removal, snapshot "
			       "installation or shutdown");
	if (s->fault == FAULT_DIVERGED) {
		/* The operator has chosen another replica as authoritative. */
		s->fault = FAULT_STATE;
		shard_state(s)->trusted = false;
		return 0;
	}
	if (s->role == RAFT_GROUP_LEADER) {
		for (peer = 1; peer < NODE_ID_LIMIT; peer++)
			if (node_peer_can_lead(n, s, peer, node_now_ms(n), 0) &&
			    !proposal_transfer_leadership(s, peer))
				break;
		return err_set(e, ERR_BUSY,
			       "cannot repair the replica while it is the leader; it is trying to "
			       "transfer the leadership, so repeat the command");
	}
	err_set(&reason, ERR_CORRUPT, "an operator requested a repair");
	shard_fail(s, FAULT_STATE, &reason);
	return 0;
}

int node_trust_replica(struct node *n, uint32_t shard, struct err *e)
{
	struct shard *s;

	if (shard >= node_shard_count(n) || node_shard(n, shard)->absent)
		return err_set(e, ERR_NOT_FOUND, "this node has no replica of shard %u", shard);
	s = node_shard(n, shard);
	if (s->fault != FAULT_DIVERGED)
		return err_set(e, ERR_INVALID,
			       "cannot declare the replica authoritative: it has not "
			       "diverged");
	shard_state(s)->trusted = true;
	return 0;
}

/* ---- Quarantine -------------------------------------------------------------------------- */

struct quarantine_job {
	struct disk *disk;
	uint32_t shard, generation;
	const char *dir;    /* the directory being moved */
	bool syncs;	    /* the files have records that no checkpoint has synced */
	const char *target; /* where its files go */
	/* Existing quarantine IDs, and the newest. */
	unsigned numbers[2 * REPAIR_QUARANTINE_MAX], n, last;
	unsigned delete_through; /* IDs up to this one are deleted */
	int rv;
	struct err *e;
};

static bool parse_quarantine_id(const char *name, unsigned *number)
{
	return sscanf(name, "%6u-", number) == 1;
}

static void collect_quarantine_id(void *arg, const char *name, bool is_dir)
{
	struct quarantine_job *job = arg;
	unsigned number;

	if (is_dir || !parse_quarantine_id(name, &number) || number == job->last)
		return;
	/* The listing is sorted by name, and therefore by ID. */
	job->last = number;
	if (job->n == 2 * REPAIR_QUARANTINE_MAX)
		memmove(job->numbers, job->numbers + 1, --job->n * sizeof job->numbers[0]);
	job->numbers[job->n++] = number;
}

static void delete_if_expired(void *arg, const char *name, bool is_dir)
{
	struct quarantine_job *job = arg;
	char path[300];
	unsigned number;

	if (is_dir || !parse_quarantine_id(name, &number) || number > job->delete_through)
		return;
	snprintf(path, sizeof path, QUARANTINE_DIR "/%s", name);
	if (!job->rv)
		job->rv = job->disk->ops->unlink(job->disk, path, job->e);
}

static void delete_if_of_shard(void *arg, const char *name, bool is_dir)
{
	struct quarantine_job *job = arg;
	unsigned shard;

	if (sscanf(name, "%*6u-%4u-", &shard) != 1 || shard != job->shard)
		return;
	delete_if_expired(job, name, is_dir);
	if (!job->rv)
		log_event(LOG_WARN, "quarantine_deleted", "file=%s", log_quote(name));
}

int repair_clear_quarantine(struct disk *d, uint32_t shard, struct err *e)
{
	struct quarantine_job job = {
		.disk = d, .shard = shard, .delete_through = UINT_MAX, .e = e
	};
	int rv = d->ops->list(d, QUARANTINE_DIR, delete_if_of_shard, &job, e);

	if (rv)
		return rv == ERR_NOT_FOUND ? 0 : rv;
	return job.rv ? job.rv : d->ops->fsync_dir(d, QUARANTINE_DIR, e);
}

static int sync_file(struct disk *d, const char *path, struct err *e)
{
	struct disk_file *file;
	int rv = d->ops->open(d, path, DISK_WRITE, &file, e);

	if (rv)
		return rv;
	rv = d->ops->fdatasync(file, e);
	d->ops->close(file);
	return rv;
}

static void quarantine_file(void *arg, const char *name, bool is_dir)
{
	struct quarantine_job *job = arg;
	char from[300], to[300];

	if (is_dir || job->rv)
		return;
	snprintf(from, sizeof from, "%s/%s", job->dir, name);
	snprintf(to, sizeof to, "%s/%06u-%04u-%u-%s", job->target, job->last, job->shard,
		 job->generation, name);
	if (job->syncs)
		job->rv = sync_file(job->disk, from, job->e);
	if (!job->rv)
		job->rv = job->disk->ops->rename(job->disk, from, to, job->e);
}

int repair_quarantine(struct disk *d, uint32_t shard, uint32_t generation, bool is_conflict,
		      unsigned *n, struct err *e)
{
	static const char *const dirs[] = { "", "/seg" };
	struct quarantine_job job = { .disk = d, .shard = shard, .generation = generation, .e = e };
	char dir[64];
	unsigned i;

	job.syncs = is_conflict;
	job.target = is_conflict ? CONFLICTS_DIR : QUARANTINE_DIR;
	job.rv = d->ops->mkdir(d, job.target, e);
	if (!job.rv)
		job.rv = d->ops->list(d, job.target, collect_quarantine_id, &job, e);
	if (!job.rv && !is_conflict && job.n >= REPAIR_QUARANTINE_MAX) {
		job.delete_through = job.numbers[job.n - REPAIR_QUARANTINE_MAX];
		job.rv = d->ops->list(d, QUARANTINE_DIR, delete_if_expired, &job, e);
	}
	*n = ++job.last;
	for (i = 0; i < 2 && !job.rv; i++) {
		snprintf(dir, sizeof dir, "shards/%04u-%u%s", shard, generation, dirs[i]);
		job.dir = dir;
		d->ops->list(d, dir, quarantine_file, &job, NULL);
		if (!job.rv)
			job.rv = d->ops->fsync_dir(d, dir, e);
	}
	if (!job.rv)
		job.rv = d->ops->fsync_dir(d, job.target, e);
	return job.rv;
}

/* ---- The healthy replica ----------------------------------------------------------------- */

static void on_repair_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint32_t shard = cursor_u32(c);
	uint64_t min_index = cursor_u64(c);
	struct shard *s;

	if (!cursor_done(c) || shard >= node_shard_count(n)) {
		log_event(LOG_WARN, "peer_message_invalid",
			  "peer=%" PRIu64 " reason=\"malformed repair request\"", peer);
		return;
	}
	s = node_shard(n, shard);
	/* No response is needed: the requester moves on to its next peer. */
	if (!shard_is_healthy(s) || node_is_stopping(n) ||
	    store_meta(shard_store(s))->applied_index < min_index)
		return;
	if (node_set_is_empty(shard_state(s)->requesters) || min_index > shard_state(s)->min_index)
		shard_state(s)->min_index = min_index;
	node_set_add(&shard_state(s)->requesters, peer);
	node_activate_shard(s->node, s->id);
	shard_state(s)->requested_ms = node_now_ms(n);
}

bool repair_needs_checkpoint(const struct shard *s)
{
	/* A snapshot needs at least one checkpoint. */
	return !node_set_is_empty(shard_state(s)->requesters) &&
	       (!s->durable_index || s->durable_index < shard_state(s)->min_index);
}

struct node_set repair_waiting_peers(struct shard *s, uint64_t now_ms)
{
	if (now_ms - shard_state(s)->requested_ms > REPAIR_REQUEST_TTL_MS)
		shard_state(s)->requesters = (struct node_set){ 0 };
	return repair_needs_checkpoint(s) ? (struct node_set){ 0 } : shard_state(s)->requesters;
}

uint64_t repair_min_index(const struct shard *s)
{
	return shard_state(s)->min_index;
}

void repair_on_offer_sent(struct shard *s, uint64_t peer)
{
	node_set_remove(&shard_state(s)->requesters, peer);
}

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.close = on_close,
};

struct repairer *repairer_create(struct node *n)
{
	struct repairer *state = xcalloc(1, sizeof *state);

	node_register(n, &handlers, n);
	node_register_message(n, MSG_REPAIR_REQUEST, on_repair_request, n);
	return state;
}
