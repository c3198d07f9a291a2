/* Shared state of one simulator run. A run drives client workloads against a simulated cluster,
 * injects faults drawn from the seed, and compares the outcome with an independent history.
 *
 *	run.c                the phases: setup, faults, healing, convergence, final checks
 *	params.c             the configuration that a seed selects
 *	chaos.c              client faults, besides the server faults of tests/lib/sim_faults.h
 *	membership.c         random Raft membership changes
 *	device.c             a client engine with in-memory storage and a simulated connection
 *	workload_messages.c  account setup, direct messages and account erasure
 *	workload_groups.c    group messages and group membership
 *	workload_keys.c      device lists and prekeys
 *	workload_push.c      push notifications
 *	workload_media.c     uploads, garbage collection and copies to the CDN origin
 *	workload_consumers.c committed offsets, the consumer hold and the minimum retention
 *	workload_moves.c     added shards and slot moves
 *	auditor.c            signed checkpoints
 *	check.c              checks of acks, deliveries and reads as they occur
 *	check_end.c          final comparison of the logs with the messages that were sent
 *	history.c            a copy of each shard's log, and the retention checks
 *	replicas.c           Raft and replication invariants
 *	coverage.c           counts of faults and rare states
 *
 * Output identifies a device as ACCOUNT_INDEX.DEVICE_NUMBER. A record's position in an inbox is
 * its "inbox number". */
#ifndef QUIPU_TESTS_SIM_RUN_H
#define QUIPU_TESTS_SIM_RUN_H

#include "base/map.h"
#include "client/delivery/engine.h"
#include "consensus/placement/membership_change.h"
#include "tests/lib/sim_faults.h"
#include "tests/lib/store_mem.h"

#include <stdio.h>

#define ACCOUNTS_MAX 8
#define RUN_SHARDS_MAX 16 /* including added shards */
#define DEVICES_RUN_MAX 3 /* per account */

struct run;

/* ---- parameters (params.c) ---------------------------------------------------- */

struct params {
	struct sim_cluster_config cluster;
	unsigned accounts, devices[ACCOUNTS_MAX];
	uint64_t chaos_us;	   /* duration of the fault phase */
	uint64_t write_mean_us;	   /* mean interval between a device's sends */
	uint32_t window;	   /* flow control window of the clients */
	uint32_t big_permille;	   /* share of messages with bodies of up to 60 KiB */
	uint32_t unknown_permille; /* share of messages to nonexistent accounts */
	uint64_t fault_mean_us;
	unsigned weight[FAULTS];    /* relative frequency of each fault; 0 disables it */
	bool far_behind;	    /* followers fall so far behind that they need snapshots */
	uint64_t read_max_us;	    /* maximum interval between linearizable reads */
	uint64_t ttl_ms;	    /* record TTL */
	unsigned old_nodes;	    /* bit mask of the nodes that start at feature level 1 */
	uint64_t erase_us;	    /* time into the fault phase to erase an account; 0: never */
	bool groups;		    /* enables the group, key and media workloads */
	bool push;		    /* enables the push workload */
	uint64_t push_delay_max_us; /* maximum latency of the push provider */
	bool consumers;		    /* enables the consumer workload and the policies below */
	uint32_t rewind_permille;   /* share of commits that move an offset back */
	uint64_t minimum_ms, consumer_hold_ms;
	uint64_t move_mean_us; /* mean interval between requests for slot moves; 0: none */
	unsigned added_shards; /* how many shards the move workload tries to add */
};
void params_draw(struct params *p, uint64_t seed);
/* Prints a summary of the parameters, with `indent` before each line. */
void params_print(const struct params *p, const char *indent, FILE *f);

/* ---- coverage (coverage.c) ------------------------------------------------------ */

