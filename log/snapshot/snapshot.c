/* Encodes and decodes snapshot manifests, and exports a snapshot. check.c imports one.
 *
 *   manifest    the fields of struct snap_manifest, with only the used part of `conf`
 *   row stream  magic QUIPURS1, then for each row, starting with the metadata row:
 *               key length u32, value length u32, key, value including its checksum */
#include "base/alloc.h"
#include "base/codec/big_endian.h"
#include "base/cursor.h"
#include "base/minmax.h"
#include "log/snapshot/snapshot.h"
#include "log/snapshot/snapshot_impl.h"
#include "log/store/files.h"
#include "log/store/meta_row.h"
#include "log/store/row_format.h"
#include "log/store/tier.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static const uint8_t magic[8] = { 'Q', 'U', 'I', 'P', 'U', 'S', 'M', '1' };

#define SNAP_VERSION 1
#define FIXED_FIELDS offsetof(struct snap_manifest, conf)
#define EXPORT_CHUNK (256u << 10)

/* ---- Manifests --------------------------------------------------------------------------- */

void snap_encode(struct snap_manifest *m, struct buf *b)
{
	size_t start = b->len;

	memcpy(m->magic, magic, 8);
	m->version = SNAP_VERSION;
	buf_put(b, m, FIXED_FIELDS + m->conf_len);
	buf_u64(b, m->base);
	buf_put(b, m->segments, m->n_segments * sizeof *m->segments);
	m->id = xxh3(b->data + start, b->len - start);
	buf_u64(b, m->id);
}

/* Checks that sizes are in range, that the segments are contiguous, that only the last is
 * unsealed, and that it ends with the shard's chain hash. */
static bool manifest_is_consistent(const struct snap_manifest *m)
{
	uint64_t next = m->base;
	uint32_t i;

	for (i = 0; i < m->n_segments; i++) {
		const struct snap_segment *g = &m->segments[i];

		if (g->base != next || g->end < g->base || g->bytes < SEGMENT_HEADER ||
		    g->bytes >= UINT32_MAX || g->idx_bytes > 1u << 30 || g->sealed > 1 ||
		    (!g->sealed && (g->idx_bytes || i + 1 < m->n_segments)))
			return false;
		next = g->end;
	}
	return next == m->leaves && m->index && m->term && m->rows_bytes >= SNAP_ROWS_HEADER &&
	       m->rows_bytes <= SNAP_ROWS_MAX && m->rows &&
	       (!m->n_segments || !memcmp(m->segments[m->n_segments - 1].chain, m->chain, 32));
}

int snap_decode(struct snap_manifest *m, const void *p, size_t n, struct err *e)
{
	struct cursor c = cursor_of(p, n);
	const uint8_t *q = cursor_bytes(&c, 8);
	uint32_t version;

	memset(m, 0, sizeof *m);
	if (!q || memcmp(q, magic, 8))
		return err_set(e, ERR_FORMAT, "not a snapshot manifest");
	version = cursor_u32(&c);
	if (version != SNAP_VERSION)
		return err_set(e, ERR_VERSION, "unsupported snapshot manifest version %u", version);
	if (n < 16 || get_u64((const uint8_t *)p + n - 8) != xxh3(p, n - 8))
		return err_set(e, ERR_CHECKSUM, "checksum mismatch in the snapshot manifest");
	c = cursor_of(p, n);
	cursor_copy(&c, m, FIXED_FIELDS);
	if (c.bad || m->conf_len > sizeof m->conf || m->n_segments > SNAP_SEGMENTS_MAX ||
	    cursor_left(&c) != m->conf_len + 8 + m->n_segments * sizeof *m->segments + 8)
		return err_set(e, ERR_FORMAT, "the snapshot manifest has invalid length fields");
	cursor_copy(&c, m->conf, m->conf_len);
	m->base = cursor_u64(&c);
	m->segments = xcalloc(m->n_segments + 1, sizeof *m->segments);
	cursor_copy(&c, m->segments, m->n_segments * sizeof *m->segments);
	m->id = cursor_u64(&c);
	if (!cursor_done(&c) || !manifest_is_consistent(m)) {
		snap_release(m);
		return err_set(e, ERR_FORMAT, "the snapshot manifest is inconsistent");
	}
	return 0;
}

void snap_release(struct snap_manifest *m)
{
	free(m->segments);
	m->segments = NULL;
	m->n_segments = 0;
}

