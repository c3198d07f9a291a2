/* The in-memory implementation of the device store, with crash simulation. */
#include "base/assert.h"
#include "base/bytes.h"
#include "client/store/store_mem.h"

#include <string.h>

static struct store_mem *as_mem(struct client_store *s)
{
	return (struct store_mem *)s;
}

/* `pending` uses the same length-prefixed encoding as a batch. */
static size_t begin_op(struct store_mem *m)
{
	return store_batch_op(&m->pending);
}

static int end_op(struct store_mem *m, size_t offset)
{
	store_batch_op_done(&m->pending, offset);
	AN(m->pending.len - offset <= STORE_OP_MAX); /* same limit as the file store */
	m->n_pending += !m->batch;
	return 0;
}

static void mem_begin(struct client_store *s)
{
	struct store_mem *m = as_mem(s);

	AZ(m->batch);
	m->batch_offset = begin_op(m);
	m->batch = true;
	store_batch_open(&m->pending);
}

static int mem_commit(struct client_store *s, struct err *e)
{
	struct store_mem *m = as_mem(s);

	(void)e;
	AN(m->batch);
	m->batch = false;
	if (m->pending.len > m->batch_offset + 5) /* more than the length and the kind byte */
		return end_op(m, m->batch_offset);
	m->pending.len = m->batch_offset;
	return 0;
}

static int mem_load(struct client_store *s, struct client_meta *m,
		    void (*entry)(void *arg, const struct client_entry *e), void *arg,
		    struct err *e)
{
	(void)e;
	AZ(as_mem(s)->n_pending);
	store_state_load(&as_mem(s)->state, m, entry, arg);
	return 0;
}

static int mem_put(struct client_store *s, const struct client_entry *entry, struct err *e)
{
	size_t offset = begin_op(as_mem(s));

	(void)e;
	store_encode_put(&as_mem(s)->pending, entry);
	return end_op(as_mem(s), offset);
}

static int mem_settle(struct client_store *s, const struct client_settled *d, struct err *e)
{
	size_t offset = begin_op(as_mem(s));

	(void)e;
	store_encode_settle(&as_mem(s)->pending, d);
	return end_op(as_mem(s), offset);
}

static int mem_record(struct client_store *s, const struct client_record *r, struct err *e)
{
	size_t offset = begin_op(as_mem(s));

	(void)e;
	store_encode_record(&as_mem(s)->pending, r);
	return end_op(as_mem(s), offset);
}

static int mem_meta(struct client_store *s, const struct client_meta *m, struct err *e)
{
	size_t offset = begin_op(as_mem(s));

	(void)e;
	store_encode_meta(&as_mem(s)->pending, m);
	return end_op(as_mem(s), offset);
}

static int mem_envelope(struct client_store *s, uint64_t seq, const struct client_out_envelope *p,
			struct err *e)
{
	size_t offset = begin_op(as_mem(s));

	(void)e;
	store_encode_envelope(&as_mem(s)->pending, seq, p);
	return end_op(as_mem(s), offset);
}

static int mem_row(struct client_store *s, const struct client_row *r, struct err *e)
{
	size_t offset = begin_op(as_mem(s));

	(void)e;
	store_encode_row(&as_mem(s)->pending, r);
	return end_op(as_mem(s), offset);
}

static int mem_erase(struct client_store *s, uint64_t n, uint64_t seq, struct err *e)
{
	size_t offset = begin_op(as_mem(s));

	(void)e;
	store_encode_erase(&as_mem(s)->pending, n, seq);
	return end_op(as_mem(s), offset);
}

static void mem_rows(struct client_store *s, void (*row)(void *arg, const struct client_row *r),
		     void *arg)
{
	key_rows_each(&as_mem(s)->state.rows, row, arg);
}

static bool make_durable(void *arg, const struct store_op *op)
{
	struct store_mem *m = arg;

	store_state_apply(&m->state, op);
	if (m->durable)
		m->durable(m->arg, op);
	return true;
}

/* Applies the first n pending operations and discards the rest. */
static void apply_pending(struct store_mem *m, size_t n)
{
	const uint8_t *p = m->pending.data;

	for (; n; n--) {
		uint32_t len = get_u32(p);

		AZ(store_each(p + 4, len, make_durable, m, 0, NULL));
		p += 4 + len;
	}
	buf_release(&m->pending);
	m->n_pending = 0;
	m->batch = false;
}

static int mem_sync(struct client_store *s, struct err *e)
{
	struct store_mem *m = as_mem(s);

	AZ(m->batch);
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
	.envelope = mem_envelope,
	.row = mem_row,
	.rows = mem_rows,
	.erase = mem_erase,
	.begin = mem_begin,
	.commit = mem_commit,
};

void store_mem_init(struct store_mem *s)
{
	memset(s, 0, sizeof *s);
	s->store.ops = &mem_ops;
	store_state_init(&s->state);
	buf_init(&s->pending);
}

void store_mem_release(struct store_mem *s)
{
	store_state_release(&s->state);
	buf_release(&s->pending);
}

void store_mem_crash(struct store_mem *s, size_t survive)
{
	apply_pending(s, survive < s->n_pending ? survive : s->n_pending);
}