enum cover {
	COVER_POWER,
	COVER_KILL,
	COVER_DISK_EXIT,
	COVER_RESTART,
	COVER_TRUNCATED,
	COVER_TWO_LEADERS,
	COVER_READ_FAILED,
	COVER_JOURNAL_NEARLY_FULL,
	COVER_DIRTY_FULL,
	COVER_DISK_PRESSURE,
	COVER_FAULTY,
	COVER_INSTALLING,
	COVER_INSTALLED,
	COVER_UPGRADED,
	COVER_REVERTED,
	COVER_WIPED,
	COVER_REPAIRED,
	COVER_CREATED,
	COVER_RETIRED,
	COVER_SINGLE_VOTER,
	COVER_QUIESCENT,
	COVER_DEFERRED,
	COVER_IDLE_PARTITION,
	COVER_STATE_LOST,
	COVER_DUP_ACK,
	COVER_PAGE,
	COVER_REFUSED,
	COVER_CONN_BROKEN,
	COVER_DEMOTED,
	COVER_REPLAY,
	COVER_CONN_REFUSED,
	COVER_LIST,
	COVER_GROUP_DEVICE_CHANGE,
	COVER_KEY,
	COVER_FILE,
	COVER_PUSH,
	COVER_PUSH_DUPLICATE,
	COVER_STILL_OFFLINE,
	COVER_ORIGIN_COPY,
	COVER_ORIGIN_DUPLICATE,
	COVER_STUCK,
	COVER_HELD_FILE,
	COVER_JOURNAL_PURGED,
	COVER_BIT_FLIP,
	COVER_INVITATION_DROP,
	COVER_CHECKPOINT,
	COVER_SIGNERS,
	COVER_COMMIT,
	COVER_FENCED,
	COVER_HOLD_EXCEEDED,
	COVER_EXPIRED,
	COVER_DELETED_BESIDE_HOLD,
	COVER_ERASURE_DEFERRED,
	COVER_ERASURE_COMMITTED,
	COVER_SHARD_ADDED,
	COVER_MOVE_DONE,
	COVER_MOVE_CANCELLED,
	COVER_MOVE_REFUSED,
	COVER_MOVED_RECORD,
	COVER_BUCKET_PUT,
	COVER_BUCKET_GET,
	COVER_BUCKET_REMOVED,
	COVER_BUCKET_FAULT,
	COVER_END
};
#define COVER_COUNTS 12
struct coverage {
	uint64_t faults[FAULTS];
	uint64_t seen[COVER_END];
	uint64_t counted[COVER_COUNTS];
};
void coverage_add(struct coverage *sum, const struct coverage *c);
/* Copies the current values of selected product metrics into c->counted. */
void coverage_count(struct coverage *c);
/* Prints the nonzero counters as a table, followed by the names of those that are zero. */
void coverage_print(const struct coverage *c, FILE *f);

/* ---- history -------------------------------------------------------------------- */

/* SEND_ABANDONED: the device crashed before the message was durable in its outbox. */
enum send_state { SEND_PENDING, SEND_ACKED, SEND_REJECTED, SEND_ABANDONED };

/* A direct message, as recorded on the sender's side. */
struct sent_message {
	uint64_t number; /* unique in the run, from 1; also the first 8 bytes of mid */
	uint64_t id;	 /* of its outbox entry */
	uint64_t seq;	 /* 0 until a sequence number is durable on the device */
	uint64_t from, to, seen_lamport, body_hash;
	uint32_t device, body_len;
	uint8_t mid[16], cls;
	enum send_state state;
	bool durable, to_unknown;
	uint64_t lamport, offset;
	uint32_t shard;
	unsigned found, copies; /* records found in the recipient's and in the sender's inbox */
};

/* The latest delivery of one inbox number to a device. */
struct delivery {
	uint8_t mid[16];
	uint64_t lamport, from, seq, body_hash;
	bool gap; /* the server reported a gap at this number */
};

/* A log record, with a hash in place of its payload. */
struct record_info {
	uint8_t mid[16];
	uint64_t n, key, offset, lamport, sender, seq, time_ms, source_lamport, source_offset,
		body_hash;
	uint32_t device, shard, source_shard;
	uint8_t part, cls, kind;
	bool redacted;	       /* redacted in the log from which it was read */
	bool redacted_later;   /* since redacted on at least one replica */
	bool redaction_logged; /* listed in a RECORD_REDACT */
	bool moved;	       /* has RECORD_MOVED; time_ms is that of the original */
	bool left_behind;      /* its key has since left the shard */
	bool deleted;	       /* trimmed or redacted while the shard owned its key */
};

struct history {
	struct record_info *v; /* indexed by offset */
	size_t n, cap;
	uint64_t trimmed;     /* highest trim offset on any replica */
	uint64_t inbox_start; /* highest store_inbox_start() on any replica */
	uint64_t trim_logged; /* end of the latest RECORD_TRIM */
	uint64_t compactions;
	uint64_t erased_end;	/* of the latest commit of the erasure */
	uint64_t erased_us;	/* when that commit was seen */
	uint64_t completed_end; /* the erased_end that all signers have attested */
	uint64_t purged_move;	/* the latest move after which records were marked as left behind */
};

