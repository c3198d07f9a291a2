/* Runs quipu-image as a child process and validates its output. */
#include "base/assert.h"
#include "base/media/helper_program.h"
#include "base/media/image_job.h"

#include <jansson.h>
#include <stdio.h>
#include <string.h>

#define HELPER_NAME "quipu-image"

static const char *default_program(void)
{
	static char *path;

	if (!path)
		path = helper_path(HELPER_NAME);
	return path;
}

bool image_helper_installed(void)
{
	return helper_is_installed(HELPER_NAME);
}

static bool is_safe_char(char c)
{
	return c >= ' ' && c <= '~' && c != '"' && c != '\\';
}

/* Copies a string that needs no escaping in JSON or on a terminal. Returns false for any other
 * value, or if it does not fit. */
static bool read_string(char *out, size_t size, const json_t *v)
{
	const char *s = json_string_value(v);
	size_t n = 0;

	for (; s && is_safe_char(s[n]) && n < size - 1; n++)
		out[n] = s[n];
	out[n] = 0;
	return s && !s[n];
}

static bool read_number(uint32_t *out, const json_t *v, uint32_t max)
{
	json_int_t n = json_integer_value(v);

	*out = (uint32_t)n;
	return json_is_integer(v) && n >= 0 && n <= max;
}

/* The output is untrusted, because a malicious image may have compromised the decoder. */
bool image_job_parse_output(struct image_job *job, const uint8_t *output, size_t n)
{
	const uint8_t *nl = n ? memchr(output, '\n', n) : NULL;
	json_t *o = nl ? json_loadb((const char *)output, (size_t)(nl - output),
				    JSON_REJECT_DUPLICATES, NULL) :
			 NULL;
	uint32_t len, thumbnail_len;
	bool valid =
		o &&
		read_string(job->output_type, sizeof job->output_type,
			    json_object_get(o, "type")) &&
		read_string(job->blurhash, sizeof job->blurhash, json_object_get(o, "blurhash")) &&
		read_number(&job->width, json_object_get(o, "width"), INT32_MAX) &&
		read_number(&job->height, json_object_get(o, "height"), INT32_MAX) &&
		read_number(&job->frames, json_object_get(o, "frames"), INT32_MAX) &&
		read_number(&len, json_object_get(o, "length"), IMAGE_OUTPUT_MAX) &&
		read_number(&thumbnail_len, json_object_get(o, "thumbnail"), IMAGE_THUMBNAIL_MAX) &&
		n - (size_t)(nl + 1 - output) == (size_t)len + thumbnail_len;

	json_decref(o);
	if (!valid)
		return false;
	job->bytes = nl + 1;
	job->len = len;
	job->thumbnail = job->bytes + len;
	job->thumbnail_len = thumbnail_len;
	return true;
}

static void on_child_exit(struct child *c, int status, const struct err *e)
{
	struct image_job *job = c->arg;
	struct buf out = c->out; /* done() may free the job */
	struct err error;

	if (!helper_check_result(c, status, e, HELPER_NAME, "this image", &error) &&
	    !image_job_parse_output(job, out.data, out.len))
		err_set(&error, ERR_CORRUPT, HELPER_NAME " produced invalid output");
	job->done(job, error.code, &error);
	buf_release(&out);
}

int image_job_start(struct child_pool *pool, struct image_job *job)
{
	const char **a = job->argv;

	*a++ = job->program ? job->program : default_program();
	*a++ = "--format";
	*a++ = job->format ? job->format : "keep";
	if (job->type) {
		*a++ = "--type";
		*a++ = job->type;
	}
	if (job->edge) {
		snprintf(job->edge_text, sizeof job->edge_text, "%u", job->edge);
		*a++ = "--edge";
		*a++ = job->edge_text;
	}
	if (job->area) {
		snprintf(job->area_text, sizeof job->area_text, "%u", job->area);
		*a++ = "--area";
		*a++ = job->area_text;
	}
	if (job->thumb)
		*a++ = "--thumb";
	if (job->still)
		*a++ = "--still";
	if (job->require_sandbox)
		*a++ = "--require-sandbox";
	*a = NULL;
	AN(a < job->argv + IMAGE_ARGS_MAX);
	job->child = (struct child){ .argv = job->argv,
				     .fd = job->fd,
				     .in = job->in,
				     .in_len = job->in_len,
				     .done = on_child_exit,
				     .arg = job,
				     .timeout_ms = IMAGE_TIMEOUT_MS,
				     .owner = job->owner,
				     .out_max = IMAGE_OUTPUT_MAX + IMAGE_THUMBNAIL_MAX + 1024 };
	return child_pool_run(pool, &job->child);
}

void image_job_cancel(struct image_job *job)
{
	child_cancel(&job->child);
}
