/* The read path of a shard's leader: linearizable queries. See query.h. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "consensus/leader/proposal.h"
#include "consensus/leader/query.h"
#include "consensus/runtime/cold_read.h"
#include "consensus/runtime/loop.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard_set.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define REMOTE_WAIT_MS 3000 /* for the bucket; the download continues for a retry */
#define QUERY_COST 1024	    /* bytes charged for any query, whatever it reads */

struct pending_query {
	struct raft_group_read read;
	struct list link;      /* in shard_queries.all */
	struct list confirmed; /* in one of the other lists */
	struct cold_read cold;
	struct shard *shard;
	struct waiter waiter;
	size_t query_len;
	uint8_t query[];
};

struct shard_queries {
	struct list all;
	struct list confirmed; /* by Raft, and waiting to be executed */
	struct list cold;      /* confirmed, but waiting for the disk */
};

struct query_server {
	struct list rejected; /* queries for a faulty replica, which await their response */
	struct shard_queries shards[SHARDS_MAX];
};

static struct shard_queries *queries_of(const struct shard *s)
{
	return &node_modules(s->node)->query_server->shards[s->id];
}

static void respond(struct pending_query *w, int status, const struct fsm_result *res)
{
	struct node *n = w->shard->node;

	list_remove(&w->link);
	w->shard->pending_reads--;
	cold_read_cancel(&w->cold);
	w->waiter.respond(n, &w->waiter, status, status ? NULL : res);
	buf_clear(&node_loop(n)->page); /* the buffer is shared */
	free(w);
}

static void respond_unreadable(struct pending_query *w, bool in_bucket, struct offset_range range,
			       const char *cause)
{
	struct unreadable_result result = { .node = (uint32_t)node_id(w->shard->node),
					    .in_bucket = in_bucket,
					    .first = range.first,
					    .end = range.end };
	struct buf data = BUF_INIT;

	snprintf(result.cause, sizeof result.cause, "%s", cause);
	unreadable_result_put(&data, &result);
	respond(w, 0, &(struct fsm_result){ FSM_UNREADABLE, data.data, data.len });
	buf_release(&data);
}

/* Executes the query, and frees it unless it must wait for the disk. Returns its read cost. */
static uint64_t execute_query(struct pending_query *w)
{
	struct shard *s = w->shard;
	struct node *n = s->node;
	uint64_t before = store_read_cost(shard_store(s)), since_ms = w->cold.remote_since_ms, cost;
	bool late = since_ms && node_now_ms(n) - since_ms >= REMOTE_WAIT_MS;
	struct offset_range range = { 0 };
	struct fsm_result res;
	struct err err = { 0 };
	int rv;

	cold_read_begin(&w->cold, shard_store(s));
	rv = fsm_query(shard_fsm(s), w->query, w->query_len, &res, &node_loop(n)->page, &err);
	cost = QUERY_COST + store_read_cost(shard_store(s)) - before + node_loop(n)->page.len;
	if (rv == ERR_CORRUPT || (rv == ERR_AGAIN && late))
		range = store_explain_failure(shard_store(s), rv, &err);
	if (cold_read_end(&w->cold, shard_store(s), rv)) {
		buf_clear(&node_loop(n)->page);
		if (late && w->cold.remote_since_ms)
			respond_unreadable(w, true, range, err.msg);
		else
			list_append(&queries_of(s)->cold, &w->confirmed);
		return cost;
	}
	if (rv)
		log_event(LOG_ERROR, "query_failed", "shard=%u reason=%s", s->id,
			  log_quote(err.msg));
	if (rv == ERR_CORRUPT)
		respond_unreadable(w, false, range, err.msg);
	else
		respond(w, rv ? ERR_UNAVAILABLE : 0, &res);
	shard_read_failed(s, rv, &err);
	return cost;
}

/* A confirmed read stays linearizable while it waits: the state only moves forward. */
static void on_read(struct raft_group_read *r, int status, uint64_t index)
{
	struct pending_query *w = r->arg;
	struct shard *s = w->shard;
	const struct fsm_ops *ops = node_env(s->node)->fsm;

	(void)index;
	if (!status && s->role != RAFT_GROUP_LEADER)
		status = ERR_NOT_LEADER;
	if (status)
		respond(w, status, NULL);
	else if (ops->query_is_cheap && ops->query_is_cheap(w->query, w->query_len))
		execute_query(w);
	else
		list_append(&queries_of(s)->confirmed, &w->confirmed);
}

