/* Matches copies with their originals by fingerprints.
 *
 * One temporary file has the fingerprints of all records, and another lists the copies. A
 * fingerprint has only 64 bits, but is keyed with a random number that no forger knows. */
#include "tools/quipu-audit/reader/references.h"
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/proto/msglog.h"
#include "base/rand.h"
#include "log/segment/frame.h"
#include "tools/quipu-audit/reader/spill.h"

#include <stdlib.h>
#include <unistd.h>

#define CHUNK_BYTES (64u << 10) /* that are read or written at once */

struct original {
	uint64_t message; /* of the fields that fan-out and a sender's own copy repeat */
	uint64_t leaf;	  /* of the whole record, which a slot move repeats */
};

/* Consecutive records of a shard whose fingerprints are consecutive in the file. */
struct run {
	uint64_t first, end, index;
};

/* A file that is appended to through a buffer. */
struct list_file {
	int fd;
	uint64_t size;
	struct buf pending;
};

struct references {
	uint64_t key;
	struct list_file originals, copies;
	struct shard_runs {
		struct run *at; /* by ascending offsets */
		size_t n, cap;
	} shards[MSGLOG_SHARDS_MAX];
};

struct references *references_new(void)
{
	struct references *refs = xcalloc(1, sizeof *refs);

	refs->key = rand_u64(&rand_real);
	refs->originals.fd = refs->copies.fd = -1;
	return refs;
}

static void close_file(struct list_file *f)
{
	if (f->fd >= 0)
		close(f->fd);
	buf_release(&f->pending);
}

void references_free(struct references *refs)
{
	if (!refs)
		return;
	close_file(&refs->originals);
	close_file(&refs->copies);
	for (uint32_t i = 0; i < MSGLOG_SHARDS_MAX; i++)
		free(refs->shards[i].at);
	free(refs);
}

static int flush(struct list_file *f, struct err *e)
{
	if ((f->fd < 0 && spill_open(&f->fd, e)) ||
	    spill_write(f->fd, f->pending.data, f->pending.len, f->size, e))
		return e->code;
	f->size += f->pending.len;
	buf_clear(&f->pending);
	return 0;
}

static int append(struct list_file *f, const void *p, size_t n, struct err *e)
{
	buf_put(&f->pending, p, n);
	return f->pending.len < CHUNK_BYTES ? 0 : flush(f, e);
}

static uint64_t fingerprint(const struct references *refs, const void *p, size_t n)
{
	struct hash_part parts[] = { { &refs->key, sizeof refs->key }, { p, n } };
	tlog_hash hash;

	sha256_parts(parts, 2, hash);
	return get_u64(hash);
}

/* A retry can complete a send with another class or body, so only the fields by which a shard
 * recognizes the retry are compared, together with the timestamp that it returns. */
static uint64_t message_fingerprint(const struct references *refs, const struct record *r,
				    uint64_t lamport)
{
	uint8_t fields[44];

	put_u64(fields, r->sender);
	put_u64(fields + 8, r->seq);
	put_u64(fields + 16, lamport);
	put_u32(fields + 24, r->device);
	memcpy(fields + 28, r->mid, 16);
	return fingerprint(refs, fields, sizeof fields);
}

/* Undoes record_mark_moved() and the import, to compute the leaf that the original must have. */
static uint64_t moved_fingerprint(const struct references *refs, struct record r)
{
	tlog_hash leaf;

	r.flags &= (uint8_t)~(RECORD_MOVED | RECORD_MOVED_REDACTED);
	r.time_ms = r.first_time_ms;
	r.lamport = r.first_lamport;
	record_leaf_hash(&r, leaf);
	return fingerprint(refs, leaf, sizeof leaf);
}

static void add_to_runs(struct shard_runs *runs, uint64_t offset, uint64_t index)
{
	struct run *last;

	while (runs->n && runs->at[runs->n - 1].first >= offset)
		runs->n--;
	last = runs->n ? &runs->at[runs->n - 1] : NULL;
	if (last && last->end == offset && last->index + offset - last->first == index) {
		last->end++;
		return;
	}
	if (last)
		last->end = min_u64(last->end, offset);
	ARRAY_MAKE_ROOM(runs->at, runs->n, runs->cap, 1);
	runs->at[runs->n++] = (struct run){ offset, offset + 1, index };
}

