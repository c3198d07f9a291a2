#include "tools/lib/video.h"
#include "base/os/helper_program.h"

#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define NAME "quipu-video"
#define COPY_MS 60000
#define COPY_BYTES_A_MS 4096 /* of a slow disk, at least */

bool clip_there(void)
{
	return helper_there(NAME);
}

static bool number(uint32_t *out, const json_t *v, uint32_t max)
{
	json_int_t n = json_integer_value(v);

	*out = (uint32_t)n;
	return json_is_integer(v) && n >= 0 && n <= max;
}

/* Goes onto terminals as it is. */
static bool words(char *out, size_t size, const json_t *v)
{
	const char *s = json_string_value(v);
	size_t i;

	for (i = 0; s && s[i] >= ' ' && s[i] <= '~' && i < size - 1; i++)
		out[i] = s[i];
	out[i] = 0;
	return s && (!s[i] || i == size - 1);
}

/* A program whose decoder was taken over may say what it likes. */
bool clip_read(struct clip *c, const uint8_t *answer, size_t n)
{
	const uint8_t *nl = n ? memchr(answer, '\n', n) : NULL;
	json_t *o = nl ? json_loadb((const char *)answer, (size_t)(nl - answer),
				    JSON_REJECT_DUPLICATES, NULL) :
			 NULL;
	uint32_t len;
	bool good = o && number(&c->width, json_object_get(o, "width"), INT32_MAX) &&
		    number(&c->height, json_object_get(o, "height"), INT32_MAX) &&
		    number(&c->duration_ms, json_object_get(o, "duration"), UINT32_MAX) &&
		    number(&len, json_object_get(o, "length"), CLIP_FRAME_MAX) &&
		    words(c->why, sizeof c->why, json_object_get(o, "why")) &&
		    n - (size_t)(nl + 1 - answer) == len;

	json_decref(o);
	if (!good)
		return false;
	c->frame = nl + 1;
	c->frame_len = len;
	return true;
}

static void on_end(struct child *child, int status, const struct err *e)
{
	struct clip *c = child->arg;
	struct buf out = child->out; /* done() may free `c` */
	struct err why;

	free(c->path);
	c->path = NULL;
	if (!helper_judge(child, status, e, NAME, "this clip", &why) && !c->clean_fd &&
	    !clip_read(c, out.data, out.len))
		err_set(&why, ERR_DAMAGED, NAME " gave no answer that makes sense");
	c->done(c, why.code, &why);
	buf_release(&out);
}

int clip_run(struct children *cs, struct clip *c)
{
	struct stat st;
	uint64_t ms = CLIP_LOOK_MS;
	int rv;

	if (c->clean_fd && !fstat(c->fd, &st))
		ms = COPY_MS + (uint64_t)st.st_size / COPY_BYTES_A_MS;
	c->path = c->program ? NULL : helper_path(NAME);
	c->argv[0] = c->program ? c->program : c->path;
	c->argv[1] = c->clean_fd ? "--clean" : NULL;
	c->argv[2] = NULL;
	c->child = (struct child){ .argv = c->argv,
				   .fd = c->fd,
				   .out_fd = c->clean_fd,
				   .done = on_end,
				   .arg = c,
				   .out_max = CLIP_FRAME_MAX + 1024,
				   .timeout_ms = ms < UINT32_MAX ? (uint32_t)ms : UINT32_MAX };
	rv = children_run(cs, &c->child);
	if (rv) {
		free(c->path);
		c->path = NULL;
	}
	return rv;
}

void clip_cancel(struct clip *c)
{
	child_cancel(&c->child);
	free(c->path);
	c->path = NULL;
}
