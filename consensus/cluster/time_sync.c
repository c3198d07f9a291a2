/* Polls the peers once per second to keep two values consistent across the cluster, and saves
 * both in the file `clock`:
 *
 * - The reference time: the wall-clock time on which a majority of the nodes agrees. When the node
 *   cannot trust its time, it suspends the expiry of data, so that a wrong clock deletes nothing.
 * - The Lamport ceiling: the highest Lamport timestamp that a client may claim to have seen. It
 *   stops a client from overflowing a shard's logical clock. It grows at a fixed rate, so that
 *   legitimate timestamps stay below it.
 *
 * time_sync.h describes the peer messages. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/cluster/cluster_time.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/node_table.h"
#include "consensus/cluster/time_sync.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"
#include "log/meta/clock_file.h"

#include <inttypes.h>
#include <stdlib.h>

#define SAVE_INTERVAL_MS 60000
/* A poll is lost whenever a connection breaks, so the status reports only a lasting failure. */
#define MAJORITY_GRACE_MS (3 * TIME_POLL_MS)
#define STARTUP_GRACE_MS 10000 /* no clock warnings this soon after startup, while peers connect */
/* The ceiling is at least the date times LAMPORT_PER_MS. The date is capped (at the year 2074), so
 * that a clock far in the future cannot use up the range of timestamps. */
#define CEILING_TIME_MAX_MS (LAMPORT_MAX / 4 * 3 / LAMPORT_PER_MS)

struct time_sync {
	struct cluster_time time;
	uint64_t ceiling, ceiling_ms;  /* the Lamport ceiling at a monotonic time */
	struct node_set members;       /* other than this node */
	unsigned peers;		       /* their number */
	uint64_t opened_ms, skewed_ms; /* monotonic; skewed_ms is 0 if never skewed */
	uint64_t grace_end_ms;	       /* monotonic; see MAJORITY_GRACE_MS */
	bool logged_skew, logged_suspension;
	/* The current polling round. Only clock samples of the same round are compared. Otherwise
	 * two clocks that were wrong one after the other could form a majority. */
	struct {
		uint64_t started_ms;
		struct node_set pending;
		int64_t offsets[NODE_ID_LIMIT];
		unsigned count;
	} round;
	struct {
		struct disk_work work;
		struct disk *disk;
		uint8_t bytes[CLOCK_FILE_SIZE];
		uint64_t due_ms;
		/* The last saved reference time, and the earliest time that the node accepts from a
		 * majority. Both are offsets from monotonic time; see struct cluster_time. */
		int64_t reference, floor;
		bool running;
		int status;
		struct err err;
	} save;
};

static struct time_sync *state_of(const struct node *n)
{
	return node_modules(n)->time_sync;
}

/* ---- Lamport ceiling ---------------------------------------------------------------- */

static void raise_ceiling(struct time_sync *s, uint64_t minimum)
{
	uint64_t now_ms = clock_ms(s->time.system);

	s->ceiling += (now_ms - s->ceiling_ms) * LAMPORT_PER_MS;
	s->ceiling_ms = now_ms;
	if (s->ceiling < minimum)
		s->ceiling = minimum;
	if (s->ceiling > LAMPORT_CEILING_MAX)
		s->ceiling = LAMPORT_CEILING_MAX;
}

uint64_t time_sync_lamport_ceiling(struct node *n)
{
	raise_ceiling(state_of(n), 0);
	return state_of(n)->ceiling;
}

static void update_ceiling(struct node *n)
{
	struct time_sync *s = state_of(n);
	uint64_t ms = cluster_time_reference_ms(&s->time), minimum = 0;

	/* Deriving a minimum from the date keeps the ceiling above the timestamps that clients
	 * still hold after a restore from backup. */
	if (s->time.confirmed || !s->peers)
		minimum = (ms < CEILING_TIME_MAX_MS ? ms : CEILING_TIME_MAX_MS) * LAMPORT_PER_MS;
	FOREACH_ACTIVE_SHARD(i, n)
		if (shard_is_healthy(node_shard(n, i)) &&
		    store_meta(shard_store(node_shard(n, i)))->clock >= minimum)
			minimum = store_meta(shard_store(node_shard(n, i)))->clock + 1;
	raise_ceiling(s, minimum);
}

