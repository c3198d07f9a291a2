/* What has to be done at the origin of media (media/cdn/origin.h), in its order: objects come
 * there once they are final, and leave it when they are gone here.  Part of the MEDIA
 * family; rows of objects are media/fsm.c's.
 *
 *	what u8, place BE64 -> id, since ms u64 */
#include "services/account/account_fsm.h"
#include "media/command.h"
#include "media/fsm.h"
#include "services/events.h"

enum order_row { O_ID = 0, O_SINCE = 16, ORDER_ROW = 24 };
enum todos_row {	       /* under a zero; u64 each */
		 TS_LAST = 0,  /* place that was given */
		 TS_COUNT = 0, /* + 8 * enum media_todo */
		 TS_STUCK = 24,
		 TODOS_ROW = 32,
};
enum stuck_row { MS_AT = 0 /* u64 */, MS_TRIES = 8 /* u32 */, MS_WHY = 12 };

static uint8_t *todos_row(struct machine *m)
{
	uint32_t len;

	return row_get(m->store, T_MEDIA_TODO, "", 1, &len);
}

static uint64_t todos_add(struct machine *m, unsigned at, uint64_t n)
{
	uint8_t *row = todos_row(m);

	if (!row)
		row = row_put(m->store, T_MEDIA_TODO, "", 1, TODOS_ROW);
	put_u64(row + at, get_u64(row + at) + n);
	row_dirty(m->store, row);
	m->events |= EVENT_ORIGIN_QUEUE;
	return get_u64(row + at);
}

static void todo_key(uint8_t key[9], enum media_todo what, uint64_t n)
{
	n = __builtin_bswap64(n);
	key[0] = (uint8_t)what;
	memcpy(key + 1, &n, 8);
}

static enum media_todo todo_of(const uint8_t *media_row)
{
	return get_u32(media_row + MR_STATE) == MEDIA_LEAVING ? TODO_LEAVES : TODO_COMES;
}

void machine_todo_put(struct machine *m, const uint8_t *id)
{
	uint64_t n = todos_add(m, TS_LAST, 1);
	uint8_t *row = machine_media_row(m, id), key[9];
	enum media_todo what = todo_of(row);

	put_u64(row + MR_TODO, n);
	row_dirty(m->store, row);
	todo_key(key, what, n);
	row = row_put(m->store, T_MEDIA_TODO, key, sizeof key, ORDER_ROW);
	memcpy(row + O_ID, id, MEDIA_ID);
	put_u64(row + O_SINCE, m->time_ms);
	todos_add(m, TS_COUNT + 8 * what, 1);
}

/* Nothing has to be done there, as far as the row knows; and it is not stuck. */
void machine_todo_del(struct machine *m, const uint8_t *id, enum media_place place)
{
	uint8_t *row = machine_media_row(m, id), key[9];
	enum media_todo what = todo_of(row);
	uint64_t n = get_u64(row + MR_TODO);
	bool stuck = get_u32(row + MR_PLACE) == PLACE_STUCK;

	put_u64(row + MR_TODO, 0);
	put_u32(row + MR_PLACE, place);
	row_dirty(m->store, row);
	if (n) {
		todo_key(key, what, n);
		row_del(m->store, T_MEDIA_TODO, key, sizeof key);
		todos_add(m, TS_COUNT + 8 * what, UINT64_MAX);
	}
	if (stuck) {
		row_del(m->store, T_MEDIA_STUCK, id, MEDIA_ID);
		todos_add(m, TS_STUCK, UINT64_MAX);
	}
}

void machine_media_todo(struct machine *m, struct media_todos *out)
{
	const uint8_t *row = todos_row(m);

	*out = (struct media_todos){ 0 };
	if (!row)
		return;
	out->last = get_u64(row + TS_LAST);
	out->comes = get_u64(row + TS_COUNT + 8 * TODO_COMES);
	out->leaves = get_u64(row + TS_COUNT + 8 * TODO_LEAVES);
	out->stuck = get_u64(row + TS_STUCK);
}

bool machine_media_waits(struct machine *m, enum media_todo what, uint64_t place)
{
	uint8_t key[9];
	uint32_t len;

	todo_key(key, what, place);
	return row_get(m->store, T_MEDIA_TODO, key, sizeof key, &len);
}

/* ---- the commands --------------------------------------------------------------------- */

static bool is_final(struct machine *m, const uint8_t *id)
{
	const uint8_t *row = machine_media_row(m, id);

	return row && get_u32(row + MR_STATE) == MEDIA_FINAL;
}

static void stuck(struct machine *m, const struct media_cmd *x)
{
	uint8_t *row;

	if (!is_final(m, x->ids) || !get_u64(machine_media_row(m, x->ids) + MR_TODO))
		return;
	machine_todo_del(m, x->ids, PLACE_STUCK);
	row = row_put(m->store, T_MEDIA_STUCK, x->ids, MEDIA_ID, MS_WHY + x->why_len);
	put_u64(row + MS_AT, m->time_ms);
	put_u32(row + MS_TRIES, x->objects);
	if (x->why_len)
		memcpy(row + MS_WHY, x->why, x->why_len);
	todos_add(m, TS_STUCK, 1);
}

