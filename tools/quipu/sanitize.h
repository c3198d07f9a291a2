/* Strips location, time and camera metadata from images and videos before they are encrypted,
 * and generates their thumbnails. Helper processes do the work (media/image.h,
 * tools/lib/video.h).
 *
 * A file that cannot be sanitized is not sent. If the helper is not installed, however, the
 * file is sent unchanged with a notice. */
#ifndef QUIPU_TOOLS_QUIPU_SANITIZE_H
#define QUIPU_TOOLS_QUIPU_SANITIZE_H

#include "media/image.h"
#include "client/uv/upload.h"
#include "tools/lib/video.h"

/* Storage for the strings and the thumbnail that an upload source points to. */
struct source_storage {
	char name[ATTACHMENT_NAME_MAX + 1];
	char *path;
	char type[32], blurhash[ATTACHMENT_BLURHASH_MAX + 1];
	uint8_t thumb[ATTACHMENT_THUMB_MAX];
};

/* Returns the media type for a file name's extension (tools/quipu/mime_type.tbl). */
const char *mime_type_for_name(const char *name);

struct sanitizer {
	/* Set by the caller. The pointers must stay valid until done() or sanitizer_cancel(). */
	struct child_pool *children;
	const char *temp_dir;	     /* directory for temporary copies of videos */
	struct uploader_source *src; /* updated to describe the sanitized file */
	struct source_storage *storage;
	/* Called with status 0 if the file may be sent, and otherwise with an ERR_* code. */
	void (*done)(struct sanitizer *s, int status, const struct err *e);
	/* Displays a notice to the user. */
	void (*notice)(struct sanitizer *s, const char *text);
	void *arg;
	/* Private to sanitize.c. */
	struct image_job image;
	struct video_job video;
	int copy_fd;	  /* the sanitized video; 0 if there is none */
	struct buf frame; /* a frame of the video, as PNG */
	enum { SANITIZER_IDLE, SANITIZER_IMAGE, SANITIZER_VIDEO } stage;
};

#define SANITIZER_PENDING 1
/* Starts sanitizing s->src. Returns SANITIZER_PENDING if done() will be called later, exactly
 * once. Otherwise there is no callback: 0 means that the file can be sent unchanged, and an
 * ERR_* code that it must not be sent. */
int sanitizer_start(struct sanitizer *s, struct err *e);

/* Cancels a pending operation. done() is not called. */
void sanitizer_cancel(struct sanitizer *s);

#endif
