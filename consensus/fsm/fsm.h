/* The replicated state machine of a shard, and the interface that an application implements.
 *
 * The state machine applies committed Raft entries to the shard's store: it changes rows,
 * appends records and produces results. It executes system commands (consensus/fsm/cmd.h) itself
 * and passes all others to struct fsm_ops. tests/unit/consensus/test_counter_service.c is a
 * small, complete application.
 *
 * Applying must be deterministic. It may depend on the entry and the store, but not on a clock,
 * random numbers, local configuration or hash table order. The leader therefore puts the time,
 * its settings and random bytes into each entry. An entry holds a batch of commands:
 *
 *   entry type u8
 *   varints: feature level, time (Unix ms), time minus expiry time, Lamport ceiling,
 *            number of commands, segment size in KiB, FSM_SETTINGS settings
 *   per command: nonce 16, length varint, command
 *
 * The level selects the rules by which the batch is applied. Replaying an old journal, or
 * running two versions side by side, therefore gives the same state on every replica.
 *
 * One thread at a time uses a state machine, but different shards run concurrently (shard_loop.h).
 * The callbacks must therefore not modify fsm.arg or any static variable. */
#ifndef QUIPU_CONSENSUS_FSM_FSM_H
#define QUIPU_CONSENSUS_FSM_FSM_H

#include "consensus/fsm/cmd.h"
#include "log/entry.h"
#include "log/segment/scan.h"
#include "log/store/store.h"

#define BATCH_TIME_MAX ((1ull << 56) - 1)
#define BATCH_COMMANDS_MAX 1024 /* commands in a batch */
#define COMMAND_RECORDS_MAX 8	/* default of command_cost.records */
#define FSM_RECORDS_MAX (COMMAND_RECORDS_MAX * BATCH_COMMANDS_MAX) /* records per batch */
#define BATCH_EXTRA_BYTES_MAX (384u << 10) /* sum of command_cost.extra_bytes */
#define FSM_RECORD_OVERHEAD 160		   /* bytes of a record besides its headers and payload */
#define FSM_SETTINGS 5			   /* number of values in struct fsm_settings */

/* Store tables that the consensus layer reserves. */
enum system_table {
	SYSTEM_TABLE_META = 4,
	SYSTEM_TABLE_NODE = 5,
	SYSTEM_TABLE_MOVE_QUEUE = 6,
	SYSTEM_TABLE_TRANSFER = 7,
	SYSTEM_TABLE_FORMER_OWNERS = 8,
	SYSTEM_TABLE_DEPARTED = 9,
	SYSTEM_TABLE_ERASURE_QUEUE = 10,
	SYSTEM_TABLE_ERASURE = 11,
	SYSTEM_TABLE_PERMANENT = 12,
	SYSTEM_TABLE_RETAIN = 20,
	SYSTEM_TABLE_RESTRICTION = 78,
};

/* Application-defined settings that the leader copies from its configuration into each batch. */
struct fsm_settings {
	uint64_t value[FSM_SETTINGS];
};

/* What one command of a batch produced, by which a trace follows it (consensus/runtime/trace.h). */
struct command_output {
	uint32_t records_end; /* fsm.n_recs after the command */
	uint64_t job;	      /* fsm.job after the command */
};

/* The bit of fsm.events that the consensus layer reserves. It is raised when the slot table, the
 * queue of moves or the state of a slot has changed. */
#define FSM_EVENT_SLOTS (1u << 31)

struct fsm {
	const struct fsm_ops *ops;
	const void *arg; /* for use by `ops` */
	struct store *store;
	struct shard_slots *slots; /* see consensus/fsm/slot_fsm.h */
	uint32_t shard;
	uint32_t initial_shards; /* shard count at the cluster's creation; 0 without a cluster */
	uint32_t feature_max;	 /* highest feature level to accept; 0 means FEATURE_MAX */
	bool ignores_uploads; /* in a restore, whose backup lacks the objects that its log adds */

