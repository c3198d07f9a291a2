/* Sends commands and queries to shard leaders, with retries, deadlines and per-client limits. */
#include "base/alloc.h"
#include "base/assert.h"
#include "consensus/cluster/time_sync.h"
#include "gateway/limits/scheduler.h"
#include "gateway/routing/router.h"
#include "services/chat/group.h"

#include <stdlib.h>
#include <string.h>

#define SLAB_CALLS 64
#define NO_LEADER_RETRIES 3 /* they pace a caller that starts again at once */
#define CEILING_RETRIES_MAX 2
#define CEILING_WAIT_MAX_MS (TIME_POLL_MS * 3 / 2)
/* A pooled call keeps its body buffer up to this size. */
#define BODY_KEEP_MAX 4096

struct slab {
	struct list link;
	struct router_call calls[SLAB_CALLS];
};

/* The queries of one client, of which at most ROUTER_CLIENT_QUERIES_MAX are in flight. */
struct query_window {
	unsigned in_flight;
	struct list waiting;
};

void router_init(struct router *r, struct shard_client *shards, struct clock *clock,
		 struct rand *rand)
{
	memset(r, 0, sizeof *r);
	r->shards = shards;
	r->clock = clock;
	r->rand = rand;
	r->next_ms = UINT64_MAX;
	r->timeout_ms = ROUTER_TIMEOUT_MS;
	list_init(&r->open);
	list_init(&r->waiting);
	list_init(&r->free);
	list_init(&r->slabs);
}

void router_release(struct router *r)
{
	struct list *l;

	while (!list_empty(&r->open))
		router_cancel(r, container_of(r->open.next, struct router_call, link));
	while ((l = list_pop(&r->slabs)) != NULL) {
		struct slab *s = container_of(l, struct slab, link);
		unsigned i;

		for (i = 0; i < SLAB_CALLS; i++)
			buf_release(&s->calls[i].body);
		free(s);
	}
	usage_rate_release(&r->writes);
	map_release(&r->windows);
}

/* Slabs are kept until shutdown, so that a send allocates no call in the steady state. */
static void add_slab(struct router *r)
{
	struct slab *s = xcalloc(1, sizeof *s);
	unsigned i;

	list_append(&r->slabs, &s->link);
	for (i = 0; i < SLAB_CALLS; i++)
		list_append(&r->free, &s->calls[i].link);
}

static void on_response(struct service_call *call, int status, const struct fsm_result *res);

struct router_call *router_alloc(struct router *r)
{
	struct router_call *c;

	if (r->n_open >= ROUTER_CALLS_MAX) {
		r->full++;
		return NULL;
	}
	if (list_empty(&r->free))
		add_slab(r);
	/* Reuse the most recently freed call, which is probably still in the CPU cache. */
	c = container_of(r->free.next, struct router_call, link);
	list_remove(&c->link);
	list_init(&c->retry);
	c->call.cb = on_response;
	c->call.arg = c;
	c->call.raw.trace.span_id = 0;
	c->call.raw.deferral = DEFER_NEVER;
	c->call.raw.replica = 0;
	c->call.raw.wants_cause = false;
	c->router = r;
	c->cb = router_complete;
	c->shard = ROUTER_BY_KEY;
	c->attempts = 0;
	c->is_query = c->in_flight = c->outcome_unknown = c->at_most_once = false;
	c->deadline_ms = c->payer = c->client = 0;
	memset(&c->cmd, 0, sizeof c->cmd);
	buf_clear(&c->body);
	r->n_open++;
	return c;
}

void router_free(struct router *r, struct router_call *c)
{
	AN(!c->in_flight);
	AN(r->n_open > 0);
	list_remove(&c->link);
	list_remove(&c->retry);
	r->bytes -= c->body.len;
	buf_clear(&c->body);
	if (c->body.cap > BODY_KEEP_MAX)
		buf_release(&c->body);
	r->n_open--;
	list_prepend(&r->free, &c->link);
}

