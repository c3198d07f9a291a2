/* BlurHash (https://github.com/woltapp/blurhash) encodes a blurred preview of an image in about
 * 28 characters, which a client can show during the download. It stores the lowest frequencies
 * of the image's cosine transform in base 83. */
#ifndef QUIPU_TOOLS_QUIPU_IMAGE_BLURHASH_H
#define QUIPU_TOOLS_QUIPU_IMAGE_BLURHASH_H

#include <stddef.h>
#include <stdint.h>

#define BLURHASH_SIDE_MAX 9
#define BLURHASH_MAX (6 + 2 * (BLURHASH_SIDE_MAX * BLURHASH_SIDE_MAX - 1) + 1)

/* Encodes `rgb`, which holds width * height sRGB pixels of 3 bytes each. `nx` and `ny` are the
 * numbers of horizontal and vertical components, from 1 to BLURHASH_SIDE_MAX. Writes
 * 4 + 2 * nx * ny characters and a NUL.
 *
 * The cost is proportional to the pixel count, so scale the image down first. A width of 32
 * pixels gives almost the same result as the original. */
void blurhash(char out[BLURHASH_MAX], const uint8_t *rgb, unsigned width, unsigned height,
	      unsigned nx, unsigned ny);

#endif
