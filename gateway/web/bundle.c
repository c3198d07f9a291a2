/* Loads a build of the web app into memory, from which the gateway serves it. */
#include "gateway/web/bundle.h"
#include "base/alloc.h"
#include "base/crypto/hash.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define PATH_SIZE 256

static const struct {
	const char *extension, *type;
} types[] = {
	{ ".html", "text/html; charset=utf-8" },
	{ ".js", "text/javascript; charset=utf-8" },
	{ ".css", "text/css; charset=utf-8" },
	{ ".txt", "text/plain; charset=utf-8" },
	{ ".json", "application/json" },
	{ ".webmanifest", "application/manifest+json" },
	{ ".wasm", "application/wasm" },
	{ ".svg", "image/svg+xml" },
	{ ".png", "image/png" },
	{ ".webp", "image/webp" },
	{ ".ico", "image/vnd.microsoft.icon" },
	{ ".woff2", "font/woff2" },
};

struct scan {
	struct bundle *bundle; /* NULL to compute only the fingerprint */
	uint64_t fingerprint, bytes;
	unsigned entries;
	bool has_index;
	struct err *e;
};

static bool ends_with(const char *s, size_t n, const char *suffix)
{
	size_t length = strlen(suffix);

	return n > length && memcmp(s + n - length, suffix, length) == 0;
}

static const char *content_type(const char *path)
{
	size_t i, n = strlen(path);

	if (ends_with(path, n, ".br") || ends_with(path, n, ".gz"))
		n -= 3;
	for (i = 0; i < sizeof types / sizeof *types; i++)
		if (ends_with(path, n, types[i].extension))
			return types[i].type;
	return NULL;
}

/* Reads at most `size` bytes. If the file has changed, the next fingerprint reveals it. */
static int read_file(struct scan *s, int dir_fd, const char *name, const char *path, size_t size)
{
	int fd = openat(dir_fd, name, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK), rv = 0;
	struct bundle *b = s->bundle;
	struct bundle_file *f;
	ssize_t n = 0;

	if (fd < 0)
		return err_errno(s->e, errno, "cannot open %s", path + 1);
	b->files = xrealloc(b->files, (b->n_files + 1) * sizeof *b->files);
	f = &b->files[b->n_files++];
	*f = (struct bundle_file){ xstrdup(path), content_type(path), xmalloc(size + 1), 0, 0 };
	while (f->size < size && (n = read(fd, f->data + f->size, size - f->size)) > 0)
		f->size += (size_t)n;
	if (n < 0)
		rv = err_errno(s->e, errno, "cannot read %s", path + 1);
	close(fd);
	f->hash = xxh3(f->data, f->size);
	return rv;
}

static int add_file(struct scan *s, int dir_fd, const char *name, const char *path,
		    const struct stat *st)
{
	const uint64_t identity[] = { xxh3(path, strlen(path)), st->st_ino, st->st_size,
				      st->st_ctim.tv_sec, st->st_ctim.tv_nsec };

	s->fingerprint += xxh3(identity, sizeof identity);
	s->has_index |= strcmp(path, "/index.html") == 0;
	s->bytes += st->st_size;
	if (s->bytes > BUNDLE_BYTES_MAX)
		return err_set(s->e, ERR_TOO_LARGE, "the files exceed %u bytes", BUNDLE_BYTES_MAX);
	return s->bundle ? read_file(s, dir_fd, name, path, st->st_size) : 0;
}

/* Takes the result of opening the directory, and closes it. */
static int scan_directory(struct scan *s, int fd, const char *prefix, unsigned depth)
{
	const int flags = O_RDONLY | O_CLOEXEC | O_DIRECTORY | O_NOFOLLOW;
	DIR *dir = fd < 0 ? NULL : fdopendir(fd);
	const struct dirent *entry;
	int rv = 0;

	if (!dir) {
		rv = err_errno(s->e, errno, "cannot open the directory .%s", prefix);
		if (fd >= 0)
			close(fd);
		return rv;
	}
	while (!rv && (entry = readdir(dir)) != NULL) {
		const char *name = entry->d_name;
		char path[PATH_SIZE];
		struct stat st;

		if (++s->entries > BUNDLE_ENTRIES_MAX)
			rv = err_set(s->e, ERR_TOO_LARGE, "there are more than %d files",
				     BUNDLE_ENTRIES_MAX);
		else if (*name == '.' || fstatat(fd, name, &st, AT_SYMLINK_NOFOLLOW) ||
			 snprintf(path, sizeof path, "%s/%s", prefix, name) >= (int)sizeof path)
			continue;
		else if (S_ISDIR(st.st_mode) && depth < BUNDLE_DEPTH_MAX)
			rv = scan_directory(s, openat(fd, name, flags), path, depth + 1);
		else if (S_ISREG(st.st_mode) && content_type(path))
			rv = add_file(s, fd, name, path, &st);
	}
	closedir(dir);
	return rv;
}

static int scan_root(const char *root, struct bundle *b, uint64_t *fingerprint, struct err *e)
{
	struct scan s = { .bundle = b, .e = e };
	int rv = scan_directory(&s, open(root, O_RDONLY | O_CLOEXEC | O_DIRECTORY), "", 1);

	*fingerprint = s.fingerprint;
	return rv || s.has_index ? rv : err_set(e, ERR_FORMAT, "index.html is missing");
}

static int compare_files(const void *a, const void *b)
{
	return strcmp(((const struct bundle_file *)a)->path, ((const struct bundle_file *)b)->path);
}

int bundle_load(struct bundle **out, const char *root, uint64_t *fingerprint, struct err *e)
{
	uint64_t before, after;
	struct bundle *b;
	int rv = scan_root(root, NULL, &before, e);

	*out = NULL;
	if (rv || before == *fingerprint)
		return rv;
	b = xcalloc(1, sizeof *b);
	b->references = 1;
	rv = scan_root(root, b, &before, e);
	if (!rv)
		rv = scan_root(root, NULL, &after, e);
	if (rv || after != before) {
		bundle_release(b);
		return rv;
	}
	qsort(b->files, b->n_files, sizeof *b->files, compare_files);
	*fingerprint = after;
	*out = b;
	return 0;
}

const struct bundle_file *bundle_find(const struct bundle *b, const char *path, const char *suffix)
{
	char name[PATH_SIZE];
	const struct bundle_file key = { .path = name };

	if (!b || snprintf(name, sizeof name, "%s%s", path, suffix) >= (int)sizeof name)
		return NULL;
	return bsearch(&key, b->files, b->n_files, sizeof *b->files, compare_files);
}

void bundle_release(struct bundle *b)
{
	size_t i;

	if (!b || --b->references)
		return;
	for (i = 0; i < b->n_files; i++) {
		free(b->files[i].path);
		free(b->files[i].data);
	}
	free(b->files);
	free(b);
}
