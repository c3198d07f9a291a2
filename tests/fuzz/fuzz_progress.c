/* Fuzzes the decoder of the file progress.meta. The input is the body of a file with a valid header
 * and checksum. Accepted input must survive a round trip. */
#include "base/assert.h"
#include "log/checked_header.h"
#include "log/meta/progress_meta.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const struct checked_format format = { "QUIPUPG1", "progress.meta file", 2 };
	static struct progress_meta m;
	struct buf first = BUF_INIT, second = BUF_INIT;
	uint8_t file[4096];

	if (size > sizeof file - CHECKED_HEADER - 8)
		return 0;
	checked_encode(&format, file, sizeof file, data, size);
	if (progress_meta_decode(&m, file, sizeof file, NULL))
		return 0;
	disk_history_contains(&m.history, m.seq, &m.peers[1]);
	progress_meta_encode(&m, &first);
	AZ(progress_meta_decode(&m, first.data, first.len, NULL));
	progress_meta_encode(&m, &second);
	AN(first.len == second.len && !memcmp(first.data, second.data, first.len));
	buf_release(&first);
	buf_release(&second);
	return 0;
}
