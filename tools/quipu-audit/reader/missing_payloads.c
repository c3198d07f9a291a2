/* Finds, for quipu-audit, the redacted records whose redaction no later record authorizes.
 *
 * One temporary file lists the redacted records in offset order. Another is a sparse bitmap of the
 * offsets that RECORD_REDACT has listed. Settling removes the authorized records from the list. An
 * authorization applies only to earlier records, so settling can then forget all of them. */
#include "base/alloc.h"
#include "base/map.h"
#include "base/minmax.h"
#include "log/store/store.h"
#include "tools/quipu-audit/reader/missing_payloads.h"
#include "tools/quipu-audit/reader/spill.h"

#include <stdlib.h>
#include <unistd.h>

#define CHUNK_ENTRIES 4096u		   /* list entries that are read or written at once */
#define ERASURES_MAX 65536u		   /* erased accounts that force the list to be settled */
#define WINDOW_BYTES (RETAIN_BITS_MAX + 1) /* one block of the bitmap, at any bit alignment */

struct entry {
	uint64_t offset, key;
};

struct missing_payloads {
	uint64_t start;	     /* the offset of bit 0 of the bitmap */
	uint64_t trimmed;    /* the highest end of a logged trim */
	int list, bitmap;    /* file descriptors, or -1 until a record is redacted */
	uint64_t listed;     /* entries in the list file */
	struct map erasures; /* account ID -> offset of its RECORD_ERASE, plus 1 */
	unsigned n_buffered; /* entries in `chunk` that follow those in the file */
	struct entry chunk[CHUNK_ENTRIES];
};

struct missing_payloads *missing_payloads_new(uint64_t start)
{
	struct missing_payloads *m = xcalloc(1, sizeof *m);

	m->start = start;
	m->list = m->bitmap = -1;
	map_init(&m->erasures);
	return m;
}

void missing_payloads_free(struct missing_payloads *m)
{
	if (!m)
		return;
	if (m->list >= 0)
		close(m->list);
	if (m->bitmap >= 0)
		close(m->bitmap);
	map_release(&m->erasures);
	free(m);
}

/* Appends the first n entries of the chunk to the list. */
static int flush_chunk(struct missing_payloads *m, unsigned n, struct err *e)
{
	uint64_t position = m->listed * sizeof(struct entry);

	m->listed += n;
	m->n_buffered = 0;
	return spill_write(m->list, m->chunk, n * sizeof(struct entry), position, e);
}

static int add_redacted(struct missing_payloads *m, const struct record *r, struct err *e)
{
	if (m->bitmap < 0 && (spill_open(&m->list, e) || spill_open(&m->bitmap, e)))
		return e->code;
	m->chunk[m->n_buffered++] = (struct entry){ r->offset, r->n ? r->key : 0 };
	return m->n_buffered == CHUNK_ENTRIES ? flush_chunk(m, CHUNK_ENTRIES, e) : 0;
}

static bool bit_is_set(const uint8_t *bits, uint64_t i)
{
	return bits[i / 8] >> i % 8 & 1;
}

static int mark_authorized(struct missing_payloads *m, const struct cmd_retain *c, struct err *e)
{
	uint64_t block = c->base + (uint64_t)c->block * DEAD_BLOCK;
	uint64_t offset = max_u64(block, m->start);
	uint64_t end = min_u64(c->end, block + 8ull * c->bytes_len);
	uint64_t position = (offset - m->start) / 8;
	uint8_t window[WINDOW_BYTES];

	if (m->bitmap < 0 || offset >= end)
		return 0;
	if (spill_read(m->bitmap, window, sizeof window, position, e))
		return e->code;
	for (; offset < end; offset++) {
		uint64_t bit = offset - m->start - 8 * position;

		if (bit_is_set(c->bytes, offset - block))
			window[bit / 8] |= (uint8_t)(1u << bit % 8);
	}
	return spill_write(m->bitmap, window, sizeof window, position, e);
}

