/* The rules for devices that subscribe to their account's inbox.
 *
 * In a struct shard_subscription, `key` is the account and `reader` is the device. If `from` is 0,
 * delivery resumes after the device's stored cursor. start() receives the result of account_get.
 * Besides the errors in consensus/client/shard_client.h, end() can report:
 *
 *   ERR_NOT_FOUND  the account does not exist
 *   ERR_PERM       the device does not exist or was removed
 *   ERR_EXISTS     a newer session of the same device has taken over */
#ifndef QUIPU_SERVICES_CHAT_INBOX_H
#define QUIPU_SERVICES_CHAT_INBOX_H

#include <stdint.h>

struct node;

/* Makes the node serve inbox subscriptions and ephemeral signals. Call it after node_open(). */
void inbox_serve(struct node *node);

/* Returns true if the device is subscribed. This node must lead `shard`, the account's shard. */
bool inbox_device_connected(struct node *node, uint32_t shard, uint64_t account, uint32_t device);

#endif
