/* Downloads one attachment into a directory on a libuv loop (see client/transfer/download.h).
 * An interrupted download resumes where it stopped, even in a later process. */
#ifndef QUIPU_CLIENT_UV_DOWNLOAD_H
#define QUIPU_CLIENT_UV_DOWNLOAD_H

#include "client/transfer/download.h"
#include "client/uv/rest.h"

struct downloader;

struct downloader_config {
	uv_loop_t *loop;
	const char *const *gateways; /* borrowed */
	unsigned n_gateways;
	const char *ca;	   /* borrowed */
	const char *token; /* copied, as are `dir` and `file` */
	const char *dir;
	const struct attachment *file;
	/* Optional. Both counts are bytes of the encrypted object. */
	void (*progress)(void *arg, uint64_t done, uint64_t total);
	/* Optional. A request failed and will be retried. */
	void (*retrying)(void *arg, const char *reason);
	/* Called once, with the path of the verified file, or with NULL and an error.
	 * ERR_NOT_FOUND means that the server no longer has the attachment. */
	void (*done)(void *arg, const char *path, const struct err *e);
	void *arg;
};

/* Starts the download. Returns 0 or ERR_TLS. */
int downloader_open(struct downloader **out, const struct downloader_config *cfg, struct err *e);
void downloader_set_token(struct downloader *d, const char *token);

/* Cancels the download if necessary and frees it, keeping the partial file. May be called at
 * any time, including from done(). */
void downloader_close(struct downloader *d, void (*closed)(void *arg), void *arg);

#endif
