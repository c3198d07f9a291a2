/* The write-back cache of state rows, and the checkpoints that make them durable.
 *
 * Rows are modified in place and added to a dirty list. A checkpoint copies the dirty rows into
 * a buffer on the event loop, and pins them in the cache until the key-value store has them.
 * The helper thread then syncs the segment files, and commits the rows together with the
 * applied index in one transaction. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cursor.h"
#include "base/server/metric.h"
#include "log/store/store_impl.h"

#include <stdio.h>
#include <stdlib.h>

#define VALUE_MAX (60u << 10)
#define ROW_OVERHEAD 128u /* Bytes counted for each dirty row in addition to its value. */
#define SHORT_VALUE_MAX 256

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
	struct row *r = map_get(&s->rows, hash);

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
	struct row *head = map_del(&s->rows, r->hash), **pp = &head;

	while (*pp != r)
		pp = &(*pp)->next;
	*pp = r->next;
	if (head)
		map_put(&s->rows, r->hash, head);
	row_detach(s, r);
	s->n_rows--;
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
	r->next = map_put(&s->rows, hash, r);
	cache_add(&s->caches->rows, &r->item);
	s->n_rows++;
	return r;
}

/* Loads a row into the cache, or returns NULL if it does not exist. A corrupt row is also
 * reported as absent, but sets s->corruption. store_check() and store_append() then fail before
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
		if (!s->corruption.code)
			err_set(&s->corruption, ERR_CORRUPT,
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
	*len = r->len;
	return r->val;
}

static void mark_dirty(struct store *s, struct row *r)
{
	if (r->state == ROW_DIRTY)
		return;
	row_detach(s, r);
	r->state = ROW_DIRTY;
	list_append(&s->dirty[r->table], &r->item.link);
	s->dirty_bytes += r->len + ROW_OVERHEAD;
}

void store_observe_rows(struct store *s, row_observer_fn *cb, void *arg)
{
	s->observer = cb;
	s->observer_arg = arg;
}

static void mark_changed(struct store *s, struct row *r)
{
	mark_dirty(s, r);
	if (s->observer)
		s->observer(s->observer_arg, r->table, key_of_row(r), r->klen);
}

void *row_put(struct store *s, unsigned table, const void *key, unsigned klen, uint32_t len)
{
	struct row *r = row_fetch(s, table, key, klen);
	uint32_t kept = r->absent ? 0 : r->len;

	mark_changed(s, r);
	s->dirty_bytes -= r->len + ROW_OVERHEAD;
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
		s->dirty_bytes += len + ROW_OVERHEAD;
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

int store_check(const struct store *s, struct err *e)
{
	return s->corruption.code ? err_set(e, s->corruption.code, "%s", s->corruption.msg) : 0;
}

void store_report_missing_row(struct store *s, unsigned table)
{
	if (!s->corruption.code)
		err_set(&s->corruption, ERR_CORRUPT, "shard %u: a row of table %u is missing",
			s->cfg.shard, table);
}

bool store_full(const struct store *s)
{
	return s->dirty_bytes + s->pinned_bytes > 2 * s->cfg.dirty_max_bytes;
}

uint64_t store_dirty_bytes(const struct store *s)
{
	return s->dirty_bytes;
}

bool store_checkpoint_running(const struct store *s)
{
	return s->ckpt != NULL;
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
	collect_rows(&modified, &s->dirty[table], first + 1, flen);
	collect_rows(&modified, &s->pinned[table], first + 1, flen);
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
static void checkpoint_add_row(struct store *s, struct checkpoint *c, struct row *r)
{
	uint8_t *p = buf_extend(&c->rows, 8);
	uint64_t checksum = r->absent ?
				    0 :
				    row_checksum(r->table, key_of_row(r), r->klen, r->val, r->len);

	p[0] = r->table;
	p[1] = r->klen;
	p[2] = r->absent;
	p[3] = 0;
	put_u32(p + 4, r->absent ? 0 : r->len);
	buf_put(&c->rows, key_of_row(r), r->klen);
	if (!r->absent)
		buf_put(&c->rows, r->val, r->len);
	buf_u64(&c->rows, checksum);
	if (!row_is_local(r->table))
		s->meta.digest += checksum - r->checksum;
	r->checksum = checksum;
}

static int checkpoint_commit_rows(struct store *s, struct checkpoint *c)
{
	struct cursor in = cursor_of(c->rows.data, c->rows.len);
	uint8_t key[1 + ROW_KEY_MAX];
	int rv = s->kv_ops->begin(s->kv, &c->err);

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
			rv = s->kv_ops->del(s->kv, key, 1u + h[1], &c->err);
		else
			rv = s->kv_ops->put(s->kv, key, 1u + h[1], v, len + 8, &c->err);
	}
	if (rv) {
		s->kv_ops->abort(s->kv);
		return rv;
	}
	return s->kv_ops->commit(s->kv, &c->err);
}

/* Unlinks the files whose pending deletes have just been committed. The next checkpoint retries
 * any that fail. */
static void checkpoint_delete_files(struct store *s, struct checkpoint *c)
{
	static const char *const ext[] = { "seg", "idx" };
	char path[96];
	uint32_t i, k, n = 0;

	for (i = 0; i < c->n_deletes; i++) {
		struct segment g = { .base = c->deletes[i].base, .generation = c->deletes[i].gen };
		int rv = 0;

		for (k = 0; k < 2 && !rv; k++) {
			segment_path(s, &g, ext[k], path, sizeof path);
			rv = s->disk->ops->unlink(s->disk, path, NULL);
			if (rv == ERR_NOT_FOUND)
				rv = 0;
		}
		if (!rv)
			c->deletes[n++] = c->deletes[i];
	}
	c->n_failed_deletes = c->n_deletes - n;
	c->n_deletes = n;
	snprintf(path, sizeof path, "%s/seg", s->dir);
	if (n)
		c->status = s->disk->ops->fsync_dir(s->disk, path, &c->err);
}

