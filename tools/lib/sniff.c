/* Detects a file's media type from magic numbers, ISO base media brands or leading markup. */
#include "tools/lib/sniff.h"
#include "base/cursor.h"

#include <string.h>
#include <strings.h>

#define MARKUP_SCAN_MAX 1024 /* bytes searched for an svg or html element */
#define BRANDS_MAX 32

struct magic {
	const char *type;
	unsigned offset, n;
	const char *bytes;
};

static const struct magic magics[] = {
	{ "image/jpeg", 0, 3, "\xff\xd8\xff" },
	{ "image/png", 0, 8, "\x89PNG\r\n\x1a\n" },
	{ "image/gif", 0, 6, "GIF87a" },
	{ "image/gif", 0, 6, "GIF89a" },
	{ "image/webp", 8, 6, "WEBPVP" },
	{ "image/tiff", 0, 4, "II*\0" },
	{ "image/tiff", 0, 4, "MM\0*" },
	{ "image/tiff", 0, 4, "II+\0" },
	{ "image/tiff", 0, 4, "MM\0+" },
	{ "image/bmp", 0, 2, "BM" },
	{ "image/vnd.microsoft.icon", 0, 4, "\0\0\1\0" },
	{ "image/vnd.adobe.photoshop", 0, 4, "8BPS" },
	{ "image/x-exr", 0, 4, "v/1\1" },
	{ "image/vnd.radiance", 0, 10, "#?RADIANCE" },
	{ "image/jp2", 0, 12, "\0\0\0\x0cjP  \r\n\x87\n" },
	{ "image/jp2", 0, 4, "\xff\x4f\xff\x51" },
	{ "image/jxl", 0, 12, "\0\0\0\x0cJXL \r\n\x87\n" },
	{ "image/jxl", 0, 2, "\xff\x0a" },
	{ "application/pdf", 0, 5, "%PDF-" },
	{ "application/postscript", 0, 4, "%!PS" },
	{ "application/gzip", 0, 2, "\x1f\x8b" },
	{ "application/zip", 0, 4, "PK\3\4" },
	{ "video/webm", 0, 4, "\x1a\x45\xdf\xa3" },
};

static const struct {
	const char brand[5], *type;
} brands[] = {
	{ "avif", "image/avif" }, { "avis", "image/avif" }, { "heic", "image/heic" },
	{ "heix", "image/heic" }, { "heim", "image/heic" }, { "heis", "image/heic" },
	{ "hevc", "image/heic" }, { "hevx", "image/heic" },
};

static const char *lookup_brand(const uint8_t *b)
{
	size_t i;

	for (i = 0; i < sizeof brands / sizeof brands[0]; i++)
		if (!memcmp(b, brands[i].brand, 4))
			return brands[i].type;
	return NULL;
}

/* Parses an ftyp box: big-endian size, "ftyp", major brand, minor version, compatible brands. */
static const char *sniff_container(const void *p, size_t n)
{
	struct cursor c = cursor_of(p, n);
	uint32_t size = __builtin_bswap32(cursor_u32(&c)), i;
	const uint8_t *name = cursor_bytes(&c, 4), *b = cursor_bytes(&c, 4);
	const char *type;

	if (!b || memcmp(name, "ftyp", 4) != 0 || size < 16)
		return NULL;
	type = lookup_brand(b);
	cursor_bytes(&c, 4);
	for (i = 16; !type && i + 4 <= size && i < 16 + 4 * BRANDS_MAX; i += 4)
		if ((b = cursor_bytes(&c, 4)) != NULL)
			type = lookup_brand(b);
	return type ? type : "video/mp4";
}

/* Classifies text that starts with '<' as SVG, HTML or other XML. Returns NULL for anything
 * else. */
static const char *sniff_markup(const char *p, size_t n)
{
	const char *end = p + (n < MARKUP_SCAN_MAX ? n : MARKUP_SCAN_MAX);

	if (n >= 3 && !memcmp(p, "\xef\xbb\xbf", 3))
		p += 3;
	while (p < end && strchr(" \t\r\n", *p) && *p)
		p++;
	if (p == end || *p != '<')
		return NULL;
	for (; end - p >= 5; p++) {
		if (!strncasecmp(p, "<svg", 4))
			return "image/svg+xml";
		if (!strncasecmp(p, "<html", 5))
			return "text/html";
	}
	return "text/xml";
}

const char *sniff(const void *p, size_t n)
{
	const char *type;
	size_t i;

	for (i = 0; i < sizeof magics / sizeof magics[0]; i++) {
		const struct magic *m = &magics[i];

		if (n >= m->offset + m->n && !memcmp((const char *)p + m->offset, m->bytes, m->n))
			return m->type;
	}
	type = sniff_container(p, n);
	if (!type)
		type = sniff_markup(p, n);
	return type ? type : "application/octet-stream";
}

bool sniff_same(const char *declared, const char *type)
{
	static const char *const aliases[][2] = {
		{ "image/jpg", "image/jpeg" },	{ "image/pjpeg", "image/jpeg" },
		{ "image/x-png", "image/png" }, { "image/heif", "image/heic" },
		{ "image/heif", "image/avif" },
	};
	size_t n = strcspn(declared, "; "), i;

	if (strlen(type) == n && !strncasecmp(declared, type, n))
		return true;
	for (i = 0; i < sizeof aliases / sizeof aliases[0]; i++)
		if (strlen(aliases[i][0]) == n && !strncasecmp(declared, aliases[i][0], n) &&
		    !strcmp(aliases[i][1], type))
			return true;
	return false;
}
