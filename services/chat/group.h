/* Chat groups (protocol.md 9; not to be taken for the raft groups of consensus/raft/raft_group.h): what
 * CMD_GROUP and QUERY_GROUP say, and how a group's records reach its members.
 *
 *	home shard      SEND, CHANGE -> a record of the group, in the group's order
 *	its leader      fanout.c reads them and has each member's shard told
 *	member's shard  COPY -> a record in each member's inbox, with the first one as
 *	                its origin; a high-water mark makes it exactly one
 *	home shard      MARK -> everything before it has arrived
 *
 * A device that its account lost goes the other way: the account's shard has a record
 * of it, and the homes of its groups are told by LOST.
 *
 * `cmd.account` is the group; a LOST has the account.  Bytes, little endian:
 *	SEND    1, gepoch varint, from u64, class u8, flags, ttl, seq, after, seen
 *	        varints, mid 16, body lv
 *	CHANGE  2, seen varint, key of the actor's device 32, the signed change lv
 *	COPY    3, source: shard, epoch, offset, Lamport; prev: offset varints, member u64;
 *	        sender u64, device, seq, after, flags, ttl varints, class, kind u8,
 *	        mid 16, members lv (u64 each), headers lv, body lv
 *	MARK    4, offset varint
 *	LOST    5, source and prev as in COPY, list epoch varint, groups lv (u64 each),
 *	        then the byte 1 if the account was re-registered (FEATURE_ISOLATION)
 * `prev` is the last that was sent to this shard before and has no answer yet; 0, 0:
 * all has.  `epoch` is the history's (consensus/cluster/feature.h): in another one the same offset may be
 * another record's. */
#ifndef QUIPU_SERVICES_CHAT_GROUP_H
#define QUIPU_SERVICES_CHAT_GROUP_H

#include "services/command.h"
#include "consensus/shard/fsm.h"

#define CHAT_ID (1ull << 63)	 /* group ids have it, accounts have not */
#define CHAT_LEAVES (1ull << 63) /* in COPY: this is the member's last record */
#define CHAT_MEMBERS_MAX 1024
#define CHAT_GROUPS_MAX 4096	      /* of an account, that hear of its lost devices */
#define CHAT_IGNORED_MAX 256	      /* of those, groups whose records the account drops */
#define CHAT_TOLD_MAX CHAT_GROUPS_MAX /* by one record; members, old and new, are fewer */
#define CHAT_CLASS_EVENT 7	      /* protocol.md 9: by the server */
/* Flags of deliveries that only apply can know (gateway/deliver.h). */
#define CHAT_FLAG_OWN 1u
#define CHAT_FLAG_POINTER 32u
/* Of a record without number, in an account's shard: it is for the homes of the account's
 * groups; `after` has the list epoch. */
#define CHAT_FLAG_LOST (1u << 16)
/* With CHAT_FLAG_LOST: the account was registered again without its PIN. */
#define CHAT_FLAG_REREGISTERED (1u << 20)
/* With CHAT_FLAG_LOST: notify only the group whose id is in the first 8 bytes of `mid`. */
#define CHAT_FLAG_ONE_GROUP (1u << 21)
/* Bytes of records that one command may make, and one batch. */
#define CHAT_RAW_MAX BATCH_EXTRA_BYTES_MAX
#define CHAT_RECORD_OVERHEAD FSM_RECORD_OVERHEAD /* of a copy, beside its body */

enum chat_op {
	CHAT_SEND = 1,
	CHAT_CHANGE = 2,
	CHAT_COPY = 3,
	CHAT_MARK = 4,
	CHAT_LOST = 5,
};

static inline bool chat_is(uint64_t id)
{
	return id & CHAT_ID;
}

/* A place in the stream of copies from one shard to another: it rises. */
struct chat_place {
	uint64_t offset, member; /* of the record in its shard; last one told */
};
static inline bool chat_before(struct chat_place a, struct chat_place b)
{
	return a.offset < b.offset || (a.offset == b.offset && a.member < b.member);
}

struct chat_copy {
	uint32_t source, epoch;
	uint64_t offset, lamport; /* of the first append */
	struct chat_place prev;
	uint64_t sender, seq, after;
	uint32_t device, flags, ttl;
	uint8_t cls, kind, mid[16];
	uint32_t list; /* LOST: list epoch without the device; 0: erased */
	/* u64 each, ascending without CHAT_LEAVES; LOST: groups */
	const uint8_t *members;
	uint32_t n_members;
	const uint8_t *headers, *body;
	uint32_t headers_len, body_len;
};

/* All of them clear `out`, which the command borrows. */
void chat_send_cmd(struct cmd *c, const struct cmd_send *s, uint32_t gepoch, struct buf *out);
struct chat_change {
	uint64_t seen;
	const uint8_t *key; /* 32, of the device that signed it */
	const uint8_t *bytes;
	size_t len;
};
void chat_change_cmd(struct cmd *c, uint64_t group, uint32_t device, const struct chat_change *ch,
		     struct buf *out);
void chat_copy_cmd(struct cmd *c, uint64_t group, const struct chat_copy *k, struct buf *out);
void chat_lost_cmd(struct cmd *c, uint64_t account, const struct chat_copy *k, struct buf *out);
void chat_mark_cmd(struct cmd *c, uint64_t offset, struct buf *out);

/* What a member may ask the home shard for. */
enum chat_question {
	CHAT_STATE = 1,	  /* epoch: gepoch, n: records, time_ms: since; records: the
			     state (base/proto/group_rules.h) */
	CHAT_CHANGES = 2, /* `from`: gepoch; records: lv of each signed change; empty: a
			     member's devices changed */
	CHAT_RECORD = 3,  /* `from`: offset, as a pointer has it; record_get_wire() */
};
#define CHAT_KEY 9
void chat_query(struct query *q, enum chat_question what, uint64_t group, uint64_t account);

enum chat_op chat_op(const struct cmd *c);
/* false: malformed. `s->to` is the group. */
bool chat_send_get(struct cmd_send *s, uint32_t *gepoch, const struct cmd *c);
bool chat_change_get(struct chat_change *ch, const struct cmd *c);
bool chat_copy_get(struct chat_copy *k, const struct cmd *c); /* LOST too */
bool chat_mark_get(uint64_t *offset, const struct cmd *c);

/* What copies make of themselves: records (0: it is none), and their bytes.  A leader
 * fills its batches by it. */
void chat_weight(const struct cmd *c, unsigned *records, uint32_t *bytes);

/* Headers of a copy: the group, where others have the keys of devices
 * (gateway/deliver.h): list 0, count 255, group u64. */
#define CHAT_HEADERS 10
void chat_headers(uint8_t out[CHAT_HEADERS], uint64_t group);
uint64_t chat_headers_group(const uint8_t *p, size_t n); /* 0: others */

#endif
