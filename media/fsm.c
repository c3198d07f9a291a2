/* The MEDIA family: rows of uploads and of what became of them (command.h).  The counts of
 * an account and of the shard are kept with each change, as a quota must hold at once;
 * what is due stands in an order of its own, for the collector. */
#include "services/account/account_fsm.h"
#include "media/command.h"
#include "base/assert.h"
#include "media/fsm.h"

#define HELD_MS 86400000ull /* an account under a hold is looked at again after this */
#define LONGER 30	    /* a final object outlives records by this part of their time */

enum use_row {
	U_BYTES = 0,   /* u64, of what is not doomed */
	U_OBJECTS = 8, /* u32, likewise */
	U_ROWS = 12,   /* u32, of all */
	USE_ROW = 16,
};

static uint8_t *use_row(struct machine *m, uint64_t account)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len;

	return row_get(m->store, T_MEDIA_USE, &key, 8, &len);
}

/* Of the account, and of the shard under 0. */
static void use_change(struct machine *m, uint64_t account, int64_t bytes, int objects, int rows)
{
	uint64_t key = __builtin_bswap64(account);
	uint8_t *row = use_row(m, account);

	if (!row)
		row = row_put(m->store, T_MEDIA_USE, &key, 8, USE_ROW);
	put_u64(row + U_BYTES, get_u64(row + U_BYTES) + (uint64_t)bytes);
	put_u32(row + U_OBJECTS, get_u32(row + U_OBJECTS) + (uint32_t)objects);
	put_u32(row + U_ROWS, get_u32(row + U_ROWS) + (uint32_t)rows);
	row_dirty(m->store, row);
	if (!get_u32(row + U_ROWS))
		row_del(m->store, T_MEDIA_USE, &key, 8);
	if (account)
		use_change(m, 0, bytes, objects, rows);
}

/* ---- the order in which they are due: time BE64, id -> account u64 ------------------- */

static void due_key(uint8_t key[8 + MEDIA_ID], uint64_t due_ms, const uint8_t *id)
{
	uint64_t due = __builtin_bswap64(due_ms);

	memcpy(key, &due, 8);
	memcpy(key + 8, id, MEDIA_ID);
}

static void due_put(struct machine *m, const uint8_t *id, uint64_t due_ms)
{
	uint8_t *row = machine_media_row(m, id), key[8 + MEDIA_ID];
	uint64_t account = get_u64(row + MR_ACCOUNT);

	put_u64(row + MR_DUE, due_ms);
	row_dirty(m->store, row);
	due_key(key, due_ms, id);
	put_u64(row_put(m->store, T_MEDIA_DUE, key, sizeof key, 8), account);
}

static void due_del(struct machine *m, const uint8_t *id)
{
	uint8_t key[8 + MEDIA_ID];

	due_key(key, get_u64(machine_media_row(m, id) + MR_DUE), id);
	row_del(m->store, T_MEDIA_DUE, key, sizeof key);
}

static void due_move(struct machine *m, const uint8_t *id, uint64_t due_ms)
{
	due_del(m, id);
	due_put(m, id, due_ms);
}

static void state_set(struct machine *m, const uint8_t *id, enum media_state state)
{
	uint8_t *row = machine_media_row(m, id);

	put_u32(row + MR_STATE, state);
	row_dirty(m->store, row);
}

/* ---- an account ------------------------------------------------------------------------ */

static uint32_t account_flags(struct machine *m, uint64_t account)
{
	const uint8_t *row = machine_account(m, account);

	return row ? get_u32(row + A_FLAGS) : ACCOUNT_ERASED;
}

static bool device_is(struct machine *m, uint64_t account, uint32_t device, uint32_t epoch)
{
	struct result r = { 0 };

	return machine_account(m, account) && machine_device(m, account, device, &r) &&
	       r.epoch == epoch;
}

/* A mark in the order of what is due: apply walks no tables, so its objects are found by
 * who collects them. */
static void mark_key(uint8_t key[16], uint64_t account)
{
	account = __builtin_bswap64(account);
	memset(key, 0, 8);
	memcpy(key + 8, &account, 8);
}

static void on_account_erased(struct machine *m, uint64_t account)
{
	uint8_t key[16];

	if (!use_row(m, account))
		return;
	mark_key(key, account);
	put_u64(row_put(m->store, T_MEDIA_DUE, key, 16, 8), account);
}

/* ---- the commands ---------------------------------------------------------------------- */

