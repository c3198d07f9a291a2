/* The state machine of the media service (see command.h). Besides the object rows, it maintains
 * usage totals per account and per shard, for quotas, and indexes by owner and by expiry time,
 * for the garbage collector. When a slot moves, the target rebuilds these from the object rows. */
#include "base/assert.h"
#include "base/cluster/slot.h"
#include "media/metadata/command.h"
#include "media/metadata/fsm.h"
#include "services/account/account_fsm.h"
#include "services/audit/consumer_fsm.h"
#include "services/events.h"

#define HOLD_RECHECK_MS 86400000ull /* recheck interval for objects under an audit hold */
#define TTL_MARGIN_DIVISOR 30	    /* by default, objects outlive messages by 1/30 of the TTL */

enum usage_row {
	USAGE_BYTES = 0,   /* u64, excluding deleted objects */
	USAGE_OBJECTS = 8, /* u32, excluding deleted objects */
	USAGE_ROWS = 12,   /* u32, including objects that await garbage collection */
	USAGE_ROW = 16,
};

static uint8_t *get_usage_row(struct fsm *m, uint64_t account)
{
	uint64_t key = __builtin_bswap64(account);
	uint32_t len;

	return row_get(m->store, T_MEDIA_USAGE, &key, 8, &len);
}

/* Updates the usage of the account and the shard's total, which is stored as account 0. */
static void update_usage(struct fsm *m, uint64_t account, int64_t bytes, int objects, int rows)
{
	uint64_t key = __builtin_bswap64(account);
	uint8_t *row = get_usage_row(m, account);

	if (!row)
		row = row_put(m->store, T_MEDIA_USAGE, &key, 8, USAGE_ROW);
	put_u64(row + USAGE_BYTES, get_u64(row + USAGE_BYTES) + (uint64_t)bytes);
	put_u32(row + USAGE_OBJECTS, get_u32(row + USAGE_OBJECTS) + (uint32_t)objects);
	put_u32(row + USAGE_ROWS, get_u32(row + USAGE_ROWS) + (uint32_t)rows);
	row_dirty(m->store, row);
	if (!get_u32(row + USAGE_ROWS))
		row_del(m->store, T_MEDIA_USAGE, &key, 8);
	if (account)
		update_usage(m, 0, bytes, objects, rows);
}

/* ---- Expiry index: (big-endian time, ID) -> account -------------------------------------- */

static void make_expiry_key(uint8_t key[8 + MEDIA_ID], uint64_t due_ms, const uint8_t *id)
{
	uint64_t due = __builtin_bswap64(due_ms);

	memcpy(key, &due, 8);
	memcpy(key + 8, id, MEDIA_ID);
}

static void insert_expiry(struct fsm *m, const uint8_t *id, uint64_t due_ms)
{
	uint8_t *row = media_get_row(m, id), key[8 + MEDIA_ID];
	uint64_t account = get_u64(row + MR_ACCOUNT);

	put_u64(row + MR_EXPIRES, due_ms);
	row_dirty(m->store, row);
	make_expiry_key(key, due_ms, id);
	put_u64(row_put(m->store, T_MEDIA_BY_EXPIRY, key, sizeof key, 8), account);
}

static void remove_expiry(struct fsm *m, const uint8_t *id)
{
	uint8_t key[8 + MEDIA_ID];

	make_expiry_key(key, get_u64(media_get_row(m, id) + MR_EXPIRES), id);
	row_del(m->store, T_MEDIA_BY_EXPIRY, key, sizeof key);
}

static void update_expiry(struct fsm *m, const uint8_t *id, uint64_t due_ms)
{
	remove_expiry(m, id);
	insert_expiry(m, id, due_ms);
}

static void set_state(struct fsm *m, const uint8_t *id, enum media_state state)
{
	uint8_t *row = media_get_row(m, id);

	put_u32(row + MR_STATE, state);
	row_dirty(m->store, row);
}

/* ---- Accounts ---------------------------------------------------------------------------- */

static uint32_t account_flags(struct fsm *m, uint64_t account)
{
	const uint8_t *row = account_get_row(m, account);

	return row ? get_u32(row + A_FLAGS) : ACCOUNT_ERASED;
}

static bool device_is_current(struct fsm *m, uint64_t account, uint32_t device, uint32_t epoch)
{
	struct result r = { 0 };

	return account_get_row(m, account) && account_device_active(m, account, device, &r) &&
	       r.epoch == epoch;
}

