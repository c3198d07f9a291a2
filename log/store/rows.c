/* The write-back cache of the key-value rows in which a shard's state machine keeps its state.
 *
 * Rows are modified in place and added to a dirty list. A checkpoint copies the dirty rows into
 * a buffer on the event loop, and pins them in the cache until the key-value store has them. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cursor.h"
#include "base/server/metric.h"
#include "log/store/files.h"
#include "log/store/rows.h"
#include "log/store/store_impl.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define VALUE_MAX (60u << 10)
#define ROW_OVERHEAD 128u /* Bytes counted for each dirty row in addition to its value. */
#define SHORT_VALUE_MAX 256

/* Determines the list that a row is in. */
enum row_state {
	ROW_CLEAN,  /* The shared cache: the key-value store has the same value. */
	ROW_DIRTY,  /* row_cache.dirty: modified since the last checkpoint began. */
	ROW_PINNED, /* row_cache.pinned: the running checkpoint writes it. */
};

/* A state row in memory. */
struct row {
	struct cache_item item;
	struct row *next;	 /* The next row with the same hash. */
	uint64_t hash, checksum; /* `checksum` is the row's contribution to the digest, or 0. */
	uint16_t len, cap;
	uint8_t table, klen, state;
	bool absent;				   /* The row does not exist. */
	uint8_t val[] __attribute__((aligned(8))); /* `cap` bytes, followed by the key. */
};

static inline const uint8_t *key_of_row(const struct row *r)
{
	return r->val + r->cap;
}

struct row_cache {
	struct map by_hash; /* Maps a hash to a chain of struct row. */
	struct list dirty[ROW_TABLES], pinned[ROW_TABLES];
	uint64_t n_rows, dirty_bytes;
	uint64_t pinned_bytes; /* Size of the rows in the running checkpoint. */
	struct err corruption; /* Set when a corrupt row is first encountered. */
	row_observer_fn *observer;
	void *observer_arg;
};

uint64_t row_checksum(uint8_t table, const void *key, unsigned klen, const void *val, uint32_t len)
{
	uint8_t full_key[1 + ROW_KEY_MAX + SHORT_VALUE_MAX];
	struct hash_part parts[] = { { full_key, 1 + klen }, { val, len } };
	uint64_t checksum;

	full_key[0] = table;
	memcpy(full_key + 1, key, klen);
	if (len && len <= SHORT_VALUE_MAX) { /* One call is faster than the streaming interface. */
		memcpy(full_key + 1 + klen, val, len);
		checksum = xxh3(full_key, 1 + klen + len);
	} else {
		checksum = xxh3_parts(parts, 2);
	}
	return checksum ? checksum : 1;
}

static uint64_t row_hash(unsigned table, const void *key, unsigned klen)
{
	return xxh3(key, klen) + table;
}

static struct row *row_find(const struct store *s, uint64_t hash, unsigned table, const void *key,
			    unsigned klen)
{
	struct row *r = map_get(&s->rows->by_hash, hash);

	while (r && (r->table != table || r->klen != klen || memcmp(key_of_row(r), key, klen)))
		r = r->next;
	return r;
}

static struct row *row_of(struct list *link)
{
	return container_of(link, struct row, item.link);
}

/* Removes a row from the list of its state. */
static void row_detach(struct store *s, struct row *r)
{
	if (r->state == ROW_CLEAN)
		cache_remove(&s->caches->rows, &r->item);
	else
		list_remove(&r->item.link);
}

static void row_free(struct row *r)
{
	struct store *s = r->item.store;
	struct row *head = map_del(&s->rows->by_hash, r->hash), **pp = &head;

	while (*pp != r)
		pp = &(*pp)->next;
	*pp = r->next;
	if (head)
		map_put(&s->rows->by_hash, r->hash, head);
	row_detach(s, r);
	s->rows->n_rows--;
	free(r);
}

static void evict_rows(struct store *s, const struct cache_item *keep)
{
	struct cache_item *victim;

	while ((victim = cache_victim(&s->caches->rows, keep)))
		row_free(row_of(&victim->link));
}

