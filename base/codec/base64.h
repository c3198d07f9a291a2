/* Base64 and base64url (RFC 4648). The decoders accept only the canonical encoding: they reject
 * whitespace, incorrect padding and non-zero trailing bits. */
#ifndef QUIPU_BASE_CODEC_BASE64_H
#define QUIPU_BASE_CODEC_BASE64_H

#include "base/buf.h"

/* Appends n bytes as unpadded base64url. */
void base64url_put(struct buf *out, const void *p, size_t n);

/* Decodes n characters of unpadded base64url and appends the bytes. Returns false, appending
 * nothing, if the input is invalid. */
bool base64url_get(struct buf *out, const char *s, size_t n);

/* Like the functions above, but with the standard alphabet and padding. */
void base64_put(struct buf *out, const void *p, size_t n);
bool base64_get(struct buf *out, const char *s, size_t n);

#endif
