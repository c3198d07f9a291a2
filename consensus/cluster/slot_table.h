/* The slot table. Each key hashes to one of 16,384 slots (base/cluster/slot.h), and the table maps
 * each slot to a shard.
 *
 * The metadata shard stores the table. A node without a replica of that shard fetches it from a
 * peer. A slot move raises the table's epoch, and each node announces the new epoch to its peers
 * and workers. Peer messages, little-endian, after the type byte:
 *   SLOT_TABLE_EPOCH     epoch u32
 *   SLOT_TABLE_REQUEST   empty
 *   SLOT_TABLE_RESPONSE  epoch u32, shard count u32, then a u16 shard for each slot */
#ifndef QUIPU_CONSENSUS_CLUSTER_SLOT_TABLE_H
#define QUIPU_CONSENSUS_CLUSTER_SLOT_TABLE_H

#include "base/err.h"

#include <stdint.h>

struct node;

/* Returns the shard that owns `slot`. Until the table is known, this is the initial assignment. */
uint32_t slot_table_lookup(const struct node *n, uint32_t slot);

/* Returns the version of the table, or 0 if the table is not known yet. */
uint32_t slot_table_epoch(const struct node *n);

/* Reports that a shard has rejected a route. The table is soon requested from a peer, in case an
 * announcement was lost. */
void slot_table_refresh(struct node *n);

/* Reads the table, if it exists, from the local replica of the metadata shard. Returns 0, or
 * ERR_CONFIG if the configured shard count differs from the cluster's. */
int slot_table_load(struct node *n, struct err *e);

/* Returns the shard that owns the key `id`. */
uint32_t node_shard_of(const struct node *n, uint64_t id);

/* Loads the slot table and the feature level from the local metadata shard. Errors are fatal. */
void node_load_metadata(struct node *n);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct slot_table *slot_table_create(struct node *n);

#endif
