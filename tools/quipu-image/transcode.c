/* In this order, so that little happens for what is refused:
 *
 *   by its first bytes it is of a kind in the table, and what it is said to be
 *   its header: pixels and frames are within their limits
 *   decoded, shrunk, turned upright, colours to sRGB (vips_thumbnail_buffer; a JPEG is
 *   shrunk while it is decoded), into memory
 *   encoded; the small one and the blurhash are made of that */
#include "tools/quipu-image/transcode.h"
#include "base/bytes.h"
#include "tools/lib/sniff.h"

#include <stdio.h>
#include <string.h>
#include <vips/vips.h>
#include <vips/vector.h>

#define THUMB_EDGE 160 /* tried first, then smaller ones */
#define HASH_EDGE 32
#define QUALITY 85

struct format {
	const char *name, *type;
	int edge_max; /* of the format, or of its encoder */
	bool alpha, moves;
	int (*save)(VipsImage *im, void **bytes, size_t *len);
};

static int save_jpeg(VipsImage *im, void **bytes, size_t *len)
{
	return vips_jpegsave_buffer(im, bytes, len, "Q", QUALITY, "strip", TRUE, "optimize_coding",
				    TRUE, NULL);
}

static int save_png(VipsImage *im, void **bytes, size_t *len)
{
	return vips_pngsave_buffer(im, bytes, len, "strip", TRUE, NULL);
}

/* libvips 8.14 does not hear `strip` here and makes an EXIF chunk of its own.  Chunks are
 * a name, a length and so many bytes, an even number; the first one, VP8X, has a flag for
 * it (https://developers.google.com/speed/webp/docs/riff_container). */
static void drop_exif(uint8_t *p, size_t *len)
{
	size_t at = 12, n;

	while (*len - at >= 8) {
		n = 8 + (((size_t)get_u32(p + at + 4) + 1) & ~(size_t)1);
		if (n > *len - at)
			return;
		if (memcmp(p + at, "EXIF", 4) != 0) {
			at += n;
			continue;
		}
		memmove(p + at, p + at + n, *len - at - n);
		*len -= n;
		p[20] &= (uint8_t)~0x08;
		put_u32(p + 4, (uint32_t)(*len - 8));
	}
}

static int webp(VipsImage *im, void **bytes, size_t *len, int quality)
{
	int rv = vips_webpsave_buffer(im, bytes, len, "Q", quality, "strip", TRUE, NULL);

	if (!rv)
		drop_exif(*bytes, len);
	return rv;
}

static int save_webp(VipsImage *im, void **bytes, size_t *len)
{
	return webp(im, bytes, len, QUALITY);
}

static int save_gif(VipsImage *im, void **bytes, size_t *len)
{
	return vips_gifsave_buffer(im, bytes, len, "strip", TRUE, NULL);
}

static const struct format formats[] = {
	{ "jpeg", "image/jpeg", 65500, false, false, save_jpeg },
	{ "png", "image/png", VIPS_MAX_COORD, true, false, save_png },
	{ "webp", "image/webp", 16383, true, true, save_webp },
	{ "gif", "image/gif", 65535, true, true, save_gif },
};

/* What is let through, and what becomes of it where its format is kept: phones make HEIC
 * and AVIF, but few others can show them. */
static const struct {
	const char *type, *format;
} kinds[] = {
	{ "image/jpeg", "jpeg" }, { "image/png", "png" },  { "image/gif", "gif" },
	{ "image/webp", "webp" }, { "image/tiff", "png" }, { "image/heic", "jpeg" },
	{ "image/avif", "jpeg" },
};
#define LET_THROUGH "jpeg, png, gif, webp, tiff, heic and avif are"

static const struct format *format_of(const char *name)
{
	size_t i;

	for (i = 0; i < sizeof formats / sizeof formats[0]; i++)
		if (!strcmp(formats[i].name, name))
			return &formats[i];
	return NULL;
}

bool remake_knows(const char *format)
{
	return !strcmp(format, "keep") || (format_of(format) && strcmp(format, "gif") != 0);
}

/* libvips' first sentence. */
static int broken(struct err *e, const char *type)
{
	const char *why = vips_error_buffer();
	int n = (int)strcspn(why, "\n");

	if (strstr(why, "out of memory"))
		return err_set(e, ERR_TOO_LARGE, "%s: it needs more memory than it may have", type);
	return err_set(e, ERR_FORMAT, "%s, but broken: %.*s", type, n < 200 ? n : 200, why);
}

/* What libraries would tell a developer; people get one line from us. */
static void quiet(const char *domain, GLogLevelFlags level, const char *text, void *arg)
{
	(void)domain, (void)level, (void)text, (void)arg;
}

