/* Copies the video, audio and subtitle streams of a file into a new file without metadata. */
#ifndef QUIPU_TOOLS_QUIPU_VIDEO_REMUX_H
#define QUIPU_TOOLS_QUIPU_VIDEO_REMUX_H

#include "tools/quipu-video/input.h"

/* Writes the copy to `fd`, which must be seekable. Packets, timestamps, rotation and languages
 * are preserved. Tags, dates, chapters, cover art, attachments, and GPS and sensor tracks are
 * dropped. Returns 0, ERR_FORMAT (the input is corrupt or cannot be remuxed) or ERR_TOO_LARGE
 * (writing failed, or the memory limit was exceeded). */
int remux(struct input *in, int fd, struct err *e);

#endif
