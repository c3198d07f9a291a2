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

struct queue_row {
	uint8_t id[MEDIA_ID];
	uint64_t since_ms;
} PACKED;

struct stuck_row {
	uint64_t since_ms;
	uint32_t attempts;
	uint8_t reason[];
} PACKED;

/* Returns the counters for a change, and wakes the queue's consumer. */
static struct origin_counts *edit_counts(struct fsm *m)
{
	m->events |= EVENT_ORIGIN_QUEUE;
	return row_put(m->store, T_ORIGIN_QUEUE, "", 1, sizeof(struct origin_counts));
}

static void count_queued(struct fsm *m, enum origin_action action, int delta)
{
	if (action == ORIGIN_UPLOAD)
		edit_counts(m)->uploads += (uint64_t)delta;
	else
		edit_counts(m)->deletions += (uint64_t)delta;
}

static void make_queue_key(uint8_t key[9], enum origin_action action, uint64_t n)
{
	key[0] = (uint8_t)action;
	put_be64(key + 1, n);
}

static enum origin_action action_for_row(const struct media_row *media_row)
{
	return media_row->state == MEDIA_ORIGIN_DELETE ? ORIGIN_DELETE : ORIGIN_UPLOAD;
}

void origin_fsm_enqueue(struct fsm *m, const uint8_t *id)
{
	uint64_t n = ++edit_counts(m)->last;
	struct media_row *row = media_get_row(m, id);
	uint8_t key[9];
	struct queue_row *entry;
	enum origin_action action = action_for_row(row);

	m->job = n;
	row->queue_position = n;
	row_dirty(m->store, row);
	make_queue_key(key, action, n);
	entry = row_put(m->store, T_ORIGIN_QUEUE, key, sizeof key, sizeof *entry);
	memcpy(entry->id, id, MEDIA_ID);
	entry->since_ms = m->time_ms;
	count_queued(m, action, 1);
}

void origin_fsm_delete_entry(struct fsm *m, const uint8_t *id)
{
	struct media_row *row = media_get_row(m, id);
	uint8_t key[9];
	enum origin_action action = action_for_row(row);
	uint64_t n = row->queue_position;

	if (!n)
		return;
	make_queue_key(key, action, n);
	row_del(m->store, T_ORIGIN_QUEUE, key, sizeof key);
	count_queued(m, action, -1);
}

void origin_fsm_dequeue(struct fsm *m, const uint8_t *id, enum media_location location)
{
	struct media_row *row;
	bool was_stuck;

	origin_fsm_delete_entry(m, id);
	row = media_get_row(m, id);
	was_stuck = row->location == LOCATION_STUCK;
	row->queue_position = 0;
	row->location = location;
	row_dirty(m->store, row);
	if (was_stuck) {
		row_del(m->store, T_ORIGIN_FAILED_UPLOAD, id, MEDIA_ID);
		edit_counts(m)->stuck--;
	}
}

void origin_fsm_purge_stuck(struct fsm *m, const struct moved_row *row)
{
	if (row_get(m->store, T_ORIGIN_FAILED_UPLOAD, row->key, row->key_len, NULL))
		edit_counts(m)->stuck--;
}

void origin_fsm_import_stuck(struct fsm *m, const struct moved_row *row)
{
	origin_fsm_purge_stuck(m, row);
	fsm_store_row(m, row);
	if (row->value)
		edit_counts(m)->stuck++;
}

void origin_fsm_counts(struct fsm *m, struct origin_counts *out)
{
	const struct origin_counts *row = row_get(m->store, T_ORIGIN_QUEUE, "", 1, NULL);

	*out = row ? *row : (struct origin_counts){ 0 };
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
	const struct media_row *row = media_get_row(m, id);

	return row && media_is_local(m, id) && row->state == MEDIA_FINAL;
}

OP_HANDLER(media_mark_stuck)
{
	struct stuck_row *row;

	if (media_any_frozen(m, bytes_of(req->id, MEDIA_ID)))
		return ST_MOVED;
	if (!is_final(m, req->id) || !media_get_row(m, req->id)->queue_position)
		return ST_OK;
	origin_fsm_dequeue(m, req->id, LOCATION_STUCK);
	row = row_put(m->store, T_ORIGIN_FAILED_UPLOAD, req->id, MEDIA_ID,
		      sizeof *row + (uint32_t)req->reason.len);
	row->since_ms = m->time_ms;
	row->attempts = req->attempts;
	memcpy(row->reason, req->reason.data, req->reason.len);
	edit_counts(m)->stuck++;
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
	const struct queue_row *row = val;
	struct origin_entry entry;

	if (klen != 9 || len != sizeof *row || memcmp(key, l->key, 1))
		return false;
	entry = (struct origin_entry){ .position = get_be64((const uint8_t *)key + 1),
				       .queued_ms = row->since_ms };
	memcpy(entry.id, row->id, MEDIA_ID);
	buf_put(l->out, &entry, sizeof entry);
	return ++l->n < MEDIA_IDS_MAX;
}

OP_HANDLER(media_get_origin_queue)
{
	struct origin_counts counts;
	uint8_t key[9];
	struct listing l = { .fsm = m, .out = &ctx->scratch, .key = key };
	unsigned i;
	int rv;

	origin_fsm_counts(m, &counts);
	res->last = counts.last;
	make_queue_key(key, req->action, req->after + 1);
	rv = row_walk_from(m->store, T_ORIGIN_QUEUE, key, sizeof key, on_queue_row, &l, ctx->err);
	/* Add the objects' rows afterwards, because a walk must not access other rows. */
	for (i = 0; !rv && i < l.n; i++) {
		struct origin_entry *entry = (struct origin_entry *)l.out->data + i;
		const struct media_row *row = media_get_row(m, entry->id);

		if (row)
			entry->row = *row;
	}
	res->entries = buf_bytes(l.out);
	return rv;
}

static bool on_oldest_upload(void *arg, const void *key, unsigned klen, const void *val,
			     uint32_t len)
{
	if (klen == 9 && len == sizeof(struct queue_row) && *(const uint8_t *)key == ORIGIN_UPLOAD)
		*(uint64_t *)arg = ((const struct queue_row *)val)->since_ms;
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
	const struct stuck_row *row = val;
	struct media_stuck stuck;

	if (klen != MEDIA_ID || len < sizeof *row || !memcmp(key, l->key, MEDIA_ID) ||
	    !media_is_local(l->fsm, key))
		return true;
	memcpy(stuck.id, key, MEDIA_ID);
	stuck.since_ms = row->since_ms;
	stuck.attempts = row->attempts;
	stuck.reason = bytes_of(row->reason, len - sizeof *row);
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
