/* Fuzzes the frames of a segment file. If bit 0 of the first byte is set, the magic number and
 * checksums are corrected first, so that the fuzzer reaches the code behind them. */
#include "base/assert.h"
#include "base/bytes.h"
#include "log/segment/frame.h"
#include "log/segment/compact.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void fix_checksums(uint8_t *p, size_t n)
{
	uint32_t stored;

	if (n < FRAME_HEADER)
		return;
	memcpy(p, "QFR1", 4);
	stored = get_u32(p + 20);
	if (stored <= n - FRAME_HEADER)
		put_u64(p + 24, xxh3(p + FRAME_HEADER, stored));
	put_u32(p + 4, (uint32_t)xxh3(p + 8, FRAME_HEADER - 8));
}

/* The bodies may differ in which records are references. */
static void check_same_records(const struct frame *f, const struct buf *a, const struct buf *b)
{
	struct buf from_a = BUF_INIT, from_b = BUF_INIT;
	struct frame_iter in_a, in_b;
	struct record r;

	frame_iter_init(&in_a, f, a);
	frame_iter_init(&in_b, f, b);
	for (uint32_t i = 0; i < f->count; i++) {
		AN(frame_copy_next(&in_a, &from_a) && frame_next(&in_b, &r) == 1);
		record_encode(&from_b, &r);
	}
	AZ(frame_next(&in_b, &r));
	AN(from_a.len == from_b.len && memcmp(from_a.data, from_b.data, from_a.len) == 0);
	buf_release(&from_a);
	buf_release(&from_b);
}

/* Checks that the records of a valid frame survive re-encoding, and that redacting some of them
 * preserves the Merkle root and the hash chain. */
static void check_reencode_and_compact(const struct frame *f, const uint8_t *header,
				       const struct buf *raw, struct record *recs, unsigned n)
{
	static const uint8_t zero[SHA256_LEN], dead[8] = { 0xa5, 0x5a, 0xff, 0, 0x11 };
	uint8_t *leaves = malloc((size_t)n * SHA256_LEN);
	struct buf body = BUF_INIT, valid = BUF_INIT, out = BUF_INIT;
	struct frame_compactor fr = { 0 };
	struct frame g, compacted;

	AN(leaves);
	if (recs[0].lamport != f->lamport_first || recs[0].time_ms != f->time_ms)
		goto out;
	frame_encode_body(&body, recs, n, leaves);
	if (body.len > FRAME_RAW_MAX)
		goto out;
	check_same_records(f, raw, &body);
	/* Compaction probably fails here, because the input's root and chain are arbitrary. */
	if (frame_compact(&fr, &out, f, header, raw, zero, dead, 0, &compacted))
		AN(!out.len);
	g = *f;
	frame_encode(&valid, &g, raw, recs, n, leaves, zero);
	buf_clear(&out);
	AZ(frame_compact(&fr, &out, &g, valid.data, raw, zero, dead, 0, &compacted));
	AZ(memcmp(out.data + 32, valid.data + 32, FRAME_HEADER - 32));
	AZ(frame_decode_header(&g, out.data, out.len));
	AZ(frame_unpack(&g, out.data, &body));
	buf_clear(&valid);
	buf_put(&valid, out.data, FRAME_HEADER);
	buf_clear(&out);
	AZ(frame_compact(&fr, &out, &g, valid.data, &body, zero, dead, 0, &compacted));
out:
	frame_compactor_release(&fr);
	buf_release(&body);
	buf_release(&valid);
	buf_release(&out);
	free(leaves);
}

static void check_records(const struct frame *f, const uint8_t *header, const struct buf *raw)
{
	enum { RECORDS_MAX = 64 };
	struct record recs[RECORDS_MAX], r;
	struct frame_iter it;
	unsigned n = 0;
	int rv;

	frame_iter_init(&it, f, raw);
	while ((rv = frame_next(&it, &r)) == 1) {
		AN(r.offset == f->base + n);
		if (n < RECORDS_MAX)
			recs[n] = r;
		n++;
	}
	AN(rv == 0 || rv == ERR_CORRUPT);
	if (rv == 0)
		AN(n == f->count);
	if (rv == 0 && n > 0 && n <= RECORDS_MAX)
		check_reencode_and_compact(f, header, raw, recs, n);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const uint8_t zero[SHA256_LEN];
	struct buf raw = BUF_INIT;
	struct frame f;
	uint8_t *p;
	size_t n;

	if (size < 1)
		return 0;
	n = size - 1;
	p = malloc(n ? n : 1);
	AN(p);
	memcpy(p, data + 1, n);
	if (data[0] & 1)
		fix_checksums(p, n);
	if (frame_decode_header(&f, p, n) == 0) {
		AN(f.stored_len <= f.raw_len && f.raw_len <= FRAME_RAW_MAX);
		AN(f.length % 8 == 0 && f.length >= FRAME_HEADER + f.stored_len);
		frame_verify_chain(p, zero);
		if (f.length <= n && frame_unpack(&f, p, &raw) == 0) {
			AN(raw.len == f.raw_len);
			check_records(&f, p, &raw);
		}
	}
	buf_release(&raw);
	free(p);
	return 0;
}
