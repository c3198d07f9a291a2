/* Keeps the Kafka consumer groups that this node coordinates, and handles FindCoordinator.
 *
 * The first request that needs a group loads it, by claiming a fencing token from the home shard.
 * The group stays loaded while this node leads that shard and the token is the latest. An
 * operator's seek takes a newer token, and so unloads the group.
 *
 * A loaded group is renewed in the home shard, which tells operators the number of members, and
 * less often in all shards, so that the offsets of idle partitions do not expire. */
#include "base/alloc.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/shard_set.h"
#include "gateway/kafka/group/coordinator.h"
#include "gateway/kafka/quota.h"
#include "gateway/routing/shard_batch.h"

#include <stdlib.h>
#include <string.h>

#define IDLE_MS 60000 /* an empty group is unloaded after this time without a request */
#define RENEW_MS (CONSUMER_LEASE_MS / 3)
#define RENEW_ALL_MS 3600000
#define KEY_TYPE_GROUP 0 /* in FindCoordinator */

/* This node's claim to coordinate a group. Times are monotonic. */
struct group_lease {
	struct list link; /* in kafka_groups.list */
	struct kafka_groups *groups;
	struct consumer_id id;
	struct kafka_group *members; /* NULL while the group waits for a fencing token */
	uint32_t home;
	uint32_t shards; /* the shard count for which the members were last rebalanced */
	uint64_t term;	 /* of the home shard when the group was loaded */
	uint64_t fence, sequence;
	struct list loaders;	     /* requests that wait while the group is loading */
	enum kafka_error load_error; /* set while those requests are failed */
	struct shard_batch batch;    /* claims or renews the group */
	bool renewing, renewing_all;
	uint32_t reported_members;
	uint64_t used_ms, renew_ms, renew_all_ms;
};

struct kafka_groups {
	const struct kafka_env *env;
	struct list list;
};

/* A request that waits for a group to load. */
struct loader {
	struct list link; /* in group_lease.loaders */
	struct kafka_request *request;
	kafka_handler *handler;
};

static uint64_t now_ms(const struct kafka_groups *groups)
{
	return clock_ms(groups->env->clock);
}

static struct group_lease *batch_group(struct shard_batch *batch)
{
	return container_of(batch, struct group_lease, batch);
}

static struct group_lease *to_group(struct list *link)
{
	return container_of(link, struct group_lease, link);
}

uint32_t group_home(const struct kafka_env *env, const struct consumer_id *id)
{
	return consumer_home_shard(id, node_initial_shard_count(env->node));
}

struct fsm *group_leader_fsm(const struct kafka_env *env, uint32_t shard, uint64_t *term)
{
	return kafka_shard_leader(env, shard, term) == node_id(env->node) ?
		       node_local_fsm(env->node, shard) :
		       NULL;
}

/* ---- Limits ------------------------------------------------------------------------------ */

struct usage {
	size_t groups, bytes, auditor_groups, auditor_bytes;
};

static struct usage count_usage(const struct kafka_groups *groups, const char *auditor)
{
	struct usage usage = { 0 };

	LIST_FOREACH(l, &groups->list) {
		const struct group_lease *group = to_group(l);
		size_t bytes = group->members ? group_bytes(group->members) : 0;

		usage.groups++;
		usage.bytes += bytes;
		if (strcmp(group->id.auditor, auditor) != 0)
			continue;
		usage.auditor_groups++;
		usage.auditor_bytes += bytes;
	}
	return usage;
}

bool group_has_room(const struct kafka_groups *groups, const char *auditor, size_t bytes)
{
	struct usage usage = count_usage(groups, auditor);

	return usage.bytes + bytes <= GROUP_BYTES_MAX &&
	       usage.auditor_bytes + bytes <= GROUP_BYTES_PER_AUDITOR_MAX;
}

/* ---- Finding and unloading groups -------------------------------------------------------- */

static struct group_lease *find_lease(struct kafka_groups *groups, const struct consumer_id *id)
{
	LIST_FOREACH(l, &groups->list)
		if (!strcmp(to_group(l)->id.name, id->name) &&
		    !strcmp(to_group(l)->id.auditor, id->auditor))
			return to_group(l);
	return NULL;
}

static void unload_group(struct group_lease *group)
{
	AN(list_empty(&group->loaders));
	if (group->members)
		group_free(group->members);
	shard_batch_cancel(&group->batch);
	list_remove(&group->link);
	free(group);
}

struct kafka_group *group_lookup(struct kafka_groups *groups, const struct consumer_id *id)
{
	const struct group_lease *group = find_lease(groups, id);

	return group ? group->members : NULL;
}

uint64_t group_fence(struct kafka_groups *groups, const struct consumer_id *id)
{
	return find_lease(groups, id)->fence;
}

uint64_t group_next_sequence(struct kafka_groups *groups, const struct consumer_id *id)
{
	return ++find_lease(groups, id)->sequence;
}

