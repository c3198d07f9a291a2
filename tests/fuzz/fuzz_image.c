/* Fuzzes the parser of quipu-image's output, which is untrusted because a malicious image could
 * compromise that sandboxed process. */
#include "base/assert.h"
#include "base/media/image_job.h"

#include <stdint.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct image_job p = { .fd = -1 };
	const char *s;

	if (!image_job_parse_output(&p, data, size))
		return 0;
	AN(p.bytes > data && p.bytes + p.len == p.thumbnail &&
	   p.thumbnail_len <= IMAGE_THUMBNAIL_MAX);
	AN(p.thumbnail + p.thumbnail_len == data + size);
	AN(strlen(p.output_type) < sizeof p.output_type && strlen(p.blurhash) < sizeof p.blurhash);
	/* The blurhash is written to JSON and to terminals without escaping. */
	for (s = p.blurhash; *s; s++)
		AN(*s >= ' ' && *s <= '~' && *s != '"' && *s != '\\');
	return 0;
}
