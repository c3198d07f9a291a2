/* Writes the files of a cluster's directory. See files.h. */
#include "base/alloc.h"
#include "base/crypto/secret.h"
#include "base/os/file.h"
#include "gateway/auth/token.h"
#include "tools/quipuctl/setup/files.h"

#include <dirent.h>
#include <errno.h>
#include <string.h>
#include <sys/stat.h>

char *setup_join_address(const char *host, unsigned port)
{
	return strchr(host, ':') ? xasprintf("[%s]:%u", host, port) :
				   xasprintf("%s:%u", host, port);
}

int setup_make_dir(const char *path, struct err *e)
{
	const struct dirent *entry;
	bool empty = true;
	DIR *d;

	if ((mkdir(path, 0700) && errno != EEXIST) || !(d = opendir(path)))
		return err_errno(e, errno, "cannot create directory %s", path);
	while (empty && (entry = readdir(d)))
		empty = file_is_volume_metadata(entry->d_name);
	closedir(d);
	if (empty)
		return file_sync_parent(path, e);
	return err_set(e, ERR_EXISTS, "%s is not empty; move it away", path);
}

int setup_write_file(const char *path, const void *p, size_t n, struct err *e)
{
	const char *suffix = strrchr(path, '.');
	mode_t mode = suffix && (!strcmp(suffix, ".crt") || !strcmp(suffix, ".conf")) ? 0644 : 0600;

	return file_write_atomic(path, ".new", p, n, mode, FILE_NO_REPLACE | FILE_EXACT_MODE, e);
}

int setup_copy_file(const char *from, const char *to, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv = file_read_all(from, SETUP_FILE_MAX, &b, e);

	if (!rv)
		rv = setup_write_file(to, b.data, b.len, e);
	secret_release(&b);
	return rv;
}

int setup_generate_key(const char *path, struct err *e)
{
	struct token_keys *keys = NULL;
	uint8_t key[32];
	int rv = strcmp(strrchr(path, '/'), "/token.key") == 0 ?
			 token_keys_open(&keys, path, true, &rand_real, e) :
			 secret_load_key(path, key, true, &rand_real, e);

	token_keys_free(keys);
	explicit_bzero(key, sizeof key);
	return rv;
}
