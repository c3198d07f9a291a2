/* The members of one Kafka consumer group, and their rebalances. This state is only in memory. */
#ifndef QUIPU_GATEWAY_KAFKA_GROUP_MEMBERSHIP_H
#define QUIPU_GATEWAY_KAFKA_GROUP_MEMBERSHIP_H

#include "gateway/kafka/request.h"
#include "services/audit/consumer_fsm.h"

#define GROUP_STRING_SIZE 256 /* of an ID or a protocol name, with its terminator */

struct kafka_group;

/* The fields that identify the sender of a request. */
struct member_ref {
	int32_t generation;
	struct kafka_str id, instance_id;
};

/* Creates an empty group, which borrows `env`. */
struct kafka_group *group_new(const struct kafka_env *env, const struct consumer_id *id);
/* The members' waiting requests fail with KAFKA_NOT_COORDINATOR. */
void group_free(struct kafka_group *group);

uint32_t group_member_count(const struct kafka_group *group);
/* Returns the memory that the members and their assignments occupy. */
size_t group_bytes(const struct kafka_group *group);
/* The protocol type is not stored, so this returns "consumer" if the group is empty or NULL. */
const char *group_protocol_type(const struct kafka_group *group);
/* Returns Kafka's name for the state of the group, which is "Empty" for NULL. */
const char *group_state_name(const struct kafka_group *group);

/* Checks that the sender may commit offsets to `group`, which may be NULL, and extends its
 * session. */
enum kafka_error group_check_commit(struct kafka_group *group, const struct member_ref *ref);

/* The members of a paused group are assigned no partitions. A change causes a rebalance. */
void group_set_paused(struct kafka_group *group, bool paused);

/* Makes the members join again, unless the group is empty or they are already doing so. */
void group_rebalance(struct kafka_group *group);

/* Removes the members whose time is up, and completes a rebalance that is due. */
void group_check_timeouts(struct kafka_group *group);

/* Sets the protocol and the members for a DescribeGroups response. They point into the group. */
void group_describe(struct kafka_request *r, const struct kafka_group *group,
		    struct kafka_described_group *out);

#endif
