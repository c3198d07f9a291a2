/* Encodes and decodes store operations. store_op.h describes the format. */
#include "client/store/store_op.h"
#include "base/cursor.h"
#include "base/proto/send_lane.h"
#include "base/proto/wire.h"

#include <string.h>

/* ---- encoding ---------------------------------------------------------------------------- */

static void encode_put(struct buf *b, const struct client_entry *e)
{
	buf_varint(b, e->id);
	buf_varint(b, e->seq);
	buf_varint(b, e->after);
	buf_varint(b, e->to);
	buf_varint(b, e->seen);
	buf_varint(b, e->composed_ms);
	buf_put(b, e->mid, sizeof e->mid);
	buf_u8(b, e->cls);
	buf_u8(b, e->original_cls);
	buf_lv(b, e->problem, strlen(e->problem));
	buf_u8(b, e->automatic);
	buf_varint(b, e->ttl);
	buf_varint(b, e->flags);
	buf_u8(b, e->encrypted);
	buf_lv(b, e->body, e->body_len);
}

static void encode_settle(struct buf *b, const struct client_settled *d)
{
	size_t n = d->problem ? strnlen(d->problem, STORE_PROBLEM_MAX - 1) : 0;

	buf_varint(b, d->id);
	buf_varint(b, d->to);
	buf_put(b, d->mid, sizeof d->mid);
	buf_u8(b, (uint8_t)d->outcome);
	buf_u8(b, d->dup);
	buf_varint(b, d->lamport);
	buf_varint(b, d->stamp);
	buf_varint(b, d->offset);
	buf_varint(b, d->time_ms);
	buf_varint(b, d->shard);
	buf_lv(b, d->problem, n);
}

static void encode_record(struct buf *b, const struct client_record *r)
{
	buf_varint(b, r->n);
	buf_varint(b, r->from);
	buf_varint(b, r->seq);
	buf_varint(b, r->lamport);
	buf_varint(b, r->stamp);
	buf_varint(b, r->time_ms);
	buf_varint(b, r->group);
	buf_varint(b, r->device);
	buf_varint(b, r->flags);
	buf_varint(b, r->ttl);
	buf_put(b, r->mid, sizeof r->mid);
	buf_u8(b, r->cls);
	buf_u8(b, (uint8_t)r->form);
	buf_lv(b, r->body, r->body_len);
}

static void encode_meta(struct buf *b, const struct client_meta *m)
{
	buf_varint(b, m->cursor);
	buf_varint(b, m->lamport);
	buf_varint(b, m->id);
	buf_varint(b, m->counter);
	buf_varint(b, m->session_ms);
	buf_varint(b, m->epoch);
	buf_u8(b, m->has_cursor);
	buf_u8(b, m->probe_due);
}

static void encode_envelope(struct buf *b, uint64_t id, const struct client_out_envelope *p)
{
	buf_varint(b, id);
	buf_varint(b, p->list_epoch);
	buf_varint(b, p->own_list_epoch);
	buf_lv(b, p->keys, p->keys_len);
	buf_lv(b, p->own_keys, p->own_keys_len);
	buf_lv(b, p->body, p->body_len);
}

static void encode_row(struct buf *b, const struct client_row *r)
{
	buf_u8(b, r->table);
	buf_varint(b, r->id);
	buf_varint(b, r->sub);
	buf_lv(b, r->value, r->len);
}

void store_encode(struct buf *b, const struct store_op *op)
{
	buf_u8(b, (uint8_t)op->kind);
	switch (op->kind) {
	case STORE_PUT:
		encode_put(b, &op->put);
		break;
	case STORE_SETTLE:
		encode_settle(b, &op->settle);
		break;
	case STORE_RECORD:
		encode_record(b, &op->record);
		break;
	case STORE_META:
		encode_meta(b, &op->meta);
		break;
	case STORE_ENVELOPE:
		encode_envelope(b, op->envelope.id, &op->envelope.p);
		break;
	case STORE_ROW:
		encode_row(b, &op->row);
		break;
	}
}

/* ---- decoding ---------------------------------------------------------------------------- */

static uint32_t read_varint32(struct cursor *c)
{
	uint64_t v = cursor_varint(c);

	c->bad |= v > UINT32_MAX;
	return (uint32_t)v;
}

static void read_mid(struct cursor *c, uint8_t out[16])
{
	const uint8_t *p = cursor_bytes(c, 16);

	if (p)
		memcpy(out, p, 16);
}

static bool read_bool(struct cursor *c)
{
	uint8_t v = cursor_u8(c);

	c->bad |= v > 1;
	return v;
}

static void read_bytes(struct cursor *c, size_t max, const uint8_t **p, uint32_t *n)
{
	size_t len;

	*p = cursor_lv(c, max, &len);
	*n = (uint32_t)len;
}

static void decode_put(struct cursor *c, struct client_entry *e)
{
	const uint8_t *problem;
	size_t n;

	e->id = cursor_varint(c);
	e->seq = cursor_varint(c);
	e->after = cursor_varint(c);
	e->to = cursor_varint(c);
	e->seen = cursor_varint(c);
	e->composed_ms = cursor_varint(c);
	read_mid(c, e->mid);
	e->cls = cursor_u8(c);
	e->original_cls = cursor_u8(c);
	problem = cursor_lv(c, sizeof e->problem - 1, &n);
	if (problem && n)
		memcpy(e->problem, problem, n);
	c->bad |= strlen(e->problem) != n;
	e->automatic = read_bool(c);
	e->ttl = read_varint32(c);
	e->flags = read_varint32(c);
	e->encrypted = read_bool(c);
	read_bytes(c, e->encrypted ? CLIENT_ENCRYPTED_MAX : CLIENT_BODY_MAX, &e->body,
		   &e->body_len);
	c->bad |= e->id == 0;
}

