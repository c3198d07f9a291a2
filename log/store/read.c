/* Reads a shard's records by offset, by account, or by key in either direction. Each frame comes
 * from the cache of decoded frames or from a single pread(). */
#include "base/alloc.h"
#include "base/bytes.h"
#include "base/minmax.h"
#include "log/store/frame_cache.h"
#include "log/store/index.h"
#include "log/store/segments.h"
#include "log/tier/cache.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define RECORD_COST 256 /* Fixed cost per record, in bytes; see store_read_cost(). */
#define LINKS_MAX 16384
#define LOAD_COST 16384 /* The same for a request to the device. */

uint64_t store_read_cost(const struct store *s)
{
	return s->stats.read_cost;
}

struct offset_range store_explain_failure(struct store *s, int status, struct err *e)
{
	if (status == ERR_AGAIN)
		return tier_cache_explain_miss(s->tier_cache, e);
	return store_check(s, NULL) ? (struct offset_range){ 0 } : s->reading;
}

static uint64_t frame_end(const struct segment *seg, const struct sindex *x, uint32_t i)
{
	return i + 1 < x->n_locations ? x->locations[i + 1].off : seg->bytes;
}

/* Decodes record i of a cached frame. */
static void decode_cached_record(const struct cached_frame *c, uint32_t i, struct record *r)
{
	struct frame_iter it = { .f = &c->f,
				 .start = c->raw.data,
				 .p = c->raw.data + c->slots[i].off,
				 .end = c->raw.data + c->raw.len,
				 .i = i };

	/* Cannot fail: the frame was validated when it entered the cache. */
	frame_next(&it, r);
}

static uint32_t frame_of(const struct sindex *x, uint64_t offset)
{
	uint32_t lo = 0;

	for (uint32_t hi = x->n_locations; hi - lo > 1;) {
		uint32_t mid = (lo + hi) / 2;

		if (x->locations[mid].base <= offset)
			lo = mid;
		else
			hi = mid;
	}
	return lo;
}

/* Finds the segment, its index and the number of the frame that hold a record. */
static int locate_record(struct store *s, uint64_t offset, struct segment **seg, struct sindex **x,
			 uint32_t *frame, struct err *e)
{
	int rv;

	*seg = offset < s->trim ? NULL : segment_by_offset(s, offset);
	if (!*seg) {
		err_set(e, ERR_TRUNCATED, "record %" PRIu64 " has been deleted by retention",
			offset);
		return ERR_TRUNCATED;
	}
	s->reading = (struct offset_range){ (*seg)->base, (*seg)->end };
	rv = segment_load_index(s, *seg, x, e);
	if (rv)
		return rv;
	*frame = frame_of(*x, offset);
	return 0;
}

int store_read(struct store *s, uint64_t from_offset, unsigned limit,
	       bool (*cb)(void *arg, const struct record *r), void *arg, struct err *e)
{
	const struct cached_frame *c;
	struct segment *seg;
	struct sindex *x;
	struct record r;

	while (limit && from_offset < s->meta.next_offset) {
		uint32_t lo, i;
		int rv = locate_record(s, from_offset, &seg, &x, &lo, e);

		if (rv)
			return rv;
		for (; lo < x->n_locations && limit; lo++) {
			const struct frame_location *p = &x->locations[lo];

			rv = segment_read_frame(s, seg, p, frame_end(seg, x, lo), &c, e);
			if (rv)
				return rv;
			if (from_offset < p->base || from_offset >= p->base + p->count)
				return err_set(e, ERR_CORRUPT,
					       "shard %u: the index of segment "
					       "%016" PRIx64 " has a gap",
					       s->cfg.shard, seg->base);
			for (i = (uint32_t)(from_offset - p->base); i < p->count && limit;
			     i++, limit--) {
				decode_cached_record(c, i, &r);
				from_offset++;
				if (!cb(arg, &r))
					return 0;
			}
		}
	}
	return 0;
}

/* ---- Bulk reads -------------------------------------------------------------------------- */

