/* Media type detection from a file's first bytes. It runs before any image decoder, so that
 * unrecognized input never reaches one. The signatures come from
 * https://mimesniff.spec.whatwg.org, ISO/IEC 14496-12 section 4.3, and the formats'
 * specifications. */
#ifndef QUIPU_BASE_CODEC_SNIFF_H
#define QUIPU_BASE_CODEC_SNIFF_H

#include <stddef.h>

/* Returns the media type as a static string, or "application/octet-stream" if it is unknown. */
const char *sniff(const void *p, size_t n);

/* Returns true if the untrusted media type `declared` equals `type`, a result of sniff(), or is
 * an alias of it. Case and parameters are ignored. */
bool sniff_same(const char *declared, const char *type);

#endif
