/* Keeps the list of a shard's objects, and decides what to upload and evict. See tier.h. */
#include "log/store/tier.h"
#include "base/codec/big_endian.h"
#include "base/minmax.h"
#include "log/store/index.h"
#include "log/store/retention.h"
#include "log/store/segments.h"

#include <string.h>

#define OBSOLETE_MARK 255
#define TILE_MIN 256
#define SEGMENT_BYTES_PER_LEAF 1024 /* The size of a tile follows that of a segment. */

/* ---- Rows -------------------------------------------------------------------------------- */

struct tier_state store_tier_state(struct store *s)
{
	struct tier_state state = { 0 };
	uint32_t len;
	const void *row = row_get(s, T_STORE_TIER, "state", 5, &len);

	if (row && len == sizeof state)
		memcpy(&state, row, len);
	return state;
}

struct tier_marker store_tier_marker(struct store *s)
{
	struct tier_state state = store_tier_state(s);

	return (struct tier_marker){ s->cfg.shard, state.home, state.marker };
}

static void save_state(struct store *s, const struct tier_state *state)
{
	row_set(s, T_STORE_TIER, "state", 5, state, sizeof *state);
}

static const uint8_t *object_key(uint8_t key[TIER_KEY_LEN], unsigned kind, uint64_t base)
{
	key[0] = (uint8_t)kind;
	put_be64(key + 1, base);
	return key;
}

bool store_get_object(struct store *s, enum tier_kind kind, uint64_t base, struct tier_object *out)
{
	uint8_t key[TIER_KEY_LEN];
	uint32_t len;
	const void *row = row_get(s, T_STORE_TIER, object_key(key, kind, base), sizeof key, &len);

	if (!row || !tier_object_decode(out, bytes_of(row, len)))
		return false;
	tier_object_set_name(out, s->cfg.shard, store_tier_state(s).home);
	return true;
}

int tier_find_object(struct store *s, enum tier_kind kind, uint64_t base, struct tier_object *out,
		     struct err *e)
{
	if (!store_get_object(s, kind, base, out))
		store_report_missing_row(s, T_STORE_TIER);
	return store_check(s, e);
}

struct object_walk {
	uint32_t shard;
	uint64_t home;
	bool (*cb)(void *arg, const struct tier_object *o);
	void *arg;
};

static bool visit_row(void *arg, const void *, unsigned key_len, const void *value, uint32_t len)
{
	const struct object_walk *w = arg;
	struct tier_object o;

	if (key_len != TIER_KEY_LEN || !tier_object_decode(&o, bytes_of(value, len)))
		return false;
	tier_object_set_name(&o, w->shard, w->home);
	return w->cb(w->arg, &o);
}

int store_walk_objects(struct store *s, bool (*cb)(void *arg, const struct tier_object *o),
		       void *arg, struct err *e)
{
	struct object_walk w = { s->cfg.shard, store_tier_state(s).home, cb, arg };

	return row_walk(s, T_STORE_TIER, visit_row, &w, e);
}

static bool add_obsolete(void *out, const void *key, unsigned key_len, const void *, uint32_t)
{
	if (key_len == 2 + sizeof(uint64_t))
		buf_u64(out, get_be64((const uint8_t *)key + 2));
	return true;
}

int store_list_obsolete(struct store *s, struct buf *out, struct err *e)
{
	return row_walk_from(s, T_STORE_TIER, (uint8_t[]){ OBSOLETE_MARK }, 1, add_obsolete, out,
			     e);
}

/* The row stays for good, because the object may appear in the bucket at any later time. */
static void make_obsolete(struct store *s, struct tier_state *state, uint64_t number)
{
	uint8_t key[2 + sizeof number] = { OBSOLETE_MARK };

	put_be64(key + 2, number);
	row_put(s, T_STORE_TIER, key, sizeof key, 1);
	state->n_garbage++;
}

/* ---- Replicated changes ------------------------------------------------------------------ */

