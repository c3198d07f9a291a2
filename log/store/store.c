/* Opens a shard's store, and appends records to it. */
#include "base/alloc.h"
#include "base/assert.h"
#include "log/store/checkpoint.h"
#include "log/store/files.h"
#include "log/store/frame_cache.h"
#include "log/store/index.h"
#include "log/store/pending_deletes.h"
#include "log/store/retention.h"
#include "log/store/rows.h"
#include "log/store/segments.h"
#include "log/store/store.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* The copy of a group message takes few bytes in a segment, but as much memory as any record in
 * its index. This limits their number. */
#define SEGMENT_BYTES_PER_RECORD 128

/* ---- Opening and closing ----------------------------------------------------------------- */

static void init_chain_hash(struct store *s)
{
	uint8_t shard[4];
	struct hash_part parts[] = { { s->cfg.cluster_id, 16 }, { shard, 4 } };

	put_u32(shard, s->cfg.shard);
	sha256_parts(parts, 2, s->meta.chain);
}

void store_dir_path(char out[32], uint32_t shard, uint32_t generation)
{
	snprintf(out, 32, "shards/%04u-%u", shard, generation ? generation : 1);
}

/* mkdir() syncs the parent of each directory. */
static int create_directories(struct store *s, struct err *e)
{
	static const char *const names[] = { "shards", "", "/seg" };
	char path[64];
	unsigned i;
	int rv = 0;

	for (i = 0; i < 3 && !rv; i++) {
		snprintf(path, sizeof path, "%s%s", i ? s->dir : "", names[i]);
		rv = s->disk->ops->mkdir(s->disk, path, e);
	}
	return rv;
}

static int open_log(struct store *s, const struct open_segment *open, struct err *e)
{
	int rv = trim_load(s, e);

	if (!rv)
		rv = segments_open(s, open, e);
	if (!rv)
		rv = compaction_targets_load(s, e);
	if (!rv)
		rv = pending_deletes_load(s, e);
	if (!rv && s->n_segs && !s->segs[s->n_segs - 1].sealed)
		rv = sindex_recover(s, &s->segs[s->n_segs - 1], e);
	return rv;
}

int store_open(struct store **out, struct disk *disk, const struct kv_ops *kv, void *kv_arg,
	       const struct store_config *cfg, struct err *e)
{
	struct store *s = xcalloc(1, sizeof *s);
	struct meta_row row = { .open.base = UINT64_MAX };
	struct buf meta = BUF_INIT;
	int rv;

	s->disk = disk;
	s->cfg = *cfg;
	s->kv_ops = kv;
	store_set_segment_bytes(s, cfg->segment_bytes);
	store_dir_path(s->dir, cfg->shard, cfg->generation);
	store_caches_init(&s->own_caches, &cfg->cache);
	s->caches = cfg->shared ? cfg->shared : &s->own_caches;
	map_init(&s->assigned);
	map_init(&s->links);
	rows_init(s);
	frame_cache_init(s);
	pending_deletes_init(s);
	rv = create_directories(s, e);
	if (!rv) {
		rv = rows_open(s, kv_arg, &meta, e);
		if (!rv) {
			rv = meta_row_decode(&row, cfg->shard, meta.data, meta.len, e);
			s->meta = row.meta;
			s->tree = row.tree;
		} else if (rv == ERR_NOT_FOUND) {
			rv = 0;
			init_chain_hash(s);
		}
	}
	buf_release(&meta);
	if (!rv)
		rv = classify_read_error(open_log(s, &row.open, e), e);
	if (rv) {
		store_close(s);
		return rv;
	}
	*out = s;
	return 0;
}

void store_close(struct store *s)
{
	checkpoint_abandon(s);
	segments_close(s);
	pending_deletes_close(s);
	frame_cache_close(s);
	rows_close(s);
	map_release(&s->assigned);
	segment_links_clear(s);
	buf_release(&s->raw);
	buf_release(&s->out);
	buf_release(&s->io);
	buf_release(&s->leaves);
	free(s);
}

