/* The Kafka Fetch request.
 *
 * A fetch reads pages of records from its partitions in turn, and converts each page to one record
 * batch. It starts at a random partition, so that none starves when max_bytes is small.
 *
 * Only a shard's leader serves its partition. The local replica therefore shows whether there are
 * new records, and a long poll costs no query until there are. Each iteration of the event loop
 * compares one offset per watched shard, however many consumers wait. A fetch then considers
 * only the partitions that have changed. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/server/conf.h"
#include "base/server/metric.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/shard_set.h"
#include "gateway/kafka/quota.h"
#include "gateway/kafka/topic/record_batch.h"
#include "gateway/routing/router.h"
#include "log/store/tier.h"
#include "services/audit/audit.h"

#include <stdlib.h>

#define FETCH_BYTES_MAX (1u << 20) /* records in a response, unless the first one is larger */
#define FETCH_WAIT_MAX_MS 30000
#define FETCH_COLD_WAIT_MS 500	   /* for the bucket, whose download continues for the next fetch */
#define FETCH_READS_MAX 4	   /* concurrent queries of one fetch */
#define FETCH_ROOM_MIN (64u << 10) /* less space is not worth another query of a partition */
#define FETCH_PARTITION_HEADER 48  /* bytes before a partition's records, at most */
#define FETCH_CLIENT_THROTTLES 8   /* from this version on, the client waits (KIP-219) */

struct shard_state {
	struct list watchers; /* struct partition */
	uint64_t end;	      /* the end of the local log when the watchers were last woken */
	/* A new leader may not have applied all committed records yet. Its replica is known to be
	 * current once a query has succeeded in its epoch. */
	int32_t confirmed_epoch;
	uint64_t start; /* the first readable offset, according to the latest query */
};

struct kafka_fetcher {
	const struct kafka_env *env;
	struct list woken;  /* fetches whose shards have changed */
	unsigned n_fetches; /* in progress */
	struct shard_state shards[];
};

struct partition {
	struct fetch *fetch;
	struct list watch, pending;
	struct router_call *call; /* the query in flight, or NULL */
	size_t reserved;	  /* the part of the response that the query may fill */
	uint64_t read_ms;	  /* when it began */
	int32_t index, epoch;
	enum kafka_error error;
	uint64_t next; /* the offset to read next */
	size_t max_bytes;
	bool full;	/* the next record did not fit */
	bool caught_up; /* the latest query reached the end of the log */
	struct buf records;
};

struct fetch {
	struct kafka_request *request;
	struct kafka_fetcher *fetcher;
	struct list woken;
	struct list pending; /* partitions that may have records to read, in turn */
	size_t min_bytes, max_bytes;
	size_t bytes, reserved; /* sums over the partitions */
	unsigned reads;		/* queries in flight */
	uint64_t deadline_ms;	/* the end of max_wait_ms */
	bool skips_cold;	/* the bucket has been too slow */
	bool expired;		/* max_wait_ms has passed */
	bool full;		/* one of the partitions is full */
	bool queued;		/* resume_fetch() will run when a read is admitted */
	bool leader_changed;	/* in one of the shards, since check_partitions() */
	int32_t n_partitions;
	struct partition *partitions; /* of all topics, in the order of the request */
};

static const struct kafka_str the_topic = { KAFKA_TOPIC, sizeof KAFKA_TOPIC - 1 };

/* Ends the query in flight, and charges `bytes` for it. */
static void end_read(struct partition *p, size_t bytes)
{
	router_cancel(p->call->router, p->call);
	p->call = NULL;
	p->fetch->reads--;
	p->fetch->reserved -= p->reserved;
	kafka_end_read(p->fetch->request, bytes);
}

/* The shard may read the page anyway. */
static void cancel_read(struct partition *p)
{
	if (p->call)
		end_read(p, p->reserved);
}

static void free_fetch(struct fetch *f)
{
	for (int32_t i = 0; i < f->n_partitions; i++) {
		cancel_read(&f->partitions[i]);
		list_remove(&f->partitions[i].watch);
		buf_release(&f->partitions[i].records);
	}
	list_remove(&f->woken);
	f->fetcher->n_fetches--;
	free(f->partitions);
	free(f);
}

