/* Kafka's OffsetCommit and OffsetFetch. Each partition's offset is stored in that partition's
 * shard, so both send a request to every shard that they name. They read their list of partitions
 * twice: first to decode it, and later to respond in the same order. */
#include "base/alloc.h"
#include "consensus/node.h"
#include "gateway/kafka/group/coordinator.h"
#include "gateway/kafka/quota.h"
#include "gateway/routing/shard_batch.h"
#include "services/audit/audit.h"

#include <stdlib.h>
#include <string.h>

/* The offset of one partition, to commit or as fetched. */
struct partition {
	bool requested;
	enum kafka_error error;
	int64_t offset; /* negative if there is none */
	int32_t leader_epoch;
	struct kafka_str metadata;
	char *fetched_metadata; /* owns the bytes of `metadata` */
};

struct offsets_request {
	struct shard_batch batch;
	struct kafka_request *r;
	struct cursor topics; /* the array of topics in the request */
	struct consumer_id id;
	uint64_t fence, sequence;
	enum kafka_error error; /* applies to all partitions */
	uint32_t n_shards;
	bool unknown_shard; /* the request names a shard that this node does not know */
	struct partition partitions[];
};

static struct offsets_request *to_request(struct shard_batch *batch)
{
	return container_of(batch, struct offsets_request, batch);
}

static void free_request(struct offsets_request *o)
{
	uint32_t i;

	for (i = 0; i < o->n_shards; i++)
		free(o->partitions[i].fetched_metadata);
	free(o);
}

static void cancel_request(struct kafka_request *r)
{
	struct offsets_request *o = r->arg;

	shard_batch_cancel(&o->batch);
	free_request(o);
}

static void start_request(struct offsets_request *o, const struct shard_batch_ops *ops)
{
	o->r->arg = o;
	o->r->cancel = cancel_request;
	if (o->error)
		ops->done(&o->batch);
	else
		shard_batch_start(&o->batch, ops, o->r->env->router);
}

/* Reads the fields that follow a partition's index in the request. */
static struct partition get_partition(const struct kafka_request *r, struct cursor *in)
{
	struct partition p = { .requested = true, .offset = -1, .leader_epoch = -1 };

	if (r->api == KAFKA_OFFSET_FETCH)
		return p;
	p.offset = kafka_get_i64(in);
	if (r->version >= 6)
		p.leader_epoch = kafka_get_i32(in);
	p.metadata = kafka_get_nullable_string(in);
	if (p.metadata.len > CONSUMER_METADATA_MAX)
		p.error = KAFKA_OFFSET_METADATA_TOO_LARGE;
	else if (p.offset < 0 || (uint64_t)p.offset > U53_MAX)
		p.error = KAFKA_OFFSET_OUT_OF_RANGE;
	return p;
}

static struct partition *find_partition(struct offsets_request *o, struct kafka_str topic,
					int32_t index)
{
	bool exists = kafka_str_is(topic, KAFKA_TOPIC) && index >= 0 &&
		      (uint32_t)index < o->n_shards;

	return exists ? &o->partitions[index] : NULL;
}

/* Reads the array of topics, which ends both requests. Returns NULL if it rejected the request. */
static struct offsets_request *decode_topics(struct kafka_request *r)
{
	uint32_t n_shards = node_shard_count(r->env->node), i;
	struct offsets_request *o = xcalloc(1, sizeof *o + n_shards * sizeof *o->partitions);
	int32_t topics, count, allowed = KAFKA_PARTITIONS_MAX;

	o->r = r;
	o->n_shards = n_shards;
	o->topics = r->in;
	topics = kafka_get_count(&r->in, KAFKA_TOPICS_MAX);
	r->in.bad |= topics < 0 && (r->api == KAFKA_OFFSET_COMMIT || r->version < 2);
	for (i = 0; topics < 0 && !r->in.bad && i < n_shards; i++) /* null selects all */
		o->partitions[i] = get_partition(r, &r->in);
	while (topics-- > 0) {
		struct kafka_str topic = kafka_get_string(&r->in);

		count = kafka_get_count(&r->in, allowed);
		allowed -= count;
		r->in.bad |= count < 0;
		while (count-- > 0 && !r->in.bad) {
			int32_t index = kafka_get_i32(&r->in);
			struct partition *p = find_partition(o, topic, index);
			struct partition decoded = get_partition(r, &r->in);

			if (p)
				*p = decoded;
			else if (kafka_str_is(topic, KAFKA_TOPIC) && (uint32_t)index < SHARDS_MAX)
				o->unknown_shard = true;
		}
	}
	if (kafka_decoded(r))
		return o;
	free_request(o);
	return NULL;
}

