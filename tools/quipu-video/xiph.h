/* Removes metadata from Vorbis and Theora codec headers. A container stores three header
 * packets per stream: identification, comments and setup. The comments can reveal a video's
 * title, date and location. */
#ifndef QUIPU_TOOLS_QUIPU_VIDEO_XIPH_H
#define QUIPU_TOOLS_QUIPU_VIDEO_XIPH_H

#include <stddef.h>
#include <stdint.h>

/* Erases the comments in place, without changing the size of any packet. `headers` uses either
 * Xiph lacing (RFC 9559) or a 16-bit length before each packet, as FFmpeg does for Ogg. Returns
 * false and changes nothing if the headers are malformed. */
bool xiph_erase_comments(uint8_t *headers, size_t n);

#endif
