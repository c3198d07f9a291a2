/* Encodes, decodes and replays device store operations. store_state.h describes the format. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/cursor.h"
#include "base/proto/wire.h"
#include "client/store/store_state.h"

#include <stdlib.h>
#include <string.h>

/* ---- encoding and decoding --------------------------------------------------------------- */

void store_encode_put(struct buf *b, const struct client_entry *e)
{
	buf_u8(b, e->encrypted ? STORE_PUT_ENCRYPTED : STORE_PUT);
	buf_varint(b, e->seq);
	buf_varint(b, e->after);
	buf_varint(b, e->to);
	buf_varint(b, e->seen);
	buf_varint(b, e->composed_ms);
	buf_put(b, e->mid, sizeof e->mid);
	buf_u8(b, e->cls);
	buf_u8(b, e->original_cls);
	buf_varint(b, e->ttl);
	buf_varint(b, e->flags);
	buf_lv(b, e->body, e->body_len);
}

void store_encode_settle(struct buf *b, const struct client_settled *d)
{
	size_t n = d->problem ? strnlen(d->problem, STORE_PROBLEM_MAX - 1) : 0;

	buf_u8(b, STORE_SETTLE);
	buf_varint(b, d->seq);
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

void store_encode_record(struct buf *b, const struct client_record *r)
{
	buf_u8(b, r->form == CLIENT_ENCRYPTED  ? STORE_RECORD_ENCRYPTED :
		  r->form == CLIENT_UNREADABLE ? STORE_RECORD_UNREADABLE :
						 STORE_RECORD);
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
	buf_lv(b, r->body, r->body_len);
}

void store_encode_meta(struct buf *b, const struct client_meta *m)
{
	buf_u8(b, STORE_META);
	buf_varint(b, m->cursor);
	buf_varint(b, m->lamport);
	buf_varint(b, m->seq);
	buf_varint(b, m->epoch);
	buf_u8(b, m->has_cursor);
}

void store_encode_envelope(struct buf *b, uint64_t seq, const struct client_out_envelope *p)
{
	buf_u8(b, STORE_ENVELOPE);
	buf_varint(b, seq);
	buf_varint(b, p->list_epoch);
	buf_varint(b, p->own_list_epoch);
	buf_lv(b, p->keys, p->keys_len);
	buf_lv(b, p->own_keys, p->own_keys_len);
	buf_lv(b, p->body, p->body_len);
}

void store_encode_row(struct buf *b, const struct client_row *r)
{
	buf_u8(b, STORE_ROW);
	buf_u8(b, r->table);
	buf_varint(b, r->id);
	buf_varint(b, r->sub);
	buf_lv(b, r->value, r->len);
}

void store_encode_erase(struct buf *b, uint64_t n, uint64_t seq)
{
	buf_u8(b, STORE_ERASE);
	buf_varint(b, n);
	buf_varint(b, seq);
}

void store_batch_open(struct buf *b)
{
	buf_u8(b, STORE_BATCH);
}

size_t store_batch_op(struct buf *b)
{
	size_t offset = b->len;

	buf_u32(b, 0);
	return offset;
}

void store_batch_op_done(struct buf *b, size_t offset)
{
	put_u32(b->data + offset, (uint32_t)(b->len - offset - 4));
}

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
	e->seq = cursor_varint(c);
	e->after = cursor_varint(c);
	e->to = cursor_varint(c);
	e->seen = cursor_varint(c);
	e->composed_ms = cursor_varint(c);
	read_mid(c, e->mid);
	e->cls = cursor_u8(c);
	e->original_cls = cursor_u8(c);
	e->ttl = read_varint32(c);
	e->flags = read_varint32(c);
	read_bytes(c, e->encrypted ? CLIENT_ENCRYPTED_MAX : CLIENT_BODY_MAX, &e->body,
		   &e->body_len);
	c->bad |= e->seq == 0;
}