static void of_key(uint8_t key[8 + MEDIA_ID], uint64_t account, const uint8_t *id)
{
	account = __builtin_bswap64(account);
	memcpy(key, &account, 8);
	memcpy(key + 8, id, MEDIA_ID);
}

static int create(struct machine *m, const struct cmd *c, const struct media_cmd *x,
		  struct result *r)
{
	uint8_t *row = machine_media_row(m, x->ids), key[8 + MEDIA_ID];
	uint64_t bytes = 0;
	uint32_t objects = 0;

	if (!x->ttl_s || !media_fits(x->ids, c->account))
		return ST_BAD_REQUEST;
	if (row) { /* its answer was lost */
		r->dup = true;
		r->time_ms = get_u64(row + MR_DUE);
		return get_u64(row + MR_ACCOUNT) == c->account &&
				       get_u64(row + MR_SIZE) == x->size &&
				       !memcmp(row + MR_DIGEST, x->digest, SHA256_LEN) ?
			       ST_OK :
			       ST_EXISTS;
	}
	row = use_row(m, c->account);
	if (row) {
		bytes = get_u64(row + U_BYTES);
		objects = get_u32(row + U_OBJECTS);
	}
	if (bytes > x->quota || x->size > x->quota - bytes || objects >= x->objects) {
		r->n = x->quota > bytes ? x->quota - bytes : 0;
		return ST_MEDIA_QUOTA;
	}
	row = row_put(m->store, T_MEDIA, x->ids, MEDIA_ID, MEDIA_ROW);
	put_u64(row + MR_ACCOUNT, c->account);
	put_u64(row + MR_SIZE, x->size);
	put_u64(row + MR_CREATED, m->time_ms);
	memcpy(row + MR_DIGEST, x->digest, SHA256_LEN);
	put_u32(row + MR_STATE, MEDIA_PENDING);
	r->time_ms = m->time_ms + x->ttl_s * 1000;
	due_put(m, x->ids, r->time_ms);
	of_key(key, c->account, x->ids);
	put_u64(row_put(m->store, T_MEDIA_OF, key, sizeof key, 8), x->size);
	use_change(m, c->account, (int64_t)x->size, 1, 1);
	return ST_OK;
}

static int finish(struct machine *m, const struct cmd *c, const struct media_cmd *x,
		  struct result *r)
{
	uint64_t ttl = x->ttl_s ? x->ttl_s * 1000 : machine_ttl_ms(m) + machine_ttl_ms(m) / LONGER;
	const uint8_t *row = machine_media_row(m, x->ids);

	if (!row || get_u64(row + MR_ACCOUNT) != c->account)
		return ST_NOT_FOUND;
	switch (get_u32(row + MR_STATE)) {
	case MEDIA_PENDING:
		r->time_ms = m->time_ms + ttl;
		state_set(m, x->ids, MEDIA_FINAL);
		machine_todo_put(m, x->ids);
		due_move(m, x->ids, r->time_ms);
		return ST_OK;
	case MEDIA_FINAL:
		r->dup = true;
		r->time_ms = get_u64(row + MR_DUE);
		return ST_OK;
	default:
		return ST_GONE;
	}
}

static void doom(struct machine *m, const uint8_t *id)
{
	const uint8_t *row = machine_media_row(m, id);
	uint64_t account = get_u64(row + MR_ACCOUNT), size = get_u64(row + MR_SIZE);
	uint32_t state = get_u32(row + MR_STATE);

	if (state >= MEDIA_DOOMED)
		return;
	machine_todo_del(m, id, state == MEDIA_FINAL ? PLACE_ORIGIN : PLACE_HERE);
	state_set(m, id, MEDIA_DOOMED);
	due_move(m, id, 0);
	use_change(m, account, -(int64_t)size, -1, 0);
}

static int drop(struct machine *m, const struct cmd *c, const struct media_cmd *x)
{
	const uint8_t *row = machine_media_row(m, x->ids);

	if (!row || get_u64(row + MR_ACCOUNT) != c->account)
		return ST_NOT_FOUND;
	doom(m, x->ids);
	return ST_OK;
}

/* May its bytes be taken away?  Then it is doomed from here on, and no late FINISH makes
 * it what it cannot be any more. */
static bool sweep(struct machine *m, const uint8_t *id)
{
	const uint8_t *row = machine_media_row(m, id);
	uint64_t due, account;
	uint32_t flags;

	if (!row || get_u32(row + MR_STATE) == MEDIA_LEAVING)
		return false;
	due = get_u64(row + MR_DUE);
	account = get_u64(row + MR_ACCOUNT);
	flags = account_flags(m, account);
	if (due > m->expiry_ms && !(flags & ACCOUNT_ERASED))
		return false;
	if (flags & ACCOUNT_HELD) {
		due_move(m, id, m->time_ms + HELD_MS);
		return false;
	}
	doom(m, id);
	return true;
}

