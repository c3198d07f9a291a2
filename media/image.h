/* Pictures that nobody trusts, made anew by quipu-image (tools/quipu-image/main.c): a
 * process that may open nothing and talk to nobody.  What comes back is upright, in sRGB,
 * and says nothing of where, when and with what it was taken.
 *
 *	picture_run(cs, p)  -> p->done(p, ...), once, later, never inside the call
 *	picture_cancel(p)
 *
 * Where the program was not built (no libvips), picture_there() is false: who sends its
 * own pictures says then that they go as they are, who takes others' refuses them. */
#ifndef QUIPU_MEDIA_IMAGE_H
#define QUIPU_MEDIA_IMAGE_H

#include "base/os/child.h"

#include <stdbool.h>

#define PICTURE_IN_MAX (64u << 20) /* bytes */
#define PICTURE_OUT_MAX (128u << 20)
#define PICTURE_TIMEOUT_MS 120000 /* its own end is 20 s of work */
#define PICTURE_AT_ONCE 2	  /* a good number for children_open() */
#define PICTURE_THUMB_MAX 4096
#define PICTURE_ARGS 16

struct picture {
	/* The caller's, borrowed until done() or picture_cancel() */
	const char *program; /* its path; NULL: beside the program that runs */
	int fd;		     /* a file, read from where it stands ... */
	const void *in;	     /* ... or, where fd is -1, these bytes */
	size_t in_len;
	const char *type;   /* what it is said to be, "image/png"; NULL: whatever */
	const char *format; /* wanted: "keep" (or NULL), "jpeg", "png", "webp" */
	uint32_t edge;	    /* its longer side at most, pixels; 0: as large as it is */
	bool thumb;	    /* a small one too */
	bool still;	    /* of an animation the first picture only */
	bool locked;	    /* not where the kernel lacks a part of the sandbox */
	uint64_t owner;	    /* as in struct child */
	/* ERR_INVALID: no picture, not of a kind that is let through, or not what `type`
	 * says.  ERR_FORMAT: a broken one.  ERR_TOO_LARGE, ERR_TIMEOUT, ERR_DAMAGED (it
	 * crashed its decoder).  ERR_NOT_FOUND: no program; ERR_UNAVAILABLE: no sandbox.
	 * The message is for people. */
	void (*done)(struct picture *p, int status, const struct err *e);
	void *arg;
	/* There in done(), and until it returns; texts without quotes, backslashes and what
	 * is not ASCII */
	char made[32]; /* its type: "image/webp" */
	uint32_t width, height, frames;
	char blurhash[65];
	const uint8_t *bytes, *small;
	size_t len, small_len; /* small: a webp picture, <= PICTURE_THUMB_MAX; or 0 */
	/* image.c's */
	struct child child;
	const char *argv[PICTURE_ARGS];
	char edge_text[12];
};

bool picture_there(void);
/* ERR_FULL: too many wait; no callback then. */
int picture_run(struct children *cs, struct picture *p);
void picture_cancel(struct picture *p);
/* What the program answers, borrowed: a line of JSON, the picture, the small one, and
 * nothing else.  false: it is not that. */
bool picture_read(struct picture *p, const uint8_t *answer, size_t n);

#endif
