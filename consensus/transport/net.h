/* The interface for messages between nodes. peer.c implements it with TLS connections, and the
 * simulator has its own implementation.
 *
 * Between on_up() and on_down() for a peer, messages are delivered in order, without loss or
 * duplication. Messages that were queued when the connection broke may or may not have arrived.
 *
 * A peer ID of NODE_ID_LIMIT or more denotes one connection of a worker. It may be reused after
 * on_down(). */
#ifndef QUIPU_CONSENSUS_TRANSPORT_NET_H
#define QUIPU_CONSENSUS_TRANSPORT_NET_H

#include "base/buf.h"
#include "base/cluster/limits.h"
#include "base/cluster/role.h"
#include "base/os/tcp_stats.h"

#define NET_MESSAGE_MAX (8u << 20) /* bytes of one message */
#define NET_QUEUE_MAX (32u << 20)  /* bytes queued to one peer */
/* Queue space that Raft entries may not use, so that responses and heartbeats always fit. */
#define NET_QUEUE_RESERVE (4u << 20)
#define NET_ADDRESS_MAX 64 /* bytes of a numeric host:port, including the NUL */

struct entry;
struct net;

struct net_ops {
	/* Queues a message that consists of `head`, which is copied, and the payloads of
	 * `entries`, which are referenced until written. Returns 0, ERR_CLOSED if the peer is
	 * not connected, ERR_TOO_LARGE or ERR_FULL. */
	int (*send)(struct net *n, uint64_t peer, const void *head, size_t len,
		    struct entry *const *entries, unsigned n_entries);
	/* Writes the queued messages of all peers. Call it once per event loop iteration. */
	void (*flush)(struct net *n);
	bool (*is_up)(struct net *n, uint64_t peer);
	size_t (*queued)(struct net *n, uint64_t peer);
	/* Optional. Stores the statistics of the current connection to `peer`, if there is one. */
	void (*link_stats)(struct net *n, uint64_t peer, struct tcp_stats *out);
	/* Stores the numeric host:port at which the connected node `peer` can dial this node.
	 * Returns false if that is unknown. NULL in a network without addresses. */
	bool (*local_address)(struct net *n, uint64_t peer, char out[NET_ADDRESS_MAX]);
	/* Adds `address` to those at which node `peer` is dialed, in place of the previous
	 * suggestion. Ignores an invalid address and an unknown peer. NULL like local_address. */
	void (*suggest_address)(struct net *n, uint64_t peer, const char *address);
};

struct net {
	const struct net_ops *ops;
	/* The owner sets these callbacks before the event loop runs. */
	void (*on_up)(void *arg, uint64_t peer);
	void (*on_down)(void *arg, uint64_t peer);
	/* Delivers one complete message, which is valid only during the call. */
	void (*on_message)(void *arg, uint64_t peer, const uint8_t *p, size_t n);
	void *arg;
	/* The roles in each connected worker's certificate, which are set before on_up(). */
	uint8_t worker_roles[WORKERS_MAX];
};

/* Returns true if the connected worker `peer` has one of `roles`. */
static inline bool net_worker_has_role(const struct net *n, uint64_t peer, unsigned roles)
{
	return n->worker_roles[peer - NODE_ID_LIMIT] & roles;
}

#endif
