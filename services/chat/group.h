/* Commands and queries of the group chat service.
 *
 * A group lives in one shard, which orders its messages (SEND) and membership changes (CHANGE).
 * That shard's leader reads the new records (fanout.c) and proposes a COPY to each member's
 * shard, where a high-water mark discards duplicates. It then saves its progress with
 * FANOUT_OFFSET. ACCOUNT_NOTICE travels the opposite way, and informs an account's groups that
 * its devices changed or that it was erased.
 *
 * cmd.account is the group, except in ACCOUNT_NOTICE. cmd.bytes is the operation (u8)
 * followed by the fields below. Fixed-size integers are little-endian, and a varint is an unsigned
 * LEB128 integer. Three types are composite:
 *
 *   string   length in bytes (varint), followed by that many bytes
 *   ID list  a string that contains consecutive IDs (u64 each)
 *   source   the original record's shard (varint), cluster epoch (varint), offset (varint) and
 *            Lamport timestamp (varint), then prev.offset (varint) and prev.member (u64)
 *
 * The fields are described at struct chat_copy and struct chat_change.
 *
 *   SEND            group epoch (varint), sender (u64), class (u8), flags (varint), ttl (varint),
 *                   seq (varint), after (varint), seen (varint), message ID (16 bytes),
 *                   body (string)
 *   CHANGE          seen (varint), public key of the signing device (32 bytes),
 *                   signed change (string)
 *   COPY            original record (source), sender (u64), device (varint), seq (varint),
 *                   after (varint), flags (varint), ttl (varint), class (u8), kind (u8),
 *                   message ID (16 bytes), members (ID list), headers (string), body (string)
 *   FANOUT_OFFSET   offset (varint)
 *   ACCOUNT_NOTICE  original record (source), device list epoch (varint), groups (ID list),
 *                   re-registered (u8 with the value 1; present only after a re-registration)
 *
 * Once a slot has moved, COPY and ACCOUNT_NOTICE have CHAT_OP_ROUTED set in the operation, and the
 * slot table's epoch (varint) precedes the other fields. */
#ifndef QUIPU_SERVICES_CHAT_GROUP_H
#define QUIPU_SERVICES_CHAT_GROUP_H

#include "consensus/fsm/fsm.h"
#include "services/command.h"

#define CHAT_GROUP_BIT (1ull << 63) /* set in group IDs, clear in account IDs */
/* Fan-out sets this bit in a recipient's account ID if the record being copied is the last one that
 * the recipient receives as a member, because the record ends its membership. */
#define CHAT_LEAVES (1ull << 63)
#define CHAT_MEMBERS_MAX 1024
#define CHAT_GROUPS_MAX 4096		    /* groups tracked per account */
#define CHAT_IGNORED_MAX 256		    /* of those, groups whose records the account drops */
#define CHAT_RECIPIENTS_MAX CHAT_GROUPS_MAX /* fan-out recipients of one record */
/* Message flags that the state machine sets on copies (gateway/messaging/deliver.h). */
#define CHAT_FLAG_OWN 1u      /* the recipient is the sender */
#define CHAT_FLAG_POINTER 32u /* the body was left out; fetch it with CHAT_RECORD */
#define CHAT_FLAG_ACCEPT 64u  /* set by the sender, whose user consents to the conversation */
/* Marks a record that is in no inbox, and that fan-out turns into CHAT_ACCOUNT_NOTICE commands.
 * Its `after` field holds the device list epoch. */
#define CHAT_FLAG_NOTICE (1u << 16)
/* With CHAT_FLAG_NOTICE: the account was re-registered without its PIN. */
#define CHAT_FLAG_REREGISTERED (1u << 20)
/* With CHAT_FLAG_NOTICE: notify only the group whose ID is in the first 8 bytes of `mid`. */
#define CHAT_FLAG_ONE_GROUP (1u << 21)
/* Limit on the total size of the records that one COPY produces. */
#define CHAT_COPY_BYTES_MAX BATCH_EXTRA_BYTES_MAX
#define CHAT_RECORD_OVERHEAD FSM_RECORD_OVERHEAD /* bytes per copy, besides its body */

enum chat_op {
	CHAT_SEND = 1,
	CHAT_CHANGE = 2,
	CHAT_COPY = 3,
	CHAT_FANOUT_OFFSET = 4,
	CHAT_ACCOUNT_NOTICE = 5,
};
#define CHAT_OP_ROUTED 0x80

static inline bool chat_is_group(uint64_t id)
{
	return id & CHAT_GROUP_BIT;
}

/* A position in the ordered stream of copies from one shard to another. */
struct chat_position {
	/* `offset` locates a record in the source shard's log. A record's recipients are processed
	 * in ascending order of ID, and `member` is the ID of the last one processed at this
	 * position. For a notice, the recipients are groups. */
	uint64_t offset, member;
};
static inline bool chat_position_before(struct chat_position a, struct chat_position b)
{
	return a.offset < b.offset || (a.offset == b.offset && a.member < b.member);
}

