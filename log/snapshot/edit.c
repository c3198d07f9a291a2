/* Rewrites a snapshot's row stream for restore into another cluster: drops and adds rows, and
 * replaces the Raft configuration. The metadata row comes first but contains the digest of the
 * other rows, so it is patched in place after the single pass. */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/minmax.h"
#include "log/snapshot/snapshot_impl.h"
#include "log/store/files.h"
#include "log/store/row_format.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define CHUNK (256u << 10)
#define META_CLOCK 24u
#define META_DIGEST 48u /* Offset of the digest in the metadata row; see meta_row_encode(). */

struct edit {
	struct disk *disk;
	struct snap_manifest *m;
	const struct snap_edit *edits;
	struct disk_file *in, *out_file;
	uint64_t in_at, in_size, out_at;
	struct buf in_buf, out;
	uint8_t *meta; /* The new metadata row, without its checksum. */
	uint32_t meta_len;
	uint64_t in_digest, in_rows; /* Of the input. */
	uint64_t digest, rows;	     /* Of the output. */
};

static int flush_output(struct edit *x, struct err *e)
{
	struct iovec iov = { x->out.data, x->out.len };
	int rv = x->disk->ops->pwritev(x->out_file, &iov, 1, x->out_at, e);

	x->out_at += x->out.len;
	buf_clear(&x->out);
	return rv;
}

static void put_row(struct edit *x, const uint8_t *key, uint32_t klen, const uint8_t *val,
		    uint32_t vlen, uint64_t checksum)
{
	buf_u32(&x->out, klen);
	buf_u32(&x->out, vlen + 8);
	buf_put(&x->out, key, klen);
	buf_put(&x->out, val, vlen);
	buf_u64(&x->out, checksum);
	x->rows++;
}

static const struct snap_put *find_replacement(const struct edit *x, const uint8_t *key,
					       uint32_t klen)
{
	unsigned i;

	for (i = 0; i < x->edits->n_puts; i++) {
		const struct snap_put *p = &x->edits->puts[i];

		if (p->table == key[0] && p->klen == klen - 1 && !memcmp(p->key, key + 1, p->klen))
			return p;
	}
	return NULL;
}

/* Replaces the Raft configuration, which is the last field of the metadata row. */
static int edit_meta(struct edit *x, const uint8_t *val, uint32_t vlen, struct err *e)
{
	const struct snap_edit *edits = x->edits;
	uint32_t old_conf_len = vlen >= META_DIGEST + 8 ? get_u32(val + 4) : UINT32_MAX, prefix_len;

	if (x->meta || old_conf_len > vlen - META_DIGEST - 8)
		return err_set(e, ERR_CORRUPT, "the snapshot's metadata row is corrupt");
	if (get_u64(val + META_DIGEST) != x->m->digest)
		return err_set(e, ERR_CORRUPT, "the snapshot's digest does not match its manifest");
	prefix_len = vlen - old_conf_len;
	x->meta_len = prefix_len + edits->conf_len;
	x->meta = xmalloc(x->meta_len);
	memcpy(x->meta, val, prefix_len);
	memcpy(x->meta + prefix_len, edits->conf, edits->conf_len);
	put_u32(x->meta + 4, edits->conf_len);
	put_u64(x->meta + META_CLOCK, max_u64(get_u64(val + META_CLOCK), edits->min_clock));
	put_row(x, (const uint8_t *)"\0meta", 5, x->meta, x->meta_len, 0);
	return 0;
}

static int edit_row(struct edit *x, const uint8_t *key, uint32_t klen, const uint8_t *val,
		    uint32_t vlen, struct err *e)
{
	uint64_t checksum = row_checksum(key[0], key + 1, klen - 1, val, vlen);

	if (get_u64(val + vlen) != checksum)
		return err_set(e, ERR_CORRUPT, "a snapshot row is corrupt");
	x->in_rows++;
	if (row_is_in_digest(key[0]))
		x->in_digest += checksum;
	if (key[0] == T_STORE_META)
		return edit_meta(x, val, vlen, e);
	if (!x->meta)
		return err_set(e, ERR_CORRUPT,
			       "the snapshot row stream does not start with the metadata row");
	if (find_replacement(x, key, klen) ||
	    (x->edits->drop && x->edits->drop(key[0], key + 1, klen - 1)))
		return 0;
	if (row_is_in_digest(key[0]))
		x->digest += checksum;
	put_row(x, key, klen, val, vlen, checksum);
	return 0;
}

static int refill_input(struct edit *x, struct err *e)
{
	uint64_t left = x->in_size - x->in_at;
	size_t to_read = left < CHUNK ? (size_t)left : CHUNK, n_read = 0;
	int rv;

	if (!to_read)
		return err_set(e, ERR_CORRUPT,
			       "the snapshot row stream ends in the middle of a row");
	rv = x->disk->ops->pread(x->in, buf_reserve(&x->in_buf, to_read), to_read, x->in_at,
				 &n_read, e);
	x->in_buf.len += n_read;
	x->in_at += n_read;
	return rv		 ? rv :
	       n_read == to_read ? 0 :
				   err_set(e, ERR_CORRUPT, "the snapshot row stream is truncated");
}

