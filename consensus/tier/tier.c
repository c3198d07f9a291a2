/* Schedules the jobs of tiered storage, and proposes their outcomes. See tier.h.
 *
 * A job owns all the data that it uses on the bucket's thread. The node does not wait for it when
 * it stops, and the shard may have changed in any way when it ends. */
#include "consensus/tier/tier.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/client/rpc.h"
#include "consensus/replica/scrub.h"
#include "consensus/runtime/cold_read.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"
#include "consensus/tier/sweep.h"
#include "log/store/files.h"
#include "log/store/tier.h"
#include "log/tier/segment_object.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define POLL_MS 500 /* between two searches for a job in a shard that had none */
#define RETRY_MIN_MS 500
#define RETRY_MAX_MS 30000
#define COMMIT_ATTEMPTS_MAX 50 /* one per tick, while the shard is busy */
#define READ_RETRY_MS 1000
#define SWEEP_PERIODS 30	 /* scan periods between sweeps if no object has become obsolete */
#define FAILURE_MEMORY_MS 600000 /* A failed read that is not repeated counts for this long. */
#define JOB_SLOW_MS 60000	 /* A job that takes longer counts as failing. */
#define LOG_INTERVAL_MS 10000

enum job_kind { JOB_NONE, JOB_UPLOAD, JOB_EVICT, JOB_SWEEP, JOB_KINDS };

struct job {
	enum job_kind kind;
	struct disk_work work;
	struct bucket *bucket;
	struct disk *disk;
	uint32_t shard, min_block_bytes;
	uint64_t term, started_ms;
	struct tier_marker marker;
	struct tier_object object;
	int status;
	struct err err;

	/* An upload reads a local segment in `dir`, compacts the `old` object, or has `content`. */
	char dir[32];
	struct compaction *compaction;
	struct tier_object old;
	struct buf content;
	struct shard_call call;
	unsigned commit_attempts;
	bool commit_is_due;

	struct sweep sweep;
	uint64_t erased_end; /* tier_shard.wanted_end at the start of the sweep */
};

struct tier_shard {
	uint64_t next_ms; /* the earliest time of the next search for a job */
	/* By kind of job, so that one that keeps failing does not hold up the others. */
	struct backoff {
		uint64_t since_ms, retry_ms, until_ms; /* 0 if the latest job succeeded */
	} backoffs[JOB_KINDS];
	uint64_t n_sampled; /* see sweep.first_sample */
	uint64_t swept_ms, swept_garbage;
	uint64_t wanted_end, swept_end;	      /* arguments of tier_deletions_done() */
	uint64_t postponed_end, postponed_ms; /* see tier_postponed_end(), and since when */
	uint64_t unreadable; /* the number of an object that could not be evicted */
	uint64_t n_missing;  /* objects that the latest sweep did not find */
};

struct tier {
	struct node *node;
	struct tier_cache *cache;
	struct job job;
	uint32_t next_shard;
	uint64_t read_retry_ms, log_ms;
	struct outage {
		uint64_t first_ms, last_ms; /* of the consecutive failures, or 0 */
	} outages[TIER_ACTIVITIES];
	struct tier_shard shards[SHARDS_MAX];
};

static struct tier *tier_of(const struct node *n)
{
	return node_modules(n)->tier;
}

static struct bucket *writer_of(const struct tier *t)
{
	return node_env(t->node)->buckets ? node_env(t->node)->buckets[TIER_BUCKET_WRITER] : NULL;
}

int tier_read_object(struct node *n, const struct tier_object *o, void *p, size_t len,
		     uint64_t offset, struct err *e)
{
	return tier_cache_read(tier_of(n)->cache, o, p, len, offset, e);
}

uint64_t tier_cutoff_ms(const struct node *n)
{
	uint64_t now_ms = clock_expiry_ms(node_env(n)->clock);

	return writer_of(tier_of(n)) ? now_ms - min_u64(now_ms, node_config(n)->tier.age_ms) : 0;
}

uint64_t tier_postponed_end(const struct node *n, uint32_t shard)
{
	const struct tier_shard *ts = &tier_of(n)->shards[shard];
	uint64_t delay_ms = SWEEP_PERIODS * node_config(n)->retention.period_ms;

	return node_now_ms(n) - ts->postponed_ms < delay_ms ? ts->postponed_end : 0;
}

