/* Simulated network: provides a struct net for each node.
 *
 * Connections behave like TCP: ordered and lossless while established. A partition holds
 * messages back. If it lasts two seconds, both sides disconnect and the messages in flight are
 * lost. The nodes reconnect shortly after the partition heals. */
#ifndef QUIPU_TESTS_LIB_NET_SIM_H
#define QUIPU_TESTS_LIB_NET_SIM_H

#include "consensus/transport/peer.h"
#include "consensus/transport/net.h"
#include "tests/lib/sim.h"

#define NET_SIM_NODES 9
#define NET_SIM_FIRST_ADDRESS "simulated:1" /* of every node */

struct net_sim;

struct net_sim_config {
	uint64_t delay_min_us, delay_max_us;
	unsigned slow_permille; /* share of messages delayed by up to slow_us */
	uint64_t slow_us;
	uint64_t far_us;       /* limit of a constant extra delay, drawn per pair and direction */
	unsigned last_node_id; /* if not 0, the node ID of the last node */
};

/* Creates a network for nodes 1 to n. */
struct net_sim *net_sim_new(struct sim *s, unsigned n, const struct net_sim_config *cfg);
void net_sim_free(struct net_sim *ns);

/* Convert between a node's number, which the simulator's functions take, and its node ID. They
 * differ only with last_node_id. An unknown ID yields 0. */
uint64_t net_sim_id(const struct net_sim *ns, unsigned node);
unsigned net_sim_node(const struct net_sim *ns, uint64_t id);

/* Returns the endpoint of a starting node and begins connecting it to the running peers. */
struct net *net_sim_start(struct net_sim *ns, unsigned node);

/* The identity that a node presents in the handshake, and its admission check for peers. The
 * setter copies the struct, which applies until the node restarts. By default a node admits all
 * peers. */
struct net_sim_handshake {
	uint8_t disk_id[16];
	bool joined;
	struct peer_admission admit;
};
void net_sim_set_handshake(struct net_sim *ns, unsigned node, const struct net_sim_handshake *d);

/* Stops a node, which receives no more callbacks. Its peers disconnect immediately if `reset`
 * is true, and otherwise after a timeout. */
void net_sim_stop(struct net_sim *ns, unsigned node, bool reset);

/* Two nodes connect only if one has the other's address: from its configuration, as a suggestion,
 * or from the `table` callback, which may return NULL. Initially all configurations are right. */
void net_sim_set_table(struct net_sim *ns,
		       const char *(*table)(void *arg, unsigned node, unsigned peer), void *arg);
/* Gives a stopped node a new address. */
void net_sim_move(struct net_sim *ns, unsigned node);
/* Returns the node's address, or NULL if it has never moved. */
const char *net_sim_new_address(const struct net_sim *ns, unsigned node);
/* Writes the present address of `peer` into the configuration of `node`. */
void net_sim_configure(struct net_sim *ns, unsigned node, unsigned peer);

/* Blocks or unblocks traffic from a to b. The reverse direction is unaffected. */
void net_sim_cut(struct net_sim *ns, unsigned a, unsigned b, bool cut);
/* Makes this share of the messages from a to b wait for a retransmission. */
void net_sim_set_loss(struct net_sim *ns, unsigned a, unsigned b, unsigned permille);
/* Delays the messages from a to b by a further `us`, which TCP's statistics show. */
void net_sim_set_delay(struct net_sim *ns, unsigned a, unsigned b, uint32_t us);
/* Ends all cuts. */
void net_sim_heal_all(struct net_sim *ns);
bool net_sim_is_cut(const struct net_sim *ns, unsigned a, unsigned b);
bool net_sim_is_up(const struct net_sim *ns, unsigned a, unsigned b);

/* Installs a callback that observes every message as it is sent. */
void net_sim_tap(struct net_sim *ns,
		 void (*tap)(void *arg, unsigned from, unsigned to, const uint8_t *p, size_t n),
		 void *arg);
/* Loses the Raft messages of one shard, which leaves it without a leader. -1 ends that. */
void net_sim_drop_shard(struct net_sim *ns, int shard);
uint64_t net_sim_messages(const struct net_sim *ns);

#endif
