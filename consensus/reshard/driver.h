/* The consumer that carries out slot moves on the leaders of the shards involved. */
#ifndef QUIPU_CONSENSUS_RESHARD_DRIVER_H
#define QUIPU_CONSENSUS_RESHARD_DRIVER_H

struct node;

/* Starts the driver on a node whose shards are open. node_close() frees it. */
void move_driver_start(struct node *n);

#endif
