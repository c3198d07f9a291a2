/* Fuzzes the decoders of the files `recovery.meta` and `clock`. Accepted input must survive a round
 * trip. If bit 0 of the first byte is set, the checksum is corrected first. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/clock.h"
#include "base/crypto/hash.h"
#include "log/meta/clock_file.h"
#include "log/meta/recovery_marker.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_clock_file(const uint8_t *p, size_t n)
{
	struct clock_file c, decoded;
	uint8_t out[CLOCK_FILE_SIZE];
	struct err e;

	if (clock_file_decode(&c, p, n, &e))
		return;
	AN(c.reference_ms <= CLOCK_UNIX_MAX_MS && c.floor_ms <= CLOCK_UNIX_MAX_MS);
	clock_file_encode(&c, out);
	AZ(clock_file_decode(&decoded, out, sizeof out, &e));
	AZ(memcmp(&c, &decoded, sizeof c));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static struct recovery_marker r, decoded;
	uint8_t out[RECOVERY_MARKER_SIZE], reencoded[RECOVERY_MARKER_SIZE], *b;
	struct err e;
	size_t n;
	int rv;

	if (!size)
		return 0;
	n = size - 1;
	b = xmalloc(n ? n : 1); /* exact size, so that ASan detects an overread */
	memcpy(b, data + 1, n);
	if (data[0] & 1 && n >= 8)
		put_u64(b + n - 8, xxh3(b, n - 8));
	check_clock_file(b, n);
	rv = recovery_marker_decode(&r, b, n, &e);
	AN(rv == 0 || rv == ERR_FORMAT || rv == ERR_CHECKSUM || rv == ERR_VERSION);
	if (!rv) {
		recovery_marker_encode(&r, out);
		AZ(recovery_marker_decode(&decoded, out, n, &e));
		recovery_marker_encode(&decoded, reencoded);
		AZ(memcmp(out, reencoded, n));
	}
	free(b);
	return 0;
}
