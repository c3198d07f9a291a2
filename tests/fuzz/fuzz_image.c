/* What quipu-image answers, should somebody else speak for it. */
#include "base/assert.h"
#include "media/image.h"

#include <stdint.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct picture p = { .fd = -1 };
	const char *s;

	if (!picture_read(&p, data, size))
		return 0;
	AN(p.bytes > data && p.bytes + p.len == p.small && p.small_len <= PICTURE_THUMB_MAX);
	AN(p.small + p.small_len == data + size);
	AN(strlen(p.made) < sizeof p.made && strlen(p.blurhash) < sizeof p.blurhash);
	/* They go into JSON and onto terminals as they are. */
	for (s = p.blurhash; *s; s++)
		AN(*s >= ' ' && *s <= '~' && *s != '"' && *s != '\\');
	return 0;
}
