/* What uploads and downloads of attachments have in common: timers, retries, streamed requests and
 * progress events. */
#ifndef QUIPU_CLIENT_ATTACHMENTS_TRANSFERS_H
#define QUIPU_CLIENT_ATTACHMENTS_TRANSFERS_H

#include "client/runtime/attachment_host.h"
#include "client/runtime/runtime.h"

struct transfers *transfers_new(void);
/* Call it for each change of the connection's state. */
void transfers_on_state(struct quipu *q, enum delivery_state state);
/* Call it after each commit, which ends a run. */
void transfers_committed(struct quipu *q);
/* Returns the earliest monotonic time that a transfer waits for, or UINT64_MAX. */
uint64_t transfers_deadline_us(struct quipu *q);

/* The wait before a request is repeated. It ends early when the device has reconnected. */
struct retry {
	uint64_t due_us;
	unsigned connections;
};

/* Returns true if the monotonic time has come. Otherwise, runtime_run() will be called then. A
 * poll() hook must repeat the call in each run for as long as it waits. */
bool attachments_reached(struct quipu *q, uint64_t us);
uint64_t attachments_after_ms(struct quipu *q, uint64_t ms);
struct retry attachments_retry_after(struct quipu *q, uint64_t ms);
/* Like attachments_reached(). True for a zeroed struct. */
bool attachments_may_retry(struct quipu *q, const struct retry *retry);

/* A streamed request. It may take long, so the engine decides whether the network is gone. */
struct stream {
	void *handle;		   /* the host's, or NULL if no request is in progress */
	unsigned dead_connections; /* when it started */
	uint64_t probe_us;	   /* without progress, the engine checks its connection then */
	uint64_t timeout_us;	   /* see stream_on_received() */
};
void stream_start(struct quipu *q, struct stream *s, const struct client_request *request,
		  const struct attachment_stream *callbacks);
void stream_cancel(struct quipu *q, struct stream *s);
/* Postpones the next check of the engine's connection. */
void stream_on_progress(struct quipu *q, struct stream *s);
/* The same for bytes that were stored. From then on the request has a short idle timeout, which is
 * safe on any link because the next request resumes after those bytes. */
void stream_on_received(struct quipu *q, struct stream *s);
/* Call it from poll(). Cancels the request, and returns true, if it has timed out or the engine's
 * connection has died since its start. */
bool stream_cancel_if_dead(struct quipu *q, struct stream *s);

/* Limits the rate of one transfer's progress events. Zero-initialize it. */
struct progress_meter {
	uint64_t done, time_us; /* of the last event */
};
/* Emits a QUIPU_EVENT_PROGRESS with the other fields of `event`, unless the last one is recent. */
void attachments_report(struct quipu *q, struct progress_meter *meter, struct bytes name,
			struct quipu_event event);

#endif
