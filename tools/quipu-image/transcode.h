/* Decodes and re-encodes an image. The output keeps only the pixels of the input: upright, with
 * 8 bits per channel, in sRGB or grayscale. This is the only module that uses libvips. */
#ifndef QUIPU_TOOLS_QUIPU_IMAGE_TRANSCODE_H
#define QUIPU_TOOLS_QUIPU_IMAGE_TRANSCODE_H

#include "base/err.h"
#include "tools/quipu-image/blurhash.h"

#define TRANSCODE_FRAMES_MAX 1000
#define TRANSCODE_THUMB_MAX 4096 /* bytes; the limit in client/content/attachment.h */

struct transcode_options {
	const char *type;    /* declared media type to verify, or NULL */
	const char *format;  /* output format: "keep", "jpeg", "png" or "webp" */
	unsigned edge;	     /* limit of the longer side in pixels, or 0 for none */
	unsigned area;	     /* see --area, or 0 for no limit */
	uint64_t max_pixels; /* limit of the input, summed over all frames */
	bool thumb;	     /* also produce a WebP thumbnail */
	bool still;	     /* keep only the first frame */
};

struct transcode_result {
	const char *input_type, *type; /* media types of the input and the output */
	unsigned width, height, frames;
	void *bytes, *thumb; /* valid until the process exits */
	size_t len, thumb_len;
	char blurhash[BLURHASH_MAX];
};

/* Initializes libvips. Call it once, before entering the sandbox. Returns 0 or ERR_UNAVAILABLE. */
int transcode_init(struct err *e);

/* Returns true if `format` is a valid output format. */
bool transcode_format_valid(const char *format);

/* Re-encodes the n bytes at `in`. Returns 0, ERR_INVALID (the type is unsupported or differs from
 * the declared one), ERR_TOO_LARGE (a frame, pixel or memory limit) or ERR_FORMAT (corrupt). */
int transcode_image(const struct transcode_options *w, const void *in, size_t n,
		    struct transcode_result *out, struct err *e);

#endif
