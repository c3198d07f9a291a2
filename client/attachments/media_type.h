/* The media types of attachments, and the decision whether a file needs its metadata removed. */
#ifndef QUIPU_CLIENT_ATTACHMENTS_MEDIA_TYPE_H
#define QUIPU_CLIENT_ATTACHMENTS_MEDIA_TYPE_H

#include <stddef.h>

#define MEDIA_HEADER_LEN 4096 /* bytes that media_kind_of_content() needs of a longer file */

enum media_kind { MEDIA_OTHER, MEDIA_IMAGE, MEDIA_VIDEO };

/* Returns the media type for a file name's extension, or "application/octet-stream". */
const char *media_type_for_name(const char *name);

/* Returns the file extension for a media type, or NULL if it is unknown. */
const char *media_type_extension(const char *type);

enum media_kind media_kind_of_type(const char *type);

/* Returns MEDIA_OTHER unless the start of a file identifies an image or video format that can hold
 * camera metadata, whether or not the helper programs support that format. */
enum media_kind media_kind_of_content(const void *header, size_t n);

#endif
