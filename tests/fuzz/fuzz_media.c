/* Fuzzes the parsers of HTTP Range values and tus upload headers. An accepted
 * range must lie within the object, and checksums must survive a round trip. */
#include "base/assert.h"
#include "base/codec/base64.h"
#include "media/transfer/range.h"
#include "media/transfer/tus.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void fuzz_range(const char *s, uint64_t size)
{
	uint64_t from, len;

	switch (range_parse(s, size, &from, &len)) {
	case RANGE_PART:
		AN(len && from < size && len <= size - from);
		break;
	case RANGE_ALL:
	case RANGE_UNSATISFIABLE:
		AN(!from && len == size);
	}
}

static void fuzz_tus_headers(const char *s)
{
	uint8_t digest[SHA256_LEN];
	struct tus_checksum c;
	uint64_t n;
	bool has_digest;

	tus_parse_metadata(s, digest, &has_digest);
	if (tus_parse_checksum(s, &c)) {
		struct buf b = BUF_INIT;

		base64_put(&b, c.sum, c.n);
		buf_u8(&b, 0);
		AZ(strcmp(strchr(s, ' ') + 1, (char *)b.data));
		buf_release(&b);
	}
	if (tus_parse_number(s, 1000, &n))
		AN(n <= 1000);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	char *s = malloc(size + 1);

	if (!s)
		return 0;
	if (size)
		memcpy(s, data, size);
	s[size] = 0;
	fuzz_range(s, 1000);
	fuzz_range(s, 0);
	fuzz_tus_headers(s);
	free(s);
	return 0;
}
