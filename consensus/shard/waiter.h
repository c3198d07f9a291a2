/* The recipient of a command's or query's result: a call of the local client, or a peer. */
#ifndef QUIPU_CONSENSUS_SHARD_WAITER_H
#define QUIPU_CONSENSUS_SHARD_WAITER_H

#include "consensus/fsm/cmd.h"

struct node;

struct waiter {
	/* Runs once. `r` is NULL unless `status` is 0, and is valid during the call. */
	void (*respond)(struct node *n, const struct waiter *w, int status,
			const struct fsm_result *r);
	void *call;  /* NULL if the caller is remote or has cancelled */
	uint64_t id; /* the remote caller's request ID */
	uint32_t peer;
	uint32_t connection; /* the peer's connection number when the request arrived */
	bool deferrable;     /* see struct shard_call */
};

#endif
