#include "media/sendfile.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/sendfile.h>
#include <unistd.h>

struct outflow {
	struct disk_work work;
	struct lanes *lanes;
	int file, sock;
	uint64_t at, want, went;
	bool running, gone, dropped;
	void (*done)(void *arg);
	void *arg;
};

static void run(struct disk_work *w)
{
	struct outflow *o = w->arg;
	off_t at = (off_t)o->at;

	while (!o->gone && o->went < o->want) {
		ssize_t n = sendfile(o->sock, o->file, &at, (size_t)(o->want - o->went));

		if (n > 0)
			o->went += (uint64_t)n;
		else if (n < 0 && errno == EAGAIN)
			break;
		else if (!n || errno != EINTR)
			o->gone = true;
	}
}

static void release(struct outflow *o)
{
	if (o->file >= 0)
		close(o->file);
	if (o->sock >= 0)
		close(o->sock);
	free(o);
}

static void done(struct disk_work *w)
{
	struct outflow *o = w->arg;

	o->running = false;
	if (o->dropped)
		release(o);
	else
		o->done(o->arg);
}

struct outflow *outflow_new(struct lanes *lanes, int file, int sock, void (*on_done)(void *arg),
			    void *arg)
{
	struct outflow *o = xcalloc(1, sizeof *o);

	o->work = (struct disk_work){ .run = run, .done = done, .arg = o };
	o->lanes = lanes;
	o->file = fcntl(file, F_DUPFD_CLOEXEC, 3);
	o->sock = fcntl(sock, F_DUPFD_CLOEXEC, 3);
	o->gone = o->file < 0 || o->sock < 0;
	o->done = on_done;
	o->arg = arg;
	return o;
}

void outflow_go(struct outflow *o, uint64_t at, uint64_t n)
{
	AN(!o->running && !o->dropped);
	o->at = at;
	o->want = n < OUTFLOW_TURN ? n : OUTFLOW_TURN;
	o->went = 0;
	o->running = true;
	lanes_any(o->lanes, &o->work);
}

uint64_t outflow_went(const struct outflow *o, bool *gone)
{
	*gone = o->gone;
	return o->went;
}

void outflow_free(struct outflow *o)
{
	if (!o)
		return;
	o->dropped = true;
	if (!o->running)
		release(o);
}
