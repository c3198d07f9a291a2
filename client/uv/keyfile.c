/* Loads and creates master.key, the key that encrypts a client's local data. */
#include "client/uv/keyfile.h"
#include "base/alloc.h"
#include "base/os/file.h"

#include <stdlib.h>

#define FILE_MAX 4096

static int read_key(struct vault **out, const char *path, const struct bytes *passphrase,
		    struct err *e)
{
	struct buf b = BUF_INIT;
	int rv = file_read_all(path, FILE_MAX, &b, e);

	if (!rv) {
		rv = vault_import_key(out, b.data, b.len, passphrase, e);
		if (rv == ERR_PERM)
			rv = err_set(e, ERR_TOKEN, "cannot decrypt %s: the passphrase is %s", path,
				     passphrase ? "wrong" : "missing");
		else if (rv)
			err_wrap(e, "cannot read %s", path);
	}
	prim_wipe_buf(&b);
	return rv;
}

/* The key must be durable before it is used, because data encrypted with a lost key is
 * unrecoverable. */
static int write_key(const struct vault *v, const char *path, const struct bytes *passphrase,
		     struct err *e)
{
	struct buf b = BUF_INIT;
	int rv = vault_export_key(v, passphrase, key_wrap_moderate, &rand_real, &b, e);

	if (!rv)
		rv = file_write_atomic(path, ".new", b.data, b.len, 0600, 0, e);
	prim_wipe_buf(&b);
	return rv;
}

int keyfile_open(struct vault **out, const char *directory, const char *passphrase, bool create,
		 struct err *e)
{
	const struct bytes text = bytes_text(passphrase ? passphrase : "");
	char *path = xasprintf("%s/master.key", directory);
	int rv = read_key(out, path, text.len ? &text : NULL, e);

	if (rv == ERR_NOT_FOUND && create) {
		*out = vault_new(&rand_real);
		rv = write_key(*out, path, text.len ? &text : NULL, e);
		if (rv) {
			vault_free(*out);
			*out = NULL;
		}
	}
	free(path);
	return rv;
}
