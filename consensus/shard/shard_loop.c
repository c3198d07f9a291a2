/* Builds, runs and completes the jobs of shard loops, the threads that apply committed entries. */
#include "base/alloc.h"
#include "base/server/metric.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard_loop.h"
#include "consensus/shard/shard_threads.h"
#include "consensus/shard/shard_trace.h"

#include <inttypes.h>
#include <stdatomic.h>
#include <stdlib.h>

/* A job takes no further entry once it has reached one of these limits. They bound the time for
 * which reads are postponed. */
#define JOB_ENTRIES_MAX 512
#define JOB_BYTES_MAX (512u << 10)
#define JOB_SHARD_ENTRIES_MAX 32
#define JOB_RECORDS_MAX 1024 /* that are kept for subscribers */

struct job_entry {
	struct shard *shard; /* NULL if the entry was skipped or its replica has been closed */
	struct entry *entry;
	bool needs_results, needs_keys;
	/* Set when the entry is applied. */
	struct err *error;
	uint64_t first_offset;
	unsigned n_commands;
	size_t results_at, outputs_at, data_at, keys_at, n_keys; /* in the loop's buffers */
	size_t kept_at, n_kept;					 /* likewise */
};

struct shard_loop {
	/* Used by the main loop. */
	struct node *node;
	unsigned index;
	struct list queue; /* shards, in the order in which jobs serve them */
	struct job_entry *completing;
	bool busy;
	/* While this is set, the following fields belong to the loop's thread. */
	atomic_bool running;
	struct job_entry job[JOB_ENTRIES_MAX + 1]; /* grouped by shard; a zeroed entry follows */
	unsigned n_entries;
	struct buf results, outputs, data, keys; /* of the job */
	struct buf kept;			 /* its records for subscribers */
	struct store_caches caches;
	struct buf result_data; /* of the entry that is being applied */
	struct record *records; /* likewise */
};

struct shard_loops {
	unsigned count;
	struct shard_loop loop[];
};

/* ---- Applying, on the thread that owns the loop's state ---------------------------------- */

static bool entry_contains(struct entry *e, const uint8_t *p, uint32_t len)
{
	return !len || (uintptr_t)p - (uintptr_t)entry_payload(e) < e->len;
}

/* A record is kept only if all of its data is in the entry, which lasts as long as the job. */
static void report_record(struct shard_loop *l, struct job_entry *j, const struct record *r)
{
	if (j->n_kept == j->n_keys && l->kept.len < JOB_RECORDS_MAX * sizeof *r &&
	    !(r->flags & (RECORD_MOVED | RECORD_REDACTED)) &&
	    entry_contains(j->entry, r->payload, r->payload_len) &&
	    entry_contains(j->entry, r->headers, r->headers_len)) {
		buf_put(&l->kept, r, sizeof *r);
		j->n_kept++;
	}
	buf_put(&l->keys, &r->key, sizeof r->key);
	j->n_keys++;
}

static int apply_commands(struct shard_loop *l, struct job_entry *j, struct err *err)
{
	struct fsm *m = &j->shard->fsm;
	int rv;

	buf_reserve(&l->results, BATCH_COMMANDS_MAX * sizeof *m->results);
	buf_reserve(&l->outputs, BATCH_COMMANDS_MAX * sizeof *m->outputs);
	m->results = (void *)(l->results.data + l->results.len);
	m->outputs = (void *)(l->outputs.data + l->outputs.len);
	m->recs = l->records;
	m->result_data = &l->result_data;
	m->event_keys = j->needs_keys ? &j->shard->event_keys : NULL;
	rv = fsm_apply(m, j->entry, &j->n_commands, err);
	if (rv)
		return rv;
	if (j->needs_results) {
		l->results.len += j->n_commands * sizeof *m->results;
		l->outputs.len += j->n_commands * sizeof *m->outputs;
		buf_put(&l->data, l->result_data.data, l->result_data.len);
	}
	for (unsigned i = 0; j->needs_keys && i < m->n_recs; i++)
		if (m->recs[i].n)
			report_record(l, j, &m->recs[i]);
	return 0;
}

static int apply_by_type(struct shard_loop *l, struct job_entry *j, struct err *err)
{
	struct store *store = j->shard->store;
	struct entry *e = j->entry;

	switch (entry_payload(e)[0]) {
	case RAFT_GROUP_COMMAND:
		return apply_commands(l, j, err);
	case RAFT_GROUP_CHANGE:
		store_set_conf(store, e->index, entry_payload(e) + 1, e->len - 1);
		return store_append(store, e->term, e->index, NULL, 0, err);
	case RAFT_GROUP_BARRIER:
		return store_append(store, e->term, e->index, NULL, 0, err);
	default:
		return err_set(err, ERR_FORMAT,
			       "cannot apply shard %u index %" PRIu64 ": unknown entry type %d",
			       j->shard->id, e->index, entry_payload(e)[0]);
	}
}