struct bulk_read {
	uint64_t next, end; /* The offsets that remain to be read. */
	struct buf *out;
	size_t full; /* The read ends when `out` has this length. */
};

/* Copies the wanted records of the next frame in `in`. Returns false if it is corrupt. */
static bool copy_frame(struct store *s, struct cursor *in, struct bulk_read *b)
{
	const uint8_t *header = in->p;
	struct frame_iter it;
	struct frame f;

	if (frame_decode_header(&f, header, cursor_left(in)) || !cursor_bytes(in, f.length) ||
	    b->next < f.base || b->next - f.base >= f.count || frame_unpack(&f, header, &s->raw))
		return false;
	frame_iter_init(&it, &f, &s->raw);
	while (f.base + it.i < b->next)
		if (!frame_copy_next(&it, NULL))
			return false;
	do {
		if (!frame_copy_next(&it, b->out))
			return false;
	} while (++b->next < min_u64(b->end, f.base + f.count) && b->out->len < b->full);
	return true;
}

int store_read_encoded(struct store *s, uint64_t from, uint64_t end, size_t max_bytes,
		       struct buf *out, uint32_t *count, struct err *e)
{
	struct bulk_read b = { from, end, out, out->len + max_bytes };
	struct segment *seg;
	struct sindex *x;
	struct cursor in;
	uint64_t start, stop;
	size_t n_read;
	uint32_t frame;
	int rv;

	*count = 0;
	if (from >= end)
		return 0;
	rv = locate_record(s, from, &seg, &x, &frame, e);
	if (rv)
		return rv;
	start = x->locations[frame].off;
	while (frame + 1 < x->n_locations && x->locations[frame + 1].base < end &&
	       frame_end(seg, x, frame + 1) - start <= max_bytes)
		frame++;
	stop = frame_end(seg, x, frame);
	in.bad = stop <= start || stop - start > max_bytes + 2 * FRAME_RAW_MAX;
	if (!in.bad) {
		buf_clear(&s->io);
		rv = segment_pread(s, seg, buf_extend(&s->io, stop - start), stop - start, start,
				   &n_read, e);
		if (rv)
			return rv;
		s->stats.read_cost += n_read;
		in = cursor_of(s->io.data, n_read);
		do
			in.bad |= !copy_frame(s, &in, &b);
		while (!in.bad && cursor_left(&in) && b.next < end && out->len < b.full);
	}
	if (in.bad) {
		const struct frame_location *p = &x->locations[frame_of(x, b.next)];

		s->reading = (struct offset_range){ p->base, p->base + p->count };
		return err_set(e, ERR_CORRUPT,
			       "shard %u: segment %016" PRIx64
			       " is corrupt at record offset %" PRIu64,
			       s->cfg.shard, seg->base, b.next);
	}
	*count = (uint32_t)(b.next - from);
	return 0;
}

/* ---- Searching by account ---------------------------------------------------------------- */

static bool has_tag(const struct sindex *x, uint64_t first, uint32_t count, uint32_t sender_tag)
{
	const uint8_t *tags = x->tags.data + first * sizeof(uint32_t);
	bool found = false;

	for (size_t i = 0; i < count; i++) {
		uint32_t tag = get_u32(tags + i * sizeof tag);

		found |= tag == sender_tag || tag == INDEX_TAG_TRIM;
	}
	return found;
}

struct account_search {
	uint64_t account, next, end;
	bool (*cb)(void *arg, const struct record *r);
	void *arg;
	bool stop;
};

