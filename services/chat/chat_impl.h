/* Rows of the state machine, and what its files (machine*.c) ask of each other. */
#ifndef QUIPU_SERVICES_CHAT_CHAT_IMPL_H
#define QUIPU_SERVICES_CHAT_CHAT_IMPL_H

#include "base/bytes.h"
#include "consensus/shard/fsm.h"

enum account_row {
	A_NEXT_DEVICE = 0, /* u32, next number to give */
	A_N_DEVICES = 4,   /* u32 */
	A_LAST_N = 8,	   /* u64, last inbox number */
	A_FLOOR = 16,	   /* u64, lowest cursor of its devices, or what is gone */
	A_CREATED = 24,	   /* u64, ms */
	A_LIST = 32,	   /* u32, device list epoch */
	A_FLAGS = 36,	   /* u32, ACCOUNT_*; from ACCOUNT_TRIMS on P_TRIMS when
			       somebody last looked what is gone of it */
	A_DEVICES = 40,	   /* DEVICES_MAX x u32, numbers, 0: free */
	ACCOUNT_ROW = 64,
};
#define ACCOUNT_HELD 1u	  /* audit hold: nothing of it goes */
#define ACCOUNT_ERASED 2u /* for good */
#define ACCOUNT_LISTED 4u /* has a signed device list */
#define ACCOUNT_PEOPLE 8u /* has a row that says whom it knows */
#define ACCOUNT_PUSH 16u  /* some device has a place where it can be woken */
#define ACCOUNT_TRIMS 8	  /* bits to shift */

enum device_row {
	D_CURSOR = 0,  /* u64, highest number acknowledged */
	D_CREATED = 8, /* u64, ms */
	D_EPOCH = 16,  /* u32, raised to revoke */
	D_FLAGS = 20,  /* u32, DEVICE_REMOVED */
	DEVICE_ROW = 24,
};
#define DEVICE_REMOVED 1u

enum dedupe_row { U_FLOOR = 0, U_COUNT = 8, U_SET = 16, DEDUPE_SLOT = 16 };

enum policy_row {
	P_EPOCH = 0,  /* u64, raised when less may go than before */
	P_TTL = 8,    /* u64, ms; 0: TTL_MAX_S */
	P_KEPT = 16,  /* u64, T_RECEIPT may have rows of records before this one */
	P_TRIMS = 24, /* u64, trims so far */
	POLICY_ROW = 32,
};

enum receipt_row {
	R_MID = 0,	/* 16 */
	R_LAMPORT = 16, /* u64s */
	R_STAMP = 24,
	R_TIME = 32,
	R_N = 40,
	RECEIPT_ROW = 48,
};

enum group_row {
	G_EPOCH = 0,	/* u32, gepoch */
	G_RULES = 4,	/* u32, GROUPRULES_* */
	G_LAST_N = 8,	/* u64, of the group's records */
	G_CREATED = 16, /* u64, ms */
	GROUP_ROW = 24,
};

/* Who gets what is a matter of offsets: a record goes to those who were members when
 * it was appended, however late it is fanned out.  Who left is kept until then. */
enum {
	GM_ACCOUNT = 0, /* u64 */
	GM_SINCE = 8,	/* u64, first offset that it gets << 8 | role */
	GM_UNTIL = 16,	/* u64, first that it does not; 0: a member */
	MEMBER_SIZE = 24,
};

enum fanout_row {
	F_MARK = 0, /* u64, what lies before it has arrived everywhere */
	F_END = 8,  /* u64, behind the last that has to; F_MARK: nothing waits */
	FANOUT_ROW = 16,
};

enum fanin_row {
	FI_OFFSET = 0, /* u64 */
	FI_MEMBER = 8, /* u64 */
	FI_EPOCH = 16, /* u64, of the history in which the source's offsets are so */
	FANIN_ROW = 24,
};

enum node_row {
	N_VERSION = 0,	  /* u64 */
	N_SINCE = 8,	  /* u64, ms: in this state since */
	N_DISK = 16,	  /* 16; zeros: not known yet */
	N_FORMER = 32,	  /* 16, the disk before it, which is never taken back */
	N_STATE = 48,	  /* u8, enum place_state */
	N_SUCCESSOR = 49, /* u8 */
	N_REPLACED = 50,  /* u8, 1: by NODE_REPLACE, ever */
	N_RACK = 56,	  /* 32, zeros behind it */
	N_ADDRESS = 88,	  /* 304, zeros behind it */
	NODE_ROW = 392,
};
_Static_assert(N_ADDRESS - N_RACK >= PLACE_RACK_MAX, "a rack fits");
_Static_assert(NODE_ROW - N_ADDRESS >= MEMBER_ADDRESS_MAX, "an address fits");

