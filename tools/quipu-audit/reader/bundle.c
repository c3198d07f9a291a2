/* Writes and reads the bundles of `quipu-audit export`: files with part of the message log, which
 * can be verified offline. docs/reference/audit-files.md specifies the format. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/os/file.h"
#include "services/audit/cut.h"
#include "tools/quipu-audit/reader/bundle.h"
#include "tools/quipu-audit/reader/offline.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define MAGIC "QUIPUAB1"
#define HEADER_LEN 28
#define BLOCK_HEADER_LEN 8
#define BLOCK_BYTES (64u << 10) /* A block ends with the record that reaches this. */
#define BLOCK_BYTES_MAX (256u << 10)
#define NOTE_BYTES_MAX (4 * NOTE_MAX)
#define HASH sizeof(tlog_hash)

/* A shard's entry in the directory, which is all zeros if the bundle omits the shard. */
enum {
	FIRST_LEAF,
	FIRST_RECORD,
	RECORD_END,
	LEAF_END,
	RECORDS_AT, /* This and the rest are byte positions. */
	NOTES_AT,
	HASHES_AT,
	ENTRY_FIELDS,
};
#define ENTRY_LEN (sizeof(uint64_t) * ENTRY_FIELDS)

/* Returns the number of complete subtrees, of all heights, over n leaves. */
static uint64_t subtree_count(uint64_t n)
{
	return 2 * n - (uint64_t)__builtin_popcountll(n);
}

static void put_entry(uint8_t out[ENTRY_LEN], const uint64_t entry[ENTRY_FIELDS])
{
	for (size_t i = 0; i < ENTRY_FIELDS; i++)
		put_u64(out + 8 * i, entry[i]);
}

/* Computes the checksum of a shard whose hashes end at byte `end`. */
static int compute_checksum(const struct offline_file *f, const uint64_t entry[ENTRY_FIELDS],
			    uint64_t end, uint8_t out[DIGEST_LEN], struct err *e)
{
	struct digest *d = digest_new(DIGEST_SHA256);
	uint8_t *bytes = xmalloc(BLOCK_BYTES);
	int rv = 0;

	put_entry(bytes, entry);
	digest_put(d, bytes, ENTRY_LEN);
	for (uint64_t at = entry[RECORDS_AT]; !rv && at < end; at += BLOCK_BYTES) {
		size_t n = min_u64(end - at, BLOCK_BYTES);

		rv = offline_file_read(f, at, bytes, n, e);
		if (!rv)
			digest_put(d, bytes, n);
	}
	digest_end(d, out);
	free(bytes);
	return rv;
}

/* ---- Writing ----------------------------------------------------------------------------- */

/* A file that is written through a buffer. */
struct output {
	int fd;
	uint64_t position; /* of the first byte of `pending` */
	struct buf pending;
};

struct bundle_writer {
	const char *path;
	char *temp;
	struct err error;
	/* The number of hashes is unknown until the shard ends, so they wait in a second file. */
	struct output file, hashes;
	uint64_t committed; /* the end of the last complete shard */
	uint64_t entry[ENTRY_FIELDS];
	uint32_t block_count; /* the records in file.pending, which then is one block */
	struct frontier tree;
};

static void flush(struct bundle_writer *w, struct output *o)
{
	if (o == &w->file && w->block_count) {
		put_u32(o->pending.data, w->block_count);
		put_u32(o->pending.data + 4, (uint32_t)(o->pending.len - BLOCK_HEADER_LEN));
		w->block_count = 0;
	}
	if (!w->error.code)
		file_pwrite_all(o->fd, o->pending.data, o->pending.len, &o->position, w->temp,
				&w->error);
	buf_clear(&o->pending);
}

static int create_temp(char **name, const char *path, struct err *e)
{
	int fd;

	*name = xasprintf("%s.XXXXXX", path);
	fd = mkostemp(*name, O_CLOEXEC);
	if (fd < 0)
		err_errno(e, errno, "cannot create a temporary file for %s", path);
	return fd;
}

