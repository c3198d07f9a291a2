/* The feature level: which formats and commands the cluster may use.  A number that
 * only rises, kept in the meta shard (SYSTEM_TABLE_META, "feature"), in each node.meta and in
 * memory.
 *
 *	1  all that there was before
 *	2  CMD_RETAIN, CMD_NODE_SET, CMD_FEATURE, and the rows that they make
 *	3  the messenger: the families of services/service.tbl, and their rows
 *	4  push and media: two more
 *	5  isolation between accounts; each batch records the level of its leader
 *
 * Nodes tell each other the levels between which their program works, and the one
 * that they know to be in force (ABOUT), at link up and when it rises; a program that
 * says nothing is of level 1.  The leader of the meta shard raises the level when all
 * members are up and have said that they can.  A node that learns the level writes it
 * into node.meta before it uses it, so that an older program refuses the folder before
 * it has touched anything.  A new cluster is made at the newest level that its members
 * have.
 *
 * ABOUT carries the history's epoch too (docs/reference/protocol.md, hello): 1 in a cluster that
 * began empty, greater in one that was restored, 0 from who does not know it yet. Nodes
 * of two histories hear nothing of each other. */
#ifndef QUIPU_CONSENSUS_CLUSTER_FEATURE_H
#define QUIPU_CONSENSUS_CLUSTER_FEATURE_H

#include "consensus/cmd.h"
#include "consensus/transport/net.h"

#define FEATURE_MIN 1u /* a cluster at a lower level has to be raised first */
#define FEATURE_NODE_TABLE 2u
#define FEATURE_RETENTION 2u
#define FEATURE_ISOLATION 5u
/* The highest level that this program supports. It is not in any release yet, so its
 * formats may still change between builds. */
#define FEATURE_MAX 5u

struct node;
struct cursor;

/* ERR_VERSION when the folder is of a level that this program does not know. */
int feature_open(struct node *n, struct err *e);
/* From the rows of shard 0, when they are there and after each of its entries. */
void feature_load(struct node *n);
void feature_peer_up(struct node *n, uint64_t peer);
void feature_peer_down(struct node *n, uint64_t peer);
void feature_on_about(struct node *n, uint64_t peer, struct cursor *c);
/* Returns the members of the cluster other than this node, one bit per node ID. */
uint64_t feature_other_members(struct node *n);
/* The level at which a new cluster is made; 0: not yet, not all are up. */
uint32_t feature_of_birth(struct node *n, uint64_t now_ms);
/* The highest level that all members have said they know; `lacking`: bits of those
 * that have not said that they know this program's. */
uint32_t feature_possible(struct node *n, uint64_t *lacking);

/* Returns the active feature level as far as this node knows, which is at least 1. */
uint32_t feature_level(const struct node *n);

/* Returns the highest level that this node supports. */
uint32_t feature_supported(const struct node *n);

/* Returns the highest level that `peer` announced on its current connection, or 0. */
uint32_t feature_peer_supported(const struct node *n, uint64_t peer);

/* Returns the cluster epoch, or 0 if this node has joined and not yet learned it. */
uint32_t feature_epoch(const struct node *n);

/* Changes the cluster epoch in memory only, so that tests can simulate a restore. */
void feature_override_epoch(struct node *n, uint32_t epoch);

/* Returns true if `peer` is not known to share the cluster epoch, so its messages must be dropped. */
bool feature_peer_fenced(const struct node *n, uint64_t peer);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct feature_gate *feature_gate_create(struct node *n);

#endif
