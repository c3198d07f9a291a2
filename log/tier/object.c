/* Encodes, names, uploads and verifies the objects of tiered storage. See object.h. */
#include "log/tier/object.h"
#include "base/minmax.h"
#include "log/segment/segment.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define FIXED_FIELDS offsetof(struct tier_object, hashes)
#define OBJECT_BYTES_MAX (1ull << 33)

struct bytes tier_object_bytes(const struct tier_object *o)
{
	return bytes_of(o, FIXED_FIELDS + o->n_blocks * sizeof *o->hashes);
}

static bool has_valid_size(const struct tier_object *o)
{
	if (!o->block_bytes || o->bytes > OBJECT_BYTES_MAX ||
	    o->n_blocks != (o->bytes + o->block_bytes - 1) / o->block_bytes)
		return false;
	if (o->kind == TIER_TILE)
		return o->bytes % SHA256_LEN == 0 && o->bytes / SHA256_LEN == o->end - o->base;
	return o->segment_bytes >= SEGMENT_HEADER && o->segment_bytes < UINT32_MAX &&
	       o->segment_bytes + SEGMENT_FOOTER < o->bytes;
}

bool tier_object_decode(struct tier_object *o, struct bytes stored)
{
	if (stored.len < FIXED_FIELDS || stored.len > offsetof(struct tier_object, name))
		return false;
	memcpy(o, stored.data, stored.len);
	o->name[0] = 0;
	return stored.len == tier_object_bytes(o).len && o->base < o->end &&
	       (o->kind == TIER_SEGMENT || o->kind == TIER_TILE) &&
	       (!o->n_blocks || has_valid_size(o));
}

void tier_directory(char out[TIER_NAME_SIZE], uint32_t shard, uint64_t home)
{
	snprintf(out, TIER_NAME_SIZE, "%04u-%016" PRIx64, shard, home);
}

void tier_object_set_name(struct tier_object *o, uint32_t shard, uint64_t home)
{
	size_t n;

	tier_directory(o->name, shard, home);
	n = strlen(o->name);
	snprintf(o->name + n, sizeof o->name - n, "/%016" PRIx64, o->number);
}

uint64_t tier_parse_number(const char *file)
{
	return strspn(file, "0123456789abcdef") == 16 ? strtoull(file, NULL, 16) : 0;
}

/* ---- Blocks ------------------------------------------------------------------------------ */

size_t tier_block_bytes(const struct tier_object *o, uint32_t block)
{
	return min_u64(o->block_bytes, o->bytes - (uint64_t)block * o->block_bytes);
}

int tier_verify_block(const struct tier_object *o, uint32_t block, struct bytes content,
		      struct err *e)
{
	uint8_t hash[SHA256_LEN];

	sha256(content.data, content.len, hash);
	if (content.len == tier_block_bytes(o, block) &&
	    !memcmp(hash, o->hashes[block], TIER_HASH_LEN))
		return 0;
	return err_set(e, ERR_CHECKSUM, "cannot read object %s: block %u does not match its hash",
		       o->name, block);
}

int tier_get_block(struct bucket *b, const struct tier_object *o, uint32_t block, struct buf *out,
		   struct err *e)
{
	int rv;

	buf_clear(out);
	buf_reserve(out, tier_block_bytes(o, block));
	rv = b->ops->get(b, o->name, (uint64_t)block * o->block_bytes, tier_block_bytes(o, block),
			 out, e);
	if (!rv)
		rv = tier_verify_block(o, block, buf_bytes(out), e);
	if (rv)
		buf_clear(out);
	return rv;
}

/* ---- Markers ----------------------------------------------------------------------------- */

static const char *marker_name(char out[TIER_NAME_SIZE], struct tier_marker m)
{
	snprintf(out, TIER_NAME_SIZE, "markers/%04u-%016" PRIx64 "-%016" PRIx64, m.shard % 10000,
		 m.home, m.number);
	return out;
}