/* ---- Accessors --------------------------------------------------------------------------- */

const struct store_meta *store_meta(const struct store *s)
{
	return &s->meta;
}

void store_root(const struct store *s, uint8_t out[32])
{
	frontier_root(&s->tree, out);
}

void store_roots(const struct store *s, struct store_roots *out)
{
	memset(out, 0, sizeof *out);
	out->index = s->meta.applied_index;
	out->leaves = s->meta.next_offset;
	store_root(s, out->root);
	memcpy(out->chain, s->meta.chain, 32);
	out->digest = rows_digest(s);
}

struct store_files store_files(const struct store *s)
{
	return (struct store_files){ s->disk, s->kv_ops, s->kv, &s->cfg, s->dir };
}

void store_stats(const struct store *s, struct store_stats *out)
{
	*out = s->stats;
	out->segments = s->n_segs;
	out->records = s->meta.next_offset;
	rows_stats(s, out);
}

void store_set_segment_bytes(struct store *s, uint64_t bytes)
{
	AN(bytes && bytes <= STORE_SEGMENT_BYTES_MAX);
	s->segment_bytes = bytes;
}

void store_raise_clock(struct store *s, uint64_t lamport)
{
	if (lamport > s->meta.clock)
		s->meta.clock = lamport;
}

void store_set_conf(struct store *s, uint64_t index, const void *conf, uint32_t len)
{
	AN(len <= sizeof s->meta.conf);
	s->meta.conf_index = index;
	s->meta.conf_len = len;
	memcpy(s->meta.conf, conf, len);
}

/* ---- Appending --------------------------------------------------------------------------- */

int store_append(struct store *s, uint64_t term, uint64_t index, struct record *recs, unsigned n,
		 struct err *e)
{
	struct store_meta *m = &s->meta;
	struct frame f = { .term = term, .index = index, .base = m->next_offset };
	struct segment *seg = s->n_segs ? &s->segs[s->n_segs - 1] : NULL;
	struct iovec iov;
	uint8_t *leaves;
	uint32_t off;
	unsigned i;
	int rv;

	AN(index > m->applied_index);
	rv = store_check(s, e);
	if (rv)
		return rv;
	m->applied_index = index;
	m->applied_term = term;
	if (!n)
		return 0;
	if (!seg || seg->sealed) {
		seg = segment_new(s, term, index, recs[0].time_ms, e);
		if (!seg)
			return e->code;
	}
	leaves = buf_reserve(&s->leaves, (size_t)n * SHA256_LEN);
	for (i = 0; i < n; i++)
		recs[i].offset = m->next_offset + i;
	frame_encode_body(&s->raw, recs, n, leaves);
	buf_clear(&s->out);
	frame_encode(&s->out, &f, &s->raw, recs, n, leaves, m->chain);
	off = (uint32_t)seg->bytes;
	iov = (struct iovec){ s->out.data, s->out.len };
	rv = s->disk->ops->pwritev(seg->file, &iov, 1, off, e);
	if (rv)
		return rv;
	seg->bytes += s->out.len;
	seg->raw_bytes += FRAME_HEADER + s->raw.len;
	seg->end += n;
	memcpy(m->chain, f.chain, 32);
	m->next_offset += n;
	m->last_time_ms = recs[n - 1].time_ms;
	tree_append(s, leaves, n);
	if (recs[n - 1].lamport > m->clock)
		m->clock = recs[n - 1].lamport;
	s->stats.frames++;
	s->stats.raw_bytes += s->raw.len;
	sindex_add(s, seg->index, seg->base, &f, off, recs, n, false);
	AZ(s->assigned.len);
	frame_cache_put(s, &f, &s->raw);
	if (seg->raw_bytes >= s->segment_bytes ||
	    (seg->end - seg->base) * SEGMENT_BYTES_PER_RECORD >= s->segment_bytes)
		return segment_seal(s, seg, e);
	return 0;
}
