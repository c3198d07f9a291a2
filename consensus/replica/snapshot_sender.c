/* Exports snapshots for lagging followers, repairs and backups, and sends their files in
 * rate-limited chunks.
 *
 * An export is kept while it is in use. It is replaced once the journal no longer has the
 * entries that follow it, because a follower that installed it could not catch up. */
#include "base/alloc.h"
#include "base/cursor.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "base/token_bucket.h"
#include "consensus/replica/checkpoint.h"
#include "consensus/replica/install.h"
#include "consensus/replica/repair.h"
#include "consensus/replica/scrub.h"
#include "consensus/replica/snapshot_sender.h"
#include "consensus/runtime/cold_read.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/shard_set.h"
#include "log/snapshot/snapshot.h"

#include <inttypes.h>
#include <stdlib.h>

#define EXPORT_IDLE_MS 30000
#define EVICT_IDLE_MS 2000    /* idle time after which an export may be evicted; exceeds OFFER_MS */
#define OFFER_MS 1000	      /* minimum interval between offers to one peer */
#define RETRY_MS 1000	      /* delay after a failed export */
#define RECEIVER_IDLE_MS 3000 /* exceeds the intervals at which offers and requests repeat */
#define BURST_MS 40	      /* covers the timer interval while requests are queued */
#define BACKUP_BURST_US 100000
#define BACKLOG_MAX (2u << 20) /* bytes queued to a peer above which chunks wait */

struct exported_snapshot {
	struct shard *shard;
	struct node *node;
	struct disk_work work;
	bool running, ready, cancelled;
	bool pinned;	    /* a backup is copying the files */
	uint64_t pinned_ms; /* time of the backup's latest request */
	int status;
	struct err err;
	struct snap_manifest manifest;
	struct buf offer; /* the encoded SNAPSHOT_OFFER message */
	uint32_t generation;
	uint64_t used_ms;
	uint64_t offered_ms[NODE_ID_LIMIT];
	unsigned n_receivers;	/* peers that were offered the snapshot */
	bool for_repair;	/* the match index of some receiver does not show its progress */
	struct disk_file *file; /* the most recently requested file */
	uint32_t file_no;
};

struct chunk_request {
	uint64_t peer, id, off;
	uint32_t shard, file, len;
};

struct sender_shard {
	struct exported_snapshot *snapshot; /* NULL if there is no export */
	uint64_t retry_ms;		    /* earliest time of the next export */
	struct node_set lagging;	    /* followers that wait for an offer */
	struct err failure; /* of the last export; backups receive it until retry_ms */
	uint64_t chunks_sent;
};

struct snapshot_sender {
	unsigned n_exports;
	struct chunk_request queue[SNAPSHOT_QUEUE_MAX]; /* oldest first */
	unsigned queue_len;
	struct cold_read cold;		  /* of the request at the head of the queue */
	uint64_t rate, tokens, tokens_us; /* token bucket in bytes; rate 0 is unlimited */
	/* Backups have their own bucket of the same rate, so that they cannot starve a follower. */
	uint64_t backup_full_at_us;
	uint64_t receiving_until_ms[NODE_ID_LIMIT]; /* per peer */
	struct sender_shard shards[];
};

static struct snapshot_sender *state_of(const struct node *n)
{
	return node_modules(n)->snapshot_sender;
}

static struct sender_shard *shard_state(const struct shard *s)
{
	return &state_of(s->node)->shards[s->id];
}

static void free_export(struct exported_snapshot *snapshot)
{
	if (snapshot->file)
		node_env(snapshot->node)->disk->ops->close(snapshot->file);
	snap_release(&snapshot->manifest);
	buf_release(&snapshot->offer);
	free(snapshot);
}

bool snapshot_sender_busy(const struct shard *s)
{
	return (shard_state(s)->snapshot && shard_state(s)->snapshot->running) || scrub_busy(s);
}

void snapshot_sender_discard(struct shard *s)
{
	struct exported_snapshot *snapshot = shard_state(s)->snapshot;

	if (!snapshot)
		return;
	if (snapshot->running && !node_is_halted(s->node)) {
		snapshot->cancelled = true; /* on_exported() frees it. */
		return;
	}
	shard_state(s)->snapshot = NULL;
	if (s->store)
		store_hold(shard_store(s), false);
	state_of(s->node)->n_exports--;
	/* After a crash, the next start deletes the export. */
	if (!node_is_halted(s->node))
		snap_export_drop(node_env(s->node)->disk, s->id, snapshot->generation);
	free_export(snapshot);
}