/* Adds a clean row with an uninitialized value. */
static struct row *row_new(struct store *s, uint64_t hash, unsigned table, const void *key,
			   unsigned klen, uint32_t len)
{
	uint32_t size = (uint32_t)sizeof(struct row) + len + klen;
	struct row *r = xmalloc(size);

	AN(table < ROW_TABLES && klen <= ROW_KEY_MAX && len <= VALUE_MAX);
	*r = (struct row){ .item = { .store = s, .bytes = size + CACHE_OVERHEAD },
			   .hash = hash,
			   .len = (uint16_t)len,
			   .cap = (uint16_t)len,
			   .table = (uint8_t)table,
			   .klen = (uint8_t)klen };
	memcpy(r->val + len, key, klen);
	r->next = map_put(&s->rows->by_hash, hash, r);
	cache_add(&s->caches->rows, &r->item);
	s->rows->n_rows++;
	return r;
}

/* Loads a row into the cache, or returns NULL if it does not exist. A corrupt row is also
 * reported as absent, but is recorded. store_check() and store_append() then fail before
 * any result is returned to a client, and no further checkpoint is written. */
static struct row *row_load(struct store *s, uint64_t hash, unsigned table, const void *key,
			    unsigned klen)
{
	uint8_t full[1 + ROW_KEY_MAX];
	const void *val;
	size_t len;
	struct row *r;
	struct err e = { 0 };
	int rv;

	full[0] = (uint8_t)table;
	memcpy(full + 1, key, klen);
	rv = s->kv_ops->get(s->kv, full, 1 + klen, &val, &len, &e);
	if (rv == ERR_NOT_FOUND)
		return NULL;
	if (rv || len < 8 || len - 8 > VALUE_MAX ||
	    get_u64((const uint8_t *)val + len - 8) !=
		    row_checksum((uint8_t)table, key, klen, val, (uint32_t)len - 8)) {
		if (!s->rows->corruption.code)
			err_set(&s->rows->corruption, ERR_CORRUPT,
				"shard %u: a row of table %u is corrupt%s%s", s->cfg.shard, table,
				rv ? ": " : "", rv ? e.msg : "");
		return NULL;
	}
	r = row_new(s, hash, table, key, klen, (uint32_t)len - 8);
	memcpy(r->val, val, len - 8);
	r->checksum = get_u64((const uint8_t *)val + len - 8);
	return r;
}

static struct row *row_fetch(struct store *s, unsigned table, const void *key, unsigned klen)
{
	uint64_t hash = row_hash(table, key, klen);
	struct row *r = row_find(s, hash, table, key, klen);

	metric_add(r ? M_ROW_CACHE_HITS : M_ROW_CACHE_MISSES, 1);
	if (r) {
		r->item.referenced = true;
		return r;
	}
	r = row_load(s, hash, table, key, klen);
	if (!r) {
		r = row_new(s, hash, table, key, klen, 0);
		r->absent = true;
	}
	evict_rows(s, &r->item);
	return r;
}

void *row_get(struct store *s, unsigned table, const void *key, unsigned klen, uint32_t *len)
{
	struct row *r = row_fetch(s, table, key, klen);

	if (r->absent)
		return NULL;
	if (len)
		*len = r->len;
	return r->val;
}

static void mark_dirty(struct store *s, struct row *r)
{
	if (r->state == ROW_DIRTY)
		return;
	row_detach(s, r);
	r->state = ROW_DIRTY;
	list_append(&s->rows->dirty[r->table], &r->item.link);
	s->rows->dirty_bytes += r->len + ROW_OVERHEAD;
}

void store_observe_rows(struct store *s, row_observer_fn *cb, void *arg)
{
	s->rows->observer = cb;
	s->rows->observer_arg = arg;
}

static void mark_changed(struct store *s, struct row *r)
{
	mark_dirty(s, r);
	if (s->rows->observer)
		s->rows->observer(s->rows->observer_arg, r->table, key_of_row(r), r->klen);
}

void *row_put(struct store *s, unsigned table, const void *key, unsigned klen, uint32_t len)
{
	struct row *r = row_fetch(s, table, key, klen);
	uint32_t kept = r->absent ? 0 : r->len;

	mark_changed(s, r);
	s->rows->dirty_bytes -= r->len + ROW_OVERHEAD;
	if (len > r->cap) {
		struct row *old = r;

		r = row_new(s, old->hash, table, key_of_row(old), klen, len);
		memcpy(r->val, old->val, kept);
		r->checksum = old->checksum;
		row_free(old);
		mark_dirty(s, r);
	} else {
		r->len = (uint16_t)len;
		r->absent = false;
		s->rows->dirty_bytes += len + ROW_OVERHEAD;
	}
	if (len > kept)
		memset(r->val + kept, 0, len - kept);
	return r->val;
}

