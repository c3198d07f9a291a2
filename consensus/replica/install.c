/* Installs a snapshot on the receiving replica. An installation passes through these states, of
 * which those marked with * run on the helper thread:
 *
 *   PREPARE *     Create the new directory and copy reusable sealed segments into it.
 *   FETCH         Download the remaining files, the rows last. The helper thread verifies
 *                 the segments as they arrive.
 *   CHECK *       Verify and sync the rest.
 *   FREEZE        Quiesce the Raft group and wait for a running checkpoint.
 *   RECORD        Write the journal record that activates the new directory.
 *   SWAP          Reopen the Raft group and the store on the new directory.
 *   QUARANTINE *  In a repair, move the corrupt files aside before reopening.
 *
 * In a repair (repair.h), the Raft group and the store are closed from the start. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cursor.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/replica/checkpoint.h"
#include "consensus/replica/conflict.h"
#include "consensus/replica/discarded.h"
#include "consensus/replica/install.h"
#include "consensus/replica/install_impl.h"
#include "consensus/replica/repair.h"
#include "consensus/replica/replica.h"
#include "consensus/replica/runner.h"
#include "consensus/replica/snapshot_sender.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/shard_set.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define TICK_MS 100
#define FREEZE_TICK_MS 20
#define RESEND_MS 2000	       /* time without data after which requests are resent */
#define FETCH_TIMEOUT_MS 20000 /* time without a response after which the installation ends */
#define OFFER_TTL_MS 3000      /* of a deferred offer; a live sender repeats it sooner */
#define RETRY_MS 5000	       /* delay after a failure such as a full disk */
#define CORRUPT_RETRY_MS 500   /* delay after a corrupt snapshot */

bool install_blocks_checkpoint(const struct shard *s)
{
	return replica_is_retiring(s) ||
	       (install_slot(s)->active && install_slot(s)->active->state >= RECORD);
}

const char *install_state(const struct shard *s)
{
	static const char *const names[] = { "prepare", "fetch", "check",     "freeze",
					     "record",	"swap",	 "quarantine" };

	return install_slot(s)->active ? names[install_slot(s)->active->state] : NULL;
}

static void install_free(struct install *in)
{
	snap_check_free(in->check);
	if (in->out)
		node_env(in->node)->disk->ops->close(in->out);
	snap_release(&in->manifest);
	free(in);
}

/* The downloaded files stay on disk, so that the next installation can reuse them. */
void install_end(struct install *in)
{
	struct shard *s = in->shard;

	if (in->running) {
		in->cancelled = true;
		return;
	}
	AN(install_slot(s)->active == in);
	install_slot(s)->active = NULL;
	install_note_leftovers(s);
	installer_of(in->node)->installs--;
	install_free(in);
}

/* Reports a corrupt snapshot to its sender. No local file was reused in this attempt, so the
 * sender's copy is suspect. */
static void report_corruption(struct install *in)
{
	struct node *n = in->node;
	struct buf *b;

	b = node_message_begin(n, MSG_SNAPSHOT_CORRUPT);
	buf_u32(b, in->shard->id);
	buf_u64(b, in->manifest.id);
	node_message_send(n, in->peer);
}

static void install_failed(struct install *in, int status, const char *reason)
{
	struct node *n = in->node;

	if (status == ERR_CORRUPT && install_slot(in->shard)->last_was_corrupt)
		report_corruption(in);
	log_event(LOG_WARN, "install_failed",
		  "shard=%u index=%" PRIu64 " peer=%" PRIu64 " reason=%s", in->shard->id,
		  in->manifest.index, in->peer, log_quote(reason));
	install_slot(in->shard)->last_was_corrupt |= status == ERR_CORRUPT;
	install_slot(in->shard)->retry_ms = node_now_ms(n) +
					    (status == ERR_CORRUPT ? CORRUPT_RETRY_MS : RETRY_MS);
	install_end(in);
}

void install_error(struct install *in, int status, const struct err *e)
{
	if (status == ERR_NOSPACE || status == ERR_CORRUPT || status == ERR_NOT_FOUND ||
	    status == ERR_FORMAT || status == ERR_CHECKSUM || status == ERR_VERSION)
		install_failed(in, status, e->msg);
	else
		node_fatal(in->node, e);
}