static void write_export(struct disk_work *w)
{
	struct exported_snapshot *snapshot = w->arg;
	struct store *store = snapshot->shard->store; /* style: shard-state, reads a checkpoint */

	snapshot->status = snap_export(store, &snapshot->manifest, &snapshot->err);
}

static void on_exported(struct disk_work *w)
{
	struct exported_snapshot *snapshot = w->arg;
	struct node *n = snapshot->node;
	struct shard *s = snapshot->shard;

	snapshot->running = false;
	node_work_finished(n);
	if (node_is_halted(n)) /* Closing the shard frees the export. */
		return;
	if (snapshot->status || snapshot->cancelled) {
		int status = snapshot->status;
		struct err reason = snapshot->err;

		shard_state(s)->failure.code = 0;
		if (status && status != ERR_NOT_FOUND) {
			log_event(LOG_WARN, "snapshot_failed", "shard=%u reason=%s", s->id,
				  log_quote(reason.msg));
			shard_state(s)->failure = reason;
		}
		shard_state(s)->retry_ms = node_now_ms(n) + RETRY_MS;
		snapshot_sender_discard(s);
		/* A corrupt replica must step down, or its followers would wait for a snapshot
		 * forever. */
		if (shard_is_healthy(s))
			shard_read_failed(s, status, &reason);
		return;
	}
	buf_u8(&snapshot->offer, MSG_SNAPSHOT_OFFER);
	snap_encode(&snapshot->manifest, &snapshot->offer);
	snapshot->ready = true;
	snapshot->used_ms = node_now_ms(n);
	log_event(LOG_INFO, "snapshot_created",
		  "shard=%u index=%" PRIu64 " segments=%u rows=%" PRIu64 " id=%016" PRIx64, s->id,
		  snapshot->manifest.index, snapshot->manifest.n_segments, snapshot->manifest.rows,
		  snapshot->manifest.id);
}

static void start_export(struct shard *s)
{
	struct node *n = s->node;
	struct exported_snapshot *snapshot = xcalloc(1, sizeof *snapshot);
	const struct journal_shard *js = journal_shard(node_journal(n), s->id);

	snapshot->shard = s;
	snapshot->node = n;
	snapshot->generation = js->generation ? js->generation : 1;
	snapshot->running = true;
	snapshot->work =
		(struct disk_work){ .run = write_export, .done = on_exported, .arg = snapshot };
	shard_state(s)->snapshot = snapshot;
	store_hold(shard_store(s), true); /* The files in the manifest must not be deleted. */
	state_of(n)->n_exports++;
	node_work_submit(n, &snapshot->work);
}

/* Returns true if a follower could not continue from this snapshot with entries from the
 * journal. */
static bool export_is_stale(const struct exported_snapshot *snapshot)
{
	const struct journal_shard *js = journal_shard(node_journal(snapshot->node),
						       snapshot->shard->id);

	return snapshot->manifest.index + 1 < js->first_index ||
	       !raft_group_can_resume_at(snapshot->shard->group, snapshot->manifest.index);
}

/* Returns true if all receivers are voters that have caught up with the snapshot. */
static bool export_is_installed(const struct exported_snapshot *snapshot)
{
	struct raft_group_info info;
	unsigned installed = 0;

	if (snapshot->for_repair || !shard_is_healthy(snapshot->shard))
		return false;
	raft_group_info(snapshot->shard->group, &info);
	for (unsigned i = 0; i < info.n_voters; i++)
		installed += info.voters[i] < NODE_ID_LIMIT &&
			     snapshot->offered_ms[info.voters[i]] &&
			     info.match[i] >= snapshot->manifest.index;
	return installed && installed == snapshot->n_receivers;
}

/* Returns true if another export may start, evicting the least recently used idle one if
 * necessary. */
