/* A picture takes one step.  A film:
 *
 *   quipu-video --clean   the same film in a new file, without its tags
 *   quipu-video           its size, how long it is, and one frame
 *   quipu-image        a small one of that, and its blurhash
 *
 * When the first fails it is not sent; when the others do, it goes without a poster. */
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

#define PICTURE_EDGE 2560 /* pixels of the longer side: for any screen, not for paper */

/* ---- types by names ---------------------------------------------------------------- */

static const struct {
	const char *end, *type;
} types[] = {
#define X(end, type) { end, type },
#include "tools/quipu/mime_type.tbl"
};

const char *source_type(const char *name)
{
	const char *dot = strrchr(name, '.');
	size_t i;

	for (i = 0; dot && i < sizeof types / sizeof types[0]; i++)
		if (strcasecmp(dot + 1, types[i].end) == 0)
			return types[i].type;
	return "application/octet-stream";
}

/* The end that such a file's name has; NULL: any. */
static const char *end_of(const char *type)
{
	size_t i;

	for (i = 0; i < sizeof types / sizeof types[0]; i++)
		if (strcmp(types[i].type, type) == 0)
			return types[i].end;
	return NULL;
}

/* The end of the name, where it would say another type than the picture now has. */
static void rename_it(struct source *own, struct attachment *a)
{
	size_t n = a->name.n;
	const char *end = end_of(own->type), *dot;

	if (!end || strcmp(source_type(own->name), own->type) == 0)
		return;
	dot = strrchr(own->name, '.');
	if (dot && dot > own->name)
		n = (size_t)(dot - own->name);
	if (n + strlen(end) + 1 > ATTACHMENT_NAME_MAX)
		return;
	snprintf(own->name + n, sizeof own->name - n, ".%s", end);
	a->name = span_text(own->name);
}

static bool begins(struct span s, const char *with)
{
	return s.n >= strlen(with) && memcmp(s.p, with, strlen(with)) == 0;
}

/* What cameras make has places in it also where its name does not say what it is. */
static void look_inside(struct cleaner *c)
{
	static const char *const cameras[] = { "image/jpeg", "image/heic", "image/avif",
					       "image/tiff", "image/png",  "image/webp",
					       "video/mp4",  "video/webm" };
	struct attachment *a = &c->src->about;
	char head[256];
	const char *seen;
	ssize_t n;
	size_t i;

	if (!begins(a->type, "application/octet-stream"))
		return;
	n = pread(c->src->fd, head, sizeof head, 0);
	seen = sniff(head, n > 0 ? (size_t)n : 0);
	for (i = 0; i < sizeof cameras / sizeof cameras[0]; i++)
		if (!strcmp(seen, cameras[i]))
			a->type = span_text(cameras[i]);
}

/* ---- the end ---------------------------------------------------------------------- */

static void swap(struct cleaner *c, int fd)
{
	close(c->src->fd);
	c->src->fd = fd;
}

/* Helpers have read or written there. */
static void finish(struct cleaner *c, int status, const struct err *e)
{
	lseek(c->src->fd, 0, SEEK_SET);
	c->done(c, status, e);
}

static void say(struct cleaner *c, const char *what, const char *why)
{
	char text[ATTACHMENT_NAME_MAX + ERR_MSG_MAX + 100];

	snprintf(text, sizeof text, "%s %s (%s)", c->own->name, what, why);
	c->notice(c, text);
}

static void take_small(struct cleaner *c, const struct picture *p)
{
	struct source *own = c->own;
	struct attachment *a = &c->src->about;

	snprintf(own->blurhash, sizeof own->blurhash, "%s", p->blurhash);
	a->blurhash = span_text(own->blurhash);
	if (p->small_len && p->small_len <= sizeof own->thumb) {
		memcpy(own->thumb, p->small, p->small_len);
		a->thumb = span_of(own->thumb, p->small_len);
	}
}

/* ---- pictures --------------------------------------------------------------------- */

/* In memory, without a name in any folder. */
static int keep_bytes(struct cleaner *c, const uint8_t *p, size_t n, struct err *e)
{
	int fd = memfd_create("quipu-image", MFD_CLOEXEC);

	if (fd < 0)
		return err_errno(e, errno, "cannot create a memory file for the sanitized image");
	if (file_write_all(fd, p, n, "the sanitized image", e)) {
		close(fd);
		return e->code;
	}
	swap(c, fd);
	return 0;
}

static void on_picture(struct picture *p, int status, const struct err *e)
{
	struct cleaner *c = p->arg;
	struct source *own = c->own;
	struct err why = *e;

	c->runs = CLEANER_IDLE;
	if (!status)
		status = keep_bytes(c, p->bytes, p->len, &why);
	if (!status) {
		snprintf(own->type, sizeof own->type, "%s", p->made);
		c->src->about.type = span_text(own->type);
		c->src->about.width = p->width;
		c->src->about.height = p->height;
		take_small(c, p);
		rename_it(own, &c->src->about);
	}
	finish(c, status, &why);
}

