/* The part of the media state machine that keeps each shard's durable queue of uploads to and
 * deletions from the CDN origin. origin.c consumes the queue. An entry is one row:
 *
 *   key    enum origin_action u8, position (big-endian u64)
 *   value  object ID, time at which it was queued (u64) */
#include "media/metadata/command.h"
#include "media/metadata/fsm.h"
#include "services/account/account_fsm.h"
#include "services/events.h"

enum queue_row { QUEUE_ID = 0, QUEUE_SINCE = 16, QUEUE_ROW = 24 };
/* The u64 counters of the queue. Their key is a single zero byte. */
enum counters_row {
	COUNTER_LAST = 0,   /* the last position that was assigned */
	COUNTER_QUEUED = 0, /* base offset: an action's queue length is at 8 * enum origin_action */
	COUNTER_STUCK = 24, /* uploads that were abandoned after too many failures */
	COUNTERS_ROW = 32,
};
enum stuck_row { STUCK_AT = 0 /* u64 */, STUCK_ATTEMPTS = 8 /* u32 */, STUCK_REASON = 12 };

static uint8_t *get_counters(struct fsm *m)
{
	uint32_t len;

	return row_get(m->store, T_ORIGIN_QUEUE, "", 1, &len);
}

/* Returns the counter's new value. The sum wraps around, so adding UINT64_MAX subtracts 1. */
static uint64_t add_to_counter(struct fsm *m, unsigned field, uint64_t n)
{
	uint8_t *row = get_counters(m);

	if (!row)
		row = row_put(m->store, T_ORIGIN_QUEUE, "", 1, COUNTERS_ROW);
	put_u64(row + field, get_u64(row + field) + n);
	row_dirty(m->store, row);
	m->events |= EVENT_ORIGIN_QUEUE;
	return get_u64(row + field);
}

static void make_queue_key(uint8_t key[9], enum origin_action action, uint64_t n)
{
	n = __builtin_bswap64(n);
	key[0] = (uint8_t)action;
	memcpy(key + 1, &n, 8);
}

static enum origin_action action_for_row(const uint8_t *media_row)
{
	return get_u32(media_row + MR_STATE) == MEDIA_ORIGIN_DELETE ? ORIGIN_DELETE : ORIGIN_UPLOAD;
}

void origin_fsm_enqueue(struct fsm *m, const uint8_t *id)
{
	uint64_t n = add_to_counter(m, COUNTER_LAST, 1);
	uint8_t *row = media_get_row(m, id), key[9];
	enum origin_action action = action_for_row(row);

	m->job = n;
	put_u64(row + MR_QUEUE_POSITION, n);
	row_dirty(m->store, row);
	make_queue_key(key, action, n);
	row = row_put(m->store, T_ORIGIN_QUEUE, key, sizeof key, QUEUE_ROW);
	memcpy(row + QUEUE_ID, id, MEDIA_ID);
	put_u64(row + QUEUE_SINCE, m->time_ms);
	add_to_counter(m, COUNTER_QUEUED + 8 * action, 1);
}

void origin_fsm_delete_entry(struct fsm *m, const uint8_t *id)
{
	uint8_t *row = media_get_row(m, id), key[9];
	enum origin_action action = action_for_row(row);
	uint64_t n = get_u64(row + MR_QUEUE_POSITION);

	if (!n)
		return;
	make_queue_key(key, action, n);
	row_del(m->store, T_ORIGIN_QUEUE, key, sizeof key);
	add_to_counter(m, COUNTER_QUEUED + 8 * action, UINT64_MAX);
}

void origin_fsm_dequeue(struct fsm *m, const uint8_t *id, enum media_location location)
{
	uint8_t *row;
	bool was_stuck;

	origin_fsm_delete_entry(m, id);
	row = media_get_row(m, id);
	was_stuck = get_u32(row + MR_LOCATION) == LOCATION_STUCK;
	put_u64(row + MR_QUEUE_POSITION, 0);
	put_u32(row + MR_LOCATION, location);
	row_dirty(m->store, row);
	if (was_stuck) {
		row_del(m->store, T_ORIGIN_FAILED_UPLOAD, id, MEDIA_ID);
		add_to_counter(m, COUNTER_STUCK, UINT64_MAX);
	}
}

