/* quipu-video: a film that nobody trusts, looked at and copied by a process that can do
 * nothing else. */
#include "base/os/helper_program.h"
#include "tools/quipu-video/frame.h"
#include "tools/quipu-video/remux.h"
#include "tools/quipu-image/sandbox.h"

#include <errno.h>
#include <getopt.h>
#include <malloc.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define ROOM (64u << 20) /* bytes that a copy may be larger: its index */

static const char usage[] =
	"usage: quipu-video [options] < CLIP > ANSWER\n"
	"       quipu-video --clean < CLIP > NEW\n"
	"\n"
	"Reads an mp4, mov, 3gp, mkv, webm or ogv.  The answer is a line of JSON, then `length`\n"
	"bytes of a PNG, one frame that has something to see, upright; where none can be had,\n"
	"`length` is 0 and `why` says it.\n"
	"Before the first byte is read, the process gives up files, network and most else.\n"
	"\n"
	"  --clean            the same film, sound and subtitles, without a word about where,\n"
	"                     when and with what it was made; both are files\n"
	"  --require-sandbox  refuse where the kernel lacks a part of the sandbox\n"
	"  -h, --help         this text\n"
	"\n"
	"Exit status: 0 done, 1 a broken clip, 2 usage, 3 not a clip that is let through,\n"
	"4 too large, 5 no sandbox.  One line on standard error says why.\n";

static int fail(const struct err *e)
{
	fprintf(stderr, "quipu-video: %s\n", e->msg);
	return (int)helper_status(e);
}

/* Words of libraries are about a stranger's file: none may end ours. */
static void plain(char *s)
{
	for (; *s; s++)
		if (*s < ' ' || *s > '~' || *s == '"' || *s == '\\')
			*s = '?';
}

static int look(struct input *in)
{
	struct poster p;

	frame_find(in, &p);
	plain(p.why.msg);
	printf("{\"width\":%u,\"height\":%u,\"duration\":%u,\"length\":%zu,\"why\":\"%s\"}\n",
	       p.width, p.height, p.duration_ms, p.len, p.png ? "" : p.why.msg);
	fwrite(p.png, 1, p.len, stdout);
	return fflush(stdout) ? HELPER_BROKEN : HELPER_DONE;
}

static int run(bool clean, bool locked)
{
	off_t size = lseek(STDIN_FILENO, 0, SEEK_END);
	/* An hour of film is a matter of seconds: nothing is decoded. */
	struct sandbox_limits limits = {
		.cpu_s = clean ? 120 : 20,
		.file = (size > 0 ? (uint64_t)size : 0) + ROOM,
	};
	struct input in = { 0 };
	struct sandbox s;
	struct err e;

	if (size >= 0)
		lseek(STDIN_FILENO, 0, SEEK_SET);
	signal(SIGXFSZ, SIG_IGN); /* the write says it too */
	close_range(3, ~0u, 0);
	mallopt(M_ARENA_MAX, 1);
	input_start();
	if (sandbox_enter(&s, SANDBOX_ALL, &limits, &e) && locked)
		return fail(&e);
	if (input_open(&in, STDIN_FILENO, &e))
		return fail(&e);
	if (!clean)
		return look(&in);
	return remux(&in, STDOUT_FILENO, &e) ? fail(&e) : HELPER_DONE;
}

int main(int argc, char **argv)
{
	static const struct option options[] = {
		{ "clean", no_argument, NULL, 'c' },
		{ "require-sandbox", no_argument, NULL, 'r' },
		{ "help", no_argument, NULL, 'h' },
		{ NULL, 0, NULL, 0 },
	};
	bool clean = false, locked = false;
	int c;

	while ((c = getopt_long(argc, argv, "h", options, NULL)) != -1) {
		if (c == 'h') {
			fputs(usage, stdout);
			return 0;
		}
		if (c == '?')
			return HELPER_USAGE;
		clean |= c == 'c';
		locked |= c == 'r';
	}
	if (optind < argc || (clean && lseek(STDOUT_FILENO, 0, SEEK_CUR) < 0)) {
		fputs(usage, stderr);
		return HELPER_USAGE;
	}
	/* No clean-up: libraries would look for files and threads that they cannot have. */
	_exit(run(clean, locked));
}