	/* The batch being applied; see struct batch_header. */
	uint64_t time_ms, expiry_ms, lamport_ceiling;
	uint32_t level;
	struct fsm_settings settings;
	uint64_t summarized_end; /* only records before this offset can have saved summaries */

	/* The output of the batch. All state machines of a thread share these buffers. */
	struct record *recs; /* capacity: FSM_RECORDS_MAX */
	unsigned n_recs;
	struct fsm_result *results;	/* capacity: BATCH_COMMANDS_MAX */
	struct command_output *outputs; /* the same capacity; may be NULL */
	struct buf *result_data;	/* the data of all results, concatenated */
	bool roll;			/* seal the open segment after the batch */

	/* A command that queues work for a consumer in a row, instead of appending a record, may
	 * set this to a number that identifies the work in the shard. It starts as 0. */
	uint64_t job;
	/* Flags that applying sets. The code that reacts to a flag clears it. */
	bool nodes_changed, feature_raised;
	/* Bits defined by the application. After each batch, the node passes them to its subsystems
	 * and clears them. */
	uint32_t events;
	struct buf *event_keys; /* see fsm_raise(); NULL if the shard has no subscriber */
};

/* Raises events that concern the subscribers of `key` (consensus/leader/subscription.h). */
static inline void fsm_raise(struct fsm *m, uint32_t events, uint64_t key)
{
	m->events |= events;
	if (m->event_keys)
		buf_u64(m->event_keys, key);
}

/* Upper bounds on a command's output. The leader uses them to size batches, whose records must
 * fit into one segment frame. */
struct command_cost {
	unsigned records;
	uint32_t extra_bytes; /* size of those records, beyond the size of the command */
	bool needs_space;     /* reject the command when the disks are nearly full */
};

enum retain_verdict {
	VERDICT_LIVE,	/* keep the record */
	VERDICT_DEAD,	/* delete the record when convenient */
	VERDICT_ERASED, /* delete the record's content as soon as possible */
};

/* The application's part in retention (retention.h). Callbacks are required unless noted. */
struct fsm_retention_ops {
	/* Decides on the leader whether a record is still needed. now_ms is Unix time, and
	 * ttl_ms is the shard's TTL. */
	enum retain_verdict (*classify)(struct fsm *m, const struct record_summary *record,
					uint64_t now_ms, uint64_t ttl_ms);
	/* Optional. Returns true if a reader of the log still needs a record that classify() would
	 * delete. The record is then kept as it is under the minimum retention. */
	bool (*is_unread)(struct fsm *m, const struct record_summary *record, uint64_t now_ms);
	/* Optional. Returns true if a hold covers a record, although neither its key nor its sender
	 * is held. It is called only while some key is held. */
	bool (*is_held)(struct fsm *m, const struct record_summary *record);
	/* Returns false to veto, while it is applied, a trim of the records before `end`. */
	bool (*may_trim)(struct fsm *m, uint64_t end);
	/* Called on the leader for a record that may be trimmed. If some of its metadata must
	 * outlive it, appends a short, self-delimiting summary to `out`. */
	void (*summarize)(struct fsm *m, const struct record_summary *record, struct buf *out);
	/* Optional. The same for a record that is dead along with all earlier ones, in a shard with
	 * cold segments. Applying an entry cannot find out from those what has left an inbox. */
	void (*summarize_expiry)(struct fsm *m, const struct record_summary *record,
				 struct buf *out);
	/* Skips one summary. Sets in->bad if it is malformed. */
	void (*skip_summary)(struct cursor *in);
	/* Reads one valid summary and stores it. Runs on every replica before the trim. */
	void (*save_summary)(struct fsm *m, struct cursor *in);
};

/* The application's state machine. It keeps all of its state in m->store, so checkpoints,
 * snapshots and repair need no callbacks. Commands and queries are at least one byte long. */
