/* Fuzzes the decoders of segment headers, segment footers, index files and node.meta. Bit 0 of
 * the first byte corrects the checksum first, and bits 1 and 2 select the decoder. */
#include "base/assert.h"
#include "base/bytes.h"
#include "log/meta/node_meta.h"
#include "log/segment/segment.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void fix_checksum(uint8_t *p, size_t n)
{
	if (n >= 8)
		put_u64(p + n - 8, xxh3(p, n - 8));
}

/* Returns a copy of the input, truncated or zero-padded to `size` bytes. */
static uint8_t *padded_copy(const uint8_t *p, size_t n, size_t size, bool fix)
{
	uint8_t *b = calloc(1, size);

	AN(b);
	memcpy(b, p, n < size ? n : size);
	if (fix)
		fix_checksum(b, size);
	return b;
}

static void try_header(const uint8_t *p, size_t n, bool fix)
{
	uint8_t *b = padded_copy(p, n, SEGMENT_HEADER, fix), out[SEGMENT_HEADER];
	struct segment_header h, decoded;
	struct err e;

	if (segment_header_decode(&h, b, &e) == 0) {
		segment_header_encode(&h, out);
		AZ(segment_header_decode(&decoded, out, &e));
		AN(h.number == decoded.number && h.base == decoded.base &&
		   h.clock == decoded.clock && h.index == decoded.index &&
		   memcmp(h.chain, decoded.chain, sizeof h.chain) == 0);
	}
	free(b);
}

static void try_footer(const uint8_t *p, size_t n, bool fix)
{
	uint8_t *b = padded_copy(p, n, SEGMENT_FOOTER, fix), out[SEGMENT_FOOTER];
	struct segment_footer f, decoded;
	struct err e;

	if (segment_footer_decode(&f, b, &e) == 0) {
		segment_footer_encode(&f, out);
		AZ(segment_footer_decode(&decoded, out, &e));
		AN(f.base == decoded.base && f.end == decoded.end && f.bytes == decoded.bytes &&
		   f.index_checksum == decoded.index_checksum &&
		   memcmp(f.root, decoded.root, sizeof f.root) == 0);
	}
	free(b);
}

static void try_index(const uint8_t *p, size_t n, bool fix)
{
	uint8_t *b = padded_copy(p, n, n ? n : 1, fix && n);
	struct index_reader r;
	const uint8_t *frames;
	struct key_index k;
	struct err e;
	uint32_t i;
	int rv;

	if (index_open(&r, b, n, &e) == 0) {
		AN((const uint8_t *)(r.locations + r.n_locations) <= b + n);
		while ((rv = index_next_key(&r, &k, &frames)) == 1)
			for (i = 0; i < k.n; i++)
				AN(get_u32(frames + (size_t)i * 12 + 8) < r.n_locations);
		AN(rv == 0 || rv == ERR_CORRUPT);
	}
	free(b);
}

static void try_meta(const uint8_t *p, size_t n, bool fix)
{
	uint8_t *b = padded_copy(p, n, n ? n : 1, fix && n), out[NODEMETA_SIZE];
	struct nodemeta m;
	struct err e;
	int rv = nodemeta_decode(&m, b, n, &e);

	AN(rv == 0 || rv == ERR_FORMAT || rv == ERR_CHECKSUM || rv == ERR_VERSION);
	if (rv == 0) {
		uint8_t reencoded[NODEMETA_SIZE];
		struct nodemeta decoded;

		nodemeta_encode(&m, out);
		AZ(nodemeta_decode(&decoded, out, sizeof out, &e));
		nodemeta_encode(&decoded, reencoded);
		AZ(memcmp(out, reencoded, sizeof out));
	}
	free(b);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static void (*const decoders[])(const uint8_t *, size_t, bool) = { try_header, try_footer,
									   try_index, try_meta };

	if (size < 1)
		return 0;
	decoders[data[0] >> 1 & 3](data + 1, size - 1, data[0] & 1);
	return 0;
}
