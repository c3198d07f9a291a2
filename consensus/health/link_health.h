/* Rates the connections of this process, and learns how each node rates its own
 * (docs/decisions/0079-gray-failures.md).
 *
 * A link is lossy if TCP retransmits on it, if its round trip is very long or much longer than it
 * used to be, or if it keeps timing out. Only the sender sees its retransmissions, so a link is
 * lossy if either end finds it so.
 *
 * A node sends LINKS to each node and worker when they connect, and after each change. The body is
 * whether the sender's own measurements find the link to the recipient lossy (u8), followed by the
 * node ID (u16, little-endian) and the enum link_state (u8) of each connected node. */
#ifndef QUIPU_CONSENSUS_HEALTH_LINK_HEALTH_H
#define QUIPU_CONSENSUS_HEALTH_LINK_HEALTH_H

#include <stdint.h>

#define LINK_LOSSY_DELAY_US 200000 /* the minimum retransmission timeout of TCP on Linux */

struct node;

/* From best to worst. */
enum link_state {
	LINK_GOOD,
	LINK_LOSSY,
	LINK_SILENT, /* connected, but the node has sent nothing for a second */
	LINK_DOWN,
};

/* Returns a name such as "lossy". */
const char *link_state_name(enum link_state state);

/* Returns the state of the link from `from`, which is this process or a node, to node `to`. Both
 * must be below NODE_ID_LIMIT. The links of a node that has not reported them are down, and those
 * of a silent node are silent. */
enum link_state link_get(const struct node *n, uint64_t from, uint64_t to);

/* Returns true if this process has no connection to node `id`, although one of its peers has. */
bool link_is_cut(const struct node *n, uint64_t id);

/* Returns true if the last connection to node `id` timed out although its host still acknowledged
 * the packets. The process was then blocked or suspended. */
bool link_peer_is_stuck(const struct node *n, uint64_t id);

/* Returns true if a link of this process is connected but not good. */
bool link_any_poor(const struct node *n);

/* Returns a number that increases whenever a result of link_get() may have changed. */
uint64_t link_version(const struct node *n);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct link_health *link_health_create(struct node *n);

#endif
