/* Collects the commands for a shard into batches, submits each as one Raft entry, and returns
 * the results.
 *
 * Up to batch_inflight entries are in flight, and the commands that arrive meanwhile form the next
 * batch. A batch of only deferrable commands (enum deferral) stays open until another command
 * arrives, or until the next multiple of PROPOSAL_DEFER_MS. All shards then submit together, and
 * share one journal sync and one write per peer. */
#ifndef QUIPU_CONSENSUS_LEADER_PROPOSAL_H
#define QUIPU_CONSENSUS_LEADER_PROPOSAL_H

#include "base/trace/trace.h"
#include "consensus/shard/shard_loop.h"

#define PROPOSAL_DEFER_MS 40

/* Copies a command into the open batch. Returns 0, and `w` later receives the result. Otherwise
 * returns ERR_FORMAT, ERR_NOT_LEADER, ERR_UNAVAILABLE, ERR_BUSY or ERR_NOSPACE, and does not
 * notify `w`. `trace` is the parent of the command's spans, and may be unsampled. */
int shard_propose(struct shard *s, const void *cmd, size_t len, const struct waiter *w,
		  const struct trace_context *trace);

/* Submits the open batch, which must not be empty. Returns false if it has to wait. */
bool proposal_submit(struct shard *s);

/* Submits any DEFER_UNTIL_READ commands, if the group has room. Returns the index of the last
 * submitted entry with such a command, or 0. A read waits briefly for that entry (struct
 * raft_group_read), and so normally observes the commands. It need not, because they have not been
 * acknowledged. */
uint64_t proposal_prepare_read(struct shard *s);

/* Like raft_group_transfer(), but first submits the open batch if the group has room. The
 * transfer would fail its commands. */
int proposal_transfer_leadership(struct shard *s, uint64_t to);

/* Notes the time at which the replication of submitted batches has ended, for the metrics. */
void proposal_note_replicated(struct shard *s);

/* Returns the results of the applied entry `e`, if this node submitted it. */
void proposal_complete(struct shard *s, const struct entry *e, const struct applied_entry *applied);

/* Clears waiter.call where it equals `call`. The command itself proceeds. */
void proposal_cancel(struct shard *s, const void *call);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct proposer *proposer_create(struct node *n);

#endif
