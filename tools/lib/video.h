/* Films that nobody trusts, copied and looked at by quipu-video (tools/quipu-video/main.c): a
 * process that may open nothing and talk to nobody.
 *
 *	clip_run(cs, c)  -> c->done(c, ...), once, later, never inside the call
 *	clip_cancel(c)
 *
 * Where the program was not built (no ffmpeg), clip_there() is false. */
#ifndef QUIPU_TOOLS_LIB_VIDEO_H
#define QUIPU_TOOLS_LIB_VIDEO_H

#include "base/os/child.h"

#include <stdbool.h>

#define CLIP_FRAME_MAX (4u << 20) /* bytes of the PNG: 640 pixels each way have less */
#define CLIP_LOOK_MS 60000	  /* its own end is 20 s of work */

struct clip {
	/* The caller's, borrowed until done() or clip_cancel() */
	const char *program; /* its path; NULL: beside the program that runs */
	int fd;		     /* a file, read from its start */
	int clean_fd;	     /* 0: look at it.  Else an empty file, which gets the same
				  * film without a word of where, when and with what it was
				  * made */
	/* ERR_INVALID: no film, or not of a kind that is let through.  ERR_FORMAT: a broken
	 * one.  ERR_TOO_LARGE, ERR_TIMEOUT, ERR_DAMAGED (it crashed).  ERR_NOT_FOUND: no
	 * program; ERR_UNAVAILABLE: no sandbox.  The message is for people. */
	void (*done)(struct clip *c, int status, const struct err *e);
	void *arg;
	/* There in done(), and until it returns, when it was looked at */
	uint32_t width, height; /* upright, in square pixels */
	uint32_t duration_ms;	/* 0: unknown */
	const uint8_t *frame;	/* PNG */
	size_t frame_len;	/* 0: none, and `why`, in ASCII */
	char why[200];
	/* video.c's */
	struct child child;
	const char *argv[3];
	char *path;
};

bool clip_there(void);
/* ERR_FULL: too many wait; no callback then. */
int clip_run(struct children *cs, struct clip *c);
void clip_cancel(struct clip *c);
/* What the program answers, borrowed: a line of JSON, the frame, and nothing else.
 * false: it is not that. */
bool clip_read(struct clip *c, const uint8_t *answer, size_t n);

#endif
