/* Re-encodes an image with libvips. The cheap checks come first:
 *
 *   1. The magic bytes must identify a supported format, and match the declared type.
 *   2. The pixel and frame counts in the header must be within their limits.
 *   3. vips_thumbnail_buffer() decodes, scales and rotates the image and converts it to sRGB.
 *   4. The decoded pixels are encoded as the output image, the BlurHash and the thumbnail. */
#include "tools/quipu-image/transcode.h"
#include "base/bytes.h"
#include "base/codec/sniff.h"

#include <dlfcn.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <vips/vips.h>
#include <vips/vector.h>

#define THUMB_EDGE 160 /* pixels; reduced until the thumbnail fits its size limit */
#define HASH_EDGE 32
#define QUALITY 85
/* These keep the text of a long screenshot readable, as in client/web/app/files/prepare.ts. */
#define SHORT_EDGE_MIN 1080.0
#define LONG_AREA_FACTOR 3.0

struct format {
	const char *name, *type;
	int edge_max; /* longest side that the format and its encoder support */
	bool alpha, animated;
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

/* Removes the EXIF chunk that libvips 8.14 adds to WebP files despite `strip`, and clears its
 * flag in the VP8X chunk. A RIFF chunk is a tag, a length and data padded to an even size
 * (https://developers.google.com/speed/webp/docs/riff_container). */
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

static int encode_webp(VipsImage *im, void **bytes, size_t *len, int quality)
{
	int rv = vips_webpsave_buffer(im, bytes, len, "Q", quality, "strip", TRUE, NULL);

	if (!rv)
		drop_exif(*bytes, len);
	return rv;
}

static int save_webp(VipsImage *im, void **bytes, size_t *len)
{
	return encode_webp(im, bytes, len, QUALITY);
}

static int save_gif(VipsImage *im, void **bytes, size_t *len)
{
	return vips_gifsave_buffer(im, bytes, len, "strip", TRUE, NULL);
}

static const struct format formats[] = {
	{ "jpeg", "image/jpeg", 65500, false, false, save_jpeg },
	{ "png", "image/png", 10000000, true, false, save_png },
	{ "webp", "image/webp", 16383, true, true, save_webp },
	{ "gif", "image/gif", 65535, true, true, save_gif },
};

/* The accepted input types, and their output formats for "keep". HEIC and AVIF are converted
 * because few viewers support them. */
static const struct {
	const char *type, *format;
} input_types[] = {
	{ "image/jpeg", "jpeg" }, { "image/png", "png" },  { "image/gif", "gif" },
	{ "image/webp", "webp" }, { "image/tiff", "png" }, { "image/heic", "jpeg" },
	{ "image/avif", "jpeg" },
};
#define SUPPORTED_FORMATS "JPEG, PNG, GIF, WebP, TIFF, HEIC and AVIF"

static const struct format *find_format(const char *name)
{
	size_t i;

	for (i = 0; i < sizeof formats / sizeof formats[0]; i++)
		if (!strcmp(formats[i].name, name))
			return &formats[i];
	return NULL;
}

bool transcode_format_valid(const char *format)
{
	return !strcmp(format, "keep") || (find_format(format) && strcmp(format, "gif") != 0);
}

/* Converts the first line of the libvips error buffer into an error. */
static int decode_error(struct err *e, const char *type)
{
	const char *message = vips_error_buffer();
	int n = (int)strcspn(message, "\n");

	if (strstr(message, "out of memory"))
		return err_set(e, ERR_TOO_LARGE, "cannot decode %s: memory limit exceeded", type);
	return err_set(e, ERR_FORMAT, "cannot decode %s: %.*s", type, n < 200 ? n : 200, message);
}

/* Discards library warnings, because standard error is reserved for one error message. */
static void discard_log(const char *domain, GLogLevelFlags level, const char *text, void *arg)
{
	(void)domain, (void)level, (void)text, (void)arg;
}

/* libvips loads all of its modules, including ImageMagick and Poppler, which takes longer than
 * transcoding a small image. Only the HEIF module is needed. If it is in the usual place next to
 * the library, it is loaded here, and VIPSHOME hides the others. */
static int start_vips(void)
{
	g_autofree char *dir = NULL, *module = NULL;
	Dl_info library;

	if (dladdr((void *)vips_init, &library)) {
		dir = g_path_get_dirname(library.dli_fname);
		module = g_strdup_printf("%s/vips-modules-%d.%d/vips-heif.so", dir, vips_version(0),
					 vips_version(1));
	}
	if (!module || !g_file_test(module, G_FILE_TEST_EXISTS))
		return VIPS_INIT("quipu-image");
	setenv("VIPSHOME", "/dev/null", 1);
	if (VIPS_INIT("quipu-image"))
		return -1;
	g_module_open(module, G_MODULE_BIND_LAZY); /* If this fails, HEIF images are rejected. */
	return 0;
}

int transcode_init(struct err *e)
{
	static const char heic[] = "\0\0\0\x18"
				   "ftypheic\0\0\0\0mif1heic";
	VipsImage *im;

	g_log_set_default_handler(discard_log, NULL);
	if (start_vips())
		return err_set(e, ERR_UNAVAILABLE, "cannot initialize libvips: %s",
			       vips_error_buffer());
	vips_block_untrusted_set(TRUE);
	vips_concurrency_set(1);
	vips_cache_set_max(0);
	vips_vector_set_enabled(FALSE); /* its JIT compiler needs executable memory */
	/* libheif 1.19 loads its plugins on first use, which must happen outside the sandbox. */
	im = vips_image_new_from_buffer(heic, sizeof heic - 1, "", NULL);
	if (im)
		g_object_unref(im);
	vips_error_clear();
	return 0;
}

/* ---- Validation -------------------------------------------------------------------------- */

static int validate_type(const struct transcode_options *options, const void *in, size_t n,
			 struct transcode_result *out, const struct format **f, struct err *e)
{
	size_t i = 0;

