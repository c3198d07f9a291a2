/* Detects changes to quipud's certificate and key files by polling their metadata. */
#include "base/crypto/hash.h"
#include "base/server/key_files.h"
#include "media/s3/config.h"
#include "tools/quipud/certs.h"

#include <limits.h>
#include <sys/stat.h>

/* Folds the identity, size and modification time of a file into `hash`. stat() follows symbolic
 * links, so this detects Kubernetes' replacement of the link ..data. */
static uint64_t add_file(uint64_t hash, const char *path, const char *suffix)
{
	uint64_t fields[5] = { hash };
	char name[PATH_MAX];
	struct stat st;

	snprintf(name, sizeof name, "%s%s", path, suffix);
	if (*path && !stat(name, &st)) {
		fields[1] = st.st_ino;
		fields[2] = (uint64_t)st.st_size;
		fields[3] = (uint64_t)st.st_mtim.tv_sec;
		fields[4] = (uint64_t)st.st_mtim.tv_nsec;
	}
	return xxh3(fields, sizeof fields);
}

static uint64_t add_s3_key(uint64_t hash, const char *setting)
{
	struct s3_config s3;
	struct err ignored;

	if (!s3_is_url(setting) || s3_config_parse(&s3, setting, &ignored))
		return hash;
	return add_file(hash, s3.key, "");
}

static uint64_t fingerprint_files(const struct conf *c)
{
	const struct key_file token = key_file_locate(c, KEY_TOKEN);
	const struct key_file address = key_file_locate(c, KEY_PUSH_ADDRESS);
	const char *const paths[] = {
		c->tls.ca,	     c->tls.cert,	 c->tls.key,
		c->gateway.tls_cert, c->gateway.tls_key, c->push.apns_key,
		c->push.fcm_account, c->push.web_key,	 c->push.ca,
		c->kafka.tls_cert,   c->kafka.tls_key,	 c->media.origin_key,
		token.path,	     address.path,	 c->tracing.headers_file
	};
	uint64_t hash = add_file(0, address.path, ".previous");
	size_t i;

	for (i = 0; i < sizeof paths / sizeof paths[0]; i++)
		hash = add_file(hash, paths[i], "");
	return add_s3_key(add_s3_key(hash, c->media.store), c->media.origin);
}

void cert_watch_reset(struct cert_watch *w, const struct conf *c)
{
	w->loaded = fingerprint_files(c);
}

bool cert_watch_poll(struct cert_watch *w, const struct conf *c, uint64_t now_ms)
{
	uint64_t previous = w->polled;

	if (!c->node.reload_interval_s || now_ms < w->next_poll_ms)
		return false;
	w->next_poll_ms = now_ms + c->node.reload_interval_s * 1000;
	w->polled = fingerprint_files(c);
	return w->polled != w->loaded && w->polled == previous;
}