enum nodes_row {
	NS_EPOCH = 0,	 /* u64 */
	NS_FOUNDERS = 8, /* u64, bits by id */
	NODES_ROW = 16,
};

/* services/account/account_fsm.c */
/* Keys are big endian, so that rows of one account are neighbours in order.  12 */
unsigned machine_device_key(uint8_t key[12], uint64_t account, uint32_t device);
uint8_t *machine_account(struct machine *m, uint64_t account);
uint8_t *machine_device_row(struct machine *m, uint64_t account, uint32_t device);
/* As the commands of these names do: ST_. */
int machine_add_account(struct machine *m, uint64_t account);
int machine_add_device(struct machine *m, uint64_t account, struct result *r);
int machine_remove_device(struct machine *m, uint64_t account, uint32_t device);
int machine_apply_cursor(struct machine *m, const struct cmd *c);
/* After a device's cursor has changed. */
void machine_floor(struct machine *m, uint64_t account);

/* consensus/shard/fsm.c: what a command of a family is answered, beyond r->status: `n` bytes, copied; at most
 * one such answer for each command. */
void machine_reply(struct machine *m, struct result *r, const void *p, size_t n);

/* Families (consensus/shard/service.tbl).  apply sets r->status; malformed bytes are ST_BAD_REQUEST.
 * An error ends the replica: of the store, or ERR_VERSION.  query sets r->status,
 * appends what it answers to `out` and sets r->n_records to 1 where it did. */
#define X(NAME, number, name, level)                                                              \
	int machine_apply_##name(struct machine *m, const struct cmd *c, const uint8_t nonce[16], \
				 struct result *r, struct err *e);                                \
	int machine_query_##name(struct machine *m, const struct query *q, struct result *r,      \
				 struct buf *out, struct err *e);
#include "consensus/shard/service.tbl"
#undef X

/* services/account/auth_fsm.c: a device, or all of an account, is no more. */
void machine_auth_removed(struct machine *m, uint64_t account, uint32_t device);
void machine_auth_erased(struct machine *m, uint64_t account);
/* Identifies the inbox records of a previous owner of the account's phone number: they are
 * numbered up to *last_n and older than the returned Unix time, which is 0 if none exist. */
uint64_t machine_auth_since(struct machine *m, uint64_t account, uint64_t *last_n);

/* push/fsm.c: the record at `offset`, of this batch, is in the inbox of an account with
 * ACCOUNT_PUSH; a device is no more. */
void machine_wake_due(struct machine *m, uint64_t offset);
void machine_push_removed(struct machine *m, uint64_t account, uint32_t device);

/* Validates a stored Unix time that was at most horizon_ms ahead when it was written, such
 * as an expiry time or the state of a rate limit. Returns stored_ms, or 0 (long past) if it is
 * so far ahead that it must predate the correction of a clock. */
uint64_t machine_deadline(const struct machine *m, uint64_t stored_ms, uint64_t horizon_ms);

/* send.c */
bool machine_set_has(const uint8_t *row, uint64_t id, uint64_t *offset);
/* Lamport of the last record, those of this batch included. */
uint64_t machine_clock(const struct machine *m);
/* Computes the Lamport timestamp of the next record. `seen` comes from the client; `origin`
 * is the timestamp that another shard gave the same message, or 0.
 * Returns ST_OK, or ST_CLOCK with r->n set to the milliseconds until the Lamport ceiling
 * reaches `seen` (0 if it never will). */
int machine_stamp(struct machine *m, uint64_t seen, uint64_t origin, uint64_t *stamp,
		  struct result *r);
/* protocol.md 6.  To a group when `gepoch` is there. */
int machine_send(struct machine *m, const struct cmd_send *s, const uint32_t *gepoch,
		 const uint8_t nonce[16], struct result *r, struct err *e, int *st);

