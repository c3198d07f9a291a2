/* The state machine of the media service (see command.h). Besides the object rows, it maintains
 * usage totals per account and per shard, for quotas, and indexes by owner and by expiry time,
 * for the garbage collector. When a slot moves, the target rebuilds these from the object rows. */
#include "base/clock.h"
#include "base/codec/big_endian.h"
#include "base/cluster/slot.h"
#include "consensus/fsm/policy.h"
#include "media/metadata/command.h"
#include "media/metadata/fsm.h"
#include "services/account/account_fsm.h"
#include "services/audit/consumer_fsm.h"
#include "services/auth/auth_fsm.h"
#include "services/events.h"

#define TTL_MARGIN_DIVISOR 30 /* by default, objects outlive messages by 1/30 of the TTL */

struct usage_row {
	uint64_t bytes;	  /* excluding deleted objects */
	uint32_t objects; /* likewise */
	uint32_t rows;	  /* including objects that await garbage collection */
} PACKED;

/* Usage and the index by owner are keyed by an owner: an account, or its backup. */
#define BACKUP_OWNER (1ull << 63) /* no account ID has this bit */

static uint64_t owner_of(const struct media_row *row)
{
	return row->account | (row->backup ? BACKUP_OWNER : 0);
}

static struct usage_row *get_usage_row(struct fsm *m, uint64_t owner)
{
	return row_get_id(m->store, T_MEDIA_USAGE, owner, NULL);
}

/* Updates the usage of the owner and the shard's total, which is stored as owner 0. */
static void update_usage(struct fsm *m, uint64_t owner, int64_t bytes, int objects, int rows)
{
	struct usage_row *row = row_put_id(m->store, T_MEDIA_USAGE, owner, sizeof *row);

	row->bytes += (uint64_t)bytes;
	row->objects += (uint32_t)objects;
	row->rows += (uint32_t)rows;
	if (!row->rows)
		row_del_id(m->store, T_MEDIA_USAGE, owner);
	if (owner)
		update_usage(m, 0, bytes, objects, rows);
}

/* ---- Expiry index: (big-endian time, ID) -> account -------------------------------------- */

static void make_expiry_key(uint8_t key[8 + MEDIA_ID], uint64_t due_ms, const uint8_t *id)
{
	put_be64(key, due_ms);
	memcpy(key + 8, id, MEDIA_ID);
}

static void insert_expiry(struct fsm *m, const uint8_t *id, uint64_t due_ms)
{
	struct media_row *row = media_get_row(m, id);
	uint8_t key[8 + MEDIA_ID];
	uint64_t account = row->account;

	row->expires_ms = due_ms;
	row_dirty(m->store, row);
	make_expiry_key(key, due_ms, id);
	put_u64(row_put(m->store, T_MEDIA_BY_EXPIRY, key, sizeof key, 8), account);
}

static void remove_expiry(struct fsm *m, const uint8_t *id)
{
	uint8_t key[8 + MEDIA_ID];

	make_expiry_key(key, media_get_row(m, id)->expires_ms, id);
	row_del(m->store, T_MEDIA_BY_EXPIRY, key, sizeof key);
}

static void update_expiry(struct fsm *m, const uint8_t *id, uint64_t due_ms)
{
	remove_expiry(m, id);
	insert_expiry(m, id, due_ms);
}

static void set_state(struct fsm *m, const uint8_t *id, enum media_state state)
{
	struct media_row *row = media_get_row(m, id);

	row->state = state;
	row_dirty(m->store, row);
}

/* ---- Accounts ---------------------------------------------------------------------------- */

static uint32_t account_flags(struct fsm *m, uint64_t account)
{
	const struct account_row *row = account_get_row(m, account);

	return row ? row->flags : ACCOUNT_ERASED;
}

/* Applying a command must not scan tables. Erasing an account therefore only inserts this
 * marker at the front of the expiry index, and the garbage collector's query lists the
 * owner's objects. */
static void make_erasure_key(uint8_t key[16], uint64_t owner)
{
	put_be64(key, 0);
	put_be64(key + 8, owner);
}

static void mark_erased(struct fsm *m, uint64_t owner)
{
	uint8_t key[16];

	if (!get_usage_row(m, owner))
		return;
	make_erasure_key(key, owner);
	put_u64(row_put(m->store, T_MEDIA_BY_EXPIRY, key, 16, 8), owner & ~BACKUP_OWNER);
}

static void on_account_erased(struct fsm *m, uint64_t account)
{
	mark_erased(m, account);
	mark_erased(m, account | BACKUP_OWNER);
}

