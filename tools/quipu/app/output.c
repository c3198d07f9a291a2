/* Buffers the terminal client's stdout. The descriptor stays in blocking mode, because other
 * processes share that setting. After poll() has reported room, writing PIPE_BUF bytes does not
 * block. */
#include "base/assert.h"
#include "base/buf.h"
#include "tools/quipu/app/output.h"

#include <errno.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <unistd.h>

#define PENDING_MAX (4u << 20) /* bytes above which output_flush() blocks after all */

static FILE *real_stdout;
static struct buf pending;

static ssize_t collect(void *cookie, const char *p, size_t n)
{
	buf_put(cookie, p, n);
	return (ssize_t)n;
}

void output_begin(void)
{
	fflush(stdout);
	real_stdout = stdout;
	stdout = fopencookie(&pending, "w", (cookie_io_functions_t){ .write = collect });
	AN(stdout);
}

enum output_state output_flush(void)
{
	struct pollfd out = { .fd = STDOUT_FILENO, .events = POLLOUT };

	fflush(stdout);
	while (pending.len && poll(&out, 1, pending.len > PENDING_MAX ? -1 : 0) > 0) {
		ssize_t n = write(out.fd, pending.data,
				  pending.len < PIPE_BUF ? pending.len : PIPE_BUF);

		if (n < 0)
			return errno == EINTR || errno == EAGAIN ? OUTPUT_PENDING : OUTPUT_FAILED;
		buf_consume(&pending, (size_t)n);
	}
	/* A pipe without a reader reports an error even if nothing is written. */
	if (poll(&out, 1, 0) > 0 && out.revents & POLLERR)
		return OUTPUT_FAILED;
	return pending.len ? OUTPUT_PENDING : OUTPUT_WRITTEN;
}

void output_end(void)
{
	fclose(stdout);
	stdout = real_stdout;
	if (pending.len)
		fwrite(pending.data, 1, pending.len, stdout);
	fflush(stdout);
	buf_release(&pending);
}