	if (!n)
		return err_set(e, ERR_INVALID, "the input is empty");
	out->input_type = sniff(in, n);
	if (options->type && !sniff_same(options->type, out->input_type))
		return err_set(e, ERR_INVALID, "the declared type is %.60s, but the content is %s",
			       options->type, out->input_type);
	while (i < sizeof input_types / sizeof input_types[0] &&
	       strcmp(input_types[i].type, out->input_type) != 0)
		i++;
	if (i == sizeof input_types / sizeof input_types[0])
		return err_set(e, ERR_INVALID,
			       "%s is not supported; the supported formats are " SUPPORTED_FORMATS,
			       out->input_type);
	*f = find_format(strcmp(options->format, "keep") ? options->format : input_types[i].format);
	return 0;
}

struct header {
	bool icc, alpha;
	int width, height; /* of one frame */
	int frames;	   /* number of frames to decode */
};

static int validate_header(const struct transcode_options *options, const void *in, size_t n,
			   const char *type, bool animated, struct header *h, struct err *e)
{
	VipsImage *im = vips_image_new_from_buffer(in, n, "", "access", VIPS_ACCESS_SEQUENTIAL,
						   NULL);
	int pages, width, height;
	uint64_t pixels;

	if (!im)
		return decode_error(e, type);
	pages = vips_image_get_n_pages(im);
	width = vips_image_get_width(im);
	height = vips_image_get_height(im);
	h->width = width;
	h->height = height;
	h->icc = vips_image_get_typeof(im, VIPS_META_ICC_NAME) != 0;
	h->alpha = vips_image_hasalpha(im);
	g_object_unref(im);
	h->frames = animated && !options->still && pages > 1 &&
				    (!strcmp(type, "image/gif") || !strcmp(type, "image/webp")) ?
			    pages :
			    1;
	pixels = (uint64_t)width * (uint64_t)height * (uint64_t)h->frames;
	if (h->frames > TRANSCODE_FRAMES_MAX)
		return err_set(e, ERR_TOO_LARGE, "the image has %d frames, the limit is %d", pages,
			       TRANSCODE_FRAMES_MAX);
	if (pixels > options->max_pixels)
		return err_set(
			e, ERR_TOO_LARGE,
			"the image has %d x %d pixels in %d frame%s, the limit is %llu pixels",
			width, height, h->frames, h->frames > 1 ? "s" : "",
			(unsigned long long)options->max_pixels);
	return 0;
}

/* ---- Decoding ---------------------------------------------------------------------------- */

/* Ends a pipeline step: releases its input, and returns its output or NULL if it failed. */
static VipsImage *finish_step(VipsImage *in, VipsImage *out, int rv)
{
	g_object_unref(in);
	return rv ? NULL : out;
}

/* Replaces transparency with a white background. Takes ownership of `in`. */
static VipsImage *flatten_alpha(VipsImage *in)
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
	return finish_step(in, out, rv);
}

