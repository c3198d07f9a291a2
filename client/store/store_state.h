/* What both stores share: the calls of client/store/store.h as bytes, and what they add
 * up to.  Little endian; a varint is LEB128, lv is a varint length and bytes.
 *
 *   kind u8, then
 *   1 PUT      seq after to seen composed_ms varint, mid 16, cls u8, void_of u8,
 *              ttl flags varint, body lv
 *   2 SETTLE   seq to varint, mid 16, outcome u8, dup u8, lamport stamp offset
 *              time_ms shard varint, problem lv (empty: none)
 *   3 RECORD   n from seq lamport stamp time_ms group device flags ttl varint,
 *              mid 16, cls u8, body lv
 *   4 META     cursor lamport seq epoch varint, known u8
 *   5          (store_file.h: a mark)
 *   6 PUT      as 1, the body is sealed
 *   7 RECORD   as 3, the body is sealed
 *   8 RECORD   as 3, it could not be read: the body is empty
 *   9 PARCEL   seq list ownlist varint, keys own body lv
 *  10 ROW      table u8, id sub varint, value lv (empty: the row is gone)
 *  11 BATCH    ops that are there all or not at all, each after its length, u32
 *  12 FORGET   n seq varint, one of them 0: nothing is kept of that record, or of that
 *              send, which is settled
 */
#ifndef QUIPU_CLIENT_STORE_STORE_STATE_H
#define QUIPU_CLIENT_STORE_STORE_STATE_H

#include "base/buf.h"
#include "base/list.h"
#include "base/map.h"
#include "client/store/key_rows.h"
#include "client/store/store.h"

#include <stddef.h>

enum store_op_kind {
	STORE_PUT = 1,
	STORE_SETTLE,
	STORE_RECORD,
	STORE_META,
	/* In the file only; a struct store_op says PUT and RECORD, and what they are: */
	STORE_PUT_SEALED = 6,
	STORE_RECORD_SEALED,
	STORE_RECORD_UNREADABLE,
	STORE_PARCEL,
	STORE_ROW,
	STORE_BATCH, /* store_each() takes it apart */
	STORE_FORGET,
};

#define STORE_PROBLEM_MAX 32
/* A batch of a content and the sessions of all devices that it is for. */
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
			struct client_parcel p;
		} parcel;
		struct client_row row;
		struct {
			uint64_t n, seq;
		} forget;
	};
	char problem[STORE_PROBLEM_MAX]; /* what settle.problem points to */
	uint64_t at;			 /* of its record in a file */
};

void store_encode_put(struct buf *b, const struct client_entry *e);
void store_encode_settle(struct buf *b, const struct client_settled *d);
void store_encode_record(struct buf *b, const struct client_record *r);
void store_encode_meta(struct buf *b, const struct client_meta *m);
void store_encode_parcel(struct buf *b, uint64_t seq, const struct client_parcel *p);
void store_encode_row(struct buf *b, const struct client_row *r);
void store_encode_forget(struct buf *b, uint64_t n, uint64_t seq);
/* The begin of a batch, then ops, each between these two. */
void store_batch_open(struct buf *b);
size_t store_batch_op(struct buf *b);		    /* before each encode */
void store_batch_op_done(struct buf *b, size_t at); /* after it */

/* All n bytes are one op, or a batch of them: `op` is called for each and returns false
 * to stop.  Borrows bodies.  1: stopped; ERR_FORMAT */
int store_each(const void *p, size_t n, bool (*op)(void *arg, const struct store_op *op), void *arg,
	       uint64_t at, struct err *e);

/* The sum of ops: meta and the entries that are not settled. */
struct store_state {
	struct client_meta meta;
	struct map entries; /* seq -> struct store_entry */
	struct list order;  /* as they were first put */
	struct keyrows rows;
	uint64_t dead;		     /* bytes of ops that later ones took the place of */
	struct map gone_n, gone_seq; /* what was forgotten, as keys */
};
/* Is there something that was forgotten, and is written somewhere still? */
static inline bool store_state_forgot(const struct store_state *s)
{
	return s->gone_n.len || s->gone_seq.len;
}
/* What was sent to the own devices alone is of no use here once it has arrived. */
static inline bool store_passes(const struct client_entry *e)
{
	return e->cls == 6;
}
void store_state_init(struct store_state *s);
void store_state_release(struct store_state *s);
void store_state_apply(struct store_state *s, const struct store_op *op);
/* Meta and entries are no longer needed; the rows stay. */
void store_state_forget(struct store_state *s);
/* The `load` of client/store/store.h. */
void store_state_load(const struct store_state *s, struct client_meta *m,
		      void (*entry)(void *arg, const struct client_entry *e), void *arg);

#endif