/* ---- Commands ---------------------------------------------------------------------------- */

static void make_owner_key(uint8_t key[8 + MEDIA_ID], uint64_t owner, const uint8_t *id)
{
	put_be64(key, owner);
	memcpy(key + 8, id, MEDIA_ID);
}

/* Adds the object's row to the indexes and usage totals (sign 1), or removes it (sign -1). */
static void index_object(struct fsm *m, const uint8_t *id, int sign)
{
	const struct media_row *row = media_get_row(m, id);
	uint64_t owner = owner_of(row), size = row->size;
	uint32_t state = row->state;
	int charged = state < MEDIA_PENDING_DELETE ? sign : 0;
	uint8_t key[8 + MEDIA_ID];

	if (media_is_held_copy(row)) {
		held_fsm_index(m, id, sign);
		return;
	}
	if (state == MEDIA_ORIGIN_DELETE)
		return;
	make_owner_key(key, owner, id);
	if (sign > 0) {
		insert_expiry(m, id, row->expires_ms);
		put_u64(row_put(m->store, T_MEDIA_BY_OWNER, key, sizeof key, 8), size);
	} else {
		remove_expiry(m, id);
		row_del(m->store, T_MEDIA_BY_OWNER, key, sizeof key);
	}
	update_usage(m, owner, charged * (int64_t)size, charged, sign);
}

OP_HANDLER(media_create)
{
	uint64_t owner = req->caller.account | (req->backup ? BACKUP_OWNER : 0), bytes;
	const struct usage_row *usage;
	struct media_row *row;

	if (!media_id_matches_slot(req->id, req->caller.account))
		return ST_BAD_REQUEST;
	if (req->backup && auth_is_linked(m, &req->caller))
		return ST_FORBIDDEN;
	row = media_get_row(m, req->id);
	if (row) { /* a retry, or an ID collision */
		res->dup = true;
		res->expires_ms = row->expires_ms;
		return owner_of(row) == owner && row->size == req->size &&
				       !memcmp(row->digest, req->digest, SHA256_LEN) ?
			       ST_OK :
			       ST_EXISTS;
	}
	usage = get_usage_row(m, owner);
	bytes = usage ? usage->bytes : 0;
	if (bytes > req->quota_bytes || req->size > req->quota_bytes - bytes ||
	    (usage ? usage->objects : 0) >= req->quota_objects) {
		res->remaining_bytes = req->quota_bytes > bytes ? req->quota_bytes - bytes : 0;
		return req->backup ? ST_BACKUP_QUOTA : ST_MEDIA_QUOTA;
	}
	row = row_put(m->store, T_MEDIA, req->id, MEDIA_ID, sizeof *row);
	row->account = req->caller.account;
	row->backup = req->backup;
	row->size = req->size;
	row->created_ms = m->time_ms;
	memcpy(row->digest, req->digest, SHA256_LEN);
	row->state = MEDIA_PENDING;
	res->expires_ms = m->time_ms + req->ttl_s * 1000;
	row->expires_ms = res->expires_ms;
	index_object(m, req->id, 1);
	return ST_OK;
}

OP_HANDLER(media_finish)
{
	uint64_t ttl = req->ttl_s ? req->ttl_s * 1000 :
				    fsm_ttl_ms(m) + fsm_ttl_ms(m) / TTL_MARGIN_DIVISOR;
	const struct media_row *row = media_get_row(m, req->id);

	if (!row || row->account != req->account)
		return ST_NOT_FOUND;
	switch (row->state) {
	case MEDIA_PENDING:
		res->expires_ms = row->backup ? CLOCK_UNIX_MAX_MS : m->time_ms + ttl;
		set_state(m, req->id, MEDIA_FINAL);
		if (!media_get_row(m, req->id)->backup)
			origin_fsm_enqueue(m, req->id);
		update_expiry(m, req->id, res->expires_ms);
		return ST_OK;
	case MEDIA_FINAL:
		res->dup = true;
		res->expires_ms = row->expires_ms;
		return ST_OK;
	default:
		return ST_GONE;
	}
}

static void mark_for_deletion(struct fsm *m, const uint8_t *id, const uint8_t nonce[16])
{
	const struct media_row *row = media_get_row(m, id);
	uint64_t owner = owner_of(row), size = row->size;
	bool published = row->state == MEDIA_FINAL && !row->backup;

	if (row->state >= MEDIA_PENDING_DELETE)
		return;
	if (row->state == MEDIA_FINAL)
		held_fsm_keep(m, id, nonce);
	origin_fsm_dequeue(m, id, published ? LOCATION_ORIGIN : LOCATION_STORE);
	set_state(m, id, MEDIA_PENDING_DELETE);
	update_expiry(m, id, 0);
	update_usage(m, owner, -(int64_t)size, -1, 0);
}

