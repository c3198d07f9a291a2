/* Encodes and decodes frames, the units in which a shard's log records are stored in segment files.
 * A frame holds the records that one Raft entry produced. This file also computes the Merkle tree
 * over the records (RFC 6962) and the hash chain across frames, which detect tampering. */
#include "log/segment/frame.h"
#include "base/assert.h"
#include "base/crypto/sha256_batch.h"
#include "base/cursor.h"
#include "base/minmax.h"

#include <lz4.h>

/* The canonical part of a record survives redaction. The full encoding is:
 *
 *   length     u32
 *   canonical  kind u8, flags u8, class u8, part u8, time varint, Lamport timestamp varint,
 *              key u64, n varint, sender u64, device varint, seq varint, after varint,
 *              message ID[16], message flags varint, TTL varint, optional source shard, offset
 *              and Lamport varints, optional first shard, offset, Lamport and time varints,
 *              length-prefixed headers
 *   content    nonce[16] and length-prefixed payload, or their SHA-256 if redacted
 *
 * The Merkle leaf is the hash of the entry (see encode_entry()), which redaction does not change.
 * The content hash is SHA-256(nonce | payload). */
#define METADATA_MAX 176 /* The canonical part without the bytes of the headers. */
#define HIDDEN_MAX 20
#define CHUNK_LEAVES 64 /* Leaves that extend a tree together. */

static uint8_t *put_varint(uint8_t *p, uint64_t v)
{
	for (; v >= 0x80; v >>= 7)
		*p++ = (uint8_t)(v | 0x80);
	*p++ = (uint8_t)v;
	return p;
}

/* Writes the canonical part up to the length of the headers, and returns its size. `hide` leaves
 * the fields empty that encode_entry() hides. */
static size_t encode_metadata(uint8_t *out, const struct record *r, bool hide)
{
	uint8_t *p = out;

	*p++ = r->kind;
	*p++ = r->flags & ~RECORD_REDACTED;
	*p++ = r->cls;
	*p++ = r->part;
	p = put_varint(p, r->time_ms);
	p = put_varint(p, r->lamport);
	put_u64(p, r->key);
	p = put_varint(p + 8, hide ? 0 : r->n);
	put_u64(p, r->sender);
	p = put_varint(p + 8, r->device);
	p = put_varint(p, r->seq);
	p = put_varint(p, r->after);
	memcpy(p, r->mid, 16);
	p = put_varint(p + 16, hide ? 0 : r->msg_flags);
	p = put_varint(p, r->ttl);
	if (r->flags & RECORD_HAS_SOURCE) {
		p = put_varint(p, r->source_shard);
		p = put_varint(p, r->source_offset);
		p = put_varint(p, r->source_lamport);
	}
	if (r->flags & RECORD_MOVED) {
		p = put_varint(p, r->first_shard);
		p = put_varint(p, r->first_offset);
		p = put_varint(p, r->first_lamport);
		p = put_varint(p, r->first_time_ms);
	}
	return (size_t)(put_varint(p, hide ? 0 : r->headers_len) - out);
}

void record_content_hash(const struct record *r, uint8_t out[SHA256_LEN])
{
	struct hash_part content[] = { { r->nonce, 16 }, { r->payload, r->payload_len } };

	if (r->flags & RECORD_REDACTED)
		memcpy(out, r->content_hash, SHA256_LEN);
	else
		sha256_parts(content, 2, out);
}

void record_encode(struct buf *out, const struct record *r)
{
	size_t at = out->len, n = encode_metadata(buf_reserve(out, 4 + METADATA_MAX) + 4, r, false);

	out->len += 4 + n;
	buf_put(out, r->headers, r->headers_len);
	if (r->flags & RECORD_REDACTED) {
		out->data[at + 5] |= RECORD_REDACTED;
		buf_put(out, r->content_hash, SHA256_LEN);
	} else {
		buf_put(out, r->nonce, 16);
		buf_lv(out, r->payload, r->payload_len);
	}
	put_u32(out->data + at, (uint32_t)(out->len - at - 4));
}

/* Writes the hidden numbers of a record (see encode_entry()), and returns their size. */
static size_t encode_hidden(uint8_t out[HIDDEN_MAX], const struct record *r)
{
	return (size_t)(put_varint(put_varint(out, r->n), r->msg_flags) - out);
}

