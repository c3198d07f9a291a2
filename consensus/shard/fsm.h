/* The replicated state machine of one shard: entries in, rows, records and
 * results out.  Pure: it sees the entry and the store, no clock, dice, local
 * configuration or hash order, so every replica makes the same bytes.
 *
 * Batch entry payload (docs/reference/message-format.md): type byte GROUP_COMMAND, then
 *   time u56 (cluster time, Unix ms), feature level u8,
 *   from level 5: time minus expiry time varint, Lamport ceiling varint,
 *   count varint, from level 5: the leader's limits (services/account/quota.h), then per command
 *   nonce 16, command lv (cmd.h)
 *
 * The level selects the rules by which the batch is applied. Replaying an old journal, or
 * running two versions side by side, therefore gives the same state on every replica. */
#ifndef QUIPU_CONSENSUS_SHARD_FSM_H
#define QUIPU_CONSENSUS_SHARD_FSM_H

#include "base/cursor.h"
#include "consensus/cmd.h"
#include "media/command.h"
#include "services/account/quota.h"
#include "log/entry.h"
#include "log/store/store.h"
#include "log/segment/scan.h"

#define BATCH_TIME_BITS 56
#define BATCH_TIME_MAX ((1ull << BATCH_TIME_BITS) - 1)
#define BATCH_RECORDS_MAX 1024 /* commands in one entry */
/* Records that it makes: a copy to a group's members is one command and many records,
 * each other one makes COMMAND_RECORDS_MAX at most. */
#define COMMAND_RECORDS_MAX 8
#define MACHINE_RECORDS_MAX (COMMAND_RECORDS_MAX * BATCH_RECORDS_MAX)

/* Tables of rows. */
enum machine_table {
#define X(NAME, number, name, key, value) T_##NAME = number,
#define ALSO(key, value)
#include "consensus/shard/table.tbl"
#undef ALSO
#undef X
};

struct machine {
	struct store *store;
	uint32_t shard;
	/* Scratch, shared by all machines of a thread: */
	struct record *recs;		     /* MACHINE_RECORDS_MAX */
	struct result *results;		     /* BATCH_RECORDS_MAX */
	struct buf *reply;		     /* likewise: what families answer to a batch */
	uint64_t time_ms;		     /* of the batch being applied */
	uint32_t level;			     /* its feature level; 0 below FEATURE_ISOLATION */
	struct quota_config quota;	     /* its limits; none below FEATURE_ISOLATION */
	uint64_t expiry_ms, lamport_ceiling; /* see struct batch_header */
	unsigned n_recs;
	uint64_t duplicates, refused;
	bool devices_removed; /* by a batch; the reader clears it */
	bool nodes_changed;   /* the same of T_NODE */
	uint64_t erased;      /* accounts, since the machine was made */
	bool roll;	      /* the batch seals the segment */
	bool fanout;	      /* it has records for members elsewhere; the reader
				   clears it */
	bool wake;	      /* it has records for who may sleep; the reader clears it */
	bool wake_late;	      /* dead letters are late again; likewise */
	/* Highest level of this program (consensus/cluster/feature.h); 0: all that it knows.  It stops
	 * at commands of a later one. */
	uint32_t feature_max;
	bool feature_raised; /* by a batch; the reader clears it */
	uint64_t kept;	     /* T_RECEIPT has no rows of records from here on */
};

struct batch_header {
	uint64_t time_ms;	  /* the leader's clock_wall_ms() */
	uint64_t expiry_ms;	  /* its clock_expiry_ms(), for irreversible decisions */
	uint64_t lamport_ceiling; /* highest `seen` value that a client may send */
	struct quota_config quota;
	uint32_t level;
	unsigned count; /* of commands */
};

/* Appends a batch header to `out`, in the format of feature level h->level. time_ms is
 * clamped to BATCH_TIME_MAX, and expiry_ms to time_ms. */
void batch_header_encode(struct buf *out, const struct batch_header *h);
/* Reads a batch header, including its type byte. Sets in->bad if it is malformed. */
void batch_header_decode(struct batch_header *h, struct cursor *in);

/* Apply a GROUP_COMMAND entry and append its frame.  results[0..n) hold the
 * outcomes in the order of the commands and stay valid until the next apply;
 * records n_recs in recs (borrowing from the entry).  ERR_FORMAT (unknown or
 * malformed command: the replica must stop) or a store error (fatal). */
int machine_apply(struct machine *m, struct entry *e, unsigned *n, struct err *err);