static bool again(struct machine *m, const uint8_t *id)
{
	if (!is_final(m, id))
		return false;
	machine_todo_del(m, id, PLACE_HERE);
	machine_todo_put(m, id);
	return true;
}

void machine_origin_apply(struct machine *m, const struct media_cmd *x, struct result *r)
{
	uint8_t wanted[MEDIA_IDS_MAX];
	uint32_t i;

	for (i = 0; i < x->n; i++) {
		const uint8_t *id = x->ids + i * MEDIA_ID;

		if (x->op == MEDIA_AGAIN) {
			r->n += again(m, id);
		} else if (x->op == MEDIA_PLACED) {
			wanted[i] = is_final(m, id);
			if (wanted[i])
				machine_todo_del(m, id, PLACE_ORIGIN);
		}
	}
	if (x->op == MEDIA_PLACED)
		machine_reply(m, r, wanted, x->n);
	if (x->op == MEDIA_STUCK)
		stuck(m, x);
	r->status = ST_OK;
}

/* ---- queries --------------------------------------------------------------------------- */

struct listing {
	struct buf *out;
	const uint8_t *key; /* of the query */
	unsigned n;
};

static bool on_todo(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct listing *l = arg;
	uint64_t n;

	if (klen != 9 || len != ORDER_ROW || memcmp(key, l->key + 1, 1))
		return false;
	memcpy(&n, (const uint8_t *)key + 1, 8);
	buf_u64(l->out, __builtin_bswap64(n));
	buf_put(l->out, (const uint8_t *)val + O_SINCE, 8);
	buf_put(l->out, (const uint8_t *)val + O_ID, MEDIA_ID);
	memset(buf_extend(l->out, MEDIA_ROW), 0, MEDIA_ROW);
	return ++l->n < MEDIA_IDS_MAX;
}

static int ask_todo(struct machine *m, const struct query *q, struct buf *out, struct err *e)
{
	struct listing l = { .out = out, .key = q->key };
	struct media_todos all;
	const uint8_t *row;
	uint8_t key[9], *p;
	unsigned i;
	int rv;

	machine_media_todo(m, &all);
	buf_u64(out, all.last);
	todo_key(key, (enum media_todo)q->key[1], get_u64(q->key + 2) + 1);
	rv = row_walk_from(m->store, T_MEDIA_TODO, key, sizeof key, on_todo, &l, e);
	/* A walk must not look at other rows. */
	for (i = 0; !rv && i < l.n; i++) {
		p = out->data + 8 + i * MEDIA_TODO;
		row = machine_media_row(m, p + TODO_ID);
		if (row)
			memcpy(p + TODO_ROW, row, MEDIA_ROW);
	}
	return rv;
}

static bool on_first(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	if (klen == 9 && len == ORDER_ROW && *(const uint8_t *)key == TODO_COMES)
		*(uint64_t *)arg = get_u64((const uint8_t *)val + O_SINCE);
	return false;
}

static int ask_origin(struct machine *m, struct buf *out, struct err *e)
{
	struct media_todos all;
	uint64_t since = 0;
	uint8_t key[9];
	int rv;

	machine_media_todo(m, &all);
	todo_key(key, TODO_COMES, 0);
	rv = row_walk_from(m->store, T_MEDIA_TODO, key, sizeof key, on_first, &since, e);
	buf_u64(out, all.comes);
	buf_u64(out, all.leaves);
	buf_u64(out, all.stuck);
	buf_u64(out, since);
	return rv;
}

static bool on_stuck(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct listing *l = arg;

	if (klen != MEDIA_ID || len < MS_WHY || !memcmp(key, l->key + 1, MEDIA_ID))
		return true;
	buf_put(l->out, key, MEDIA_ID);
	buf_put(l->out, val, MS_WHY);
	buf_lv(l->out, (const uint8_t *)val + MS_WHY, len - MS_WHY);
	return l->out->len < QUERY_BYTES_MAX;
}

int machine_origin_query(struct machine *m, const struct query *q, struct result *r,
			 struct buf *out, struct err *e)
{
	struct listing l = { .out = out, .key = q->key };

	r->status = ST_OK;
	if (q->key[0] == MEDIA_ASK_ORIGIN)
		return ask_origin(m, out, e);
	if (q->key[0] == MEDIA_ASK_TODO && q->key_len == 10)
		return ask_todo(m, q, out, e);
	if (q->key[0] == MEDIA_ASK_STUCK && q->key_len == 1 + MEDIA_ID)
		return row_walk_from(m->store, T_MEDIA_STUCK, q->key + 1, MEDIA_ID, on_stuck, &l,
				     e);
	r->status = ST_BAD_REQUEST;
	return 0;
}