/* Writes the entry of a record, at most METADATA_MAX + SHA256_LEN bytes, and returns its
 * size. A sender can obtain the entry, and must not learn from it whether the recipient has blocked
 * or accepted the sender, or how many messages the recipient receives. The fields that show this
 * are therefore empty in the entry, and are hashed with the content hash, which no client knows:
 *
 *   entry = canonical with n = 0, message flags = 0 and no headers
 *           | SHA-256(content hash | n varint | message flags varint | headers) */
static size_t encode_entry(uint8_t *out, const struct record *r, const uint8_t content[SHA256_LEN])
{
	uint8_t hidden[HIDDEN_MAX];
	struct hash_part parts[] = { { content, SHA256_LEN },
				     { hidden, encode_hidden(hidden, r) },
				     { r->headers, r->headers_len } };
	size_t n = encode_metadata(out, r, true);

	sha256_parts(parts, 3, out + n);
	return n + SHA256_LEN;
}

void record_put_entry(struct buf *out, const struct record *r)
{
	uint8_t content[SHA256_LEN], *entry = buf_reserve(out, METADATA_MAX + SHA256_LEN);

	record_content_hash(r, content);
	out->len += encode_entry(entry, r, content);
}

void record_leaf_hash(const struct record *r, uint8_t out[SHA256_LEN])
{
	uint8_t content[SHA256_LEN], leaf[1 + METADATA_MAX + SHA256_LEN];

	record_content_hash(r, content);
	leaf[0] = 0;
	sha256(leaf, 1 + encode_entry(leaf + 1, r, content), out);
}

/* ---- Frame bodies ------------------------------------------------------------------------ */

/* A body stores the copies of a group message once. Each further copy is a reference:
 *
 *   REFERENCE_BIT | the position of a full record in the body (u32),
 *   key u64, n varint, message flags varint, increase of the Lamport timestamp varint,
 *   and if moved, the increases of the first offset and of the first Lamport timestamp (varints)
 *
 * All other fields are those of the full record. A reference is a record like any other, with its
 * own offset and Merkle leaf. */
#define REFERENCE_BIT (1u << 31)
#define DIFFERENCE_MAX 56
/* A message's copies differ in whether they have its body, and in whether they are redacted. */
#define SMALL_VARIANTS 4

/* The full records to which a copy can refer. The last element is the latest large copy, so that
 * no sequence of small ones can displace it. */
struct variants {
	struct variant {
		const struct record *record;
		uint32_t position;
	} at[SMALL_VARIANTS + 1];
	unsigned n_small; /* stored so far */
};

static bool same_bytes(const void *a, const void *b, size_t len)
{
	return a == b || !len || !memcmp(a, b, len);
}

static bool same_source(const struct record *a, const struct record *b)
{
	return a->source_shard == b->source_shard && a->source_offset == b->source_offset &&
	       a->source_lamport == b->source_lamport;
}

static bool same_content(const struct record *a, const struct record *b)
{
	if (a->flags & RECORD_REDACTED)
		return same_bytes(a->content_hash, b->content_hash, SHA256_LEN);
	return !memcmp(a->nonce, b->nonce, sizeof a->nonce) && a->payload_len == b->payload_len &&
	       same_bytes(a->payload, b->payload, a->payload_len);
}

static bool same_first_append(const struct record *a, const struct record *b)
{
	return !(a->flags & RECORD_MOVED) ||
	       (a->first_shard == b->first_shard && a->first_time_ms == b->first_time_ms);
}

bool record_can_refer_to(const struct record *r, const struct record *full)
{
	return r->flags & RECORD_HAS_SOURCE && r->flags == full->flags && same_source(r, full) &&
	       same_first_append(r, full) && r->kind == full->kind && r->cls == full->cls &&
	       r->part == full->part && r->time_ms == full->time_ms && r->sender == full->sender &&
	       r->device == full->device && r->seq == full->seq && r->after == full->after &&
	       r->ttl == full->ttl && !memcmp(r->mid, full->mid, sizeof r->mid) &&
	       r->headers_len == full->headers_len &&
	       same_bytes(r->headers, full->headers, r->headers_len) && same_content(r, full);
}

/* Returns the full record to which `r` can refer. Otherwise returns NULL, and the caller stores `r`
 * in full at `position`. */
