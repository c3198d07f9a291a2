/* Sends typed commands and queries to a shard's leader.
 *
 * These functions encode the request for shard_client_propose() or shard_client_query() and decode
 * the result. consensus/client/shard_client.h documents the error codes and when callbacks run. */
#ifndef QUIPU_SERVICES_CLIENT_H
#define QUIPU_SERVICES_CLIENT_H

#include "consensus/client/consumer.h"
#include "consensus/client/shard_client.h"
#include "services/operation.h"

/* One request. The caller owns the structure, and keeps it at the same address until `cb` has
 * run or the request is cancelled. */
struct service_call {
	/* Runs once. `r` is NULL unless status is 0, and is valid only during the callback. */
	void (*cb)(struct service_call *call, int status, const struct fsm_result *r);
	void *arg;
	uint32_t shard;	       /* set to the shard to which the request was sent */
	struct shard_call raw; /* private, except for `trace`, `deferral` and `replica` */
	struct op_call op;     /* private */
};

/* Starts an operation, without retrying. Sets call->cb. The operation's own callback receives
 * `arg`. */
void service_start(struct shard_client *client, uint32_t shard, struct op_call op, void *arg,
		   struct service_call *call);
/* Proposes a command, without retrying. `cmd` is copied. A read-only operation runs as a query. */
void service_propose(struct shard_client *client, uint32_t shard, const struct cmd *cmd,
		     struct service_call *call);
/* Starts a system query that has no arguments, without retrying. */
void service_query(struct shard_client *client, uint32_t shard, enum system_query_type type,
		   struct service_call *call);
/* Cancels a pending request. Its callback does not run, but a command may still be applied. */
void service_cancel(struct shard_client *client, struct service_call *call);

/* Proposes an operation as a consumer's progress, with consumer_commit(). Ignores its callback. */
void service_commit(struct consumer_task *task, struct op_call op);

#endif
