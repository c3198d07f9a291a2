#include "client/transfer/download.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/hex.h"
#include "base/os/file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <unistd.h>

#define COPIES_MAX 10000 /* files of one name */

struct landing {
	int dir, fd;
	char *folder, part[64];
	char name[LANDING_NAME_MAX + 1];
	uint64_t len, next, at; /* of the content; of the object; written */
	struct attachment_opener opener;
	uint8_t text[ATTACHMENT_CHUNK];
};

/* ---- names ------------------------------------------------------------------- */

/* Controls above ASCII, and what turns the direction of a text: "gpj.exe" looks like
 * "exe.jpg" behind one.  Bytes of the character; 0: it is harmless. */
static unsigned deceit(const uint8_t *p, size_t n)
{
	if (n > 1 && p[0] == 0xc2 && p[1] < 0xa0)
		return 2;
	if (n > 2 && p[0] == 0xe2 && p[1] == 0x80 &&
	    (p[2] == 0x8b || p[2] == 0x8e || p[2] == 0x8f || (p[2] >= 0xa8 && p[2] <= 0xae)))
		return 3;
	if (n > 2 && p[0] == 0xe2 && p[1] == 0x81 && p[2] >= 0xa0 && p[2] <= 0xaf)
		return 3;
	return 0;
}

/* Where to cut at most `max` bytes: never inside a character. */
static size_t cut(const char *s, size_t n, size_t max)
{
	if (n <= max)
		return n;
	while (max && ((uint8_t)s[max] & 0xc0) == 0x80)
		max--;
	return max;
}

/* Of the last ".gz" or ".jpeg", with its dot; 0: it has none. */
static size_t suffix(const char *s, size_t n)
{
	size_t i;

	for (i = 1; i < n && i <= 16; i++)
		if (s[n - i] == '.')
			return i < n ? i : 0;
	return 0;
}

void landing_name(char out[LANDING_NAME_MAX + 1], struct span name)
{
	char all[ATTACHMENT_NAME_MAX + 1];
	size_t i, n = 0, tail;

	for (i = 0; i < name.n && n < ATTACHMENT_NAME_MAX; i++) {
		unsigned bad = deceit(name.p + i, name.n - i);
		uint8_t c = name.p[i];

		if (bad)
			i += bad - 1;
		all[n++] = (char)(bad || c < 0x20 || c == 0x7f || c == '/' || c == '\\' ? '_' : c);
	}
	while (n && (all[n - 1] == ' ' || all[n - 1] == '.'))
		n--;
	if (n && (all[0] == '.' || all[0] == '-' || all[0] == ' '))
		all[0] = '_';
	if (n == 0) {
		memcpy(out, "file", 5);
		return;
	}
	tail = suffix(all, n);
	i = cut(all, n - tail, LANDING_NAME_MAX - tail);
	memcpy(out, all, i);
	memcpy(out + i, all + n - tail, tail);
	out[i + tail] = 0;
}

/* ---- the part ------------------------------------------------------------ */

static int write_at(struct landing *l, const uint8_t *p, size_t n, struct err *e)
{
	int rv = file_pwrite_all(l->fd, p, n, &l->at, l->part, e);

	if (rv)
		err_wrap(e, "%s", l->folder);
	return rv;
}

static bool read_chunk(struct landing *l)
{
	size_t n = 0;

	while (n < sizeof l->text) {
		ssize_t r = pread(l->fd, l->text + n, sizeof l->text - n, (off_t)(l->at + n));

		if (r < 0 && errno == EINTR)
			continue;
		if (r <= 0)
			return false;
		n += (size_t)r;
	}
	return true;
}

/* Whole chunks that an earlier try has left.  Were they damaged since, the digest says so
 * in the end, and the next try begins at the beginning. */
static void go_on(struct landing *l)
{
	struct attachment_place at;
	uint32_t chunk = 0;

	while (attachment_place(l->len, chunk, &at) == 0 && !at.last &&
	       at.text == ATTACHMENT_CHUNK && read_chunk(l)) {
		attachment_open_had(&l->opener, l->text);
		l->at += ATTACHMENT_CHUNK;
		l->next += ATTACHMENT_BOX;
		chunk++;
	}
}

