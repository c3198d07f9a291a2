/* Detects changes to quipud's configured certificate and key files. */
#ifndef QUIPU_TOOLS_QUIPUD_CERTS_H
#define QUIPU_TOOLS_QUIPUD_CERTS_H

#include "base/server/conf.h"

struct cert_watch {
	uint64_t loaded, polled; /* fingerprints of the files at the last load and the last poll */
	uint64_t next_poll_ms;
};

/* Records the current state of the files. Call before each attempt to load them, so that invalid
 * files are not retried until they change. */
void cert_watch_reset(struct cert_watch *w, const struct conf *c);

/* Polls the files if node.reload_interval has elapsed at the monotonic time now_ms. Returns true if
 * they have changed and then stayed the same for one interval. The delay avoids loading a new
 * certificate before its key has been replaced too. */
bool cert_watch_poll(struct cert_watch *w, const struct conf *c, uint64_t now_ms);

#endif