static bool reserve_export(struct node *n, uint64_t now_ms)
{
	struct shard *idle = NULL;
	uint32_t i;

	if (state_of(n)->n_exports < SNAPSHOT_EXPORTS_MAX)
		return true;
	for (i = 0; i < node_shard_count(n); i++) {
		const struct exported_snapshot *snapshot = shard_state(node_shard(n, i))->snapshot;

		if (snapshot && snapshot->ready && !snapshot->pinned &&
		    (now_ms - snapshot->used_ms >= EVICT_IDLE_MS ||
		     export_is_installed(snapshot)) &&
		    (!idle || snapshot->used_ms < shard_state(idle)->snapshot->used_ms))
			idle = node_shard(n, i);
	}
	if (!idle)
		return false;
	snapshot_sender_discard(idle);
	return true;
}

/* Raft reports a lagging follower only every few seconds, so the report is kept until the export is
 * ready. */
static struct node_set collect_lagging(struct shard *s)
{
	struct node_set *lagging = &shard_state(s)->lagging;

	if (s->role != RAFT_GROUP_LEADER)
		*lagging = (struct node_set){ 0 };
	*lagging = node_set_union(*lagging, raft_group_take_lagging(s->group));
	return *lagging;
}

void snapshot_sender_tick(struct shard *s, uint64_t now_ms)
{
	struct node *n = s->node;
	struct exported_snapshot *snapshot = shard_state(s)->snapshot;
	struct node_set lagging = collect_lagging(s);
	struct node_set repairing = repair_waiting_peers(s, now_ms);
	struct node_set waiting = node_set_union(lagging, repairing);

	/* A waiting replica takes precedence over a backup, which can continue from another
	 * snapshot. */
	if (snapshot && snapshot->pinned &&
	    (now_ms - snapshot->pinned_ms > EXPORT_IDLE_MS ||
	     (!node_set_is_empty(waiting) && export_is_stale(snapshot))))
		snapshot->pinned = false;
	if (snapshot && snapshot->ready &&
	    ((export_is_stale(snapshot) && !snapshot->pinned) || node_is_stopping(n) ||
	     now_ms - snapshot->used_ms > EXPORT_IDLE_MS)) {
		snapshot_sender_discard(s);
		snapshot = NULL;
	}
	if (node_set_is_empty(waiting) || node_is_stopping(n) || !node_env(n)->net ||
	    scrub_is_suspect(s))
		return;
	if (snapshot && snapshot->ready && !node_set_is_empty(repairing) &&
	    snapshot->manifest.index < repair_min_index(s)) {
		snapshot_sender_discard(s);
		snapshot = NULL;
	}
	if (!snapshot) {
		if (s->durable_index && now_ms >= shard_state(s)->retry_ms &&
		    disk_monitor_level(n) < PRESSURE_READONLY && !install_blocks_checkpoint(s) &&
		    reserve_export(n, now_ms))
			start_export(s);
		return;
	}
	if (!snapshot->ready)
		return;
	shard_state(s)->lagging = (struct node_set){ 0 };
	snapshot->for_repair |= !node_set_is_empty(repairing);
	FOREACH_NODE(peer, &waiting) {
		if ((snapshot->offered_ms[peer] &&
		     now_ms - snapshot->offered_ms[peer] < OFFER_MS) ||
		    node_env(n)->net->ops->send(node_env(n)->net, peer, snapshot->offer.data,
						snapshot->offer.len, NULL, 0))
			continue;
		snapshot->n_receivers += !snapshot->offered_ms[peer];
		snapshot->offered_ms[peer] = now_ms;
		state_of(n)->receiving_until_ms[peer] = now_ms + RECEIVER_IDLE_MS;
		snapshot->used_ms = now_ms;
		repair_on_offer_sent(s, peer);
		if (node_set_has(&lagging, peer))
			raft_group_snapshot_offered(s->group, peer, snapshot->manifest.index);
	}
}

/* ---- Backup ------------------------------------------------------------------------------ */

bool node_backup_pinned(struct node *n, uint32_t shard, uint64_t id, struct node_backup_info *out)
{
	struct exported_snapshot *snapshot = shard_state(node_shard(n, shard))->snapshot;

	if (!snapshot || !snapshot->pinned || snapshot->manifest.id != id)
		return false;
	snapshot->used_ms = snapshot->pinned_ms = node_now_ms(n);
	out->generation = snapshot->generation;
	out->manifest = &snapshot->manifest;
	out->bytes = snapshot->offer.data + 1; /* skips the message type */
	out->len = snapshot->offer.len - 1;
	return true;
}

