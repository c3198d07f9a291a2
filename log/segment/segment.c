/* Encodes and decodes the headers, footers and indexes of segments, the files of a shard's log. */
#include "log/segment/segment.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/cursor.h"
#include "log/checked_header.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static const struct checked_format header_format = { "QUIPUSG1", "segment header", 1 };
static const struct checked_format footer_format = { "QUIPUSF1", "segment footer", 1 };

#define HEADER_FIELDS offsetof(struct segment_header, tree)
#define HEADER_TREE_OFFSET 136u /* Bytes 120 to 135 are reserved for encryption at rest. */

void segment_header_encode(const struct segment_header *h, uint8_t out[SEGMENT_HEADER])
{
	checked_header_init(&header_format, out, SEGMENT_HEADER);
	memcpy(out + CHECKED_HEADER, h, HEADER_FIELDS);
	AN(h->tree.size == h->base);
	memcpy(out + HEADER_TREE_OFFSET, h->tree.peak, 32 * (size_t)h->tree.n);
	checked_header_finish(out, SEGMENT_HEADER);
}

int segment_header_decode(struct segment_header *h, const uint8_t p[SEGMENT_HEADER], struct err *e)
{
	int rv = checked_decode(&header_format, bytes_of(p, SEGMENT_HEADER), SEGMENT_HEADER, h,
				HEADER_FIELDS, e);

	if (rv)
		return rv;
	h->tree.size = h->base;
	h->tree.n = (unsigned)__builtin_popcountll(h->base);
	memcpy(h->tree.peak, p + HEADER_TREE_OFFSET, 32 * (size_t)h->tree.n);
	return 0;
}

void segment_footer_encode(const struct segment_footer *f, uint8_t out[SEGMENT_FOOTER])
{
	checked_encode(&footer_format, out, SEGMENT_FOOTER, f, sizeof *f);
}

int segment_footer_decode(struct segment_footer *f, const uint8_t p[SEGMENT_FOOTER], struct err *e)
{
	return checked_decode(&footer_format, bytes_of(p, SEGMENT_FOOTER), SEGMENT_FOOTER, f,
			      sizeof *f, e);
}

/* ---- Index files ------------------------------------------------------------------------- */

#define INDEX_HEADER 40u
#define INDEX_KEY 40u
#define INDEX_FRAME 12u

void index_header_put(struct buf *b, uint32_t shard, uint64_t base, uint64_t end, uint32_t n_frames,
		      uint32_t keys)
{
	buf_put(b, "QUIPUIX1", 8);
	buf_u32(b, INDEX_VERSION);
	buf_u32(b, shard);
	buf_u64(b, base);
	buf_u64(b, end);
	buf_u32(b, n_frames);
	buf_u32(b, keys);
}

void index_key_put(struct buf *b, const struct key_index *k)
{
	uint32_t i;

	buf_u64(b, k->key);
	buf_u64(b, k->first_n);
	buf_u64(b, k->last_n);
	buf_u64(b, k->prev);
	buf_u32(b, k->n);
	buf_u32(b, 0);
	for (i = 0; i < k->n; i++) {
		buf_u64(b, k->first_seqs[i]);
		buf_u32(b, k->frames[i]);
	}
}

uint64_t index_checksum_put(struct buf *b)
{
	uint64_t checksum = xxh3(b->data, b->len);

	buf_u64(b, checksum);
	return checksum;
}

int index_open(struct index_reader *r, const uint8_t *p, size_t n, struct err *e)
{
	uint64_t left;

	if (n < INDEX_HEADER + 8 || memcmp(p, "QUIPUIX1", 8))
		return err_set(e, ERR_FORMAT, "not an index file");
	if (get_u32(p + 8) != INDEX_VERSION)
		return err_set(e, ERR_VERSION, "unsupported index format version %u",
			       get_u32(p + 8));
	r->checksum = get_u64(p + n - 8);
	if (r->checksum != xxh3(p, n - 8))
		return err_set(e, ERR_CHECKSUM, "checksum mismatch");
	r->shard = get_u32(p + 12);
	r->base = get_u64(p + 16);
	r->end = get_u64(p + 24);
	r->n_locations = get_u32(p + 32);
	r->n_keys = r->left = get_u32(p + 36);
	left = n - INDEX_HEADER - 8;
	if ((uint64_t)r->n_locations * sizeof *r->locations > left)
		return err_set(e, ERR_CORRUPT, "the index file is too short for its frame count");
	r->locations = (const void *)(p + INDEX_HEADER);
	left -= r->n_locations * sizeof *r->locations;
	if (r->end - r->base > left / sizeof(uint32_t))
		return err_set(e, ERR_CORRUPT, "the index file is too short for its record count");
	r->tags = bytes_of(r->locations + r->n_locations, (r->end - r->base) * sizeof(uint32_t));
	r->p = r->tags.data + r->tags.len;
	r->limit = p + n - 8;
	if ((uint64_t)r->n_keys * INDEX_KEY > (uint64_t)(r->limit - r->p))
		return err_set(e, ERR_CORRUPT, "the index file is too short for its key count");
	return 0;
}

int index_next_key(struct index_reader *r, struct key_index *k, const uint8_t **frames)
{
	uint32_t i;

	if (!r->left)
		return r->p == r->limit ? 0 : ERR_CORRUPT;
	if ((size_t)(r->limit - r->p) < INDEX_KEY)
		return ERR_CORRUPT;
	k->key = get_u64(r->p);
	k->first_n = get_u64(r->p + 8);
	k->last_n = get_u64(r->p + 16);
	k->prev = get_u64(r->p + 24);
	k->n = get_u32(r->p + 32);
	r->p += INDEX_KEY;
	if (!k->n || (uint64_t)k->n * INDEX_FRAME > (uint64_t)(r->limit - r->p))
		return ERR_CORRUPT;
	*frames = r->p;
	for (i = 0; i < k->n; i++)
		if (get_u32(r->p + (size_t)i * INDEX_FRAME + 8) >= r->n_locations)
			return ERR_CORRUPT;
	r->p += (size_t)k->n * INDEX_FRAME;
	r->left--;
	return 1;
}

void segment_file_path(const char *dir, uint64_t base, uint32_t generation, const char *ext,
		       char *path, size_t size)
{
	snprintf(path, size, "%s/seg/%016" PRIx64 ".%u.%s", dir, base, generation, ext);
}
