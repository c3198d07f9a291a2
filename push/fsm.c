/* The PUSH family: where devices can be woken, and what the shard's leader says became of
 * it (command.h).  The places themselves are rows of their own: they are long, and only
 * who sends reads them.  Of each account there is one short row with its sleepers. */
#include "base/assert.h"
#include "base/cursor.h"
#include "push/fsm.h"
#include "services/account/account_fsm.h"
#include "push/command.h"
#include "services/events.h"

enum sleeper_row {		      /* each of T_SLEEPER */
		   S_DEVICE = 0,      /* u32 */
		   S_UNREAD = 4,      /* u32, as it was told when it was woken last */
		   S_DEAD = 8,	      /* u32, slot of its dead letter + 1; 0: none */
		   S_REGISTERED = 16, /* u64, ms */
		   S_N = 24,	      /* u64, woken for, or given up */
		   S_WOKEN = 32,      /* u64, ms */
		   S_SALT = 40,	      /* 16: nobody who knows the account knows its wake-ups' ids */
		   SLEEPER_SIZE = 56,
};

enum wake_row {		     /* T_WAKE, "mark" */
		W_MARK = 0,  /* u64, what lies before it was looked at */
		W_END = 8,   /* u64, behind the last that has to; W_MARK: nothing waits */
		W_LATE = 16, /* u64, rows of those */
		W_DEAD = 24, /* u64, dead letters ever: the next one's slot */
		WAKE_ROW = 32,
};

enum late_row {
	L_N = 0, /* u64s */
	L_SINCE = 8,
	L_NEWEST = 16,
	L_TRIES = 24, /* u32s */
	L_UNREAD = 28,
	LATE_ROW = 32,
};

enum dead_row {
	DL_ACCOUNT = 0, /* u64s */
	DL_N = 8,
	DL_SINCE = 16,	/* ms, the first try */
	DL_AT = 24,	/* ms, given up */
	DL_DEVICE = 32, /* u32s */
	DL_TRIES = 36,
	DEAD_ROW = 40, /* then why */
};

/* ---- the mark ---------------------------------------------------------------------- */

static uint8_t *wake_row(struct machine *m, bool make)
{
	uint32_t len;
	uint8_t *row = row_get(m->store, T_WAKE, "mark", 4, &len);

	return row || !make ? row : row_put(m->store, T_WAKE, "mark", 4, WAKE_ROW);
}

static void on_record_appended(struct machine *m, uint32_t account_flags, uint64_t offset)
{
	uint8_t *row;

	if (!(account_flags & ACCOUNT_PUSH))
		return;
	row = wake_row(m, true);
	/* Nobody has to read through what lies between. */
	if (get_u64(row + W_MARK) == get_u64(row + W_END))
		put_u64(row + W_MARK, offset);
	put_u64(row + W_END, offset + 1);
	row_dirty(m->store, row);
	m->events |= EVENT_PUSH_DUE;
}

bool machine_wake(struct machine *m, uint64_t *mark, uint64_t *end, uint64_t *late)
{
	const uint8_t *row = wake_row(m, false);

	*mark = row ? get_u64(row + W_MARK) : 0;
	*end = row ? get_u64(row + W_END) : 0;
	*late = row ? get_u64(row + W_LATE) : 0;
	return *mark < *end || *late;
}

/* ---- sleepers ------------------------------------------------------------------------ */

static uint8_t *sleepers(struct machine *m, uint64_t account, uint32_t *len)
{
	uint64_t key = __builtin_bswap64(account);

	*len = 0;
	return row_get(m->store, T_SLEEPER, &key, 8, len);
}

static uint8_t *sleeper(struct machine *m, uint64_t account, uint32_t device)
{
	uint32_t len, i;
	uint8_t *row = sleepers(m, account, &len);

	for (i = 0; i < len; i += SLEEPER_SIZE)
		if (get_u32(row + i + S_DEVICE) == device)
			return row + i;
	return NULL;
}

static void changed(struct machine *m, uint64_t account)
{
	uint32_t len;

	row_dirty(m->store, sleepers(m, account, &len));
}