static void cancel_fetch(struct kafka_request *r)
{
	free_fetch(r->arg);
}

/* ---- The response ------------------------------------------------------------------------- */

static void set_result(struct kafka_fetched_partition *result, const struct partition *p)
{
	const struct kafka_fetcher *fetcher = p->fetch->fetcher;
	int64_t start = -1, end = -1;

	if (!p->error) {
		start = (int64_t)fetcher->shards[p->index].start;
		end = (int64_t)node_log_end(fetcher->env->node, (uint32_t)p->index);
		result->records = (struct kafka_str){ (char *)p->records.data, p->records.len };
	}
	result->error_code = p->error;
	result->log_start_offset = start;
	result->high_watermark = result->last_stable_offset = end;
}

/* No query is in flight. The response has no session ID, so the client sends full requests. */
static void respond(struct fetch *f)
{
	struct kafka_request *r = f->request;
	struct kafka_fetch_response *res = &r->res.fetch;
	const struct partition *next = f->partitions;

	res->throttle_time_ms = kafka_throttle_ms(r, r->version >= FETCH_CLIENT_THROTTLES);
	KAFKA_ECHO_PARTITIONS(r, res->topics, r->req.fetch.topics);
	for (int32_t t = 0; t < res->topics.n; t++) {
		struct kafka_fetched_topic *topic = &res->topics.items[t];

		topic->id = r->req.fetch.topics.items[t].id;
		for (int32_t i = 0; i < topic->partitions.n; i++)
			set_result(&topic->partitions.items[i], next++);
	}
	buf_reserve(&r->out, f->bytes + (size_t)(f->n_partitions + 1) * FETCH_PARTITION_HEADER);
	kafka_respond(r);
	free_fetch(f);
}

/* ---- Reading ------------------------------------------------------------------------------ */

static void advance(struct fetch *f);

static void mark_pending(struct partition *p)
{
	if (list_empty(&p->pending))
		list_append(&p->fetch->pending, &p->pending);
}

static void fail_partition(struct partition *p, enum kafka_error error)
{
	cancel_read(p);
	list_remove(&p->watch);
	p->error = error;
	p->fetch->expired = true; /* the client must learn of it at once */
}

static size_t room(size_t max, size_t used)
{
	return max > used ? max - used : 0;
}

/* Converts as much of a page as fits. The first record of a response may exceed the limits, so
 * that the consumer always makes progress (KIP-74). Returns false if the page is malformed. */
static bool append_page(struct partition *p, const struct audit_read_records_response *res)
{
	struct fetch *f = p->fetch;
	struct kafka_batch batch = { .out = &p->records, .epoch = p->epoch };
	size_t before = p->records.len;
	size_t limit = min_u64(p->max_bytes, before + room(f->max_bytes, f->bytes));
	struct audit_page page;
	struct record record;
	int rv;

	if (audit_page_get(&page, res->page.data, res->page.len, NULL))
		return false;
	while ((rv = audit_page_next(&page, &record)) == 1) {
		if (!kafka_batch_add(&batch, &record, f->bytes || batch.count ? limit : SIZE_MAX)) {
			p->full = f->full = true;
			break;
		}
	}
	kafka_batch_end(&batch);
	metric_add(M_KAFKA_RECORDS, batch.count);
	f->bytes += p->records.len - before;
	kafka_hold(f->request, p->records.len - before);
	p->next += batch.count;
	p->caught_up = p->next >= res->log.end;
	return rv >= 0;
}

static void on_page(struct router_call *c, int status, const struct fsm_result *result)
{
	const struct audit_read_records_response res = audit_read_records_decode(status, result);
	struct partition *p = c->arg;
	struct fetch *f = p->fetch;
	struct shard_state *shard = &f->fetcher->shards[p->index];
	size_t before = p->records.len;
	enum kafka_error error = KAFKA_NONE;

	if (res.status < 0)
		error = KAFKA_NOT_LEADER_OR_FOLLOWER;
	else if (p->next < res.log.start || p->next > res.log.end)
		error = KAFKA_OFFSET_OUT_OF_RANGE;
	else if (res.status || !append_page(p, &res))
		error = KAFKA_UNKNOWN_SERVER_ERROR;
	if (!error) {
		shard->confirmed_epoch = p->epoch;
		shard->start = res.log.start;
	}
	end_read(p, max_u64(p->records.len - before, res.page.len));
	if (error)
		fail_partition(p, error);
	else
		mark_pending(p);
	advance(f);
}

