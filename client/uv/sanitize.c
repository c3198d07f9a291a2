/* Runs the helper processes that sanitize an attachment for libquipu's native host. An image takes
 * one run of quipu-image. A video takes three steps:
 *
 *  1. quipu-video copies the streams into a new file without metadata.
 *  2. quipu-video extracts the dimensions, the duration and one frame.
 *  3. quipu-image turns that frame into a thumbnail and a BlurHash.
 *
 * If step 1 fails, the video is not sent. If a later step fails, it is sent without a
 * thumbnail. */
#include "client/uv/sanitize.h"
#include "base/alloc.h"
#include "base/codec/sniff.h"
#include "base/os/file.h"
#include "client/attachments/media_type.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#define SENT_IMAGE_AREA (2560 * 1920) /* pixels; enough for viewing on a screen */
#define TOO_MANY "too many files are being processed"

/* ---- Results ----------------------------------------------------------------------------- */

static bool is_named_as(const struct source_file *f, const char *type_prefix)
{
	return strncmp(media_type_for_name(f->name), type_prefix, strlen(type_prefix)) == 0;
}

/* Sets the media type, and changes the file name's extension if it does not match. */
static void convert_type(struct source_file *f, const char *type)
{
	const char *extension = media_type_extension(type), *dot = strrchr(f->name, '.');
	size_t n = dot && dot > f->name ? (size_t)(dot - f->name) : strlen(f->name);

	snprintf(f->type, sizeof f->type, "%s", type);
	f->metadata.type = bytes_text(f->type);
	if (!extension || is_named_as(f, type) || n + strlen(extension) + 1 > ATTACHMENT_NAME_MAX)
		return;
	snprintf(f->name + n, sizeof f->name - n, ".%s", extension);
	f->metadata.name = bytes_text(f->name);
}

static void close_temp_file(struct sanitizer *s)
{
	if (s->temp_fd > 0)
		close(s->temp_fd);
	s->temp_fd = 0;
}

static void adopt_temp_file(struct sanitizer *s)
{
	close(s->file->fd);
	s->file->fd = s->temp_fd;
	s->temp_fd = 0;
}

/* Rewinds the file, whose offset the helpers have moved, and calls done(). */
static void finish(struct sanitizer *s, int status, const struct err *e)
{
	close_temp_file(s);
	lseek(s->file->fd, 0, SEEK_SET);
	s->file->inspected = status == 0;
	s->done(s, status, e);
}

static void set_thumbnail(struct source_file *f, const struct image_job *job)
{
	snprintf(f->blurhash, sizeof f->blurhash, "%s", job->blurhash);
	f->metadata.blurhash = bytes_text(f->blurhash);
	if (job->thumbnail_len && job->thumbnail_len <= sizeof f->thumb) {
		memcpy(f->thumb, job->thumbnail, job->thumbnail_len);
		f->metadata.thumb = bytes_of(f->thumb, job->thumbnail_len);
	}
}

/* For a video, which may not fit in memory. The file is unlinked at once, so that a crash leaves
 * nothing behind. */
static int create_disk_file(struct sanitizer *s, struct err *e)
{
	char *path = xasprintf("%s/video-XXXXXX", s->temp_dir);
	int rv = 0;

	s->temp_fd = mkostemp(path, O_CLOEXEC);
	if (s->temp_fd < 0)
		rv = err_errno(e, errno, "cannot create temporary file %s", path);
	else
		unlink(path);
	free(path);
	return rv;
}

/* Makes the temporary file an anonymous in-memory file that contains the `n` bytes at `p`. */
static int create_memory_file(struct sanitizer *s, const uint8_t *p, size_t n, struct err *e)
{
	uint64_t offset = 0;

	s->temp_fd = memfd_create("quipu-image", MFD_CLOEXEC);
	if (s->temp_fd < 0 && create_disk_file(s, e)) /* a seccomp profile may deny memfd_create */
		return e->code;
	return file_pwrite_all(s->temp_fd, p, n, &offset, "the sanitized image", e);
}

/* ---- Images ------------------------------------------------------------------------------ */

static void on_image_done(struct image_job *job, int status, const struct err *e)
{
	struct sanitizer *s = job->arg;
	struct err cause = *e;

	if (!status)
		status = create_memory_file(s, job->bytes, job->len, &cause);
	if (!status) {
		adopt_temp_file(s);
		convert_type(s->file, job->output_type);
		s->file->metadata.width = job->width;
		s->file->metadata.height = job->height;
		set_thumbnail(s->file, job);
	}
	finish(s, status, &cause);
}

static int start_image(struct sanitizer *s, struct err *e)
{
	if (!image_helper_installed())
		return err_set(e, ERR_NOT_FOUND,
			       "cannot remove metadata: quipu-image is not installed");
	s->image = (struct image_job){ .fd = s->file->fd,
				       .area = SENT_IMAGE_AREA,
				       .thumb = true,
				       .done = on_image_done,
				       .arg = s };
	return image_job_start(s->children, &s->image) ? err_set(e, ERR_FULL, TOO_MANY) :
							 SANITIZER_PENDING;
}