static const struct variant *find_variant(struct variants *v, const struct record *r,
					  size_t position)
{
	if (!(r->flags & RECORD_HAS_SOURCE))
		return NULL;
	for (unsigned i = 0; i <= SMALL_VARIANTS; i++)
		if (v->at[i].record && record_can_refer_to(r, v->at[i].record))
			return &v->at[i];
	v->at[record_is_large_copy(r) ? SMALL_VARIANTS : v->n_small++ % SMALL_VARIANTS] =
		(struct variant){ r, (uint32_t)position };
	return NULL;
}

void record_put_difference(struct buf *out, const struct record *r, const struct record *full)
{
	uint8_t *p = buf_reserve(out, DIFFERENCE_MAX);

	put_u64(p, r->key);
	p = put_varint(put_varint(p + 8, r->n), r->msg_flags);
	p = put_varint(p, r->lamport - full->lamport);
	if (r->flags & RECORD_MOVED) {
		p = put_varint(p, r->first_offset - full->first_offset);
		p = put_varint(p, r->first_lamport - full->first_lamport);
	}
	out->len = (size_t)(p - out->data);
}

void record_apply_difference(struct record *r, struct cursor *in)
{
	r->key = cursor_u64(in);
	r->n = cursor_varint(in);
	r->msg_flags = cursor_varint32(in);
	r->lamport += cursor_varint(in);
	if (r->flags & RECORD_MOVED) {
		r->first_offset += cursor_varint(in);
		r->first_lamport += cursor_varint(in);
	}
}

/* Encodes the records, and computes their content hashes. */
static void put_records(struct buf *raw, struct sha256_batch *batch, const struct record *recs,
			unsigned n, tlog_hash *hashes)
{
	struct variants variants = { .n_small = 0 };

	for (unsigned i = 0; i < n; i++) {
		const struct record *r = &recs[i];
		const struct variant *full = find_variant(&variants, r, raw->len);
		struct hash_part parts[] = { { r->nonce, 16 }, { r->payload, r->payload_len } };

		if (full) {
			sha256_batch_flush(batch);
			memcpy(hashes[i], hashes[full->record - recs], SHA256_LEN);
			buf_u32(raw, REFERENCE_BIT | full->position);
			record_put_difference(raw, r, full->record);
			continue;
		}
		if (r->flags & RECORD_REDACTED)
			memcpy(hashes[i], r->content_hash, SHA256_LEN);
		else
			sha256_batch_add(batch, parts, 2, hashes[i]);
		/* Records from a forged frame could otherwise expand to gigabytes. */
		if (raw->len <= FRAME_RAW_MAX)
			record_encode(raw, r);
	}
	sha256_batch_flush(batch);
}

/* Replaces the content hash of each record by its record_leaf_hash(). */
static void hash_entries(struct sha256_batch *batch, const struct record *recs, unsigned n,
			 tlog_hash *hashes)
{
	uint8_t hidden[HIDDEN_MAX] = { 0 }, leaf[1 + METADATA_MAX] = { 0 };

	for (unsigned i = 0; i < n; i++) {
		const struct record *r = &recs[i];
		struct hash_part parts[] = { { hashes[i], SHA256_LEN },
					     { hidden, encode_hidden(hidden, r) },
					     { r->headers, r->headers_len } };

		sha256_batch_add(batch, parts, 3, hashes[i]);
	}
	sha256_batch_flush(batch);
	for (unsigned i = 0; i < n; i++) {
		size_t len = 1 + encode_metadata(leaf + 1, &recs[i], true);
		struct hash_part parts[] = { { leaf, len }, { hashes[i], SHA256_LEN } };

		sha256_batch_add(batch, parts, 2, hashes[i]);
	}
	sha256_batch_flush(batch);
}

void frame_encode_body(struct buf *raw, const struct record *recs, unsigned n, uint8_t *leaves)
{
	tlog_hash *hashes = (tlog_hash *)leaves;
	struct sha256_batch batch;

	sha256_batch_init(&batch);
	buf_clear(raw);
	put_records(raw, &batch, recs, n, hashes);
	hash_entries(&batch, recs, n, hashes);
}

void frame_iter_init(struct frame_iter *it, const struct frame *f, const struct buf *raw)
{
	it->f = f;
	it->start = it->p = raw->data;
	it->end = raw->len ? raw->data + raw->len : raw->data; /* Avoids NULL + 0. */
	it->i = 0;
}

