/* Fuzzes a shard's state machine against a reference model, on two replicas with different store
 * settings (replica.h). The input is a script of commands, batches, checkpoints, crashes and
 * queries.
 *
 * Every result must match the model. Both replicas must have the same Merkle root and query
 * results, also after a crash and the replay of the log. */
#include "base/alloc.h"
#include "base/clock.h"
#include "base/cursor.h"
#include "base/server/logf.h"
#include "consensus/raft/raft_group.h"
#include "tests/fuzz/replica.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { ACCOUNTS = 3, DEVICE_IDS = 40, ENTRIES_MAX = 160, BATCH_MAX = 32, STEPS_MAX = 400 };

/* ---- the model ------------------------------------------------------------------ */

struct model_dedupe_entry { /* deduplication entry for an accepted (seq, part) */
	uint64_t id, offset, lamport, stamp, n, time_ms;
	uint8_t mid[16];
};
struct model_sender {
	uint64_t floor;
	unsigned n;
	struct model_dedupe_entry set[DEDUPE_SET_MAX];
};
struct model_device {
	uint64_t cursor;
	uint32_t epoch; /* 0: never added */
	bool removed;
};
struct model_account {
	bool exists;
	uint32_t next, devices[DEVICES_MAX], n_devices;
	uint64_t last_n;
	struct model_device dev[DEVICE_IDS];
};
struct model {
	struct model_account account[ACCOUNTS + 1];
	struct model_sender sender[ACCOUNTS + 1][4];
	uint64_t clock, ceiling, offset;
	uint64_t time_ms, last_ms; /* times of the current batch and of the last record */
};

static struct model_dedupe_entry *dedupe_find(struct model_sender *s, uint64_t id)
{
	unsigned i;

	for (i = 0; i < s->n; i++)
		if (s->set[i].id == id)
			return &s->set[i];
	return NULL;
}

static struct model_dedupe_entry *dedupe_add(struct model_sender *s, uint64_t id)
{
	struct model_dedupe_entry *x;

	if (s->n == DEDUPE_SET_MAX) {
		unsigned i, oldest = 0;

		for (i = 1; i < s->n; i++)
			if (s->set[i].id < s->set[oldest].id)
				oldest = i;
		if (s->set[oldest].id / 2 > s->floor)
			s->floor = s->set[oldest].id / 2;
		s->set[oldest] = s->set[--s->n];
	}
	x = &s->set[s->n++];
	x->id = id;
	return x;
}

static int model_send(struct model *m, const struct cmd_send *c, struct send_result *r)
{
	struct model_sender *s = &m->sender[c->from][c->device];
	struct model_account *a = &m->account[c->to];
	uint64_t id = 2 * c->seq + c->part;
	struct model_dedupe_entry *x = dedupe_find(s, id);

	if (x && memcmp(x->mid, c->mid, 16))
		return ST_SEQ_CONFLICT;
	if (x) {
		r->dup = true;
		r->lamport = x->lamport;
		r->stamp = x->stamp;
		r->offset = x->offset;
		r->n = x->n;
		r->time_ms = x->time_ms;
		return ST_OK;
	}
	if (!a->exists)
		return ST_UNKNOWN_RECIPIENT;
	if (c->seq <= s->floor)
		return ST_SETTLED;
	if (!c->part && c->after > s->floor && !dedupe_find(s, 2 * c->after))
		return ST_GAP;
	if (c->seen > m->ceiling && c->seen > m->clock + 1 &&
	    !(c->part && c->seen <= c->origin_lamport + 1)) {
		r->retry_ms = (c->seen - m->ceiling) / LAMPORT_PER_MS + 1;
		return ST_CLOCK;
	}
	if (c->seen > m->clock)
		m->clock = c->seen;
	if (c->part && c->origin_lamport > m->clock)
		m->clock = c->origin_lamport;
	m->clock++;
	x = dedupe_add(s, id);
	memcpy(x->mid, c->mid, 16);
	r->stamp = x->stamp = m->clock;
	r->lamport = x->lamport = c->part ? c->origin_lamport : m->clock;
	r->n = x->n = c->cls ? ++a->last_n : 0;
	r->offset = x->offset = m->offset++;
	r->time_ms = x->time_ms = m->last_ms = m->time_ms;
	return ST_OK;
}