static int ask_picture(struct cleaner *c, struct err *e)
{
	c->picture = (struct picture){
		.fd = c->src->fd, .edge = PICTURE_EDGE, .thumb = true, .done = on_picture, .arg = c
	};
	if (picture_run(c->children, &c->picture))
		return err_set(e, ERR_FULL, "too many at once");
	c->runs = CLEANER_PICTURE;
	return CLEANER_ASKED;
}

/* ---- films ------------------------------------------------------------------------ */

static void no_poster(struct cleaner *c, const char *why)
{
	const struct err none = { 0 };

	say(c, "goes without a poster", why);
	finish(c, 0, &none);
}

static void on_poster(struct picture *p, int status, const struct err *e)
{
	struct cleaner *c = p->arg;

	c->runs = CLEANER_IDLE;
	buf_release(&c->frame);
	if (status) {
		no_poster(c, e->msg);
		return;
	}
	take_small(c, p);
	finish(c, 0, e);
}

static void on_look(struct clip *clip, int status, const struct err *e)
{
	struct cleaner *c = clip->arg;
	struct attachment *a = &c->src->about;

	c->runs = CLEANER_IDLE;
	if (status) {
		no_poster(c, e->msg);
		return;
	}
	a->width = clip->width;
	a->height = clip->height;
	a->duration_ms = clip->duration_ms;
	if (!clip->frame_len || !picture_there()) {
		no_poster(c, clip->frame_len ? "quipu-image is not there" : clip->why);
		return;
	}
	buf_put(&c->frame, clip->frame, clip->frame_len);
	c->picture = (struct picture){ .fd = -1,
				       .in = c->frame.data,
				       .in_len = c->frame.len,
				       .thumb = true,
				       .done = on_poster,
				       .arg = c };
	c->runs = CLEANER_PICTURE;
	if (picture_run(c->children, &c->picture)) {
		c->runs = CLEANER_IDLE;
		buf_release(&c->frame);
		no_poster(c, "too many at once");
	}
}

static int run_clip(struct cleaner *c, int copy,
		    void (*done)(struct clip *c, int status, const struct err *e))
{
	c->clip = (struct clip){ .fd = c->src->fd, .clean_fd = copy, .done = done, .arg = c };
	c->runs = clip_run(c->children, &c->clip) ? CLEANER_IDLE : CLEANER_CLIP;
	return c->runs ? 0 : ERR_FULL;
}

static void on_copied(struct clip *clip, int status, const struct err *e)
{
	struct cleaner *c = clip->arg;

	c->runs = CLEANER_IDLE;
	if (status) {
		close(c->copy);
		finish(c, status, e);
		return;
	}
	swap(c, c->copy);
	if (begins(c->src->about.type, "video/ogg")) { /* tools/quipu-video/input.c says why */
		snprintf(c->own->type, sizeof c->own->type, "video/x-matroska");
		c->src->about.type = span_text(c->own->type);
		rename_it(c->own, &c->src->about);
	}
	if (run_clip(c, 0, on_look))
		no_poster(c, "too many at once");
}

/* Too large for memory: a file that goes when it is closed, or with whoever kills us. */
static int new_file(const char *folder, struct err *e)
{
	char *path = xasprintf("%s/film-XXXXXX", folder);
	int fd = mkostemp(path, O_CLOEXEC);

	if (fd < 0)
		err_errno(e, errno, "%s", path);
	else
		unlink(path);
	free(path);
	return fd;
}

static int ask_clip(struct cleaner *c, struct err *e)
{
	c->copy = new_file(c->folder, e);
	if (c->copy < 0)
		return e->code;
	if (run_clip(c, c->copy, on_copied)) {
		close(c->copy);
		return err_set(e, ERR_FULL, "too many at once");
	}
	return CLEANER_ASKED;
}

/* ---- the start -------------------------------------------------------------------- */

int cleaner_start(struct cleaner *c, struct err *e)
{
	bool film;

	buf_init(&c->frame);
	c->runs = CLEANER_IDLE;
	look_inside(c);
	film = begins(c->src->about.type, "video/");
	if (!film && !begins(c->src->about.type, "image/"))
		return 0;
	if (film ? !clip_there() : !picture_there()) {
		say(c, "goes as it is, with whatever it says of place and time",
		    film ? "quipu-video is not there, nor is a poster" :
			   "quipu-image is not there");
		return 0;
	}
	if (lseek(c->src->fd, 0, SEEK_CUR) < 0)
		return err_set(e, ERR_INVALID, "out of a pipe it can be read once only");
	return film ? ask_clip(c, e) : ask_picture(c, e);
}

void cleaner_cancel(struct cleaner *c)
{
	if (c->runs == CLEANER_CLIP && c->clip.clean_fd)
		close(c->copy);
	if (c->runs == CLEANER_CLIP)
		clip_cancel(&c->clip);
	else if (c->runs == CLEANER_PICTURE)
		picture_cancel(&c->picture);
	buf_release(&c->frame);
	c->runs = CLEANER_IDLE;
}
