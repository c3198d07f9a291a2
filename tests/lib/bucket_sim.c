/* A simulated bucket with fault injection. See bucket_sim.h. */
#include "tests/lib/bucket_sim.h"
#include "base/alloc.h"
#include "base/minmax.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define DELAY_MAX_US 30000
#define SLOW_DELAY_MAX_US 4000000

static struct bucket_sim_connection *to_connection(struct bucket *b)
{
	return (struct bucket_sim_connection *)(void *)b;
}

static bool strikes(struct bucket *bucket, enum bucket_fault fault)
{
	struct bucket_sim *b = to_connection(bucket)->sim;
	bool hit = to_connection(bucket)->node && b->fault == fault &&
		   (fault == BUCKET_DOWN || !rand_below(&b->rand, 3));

	b->n_faults += hit;
	return hit;
}

static int maybe_fail(struct bucket *b, struct err *e)
{
	return strikes(b, BUCKET_DOWN) || strikes(b, BUCKET_FLAKY) ?
		       err_set(e, ERR_UNAVAILABLE, "injected failure") :
		       0;
}

static struct bucket_sim_object *find(const struct bucket_sim *b, const char *name)
{
	for (size_t i = 0; i < b->n; i++)
		if (!strcmp(b->objects[i].name, name))
			return &b->objects[i];
	return NULL;
}

static void flip_bit(struct bucket_sim *b, uint8_t *p, size_t n)
{
	p[rand_below(&b->rand, n)] ^= 1;
}

static int on_get(struct bucket *bucket, const char *name, uint64_t offset, size_t n,
		  struct buf *out, struct err *e)
{
	struct bucket_sim *b = to_connection(bucket)->sim;
	const struct bucket_sim_object *o = find(b, name);

	if (maybe_fail(bucket, e))
		return ERR_UNAVAILABLE;
	if (!o || offset >= o->content.len)
		return err_set(e, ERR_NOT_FOUND, "object %s does not exist", name);
	n = min_u64(n, o->content.len - offset);
	buf_put(out, o->content.data + offset, n);
	if (strikes(bucket, BUCKET_WRONG_READS))
		flip_bit(b, out->data + out->len - n, n);
	else if (strikes(bucket, BUCKET_WRONG_READS))
		out->len--;
	b->n_gets += to_connection(bucket)->node != 0;
	return 0;
}

static int on_put(struct bucket *bucket, const char *name, uint64_t size, bucket_source_fn *source,
		  void *arg, struct err *e)
{
	struct bucket_sim *b = to_connection(bucket)->sim;
	struct bucket_sim_object o = { .stored_us = b->sim->now_us };
	int rv = maybe_fail(bucket, e);

	AZ(find(b, name)); /* A name is never reused. */
	while (!rv && o.content.len < size)
		rv = source(arg, &o.content, e);
	if (rv || strikes(bucket, BUCKET_LOST_WRITES)) {
		buf_release(&o.content);
		return rv;
	}
	if (strikes(bucket, BUCKET_LOST_WRITES))
		flip_bit(b, o.content.data, o.content.len);
	snprintf(o.name, sizeof o.name, "%s", name);
	ARRAY_MAKE_ROOM(b->objects, b->n, b->cap, 64);
	b->objects[b->n++] = o;
	b->n_puts++;
	return maybe_fail(bucket, e);
}

static int on_remove(struct bucket *bucket, const char *name, struct err *e)
{
	struct bucket_sim *b = to_connection(bucket)->sim;
	struct bucket_sim_object *o = find(b, name);

	if (b->sim->now_us < b->refuses_deletes_until_us)
		return err_set(e, ERR_UNAVAILABLE, "the bucket refuses deletions");
	if (maybe_fail(bucket, e))
		return ERR_UNAVAILABLE;
	if (o) {
		buf_release(&o->content);
		*o = b->objects[--b->n];
		b->n_removed++;
	}
	return maybe_fail(bucket, e);
}

static int on_list(struct bucket *bucket, const char *directory, bucket_list_fn *cb, void *arg,
		   struct err *e)
{
	const struct bucket_sim *b = to_connection(bucket)->sim;
	size_t n = strlen(directory);