static int model_device_add(struct model_account *a, struct device_add_response *r)
{
	unsigned i;

	for (i = 0; i < DEVICES_MAX && a->devices[i]; i++)
		;
	if (!a->exists)
		return ST_NOT_FOUND;
	if (i == DEVICES_MAX)
		return ST_TOO_MANY_DEVICES;
	AN(a->next + 1 < DEVICE_IDS);
	r->device = a->devices[i] = ++a->next;
	r->epoch = 1;
	a->dev[r->device].epoch = 1;
	a->dev[r->device].cursor = a->n_devices++ ? a->last_n : 0;
	return ST_OK;
}

static int model_device_remove(struct model_account *a, uint32_t device)
{
	unsigned i;

	for (i = 0; i < DEVICES_MAX; i++)
		if (device && a->devices[i] == device)
			break;
	if (!a->exists || i == DEVICES_MAX)
		return ST_NOT_FOUND;
	a->devices[i] = 0;
	a->n_devices--;
	a->dev[device].removed = true;
	a->dev[device].epoch++;
	return ST_OK;
}

static int model_cursor(struct model_account *a, uint32_t device, uint64_t cursor)
{
	struct model_device *d = &a->dev[device % DEVICE_IDS];

	if (!a->exists)
		return ST_NOT_FOUND;
	if (cursor > a->last_n)
		return ST_AHEAD;
	if (device >= DEVICE_IDS || !d->epoch)
		return ST_NOT_FOUND;
	if (d->removed)
		return ST_DEVICE_REMOVED;
	if (cursor > d->cursor)
		d->cursor = cursor;
	return ST_OK;
}

struct expected {
	int status;
	struct send_result send;
	struct device_add_response added;
};

static void model_apply(struct model *m, const struct cmd *c, struct expected *r)
{
	struct model_account *a = &m->account[c->account];

	memset(r, 0, sizeof *r);
	if (c->type == CMD_SEND) {
		r->status = model_send(m, &c->send, &r->send);
	} else if (c->op == &account_add_op) {
		r->status = a->exists ? ST_EXISTS : ST_OK;
		a->exists = true;
	} else if (c->op == &device_add_op) {
		r->status = model_device_add(a, &r->added);
	} else if (c->op == &device_remove_op) {
		r->status = model_device_remove(a, REQUEST_OF(device_remove, c)->device);
	} else if (c->op == &inbox_acknowledge_op) {
		const struct inbox_acknowledge_request *req = REQUEST_OF(inbox_acknowledge, c);

		r->status = model_cursor(a, req->device, req->cursor);
	} else {
		r->status = ST_BAD_REQUEST; /* valid only on the metadata shard */
	}
}

/* ---- replicas --------------------------------------------------------------------- */

struct script {
	struct model model;
	struct replica r[2];
	struct entry *entry[ENTRIES_MAX + 1]; /* the log, indexed from 1 */
	uint64_t last;
	struct cmd batch[BATCH_MAX];
	unsigned n;
	uint64_t time_ms;
	uint8_t nonce;
};

static void apply(struct script *s, struct replica *r, uint64_t index, unsigned *n)
{
	struct err e;

	if (fsm_driver_apply(&r->m, s->entry[index], results, n, &e))
		WRONG(e.msg);
}

static void check_same_root(struct script *s)
{
	uint8_t a[32], b[32];

	store_root(s->r[0].m.store, a);
	store_root(s->r[1].m.store, b);
	AZ(memcmp(a, b, 32));
	AN(store_meta(s->r[0].m.store)->next_offset == s->model.offset);
	AN(store_meta(s->r[1].m.store)->next_offset == s->model.offset);
}

static void check_send(const struct send_result *got, const struct send_result *want)
{
	AN(got->dup == want->dup && got->offset == want->offset);
	AN(got->lamport == want->lamport && got->stamp == want->stamp);
	AN(got->n == want->n && got->time_ms == want->time_ms);
	AN(got->retry_ms == want->retry_ms);
}

static void check_result(const struct cmd *c, const struct result *got, const struct expected *want)
{
	AN(got->status == want->status);
	if (c->type == CMD_SEND)
		check_send(&got->send, &want->send);
	if (c->op == &device_add_op) {
		AN(RESPONSE_OF(device_add, *got).device == want->added.device);
		AN(RESPONSE_OF(device_add, *got).epoch == want->added.epoch);
	}
}