/* Removes all metadata except animation parameters. The encoders' `strip` option is only a
 * second safeguard. */
static void strip_metadata(VipsImage *im)
{
	static const char *const kept_fields[] = { VIPS_META_PAGE_HEIGHT, VIPS_META_N_PAGES,
						   "delay", "loop", NULL };
	char **fields = vips_image_get_fields(im), **f;

	for (f = fields; f && *f; f++)
		if (!g_strv_contains(kept_fields, *f))
			vips_image_remove(im, *f); /* has no effect on built-in fields */
	g_strfreev(fields);
}

/* Returns the longer side that the limit on the area permits. */
static int edge_for_area(const struct header *h, unsigned area)
{
	double scale = sqrt(area / ((double)h->width * h->height));
	double readable = SHORT_EDGE_MIN / MIN(h->width, h->height);

	scale = CLAMP(readable, scale, scale * sqrt(LONG_AREA_FACTOR));
	return (int)MAX(1, MIN(scale, 1) * MAX(h->width, h->height) + 0.5);
}

static VipsImage *decode_image(const void *in, size_t n, int edge, const struct header *h)
{
	/* The option string reaches the decoder, which then rejects truncated images. */
	const char *loader_options = h->frames > 1 ? "[n=-1,fail-on=truncated]" :
						     "[fail-on=truncated]";
	VipsImage *im = NULL, *out;
	int rv = h->icc ? vips_thumbnail_buffer((void *)in, n, &im, edge, "height", edge, "size",
						VIPS_SIZE_DOWN, "option_string", loader_options,
						"export_profile", "srgb", NULL) :
			  vips_thumbnail_buffer((void *)in, n, &im, edge, "height", edge, "size",
						VIPS_SIZE_DOWN, "option_string", loader_options,
						NULL);

	if (rv)
		return NULL;
	if (vips_image_get_format(im) != VIPS_FORMAT_UCHAR) {
		rv = vips_cast(im, &out, VIPS_FORMAT_UCHAR, "shift", TRUE, NULL);
		im = finish_step(im, out, rv);
	}
	if (!im)
		return NULL;
	out = vips_image_copy_memory(im);
	if (out)
		strip_metadata(out);
	return finish_step(im, out, !out);
}

/* ---- Encoding ---------------------------------------------------------------------------- */

/* Encodes a thumbnail of the first frame, reducing quality and size until it fits. */
static int encode_thumbnail(VipsImage *first, struct transcode_result *out)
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
			rv = encode_webp(small, &out->thumb, &out->thumb_len, qualities[i]);
			if (rv || out->thumb_len <= TRANSCODE_THUMB_MAX) {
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

static int compute_blurhash(VipsImage *first, struct transcode_result *out)
{
	VipsImage *small = NULL, *rgb = NULL;
	size_t len;
	uint8_t *pixels = NULL;
	bool wide = out->width >= out->height;

	if (vips_thumbnail_image(first, &small, HASH_EDGE, "height", HASH_EDGE, "size",
				 VIPS_SIZE_DOWN, NULL))
		return -1;
	small = flatten_alpha(small);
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

static int encode_outputs(VipsImage *im, const struct transcode_options *options,
			  const struct format *f, struct transcode_result *out)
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
	rv = compute_blurhash(first, out);
	if (!rv && options->thumb)
		rv = encode_thumbnail(first, out);
	g_object_unref(first);
	return rv;
}

int transcode_image(const struct transcode_options *options, const void *in, size_t n,
		    struct transcode_result *out, struct err *e)
{
	const struct format *f;
	struct header h = { 0 };
	VipsImage *im;
	int edge, rv;

	*out = (struct transcode_result){ 0 };
	rv = validate_type(options, in, n, out, &f, e);
	if (!rv)
		rv = validate_header(options, in, n, out->input_type, f->animated, &h, e);
	if (rv)
		return rv;
	if (h.alpha && !f->alpha && !strcmp(options->format, "keep"))
		f = find_format("webp");
	edge = options->edge && options->edge < (unsigned)f->edge_max ? (int)options->edge :
									f->edge_max;
	if (options->area)
		edge = MIN(edge, edge_for_area(&h, options->area));
	im = decode_image(in, n, edge, &h);
	if (im && !f->alpha)
		im = flatten_alpha(im);
	if (!im)
		return decode_error(e, out->input_type);
	rv = encode_outputs(im, options, f, out);
	g_object_unref(im);
	return rv ? decode_error(e, out->input_type) : 0;
}
