/* The private state of struct raft_group. libraft's header is not visible outside this
 * directory.
 *
 * Each event is passed to raft_step(), whose output is handled in this order:
 * - New entries go into the cache and, with the term and vote, into one journal request.
 * - Messages are sent, or held until the term and vote are durable.
 * - The commit index advances, and libraft is notified of committed configurations.
 *
 * B1 to B22 identify bugs in libraft 0.22.1 that this code works around (docs/decisions/0003). */
#ifndef QUIPU_CONSENSUS_RAFT_RAFT_IMPL_H
#define QUIPU_CONSENSUS_RAFT_RAFT_IMPL_H

#include "base/cursor.h"
#include "base/list.h"
#include "consensus/raft/raft_group.h"

#include <raft.h>

/* Other releases and build options have different struct layouts and memory ownership rules. */
#if RAFT_VERSION_NUMBER != 2201
#error "libraft 0.22.1 is required"
#endif
#ifndef RAFT__LEGACY_no
#error "libraft must be built with --enable-v0=no"
#endif

#define GROUP_AE_BYTES_MAX (1u << 20) /* per AppendEntries; a single entry may exceed it */
#define GROUP_AE_ENTRIES_MAX 1024     /* per AppendEntries */
#define GROUP_SUBMIT_MAX 64	      /* entries of one raft_group_submit() */
#define GROUP_RUN_APPLY_MAX 16	      /* entries applied per raft_group_run(); 2 MiB */
/* Minimum number of entries before a snapshot whose terms libraft keeps. */
#define GROUP_TRAILING_MIN (2 * RAFT_GROUP_INFLIGHT_MAX)
#define GROUP_CHANGE_LAG_MAX 64 /* maximum lag, in entries, for a promotion */
#define GROUP_DISK_RETRY_MS 10	/* retry delay when the journal is full */

/* The kind of a group message (GM), which follows the message header. message.c has the
 * layouts. */
enum group_msg {
	GM_APPEND = 1,
	GM_APPEND_RESULT = 2,
	GM_VOTE = 3,
	GM_VOTE_RESULT = 4,
	GM_TIMEOUT_NOW = 5,
	GM_PROBE = 6, /* confirms the leadership for a linearizable read */
	GM_PROBE_RESULT = 7,
	GM_NEEDED = 8,	 /* the lowest log index that any member still needs */
	GM_JOINING = 9,	 /* asks to be added, or whether the sender was removed */
	GM_REMOVED = 10, /* the recipient is no longer a member */
};

/* Recent entries: a ring of references over [first, last]. */
struct raft_cache {
	struct entry **ring;
	size_t cap; /* power of two, or 0 */
	uint64_t first, last;
	size_t bytes, max_bytes;
};

struct group_peer {
	struct group_peer *next;
	uint64_t id;
	/* Entries up to sent_upto were sent in sent_term on the current connection (B22). */
	uint64_t sent_term, sent_upto, sent_ms;
	/* The last AppendEntries (AE) sent, used to suppress duplicates (B15). */
	uint64_t ae_ms, ae_term, ae_prev, ae_commit;
	bool ae_any;		/* the ae_* fields are valid */
	bool lag_reported;	/* its need for a snapshot has been logged */
	uint64_t offered;	/* index of the snapshot that it was offered */
	uint64_t probe_seq;	/* latest read probe confirmed in this term */
	uint64_t response_ms;	/* time of the last AppendEntries response, or 0 */
	uint64_t prevote_ms;	/* when it was sent a pre-vote that is unanswered, or 0 */
	uint64_t lost_since_ms; /* when it first reported missing acknowledged entries */
	uint64_t joining;	/* ID of the empty replica that asks to be added, or 0 */
};

struct raft_group {
	struct raft raft;
	struct raft_group_config cfg;
	struct journal *journal;
	struct net *net;
	struct clock *clock;
	struct rand *rand;
	const struct raft_group_ops *ops;
	void *arg;
	bool frozen, discarded; /* see raft_group_freeze() and raft_group_discard() */
	bool stopped;		/* the group has stopped permanently */
	const char *failure;	/* see raft_group_failure() */
	bool conflict;		/* see raft_group_has_conflict() */
	uint64_t now_ms;	/* never decreases */
	uint64_t hold_until_ms; /* after a restart, vote requests are ignored until then */
	bool early_election;	/* the election timeout is short: the leader disconnected */
	uint64_t leader_contact_ms;