/* The arguments of a COPY or an ACCOUNT_NOTICE. */
struct chat_copy {
	uint32_t source, epoch;	  /* source shard and cluster epoch */
	uint64_t offset, lamport; /* of the source record */
	/* The epoch of the slot table that routed this command and its predecessor, or 0 for the
	 * cluster's initial table. */
	uint32_t slot_epoch;
	/* `prev` is the position at which the preceding command from the source shard to the same
	 * destination shard ends. The destination returns ST_COPY_GAP if it has not reached that
	 * position yet. Both fields are 0 if no earlier command is outstanding. */
	struct chat_position prev;
	/* The following fields repeat those of the source record (log/record.h). */
	uint64_t sender;
	uint64_t seq, after; /* the sending device's sequence number, and that of its predecessor */
	uint32_t device, flags; /* the sending device; message flags */
	uint32_t ttl;		/* seconds */
	uint8_t cls, kind;	/* CLASS_*; the record kind */
	uint8_t mid[16];	/* message ID */
	uint32_t list_epoch;	/* notices: the new device list epoch, or 0 if erased */
	/* The recipients' IDs (u64 each), in ascending order when CHAT_LEAVES is ignored. For a
	 * notice, these are group IDs. */
	const uint8_t *members;
	uint32_t n_members;
	const uint8_t *headers, *body;
	uint32_t headers_len, body_len;
};

/* The chat_*_cmd() functions build a command. They clear `out` and encode into it, and the
 * command points into `out`. */
void chat_send_cmd(struct cmd *c, const struct cmd_send *s, uint32_t group_epoch, struct buf *out);
struct chat_change {
	uint64_t seen;	      /* the sender's Lamport clock */
	const uint8_t *key;   /* the signing device's 32-byte public key */
	const uint8_t *bytes; /* the signed change (base/proto/group_change.h) */
	size_t len;
};
void chat_change_cmd(struct cmd *c, uint64_t group, uint32_t device, const struct chat_change *ch,
		     struct buf *out);
void chat_copy_cmd(struct cmd *c, uint64_t group, const struct chat_copy *copy, struct buf *out);
void chat_notice_cmd(struct cmd *c, uint64_t account, const struct chat_copy *copy,
		     struct buf *out);
void chat_fanout_offset_cmd(struct cmd *c, uint64_t offset, struct buf *out);

/* Kinds of QUERY_GROUP. All return ST_NOT_FOUND unless the requester is a member. */
enum chat_query_kind {
	/* Returns the encoded state (base/proto/group_rules.h). Sets the result's epoch, n (the
	 * number of records) and time_ms (the creation time). */
	CHAT_STATE = 1,
	/* Returns length-prefixed signed changes, starting at group epoch query.from. */
	CHAT_CHANGES = 2,
	/* Returns the record at offset query.from, to resolve a CHAT_FLAG_POINTER copy. */
	CHAT_RECORD = 3,
};
#define CHAT_QUERY_KEY_LEN 9
/* Initializes a query about `group` on behalf of `account`. */
void chat_query(struct query *q, enum chat_query_kind kind, uint64_t group, uint64_t account);
/* Adds the record's Lamport timestamp to a CHAT_RECORD query, which then also finds a record that
 * was appended before the group moved. */
void chat_query_set_lamport(struct query *q, uint64_t lamport);

/* Returns the operation of a CMD_GROUP command without validating it, or 0 if it is empty. */
enum chat_op chat_op(const struct cmd *c);

/* The chat_*_get() functions decode a command, and return false if it is malformed. Their
 * output points into the command. Here, s->to is the group. */
bool chat_send_get(struct cmd_send *s, uint32_t *group_epoch, const struct cmd *c);
bool chat_change_get(struct chat_change *ch, const struct cmd *c);
bool chat_copy_get(struct chat_copy *copy, const struct cmd *c); /* also decodes notices */
bool chat_fanout_offset_get(uint64_t *offset, const struct cmd *c);

/* Computes the number and total size of the records that a copy or notice produces. Both are 0
 * for other commands. */
void chat_copy_cost(const struct cmd *c, unsigned *records, uint32_t *bytes);

/* The headers of a copy carry the group ID instead of per-device keys
 * (gateway/messaging/deliver.h): marker (2 bytes, 0 and 255), group ID (u64), Unix time of the
 * original in ms (u64). */
#define CHAT_HEADERS 18
void chat_headers(uint8_t out[CHAT_HEADERS], uint64_t group, uint64_t time_ms);
/* Returns the group ID, or 0 if these are not the headers of a copy. */
uint64_t chat_headers_group(const uint8_t *p, size_t n);

#endif