int bundle_create(struct bundle_writer **out, const char *path, const uint8_t cluster[16],
		  uint32_t shards, const struct buf *signed_cut, struct err *e)
{
	struct bundle_writer *w = xcalloc(1, sizeof *w);
	struct buf *header = &w->file.pending;

	w->path = path;
	w->file.fd = -1;
	w->hashes.fd = create_temp(&w->temp, path, e);
	if (w->hashes.fd >= 0) {
		unlink(w->temp);
		free(w->temp);
		w->file.fd = create_temp(&w->temp, path, e);
	}
	if (w->file.fd < 0) {
		bundle_free(w);
		return e->code;
	}
	buf_puts(header, MAGIC);
	buf_put(header, cluster, 16);
	buf_u32(header, shards);
	memset(buf_extend(header, (size_t)shards * ENTRY_LEN), 0, (size_t)shards * ENTRY_LEN);
	buf_put(header, signed_cut->data, signed_cut->len);
	flush(w, &w->file);
	w->committed = w->file.position;
	*out = w;
	return 0;
}

void bundle_begin_shard(struct bundle_writer *w, const struct frontier *tree)
{
	memset(w->entry, 0, sizeof w->entry);
	w->entry[FIRST_LEAF] = tree->size;
	w->entry[RECORDS_AT] = w->file.position = w->committed;
	w->hashes.position = w->block_count = 0;
	w->tree = *tree;
	buf_clear(&w->file.pending);
	buf_clear(&w->hashes.pending);
	buf_put(&w->hashes.pending, tree->peak, tree->n * HASH);
}

static void add_subtree(void *hashes, unsigned level, uint64_t i, const tlog_hash hash)
{
	(void)level, (void)i;
	buf_put(hashes, hash, HASH);
}

void bundle_add_leaf(struct bundle_writer *w, const uint8_t leaf[SHA256_LEN])
{
	buf_put(&w->hashes.pending, leaf, HASH);
	frontier_extend(&w->tree, leaf, 1, add_subtree, &w->hashes.pending);
	if (w->hashes.pending.len >= BLOCK_BYTES)
		flush(w, &w->hashes);
}

void bundle_add_record(struct bundle_writer *w, const struct record *r,
		       const uint8_t leaf[SHA256_LEN])
{
	if (!w->entry[RECORD_END])
		w->entry[FIRST_RECORD] = w->tree.size;
	bundle_add_leaf(w, leaf);
	w->entry[RECORD_END] = w->tree.size;
	if (!w->block_count++)
		buf_extend(&w->file.pending, BLOCK_HEADER_LEN);
	record_encode(&w->file.pending, r);
	if (w->file.pending.len >= BLOCK_BYTES)
		flush(w, &w->file);
}

void bundle_add_note(struct bundle_writer *w, const void *p, size_t n)
{
	flush(w, &w->file);
	if (!w->entry[NOTES_AT])
		w->entry[NOTES_AT] = w->file.position;
	buf_u32(&w->file.pending, (uint32_t)n);
	buf_put(&w->file.pending, p, n);
}

void bundle_end_shard(struct bundle_writer *w, uint32_t shard)
{
	struct offline_file hashes = { w->temp, w->hashes.fd, 0 }, file;
	uint64_t done, n;

	flush(w, &w->file);
	flush(w, &w->hashes);
	w->entry[HASHES_AT] = w->file.position;
	w->entry[LEAF_END] = w->tree.size;
	if (!w->entry[RECORD_END])
		w->entry[FIRST_RECORD] = w->entry[RECORD_END] = w->tree.size;
	hashes.size = w->hashes.position;
	for (done = 0; done < hashes.size && !w->error.code; done += n) {
		n = min_u64(hashes.size - done, BLOCK_BYTES);
		offline_file_read(&hashes, done, buf_extend(&w->file.pending, n), n, &w->error);
		flush(w, &w->file);
	}
	file = (struct offline_file){ w->temp, w->file.fd, w->file.position };
	if (!w->error.code)
		compute_checksum(&file, w->entry, file.size,
				 buf_extend(&w->file.pending, DIGEST_LEN), &w->error);
	flush(w, &w->file);
	w->committed = w->file.position;
	w->file.position = HEADER_LEN + (uint64_t)shard * ENTRY_LEN;
	put_entry(buf_extend(&w->file.pending, ENTRY_LEN), w->entry);
	flush(w, &w->file);
}