/* ---- polling ------------------------------------------------------------------------ */

static void update_membership(struct node *n)
{
	struct time_sync *s = state_of(n);
	bool unknown = node_config(n)->joined && !node_table_get(n)->epoch;

	s->members = unknown ? *node_connected_nodes(n) : feature_other_nodes(n);
	s->peers = unknown ? NODE_ID_MAX : node_set_count(s->members);
	s->time.needs_majority = s->peers > 0;
	if (!s->peers)
		s->time.confirmed = s->time.has_majority = false;
}

static void evaluate_round(struct node *n)
{
	struct time_sync *s = state_of(n);
	unsigned members = s->peers + !node_is_worker(n);

	if (s->time.has_majority)
		s->grace_end_ms = node_now_ms(n) + MAJORITY_GRACE_MS;
	if (s->peers)
		cluster_time_vote(&s->time, s->round.offsets, s->round.count, members / 2 + 1);
	update_ceiling(n);
}

static void start_round(struct node *n)
{
	struct time_sync *s = state_of(n);
	struct buf *msg;

	if (!node_set_is_empty(s->round.pending))
		evaluate_round(n);
	update_membership(n);
	s->round.started_ms = clock_ms(s->time.system);
	s->round.offsets[0] = cluster_time_system_offset(&s->time);
	s->round.count = !node_is_worker(n); /* a worker's own clock has no vote */
	s->round.pending = (struct node_set){ 0 };
	FOREACH_NODE(peer, &s->members) {
		if (!feature_peer_supported(n, peer)) /* it may have another cluster epoch */
			continue;
		msg = node_message_begin(n, MSG_TIME_REQUEST);
		buf_u64(msg, s->round.started_ms);
		if (!node_message_send(n, peer))
			node_set_add(&s->round.pending, peer);
	}
	if (node_set_is_empty(s->round.pending))
		evaluate_round(n);
}

void time_sync_peer_ready(struct node *n)
{
	if (!state_of(n)->time.has_majority)
		start_round(n);
}

static void handle_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	struct cluster_time *t = &state_of(n)->time;
	uint64_t sent_ms = cursor_u64(c);
	/* A single node has no majority to confirm its time, but its workers must use it. */
	bool trusted = t->confirmed || (peer >= NODE_ID_LIMIT && !state_of(n)->peers);
	struct buf *msg;

	if (c->bad)
		return;
	msg = node_message_begin(n, MSG_TIME_RESPONSE);
	buf_u64(msg, sent_ms);
	buf_u64(msg, clock_wall_ms(t->system));
	buf_u64(msg, trusted ? clock_wall_ms(&t->clock) : 0);
	buf_u64(msg, time_sync_lamport_ceiling(n));
	node_message_send(n, peer); /* if the link is full, the peer polls again */
}

static void handle_response(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	struct time_sync *s = state_of(n);
	uint64_t sent_ms = cursor_u64(c), system_ms = cursor_u64(c);
	uint64_t cluster_ms = cursor_u64(c), ceiling = cursor_u64(c);
	uint64_t round_trip_ms = clock_ms(s->time.system) - sent_ms;
	uint64_t sampled_ms = sent_ms + round_trip_ms / 2; /* Cristian's algorithm */

	if (c->bad || system_ms > CLOCK_UNIX_MAX_MS || cluster_ms > CLOCK_UNIX_MAX_MS ||
	    ceiling > LAMPORT_CEILING_MAX)
		return;
	raise_ceiling(s, ceiling);
	if (sent_ms != s->round.started_ms || !node_set_has(&s->round.pending, peer) ||
	    round_trip_ms > TIME_POLL_MS)
		return;
	node_set_remove(&s->round.pending, peer);
	s->round.offsets[s->round.count++] = (int64_t)(system_ms - sampled_ms);
	if (cluster_ms && !s->time.confirmed)
		cluster_time_confirm(&s->time, (int64_t)(cluster_ms - sampled_ms));
	if (node_set_is_empty(s->round.pending) || !s->time.has_majority)
		evaluate_round(n);
}

