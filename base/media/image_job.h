/* Sanitizes untrusted images by re-encoding them in quipu-image (tools/quipu-image/main.c), a
 * sandboxed process without file or network access. The result is rotated upright, converted to
 * sRGB and stripped of metadata such as location, time and camera. */
#ifndef QUIPU_BASE_MEDIA_IMAGE_JOB_H
#define QUIPU_BASE_MEDIA_IMAGE_JOB_H

#include "base/os/child.h"

#define IMAGE_OUTPUT_MAX (128u << 20)
#define IMAGE_TIMEOUT_MS 120000 /* wall time; the helper also limits itself to 20 s of CPU */
#define IMAGE_CONCURRENCY 2	/* suggested concurrency for child_pool_open() */
#define IMAGE_THUMBNAIL_MAX 4096
#define IMAGE_ARGS_MAX 16

struct image_job {
	/* Input. The pointers are borrowed until done() or image_job_cancel(). */
	const char *program; /* path of the helper, or NULL to find it beside this program */
	int fd;		     /* the input file, read from its current position */
	const void *in;	     /* the input bytes, if fd is -1 */
	size_t in_len;
	const char *type;     /* the declared media type, or NULL to accept any */
	const char *format;   /* output format: "keep" (or NULL), "jpeg", "png" or "webp" */
	uint32_t edge;	      /* limit of the longer side in pixels, or 0 for no limit */
	uint32_t area;	      /* see `quipu-image --area`; 0 for no limit */
	bool thumb;	      /* also create a thumbnail */
	bool still;	      /* keep only the first frame of an animation */
	bool require_sandbox; /* fail if the kernel cannot provide the full sandbox */
	uint64_t owner;	      /* jobs with the same nonzero owner run one at a time */
	/* The error message is suitable for users. Errors:
	 *   ERR_INVALID      not a supported image, or not of the declared type
	 *   ERR_FORMAT       the image is malformed
	 *   ERR_TOO_LARGE    the image exceeds a limit
	 *   ERR_TIMEOUT      processing took too long
	 *   ERR_CORRUPT      the helper crashed or produced invalid output
	 *   ERR_NOT_FOUND    the helper is not installed
	 *   ERR_UNAVAILABLE  the sandbox is not available */
	void (*done)(struct image_job *job, int status, const struct err *e);
	void *arg;
	/* Output, valid during done(). The strings are printable ASCII without quotes or
	 * backslashes. */
	char output_type[32]; /* for example "image/webp" */
	uint32_t width, height, frames;
	char blurhash[65];
	const uint8_t *bytes, *thumbnail;
	size_t len, thumbnail_len; /* the thumbnail is WebP; its length is 0 if there is none */
	/* Private to image_job.c. */
	struct child child;
	const char *argv[IMAGE_ARGS_MAX];
	char edge_text[12], area_text[12];
};

/* Returns true if the helper is installed. */
bool image_helper_installed(void);

/* Queues a job. Returns 0 and calls done() once, later; or returns ERR_FULL if the queue is
 * full. */
int image_job_start(struct child_pool *pool, struct image_job *job);

/* Abandons a job without calling done(). */
void image_job_cancel(struct image_job *job);

/* Parses the helper's output: a line of JSON, the image and the thumbnail. The job then points
 * into `output`. Returns false if the output is invalid. */
bool image_job_parse_output(struct image_job *job, const uint8_t *output, size_t n);

#endif