/* Appends the fields that follow a partition's index in the response. `p` is NULL if there is no
 * such partition. */
static void put_partition(const struct offsets_request *o, struct partition *p)
{
	struct kafka_request *r = o->r;

	if (r->api == KAFKA_OFFSET_COMMIT) {
		kafka_put_i16(&r->out, o->error ? o->error :
				       p	? p->error :
						  KAFKA_UNKNOWN_TOPIC_OR_PARTITION);
		return;
	}
	kafka_put_i64(&r->out, p ? p->offset : -1);
	if (r->version >= 5)
		kafka_put_i32(&r->out, p ? p->leader_epoch : -1);
	kafka_put_str(&r->out, p && p->metadata.len ? p->metadata : (struct kafka_str){ "", 0 });
	kafka_put_i16(&r->out, o->error);
	/* Otherwise a request that repeats a partition could produce a huge response. */
	if (p)
		p->metadata.len = 0;
}

static void put_committed_partitions(struct offsets_request *o)
{
	struct buf *out = &o->r->out;
	int32_t count = 0;
	uint32_t i;

	for (i = 0; i < o->n_shards; i++)
		count += !o->error && o->partitions[i].offset >= 0;
	kafka_put_i32(out, count > 0);
	if (!count)
		return;
	kafka_put_string(out, KAFKA_TOPIC);
	kafka_put_i32(out, count);
	for (i = 0; i < o->n_shards; i++) {
		if (o->partitions[i].offset < 0)
			continue;
		kafka_put_i32(out, (int32_t)i);
		put_partition(o, &o->partitions[i]);
	}
}

static void respond(struct shard_batch *batch)
{
	struct offsets_request *o = to_request(batch);
	struct kafka_request *r = o->r;
	int32_t topics = kafka_get_count(&o->topics, KAFKA_TOPICS_MAX), count;

	group_put_throttle(r, 3);
	if (topics < 0)
		put_committed_partitions(o);
	else
		kafka_put_i32(&r->out, topics);
	while (topics-- > 0) {
		struct kafka_str topic = kafka_get_string(&o->topics);

		count = kafka_get_count(&o->topics, KAFKA_PARTITIONS_MAX);
		kafka_put_str(&r->out, topic);
		kafka_put_i32(&r->out, count);
		while (count-- > 0) {
			int32_t index = kafka_get_i32(&o->topics);

			get_partition(r, &o->topics);
			kafka_put_i32(&r->out, index);
			put_partition(o, find_partition(o, topic, index));
		}
	}
	if (r->api == KAFKA_OFFSET_FETCH && r->version >= 2)
		kafka_put_i16(&r->out, o->error);
	free_request(o);
	kafka_respond(r);
}

/* ---- OffsetCommit ------------------------------------------------------------------------ */

static void commit_partition(struct shard_batch *batch, uint32_t shard)
{
	struct offsets_request *o = to_request(batch);
	const struct partition *p = &o->partitions[shard];
	struct consumer_commit_offset_request req = {
		.id = o->id,
		.fence = o->fence,
		.sequence = o->sequence,
		.offset = (uint64_t)p->offset,
		.leader_epoch = p->leader_epoch < 0 ? 0 : (uint32_t)p->leader_epoch + 1,
		.metadata = bytes_of(p->metadata.p, p->metadata.len),
	};

	if (!p->requested || p->error)
		return;
	kafka_charge(o->r, KAFKA_COST_WRITE);
	shard_batch_call(batch, consumer_commit_offset(&req, NULL));
}

static void on_commit_result(struct shard_batch *batch, int status)
{
	struct offsets_request *o = to_request(batch);
	enum kafka_error *error = &o->partitions[batch->shard].error;

	switch (status) {
	case ST_OK:
		break;
	case ST_CHANGED: /* another coordinator or an operator has taken over */
		*error = KAFKA_UNKNOWN_MEMBER_ID;
		group_on_fenced(o->r->env->groups, &o->id, o->fence);
		break;
	case ST_AHEAD:
		*error = KAFKA_OFFSET_OUT_OF_RANGE;
		break;
	case ST_TOO_LARGE:
		*error = KAFKA_POLICY_VIOLATION;
		break;
	default:
		*error = KAFKA_COORDINATOR_NOT_AVAILABLE;
	}
}

