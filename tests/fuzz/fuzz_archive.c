/* Fuzzes the archive format in which a device sends its message history to a newly linked
 * device. Decoded messages must re-encode to the same bytes. */
#include "base/assert.h"
#include "client/content/archive.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct buf out = BUF_INIT;
	struct archive_header h;
	struct archive_message m;
	struct cursor c;

	if (archive_open(&c, &h, data, size))
		return 0;
	archive_encode_header(&h, &out);
	while (archive_next(&c, &m))
		archive_encode_message(&m, &out);
	AN(out.len <= size && memcmp(out.data, data, out.len) == 0);
	AN(c.bad || out.len == size);
	buf_release(&out);
	return 0;
}
