/* Gives an added shard the consumers that existed before it.
 *
 * Each group starts at offset 0 there. A group without an offset would not hold retention back, and
 * a Kafka client would by default start at the end, skipping the first messages of moved accounts.
 * A paused group or built-in consumer is paused in the added shard too. */
#ifndef QUIPU_SERVICES_AUDIT_CONSUMER_INHERIT_H
#define QUIPU_SERVICES_AUDIT_CONSUMER_INHERIT_H

struct node;

/* Starts the task for the added shards that `node` leads. It runs until node_close(). */
void consumer_inherit_start(struct node *node);

#endif