	if (maybe_fail(bucket, e))
		return ERR_UNAVAILABLE;
	for (size_t i = 0; i < b->n; i++)
		if (!strncmp(b->objects[i].name, directory, n) &&
		    cb(arg, b->objects[i].name + n + 1, e))
			return e->code;
	return 0;
}

/* ---- Jobs -------------------------------------------------------------------------------- */

struct job {
	struct bucket_sim_connection *connection;
	struct disk_work *work;
	unsigned generation;
	bool has_run;
};

static void advance_job(void *arg);

static void schedule(struct job *job)
{
	struct bucket_sim *b = job->connection->sim;
	uint64_t max_us = b->fault == BUCKET_SLOW ? SLOW_DELAY_MAX_US : DELAY_MAX_US;

	sim_after(b->sim, job->connection->node, rand_below(&b->rand, max_us), advance_job, job);
}

static void advance_job(void *arg)
{
	struct job *job = arg;
	bool is_current = job->generation == *job->connection->generation;

	if (is_current && !job->has_run) {
		job->has_run = true;
		job->work->run(job->work);
		schedule(job);
		return;
	}
	if (is_current)
		job->work->done(job->work);
	free(job);
}

static void on_work(struct bucket *bucket, struct disk_work *w)
{
	struct bucket_sim_connection *c = to_connection(bucket);
	struct job *job;

	if (!c->node) {
		w->run(w);
		w->done(w);
		return;
	}
	job = xmalloc(sizeof *job);
	*job = (struct job){ .connection = c, .work = w, .generation = *c->generation };
	schedule(job);
}

void bucket_sim_connect(struct bucket_sim *b, struct bucket_sim_node *out, int node,
			const unsigned *generation)
{
	static const struct bucket_ops ops = { on_get, on_put, on_remove, on_list, on_work };

	for (unsigned i = 0; i < TIER_BUCKETS; i++) {
		out->connections[i] =
			(struct bucket_sim_connection){ { &ops }, b, node, generation };
		out->buckets[i] = &out->connections[i].bucket;
	}
}

void bucket_sim_init(struct bucket_sim *b, struct sim *sim, uint64_t seed)
{
	*b = (struct bucket_sim){ .sim = sim };
	rand_seeded(&b->rand, seed);
}

void bucket_sim_release(struct bucket_sim *b)
{
	while (b->n)
		buf_release(&b->objects[--b->n].content);
	free(b->objects);
}

/* ---- Reading for the checker ------------------------------------------------------------- */

static void on_loaded(void *failure, uint64_t, const struct err *error)
{
	if (error)
		*(struct err *)failure = *error;
}

int bucket_sim_read(struct bucket_sim *b, struct store *store,
		    int (*read)(void *arg, struct err *e), void *arg, struct err *e)
{
	struct bucket_sim_node checker;
	struct err failure = { 0 };
	struct tier_cache *cache;
	int rv;

	bucket_sim_connect(b, &checker, 0, NULL);
	cache = tier_cache_new(
		&(struct tier_cache_config){ checker.buckets, 64 << 20, on_loaded, &failure });
	store_set_tier_cache(store, cache);
	while ((rv = read(arg, e)) == ERR_AGAIN && !failure.code)
		continue;
	store_set_tier_cache(store, NULL);
	tier_cache_free(cache);
	return failure.code ? (*e = failure).code : rv;
}

struct log_read {
	struct store *store;
	uint64_t next;
	bool (*cb)(void *arg, const struct record *r);
	void *arg;
};

static bool on_record(void *arg, const struct record *r)
{
	struct log_read *l = arg;

	l->next = r->offset + 1;
	return l->cb(l->arg, r);
}

static int continue_log(void *arg, struct err *e)
{
	struct log_read *l = arg;

	return store_read(l->store, l->next, UINT32_MAX, on_record, l, e);
}

int bucket_sim_read_log(struct bucket_sim *b, struct store *store,
			bool (*cb)(void *arg, const struct record *r), void *arg, struct err *e)
{
	struct log_read l = { store, store_trim_offset(store), cb, arg };

	return bucket_sim_read(b, store, continue_log, &l, e);
}
