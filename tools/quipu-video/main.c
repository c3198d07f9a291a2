/* quipu-video: previews an untrusted video, or copies it without metadata, inside a sandbox. */
#include "base/codec/json_writer.h"
#include "base/media/helper_program.h"
#include "tools/lib/cli.h"
#include "tools/quipu-image/sandbox.h"
#include "tools/quipu-video/frame.h"
#include "tools/quipu-video/remux.h"

#include <malloc.h>
#include <signal.h>
#include <stdio.h>
#include <unistd.h>

#define OUTPUT_GROWTH_MAX (64u << 20) /* bytes by which a new index may enlarge the copy */

struct options {
	bool clean, require_sandbox;
};

static const struct cli_option option_table[] = {
	{ "clean", 0, NULL,
	  "Write a copy of the video, audio and subtitles without metadata, "
	  "instead of a preview. Input and output must be regular files.",
	  CLI_FLAG(struct options, clean) },
	{ "require-sandbox", 0, NULL, "Fail if the kernel does not support every sandbox layer.",
	  CLI_FLAG(struct options, require_sandbox) },
	{ 0 },
};

static const struct cli_program program = {
	.name = "quipu-video",
	.summary = "Preview or sanitize an untrusted video in a sandbox",
	.description = "Reads an MP4, MOV, 3GP, Matroska, WebM or Ogg video from standard "
		       "input. The process drops file system and network access before it "
		       "reads any input.\n"
		       "By default, the output is one line of JSON followed by a preview frame "
		       "in PNG format. The JSON field \"length\" gives the size of the PNG. If "
		       "no frame can be decoded, the length is 0 and the JSON contains the "
		       "reason.",
	.example = "quipu-video < video.mp4 > preview\n"
		   "quipu-video --clean < video.mp4 > sanitized.mp4",
	.exit_status = "0 Success.\n"
		       "1 The video is corrupt.\n"
		       "2 The command line is invalid.\n"
		       "3 The file type is not allowed.\n"
		       "4 The video is too large.\n"
		       "5 The sandbox is unavailable.",
	.options = option_table,
};

static int fail(const struct err *e)
{
	fprintf(stderr, "quipu-video: %s\n", e->msg);
	return (int)helper_status(e);
}

/* An error message may quote untrusted input, and the parent accepts only printable ASCII. */
static void replace_unsafe_chars(char *s)
{
	for (; *s; s++)
		if (*s < ' ' || *s > '~' || *s == '"' || *s == '\\')
			*s = '?';
}

static int write_preview(struct input *in)
{
	struct buf line = BUF_INIT;
	struct json_writer w = json_writer_open(&line);
	struct preview p;

	preview_extract(in, &p);
	replace_unsafe_chars(p.error.msg);
	json_put_u64(&w, "width", p.width);
	json_put_u64(&w, "height", p.height);
	json_put_u64(&w, "duration", p.duration_ms);
	json_put_u64(&w, "length", p.len);
	json_put_string(&w, "reason", p.png ? "" : p.error.msg);
	puts(json_writer_close(&w));
	buf_release(&line);
	if (p.png)
		fwrite(p.png, 1, p.len, stdout);
	return fflush(stdout) ? HELPER_MALFORMED : HELPER_DONE;
}

static int run(bool clean, bool require_sandbox)
{
	off_t size = lseek(STDIN_FILENO, 0, SEEK_END);
	/* Remuxing decodes nothing, so an hour of video takes only seconds. */
	struct sandbox_limits limits = {
		.cpu_s = clean ? 120 : 20,
		.file = (size > 0 ? (uint64_t)size : 0) + OUTPUT_GROWTH_MAX,
	};
	struct input in = { 0 };
	struct sandbox s;
	struct err e;

	if (size >= 0)
		lseek(STDIN_FILENO, 0, SEEK_SET);
	signal(SIGXFSZ, SIG_IGN); /* write() reports EFBIG instead */
	close_range(3, ~0u, 0);
	mallopt(M_ARENA_MAX, 1);
	input_init();
	if (sandbox_enter(&s, SANDBOX_ALL, &limits, &e) && require_sandbox)
		return fail(&e);
	if (input_open(&in, STDIN_FILENO, &e))
		return fail(&e);
	if (!clean)
		return write_preview(&in);
	return remux(&in, STDOUT_FILENO, &e) ? fail(&e) : HELPER_DONE;
}

int main(int argc, char **argv)
{
	struct options o = { 0 };

	cli_parse(&program, argc, argv, &o);
	if (o.clean && lseek(STDOUT_FILENO, 0, SEEK_CUR) < 0)
		return cli_usage_error("--clean requires standard output to be a seekable file");
	/* Skip exit handlers, which may need system calls that the sandbox forbids. */
	_exit(run(o.clean, o.require_sandbox));
}
