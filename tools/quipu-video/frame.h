/* Extracts a representative frame of a video as a small preview image. */
#ifndef QUIPU_TOOLS_QUIPU_VIDEO_FRAME_H
#define QUIPU_TOOLS_QUIPU_VIDEO_FRAME_H

#include "tools/quipu-video/input.h"

#define FRAME_EDGE 640 /* limit of the preview's longer side, in pixels */

struct preview {
	/* The video's display size after rotation, and its duration; 0 if unknown. */
	uint32_t width, height, duration_ms;
	/* The frame as a PNG, valid until the process exits; NULL if none could be decoded. */
	const uint8_t *png;
	size_t len;
	struct err error; /* set if png is NULL */
};

/* Fills in *out. The size and duration are set, if known, even when decoding fails. */
void preview_extract(struct input *in, struct preview *out);

#endif
