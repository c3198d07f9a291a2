/* Implements quipu_export() and quipu_import() on files. client/history/export_file.c produces and
 * consumes their content. */
#include "base/alloc.h"
#include "base/os/file.h"
#include "client/history/export_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

/* The callbacks return only ERR_NOSPACE and ERR_IO, because other codes describe the content. */
static int append_to_file(void *arg, const void *p, size_t n, struct err *e)
{
	int rv = file_write_all(*(int *)arg, p, n, "its temporary file", e);

	return rv && rv != ERR_NOSPACE ? (e->code = ERR_IO) : rv;
}

static int read_from_file(void *arg, uint64_t offset, void *p, size_t n, size_t *got, struct err *e)
{
	for (*got = 0; *got < n;) {
		ssize_t more = pread(*(int *)arg, (char *)p + *got, n - *got,
				     (off_t)(offset + *got));

		if (more < 0 && errno != EINTR)
			return err_set(e, ERR_IO, "%s", strerror(errno));
		if (more == 0)
			break;
		*got += more > 0 ? (size_t)more : 0;
	}
	return 0;
}

static int fail_exists(const char *path, struct quipu_error *error)
{
	return runtime_fail(error, QUIPU_ERR_EXISTS, "exists",
			    "cannot export to %s: the file already exists", path);
}

int quipu_export(struct quipu *q, const char *path, const char *passphrase, uint64_t *messages,
		 struct quipu_error *error)
{
	int fd, rv;
	const struct export_file file = { .append = append_to_file, .arg = &fd };
	struct stat st;
	struct err e;
	char *temp;

	if (lstat(path, &st) == 0)
		return fail_exists(path, error);
	temp = xasprintf("%s.XXXXXX", path);
	fd = mkostemp(temp, O_CLOEXEC); /* with mode 0600 */
	if (fd < 0) {
		rv = runtime_fail(error, QUIPU_ERR_STORAGE, "file", "cannot export to %s: %s", path,
				  strerror(errno));
	} else if ((rv = history_export(q, &file, path, passphrase, messages, error))) {
		close(fd);
		unlink(temp);
	} else if (file_install(fd, temp, path, FILE_NO_REPLACE, &e)) {
		rv = e.code == ERR_EXISTS ?
			     fail_exists(path, error) :
			     runtime_fail(error, QUIPU_ERR_STORAGE, "file", "%s", e.msg);
	}
	free(temp);
	return rv;
}

int quipu_import(struct quipu *q, const char *path, const char *passphrase, uint64_t *messages,
		 struct quipu_error *error)
{
	/* A FIFO must fail when it is read, rather than block here. */
	int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC), rv;
	const struct export_file file = { .read = read_from_file, .arg = &fd };

	if (fd < 0)
		return runtime_fail(error,
				    errno == ENOENT ? QUIPU_ERR_NOT_FOUND : QUIPU_ERR_STORAGE,
				    "file", "cannot import %s: %s", path, strerror(errno));
	rv = history_import(q, &file, path, passphrase, messages, error);
	close(fd);
	return rv;
}
