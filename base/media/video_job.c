/* Runs quipu-video as a child process and validates its output. */
#include "base/media/helper_program.h"
#include "base/media/video_job.h"

#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define PROGRAM "quipu-video"
#define COPY_TIMEOUT_MS 60000
#define COPY_BYTES_PER_MS 4096 /* the lowest disk throughput that the timeout allows for */

bool video_available(void)
{
	return helper_is_installed(PROGRAM);
}

static bool read_number(uint32_t *out, const json_t *v, uint32_t max)
{
	json_int_t n = json_integer_value(v);

	*out = (uint32_t)n;
	return json_is_integer(v) && n >= 0 && n <= max;
}

/* Copies a string, accepting only printable ASCII because it will be shown on a terminal. */
static bool read_printable(char *out, size_t size, const json_t *v)
{
	const char *s = json_string_value(v);
	size_t i;

	for (i = 0; s && s[i] >= ' ' && s[i] <= '~' && i < size - 1; i++)
		out[i] = s[i];
	out[i] = 0;
	return s && (!s[i] || i == size - 1);
}

/* The output is untrusted, because a malicious video may have compromised the child. */
bool video_parse_output(struct video_job *job, const uint8_t *output, size_t n)
{
	const uint8_t *nl = n ? memchr(output, '\n', n) : NULL;
	json_t *o = nl ? json_loadb((const char *)output, (size_t)(nl - output),
				    JSON_REJECT_DUPLICATES, NULL) :
			 NULL;
	uint32_t len;
	bool valid = o && read_number(&job->width, json_object_get(o, "width"), INT32_MAX) &&
		     read_number(&job->height, json_object_get(o, "height"), INT32_MAX) &&
		     read_number(&job->duration_ms, json_object_get(o, "duration"), UINT32_MAX) &&
		     read_number(&len, json_object_get(o, "length"), VIDEO_FRAME_MAX) &&
		     read_printable(job->reason, sizeof job->reason,
				    json_object_get(o, "reason")) &&
		     n - (size_t)(nl + 1 - output) == len;

	json_decref(o);
	if (!valid)
		return false;
	job->frame = nl + 1;
	job->frame_len = len;
	return true;
}

static void on_child_exit(struct child *child, int status, const struct err *e)
{
	struct video_job *job = child->arg;
	struct buf out = child->out; /* done() may free `job` */
	struct err error;

	free(job->path);
	job->path = NULL;
	if (!helper_check_result(child, status, e, PROGRAM, "this video", &error) &&
	    !job->clean_fd && !video_parse_output(job, out.data, out.len))
		err_set(&error, ERR_CORRUPT, PROGRAM " produced malformed output");
	job->done(job, error.code, &error);
	buf_release(&out);
}

int video_job_start(struct child_pool *pool, struct video_job *job)
{
	struct stat st;
	uint64_t ms = VIDEO_PREVIEW_TIMEOUT_MS;
	int rv;

	if (job->clean_fd && !fstat(job->fd, &st))
		ms = COPY_TIMEOUT_MS + (uint64_t)st.st_size / COPY_BYTES_PER_MS;
	job->path = job->program ? NULL : helper_path(PROGRAM);
	job->argv[0] = job->program ? job->program : job->path;
	job->argv[1] = job->clean_fd ? "--clean" : NULL;
	job->argv[2] = NULL;
	job->child = (struct child){ .argv = job->argv,
				     .fd = job->fd,
				     .out_fd = job->clean_fd,
				     .done = on_child_exit,
				     .arg = job,
				     .out_max = VIDEO_FRAME_MAX + 1024,
				     .timeout_ms = ms < UINT32_MAX ? (uint32_t)ms : UINT32_MAX };
	rv = child_pool_run(pool, &job->child);
	if (rv) {
		free(job->path);
		job->path = NULL;
	}
	return rv;
}

void video_job_cancel(struct video_job *job)
{
	child_cancel(&job->child);
	free(job->path);
	job->path = NULL;
}
