/* Programs of other people that run beside the servers: who is compared with them, and who
 * stands for a carrier of wake-ups.  They end with the bench, whatever becomes of it. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_EXTERNAL_H
#define QUIPU_TOOLS_QUIPU_BENCH_EXTERNAL_H

#include "base/err.h"

#include <sys/types.h>

struct beside {
	pid_t pid;
	int out; /* what it says, or -1 */
	char address[64];
	char dir[400]; /* its own folder, which goes with it */
};

/* nginx with one process: PUT by its dav module, GET by sendfile; files are in DIR/files.
 * `where` is the folder that gets its own: the disk is the servers'. */
int nginx_start(struct beside *b, const char *where, struct err *e);
/* nghttpd, HTTP/2 with TLS, at a port of 127.0.0.1: answers 200 to each POST.  `says`: a
 * line for each field of each request in b->out.  The certificate has no folder. */
int nghttpd_start(struct beside *b, unsigned port, const char *key, const char *cert, int says,
		  struct err *e);
void beside_end(struct beside *b);

#endif
