/* Kafka's ListGroups, DescribeGroups and DeleteGroups. An auditor sees only its own groups. */
#include "base/alloc.h"
#include "consensus/node.h"
#include "gateway/kafka/group/coordinator.h"
#include "gateway/kafka/quota.h"
#include "gateway/routing/consumer_change.h"
#include "gateway/routing/shard_batch.h"

#include <stdlib.h>

/* Reads an array of group names. Returns their number, and the elements in *names. */
static int32_t get_names(struct kafka_request *r, struct cursor *names)
{
	int32_t count = kafka_get_count(&r->in, KAFKA_TOPICS_MAX), i;

	r->in.bad |= count < 0;
	*names = r->in;
	for (i = 0; i < count; i++)
		kafka_get_string(&r->in);
	return count;
}

/* ---- ListGroups -------------------------------------------------------------------------- */

/* Appends the caller's groups that have `shard` as their home, and returns their number. */
static int32_t list_shard(struct kafka_request *r, uint32_t shard,
			  const struct consumer_id *auditor)
{
	struct fsm *fsm = group_leader_fsm(r->env, shard, NULL);
	struct consumer_state state;
	struct buf states = BUF_INIT;
	int32_t count = 0;

	if (!fsm)
		return 0;
	/* The query scans the groups of all auditors. */
	kafka_charge(r, (size_t)4 * KAFKA_COST_STEP);
	consumer_fsm_list(fsm, auditor->auditor, &states);
	for (struct bytes rest = buf_bytes(&states); consumer_state_next(&rest, &state);) {
		if (group_home(r->env, &state.id) != shard)
			continue;
		kafka_put_string(&r->out, state.id.name);
		kafka_put_string(&r->out,
				 group_protocol_type(group_lookup(r->env->groups, &state.id)));
		count++;
	}
	buf_release(&states);
	return count;
}

void kafka_list_groups(struct kafka_request *r)
{
	struct consumer_id id;
	int32_t count = 0;
	uint32_t shard;
	size_t count_at;

	if (!kafka_decoded(r))
		return;
	consumer_id_set(&id, r->principal, "*", 1);
	id.name[0] = 0;
	group_put_throttle(r, 1);
	kafka_put_i16(&r->out, KAFKA_NONE);
	count_at = r->out.len;
	kafka_put_i32(&r->out, 0);
	for (shard = 0; id.auditor[0] && shard < node_shard_count(r->env->node); shard++)
		count += list_shard(r, shard, &id);
	kafka_set_i32(&r->out, count_at, count);
	kafka_respond(r);
}

/* ---- DescribeGroups ---------------------------------------------------------------------- */

static const char *unloaded_state_name(const struct kafka_env *env, const struct consumer_id *id)
{
	struct consumer_state stored;

	return consumer_fsm_get(group_leader_fsm(env, group_home(env, id), NULL), id, &stored) ?
		       "Empty" :
		       "Dead";
}

static void describe_group(struct kafka_request *r, struct kafka_str name)
{
	struct kafka_group *group = NULL;
	struct consumer_id id;
	/* Only a request that repeats a name can exceed this size. */
	enum kafka_error error = r->out.len > GROUP_BYTES_PER_AUDITOR_MAX ?
					 KAFKA_INVALID_REQUEST :
					 group_find(r, name, &id, &group);

	kafka_put_i16(&r->out, error);
	kafka_put_str(&r->out, name);
	if (group) {
		group_describe(r, group);
	} else {
		kafka_put_string(&r->out, error ? "" : unloaded_state_name(r->env, &id));
		kafka_put_string(&r->out, error ? "" : group_protocol_type(NULL));
		kafka_put_string(&r->out, ""); /* protocol_data */
		kafka_put_i32(&r->out, 0);     /* members */
	}
	if (r->version >= 3)
		kafka_put_i32(&r->out, KAFKA_OPERATIONS_OMITTED);
}

void kafka_describe_groups(struct kafka_request *r)
{
	struct cursor names;
	int32_t count = get_names(r, &names);

	if (r->version >= 3)
		kafka_get_i8(&r->in); /* include_authorized_operations */
	if (!kafka_decoded(r))
		return;
	group_put_throttle(r, 1);
	kafka_put_i32(&r->out, count);
	while (count-- > 0)
		describe_group(r, kafka_get_string(&names));
	kafka_respond(r);
}

/* ---- DeleteGroups ------------------------------------------------------------------------ */

/* Deletes one group after another. */
struct deletion {
	struct consumer_change change;
	struct kafka_request *r;
	struct cursor names; /* the groups that remain */
};

static void delete_next(struct kafka_request *r);

static void on_deleted(struct consumer_change *change)
{
	struct deletion *d = container_of(change, struct deletion, change);
	enum kafka_error error = KAFKA_COORDINATOR_NOT_AVAILABLE;

	if (change->status == ST_NOT_FOUND)
		error = KAFKA_GROUP_ID_NOT_FOUND;
	else if (change->status == ST_HELD)
		error = KAFKA_NON_EMPTY_GROUP;
	else if (!change->status && !change->err)
		error = KAFKA_NONE;
	kafka_put_i16(&d->r->out, error);
	delete_next(d->r);
}

static void delete_next(struct kafka_request *r)
{
	struct deletion *d = r->arg;
	/* A deletion locks the group, and then writes to every shard. */
	size_t cost = (size_t)KAFKA_COST_WRITE * (1 + node_shard_count(r->env->node));

	if (!kafka_admit(r, delete_next))
		return;
	while (cursor_left(&d->names)) {
		struct kafka_str name = kafka_get_string(&d->names);
		struct kafka_group *group;
		enum kafka_error error = group_find(r, name, &d->change.id, &group);

		kafka_put_str(&r->out, name);
		if (!error && !(group && group_member_count(group))) {
			d->change.fence = group ? group_fence(r->env->groups, &d->change.id) : 0;
			kafka_charge(r, cost);
			consumer_change_start(&d->change, r->env->router);
			return;
		}
		kafka_put_i16(&r->out, error ? error : KAFKA_NON_EMPTY_GROUP);
	}
	free(d);
	kafka_respond(r);
}

static void cancel_deletion(struct kafka_request *r)
{
	struct deletion *d = r->arg;

	shard_batch_cancel(&d->change.batch);
	free(d);
}

void kafka_delete_groups(struct kafka_request *r)
{
	struct cursor names;
	int32_t count = get_names(r, &names);
	struct deletion *d;

	if (!kafka_decoded(r))
		return;
	group_put_throttle(r, 0);
	kafka_put_i32(&r->out, count);
	d = xcalloc(1, sizeof *d);
	d->change.action = CONSUMER_DELETE;
	d->change.done = on_deleted;
	d->r = r;
	d->names = names;
	r->arg = d;
	r->cancel = cancel_deletion;
	delete_next(r);
}
