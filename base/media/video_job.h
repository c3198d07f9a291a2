/* Extracts a preview frame from an untrusted video, or strips its metadata. The work runs
 * asynchronously in quipu-video, a sandboxed child process without file system or network
 * access. */
#ifndef QUIPU_BASE_MEDIA_VIDEO_JOB_H
#define QUIPU_BASE_MEDIA_VIDEO_JOB_H

#include "base/os/child.h"

#define VIDEO_FRAME_MAX (4u << 20)     /* bytes; enough for a PNG of 640 by 640 pixels */
#define VIDEO_PREVIEW_TIMEOUT_MS 60000 /* the child also limits itself to 20 s of CPU time */
/* The message of the ERR_INVALID that reports a valid file with, at most, sound. */
#define VIDEO_NO_STREAM "the file has no video stream"

struct video_job {
	/* Input, borrowed until done() is called or the job is canceled. */
	const char *program; /* path of quipu-video, or NULL if it is next to this executable */
	int fd;		     /* the video file, which is read from its start */
	int clean_fd; /* an empty file for the copy without metadata, or 0 to extract a preview */
	/* Called once with 0 or an error: ERR_INVALID for an unsupported file type, ERR_FORMAT
	 * for a corrupt video, ERR_NOT_FOUND if the program is missing, ERR_UNAVAILABLE if the
	 * sandbox is unavailable, ERR_TOO_LARGE or ERR_TIMEOUT. Any other error means that the
	 * child crashed or misbehaved. */
	void (*done)(struct video_job *job, int status, const struct err *e);
	void *arg;
	/* The preview, valid only during done(). */
	uint32_t width, height; /* display size, after rotation and aspect correction */
	uint32_t duration_ms;	/* 0 if unknown */
	const uint8_t *frame;	/* PNG */
	size_t frame_len;	/* 0 if no frame could be decoded; see `reason` */
	char reason[200];
	/* Private to video_job.c. */
	struct child child;
	const char *argv[3];
	char *path;
};

/* Returns true if quipu-video is installed. */
bool video_available(void);

/* Queues the job. Returns 0 and calls done() later, never from within this call. Returns
 * ERR_FULL, without a callback, if the queue is full. */
int video_job_start(struct child_pool *pool, struct video_job *job);

/* Cancels a job. done() is not called. */
void video_job_cancel(struct video_job *job);

/* Parses the child's output: one line of JSON followed by the frame. job->frame points into
 * `output`. Returns false if the output is malformed. */
bool video_parse_output(struct video_job *job, const uint8_t *output, size_t n);

#endif
