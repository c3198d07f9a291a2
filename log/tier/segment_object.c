/* Uploads, compacts and searches the objects that hold segments. See segment_object.h. */
#include "log/tier/segment_object.h"
#include "base/minmax.h"
#include "log/segment/frame_reader.h"

#include <stdio.h>
#include <string.h>

#define STEP_BYTES (1u << 20)
#define INDEX_BYTES_MAX (1u << 30)
#define SCRATCH_SEGMENTS TIER_SCRATCH_DIR "/seg"

/* ---- Uploading --------------------------------------------------------------------------- */

struct segment_files {
	struct disk *disk;
	struct disk_file *segment;
	uint64_t segment_size; /* with the footer */
	struct buf index;
	char path[96]; /* of the segment */
};

static int read_exactly(struct disk *disk, struct disk_file *f, void *p, size_t n, uint64_t offset,
			struct err *e)
{
	size_t n_read;
	int rv = disk->ops->pread(f, p, n, offset, &n_read, e);

	return rv || n_read == n ? rv : err_set(e, ERR_CORRUPT, "the file is too short");
}

static int read_content(void *arg, void *p, size_t n, uint64_t offset, struct err *e)
{
	const struct segment_files *f = arg;
	size_t head = offset < f->segment_size ? min_u64(n, f->segment_size - offset) : 0;

	if (n > head)
		memcpy((uint8_t *)p + head, f->index.data + (offset + head - f->segment_size),
		       n - head);
	return head ? read_exactly(f->disk, f->segment, p, head, offset, e) : 0;
}

static bool load_index(struct segment_files *f, const char *dir, const struct tier_object *o,
		       struct index_reader *index)
{
	struct disk_file *file;
	uint64_t size;
	char path[96];
	bool loaded;

	segment_file_path(dir, o->base, o->generation, "idx", path, sizeof path);
	if (f->disk->ops->open(f->disk, path, DISK_READ, &file, NULL))
		return false;
	loaded = !f->disk->ops->size(file, &size, NULL) && size && size <= INDEX_BYTES_MAX &&
		 !read_exactly(f->disk, file, buf_extend(&f->index, size), size, 0, NULL);
	f->disk->ops->close(file);
	return loaded && !index_open(index, f->index.data, f->index.len, NULL) &&
	       index->base == o->base && index->end == o->end;
}

/* Checks the frames and their hash chain from `chain` onward, and compares them with the index. */
static int verify_frames(struct segment_files *f, const struct tier_object *o,
			 const struct index_reader *index, uint8_t chain[SHA256_LEN], struct err *e)
{
	struct frame_reader reader;
	const uint8_t *header;
	struct frame frame;
	int rv;

	frame_reader_init(&reader, f->disk, f->segment, o->segment_bytes);
	for (uint32_t i = 0; (rv = frame_reader_next(&reader, &frame, &header, e)) == 1; i++) {
		struct frame_location at = { frame.base, (uint32_t)(reader.off - frame.length),
					     frame.count };

		if (!frame_verify_chain(header, chain))
			rv = ERR_CORRUPT;
		else if (i == index->n_locations || memcmp(&at, &index->locations[i], sizeof at))
			rv = ERR_FORMAT;
		if (rv != 1)
			break;
		memcpy(chain, frame.chain, SHA256_LEN);
	}
	frame_reader_release(&reader);
	return rv;
}

/* The object will be the only copy, so it must not inherit the corruption of one disk. */
static int verify_files(struct segment_files *f, const char *dir, const struct tier_object *o,
			struct err *e)
{
	uint8_t first[SEGMENT_HEADER], last[SEGMENT_FOOTER];
	struct segment_header header;
	struct segment_footer footer;
	struct index_reader index;
	int rv = read_exactly(f->disk, f->segment, first, sizeof first, 0, e);

	if (!rv)
		rv = read_exactly(f->disk, f->segment, last, sizeof last, o->segment_bytes, e);
	if (!rv && (segment_header_decode(&header, first, NULL) ||
		    segment_footer_decode(&footer, last, NULL) || header.base != o->base ||
		    footer.end != o->end || header.generation != o->generation))
		rv = ERR_CORRUPT;
	if (!rv && !load_index(f, dir, o, &index))
		rv = ERR_FORMAT;
	if (!rv)
		rv = verify_frames(f, o, &index, header.chain, e);
	if (!rv && memcmp(header.chain, footer.chain, SHA256_LEN))
		rv = ERR_CORRUPT;
	if (rv == ERR_CORRUPT || rv == ERR_FORMAT)
		err_set(e, rv, "cannot upload %s: %s is corrupt", f->path,
			rv == ERR_FORMAT ? "its index" : "it");
	return rv;
}

