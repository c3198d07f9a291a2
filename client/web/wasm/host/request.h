/* The request() and cancel() operations of struct core_host_ops, on the browser's fetch(). */
#ifndef QUIPU_CLIENT_WEB_WASM_HOST_REQUEST_H
#define QUIPU_CLIENT_WEB_WASM_HOST_REQUEST_H

#include "client/core/host.h"

void *web_request_start(struct core_host *h, const struct client_request *request,
			void (*done)(void *arg, const struct client_response *response,
				     const char *error),
			void *arg);
void web_request_cancel(struct core_host *h, void *handle);

#endif
