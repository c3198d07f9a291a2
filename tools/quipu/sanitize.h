/* Pictures and films before they are sealed: made anew, or copied, by helpers
 * (media/image.h, tools/lib/video.h), so that they say nothing of where, when and with
 * what they were made; with a small picture to show before they are fetched.
 *
 * What cannot be cleaned is not sent.  Where a helper was not built, files go as they are,
 * and that is said. */
#ifndef QUIPU_TOOLS_QUIPU_SANITIZE_H
#define QUIPU_TOOLS_QUIPU_SANITIZE_H

#include "media/image.h"
#include "client/uv/upload.h"
#include "tools/lib/video.h"

/* What a ship_source borrows. */
struct source {
	char name[ATTACHMENT_NAME_MAX + 1];
	char *path;
	char type[32], blurhash[ATTACHMENT_BLURHASH_MAX + 1];
	uint8_t thumb[ATTACHMENT_THUMB_MAX];
};

/* The media type by a name's end: tools/quipu/mime_type.tbl. */
const char *source_type(const char *name);

struct cleaner {
	/* The caller's, borrowed until done() or cleaner_cancel() */
	struct children *children;
	const char *folder;	 /* copies of films lie there, without a name */
	struct ship_source *src; /* gets what is to be sent instead: file, type, size ... */
	struct source *own;
	/* status 0: send it.  Else it must not be, and the message says why. */
	void (*done)(struct cleaner *c, int status, const struct err *e);
	/* A word for the user, who is asked for nothing. */
	void (*notice)(struct cleaner *c, const char *text);
	void *arg;
	/* sanitize.c's */
	struct picture picture;
	struct clip clip;
	int copy;	  /* of a film; 0: none */
	struct buf frame; /* of it, PNG */
	enum { CLEANER_IDLE, CLEANER_PICTURE, CLEANER_CLIP } runs;
};

/* CLEANER_ASKED: done() will come, once, later.  0: there is nothing to clean.  ERR_INVALID
 * and others: it must not be sent; no callback. */
#define CLEANER_ASKED 1
int cleaner_start(struct cleaner *c, struct err *e);
void cleaner_cancel(struct cleaner *c);

#endif