void kafka_offset_commit(struct kafka_request *r)
{
	static const struct shard_batch_ops ops = { commit_partition, on_commit_result, respond };
	struct cursor body = r->in;
	struct kafka_str name = kafka_get_string(&r->in);
	struct member_ref ref = group_get_member_ref(r, 7);
	struct offsets_request *o;
	struct kafka_group *group;

	if (r->version <= 4)
		kafka_get_i64(&r->in); /* retention_time_ms */
	o = decode_topics(r);
	if (!o)
		return;
	o->error = group_find(r, name, &o->id, &group);
	if (!o->error && !group && ref.generation < 0) {
		o->error = group_load(r, &o->id, kafka_offset_commit, body);
		if (!o->error) {
			free_request(o);
			return;
		}
	}
	if (!o->error)
		o->error = group_check_commit(group, &ref);
	if (!o->error) {
		o->fence = group_fence(r->env->groups, &o->id);
		o->sequence = group_next_sequence(r->env->groups, &o->id);
	}
	start_request(o, &ops);
}

/* ---- OffsetFetch ------------------------------------------------------------------------- */

/* A failure of any shard fails the whole request, because a client that receives no offset would
 * reset its position. */
static void on_fetch_result(void *arg, const struct consumer_list_response *res)
{
	struct offsets_request *o = to_request(arg);
	struct partition *p = &o->partitions[o->batch.shard];
	struct consumer_state state;
	struct bytes states = res->states;
	bool found = consumer_state_next(&states, &state);

	/* An added shard may be about to inherit the group. */
	if (res->status || (!found && res->inheriting))
		o->error = KAFKA_COORDINATOR_LOAD_IN_PROGRESS;
	if (!found || state.offset == CONSUMER_NO_OFFSET)
		return;
	p->offset = (int64_t)state.offset;
	p->leader_epoch = (int32_t)((int64_t)state.leader_epoch - 1);
	p->metadata.len = state.metadata.len;
	if (p->metadata.len)
		p->metadata.p = p->fetched_metadata = memcpy(xmalloc(p->metadata.len),
							     state.metadata.data, p->metadata.len);
}

static void fetch_partition(struct shard_batch *batch, uint32_t shard)
{
	struct offsets_request *o = to_request(batch);
	struct consumer_list_request req = { o->id };

	if (shard >= o->n_shards || !o->partitions[shard].requested || o->error)
		return;
	kafka_charge(o->r, KAFKA_COST_STEP);
	shard_batch_call(batch, consumer_list(&req, on_fetch_result));
}

/* Some clients repeat a failed OffsetFetch only when they receive a new assignment. */
static void on_fetch_done(struct shard_batch *batch)
{
	const struct offsets_request *o = to_request(batch);
	struct kafka_group *group = o->error == KAFKA_COORDINATOR_LOAD_IN_PROGRESS ?
					    group_lookup(o->r->env->groups, &o->id) :
					    NULL;

	if (group)
		group_rebalance(group);
	respond(batch);
}

static const struct shard_batch_ops fetch_ops = { fetch_partition, .done = on_fetch_done };

static void on_count_result(void *arg, const struct audit_read_bounds_response *res)
{
	struct offsets_request *o = to_request(arg);

	if (res->status || res->log.shard_count > o->n_shards)
		o->error = KAFKA_COORDINATOR_LOAD_IN_PROGRESS;
}

/* Another broker may have announced an added shard first. Only the metadata shard can confirm that
 * a partition does not exist, and therefore has no offset. */
static void count_shards(struct shard_batch *batch, uint32_t shard)
{
	if (shard)
		return;
	kafka_charge(to_request(batch)->r, KAFKA_COST_WRITE);
	shard_batch_call(batch, audit_read_bounds(NULL, on_count_result));
}

static void on_count_done(struct shard_batch *batch)
{
	start_request(to_request(batch), &fetch_ops);
}

void kafka_offset_fetch(struct kafka_request *r)
{
	static const struct shard_batch_ops count_ops = { count_shards, .done = on_count_done };
	struct kafka_str name = kafka_get_string(&r->in);
	struct offsets_request *o = decode_topics(r);
	struct kafka_group *group;

	if (!o)
		return;
	o->error = group_find(r, name, &o->id, &group);
	start_request(o, o->unknown_shard ? &count_ops : &fetch_ops);
}