struct fsm_ops {
	/* Checks a command before the leader appends it to the log, and adjusts `cost`, which
	 * holds defaults. It must return false for any command that apply() cannot decode. */
	bool (*validate)(const void *arg, const uint8_t *cmd, size_t len,
			 struct command_cost *cost);
	/* Applies a committed command. `nonce` is random, and the same on every replica. Fills
	 * in the status and values of `r`, which start as zero, and appends the result's data
	 * to m->result_data. Returns 0 even if it rejects the command: ERR_CORRUPT stops the
	 * replica for repair, and any other error stops the node. */
	int (*apply)(struct fsm *m, const uint8_t *cmd, size_t len, const uint8_t nonce[16],
		     struct fsm_result *r, struct err *e);
	/* Executes a read-only query. Fills in `r` as apply() does, and appends the result's
	 * data to `out`. Returns 0 or an error, which the caller sees as ERR_UNAVAILABLE. */
	int (*query)(struct fsm *m, const uint8_t *query, size_t len, struct fsm_result *r,
		     struct buf *out, struct err *e);

	/* The remaining members may be NULL. */

	/* Returns the feature level of a command or query, which may be malformed. Default: 1. */
	uint32_t (*command_level)(const void *arg, const uint8_t *cmd, size_t len);
	/* Returns the roles (enum role) of the workers that may send a command or query, which may
	 * be malformed or a system request. Default: none. */
	unsigned (*worker_roles)(const void *arg, bool is_query, const uint8_t *request,
				 size_t len);
	/* Returns true if the query bypasses the shard's read budget. */
	bool (*query_is_cheap)(const uint8_t *query, size_t len);
	/* Returns false if a batch's settings are out of range, which stops the node. */
	bool (*validate_settings)(const struct fsm_settings *settings);
	/* If NULL, records are kept forever. */
	const struct fsm_retention_ops *retention;
	/* If NULL, slots cannot be moved (consensus/fsm/slot_fsm.h). */
	const struct fsm_move_ops *move;
	/* The number of feature levels above FEATURE_MAX that the application defines. */
	uint32_t extra_levels;
};

/* Functions for the application's callbacks. */

/* Returns the Lamport timestamp of the latest record, including those of the current batch. */
uint64_t fsm_lamport(const struct fsm *m);
/* Adds a record with the next offset and Lamport timestamp to the current batch. The caller
 * fills in the other fields; the payload must stay valid until the batch has been applied. */
struct record *fsm_add_record(struct fsm *m, uint8_t kind, const uint8_t nonce[16]);
/* Guards against a deadline that was stored while the clock was wrong. stored_ms is a Unix time,
 * such as an expiry time, that was at most horizon_ms in the future when it was written. Returns
 * stored_ms, or 0 (long past) if it is now well beyond that horizon. */
uint64_t fsm_checked_deadline(const struct fsm *m, uint64_t stored_ms, uint64_t horizon_ms);
/* Returns the lifetime of a record in milliseconds: its own TTL, limited to ttl_ms. */
uint64_t fsm_record_ttl_ms(const struct record_summary *f, uint64_t ttl_ms);
/* Returns the epoch of the retention policy. Scan results of an older epoch are rejected. */
uint64_t fsm_retention_epoch(struct fsm *m);
/* Increments that epoch. Call it from a command that can make a dead record live again. */
void fsm_invalidate_scans(struct fsm *m);
/* Returns how often records have left the shard's inboxes, by a trim or by RETAIN_EXPIRE. */
uint64_t fsm_trim_count(struct fsm *m);

/* Functions for the code that drives the state machine. */

struct batch_header {
	uint64_t time_ms;	  /* the leader's clock_wall_ms() */
	uint64_t expiry_ms;	  /* its clock_expiry_ms(), for irreversible decisions */
	uint64_t lamport_ceiling; /* highest Lamport timestamp that a client may claim */
	struct fsm_settings settings;
	uint64_t segment_bytes; /* the leader's, rounded down to KiB; 0 leaves it unchanged */
	uint32_t level;		/* feature level, at least 1 */
	unsigned count;		/* number of commands */
};