void group_on_fenced(struct kafka_groups *groups, const struct consumer_id *id, uint64_t fence)
{
	struct group_lease *group = find_lease(groups, id);

	if (group && group->members && group->fence == fence)
		unload_group(group);
}

/* Compares a loaded group with its replicated state. Returns false if it had to be unloaded. */
static bool refresh_group(struct group_lease *group)
{
	struct consumer_state stored;
	uint64_t term;
	struct fsm *fsm = group_leader_fsm(group->groups->env, group->home, &term);

	if (!fsm || term != group->term || !consumer_fsm_get(fsm, &group->id, &stored) ||
	    stored.fence != group->fence) {
		unload_group(group);
		return false;
	}
	group_set_paused(group->members, stored.paused);
	/* The group's leader refreshes its metadata for an assignment, and finds added shards. */
	if (group->shards != node_shard_count(group->groups->env->node)) {
		group->shards = node_shard_count(group->groups->env->node);
		group_rebalance(group->members);
	}
	return true;
}

static enum kafka_error resolve_name(const struct kafka_request *r, struct kafka_str name,
				     struct consumer_id *id)
{
	/* An ID without an auditor would name a built-in consumer. */
	if (!r->principal[0])
		return KAFKA_GROUP_AUTHORIZATION_FAILED;
	if (!consumer_id_set(id, r->principal, name.p, name.len))
		return KAFKA_INVALID_GROUP_ID;
	return KAFKA_NONE;
}

enum kafka_error group_find(struct kafka_request *r, struct kafka_str name, struct consumer_id *id,
			    struct kafka_group **group)
{
	enum kafka_error error = resolve_name(r, name, id);
	struct group_lease *found;

	*group = NULL;
	kafka_charge(r, KAFKA_COST_STEP);
	if (error)
		return error;
	if (!group_leader_fsm(r->env, group_home(r->env, id), NULL))
		return KAFKA_NOT_COORDINATOR;
	found = find_lease(r->env->groups, id);
	if (found && found->members && refresh_group(found)) {
		found->used_ms = now_ms(found->groups);
		*group = found->members;
	}
	return KAFKA_NONE;
}

/* ---- Loading ----------------------------------------------------------------------------- */

static void on_claim_result(void *arg, const struct consumer_claim_response *res)
{
	struct group_lease *group = batch_group(arg);

	if (res->status < 0)
		group->load_error = KAFKA_COORDINATOR_NOT_AVAILABLE;
	else if (res->status == ST_TOO_LARGE)
		group->load_error = KAFKA_POLICY_VIOLATION;
	else if (res->status)
		group->load_error = KAFKA_COORDINATOR_LOAD_IN_PROGRESS;
	else
		group->fence = res->fence;
}

static void claim_group(struct shard_batch *batch, uint32_t shard)
{
	struct consumer_claim_request req = { batch_group(batch)->id };

	if (shard == batch_group(batch)->home)
		shard_batch_call(batch, consumer_claim(&req, on_claim_result));
}

/* A handler may unload the group, so the waiting requests are taken from it first. */
static void on_claim_done(struct shard_batch *batch)
{
	struct group_lease *group = batch_group(batch);
	bool failed = group->load_error != KAFKA_NONE;
	struct list loaders, *l;

	list_init(&loaders);
	while ((l = list_pop(&group->loaders)))
		list_append(&loaders, l);
	if (!failed)
		group->members = group_new(group->groups->env, &group->id);
	while ((l = list_pop(&loaders))) {
		struct loader loader = *container_of(l, struct loader, link);

		free(container_of(l, struct loader, link));
		loader.request->cancel = NULL;
		loader.handler(loader.request);
	}
	if (failed)
		unload_group(group);
}

static void cancel_loader(struct kafka_request *r)
{
	struct loader *loader = r->arg;

	list_remove(&loader->link);
	free(loader);
}

static struct group_lease *new_group(struct kafka_groups *groups, const struct consumer_id *id)
{
	struct group_lease *group = xcalloc(1, sizeof *group);

	group->groups = groups;
	group->id = *id;
	group->home = group_home(groups->env, id);
	group->shards = node_shard_count(groups->env->node);
	group->used_ms = now_ms(groups);
	kafka_shard_leader(groups->env, group->home, &group->term);
	list_init(&group->loaders);
	list_append(&groups->list, &group->link);
	return group;
}

enum kafka_error group_load(struct kafka_request *r, const struct consumer_id *id,
			    kafka_handler *handler)
{
	static const struct shard_batch_ops claim_ops = { claim_group, .done = on_claim_done };
	struct group_lease *group = find_lease(r->env->groups, id);
	struct usage usage = count_usage(r->env->groups, id->auditor);
	struct loader *loader;
	bool is_new = !group;

	if (group && group->load_error)
		return group->load_error;
	if (is_new &&
	    (usage.groups >= GROUPS_MAX || usage.auditor_groups >= GROUPS_PER_AUDITOR_MAX))
		return KAFKA_POLICY_VIOLATION;
	if (is_new) {
		/* The claim is followed by a renewal in every shard. */
		kafka_charge(r, (size_t)KAFKA_COST_WRITE * (1 + node_shard_count(r->env->node)));
		group = new_group(r->env->groups, id);
	}
	loader = xcalloc(1, sizeof *loader);
	*loader = (struct loader){ .request = r, .handler = handler };
	list_append(&group->loaders, &loader->link);
	r->arg = loader;
	r->cancel = cancel_loader;
	if (is_new)
		shard_batch_start(&group->batch, &claim_ops, r->env->router);
	return KAFKA_NONE;
}

