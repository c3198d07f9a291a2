/* Encodes and decodes progress.meta, and compares a disk's history with what a peer remembers. */
#include "log/meta/progress_meta.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "log/checked_header.h"
#include "log/mirrored_file.h"

#include <stdlib.h>
#include <string.h>

#define SIZE_STEP 4096u /* The file grows in steps, so that most saves need no new disk space. */

static_assert(sizeof(struct progress_meta) + 2 * SIZE_STEP <= MIRRORED_SIZE_MAX,
	      "the file must fit in a struct mirrored_file");

static const struct checked_format format = { "QUIPUPG1", "progress.meta file", 2 };

/* ---- Histories --------------------------------------------------------------------------- */

bool disk_history_contains(const struct disk_history *h, uint64_t position,
			   const struct disk_point *point)
{
	uint64_t age = h->starts - point->start;

	if (h->generation != point->generation)
		return h->generation > point->generation;
	if (point->start > h->starts)
		return false;
	if (!point->start || age >= PROGRESS_STARTS_MAX)
		return true;
	return h->start[age].nonce == point->nonce &&
	       point->position <= (age ? h->start[age - 1].position : position);
}

void disk_history_add_start(struct disk_history *h, uint64_t nonce, uint64_t position)
{
	memmove(h->start + 1, h->start, sizeof h->start - sizeof h->start[0]);
	h->start[0].nonce = nonce;
	h->start[0].position = position;
	h->starts++;
}

void disk_history_put(struct buf *out, const struct disk_history *h)
{
	buf_u64(out, h->generation);
	buf_u64(out, h->starts);
	for (unsigned i = 0; i < PROGRESS_STARTS_MAX; i++) {
		buf_u64(out, h->start[i].nonce);
		buf_u64(out, h->start[i].position);
	}
}

void disk_history_get(struct disk_history *h, struct cursor *c)
{
	h->generation = cursor_u64(c);
	h->starts = cursor_u64(c);
	for (unsigned i = 0; i < PROGRESS_STARTS_MAX; i++) {
		h->start[i].nonce = cursor_u64(c);
		h->start[i].position = cursor_u64(c);
	}
}

/* ---- The file ---------------------------------------------------------------------------- */

void progress_meta_encode(const struct progress_meta *m, struct buf *out)
{
	uint32_t shards = SHARDS_MAX, size;
	struct buf body = BUF_INIT;

	buf_u64(&body, m->seq);
	disk_history_put(&body, &m->history);
	while (shards && !m->committed[shards - 1].index && !m->suspect[shards - 1].index)
		shards--;
	buf_u32(&body, shards);
	for (uint32_t i = 0; i < shards; i++) {
		buf_u64(&body, m->committed[i].index);
		buf_u64(&body, m->committed[i].term);
		buf_u64(&body, m->suspect[i].index);
		buf_u64(&body, m->suspect[i].term);
	}
	for (uint16_t id = 1; id < NODE_ID_LIMIT; id++) {
		const struct disk_point *point = &m->peers[id];

		if (!point->start)
			continue;
		buf_u16(&body, id);
		buf_put(&body, point->disk_id, sizeof point->disk_id);
		buf_u64(&body, point->generation);
		buf_u64(&body, point->start);
		buf_u64(&body, point->nonce);
		buf_u64(&body, point->position);
	}
	buf_u16(&body, 0);
	size = (uint32_t)(CHECKED_HEADER + body.len + 8 + SIZE_STEP - 1) / SIZE_STEP * SIZE_STEP;
	buf_clear(out);
	checked_encode(&format, buf_extend(out, size), size, body.data, body.len);
	buf_release(&body);
}

static void decode_point(struct disk_point *point, struct cursor *c)
{
	const uint8_t *disk_id = cursor_bytes(c, sizeof point->disk_id);

	if (disk_id)
		memcpy(point->disk_id, disk_id, sizeof point->disk_id);
	point->generation = cursor_u64(c);
	point->start = cursor_u64(c);
	point->nonce = cursor_u64(c);
	point->position = cursor_u64(c);
}

int progress_meta_decode(struct progress_meta *m, const uint8_t *p, size_t n, struct err *e)
{
	int rv = checked_header_verify(&format, p, n, n < SIZE_STEP ? SIZE_STEP : n, e);
	struct cursor c;
	uint32_t shards;
	uint16_t id;

	memset(m, 0, sizeof *m);
	if (rv)
		return rv;
	c = cursor_of(p + CHECKED_HEADER, n - CHECKED_HEADER - 8);
	m->seq = cursor_u64(&c);
	disk_history_get(&m->history, &c);
	shards = cursor_u32(&c);
	for (uint32_t i = 0; i < shards && i < SHARDS_MAX; i++) {
		m->committed[i].index = cursor_u64(&c);
		m->committed[i].term = cursor_u64(&c);
		m->suspect[i].index = cursor_u64(&c);
		m->suspect[i].term = cursor_u64(&c);
	}
	while ((id = cursor_u16(&c)) != 0 && id < NODE_ID_LIMIT)
		decode_point(&m->peers[id], &c);
	if (c.bad || id || shards > SHARDS_MAX)
		return err_set(e, ERR_FORMAT, "invalid list of shards or peers");
	return 0;
}

static int validate_copy(const uint8_t *p, size_t n, uint64_t *seq, struct err *e)
{
	struct progress_meta *m = xmalloc(sizeof *m);
	int rv = progress_meta_decode(m, p, n, e);

	*seq = m->seq;
	free(m);
	return rv;
}

const struct mirrored_format progress_meta_format = { { "progress.meta", "progress.meta.2" },
						      0,
						      validate_copy };

int progress_meta_load(struct disk *disk, struct progress_meta *m, struct err *e)
{
	struct mirrored_file file;
	const uint8_t *stored;
	int rv = mirrored_read(&file, &progress_meta_format, disk, e);

	memset(m, 0, sizeof *m);
	if (rv || file.best < 0)
		return rv;
	stored = mirrored_contents(&file);
	AZ(progress_meta_decode(m, stored, get_u32(stored + 12), e));
	/* The next save overwrites the first copy, so the second must not be the older one. */
	return mirrored_repair(&file, e);
}
