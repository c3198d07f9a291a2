/* Records the spans of sampled commands on a shard's leader and followers:
 *
 *   shard.command      from the arrival of the command to its result
 *     batch.wait       until its batch is submitted
 *     raft.commit      until the entry is committed
 *       journal.fsync  the write that made the entry durable, on each replica
 *     shard.apply      the parent of the spans of subscriptions and consumers
 *
 * The leader announces a traced entry to the other replicas, in an envelope
 * (consensus/runtime/trace.h):
 *
 *   TRACE_ENTRY  shard u32, term u64, index u64 */
#ifndef QUIPU_CONSENSUS_SHARD_SHARD_TRACE_H
#define QUIPU_CONSENSUS_SHARD_SHARD_TRACE_H

#include "base/trace/trace.h"

#define TRACE_APPLIED_MAX 1024	 /* commands that a leader remembers per shard */
#define TRACE_APPLIED_MS 300000u /* for at most this long */

struct applied_entry;
struct batch;
struct entry;
struct node;
struct shard;

/* Registers the handler of TRACE_ENTRY. */
void shard_trace_register(struct node *n);

/* Traces the last command of the open batch. `parent` must be sampled. */
void shard_trace_command(struct shard *s, const struct trace_context *parent);

/* The following steps apply to a batch with traced commands, in this order. The last one also
 * reports a batch that has failed with the error `status`, at any earlier step; `applied` is then
 * NULL. shard_trace_committed() ignores an entry that is not such a batch. */
void shard_trace_submitted(struct shard *s, struct batch *b);
void shard_trace_committed(struct shard *s, const struct entry *e);
void shard_trace_finished(struct shard *s, struct batch *b, int status,
			  const struct applied_entry *applied);

/* Records the spans of journal writes that have completed. Requires s->traces. */
void shard_trace_poll(struct shard *s);

/* Frees s->traces, which forgets all contexts. */
void shard_trace_release(struct shard *s);

/* Return the context of the command that appended the record at `offset`, or that set fsm.job to
 * `job`. The result is unsampled if the command is not remembered. It is valid until the shard
 * applies another entry. */
const struct trace_context *node_trace_of_record(const struct node *n, uint32_t shard,
						 uint64_t offset);
const struct trace_context *node_trace_of_job(const struct node *n, uint32_t shard, uint64_t job);

#endif
