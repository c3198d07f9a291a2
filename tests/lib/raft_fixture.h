/* A single Raft replica whose peers are played by the test. The test injects messages, and the
 * fixture records the messages that the replica sends. The replica uses the real journal on a
 * simulated disk, in simulated time. */
#ifndef QUIPU_TESTS_LIB_RAFT_FIXTURE_H
#define QUIPU_TESTS_LIB_RAFT_FIXTURE_H

#include "consensus/raft/raft_impl.h"
#include "tests/lib/disk_sim.h"

#define FIXTURE_SHARD 7
#define FIXTURE_SENT_MAX 4096

/* A decoded outgoing message. Fields that its kind does not have are zero. */
struct sent_msg {
	enum group_msg kind;
	uint64_t peer;
	uint64_t term, prev, prev_term, commit, last, last_term, rejected, seq;
	uint64_t replica_id; /* in responses, GM_JOINING and GM_REMOVED */
	uint32_t n;
	uint8_t flags;
};

struct raft_fixture {
	struct sim sim;
	struct disk_sim *disk_sim;
	struct disk *disk;
	struct journal *journal;
	struct rand rand;
	struct net net; /* a fake network that appends to `sent` */
	uint64_t self, replica_id;
	unsigned voters;
	struct raft_group_conf conf; /* the last applied configuration */
	unsigned n_confs;
	struct raft_group *g;
	struct sent_msg sent[FIXTURE_SENT_MAX];
	unsigned n_sent;
	uint64_t applied;
	uint64_t down; /* bit mask of disconnected peers */
	enum raft_group_role role;
	uint64_t sender_id; /* see fixture_set_sender_id() */
	struct err err;	    /* of the last raft_group_receive() */
};

/* Bootstraps node 1 of a group with voters 1 to `voters`. A disk write takes 1 ms. */
void fixture_open(struct raft_fixture *fx, unsigned voters);
/* Creates an empty replica on node 4, which has no configuration and waits to be added. */
void fixture_open_joiner(struct raft_fixture *fx, uint64_t replica_id);
/* Simulates a process kill and restart. */
void fixture_restart(struct raft_fixture *fx);
void fixture_close(struct raft_fixture *fx);

/* Advances time, firing timers, completing disk writes and applying committed entries. */
void fixture_run_ms(struct raft_fixture *fx, uint64_t ms);
/* Runs until the group's next timeout has fired. */
void fixture_next_timeout(struct raft_fixture *fx);
/* Runs the group's pending work and flushes the journal, without advancing time. */
void fixture_poll(struct raft_fixture *fx);

/* The inject functions deliver a message from peer `from`, and return the result of
 * raft_group_receive(). */

/* AppendEntries with n entries. If `terms` is NULL, all entries have the term `term`. If `entries`
 * is NULL, they are short commands. */
int inject_append(struct raft_fixture *fx, uint64_t from, uint64_t term, uint64_t prev,
		  uint64_t prev_term, uint64_t commit, unsigned n, const uint64_t *terms,
		  struct entry *const *entries);
/* AppendEntries response. `rejected` is the rejected previous index, or 0 on success. */
int inject_ack(struct raft_fixture *fx, uint64_t from, uint64_t term, uint64_t rejected,
	       uint64_t last);
/* Sets the replica ID in later injected responses. 0 denotes a bootstrap replica. */
void fixture_set_sender_id(struct raft_fixture *fx, uint64_t replica_id);
/* Announcement of a replica that asks to be added (`joins` is 1) or whether it was removed (0). */
int inject_joining(struct raft_fixture *fx, uint64_t from, uint64_t replica_id, uint64_t index,
		   uint64_t term, unsigned joins);
/* Notice that the replica with the given ID was removed. */
int inject_removed(struct raft_fixture *fx, uint64_t from, uint64_t replica_id, uint64_t index,
		   uint64_t term);
int inject_vote(struct raft_fixture *fx, uint64_t from, uint64_t term, uint64_t last,
		uint64_t last_term, unsigned flags);
int inject_vote_result(struct raft_fixture *fx, uint64_t from, uint64_t term, unsigned flags);
int inject_timeout_now(struct raft_fixture *fx, uint64_t from, uint64_t term, uint64_t last,
		       uint64_t last_term);

/* Flags of vote requests and responses. */
#define FLAG_PRE_VOTE 1u
#define FLAG_DISRUPT 2u /* request: vote even if there is a current leader */
#define FLAG_GRANTED 2u /* response */

/* Makes the replica leader: waits for it to campaign, then injects node 2's pre-vote and vote. */
void fixture_elect(struct raft_fixture *fx);
int fixture_submit(struct raft_fixture *fx, unsigned n);
/* Returns a configuration entry for nodes 1 to n, with one letter per node: 'v' for voter, 's' for
 * standby or 'p' for spare. */
struct entry *make_conf_from_roles(const char *roles);
/* Returns a configuration entry from a specification such as "1v 2v 4s.7", which means bootstrap
 * voters 1 and 2, and a standby on node 4 with the hexadecimal replica ID 7. */
struct entry *make_conf(const char *spec);
struct entry *make_command(void);

/* Discards the recorded messages. */
void fixture_clear_sent(struct raft_fixture *fx);
unsigned fixture_count_sent(const struct raft_fixture *fx, enum group_msg kind, uint64_t peer);
/* Returns the last message of this kind that was sent to `peer`, or NULL. */
const struct sent_msg *fixture_last_sent(const struct raft_fixture *fx, enum group_msg kind,
					 uint64_t peer);

#endif