static void flag(struct machine *m, uint64_t account, bool on)
{
	uint8_t *row = machine_account(m, account);
	uint32_t flags = get_u32(row + A_FLAGS) & ~ACCOUNT_PUSH;

	put_u32(row + A_FLAGS, on ? flags | ACCOUNT_PUSH : flags);
	row_dirty(m->store, row);
}

unsigned machine_sleepers(struct machine *m, uint64_t account,
			  struct machine_sleeper out[DEVICES_MAX])
{
	uint32_t len, i;
	const uint8_t *row = machine_account(m, account);
	unsigned n = 0;

	if (!row || !(get_u32(row + A_FLAGS) & ACCOUNT_PUSH))
		return 0;
	row = sleepers(m, account, &len);
	for (i = 0; i < len; i += SLEEPER_SIZE)
		out[n++] = (struct machine_sleeper){
			.device = get_u32(row + i + S_DEVICE),
			.unread = get_u32(row + i + S_UNREAD),
			.registered_ms = get_u64(row + i + S_REGISTERED),
			.n = get_u64(row + i + S_N),
			.woken_ms = get_u64(row + i + S_WOKEN),
		};
	for (i = 0; i < n; i++)
		memcpy(out[i].salt, row + i * SLEEPER_SIZE + S_SALT, 16);
	for (i = 0; i < n; i++) {
		struct result r = { 0 };

		machine_device(m, account, out[i].device, &r);
		out[i].cursor = r.cursor;
	}
	return n;
}

const uint8_t *machine_place(struct machine *m, uint64_t account, uint32_t device, uint32_t *len)
{
	uint8_t key[12];

	return row_get(m->store, T_PLACE, key, machine_device_key(key, account, device), len);
}

/* ---- late and dead --------------------------------------------------------------------- */

static void late_count(struct machine *m, int by)
{
	uint8_t *row = wake_row(m, true);

	put_u64(row + W_LATE, get_u64(row + W_LATE) + (uint64_t)by);
	row_dirty(m->store, row);
}

static void late_put(struct machine *m, const struct sleeper_told *t)
{
	uint8_t key[12], *row;
	uint32_t len;
	bool was;

	machine_device_key(key, t->account, t->device);
	was = row_get(m->store, T_WAKE, key, 12, &len);
	row = row_put(m->store, T_WAKE, key, 12, LATE_ROW);
	put_u64(row + L_N, t->n);
	put_u64(row + L_SINCE, t->since_ms);
	put_u64(row + L_NEWEST, t->newest);
	put_u32(row + L_TRIES, t->tries);
	put_u32(row + L_UNREAD, t->unread);
	if (!was)
		late_count(m, 1);
}

static void late_drop(struct machine *m, uint64_t account, uint32_t device)
{
	uint8_t key[12];
	uint32_t len;

	machine_device_key(key, account, device);
	if (!row_get(m->store, T_WAKE, key, 12, &len))
		return;
	row_del(m->store, T_WAKE, key, 12);
	late_count(m, -1);
}

/* It is settled up to this number.  What the row tells of beyond it still waits. */
static void late_settle(struct machine *m, const struct sleeper_told *t)
{
	uint8_t key[12], *row;
	uint32_t len;

	machine_device_key(key, t->account, t->device);
	row = row_get(m->store, T_WAKE, key, 12, &len);
	if (!row || get_u64(row + L_NEWEST) <= t->n) {
		late_drop(m, t->account, t->device);
		return;
	}
	put_u64(row + L_N, get_u64(row + L_NEWEST));
	put_u64(row + L_SINCE, m->time_ms);
	put_u32(row + L_TRIES, 0);
	row_dirty(m->store, row);
}

static uint8_t *dead_row(struct machine *m, uint32_t slot, uint32_t *len)
{
	uint32_t key = __builtin_bswap32(slot);

	return row_get(m->store, T_DEAD, &key, 4, len);
}

