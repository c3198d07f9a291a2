/* The request() and cancel() operations of struct runtime_host_ops, on the browser's fetch(). */
#ifndef QUIPU_CLIENT_WEB_WASM_HOST_REQUEST_H
#define QUIPU_CLIENT_WEB_WASM_HOST_REQUEST_H

#include "client/runtime/host.h"

void *web_request_start(struct runtime_host *h, const struct client_request *request,
			void (*done)(void *arg, const struct client_response *response,
				     const char *error),
			void *arg);
void web_discard_connections(struct runtime_host *h, bool unresponsive);
void web_request_cancel(struct runtime_host *h, void *handle);

/* Appends the header lines of a request, except for its signature, and a NUL. */
void web_request_format_headers(struct buf *out, const struct client_request *request);

#endif
