/* Insides of struct node, shared by node.c, consensus/shard/shard.c and rpc.c only. */
#ifndef QUIPU_CONSENSUS_NODE_IMPL_H
#define QUIPU_CONSENSUS_NODE_IMPL_H

#include "base/cursor.h"
#include "base/slot.h"
#include "consensus/node_admin.h"
#include "consensus/subsystem.h"
#include "consensus/cluster/feature.h"
#include "consensus/replica/install.h"
#include "consensus/cluster/node_table.h"
#include "consensus/cluster/replica_report.h"
#include "consensus/shard/shard.h"
#include "consensus/cluster/controller.h"
#include "consensus/cluster/time_sync.h"
#include "log/meta/replica_meta.h"

/* Types of messages between nodes, those of leader_cache.c (of calls: rpc.c, of snapshots:
 * consensus/replica/install.h); after it, little endian:
 *   LEADS  (shard u32, leader u64, term u64) repeated: who leads, as the sender knows
 *   SLOTS  nothing: the sender has no slot table
 *   SLOTS_ARE  epoch u32, shards u32, shard u16 of each slot */
enum lead_message {
	MSG_LEADS = 40,
	MSG_SLOTS = 46,
	MSG_SLOTS_ARE = 47,
};

/* What consensus/replica/replica.c keeps. */
struct replicas {
	struct replicameta m; /* as it is to be */
	uint64_t durable;     /* generation on the disk */
	bool writing;
	uint64_t retry_ms;
	struct disk_work work;
	struct disk *disk;
	struct replicameta out;
	int status;
	struct err err;
};

/* Types of messages between nodes of consensus/replica/replica.c and consensus/cluster/membership_change.c; after it:
 *   MAKE     shard u32: make an empty replica, the leader wants to add it
 *   CHANGE   id u64, shard u32, op u8 (group_change_op; 16: hand over), node u64,
 *            to_one u8; to the meta shard's leader: 17: move the replica of a node
 *            (and to << 8), 18: even out leaderships
 *   CHANGED  id u64, status i32, why (to the end) */
enum change_message {
	MSG_MAKE = 41,
	MSG_CHANGE = 42,
	MSG_CHANGED = 43,
};

/* A call sent to a peer, by id.  ids: slot | generation << 20. */
#define REMOTE_SLOTS_MAX (1u << 20)

struct remote {
	struct node_call *what; /* NULL: free */
	uint64_t peer;
	uint32_t gen;
	uint32_t next_free;
	uint32_t shard;
	bool is_query;
};

struct remotes {
	struct remote *slots;
	uint32_t cap, used, free_head; /* UINT32_MAX: none */
};

struct shard_client {
	struct node *node;
	struct subscription_client *subscriptions;
	struct buf request; /* see shard_client_request_buffer() */
};

struct subsystem {
	const struct subsystem_ops *ops;
	void *arg;
};

struct message_handler {
	peer_message_fn *fn;
	void *arg;
};

/* Iterates over the subsystems of node `n` that have a handler for `event`. */
#define FOREACH_HANDLER(it, n, event)                        \
	for (const struct subsystem *it = (n)->subsystems;   \
	     it < (n)->subsystems + (n)->n_subsystems; it++) \
		if (it->ops->event)

struct node {
	struct subsystem subsystems[NODE_SUBSYSTEMS_MAX];
	unsigned n_subsystems;
	struct message_handler message_handlers[UINT8_MAX + 1];
	struct shard_client client;
	struct node_config cfg;
	struct node_env env;
	struct journal *journal;
	struct shard *shards;
	uint32_t n_shards;
	uint16_t slots[SLOT_COUNT];
	uint32_t slots_epoch;
	struct node_call init; /* of the slot table, by the leader of shard 0 */
	uint64_t slots_ask_ms; /* not before: who has no shard 0 asks the others */
	uint64_t slots_asked;  /* the peer asked last */
	bool init_asked;

	struct remotes remotes;
	struct subscription_server *subscriptions;
	/* Local calls whose callback is due (status without a result). */
	struct node_call *done_head, **done_tail;
	uint64_t calls;

