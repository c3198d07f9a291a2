/* A file on its way into a socket.  The kernel moves the bytes (sendfile(2)) on a lane, so
 * nothing is copied here, and a slow disk holds up no loop. */
#ifndef QUIPU_MEDIA_SENDFILE_H
#define QUIPU_MEDIA_SENDFILE_H

#include "media/store/io_workers.h"

#define OUTFLOW_TURN (8u << 20) /* bytes, then somebody else has the lane */

struct outflow;

/* `file` and `sock` are copied; the socket does not block.  done() comes once after each
 * outflow_go(), on the loop. */
struct outflow *outflow_new(struct lanes *lanes, int file, int sock, void (*done)(void *arg),
			    void *arg);
/* Send up to n bytes from offset `at` on: what the socket has room for. */
void outflow_go(struct outflow *o, uint64_t at, uint64_t n);
/* How many went; `gone`: no more will, for the reader has left or the file cannot be read. */
uint64_t outflow_went(const struct outflow *o, bool *gone);
/* There will be no done(). */
void outflow_free(struct outflow *o);

#endif
