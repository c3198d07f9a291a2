/* The nodes from which quipuctl backup reads, and its connections to them. */
#ifndef QUIPU_TOOLS_QUIPUCTL_BACKUP_SOURCE_H
#define QUIPU_TOOLS_QUIPUCTL_BACKUP_SOURCE_H

#include "base/buf.h"
#include "tools/quipuctl/common/ctl.h"

#define SOURCE_ROUNDS_MAX 4 /* attempts per request and node */
#define SOURCE_ROUND_DELAY_US 1000000
#define SOURCE_POLL_DELAY_US 20000

/* Why a step of a backup has failed. */
struct failure {
	char name[ADMIN_NAME_MAX]; /* the error name in a node's response, or "" */
	struct err err;
	bool by_node; /* a node or its connection has failed, so another attempt may succeed */
};

/* Marks the error in f->err as one of the destination, and returns its code. */
int failure_of_destination(struct failure *f);

/* Prints the failure, and returns its exit status. */
int failure_report(const struct ctl *c, const struct failure *f);

struct backup_source {
	struct ctl *c;
	struct admin_node *nodes; /* `error` is set if the node's last connection has failed */
	unsigned n_nodes;
	bool started[NODE_ID_MAX]; /* "backup" has been sent on the node's current connection */
	unsigned preferred;	   /* index of the node that responded last */
	uint64_t waited_us; /* for its responses; the caller resets it for each restore point */
	json_t *cluster;    /* response to "backup", which describes the cluster */
};

/* The functions that return int return 0, or an error code that `f` describes. They take ownership
 * of `request`, and on success the caller owns *response. */

/* Finds the cluster's current nodes, and connects to the first that responds. Always call
 * source_close() afterwards. */
int source_open(struct backup_source *s, struct ctl *c, struct failure *f);
void source_close(struct backup_source *s);

/* Sends a request to s->nodes[node]. */
int source_call(struct backup_source *s, unsigned node, json_t *request, json_t **response,
		struct failure *f);

/* Sends a request whose outcome does not matter, unless the connection has been lost. */
void source_notify(struct backup_source *s, unsigned node, json_t *request);

/* Calls `attempt` with one node after another, starting with the preferred one, until it succeeds
 * or fails without f->by_node. The error is named "not-found" only if no node that responded had
 * another one. */
typedef int source_attempt_cb(void *arg, unsigned node, struct failure *f);
int source_try_nodes(struct backup_source *s, source_attempt_cb *attempt, void *arg,
		     struct failure *f);

/* Sends a request with source_try_nodes(). */
int source_call_any(struct backup_source *s, json_t *request, json_t **response, struct failure *f);

/* Returns a new request for a command that concerns one shard. */
json_t *source_request(const char *command, uint32_t shard);

/* Appends the bytes of a base64url field, which must not be empty. Returns 0 or ERR_FORMAT. */
int source_decode(const json_t *response, const char *name, struct buf *out, struct err *e);

#endif