static int search_frame(struct store *s, struct segment *seg, const struct sindex *x,
			uint32_t frame, struct account_search *a, struct err *e)
{
	const struct frame_location *p = &x->locations[frame];
	uint32_t sender_tag = index_tag_of_sender(a->account);
	const struct cached_frame *c;
	struct record r;
	int rv = segment_read_frame(s, seg, p, frame_end(seg, x, frame), &c, e);

	for (; !rv && !a->stop && a->next < min_u64(a->end, p->base + p->count); a->next++) {
		uint32_t i = (uint32_t)(a->next - p->base);

		if (c->slots[i].key != a->account &&
		    !has_tag(x, a->next - seg->base, 1, sender_tag))
			continue;
		decode_cached_record(c, i, &r);
		s->stats.read_cost += RECORD_COST + r.headers_len + r.payload_len;
		if (r.kind == RECORD_TRIM || (r.key == a->account && r.n) ||
		    (r.sender == a->account && index_tag(&r)))
			a->stop = !a->cb(a->arg, &r);
	}
	return rv;
}

int store_search_account(struct store *s, uint64_t account, uint64_t *next, uint64_t end,
			 bool (*cb)(void *arg, const struct record *r), void *arg, struct err *e)
{
	struct account_search a = { account, *next, end, cb, arg, false };
	uint64_t cost_limit = store_read_cost(s) + STORE_READ_COST_MAX;
	const struct key_index *inbox;
	uint32_t frame, at = 0;
	struct segment *seg;
	struct sindex *x;
	int rv;

	if (*next >= end)
		return 0;
	rv = locate_record(s, *next, &seg, &x, &frame, e);
	if (rv)
		return rv;
	inbox = map_get(&x->keys, account);
	for (; !rv && !a.stop && a.next < end && frame < x->n_locations; frame++) {
		const struct frame_location *p = &x->locations[frame];

		if (p->base < seg->base || a.next - p->base >= p->count ||
		    p->base + p->count > seg->end)
			return err_set(e, ERR_CORRUPT,
				       "shard %u: the index of segment %016" PRIx64 " has a gap",
				       s->cfg.shard, seg->base);
		while (inbox && at < inbox->n && inbox->frames[at] < frame)
			at++;
		if ((inbox && at < inbox->n && inbox->frames[at] == frame) ||
		    has_tag(x, p->base - seg->base, p->count, index_tag_of_sender(account)))
			rv = search_frame(s, seg, x, frame, &a, e);
		else
			a.next = min_u64(end, p->base + p->count);
		s->stats.read_cost += p->count * sizeof(uint32_t);
		a.stop |= store_read_cost(s) >= cost_limit;
	}
	if (rv == ERR_AGAIN && a.next > *next)
		rv = 0;
	*next = a.next;
	return rv;
}

/* ---- Reading by key ---------------------------------------------------------------------- */

/* Sets *start to the key's first sequence number in this log. Records with lower numbers are left
 * from an earlier stay of the key, and a rebuilt index can lead to them. */
static const uint8_t *key_row(struct store *s, uint64_t key, uint64_t *start)
{
	uint32_t len;
	const uint8_t *row = row_get_id(s, T_STORE_INBOX_INDEX, key, &len);

	*start = row && len >= 40 ? get_u64(row + 32) : 1;
	return row;
}

uint64_t store_key_last(struct store *s, uint64_t key)
{
	uint64_t start;
	const uint8_t *row = key_row(s, key, &start);

	return row ? get_u64(row) : 0;
}

bool store_key_is_empty(struct store *s, uint64_t key)
{
	uint64_t start;
	const uint8_t *row = key_row(s, key, &start);

	return !row || get_u64(row) < start || get_u64(row + 8) < s->inbox_start;
}

struct key_read {
	uint64_t key;
	uint64_t from;	      /* Reading forward: the next inbox sequence number. */
	uint64_t before;      /* Reading backward: the next inbox sequence number + 1. */
	uint64_t cost_before; /* store_read_cost() at the start */
	unsigned limit;
	size_t bytes_left;
	bool emitted, stop;
	bool (*cb)(void *arg, const struct record *r);
	void *arg;
};

