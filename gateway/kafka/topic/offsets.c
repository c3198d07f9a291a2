/* The Kafka requests that look up offsets: ListOffsets and OffsetForLeaderEpoch. Both run one
 * linearizable query per partition, one at a time, and write the response as they go. */
#include "base/alloc.h"
#include "gateway/kafka/handlers.h"
#include "gateway/kafka/quota.h"
#include "gateway/routing/router.h"
#include "services/audit/audit.h"

#include <stdlib.h>

#define TIMESTAMP_LATEST (-1)
#define TIMESTAMP_EARLIEST (-2)

struct lookup {
	struct kafka_request *request;
	struct router_call *call; /* NULL while waiting for admission */
	int32_t topics_left, partitions_left, partitions_allowed;
	/* The current partition. */
	struct kafka_str topic;
	int32_t partition, epoch;
	int64_t wanted; /* a timestamp, or the epoch whose end the client needs */
};

static void put_offset(struct lookup *l, enum kafka_error error,
		       const struct audit_find_time_response *res)
{
	struct buf *out = &l->request->out;
	int64_t offset = -1, timestamp = -1;

	if (!error && l->wanted < 0) {
		offset = (int64_t)(l->wanted == TIMESTAMP_LATEST ? res->log.end : res->log.start);
	} else if (!error && res->offset < res->log.end) {
		offset = (int64_t)res->offset;
		timestamp = (int64_t)res->time_ms;
	}
	kafka_put_i32(out, l->partition);
	kafka_put_i16(out, error);
	kafka_put_i64(out, timestamp);
	kafka_put_i64(out, offset);
	if (l->request->version >= 4)
		kafka_put_i32(out, offset < 0 ? -1 : l->epoch);
}

/* A consumer asks where an epoch ended to detect that it has read records that a new leader
 * discarded. Only committed records are served, so every epoch extends to the end of the log. */
static void put_epoch_end(struct lookup *l, enum kafka_error error,
			  const struct audit_find_time_response *res)
{
	struct buf *out = &l->request->out;
	bool known = !error && l->wanted >= 0 && l->wanted <= l->epoch;

	kafka_put_i16(out, error);
	kafka_put_i32(out, l->partition);
	kafka_put_i32(out, known ? (int32_t)l->wanted : -1);
	kafka_put_i64(out, known ? (int64_t)res->log.end : -1);
}

static void put_partition(struct lookup *l, enum kafka_error error,
			  const struct audit_find_time_response *res)
{
	if (l->request->api == KAFKA_LIST_OFFSETS)
		put_offset(l, error, res);
	else
		put_epoch_end(l, error, res);
}

/* Advances to the next partition of the request. Returns false at the end. */
static bool next_partition(struct lookup *l)
{
	struct kafka_request *r = l->request;
	bool list = r->api == KAFKA_LIST_OFFSETS;

	for (; !l->partitions_left; l->topics_left--) {
		if (!l->topics_left)
			return false;
		l->topic = kafka_get_string(&r->in);
		kafka_put_str(&r->out, l->topic);
		l->partitions_left = kafka_echo_count(r, l->partitions_allowed);
		l->partitions_allowed -= l->partitions_left;
	}
	l->partitions_left--;
	l->partition = kafka_get_i32(&r->in);
	l->epoch = !list || r->version >= 4 ? kafka_get_i32(&r->in) : -1;
	l->wanted = list ? kafka_get_i64(&r->in) : kafka_get_i32(&r->in);
	return !r->in.bad;
}

static void on_time_found(void *arg, const struct audit_find_time_response *res);
static void on_bounds(void *arg, const struct audit_read_bounds_response *res);

static enum kafka_error start_query(struct lookup *l)
{
	const struct kafka_env *env = l->request->env;
	struct audit_find_time_request search = { (uint64_t)l->wanted };
	bool by_time = l->request->api == KAFKA_LIST_OFFSETS && l->wanted >= 0;
	enum kafka_error error = kafka_check_partition(env, l->topic, l->partition, l->epoch,
						       &l->epoch);

	if (error)
		return error;
	if (l->request->api == KAFKA_LIST_OFFSETS && l->wanted < TIMESTAMP_EARLIEST)
		return KAFKA_UNSUPPORTED_VERSION; /* later versions define these values */
	l->call = router_alloc(env->router);
	if (!l->call)
		return KAFKA_LEADER_NOT_AVAILABLE;
	kafka_charge(l->request, by_time ? KAFKA_COST_TIME_SEARCH : KAFKA_COST_STEP);
	l->call->shard = (uint32_t)l->partition;
	l->call->arg = l;
	AZ(router_start(env->router, l->call,
			by_time ? audit_find_time(&search, on_time_found) :
				  audit_read_bounds(NULL, on_bounds)));
	return KAFKA_NONE;
}

static void continue_lookup(struct kafka_request *r)
{
	struct lookup *l = r->arg;

	if (!kafka_admit(r, continue_lookup))
		return;
	while (next_partition(l)) {
		enum kafka_error error = start_query(l);

		if (!error)
			return;
		put_partition(l, error, NULL);
	}
	free(l);
	if (kafka_decoded(r))
		kafka_respond(r);
}

static void on_time_found(void *arg, const struct audit_find_time_response *res)
{
	struct lookup *l = arg;

	put_partition(l, res->status ? KAFKA_NOT_LEADER_OR_FOLLOWER : KAFKA_NONE, res);
	l->call = NULL;
	continue_lookup(l->request);
}

static void on_bounds(void *arg, const struct audit_read_bounds_response *res)
{
	on_time_found(arg, &(struct audit_find_time_response){ res->status, .log = res->log });
}

static void cancel_lookup(struct kafka_request *r)
{
	struct lookup *l = r->arg;

	if (l->call)
		router_cancel(r->env->router, l->call);
	free(l);
}

static void start_lookup(struct kafka_request *r)
{
	struct lookup *l = xcalloc(1, sizeof *l);

	l->request = r;
	l->topics_left = kafka_echo_count(r, KAFKA_TOPICS_MAX);
	l->partitions_allowed = KAFKA_PARTITIONS_MAX;
	r->arg = l;
	r->cancel = cancel_lookup;
	continue_lookup(r);
}

void kafka_list_offsets(struct kafka_request *r)
{
	kafka_get_i32(&r->in); /* replica_id */
	if (r->version >= 2) {
		kafka_get_i8(&r->in);	   /* isolation_level; there are no transactions */
		kafka_put_i32(&r->out, 0); /* throttle_time_ms */
	}
	start_lookup(r);
}

void kafka_offset_for_leader_epoch(struct kafka_request *r)
{
	if (r->version >= 3)
		kafka_get_i32(&r->in); /* replica_id */
	kafka_put_i32(&r->out, 0);     /* throttle_time_ms */
	start_lookup(r);
}