static bool is_confirmed(const struct partition *p)
{
	return p->fetch->fetcher->shards[p->index].confirmed_epoch == p->epoch;
}

static bool is_cold(const struct partition *p)
{
	struct fsm *m = node_local_fsm(p->fetch->fetcher->env->node, (uint32_t)p->index);

	return m && p->next < store_tier_state(m->store).cold_end;
}

static bool should_read(const struct partition *p)
{
	const struct fetch *f = p->fetch;

	if (p->error || p->call || p->full || (f->skips_cold && is_cold(p)))
		return false;
	/* A steady stream of new records must not delay a response that is due. */
	if (p->caught_up && (f->expired || f->bytes >= f->min_bytes))
		return false;
	if (p->records.len && f->bytes >= f->min_bytes &&
	    min_u64(room(p->max_bytes, p->records.len),
		    room(f->max_bytes, f->bytes + f->reserved)) < FETCH_ROOM_MIN)
		return false;
	return !is_confirmed(p) ||
	       p->next != node_log_end(f->fetcher->env->node, (uint32_t)p->index);
}

static void start_read(struct partition *p)
{
	struct fetch *f = p->fetch;
	struct router *router = f->request->env->router;
	struct audit_read_records_request query = { .from = p->next };

	p->call = router_alloc(router);
	if (!p->call) {
		kafka_end_read(f->request, 0);
		fail_partition(p, KAFKA_NOT_LEADER_OR_FOLLOWER);
		return;
	}
	p->reserved = min_u64(room(p->max_bytes, p->records.len),
			      room(f->max_bytes, f->bytes + f->reserved));
	p->reserved = min_u64(p->reserved, AUDIT_PAGE_BYTES_MAX);
	f->reserved += p->reserved;
	f->reads++;
	p->read_ms = clock_ms(f->request->env->clock);
	/* The headers make a record larger in a batch than in a page. */
	query.max_bytes = (uint32_t)(p->reserved * 3 / 4 + 1);
	p->call->shard = (uint32_t)p->index;
	p->call->cb = on_page;
	p->call->arg = p;
	AZ(router_start(router, p->call, audit_read_records(&query, NULL)));
}

/* Until the response has a record, one query runs at a time. Otherwise a partition whose next
 * record exceeds the limits could always lose the first place to another one. */
static bool may_start_read(const struct fetch *f)
{
	if (!f->bytes)
		return !f->reads;
	return f->reads < FETCH_READS_MAX && f->bytes + f->reserved < f->max_bytes;
}

/* Fails the partitions that this node no longer leads. */
static void check_partitions(struct fetch *f)
{
	f->leader_changed = false;
	for (int32_t i = 0; i < f->n_partitions; i++) {
		struct partition *p = &f->partitions[i];
		int32_t epoch;

		if (!p->error &&
		    kafka_check_partition(f->request->env, the_topic, p->index, p->epoch, &epoch))
			fail_partition(p, KAFKA_NOT_LEADER_OR_FOLLOWER);
	}
}

static void resume_fetch(struct kafka_request *r)
{
	struct fetch *f = r->arg;

	f->queued = false;
	advance(f);
}

/* Starts the next queries, responds, or leaves the fetch waiting for records or for admission.
 * This runs for every append and every page, so it must not visit all partitions each time. */
static void advance(struct fetch *f)
{
	bool throttled = false;

	if (f->leader_changed)
		check_partitions(f);
	while (!list_empty(&f->pending) && may_start_read(f)) {
		struct partition *p = container_of(f->pending.next, struct partition, pending);
		bool wanted = should_read(p);

		if (wanted && !kafka_begin_read(f->request, resume_fetch)) {
			throttled = f->queued = true;
			break;
		}
		list_remove(&p->pending);
		if (wanted)
			start_read(p);
	}
	/* A fetch without records outlasts max_wait_ms, so that it keeps its place in the queue. */
	if (f->reads || (throttled && !f->bytes))
		return;
	if (f->full || f->expired || f->bytes >= f->min_bytes) {
		check_partitions(f);
		respond(f);
	}
}