	/* Each of these is private to one file. */
	struct group_disk *disk;
	struct group_messages *messages;
	struct group_core *core;
	struct group_reads *reads;
	struct group_transfer *transfer;
	struct group_membership *membership;

	/* Entries */
	struct raft_cache cache;
	uint64_t trail_first; /* lowest index whose term libraft knows */
	uint64_t durable;     /* highest index that is durable in the local journal */
	uint64_t snap_index, snap_term;
	uint64_t *changes; /* indexes of the uncommitted configuration entries */
	unsigned n_changes, cap_changes;

	/* Messages */
	struct group_peer *peers; /* the nodes that are, were or ask to be members */
	uint64_t prevote_from;	  /* sender of the stale pre-vote being handled (B18) */

	/* Progress */
	uint64_t commit, applied, applied_term;
	uint64_t election_index; /* last log index at the time of the election */

	uint64_t needed; /* the needed index that the leader last sent, or 0 */

	/* Quiescence */
	bool quiescent;
	struct node_set quiescent_peers;
	uint64_t active_ms; /* time of the last election, new entry or wake-up */

	/* Membership */
	struct raft_group_conf conf; /* the last applied one */
	bool was_member;	     /* an applied configuration contained this replica */

	/* Counters; see struct raft_group_info. */
	uint64_t dropped_stale, dropped_rejections;
	uint64_t dropped_non_member; /* responses from replicas that are not members */
};

/* core.c */
/* Passes an event to libraft and acts on its output. Returns 0 or a libraft error code. */
int core_step(struct raft_group *g, struct raft_event *ev);
/* The same for an event with entries. `entries` holds them in the order of the event. */
int core_step_entries(struct raft_group *g, struct raft_event *ev, struct entry **entries);
struct group_core *core_state_new(void);
void update_role(struct raft_group *g);			/* after a step that changed the state */
void changes_add(struct raft_group *g, uint64_t index); /* appends to g->changes */
void expire_leader(struct raft_group *g);
/* Adopts libraft's commit index if it has advanced. */
void update_commit(struct raft_group *g);
/* Logs `reason`, a static string, and stops the group permanently. */
void group_fail(struct raft_group *g, const char *reason);
/* Updates and returns g->now_ms. */
uint64_t group_now(struct raft_group *g);
static inline void group_notify(struct raft_group *g)
{
	if (g->ops->event)
		g->ops->event(g->arg);
}
static inline bool group_is_leader(const struct raft_group *g)
{
	return !g->stopped && g->raft.state == RAFT_LEADER;
}

/* configuration.c */
/* Format a member's identity as a libraft address, without and with its replica ID. */
const char *raft_addr(char out[24], uint64_t id);
const char *conf_addr(char out[24], uint64_t id, uint64_t replica_id);
unsigned conf_voters(const struct raft_configuration *c);
bool conf_has_voter(const struct raft_configuration *c, uint64_t id);
bool conf_has(const struct raft_configuration *c, uint64_t id, uint64_t replica_id);

/* Returns true if this replica is the only voter in the latest configuration. */
bool is_sole_voter(const struct raft_group *g);
/* Converts libraft's configuration, which is at log index `index`, to a raft_group_conf. */
void conf_view(struct raft_group_conf *out, uint64_t index, const struct raft_configuration *c);
bool conf_view_has(const struct raft_group_conf *c, uint64_t id, uint64_t replica_id);

/* Returns true if the bytes encode a supported configuration. */
bool conf_valid(const uint8_t *p, size_t n);
void conf_copy(struct raft_configuration *out, const struct raft_configuration *c);
struct entry *conf_entry(uint32_t shard, const struct raft_configuration *c);

/* membership.c */
struct membership_start {     /* the entry that made a replica a member */
	uint64_t index, term; /* term is 0 if unknown */
};
uint64_t conf_newest_index(const struct raft_group *g);
struct group_membership *membership_new(void);
bool change_is_running(const struct raft_group *g);
bool change_is_unapplied(const struct raft_group *g);
uint64_t change_unconfirmed_voter(const struct raft_group *g);
void change_abandon(struct raft_group *g); /* no callback runs */
bool change_wants_run(const struct raft_group *g);
void change_run(struct raft_group *g);
bool peer_is_member(const struct raft_group *g, uint64_t id, uint64_t replica_id);
bool self_is_member(const struct raft_group *g);
bool self_is_voter(const struct raft_group *g); /* according to the latest configuration */
void conf_applied(struct raft_group *g, const struct entry *e);
void handle_announcement(struct raft_group *g, uint64_t from, uint64_t replica_id,
			 const struct membership_start *since, bool joins);