int remake_start(struct err *e)
{
	static const char heic[] = "\0\0\0\x18"
				   "ftypheic\0\0\0\0mif1heic";
	VipsImage *im;

	g_log_set_default_handler(quiet, NULL);
	if (VIPS_INIT("quipu-image"))
		return err_set(e, ERR_UNAVAILABLE, "libvips did not start: %s",
			       vips_error_buffer());
	vips_block_untrusted_set(TRUE);
	vips_concurrency_set(1);
	vips_cache_set_max(0);
	vips_vector_set_enabled(FALSE); /* makes code while it runs */
	/* libheif 1.19 looks for its decoders when it is first asked, and not again. */
	im = vips_image_new_from_buffer(heic, sizeof heic - 1, "", NULL);
	if (im)
		g_object_unref(im);
	vips_error_clear();
	return 0;
}

/* ---- before it is decoded -------------------------------------------------------------- */

static int judge_kind(const struct wish *w, const void *in, size_t n, struct remade *out,
		      const struct format **f, struct err *e)
{
	size_t i = 0;

	if (!n)
		return err_set(e, ERR_INVALID, "no picture: nothing at all");
	out->was = sniff(in, n);
	if (w->type && !sniff_same(w->type, out->was))
		return err_set(e, ERR_INVALID, "it says %.60s and is %s", w->type, out->was);
	while (i < sizeof kinds / sizeof kinds[0] && strcmp(kinds[i].type, out->was) != 0)
		i++;
	if (i == sizeof kinds / sizeof kinds[0])
		return err_set(e, ERR_INVALID, "%s is not let through; " LET_THROUGH, out->was);
	*f = format_of(strcmp(w->format, "keep") ? w->format : kinds[i].format);
	return 0;
}

struct header {
	bool icc, alpha;
	int frames; /* that are wanted */
};

static int judge_header(const struct wish *w, const void *in, size_t n, const char *type,
			bool moves, struct header *h, struct err *e)
{
	VipsImage *im = vips_image_new_from_buffer(in, n, "", "access", VIPS_ACCESS_SEQUENTIAL,
						   NULL);
	int pages, width, height;
	uint64_t pixels;

	if (!im)
		return broken(e, type);
	pages = vips_image_get_n_pages(im);
	width = vips_image_get_width(im);
	height = vips_image_get_height(im);
	h->icc = vips_image_get_typeof(im, VIPS_META_ICC_NAME) != 0;
	h->alpha = vips_image_hasalpha(im);
	g_object_unref(im);
	h->frames = moves && !w->still && pages > 1 &&
				    (!strcmp(type, "image/gif") || !strcmp(type, "image/webp")) ?
			    pages :
			    1;
	pixels = (uint64_t)width * (uint64_t)height * (uint64_t)h->frames;
	if (h->frames > REMAKE_FRAMES_MAX)
		return err_set(e, ERR_TOO_LARGE, "%d frames, over %d", pages, REMAKE_FRAMES_MAX);
	if (pixels > w->max_pixels)
		return err_set(e, ERR_TOO_LARGE, "%d x %d pixels in %d frame%s, over %llu", width,
			       height, h->frames, h->frames > 1 ? "s" : "",
			       (unsigned long long)w->max_pixels);
	return 0;
}

/* ---- decoding ----------------------------------------------------------------------------- */

/* `in` is given back whatever happens, so that steps can be written one after another. */
static VipsImage *then(VipsImage *in, VipsImage *out, int rv)
{
	g_object_unref(in);
	return rv ? NULL : out;
}

static VipsImage *flat(VipsImage *in)
{
	VipsArrayDouble *white = vips_array_double_newv(1, 255.0);
	VipsImage *out = NULL;
	int rv = 0;

	if (!vips_image_hasalpha(in)) {
		vips_area_unref(VIPS_AREA(white));
		return in;
	}
	rv = vips_flatten(in, &out, "background", white, NULL);
	vips_area_unref(VIPS_AREA(white));
	return then(in, out, rv);
}

/* Everything that came with the pixels, but what an animation is made of.  Savers' own
 * `strip` is a second lock, not the first. */
static void forget(VipsImage *im)
{
	static const char *const stays[] = { VIPS_META_PAGE_HEIGHT, VIPS_META_N_PAGES, "delay",
					     "loop", NULL };
	char **fields = vips_image_get_fields(im), **f;

	for (f = fields; f && *f; f++)
		if (!g_strv_contains(stays, *f))
			vips_image_remove(im, *f); /* not what every image has */
	g_strfreev(fields);
}