bool node_backup_admit(struct node *n, uint32_t bytes)
{
	struct snapshot_sender *sender = state_of(n);
	uint64_t now_us = clock_us(node_env(n)->clock);

	if (!sender->rate)
		return true;
	if (token_bucket_wait(sender->backup_full_at_us, now_us, BACKUP_BURST_US, 1))
		return false;
	token_bucket_charge(&sender->backup_full_at_us, now_us, bytes * 1000000ull / sender->rate);
	return true;
}

int node_backup(struct node *n, uint32_t shard, uint64_t index, struct node_backup_info *out,
		struct err *e)
{
	struct shard *s = node_shard(n, shard);
	struct exported_snapshot *snapshot = shard_state(s)->snapshot;
	uint64_t now_ms = node_now_ms(n);

	if (!shard_is_healthy(s))
		return err_set(e, ERR_NOT_FOUND, "this node has no healthy replica of shard %u",
			       shard);
	if (node_is_stopping(n))
		return err_set(e, ERR_UNAVAILABLE,
			       "cannot export a snapshot: the node is shutting down");
	if (snapshot && snapshot->ready && snapshot->manifest.index >= index) {
		snapshot->pinned = true;
		node_backup_pinned(n, shard, snapshot->manifest.id, out);
		return 0;
	}
	if (snapshot && snapshot->running)
		return ERR_AGAIN;
	if (shard_state(s)->failure.code && now_ms < shard_state(s)->retry_ms) {
		*e = shard_state(s)->failure;
		return e->code;
	}
	snapshot_sender_discard(s); /* A peer that is downloading it will be offered the new one. */
	if (s->durable_index < index) {
		checkpoint_request(s, index);
		return ERR_AGAIN;
	}
	if (disk_monitor_level(n) >= PRESSURE_READONLY)
		return err_set(e, ERR_NOSPACE, "cannot export a snapshot: the disk is full");
	if (!install_blocks_checkpoint(s) && reserve_export(n, now_ms))
		start_export(s);
	return ERR_AGAIN;
}

void node_backup_end(struct node *n, uint32_t shard)
{
	struct shard *s = node_shard(n, shard);

	if (shard_state(s)->snapshot && shard_state(s)->snapshot->pinned)
		snapshot_sender_discard(s);
}

int node_backup_entry(struct node *n, uint32_t shard, uint64_t index, struct entry **out,
		      struct err *e)
{
	struct shard *s = node_shard(n, shard);

	if (!shard_is_healthy(s))
		return err_set(e, ERR_NOT_FOUND, "this node has no healthy replica of shard %u",
			       shard);
	if (index > store_meta(shard_store(s))->applied_index)
		return err_set(e, ERR_AGAIN, "this node has not applied entry %" PRIu64 " yet",
			       index);
	return journal_read(node_journal(n), shard, index, out, e);
}

void node_backup_keep_entries(struct node *n)
{
	journal_keep_recent(node_journal(n), clock_us(node_env(n)->clock));
}

/* ---- Serving chunks ---------------------------------------------------------------------- */

static void send_gone(struct node *n, const struct chunk_request *req)
{
	struct buf *msg = node_message_begin(n, MSG_SNAPSHOT_GONE);

	buf_u32(msg, req->shard);
	buf_u64(msg, req->id);
	node_message_send(n, req->peer);
}

static struct buf *begin_data_message(struct node *n, const struct chunk_request *req)
{
	struct buf *msg = node_message_begin(n, MSG_SNAPSHOT_DATA);

	buf_u32(msg, req->shard);
	buf_u64(msg, req->id);
	buf_u32(msg, req->file);
	buf_u64(msg, req->off);
	return msg;
}

/* Returns the requested export and marks it as used, or returns NULL if it was discarded. */
static struct exported_snapshot *use_export(struct node *n, const struct chunk_request *req)
{
	struct exported_snapshot *snapshot = shard_state(node_shard(n, req->shard))->snapshot;

