/* Maps between file names, media types and kinds of media for the client's attachments. */
#include "client/attachments/media_type.h"
#include "base/codec/sniff.h"

#include <string.h>
#include <strings.h>

static const struct {
	const char *extension, *type;
} types[] = {
#define X(extension, type) { extension, type },
#include "client/attachments/mime_type.tbl"
};

const char *media_type_for_name(const char *name)
{
	const char *dot = strrchr(name, '.');

	for (size_t i = 0; dot && i < sizeof types / sizeof types[0]; i++)
		if (strcasecmp(dot + 1, types[i].extension) == 0)
			return types[i].type;
	return "application/octet-stream";
}

const char *media_type_extension(const char *type)
{
	for (size_t i = 0; i < sizeof types / sizeof types[0]; i++)
		if (strcmp(types[i].type, type) == 0)
			return types[i].extension;
	return NULL;
}

enum media_kind media_kind_of_type(const char *type)
{
	if (strncmp(type, "image/", 6) == 0)
		return MEDIA_IMAGE;
	return strncmp(type, "video/", 6) == 0 ? MEDIA_VIDEO : MEDIA_OTHER;
}

enum media_kind media_kind_of_content(const void *header, size_t n)
{
	/* These formats have no camera metadata, and unrelated files often match their weak
	 * signatures. */
	static const char *const harmless[] = { "image/bmp", "image/vnd.microsoft.icon",
						"image/svg+xml" };
	const char *type = sniff(header, n);

	for (size_t i = 0; i < sizeof harmless / sizeof harmless[0]; i++)
		if (strcmp(type, harmless[i]) == 0)
			return MEDIA_OTHER;
	/* So does a bare JPEG XL codestream: only the container format has metadata. */
	if (n >= 2 && memcmp(header, "\xff\x0a", 2) == 0)
		return MEDIA_OTHER;
	return media_kind_of_type(type);
}