const struct frontier *bundle_tree(const struct bundle_writer *w)
{
	return &w->tree;
}

int bundle_check(const struct bundle_writer *w, struct err *e)
{
	if (w->error.code)
		*e = w->error;
	return w->error.code;
}

int bundle_commit(struct bundle_writer *w, struct err *e)
{
	int fd = w->file.fd;

	if (bundle_check(w, e))
		return e->code;
	if (ftruncate(fd, (off_t)w->committed))
		return err_errno(e, errno, "cannot truncate %s", w->temp);
	w->file.fd = -1;
	return file_install(fd, w->temp, w->path, 0, e);
}

void bundle_free(struct bundle_writer *w)
{
	if (w->file.fd >= 0) {
		close(w->file.fd);
		unlink(w->temp);
	}
	if (w->hashes.fd >= 0)
		close(w->hashes.fd);
	buf_release(&w->file.pending);
	buf_release(&w->hashes.pending);
	free(w->temp);
	free(w);
}

/* ---- Reading ----------------------------------------------------------------------------- */

struct bundle_shard {
	uint64_t entry[ENTRY_FIELDS];
	uint64_t block_at, block_first; /* the last block that was read, and its first offset */
	uint64_t page_at, page_first;	/* the same for the pages of permanent records */
};

struct bundle {
	struct offline offline;
	struct offline_file file;
	struct bundle_shard *shard;
	struct buf block;
};

static int bundle_read_note(struct offline *o, uint32_t shard, uint64_t version, struct buf *out,
			    struct err *e)
{
	struct bundle *b = (struct bundle *)o;
	const uint64_t *entry = b->shard[shard].entry;
	uint64_t at = entry[NOTES_AT];

	for (uint64_t i = 0; at < entry[HASHES_AT]; i++) {
		uint8_t prefix[4];
		uint32_t n;
		int rv = offline_file_read(&b->file, at, prefix, sizeof prefix, e);

		if (rv)
			return rv;
		n = get_u32(prefix);
		if (!n || n > NOTE_BYTES_MAX)
			break;
		if (i == version)
			return offline_file_read(&b->file, at + sizeof prefix, buf_extend(out, n),
						 n, e);
		at += sizeof prefix + n;
	}
	return err_set(e, ERR_CORRUPT, "the signed notes in %s are incomplete", b->file.path);
}

/* The pages are the notes after an empty one. They have their proofs for the bundle's
 * checkpoint. */
static int bundle_read_permanent(struct offline *o, uint32_t shard, uint64_t from, uint64_t size,
				 struct buf *page, struct err *e)
{
	struct bundle *b = (struct bundle *)o;
	struct bundle_shard *s = &b->shard[shard];
	bool in_pages = s->page_at && s->page_first < from;
	uint8_t start[4 + 8];

	(void)size;
	for (uint64_t at = in_pages ? s->page_at : s->entry[NOTES_AT]; at < s->entry[HASHES_AT];
	     at += 4ull + get_u32(start)) {
		int rv = offline_file_read(&b->file, at, start, sizeof start, e);
		uint32_t n = get_u32(start);

		if (rv)
			return rv;
		if (n > NOTE_BYTES_MAX || (in_pages && n < AUDIT_PAGE_HEADER))
			return err_set(e, ERR_CORRUPT, "the notes in %s are malformed",
				       b->file.path);
		if (in_pages && get_u64(start + 4) >= from) {
			s->page_at = at;
			s->page_first = get_u64(start + 4);
			return offline_file_read(&b->file, at + 4, buf_extend(page, n), n, e);
		}
		in_pages |= !n;
	}
	return 0;
}

/* Returns the number of hashes that are stored before the leaf at offset `end`. */
static uint64_t hashes_before(const uint64_t entry[ENTRY_FIELDS], uint64_t end)
{
	uint64_t first = entry[FIRST_LEAF];

	return (uint64_t)__builtin_popcountll(first) + subtree_count(end) - subtree_count(first);
}

