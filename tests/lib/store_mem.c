/* The in-memory implementation of the device store, with crash simulation. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "tests/lib/store_mem.h"

#include <stdlib.h>
#include <string.h>

/* ---- unsynced operations ----------------------------------------------------------------- */

/* Writes the kind and the argument. Those that the database does not encode are copied as they are,
 * followed by the bytes that they point to. */
static void encode_op(struct buf *b, const struct store_op *op)
{
	buf_u8(b, (uint8_t)op->kind);
	switch (op->kind) {
	case STORE_PUT:
		client_entry_put(b, &op->put);
		break;
	case STORE_RECORD:
		client_record_put(b, &op->record);
		break;
	case STORE_META:
		client_meta_put(b, &op->meta);
		break;
	case STORE_ENVELOPE:
		stored_envelope_put(b, &op->envelope);
		break;
	case STORE_SETTLE:
		buf_put(b, &op->settle, sizeof op->settle);
		buf_puts(b, op->settle.problem ? op->settle.problem : "");
		buf_u8(b, 0);
		break;
	case STORE_ROW:
		buf_put(b, &op->row, sizeof op->row);
		buf_put(b, op->row.value, op->row.len);
		break;
	}
}

/* Returns false if the argument exceeds a limit. */
static bool decode_op(struct store_op *op, const uint8_t *p, size_t n)
{
	op->kind = *p++;
	n--;
	switch (op->kind) {
	case STORE_PUT:
		return client_entry_get(&op->put, p, n) &&
		       (op->put.encrypted || op->put.body.len <= CLIENT_BODY_MAX);
	case STORE_RECORD:
		return client_record_get(&op->record, p, n);
	case STORE_META:
		return client_meta_get(&op->meta, p, n);
	case STORE_ENVELOPE:
		return stored_envelope_get(&op->envelope, p, n);
	case STORE_SETTLE:
		memcpy(&op->settle, p, sizeof op->settle);
		p += sizeof op->settle;
		op->settle.problem = *p ? (const char *)p : NULL;
		return op->settle.outcome == CLIENT_ACKED || op->settle.outcome == CLIENT_REJECTED;
	case STORE_ROW:
		memcpy(&op->row, p, sizeof op->row);
		op->row.value = p + sizeof op->row;
		return op->row.len <= CLIENT_ROW_MAX;
	}
	return false;
}

/* ---- the durable state ------------------------------------------------------------------- */

struct store_entry {
	struct list link;
	struct client_entry e;
	uint8_t body[];
};

static void entry_free(struct store_entry *n)
{
	if (!n)
		return;
	list_remove(&n->link);
	client_out_envelope_release(&n->e.envelope);
	free(n);
}

/* A replacement keeps the position of the old entry, which preserves the order of IDs. */
static void apply_put(struct store_state *s, const struct client_entry *e)
{
	struct store_entry *n = xmalloc(sizeof *n + e->body.len), *old;

	n->e = *e;
	n->e.corrupt = false;
	n->e.envelope = (struct client_out_envelope){ 0 }; /* STORE_ENVELOPE follows */
	n->e.body.data = n->body;
	if (e->body.len)
		memcpy(n->body, e->body.data, e->body.len);
	old = map_put(&s->entries, e->id, n);
	list_append(old ? &old->link : &s->order, &n->link);
	entry_free(old);
}

static void apply_op(struct store_state *s, const struct store_op *op)
{
	struct store_entry *n;

	if (op->kind == STORE_PUT) {
		client_meta_on_put(&s->meta, &op->put);
		apply_put(s, &op->put);
	} else if (op->kind == STORE_SETTLE) {
		client_meta_on_settle(&s->meta, &op->settle);
		entry_free(map_del(&s->entries, op->settle.id));
	} else if (op->kind == STORE_RECORD) {
		client_meta_on_record(&s->meta, &op->record);
	} else if (op->kind == STORE_META) {
		s->meta = op->meta;
	} else if (op->kind == STORE_ROW) {
		key_rows_put(&s->rows, &op->row);
	} else if (op->kind == STORE_ENVELOPE && (n = map_get(&s->entries, op->envelope.id))) {
		client_out_envelope_release(&n->e.envelope);
		client_out_envelope_copy(&n->e.envelope, &op->envelope.envelope);
	}
}

/* Applies the first n pending transactions and discards the rest. */
static void apply_pending(struct store_mem *m, size_t n)
{
	for (const uint8_t *p = m->pending.data; n;) {
		uint32_t len = get_u32(p);
		struct store_op op;

		if (len == 0) {
			n--;
		} else {
			AN(decode_op(&op, p + 4, len));
			apply_op(&m->state, &op);
			if (m->durable)
				m->durable(m->arg, &op);
		}
		p += 4 + len;
	}
	buf_release(&m->pending);
	m->n_pending = 0;
	m->in_transaction = false;
}

/* ---- operations -------------------------------------------------------------------------- */

static struct store_mem *as_mem(struct client_store *s)
{
	return (struct store_mem *)s;
}

static void end_transaction(struct store_mem *m)
{
	buf_u32(&m->pending, 0);
	m->n_pending++;
}