struct check {
	struct run *run;
	struct map sends; /* message number -> struct sent_message */
	uint64_t n_sends, acked, refused, delivered, resolved_dup;
	uint64_t lost, duplicated, reordered, gaps;
	uint64_t workload_responses;	 /* completed group, key and media requests */
	uint64_t acked_to[ACCOUNTS_MAX]; /* acked messages per recipient */
	uint64_t reads, reads_done, pages;
	uint64_t read_end[ACCOUNTS_MAX]; /* highest inbox end that a read returned */
	/* Maps each account's inbox numbers to the message numbers first delivered there. */
	uint64_t *numbers[ACCOUNTS_MAX];
	size_t numbers_cap[ACCOUNTS_MAX];
};

struct device {
	struct run *run;
	unsigned account_i, number; /* index into run.ids, and device number from 1 */
	uint64_t account;
	uint32_t device, epoch;
	struct store_mem store;
	struct delivery_engine *client; /* NULL while the device is down */
	struct sim_conn *conn;
	bool open;	/* conn is established */
	unsigned dials; /* selects the node */
	struct rand rand;
	uint64_t armed_us;
	unsigned generation; /* incremented at each start and crash */
	/* The highest Lamport timestamp received, and the highest that survives a crash. */
	uint64_t seen_lamport, seen_durable;
	uint64_t last_n;	/* last inbox number that the engine delivered */
	struct delivery *inbox; /* indexed by inbox number */
	size_t inbox_cap;
	uint64_t next_write_us;
	uint64_t cursor_read; /* highest cursor that a read returned */
	unsigned crashes;
};

/* ---- run ------------------------------------------------------------------------- */

struct run {
	struct sim_cluster cluster;
	struct params p;
	struct check check;
	struct auditor *auditor;
	/* State of the optional workloads, each NULL if disabled. */
	struct group_workload *groups;
	struct key_workload *keys;
	struct push_workload *push;
	uint64_t index_before_erasure[SHARDS_MAX]; /* an entry before the first committed one */
	struct media_workload *media;
	struct consumer_workload *consumers;
	struct rand rand; /* for workloads and faults */
	uint64_t ids[ACCOUNTS_MAX];
	struct device *devices[ACCOUNTS_MAX][DEVICES_RUN_MAX];
	unsigned n_devices;
	unsigned n_created; /* entries of ids[] created so far */
	/* Registered devices per account, including duplicates from retried requests. */
	unsigned n_registered[ACCOUNTS_MAX];
	bool quiet; /* the fault phase has ended: no new messages or faults */
	bool over;  /* the run is being torn down */
	struct sim_faults faults;
	bool upgraded;
	uint32_t shards; /* the highest shard count on any node */
	/* The request for another shard on each node, and the node generation that started it. */
	struct shard_call add_shard[SIM_NODES_MAX + 1];
	unsigned adding[SIM_NODES_MAX + 1];
	struct cmd_shard voters; /* all nodes, with their disks from before the first fault */
	uint64_t last_move;	 /* ID of the latest slot move that was accepted */
	uint64_t erased;	 /* the account whose erasure was requested, or 0 */
	bool erasure_acked;	 /* the erasure was acknowledged */
	enum hold_phase {
		HOLD_NONE,
		HOLD_PLACING,
		HOLD_PLACED,
		HOLD_IN_FORCE,
		HOLD_RELEASING
	} hold;
	uint64_t release_us;	  /* when the hold is released */
	uint64_t readonly_us;	  /* when a shard was last read-only from disk pressure, or 0 */
	uint64_t read_leaders_us; /* earliest time for the next chaos_two_leaders() reads */
	struct coverage coverage;
	struct map chains;  /* shard, applied index -> state at that index */
	struct map leaders; /* shard, term -> node */
	uint64_t applied[SIM_NODES_MAX + 1][RUN_SHARDS_MAX];
	struct history history[RUN_SHARDS_MAX];
	uint64_t compacted[SIM_NODES_MAX + 1][RUN_SHARDS_MAX];
	/* The membership change in flight on each node. */
	struct node_change_call change[SIM_NODES_MAX + 1];
	bool changing[SIM_NODES_MAX + 1];
	/* Durable index of a replica when it was retired. It still counts toward past commits. */
	uint64_t retired[SIM_NODES_MAX + 1][RUN_SHARDS_MAX];
	bool absent[SIM_NODES_MAX + 1][RUN_SHARDS_MAX];
	uint64_t must_wake_us[SIM_NODES_MAX + 1][RUN_SHARDS_MAX]; /* see idle_check() */
	struct deferred_batch {
		uint64_t nonce, since_us; /* of the first command in a leader's open batch */
	} deferrals[SIM_NODES_MAX + 1][RUN_SHARDS_MAX];
	/* Last observed durable index, term, checkpoint index and generation per replica. */
	uint64_t stored[SIM_NODES_MAX + 1][RUN_SHARDS_MAX];
	uint64_t term[SIM_NODES_MAX + 1][RUN_SHARDS_MAX];
	uint64_t checkpoint_index[SIM_NODES_MAX + 1][RUN_SHARDS_MAX];
	uint32_t replica_generation[SIM_NODES_MAX + 1][RUN_SHARDS_MAX];
	uint64_t snapshot_bytes_max[SIM_NODES_MAX + 1][RUN_SHARDS_MAX];
	uint32_t generation_before_repair[RUN_SHARDS_MAX]; /* on the corrupt node */
};

