/* A clip that nobody trusts, opened through one descriptor by one of a few demuxers; what
 * it may ask for is on a list.  With frame.c and remux.c the only place that knows
 * ffmpeg's libraries. */
#ifndef QUIPU_TOOLS_QUIPU_VIDEO_INPUT_H
#define QUIPU_TOOLS_QUIPU_VIDEO_INPUT_H

#include "base/err.h"

#include <libavcodec/avcodec.h>
#include <libavformat/avformat.h>
#include <stdbool.h>
#include <stdint.h>

#define CLIP_STREAMS_MAX 64
#define CLIP_PIXELS_MAX 50000000 /* of a frame: 8K has 33 million */

/* ffmpeg 7 moved what stands beside a stream. */
#define CLIP_SIDE_IN_CODECPAR (LIBAVCODEC_VERSION_INT >= AV_VERSION_INT(60, 31, 102))

struct input {
	AVFormatContext *f;
	const char *muxer; /* that writes such a file */
	uint8_t head[64];
	size_t head_len;
};

/* Once, before the sandbox. */
void input_start(void);
/* ERR_INVALID: none of the kinds that are let through.  ERR_FORMAT: broken. */
int input_open(struct input *in, int fd, struct err *e);
/* In ffmpeg's last words on it; returns ERR_FORMAT, or ERR_TOO_LARGE where memory ended. */
int input_broken(const char *what, int av, struct err *e);

#endif