/* ---- Failures ---------------------------------------------------------------------------- */

static void report_failure(struct tier *t, const char *activity, const struct err *error)
{
	metric_add(M_TIER_ERRORS, 1);
	if (node_now_ms(t->node) < t->log_ms)
		return;
	t->log_ms = node_now_ms(t->node) + LOG_INTERVAL_MS;
	log_event(LOG_WARN, "tier_failed", "activity=%s reason=%s", activity,
		  log_quote(error->msg));
}

void tier_report(struct node *n, enum tier_activity activity, const struct err *error)
{
	struct outage *outage = &tier_of(n)->outages[activity];
	uint64_t now_ms = node_now_ms(n);

	if (!error) {
		*outage = (struct outage){ 0 };
		return;
	}
	*outage = (struct outage){ outage->first_ms ? outage->first_ms : now_ms, now_ms };
	report_failure(tier_of(n), activity == TIER_READING ? "read" : "scan", error);
}

static void update_gauges(struct tier *t, uint64_t now_ms)
{
	uint64_t since_ms = now_ms, n_missing = 0;

	for (struct outage *outage = t->outages; outage < t->outages + TIER_ACTIVITIES; outage++) {
		if (now_ms - outage->last_ms > FAILURE_MEMORY_MS)
			*outage = (struct outage){ 0 };
		if (outage->first_ms)
			since_ms = min_u64(since_ms, outage->first_ms);
	}
	for (uint32_t i = 0; i < node_shard_count(t->node); i++) {
		for (unsigned kind = 0; kind < JOB_KINDS; kind++)
			if (t->shards[i].backoffs[kind].since_ms)
				since_ms = min_u64(since_ms, t->shards[i].backoffs[kind].since_ms);
		if (node_leads(t->node, i))
			n_missing += t->shards[i].n_missing;
	}
	if (t->job.kind && now_ms - t->job.started_ms > JOB_SLOW_MS)
		since_ms = min_u64(since_ms, t->job.started_ms);
	metric_set(M_TIER_FAILING, (now_ms - since_ms) / 1000);
	metric_set(M_TIER_MISSING, n_missing);
}

/* ---- Jobs -------------------------------------------------------------------------------- */

static void start_next_job(struct tier *t);

static void release_job(struct job *job)
{
	compaction_free(job->compaction);
	buf_release(&job->content);
	sweep_release(&job->sweep);
	job->kind = JOB_NONE;
}

/* Gives up without having learned anything about the bucket. */
static void abandon_job(struct tier *t)
{
	t->shards[t->job.shard].next_ms = node_now_ms(t->node) + RETRY_MIN_MS;
	release_job(&t->job);
}

static void finish_job(struct tier *t)
{
	struct backoff *b = &t->shards[t->job.shard].backoffs[t->job.kind];
	uint64_t now_ms = node_now_ms(t->node);
	uint64_t retry_ms = min_u64(max_u64(2 * b->retry_ms, RETRY_MIN_MS), RETRY_MAX_MS);

	if (t->job.status)
		report_failure(t, "write", &t->job.err);
	*b = t->job.status ? (struct backoff){ b->since_ms ? b->since_ms : now_ms, retry_ms,
					       now_ms + retry_ms } :
			     (struct backoff){ 0 };
	release_job(&t->job);
	start_next_job(t);
}

static struct job *new_job(struct tier *t, struct shard *s, enum job_kind kind)
{
	t->job = (struct job){ .kind = kind,
			       .bucket = writer_of(t),
			       .disk = node_env(t->node)->disk,
			       .shard = s->id,
			       .min_block_bytes = node_config(t->node)->tier.min_block_bytes,
			       .term = s->term,
			       .started_ms = node_now_ms(t->node) };
	return &t->job;
}

static void submit_job(struct tier *t, void (*run)(struct disk_work *w),
		       void (*done)(struct disk_work *w))
{
	AN(t->job.bucket);
	t->job.work = (struct disk_work){ .run = run, .done = done, .arg = t };
	t->job.bucket->ops->work(t->job.bucket, &t->job.work);
}

/* Returns the store of the job's shard, or abandons the job. */
static struct store *resume_job(struct tier *t)
{
	struct shard *s = node_shard(t->node, t->job.shard);