/* ---- Videos ------------------------------------------------------------------------------ */

static void finish_without_thumbnail(struct sanitizer *s, const char *cause)
{
	snprintf(s->no_thumbnail, sizeof s->no_thumbnail, "%s", cause);
	finish(s, 0, NULL);
}

static void on_thumbnail_done(struct image_job *job, int status, const struct err *e)
{
	struct sanitizer *s = job->arg;

	if (status) {
		finish_without_thumbnail(s, e->msg);
		return;
	}
	set_thumbnail(s->file, job);
	finish(s, 0, NULL);
}

/* The frame is passed in a file, because writing to a pipe could raise SIGPIPE in the
 * application. */
static int start_thumbnail(struct sanitizer *s, const struct video_job *video, struct err *e)
{
	if (!video->frame_len)
		return err_set(e, ERR_FORMAT, "%s", video->reason);
	if (!image_helper_installed())
		return err_set(e, ERR_NOT_FOUND, "quipu-image is not installed");
	if (create_memory_file(s, video->frame, video->frame_len, e))
		return e->code;
	s->image = (struct image_job){
		.fd = s->temp_fd, .thumb = true, .done = on_thumbnail_done, .arg = s
	};
	return image_job_start(s->children, &s->image) ? err_set(e, ERR_FULL, TOO_MANY) : 0;
}

static void on_video_probed(struct video_job *video, int status, const struct err *e)
{
	struct sanitizer *s = video->arg;
	struct err cause = *e;

	if (!status) {
		s->file->metadata.width = video->width;
		s->file->metadata.height = video->height;
		s->file->metadata.duration_ms = video->duration_ms;
		status = start_thumbnail(s, video, &cause);
	}
	if (status)
		finish_without_thumbnail(s, cause.msg);
}

/* The helper writes a copy without metadata if there is a temporary file. */
static int run_video_helper(struct sanitizer *s,
			    void (*done)(struct video_job *s, int status, const struct err *e))
{
	s->video = (struct video_job){
		.fd = s->file->fd, .clean_fd = s->temp_fd, .done = done, .arg = s
	};
	return video_job_start(s->children, &s->video);
}

static const char *sniff_file(int fd, enum media_kind *kind)
{
	char header[MEDIA_HEADER_LEN];
	ssize_t rv = pread(fd, header, sizeof header, 0);
	size_t n = rv > 0 ? (size_t)rv : 0;

	*kind = media_kind_of_content(header, n);
	return sniff(header, n);
}

static void on_video_copied(struct video_job *video, int status, const struct err *e)
{
	struct sanitizer *s = video->arg;
	struct source_file *f = s->file;
	enum media_kind kind;
	const char *type = sniff_file(f->fd, &kind);

	if (status) {
		/* Audio uses the same containers, and is sent unchanged. */
		bool audio = is_named_as(f, "audio/") && strcmp(e->msg, VIDEO_NO_STREAM) == 0;

		finish(s, audio ? 0 : status, e);
		return;
	}
	adopt_temp_file(s);
	if (strcmp(type, "video/ogg") == 0 || is_named_as(f, "video/ogg"))
		convert_type(f, "video/x-matroska"); /* the helper converts Ogg */
	else if (!is_named_as(f, "video/") && !is_named_as(f, "audio/"))
		f->metadata.type = bytes_text(type);
	if (run_video_helper(s, on_video_probed))
		finish_without_thumbnail(s, TOO_MANY);
}

static int start_video(struct sanitizer *s, struct err *e)
{
	if (!video_available())
		return err_set(e, ERR_NOT_FOUND,
			       "cannot remove metadata: quipu-video is not installed");
	if (create_disk_file(s, e))
		return e->code;
	if (run_video_helper(s, on_video_copied) == 0)
		return SANITIZER_PENDING;
	close_temp_file(s);
	return err_set(e, ERR_FULL, TOO_MANY);
}

/* ---- Entry points ------------------------------------------------------------------------ */

/* The content decides. The name matters only if the content is not recognized: a photo whose first
 * bytes are damaged still has its metadata. */
int sanitizer_start(struct sanitizer *s, struct err *e)
{
	enum media_kind kind;

	sniff_file(s->file->fd, &kind);
	if (kind == MEDIA_OTHER)
		kind = media_kind_of_type(media_type_for_name(s->file->name));
	if (kind == MEDIA_OTHER)
		return 0;
	if (lseek(s->file->fd, 0, SEEK_SET) < 0)
		return err_set(e, ERR_INVALID, "cannot remove metadata from a pipe");
	return kind == MEDIA_VIDEO ? start_video(s, e) : start_image(s, e);
}

void sanitizer_cancel(struct sanitizer *s)
{
	video_job_cancel(&s->video);
	image_job_cancel(&s->image);
	close_temp_file(s);
}