/* Applying a command must not scan tables. Erasing an account therefore only inserts this
 * marker at the front of the expiry index, and the garbage collector's query lists the
 * account's objects. */
static void make_erasure_key(uint8_t key[16], uint64_t account)
{
	account = __builtin_bswap64(account);
	memset(key, 0, 8);
	memcpy(key + 8, &account, 8);
}

static void on_account_erased(struct fsm *m, uint64_t account)
{
	uint8_t key[16];

	if (!get_usage_row(m, account))
		return;
	make_erasure_key(key, account);
	put_u64(row_put(m->store, T_MEDIA_BY_EXPIRY, key, 16, 8), account);
}

/* ---- Commands ---------------------------------------------------------------------------- */

static void make_owner_key(uint8_t key[8 + MEDIA_ID], uint64_t account, const uint8_t *id)
{
	account = __builtin_bswap64(account);
	memcpy(key, &account, 8);
	memcpy(key + 8, id, MEDIA_ID);
}

/* Adds the object's row to the indexes and usage totals (sign 1), or removes it (sign -1). */
static void index_object(struct fsm *m, const uint8_t *id, int sign)
{
	const uint8_t *row = media_get_row(m, id);
	uint64_t account = get_u64(row + MR_ACCOUNT), size = get_u64(row + MR_SIZE);
	uint32_t state = get_u32(row + MR_STATE);
	int charged = state < MEDIA_PENDING_DELETE ? sign : 0;
	uint8_t key[8 + MEDIA_ID];

	if (state == MEDIA_ORIGIN_DELETE)
		return;
	make_owner_key(key, account, id);
	if (sign > 0) {
		insert_expiry(m, id, get_u64(row + MR_EXPIRES));
		put_u64(row_put(m->store, T_MEDIA_BY_OWNER, key, sizeof key, 8), size);
	} else {
		remove_expiry(m, id);
		row_del(m->store, T_MEDIA_BY_OWNER, key, sizeof key);
	}
	update_usage(m, account, charged * (int64_t)size, charged, sign);
}

static int apply_create(struct fsm *m, const struct cmd *c, const struct media_cmd *args,
			struct result *r)
{
	uint8_t *row = media_get_row(m, args->ids);
	uint64_t bytes = 0;
	uint32_t objects = 0;

	if (!args->ttl_s || !media_id_matches_slot(args->ids, c->account))
		return ST_BAD_REQUEST;
	if (row) { /* a retry, or an ID collision */
		r->dup = true;
		r->time_ms = get_u64(row + MR_EXPIRES);
		return get_u64(row + MR_ACCOUNT) == c->account &&
				       get_u64(row + MR_SIZE) == args->size &&
				       !memcmp(row + MR_DIGEST, args->digest, SHA256_LEN) ?
			       ST_OK :
			       ST_EXISTS;
	}
	row = get_usage_row(m, c->account);
	if (row) {
		bytes = get_u64(row + USAGE_BYTES);
		objects = get_u32(row + USAGE_OBJECTS);
	}
	if (bytes > args->quota || args->size > args->quota - bytes || objects >= args->objects) {
		r->n = args->quota > bytes ? args->quota - bytes : 0;
		return ST_MEDIA_QUOTA;
	}
	row = row_put(m->store, T_MEDIA, args->ids, MEDIA_ID, MEDIA_ROW);
	put_u64(row + MR_ACCOUNT, c->account);
	put_u64(row + MR_SIZE, args->size);
	put_u64(row + MR_CREATED, m->time_ms);
	memcpy(row + MR_DIGEST, args->digest, SHA256_LEN);
	put_u32(row + MR_STATE, MEDIA_PENDING);
	r->time_ms = m->time_ms + args->ttl_s * 1000;
	put_u64(row + MR_EXPIRES, r->time_ms);
	index_object(m, args->ids, 1);
	return ST_OK;
}

static int apply_finish(struct fsm *m, const struct cmd *c, const struct media_cmd *args,
			struct result *r)
{
	uint64_t ttl = args->ttl_s ? args->ttl_s * 1000 :
				     fsm_ttl_ms(m) + fsm_ttl_ms(m) / TTL_MARGIN_DIVISOR;
	const uint8_t *row = media_get_row(m, args->ids);

