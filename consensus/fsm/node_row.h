/* A row of the node table: the identity, peer address and lifecycle state of one node. The
 * metadata shard stores the rows in SYSTEM_TABLE_NODE; every node caches them (node_table.h). */
#ifndef QUIPU_CONSENSUS_FSM_NODE_ROW_H
#define QUIPU_CONSENSUS_FSM_NODE_ROW_H

#include "base/cluster/limits.h"
#include "base/cluster/node_set.h"
#include "base/cluster/rack.h"
#include "base/codec/schema.h"
#include "base/cluster/cert_name.h"

#define NODE_ADDRESS_MAX 300  /* length of host:port */
#define REVOKED_CERTS_MAX 512 /* they must fit into one row */

enum node_state {
	NODE_STATE_NONE, /* no such node */
	NODE_STATE_ACTIVE,
	NODE_STATE_CORDONED, /* keeps its replicas, but receives no new ones */
	NODE_STATE_DRAINING, /* cordoned, and also gives up leadership */
	NODE_STATE_LEAVING,  /* being decommissioned or replaced; its replicas move away */
	NODE_STATE_GONE,     /* permanently lost */
	NODE_STATE_COUNT
};

/* Returns a static name, or "?" for an invalid state. */
const char *node_state_name(enum node_state s);

/* Operations of SYSTEM_CMD_NODE_SET. */
enum node_op {
	NODE_SET = 1, /* create or update a row; NODE_STATE_NONE deletes it */
	NODE_REPLACE, /* let the node rejoin with a new, empty disk */
};

#define TABLE "consensus/fsm/node_row.tbl"
#include "base/codec/schema_declare.inc"

/* Validates an address: printable ASCII without spaces, double quotes or backslashes. It may be
 * empty. */
bool node_address_valid(const char *p, size_t n);

/* Returns true if the node has registered its disk ID. */
bool node_row_has_disk(const struct node_row *row);

/* Compares the fields that a node registers itself: its disk ID, address and rack. */
bool node_row_same_identity(const struct node_row *a, const struct node_row *b);

/* Returns true if NODE_SET permits this state transition. NODE_STATE_NONE stands for no row. */
bool node_transition_allowed(enum node_state from, enum node_state to);

/* Validates the address and the rack label, which decoding does not. */
bool node_row_valid(const struct node_row *row);

#endif
