/* Connects the peer transport to the cluster's node table (consensus/cluster/node_table.h) and
 * to the recorded disk IDs. Together they determine which peers are dialed and admitted. */
#ifndef QUIPU_CONSENSUS_CLUSTER_ADMISSION_H
#define QUIPU_CONSENSUS_CLUSTER_ADMISSION_H

#include "base/cluster/node_set.h"
#include "consensus/transport/peer_disks.h"

struct peers {
	struct peer_disks *disks; /* NULL on a worker */
	struct net *net;	  /* NULL on a node without peers */
	struct node *node;	  /* NULL until the node is open */
	/* The node IDs in the [peers] section of the configuration. These nodes are
	 * dialed even without a row in the node table. */
	struct node_set configured;
};

/* Returns the admission callbacks for the transport. `p` must outlive the transport. */
struct peer_admission peers_admit(struct peers *p);

/* Applies the node table now and whenever it changes: updates addresses, disconnects removed
 * nodes and revoked workers, and approves replacement disks. */
void peers_watch(struct peers *p, struct net *net, struct node *node);

#endif