/* Reads the root of subtree `i` of 2^level leaves. Returns false if it is absent or unreadable.
 *
 * A subtree whose last leaf is in the bundle has its root `level` places after that leaf's hash.
 * Earlier leaves are covered by one subtree for each bit set in `first`, largest first. Subtree `i`
 * is among them if first >> level is odd and equals i + 1. The bits of `i` are then the higher bits
 * of `first`, so their count is its position. */
static bool bundle_read_hash(struct offline *o, uint32_t shard, unsigned level, uint64_t i,
			     tlog_hash out)
{
	struct bundle *b = (struct bundle *)o;
	const uint64_t *entry = b->shard[shard].entry;
	uint64_t first = entry[FIRST_LEAF], end, number;

	if (i >= entry[LEAF_END] >> level)
		return false;
	end = (i + 1) << level;
	if (end > first)
		number = hashes_before(entry, end - 1) + level;
	else if (i + 1 == first >> level && i % 2 == 0)
		number = (uint64_t)__builtin_popcountll(i);
	else
		return false;
	return !offline_file_read(&b->file, entry[HASHES_AT] + number * HASH, out, HASH, NULL);
}

/* Appends the records of the current block that belong to the run. */
static int read_block(struct bundle *b, const struct bundle_shard *s, uint32_t count, uint32_t len,
		      struct record_run *run, struct err *e)
{
	struct cursor in;
	struct record r;
	int rv;

	buf_clear(&b->block);
	rv = offline_file_read(&b->file, s->block_at + BLOCK_HEADER_LEN, buf_extend(&b->block, len),
			       len, e);
	if (rv)
		return rv;
	in = cursor_of(b->block.data, len);
	for (uint32_t i = 0; i < count && !record_run_full(run); i++) {
		const uint8_t *start = in.p;

		if (record_decode(&r, &in))
			return err_set(e, ERR_CORRUPT, "record %" PRIu64 " in %s is malformed",
				       s->block_first + i, b->file.path);
		if (s->block_first + i < run->first)
			continue;
		buf_put(&run->bytes, start, (size_t)(in.p - start));
		run->count++;
	}
	return 0;
}

static int bundle_read_records(struct offline *o, uint32_t shard, struct record_run *run,
			       struct err *e)
{
	struct bundle *b = (struct bundle *)o;
	struct bundle_shard *s = &b->shard[shard];

	if (!s->block_at || run->first < s->block_first) {
		s->block_at = s->entry[RECORDS_AT];
		s->block_first = s->entry[FIRST_RECORD];
	}
	while (s->block_at < s->entry[NOTES_AT]) {
		uint8_t header[BLOCK_HEADER_LEN];
		uint32_t count, len;
		int rv = offline_file_read(&b->file, s->block_at, header, sizeof header, e);

		if (rv)
			return rv;
		count = get_u32(header);
		len = get_u32(header + 4);
		if (!count || count > len || len > BLOCK_BYTES_MAX)
			return err_set(e, ERR_CORRUPT,
				       "the block at byte %" PRIu64 " of %s is malformed",
				       s->block_at, b->file.path);
		if (s->block_first + count > run->first)
			rv = read_block(b, s, count, len, run, e);
		if (rv || record_run_full(run))
			return rv;
		s->block_at += sizeof header + len;
		s->block_first += count;
	}
	return 0;
}

static int bundle_verify_checksum(struct source *source, uint32_t shard, struct err *e)
{
	struct bundle *b = (struct bundle *)source;
	const uint64_t *entry = b->shard[shard].entry;
	uint64_t end = entry[HASHES_AT] + hashes_before(entry, entry[LEAF_END]) * HASH;
	uint8_t stored[DIGEST_LEN], computed[DIGEST_LEN];
	int rv = offline_file_read(&b->file, end, stored, sizeof stored, e);

	if (!rv)
		rv = compute_checksum(&b->file, entry, end, computed, e);
	if (!rv && memcmp(stored, computed, sizeof stored))
		rv = err_set(e, ERR_CORRUPT, "%s is damaged: the checksum of the shard is wrong",
			     b->file.path);
	return rv;
}