/* Takes a slot in the client's window, or queues the query and returns false. */
static bool enter_window(struct router *r, struct router_call *c)
{
	struct query_window *w = map_get(&r->windows, c->client);

	if (!w) {
		w = xcalloc(1, sizeof *w);
		list_init(&w->waiting);
		map_put(&r->windows, c->client, w);
	}
	if (w->in_flight == ROUTER_CLIENT_QUERIES_MAX) {
		list_append(&w->waiting, &c->retry);
		return false;
	}
	w->in_flight++;
	return true;
}

static void start_attempt(struct router *r, struct router_call *c)
{
	uint32_t shard = c->shard == ROUTER_BY_KEY ? shard_client_shard_of(r->shards, c->id) :
						     c->shard;

	if (c->is_query && c->client && !enter_window(r, c))
		return;
	c->in_flight = true;
	if (c->is_query && !c->cmd.op)
		service_query(r->shards, shard, c->query, &c->call);
	else
		service_propose(r->shards, shard, &c->cmd, &c->call);
}

/* A command that the shard rejects is in the journal too, so each retry after a rejection is
 * charged again. Retries for lack of a leader are free. */
static void charge_command(struct router *r, const struct router_call *c, uint64_t now_ms)
{
	uint32_t bytes = c->cmd.type == CMD_SEND ? c->cmd.send.headers_len + c->cmd.send.body_len :
						   c->cmd.bytes_len;

	if (c->payer)
		usage_rate_charge(&r->writes, c->payer, WRITE_RATE_OVERHEAD + bytes, now_ms);
}

/* Ends an attempt. A query's slot passes to the client's next query. */
static void end_attempt(struct router *r, struct router_call *c)
{
	struct query_window *w;

	c->in_flight = false;
	if (!c->is_query || !c->client)
		return;
	w = map_get(&r->windows, c->client);
	w->in_flight--;
	if (!list_empty(&w->waiting))
		start_attempt(r, container_of(list_pop(&w->waiting), struct router_call, retry));
	else if (!w->in_flight)
		free(map_del(&r->windows, c->client));
}

/* All calls have the same timeout, so appending keeps the open list sorted by deadline. */
static void start_call(struct router *r, struct router_call *c)
{
	uint64_t now_ms = clock_ms(r->clock);

	charge_command(r, c, now_ms);
	c->deadline_ms = now_ms + r->timeout_ms;
	c->attempts = c->ceiling_retries = 0;
	c->outcome_unknown = false;
	list_remove(&c->link);
	list_append(&r->open, &c->link);
	r->calls++;
	start_attempt(r, c);
}

int router_append_body(struct router *r, struct router_call *c, const void *p, size_t n)
{
	if (r->bytes + n > ROUTER_BYTES_MAX) {
		r->full++;
		return ERR_FULL;
	}
	buf_put(&c->body, p, n);
	r->bytes += n;
	return 0;
}

int router_propose(struct router *r, struct router_call *c)
{
	struct cmd_send *s = &c->cmd.send;

	AN(!c->in_flight);
	c->is_query = c->cmd.op && c->cmd.op->is_query;
	if (c->cmd.type == CMD_SEND && s->body_len && s->body != c->body.data) {
		AN(c->body.len == 0);
		if (router_append_body(r, c, s->body, s->body_len))
			return ERR_FULL;
		s->body = c->body.data;
	}
	start_call(r, c);
	return 0;
}

void router_propose_system(struct router_call *c, uint32_t shard, const struct system_cmd *cmd)
{
	c->shard = shard;
	c->cmd = system_command(cmd, &c->body);
	c->router->bytes += c->body.len;
	start_call(c->router, c);
}

int router_start(struct router *r, struct router_call *c, struct op_call op)
{
	c->op = op;
	c->cmd = operation_cmd(op, &c->body);
	if (c->cmd.account)
		c->id = c->cmd.account;
	r->bytes += c->cmd.bytes_len;
	/* Queries and small commands, such as the removal of a device, must not fail because large
	 * messages are waiting. ROUTER_CALLS_MAX limits them. */
	if (r->bytes > ROUTER_BYTES_MAX && !op.op->is_query &&
	    c->cmd.bytes_len > ROUTER_SMALL_BYTES) {
		r->full++;
		return ERR_FULL;
	}
	return router_propose(r, c);
}

void router_complete(struct router_call *c, int status, const struct fsm_result *res)
{
	struct op_call op = c->op;
	void *arg = c->arg;

	router_free(c->router, c);
	operation_complete(op, arg, status, res);
}