static void get_canonical(struct cursor *c, struct record *r)
{
	size_t n;

	r->kind = cursor_u8(c);
	r->flags = cursor_u8(c);
	r->cls = cursor_u8(c);
	r->part = cursor_u8(c);
	r->time_ms = cursor_varint(c);
	r->lamport = cursor_varint(c);
	r->key = cursor_u64(c);
	r->n = cursor_varint(c);
	r->sender = cursor_u64(c);
	r->device = cursor_varint32(c);
	r->seq = cursor_varint(c);
	r->after = cursor_varint(c);
	cursor_copy(c, r->mid, 16);
	r->msg_flags = cursor_varint32(c);
	r->ttl = cursor_varint32(c);
	r->source_shard = 0;
	r->offset = r->source_offset = r->source_lamport = 0;
	if (r->flags & RECORD_HAS_SOURCE) {
		r->source_shard = cursor_varint32(c);
		r->source_offset = cursor_varint(c);
		r->source_lamport = cursor_varint(c);
	}
	r->first_shard = 0;
	r->first_offset = r->first_lamport = r->first_time_ms = 0;
	if (r->flags & RECORD_MOVED) {
		r->first_shard = cursor_varint32(c);
		r->first_offset = cursor_varint(c);
		r->first_lamport = cursor_varint(c);
		r->first_time_ms = cursor_varint(c);
	}
	r->headers = cursor_lv(c, RECORD_HEADERS_MAX, &n);
	r->headers_len = (uint32_t)n;
}

static void get_content(struct cursor *c, struct record *r)
{
	size_t n;

	if (r->flags & RECORD_REDACTED) {
		r->content_hash = cursor_bytes(c, SHA256_LEN);
		memset(r->nonce, 0, 16);
		r->payload = NULL;
		r->payload_len = 0;
		return;
	}
	r->content_hash = NULL;
	cursor_copy(c, r->nonce, 16);
	r->payload = cursor_lv(c, RECORD_PAYLOAD_MAX, &n);
	r->payload_len = (uint32_t)n;
}

int record_decode(struct record *r, struct cursor *in)
{
	uint32_t len = cursor_u32(in);
	const uint8_t *p = cursor_bytes(in, len);
	struct cursor c;

	if (!p)
		return ERR_CORRUPT;
	c = cursor_of(p, len);
	get_canonical(&c, r);
	get_content(&c, r);
	return cursor_done(&c) ? 0 : ERR_CORRUPT;
}

int record_get_entry(struct record *r, const void *p, size_t n)
{
	struct cursor c = cursor_of(p, n);

	memset(r, 0, sizeof *r);
	get_canonical(&c, r);
	if (r->flags & RECORD_REDACTED || !cursor_bytes(&c, SHA256_LEN) || !cursor_done(&c))
		return ERR_CORRUPT;
	return r->n || r->msg_flags || r->headers_len ? ERR_CORRUPT : 0;
}

static bool is_reference(struct cursor in)
{
	return cursor_u32(&in) & REFERENCE_BIT;
}

/* `start` is the first byte of the body. */
static int get_reference(struct record *r, struct cursor *in, const uint8_t *start)
{
	struct cursor earlier = { start, in->p, false };

	cursor_bytes(&earlier, cursor_u32(in) & ~REFERENCE_BIT);
	if (earlier.bad || record_decode(r, &earlier))
		return ERR_CORRUPT;
	record_apply_difference(r, in);
	return in->bad ? ERR_CORRUPT : 0;
}

int frame_next(struct frame_iter *it, struct record *r)
{
	struct cursor all = { it->p, it->end, false };

	if (it->i == it->f->count)
		return it->p == it->end ? 0 : ERR_CORRUPT;
	if ((is_reference(all) ? get_reference(r, &all, it->start) : record_decode(r, &all)) ||
	    (r->flags & RECORD_REDACTED && !(it->f->flags & FRAME_HAS_REDACTED)))
		return ERR_CORRUPT;
	r->offset = it->f->base + it->i;
	it->p = all.p;
	it->i++;
	return 1;
}

bool frame_copy_next(struct frame_iter *it, struct buf *out)
{
	struct cursor in = { it->p, it->end, false };
	struct record r;

	if (is_reference(in)) {
		if (frame_next(it, &r) != 1)
			return false;
		if (out)
			record_encode(out, &r);
		return true;
	}
	if (!cursor_bytes(&in, cursor_u32(&in)) || in.bad)
		return false;
	if (out)
		buf_put(out, it->p, (size_t)(in.p - it->p));
	it->p = in.p;
	it->i++;
	return true;
}

