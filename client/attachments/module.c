/* The hooks of the attachments module. attachments_impl.h lists its files. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "client/attachments/attachments_impl.h"

#include <stdio.h>
#include <stdlib.h>

/* A progress event is due after this time or this fraction of the file, whichever comes first. */
#define PROGRESS_INTERVAL_US 100000
#define PROGRESS_STEPS 100
#define STORAGE_RETRY_MS 1000

bool attachments_reached(struct quipu *q, uint64_t us)
{
	if (clock_us(q->clock) >= us)
		return true;
	q->attachments->waited_us = min_u64(q->attachments->waited_us, us);
	return false;
}

uint64_t attachments_after_ms(struct quipu *q, uint64_t ms)
{
	return clock_us(q->clock) + ms * 1000;
}

struct retry attachments_retry_after(struct quipu *q, uint64_t ms)
{
	return (struct retry){ attachments_after_ms(q, ms), q->attachments->connections };
}

bool attachments_may_retry(struct quipu *q, const struct retry *retry)
{
	return retry->connections != q->attachments->connections ||
	       attachments_reached(q, retry->due_us);
}

void stream_on_progress(struct quipu *q, struct stream *s)
{
	s->probe_us = attachments_after_ms(q, DELIVERY_PROBE_MS);
}

void stream_on_received(struct quipu *q, struct stream *s)
{
	stream_on_progress(q, s);
	s->timeout_us = attachments_after_ms(q, DELIVERY_PROBE_MS + DELIVERY_PONG_MS);
}

static void probe(struct quipu *q, struct stream *s)
{
	s->probe_us = attachments_after_ms(q, DELIVERY_PROBE_MS);
	if (q->engine)
		delivery_check_connection(q->engine);
	runtime_wake(q);
}

void stream_start(struct quipu *q, struct stream *s, const struct client_request *request,
		  const struct attachment_stream *callbacks)
{
	s->dead_connections = q->attachments->dead_connections;
	s->timeout_us = UINT64_MAX;
	s->handle = q->files->request(q->host, request, callbacks);
	probe(q, s);
}

void stream_cancel(struct quipu *q, struct stream *s)
{
	if (s->handle)
		q->files->cancel(q->host, s->handle);
	s->handle = NULL;
}

bool stream_cancel_if_dead(struct quipu *q, struct stream *s)
{
	if (!s->handle)
		return false;
	if (attachments_reached(q, s->probe_us))
		probe(q, s);
	if (attachments_reached(q, s->timeout_us))
		runtime_on_late_response(q);
	else if (s->dead_connections == q->attachments->dead_connections)
		return false;
	stream_cancel(q, s);
	return true;
}

void attachments_report(struct quipu *q, struct progress_meter *meter, struct span name,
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
	runtime_emit(q, &event);
}

static void forget_idleness(struct quipu *q)
{
	struct attachments *a = q->attachments;

	a->collect_due = a->uploads_due = a->downloads_due = a->recovery_due = true;
}

void attachments_wake(struct quipu *q)
{
	forget_idleness(q);
	runtime_wake(q);
}

static void on_open(struct quipu *q)
{
	struct attachments *a = q->attachments = xcalloc(1, sizeof *a);

	a->waited_us = a->deadline_us = UINT64_MAX;
	list_init(&a->files);
	list_init(&a->sendings);
	list_init(&a->uploads);
	list_init(&a->downloads);
	list_init(&a->readings);
	list_init(&a->resends);
}

static void on_close(struct quipu *q)
{
	struct attachments *a = q->attachments;

	/* A program may delete a message and exit without polling. */
	while (files_collect(q))
		continue;
	MAP_FOREACH(slot, &a->upload_failures)
		free(slot->val);
	map_release(&a->upload_failures);
	free(a);
	q->attachments = NULL;
}

static void on_stopping(struct quipu *q)
{
	uploads_stop(q);
	downloads_stop(q);
	recovery_stop(q);
}

/* After a storage error the operations may not have been polled, so their deadlines are lost. */
static void on_invalidate(struct quipu *q)
{
	struct attachments *a = q->attachments;

	forget_idleness(q);
	a->uploads_version++;
	if (!list_empty(&a->sendings) || !list_empty(&a->readings))
		attachments_reached(q, attachments_after_ms(q, STORAGE_RETRY_MS));
}

static void on_delivery(struct quipu *q, const struct delivery_event *ev,
			const struct content *content)
{
	if (ev->type == DELIVERY_EV_STATE && ev->state == DELIVERY_LIVE)
		q->attachments->connections++;
	if (ev->type == DELIVERY_EV_STATE && ev->state == DELIVERY_IDLE &&
	    delivery_connection_is_dead(q->engine))
		q->attachments->dead_connections++;
	if (ev->type == DELIVERY_EV_RECORD && content)
		recovery_on_record(q, ev->record, content);
}

static void on_poll(struct quipu *q)
{
	if (!q->files)
		return;
	if (!runtime_wants_connection(q)) {
		on_stopping(q);
		return;
	}
	uploads_poll(q);
	downloads_poll(q);
	recovery_poll(q);
}

static void on_committed(struct quipu *q)
{
	struct attachments *a = q->attachments;

	a->deadline_us = a->waited_us;
	a->waited_us = UINT64_MAX;
	local_files_committed(q);
	if (files_collect(q))
		runtime_wake(q);
}

static uint64_t deadline_us(struct quipu *q)
{
	return min_u64(q->attachments->deadline_us, q->attachments->waited_us);
}

static bool is_busy(struct quipu *q)
{
	return q->files && (uploads_busy(q) || downloads_busy(q) || recovery_busy(q));
}

const struct runtime_module attachments_module = {
	.open = on_open,
	.close = on_close,
	.started = forget_idleness,
	.stopping = on_stopping,
	.invalidate = on_invalidate,
	.on_delivery = on_delivery,
	.poll = on_poll,
	.committed = on_committed,
	.deadline_us = deadline_us,
	.busy = is_busy,
};