	if (!snapshot || !snapshot->ready || snapshot->manifest.id != req->id)
		return NULL;
	snapshot->used_ms = node_now_ms(n);
	return snapshot;
}

static int open_export_file(struct exported_snapshot *snapshot, uint32_t file, struct err *e)
{
	const struct disk_ops *ops = node_env(snapshot->node)->disk->ops;
	char path[96];
	int rv;

	if (snapshot->file && snapshot->file_no == file)
		return 0;
	if (snapshot->file)
		ops->close(snapshot->file);
	snapshot->file = NULL;
	snap_file_path(&snapshot->manifest, file, snapshot->generation, path, sizeof path);
	rv = ops->open(node_env(snapshot->node)->disk, path, DISK_READ, &snapshot->file, e);
	if (!rv)
		snapshot->file_no = file;
	return rv;
}

static void send_chunk(struct node *n, const struct chunk_request *req)
{
	struct exported_snapshot *snapshot = use_export(n, req);
	const struct disk_ops *ops = node_env(n)->disk->ops;
	struct cold_read *cold = &state_of(n)->cold;
	struct buf *out;
	struct err e = { 0 };
	uint64_t size;
	size_t n_read = 0;
	int rv;

	if (!snapshot) {
		send_gone(n, req);
		return;
	}
	size = req->file < snap_files(&snapshot->manifest) ?
		       snap_file_bytes(&snapshot->manifest, req->file) :
		       0;
	if (req->off >= size || req->len > size - req->off) {
		log_event(LOG_WARN, "peer_message_invalid",
			  "peer=%" PRIu64 " shard=%u reason=\"snapshot chunk out of range\"",
			  req->peer, req->shard);
		return;
	}
	out = begin_data_message(n, req);
	rv = open_export_file(snapshot, req->file, &e);
	if (!rv)
		rv = (cold_read_may_suspend(cold) ? ops->try_pread : ops->pread)(
			snapshot->file, buf_extend(out, req->len), req->len, req->off, &n_read, &e);
	if (cold_read_suspend(cold, rv))
		return;
	if (rv || n_read != req->len) {
		log_event(LOG_WARN, "snapshot_unreadable", "shard=%u file=%u reason=%s", req->shard,
			  req->file, log_quote(rv ? e.msg : "the file is truncated"));
		snapshot_sender_discard(node_shard(n, req->shard));
		send_gone(n, req);
		return;
	}
	state_of(n)->tokens -= req->len < state_of(n)->tokens ? req->len : state_of(n)->tokens;
	state_of(n)->shards[req->shard].chunks_sent++;
	metric_add(M_SNAP_SERVED, req->len);
	node_message_send(n, req->peer);
}

/* Refills the token bucket. Its capacity is small, because Raft messages wait behind a burst. */
static void refill_tokens(struct snapshot_sender *sender, uint64_t now_us)
{
	uint64_t gap = now_us - sender->tokens_us;
	uint64_t earned = (gap < 1000000 ? gap : 1000000) * sender->rate / 1000000;

	if (!earned) /* Let the fraction accumulate. */
		return;
	sender->tokens += earned;
	if (sender->tokens > sender->rate / 1000 * BURST_MS + SNAPSHOT_CHUNK_SIZE)
		sender->tokens = sender->rate / 1000 * BURST_MS + SNAPSHOT_CHUNK_SIZE;
	sender->tokens_us = now_us;
}

static void serve_requests(struct node *n)
{
	struct snapshot_sender *sender = state_of(n);
	struct net *net = node_env(n)->net;
	unsigned kept = 0;

	if (!sender->queue_len || cold_read_is_suspended(&sender->cold))
		return;
	if (sender->rate)
		refill_tokens(sender, clock_us(node_env(n)->clock));
	/* The requests that have to wait keep their order, because receivers need it. */
	for (unsigned i = 0; i < sender->queue_len; i++) {
		const struct chunk_request req = sender->queue[i];
		bool ready = !cold_read_is_suspended(&sender->cold) &&
			     (!sender->rate || sender->tokens >= SNAPSHOT_CHUNK_SIZE);

		if (!net->ops->is_up(net, req.peer))
			continue;
		ready = ready && net->ops->queued(net, req.peer) <= BACKLOG_MAX;
		if (ready)
			send_chunk(n, &req);
		else
			use_export(n, &req); /* It must not expire while the request waits. */
		if (!ready || cold_read_is_suspended(&sender->cold))
			sender->queue[kept++] = req;
	}
	sender->queue_len = kept;
}

