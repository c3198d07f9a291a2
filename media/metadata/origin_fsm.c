/* The part of the media state machine that keeps each shard's durable queue of uploads to and
 * deletions from the CDN origin. origin.c consumes the queue. An entry is one row:
 *
 *   key    enum origin_action u8, position (big-endian u64)
 *   value  object ID, time at which it was queued (u64) */
#include "base/codec/big_endian.h"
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
	return row_get(m->store, T_ORIGIN_QUEUE, "", 1, NULL);
}

/* Returns the counter's new value. The sum wraps around, so adding UINT64_MAX subtracts 1. */
static uint64_t add_to_counter(struct fsm *m, unsigned field, uint64_t n)
{
	uint8_t *row = row_put(m->store, T_ORIGIN_QUEUE, "", 1, COUNTERS_ROW);

	put_u64(row + field, get_u64(row + field) + n);
	m->events |= EVENT_ORIGIN_QUEUE;
	return get_u64(row + field);
}

static void make_queue_key(uint8_t key[9], enum origin_action action, uint64_t n)
{
	key[0] = (uint8_t)action;
	put_be64(key + 1, n);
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
	if (row_get(m->store, T_ORIGIN_FAILED_UPLOAD, row->key, row->key_len, NULL))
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

	make_queue_key(key, action, position);
	return row_get(m->store, T_ORIGIN_QUEUE, key, sizeof key, NULL);
}

/* ---- Commands ---------------------------------------------------------------------------- */

static bool is_final(struct fsm *m, const uint8_t *id)
{
	const uint8_t *row = media_get_row(m, id);

	return row && media_is_local(m, id) && get_u32(row + MR_STATE) == MEDIA_FINAL;
}

OP_HANDLER(media_mark_stuck)
{
	uint8_t *row;

	if (media_any_frozen(m, bytes_of(req->id, MEDIA_ID)))
		return ST_MOVED;
	if (!is_final(m, req->id) || !get_u64(media_get_row(m, req->id) + MR_QUEUE_POSITION))
		return ST_OK;
	origin_fsm_dequeue(m, req->id, LOCATION_STUCK);
	row = row_put(m->store, T_ORIGIN_FAILED_UPLOAD, req->id, MEDIA_ID,
		      STUCK_REASON + (uint32_t)req->reason.len);
	put_u64(row + STUCK_AT, m->time_ms);
	put_u32(row + STUCK_ATTEMPTS, req->attempts);
	if (req->reason.len)
		memcpy(row + STUCK_REASON, req->reason.data, req->reason.len);
	add_to_counter(m, COUNTER_STUCK, 1);
	return ST_OK;
}

static bool requeue_upload(struct fsm *m, const uint8_t *id)
{
	if (!is_final(m, id))
		return false;
	origin_fsm_dequeue(m, id, LOCATION_STORE);
	origin_fsm_enqueue(m, id);
	return true;
}

OP_HANDLER(media_requeue)
{
	if (media_any_frozen(m, req->ids))
		return ST_MOVED;
	for (size_t at = 0; at < req->ids.len; at += MEDIA_ID)
		res->requeued += requeue_upload(m, req->ids.data + at);
	return ST_OK;
}

OP_HANDLER(media_mark_uploaded)
{
	if (media_any_frozen(m, req->ids))
		return ST_MOVED;
	for (const uint8_t *id = req->ids.data; id < req->ids.data + req->ids.len; id += MEDIA_ID) {
		/* The consumer deletes an unwanted upload, but the object's new shard may already
		 * serve it. */
		buf_u8(&ctx->scratch, is_final(m, id) || !media_is_local(m, id));
		if (is_final(m, id))
			origin_fsm_dequeue(m, id, LOCATION_ORIGIN);
	}
	res->wanted = buf_bytes(&ctx->scratch);
	return ST_OK;
}

/* ---- Queries ----------------------------------------------------------------------------- */

struct listing {
	struct fsm *fsm;
	struct buf *out;
	const uint8_t *key; /* at which the walk starts */
	unsigned n;
};

static bool on_queue_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct listing *l = arg;

	if (klen != 9 || len != QUEUE_ROW || memcmp(key, l->key, 1))
		return false;
	buf_u64(l->out, get_be64((const uint8_t *)key + 1));
	buf_put(l->out, (const uint8_t *)val + QUEUE_SINCE, 8);
	buf_put(l->out, (const uint8_t *)val + QUEUE_ID, MEDIA_ID);
	memset(buf_extend(l->out, MEDIA_ROW), 0, MEDIA_ROW);
	return ++l->n < MEDIA_IDS_MAX;
}

OP_HANDLER(media_get_origin_queue)
{
	struct origin_counts counts;
	const uint8_t *row;
	uint8_t key[9], *p;
	struct listing l = { .fsm = m, .out = &ctx->scratch, .key = key };
	unsigned i;
	int rv;

	origin_fsm_counts(m, &counts);
	res->last = counts.last;
	make_queue_key(key, req->action, req->after + 1);
	rv = row_walk_from(m->store, T_ORIGIN_QUEUE, key, sizeof key, on_queue_row, &l, ctx->err);
	/* Add the objects' rows afterwards, because a walk must not access other rows. */
	for (i = 0; !rv && i < l.n; i++) {
		p = l.out->data + i * ORIGIN_ENTRY_SIZE;
		row = media_get_row(m, p + ORIGIN_ENTRY_ID);
		if (row)
			memcpy(p + ORIGIN_ENTRY_ROW, row, MEDIA_ROW);
	}
	res->entries = buf_bytes(l.out);
	return rv;
}

static bool on_oldest_upload(void *arg, const void *key, unsigned klen, const void *val,
			     uint32_t len)
{
	if (klen == 9 && len == QUEUE_ROW && *(const uint8_t *)key == ORIGIN_UPLOAD)
		*(uint64_t *)arg = get_u64((const uint8_t *)val + QUEUE_SINCE);
	return false;
}

OP_HANDLER(media_get_origin_status)
{
	struct origin_counts counts;
	uint8_t key[9];

	origin_fsm_counts(m, &counts);
	res->uploads = counts.uploads;
	res->deletions = counts.deletions;
	res->stuck = counts.stuck;
	make_queue_key(key, ORIGIN_UPLOAD, 0);
	return row_walk_from(m->store, T_ORIGIN_QUEUE, key, sizeof key, on_oldest_upload,
			     &res->oldest_ms, ctx->err);
}

static bool on_stuck_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct listing *l = arg;
	const uint8_t *row = val;
	struct media_stuck stuck;

	if (klen != MEDIA_ID || len < STUCK_REASON || !memcmp(key, l->key, MEDIA_ID) ||
	    !media_is_local(l->fsm, key))
		return true;
	memcpy(stuck.id, key, MEDIA_ID);
	stuck.since_ms = get_u64(row + STUCK_AT);
	stuck.attempts = get_u32(row + STUCK_ATTEMPTS);
	stuck.reason = bytes_of(row + STUCK_REASON, len - STUCK_REASON);
	media_stuck_put(l->out, &stuck);
	return l->out->len < QUERY_BYTES_MAX;
}

OP_HANDLER(media_get_stuck)
{
	struct listing l = { .fsm = m, .out = &ctx->scratch, .key = req->after };
	int rv = row_walk_from(m->store, T_ORIGIN_FAILED_UPLOAD, l.key, MEDIA_ID, on_stuck_row, &l,
			       ctx->err);

	res->objects = buf_bytes(l.out);
	return rv;
}
