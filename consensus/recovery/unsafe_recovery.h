/* Offline recovery of a Raft group that has permanently lost its majority. `quipuctl
 * unsafe-recover` runs these functions on the data directory of a stopped server
 * (docs/decisions/0019).
 *
 * The entire log of the chosen replica is treated as committed. Recovery appends a
 * configuration entry that makes this replica the only voter, in a new term in which it has
 * voted for itself. At the next start, the replica becomes the leader (docs/decisions/0010).
 *
 * A new cluster epoch fences off the former members (consensus/cluster/feature.h). The caller
 * must make that epoch durable before it writes the first such entry. */
#ifndef QUIPU_CONSENSUS_RECOVERY_UNSAFE_RECOVERY_H
#define QUIPU_CONSENSUS_RECOVERY_UNSAFE_RECOVERY_H

#include "consensus/raft/raft_group.h"
#include "log/kv/kv.h"
#include "log/meta/node_meta.h"
#include "log/meta/recovery_marker.h"
#include "log/meta/replica_meta.h"
#include "log/store/store.h"

/* The state of one replica, as recover_inspect() found it. */
struct recover_replica {
	bool present;	  /* this node has a replica of the shard */
	char reason[160]; /* why the replica cannot be used; empty if it can */
	bool log_unknown; /* the length of its log could not be determined */
	uint64_t replica_id;
	uint64_t term;			/* current Raft term */
	uint64_t last_index, last_term; /* of the last entry in the log */
	uint64_t applied;		/* index of the last applied entry */
	struct raft_group_conf conf;	/* newest configuration in the log, committed or not */
};

struct recover_env {
	struct disk *disk;
	const struct kv_ops *kv;
	void *kv_arg;
	struct journal *journal;
	struct store_config store; /* shard, generation and cluster ID need not be set */
	const struct nodemeta *meta;
	const struct replicameta *replicas;
};

/* Reads the state of a replica. Blocks. Returns 0 even if the replica is absent or unusable;
 * fails only with errors such as ERR_VERSION or ERR_IO. */
int recover_inspect(const struct recover_env *env, uint32_t shard, struct recover_replica *out,
		    struct err *e);

/* Returns true if the replica is a voter and the only member of its newest configuration. */
bool recover_is_sole_voter(const struct recover_replica *r, uint64_t self);

/* Compares two logs by last term, then by last index (Raft paper, section 5.4.1). The result is
 * positive if `a` is more up to date, negative if `b` is, and 0 otherwise. */
int recover_compare(const struct recover_replica *a, const struct recover_replica *b);

/* Builds the journal request that makes the usable replica `r` the only voter, in a term above
 * both `term` and the replica's own. The caller releases *entry after the request's callback. */
void recover_request(const struct recover_replica *r, uint32_t shard, uint64_t self, uint64_t term,
		     struct journal_req *req, struct entry **entry);

#endif
