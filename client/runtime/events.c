/* libquipu's queue of events for the application, which receives them only after a commit. */
#include "base/alloc.h"
#include "base/assert.h"
#include "client/runtime/runtime_impl.h"

#include <stdlib.h>

#define EVENTS_MAX 4096 /* queued events; further ones are dropped */

struct event_queue {
	void (*on_event)(struct quipu *q, const struct quipu_event *event, void *arg);
	void *arg;
	struct list events;
	unsigned n_events;
};

struct queued_event {
	struct list link;
	struct quipu_event event;
	struct quipu_error error;
	char name[];
};

void event_queue_open(struct quipu *q, const struct quipu_options *options)
{
	struct event_queue *queue = q->runtime->queue = runtime_alloc(q, sizeof *queue);

	queue->on_event = options->on_event;
	queue->arg = options->arg;
	list_init(&queue->events);
}

void event_queue_close(struct quipu *q)
{
	struct event_queue *queue = q->runtime->queue;

	queue->on_event = NULL;
	while (!list_empty(&queue->events))
		free(container_of(list_pop(&queue->events), struct queued_event, link));
}

bool runtime_has_listener(const struct quipu *q)
{
	return q->runtime->queue->on_event;
}

void runtime_emit(struct quipu *q, const struct quipu_event *event)
{
	size_t name_len = event->name ? strlen(event->name) : 0;
	struct event_queue *queue = q->runtime->queue;
	struct queued_event *copy;

	AN(!event->message);
	if (!queue->on_event ||
	    queue->n_events >= (event->type == QUIPU_EVENT_SECURITY ? 2 * EVENTS_MAX : EVENTS_MAX))
		return;
	copy = xcalloc(1, sizeof *copy + name_len + 1);
	copy->event = *event;
	if (event->name)
		copy->event.name = memcpy(copy->name, event->name, name_len);
	if (event->error) {
		copy->error = *event->error;
		copy->event.error = &copy->error;
	}
	list_append(&queue->events, &copy->link);
	queue->n_events++;
	runtime_wake(q);
}

void runtime_emit_change(struct quipu *q, enum quipu_event_type type, uint64_t id)
{
	/* The application must not miss these, so in a long queue one event stands for all IDs. */
	if (type != QUIPU_EVENT_PROFILE && q->runtime->queue->n_events >= EVENTS_MAX / 8)
		id = 0;
	LIST_FOREACH(it, &q->runtime->queue->events) {
		const struct quipu_event *e = &container_of(it, struct queued_event, link)->event;

		if (e->type == type && e->id == id)
			return;
	}
	runtime_emit(q, &(struct quipu_event){ .type = type, .id = id });
}

void runtime_warn(struct quipu *q, int code, const char *name, const char *fmt, ...)
{
	struct quipu_error error;
	va_list ap;

	va_start(ap, fmt);
	runtime_vfail(&error, code, name, fmt, ap);
	va_end(ap);
	runtime_emit(q, &(struct quipu_event){ .type = QUIPU_EVENT_WARNING, .error = &error });
}

void runtime_deliver(struct quipu *q, const struct quipu_event *event)
{
	struct event_queue *queue = q->runtime->queue;
	unsigned depth = q->runtime->depth;

	if (!queue->on_event)
		return;
	q->runtime->depth = 0;
	queue->on_event(q, event, queue->arg);
	q->runtime->depth = depth;
}

void event_queue_deliver(struct quipu *q)
{
	struct event_queue *queue = q->runtime->queue;
	unsigned n;

	/* Events that the callback causes wait for the next commit. */
	for (n = queue->n_events; n; n--) {
		struct queued_event *queued = container_of(list_pop(&queue->events),
							   struct queued_event, link);

		queue->n_events--;
		runtime_deliver(q, &queued->event);
		free(queued);
	}
}