OP_HANDLER(media_drop)
{
	const struct media_row *row = media_get_row(m, req->id);

	if (!row || row->account != req->caller.account)
		return ST_NOT_FOUND;
	if (row->backup) /* a stolen access token must not suffice */
		return ST_FORBIDDEN;
	mark_for_deletion(m, req->id, ctx->nonce);
	return ST_OK;
}

OP_HANDLER(media_drop_backup)
{
	if (auth_is_linked(m, &req->caller))
		return ST_FORBIDDEN;
	for (const uint8_t *id = req->ids.data; id < req->ids.data + req->ids.len; id += MEDIA_ID) {
		const struct media_row *row = media_get_row(m, id);

		if (row && owner_of(row) == (req->caller.account | BACKUP_OWNER))
			mark_for_deletion(m, id, ctx->nonce);
	}
	return ST_OK;
}

/* Turns a held copy into an ordinary deleted object, unless its owner is still held. */
static bool sweep_held_copy(struct fsm *m, const uint8_t *id)
{
	if (policy_holds(m, media_get_row(m, id)->account))
		return false;
	index_object(m, id, -1);
	set_state(m, id, MEDIA_PENDING_DELETE);
	index_object(m, id, 1);
	return true;
}

/* Returns true if the object's bytes may be deleted. The object is then marked, so that a
 * delayed media_finish cannot make it available again. */
static bool sweep_object(struct fsm *m, const uint8_t *id, const uint8_t nonce[16])
{
	const struct media_row *row = media_get_row(m, id);
	uint64_t due;
	uint32_t flags;

	if (!row || !media_is_local(m, id) || row->state == MEDIA_ORIGIN_DELETE)
		return false;
	if (media_is_held_copy(row))
		return sweep_held_copy(m, id);
	due = row->expires_ms;
	flags = account_flags(m, row->account);
	if (due > m->expiry_ms && !(flags & ACCOUNT_ERASED))
		return false;
	mark_for_deletion(m, id, nonce);
	return true;
}

/* Removes the index entries of an object that has been deleted from the main store. */
static void unindex_object(struct fsm *m, const uint8_t *id)
{
	uint64_t owner = owner_of(media_get_row(m, id));
	uint8_t key[16];

	index_object(m, id, -1);
	if (!get_usage_row(m, owner) && account_flags(m, owner & ~BACKUP_OWNER) & ACCOUNT_ERASED) {
		make_erasure_key(key, owner);
		row_del(m->store, T_MEDIA_BY_EXPIRY, key, 16);
	}
}

static void apply_deleted(struct fsm *m, const uint8_t *id, bool everywhere)
{
	const struct media_row *row = media_get_row(m, id);
	uint32_t state = row ? row->state : MEDIA_NONE;
	struct media_held_copy copy;

	if ((state != MEDIA_PENDING_DELETE && state != MEDIA_ORIGIN_DELETE) ||
	    !media_is_local(m, id))
		return;
	everywhere |= row->location == LOCATION_STORE && state == MEDIA_PENDING_DELETE;
	if (state == MEDIA_PENDING_DELETE)
		unindex_object(m, id);
	if (held_fsm_find_pending(m, id, &copy))
		set_state(m, copy.id, MEDIA_HELD);
	if (everywhere) {
		origin_fsm_dequeue(m, id, LOCATION_STORE);
		row_del(m->store, T_MEDIA, id, MEDIA_ID);
	} else if (state == MEDIA_PENDING_DELETE) {
		set_state(m, id, MEDIA_ORIGIN_DELETE);
		origin_fsm_enqueue(m, id);
	}
}

bool media_any_frozen(struct fsm *m, struct bytes ids)
{
	for (size_t at = 0; at < ids.len; at += MEDIA_ID)
		if (fsm_key_state(m, media_routing_key(ids.data + at)) == SLOT_FROZEN)
			return true;
	return false;
}

