/* Collects the commands for a shard into batches, submits each as one Raft entry, and returns
 * the results.
 *
 * Batching needs no timer. Up to batch_inflight entries are in flight, and the commands that
 * arrive meanwhile form the next batch. */
#ifndef QUIPU_CONSENSUS_LEADER_PROPOSAL_H
#define QUIPU_CONSENSUS_LEADER_PROPOSAL_H

#include "base/trace/trace.h"
#include "consensus/shard/shard_loop.h"

/* Copies a command into the open batch. Returns 0, and `w` later receives the result. Otherwise
 * returns ERR_FORMAT, ERR_NOT_LEADER, ERR_UNAVAILABLE, ERR_BUSY or ERR_NOSPACE, and does not
 * notify `w`. `trace` is the parent of the command's spans, and may be unsampled. */
int shard_propose(struct shard *s, const void *cmd, size_t len, const struct waiter *w,
		  const struct trace_context *trace);

/* Submits the open batch, which must not be empty. Returns false if it has to wait. */
bool proposal_submit(struct shard *s);

/* Notes the time at which the replication of submitted batches has ended, for the metrics. */
void proposal_note_replicated(struct shard *s);

/* Returns the results of the applied entry `e`, if this node submitted it. */
void proposal_complete(struct shard *s, const struct entry *e, const struct applied_entry *applied);

/* Clears waiter.call where it equals `call`. The command itself proceeds. */
void proposal_cancel(struct shard *s, const void *call);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct proposer *proposer_create(struct node *n);

#endif
