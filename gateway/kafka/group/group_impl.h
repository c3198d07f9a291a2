/* The state of the group coordinator. group.c loads and unloads groups, group_membership.c runs
 * their rebalances, group_offsets.c commits and fetches offsets, and group_admin.c lists,
 * describes and deletes groups. */
#ifndef QUIPU_GATEWAY_KAFKA_GROUP_GROUP_IMPL_H
#define QUIPU_GATEWAY_KAFKA_GROUP_GROUP_IMPL_H

#include "gateway/kafka/group.h"
#include "gateway/kafka/quota.h"
#include "gateway/routing/shard_batch.h"
#include "services/audit/consumer_fsm.h"

/* Limits of one coordinator. The bytes are those of the members and their assignments. */
#define GROUPS_MAX 1024
#define GROUPS_PER_AUDITOR_MAX 256
#define GROUP_BYTES_MAX (64u << 20)
#define GROUP_BYTES_PER_AUDITOR_MAX (8u << 20)
#define GROUP_MEMBERS_MAX 256
#define GROUP_PROTOCOLS_MAX 16 /* assignors that a member may offer */
#define GROUP_STRING_SIZE 256  /* of an ID or a protocol name, with its terminator */

#define GROUP_SESSION_MIN_MS 1000
#define GROUP_TIMEOUT_MAX_MS 1800000 /* of sessions and rebalances */
#define GROUP_INITIAL_DELAY_MS 500   /* an empty group waits this long for more members */

/* The states have the meaning that they have in Kafka. */
enum group_state {
	GROUP_LOADING, /* waiting for a fencing token */
	GROUP_EMPTY,
	GROUP_PREPARING,  /* waiting for each member's JoinGroup */
	GROUP_COMPLETING, /* waiting for the leader's SyncGroup */
	GROUP_STABLE,
};

struct group_member {
	struct list link; /* in kafka_group.members */
	struct kafka_group *group;
	char id[GROUP_STRING_SIZE];
	char instance_id[GROUP_STRING_SIZE]; /* empty unless the member is static */
	char client_id[GROUP_STRING_SIZE], client_host[64];
	struct buf protocols; /* the array from its JoinGroup request, validated */
	struct buf assignment;
	uint32_t session_ms, rebalance_ms;
	uint64_t expires_ms;	       /* monotonic; suspended while a request waits */
	struct kafka_request *waiting; /* its JoinGroup or SyncGroup, or NULL */
	bool knows_id;		       /* a response has told the client its member ID */
};

struct kafka_group {
	struct list link; /* in kafka_groups.list */
	struct kafka_groups *groups;
	struct consumer_id id;
	enum group_state state;
	bool paused;

	/* Fields of group.c. Times are monotonic. */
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

	/* Fields of group_membership.c. */
	struct list members; /* the first one is the leader */
	uint32_t n_members;
	size_t bytes;
	int32_t generation;
	char protocol_type[GROUP_STRING_SIZE], protocol[GROUP_STRING_SIZE];
	uint64_t not_before_ms, deadline_ms; /* bounds on the end of the current state */
};

struct kafka_groups {
	const struct kafka_env *env;
	struct list list;
};

/* The fields that identify the sender of a request. */
struct member_ref {
	int32_t generation;
	struct kafka_str id, instance_id;
};

/* group.c */

/* Resolves the group that a request names. Returns KAFKA_NONE if this node is its coordinator,
 * and then sets *group to the group, or to NULL unless it is loaded. */
enum kafka_error group_find(struct kafka_request *r, struct kafka_str name, struct consumer_id *id,
			    struct kafka_group **group);

/* Loads a group for which group_find() returned NULL. Returns an error for the response, or
 * KAFKA_NONE if it has taken over the request. It then calls `handler` again, with `body` as
 * r->in, once the load has succeeded or failed. */
enum kafka_error group_load(struct kafka_request *r, const struct consumer_id *id,
			    kafka_handler *handler, struct cursor body);

/* Returns the group if it is in memory, in any state. */
struct kafka_group *group_lookup(struct kafka_groups *groups, const struct consumer_id *id);

/* Frees a group that is not loading. Its members have to find the coordinator and join again. */
void group_unload(struct kafka_group *group);

/* Returns the state machine of `shard` if this node leads it, or else NULL. `term` may be NULL. */
struct fsm *group_leader_fsm(const struct kafka_env *env, uint32_t shard, uint64_t *term);

/* Returns the home shard of a group. */
uint32_t group_home(const struct kafka_env *env, const struct consumer_id *id);

/* Returns true if the limits allow the group to use `bytes` more. */
bool group_has_room(const struct kafka_group *group, size_t bytes);

/* Appends throttle_time_ms if the request's version is at least `since_version`. */
void group_put_throttle(struct kafka_request *r, int since_version);

/* group_membership.c */

/* Reads a generation, a member ID and, from `instance_version` on, an instance ID. */
struct member_ref group_get_member_ref(struct kafka_request *r, int instance_version);

/* Finds the sender in `group`, which may be NULL, checks its generation and extends its session.
 * Sets *member only if it returns KAFKA_NONE. */
enum kafka_error group_check_member(struct kafka_group *group, const struct member_ref *ref,
				    struct group_member **member);

/* Makes the members join again, unless the group is empty or they are already doing so. */
void group_rebalance(struct kafka_group *group);

/* Removes the members whose time is up, and completes a rebalance that is due. */
void group_check_timeouts(struct kafka_group *group);

/* Removes all members. Their waiting requests fail with KAFKA_NOT_COORDINATOR. */
void group_drop_members(struct kafka_group *group);

/* These append, as BYTES, a member's metadata for the group's protocol, and its assignment. */
void group_put_metadata(struct buf *out, const struct group_member *member);
void group_put_assignment(struct buf *out, const struct group_member *member);

#endif