/* Its letter, unless newer ones of others have pushed it out. */
static void dead_drop(struct machine *m, uint64_t account, uint32_t device, uint32_t dead)
{
	uint32_t len, key = __builtin_bswap32(dead - 1);
	const uint8_t *row = dead ? dead_row(m, dead - 1, &len) : NULL;

	if (row && get_u64(row + DL_ACCOUNT) == account && get_u32(row + DL_DEVICE) == device)
		row_del(m->store, T_DEAD, &key, 4);
}

static uint32_t dead_put(struct machine *m, const struct sleeper_told *t)
{
	uint8_t *row = wake_row(m, true);
	uint64_t n = get_u64(row + W_DEAD);
	uint32_t slot = (uint32_t)(n % SLEEPER_DEAD_MAX), key = __builtin_bswap32(slot);

	put_u64(row + W_DEAD, n + 1);
	row_dirty(m->store, row);
	row = row_put(m->store, T_DEAD, &key, 4, DEAD_ROW + t->why_len);
	put_u64(row + DL_ACCOUNT, t->account);
	put_u64(row + DL_N, t->n);
	put_u64(row + DL_SINCE, t->since_ms);
	put_u64(row + DL_AT, m->time_ms);
	put_u32(row + DL_DEVICE, t->device);
	put_u32(row + DL_TRIES, t->tries);
	if (t->why_len)
		memcpy(row + DEAD_ROW, t->why, t->why_len);
	return slot + 1;
}

/* ---- places ---------------------------------------------------------------------------- */

static void remove_endpoint(struct machine *m, uint64_t account, uint32_t device)
{
	uint64_t key = __builtin_bswap64(account);
	uint8_t place[12], *row = machine_account(m, account), *s;
	uint32_t len;

	if (!row) {
		store_report_missing_row(m->store, T_ACCOUNT);
		return;
	}
	s = get_u32(row + A_FLAGS) & ACCOUNT_PUSH ? sleeper(m, account, device) : NULL;
	if (!s)
		return;
	late_drop(m, account, device);
	s = sleeper(m, account, device); /* rows move */
	dead_drop(m, account, device, get_u32(s + S_DEAD));
	row_del(m->store, T_PLACE, place, machine_device_key(place, account, device));
	row = sleepers(m, account, &len);
	s = sleeper(m, account, device);
	if (len == SLEEPER_SIZE) {
		row_del(m->store, T_SLEEPER, &key, 8);
		flag(m, account, false);
		return;
	}
	memmove(s, s + SLEEPER_SIZE, (size_t)(row + len - s) - SLEEPER_SIZE);
	row_put(m->store, T_SLEEPER, &key, 8, len - SLEEPER_SIZE);
}

/* The same again is newer: a carrier that gave it up before may know it now. */
static int place(struct machine *m, const struct cmd *c, const struct sleeper_cmd *x,
		 const uint8_t nonce[16], struct result *r)
{
	uint64_t key = __builtin_bswap64(c->account);
	uint8_t full[12], *s;
	uint32_t len;

	if (!machine_account(m, c->account) || !machine_device(m, c->account, c->device, r) ||
	    r->epoch != x->epoch)
		return ST_DEVICE_REMOVED;
	if (!x->len) {
		remove_endpoint(m, c->account, c->device);
		return ST_OK;
	}
	s = row_put(m->store, T_PLACE, full, machine_device_key(full, c->account, c->device),
		    x->len);
	memcpy(s, x->bytes, x->len);
	s = sleeper(m, c->account, c->device);
	if (!s) {
		sleepers(m, c->account, &len);
		s = row_put(m->store, T_SLEEPER, &key, 8, len + SLEEPER_SIZE);
		s += len;
		put_u32(s + S_DEVICE, c->device);
		memcpy(s + S_SALT, nonce, 16);
		flag(m, c->account, true);
		s = sleeper(m, c->account, c->device);
	}
	put_u64(s + S_REGISTERED, m->time_ms);
	changed(m, c->account);
	r->n = machine_inbox_end(m, c->account);
	return ST_OK;
}

