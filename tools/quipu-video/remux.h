/* The same film, sound and subtitles in a new file that tells nothing else. */
#ifndef QUIPU_TOOLS_QUIPU_VIDEO_REMUX_H
#define QUIPU_TOOLS_QUIPU_VIDEO_REMUX_H

#include "tools/quipu-video/input.h"

/* Onto `fd`, a file.  Packets go over as they are, with their times; the way up and the
 * languages stay.  Tags, dates, chapters, covers, attached files, tracks of places and
 * of sensors do not.  ERR_FORMAT: broken, ERR_INVALID: the format cannot hold it. */
int remux(struct input *in, int fd, struct err *e);

#endif