static int edit_all(struct edit *x, struct err *e)
{
	size_t at = SNAP_ROWS_HEADER;
	int rv = refill_input(x, e);

	if (!rv && (x->in_buf.len < SNAP_ROWS_HEADER ||
		    memcmp(x->in_buf.data, SNAP_ROWS_MAGIC, SNAP_ROWS_HEADER)))
		rv = err_set(e, ERR_CORRUPT, "not a snapshot row stream");
	buf_put(&x->out, SNAP_ROWS_MAGIC, SNAP_ROWS_HEADER);
	while (!rv && (at < x->in_buf.len || x->in_at < x->in_size)) {
		const uint8_t *p = x->in_buf.data + at;
		size_t n = x->in_buf.len - at;
		uint32_t klen = n >= 8 ? get_u32(p) : 1, vlen = n >= 8 ? get_u32(p + 4) : 8;

		if (klen < 1 || klen > 1 + ROW_KEY_MAX || vlen < 8 || vlen > (64u << 10))
			return err_set(e, ERR_CORRUPT,
				       "a snapshot row has an invalid key or value length");
		if (n < 8 || n < 8 + (size_t)klen + vlen) {
			buf_consume(&x->in_buf, at);
			at = 0;
			rv = refill_input(x, e);
			continue;
		}
		rv = edit_row(x, p + 8, klen, p + 8 + klen, vlen - 8, e);
		at += 8 + (size_t)klen + vlen;
		if (!rv && x->out.len >= CHUNK)
			rv = flush_output(x, e);
	}
	return rv;
}

static int finish_output(struct edit *x, struct err *e)
{
	const struct snap_edit *edits = x->edits;
	struct iovec iov;
	struct buf meta = BUF_INIT;
	unsigned i;
	int rv;

	for (i = 0; i < edits->n_puts; i++) {
		const struct snap_put *p = &edits->puts[i];
		uint8_t key[1 + ROW_KEY_MAX];
		uint64_t checksum = row_checksum(p->table, p->key, p->klen, p->val, p->vlen);

		key[0] = p->table;
		memcpy(key + 1, p->key, p->klen);
		if (row_is_in_digest(p->table))
			x->digest += checksum;
		put_row(x, key, 1 + p->klen, p->val, p->vlen, checksum);
	}
	rv = flush_output(x, e);
	if (rv)
		return rv;
	put_u64(x->meta + META_DIGEST, x->digest);
	buf_put(&meta, x->meta, x->meta_len);
	buf_u64(&meta, row_checksum(T_STORE_META, "meta", 4, x->meta, x->meta_len));
	iov = (struct iovec){ meta.data, meta.len };
	rv = x->disk->ops->pwritev(x->out_file, &iov, 1, SNAP_ROWS_HEADER + 8 + 5, e);
	buf_release(&meta);
	if (rv)
		return rv;
	x->m->rows = x->rows;
	x->m->rows_bytes = x->out_at;
	x->m->digest = x->digest;
	x->m->conf_len = edits->conf_len;
	memcpy(x->m->conf, edits->conf, edits->conf_len);
	return 0;
}

int snap_edit_rows(struct disk *disk, struct snap_manifest *m, uint32_t generation,
		   const char *from, const struct snap_edit *edits, struct err *e)
{
	struct edit x = { .disk = disk, .m = m, .edits = edits };
	char dir[32], in[64], out[64];
	int rv;

	store_dir_path(dir, m->shard, generation);
	snprintf(in, sizeof in, "%s/%s", dir, from);
	snprintf(out, sizeof out, "%s/" SNAP_ROWS, dir);
	rv = disk->ops->open(disk, in, DISK_READ, &x.in, e);
	if (!rv)
		rv = disk->ops->size(x.in, &x.in_size, e);
	if (!rv && x.in_size != m->rows_bytes)
		rv = err_set(e, ERR_CORRUPT,
			     "%s: the file size does not match the snapshot manifest", in);
	if (!rv)
		rv = disk->ops->open(disk, out, DISK_WRITE | DISK_CREATE, &x.out_file, e);
	if (!rv)
		rv = disk->ops->truncate(x.out_file, 0, e);
	if (!rv)
		rv = edit_all(&x, e);
	if (!rv && !x.meta)
		rv = err_set(e, ERR_CORRUPT, "%s: the metadata row is missing", in);
	/* The output gets a new digest, which would conceal a missing row from later checks. */
	if (!rv && (x.in_digest != m->digest || x.in_rows != m->rows))
		rv = err_set(e, ERR_CORRUPT, "%s: the rows do not match the snapshot manifest", in);
	if (!rv)
		rv = finish_output(&x, e);
	if (x.in)
		disk->ops->close(x.in);
	if (x.out_file)
		disk->ops->close(x.out_file);
	if (!rv)
		rv = disk->ops->unlink(disk, in, e);
	buf_release(&x.in_buf);
	buf_release(&x.out);
	free(x.meta);
	return rv;
}
