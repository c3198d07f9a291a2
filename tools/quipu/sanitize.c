/* Runs the helper processes that sanitize an attachment. An image takes one run of quipu-image.
 * A video takes three steps:
 *
 *  1. quipu-video copies the streams into a new file without metadata.
 *  2. quipu-video extracts the dimensions, the duration and one frame.
 *  3. quipu-image turns that frame into a thumbnail and a BlurHash.
 *
 * If step 1 fails, the video is not sent. If a later step fails, it is sent without a
 * thumbnail. */
#include "tools/quipu/sanitize.h"
#include "base/alloc.h"
#include "base/os/file.h"
#include "tools/lib/sniff.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/mman.h>
#include <unistd.h>

#define SENT_IMAGE_EDGE 2560 /* pixels on the longer side; enough for viewing on a screen */

/* ---- Media types ------------------------------------------------------------------------- */

static const struct {
	const char *extension, *type;
} types[] = {
#define X(extension, type) { extension, type },
#include "tools/quipu/mime_type.tbl"
};

const char *mime_type_for_name(const char *name)
{
	const char *dot = strrchr(name, '.');
	size_t i;

	for (i = 0; dot && i < sizeof types / sizeof types[0]; i++)
		if (strcasecmp(dot + 1, types[i].extension) == 0)
			return types[i].type;
	return "application/octet-stream";
}

/* Returns the file extension for a media type, or NULL if it is unknown. */
static const char *extension_for_type(const char *type)
{
	size_t i;

	for (i = 0; i < sizeof types / sizeof types[0]; i++)
		if (strcmp(types[i].type, type) == 0)
			return types[i].extension;
	return NULL;
}

/* Changes the file name's extension if it no longer matches the media type. */
static void fix_extension(struct source_storage *storage, struct attachment *a)
{
	size_t n = a->name.n;
	const char *extension = extension_for_type(storage->type), *dot;

	if (!extension || strcmp(mime_type_for_name(storage->name), storage->type) == 0)
		return;
	dot = strrchr(storage->name, '.');
	if (dot && dot > storage->name)
		n = (size_t)(dot - storage->name);
	if (n + strlen(extension) + 1 > ATTACHMENT_NAME_MAX)
		return;
	snprintf(storage->name + n, sizeof storage->name - n, ".%s", extension);
	a->name = span_text(storage->name);
}

static bool has_prefix(struct span s, const char *prefix)
{
	return s.n >= strlen(prefix) && memcmp(s.p, prefix, strlen(prefix)) == 0;
}

/* Detects camera formats by content, because a file with an unknown extension can contain a
 * location too. */
static void detect_type(struct sanitizer *c)
{
	static const char *const camera_types[] = { "image/jpeg", "image/heic", "image/avif",
						    "image/tiff", "image/png",	"image/webp",
						    "video/mp4",  "video/webm" };
	struct attachment *a = &c->src->metadata;
	char header[256];
	const char *detected;
	ssize_t n;
	size_t i;

	if (!has_prefix(a->type, "application/octet-stream"))
		return;
	n = pread(c->src->fd, header, sizeof header, 0);
	detected = sniff(header, n > 0 ? (size_t)n : 0);
	for (i = 0; i < sizeof camera_types / sizeof camera_types[0]; i++)
		if (!strcmp(detected, camera_types[i]))
			a->type = span_text(camera_types[i]);
}

/* ---- Results ----------------------------------------------------------------------------- */

static void replace_fd(struct sanitizer *c, int fd)
{
	close(c->src->fd);
	c->src->fd = fd;
}

/* Rewinds the file, whose offset the helpers have moved, and calls done(). */
static void finish(struct sanitizer *c, int status, const struct err *e)
{
	lseek(c->src->fd, 0, SEEK_SET);
	c->done(c, status, e);
}

static void show_notice(struct sanitizer *c, const char *outcome, const char *cause)
{
	char text[ATTACHMENT_NAME_MAX + ERR_MSG_MAX + 100];

	snprintf(text, sizeof text, "%s %s (%s)", c->storage->name, outcome, cause);
	c->notice(c, text);
}

static void set_thumbnail(struct sanitizer *c, const struct image_job *p)
{
	struct source_storage *storage = c->storage;
	struct attachment *a = &c->src->metadata;

	snprintf(storage->blurhash, sizeof storage->blurhash, "%s", p->blurhash);
	a->blurhash = span_text(storage->blurhash);
	if (p->thumbnail_len && p->thumbnail_len <= sizeof storage->thumb) {
		memcpy(storage->thumb, p->thumbnail, p->thumbnail_len);
		a->thumb = span_of(storage->thumb, p->thumbnail_len);
	}
}

/* ---- Images ------------------------------------------------------------------------------ */

/* Replaces the source with an anonymous in-memory file that contains the `n` bytes at `p`. */
static int replace_with_bytes(struct sanitizer *c, const uint8_t *p, size_t n, struct err *e)
{
	int fd = memfd_create("quipu-image", MFD_CLOEXEC);

	if (fd < 0)
		return err_errno(e, errno, "cannot create a memory file for the sanitized image");
	if (file_write_all(fd, p, n, "the sanitized image", e)) {
		close(fd);
		return e->code;
	}
	replace_fd(c, fd);
	return 0;
}

static void on_image_done(struct image_job *p, int status, const struct err *e)
{
	struct sanitizer *c = p->arg;
	struct source_storage *storage = c->storage;
	struct err cause = *e;

	c->stage = SANITIZER_IDLE;
	if (!status)
		status = replace_with_bytes(c, p->bytes, p->len, &cause);
	if (!status) {
		snprintf(storage->type, sizeof storage->type, "%s", p->output_type);
		c->src->metadata.type = span_text(storage->type);
		c->src->metadata.width = p->width;
		c->src->metadata.height = p->height;
		set_thumbnail(c, p);
		fix_extension(storage, &c->src->metadata);
	}
	finish(c, status, &cause);
}