static void on_timer(struct kafka_request *r);

static void set_timer(struct fetch *f, uint64_t now_ms)
{
	uint64_t at_ms = f->expired ? UINT64_MAX : f->deadline_ms;

	if (*f->request->env->conf->tier.location)
		at_ms = min_u64(at_ms, now_ms + FETCH_COLD_WAIT_MS);
	if (at_ms != UINT64_MAX)
		kafka_set_timer(f->request, at_ms, on_timer);
}

/* A partition that waits for the bucket must not delay the others. */
static void on_timer(struct kafka_request *r)
{
	uint64_t now_ms = clock_ms(r->env->clock);
	struct fetch *f = r->arg;

	f->expired |= now_ms >= f->deadline_ms;
	for (struct partition *p = f->partitions; f->reads && p < f->partitions + f->n_partitions;
	     p++) {
		if (!p->call || now_ms - p->read_ms < FETCH_COLD_WAIT_MS / 2 || !is_cold(p))
			continue;
		end_read(p, 0);
		f->skips_cold = f->expired = true;
	}
	set_timer(f, now_ms);
	advance(f);
}

/* ---- The request -------------------------------------------------------------------------- */

static size_t clamp_size(int32_t n, size_t max)
{
	return n < 0 ? 0 : min_u64((size_t)n, max);
}

/* The versions before the API's first cannot carry record batches. */
static void add_topic(struct fetch *f, const struct kafka_fetch_topic *topic)
{
	struct kafka_request *r = f->request;
	enum kafka_error error = r->version < r->api->min_version ?
					 KAFKA_UNSUPPORTED_VERSION :
					 kafka_check_topic(r->env, topic->name, topic->id);

	for (int32_t i = 0; i < topic->partitions.n; i++) {
		const struct kafka_fetch_partition *wanted = &topic->partitions.items[i];
		struct partition *p = &f->partitions[f->n_partitions++];

		p->fetch = f;
		p->index = wanted->index;
		p->next = (uint64_t)wanted->offset; /* a negative offset is out of range */
		p->max_bytes = clamp_size(wanted->max_bytes, f->max_bytes);
		p->error = error ? error :
				   kafka_check_partition(r->env, the_topic, p->index,
							 wanted->current_leader_epoch, &p->epoch);
	}
}

static void add_topics(struct fetch *f, struct kafka_fetch_topic_array topics)
{
	size_t n = 0;

	for (int32_t t = 0; t < topics.n; t++)
		n += (size_t)topics.items[t].partitions.n;
	f->partitions = xcalloc(max_u64(n, 1), sizeof *f->partitions);
	kafka_hold(f->request, n * sizeof *f->partitions);
	for (int32_t t = 0; t < topics.n; t++)
		add_topic(f, &topics.items[t]);
}

/* A fetch adds all of its watchers at once, so an earlier one for this shard is the last. */
static bool is_repeated(const struct partition *p)
{
	struct list *watchers = &p->fetch->fetcher->shards[p->index].watchers;

	return !list_empty(watchers) &&
	       container_of(watchers->prev, struct partition, watch)->fetch == p->fetch;
}

static void watch_partitions(struct fetch *f)
{
	for (int32_t i = 0; i < f->n_partitions; i++) {
		struct partition *p = &f->partitions[i];

		list_init(&p->watch);
		list_init(&p->pending);
		if (!p->error && is_repeated(p))
			p->error = KAFKA_INVALID_REQUEST;
		if (p->error)
			f->expired = true;
		else
			list_append(&f->fetcher->shards[p->index].watchers, &p->watch);
	}
}

static void mark_all_pending(struct fetch *f)
{
	uint64_t n = (uint64_t)f->n_partitions,
		 first = n ? rand_below(f->request->env->rand, n) : 0;

	for (uint64_t i = 0; i < n; i++)
		mark_pending(&f->partitions[(first + i) % n]);
}

/* A response holds at most one second of the read rate, so that the delay of the next request
 * stays below the clients' timeouts. */
