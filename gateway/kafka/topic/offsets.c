/* The Kafka requests that look up offsets: ListOffsets and OffsetForLeaderEpoch. Both run
 * linearizable queries for one partition at a time. */
#include "gateway/kafka/quota.h"
#include "gateway/routing/router.h"
#include "services/audit/audit.h"

#define TIMESTAMP_LATEST (-1)
#define TIMESTAMP_EARLIEST (-2)
#define TIMESTAMP_MAX (-3) /* the record with the highest timestamp (KIP-734) */

struct lookup {
	struct kafka_request *request;
	struct router_call *call; /* NULL while waiting for admission */
	int32_t topic, position;  /* of the current partition in the request */
	uint32_t shard;
	int32_t epoch;
	int64_t timestamp;
};

static bool is_list_offsets(const struct lookup *l)
{
	return l->request->api == &kafka_list_offsets_api;
}

/* The current partition in an array of topics. */
#define CURRENT(l, topics) (&(topics).items[(l)->topic].partitions.items[(l)->position])

/* A consumer asks where an epoch ended to detect that it has read records that a new leader
 * discarded. Only committed records are served, so every epoch extends to the end of the log. */
static void set_epoch_end(struct lookup *l, enum kafka_error error, int64_t end)
{
	int32_t wanted = CURRENT(l, l->request->req.offset_for_leader_epoch.topics)->leader_epoch;
	auto result = CURRENT(l, l->request->res.offset_for_leader_epoch.topics);
	bool known = !error && wanted >= 0 && wanted <= l->epoch;

	result->error_code = error;
	result->leader_epoch = known ? wanted : -1;
	result->end_offset = known ? end : -1;
}

static void set_offset(struct lookup *l, enum kafka_error error, int64_t offset, int64_t timestamp)
{
	auto result = CURRENT(l, l->request->res.list_offsets.topics);

	result->error_code = error;
	result->offset = offset;
	result->timestamp = timestamp;
	result->leader_epoch = offset < 0 ? -1 : l->epoch;
	if (offset >= 0)
		KAFKA_NEW(l->request, result->old_style_offsets, 1)->offset = offset;
}

/* Stores the result for the current partition, in which -1 means none, and moves past it. */
static void set_result(struct lookup *l, enum kafka_error error, int64_t offset, int64_t timestamp)
{
	if (is_list_offsets(l))
		set_offset(l, error, offset, timestamp);
	else
		set_epoch_end(l, error, offset);
	l->position++;
}

static void continue_lookup(struct kafka_request *r);

static void end_query(struct lookup *l, int status, int64_t offset, int64_t timestamp)
{
	l->call = NULL;
	if (status)
		set_result(l, KAFKA_NOT_LEADER_OR_FOLLOWER, -1, -1);
	else
		set_result(l, KAFKA_NONE, offset, timestamp);
	continue_lookup(l->request);
}

/* Returns false if the router is full. */
static bool start_query(struct lookup *l, size_t cost, struct op_call query)
{
	struct router *router = l->request->env->router;

	l->call = router_alloc(router);
	if (!l->call)
		return false;
	kafka_charge(l->request, cost);
	l->call->shard = l->shard;
	l->call->arg = l;
	AZ(router_start(router, l->call, query));
	return true;
}

static void on_time_found(void *arg, const struct audit_find_time_response *res)
{
	bool found = res->offset < res->log.end;

	end_query(arg, res->status, found ? (int64_t)res->offset : -1,
		  found ? (int64_t)res->time_ms : -1);
}

static void on_last_record(void *arg, const struct audit_read_records_response *res)
{
	struct audit_page page;
	struct record record;

	if (res->status || audit_page_get(&page, res->page.data, res->page.len, NULL) ||
	    audit_page_next(&page, &record) != 1)
		end_query(arg, ERR_UNAVAILABLE, -1, -1);
	else
		end_query(arg, 0, (int64_t)record.offset, (int64_t)record.time_ms);
}