OP_HANDLER(media_sweep)
{
	size_t n = req->ids.len / MEDIA_ID;

	if (media_any_frozen(m, req->ids))
		return ST_MOVED;
	buf_extend(&ctx->scratch, n);
	for (size_t i = 0; i < n; i++) {
		const uint8_t *id = req->ids.data + i * MEDIA_ID;
		struct media_held_copy copy;

		ctx->scratch.data[i] = sweep_object(m, id, ctx->nonce);
		if (ctx->scratch.data[i] && held_fsm_find_pending(m, id, &copy))
			media_held_copy_put(&ctx->scratch, &copy);
	}
	res->deletable = bytes_of(ctx->scratch.data, n);
	res->copies = bytes_of(ctx->scratch.data + n, ctx->scratch.len - n);
	return ST_OK;
}

OP_HANDLER(media_mark_deleted)
{
	if (media_any_frozen(m, req->ids))
		return ST_MOVED;
	for (size_t at = 0; at < req->ids.len; at += MEDIA_ID)
		apply_deleted(m, req->ids.data + at, req->everywhere);
	return ST_OK;
}

/* ---- Queries ----------------------------------------------------------------------------- */

OP_HANDLER(media_get)
{
	const struct media_row *row = media_get_row(m, req->id);

	if (!row || row->account != req->caller.account)
		return ST_NOT_FOUND;
	res->state = row->state;
	res->size = row->size;
	res->expires_ms = row->expires_ms;
	memcpy(res->digest, row->digest, SHA256_LEN);
	return ST_OK;
}

struct listing {
	struct fsm *fsm;
	struct buf *out;
	const uint8_t *after;	/* the exclusive start key */
	uint64_t now_ms, owner; /* the walk stops after this expiry time, or this owner */
	uint64_t erased;	/* the owner of an erasure marker, if one was found */
	unsigned n;
};

static bool on_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct listing *l = arg;

	if (klen != MEDIA_ID || len != sizeof(struct media_row) ||
	    !memcmp(key, l->after, MEDIA_ID) || !media_is_local(l->fsm, key))
		return true;
	buf_put(l->out, key, MEDIA_ID);
	buf_put(l->out, val, sizeof(struct media_row));
	return ++l->n < MEDIA_IDS_MAX;
}

static bool on_expiry_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct listing *l = arg;

	(void)len;
	if (get_be64(key) > l->now_ms)
		return false;
	if (!fsm_key_readable(l->fsm, get_u64(val)))
		return true;
	if (klen == 16) {
		l->erased = get_be64((const uint8_t *)key + 8);
		return false;
	}
	buf_put(l->out, (const uint8_t *)key + 8, MEDIA_ID);
	return ++l->n < MEDIA_IDS_MAX;
}

static bool on_owner_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct listing *l = arg;

	(void)val;
	(void)len;
	if (klen != 8 + MEDIA_ID || get_be64(key) != l->owner)
		return false;
	buf_put(l->out, (const uint8_t *)key + 8, MEDIA_ID);
	return ++l->n < MEDIA_IDS_MAX;
}

OP_HANDLER(media_get_expired)
{
	struct listing l = { .fsm = m, .out = &ctx->scratch, .now_ms = req->now_ms };
	struct held_totals held = held_fsm_totals(m, 0);
	uint64_t from;
	int rv;

	res->held_bytes = held.bytes;
	if (!get_usage_row(m, 0) && !held.objects) /* the shard has no objects */
		return ST_OK;
	rv = row_walk(m->store, T_MEDIA_BY_EXPIRY, on_expiry_row, &l, ctx->err);
	if (!rv && l.erased && l.n < MEDIA_IDS_MAX) {
		l.owner = l.erased;
		from = __builtin_bswap64(l.owner);
		rv = row_walk_from(m->store, T_MEDIA_BY_OWNER, &from, 8, on_owner_row, &l,
				   ctx->err);
	}
	if (!rv && held.objects)
		rv = held_fsm_list_released(m, l.out, ctx->err);
	res->ids = buf_bytes(l.out);
	return rv;
}