/* ---- Renewing ---------------------------------------------------------------------------- */

static void renew_in_shard(struct shard_batch *batch, uint32_t shard)
{
	const struct group_lease *group = batch_group(batch);
	struct consumer_renew_request req = { .id = group->id, .fence = group->fence };

	if (shard == group->home)
		req.members = group->reported_members;
	else if (!group->renewing_all)
		return;
	shard_batch_call(batch, consumer_renew(&req, NULL));
}

/* A failed renewal is repeated with the next regular one. */
static void on_renewal_result(struct shard_batch *batch, int status)
{
	struct group_lease *group = batch_group(batch);

	if (status < 0 && batch->shard != group->home)
		group->renew_all_ms = 0;
}

static void on_renewal_done(struct shard_batch *batch)
{
	batch_group(batch)->renewing = false;
}

static void renew_if_due(struct group_lease *group, uint64_t now)
{
	static const struct shard_batch_ops renewal_ops = { renew_in_shard, on_renewal_result,
							    on_renewal_done };

	if (group->renewing || (now < group->renew_ms &&
				group->reported_members == group_member_count(group->members)))
		return;
	group->renewing = true;
	group->renewing_all = now >= group->renew_all_ms;
	if (group->renewing_all)
		group->renew_all_ms = now + RENEW_ALL_MS;
	group->renew_ms = now + RENEW_MS;
	group->reported_members = group_member_count(group->members);
	shard_batch_start(&group->batch, &renewal_ops, group->groups->env->router);
}

/* ---- Public interface -------------------------------------------------------------------- */

static struct kafka_coordinator find_coordinator(struct kafka_request *r, struct kafka_str name)
{
	struct kafka_coordinator found = { .key = name, .node_id = -1, .port = -1 };
	const struct kafka_broker *broker;
	struct consumer_id id;

	found.error_code = r->req.find_coordinator.key_type == KEY_TYPE_GROUP ?
				   resolve_name(r, name, &id) :
				   KAFKA_TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
	if (found.error_code)
		return found;
	broker = kafka_broker(r->env, kafka_shard_leader(r->env, group_home(r->env, &id), NULL));
	if (broker)
		return (struct kafka_coordinator){ name, broker->id, kafka_text(broker->host),
						   .port = broker->port };
	found.error_code = KAFKA_COORDINATOR_NOT_AVAILABLE;
	return found;
}

void kafka_find_coordinator(struct kafka_request *r)
{
	auto keys = r->req.find_coordinator.keys;
	auto coordinators = KAFKA_NEW(r, r->res.find_coordinator.coordinators, keys.n);

	for (int32_t i = 0; i < keys.n; i++)
		coordinators[i] = find_coordinator(r, keys.items[i].name);
	kafka_respond(r);
}

/* If this API were not advertised, librdkafka would wait for it for ever, without an error. A Kafka
 * broker on which the protocol of KIP-848 is disabled also responds with this error. */
void kafka_consumer_group_heartbeat(struct kafka_request *r)
{
	kafka_warn_unsupported(r, false);
	r->res.consumer_group_heartbeat.error_code = KAFKA_UNSUPPORTED_VERSION;
	r->res.consumer_group_heartbeat.error_message =
		kafka_text("Quipu supports only group.protocol=classic");
	kafka_respond(r);
}

static void on_tick(void *arg, uint64_t now)
{
	struct kafka_groups *groups = arg;

	LIST_FOREACH_SAFE(l, &groups->list) {
		struct group_lease *group = to_group(l);

		if (!group->members || !refresh_group(group))
			continue;
		group_check_timeouts(group->members);
		if (!group_member_count(group->members) && now >= group->used_ms + IDLE_MS)
			unload_group(group);
		else
			renew_if_due(group, now);
	}
}

struct kafka_groups *kafka_groups_new(const struct kafka_env *env)
{
	static const struct subsystem_ops ops = { .tick = on_tick };
	struct kafka_groups *groups = xcalloc(1, sizeof *groups);

	groups->env = env;
	list_init(&groups->list);
	node_register(env->node, &ops, groups);
	return groups;
}

void kafka_groups_free(struct kafka_groups *groups)
{
	if (!groups)
		return;
	node_unregister(groups->env->node, groups);
	LIST_FOREACH_SAFE(l, &groups->list)
		unload_group(to_group(l));
	free(groups);
}
