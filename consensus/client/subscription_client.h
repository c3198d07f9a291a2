/* The subscriber's end of subscriptions, as the node sees it. shard_client.h has the operations,
 * and consensus/leader/stream.h the protocol. */
#ifndef QUIPU_CONSENSUS_CLIENT_SUBSCRIPTION_CLIENT_H
#define QUIPU_CONSENSUS_CLIENT_SUBSCRIPTION_CLIENT_H

#include "consensus/leader/shard_subscription.h"

struct node;

/* Registers the subsystem, which node_close() frees. */
struct subscription_client *subscription_client_create(struct node *n);
/* Returns the number of subscriptions of local clients. */
uint64_t subscription_client_count(const struct node *n);
/* Returns the ID of a subscription that a peer serves, or 0. */
uint64_t subscription_client_id(struct shard_subscription *sub);

#endif