static void decode_settle(struct cursor *c, struct store_op *op)
{
	struct client_settled *d = &op->settle;
	const uint8_t *p;
	size_t n;

	d->seq = cursor_varint(c);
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
	read_bytes(c, r->form == CLIENT_ENCRYPTED ? CLIENT_ENCRYPTED_MAX : CLIENT_BODY_MAX,
		   &r->body, &r->body_len);
}

static void decode_envelope(struct cursor *c, struct store_op *op)
{
	struct client_out_envelope *p = &op->envelope.p;

	op->envelope.seq = cursor_varint(c);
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

int store_decode(struct store_op *op, const void *p, size_t n, struct err *e)
{
	struct cursor c = cursor_of(p, n);
	unsigned kind = cursor_u8(&c);

	memset(op, 0, sizeof *op);
	op->kind = kind;
	switch (kind) {
	case STORE_PUT:
	case STORE_PUT_ENCRYPTED:
		op->kind = STORE_PUT;
		op->put.encrypted = kind == STORE_PUT_ENCRYPTED;
		decode_put(&c, &op->put);
		break;
	case STORE_SETTLE:
		decode_settle(&c, op);
		break;
	case STORE_RECORD:
	case STORE_RECORD_ENCRYPTED:
	case STORE_RECORD_UNREADABLE:
		op->kind = STORE_RECORD;
		op->record.form = kind == STORE_RECORD		 ? CLIENT_PLAIN :
				  kind == STORE_RECORD_ENCRYPTED ? CLIENT_ENCRYPTED :
								   CLIENT_UNREADABLE;
		decode_record(&c, &op->record);
		break;
	case STORE_META:
		op->meta.cursor = cursor_varint(&c);
		op->meta.lamport = cursor_varint(&c);
		op->meta.seq = cursor_varint(&c);
		op->meta.epoch = read_varint32(&c);
		op->meta.has_cursor = read_bool(&c);
		break;
	case STORE_ENVELOPE:
		decode_envelope(&c, op);
		break;
	case STORE_ROW:
		decode_row(&c, &op->row);
		break;
	case STORE_ERASE:
		op->erase.n = cursor_varint(&c);
		op->erase.seq = cursor_varint(&c);
		c.bad |= !op->erase.n == !op->erase.seq;
		break;
	default:
		return err_set(e, ERR_FORMAT, "cannot decode store operation: unknown kind %u",
			       kind);
	}
	if (!cursor_done(&c))
		return err_set(e, ERR_FORMAT,
			       "cannot decode store operation of kind %u: malformed fields", kind);
	return 0;
}

static int each_in_batch(struct cursor c, bool (*op)(void *arg, const struct store_op *op),
			 void *arg, uint64_t offset, struct err *e)
{
	struct store_op o;
	int rv = 0;

	cursor_u8(&c);
	while (rv == 0 && !cursor_done(&c)) {
		uint32_t len = cursor_u32(&c);
		const uint8_t *p = cursor_bytes(&c, len);

		if (!p)
			return err_set(
				e, ERR_FORMAT,
				"cannot decode store transaction: an operation is truncated");
		rv = store_decode(&o, p, len, e);
		o.offset = offset;
		if (rv == 0 && !op(arg, &o))
			rv = 1;
	}
	return rv;
}

int store_each(const void *p, size_t n, bool (*op)(void *arg, const struct store_op *op), void *arg,
	       uint64_t offset, struct err *e)
{
	struct store_op o;
	int rv;

	if (n && *(const uint8_t *)p == STORE_BATCH)
		return each_in_batch(cursor_of(p, n), op, arg, offset, e);
	rv = store_decode(&o, p, n, e);
	o.offset = offset;
	return rv ? rv : !op(arg, &o);
}

/* ---- counters ---------------------------------------------------------------------------- */

static void advance_clock(struct client_meta *m, uint64_t lamport, uint64_t stamp)
{
	uint64_t observed = lamport > stamp ? lamport : stamp;

	/* As in the engine, ignore values that would exceed the range of the wire format. */
	if (observed && observed >= m->lamport && observed < WIRE_U_MAX)
		m->lamport = observed + 1;
}

void store_meta_on_put(struct client_meta *m, const struct client_entry *e)
{
	if (e->seq > m->seq)
		m->seq = e->seq;
}

void store_meta_on_settle(struct client_meta *m, const struct client_settled *d)
{
	advance_clock(m, d->lamport, d->stamp);
}

void store_meta_on_record(struct client_meta *m, const struct client_record *r)
{
	advance_clock(m, r->lamport, r->stamp);
	/* A record whose decryption was deferred may be behind the cursor. */
	if (r->n > m->cursor)
		m->cursor = r->n;
}

/* ---- replay ------------------------------------------------------------------------------ */

struct store_entry {
	struct list link;
	struct client_entry e;
	uint8_t body[];
};

void store_state_init(struct store_state *s)
{
	memset(s, 0, sizeof *s);
	key_rows_init(&s->rows);
	map_init(&s->entries);
	map_init(&s->erased_n);
	map_init(&s->erased_seq);
	list_init(&s->order);
}

static void entry_free(struct store_entry *n)
{
	client_out_envelope_release(&n->e.envelope);
	free(n);
}

void store_state_release_entries(struct store_state *s)
{
	struct list *l;

	while ((l = list_pop(&s->order)))
		entry_free(container_of(l, struct store_entry, link));
	map_release(&s->entries);
	map_release(&s->erased_n);
	map_release(&s->erased_seq);
	memset(&s->meta, 0, sizeof s->meta);
}

void store_state_release(struct store_state *s)
{
	store_state_release_entries(s);
	key_rows_release(&s->rows);
}

/* A replacement keeps the position of the old entry, which preserves sequence order. */
static void apply_put(struct store_state *s, const struct client_entry *e)
{
	struct store_entry *n = xmalloc(sizeof *n + e->body_len), *old;

	n->e = *e;
	memset(&n->e.envelope, 0, sizeof n->e.envelope);
	n->e.body = n->body;
	if (e->body_len)
		memcpy(n->body, e->body, e->body_len);
	old = map_put(&s->entries, e->seq, n);
	list_append(old ? &old->link : &s->order, &n->link);
	if (old) {
		list_remove(&old->link);
		entry_free(old);
	}
	store_meta_on_put(&s->meta, e);
}

void store_state_apply(struct store_state *s, const struct store_op *op)
{
	struct store_entry *old;

	switch (op->kind) {
	case STORE_PUT:
		apply_put(s, &op->put);
		break;
	case STORE_SETTLE:
		store_meta_on_settle(&s->meta, &op->settle);
		old = map_del(&s->entries, op->settle.seq);
		if (old) {
			s->dead_bytes += client_out_envelope_size(&old->e.envelope);
			if (store_entry_is_transient(&old->e))
				s->dead_bytes += old->e.body_len;
			list_remove(&old->link);
			entry_free(old);
		}
		break;
	case STORE_RECORD:
		store_meta_on_record(&s->meta, &op->record);
		break;
	case STORE_META:
		s->meta = op->meta;
		break;
	case STORE_ENVELOPE:
		old = map_get(&s->entries, op->envelope.seq);
		if (!old)
			break;
		s->dead_bytes += client_out_envelope_size(&old->e.envelope);
		client_out_envelope_release(&old->e.envelope);
		client_out_envelope_copy(&old->e.envelope, &op->envelope.p);
		break;
	case STORE_ROW:
		s->dead_bytes += key_rows_put(&s->rows, &op->row);
		break;
	case STORE_ERASE:
		/* An unsettled message cannot be erased, because it must still be sent. */
		if (op->erase.n)
			map_put(&s->erased_n, op->erase.n, s);
		else if (!map_get(&s->entries, op->erase.seq))
			map_put(&s->erased_seq, op->erase.seq, s);
		break;
	default:
		break;
	}
}

void store_state_load(const struct store_state *s, struct client_meta *m,
		      void (*entry)(void *arg, const struct client_entry *e), void *arg)
{
	*m = s->meta;
	LIST_FOREACH(l, &s->order) {
		const struct store_entry *n = container_of(l, struct store_entry, link);

		entry(arg, &n->e);
	}
}