struct run_result {
	bool ok;
	char failure[400];
	uint64_t trace_hash, events, sim_us;
	uint64_t sends, acked, refused, delivered, faults, crashes, reads, pages;
	uint64_t lost, duplicated, reordered;
	uint64_t trimmed, compactions, gaps;
	struct coverage coverage;
};
void run_seed(uint64_t seed, bool verbose, struct run_result *out);
void run_fail(struct run *r, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

/* Returns true if the node is up and its replica is healthy and not being retired. */
bool run_replica_healthy(const struct run *r, unsigned node, uint32_t shard);

/* Each workload's *_converged() returns true once it has no pending work, and *_check_end()
 * then verifies the final state. */

/* workload_messages.c */
bool message_workload_setup(struct run *r); /* creates all accounts and devices */
void message_workload_start(struct run *r);
void message_workload_release(struct run *r);
void message_workload_send(struct device *d); /* called at d->next_write_us */
void message_workload_erase(struct run *r);   /* erases the last account, with retries */
int account_index(const struct run *r, uint64_t id);
struct device *device_of(struct run *r, uint64_t account, uint32_t device);

/* workload_holds.c */
void hold_workload_start(struct run *r);
/* Checks a record whose deletion has just been logged. */
void hold_workload_check_deletion(struct run *r, const struct record_info *k, const char *action);
/* Checks the latest record of a history. */
void hold_workload_check_record(struct run *r, const struct history *h, const struct record *rec);
bool hold_workload_converged(struct run *r);
void hold_workload_check_end(struct run *r);

void tier_workload_start(struct run *r);
void tier_workload_check_record(struct run *r, uint32_t shard, const struct record *rec);
bool tier_workload_converged(struct run *r);
void tier_workload_check_end(struct run *r);

/* workload_groups.c */
void group_workload_init(struct run *r);
void group_workload_start(struct run *r);
void group_workload_release(struct run *r);
uint64_t group_workload_account(const struct run *r, unsigned i); /* 0 if i is out of range */
#define GROUP_WORKLOAD_INVITEE 5 /* the writer for which the owner of the groups is a non-contact */
bool group_workload_converged(struct run *r);
bool group_workload_owns(const struct run *r, const struct record_info *k);
void group_workload_check_end(struct run *r);

/* workload_keys.c */
#define KEY_WORKLOAD_DEVICES 3	       /* per account; a device list has a subset of them */
void key_workload_init(struct run *r); /* call after group_workload_init() */
void key_workload_start(struct run *r);
void key_workload_release(struct run *r);
uint64_t key_workload_account(const struct run *r, unsigned i); /* 0 if i is out of range */
bool key_workload_converged(const struct run *r);
/* Returns how many lists an account has published, plus the devices that they have dropped. */
uint32_t key_workload_notice_count(const struct run *r, uint64_t account);
/* Returns true if a list, acknowledged or not, has removed the device. */
bool key_workload_dropped(const struct run *r, uint64_t account, uint32_t device);
void key_workload_check_end(struct run *r);

/* journal_purge.c */
void journal_purge_start(struct run *r);
void journal_purge_check_end(struct run *r);

/* workload_push.c */
void push_workload_start(struct run *r);
void push_workload_node_started(void *arg, unsigned node);
void push_workload_heal(struct run *r);
uint64_t push_workload_request_count(const struct run *r);
bool push_workload_converged(struct run *r);
void push_workload_check_end(struct run *r);
void push_workload_release(struct run *r);

/* workload_media.c */
void media_workload_start(struct run *r); /* call after key_workload_init() */
void media_workload_node_started(struct run *r, unsigned node);
void media_workload_node_down(struct run *r, unsigned node);
void media_workload_heal(struct run *r);
void media_workload_stop(struct run *r); /* call before sim_cluster_release() */
void media_workload_release(struct run *r);
bool media_workload_idle(const struct run *r);
bool media_workload_converged(const struct run *r);
void media_workload_check_end(struct run *r);

/* workload_consumers.c */
void consumer_workload_start(struct run *r);
/* Notes the commits that a replica has applied. The history must have all of its records. */
void consumer_workload_observe(struct run *r, struct fsm *m);
/* Checks a deletion that has just been logged. now_ms is the latest Unix time that it can have. */
void consumer_workload_check_deletion(struct run *r, const struct record_info *k, uint64_t now_ms,
				      const char *action);
bool consumer_workload_converged(struct run *r);
void consumer_workload_check_end(struct run *r);
void consumer_workload_release(struct run *r);

/* workload_moves.c */
void move_workload_start(struct run *r);
bool move_workload_converged(struct run *r);
void move_workload_check_end(struct run *r);

/* device.c */
struct device *device_new(struct run *r, unsigned account_i, unsigned number);
void device_free(struct device *d);
void device_start(struct device *d);
void device_crash(struct device *d);
/* Performs the engine's pending I/O and rearms its timer. Call after every engine call. */
void device_pump(struct device *d);
bool device_settled(const struct device *d);

/* chaos.c and membership.c */
void chaos_init(struct run *r);
void chaos_start(struct run *r);
void chaos_node_down(struct run *r, unsigned node);
void chaos_heal(struct run *r);
/* Requests membership changes until every node is a voter of every shard. */
void members_restore(struct run *r);
void members_change(struct run *r); /* starts a short series of random changes */
bool chaos_is_leader(const struct run *r, unsigned node, uint32_t shard);
/* Schedules a read through every node. Called when two nodes both act as the shard's leader. */
void chaos_two_leaders(struct run *r, uint32_t shard);

/* check.c and check_end.c */
void check_init(struct check *c, struct run *r);
void check_release(struct check *c);
/* Records a new message and generates its ID and body. Call before delivery_send(). */
struct sent_message *check_compose(struct check *c, struct device *d, uint64_t to, uint8_t cls,
				   uint32_t len, struct buf *body);
void check_composed(struct check *c, struct sent_message *s, uint64_t id);
void check_record(struct check *c, struct device *d, const struct client_record *rec);
void check_page(struct check *c, struct device *d, const struct delivery_event *ev);
void check_gap(struct check *c, struct device *d, uint64_t from, uint64_t to);
void check_settled(struct check *c, struct device *d, const struct client_settled *st);
/* Called when an operation on the device's store becomes durable. */
void check_durable(struct device *d, const struct store_op *op);
void check_crashed(struct check *c, struct device *d);
/* Starts a linearizable read of an account through the given node. */
void check_read(struct run *r, unsigned node, unsigned account_i);
void check_end(struct check *c);

/* auditor.c */
void auditor_init(struct run *r);
void auditor_release(struct run *r);
void auditor_node_started(struct run *r, unsigned node);
void auditor_check(struct run *r, unsigned node); /* called after each poll of the node */
bool auditor_converged(struct run *r);		  /* every record is under a checkpoint */

/* history.c */
struct shard;
void record_info_init(struct record_info *k, const struct record *rec, uint32_t shard);
void history_update(struct run *r, struct shard *s, unsigned node);
void history_check_gap(struct run *r, struct device *d, uint64_t from, uint64_t to);
/* Returns the record with inbox number n of `key` that its owner has deleted, or NULL. */
const struct record_info *history_find_deleted(const struct run *r, uint64_t key, uint64_t n);
/* Returns the records of all shards, without moved copies, in the order of their timestamps. That
 * is the log order for each key. The caller frees `v`. */
struct history history_merged(const struct run *r);
void history_release(struct run *r);

/* replicas.c */
void replicas_init(struct run *r);
void replicas_release(struct run *r);
void replicas_check(struct run *r, unsigned node); /* called after each poll of the node */
bool replicas_converged(struct run *r);		   /* all replicas have applied the same index */
void replicas_trace(struct run *r);
void replicas_check_end(struct run *r);

/* idle.c */
struct shard;
void idle_check(struct run *r, const struct shard *s, unsigned node); /* after each poll */
bool idle_is_expected(const struct run *r); /* no lasting fault or delay keeps groups awake */
bool idle_reached(struct run *r);	    /* all replicas of the initial shards are quiescent */
void idle_partition(struct run *r);	    /* cuts random links of one node */

#endif