uint64_t snap_file_bytes(const struct snap_manifest *m, uint32_t file)
{
	const struct snap_segment *g;

	if (!file)
		return m->rows_bytes;
	g = &m->segments[(file - 1) / 2];
	if (file % 2)
		return g->bytes + (g->sealed ? SEGMENT_FOOTER : 0);
	return g->idx_bytes;
}

void snap_file_path(const struct snap_manifest *m, uint32_t file, uint32_t generation, char *path,
		    size_t size)
{
	const struct snap_segment *g;
	char dir[32];

	store_dir_path(dir, m->shard, generation);
	if (!file) {
		snprintf(path, size, "%s/" SNAP_ROWS, dir);
		return;
	}
	g = &m->segments[(file - 1) / 2];
	segment_file_path(dir, g->base, g->generation, file % 2 ? "seg" : "idx", path, size);
}

/* ---- Export ------------------------------------------------------------------------------ */

struct export_state {
	struct disk *disk;
	struct snap_manifest *m;
	struct meta_row row;
	struct disk_file *file;
	struct buf out;
	uint64_t digest;      /* Of the rows that were visited. */
	uint64_t trim;	      /* Offset of the first retained record. */
	uint64_t objects_end; /* The end of the last segment in the bucket. */
	bool has_meta;
	int rv;
	struct err *e;
};

static int export_flush(struct export_state *x)
{
	struct iovec iov = { x->out.data, x->out.len };

	x->rv = x->disk->ops->pwritev(x->file, &iov, 1, x->m->rows_bytes, x->e);
	x->m->rows_bytes += x->out.len;
	buf_clear(&x->out);
	return x->rv;
}

static void export_segment(struct export_state *x, const uint8_t *key, const uint8_t *val)
{
	struct snap_manifest *m = x->m;
	struct snap_segment *g;

	if (!(m->n_segments & (m->n_segments + 1)))
		m->segments = xrealloc(m->segments,
				       (2 * (size_t)m->n_segments + 2) * sizeof *m->segments);
	g = &m->segments[m->n_segments++];
	memset(g, 0, sizeof *g);
	g->base = get_be64(key + 1);
	g->end = get_u64(val + 8);
	g->bytes = get_u64(val + 16);
	g->generation = get_u32(val + 32);
	g->sealed = get_u32(val + 36) & 1;
}

static bool export_row(void *arg, const void *key, size_t klen, const void *val, size_t vlen)
{
	struct export_state *x = arg;
	const uint8_t *k = key, *v = val;

	if (klen < 1 || klen > 1 + ROW_KEY_MAX || vlen < 8 ||
	    get_u64(v + vlen - 8) !=
		    row_checksum(k[0], k + 1, (unsigned)klen - 1, v, (uint32_t)vlen - 8)) {
		x->rv = err_set(x->e, ERR_CORRUPT,
				"cannot export a snapshot: a state row is corrupt");
		return false;
	}
	if (k[0] == T_STORE_META && klen == 5 && !memcmp(k + 1, "meta", 4)) {
		x->has_meta = true;
		x->rv = meta_row_decode(&x->row, x->m->shard, v, vlen - 8, x->e);
	} else if (k[0] == T_STORE_SEGMENT && klen == 9 && vlen >= 48) {
		export_segment(x, k, v);
	} else if (k[0] == T_STORE_PENDING_DELETE) {
		return true; /* Pending deletes concern only this replica's files. */
	} else if (k[0] == T_STORE_LOG_START && klen == 5 && !memcmp(k + 1, "trim", 4)) {
		x->trim = get_u64(v);
	} else if (k[0] == T_STORE_TIER && klen == 1 + TIER_KEY_LEN && k[1] == TIER_SEGMENT) {
		struct tier_object o;

		if (tier_object_decode(&o, bytes_of(v, vlen - 8)))
			x->objects_end = o.end;
	}
	if (row_is_in_digest(k[0]))
		x->digest += get_u64(v + vlen - 8);
	buf_u32(&x->out, (uint32_t)klen);
	buf_u32(&x->out, (uint32_t)vlen);
	buf_put(&x->out, k, klen);
	buf_put(&x->out, v, vlen);
	x->m->rows++;
	if (!x->rv && x->out.len >= EXPORT_CHUNK)
		export_flush(x);
	return !x->rv;
}

/* Completes the segment entries with chain hashes and index sizes. Sealed segments supply them
 * from their files, and the open segment from the metadata row. */
