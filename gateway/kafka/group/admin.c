/* Kafka's ListGroups, DescribeGroups, DeleteGroups and OffsetDelete. An auditor sees only its own
 * groups. */
#include "consensus/node.h"
#include "gateway/kafka/group/coordinator.h"
#include "gateway/kafka/quota.h"
#include "gateway/routing/consumer_change.h"
#include "gateway/routing/shard_batch.h"

#include <strings.h>

#define GROUP_TYPE "classic"
#define GROUP_OPERATIONS (KAFKA_MAY_READ | KAFKA_MAY_DESCRIBE | KAFKA_MAY_DELETE)

/* ---- ListGroups -------------------------------------------------------------------------- */

static bool passes_filter(struct kafka_name_array filter, const char *value)
{
	for (int32_t i = 0; i < filter.n; i++)
		if (filter.items[i].name.len == strlen(value) &&
		    !strncasecmp(filter.items[i].name.p, value, strlen(value)))
			return true;
	return !filter.n;
}

/* Appends a struct kafka_listed_group for each of the caller's groups whose home is `shard`. */
static void list_shard(struct kafka_request *r, uint32_t shard, struct buf *list)
{
	struct fsm *fsm = group_leader_fsm(r->env, shard, NULL);
	struct consumer_state state;
	struct buf states = BUF_INIT;

	if (!fsm)
		return;
	/* The query scans the groups of all auditors. */
	kafka_charge(r, (size_t)4 * KAFKA_COST_STEP);
	consumer_fsm_list(fsm, r->principal, &states);
	for (struct bytes rest = buf_bytes(&states); consumer_state_next(&rest, &state);) {
		const struct kafka_group *group;
		struct kafka_listed_group listed;

		if (group_home(r->env, &state.id) != shard)
			continue;
		group = group_lookup(r->env->groups, &state.id);
		if (!passes_filter(r->req.list_groups.states, group_state_name(group)))
			continue;
		listed = (struct kafka_listed_group){ kafka_copy(r, kafka_text(state.id.name)),
						      kafka_text(group_protocol_type(group)),
						      kafka_text(group_state_name(group)),
						      kafka_text(GROUP_TYPE) };
		buf_put(list, &listed, sizeof listed);
	}
	buf_release(&states);
}

void kafka_list_groups(struct kafka_request *r)
{
	struct kafka_listed_group_array *groups = &r->res.list_groups.groups;
	struct buf list = BUF_INIT;

	/* An empty name would select the groups of all auditors. */
	if (r->principal[0] && passes_filter(r->req.list_groups.types, GROUP_TYPE))
		for (uint32_t shard = 0; shard < node_shard_count(r->env->node); shard++)
			list_shard(r, shard, &list);
	groups->items = (void *)list.data;
	groups->n = (int32_t)(list.len / sizeof *groups->items);
	kafka_respond(r);
	buf_release(&list);
}

/* ---- DescribeGroups ---------------------------------------------------------------------- */

static bool is_stored(const struct kafka_env *env, const struct consumer_id *id)
{
	struct consumer_state stored;

	return consumer_fsm_get(group_leader_fsm(env, group_home(env, id), NULL), id, &stored);
}

/* Returns the memory of the group's members, which bounds the size of its description. */
static size_t describe_group(struct kafka_request *r, struct kafka_described_group *out)
{
	struct kafka_group *group;
	struct consumer_id id;

	out->error_code = group_find(r, out->group_id, &id, &group);
	if (out->error_code)
		return 0;
	out->state = kafka_text(group || is_stored(r->env, &id) ? group_state_name(group) : "Dead");
	out->protocol_type = kafka_text(group_protocol_type(group));
	if (r->req.describe_groups.include_authorized_operations)
		out->authorized_operations = GROUP_OPERATIONS;
	if (!group)
		return 0;
	group_describe(r, group, out);
	return group_bytes(group);
}

void kafka_describe_groups(struct kafka_request *r)
{
	auto names = r->req.describe_groups.groups;
	auto groups = KAFKA_NEW(r, r->res.describe_groups.groups, names.n);
	size_t bytes = 0;

	for (int32_t i = 0; i < names.n; i++) {
		groups[i].group_id = names.items[i].name;
		groups[i].authorized_operations = KAFKA_OPERATIONS_OMITTED;
		/* Only a request that repeats a name can exceed this size. */
		if (bytes > GROUP_BYTES_PER_AUDITOR_MAX)
			groups[i].error_code = KAFKA_INVALID_REQUEST;
		else
			bytes += describe_group(r, &groups[i]);
	}
	kafka_respond(r);
}

/* ---- DeleteGroups and OffsetDelete ------------------------------------------------------- */

