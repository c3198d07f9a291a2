/* Opens an untrusted video from a file descriptor. Only allowlisted demuxers and decoders run,
 * and the video cannot make FFmpeg open other files or URLs. */
#ifndef QUIPU_TOOLS_QUIPU_VIDEO_INPUT_H
#define QUIPU_TOOLS_QUIPU_VIDEO_INPUT_H

#include "base/err.h"

#include <libavcodec/avcodec.h>
#include <libavformat/avformat.h>
#include <stdint.h>

#define VIDEO_STREAMS_MAX 64
#define VIDEO_PIXELS_MAX 50000000 /* per frame; 8K video has 33 million */

/* Newer FFmpeg versions store a stream's side data in its codec parameters. */
#define SIDE_DATA_IN_CODECPAR (LIBAVCODEC_VERSION_INT >= AV_VERSION_INT(60, 31, 102))

struct input {
	AVFormatContext *f;
	const char *muxer; /* name of the muxer for a sanitized copy */
	uint8_t magic[64]; /* the first bytes of the file */
	size_t magic_len;
};

/* Installs the log handler. Call it once, before entering the sandbox. */
void input_init(void);

/* Opens the video and reads its stream information; *in is valid until the process exits.
 * Returns 0, ERR_INVALID (unsupported container, or no video stream), ERR_FORMAT (corrupt) or
 * ERR_TOO_LARGE (stream or memory limit). */
int input_open(struct input *in, int fd, struct err *e);

/* Converts an FFmpeg error code into an error that starts with `operation`.
 * Returns ERR_TOO_LARGE for ENOMEM, and otherwise ERR_FORMAT. */
int input_error(const char *operation, int av_error, struct err *e);

#endif