bool store_set_cold_end(struct store *s, uint64_t end)
{
	const struct segment *seg = segment_by_offset(s, end - 1);
	struct tier_state state = store_tier_state(s);

	if (end <= state.cold_end || !seg || !seg->sealed || seg->end != end)
		return false;
	state.cold_end = end;
	save_state(s, &state);
	return true;
}

bool store_key_may_be_cold(struct store *s, uint64_t key)
{
	return s->inbox_start && s->inbox_start < store_tier_state(s).cold_end &&
	       !store_key_is_empty(s, key);
}

/* Returns the start of the next tile of `tile` leaves. */
static uint64_t next_tile(struct store *s, const struct tier_state *state, uint64_t tile)
{
	return max_u64(state->tiles_end, store_pruned_leaves(s) / tile * tile);
}

static bool is_needed(struct store *s, const struct tier_state *state, const struct tier_object *o)
{
	const struct segment *seg = segment_by_base(s, o->base);
	uint64_t count = o->end - o->base;

	if (o->kind == TIER_SEGMENT)
		return seg && seg->end == o->end && o->end <= state->cold_end &&
		       o->generation == store_target_generation(s, o->base);
	return count % TREE_ROW_HASHES == 0 && count <= TIER_TILE_MAX &&
	       (!state->tile || count == state->tile) && o->end <= s->meta.next_offset &&
	       o->base == next_tile(s, state, count);
}

bool store_begin_upload(struct store *s, const struct tier_object *o, uint64_t now_ms,
			uint64_t home)
{
	struct tier_state state = store_tier_state(s);

	if (!is_needed(s, &state, o))
		return false;
	if (!state.home)
		state.home = home | 1;
	if (state.open_kind)
		make_obsolete(s, &state, state.number);
	/* With the time, not even another history of this shard has used the number. */
	state.number = max_u64(state.number + 1, now_ms);
	state.open_kind = o->kind;
	state.open_base = o->base;
	save_state(s, &state);
	return true;
}

void tier_describe_segment(struct segment *seg, const struct tier_object *o)
{
	seg->bytes = o->segment_bytes;
	seg->generation = o->generation;
	seg->time_ms = o->time_ms;
}

bool store_commit_upload(struct store *s, const struct tier_object *o)
{
	struct tier_state state = store_tier_state(s);
	struct segment *seg = segment_by_base(s, o->base);
	struct bytes stored = tier_object_bytes(o);
	struct tier_object old;
	uint8_t key[TIER_KEY_LEN];

	if (!o->n_blocks || o->number != state.number || o->kind != state.open_kind ||
	    o->base != state.open_base || !is_needed(s, &state, o))
		return false;
	state.open_kind = 0;
	if (!state.marker)
		state.marker = o->number;
	if (store_get_object(s, o->kind, o->base, &old))
		make_obsolete(s, &state, old.number);
	else
		state.n_objects++;
	row_set(s, T_STORE_TIER, object_key(key, o->kind, o->base), sizeof key, stored.data,
		stored.len);
	if (o->kind == TIER_TILE) {
		state.tile = o->end - o->base;
		state.tiles_end = o->end;
		tree_delete_leaves(s, o->base, o->end);
	} else if (seg->remote) {
		segment_unload(s, seg);
		tier_describe_segment(seg, o);
	}
	save_state(s, &state);
	return true;
}

void tier_cancel_upload(struct store *s, enum tier_kind kind, uint64_t base)
{
	struct tier_state state = store_tier_state(s);

	if (state.open_kind != kind || state.open_base != base)
		return;
	state.open_kind = 0;
	make_obsolete(s, &state, state.number);
	save_state(s, &state);
}

void tier_drop(struct store *s, enum tier_kind kind, uint64_t base)
{
	struct tier_state state;
	struct tier_object o;
	uint8_t key[TIER_KEY_LEN];

	tier_cancel_upload(s, kind, base);
	if (!store_get_object(s, kind, base, &o))
		return;
	row_del(s, T_STORE_TIER, object_key(key, kind, base), sizeof key);
	state = store_tier_state(s);
	state.n_objects--;
	make_obsolete(s, &state, o.number);
	save_state(s, &state);
}

