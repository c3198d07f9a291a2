/* The encoding of the arguments of store operations (store.h). The device database uses it for
 * outbox entries and counters, the session manager for deferred envelopes, and the in-memory store
 * for its unsynced writes.
 *
 * An operation is a kind byte followed by its fields. Fields are LEB128 varints unless marked;
 * "lv" is a varint length followed by bytes. The structs in store.h explain the fields.
 *
 *   1 PUT       id, seq, after, to, seen, composed_ms, mid (16), cls u8, original_cls u8,
 *               problem lv, automatic u8, ttl, flags, encrypted u8, body lv
 *   2 SETTLE    id, to, mid (16), outcome u8, dup u8, lamport, stamp, offset, time_ms, shard,
 *               problem lv
 *   3 RECORD    n, from, seq, lamport, stamp, time_ms, group, device, flags, ttl, mid (16),
 *               cls u8, form u8, body lv
 *   4 META      cursor, lamport, id, counter, session_ms, epoch, has_cursor u8, probe_due u8
 *   5 ENVELOPE  id, list_epoch, own_list_epoch, keys lv, own_keys lv, body lv
 *   6 ROW       table u8, id, sub, value lv (empty deletes the row) */
#ifndef QUIPU_CLIENT_STORE_STORE_OP_H
#define QUIPU_CLIENT_STORE_STORE_OP_H

#include "base/buf.h"
#include "client/store/store.h"

enum store_op_kind {
	STORE_PUT = 1,
	STORE_SETTLE,
	STORE_RECORD,
	STORE_META,
	STORE_ENVELOPE,
	STORE_ROW,
};

#define STORE_PROBLEM_MAX 32

struct store_op {
	enum store_op_kind kind;
	union {
		struct client_entry put;
		struct client_settled settle;
		struct client_record record;
		struct client_meta meta;
		struct {
			uint64_t id;
			struct client_out_envelope p;
		} envelope;
		struct client_row row;
	};
	char problem[STORE_PROBLEM_MAX]; /* storage for a decoded settle.problem */
};

void store_encode(struct buf *b, const struct store_op *op);

/* Returns false if the input is malformed. Bodies point into the input. */
bool store_decode(struct store_op *op, const void *p, size_t n);

/* Applies the effect of an operation on the counters, as store.h specifies it. */
void store_update_meta(struct client_meta *m, const struct store_op *op);

#endif