static size_t response_limit(const struct conf *conf)
{
	return conf->audit.read_rate ? min_u64(conf->audit.read_rate, FETCH_BYTES_MAX) :
				       FETCH_BYTES_MAX;
}

void kafka_fetch(struct kafka_request *r)
{
	const struct kafka_fetch_request *req = &r->req.fetch;
	size_t wait_ms = clamp_size(req->max_wait_ms, FETCH_WAIT_MAX_MS);
	struct fetch *f;

	if (r->version < r->api->min_version)
		kafka_warn_unsupported(r, true);
	if (req->session_id) {
		r->res.fetch.error_code = KAFKA_FETCH_SESSION_ID_NOT_FOUND;
		kafka_respond(r);
		return;
	}
	f = xcalloc(1, sizeof *f);
	f->request = r;
	f->fetcher = r->env->fetcher;
	f->fetcher->n_fetches++;
	list_init(&f->woken);
	list_init(&f->pending);
	r->arg = f;
	r->cancel = cancel_fetch;
	f->max_bytes = clamp_size(req->max_bytes, response_limit(r->env->conf));
	f->min_bytes = clamp_size(req->min_bytes, max_u64(f->max_bytes, 1));
	add_topics(f, req->topics);
	watch_partitions(f);
	mark_all_pending(f);
	f->deadline_ms = clock_ms(r->env->clock) + wait_ms;
	f->expired |= !wait_ms || !f->n_partitions;
	set_timer(f, f->deadline_ms - wait_ms);
	advance(f);
}

/* ---- Waking long polls -------------------------------------------------------------------- */

static void wake_watchers(struct kafka_fetcher *fetcher, uint32_t shard, bool leader_changed)
{
	LIST_FOREACH(it, &fetcher->shards[shard].watchers) {
		struct partition *p = container_of(it, struct partition, watch);
		struct fetch *f = p->fetch;

		mark_pending(p);
		f->leader_changed |= leader_changed;
		if (list_empty(&f->woken) && (!f->queued || leader_changed))
			list_append(&fetcher->woken, &f->woken);
	}
}

static bool poll_shards(void *arg)
{
	struct kafka_fetcher *fetcher = arg;
	bool progress = false;
	struct list *it;

	if (!fetcher->n_fetches)
		return false;
	FOREACH_ACTIVE_SHARD(i, fetcher->env->node) {
		struct shard_state *shard = &fetcher->shards[i];

		if (list_empty(&shard->watchers) ||
		    shard->end == node_log_end(fetcher->env->node, i))
			continue;
		shard->end = node_log_end(fetcher->env->node, i);
		wake_watchers(fetcher, i, false);
	}
	for (; (it = list_pop(&fetcher->woken)); progress = true)
		advance(container_of(it, struct fetch, woken));
	return progress;
}

static void on_leadership(void *arg, uint32_t shard, bool leading)
{
	struct kafka_fetcher *fetcher = arg;

	(void)leading;
	wake_watchers(fetcher, shard, true);
	node_request_poll(fetcher->env->node);
}

static void init_shard(void *arg, uint32_t shard)
{
	struct kafka_fetcher *fetcher = arg;

	list_init(&fetcher->shards[shard].watchers);
	fetcher->shards[shard].confirmed_epoch = -1;
}

static const struct subsystem_ops fetcher_ops = {
	.shard_added = init_shard,
	.poll = poll_shards,
	.leadership = on_leadership,
};

struct kafka_fetcher *kafka_fetcher_new(const struct kafka_env *env)
{
	struct kafka_fetcher *fetcher =
		xcalloc(1, sizeof *fetcher + SHARDS_MAX * sizeof *fetcher->shards);

	fetcher->env = env;
	list_init(&fetcher->woken);
	for (uint32_t i = 0; i < node_shard_count(env->node); i++)
		init_shard(fetcher, i);
	node_register(env->node, &fetcher_ops, fetcher);
	return fetcher;
}

void kafka_fetcher_free(struct kafka_fetcher *fetcher)
{
	AZ(fetcher->n_fetches);
	node_unregister(fetcher->env->node, fetcher);
	free(fetcher);
}
