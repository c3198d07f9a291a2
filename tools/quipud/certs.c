/* Detects changes to certificate and key files by polling their metadata. */
#include "tools/quipud/certs.h"
#include "base/crypto/hash.h"

#include <sys/stat.h>

/* Hashes the inode, size and modification time of each file. The token keys are left out: they
 * are rotated in steps, and the operator reloads all nodes explicitly after each step. */
static uint64_t fingerprint_files(const struct conf *c)
{
	const char *const paths[] = { c->tls.ca,
				      c->tls.cert,
				      c->tls.key,
				      c->gateway.tls_cert,
				      c->gateway.tls_key,
				      c->push.apns_key,
				      c->push.fcm_account,
				      c->push.web_key,
				      c->push.ca,
				      c->kafka.tls_cert,
				      c->kafka.tls_key,
				      c->admin.deny_file,
				      c->tracing.headers_file };
	uint64_t all[sizeof paths / sizeof paths[0]][4] = { 0 };
	struct stat st;
	size_t i;

	for (i = 0; i < sizeof paths / sizeof paths[0]; i++) {
		if (!paths[i][0] || stat(paths[i], &st))
			continue;
		all[i][0] = st.st_ino;
		all[i][1] = (uint64_t)st.st_size;
		all[i][2] = (uint64_t)st.st_mtim.tv_sec;
		all[i][3] = (uint64_t)st.st_mtim.tv_nsec;
	}
	return xxh3(all, sizeof all);
}

void cert_watch_reset(struct cert_watch *w, const struct conf *c)
{
	w->loaded = fingerprint_files(c);
}

bool cert_watch_poll(struct cert_watch *w, const struct conf *c, uint64_t now_ms)
{
	uint64_t previous = w->polled;

	if (!c->node.reload_s || now_ms < w->next_poll_ms)
		return false;
	w->next_poll_ms = now_ms + c->node.reload_s * 1000;
	w->polled = fingerprint_files(c);
	return w->polled != w->loaded && w->polled == previous;
}
