/* libuv under client/transfer/download.h: one file out of a message, from the server into a folder.
 * A connection that is lost is made again, and goes on where it was; so does a later run
 * for the same folder. */
#ifndef QUIPU_CLIENT_UV_DOWNLOAD_H
#define QUIPU_CLIENT_UV_DOWNLOAD_H

#include "client/transfer/download.h"
#include "client/uv/rest.h"

struct land;

struct land_config {
	uv_loop_t *loop;
	const char *const *gateways; /* borrowed */
	unsigned n_gateways;
	const char *ca;	   /* borrowed */
	const char *token; /* copied, as the next two */
	const char *dir;
	const struct attachment *file;
	/* `total` is that of the sealed object. */
	void (*progress)(void *arg, uint64_t done, uint64_t total);
	/* There is no answer, or none that helps: it is tried again. */
	void (*waits)(void *arg, const char *why);
	/* Once.  `path`: the file is there, whole; NULL: `e` says why not, ERR_NOT_FOUND: the
	 * server has it no more. */
	void (*done)(void *arg, const char *path, const struct err *e);
	void *arg;
};
int land_open(struct land **out, const struct land_config *cfg, struct err *e);
void land_token(struct land *l, const char *token);
/* At any time, also in done(); what has come stays for the next try. */
void land_close(struct land *l, void (*closed)(void *arg), void *arg);

#endif