/* ---- Helper thread jobs ------------------------------------------------------------------ */

void install_work(struct install *in, void (*run)(struct disk_work *w),
		  void (*done)(struct disk_work *w))
{
	in->running = true;
	in->work = (struct disk_work){ .run = run, .done = done, .arg = in };
	node_work_submit(in->node, &in->work);
}

bool install_work_finish(struct install *in)
{
	struct node *n = in->node;

	in->running = false;
	node_work_finished(n);
	if (node_is_halted(n))
		return false;
	if (in->cancelled || node_is_stopping(n)) {
		install_end(in);
		return false;
	}
	in->progress_ms = node_now_ms(n);
	if (in->status) {
		install_error(in, in->status, &in->err);
		return false;
	}
	return true;
}

static void verify_files(struct disk_work *w)
{
	struct install *in = w->arg;

	in->status = snap_check_step(in->check, &in->done, &in->err);
}

static void on_files_verified(struct disk_work *w)
{
	struct install *in = w->arg;

	if (!install_work_finish(in))
		return;
	if (!in->done) {
		install_work(in, verify_files, on_files_verified);
		return;
	}
	snap_check_free(in->check);
	in->check = NULL;
	in->state = FREEZE;
	installer_of(in->node)->due_ms = 0;
}

static void verify_segments(struct disk_work *w)
{
	struct install *in = w->arg;

	in->status = snap_check_segments(in->check, in->complete_segments, &in->err);
}

static void on_segments_verified(struct disk_work *w)
{
	struct install *in = w->arg;

	if (install_work_finish(in) && in->state == CHECK)
		install_check(in);
}

void install_check(struct install *in)
{
	struct node *n = in->node;

	if (in->running)
		return;
	if (!in->check)
		in->check = snap_check_new(node_env(n)->disk, node_env(n)->kv, node_env(n)->kv_arg,
					   &in->manifest, in->generation);
	in->complete_segments = in->write_file / 2; /* each has two files */
	if (in->state == CHECK)
		install_work(in, verify_files, on_files_verified);
	else
		install_work(in, verify_segments, on_segments_verified);
}

/* ---- Activation -------------------------------------------------------------------------- */

static void on_recorded(struct journal_req *r)
{
	struct install *in = r->arg;

	in->state = SWAP;
	installer_of(in->node)->due_ms = 0;
}

static void submit_install_record(struct install *in)
{
	struct node *n = in->node;
	struct err e = { 0 };

	in->state = RECORD;
	in->req = (struct journal_req){ .cb = on_recorded, .arg = in };
	repair_record(in->shard, &in->manifest, in->generation, &in->req);
	/* A healthy replica installs a snapshot only if its log lacks the snapshot's last
	 * entry. */
	AN(in->repair || !in->req.install_keeps_log);
	if (journal_submit(node_journal(n), &in->req)) {
		err_set(&e, ERR_IO,
			"cannot activate the snapshot: the journal is too full for the activation "
			"record");
		node_fatal(n, &e);
	}
}

static void quiesce_replica(struct install *in)
{
	struct shard *s = in->shard;
	struct node *n = in->node;

	if (in->repair) {
		if (node_is_stopping(n) || !repair_accepts_snapshot(s, &in->manifest))
			install_end(in);
		else
			submit_install_record(in);
		return;
	}
	if (node_is_stopping(n) ||
	    !raft_group_wants_snapshot(s->group, in->manifest.index, in->manifest.term)) {
		raft_group_freeze(s->group, false);
		install_end(in);
		return;
	}
	if (!conflict_is_compatible(s, in->peer)) {
		raft_group_freeze(s->group, false);
		return;
	}
	raft_group_freeze(s->group, true);
	if (store_checkpoint_running(shard_store(s)) || snapshot_sender_busy(s))
		return;
	snapshot_sender_discard(s); /* The export refers to the old directory. */
	discarded_add(s, store_meta(shard_store(s))->applied_index + 1);
	raft_group_discard(s->group);
	submit_install_record(in);
}

