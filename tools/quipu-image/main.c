/* quipu-image: one picture that nobody trusts, made anew by a process that can do
 * nothing else. */
#include "base/buf.h"
#include "base/os/file.h"
#include "base/os/helper_program.h"
#include "tools/quipu-image/transcode.h"
#include "tools/quipu-image/sandbox.h"

#include <errno.h>
#include <getopt.h>
#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define MAX_BYTES (64u << 20)
#define MAX_PIXELS 50000000u

static const char usage[] =
	"usage: quipu-image [options] < PICTURE > ANSWER\n"
	"       quipu-image --check\n"
	"\n"
	"Reads a jpeg, png, gif, webp, tiff, heic or avif and writes it anew: upright, in sRGB,\n"
	"without a word about where, when and with what it was taken.  The answer is a line of\n"
	"JSON, then `length` bytes of picture, then `thumbnail` bytes of a small one (webp).\n"
	"Before the first byte is read, the process gives up files, network and most else.\n"
	"\n"
	"  --type TYPE        what it is said to be (image/png); refused when it is not\n"
	"  --format FORMAT    jpeg, png, webp, or keep (the default; tiff becomes png, heic and\n"
	"                     avif jpeg)\n"
	"  --edge N           shrink it, so that its longer side has N pixels at most\n"
	"  --thumb            a small one too, of 4096 bytes at most\n"
	"  --still            of an animation the first frame only\n"
	"  --max-bytes N      refuse larger files (67108864)\n"
	"  --max-pixels N     refuse more pixels, all frames together (50000000)\n"
	"  --require-sandbox  refuse where the kernel lacks a part of the sandbox\n"
	"  --check            try what a burglar would, and say which part refuses it\n"
	"  -h, --help         this text\n"
	"\n"
	"Exit status: 0 done, 1 a broken picture, 2 usage, 3 not a picture that is let through,\n"
	"4 too large, 5 no sandbox.  One line on standard error says why.\n";

struct options {
	struct wish wish;
	uint64_t max_bytes;
	bool locked;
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
			return err_errno(e, errno, "standard input");
		b->len += n > 0 ? (size_t)n : 0;
		if (b->len > max)
			return err_set(e, ERR_TOO_LARGE, "more than %llu bytes",
				       (unsigned long long)max);
	}
	return 0;
}

/* All words in it are ours, and none needs an escape. */
static int answer(const struct remade *r, const struct sandbox *s, struct err *e)
{
	char line[512];
	int n = snprintf(line, sizeof line,
			 "{\"type\":\"%s\",\"width\":%u,\"height\":%u,\"frames\":%u,"
			 "\"length\":%zu,\"thumbnail\":%zu,\"blurhash\":\"%s\",\"was\":\"%s\","
			 "\"limits\":%s,\"landlock\":%d,\"seccomp\":%s}\n",
			 r->type, r->width, r->height, r->frames, r->len, r->thumb_len, r->blurhash,
			 r->was, s->parts & SANDBOX_LIMITS ? "true" : "false", s->landlock,
			 s->parts & SANDBOX_SECCOMP ? "true" : "false");
	int rv = file_write_all(STDOUT_FILENO, line, (size_t)n, "standard output", e);

	if (!rv)
		rv = file_write_all(STDOUT_FILENO, r->bytes, r->len, "standard output", e);
	return rv ? rv :
		    file_write_all(STDOUT_FILENO, r->thumb, r->thumb_len, "standard output", e);
}

static int run(const struct options *o)
{
	static const struct sandbox_limits limits = SANDBOX_LIMITS_PICTURE;
	struct remade r;
	struct sandbox s;
	struct buf in = BUF_INIT;
	struct err e;

	/* Whatever our parent left open is none of ours. */
	close_range(3, ~0u, 0);
	mallopt(M_ARENA_MAX, 1);
	if (remake_start(&e))
		return fail(&e);
	if (sandbox_enter(&s, SANDBOX_ALL, &limits, &e) && o->locked)
		return fail(&e);
	if (read_all(&in, o->max_bytes, &e) || remake(&o->wish, in.data, in.len, &r, &e) ||
	    answer(&r, &s, &e))
		return fail(&e);
	return 0;
}

static bool number(const char *text, uint64_t *out)
{
	char *end;

	errno = 0;
	*out = strtoull(text, &end, 10);
	return !errno && *text >= '0' && *text <= '9' && !*end && *out;
}

static bool option(struct options *o, int c, const char *arg)
{
	uint64_t n = 0;
	bool good = true;

	switch (c) {
	case 't':
		o->wish.type = arg;
		break;
	case 'f':
		o->wish.format = arg;
		return remake_knows(arg);
	case 'e':
		good = number(arg, &n) && n <= 65535;
		o->wish.edge = (unsigned)n;
		break;
	case 'T':
		o->wish.thumb = true;
		break;
	case 's':
		o->wish.still = true;
		break;
	case 'b':
		return number(arg, &o->max_bytes);
	case 'p':
		return number(arg, &o->wish.max_pixels);
	case 'r':
		o->locked = true;
		break;
	default:
		good = false;
	}
	return good;
}

int main(int argc, char **argv)
{
	static const struct option options[] = {
		{ "type", required_argument, NULL, 't' },
		{ "format", required_argument, NULL, 'f' },
		{ "edge", required_argument, NULL, 'e' },
		{ "thumb", no_argument, NULL, 'T' },
		{ "still", no_argument, NULL, 's' },
		{ "max-bytes", required_argument, NULL, 'b' },
		{ "max-pixels", required_argument, NULL, 'p' },
		{ "require-sandbox", no_argument, NULL, 'r' },
		{ "check", no_argument, NULL, 'c' },
		{ "help", no_argument, NULL, 'h' },
		{ NULL, 0, NULL, 0 },
	};
	struct options o = { .wish = { .format = "keep", .max_pixels = MAX_PIXELS },
			     .max_bytes = MAX_BYTES };
	int c;

	while ((c = getopt_long(argc, argv, "h", options, NULL)) != -1) {
		if (c == 'h') {
			fputs(usage, stdout);
			return 0;
		}
		if (c == 'c')
			return sandbox_prove() ? 0 : HELPER_NO_SANDBOX;
		if (!option(&o, c, optarg)) {
			if (c != '?')
				fprintf(stderr, "quipu-image: not an option's value: %s\n", optarg);
			return HELPER_USAGE;
		}
	}
	if (optind < argc) {
		fputs(usage, stderr);
		return HELPER_USAGE;
	}
	/* No clean-up: libraries would look for files and threads that they cannot have. */
	_exit(run(&o));
}