int tier_upload_segment(struct bucket *b, struct disk *disk, const char *dir, struct tier_object *o,
			uint32_t min_block_bytes, struct err *e)
{
	struct segment_files f = { .disk = disk,
				   .segment_size = o->segment_bytes + SEGMENT_FOOTER };
	int rv;

	segment_file_path(dir, o->base, o->generation, "seg", f.path, sizeof f.path);
	rv = disk->ops->open(disk, f.path, DISK_READ, &f.segment, e);
	if (rv)
		return rv;
	rv = verify_files(&f, dir, o, e);
	o->bytes = f.segment_size + f.index.len;
	if (!rv)
		rv = tier_upload(b, o, min_block_bytes, read_content, &f, e);
	disk->ops->close(f.segment);
	buf_release(&f.index);
	return rv;
}

/* ---- Compacting -------------------------------------------------------------------------- */

/* Writes the bytes [from, end) of the object to a file in the scratch directory. */
static int download_file(struct tier_reader *r, struct disk *disk, const char *extension,
			 uint64_t from, uint64_t end, struct err *e)
{
	struct buf part = BUF_INIT;
	struct disk_file *file;
	char path[96];
	int rv;

	segment_file_path(TIER_SCRATCH_DIR, r->object->base, r->object->generation, extension, path,
			  sizeof path);
	rv = disk->ops->open(disk, path, DISK_WRITE | DISK_CREATE, &file, e);
	if (rv)
		return rv;
	for (uint64_t at = from; !rv && at < end; at += STEP_BYTES) {
		struct iovec iov = { buf_reserve(&part, STEP_BYTES),
				     min_u64(STEP_BYTES, end - at) };

		rv = tier_reader_read(r, iov.iov_base, iov.iov_len, at, e);
		if (!rv)
			rv = disk->ops->pwritev(file, &iov, 1, at - from, e);
	}
	disk->ops->close(file);
	buf_release(&part);
	return rv;
}

static int download_files(struct bucket *b, struct disk *disk, const struct tier_object *o,
			  struct err *e)
{
	uint64_t index_start = o->segment_bytes + SEGMENT_FOOTER;
	struct tier_reader reader;
	int rv = disk->ops->mkdir(disk, TIER_SCRATCH_DIR, e);

	tier_reader_init(&reader, b, o);
	if (!rv)
		rv = disk->ops->mkdir(disk, SCRATCH_SEGMENTS, e);
	if (!rv)
		rv = download_file(&reader, disk, "seg", 0, index_start, e);
	if (!rv)
		rv = download_file(&reader, disk, "idx", index_start, o->bytes, e);
	buf_release(&reader.block);
	return rv;
}

int tier_compact_segment(struct bucket *b, struct disk *disk, const struct tier_object *old,
			 struct compaction *compaction, struct tier_object *o, struct err *e)
{
	struct compaction_result result;
	bool done = false;
	int rv = download_files(b, disk, old, e);

	while (!rv && !done)
		rv = compaction_step(compaction, STEP_BYTES, &done, e);
	if (!rv) {
		compaction_result(compaction, &result);
		o->segment_bytes = result.bytes;
		rv = tier_upload_segment(b, disk, TIER_SCRATCH_DIR, o, old->block_bytes, e);
	}
	compaction_discard(compaction);
	tier_clear_scratch(disk, NULL); /* It is repeated before an erasure is attested. */
	return rv;
}

struct clearing {
	struct disk *disk;
	int status;
	struct err *e;
};

static void delete_scratch_file(void *arg, const char *name, bool)
{
	struct clearing *c = arg;
	char path[320];

	snprintf(path, sizeof path, SCRATCH_SEGMENTS "/%s", name);
	if (!c->status)
		c->status = c->disk->ops->unlink(c->disk, path, c->e);
}

int tier_clear_scratch(struct disk *disk, struct err *e)
{
	struct clearing c = { disk, 0, e };
	int rv = disk->ops->list(disk, SCRATCH_SEGMENTS, delete_scratch_file, &c, e);

	if (rv)
		return rv == ERR_NOT_FOUND ? 0 : rv;
	return c.status ? c.status : disk->ops->fsync_dir(disk, SCRATCH_SEGMENTS, e);
}

/* ---- Searching --------------------------------------------------------------------------- */

int tier_segment_has_key(struct tier_reader *r, const uint64_t *keys, size_t n, bool *found,
			 struct err *e)
{
	uint64_t start = r->object->segment_bytes + SEGMENT_FOOTER, size = r->object->bytes - start;
	struct buf bytes = BUF_INIT;
	struct index_reader index;
	struct key_index entry;
	const uint8_t *frames;
	int rv = tier_reader_read(r, buf_extend(&bytes, size), size, start, e), more = 1;

	if (!rv)
		rv = index_open(&index, bytes.data, size, e);
	*found = false;
	while (!rv && !*found && n && (more = index_next_key(&index, &entry, &frames)) == 1) {
		for (; n && *keys < entry.key; n--)
			keys++;
		*found = n && *keys == entry.key;
	}
	*found |= more < 0;
	buf_release(&bytes);
	return rv;
}
