/* Timers, retries, streamed requests and progress events of attachments. See transfers.h. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "client/attachments/module.h"
#include "client/attachments/transfers.h"

#include <stdio.h>

/* A progress event is due after this time or this fraction of the file, whichever comes first. */
#define PROGRESS_INTERVAL_US 100000
#define PROGRESS_STEPS 100

struct transfers {
	/* The earliest time that the current run, and the last one, have waited for. */
	uint64_t waited_us, deadline_us;
	unsigned connections;	   /* counts the times that the device has come online */
	unsigned dead_connections; /* counts the times that it has found its connection dead */
};

struct transfers *transfers_new(void)
{
	struct transfers *t = xcalloc(1, sizeof *t);

	t->waited_us = t->deadline_us = UINT64_MAX;
	return t;
}

void transfers_on_state(struct quipu *q, enum delivery_state state)
{
	if (state == DELIVERY_LIVE)
		q->attachments->transfers->connections++;
	if (state == DELIVERY_IDLE && delivery_connection_is_dead(q->engine))
		q->attachments->transfers->dead_connections++;
}

void transfers_committed(struct quipu *q)
{
	struct transfers *t = q->attachments->transfers;

	t->deadline_us = t->waited_us;
	t->waited_us = UINT64_MAX;
}

uint64_t transfers_deadline_us(struct quipu *q)
{
	const struct transfers *t = q->attachments->transfers;

	return min_u64(t->deadline_us, t->waited_us);
}

bool attachments_reached(struct quipu *q, uint64_t us)
{
	if (clock_us(q->clock) >= us)
		return true;
	q->attachments->transfers->waited_us = min_u64(q->attachments->transfers->waited_us, us);
	return false;
}

uint64_t attachments_after_ms(struct quipu *q, uint64_t ms)
{
	return clock_us(q->clock) + ms * 1000;
}

struct retry attachments_retry_after(struct quipu *q, uint64_t ms)
{
	return (struct retry){ attachments_after_ms(q, ms),
			       q->attachments->transfers->connections };
}

bool attachments_may_retry(struct quipu *q, const struct retry *retry)
{
	return retry->connections != q->attachments->transfers->connections ||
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
	s->dead_connections = q->attachments->transfers->dead_connections;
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
	else if (s->dead_connections == q->attachments->transfers->dead_connections)
		return false;
	stream_cancel(q, s);
	return true;
}

void attachments_report(struct quipu *q, struct progress_meter *meter, struct bytes name,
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
	snprintf(text, sizeof text, "%.*s", (int)name.len, name.len ? (const char *)name.data : "");
	event.type = QUIPU_EVENT_PROGRESS;
	event.name = text;
	runtime_emit(q, &event);
}
