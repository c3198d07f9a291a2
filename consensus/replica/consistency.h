/* Replicas of a shard are compared while they run: what each holds at the same applied
 * index, in a few numbers (store_roots).  Internal to consensus/.
 *
 *   leader                                  each member
 *   index: the newest entry of its log
 *   ASK  shard, run, index        ------>   when just that is applied
 *                                 <------   ROOTS what it holds, or that it is past it
 *   all told, or COMPARE_WAIT_MS over
 *   VERDICT to who is to stop     ------>
 *
 * Nobody can apply the leader's newest entry before it was asked, for the leader commits
 * it later, over the same link; where nothing is under way all hold still.  What a
 * majority of the voters has is right: who has something else is damaged (FAULT_STATE)
 * and is repaired from the others, the leader too.  Where no majority can agree any
 * more, nobody is right: all replicas stop (FAULT_UNSURE), and an operator says which
 * one is believed (node_repair).  A replica that says nothing is not judged. */
#ifndef QUIPU_CONSENSUS_REPLICA_CONSISTENCY_H
#define QUIPU_CONSENSUS_REPLICA_CONSISTENCY_H

#include "base/buf.h"
#include "base/cursor.h"
#include "base/list.h"
#include "consensus/raft/raft_group.h"
#include "log/store/store.h"

#define COMPARE_WAIT_MS 5000
#define COMPARE_TRIES 4	     /* somebody was past the index: another one */
#define COMPARE_ASKERS_MAX 8 /* of one run; more: busy */

/* After the type, little endian:
 *   ASK      shard u32, run u64, index u64
 *   ROOTS    shard u32, run u64, past u8, index, leaves, digest, layout u64, root 32,
 *            chain 32
 *   VERDICT  shard u32, run u64, verdict u8
 *   VERIFY   id u64, shard u32: compare now, from a node that does not lead it
 *   VERIFIED id u64, status i32, index u64, same, differ, silent u64 (bits by node id),
 *            split u8 */
enum compare_verdict {
	COMPARE_DIFFERS = 1, /* a majority has something else */
	COMPARE_SPLIT = 2,   /* there is no majority */
};

struct compare_result {
	uint64_t index;
	uint64_t same, differ, silent; /* bits by node id */
	bool split;
};

/* What a run has heard, and what comes of it; no more than numbers. */
struct compare_poll {
	unsigned n;
	struct {
		uint64_t id;
		bool voter, told;
		struct store_roots roots;
	} of[GROUP_MEMBERS_MAX];
};
void compare_judge(const struct compare_poll *p, struct compare_result *out);

/* Bytes of messages behind the type.  false: not such a message. */
struct compare_roots {
	uint32_t shard;
	uint64_t run;
	bool past;
	struct store_roots roots;
};
void compare_roots_put(struct buf *b, const struct compare_roots *r);
bool compare_roots_get(struct compare_roots *r, struct cursor *c);
void compare_result_put(struct buf *b, const struct compare_result *r);
bool compare_result_get(struct compare_result *r, struct cursor *c);

struct node;
struct shard;

/* After the entry with that index was applied. */
void compare_applied(struct shard *s, uint64_t index);
/* Its group runs no more, or leads no more. */
void compare_gone(struct shard *s);

/* Returns the ID of the last check that this node started. Used by tests. */
uint64_t consistency_last_started(const struct node *n);

/* Returns the ID of the last check to which the replica responded. Used by tests. */
uint64_t consistency_last_reported(const struct shard *s);

/* Creates the subsystem and registers its handlers. node_close() frees it. */
struct consistency_checker *consistency_checker_create(struct node *n);

#endif
