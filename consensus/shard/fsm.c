/* An entry of the log is applied: each command of its batch finds who carries it out
 * (machine_*.c), and what they append goes to the store as one.  Nothing here may
 * differ between replicas: same entries, same bytes. */
#include "services/chat/chat_impl.h"
#include "base/assert.h"
#include "base/clock.h"
#include "base/cursor.h"
#include "consensus/cluster/feature.h"
#include "consensus/raft/raft_group.h"

static void feature_put(struct machine *m, uint32_t level)
{
	uint32_t len;
	uint8_t *row = row_get(m->store, T_META, "feature", 7, &len);

	if (!row)
		row = row_put(m->store, T_META, "feature", 7, 8);
	put_u32(row, level);
	row_dirty(m->store, row);
	m->feature_raised = true;
}

static int apply_feature(struct machine *m, const struct cmd *c)
{
	uint32_t len;
	const uint8_t *row;

	if (m->shard != 0)
		return ST_BAD_REQUEST;
	row = row_get(m->store, T_META, "feature", 7, &len);
	if (row && get_u32(row) >= c->level)
		return ST_EXISTS;
	feature_put(m, c->level);
	return ST_OK;
}

static int apply_meta_init(struct machine *m, const struct cmd *c)
{
	uint32_t len, i;
	uint8_t *row;

	if (m->shard != 0)
		return ST_BAD_REQUEST;
	if (row_get(m->store, T_META, "slots", 5, &len))
		return ST_EXISTS;
	row = row_put(m->store, T_META, "slots", 5, 8 + 2 * 16384);
	put_u32(row, 1);
	put_u32(row + 4, c->shards);
	for (i = 0; i < 16384; i++)
		put_u16(row + 8 + 2 * i, (uint16_t)(i % c->shards));
	if (c->level)
		feature_put(m, c->level);
	return ST_OK;
}

static int apply_one(struct machine *m, const uint8_t nonce[16], const uint8_t *p, size_t len,
		     struct result *r, struct err *e)
{
	struct cmd c;
	uint32_t level;
	int rv, st = ST_BAD_REQUEST;

	rv = cmd_decode(&c, p, len, e);
	if (rv) /* never skipped: replicas of other versions would differ */
		return rv;
	level = feature_of_cmd(c.type);
	if (c.level > level)
		level = c.level;
	if (level > (m->feature_max ? m->feature_max : FEATURE_MAX))
		return err_set(e, ERR_VERSION,
			       "command type %d is of feature level %u, which "
			       "this program does not know",
			       (int)c.type, level);
	memset(r, 0, sizeof *r);
	r->shard = m->shard;
	switch (c.type) {
	case CMD_ACCOUNT_ADD:
		st = machine_add_account(m, c.account);
		break;
	case CMD_DEVICE_ADD:
		st = machine_add_device(m, c.account, r);
		break;
	case CMD_DEVICE_REMOVE:
		st = machine_remove_device(m, c.account, c.device);
		break;
	case CMD_CURSOR:
		st = machine_apply_cursor(m, &c);
		break;
	case CMD_META_INIT:
		st = apply_meta_init(m, &c);
		break;
	case CMD_SEND:
		rv = machine_send(m, &c.send, NULL, nonce, r, e, &st);
		break;
	case CMD_NODE_SET:
		st = machine_apply_node(m, &c.node, r);
		break;
	case CMD_FEATURE:
		st = apply_feature(m, &c);
		break;
	case CMD_RETAIN:
		st = machine_apply_retain(m, &c, nonce);
		break;
#define X(NAME, number, name, level)                           \
	case CMD_##NAME:                                       \
		rv = machine_apply_##name(m, &c, nonce, r, e); \
		st = r->status;                                \
		break;
#include "consensus/shard/service.tbl"
#undef X
	}
	r->status = st;
	m->refused += st != ST_OK;
	return rv;
}

void machine_reply(struct machine *m, struct result *r, const void *p, size_t n)
{
	AN(!r->records_len);
	buf_put(m->reply, p, n);
	r->records_len = n;
	r->n_records = n > 0;
}

/* Replies stand one behind the other, in the order of their commands. */
static void replies_place(struct machine *m, unsigned n)
{
	size_t at = 0;
	unsigned i;

	for (i = 0; i < n; i++) {
		m->results[i].records = m->reply->data + at;
		at += m->results[i].records_len;
	}
}