static void activate_snapshot(struct install *in)
{
	struct shard *s = in->shard;
	struct node *n = in->node;

	install_slot(s)->last_was_corrupt = false;
	install_end(in);
	shard_reopen(s);
	if (node_is_halted(n) || s->id || !shard_is_healthy(s)) /* Reopening may have failed. */
		return;
	node_load_metadata(n);
}

static void quarantine_files(struct disk_work *w)
{
	struct install *in = w->arg;

	in->status = repair_quarantine(node_env(in->node)->disk, in->shard->id, in->generation - 1,
				       false, &in->quarantine_id, &in->err);
}

static void finish_repair(struct install *in)
{
	struct shard *s = in->shard;
	uint64_t now_ms = node_now_ms(in->node);

	log_event(LOG_INFO, "shard_repaired",
		  "shard=%u index=%" PRIu64 " peer=%" PRIu64 " bytes=%" PRIu64 " ms=%" PRIu64
		  " log=%s quarantine=%06u",
		  s->id, in->manifest.index, in->peer, in->fetched, now_ms - s->fault_ms,
		  in->req.install_keeps_log ? "kept" : "replaced", in->quarantine_id);
	metric_add(M_REPAIRS, 1);
	metric_observe_us(M_REPAIR_SECONDS, (now_ms - s->fault_ms) * 1000);
	activate_snapshot(in);
}

static void on_quarantined(struct disk_work *w)
{
	struct install *in = w->arg;

	/* Files that could not be moved are deleted with the old directory. */
	if (in->status) {
		log_event(LOG_WARN, "quarantine_failed", "shard=%u reason=%s", in->shard->id,
			  log_quote(in->err.msg));
		in->status = 0;
		in->quarantine_id = 0;
	}
	if (install_work_finish(in))
		finish_repair(in);
}

static void swap_directories(struct install *in)
{
	struct shard *s = in->shard;
	struct node *n = in->node;

	if (in->repair) {
		/* Skip the quarantine when disk space is short. */
		if (disk_monitor_level(n) >= PRESSURE_WARN) {
			finish_repair(in);
		} else {
			in->state = QUARANTINE;
			install_work(in, quarantine_files, on_quarantined);
		}
		return;
	}
	/* Complete the requests that still wait for the old Raft group. */
	shard_run_callbacks(s);
	if (node_is_halted(n) || s->absent || s->pending_reads || checkpoint_is_recording(s) ||
	    !raft_group_is_idle(s->group) || s->role == RAFT_GROUP_LEADER)
		return;
	log_event(LOG_INFO, "snapshot_installed",
		  "shard=%u index=%" PRIu64 " peer=%" PRIu64 " bytes=%" PRIu64 " ms=%" PRIu64,
		  s->id, in->manifest.index, in->peer, in->fetched,
		  node_now_ms(n) - in->started_ms);
	installer_of(n)->installed++;
	metric_add(M_SNAP_INSTALLED, 1);
	activate_snapshot(in);
}

static void install_tick(struct install *in, uint64_t now_ms)
{
	struct node *n = in->node;

	switch (in->state) {
	case FETCH:
		if (node_is_stopping(n) || disk_monitor_level(n) >= PRESSURE_READONLY ||
		    (now_ms - in->progress_ms >= FETCH_TIMEOUT_MS &&
		     now_ms - in->queued_ms >= FETCH_TIMEOUT_MS)) {
			install_end(in);
		} else if (now_ms - in->progress_ms >= RESEND_MS &&
			   now_ms - in->resent_ms >= RESEND_MS) {
			in->resent_ms = now_ms;
			install_resend_requests(in);
		}
		break;
	case FREEZE:
		quiesce_replica(in);
		break;
	case SWAP:
		swap_directories(in);
		break;
	default:
		break;
	}
}

/* ---- Offers ------------------------------------------------------------------------------ */

/* Keeps an offer, because the sender repeats it only after seconds. Takes ownership of `m`. */
static void defer_offer(struct node *n, uint64_t peer, struct snap_manifest *m)
{
	struct installer *state = installer_of(n);
	unsigned i = 0;

	while (i < state->n_deferred && state->deferred[i].manifest.shard != m->shard)
		i++;
	if (i == DEFERRED_OFFERS_MAX) {
		snap_release(m);
		return;
	}
	if (i < state->n_deferred)
		snap_release(&state->deferred[i].manifest);
	else
		state->n_deferred++;
	state->deferred[i] = (struct deferred_offer){ *m, peer, node_now_ms(n) };
}