static void resume_requests(struct cold_read *r)
{
	serve_requests(r->node);
}

static void on_corruption_report(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint32_t shard = cursor_u32(c);
	uint64_t id = cursor_u64(c);
	struct shard *s;

	if (!cursor_done(c) || shard >= node_shard_count(n))
		return;
	s = node_shard(n, shard);
	if (!shard_state(s)->snapshot || !shard_state(s)->snapshot->ready ||
	    shard_state(s)->snapshot->pinned || shard_state(s)->snapshot->manifest.id != id ||
	    !shard_is_healthy(s))
		return;
	log_event(LOG_WARN, "snapshot_mismatch", "shard=%u peer=%" PRIu64, shard, peer);
	snapshot_sender_discard(s);
	scrub_mark_suspect(s);
}

/* A receiver repeats requests that wait for the rate limit. Serving them twice would use up the
 * rate, and so cause further repetitions. */
static bool is_queued(const struct snapshot_sender *sender, const struct chunk_request *req)
{
	for (const struct chunk_request *q = sender->queue; q < sender->queue + sender->queue_len;
	     q++)
		if (q->peer == req->peer && q->shard == req->shard && q->id == req->id &&
		    q->file == req->file && q->off == req->off)
			return true;
	return false;
}

static void on_chunk_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	struct snapshot_sender *sender = state_of(n);
	struct chunk_request req = { .peer = peer };

	req.shard = cursor_u32(c);
	req.id = cursor_u64(c);
	req.file = cursor_u32(c);
	req.len = cursor_u32(c);
	req.off = cursor_u64(c);
	if (!cursor_done(c) || peer >= NODE_ID_LIMIT || req.shard >= node_shard_count(n) ||
	    !req.len || req.len > SNAPSHOT_CHUNK_SIZE)
		return;
	sender->receiving_until_ms[peer] = node_now_ms(n) + RECEIVER_IDLE_MS;
	/* The empty response prevents a timeout, which would discard the downloaded rows. A hung
	 * disk must still cause one. */
	if (is_queued(sender, &req)) {
		if (cold_read_is_suspended(&sender->cold))
			return;
		begin_data_message(n, &req);
		node_message_send(n, peer);
		return;
	}
	if (sender->queue_len == SNAPSHOT_QUEUE_MAX) /* The peer will repeat the request. */
		return;
	sender->queue[sender->queue_len++] = req;
	serve_requests(n);
}

bool snapshot_sender_is_serving(const struct node *n, uint64_t peer, uint64_t now_ms)
{
	return peer < NODE_ID_LIMIT && now_ms < state_of(n)->receiving_until_ms[peer];
}

uint64_t snapshot_sender_chunks(const struct node *n, uint32_t shard)
{
	return state_of(n)->shards[shard].chunks_sent;
}

bool snapshot_sender_has_export(const struct shard *s)
{
	return shard_state(s)->snapshot != NULL;
}

bool snapshot_sender_has_requests(const struct node *n)
{
	return state_of(n)->queue_len != 0;
}

bool snapshot_sender_idle(const struct node *n)
{
	return !state_of(n)->n_exports && !state_of(n)->queue_len;
}

static void on_timer(void *arg, uint64_t now_ms)
{
	(void)now_ms;
	serve_requests(arg);
}

static void on_close(void *arg)
{
	cold_read_cancel(&state_of(arg)->cold);
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.timer = on_timer,
	.close = on_close,
};

struct snapshot_sender *snapshot_sender_create(struct node *n)
{
	struct snapshot_sender *state =
		xcalloc(1, sizeof *state + SHARDS_MAX * sizeof state->shards[0]);

	cold_read_init(&state->cold, n, resume_requests);
	state->rate = node_config(n)->snapshot_rate;
	node_register(n, &handlers, n);
	node_register_message(n, MSG_SNAPSHOT_GET, on_chunk_request, n);
	node_register_message(n, MSG_SNAPSHOT_CORRUPT, on_corruption_report, n);
	return state;
}
