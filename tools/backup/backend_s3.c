/* Keeps the files of a cluster backup as objects in an S3 bucket.
 *
 * S3 has no lock that ends with its holder, and not every service has conditional writes. The
 * writer that started last therefore wins: each writer stores a random token in the object
 * "lock", and checks that the token is still there before it changes any object. */
#include "base/alloc.h"
#include "base/codec/hex.h"
#include "base/rand.h"
#include "base/server/logf.h"
#include "media/s3/blocking.h"
#include "tools/backup/backend.h"
#include "tools/backup/catalog.h"

#include <stdlib.h>
#include <string.h>

struct s3_backend {
	struct backup_backend backend; /* must be first */
	struct s3_client *client;
};

static struct s3_backend *to_s3(struct backup_backend *b)
{
	return (struct s3_backend *)(void *)b;
}

static int bucket_list(struct backup_backend *b, backup_list_cb *cb, void *arg, struct err *e)
{
	return s3_client_list(to_s3(b)->client, "", cb, arg, e);
}

static int bucket_read(struct backup_backend *b, const char *path, uint64_t offset, size_t max,
		       struct buf *out, uint64_t *size, struct err *e)
{
	int rv = s3_client_get(to_s3(b)->client, path, offset, max, out, size, e);

	return rv == ERR_NOT_FOUND ? err_set(e, rv, "%s/%s is missing", b->name, path) : rv;
}

static int check_lock(struct backup_backend *b, struct err *e)
{
	struct buf token = BUF_INIT;
	uint64_t size;
	int rv = bucket_read(b, BACKUP_LOCK, 0, BACKUP_TOKEN_LEN, &token, &size, e);

	if (!rv &&
	    (token.len != BACKUP_TOKEN_LEN || memcmp(token.data, b->token, BACKUP_TOKEN_LEN)))
		rv = err_set(e, ERR_LOCKED,
			     "cannot write to %s: another backup has started to write to it",
			     b->name);
	buf_release(&token);
	return rv;
}

/* A writer that starts again after a failure must not displace one that has started since. */
static int bucket_lock(struct backup_backend *b, struct err *e)
{
	struct s3_backend *s = to_s3(b);
	uint8_t random[BACKUP_TOKEN_LEN / 2];
	int rv;

	if (!b->token[0]) {
		rand_fill(&rand_real, random, sizeof random);
		hex_encode(b->token, random, sizeof random);
	} else if ((rv = check_lock(b, e)) != ERR_NOT_FOUND) {
		return rv;
	}
	s3_upload_begin(s->client, BACKUP_LOCK, BACKUP_TOKEN_LEN);
	rv = s3_upload_append(s->client, b->token, BACKUP_TOKEN_LEN, e);
	if (!rv)
		rv = s3_upload_finish(s->client, e);
	s3_upload_discard(s->client);
	return rv;
}

static int bucket_create(struct backup_backend *b, const char *path, uint64_t size, struct err *e)
{
	(void)e;
	s3_upload_begin(to_s3(b)->client, path, size);
	return 0;
}

static int bucket_append(struct backup_backend *b, const void *p, size_t n, struct err *e)
{
	return s3_upload_append(to_s3(b)->client, p, n, e);
}

static int bucket_commit(struct backup_backend *b, struct err *e)
{
	int rv = check_lock(b, e);

	return rv ? rv : s3_upload_finish(to_s3(b)->client, e);
}

static void bucket_discard(struct backup_backend *b)
{
	s3_upload_discard(to_s3(b)->client);
}

static int bucket_remove(struct backup_backend *b, const char *path, struct err *e)
{
	int rv = check_lock(b, e);

	return rv ? rv : s3_client_delete(to_s3(b)->client, path, e);
}

static void bucket_close(struct backup_backend *b)
{
	s3_client_close(to_s3(b)->client);
	free(b->name);
	free(b);
}

static void on_wait(void *arg)
{
	const struct backup_backend *b = arg;

	if (b->heartbeat)
		b->heartbeat(b->heartbeat_arg);
}

int backup_backend_s3(struct backup_backend **out, const char *url, struct err *e)
{
	static const struct backup_backend_ops ops = {
		.list = bucket_list,
		.read = bucket_read,
		.lock = bucket_lock,
		.create = bucket_create,
		.append = bucket_append,
		.commit = bucket_commit,
		.discard = bucket_discard,
		.remove = bucket_remove,
		.close = bucket_close,
	};
	struct s3_backend *s = xcalloc(1, sizeof *s);
	int rv = s3_client_open(&s->client, url, on_wait, s, e);

	if (rv) {
		free(s);
		return rv;
	}
	log_set_level(LOG_ERROR); /* The media store's outage events would only repeat `e`. */
	s->backend.ops = &ops;
	s->backend.name = xasprintf("%.*s", (int)strcspn(url, "?"), url);
	*out = &s->backend;
	return 0;
}
