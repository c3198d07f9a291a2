/* Moves slots in the cluster of three_nodes.h. Node 3 must be running. */
#ifndef QUIPU_TESTS_LIB_SLOT_MOVES_H
#define QUIPU_TESTS_LIB_SLOT_MOVES_H

#include "consensus/cluster/slot_table.h"
#include "consensus/fsm/move_queue.h"
#include "consensus/fsm/slot_fsm.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "tests/lib/three_nodes.h"

static struct {
	uint64_t key, token;
	uint32_t target;
	bool responded, accepted;
} current_move;

static inline uint32_t owner_of(uint64_t key)
{
	return node_shard_of(cluster->nodes[3].node, key);
}

static inline struct fsm *fsm_of(uint32_t shard)
{
	return &node_shard(cluster->nodes[3].node, shard)->fsm;
}

static inline void on_move_queued(struct shard_call *call, int status, const struct fsm_result *r)
{
	(void)call;
	current_move.responded = true;
	current_move.accepted = !status && !r->status;
}

static inline bool move_responded(void)
{
	return current_move.responded;
}

/* Queues a move of `slots`, which include that of `key` and have one owner. Retries while their
 * previous move is being completed. */
static inline void start_move_of(const struct slot_set *slots, uint64_t key, uint32_t target)
{
	const uint64_t deadline_us = cluster->sim.now_us + 20 * S;
	struct buf cmd = BUF_INIT;

	move_encode_add(&cmd, ++current_move.token, owner_of(key), target, slots, false);
	current_move.key = key;
	current_move.target = target;
	do {
		struct shard_call call = { .cb = on_move_queued };

		assert_true(cluster->sim.now_us < deadline_us);
		sim_cluster_step(cluster);
		current_move.responded = false;
		shard_client_propose(node_client(cluster->nodes[3].node), 0, cmd.data, cmd.len,
				     &call);
		sim_cluster_poll(cluster, 3);
		assert_true(run_until(move_responded, 20 * S));
	} while (!current_move.accepted);
	buf_release(&cmd);
}

static inline void start_move(uint64_t key, uint32_t target)
{
	struct slot_set slots = { 0 };

	slot_set_add(&slots, slot_of_key(key));
	start_move_of(&slots, key, target);
}

/* Returns true once the slot table names the target. */
static inline bool move_switched(void)
{
	return owner_of(current_move.key) == current_move.target;
}

/* Returns true once the source has also deleted its rows. */
static inline bool move_finished(void)
{
	for (uint32_t i = 0; i < node_shard_count(cluster->nodes[3].node); i++)
		if (fsm_transfer(fsm_of(i)))
			return false;
	return move_switched();
}

static inline void move_key(uint64_t key, uint32_t target)
{
	start_move(key, target);
	assert_true(run_until(move_finished, 20 * S));
}

#endif
