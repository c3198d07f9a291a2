/* A relay gives another event loop of the process a shard client (consensus/client/shard_client.h).
 *
 *   other loop                                      the node's loop
 *   shard client -> relay client -- requests  -->   relay server -> the node's shard client
 *                                <-- responses --
 *
 * The two ends share only their queues (batch_queue.h). The node's client still finds leaders
 * and forwards requests to peers, so the other loop receives the same statuses as a caller on the
 * node's loop. The server also sends a copy of the slot table and of the cluster time.
 *
 * Call each end only from its own loop. Create and free both while only one thread uses them. */
#ifndef QUIPU_CONSENSUS_CLIENT_RELAY_H
#define QUIPU_CONSENSUS_CLIENT_RELAY_H

#include "base/clock.h"
#include "consensus/client/batch_queue.h"
#include "consensus/client/shard_client.h"

#define RELAY_BACKLOG_MAX (4u << 20) /* backlog_max outside of tests */

struct relay_config {
	struct waker client, server;
	/* Unpublished bytes from which a queue is full. A full request queue fails calls with
	 * ERR_BUSY and drops datagrams; at twice this size, it also fails new subscriptions with
	 * ERR_UNAVAILABLE. A full response queue fails queries with ERR_BUSY and pauses
	 * subscriptions. */
	size_t backlog_max;
};

struct relay_client;
struct relay_server;

/* ---- The node's loop ---- */

/* Borrows `upstream`, which must be the node's own client. */
struct relay_server *relay_server_new(struct shard_client *upstream,
				      const struct relay_config *config);
/* Cancels all relayed calls and subscriptions. Free the client first, and the node afterwards. */
void relay_server_free(struct relay_server *server);
/* Starts the requests that have arrived. Call it before node_poll(). */
void relay_server_poll(struct relay_server *server);
/* Publishes the responses. Call it after node_poll(). */
void relay_server_flush(struct relay_server *server);

/* ---- The other loop ---- */

/* Creates the only client of `server`. */
struct relay_client *relay_client_new(struct relay_server *server);
/* Runs no callbacks. */
void relay_client_free(struct relay_client *client);
/* Runs the callbacks of the responses that have arrived. */
void relay_client_poll(struct relay_client *client);
/* Publishes the requests. Call it before the loop blocks. */
void relay_client_flush(struct relay_client *client);

/* Return this loop's equivalents of node_client() and node_clock(), which `client` owns. */
struct shard_client *relay_client_shards(struct relay_client *client);
struct clock *relay_client_clock(struct relay_client *client);

#endif
