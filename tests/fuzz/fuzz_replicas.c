/* Fuzzes the decoder of the file replicas.meta. Accepted input must survive a round trip. If
 * bit 0 of the first byte is set, the checksum is corrected first. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/crypto/hash.h"
#include "log/meta/replica_meta.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static struct replicameta m, decoded;
	uint8_t out[REPLICAMETA_SIZE_MAX], reencoded[REPLICAMETA_SIZE_MAX], *b;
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
	rv = replicameta_decode(&m, b, n, &e);
	AN(rv == 0 || rv == ERR_FORMAT || rv == ERR_CHECKSUM || rv == ERR_VERSION);
	if (!rv) {
		n = replicameta_encode(&m, out);
		AZ(replicameta_decode(&decoded, out, n, &e));
		replicameta_encode(&decoded, reencoded);
		AZ(memcmp(out, reencoded, n));
	}
	free(b);
	return 0;
}