void origin_fsm_purge_stuck(struct fsm *m, const struct moved_row *row)
{
	uint32_t len;

	if (row_get(m->store, T_ORIGIN_FAILED_UPLOAD, row->key, row->key_len, &len))
		add_to_counter(m, COUNTER_STUCK, UINT64_MAX);
}

void origin_fsm_import_stuck(struct fsm *m, const struct moved_row *row)
{
	origin_fsm_purge_stuck(m, row);
	fsm_store_row(m, row);
	if (row->value)
		add_to_counter(m, COUNTER_STUCK, 1);
}

void origin_fsm_counts(struct fsm *m, struct origin_counts *out)
{
	const uint8_t *row = get_counters(m);

	*out = (struct origin_counts){ 0 };
	if (!row)
		return;
	out->last = get_u64(row + COUNTER_LAST);
	out->uploads = get_u64(row + COUNTER_QUEUED + 8 * ORIGIN_UPLOAD);
	out->deletions = get_u64(row + COUNTER_QUEUED + 8 * ORIGIN_DELETE);
	out->stuck = get_u64(row + COUNTER_STUCK);
}

bool origin_fsm_is_queued(struct fsm *m, enum origin_action action, uint64_t position)
{
	uint8_t key[9];
	uint32_t len;

	make_queue_key(key, action, position);
	return row_get(m->store, T_ORIGIN_QUEUE, key, sizeof key, &len);
}

/* ---- Commands ---------------------------------------------------------------------------- */

static bool is_final(struct fsm *m, const uint8_t *id)
{
	const uint8_t *row = media_get_row(m, id);

	return row && media_is_local(m, id) && get_u32(row + MR_STATE) == MEDIA_FINAL;
}

static void mark_stuck(struct fsm *m, const struct media_cmd *args)
{
	uint8_t *row;

	if (!is_final(m, args->ids) || !get_u64(media_get_row(m, args->ids) + MR_QUEUE_POSITION))
		return;
	origin_fsm_dequeue(m, args->ids, LOCATION_STUCK);
	row = row_put(m->store, T_ORIGIN_FAILED_UPLOAD, args->ids, MEDIA_ID,
		      STUCK_REASON + args->reason_len);
	put_u64(row + STUCK_AT, m->time_ms);
	put_u32(row + STUCK_ATTEMPTS, args->objects);
	if (args->reason_len)
		memcpy(row + STUCK_REASON, args->reason, args->reason_len);
	add_to_counter(m, COUNTER_STUCK, 1);
}

static bool requeue_upload(struct fsm *m, const uint8_t *id)
{
	if (!is_final(m, id))
		return false;
	origin_fsm_dequeue(m, id, LOCATION_STORE);
	origin_fsm_enqueue(m, id);
	return true;
}

void origin_fsm_apply(struct fsm *m, const struct media_cmd *args, struct result *r)
{
	uint8_t wanted[MEDIA_IDS_MAX];
	uint32_t i;

	for (i = 0; i < args->n; i++) {
		const uint8_t *id = args->ids + i * MEDIA_ID;

		if (args->op == MEDIA_REQUEUE) {
			r->n += requeue_upload(m, id);
		} else if (args->op == MEDIA_UPLOADED) {
			/* The consumer deletes an unwanted upload, but the object's new shard may
			 * already serve it. */
			wanted[i] = is_final(m, id) || !media_is_local(m, id);
			if (is_final(m, id))
				origin_fsm_dequeue(m, id, LOCATION_ORIGIN);
		}
	}
	if (args->op == MEDIA_UPLOADED)
		service_reply(m, r, wanted, args->n);
	if (args->op == MEDIA_STUCK)
		mark_stuck(m, args);
	r->status = ST_OK;
}

/* ---- Queries ----------------------------------------------------------------------------- */

struct listing {
	struct fsm *fsm;
	struct buf *out;
	const uint8_t *key; /* the query's key */
	unsigned n;
};