void router_query(struct router *r, struct router_call *c, enum system_query_type type)
{
	AN(!c->in_flight);
	c->is_query = true;
	c->cmd.op = NULL;
	c->query = type;
	start_call(r, c);
}

static void schedule_retry(struct router *r, struct router_call *c, uint64_t at_ms)
{
	c->retry_ms = at_ms;
	if (c->retry_ms < r->next_ms)
		r->next_ms = c->retry_ms;
	list_append(&r->waiting, &c->retry);
	r->retries++;
}

static void retry_with_backoff(struct router *r, struct router_call *c, uint64_t now_ms)
{
	unsigned shift = c->attempts < 5 ? c->attempts : 5;
	uint64_t ms = (uint64_t)ROUTER_BACKOFF_MIN_MS << shift;

	if (ms > ROUTER_BACKOFF_MAX_MS)
		ms = ROUTER_BACKOFF_MAX_MS;
	ms = ms / 2 + rand_below(r->rand, ms / 2 + 1);
	if (c->attempts < UINT8_MAX)
		c->attempts++;
	schedule_retry(r, c, now_ms + ms);
}

/* Schedules a retry after ST_CLOCK. A leader rejects a client's Lamport timestamp (`seen`) above
 * its ceiling, a bound that rises with time (consensus/cluster/time_sync.h). The timestamp may
 * come from another leader with a slightly higher ceiling. It then becomes valid after wait_ms,
 * or at the latest when the nodes next exchange their ceilings. Returns false if the rejection is
 * final. */
static bool wait_for_ceiling(struct router *r, struct router_call *c, uint64_t wait_ms)
{
	if (!wait_ms || c->ceiling_retries == CEILING_RETRIES_MAX)
		return false;
	/* The last retry waits the maximum time, because the shard may have a new leader. */
	if (++c->ceiling_retries == CEILING_RETRIES_MAX || wait_ms > CEILING_WAIT_MAX_MS)
		wait_ms = CEILING_WAIT_MAX_MS;
	charge_command(r, c, clock_ms(r->clock));
	schedule_retry(r, c, clock_ms(r->clock) + wait_ms + 1);
	return true;
}

bool router_retry(struct router *r, struct router_call *c)
{
	uint64_t now_ms = clock_ms(r->clock);

	AN(!c->in_flight);
	if (now_ms >= c->deadline_ms)
		return false;
	charge_command(r, c, now_ms);
	retry_with_backoff(r, c, now_ms);
	return true;
}

void router_retry_now(struct router *r, struct router_call *c)
{
	AN(!c->in_flight);
	AN(list_empty(&c->retry));
	charge_command(r, c, clock_ms(r->clock));
	start_attempt(r, c);
}

static void fail_call(struct router_call *c)
{
	struct router *r = c->router;

	r->timeouts++;
	c->cb(c, c->outcome_unknown ? ERR_UNKNOWN_OUTCOME : ERR_UNAVAILABLE, NULL);
}

/* The next three functions treat a group change like a send. */
static bool writes_to_group(const struct router_call *c)
{
	return c->cmd.type == CMD_SEND ? chat_is_group(c->cmd.send.to) :
					 c->cmd.op == &chat_change_group_op;
}

static uint64_t copy_bytes(const struct router_call *c, const struct fsm_result *res)
{
	return c->cmd.type == CMD_SEND ? send_result_decode(0, res).copy_bytes :
					 chat_change_group_decode(0, res).copy_bytes;
}

static uint64_t clock_wait_ms(const struct router_call *c, const struct fsm_result *res)
{
	return c->cmd.type == CMD_SEND ? send_result_decode(0, res).retry_ms :
					 chat_change_group_decode(0, res).retry_ms;
}

/* Most of a query's cost is the encoding of its response, which the callback does. */
static void deliver_result(struct router *r, struct router_call *c, int status,
			   const struct fsm_result *res)
{
	uint64_t client = r->sched && c->is_query ? c->client : 0;
	uint64_t start_us = client ? clock_us(r->clock) : 0;

	c->cb(c, status, res);
	if (client)
		sched_charge_quota(r->sched, client, start_us);
}

