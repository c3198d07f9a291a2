/* Reads and writes the files of the keys with which a node cosigns the message log. */
#include "base/alloc.h"
#include "base/crypto/secret.h"
#include "base/server/key_files.h"
#include "gateway/rest/routes.h"
#include "tools/quipud/signing.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static char *key_path(const struct conf *c, const char *suffix)
{
	return xasprintf("%s%s", key_file_locate(c, KEY_COSIGN).path, suffix);
}

static int load_key(struct sign_key *key, const struct conf *c, const char *suffix, bool create,
		    struct err *e)
{
	char *path = key_path(c, suffix);
	uint8_t seed[SIGN_SEED_LEN];
	int rv = secret_load_key(path, seed, create, &rand_real, e);

	if (!rv)
		sign_key_from_seed(key, seed);
	explicit_bzero(seed, sizeof seed);
	free(path);
	return rv;
}

int signing_load(struct audit_signer_config *out, const struct conf *c, struct err *e)
{
	struct key_file file;
	int rv = key_file_prepare(&file, c, KEY_COSIGN, e);

	if (!rv)
		rv = load_key(&out->key, c, "", file.generate, e);
	if (rv)
		return err_wrap(e, "cannot load audit.key");
	out->previous_key = out->key;
	rv = load_key(&out->previous_key, c, ".previous", false, e);
	if (rv && rv != ERR_NOT_FOUND)
		return err_wrap(e, "cannot load the previous audit.key");
	out->interval_ms = c->audit.checkpoint_interval_ms;
	out->hash_retention_ms = c->audit.hash_retention_s * 1000;
	return transparency_load_key(&out->log_key, c, &rand_real, e);
}

int signing_rotate(const struct conf *c, struct err *e)
{
	char *path = key_path(c, ""), *previous = key_path(c, ".previous");
	struct buf key = BUF_INIT;
	int rv = secret_read(path, &key, e);

	if (!rv)
		rv = secret_replace(previous, key.data, key.len, e);
	if (!rv && unlink(path))
		rv = err_errno(e, errno, "cannot remove %s", path);
	secret_release(&key);
	free(path);
	free(previous);
	return rv ? err_wrap(e, "cannot rotate audit.key") : 0;
}