static void apply_batch(struct script *s)
{
	struct buf b = BUF_INIT, item = BUF_INIT;
	struct expected want[BATCH_MAX];
	unsigned i, k, n;
	struct entry *e;

	if (!s->n || s->last == ENTRIES_MAX)
		goto out;
	fsm_driver_begin_batch(&b, s->time_ms, s->n);
	s->model.ceiling = s->time_ms * LAMPORT_PER_MS;
	s->model.time_ms = s->time_ms;
	if (s->model.last_ms > s->time_ms && s->model.last_ms <= s->time_ms + CLOCK_STEP_MS)
		s->model.time_ms = s->model.last_ms;
	for (i = 0; i < s->n; i++) {
		memset(buf_extend(&b, 16), ++s->nonce, 16);
		buf_clear(&item);
		cmd_encode(&item, &s->batch[i]);
		buf_lv(&b, item.data, item.len);
		model_apply(&s->model, &s->batch[i], &want[i]);
	}
	e = entry_new(7, (uint32_t)b.len);
	memcpy(entry_payload(e), b.data, b.len);
	e->term = 1;
	e->index = ++s->last;
	s->entry[s->last] = e;
	for (k = 0; k < 2; k++) {
		apply(s, &s->r[k], s->last, &n);
		AN(n == s->n);
		for (i = 0; i < n; i++)
			check_result(&s->batch[i], &results[i], &want[i]);
	}
	check_same_root(s);
out:
	s->n = 0;
	buf_release(&b);
	buf_release(&item);
}

/* ---- steps -------------------------------------------------------------------------- */

static struct cmd *next_cmd(struct script *s)
{
	if (s->n == BATCH_MAX)
		apply_batch(s);
	memset(&s->batch[s->n], 0, sizeof s->batch[0]);
	return &s->batch[s->n++];
}

static void add_send(struct script *s, uint64_t seq, uint8_t ids, uint8_t bits)
{
	static const uint8_t bytes[8] = "payload";
	struct cmd_send *c;
	uint64_t clock = s->model.clock;

	next_cmd(s)->type = CMD_SEND;
	c = &s->batch[s->n - 1].send;
	c->from = 1 + (ids & 3) % ACCOUNTS;
	c->to = 1 + (ids >> 2 & 3) % ACCOUNTS;
	c->device = 1 + (ids >> 4 & 1);
	c->part = bits >> 7 && c->from == c->to;
	c->cls = bits & 7;
	c->seq = seq;
	c->after = bits & 8 ? 0 : bits & 16 ? seq / 2 : seq - 1;
	c->seen = bits & 32 ? clock : ids & 64 ? s->time_ms * LAMPORT_PER_MS + ids / 128 : 0;
	memset(c->mid, (int)(seq + (bits >> 6 & 1)), 16);
	if (c->part) {
		c->origin_shard = 3;
		c->origin_offset = seq;
		c->origin_lamport = clock + seq;
	}
	c->body = bytes;
	c->body_len = ids & 7;
	c->headers = bytes;
	c->headers_len = bits & 3;
}

/* Adds a node table command, which a shard other than the metadata shard must reject. */
static void add_node(struct script *s, uint8_t arg)
{
	struct node_row row = { .id = 1 + arg % 63, .state = NODE_STATE_ACTIVE };
	struct cmd *c = next_cmd(s);

	*c = SYSTEM_CMD(NODE_SET, .node = { NODE_SET, row });
}

static void add_other(struct script *s, uint8_t kind, uint8_t arg)
{
	static struct buf encoded[BATCH_MAX];
	uint64_t account = 1 + arg % ACCOUNTS, cursor;
	struct buf *b;
	struct cmd *c;

	if (kind >= 252) {
		add_node(s, arg);
		return;
	}
	if (kind % 4 == 1 && s->model.account[account].next + BATCH_MAX + 2 >= DEVICE_IDS)
		return;
	c = next_cmd(s);
	b = &encoded[s->n - 1];
	switch (kind % 4) {
	case 0:
		*c = OP_CMD_IN(b, account_add, account);
		break;
	case 1:
		*c = OP_CMD_IN(b, device_add, account);
		break;
	case 2:
		*c = OP_CMD_IN(b, device_remove, account, .device = arg >> 4);
		break;
	default:
		cursor = arg >> 5 ? s->model.account[account].last_n - (arg >> 5) + 2 :
				    (uint64_t)arg;
		*c = OP_CMD_IN(b, inbox_acknowledge, account, arg >> 2 & 7,
			       cursor >> 53 ? 0 : cursor);
	}
}