static void on_response(struct service_call *call, int status, const struct fsm_result *res)
{
	struct router_call *c = call->arg;
	struct router *r = c->router;
	uint64_t now_ms;

	end_attempt(r, c);
	if (!status && res->status == ST_CLOCK && wait_for_ceiling(r, c, clock_wait_ms(c, res)))
		return;
	/* The send was stored before its recipient moved. That shard has the acknowledgement. */
	if (!status && res->status == ST_ELSEWHERE) {
		uint32_t shard = send_result_decode(0, res).ack_shard;

		c->outcome_unknown = true;
		if (shard < shard_client_shard_count(r->shards) && shard != call->shard) {
			c->in_flight = true;
			service_propose(r->shards, shard, &c->cmd, &c->call);
			return;
		}
		status = ERR_MOVED;
	}
	switch (status) {
	case ERR_UNKNOWN_OUTCOME:
		c->outcome_unknown = true;
		if (c->at_most_once) {
			fail_call(c);
			return;
		}
		break;
	case ERR_NOT_LEADER:
	case ERR_MOVED:
	case ERR_BUSY:
	case ERR_FULL:
	case ERR_UNAVAILABLE:
		break;
	case ERR_NO_LEADER: /* A long wait would use up the calls that other shards need. */
		if (c->attempts < NO_LEADER_RETRIES)
			break;
		fail_call(c);
		return;
	case ERR_NOSPACE: /* reported like a rejection by the shard */
		c->cb(c, 0, &(struct fsm_result){ .status = ST_DISK_FULL });
		return;
	default:
		if (!status && c->payer && writes_to_group(c))
			usage_rate_charge(&r->writes, c->payer, (uint32_t)copy_bytes(c, res),
					  clock_ms(r->clock));
		deliver_result(r, c, status, res);
		return;
	}
	now_ms = clock_ms(r->clock);
	if (now_ms >= c->deadline_ms)
		fail_call(c);
	else
		retry_with_backoff(r, c, now_ms);
}

static void discard_result(struct router_call *c, int status, const struct fsm_result *res)
{
	(void)status;
	(void)res;
	router_free(c->router, c);
}

void router_cancel(struct router *r, struct router_call *c)
{
	/* Only the result gives the cost of a group's copies. The call stays open, or a
	 * client could avoid that charge by disconnecting. */
	if (c->in_flight && c->payer && writes_to_group(c) && r->writes.units_per_s &&
	    c->cb != discard_result) {
		c->cb = discard_result;
		c->at_most_once = true;
		return;
	}
	if (c->in_flight) {
		service_cancel(r->shards, &c->call);
		end_attempt(r, c);
	}
	router_free(r, c);
}

uint64_t router_deadline_us(const struct router *r)
{
	uint64_t ms = r->next_ms;

	if (!list_empty(&r->open)) {
		const struct router_call *c = container_of(r->open.next, struct router_call, link);

		if (c->deadline_ms < ms)
			ms = c->deadline_ms;
	}
	return ms == UINT64_MAX ? UINT64_MAX : ms * 1000;
}

void router_tick(struct router *r)
{
	uint64_t now_ms = clock_ms(r->clock);
	struct list due;

	while (!list_empty(&r->open)) {
		struct router_call *c = container_of(r->open.next, struct router_call, link);

		if (c->deadline_ms > now_ms)
			break;
		if (c->in_flight) {
			service_cancel(r->shards, &c->call);
			end_attempt(r, c);
			c->outcome_unknown = true;
		}
		list_remove(&c->retry);
		list_remove(&c->link);
		fail_call(c);
	}
	if (r->next_ms > now_ms)
		return;
	/* Retry in the order of failure, which usually preserves the order of a connection's
	 * sends. */
	list_init(&due);
	r->next_ms = UINT64_MAX;
	LIST_FOREACH_SAFE(l, &r->waiting) {
		struct router_call *c = container_of(l, struct router_call, retry);

		if (c->retry_ms <= now_ms) {
			list_remove(l);
			list_append(&due, l);
		} else if (c->retry_ms < r->next_ms) {
			r->next_ms = c->retry_ms;
		}
	}
	while (!list_empty(&due))
		start_attempt(r, container_of(list_pop(&due), struct router_call, retry));
}
