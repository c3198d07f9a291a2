/* Dumps segment files and their indexes, verifying checksums and the hash chain. */
#include "log/segment/frame.h"
#include "log/segment/segment.h"
#include "tools/quipu-dump/dump.h"

#include <stdlib.h>
#include <string.h>

#define SEGMENT_FILE_MAX (5ull << 30)

static void out_record(struct dump *d, const char *file, uint64_t at, const struct record *r)
{
	out_begin(d, "record", file, at);
	out_uint(d, "offset", r->offset);
	out_string(d, "kind", record_kind_name(r->kind));
	out_uint(d, "class", r->cls);
	out_uint(d, "flags", r->msg_flags);
	out_uint(d, "time_ms", r->time_ms);
	out_uint(d, "stamp", r->lamport);
	out_id(d, "key", r->key);
	out_uint(d, "n", r->n);
	out_id(d, "sender", r->sender);
	out_uint(d, "device", r->device);
	out_uint(d, "seq", r->seq);
	out_uint(d, "after", r->after);
	out_uint(d, "part", r->part);
	out_hex(d, "mid", r->mid, 16);
	if (r->flags & RECORD_HAS_SOURCE) {
		out_uint(d, "source_shard", r->source_shard);
		out_uint(d, "source_offset", r->source_offset);
		out_uint(d, "source_lamport", r->source_lamport);
	}
	if (r->flags & RECORD_MOVED) {
		out_uint(d, "first_shard", r->first_shard);
		out_uint(d, "first_offset", r->first_offset);
		out_uint(d, "first_lamport", r->first_lamport);
		out_uint(d, "first_time_ms", r->first_time_ms);
	}
	out_uint(d, "headers_len", r->headers_len);
	if (r->flags & RECORD_REDACTED) {
		out_uint(d, "redacted", 1);
		out_hex(d, "content", r->content_hash, 32);
		out_end(d);
		return;
	}
	out_uint(d, "payload_len", r->payload_len);
	if (d->payload)
		out_hex(d, "payload", r->payload, r->payload_len);
	out_end(d);
}

struct walk {
	struct dump *d;
	const char *path;
	uint8_t chain[32]; /* hash chain value after the previous frame */
	bool chained;	   /* false if corruption has made `chain` unknown */
	uint64_t next;	   /* expected offset of the next record */
	uint64_t frames, records;
	struct buf raw; /* the current frame's decompressed body */
};

/* Prints and verifies one frame and its records. `p` points to the complete frame. */
static void dump_frame(struct walk *w, uint64_t at, const uint8_t *p, const struct frame *f)
{
	struct dump *d = w->d;
	struct frame_iter it;
	struct record r;
	int rv;

	w->frames++;
	if (!d->quiet) {
		out_begin(d, "frame", w->path, at);
		out_uint(d, "len", f->length);
		out_uint(d, "term", f->term);
		out_uint(d, "index", f->index);
		out_uint(d, "base", f->base);
		out_uint(d, "records", f->count);
		out_uint(d, "raw", f->raw_len);
		out_string(d, "codec", f->flags & FRAME_LZ4 ? "lz4" : "raw");
		if (f->flags & FRAME_HAS_REDACTED)
			out_uint(d, "redacted", 1);
		out_hex(d, "root", f->root, 32);
		out_hex(d, "chain", f->chain, 32);
		out_end(d);
	}
	if (w->chained && !frame_verify_chain(p, w->chain))
		out_corruption(d, w->path, at, "the hash chain is broken at this frame");
	if (f->base != w->next)
		out_corruption(d, w->path, at, "records are missing before this frame");
	memcpy(w->chain, f->chain, 32);
	w->chained = true;
	w->next = f->base + f->count;
	if (frame_unpack(f, p, &w->raw)) {
		out_corruption(d, w->path, at, "the body's checksum does not match");
		return;
	}
	frame_iter_init(&it, f, &w->raw);
	while ((rv = frame_next(&it, &r)) == 1) {
		w->records++;
		if (!d->quiet)
			out_record(d, w->path, at, &r);
	}
	if (rv)
		out_corruption(d, w->path, at, "the frame contains a malformed record");
}

static void dump_footer(struct walk *w, uint64_t at, const uint8_t *p)
{
	struct segment_footer f;
	struct err e;

	if (segment_footer_decode(&f, p, &e)) {
		out_corruption(w->d, w->path, at, e.msg);
		return;
	}
	if (!w->d->quiet) {
		out_begin(w->d, "footer", w->path, at);
		out_uint(w->d, "number", f.number);
		out_uint(w->d, "base", f.base);
		out_uint(w->d, "end", f.end);
		out_uint(w->d, "frames", f.frames);
		out_uint(w->d, "logical", f.raw_bytes);
		out_uint(w->d, "stamp", f.lamport);
		out_hex(w->d, "chain", f.chain, 32);
		out_hex(w->d, "root", f.root, 32);
		out_id(w->d, "index_sum", f.index_checksum);
		out_end(w->d);
	}
	if (f.bytes != at || f.end != w->next)
		out_corruption(w->d, w->path, at,
			       "the footer's size or end offset does not match the frames");
	if (w->chained && memcmp(f.chain, w->chain, 32))
		out_corruption(w->d, w->path, at,
			       "the footer's hash does not match the hash chain");
}

