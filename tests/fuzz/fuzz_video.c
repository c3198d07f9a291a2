/* Fuzzes the parser of quipu-video's output, which is untrusted because a malicious video could
 * compromise that sandboxed process. */
#include "base/assert.h"
#include "base/media/video_job.h"

#include <stdint.h>
#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct video_job c = { .fd = -1 };
	const char *s;

	if (!video_parse_output(&c, data, size))
		return 0;
	AN(c.frame > data && c.frame + c.frame_len == data + size);
	AN(c.frame_len <= VIDEO_FRAME_MAX && strlen(c.reason) < sizeof c.reason);
	for (s = c.reason; *s; s++)
		AN(*s >= ' ' && *s <= '~');
	return 0;
}