static int start_image(struct sanitizer *c, struct err *e)
{
	c->image = (struct image_job){ .fd = c->src->fd,
				       .edge = SENT_IMAGE_EDGE,
				       .thumb = true,
				       .done = on_image_done,
				       .arg = c };
	if (image_job_start(c->children, &c->image))
		return err_set(e, ERR_FULL, "too many files are being processed");
	c->stage = SANITIZER_IMAGE;
	return SANITIZER_PENDING;
}

/* ---- Videos ------------------------------------------------------------------------------ */

static void finish_without_thumbnail(struct sanitizer *c, const char *cause)
{
	const struct err none = { 0 };

	show_notice(c, "will be sent without a thumbnail", cause);
	finish(c, 0, &none);
}

static void on_thumbnail_done(struct image_job *p, int status, const struct err *e)
{
	struct sanitizer *c = p->arg;

	c->stage = SANITIZER_IDLE;
	buf_release(&c->frame);
	if (status) {
		finish_without_thumbnail(c, e->msg);
		return;
	}
	set_thumbnail(c, p);
	finish(c, 0, e);
}

static void on_video_probed(struct video_job *video, int status, const struct err *e)
{
	struct sanitizer *c = video->arg;
	struct attachment *a = &c->src->metadata;

	c->stage = SANITIZER_IDLE;
	if (status) {
		finish_without_thumbnail(c, e->msg);
		return;
	}
	a->width = video->width;
	a->height = video->height;
	a->duration_ms = video->duration_ms;
	if (!video->frame_len || !image_helper_installed()) {
		finish_without_thumbnail(c, video->frame_len ? "quipu-image is not installed" :
							       video->reason);
		return;
	}
	buf_put(&c->frame, video->frame, video->frame_len);
	c->image = (struct image_job){ .fd = -1,
				       .in = c->frame.data,
				       .in_len = c->frame.len,
				       .thumb = true,
				       .done = on_thumbnail_done,
				       .arg = c };
	c->stage = SANITIZER_IMAGE;
	if (image_job_start(c->children, &c->image)) {
		c->stage = SANITIZER_IDLE;
		buf_release(&c->frame);
		finish_without_thumbnail(c, "too many files are being processed");
	}
}

static int run_video_helper(struct sanitizer *c, int copy_fd,
			    void (*done)(struct video_job *c, int status, const struct err *e))
{
	c->video =
		(struct video_job){ .fd = c->src->fd, .clean_fd = copy_fd, .done = done, .arg = c };
	c->stage = video_job_start(c->children, &c->video) ? SANITIZER_IDLE : SANITIZER_VIDEO;
	return c->stage ? 0 : ERR_FULL;
}

static void on_video_copied(struct video_job *video, int status, const struct err *e)
{
	struct sanitizer *c = video->arg;

	c->stage = SANITIZER_IDLE;
	if (status) {
		close(c->copy_fd);
		finish(c, status, e);
		return;
	}
	replace_fd(c, c->copy_fd);
	if (has_prefix(c->src->metadata.type,
		       "video/ogg")) { /* the helper converts Ogg to Matroska */
		snprintf(c->storage->type, sizeof c->storage->type, "video/x-matroska");
		c->src->metadata.type = span_text(c->storage->type);
		fix_extension(c->storage, &c->src->metadata);
	}
	if (run_video_helper(c, 0, on_video_probed))
		finish_without_thumbnail(c, "too many files are being processed");
}

/* Creates a temporary file for a video, which may not fit in memory. The file is unlinked at
 * once, so that a crash leaves nothing behind. */
static int create_temp_file(const char *dir, struct err *e)
{
	char *path = xasprintf("%s/video-XXXXXX", dir);
	int fd = mkostemp(path, O_CLOEXEC);

	if (fd < 0)
		err_errno(e, errno, "%s", path);
	else
		unlink(path);
	free(path);
	return fd;
}

static int start_video(struct sanitizer *c, struct err *e)
{
	c->copy_fd = create_temp_file(c->temp_dir, e);
	if (c->copy_fd < 0)
		return e->code;
	if (run_video_helper(c, c->copy_fd, on_video_copied)) {
		close(c->copy_fd);
		return err_set(e, ERR_FULL, "too many files are being processed");
	}
	return SANITIZER_PENDING;
}

/* ---- Entry points ------------------------------------------------------------------------ */

int sanitizer_start(struct sanitizer *c, struct err *e)
{
	bool is_video;

	buf_init(&c->frame);
	c->stage = SANITIZER_IDLE;
	detect_type(c);
	is_video = has_prefix(c->src->metadata.type, "video/");
	if (!is_video && !has_prefix(c->src->metadata.type, "image/"))
		return 0;
	if (is_video ? !video_available() : !image_helper_installed()) {
		show_notice(c, "will be sent unchanged, including any location and time metadata",
			    is_video ? "quipu-video is not installed" :
				       "quipu-image is not installed");
		return 0;
	}
	if (lseek(c->src->fd, 0, SEEK_CUR) < 0)
		return err_set(e, ERR_INVALID, "cannot remove metadata from a pipe");
	return is_video ? start_video(c, e) : start_image(c, e);
}

void sanitizer_cancel(struct sanitizer *c)
{
	if (c->stage == SANITIZER_VIDEO && c->video.clean_fd)
		close(c->copy_fd);
	if (c->stage == SANITIZER_VIDEO)
		video_job_cancel(&c->video);
	else if (c->stage == SANITIZER_IMAGE)
		image_job_cancel(&c->image);
	buf_release(&c->frame);
	c->stage = SANITIZER_IDLE;
}