/* Timestamps do not decrease within a shard, so the last record has the highest. */
static void on_bounds(void *arg, const struct audit_read_bounds_response *res)
{
	struct audit_read_records_request last = { .from = res->log.end - 1, .count = 1 };
	struct lookup *l = arg;

	if (l->timestamp == TIMESTAMP_EARLIEST)
		end_query(l, res->status, (int64_t)res->log.start, -1);
	else if (l->timestamp == TIMESTAMP_LATEST)
		end_query(l, res->status, (int64_t)res->log.end, -1);
	else if (res->status || res->log.start == res->log.end)
		end_query(l, res->status, -1, -1);
	else if (!start_query(l, KAFKA_COST_TIME_SEARCH, audit_read_records(&last, on_last_record)))
		end_query(l, ERR_UNAVAILABLE, -1, -1);
}

/* Returns true if a query for the current partition has started, and otherwise sets its result. */
static bool look_up(struct lookup *l, struct kafka_str topic, int32_t partition, int32_t epoch,
		    int64_t timestamp)
{
	struct audit_find_time_request search = { (uint64_t)timestamp };
	enum kafka_error error = kafka_check_partition(l->request->env, topic, partition, epoch,
						       &l->epoch);

	l->shard = (uint32_t)partition;
	l->timestamp = timestamp;
	if (!error && timestamp < TIMESTAMP_MAX)
		error = KAFKA_UNSUPPORTED_VERSION; /* later versions define these values */
	if (!error && timestamp >= 0 &&
	    start_query(l, KAFKA_COST_TIME_SEARCH, audit_find_time(&search, on_time_found)))
		return true;
	if (!error && timestamp < 0 &&
	    start_query(l, KAFKA_COST_STEP, audit_read_bounds(NULL, on_bounds)))
		return true;
	set_result(l, error ? error : KAFKA_LEADER_NOT_AVAILABLE, -1, -1);
	return false;
}

/* These two start the next query, or return false at the end of the request. */
static bool list_next_offset(struct lookup *l)
{
	auto topics = l->request->req.list_offsets.topics;

	for (; l->topic < topics.n; l->topic++, l->position = 0)
		while (l->position < topics.items[l->topic].partitions.n)
			if (look_up(l, topics.items[l->topic].name, CURRENT(l, topics)->index,
				    CURRENT(l, topics)->current_leader_epoch,
				    CURRENT(l, topics)->timestamp))
				return true;
	return false;
}

static bool find_next_epoch_end(struct lookup *l)
{
	auto topics = l->request->req.offset_for_leader_epoch.topics;

	for (; l->topic < topics.n; l->topic++, l->position = 0)
		while (l->position < topics.items[l->topic].partitions.n)
			if (look_up(l, topics.items[l->topic].name, CURRENT(l, topics)->index,
				    CURRENT(l, topics)->current_leader_epoch, TIMESTAMP_LATEST))
				return true;
	return false;
}

static void continue_lookup(struct kafka_request *r)
{
	struct lookup *l = r->arg;

	if (kafka_admit(r, continue_lookup) &&
	    !(is_list_offsets(l) ? list_next_offset(l) : find_next_epoch_end(l)))
		kafka_respond(r);
}

static void cancel_lookup(struct kafka_request *r)
{
	struct lookup *l = r->arg;

	if (l->call)
		router_cancel(r->env->router, l->call);
}

static void start_lookup(struct kafka_request *r)
{
	struct lookup *l = kafka_alloc(r, sizeof *l);

	l->request = r;
	r->arg = l;
	r->cancel = cancel_lookup;
	continue_lookup(r);
}

void kafka_list_offsets(struct kafka_request *r)
{
	KAFKA_ECHO_PARTITIONS(r, r->res.list_offsets.topics, r->req.list_offsets.topics);
	start_lookup(r);
}

void kafka_offset_for_leader_epoch(struct kafka_request *r)
{
	KAFKA_ECHO_PARTITIONS(r, r->res.offset_for_leader_epoch.topics,
			      r->req.offset_for_leader_epoch.topics);
	start_lookup(r);
}