/* ---- the clock file ----------------------------------------------------------------- */

static void write_file(struct disk_work *w)
{
	struct time_sync *s = container_of(w, struct time_sync, save.work);

	s->save.status = disk_replace_file(s->save.disk, "clock", "clock.new", s->save.bytes,
					   CLOCK_FILE_SIZE, &s->save.err);
}

static void on_file_written(struct disk_work *w)
{
	struct node *n = w->arg;
	struct time_sync *s = state_of(n);

	node_work_finished(n);
	s->save.running = false;
	if (s->save.status)
		log_event(LOG_WARN, "clock_file_failed", "reason=%s", log_quote(s->save.err.msg));
}

static void save_if_due(struct node *n, uint64_t now_ms)
{
	struct time_sync *s = state_of(n);
	struct clock_file file;
	bool stepped = llabs(s->time.reference - s->save.reference) > CLOCK_STEP_MS ||
		       llabs(s->time.floor - s->save.floor) > CLOCK_STEP_MS;

	if (s->save.running || node_is_detached(n) || disk_monitor_level(n) >= PRESSURE_READONLY ||
	    (now_ms < s->save.due_ms && !stepped))
		return;
	file.reference_ms = cluster_time_reference_ms(&s->time);
	file.ceiling = time_sync_lamport_ceiling(n);
	file.floor_ms = s->time.floor ? now_ms + (uint64_t)s->time.floor : 0;
	clock_file_encode(&file, s->save.bytes);
	s->save.reference = s->time.reference;
	s->save.floor = s->time.floor;
	s->save.due_ms = now_ms + SAVE_INTERVAL_MS;
	s->save.running = true;
	s->save.work = (struct disk_work){ .run = write_file, .done = on_file_written, .arg = n };
	node_work_submit(n, &s->save.work);
}

static int read_file(struct disk *disk, struct clock_file *file, struct err *e)
{
	uint8_t bytes[CLOCK_FILE_SIZE];
	struct disk_file *f;
	size_t got;
	int rv = disk->ops->open(disk, "clock", DISK_READ, &f, e);

	if (rv)
		return rv;
	rv = disk->ops->pread(f, bytes, CLOCK_FILE_SIZE, 0, &got, e);
	disk->ops->close(f);
	return rv ? rv : clock_file_decode(file, bytes, got, e);
}

static uint64_t newest_record_ms(const struct node *n)
{
	uint64_t ms = 0;
	uint32_t i;

	for (i = 0; i < node_shard_count(n); i++)
		if (shard_is_healthy(node_shard(n, i)) &&
		    store_meta(shard_store(node_shard(n, i)))->last_time_ms > ms)
			ms = store_meta(shard_store(node_shard(n, i)))->last_time_ms;
	return ms;
}

void time_sync_load(struct node *n)
{
	struct time_sync *s = state_of(n);
	struct clock_file file = { 0 };
	struct err e = { 0 };
	int rv = read_file(node_env(n)->disk, &file, &e);
	uint64_t saved_ms = rv ? newest_record_ms(n) : file.reference_ms;

	if (!rv)
		raise_ceiling(s, file.ceiling);
	else if (rv != ERR_NOT_FOUND)
		log_event(LOG_WARN, "clock_file_failed", "reason=%s", log_quote(e.msg));
	if (file.floor_ms)
		s->time.floor = (int64_t)(file.floor_ms - s->opened_ms);
	if (saved_ms && saved_ms <= CLOCK_UNIX_MAX_MS)
		cluster_time_restore(&s->time, saved_ms,
				     node_config(n)->max_downtime_ms + SAVE_INTERVAL_MS);
	start_round(n);
}

/* ---- status ------------------------------------------------------------------------- */