static int append_op(struct client_store *s, const struct store_op *op, struct err *e)
{
	struct store_mem *m = as_mem(s);
	size_t offset = m->pending.len;

	(void)e;
	buf_u32(&m->pending, 0);
	encode_op(&m->pending, op);
	put_u32(m->pending.data + offset, (uint32_t)(m->pending.len - offset - 4));
	if (!m->in_transaction)
		end_transaction(m);
	return 0;
}

static void mem_begin(struct client_store *s)
{
	struct store_mem *m = as_mem(s);

	AZ(m->in_transaction);
	m->in_transaction = true;
	m->begin_offset = m->pending.len;
}

static int mem_commit(struct client_store *s, struct err *e)
{
	struct store_mem *m = as_mem(s);

	(void)e;
	AN(m->in_transaction);
	m->in_transaction = false;
	if (m->pending.len > m->begin_offset)
		end_transaction(m);
	return 0;
}

static int mem_load(struct client_store *s, struct client_meta *m,
		    void (*entry)(void *arg, const struct client_entry *e), void *arg,
		    struct err *e)
{
	const struct store_state *state = &as_mem(s)->state;

	(void)e;
	AZ(as_mem(s)->n_pending);
	*m = state->meta;
	LIST_FOREACH(l, &state->order)
		entry(arg, &container_of(l, struct store_entry, link)->e);
	return 0;
}

static int mem_put(struct client_store *s, const struct client_entry *entry, struct err *e)
{
	int rv = append_op(s, &(struct store_op){ STORE_PUT, .put = *entry }, e);

	if (rv || !entry->envelope.body.data)
		return rv;
	return append_op(
		s, &(struct store_op){ STORE_ENVELOPE, .envelope = { entry->id, entry->envelope } },
		e);
}

static int mem_settle(struct client_store *s, const struct client_settled *d, struct err *e)
{
	return append_op(s, &(struct store_op){ STORE_SETTLE, .settle = *d }, e);
}

static int mem_record(struct client_store *s, const struct client_record *r, struct err *e)
{
	return append_op(s, &(struct store_op){ STORE_RECORD, .record = *r }, e);
}

static int mem_meta(struct client_store *s, const struct client_meta *m, struct err *e)
{
	return append_op(s, &(struct store_op){ STORE_META, .meta = *m }, e);
}

static int mem_row(struct client_store *s, const struct client_row *r, struct err *e)
{
	return append_op(s, &(struct store_op){ STORE_ROW, .row = *r }, e);
}

static bool mem_get_row(struct client_store *s, uint8_t table, uint64_t id, uint32_t sub,
			struct buf *out)
{
	const struct store_mem *m = as_mem(s);
	const struct client_row *synced = key_rows_get(&m->state.rows, table, id, sub);
	struct client_row latest = synced ? *synced : (struct client_row){ 0 };
	struct store_op op;

	for (size_t at = 0, len; at < m->pending.len; at += 4 + len) {
		len = get_u32(m->pending.data + at);
		if (len && decode_op(&op, m->pending.data + at + 4, len) && op.kind == STORE_ROW &&
		    op.row.table == table && op.row.id == id && op.row.sub == sub)
			latest = op.row;
	}
	if (latest.len)
		buf_put(out, latest.value, latest.len);
	return latest.len > 0;
}

static void mem_rows(struct client_store *s, void (*row)(void *arg, const struct client_row *r),
		     void *arg)
{
	key_rows_each(&as_mem(s)->state.rows, row, arg);
}

static int mem_sync(struct client_store *s, struct err *e)
{
	struct store_mem *m = as_mem(s);

	AZ(m->in_transaction);
	if (m->fail_sync)
		return err_set(e, m->fail_sync, "cannot sync the device store: injected failure");
	m->syncs++;
	apply_pending(m, m->n_pending);
	return 0;
}

static const struct client_store_ops mem_ops = {
	.load = mem_load,
	.put = mem_put,
	.settle = mem_settle,
	.record = mem_record,
	.meta = mem_meta,
	.sync = mem_sync,
	.row = mem_row,
	.get_row = mem_get_row,
	.rows = mem_rows,
	.begin = mem_begin,
	.commit = mem_commit,
};

void store_mem_init(struct store_mem *s)
{
	memset(s, 0, sizeof *s);
	s->store.ops = &mem_ops;
	key_rows_init(&s->state.rows);
	map_init(&s->state.entries);
	list_init(&s->state.order);
	buf_init(&s->pending);
}

void store_mem_release(struct store_mem *s)
{
	struct list *l;

	while ((l = list_pop(&s->state.order)))
		entry_free(container_of(l, struct store_entry, link));
	map_release(&s->state.entries);
	key_rows_release(&s->state.rows);
	buf_release(&s->pending);
}

const struct client_entry *store_mem_entry(const struct store_mem *s, uint64_t id)
{
	const struct store_entry *n = map_get(&s->state.entries, id);

	return n ? &n->e : NULL;
}

void store_mem_crash(struct store_mem *s, size_t survive)
{
	apply_pending(s, survive < s->n_pending ? survive : s->n_pending);
}
