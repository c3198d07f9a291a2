/* Logs the device lists of moved accounts (docs/decisions/0049-proofs-across-slot-moves.md).
 *
 * An account's key log stays in its initial shard. A shard that accepts a list or an erasure and
 * cannot log it itself queues the account, and its leader then brings the log up to date. */
#ifndef QUIPU_SERVICES_KEYS_KEYLOG_RELAY_H
#define QUIPU_SERVICES_KEYS_KEYLOG_RELAY_H

struct node;

/* Starts the relay for the shards that `node` leads. It runs until node_close(). */
void keylog_relay_start(struct node *node);

#endif