void row_dirty(struct store *s, void *value)
{
	mark_changed(s, container_of(value, struct row, val));
}

void row_del(struct store *s, unsigned table, const void *key, unsigned klen)
{
	struct row *r = row_fetch(s, table, key, klen);

	if (r->absent)
		return;
	mark_changed(s, r);
	r->absent = true;
}

void row_set(struct store *s, unsigned table, const void *key, unsigned klen, const void *value,
	     size_t len)
{
	memcpy(row_put(s, table, key, klen, (uint32_t)len), value, len);
}

void *row_get_id(struct store *s, unsigned table, uint64_t id, uint32_t *len)
{
	return row_get(s, table, &(uint64_t){ __builtin_bswap64(id) }, 8, len);
}

void *row_put_id(struct store *s, unsigned table, uint64_t id, uint32_t len)
{
	return row_put(s, table, &(uint64_t){ __builtin_bswap64(id) }, 8, len);
}

void row_del_id(struct store *s, unsigned table, uint64_t id)
{
	row_del(s, table, &(uint64_t){ __builtin_bswap64(id) }, 8);
}

int store_check(const struct store *s, struct err *e)
{
	return s->rows->corruption.code ?
		       err_set(e, s->rows->corruption.code, "%s", s->rows->corruption.msg) :
		       0;
}

void store_report_missing_row(struct store *s, unsigned table)
{
	if (!s->rows->corruption.code)
		err_set(&s->rows->corruption, ERR_CORRUPT, "shard %u: a row of table %u is missing",
			s->cfg.shard, table);
}

bool store_full(const struct store *s)
{
	return s->rows->dirty_bytes + s->rows->pinned_bytes > 2 * s->cfg.dirty_max_bytes;
}

uint64_t store_dirty_bytes(const struct store *s)
{
	return s->rows->dirty_bytes;
}

uint64_t rows_digest(const struct store *s)
{
	uint64_t digest = s->meta.digest;

	for (uint8_t table = 0; table < ROW_TABLES; table++) {
		if (row_is_local(table))
			continue;
		LIST_FOREACH(it, &s->rows->dirty[table]) {
			const struct row *r = container_of(it, struct row, item.link);

			if (!r->absent)
				digest += row_checksum(table, key_of_row(r), r->klen, r->val,
						       r->len);
			digest -= r->checksum;
		}
	}
	return digest;
}

void rows_stats(const struct store *s, struct store_stats *out)
{
	out->cached_rows = s->rows->n_rows;
	out->dirty_bytes = s->rows->dirty_bytes + s->rows->pinned_bytes;
}

/* ---- Iteration: merges cached and stored rows -------------------------------------------- */

struct walk {
	struct store *s;
	unsigned table;
	bool (*cb)(void *arg, const void *key, unsigned klen, const void *val, uint32_t len);
	void *arg;
	struct row **cached; /* The table's modified rows, in key order. */
	size_t n, i;
	bool stopped, corrupt;
};

static int compare_rows(const void *a, const void *b)
{
	const struct row *x = *(struct row *const *)a, *y = *(struct row *const *)b;
	unsigned n = x->klen < y->klen ? x->klen : y->klen;
	int c = memcmp(key_of_row(x), key_of_row(y), n);

	return c ? c : x->klen - y->klen;
}

static int compare_row_key(const struct row *r, const void *key, size_t klen)
{
	size_t n = r->klen < klen ? r->klen : klen;
	int c = memcmp(key_of_row(r), key, n);

	return c ? c : (int)r->klen - (int)klen;
}

static bool emit_cached_row(struct walk *w)
{
	const struct row *r = w->cached[w->i++];

	return r->absent || w->cb(w->arg, key_of_row(r), r->klen, r->val, r->len);
}

