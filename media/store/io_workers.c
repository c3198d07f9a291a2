/* The folder
 *
 *	media.id          whose it is
 *	staging/NAME      an upload as far as it has come
 *	objects/ab/NAME   finished, by the name's first two digits
 *
 * All nodes of a cluster share it.  The collector removes what no row knows, so a folder
 * with the objects of another cluster, or with somebody's holiday pictures, must never be
 * taken for this one's: media.id says so, and only an empty folder gets a new one. */
#include "media/store/io_workers.h"
#include "base/alloc.h"
#include "base/codec/hex.h"
#include "base/os/file.h"
#include "base/rand.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define ID_FILE "media.id"

struct names {
	unsigned n;
};

static void on_name(void *arg, const char *name, bool is_dir)
{
	struct names *k = arg;

	/* Another node may be making ID_FILE just now. */
	k->n += strncmp(name, ID_FILE, strlen(ID_FILE)) != 0 &&
		(strcmp(name, "lost+found") != 0 || !is_dir);
}

static int folder(int at, const char *name, struct err *e)
{
	int fd;

	if (mkdirat(at, name, 0700) && errno != EEXIST)
		return err_errno(e, errno, "make %s", name);
	fd = openat(at, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	return fd < 0 ? err_errno(e, errno, "open %s", name) : fd;
}

static int sync_fd(int fd, const char *what, struct err *e)
{
	return fsync(fd) ? err_errno(e, errno, "sync %s", what) : 0;
}

/* Several nodes may do this at once: all write the same, each under a name of its own.
 * On other machines processes have the same numbers. */
static int id_make(int root, const char *line, struct err *e)
{
	char tmp[40];
	int fd, rv;

	snprintf(tmp, sizeof tmp, ID_FILE ".%016" PRIx64, rand_u64(&rand_real));
	fd = openat(root, tmp, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
	if (fd < 0)
		return err_errno(e, errno, "make %s", tmp);
	rv = file_write_all(fd, line, strlen(line), tmp, e);
	if (!rv)
		rv = sync_fd(fd, tmp, e);
	close(fd);
	if (!rv && renameat(root, tmp, root, ID_FILE))
		rv = err_errno(e, errno, "rename %s", tmp);
	return rv ? rv : sync_fd(root, "the folder", e);
}

static int id_check(struct lanes *l, const uint8_t cluster_id[16], struct err *e)
{
	char want[96], have[96] = "";
	struct names k = { 0 };
	char id[33];
	int fd, rv;

	snprintf(want, sizeof want, "quipu media 1 %s\n", hex_encode(id, cluster_id, 16));
	fd = openat(l->root, ID_FILE, O_RDONLY | O_CLOEXEC);
	if (fd >= 0) {
		ssize_t n = read(fd, have, sizeof have - 1);

		close(fd);
		if (n < 0)
			return err_errno(e, errno, "read " ID_FILE);
		return strcmp(have, want) == 0 ?
			       0 :
			       err_set(e, ERR_CONFIG, "it holds the media of another cluster");
	}
	if (errno != ENOENT)
		return err_errno(e, errno, "open " ID_FILE);
	rv = l->disk[0]->ops->list(l->disk[0], ".", on_name, &k, e);
	if (rv)
		return rv;
	/* Another node has come first. */
	if (k.n && faccessat(l->root, ID_FILE, F_OK, 0))
		return err_set(e, ERR_CONFIG, "it is not empty, and has no " ID_FILE);
	return id_make(l->root, want, e);
}

static int folders(struct lanes *l, struct err *e)
{
	char name[3];
	int i, fd, rv;

	l->staging = folder(l->root, "staging", e);
	if (l->staging < 0)
		return l->staging;
	l->objects = folder(l->root, "objects", e);
	if (l->objects < 0)
		return l->objects;
	if (!faccessat(l->objects, "ff", F_OK, 0)) /* made last */
		return 0;
	for (i = 0; i < 256; i++) {
		snprintf(name, sizeof name, "%02x", i);
		fd = folder(l->objects, name, e);
		if (fd < 0)
			return fd;
		close(fd);
	}
	rv = sync_fd(l->objects, "objects", e);
	return rv ? rv : sync_fd(l->root, "the folder", e);
}

int lanes_open(struct lanes **out, void *loop, const char *path, const uint8_t cluster_id[16],
	       struct err *e)
{
	struct lanes *l = xcalloc(1, sizeof *l);
	unsigned i;
	int rv = 0;

	l->root = l->staging = l->objects = -1;
	for (i = 0; i < LANES && !rv; i++)
		rv = disk_uv_open(&l->disk[i], loop, path, e);
	if (!rv) {
		l->root = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
		if (l->root < 0)
			rv = err_errno(e, errno, "open it");
	}
	if (!rv)
		rv = id_check(l, cluster_id, e);
	if (!rv)
		rv = folders(l, e);
	if (rv) {
		lanes_close(l);
		return err_wrap(e, "media folder %s", path);
	}
	*out = l;
	return 0;
}

int lanes_publish(struct lanes *l, struct err *e)
{
	struct stat st;
	char name[3];
	int i;

	if (fstat(l->root, &st))
		return err_errno(e, errno, "look at the folder");
	if (st.st_mode & S_IXOTH) /* given last */
		return 0;
	for (i = 0; i < 256; i++) {
		snprintf(name, sizeof name, "%02x", i);
		if (fchmodat(l->objects, name, 0755, 0))
			return err_errno(e, errno, "publish objects/%s", name);
	}
	if (fchmod(l->objects, 0755) || fchmod(l->root, 0711))
		return err_errno(e, errno, "publish objects");
	return 0;
}

void lanes_close(struct lanes *l)
{
	unsigned i;

	l->closing = true;
	for (i = 0; i < LANES; i++)
		if (l->disk[i])
			disk_uv_close(l->disk[i]);
	if (l->objects >= 0)
		close(l->objects);
	if (l->staging >= 0)
		close(l->staging);
	if (l->root >= 0)
		close(l->root);
	free(l);
}

static void work(struct lanes *l, unsigned lane, struct disk_work *w)
{
	struct disk *d = l->disk[lane % LANES];

	if (l->closing) { /* the threads have ended */
		w->run(w);
		w->done(w);
		return;
	}
	d->ops->work(d, w);
}

void lanes_work(struct lanes *l, const char *name, struct disk_work *w)
{
	work(l, (unsigned char)name[1], w);
}

void lanes_any(struct lanes *l, struct disk_work *w)
{
	work(l, l->next++, w);
}
