/* Counts and times HTTP responses by route. */
#ifndef QUIPU_GATEWAY_HTTP_METRICS_H
#define QUIPU_GATEWAY_HTTP_METRICS_H

#include "gateway/http/transport.h"

struct http_metrics *http_metrics_new(void);
void http_metrics_free(struct http_metrics *metrics);

/* Records r->status, once per request. `failed` counts it against the availability objective. */
void http_count_response(struct http_req *r, bool failed);

#endif
