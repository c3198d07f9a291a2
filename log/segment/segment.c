/* Encodes and decodes segment headers, footers and index files. */
#include "log/segment/segment.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/cursor.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static void put_page_checksum(uint8_t *p)
{
	put_u64(p + 4088, xxh3(p, 4088));
}

static int verify_page(const uint8_t *p, const char *magic, const char *page_name, struct err *e)
{
	if (memcmp(p, magic, 8))
		return err_set(e, ERR_FORMAT, "not a segment %s", page_name);
	if (get_u32(p + 8) != SEGMENT_VERSION)
		return err_set(e, ERR_VERSION,
			       "unsupported segment format version %u (expected %d)",
			       get_u32(p + 8), SEGMENT_VERSION);
	if (get_u64(p + 4088) != xxh3(p, 4088) || get_u32(p + 12) != 4096)
		return err_set(e, ERR_CHECKSUM, "checksum mismatch in the %s", page_name);
	return 0;
}

#define HEADER_TREE_OFFSET 136u /* Bytes 120 to 135 are reserved for encryption at rest. */

void segment_header_encode(const struct segment_header *h, uint8_t out[SEGMENT_HEADER])
{
	memset(out, 0, SEGMENT_HEADER);
	memcpy(out, "QUIPUSG1", 8);
	put_u32(out + 8, SEGMENT_VERSION);
	put_u32(out + 12, SEGMENT_HEADER);
	memcpy(out + 16, h->cluster_id, 16);
	put_u32(out + 32, h->shard);
	put_u32(out + 36, h->generation);
	put_u64(out + 40, h->number);
	put_u64(out + 48, h->base);
	put_u64(out + 56, h->clock);
	put_u64(out + 64, h->time_ms);
	put_u64(out + 72, h->index);
	put_u64(out + 80, h->term);
	memcpy(out + 88, h->chain, 32);
	AN(h->tree.size == h->base);
	memcpy(out + HEADER_TREE_OFFSET, h->tree.peak, 32 * (size_t)h->tree.n);
	put_page_checksum(out);
}

int segment_header_decode(struct segment_header *h, const uint8_t p[SEGMENT_HEADER], struct err *e)
{
	int rv = verify_page(p, "QUIPUSG1", "header", e);

	if (rv)
		return rv;
	memcpy(h->cluster_id, p + 16, 16);
	h->shard = get_u32(p + 32);
	h->generation = get_u32(p + 36);
	h->number = get_u64(p + 40);
	h->base = get_u64(p + 48);
	h->clock = get_u64(p + 56);
	h->time_ms = get_u64(p + 64);
	h->index = get_u64(p + 72);
	h->term = get_u64(p + 80);
	memcpy(h->chain, p + 88, 32);
	h->tree.size = h->base;
	h->tree.n = (unsigned)__builtin_popcountll(h->base);
	memcpy(h->tree.peak, p + HEADER_TREE_OFFSET, 32 * (size_t)h->tree.n);
	return 0;
}

void segment_footer_encode(const struct segment_footer *f, uint8_t out[SEGMENT_FOOTER])
{
	memset(out, 0, SEGMENT_FOOTER);
	memcpy(out, "QUIPUSF1", 8);
	put_u32(out + 8, SEGMENT_VERSION);
	put_u32(out + 12, SEGMENT_FOOTER);
	put_u32(out + 16, f->shard);
	put_u32(out + 20, f->generation);
	put_u64(out + 24, f->number);
	put_u64(out + 32, f->base);
	put_u64(out + 40, f->end);
	put_u64(out + 48, f->bytes);
	put_u64(out + 56, f->raw_bytes);
	put_u64(out + 64, f->frames);
	put_u64(out + 72, f->lamport);
	put_u64(out + 80, f->time_ms);
	memcpy(out + 88, f->chain, 32);
	memcpy(out + 120, f->root, 32);
	put_u64(out + 152, f->index_checksum);
	put_page_checksum(out);
}

int segment_footer_decode(struct segment_footer *f, const uint8_t p[SEGMENT_FOOTER], struct err *e)
{
	int rv = verify_page(p, "QUIPUSF1", "footer", e);

	if (rv)
		return rv;
	f->shard = get_u32(p + 16);
	f->generation = get_u32(p + 20);
	f->number = get_u64(p + 24);
	f->base = get_u64(p + 32);
	f->end = get_u64(p + 40);
	f->bytes = get_u64(p + 48);
	f->raw_bytes = get_u64(p + 56);
	f->frames = get_u64(p + 64);
	f->lamport = get_u64(p + 72);
	f->time_ms = get_u64(p + 80);
	memcpy(f->chain, p + 88, 32);
	memcpy(f->root, p + 120, 32);
	f->index_checksum = get_u64(p + 152);
	return 0;
}

/* ---- Index files ------------------------------------------------------------------------- */

#define INDEX_HEADER 40u
#define INDEX_LOCATION 16u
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

void index_location_put(struct buf *b, const struct frame_location *p)
{
	buf_u64(b, p->base);
	buf_u32(b, p->off);
	buf_u32(b, p->count);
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
	if (get_u32(p + 8) > INDEX_VERSION)
		return err_set(e, ERR_VERSION,
			       "index format version %u is newer than this program supports",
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
	if ((uint64_t)r->n_locations * INDEX_LOCATION > left)
		return err_set(e, ERR_CORRUPT, "the index file is too short for its frame count");
	r->locations = p + INDEX_HEADER;
	r->p = r->locations + (size_t)r->n_locations * INDEX_LOCATION;
	r->limit = p + n - 8;
	if ((uint64_t)r->n_keys * INDEX_KEY > (uint64_t)(r->limit - r->p))
		return err_set(e, ERR_CORRUPT, "the index file is too short for its key count");
	return 0;
}

void index_read_location(const struct index_reader *r, uint32_t i, struct frame_location *out)
{
	const uint8_t *p = r->locations + (size_t)i * INDEX_LOCATION;

	out->base = get_u64(p);
	out->off = get_u32(p + 8);
	out->count = get_u32(p + 12);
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
