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
enum compare_message {
	MSG_COMPARE_ASK = 53,
	MSG_COMPARE_ROOTS = 54,
	MSG_COMPARE_VERDICT = 55,
	MSG_VERIFY = 56,
	MSG_VERIFIED = 57,
};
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
struct compare_run;
struct node_verify;

/* In struct shard. */
struct compare_shard {
	struct compare_run *run; /* of the leader; NULL: none */
	uint64_t next_ms;	 /* by itself, not before */
	/* As a member: to be told when it is applied. */
	uint64_t want_index, want_run, want_peer;
	/* What was told last, to whom, in which run. */
	uint64_t told_run, told_peer;
	uint64_t done; /* runs that came to a result, on this leader */
};
/* In struct node. */
struct compare_node {
	uint64_t every_ms; /* 0: only when asked */
	uint64_t next_run, next_id;
	struct list verifies; /* node_verify calls that wait */
};

void compare_init(struct node *n, uint64_t every_ms);
void compare_tick(struct node *n, uint64_t now_ms);
bool compare_done(struct node *n); /* tell who waits here */
/* After the entry with that index was applied. */
void compare_applied(struct shard *s, uint64_t index);
/* Its group runs no more, or leads no more. */
void compare_gone(struct shard *s);
void compare_on_down(struct node *n, uint64_t peer);
void compare_close(struct node *n);
/* True: the message was one of these. */
bool compare_on_message(struct node *n, uint64_t peer, uint8_t type, struct cursor *c);

#endif