	if (!node_is_halted(t->node) && !node_is_stopping(t->node) && shard_is_healthy(s) &&
	    (t->job.kind != JOB_UPLOAD || (s->role == RAFT_GROUP_LEADER && s->term == t->job.term)))
		return shard_store(s);
	abandon_job(t);
	return NULL;
}

/* ---- Uploading --------------------------------------------------------------------------- */

static void propose(struct tier *t, enum retain_op op,
		    void (*cb)(struct shard_call *c, int status, const struct fsm_result *r))
{
	struct bytes object = tier_object_bytes(&t->job.object);
	struct system_cmd cmd = { SYSTEM_CMD_RETAIN,
				  .retain = { op, .bytes = object.data,
					      .bytes_len = (uint32_t)object.len } };

	t->job.call = (struct shard_call){ .cb = cb, .arg = t };
	node_propose_system(t->node, t->job.shard, &cmd, &t->job.call);
}

static void run_upload(struct disk_work *w)
{
	struct job *job = container_of(w, struct job, work);
	struct tier_object *o = &job->object;

	job->status = tier_check_marker(job->bucket, job->marker, &job->err);
	if (job->status)
		return;
	if (o->kind == TIER_TILE)
		job->status = tier_upload(job->bucket, o, job->min_block_bytes / 4,
					  tier_read_buffer, &job->content, &job->err);
	else if (job->compaction)
		job->status = tier_compact_segment(job->bucket, job->disk, &job->old,
						   job->compaction, o, &job->err);
	else
		job->status = tier_upload_segment(job->bucket, job->disk, job->dir, o,
						  job->min_block_bytes, &job->err);
	if (job->status)
		return;
	/* A mount may have gone meanwhile. The marker and the object must be in the same place. */
	if (job->marker.number) {
		job->status = tier_check_marker(job->bucket, job->marker, &job->err);
		return;
	}
	job->marker.number = o->number;
	job->status = tier_put_marker(job->bucket, job->marker, &job->err);
	if (!job->status)
		job->status = tier_get_block(job->bucket, o, o->n_blocks - 1, &job->content,
					     &job->err);
}

static void on_committed(struct shard_call *c, int status, const struct fsm_result *r)
{
	struct tier *t = c->arg;
	const struct tier_object *o = &t->job.object;

	if (status == ERR_BUSY && ++t->job.commit_attempts < COMMIT_ATTEMPTS_MAX) {
		t->job.commit_is_due = true;
		return;
	}
	if (status || r->status) {
		abandon_job(t);
		return;
	}
	metric_add(M_TIER_WRITTEN_BYTES, o->bytes);
	log_event(LOG_INFO, "tier_uploaded",
		  "object=%s kind=%s base=%" PRIu64 " end=%" PRIu64 " generation=%u bytes=%" PRIu64,
		  o->name, o->kind == TIER_TILE ? "hashes" : "segment", o->base, o->end,
		  o->generation, o->bytes);
	finish_job(t);
}

static bool is_open(struct store *store, const struct tier_object *o)
{
	struct tier_state state = store_tier_state(store);

	return state.open_kind == o->kind && state.open_base == o->base;
}

static void on_uploaded(struct disk_work *w)
{
	struct tier *t = w->arg;
	struct job *job = &t->job;
	struct store *store = resume_job(t);

	if (!store)
		return;
	if (!is_open(store, &job->object)) {
		abandon_job(t);
		return;
	}
	if (!job->status) {
		propose(t, RETAIN_UPLOADED, on_committed);
		return;
	}
	if (job->compaction && !job->object.n_blocks && tier_is_lost(job->status)) {
		t->shards[job->shard].postponed_end = job->object.end;
		t->shards[job->shard].postponed_ms = node_now_ms(t->node);
	}
	if (job->status == ERR_FORMAT)
		store_rewrite_index(store, job->object.base, &job->err);
	else if (job->status == ERR_CORRUPT && !job->compaction)
		scrub_mark_suspect(node_shard(t->node, job->shard));
	finish_job(t);
}