/* Appends a batch header to `out`. time_ms is clamped to BATCH_TIME_MAX, and
 * expiry_ms to time_ms. */
void batch_header_encode(struct buf *out, const struct batch_header *h);
/* Reads a batch header, including its type byte. Sets in->bad if it is malformed. */
void batch_header_decode(struct batch_header *h, struct cursor *in);

/* Returns the feature level that the cluster needs before a command or query may be sent. */
uint32_t fsm_command_level(const struct fsm_ops *ops, const void *arg, const uint8_t *cmd,
			   size_t len);
/* Returns true, and fills in `cost`, if a node that supports feature_max can apply the command. */
bool fsm_validate(const struct fsm_ops *ops, const void *arg, uint32_t feature_max,
		  const uint8_t *cmd, size_t len, struct command_cost *cost);

/* Applies a batch entry and appends its records to the store.
 *
 * Sets *n to the number of commands. m->results and m->recs are valid until the thread applies
 * another entry, and may point into `e`. Returns 0, ERR_FORMAT for a malformed entry,
 * ERR_VERSION for an unsupported feature level, or a store error. After an error the replica
 * must stop. */
int fsm_apply(struct fsm *m, struct entry *e, unsigned *n, struct err *err);
/* Executes a non-empty query on the applied state. The result's data replaces the contents of
 * `out`. Returns 0, or an error from the application or the store. */
int fsm_query(struct fsm *m, const uint8_t *query, size_t len, struct fsm_result *r,
	      struct buf *out, struct err *e);

/* Replaces the metadata shard's node table with that of a new cluster of these bootstrap nodes,
 * which have no address or disk yet. The revoked certificates and the default number of replicas
 * remain. Only for a restore. */
void fsm_reset_node_table(struct fsm *m, uint64_t bootstrap_nodes);
/* Returns the number of voters per shard if placement.replicas is 0, given these fields of a struct
 * node_table. */
unsigned node_default_replicas(uint64_t bootstrap_nodes, unsigned original_replicas);
/* Returns the cluster epoch (consensus/cluster/feature.h), given the metadata shard. */
uint32_t fsm_cluster_epoch(struct fsm *m);

/* A shard's *history hash* covers all command entries that it has applied, with their indexes. It
 * tells two Raft logs apart where indexes, terms and records do not, as after disks have gone back
 * in time. It starts at 0, and is no protection against forgery. */
#define FSM_HISTORY_KEY "history" /* in SYSTEM_TABLE_META; the value is a u64 */
uint64_t fsm_history(struct fsm *m);
/* Returns the history hash after the command entry `payload` at `index`. Any thread. */
uint64_t fsm_history_extend(uint64_t history, uint64_t index, struct bytes payload);

/* The row "restore" in SYSTEM_TABLE_META, which a restore writes to every shard of its backup. */
struct restore_row {
	uint32_t epoch;	       /* the cluster epoch that it has started */
	uint32_t backup_epoch; /* that of the backup */
	uint64_t backup_ms;    /* the backup has all that was acknowledged before this Unix time */
};

/* Returns the shard's latest restore, or zeros. */
struct restore_row fsm_last_restore(struct fsm *m);
/* Passes the epoch of a restore to a shard that was added since, and receives restored slots. */
void fsm_inherit_restore(struct fsm *m, uint32_t epoch);
/* Returns the current shard count, or 0 unless `m` is an initialized metadata shard. */
uint32_t fsm_shard_count(struct fsm *m);
/* Reads a node's row from the metadata shard. Returns false if there is none. */
bool fsm_get_node(struct fsm *m, uint16_t id, struct node_row *out);

#endif
