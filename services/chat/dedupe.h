/* The recent sends of each device, by which a shard recognizes retries. The enums give byte
 * offsets, followed by the row size. */
#ifndef QUIPU_SERVICES_CHAT_DEDUPE_H
#define QUIPU_SERVICES_CHAT_DEDUPE_H

#include "services/service.h"

#define TABLE "services/chat/dedupe.tbl"
#include "base/codec/schema_declare.inc"

/* T_DEDUPE: the recent sends in one lane of a device. Each has a send ID, seq << 1 | part. `seq` is
 * the sequence number. `part` is 0 for the message to the recipient, and 1 for the copy in the
 * sender's own inbox. */
enum dedupe_row {
	DEDUPE_FLOOR = 0,  /* u64, highest evicted seq; sends up to it can no longer be retried */
	DEDUPE_COUNT = 8,  /* u32, slots in use */
	DEDUPE_EPOCH = 12, /* u32, of the device */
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

#define DEDUPE_KEY 16

/* Returns the T_DEDUPE row that covers the send, or NULL. Sets `key` to the key that the row has or
 * must get, and *len to the length of an existing row. */
uint8_t *dedupe_row_get(struct fsm *m, const struct cmd_send *s, uint8_t key[DEDUPE_KEY],
			uint32_t *len);

/* Creates the empty row for which dedupe_row_get() has returned NULL, and sets *len. */
uint8_t *dedupe_row_create(struct fsm *m, const struct cmd_send *s, const uint8_t key[DEDUPE_KEY],
			   uint32_t *len);

/* Looks up the send ID `id` (see enum dedupe_row) in a T_DEDUPE row. If it is present, returns true
 * and sets *offset to the offset of its record. */
bool dedupe_row_find(const uint8_t *row, uint64_t id, uint64_t *offset);

/* Inserts (id, offset). The row doubles up to DEDUPE_SET_MAX slots. After that the smallest ID is
 * evicted, and its seq becomes the dedupe floor. A send at or below that floor might be a forgotten
 * duplicate, so it is rejected with ST_SETTLED. */
void dedupe_insert(struct fsm *m, const struct cmd_send *s, uint8_t *row, uint32_t len,
		   const uint8_t key[DEDUPE_KEY], uint64_t id, uint64_t offset);

/* Returns true if the send `id` is still among the device's recent sends that are kept for
 * deduplication, and its record is at `offset`. `id` is seq << 1 | part, from struct cmd_send:
 * `seq` is the device's send counter, and `part` is 0 for the message to the recipient, or 1 for
 * the copy in the sender's own inbox. */
bool dedupe_contains(struct fsm *m, uint64_t account, uint32_t device, uint64_t id,
		     uint64_t offset);

/* Builds the key of a T_DEDUPE_RESULT row. */
void dedupe_result_key(uint8_t key[20], uint64_t account, uint32_t device, uint64_t send_id);

/* Returns the saved acknowledgement of a send whose record was trimmed, or NULL. */
const uint8_t *dedupe_result_find(struct fsm *m, uint64_t account, uint32_t device, uint64_t id);
void dedupe_result_delete(struct fsm *m, uint64_t account, uint32_t device, uint64_t id);

/* How T_DEDUPE follows a slot move. */
extern const struct table_rule dedupe_table_rule;

#endif
