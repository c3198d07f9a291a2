/* Finds, loads and unloads the Kafka consumer groups that this node coordinates. */
#ifndef QUIPU_GATEWAY_KAFKA_GROUP_COORDINATOR_H
#define QUIPU_GATEWAY_KAFKA_GROUP_COORDINATOR_H

#include "gateway/kafka/group.h"
#include "gateway/kafka/group/membership.h"

/* Limits of one coordinator. The bytes are those of the members and their assignments. */
#define GROUPS_MAX 1024
#define GROUPS_PER_AUDITOR_MAX 256
#define GROUP_BYTES_MAX (64u << 20)
#define GROUP_BYTES_PER_AUDITOR_MAX (8u << 20)

/* Resolves the group that a request names. Returns KAFKA_NONE if this node is its coordinator,
 * and then sets *group to the group, or to NULL unless it is loaded. */
enum kafka_error group_find(struct kafka_request *r, struct kafka_str name, struct consumer_id *id,
			    struct kafka_group **group);

/* Loads a group for which group_find() returned NULL. Returns an error for the response, or
 * KAFKA_NONE if it has taken over the request. It then calls `handler` again, once the load has
 * succeeded or failed. */
enum kafka_error group_load(struct kafka_request *r, const struct consumer_id *id,
			    kafka_handler *handler);

/* Returns the group if it is loaded, or else NULL. */
struct kafka_group *group_lookup(struct kafka_groups *groups, const struct consumer_id *id);

/* Return the fencing token of a loaded group, and the sequence number for its next commit. */
uint64_t group_fence(struct kafka_groups *groups, const struct consumer_id *id);
uint64_t group_next_sequence(struct kafka_groups *groups, const struct consumer_id *id);

/* Unloads the group if it is still loaded with a token that a shard has rejected. Its members have
 * to find the coordinator and join again. */
void group_on_fenced(struct kafka_groups *groups, const struct consumer_id *id, uint64_t fence);

/* Returns the state machine of `shard` if this node leads it, or else NULL. `term` may be NULL. */
struct fsm *group_leader_fsm(const struct kafka_env *env, uint32_t shard, uint64_t *term);

/* Returns the home shard of a group. */
uint32_t group_home(const struct kafka_env *env, const struct consumer_id *id);

/* Returns true if the limits allow a group of `auditor` to use `bytes` more. */
bool group_has_room(const struct kafka_groups *groups, const char *auditor, size_t bytes);

#endif