int references_add(struct references *refs, uint32_t shard, const struct record *r,
		   const tlog_hash leaf, struct err *e)
{
	struct original original = { message_fingerprint(refs, r, r->lamport),
				     fingerprint(refs, leaf, sizeof(tlog_hash)) };
	struct reference copy = { .offset = r->offset, .shard = (uint16_t)shard };

	add_to_runs(&refs->shards[shard], r->offset,
		    (refs->originals.size + refs->originals.pending.len) / sizeof original);
	if (append(&refs->originals, &original, sizeof original, e))
		return e->code;
	if (r->flags & RECORD_MOVED) {
		/* The erasure that a former owner logs has this flag, but no original. */
		if (r->kind == RECORD_ERASE)
			return 0;
		copy.moved = true;
		copy.original_shard = r->first_shard;
		copy.original_offset = r->first_offset;
		copy.fingerprint = moved_fingerprint(refs, *r);
	} else if (r->flags & RECORD_HAS_SOURCE) {
		copy.original_shard = r->source_shard;
		copy.original_offset = r->source_offset;
		copy.fingerprint = message_fingerprint(refs, r, r->source_lamport);
	} else {
		return 0;
	}
	return append(&refs->copies, &copy, sizeof copy, e);
}

/* Sets *index to the number of the copy's original in the file. Returns false if it is absent. */
static bool find_original(const struct references *refs, const struct reference *copy,
			  uint64_t *index)
{
	const struct shard_runs *runs;
	size_t low = 0, high;

	if (copy->original_shard >= MSGLOG_SHARDS_MAX)
		return false;
	runs = &refs->shards[copy->original_shard];
	for (high = runs->n; low < high;) {
		size_t middle = low + (high - low) / 2;
		const struct run *run = &runs->at[middle];

		*index = run->index + copy->original_offset - run->first;
		if (copy->original_offset < run->first)
			high = middle;
		else if (copy->original_offset >= run->end)
			low = middle + 1;
		else
			return true;
	}
	return false;
}

static int settle_copy(struct references *refs, const struct reference *copy,
		       unmatched_reference_fn *unmatched, void *arg, struct err *e)
{
	struct original original;
	uint64_t index;
	bool found = find_original(refs, copy, &index);

	if (found &&
	    spill_read(refs->originals.fd, &original, sizeof original, index * sizeof original, e))
		return e->code;
	if (found && copy->fingerprint == (copy->moved ? original.leaf : original.message))
		return 0;
	return unmatched(arg, copy, found) ? append(&refs->copies, copy, sizeof *copy, e) : 0;
}

int references_settle(struct references *refs, unmatched_reference_fn *unmatched, void *arg,
		      struct err *e)
{
	struct reference *chunk;
	uint64_t total;
	int rv = 0;

	static_assert(CHUNK_BYTES % sizeof *chunk == 0);
	if (flush(&refs->originals, e) || flush(&refs->copies, e))
		return e->code;
	/* The copies that are kept overwrite those that have been read. */
	total = refs->copies.size;
	refs->copies.size = 0;
	chunk = xmalloc(CHUNK_BYTES);
	for (uint64_t at = 0; !rv && at < total; at += CHUNK_BYTES) {
		size_t bytes = min_u64(total - at, CHUNK_BYTES);

		rv = spill_read(refs->copies.fd, chunk, bytes, at, e);
		for (size_t i = 0; !rv && i < bytes / sizeof *chunk; i++)
			rv = settle_copy(refs, &chunk[i], unmatched, arg, e);
	}
	free(chunk);
	if (refs->originals.size > REFERENCES_ORIGINALS_MAX * sizeof(struct original)) {
		refs->originals.size = 0;
		for (uint32_t i = 0; i < MSGLOG_SHARDS_MAX; i++)
			refs->shards[i].n = 0;
	}
	return rv;
}