/* Its bytes are not here any more: nobody's but, perhaps, the origin's. */
static void gone_here(struct machine *m, const uint8_t *id)
{
	uint64_t account = get_u64(machine_media_row(m, id) + MR_ACCOUNT);
	uint8_t key[8 + MEDIA_ID];

	due_del(m, id);
	of_key(key, account, id);
	row_del(m->store, T_MEDIA_OF, key, sizeof key);
	use_change(m, account, 0, 0, -1);
	if (!use_row(m, account) && account_flags(m, account) & ACCOUNT_ERASED) {
		mark_key(key, account);
		row_del(m->store, T_MEDIA_DUE, key, 16);
	}
}

static void gone(struct machine *m, const uint8_t *id, bool everywhere)
{
	const uint8_t *row = machine_media_row(m, id);
	uint32_t state = row ? get_u32(row + MR_STATE) : MEDIA_NONE;

	if (state < MEDIA_DOOMED)
		return;
	everywhere |= get_u32(row + MR_PLACE) == PLACE_HERE && state == MEDIA_DOOMED;
	if (state == MEDIA_DOOMED)
		gone_here(m, id);
	if (everywhere) {
		machine_todo_del(m, id, PLACE_HERE);
		row_del(m->store, T_MEDIA, id, MEDIA_ID);
	} else if (state == MEDIA_DOOMED) {
		state_set(m, id, MEDIA_LEAVING);
		machine_todo_put(m, id);
	}
}

static int apply_command(struct machine *m, const struct cmd *c, const uint8_t nonce[16],
			 struct result *r, struct err *e)
{
	uint8_t may[MEDIA_IDS_MAX];
	struct media_cmd x;
	uint32_t i;

	(void)nonce;
	(void)e;
	r->status = ST_BAD_REQUEST;
	if (!media_decode(&x, c->bytes, c->bytes_len))
		return 0;
	if ((x.op == MEDIA_CREATE || x.op == MEDIA_DROP) &&
	    !device_is(m, c->account, c->device, x.epoch)) {
		r->status = ST_DEVICE_REMOVED;
		return 0;
	}
	switch (x.op) {
	case MEDIA_CREATE:
		r->status = create(m, c, &x, r);
		break;
	case MEDIA_FINISH:
		r->status = finish(m, c, &x, r);
		break;
	case MEDIA_DROP:
		r->status = drop(m, c, &x);
		break;
	case MEDIA_SWEEP:
		for (i = 0; i < x.n; i++)
			may[i] = sweep(m, x.ids + i * MEDIA_ID);
		machine_reply(m, r, may, x.n);
		r->status = ST_OK;
		break;
	case MEDIA_GONE:
	case MEDIA_LEFT:
		for (i = 0; i < x.n; i++)
			gone(m, x.ids + i * MEDIA_ID, x.op == MEDIA_GONE);
		r->status = ST_OK;
		break;
	case MEDIA_PLACED:
	case MEDIA_STUCK:
	case MEDIA_AGAIN:
		machine_origin_apply(m, &x, r);
		break;
	case MEDIA_OPS:
		break;
	}
	return 0;
}

/* ---- queries ---------------------------------------------------------------------------- */

static int ask_row(struct machine *m, const struct query *q, struct result *r, struct buf *out)
{
	const uint8_t *row;

	if (!machine_account(m, q->account) || !machine_device(m, q->account, q->device, r))
		return ST_DEVICE_REMOVED;
	row = machine_media_row(m, q->key + 1);
	if (!row || get_u64(row + MR_ACCOUNT) != q->account)
		return ST_NOT_FOUND;
	buf_put(out, row, MEDIA_ROW);
	return ST_OK;
}

struct listing {
	struct buf *out;
	const uint8_t *after;	  /* this key is not meant */
	uint64_t now_ms, account; /* a time and an account at which it ends; 0: none */
	uint64_t erased;	  /* a mark was met: of this account */
	unsigned n;
};

static bool on_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct listing *l = arg;

	if (klen != MEDIA_ID || len != MEDIA_ROW || !memcmp(key, l->after, MEDIA_ID))
		return true;
	buf_put(l->out, key, MEDIA_ID);
	buf_put(l->out, val, MEDIA_ROW);
	return ++l->n < MEDIA_IDS_MAX;
}

