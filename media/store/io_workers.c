/* Opens a media directory and dispatches jobs to its I/O threads. All nodes of a cluster share
 * the directory:
 *
 *   media.id          ID of the cluster that owns the directory
 *   staging/NAME      an unfinished upload
 *   objects/ab/NAME   a finished object, filed under the first two digits of its name
 *
 * The garbage collector deletes files that have no metadata row. To protect unrelated data, a
 * directory is used only if media.id matches, and media.id is created only in an empty
 * directory. */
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

struct entry_count {
	unsigned n;
};

static void on_dir_entry(void *arg, const char *name, bool is_dir)
{
	struct entry_count *entries = arg;

	(void)is_dir;
	/* Ignore the temporary ID_FILE of a node that is starting concurrently. */
	entries->n += strncmp(name, ID_FILE, strlen(ID_FILE)) != 0 &&
		      !file_is_volume_metadata(name);
}

static int open_subdir(int parent_fd, const char *name, struct err *e)
{
	int fd;

	if (mkdirat(parent_fd, name, 0700) && errno != EEXIST)
		return err_errno(e, errno, "cannot create %s", name);
	fd = openat(parent_fd, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	return fd < 0 ? err_errno(e, errno, "cannot open %s", name) : fd;
}

static int sync_fd(int fd, const char *name, struct err *e)
{
	return fsync(fd) ? err_errno(e, errno, "cannot sync %s", name) : 0;
}

/* Creates ID_FILE. Nodes may race here, but all write the same content. The temporary name is
 * random because process IDs are not unique across hosts. */
static int create_id_file(int root, const char *line, struct err *e)
{
	char tmp[40];
	int fd, rv;

	snprintf(tmp, sizeof tmp, ID_FILE ".%016" PRIx64, rand_u64(&rand_real));
	fd = openat(root, tmp, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
	if (fd < 0)
		return err_errno(e, errno, "cannot create %s", tmp);
	rv = file_write_all(fd, line, strlen(line), tmp, e);
	if (!rv)
		rv = sync_fd(fd, tmp, e);
	close(fd);
	if (!rv && renameat(root, tmp, root, ID_FILE))
		rv = err_errno(e, errno, "cannot rename %s", tmp);
	return rv ? rv : sync_fd(root, "the directory", e);
}

static int check_id_file(struct io_workers *workers, const uint8_t cluster_id[16], struct err *e)
{
	char expected[96], actual[96] = "";
	struct entry_count entries = { 0 };
	char id[33];
	int fd, rv;

	snprintf(expected, sizeof expected, "quipu media 1 %s\n", hex_encode(id, cluster_id, 16));
	fd = openat(workers->root, ID_FILE, O_RDONLY | O_CLOEXEC);
	if (fd >= 0) {
		ssize_t n = read(fd, actual, sizeof actual - 1);

		close(fd);
		if (n < 0)
			return err_errno(e, errno, "cannot read " ID_FILE);
		return strcmp(actual, expected) == 0 ?
			       0 :
			       err_set(e, ERR_CONFIG, "the directory belongs to another cluster");
	}
	if (errno != ENOENT)
		return err_errno(e, errno, "cannot open " ID_FILE);
	rv = workers->disk[0]->ops->list(workers->disk[0], ".", on_dir_entry, &entries, e);
	if (rv)
		return rv;
	/* Check again, because another node may have initialized the directory meanwhile. */
	if (entries.n && faccessat(workers->root, ID_FILE, F_OK, 0))
		return err_set(e, ERR_CONFIG, "the directory is not empty and has no " ID_FILE);
	return create_id_file(workers->root, expected, e);
}

static int create_subdirs(struct io_workers *workers, struct err *e)
{
	char name[3];
	int i, fd, rv;

	workers->staging = open_subdir(workers->root, "staging", e);
	if (workers->staging < 0)
		return workers->staging;
	workers->objects = open_subdir(workers->root, "objects", e);
	if (workers->objects < 0)
		return workers->objects;
	if (!faccessat(workers->objects, "ff", F_OK, 0)) /* created last, so all others exist */
		return 0;
	for (i = 0; i < 256; i++) {
		snprintf(name, sizeof name, "%02x", i);
		fd = open_subdir(workers->objects, name, e);
		if (fd < 0)
			return fd;
		close(fd);
	}
	rv = sync_fd(workers->objects, "objects", e);
	return rv ? rv : sync_fd(workers->root, "the directory", e);
}

int io_workers_open(struct io_workers **out, void *loop, const char *path,
		    const uint8_t cluster_id[16], struct err *e)
{
	struct io_workers *workers = xcalloc(1, sizeof *workers);
	unsigned i;
	int rv = 0;

	workers->root = workers->staging = workers->objects = -1;
	for (i = 0; i < IO_WORKER_COUNT && !rv; i++)
		rv = disk_uv_open(&workers->disk[i], loop, path, e);
	if (!rv) {
		workers->root = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
		if (workers->root < 0)
			rv = err_errno(e, errno, "cannot open the directory");
	}
	if (!rv)
		rv = check_id_file(workers, cluster_id, e);
	if (!rv)
		rv = create_subdirs(workers, e);
	if (rv) {
		io_workers_close(workers);
		return err_wrap(e, "media directory %s", path);
	}
	*out = workers;
	return 0;
}

/* Adds permissions to a directory, and keeps those of its group. Returns 0 or an errno value. */
static int add_mode(int parent, const char *name, mode_t bits)
{
	struct stat st;

	if (fstatat(parent, name, &st, 0))
		return errno;
	if ((st.st_mode & bits) == bits)
		return 0;
	return fchmodat(parent, name, (st.st_mode & 07777) | bits, 0) ? errno : 0;
}

int io_workers_publish_dir(struct io_workers *workers, struct err *e)
{
	char name[3];
	int i, failure = 0;

	for (i = 0; i < 256 && !failure; i++) {
		snprintf(name, sizeof name, "%02x", i);
		failure = add_mode(workers->objects, name, 0055);
	}
	if (!failure)
		failure = add_mode(workers->objects, ".", 0055);
	if (failure)
		return err_errno(e, failure, "cannot make objects/ world-readable");
	/* The top of a volume may belong to root. Its mode is then the operator's choice. */
	failure = add_mode(workers->root, ".", 0011);
	if (failure && failure != EPERM)
		return err_errno(e, failure, "cannot change the mode of the directory");
	return 0;
}

void io_workers_close(struct io_workers *workers)
{
	unsigned i;

	workers->closing = true;
	for (i = 0; i < IO_WORKER_COUNT; i++)
		if (workers->disk[i])
			disk_uv_close(workers->disk[i]);
	if (workers->objects >= 0)
		close(workers->objects);
	if (workers->staging >= 0)
		close(workers->staging);
	if (workers->root >= 0)
		close(workers->root);
	free(workers);
}

static void submit_job(struct io_workers *workers, unsigned index, struct disk_work *w)
{
	struct disk *d = workers->disk[index % IO_WORKER_COUNT];

	if (workers->closing) { /* the threads have exited */
		w->run(w);
		w->done(w);
		return;
	}
	d->ops->work(d, w);
}

void io_workers_submit(struct io_workers *workers, const char *name, struct disk_work *w)
{
	submit_job(workers, (unsigned char)name[1], w);
}

void io_workers_submit_any(struct io_workers *workers, struct disk_work *w)
{
	submit_job(workers, workers->next++, w);
}