static void apply_entry(struct shard_loop *l, struct job_entry *j)
{
	struct err err = { 0 };

	j->first_offset = store_meta(j->shard->store)->next_offset;
	j->results_at = l->results.len;
	j->outputs_at = l->outputs.len;
	j->data_at = l->data.len;
	j->keys_at = l->keys.len;
	j->kept_at = l->kept.len;
	err.code = apply_by_type(l, j, &err);
	if (err.code) {
		j->error = xmalloc(sizeof err);
		*j->error = err;
	}
}

void shard_loop_run(struct shard_loop *l)
{
	const struct shard *suspended = NULL;

	for (struct job_entry *j = l->job; j->entry; j++) {
		if (j->shard == suspended) {
			j->shard = NULL;
			continue;
		}
		apply_entry(l, j);
		/* The subsystems must see every phase of a slot move. */
		if (j->error || j->shard->fsm.events & FSM_EVENT_SLOTS)
			suspended = j->shard;
	}
	atomic_store(&l->running, false);
}

bool shard_loop_is_running(const struct shard_loop *l)
{
	return atomic_load(&l->running);
}

/* ---- Starting jobs ----------------------------------------------------------------------- */

static void clear_job(struct shard_loop *l)
{
	for (struct job_entry *j = l->job; j->entry; j++) {
		entry_unref(j->entry);
		free(j->error);
		*j = (struct job_entry){ 0 };
	}
	l->n_entries = 0;
	buf_clear(&l->results);
	buf_clear(&l->outputs);
	buf_clear(&l->data);
	buf_clear(&l->keys);
	buf_clear(&l->kept);
}

/* Takes over the reference to `e`. */
static void add_entry(struct shard *s, struct entry *e)
{
	struct job_entry *j = &s->loop->job[s->loop->n_entries++];

	j->shard = s;
	j->entry = e;
	j->needs_results = shard_has_proposals(s);
	j->needs_keys = s->subscribers > 0;
	if (s->traces)
		shard_trace_committed(s, e);
}

static bool job_has_room(const struct shard_loop *l, uint64_t bytes)
{
	return l->n_entries < JOB_ENTRIES_MAX && bytes < JOB_BYTES_MAX;
}

/* Returns false if the shard has no entry to apply. */
static bool add_committed_entries(struct shard *s, uint64_t *bytes)
{
	unsigned count = 0;
	struct entry *e;

	while (shard_is_healthy(s) && count < JOB_SHARD_ENTRIES_MAX &&
	       job_has_room(s->loop, *bytes) && (e = raft_group_unapplied_entry(s->group, count))) {
		add_entry(s, e);
		count++;
		*bytes += e->len;
		if (e->index == s->pause_index)
			break;
	}
	return count > 0;
}

static void start_job(struct shard_loop *l)
{
	struct shard_threads *threads = node_env(l->node)->shard_threads;
	struct list *last = l->queue.prev, *link = NULL;
	uint64_t bytes = 0;

	clear_job(l);
	while (link != last && job_has_room(l, bytes)) {
		link = list_pop(&l->queue);
		if (add_committed_entries(container_of(link, struct shard, loop_link), &bytes))
			list_append(&l->queue, link);
	}
	if (!l->n_entries)
		return;
	metric_add(M_SHARD_LOOP_JOBS, 1);
	l->busy = true;
	atomic_store(&l->running, true);
	threads->start(threads, l->index, l);
}

void shard_loops_start_jobs(struct shard_loops *all)
{
	for (struct shard_loop *l = all->loop; l < all->loop + all->count; l++)
		if (!l->busy && !list_empty(&l->queue))
			start_job(l);
}

void shard_loop_enqueue(struct shard *s)
{
	if (list_empty(&s->loop_link))
		list_append(&s->loop->queue, &s->loop_link);
}

/* ---- Completing jobs --------------------------------------------------------------------- */

/* The buffers may move while a job runs, so the pointers into them are set only now. */
static void attach_results(struct shard_loop *l, const struct job_entry *j,
			   struct applied_entry *out)
{
	struct fsm_result *results = (void *)(l->results.data + j->results_at);
	size_t at = j->data_at;

	for (unsigned i = 0; l->data.len && i < j->n_commands; i++) {
		results[i].data = l->data.data + at;
		at += results[i].len;
	}
	out->results = results;
	out->outputs = (const void *)(l->outputs.data + j->outputs_at);
	out->n_commands = j->n_commands;
}

struct applied_entry shard_loop_outcome(struct shard *s, struct entry *e)
{
	struct shard_loop *l = s->loop;
	struct job_entry *j = l->completing;
	struct applied_entry out;

	if (!j) {
		AZ(l->busy);
		clear_job(l);
		add_entry(s, entry_ref(e));
		j = l->job;
		apply_entry(l, j);
	}
	AN(j->entry == e);
	out = (struct applied_entry){
		.error = j->error,
		.first_offset = j->first_offset,
		.keys = j->n_keys ? (const void *)(l->keys.data + j->keys_at) : NULL,
		.n_keys = j->n_keys,
		.records = j->n_kept ? (const void *)(l->kept.data + j->kept_at) : NULL,
		.n_records = j->n_kept,
		.is_latest = j[1].shard != s,
	};
	if (j->needs_results && j->n_commands && !j->error)
		attach_results(l, j, &out);
	return out;
}