static bool on_stored_row(void *arg, const void *key, size_t klen, const void *val, size_t vlen)
{
	struct walk *w = arg;
	const uint8_t *k = key;

	if (klen < 1 || k[0] != w->table)
		return false;
	while (w->i < w->n && compare_row_key(w->cached[w->i], k + 1, klen - 1) < 0)
		if (!emit_cached_row(w))
			return !(w->stopped = true);
	if (w->i < w->n && !compare_row_key(w->cached[w->i], k + 1, klen - 1)) {
		if (!emit_cached_row(w))
			return !(w->stopped = true);
		return true;
	}
	if (vlen < 8 || get_u64((const uint8_t *)val + vlen - 8) !=
				row_checksum((uint8_t)w->table, k + 1, (unsigned)klen - 1, val,
					     (uint32_t)vlen - 8)) {
		w->corrupt = true;
		return false;
	}
	if (!w->cb(w->arg, k + 1, (unsigned)klen - 1, val, (uint32_t)vlen - 8))
		w->stopped = true;
	return !w->stopped;
}

/* Appends pointers to the listed rows whose keys are not less than `from`. */
static void collect_rows(struct buf *out, const struct list *rows, const void *from, unsigned flen)
{
	LIST_FOREACH(it, rows) {
		struct row *r = row_of(it);

		if (compare_row_key(r, from, flen) >= 0)
			buf_put(out, &r, sizeof(struct row *));
	}
}

int row_walk_from(struct store *s, unsigned table, const void *from, unsigned flen,
		  bool (*cb)(void *arg, const void *key, unsigned klen, const void *val,
			     uint32_t len),
		  void *arg, struct err *e)
{
	struct walk w = { .s = s, .table = table, .cb = cb, .arg = arg };
	uint8_t first[1 + ROW_KEY_MAX] = { (uint8_t)table };
	struct buf modified = BUF_INIT;
	int rv;

	AN(table < ROW_TABLES && flen <= ROW_KEY_MAX);
	if (flen)
		memcpy(first + 1, from, flen);
	collect_rows(&modified, &s->rows->dirty[table], first + 1, flen);
	collect_rows(&modified, &s->rows->pinned[table], first + 1, flen);
	w.cached = (struct row **)(void *)modified.data;
	w.n = modified.len / sizeof *w.cached;
	if (w.n)
		qsort(w.cached, w.n, sizeof *w.cached, compare_rows);
	rv = s->kv_ops->walk(s->kv, first, 1 + flen, on_stored_row, &w, e);
	while (!rv && !w.stopped && !w.corrupt && w.i < w.n)
		if (!emit_cached_row(&w))
			break;
	buf_release(&modified);
	if (!rv && w.corrupt)
		rv = err_set(e, ERR_CORRUPT, "shard %u: a row of table %u is corrupt", s->cfg.shard,
			     table);
	return rv;
}

int row_walk(struct store *s, unsigned table,
	     bool (*cb)(void *arg, const void *key, unsigned klen, const void *val, uint32_t len),
	     void *arg, struct err *e)
{
	return row_walk_from(s, table, NULL, 0, cb, arg, e);
}

/* ---- Checkpoints ------------------------------------------------------------------------- */

/* Updates the digest and appends a row to the checkpoint buffer, as: table u8, key length u8,
 * deleted u8, zero u8, value length u32, key, value, checksum u64. */
static void copy_row(struct store *s, struct buf *batch, struct row *r)
{
	uint8_t *p = buf_extend(batch, 8);
	uint64_t checksum = r->absent ?
				    0 :
				    row_checksum(r->table, key_of_row(r), r->klen, r->val, r->len);

	metric_add(M_ROWS_WRITTEN, 1);
	p[0] = r->table;
	p[1] = r->klen;
	p[2] = r->absent;
	p[3] = 0;
	put_u32(p + 4, r->absent ? 0 : r->len);
	buf_put(batch, key_of_row(r), r->klen);
	if (!r->absent)
		buf_put(batch, r->val, r->len);
	buf_u64(batch, checksum);
	if (!row_is_local(r->table))
		s->meta.digest += checksum - r->checksum;
	r->checksum = checksum;
}

void rows_pin_dirty(struct store *s, struct buf *batch)
{
	struct list *it;

	buf_reserve(batch, s->rows->dirty_bytes);
	for (unsigned i = 0; i < ROW_TABLES; i++) {
		while ((it = list_pop(&s->rows->dirty[i]))) {
			copy_row(s, batch, row_of(it));
			row_of(it)->state = ROW_PINNED;
			list_append(&s->rows->pinned[i], it);
		}
	}
	s->rows->pinned_bytes = s->rows->dirty_bytes;
	s->rows->dirty_bytes = 0;
}

