/* Fuzzes the removal of comments from the Vorbis and Theora headers of an untrusted video.
 * Rejected input must be left unmodified. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tools/quipu-video/xiph.h"

#include <stdlib.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	uint8_t *once = xmalloc(size + 1), *twice = xmalloc(size + 1);

	memcpy(once, data, size);
	if (xiph_erase_comments(once, size)) {
		/* The result must still be valid, and a second pass must change nothing. */
		memcpy(twice, once, size);
		AN(xiph_erase_comments(twice, size));
		AN(memcmp(once, twice, size) == 0);
	} else {
		AN(memcmp(once, data, size) == 0);
	}
	free(once);
	free(twice);
	return 0;
}
