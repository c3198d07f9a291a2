/* Carries the changes of device lists and phone numbers to the key transparency log in shard 0. The
 * shard that accepts a change queues its label, and that shard's leader then updates the log. */
#ifndef QUIPU_SERVICES_KEYS_KEYLOG_RELAY_H
#define QUIPU_SERVICES_KEYS_KEYLOG_RELAY_H

struct node;

/* Starts the relay for the shards that `node` leads. It runs until node_close(). */
void keylog_relay_start(struct node *node);

#endif
