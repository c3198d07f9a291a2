/* Row layouts of the chat state, and the functions that the files of services/ share.
 *
 * The enums give byte offsets, followed by the row size. A function that takes a struct err
 * returns 0 or a store error, and reports the command's status separately. */
#ifndef QUIPU_SERVICES_CHAT_CHAT_IMPL_H
#define QUIPU_SERVICES_CHAT_CHAT_IMPL_H

#include "services/account/account_fsm.h"
#include "services/chat/chat_fsm.h"
#include "services/chat/group.h"

/* T_DEDUPE: the recent sends in one lane of a device. Each has a send ID, seq << 1 | part. `seq` is
 * the sequence number. `part` is 0 for the message to the recipient, and 1 for the copy in the
 * sender's own inbox. */
enum dedupe_row {
	DEDUPE_FLOOR = 0,  /* u64, highest evicted seq; sends up to it can no longer be retried */
	DEDUPE_COUNT = 8,  /* u32, slots in use */
	DEDUPE_SLOTS = 16, /* ascending slots: send ID (u64), record offset (u64) */
	DEDUPE_SLOT_SIZE = 16,
};

/* Set in place of an offset, together with a shard number, for a send that another shard stored. */
#define DEDUPE_ELSEWHERE (1ull << 63)

/* T_DEDUPE_RESULT: a stored struct dedupe_result. */
enum dedupe_result_row {
	R_MID = 0,	/* 16 bytes, message ID */
	R_LAMPORT = 16, /* u64, Lamport timestamp of the message */
	R_STAMP = 24,	/* u64, Lamport timestamp of the record */
	R_TIME = 32,	/* u64, Unix ms */
	R_N = 40,	/* u64, inbox sequence number */
	DEDUPE_RESULT_ROW = 48,
};

enum group_row {
	G_EPOCH = 0,	/* u32, group epoch */
	G_RULES = 4,	/* u32, GROUPRULES_* */
	G_LAST_N = 8,	/* u64, sequence number of the group's latest record */
	G_CREATED = 16, /* u64, Unix ms */
	GROUP_ROW = 24,
};

enum fanout_row {
	FANOUT_COMMITTED = 0, /* u64, all records before this offset have been copied */
	FANOUT_END = 8,	      /* u64, offset after the last record that needs copies */
	FANOUT_ROW = 16,
};

/* Returns the number of the last inbox record before the latest registration, or 0. Records up to
 * that number may belong to a previous owner of the account's phone number. */
uint64_t auth_previous_owner_end(struct fsm *m, uint64_t account);

/* Builds the key of the T_DEDUPE row that covers `seq`, and returns its length. */
#define DEDUPE_KEY 16
unsigned dedupe_key(uint8_t key[DEDUPE_KEY], uint64_t account, uint32_t device, uint64_t seq);
/* Looks up the send ID `id` (see enum dedupe_row) in a T_DEDUPE row. If it is present, returns true
 * and sets *offset to the offset of its record. */
bool dedupe_row_find(const uint8_t *row, uint64_t id, uint64_t *offset);
/* Computes the Lamport timestamp of the next record. `seen` comes from the client; `origin`
 * is the timestamp that another shard gave the same message, or 0.
 * Returns ST_OK, or ST_CLOCK if `seen` is too high. The limit rises with time, and *retry_ms is
 * then the milliseconds until it reaches `seen` (0 if it never will). */
int chat_next_timestamp(struct fsm *m, uint64_t seen, uint64_t origin, uint64_t *stamp,
			uint64_t *retry_ms);

/* Applies a send. *r starts as zeros. */
int chat_apply_send(struct fsm *m, const struct cmd_send *s, const uint8_t nonce[16],
		    struct send_result *r, struct err *e);

/* Returns the shard that owned `key` when the cluster was created. The key's rows must be in this
 * shard. */
uint32_t chat_initial_shard(struct fsm *m, uint64_t key);

bool chat_group_exists(struct fsm *m, uint64_t group);

/* Checks the sender's membership, role and group epoch, and returns the status. */
int chat_group_check_send(struct fsm *m, const struct cmd_send *s, struct send_result *r);

/* Allocates the next sequence number of an existing group. */
uint64_t chat_group_next_sequence(struct fsm *m, uint64_t group);
/* Estimates the bytes of all copies of a record with a body of `body_len` bytes. */
uint64_t chat_group_copy_bytes(struct fsm *m, uint64_t group, size_t body_len);

/* Appends the group change that a chat_notice reports about a member: its devices
 * changed, it was re-registered, or it was erased. Fails only if the group's row is corrupt. */
int chat_group_apply_notice(struct fsm *m, uint64_t group, const struct chat_notice_request *notice,
			    const uint8_t nonce[16], struct err *e);

/* Implement service_ops.may_freeze and service_ops.drained. */
bool chat_fanout_keeps_up(struct fsm *m, uint64_t lag_ms);
bool chat_fanout_drained(struct fsm *m);

/* Schedules fan-out of the record at `offset`, which is in the current batch. */
void chat_schedule_fanout(struct fsm *m, uint64_t offset);

/* Appends a record that notifies the account's groups of a new device list, or of its erasure
 * if list_epoch is 0. Returns the record, or NULL if the account is in no group. */
struct record *chat_notify_groups(struct fsm *m, uint64_t account, uint32_t list_epoch);

#define CONTACT_REQUEST 2u /* message flag: the recipient has not accepted the sender or group */
/* Returns true if `account` has blocked `other`. */
bool contact_is_blocked(struct fsm *m, uint64_t account, uint64_t other);

/* Resets the accepted contacts, profile and state of an account after a registration. */
void contact_reset_account(struct fsm *m, uint64_t account);

extern const struct fsm_retention_ops chat_retention;

/* Returns the saved acknowledgement of a send whose record was trimmed, or NULL. */
const uint8_t *dedupe_result_find(struct fsm *m, uint64_t account, uint32_t device, uint64_t id);
void dedupe_result_delete(struct fsm *m, uint64_t account, uint32_t device, uint64_t id);

/* Raises A_FLOOR past trimmed records, so that they no longer count as unacknowledged. */
int account_skip_trimmed(struct fsm *m, uint64_t account, struct err *e);

/* Appends a server event about `device` (or 0) to the inbox of an existing account. `kind`
 * becomes the record's headers. Both `kind` and `payload` must outlive the batch. */
void chat_append_event(struct fsm *m, uint64_t account, uint32_t device, const char *kind,
		       const uint8_t nonce[16], const uint8_t *payload, uint32_t len);

uint32_t device_list_epoch(struct fsm *m, uint64_t account); /* 0 if there is no list */
/* Checks that a send carries keys for exactly the recipient's listed devices, and returns the
 * status. On a mismatch, the result's data is a struct keys_mismatch. */
int device_list_check_send(struct fsm *m, const struct cmd_send *s);

#endif