static void checkpoint_run(struct disk_work *w)
{
	struct store *s = w->arg;
	struct checkpoint *c = container_of(w, struct checkpoint, work);
	char path[48];
	unsigned i;

	for (i = 0; i < c->n_sync && !c->status; i++)
		c->status = s->disk->ops->fdatasync(c->sync[i], &c->err);
	if (!c->status && c->new_files) {
		snprintf(path, sizeof path, "%s/seg", s->dir);
		c->status = s->disk->ops->fsync_dir(s->disk, path, &c->err);
	}
	/* The caller retries after ERR_NOSPACE, but a failed sync must be fatal. */
	if (c->status == ERR_NOSPACE)
		c->status = ERR_IO;
	if (!c->status)
		c->status = checkpoint_commit_rows(s, c);
	if (!c->status && c->n_deletes)
		checkpoint_delete_files(s, c);
}

static void checkpoint_free(struct checkpoint *c)
{
	free(c->deletes);
	buf_release(&c->rows);
	free(c->sync);
	free(c);
}

void checkpoint_abandon(struct store *s)
{
	if (s->ckpt)
		checkpoint_free(s->ckpt);
	s->ckpt = NULL;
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

static void on_checkpoint_done(struct disk_work *w)
{
	struct store *s = w->arg;
	struct checkpoint *c = container_of(w, struct checkpoint, work);
	uint32_t i;

	if (s->caches->acquire)
		s->caches->acquire(s->caches->acquire_arg);
	s->kv_ops->renew(s->kv);
	if (!c->status)
		s->stats.checkpoints++;
	for (i = 0; i < ROW_TABLES; i++)
		LIST_FOREACH_SAFE(it, &s->pinned[i])
			unpin_row(s, row_of(it), !c->status);
	evict_rows(s, NULL);
	/* The segment files stay marked as synced, because only the later transaction can fail
	 * without being fatal. */
	if (c->status)
		s->new_files |= c->new_files;
	if (!c->status)
		s->n_failed_deletes = c->n_failed_deletes;
	for (i = 0; i < c->n_deletes && !c->status; i++)
		pending_delete_complete(s, c->deletes[i].base, c->deletes[i].gen);
	s->pinned_bytes = 0;
	s->ckpt = NULL;
	close_deferred_files(s);
	segments_close_idle(s);
	c->done(c->arg, c->status, c->index, c->term, c->status ? &c->err : NULL);
	checkpoint_free(c);
}

static void checkpoint_add_file(struct checkpoint *c, struct disk_file *f)
{
	c->sync = xrealloc(c->sync, (c->n_sync + 1) * sizeof *c->sync);
	c->sync[c->n_sync++] = f;
}

int store_checkpoint(struct store *s,
		     void (*done)(void *arg, int status, uint64_t index, uint64_t term,
				  const struct err *e),
		     void *arg)
{
	struct checkpoint *c;
	struct buf meta = BUF_INIT;
	struct list *it;
	uint8_t *p;
	uint32_t i;

	if (s->ckpt)
		return ERR_BUSY;
	if (s->corruption.code)
		return s->corruption.code;
	c = s->ckpt = xcalloc(1, sizeof *c);
	c->index = s->meta.applied_index;
	c->term = s->meta.applied_term;
	c->done = done;
	c->arg = arg;
	buf_reserve(&c->rows, s->dirty_bytes);
	for (i = 0; i < ROW_TABLES; i++) {
		while ((it = list_pop(&s->dirty[i]))) {
			checkpoint_add_row(s, c, row_of(it));
			row_of(it)->state = ROW_PINNED;
			list_append(&s->pinned[i], it);
		}
	}
	s->pinned_bytes = s->dirty_bytes;
	s->dirty_bytes = 0;
	meta_encode(s, &meta);
	p = buf_extend(&c->rows, 8);
	memset(p, 0, 8);
	p[0] = T_STORE_META;
	p[1] = 4;
	put_u32(p + 4, (uint32_t)meta.len);
	buf_put(&c->rows, "meta", 4);
	buf_put(&c->rows, meta.data, meta.len);
	buf_u64(&c->rows, row_checksum(T_STORE_META, "meta", 4, meta.data, (uint32_t)meta.len));
	buf_release(&meta);
	for (i = 0; i < s->n_segs; i++) {
		struct segment *g = &s->segs[i];

		if (g->synced || !g->file)
			continue;
		checkpoint_add_file(c, g->file);
		g->synced = g->sealed;
	}
	c->new_files = s->new_files;
	s->new_files = false;
	if (store_pending_deletes(s)) {
		c->n_deletes = s->n_pending_deletes;
		c->deletes = xmalloc(c->n_deletes * sizeof *c->deletes);
		memcpy(c->deletes, s->pending_deletes, c->n_deletes * sizeof *c->deletes);
	}
	c->work = (struct disk_work){ .run = checkpoint_run, .done = on_checkpoint_done, .arg = s };
	s->disk->ops->work(s->disk, &c->work);
	return 0;
}

/* ---- Opening and closing ----------------------------------------------------------------- */

void rows_init(struct store *s)
{
	map_init(&s->rows);
	for (unsigned i = 0; i < ROW_TABLES; i++) {
		list_init(&s->dirty[i]);
		list_init(&s->pinned[i]);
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
	MAP_FOREACH(slot, &s->rows)
		while (slot->val)
			row_free(slot->val); /* NOLINT(*.Malloc): it updates the slot */
	map_release(&s->rows);
	if (s->kv)
		s->kv_ops->close(s->kv);
}
