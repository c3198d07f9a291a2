/* Loads and creates master.key, the key that encrypts a client's local data. */
#include "tools/lib/keyfile.h"
#include "base/alloc.h"
#include "base/os/file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define FILE_MAX 4096

static const struct span *get_passphrase(struct span *s)
{
	const char *p = getenv("QUIPU_PASSPHRASE");

	if (!p || !*p)
		return NULL;
	*s = span_text(p);
	return s;
}

static int read_key(struct vault **out, const char *path, struct err *e)
{
	int fd = open(path, O_RDONLY | O_CLOEXEC), rv;
	uint8_t p[FILE_MAX];
	struct span phrase;
	ssize_t n;

	if (fd < 0)
		return errno == ENOENT ?
			       err_set(e, ERR_NOT_FOUND,
				       "cannot read the master key: %s does not exist", path) :
			       err_errno(e, errno, "cannot read %s", path);
	n = read(fd, p, sizeof p);
	rv = n < 0 ? err_errno(e, errno, "cannot read %s", path) :
		     vault_import_key(out, p, (size_t)n, get_passphrase(&phrase), e);
	close(fd);
	explicit_bzero(p, sizeof p);
	if (rv == ERR_PERM)
		return err_set(e, rv, "cannot decrypt %s: QUIPU_PASSPHRASE is unset or wrong",
			       path);
	return rv;
}

/* The key must be durable before it is used, because data encrypted with a lost key is
 * unrecoverable. */
static int write_key(const struct vault *v, const char *path, struct err *e)
{
	struct buf b = BUF_INIT;
	struct span phrase;
	int rv = vault_export_key(v, get_passphrase(&phrase), key_wrap_moderate, &rand_real, &b, e);

	if (!rv)
		rv = file_write_atomic(path, ".new", b.data, b.len, 0600, 0, e);
	prim_wipe_buf(&b);
	return rv;
}

int keyfile_open(struct vault **out, const char *home, bool create, struct err *e)
{
	char *path = xasprintf("%s/master.key", home);
	int rv = read_key(out, path, e);

	if (rv == ERR_NOT_FOUND && create) {
		*out = vault_new(&rand_real);
		rv = write_key(*out, path, e);
		if (rv) {
			vault_free(*out);
			*out = NULL;
		}
	}
	free(path);
	return rv;
}