static void on_numbered(struct shard_call *c, int status, const struct fsm_result *r)
{
	struct tier *t = c->arg;
	struct job *job = &t->job;
	struct store *store = resume_job(t);
	struct tier_state state;

	if (!store)
		return;
	if (status || r->status || !is_open(store, &job->object)) {
		abandon_job(t);
		return;
	}
	state = store_tier_state(store);
	job->marker = store_tier_marker(store);
	job->object.number = state.number;
	tier_object_set_name(&job->object, job->shard, state.home);
	memcpy(job->dir, store_files(store).dir, sizeof job->dir);
	if (job->object.kind == TIER_TILE)
		store_read_tile(store, &job->object, &job->content);
	else if (store_get_object(store, TIER_SEGMENT, job->object.base, &job->old))
		job->compaction = store_remote_compaction(store, job->old.base, TIER_SCRATCH_DIR);
	submit_job(t, run_upload, on_uploaded);
}

static bool start_upload(struct tier *t, struct shard *s)
{
	struct store *store = shard_store(s);
	struct tier_object o;

	if (s->role != RAFT_GROUP_LEADER || disk_monitor_shard_level(s) >= PRESSURE_READONLY)
		return false;
	/* The files that could not be evicted can replace their object. */
	if (store_next_eviction(store, &o) && o.number == t->shards[s->id].unreadable &&
	    o.generation == store_target_generation(store, o.base))
		o.n_blocks = 0;
	else if (!store_next_upload(store, tier_cutoff_ms(t->node),
				    tier_postponed_end(t->node, s->id), &o))
		return false;
	new_job(t, s, JOB_UPLOAD)->object = o;
	propose(t, RETAIN_UPLOAD, on_numbered);
	return true;
}

/* ---- Evicting ---------------------------------------------------------------------------- */

/* The leader has verified all of the object. This shows that this node uses the same bucket. */
static void run_probe(struct disk_work *w)
{
	struct job *job = container_of(w, struct job, work);

	job->status = tier_get_block(job->bucket, &job->object, job->object.n_blocks - 1,
				     &job->content, &job->err);
}

static void on_probed(struct disk_work *w)
{
	struct tier *t = w->arg;
	struct job *job = &t->job;
	struct store *store = resume_job(t);

	if (!store)
		return;
	if (!job->status)
		store_evict(store, &job->object);
	else if (tier_is_lost(job->status))
		t->shards[job->shard].unreadable = job->object.number;
	finish_job(t);
}

static bool start_eviction(struct tier *t, struct shard *s)
{
	struct tier_object o;

	if (!store_next_eviction(shard_store(s), &o))
		return false;
	new_job(t, s, JOB_EVICT)->object = o;
	submit_job(t, run_probe, on_probed);
	return true;
}

/* ---- Sweeping ---------------------------------------------------------------------------- */

static void run_sweep(struct disk_work *w)
{
	struct job *job = container_of(w, struct job, work);

	job->status = tier_clear_scratch(job->disk, &job->err);
	if (job->status)
		return;
	job->status = tier_check_marker(job->bucket, job->marker, &job->err);
	/* The marker may have been lost together with objects, which must be reported. */
	if (job->status == ERR_CONFIG)
		sweep_list(&job->sweep, job->bucket, &(struct err){ 0 });
	if (!job->status)
		job->status = sweep_run(&job->sweep, job->bucket, &job->err);
	if (!job->status)
		job->status = tier_check_marker(job->bucket, job->marker, &job->err);
}

static void on_swept(struct disk_work *w)
{
	struct tier *t = w->arg;
	struct job *job = &t->job;
	struct tier_shard *ts = &t->shards[job->shard];
	struct store *store = resume_job(t);

	if (!store)
		return;
	if (job->sweep.listed)
		ts->n_missing = sweep_report_missing(&job->sweep, store);
	/* A damaged object stays in the sample, so that its alert lasts. */
	if (job->sweep.listed && !job->sweep.has_damaged_sample)
		ts->n_sampled += SWEEP_SAMPLES;
	if (!job->status) {
		ts->swept_ms = node_now_ms(t->node);
		ts->swept_garbage = job->sweep.state.n_garbage;
		ts->swept_end = job->erased_end;
	}
	finish_job(t);
}