static bool on_due(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct listing *l = arg;
	uint64_t due;

	(void)len;
	memcpy(&due, key, 8);
	if (__builtin_bswap64(due) > l->now_ms)
		return false;
	if (klen == 16) {
		l->erased = get_u64(val);
		return false;
	}
	buf_put(l->out, (const uint8_t *)key + 8, MEDIA_ID);
	return ++l->n < MEDIA_IDS_MAX;
}

static bool on_owned(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct listing *l = arg;
	uint64_t account;

	(void)val;
	(void)len;
	memcpy(&account, key, 8);
	if (klen != 8 + MEDIA_ID || __builtin_bswap64(account) != l->account)
		return false;
	buf_put(l->out, (const uint8_t *)key + 8, MEDIA_ID);
	return ++l->n < MEDIA_IDS_MAX;
}

static int ask_due(struct machine *m, const struct query *q, struct buf *out, struct err *e)
{
	struct listing l = { .out = out, .now_ms = get_u64(q->key + 1) };
	uint64_t from;
	int rv;

	if (!use_row(m, 0)) /* most shards, and then nothing is walked through */
		return 0;
	rv = row_walk(m->store, T_MEDIA_DUE, on_due, &l, e);
	if (rv || !l.erased)
		return rv;
	l.account = l.erased;
	from = __builtin_bswap64(l.account);
	return l.n == MEDIA_IDS_MAX ?
		       0 :
		       row_walk_from(m->store, T_MEDIA_OF, &from, 8, on_owned, &l, e);
}

static int ask_known(struct machine *m, const struct query *q, struct buf *out)
{
	bool where = q->key[0] == MEDIA_ASK_WHERE;
	unsigned i, n = (q->key_len - 1u) / MEDIA_ID;

	if (!n || (q->key_len - 1u) % MEDIA_ID)
		return ST_BAD_REQUEST;
	for (i = 0; i < n; i++) {
		const uint8_t *row = machine_media_row(m, q->key + 1 + i * MEDIA_ID);
		uint32_t state = row ? get_u32(row + MR_STATE) : MEDIA_NONE;

		if (!where)
			buf_u8(out, (uint8_t)state);
		else
			buf_u8(out, state == MEDIA_FINAL ? (uint8_t)get_u32(row + MR_PLACE) :
							   PLACE_HERE);
	}
	return ST_OK;
}

static int execute_query(struct machine *m, const struct query *q, struct result *r,
			 struct buf *out, struct err *e)
{
	struct listing l = { .out = out, .after = q->key + 1 };
	const uint8_t *row;
	int rv = 0;

	r->status = ST_BAD_REQUEST;
	switch (q->key_len ? q->key[0] : 0) {
	case MEDIA_ASK_ROW:
		if (q->key_len == 1 + MEDIA_ID)
			r->status = ask_row(m, q, r, out);
		break;
	case MEDIA_ASK_USE:
	case MEDIA_ASK_ALL:
		row = use_row(m, q->key[0] == MEDIA_ASK_ALL ? 0 : q->account);
		if (row)
			buf_put(out, row, USE_ROW);
		else
			memset(buf_extend(out, USE_ROW), 0, USE_ROW);
		r->status = ST_OK;
		break;
	case MEDIA_ASK_DUE:
		if (q->key_len == 9) {
			r->status = ST_OK;
			rv = ask_due(m, q, out, e);
		}
		break;
	case MEDIA_ASK_KNOWN:
	case MEDIA_ASK_WHERE:
		r->status = ask_known(m, q, out);
		break;
	case MEDIA_ASK_TODO:
	case MEDIA_ASK_STUCK:
	case MEDIA_ASK_ORIGIN:
		rv = machine_origin_query(m, q, r, out, e);
		break;
	case MEDIA_ASK_LIST:
		if (q->key_len == 1 + MEDIA_ID) {
			r->status = ST_OK;
			rv = row_walk_from(m->store, T_MEDIA, q->key + 1, MEDIA_ID, on_row, &l, e);
		}
		break;
	}
	r->n_records = out->len > 0;
	return rv;
}

static void estimate_cost(const struct cmd *c, struct command_cost *cost)
{
	cost->needs_space = media_adds(c->bytes, c->bytes_len);
}

const struct service_ops media_service = {
	.type = CMD_MEDIA,
	.apply = apply_command,
	.query = execute_query,
	.account_erased = on_account_erased,
	.cost = estimate_cost,
};