/* Returns true if a sample of the data has about as many distinct bytes as random data, which has
 * 30 in 32 on average. Text has about 17. */
static bool looks_random(const uint8_t *p, size_t len)
{
	enum { SAMPLE = 32, DISTINCT_MIN = 26 };
	bool seen[256] = { false };
	unsigned distinct = 0;

	for (size_t i = 0; len >= SAMPLE && i < SAMPLE; i++) {
		uint8_t byte = p[(len - SAMPLE) / 2 + i];

		distinct += !seen[byte];
		seen[byte] = true;
	}
	return distinct >= DISTINCT_MIN;
}

/* Returns false if the body is mostly ciphertext. A group message counts once. */
static bool may_compress(const struct record *recs, unsigned n, size_t raw_len)
{
	size_t random_bytes = 0;

	for (unsigned i = 0; i < n; i++) {
		const struct record *r = &recs[i];

		if ((!i || memcmp(r->mid, r[-1].mid, sizeof r->mid)) &&
		    !(r->flags & RECORD_REDACTED) && looks_random(r->payload, r->payload_len))
			random_bytes += r->payload_len + r->headers_len + sizeof r->nonce +
					sizeof r->mid;
	}
	return raw_len >= 128 && random_bytes < raw_len / 4 * 3;
}

void frame_encode(struct buf *out, struct frame *f, const struct buf *raw,
		  const struct record *recs, unsigned n, const uint8_t *leaves,
		  const uint8_t chain[SHA256_LEN])
{
	size_t start = out->len;
	struct hash_part chain_input[] = { { chain, 32 }, { (const uint8_t *)f + 32, 88 } };
	uint16_t flags = 0;
	int packed = 0;
	unsigned i;

	AN(n && raw->len <= FRAME_RAW_MAX);
	for (i = 0; i < n; i++)
		if (recs[i].flags & RECORD_REDACTED)
			flags = FRAME_HAS_REDACTED;
	buf_extend(out, FRAME_HEADER);
	memcpy(f->magic, "QFR1", 4);
	f->header_len = FRAME_HEADER;
	f->kind = 0;
	f->raw_len = f->stored_len = (uint32_t)raw->len;
	f->flags = flags;
	f->count = n;
	f->lamport_first = recs[0].lamport;
	f->lamport_last = recs[n - 1].lamport;
	f->time_ms = recs[0].time_ms;
	/* Use compression only if it saves at least an eighth. */
	if (may_compress(recs, n, raw->len)) {
		int max = (int)(raw->len - raw->len / 8);

		packed = LZ4_compress_default((const char *)raw->data,
					      (char *)buf_reserve(out, (size_t)max), (int)raw->len,
					      max);
	}
	if (packed > 0) {
		f->flags |= FRAME_LZ4;
		f->stored_len = (uint32_t)packed;
		out->len += (size_t)packed;
	} else {
		buf_put(out, raw->data, raw->len);
	}
	while (out->len % 8)
		buf_u8(out, 0);
	f->length = (uint32_t)(out->len - start);
	merkle_root(leaves, n, f->root);
	f->body_checksum = xxh3(out->data + start + FRAME_HEADER, f->stored_len);
	sha256_parts(chain_input, 2, f->chain);
	f->checksum = (uint32_t)xxh3((const uint8_t *)f + 8, FRAME_HEADER - 8);
	memcpy(out->data + start, f, FRAME_HEADER);
}

int frame_decode_header(struct frame *f, const uint8_t *p, size_t avail)
{
	if (avail < FRAME_HEADER || memcmp(p, "QFR1", 4))
		return ERR_FORMAT;
	if (get_u32(p + 4) != (uint32_t)xxh3(p + 8, FRAME_HEADER - 8))
		return ERR_CHECKSUM;
	memcpy(f, p, FRAME_HEADER);
	if (f->header_len != FRAME_HEADER || f->raw_len > FRAME_RAW_MAX ||
	    f->stored_len > f->raw_len || (f->flags & ~(FRAME_LZ4 | FRAME_HAS_REDACTED)) ||
	    f->length != ((FRAME_HEADER + f->stored_len + 7) & ~7u))
		return ERR_CHECKSUM;
	return 0;
}

