/* quipu-image: decodes and re-encodes one untrusted image inside a sandbox. */
#include "base/buf.h"
#include "base/codec/json_writer.h"
#include "base/media/helper_program.h"
#include "base/os/file.h"
#include "tools/lib/cli.h"
#include "tools/quipu-image/sandbox.h"
#include "tools/quipu-image/transcode.h"

#include <errno.h>
#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define MAX_BYTES (64u << 20)
#define MAX_PIXELS 50000000u

struct options {
	struct transcode_options transcode;
	uint64_t max_bytes;
	bool require_sandbox, selftest;
};

static int fail(const struct err *e)
{
	fprintf(stderr, "quipu-image: %s\n", e->msg);
	return (int)helper_status(e);
}

static int read_all(struct buf *b, uint64_t max, struct err *e)
{
	ssize_t n;

	while ((n = read(STDIN_FILENO, buf_reserve(b, 65536), 65536)) != 0) {
		if (n < 0 && errno != EINTR)
			return err_errno(e, errno, "cannot read standard input");
		b->len += n > 0 ? (size_t)n : 0;
		if (b->len > max)
			return err_set(e, ERR_TOO_LARGE,
				       "the image is larger than the limit of %llu bytes",
				       (unsigned long long)max);
	}
	return 0;
}

/* Writes the JSON line, the image and the thumbnail. */
static int write_result(const struct transcode_result *r, const struct sandbox *s, struct err *e)
{
	struct buf line = BUF_INIT;
	struct json_writer w = json_writer_open(&line);
	int rv;

	json_put_string(&w, "type", r->type);
	json_put_u64(&w, "width", r->width);
	json_put_u64(&w, "height", r->height);
	json_put_u64(&w, "frames", r->frames);
	json_put_u64(&w, "length", r->len);
	json_put_u64(&w, "thumbnail", r->thumb_len);
	json_put_string(&w, "blurhash", r->blurhash);
	json_put_string(&w, "was", r->input_type);
	json_put_bool(&w, "limits", s->layers & SANDBOX_LIMITS);
	json_put_i64(&w, "landlock", s->landlock);
	json_put_bool(&w, "seccomp", s->layers & SANDBOX_SECCOMP);
	json_writer_close(&w);
	buf_u8(&line, '\n');
	rv = file_write_all(STDOUT_FILENO, line.data, line.len, "standard output", e);
	buf_release(&line);
	if (!rv)
		rv = file_write_all(STDOUT_FILENO, r->bytes, r->len, "standard output", e);
	return rv ? rv :
		    file_write_all(STDOUT_FILENO, r->thumb, r->thumb_len, "standard output", e);
}

static int run(const struct options *o)
{
	static const struct sandbox_limits limits = SANDBOX_LIMITS_IMAGE;
	struct transcode_result r;
	struct sandbox s;
	struct buf in = BUF_INIT;
	struct err e;

	/* Inherited descriptors would bypass the sandbox. */
	close_range(3, ~0u, 0);
	mallopt(M_ARENA_MAX, 1);
	if (transcode_init(&e))
		return fail(&e);
	if (sandbox_enter(&s, SANDBOX_ALL, &limits, &e) && o->require_sandbox)
		return fail(&e);
	if (read_all(&in, o->max_bytes, &e) ||
	    transcode_image(&o->transcode, in.data, in.len, &r, &e) || write_result(&r, &s, &e))
		return fail(&e);
	return 0;
}

static int parse_format(void *settings, const char *format, struct err *e)
{
	struct options *o = settings;

	if (!transcode_format_valid(format))
		return err_set(e, ERR_INVALID, "expected jpeg, png, webp or keep");
	o->transcode.format = format;
	return 0;
}

static const struct cli_option option_table[] = {
	{ "type", 0, "TYPE", "Reject the image unless it has this media type, such as image/png.",
	  CLI_STRING(struct options, transcode.type) },
	{ "format", 0, "FORMAT",
	  "Output format: jpeg, png, webp or keep (default). With keep, TIFF "
	  "becomes PNG, and HEIC and AVIF become JPEG.",
	  CLI_CUSTOM(parse_format) },
	{ "edge", 0, "N", "Scale the image down so that its longer side has at most N pixels.",
	  CLI_NUMBER(struct options, transcode.edge, 1, 65535) },
	{ "area", 0, "N",
	  "Scale the image down to N pixels. A long image keeps 1080 pixels on its shorter side, "
	  "as long as that takes at most three times N.",
	  CLI_NUMBER(struct options, transcode.area, 1, UINT32_MAX) },
	{ "thumb", 0, NULL, "Also write a WebP thumbnail of at most 4096 bytes.",
	  CLI_FLAG(struct options, transcode.thumb) },
	{ "still", 0, NULL, "Keep only the first frame of an animation.",
	  CLI_FLAG(struct options, transcode.still) },
	{ "max-bytes", 0, "N", "Reject input larger than N bytes (default: 67108864).",
	  CLI_NUMBER(struct options, max_bytes, 1, UINT64_MAX) },
	{ "max-pixels", 0, "N",
	  "Reject more than N pixels, summed over all frames (default: 50000000).",
	  CLI_NUMBER(struct options, transcode.max_pixels, 1, UINT64_MAX) },
	{ "require-sandbox", 0, NULL, "Fail if the kernel does not support every sandbox layer.",
	  CLI_FLAG(struct options, require_sandbox) },
	{ "check", 0, NULL,
	  "Test the sandbox: attempt forbidden operations and report which layer "
	  "blocks each one.",
	  CLI_FLAG(struct options, selftest) },
	{ 0 },
};

static const struct cli_program program = {
	.name = "quipu-image",
	.summary = "Re-encode an untrusted image in a sandbox",
	.description = "Reads a JPEG, PNG, GIF, WebP, TIFF, HEIC or AVIF image from standard "
		       "input, rotates it upright, converts it to sRGB and removes its "
		       "metadata. The process drops file system and network access before it "
		       "reads any input.\n"
		       "The output is one line of JSON, followed by the image and the "
		       "thumbnail. The JSON fields \"length\" and \"thumbnail\" give their "
		       "sizes in bytes.",
	.example = "quipu-image --format webp --edge 1600 --thumb < photo.jpg > result\n"
		   "quipu-image --check",
	.exit_status = "0 Success.\n"
		       "1 The image is corrupt.\n"
		       "2 The command line is invalid.\n"
		       "3 The file type is not allowed.\n"
		       "4 The image is too large.\n"
		       "5 The sandbox is unavailable.",
	.options = option_table,
};

int main(int argc, char **argv)
{
	struct options o = { .transcode = { .format = "keep", .max_pixels = MAX_PIXELS },
			     .max_bytes = MAX_BYTES };

	cli_parse(&program, argc, argv, &o);
	if (o.selftest)
		return sandbox_selftest() ? 0 : HELPER_NO_SANDBOX;
	/* Skip exit handlers, which may need system calls that the sandbox forbids. */
	_exit(run(&o));
}
