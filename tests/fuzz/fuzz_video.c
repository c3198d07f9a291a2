/* What quipu-video answers, should somebody else speak for it. */
#include "base/assert.h"
#include "tools/lib/video.h"

#include <stdint.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct clip c = { .fd = -1 };
	const char *s;

	if (!clip_read(&c, data, size))
		return 0;
	AN(c.frame > data && c.frame + c.frame_len == data + size);
	AN(c.frame_len <= CLIP_FRAME_MAX && strlen(c.why) < sizeof c.why);
	for (s = c.why; *s; s++)
		AN(*s >= ' ' && *s <= '~');
	return 0;
}