int tier_check_marker(struct bucket *b, struct tier_marker m, struct err *e)
{
	struct buf content = BUF_INIT;
	char name[TIER_NAME_SIZE];
	int rv = m.number ? b->ops->get(b, marker_name(name, m), 0, 1, &content, e) : 0;

	buf_release(&content);
	if (rv != ERR_NOT_FOUND)
		return rv;
	return err_set(e, ERR_CONFIG, "tier.location is not the bucket of shard %u: it lacks %s",
		       m.shard, name);
}

static int produce_marker(void *, struct buf *out, struct err *)
{
	buf_u8(out, '\n');
	return 0;
}

int tier_put_marker(struct bucket *b, struct tier_marker m, struct err *e)
{
	char name[TIER_NAME_SIZE];
	int rv = b->ops->put(b, marker_name(name, m), 1, produce_marker, NULL, e);

	return rv ? rv : tier_check_marker(b, m, e);
}

/* ---- Uploading --------------------------------------------------------------------------- */

struct upload {
	struct tier_object *object;
	tier_content_fn *content;
	void *arg;
};

int tier_read_buffer(void *buffer, void *p, size_t n, uint64_t offset, struct err *)
{
	memcpy(p, ((const struct buf *)buffer)->data + offset, n);
	return 0;
}

static int produce_block(void *arg, struct buf *out, struct err *e)
{
	const struct upload *u = arg;
	struct tier_object *o = u->object;
	size_t n = tier_block_bytes(o, o->n_blocks);
	uint8_t *p = buf_extend(out, n), hash[SHA256_LEN];
	int rv = u->content(u->arg, p, n, (uint64_t)o->n_blocks * o->block_bytes, e);

	if (rv)
		return rv;
	sha256(p, n, hash);
	memcpy(o->hashes[o->n_blocks++], hash, TIER_HASH_LEN);
	return 0;
}

int tier_upload(struct bucket *b, struct tier_object *o, uint32_t min_block_bytes,
		tier_content_fn *content, void *arg, struct err *e)
{
	struct buf block = BUF_INIT;
	int rv;

	o->block_bytes = (uint32_t)max_u64(min_block_bytes, o->bytes / TIER_BLOCKS_MAX + 1);
	o->n_blocks = 0;
	rv = b->ops->put(b, o->name, o->bytes, produce_block, &(struct upload){ o, content, arg },
			 e);
	for (uint32_t i = 0; !rv && i < o->n_blocks; i++)
		rv = tier_get_block(b, o, i, &block, e);
	buf_release(&block);
	return rv;
}

/* ---- Reading ----------------------------------------------------------------------------- */

int tier_reader_read(void *reader, void *p, size_t n, uint64_t offset, struct err *e)
{
	struct tier_reader *r = reader;

	if (offset + n > r->object->bytes)
		return err_set(e, ERR_CORRUPT, "cannot read beyond the end of object %s",
			       r->object->name);
	for (size_t done = 0, len; done < n; done += len) {
		uint32_t block = (uint32_t)((offset + done) / r->object->block_bytes);
		size_t at = (offset + done) % r->object->block_bytes;
		int rv = r->block.len && r->block_number == block ?
				 0 :
				 tier_get_block(r->bucket, r->object, block, &r->block, e);

		if (rv)
			return rv;
		r->block_number = block;
		len = min_u64(n - done, r->block.len - at);
		memcpy((uint8_t *)p + done, r->block.data + at, len);
	}
	return 0;
}

static int reader_open(struct disk *d, const char *, int, struct disk_file **out, struct err *)
{
	*out = (void *)d;
	return 0;
}

static void reader_close(struct disk_file *)
{
}

static int reader_pread(struct disk_file *f, void *p, size_t n, uint64_t offset, size_t *n_read,
			struct err *e)
{
	*n_read = n;
	return tier_reader_read(f, p, n, offset, e);
}

void tier_reader_init(struct tier_reader *r, struct bucket *b, const struct tier_object *o)
{
	static const struct disk_ops ops = { .open = reader_open,
					     .close = reader_close,
					     .pread = reader_pread };

	*r = (struct tier_reader){ .disk.ops = &ops, .bucket = b, .object = o };
}
