#include "media/image.h"
#include "base/assert.h"
#include "base/os/helper_program.h"

#include <jansson.h>
#include <stdio.h>
#include <string.h>

#define NAME "quipu-image"

static const char *program(void)
{
	static char *path;

	if (!path)
		path = helper_path(NAME);
	return path;
}

bool picture_there(void)
{
	return helper_there(NAME);
}

static bool plain(char c)
{
	return c >= ' ' && c <= '~' && c != '"' && c != '\\';
}

/* Words that need no escape, in JSON nor on terminals; false: others, or too long. */
static bool text(char *out, size_t size, const json_t *v)
{
	const char *s = json_string_value(v);
	size_t n = 0;

	for (; s && plain(s[n]) && n < size - 1; n++)
		out[n] = s[n];
	out[n] = 0;
	return s && !s[n];
}

static bool number(uint32_t *out, const json_t *v, uint32_t max)
{
	json_int_t n = json_integer_value(v);

	*out = (uint32_t)n;
	return json_is_integer(v) && n >= 0 && n <= max;
}

/* A program whose decoder was taken over may say what it likes. */
bool picture_read(struct picture *p, const uint8_t *answer, size_t n)
{
	const uint8_t *nl = n ? memchr(answer, '\n', n) : NULL;
	json_t *o = nl ? json_loadb((const char *)answer, (size_t)(nl - answer),
				    JSON_REJECT_DUPLICATES, NULL) :
			 NULL;
	uint32_t len, small;
	bool good = o && text(p->made, sizeof p->made, json_object_get(o, "type")) &&
		    text(p->blurhash, sizeof p->blurhash, json_object_get(o, "blurhash")) &&
		    number(&p->width, json_object_get(o, "width"), INT32_MAX) &&
		    number(&p->height, json_object_get(o, "height"), INT32_MAX) &&
		    number(&p->frames, json_object_get(o, "frames"), INT32_MAX) &&
		    number(&len, json_object_get(o, "length"), PICTURE_OUT_MAX) &&
		    number(&small, json_object_get(o, "thumbnail"), PICTURE_THUMB_MAX) &&
		    n - (size_t)(nl + 1 - answer) == (size_t)len + small;

	json_decref(o);
	if (!good)
		return false;
	p->bytes = nl + 1;
	p->len = len;
	p->small = p->bytes + len;
	p->small_len = small;
	return true;
}

static void on_end(struct child *c, int status, const struct err *e)
{
	struct picture *p = c->arg;
	struct buf out = c->out; /* done() may free `p` */
	struct err why;

	if (!helper_judge(c, status, e, NAME, "this picture", &why) &&
	    !picture_read(p, out.data, out.len))
		err_set(&why, ERR_DAMAGED, NAME " gave no answer that makes sense");
	p->done(p, why.code, &why);
	buf_release(&out);
}

int picture_run(struct children *cs, struct picture *p)
{
	const char **a = p->argv;

	*a++ = p->program ? p->program : program();
	*a++ = "--format";
	*a++ = p->format ? p->format : "keep";
	if (p->type) {
		*a++ = "--type";
		*a++ = p->type;
	}
	if (p->edge) {
		snprintf(p->edge_text, sizeof p->edge_text, "%u", p->edge);
		*a++ = "--edge";
		*a++ = p->edge_text;
	}
	if (p->thumb)
		*a++ = "--thumb";
	if (p->still)
		*a++ = "--still";
	if (p->locked)
		*a++ = "--require-sandbox";
	*a = NULL;
	AN(a < p->argv + PICTURE_ARGS);
	p->child = (struct child){ .argv = p->argv,
				   .fd = p->fd,
				   .in = p->in,
				   .in_len = p->in_len,
				   .done = on_end,
				   .arg = p,
				   .timeout_ms = PICTURE_TIMEOUT_MS,
				   .owner = p->owner,
				   .out_max = PICTURE_OUT_MAX + PICTURE_THUMB_MAX + 1024 };
	return children_run(cs, &p->child);
}

void picture_cancel(struct picture *p)
{
	child_cancel(&p->child);
}