static void emit_record(struct store *s, struct key_read *k, struct record *r)
{
	size_t bytes = (size_t)r->payload_len + r->headers_len;

	if (k->emitted && bytes > k->bytes_left) {
		k->stop = true;
		return;
	}
	k->bytes_left -= bytes < k->bytes_left ? bytes : k->bytes_left;
	k->emitted = true;
	if (r->flags & RECORD_MOVED) {
		r->offset = r->first_offset;
		r->lamport = r->first_lamport;
		r->time_ms = r->first_time_ms;
	}
	s->stats.read_cost += RECORD_COST + bytes;
	k->stop = !k->cb(k->arg, r) || !--k->limit ||
		  s->stats.read_cost - k->cost_before >= STORE_READ_COST_MAX;
}

static int index_mismatch_error(struct store *s, struct segment *seg, uint64_t n, struct err *e)
{
	return err_set(e, ERR_CORRUPT,
		       "shard %u: inbox sequence number %" PRIu64
		       " is not at its indexed location in segment %016" PRIx64,
		       s->cfg.shard, n, seg->base);
}

/* After frame `i` of a key was not in memory, starts to load the frames that the read needs next,
 * so that the device works on them in parallel. `step` is 1 or -1. */
static void read_ahead(struct store *s, struct segment *seg, const struct sindex *x,
		       const struct key_index *ki, uint32_t i, int step, unsigned limit)
{
	uint64_t first = ki->first_seqs[i], bytes = 0;
	size_t n_read;

	for (i += step; i < ki->n && bytes < STORE_READ_COST_MAX; i += step) {
		uint64_t off = x->locations[ki->frames[i]].off;
		uint64_t len = min_u64(frame_end(seg, x, ki->frames[i]) - off, FRAME_RAW_MAX);

		if ((ki->first_seqs[i] - first) * step >= limit)
			break;
		buf_clear(&s->io);
		segment_pread(s, seg, buf_extend(&s->io, len), len, off, &n_read, NULL);
		bytes += len + LOAD_COST;
	}
	s->stats.read_cost += bytes;
}

/* Emits the key's records in one segment, starting at sequence number k->from. */
static int read_segment(struct store *s, struct segment *seg, const struct sindex *x,
			const struct key_index *ki, struct key_read *k, struct err *e)
{
	const struct cached_frame *c;
	uint32_t lo = 0, hi, i;
	struct record r;

	for (hi = ki->n; hi - lo > 1;) {
		uint32_t mid = (lo + hi) / 2;

		if (ki->first_seqs[mid] <= k->from)
			lo = mid;
		else
			hi = mid;
	}
	for (; lo < ki->n && !k->stop; lo++) {
		uint32_t at = ki->frames[lo];
		int rv = segment_read_frame(s, seg, &x->locations[at], frame_end(seg, x, at), &c,
					    e);

		if (rv == ERR_AGAIN)
			read_ahead(s, seg, x, ki, lo, 1, k->limit);
		if (rv)
			return rv;
		for (i = 0; i < c->f.count && !k->stop; i++) {
			if (c->slots[i].key != k->key)
				continue;
			decode_cached_record(c, i, &r);
			if (!r.n || r.n < k->from)
				continue;
			if (r.n != k->from)
				return index_mismatch_error(s, seg, k->from, e);
			k->from++;
			emit_record(s, k, &r);
		}
	}
	return 0;
}

/* Returns the key's first readable sequence number in a segment, or 0 if there is none. The
 * inbox start always lies on a frame boundary. */
static uint64_t first_retained_seq(const struct store *s, const struct segment *seg,
				   const struct sindex *x, const struct key_index *ki)
{
	uint32_t i;

	if (seg->base >= s->inbox_start)
		return ki->first_n;
	for (i = 0; i < ki->n; i++)
		if (x->locations[ki->frames[i]].base >= s->inbox_start)
			return ki->first_seqs[i];
	return 0;
}

/* The place of a segment in the chain of a key's segments. */
struct key_link {
	uint64_t key, base;
	uint64_t first; /* See first_retained_seq(). */
	uint64_t prev;	/* The base of the next segment to visit. */
};

void segment_links_clear(struct store *s)
{
	MAP_FOREACH(slot, &s->links)
		free(slot->val);
	map_release(&s->links);
	map_init(&s->links);
}