/* ---- what the leader says ------------------------------------------------------------------ */

/* `n` rises only: what a former leader says late changes nothing. */
static void settle(struct machine *m, const struct sleeper_told *t, uint32_t dead)
{
	uint8_t *s = sleeper(m, t->account, t->device);

	if (t->n > get_u64(s + S_N))
		put_u64(s + S_N, t->n);
	if (t->outcome == SLEEPER_WOKEN) {
		put_u64(s + S_WOKEN, m->time_ms);
		put_u32(s + S_UNREAD, t->unread);
	}
	put_u32(s + S_DEAD, dead);
	changed(m, t->account);
}

static void told(struct machine *m, const struct sleeper_told *t)
{
	const uint8_t *s = sleeper(m, t->account, t->device);

	if (!s) /* it went meanwhile, with all that is here */
		return;
	if (t->outcome == SLEEPER_GONE) {
		if (get_u64(s + S_REGISTERED) <= t->registered_ms)
			remove_endpoint(m, t->account, t->device);
		return;
	}
	if (t->outcome == SLEEPER_LATE) {
		late_put(m, t);
		return;
	}
	if (t->outcome == SLEEPER_CAME) {
		late_drop(m, t->account, t->device);
		return;
	}
	dead_drop(m, t->account, t->device, get_u32(s + S_DEAD));
	late_settle(m, t);
	settle(m, t, t->outcome == SLEEPER_DEAD ? dead_put(m, t) : 0);
}

static int apply_told(struct machine *m, const struct sleeper_cmd *x)
{
	struct cursor in = cursor_of(x->bytes, x->len);
	struct sleeper_told t;
	uint8_t *row = wake_row(m, true);

	if (x->mark > get_u64(row + W_END))
		return ST_BAD_REQUEST;
	if (x->mark > get_u64(row + W_MARK)) {
		put_u64(row + W_MARK, x->mark);
		row_dirty(m->store, row);
	}
	while (cursor_left(&in)) {
		AN(sleeper_told_get(&t, &in));
		told(m, &t);
	}
	return ST_OK;
}

static void retry_one(struct machine *m, uint32_t slot, const uint8_t *row)
{
	struct sleeper_told t = { .account = get_u64(row + DL_ACCOUNT),
				  .device = get_u32(row + DL_DEVICE),
				  .n = get_u64(row + DL_N),
				  .newest = get_u64(row + DL_N),
				  .unread = 1, /* or more */
				  .since_ms = m->time_ms };
	uint8_t *s;

	dead_drop(m, t.account, t.device, slot + 1);
	s = sleeper(m, t.account, t.device);
	if (!s || get_u32(s + S_DEAD) != slot + 1)
		return; /* a newer one tells of it */
	put_u32(s + S_DEAD, 0);
	if (get_u64(s + S_N) == t.n) /* it was not woken for it after all */
		put_u64(s + S_N, t.n - 1);
	changed(m, t.account);
	late_put(m, &t);
}

static int retry(struct machine *m, uint64_t account, struct result *r)
{
	uint32_t slot, len;

	for (slot = 0; slot < SLEEPER_DEAD_MAX; slot++) {
		const uint8_t *row = dead_row(m, slot, &len);

		if (!row || (account != SLEEPER_ALL && get_u64(row + DL_ACCOUNT) != account))
			continue;
		retry_one(m, slot, row);
		r->n++;
	}
	if (r->n)
		m->events |= EVENT_PUSH_DUE | EVENT_PUSH_REQUEUED;
	return ST_OK;
}

static int apply_command(struct machine *m, const struct cmd *c, const uint8_t nonce[16],
			 struct result *r, struct err *e)
{
	struct sleeper_cmd x;

	(void)e;
	r->status = ST_BAD_REQUEST;
	if (!sleeper_cmd_get(&x, c))
		return 0;
	switch (x.op) {
	case SLEEPER_PLACE:
		r->status = place(m, c, &x, nonce, r);
		break;
	case SLEEPER_TOLD:
		r->status = apply_told(m, &x);
		break;
	case SLEEPER_RETRY:
		r->status = retry(m, c->account, r);
		break;
	}
	return 0;
}

