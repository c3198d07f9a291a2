/* Learns the advertised Kafka addresses of the other nodes, which Metadata responses list.
 *
 * A node with a Kafka port sends an empty KAFKA_ADDRESS_REQUEST to each connected peer until that
 * peer responds. The KAFKA_ADDRESS_RESPONSE has a little-endian u16 port, which is 0 if the peer
 * has no Kafka port, and a host name with a varint length. Further bytes are ignored. */
#ifndef QUIPU_GATEWAY_KAFKA_BROKERS_H
#define QUIPU_GATEWAY_KAFKA_BROKERS_H

#include "base/os/addr.h"

struct node;

/* Registers with `node`. `advertised` is copied, and is NULL if this node has no Kafka port. */
struct kafka_brokers *kafka_brokers_new(struct node *node, const struct addr *advertised);
/* Call before closing the node. Accepts NULL. */
void kafka_brokers_free(struct kafka_brokers *brokers);

#endif
