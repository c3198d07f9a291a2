/* A picture decoded and made anew: the only place that knows libvips.  Nothing of the old
 * file goes along but its pixels: upright, 8 bits, sRGB or grey. */
#ifndef QUIPU_TOOLS_QUIPU_IMAGE_TRANSCODE_H
#define QUIPU_TOOLS_QUIPU_IMAGE_TRANSCODE_H

#include "base/err.h"
#include "tools/lib/blurhash.h"

#include <stdbool.h>

#define REMAKE_FRAMES_MAX 1000
#define REMAKE_THUMB_MAX 4096 /* bytes: client/content/attachment.h */

struct wish {
	const char *type;    /* what it is said to be; NULL: whatever */
	const char *format;  /* "keep", "jpeg", "png", "webp" */
	unsigned edge;	     /* longer side at most; 0: as it is */
	uint64_t max_pixels; /* of all frames */
	bool thumb, still;
};

struct remade {
	const char *was, *type; /* media types */
	unsigned width, height, frames;
	void *bytes, *thumb; /* libvips' memory: until the process ends */
	size_t len, thumb_len;
	char blurhash[BLURHASH_MAX];
};

/* Once, before the sandbox. */
int remake_start(struct err *e);
bool remake_knows(const char *format);
/* ERR_INVALID: not let through, or not what `type` says.  ERR_TOO_LARGE by its header, or
 * for the memory.  ERR_FORMAT: broken. */
int remake(const struct wish *w, const void *in, size_t n, struct remade *out, struct err *e);

#endif
