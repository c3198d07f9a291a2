/* Shard loops apply committed entries: they run the state machines, and encode, hash and append the
 * records. See docs/decisions/0057-shard-loops.md.
 *
 * Each shard belongs to one loop, which has its own caches and buffers. The main loop passes it a
 * job, which consists of entries of several shards, and later completes the job by sending the
 * results. The loop is busy from the start of a job until its completion.
 *
 * A job carries the ownership of the loop's stores and state machines, so they need no locks. While
 * a loop is busy, the main loop continues with Raft and postpones queries, deliveries and consumers
 * of the loop's shards. Any other access goes through shard_fsm() or shard_store(), which wait.
 *
 * A node without shard threads has one loop, whose work the main loop does itself.
 *
 * Call these functions from the main loop. */
#ifndef QUIPU_CONSENSUS_SHARD_SHARD_LOOP_H
#define QUIPU_CONSENSUS_SHARD_SHARD_LOOP_H

#include "consensus/shard/shard.h"

/* The outcome of one entry. The state machine may already have applied later entries. */
struct applied_entry {
	const struct err *error; /* NULL on success */
	uint64_t first_offset;	 /* of the entry's records */
	/* One of each per command, but only if this node leads the shard. */
	const struct fsm_result *results;
	const struct command_output *outputs;
	unsigned n_commands;
	/* The keys that have new records, but only if the shard has subscribers. */
	const uint64_t *keys;
	size_t n_keys;
	/* The records of the first n_records keys. The others must be read from the store. */
	const struct record *records;
	size_t n_records;
	bool is_latest; /* no later entry has been applied */
};

/* Creates the node's loops, and divides the cache sizes among them. */
struct shard_loops *shard_loops_new(struct node *n);
/* Discards all jobs, for node_close(). The threads must have stopped. */
void shard_loops_abandon(struct shard_loops *all);
/* The stores must be closed. */
void shard_loops_free(struct shard_loops *all);

/* Gives each idle loop the entries of its enqueued shards. */
void shard_loops_start_jobs(struct shard_loops *all);
/* Completes the jobs that have finished, which runs callbacks. Never blocks. */
void shard_loops_poll(struct shard_loops *all);
/* Blocks until all jobs have finished. Runs no callbacks. */
void shard_loops_wait(struct shard_loops *all);
/* Returns true if any loop is busy. */
bool shard_loops_busy(const struct shard_loops *all);
/* Returns the bytes in the caches of all loops. Waits for their jobs. */
struct cache_sizes shard_loops_cache_usage(struct shard_loops *all);

/* Returns the loop of a shard number. */
struct shard_loop *shard_loops_get(struct shard_loops *all, uint32_t shard);
/* Waits for the loop's job, and returns the caches with which to open a store. */
struct store_caches *shard_loop_caches(struct shard_loop *l);
bool shard_loop_is_busy(const struct shard_loop *l);
/* Waits for the loop's job, if there is one, and completes it. */
void shard_loop_join(struct shard_loop *l);

/* Arranges for a poll of the shard after the current job, and for its committed entries to be part
 * of a later job. */
void shard_loop_enqueue(struct shard *s);
/* Waits for the loop's job, and discards the outcomes of a replica that is about to be closed. */
void shard_loop_remove(struct shard *s);

/* Returns the outcome of `e` during raft_group_ops.apply(), until which it is valid. Unless a job
 * has applied the entry already, the caller's thread applies it now. */
struct applied_entry shard_loop_outcome(struct shard *s, struct entry *e);

#endif