	if (!row || get_u64(row + MR_ACCOUNT) != c->account)
		return ST_NOT_FOUND;
	switch (get_u32(row + MR_STATE)) {
	case MEDIA_PENDING:
		r->time_ms = m->time_ms + ttl;
		set_state(m, args->ids, MEDIA_FINAL);
		origin_fsm_enqueue(m, args->ids);
		update_expiry(m, args->ids, r->time_ms);
		return ST_OK;
	case MEDIA_FINAL:
		r->dup = true;
		r->time_ms = get_u64(row + MR_EXPIRES);
		return ST_OK;
	default:
		return ST_GONE;
	}
}

static void mark_for_deletion(struct fsm *m, const uint8_t *id)
{
	const uint8_t *row = media_get_row(m, id);
	uint64_t account = get_u64(row + MR_ACCOUNT), size = get_u64(row + MR_SIZE);
	uint32_t state = get_u32(row + MR_STATE);

	if (state >= MEDIA_PENDING_DELETE)
		return;
	origin_fsm_dequeue(m, id, state == MEDIA_FINAL ? LOCATION_ORIGIN : LOCATION_STORE);
	set_state(m, id, MEDIA_PENDING_DELETE);
	update_expiry(m, id, 0);
	update_usage(m, account, -(int64_t)size, -1, 0);
}

static int apply_drop(struct fsm *m, const struct cmd *c, const struct media_cmd *args)
{
	const uint8_t *row = media_get_row(m, args->ids);

	if (!row || get_u64(row + MR_ACCOUNT) != c->account)
		return ST_NOT_FOUND;
	mark_for_deletion(m, args->ids);
	return ST_OK;
}

/* Returns true if the object's bytes may be deleted. The object is then marked, so that a
 * delayed FINISH cannot make it available again. */
static bool sweep_object(struct fsm *m, const uint8_t *id)
{
	const uint8_t *row = media_get_row(m, id);
	uint64_t due, account;
	uint32_t flags;

	if (!row || !media_is_local(m, id) || get_u32(row + MR_STATE) == MEDIA_ORIGIN_DELETE)
		return false;
	due = get_u64(row + MR_EXPIRES);
	account = get_u64(row + MR_ACCOUNT);
	flags = account_flags(m, account);
	if (due > m->expiry_ms && !(flags & ACCOUNT_ERASED))
		return false;
	if (flags & ACCOUNT_HELD) {
		update_expiry(m, id, m->time_ms + HOLD_RECHECK_MS);
		return false;
	}
	mark_for_deletion(m, id);
	return true;
}

/* Removes the index entries of an object that has been deleted from the main store. */
static void unindex_object(struct fsm *m, const uint8_t *id)
{
	uint64_t account = get_u64(media_get_row(m, id) + MR_ACCOUNT);
	uint8_t key[16];

	index_object(m, id, -1);
	if (!get_usage_row(m, account) && account_flags(m, account) & ACCOUNT_ERASED) {
		make_erasure_key(key, account);
		row_del(m->store, T_MEDIA_BY_EXPIRY, key, 16);
	}
}

static void apply_deleted(struct fsm *m, const uint8_t *id, bool everywhere)
{
	const uint8_t *row = media_get_row(m, id);
	uint32_t state = row ? get_u32(row + MR_STATE) : MEDIA_NONE;

	if (state < MEDIA_PENDING_DELETE || !media_is_local(m, id))
		return;
	everywhere |= get_u32(row + MR_LOCATION) == LOCATION_STORE && state == MEDIA_PENDING_DELETE;
	if (state == MEDIA_PENDING_DELETE)
		unindex_object(m, id);
	if (everywhere) {
		origin_fsm_dequeue(m, id, LOCATION_STORE);
		row_del(m->store, T_MEDIA, id, MEDIA_ID);
	} else if (state == MEDIA_PENDING_DELETE) {
		set_state(m, id, MEDIA_ORIGIN_DELETE);
		origin_fsm_enqueue(m, id);
	}
}

static bool names_frozen_object(struct fsm *m, const struct media_cmd *args)
{
	for (uint32_t i = 0; i < args->n; i++)
		if (fsm_key_state(m, media_routing_key(args->ids + i * MEDIA_ID)) == SLOT_FROZEN)
			return true;
	return false;
}

static int apply_command(struct fsm *m, const struct cmd *c, const uint8_t nonce[16],
			 struct result *r, struct err *e)
{
	uint8_t deletable[MEDIA_IDS_MAX];
	struct media_cmd args;
	uint32_t i;