static int export_chains(struct export_state *x, uint32_t generation)
{
	const struct disk_ops *ops = x->disk->ops;
	struct snap_manifest *m = x->m;
	uint32_t i;
	int rv = 0;

	for (i = 0; i < m->n_segments && !rv; i++) {
		struct snap_segment *g = &m->segments[i];
		uint8_t bytes[SEGMENT_FOOTER];
		struct segment_footer f;
		struct disk_file *file;
		char path[96];
		size_t n_read;

		if (!g->sealed) {
			g->bytes = x->row.open.bytes;
			g->end = m->leaves;
			memcpy(g->chain, m->chain, 32);
			continue;
		}
		snap_file_path(m, 1 + 2 * i, generation, path, sizeof path);
		rv = ops->open(x->disk, path, DISK_READ, &file, x->e);
		if (rv)
			break;
		rv = ops->pread(file, bytes, sizeof bytes, g->bytes, &n_read, x->e);
		ops->close(file);
		if (!rv && n_read != sizeof bytes)
			rv = err_set(x->e, ERR_CORRUPT, "%s is too short", path);
		if (!rv)
			rv = segment_footer_decode(&f, bytes, x->e);
		if (!rv)
			memcpy(g->chain, f.chain, 32);
		snap_file_path(m, 2 + 2 * i, generation, path, sizeof path);
		if (rv || ops->open(x->disk, path, DISK_READ, &file, NULL))
			continue;
		rv = ops->size(file, &g->idx_bytes, x->e);
		ops->close(file);
		if (g->idx_bytes > 1u << 30)
			g->idx_bytes = 0;
	}
	return rv;
}

int snap_export(struct store *s, struct snap_manifest *m, struct err *e)
{
	struct store_files files = store_files(s);
	struct export_state x = { .disk = files.disk, .m = m, .e = e };
	uint32_t generation = files.cfg->generation ? files.cfg->generation : 1;
	char path[96];
	int rv;

	memset(m, 0, sizeof *m);
	memset(e, 0, sizeof *e);
	m->shard = files.cfg->shard;
	memcpy(m->cluster_id, files.cfg->cluster_id, 16);
	snap_file_path(m, 0, generation, path, sizeof path);
	rv = files.disk->ops->open(files.disk, path, DISK_WRITE | DISK_CREATE, &x.file, e);
	if (!rv)
		rv = files.disk->ops->truncate(x.file, 0, e);
	if (!rv) {
		buf_put(&x.out, SNAP_ROWS_MAGIC, SNAP_ROWS_HEADER);
		rv = files.kv_ops->walk_all(files.kv, export_row, &x, e);
	}
	if (!rv)
		rv = x.rv;
	if (!rv)
		rv = export_flush(&x);
	/* A damaged page can hide rows, although all remaining rows have valid checksums. */
	if (!rv && x.digest != x.row.meta.digest)
		rv = err_set(e, ERR_CORRUPT,
			     "cannot export a snapshot: the rows do not match the checkpoint's "
			     "digest");
	if (!rv && (!x.has_meta || !x.row.meta.applied_index))
		rv = err_set(e, ERR_NOT_FOUND,
			     "cannot export a snapshot: the shard has no checkpoint yet");
	if (!rv) {
		const struct store_meta *sm = &x.row.meta;

		m->index = sm->applied_index;
		m->term = sm->applied_term;
		m->conf_index = sm->conf_index;
		m->conf_len = sm->conf_len;
		memcpy(m->conf, sm->conf, sm->conf_len);
		m->leaves = sm->next_offset;
		memcpy(m->chain, sm->chain, 32);
		memcpy(m->root, sm->root, 32);
		m->base = m->n_segments ? m->segments[0].base : m->leaves;
		m->digest = sm->digest;
		rv = export_chains(&x, generation);
	}
	/* The digest excludes the segment rows. Only these offsets reveal that the first is
	 * missing. */
	if (!rv && (!manifest_is_consistent(m) || m->base > max_u64(x.trim, x.objects_end)))
		rv = err_set(e, ERR_CORRUPT,
			     "cannot export a snapshot: the segment list is inconsistent");
	if (x.file)
		files.disk->ops->close(x.file);
	buf_release(&x.out);
	if (rv) {
		snap_release(m);
		snap_export_drop(files.disk, files.cfg->shard, generation);
	}
	return rv;
}

void snap_export_drop(struct disk *disk, uint32_t shard, uint32_t generation)
{
	char dir[32], path[64];

	store_dir_path(dir, shard, generation);
	snprintf(path, sizeof path, "%s/" SNAP_ROWS, dir);
	disk->ops->unlink(disk, path, NULL);
}