static void check_query(struct script *s, uint8_t kind, uint8_t arg)
{
	struct inbox_read_request q = { .account = 1 + arg % ACCOUNTS,
					.device = kind >> 5,
					.from = arg >> 2,
					.back = kind & 2,
					.limit = 1 + (arg & 15),
					.max_bytes = kind & 4 ? 1 : 4096 };
	struct model_account *a = &s->model.account[q.account];
	struct buf out[2] = { BUF_INIT, BUF_INIT };
	struct result r;
	struct cmd cmd = kind & 1 ? encode_call(inbox_read(&q, NULL)) :
				    OP_CMD(account_get, q.account, q.device, q.from);
	unsigned k;

	for (k = 0; k < 2; k++) {
		r = fsm_driver_read(&s->r[k].m, cmd);
		AN(r.status >= 0);
		result_encode(&out[k], &r);
	}
	AN(out[0].len == out[1].len);
	AZ(memcmp(out[0].data, out[1].data, out[0].len));
	if (!a->exists)
		AN(r.status == ST_NOT_FOUND);
	else if (a->dev[q.device].epoch)
		AN(!r.status == !a->dev[q.device].removed);
	if (cmd.op == &account_get_op) {
		struct account_get_response got = RESPONSE_OF(account_get, r);

		AN(got.inbox_end == a->last_n && got.n_devices == a->n_devices);
		AN(got.cursor == a->dev[q.device].cursor && got.epoch == a->dev[q.device].epoch);
	} else if (!r.status) {
		struct inbox_read_response page = RESPONSE_OF(inbox_read, r);
		struct cursor c = cursor_of(page.records.data, page.records.len);
		struct record item;
		uint64_t last = 0;

		for (k = 0; k < page.n_records; k++) {
			AZ(record_get_wire(&item, &c));
			AN(item.key == q.account && item.n >= 1 && item.n <= a->last_n);
			AN(!last || item.n == (q.back ? last - 1 : last + 1));
			AN(q.back || item.n >= q.from);
			last = item.n;
		}
		AN(cursor_done(&c) && page.inbox_end == a->last_n);
	}
	for (k = 0; k < 2; k++)
		buf_release(&out[k]);
}

static void step(struct script *s, struct cursor *c)
{
	uint8_t op = cursor_u8(c), a = cursor_u8(c), b = cursor_u8(c);
	unsigned i;

	switch (op % 8) {
	case 0:
	case 1:
		add_send(s, 1 + (op >> 3) + (op & 1 ? 32u : 0) + (b & 128 ? 64u : 0), a, b);
		break;
	case 2: /* a run of consecutive sends */
		for (i = 0; i < op >> 3; i++)
			add_send(s, 1 + i + (b & 96), a, (uint8_t)(b & ~0x70));
		break;
	case 3:
		add_other(s, a, b);
		break;
	case 4:
		s->time_ms = s->time_ms + a > b ? s->time_ms + a - b : 0;
		apply_batch(s);
		break;
	case 5:
		replica_checkpoint(&s->r[a & 1], s->last, a & 2);
		break;
	case 6:
		replica_crash(&s->r[a & 1], a & 2, s->entry, s->last);
		check_same_root(s);
		break;
	default:
		check_query(s, a, b);
		break;
	}
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static struct script s;
	struct cursor c = cursor_of(data, size);
	unsigned i;

	log_set_sink(no_log, NULL);
	memset(&s, 0, sizeof s);
	s.time_ms = 1000;
	for (i = 0; i < 2; i++)
		replica_open(&s.r[i], i);
	for (i = 0; i < STEPS_MAX && cursor_left(&c); i++)
		step(&s, &c);
	apply_batch(&s);
	for (i = 0; i < 2; i++)
		replica_close(&s.r[i]);
	while (s.last)
		entry_unref(s.entry[s.last--]);
	return 0;
}
