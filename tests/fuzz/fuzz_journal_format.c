/* Fuzzes the decoders of the journal's file headers, commit batch headers and records. Bit 0 of
 * the first byte corrects the checksums first, and the other bits select the decoder. An accepted
 * batch header must re-encode to the same bytes. */
#include "base/assert.h"
#include "log/journal/format.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void fuzz_file_header(const uint8_t *p, size_t n, bool fix_checksums)
{
	uint8_t *block = calloc(1, JF_HEADER_MAX);
	struct jf_header h;
	int rv;

	AN(block);
	memcpy(block, p, n < JF_HEADER_MAX ? n : JF_HEADER_MAX);
	if (fix_checksums)
		jf_put_checksum(block);
	rv = jf_get_header(&h, block);
	AN(rv == 0 || rv == ERR_FORMAT || rv == ERR_CHECKSUM || rv == ERR_VERSION);
	if (rv == 0)
		AN(h.n_shards <= SHARDS_MAX);
	free(block);
}

static void fuzz_batch_header(uint8_t *p, size_t n, bool fix_checksums)
{
	struct jb_header h;
	uint8_t *copy;
	size_t rows;

	if (fix_checksums && n >= JB_HEADER) {
		memcpy(p, "QJG1", 4);
		rows = (size_t)get_u16(p + 30) * JB_ROW;
		if (rows <= n - JB_HEADER)
			put_u64(p + 32, xxh3(p + JB_HEADER, rows));
		put_u32(p + 4, (uint32_t)xxh3(p + 8, JB_HEADER - 8));
	}
	if (jb_get(&h, p, n))
		return;
	AN(h.length <= n && h.rows <= SHARDS_MAX);
	rows = JB_HEADER + (size_t)h.rows * JB_ROW;
	AN(rows <= h.length);
	copy = malloc(rows);
	AN(copy);
	memcpy(copy, p, rows);
	jb_put(copy, &h);
	AN(memcmp(copy, p, rows) == 0);
	free(copy);
}

static void fuzz_record(uint8_t *p, size_t n, bool fix_checksums)
{
	struct journal_record r;
	uint32_t len;

	if (fix_checksums && n >= JOURNAL_RECORD_HEADER) {
		memcpy(p, "QJR1", 4);
		len = get_u32(p + 8);
		if (len <= n - JOURNAL_RECORD_HEADER)
			put_u64(p + 48, xxh3(p + JOURNAL_RECORD_HEADER, len));
		put_u32(p + 4, (uint32_t)xxh3(p + 8, JOURNAL_RECORD_HEADER - 8));
	}
	if (jr_get(&r, p, n))
		return;
	AN(r.total <= n && r.total % 8 == 0 && r.shard < SHARDS_MAX);
	AN(r.payload + r.len <= p + n);
	AN(r.len <= ENTRY_PAYLOAD_MAX);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	bool fix_checksums;
	uint8_t *p;

	if (size < 1)
		return 0;
	fix_checksums = data[0] & 1;
	p = malloc(size);
	AN(p);
	memcpy(p, data + 1, size - 1);
	if (data[0] >> 1 == 0)
		fuzz_file_header(p, size - 1, fix_checksums);
	else if (data[0] >> 1 == 1)
		fuzz_batch_header(p, size - 1, fix_checksums);
	else
		fuzz_record(p, size - 1, fix_checksums);
	free(p);
	return 0;
}