static void complete_job(struct shard_loop *l)
{
	for (struct job_entry *j = l->job; j->entry && !node_is_halted(l->node); j++) {
		l->completing = j;
		if (j->shard && shard_is_healthy(j->shard))
			raft_group_advance(j->shard->group, j->entry);
	}
	l->completing = NULL;
	l->busy = false;
	LIST_FOREACH(link, &l->queue)
		shard_schedule(container_of(link, struct shard, loop_link));
	node_request_poll(l->node); /* for the consumers */
}

void shard_loops_poll(struct shard_loops *all)
{
	for (struct shard_loop *l = all->loop; l < all->loop + all->count; l++)
		if (l->busy && !shard_loop_is_running(l))
			complete_job(l);
}

/* ---- Access from the main loop ----------------------------------------------------------- */

static void wait_for_job(void *loop)
{
	struct shard_loop *l = loop;
	const struct node_env *env;
	uint64_t start_us;

	if (!shard_loop_is_running(l))
		return;
	env = node_env(l->node);
	start_us = clock_us(env->clock);
	env->shard_threads->wait(env->shard_threads, l->index);
	metric_observe_us(M_SHARD_LOOP_WAIT_SECONDS, clock_us(env->clock) - start_us);
}

void shard_loops_wait(struct shard_loops *all)
{
	for (unsigned i = 0; i < all->count; i++)
		wait_for_job(&all->loop[i]);
}

void shard_loop_join(struct shard_loop *l)
{
	AZ(l->completing);
	wait_for_job(l);
	if (l->busy)
		complete_job(l);
}

struct fsm *shard_fsm(struct shard *s)
{
	wait_for_job(s->loop);
	return &s->fsm;
}

struct store *shard_store(const struct shard *s)
{
	wait_for_job(s->loop);
	return s->store;
}

struct store_caches *shard_loop_caches(struct shard_loop *l)
{
	wait_for_job(l);
	return &l->caches;
}

bool shard_loop_is_busy(const struct shard_loop *l)
{
	return l->busy;
}

bool shard_loops_busy(const struct shard_loops *all)
{
	for (unsigned i = 0; i < all->count; i++)
		if (all->loop[i].busy)
			return true;
	return false;
}

void shard_loop_remove(struct shard *s)
{
	wait_for_job(s->loop);
	for (struct job_entry *j = s->loop->job; j->entry; j++)
		if (j->shard == s)
			j->shard = NULL;
}

struct cache_sizes shard_loops_cache_usage(struct shard_loops *all)
{
	struct cache_sizes sum = { 0 };

	for (unsigned i = 0; i < all->count; i++) {
		struct cache_sizes used = store_caches_usage(shard_loop_caches(&all->loop[i]));

		sum.rows += used.rows;
		sum.log += used.log;
		sum.index += used.index;
	}
	return sum;
}

/* ---- Lifecycle --------------------------------------------------------------------------- */

struct shard_loops *shard_loops_new(struct node *n)
{
	const struct cache_sizes *total = &node_config(n)->store.cache;
	unsigned count = node_env(n)->shard_threads ? node_env(n)->shard_threads->count : 1;
	const struct cache_sizes share = { total->rows / count, total->log / count,
					   total->index / count };
	struct shard_loops *all = xcalloc(1, sizeof *all + count * sizeof all->loop[0]);

	all->count = count;
	for (unsigned i = 0; i < count; i++) {
		struct shard_loop *l = &all->loop[i];

		l->node = n;
		l->index = i;
		list_init(&l->queue);
		l->records = xcalloc(FSM_RECORDS_MAX, sizeof *l->records);
		store_caches_init(&l->caches, &share);
		l->caches.acquire = wait_for_job;
		l->caches.acquire_arg = l;
	}
	return all;
}

/* Placement can give a node shard numbers with a common divisor, so they are scattered by Fibonacci
 * hashing (Knuth, TAOCP volume 3, section 6.4). */
struct shard_loop *shard_loops_get(struct shard_loops *all, uint32_t shard)
{
	return &all->loop[(uint64_t)(shard * 0x9e3779b9u) * all->count >> 32];
}

void shard_loops_abandon(struct shard_loops *all)
{
	for (unsigned i = 0; i < all->count; i++) {
		atomic_store(&all->loop[i].running, false);
		clear_job(&all->loop[i]);
	}
}

void shard_loops_free(struct shard_loops *all)
{
	for (struct shard_loop *l = all->loop; l < all->loop + all->count; l++) {
		buf_release(&l->results);
		buf_release(&l->outputs);
		buf_release(&l->data);
		buf_release(&l->keys);
		buf_release(&l->kept);
		buf_release(&l->result_data);
		free(l->records);
	}
	free(all);
}
