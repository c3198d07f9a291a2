/* The recipient of a command's or query's result: a call of the local client, or a peer. */
#ifndef QUIPU_CONSENSUS_SHARD_WAITER_H
#define QUIPU_CONSENSUS_SHARD_WAITER_H

#include "consensus/fsm/cmd.h"

struct node;

/* Whether a command may wait briefly, to share a Raft entry with later ones (decision 93). Other
 * accounts can time entries and reads, so a command that shows private state, such as presence,
 * should be DEFER_FULLY. */
enum deferral {
	DEFER_NEVER,	  /* a user waits for the command */
	DEFER_UNTIL_READ, /* the shard's next read should observe it */
	DEFER_FULLY,
};

struct waiter {
	/* Runs once. `r` is NULL unless `status` is 0, and is valid during the call. */
	void (*respond)(struct node *n, const struct waiter *w, int status,
			const struct fsm_result *r);
	void *call;  /* NULL if the caller is remote or has cancelled */
	uint64_t id; /* the remote caller's request ID */
	uint32_t peer;
	uint32_t connection; /* the peer's connection number when the request arrived */
	enum deferral deferral;
};

#endif
