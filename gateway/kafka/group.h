/* The Kafka group coordinator. A group's coordinator is the leader of its home shard
 * (services/audit/consumer_offsets.h).
 *
 * Offsets are replicated, but membership is kept only in memory. A new coordinator responds with
 * UNKNOWN_MEMBER_ID, so the consumers join again and resume from their committed offsets. */
#ifndef QUIPU_GATEWAY_KAFKA_GROUP_H
#define QUIPU_GATEWAY_KAFKA_GROUP_H

#include "gateway/kafka/request.h"

/* Creates the coordinator, which borrows `env`. The caller stores it in env->groups. */
struct kafka_groups *kafka_groups_new(const struct kafka_env *env);

/* Frees the coordinator. All requests must have ended. `groups` may be NULL. */
void kafka_groups_free(struct kafka_groups *groups);

#endif
