/* The bridge exposes libquipu to the web app as methods with JSON parameters and results, and as
 * JSON events. client/web/app/engine/api.ts defines their shapes. It is portable C. */
#ifndef QUIPU_CLIENT_WEB_BRIDGE_BRIDGE_H
#define QUIPU_CLIENT_WEB_BRIDGE_BRIDGE_H

#include "client/quipu.h"

#include <jansson.h>

/* ---- For the host ------------------------------------------------------------------------ */

/* Runs a method. `params` is JSON text, and is borrowed. The bridge calls bridge_output() once for
 * `id`, possibly before this returns. */
void bridge_call(struct quipu *q, uint32_t id, const char *method, const char *params, size_t size);
/* Fails a call that is in progress with the code "canceled". Ignores any other ID. */
void bridge_cancel(struct quipu *q, uint32_t id);
/* The `on_event` callback of struct quipu_options. */
void bridge_on_event(struct quipu *q, const struct quipu_event *event, void *arg);
/* Outputs the events that were coalesced. The host calls it after each runtime_run(). */
void bridge_flush(struct quipu *q);
/* Drops the calls in progress and the coalesced events. A host that opens another device
 * afterwards calls it before runtime_close(). */
void bridge_close(struct quipu *q);

/* Provided by the host. `json` is {"id", "result"}, {"id", "problem"} or {"event"}, and is
 * borrowed. */
void bridge_output(const char *json, size_t size);
/* Also provided by the host, for the sources and sinks that the worker names by numbers. They are
 * like quipu_file.read() and the `write` of quipu_read_attachment(). */
long bridge_read_source(uint32_t source, void *data, size_t size);
void bridge_write_sink(uint32_t sink, const void *data, size_t size);

#endif