/* Accepts, defers or declines an offer. Takes ownership of `m`. */
static void handle_offer(struct node *n, uint64_t peer, struct snap_manifest m)
{
	struct install *in;
	struct shard *s;
	uint64_t now_ms = node_now_ms(n);
	const struct journal_shard *js;

	s = node_shard(n, m.shard);
	in = install_slot(s)->active;
	/* Under disk pressure, the reserve must not be spent on snapshots. */
	if (s->absent || replica_is_retiring(s) || node_is_stopping(n) ||
	    disk_monitor_level(n) >= PRESSURE_REFUSE ||
	    (s->faulty && !repair_accepts_snapshot(s, &m)))
		goto decline;
	if (!s->faulty && !raft_group_wants_snapshot(s->group, m.index, m.term)) {
		raft_group_report_match(s->group, peer);
		goto decline;
	}
	/* A new snapshot supersedes a download from the same peer, or one that has stalled. */
	if (in && in->state == FETCH && in->manifest.id != m.id &&
	    (in->peer == peer || now_ms - in->progress_ms >= RESEND_MS)) {
		install_end(in);
		in = NULL;
	}
	if (in || install_slot(s)->active || now_ms < install_slot(s)->retry_ms)
		goto decline;
	if (installer_of(n)->installs >= SNAPSHOT_INSTALLS_MAX) {
		defer_offer(n, peer, &m);
		return;
	}
	js = journal_shard(node_journal(n), s->id);
	in = install_slot(s)->active = xcalloc(1, sizeof *in);
	installer_of(n)->installs++;
	in->shard = s;
	in->node = n;
	in->repair = s->faulty;
	in->peer = peer;
	in->manifest = m;
	in->generation = (js->generation ? js->generation : 1) + 1;
	in->started_ms = in->progress_ms = now_ms;
	node_activate_shard(s->node, s->id);
	log_event(LOG_INFO, in->repair ? "repair_started" : "install_started",
		  "shard=%u index=%" PRIu64 " peer=%" PRIu64 " segments=%u"
		  " id=%016" PRIx64,
		  s->id, m.index, peer, m.n_segments, m.id);
	install_prepare(in);
	return;
decline:
	snap_release(&m);
}

static void on_offer(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	struct snap_manifest m;
	struct err e = { 0 };

	if (snap_decode(&m, c->p, cursor_left(c), &e) || m.shard >= node_shard_count(n) ||
	    memcmp(m.cluster_id, node_config(n)->cluster_id, 16)) {
		log_event(LOG_WARN, "peer_message_invalid", "peer=%" PRIu64 " reason=%s", peer,
			  log_quote(e.code ? e.msg : "snapshot of another cluster or shard"));
		if (!e.code)
			snap_release(&m);
		return;
	}
	handle_offer(n, peer, m);
}

static void resume_deferred_offers(struct node *n)
{
	struct installer *state = installer_of(n);

	while (state->n_deferred && state->installs < SNAPSHOT_INSTALLS_MAX && !node_is_halted(n)) {
		struct deferred_offer offer = state->deferred[0];

		memmove(state->deferred, state->deferred + 1, --state->n_deferred * sizeof offer);
		if (node_now_ms(n) - offer.received_ms < OFFER_TTL_MS)
			handle_offer(n, offer.peer, offer.manifest);
		else
			snap_release(&offer.manifest);
	}
}

/* ---- Event handlers ---------------------------------------------------------------------- */

/* Requests sent on the previous connection are lost. */
void install_peer_up(struct node *n, uint64_t peer)
{
	uint32_t i;

	for (i = 0; i < node_shard_count(n) && installer_of(n)->installs; i++) {
		struct install *in = install_slot(node_shard(n, i))->active;

		if (in && in->state == FETCH && in->peer == peer)
			install_resend_requests(in);
	}
}

/* If the replica became faulty during an ordinary installation, that installation is abandoned
 * unless its journal record has been submitted. In that case the new directory repairs the
 * replica. */