static void report_status(struct time_sync *s, uint64_t now_ms)
{
	const char *suspension = cluster_time_suspension(&s->time);
	int64_t skew = cluster_time_skew_ms(&s->time);
	bool skewed = llabs(skew) > TIME_AGREEMENT_MS;

	if (llabs(skew) > CLOCK_STEP_MS)
		s->skewed_ms = now_ms;
	metric_set(M_CLOCK_SKEW, ((uint64_t)llabs(skew) + 500) / 1000);
	metric_set(M_CLOCK_SUSPENDED, suspension != NULL);
	if (s->peers && !s->time.confirmed && now_ms - s->opened_ms < STARTUP_GRACE_MS)
		return;
	if (skewed && !s->logged_skew)
		log_event(LOG_WARN, "clock_skewed", "skew_ms=%" PRId64, skew);
	if (suspension && !s->logged_suspension)
		log_event(LOG_WARN, "expiry_suspended", "skew_ms=%" PRId64 " reason=%s resume=%s",
			  skew, log_quote(suspension),
			  "\"correct the clock or, if it is right, run: quipuctl clock accept\"");
	if (!suspension && s->logged_suspension)
		log_event(LOG_INFO, "expiry_resumed", "skew_ms=%" PRId64, skew);
	s->logged_skew = skewed;
	s->logged_suspension = suspension != NULL;
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	struct time_sync *s = state_of(n);

	cluster_time_update(&s->time);
	if (now_ms >= s->round.started_ms + TIME_POLL_MS && !node_is_detached(n))
		start_round(n);
	report_status(s, now_ms);
	if (!node_is_worker(n))
		save_if_due(n, now_ms);
}

struct clock *node_clock(struct node *n)
{
	return &state_of(n)->time.clock;
}

void node_time_info(struct node *n, struct node_time_info *out)
{
	struct cluster_time *t = &state_of(n)->time;
	bool in_grace = state_of(n)->peers && node_now_ms(n) < state_of(n)->grace_end_ms;

	*out = (struct node_time_info){ .system_ms = clock_wall_ms(t->system),
					.cluster_ms = clock_wall_ms(&t->clock),
					.expiry_ms = clock_expiry_ms(&t->clock),
					.skew_ms = cluster_time_skew_ms(t),
					.has_peers = state_of(n)->peers != 0,
					.has_majority = t->has_majority || in_grace,
					.suspension = cluster_time_suspension(t) };
}

int node_time_accept(struct node *n, struct err *e)
{
	struct cluster_time *t = &state_of(n)->time;
	int64_t skew = cluster_time_skew_ms(t);

	if (t->has_majority && llabs(skew) > TIME_AGREEMENT_MS)
		return err_set(e, ERR_INVALID,
			       "cannot accept the system clock: it differs by %" PRId64
			       " s from the time that a majority of the nodes agrees on",
			       skew / 1000);
	log_event(LOG_INFO, "clock_accepted", "skew_ms=%" PRId64, skew);
	cluster_time_confirm(t, cluster_time_system_offset(t));
	update_membership(n);
	on_tick(n, clock_ms(t->system));
	return 0;
}

uint64_t node_file_cutoff_ms(struct node *n, uint64_t age_ms)
{
	struct time_sync *s = state_of(n);
	uint64_t expiry_ms = clock_expiry_ms(&s->time.clock);

	if (s->skewed_ms && clock_ms(s->time.system) - s->skewed_ms < age_ms)
		return 0;
	return expiry_ms > age_ms ? expiry_ms - age_ms : 0;
}

/* ---- lifecycle ---------------------------------------------------------------------- */

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.tick = on_tick,
	.close = on_close,
};

struct time_sync *time_sync_create(struct node *n)
{
	struct time_sync *state = xcalloc(1, sizeof *state);

	cluster_time_init(&state->time, node_env(n)->clock);
	state->opened_ms = state->ceiling_ms = node_now_ms(n);
	state->save.disk = node_env(n)->disk;
	node_register(n, &handlers, n);
	node_register_worker_message(n, MSG_TIME_REQUEST, WORKER_ROLES, handle_request, n);
	node_register_message(n, MSG_TIME_RESPONSE, handle_response, n);
	return state;
}