	struct members_node *members;
	struct placing *placing;
	struct list changes; /* consensus/cluster/membership_change.c's */
	uint64_t change_next;
	struct replicas replicas;

	struct steward *steward;
	struct snap_node snap;
	struct retain_node retain;
	struct compare_node compare;
	struct scrub_node scrub;
	struct feature_node feature;
	struct time_sync *time_sync;
	struct recovered recovered; /* consensus/replica/recovery_state.c's */
	struct node_call *recovered_call;
	uint64_t recovered_ms;

	struct buf scratch, page;
	uint8_t nonces[4096]; /* drawn in one go: a syscall per 256 */
	unsigned nonces_left; /* bytes */
	struct record *recs;
	struct fsm_result *results;
	struct buf reply; /* of families to a batch */

	uint64_t turn_applied; /* bytes of entries in this turn */
	uint64_t turn_read;    /* cost of the reads for clients in it (store_read_cost) */
	uint64_t iteration;    /* number of event loop iterations so far */
	uint64_t tick_ms;      /* next housekeeping */
	uint32_t ckpt_shard;   /* running, UINT32_MAX: none */
	uint64_t handover_ms, holds_ms, disk_ms;
	uint64_t up_since_ms[NET_NODE_MAX];
	bool leaving[NET_NODE_MAX];   /* it stops: no leadership for it */
	bool leads_due[NET_NODE_MAX]; /* it was not told what this node leads */
	enum level level;	      /* of the disk, at the last look */
	uint64_t disk_free, disk_total;
	uint64_t disk_wrote, disk_next; /* bytes since then; so many: look again */
	enum level peer_level[NET_NODE_MAX];
	int told_level[NET_NODE_MAX]; /* -1: none yet on this link */
	uint32_t links[NET_NODE_MAX]; /* raised when one breaks */
	bool going;		      /* node_leave() was called: no leadership for us */
	bool stopping, dead;
	bool deaf;  /* about to end: takes no messages any more */
	bool woken; /* something was asked for since the last turn */
	void (*left)(void *arg);
	void *left_arg;
	uint64_t left_begun_ms;
	void (*stop_done)(void *arg);
	void *stop_arg;
	uint64_t stop_deadline_ms;
};

/* Overlay of node_call.priv. */
struct call_priv {
	struct node_call *next;
	int status;
	uint32_t remote; /* slot + 1 when it is with a peer */
	uint64_t id;
};
_Static_assert(sizeof(struct call_priv) <= sizeof(((struct node_call *)0)->priv), "call_priv fits");

static inline struct call_priv *call_priv(struct node_call *c)
{
	return (struct call_priv *)(void *)c->priv;
}
/* node.c */
void node_fatal(struct node *n, const struct err *e);
/* Queue the callback of a local call with a bare status. */
void node_call_finish(struct node *n, struct node_call *c, int status);
/* Run the callback of a call with its result. */
/* Encodes a system command and proposes it as shard_client_propose() does. */
void node_propose_system(struct node *n, uint32_t shard, const struct system_cmd *cmd,
			 struct node_call *c);
void node_call_result(struct node *n, struct node_call *c, const struct fsm_result *r);
void node_notify_leadership(struct node *n, uint32_t shard, bool leading);
void node_slots_load(struct node *n);
void node_nonce(struct node *n, uint8_t out[16]);

/* node_disk.c */
void node_disk_tick(struct node *n, uint64_t now_ms);
void node_disk_look(struct node *n);
void node_disk_peer_up(struct node *n, uint64_t peer);
void node_disk_heard(struct node *n, uint64_t peer, unsigned l);
/* What each shard may take, from the levels of its voters. */
void node_disk_judge(struct node *n);
static inline void node_disk_wrote(struct node *n, uint64_t bytes)
{
	n->disk_wrote += bytes;
	if (n->disk_wrote + journal_grown(n->journal) > n->disk_next)
		node_disk_look(n);
}
/* 0; ERR_NOSPACE: the voters' disks are too full for it; ERR_BUSY: only this
 * leader's is, and another will lead soon. */
int node_disk_takes(const struct shard *s, bool needs_space);