void handle_removal_notice(struct raft_group *g, uint64_t replica_id, uint64_t index,
			   uint64_t term);

/* disk.c */
/* Persists the term and vote if `vote` is true, truncates the log from truncate_from unless that is
 * 0, and appends the entries. */
void disk_write(struct raft_group *g, bool vote, uint64_t truncate_from,
		struct entry *const *entries, unsigned n);
void disk_retry(struct raft_group *g);
/* Returns the time at which disk_retry() is due, or UINT64_MAX. */
uint64_t disk_deadline_ms(const struct raft_group *g);
bool disk_is_full(const struct raft_group *g); /* entries wait for space in the journal */
bool disk_is_writing_vote(const struct raft_group *g);
bool disk_is_idle(const struct raft_group *g); /* nothing is being written or waiting */
struct group_disk *disk_state_new(void);
void disk_release(struct raft_group *g);

/* message.c */
/* Returns the state of node `id`, creating it if necessary. It lives as long as the group. */
struct group_peer *peer_get(struct raft_group *g, uint64_t id);
/* Returns the state of node `id`, or a zeroed state if it has none. */
const struct group_peer *peer_view(const struct raft_group *g, uint64_t id);
void msg_send(struct raft_group *g, const struct raft_message *m);
void msg_send_probe(struct raft_group *g, uint64_t peer, uint64_t seq);
struct group_messages *msg_state_new(void);
void msg_held_flush(struct raft_group *g);
void msg_release(struct raft_group *g);
/* Describes an invalid message in `e` and returns ERR_PROTOCOL. */
int msg_reject(struct err *e, uint64_t from, const char *problem);
int msg_receive(struct raft_group *g, uint64_t from, struct raft_message *m);
void msg_send_joining(struct raft_group *g, uint64_t peer, const struct membership_start *since,
		      bool joins);
void msg_send_removed(struct raft_group *g, uint64_t peer, uint64_t replica_id);

/* election.c */
int on_vote(struct raft_group *g, uint64_t from, struct cursor *c, struct err *e);
int on_vote_result(struct raft_group *g, uint64_t from, struct cursor *c, struct err *e);
int on_timeout_now(struct raft_group *g, uint64_t from, struct cursor *c, struct err *e);
void restore_election_timeout(struct raft_group *g);

/* log.c */
void raft_cache_init(struct raft_cache *c, size_t max_bytes, uint64_t next);
void raft_cache_release(struct raft_cache *c);
void raft_cache_append(struct raft_cache *c, struct entry *e); /* adds a reference */
void raft_cache_truncate(struct raft_cache *c, uint64_t from);
void raft_cache_evict(struct raft_cache *c, uint64_t upto);
struct entry *raft_cache_get(const struct raft_cache *c, uint64_t index);

/* Returns a new reference to an entry from the cache or the journal, or NULL. */
struct entry *log_get(struct raft_group *g, uint64_t index);
uint64_t log_term(const struct raft_group *g, uint64_t index); /* 0: unknown */
void log_evict(struct raft_group *g);

/* read.c */
struct group_reads *reads_new(void);
void reads_fail_all(struct raft_group *g, int status);
void reads_on_probe_result(struct raft_group *g, uint64_t from, uint64_t term, uint64_t seq);
bool reads_want_run(const struct raft_group *g);
void reads_run(struct raft_group *g);
void reads_resend(struct raft_group *g, uint64_t peer); /* peer 0 means all */
/* Returns the time at which the current probe is age_ms old, or UINT64_MAX without one. */
uint64_t reads_probe_deadline_ms(const struct raft_group *g, uint64_t age_ms);

/* transfer.c */
struct group_transfer *transfer_new(void);
void transfer_poll(struct raft_group *g);
void transfer_cancel(struct raft_group *g);
bool transfer_is_running(const struct raft_group *g);
uint64_t transfer_deadline_ms(const struct raft_group *g); /* UINT64_MAX unless it is running */

#endif
