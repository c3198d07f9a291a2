/* One frame of a clip, as a small picture that shows what it is about. */
#ifndef QUIPU_TOOLS_QUIPU_VIDEO_FRAME_H
#define QUIPU_TOOLS_QUIPU_VIDEO_FRAME_H

#include "tools/quipu-video/input.h"

#define FRAME_EDGE 640 /* pixels of the longer side, at most */

struct poster {
	/* The film's: upright, in square pixels; ms, 0 where nobody knows */
	uint32_t width, height, duration_ms;
	/* PNG, in ffmpeg's memory until the process ends; NULL: no frame could be had */
	const uint8_t *png;
	size_t len;
	struct err why; /* then */
};

/* What is said of the film is there even when no frame is. */
void frame_find(struct input *in, struct poster *out);

#endif