static void resume_query(struct cold_read *r)
{
	struct pending_query *w = container_of(r, struct pending_query, cold);

	list_remove(&w->confirmed);
	list_append(&queries_of(w->shard)->confirmed, &w->confirmed);
	shard_schedule(w->shard);
}

bool shard_serve_queries(struct shard *s)
{
	uint64_t cost = 0;
	struct list *l;

	while (cost < SHARD_ROUND_READ_MAX && (l = list_pop(&queries_of(s)->confirmed)))
		cost += execute_query(container_of(l, struct pending_query, confirmed));
	node_loop(s->node)->read_cost += cost;
	return cost > 0;
}

int shard_query(struct shard *s, const void *query, size_t len, const struct waiter *w,
		bool linearizable)
{
	struct pending_query *rw;

	if (!len)
		return ERR_FORMAT;
	if (s->absent || (s->faulty && linearizable))
		return s->absent && linearizable ? ERR_NOT_LEADER : ERR_UNAVAILABLE;
	if (linearizable && s->role != RAFT_GROUP_LEADER)
		return ERR_NOT_LEADER;
	rw = xcalloc(1, sizeof *rw + len);
	rw->shard = s;
	rw->waiter = *w;
	rw->query_len = len;
	memcpy(rw->query, query, len);
	cold_read_init(&rw->cold, s->node, resume_query);
	rw->read.cb = on_read;
	rw->read.arg = rw;
	list_append(&queries_of(s)->all, &rw->link);
	s->pending_reads++;
	if (s->faulty) {
		list_append(&node_modules(s->node)->query_server->rejected, &rw->confirmed);
		node_request_poll(s->node);
		return 0;
	}
	if (!linearizable) {
		list_append(&queries_of(s)->confirmed, &rw->confirmed);
		shard_schedule(s);
		return 0;
	}
	rw->read.wanted_index = proposal_prepare_read(s);
	raft_group_read_index(s->group, &rw->read);
	return 0;
}

void shard_cancel_query(struct shard *s, const void *call)
{
	LIST_FOREACH(it, &queries_of(s)->all) {
		struct pending_query *w = container_of(it, struct pending_query, link);

		if (w->waiter.call == call)
			w->waiter.call = NULL;
	}
}

/* The Raft group fails the queries that it has not confirmed yet. */
static void on_leadership(void *arg, uint32_t shard, bool leading)
{
	struct shard_queries *q = queries_of(node_shard(arg, shard));
	struct list *l;

	while (!leading && ((l = list_pop(&q->confirmed)) || (l = list_pop(&q->cold))))
		respond(container_of(l, struct pending_query, confirmed), ERR_NOT_LEADER, NULL);
}

static bool on_poll(void *arg)
{
	struct list *rejected = &node_modules(arg)->query_server->rejected, *l;
	bool progress = !list_empty(rejected);

	while ((l = list_pop(rejected))) {
		struct pending_query *w = container_of(l, struct pending_query, confirmed);

		respond_unreadable(w, false, (struct offset_range){ 0 }, w->shard->fault_reason);
	}
	return progress;
}

static void init_queries(struct shard_queries *q)
{
	list_init(&q->all);
	list_init(&q->confirmed);
	list_init(&q->cold);
}

static void on_shard_added(void *arg, uint32_t shard)
{
	init_queries(queries_of(node_shard(arg, shard)));
}

static void on_close(void *arg)
{
	struct query_server *server = node_modules(arg)->query_server;
	struct list *l;

	for (uint32_t i = 0; i < node_shard_count(arg); i++) {
		while ((l = list_pop(&server->shards[i].all))) {
			struct pending_query *w = container_of(l, struct pending_query, link);

			cold_read_cancel(&w->cold);
			free(w);
		}
	}
	free(server);
}

struct query_server *query_server_create(struct node *n)
{
	static const struct subsystem_ops ops = { .poll = on_poll,
						  .leadership = on_leadership,
						  .shard_added = on_shard_added,
						  .close = on_close };
	struct query_server *server = xcalloc(1, sizeof *server);

	list_init(&server->rejected);
	for (uint32_t i = 0; i < node_shard_count(n); i++)
		init_queries(&server->shards[i]);
	node_register(n, &ops, n);
	return server;
}