int frame_unpack(const struct frame *f, const uint8_t *p, struct buf *raw)
{
	const uint8_t *body = p + FRAME_HEADER;

	buf_clear(raw);
	if (f->body_checksum != xxh3(body, f->stored_len))
		return ERR_CHECKSUM;
	if (!(f->flags & FRAME_LZ4)) {
		if (f->raw_len != f->stored_len)
			return ERR_CHECKSUM;
		buf_put(raw, body, f->raw_len);
		return 0;
	}
	if (LZ4_decompress_safe((const char *)body, (char *)buf_extend(raw, f->raw_len),
				(int)f->stored_len, (int)f->raw_len) != (int)f->raw_len)
		return ERR_CHECKSUM;
	return 0;
}

bool frame_verify_padding(const struct frame *f, const uint8_t *p)
{
	for (uint32_t i = FRAME_HEADER + f->stored_len; i < f->length; i++)
		if (p[i])
			return false;
	return true;
}

bool frame_verify_chain(const uint8_t *header, const uint8_t chain[SHA256_LEN])
{
	struct hash_part chain_input[] = { { chain, 32 }, { header + 32, 88 } };
	uint8_t expected[32];

	sha256_parts(chain_input, 2, expected);
	return !memcmp(expected, header + 120, 32);
}

/* ---- Merkle trees ------------------------------------------------------------------------ */

void merkle_root(const uint8_t *leaves, uint64_t n, uint8_t out[32])
{
	struct frontier t = { .size = 0 };

	frontier_extend(&t, leaves, n, NULL, NULL);
	frontier_root(&t, out);
}

/* Adds 1 to CHUNK_LEAVES leaves level by level, because the hashes of a level are independent. */
static void add_chunk(struct frontier *t, const uint8_t *leaves, unsigned n,
		      frontier_subtree_fn *completed, void *arg)
{
	struct sha256_batch batch;
	tlog_hash nodes[CHUNK_LEAVES]; /* The level's n new nodes, of which nodes[0] is `first`. */
	uint64_t first = t->size, unpaired = 0;

	sha256_batch_init(&batch);
	memcpy(nodes, leaves, n * sizeof *nodes);
	t->size += n;
	for (unsigned level = 1; n; level++) {
		unsigned odd = first % 2; /* The left sibling of nodes[0] is the last peak. */

		/* A node without a sibling becomes a peak. Higher levels do not overwrite it. */
		if ((n + odd) % 2)
			unpaired |= 1ull << (n - 1);
		n = (n + odd) / 2;
		first /= 2;
		for (unsigned i = 0; i < n; i++) {
			const uint8_t *left = odd && !i ? t->peak[--t->n] : nodes[2 * i - odd];
			struct hash_part parts[] = { { "\1", 1 },
						     { left, SHA256_LEN },
						     { nodes[2 * i + 1 - odd], SHA256_LEN } };

			sha256_batch_add(&batch, parts, 3, nodes[i]);
		}
		sha256_batch_flush(&batch);
		for (unsigned i = 0; completed && i < n; i++)
			completed(arg, level, first + i, nodes[i]);
	}
	for (; unpaired; unpaired &= unpaired - 1)
		memcpy(t->peak[t->n++], nodes[__builtin_ctzll(unpaired)], SHA256_LEN);
}

void frontier_extend(struct frontier *t, const uint8_t *leaves, uint64_t n,
		     frontier_subtree_fn *completed, void *arg)
{
	for (uint64_t i = 0; i < n; i += CHUNK_LEAVES)
		add_chunk(t, leaves + i * SHA256_LEN, (unsigned)min_u64(n - i, CHUNK_LEAVES),
			  completed, arg);
}

void frontier_add(struct frontier *t, const uint8_t leaf[32])
{
	memcpy(t->peak[t->n++], leaf, 32);
	/* Each trailing one bit of the old size is a subtree that merges with the new leaf. */
	for (uint64_t bits = t->size++; bits & 1; bits >>= 1) {
		t->n--;
		tlog_node(t->peak[t->n - 1], t->peak[t->n], t->peak[t->n - 1]);
	}
}

void frontier_root(const struct frontier *t, uint8_t out[32])
{
	unsigned i;

	if (!t->n) {
		sha256("", 0, out);
		return;
	}
	memcpy(out, t->peak[t->n - 1], 32);
	for (i = t->n - 1; i > 0; i--)
		tlog_node(t->peak[i - 1], out, out);
}