void rows_add_meta(struct buf *batch, const struct buf *meta)
{
	buf_put(batch, (const uint8_t[]){ T_STORE_META, 4, false, 0 }, 4);
	buf_u32(batch, (uint32_t)meta->len);
	buf_put(batch, "meta", 4);
	buf_put(batch, meta->data, meta->len);
	buf_u64(batch, row_checksum(T_STORE_META, "meta", 4, meta->data, (uint32_t)meta->len));
}

int rows_commit(struct store *s, const struct buf *batch, struct err *e)
{
	struct cursor in = cursor_of(batch->data, batch->len);
	uint8_t key[1 + ROW_KEY_MAX];
	int rv = s->kv_ops->begin(s->kv, e);

	if (rv)
		return rv;
	while (!rv && cursor_left(&in)) {
		const uint8_t *h = cursor_bytes(&in, 8), *k, *v;
		uint32_t len = get_u32(h + 4);

		k = cursor_bytes(&in, h[1]);
		v = cursor_bytes(&in, len + 8); /* The checksum follows the value. */
		key[0] = h[0];
		memcpy(key + 1, k, h[1]);
		if (h[2])
			rv = s->kv_ops->del(s->kv, key, 1u + h[1], e);
		else
			rv = s->kv_ops->put(s->kv, key, 1u + h[1], v, len + 8, e);
	}
	if (rv) {
		s->kv_ops->abort(s->kv);
		return rv;
	}
	return s->kv_ops->commit(s->kv, e);
}

static void unpin_row(struct store *s, struct row *r, bool durable)
{
	if (!durable) {
		mark_dirty(s, r);
	} else if (r->absent) {
		row_free(r);
	} else {
		row_detach(s, r);
		r->state = ROW_CLEAN;
		cache_add(&s->caches->rows, &r->item);
	}
}

void rows_unpin(struct store *s, bool durable)
{
	s->kv_ops->renew(s->kv);
	for (unsigned i = 0; i < ROW_TABLES; i++)
		LIST_FOREACH_SAFE(it, &s->rows->pinned[i])
			unpin_row(s, row_of(it), durable);
	evict_rows(s, NULL);
	s->rows->pinned_bytes = 0;
}

/* ---- Opening and closing ----------------------------------------------------------------- */

void rows_init(struct store *s)
{
	s->rows = xcalloc(1, sizeof *s->rows);
	map_init(&s->rows->by_hash);
	for (unsigned i = 0; i < ROW_TABLES; i++) {
		list_init(&s->rows->dirty[i]);
		list_init(&s->rows->pinned[i]);
	}
}

int rows_open(struct store *s, void *kv_arg, struct buf *meta, struct err *e)
{
	static const uint8_t key[] = "\0meta";
	const void *val;
	char path[64];
	size_t len;
	int rv;

	snprintf(path, sizeof path, "%s/state.mdb", s->dir);
	rv = s->kv_ops->open(kv_arg, s->disk, path, &s->kv, e);
	/* The caller would take ERR_NOT_FOUND to mean a new, empty store. */
	if (rv == ERR_NOT_FOUND)
		return err_set(e, ERR_IO, "cannot open %s: its directory no longer exists", path);
	if (rv)
		return rv;
	rv = classify_read_error(s->kv_ops->get(s->kv, key, 5, &val, &len, e), e);
	if (rv == ERR_NOT_FOUND) {
		/* Make the new file's directory entry durable before the first checkpoint lets
		 * the journal discard entries. */
		rv = s->disk->ops->fsync_dir(s->disk, s->dir, e);
		return rv ? rv : ERR_NOT_FOUND;
	}
	if (rv)
		return rv;
	if (len < 8 || get_u64((const uint8_t *)val + len - 8) !=
			       row_checksum(T_STORE_META, "meta", 4, val, (uint32_t)len - 8))
		return err_set(e, ERR_CORRUPT, "%s: the metadata row is corrupt", path);
	buf_put(meta, val, len - 8);
	return 0;
}

void rows_close(struct store *s)
{
	MAP_FOREACH(slot, &s->rows->by_hash)
		while (slot->val)
			row_free(slot->val); /* NOLINT(*.Malloc): it updates the slot */
	map_release(&s->rows->by_hash);
	free(s->rows);
	if (s->kv)
		s->kv_ops->close(s->kv);
}
