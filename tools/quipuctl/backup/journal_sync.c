/* Drives the asynchronous journal from a blocking quipuctl command by running its event loop. */
#include "tools/quipuctl/backup/journal_sync.h"

#define TICK_MS 20

static void on_written(struct journal_req *q)
{
	struct journal_sync *writer = q->arg;

	writer->waiting--;
}

int journal_sync_submit(struct journal_sync *writer, struct journal_req *q)
{
	int rv;

	q->cb = on_written;
	q->arg = writer;
	writer->waiting++;
	rv = journal_submit(writer->journal, q);
	if (rv)
		writer->waiting--;
	return rv;
}

/* The timer only makes uv_run() return, so that the journal is ticked again. */
static void on_timer(uv_timer_t *t)
{
	(void)t;
}

void journal_sync_wait(struct journal_sync *writer)
{
	uv_timer_t timer;
	uint64_t due;

	uv_timer_init(writer->loop, &timer);
	while (!*writer->failed) {
		journal_flush(writer->journal);
		due = journal_tick(writer->journal, clock_us(&clock_real));
		journal_flush(writer->journal);
		if (!writer->waiting && due == UINT64_MAX && journal_idle(writer->journal))
			break;
		uv_timer_start(&timer, on_timer, TICK_MS, 0);
		uv_run(writer->loop, UV_RUN_ONCE);
	}
	uv_close((uv_handle_t *)&timer, NULL);
	uv_run(writer->loop, UV_RUN_NOWAIT);
}
