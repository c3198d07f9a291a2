/* The nodes that an administration tool talks to: either local admin sockets, or the admin ports of
 * a cluster, which are discovered from a few known addresses. */
#ifndef QUIPU_TOOLS_LIB_ADMIN_CLUSTER_H
#define QUIPU_TOOLS_LIB_ADMIN_CLUSTER_H

#include "base/cluster/limits.h"
#include "tools/lib/admin_client.h"

/* One node, and a connection to it that is opened on demand. */
struct admin_node {
	char *address;			       /* HOST:PORT, or the path of a socket */
	const struct admin_identity *identity; /* NULL for a socket */
	uint64_t id;			       /* 0 if unknown, and always for a socket */
	unsigned timeout_ms;		       /* for responses; 0 selects ADMIN_TIMEOUT_MS */
	struct admin_client *client;
	/* Why admin_cluster_discover() could not use the node. The code is 0 if it could, and
	 * ERR_PERM if the node refused the client's certificate. */
	struct err error;
};

/* Start with a zeroed struct. For a remote cluster, load `identity` before adding addresses. */
struct admin_cluster {
	struct admin_identity identity;
	struct admin_node nodes[NODE_ID_MAX];
	unsigned n;
};

/* Adds a copy of an address. Returns the node, or NULL if the cluster is full. */
struct admin_node *admin_cluster_add(struct admin_cluster *c, const char *address);
void admin_cluster_release(struct admin_cluster *c);

/* Removes all other nodes. `node` moves to c->nodes[0]. */
void admin_cluster_keep_only(struct admin_cluster *c, const struct admin_node *node);

/* Connects to all nodes of a remote cluster in parallel, and leaves one entry per node, sorted by
 * ID, including the unreachable ones. With `add_members`, the entries are the cluster's current
 * members; otherwise only the given addresses are used. Invalidates pointers to nodes. Does nothing
 * for sockets. Returns true if it has removed an address that does not work. */
bool admin_cluster_discover(struct admin_cluster *c, bool add_members);

/* Calls fn(&c->nodes[i], i, arg) for all nodes in parallel threads, and waits for the calls. */
void admin_cluster_for_each(struct admin_cluster *c,
			    void (*fn)(struct admin_node *node, unsigned i, void *arg), void *arg);

/* Opens node->client, unless it is already open and usable. Fails like admin_client_open() or
 * admin_client_open_tls(), or with ERR_CONFIG if another node answers at the address. */
int admin_node_connect(struct admin_node *node, struct err *e);

/* Calls admin_node_connect() and admin_client_call(), and fails like them. Never repeats a request,
 * but closes a failed connection, so that the next call opens a new one. */
int admin_node_call(struct admin_node *node, json_t *request, json_t **response,
		    char name[ADMIN_NAME_MAX], struct err *e);

#endif