/* ---- for the leader: who is late ------------------------------------------------------------- */

struct late_walk {
	void (*cb)(void *arg, const struct machine_late *l);
	void *arg;
};

static bool late_one(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	const struct late_walk *w = arg;
	const uint8_t *k = key, *v = val;
	struct machine_late l;
	uint64_t account;
	uint32_t device;

	if (klen != 12 || len != LATE_ROW)
		return true;
	memcpy(&account, k, 8);
	memcpy(&device, k + 8, 4);
	l = (struct machine_late){ .account = __builtin_bswap64(account),
				   .device = __builtin_bswap32(device),
				   .n = get_u64(v + L_N),
				   .since_ms = get_u64(v + L_SINCE),
				   .newest = get_u64(v + L_NEWEST),
				   .tries = get_u32(v + L_TRIES),
				   .unread = get_u32(v + L_UNREAD) };
	w->cb(w->arg, &l);
	return true;
}

int machine_late(struct machine *m, void (*cb)(void *arg, const struct machine_late *l), void *arg,
		 struct err *e)
{
	struct late_walk w = { cb, arg };

	return row_walk(m->store, T_WAKE, late_one, &w, e);
}

/* ---- queries ----------------------------------------------------------------------------- */

static int ask_place(struct machine *m, const struct query *q, struct result *r, struct buf *out)
{
	const uint8_t *s, *p;
	uint32_t len;

	if (!machine_account(m, q->account) || !machine_device(m, q->account, q->device, r))
		return ST_DEVICE_REMOVED;
	s = sleeper(m, q->account, q->device);
	if (!s)
		return ST_NOT_FOUND;
	buf_u64(out, get_u64(s + S_REGISTERED));
	buf_u64(out, get_u64(s + S_WOKEN));
	buf_u64(out, get_u64(s + S_N));
	p = machine_place(m, q->account, q->device, &len);
	if (p)
		buf_put(out, p, len);
	return ST_OK;
}

static void ask_status(struct machine *m, struct buf *out)
{
	uint64_t mark, end, late, dead = 0;
	uint32_t slot, len;

	machine_wake(m, &mark, &end, &late);
	for (slot = 0; slot < SLEEPER_DEAD_MAX; slot++)
		dead += dead_row(m, slot, &len) != NULL;
	buf_u64(out, mark);
	buf_u64(out, end);
	buf_u64(out, late);
	buf_u64(out, dead);
}

static void ask_dead(struct machine *m, uint32_t slot, struct buf *out)
{
	uint32_t len;

	buf_u32(out, 0);
	for (; slot < SLEEPER_DEAD_MAX && out->len < QUERY_BYTES_MAX; slot++) {
		const uint8_t *row = dead_row(m, slot, &len);

		if (!row)
			continue;
		buf_put(out, row, DEAD_ROW);
		buf_lv(out, row + DEAD_ROW, len - DEAD_ROW);
	}
	put_u32(out->data, slot < SLEEPER_DEAD_MAX ? slot : 0);
}

static int execute_query(struct machine *m, const struct query *q, struct result *r,
			 struct buf *out, struct err *e)
{
	uint8_t ask = q->key_len ? q->key[0] : 0;

	(void)e;
	if (ask == SLEEPER_ASK_PLACE && q->key_len == 1)
		r->status = ask_place(m, q, r, out);
	else if (ask == SLEEPER_ASK_STATUS && q->key_len == 1)
		ask_status(m, out);
	else if (ask == SLEEPER_ASK_DEAD && q->key_len == 5)
		ask_dead(m, __builtin_bswap32(get_u32(q->key + 1)), out);
	else
		r->status = ST_BAD_REQUEST;
	r->n_records = out->len > 0;
	return 0;
}

const struct service_ops push_service = {
	.type = CMD_PUSH,
	.apply = apply_command,
	.query = execute_query,
	.record_appended = on_record_appended,
	.device_removed = remove_endpoint,
};
