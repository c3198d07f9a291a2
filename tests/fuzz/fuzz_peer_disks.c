/* Fuzzes the decoder of the file that records each peer's disk ID. If bit 0 of the first byte is
 * set, the checksum is corrected first. Accepted input must survive a round trip. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/crypto/hash.h"
#include "consensus/transport/peer_disks.h"

#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	uint8_t *b, out[PEER_DISKS_SIZE_MAX], reencoded[PEER_DISKS_SIZE_MAX];
	struct peer_disks k, decoded;
	struct err e;
	size_t n;
	int rv;

	if (size < 1)
		return 0;
	n = size - 1;
	b = xmalloc(n ? n : 1);
	memcpy(b, data + 1, n);
	if (data[0] & 1 && n >= 8)
		put_u64(b + n - 8, xxh3(b, n - 8));
	memset(&k, 0, sizeof k);
	memset(&decoded, 0, sizeof decoded);
	rv = peer_disks_decode(&k, b, n, &e);
	AN(rv == 0 || rv == ERR_FORMAT || rv == ERR_CHECKSUM || rv == ERR_VERSION);
	if (rv == 0) {
		n = peer_disks_encode(&k, out);
		AZ(peer_disks_decode(&decoded, out, n, &e));
		peer_disks_encode(&decoded, reencoded);
		AZ(memcmp(out, reencoded, n));
	}
	free(b);
	return 0;
}