bool retention_record_decode(const struct record *r, struct buf *storage, struct cmd_retain *out)
{
	struct system_cmd c;

	buf_u8(storage, SYSTEM_CMD_RETAIN);
	buf_put(storage, r->payload, r->payload_len);
	if (system_cmd_decode(&c, storage->data, storage->len, NULL))
		return false;
	*out = c.retain;
	return out->op == (r->kind == RECORD_TRIM ? RETAIN_TRIM : RETAIN_DEAD) &&
	       out->end <= r->offset;
}

static int add_retention(struct missing_payloads *m, const struct record *r, struct err *e)
{
	struct buf command = BUF_INIT;
	struct cmd_retain c;
	int rv = 0;

	if (retention_record_decode(r, &command, &c)) {
		if (r->kind == RECORD_TRIM)
			m->trimmed = max_u64(m->trimmed, c.end);
		else
			rv = mark_authorized(m, &c, e);
	}
	buf_release(&command);
	return rv;
}

int missing_payloads_add(struct missing_payloads *m, const struct record *r, struct err *e)
{
	struct missing_summary unused;

	/* The account of an erasure is metadata, so it counts even if the record is redacted. */
	if (r->kind == RECORD_ERASE && r->key) {
		map_put(&m->erasures, r->key, (void *)(uintptr_t)(r->offset + 1));
		if (m->erasures.len == ERASURES_MAX && missing_payloads_settle(m, &unused, e))
			return e->code;
	}
	/* The signed flag is the reason: this shard never had the payload. */
	if (r->flags & RECORD_MOVED && r->flags & RECORD_MOVED_REDACTED)
		return 0;
	if (r->flags & RECORD_REDACTED)
		return add_redacted(m, r, e);
	if (r->kind == RECORD_TRIM || r->kind == RECORD_REDACT)
		return add_retention(m, r, e);
	return 0;
}

/* Keeps the unauthorized ones of the chunk's first *n entries, and sets *n to their number. */
static int filter_chunk(struct missing_payloads *m, unsigned *n, struct err *e)
{
	uint8_t window[WINDOW_BYTES];
	uint64_t position = 0;
	unsigned i, kept = 0;

	for (i = 0; i < *n; i++) {
		const struct entry *entry = &m->chunk[i];
		uint64_t bit = entry->offset - m->start;

		if (!i || bit / 8 - position >= sizeof window) {
			position = bit / 8;
			if (spill_read(m->bitmap, window, sizeof window, position, e))
				return e->code;
		}
		if (entry->offset >= m->trimmed && !bit_is_set(window, bit - 8 * position) &&
		    entry->offset + 1 >= (uintptr_t)map_get(&m->erasures, entry->key))
			m->chunk[kept++] = *entry;
	}
	*n = kept;
	return 0;
}

static int filter_list(struct missing_payloads *m, uint64_t *first, struct err *e)
{
	uint64_t total, i;

	if (flush_chunk(m, m->n_buffered, e))
		return e->code;
	total = m->listed;
	m->listed = 0;
	for (i = 0; i < total; i += CHUNK_ENTRIES) {
		unsigned n = (unsigned)min_u64(total - i, CHUNK_ENTRIES);

		if (spill_read(m->list, m->chunk, n * sizeof(struct entry),
			       i * sizeof(struct entry), e) ||
		    filter_chunk(m, &n, e))
			return e->code;
		if (n && !m->listed)
			*first = m->chunk[0].offset;
		if (flush_chunk(m, n, e))
			return e->code;
	}
	return 0;
}

int missing_payloads_settle(struct missing_payloads *m, struct missing_summary *out, struct err *e)
{
	*out = (struct missing_summary){ .trimmed = m->trimmed };
	if (m->bitmap >= 0 && filter_list(m, &out->first, e))
		return e->code;
	out->count = m->listed;
	map_release(&m->erasures);
	map_init(&m->erasures);
	return 0;
}
