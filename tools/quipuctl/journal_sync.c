#include "tools/quipuctl/journal_sync.h"

#define ROUND_MS 20

static void on_written(struct journal_req *q)
{
	struct pump *p = q->arg;

	p->waiting--;
}

int pump_submit(struct pump *p, struct journal_req *q)
{
	int rv;

	q->cb = on_written;
	q->arg = p;
	p->waiting++;
	rv = journal_submit(p->journal, q);
	if (rv)
		p->waiting--;
	return rv;
}

static void on_timer(uv_timer_t *t)
{
	(void)t;
}

void pump_run(struct pump *p)
{
	uv_timer_t timer;
	uint64_t due;

	uv_timer_init(p->loop, &timer);
	while (!*p->failed) {
		journal_flush(p->journal);
		due = journal_tick(p->journal, clock_us(&clock_real));
		journal_flush(p->journal);
		if (!p->waiting && due == UINT64_MAX && journal_idle(p->journal))
			break;
		uv_timer_start(&timer, on_timer, ROUND_MS, 0);
		uv_run(p->loop, UV_RUN_ONCE);
	}
	uv_close((uv_handle_t *)&timer, NULL);
	uv_run(p->loop, UV_RUN_NOWAIT);
}
