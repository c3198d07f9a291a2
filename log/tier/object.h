/* The objects of tiered storage (docs/reference/disk-format.md). An object is immutable. It holds a
 * sealed segment followed by its index, or a *tile*: consecutive leaf hashes of the Merkle tree.
 *
 * The bucket is not trusted. The shard's replicated state has a hash of each block of an object,
 * and no byte is used before its block has been verified. */
#ifndef QUIPU_LOG_TIER_OBJECT_H
#define QUIPU_LOG_TIER_OBJECT_H

#include "base/cursor.h"
#include "log/tier/bucket.h"

#define TIER_BLOCKS_MAX 128
#define TIER_HASH_LEN 16 /* the first bytes of a SHA-256 */
#define TIER_NAME_SIZE 48

enum tier_kind { TIER_SEGMENT = 1, TIER_TILE = 2 };

/* The fields before `name` are stored as they are, without the unused hashes. */
struct tier_object {
	uint64_t number;	/* Unique within the shard. Later objects have higher ones. */
	uint64_t base, end;	/* Record offsets [base, end). */
	uint64_t time_ms;	/* Unix time of the last record. */
	uint64_t bytes;		/* Size of the object. */
	uint64_t segment_bytes; /* Size of the segment without its footer; 0 for a tile. */
	uint32_t kind, generation;
	uint32_t block_bytes, n_blocks; /* Both are 0 until the object has been uploaded. */
	uint8_t hashes[TIER_BLOCKS_MAX][TIER_HASH_LEN];
	char name[TIER_NAME_SIZE]; /* See tier_object_set_name(). */
};

/* Returns the stored form, which points into `o`. */
struct bytes tier_object_bytes(const struct tier_object *o);
/* Decodes that form and clears the name. Returns false if it is malformed. */
bool tier_object_decode(struct tier_object *o, struct bytes stored);

/* Formats the bucket directory of a shard. `home` is a random number that a restore replaces, so
 * that two clusters never share a directory. */
void tier_directory(char out[TIER_NAME_SIZE], uint32_t shard, uint64_t home);
void tier_object_set_name(struct tier_object *o, uint32_t shard, uint64_t home);
/* Returns the number of the object to which a listed file belongs, or 0 if there is none. */
uint64_t tier_parse_number(const char *file);

/* Returns the size of a block. Only the last one can be shorter than o->block_bytes. */
size_t tier_block_bytes(const struct tier_object *o, uint32_t block);
/* Returns 0 if `content` is that block, and otherwise ERR_CHECKSUM. */
int tier_verify_block(const struct tier_object *o, uint32_t block, struct bytes content,
		      struct err *e);

/* Returns true if a read failed because the object is missing or damaged, and not the bucket. */
static inline bool tier_is_lost(int status)
{
	return status == ERR_NOT_FOUND || status == ERR_CHECKSUM;
}

/* The remaining functions block. */

/* Replaces `out` with a block. Returns 0, ERR_CHECKSUM or the bucket's error. */
int tier_get_block(struct bucket *b, const struct tier_object *o, uint32_t block, struct buf *out,
		   struct err *e);

/* A shard's first upload also stores a *marker*, which is never deleted. A location without it is
 * not the shard's, but an empty mount point or a wrong setting. Nothing is uploaded there, and the
 * absence of an object proves nothing. */
struct tier_marker {
	uint32_t shard;
	uint64_t home, number; /* of that upload; `number` is 0 if none has been committed */
};
/* Returns 0 if the marker exists or its number is 0, ERR_CONFIG if not, or the bucket's error. */
int tier_check_marker(struct bucket *b, struct tier_marker m, struct err *e);
/* Stores the marker, and checks it. */
int tier_put_marker(struct bucket *b, struct tier_marker m, struct err *e);

/* Reads the bytes [offset, offset + n) of an object's content into `p`. */
typedef int tier_content_fn(void *arg, void *p, size_t n, uint64_t offset, struct err *e);

/* A tier_content_fn for a struct buf. */
int tier_read_buffer(void *buffer, void *p, size_t n, uint64_t offset, struct err *e);

/* Uploads the o->bytes bytes of `content` as o->name, in blocks of at least min_block_bytes, and
 * sets the remaining fields. Then reads the object back and verifies it. */
int tier_upload(struct bucket *b, struct tier_object *o, uint32_t min_block_bytes,
		tier_content_fn *content, void *arg, struct err *e);

/* Reads an object through a buffer of one block. Release `block` afterwards. */
struct tier_reader {
	struct disk disk; /* Opens the object under any path, for reading only. */
	struct bucket *bucket;
	const struct tier_object *object;
	struct buf block;
	uint32_t block_number;
};
void tier_reader_init(struct tier_reader *r, struct bucket *b, const struct tier_object *o);
/* A tier_content_fn for a struct tier_reader. Fails like tier_get_block(). */
int tier_reader_read(void *reader, void *p, size_t n, uint64_t offset, struct err *e);

#endif
