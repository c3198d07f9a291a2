/* Writes an attachment to a partial file for quipu_download(), and renames that to a safe name. */
#include "client/uv/download_file.h"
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

#define COPIES_MAX 10000 /* highest number tried in "NAME (2)" */

struct download_file {
	int dir_fd, fd;
	char *dir_path, part_name[64];
	char name[DOWNLOAD_NAME_MAX + 1];
	bool partial; /* this process has locked the partial file, and has not renamed it */
};

/* ---- file names -------------------------------------------------------------------------- */

/* Returns the UTF-8 length of a C1 control or invisible formatting character at p, or 0. A
 * right-to-left override, for example, displays "gpj.exe" as "exe.jpg". */
static unsigned unsafe_char_len(const uint8_t *p, size_t n)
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

/* Returns the greatest length up to `max` that does not split a UTF-8 sequence. */
static size_t utf8_prefix_len(const char *s, size_t n, size_t max)
{
	if (n <= max)
		return n;
	while (max && ((uint8_t)s[max] & 0xc0) == 0x80)
		max--;
	return max;
}

/* Returns the length of the last extension, including its dot, or 0. */
static size_t extension_len(const char *s, size_t n)
{
	size_t i;

	for (i = 1; i < n && i <= 16; i++)
		if (s[n - i] == '.')
			return i < n ? i : 0;
	return 0;
}

void download_sanitize_name(char out[DOWNLOAD_NAME_MAX + 1], struct bytes name)
{
	char clean[ATTACHMENT_NAME_MAX + 1];
	size_t i, n = 0, ext_len;

	for (i = 0; i < name.len && n < ATTACHMENT_NAME_MAX; i++) {
		unsigned bad = unsafe_char_len(name.data + i, name.len - i);
		uint8_t c = name.data[i];

		if (bad)
			i += bad - 1;
		clean[n++] = (char)(bad || c < 0x20 || c == 0x7f || c == '/' || c == '\\' ? '_' :
											    c);
	}
	while (n && (clean[n - 1] == ' ' || clean[n - 1] == '.'))
		n--;
	if (n && (clean[0] == '.' || clean[0] == '-' || clean[0] == ' '))
		clean[0] = '_';
	if (n == 0) {
		memcpy(out, "file", 5);
		return;
	}
	ext_len = extension_len(clean, n);
	i = utf8_prefix_len(clean, n - ext_len, DOWNLOAD_NAME_MAX - ext_len);
	memcpy(out, clean, i);
	memcpy(out + i, clean + n - ext_len, ext_len);
	out[i + ext_len] = 0;
}

/* ---- the partial file -------------------------------------------------------------------- */

int download_file_write(struct download_file *file, const void *p, size_t n, struct err *e)
{
	int rv = file_write_all(file->fd, p, n, file->part_name, e);

	if (rv)
		err_wrap(e, "%s", file->dir_path);
	return rv;
}

static int open_part(struct download_file *file, const uint8_t object[16], struct err *e)
{
	char id[33];

	snprintf(file->part_name, sizeof file->part_name, "quipu-%s.part",
		 hex_encode(id, object, 16));
	file->dir_fd = open(file->dir_path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (file->dir_fd < 0)
		return err_errno(e, errno, "cannot open directory %s", file->dir_path);
	file->fd = openat(file->dir_fd, file->part_name, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW,
			  0600);
	if (file->fd < 0)
		return err_errno(e, errno, "cannot open %s/%s", file->dir_path, file->part_name);
	if (flock(file->fd, LOCK_EX | LOCK_NB))
		return errno == EWOULDBLOCK ? err_set(e, ERR_LOCKED,
						      "cannot lock %s/%s: "
						      "another program is downloading it",
						      file->dir_path, file->part_name) :
					      err_errno(e, errno, "cannot lock %s/%s",
							file->dir_path, file->part_name);
	file->partial = true;
	if (ftruncate(file->fd, 0))
		return err_errno(e, errno, "cannot truncate %s/%s", file->dir_path,
				 file->part_name);
	return 0;
}

int download_file_open(struct download_file **out, const char *dir, const struct attachment *a,
		       struct err *e)
{
	struct download_file *file = xcalloc(1, sizeof *file);
	int rv;

	file->dir_fd = file->fd = -1;
	file->dir_path = xstrdup(dir);
	download_sanitize_name(file->name, a->name);
	rv = open_part(file, a->object, e);
	if (rv) {
		download_file_close(file);
		return rv;
	}
	*out = file;
	return 0;
}

/* ---- completion -------------------------------------------------------------------------- */

/* Renames without overwriting. Falls back to link() where RENAME_NOREPLACE is unsupported. */
static int rename_no_replace(struct download_file *file, const char *name)
{
	if (renameat2(file->dir_fd, file->part_name, file->dir_fd, name, RENAME_NOREPLACE) == 0)
		return 0;
	if (errno != EINVAL && errno != ENOSYS)
		return -1;
	if (linkat(file->dir_fd, file->part_name, file->dir_fd, name, 0))
		return -1;
	unlinkat(file->dir_fd, file->part_name, 0);
	return 0;
}

static int rename_to_free_name(struct download_file *file, char **path, struct err *e)
{
	size_t n = strlen(file->name), ext_len = extension_len(file->name, n);
	char name[DOWNLOAD_NAME_MAX + 16];
	unsigned i;

	snprintf(name, sizeof name, "%s", file->name);
	for (i = 2; rename_no_replace(file, name); i++) {
		if (errno != EEXIST || i == COPIES_MAX)
			return err_errno(e, errno, "cannot save the download as %s/%s",
					 file->dir_path, name);
		snprintf(name, sizeof name, "%.*s (%u)%s", (int)(n - ext_len), file->name, i,
			 file->name + n - ext_len);
	}
	file->partial = false;
	if (fsync(file->dir_fd))
		return err_errno(e, errno, "cannot sync directory %s", file->dir_path);
	*path = strcmp(file->dir_path, ".") ? xasprintf("%s/%s", file->dir_path, name) :
					      xstrdup(name);
	return 0;
}

int download_file_finish(struct download_file *file, char **path, struct err *e)
{
	if (fsync(file->fd))
		return err_errno(e, errno, "cannot sync %s/%s", file->dir_path, file->part_name);
	return rename_to_free_name(file, path, e);
}

void download_file_close(struct download_file *file)
{
	if (!file)
		return;
	if (file->partial) {
		AN(file->dir_fd >= 0);
		unlinkat(file->dir_fd, file->part_name, 0);
	}
	if (file->fd >= 0)
		close(file->fd);
	if (file->dir_fd >= 0)
		close(file->dir_fd);
	free(file->dir_path);
	free(file);
}
