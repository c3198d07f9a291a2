/* A group that goes on with one replica where its majority was lost for good: what
 * `quipuctl unsafe-recover` reads and writes in the folder of a server that is stopped
 * (docs/decisions/0019).
 *
 * What is in the log of the replica that is taken counts as acknowledged, whether it
 * was or not.  Behind it comes, as if a leader had written it, a configuration whose
 * only member is that replica, in a term of its own for which it has voted.  The start
 * of the group takes it from there (a lone voter leads, decision 0010).
 *
 * Who is not a member any more is kept out one floor below, by the epoch of the history
 * (consensus/cluster/feature.h): it is durable before the first of these entries. */
#ifndef QUIPU_CONSENSUS_REPLICA_UNSAFE_RECOVERY_H
#define QUIPU_CONSENSUS_REPLICA_UNSAFE_RECOVERY_H

#include "consensus/raft/raft_group.h"
#include "log/store/kv.h"
#include "log/meta/node_meta.h"
#include "log/meta/recovery_marker.h"
#include "log/meta/replica_meta.h"
#include "log/store/store.h"

struct recover_replica {
	bool here;     /* there is one */
	char why[160]; /* it cannot be taken: why; "" it can */
	bool unsure;   /* nor can it be told how long its log was */
	uint64_t life;
	uint64_t term; /* of its last vote */
	uint64_t last_index, last_term, applied;
	struct group_conf conf; /* the newest in its log, committed or not */
};

struct recover_env {
	struct disk *disk;
	const struct kv_ops *kv;
	void *kv_arg;
	struct journal *journal;
	struct store_config store; /* shard, incarnation, cluster are filled in */
	const struct nodemeta *meta;
	const struct replicameta *replicas;
};

/* Reads as a start does.  0, also where the replica cannot be taken; else ERR_VERSION,
 * ERR_IO... */
int recover_look(const struct recover_env *env, uint32_t shard, struct recover_replica *out,
		 struct err *e);
/* Is it alone in its newest configuration, as a voter? */
bool recover_alone(const struct recover_replica *r, uint64_t self);
/* Has `a` the longer log, or the same one of a later term?  < 0, 0, > 0. */
int recover_compare(const struct recover_replica *a, const struct recover_replica *b);

/* The request that makes it so, in a term above `term` and all that the replica knows.
 * `entry` is the caller's to unref, after the request's cb. */
void recover_request(const struct recover_replica *r, uint32_t shard, uint64_t self, uint64_t term,
		     struct journal_req *req, struct entry **entry);

#endif