void batch_header_encode(struct buf *out, const struct batch_header *h)
{
	uint64_t time_ms = h->time_ms < BATCH_TIME_MAX ? h->time_ms : BATCH_TIME_MAX;

	buf_u8(out, GROUP_COMMAND);
	if (h->level >= FEATURE_ISOLATION) {
		buf_u64(out, time_ms | (uint64_t)h->level << BATCH_TIME_BITS);
		buf_varint(out, time_ms > h->expiry_ms ? time_ms - h->expiry_ms : 0);
		buf_varint(out, h->lamport_ceiling);
	} else {
		buf_u64(out, time_ms);
	}
	buf_varint(out, h->count);
	if (h->level >= FEATURE_ISOLATION)
		quota_config_encode(out, &h->quota);
}

void batch_header_decode(struct batch_header *h, struct cursor *in)
{
	uint64_t word, count, lag_ms = 0;

	cursor_u8(in); /* the type byte */
	word = cursor_u64(in);
	*h = (struct batch_header){ .time_ms = word & BATCH_TIME_MAX,
				    .level = (uint32_t)(word >> BATCH_TIME_BITS) };
	if (h->level >= FEATURE_ISOLATION) {
		lag_ms = cursor_varint(in);
		h->lamport_ceiling = cursor_varint(in);
	}
	count = cursor_varint(in);
	if (h->level >= FEATURE_ISOLATION)
		quota_config_decode(&h->quota, in);
	in->bad |= count > BATCH_RECORDS_MAX || lag_ms > h->time_ms ||
		   h->lamport_ceiling > LAMPORT_CEILING_MAX;
	h->expiry_ms = h->time_ms - lag_ms;
	h->count = (unsigned)count;
}

uint64_t machine_deadline(const struct machine *m, uint64_t stored_ms, uint64_t horizon_ms)
{
	bool too_far = stored_ms > m->time_ms + horizon_ms + CLOCK_STEP_MS;

	return too_far && m->level >= FEATURE_ISOLATION ? 0 : stored_ms;
}

/* Small differences between leaders do not move a shard's time backward. The correction of
 * a clock step does; otherwise the shard's time would stand still until the wrong date. */
static void set_batch_time(struct machine *m, const struct batch_header *h)
{
	uint64_t last_ms;

	m->time_ms = h->time_ms;
	last_ms = machine_deadline(m, store_meta(m->store)->last_time_ms, 0);
	if (m->time_ms < last_ms)
		m->time_ms = last_ms;
	m->expiry_ms = m->level >= FEATURE_ISOLATION ? h->expiry_ms : m->time_ms;
}

int machine_apply(struct machine *m, struct entry *e, unsigned *n, struct err *err)
{
	struct cursor in = cursor_of(entry_payload(e), e->len);
	struct batch_header h;
	unsigned i;
	int rv;

	*n = 0;
	batch_header_decode(&h, &in);
	m->level = h.level;
	if (m->level > (m->feature_max ? m->feature_max : FEATURE_MAX))
		return err_set(err, ERR_VERSION,
			       "cannot apply batch %llu: it needs feature level %u, "
			       "which this program does not support",
			       (unsigned long long)e->index, m->level);
	set_batch_time(m, &h);
	m->lamport_ceiling = h.lamport_ceiling;
	m->quota = h.quota;
	m->n_recs = 0;
	m->roll = false;
	if (m->reply)
		buf_clear(m->reply);
	m->kept = machine_policy(m, P_KEPT);
	if (in.bad)
		return err_set(err, ERR_FORMAT, "batch %llu: bad head",
			       (unsigned long long)e->index);
	for (i = 0; i < h.count; i++) {
		const uint8_t *nonce = cursor_bytes(&in, 16), *p;
		size_t len;

		p = cursor_lv(&in, CMD_MAX, &len);
		if (!p)
			return err_set(err, ERR_FORMAT, "batch %llu: cut short",
				       (unsigned long long)e->index);
		rv = apply_one(m, nonce, p, len, &m->results[i], err);
		if (rv)
			return err_wrap(err, "shard %u index %llu command %u", m->shard,
					(unsigned long long)e->index, i);
	}
	if (!cursor_done(&in))
		return err_set(err, ERR_FORMAT, "batch %llu: trailing bytes",
			       (unsigned long long)e->index);
	*n = h.count;
	if (m->reply && m->reply->len)
		replies_place(m, *n);
	rv = store_append(m->store, e->term, e->index, m->recs, m->n_recs, err);
	return rv || !m->roll ? rv : store_roll(m->store, err);
}
