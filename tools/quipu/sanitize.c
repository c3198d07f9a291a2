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
static void detect_type(struct sanitizer *s)
{
	static const char *const camera_types[] = { "image/jpeg", "image/heic", "image/avif",
						    "image/tiff", "image/png",	"image/webp",
						    "video/mp4",  "video/webm" };
	struct attachment *a = &s->src->metadata;
	char header[256];
	const char *detected;
	ssize_t n;
	size_t i;

	if (!has_prefix(a->type, "application/octet-stream"))
		return;
	n = pread(s->src->fd, header, sizeof header, 0);
	detected = sniff(header, n > 0 ? (size_t)n : 0);
	for (i = 0; i < sizeof camera_types / sizeof camera_types[0]; i++)
		if (!strcmp(detected, camera_types[i]))
			a->type = span_text(camera_types[i]);
}

/* ---- Results ----------------------------------------------------------------------------- */

static void replace_fd(struct sanitizer *s, int fd)
{
	close(s->src->fd);
	s->src->fd = fd;
}

/* Rewinds the file, whose offset the helpers have moved, and calls done(). */
static void finish(struct sanitizer *s, int status, const struct err *e)
{
	lseek(s->src->fd, 0, SEEK_SET);
	s->done(s, status, e);
}

static void show_notice(struct sanitizer *s, const char *outcome, const char *cause)
{
	char text[ATTACHMENT_NAME_MAX + ERR_MSG_MAX + 100];

	snprintf(text, sizeof text, "%s %s (%s)", s->storage->name, outcome, cause);
	s->notice(s, text);
}

static void set_thumbnail(struct sanitizer *s, const struct image_job *job)
{
	struct source_storage *storage = s->storage;
	struct attachment *a = &s->src->metadata;

	snprintf(storage->blurhash, sizeof storage->blurhash, "%s", job->blurhash);
	a->blurhash = span_text(storage->blurhash);
	if (job->thumbnail_len && job->thumbnail_len <= sizeof storage->thumb) {
		memcpy(storage->thumb, job->thumbnail, job->thumbnail_len);
		a->thumb = span_of(storage->thumb, job->thumbnail_len);
	}
}

/* ---- Images ------------------------------------------------------------------------------ */

/* Replaces the source with an anonymous in-memory file that contains the `n` bytes at `p`. */
static int replace_with_bytes(struct sanitizer *s, const uint8_t *p, size_t n, struct err *e)
{
	int fd = memfd_create("quipu-image", MFD_CLOEXEC);

	if (fd < 0)
		return err_errno(e, errno, "cannot create a memory file for the sanitized image");
	if (file_write_all(fd, p, n, "the sanitized image", e)) {
		close(fd);
		return e->code;
	}
	replace_fd(s, fd);
	return 0;
}

static void on_image_done(struct image_job *job, int status, const struct err *e)
{
	struct sanitizer *s = job->arg;
	struct source_storage *storage = s->storage;
	struct err cause = *e;

	s->stage = SANITIZER_IDLE;
	if (!status)
		status = replace_with_bytes(s, job->bytes, job->len, &cause);
	if (!status) {
		snprintf(storage->type, sizeof storage->type, "%s", job->output_type);
		s->src->metadata.type = span_text(storage->type);
		s->src->metadata.width = job->width;
		s->src->metadata.height = job->height;
		set_thumbnail(s, job);
		fix_extension(storage, &s->src->metadata);
	}
	finish(s, status, &cause);
}

static int start_image(struct sanitizer *s, struct err *e)
{
	s->image = (struct image_job){ .fd = s->src->fd,
				       .edge = SENT_IMAGE_EDGE,
				       .thumb = true,
				       .done = on_image_done,
				       .arg = s };
	if (image_job_start(s->children, &s->image))
		return err_set(e, ERR_FULL, "too many files are being processed");
	s->stage = SANITIZER_IMAGE;
	return SANITIZER_PENDING;
}

/* ---- Videos ------------------------------------------------------------------------------ */

static void finish_without_thumbnail(struct sanitizer *s, const char *cause)
{
	const struct err none = { 0 };

	show_notice(s, "will be sent without a thumbnail", cause);
	finish(s, 0, &none);
}

static void on_thumbnail_done(struct image_job *job, int status, const struct err *e)
{
	struct sanitizer *s = job->arg;

	s->stage = SANITIZER_IDLE;
	buf_release(&s->frame);
	if (status) {
		finish_without_thumbnail(s, e->msg);
		return;
	}
	set_thumbnail(s, job);
	finish(s, 0, e);
}

