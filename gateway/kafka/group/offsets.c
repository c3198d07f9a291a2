/* Kafka's OffsetCommit and OffsetFetch. Each partition's offset is stored in that partition's
 * shard, so both send a request to every shard that they name. */
#include "consensus/node.h"
#include "gateway/kafka/group/coordinator.h"
#include "gateway/kafka/quota.h"
#include "gateway/routing/shard_batch.h"
#include "services/audit/audit.h"

#define FETCH_MEMORY_MAX (8u << 20) /* an OffsetFetch starts no further group beyond this */

static void cancel_batch(struct kafka_request *r)
{
	shard_batch_cancel(r->arg);
}

/* ---- OffsetCommit ------------------------------------------------------------------------ */

struct commit {
	struct shard_batch batch;
	struct kafka_request *r;
	struct consumer_id id;
	uint64_t fence, sequence;
	uint32_t n_shards;
	struct {
		const struct kafka_commit_partition *wanted; /* the last in the request, or NULL */
		enum kafka_error error;
	} shards[];
};

static struct commit *to_commit(struct shard_batch *batch)
{
	return container_of(batch, struct commit, batch);
}

static void commit_partition(struct shard_batch *batch, uint32_t shard)
{
	struct commit *c = to_commit(batch);
	const struct kafka_commit_partition *p = shard < c->n_shards ? c->shards[shard].wanted :
								       NULL;
	struct consumer_commit_offset_request req = { c->id, c->fence, .sequence = c->sequence };

	if (!p)
		return;
	if (p->metadata.len > CONSUMER_METADATA_MAX) {
		c->shards[shard].error = KAFKA_OFFSET_METADATA_TOO_LARGE;
	} else if ((uint64_t)p->offset > U53_MAX) {
		c->shards[shard].error = KAFKA_OFFSET_OUT_OF_RANGE;
	} else {
		req.offset = (uint64_t)p->offset;
		req.leader_epoch = p->leader_epoch < 0 ? 0 : (uint32_t)p->leader_epoch + 1;
		req.metadata = bytes_of(p->metadata.p, p->metadata.len);
		kafka_charge(c->r, KAFKA_COST_WRITE);
		shard_batch_call(batch, consumer_commit_offset(&req, NULL));
	}
}

