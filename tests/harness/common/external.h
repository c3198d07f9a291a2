/* Third-party servers used by the benchmarks: nginx as a baseline, and nghttpd as a mock push
 * provider. They are killed if the benchmark dies. The start functions wait until the server
 * listens, and return 0 or an ERR_* code. */
#ifndef QUIPU_TESTS_HARNESS_COMMON_EXTERNAL_H
#define QUIPU_TESTS_HARNESS_COMMON_EXTERNAL_H

#include "base/err.h"

#include <sys/types.h>

struct external_server {
	pid_t pid;
	int out; /* pipe from the server's stdout, or -1 */
	char address[64];
	char dir[400]; /* temporary directory, removed when the server stops */
};

/* Starts a single-process nginx that serves PUT, GET and DELETE from server->dir/files.
 * server->dir is created in `parent_dir`, which should be on the disk that Quipu uses. */
int nginx_start(struct external_server *server, const char *parent_dir, struct err *e);

/* Starts nghttpd (HTTP/2 over TLS) on 127.0.0.1. It responds to every POST with status 200.
 * With `capture`, server->out carries one line per request header. */
int nghttpd_start(struct external_server *server, unsigned port, const char *key, const char *cert,
		  int capture, struct err *e);

/* Stops the server and removes its directory. */
void external_server_stop(struct external_server *server);

/* Removes a temporary directory with everything in it. */
void remove_tree(const char *path);

#endif
