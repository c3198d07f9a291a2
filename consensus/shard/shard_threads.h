/* The threads on which shard loops (shard_loop.h) run their jobs. shard_threads_uv.c implements
 * the interface with real threads. The simulator runs each job after a random delay instead. */
#ifndef QUIPU_CONSENSUS_SHARD_SHARD_THREADS_H
#define QUIPU_CONSENSUS_SHARD_SHARD_THREADS_H

#include "base/err.h"

struct shard_loop;

/* The node calls both functions from the main loop. `index` is below `count`. */
struct shard_threads {
	unsigned count; /* at least 1 */
	/* Makes a thread call shard_loop_run(loop) once, and then causes a node_poll(). */
	void (*start)(struct shard_threads *t, unsigned index, struct shard_loop *loop);
	/* Blocks while shard_loop_is_running() is true for that thread's loop. */
	void (*wait)(struct shard_threads *t, unsigned index);
};

/* Applies the entries of the loop's job. Runs no callbacks of the node. */
void shard_loop_run(struct shard_loop *loop);

/* Returns true from start() until shard_loop_run() has finished. Any thread may call it. */
bool shard_loop_is_running(const struct shard_loop *loop);

/* Starts `count` threads, which wake `main_loop`, a uv_loop_t. Fails if a thread cannot be started;
 * the caller must close *out even then. */
int shard_threads_open(struct shard_threads **out, void *main_loop, unsigned count, struct err *e);

/* Lets the threads finish their jobs and joins them. Call it before node_close(), and do not poll
 * the node afterwards. The memory is freed in a later loop iteration. Accepts NULL. */
void shard_threads_close(struct shard_threads *t);

#endif
