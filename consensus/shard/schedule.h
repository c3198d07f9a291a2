/* Decides which shards the event loop works on.
 *
 * No step visits every shard. A shard is polled when an event has scheduled it, its Raft timer
 * is in a timer wheel, and periodic work covers only the active shards (shard_set.h). Times are
 * monotonic. */
#ifndef QUIPU_CONSENSUS_SHARD_SCHEDULE_H
#define QUIPU_CONSENSUS_SHARD_SCHEDULE_H

#include "consensus/shard/shard.h"

/* Returns the loops that apply the shards' entries. */
struct shard_loops *shard_set_loops(const struct node *n);

/* Schedules the shards whose open batch is waiting. Call once per loop iteration. */
void shard_set_retry_blocked(struct node *n);

/* Calls poll() once for each scheduled shard, which stays scheduled if that returns true. Returns
 * true if any call did. */
bool shard_set_poll(struct node *n, bool (*poll)(struct shard *s));

/* Returns true if any shard is scheduled. */
bool shard_set_has_work(const struct node *n);

/* Returns the time at which the next Raft timer expires, or UINT64_MAX. */
uint64_t shard_set_deadline_ms(const struct node *n);

/* Runs the expired Raft timers. */
void shard_set_run_timers(struct node *n, uint64_t now_ms);

/* Deactivates idle shards and activates a few others. Call before the tick() handlers. */
void shard_set_tick(struct node *n);

/* Like node_next_active_shard(), but includes inactive shards that will need a checkpoint. */
uint32_t shard_set_next_unsaved(const struct node *n, uint32_t from);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct shard_set *shard_set_create(struct node *n);

#endif
