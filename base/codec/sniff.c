/* Detects a file's media type from magic numbers, ISO base media brands or leading markup. */
#include "base/codec/sniff.h"
#include "base/cursor.h"

#include <string.h>
#include <strings.h>

#define MARKUP_SCAN_MAX 1024 /* bytes searched for an svg or html element */
#define BRANDS_MAX 32
#define RAW "image/x-dcraw" /* any camera raw format */
#define TS_PACKETS 4	    /* packets that identify an MPEG transport stream */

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
	{ RAW, 0, 4, "IIRO" }, /* Olympus */
	{ RAW, 0, 4, "IIRS" },
	{ RAW, 0, 4, "MMOR" },
	{ RAW, 0, 4, "IIU\0" }, /* Panasonic, Leica */
	{ RAW, 0, 15, "FUJIFILMCCD-RAW" },
	{ RAW, 0, 11, "II*\0\x10\0\0\0CR\2" }, /* Canon CR2 */
	{ RAW, 6, 8, "HEAPCCDR" },	       /* Canon CRW */
	{ RAW, 0, 4, "\0MRM" },		       /* Minolta */
	{ RAW, 0, 4, "FOVb" },		       /* Sigma */
	{ "image/jxr", 0, 4, "II\xbc\1" },
	{ "image/x-xcf", 0, 9, "gimp xcf " },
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
	{ "video/x-msvideo", 8, 8, "AVI LIST" },
	{ "video/x-ms-asf", 0, 8, "\x30\x26\xb2\x75\x8e\x66\xcf\x11" },
	{ "video/x-flv", 0, 4, "FLV\1" },
	{ "video/mpeg", 0, 4, "\0\0\1\xba" },
	{ "video/x-mxf", 0, 11, "\x06\x0e\x2b\x34\x02\x05\x01\x01\x0d\x01\x02" },
};

static const struct {
	const char brand[5], *type;
} brands[] = {
	{ "avif", "image/avif" }, { "avis", "image/avif" }, { "heic", "image/heic" },
	{ "heix", "image/heic" }, { "heim", "image/heic" }, { "heis", "image/heic" },
	{ "hevc", "image/heic" }, { "hevx", "image/heic" }, { "crx ", RAW },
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
	const char *fallback;

	if (!b || memcmp(name, "ftyp", 4) != 0 || size < 16)
		return NULL;
	fallback = memcmp(b, "M4A ", 4) && memcmp(b, "M4B ", 4) ? "video/mp4" : "audio/mp4";
	cursor_bytes(&c, 4);
	for (i = 16; b && i <= size && i <= 16 + 4 * BRANDS_MAX; i += 4) {
		if (lookup_brand(b))
			return lookup_brand(b);
		if (!memcmp(b, "mif1", 4) || !memcmp(b, "msf1", 4))
			fallback = "image/heic"; /* HEIF that does not name its codec */
		b = cursor_bytes(&c, 4);
	}
	return fallback;
}

/* QuickTime files may start with any box. Most box types are also English words, so those count
 * only with a small size, which text cannot have. */
static bool is_quicktime(const uint8_t *p, size_t n)
{
	static const char words[][5] = { "ftyp", "wide", "free", "skip", "pnot" };

	if (n < 8)
		return false;
	for (size_t i = 0; p[0] == 0 && i < sizeof words / sizeof words[0]; i++)
		if (!memcmp(p + 4, words[i], 4))
			return true;
	return !memcmp(p + 4, "moov", 4) || !memcmp(p + 4, "mdat", 4);
}

/* Each packet ends with 188 bytes that start with 0x47 (ISO/IEC 13818-1, section 2.4.3.2). */
static bool is_transport_stream(const uint8_t *p, size_t n, size_t packet_len)
{
	if (n < TS_PACKETS * packet_len || !memchr(p, 0, packet_len))
		return false;
	for (size_t i = 1; i <= TS_PACKETS; i++)
		if (p[i * packet_len - 188] != 0x47)
			return false;
	return true;
}

static const char *sniff_video(const uint8_t *p, size_t n)
{
	if (is_quicktime(p, n))
		return "video/quicktime";
	if (is_transport_stream(p, n, 188) || is_transport_stream(p, n, 192))
		return "video/mp2t";
	if (n > 4 && !memcmp(p, "OggS", 4) &&
	    memmem(p, n < MARKUP_SCAN_MAX ? n : MARKUP_SCAN_MAX, "\x80theora", 7))
		return "video/ogg";
	return NULL;
}

static uint32_t read_tiff_number(struct cursor *c, bool big_endian, unsigned size)
{
	uint32_t value = 0;

	for (unsigned i = 0; i < size; i++)
		value |= (uint32_t)cursor_u8(c) << 8 * (big_endian ? size - 1 - i : i);
	return value;
}

/* DNG, NEF, ARW and others are TIFF files whose first image is only a small preview, which a TIFF
 * decoder would return in place of the photo. An entry of the first directory reveals that: a
 * NewSubfileType of "reduced resolution" (TIFF 6.0, section 8), or a DNGVersion. */
static bool is_raw_tiff(const uint8_t *p, size_t n)
{
	struct cursor c = cursor_of(p, n);
	bool big = read_tiff_number(&c, false, 2) == 0x4d4d;
	uint32_t version = read_tiff_number(&c, big, 2), offset = read_tiff_number(&c, big, 4);

	if (version != 42 || offset > n)
		return false;
	c = cursor_of(p + offset, n - offset);
	for (uint32_t entries = read_tiff_number(&c, big, 2); entries && !c.bad; entries--) {
		uint32_t tag = read_tiff_number(&c, big, 2), value;

		cursor_bytes(&c, 6); /* type and count */
		value = read_tiff_number(&c, big, 4);
		if ((tag == 254 && value & 1) || tag == 50706)
			return true;
	}
	return false;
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
	const char *type = NULL;
	size_t i;

	for (i = 0; !type && i < sizeof magics / sizeof magics[0]; i++) {
		const struct magic *m = &magics[i];

		if (n >= m->offset + m->n && !memcmp((const char *)p + m->offset, m->bytes, m->n))
			type = m->type;
	}
	if (type && !strcmp(type, "image/tiff") && is_raw_tiff(p, n))
		return RAW;
	if (!type)
		type = sniff_container(p, n);
	if (!type)
		type = sniff_video(p, n);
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
