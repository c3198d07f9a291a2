/* Rows of the state machine, and what its files (machine*.c) ask of each other. */
#ifndef QUIPU_SERVICES_CHAT_CHAT_IMPL_H
#define QUIPU_SERVICES_CHAT_CHAT_IMPL_H

#include "services/account/account_fsm.h"
#include "services/chat/chat_fsm.h"

enum dedupe_row { U_FLOOR = 0, U_COUNT = 8, U_SET = 16, DEDUPE_SLOT = 16 };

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

/* Identifies the inbox records of a previous owner of the account's phone number: they are
 * numbered up to *last_n and older than the returned Unix time, which is 0 if none exist. */
uint64_t machine_auth_since(struct machine *m, uint64_t account, uint64_t *last_n);

/* send.c */
bool machine_set_has(const uint8_t *row, uint64_t id, uint64_t *offset);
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

/* Executes QUERY_ACCOUNT or QUERY_PAGE, with the contract of service_ops.query. */
int inbox_query(struct machine *m, const struct query *q, struct result *r, struct buf *records,
		struct err *e);

extern const struct fsm_retention_ops chat_retention;

/* retention.c */
int machine_apply_retain(struct machine *m, const struct cmd *c, const uint8_t nonce[16]);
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

uint32_t machine_list_epoch(struct machine *m, uint64_t account); /* 0: no list */
/* Do the keys of a send name the devices of the recipient's list?  ST_; the differences
 * are the reply. */
int machine_keys_admit(struct machine *m, const struct cmd_send *s, struct result *r);

#endif