/* Frames are 8-byte aligned, so the scan can resume at the next valid header after corruption. */
static void dump_frames(struct walk *w, const uint8_t *p, size_t n)
{
	uint64_t at = SEGMENT_HEADER;
	bool resyncing = false;

	while (at + FRAME_HEADER <= n) {
		struct frame f;

		if (n - at >= SEGMENT_FOOTER && !memcmp(p + at, "QUIPUSF1", 8)) {
			dump_footer(w, at, p + at);
			return;
		}
		if (!frame_decode_header(&f, p + at, n - at) && f.length <= n - at) {
			dump_frame(w, at, p + at, &f);
			at += f.length;
			resyncing = false;
			continue;
		}
		if (!resyncing) {
			uint64_t k;

			/* A crash can leave a torn write at the end of an open segment. Invalid
			 * bytes count as corruption only if a valid frame follows. */
			for (k = at + 8; k + FRAME_HEADER <= n; k += 8)
				if (!frame_decode_header(&f, p + k, n - k))
					break;
			if (k + FRAME_HEADER > n)
				return;
			out_corruption(w->d, w->path, at,
				       "invalid frame header before a later valid frame");
			w->chained = false;
		}
		resyncing = true;
		at += 8;
	}
}

int dump_segment(struct dump *d, const char *path, struct err *e)
{
	struct walk w = { .d = d, .path = path };
	struct segment_header h;
	uint8_t *p;
	size_t n;
	int rv = dump_read(d, path, SEGMENT_FILE_MAX, &p, &n, e);

	if (rv)
		return rv;
	if (n < SEGMENT_HEADER) {
		out_corruption(d, path, 0, "the file is shorter than a segment header");
		free(p);
		return 0;
	}
	rv = segment_header_decode(&h, p, e);
	if (rv) {
		out_corruption(d, path, 0, e->msg);
	} else {
		if (!d->quiet) {
			out_begin(d, "segment", path, 0);
			out_hex(d, "cluster", h.cluster_id, 16);
			out_uint(d, "shard", h.shard);
			out_uint(d, "generation", h.generation);
			out_uint(d, "number", h.number);
			out_uint(d, "base", h.base);
			out_uint(d, "clock", h.clock);
			out_uint(d, "index", h.index);
			out_uint(d, "term", h.term);
			out_hex(d, "chain", h.chain, 32);
			out_end(d);
		}
		memcpy(w.chain, h.chain, 32);
		w.chained = true;
		w.next = h.base;
	}
	if (rv != ERR_VERSION)
		dump_frames(&w, p, n);
	out_begin(d, "total", path, n);
	out_uint(d, "frames", w.frames);
	out_uint(d, "records", w.records);
	out_end(d);
	buf_release(&w.raw);
	free(p);
	return 0;
}

int dump_index(struct dump *d, const char *path, struct err *e)
{
	struct index_reader r;
	struct key_index k = { 0 };
	const uint8_t *f;
	uint8_t *p;
	size_t n;
	uint32_t i;
	int rv = dump_read(d, path, 1u << 30, &p, &n, e);

	if (rv)
		return rv;
	rv = index_open(&r, p, n, e);
	if (rv) {
		out_corruption(d, path, 0, e->msg);
		free(p);
		return 0;
	}
	out_begin(d, "index", path, 0);
	out_uint(d, "shard", r.shard);
	out_uint(d, "base", r.base);
	out_uint(d, "end", r.end);
	out_uint(d, "frames", r.n_locations);
	out_uint(d, "keys", r.n_keys);
	out_end(d);
	for (i = 0; i < r.n_locations && !d->quiet; i++) {
		struct frame_location location;

		location = r.locations[i];
		out_begin(d, "position", path, i);
		out_uint(d, "base", location.base);
		out_uint(d, "off", location.off);
		out_uint(d, "records", location.count);
		out_end(d);
	}
	while ((rv = index_next_key(&r, &k, &f)) == 1) {
		if (d->quiet)
			continue;
		out_begin(d, "key", path, (uint64_t)(f - p));
		out_id(d, "key", k.key);
		out_uint(d, "first_n", k.first_n);
		out_uint(d, "last_n", k.last_n);
		if (k.prev != KEY_INDEX_NO_PREV)
			out_id(d, "prev", k.prev);
		out_uint(d, "frames", k.n);
		out_end(d);
	}
	if (rv)
		out_corruption(d, path, (uint64_t)(r.p - p),
			       "the index contains a malformed key entry");
	free(p);
	return 0;
}