/* The links of remote segments are remembered. Otherwise a walk that needs more indexes than the
 * caches hold would start over forever. */
static int follow_link(struct store *s, struct segment *seg, uint64_t key, struct key_link *out,
		       struct err *e)
{
	bool remember = seg->remote && seg->base >= s->inbox_start;
	uint64_t id = xxh3((uint64_t[]){ key, seg->base }, 16);
	const struct key_link *known = remember ? map_get(&s->links, id) : NULL;
	const struct key_index *ki;
	struct sindex *x;
	int rv;

	if (known && known->key == key && known->base == seg->base) {
		*out = *known;
		return 0;
	}
	rv = segment_load_index(s, seg, &x, e);
	if (rv)
		return rv;
	ki = map_get(&x->keys, key);
	/* A rebuilt index may link to a segment that does not contain the key. */
	*out = (struct key_link){ key, seg->base, ki ? first_retained_seq(s, seg, x, ki) : 0,
				  ki		? ki->prev :
				  seg > s->segs ? seg[-1].base :
						  KEY_INDEX_NO_PREV };
	if (remember && s->links.len == LINKS_MAX)
		segment_links_clear(s);
	if (remember)
		free(map_put(&s->links, id, memcpy(xmalloc(sizeof *out), out, sizeof *out)));
	return 0;
}

/* Returns the segment at `base`, unless its records have left the inboxes. */
static struct segment *inbox_segment(struct store *s, uint64_t base)
{
	struct segment *seg = segment_by_base(s, base);

	return seg && seg->end > s->inbox_start ? seg : NULL;
}

/* Finds the segment that holds sequence number n of a key, following the links back from its
 * newest segment. */
static int find_segment(struct store *s, uint64_t key, uint64_t n, struct segment **out,
			struct sindex **x, struct key_index **ki, struct err *e)
{
	uint64_t start;
	const uint8_t *row = key_row(s, key, &start);
	struct key_link link = { .prev = row && n >= start ? get_u64(row + 16) :
							     KEY_INDEX_NO_PREV };
	int rv = 0;

	while (!rv && (!link.first || link.first > n)) {
		*out = inbox_segment(s, link.prev);
		rv = *out ? follow_link(s, *out, key, &link, e) : ERR_TRUNCATED;
	}
	if (!rv)
		rv = segment_load_index(s, *out, x, e);
	*ki = rv ? NULL : map_get(&(*x)->keys, key);
	return rv || *ki ? rv : index_mismatch_error(s, *out, n, e);
}

int store_key_oldest(struct store *s, uint64_t key, uint64_t from, uint64_t *oldest, struct err *e)
{
	uint64_t start;
	const uint8_t *row = key_row(s, key, &start);
	struct key_link link;
	struct segment *seg;

	*oldest = start;
	if (!row || !s->inbox_start)
		return 0;
	*oldest = get_u64(row) + 1;
	link.prev = get_u64(row + 8) < s->inbox_start ? KEY_INDEX_NO_PREV : get_u64(row + 16);
	while (*oldest > max_u64(from, start) && (seg = inbox_segment(s, link.prev))) {
		int rv = follow_link(s, seg, key, &link, e);

		if (rv)
			return rv;
		if (link.first)
			*oldest = link.first;
	}
	return 0;
}

int store_key_oldest_local(struct store *s, uint64_t key, uint64_t from, uint64_t *oldest,
			   struct err *e)
{
	struct tier_cache *cache = s->tier_cache;
	int rv;

	s->tier_cache = NULL;
	rv = store_key_oldest(s, key, from, oldest, e);
	s->tier_cache = cache;
	if (rv != ERR_UNAVAILABLE)
		return rv;
	*oldest = 1;
	return 0;
}

static int missing_record_error(struct store *s, uint64_t key, uint64_t from, uint64_t *oldest,
				struct err *e)
{
	int rv = store_key_oldest(s, key, from, oldest, e);