struct deletion {
	struct consumer_change change;
	struct kafka_request *r;
	int32_t next; /* the position of the current group in a DeleteGroups request */
};

static void cancel_deletion(struct kafka_request *r)
{
	struct deletion *d = r->arg;

	shard_batch_cancel(&d->change.batch);
}

static void prepare_deletion(struct kafka_request *r, void (*done)(struct consumer_change *))
{
	struct deletion *d = kafka_alloc(r, sizeof *d);

	d->change.action = CONSUMER_DELETE;
	d->change.done = done;
	d->r = r;
	r->arg = d;
	r->cancel = cancel_deletion;
}

/* Returns an error, or KAFKA_NONE if the callback will run or has run. */
static enum kafka_error start_deletion(struct kafka_request *r, struct kafka_str name)
{
	struct deletion *d = r->arg;
	struct kafka_group *group;
	enum kafka_error error = group_find(r, name, &d->change.id, &group);

	if (error)
		return error;
	if (group && group_member_count(group))
		return KAFKA_NON_EMPTY_GROUP;
	d->change.fence = group ? group_fence(r->env->groups, &d->change.id) : 0;
	/* A deletion locks the group, and then writes to every shard. */
	kafka_charge(r, (size_t)KAFKA_COST_WRITE * (1 + node_shard_count(r->env->node)));
	consumer_change_start(&d->change, r->env->router);
	return KAFKA_NONE;
}

static enum kafka_error deletion_error(const struct consumer_change *change)
{
	if (change->status == ST_NOT_FOUND)
		return KAFKA_GROUP_ID_NOT_FOUND;
	if (change->status == ST_HELD)
		return KAFKA_NON_EMPTY_GROUP;
	return change->status || change->err ? KAFKA_COORDINATOR_NOT_AVAILABLE : KAFKA_NONE;
}

static void delete_next_group(struct kafka_request *r)
{
	struct deletion *d = r->arg;

	if (!kafka_admit(r, delete_next_group))
		return;
	for (; d->next < r->req.delete_groups.groups.n; d->next++) {
		struct kafka_deleted_group *result = &r->res.delete_groups.results.items[d->next];
		enum kafka_error error;

		result->group_id = r->req.delete_groups.groups.items[d->next].name;
		error = start_deletion(r, result->group_id);
		if (!error)
			return;
		result->error_code = error;
	}
	kafka_respond(r);
}

static void on_group_deleted(struct consumer_change *change)
{
	struct deletion *d = container_of(change, struct deletion, change);

	d->r->res.delete_groups.results.items[d->next++].error_code = deletion_error(change);
	delete_next_group(d->r);
}

void kafka_delete_groups(struct kafka_request *r)
{
	KAFKA_NEW(r, r->res.delete_groups.results, r->req.delete_groups.groups.n);
	prepare_deletion(r, on_group_deleted);
	delete_next_group(r);
}

static void respond_to_offset_delete(struct kafka_request *r, enum kafka_error error)
{
	struct kafka_offset_delete_response *res = &r->res.offset_delete;

	if (error == KAFKA_NON_EMPTY_GROUP)
		error = KAFKA_GROUP_SUBSCRIBED_TO_TOPIC;
	else if (error != KAFKA_POLICY_VIOLATION)
		res->error_code = error;
	KAFKA_ECHO_PARTITIONS(r, res->topics, r->req.offset_delete.topics, .error_code = error);
	for (int32_t t = 0; t < res->topics.n; t++) {
		const struct kafka_topic_errors *topic = &res->topics.items[t];

		for (int32_t i = 0; i < topic->partitions.n; i++)
			if (!kafka_is_partition(topic->name, topic->partitions.items[i].index,
						node_shard_count(r->env->node)))
				topic->partitions.items[i].error_code =
					KAFKA_UNKNOWN_TOPIC_OR_PARTITION;
	}
	kafka_respond(r);
}

static void on_offsets_deleted(struct consumer_change *change)
{
	respond_to_offset_delete(container_of(change, struct deletion, change)->r,
				 deletion_error(change));
}

/* A shard stores a group's offset together with its fencing token, so an offset can be deleted only
 * with the group. */
void kafka_offset_delete(struct kafka_request *r)
{
	uint32_t n_shards = node_shard_count(r->env->node);
	enum kafka_error error = KAFKA_POLICY_VIOLATION;

	prepare_deletion(r, on_offsets_deleted);
	if (!memchr(kafka_named_shards(r, r->req.offset_delete.topics, n_shards), false, n_shards))
		error = start_deletion(r, r->req.offset_delete.group_id);
	if (error)
		respond_to_offset_delete(r, error);
}