static void on_video_probed(struct video_job *video, int status, const struct err *e)
{
	struct sanitizer *s = video->arg;
	struct attachment *a = &s->src->metadata;

	s->stage = SANITIZER_IDLE;
	if (status) {
		finish_without_thumbnail(s, e->msg);
		return;
	}
	a->width = video->width;
	a->height = video->height;
	a->duration_ms = video->duration_ms;
	if (!video->frame_len || !image_helper_installed()) {
		finish_without_thumbnail(s, video->frame_len ? "quipu-image is not installed" :
							       video->reason);
		return;
	}
	buf_put(&s->frame, video->frame, video->frame_len);
	s->image = (struct image_job){ .fd = -1,
				       .in = s->frame.data,
				       .in_len = s->frame.len,
				       .thumb = true,
				       .done = on_thumbnail_done,
				       .arg = s };
	s->stage = SANITIZER_IMAGE;
	if (image_job_start(s->children, &s->image)) {
		s->stage = SANITIZER_IDLE;
		buf_release(&s->frame);
		finish_without_thumbnail(s, "too many files are being processed");
	}
}

static int run_video_helper(struct sanitizer *s, int copy_fd,
			    void (*done)(struct video_job *s, int status, const struct err *e))
{
	s->video =
		(struct video_job){ .fd = s->src->fd, .clean_fd = copy_fd, .done = done, .arg = s };
	s->stage = video_job_start(s->children, &s->video) ? SANITIZER_IDLE : SANITIZER_VIDEO;
	return s->stage ? 0 : ERR_FULL;
}

static void on_video_copied(struct video_job *video, int status, const struct err *e)
{
	struct sanitizer *s = video->arg;

	s->stage = SANITIZER_IDLE;
	if (status) {
		close(s->copy_fd);
		finish(s, status, e);
		return;
	}
	replace_fd(s, s->copy_fd);
	if (has_prefix(s->src->metadata.type,
		       "video/ogg")) { /* the helper converts Ogg to Matroska */
		snprintf(s->storage->type, sizeof s->storage->type, "video/x-matroska");
		s->src->metadata.type = span_text(s->storage->type);
		fix_extension(s->storage, &s->src->metadata);
	}
	if (run_video_helper(s, 0, on_video_probed))
		finish_without_thumbnail(s, "too many files are being processed");
}

/* Creates a temporary file for a video, which may not fit in memory. The file is unlinked at
 * once, so that a crash leaves nothing behind. */
static int create_temp_file(const char *dir, struct err *e)
{
	char *path = xasprintf("%s/video-XXXXXX", dir);
	int fd = mkostemp(path, O_CLOEXEC);

	if (fd < 0)
		err_errno(e, errno, "cannot create temporary file %s", path);
	else
		unlink(path);
	free(path);
	return fd;
}

static int start_video(struct sanitizer *s, struct err *e)
{
	s->copy_fd = create_temp_file(s->temp_dir, e);
	if (s->copy_fd < 0)
		return e->code;
	if (run_video_helper(s, s->copy_fd, on_video_copied)) {
		close(s->copy_fd);
		return err_set(e, ERR_FULL, "too many files are being processed");
	}
	return SANITIZER_PENDING;
}

/* ---- Entry points ------------------------------------------------------------------------ */

int sanitizer_start(struct sanitizer *s, struct err *e)
{
	bool is_video;

	buf_init(&s->frame);
	s->stage = SANITIZER_IDLE;
	detect_type(s);
	is_video = has_prefix(s->src->metadata.type, "video/");
	if (!is_video && !has_prefix(s->src->metadata.type, "image/"))
		return 0;
	if (is_video ? !video_available() : !image_helper_installed()) {
		show_notice(s, "will be sent unchanged, including any location and time metadata",
			    is_video ? "quipu-video is not installed" :
				       "quipu-image is not installed");
		return 0;
	}
	if (lseek(s->src->fd, 0, SEEK_CUR) < 0)
		return err_set(e, ERR_INVALID, "cannot remove metadata from a pipe");
	return is_video ? start_video(s, e) : start_image(s, e);
}

void sanitizer_cancel(struct sanitizer *s)
{
	if (s->stage == SANITIZER_VIDEO && s->video.clean_fd)
		close(s->copy_fd);
	if (s->stage == SANITIZER_VIDEO)
		video_job_cancel(&s->video);
	else if (s->stage == SANITIZER_IMAGE)
		image_job_cancel(&s->image);
	buf_release(&s->frame);
	s->stage = SANITIZER_IDLE;
}