static void tick_faulty_replica(struct shard *s, uint64_t now_ms)
{
	snapshot_sender_discard(s);
	if (install_slot(s)->active &&
	    (install_slot(s)->active->repair || install_slot(s)->active->state == SWAP))
		install_tick(install_slot(s)->active, now_ms);
	else if (install_slot(s)->active && install_slot(s)->active->state < RECORD)
		install_end(install_slot(s)->active);
	if (s->faulty)
		repair_tick(s, now_ms);
}

static void on_timer(void *arg, uint64_t now_ms)
{
	struct node *n = arg;

	if (now_ms < installer_of(n)->due_ms)
		return;
	installer_of(n)->due_ms = now_ms + TICK_MS;
	FOREACH_ACTIVE_SHARD(i, n) {
		struct shard *s = node_shard(n, i);
		bool swapping;

		if (install_slot(s)->active || snapshot_sender_has_export(s))
			node_activate_shard(n, i);
		if (s->absent) {
			if (install_slot(s)->active && install_slot(s)->active->state < RECORD)
				install_end(install_slot(s)->active);
			snapshot_sender_discard(s);
			continue;
		}
		if (s->faulty) {
			tick_faulty_replica(s, now_ms);
			continue;
		}
		swapping = install_slot(s)->active && install_slot(s)->active->state >= FREEZE;
		if (install_slot(s)->active)
			/* May free the installation. */
			install_tick(install_slot(s)->active, now_ms);
		if (swapping)
			installer_of(n)->due_ms = now_ms + FREEZE_TICK_MS;
		else if (shard_is_healthy(s) && !node_is_halted(n))
			snapshot_sender_tick(s, now_ms);
	}
	resume_deferred_offers(n);
	if (snapshot_sender_has_requests(n))
		installer_of(n)->due_ms = now_ms + FREEZE_TICK_MS;
}

static void on_tick(void *arg, uint64_t now_ms)
{
	uint32_t shard = installer_of(arg)->next_shard++ % node_shard_count(arg);

	install_clear_if_abandoned(node_shard(arg, shard), now_ms);
}

static uint64_t next_deadline_ms(void *arg)
{
	struct node *n = arg;

	return installer_of(n)->installs || !snapshot_sender_idle(n) ? installer_of(n)->due_ms :
								       UINT64_MAX;
}

bool install_abort_transfers(struct shard *s)
{
	if (install_slot(s)->active && install_slot(s)->active->state < RECORD)
		install_end(install_slot(s)->active);
	if (!snapshot_sender_busy(s))
		snapshot_sender_discard(s);
	return !install_slot(s)->active && !snapshot_sender_has_export(s) &&
	       !install_slot(s)->removal;
}

void install_close(struct shard *s)
{
	if (install_slot(s)->active) {
		install_slot(s)->active->running = false;
		install_end(install_slot(s)->active);
	}
	snapshot_sender_discard(s);
	free(install_slot(s)->removal);
	install_slot(s)->removal = NULL;
}

bool install_running(const struct shard *s)
{
	return install_slot(s)->active != NULL;
}

bool install_cleanup_running(const struct shard *s)
{
	return install_slot(s)->removal != NULL;
}

uint64_t install_retry_ms(const struct shard *s)
{
	return install_slot(s)->retry_ms;
}

void install_reset(struct shard *s)
{
	install_slot(s)->last_was_corrupt = false;
}

uint64_t install_completed_count(const struct node *n)
{
	return installer_of(n)->installed;
}

static void on_close(void *arg)
{
	struct installer *state = installer_of(arg);

	while (state->n_deferred)
		snap_release(&state->deferred[--state->n_deferred].manifest);
	free(state);
}

static const struct subsystem_ops handlers = {
	.deadline_ms = next_deadline_ms,
	.timer = on_timer,
	.tick = on_tick,
	.close = on_close,
};

struct installer *installer_create(struct node *n)
{
	struct installer *state = xcalloc(1, sizeof *state + SHARDS_MAX * sizeof state->shards[0]);

	node_register(n, &handlers, n);
	node_register_message(n, MSG_SNAPSHOT_OFFER, on_offer, n);
	node_register_message(n, MSG_SNAPSHOT_DATA, install_on_data, n);
	node_register_message(n, MSG_SNAPSHOT_GONE, install_on_gone, n);
	return state;
}