	(void)nonce;
	(void)e;
	r->status = ST_BAD_REQUEST;
	if (!media_decode(&args, c->bytes, c->bytes_len))
		return 0;
	if ((args.op == MEDIA_CREATE || args.op == MEDIA_DROP) &&
	    !device_is_current(m, c->account, c->device, args.epoch)) {
		r->status = ST_DEVICE_REMOVED;
		return 0;
	}
	/* Each change of a frozen row would prolong the pause of the move. The caller retries. */
	if (names_frozen_object(m, &args)) {
		r->status = ST_MOVED;
		return 0;
	}
	switch (args.op) {
	case MEDIA_CREATE:
		r->status = apply_create(m, c, &args, r);
		break;
	case MEDIA_FINISH:
		r->status = apply_finish(m, c, &args, r);
		break;
	case MEDIA_DROP:
		r->status = apply_drop(m, c, &args);
		break;
	case MEDIA_SWEEP:
		for (i = 0; i < args.n; i++)
			deletable[i] = sweep_object(m, args.ids + i * MEDIA_ID);
		service_reply(m, r, deletable, args.n);
		r->status = ST_OK;
		break;
	case MEDIA_DELETED:
	case MEDIA_STORE_DELETED:
		for (i = 0; i < args.n; i++)
			apply_deleted(m, args.ids + i * MEDIA_ID, args.op == MEDIA_DELETED);
		r->status = ST_OK;
		break;
	case MEDIA_UPLOADED:
	case MEDIA_STUCK:
	case MEDIA_REQUEUE:
		origin_fsm_apply(m, &args, r);
		break;
	case MEDIA_OPS:
		break;
	}
	return 0;
}

/* ---- Queries ----------------------------------------------------------------------------- */

static int query_row(struct fsm *m, const struct query *q, struct result *r, struct buf *out)
{
	const uint8_t *row;

	if (!account_get_row(m, q->account) || !account_device_active(m, q->account, q->device, r))
		return ST_DEVICE_REMOVED;
	row = media_get_row(m, q->key + 1);
	if (!row || get_u64(row + MR_ACCOUNT) != q->account)
		return ST_NOT_FOUND;
	buf_put(out, row, MEDIA_ROW);
	return ST_OK;
}

struct listing {
	struct fsm *fsm;
	struct buf *out;
	const uint8_t *after;	  /* the exclusive start key */
	uint64_t now_ms, account; /* the walk stops after this expiry time, or this owner */
	uint64_t erased;	  /* the account of an erasure marker, if one was found */
	unsigned n;
};

static bool on_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct listing *l = arg;

	if (klen != MEDIA_ID || len != MEDIA_ROW || !memcmp(key, l->after, MEDIA_ID) ||
	    !media_is_local(l->fsm, key))
		return true;
	buf_put(l->out, key, MEDIA_ID);
	buf_put(l->out, val, MEDIA_ROW);
	return ++l->n < MEDIA_IDS_MAX;
}

static bool on_expiry_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
{
	struct listing *l = arg;
	uint64_t due;

	(void)len;
	memcpy(&due, key, 8);
	if (__builtin_bswap64(due) > l->now_ms)
		return false;
	if (!fsm_key_readable(l->fsm, get_u64(val)))
		return true;
	if (klen == 16) {
		l->erased = get_u64(val);
		return false;
	}
	buf_put(l->out, (const uint8_t *)key + 8, MEDIA_ID);
	return ++l->n < MEDIA_IDS_MAX;
}

static bool on_owner_row(void *arg, const void *key, unsigned klen, const void *val, uint32_t len)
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

static int query_expired(struct fsm *m, const struct query *q, struct buf *out, struct err *e)
{
	struct listing l = { .fsm = m, .out = out, .now_ms = get_u64(q->key + 1) };
	uint64_t from;
	int rv;

	if (!get_usage_row(m, 0)) /* the shard has no objects */
		return 0;
	rv = row_walk(m->store, T_MEDIA_BY_EXPIRY, on_expiry_row, &l, e);
	if (rv || !l.erased)
		return rv;
	l.account = l.erased;
	from = __builtin_bswap64(l.account);
	return l.n == MEDIA_IDS_MAX ?
		       0 :
		       row_walk_from(m->store, T_MEDIA_BY_OWNER, &from, 8, on_owner_row, &l, e);
}