/* Any replica may sweep, however far it lags, because an obsolete object stays obsolete. */
static bool start_sweep(struct tier *t, struct shard *s)
{
	const struct tier_shard *ts = &t->shards[s->id];
	struct tier_state state = store_tier_state(shard_store(s));
	uint64_t age_ms = ts->swept_ms ? node_now_ms(t->node) - ts->swept_ms : UINT64_MAX;
	uint64_t periods = ts->swept_garbage != state.n_garbage || ts->n_missing ? 1 :
										   SWEEP_PERIODS;
	bool is_due = s->role == RAFT_GROUP_LEADER &&
		      age_ms >= periods * node_config(t->node)->retention.period_ms;
	struct job *job;

	if (!state.home || (!is_due && ts->wanted_end == ts->swept_end))
		return false;
	job = new_job(t, s, JOB_SWEEP);
	job->marker = store_tier_marker(shard_store(s));
	job->erased_end = ts->wanted_end;
	job->sweep.shard = s->id;
	job->sweep.is_current = s->role == RAFT_GROUP_LEADER;
	job->sweep.first_sample = ts->n_sampled;
	if (sweep_prepare(&job->sweep, shard_store(s), &job->err))
		abandon_job(t);
	else
		submit_job(t, run_sweep, on_swept);
	return true;
}

/* The sweep starts after every upload of this node that could contain the deleted payloads. */
bool tier_deletions_done(struct node *n, uint32_t shard, uint64_t end)
{
	struct store *store = shard_store(node_shard(n, shard));
	struct tier_shard *ts = &tier_of(n)->shards[shard];

	if (!store_deletions_done(store, end))
		return false;
	if (!store_tier_state(store).home)
		return true;
	ts->wanted_end = max_u64(ts->wanted_end, end);
	return ts->swept_end >= end;
}

/* ---- Scheduling -------------------------------------------------------------------------- */

static bool start_job(struct tier *t, struct shard *s, uint64_t now_ms)
{
	static bool (*const start[JOB_KINDS])(struct tier *t, struct shard *s) = {
		[JOB_UPLOAD] = start_upload, [JOB_EVICT] = start_eviction, [JOB_SWEEP] = start_sweep
	};

	for (unsigned kind = JOB_SWEEP; kind != JOB_NONE; kind--) {
		struct backoff *b = &t->shards[s->id].backoffs[kind];

		if (now_ms < b->until_ms)
			continue;
		if (shard_is_healthy(s) && start[kind](t, s))
			return true;
		*b = (struct backoff){ 0 }; /* The work that failed is no longer needed. */
	}
	return false;
}

static void start_next_job(struct tier *t)
{
	struct node *n = t->node;
	uint64_t now_ms = node_now_ms(n);

	if (!writer_of(t) || node_is_stopping(n) || node_is_halted(n))
		return;
	for (uint32_t i = 0; !t->job.kind && i < node_shard_count(n) && i < NODE_SHARDS_PER_TICK;
	     i++) {
		struct shard *s = node_shard(n, t->next_shard++ % node_shard_count(n));
		struct tier_shard *ts = &t->shards[s->id];

		if (now_ms >= ts->next_ms && !start_job(t, s, now_ms))
			ts->next_ms = now_ms + POLL_MS;
	}
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct tier *t = arg;

	if (t->job.commit_is_due) {
		t->job.commit_is_due = false;
		if (resume_job(t))
			propose(t, RETAIN_UPLOADED, on_committed);
	}
	start_next_job(t);
	if (now_ms < t->read_retry_ms)
		return;
	t->read_retry_ms = now_ms + READ_RETRY_MS;
	tier_cache_retry(t->cache);
	cold_read_resume_remote(t->node, 0);
	update_gauges(t, now_ms);
}

static void on_block_loaded(void *arg, uint64_t block_id, const struct err *error)
{
	struct tier *t = arg;

	if (node_is_halted(t->node))
		return;
	tier_report(t->node, TIER_READING, error);
	if (!error)
		cold_read_resume_remote(t->node, block_id);
}

static void on_close(void *arg)
{
	struct tier *t = arg;

	if (t->job.kind)
		release_job(&t->job);
	tier_cache_free(t->cache);
	free(t);
}

struct tier *tier_create(struct node *n)
{
	static const struct subsystem_ops ops = { .tick = on_tick, .close = on_close };
	struct bucket *const *buckets = node_env(n)->buckets;
	struct tier *t = xcalloc(1, sizeof *t);

	t->node = n;
	t->cache = tier_cache_new(&(struct tier_cache_config){
		buckets ? buckets + TIER_BUCKET_READERS : NULL, node_config(n)->tier.cache_bytes,
		on_block_loaded, t });
	cold_read_set_cache(n, t->cache);
	node_register(n, &ops, t);
	return t;
}