void store_set_tier_home(struct store *s, uint64_t home)
{
	struct tier_state state = store_tier_state(s);

	if (!state.home)
		return;
	state.home = home | 1;
	save_state(s, &state);
}

/* ---- This replica ------------------------------------------------------------------------ */

void store_set_tier_cache(struct store *s, struct tier_cache *cache)
{
	s->tier_cache = cache;
}

int tier_read(struct store *s, const struct tier_object *o, void *p, size_t n, uint64_t offset,
	      struct err *e)
{
	if (!s->tier_cache)
		return err_set(e, ERR_UNAVAILABLE, "cannot wait for object %s", o->name);
	return tier_cache_read(s->tier_cache, o, p, n, offset, e);
}

static bool needs_upload(struct store *s, const struct segment *seg)
{
	struct tier_object o;

	if (seg->remote)
		return seg->target_generation > seg->generation;
	return seg->synced && seg->target_generation <= seg->generation &&
	       (!store_get_object(s, TIER_SEGMENT, seg->base, &o) ||
		o.generation < seg->generation);
}

static bool next_tile_upload(struct store *s, uint64_t before_ms, struct tier_object *out)
{
	struct tier_state state = store_tier_state(s);
	uint64_t rows = s->segment_bytes / SEGMENT_BYTES_PER_LEAF / TREE_ROW_HASHES;
	uint64_t tile = state.tile ?
				state.tile :
				min_u64(max_u64(rows * TREE_ROW_HASHES, TILE_MIN), TIER_TILE_MAX);
	uint64_t base = next_tile(s, &state, tile);

	*out = (struct tier_object){ .kind = TIER_TILE,
				     .base = base,
				     .end = base + tile,
				     .time_ms = tree_leaf_time(s, base + tile - 1),
				     .bytes = tile * SHA256_LEN };
	return out->end <= s->meta.next_offset && out->time_ms < before_ms;
}

bool store_next_upload(struct store *s, uint64_t before_ms, uint64_t remote_from,
		       struct tier_object *out)
{
	uint64_t cold_end = store_tier_state(s).cold_end;

	for (const struct segment *seg = s->segs; seg < s->segs + s->n_segs; seg++) {
		if (seg->end > cold_end)
			break;
		if (!needs_upload(s, seg) || (seg->remote && seg->base < remote_from))
			continue;
		*out = (struct tier_object){ .kind = TIER_SEGMENT,
					     .base = seg->base,
					     .end = seg->end,
					     .time_ms = seg->time_ms,
					     .segment_bytes = seg->bytes,
					     .generation = seg->target_generation };
		return true;
	}
	return next_tile_upload(s, before_ms, out);
}

int store_rewrite_index(struct store *s, uint64_t base, struct err *e)
{
	struct segment *seg = segment_by_base(s, base);
	struct sindex *index;
	uint64_t checksum;
	int rv;

	if (!seg || seg->remote)
		return 0;
	rv = segment_load_index(s, seg, &index, e);
	return rv ? rv : sindex_write(s, seg, &checksum, e);
}

static struct segment *first_local_segment(struct store *s)
{
	for (struct segment *seg = s->segs; seg < s->segs + s->n_segs; seg++)
		if (!seg->remote)
			return seg;
	return NULL;
}

bool store_next_eviction(struct store *s, struct tier_object *out)
{
	const struct segment *seg = first_local_segment(s);

	return seg && seg->synced && store_get_object(s, TIER_SEGMENT, seg->base, out) &&
	       out->generation >= seg->generation;
}

void store_evict(struct store *s, const struct tier_object *o)
{
	struct segment *seg = first_local_segment(s);
	struct tier_object current;

	if (!store_next_eviction(s, &current) || current.number != o->number)
		return;
	segment_delete_files(s, seg);
	seg->remote = true;
	tier_describe_segment(seg, o);
}