static int query_objects(struct fsm *m, const struct query *q, struct buf *out)
{
	bool want_location = q->key[0] == MEDIA_QUERY_LOCATIONS;
	unsigned i, n = (q->key_len - 1u) / MEDIA_ID;

	if (!n || (q->key_len - 1u) % MEDIA_ID)
		return ST_BAD_REQUEST;
	/* The garbage collector would take a row that has moved for one that does not exist. */
	for (i = 0; i < n; i++)
		if (!media_is_local(m, q->key + 1 + i * MEDIA_ID))
			return ST_MOVED;
	for (i = 0; i < n; i++) {
		const uint8_t *row = media_get_row(m, q->key + 1 + i * MEDIA_ID);
		uint32_t state = row ? get_u32(row + MR_STATE) : MEDIA_NONE;

		if (!want_location)
			buf_u8(out, (uint8_t)state);
		else
			buf_u8(out, state == MEDIA_FINAL ? (uint8_t)get_u32(row + MR_LOCATION) :
							   LOCATION_STORE);
	}
	return ST_OK;
}

static int execute_query(struct fsm *m, const struct query *q, struct result *r, struct buf *out,
			 struct err *e)
{
	struct listing l = { .fsm = m, .out = out, .after = q->key + 1 };
	const uint8_t *row;
	int rv = 0;

	r->status = ST_BAD_REQUEST;
	switch (q->key_len ? q->key[0] : 0) {
	case MEDIA_QUERY_ROW:
		if (q->key_len == 1 + MEDIA_ID)
			r->status = query_row(m, q, r, out);
		break;
	case MEDIA_QUERY_USAGE:
	case MEDIA_QUERY_SHARD_USAGE:
		row = get_usage_row(m, q->key[0] == MEDIA_QUERY_SHARD_USAGE ? 0 : q->account);
		if (row)
			buf_put(out, row, USAGE_ROW);
		else
			memset(buf_extend(out, USAGE_ROW), 0, USAGE_ROW);
		r->status = ST_OK;
		break;
	case MEDIA_QUERY_EXPIRED:
		if (q->key_len == 9) {
			r->status = ST_OK;
			rv = query_expired(m, q, out, e);
		}
		break;
	case MEDIA_QUERY_STATES:
	case MEDIA_QUERY_LOCATIONS:
		r->status = query_objects(m, q, out);
		break;
	case MEDIA_QUERY_ORIGIN_QUEUE:
	case MEDIA_QUERY_STUCK:
	case MEDIA_QUERY_ORIGIN_STATUS:
		rv = origin_fsm_query(m, q, r, out, e);
		break;
	case MEDIA_QUERY_LIST:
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
	cost->needs_space = media_cmd_needs_space(c->bytes, c->bytes_len);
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

static bool allows_worker(const struct cmd *c)
{
	const uint8_t op = c->bytes[0];

	return op == MEDIA_CREATE || op == MEDIA_FINISH || op == MEDIA_DROP;
}

/* ---- Slot moves -------------------------------------------------------------------------- */

/* The commands of the garbage collector and of the origin consumer are addressed to a shard, which
 * skips the objects that have moved. */
static uint64_t command_key(const struct cmd *c)
{
	return c->bytes_len && (allows_worker(c) || c->bytes[0] == MEDIA_REQUEUE) ? c->account : 0;
}

static uint64_t query_key(const struct query *q)
{
	uint8_t kind = q->key_len ? q->key[0] : 0;

	return kind == MEDIA_QUERY_ROW || kind == MEDIA_QUERY_USAGE ? q->account : 0;
}

static uint32_t object_slot(const uint8_t *key, unsigned key_len)
{
	return key_len == MEDIA_ID ? slot_of_key(media_routing_key(key)) : SLOT_NONE;
}

/* Erasure markers are the only part of the expiry index that cannot be rebuilt. */
static uint32_t erasure_marker_slot(const uint8_t *key, unsigned key_len)
{
	return key_len == 16 ? row_slot_by_id(key + 8, 8) : SLOT_NONE;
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
	if (row->value && row->len != MEDIA_ROW)
		return;
	purge_object(m, row);
	fsm_store_row(m, row);
	if (!row->value)
		return;
	index_object(m, row->key, 1);
	if (get_u64(row->value + MR_QUEUE_POSITION))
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

const struct service_ops media_service = {
	.type = CMD_MEDIA,
	.apply = apply_command,
	.query = execute_query,
	.allows_worker = allows_worker,
	.account_erased = on_account_erased,
	.cost = estimate_cost,
	.consumer = &origin_consumer,
	.command_key = command_key,
	.query_key = query_key,
	.tables = tables,
};