static VipsImage *decoded(const void *in, size_t n, int edge, const struct header *h)
{
	/* This way it is told to the decoder itself: a picture that ends early is none. */
	const char *options = h->frames > 1 ? "[n=-1,fail-on=truncated]" : "[fail-on=truncated]";
	VipsImage *im = NULL, *out;
	int rv = h->icc ? vips_thumbnail_buffer((void *)in, n, &im, edge, "height", edge, "size",
						VIPS_SIZE_DOWN, "option_string", options,
						"export_profile", "srgb", NULL) :
			  vips_thumbnail_buffer((void *)in, n, &im, edge, "height", edge, "size",
						VIPS_SIZE_DOWN, "option_string", options, NULL);

	if (rv)
		return NULL;
	if (vips_image_get_format(im) != VIPS_FORMAT_UCHAR) {
		rv = vips_cast(im, &out, VIPS_FORMAT_UCHAR, "shift", TRUE, NULL);
		im = then(im, out, rv);
	}
	if (!im)
		return NULL;
	out = vips_image_copy_memory(im);
	if (out)
		forget(out);
	return then(im, out, !out);
}

/* ---- the small one and its hash -------------------------------------------------------------- */

/* `first`: the first frame. */
static int make_thumb(VipsImage *first, struct remade *out)
{
	static const int qualities[] = { 70, 45 };
	VipsImage *small;
	int edge, rv;
	size_t i;

	for (edge = THUMB_EDGE; edge >= 10; edge = edge * 3 / 4) {
		if (vips_thumbnail_image(first, &small, edge, "height", edge, "size",
					 VIPS_SIZE_DOWN, NULL))
			return -1;
		for (i = 0; i < sizeof qualities / sizeof qualities[0]; i++) {
			rv = webp(small, &out->thumb, &out->thumb_len, qualities[i]);
			if (rv || out->thumb_len <= REMAKE_THUMB_MAX) {
				g_object_unref(small);
				return rv;
			}
			g_free(out->thumb);
		}
		g_object_unref(small);
	}
	out->thumb = NULL;
	out->thumb_len = 0;
	return 0;
}

static int make_hash(VipsImage *first, struct remade *out)
{
	VipsImage *small = NULL, *rgb = NULL;
	size_t len;
	uint8_t *pixels = NULL;
	bool wide = out->width >= out->height;

	if (vips_thumbnail_image(first, &small, HASH_EDGE, "height", HASH_EDGE, "size",
				 VIPS_SIZE_DOWN, NULL))
		return -1;
	small = flat(small);
	if (small && !vips_colourspace(small, &rgb, VIPS_INTERPRETATION_sRGB, NULL)) {
		pixels = vips_image_write_to_memory(rgb, &len);
		if (pixels && vips_image_get_bands(rgb) == 3)
			blurhash(out->blurhash, pixels, (unsigned)vips_image_get_width(rgb),
				 (unsigned)vips_image_get_height(rgb), wide ? 4 : 3, wide ? 3 : 4);
		g_object_unref(rgb);
	}
	g_free(pixels);
	if (small)
		g_object_unref(small);
	return out->blurhash[0] ? 0 : -1;
}

static int make_all(VipsImage *im, const struct wish *w, const struct format *f, struct remade *out)
{
	int height = vips_image_get_page_height(im);
	VipsImage *first;
	int rv;

	out->type = f->type;
	out->width = (unsigned)vips_image_get_width(im);
	out->height = (unsigned)height;
	out->frames = (unsigned)(vips_image_get_height(im) / height);
	rv = f->save(im, &out->bytes, &out->len);
	if (rv || vips_extract_area(im, &first, 0, 0, vips_image_get_width(im), height, NULL))
		return -1;
	rv = make_hash(first, out);
	if (!rv && w->thumb)
		rv = make_thumb(first, out);
	g_object_unref(first);
	return rv;
}

int remake(const struct wish *w, const void *in, size_t n, struct remade *out, struct err *e)
{
	const struct format *f;
	struct header h = { 0 };
	VipsImage *im;
	int edge, rv;

	*out = (struct remade){ 0 };
	rv = judge_kind(w, in, n, out, &f, e);
	if (!rv)
		rv = judge_header(w, in, n, out->was, f->moves, &h, e);
	if (rv)
		return rv;
	if (h.alpha && !f->alpha && !strcmp(w->format, "keep"))
		f = format_of("webp");
	edge = w->edge && w->edge < (unsigned)f->edge_max ? (int)w->edge : f->edge_max;
	im = decoded(in, n, edge, &h);
	if (im && !f->alpha)
		im = flat(im);
	if (!im)
		return broken(e, out->was);
	rv = make_all(im, w, f, out);
	g_object_unref(im);
	return rv ? broken(e, out->was) : 0;
}