static void on_commit_result(struct shard_batch *batch, int status)
{
	struct commit *c = to_commit(batch);
	enum kafka_error *error = &c->shards[batch->shard].error;

	switch (status) {
	case ST_OK:
		break;
	case ST_CHANGED: /* another coordinator or an operator has taken over */
		*error = KAFKA_UNKNOWN_MEMBER_ID;
		group_on_fenced(c->r->env->groups, &c->id, c->fence);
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

static void on_commit_done(struct shard_batch *batch)
{
	struct commit *c = to_commit(batch);
	struct kafka_topic_errors_array *topics = &c->r->res.offset_commit.topics;

	KAFKA_ECHO_PARTITIONS(c->r, *topics, c->r->req.offset_commit.topics,
			      .error_code = KAFKA_UNKNOWN_TOPIC_OR_PARTITION);
	for (int32_t t = 0; t < topics->n; t++) {
		for (int32_t i = 0; i < topics->items[t].partitions.n; i++) {
			struct kafka_partition_error *p = &topics->items[t].partitions.items[i];

			if (kafka_is_partition(topics->items[t].name, p->index, c->n_shards))
				p->error_code = c->shards[p->index].error;
		}
	}
	kafka_respond(c->r);
}

static void start_commit(struct kafka_request *r, const struct consumer_id *id)
{
	static const struct shard_batch_ops ops = { commit_partition, on_commit_result,
						    on_commit_done };
	auto topics = r->req.offset_commit.topics;
	uint32_t n_shards = node_shard_count(r->env->node);
	struct commit *c = kafka_alloc(r, sizeof *c + n_shards * sizeof *c->shards);

	c->r = r;
	c->id = *id;
	c->fence = group_fence(r->env->groups, id);
	c->sequence = group_next_sequence(r->env->groups, id);
	c->n_shards = n_shards;
	for (int32_t t = 0; t < topics.n; t++) {
		for (int32_t i = 0; i < topics.items[t].partitions.n; i++) {
			const struct kafka_commit_partition *p =
				&topics.items[t].partitions.items[i];

			if (kafka_is_partition(topics.items[t].name, p->index, n_shards))
				c->shards[p->index].wanted = p;
		}
	}
	r->arg = &c->batch;
	r->cancel = cancel_batch;
	shard_batch_start(&c->batch, &ops, r->env->router);
}

void kafka_offset_commit(struct kafka_request *r)
{
	const struct kafka_offset_commit_request *req = &r->req.offset_commit;
	struct member_ref ref = { req->generation_id, req->member_id, req->instance_id };
	struct kafka_group *group;
	struct consumer_id id;
	enum kafka_error error = group_find(r, req->group_id, &id, &group);

	if (!error && !group && ref.generation < 0) {
		error = group_load(r, &id, kafka_offset_commit);
		if (!error)
			return;
	}
	if (!error)
		error = group_check_commit(group, &ref);
	if (!error) {
		start_commit(r, &id);
		return;
	}
	KAFKA_ECHO_PARTITIONS(r, r->res.offset_commit.topics, req->topics, .error_code = error);
	kafka_respond(r);
}

/* ---- OffsetFetch ------------------------------------------------------------------------- */

/* Fetches the offsets of one group after another. */
struct offset_fetch {
	struct shard_batch batch;
	struct kafka_request *r;
	int32_t position; /* of the current group in the request */
	struct consumer_id id;
	enum kafka_error error;
	uint32_t n_shards;
	const bool *named;			 /* per shard */
	struct kafka_partition_offset offsets[]; /* per shard; the offset is -1 if there is none */
};

static struct offset_fetch *to_fetch(struct shard_batch *batch)
{
	return container_of(batch, struct offset_fetch, batch);
}

static struct kafka_partition_offset no_offset(int32_t index)
{
	return (struct kafka_partition_offset){ .index = index, .offset = -1, .leader_epoch = -1 };
}

/* A failure of any shard fails the whole group, because a client that receives no offset would
 * reset its position. */
static void on_fetch_result(void *arg, const struct consumer_list_response *res)
{
	struct offset_fetch *f = to_fetch(arg);
	struct kafka_partition_offset *p = &f->offsets[f->batch.shard];
	struct consumer_state state;
	struct bytes states = res->states;
	bool found = consumer_state_next(&states, &state);

	/* An added shard may be about to inherit the group. */
	if (res->status || (!found && res->inheriting))
		f->error = KAFKA_COORDINATOR_LOAD_IN_PROGRESS;
	if (!found || state.offset == CONSUMER_NO_OFFSET)
		return;
	p->offset = (int64_t)state.offset;
	p->leader_epoch = (int32_t)((int64_t)state.leader_epoch - 1);
	p->metadata = kafka_copy(
		f->r, (struct kafka_str){ (const char *)state.metadata.data, state.metadata.len });
}

static void fetch_partition(struct shard_batch *batch, uint32_t shard)
{
	struct offset_fetch *f = to_fetch(batch);
	struct consumer_list_request req = { f->id };

	if (shard >= f->n_shards || !f->named[shard] || f->error)
		return;
	kafka_charge(f->r, KAFKA_COST_STEP);
	shard_batch_call(batch, consumer_list(&req, on_fetch_result));
}

static void list_committed_offsets(struct offset_fetch *f, struct kafka_topic_offsets_array *out)
{
	struct kafka_partition_offset_array list = { 0 };

	list.items = kafka_alloc(f->r, f->n_shards * sizeof *list.items);
	for (uint32_t i = 0; i < f->n_shards; i++)
		if (f->offsets[i].offset >= 0)
			list.items[list.n++] = f->offsets[i];
	if (list.n)
		*KAFKA_NEW(f->r, *out, 1) = (struct kafka_topic_offsets){ kafka_text(KAFKA_TOPIC),
									  list };
}

static void list_named_offsets(struct offset_fetch *f, struct kafka_topic_offsets *topic)
{
	for (int32_t i = 0; i < topic->partitions.n; i++) {
		struct kafka_partition_offset *p = &topic->partitions.items[i];

		*p = no_offset(p->index);
		if (!f->error && kafka_is_partition(topic->name, p->index, f->n_shards)) {
			*p = f->offsets[p->index];
			/* Otherwise repeating a partition could cause a huge response. */
			f->offsets[p->index].metadata.len = 0;
		}
		p->error_code = f->error;
	}
}

static void fetch_next_group(struct kafka_request *r);

static void end_group(struct offset_fetch *f)
{
	struct kafka_request *r = f->r;
	const struct kafka_group_partitions *wanted =
		&r->req.offset_fetch.groups.items[f->position];
	struct kafka_group_offsets *out = &r->res.offset_fetch.groups.items[f->position++];

	out->group_id = wanted->group_id;
	out->error_code = f->error;
	KAFKA_ECHO_PARTITIONS(r, out->topics, wanted->topics);
	for (int32_t t = 0; t < out->topics.n; t++)
		list_named_offsets(f, &out->topics.items[t]);
	if (wanted->topics.null && !f->error)
		list_committed_offsets(f, &out->topics);
	fetch_next_group(r);
}

/* Some clients repeat a failed OffsetFetch only when they receive a new assignment. */
static void on_fetch_done(struct shard_batch *batch)
{
	struct offset_fetch *f = to_fetch(batch);
	struct kafka_group *group = f->error ? group_lookup(f->r->env->groups, &f->id) : NULL;

	if (group)
		group_rebalance(group);
	end_group(f);
}

static const struct shard_batch_ops fetch_ops = { fetch_partition, .done = on_fetch_done };

static void on_count_result(void *arg, const struct audit_read_bounds_response *res)
{
	struct offset_fetch *f = to_fetch(arg);

	if (res->status || res->log.shard_count > f->n_shards)
		f->error = KAFKA_COORDINATOR_LOAD_IN_PROGRESS;
}

/* Another broker may have announced an added shard first. Only the metadata shard can confirm that
 * a partition does not exist, and therefore has no offset. */
static void count_shards(struct shard_batch *batch, uint32_t shard)
{
	if (shard)
		return;
	kafka_charge(to_fetch(batch)->r, KAFKA_COST_WRITE);
	shard_batch_call(batch, audit_read_bounds(NULL, on_count_result));
}

static void on_count_done(struct shard_batch *batch)
{
	shard_batch_start(batch, &fetch_ops, to_fetch(batch)->r->env->router);
}

static void fetch_next_group(struct kafka_request *r)
{
	static const struct shard_batch_ops count_ops = { count_shards, .done = on_count_done };
	struct offset_fetch *f = to_fetch(r->arg);
	const struct kafka_group_partitions *wanted;
	struct kafka_group *group;
	bool unknown_shard;

	if (f->position == r->req.offset_fetch.groups.n) {
		kafka_respond(r);
		return;
	}
	if (f->position && !kafka_admit(r, fetch_next_group))
		return;
	wanted = &r->req.offset_fetch.groups.items[f->position];
	/* After this error, a client asks again for the groups that remain. */
	f->error = r->pool.bytes > FETCH_MEMORY_MAX ?
			   KAFKA_COORDINATOR_LOAD_IN_PROGRESS :
			   group_find(r, wanted->group_id, &f->id, &group);
	if (f->error) {
		end_group(f);
		return;
	}
	for (uint32_t i = 0; i < f->n_shards; i++)
		f->offsets[i] = no_offset((int32_t)i);
	f->named = kafka_named_shards(r, wanted->topics, SHARDS_MAX);
	unknown_shard = !wanted->topics.null &&
			memchr(f->named + f->n_shards, true, SHARDS_MAX - f->n_shards);
	shard_batch_start(&f->batch, unknown_shard ? &count_ops : &fetch_ops, r->env->router);
}

void kafka_offset_fetch(struct kafka_request *r)
{
	uint32_t n_shards = node_shard_count(r->env->node);
	struct offset_fetch *f = kafka_alloc(r, sizeof *f + n_shards * sizeof *f->offsets);

	f->r = r;
	f->n_shards = n_shards;
	r->arg = &f->batch;
	r->cancel = cancel_batch;
	KAFKA_NEW(r, r->res.offset_fetch.groups, r->req.offset_fetch.groups.n);
	fetch_next_group(r);
}