static int open_part(struct landing *l, const uint8_t object[16], struct err *e)
{
	char id[33];

	snprintf(l->part, sizeof l->part, "quipu-%s.part", hex_encode(id, object, 16));
	l->dir = open(l->folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (l->dir < 0)
		return err_errno(e, errno, "%s", l->folder);
	l->fd = openat(l->dir, l->part, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0600);
	if (l->fd < 0)
		return err_errno(e, errno, "%s/%s", l->folder, l->part);
	if (flock(l->fd, LOCK_EX | LOCK_NB))
		return errno == EWOULDBLOCK ?
			       err_set(e, ERR_LOCKED, "%s/%s: another program fetches it",
				       l->folder, l->part) :
			       err_errno(e, errno, "%s/%s: lock", l->folder, l->part);
	return 0;
}

int landing_open(struct landing **out, const char *dir, const struct attachment *a, struct err *e)
{
	struct landing *l = xcalloc(1, sizeof *l);
	int rv;

	l->dir = l->fd = -1;
	l->folder = xstrdup(dir);
	l->len = a->len;
	landing_name(l->name, a->name);
	rv = open_part(l, a->object, e);
	if (!rv) {
		attachment_open_start(&l->opener, a);
		go_on(l);
		if (ftruncate(l->fd, (off_t)l->at))
			rv = err_errno(e, errno, "%s/%s", l->folder, l->part);
	}
	if (rv) {
		landing_close(l, false);
		return rv;
	}
	*out = l;
	return 0;
}

uint64_t landing_next(const struct landing *l)
{
	return l->next;
}

int landing_feed(struct landing *l, const void *p, size_t n, struct err *e)
{
	const uint8_t *q = p;
	size_t taken, len;
	int rv;

	while (n) {
		rv = attachment_open_feed(&l->opener, q, n, &taken, l->text, &len);
		if (rv)
			return err_set(e, rv, "%s: what comes is not what was sent", l->name);
		q += taken;
		n -= taken;
		l->next += taken;
		rv = write_at(l, l->text, len, e);
		if (rv)
			return rv;
	}
	return 0;
}

/* ---- the file ------------------------------------------------------------ */

/* Without taking the place of one that is there.  File systems that cannot promise that
 * in a rename can in a link. */
static int move(struct landing *l, const char *name)
{
	if (renameat2(l->dir, l->part, l->dir, name, RENAME_NOREPLACE) == 0)
		return 0;
	if (errno != EINVAL && errno != ENOSYS)
		return -1;
	if (linkat(l->dir, l->part, l->dir, name, 0))
		return -1;
	unlinkat(l->dir, l->part, 0);
	return 0;
}

static int settle(struct landing *l, char **path, struct err *e)
{
	size_t n = strlen(l->name), tail = suffix(l->name, n);
	char name[LANDING_NAME_MAX + 16];
	unsigned i;

	snprintf(name, sizeof name, "%s", l->name);
	for (i = 2; move(l, name); i++) {
		if (errno != EEXIST || i == COPIES_MAX)
			return err_errno(e, errno, "%s/%s", l->folder, name);
		snprintf(name, sizeof name, "%.*s (%u)%s", (int)(n - tail), l->name, i,
			 l->name + n - tail);
	}
	if (fsync(l->dir))
		return err_errno(e, errno, "%s: sync", l->folder);
	*path = strcmp(l->folder, ".") ? xasprintf("%s/%s", l->folder, name) : xstrdup(name);
	return 0;
}

int landing_end(struct landing *l, char **path, struct err *e)
{
	int rv = attachment_open_end(&l->opener);

	if (rv)
		return err_set(e, rv, "%s: %s", l->name,
			       rv == ERR_AGAIN ? "not all of it came" : "it is not what was sent");
	AN(l->at == l->len);
	if (fsync(l->fd))
		return err_errno(e, errno, "%s/%s: sync", l->folder, l->part);
	return settle(l, path, e);
}

void landing_close(struct landing *l, bool drop)
{
	if (!l)
		return;
	if (drop && l->fd >= 0)
		unlinkat(l->dir, l->part, 0);
	if (l->fd >= 0)
		close(l->fd);
	if (l->dir >= 0)
		close(l->dir);
	prim_wipe(&l->opener, sizeof l->opener);
	prim_wipe(l->text, sizeof l->text);
	free(l->folder);
	free(l);
}
