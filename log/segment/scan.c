/* Reads a sealed segment (a log file that receives no more records) and lists the metadata of each
 * record. The retention policy uses these summaries to decide which records to delete. */
#include "log/segment/scan.h"
#include "base/alloc.h"
#include "base/map.h"
#include "log/segment/frame_reader.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

struct segment_scanner {
	struct disk *disk;
	struct disk_file *file;
	struct frame_reader reader;
	struct record_summary *summaries;
	unsigned n, cap;
};

int segment_scanner_open(struct segment_scanner **out, struct disk *disk, const char *path,
			 uint64_t bytes, struct err *e)
{
	struct segment_scanner *s = xcalloc(1, sizeof *s);
	int rv = disk->ops->open(disk, path, DISK_READ, &s->file, e);

	if (rv) {
		free(s);
		return rv;
	}
	s->disk = disk;
	frame_reader_init(&s->reader, disk, s->file, bytes);
	*out = s;
	return 0;
}

void segment_scanner_free(struct segment_scanner *s)
{
	if (!s)
		return;
	frame_reader_release(&s->reader);
	s->disk->ops->close(s->file);
	free(s->summaries);
	free(s);
}

/* The records of a frame that have the same stored payload. */
struct copies {
	uint64_t first, last; /* offsets */
	uint32_t count;
};

static void add_summary(struct segment_scanner *s, const struct record *r, const struct copies *c)
{
	uint32_t bytes = r->flags & RECORD_REDACTED ? 0 : sizeof r->nonce + r->payload_len;
	struct record_summary *f;

	ARRAY_MAKE_ROOM(s->summaries, s->n, s->cap, 1024);
	f = &s->summaries[s->n++];
	*f = (struct record_summary){
		.offset = r->offset,
		.key = r->key,
		.n = r->n,
		.time_ms = r->flags & RECORD_MOVED ? r->first_time_ms : r->time_ms,
		.sender = r->sender,
		.seq = r->seq,
		.lamport = r->flags & RECORD_HAS_SOURCE ? r->source_lamport : r->lamport,
		.stamp = r->lamport,
		.device = r->device,
		.ttl = r->ttl,
		.content_bytes = (bytes + c->count - 1) / c->count,
		.reclaimable_bytes =
			bytes > SHA256_LEN && r->offset == c->last ? bytes - SHA256_LEN : 0,
		.first_copy = c->first,
		.kind = r->kind,
		.part = r->part,
		.redacted = r->flags & RECORD_REDACTED,
		.moved = r->flags & RECORD_MOVED,
	};
	memcpy(f->mid, r->mid, 16);
}

static void count_copy(struct map *by_payload, const struct record *r)
{
	struct copies *c = map_get(by_payload, (uintptr_t)r->payload);

	if (!c) {
		c = xcalloc(1, sizeof *c);
		c->first = r->offset;
		map_put(by_payload, (uintptr_t)r->payload, c);
	}
	c->last = r->offset;
	c->count++;
}

/* Returns false if the frame's body is corrupt. */
static bool summarize_frame(struct segment_scanner *s, const struct frame *f)
{
	struct map by_payload; /* maps an address to a struct copies */
	struct frame_iter it;
	struct record r;
	int rv;

	map_init(&by_payload);
	frame_iter_init(&it, f, &s->reader.raw);
	while ((rv = frame_next(&it, &r)) == 1)
		if (r.flags & RECORD_HAS_SOURCE)
			count_copy(&by_payload, &r);
	frame_iter_init(&it, f, &s->reader.raw);
	while (!rv && frame_next(&it, &r) == 1) {
		const struct copies *c = map_get(&by_payload, (uintptr_t)r.payload);

		add_summary(s, &r, c ? c : &(struct copies){ r.offset, r.offset, 1 });
	}
	MAP_FOREACH(slot, &by_payload)
		free(slot->val);
	map_release(&by_payload);
	return !rv;
}

int segment_scanner_step(struct segment_scanner *s, uint64_t budget,
			 const struct record_summary **summaries, unsigned *n, struct err *e)
{
	uint64_t until = s->reader.off + budget, at;
	int rv;

	s->n = 0;
	do {
		const uint8_t *header;
		struct frame f;

		at = s->reader.off;
		rv = frame_reader_next(&s->reader, &f, &header, e);
		if (rv == 1 && !summarize_frame(s, &f))
			rv = ERR_CORRUPT;
	} while (rv == 1 && s->reader.off < until);
	*summaries = s->summaries;
	*n = s->n;
	if (rv == ERR_CORRUPT)
		return err_set(e, ERR_CORRUPT, "the segment is corrupt at byte %" PRIu64, at);
	return rv < 0 ? rv : 0;
}