/* rpc.c: answers to whoever waits, and messages of peers */
void waiter_answer(struct node *n, const struct waiter *w, int status, const struct fsm_result *r);

/* consensus/replica/replica.c: replicas that are made and retired at run time. */
int replicas_open(struct node *n, struct err *e); /* before the shards */
void replicas_tick(struct node *n, uint64_t now_ms);
void replica_on_make(struct node *n, uint64_t peer, struct cursor *c);
void replica_ask(struct node *n, uint32_t shard, uint64_t peer);
/* A replica with others in its group has a journal that may have lost a promise: that
 * is written down, and from then on it waits to be replaced. */
void replica_forgets(struct shard *s);
/* It has, durably. */
bool replica_is_lost(const struct shard *s);
/* Its folder is damaged: that outlives this process, or what was found would be served
 * again after a restart.  Another folder is another matter. */
void replica_damaged(struct shard *s);
bool replica_was_damaged(const struct shard *s);
/* At the start, when all shards are open: before anything else is written. */
int replicas_settle(struct node *n, struct err *e);

/* consensus/replica/recovery_state.c: a folder that goes on without a majority. */
int recovered_begin(struct node *n, struct err *e); /* before anything is opened */
void recovered_tick(struct node *n, uint64_t now_ms);
void recovered_release(struct node *n);

/* consensus/cluster/membership_change.c: changes of groups, asked for on any node. */
bool changes_done(struct node *n);  /* tell who waits here */
void changes_gone(struct shard *s); /* its group runs no more */
void changes_on_down(struct node *n, uint64_t peer);
void changes_close(struct node *n);
/* True: the message was one of these. */
bool change_on_message(struct node *n, uint64_t peer, uint8_t type, struct cursor *c);

/* leader_cache.c: who leads what, and who should.
 *
 * The node that a call for the shard goes to; 0: unknown or not to be reached. */
uint64_t lead_of(struct node *n, struct shard *s);
/* The leader as far as known, connected or not. */
uint64_t lead_known(const struct shard *s, uint64_t *term);
/* `peer` was asked as the leader, and said `status`. */
void lead_was_wrong(struct node *n, uint32_t shard, uint64_t peer, int status);
void lead_begun(struct shard *s); /* this node leads it since now */
void lead_on_up(struct node *n, uint64_t peer);
void lead_on_down(struct node *n, uint64_t peer);
/* `peer` asked the wrong node: who is the right one? */
void lead_redirect(struct node *n, const struct shard *s, uint64_t peer);
void lead_tick(struct node *n, uint64_t now_ms);
/* True: the message was one of leader_cache.c's. */
bool lead_on_message(struct node *n, uint64_t peer, uint8_t type, struct cursor *c);
/* Could the peer lead the shard: up for so long, not leaving, near the end of the
 * log? */
bool node_peer_fit(struct node *n, struct shard *s, uint64_t peer, uint64_t now_ms, uint64_t up_ms);
/* node_drain.c: begin transfers of what this node leads until at_once are under
 * way; what node_leave() waits for. */
void node_give_up(struct node *n, uint64_t now_ms, unsigned at_once);
void node_leave_look(struct node *n, uint64_t now_ms);
/* To one peer, or to all (0): no leadership for this node any more. */
void rpc_leaving(struct node *n, uint64_t peer);
int rpc_post(struct node *n, uint64_t peer); /* what is in n->scratch */
/* How full this node's disk is; 0, or ERR_ of the link. */
int rpc_level(struct node *n, uint64_t peer);
void rpc_on_up(void *arg, uint64_t peer);
void rpc_on_down(void *arg, uint64_t peer);
void rpc_on_message(void *arg, uint64_t peer, const uint8_t *p, size_t len);
void rpc_propose(struct node *n, struct shard *s, const void *cmd, size_t len, struct node_call *c);
void rpc_query(struct node *n, struct shard *s, const void *query, size_t len, struct node_call *c);
void rpc_forget_call(struct node *n, struct node_call *c);
void remotes_init(struct remotes *r);
void remotes_release(struct remotes *r);

#endif
