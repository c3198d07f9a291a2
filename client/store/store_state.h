/* The encoding of store operations (store.h), and the state that results from replaying them.
 * Both store implementations use it.
 *
 * An operation is a kind byte followed by its fields. Fields are LEB128 varints unless marked;
 * "lv" is a varint length followed by bytes. The structs in store.h explain the fields.
 *
 *    1 PUT       seq, after, to, seen, composed_ms, mid (16), cls u8, original_cls u8, ttl,
 *                flags, body lv
 *    2 SETTLE    seq, to, mid (16), outcome u8, dup u8, lamport, stamp, offset, time_ms,
 *                shard, problem lv
 *    3 RECORD    n, from, seq, lamport, stamp, time_ms, group, device, flags, ttl, mid (16),
 *                cls u8, body lv
 *    4 META      cursor, lamport, seq, epoch, has_cursor u8
 *    5           reserved for the close marker of store_file.h
 *    6 PUT       like 1, with an encrypted body
 *    7 RECORD    like 3, with an encrypted body
 *    8 RECORD    like 3, undecryptable, with an empty body
 *    9 ENVELOPE  seq, list_epoch, own_list_epoch, keys lv, own_keys lv, body lv
 *   10 ROW       table u8, id, sub, value lv (empty deletes the row)
 *   11 BATCH     the operations of a transaction, each after its length (u32, little-endian)
 *   12 ERASE     n, seq: an inbox record or a settled message; the other is 0 */
#ifndef QUIPU_CLIENT_STORE_STORE_STATE_H
#define QUIPU_CLIENT_STORE_STORE_STATE_H

#include "base/buf.h"
#include "base/list.h"
#include "base/map.h"
#include "base/proto/message_class.h"
#include "client/store/key_rows.h"
#include "client/store/store.h"

#include <stddef.h>

enum store_op_kind {
	STORE_PUT = 1,
	STORE_SETTLE,
	STORE_RECORD,
	STORE_META,
	/* The next three are decoded as STORE_PUT or STORE_RECORD. */
	STORE_PUT_ENCRYPTED = 6,
	STORE_RECORD_ENCRYPTED,
	STORE_RECORD_UNREADABLE,
	STORE_ENVELOPE,
	STORE_ROW,
	STORE_BATCH, /* store_each() yields its operations one by one */
	STORE_ERASE,
};

#define STORE_PROBLEM_MAX 32
/* Fits a transaction with one message and the sessions of all its recipient devices. */
#define STORE_OP_MAX (16 * CLIENT_ROW_MAX)

struct store_op {
	enum store_op_kind kind;
	union {
		struct client_entry put;
		struct client_settled settle;
		struct client_record record;
		struct client_meta meta;
		struct {
			uint64_t seq;
			struct client_out_envelope p;
		} envelope;
		struct client_row row;
		struct {
			uint64_t n, seq;
		} erase;
	};
	char problem[STORE_PROBLEM_MAX]; /* storage for settle.problem */
	uint64_t offset;		 /* file offset of the enclosing record */
};

void store_encode_put(struct buf *b, const struct client_entry *e);
void store_encode_settle(struct buf *b, const struct client_settled *d);
void store_encode_record(struct buf *b, const struct client_record *r);
void store_encode_meta(struct buf *b, const struct client_meta *m);
void store_encode_envelope(struct buf *b, uint64_t seq, const struct client_out_envelope *p);
void store_encode_row(struct buf *b, const struct client_row *r);
void store_encode_erase(struct buf *b, uint64_t n, uint64_t seq);

/* Starts a batch. Enclose each of its operations in the following two calls. */
void store_batch_open(struct buf *b);
size_t store_batch_op(struct buf *b);			/* reserves the length prefix */
void store_batch_op_done(struct buf *b, size_t offset); /* fills it in */

/* Decodes one operation other than a batch. Bodies point into the input. Returns 0 or
 * ERR_FORMAT. */
int store_decode(struct store_op *op, const void *p, size_t n, struct err *e);

/* Decodes one operation or batch and calls `op` for each operation. Bodies point into the
 * input. Returns 0, 1 if `op` returned false, or ERR_FORMAT. */
int store_each(const void *p, size_t n, bool (*op)(void *arg, const struct store_op *op), void *arg,
	       uint64_t offset, struct err *e);

/* Apply the effect of an operation on the counters, as store.h specifies it. */
void store_meta_on_put(struct client_meta *m, const struct client_entry *e);
void store_meta_on_settle(struct client_meta *m, const struct client_settled *d);
void store_meta_on_record(struct client_meta *m, const struct client_record *r);

/* The state that results from applying operations in order. */
struct store_state {
	struct client_meta meta;
	struct map entries; /* seq -> struct store_entry */
	struct list order;  /* entries in order of insertion */
	struct key_rows rows;
	uint64_t dead_bytes;		 /* bytes that compaction would reclaim */
	struct map erased_n, erased_seq; /* sets of erased records and messages */
};
/* Returns true if the log contains erased messages. */
static inline bool store_state_has_erased(const struct store_state *s)
{
	return s->erased_n.len || s->erased_seq.len;
}
/* Messages between the account's devices are not kept once they are settled. */
static inline bool store_entry_is_transient(const struct client_entry *e)
{
	return e->cls == CLASS_STATE;
}
void store_state_init(struct store_state *s);
void store_state_release(struct store_state *s);
void store_state_apply(struct store_state *s, const struct store_op *op);

/* Frees everything except the rows. */
void store_state_release_entries(struct store_state *s);

/* Implements the load() operation of store.h. */
void store_state_load(const struct store_state *s, struct client_meta *m,
		      void (*entry)(void *arg, const struct client_entry *e), void *arg);

#endif