static bool on_queue_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct listing *l = arg;
	uint64_t n;

	if (klen != 9 || len != QUEUE_ROW || memcmp(key, l->key + 1, 1))
		return false;
	memcpy(&n, (const uint8_t *)key + 1, 8);
	buf_u64(l->out, __builtin_bswap64(n));
	buf_put(l->out, (const uint8_t *)val + QUEUE_SINCE, 8);
	buf_put(l->out, (const uint8_t *)val + QUEUE_ID, MEDIA_ID);
	memset(buf_extend(l->out, MEDIA_ROW), 0, MEDIA_ROW);
	return ++l->n < MEDIA_IDS_MAX;
}

static int query_queue(struct fsm *m, const struct query *q, struct buf *out, struct err *e)
{
	struct listing l = { .fsm = m, .out = out, .key = q->key };
	struct origin_counts counts;
	const uint8_t *row;
	uint8_t key[9], *p;
	unsigned i;
	int rv;

	origin_fsm_counts(m, &counts);
	buf_u64(out, counts.last);
	make_queue_key(key, (enum origin_action)q->key[1], get_u64(q->key + 2) + 1);
	rv = row_walk_from(m->store, T_ORIGIN_QUEUE, key, sizeof key, on_queue_row, &l, e);
	/* Add the objects' rows afterwards, because a walk must not access other rows. */
	for (i = 0; !rv && i < l.n; i++) {
		p = out->data + 8 + i * ORIGIN_ENTRY_SIZE;
		row = media_get_row(m, p + ORIGIN_ENTRY_ID);
		if (row)
			memcpy(p + ORIGIN_ENTRY_ROW, row, MEDIA_ROW);
	}
	return rv;
}

static bool on_oldest_upload(void *arg, const void *key, unsigned klen, const void *val,
			     uint32_t len)
{
	if (klen == 9 && len == QUEUE_ROW && *(const uint8_t *)key == ORIGIN_UPLOAD)
		*(uint64_t *)arg = get_u64((const uint8_t *)val + QUEUE_SINCE);
	return false;
}

static int query_status(struct fsm *m, struct buf *out, struct err *e)
{
	struct origin_counts counts;
	uint64_t since = 0;
	uint8_t key[9];
	int rv;

	origin_fsm_counts(m, &counts);
	make_queue_key(key, ORIGIN_UPLOAD, 0);
	rv = row_walk_from(m->store, T_ORIGIN_QUEUE, key, sizeof key, on_oldest_upload, &since, e);
	buf_u64(out, counts.uploads);
	buf_u64(out, counts.deletions);
	buf_u64(out, counts.stuck);
	buf_u64(out, since);
	return rv;
}

static bool on_stuck_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct listing *l = arg;

	if (klen != MEDIA_ID || len < STUCK_REASON || !memcmp(key, l->key + 1, MEDIA_ID) ||
	    !media_is_local(l->fsm, key))
		return true;
	buf_put(l->out, key, MEDIA_ID);
	buf_put(l->out, val, STUCK_REASON);
	buf_lv(l->out, (const uint8_t *)val + STUCK_REASON, len - STUCK_REASON);
	return l->out->len < QUERY_BYTES_MAX;
}

int origin_fsm_query(struct fsm *m, const struct query *q, struct result *r, struct buf *out,
		     struct err *e)
{
	struct listing l = { .fsm = m, .out = out, .key = q->key };

	r->status = ST_OK;
	if (q->key[0] == MEDIA_QUERY_ORIGIN_STATUS)
		return query_status(m, out, e);
	if (q->key[0] == MEDIA_QUERY_ORIGIN_QUEUE && q->key_len == 10)
		return query_queue(m, q, out, e);
	if (q->key[0] == MEDIA_QUERY_STUCK && q->key_len == 1 + MEDIA_ID)
		return row_walk_from(m->store, T_ORIGIN_FAILED_UPLOAD, q->key + 1, MEDIA_ID,
				     on_stuck_row, &l, e);
	r->status = ST_BAD_REQUEST;
	return 0;
}