static void decode_settle(struct cursor *c, struct store_op *op)
{
	struct client_settled *d = &op->settle;
	const uint8_t *p;
	size_t n;

	d->id = cursor_varint(c);
	d->to = cursor_varint(c);
	read_mid(c, d->mid);
	d->outcome = cursor_u8(c);
	d->dup = read_bool(c);
	d->lamport = cursor_varint(c);
	d->stamp = cursor_varint(c);
	d->offset = cursor_varint(c);
	d->time_ms = cursor_varint(c);
	d->shard = read_varint32(c);
	p = cursor_lv(c, STORE_PROBLEM_MAX - 1, &n);
	if (p && n) {
		memcpy(op->problem, p, n);
		d->problem = op->problem;
	}
	c->bad |= d->outcome != CLIENT_ACKED && d->outcome != CLIENT_REJECTED;
}

static void decode_record(struct cursor *c, struct client_record *r)
{
	r->n = cursor_varint(c);
	r->from = cursor_varint(c);
	r->seq = cursor_varint(c);
	r->lamport = cursor_varint(c);
	r->stamp = cursor_varint(c);
	r->time_ms = cursor_varint(c);
	r->group = cursor_varint(c);
	r->device = read_varint32(c);
	r->flags = read_varint32(c);
	r->ttl = read_varint32(c);
	read_mid(c, r->mid);
	r->cls = cursor_u8(c);
	r->form = cursor_u8(c);
	c->bad |= r->form > CLIENT_UNREADABLE;
	read_bytes(c, CLIENT_ENCRYPTED_MAX, &r->body, &r->body_len);
}

static void decode_meta(struct cursor *c, struct client_meta *m)
{
	m->cursor = cursor_varint(c);
	m->lamport = cursor_varint(c);
	m->id = cursor_varint(c);
	m->counter = cursor_varint(c);
	m->session_ms = cursor_varint(c);
	m->epoch = read_varint32(c);
	m->has_cursor = read_bool(c);
	m->probe_due = read_bool(c);
}

static void decode_envelope(struct cursor *c, struct store_op *op)
{
	struct client_out_envelope *p = &op->envelope.p;

	op->envelope.id = cursor_varint(c);
	p->list_epoch = read_varint32(c);
	p->own_list_epoch = read_varint32(c);
	read_bytes(c, CLIENT_KEYS_MAX, &p->keys, &p->keys_len);
	read_bytes(c, CLIENT_KEYS_MAX, &p->own_keys, &p->own_keys_len);
	read_bytes(c, CLIENT_BODY_MAX, &p->body, &p->body_len);
}

static void decode_row(struct cursor *c, struct client_row *r)
{
	r->table = cursor_u8(c);
	r->id = cursor_varint(c);
	r->sub = read_varint32(c);
	read_bytes(c, CLIENT_ROW_MAX, &r->value, &r->len);
}

bool store_decode(struct store_op *op, const void *p, size_t n)
{
	struct cursor c = cursor_of(p, n);

	memset(op, 0, sizeof *op);
	op->kind = cursor_u8(&c);
	switch (op->kind) {
	case STORE_PUT:
		decode_put(&c, &op->put);
		break;
	case STORE_SETTLE:
		decode_settle(&c, op);
		break;
	case STORE_RECORD:
		decode_record(&c, &op->record);
		break;
	case STORE_META:
		decode_meta(&c, &op->meta);
		break;
	case STORE_ENVELOPE:
		decode_envelope(&c, op);
		break;
	case STORE_ROW:
		decode_row(&c, &op->row);
		break;
	default:
		return false;
	}
	return cursor_done(&c);
}

/* ---- counters ---------------------------------------------------------------------------- */

static void advance_clock(struct client_meta *m, uint64_t lamport, uint64_t stamp)
{
	uint64_t observed = lamport > stamp ? lamport : stamp;

	/* As in the engine, ignore values that would exceed the range of the wire format. */
	if (observed && observed >= m->lamport && observed < WIRE_U_MAX)
		m->lamport = observed + 1;
}

void store_update_meta(struct client_meta *m, const struct store_op *op)
{
	if (op->kind == STORE_META) {
		*m = op->meta;
	} else if (op->kind == STORE_PUT) {
		if (op->put.id > m->id)
			m->id = op->put.id;
		if (seq_counter(op->put.seq) > m->counter) {
			m->counter = seq_counter(op->put.seq);
			m->probe_due = false;
		}
	} else if (op->kind == STORE_SETTLE) {
		advance_clock(m, op->settle.lamport, op->settle.stamp);
	} else if (op->kind == STORE_RECORD) {
		advance_clock(m, op->record.lamport, op->record.stamp);
		/* A record whose decryption was deferred may be behind the cursor. */
		if (op->record.n > m->cursor)
			m->cursor = op->record.n;
	}
}