/* Answer a query from the applied state.  Records of a page are encoded into
 * `records` (cleared first), which the result borrows. */
int machine_query(struct machine *m, const struct query *q, struct result *r, struct buf *records,
		  struct err *e);

/* The epoch of the nodes' table (0: there is none), and the founders it was entered
 * with (bits by id).  Shard 0. */
uint64_t machine_nodes(struct machine *m, uint64_t *founders);
/* A node's row; false: none. */
bool machine_node(struct machine *m, uint8_t id, struct member *out);

/* ---- for the leader's look at what may go (retention.c) --------------------- */

enum retain_verdict {
	VERDICT_LIVE,
	VERDICT_HELD,	/* by an audit hold */
	VERDICT_DEAD,	/* every device acknowledged it, or its time is over */
	VERDICT_ERASED, /* its account is */
};
/* A record of this shard, as of what is applied. `ttl_ms`: machine_ttl_ms(). */
enum retain_verdict machine_judge(struct machine *m, const struct survey_fact *f, uint64_t now_ms,
				  uint64_t ttl_ms);
uint64_t machine_ttl_ms(struct machine *m);
/* How long this one lives: its own time when that is the shorter one. */
uint64_t machine_ttl_of(const struct survey_fact *f, uint64_t ttl_ms);
/* Raised whenever less may go than before; commands name it. */
uint64_t machine_retain_epoch(struct machine *m);
/* A repeat of this send would still be answered with this record's ack. */
bool machine_remembers(struct machine *m, uint64_t account, uint32_t device, uint64_t id,
		       uint64_t offset);

/* ---- for the leader's fan-out (services/chat/fanout.c) --------------------------------------- */

/* Records of groups from *mark on may have to be told; none from *end on.  false: there
 * is nothing. */
bool machine_fanout(struct machine *m, uint64_t *mark, uint64_t *end);
/* Who gets the group's record at `offset`, ascending, with CHAT_LEAVES (services/chat/group.h) who gets
 * none behind it; at most 2 * CHAT_MEMBERS_MAX.  Right as long as the mark is not beyond
 * it. */
unsigned machine_group_members(struct machine *m, uint64_t group, uint64_t offset,
			       uint64_t *members);
/* The groups of an account, ascending, at most CHAT_GROUPS_MAX. */
unsigned machine_groups_of(struct machine *m, uint64_t account, uint64_t *groups);
/* How an account stands to another one: CONTACT_* (services/account/contact.h), its settings, and when its
 * last device left the screen (ms; 0: never, or not told). */
uint32_t machine_contact(struct machine *m, uint64_t account, uint64_t other, uint32_t *settings,
			 uint64_t *seen_ms);

/* ---- for the leader's wake-ups (push/consumer.c) ----------------------------------------- */

/* Records from *mark to *end may have somebody to wake, and *late devices wait for another
 * try.  false: there is nothing. */
bool machine_wake(struct machine *m, uint64_t *mark, uint64_t *end, uint64_t *late);
struct machine_sleeper {
	uint32_t device, unread; /* unread: as it was told when it was woken last */
	uint64_t registered_ms, woken_ms;
	uint64_t n;	  /* woken for, or given up, up to this number */
	uint64_t cursor;  /* acknowledged */
	uint8_t salt[16]; /* for the ids of its wake-ups */
};
/* Devices of an account that can be woken; how many. */
unsigned machine_sleepers(struct machine *m, uint64_t account,
			  struct machine_sleeper out[DEVICES_MAX]);
/* NULL: nowhere.  Good until the next look at a row. */
const uint8_t *machine_place(struct machine *m, uint64_t account, uint32_t device, uint32_t *len);
struct machine_late {
	uint64_t account, n, newest, since_ms; /* as in sleeper_told */
	uint32_t device, tries, unread;
};
/* All of them; cb looks at no row. */
int machine_late(struct machine *m, void (*cb)(void *arg, const struct machine_late *l), void *arg,
		 struct err *e);

/* ---- for the leader's way to the origin of media (media/cdn/origin.h) ------------------ */

void machine_media_todo(struct machine *m, struct media_todos *out);
bool machine_media_waits(struct machine *m, enum media_todo what, uint64_t place);

/* Last inbox number of an account, 0 when there is none or no account. */
uint64_t machine_inbox_end(struct machine *m, uint64_t account);
/* Highest inbox number a device has acknowledged. */
bool machine_device(struct machine *m, uint64_t account, uint32_t device, struct result *r);

#endif