/* group_fsm.c: the checks of a group, then its next number. */
bool machine_group_is(struct machine *m, uint64_t group);
int machine_group_admit(struct machine *m, const struct cmd_send *s, uint32_t gepoch,
			struct result *r);
uint64_t machine_group_number(struct machine *m, uint64_t group);
/* Estimates the bytes of all copies of a record with a body of `body_len` bytes. */
uint64_t machine_group_copy_bytes(struct machine *m, uint64_t group, size_t body_len);
/* Appends the statement that a CHAT_LOST command reports about a member: its devices changed,
 * it was re-registered, or it was erased. Fails only if the group's row is corrupt. */
struct chat_copy;
int machine_group_lost(struct machine *m, uint64_t group, uint64_t account,
		       const struct chat_copy *lost, const uint8_t nonce[16], struct err *e);

/* group_copy.c */
int machine_apply_copy(struct machine *m, const struct cmd *c, const uint8_t nonce[16],
		       struct err *e, int *st);
int machine_apply_mark(struct machine *m, const struct cmd *c);
/* The record at `offset`, of this batch, is for others too. */
void machine_fanout_due(struct machine *m, uint64_t offset);
/* The same of an account here, for its groups' homes. Returns the record that it added to
 * the batch, or NULL if the account is in no group. */
struct record *machine_groups_tell(struct machine *m, uint64_t account, uint32_t list);

/* services/account/contact_fsm.c */
#define CONTACT_REQUEST 2u /* message flag: the recipient has not accepted the sender or group */
bool machine_contact_blocks(struct machine *m, uint64_t account, uint64_t other);
/* The account has a new owner; it is no more. */
void machine_contact_registered(struct machine *m, uint64_t account);
void machine_contact_erased(struct machine *m, uint64_t account);

/* media/fsm.c */
void machine_media_erased(struct machine *m, uint64_t account);
/* media/cdn/origin_fsm.c.  Its place there is given, or taken, by the state that its row has. */
static inline uint8_t *machine_media_row(struct machine *m, const uint8_t *id)
{
	uint32_t len;

	return row_get(m->store, T_MEDIA, id, MEDIA_ID, &len);
}
void machine_todo_put(struct machine *m, const uint8_t *id);
void machine_todo_del(struct machine *m, const uint8_t *id, enum media_place place);
void machine_origin_apply(struct machine *m, const struct media_cmd *x, struct result *r);
int machine_origin_query(struct machine *m, const struct query *q, struct result *r,
			 struct buf *out, struct err *e);

/* consensus/cluster/node_fsm.c */
int machine_apply_node(struct machine *m, const struct cmd_node *c, struct result *r);
void machine_query_nodes(struct machine *m, struct result *r, struct buf *out);

/* retention.c */
int machine_apply_retain(struct machine *m, const struct cmd *c, const uint8_t nonce[16]);
/* Value of a field of the policy row; 0: no row. */
uint64_t machine_policy(struct machine *m, enum policy_row field);
/* The answer to a repeated send whose record was trimmed; NULL: nothing is kept. */
const uint8_t *machine_receipt(struct machine *m, uint64_t account, uint32_t device, uint64_t id);
void machine_receipt_drop(struct machine *m, uint64_t account, uint32_t device, uint64_t id);
/* A mailbox that is full may be full of what is gone.  Raises A_FLOOR. */
int machine_floor_by_trim(struct machine *m, uint64_t account, struct err *e);

/* event.c: an event by the server in an account's inbox (class 7), about a device
 * or 0.  Its kind (a literal) stands where messages have their keys; `payload` is the
 * entry's or a literal.  No command makes more than COMMAND_RECORDS_MAX. */
void machine_event(struct machine *m, uint64_t account, uint32_t device, const char *kind,
		   const uint8_t nonce[16], const uint8_t *payload, uint32_t len);

/* services/keys/device_list.c: a device, or an account whose devices are gone, is no more. */
void machine_keys_removed(struct machine *m, uint64_t account, uint32_t device);
uint32_t machine_list_epoch(struct machine *m, uint64_t account); /* 0: no list */
void machine_keys_erased(struct machine *m, uint64_t account);
/* Do the keys of a send name the devices of the recipient's list?  ST_; the differences
 * are the reply. */
int machine_keys_admit(struct machine *m, const struct cmd_send *s, struct result *r);

#endif
