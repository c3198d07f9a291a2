/* Strips location, time and camera metadata from images and videos before libquipu's native host
 * encrypts them as attachments, and generates their thumbnails. Helper processes do the work
 * (base/media/image_job.h, base/media/video_job.h). A file that cannot be sanitized, for whatever
 * reason, must not be sent. */
#ifndef QUIPU_CLIENT_UV_SANITIZE_H
#define QUIPU_CLIENT_UV_SANITIZE_H

#include "base/media/image_job.h"
#include "base/media/video_job.h"
#include "client/content/attachment.h"

/* A file to be attached. */
struct source_file {
	int fd;
	bool inspected;		    /* a helper has produced or approved the content of `fd` */
	struct attachment metadata; /* its ranges point to static strings or to the fields below */
	char name[ATTACHMENT_NAME_MAX + 1];
	char type[32], blurhash[ATTACHMENT_BLURHASH_MAX + 1];
	uint8_t thumb[ATTACHMENT_THUMB_MAX];
};

struct sanitizer {
	/* Set by the caller, who zeroes the rest. The pointers must stay valid until done() or
	 * sanitizer_cancel(). */
	struct child_pool *children;
	const char *temp_dir;	  /* directory for temporary copies of videos */
	struct source_file *file; /* updated to describe the sanitized file */
	/* Called with status 0 if the file may be sent, and otherwise with an ERR_* code. */
	void (*done)(struct sanitizer *s, int status, const struct err *e);
	void *arg;
	char no_thumbnail[ERR_MSG_MAX]; /* for done(): why a video has no thumbnail, or "" */
	/* Private to sanitize.c. */
	struct image_job image;
	struct video_job video;
	int temp_fd; /* the copy of a video, or its frame; 0 if there is none */
};

#define SANITIZER_PENDING 1
/* Starts sanitizing s->file. Returns SANITIZER_PENDING if done() will be called later, exactly
 * once. Otherwise there is no callback: an ERR_* code means that the file must not be sent, and 0
 * that it is not known to be an image or video. The content of a pipe is not examined here; see
 * sending_stage(). */
int sanitizer_start(struct sanitizer *s, struct err *e);

/* Cancels any pending work. done() is not called. */
void sanitizer_cancel(struct sanitizer *s);

#endif
