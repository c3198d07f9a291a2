/* Connects attachment transfers to the core. transfers_impl.h lists the parts. */
#include "client/uv/transfers_impl.h"
#include "base/alloc.h"
#include "base/os/image_job.h"
#include "client/uv/staging.h"

#include <stdio.h>
#include <stdlib.h>

/* A progress event is due after this time or this fraction of the file, whichever comes first. */
#define PROGRESS_INTERVAL_US 100000
#define PROGRESS_STEPS 100

struct child_pool *transfers_children(struct quipu *q)
{
	if (!q->transfers->children)
		q->transfers->children = child_pool_open(host_loop(q), IMAGE_CONCURRENCY);
	return q->transfers->children;
}

void transfers_report_progress(struct quipu *q, struct progress_meter *meter, struct span name,
			       struct quipu_event event)
{
	uint64_t now = clock_us(q->clock);
	char text[ATTACHMENT_NAME_MAX + 1];

	if (meter->time_us && (event.done == meter->done ||
			       (now - meter->time_us < PROGRESS_INTERVAL_US &&
				event.done - meter->done < event.total / PROGRESS_STEPS &&
				event.done != event.total)))
		return;
	*meter = (struct progress_meter){ event.done, now };
	snprintf(text, sizeof text, "%.*s", (int)name.n, name.n ? (const char *)name.p : "");
	event.type = QUIPU_EVENT_PROGRESS;
	event.name = text;
	core_emit(q, &event);
}

static void on_open(struct quipu *q)
{
	q->transfers = xcalloc(1, sizeof *q->transfers);
	list_init(&q->transfers->waiting);
	if (host_directory(q))
		q->transfers->staging_dir = xasprintf("%s/sending", host_directory(q));
}

static void on_close(struct quipu *q)
{
	struct transfers *t = q->transfers;

	uploader_stop(q);
	child_pool_close(t->children);
	if (t->staging_dir && !host_directory(q))
		staging_sweep(t->staging_dir, NULL);
	while (list_pop(&t->waiting))
		continue;
	free(t->staging_dir);
	free(t);
	q->transfers = NULL;
}

static void on_invalidate(struct quipu *q)
{
	q->transfers->no_uploads = false;
	q->transfers->recheck_waiting = true;
}

static void on_started(struct quipu *q)
{
	on_invalidate(q);
	q->transfers->sweep_due = true;
}

static void on_committed(struct quipu *q)
{
	struct transfers *t = q->transfers;

	if (t->sweep_due && t->staging_dir)
		staging_sweep(t->staging_dir, q->db);
	t->sweep_due = false;
	if (t->recheck_waiting)
		send_files_recheck(q);
	t->recheck_waiting = false;
}

static bool is_busy(struct quipu *q)
{
	return !q->transfers->no_uploads && pending_upload_next(q->db, 0);
}

const struct core_module transfers_module = {
	.open = on_open,
	.close = on_close,
	.started = on_started,
	.stopping = uploader_stop,
	.invalidate = on_invalidate,
	.poll = uploader_poll,
	.committed = on_committed,
	.busy = is_busy,
};