	if (!rv && *oldest <= from) /* Trimming does not explain the gap. */
		return err_set(e, ERR_CORRUPT,
			       "shard %u: inbox sequence number %" PRIu64 " is missing",
			       s->cfg.shard, from);
	return rv ? rv :
		    err_set(e, ERR_TRUNCATED,
			    "inbox records before sequence number %" PRIu64
			    " have been deleted by retention",
			    *oldest);
}

int store_read_key(struct store *s, uint64_t key, uint64_t from, unsigned limit, size_t max_bytes,
		   bool (*cb)(void *arg, const struct record *r), void *arg, uint64_t *oldest,
		   struct err *e)
{
	struct key_read k = { .key = key,
			      .from = from ? from : 1,
			      .limit = limit,
			      .bytes_left = max_bytes,
			      .cb = cb,
			      .arg = arg,
			      .cost_before = store_read_cost(s) };
	uint64_t last = store_key_last(s, key);

	*oldest = 1;
	while (limit && !k.stop && k.from <= last) {
		struct segment *seg;
		struct sindex *x;
		struct key_index *ki;
		uint64_t before = k.from;
		int rv = find_segment(s, key, k.from, &seg, &x, &ki, e);

		if (rv == ERR_TRUNCATED)
			return missing_record_error(s, key, k.from, oldest, e);
		if (!rv)
			rv = read_segment(s, seg, x, ki, &k, e);
		if (rv)
			return rv;
		if (k.from == before && !k.stop)
			return index_mismatch_error(s, seg, k.from, e);
	}
	return 0;
}

/* Emits the key's records in one frame, newest first. */
static int read_frame_backwards(struct store *s, struct segment *seg, const struct sindex *x,
				uint32_t at, struct key_read *k, struct err *e)
{
	const struct cached_frame *c;
	struct record r;
	uint32_t i;
	int rv = segment_read_frame(s, seg, &x->locations[at], frame_end(seg, x, at), &c, e);

	if (rv)
		return rv;
	for (i = c->f.count; i-- > 0 && !k->stop;) {
		if (c->slots[i].key != k->key)
			continue;
		decode_cached_record(c, i, &r);
		if (!r.n || r.n >= k->before)
			continue;
		if (r.n != k->before - 1)
			return index_mismatch_error(s, seg, k->before - 1, e);
		k->before--;
		emit_record(s, k, &r);
	}
	return 0;
}

int store_read_key_back(struct store *s, uint64_t key, uint64_t before, unsigned limit,
			size_t max_bytes, bool (*cb)(void *arg, const struct record *r), void *arg,
			uint64_t *oldest, struct err *e)
{
	uint64_t last = store_key_last(s, key);
	struct key_read k = { .key = key,
			      .limit = limit,
			      .bytes_left = max_bytes,
			      .cb = cb,
			      .arg = arg,
			      .cost_before = store_read_cost(s) };

	*oldest = 1;
	k.before = before && before <= last ? before : last + 1;
	while (limit && !k.stop && k.before > 1) {
		struct segment *seg;
		struct sindex *x;
		struct key_index *ki;
		uint64_t start = k.before;
		uint32_t i;
		int rv = find_segment(s, key, k.before - 1, &seg, &x, &ki, e);

		if (rv == ERR_TRUNCATED)
			return missing_record_error(s, key, k.before - 1, oldest, e);
		for (i = rv ? 0 : ki->n; i-- > 0 && !k.stop && !rv;) {
			if (x->locations[ki->frames[i]].base < s->inbox_start)
				break;
			if (ki->first_seqs[i] < k.before)
				rv = read_frame_backwards(s, seg, x, ki->frames[i], &k, e);
			if (rv == ERR_AGAIN)
				read_ahead(s, seg, x, ki, i, -1, k.limit);
		}
		if (rv)
			return rv;
		if (k.before == start && !k.stop)
			return index_mismatch_error(s, seg, start - 1, e);
	}
	return 0;
}