/* The cut fills the space between the directory and the first section. */
static int bundle_read_signed_cut(struct source *source, struct buf *out, struct err *e)
{
	struct bundle *b = (struct bundle *)source;
	uint64_t start = HEADER_LEN + (uint64_t)source->shards * ENTRY_LEN, end = b->file.size;

	for (uint32_t i = 0; i < source->shards; i++)
		if (source->bounds[i].present)
			end = min_u64(end, b->shard[i].entry[RECORDS_AT]);
	if (end < start || end - start > AUDIT_CUT_BYTES_MAX)
		return err_set(e, ERR_CORRUPT, "the signed cut in %s is malformed", b->file.path);
	return end == start ? 0 :
			      offline_file_read(&b->file, start, buf_extend(out, end - start),
						end - start, e);
}

static void bundle_close(struct source *source)
{
	struct bundle *b = (struct bundle *)source;

	offline_file_close(&b->file);
	buf_release(&b->block);
	free(b->shard);
}

static int read_entry(struct bundle *b, uint32_t shard, struct err *e)
{
	uint64_t *entry = b->shard[shard].entry;
	uint8_t bytes[ENTRY_LEN];
	bool omitted;
	int rv = offline_file_read(&b->file, HEADER_LEN + (uint64_t)shard * ENTRY_LEN, bytes,
				   sizeof bytes, e);

	if (rv)
		return rv;
	omitted = !get_u64(bytes + sizeof(uint64_t) * RECORDS_AT);
	for (size_t i = 0; i < ENTRY_FIELDS; i++) {
		entry[i] = get_u64(bytes + 8 * i);
		if (entry[i] > TLOG_SIZE_MAX || (entry[i] && omitted) ||
		    (i && i != RECORDS_AT && entry[i] < entry[i - 1]))
			return err_set(e, ERR_CORRUPT, "the entry of shard %u in %s is malformed",
				       shard, b->file.path);
	}
	b->offline.source.bounds[shard] = (struct source_bounds){ .present = !omitted,
								  .start = entry[FIRST_RECORD],
								  .end = entry[RECORD_END] };
	return 0;
}

static int read_directory(struct bundle *b, struct err *e)
{
	struct source *s = &b->offline.source;
	uint8_t header[HEADER_LEN];
	int rv = offline_file_read(&b->file, 0, header, sizeof header, e);

	if (rv == ERR_CORRUPT || (!rv && memcmp(header, MAGIC, strlen(MAGIC))))
		return err_set(e, ERR_FORMAT, "%s is not an export bundle", s->name);
	if (rv)
		return rv;
	memcpy(s->cluster, header + 8, sizeof s->cluster);
	s->shards = get_u32(header + 24);
	if (!s->shards || s->shards > MSGLOG_SHARDS_MAX)
		return err_set(e, ERR_CORRUPT, "%s has an invalid number of shards", s->name);
	s->bounds = xcalloc(s->shards, sizeof *s->bounds);
	b->shard = xcalloc(s->shards, sizeof *b->shard);
	for (uint32_t i = 0; !rv && i < s->shards; i++)
		rv = read_entry(b, i, e);
	return rv;
}

int source_open_bundle(struct source **out, const char *path, struct err *e)
{
	static const struct source_ops ops = { .query = offline_query,
					       .read_signed_cut = bundle_read_signed_cut,
					       .verify_checksum = bundle_verify_checksum,
					       .close = bundle_close };
	struct bundle *b = xcalloc(1, sizeof *b);
	int rv;

	b->offline = (struct offline){ { .ops = &ops, .name = path },
				       bundle_read_note,
				       bundle_read_hash,
				       bundle_read_records,
				       bundle_read_permanent };
	rv = offline_file_open(&b->file, path, e);
	if (!rv)
		rv = read_directory(b, e);
	if (rv)
		source_close(&b->offline.source);
	else
		*out = &b->offline.source;
	return rv;
}