OP_HANDLER(media_list_backup)
{
	struct buf ids = BUF_INIT;
	struct listing l = { .out = &ids, .owner = req->caller.account | BACKUP_OWNER };
	uint8_t from[8 + MEDIA_ID];
	int rv;

	static_assert(MEDIA_IDS_MAX <= BACKUP_PAGE_MAX, "a walk must fit into a page");
	make_owner_key(from, l.owner, req->after);
	rv = row_walk_from(m->store, T_MEDIA_BY_OWNER, from, sizeof from, on_owner_row, &l,
			   ctx->err);
	for (size_t at = 0; at < ids.len; at += MEDIA_ID) {
		const struct media_row *row = media_get_row(m, ids.data + at);
		struct media_backup_object object;

		if (!row || row->state >= MEDIA_PENDING_DELETE ||
		    !memcmp(ids.data + at, req->after, MEDIA_ID))
			continue;
		object.size = row->size;
		object.complete = row->state == MEDIA_FINAL;
		memcpy(object.id, ids.data + at, MEDIA_ID);
		memcpy(object.digest, row->digest, SHA256_LEN);
		media_backup_object_put(&ctx->scratch, &object);
	}
	if (l.n == MEDIA_IDS_MAX)
		memcpy(res->next, ids.data + ids.len - MEDIA_ID, MEDIA_ID);
	res->objects = buf_bytes(&ctx->scratch);
	buf_release(&ids);
	return rv;
}

OP_HANDLER(media_get_states)
{
	for (size_t i = 0; i < req->ids.len / MEDIA_ID; i++) {
		const uint8_t *id = req->ids.data + i * MEDIA_ID;
		const struct media_row *row = media_get_row(m, id);

		/* The garbage collector would take a moved row for one that does not exist. */
		if (!media_is_local(m, id))
			return ST_MOVED;
		res->states[i] = row ? (uint8_t)row->state : MEDIA_NONE;
		if (res->states[i] == MEDIA_FINAL)
			res->locations[i] = (uint8_t)row->location;
	}
	return ST_OK;
}

OP_HANDLER(media_get_usage)
{
	struct held_totals held = held_fsm_totals(m, req->account);
	const struct usage_row *row = get_usage_row(m, req->account);

	res->held_bytes = held.bytes;
	res->held_objects = held.objects;
	if (row) {
		res->bytes = row->bytes;
		res->objects = row->objects;
		res->rows = row->rows;
	}
	return ST_OK;
}

OP_HANDLER(media_list)
{
	struct listing l = { .fsm = m, .out = &ctx->scratch, .after = req->after };
	int rv = row_walk_from(m->store, T_MEDIA, req->after, MEDIA_ID, on_row, &l, ctx->err);

	res->objects = buf_bytes(l.out);
	return rv;
}

static void origin_position(struct fsm *m, struct consumer_state *state)
{
	struct origin_counts counts;

	origin_fsm_counts(m, &counts);
	state->offset = CONSUMER_NO_OFFSET;
	state->lag = counts.uploads + counts.deletions;
}

static const struct builtin_consumer origin_consumer = {
	.name = "origin",
	.event = EVENT_ORIGIN_QUEUE,
	.position = origin_position,
	.seek_rule = "it works through a queue of uploads and deletions, which has no offsets",
};

/* ---- Slot moves -------------------------------------------------------------------------- */

static uint32_t object_slot(const uint8_t *key, unsigned key_len)
{
	return key_len == MEDIA_ID ? slot_of_key(media_routing_key(key)) : SLOT_NONE;
}

/* Erasure markers are the only part of the expiry index that cannot be rebuilt. */
static uint32_t erasure_marker_slot(const uint8_t *key, unsigned key_len)
{
	return key_len == 16 ? slot_of_key(get_be64(key + 8) & ~BACKUP_OWNER) : SLOT_NONE;
}

static void purge_object(struct fsm *m, const struct moved_row *row)
{
	if (!media_get_row(m, row->key))
		return;
	index_object(m, row->key, -1);
	origin_fsm_delete_entry(m, row->key);
}

static void import_object(struct fsm *m, const struct moved_row *row)
{
	if (row->value && row->len != sizeof(struct media_row))
		return;
	purge_object(m, row);
	fsm_store_row(m, row);
	if (!row->value)
		return;
	index_object(m, row->key, 1);
	if (media_get_row(m, row->key)->queue_position)
		origin_fsm_enqueue(m, row->key);
}

static const struct table_rule tables[] = {
	{ .table = T_MEDIA,
	  .slot = object_slot,
	  .import_row = import_object,
	  .purge_row = purge_object },
	{ .table = T_MEDIA_BY_EXPIRY, .slot = erasure_marker_slot },
	{ .table = T_ORIGIN_FAILED_UPLOAD,
	  .slot = object_slot,
	  .import_row = origin_fsm_import_stuck,
	  .purge_row = origin_fsm_purge_stuck },
	{ 0 },
};

#define TABLE "media/metadata/media.tbl"
#include "services/operation_define.inc"

const struct service_ops media_service = {
	.operations = operations,
	.account_erased = on_account_erased,
	.consumer = &origin_consumer,
	.tables = tables,
};
